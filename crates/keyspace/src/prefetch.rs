//! Bringing what a key's lookup needs into the processor's cache before the lookup. A lookup in a large keyspace waits for memory
//! three times, each time for an address that the one before brought; those of different keys need not wait for each
//! other. Who knows the next keys beforehand takes all of them one step at a time. So it is with the members of a large collection, twice for each
//! level of its tree.

use crate::keyspace::Keyspace;
use crate::position::Position;
use crate::record::Record;
use crate::slot::Slot;
use base::DatabaseId;
use base::database::Kind;
use prefetch_index::prefetch_index;

/// So many lookups are prepared together. Their memory must still be in the nearest caches when they are made.
pub const TOGETHER_MAX: usize = 16;

/// What the processor's cache takes in at once, on most.
const LINE_BYTES: usize = 64;

/// So much of a record is brought near for a lookup: its key lies behind its note.
const RECORD_BYTES: usize = 3 * LINE_BYTES;

/// Asks for the memory of all these, and doesn't wait for it.
#[inline]
pub(crate) fn ask_for<T>(all: &[T]) {
    let step = (LINE_BYTES / size_of::<T>()).max(1);
    (0..all.len()).step_by(step).for_each(|index| prefetch_index(all, index));
    prefetch_index(all, all.len().saturating_sub(1));
}

/// Asks for what a record says of itself, and for its key unless that is long.
#[inline]
pub(crate) fn ask_for_record(record: &Record) {
    ask_for(record.front(LINE_BYTES));
}

/// A lookup to come. It finds nothing and changes nothing, and the lookup itself doesn't rely on it.
#[derive(Clone, Copy, Debug)]
pub struct Prefetch<'a> {
    slot: &'a Slot,
    position: Position,
}

impl Keyspace {
    /// The first step: where the key's slot is.
    #[inline]
    pub fn prefetch(&self, database: DatabaseId, key: &[u8]) -> Option<Prefetch<'_>> {
        self.prefetch_at(database, self.placement.compute(key))
    }

    /// The same for who knows the key's hash, where keys are [ordered by it](Keyspace::order_by_hash).
    #[inline]
    pub fn prefetch_hash(&self, database: DatabaseId, hash: u64) -> Option<Prefetch<'_>> {
        self.prefetch_at(database, Position::of_whole(hash))
    }

    #[inline]
    fn prefetch_at(&self, database: DatabaseId, position: Position) -> Option<Prefetch<'_>> {
        let slot = self.stores[self.store(database)?].table.slot(position)?;
        ask_for(std::slice::from_ref(slot));
        Some(Prefetch { slot, position })
    }

    /// All steps for lookups in one set, hash or sorted set, if it is so large that they pay; whether it is. `names` says which members
    /// or fields will be asked for if the key is of this kind.
    pub fn prefetch_members<'a, Names: Iterator<Item = &'a [u8]>>(
        &self,
        database: DatabaseId,
        key: &[u8],
        names: impl FnOnce(Kind) -> Names,
    ) -> bool {
        let collection = self.store(database).and_then(|store| {
            let table = &self.stores[store].table;
            table.collection(&table.get(self.placement.of(key), key)?.record)
        });
        collection.is_some_and(|collection| collection.bring_near(names(collection.kind())))
    }
}

impl Prefetch<'_> {
    /// The key's hash, where keys are [ordered by it](Keyspace::order_by_hash).
    #[inline]
    pub fn hash(self) -> u64 {
        self.position.whole()
    }
}

/// The other steps, once the first was taken for all: the part of each slot's array in which the key should be, and then its record. Where there is
/// none and `is_change`, the entries that will make room for one.
///
/// To ask for a page that the processor hasn't in its tables holds it up until that is found, and only instructions close behind get their turn
/// meanwhile. So what is to be asked for is found out first, and then one line of each is asked for with nothing in between.
pub fn in_steps(coming: &[Option<Prefetch<'_>>; TOGETHER_MAX], is_change: bool) {
    let entries = coming.map(|lookup| lookup.map_or(&[][..], |it| it.slot.around(it.position)));
    entries
        .iter()
        .filter(|entries| !entries.is_empty())
        .for_each(|entries| prefetch_index(entries, entries.len() / 2));
    entries.iter().filter(|entries| !entries.is_empty()).for_each(|entries| ask_for(entries));
    let mut records: [&[u8]; TOGETHER_MAX] = [&[]; TOGETHER_MAX];
    let mut count = 0;
    for Prefetch { slot, position } in coming.iter().flatten() {
        match slot.at_or_after(*position) {
            [entry, ..] if entry.position == *position => {
                records[count] = entry.record.front(RECORD_BYTES);
                count += 1;
            }
            behind if is_change => ask_for(behind),
            _ => {}
        }
    }
    for record in &records[..count] {
        prefetch_index(record, 0);
        prefetch_index(record, record.len() - 1);
    }
    records[..count].iter().filter(|record| record.len() > LINE_BYTES).for_each(|record| ask_for(record));
}
