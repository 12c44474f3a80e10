//! Eviction: sampling of candidates, at random or by earliest deadline, and their logged removal.
//!
//! The leader chooses the victims by its local access data (see `usage`). `Keyspace::evict` has the same
//! effect on every replica.

use crate::keyspace::Keyspace;
use crate::mutators::Store;
use crate::pick::sample_any;
use crate::record::Record;
use crate::usage::{Access, LfuConfig, access_second};
use base::database::EventClass;
use base::{DatabaseId, Revision, Rng, UnixMillis};

/// A key that may be evicted.
#[derive(Clone, Copy, Debug)]
pub struct Candidate<'a> {
    /// The key's database.
    pub database: DatabaseId,
    /// The key.
    pub key: &'a [u8],
    /// The revision of the key's last write. An eviction applies only while the revision is unchanged.
    pub revision: Revision,
    /// The memory of the key and its value, in bytes.
    pub memory_bytes: u64,
    /// The key's deadline, if it expires.
    pub deadline: Option<UnixMillis>,
    /// Seconds since the key was last used; `u32::MAX` if unknown.
    pub idle_s: u32,
    /// The key's logarithmic LFU counter.
    pub frequency: u8,
}

/// The keys among which a victim is chosen.
#[derive(Clone, Copy)]
pub struct Among<'a> {
    /// Whether only keys with a TTL are candidates.
    pub volatile: bool,
    /// Whether the keys of a database are candidates.
    pub has_database: &'a dyn Fn(DatabaseId) -> bool,
}

impl std::fmt::Debug for Among<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Among").field("volatile", &self.volatile).finish_non_exhaustive()
    }
}

impl Keyspace {
    /// The number of candidates.
    pub fn candidates(&self, among: Among<'_>) -> u64 {
        self.stores.iter().map(|store| count(store, among)).sum()
    }

    /// A nearly uniform random candidate.
    pub fn sample_candidate(
        &self,
        among: Among<'_>,
        now: UnixMillis,
        rng: &mut Rng,
    ) -> Option<Candidate<'_>> {
        let total = self.candidates(among);
        if total == 0 {
            return None;
        }
        let mut nth = rng.below(total);
        let store = self.stores.iter().find(|store| {
            let len = count(store, among);
            let found = nth < len;
            if !found {
                nth -= len;
            }
            found
        })?;
        let record = if among.volatile { expiring(store, nth)? } else { sample_any(store, nth, rng) };
        Some(self.candidate_of(store, record, now))
    }

    /// The key with the earliest deadline that isn't chosen yet. `chosen` is about the number of chosen keys,
    /// which are assumed to be mostly the earliest.
    pub fn next_to_expire(
        &self,
        among: Among<'_>,
        now: UnixMillis,
        chosen: u64,
        is_chosen: &dyn Fn(DatabaseId, &[u8]) -> bool,
    ) -> Option<Candidate<'_>> {
        let firsts = self.stores.iter().filter(|store| (among.has_database)(store.id)).filter_map(|store| {
            let (mut low, mut high) = (0, chosen.min(store.deadlines.len()));
            while low < high {
                let middle = low.midpoint(high);
                if unchosen(store, middle, is_chosen).is_some() {
                    high = middle;
                } else {
                    low = middle + 1;
                }
            }
            Some((store, unchosen(store, low, is_chosen)?))
        });
        let (store, record) = firsts.min_by_key(|(_, record)| record.deadline())?;
        Some(self.candidate_of(store, record, now))
    }

    /// The candidate for a key, if the key exists.
    pub fn candidate(&self, database: DatabaseId, key: &[u8], now: UnixMillis) -> Option<Candidate<'_>> {
        let store = &self.stores[self.store(database)?];
        let entry = store.table.get(self.placement.of(key), key)?;
        Some(self.candidate_of(store, &entry.record, now))
    }

    fn candidate_of<'a>(&self, store: &'a Store, record: &'a Record, now: UnixMillis) -> Candidate<'a> {
        Candidate {
            database: store.id,
            key: record.key(),
            revision: record.revision(),
            memory_bytes: store.table.cost(record),
            deadline: record.deadline(),
            idle_s: match record.access() {
                0 => u32::MAX,
                access => access_second(now).saturating_sub(access),
            },
            frequency: self.usage.lfu.frequency(record, now),
        }
    }

    /// Applies a logged eviction: removes the key if it still has this revision, and returns whether it did.
    /// An expired key is removed as expired.
    pub fn evict(&mut self, id: DatabaseId, key: &[u8], revision: Revision, now: UnixMillis) -> bool {
        let position = self.placement.of(key);
        let Some(index) = self.store(id) else { return false };
        let Some(entry) = self.stores[index].table.get(position, key) else { return false };
        if entry.record.revision() != revision {
            return false;
        }
        if !entry.record.is_live(now) {
            return self.remove_expired(id, key, now);
        }
        self.change(index, now).remove(position, key);
        self.emit_event(id, EventClass::Evicted, "evicted", key);
        self.evicted += 1;
        true
    }

    /// The number of keys evicted since the last call.
    pub fn take_evicted(&mut self) -> u64 {
        std::mem::take(&mut self.evicted)
    }

    /// Changes the LFU settings.
    pub fn set_lfu(&mut self, lfu: LfuConfig) {
        self.usage.lfu = lfu;
    }

    /// Sets the databases whose reads are recorded for other replicas.
    #[inline]
    pub fn record_accesses(&mut self, is_shared: Option<fn(DatabaseId) -> bool>) {
        self.usage.is_shared = is_shared;
    }

    /// The number of recorded accesses.
    #[inline]
    pub fn access_count(&self) -> usize {
        self.usage.accesses.len()
    }

    /// Returns and clears the accesses that were recorded for other replicas.
    pub fn take_accesses(&mut self) -> Vec<Access> {
        std::mem::take(&mut self.usage.accesses)
    }

    /// Records an access that another replica has served.
    pub fn merge_access(&mut self, Access { database, key, frequency }: &Access, now: UnixMillis) {
        let (position, lfu) = (self.placement.of(key), self.usage.lfu);
        let Some(index) = self.store(*database) else { return };
        if let Some(entry) = self.stores[index].table.get_mut(position, key) {
            let frequency = lfu.frequency(&entry.record, now).max(*frequency);
            entry.record.set_frequency(frequency);
            entry.record.set_access(access_second(now));
        }
    }

    /// Sets the wall-clock time with which later accesses are recorded.
    #[inline]
    pub fn set_clock(&mut self, wall: UnixMillis) {
        self.usage.clock = wall;
    }

    /// Read hits and misses since the last call.
    #[inline]
    pub fn take_lookups(&mut self) -> [u64; 2] {
        std::mem::take(&mut self.usage.lookups)
    }

    /// Sets the hits and misses that `take_lookups` returns next.
    pub fn set_lookups(&mut self, lookups: [u64; 2]) {
        self.usage.lookups = lookups;
    }

    /// Hides or shows access data. It differs between replicas, so it is hidden from commands whose replies
    /// must be the same on every replica.
    pub fn hide_usage(&mut self, hidden: bool) {
        self.usage.hidden = hidden;
    }
}

fn count(store: &Store, among: Among<'_>) -> u64 {
    match among.volatile {
        _ if !(among.has_database)(store.id) => 0,
        true => store.deadlines.len(),
        false => store.table.len(),
    }
}

/// The record at this rank of the expiry index, unless it is already chosen.
fn unchosen<'a>(
    store: &'a Store,
    rank: u64,
    is_chosen: &dyn Fn(DatabaseId, &[u8]) -> bool,
) -> Option<&'a Record> {
    expiring(store, rank).filter(|record| !is_chosen(store.id, record.key()))
}

/// The record at this rank of the expiry index.
fn expiring(store: &Store, rank: u64) -> Option<&Record> {
    let (at, position) = store.deadlines.nth(rank)?;
    store.table.group(position).iter().map(|entry| &entry.record).find(|record| record.deadline() == Some(at))
}
