//! The keys that an import has written, and its function libraries, so that a flush at the origin deletes
//! nothing else in the target.
//!
//! A key is remembered by a 64-bit hash of its name, which takes far less memory than the name.

use super::remap::number;
use base::{OrdMap, OrdSet};
use std::collections::HashSet;
use std::hash::{BuildHasher, RandomState};

/// The imported keys of each of the target's databases. Some may no longer exist.
#[derive(Debug, Default)]
pub struct ImportedKeys {
    hasher: RandomState,
    databases: OrdMap<u64, HashSet<u64>>,
    /// The names of the imported function libraries.
    libraries: OrdSet<Vec<u8>>,
}

impl ImportedKeys {
    /// Records that a key is written.
    pub fn insert(&mut self, database: u64, key: &[u8]) {
        self.databases.entry(database).or_default().insert(self.hasher.hash_one(key));
    }

    /// Forgets a key.
    pub fn remove(&mut self, database: u64, key: &[u8]) {
        self.databases
            .get_mut(&database)
            .into_iter()
            .for_each(|keys| _ = keys.remove(&self.hasher.hash_one(key)));
    }

    /// Whether a key was written, and hasn't been deleted since.
    pub fn contains(&self, database: u64, key: &[u8]) -> bool {
        self.databases.get(&database).is_some_and(|keys| keys.contains(&self.hasher.hash_one(key)))
    }

    /// The databases that may have imported keys.
    pub fn databases(&self) -> Vec<u64> {
        self.databases.keys().copied().collect()
    }

    /// Forgets the keys of a database that has been flushed.
    pub fn clear(&mut self, database: u64) {
        self.databases.remove(&database);
    }

    /// Records that a function library with this source is loaded.
    pub fn insert_library(&mut self, source: &[u8]) {
        self.libraries.insert(super::libraries::name(source));
    }

    /// Forgets the imported function libraries, and returns their names.
    pub fn take_libraries(&mut self) -> OrdSet<Vec<u8>> {
        std::mem::take(&mut self.libraries)
    }

    /// Records the keys that a command writes or deletes. Its name must be in upper case.
    pub fn track(&mut self, database: u64, command: &[Vec<u8>]) {
        let args = Vec::from_iter(command.iter().map(Vec::as_slice));
        match args[..] {
            [b"DEL" | b"UNLINK", ref keys @ ..] => keys.iter().for_each(|key| self.remove(database, key)),
            [b"FUNCTION", b"LOAD", .., source] => self.insert_library(source),
            [b"MOVE", key, into] => self.insert(number(into).unwrap_or(database), key),
            [b"COPY", _, key, ref options @ ..] => {
                let mut named = options.iter().skip_while(|option| !option.eq_ignore_ascii_case(b"db"));
                self.insert(named.nth(1).and_then(|into| number(into)).unwrap_or(database), key);
            }
            [b"SWAPDB", one, other] if let (Some(one), Some(other)) = (number(one), number(other)) => {
                let moved =
                    [(one, other), (other, one)].map(|(from, to)| Some((to, self.databases.remove(&from)?)));
                self.databases.extend(moved.into_iter().flatten());
            }
            _ => {
                let spec = command::resolve(&args).ok().filter(|spec| spec.is_write());
                spec.iter().flat_map(|spec| spec.keys(&args)).for_each(|key| self.insert(database, key));
            }
        }
    }
}
