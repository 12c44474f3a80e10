//! A leader's proposals: the open batch, and the entries in flight. `Proposals` keeps what waits for each
//! entry (waiters, placed reads and barriers), and the memory that the entry will add or free.
//!
//! Invariant: a waiter's position in its batch is the position of its operation.

use super::BATCH_BYTES;
use super::entry_bounds::queries_revision;
use super::read::Read;
use crate::memory::grants::Metering;
use crate::observers::slow_ops::record_slow_batch;
use crate::shared::Context;
use base::{
    DatabaseId, Duration, Entry, GroupId, Index, MappingEpoch, NodeId, OrdMap, OrdSet, Payload, Term, Time,
    UnixMillis,
};
use bytes::Bytes;
use catalog::state::databases::is_available;
use env::Env;
use env::request::{Outcome, Waiter};
use env::wire::relay::MESSAGE_TIMEOUT;
use raft::Raft;
use shard::StateMachine;
use shard::lock_set::DatabaseKey;
use shard::op::{BatchReader, BatchWriter, Op, RequestId};
use shard::spending::Grant;
use std::collections::VecDeque;

#[cfg(test)]
mod tests;

/// Waiters' timeouts are checked only once the oldest proposal has been in flight for this long.
const TIMEOUT_SCAN_AFTER: Duration = Duration::from_millis(100);

/// A read that is executed after this many of a batch's operations. Later commands of its connection may be
/// in the same batch.
pub(super) type PlacedRead = (usize, Read);

/// The operations that a leader has accepted and not yet applied.
#[derive(Debug)]
pub(crate) struct Proposals {
    group: GroupId,
    /// The operations of the open batch.
    writer: BatchWriter,
    open: Batch,
    inflight: VecDeque<Inflight>,
    /// Keys whose removal is pending, so that no key is chosen twice.
    removing: OrdMap<DatabaseId, OrdSet<Bytes>>,
    /// The last proposed entry that must be fsynced.
    sync_through: Index,
    /// The epoch of the last `Op::FenceMapping` that this leader has taken.
    pub(super) fence: MappingEpoch,
    /// The last write that has read the pending state, and so must not be forwarded to another leader.
    pub(super) pending_reader: Waiter,
}

/// Everything that belongs to a batch, except for its operations.
#[derive(Debug, Default)]
pub(super) struct Batch {
    pub(super) waiters: Vec<Waiter>,
    pub(super) reads: Vec<PlacedRead>,
    /// Participant barriers, which pass when the batch is applied.
    pub(super) barriers: Vec<u64>,
    /// The number of elements that the batch pushes to each key that consumers wait for.
    pub(super) pushes: OrdMap<DatabaseKey, u64>,
    memory: PendingMemory,
    /// The size of the values that the batch needs and that may be cold.
    cold_bytes: u64,
    /// Set if the batch has a metered operation, and so needs a grant.
    metering: Option<Metering>,
    end: BatchEnd,
    /// Whether the batch must be fsynced before it is acknowledged.
    needs_sync: bool,
    /// Whether the batch contains an expiry or a tick.
    has_maintenance: bool,
}

/// A proposed entry.
#[derive(Debug)]
struct Inflight {
    index: Index,
    term: Term,
    time: UnixMillis,
    since: Time,
    batch: Batch,
    /// Whether subscribers were told that the entry's keyspace events may be missing.
    is_overdue: bool,
}

/// Whether a batch takes more operations.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum BatchEnd {
    /// More operations may join the batch.
    #[default]
    Open,
    /// The batch must end: it ends with the read of a revision, or needs many values that may be cold.
    Due,
    /// Raft had no room when the batch should have ended, so the batch is returned to its waiters.
    Missed,
}

/// The memory effects of operations that are batched or in flight.
#[derive(Debug, Default)]
pub(crate) struct PendingMemory {
    /// The estimated bytes that the operations add.
    pub(crate) growth: u64,
    /// The bytes of the keys that the operations evict or expire.
    pub(crate) freed: u64,
    /// The keys that the operations evict or expire.
    keys: Vec<DatabaseKey>,
    /// The bytes of stored values that the operations' write sets send to the peers again.
    pub(super) resent: u64,
    /// The parts of `growth` and `freed` in each database that has a limit.
    pub(crate) of_databases: OrdMap<DatabaseId, (u64, u64)>,
}

impl Proposals {
    pub(super) fn new(group: GroupId) -> Self {
        Self {
            group,
            writer: BatchWriter::default(),
            open: Batch::default(),
            inflight: VecDeque::new(),
            removing: OrdMap::new(),
            sync_through: Index::ZERO,
            fence: MappingEpoch::FIRST,
            pending_reader: Waiter::None,
        }
    }

    /// Whether operations wait to be proposed.
    #[inline]
    pub(crate) fn has_open_batch(&self) -> bool {
        !self.writer.is_empty()
    }

    #[inline]
    pub(super) fn has_inflight(&self) -> bool {
        !self.inflight.is_empty()
    }

    /// The operations of the open batch.
    #[inline]
    pub(super) fn open_ops(&self) -> &BatchWriter {
        &self.writer
    }

    /// The number of operations in the open batch.
    #[inline]
    pub(super) fn open_count(&self) -> usize {
        self.open.waiters.len()
    }

    /// The entries in flight, oldest first, and then the open batch.
    #[inline]
    pub(super) fn batches(&self) -> impl Iterator<Item = &Batch> {
        self.inflight.iter().map(|entry| &entry.batch).chain([&self.open])
    }

    /// The shard time of each entry in flight, oldest first.
    #[inline]
    pub(super) fn times(&self) -> impl DoubleEndedIterator<Item = UnixMillis> {
        self.inflight.iter().map(|entry| entry.time)
    }

    /// Whether an expiry or a tick is batched or in flight. Only one such operation may be pending at a time.
    pub(super) fn has_maintenance(&self) -> bool {
        self.open.has_maintenance || self.inflight.iter().any(|entry| entry.batch.has_maintenance)
    }

    /// Whether `is_match` holds for an operation that is batched or in flight. In doubt, true.
    pub(super) fn any_op(&self, raft: &Raft, is_match: impl Fn(&Op<'_>) -> bool) -> bool {
        let has_match = |mut batch: BatchReader<'_>| loop {
            match batch.next() {
                Ok(Some((_, op))) if !is_match(&op) => {}
                Ok(None) => break false,
                Ok(Some(_)) | Err(_) => break true,
            }
        };
        self.inflight.iter().any(|entry| match raft.log().get(entry.index).map(|it| &it.payload) {
            Some(Payload::Command(batch)) => BatchReader::new(batch).map_or(true, has_match),
            _ => true,
        }) || self.writer.reader().is_some_and(has_match)
    }

    /// Whether the entry at `index`, or a later entry, must be fsynced even in the local group.
    pub(super) fn needs_sync_from(&self, index: Index) -> bool {
        index <= self.sync_through
    }

    // The open batch.

    /// Adds an operation to the open batch.
    #[inline]
    pub(super) fn push(&mut self, waiter: Waiter, op: &Op<'_>, needs_sync: bool) {
        self.writer.push(None, op);
        if let Op::FenceMapping(epoch, _) = op {
            self.fence = self.fence.max(*epoch);
        }
        self.open.needs_sync |= needs_sync;
        self.open.waiters.push(waiter);
    }

    /// Adds an encoded operation to the open batch. `from` identifies the operation if it was forwarded.
    #[inline]
    pub(super) fn push_encoded(&mut self, waiter: Waiter, from: Option<RequestId>, op: &[u8]) {
        self.writer.push_encoded(from, op);
        self.fence = self.fence.max(shard::op::fenced_epoch(op).unwrap_or_default());
        self.open.needs_sync = true;
        self.open.waiters.push(waiter);
    }

    /// Counts elements that the open batch pushes to an awaited key.
    pub(super) fn add_pushes(&mut self, key: DatabaseKey, count: u64) {
        *self.open.pushes.entry(key).or_default() += count;
    }

    /// Records that the next operation is an expiry or a tick.
    pub(super) fn mark_maintenance(&mut self) {
        self.open.has_maintenance = true;
    }

    /// Records that the next operation is metered.
    pub(super) fn meter(&mut self, op: &Op<'_>, is_local: bool) {
        let (metering, commands) = (self.open.metering.get_or_insert_default(), op.commands());
        metering.has_prepare |= matches!(op, Op::Txn(_));
        // An operation without commands, such as the end of an upload, may stand for any command.
        metering.has_deltas |=
            is_local && (commands.is_empty() || commands.iter().any(|it| is_available(it.database)));
    }

    /// The kinds of metered operations in the open batch, if it has any.
    #[inline]
    pub(super) fn metering(&self) -> Option<Metering> {
        self.open.metering
    }

    /// Counts values that the next operation needs and that may be cold. Returns the open batch's total.
    pub(super) fn add_cold_bytes(&mut self, bytes: u64) -> u64 {
        self.open.cold_bytes += bytes;
        self.open.cold_bytes
    }

    /// Whether the next operation may join the open batch. Ending a batch takes room in Raft. If Raft
    /// rejected the batch, the batch would be forwarded, and the next operation would overtake it. So
    /// without that room the end is missed, and the next operation is returned to its waiter with the batch.
    #[inline]
    pub(super) fn batch_end(&self, raft: &Raft) -> BatchEnd {
        match self.open.end {
            BatchEnd::Due if !raft.accepts(2 * BATCH_BYTES) => BatchEnd::Missed,
            end => end,
        }
    }

    #[inline]
    pub(super) fn misses_batch_end(&self, raft: &Raft) -> bool {
        self.batch_end(raft) == BatchEnd::Missed
    }

    #[inline]
    pub(super) fn set_batch_end(&mut self, end: BatchEnd) {
        self.open.end = end;
    }

    // Reads and barriers.

    /// Places a read after all pending operations and before any later operations.
    pub(super) fn place_read(&mut self, machine: &StateMachine, read: Read) {
        let overtakes = base::bug!(machine.bugs().read_overtakes_held_batch) && self.has_inflight();
        if self.has_open_batch() && !overtakes {
            if self.open.end == BatchEnd::Open && queries_revision(&read.query) {
                self.open.end = BatchEnd::Due;
            }
            self.open.reads.push((self.open.waiters.len(), read));
        } else if let Some(Inflight { batch, .. }) = self.inflight.back_mut() {
            batch.reads.push((batch.waiters.len(), read));
        }
    }

    /// The position of the last placed read forwarded by `gateway`: its batch's position in `batches`, and
    /// its position among that batch's reads.
    pub(crate) fn last_placed_read(&self, gateway: NodeId) -> Option<(usize, usize)> {
        let proposed = self.inflight.iter().map(|entry| &entry.batch).enumerate();
        proposed.chain([(self.inflight.len(), &self.open)]).rev().find_map(|(entry, batch)| {
            Some((entry, batch.reads.iter().rposition(|(_, read)| read.gateway() == Some(gateway))?))
        })
    }

    /// Places a read right after the read at a position that `last_placed_read` has returned.
    pub(super) fn place_read_after(&mut self, (entry, pos): (usize, usize), read: Read) {
        let reads = &mut self.inflight.get_mut(entry).map_or(&mut self.open, |entry| &mut entry.batch).reads;
        reads.insert(pos + 1, (reads[pos].0, read));
    }

    /// Attaches a participant's barrier to the last pending batch. Returns false if nothing is pending.
    pub(super) fn add_barrier(&mut self, token: u64) -> bool {
        let open = self.has_open_batch().then_some(&mut self.open);
        let last = open.or(self.inflight.back_mut().map(|entry| &mut entry.batch));
        last.map(|batch| batch.barriers.push(token)).is_some()
    }

    pub(super) fn clear_barriers(&mut self) {
        self.open.barriers = Vec::new();
        self.inflight.iter_mut().for_each(|entry| entry.batch.barriers = Vec::new());
    }

    // Memory.

    /// The memory effects of each in-flight entry and of the open batch.
    pub(crate) fn memory(&self) -> impl Iterator<Item = &PendingMemory> {
        self.batches().map(|batch| &batch.memory)
    }

    /// Reserves the growth of an operation that has passed all checks, and the bytes that it sends again.
    pub(super) fn reserve(&mut self, cx: &mut Context, growth: u64, resent: u64) {
        self.open.memory.growth += growth;
        self.open.memory.resent += resent;
        cx.shared.memory.pending_growth += growth;
    }

    /// Counts the next operation's growth and freed bytes against a database's limit, if it has a limit.
    pub(super) fn charge(&mut self, cx: &mut Context, database: DatabaseId, growth: u64, freed: u64) {
        if cx.shared.memory.add_pending(self.group, Some(database), growth, freed) {
            let sums = self.open.memory.of_databases.entry(database).or_default();
            *sums = (sums.0 + growth, sums.1 + freed);
        }
    }

    /// Records that the next operation removes a key of `bytes` bytes.
    pub(crate) fn mark_removing(&mut self, cx: &mut Context, (database, key): DatabaseKey, bytes: u64) {
        if self.removing.entry(database).or_default().insert(key.clone()) {
            self.open.memory.freed += bytes;
            self.open.memory.keys.push((database, key));
            cx.shared.memory.add_pending(self.group, None, 0, bytes);
            self.charge(cx, database, 0, bytes);
        }
    }

    /// Whether a key's removal is pending.
    pub(crate) fn is_removing(&self, database: DatabaseId, key: &[u8]) -> bool {
        self.removing.get(&database).is_some_and(|keys| keys.contains(key))
    }

    /// The number of keys whose removal is pending.
    pub(crate) fn removing_count(&self) -> u64 {
        self.removing.values().map(|keys| keys.len() as u64).sum()
    }

    /// Ends the pending removals of a batch that was applied, or never will be.
    #[inline]
    fn release(&mut self, mut batch: Batch) -> Batch {
        for (database, key) in std::mem::take(&mut batch.memory.keys) {
            if let Some(keys) = self.removing.get_mut(&database) {
                keys.remove(&key);
            }
        }
        batch
    }

    // Proposing and applying.

    /// Proposes the open batch. If that fails, returns the batch and its encoded operations.
    pub(super) fn propose(
        &mut self,
        raft: &mut Raft,
        env: &mut Env,
        time: UnixMillis,
        grant: Option<Grant>,
    ) -> Option<(Batch, Bytes)> {
        let ops = Bytes::from(self.writer.finish_with_grant(time, env.rng().next_u64(), grant));
        let batch = std::mem::take(&mut self.open);
        let Some(Ok(index)) = (batch.end != BatchEnd::Missed).then(|| raft.propose(ops.clone())) else {
            return Some((self.release(batch), ops));
        };
        if batch.needs_sync {
            self.sync_through = index;
        }
        env.counters_mut().proposals += 1;
        let since = env.now();
        if raft.progress().count() > 1 {
            env.disk_mut().quorum_commit.handle_proposed(self.group, index, since);
        }
        if env.tracer().is_on() {
            env.tracer_mut().record_proposed(since, self.group, index, &batch.waiters);
        }
        self.inflight.push_back(Inflight { index, term: raft.term(), time, since, batch, is_overdue: false });
        None
    }

    /// Closes the open batch without proposing it. Returns the batch and its encoded operations.
    pub(super) fn abandon_batch(&mut self, time: UnixMillis) -> (Batch, Bytes) {
        let batch = std::mem::take(&mut self.open);
        (self.release(batch), self.writer.finish(time, 0).into())
    }

    /// Takes the batch of `entry`, which is empty if another replica has proposed the entry. Proposals that
    /// another leader's entry has overwritten are failed: terms only grow along a log, so no entry of an
    /// earlier term can follow that entry.
    pub(super) fn take(&mut self, cx: &mut Context, entry: &Entry) -> Batch {
        while let Some(first) =
            self.inflight.pop_front_if(|it| it.index <= entry.index || it.term < entry.term)
        {
            let batch = self.release(first.batch);
            if (first.index, first.term) == (entry.index, entry.term) {
                if let Payload::Command(ops) = &entry.payload {
                    record_slow_batch(cx, ops, &batch.waiters, (self.group, first.since, first.index));
                }
                let now = cx.env.now();
                cx.env.disk_mut().quorum_commit.handle_applied(self.group, first.index, now);
                return batch;
            }
            base::mark!("proposal_overwritten_by_another_leader");
            // After leadership is lost, the participant waits for nothing, so its waiters need no special
            // handling.
            for waiter in batch.waiters.into_iter().chain(batch.reads.iter().map(|(_, read)| read.waiter)) {
                cx.complete(self.group, waiter, Outcome::NotLeader(None));
            }
        }
        Batch::default()
    }

    /// Fails all proposals in flight, whose outcome can't be known here after a snapshot has replaced the
    /// state.
    pub(crate) fn fail_inflight(&mut self, cx: &mut Context) {
        cx.shared.observers.record_lost_events(self.has_inflight() && !self.group.is_meta());
        for entry in std::mem::take(&mut self.inflight) {
            let Batch { waiters, reads, .. } = self.release(entry.batch);
            // Forwarded writes are resent when no reply comes, and the group's session table knows whether
            // they were executed.
            for waiter in waiters.into_iter().filter(|waiter| !matches!(waiter, Waiter::Forwarded { .. })) {
                cx.complete(self.group, waiter, Outcome::Unknown);
            }
            for (_, read) in reads {
                cx.complete(self.group, read.waiter, Outcome::NotLeader(None));
            }
        }
    }

    /// Times out the waiters of in-flight proposals. The proposals may still be executed.
    pub(super) fn time_out(&mut self, cx: &mut Context, leads: bool, is_late: impl Fn(Waiter, Time) -> bool) {
        // Skip the scan while entries commit promptly.
        if self.inflight.front().is_none_or(|first| cx.env.now().since(first.since) < TIMEOUT_SCAN_AFTER) {
            return;
        }
        for Inflight { since, batch, is_overdue, .. } in &mut self.inflight {
            // Another leader may have committed the entry, whose events only this replica emits.
            if !leads && !self.group.is_meta() && cx.env.now().since(*since) > MESSAGE_TIMEOUT {
                cx.shared.observers.record_lost_events(!std::mem::replace(is_overdue, true));
            }
            // The participant must learn of its proposals whenever they are applied.
            let is_expired =
                |waiter: Waiter| !matches!(waiter, Waiter::Participant(_)) && is_late(waiter, *since);
            for waiter in batch.waiters.iter_mut().filter(|waiter| is_expired(**waiter)) {
                cx.complete(self.group, std::mem::replace(waiter, Waiter::None), Outcome::Unknown);
            }
            for (_, read) in batch.reads.extract_if(.., |(_, read)| is_expired(read.waiter)) {
                cx.complete(self.group, read.waiter, Outcome::NotLeader(None));
            }
        }
    }
}
