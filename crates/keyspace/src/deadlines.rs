//! The expiry index. For each key with a TTL, it holds the key's deadline and the position by which the table
//! finds the key. The index is exact at all times, because `DBSIZE`, `RANDOMKEY` and eviction count in it.
//!
//! The deadlines of one block share their upper bytes, so that a key usually takes 9 to 11 bytes.

use crate::blocks::{Block, BlockTree};
use crate::capacity;
use crate::position::Position;
use crate::prefetch::prefetch_slice;
use base::UnixMillis;

/// The most deadlines of a block. The limit is small in tests, so that they have many blocks.
const BLOCK_LEN_MAX: usize = if cfg!(test) { 12 } else { 96 };
/// Two adjacent blocks are merged if they have at most this many deadlines together.
const BLOCK_LEN_MERGED: usize = BLOCK_LEN_MAX * 3 / 4;

const POSITION_BYTES: usize = size_of::<Position>();

/// The deadlines of a database, earliest first.
#[derive(Debug, Default)]
pub(crate) struct Deadlines {
    /// A multiset: keys with the same deadline and position have one element each.
    blocks: BlockTree<DeadlineBlock>,
    /// Whether the index stays empty; see `Keyspace::disable_expiry_index`.
    pub(crate) is_disabled: bool,
}

/// A key's expiry time and position.
type Deadline = (UnixMillis, Position);

/// Sorted deadlines, as rows of equal width.
#[derive(Clone, Debug)]
struct DeadlineBlock {
    /// Each row is a position, followed by the lower `time_bytes` bytes of a time. Both are little-endian.
    rows: Vec<u8>,
    /// The upper bytes that all times share. The lower `time_bytes` bytes are zero.
    shared_time: u64,
    /// From 1 to 8.
    time_bytes: u8,
    len: u16,
}

impl Deadlines {
    /// The number of deadlines.
    pub(crate) fn len(&self) -> u64 {
        self.blocks.len() as u64
    }

    /// Adds the deadline, if any, of a key at `position`.
    #[inline]
    pub(crate) fn add(&mut self, at: Option<UnixMillis>, position: Position) {
        let Some(at) = at.filter(|_| !self.is_disabled) else { return };
        match self.blocks.len() {
            0 => self.blocks.push(DeadlineBlock::new(&[(at, position)])),
            _ => self.blocks.edit((at, position), |block| block.insert((at, position))),
        }
    }

    /// Removes the deadline, if any, of a key at `position`.
    #[inline]
    pub(crate) fn remove(&mut self, at: Option<UnixMillis>, position: Position) {
        let Some(at) = at.filter(|_| !self.is_disabled) else { return };
        let mut is_known = false;
        self.blocks.edit((at, position), |block| {
            is_known = block.remove((at, position));
            None
        });
        base::invariant!("every volatile key is in the index of deadlines", is_known);
    }

    /// Changes the deadline of a key at `position`.
    #[inline]
    pub(crate) fn replace(
        &mut self,
        before: Option<UnixMillis>,
        after: Option<UnixMillis>,
        position: Position,
    ) {
        if before != after {
            self.add(after, position);
            self.remove(before, position);
        }
    }

    /// The earliest deadline.
    #[inline]
    pub(crate) fn first(&self) -> Option<UnixMillis> {
        self.blocks.first().map(|(at, _)| at)
    }

    /// The latest deadline, with the position of its key.
    pub(crate) fn last(&self) -> Option<(UnixMillis, Position)> {
        self.nth(self.len().checked_sub(1)?)
    }

    /// The deadline of this rank, with the position of its key.
    pub(crate) fn nth(&self, rank: u64) -> Option<(UnixMillis, Position)> {
        self.blocks.at(usize::try_from(rank).ok()?).map(|(block, index)| block.get(index))
    }

    /// The deadlines up to `now`, earliest first and without duplicates.
    pub(crate) fn due(&self, now: UnixMillis) -> impl Iterator<Item = (UnixMillis, Position)> {
        let mut last = None;
        let due = self.iter().take_while(move |&(at, _)| at <= now);
        due.filter(move |&deadline| last.replace(deadline) != Some(deadline))
    }

    /// The number of keys that have expired at `now`.
    pub(crate) fn count_due(&self, now: UnixMillis) -> u64 {
        if self.first().is_none_or(|first| first > now) {
            return 0;
        }
        let end = (now, Position::LAST);
        self.blocks.find(end).map_or(0, |(block, before)| (before + block.count_up_to(end)) as u64)
    }

    /// Moves the deadlines of the keys from slot `at` on into a new index.
    pub(crate) fn split_off(&mut self, at: u16) -> Self {
        let of = |deadlines: Vec<Deadline>| {
            let mut blocks = BlockTree::default();
            deadlines.chunks(BLOCK_LEN_MAX).for_each(|chunk| blocks.push(DeadlineBlock::new(chunk)));
            Self { blocks, is_disabled: false }
        };
        let (lower, upper) = self.iter().partition(|(_, position)| position.slot() < at);
        *self = of(lower);
        of(upper)
    }

    /// Frees about `limit` deadlines of a discarded index. Returns whether any are left.
    pub(crate) fn free_some(&mut self, limit: usize) -> bool {
        self.blocks.free_some(limit)
    }

    /// Panics if the order or the structure is broken.
    pub(crate) fn check(&self) {
        self.blocks.check();
        base::invariant!("deadlines are in order", self.iter().is_sorted());
    }

    fn iter(&self) -> impl Iterator<Item = Deadline> {
        self.blocks.iter_from(0).flat_map(|(block, _)| block.iter())
    }
}

impl DeadlineBlock {
    /// A block of these sorted deadlines, of which there is at least one.
    fn new(deadlines: &[Deadline]) -> Self {
        let (first, last) = (deadlines[0].0.0, deadlines[deadlines.len() - 1].0.0);
        let time_bytes = ((first ^ last) | 1).ilog2() as u8 / 8 + 1;
        let mut block = Self { rows: Vec::new(), shared_time: 0, time_bytes, len: deadlines.len() as u16 };
        block.shared_time = first & !block.time_mask();
        let row_bytes = block.row_bytes();
        capacity::reserve(&mut block.rows, deadlines.len() * row_bytes);
        block.rows.resize(deadlines.len() * row_bytes, 0);
        deadlines.iter().enumerate().for_each(|(index, deadline)| block.set(index, *deadline));
        block
    }

    #[inline]
    fn row_bytes(&self) -> usize {
        POSITION_BYTES + usize::from(self.time_bytes)
    }

    /// The number of bits of a time that a row omits.
    #[inline]
    fn shared_bits(&self) -> u32 {
        u64::BITS - 8 * u32::from(self.time_bytes)
    }

    /// The bits of a time that a row stores.
    #[inline]
    fn time_mask(&self) -> u64 {
        u64::MAX >> self.shared_bits()
    }

    #[inline]
    fn get(&self, index: usize) -> Deadline {
        let row = &self.rows[index * self.row_bytes()..][..self.row_bytes()];
        let word = |bytes: Option<&[u8; 8]>| u64::from_le_bytes(*bytes.expect("a row is longer than a word"));
        let time = word(row.last_chunk()) >> self.shared_bits();
        (UnixMillis(self.shared_time | time), Position::of_bits(word(row.first_chunk())))
    }

    #[inline]
    fn set(&mut self, index: usize, (at, position): Deadline) {
        let (row_bytes, time) = (self.row_bytes(), at.0 << self.shared_bits());
        let row = &mut self.rows[index * row_bytes..][..row_bytes];
        // The two words overlap, and the position overwrites the zeros before the time.
        row[row_bytes - 8..].copy_from_slice(&time.to_le_bytes());
        row[..POSITION_BYTES].copy_from_slice(&position.bits().to_le_bytes());
    }

    fn iter(&self) -> impl Iterator<Item = Deadline> {
        (0..self.len()).map(|index| self.get(index))
    }

    /// The number of rows that sort before `deadline` or equal it.
    #[inline]
    fn count_up_to(&self, deadline: Deadline) -> usize {
        // Binary search misses the cache at every step unless the whole block is prefetched.
        prefetch_slice(&self.rows);
        let number = |(at, position): Deadline| u128::from(at.0) << 64 | u128::from(position.bits());
        let is_up_to = |index: usize| number(self.get(index)) <= number(deadline);
        // New deadlines are mostly the latest, and the earliest are removed when they are due.
        let (mut low, mut len) = match self.len() - 1 {
            last if is_up_to(last) => return last + 1,
            last if last == 0 || !is_up_to(1) => (0, 1),
            last => (0, last),
        };
        while len > 1 {
            let half = len / 2;
            low = std::hint::select_unpredictable(is_up_to(low + half), low + half, low);
            len -= half;
        }
        low + usize::from(is_up_to(low))
    }

    /// Inserts a deadline. If the block overflows, returns its upper half.
    fn insert(&mut self, deadline: Deadline) -> Option<Self> {
        let index = self.count_up_to(deadline);
        if self.len() == BLOCK_LEN_MAX || deadline.0.0 & !self.time_mask() != self.shared_time {
            return self.rebuild_with(index, deadline);
        }
        let (row_bytes, end) = (self.row_bytes(), self.rows.len());
        capacity::reserve(&mut self.rows, row_bytes);
        self.rows.resize(end + row_bytes, 0);
        self.rows.copy_within(index * row_bytes..end, (index + 1) * row_bytes);
        self.set(index, deadline);
        self.len += 1;
        None
    }

    /// Inserts a deadline at `index` by encoding all rows again. If the block overflows, returns its upper
    /// half.
    fn rebuild_with(&mut self, index: usize, deadline: Deadline) -> Option<Self> {
        let mut all = Vec::with_capacity(self.len() + 1);
        all.extend(self.iter());
        all.insert(index, deadline);
        let (lower, upper) = all.split_at(if all.len() > BLOCK_LEN_MAX { all.len() / 2 } else { all.len() });
        *self = Self::new(lower);
        (!upper.is_empty()).then(|| Self::new(upper))
    }

    /// Removes one row that equals `deadline`. Returns whether there was such a row.
    fn remove(&mut self, deadline: Deadline) -> bool {
        let last = self.count_up_to(deadline).checked_sub(1);
        let Some(index) = last.filter(|index| self.get(*index) == deadline) else { return false };
        let row_bytes = self.row_bytes();
        self.rows.drain(index * row_bytes..(index + 1) * row_bytes);
        capacity::shrink(&mut self.rows);
        self.len -= 1;
        true
    }
}

impl Block for DeadlineBlock {
    type Key = Deadline;

    #[inline]
    fn first(&self) -> Deadline {
        self.get(0)
    }

    #[inline]
    fn len(&self) -> usize {
        usize::from(self.len)
    }

    /// A deadline's memory is accounted with its key's record.
    #[inline]
    fn bytes(&self) -> u64 {
        0
    }

    #[inline]
    fn merged(&self, next: &Self) -> Option<Self> {
        let are_short = self.len() + next.len() <= BLOCK_LEN_MERGED;
        are_short.then(|| Self::new(&Vec::from_iter(self.iter().chain(next.iter()))))
    }
}

#[cfg(test)]
mod tests {
    use super::{Deadline, Deadlines};
    use crate::position::Position;
    use base::{Rng, UnixMillis};

    fn assert_equal(index: &Deadlines, model: &[Deadline], now: UnixMillis) {
        index.check();
        assert!((0..).map_while(|rank| index.nth(rank)).eq(model.iter().copied()));
        assert_eq!((index.first(), index.last()), (model.first().map(|it| it.0), model.last().copied()));
        let mut due = Vec::from_iter(model.iter().copied().filter(|(at, _)| *at <= now));
        assert_eq!(index.count_due(now), due.len() as u64);
        due.dedup();
        assert_eq!(Vec::from_iter(index.due(now)), due);
    }

    #[test]
    fn the_index_equals_a_sorted_list() {
        for seed in 0..16 {
            let (mut rng, mut index, mut model) = (Rng::new(seed), Deadlines::default(), Vec::new());
            // The times need every width, and with few bits there are runs of duplicates across blocks.
            let (origin, bits) = (rng.next_u64(), 2 + 4 * seed);
            let time = |rng: &mut Rng| UnixMillis(origin ^ rng.next_u64() >> (63 - rng.below(bits + 2)));
            for step in 0..1500 {
                let (mut before, mut position) = (None, Position::of_bits(u64::MAX / 3 * rng.below(4)));
                if !model.is_empty() && rng.chance(if step < 700 { 1 } else { 9 }, 10) {
                    let removed: Deadline = model.remove(rng.below(model.len() as u64) as usize);
                    (before, position) = (Some(removed.0), removed.1);
                }
                let after = (step < 700 || rng.chance(1, 10)).then(|| time(&mut rng));
                index.replace(before, after, position);
                if let Some(at) = after {
                    model.insert(model.partition_point(|it| *it < (at, position)), (at, position));
                }
                if step == 800 {
                    let upper =
                        Vec::from_iter(model.extract_if(.., |(_, position)| position.slot() >= 12_000));
                    assert_equal(&index.split_off(12_000), &upper, time(&mut rng));
                }
                if step % 25 == 0 {
                    assert_equal(&index, &model, time(&mut rng));
                }
            }
        }
    }
}
