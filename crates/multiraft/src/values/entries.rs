//! Loads the values that a replica's entries and indexes need. An entry's loads begin when the entry is
//! appended, so they overlap its fsync. If a value is still missing when the entry's turn comes, the shard
//! pauses.
//!
//! Invariant: the values of the waiting entry are pinned, so the entry is applied whatever the cache's size.

use super::Purpose;
use super::repair::{Damage, RETRY};
use crate::replica::Replica;
use crate::shared::Context;
use base::{Duration, Entry, GroupId, Index, OrdMap, Time};
use env::Env;
use env::api::Level;
use keyspace::Keyspace;
use keyspace::cold::{ColdValue, Load};
use raft::Raft;
use shard::StateMachine;
use shard::state_machine::cold::task::ValueTask;
use std::collections::VecDeque;

/// An entry's values are divided among this many tasks, which read in parallel.
const TASKS_PER_ENTRY: usize = 8;
/// Values are loaded ahead for this many entries beyond the applied index.
pub(super) const ENTRIES_AHEAD: u64 = 16;

const INDEX_WAITS: &str = "the keys of its search indexes don't fit into memory, so their build waits. Remove one with FT.DROPINDEX, delete keys, or raise the memory cap";
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// One replica's part of the value cache.
#[derive(Debug, Default)]
pub(crate) struct ReplicaValues {
    /// What the next entry waits for.
    pub(super) wait: Option<Wait>,
    /// The replica's loads in flight, by task id, each with its entry. `None` is a load for another purpose.
    loads: OrdMap<u64, Option<Index>>,
    /// The last entry whose loads were begun ahead of its turn.
    prefetched: Index,
    /// After a failed load, the next load for an index waits until this time.
    index_retry_at: Time,
    /// When an index that waits for memory is logged again.
    index_warning_at: Time,
    pub(super) damage: Damage,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Wait {
    /// The entry waits for spills, or for the other shards' loads.
    Room,
    Loads,
    /// A value is unreadable, as this text says.
    Repair(String),
}

impl ReplicaValues {
    /// Whether the next entry waits for the disk.
    pub(crate) fn is_waiting(&self) -> bool {
        self.wait.is_some()
    }

    /// Whether a load is in flight for `entry`. With `None`, whether a load is in flight for another purpose.
    pub(super) fn is_loading(&self, entry: Option<Index>) -> bool {
        self.loads.values().any(|of| *of == entry)
    }
}

/// A handle that loads one replica's cold values into its state machine.
pub(crate) struct ValueLoader<'a> {
    pub(super) group: GroupId,
    pub(super) values: &'a mut ReplicaValues,
    pub(super) machine: &'a mut StateMachine,
    /// Mutable so that a replica with an unreadable value can ask for a snapshot.
    pub(super) raft: &'a mut Raft,
}

impl ValueLoader<'_> {
    /// Whether `entry` must wait for values before it is applied. If so, the replica is resumed later.
    #[inline]
    pub(crate) fn awaits_values(&mut self, cx: &mut Context, entry: &Entry, later: &VecDeque<Entry>) -> bool {
        self.machine.keyspace().is_some_and(Keyspace::has_value_cache)
            && self.prepare_values(cx, entry, later)
    }

    fn prepare_values(&mut self, cx: &mut Context, entry: &Entry, later: &VecDeque<Entry>) -> bool {
        let before = self.values.wait.take();
        if before.is_none() && cx.shared.values.await_spills(cx.env, &cx.shared.memory.spills, self.group) {
            base::mark!("entry_waits_for_spills");
            self.values.wait = Some(Wait::Room);
            return true;
        }
        let values = self.machine.cold_values_of(entry, cx.env.config().inline_work_bytes_max);
        if values.is_empty() {
            self.machine.keyspace_mut().into_iter().for_each(Keyspace::unpin_values);
            self.raft.set_needs_snapshot(false);
            return false;
        }
        if matches!(before, None | Some(Wait::Room))
            && !self.values.is_loading(Some(entry.index))
            && cx.shared.values.await_loads(cx.env, self.group)
        {
            self.values.wait = Some(Wait::Room);
            return true;
        }
        base::mark!("entry_waits_for_values");
        self.values.wait = before.filter(|it| matches!(it, Wait::Repair(_))).or(Some(Wait::Loads));
        if !base::bug!(cx.env.config().bugs.values.skips_pins) {
            self.machine.pin_values_of(entry, cx.env.config().inline_work_bytes_max);
        }
        if !self.values.is_loading(Some(entry.index)) {
            self.load_for(cx, entry.index, values);
        }
        self.prefetch_values(cx, later.iter());
        true
    }

    /// Begins the loads of entries that will soon be applied.
    #[inline]
    pub(crate) fn prefetch_values<'a>(&mut self, cx: &mut Context, entries: impl Iterator<Item = &'a Entry>) {
        let Some(settings) = cx.env.config().value_cache else { return };
        let last = self.machine.applied().0.saturating_add(ENTRIES_AHEAD);
        for entry in entries.take_while(|entry| entry.index.0 <= last) {
            // More values would push each other out of the cache.
            if cx.shared.values.loading_bytes() > settings.queue_bytes.min(settings.bytes / 4) {
                return;
            }
            if entry.index > self.values.prefetched.max(self.machine.applied()) {
                self.values.prefetched = entry.index;
                let values = self.machine.cold_values_of(entry, cx.env.config().inline_work_bytes_max);
                self.load_for(cx, entry.index, values);
            }
        }
    }

    fn load_for(&mut self, cx: &mut Context, entry: Index, mut values: Vec<ColdValue>) {
        let count = values.len().div_ceil(TASKS_PER_ENTRY);
        while let Some(keyspace) = self.machine.keyspace().filter(|_| !values.is_empty()) {
            let load = keyspace.new_load(values.split_off(values.len().saturating_sub(count)));
            self.start_load(cx, Some(entry), load);
        }
    }

    pub(super) fn start_load(&mut self, cx: &mut Context, entry: Option<Index>, load: Load) {
        let bytes = load.bytes();
        cx.shared.values.begin_load(bytes);
        let id = cx.shared.values.start(cx.env, self.group, Purpose::Replica(bytes), ValueTask::Load(load));
        self.values.loads.insert(id, entry);
    }

    /// Handles the end of a load, whose values are installed. Returns whether the `next` entry to apply has
    /// waited for this load, and can go on.
    pub(super) fn handle_loaded(
        &mut self,
        cx: &mut Context,
        id: u64,
        failure: Option<String>,
        next: Option<Index>,
    ) -> bool {
        let Some(entry) = self.values.loads.remove(&id) else { return false };
        if entry.is_none() {
            self.values.index_retry_at = failure.map_or(Time::ZERO, |_| cx.env.now() + RETRY / 2);
            self.load_indexed_values(cx);
        } else if self.values.wait == Some(Wait::Loads) && next == entry {
            match failure {
                Some(why) => self.stop_for_repair(cx, why),
                None => return !self.values.is_loading(entry),
            }
        }
        false
    }

    /// Loads the next values that a new index covers.
    pub(super) fn load_indexed_values(&mut self, cx: &mut Context) {
        let Some(keyspace) = self.machine.keyspace_mut().filter(|it| it.has_unvisited_keys()) else { return };
        cx.shared.wake(self.group);
        keyspace.visit_keys();
        if !self.values.is_loading(None)
            && cx.env.now() >= self.values.index_retry_at
            && let Some(load) = keyspace.next_indexed_load()
        {
            if !cx.shared.memory.lacks_index_memory(cx.env) {
                return self.start_load(cx, None, load);
            }
            self.values.index_retry_at = cx.env.now() + RETRY;
            if cx.env.now() >= self.values.index_warning_at {
                self.values.index_warning_at = cx.env.now() + WARNING_INTERVAL;
                cx.env.log(Level::Error, format!("{}: {INDEX_WAITS}", self.group));
            }
        }
    }
}

impl Replica {
    #[inline]
    pub(crate) fn value_loader(&mut self) -> ValueLoader<'_> {
        let Self { group, values, machine, raft, .. } = self;
        ValueLoader { group: *group, values, machine, raft }
    }

    /// Whether a follower drops this message, because it can't apply the entries that it already has. The
    /// leader sends dropped entries again, and if the leader needs this follower, its writers wait. A
    /// transfer of leadership to this follower fails.
    #[inline]
    pub(crate) fn refuses_message(&self, env: &Env, message: &raft::Message) -> bool {
        let Some((wait, settings)) = self.values.wait.as_ref().zip(env.config().value_cache) else {
            return false;
        };
        if matches!(message.body, raft::Body::TimeoutNow) {
            return self.has_apply_backlog(env.now());
        }
        let unapplied_bytes =
            || self.raft.log().weight_between(self.machine.applied(), self.raft.commit_index());
        matches!(&message.body, raft::Body::Append { entries, .. } if !entries.is_empty())
            // A new leader must be able to commit its first entry.
            && self.raft.term_of(self.raft.commit_index()) == Some(message.term)
            && (matches!(wait, Wait::Repair(_)) || unapplied_bytes() as u64 > settings.queue_bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{GROUP, TestNode, empty_shard, leader};

    #[test]
    fn entry_goes_on_after_its_last_load_and_stops_at_a_failed_load() {
        for failure in [None, Some("a value is unreadable".to_string())] {
            let (next, mut node, has_failed) = (Some(Index(4)), TestNode::new(), failure.is_some());
            let values = &mut ReplicaValues {
                wait: Some(Wait::Loads),
                loads: [(1, next), (2, next)].into(),
                ..Default::default()
            };
            let mut loader =
                ValueLoader { group: GROUP, values, machine: &mut empty_shard(), raft: &mut leader() };
            assert!(!loader.handle_loaded(&mut node.context(), 1, None, next));
            assert_eq!(loader.handle_loaded(&mut node.context(), 2, failure, next), !has_failed);
            assert_eq!(loader.values.stop_error(GROUP, loader.raft).is_some(), has_failed);
        }
    }
}
