//! One index of a replica: its build from existing keys, and its share of a split.
//!
//! A build first lists all documents, and leaves their entries to the backlog. So the number of documents is
//! soon exact, which matters because some applications name new keys by that number.

use super::Definition;
use crate::budget::LOOKUP_STEPS;
use crate::document::{AS_STORED, Document};
use crate::index::array::Id;
use crate::index::backlog::Allowance;
use crate::index::vectors::Vectors;
use crate::index::{DOCUMENT_STEPS, Index};
use crate::info::{Failures, Status};
use crate::text::PIECE_BYTES;
use crate::wire::KEYS_PER_ANSWER;
use base::database::{Database, ScanPosition};
use base::{DatabaseId, UnixMillis};
use bytes::Bytes;
use keyspace::Keyspace;
use routing::SlotRange;
use std::cell::Cell;
use std::collections::BTreeSet;
use std::sync::Arc;

/// The number of keys that a build lists in one step.
const SCANNED_KEYS: usize = 32;

/// The largest backlog that a search indexes in its own fork, which takes about a second. With a larger
/// backlog, a search waits as it does for a build.
const FORKED_BACKLOG_BYTES_MAX: usize = 1 << 20;

/// A search has the memory to index this much of a backlog on any node.
const HARMLESS_BACKLOG_BYTES_MAX: usize = 4 << 10;

/// An index, and the progress of its build.
#[derive(Clone, Debug)]
pub(super) struct LocalIndex {
    pub(super) id: u64,
    pub(super) database: DatabaseId,
    pub(super) index: Index,
    /// Whether this index stays empty, so that the older ones have the memory that they need.
    pub(super) is_held: bool,
    /// The largest backlog that a search may index in its fork. A memory cap lowers it.
    forked_bytes_max: usize,
    /// Where the build's listing of keys continues; `None` once all keys are listed.
    scan: Option<ScanPosition>,
    /// The number of documents in the backlog that still belong to the build.
    build_documents: usize,
    purge: Option<Purge>,
    /// The number of documents that the purge has yet to remove. It is counted on first use.
    foreign_documents: Cell<Option<usize>>,
    /// The index from before `FT.ALTER`. It supplies the number of documents until this index has listed
    /// them.
    previous: Option<Box<Self>>,
    failures: Failures,
    /// The keys whose writes couldn't be indexed during the listing. The listing must not count these
    /// failures again.
    failed_early: BTreeSet<Vec<u8>>,
}

/// The removal of the documents that a split has given to the other half.
#[derive(Clone, Copy, Debug)]
struct Purge {
    slots: SlotRange,
    next: Id,
    /// About the memory of the other half's documents. Both halves share this memory, and must not count it
    /// twice.
    foreign_bytes: u64,
}

impl LocalIndex {
    pub(super) fn new(definition: &Definition, keyspace: &Keyspace) -> Self {
        let Definition { id, database, ref schema } = *definition;
        let index = Index::new(Arc::clone(schema), keyspace.hash_key());
        let scan = (keyspace.len(database) > 0).then(ScanPosition::default);
        Self {
            id,
            database,
            index,
            is_held: false,
            forked_bytes_max: FORKED_BACKLOG_BYTES_MAX,
            scan,
            build_documents: 0,
            purge: None,
            foreign_documents: Cell::default(),
            previous: None,
            failures: Failures::default(),
            failed_early: BTreeSet::new(),
        }
    }

    /// Empties the index, so that its build begins anew. Returns its former content.
    pub(super) fn reset(&mut self, keyspace: &Keyspace) -> Index {
        let definition =
            Definition { id: self.id, database: self.database, schema: Arc::clone(&self.index.schema) };
        let empty = Self { forked_bytes_max: self.forked_bytes_max, ..Self::new(&definition, keyspace) };
        std::mem::replace(self, empty).index
    }

    /// Makes searches wait while the backlog is larger than `bytes`, which their forks can't hold.
    pub(super) fn limit_forked_backlog(&mut self, bytes: usize) {
        self.forked_bytes_max = bytes.clamp(HARMLESS_BACKLOG_BYTES_MAX, FORKED_BACKLOG_BYTES_MAX);
    }

    /// Whether this index may have replaced `old` by `FT.ALTER`, and is still listing its keys.
    pub(super) fn succeeds(&self, old: &Self) -> bool {
        !self.has_all_keys() && self.database == old.database && self.index.schema.extends(&old.index.schema)
    }

    /// Keeps the index that this index replaces, to count documents by it during the listing.
    pub(super) fn count_by(&mut self, old: &Self) {
        self.previous = if old.has_all_keys() { Some(Box::new(old.clone())) } else { old.previous.clone() };
    }

    /// Returns the index from before `FT.ALTER` for freeing, once the listing has ended.
    pub(super) fn take_previous(&mut self) -> Option<Index> {
        self.previous.take_if(|_| self.scan.is_none()).map(|previous| previous.index)
    }

    pub(super) fn has_all_keys(&self) -> bool {
        self.scan.is_none()
    }

    pub(super) fn is_built(&self) -> bool {
        self.has_all_keys() && self.build_documents == 0
    }

    /// Whether the index can be forked for a search.
    pub(super) fn is_complete(&self) -> bool {
        self.is_built() && self.index.backlog_bytes() <= self.forked_bytes_max
    }

    /// Whether the index is being built, or has a backlog for which a search on a full node has no memory.
    pub(super) fn is_behind(&self) -> bool {
        !self.is_built() || self.index.backlog_bytes() > HARMLESS_BACKLOG_BYTES_MAX
    }

    /// Ends the build for a database that was just flushed. `follow` will see every key written since the
    /// flush.
    pub(super) fn skip_build(&mut self) {
        self.scan = None;
    }

    /// The shard's slots, if the index still has documents of other slots after a split.
    pub(super) fn slots(&self) -> Option<SlotRange> {
        self.purge.map(|purge| purge.slots)
    }

    pub(super) fn has_work(&self) -> bool {
        let has_graph_work = self.index.all_vectors().any(Vectors::has_work);
        !self.is_complete()
            || self.purge.is_some()
            || self.index.backlog_len() > 0
            || has_graph_work
            || self.previous.is_some()
    }

    pub(super) fn memory_bytes(&self) -> u64 {
        self.own_bytes() + self.previous.as_deref().map_or(0, Self::own_bytes)
    }

    fn own_bytes(&self) -> u64 {
        self.index.memory_bytes().saturating_sub(self.purge.map_or(0, |purge| purge.foreign_bytes))
    }

    pub(super) fn counts(&self) -> (u64, u64) {
        (self.own_documents() as u64, self.failures.count)
    }

    fn owns(&self, document: &Document) -> bool {
        self.purge.is_none_or(|purge| purge.slots.contains(document.slot))
    }

    fn own_documents(&self) -> usize {
        let count = || self.index.documents().filter(|(_, it)| !self.owns(it)).count();
        self.foreign_documents.set(self.purge.map(|_| self.foreign_documents.get().unwrap_or_else(count)));
        self.index.len() - self.foreign_documents.get().unwrap_or(0)
    }

    /// This shard's part of `FT.INFO`, at shard time `now`.
    pub(super) fn status(&self, keyspace: &Keyspace, now: UnixMillis) -> Status {
        let (index, keys) = (&self.index, keyspace.len(self.database));
        let listed = self.previous.as_deref().filter(|_| !self.has_all_keys()).unwrap_or(self);
        let expired = listed.index.expired(now).filter(|it| listed.owns(it)).count();
        let waiting = if self.is_complete() { 0 } else { index.backlog_len().max(1) as u64 };
        let scanned = if self.has_all_keys() { keys.saturating_sub(waiting) } else { 0 };
        Status {
            documents: (listed.own_documents() - expired) as u64,
            terms: index.words().len() as u64,
            memory_bytes: self.memory_bytes(),
            vector_bytes: index.all_vectors().map(Vectors::memory_bytes).sum(),
            pending_vectors: index.all_vectors().map(Vectors::pending).sum::<usize>() as u64,
            keys,
            scanned_keys: scanned.max(keys.min(listed.has_all_keys().into())),
            is_building: !self.is_complete(),
            failures: self.failures.clone(),
        }
    }

    pub(super) fn some_keys(&self) -> Vec<Bytes> {
        self.index
            .any_documents()
            .filter(|it| self.owns(it))
            .take(KEYS_PER_ANSWER)
            .map(|it| Bytes::copy_from_slice(&it.key))
            .collect()
    }

    /// Indexes a key that has changed.
    pub(super) fn follow_key(&mut self, keyspace: &Keyspace, key: &[u8], allowance: &mut Allowance) {
        if self.purge.is_some_and(|purge| !purge.slots.contains(base::slot_of(key))) {
            self.foreign_documents.take();
        }
        self.previous.iter_mut().for_each(|it| it.follow_key(keyspace, key, &mut Allowance::for_slice(0)));
        let failures = self.failures.count;
        self.read_key(keyspace, key, allowance);
        if self.failures.count > failures && !self.has_all_keys() {
            self.failed_early.insert(key.to_vec());
        }
    }

    /// Indexes a key as it is stored, and returns the cost.
    fn read_key(&mut self, keyspace: &Keyspace, key: &[u8], allowance: &mut Allowance) -> usize {
        let stored = keyspace.share_stored(self.database, key);
        let bytes = stored.as_ref().map_or(0, |(content, _)| content.memory_bytes());
        if let Err(error) = self.index.put(key, stored, allowance) {
            self.failures =
                Failures { count: self.failures.count + 1, error, key: Bytes::copy_from_slice(key) };
        }
        DOCUMENT_STEPS + bytes as usize / 8
    }

    /// Lists a few existing keys, and returns the cost. A key that changes meanwhile is indexed by
    /// `follow`.
    pub(super) fn scan_step(&mut self, keyspace: &mut Keyspace) -> Option<usize> {
        let (from, mut keys) =
            (self.scan.filter(|_| !keyspace.awaits_indexed_values(self.database))?, Vec::new());
        if keyspace.len(self.database) == 0 {
            self.scan = None;
            return None;
        }
        self.scan = keyspace.database(self.database, AS_STORED).scan(from, SCANNED_KEYS, &mut |key, _| {
            keys.extend(self.index.schema.covers(key).then(|| key.to_vec()));
        });
        keys.retain(|key| !self.failed_early.remove(key));
        if self.has_all_keys() {
            self.failed_early.clear();
        }
        let allowance = &mut Allowance::for_slice(0);
        let cost: usize = keys.iter().map(|key| self.read_key(keyspace, key, allowance)).sum();
        self.build_documents = self.index.backlog_len();
        Some(SCANNED_KEYS * LOOKUP_STEPS / 2 + cost)
    }

    /// Takes a step of the backlog, and returns the cost.
    pub(super) fn backlog_step(&mut self) -> Option<usize> {
        let (before, cost) = (self.index.backlog_len(), self.index.backlog_step());
        let left = self.build_documents.saturating_sub(before - self.index.backlog_len());
        // Other writes may have taken the turns of the build's documents, so a large backlog prolongs the
        // build.
        let goes_on = self.build_documents > 0 && self.index.backlog_bytes() > self.forked_bytes_max;
        self.build_documents = left.min(self.index.backlog_len()).max(goes_on.into());
        cost
    }

    /// Takes a step of the listing or of the backlog, while the build lasts. Returns the cost.
    pub(super) fn build_step(&mut self, keyspace: &mut Keyspace) -> Option<usize> {
        self.scan_step(keyspace).or_else(|| (self.build_documents > 0).then(|| self.backlog_step())?)
    }

    pub(super) fn restrict(&mut self, slots: SlotRange) {
        let foreign_bytes = self.index.memory_bytes() - self.own_bytes() / 2;
        self.purge = Some(Purge { slots, next: Id(0), foreign_bytes });
        self.foreign_documents.take();
        self.previous.iter_mut().for_each(|previous| previous.restrict(slots));
    }

    /// Removes the next document if a split has given it to the other half, and returns the cost.
    pub(super) fn purge_step(&mut self) -> Option<usize> {
        let mut purge = self.purge.take().filter(|purge| purge.next < self.index.end())?;
        let foreign = self.index.get(purge.next).filter(|document| !purge.slots.contains(document.slot));
        let cost = foreign.map(|document| DOCUMENT_STEPS + document.size.words as usize * LOOKUP_STEPS);
        if cost.is_some() {
            let before = self.index.memory_bytes();
            self.index.remove(purge.next, &mut Allowance::for_slice(PIECE_BYTES));
            self.foreign_documents.get_mut().iter_mut().for_each(|count| *count -= 1);
            purge.foreign_bytes = (purge.foreign_bytes + self.index.memory_bytes()).saturating_sub(before);
        }
        purge.next.0 += 1;
        self.purge = Some(purge);
        cost.or(Some(LOOKUP_STEPS))
    }
}
