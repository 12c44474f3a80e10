//! Incremental point-in-time snapshots. A cursor walks the state while writes continue; a position ahead of
//! the cursor is encoded before its first change. Chunks are self-contained and can be loaded in any order.

use crate::data::{DatabaseState, Location, Position};
use crate::deferred::DeferredFlushes;
use crate::encoding::{Item, Reader, Writer, take_decoded, take_fixed_origin};
use crate::staged::StagedRepair;
use crate::store::{PendingFlush, Store};
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::vec::Vec;
use base::codec::{Decode, DecodeError, Encode};
use base::compact::{byte, put_slice, put_varint, take, varint};
use base::{DatabaseId, Dots};
use bytes::Bytes;
use core::fmt;

const VERSION: u8 = 1;
const HEAD: u8 = 0;
const ENTRIES: u8 = 1;
const STAGED: u8 = 2;
const DEFERRED: u8 = 3;

/// Preserved elements become a chunk at this size. One chunk for all of them would be copied several times.
const PRESERVED_CHUNK_BYTES: usize = 512 << 10;

/// The approximate memory of one entry of `Snapshot::changed`, with its share of the tree's nodes.
const CHANGED_POSITION_BYTES: usize = 56;

/// The unwritten remainder of a snapshot.
#[derive(Clone, Debug)]
pub(crate) struct Snapshot {
    /// All state except the elements.
    head: Option<Vec<u8>>,
    /// The staged repair at the start of the snapshot.
    staged: StagedRepair,
    /// The deferred flushes at the start of the snapshot.
    deferred: DeferredFlushes,
    /// The cursor: the first position that hasn't been visited. `None` at the end.
    next: Option<(DatabaseId, Position)>,
    /// Positions ahead of the cursor that have changed. Their old elements are preserved or already written.
    changed: BTreeSet<(DatabaseId, Position)>,
    preserved: Writer,
    /// The earlier preserved elements, as chunks that wait to be written.
    preserved_chunks: VecDeque<Vec<u8>>,
    /// The total size of `preserved_chunks`.
    preserved_chunk_bytes: usize,
    /// The limit for `Snapshot::preserved_bytes`.
    preserved_bytes_max: usize,
    /// The old state of databases that were flushed or dropped before the cursor passed them.
    flushed: BTreeMap<DatabaseId, DatabaseState>,
}

/// A snapshot chunk that is corrupt, or in a format that this release doesn't know.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BadChunk(pub DecodeError);

impl fmt::Display for BadChunk {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the snapshot of available databases can't be loaded: {}", self.0)
    }
}

impl core::error::Error for BadChunk {}

impl Snapshot {
    /// Call before changing `position`: saves its elements if the cursor hasn't reached it.
    fn preserve(&mut self, database: DatabaseId, data: Option<&DatabaseState>, position: Position) {
        let is_ahead = self.next.is_some_and(|next| (database, position) >= next);
        // The current contents of a flushed database are newer than the snapshot.
        if is_ahead && !self.flushed.contains_key(&database) && self.changed.insert((database, position)) {
            for (_, key, part, elements) in
                data.iter().flat_map(|data| data.parts_of_entries(position, position))
            {
                self.preserved.part((database, key), part, &[], &elements);
            }
            if self.preserved.len() >= PRESERVED_CHUNK_BYTES {
                let chunk = chunk_of(&core::mem::take(&mut self.preserved));
                self.preserved_chunk_bytes += chunk.len();
                self.preserved_chunks.push_back(chunk);
            }
        }
    }

    /// The approximate memory that `Snapshot::preserve` has taken and that isn't free again.
    fn preserved_bytes(&self) -> usize {
        self.changed.len() * CHANGED_POSITION_BYTES + self.preserved.len() + self.preserved_chunk_bytes
    }

    /// Keeps the state of a flushed or dropped database, if the cursor hasn't passed it.
    pub(crate) fn preserve_database(&mut self, database: DatabaseId, data: DatabaseState) {
        if self.next.is_some_and(|(next, _)| database >= next) {
            self.flushed.entry(database).or_insert(data);
        }
    }

    fn next_chunk(
        &mut self,
        databases: &BTreeMap<DatabaseId, DatabaseState>,
        bytes_max: usize,
    ) -> Option<Vec<u8>> {
        if let Some(head) = self.head.take() {
            return Some(head);
        }
        let mut staged = alloc::vec![VERSION, STAGED];
        if self.staged.write_some(&mut staged, bytes_max) {
            return Some(staged);
        }
        if let Some(delta) = self.deferred.pop() {
            return Some([&[VERSION, DEFERRED], &delta[..]].concat());
        }
        if let Some(chunk) = self.preserved_chunks.pop_front() {
            self.preserved_chunk_bytes -= chunk.len();
            return Some(chunk);
        }
        let mut writer = core::mem::take(&mut self.preserved);
        while writer.len() < bytes_max
            && let Some(next) = self.next
        {
            self.next = self.walk(next, databases, &mut writer, bytes_max);
            self.changed = self.next.map_or_else(BTreeSet::new, |next| self.changed.split_off(&next));
        }
        (!writer.is_empty()).then(|| chunk_of(&writer))
    }

    /// Advances the cursor within one database, and returns its new position.
    fn walk(
        &mut self,
        (from_database, from): (DatabaseId, Position),
        databases: &BTreeMap<DatabaseId, DatabaseState>,
        writer: &mut Writer,
        bytes_max: usize,
    ) -> Option<(DatabaseId, Position)> {
        let flushed = self.flushed.range(from_database..).next();
        let present = databases.range(from_database..).next();
        let (database, data) = match (flushed, present) {
            (Some(flushed), Some(present)) if present.0 < flushed.0 => present,
            (Some(flushed), _) => flushed,
            (None, present) => present?,
        };
        let database = *database;
        let from = if database == from_database { from } else { Position::default() };
        let mut last = None;
        for (at, key, part, elements) in data.parts_of_entries(from, Position::LAST) {
            if writer.len() >= bytes_max && last != Some(at) {
                return Some((database, at));
            }
            last = Some(at);
            if !self.changed.contains(&(database, at)) {
                writer.part((database, key), part, &[], &elements);
            }
        }
        self.flushed.remove(&database);
        Some((DatabaseId(database.0.checked_add(1)?), Position::default()))
    }
}

/// The chunk that holds the elements in `writer`.
fn chunk_of(writer: &Writer) -> Vec<u8> {
    let mut chunk = alloc::vec![VERSION, ENTRIES];
    writer.finish(&mut chunk);
    chunk
}

impl Store {
    /// Saves the elements at a location for the running snapshot. Call this before they change. A snapshot
    /// that exceeds its limit overflows: it frees its memory at once, and can only be abandoned.
    #[inline]
    pub(crate) fn preserve(&mut self, Location { database, at, .. }: Location<'_>) {
        let Some(snapshot) = &mut self.snapshot else { return };
        snapshot.preserve(database, self.databases.get(&database), at);
        if snapshot.preserved_bytes() > snapshot.preserved_bytes_max {
            base::mark!("snapshot_overflows");
            (self.snapshot, self.has_snapshot_overflowed) = (None, true);
        }
    }

    /// Limits the memory of the old elements that the running snapshot keeps. That memory may grow by
    /// `room_bytes` from now on, and may reach `bytes_min` in any case. A new snapshot has no limit.
    pub fn limit_snapshot(&mut self, room_bytes: usize, bytes_min: usize) {
        if let Some(snapshot) = &mut self.snapshot {
            snapshot.preserved_bytes_max = (snapshot.preserved_bytes() + room_bytes).max(bytes_min);
        }
    }

    /// Whether the latest snapshot has exceeded the limit of `Store::limit_snapshot`, and must be abandoned.
    pub fn has_snapshot_overflowed(&self) -> bool {
        self.has_snapshot_overflowed
    }

    /// Begins a snapshot of the current state, to be written by `Store::next_chunk`. Abandons a running one.
    pub fn begin_snapshot(&mut self) {
        base::invariant!("no batch is open when a snapshot begins", self.batch.is_none());
        base::invariant!("no snapshot begins while a repair commits", !self.is_committing_repair());
        self.abandon_snapshot();
        self.snapshot = Some(Snapshot {
            head: Some(self.head()),
            staged: self.staged.clone(),
            deferred: self.deferred.clone(),
            next: Some((DatabaseId(0), Position::default())),
            changed: BTreeSet::new(),
            preserved: Writer::default(),
            preserved_chunks: VecDeque::new(),
            preserved_chunk_bytes: 0,
            preserved_bytes_max: usize::MAX,
            flushed: BTreeMap::new(),
        });
    }

    /// Abandons the running snapshot.
    pub fn abandon_snapshot(&mut self) {
        (self.snapshot, self.has_snapshot_overflowed) = (None, false);
    }

    /// The next chunk, of about `bytes_max` bytes. `None` if the snapshot is finished or none is running.
    ///
    /// # Panics
    /// If the snapshot has overflowed.
    pub fn next_chunk(&mut self, bytes_max: usize) -> Option<Bytes> {
        base::invariant!("a snapshot that has overflowed is never completed", !self.has_snapshot_overflowed);
        let chunk = self.snapshot.as_mut()?.next_chunk(&self.databases, bytes_max);
        if chunk.is_none() {
            self.snapshot = None;
        }
        chunk.map(Bytes::from)
    }

    /// Encodes all state except the elements.
    fn head(&self) -> Vec<u8> {
        let mut to = alloc::vec![VERSION, HEAD];
        to.extend_from_slice(&self.origin.to_bytes());
        put_varint(&mut to, self.owned_origins.len() as u64);
        self.owned_origins.iter().for_each(|origin| to.extend_from_slice(&origin.to_bytes()));
        put_varint(&mut to, self.clock);
        put_slice(&mut to, &self.context.to_bytes());
        put_varint(&mut to, self.conflicts);
        put_varint(&mut to, self.dropped.len() as u64);
        self.dropped.iter().for_each(|database| put_varint(&mut to, database.0));
        put_varint(&mut to, self.pending_flushes.len() as u64);
        for PendingFlush { dots, database, seen } in &self.pending_flushes {
            to.extend_from_slice(&dots.to_bytes());
            put_varint(&mut to, database.0);
            put_slice(&mut to, &seen.to_bytes());
        }
        put_varint(&mut to, self.range_contexts.iter().count() as u64);
        for (first, last, seen) in self.range_contexts.iter() {
            to.extend_from_slice(&first.0.to_be_bytes());
            to.extend_from_slice(&last.0.to_be_bytes());
            put_slice(&mut to, &seen.to_bytes());
        }
        to
    }

    /// Loads one snapshot chunk. Loading all chunks into an empty store restores the state.
    ///
    /// # Errors
    /// If the chunk can't be decoded. The store must be discarded then.
    pub fn load(&mut self, chunk: &[u8]) -> Result<(), BadChunk> {
        self.read_chunk(chunk).map_err(BadChunk)
    }

    fn read_chunk(&mut self, mut chunk: &[u8]) -> Result<(), DecodeError> {
        let rest = &mut chunk;
        if byte(rest)? != VERSION {
            return Err(DecodeError::Invalid("a chunk's version"));
        }
        match byte(rest)? {
            HEAD => self.read_head(rest),
            STAGED => self.staged.read_some(rest),
            DEFERRED => self.deferred.push(rest),
            ENTRIES => {
                let mut reader = Reader::new(rest)?;
                while let Some(item) = reader.next()? {
                    let Item::Part { database, key, part, new, .. } = item else {
                        return Err(DecodeError::Invalid("a chunk's item"));
                    };
                    self.edit(self.locate(database, key, part), |elements| elements.extend(new));
                }
                Ok(())
            }
            _ => Err(DecodeError::Invalid("a chunk's kind")),
        }
    }

    fn read_head(&mut self, rest: &mut &[u8]) -> Result<(), DecodeError> {
        self.origin = take_fixed_origin(rest)?;
        for _ in 0..varint(rest)? {
            self.owned_origins.push(take_fixed_origin(rest)?);
        }
        self.clock = varint(rest)?;
        self.context = take_decoded(rest)?;
        self.conflicts = varint(rest)?;
        for _ in 0..varint(rest)? {
            self.dropped.insert(DatabaseId(varint(rest)?));
        }
        for _ in 0..varint(rest)? {
            let dots = Dots::from_bytes(Bytes::copy_from_slice(take(rest, 28)?))?;
            let database = DatabaseId(varint(rest)?);
            self.pending_flushes.push(PendingFlush { dots, database, seen: take_decoded(rest)? });
        }
        for _ in 0..varint(rest)? {
            let mut position = || -> Result<Position, DecodeError> {
                let bytes = take(rest, 16)?.try_into().map_err(|_| DecodeError::Short)?;
                Ok(Position(u128::from_be_bytes(bytes)))
            };
            let (first, last) = (position()?, position()?);
            if last < first {
                return Err(DecodeError::Invalid("a range"));
            }
            self.range_contexts.insert(first, last, &take_decoded(rest)?);
        }
        if rest.is_empty() { Ok(()) } else { Err(DecodeError::Invalid("trailing bytes")) }
    }
}
