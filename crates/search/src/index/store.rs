//! The vectors of one field, side by side in blocks. A scan reads the vectors in the order of their
//! addresses, and a graph finds a vector by its node's id alone. While a fork shares the store, a write
//! copies one block.

use super::array::{Array, Id, Slab};
use super::distance::Word;
use std::sync::Arc;

/// A block has at most this many words, unless one vector has more.
const BLOCK_WORDS_MAX: usize = 8192;
const BLOCK_VECTORS_MAX: usize = 64;

/// The memory of a vector, without its words.
const OVERHEAD_BYTES: u64 = 24;

/// Vectors by their own ids. A vector outlives its document for as long as a graph needs it.
#[derive(Clone, Debug)]
pub(super) struct Store {
    /// The number of words in one vector.
    length: usize,
    /// The base-2 logarithm of the number of vectors in a block.
    block_bits: u32,
    blocks: Array<Block>,
    documents: Slab<Id>,
    of_document: Array<Id>,
    /// The number of vectors, including the vectors that have lost their document.
    stored: u64,
}

#[derive(Clone, Debug)]
struct Block {
    used: usize,
    words: Arc<[Word]>,
}

impl Store {
    pub(super) fn new(length: usize) -> Self {
        let block_bits = (BLOCK_WORDS_MAX / length).clamp(1, BLOCK_VECTORS_MAX).ilog2();
        let (blocks, documents, of_document) = Default::default();
        Self { length, block_bits, blocks, documents, of_document, stored: 0 }
    }

    /// The number of documents.
    pub(super) fn len(&self) -> usize {
        self.of_document.len()
    }

    /// An id above all vectors' ids.
    pub(super) fn end(&self) -> Id {
        self.documents.end()
    }

    /// The memory of the stored vectors. Free places in blocks don't count, because the next vectors fill
    /// them.
    pub(super) fn memory_bytes(&self) -> u64 {
        self.stored * (OVERHEAD_BYTES + (size_of::<Word>() * self.length) as u64)
    }

    #[inline]
    pub(super) fn get(&self, id: Id) -> &[Word] {
        let (block, start) = self.place(id);
        &self.blocks.get(block).expect("the vector is stored").words[start..][..self.length]
    }

    #[inline]
    pub(super) fn document(&self, id: Id) -> Option<Id> {
        self.documents.values.get(id).copied()
    }

    pub(super) fn of_document(&self, document: Id) -> Option<&[Word]> {
        self.of_document.get(document).map(|id| self.get(*id))
    }

    /// The documents with their vectors.
    pub(super) fn iter(&self) -> impl Iterator<Item = (Id, &[Word])> {
        self.documents.values.iter().map(|(id, document)| (*document, self.get(id)))
    }

    /// Stores a vector for a document that has none, and returns the vector's id.
    pub(super) fn insert(&mut self, document: Id, vector: &[Word]) -> Id {
        let id = self.documents.allocate();
        let (number, start) = self.place(id);
        let mut block = self.blocks.set(number, None).unwrap_or_else(|| Block {
            used: 0,
            words: std::iter::repeat_n(0, self.length << self.block_bits).collect(),
        });
        Arc::make_mut(&mut block.words)[start..][..self.length].copy_from_slice(vector);
        self.blocks.set(number, Some(Block { used: block.used + 1, ..block }));
        self.documents.values.set(id, Some(document));
        self.of_document.set(document, Some(id));
        self.stored += 1;
        id
    }

    /// Detaches a vector from its document, and returns the vector's id. The id stays valid until `free`.
    pub(super) fn detach(&mut self, document: Id) -> Option<Id> {
        self.of_document.set(document, None).inspect(|id| _ = self.documents.values.set(*id, None))
    }

    /// Frees a detached vector.
    pub(super) fn free(&mut self, id: Id) {
        let (number, _) = self.place(id);
        let block = self.blocks.set(number, None).filter(|block| block.used > 1);
        self.blocks.set(number, block.map(|block| Block { used: block.used - 1, ..block }));
        self.documents.release(id);
        self.stored -= 1;
    }

    /// A vector's block, and its offset there.
    #[inline]
    fn place(&self, Id(id): Id) -> (Id, usize) {
        (Id(id >> self.block_bits), (id & ((1 << self.block_bits) - 1)) as usize * self.length)
    }
}
