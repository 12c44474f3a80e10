//! A persistent array of bits. It is stored in pages, so that a write to a shared array copies little.
//! Lengths and offsets are in bytes, and positions in bits.

use crate::tree::{Element, Tree, slot_bytes};
use std::sync::Arc;

const PAGE_BYTES: u64 = if cfg!(test) { 24 } else { 1024 };
/// The allocator's header and the reference counts.
const PAGE_OVERHEAD_BYTES: u64 = 24;

/// All pages but the last have `PAGE_BYTES`.
#[derive(Clone, Debug, Default)]
pub(super) struct Bits {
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
}

fn page_and_index(offset: u64) -> (usize, usize) {
    ((offset / PAGE_BYTES) as usize, (offset % PAGE_BYTES) as usize)
}

impl Bits {
    pub(super) fn len(&self) -> u64 {
        self.len
    }

    pub(super) fn pages(&self) -> usize {
        self.pages.len()
    }

    /// Its memory once every page has been written to.
    pub(super) fn cost(&self) -> u64 {
        self.pages.bytes()
    }

    /// Extends it with zeros to `len`. The new pages share one allocation until they are written to.
    pub(super) fn grow(&mut self, len: u64) {
        let (full, rest) = page_and_index(self.len);
        let tail = self.read(self.len - rest as u64, rest as u64);
        self.pages.split_off(full);
        let zeros = |bytes: usize| Page(vec![0; bytes].into());
        let (count, last) = page_and_index(len);
        self.pages.append(Tree::from_ordered(std::iter::repeat_n(zeros(PAGE_BYTES as usize), count - full)));
        if last > 0 {
            self.pages.push(zeros(last));
        }
        self.len = len;
        self.write(full as u64 * PAGE_BYTES, &tail);
    }

    pub(super) fn get(&self, position: u64) -> bool {
        let (page, index) = page_and_index(position / 8);
        self.pages.get(page).is_some_and(|page| page.0[index] & 1 << (position % 8) != 0)
    }

    pub(super) fn set(&mut self, position: u64) {
        let (page, index) = page_and_index(position / 8);
        self.pages.update(page, |page| Arc::make_mut(&mut page.0)[index] |= 1 << (position % 8));
    }

    /// The `length` bytes at `offset`, or as many as there are.
    pub(super) fn read(&self, offset: u64, length: u64) -> Vec<u8> {
        let ((first, mut skipped), length) = (page_and_index(offset), length as usize);
        let mut bytes = Vec::with_capacity(length);
        for page in self.pages.iter_from(first).take((skipped + length).div_ceil(PAGE_BYTES as usize)) {
            let rest = &page.0[std::mem::take(&mut skipped)..];
            bytes.extend_from_slice(&rest[..rest.len().min(length - bytes.len())]);
        }
        bytes
    }

    /// Overwrites the bytes at `offset`. Returns false, and changes nothing, if they don't fit.
    pub(super) fn write(&mut self, mut offset: u64, mut bytes: &[u8]) -> bool {
        if offset.saturating_add(bytes.len() as u64) > self.len {
            return false;
        }
        while !bytes.is_empty() {
            let (page, index) = page_and_index(offset);
            let (piece, rest) = bytes.split_at(bytes.len().min(PAGE_BYTES as usize - index));
            self.pages.update(page, |page| {
                Arc::make_mut(&mut page.0)[index..][..piece.len()].copy_from_slice(piece)
            });
            (offset, bytes) = (offset + piece.len() as u64, rest);
        }
        true
    }

    pub(super) fn free_some(&mut self, limit: usize) -> bool {
        self.pages.free_some(limit)
    }

    pub(super) fn check(&self) {
        self.pages.check(|page, _| page.0.len() as u64 == PAGE_BYTES);
        let len = self.pages.iter().map(|page| page.0.len() as u64).sum::<u64>();
        base::invariant!("the pages have the array's length", len == self.len);
    }
}
