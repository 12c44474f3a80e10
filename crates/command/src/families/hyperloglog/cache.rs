//! The cache of recent counts, for PFCOUNT of one key (decision 65).
//!
//! An entry holds a copy of a sketch with its count, and is only used for a sketch with exactly those bytes.
//! So the cache can't change a reply, needs no invalidation, and can serve all databases of the process.

use super::encoding::{DENSE_BYTES, Sketch};
use super::estimate;
use crate::error::Error;
use std::sync::Mutex;
use twox_hash::XxHash3_64;

/// The number of entries. They take at most 1.5 MiB in all.
const ENTRIES: usize = 128;

struct Entry {
    sketch: Vec<u8>,
    count: u64,
}

static CACHE: [Mutex<Entry>; ENTRIES] =
    [const { Mutex::new(Entry { sketch: Vec::new(), count: 0 }) }; ENTRIES];

/// The estimated cardinality of `sketch`. Its key only selects the cache's entry.
pub(super) fn cardinality(key: &[u8], sketch: &Sketch<'_>) -> Result<u64, Error> {
    let count = || sketch.histogram().map(|histogram| estimate::cardinality(&histogram));
    let (entry, bytes) = (&CACHE[XxHash3_64::oneshot(key) as usize % ENTRIES], sketch.bytes());
    // A thread never waits for an entry that another thread is using.
    let Some(mut entry) = entry.try_lock().ok().filter(|_| bytes.len() <= DENSE_BYTES) else {
        return count();
    };
    if entry.sketch != bytes {
        entry.count = count()?;
        entry.sketch.clear();
        entry.sketch.reserve_exact(bytes.len());
        entry.sketch.extend_from_slice(bytes);
    }
    Ok(entry.count)
}
