//! Divides a keyspace at a slot, for the split of a shard.
//!
//! No key is copied, and few are visited: pages move by pointer, with their collections and memory totals.
//! Only the expiry indexes are rebuilt, in a time that follows the number of keys with a TTL.

use crate::keyspace::Keyspace;
use crate::mutators::Store;
use crate::position::Position;
use base::{Rng, Slot};

impl Keyspace {
    /// Moves the keys from slot `at` on into a new keyspace, and aborts a running snapshot. No undo log may
    /// refer to them.
    #[must_use]
    pub fn split_off(&mut self, at: Slot) -> Self {
        self.snapshot_aborted |= self.snapshot_running();
        self.abandon_snapshot();
        let mut upper = Self::new(self.hash_key());
        upper.set_revision(self.revision());
        upper.absent = self.absent.split_off(at.number());
        upper.stores = self.stores.iter_mut().map(|store| store.split_off(at.number())).collect();
        upper
    }

    /// Estimates the bytes along the slots from about `samples` keys, in the order of their slots. A large
    /// value that isn't among them is missing from the sum.
    pub fn sample_bytes(&self, samples: u64, rng: &mut Rng) -> Vec<(Slot, u64)> {
        let mut found = Vec::new();
        for Store { table, memory_bytes, .. } in &self.stores {
            let share = u128::from(samples) * u128::from(memory_bytes.total())
                / u128::from(self.memory_bytes().max(1));
            let stride = table.len().div_ceil(share as u64 + 1).max(1);
            for nth in (rng.below(stride)..table.len()).step_by(stride as usize) {
                let (number, slot, rank) = table.slot_of_nth(nth);
                let record = &crate::pick::draw(number, slot, rank, rng).record;
                found.push((Slot::of_hash(number), table.cost(record) * stride));
            }
        }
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
        Self { id: self.id, table, deadlines, field_deadlines, memory_bytes }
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
    fn samples_tell_where_the_bytes_are() {
        let keyspace = filled(|slot| slot.number() < 1000 || slot.number() >= 13384);
        let samples = keyspace.sample_bytes(256, &mut Rng::new(1));
        let percent = |end| {
            let below = samples.iter().filter(|(slot, _)| slot.number() < end);
            below.map(|(_, bytes)| bytes).sum::<u64>() * 100 / keyspace.memory_bytes()
        };
        assert!((15..35).contains(&percent(8000)) && (80..120).contains(&percent(16384)), "{samples:?}");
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
