//! A persistent counted B+tree, used for lists, sets, hashes, sorted sets, streams and search indexes.
//!
//! Elements are found by rank or by a monotone predicate. Inner nodes store the number of elements and bytes
//! below each child. Cloning takes constant time: clones share their nodes, and a write copies the shared
//! nodes on its path. So a snapshot pays only for the parts of a collection that change.
//!
//! `BTree` is generic over its leaves. A `Tree` stores each element in a slot of a fixed size, and a
//! `PackedTree` stores byte strings back to back.
//!
//! The shape of a tree depends on its history and differs between replicas. Nothing that replicas compare may
//! depend on it.

use crate::compaction::MovedRange;
use leaf::{Fill, Leaf};
use node::Child;
use std::fmt::Debug;

/// The interface of a leaf, and the leaf with slots of a fixed size.
pub mod leaf;
/// Nodes, with splitting and merging.
mod node;
/// The leaf that stores byte strings back to back.
mod packed_leaf;
/// The operations of a tree with packed leaves.
mod packed_tree;

pub(crate) use packed_leaf::{Entry, Head, INLINE_BYTES_MAX, PackedLeaf, size_class, slot_cost};
pub(crate) use packed_tree::{PackedTree, TreeBuilder};

#[cfg(test)]
pub(crate) use node::visited;

/// From this many elements on, a write builds whole nodes instead of inserting elements one by one. The limit
/// is small in tests, so that they often take that path.
pub(crate) const BULK_MIN: usize = if cfg!(test) { 4 } else { 64 };

/// An element of a tree.
pub trait Element: Clone + Debug {
    /// A prefix of the sort order, cached for every child so that a search rarely descends to compare. Keys
    /// never decrease within a tree; elements with equal keys may be ordered by further data.
    type Key: Copy + Ord + Debug + Send + Sync;

    /// The key.
    fn key(&self) -> Self::Key;
    /// The element's memory, including its slot in a node. Must depend only on the element.
    fn bytes(&self) -> u64;
    /// Moves the element's own allocations within the range, for [compaction](crate::compaction).
    fn relocate(&mut self, _range: MovedRange) {}
}

/// The memory charged for an element's slot, including its share of node overhead. Independent of how full
/// the nodes are.
pub const fn slot_bytes<T>() -> u64 {
    let size = size_of::<T>() as u64;
    size + size / 4 + 2
}

/// An ordered sequence of elements, in leaves of the type `L`.
#[derive(Clone, Debug)]
pub struct BTree<L: Leaf> {
    root: Option<Child<L>>,
}

/// An ordered sequence of elements that have a fixed size.
pub type Tree<T> = BTree<Vec<T>>;

impl<L: Leaf> Default for BTree<L> {
    fn default() -> Self {
        Self { root: None }
    }
}

impl<T: Element> Tree<T> {
    /// A tree of these elements in their order, built in linear time.
    pub fn from_ordered(elements: impl ExactSizeIterator<Item = T>) -> Self {
        Self { root: Child::root_of(node::group(elements, leaf::slots_max::<T>(), Child::leaf)) }
    }

    /// Moves the nodes and elements within the range to new allocations.
    pub fn relocate(&mut self, range: MovedRange) {
        self.relocate_leaves(range, |elements, mut range| {
            for element in elements {
                range.next_part(element.bytes()).into_iter().for_each(|part| element.relocate(part));
            }
        });
    }

    /// Inserts an element at `rank`, which may equal the length.
    ///
    /// # Panics
    /// If `rank` is greater than the length.
    pub fn insert(&mut self, rank: usize, element: T) {
        self.insert_with(rank, |elements, index, bytes| {
            *bytes += element.bytes();
            leaf::insert(elements, index, element);
        });
    }

    /// Appends an element.
    pub fn push(&mut self, element: T) {
        self.insert(self.len(), element);
    }

    /// Removes the element at `rank`.
    ///
    /// # Panics
    /// If there is none.
    pub fn remove(&mut self, rank: usize) -> T {
        self.edit(rank, |elements, index, bytes| {
            let removed = elements.remove(index);
            *bytes -= removed.bytes();
            if elements.len() * 2 < elements.capacity() {
                elements.shrink_to(elements.len() + elements.len() / 4);
            }
            removed
        })
    }

    /// Changes the element at `rank` in place. Its order must not change.
    ///
    /// # Panics
    /// If there is none.
    pub fn update<R>(&mut self, rank: usize, change: impl FnOnce(&mut T) -> R) -> R {
        self.edit(rank, |elements, index, bytes| {
            let element = &mut elements[index];
            *bytes -= element.bytes();
            let result = change(element);
            *bytes += element.bytes();
            result
        })
    }
}

impl<L: Leaf> BTree<L> {
    /// The number of elements.
    #[inline]
    pub fn len(&self) -> usize {
        self.root.as_ref().map_or(0, Child::len)
    }

    /// Whether the tree is empty.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.root.is_none()
    }

    /// The total memory of the elements.
    #[inline]
    pub fn bytes(&self) -> u64 {
        self.root.as_ref().map_or(0, Child::bytes)
    }

    /// The element at `rank`.
    pub fn get(&self, rank: usize) -> Option<L::Item<'_>> {
        self.leaf_of(rank).map(|(leaf, index)| leaf.get(index))
    }

    /// Moves the nodes within the range to new allocations. `move_elements` moves the allocations of a leaf's
    /// elements, and must keep their keys and sizes.
    fn relocate_leaves(&mut self, range: MovedRange, mut move_elements: impl FnMut(&mut L, MovedRange)) {
        if let Some(root) = &mut self.root {
            root.relocate(range, &mut move_elements);
        }
    }

    /// The first element.
    pub fn first(&self) -> Option<L::Item<'_>> {
        self.get(0)
    }

    /// The last element.
    pub fn last(&self) -> Option<L::Item<'_>> {
        self.get(self.len().checked_sub(1)?)
    }

    /// The number of elements whose key is below `key`, plus the leading elements with that key for which
    /// `is_before` is true. `is_before` is only called for elements with that key, and must be monotone.
    pub fn search<'a>(&'a self, key: L::Key, is_before: impl Fn(L::Item<'a>) -> bool) -> usize {
        self.search_last(key, is_before).0
    }

    /// Like `search`, and also returns the last of the counted elements.
    pub fn search_last<'a>(
        &'a self,
        key: L::Key,
        is_before: impl Fn(L::Item<'a>) -> bool,
    ) -> (usize, Option<L::Item<'a>>) {
        self.root.as_ref().map_or((0, None), |root| root.search(key, &is_before))
    }

    /// Prefetches the search paths of the first few of these keys, so that their cache misses overlap.
    pub(crate) fn prefetch(&self, keys: impl Iterator<Item = L::Key>) {
        if let Some(root) = &self.root {
            root.prefetch(keys);
        }
    }

    /// The leaf that holds the element at `rank`, and the element's index in that leaf.
    pub(crate) fn leaf_of(&self, rank: usize) -> Option<(&L, usize)> {
        self.root.as_ref().filter(|root| rank < root.len()).map(|root| root.leaf_of(rank))
    }

    /// The elements from `rank` on, in order.
    pub fn iter_from(&self, mut rank: usize) -> impl Iterator<Item = L::Item<'_>> {
        std::iter::from_fn(move || {
            let (leaf, index) = self.leaf_of(rank)?;
            rank += leaf.len() - index;
            Some(leaf.items(index..leaf.len()))
        })
        .flatten()
    }

    /// The elements from `rank` back to the first.
    pub(crate) fn iter_back_from(&self, rank: usize) -> impl Iterator<Item = L::Item<'_>> {
        let mut rank = Some(rank);
        std::iter::from_fn(move || {
            let at = rank?;
            let (leaf, index) = self.leaf_of(at)?;
            rank = at.checked_sub(index + 1);
            Some(leaf.items(0..index + 1).rev())
        })
        .flatten()
    }

    /// All elements, in order.
    pub fn iter(&self) -> impl Iterator<Item = L::Item<'_>> {
        self.iter_from(0)
    }

    /// Inserts an element at `rank`, which may equal the length. `insert` gets the arguments of `edit`.
    fn insert_with(&mut self, rank: usize, insert: impl FnOnce(&mut L, usize, &mut u64)) {
        assert!(rank <= self.len(), "the insertion rank is within the tree");
        if self.root.is_some() {
            return self.edit(rank, insert);
        }
        let mut leaf = L::default();
        insert(&mut leaf, 0, &mut 0);
        self.root = Some(Child::leaf(leaf));
    }

    /// Inserts, changes or removes elements at `rank`, and rebalances the tree. `change` gets the leaf, the
    /// index in that leaf, and the memory of the leaf's elements, which `change` must keep up to date.
    fn edit<R>(&mut self, rank: usize, change: impl FnOnce(&mut L, usize, &mut u64) -> R) -> R {
        let root = self.root.as_mut().expect("an element is at its rank");
        let (result, fill) = root.edit(rank, change);
        match fill {
            Fill::Enough => {}
            Fill::Under => self.shrink(),
            Fill::Over => {
                let right = root.split_overfull(Some(rank));
                self.grow(right);
            }
        }
        result
    }

    /// Removes and returns the elements from `rank` on.
    pub(crate) fn split_off(&mut self, rank: usize) -> Self {
        if rank >= self.len() {
            return Self::default();
        }
        if rank == 0 {
            return std::mem::take(self);
        }
        let root = self.root.take().expect("it has elements");
        let (left, right) = root.split(rank);
        *self = left;
        right
    }

    /// Appends all elements of another tree.
    pub(crate) fn append(&mut self, other: Self) {
        let (Some(left), Some(right)) = (&mut self.root, &other.root) else {
            if self.root.is_none() {
                *self = other;
            }
            return;
        };
        let (height, other_height) = (left.height(), right.height());
        if height >= other_height {
            if let Some(more) = left.append(height, other.root.expect("it was there"), other_height) {
                self.grow(more);
            }
        } else {
            let mut right = other;
            let left = self.root.take().expect("it was there");
            let root = right.root.as_mut().expect("it was there");
            if let Some(more) = root.prepend(other_height, left, height) {
                let left = right.root.take().expect("it was there");
                right.root = Some(Child::inner(vec![left, more]));
            }
            *self = right;
        }
        self.shrink();
    }

    /// Removes and returns up to `count` elements from `rank` on.
    pub(crate) fn remove_range(&mut self, rank: usize, count: usize) -> Self {
        let mut removed = self.split_off(rank);
        if count < removed.len() {
            self.append(removed.split_off(count));
        }
        removed
    }

    /// Frees about `limit` elements of a discarded tree; shared nodes are only released. Returns whether any
    /// are left.
    pub(crate) fn free_some(&mut self, limit: usize) -> bool {
        let mut freed = 0;
        while freed < limit
            && let Some(root) = &mut self.root
        {
            match root.free_last_leaf() {
                Some(count) => freed += count,
                None => {
                    freed += 1;
                    self.root = None;
                }
            }
        }
        self.root.is_some()
    }

    /// Whether the root is shared with another tree.
    pub(crate) fn is_shared(&self) -> bool {
        self.root.as_ref().is_some_and(Child::is_shared)
    }

    fn grow(&mut self, right: Child<L>) {
        let left = self.root.take().expect("a tree that splits has a root");
        self.root = Some(Child::inner(vec![left, right]));
    }

    /// Removes an empty root, and replaces a root that has one child with that child.
    fn shrink(&mut self) {
        while let Some(root) = &self.root {
            if root.len() == 0 {
                self.root = None;
            } else if let Some(only) = root.only_child() {
                self.root = Some(only);
            } else {
                break;
            }
        }
    }

    /// Panics if the structure or a cached total is wrong, or if `is_ordered` fails for adjacent elements.
    pub(crate) fn check<'a>(&'a self, is_ordered: impl Fn(L::Item<'a>, L::Item<'a>) -> bool) {
        if let Some(root) = &self.root {
            root.check(true);
        }
        let mut before = None;
        for element in self.iter() {
            base::invariant!(
                "elements are in order",
                before.is_none_or(|before| is_ordered(before, element))
            );
            before = Some(element);
        }
    }
}

#[cfg(test)]
mod tests;
