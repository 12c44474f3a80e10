//! Records the keys whose stored values have changed, for search indexes. Unlike `changed`, it includes
//! uncommitted writes and their rollbacks, and covers only the watched prefixes.

use crate::keyspace::Keyspace;
use base::DatabaseId;

/// A change of stored data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Touched {
    /// The value, TTL or existence of this key may have changed.
    Key(Box<[u8]>),
    /// The database was emptied.
    Flushed,
    /// A flush was rolled back.
    Restored,
}

/// The changes since the last `take_touched`.
#[derive(Debug, Default)]
pub(crate) struct TouchedKeys {
    /// The watched prefixes, sorted. No prefix begins with another, so only the last prefix that sorts at or
    /// before a key can match that key.
    prefixes: Vec<(DatabaseId, Vec<u8>)>,
    changes: Vec<(DatabaseId, Touched)>,
}

impl TouchedKeys {
    #[inline]
    pub(crate) fn record(&mut self, database: DatabaseId, key: &[u8]) {
        if self.covers(database, key) {
            self.changes.push((database, Touched::Key(key.into())));
        }
    }

    #[inline]
    pub(crate) fn covers(&self, database: DatabaseId, key: &[u8]) -> bool {
        let count =
            self.prefixes.partition_point(|(watched, prefix)| (*watched, &prefix[..]) <= (database, key));
        self.prefixes[..count]
            .last()
            .is_some_and(|(watched, prefix)| *watched == database && key.starts_with(prefix))
    }

    pub(crate) fn record_all(&mut self, database: DatabaseId, change: Touched) {
        if self.prefixes.iter().any(|(watched, _)| *watched == database) {
            self.changes.push((database, change));
        }
    }
}

impl Keyspace {
    /// Records the changes of keys with these prefixes, and no others, for `take_touched`.
    pub fn watch_prefixes(&mut self, mut prefixes: Vec<(DatabaseId, Vec<u8>)>) {
        prefixes.sort_unstable();
        prefixes.dedup_by(|later, first| later.0 == first.0 && later.1.starts_with(&first.1));
        for store in &mut self.stores {
            let is_own = |(database, _): &&(DatabaseId, _)| *database == store.id;
            if prefixes.iter().filter(is_own).ne(self.touched.prefixes.iter().filter(is_own)) {
                store.revisit();
            }
        }
        self.touched.prefixes = prefixes;
        // One step completes the visit of a small database that has no cold documents.
        self.visit_keys();
    }

    /// The changes since the last call, in order.
    #[inline]
    pub fn take_touched(&mut self) -> Vec<(DatabaseId, Touched)> {
        std::mem::take(&mut self.touched.changes)
    }
}
