//! Deterministic random key selection (RANDOMKEY, eviction sampling). The same seed and the same keys give
//! the same result on every replica and after loading a snapshot, regardless of how the arrays are split.

use crate::mutators::Store;
use crate::position::{HASH_BITS, Position};
use crate::record::Record;
use crate::slot::{Entry, Slot};
use base::{Rng, UnixMillis};

/// Attempts at rejection sampling before falling back to a search.
const DRAWS_MAX: usize = 64;
/// In slots with at most this many keys, the key is found by counting through the arrays.
const COUNTED_MAX: usize = 1024;
/// A hash window of a large slot holds 32 to 64 keys on average, and practically never `WINDOW_MAX`.
const WINDOW_AVERAGE_MIN: usize = 32;
const WINDOW_MAX: u64 = 4 * WINDOW_AVERAGE_MIN as u64;

/// A random key that is live at `now`. The choice is uniform unless nearly all keys have expired.
pub(crate) fn pick(store: &Store, now: UnixMillis, seed: u64) -> Option<&Record> {
    let len = store.table.len();
    let last_deadline = store.deadlines.last();
    if store.deadlines.len() == len && last_deadline.is_none_or(|(at, _)| at <= now) {
        return None;
    }
    let mut rng = Rng::new(seed);
    let mut drawn = Position::FIRST;
    for _ in 0..DRAWS_MAX {
        let (number, slot, rank) = store.table.slot_of_nth(rng.below(len));
        let entry = draw(number, slot, rank, &mut rng);
        if entry.record.is_live(now) {
            return Some(&entry.record);
        }
        drawn = entry.position;
    }
    // Nearly all keys have expired. Take the key with the latest deadline. If even that key has expired, only
    // keys without a TTL are live, so search for one in order.
    match last_deadline {
        Some((at, position)) if at > now => {
            store.table.group(position).iter().map(|entry| &entry.record).find(|r| r.deadline() == Some(at))
        }
        _ => {
            let is_live = |entry: &&Entry| entry.record.is_live(now);
            let after = store.table.iter_from(drawn).find(is_live);
            after.or_else(|| store.table.iter().find(is_live)).map(|entry| &entry.record)
        }
    }
}

/// A random key, expired or not. `nth` must be a random number below the key count.
pub(crate) fn sample_any<'a>(store: &'a Store, nth: u64, rng: &mut Rng) -> &'a Record {
    let (number, slot, rank) = store.table.slot_of_nth(nth);
    &draw(number, slot, rank, rng).record
}

/// A random key of a slot. In a small slot, the result is the key of this rank. In a large slot, counting
/// would be slow, so a hash window and an index are drawn until the index falls within the window. The
/// windows depend only on the number of keys.
pub(crate) fn draw<'a>(number: u16, slot: &'a Slot, rank: u64, rng: &mut Rng) -> &'a Entry {
    let len = slot.len();
    if len <= COUNTED_MAX {
        return slot.nth(rank as usize);
    }
    let windows_log2 = (len / WINDOW_AVERAGE_MIN).ilog2();
    let width = 1u64 << (HASH_BITS - windows_log2);
    for _ in 0..DRAWS_MAX {
        let start = Position::of_slot(number).plus(rng.below(1 << windows_log2) * width);
        let index = rng.below(WINDOW_MAX);
        if let Some(entry) = nth_within(slot, start, width, index as usize) {
            return entry;
        }
    }
    // Reached only with badly skewed hashes.
    slot.nth(rank as usize)
}

fn nth_within(slot: &Slot, start: Position, width: u64, mut index: usize) -> Option<&Entry> {
    let last = start.plus(width - 1);
    let mut from = start;
    loop {
        let slice = slot.slice_from(from);
        let within = slice.partition_point(|entry| entry.position <= last);
        if let Some(entry) = slice[..within].get(index) {
            return Some(entry);
        }
        if within < slice.len() || within == 0 {
            return None;
        }
        index -= within;
        from = slice[within - 1].position.next().filter(|&next| next <= last)?;
    }
}
