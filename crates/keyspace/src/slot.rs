//! The entries of one slot, sorted by position and then by key.
//!
//! A slot of ordinary size is one sorted array. A slot that one hash tag has filled with millions of keys is
//! many arrays, indexed by a directory (extendible hashing, Fagin et al. 1979). The directory uses the
//! *upper* bits of the hash, which keeps the arrays in order. An insertion shifts at most one array, however
//! large the slot is.

use crate::capacity;
use crate::position::{HASH_BITS, Position};
use crate::record::Record;

/// An array with more entries is split.
const LEAF_MAX: usize = 128;
/// Two sibling leaves with at most this many entries in total are merged.
const LEAF_MERGED: usize = LEAF_MAX / 2;
/// The directory doubles only if it has this many entries per cell, so that skewed hashes can't inflate it.
const ENTRIES_PER_CELL_MIN: usize = 16;

/// The number of entries that are examined around the estimated index.
const WINDOW: usize = 16;
/// Keys of more bytes are compared with `memcmp`.
const SHORT_KEY_BYTES_MAX: usize = 48;

/// One key's position and record.
#[derive(Debug)]
pub(crate) struct Entry {
    pub(crate) position: Position,
    pub(crate) record: Record,
}

/// The entries of one slot.
#[derive(Debug)]
pub(crate) enum Slot {
    /// One sorted array.
    Small(Vec<Entry>),
    /// Many sorted arrays.
    Large(Box<Directory>),
}

/// Sorted arrays by the upper bits of the hash.
#[derive(Debug)]
pub(crate) struct Directory {
    len: usize,
    /// The number of hash bits that index `cells`.
    depth: u32,
    /// The leaf index of each cell. The cells of one leaf are adjacent.
    cells: Vec<u32>,
    leaves: Vec<Leaf>,
}

#[derive(Debug)]
struct Leaf {
    /// The hash prefix of this leaf.
    prefix: u64,
    /// How many upper bits all hashes here share.
    depth: u32,
    entries: Vec<Entry>,
}

/// The index at which a key is, or would be inserted. Valid until the slot changes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct EntryIndex {
    leaf: u32,
    index: u32,
}

impl Slot {
    /// An empty slot.
    pub(crate) const EMPTY: Self = Self::Small(Vec::new());

    /// Visits all arrays, to change their records.
    pub(crate) fn for_each_array(&mut self, mut visit: impl FnMut(&mut [Entry])) {
        match self {
            Self::Small(entries) => visit(entries),
            Self::Large(directory) => directory.leaves.iter_mut().for_each(|leaf| visit(&mut leaf.entries)),
        }
    }

    /// The number of entries.
    pub(crate) fn len(&self) -> usize {
        match self {
            Slot::Small(entries) => entries.len(),
            Slot::Large(directory) => directory.len,
        }
    }

    /// Where `key` is (`Ok`) or would be (`Err`).
    #[inline]
    pub(crate) fn locate(&self, position: Position, key: &[u8]) -> Result<EntryIndex, EntryIndex> {
        match self {
            Slot::Small(entries) => locate(entries, 0, 0, position, key),
            Slot::Large(directory) => {
                let leaf = directory.leaf_of(position);
                let found = &directory.leaves[leaf as usize];
                locate(&found.entries, leaf, found.depth, position, key)
            }
        }
    }

    /// The entries from `position` on, within the array for that position. Reads no keys.
    #[inline]
    pub(crate) fn at_or_after(&self, position: Position) -> &[Entry] {
        let (entries, depth) = match self {
            Slot::Small(entries) => (entries, 0),
            Slot::Large(directory) => {
                let leaf = &directory.leaves[directory.leaf_of(position) as usize];
                (&leaf.entries, leaf.depth)
            }
        };
        &entries[first_from(entries, depth, position)..]
    }

    /// The entries that `Slot::at_or_after` will most likely read.
    #[inline]
    pub(crate) fn around(&self, position: Position) -> &[Entry] {
        let (entries, depth): (&[Entry], u32) = match self {
            Slot::Small(entries) => (entries, 0),
            Slot::Large(directory) => {
                let leaf = &directory.leaves[directory.leaf_of(position) as usize];
                (&leaf.entries, leaf.depth)
            }
        };
        let start = guess(entries.len(), depth, position);
        &entries[start..entries.len().min(start + WINDOW)]
    }

    /// The entry that was located.
    #[inline]
    pub(crate) fn at(&self, entry_index: EntryIndex) -> &Entry {
        match self {
            Slot::Small(entries) => &entries[entry_index.index as usize],
            Slot::Large(directory) => {
                &directory.leaves[entry_index.leaf as usize].entries[entry_index.index as usize]
            }
        }
    }

    /// The entry that was located, to change its record.
    #[inline]
    pub(crate) fn at_mut(&mut self, entry_index: EntryIndex) -> &mut Entry {
        match self {
            Slot::Small(entries) => &mut entries[entry_index.index as usize],
            Slot::Large(directory) => {
                &mut directory.leaves[entry_index.leaf as usize].entries[entry_index.index as usize]
            }
        }
    }

    /// Inserts a new entry at the index that `Slot::locate` returned.
    pub(crate) fn insert(&mut self, entry_index: EntryIndex, entry: Entry) {
        match self {
            Slot::Small(entries) => {
                insert(entries, entry_index.index as usize, entry);
                if entries.len() > LEAF_MAX {
                    *self = Slot::Large(Box::new(Directory::new(std::mem::take(entries))));
                }
            }
            Slot::Large(directory) => directory.insert(entry_index, entry),
        }
    }

    /// Gives one array the capacity that it would need if the slot had `mean_len` entries. Successive values
    /// of `mean_len` select the arrays in turn. An array with less than half of its share is left alone.
    #[inline]
    pub(crate) fn grow_ahead(&mut self, mean_len: usize) {
        let (entries, depth) = match self {
            Slot::Small(entries) => (entries, 0),
            Slot::Large(directory) => {
                let index = mean_len % directory.leaves.len();
                let leaf = &mut directory.leaves[index];
                (&mut leaf.entries, leaf.depth)
            }
        };
        let (len, share) = (entries.len(), (mean_len >> depth).min(LEAF_MAX));
        if len < share && share <= 2 * len {
            capacity::reserve(entries, share - len);
        }
    }

    /// Removes the located entry.
    pub(crate) fn remove(&mut self, entry_index: EntryIndex) -> Entry {
        match self {
            Slot::Small(entries) => {
                let removed = entries.remove(entry_index.index as usize);
                capacity::shrink(entries);
                removed
            }
            Slot::Large(directory) => {
                let removed = directory.remove(entry_index);
                if directory.depth == 0 && directory.len <= LEAF_MERGED {
                    *self = Slot::Small(std::mem::take(&mut directory.leaves[0].entries));
                }
                removed
            }
        }
    }

    /// The entries from `from` on, up to the end of one array; empty if there are none.
    pub(crate) fn slice_from(&self, from: Position) -> &[Entry] {
        match self {
            Slot::Small(entries) => tail(entries, from),
            Slot::Large(directory) => directory.slice_from(from),
        }
    }

    /// The entry at `index`, which must exist. Linear in the number of arrays before it.
    pub(crate) fn nth(&self, mut index: usize) -> &Entry {
        match self {
            Slot::Small(entries) => &entries[index],
            Slot::Large(directory) => {
                let mut cell = 0;
                loop {
                    let leaf = &directory.leaves[directory.cells[cell] as usize];
                    if let Some(entry) = leaf.entries.get(index) {
                        return entry;
                    }
                    index -= leaf.entries.len();
                    cell += 1 << (directory.depth - leaf.depth);
                }
            }
        }
    }

    /// Frees up to `limit` entries, and returns their number. Afterwards, only `free_some` and `len` may be
    /// used on the slot.
    pub(crate) fn free_some(&mut self, limit: usize) -> usize {
        let entries = match self {
            Slot::Small(entries) => entries,
            Slot::Large(directory) => {
                while directory.leaves.len() > 1
                    && directory.leaves.last().is_some_and(|l| l.entries.is_empty())
                {
                    directory.leaves.pop();
                }
                &mut directory.leaves.last_mut().expect("a directory has a leaf").entries
            }
        };
        let count = limit.min(entries.len());
        entries.truncate(entries.len() - count);
        if let Slot::Large(directory) = self {
            directory.len -= count;
        }
        count
    }

    /// Panics if the order or the shape is broken.
    pub(crate) fn check(&self) {
        match self {
            Slot::Small(entries) => check_order(entries),
            Slot::Large(directory) => directory.check(),
        }
    }
}

impl Directory {
    fn new(entries: Vec<Entry>) -> Self {
        let len = entries.len();
        let mut directory =
            Self { len, depth: 0, cells: vec![0], leaves: vec![Leaf { prefix: 0, depth: 0, entries }] };
        directory.split(0);
        directory
    }

    #[inline]
    fn cell_of(&self, hash: u64) -> usize {
        if self.depth == 0 { 0 } else { (hash >> (64 - self.depth)) as usize }
    }

    #[inline]
    fn leaf_of(&self, position: Position) -> u32 {
        self.cells[self.cell_of(position.hash())]
    }

    fn insert(&mut self, entry_index: EntryIndex, entry: Entry) {
        let entries = &mut self.leaves[entry_index.leaf as usize].entries;
        insert(entries, entry_index.index as usize, entry);
        self.len += 1;
        if entries.len() > LEAF_MAX {
            self.split(entry_index.leaf);
        }
    }

    /// Splits a leaf by its next hash bit, if possible; otherwise it stays long.
    fn split(&mut self, index: u32) {
        let leaf = &self.leaves[index as usize];
        let same = leaf.entries.first().map(|e| e.position) == leaf.entries.last().map(|e| e.position);
        if same || leaf.depth >= HASH_BITS {
            return;
        }
        if leaf.depth == self.depth {
            if self.cells.len() * ENTRIES_PER_CELL_MIN > self.len {
                return;
            }
            self.cells = self.cells.iter().flat_map(|&cell| [cell, cell]).collect();
            self.depth += 1;
        }
        let new = u32::try_from(self.leaves.len()).expect("fewer than 4 Gi leaves in a slot");
        let leaf = &mut self.leaves[index as usize];
        leaf.depth += 1;
        let bit = 1u64 << (64 - leaf.depth);
        leaf.prefix &= !(bit | (bit - 1));
        let middle = leaf.entries.partition_point(|entry| entry.position.hash() & bit == 0);
        let entries = leaf.entries.split_off(middle);
        capacity::shrink(&mut leaf.entries);
        let upper = Leaf { prefix: leaf.prefix | bit, depth: leaf.depth, entries };
        let (start, width) = self.cells_of(&upper);
        self.cells[start..start + width].fill(new);
        self.leaves.push(upper);
    }

    fn cells_of(&self, leaf: &Leaf) -> (usize, usize) {
        (self.cell_of(leaf.prefix), 1 << (self.depth - leaf.depth))
    }

    fn remove(&mut self, entry_index: EntryIndex) -> Entry {
        let entries = &mut self.leaves[entry_index.leaf as usize].entries;
        let removed = entries.remove(entry_index.index as usize);
        capacity::shrink(entries);
        self.len -= 1;
        if entries.len() < LEAF_MERGED / 2 {
            self.merge(entry_index.leaf);
        }
        removed
    }

    /// Merges a leaf with its sibling, if both are short.
    fn merge(&mut self, index: u32) {
        let leaf = &self.leaves[index as usize];
        if leaf.depth == 0 {
            return;
        }
        let bit = 1u64 << (64 - leaf.depth);
        let lower_prefix = leaf.prefix & !(bit | (bit - 1));
        let lower = self.cells[self.cell_of(lower_prefix)];
        let upper = self.cells[self.cell_of(lower_prefix | bit)];
        let depth = leaf.depth;
        let both = [lower, upper].map(|index| &self.leaves[index as usize]);
        if both.iter().any(|leaf| leaf.depth != depth)
            || both.iter().map(|leaf| leaf.entries.len()).sum::<usize>() > LEAF_MERGED
        {
            return;
        }
        let mut moved = std::mem::take(&mut self.leaves[upper as usize].entries);
        let kept = &mut self.leaves[lower as usize];
        kept.entries.append(&mut moved);
        kept.depth -= 1;
        kept.prefix = lower_prefix;
        let (start, width) = self.cells_of(&self.leaves[lower as usize]);
        self.cells[start..start + width].fill(lower);
        self.leaves.swap_remove(upper as usize);
        if let Some(renumbered) = self.leaves.get(upper as usize) {
            let (start, width) = self.cells_of(renumbered);
            self.cells[start..start + width].fill(upper);
        }
        self.halve();
        let merged = if lower as usize == self.leaves.len() { upper } else { lower };
        self.merge(merged);
    }

    /// Shrinks the directory by the bits that no leaf needs.
    fn halve(&mut self) {
        // Hysteresis: shrink only when far from the size at which it would double again.
        while self.depth > 0
            && self.cells.len() * LEAF_MERGED / 8 > self.len
            && self.leaves.iter().all(|leaf| leaf.depth < self.depth)
        {
            self.cells = self.cells.iter().copied().step_by(2).collect();
            self.depth -= 1;
        }
    }

    fn slice_from(&self, from: Position) -> &[Entry] {
        let mut cell = self.cell_of(from.hash());
        while let Some(&index) = self.cells.get(cell) {
            let leaf = &self.leaves[index as usize];
            let slice = tail(&leaf.entries, from);
            if !slice.is_empty() {
                return slice;
            }
            let (start, width) = self.cells_of(leaf);
            cell = start + width;
        }
        &[]
    }

    fn check(&self) {
        base::invariant!("a directory has a cell for every prefix", self.cells.len() == 1 << self.depth);
        let mut len = 0;
        let mut cell = 0;
        let mut seen = 0;
        while cell < self.cells.len() {
            let index = self.cells[cell];
            let leaf = &self.leaves[index as usize];
            let (start, width) = self.cells_of(leaf);
            base::invariant!("a leaf's cells are neighbours", start == cell);
            base::invariant!(
                "a leaf's cells are its own",
                self.cells[start..start + width].iter().all(|&other| other == index)
            );
            check_order(&leaf.entries);
            base::invariant!(
                "an entry is in the leaf of its hash",
                leaf.entries.iter().all(|entry| self.leaf_of(entry.position) == index)
            );
            len += leaf.entries.len();
            seen += 1;
            cell += width;
        }
        base::invariant!("a slot knows how many entries it has", len == self.len);
        base::invariant!("every leaf has a cell", seen == self.leaves.len());
    }
}

fn check_order(entries: &[Entry]) {
    base::invariant!(
        "entries are ordered by position and key",
        entries.is_sorted_by(|a, b| (a.position, a.record.key()) < (b.position, b.record.key()))
    );
}

/// Inserts an entry. The array grows in small steps, because there are many small arrays.
fn insert(entries: &mut Vec<Entry>, index: usize, entry: Entry) {
    capacity::reserve(entries, 1);
    entries.insert(index, entry);
}

#[inline]
fn locate(
    entries: &[Entry],
    leaf: u32,
    depth: u32,
    position: Position,
    key: &[u8],
) -> Result<EntryIndex, EntryIndex> {
    let mut index = first_from(entries, depth, position);
    while let Some(entry) = entries.get(index) {
        if entry.position != position {
            break;
        }
        // The entry nearly always has the wanted key, and equality is cheaper to test than order.
        if is_same(entry.record.key(), key) {
            return Ok(EntryIndex { leaf, index: index as u32 });
        }
        if entry.record.key() > key {
            break;
        }
        index += 1;
    }
    Err(EntryIndex { leaf, index: index as u32 })
}

/// The index of the first entry at or after `position`. Hashes are uniform, so the index is estimated, and
/// the smaller entries in a window around the estimate are counted without branches. Binary or linear search
/// would mispredict on uncached memory, and stall at each step.
#[inline]
fn first_from(entries: &[Entry], depth: u32, position: Position) -> usize {
    let count_before =
        |entries: &[Entry]| entries.iter().map(|entry| usize::from(entry.position < position)).sum::<usize>();
    if entries.len() < WINDOW {
        return count_before(entries);
    }
    let start = guess(entries.len(), depth, position);
    let (before, rest) = entries.split_at(start);
    let (window, after) = rest.split_at(WINDOW);
    match count_before(window) {
        0 => before.partition_point(|entry| entry.position < position),
        WINDOW => start + WINDOW + after.partition_point(|entry| entry.position < position),
        count => start + count,
    }
}

/// The start of the window in which a position is expected, among `len` entries.
#[inline]
fn guess(len: usize, depth: u32, position: Position) -> usize {
    let fraction = position.hash().checked_shl(depth).unwrap_or(0);
    let guess = ((u128::from(fraction) * len as u128) >> 64) as usize;
    guess.saturating_sub(WINDOW / 2).min(len.saturating_sub(WINDOW))
}

/// Equality that doesn't read past the end of short keys. `memcmp` may, and would then wait for the cache
/// line after the record.
#[inline]
fn is_same(one: &[u8], other: &[u8]) -> bool {
    if one.len() != other.len() || one.len() > SHORT_KEY_BYTES_MAX {
        return one == other;
    }
    let ((words, rest), (others, others_rest)) = (one.as_chunks::<8>(), other.as_chunks::<8>());
    words.iter().zip(others).all(|(a, b)| u64::from_ne_bytes(*a) == u64::from_ne_bytes(*b))
        && rest.iter().zip(others_rest).all(|(a, b)| a == b)
}

fn tail(entries: &[Entry], from: Position) -> &[Entry] {
    &entries[entries.partition_point(|entry| entry.position < from)..]
}

#[cfg(test)]
mod tests {
    use super::{Entry, Slot, WINDOW};
    use crate::position::Placement;
    use crate::record::{Record, RecordMeta};
    use base::database::Kind;

    fn filled(placement: &Placement, keys: u32) -> Slot {
        let mut slot = Slot::EMPTY;
        for number in 0..keys {
            let key = format!("{{t}}{number}");
            let position = placement.of(key.as_bytes());
            let meta = RecordMeta {
                kind: Kind::String,
                expires_at: None,
                revision: base::Revision(1),
                access: 0,
                frequency: 0,
            };
            let entry = Entry { position, record: Record::new(meta, key.as_bytes(), b"v", &[]) };
            let entry_index = slot.locate(position, key.as_bytes()).expect_err("keys are distinct");
            slot.insert(entry_index, entry);
        }
        slot
    }

    #[test]
    fn key_comparison_detects_any_difference() {
        for length in 0..2 * super::SHORT_KEY_BYTES_MAX {
            let key = vec![7; length];
            assert!(super::is_same(&key, &key.clone()) && !super::is_same(&key, &vec![7; length + 1]));
            for at in 0..length {
                let mut other = key.clone();
                other[at] = 8;
                assert!(!super::is_same(&key, &other), "{at} of {length}");
            }
        }
    }

    #[test]
    fn an_array_grows_ahead_to_at_most_twice_its_length() {
        let placement = Placement::new([3, 4]);
        for (keys, mean_len, capacity) in
            [(0, 1, 0), (20, 10, 21), (20, 32, 32), (20, 41, 21), (70, 999, 128)]
        {
            let mut slot = filled(&placement, keys);
            slot.grow_ahead(mean_len);
            let Slot::Small(entries) = slot else { panic!("{keys} keys fit into one array") };
            assert_eq!(entries.capacity(), capacity, "{keys}, {mean_len}");
        }
    }

    /// A prefetch that misses the entry would be pure overhead.
    #[test]
    fn prefetch_window_contains_the_entry() {
        let placement = Placement::new([3, 4]);
        for keys in [1, 5, 40, 100, 3_000] {
            let slot = filled(&placement, keys);
            let mut near = 0;
            for number in 0..keys {
                let position = placement.of(format!("{{t}}{number}").as_bytes());
                let first = &slot.at_or_after(position)[0];
                assert_eq!(first.position, position);
                near += u32::from(slot.around(position).iter().any(|entry| entry.position == position));
                assert!(slot.around(position).len() <= WINDOW);
            }
            assert!(near * 10 >= keys * 9, "{near} of {keys} were near");
        }
        assert!(Slot::EMPTY.at_or_after(placement.of(b"k")).is_empty());
        assert!(Slot::EMPTY.around(placement.of(b"k")).is_empty());
    }
}
