//! The keys that a workspace has loaded, and what has happened to each key in the current execution.

use super::fields::ReadFields;
use crate::workspace::read_set::{FetchedKey, Value};
use base::DatabaseId;
use hashbrown::HashTable;
use keyspace::SharedValue;
use siphasher::sip::SipHasher13;
use std::cell::Cell;

/// The keys that are loaded or were read in place, in the order in which they came.
#[derive(Debug)]
pub(super) struct KeyTable {
    keys: Vec<LoadedKey>,
    /// The hash of each key, and its place in `keys`. The table's order is arbitrary, so nothing iterates
    /// over it.
    index: HashTable<(u64, usize)>,
    /// The hash function has a secret key, so that clients can't choose keys that collide.
    hasher: SipHasher13,
    /// The total length of the keys' names.
    name_bytes: usize,
}

/// One loaded key.
#[derive(Debug)]
pub(super) struct LoadedKey {
    /// The key as its shard had it.
    pub(super) fetched: FetchedKey,
    /// Whether the key was never fetched, and is only assumed to be absent.
    pub(super) is_guess: bool,
    /// Whether the key was only read in place, so that the keyspace holds nothing of the key.
    pub(super) is_in_place: bool,
    /// Whether the key's value has been returned to its shard.
    pub(super) is_released: bool,
    /// Whether a command has accessed the key, so that its version must be validated.
    pub(super) is_touched: Cell<bool>,
    /// Whether the keyspace holds only a placeholder of the right type and expiry.
    pub(super) is_placeholder: Cell<bool>,
    /// Whether a command has changed the key while its value was a placeholder. Loading the real value then
    /// requires a new execution from the start.
    pub(super) has_diverged: bool,
    /// The size of the value, if the shard has withheld the value because it is too large.
    pub(super) withheld_bytes: Option<u64>,
    /// The cost, in bytes, of the commands that the key's shard has evaluated on this key.
    pub(super) evaluation_cost: u64,
    /// The fields that commands have read, if the key is a hash with fields that expire.
    pub(super) fields: Option<Box<ReadFields>>,
}

impl LoadedKey {
    /// A key that no command has accessed.
    pub(super) fn new(fetched: FetchedKey) -> Self {
        let content = fetched.content.as_ref();
        Self {
            is_guess: false,
            is_in_place: false,
            is_released: false,
            is_touched: Cell::new(false),
            is_placeholder: Cell::new(content.is_some_and(|content| content.value.is_none())),
            has_diverged: false,
            withheld_bytes: content.and_then(|content| content.withheld_bytes),
            evaluation_cost: 0,
            fields: None,
            fetched,
        }
    }

    /// A key that a command has read in place.
    pub(super) fn in_place(fetched: FetchedKey) -> Self {
        Self { is_in_place: true, is_touched: Cell::new(true), ..Self::new(fetched) }
    }

    /// Takes the key's value, if it is a collection that a local shard has shared.
    pub(super) fn release_collection(&mut self) -> Option<SharedValue> {
        let is_collection = |value: &mut Value| matches!(value, Value::Shared(it) if it.is_collection());
        let Value::Shared(shared) = self.fetched.content.as_mut()?.value.take_if(is_collection)? else {
            return None;
        };
        self.is_released = true;
        Some(shared)
    }
}

impl KeyTable {
    pub(super) fn new([first, second]: [u64; 2]) -> Self {
        let hasher = SipHasher13::new_with_keys(first, second);
        Self { keys: Vec::new(), index: HashTable::new(), hasher, name_bytes: 0 }
    }

    /// Makes room for this many further keys.
    pub(super) fn reserve(&mut self, count: usize) {
        self.keys.reserve(count);
        self.index.reserve(count, |(hash, _)| *hash);
    }

    /// A key's hash, and its place if it is loaded.
    #[inline]
    fn find(&self, database: DatabaseId, key: &[u8]) -> (u64, Option<usize>) {
        let hash = self.hasher.hash(key);
        let is_it = |fetched: &FetchedKey| fetched.database == database && fetched.key == key;
        let found = self.index.find(hash, |(of, at)| *of == hash && is_it(&self.keys[*at].fetched));
        (hash, found.map(|(_, at)| *at))
    }

    /// A key's entry, even if the key was only read in place.
    pub(super) fn get_any(&self, database: DatabaseId, key: &[u8]) -> Option<&LoadedKey> {
        self.find(database, key).1.map(|at| &self.keys[at])
    }

    /// A key's entry, if the key is loaded.
    pub(super) fn get(&self, database: DatabaseId, key: &[u8]) -> Option<&LoadedKey> {
        self.get_any(database, key).filter(|loaded| !loaded.is_in_place)
    }

    pub(super) fn get_mut(&mut self, database: DatabaseId, key: &[u8]) -> Option<&mut LoadedKey> {
        self.find(database, key).1.map(|at| &mut self.keys[at]).filter(|loaded| !loaded.is_in_place)
    }

    /// Adds a key, or replaces its entry.
    pub(super) fn insert(&mut self, loaded: LoadedKey) {
        match self.find(loaded.fetched.database, &loaded.fetched.key) {
            (_, Some(at)) => self.keys[at] = loaded,
            (hash, None) => {
                self.index.insert_unique(hash, (hash, self.keys.len()), |(hash, _)| *hash);
                self.name_bytes += loaded.fetched.key.len();
                self.keys.push(loaded);
            }
        }
    }

    pub(super) fn len(&self) -> usize {
        self.keys.len()
    }

    pub(super) fn name_bytes(&self) -> usize {
        self.name_bytes
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &LoadedKey> {
        self.keys.iter()
    }

    pub(super) fn iter_mut(&mut self) -> impl Iterator<Item = &mut LoadedKey> {
        self.keys.iter_mut()
    }

    /// The loaded keys of one database.
    pub(super) fn of(&self, database: DatabaseId) -> impl Iterator<Item = &LoadedKey> {
        self.keys.iter().filter(move |loaded| !loaded.is_in_place && loaded.fetched.database == database)
    }

    /// Removes all keys, and returns the keys that were loaded, and neither guessed nor read in place.
    pub(super) fn drain(&mut self) -> impl Iterator<Item = FetchedKey> + use<> {
        self.index.clear();
        self.name_bytes = 0;
        let all = std::mem::take(&mut self.keys).into_iter();
        all.filter(|loaded| !loaded.is_guess && !loaded.is_in_place).map(|loaded| loaded.fetched)
    }
}
