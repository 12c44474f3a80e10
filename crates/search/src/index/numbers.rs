//! Documents in the order of a number: a NUMERIC value, a latitude, a deadline, or the hash of a key.

use super::array::Id;
use keyspace::compaction::MovedRange;
use keyspace::tree::{Element, Tree, slot_bytes};

/// A set of pairs of a number and a document. Counting a range takes logarithmic time.
#[derive(Clone, Debug, Default)]
pub(crate) struct Numbers(Tree<Entry>);

#[derive(Clone, Copy, Debug, PartialEq)]
struct Entry {
    number: u64,
    id: Id,
}

impl Element for Entry {
    type Key = u64;

    fn key(&self) -> u64 {
        self.number
    }

    fn bytes(&self) -> u64 {
        slot_bytes::<Self>()
    }
}

impl Numbers {
    pub(crate) fn memory_bytes(&self) -> u64 {
        self.0.bytes()
    }

    /// Moves the pairs within `range`, and advances `range` past all pairs.
    pub(crate) fn relocate(&mut self, range: &mut MovedRange) {
        range.next_part(self.memory_bytes()).into_iter().for_each(|part| self.0.relocate(part));
    }

    pub(crate) fn insert(&mut self, number: u64, id: Id) {
        let (count, last) = self.0.search_last(number, |entry| entry.id <= id);
        if last != Some(&Entry { number, id }) {
            self.0.insert(count, Entry { number, id });
        }
    }

    pub(crate) fn remove(&mut self, number: u64, id: Id) {
        let (count, last) = self.0.search_last(number, |entry| entry.id <= id);
        if last == Some(&Entry { number, id }) {
            self.0.remove(count - 1);
        }
    }

    /// The number of entries from `min` to `max`.
    pub(crate) fn count(&self, min: u64, max: u64) -> usize {
        self.0.search(max, |_| true).saturating_sub(self.0.search(min, |_| false))
    }

    /// The documents with a number from `min` to `max`. A document with several numbers may be repeated.
    pub(crate) fn range(&self, min: u64, max: u64) -> impl Iterator<Item = Id> {
        let from_min = self.0.iter_from(self.0.search(min, |_| false));
        from_min.take_while(move |entry| entry.number <= max).map(|entry| entry.id)
    }
}

/// Maps doubles to integers of the same order. Both zeros are equal.
pub(crate) fn ordered(number: f64) -> u64 {
    let bits = (number + 0.0).to_bits();
    if bits >> 63 == 0 { bits | 1 << 63 } else { !bits }
}
