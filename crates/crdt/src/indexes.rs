//! Indexes of the keys of one database that await expiry, garbage collection or compaction.

use crate::collection::count;
use crate::data::Position;
use crate::entry::Entry;
use crate::generation;
use alloc::collections::{BTreeMap, BTreeSet};
use core::ops::RangeInclusive;

/// The times under which one key is indexed; 0 stands for none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Due {
    /// When the whole key expires.
    pub(crate) key: u64,
    /// When the first of the key's generations expires, if that is before the whole key does.
    pub(crate) part: u64,
    /// One millisecond after the birth of the key's newest generation that has a TTL but no data. Without
    /// such a generation, 1 if a hash field has leftovers.
    pub(crate) orphan: u64,
}

/// A multiset of times, each with the hash of a key or field.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct TimeIndex(BTreeMap<(u64, u64), u32>);

/// All indexes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Indexes {
    /// `keys`, `parts` and `orphans` index the keys by `Due::key`, `Due::part` and `Due::orphan`.
    pub(crate) keys: TimeIndex,
    pub(crate) parts: TimeIndex,
    pub(crate) orphans: TimeIndex,
    /// The deadlines of all hash fields, with the hashes of their keys.
    pub(crate) fields: TimeIndex,
    /// The blocks of bitmaps that have enough changes to be compacted.
    pub(crate) blocks: BTreeSet<Position>,
}

impl Due {
    #[inline]
    pub(crate) fn of(entry: &Entry) -> Self {
        if entry.is_never_due() { Self::default() } else { Self::compute(entry) }
    }

    fn compute(entry: &Entry) -> Self {
        let lifetimes = entry.lifetimes();
        let key = generation::key_deadline(&lifetimes).time();
        let deadlines = lifetimes.iter().map(|it| it.deadline);
        let part = deadlines.filter_map(|it| it.time()).filter(|at| key.is_none_or(|key| *at < key)).min();
        let orphan = entry.orphans().map(|(_, generation)| generation.born_ms() + 1).max();
        let orphan = orphan.or_else(|| entry.has_leftovers().then_some(1));
        Self { key: key.map_or(0, |at| at.0), part: part.map_or(0, |at| at.0), orphan: orphan.unwrap_or(0) }
    }
}

impl TimeIndex {
    /// The times in a range, in order, each with its hash.
    pub(crate) fn range(&self, times: RangeInclusive<u64>) -> impl Iterator<Item = (u64, u64)> {
        let all = self.0.range((*times.start(), 0)..).map(|(found, _)| *found);
        all.take_while(move |(time, _)| time <= times.end())
    }

    pub(crate) fn first(&self) -> Option<u64> {
        self.0.first_key_value().map(|((time, _), _)| *time)
    }

    pub(crate) fn last(&self) -> Option<u64> {
        self.0.last_key_value().map(|((time, _), _)| *time)
    }

    /// The number of distinct members.
    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    /// Moves a hash to another time; 0 stands for none.
    pub(crate) fn replace(&mut self, hash: u64, before: u64, after: u64) {
        for (time, is_added) in [(before, false), (after, true)] {
            if time != 0 && before != after {
                count(&mut self.0, (time, hash), is_added);
            }
        }
    }
}

impl Indexes {
    pub(crate) fn update(&mut self, hash: u64, before: Due, after: Due) {
        self.keys.replace(hash, before.key, after.key);
        self.parts.replace(hash, before.part, after.part);
        self.orphans.replace(hash, before.orphan, after.orphan);
    }

    pub(crate) fn set_compactable(&mut self, block: Position, is_compactable: bool) {
        if is_compactable {
            self.blocks.insert(block)
        } else {
            self.blocks.remove(&block)
        };
    }
}
