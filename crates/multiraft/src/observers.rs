//! Records the replicas' activity for the front end's observers: client-side caches, Redis replicas,
//! subscribers of keyspace events and the slow log. Changes for caches and Redis replicas are recorded only
//! while such an observer is attached.

use crate::groups::MultiRaft;
use base::database::EventClasses;
use base::{GroupId, MappingEpoch, OrdMap};
use bytes::Bytes;
use catalog::state::databases::is_consistent;
use env::Env;
use env::api::ClientId;
use env::request::ReplyTicket;
use env::trace::record::TraceEvent;
use key_changes::KeyChange;
use shard::StateMachine;
use shard::change_stream::AppliedChange;

mod commit_notify;
pub mod key_changes;
pub(crate) mod slow_ops;

/// The most keyspace events that wait for the catalog.
const HELD_EVENTS_MAX: usize = 100_000;

/// The replicas' activity that the front end's observers have yet to take.
#[derive(Debug, Default)]
pub struct Observers {
    /// Whether any client of this node has CLIENT TRACKING on.
    is_tracking: bool,
    /// Keys changed in local replicas, collected while `is_tracking`.
    key_changes: Vec<KeyChange>,
    /// The clients of forwarded writes in flight, by group and sequence. Kept while `is_tracking`, for
    /// NOLOOP.
    noloop_writers: OrdMap<(GroupId, u64), ClientId>,
    /// Whether a Redis replica is attached to this node's replication stream.
    is_streaming: bool,
    /// Changes applied by local replicas, collected while `is_streaming`.
    stream_changes: Vec<AppliedChange>,
    event_classes: EventClasses,
    /// Keyspace events of local leaders, waiting to be published.
    keyspace_events: Vec<keyspace::keyspace::Event>,
    /// The newest mapping epoch by which the operations behind `keyspace_events` were routed.
    events_epoch: MappingEpoch,
    /// Whether a replica can't emit the events of entries that it has proposed, and that may be committed.
    has_lost_events: bool,
    /// Slow operations of this node's clients, encoded, waiting to enter the slow log.
    slow_ops: Vec<(ReplyTicket, Bytes, Vec<TraceEvent>)>,
    commit_notify: commit_notify::CommitSubscribers,
}

impl MultiRaft {
    /// The observers, to attach them and to take what has been recorded for them.
    #[inline]
    pub fn observers_mut(&mut self) -> &mut Observers {
        &mut self.shared.observers
    }

    /// The state of the observers.
    #[inline]
    pub fn observers(&self) -> &Observers {
        &self.shared.observers
    }

    /// Whether keyspace events may have been lost since the last call.
    #[inline]
    pub fn take_lost_events(&mut self) -> bool {
        let Observers { has_lost_events, event_classes, .. } = &mut self.shared.observers;
        self.shared.is_loaded && std::mem::take(has_lost_events) && *event_classes != EventClasses::default()
    }
}

impl Observers {
    /// Whether any client of this node has CLIENT TRACKING on.
    #[inline]
    pub fn is_tracking(&self) -> bool {
        self.is_tracking
    }

    /// Starts or stops recording changed keys.
    pub fn set_tracking(&mut self, env: &mut Env, is_tracking: bool) {
        self.is_tracking = is_tracking;
        self.tick_commit_subscriptions(env);
        if !is_tracking {
            self.noloop_writers.clear();
        }
    }

    /// Records that any key may have changed.
    pub fn report_unknown_changes(&mut self) {
        self.key_changes.push(KeyChange::anything());
    }

    /// Takes the keys that have changed in the local replicas.
    #[inline]
    pub fn take_key_changes(&mut self) -> Vec<KeyChange> {
        std::mem::take(&mut self.key_changes)
    }

    /// Starts or stops recording applied changes for the replication stream.
    pub fn set_streaming(&mut self, is_streaming: bool) {
        self.is_streaming = is_streaming;
        if !is_streaming {
            self.stream_changes = Vec::new();
        }
    }

    /// Takes the changes for the replication stream.
    pub fn take_stream_changes(&mut self) -> Vec<AppliedChange> {
        std::mem::take(&mut self.stream_changes)
    }

    /// Takes the keyspace events of the shards led here. `epoch` is the mapping epoch of the local catalog.
    #[inline]
    pub fn take_keyspace_events(&mut self, epoch: MappingEpoch) -> Vec<keyspace::keyspace::Event> {
        let events = &mut self.keyspace_events;
        // Hold events back while the catalog lags. An event names its database's index, and a gateway may
        // have learnt of a swap before this node.
        if self.events_epoch <= epoch.next() {
            return std::mem::take(events);
        }
        let others = events.extract_if(.., |event| !is_consistent(event.database)).collect();
        if events.len() > HELD_EVENTS_MAX {
            (*events, self.has_lost_events) = (Vec::new(), true);
        }
        others
    }

    /// Takes the slow operations of this node's clients, each encoded and with its timeline.
    #[inline]
    pub fn take_slow_ops(&mut self) -> Vec<(ReplyTicket, Bytes, Vec<TraceEvent>)> {
        std::mem::take(&mut self.slow_ops)
    }

    /// Drains a leader's keyspace events and its hit and miss counts.
    #[inline]
    pub(crate) fn collect_events(&mut self, env: &mut Env, machine: &mut StateMachine) {
        let Some(keyspace) = machine.keyspace_mut() else { return };
        let [found, missed] = keyspace.take_lookups();
        env.counters_mut().keyspace_hits += found;
        env.counters_mut().keyspace_misses += missed;
        if self.event_classes != EventClasses::default() {
            self.keyspace_events.extend(keyspace.take_events());
            self.events_epoch = self.events_epoch.max(machine.mapping().used());
        }
    }

    /// Tells tracking clients and attached Redis replicas that they will miss changes. The clients must drop
    /// their caches, and the replicas must resync.
    pub(crate) fn report_gap(&mut self, why: &'static str) {
        self.key_changes.extend(self.is_tracking.then(KeyChange::anything));
        self.stream_changes.extend(self.is_streaming.then(|| AppliedChange::lost(why)));
    }

    /// Records changes for the replication stream.
    pub(crate) fn record_for_stream(&mut self, changes: impl IntoIterator<Item = AppliedChange>) {
        self.stream_changes.extend(changes);
    }

    #[inline]
    pub(crate) fn is_streaming(&self) -> bool {
        self.is_streaming
    }

    /// The enabled classes of keyspace events (`notify-keyspace-events`).
    #[inline]
    pub fn event_classes(&self) -> EventClasses {
        self.event_classes
    }

    pub(crate) fn set_event_classes(&mut self, classes: EventClasses) {
        self.event_classes = classes;
    }

    /// Records whether a replica has failed to emit keyspace events.
    #[inline]
    pub(crate) fn record_lost_events(&mut self, are_lost: bool) {
        self.has_lost_events |= are_lost;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gap_reaches_only_the_attached_observers() {
        let mut observers = Observers::default();
        observers.set_streaming(true);
        observers.report_gap("a reason");
        assert_eq!((observers.take_key_changes().len(), observers.take_stream_changes().len()), (0, 1));
        observers.set_streaming(false);
        observers.set_tracking(&mut crate::tests::TestNode::new().env, true);
        observers.report_gap("a reason");
        assert_eq!(observers.take_key_changes(), [KeyChange::anything()]);
        assert!(observers.take_stream_changes().is_empty());
    }
}
