//! Publishes the keyspace events of the entries that this node has proposed.

use crate::frontend::Frontend;
use catalog::settings::failover::EventsScope;
use env::wire::broadcast::BroadcastRequest;
use multiraft::replica::expiry::reports_removal;
use shard::keyspace_events::messages;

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
            for (channel, message) in messages(self.raft.event_classes(), index, &event) {
                self.publish_event(BroadcastRequest::Publish { sharded: false, channel, message });
            }
        }
        if self.raft.take_lost_events() && self.has_relay() {
            self.publish_event(BroadcastRequest::EventsLost);
        }
    }

    fn publish_event(&mut self, message: BroadcastRequest) {
        match self.raft.view().failover.events_scope {
            EventsScope::Cluster => self.publish_to_cluster(message),
            EventsScope::Leader => drop(self.deliver(&message)),
        }
    }
}
