//! The replicated state machine of a Raft group. Besides the data (a shard's keyspace, or the catalog), its
//! state includes the group's time, the gateways' sessions and receipts, fences, prepared transactions and
//! the progress of [`jobs`].
//!
//! Invariant: apply is deterministic. The same entries give the same state, replies and snapshots on every
//! replica.
//!
//! [`StateMachine::apply`] passes each operation through `sessions` (deduplication), [`fences`] and the locks
//! of `participant` (two-phase commit), and then to `execute`. Available databases go through `crdt`. `read`
//! serves queries, [`fork`] moves long operations to another thread, and `snapshot` writes and loads the
//! state. [`split`] divides a shard. `replay`, `recovery` and [`revisions`] serve restores and recoveries.
//! [`cold`] handles values on disk, [`indexes`] and [`flush_marks`] serve searches, and [`mapping`] serves
//! SWAPDB.

use crate::bugs::Bugs;
use crate::errors::RequestError;
use crate::lock_set::DatabaseKey;
use crate::op::{BadBatch, BatchReader, DigestRequest, Op, RequestId, seed_of};
use crate::prefetch::prefetch_entry;
use crate::spending::{History, Spending};
use crate::state_machine::crdt::CrdtState;
use crate::state_machine::fences::Fences;
use base::codec::Decode;
use base::{Index, NodeId, OrdMap, Time, UnixMillis, invariant};
use bytes::Bytes;
use catalog::Catalog;
use catalog::command::CatalogCommand;
use execute::Execution;
use keyspace::{Keyspace, UndoLog};
use receipts::Receipts;
use sessions::{Admission, Session};
use twophase::{TxnStatus, TxnTable};

mod access;
pub mod cold;
pub mod compaction;
pub mod crdt;
mod execute;
pub mod fences;
pub mod flush_marks;
pub mod fork;
pub mod indexes;
pub mod jobs;
pub mod mapping;
mod participant;
mod pending;
mod read;
pub mod receipts;
mod recovery;
mod replay;
pub mod revisions;
mod sessions;
mod snapshot;
pub mod split;
#[cfg(test)]
mod tests;
mod time;
pub mod uploads;

pub use read::{ReadInput, push_args};

/// How far the logged time bound is ahead of a batch's time, in milliseconds. Reads never use a later time,
/// and a new leader starts at the bound, so an expired key never comes back. The new leader serves only once
/// its clock has reached the bound, so no key expires early.
pub const TIME_BOUND_AHEAD_MS: u64 = 250;

/// A snapshot is delayed while the undo logs of prepared transactions would take more than this.
const UNDO_BYTES_MAX: u64 = 8 << 20;

/// A larger reply buffer isn't kept for the next operation.
const REPLY_BUFFER_BYTES_MAX: usize = 1 << 20;

/// A group's state as of its last applied entry.
#[derive(Debug, Default)]
pub struct StateMachine {
    /// The group's data.
    state: State,
    /// The last entry that was applied.
    pub(crate) applied: Index,
    /// The keys that an entry changes get the entry's log index plus this base as their revision.
    revision_base: u64,
    /// The group's time. It goes back only by a logged step, and is equal on all replicas at equal `applied`.
    pub(crate) time: UnixMillis,
    /// An upper bound on the time that any read or write sees, until another entry raises the bound.
    time_bound: UnixMillis,
    /// The recent forward jumps of the time, which limit how far the time may step back.
    jumps: time::Jumps,
    /// The shard's records of cross-shard transactions.
    txns: TxnTable<UndoLog>,
    /// The databases whose operations are rejected.
    fences: Fences,
    /// The oldest mapping epoch that each swapped database accepts.
    mapping: mapping::MappingFences,
    /// The large operations that are arriving in pieces, and haven't been executed yet.
    uploads: uploads::Uploads,
    /// The CRDT state of available databases. Only in the local group.
    available: Option<Box<CrdtState>>,
    /// Keys changed by resolved cross-shard transactions, which may wake blocked clients.
    pub(crate) ready_keys: Vec<DatabaseKey>,
    /// Databases flushed by resolved cross-shard transactions, which may also wake blocked clients.
    flushed: Vec<base::DatabaseId>,
    /// The deduplication state of each gateway.
    sessions: OrdMap<NodeId, Session>,
    /// The results of requests that gateways have forwarded for execution.
    receipts: Receipts,
    /// The search indexes that flushes have dropped.
    flush_marks: flush_marks::FlushMarks,
    /// The cursors and accumulators of jobs.
    jobs: jobs::ShardJobs,
    /// The memory that the latest entries have kept.
    spending_history: History,
    /// The shard's slots, once a split has changed them.
    ownership: Option<split::Ownership>,
    /// The new shard that the last split has detached, until `take_half`. Not part of the replicated state.
    half: Option<Box<split::Half>>,
    /// The last entry that has changed anything in the catalog besides the progress of jobs. Not part of the
    /// replicated state.
    catalog_changed_at: Index,
    /// The number of operations that changed data since this replica was started. Not part of the replicated
    /// state.
    changes: u64,
    /// The reply of the current operation; a reused buffer.
    reply: Vec<u8>,
    /// The first operation of the next entry, if it has run on another thread.
    fork: Option<Box<fork::Fork>>,
    /// The last request for digests, until it is taken. Not part of the replicated state.
    digest_request: Option<DigestRequest>,
    /// The search indexes. Not part of the replicated state.
    indexes: search::Indexes,
    /// Whether a read is being served between two operations of one entry.
    in_entry: bool,
    /// The first chunk of the snapshot in progress, until it is taken.
    snapshot_header: Option<Vec<u8>>,
    /// Injected bugs.
    bugs: Bugs,
}

/// A group's data.
#[derive(Debug, Default)]
#[expect(clippy::large_enum_variant, reason = "nearly all are shards, and every command goes through one")]
pub enum State {
    /// The meta group (group 0).
    Catalog(Box<Catalog>),
    /// A shard.
    Shard(Keyspace),
    /// A new replica that hasn't received a snapshot yet.
    #[default]
    Blank,
}

/// The result of applying one operation of a batch.
#[derive(Debug)]
pub enum ApplyResult<'a> {
    /// Executed; carries the reply.
    Done(&'a [u8]),
    /// Executed earlier. Carries the cached reply, unless the gateway has acknowledged that reply.
    Duplicate(Option<Bytes>),
    /// Not executed: an earlier write of its session is missing.
    OutOfOrder,
    /// Not executed: the gateway has restarted since it sent the operation.
    Stale,
    /// Not executed: a cross-shard transaction locks one of its keys, its database is fenced, or it needs
    /// more memory than its entry's grant. Carries the error reply.
    Rejected(RequestError),
    /// A two-phase commit operation; carries the transaction's resulting status.
    Txn(Option<TxnStatus>),
}

impl StateMachine {
    /// The state before the first entry.
    pub fn new(state: State) -> Self {
        Self { state, ..Self::default() }
    }

    /// Applies one batch. After each operation, calls `report` with the resulting state, the operation's
    /// position, its request id and its result.
    ///
    /// # Errors
    /// If this release can't decode the batch. Every replica of the same release fails alike. The node must
    /// stop, because continuing would diverge.
    pub fn apply(
        &mut self,
        index: Index,
        batch: &[u8],
        mut report: impl FnMut(&mut Self, usize, Option<RequestId>, ApplyResult<'_>),
    ) -> Result<(), BadBatch> {
        self.advance(index);
        let mut batch = BatchReader::new(batch)?;
        self.time = self.time.max(batch.time);
        self.time_bound = self.time_bound.max(self.time.plus(TIME_BOUND_AHEAD_MS));
        let uploaded = self.uploads.begin_entry(self.time);
        if let Some(grant) = batch.grant {
            self.spending_history.forget_through(grant.since);
        }
        let (mut position, mut prefetched) = (0, 0usize);
        loop {
            if position >= prefetched
                && let State::Shard(keyspace) = &self.state
            {
                let available = self.available.as_deref().map(|available| &available.store);
                prefetched = position.saturating_add(prefetch_entry(keyspace, available, batch.rest()));
            }
            let Some((request_id, mut op)) = batch.next()? else { break };
            let fork = self.fork.take();
            let upload = self.uploads.resolve(&mut op, &uploaded)?;
            let seed = seed_of(batch.seed, position as u64);
            let spending =
                batch.grant.filter(|_| op.may_be_metered()).map(|grant| self.spending_history.open(grant));
            let execution = Execution { now: self.time, seed, spending: spending.as_ref() };
            if let Op::Txn(operation) = op {
                let status = self.apply_txn_op(operation, execution, fork)?;
                spending.iter().for_each(|spending| self.spending_history.record(index, spending));
                report(self, position, request_id, ApplyResult::Txn(status));
                position += 1;
                continue;
            }
            if let Op::Crdt(encoded) = op {
                self.apply_crdt_op(encoded)?;
                report(self, position, request_id, ApplyResult::Done(b""));
                position += 1;
                continue;
            }
            // A command that only some replicas can decode would make them diverge. Leaders reject unknown
            // commands before proposing them.
            if let Op::Catalog(command) = op
                && CatalogCommand::from_bytes(Bytes::copy_from_slice(command)).is_err()
            {
                return Err(BadBatch("a catalog command"));
            }
            match self.deduplicate(request_id) {
                Admission::Run if let Some(error) = self.rejection_of(&op) => {
                    self.reject(request_id, &error.to_resp());
                    report(self, position, request_id, ApplyResult::Rejected(error));
                }
                Admission::Run => {
                    self.reply.clear();
                    self.mapping.record_use(&op);
                    self.run(&op, execution, fork);
                    if let Some(id) = upload {
                        self.uploads.mark_executed(id);
                    }
                    self.finish_op(request_id, spending, |machine, result| {
                        report(machine, position, request_id, result)
                    });
                }
                Admission::Skip(outcome) => report(self, position, request_id, outcome),
            }
            position += 1;
        }
        if let Some(available) = &mut self.available {
            available.end_batch();
        }
        self.end_uploads();
        self.keyspace_mut().into_iter().for_each(Keyspace::track_changed_values);
        self.indexes_mut().into_iter().for_each(|(indexes, keyspace)| indexes.follow(keyspace));
        Ok(())
    }

    /// Caches and reports the result of an operation that has run. If the operation exceeded its memory, it
    /// has had no effect, and the result is a rejection.
    #[inline]
    fn finish_op(
        &mut self,
        request_id: Option<RequestId>,
        spending: Option<Spending>,
        report: impl FnOnce(&mut Self, ApplyResult<'_>),
    ) {
        let refusal = spending.as_ref().and_then(Spending::take_refusal);
        spending.iter().for_each(|spending| self.spending_history.record(self.applied, spending));
        self.changes += u64::from(self.keyspace_mut().is_some_and(Keyspace::take_dirty) && refusal.is_none());
        match (&refusal, request_id) {
            (Some(error), _) => self.reject(request_id, &error.to_resp()),
            (None, Some(from)) => self.cache_reply(from),
            (None, None) => {}
        }
        if let Some(available) = &mut self.available {
            available.end_large_batch();
        }
        let reply = std::mem::take(&mut self.reply);
        report(self, refusal.map_or(ApplyResult::Done(&reply), ApplyResult::Rejected));
        if reply.capacity() <= REPLY_BUFFER_BYTES_MAX {
            self.reply = reply;
        }
    }

    /// Whether `routing_error` can return an error in this state. The answer doesn't cover CRDT writes.
    #[inline]
    pub fn checks_routing(&self) -> bool {
        !self.fences.is_empty() || self.ownership.is_some() || !self.mapping.is_empty()
    }

    /// The error for an operation that was routed by an outdated catalog.
    #[inline]
    pub fn routing_error(&self, op: &Op<'_>) -> Option<RequestError> {
        if self.is_stale(op) {
            base::mark!("swapped_database_requested");
            Some(RequestError::Swapped)
        } else if self.is_fenced(op) {
            base::mark!("fenced_database_requested");
            Some(RequestError::DatabaseGone)
        } else if self.is_moved(op) {
            base::mark!("moved_key_requested");
            Some(RequestError::Moved)
        } else {
            None
        }
    }

    /// The reason why an operation can't be executed in the present state, or `None` if it can.
    #[inline]
    fn rejection_of(&self, op: &Op<'_>) -> Option<RequestError> {
        if let Some(error) = self.routing_error(op) {
            Some(error)
        } else if self.has_lost_swap(op) {
            Some(RequestError::Swapped)
        } else if !self.txns.locks().is_empty() && self.is_locked(op) {
            // The leader checks locks before proposing, and the log keeps that order. This is a safety net.
            base::mark!("single_shard_op_locked_at_apply");
            Some(RequestError::Locked)
        } else {
            None
        }
    }

    /// Applies an entry without operations. A new leader's first entry raises the time to the bound, so that
    /// keys an earlier leader reported as expired stay expired.
    pub fn apply_empty(&mut self, index: Index) {
        self.advance(index);
        self.time = self.time.max(self.time_bound);
        if let Some(available) = &mut self.available {
            available.end_incarnation();
        }
    }

    /// Takes the request for digests from the entry that was just applied, if the entry had such a request.
    #[inline]
    pub fn take_digest_request(&mut self) -> Option<DigestRequest> {
        self.digest_request.take()
    }

    /// The largest amount of memory that was refused with `RequestError::MemoryBusy` since the last call.
    #[inline]
    pub fn take_awaited_memory(&mut self) -> Option<base::meter::Allowance> {
        self.spending_history.awaited.take()
    }

    /// Skips an entry that concerns only Raft.
    pub fn skip(&mut self, index: Index) {
        self.advance(index);
    }

    fn advance(&mut self, index: Index) {
        invariant!(
            "entries are applied in order",
            index == self.applied.next(),
            "{index:?} {:?}",
            self.applied
        );
        self.applied = index;
        let revision = self.revision();
        if let State::Shard(keyspace) = &mut self.state {
            keyspace.set_revision(revision);
        }
    }
}

/// Derives wall time from the monotonic clock, using a pair of readings that the driver refreshes
/// periodically.
#[derive(Clone, Copy, Debug, Default)]
pub struct WallClock {
    at: Time,
    wall: UnixMillis,
}

impl WallClock {
    /// Creates the clock from simultaneous readings of the monotonic clock and the wall clock.
    pub fn new(at: Time, wall: UnixMillis) -> Self {
        Self { at, wall }
    }

    /// The wall clock at `now`.
    #[inline]
    pub fn read(&self, now: Time) -> UnixMillis {
        // Every command reads the clock several times, and a `Duration` would cost two more divisions.
        self.wall.plus(now.as_nanos().saturating_sub(self.at.as_nanos()) / 1_000_000)
    }

    /// The sub-millisecond part of the wall time, in microseconds.
    pub fn micros(&self, now: Time) -> u16 {
        (now.since(self.at).as_nanos() / 1000 % 1000) as u16
    }

    /// The monotonic time at which the wall clock will show `wall`.
    pub fn instant_of(&self, wall: UnixMillis) -> Time {
        self.at + base::Duration::from_millis(self.wall.until(wall))
    }
}
