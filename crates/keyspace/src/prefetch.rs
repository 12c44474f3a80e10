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
        let position = self.placement.compute(key);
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
    /// The second step, once the slots of all keys were asked for: the part of the slot's array in which the key should be.
    #[inline]
    pub fn entries(self) {
        ask_for(self.slot.around(self.position));
    }

    /// The third step: the record.
    #[inline]
    pub fn record(self) {
        if let Some(entry) = self.slot.first_from(self.position) {
            ask_for_record(&entry.record);
        }
    }
}
