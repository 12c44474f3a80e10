//! The compaction of a replica's memory: its keys, then its search indexes, then its available databases.
//! Compaction changes no replicated state.

use super::{State, StateMachine};

/// The position at which a replica's compaction continues.
#[derive(Clone, Copy, Debug)]
pub enum CompactionCursor {
    /// In the keyspace.
    Keys(keyspace::compaction::CompactionCursor),
    /// In the search indexes.
    Indexes(search::replica::CompactionCursor),
    /// In the store of the available databases.
    Available(crdt::compaction::CompactionCursor),
}

impl Default for CompactionCursor {
    fn default() -> Self {
        Self::Keys(Default::default())
    }
}

impl StateMachine {
    /// Compacts about `budget_bytes` of data from `cursor` on, and deducts the moved bytes from the budget.
    /// Returns whether the pass has ended.
    pub fn compact(&mut self, cursor: &mut CompactionCursor, budget_bytes: &mut u64) -> bool {
        let State::Shard(keyspace) = &mut self.state else { return true };
        if let CompactionCursor::Keys(at) = cursor
            && keyspace.compact(at, budget_bytes)
        {
            *cursor = CompactionCursor::Indexes(Default::default());
        }
        if let CompactionCursor::Indexes(at) = cursor
            && self.indexes.compact(keyspace, at, budget_bytes)
        {
            *cursor = CompactionCursor::Available(Default::default());
        }
        let CompactionCursor::Available(at) = cursor else { return false };
        self.available.as_mut().is_none_or(|available| available.store.compact(at, budget_bytes))
    }
}
