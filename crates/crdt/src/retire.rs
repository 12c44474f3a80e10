//! Starts that are over leave the context, which would otherwise grow with every start of a node. From then on all their dots count as seen, so only a
//! copy that has seen them may say so: who hasn't would take for deleted what it has never heard of.

use crate::cell::Edit;
use crate::data::EVERYWHERE;
use crate::element::Elements;
use crate::show::Copies;
use crate::store::{PartName, Store};
use alloc::boxed::Box;
use alloc::vec::Vec;
use base::{Context, DatabaseId, Origin, Retirement};

impl Store {
    /// Starts of one node that this copy has [inherited](Store::inherit) and that can be retired, if there are any.
    pub fn retirable(&self) -> Option<Retirement> {
        // What hasn't been claimed isn't known to be had by all.
        let starts = self.sums_of.iter().filter(|_| self.emptied.is_empty());
        let over = starts
            .filter(|start| self.context.newest(**start) > 0)
            .filter_map(|start| Some(Retirement { node: start.node, through: start.number()? }));
        over.filter(|retirement| !retirement.covers(self.own)).max()
    }

    /// Retires starts of which every copy has seen the same. Others hear of it as of any change: [`Store::take_delta`].
    pub fn retire(&mut self, retirement: Retirement) {
        if !retirement.covers(self.own) {
            let seen = self.context.concerned_by(retirement);
            self.batch().tell(|entries| entries.retire(retirement, &seen));
            self.context.retire(retirement);
        }
    }

    /// Somebody who had `seen` so much of them has retired starts. A copy that lacks some of it learns of that with the ranges which it must fetch.
    pub(crate) fn hear_retirement(&mut self, retirement: Retirement, seen: &Context, shown: &mut dyn Copies) {
        #[cfg(feature = "bugs")]
        if self.bugs.retirements_are_believed {
            return self.context.retire(retirement);
        }
        if self.context.covers(seen) {
            if retirement.covers(self.own) {
                self.begin_anew(shown);
            }
            self.context.retire(retirement);
        }
    }

    /// Another copy, which is about to be believed, has seen this.
    pub(crate) fn beware_of(&mut self, seen: &Context, shown: &mut dyn Copies) {
        if seen.is_retired(self.own) {
            self.begin_anew(shown);
        }
    }

    /// The present start has a number that is retired elsewhere: this node and all whom it has asked were restored from backups, and somebody
    /// wasn't. All that it writes would count as deleted, so it goes on without a number, and writes once more what it still has.
    fn begin_anew(&mut self, shown: &mut dyn Copies) {
        #[cfg(feature = "bugs")]
        if self.bugs.retired_starts_go_on {
            return;
        }
        let doomed = self.own;
        self.own = Origin::unnumbered(doomed.node, doomed.start);
        self.sums_of.push(self.own);
        let mut written: Vec<(DatabaseId, Box<[u8]>, PartName, Elements)> = Vec::new();
        for (database, data) in &self.databases {
            for (_, key, part, elements) in data.parts(EVERYWHERE, shown) {
                let own: Elements = elements.iter().filter(|it| it.dot.origin == doomed).cloned().collect();
                if !own.is_empty() {
                    written.push((*database, key.into(), PartName::of(part), own));
                }
            }
        }
        for (database, key, part, elements) in &written {
            let gone = elements.iter().map(|element| element.dot).collect();
            let new = elements.iter().map(|element| element.said()).collect();
            let spot = self.spot(*database, key, part.part());
            shown.with(*database, &mut |shown| self.unpack(spot, shown));
            self.write(spot, &Edit { gone, new });
        }
    }
}
