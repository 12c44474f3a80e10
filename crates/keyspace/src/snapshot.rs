//! Incremental point-in-time snapshots. A snapshot fixes a revision, and a cursor walks the entries in order,
//! one chunk at a time, while writes continue. Entries with later revisions are skipped. If an entry changes
//! before the cursor reaches it, its old version is *preserved*, and takes memory until it is written.
//!
//! Only short strings that are modified in place are copied. A preserved collection shares all unchanged
//! nodes with the new version. For a value that is in a file, only the location is preserved.
//!
//! Long values are split, so that every chunk stays near its budget and is quick to write. A value that is in
//! a file isn't split, because it is copied from that file and later read back as a whole.

use crate::chunk::Writer;
use crate::cold::snapshots::Hole;
use crate::lazy_free::LazyFree;
use crate::mutators::Store;
use crate::part::Cursor;
use crate::position::Position;
use crate::prefetch::prefetch_record;
use crate::record::Record;
use crate::table::Table;
use crate::types::Collection;
use base::database::StringRef;
use base::{DatabaseId, Revision};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// Values up to this length are written whole.
pub(crate) const WHOLE_BYTES_MAX: usize = 64 << 10;
const _: () = assert!(
    base::database::annotations::ANNOTATED_BYTES_MAX <= WHOLE_BYTES_MAX,
    "fragments have no annotations"
);

/// The state of a running snapshot.
#[derive(Debug)]
pub(crate) struct Snapshot {
    revision: Revision,
    /// The cursor: the first position that hasn't been visited. `None` at the end.
    next: Option<(DatabaseId, Position)>,
    /// The old tables of databases that were flushed before the cursor passed them.
    flushed: BTreeMap<DatabaseId, Table>,
    /// Old versions of records that changed before they were written.
    preserved: VecDeque<Preserved>,
    preserved_bytes: u64,
    /// Long values that the cursor has reached, still in their tables, with the progress on each.
    long: BTreeMap<(DatabaseId, Position, Box<[u8]>), Cursor>,
    /// Records that a rollback restored with their old revision. They are skipped: each was preserved when it
    /// first changed, or doesn't belong to the snapshot.
    restored: BTreeSet<(DatabaseId, Position, Box<[u8]>)>,
    /// The number of flushed tables that are in undo logs. The snapshot pauses until each has been restored
    /// or preserved.
    pub(crate) tables_aside: usize,
    /// Whether each JSON document is written as a single part, which releases before 0.5.0 require.
    pub(crate) keeps_documents_whole: bool,
    /// The capacity for the next chunk. The first chunk grows from nothing, because a shard may be small.
    chunk_capacity_bytes: usize,
}

/// A preserved record, with its collection and the progress on it.
#[derive(Debug)]
struct Preserved {
    database: DatabaseId,
    record: Record,
    collection: Option<Collection>,
    written: Cursor,
}

impl Preserved {
    /// An upper bound on the memory that preserving this record retains. How much a collection shares with
    /// its newer version is unknown.
    fn cost(&self) -> u64 {
        let cold_bytes = self.record.cold_location().map_or(0, |it| it.value_bytes());
        self.record.cost().saturating_sub(cold_bytes) + self.collection.as_ref().map_or(0, Collection::cost)
    }
}

impl Snapshot {
    /// A snapshot of everything up to this revision.
    pub(crate) fn new(revision: Revision) -> Self {
        Self {
            revision,
            next: Some((DatabaseId(0), Position::FIRST)),
            flushed: BTreeMap::new(),
            preserved: VecDeque::new(),
            preserved_bytes: 0,
            long: BTreeMap::new(),
            restored: BTreeSet::new(),
            tables_aside: 0,
            keeps_documents_whole: false,
            chunk_capacity_bytes: 0,
        }
    }

    /// The revision that the snapshot captures.
    pub(crate) fn revision(&self) -> Revision {
        self.revision
    }

    /// The memory of preserved records that aren't written yet.
    pub(crate) fn retained_bytes(&self) -> u64 {
        self.preserved_bytes
    }

    /// Whether a record that is about to change belongs to the snapshot and isn't written yet.
    #[inline]
    pub(crate) fn is_unwritten(&self, database: DatabaseId, position: Position, record: &Record) -> bool {
        record.revision() <= self.revision
            && !self.is_restored(database, position, record)
            && (self.next.is_some_and(|next| (database, position) >= next)
                || (!self.long.is_empty() && self.long.contains_key(&long_key(database, position, record))))
    }

    /// Whether the snapshot is writing a long value at this position in parts. That value must stay dirty.
    pub(crate) fn is_writing_parts(&self, database: DatabaseId, position: Position) -> bool {
        self.long.keys().any(|(of, at, _)| (*of, *at) == (database, position))
    }

    /// Call when a rollback restores a record. The snapshot has already preserved that version if it needs
    /// it.
    pub(crate) fn mark_restored(&mut self, database: DatabaseId, position: Position, record: &Record) {
        if record.revision() <= self.revision {
            self.restored.insert(long_key(database, position, record));
        }
    }

    #[inline]
    fn is_restored(&self, database: DatabaseId, position: Position, record: &Record) -> bool {
        !self.restored.is_empty() && self.restored.contains(&long_key(database, position, record))
    }

    /// Preserves the old version of an unwritten record and its collection.
    pub(crate) fn preserve(
        &mut self,
        database: DatabaseId,
        position: Position,
        record: Record,
        collection: Option<Collection>,
    ) {
        let written = if self.long.is_empty() {
            None
        } else {
            self.long.remove(&long_key(database, position, &record))
        };
        // Preserve only the location of a clean value. Otherwise small writes could fill the memory with the
        // old versions of the values that were loaded for them.
        let (record, collection) = match record.location() {
            Some(location) => (Record::cold(record.meta(), record.key(), &location), None),
            None => (record, collection),
        };
        let preserved = Preserved { database, record, collection, written: written.unwrap_or_default() };
        self.preserved_bytes += preserved.cost();
        self.preserved.push_back(preserved);
    }

    /// Keeps the table of a flushed database, or returns it if the snapshot doesn't need it.
    pub(crate) fn preserve_table(&mut self, database: DatabaseId, table: Table) -> Option<Table> {
        let is_unwritten = self.next.is_some_and(|(next, _)| next <= database)
            || self.long.keys().any(|&(of, ..)| of == database);
        // After an earlier flush, all contents are newer than the snapshot.
        if !is_unwritten || self.flushed.contains_key(&database) {
            return Some(table);
        }
        self.flushed.insert(database, table);
        None
    }

    /// The next chunk of about this size, without its checksum, or `None` if all is written.
    pub(crate) fn next_chunk(
        &mut self,
        stores: &[Store],
        lazy_free: &mut LazyFree,
        budget_bytes: usize,
    ) -> Option<(Vec<u8>, Vec<Hole>)> {
        base::invariant!("a snapshot pauses during a prepared flush", self.tables_aside == 0);
        let mut chunk = Writer::new(self.revision, budget_bytes, self.chunk_capacity_bytes);
        chunk.keeps_documents_whole = self.keeps_documents_whole;
        while !chunk.is_full()
            && (self.write_preserved(lazy_free, &mut chunk) || self.write_long(stores, &mut chunk))
        {}
        while !chunk.is_full() && self.walk(stores, lazy_free, &mut chunk) {
            while !chunk.is_full() && self.write_long(stores, &mut chunk) {}
        }
        // The last item of a full chunk exceeds the budget, but seldom by more than a whole value.
        self.chunk_capacity_bytes =
            if chunk.is_full() { budget_bytes + budget_bytes.min(WHOLE_BYTES_MAX) } else { 0 };
        chunk.finish()
    }

    /// Writes one preserved record, or the next part of it. Returns false if there is none.
    fn write_preserved(&mut self, lazy_free: &mut LazyFree, chunk: &mut Writer) -> bool {
        let Some(preserved) = self.preserved.front_mut() else { return false };
        if let Some(next) = write(
            chunk,
            preserved.database,
            &preserved.record,
            preserved.collection.as_ref(),
            std::mem::take(&mut preserved.written),
        ) {
            preserved.written = next;
        } else if let Some(preserved) = self.preserved.pop_front() {
            self.preserved_bytes -= preserved.cost();
            if let Some(collection) = preserved.collection {
                collection.release(lazy_free);
            }
        }
        true
    }

    /// Writes the next part of a long value from its table. Returns false if there is none.
    fn write_long(&mut self, stores: &[Store], chunk: &mut Writer) -> bool {
        let Some(first) = self.long.first_entry() else { return false };
        let (database, position, key) = first.key();
        let table = table_of(stores, &self.flushed, *database).expect("a long value is in a table");
        let entry = table.get(*position, key);
        let record = &entry.expect("a long value that changed was preserved").record;
        match write(chunk, *database, record, table.collection(record), first.get().clone()) {
            Some(next) => *first.into_mut() = next,
            None => _ = first.remove(),
        }
        true
    }

    /// Advances the cursor through one array of entries. Returns false at the end.
    fn walk(&mut self, stores: &[Store], lazy_free: &mut LazyFree, chunk: &mut Writer) -> bool {
        let Some((from_database, from)) = self.next else { return false };
        let flushed = self.flushed.range(from_database..).next().map(|(&id, _)| id);
        let present =
            stores.get(stores.partition_point(|store| store.id < from_database)).map(|store| store.id);
        let Some(database) = flushed.into_iter().chain(present).min() else {
            self.next = None;
            return false;
        };
        let from = if database == from_database { from } else { Position::FIRST };
        let table = table_of(stores, &self.flushed, database).expect("it has just been found");
        let slice = table.slice_from(from);
        slice.iter().for_each(|entry| prefetch_record(&entry.record));
        let mut last = None;
        for entry in slice {
            // A long value is finished before the cursor advances. Keys that share a position stay together,
            // because the cursor can't point between them.
            if (chunk.is_full() || !self.long.is_empty()) && last != Some(entry.position) {
                self.next = Some((database, entry.position));
                return true;
            }
            last = Some(entry.position);
            let is_later = entry.record.revision() > self.revision;
            if is_later || self.is_restored(database, entry.position, &entry.record) {
                continue;
            }
            let collection = table.collection(&entry.record);
            if is_long(collection) && entry.record.location().is_none() {
                self.long.insert(long_key(database, entry.position, &entry.record), Cursor::default());
            } else {
                write(chunk, database, &entry.record, collection, Cursor::default());
            }
        }
        self.next = match last {
            Some(position) => position.next().map(|next| (database, next)),
            None => None,
        };
        if self.next.is_none() {
            self.next = database.0.checked_add(1).map(|next| (DatabaseId(next), Position::FIRST));
            if self.long.is_empty()
                && let Some(table) = self.flushed.remove(&database)
            {
                lazy_free.push_table(table);
            }
        }
        true
    }

    /// Drops the snapshot, and frees its data lazily.
    pub(crate) fn discard(self, lazy_free: &mut LazyFree) {
        for table in self.flushed.into_values() {
            lazy_free.push_table(table);
        }
        for collection in self.preserved.into_iter().filter_map(|preserved| preserved.collection) {
            collection.release(lazy_free);
        }
    }
}

fn long_key(database: DatabaseId, position: Position, record: &Record) -> (DatabaseId, Position, Box<[u8]>) {
    (database, position, Box::from(record.key()))
}

fn table_of<'a>(
    stores: &'a [Store],
    flushed: &'a BTreeMap<DatabaseId, Table>,
    database: DatabaseId,
) -> Option<&'a Table> {
    flushed.get(&database).or_else(|| {
        let index = stores.binary_search_by_key(&database, |store| store.id).ok()?;
        Some(&stores[index].table)
    })
}

/// Whether a value is split into fragments or parts.
fn is_long(collection: Option<&Collection>) -> bool {
    collection.is_some_and(|collection| collection.unpacked_bytes() > WHOLE_BYTES_MAX as u64)
}

/// Writes a record, or its next part from `written` on. Returns the next cursor, unless the value is
/// finished.
fn write(
    chunk: &mut Writer,
    database: DatabaseId,
    record: &Record,
    collection: Option<&Collection>,
    written: Cursor,
) -> Option<Cursor> {
    if let Some(location) = record.location() {
        chunk.hole(database, record, location);
        return None;
    }
    let is_long = is_long(collection);
    let budget_bytes = chunk.remaining().max(WHOLE_BYTES_MAX);
    match collection {
        Some(Collection::String(string)) => {
            let string = StringRef::Paged(&**string);
            let end = string.len().min(written.rank + budget_bytes);
            chunk.fragment(database, record, string, written.rank..end);
            (end < string.len()).then_some(Cursor { rank: end, ..written })
        }
        Some(collection) if is_long => chunk.part(database, record, collection, written, budget_bytes),
        Some(collection) => {
            chunk.collection(database, record, collection);
            None
        }
        None => {
            chunk.string(database, record);
            None
        }
    }
}
