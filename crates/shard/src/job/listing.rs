//! Chooses the keys of a job's next page.
//!
//! The listing takes no lock and isn't validated. This is safe because a replica that has a job's cursor also
//! has every key that existed when the job began, and because the page's transaction reads each key again.

use crate::state_machine::StateMachine;
use base::database::{Database, ScanPosition};
use bytes::Bytes;
use catalog::jobs::JobSpec;

/// A page ends after scanning this many keys, selected or not, because the listing blocks the shard.
const SCANNED_MAX: u64 = 4096;

/// A page ends after the key with which the total size of its values reaches this limit.
const PAGE_BYTES: u64 = 1 << 20;

/// The keys of a page.
#[derive(Debug, PartialEq, Eq)]
pub struct Listing {
    /// The keys that the job may have to process.
    pub keys: Vec<Bytes>,
    /// The number of keys that the cursor passes, selected or not.
    pub scanned: u64,
    /// Where the following page begins; `None` if this page is the last.
    pub next: Option<ScanPosition>,
}

impl StateMachine {
    /// Lists up to `keys_max` keys, starting at `from`. Keys with the same scan position stay in one page,
    /// even beyond that limit. Returns `None` while a prepared transaction has flushed the database.
    pub fn list_page(&mut self, spec: &JobSpec, from: ScanPosition, keys_max: usize) -> Option<Listing> {
        let (database, now) = (spec.database, self.time);
        if self.txns().undos().any(|undo| undo.flushed().any(|flushed| flushed == database)) {
            return None;
        }
        let view = self.keyspace_mut()?.database(database, now);
        let (mut listing, mut bytes) = (Listing { keys: Vec::new(), scanned: 0, next: Some(from) }, 0);
        while let Some(at) = listing.next
            && listing.keys.len() < keys_max
            && listing.scanned < SCANNED_MAX
            && bytes < PAGE_BYTES
        {
            let listed = listing.keys.len();
            listing.scanned += 1;
            listing.next = view.scan(at, 1, &mut |key, kind| {
                if spec.selects(key, kind) {
                    listing.keys.push(Bytes::copy_from_slice(key));
                }
            });
            let sizes = listing.keys[listed..].iter().filter_map(|key| view.key_info(key));
            bytes += sizes.map(|info| info.unpacked_bytes).sum::<u64>();
        }
        if base::bug!(self.bugs().pages_miss_undecided_keys) {
            return Some(listing);
        }
        self.add_undecided_keys(spec, from, keys_max, &mut listing);
        Some(listing)
    }

    /// Adds the keys in the page's range that prepared transactions have written. A key that such a
    /// transaction has deleted comes back if the transaction aborts, so the page must not skip that key.
    fn add_undecided_keys(&self, spec: &JobSpec, from: ScanPosition, keys_max: usize, listing: &mut Listing) {
        let Some(keyspace) = self.keyspace() else { return };
        let is_in_range = |at: ScanPosition| at >= from && listing.next.is_none_or(|next| at < next);
        let written = self.txns().undos().flat_map(|undo| undo.keys());
        let mut keys: Vec<(ScanPosition, Bytes)> = written
            .filter(|(database, key)| *database == spec.database && spec.matches(key))
            .map(|(_, key)| (keyspace.position_of(key), key))
            .filter(|(position, _)| is_in_range(*position))
            .map(|(position, key)| (position, Bytes::copy_from_slice(key)))
            .collect();
        if keys.is_empty() {
            return;
        }
        base::mark!("job_page_has_undecided_keys");
        keys.extend(listing.keys.drain(..).map(|key| (keyspace.position_of(&key), key)));
        keys.sort_unstable();
        keys.dedup();
        if let Some(end) = (keys_max..keys.len()).find(|at| keys[*at].0 > keys[at - 1].0) {
            listing.next = Some(keys[end].0);
            keys.truncate(end);
        }
        listing.keys = keys.into_iter().map(|(_, key)| key).collect();
    }
}
