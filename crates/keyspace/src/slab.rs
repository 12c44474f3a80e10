//! The collections of one database, which records refer to by index. The indexes depend on history, so
//! nothing that replicas compare may depend on them.
//!
//! Invariant: a chunk holds only collections whose keys are in one page of the table. So a split moves whole
//! chunks, and their references stay valid.

use crate::table::PAGES;
use crate::types::Collection;

const CHUNK: usize = 256;

/// A slab of collections.
#[derive(Debug, Default)]
pub(crate) struct Collections {
    /// Many small arrays, so that growth never moves them all.
    chunks: Vec<Chunk>,
    /// The chunks that belong to no page, after a split.
    vacant: Vec<usize>,
    /// The unused places of each page of the table. Empty until the first insertion.
    pages: Vec<Room>,
}

#[derive(Debug, Default)]
struct Chunk {
    page: usize,
    items: Vec<Option<Collection>>,
}

/// The unused places of one page.
#[derive(Debug, Default)]
struct Room {
    free: Vec<u32>,
    /// The chunk that may still grow.
    newest: Option<usize>,
}

fn chunk_and_index(reference: u32) -> (usize, usize) {
    (reference as usize / CHUNK, reference as usize % CHUNK)
}

impl Collections {
    /// Stores the collection of a key in `page`, and returns its reference.
    pub(crate) fn insert(&mut self, page: usize, collection: Collection) -> u32 {
        self.pages.resize_with(PAGES, Room::default);
        let room = &mut self.pages[page];
        if let Some(reference) = room.free.pop() {
            let (chunk, index) = chunk_and_index(reference);
            self.chunks[chunk].items[index] = Some(collection);
            return reference;
        }
        let open = room.newest.filter(|chunk| self.chunks[*chunk].items.len() < CHUNK);
        let number = open.or_else(|| self.vacant.pop()).unwrap_or_else(|| {
            self.chunks.push(Chunk::default());
            self.chunks.len() - 1
        });
        let chunk = &mut self.chunks[number];
        (room.newest, chunk.page) = (Some(number), page);
        chunk.items.push(Some(collection));
        u32::try_from(number * CHUNK + chunk.items.len() - 1).expect("a shard has far fewer keys than 2^32")
    }

    pub(crate) fn get(&self, reference: u32) -> &Collection {
        let (chunk, index) = chunk_and_index(reference);
        self.chunks[chunk].items[index].as_ref().expect("a record's collection exists")
    }

    pub(crate) fn get_mut(&mut self, reference: u32) -> &mut Collection {
        let (chunk, index) = chunk_and_index(reference);
        self.chunks[chunk].items[index].as_mut().expect("a record's collection exists")
    }

    /// The page of a collection's key.
    pub(crate) fn page_of(&self, reference: u32) -> usize {
        self.chunks[chunk_and_index(reference).0].page
    }

    pub(crate) fn remove(&mut self, reference: u32) -> Collection {
        let (chunk, index) = chunk_and_index(reference);
        let Chunk { page, items } = &mut self.chunks[chunk];
        self.pages[*page].free.push(reference);
        items[index].take().expect("a record's collection exists")
    }

    /// Moves the collections of the pages from `first` on into a new slab, under the same references.
    pub(crate) fn split_off(&mut self, first: usize) -> Self {
        let mut upper = Self::default();
        for chunk in &mut self.chunks {
            upper.chunks.push(if chunk.page >= first { std::mem::take(chunk) } else { Chunk::default() });
        }
        let rooms = self.pages.iter_mut().enumerate();
        upper.pages = rooms
            .map(|(page, room)| if page >= first { std::mem::take(room) } else { Room::default() })
            .collect();
        for slab in [self, &mut upper] {
            slab.vacant =
                (0..slab.chunks.len()).filter(|chunk| slab.chunks[*chunk].items.is_empty()).collect();
        }
        upper
    }

    /// The number of collections.
    pub(crate) fn len(&self) -> usize {
        let places: usize = self.chunks.iter().map(|chunk| chunk.items.len()).sum();
        places - self.pages.iter().map(|room| room.free.len()).sum::<usize>()
    }

    /// Frees about `limit` elements of a discarded slab. Returns whether any are left.
    pub(crate) fn free_some(&mut self, mut limit: usize) -> bool {
        self.pages = Vec::new();
        while let Some(Chunk { items, .. }) = self.chunks.last_mut() {
            let Some(last) = items.last_mut() else {
                self.chunks.pop();
                continue;
            };
            if limit == 0 {
                return true;
            }
            if let Some(collection) = last {
                let count = collection.contents().count().max(1);
                if collection.contents_mut().free_some(limit) {
                    return true;
                }
                limit = limit.saturating_sub(count);
            }
            items.pop();
        }
        false
    }
}
