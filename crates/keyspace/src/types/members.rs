//! Elements looked up by name and ordered by a keyed hash: set members, hash fields and sorted-set members.
//! The order is replicated state, so a scan cursor (a hash) is valid on every replica, and a random pick
//! gives the same result on each.

use crate::compaction::MovedRange;
use crate::position::MemberOrder;
use crate::prefetch::PREFETCH_BATCH_MAX;
use crate::tree::{Element, Tree};
use base::database::CURSOR_STEP;
use std::cmp::Ordering;

/// A scan returns a collection of up to this many elements in one step, whatever its COUNT. Redis does so for
/// listpacks, and applications rely on it.
const SCANNED_AT_ONCE_MAX: usize = if cfg!(test) { 8 } else { 128 };
/// A collection with a longer name is scanned in pages, because Redis wouldn't store it as a listpack, and
/// applications rely on the paging.
const SCANNED_AT_ONCE_NAME_BYTES_MAX: usize = 64;

/// A cursor omits these low hash bits. That leaves 53 bits, which every client can represent.
const DROPPED_BITS: u32 = 10;

/// A collection with fewer elements isn't prefetched, because it stays in the processor's cache.
const PREFETCH_LEN_MIN: usize = 8192;
/// A longer name isn't prefetched, because hashing the name twice costs more than the cache miss.
const PREFETCH_NAME_BYTES_MAX: usize = 256;

/// One pass over a collection is cheaper than searches, if there is a search for every `PASS_RATIO` elements.
const PASS_RATIO: usize = 8;

/// An element with a name, whose key is the hash of that name.
pub(crate) trait Named: Element<Key = u64> {
    fn name(&self) -> &[u8];

    /// The order of elements in a tree.
    #[inline]
    fn compare(&self, other: &Self) -> Ordering {
        self.key().cmp(&other.key()).then_with(|| self.name().cmp(other.name()))
    }
}

/// Elements by name.
#[derive(Clone, Debug)]
pub(crate) struct Members<T: Named> {
    tree: Tree<T>,
    order: MemberOrder,
}

impl<T: Named> Members<T> {
    pub(crate) fn new(order: MemberOrder) -> Self {
        Self { tree: Tree::default(), order }
    }

    /// The elements, in order.
    pub(crate) fn tree(&self) -> &Tree<T> {
        &self.tree
    }

    /// The hash by which `name` is ordered.
    pub(crate) fn hash(&self, name: &[u8]) -> u64 {
        self.order.of(name)
    }

    /// The rank and element for a name with this hash (`Ok`), or its insertion rank (`Err`).
    fn locate(&self, hash: u64, name: &[u8]) -> Result<(usize, &T), usize> {
        match self.tree.search_last(hash, |element| (element.key(), element.name()) <= (hash, name)) {
            (count, Some(last)) if last.key() == hash && last.name() == name => Ok((count - 1, last)),
            (count, _) => Err(count),
        }
    }

    /// Prefetches for lookups of these names. Returns false, and does nothing, if the tree is too small to
    /// benefit.
    pub(crate) fn prefetch<'a>(&self, names: impl Iterator<Item = &'a [u8]>) -> bool {
        let is_large = self.tree.len() >= PREFETCH_LEN_MIN;
        if is_large {
            let short = names.take(PREFETCH_BATCH_MAX).filter(|name| name.len() <= PREFETCH_NAME_BYTES_MAX);
            self.tree.prefetch(short.map(|name| self.hash(name)));
        }
        is_large
    }

    pub(crate) fn get(&self, name: &[u8]) -> Option<&T> {
        Some(self.locate(self.hash(name), name).ok()?.1)
    }

    /// Inserts an element. Returns the old element of the same name, if there was one.
    pub(crate) fn put(&mut self, element: T) -> Option<T> {
        match self.locate(element.key(), element.name()) {
            Ok((rank, _)) => Some(self.tree.update(rank, |found| std::mem::replace(found, element))),
            Err(rank) => {
                self.tree.insert(rank, element);
                None
            }
        }
    }

    /// Whether one pass over all elements is cheaper than this many searches.
    pub(crate) fn prefers_pass(&self, searches: usize) -> bool {
        searches * PASS_RATIO >= self.tree.len()
    }

    /// Like `put` for each of `elements` in turn.
    pub(crate) fn put_all(&mut self, mut elements: Vec<T>) {
        // The sort is stable, so the last element with a name wins. It also merges sorted runs in linear
        // time.
        elements.sort_by(T::compare);
        elements.dedup_by(|later, kept| {
            let is_same = later.compare(kept).is_eq();
            if is_same {
                std::mem::swap(later, kept);
            }
            is_same
        });
        if self.tree.last().zip(elements.first()).is_none_or(|(last, first)| last.compare(first).is_lt()) {
            self.tree.append(Tree::from_ordered(elements.into_iter()));
        } else if self.prefers_pass(elements.len()) {
            self.tree = Tree::from_ordered(self.merged_with(elements).into_iter());
        } else {
            elements.into_iter().for_each(|element| drop(self.put(element)));
        }
    }

    /// Merges the tree's elements with the sorted `new` elements. A new element replaces an old element of
    /// the same name.
    fn merged_with(&self, new: Vec<T>) -> Vec<T> {
        let mut merged = Vec::with_capacity(self.tree.len() + new.len());
        let mut old = self.tree.iter().peekable();
        for element in new {
            while let Some(before) = old.next_if(|old| old.compare(&element).is_lt()) {
                merged.push(before.clone());
            }
            old.next_if(|old| old.compare(&element).is_eq());
            merged.push(element);
        }
        merged.extend(old.cloned());
        merged
    }

    /// Filters the sorted `candidates`. With `is_wanted`, keeps the candidates whose names are in this
    /// collection; without it, keeps the others.
    pub(crate) fn filter(&self, candidates: &mut Vec<&T>, is_wanted: bool) {
        if !self.prefers_pass(candidates.len()) {
            return candidates.retain(|one| self.locate(one.key(), one.name()).is_ok() == is_wanted);
        }
        let mut own = self.tree.iter().peekable();
        candidates.retain(|one| {
            while own.next_if(|own| own.compare(one).is_lt()).is_some() {}
            own.peek().is_some_and(|own| own.compare(one).is_eq()) == is_wanted
        });
    }

    /// Adds an element. Returns false if an element with that name exists.
    pub(crate) fn add(&mut self, element: T) -> bool {
        let Err(rank) = self.locate(element.key(), element.name()) else { return false };
        self.tree.insert(rank, element);
        true
    }

    pub(crate) fn remove(&mut self, name: &[u8]) -> Option<T> {
        let (rank, _) = self.locate(self.hash(name), name).ok()?;
        Some(self.tree.remove(rank))
    }

    /// Removes the first element with this hash that matches.
    pub(crate) fn remove_hashed(&mut self, hash: u64, matches: impl Fn(&T) -> bool) -> Option<T> {
        let (rank, _) = self.find_hashed(hash, matches)?;
        Some(self.tree.remove(rank))
    }

    /// The first element with this hash that matches, and its rank.
    pub(crate) fn find_hashed(&self, hash: u64, matches: impl Fn(&T) -> bool) -> Option<(usize, &T)> {
        let first = self.tree.search(hash, |element| element.key() < hash);
        let collisions = self.tree.iter_from(first).take_while(|element| element.key() == hash);
        (first..).zip(collisions).find(|(_, element)| matches(element))
    }

    /// Visits about `limit` elements from `cursor` on, and returns the next cursor. Elements that share a
    /// cursor value are visited together.
    pub(crate) fn scan(&self, cursor: u64, limit: usize, mut visit: impl FnMut(&T)) -> Option<u64> {
        let from = cursor.saturating_mul(1 << DROPPED_BITS);
        let start = self.tree.search(from, |element| element.key() < from);
        let is_small = self.tree.len() <= SCANNED_AT_ONCE_MAX
            && self.tree.iter().all(|element| element.name().len() <= SCANNED_AT_ONCE_NAME_BYTES_MAX);
        let mut left = if is_small { usize::MAX } else { limit.max(1) };
        let mut last = None;
        for element in self.tree.iter_from(start) {
            let place = (element.key() >> DROPPED_BITS) / CURSOR_STEP * CURSOR_STEP;
            if left == 0 && last != Some(place) {
                return Some(place);
            }
            visit(element);
            left = left.saturating_sub(1);
            last = Some(place);
        }
        None
    }

    pub(crate) fn relocate_with(&mut self, range: MovedRange, move_element: impl FnMut(&mut T, MovedRange)) {
        self.tree.relocate_with(range, move_element);
    }

    pub(crate) fn free_some(&mut self, limit: usize) -> bool {
        self.tree.free_some(limit)
    }

    pub(crate) fn check(&self) {
        self.tree.check(|a, b| (a.key(), a.name()) < (b.key(), b.name()));
        for element in self.tree.iter() {
            base::invariant!(
                "a member's key is the hash of its name",
                element.key() == self.hash(element.name())
            );
        }
    }
}
