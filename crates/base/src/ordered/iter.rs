//! The iterators of `OrdMap` and `OrdSet`.

use alloc::vec::{self, Vec};
use core::slice;

/// The entries of `front`, then those of each of `leaves`, and then those of `back`. `Flatten` can't begin
/// and end inside a leaf, as a range does.
#[derive(Clone, Debug)]
pub struct Entries<Leaves, Leaf> {
    pub(super) front: Leaf,
    pub(super) leaves: Leaves,
    pub(super) back: Leaf,
}

impl<Leaves, Leaf: Default> Entries<Leaves, Leaf> {
    pub(super) fn of(leaves: Leaves) -> Self {
        Self { front: Leaf::default(), leaves, back: Leaf::default() }
    }
}

impl<Leaves, Leaf> Iterator for Entries<Leaves, Leaf>
where
    Leaves: Iterator<Item: IntoIterator<IntoIter = Leaf>> + Unvisited,
    Leaf: ExactSizeIterator,
{
    type Item = Leaf::Item;

    #[inline]
    fn next(&mut self) -> Option<Leaf::Item> {
        if self.front.len() == 0 {
            let Some(leaf) = self.leaves.next() else { return self.back.next() };
            self.front = leaf.into_iter();
        }
        self.front.next()
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        let len = self.front.len() + self.leaves.count_entries() + self.back.len();
        (len, Some(len))
    }
}

impl<Leaves, Leaf> ExactSizeIterator for Entries<Leaves, Leaf> where Self: Iterator {}

impl<Leaves, Leaf> DoubleEndedIterator for Entries<Leaves, Leaf>
where
    Leaves: DoubleEndedIterator<Item: IntoIterator<IntoIter = Leaf>> + Unvisited,
    Leaf: ExactSizeIterator + DoubleEndedIterator,
{
    #[inline]
    fn next_back(&mut self) -> Option<Leaf::Item> {
        if self.back.len() == 0 {
            let Some(leaf) = self.leaves.next_back() else { return self.front.next_back() };
            self.back = leaf.into_iter();
        }
        self.back.next_back()
    }
}

/// An iterator over leaves.
pub trait Unvisited {
    /// The number of entries in the leaves that the iterator has yet to return.
    fn count_entries(&self) -> usize;
}

impl<T> Unvisited for slice::Iter<'_, Vec<T>> {
    fn count_entries(&self) -> usize {
        self.clone().map(Vec::len).sum()
    }
}

impl<T> Unvisited for slice::IterMut<'_, Vec<T>> {
    fn count_entries(&self) -> usize {
        self.as_slice().iter().count_entries()
    }
}

impl<T> Unvisited for vec::IntoIter<Vec<T>> {
    fn count_entries(&self) -> usize {
        self.as_slice().iter().count_entries()
    }
}

/// Turns each borrowed entry into a borrowed key and a borrowed value.
#[derive(Clone, Debug)]
pub struct Pairs<I>(pub(super) I);

/// A borrowed entry.
pub trait Pair {
    /// The entry's key and value, of which only the value may be mutable.
    type Split;

    /// Borrows the key and the value separately.
    fn split(self) -> Self::Split;
}

impl<'a, K, V> Pair for &'a (K, V) {
    type Split = (&'a K, &'a V);

    #[inline]
    fn split(self) -> Self::Split {
        (&self.0, &self.1)
    }
}

impl<'a, K, V> Pair for &'a mut (K, V) {
    type Split = (&'a K, &'a mut V);

    #[inline]
    fn split(self) -> Self::Split {
        (&self.0, &mut self.1)
    }
}

impl<I: Iterator<Item: Pair>> Iterator for Pairs<I> {
    type Item = <I::Item as Pair>::Split;

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        self.0.next().map(Pair::split)
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        self.0.size_hint()
    }
}

impl<I: ExactSizeIterator> ExactSizeIterator for Pairs<I> where Self: Iterator {}

impl<I: DoubleEndedIterator<Item: Pair>> DoubleEndedIterator for Pairs<I> {
    #[inline]
    fn next_back(&mut self) -> Option<Self::Item> {
        self.0.next_back().map(Pair::split)
    }
}

/// The keys of an iterator over entries.
#[derive(Clone, Debug)]
pub struct Keys<I>(pub(super) I);

impl<K, V, I: Iterator<Item = (K, V)>> Iterator for Keys<I> {
    type Item = K;

    #[inline]
    fn next(&mut self) -> Option<K> {
        self.0.next().map(|(key, _)| key)
    }

    fn size_hint(&self) -> (usize, Option<usize>) {
        self.0.size_hint()
    }
}

impl<I: ExactSizeIterator> ExactSizeIterator for Keys<I> where Self: Iterator {}

impl<K, V, I: DoubleEndedIterator<Item = (K, V)>> DoubleEndedIterator for Keys<I> {
    #[inline]
    fn next_back(&mut self) -> Option<K> {
        self.0.next_back().map(|(key, _)| key)
    }
}
