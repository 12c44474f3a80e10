//! Cache prefetching for upcoming writes, one step at a time across a batch of keys. See
//! `keyspace::prefetch`.

use crate::collection::Collection;
use crate::data::Location;
use crate::entry::{Entry, kind_of};
use crate::materialize::MaterializedView;
use crate::name_map::{Hasher, Lookup, prefetch_ref};
use crate::store::Store;
use base::DatabaseId;
use base::database::Kind;
use smallvec::SmallVec;

/// Keys prefetched together. Few enough that they are still in the nearest caches when they are written.
pub(crate) const PREFETCH_BATCH_MAX: usize = 32;

/// The prefetch state of an upcoming write. Affects speed only.
#[derive(Clone, Copy, Debug)]
pub struct Prefetch<'a>(Lookup<'a, Entry>);

impl Store {
    /// Prefetch step 1: the array in which the entry for this key hash would be.
    #[inline]
    pub fn prefetch(&self, database: DatabaseId, hash: u64) -> Option<Prefetch<'_>> {
        Some(Prefetch(self.databases.get(&database)?.prefetch(hash)))
    }

    /// Runs all steps for up to `PREFETCH_BATCH_MAX` parts, in the store and in the materialized view.
    pub(crate) fn prefetch_batch<'a>(
        &self,
        parts: impl Iterator<Item = Location<'a>> + Clone,
        keyspace: &dyn MaterializedView,
    ) {
        let lookups =
            parts.clone().filter_map(|loc| Some((self.prefetch(loc.database, loc.at.key())?, loc.at)));
        let lookups: SmallVec<_, PREFETCH_BATCH_MAX> = lookups.collect();
        lookups.iter().for_each(|(lookup, _)| lookup.slots());
        keyspace.prefetch(&mut parts.map(|loc| (loc.database, loc.at.key())));
        lookups.iter().for_each(|(lookup, _)| lookup.entry());
        lookups.iter().for_each(|(lookup, _)| lookup.elements());
        lookups.iter().for_each(|(lookup, at)| lookup.leaf(|_, _| at.part()));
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

    /// Step 4: the key's name, the payload of its string, and its collection.
    #[inline]
    pub fn elements(&self) {
        if let Some((name, entry)) = self.0.value() {
            let payload = entry.string().first().and_then(|element| element.payload.first());
            name.first().into_iter().chain(payload).for_each(prefetch_ref);
            entry.collections().first().into_iter().for_each(Collection::prefetch);
        }
    }

    /// Step 5: the elements of a member or field. Given the key's type, `name` returns the name.
    #[inline]
    pub fn part<'a>(&self, name: impl FnOnce(Kind) -> &'a [u8]) {
        self.leaf(|kind, hasher| hasher.of(name(kind)));
    }

    /// Prefetches the leaf of a part of the key's first collection. `hash` returns the hash of its name.
    #[inline]
    fn leaf(&self, hash: impl FnOnce(Kind, Hasher) -> u64) {
        if let Some(collection) = self.0.value().and_then(|(_, entry)| entry.collections().first()) {
            collection.parts.prefetch(|hasher| hash(kind_of(collection), hasher));
        }
    }
}
