//! `PartMap`: the named parts of one collection with their elements, ordered by the hashes of their names.
//!
//! A short part is a *row* of bytes in a *leaf*, so it needs no allocation and no pointer. Its elements are
//! packed (`packed_elements`), and are unpacked for each use. A long part keeps ordinary elements, because
//! each change of a leaf would move its bytes.

use crate::compaction::{PartCursor, relocate_elements};
use crate::directory::{Bucket, Directory};
use crate::element::{Element, Elements, PartElements, heap_bytes};
use crate::name_map::{Hasher, NameMap, prefetch_bytes, prefetch_ref};
use crate::packed_elements::{Dictionary, OVERHEAD_BYTES_MAX, estimate_bytes};
use alloc::boxed::Box;
use alloc::vec::Vec;

#[cfg(test)]
mod tests;

/// A row's *tag* is this many upper bits of its hash. The other bits are computed from the name if needed.
const TAG_BITS: u32 = 24;
/// A row's header holds its tag, and below the tag one byte for the row's length.
const HEADER_BYTES: usize = 4;
const ROW_BYTES_MAX: usize = u8::MAX as usize;

/// A leaf is split if it exceeds both limits.
const LEAF_BYTES_MAX: usize = if cfg!(test) { 128 } else { 1024 };
const LEAF_ROWS_MAX: u32 = if cfg!(test) { 2 } else { 12 };
/// A leaf's allocation grows in steps of this size.
const GROWTH_BYTES: usize = 64;

/// The parts of one type. No part is without elements.
#[derive(Clone, Debug)]
pub(crate) struct PartMap {
    hasher: Hasher,
    len: usize,
    leaves: Directory<Leaf>,
    dictionary: Dictionary,
    /// The parts that are too long for a row.
    long: Option<Box<NameMap<Elements>>>,
}

/// The rows whose hashes share a prefix, sorted by hash and then by name.
#[derive(Clone, Debug, Default)]
struct Leaf {
    depth: u32,
    len: u32,
    /// All headers, and then all rows. A row is the length of its name, the name and the packed elements.
    bytes: Vec<u8>,
}

/// Where a row is in its leaf, or where it would be inserted.
#[derive(Clone, Copy, Debug)]
struct Place {
    index: usize,
    start: usize,
    /// The row's length; 0 if the row is absent.
    bytes: usize,
}

impl PartMap {
    /// An empty map whose names are hashed by `hasher`.
    pub(crate) fn new(hasher: Hasher) -> Self {
        Self { hasher, len: 0, leaves: Directory::default(), dictionary: Dictionary::default(), long: None }
    }

    /// The approximate memory of a part, which depends only on its name and elements.
    #[inline]
    pub(crate) fn bytes_of(name: &[u8], elements: &[Element]) -> u64 {
        if elements.is_empty() {
            0
        } else if is_short(name, elements) {
            let row = HEADER_BYTES + 1 + name.len() + elements.iter().map(estimate_bytes).sum::<usize>();
            // The leaf's spare capacity and its place in the directory add about a quarter.
            (row + row / 4) as u64
        } else {
            NameMap::<Elements>::bytes_of(name) + heap_bytes(elements)
        }
    }

    /// The number of parts.
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// The elements of a part; empty if it is absent.
    pub(crate) fn get(&self, hash: u64, name: &[u8]) -> PartElements<'_> {
        let leaf = self.leaves.get(hash);
        match leaf.packed_at(leaf.find(self.hasher, hash, name)) {
            Some(packed) => PartElements::Owned(self.dictionary.unpack(packed)),
            None => PartElements::Borrowed(self.get_long(hash, name).unwrap_or_default()),
        }
    }

    /// The parts whose hashes lie from `first` to `last`, in order.
    pub(crate) fn range(
        &self,
        first: u64,
        last: u64,
    ) -> impl Iterator<Item = (u64, &[u8], PartElements<'_>)> {
        let rows = self.leaves.range(first, last).flat_map(Leaf::rows);
        let rows = rows.filter(move |(tag, _)| (tag_of(first)..=tag_of(last)).contains(tag));
        let mut short = rows
            .map(|(_, row)| split_row(row))
            .map(|(name, packed)| (self.hasher.of(name), name, packed))
            .filter(move |(hash, ..)| (first..=last).contains(hash))
            .peekable();
        let mut long = self.long.as_ref().map(|long| Box::new(long.range(first..=last).peekable()));
        core::iter::from_fn(move || {
            let bound = long.as_mut().and_then(|long| long.peek().map(|(hash, name, _)| (*hash, *name)));
            if let Some((hash, name, packed)) = short.next_if(|it| bound.is_none_or(|to| (it.0, it.1) < to)) {
                return Some((hash, name, PartElements::Owned(self.dictionary.unpack(packed))));
            }
            let (hash, name, elements) = long.as_mut()?.next()?;
            Some((hash, name, PartElements::Borrowed(&elements[..])))
        })
    }

    /// Changes the elements of a part. `buffer` is scratch space.
    #[inline]
    pub(crate) fn edit(
        &mut self,
        hash: u64,
        name: &[u8],
        buffer: &mut Vec<u8>,
        edit: impl FnOnce(&mut Elements),
    ) {
        let (place, mut elements) = self.take(hash, name);
        let was_long = place.bytes == 0 && !elements.is_empty();
        self.len -= usize::from(!elements.is_empty());
        edit(&mut elements);
        self.len += usize::from(!elements.is_empty());
        buffer.clear();
        if !elements.is_empty() && !is_short(name, &elements) {
            *self.long.get_or_insert_default().get_or_default(hash, name) = elements;
        } else {
            if was_long {
                self.long.take_if(|long| long.remove(hash, name).is_some() && long.is_empty());
            }
            if !elements.is_empty() {
                buffer.push(name.len() as u8);
                buffer.extend_from_slice(name);
                self.dictionary.pack(&elements, buffer);
            }
        }
        let leaf = self.leaves.get_mut(hash);
        leaf.replace(place, tag_of(hash), buffer);
        if leaf.bytes.len() > LEAF_BYTES_MAX && leaf.len > LEAF_ROWS_MAX && leaf.depth < TAG_BITS {
            self.leaves.split(hash);
        }
    }

    /// Moves the parts from `cursor` on to new allocations, and deducts their size from `budget_bytes`.
    /// Returns whether all parts have moved.
    pub(crate) fn relocate(&mut self, cursor: &mut PartCursor, budget_bytes: &mut u64) -> bool {
        while !cursor.is_past_leaves {
            if *budget_bytes == 0 {
                return false;
            }
            let leaf = self.leaves.get_mut(cursor.name);
            leaf.bytes = leaf.bytes.to_vec();
            *budget_bytes = budget_bytes.saturating_sub((size_of::<Leaf>() + leaf.bytes.len()) as u64);
            (cursor.name, cursor.is_past_leaves) = (cursor.name | u64::MAX >> leaf.depth).overflowing_add(1);
        }
        let move_part = |elements: &mut Elements, budget_bytes: &mut u64| {
            relocate_elements(elements, budget_bytes);
            true
        };
        self.long.as_mut().is_none_or(|long| long.relocate(&mut cursor.name, budget_bytes, move_part))
    }

    /// Prefetches the map's own fields.
    #[inline]
    pub(crate) fn prefetch_fields(&self) {
        prefetch_ref(&self.hasher);
        prefetch_ref(&self.leaves);
        prefetch_ref(&self.dictionary);
    }

    /// Prefetches the leaf of a part. `hash` is called only if there are several leaves.
    #[inline]
    pub(crate) fn prefetch(&self, hash: impl FnOnce(Hasher) -> u64) {
        let Leaf { bytes, .. } = self.leaves.only().unwrap_or_else(|| self.leaves.get(hash(self.hasher)));
        prefetch_bytes(&bytes[..bytes.len().min(LEAF_BYTES_MAX)]);
    }

    fn get_long(&self, hash: u64, name: &[u8]) -> Option<&[Element]> {
        self.long.as_ref()?.get(hash, name).map(|elements| &elements[..])
    }

    /// Takes the elements of a part, and finds the place of its row. The caller must replace or remove the
    /// part.
    fn take(&mut self, hash: u64, name: &[u8]) -> (Place, Elements) {
        let leaf = self.leaves.get(hash);
        let place = leaf.find(self.hasher, hash, name);
        if let Some(packed) = leaf.packed_at(place) {
            let elements = self.dictionary.unpack(packed);
            self.dictionary.release(packed);
            return (place, elements);
        }
        let long = self.long.as_mut().filter(|long| long.get(hash, name).is_some());
        (place, long.map(|long| core::mem::take(long.get_or_default(hash, name))).unwrap_or_default())
    }
}

impl Leaf {
    /// The tag and length of each row.
    #[inline]
    fn headers(&self) -> impl Iterator<Item = (u32, usize)> {
        let (headers, _) = self.bytes[..self.rows_start()].as_chunks::<HEADER_BYTES>();
        headers.iter().map(|header| (u32::from_le_bytes(*header) >> 8, usize::from(header[0])))
    }

    #[inline]
    fn rows_start(&self) -> usize {
        self.len as usize * HEADER_BYTES
    }

    /// Each row with its tag.
    fn rows(&self) -> impl Iterator<Item = (u32, &[u8])> {
        let mut rest = &self.bytes[self.rows_start()..];
        self.headers().map(move |(tag, bytes)| {
            let (row, next) = rest.split_at(bytes);
            rest = next;
            (tag, row)
        })
    }

    #[inline]
    fn find(&self, hasher: Hasher, hash: u64, name: &[u8]) -> Place {
        let mut place = Place { index: 0, start: self.rows_start(), bytes: 0 };
        for (tag, bytes) in self.headers() {
            if tag > tag_of(hash) {
                break;
            }
            if tag == tag_of(hash) {
                let (other, _) = split_row(&self.bytes[place.start..][..bytes]);
                if other == name {
                    return Place { bytes, ..place };
                }
                if (hasher.of(other), other) > (hash, name) {
                    break;
                }
            }
            (place.index, place.start) = (place.index + 1, place.start + bytes);
        }
        place
    }

    /// The packed elements of the row at `place`, if there is a row.
    #[inline]
    fn packed_at(&self, Place { start, bytes, .. }: Place) -> Option<&[u8]> {
        (bytes > 0).then(|| split_row(&self.bytes[start..][..bytes]).1)
    }

    /// Inserts, replaces or removes the row at `place`. An empty `row` stands for none.
    fn replace(&mut self, Place { index, start, bytes }: Place, tag: u32, row: &[u8]) {
        let length = u8::try_from(row.len()).expect("a short part fits into a row");
        let header = (tag << 8 | u32::from(length)).to_le_bytes();
        let (had_row, has_row) = (bytes > 0, !row.is_empty());
        let header = if has_row { &header[..] } else { &[][..] };
        let (header_start, old_header_bytes) = (index * HEADER_BYTES, usize::from(had_row) * HEADER_BYTES);
        let old_len = self.bytes.len();
        let new_len = old_len + header.len() + row.len() - old_header_bytes - bytes;
        let new_start = start + header.len() - old_header_bytes;
        // The bytes between the header and the row shift only if a header is added or removed.
        let middle = header_start + old_header_bytes..start;
        if new_len > old_len {
            if new_len > self.bytes.capacity() {
                self.bytes.reserve_exact(new_len.next_multiple_of(GROWTH_BYTES) - old_len);
            }
            self.bytes.resize(new_len, 0);
        }
        if new_start < start {
            self.bytes.copy_within(middle.clone(), header_start);
        }
        if new_len != old_len {
            self.bytes.copy_within(start + bytes..old_len, new_start + row.len());
        }
        if new_start > start {
            self.bytes.copy_within(middle, header_start + HEADER_BYTES);
        }
        self.bytes[header_start..][..header.len()].copy_from_slice(header);
        self.bytes[new_start..][..row.len()].copy_from_slice(row);
        self.bytes.truncate(new_len);
        self.len = self.len + u32::from(has_row) - u32::from(had_row);
        if new_len < old_len && (new_len == 0 || new_len + new_len / 4 + GROWTH_BYTES < self.bytes.capacity())
        {
            // The allocator would keep the allocation if it were only shrunk.
            self.bytes = self.bytes.to_vec();
        }
    }
}

impl Bucket for Leaf {
    #[inline]
    fn depth(&self) -> u32 {
        self.depth
    }

    fn split_off(&mut self, bit: u64) -> Self {
        let lower = self.headers().take_while(|(tag, _)| tag & tag_of(bit) == 0);
        let (len, bytes) = lower.fold((0u32, 0usize), |(len, sum), (_, bytes)| (len + 1, sum + bytes));
        let (headers, rows) = self.bytes.split_at(self.rows_start());
        let (headers, rows) = (headers.split_at(len as usize * HEADER_BYTES), rows.split_at(bytes));
        let depth = self.depth + 1;
        let upper = Self { depth, len: self.len - len, bytes: [headers.1, rows.1].concat() };
        *self = Self { depth, len, bytes: [headers.0, rows.0].concat() };
        upper
    }
}

/// Whether a part is sure to fit into a row.
#[inline]
fn is_short(name: &[u8], elements: &[Element]) -> bool {
    let packed_max: usize = elements.iter().map(|element| element.payload.len() + OVERHEAD_BYTES_MAX).sum();
    name.len() + packed_max < ROW_BYTES_MAX
}

#[inline]
fn tag_of(hash: u64) -> u32 {
    (hash >> (64 - TAG_BITS)) as u32
}

/// The name and the packed elements of a row.
#[inline]
fn split_row(row: &[u8]) -> (&[u8], &[u8]) {
    row[1..].split_at(usize::from(row[0]))
}
