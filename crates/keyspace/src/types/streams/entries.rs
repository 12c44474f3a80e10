//! The entries of a stream, by id, as a tree of blocks.

use super::block::{EntryBlock, LEN_MAX, Row};
use crate::blocks::{Block, BlockTree};
use crate::compaction::{MovedRange, move_node};
use base::database::streams::{Fields, StreamId};
use base::meter::MOVED_BYTES_MAX;
use std::sync::Arc;

/// A stream's entries. Cloning takes constant time.
#[derive(Clone, Debug, Default)]
pub(super) struct Entries {
    blocks: BlockTree<Arc<EntryBlock>>,
}

impl Entries {
    /// The number of entries.
    pub(super) fn len(&self) -> usize {
        self.blocks.len()
    }

    /// The accounted memory, which depends only on the entries.
    pub(super) fn bytes(&self) -> u64 {
        self.blocks.bytes()
    }

    /// The id of the newest entry.
    pub(super) fn last_id(&self) -> Option<StreamId> {
        self.blocks.find(StreamId::MAX).map(|(block, _)| block.last())
    }

    /// The number of entries whose id is below `id`.
    pub(super) fn count_below(&self, id: StreamId) -> usize {
        self.blocks.find(id).map_or(0, |(block, before)| before + block.seek(id).0)
    }

    /// The entries from `rank` on.
    pub(super) fn iter_from(&self, rank: usize) -> impl Iterator<Item = (StreamId, Fields<'_>)> {
        let blocks = self.blocks.iter_from(rank);
        blocks.flat_map(|(block, index)| block.rows().skip(index).map(|row| (row.id, block.fields(row))))
    }

    /// Visits the entries from `from` on, oldest first, until `visit` returns false.
    pub(super) fn walk(&self, from: StreamId, visit: &mut dyn FnMut(StreamId, Fields<'_>) -> bool) {
        let Some((mut block, mut before)) = self.blocks.find(from) else { return };
        while block.seek(from).1.all(|row| visit(row.id, block.fields(row))) {
            before += block.len();
            let Some((next, _)) = self.blocks.at(before) else { return };
            block = next;
        }
    }

    /// Visits the entries up to `from`, newest first, until `visit` returns false.
    pub(super) fn walk_back(&self, from: StreamId, visit: &mut dyn FnMut(StreamId, Fields<'_>) -> bool) {
        let (mut rows, mut next) = ([Row::default(); LEN_MAX], self.blocks.find(from));
        while let Some((block, before)) = next {
            let wanted = block.rows().take_while(|row| row.id <= from);
            let count = rows.iter_mut().zip(wanted).map(|(place, row)| *place = row).count();
            if !rows[..count].iter().rev().all(|row| visit(row.id, block.fields(*row))) {
                return;
            }
            let previous = before.checked_sub(1).and_then(|rank| self.blocks.at(rank));
            next = previous.map(|(block, _)| (block, before - block.len()));
        }
    }

    /// Adds an entry. Returns false if an entry has this id. Blocks fill up only if the ids ascend, at the
    /// end of the stream or within a gap.
    pub(super) fn insert(&mut self, id: StreamId, fields: Fields<'_>) -> bool {
        if self.blocks.len() == 0 {
            self.blocks.push(EntryBlock::new(id, fields));
            return true;
        }
        let (mut is_new, mut has_split) = (true, false);
        self.blocks.edit(id, |block| {
            if id > block.last() {
                return (!EntryBlock::try_push(block, id, fields)).then(|| EntryBlock::new(id, fields));
            }
            if id < block.first() {
                return Some(std::mem::replace(block, EntryBlock::new(id, fields)));
            }
            let (index, mut rest) = block.seek(id);
            is_new = rest.next().is_none_or(|row| row.id != id);
            has_split = is_new;
            is_new.then(|| {
                let mut upper = Arc::clone(block);
                EntryBlock::remove(&mut upper, 0..index);
                EntryBlock::remove(block, index..block.len());
                upper
            })
        });
        if has_split { self.insert(id, fields) } else { is_new }
    }

    /// Deletes an entry. Returns whether it existed.
    pub(super) fn remove(&mut self, id: StreamId) -> bool {
        let mut exists = false;
        self.blocks.edit(id, |block| {
            let (index, mut rest) = block.seek(id);
            exists = rest.next().is_some_and(|row| row.id == id);
            if exists {
                EntryBlock::remove(block, index..index + 1);
            }
            None
        });
        exists
    }

    /// Deletes the `count` oldest entries, or as many as there are. Returns the blocks that are left to free.
    pub(super) fn trim(&mut self, count: usize) -> Self {
        let blocks = self.blocks.remove_blocks(count);
        if count > blocks.len() {
            self.blocks.edit(StreamId::MIN, |block| {
                EntryBlock::remove(block, 0..count - blocks.len());
                None
            });
        }
        Self { blocks }
    }

    /// Moves the nodes and blocks within the range to new allocations.
    pub(super) fn relocate(&mut self, range: MovedRange) {
        self.blocks.relocate(range, |block| {
            if block.data_bytes() <= MOVED_BYTES_MAX {
                move_node(block);
            }
        });
    }

    /// Frees about `limit` entries of a discarded stream. Returns whether any are left.
    pub(super) fn free_some(&mut self, limit: usize) -> bool {
        self.blocks.free_some(limit)
    }

    /// Panics if the order or the structure is broken.
    pub(super) fn check(&self) {
        self.blocks.check();
        self.blocks.iter_from(0).for_each(|(block, _)| block.check());
        base::invariant!("entries are in order", self.iter_from(0).is_sorted_by(|a, b| a.0 < b.0));
    }
}

#[cfg(test)]
mod tests;
