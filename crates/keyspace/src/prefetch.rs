//! Cache prefetching for key lookups (decision 29). A lookup in a large keyspace has three dependent cache
//! misses, but the misses of different keys are independent. A caller that knows the next keys runs each step
//! for all of them, so that the misses overlap. Members of a large collection are prefetched in the same way,
//! with two steps for each tree level. A scan knows its next keys too, and prefetches a fixed distance ahead.

use crate::keyspace::Keyspace;
use crate::position::Position;
use crate::record::Record;
use crate::slot::{Entry, Slot};
use crate::table::Table;
use base::DatabaseId;
use base::database::Kind;
use prefetch_index::prefetch_index;

/// Lookups prefetched together. Few enough that their data is still in the nearest caches when they run.
pub const PREFETCH_BATCH_MAX: usize = 16;

/// The cache line size of most processors.
const LINE_BYTES: usize = 64;

/// The bytes of a record that are prefetched for a lookup. The key comes after the annotation.
const RECORD_BYTES: usize = 3 * LINE_BYTES;

/// Prefetches all cache lines of a slice.
#[inline]
pub fn prefetch_slice<T>(all: &[T]) {
    let step = (LINE_BYTES / size_of::<T>()).max(1);
    (0..all.len()).step_by(step).for_each(|index| prefetch_index(all, index));
    prefetch_index(all, all.len().saturating_sub(1));
}

/// Prefetches a record's header, and its key if that is short.
#[inline]
pub(crate) fn prefetch_record(record: &Record) {
    prefetch_slice(record.prefix(LINE_BYTES));
}

/// The table's entries from `from` on, in order. Records are prefetched [`PREFETCH_BATCH_MAX`] entries ahead,
/// and arrays a few slots ahead. `wanted` is the number of entries that the caller expects to read.
pub(crate) fn prefetched_entries(
    table: &Table,
    from: Position,
    wanted: usize,
) -> impl Iterator<Item = &Entry> {
    const SLOTS_AHEAD: u16 = 2;
    let is_long = wanted > PREFETCH_BATCH_MAX;
    let slices = table.slices_from(from).inspect(move |slice| {
        let later = (slice[0].position.slot() + SLOTS_AHEAD) % base::Slot::COUNT;
        if is_long && let Some(Slot::Small(entries)) = table.slot(Position::of_slot(later)) {
            prefetch_slice(entries);
        }
    });
    let mut entries = slices.flatten().inspect(|entry| prefetch_record(&entry.record));
    // The queue is a ring. Only the first `wanted` entries pass through it.
    let mut queue = [None; PREFETCH_BATCH_MAX];
    queue.iter_mut().take(wanted).for_each(|place| *place = entries.next());
    (0..).map_while(move |index: usize| {
        if index >= wanted {
            return entries.next();
        }
        let later = if wanted - index > PREFETCH_BATCH_MAX { entries.next() } else { None };
        std::mem::replace(&mut queue[index % PREFETCH_BATCH_MAX], later)
    })
}

/// The prefetch state of an upcoming lookup. Affects speed only.
#[derive(Clone, Copy, Debug)]
pub struct Prefetch<'a> {
    slot: &'a Slot,
    position: Position,
}

impl Keyspace {
    /// Prefetch step 1: the key's slot.
    #[inline]
    pub fn prefetch(&self, database: DatabaseId, key: &[u8]) -> Option<Prefetch<'_>> {
        self.prefetch_at(database, self.placement.compute(key))
    }

    /// Like `prefetch`, for a known key hash. Requires `Keyspace::order_by_hash`.
    #[inline]
    pub fn prefetch_hash(&self, database: DatabaseId, hash: u64) -> Option<Prefetch<'_>> {
        self.prefetch_at(database, Position::of_bits(hash))
    }

    #[inline]
    fn prefetch_at(&self, database: DatabaseId, position: Position) -> Option<Prefetch<'_>> {
        let slot = self.stores[self.store(database)?].table.slot(position)?;
        prefetch_slice(std::slice::from_ref(slot));
        Some(Prefetch { slot, position })
    }

    /// Prefetches for lookups in one set, hash or sorted set, if it is large enough to benefit, and returns
    /// whether it is. Given the key's type, `names` returns the members or fields that will be looked up.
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
        collection.is_some_and(|collection| collection.prefetch(names(collection.kind())))
    }
}

impl Prefetch<'_> {
    /// The key's hash. Requires `Keyspace::order_by_hash`.
    #[inline]
    pub fn hash(self) -> u64 {
        self.position.bits()
    }
}

/// Runs the remaining steps after step 1 was run for all keys: prefetches the part of the slot's array where
/// each key should be, and then its record. If the key is absent and `is_write`, prefetches the entries that
/// an insertion would shift.
///
/// A prefetch that misses the TLB stalls the processor, and only instructions close behind it proceed
/// meanwhile. So all addresses are computed first, and then one line of each is prefetched back to back.
pub fn prefetch_batch(lookups: &[Option<Prefetch<'_>>; PREFETCH_BATCH_MAX], is_write: bool) {
    let entries = lookups.map(|lookup| lookup.map_or(&[][..], |it| it.slot.around(it.position)));
    entries
        .iter()
        .filter(|entries| !entries.is_empty())
        .for_each(|entries| prefetch_index(entries, entries.len() / 2));
    entries.iter().filter(|entries| !entries.is_empty()).for_each(|entries| prefetch_slice(entries));
    let mut records: [&[u8]; PREFETCH_BATCH_MAX] = [&[]; PREFETCH_BATCH_MAX];
    let mut count = 0;
    for Prefetch { slot, position } in lookups.iter().flatten() {
        match slot.at_or_after(*position) {
            [entry, ..] if entry.position == *position => {
                records[count] = entry.record.prefix(RECORD_BYTES);
                count += 1;
            }
            tail if is_write => prefetch_slice(tail),
            _ => {}
        }
    }
    for record in &records[..count] {
        prefetch_index(record, 0);
        prefetch_index(record, record.len() - 1);
    }
    records[..count]
        .iter()
        .filter(|record| record.len() > LINE_BYTES)
        .for_each(|record| prefetch_slice(record));
}

#[cfg(test)]
mod tests {
    use super::*;
    use base::database::{Database, Expiry};
    use base::{Revision, UnixMillis};

    #[test]
    fn prefetching_yields_all_entries_in_order_however_many_are_wanted() {
        let mut keyspace = Keyspace::new([1, 2]);
        keyspace.set_revision(Revision(1));
        for number in 0..50u8 {
            keyspace.database(DatabaseId(1), UnixMillis(1)).put_string(&[number], b"v", Expiry::Clear);
            let table = &keyspace.stores[0].table;
            for wanted in (0..60).chain([usize::MAX]) {
                let keys = prefetched_entries(table, Position::FIRST, wanted).map(|entry| entry.record.key());
                assert!(keys.eq(table.iter().map(|entry| entry.record.key())), "{number}, {wanted}");
            }
        }
    }
}
