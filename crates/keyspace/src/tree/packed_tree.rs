//! The writes of a tree whose leaves are packed. The reads are those of every `BTree`.

use super::BTree;
use super::leaf::Leaf;
use super::node::Child;
use super::packed_leaf::{Entry, Head, PackedLeaf};
use crate::compaction::MovedRange;
use std::sync::Arc;

/// An ordered sequence of byte strings, each with a head of the type `H`.
pub(crate) type PackedTree<H> = BTree<PackedLeaf<H>>;

impl<H: Head> PackedTree<H> {
    /// Inserts an element at `rank`, which must not be greater than the length.
    pub(crate) fn insert(&mut self, rank: usize, entry: Entry<'_, H>) {
        self.insert_with(rank, |leaf, index, bytes| {
            *bytes += entry.cost();
            leaf.insert(index, entry);
        });
    }

    /// Removes the element at `rank`, which must exist.
    pub(crate) fn remove(&mut self, rank: usize) {
        self.edit(rank, |leaf, index, bytes| *bytes -= leaf.remove(index..index + 1));
    }

    /// Removes and frees `count` elements from `rank` on, which must exist. For a few leaves' worth of
    /// elements, this is faster than `remove_range`.
    pub(crate) fn remove_few(&mut self, rank: usize, mut count: usize) {
        while count > 0 {
            self.edit(rank, |leaf, index, bytes| {
                let end = leaf.len().min(index + count);
                assert!(index < end, "an element is at its rank");
                *bytes -= leaf.remove(index..end);
                count -= end - index;
            });
        }
    }

    /// Replaces the element at `rank`, which must exist. The new element must have the same place in the
    /// order.
    pub(crate) fn replace(&mut self, rank: usize, entry: Entry<'_, H>) {
        self.edit(rank, |leaf, index, bytes| {
            *bytes = *bytes - leaf.get(index).cost() + entry.cost();
            leaf.replace(index, entry);
        });
    }

    /// Moves the nodes and long strings within the range to new allocations.
    pub(crate) fn relocate(&mut self, range: MovedRange) {
        self.relocate_with(range, |_, bytes, range| range.move_bytes(bytes));
    }

    /// Like `relocate`, but `move_long` moves each long string, and must keep the string's bytes.
    pub(crate) fn relocate_with(
        &mut self,
        range: MovedRange,
        mut move_long: impl FnMut(H, &mut Arc<[u8]>, MovedRange),
    ) {
        self.relocate_leaves(range, |leaf, range| leaf.relocate(range, &mut move_long));
    }
}

impl<'a, H: Head> FromIterator<Entry<'a, H>> for PackedTree<H> {
    fn from_iter<I: IntoIterator<Item = Entry<'a, H>>>(entries: I) -> Self {
        let mut builder = TreeBuilder::default();
        entries.into_iter().for_each(|entry| builder.push(entry));
        builder.finish()
    }
}

/// Builds a tree with full leaves from elements in their order, in linear time.
pub(crate) struct TreeBuilder<H: Head> {
    full: Vec<Child<PackedLeaf<H>>>,
    last: PackedLeaf<H>,
}

impl<H: Head> Default for TreeBuilder<H> {
    fn default() -> Self {
        Self { full: Vec::new(), last: PackedLeaf::default() }
    }
}

impl<H: Head> TreeBuilder<H> {
    /// Appends an element.
    #[inline(always)]
    pub(crate) fn push(&mut self, entry: Entry<'_, H>) {
        if !self.last.has_room_for(entry) {
            self.end_leaf();
        }
        self.last.push(entry);
    }

    /// Whether no element has been appended.
    pub(crate) fn is_empty(&self) -> bool {
        self.last.is_empty()
    }

    #[inline(never)]
    fn end_leaf(&mut self) {
        self.full.push(Child::leaf(self.last.take()));
    }

    /// The tree of the appended elements.
    pub(crate) fn finish(mut self) -> PackedTree<H> {
        if !self.is_empty() {
            self.end_leaf();
        }
        BTree { root: Child::root_of(self.full) }
    }
}

#[cfg(test)]
mod tests;
