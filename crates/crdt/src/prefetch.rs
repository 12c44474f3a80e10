//! Bringing what changes of known keys will look at into the processor's cache, a step at a time for all of them: see `keyspace::prefetch`.

use crate::data::{Entry, Spot};
use crate::names::{Coming, ask_for};
use crate::store::Store;
use alloc::vec::Vec;
use base::DatabaseId;

/// So many keys fit into the nearer caches together.
const TOGETHER_MAX: usize = 256;

/// A change to come. It finds nothing and changes nothing, and the change itself doesn't rely on it.
#[derive(Debug)]
pub struct Prefetch<'a>(Coming<'a, Entry>);

impl Store {
    /// The first step: where the key should be.
    #[inline]
    pub fn prefetch(&self, database: DatabaseId, key: &[u8]) -> Option<Prefetch<'_>> {
        self.databases.get(&database)?.coming(self.hasher.of(key)).map(Prefetch)
    }

    /// Takes all steps for these parts' keys.
    pub(crate) fn bring_near<'k>(&self, spots: impl Iterator<Item = &'k Spot<'k>>) {
        let first = |spot: &Spot<'_>| self.databases.get(&spot.database)?.coming(spot.at.key()).map(Prefetch);
        let coming = spots.take(TOGETHER_MAX).filter_map(first);
        let coming: Vec<Prefetch<'_>> = coming.collect();
        coming.iter().for_each(Prefetch::places);
        coming.iter().for_each(Prefetch::entry);
        coming.iter().for_each(Prefetch::elements);
    }
}

impl Prefetch<'_> {
    /// The second step, once the first was taken for all keys: the places around.
    #[inline]
    pub fn places(&self) {
        self.0.places();
    }

    /// The third step: what is there.
    #[inline]
    pub fn entry(&self) {
        self.0.node();
    }

    /// The fourth step: the key's own name, and what its string says.
    #[inline]
    pub fn elements(&self) {
        if let Some((name, entry)) = self.0.value() {
            let said = entry.text().first().and_then(|element| element.payload.first());
            name.first().into_iter().chain(said).for_each(ask_for);
        }
    }
}
