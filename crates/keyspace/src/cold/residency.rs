//! Tracks which of a database's eligible values are in memory, and chooses the victims that leave memory.
//!
//! The policy is CLOCK with a small counter, over the resident values in key order. Sampling all keys, as
//! eviction does, would mostly find values that are already cold.

use super::location::Location;
use super::{Eligibility, ValueSizes};
use crate::keyspace::Keyspace;
use crate::mutators::Store;
use crate::page_bytes::PageBytes;
use crate::position::Position;
use crate::record::Record;
use crate::table::{Table, page_of};
use base::DatabaseId;
use std::collections::BTreeMap;

/// One database's part of the value cache. Values are tracked by key position, so the rare keys that share a
/// position are chosen as victims together.
#[derive(Debug, Default)]
pub(crate) struct Residency {
    /// The values that stay in memory. A marked value is skipped by the next round of the search for victims.
    kept: Tracked,
    /// The dirty victims. A mark means that the spill in flight holds the key's current value.
    pub(super) leaving: Tracked,
    /// The positions whose values have changed since they were tracked.
    changed: Vec<Position>,
    cold_bytes: PageBytes,
    cold_keys: PageBytes,
    /// Where the visit of all keys continues, after the indexes have changed.
    pub(super) unvisited: Option<Position>,
    /// Where the scan for cold values that an index needs continues.
    pub(super) unloaded: Option<Position>,
}

/// Positions, each with the size of its values and a mark.
#[derive(Debug, Default)]
pub(super) struct Tracked {
    pub(super) all: BTreeMap<Position, (u32, bool)>,
    bytes: u64,
}

impl Tracked {
    /// Sets the size and the mark of a position. A size of 0 removes the position.
    fn set(&mut self, position: Position, bytes: u64, mark: bool) {
        let before = if bytes > 0 {
            self.all.insert(position, (bytes as u32, mark))
        } else {
            self.all.remove(&position)
        };
        self.bytes = self.bytes + bytes - before.map_or(0, |(bytes, _)| u64::from(bytes));
    }

    fn split_off(&mut self, at: Position) -> Self {
        let all = self.all.split_off(&at);
        let bytes = all.values().map(|(bytes, _)| u64::from(*bytes)).sum();
        self.bytes -= bytes;
        Self { all, bytes }
    }
}

impl Residency {
    pub(super) fn sizes(&self) -> ValueSizes {
        let (cold_bytes, cold_keys) = (self.cold_bytes.total(), self.cold_keys.total());
        ValueSizes { kept_bytes: self.kept.bytes, leaving_bytes: self.leaving.bytes, cold_bytes, cold_keys }
    }

    pub(super) fn has_cold_values(&self) -> bool {
        self.cold_keys.total() > 0
    }

    fn add_cold(&mut self, position: Position, location: &Location) {
        self.cold_bytes.change(page_of(position), 0, location.value_bytes());
        self.cold_keys.change(page_of(position), 0, 1);
    }

    fn remove_cold(&mut self, position: Position, location: &Location) {
        self.cold_bytes.change(page_of(position), location.value_bytes(), 0);
        self.cold_keys.change(page_of(position), 1, 0);
    }

    /// Splits off the state of the slots from `at` on. Their keys must already have moved into `table`.
    pub(crate) fn split_off(&mut self, at: u16, table: &Table) -> Box<Self> {
        let (at, cut) = (Position::of_slot(at), page_of(Position::of_slot(at)));
        let mut upper = Box::new(Self {
            kept: self.kept.split_off(at),
            leaving: self.leaving.split_off(at),
            changed: self.changed.clone(),
            cold_bytes: self.cold_bytes.split_off(cut + 1),
            cold_keys: self.cold_keys.split_off(cut + 1),
            unvisited: self.unvisited,
            unloaded: self.unloaded,
        });
        for entry in table.iter().take_while(|entry| page_of(entry.position) == cut) {
            if let Some(location) = entry.record.cold_location() {
                self.remove_cold(entry.position, &location);
                upper.add_cold(entry.position, &location);
            }
        }
        upper
    }
}

impl Store {
    /// Call when a value is written or removed.
    #[inline]
    pub(crate) fn record_changed_value(&mut self, position: Position) {
        if let Some(residency) = &mut self.residency {
            residency.changed.push(position);
        }
    }

    /// Call when a record and its value have been removed from the table.
    #[inline]
    pub(crate) fn record_removed_value(&mut self, position: Position, record: &Record) {
        if let Some(residency) = &mut self.residency
            && let Some(location) = record.cold_location()
        {
            residency.remove_cold(position, &location);
        }
    }

    /// The eligible values in memory at a position, with their sizes.
    pub(super) fn resident_at(
        &self,
        position: Position,
        rules: Eligibility<'_>,
    ) -> impl Iterator<Item = (&Record, u64)> {
        let records = self.table.group(position).iter().map(|entry| &entry.record);
        records.filter_map(move |record| Some((record, rules.resident_bytes(self.id, &self.table, record)?)))
    }

    /// Counts the eligible values at a position as kept in memory, even if they were victims.
    pub(super) fn track(&mut self, position: Position, rules: Eligibility<'_>, is_spared: bool) {
        let bytes = self.resident_at(position, rules).map(|(_, bytes)| bytes).sum();
        if let Some(residency) = &mut self.residency {
            residency.leaving.set(position, 0, false);
            residency.kept.set(position, bytes, is_spared);
        }
    }

    /// Drops the value of an existing key from memory.
    pub(super) fn make_cold(&mut self, position: Position, key: &[u8], location: &Location) {
        let record = &self.table.get(position, key).expect("the caller has seen the key").record;
        let old = self.replace(position, Record::cold(record.meta(), key, location));
        self.take_collection(&old);
        self.residency.iter_mut().for_each(|residency| residency.add_cold(position, location));
    }

    /// Spares the values at a position for another round if they were read recently, or else makes them
    /// victims. Returns the bytes of the new victims.
    fn visit(&mut self, position: Position, rules: Eligibility<'_>) -> u64 {
        let (mut clean, mut dirty_bytes) = (Vec::new(), 0);
        for (record, bytes) in self.resident_at(position, rules) {
            match record.location() {
                Some(location) => clean.push((record.key().to_vec(), location)),
                None => dirty_bytes += bytes,
            }
        }
        if let Some((key, location)) = clean.iter().find(|(_, location)| location.uses > 0) {
            let entry = self.table.get_mut(position, key).expect("it was just seen");
            entry.record.set_location(&Location { uses: location.uses - 1, ..*location });
            return 0;
        }
        clean.iter().for_each(|(key, location)| self.make_cold(position, key, location));
        let Some(Residency { kept, leaving, .. }) = self.residency.as_deref_mut() else { return 0 };
        let before = kept.bytes;
        kept.set(position, 0, false);
        leaving.set(position, dirty_bytes, false);
        before - kept.bytes
    }

    /// The first kept position from `from` on that isn't spared.
    fn next_candidate(&mut self, from: Position) -> Option<Position> {
        let mut kept = self.residency.as_mut()?.kept.all.range_mut(from..);
        kept.find_map(|(position, (_, is_spared))| (!std::mem::take(is_spared)).then_some(*position))
    }

    pub(super) fn check_residency(&self) {
        let residency = self.residency.as_ref().expect("all databases of a value cache are tracked");
        let mut counted = Residency::default();
        for entry in self.table.iter() {
            entry.record.cold_location().iter().for_each(|it| counted.add_cold(entry.position, it));
        }
        base::invariant!(
            "the cold totals match the records",
            (&counted.cold_bytes, &counted.cold_keys) == (&residency.cold_bytes, &residency.cold_keys)
        );
        for position in residency.kept.all.keys().chain(residency.leaving.all.keys()) {
            let is_resident = self.table.group(*position).iter().any(|entry| !entry.record.is_cold());
            base::invariant!(
                "a tracked value is in memory",
                is_resident || residency.changed.contains(position)
            );
        }
    }
}

impl Keyspace {
    /// Updates the value cache's accounting for the writes since the last call.
    #[inline]
    pub fn track_changed_values(&mut self) {
        let Some(cache) = &self.cache else { return };
        for store in &mut self.stores {
            while let Some(position) = store.residency.as_mut().and_then(|it| it.changed.pop()) {
                store.track(position, cache.eligibility(&self.touched), true);
            }
        }
    }

    /// Chooses victims of about `bytes` in total. Clean victims become cold at once, and dirty victims wait
    /// for a spill. Returns false if the round over all values has ended before enough were found.
    pub fn choose_victims(&mut self, mut bytes: u64) -> bool {
        self.track_changed_values();
        let Some(cache) = &mut self.cache else { return false };
        let (database, hand) = std::mem::replace(&mut cache.hand, (DatabaseId(0), Position::FIRST));
        for store in self.stores.iter_mut().filter(|store| store.id >= database) {
            let mut from = Some(if store.id == database { hand } else { Position::FIRST });
            while let Some(position) = from.and_then(|from| store.next_candidate(from)) {
                if !cache.pinned.contains(&(store.id, position)) {
                    bytes = bytes.saturating_sub(store.visit(position, cache.eligibility(&self.touched)));
                }
                if bytes == 0 {
                    cache.hand = (store.id, position);
                    return true;
                }
                from = position.next();
            }
        }
        false
    }
}
