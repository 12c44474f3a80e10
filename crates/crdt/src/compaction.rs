//! Compaction moves the store's elements to new allocations, in steps of a bounded size. The allocator puts
//! the copies next to each other, which frees the pages that deletions have left nearly empty.

use crate::element::Elements;
use crate::store::Store;
use base::DatabaseId;

/// The position at which a store's compaction resumes.
#[derive(Clone, Copy, Debug, Default)]
pub struct CompactionCursor {
    database: DatabaseId,
    /// The hash of the next key.
    pub(crate) key: u64,
    pub(crate) part: PartCursor,
}

/// The next part of a key: the rank of its collection, and the hash of its name.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct PartCursor {
    pub(crate) collection: u8,
    /// Whether the collection's leaves have moved, so that only its long parts are left.
    pub(crate) is_past_leaves: bool,
    pub(crate) name: u64,
}

impl Store {
    /// Moves about `budget_bytes` of elements from `cursor` on, and deducts their size from the budget.
    /// Returns whether the pass has ended.
    pub fn compact(&mut self, cursor: &mut CompactionCursor, budget_bytes: &mut u64) -> bool {
        self.databases.range_mut(cursor.database..).all(|(id, database)| {
            if cursor.database != *id {
                *cursor = CompactionCursor { database: *id, ..CompactionCursor::default() };
            }
            database.relocate(cursor, budget_bytes)
        })
    }
}

/// Moves the elements of one part, and deducts their size from `budget_bytes`.
pub(crate) fn relocate_elements(elements: &mut Elements, budget_bytes: &mut u64) {
    if elements.spilled() {
        *elements = elements.drain(..).collect();
    }
    for element in elements {
        element.payload.relocate();
        *budget_bytes = budget_bytes.saturating_sub(element.payload.len() as u64);
    }
}
