//! The leaf of large lists, sets, hashes and sorted sets. An element is a *head* of a fixed size, such as a
//! hash or a score, and a byte string.
//!
//! | array | content |
//! |---|---|
//! | `slots` | for each element, its head and the offset in `inline` at which its string ends |
//! | `inline` | the short strings, back to back |
//! | `long` | pointers to the long strings, which the copies of a leaf share |
//!
//! A search compares the heads in `slots`, and reads only the strings whose keys are equal. Each array has
//! about the smallest allocation that fits, so a leaf that is half full wastes little memory.

use super::leaf::{Fill, Leaf, count_before};
use crate::compaction::MovedRange;
use crate::prefetch::prefetch_slice;
use std::fmt::Debug;
use std::mem::replace;
use std::ops::Range;
use std::sync::Arc;

/// The largest size of a leaf: its slots, its short strings, and `LONG_BYTES` for each long string. An
/// insertion shifts about half of these bytes, and a write to a shared leaf copies them all.
const LEAF_BYTES_MAX: usize = 2048;
/// The longest string that is stored in a leaf, unless the head's type sets a lower limit.
pub(crate) const INLINE_BYTES_MAX: usize = 160;
/// The bytes that a long string adds to the size of a leaf.
const LONG_BYTES: usize = size_of::<Arc<[u8]>>();
/// The reference counts in front of a long string.
const COUNTS_BYTES: usize = 2 * size_of::<usize>();
/// The flag in a slot's offset that marks a long string.
const LONG: u16 = 1 << 15;
/// Lazy freeing counts this many bytes of a leaf as one element, so that its budget frees no less memory for
/// short elements than for others.
const FREED_ELEMENT_BYTES: usize = 32;

/// The part of an element that has a fixed size.
pub(crate) trait Head: Copy + Debug + 'static {
    /// See [`Element::Key`](super::Element::Key).
    type Key: Copy + Ord + Debug + Send + Sync;

    /// The longest string that is stored in the leaf.
    const INLINE_BYTES_MAX: usize = INLINE_BYTES_MAX;
    /// Whether the memory of an element includes the allocation of a long string.
    const COUNTS_LONG: bool = true;

    /// The element's key.
    fn key(self) -> Self::Key;
}

/// A borrowed element.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Entry<'a, H> {
    pub(crate) head: H,
    pub(crate) bytes: &'a [u8],
    /// The allocation of `bytes`, if a leaf can share that allocation instead of copying it.
    shared: Option<&'a Arc<[u8]>>,
}

impl<'a, H: Head> Entry<'a, H> {
    /// An element whose bytes a leaf must copy.
    #[inline]
    pub(crate) fn new(head: H, bytes: &'a [u8]) -> Self {
        Self { head, bytes, shared: None }
    }

    /// An element whose bytes a leaf shares if they are long.
    #[inline]
    pub(crate) fn shared(head: H, bytes: &'a Arc<[u8]>) -> Self {
        Self { head, bytes, shared: Some(bytes) }
    }

    /// An element with the same bytes and another head.
    pub(crate) fn with_head<G>(self, head: G) -> Entry<'a, G> {
        Entry { head, bytes: self.bytes, shared: self.shared }
    }

    #[inline]
    pub(crate) fn key(self) -> H::Key {
        self.head.key()
    }

    /// The element's memory, which depends only on the length of its string.
    #[inline]
    pub(crate) fn cost(self) -> u64 {
        let length = self.bytes.len();
        if self.is_long() { slot_cost::<H>(0) + long_cost::<H>(length) } else { slot_cost::<H>(length) }
    }

    /// The bytes that the element adds to the size of a leaf.
    #[inline]
    fn leaf_bytes(self) -> usize {
        size_of::<Slot<H>>() + if self.is_long() { LONG_BYTES } else { self.bytes.len() }
    }

    #[inline]
    fn is_long(self) -> bool {
        self.bytes.len() > H::INLINE_BYTES_MAX
    }

    fn to_shared(self) -> Arc<[u8]> {
        self.shared.map_or_else(|| self.bytes.into(), Arc::clone)
    }
}

/// An element's head, and the end of its string. The slot has no padding.
#[derive(Clone, Copy, Debug)]
#[repr(C, packed(2))]
struct Slot<H: Copy> {
    head: H,
    /// The offset in `inline` at which the next element's string begins, and the flag `LONG`.
    end: u16,
}

impl<H: Head> Slot<H> {
    #[inline]
    fn end(self) -> usize {
        usize::from(self.end & !LONG)
    }

    #[inline]
    fn is_long(self) -> bool {
        self.end & LONG != 0
    }
}

/// A run of elements whose heads have the type `H`.
#[derive(Clone, Debug)]
pub(crate) struct PackedLeaf<H: Head> {
    slots: Vec<Slot<H>>,
    inline: Vec<u8>,
    long: Vec<Arc<[u8]>>,
}

impl<H: Head> Default for PackedLeaf<H> {
    fn default() -> Self {
        Self { slots: Vec::new(), inline: Vec::new(), long: Vec::new() }
    }
}

impl<H: Head> PackedLeaf<H> {
    /// Whether the leaf can take this element without becoming overfull.
    #[inline]
    pub(super) fn has_room_for(&self, entry: Entry<'_, H>) -> bool {
        self.size() + entry.leaf_bytes() <= LEAF_BYTES_MAX
    }

    /// Appends an element. The arrays may get much spare capacity, which `take` leaves behind.
    #[inline]
    pub(super) fn push(&mut self, entry: Entry<'_, H>) {
        let flag = if entry.is_long() {
            self.long.push(entry.to_shared());
            LONG
        } else {
            self.inline.extend_from_slice(entry.bytes);
            0
        };
        self.slots.push(Slot { head: entry.head, end: self.inline.len() as u16 | flag });
    }

    /// Moves all elements to a new leaf without spare capacity.
    pub(super) fn take(&mut self) -> Self {
        self.take_from(0, 0, 0)
    }

    /// Moves the three arrays from these indexes on to a new leaf without spare capacity.
    fn take_from(&mut self, slot: usize, inline: usize, long: usize) -> Self {
        let moved = Self {
            slots: copy_of(&self.slots[slot..]),
            inline: copy_of(&self.inline[inline..]),
            long: self.long.split_off(long),
        };
        self.slots.truncate(slot);
        self.inline.truncate(inline);
        moved
    }

    /// Inserts an element at `index`.
    pub(super) fn insert(&mut self, index: usize, entry: Entry<'_, H>) {
        let start = self.start(index);
        let (flag, inline) = if entry.is_long() {
            let long_index = self.long_before(index);
            reserve(&mut self.long, 1);
            self.long.insert(long_index, entry.to_shared());
            (LONG, &[][..])
        } else {
            (0, entry.bytes)
        };
        self.splice(start..start, inline, index);
        reserve(&mut self.slots, 1);
        self.slots.insert(index, Slot { head: entry.head, end: (start + inline.len()) as u16 | flag });
    }

    /// Removes the elements at these indexes, and returns their memory.
    pub(super) fn remove(&mut self, indexes: Range<usize>) -> u64 {
        let inline = self.start(indexes.start)..self.start(indexes.end);
        let long = self.long_before(indexes.start)..self.long_before(indexes.end);
        let cost = self.cost(indexes.clone(), long.clone());
        if !long.is_empty() {
            self.long.drain(long);
            trim(&mut self.long);
        }
        self.slots.drain(indexes.clone());
        trim(&mut self.slots);
        self.splice(inline, &[], indexes.start);
        cost
    }

    /// Replaces the element at `index`.
    pub(super) fn replace(&mut self, index: usize, entry: Entry<'_, H>) {
        let (start, slot) = (self.start(index), self.slots[index]);
        if slot.is_long() != entry.is_long() {
            self.remove(index..index + 1);
            self.insert(index, entry);
        } else if slot.is_long() {
            let long_index = self.long_before(index);
            self.long[long_index] = entry.to_shared();
            self.slots[index].head = entry.head;
        } else {
            self.splice(start..slot.end(), entry.bytes, index);
            self.slots[index].head = entry.head;
        }
    }

    /// Calls `move_long` for each long string within the range.
    pub(super) fn relocate(
        &mut self,
        mut range: MovedRange,
        mut move_long: impl FnMut(H, &mut Arc<[u8]>, MovedRange),
    ) {
        let (mut start, mut long) = (0, self.long.iter_mut());
        for slot in self.slots.iter().copied() {
            let cost = slot_cost::<H>(slot.end() - replace(&mut start, slot.end()));
            let long = slot.is_long().then(|| long.next()).flatten();
            let part = range.next_part(cost + long.as_ref().map_or(0, |long| long_cost::<H>(long.len())));
            if let Some((long, part)) = long.zip(part) {
                move_long(slot.head, long, part);
            }
        }
    }

    /// Replaces a range of `inline`, and corrects the offsets in the slots from `first_moved` on.
    #[inline]
    fn splice(&mut self, old: Range<usize>, new: &[u8], first_moved: usize) {
        let (length, end) = (self.inline.len(), old.start + new.len());
        if end > old.end {
            reserve(&mut self.inline, end - old.end);
            self.inline.extend_from_slice(&new[old.len()..]);
        }
        if end != old.end {
            self.inline.copy_within(old.end..length, end);
            shift(&mut self.slots[first_moved..], (end as u16).wrapping_sub(old.end as u16));
        }
        if end < old.end {
            self.inline.truncate(length - (old.end - end));
            trim(&mut self.inline);
        }
        self.inline[old.start..end].copy_from_slice(new);
    }

    /// The memory of the elements at these `indexes`, whose long strings are at the indexes `long`.
    #[inline]
    fn cost(&self, indexes: Range<usize>, long: Range<usize>) -> u64 {
        let mut start = self.start(indexes.start);
        let lengths = self.slots[indexes].iter().map(|slot| slot.end() - replace(&mut start, slot.end()));
        let long = self.long[long].iter().map(|long| long_cost::<H>(long.len()));
        lengths.map(slot_cost::<H>).sum::<u64>() + long.sum::<u64>()
    }

    /// The element at `index`. If its string is long, `long` must return that string.
    #[inline(always)]
    fn entry<'a>(&'a self, index: usize, long: impl FnOnce() -> Option<&'a Arc<[u8]>>) -> Entry<'a, H> {
        let slot = self.slots[index];
        if slot.is_long() {
            return Entry::shared(slot.head, long().expect("a marked slot has a long string"));
        }
        Entry::new(slot.head, &self.inline[self.start(index)..slot.end()])
    }

    /// The offset in `inline` at which the string of the element at `index` begins.
    #[inline]
    fn start(&self, index: usize) -> usize {
        index.checked_sub(1).map_or(0, |before| self.slots[before].end())
    }

    /// The number of long strings before the element at `index`.
    fn long_before(&self, index: usize) -> usize {
        match self.long.len() {
            0 => 0,
            count if count == self.slots.len() => index,
            _ => self.slots[..index].iter().filter(|slot| slot.is_long()).count(),
        }
    }

    /// The size that `LEAF_BYTES_MAX` limits.
    #[inline]
    fn size(&self) -> usize {
        size_of_val(&self.slots[..]) + self.inline.len() + self.long.len() * LONG_BYTES
    }

    /// The memory that the allocator gives to the leaf's arrays and long strings.
    #[cfg(test)]
    pub(super) fn allocated_bytes(&self) -> usize {
        let arrays = [
            self.slots.capacity() * size_of::<Slot<H>>(),
            self.inline.capacity(),
            self.long.capacity() * LONG_BYTES,
        ];
        arrays.into_iter().chain(self.long.iter().map(|long| COUNTS_BYTES + long.len())).map(size_class).sum()
    }
}

impl<H: Head> Leaf for PackedLeaf<H> {
    type Key = H::Key;
    type Item<'a> = Entry<'a, H>;

    #[inline]
    fn len(&self) -> usize {
        self.slots.len()
    }

    fn bytes(&self) -> u64 {
        self.cost(0..self.len(), 0..self.long.len())
    }

    #[inline]
    fn fill(&self) -> Fill {
        Fill::of(self.size(), LEAF_BYTES_MAX)
    }

    #[inline]
    fn key(&self, index: usize) -> H::Key {
        self.slots[index].head.key()
    }

    #[inline(always)]
    fn get(&self, index: usize) -> Entry<'_, H> {
        self.entry(index, || self.long.get(self.long_before(index)))
    }

    #[inline]
    fn items(&self, indexes: Range<usize>) -> impl DoubleEndedIterator<Item = Entry<'_, H>> {
        let long = self.long[self.long_before(indexes.start)..self.long_before(indexes.end)].iter();
        Entries { leaf: self, indexes, long }
    }

    #[inline]
    fn count_before<'a>(&'a self, key: H::Key, is_before: impl Fn(Entry<'a, H>) -> bool) -> usize {
        count_before(&self.slots, |slot| slot.head.key(), key, |index| is_before(self.get(index)))
    }

    #[inline]
    fn prefetch(&self) {
        prefetch_slice(&self.slots);
        prefetch_slice(&self.inline);
        prefetch_slice(&self.long);
    }

    /// A leaf that grows at one end will probably go on growing there, so that end gets as few elements as
    /// possible. Any other leaf is split in the middle.
    fn split_index(&self, changed: Option<usize>) -> usize {
        let sizes = self.items(0..self.len()).map(Entry::leaf_bytes);
        match changed {
            Some(0) => count_to_reach(sizes, LEAF_BYTES_MAX / 4),
            Some(last) if last + 1 == self.len() => {
                self.len() - count_to_reach(sizes.rev(), LEAF_BYTES_MAX / 4)
            }
            _ => count_to_reach(sizes, self.size() / 2),
        }
    }

    fn split_at(&mut self, index: usize) -> Self {
        let (start, long_index) = (self.start(index), self.long_before(index));
        let mut right = self.take_from(index, start, long_index);
        shift(&mut right.slots, (start as u16).wrapping_neg());
        *self = self.take();
        right
    }

    fn join(&mut self, mut right: Self) {
        shift(&mut right.slots, self.inline.len() as u16);
        append(&mut self.slots, right.slots);
        append(&mut self.inline, right.inline);
        append(&mut self.long, right.long);
    }

    fn freed_count(&self) -> usize {
        self.size().div_ceil(FREED_ELEMENT_BYTES).max(self.long.len())
    }
}

/// An iterator over a run of a leaf's elements.
struct Entries<'a, H: Head> {
    leaf: &'a PackedLeaf<H>,
    indexes: Range<usize>,
    /// The long strings of the elements at `indexes`.
    long: std::slice::Iter<'a, Arc<[u8]>>,
}

impl<'a, H: Head> Iterator for Entries<'a, H> {
    type Item = Entry<'a, H>;

    #[inline(always)]
    fn next(&mut self) -> Option<Entry<'a, H>> {
        Some(self.leaf.entry(self.indexes.next()?, || self.long.next()))
    }
}

impl<'a, H: Head> DoubleEndedIterator for Entries<'a, H> {
    #[inline(always)]
    fn next_back(&mut self) -> Option<Entry<'a, H>> {
        Some(self.leaf.entry(self.indexes.next_back()?, || self.long.next_back()))
    }
}

/// The memory that is charged for a slot and a short string of this length. The bytes in a leaf count one and
/// a half times, which covers the spare capacity and the nodes of a tree even after many removals.
#[inline]
pub(crate) fn slot_cost<H: Head>(length: usize) -> u64 {
    ((size_of::<Slot<H>>() + length) as u64 * 3).div_ceil(2)
}

/// The memory that is charged for a long string of this length, and for the pointer to that string.
#[inline]
fn long_cost<H: Head>(length: usize) -> u64 {
    (LONG_BYTES * 3 / 2 + if H::COUNTS_LONG { size_class(COUNTS_BYTES + length) } else { 0 }) as u64
}

/// The memory of an allocation of this many bytes. The allocator, mimalloc, has four size classes for each
/// doubling, and the pages at the end of a large allocation take no memory until they are written.
#[inline]
pub(crate) fn size_class(bytes: usize) -> usize {
    let step = (bytes.next_power_of_two() / 8).clamp(16, 4096);
    (bytes + step - 1) & !(step - 1)
}

/// Adds `distance`, which may have wrapped around, to the offsets in these slots.
#[inline]
fn shift<H: Head>(slots: &mut [Slot<H>], distance: u16) {
    slots.iter_mut().for_each(|slot| slot.end = slot.end.wrapping_add(distance));
}

/// The number of leading sizes that add up to at least `total`.
fn count_to_reach(sizes: impl Iterator<Item = usize>, total: usize) -> usize {
    let mut sum = 0;
    sizes
        .take_while(|size| {
            let before = sum;
            sum += size;
            before < total
        })
        .count()
}

/// The capacity of the smallest allocation that holds `count` items.
#[inline]
fn capacity_for<T>(count: usize) -> usize {
    size_class(count * size_of::<T>()) / size_of::<T>()
}

/// Makes room for `more` items, in the smallest allocation that holds them.
#[inline]
fn reserve<T>(all: &mut Vec<T>, more: usize) {
    if all.len() + more > all.capacity() {
        all.reserve_exact(capacity_for::<T>(all.len() + more) - all.len());
    }
}

/// Moves the items to a smaller allocation, once that allocation has some room to spare. `Vec::shrink_to`
/// wouldn't do, because the allocator keeps an allocation that shrinks by less than half.
#[inline]
fn trim<T>(all: &mut Vec<T>) {
    let capacity = capacity_for::<T>(all.len() + all.len() / 16);
    if capacity < all.capacity() {
        let mut smaller = Vec::with_capacity(capacity);
        smaller.append(all);
        *all = smaller;
    }
}

/// Copies items to the smallest allocation that holds them.
fn copy_of<T: Copy>(all: &[T]) -> Vec<T> {
    let mut copy = Vec::with_capacity(capacity_for::<T>(all.len()));
    copy.extend_from_slice(all);
    copy
}

fn append<T>(all: &mut Vec<T>, mut more: Vec<T>) {
    reserve(all, more.len());
    all.append(&mut more);
}
