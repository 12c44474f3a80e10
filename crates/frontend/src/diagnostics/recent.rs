//! A list of the newest entries of a diagnostic log, such as the slow log or ACL LOG.
//!
//! An entry holds text that a client has chosen, so the number of entries doesn't limit the list's memory.
//! Under a memory cap, the list therefore has a limit in bytes too.

use env::api::Config;
use std::collections::VecDeque;

/// The bytes that an entry takes besides its texts: its own fields, and the allocator's rounding.
const ENTRY_BYTES: usize = 256;

/// Under a memory cap, one list takes at most `1 / LISTS_PER_SHARE` of `Config::share_bytes`.
const LISTS_PER_SHARE: u64 = 16;

/// An entry of a [`Recent`] list.
pub(crate) trait Measured {
    /// The bytes that the entry holds on the heap.
    fn heap_bytes(&self) -> usize;
}

/// The newest entries of a log, newest first.
#[derive(Debug)]
pub(crate) struct Recent<T> {
    entries: VecDeque<T>,
    bytes: usize,
    bytes_max: usize,
}

impl<T> Default for Recent<T> {
    /// A list without a limit in bytes.
    fn default() -> Self {
        Self { entries: VecDeque::new(), bytes: 0, bytes_max: usize::MAX }
    }
}

impl<T: Measured> Recent<T> {
    /// An empty list that fits under the node's memory cap.
    pub(crate) fn new(config: &Config) -> Self {
        let bytes_max = config.share_bytes().map_or(usize::MAX, |share| (share / LISTS_PER_SHARE) as usize);
        Self { bytes_max, ..Self::default() }
    }

    /// Adds an entry, and drops the oldest entries beyond `entries_max` or beyond the limit in bytes. An
    /// entry that exceeds the byte limit by itself is left out, so that it doesn't push out all other
    /// entries.
    pub(crate) fn push(&mut self, entry: T, entries_max: usize) {
        let bytes = ENTRY_BYTES + entry.heap_bytes();
        if bytes > self.bytes_max {
            return;
        }
        self.bytes += bytes;
        self.entries.push_front(entry);
        while self.entries.len() > entries_max || self.bytes > self.bytes_max {
            self.remove(self.entries.len() - 1);
        }
    }

    /// Removes the entry at this position. The newest entry is at 0.
    pub(crate) fn remove(&mut self, at: usize) -> Option<T> {
        self.entries.remove(at).inspect(|entry| self.bytes -= ENTRY_BYTES + entry.heap_bytes())
    }

    /// The entries, newest first.
    pub(crate) fn iter(&self) -> impl ExactSizeIterator<Item = &T> {
        self.entries.iter()
    }

    /// Removes all entries.
    pub(crate) fn clear(&mut self) {
        (self.entries, self.bytes) = (VecDeque::new(), 0);
    }
}

#[cfg(test)]
mod tests {
    use super::{ENTRY_BYTES, Measured, Recent};

    impl Measured for usize {
        fn heap_bytes(&self) -> usize {
            *self
        }
    }

    #[test]
    fn the_oldest_entries_give_way_to_the_limit_in_bytes() {
        let mut list = Recent { bytes_max: 3 * ENTRY_BYTES + 1000, ..Recent::default() };
        let mut push = |bytes: usize| {
            list.push(bytes, 100);
            Vec::from_iter(list.iter().copied())
        };
        push(100);
        push(200);
        assert_eq!(push(700), [700, 200, 100]);
        assert_eq!(push(400), [400, 700]);
        assert_eq!(push(1_000_000), [400, 700]);
    }
}
