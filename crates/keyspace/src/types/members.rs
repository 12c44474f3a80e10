//! Elements looked up by name and ordered by a keyed hash: set members, hash fields and sorted-set members.
//! The order is replicated state, so a scan cursor (a hash) is valid on every replica, and a random pick
//! gives the same result on each.

use crate::compaction::MovedRange;
use crate::position::MemberOrder;
use crate::prefetch::PREFETCH_BATCH_MAX;
use crate::tree::leaf::Leaf;
use crate::tree::{Entry, Head, PackedLeaf, PackedTree, TreeBuilder};
use base::database::CURSOR_STEP;
use base::sort::sort_by_prefix;
use std::cmp::Ordering;
use std::sync::Arc;

/// A scan returns a collection of up to this many elements in one step, whatever its COUNT. Redis does so for
/// listpacks, and applications rely on it.
pub(super) const SCANNED_AT_ONCE_MAX: usize = if cfg!(test) { 8 } else { 128 };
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

/// The head of an element that has a name. The key is the hash of that name.
pub(crate) trait Named: Head<Key = u64> {
    /// The name within an element's bytes.
    #[inline]
    fn name(bytes: &[u8]) -> &[u8] {
        bytes
    }
}

impl<'a, H: Named> Entry<'a, H> {
    #[inline]
    pub(crate) fn name(self) -> &'a [u8] {
        H::name(self.bytes)
    }
}

/// An element that a write of many elements sorts before it stores them.
pub(crate) trait NewElement<H>: Sized {
    /// The hash of the element's name.
    fn hash(&self) -> u64;
    /// The element's name.
    fn own_name(&self) -> &[u8];
    /// Lends the encoded element to `store`.
    fn encode(&self, store: impl FnOnce(Entry<'_, H>));

    /// Compares two elements in the order of a tree.
    #[inline]
    fn compare(&self, other: &impl NewElement<H>) -> Ordering {
        self.hash().cmp(&other.hash()).then_with(|| self.own_name().cmp(other.own_name()))
    }
}

impl<H: Named> NewElement<H> for Entry<'_, H> {
    fn hash(&self) -> u64 {
        self.key()
    }

    fn own_name(&self) -> &[u8] {
        self.name()
    }

    fn encode(&self, store: impl FnOnce(Entry<'_, H>)) {
        store(*self);
    }
}

/// Elements by name.
#[derive(Clone, Debug)]
pub(crate) struct Members<H: Named> {
    tree: PackedTree<H>,
    order: MemberOrder,
}

/// Looks up names in ascending order. A lookup continues in the leaf of the previous lookup, and searches the
/// tree only for a name beyond that leaf. So many lookups cost one pass, and few cost one search each.
pub(crate) struct Seeker<'a, H: Named> {
    tree: &'a PackedTree<H>,
    /// The leaf and index of the first element that isn't below the previous name; `None` at the tree's end.
    place: Option<(&'a PackedLeaf<H>, usize)>,
}

impl<'a, H: Named> Seeker<'a, H> {
    /// The element with this name, whose hash is `hash`.
    #[inline]
    pub(crate) fn find(&mut self, hash: u64, name: &[u8]) -> Option<Entry<'a, H>> {
        while let Some((leaf, index)) = &mut self.place {
            let leaf = *leaf;
            if leaf.key(leaf.len() - 1) >= hash {
                while leaf.key(*index) < hash {
                    *index += 1;
                }
                if leaf.key(*index) > hash {
                    return None;
                }
                let element = leaf.get(*index);
                let ordering = element.name().cmp(name);
                if ordering.is_ge() {
                    return ordering.is_eq().then_some(element);
                }
            }
            self.place = self.tree.leaf_of(self.tree.search(hash, |element| element.name() < name));
        }
        None
    }
}

impl<H: Named> Members<H> {
    pub(crate) fn new(order: MemberOrder) -> Self {
        Self { tree: PackedTree::default(), order }
    }

    /// The elements of a tree that is in this order.
    pub(crate) fn of_ordered(tree: PackedTree<H>, order: MemberOrder) -> Self {
        Self { tree, order }
    }

    /// The elements, in order.
    pub(crate) fn tree(&self) -> &PackedTree<H> {
        &self.tree
    }

    /// A seeker before the first element.
    pub(crate) fn seeker(&self) -> Seeker<'_, H> {
        Seeker { tree: &self.tree, place: self.tree.leaf_of(0) }
    }

    /// The hash by which `name` is ordered.
    pub(crate) fn hash(&self, name: &[u8]) -> u64 {
        self.order.of(name)
    }

    /// The rank and element for a name with this hash (`Ok`), or its insertion rank (`Err`).
    fn locate(&self, hash: u64, name: &[u8]) -> Result<(usize, Entry<'_, H>), usize> {
        match self.tree.search_last(hash, |element| element.name() <= name) {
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

    pub(crate) fn get(&self, name: &[u8]) -> Option<Entry<'_, H>> {
        Some(self.locate(self.hash(name), name).ok()?.1)
    }

    /// Inserts an element. If it replaces an element of the same name, returns what `read` takes from the
    /// old element.
    pub(crate) fn put<R>(
        &mut self,
        element: Entry<'_, H>,
        read: impl FnOnce(Entry<'_, H>) -> R,
    ) -> Option<R> {
        match self.locate(element.key(), element.name()) {
            Ok((rank, old)) => {
                let result = read(old);
                self.tree.replace(rank, element);
                Some(result)
            }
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
    pub(crate) fn put_all(&mut self, mut elements: Vec<impl NewElement<H>>) {
        sort_distinct(&mut elements);
        if self.tree.last().zip(elements.first()).is_none_or(|(last, first)| last.compare(first).is_lt()) {
            self.tree.append(merge(&PackedTree::default(), &elements));
        } else if self.prefers_pass(elements.len()) {
            self.tree = merge(&self.tree, &elements);
        } else {
            elements.iter().for_each(|element| element.encode(|entry| _ = self.put(entry, |_| ())));
        }
    }

    /// Adds an element, unless an element with that name exists.
    pub(crate) fn add(&mut self, element: Entry<'_, H>) {
        if let Err(rank) = self.locate(element.key(), element.name()) {
            self.tree.insert(rank, element);
        }
    }

    /// Removes the element with this name, and returns what `read` takes from that element.
    pub(crate) fn remove<R>(&mut self, name: &[u8], read: impl FnOnce(Entry<'_, H>) -> R) -> Option<R> {
        let (rank, old) = self.locate(self.hash(name), name).ok()?;
        let result = read(old);
        self.tree.remove(rank);
        Some(result)
    }

    /// Removes the first element with this hash that matches. Returns whether there was such an element.
    pub(crate) fn remove_hashed(&mut self, hash: u64, matches: impl Fn(Entry<'_, H>) -> bool) -> bool {
        let rank = self.find_hashed(hash, matches).map(|(rank, _)| rank);
        rank.map(|rank| self.tree.remove(rank)).is_some()
    }

    /// The first element with this hash that matches, and its rank.
    pub(crate) fn find_hashed(
        &self,
        hash: u64,
        matches: impl Fn(Entry<'_, H>) -> bool,
    ) -> Option<(usize, Entry<'_, H>)> {
        let first = self.tree.search(hash, |_| false);
        let collisions = self.tree.iter_from(first).take_while(|element| element.key() == hash);
        (first..).zip(collisions).find(|(_, element)| matches(*element))
    }

    /// Visits about `limit` elements from `cursor` on, and returns the next cursor. Elements that share a
    /// cursor value are visited together.
    pub(crate) fn scan(&self, cursor: u64, limit: usize, visit: impl FnMut(Entry<'_, H>)) -> Option<u64> {
        let from = first_hash_of(cursor);
        let start = self.tree.search(from, |_| false);
        let is_small = self.tree.len() <= SCANNED_AT_ONCE_MAX
            && self.tree.iter().all(|element| element.name().len() <= SCANNED_AT_ONCE_NAME_BYTES_MAX);
        let limit = if is_small { usize::MAX } else { limit };
        scan_page(self.tree.iter_from(start), limit, |element| element.key(), visit)
    }

    /// See `PackedTree::relocate`.
    pub(crate) fn relocate(&mut self, range: MovedRange) {
        self.tree.relocate(range);
    }

    /// See `PackedTree::relocate_with`.
    pub(crate) fn relocate_with(
        &mut self,
        range: MovedRange,
        move_long: impl FnMut(H, &mut Arc<[u8]>, MovedRange),
    ) {
        self.tree.relocate_with(range, move_long);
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

/// Sorts elements into the order of a tree, and keeps only the last element with each name.
pub(super) fn sort_distinct<H, E: NewElement<H>>(elements: &mut Vec<E>) {
    sort_by_prefix(elements, E::hash, |a, b| a.own_name().cmp(b.own_name()));
    dedup_to_last(elements, |a, b| a.compare(b).is_eq());
}

/// Keeps only the last of each run of equal elements.
pub(super) fn dedup_to_last<E>(elements: &mut Vec<E>, are_equal: impl Fn(&E, &E) -> bool) {
    elements.dedup_by(|later, kept| {
        let is_same = are_equal(later, kept);
        if is_same {
            std::mem::swap(later, kept);
        }
        is_same
    });
}

/// Merges a tree's elements with the sorted `new` elements. A new element replaces an old element of the same
/// name.
fn merge<H: Named>(old: &PackedTree<H>, new: &[impl NewElement<H>]) -> PackedTree<H> {
    let (mut merged, mut old) = (TreeBuilder::default(), old.iter().peekable());
    for element in new {
        while let Some(before) = old.next_if(|old| old.compare(element).is_lt()) {
            merged.push(before);
        }
        old.next_if(|old| old.compare(element).is_eq());
        element.encode(|entry| merged.push(entry));
    }
    old.for_each(|element| merged.push(element));
    merged.finish()
}

/// The hash at which a scan from `cursor` begins.
pub(super) fn first_hash_of(cursor: u64) -> u64 {
    cursor.saturating_mul(1 << DROPPED_BITS)
}

/// Visits about `limit` of these elements, which are in the order of their hashes, and returns the next
/// cursor.
pub(super) fn scan_page<E>(
    elements: impl Iterator<Item = E>,
    limit: usize,
    hash_of: impl Fn(&E) -> u64,
    mut visit: impl FnMut(E),
) -> Option<u64> {
    let (mut left, mut last) = (limit.max(1), None);
    for element in elements {
        // Only the last element of a page and its successors need a hash.
        if left <= 1 {
            let place = (hash_of(&element) >> DROPPED_BITS) / CURSOR_STEP * CURSOR_STEP;
            if left == 0 && last != Some(place) {
                return Some(place);
            }
            last = Some(place);
        }
        visit(element);
        left = left.saturating_sub(1);
    }
    None
}
