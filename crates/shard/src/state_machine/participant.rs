//! The data side of a two-phase commit participant: implements `twophase::Shard` on the keyspace, with undo
//! logs.

use super::execute::{Attached, Execution, begin_undoable, run_transaction};
use super::flush_marks::FlushMarks;
use super::fork::Fork;
use super::indexes::is_pin;
use super::jobs::ShardJobs;
use super::mapping::decides_swap;
use super::receipts::Receipts;
use super::sessions::Session;
use super::{ReadInput, State, StateMachine, UNDO_BYTES_MAX};
use crate::bugs::Bugs;
use crate::errors::RequestError;
use crate::job::emit;
use crate::keyspace_events::notify_misses;
use crate::lock_set::{self, BATCH_REPLIES_BYTES_MAX, CommitCondition};
use crate::op::{BadBatch, Op, Transaction};
use crate::spending::Spending;
use crate::state_machine::fences::Fences;
use base::codec::Decode;
use base::{DatabaseId, NodeId, OrdMap, Revision, SessionId};
use bytes::Bytes;
use command::Scope;
use keyspace::{Keyspace, UndoLog};
use twophase::{Mode, Operation, Shard, TxId, TxnStatus};

/// A shard's data, borrowed while an entry is applied.
struct ShardData<'a> {
    keyspace: &'a mut Keyspace,
    indexes: &'a mut search::Indexes,
    sessions: &'a OrdMap<NodeId, Session>,
    receipts: &'a mut Receipts,
    flush_marks: &'a mut FlushMarks,
    jobs: &'a mut ShardJobs,
    ready_keys: &'a mut Vec<(DatabaseId, Bytes)>,
    flushed: &'a mut Vec<DatabaseId>,
    fences: &'a Fences,
    execution: Execution<'a>,
    /// The Prepare's transaction, if it has run on another thread.
    fork: Option<Box<Fork>>,
    bugs: Bugs,
}

impl StateMachine {
    /// Applies a logged two-phase commit operation and returns the transaction's resulting status.
    pub(super) fn apply_txn_op(
        &mut self,
        operation: &[u8],
        execution: Execution<'_>,
        fork: Option<Box<Fork>>,
    ) -> Result<Option<TxnStatus>, BadBatch> {
        let mut operation = Operation::from_bytes(Bytes::copy_from_slice(operation))
            .map_err(|_| BadBatch("an operation of a transaction over several shards"))?;
        if let Operation::Prepare(prepare) = &mut operation {
            self.uploads.resolve_prepare(prepare);
            self.reject_moved(prepare);
            self.reject_stale(prepare);
        }
        let State::Shard(keyspace) = &mut self.state else { return Ok(None) };
        let mut data = ShardData {
            keyspace,
            indexes: &mut self.indexes,
            sessions: &self.sessions,
            receipts: &mut self.receipts,
            flush_marks: &mut self.flush_marks,
            jobs: &mut self.jobs,
            ready_keys: &mut self.ready_keys,
            flushed: &mut self.flushed,
            fences: &self.fences,
            execution,
            fork,
            bugs: self.bugs,
        };
        let status = self.txns.apply(operation, &mut data);
        self.receipts.resolve(&self.txns);
        self.flush_marks.resolve(&self.txns);
        self.jobs.resolve(&self.txns);
        Ok(status)
    }

    /// Whether an operation conflicts with the locks of an unresolved transaction.
    pub fn is_locked(&self, op: &Op<'_>) -> bool {
        // Commands that only count or list keys needn't wait for changes of values.
        let only_counts = match op {
            _ if op.commands().iter().any(is_pin) => false,
            Op::Command(invocation) => invocation.spec.scope == Scope::Cluster,
            Op::Transaction(transaction) => {
                transaction.commands.iter().all(|command| command.spec.key_patterns(&command.args).is_empty())
            }
            Op::Evaluate(_) => true,
            _ => false,
        };
        !lock_set::visit_locks(op, &mut |database, key, mode| match (key, mode) {
            (None, Mode::Shared) if only_counts => !self.has_uncommitted_key_changes(database),
            _ => self.txns.allows(database, key, mode),
        })
    }

    /// Whether unresolved transactions have added or removed keys of a database.
    fn has_uncommitted_key_changes(&self, database: DatabaseId) -> bool {
        let State::Shard(keyspace) = &self.state else { return false };
        self.txns.undos().any(|undo| keyspace.has_changed_key_set(undo, database))
    }

    /// Whether a part of a read-only transaction was routed by an outdated catalog.
    pub fn is_part_fenced(&self, query: &[u8]) -> bool {
        let op = lock_set::decode(query).map(|(_, transaction)| Op::Transaction(transaction));
        op.is_some_and(|op| self.routing_error(&op).is_some())
    }

    /// Serves a part of a read-only transaction, like [`StateMachine::read`]. A part that exceeds its
    /// allowance fails as a whole.
    pub fn read_part(&mut self, query: &[u8], input: ReadInput) -> Option<Result<Bytes, RequestError>> {
        let State::Shard(keyspace) = &mut self.state else { return None };
        let (_, transaction) = lock_set::decode(query)?;
        if transaction.commands.iter().any(|invocation| invocation.spec.is_write()) {
            return None;
        }
        let mut result = Vec::new();
        let attached = Attached { available: None, indexes: Some(&mut self.indexes) };
        let (is_valid, refusal) = input.execute(|execution| {
            let is_valid = run_transaction(keyspace, attached, &transaction, false, execution, &mut result);
            (is_valid, execution.spending.and_then(Spending::take_refusal).filter(RequestError::is_overdraft))
        });
        if is_valid && refusal.is_none() {
            notify_misses(keyspace, &transaction.commands, input.time);
        }
        Some(refusal.map_or(Ok(result.into()), Err))
    }

    /// Whether no prepared transaction has changed anything, so that the keyspace holds only committed data.
    pub fn is_fully_committed(&self) -> bool {
        self.txns.undos().all(UndoLog::is_empty)
    }

    /// The size of the replies of the transactions that are prepared here.
    pub fn prepared_reply_bytes(&self) -> usize {
        self.txns.prepared_result_bytes()
    }

    /// Whether a transaction is prepared on this shard. Its locked keys don't change until it is resolved.
    pub fn has_prepared(&self, id: TxId) -> bool {
        self.txns.prepared(id).is_some()
    }

    /// Whether a snapshot can be taken now.
    ///
    /// A snapshot must wait for prepared transactions whose undo logs hold a whole flushed database or are
    /// too large, and for a partly committed repair. The local group also waits briefly for the incarnation's
    /// origin, so that a node that loads the snapshot knows that the following entries were accepted.
    pub fn can_snapshot(&self) -> bool {
        if self.is_committing_repair()
            || self.available.as_ref().is_some_and(|available| !available.has_origin())
        {
            return false;
        }
        let mut bytes = 0;
        self.txns.undos().all(|undo| {
            undo.snapshot_bytes().is_some_and(|more| {
                bytes += more;
                bytes <= UNDO_BYTES_MAX
            })
        })
    }
}

impl Shard for ShardData<'_> {
    type Undo = UndoLog;

    fn version(&self, database: DatabaseId, key: &[u8]) -> Revision {
        self.keyspace.version(database, key, self.execution.now)
    }

    fn is_evicted(&self, session: SessionId) -> bool {
        self.sessions.get(&session.node).is_some_and(|known| known.incarnation > session.incarnation)
    }

    fn execute(&mut self, id: TxId, operations: &Bytes) -> Result<(Bytes, UndoLog), Bytes> {
        let unknown = || Bytes::from_static(b"-ERR a node of another release asked something unknown\r\n");
        let (condition, transaction) = lock_set::decode(operations).ok_or_else(unknown)?;
        if condition == CommitCondition::Reject {
            return Err(operations.slice(1..));
        }
        let locks = lock_set::named_locks(&transaction);
        if !self.fences.is_empty() && locks.iter().any(|(database, ..)| self.fences.is_closed(*database)) {
            return Err(RequestError::DatabaseGone.to_resp());
        }
        if let Some(settled) = transaction.receipts.iter().find(|it| !self.receipts.accepts(it.id)) {
            base::mark!("settled_request_not_prepared");
            let error = if decides_swap(settled) { RequestError::Swapped } else { RequestError::Contention };
            return Err(error.to_resp());
        }
        let checkpoint =
            self.jobs.admit(transaction.checkpoint).map_err(|()| RequestError::Contention.to_resp())?;
        begin_undoable(self.keyspace, &transaction);
        self.keyspace.hide_usage(true);
        let mut outcome = Vec::new();
        let is_valid = match self.fork.take() {
            Some(fork) => fork.join_transaction(self.keyspace, self.execution, &mut outcome),
            None => {
                let local = Attached { available: None, indexes: Some(&mut *self.indexes) };
                run_transaction(self.keyspace, local, &transaction, false, self.execution, &mut outcome)
            }
        };
        self.keyspace.hide_usage(false);
        let undo = self.keyspace.end_undoable();
        let rejection = match condition {
            _ if let Some(error) = self.execution.spending.and_then(Spending::take_refusal) => {
                error.to_resp()
            }
            // If only a watched key has changed, a read is still prepared, and its result reports the change.
            // Logs written by release 0.1.0 rely on this, and contain no listings or deadlines.
            _ if !is_valid && (!transaction.listings.is_empty() || transaction.deadline.is_some()) => {
                RequestError::Contention.to_resp()
            }
            // The pattern is the reply `:0` with the length prefix that `run_transaction` writes.
            CommitCondition::AllOrNone if outcome.get(1..) == Some(b"\x04\0\0\0:0\r\n") => ":0\r\n".into(),
            CommitCondition::Batch if outcome.len() > BATCH_REPLIES_BYTES_MAX => {
                lock_set::BATCH_TOO_LARGE.into()
            }
            CommitCondition::NoErrors if let Some(error) = first_error(&transaction, &outcome) => error,
            _ => {
                self.receipts.prepare(id, &transaction.receipts);
                self.flush_marks.prepare(id, &transaction.flush_marks);
                checkpoint.into_iter().for_each(|checkpoint| self.jobs.prepare(id, checkpoint));
                return Ok((outcome.into(), undo));
            }
        };
        self.keyspace.rollback(undo);
        Err(rejection)
    }

    fn commit(&mut self, undo: UndoLog) {
        self.flushed.extend(undo.flushed());
        let changed = self.keyspace.commit(undo);
        self.mark_ready(changed);
    }

    fn revert(&mut self, undo: UndoLog) {
        if base::bug!(self.bugs.abort_skips_undo) {
            self.keyspace.commit(undo);
            return;
        }
        // Blocked clients may have found a key missing that the undo restores.
        self.flushed.extend(undo.flushed());
        let changed = self.keyspace.rollback(undo);
        if base::bug!(self.bugs.index_misses_aborts) {
            self.keyspace.take_touched();
        }
        self.mark_ready(changed);
    }
}

/// The error of the first command that has failed. `outcome` is the output of `run_transaction`.
fn first_error(transaction: &Transaction<'_>, outcome: &[u8]) -> Option<Bytes> {
    let mut rest = outcome.get(1..)?;
    transaction.commands.iter().find_map(|command| {
        let (length, replies) = rest.split_first_chunk::<4>()?;
        let reply;
        (reply, rest) = replies.split_at_checked(u32::from_le_bytes(*length) as usize)?;
        reply.starts_with(b"-").then(|| emit::error_of(command.spec, reply))
    })
}

impl ShardData<'_> {
    fn mark_ready(&mut self, changed: Vec<(DatabaseId, Box<[u8]>)>) {
        self.ready_keys.extend(changed.into_iter().map(|(database, key)| (database, Bytes::from(key))));
    }
}
