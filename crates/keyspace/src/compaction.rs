//! Compaction moves keys and their values to new allocations. The allocator puts the copies next to each
//! other, so a pass over all keys frees the pages that deletions have left nearly empty.
//!
//! A pass runs in steps of a bounded size, even within one large collection. Compaction changes no state that
//! replicas compare. Memory that a snapshot or another owner shares is skipped, since a copy would add
//! memory.

use crate::keyspace::Keyspace;
use crate::shared::{Repr, SharedValue};
use crate::slab::Collections;
use crate::slot::Entry;
use base::meter::MOVED_BYTES_MAX;
use base::{DatabaseId, Slot};
use bytes::Bytes;
use std::ops::Range;
use std::sync::Arc;

/// The cost of looking at one slot, counted as bytes.
const SLOT_BYTES: u64 = 16;

/// The place at which a keyspace's compaction goes on. Writes between two steps may shift the keys, so a
/// pass can miss some of them, or move them twice.
#[derive(Clone, Copy, Debug, Default)]
pub struct CompactionCursor {
    store: usize,
    slot: u16,
    entry: usize,
    /// The offset in the entry's collection, in bytes of memory.
    offset: u64,
}

/// The bytes of a value that one step moves, as offsets from the value's start.
#[derive(Clone, Copy, Debug)]
pub struct MovedRange {
    start: u64,
    end: u64,
}

impl MovedRange {
    /// The whole of any value.
    pub const ALL: Self = Self { start: 0, end: u64::MAX };

    /// The range of this many `bytes` from the offset `start` on.
    pub fn new(start: u64, bytes: u64) -> Self {
        Self { start, end: start.saturating_add(bytes) }
    }

    /// The remaining length of the range, after the parts that `next_part` has passed.
    pub fn bytes_left(self) -> u64 {
        self.end - self.start
    }

    /// Advances past `count` parts that take `bytes` together, and returns the indexes of the parts that
    /// begin in this range. The parts are assumed to be equally large.
    pub fn next_parts(&mut self, count: usize, bytes: u64) -> Range<usize> {
        let each = bytes.div_ceil(count.max(1) as u64).max(1);
        let number = |offset: u64| offset.div_ceil(each).min(count as u64) as usize;
        self.next_part(each * count as u64).map_or(0..0, |part| number(part.start)..number(part.end))
    }

    /// Advances past the value's next part, of size `bytes`. Returns the range relative to that part, if the
    /// two overlap.
    pub fn next_part(&mut self, bytes: u64) -> Option<Self> {
        let part = *self;
        *self = Self { start: part.start.saturating_sub(bytes), end: part.end.saturating_sub(bytes) };
        (part.start < bytes && part.end > 0).then_some(part)
    }

    /// Moves a byte string that has no other owner, if the range includes the start of its value.
    pub fn move_bytes(self, bytes: &mut Arc<[u8]>) {
        self.move_bytes_of(1, bytes);
    }

    /// Like `move_bytes`, for a string with this many `owners`. Returns whether the string has moved. If so,
    /// the caller must give the new string to the other owners.
    pub fn move_bytes_of(self, owners: usize, bytes: &mut Arc<[u8]>) -> bool {
        let moves = self.start == 0 && bytes.len() <= MOVED_BYTES_MAX && Arc::strong_count(bytes) == owners;
        if moves {
            *bytes = Arc::from(&**bytes);
        }
        moves
    }
}

/// Moves a node that has no other owner, and returns it so that its children can be moved too.
pub fn move_node<T: Clone>(node: &mut Arc<T>) -> Option<&mut T> {
    *node = Arc::new(Arc::get_mut(node)?.clone());
    Arc::get_mut(node)
}

impl Keyspace {
    /// Moves about `budget_bytes` of data from `cursor` on, and deducts the moved bytes from the budget.
    /// Returns whether the pass has ended.
    pub fn compact(&mut self, cursor: &mut CompactionCursor, budget_bytes: &mut u64) -> bool {
        while let Some(store) = self.stores.get_mut(cursor.store) {
            while cursor.slot < Slot::COUNT && store.table.len() > 0 {
                let mut skipped = cursor.entry;
                store.table.for_each_array_of(cursor.slot, |entries, collections| {
                    let first = skipped.min(entries.len());
                    skipped -= first;
                    for entry in &mut entries[first..] {
                        if *budget_bytes == 0 {
                            break;
                        }
                        cursor.move_entry(entry, collections, budget_bytes);
                    }
                });
                if *budget_bytes == 0 {
                    return false;
                }
                *budget_bytes = budget_bytes.saturating_sub(SLOT_BYTES);
                *cursor = CompactionCursor { slot: cursor.slot + 1, entry: 0, offset: 0, ..*cursor };
            }
            *cursor = CompactionCursor { store: cursor.store + 1, ..CompactionCursor::default() };
        }
        true
    }

    /// Moves a key's collection that search indexes share, and points the indexes' `shares` to the moved
    /// collection. Returns the size of the collection.
    pub fn relocate_shared(
        &mut self,
        database: DatabaseId,
        key: &[u8],
        shares: &mut [&mut SharedValue],
    ) -> u64 {
        let position = self.placement.of(key);
        let table = self.store(database).map(|store| &mut self.stores[store].table);
        let Some(collection) = table.and_then(|table| table.collection_of_key(position, key)) else {
            return 0;
        };
        // Only memory without another owner can move, so drop the shares first.
        shares.iter_mut().for_each(|share| share.0 = Repr::String(Bytes::new()));
        collection.contents_mut().relocate(MovedRange::ALL);
        shares.iter_mut().for_each(|share| share.0 = Repr::Collection(collection.clone()));
        collection.cost()
    }
}

impl CompactionCursor {
    /// Moves as much of the entry at this cursor as the budget allows, and advances the cursor.
    fn move_entry(
        &mut self,
        Entry { record, .. }: &mut Entry,
        collections: &mut Collections,
        budget_bytes: &mut u64,
    ) {
        let (range, mut bytes) = (MovedRange::new(self.offset, *budget_bytes), 0);
        *record = record.clone();
        if record.has_reference() {
            let collection = collections.get_mut(record.reference());
            // A clone shares the trees, so it moves only the packed rows or the trees' header.
            *collection = collection.clone();
            collection.contents_mut().relocate(range);
            bytes = collection.cost();
        }
        *budget_bytes = budget_bytes.saturating_sub(record.cost() + bytes.saturating_sub(range.start));
        (self.entry, self.offset) =
            if range.end < bytes { (self.entry, range.end) } else { (self.entry + 1, 0) };
    }
}
