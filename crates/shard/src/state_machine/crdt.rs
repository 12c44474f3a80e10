//! The CRDT state of available databases, part of the local group's state machine.
//!
//! Commands read the materialized values in the keyspace, as in any database. The `crdt` store beside it
//! holds the metadata needed to converge with other replicas. Both change only through the group's entries,
//! so everything applied is on disk, and only applied changes are sent to peers.

use super::{State, StateMachine, TIME_BOUND_AHEAD_MS};
use crate::keyspace_events::record_lookups;
use crate::op::{BadBatch, BatchReader, Evicted, Invocation, Op};
use crate::prefetch::prefetch_all;
use crate::state_machine::snapshot::BAD_CHUNK;
use base::codec::{Decode, DecodeError};
use base::database::annotations::{Annotated, AnnotatedString, Annotations};
use base::database::{EventClass, EventClasses};
use base::meter::Meter;
use base::{DatabaseId, Digest, Entry, Payload, Range, UnixMillis};
use bytes::Bytes;
use catalog::modes::COUNTER_MOVE;
use catalog::state::databases::is_available;
use command::{Error, id};
use crdt::{Delta, MaterializedView, MergeError, Rule, Store};
use keyspace::{BadChunk, Keyspace};
use op::COMMIT_REPAIR;
use resp::Writer;

mod op;
#[cfg(test)]
mod tests;

pub use crdt::Rewrite;
pub use op::CrdtOp;

/// The changes of one entry are split into several deltas once they reach this size.
const BATCH_BYTES: usize = 1 << 20;

/// While the log is replayed, about this many bytes of deltas are kept for the peers. Peers get the discarded
/// changes through anti-entropy.
const REPLAYED_BYTES_MAX: usize = 4 << 20;

/// The first byte of snapshot chunks that don't belong to the keyspace.
pub const CRDT_CHUNK: u8 = 0xff;

/// The whole content of the chunk that marks the initial sync as complete. Store chunks begin with the format
/// version of `crdt`.
const SYNCED: u8 = 0xff;

/// The one-byte content of the snapshot chunk that marks each rule as enabled.
const RULES: [(Rule, u8); 6] = [
    (Rule::Annotations, 0xfe),
    (Rule::StageRanges, 0xfd),
    (Rule::Standalone(true), 0xfc),
    (Rule::DeferFlushes, 0xfb),
    (Rule::Generations, 0xfa),
    (Rule::FieldTtls, 0xf9),
];

/// Output of the local group for the replicator.
#[derive(Debug)]
pub enum CrdtEvent {
    /// A delta of local changes.
    Delta(Delta),
    /// The result of a comparison: its request id and the ranges that differ.
    Compared(u64, Vec<Range>),
    /// A remote delta or range couldn't be merged.
    Rejected(MergeError),
    /// These keys were evicted, here or on another node.
    Evicted(Vec<Box<[u8]>>),
    /// A `CrdtOp::Collect` was applied.
    Collected,
}

/// The state of a node's available databases, apart from the materialized values.
#[derive(Debug)]
pub struct CrdtState {
    pub(crate) store: Store,
    /// Whether this incarnation has its origin, i.e. `CrdtOp::Begin` was applied.
    has_origin: bool,
    /// Whether the initial sync has completed.
    synced: bool,
    /// One-byte flag chunks that the current snapshot still has to emit.
    pending_flags: Vec<u8>,
    /// Pending output, in order.
    events: Vec<CrdtEvent>,
    /// The size of the deltas among those events.
    delta_bytes: usize,
    /// The bytes of remote deltas and ranges merged or rejected in this incarnation.
    pub(crate) received_bytes: u64,
}

/// The keyspace as the store's materialized view.
struct Materialized<'a> {
    keyspace: &'a mut Keyspace,
    now: UnixMillis,
}

impl MaterializedView for Materialized<'_> {
    /// Suppresses the events of commands: they are published by the node whose client made the change.
    fn with(&mut self, database: DatabaseId, action: &mut dyn FnMut(&mut dyn Annotated)) {
        let listening = self.keyspace.listening();
        let without_client = EventClass::Expired as u32 | EventClass::Evicted as u32;
        self.keyspace.listen(EventClasses(listening.0 & without_client));
        action(&mut self.keyspace.database(database, self.now));
        self.keyspace.listen(listening);
    }

    fn prefetch(&self, hashes: &mut dyn Iterator<Item = (DatabaseId, u64)>) {
        prefetch_all(hashes.map(|(database, hash)| self.keyspace.prefetch_hash(database, hash)));
    }
}

impl Annotations for Materialized<'_> {
    fn between(
        &self,
        database: DatabaseId,
        first: u64,
        last: u64,
    ) -> Box<dyn Iterator<Item = AnnotatedString<'_>> + '_> {
        self.keyspace.between(database, first, last)
    }
}

impl CrdtState {
    /// An empty replica.
    pub(crate) fn new(hash_key: [u64; 2]) -> Self {
        let store = Store::new(hash_key, command::families::hyperloglog::merge);
        Self {
            store,
            has_origin: false,
            synced: false,
            pending_flags: Vec::new(),
            events: Vec::new(),
            delta_bytes: 0,
            received_bytes: 0,
        }
    }

    /// Ends the current delta if it has grown large. Only allowed between two operations.
    pub(super) fn end_large_batch(&mut self) {
        if self.store.batch_bytes() >= BATCH_BYTES {
            self.end_batch();
        }
    }

    /// Ends the current delta. Peers merge it atomically.
    pub(super) fn end_batch(&mut self) {
        if let Some(delta) = self.store.take_delta() {
            self.delta_bytes += delta.bytes.len();
            self.events.push(CrdtEvent::Delta(delta));
        }
        let evicted = self.store.take_evicted();
        if !evicted.is_empty() {
            self.events.push(CrdtEvent::Evicted(evicted));
        }
    }

    /// Takes the pending output.
    pub(super) fn take_events(&mut self) -> Vec<CrdtEvent> {
        self.delta_bytes = 0;
        std::mem::take(&mut self.events)
    }

    /// Blocks writes until the new incarnation has its origin. Discards staged ranges, which may be older
    /// than peers still account for.
    pub(super) fn end_incarnation(&mut self) {
        self.has_origin = false;
        self.store.abort_repair();
        // Evictions and collections that were only replayed from the log must not be counted again.
        self.events.retain(|event| !matches!(event, CrdtEvent::Evicted(_) | CrdtEvent::Collected));
    }

    /// The CRDT store.
    pub fn store(&self) -> &crdt::Store {
        &self.store
    }

    /// The bytes of deltas and ranges from peers that have been applied.
    pub fn received_bytes(&self) -> u64 {
        self.received_bytes
    }

    /// Whether this incarnation has its origin.
    pub fn has_origin(&self) -> bool {
        self.has_origin
    }

    /// Whether the initial sync has completed.
    pub fn is_synced(&self) -> bool {
        self.synced
    }

    pub(super) fn begin_snapshot(&mut self) {
        let rules = RULES.into_iter().filter(|(rule, _)| self.store.is_enabled(*rule)).map(|(_, flag)| flag);
        self.pending_flags = self.synced.then_some(SYNCED).into_iter().chain(rules).collect();
        self.store.begin_snapshot();
    }

    /// Executes a write command.
    pub(super) fn run(
        &mut self,
        keyspace: &mut Keyspace,
        invocation: &Invocation<'_>,
        (now, seed, meter): (UnixMillis, u64, Meter<'_>),
        to: &mut Vec<u8>,
    ) -> Result<(), Error> {
        let Invocation { spec, database, protocol, ref args, .. } = *invocation;
        if matches!(spec.id, id::RENAME | id::COPY) && self.store.has_counter(database, args[1], keyspace) {
            Writer::new(to, protocol).error(COUNTER_MOVE);
            return Ok(());
        }
        let mut view = keyspace.database(database, now);
        let mut db = self.store.view(database, &mut view);
        let mut context = command::Context { meter, ..invocation.context(&mut db, seed, to) };
        let result = command::run(spec, &mut context);
        if spec.is_readonly() {
            record_lookups(&mut view, spec, args);
        }
        result
    }

    /// Evicts a key, unless it has changed since it was chosen.
    pub(super) fn evict(&mut self, keyspace: &mut Keyspace, evicted: &Evicted<'_>, now: UnixMillis) {
        // An expired key is hidden, but still takes memory.
        let found = keyspace.candidate(evicted.database, evicted.key, now);
        if found.is_some_and(|found| found.revision == evicted.revision) {
            let mut view = keyspace.database(evicted.database, now);
            self.store.view(evicted.database, &mut view).evict(evicted.key);
        }
    }

    /// The next snapshot chunk, prefixed with `CRDT_CHUNK`.
    pub(super) fn next_chunk(&mut self, bytes_max: usize) -> Option<Vec<u8>> {
        if let Some(flag) = self.pending_flags.pop() {
            return Some(vec![CRDT_CHUNK, flag]);
        }
        let chunk = self.store.next_chunk(bytes_max)?;
        let mut marked = Vec::with_capacity(chunk.len() + 1);
        marked.push(CRDT_CHUNK);
        marked.extend_from_slice(&chunk);
        Some(marked)
    }

    /// Loads a snapshot chunk, whether of the CRDT state or of the keyspace.
    pub(super) fn load(&mut self, keyspace: &mut Keyspace, chunk: &[u8]) -> Result<(), DecodeError> {
        let [CRDT_CHUNK, chunk @ ..] = chunk else {
            let count = |database, annotated: AnnotatedString<'_>| {
                self.store
                    .load_annotated(database, annotated)
                    .map_err(|_| BadChunk("invalid inline CRDT metadata"))
            };
            return keyspace.load_annotated_chunk(chunk, count).map_err(|_| BAD_CHUNK);
        };
        // Snapshots are only taken once the origin is set, and the entries that follow may write.
        self.has_origin = true;
        match RULES.into_iter().find(|(_, flag)| chunk == [*flag]) {
            Some((rule, _)) => self.store.enable(rule),
            None if chunk == [SYNCED] => self.synced = true,
            None => self.store.load(chunk).map_err(|bad| bad.0)?,
        }
        Ok(())
    }

    /// Does one step of committing a repair. Returns whether it was the last.
    fn commit_repair_step(&mut self, keyspace: &mut Keyspace, now: UnixMillis) -> bool {
        let is_done = self.store.commit_repair(&mut Materialized { keyspace, now });
        self.end_batch();
        is_done
    }

    fn has_used_unnumbered_origin(&self) -> bool {
        let origin = self.store.origin();
        self.store.is_enabled(Rule::Generations)
            && self.has_origin
            && origin.number().is_none()
            && self.store.context().newest(origin) > 0
    }

    fn apply(&mut self, op: CrdtOp, keyspace: &mut Keyspace, now: UnixMillis) {
        self.end_batch();
        let mut view = Materialized { keyspace, now };
        let (merged, bytes) = match op {
            // A merge has already written under the unnumbered origin, so the incarnation keeps that origin.
            CrdtOp::Begin(origin) if origin.number().is_some() && self.has_used_unnumbered_origin() => return,
            CrdtOp::Begin(origin) => {
                self.store.start(origin);
                self.has_origin = true;
                return;
            }
            CrdtOp::RewindClock(to, rewrite) => {
                self.store.rewind((now, to), rewrite, &mut Materialized { now: to, ..view });
                return self.end_batch();
            }
            CrdtOp::Synced => {
                self.synced = true;
                return;
            }
            CrdtOp::Enable(rule) => return self.store.enable(rule),
            CrdtOp::CommitRepair => {
                while !self.commit_repair_step(keyspace, now) {}
                return;
            }
            CrdtOp::TakeOver(origins) => {
                self.store.inherit(&origins);
                return;
            }
            CrdtOp::Compact(range) => {
                self.store.fold_baselines(&range, &mut view);
                return self.end_batch();
            }
            CrdtOp::Retire(retirement) => {
                self.store.retire(retirement);
                return self.end_batch();
            }
            CrdtOp::Collect(stable, garbage) => {
                self.store.collect(&stable, &garbage, &mut view);
                self.events.push(CrdtEvent::Collected);
                return self.end_batch();
            }
            CrdtOp::Delta(delta) => (self.store.merge(&delta, now, &mut view).map(drop), delta.len()),
            CrdtOp::Range(range, bytes) => {
                (self.store.merge_range(&range, &bytes, now, &mut view), bytes.len())
            }
            CrdtOp::Compare { number, parts, context } => {
                let differs = |(range, digest): &(Range, Digest)| {
                    !self.store.match_range(range, *digest, &context, &mut view)
                };
                let differing = parts.into_iter().filter(differs).map(|(range, _)| range).collect();
                self.events.push(CrdtEvent::Compared(number, differing));
                return self.end_batch();
            }
        };
        self.received_bytes += bytes as u64;
        if let Err(error) = merged {
            self.events.push(CrdtEvent::Rejected(error));
        }
        // Merging may have produced local changes, where peers leave compaction to this node.
        self.end_batch();
    }
}

impl StateMachine {
    /// Makes this the state machine of the local group. Must be called before it has any key.
    pub fn init_local_group(&mut self) {
        if let (State::Shard(keyspace), None) = (&mut self.state, &self.available) {
            keyspace.order_by_hash();
            self.available = Some(Box::new(CrdtState::new(keyspace.hash_key())));
        }
    }

    /// The local group's CRDT store and its materialized view.
    pub fn crdt_parts(&self) -> Option<(&Store, &Keyspace)> {
        Some((&self.available.as_deref()?.store, self.keyspace()?))
    }

    /// Limits the memory of the CRDT store's running snapshot. See [`Store::limit_snapshot`].
    pub fn limit_crdt_snapshot(&mut self, room_bytes: usize, bytes_min: usize) {
        self.available.iter_mut().for_each(|available| available.store.limit_snapshot(room_bytes, bytes_min));
    }

    /// Decodes and applies a `CrdtOp`.
    pub(super) fn apply_crdt_op(&mut self, op: &[u8]) -> Result<(), BadBatch> {
        let op = CrdtOp::from_bytes(Bytes::copy_from_slice(op)).map_err(|_| BadBatch("a CRDT operation"))?;
        let time = self.time;
        if let CrdtOp::RewindClock(now, _) = op {
            (self.time, self.time_bound) = (now, now.plus(TIME_BOUND_AHEAD_MS));
        }
        if let (State::Shard(keyspace), Some(available)) = (&mut self.state, &mut self.available) {
            available.apply(op, keyspace, time);
        }
        Ok(())
    }

    /// Committing a repair may take seconds. If `entry` begins with such a commit, this does one step of the
    /// commit in advance. Returns whether the entry can be applied now. The final state doesn't depend on the
    /// number of calls.
    #[inline]
    pub fn prepare_apply(&mut self, entry: &Entry) -> bool {
        let revision = self.revision_at(entry.index);
        let (State::Shard(keyspace), Some(available)) = (&mut self.state, &mut self.available) else {
            return true;
        };
        let (Payload::Command(batch), true) = (&entry.payload, available.store.is_repairing()) else {
            return true;
        };
        let Ok(mut batch) = BatchReader::new(batch) else { return true };
        if !matches!(batch.next(), Ok(Some((_, Op::Crdt([COMMIT_REPAIR]))))) {
            return true;
        }
        keyspace.set_revision(revision);
        available.commit_repair_step(keyspace, self.time.max(batch.time))
    }

    /// Discards the deltas that a replay of the log has piled up. Many entries are replayed before the deltas
    /// are taken, and a short entry such as a RENAME can produce a large delta.
    #[inline]
    pub fn limit_replayed_deltas(&mut self) {
        if let Some(available) = self.available.as_mut().filter(|it| it.delta_bytes > REPLAYED_BYTES_MAX) {
            available.events.retain(|event| !matches!(event, CrdtEvent::Delta(_)));
            available.delta_bytes = 0;
        }
    }

    /// Whether [`StateMachine::prepare_apply`] has partly committed a repair. The state must not be read
    /// meanwhile.
    #[inline]
    pub fn is_committing_repair(&self) -> bool {
        self.available.as_ref().is_some_and(|available| available.store.is_committing_repair())
    }

    /// The memory used by the group's data, including the CRDT metadata and uploads.
    pub fn memory_bytes(&self) -> u64 {
        let available = self.available.as_ref().map_or(0, |available| available.store.stats().memory_bytes);
        self.keyspace().map_or(0, Keyspace::memory_bytes) + available + self.uploads.memory_bytes()
    }

    /// The memory used by one database, including its CRDT metadata and its search indexes.
    pub fn memory_bytes_of(&self, database: DatabaseId) -> u64 {
        let available =
            self.available.as_ref().map_or(0, |available| available.store.memory_bytes_of(database));
        self.keyspace().map_or(0, |keyspace| keyspace.memory_bytes_of(database))
            + available
            + self.indexes.memory_bytes(Some(database))
    }

    /// The earliest expiry time.
    pub fn next_expiry(&self) -> Option<UnixMillis> {
        let available = self.available.as_ref().and_then(|available| available.store.next_expiry());
        [self.keyspace().and_then(Keyspace::next_expiry), available].into_iter().flatten().min()
    }

    /// Keys that have expired, or have expired fields.
    pub fn expired(&self, now: UnixMillis, keys_max: usize) -> Vec<(DatabaseId, Box<[u8]>)> {
        let Some(keyspace) = self.keyspace() else { return Vec::new() };
        let mut keys = keyspace.expired(now, keys_max);
        if let Some(available) = &self.available {
            // Without generations, the store lists an available database's expired keys, except annotated
            // keys.
            let hides = available.store.is_enabled(Rule::Generations);
            keys.retain(|(database, key)| {
                hides || !is_available(*database) || keyspace.is_annotated(*database, key)
            });
            keys.extend(available.store.expired(now, keys_max));
        }
        keys
    }
}

/// Removes an expired key, or its expired fields.
pub(super) fn remove_expired(
    keyspace: &mut Keyspace,
    available: Option<&mut CrdtState>,
    database: DatabaseId,
    key: &[u8],
    now: UnixMillis,
) {
    match available {
        Some(available) if is_available(database) => {
            available.store.view(database, &mut keyspace.database(database, now)).remove_expired(key);
        }
        _ => {
            keyspace.remove_expired(database, key, now);
        }
    }
}
