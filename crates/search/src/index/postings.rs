//! The documents that contain a term, in the order of their ids.
//!
//! New documents have the highest ids, and are appended to a short tail. A full tail becomes a block of a
//! tree, so a write copies little while a fork shares the postings.

use super::array::Id;
use keyspace::compaction::{MovedRange, move_node};
use keyspace::prefetch::prefetch_slice;
use keyspace::tree::{Element, Tree};
use smallvec::SmallVec;
use std::sync::Arc;

/// The most postings in a block or in the tail.
const BLOCK: usize = 64;

/// The memory of a list or a block, without its postings.
const OVERHEAD_BYTES: u64 = 80;

/// A term's occurrences in one document.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Posting {
    pub(crate) id: Id,
    pub(crate) frequency: u32,
    /// The bits of the fields that contain the term.
    pub(crate) fields: u64,
}

/// The postings of one term. Most terms are in a single document, and need no allocation.
#[derive(Clone, Debug)]
pub(crate) enum Postings {
    One(Posting),
    Many(Arc<List>),
}

#[derive(Clone, Debug, Default)]
pub(crate) struct List {
    len: usize,
    blocks: Tree<Block>,
    /// The `end` of the last block. The tail has the ids from there on.
    blocks_end: Id,
    tail: Vec<Posting>,
}

/// The postings whose ids are at least the previous block's `end`, and below this block's `end`. A block is
/// never empty.
#[derive(Clone, Debug)]
struct Block {
    end: Id,
    postings: Arc<Vec<Posting>>,
}

impl Element for Block {
    type Key = Id;

    fn key(&self) -> Id {
        self.end
    }

    fn bytes(&self) -> u64 {
        bytes_of(&self.postings)
    }

    fn relocate(&mut self, _: MovedRange) {
        move_node(&mut self.postings);
    }
}

impl Postings {
    /// The number of documents.
    pub(crate) fn len(&self) -> usize {
        if let Postings::Many(list) = self { list.len } else { 1 }
    }

    /// Moves the postings to new allocations, unless a fork shares them.
    pub(crate) fn relocate(&mut self) {
        if let Postings::Many(list) = self
            && let Some(list) = move_node(list)
        {
            list.blocks.relocate(MovedRange::ALL);
        }
    }

    pub(crate) fn get(&self, id: Id) -> Option<&Posting> {
        let some = match self {
            Postings::One(only) => std::slice::from_ref(only),
            Postings::Many(list) => match list.block_of(id) {
                Some(rank) => &list.blocks.get(rank)?.postings[..],
                None => &list.tail,
            },
        };
        some.get(position(some, id).ok()?)
    }

    /// Visits the postings in the order of their ids.
    pub(crate) fn for_each(&self, mut visit: impl FnMut(&Posting)) {
        match self {
            Postings::One(only) => visit(only),
            Postings::Many(list) => {
                list.blocks.iter().flat_map(|it| &*it.postings).chain(&list.tail).for_each(visit)
            }
        }
    }

    /// Prefetches a document's place in each of these posting lists, one level of the lists at a time.
    pub(super) fn prefetch(all: &[&Self], id: Id) {
        let lists =
            all.iter().filter_map(|it| if let Postings::Many(list) = it { Some(&**list) } else { None });
        lists.clone().for_each(|list| prefetch_slice(std::slice::from_ref(list)));
        let mut blocks = SmallVec::<_, 32>::new();
        for list in lists {
            match list.block_of(id).and_then(|rank| list.blocks.get(rank)) {
                Some(block) => blocks.push(&*block.postings),
                None => prefetch_slice(&list.tail[list.tail.len().saturating_sub(8)..]),
            }
        }
        blocks.into_iter().for_each(|block| prefetch_slice(block));
    }

    pub(super) fn memory_bytes(&self) -> u64 {
        if let Postings::Many(list) = self { list.blocks.bytes() + bytes_of(&list.tail) } else { 0 }
    }

    /// Adds a posting, or merges it into the posting that its document already has. Returns the resulting
    /// frequency.
    pub(super) fn add(&mut self, posting: Posting) -> u32 {
        match self {
            Postings::One(only) if only.id == posting.id => only.merge(posting),
            Postings::One(only) => {
                let tail = if only.id < posting.id { vec![*only, posting] } else { vec![posting, *only] };
                *self = Postings::Many(Arc::new(List { len: 2, tail, ..List::default() }));
                posting.frequency
            }
            Postings::Many(list) => Arc::make_mut(list).add(posting),
        }
    }

    /// Removes a document's posting. If it is the only posting, it stays, and the result is true: the caller
    /// must then remove the whole term.
    pub(super) fn remove(&mut self, id: Id) -> bool {
        let Postings::Many(list) = self else { return self.get(id).is_some() };
        Arc::make_mut(list).remove(id);
        if list.len == 1 {
            *self = Postings::One(list.blocks.first().map_or(&list.tail, |it| &it.postings)[0]);
        }
        false
    }
}

impl Posting {
    fn merge(&mut self, more: Self) -> u32 {
        (self.frequency, self.fields) =
            (self.frequency.saturating_add(more.frequency), self.fields | more.fields);
        self.frequency
    }
}

impl List {
    /// The rank of the block to which an id belongs, unless it belongs to the tail.
    fn block_of(&self, id: Id) -> Option<usize> {
        (id < self.blocks_end).then(|| self.blocks.search(id, |_| true))
    }

    fn add(&mut self, posting: Posting) -> u32 {
        let rank = self.block_of(posting.id);
        let mut add_to = |some: &mut Vec<Posting>| match position(some, posting.id) {
            Ok(at) => (some[at].merge(posting), None),
            Err(at) => {
                some.insert(at, posting);
                self.len += 1;
                let count = if at + 1 == some.len() { some.len() - 1 } else { some.len() / 2 };
                (posting.frequency, (some.len() == BLOCK).then(|| split_front(some, count)))
            }
        };
        let (frequency, front) = match rank {
            Some(rank) => self.blocks.update(rank, |block| add_to(Arc::make_mut(&mut block.postings))),
            None => add_to(&mut self.tail),
        };
        if let Some(block) = front {
            self.blocks_end = self.blocks_end.max(block.end);
            self.blocks.insert(rank.unwrap_or(self.blocks.len()), block);
        }
        frequency
    }

    fn remove(&mut self, id: Id) {
        let rank = self.block_of(id);
        let mut remove_from = |some: &mut Vec<Posting>| {
            if let Ok(at) = position(some, id) {
                some.remove(at);
                self.len -= 1;
            }
            if some.len() * 3 < some.capacity() {
                some.shrink_to_fit();
            }
            some.is_empty()
        };
        let Some(rank) = rank else {
            remove_from(&mut self.tail);
            return;
        };
        if self.blocks.update(rank, |block| remove_from(Arc::make_mut(&mut block.postings))) {
            self.blocks.remove(rank);
            self.blocks_end = self.blocks.last().map_or(Id(0), |last| last.end);
        }
    }
}

fn position(some: &[Posting], id: Id) -> Result<usize, usize> {
    match some.last() {
        Some(last) if last.id >= id => some.binary_search_by_key(&id, |it| it.id),
        _ => Err(some.len()),
    }
}

/// Moves the first `count` postings into a new block. At least one posting must remain.
fn split_front(some: &mut Vec<Posting>, count: usize) -> Block {
    let rest = some.split_off(count);
    Block { end: rest[0].id, postings: Arc::new(std::mem::replace(some, rest)) }
}

/// The memory of a block or a tail, with a quarter added for spare capacity.
fn bytes_of(some: &[Posting]) -> u64 {
    OVERHEAD_BYTES + size_of_val(some) as u64 * 5 / 4
}
