//! Records the replicas' activity for the front end's observers: client-side caches, Redis replicas,
//! subscribers of keyspace events and the slow log. Changes for caches and Redis replicas are recorded only
//! while such an observer is attached.

use crate::groups::MultiRaft;
use crate::key_changes::KeyChange;
use crate::shared::Shared;
use base::database::EventClasses;
use bytes::Bytes;
use catalog::state::databases::is_consistent;
use env::Env;
use env::request::ReplyTicket;
use env::trace::record::TraceEvent;
use shard::StateMachine;
use shard::change_stream::AppliedChange;

pub(crate) mod commit_notify;
pub(crate) mod slow_ops;

/// The most keyspace events that wait for the catalog.
const HELD_EVENTS_MAX: usize = 100_000;

impl MultiRaft {
    /// Whether any client of this node has CLIENT TRACKING on.
    #[inline]
    pub fn is_tracking(&self) -> bool {
        self.shared.is_tracking
    }

    /// Starts or stops recording changed keys.
    pub fn set_tracking(&mut self, env: &mut Env, is_tracking: bool) {
        self.shared.is_tracking = is_tracking;
        self.shared.tick_commit_subscriptions(env);
        if !is_tracking {
            self.shared.noloop_writers.clear();
        }
    }

    /// Asks the leaders to report their commits at once, so that the local replicas apply them without delay.
    pub fn subscribe_to_commits(&mut self, env: &mut Env) {
        self.shared.subscribe_to_commits(env);
    }

    /// Records that any key may have changed.
    pub fn report_unknown_changes(&mut self) {
        self.shared.key_changes.push(KeyChange::anything());
    }

    /// Takes the keys that have changed in the local replicas.
    #[inline]
    pub fn take_key_changes(&mut self) -> Vec<KeyChange> {
        std::mem::take(&mut self.shared.key_changes)
    }

    /// Starts or stops recording applied changes for the replication stream.
    pub fn set_streaming(&mut self, is_streaming: bool) {
        self.shared.is_streaming = is_streaming;
        if !is_streaming {
            self.shared.stream_changes = Vec::new();
        }
    }

    /// Takes the changes for the replication stream.
    pub fn take_stream_changes(&mut self) -> Vec<AppliedChange> {
        std::mem::take(&mut self.shared.stream_changes)
    }

    /// Takes the keyspace events of the shards led here.
    #[inline]
    pub fn take_keyspace_events(&mut self) -> Vec<keyspace::keyspace::Event> {
        let events = &mut self.shared.keyspace_events;
        // Hold events back while the catalog lags. An event names its database's index, and a gateway may
        // have learnt of a swap before this node.
        if self.shared.events_epoch <= self.view.swaps.epoch().next() {
            return std::mem::take(events);
        }
        let others = events.extract_if(.., |event| !is_consistent(event.database)).collect();
        if events.len() > HELD_EVENTS_MAX {
            (*events, self.shared.has_lost_events) = (Vec::new(), true);
        }
        others
    }

    /// Whether keyspace events may have been lost since the last call.
    #[inline]
    pub fn take_lost_events(&mut self) -> bool {
        self.shared.is_loaded
            && std::mem::take(&mut self.shared.has_lost_events)
            && self.shared.event_classes != EventClasses::default()
    }

    /// Takes the slow operations of this node's clients, each encoded and with its timeline.
    #[inline]
    pub fn take_slow_ops(&mut self) -> Vec<(ReplyTicket, Bytes, Vec<TraceEvent>)> {
        std::mem::take(&mut self.shared.slow_ops)
    }
}

impl Shared {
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

    /// Reports a change that the replication stream can't express. Attached replicas must resync.
    pub(crate) fn break_stream(&mut self, why: &'static str) {
        if self.is_streaming {
            self.stream_changes.push(AppliedChange::lost(why));
        }
    }
}
