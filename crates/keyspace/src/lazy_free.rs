//! Lazy freeing. Data that is deleted in bulk (a flush, a dropped database, a large collection) is freed a
//! few entries at a time with every later write, so that the shard never stalls.

use crate::deadlines::Deadlines;
use crate::table::Table;
use crate::types::Collection;
use base::database::Kind;

/// Unreachable tables, indexes and collections that wait to be freed.
#[derive(Debug, Default)]
pub(crate) struct LazyFree {
    tables: Vec<Table>,
    deadlines: Vec<Deadlines>,
    collections: Vec<Collection>,
    /// How many keys and large collections were freed.
    freed: u64,
    /// The memory of all collections that were ever queued, other than documents.
    queued_bytes: u64,
    /// `queued_bytes` plus the memory of the data, at the last call of `growth_since_last_call`. `None` if
    /// nothing was left to free then.
    allocated_bytes: Option<u64>,
}

impl LazyFree {
    /// Queues a table.
    pub(crate) fn push_table(&mut self, table: Table) {
        if table.len() > 0 {
            self.tables.push(table);
        }
    }

    /// Queues an expiry index.
    pub(crate) fn push_deadlines(&mut self, deadlines: Deadlines) {
        if deadlines.len() > 0 {
            self.deadlines.push(deadlines);
        }
    }

    /// Queues a collection.
    pub(crate) fn push_collection(&mut self, collection: Collection) {
        // A document isn't counted: its old version is queued even if the new version shares nearly all its
        // memory.
        if collection.kind() != Kind::Json {
            self.queued_bytes += collection.cost();
        }
        self.collections.push(collection);
    }

    /// The bytes that writes have allocated since the last call, while something has waited to be freed. A
    /// value that has replaced another counts in full. `data_bytes` gives the present memory of the data.
    #[inline]
    pub(crate) fn growth_since_last_call(&mut self, data_bytes: impl FnOnce() -> u64) -> u64 {
        let present = (!self.is_empty()).then(|| data_bytes() + self.queued_bytes);
        let before = std::mem::replace(&mut self.allocated_bytes, present);
        present.zip(before).map_or(0, |(present, before)| present.saturating_sub(before))
    }

    /// How many keys and large collections are still to be freed.
    pub(crate) fn len(&self) -> u64 {
        self.collections.len() as u64 + self.tables.iter().map(Table::len).sum::<u64>()
    }

    /// The total number of keys and large collections freed lazily.
    pub(crate) fn freed(&self) -> u64 {
        self.freed
    }

    fn is_empty(&self) -> bool {
        self.tables.is_empty() && self.deadlines.is_empty() && self.collections.is_empty()
    }

    /// Frees about `limit` entries. Returns whether any are left.
    #[inline]
    pub(crate) fn free_some(&mut self, limit: usize) -> bool {
        if self.is_empty() {
            return false;
        }
        if let Some(table) = self.tables.last_mut() {
            if !table.free_some(limit) {
                self.freed += table.len();
                self.tables.pop();
            }
        } else if let Some(deadlines) = self.deadlines.last_mut() {
            if !deadlines.free_some(limit) {
                self.deadlines.pop();
            }
        } else if let Some(collection) = self.collections.last_mut()
            && !collection.contents_mut().free_some(limit)
        {
            self.freed += 1;
            self.collections.pop();
        }
        !self.is_empty()
    }
}
