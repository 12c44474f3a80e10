//! Publishes the keyspace events of the shards that this node leads.

use crate::frontend::Frontend;
use base::database::EventClasses;
use multiraft::replica::expiry::reports_removal;
use shard::keyspace_events::ChannelKind;

impl Frontend<'_> {
    /// Publishes the collected keyspace events.
    pub fn publish_events(&mut self) {
        for event in self.raft.take_keyspace_events() {
            let found =
                self.raft.view().databases.iter().position(|database| *database == Some(event.database));
            let Some(index) = found else { continue };
            if matches!(&*event.event, "expired" | "evicted")
                && !reports_removal(self.env, event.database, &event.key)
            {
                continue;
            }
            let enabled = self.raft.event_classes();
            for (wanted, form) in [
                (EventClasses::KEYSPACE, ChannelKind::Keyspace),
                (EventClasses::KEYEVENT, ChannelKind::Keyevent),
            ] {
                if enabled.0 & wanted.0 != 0 {
                    let (channel, message) = form.message(index, &event);
                    self.publish_to_cluster(false, channel, message);
                }
            }
        }
    }
}
