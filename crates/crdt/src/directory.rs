//! The directory of extendible hashing (Fagin, Nievergelt, Pippenger and Strong 1979). The upper bits of a
//! hash select a bucket, so the buckets are in hash order.

use alloc::boxed::Box;
use smallvec::SmallVec;

/// The most directory cells per bucket. Uniform hashes need few; skewed hashes get longer buckets instead.
const CELLS_MAX: usize = 16;

/// The items whose hashes share a prefix. The default bucket is empty, and its prefix has no bits.
pub(crate) trait Bucket: Default {
    /// The length of the prefix in bits.
    fn depth(&self) -> u32;

    /// Lengthens the prefix by one bit, and returns a bucket of the items in whose hashes that `bit` is set.
    fn split_off(&mut self, bit: u64) -> Self;
}

/// Buckets that together cover all hashes.
#[derive(Clone, Debug)]
pub(crate) struct Directory<T> {
    /// A bucket index for each hash prefix. Empty while there is only one bucket.
    cells: Box<[u32]>,
    buckets: SmallVec<T, 1>,
}

impl<T: Bucket> Default for Directory<T> {
    fn default() -> Self {
        Self { cells: Box::default(), buckets: [T::default()].into() }
    }
}

impl<T: Bucket> Directory<T> {
    /// The bucket for a hash.
    #[inline]
    pub(crate) fn get(&self, hash: u64) -> &T {
        &self.buckets[self.index_at(self.cell_of(hash))]
    }

    /// The bucket for a hash, to be changed.
    #[inline]
    pub(crate) fn get_mut(&mut self, hash: u64) -> &mut T {
        let index = self.index_at(self.cell_of(hash));
        &mut self.buckets[index]
    }

    /// The only bucket; `None` if there are several.
    #[inline]
    pub(crate) fn only(&self) -> Option<&T> {
        self.buckets.first().filter(|_| self.cells.is_empty())
    }

    /// The buckets for the hashes from `first` to `last`, in order.
    pub(crate) fn range(&self, first: u64, last: u64) -> impl Iterator<Item = &T> {
        let (mut cell, last_cell) = (self.cell_of(first), self.cell_of(last));
        core::iter::from_fn(move || {
            let bucket = (cell <= last_cell).then(|| &self.buckets[self.index_at(cell)])?;
            let width = 1 << (self.depth() - bucket.depth());
            cell = (cell / width + 1) * width;
            Some(bucket)
        })
    }

    /// Splits the bucket for a hash, unless the directory would grow too large.
    pub(crate) fn split(&mut self, hash: u64) {
        let depth = self.get(hash).depth() + 1;
        if depth > self.depth() {
            if self.cells.len() >= CELLS_MAX * self.buckets.len() {
                return;
            }
            let cells = if self.cells.is_empty() { &[0][..] } else { &self.cells[..] };
            self.cells = cells.iter().flat_map(|cell| [*cell, *cell]).collect();
        }
        let bit = 1 << (64 - depth);
        let upper = self.get_mut(hash).split_off(bit);
        let width = 1 << (self.depth() - depth);
        let start = self.cell_of(hash | bit) / width * width;
        self.cells[start..start + width].fill(self.buckets.len() as u32);
        self.buckets.push(upper);
    }

    /// Whether the directory's size is in proportion to the number of buckets.
    #[cfg(test)]
    pub(crate) fn is_bounded(&self) -> bool {
        self.cells.len() <= CELLS_MAX * 2 * self.buckets.len()
    }

    /// The number of hash bits that index the cells.
    #[inline]
    fn depth(&self) -> u32 {
        self.cells.len().max(1).trailing_zeros()
    }

    #[inline]
    fn cell_of(&self, hash: u64) -> usize {
        hash.checked_shr(64 - self.depth()).unwrap_or(0) as usize
    }

    /// The index of a cell's bucket.
    #[inline]
    fn index_at(&self, cell: usize) -> usize {
        self.cells.get(cell).map_or(0, |index| *index as usize)
    }
}
