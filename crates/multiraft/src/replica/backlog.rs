//! The backlog: applied entries that a replica keeps in memory until a continuous backup has stored them.
//!
//! Every replica keeps a backlog, so the backup outlives any single node. The backlog is bounded and
//! independent of the WAL: a backup that falls behind loses entries, and never delays a write or a
//! compaction.

use super::Replica;
use crate::groups::{MultiRaft, Replicas};
use crate::per_group::Totals;
use base::{Entry, GroupId, Index};
use std::collections::VecDeque;

/// The newest applied entries, without gaps.
#[derive(Debug, Default)]
pub(crate) struct Backlog {
    entries: VecDeque<Entry>,
    bytes: u64,
}

impl Backlog {
    pub(super) fn push(&mut self, entry: Entry) {
        // A snapshot has replaced the state.
        if self.entries.back().is_some_and(|last| last.index.next() != entry.index) {
            *self = Self::default();
        }
        self.bytes += cost(&entry);
        self.entries.push_back(entry);
    }

    /// Drops the oldest entries for as long as `is_excess` holds for the first entry's index and the total
    /// size.
    fn trim(&mut self, is_excess: impl Fn(Index, u64) -> bool) {
        while let Some(first) = self.entries.pop_front_if(|first| is_excess(first.index, self.bytes)) {
            self.bytes -= cost(&first);
        }
    }
}

fn cost(entry: &Entry) -> u64 {
    (size_of::<Entry>() + entry.weight()) as u64
}

impl Replica {
    /// The applied entries from `first` on, or `None` if entry `first` has been dropped.
    pub fn backlog_from(&self, first: Index) -> Option<impl Iterator<Item = &Entry>> {
        let entries = &self.backlog.entries;
        let position = match entries.front() {
            _ if first > self.applied() => entries.len(),
            Some(oldest) => {
                first.0.checked_sub(oldest.index.0).filter(|at| *at < entries.len() as u64)? as usize
            }
            None => return None,
        };
        Some(entries.range(position..))
    }
}

impl MultiRaft {
    /// Drops the entries that a backup has `shipped`, by group. Then drops the oldest entries until all
    /// backlogs together fit into `bytes_max`.
    pub fn trim_backlogs(&mut self, shipped: &[Index], bytes_max: u64) {
        self.shared.skips_backlog = bytes_max == 0;
        for group in self.ticks.due() {
            let shipped = shipped.get(group.0 as usize).copied().unwrap_or(Index::ZERO);
            self.replicas.trim_backlog(&mut self.shared.backlog_bytes, group, |index, _| index <= shipped);
        }
        let total = self.shared.backlog_bytes.sum();
        for group in self.replicas.groups().take_while(|_| total > bytes_max) {
            let share =
                u128::from(self.shared.backlog_bytes.of(group)) * u128::from(bytes_max) / u128::from(total);
            self.replicas
                .trim_backlog(&mut self.shared.backlog_bytes, group, |_, bytes| u128::from(bytes) > share);
        }
    }
}

impl Replicas {
    fn trim_backlog(&mut self, totals: &mut Totals, group: GroupId, is_excess: impl Fn(Index, u64) -> bool) {
        let bytes = self.get_mut(group).map_or(0, |replica| {
            replica.backlog.trim(is_excess);
            replica.backlog.bytes
        });
        totals.set(group, bytes);
    }
}
