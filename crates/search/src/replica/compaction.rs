//! The compaction of a replica's indexes, in steps of a bounded size.
//!
//! The indexes share their documents' values with the keyspace, whose own compaction skips shared memory. So
//! this pass moves the shared values too.

use super::Indexes;
use crate::index::array::Id;
use keyspace::Keyspace;
use keyspace::compaction::MovedRange;

/// The cost of looking at one document, counted as bytes.
const DOCUMENT_BYTES: u64 = 256;

/// The place at which the compaction of a replica's indexes goes on.
#[derive(Clone, Copy, Debug, Default)]
pub struct CompactionCursor {
    index: usize,
    document: Id,
    /// The offset in the index's entries, in bytes of memory.
    offset: u64,
}

impl Indexes {
    /// Moves about `budget_bytes` from `cursor` on, and deducts the moved bytes from the budget. Returns
    /// whether the pass has ended.
    pub fn compact(
        &mut self,
        keyspace: &mut Keyspace,
        cursor: &mut CompactionCursor,
        budget_bytes: &mut u64,
    ) -> bool {
        self.follow(keyspace);
        while cursor.index < self.locals.len() {
            while cursor.document < self.locals[cursor.index].index.end() && *budget_bytes > 0 {
                let bytes = self.relocate_document(keyspace, *cursor).unwrap_or(0);
                *budget_bytes = budget_bytes.saturating_sub(DOCUMENT_BYTES + bytes);
                cursor.document.0 += 1;
            }
            if *budget_bytes == 0 {
                return false;
            }
            let mut range = MovedRange::new(cursor.offset, *budget_bytes);
            self.locals[cursor.index].index.relocate_entries(&mut range);
            cursor.offset = cursor.offset.saturating_add(std::mem::replace(budget_bytes, range.bytes_left()));
            if *budget_bytes == 0 {
                return false;
            }
            *cursor = CompactionCursor { index: cursor.index + 1, ..CompactionCursor::default() };
        }
        true
    }

    /// Moves the document at `cursor`, with its value, in all indexes that have it. Returns the value's size.
    fn relocate_document(&mut self, keyspace: &mut Keyspace, cursor: CompactionCursor) -> Option<u64> {
        let local = &self.locals[cursor.index];
        let (database, key) = (local.database, local.index.get(cursor.document)?.key.clone());
        let indexes = self.locals.iter_mut().filter(|it| it.database == database).map(|it| &mut it.index);
        let mut shares =
            Vec::from_iter(indexes.filter_map(|index| index.relocate_document(index.find(&key)?)));
        Some(keyspace.relocate_shared(database, &key, &mut shares))
    }
}
