//! The value cache, which moves values from memory to files (`docs/decisions/0059-cold-values.md`).
//!
//! A value is *eligible* if it may leave memory. An eligible value is *dirty* (only in memory), *clean* (also
//! in a file) or *cold* (only in a file). The record of a clean or cold value has a `location` in one of the
//! `files`. `residency` chooses the *victims*, the values that leave memory. `spill` writes dirty victims to
//! a file, and `load` reads values back. `snapshots` copies values from their files into the next snapshot,
//! after which the older files are released. `indexed` loads the values that a search index needs.
//!
//! Only `Load::run`, `Spill::run` and `Keyspace::digest` use a file.
//!
//! Invariant: where a value resides changes no size, digest or reply. Reading a cold value panics, so the
//! caller must load the value first.

use crate::keyspace::Keyspace;
use crate::position::Position;
use crate::record::Record;
use crate::table::Table;
use crate::touched::TouchedKeys;
use base::DatabaseId;
use base::database::Kind;
use files::Files;
use std::collections::BTreeSet;

mod files;
mod indexed;
mod load;
pub(crate) mod location;
pub(crate) mod residency;
pub(crate) mod snapshots;
mod spill;

pub use files::FileId;
pub use load::{ColdValue, Load};
pub use snapshots::OpenChunk;
pub use spill::Spill;

/// The size from which a value may leave memory. A smaller value would free little more memory than its
/// location takes.
pub const VALUE_BYTES_MIN: u32 = 256;
/// The longest string that may leave memory. The limit exists because a value is always loaded whole.
pub const STRING_BYTES_MAX: u64 = 16 << 20;
/// The most memory that a hash or a JSON document may take and still leave memory.
pub const COLLECTION_BYTES_MAX: u64 = 1 << 20;

/// The most rounds of the search for victims that an unused value stays in memory.
pub const ROUNDS_SURVIVED_MAX: usize = location::USES_MAX as usize + 1;

/// The state of a keyspace whose values may be cold.
#[derive(Debug)]
pub(crate) struct ValueCache {
    value_bytes_min: u32,
    files: Files,
    /// The hand of the CLOCK algorithm: the key position at which the search for victims continues.
    hand: (DatabaseId, Position),
    /// The key positions whose values must stay in memory until `Keyspace::unpin_values`.
    pinned: BTreeSet<(DatabaseId, Position)>,
    /// The numbers of reads of resident and of cold values since the last `Keyspace::take_value_reads`.
    reads: [u64; 2],
    bugs: Bugs,
}

/// Known bugs that the simulator can plant.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Bugs {
    /// A loaded value is installed although its key has received another value during the load.
    pub installs_stale_load: bool,
    /// A key that has changed during its spill gets the location of its old value.
    pub keeps_stale_spill: bool,
    /// A value whose TTL has changed during a snapshot isn't given its place in that snapshot.
    pub skips_changed_ttl: bool,
    /// A value's place in an abandoned snapshot displaces the value's valid place.
    pub counts_abandoned_place: bool,
    /// The values that a prepared flush has set aside aren't loaded.
    pub skips_flushed_tables: bool,
    /// A log entry's values aren't pinned, so they may leave memory while the entry waits for its other
    /// values.
    pub skips_pins: bool,
}

/// The sizes of a keyspace's eligible values, by where the values reside.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ValueSizes {
    /// The bytes of the values in memory, not counting `leaving_bytes`.
    pub kept_bytes: u64,
    /// The bytes of the dirty victims, which leave memory once they are spilled.
    pub leaving_bytes: u64,
    /// The bytes that the cold values would take in memory.
    pub cold_bytes: u64,
    /// The number of cold values.
    pub cold_keys: u64,
}

impl std::ops::AddAssign for ValueSizes {
    fn add_assign(&mut self, other: Self) {
        self.kept_bytes += other.kept_bytes;
        self.leaving_bytes += other.leaving_bytes;
        self.cold_bytes += other.cold_bytes;
        self.cold_keys += other.cold_keys;
    }
}

impl ValueSizes {
    /// The part of [`Keyspace::memory_bytes`] that isn't fixed in memory.
    pub fn movable_bytes(&self) -> u64 {
        (self.kept_bytes + self.leaving_bytes + self.cold_bytes)
            .saturating_sub(self.cold_keys * location::BYTES as u64)
    }
}

/// Decides which values are eligible.
#[derive(Clone, Copy)]
pub(crate) struct Eligibility<'a> {
    bytes_min: u32,
    indexed: &'a TouchedKeys,
}

impl Eligibility<'_> {
    /// The size of a value, if it is eligible and in memory.
    fn resident_bytes(self, database: DatabaseId, table: &Table, record: &Record) -> Option<u64> {
        let bytes = (!record.is_cold()).then(|| table.value_bytes(record))?;
        let is_eligible = match record.kind() {
            _ if bytes < self.bytes_min.into() => false,
            Kind::String => table.string(record)?.len() as u64 <= STRING_BYTES_MAX,
            Kind::Hash | Kind::Json => {
                bytes <= COLLECTION_BYTES_MAX
                    && record.field_expiry().first.is_none()
                    && !self.indexed.covers(database, record.key())
            }
            _ => false,
        };
        is_eligible.then_some(bytes)
    }
}

impl ValueCache {
    fn eligibility<'a>(&self, indexed: &'a TouchedKeys) -> Eligibility<'a> {
        Eligibility { bytes_min: self.value_bytes_min, indexed }
    }

    /// Counts a read of a key as a cache hit or miss. Every hash and document counts as eligible, because
    /// finding out would take another lookup.
    #[inline]
    pub(crate) fn count_read(&mut self, record: &mut Record) {
        record.count_use();
        let is_short = record.is_plain_string() && record.value().len() < self.value_bytes_min as usize;
        let counts = !is_short && matches!(record.kind(), Kind::String | Kind::Hash | Kind::Json);
        self.reads[usize::from(record.is_cold())] += u64::from(counts);
    }

    /// The cache for the new shard of a split. The new shard reads this cache's files until it has a snapshot
    /// of its own.
    pub(crate) fn for_half(&self) -> Box<Self> {
        Box::new(Self { files: self.files.for_reading(), pinned: BTreeSet::new(), reads: [0; 2], ..*self })
    }
}

impl Keyspace {
    /// Lets values of at least `value_bytes_min` leave memory. The keyspace must be empty, and must never
    /// hold an annotated string.
    pub fn enable_value_cache(&mut self, value_bytes_min: u32, bugs: Bugs) {
        base::invariant!("a value cache knows all keys", self.is_empty());
        self.stores.clear();
        let (files, hand) = (Files::default(), (DatabaseId(0), Position::FIRST));
        self.cache = Some(Box::new(ValueCache {
            value_bytes_min: value_bytes_min.max(1),
            files,
            hand,
            pinned: BTreeSet::new(),
            reads: [0; 2],
            bugs,
        }));
    }

    /// Whether values may leave memory.
    #[inline]
    pub fn has_value_cache(&self) -> bool {
        self.cache.is_some()
    }

    /// The sizes of the resident and cold eligible values, as of the last [`Keyspace::track_changed_values`].
    pub fn value_sizes(&self) -> ValueSizes {
        let mut sizes = ValueSizes::default();
        self.stores.iter().filter_map(|store| store.residency.as_ref()).for_each(|it| sizes += it.sizes());
        sizes
    }

    /// The value cache's hits and misses since the last `take_value_reads`.
    pub fn value_reads(&self) -> [u64; 2] {
        self.cache.as_ref().map_or([0; 2], |cache| cache.reads)
    }

    /// Returns the value cache's hits and misses, and resets both counts.
    pub fn take_value_reads(&mut self) -> [u64; 2] {
        self.cache.as_mut().map_or([0; 2], |cache| std::mem::take(&mut cache.reads))
    }

    /// Keeps a key's value from leaving memory until `unpin_values`. A cold value isn't loaded by this call.
    pub fn pin_value(&mut self, database: DatabaseId, key: &[u8]) {
        self.cache.iter_mut().for_each(|cache| _ = cache.pinned.insert((database, self.placement.of(key))));
    }

    /// Removes all pins that `pin_value` has set.
    pub fn unpin_values(&mut self) {
        self.cache.iter_mut().for_each(|cache| cache.pinned.clear());
    }

    /// Whether a key's value is cold, even if the key has expired.
    #[inline]
    pub fn is_cold(&self, database: DatabaseId, key: &[u8]) -> bool {
        self.may_have_cold_values() && self.record(database, key).is_some_and(Record::is_cold)
    }

    /// The size of a key's value, if the value is cold.
    pub fn cold_bytes(&self, database: DatabaseId, key: &[u8]) -> Option<u64> {
        let table = &self.stores[self.store(database).filter(|_| self.may_have_cold_values())?].table;
        self.record(database, key).filter(|it| it.is_cold()).map(|it| table.value_bytes(it))
    }

    /// The size of a key's value, if a replica with a value cache may have to load it.
    pub fn eligible_bytes(&self, database: DatabaseId, key: &[u8]) -> Option<u64> {
        let (record, table) = (self.record(database, key)?, &self.stores[self.store(database)?].table);
        match record.is_cold() {
            true => Some(table.value_bytes(record)),
            false => Eligibility { bytes_min: VALUE_BYTES_MIN, indexed: &self.touched }
                .resident_bytes(database, table, record),
        }
    }

    #[inline]
    pub(crate) fn record(&self, database: DatabaseId, key: &[u8]) -> Option<&Record> {
        Some(&self.stores[self.store(database)?].table.get(self.placement.of(key), key)?.record)
    }

    /// Panics if a value has lost its file, or the sizes don't match the records.
    pub(crate) fn check_value_cache(&self) {
        let Some(cache) = &self.cache else { return };
        for store in &self.stores {
            store.check_residency();
            store
                .table
                .iter()
                .filter_map(|entry| entry.record.location())
                .for_each(|it| _ = cache.files.source(&it));
        }
    }
}
