//! Cache prefetching for upcoming writes, one step at a time across a batch of keys. See
//! `keyspace::prefetch`.

use crate::entry::Entry;
use crate::materialize::MaterializedView;
use crate::name_map::{Lookup, prefetch_ref};
use crate::store::Store;
use base::DatabaseId;
use smallvec::SmallVec;

/// Keys prefetched together. Few enough that they are still in the nearest caches when they are written.
pub(crate) const PREFETCH_BATCH_MAX: usize = 32;

/// The prefetch state of an upcoming write. Affects speed only.
#[derive(Debug)]
pub struct Prefetch<'a>(Lookup<'a, Entry>);

impl Store {
    /// Prefetch step 1: the array in which the entry for this key hash would be.
    #[inline]
    pub fn prefetch(&self, database: DatabaseId, hash: u64) -> Option<Prefetch<'_>> {
        self.databases.get(&database)?.prefetch(hash).map(Prefetch)
    }

    /// Runs all steps for up to `PREFETCH_BATCH_MAX` key hashes, in the store and in the materialized view.
    pub(crate) fn prefetch_batch(
        &self,
        hashes: impl Iterator<Item = (DatabaseId, u64)> + Clone,
        keyspace: &dyn MaterializedView,
    ) {
        let lookups = hashes.clone().filter_map(|(database, hash)| self.prefetch(database, hash));
        let lookups: SmallVec<Prefetch<'_>, PREFETCH_BATCH_MAX> = lookups.collect();
        lookups.iter().for_each(Prefetch::slots);
        keyspace.prefetch(&mut { hashes });
        lookups.iter().for_each(Prefetch::entry);
        lookups.iter().for_each(Prefetch::elements);
    }
}

impl Prefetch<'_> {
    /// Step 2, after step 1 for all keys: the array slots around the key.
    #[inline]
    pub fn slots(&self) {
        self.0.prefetch_slots();
    }

    /// Step 3: the entry.
    #[inline]
    pub fn entry(&self) {
        self.0.prefetch_node();
    }

    /// Step 4: the key's name and the payload of its string.
    #[inline]
    pub fn elements(&self) {
        if let Some((name, entry)) = self.0.value() {
            let payload = entry.string().first().and_then(|element| element.payload.first());
            name.first().into_iter().chain(payload).for_each(prefetch_ref);
        }
    }
}
