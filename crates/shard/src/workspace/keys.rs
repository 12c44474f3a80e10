//! The keys that a workspace has loaded, and what has happened to each in the current run.

use crate::workspace::read_set::FetchedKey;
use base::DatabaseId;
use bytes::Bytes;
use std::cell::Cell;
use std::collections::BTreeMap;

/// The loaded keys, by database.
#[derive(Debug, Default)]
pub(super) struct KeyTable(BTreeMap<DatabaseId, BTreeMap<Bytes, LoadedKey>>);

/// One loaded key.
#[derive(Debug)]
pub(super) struct LoadedKey {
    /// The key as its shard had it.
    pub(super) fetched: FetchedKey,
    /// Whether it wasn't fetched at all, and is only assumed to be absent.
    pub(super) is_guess: bool,
    /// Whether a command has accessed it, so that its version must be validated.
    pub(super) is_touched: Cell<bool>,
    /// Whether the keyspace holds only a placeholder of the right type and expiry.
    pub(super) is_placeholder: Cell<bool>,
    /// Whether a command has changed the key while it was a placeholder. Its value then can't be loaded
    /// without running everything again.
    pub(super) has_diverged: bool,
    /// The size of the value, if the shard has withheld it for that reason.
    pub(super) withheld_bytes: Option<u64>,
    /// The cost of the commands that its shard has evaluated on it, in bytes.
    pub(super) evaluation_cost: u64,
}

impl LoadedKey {
    /// A key that no command has accessed.
    pub(super) fn new(fetched: FetchedKey) -> Self {
        let content = fetched.content.as_ref();
        Self {
            is_guess: false,
            is_touched: Cell::new(false),
            is_placeholder: Cell::new(content.is_some_and(|content| content.value.is_none())),
            has_diverged: false,
            withheld_bytes: content.and_then(|content| content.withheld_bytes),
            evaluation_cost: 0,
            fetched,
        }
    }
}

impl KeyTable {
    pub(super) fn get(&self, database: DatabaseId, key: &[u8]) -> Option<&LoadedKey> {
        self.0.get(&database)?.get(key)
    }

    pub(super) fn get_mut(&mut self, database: DatabaseId, key: &[u8]) -> Option<&mut LoadedKey> {
        self.0.get_mut(&database)?.get_mut(key)
    }

    /// Adds a key, and returns the entry that it replaces.
    pub(super) fn insert(&mut self, loaded: LoadedKey) -> Option<LoadedKey> {
        self.0.entry(loaded.fetched.database).or_default().insert(loaded.fetched.key.clone(), loaded)
    }

    pub(super) fn len(&self) -> usize {
        self.0.values().map(BTreeMap::len).sum()
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &LoadedKey> {
        self.0.values().flat_map(BTreeMap::values)
    }

    /// The keys of one database.
    pub(super) fn of(&self, database: DatabaseId) -> impl Iterator<Item = &LoadedKey> {
        self.0.get(&database).into_iter().flat_map(BTreeMap::values)
    }

    /// Removes all keys, and returns those that were really fetched.
    pub(super) fn drain(&mut self) -> impl Iterator<Item = FetchedKey> + use<> {
        let all = std::mem::take(&mut self.0).into_values().flat_map(BTreeMap::into_values);
        all.filter(|loaded| !loaded.is_guess).map(|loaded| loaded.fetched)
    }
}
