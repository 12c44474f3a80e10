//! Splits a shard, and rejects operations on the slots that it has given away
//! (`docs/decisions/0046-splits.md`).
//!
//! Sessions, receipts, uploads and the records of transactions stay with the parent, because a retry or a
//! query about a request goes to the same group as the original request.
//!
//! Invariant: a shard that knows its range of slots executes nothing outside that range. It also executes
//! nothing on a whole database for a sender that expects a different range.

use super::{State, StateMachine};
use crate::errors::RequestError;
use crate::lock_set;
use crate::op::{Invocation, Op, Split, Transaction, WriteSet};
use base::codec::{Decode, DecodeError, Decoder, Encode, Encoder};
use base::database::ScanPosition;
use base::{GroupId, Index, Slot, slot_of};
use command::{Scope, id, scatter};
use routing::SlotRange;
use twophase::Prepare;

/// The slots of a shard that has been split, or was created by a split.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ownership {
    /// The shard's range of slots.
    pub slots: SlotRange,
    /// The index after which the shard's log begins. It is 0 unless a split has created the shard.
    pub origin: Index,
    /// The child that this shard has split off last. The child's slots begin right after `slots`.
    pub last_child: Option<GroupId>,
}

/// The upper half of a shard, detached by the entry that was just applied.
#[derive(Debug)]
pub struct Half {
    /// The split that has detached this half.
    pub split: Split,
    /// The new shard's state.
    pub machine: StateMachine,
}

impl StateMachine {
    /// The shard's slots, if a split has changed them. Otherwise only the catalog knows them.
    #[inline]
    pub fn ownership(&self) -> Option<Ownership> {
        self.ownership
    }

    /// Whether `child`, or a later shard, has been split off.
    pub fn has_split_off(&self, child: GroupId) -> bool {
        self.ownership.is_some_and(|own| own.last_child >= Some(child))
    }

    /// Takes the new shard that the last applied entry has split off, if there is such a shard.
    #[inline]
    pub fn take_half(&mut self) -> Option<Box<Half>> {
        self.half.take()
    }

    /// Discards a half that was split off, and frees its keys lazily.
    pub fn discard(&mut self, half: StateMachine) {
        if let (State::Shard(own), State::Shard(other)) = (&mut self.state, half.state) {
            own.discard(other);
        }
    }

    /// Whether an operation concerns slots that this shard has given away.
    #[inline]
    pub(super) fn is_moved(&self, op: &Op<'_>) -> bool {
        self.checked_slots().is_some_and(|slots| !covers(slots, op))
    }

    /// Whether a key belongs to a slot that this shard has given away.
    pub fn is_key_moved(&self, key: &[u8]) -> bool {
        self.checked_slots().is_some_and(|slots| !slots.contains(slot_of(key)))
    }

    /// Drops the keys outside `slots`, for a recovered cluster. No transaction may be prepared.
    pub fn restrict(&mut self, slots: SlotRange) {
        let State::Shard(keyspace) = &mut self.state else { return };
        *keyspace = keyspace.split_off(slots.first);
        Slot::new(slots.last.number() + 1).into_iter().for_each(|end| drop(keyspace.split_off(end)));
        self.ownership = Some(Ownership { slots, origin: Index::ZERO, last_child: None });
    }

    /// The position at which a scan continues after this shard. The scan's sender may not know yet that a new
    /// shard begins there.
    pub(crate) fn position_after(&self) -> Option<ScanPosition> {
        Slot::new(self.checked_slots()?.last.number() + 1).map(|slot| ScanPosition { slot, hash: 0 })
    }

    /// Turns a Prepare that concerns moved slots into a rejection. This must happen before versions are
    /// checked, because a moved key would look deleted to that check.
    pub(super) fn reject_moved(&self, prepare: &mut Prepare) {
        let Some(slots) = self.checked_slots() else { return };
        let is_moved = lock_set::decode(&prepare.operations).is_some_and(|(condition, transaction)| {
            let has_key = |lock: &twophase::Lock| is_covered(slots, lock.key.as_deref(), &transaction);
            let is_own = prepare.locks.iter().all(has_key) && covers(slots, &Op::Transaction(transaction));
            !is_own && condition != lock_set::CommitCondition::Reject
        });
        if is_moved {
            base::mark!("moved_transaction_rejected");
            prepare.operations = lock_set::rejection(&RequestError::Moved.to_resp());
            prepare.checks.clear();
        }
    }

    /// Detaches the upper half of the slots. Does nothing if the split was already applied, or if a
    /// transaction is prepared, because its undo log may refer to both halves.
    pub(super) fn split(&mut self, split: &Split) {
        let is_busy = self.txns.all_prepared().next().is_some();
        let is_busy = is_busy && !base::bug!(self.bugs.split_ignores_prepared);
        let is_current = self.ownership.is_none_or(|own| own.slots == split.slots);
        let halves = split.slots.cut(split.at).filter(|_| is_current && !is_busy);
        let (State::Shard(keyspace), Some((lower, upper))) = (&mut self.state, halves) else {
            return base::mark!("split_is_void");
        };
        let jobs = self.jobs.split_off(split.at);
        let jobs = if base::bug!(self.bugs.child_restarts_jobs) { jobs.restarted() } else { jobs };
        self.indexes.follow(keyspace);
        let (mut upper_keyspace, halves) = (keyspace.split_off(split.at), [lower, upper]);
        let halves = if base::bug!(self.bugs.split_index_unfiltered) { [split.slots; 2] } else { halves };
        let machine = Self {
            indexes: self.indexes.split_off(halves, &mut upper_keyspace),
            applied: self.applied,
            revision_base: self.revision_base,
            time: self.time,
            time_bound: self.time_bound,
            jumps: self.jumps,
            fences: self.fences.clone(),
            mapping: self.mapping.clone(),
            jobs,
            ownership: Some(Ownership { slots: upper, origin: self.applied, last_child: None }),
            ..Self::new(State::Shard(upper_keyspace))
        };
        let origin = self.ownership.map_or(Index::ZERO, |own| own.origin);
        self.ownership = Some(Ownership { slots: lower, origin, last_child: Some(split.child) });
        self.half = Some(Box::new(Half { split: split.clone(), machine }));
    }

    /// The slots to which the shard confines operations. `None` if the shard was never part of a split.
    #[inline]
    pub fn checked_slots(&self) -> Option<SlotRange> {
        if base::bug!(self.bugs.parent_ignores_range) {
            return None;
        }
        self.ownership.map(|own| own.slots)
    }
}

/// Whether a shard with these slots can execute an operation.
fn covers(slots: SlotRange, op: &Op<'_>) -> bool {
    let transaction = match op {
        // Every leader logs fences and drops for its own shard, so they are never misrouted.
        Op::Fence { .. } | Op::Drop(_) => return true,
        // The reply to a mapping fence names the shard that has the other slots.
        Op::FenceMapping(..) => return true,
        Op::Scan { from, .. } => return from.slot <= slots.last,
        Op::Command(command) if command.spec.id == id::SCAN => {
            return scatter::Scan::parse(&command.args)
                .ok()
                .is_none_or(|it| it.cursor.position().slot <= slots.last);
        }
        Op::Transaction(transaction) => transaction,
        Op::Evaluate(evaluation) => &evaluation.transaction,
        op => {
            let has_patterns = || op.commands().iter().any(|command| has_own_patterns(slots, command));
            return lock_set::visit_locks(op, &mut |_, key, _| {
                key.map_or_else(has_patterns, |key| slots.contains(slot_of(key)))
            });
        }
    };
    // The source of a copy takes no lock, so the keys of the mutations are checked separately.
    let mut mutations = transaction.write_set.iter().flat_map(WriteSet::mutations);
    lock_set::visit_locks(op, &mut |_, key, _| is_covered(slots, key, transaction))
        && mutations.all(|mutation| slots.contains(slot_of(mutation.key)))
}

/// Whether the slots cover one lock of a transaction. A lock without a key is on a whole database.
fn is_covered(slots: SlotRange, key: Option<&[u8]>, transaction: &Transaction<'_>) -> bool {
    let Transaction { commands, listings, last_slot, .. } = transaction;
    let is_wide = |command: &&Invocation<'_>| {
        command.spec.scope == Scope::Cluster || !command.spec.key_patterns(&command.args).is_empty()
    };
    let mut wide = commands.iter().filter(is_wide).peekable();
    match key {
        Some(key) => slots.contains(slot_of(key)),
        None if last_slot.is_some() => *last_slot == Some(slots.last),
        None => listings.is_empty() && wide.peek().is_some() && wide.all(|it| has_own_patterns(slots, it)),
    }
}

/// Whether a command has `*` patterns, and hash tags keep all of them within the slots.
fn has_own_patterns(slots: SlotRange, command: &Invocation<'_>) -> bool {
    let patterns = command.spec.key_patterns(&command.args);
    let is_own =
        |pattern: &&[u8]| base::slot::slot_of_pattern(pattern).is_some_and(|slot| slots.contains(slot));
    !patterns.is_empty() && patterns.iter().all(is_own)
}

impl Encode for Ownership {
    fn encode(&self, to: &mut Encoder<'_>) {
        self.slots.encode(to);
        to.u64(self.origin.0);
        to.u32(self.last_child.unwrap_or(GroupId::META).0);
    }
}

impl Decode for Ownership {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        let (slots, origin, child) = (SlotRange::decode(from)?, Index(from.u64()?), GroupId(from.u32()?));
        Ok(Self { slots, origin, last_child: Some(child).filter(|child| !child.is_meta()) })
    }
}
