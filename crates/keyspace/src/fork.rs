//! Forks: a few keys of a shard as a keyspace of their own, on which a long operation can run on another
//! thread. Collections are shared copy-on-write.
//!
//! Invariant: writing to a fork and joining it leaves the same state, events, changed keys and journal as
//! writing to the shard, provided that the shard hasn't changed in between.

use crate::changed::ChangedKey;
use crate::keyspace::Keyspace;
use crate::record::Record;
use crate::types::Collection;
use base::database::EventClasses;
use base::{DatabaseId, Revision, UnixMillis};

impl Keyspace {
    /// A fork with these keys as they are stored here, expired or not. Writes to the fork get `revision`.
    pub fn fork<'a>(
        &self,
        keys: impl IntoIterator<Item = (DatabaseId, &'a [u8])>,
        revision: Revision,
    ) -> Self {
        let mut fork = Self::with_placement(self.placement.clone());
        fork.set_revision(revision);
        (fork.usage.lfu, fork.usage.clock) = (self.usage.lfu, self.usage.clock);
        (fork.encodings, fork.listening) = (self.encodings, EventClasses::EVERY);
        fork.watch_changes(true);
        keys.into_iter().for_each(|(database, key)| _ = self.add_to_fork(&mut fork, database, key));
        fork.dirty = false;
        fork
    }

    /// An empty fork for reads. The caller adds the keys that the reads need with `add_to_fork`.
    pub fn fork_for_reading(&self) -> Self {
        self.fork([], self.revision())
    }

    /// Copies a key into `fork` as the key is stored here. Returns false if the fork already has the key.
    pub fn add_to_fork(&self, fork: &mut Self, database: DatabaseId, key: &[u8]) -> bool {
        let is_new = !fork.contains(database, key);
        if is_new {
            fork.put_stored(database, key, self.clone_stored(database, key));
            self.fork_watch(fork, database, key);
        }
        is_new
    }

    /// Joins a fork: takes over its values of the `written` keys, and its events, changed keys and journal.
    pub fn join<'a>(&mut self, mut fork: Self, written: impl IntoIterator<Item = (DatabaseId, &'a [u8])>) {
        let is_dirty = self.dirty || fork.dirty;
        let mut written_database = None;
        for (database, key) in written {
            written_database = Some(database);
            self.put_stored(database, key, fork.clone_stored(database, key));
            self.join_watch(&fork, database, key);
        }
        self.dirty = is_dirty;
        written_database.into_iter().for_each(|database| self.adopt_journal(database, fork.journal.take()));
        let listening = self.listening;
        self.events.extend(fork.take_events().into_iter().filter(|event| listening.has(event.class)));
        for changed in fork.take_changed() {
            match changed {
                ChangedKey::One(key) => self.changed.record(&key),
                ChangedKey::All => self.changed.record_all(),
            }
        }
        for (own, more) in self.usage.lookups.iter_mut().zip(fork.usage.lookups) {
            *own += more;
        }
    }

    /// The record and collection of a key, expired or not.
    pub(crate) fn clone_stored(
        &self,
        database: DatabaseId,
        key: &[u8],
    ) -> Option<(Record, Option<Collection>)> {
        let store = &self.stores[self.store(database)?];
        let record = &store.table.get(self.placement.of(key), key)?.record;
        Some((record.clone(), store.table.collection(record).cloned()))
    }

    /// Gives a key this record and collection, or removes it, without events.
    pub(crate) fn put_stored(
        &mut self,
        database: DatabaseId,
        key: &[u8],
        stored: Option<(Record, Option<Collection>)>,
    ) {
        let (position, store) = (self.placement.of(key), self.store_or_new(database));
        self.change(store, UnixMillis(0)).restore(position, key, stored);
    }
}
