//! Bringing what changes of known keys will look at into the processor's cache, a step at a time for all of them: see `keyspace::prefetch`.

use crate::data::Entry;
use crate::names::{Coming, ask_for};
use crate::show::Copies;
use crate::store::Store;
use base::DatabaseId;
use smallvec::SmallVec;

/// So many keys are brought near together: they must still be in the nearest caches when they are changed.
pub(crate) const TOGETHER_MAX: usize = 32;

/// A change to come. It finds nothing and changes nothing, and the change itself doesn't rely on it.
#[derive(Debug)]
pub struct Prefetch<'a>(Coming<'a, Entry>);

impl Store {
    /// The first step: where the key of this hash should be, if it has an entry.
    #[inline]
    pub fn prefetch(&self, database: DatabaseId, hash: u64) -> Option<Prefetch<'_>> {
        self.databases.get(&database)?.coming(hash).map(Prefetch)
    }

    /// Takes all steps for the keys of up to [`TOGETHER_MAX`] hashes, here and where they are shown.
    pub(crate) fn bring_near(
        &self,
        hashes: impl Iterator<Item = (DatabaseId, u64)> + Clone,
        shown: &dyn Copies,
    ) {
        let coming = hashes.clone().filter_map(|(database, hash)| self.prefetch(database, hash));
        let coming: SmallVec<[Prefetch<'_>; TOGETHER_MAX]> = coming.collect();
        coming.iter().for_each(Prefetch::places);
        shown.bring_near(&mut { hashes });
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
