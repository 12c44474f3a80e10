//! What starts of nodes have counted that are over. Whoever deletes a sum of another start leaves a floor for it, and only that start may take it
//! in: nobody else knows that it has added nothing since. Once nothing of a start is anywhere that isn't here, its sums are finished, and
//! the present start can look after them as after its own.

use crate::cell;
use crate::data::Spot;
use crate::merge::Touched;
use crate::repair::bounds;
use crate::show::Copies;
use crate::store::Store;
use alloc::vec::Vec;
use base::{Origin, Range};

impl Store {
    /// These starts are over, and no copy has anything of them that this one lacks, or will ever hear of it. Until the next start their sums are this
    /// node's; what was deleted of them before is taken in by [`Store::fold`].
    pub fn inherit(&mut self, starts: &[Origin]) {
        self.sums_of = starts.iter().copied().chain([self.own]).collect();
    }

    /// Whether it looks after the sums of these starts, and of no others but the present one.
    pub fn inherits(&self, starts: &[Origin]) -> bool {
        self.sums_of.split_last().is_some_and(|(_, others)| others == starts)
    }

    /// Tells the starts whose sums it looks after.
    pub(crate) fn looks_after(&self) -> impl Fn(Origin) -> bool + Copy {
        |start| self.sums_of.contains(&start) || self.context.is_retired_among(start, &self.sums_of)
    }

    /// Whether [`Store::fold`] would find something.
    pub fn has_floors(&self, range: &Range) -> bool {
        !self.floors(range).is_empty()
    }

    /// Takes in what others have left in a range for this node to take in. They are told: [`Store::take_delta`].
    pub fn fold(&mut self, range: &Range, shown: &mut dyn Copies) {
        base::invariant!("a batch is taken before floors are folded", self.batch.is_none());
        self.finish(self.floors(range), shown);
    }

    fn floors(&self, range: &Range) -> Vec<Touched> {
        let Some((first, last)) = bounds(range) else { return Vec::new() };
        let parts = self.databases.iter().flat_map(|(id, data)| {
            data.parts_of_entries(first, last)
                .map(|(at, key, part, elements)| (Spot { database: *id, key, part, at }, elements))
        });
        parts
            .filter(|(_, elements)| cell::folding(elements, self.looks_after()).is_some())
            .map(|(spot, _)| Touched::at(spot))
            .collect()
    }
}
