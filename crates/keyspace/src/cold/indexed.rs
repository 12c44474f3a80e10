//! Keeps indexed values in memory, because search indexes share the contents of their hashes and documents.
//! When the indexed prefixes of a database change, all keys of the database are visited: newly indexed values
//! must be loaded, and values that are no longer indexed may leave memory.

use super::Load;
use crate::keyspace::Keyspace;
use crate::mutators::Store;
use crate::position::Position;
use crate::record::Record;
use base::DatabaseId;
use base::database::Kind;

/// A step of a visit ends after `STEP_KEYS` keys, or when it has found `STEP_BYTES` to load.
const STEP_KEYS: usize = 8192;
const STEP_BYTES: u64 = 1 << 20;

/// The number of keys that `estimate_indexed_bytes` samples.
const SAMPLED_KEYS: u64 = 2048;

fn is_indexable(record: &Record) -> bool {
    matches!(record.kind(), Kind::Hash | Kind::Json)
}

impl Store {
    /// Call when a rollback restores this flushed database. The indexes may have changed in the meantime, and
    /// the spill in flight doesn't hold this database's values.
    pub(crate) fn resume_tracking(&mut self) {
        let leaving = self.residency.iter_mut().flat_map(|it| it.leaving.all.values_mut());
        leaving.for_each(|(_, is_in_flight)| *is_in_flight = false);
        self.revisit();
    }

    /// Schedules a visit of all keys of the database.
    pub(crate) fn revisit(&mut self) {
        if let Some(residency) = self.residency.as_mut().filter(|_| self.table.len() > 0) {
            residency.unvisited = Some(Position::FIRST);
        }
    }
}

impl Keyspace {
    /// Whether [`Keyspace::visit_keys`] or [`Keyspace::next_indexed_load`] has work.
    pub fn has_unvisited_keys(&self) -> bool {
        self.stores
            .iter()
            .filter_map(|store| store.residency.as_ref())
            .any(|it| it.unvisited.or(it.unloaded).is_some())
    }

    /// Whether some indexed value of a database may still be cold, so that no index can be built.
    pub fn awaits_indexed_values(&self, database: DatabaseId) -> bool {
        let residency = self.store(database).and_then(|index| self.stores[index].residency.as_ref());
        residency.is_some_and(|it| it.unvisited.or(it.unloaded).is_some() && it.has_cold_values())
    }

    /// Visits the next keys of a database whose indexes have changed. The visit never waits for a load,
    /// because the load may need the memory that the visit frees.
    pub fn visit_keys(&mut self) {
        let next = self.stores.iter_mut().find_map(|it| Some((it.residency.as_ref()?.unvisited?, it)));
        let Some((cache, (from, store))) = self.cache.as_ref().zip(next) else { return };
        let (mut resident, mut unloaded, mut next) = (Vec::new(), None, None);
        for (count, entry) in store.table.iter_from(from).enumerate().take(STEP_KEYS + 1) {
            match &entry.record {
                _ if count == STEP_KEYS => next = Some(entry.position),
                record if !is_indexable(record) => {}
                record if !record.is_cold() => resident.push(entry.position),
                record if self.touched.covers(store.id, record.key()) => {
                    unloaded.get_or_insert(entry.position);
                }
                _ => {}
            }
        }
        for position in resident {
            store.track(position, cache.eligibility(&self.touched), false);
        }
        if let Some(residency) = &mut store.residency {
            residency.unvisited = next;
            residency.unloaded = residency.unloaded.into_iter().chain(unloaded).min();
        }
    }

    /// The next load of cold values that indexes cover. The scan doesn't pass these values until the load is
    /// installed.
    pub fn next_indexed_load(&mut self) -> Option<Load> {
        let cache = self.cache.as_ref()?;
        let (from, store) =
            self.stores.iter_mut().find_map(|it| Some((it.residency.as_ref()?.unloaded?, it)))?;
        let (mut values, mut bytes, mut next) = (Vec::new(), 0, None);
        for (count, entry) in store.table.iter_from(from).enumerate() {
            if count >= STEP_KEYS || bytes >= STEP_BYTES {
                next.get_or_insert(entry.position);
                break;
            }
            let record = &entry.record;
            if record.is_cold() && is_indexable(record) && self.touched.covers(store.id, record.key()) {
                bytes += store.table.value_bytes(record);
                values.extend(cache.cold_value(store.id, record));
                next.get_or_insert(entry.position);
            }
        }
        store.residency.as_mut()?.unloaded = next;
        (!values.is_empty()).then(|| self.new_load(values))
    }

    /// Whether a key has a type that indexes cover.
    pub fn is_indexable(&self, database: DatabaseId, key: &[u8]) -> bool {
        self.record(database, key).is_some_and(is_indexable)
    }

    /// Whether a key has the prefix of an index.
    pub fn is_under_index(&self, database: DatabaseId, key: &[u8]) -> bool {
        self.touched.covers(database, key)
    }

    /// Whether a key's value is cold and an index covers the key, so that the value stays in memory once
    /// loaded.
    pub fn is_awaited_by_index(&self, database: DatabaseId, key: &[u8]) -> bool {
        self.is_under_index(database, key)
            && self.record(database, key).is_some_and(|it| it.is_cold() && is_indexable(it))
    }

    /// Estimates the bytes of eligible values that an index over the `covered` keys would keep in memory.
    pub fn estimate_indexed_bytes(
        &self,
        database: DatabaseId,
        covered: impl Fn(&[u8]) -> bool,
        rng: &mut base::Rng,
    ) -> u64 {
        let Some(store) = self.store(database).map(|index| &self.stores[index]) else { return 0 };
        let (keys, sampled) = (store.table.len(), store.table.len().min(SAMPLED_KEYS));
        let records = (0..sampled).map(|nth| crate::pick::sample_any(store, nth * keys / sampled, rng));
        let indexed = records.filter(|record| is_indexable(record) && covered(record.key()));
        indexed.filter_map(|record| self.eligible_bytes(store.id, record.key())).sum::<u64>() * keys
            / sampled.max(1)
    }
}
