//! The transaction table: a shard's transaction records, locks and watermarks. It is a pure function of the
//! log, identical on every replica, and part of snapshots.
//!
//! `TxnTable::apply` repeats every check that the leader made before proposing, because other entries may
//! have been applied, or another replica may have led, in between.

use crate::ids::{Participants, Timestamp, TxId};
use crate::locks::{LockTable, Locks, Mode};
use crate::operation::{Decision, Operation, Prepare};
use crate::shard::Shard;
use base::{DatabaseId, OrdMap};
use bytes::Bytes;

/// The snapshot encoding.
mod snapshot;

/// One shard's records of the transactions that aren't yet garbage-collected.
#[derive(Clone, Debug)]
pub struct TxnTable<U> {
    records: OrdMap<TxId, Record<U>>,
    /// The locks of prepared transactions. Derived from the records.
    locks: LockTable<TxId>,
    /// The number of prepared transactions. Derived from the records.
    prepared: usize,
    low_watermark: Timestamp,
    gc_watermark: Timestamp,
    /// Injected bugs.
    pub bugs: crate::bugs::Bugs,
}

/// The record of one transaction.
#[derive(Clone, Debug)]
struct Record<U> {
    participants: Participants,
    state: State<U>,
}

#[derive(Clone, Debug)]
enum State<U> {
    Prepared { locks: Locks, result: Bytes, undo: U },
    Committed { result: Option<Bytes> },
    Aborted(AbortReason),
}

/// The reason a transaction was aborted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AbortReason {
    /// A `TryAbort` was applied before the Prepare.
    Requested,
    /// Another transaction holds a lock that this transaction needs.
    Locked,
    /// A key that the transaction watches or has read was changed.
    Conflict,
    /// The session of the transaction's coordinator has ended.
    Evicted,
    /// The shard rejected the transaction's operations. Carries the error for the client.
    Rejected(Bytes),
    /// The transaction was aborted on another shard.
    Elsewhere,
}

/// A transaction's status on one shard. All variants except [`TxnStatus::Unknown`] and [`TxnStatus::Waiting`]
/// are based on the log, so each stays true in the sense described below.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TxnStatus {
    /// There is no record, and the Prepare may still arrive. Inconclusive.
    Unknown,
    /// The transaction isn't prepared yet: it is queued or proposed at the leader.
    Waiting,
    /// The transaction was never prepared here and never will be, because the low watermark passed it first.
    /// Carries that watermark.
    Absent(Timestamp),
    /// The transaction will never take effect.
    Aborted(AbortReason),
    /// The transaction is prepared here, unless it has been resolved since. Carries the result.
    Prepared(Bytes),
    /// Committed. Carries the result unless the coordinator has confirmed it.
    Committed(Option<Bytes>),
    /// The transaction is either resolved on all its shards, or was never prepared here and never will be. If
    /// another shard still has it prepared afterwards, the second case holds. Carries the low watermark.
    Forgotten(Timestamp),
}

impl<U> Default for TxnTable<U> {
    fn default() -> Self {
        Self {
            records: OrdMap::new(),
            locks: LockTable::default(),
            prepared: 0,
            low_watermark: Timestamp(0),
            gc_watermark: Timestamp(0),
            bugs: crate::bugs::Bugs::default(),
        }
    }
}

impl<U> TxnTable<U> {
    /// Applies a logged operation and returns the transaction's status, or `None` for
    /// [`Operation::AdvanceWatermarks`].
    pub fn apply<S: Shard<Undo = U>>(&mut self, operation: Operation, shard: &mut S) -> Option<TxnStatus> {
        match operation {
            Operation::Prepare(prepare) => Some(self.prepare(prepare, shard)),
            Operation::TryAbort { id, participants } => {
                if self.status(id) == TxnStatus::Unknown {
                    self.abort(id, participants, AbortReason::Requested);
                }
                Some(self.status(id))
            }
            Operation::Resolve { id, participants, decision, has_results } => {
                self.resolve(id, participants, decision, has_results, shard);
                Some(self.status(id))
            }
            Operation::AdvanceWatermarks { low_watermark, gc_watermark } => {
                self.advance(low_watermark, gc_watermark);
                None
            }
        }
    }

    /// The status of a transaction.
    pub fn status(&self, id: TxId) -> TxnStatus {
        match self.records.get(&id).map(|record| &record.state) {
            Some(State::Prepared { result, .. }) => TxnStatus::Prepared(result.clone()),
            Some(State::Committed { result }) => TxnStatus::Committed(result.clone()),
            Some(State::Aborted(reason)) => TxnStatus::Aborted(reason.clone()),
            None if base::bug!(self.bugs.no_floor) => TxnStatus::Unknown,
            None if id.timestamp <= self.gc_watermark => TxnStatus::Forgotten(self.low_watermark),
            None if id.timestamp <= self.low_watermark => TxnStatus::Absent(self.low_watermark),
            None => TxnStatus::Unknown,
        }
    }

    /// The locks of prepared transactions. Commands, expiry and eviction must all respect them.
    pub fn locks(&self) -> &LockTable<TxId> {
        &self.locks
    }

    /// True if no prepared transaction blocks this access by a single-shard command.
    #[inline]
    pub fn allows(&self, database: DatabaseId, key: Option<&[u8]>, mode: Mode) -> bool {
        !self.locks.conflicts_with_key(database, key, mode, |_| true)
    }

    /// No transaction at or below this timestamp is prepared, or ever will be.
    pub fn low_watermark(&self) -> Timestamp {
        self.low_watermark
    }

    /// All records at or below this timestamp have been deleted.
    pub fn gc_watermark(&self) -> Timestamp {
        self.gc_watermark
    }

    /// The number of records.
    pub fn len(&self) -> usize {
        self.records.len()
    }

    /// True if there are no records.
    pub fn is_empty(&self) -> bool {
        self.records.is_empty()
    }

    /// All recorded transactions with their participants, oldest first.
    pub fn records(&self) -> impl Iterator<Item = (TxId, &Participants)> {
        self.records.iter().map(|(id, record)| (*id, &record.participants))
    }

    /// The oldest committed persistent transaction, up to `through`, that its coordinator hasn't confirmed.
    pub fn first_unconfirmed(&self, through: Timestamp) -> Option<TxId> {
        let mut old = self.records.iter().take_while(|(id, _)| id.timestamp <= through);
        let found = old.find(|(id, record)| {
            id.is_persistent() && matches!(record.state, State::Committed { result: Some(_) })
        });
        found.map(|(id, _)| *id)
    }

    /// The participants of a transaction, if it is prepared.
    pub fn prepared(&self, id: TxId) -> Option<&Participants> {
        let record = self.records.get(&id)?;
        matches!(record.state, State::Prepared { .. }).then_some(&record.participants)
    }

    /// The locks and the result of a transaction, if it is prepared.
    pub fn prepared_part(&self, id: TxId) -> Option<(&Locks, &Bytes)> {
        let State::Prepared { locks, result, .. } = &self.records.get(&id)?.state else { return None };
        Some((locks, result))
    }

    /// All prepared transactions, oldest first.
    pub fn all_prepared(&self) -> impl Iterator<Item = TxId> {
        let prepared =
            self.records.iter().filter(|(_, record)| matches!(record.state, State::Prepared { .. }));
        prepared.map(|(id, _)| *id).take(self.prepared)
    }

    /// The undo records of prepared transactions, youngest first, for modification.
    pub fn undos_mut(&mut self) -> impl Iterator<Item = &mut U> {
        let states = self.records.values_mut().rev().map(|record| &mut record.state);
        states
            .filter_map(|it| if let State::Prepared { undo, .. } = it { Some(undo) } else { None })
            .take(self.prepared)
    }

    /// The size of the prepared transactions' results.
    pub fn prepared_result_bytes(&self) -> usize {
        let sizes = self.records.values().rev().filter_map(|record| match &record.state {
            State::Prepared { result, .. } => Some(result.len()),
            State::Committed { .. } | State::Aborted(_) => None,
        });
        sizes.take(self.prepared).sum()
    }

    /// The undo records of prepared transactions, youngest first.
    pub fn undos(&self) -> impl Iterator<Item = &U> {
        let undos = self.records.values().rev().filter_map(|record| match &record.state {
            State::Prepared { undo, .. } => Some(undo),
            State::Committed { .. } | State::Aborted(_) => None,
        });
        // Stop after the last prepared record: many seconds of older outcomes may follow.
        undos.take(self.prepared)
    }

    /// Checks the table's invariants.
    pub fn check(&self) {
        let count = self.records.values().filter(|r| matches!(r.state, State::Prepared { .. })).count();
        base::invariant!("the prepared count matches the records", count == self.prepared);
        base::invariant!("only prepared transactions hold locks", count > 0 || self.locks.is_empty());
        base::invariant!(
            "the GC watermark is at most the low watermark",
            self.gc_watermark <= self.low_watermark
        );
        let first = self.records.keys().next();
        let remembered = first.is_none_or(|id| id.timestamp > self.gc_watermark);
        base::invariant!("no record is below the GC watermark", remembered);
        let below = self.all_prepared().next().is_none_or(|id| id.timestamp > self.low_watermark);
        base::invariant!("nothing is prepared below the low watermark", below);
    }

    fn prepare<S: Shard<Undo = U>>(&mut self, prepare: Prepare, shard: &mut S) -> TxnStatus {
        let id = prepare.id;
        let known = self.status(id);
        let known = if base::bug!(self.bugs.tombstone_unchecked) && matches!(known, TxnStatus::Aborted(_)) {
            TxnStatus::Unknown
        } else {
            known
        };
        if known != TxnStatus::Unknown {
            return known;
        }
        match self.try_execute(&prepare, shard) {
            Err(reason) => self.abort(id, prepare.participants, reason),
            Ok((result, undo)) => {
                let locks = prepare.locks;
                let locks =
                    if base::bug!(self.bugs.watch_takes_no_lock) { locks.exclusive_only() } else { locks };
                self.locks.insert(id, &locks);
                self.prepared += 1;
                let state = State::Prepared { locks, result, undo };
                self.records.insert(id, Record { participants: prepare.participants, state });
            }
        }
        self.status(id)
    }

    fn try_execute<S: Shard<Undo = U>>(
        &self,
        prepare: &Prepare,
        shard: &mut S,
    ) -> Result<(Bytes, U), AbortReason> {
        if shard.is_evicted(prepare.id.session) {
            return Err(AbortReason::Evicted);
        }
        let locked = self.locks.conflicts_with(&prepare.locks, |owner| owner != prepare.id);
        let locked = locked && !base::bug!(self.bugs.locks_unchecked);
        if locked {
            base::mark!("locked_when_applied");
            return Err(AbortReason::Locked);
        }
        let changed = prepare.checks.iter().any(|check| {
            check.is_handover()
                || !shard.version(check.database, &check.key).is_unchanged_since(check.version)
        });
        let changed = changed && !base::bug!(self.bugs.versions_unchecked);
        if changed {
            return Err(AbortReason::Conflict);
        }
        shard.execute(prepare.id, &prepare.operations).map_err(AbortReason::Rejected)
    }

    fn abort(&mut self, id: TxId, participants: Participants, reason: AbortReason) {
        self.records.insert(id, Record { participants, state: State::Aborted(reason) });
    }

    fn resolve<S: Shard<Undo = U>>(
        &mut self,
        id: TxId,
        participants: Participants,
        decision: Decision,
        has_results: bool,
        shard: &mut S,
    ) {
        self.let_late_resolve_win(id, decision);
        if self.prepared(id).is_none() {
            // An outcome is final. An abort that precedes the Prepare becomes a tombstone. A commit can't
            // precede it.
            if decision == Decision::Abort && self.status(id) == TxnStatus::Unknown {
                self.abort(id, participants, AbortReason::Elsewhere);
            } else if has_results && let Some(State::Committed { result }) = self.state_mut(id) {
                *result = None;
            }
            return;
        }
        let Some(Record { state: State::Prepared { locks, result, undo }, participants }) =
            self.records.remove(&id)
        else {
            return;
        };
        self.locks.remove(id, &locks);
        self.prepared -= 1;
        let state = match decision {
            Decision::Commit => {
                shard.commit(undo);
                State::Committed { result: (!has_results).then_some(result) }
            }
            Decision::Abort => {
                shard.revert(undo);
                State::Aborted(AbortReason::Elsewhere)
            }
        };
        self.records.insert(id, Record { participants, state });
    }

    fn state_mut(&mut self, id: TxId) -> Option<&mut State<U>> {
        self.records.get_mut(&id).map(|record| &mut record.state)
    }

    fn advance(&mut self, low_watermark: Timestamp, gc_watermark: Timestamp) {
        let oldest = self.all_prepared().next().map(|id| id.timestamp.before());
        let oldest = if base::bug!(self.bugs.floor_over_prepared) { None } else { oldest };
        self.low_watermark = self.low_watermark.max(low_watermark.min(oldest.unwrap_or(low_watermark)));
        self.gc_watermark = self.gc_watermark.max(gc_watermark.min(self.low_watermark));
        while let Some((id, record)) = self.records.first_key_value() {
            if id.timestamp > self.gc_watermark || matches!(record.state, State::Prepared { .. }) {
                break;
            }
            self.records.pop_first();
        }
    }

    fn let_late_resolve_win(&mut self, id: TxId, decision: Decision) {
        if base::bug!(self.bugs.late_resolve_wins)
            && let Some(state) = self.state_mut(id)
        {
            match (&state, decision) {
                (State::Committed { .. }, Decision::Abort) => *state = State::Aborted(AbortReason::Elsewhere),
                (State::Aborted(_), Decision::Commit) => *state = State::Committed { result: None },
                _ => {}
            }
        }
    }
}

#[cfg(test)]
mod tests;
