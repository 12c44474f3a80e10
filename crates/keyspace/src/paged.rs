//! A persistent array of bytes, for long strings and the bits of filters. It is stored in pages, so that a
//! write to a shared array copies little. Lengths and offsets are in bytes, and positions in bits.

use crate::compaction::MovedRange;
use crate::tree::{Element, Tree, slot_bytes};
use std::sync::Arc;

/// The allocator's header and the reference counts.
const PAGE_OVERHEAD_BYTES: u64 = 24;

/// A persistent array of bytes. Every page but the last holds `PAGE_BYTES`.
#[derive(Clone, Debug, Default)]
pub(crate) struct PagedBytes<const PAGE_BYTES: u64> {
    pages: Tree<Page>,
    len: u64,
}

#[derive(Clone, Debug)]
struct Page(Arc<[u8]>);

impl Element for Page {
    type Key = ();

    fn key(&self) {}

    fn bytes(&self) -> u64 {
        slot_bytes::<Self>() + PAGE_OVERHEAD_BYTES + self.0.len() as u64
    }

    fn relocate(&mut self, range: MovedRange) {
        range.move_bytes(&mut self.0);
    }
}

impl<const PAGE_BYTES: u64> PagedBytes<PAGE_BYTES> {
    /// Copies `bytes`.
    pub(crate) fn of(bytes: &[u8]) -> Self {
        let pages = bytes.chunks(PAGE_BYTES as usize).map(|page| Page(page.into()));
        Self { pages: Tree::from_ordered(pages), len: bytes.len() as u64 }
    }

    fn page_and_index(offset: u64) -> (usize, usize) {
        ((offset / PAGE_BYTES) as usize, (offset % PAGE_BYTES) as usize)
    }

    /// The bytes from `offset` to the end of their page.
    pub(crate) fn page_from(&self, offset: u64) -> &[u8] {
        let (page, index) = Self::page_and_index(offset);
        self.pages.get(page).map_or(&[], |page| &page.0[index..])
    }

    pub(crate) fn len(&self) -> u64 {
        self.len
    }

    pub(crate) fn pages(&self) -> usize {
        self.pages.len()
    }

    /// The array's memory, counted as if no page were shared.
    pub(crate) fn cost(&self) -> u64 {
        self.pages.bytes()
    }

    /// Extends the array with zeros to `len`. The new pages share one allocation until they are written to.
    pub(crate) fn grow(&mut self, len: u64) {
        let zeros = |bytes: usize| Page(std::iter::repeat_n(0, bytes).collect());
        let (mut full, rest) = Self::page_and_index(self.len);
        if rest > 0 {
            let mut longer = zeros(PAGE_BYTES.min(len - full as u64 * PAGE_BYTES) as usize);
            self.pages.update(full, |page| {
                Arc::make_mut(&mut longer.0)[..rest].copy_from_slice(&page.0);
                *page = longer;
            });
            full += 1;
        }
        let (count, last) = Self::page_and_index(len);
        if count > full {
            let pages = std::iter::repeat_n(zeros(PAGE_BYTES as usize), count - full);
            self.pages.append(Tree::from_ordered(pages));
        }
        if count >= full && last > 0 {
            self.pages.push(zeros(last));
        }
        self.len = len;
    }

    pub(crate) fn get(&self, position: u64) -> bool {
        let (page, index) = Self::page_and_index(position / 8);
        self.pages.get(page).is_some_and(|page| page.0[index] & 1 << (position % 8) != 0)
    }

    pub(crate) fn set(&mut self, position: u64) {
        let (page, index) = Self::page_and_index(position / 8);
        self.pages.update(page, |page| Arc::make_mut(&mut page.0)[index] |= 1 << (position % 8));
    }

    /// The `length` bytes at `offset`, or as many as there are.
    pub(crate) fn read(&self, offset: u64, length: u64) -> Vec<u8> {
        let ((first, mut skipped), length) = (Self::page_and_index(offset), length as usize);
        let mut bytes = Vec::with_capacity(length);
        for page in self.pages.iter_from(first).take((skipped + length).div_ceil(PAGE_BYTES as usize)) {
            let rest = &page.0[std::mem::take(&mut skipped)..];
            bytes.extend_from_slice(&rest[..rest.len().min(length - bytes.len())]);
        }
        bytes
    }

    /// Overwrites the bytes at `offset`. Returns false, and changes nothing, if they don't fit.
    pub(crate) fn write(&mut self, mut offset: u64, mut bytes: &[u8]) -> bool {
        if offset.saturating_add(bytes.len() as u64) > self.len {
            return false;
        }
        while !bytes.is_empty() {
            let (page, index) = Self::page_and_index(offset);
            let (piece, rest) = bytes.split_at(bytes.len().min(PAGE_BYTES as usize - index));
            self.pages.update(page, |page| {
                Arc::make_mut(&mut page.0)[index..][..piece.len()].copy_from_slice(piece)
            });
            (offset, bytes) = (offset + piece.len() as u64, rest);
        }
        true
    }

    pub(crate) fn relocate(&mut self, range: MovedRange) {
        self.pages.relocate(range);
    }

    pub(crate) fn free_some(&mut self, limit: usize) -> bool {
        self.pages.free_some(limit)
    }

    pub(crate) fn check(&self) {
        self.pages.check(|page, _| page.0.len() as u64 == PAGE_BYTES);
        let len = self.pages.iter().map(|page| page.0.len() as u64).sum::<u64>();
        base::invariant!("the pages have the array's length", len == self.len);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn growing_keeps_the_bytes_and_appends_zeros() {
        for (before, after) in (0..14u8).flat_map(|before| (before..14).map(move |after| (before, after))) {
            let mut model: Vec<u8> = (1..=before).collect();
            let mut array = PagedBytes::<4>::of(&model);
            array.grow(after.into());
            array.check();
            model.resize(after.into(), 0);
            assert_eq!(array.read(0, 20), model);
            assert_eq!(array.cost(), PagedBytes::<4>::of(&model).cost());
        }
    }
}
