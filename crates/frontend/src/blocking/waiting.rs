//! An index, by deadline and by key, of the blocked commands that have found no data and are still waiting.
//! The index spares ticks and status reports a visit to every blocked command.

use super::BlockedCommand;
use base::{DatabaseId, OrdMap, OrdSet, Time};
use bytes::Bytes;
use command::id;
use shard::op::args_of;
use shard::wait::awaited_keys;

/// The waiting commands. A command must be removed with the database and keys that it was inserted with.
#[derive(Debug, Default)]
pub(super) struct Waiting {
    count: usize,
    deadlines: OrdSet<(Time, u64)>,
    keys: KeyCounts,
    /// The keys of the commands that also wake when their key is deleted.
    stream_keys: KeyCounts,
}

/// The number of commands that wait for each key.
#[derive(Debug, Default)]
struct KeyCounts(OrdMap<DatabaseId, OrdMap<Bytes, usize>>);

impl Waiting {
    pub(super) fn insert(&mut self, id: u64, command: &BlockedCommand) {
        self.count += 1;
        self.deadlines.extend(command.deadline.map(|at| (at, id)));
        self.for_each_key(command, KeyCounts::add);
    }

    pub(super) fn remove(&mut self, id: u64, command: &BlockedCommand) {
        self.count -= 1;
        if let Some(at) = command.deadline {
            self.deadlines.remove(&(at, id));
        }
        self.for_each_key(command, KeyCounts::subtract);
    }

    fn for_each_key(&mut self, command: &BlockedCommand, count: fn(&mut KeyCounts, DatabaseId, &[u8])) {
        for key in awaited_keys(command.spec, &args_of(&command.args)) {
            count(&mut self.keys, command.database, key);
            if command.spec.id == id::XREADGROUP {
                count(&mut self.stream_keys, command.database, key);
            }
        }
    }

    pub(super) fn count(&self) -> usize {
        self.count
    }

    /// The number of awaited keys, and the number of keys whose deletion wakes a command.
    pub(super) fn key_counts(&self) -> [u64; 2] {
        [&self.keys, &self.stream_keys].map(|keys| keys.0.values().map(|keys| keys.len() as u64).sum())
    }

    pub(super) fn has_key(&self, database: DatabaseId, key: &[u8]) -> bool {
        self.keys.0.get(&database).is_some_and(|keys| keys.contains_key(key))
    }

    /// The commands whose deadline has passed.
    pub(super) fn overdue(&self, now: Time) -> impl Iterator<Item = u64> {
        self.deadlines.range(..=(now, u64::MAX)).map(|(_, id)| *id)
    }
}

impl KeyCounts {
    fn add(&mut self, database: DatabaseId, key: &[u8]) {
        let keys = self.0.entry(database).or_default();
        match keys.get_mut(key) {
            Some(count) => *count += 1,
            None => _ = keys.insert(Bytes::copy_from_slice(key), 1),
        }
    }

    fn subtract(&mut self, database: DatabaseId, key: &[u8]) {
        let Some(keys) = self.0.get_mut(&database) else { return };
        match keys.get_mut(key) {
            Some(count @ 2..) => *count -= 1,
            _ => _ = keys.remove(key),
        }
        if keys.is_empty() {
            self.0.remove(&database);
        }
    }
}
