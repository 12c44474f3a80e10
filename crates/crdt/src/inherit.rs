//! Inheritance of counters from ended origins. Deleting another origin's chain leaves a baseline. Only the
//! chain's owner may fold that baseline, because no other replica knows that the owner has added nothing
//! since. Once this replica has every update of an ended origin that exists anywhere, that origin's chains
//! are final, and the current origin can own them.

use crate::cell;
use crate::data::Location;
use crate::materialize::MaterializedView;
use crate::merge::Touched;
use crate::repair::bounds;
use crate::store::Store;
use alloc::vec::Vec;
use base::{Origin, Range};

impl Store {
    /// Takes over the chains of `origins` until the next `Store::start`. These origins must have ended, and
    /// no replica may have, or later receive, an update of theirs that this one lacks.
    /// `Store::fold_baselines` folds the baselines that already exist.
    pub fn inherit(&mut self, origins: &[Origin]) {
        self.owned_origins = origins.iter().copied().chain([self.origin]).collect();
    }

    /// Whether the inherited origins are exactly these.
    pub fn inherits(&self, origins: &[Origin]) -> bool {
        self.owned_origins.split_last().is_some_and(|(_, others)| others == origins)
    }

    /// A predicate for the origins whose chains this replica owns.
    pub(crate) fn owns_origin(&self) -> impl Fn(Origin) -> bool + Copy {
        |origin| {
            self.owned_origins.contains(&origin) || self.context.is_retired_among(origin, &self.owned_origins)
        }
    }

    /// Whether `Store::fold_baselines` has work in this range.
    pub fn has_baselines(&self, range: &Range) -> bool {
        !self.foldable(range).is_empty()
    }

    /// Folds the baselines on this replica's chains in a range. The changes are returned by the next
    /// `Store::take_delta`.
    pub fn fold_baselines(&mut self, range: &Range, keyspace: &mut dyn MaterializedView) {
        base::invariant!("no batch is open when baselines are folded", self.batch.is_none());
        self.finish_merge(self.foldable(range), keyspace);
    }

    fn foldable(&self, range: &Range) -> Vec<Touched> {
        let Some((first, last)) = bounds(range) else { return Vec::new() };
        let parts = self.databases.iter().flat_map(|(id, data)| {
            data.parts_of_entries(first, last)
                .map(|(at, key, part, elements)| (Location { database: *id, key, part, at }, elements))
        });
        let mut touched = Vec::new();
        parts
            .filter(|(_, elements)| cell::baseline_fold(elements, self.owns_origin()).is_some())
            .for_each(|(loc, _)| Touched::push(&mut touched, loc, false));
        touched
    }
}
