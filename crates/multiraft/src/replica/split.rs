//! A replica's side of a split: the leader proposes the split, and every replica applies it
//! (`docs/decisions/0046-splits.md`). `groups::children` turns the detached half into a replica.

use super::Replica;
use crate::groups::children::Detached;
use crate::shared::Context;
use base::{Entry, GroupId, Index, Time};
use catalog::state::splits::OpenSplit;
use catalog::view::CatalogView;
use env::Env;
use env::events::NodeEvent;
use env::request::Waiter;
use raft::Raft;
use routing::{SlotMap, SlotRange};
use shard::StateMachine;
use shard::op::{Op, Split};

/// A replica's state for splits.
#[derive(Debug, Default)]
pub(crate) struct SplitState {
    /// Until this time, the leader prepares no transaction and opens no read window.
    quiet_until: Time,
    /// Until this time, no backup and no other node's export gets a snapshot, since that would end the
    /// attempt to split.
    pub(crate) urgent_until: Time,
    /// The entry with the split that this leader has proposed.
    proposed: Index,
    /// Whether the next entry to apply is a split that isn't on the local disk yet.
    pub(super) awaits_disk: bool,
    /// Whether this replica has applied a split, and the new shard may still depend on the log before the
    /// split.
    pub(crate) is_log_needed: bool,
}

impl SplitState {
    pub(super) fn lose_leadership(&mut self) {
        (self.quiet_until, self.proposed) = (Time::ZERO, Index::ZERO);
    }

    /// Whether a split that this leader has proposed isn't applied yet.
    #[inline]
    pub(crate) fn is_proposed(&self, machine: &StateMachine) -> bool {
        machine.applied() < self.proposed
    }

    /// Whether a split keeps transactions and read windows from beginning.
    #[inline]
    pub(super) fn is_quiet(&self, machine: &StateMachine, now: Time) -> bool {
        now < self.quiet_until || self.is_proposed(machine)
    }

    /// Whether `entry` is a split that must reach the local disk before it is applied. Otherwise a torn write
    /// could keep the new replica, and lose the entry from which it gets its state.
    #[inline]
    pub(super) fn must_await_disk(&mut self, raft: &Raft, machine: &StateMachine, entry: &Entry) -> bool {
        if base::bug!(machine.bugs().split_skips_disk) {
            return false;
        }
        self.awaits_disk = entry.index > raft.durable_index() && Split::of_entry(entry).is_some();
        self.awaits_disk
    }
}

impl Replica {
    /// Whether this replica leads, and nothing under way would be disturbed by a split.
    pub fn can_split(&self, env: &Env) -> bool {
        self.is_serving()
            && self.raft.accepts(0)
            && !self.raft.is_changing_members()
            && !(self.is_split_proposed() || self.split.is_log_needed)
            && !(self.snapshot().is_inherited()
                || self.has_snapshot_lease(env.now())
                || env.disk().lacks_space())
    }

    /// Proposes the split if all entries are applied and no transaction or cross-shard read holds a lock.
    /// Returns whether the split was proposed. If locks or entries are in the way, admits no new transactions
    /// or reads before `until`.
    pub(crate) fn try_split(
        &mut self,
        cx: &mut Context,
        open: OpenSplit,
        slots: SlotRange,
        until: Time,
    ) -> bool {
        let is_locked =
            !self.txns.participant.holds_no_locks() || self.machine.txns().all_prepared().next().is_some();
        let is_locked = is_locked && !base::bug!(self.machine.bugs().split_ignores_prepared);
        if is_locked || self.is_applying() {
            self.split.quiet_until = until;
            return false;
        }
        if self.time_jump_ms(cx.env, self.clock.time(cx.env)).is_some() {
            // Log a jump of the time first. A jump is recorded at the end of its entry, too late for the new
            // shard.
            self.write(cx, Waiter::None, &Op::Tick);
        }
        self.propose(cx);
        let (last, members) = (self.raft.last_index(), self.raft.membership().clone());
        let split = Split { slots, at: open.slots.first, child: open.child, members };
        self.write(cx, Waiter::None, &Op::Split(Box::new(split)));
        self.release_time_bound(cx);
        self.propose(cx);
        if self.raft.last_index() > last {
            (self.split.proposed, self.split.quiet_until) = (self.raft.last_index(), Time::ZERO);
        }
        self.is_split_proposed()
    }

    /// Applies a split that has waited for the disk, if the split is on the disk now.
    #[inline]
    pub(super) fn resume_split(&mut self, cx: &mut Context) {
        let is_durable = |entry: &Entry| entry.index <= self.raft.durable_index();
        if self.split.awaits_disk && self.unapplied.front().is_none_or(is_durable) {
            self.split.awaits_disk = false;
            self.resume_apply(cx);
        }
    }

    /// If `entry` was a split, hands the detached half over to `groups::children`.
    #[inline]
    pub(super) fn detach_half(&mut self, cx: &mut Context, entry: &Entry) {
        let Some(half) = self.machine.take_half() else { return };
        base::mark!("shard_split");
        (self.split.is_log_needed, self.split.urgent_until) = (true, Time::ZERO);
        self.snapshots.request();
        if self.raft.is_leader() {
            cx.env.record_event(NodeEvent::Split(self.group));
            // The followers must have their halves when the new shard's first entry arrives.
            cx.env.peers().keys().for_each(|node| self.raft.announce_commit(*node));
        }
        let origin = storage::SnapshotId { index: entry.index, term: entry.term };
        cx.shared.children.push(Detached { parent: self.group, origin, half });
    }

    /// Whether a split that this leader has proposed isn't applied yet.
    #[inline]
    pub fn is_split_proposed(&self) -> bool {
        self.split.is_proposed(&self.machine)
    }
}

/// Estimates how many of a replica's `bytes` belong to other shards, by their share of the slots.
/// `None` unless the replica has yet to apply a split that the catalog has finished.
#[inline]
pub(crate) fn part_to_split_off(
    group: GroupId,
    machine: &StateMachine,
    view: &CatalogView,
    bytes: u64,
) -> Option<u64> {
    if !view.slots.has_splits() {
        return None;
    }
    // The local group's id follows the ids of the initial shards.
    let initial = || SlotMap::even_range(group, view.local_group.0 - 1);
    let held = machine.ownership().map(|own| own.slots).or_else(initial)?;
    let is_behind = view.slots.group_of(held.last) != group;
    let kept = is_behind.then(|| view.slots.ranges_of(group).next())??;
    Some(bytes / u64::from(held.count()) * u64::from(held.count().saturating_sub(kept.count())))
}
