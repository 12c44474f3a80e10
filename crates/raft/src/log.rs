//! The in-memory view of the log: the cached entries, and the terms of all entries.
//!
//! ```text
//!   base        cached_from              last
//!    |  on disk only  |      in memory     |
//! ```
//! The entry at `base` is compacted, but its term is known. Terms are run-length encoded, so that entries
//! released from memory can still be matched against a peer's log.

use alloc::collections::VecDeque;
use alloc::vec::Vec;
use base::{Entry, Index, Payload, Term};

const COMPACTED_RUNS_MAX: usize = 64;

/// The log of one replica, durable or not.
#[derive(Clone, Debug)]
pub struct Log {
    base: Index,
    base_term: Term,
    last: Index,
    /// The first index of each term, for the entries after `base`.
    runs: VecDeque<(Index, Term)>,
    /// The first index of each of the newest terms that began in entries which this process has compacted.
    compacted_runs: VecDeque<(Index, Term)>,
    /// The entries from `cached_from` through `last`.
    entries: VecDeque<Entry>,
    bytes: usize,
}

impl Log {
    /// An empty log, compacted through `base`.
    pub fn new(base: Index, base_term: Term) -> Self {
        let (runs, compacted_runs, entries) = Default::default();
        Self { base, base_term, last: base, runs, compacted_runs, entries, bytes: 0 }
    }

    /// The oldest index still available, in memory or on disk.
    pub fn first_index(&self) -> Index {
        self.base.next()
    }

    /// The oldest entry in memory; one past the last if there is none.
    pub fn cached_from(&self) -> Index {
        Index(self.last.0 + 1 - self.entries.len() as u64)
    }

    /// The index of the last entry.
    pub fn last_index(&self) -> Index {
        self.last
    }

    /// The term of the last entry.
    pub fn last_term(&self) -> Term {
        self.runs.back().map_or(self.base_term, |(_, term)| *term)
    }

    /// How many bytes of entries are in memory.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The term at `index`, if it is known.
    pub fn term(&self, index: Index) -> Option<Term> {
        if index == self.base {
            return Some(self.base_term);
        }
        if index < self.base || index > self.last {
            return None;
        }
        // Every read asks for the term of the commit index, which is nearly always in the last run.
        if let Some((_, term)) = self.runs.back().filter(|(first, _)| *first <= index) {
            return Some(*term);
        }
        let run = self.runs.partition_point(|(first, _)| *first <= index);
        self.runs.get(run.checked_sub(1)?).map(|(_, term)| *term)
    }

    /// The entry at `index`, if it is in memory.
    pub fn get(&self, index: Index) -> Option<&Entry> {
        let offset = index.0.checked_sub(self.cached_from().0)?;
        self.entries.get(usize::try_from(offset).ok()?)
    }

    /// The entries in memory, oldest first.
    pub fn cached(&self) -> impl Iterator<Item = &Entry> {
        self.entries.iter()
    }

    /// Appends an entry, which must be the next one.
    pub fn push(&mut self, entry: Entry) {
        base::invariant!("the log has no gaps", entry.index == self.last.next());
        base::invariant!("terms never go back along the log", entry.term >= self.last_term());
        if self.last == self.base || entry.term != self.last_term() {
            self.runs.push_back((entry.index, entry.term));
        }
        self.last = entry.index;
        self.bytes += entry.weight();
        self.entries.push_back(entry);
    }

    /// Appends the entries through `last`, which have `term` and are only on disk.
    pub(crate) fn extend_on_disk(&mut self, last: Index, term: Term) {
        base::invariant!(
            "entries on disk precede those in memory",
            self.entries.is_empty() && last > self.last
        );
        self.runs.push_back((self.last.next(), term));
        self.last = last;
    }

    /// Whether `entries` is a non-empty run of this log's entries from `first` on, judged by index and term.
    pub(crate) fn matches(&self, first: Index, entries: &[Entry]) -> bool {
        let fits = |(entry, index): (&Entry, u64)| {
            entry.index.0 == index && self.term(entry.index) == Some(entry.term)
        };
        !entries.is_empty() && entries.iter().zip(first.0..).all(fits)
    }

    /// Removes the entries from `from` on.
    pub fn truncate(&mut self, from: Index) {
        base::invariant!("compacted entries can't be truncated", from > self.base);
        while self.last >= from {
            if let Some(entry) = self.entries.pop_back() {
                self.bytes -= entry.weight();
                self.last = self.last.prev();
            } else {
                self.last = from.prev();
            }
        }
        while self.runs.back().is_some_and(|(first, _)| *first >= from) {
            self.runs.pop_back();
        }
    }

    /// Discards the entries before `keep_from`, which are gone from disk too.
    pub fn compact(&mut self, keep_from: Index) {
        let base = keep_from.prev().min(self.last);
        let Some(base_term) = self.term(base).filter(|_| base > self.base) else { return };
        self.release(base);
        let begun = self.runs.iter().filter(|(first, term)| *first <= base && *term > self.base_term);
        self.compacted_runs.extend(begun);
        self.compacted_runs.drain(..self.compacted_runs.len().saturating_sub(COMPACTED_RUNS_MAX));
        self.base = base;
        self.base_term = base_term;
        while self.runs.get(1).is_some_and(|(first, _)| *first <= base.next()) {
            self.runs.pop_front();
        }
        if self.last == base {
            self.runs.clear();
        } else if let Some((first, _)) = self.runs.front_mut() {
            *first = (*first).max(base.next());
        }
    }

    /// The index and term of the first entry of the oldest term after `term`, if that entry is compacted and
    /// still remembered.
    pub fn compacted_start_after(&self, term: Term) -> Option<(Index, Term)> {
        self.compacted_runs.iter().copied().find(|(_, later)| *later > term)
    }

    /// Releases the entries through `through` from memory.
    pub fn release(&mut self, through: Index) {
        while self.entries.front().is_some_and(|entry| entry.index <= through) {
            if let Some(entry) = self.entries.pop_front() {
                self.bytes -= entry.weight();
            }
        }
    }

    /// The cached entries in `first..=through`, limited to `bytes_max` but at least one. Empty if `first`
    /// isn't cached.
    pub fn slice(&self, first: Index, through: Index, bytes_max: usize) -> Vec<Entry> {
        let (from, to) = (first.max(self.cached_from()), through.min(self.last));
        if from != first || from > to {
            return Vec::new();
        }
        let start = (from.0 - self.cached_from().0) as usize;
        let end = (to.0 - self.cached_from().0) as usize + 1;
        let mut bytes = 0;
        let count = self
            .entries
            .range(start..end)
            .take_while(|entry| {
                let first = bytes == 0;
                bytes += entry.weight();
                first || bytes <= bytes_max
            })
            .count();
        self.entries.range(start..start + count).cloned().collect()
    }

    /// The total size of the cached entries after `after`, through `through`.
    pub fn weight_between(&self, after: Index, through: Index) -> usize {
        let cached = self.cached_from();
        let offset = |index: Index| (index.0.saturating_sub(cached.0) as usize).min(self.entries.len());
        let (start, end) = (offset(after.next()), offset(through.min(self.last).next()));
        if start >= end { 0 } else { self.entries.range(start..end).map(Entry::weight).sum() }
    }

    /// The last index at or before `index` whose term is at most `term`, with its term. This is the highest
    /// index at which this log can match one that has `term` at `index`. The returned term is zero if
    /// unknown.
    pub fn find_conflict_by_term(&self, index: Index, term: Term) -> (Index, Term) {
        if index > self.last || index < self.base {
            return (index, Term(0));
        }
        let mut end = index;
        for (first, own) in self.runs.iter().rev() {
            if *first > end {
                continue;
            }
            if *own <= term {
                return (end, *own);
            }
            end = first.prev();
        }
        if self.base_term <= term { (self.base, self.base_term) } else { (self.base.prev(), Term(0)) }
    }

    /// Whether there is a change of membership among the entries in memory from `first` through `through`.
    pub fn has_config(&self, first: Index, through: Index) -> bool {
        let is_config = |entry: &Entry| matches!(entry.payload, Payload::Config(_));
        (first.max(self.cached_from()).0..=through.min(self.last).0)
            .any(|index| self.get(Index(index)).is_some_and(is_config))
    }

    /// Checks the log's invariants.
    pub fn check(&self) {
        base::invariant!("the last index is at least the base", self.last >= self.base);
        base::invariant!(
            "memory holds no more than the log",
            self.entries.len() as u64 <= self.last.0 - self.base.0
        );
        base::invariant!("the log knows a term for every entry", {
            self.runs.front().map_or(self.last == self.base, |(first, _)| *first == self.base.next())
        });
        base::invariant!("terms never go back along the log", {
            self.runs.front().is_none_or(|(_, term)| *term >= self.base_term)
                && self.runs.iter().zip(self.runs.iter().skip(1)).all(|(a, b)| a.0 < b.0 && a.1 < b.1)
        });
        base::invariant!("cached entries have the expected indexes", {
            self.entries.front().is_none_or(|entry| entry.index == self.cached_from())
                && self.entries.back().is_none_or(|entry| entry.index == self.last)
        });
    }
}

#[cfg(test)]
mod tests;
