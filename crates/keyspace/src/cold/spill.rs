//! Writes dirty victims to the spill file. A keyspace has at most one such write in flight.

use super::location::{Encoded, Location, Place};
use crate::keyspace::Keyspace;
use crate::shared::SharedValue;
use base::DatabaseId;
use base::value_file::ValueFile;
use std::sync::Arc;

/// No further value is added to a spill write once it has this many bytes.
const WRITE_BYTES: u64 = 2 << 20;

/// A write to a spill file.
#[derive(Debug)]
pub struct Spill {
    file: Arc<dyn ValueFile>,
    start: Place,
    hash_key: [u64; 2],
    keys: Vec<(DatabaseId, Box<[u8]>)>,
    values: Vec<SharedValue>,
    /// The result of `run`: the length and checksum of each key's value.
    written: Result<Vec<Encoded>, String>,
}

impl Spill {
    /// Encodes the values and writes them. This blocks.
    pub fn run(&mut self) {
        let size = |value: &SharedValue| value.memory_bytes() as usize + size_of::<u64>();
        let mut bytes = Vec::with_capacity(self.values.iter().map(size).sum());
        let encoded = Vec::from_iter(self.values.drain(..).map(|value| {
            let start = bytes.len();
            value.write_rdb(&mut bytes);
            Encoded::of(&bytes[start..], self.hash_key)
        }));
        self.written = self.file.write(self.start.address, &bytes).map(|()| encoded);
    }

    /// The number of bytes written, or the reason why the write failed.
    pub fn result(&self) -> Result<u64, String> {
        Ok(self.written.as_ref()?.iter().map(|it| u64::from(it.length)).sum())
    }
}

impl Keyspace {
    /// Begins the next spill, if there are dirty victims, a spill file, and no spill in flight.
    pub fn begin_spill(&mut self) -> Option<Spill> {
        self.track_changed_values();
        let cache = self.cache.as_mut().filter(|cache| cache.files.can_spill())?;
        let (mut keys, mut values, mut bytes) = (Vec::new(), Vec::new(), 0);
        for store in &mut self.stores {
            let mut chosen = Vec::new();
            for (position, (size, is_in_flight)) in
                store.residency.iter_mut().flat_map(|it| &mut it.leaving.all)
            {
                if bytes >= WRITE_BYTES {
                    break;
                }
                if !self.snapshot.as_ref().is_some_and(|it| it.is_writing_parts(store.id, *position)) {
                    (*is_in_flight, bytes) = (true, bytes + u64::from(*size));
                    chosen.push(*position);
                }
            }
            for position in chosen {
                let (before, rules) = (keys.len(), cache.eligibility(&self.touched));
                for (record, _) in store.resident_at(position, rules) {
                    keys.push((store.id, Box::from(record.key())));
                    values.push(store.table.share(record));
                }
                if keys.len() == before {
                    store.track(position, rules, false);
                }
            }
        }
        let (start, file) = (!keys.is_empty()).then(|| cache.files.begin_spill())??;
        Some(Spill { file, start, hash_key: self.hash_key(), keys, values, written: Ok(Vec::new()) })
    }

    /// Completes a spill. Each value that hasn't changed meanwhile gets its location, and leaves memory
    /// unless it is pinned.
    pub fn finish_spill(&mut self, spill: Spill) {
        self.track_changed_values();
        let Some(cache) = &mut self.cache else { return };
        if !cache.files.end_spill(&spill.file, spill.result().unwrap_or(0)) {
            return;
        }
        let (rules, mut next) = (cache.eligibility(&self.touched), spill.start);
        for ((database, key), encoded) in spill.keys.iter().zip(spill.written.unwrap_or_default()) {
            let (place, position) = (next, self.placement.compute(key));
            next.address += u64::from(encoded.length);
            let Some(store) = self.stores.iter_mut().find(|store| store.id == *database) else { continue };
            // Revisions can't detect a change, because a rollback may restore another value under the same
            // revision.
            let is_unchanged =
                store.residency.iter().any(|it| matches!(it.leaving.all.get(&position), Some((_, true))));
            if !is_unchanged && !base::bug!(cache.bugs.keeps_stale_spill)
                || self.snapshot.as_ref().is_some_and(|it| it.is_writing_parts(*database, position))
            {
                base::mark!("value_changed_during_its_spill");
                continue;
            }
            let record = store.resident_at(position, rules).find(|(record, _)| record.key() == &key[..]);
            match record.map(|(record, _)| Location::new(&store.table, record, encoded, place)) {
                Some(location) if cache.pinned.contains(&(*database, position)) => store
                    .table
                    .get_mut(position, key)
                    .into_iter()
                    .for_each(|it| it.record.set_location(&location)),
                Some(location) => store.make_cold(position, key, &location),
                None => {}
            }
            store.track(position, rules, false);
        }
    }
}
