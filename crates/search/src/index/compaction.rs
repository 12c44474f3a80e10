//! Moves an index's documents and entries to new allocations, for [`keyspace::compaction`].
//!
//! Vectors aren't moved, because new vectors fill the free places of their blocks.

use super::array::Id;
use super::{FieldIndex, Index};
use keyspace::SharedValue;
use keyspace::compaction::{MovedRange, move_node};

impl Index {
    /// Moves a document, unless a fork or the backlog shares it. Returns the document's reference to its
    /// key's value.
    pub(crate) fn relocate_document(&mut self, id: Id) -> Option<&mut SharedValue> {
        Some(&mut move_node(self.documents.values.get_mut(id)?)?.content)
    }

    /// Moves the entries within `range`, and advances `range` past all entries.
    pub(crate) fn relocate_entries(&mut self, range: &mut MovedRange) {
        self.by_key_hash.relocate(range);
        self.by_deadline.relocate(range);
        self.words.relocate(range);
        self.stems.relocate(range);
        for field in &mut self.fields {
            match field {
                FieldIndex::None | FieldIndex::Vectors(_) => {}
                FieldIndex::Tags(tags) => tags.relocate(range),
                FieldIndex::Numbers(numbers) => numbers.relocate(range),
            }
        }
    }
}
