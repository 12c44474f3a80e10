//! A block of a stream's entries, in one allocation. The field names of the block's first entry are stored
//! once, and are shared by all entries that have the same names:
//!
//! ```text
//! block := shared names, entry…
//! entry := ms above the block's base, sequence, 2 × length of body + has own names, body
//! body  := [length of own names, own names], values
//! ```
//!
//! All numbers are varints. Names and values are columns, as `Fields::columns` takes them. No entry refers to
//! another entry, so a deletion only closes a gap.

use crate::blocks::Block;
use crate::capacity::{self, size_class};
use base::compact::{put_slice, put_varint, split_slice, split_varint};
use base::database::streams::{Fields, StreamId};
use std::ops::Range;
use std::sync::Arc;

/// A block with this many entries takes further entries only while they fit into its size class. A search
/// reads through a block, so blocks are short. The limit is small in tests, so that they have many blocks.
const LEN_FULL: usize = if cfg!(test) { 6 } else { 28 };
/// The most entries of a block.
pub(super) const LEN_MAX: usize = LEN_FULL + LEN_FULL / 2;
/// The most bytes of a block with several entries. A write may copy that many bytes.
const BYTES_MAX: usize = 8 << 10;
/// An upper bound on the memory of a block's header and of its place in the tree.
const HEADER_BYTES: usize = 256;

/// Consecutive entries of a stream.
#[derive(Clone, Debug, Default)]
pub(super) struct EntryBlock {
    data: Vec<u8>,
    /// The length of the shared names at the start of `data`.
    names_bytes: usize,
    /// The milliseconds to which the ids are relative.
    base_ms: u64,
    first: StreamId,
    last: StreamId,
    /// The sum of `cost_of` over the entries.
    cost: u64,
    len: u32,
    /// The number of entries that use the shared names.
    sharing: u32,
}

/// An entry of a block, whose fields aren't decoded yet.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Row<'a> {
    pub(super) id: StreamId,
    has_own_names: bool,
    body: &'a [u8],
}

/// An iterator over the entries of a block.
#[derive(Clone, Debug)]
pub(super) struct Rows<'a> {
    base_ms: u64,
    rest: &'a [u8],
}

impl<'a> Iterator for Rows<'a> {
    type Item = Row<'a>;

    #[inline(always)]
    fn next(&mut self) -> Option<Row<'a>> {
        let (ms, rest) = split_varint(self.rest)?;
        let (sequence, rest) = split_varint(rest)?;
        let (head, rest) = split_varint(rest)?;
        let (body, rest) = rest.split_at(head as usize / 2);
        self.rest = rest;
        Some(Row { id: StreamId { ms: self.base_ms + ms, sequence }, has_own_names: head % 2 == 1, body })
    }
}

impl EntryBlock {
    /// A block with one entry.
    pub(super) fn new(id: StreamId, fields: Fields<'_>) -> Arc<Self> {
        let mut block = Arc::default();
        Self::try_push(&mut block, id, fields);
        block
    }

    /// Appends an entry whose id is above all others, if the entry fits. Returns whether it did. Any entry
    /// fits into an empty block.
    pub(super) fn try_push(block: &mut Arc<Self>, id: StreamId, fields: Fields<'_>) -> bool {
        let is_first = block.len == 0;
        let (count, mut values_bytes) = (fields.count() as u64, 0);
        let mut names_bytes = varint_bytes(count);
        // The shared names that are left to compare; `None` after a difference.
        let mut unmatched = split_varint(block.names()).filter(|it| it.0 == count).map(|(_, names)| names);
        let mut items = fields.items();
        while let Some(name) = items.next() {
            unmatched = unmatched.and_then(split_slice).filter(|it| it.0 == name).map(|(_, rest)| rest);
            names_bytes += slice_bytes(name.len());
            values_bytes += items.next().map_or(0, |value| slice_bytes(value.len()));
        }
        let has_own_names = !is_first && unmatched.is_none();
        let body_bytes = values_bytes + if has_own_names { slice_bytes(names_bytes) } else { 0 };
        let ms = if is_first { 0 } else { id.ms - block.base_ms };
        let head = [ms, id.sequence, 2 * body_bytes as u64 + u64::from(has_own_names)];
        let row_bytes = head.into_iter().map(varint_bytes).sum::<usize>() + body_bytes;
        if !is_first && !block.has_room(row_bytes) {
            return false;
        }

        let block = Arc::make_mut(block);
        let put_names = |data: &mut Vec<u8>| {
            put_varint(data, count);
            put_alternate(data, fields.items());
        };
        capacity::reserve(&mut block.data, row_bytes + if is_first { names_bytes } else { 0 });
        if is_first {
            put_names(&mut block.data);
            (block.names_bytes, block.base_ms, block.first) = (names_bytes, id.ms, id);
        }
        head.into_iter().for_each(|number| put_varint(&mut block.data, number));
        if has_own_names {
            put_varint(&mut block.data, names_bytes as u64);
            put_names(&mut block.data);
        }
        put_alternate(&mut block.data, fields.items().skip(1));
        block.last = id;
        block.cost += cost_of(id, names_bytes, values_bytes);
        block.len += 1;
        block.sharing += u32::from(!has_own_names);
        true
    }

    /// Removes the entries at these indexes, which must exist.
    pub(super) fn remove(block: &mut Arc<Self>, indexes: Range<usize>) {
        if indexes.len() == block.len() {
            *block = Arc::default();
            return;
        }
        let mut rows = block.rows();
        let before = rows.by_ref().take(indexes.start).last().map(|row| row.id);
        let (start, mut cost, mut sharing) = (block.data.len() - rows.rest.len(), 0, 0);
        for row in rows.by_ref().take(indexes.len()) {
            cost += block.cost_of(row);
            sharing += u32::from(!row.has_own_names);
        }
        let (end, after) = (block.data.len() - rows.rest.len(), rows.next().map(|row| row.id));

        let block = Arc::make_mut(block);
        block.data.drain(start..end);
        match (before, after) {
            (None, Some(after)) => block.first = after,
            (Some(before), None) => block.last = before,
            _ => {}
        }
        block.cost -= cost;
        block.len -= indexes.len() as u32;
        block.sharing -= sharing;
        if block.sharing == 0 {
            // No entry accounts for the shared names any more.
            block.data.drain(..std::mem::take(&mut block.names_bytes));
        }
        capacity::shrink(&mut block.data);
    }

    /// The id of the last entry.
    #[inline]
    pub(super) fn last(&self) -> StreamId {
        self.last
    }

    /// The number of bytes that a copy of the block would allocate.
    pub(super) fn data_bytes(&self) -> usize {
        self.data.len()
    }

    /// The entries, in order.
    #[inline]
    pub(super) fn rows(&self) -> Rows<'_> {
        Rows { base_ms: self.base_ms, rest: &self.data[self.names_bytes..] }
    }

    /// The number of entries whose id is below `id`, and the remaining entries.
    #[inline]
    pub(super) fn seek(&self, id: StreamId) -> (usize, Rows<'_>) {
        let (mut rows, mut below) = (self.rows(), 0);
        if id > self.last {
            return (self.len as usize, Rows { rest: &[], ..rows });
        }
        if id > self.first {
            crate::prefetch::prefetch_slice(rows.rest);
            let mut ahead = rows.clone();
            while ahead.next().is_some_and(|row| row.id < id) {
                (rows.rest, below) = (ahead.rest, below + 1);
            }
        }
        (below, rows)
    }

    /// The fields of an entry of this block.
    #[inline]
    pub(super) fn fields<'a>(&'a self, row: Row<'a>) -> Fields<'a> {
        let (names, values) = self.columns(row);
        Fields::columns(names, values)
    }

    /// Panics if a cached value is wrong.
    pub(super) fn check(&self) {
        let ends = self.rows().next().zip(self.rows().last()).map(|(first, last)| (first.id, last.id));
        base::invariant!("a block knows its ends", ends == Some((self.first, self.last)));
        base::invariant!("a block knows its length", self.rows().count() == self.len as usize);
        let sharing = self.rows().filter(|row| !row.has_own_names).count();
        base::invariant!("a block knows the users of its names", sharing == self.sharing as usize);
        base::invariant!("a block has no unused names", sharing > 0 || self.names_bytes == 0);
        let cost: u64 = self.rows().map(|row| self.cost_of(row)).sum();
        base::invariant!("a block knows the memory of its entries", cost == self.cost);
    }

    /// The memory that the block has allocated, with its place in the tree.
    #[cfg(test)]
    pub(super) fn allocated_bytes(&self) -> usize {
        size_class(self.data.capacity()) + size_class(size_of::<Self>() + 16) + 64
    }

    #[inline]
    fn names(&self) -> &[u8] {
        &self.data[..self.names_bytes]
    }

    #[inline]
    fn columns<'a>(&'a self, Row { has_own_names, body, .. }: Row<'a>) -> (&'a [u8], &'a [u8]) {
        if has_own_names { split_slice(body).expect("an entry is whole") } else { (self.names(), body) }
    }

    fn cost_of(&self, row: Row<'_>) -> u64 {
        let (names, values) = self.columns(row);
        cost_of(row.id, names.len(), values.len())
    }

    fn has_room(&self, row_bytes: usize) -> bool {
        let bytes_max = match self.len as usize {
            ..LEN_FULL => BYTES_MAX,
            LEN_FULL..LEN_MAX => size_class(self.data.len()),
            _ => 0,
        };
        self.data.len() + row_bytes <= bytes_max
    }
}

impl Block for Arc<EntryBlock> {
    type Key = StreamId;

    #[inline]
    fn first(&self) -> StreamId {
        self.first
    }

    #[inline]
    fn len(&self) -> usize {
        self.len as usize
    }

    #[inline]
    fn bytes(&self) -> u64 {
        self.cost
    }

    fn merged(&self, next: &Self) -> Option<Self> {
        if self.len() + next.len() > LEN_FULL || self.data.len() + next.data.len() > BYTES_MAX {
            return None;
        }
        let mut merged = Arc::clone(self);
        next.rows().all(|row| EntryBlock::try_push(&mut merged, row.id, next.fields(row))).then_some(merged)
    }
}

/// The accounted memory of an entry, which doesn't depend on the entry's block: its size as if it shared
/// nothing, and a part of a block's header. Shared names count for every entry, because the accounted memory
/// also bounds the work of a reply, a DUMP or a snapshot, and these repeat the names.
#[inline]
fn cost_of(id: StreamId, names_bytes: usize, values_bytes: usize) -> u64 {
    let body_bytes = slice_bytes(names_bytes) + values_bytes;
    let bytes = varint_bytes(id.ms) + varint_bytes(id.sequence) + slice_bytes(body_bytes);
    // The size class of a block with several entries is up to a quarter larger than the block.
    let allocated_bytes = if bytes <= BYTES_MAX / 2 { bytes + bytes / 4 } else { size_class(bytes) };
    (allocated_bytes + (HEADER_BYTES / 32 + bytes / 16).min(HEADER_BYTES)) as u64
}

/// Appends every second item, beginning with the first.
#[inline]
fn put_alternate<'a>(to: &mut Vec<u8>, mut items: impl Iterator<Item = &'a [u8]>) {
    while let Some(item) = items.next() {
        put_slice(to, item);
        items.next();
    }
}

#[inline]
fn varint_bytes(number: u64) -> usize {
    (number | 1).ilog2() as usize / 7 + 1
}

/// The encoded size of a slice of this length.
#[inline]
fn slice_bytes(length: usize) -> usize {
    varint_bytes(length as u64) + length
}
