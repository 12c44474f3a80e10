//! Publishes the keyspace events of the entries that this node has proposed.

use super::PubSub;
use base::database::EventClasses;
use catalog::settings::failover::EventsScope;
use catalog::state::databases::is_available;
use env::wire::broadcast::BroadcastRequest;
use multiraft::replica::expiry::reports_removal;
use shard::keyspace_events::messages;

impl PubSub<'_> {
    pub(super) fn publish_keyspace_event(&mut self, classes: EventClasses, event: &keyspace::Event) {
        let found = self.view.databases.iter().position(|database| *database == Some(event.database));
        let Some(index) = found else { return };
        let is_removal = matches!(&*event.event, "expired" | "evicted" | "hexpired");
        // In an available database, every node sees expirations and evictions. Nodes could disagree on which
        // node should publish the event, so each node tells only its own subscribers.
        let is_seen_by_all = is_removal
            && is_available(event.database)
            && self.view.failover.events_scope == EventsScope::Cluster;
        if is_removal && !is_seen_by_all && !reports_removal(self.env, event.database, &event.key) {
            return;
        }
        for (channel, message) in messages(classes, index, event) {
            let message = BroadcastRequest::Publish { sharded: false, channel, message };
            if is_seen_by_all { drop(self.deliver(&message)) } else { self.publish_event(message) }
        }
    }

    pub(super) fn report_lost_events(&mut self) {
        self.publish_event(BroadcastRequest::EventsLost);
    }

    fn publish_event(&mut self, message: BroadcastRequest) {
        match self.view.failover.events_scope {
            EventsScope::Cluster => self.publish_to_cluster(message),
            EventsScope::Leader => drop(self.deliver(&message)),
        }
    }
}
