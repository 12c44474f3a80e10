//! Divides a keyspace at a slot, for the split of a shard.
//!
//! No key is copied, and few are visited: pages move by pointer, with their collections and memory totals.
//! Only the expiry indexes are rebuilt, in time proportional to the number of keys with a TTL.

use crate::keyspace::Keyspace;
use crate::mutators::Store;
use crate::position::Position;
use crate::table::{PAGES, SLOTS};
use base::{Rng, Slot};

/// The most keys that are sampled to estimate a slot's size. This bounds the time for a page.
const WEIGHED_KEYS_MAX: usize = 16;

impl Keyspace {
    /// Moves the keys from slot `at` on into a new keyspace, and aborts a running snapshot. No undo log may
    /// refer to the moved keys.
    #[must_use]
    pub fn split_off(&mut self, at: Slot) -> Self {
        self.snapshot_aborted |= self.snapshot_running();
        self.abandon_snapshot();
        let mut upper = Self::new(self.hash_key());
        upper.set_revision(self.revision());
        upper.absent = self.absent.split_off(at.number());
        upper.cache = self.cache.as_ref().map(|cache| cache.for_half());
        upper.stores = self.stores.iter_mut().map(|store| store.split_off(at.number())).collect();
        upper
    }

    /// The first slot and the bytes of each page of slots that isn't empty.
    pub fn bytes_by_page(&self) -> Vec<(Slot, u64)> {
        let bytes = |page| self.stores.iter().map(|store| store.memory_bytes.of(page)).sum();
        (0..PAGES)
            .map(|page| (Slot::of_hash((page * SLOTS) as u16), bytes(page)))
            .filter(|it| it.1 > 0)
            .collect()
    }

    /// Like `bytes_by_page`, but with a sampled estimate for each slot of the largest page. The bytes that
    /// sampling has missed are put in a single slot, so that a few large values don't seem divisible.
    pub fn bytes_by_slot(&self, rng: &mut Rng) -> Vec<(Slot, u64)> {
        let mut found = self.bytes_by_page();
        let Some(at) = (0..found.len()).max_by_key(|at| found[*at].1) else { return found };
        for number in (found[at].0.number()..).take(SLOTS) {
            for Store { table, .. } in &self.stores {
                let Some(slot) = table.slot(Position::of_slot(number)).filter(|it| it.len() > 0) else {
                    continue;
                };
                let stride = slot.len().div_ceil(WEIGHED_KEYS_MAX);
                let ranks = (rng.below(stride as u64)..slot.len() as u64).step_by(stride);
                let costs = ranks.map(|rank| table.cost(&crate::pick::draw(number, slot, rank, rng).record));
                let bytes = costs.sum::<u64>() * stride as u64;
                found[at].1 = found[at].1.saturating_sub(bytes);
                found.push((Slot::of_hash(number), bytes));
            }
        }
        // Put the missed bytes in a slot that has keys, because the page's first slot may belong to another
        // shard.
        found[at].0 = found.last().map_or(found[at].0, |(last, _)| *last);
        found.sort_unstable();
        found
    }

    /// Whether all keys are in the slots from `first` to `last`.
    pub fn is_within(&self, first: Slot, last: Slot) -> bool {
        let above = Slot::new(last.number() + 1).map(|end| Position::of_slot(end.number()));
        self.stores.iter().all(|Store { table, .. }| {
            table.iter().next().is_none_or(|lowest| lowest.position.slot() >= first.number())
                && above.is_none_or(|above| table.slice_from(above).is_empty())
        })
    }

    /// Frees the keys of `other` lazily.
    pub fn discard(&mut self, other: Self) {
        for store in other.stores {
            self.lazy_free.push_table(store.table);
            self.lazy_free.push_deadlines(store.deadlines);
            self.lazy_free.push_deadlines(store.field_deadlines);
        }
    }
}

impl Store {
    fn split_off(&mut self, at: u16) -> Self {
        let (table, memory_bytes) = self.table.split_off(at, &mut self.memory_bytes);
        let (deadlines, field_deadlines) = (self.deadlines.split_off(at), self.field_deadlines.split_off(at));
        let residency = self.residency.as_mut().map(|residency| residency.split_off(at, &table));
        Self { id: self.id, table, deadlines, field_deadlines, memory_bytes, residency }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use base::{DatabaseId, UnixMillis, slot_of};

    /// Strings and lists, half of them volatile, in the slots that `is_wanted` accepts.
    fn filled(is_wanted: impl Fn(Slot) -> bool) -> Keyspace {
        let mut keyspace = Keyspace::new([1, 2]);
        keyspace.set_revision(base::Revision(1));
        for number in (0..3000u64).filter(|number| is_wanted(slot_of(number.to_string().as_bytes()))) {
            let (key, mut view) =
                (number.to_string(), keyspace.database(DatabaseId(1 + number % 3), UnixMillis(0)));
            let value = match number % 5 {
                0 => crate::rdb::Value::List(vec![key.clone().into_bytes()]),
                _ => crate::rdb::Value::String(key.clone().into_bytes()),
            };
            view.put_value(key.as_bytes(), value, (number % 2 == 0).then_some(UnixMillis(9 + number % 7)))
                .unwrap();
        }
        keyspace
    }

    #[test]
    fn weights_tell_where_the_bytes_are() {
        let keyspace = filled(|slot| slot.number() < 1000 || slot.number() >= 13384);
        let narrow = filled(|slot| (300..400).contains(&slot.number()));
        for (keyspace, weights, quarter) in [
            (&keyspace, keyspace.bytes_by_page(), 8000),
            (&narrow, narrow.bytes_by_slot(&mut Rng::new(1)), 325),
        ] {
            let percent = |end| {
                let below = weights.iter().filter(|(slot, _)| slot.number() < end);
                below.map(|(_, bytes)| bytes).sum::<u64>() * 100 / keyspace.memory_bytes()
            };
            assert!((15..35).contains(&percent(quarter)) && percent(16384) == 100, "{weights:?}");
        }
    }

    #[test]
    fn both_halves_take_new_collections_after_a_split() {
        let mut lower = filled(|_| true);
        let upper = lower.split_off(Slot::of_hash(9001));
        for mut half in [lower, upper] {
            let mut view = half.database(DatabaseId(1), UnixMillis(0));
            for number in 0..40_000 {
                let key = format!("new {number}");
                view.put_value(key.as_bytes(), crate::rdb::Value::List(vec![vec![1]]), None).unwrap();
            }
            half.check();
            half.split_off(Slot::of_hash(512)).check();
            half.check();
        }
    }

    #[test]
    fn the_halves_equal_keyspaces_that_were_filled_apart() {
        for at in [1, 255, 256, 8192, 9001, 16383].map(Slot::of_hash) {
            let mut lower = filled(|_| true);
            lower.begin_snapshot();
            let upper = lower.split_off(at);
            assert!(lower.take_snapshot_aborted());
            for (half, expected) in [(lower, filled(|slot| slot < at)), (upper, filled(|slot| slot >= at))] {
                half.check();
                assert_eq!(
                    (half.digest(), half.memory_bytes()),
                    (expected.digest(), expected.memory_bytes())
                );
                assert_eq!(half.next_expiry(), expected.next_expiry());
            }
        }
    }
}
