//! The sizes of keys, for `INFO keysizes`. They are read on request, so that writes maintain no histogram.

use crate::keyspace::Keyspace;
use base::DatabaseId;
use base::database::Kind;

impl Keyspace {
    /// The type and size of a database's first `limit` keys. Keys are in hash order, which is unrelated to
    /// type and size. A string's size is in bytes, and any other value's size is in elements.
    pub fn sample_sizes(&self, id: DatabaseId, limit: usize) -> impl Iterator<Item = (Kind, u64)> {
        let table = self.store(id).map(|index| &self.stores[index].table);
        table.into_iter().flat_map(move |table| {
            table.iter().take(limit).map(|entry| (entry.record.kind(), table.count(&entry.record) as u64))
        })
    }
}
