//! The interface between a tree and its leaves, and the leaf that stores each element in a slot of a fixed
//! size.

use super::Element;
use crate::prefetch::prefetch_slice;
use std::fmt::Debug;
use std::ops::Range;

/// A search loads a whole leaf and an insertion shifts half of it, so the capacity of a leaf is limited by
/// bytes.
const LEAF_BYTES_MAX: usize = 1536;
/// The upper bound on a leaf's capacity, for small elements.
pub(super) const LEAF_ELEMENTS_MAX: usize = 64;
/// The lower bound on a leaf's capacity, for large elements.
const LEAF_ELEMENTS_MIN: usize = 16;

/// How full a node is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fill {
    /// The node is less than a quarter full, which only a root may stay.
    Under,
    /// The node can stay as it is.
    Enough,
    /// The node must be split.
    Over,
}

impl Fill {
    /// The fill of a node of this size, whose capacity is `size_max`.
    #[inline]
    pub(super) fn of(size: usize, size_max: usize) -> Self {
        match size {
            _ if size > size_max => Fill::Over,
            _ if size < size_max / 4 => Fill::Under,
            _ => Fill::Enough,
        }
    }
}

/// A run of a tree's elements.
pub trait Leaf: Clone + Debug + Default {
    /// See [`Element::Key`].
    type Key: Copy + Ord + Debug + Send + Sync;
    /// A borrowed element.
    type Item<'a>: Copy
    where
        Self: 'a;

    /// The number of elements.
    fn len(&self) -> usize;
    /// Whether the leaf has no elements.
    fn is_empty(&self) -> bool {
        self.len() == 0
    }
    /// The memory of the elements, which depends only on the elements.
    fn bytes(&self) -> u64;
    /// How full the leaf is.
    fn fill(&self) -> Fill;
    /// The key of the element at `index`.
    fn key(&self, index: usize) -> Self::Key;
    /// The element at `index`.
    fn get(&self, index: usize) -> Self::Item<'_>;
    /// The elements at these indexes.
    fn items(&self, indexes: Range<usize>) -> impl DoubleEndedIterator<Item = Self::Item<'_>>;
    /// The number of elements with a smaller key, or with an equal key and `is_before`.
    fn count_before<'a>(&'a self, key: Self::Key, is_before: impl Fn(Self::Item<'a>) -> bool) -> usize;
    /// Prefetches the leaf for a search.
    fn prefetch(&self);
    /// The index at which an overfull leaf is split, so that both parts are full enough. `changed` is the
    /// index of the element that has made the leaf overfull.
    fn split_index(&self, changed: Option<usize>) -> usize;
    /// Removes and returns the elements from `index` on.
    fn split_at(&mut self, index: usize) -> Self;
    /// Appends the elements of another leaf.
    fn join(&mut self, right: Self);
    /// The number of elements that freeing the leaf counts as, in the budget of lazy freeing.
    fn freed_count(&self) -> usize;
}

impl<T: Element> Leaf for Vec<T> {
    type Key = T::Key;
    type Item<'a>
        = &'a T
    where
        T: 'a;

    fn len(&self) -> usize {
        self.len()
    }

    fn bytes(&self) -> u64 {
        self.iter().map(T::bytes).sum()
    }

    fn fill(&self) -> Fill {
        Fill::of(self.len(), slots_max::<T>())
    }

    fn key(&self, index: usize) -> T::Key {
        self[index].key()
    }

    fn get(&self, index: usize) -> &T {
        &self[index]
    }

    fn items(&self, indexes: Range<usize>) -> impl DoubleEndedIterator<Item = &T> {
        self[indexes].iter()
    }

    #[inline]
    fn count_before<'a>(&'a self, key: T::Key, is_before: impl Fn(&'a T) -> bool) -> usize {
        count_before(self, T::key, key, |index| is_before(&self[index]))
    }

    fn prefetch(&self) {
        prefetch_slice(self);
    }

    fn split_index(&self, _: Option<usize>) -> usize {
        self.len() / 2
    }

    fn split_at(&mut self, index: usize) -> Self {
        let right = self.split_off(index);
        self.shrink_to_fit();
        right
    }

    fn join(&mut self, right: Self) {
        self.extend(right);
    }

    fn freed_count(&self) -> usize {
        self.len()
    }
}

/// The capacity of a leaf whose slots have the type `T`.
pub(super) const fn slots_max<T>() -> usize {
    match LEAF_BYTES_MAX / size_of::<T>() {
        ..LEAF_ELEMENTS_MIN => LEAF_ELEMENTS_MIN,
        LEAF_ELEMENTS_MAX.. => LEAF_ELEMENTS_MAX,
        fitting => fitting,
    }
}

/// The number of items with a smaller key, or with an equal key and an index for which `is_before` is true.
#[inline]
pub(super) fn count_before<E, K: Ord>(
    all: &[E],
    key_of: impl Fn(&E) -> K,
    key: K,
    is_before: impl Fn(usize) -> bool,
) -> usize {
    // A binary search on keys alone is branch-free, and usually at most one item has the key.
    let smaller = all.partition_point(|one| key_of(one) < key);
    let is_tie_before =
        |index: usize| all.get(index).is_some_and(|one| key_of(one) == key) && is_before(index);
    if !is_tie_before(smaller) {
        return smaller;
    }
    let (mut low, mut high, mut probe) = (smaller + 1, all.len(), smaller + 1);
    while low < high {
        if is_tie_before(probe) {
            low = probe + 1
        } else {
            high = probe
        }
        probe = low.midpoint(high);
    }
    low
}

/// Inserts an item. The vector grows in small steps, because there are many small collections.
pub(super) fn insert<T>(all: &mut Vec<T>, index: usize, new: T) {
    if all.len() == all.capacity() {
        all.reserve_exact((all.len() / 4).max(1));
    }
    all.insert(index, new);
}
