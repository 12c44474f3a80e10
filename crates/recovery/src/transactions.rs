//! Decides cross-shard transactions among shards whose logs end at different times. Each shard's [`History`]
//! has the transactions in its snapshot and its log, including those that the log has garbage-collected
//! since. [`compare`] decides the prepared transactions, and finds the *torn* transactions, which took effect
//! on only some of their shards.
//!
//! Invariant: every torn transaction is either named, or covered by an [`Unchecked`] of one of its shards.

use crate::load::{ReplicaReport, SnapshotDamage};
use crate::plan::Options;
use base::codec::Decode;
use base::{DatabaseId, Entry, GroupId, OrdMap, OrdSet, Payload, UnixMillis};
use bytes::Bytes;
use shard::StateMachine;
use shard::op::{BadBatch, BatchReader, Op};
use twophase::{Decision, Operation, Participants, Timestamp, TxId, TxnStatus};

/// A transaction that has taken effect on some shards and may be missing on others.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TornTransaction {
    /// The transaction's id. Transactions that arrived together may share an id.
    pub id: TxId,
    /// The shards that have the transaction.
    pub kept: Vec<GroupId>,
    /// The shards that lack the transaction, or may have aborted it.
    pub missing: Vec<GroupId>,
    /// The keys that the transaction writes, as far as a surviving log has them. `None` is a whole database.
    pub keys: OrdSet<(DatabaseId, Option<Vec<u8>>)>,
    /// The shards that have the transaction, but on which its keys are unknown: a snapshot keeps only the
    /// outcome.
    pub without_keys: Vec<GroupId>,
}

/// Why a shard may lack transactions that can't be named.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unchecked {
    /// The shard has no surviving replica.
    Lost,
    /// Part of the shard's data is unreadable.
    Damaged,
    /// The shard's log ends while one node held all shards, and such one-phase commits leave no record.
    OnePhase,
    /// Another shard's snapshot has forgotten the transactions up to `until`, and this shard's log shows only
    /// that it has seen those up to `from`. In between, this shard was either idle or behind.
    Forgotten {
        /// The beginning of the period; 0 if the shard never had a transaction.
        from: UnixMillis,
        /// The end of the period.
        until: UnixMillis,
    },
}

/// The transactions that one shard has seen. A lost shard has an empty history.
#[derive(Debug, Default)]
pub(crate) struct History {
    records: OrdMap<TxId, Record>,
    /// Transactions up to here may have been resolved and forgotten before the snapshot.
    forgotten_through: Timestamp,
    /// The shard may have inherited the writes of transactions up to here from its parent, whose records of
    /// those transactions are lost.
    pub inherited_through: Timestamp,
    /// No transaction up to here can be missing: the low watermark of the committed log, before any gap.
    pub seen_through: Timestamp,
    /// Whether the group has had one member from the snapshot on.
    pub was_alone: bool,
    /// Whether the current entry has a Prepare whose locks are in an upload.
    has_uploaded_prepare: bool,
}

type WrittenKey = (DatabaseId, Option<Vec<u8>>);

#[derive(Debug)]
struct Record {
    participants: Participants,
    state: Option<State>,
    /// The keys that the transaction writes on this shard; `None` if they are unknown.
    keys: Option<Vec<WrittenKey>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Prepared,
    Resolved(Decision),
}

/// The result of [`compare`].
#[derive(Debug, Default)]
pub(crate) struct Comparison {
    /// The outcome of every transaction that is prepared on some shard.
    pub decisions: OrdMap<TxId, Decision>,
    pub torn: Vec<TornTransaction>,
    pub unchecked: OrdMap<GroupId, Unchecked>,
}

impl History {
    pub(crate) fn of_snapshot(machine: &StateMachine, damage: &SnapshotDamage, was_alone: bool) -> Self {
        let table = machine.txns();
        let has_header = !damage.lost.contains(&0);
        let mut history = Self {
            records: OrdMap::new(),
            forgotten_through: if has_header { table.gc_watermark() } else { Timestamp::default() },
            inherited_through: Timestamp::default(),
            seen_through: table.low_watermark(),
            was_alone,
            has_uploaded_prepare: false,
        };
        for (id, participants) in table.records() {
            history.record(id, participants.clone());
            history.update(id, machine);
        }
        history.read_undo_logs(machine);
        history
    }

    /// Applies an entry to the shard, and notes its transactions.
    pub(crate) fn apply(&mut self, entry: &Entry, machine: &mut StateMachine) -> Result<(), BadBatch> {
        let touched = self.read_entry(entry);
        let result = machine.replay(entry);
        touched.into_iter().for_each(|id| self.update(id, machine));
        if std::mem::take(&mut self.has_uploaded_prepare) {
            self.read_undo_logs(machine);
        }
        result
    }

    /// Reads the keys of prepared transactions from their undo logs, if no entry has listed their locks.
    fn read_undo_logs(&mut self, machine: &StateMachine) {
        let prepared: Vec<TxId> = machine.txns().all_prepared().collect();
        // The undo logs come youngest first.
        for (id, undo) in prepared.into_iter().rev().zip(machine.txns().undos()) {
            if let Some(record) = self.records.get_mut(&id).filter(|record| record.keys.is_none()) {
                let keys = undo.keys().map(|(database, key)| (database, Some(key.to_vec())));
                record.keys = Some(keys.chain(undo.flushed().map(|database| (database, None))).collect());
            }
        }
    }

    /// Notes the transactions of an entry that is about to be applied, and returns their ids.
    fn read_entry(&mut self, entry: &Entry) -> Vec<TxId> {
        let mut touched = Vec::new();
        let Payload::Command(batch) = &entry.payload else { return touched };
        // Applying the entry reports what can't be decoded.
        let Ok(mut batch) = BatchReader::new(batch) else { return touched };
        while let Ok(Some((_, op))) = batch.next() {
            let Op::Txn(operation) = op else { continue };
            match Operation::from_bytes(Bytes::copy_from_slice(operation)) {
                Ok(Operation::Prepare(prepare)) => {
                    self.has_uploaded_prepare |= prepare.locks.is_empty();
                    let written = prepare
                        .locks
                        .iter()
                        .filter(|lock| lock.mode == twophase::Mode::Exclusive && !lock.is_update());
                    let keys = written.map(|lock| (lock.database, lock.key.as_deref().map(<[u8]>::to_vec)));
                    let keys = (!prepare.locks.is_empty()).then(|| keys.collect());
                    let record = self.record(prepare.id, prepare.participants);
                    record.keys = record.keys.take().or(keys);
                    touched.push(prepare.id);
                }
                Ok(Operation::Resolve { id, participants, decision, .. }) => {
                    // The same entry may garbage-collect the outcome.
                    let record = self.record(id, participants);
                    if record.state == Some(State::Prepared) {
                        record.state = Some(State::Resolved(decision));
                    }
                    touched.push(id);
                }
                Ok(Operation::TryAbort { id, participants }) => {
                    self.record(id, participants);
                    touched.push(id);
                }
                Ok(Operation::AdvanceWatermarks { .. }) | Err(_) => {}
            }
        }
        touched
    }

    /// Copies a transaction's status from the shard, unless the shard has no record of the transaction.
    pub(crate) fn update(&mut self, id: TxId, machine: &StateMachine) {
        let state = match machine.txns().status(id) {
            TxnStatus::Prepared(_) => State::Prepared,
            TxnStatus::Committed(_) => State::Resolved(Decision::Commit),
            TxnStatus::Aborted(_) => State::Resolved(Decision::Abort),
            _ => return,
        };
        self.records.entry(id).and_modify(|record| record.state = Some(state));
    }

    /// A transaction's outcome, if this shard has resolved it.
    pub(crate) fn outcome(&self, id: TxId) -> Option<Decision> {
        match self.state(id)? {
            State::Resolved(decision) => Some(decision),
            State::Prepared => None,
        }
    }

    fn state(&self, id: TxId) -> Option<State> {
        self.records.get(&id)?.state
    }

    fn record(&mut self, id: TxId, participants: Participants) -> &mut Record {
        self.records.entry(id).or_insert(Record { participants, state: None, keys: None })
    }
}

/// Compares the histories of the surviving shards. `reports` has every shard, with `None` for a lost one.
pub(crate) fn compare(
    histories: &OrdMap<GroupId, History>,
    reports: &OrdMap<GroupId, Option<ReplicaReport>>,
    options: Options,
) -> Comparison {
    let mut comparison = Comparison::default();
    let records = histories.values().flat_map(|history| &history.records);
    let all: OrdMap<TxId, &Participants> = records.map(|(id, record)| (*id, &record.participants)).collect();
    for (id, participants) in all {
        let mut parts = Parts::default();
        for shard in participants.iter() {
            let history = histories.get(&shard);
            let class = match history.and_then(|history| history.state(id)) {
                Some(State::Prepared) => &mut parts.prepared,
                Some(State::Resolved(Decision::Commit)) => &mut parts.committed,
                Some(State::Resolved(Decision::Abort)) => {
                    parts.is_aborted = true;
                    &mut parts.missing
                }
                None if history.is_some_and(|history| id.timestamp <= history.forgotten_through) => {
                    &mut parts.forgotten
                }
                None => &mut parts.missing,
            };
            class.push(shard);
        }
        let is_current = |shard: &GroupId| reports[shard].as_ref().is_some_and(ReplicaReport::is_complete);
        let (decision, missing) = parts.decide(parts.prepared.iter().any(is_current), options);
        if !parts.prepared.is_empty() {
            comparison.decisions.insert(id, decision);
        }
        if !missing.is_empty() {
            let kept: Vec<GroupId> = participants.iter().filter(|shard| !missing.contains(shard)).collect();
            let keys_on = |shard: GroupId| histories.get(&shard)?.records.get(&id)?.keys.as_ref();
            let keys = participants.iter().filter_map(keys_on).flatten().cloned().collect();
            let without_keys = kept.iter().copied().filter(|shard| keys_on(*shard).is_none()).collect();
            comparison.torn.push(TornTransaction { id, kept, missing, keys, without_keys });
        }
    }
    for (shard, report) in reports.iter().filter(|_| reports.len() > 1) {
        let cause = unchecked(*shard, report.as_ref(), histories);
        let cause = cause.filter(|cause| {
            !(base::bug!(options.bugs.hides_forgotten_transactions)
                && matches!(cause, Unchecked::Forgotten { .. }))
        });
        comparison.unchecked.extend(cause.map(|cause| (*shard, cause)));
    }
    comparison
}

/// The shards of one transaction, grouped by the transaction's state on each.
#[derive(Default)]
struct Parts {
    prepared: Vec<GroupId>,
    committed: Vec<GroupId>,
    /// The shards that have aborted the transaction, or never received it.
    missing: Vec<GroupId>,
    /// The shards that resolved the transaction before their snapshots, if they ever had it.
    forgotten: Vec<GroupId>,
    is_aborted: bool,
}

impl Parts {
    /// Returns the outcome for the shards on which the transaction is prepared, and the shards that may then
    /// lack it. `is_current` says that one of the prepared shards has its whole log.
    fn decide(&self, is_current: bool, options: Options) -> (Decision, Vec<GroupId>) {
        if (base::bug!(options.bugs.ignores_resolved_transactions) && self.prepared.is_empty())
            || (base::bug!(options.bugs.commits_every_prepared) && self.committed.is_empty())
        {
            return (Decision::Commit, Vec::new());
        }
        if !self.committed.is_empty() {
            // A committed part has no undo log, so it can't be rolled back.
            return (Decision::Commit, self.missing.clone());
        }
        if self.prepared.is_empty() || self.is_aborted {
            return (Decision::Abort, Vec::new());
        }
        match (self.forgotten.is_empty(), self.missing.is_empty()) {
            (true, true) => (Decision::Commit, Vec::new()),
            (true, false) => (Decision::Abort, Vec::new()),
            // A commit is forgotten only once every shard has resolved it.
            (false, _) if is_current => (Decision::Abort, Vec::new()),
            // The outcome is lost. Most prepared transactions commit.
            (false, _) => (Decision::Commit, [&self.missing[..], &self.forgotten].concat()),
        }
    }
}

fn unchecked(
    shard: GroupId,
    report: Option<&ReplicaReport>,
    histories: &OrdMap<GroupId, History>,
) -> Option<Unchecked> {
    let Some(report) = report else { return Some(Unchecked::Lost) };
    let history = &histories[&shard];
    let others = histories.iter().filter(|(other, _)| **other != shard);
    let forgotten = others
        .map(|(_, other)| other.forgotten_through.max(other.inherited_through))
        .max()
        .unwrap_or_default();
    if report.is_damaged() {
        Some(Unchecked::Damaged)
    } else if history.was_alone && !report.is_sole_voter {
        Some(Unchecked::OnePhase)
    } else if forgotten > history.seen_through && !report.is_complete() {
        Some(Unchecked::Forgotten { from: history.seen_through.millis(), until: forgotten.millis() })
    } else {
        None
    }
}
