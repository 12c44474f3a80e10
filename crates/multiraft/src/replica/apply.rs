//! Applies committed entries in order, and completes the waiters of their operations.

use super::Replica;
use super::long_operations::start_digests;
use super::pause::Pause;
use super::proposals::{Batch, PlacedRead};
use super::read::{PlacedReads, execute_read};
use super::wakeup::Executed;
use crate::key_changes::record_changes;
use crate::shared::{Context, Shared};
use base::{Core, Entry, Index, Payload};
use env::request::{Outcome, Waiter};
use env::trace::record::Kind;
use keyspace::Keyspace;
use raft::Input;
use shard::StateMachine;
use shard::change_stream::AppliedChange;
use shard::state_machine::ApplyResult;
use std::collections::VecDeque;
use twophase::participant;

impl Replica {
    /// Whether committed entries remain to be applied: in the next flush, or after a long write or a barrier.
    #[inline]
    pub fn is_applying(&self) -> bool {
        !self.unapplied.is_empty()
    }

    /// Continues to apply the committed entries that had to wait.
    pub(crate) fn resume_apply(&mut self, cx: &mut Context) {
        let entries = std::mem::take(&mut self.unapplied);
        self.apply(cx, entries);
        cx.shared.dirty.push(self.group);
    }

    pub(super) fn apply(&mut self, cx: &mut Context, mut entries: VecDeque<Entry>) {
        self.snapshots.record_peak(&self.machine);
        let leader_term = self.raft.is_leader().then(|| self.raft.term());
        let mut has_events = leader_term.is_some();
        let is_serving = self.is_serving();
        if let Some((indexes, keyspace)) = self.machine.indexes_mut() {
            // Keep pins while proposals are in flight: a former leader may be the only replica that applies
            // its last proposals with their pins.
            indexes.ignore_pins(leader_term.is_none() && !self.proposals.has_inflight());
            configure(keyspace, cx);
        }
        // A replica that restarts without knowing of a membership change may need votes from old members that
        // are gone, so the commit index is persisted below.
        let has_config_change = entries.iter().any(|entry| matches!(entry.payload, Payload::Config(_)));
        cx.shared.memory.limit_indexes(cx.env, self.group, &mut self.machine);
        if self.snapshots.is_creating() {
            cx.shared.memory.limit_snapshot(cx.env, &mut self.machine);
        }
        while let Some(entry) = entries.pop_front() {
            if self.pause != Pause::Off {
                self.pause = Pause::Blocking;
            }
            if self.pause != Pause::Off
                || self.split.must_await_disk(&self.raft, &self.machine, &entry)
                || !self.machine.prepare_apply(&entry)
                || self.value_loader().awaits_values(cx, &entry, &entries)
                || self.start_long_write(cx, &entry)
            {
                entries.push_front(entry);
                self.unapplied = entries;
                break;
            }
            let Batch { waiters, reads, barriers, .. } = self.proposals.take(cx, &entry);
            let leads_its_term = leader_term == Some(entry.term);
            has_events |= listen_for_events(&mut self.machine, cx, !waiters.is_empty(), leads_its_term);
            cx.env.trace_committed(self.group, entry.index);
            match &entry.payload {
                Payload::Empty => {
                    self.machine.apply_empty(entry.index);
                    if self.raft.is_leader() && entry.term == self.raft.term() {
                        self.clock.take_over(&self.machine, cx.env);
                        self.serve_when_due(cx);
                    }
                }
                Payload::Config(_) => self.machine.skip(entry.index),
                Payload::Command(batch) => self.apply_batch(cx, entry.index, batch, &waiters, reads),
            }
            if !leads_its_term {
                self.machine.limit_replayed_deltas();
            }
            self.clock.finish_step_back(&self.machine, cx.env);
            self.detach_half(cx, &entry);
            if let Some(request) = self.machine.take_digest_request() {
                start_digests(self.group, &mut self.raft, &mut self.machine, cx, request);
            }
            for token in barriers {
                self.handle_barrier_passed(cx, token);
            }
            self.applied_term = entry.term;
            cx.shared.memory.limit_indexes(cx.env, self.group, &mut self.machine);
            let prepared_bytes = || self.machine.prepared_reply_bytes();
            cx.shared.memory.turns.release(self.group, entry.index, prepared_bytes);
            self.follower().serve_granted_reads(cx);
            self.raft.step(cx.env.now(), Input::Applied { index: entry.index }, &mut self.effects);
            if !cx.shared.skips_backlog {
                self.backlog.push(entry);
            }
        }
        // Track new values now. Until they are tracked, they would count as fixed in memory.
        self.machine.keyspace_mut().into_iter().for_each(Keyspace::track_changed_values);
        // The meta group always persists its commit index, so that a node that restarts alone still knows its
        // databases and their modes.
        if self.group.is_meta() || has_config_change {
            self.raft.persist_commit_index();
        }
        self.count_evicted(cx.env);
        self.snapshots.record_peak(&self.machine);
        if !is_serving && let Some(keyspace) = self.machine.keyspace_mut() {
            // Discard the hit and miss counts: the replica that served the commands has counted them.
            keyspace.take_lookups();
        }
        if has_events {
            cx.shared.observers.collect_events(cx.env, &mut self.machine);
        }
    }

    fn apply_batch(
        &mut self,
        cx: &mut Context,
        index: Index,
        batch: &[u8],
        waiters: &[Waiter],
        reads: Vec<PlacedRead>,
    ) {
        let group = self.group;
        let mut reads = PlacedReads::new(reads);
        let has_waiters = !self.wait_queue.is_empty();
        let txns = &mut self.txns;
        let mut results = Vec::new();
        let applied = self.machine.apply(index, batch, |machine, pos, from, outcome| {
            let waiter = waiters.get(pos).copied().unwrap_or(Waiter::None);
            if cx.shared.observers.is_streaming()
                && let Some(keyspace) = machine.keyspace_mut()
            {
                cx.shared.observers.record_for_stream(AppliedChange::take(group, index, keyspace));
            }
            if cx.shared.observers.is_tracking() {
                let changed = machine.keyspace_mut().map(Keyspace::take_changed).unwrap_or_default();
                record_changes(cx, group, from, waiter, changed);
            }
            cx.env.trace_for(&waiter, group, Kind::Applied, 0);
            if has_waiters {
                results.push(Executed::of(&outcome));
            }
            match outcome {
                ApplyResult::Done(reply) => cx.complete_done(group, waiter, reply),
                ApplyResult::Duplicate(Some(reply)) => cx.complete_done(group, waiter, &reply),
                ApplyResult::Duplicate(None) | ApplyResult::Stale => {
                    cx.complete(group, waiter, Outcome::Unknown)
                }
                ApplyResult::OutOfOrder => cx.complete(group, waiter, Outcome::OutOfOrder),
                ApplyResult::Rejected(error) => cx.complete(group, waiter, Outcome::Rejected(error)),
                ApplyResult::Txn(status) => {
                    if let Waiter::Participant(token) = waiter {
                        txns.step(machine, cx.env.now(), participant::Input::Applied { token, status });
                        cx.shared.dirty.push(group);
                    }
                }
            }
            while let Some(read) = reads.next_after(pos + 1, machine) {
                if read.deferrals_left > 0 {
                    let deferred = (read.waiter, read.query, read.deferrals_left - 1);
                    cx.shared.deferred_reads.push((group, deferred));
                    continue;
                }
                let time = machine.time();
                machine.set_in_entry(true);
                execute_read(machine, cx, group, read, time);
                machine.set_in_entry(false);
            }
        });
        self.txns.update_lock_free(&self.machine);
        if let Some(needed) = self.machine.take_awaited_memory().filter(|_| !waiters.is_empty()) {
            cx.shared.memory.turns.record_overdraft(group, needed, cx.env.now());
        }
        if let Err(bad) = applied {
            let what = bad.0;
            cx.env.fatal(format!(
                "{group}'s log has an entry that this release can't read ({what}): start a release that can; \
                 nothing is lost"
            ));
        }
        let ready = self.machine.take_ready();
        if has_waiters {
            self.wakeups().wake_after_batch(cx, batch, &results, ready);
        }
        if self.machine.keyspace_mut().is_some_and(Keyspace::take_snapshot_aborted) {
            self.snapshots.abort(&mut self.machine, cx.env);
            self.snapshots.request();
        }
    }
}

/// Decides whether a replica emits an entry's keyspace events, and returns the decision. Events go to
/// all nodes, so only one replica emits them: the replica that has proposed the entry, even if it no
/// longer leads.
fn listen_for_events(
    machine: &mut StateMachine,
    cx: &mut Context,
    has_waiters: bool,
    leads_its_term: bool,
) -> bool {
    let Some(keyspace) = machine.keyspace_mut() else { return false };
    let is_own = has_waiters && !base::bug!(cx.env.config().bugs.former_leader_drops_events);
    let emits_events = is_own || leads_its_term;
    keyspace.listen(if emits_events { cx.shared.observers.event_classes() } else { Default::default() });
    // A node that has lost its catalog may still lead a shard.
    cx.shared.observers.record_lost_events(
        is_own && !cx.shared.is_loaded && cx.shared.observers.event_classes() == Default::default(),
    );
    emits_events
}

/// Gives a keyspace the settings and observers that hold for the next entries.
#[inline]
fn configure(keyspace: &mut Keyspace, cx: &Context) {
    let Shared { encodings, observers, memory, .. } = &*cx.shared;
    keyspace.set_encodings(*encodings);
    keyspace.watch_changes(observers.is_tracking());
    keyspace.set_journaled(observers.is_streaming());
    if observers.is_streaming() {
        keyspace.limit_journal(memory.allowance(cx.env).map_or(usize::MAX, |it| it.work_bytes));
    }
    keyspace.set_lfu(memory.limits.lfu);
}
