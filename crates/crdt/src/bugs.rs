//! Rules that are left out one at a time, by tests that must notice. They exist only with the feature `bugs`. Each answers one of the
//! cases that docs/decisions/0013-available-data.md lists.

use crate::element::{Counted, Elements, Life, Said, Until, What};
use alloc::vec::Vec;
use base::{Context, Dot, Dots};

/// Which rules are left out.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Bugs {
    /// Who has seen a change claims all before it.
    pub gaps_are_claimed: bool,
    /// After one range of another copy everything that it had seen is claimed.
    pub one_range_is_all: bool,
    /// What is deleted before it was seen is forgotten.
    pub unseen_deletions_are_forgotten: bool,
    /// Who deletes something, or hears that it is deleted, forgets that it was ever there.
    pub deletions_are_unseen: bool,
    /// A change has no dot beside those of its elements.
    pub batches_have_no_dot: bool,
    /// Of values written at the same time only the newest is kept.
    pub losers_are_dropped: bool,
    /// What is added counts on the newest value, whichever its writer has read.
    pub additions_count_on_all: bool,
    /// Deleting a counter leaves no floor.
    pub no_floors: bool,
    /// EXPIRE and PERSIST change a life in place.
    pub lives_keep_their_dots: bool,
    /// What lies in a range that was taken isn't remembered as known.
    pub ranges_are_forgotten: bool,
    /// Ranges are taken in although some have seen batches that others haven't.
    pub uneven_ranges_are_taken: bool,
    /// A delta is taken in although a range that was found equal hides a part of it.
    pub overtaken_deltas_are_taken: bool,
    /// A batch that empties a database is taken in though something that it deletes hasn't come.
    pub early_batches_are_taken: bool,
    /// Who hears that starts are retired counts them as seen, whatever it has seen of them.
    pub retirements_are_believed: bool,
    /// A start goes on although its number is retired.
    pub retired_starts_go_on: bool,
}

impl crate::Store {
    /// From now on these rules are left out.
    pub fn set_bugs(&mut self, bugs: Bugs) {
        self.bugs = bugs;
    }
}

impl Bugs {
    /// Does to elements that have come in what a missing rule would do.
    pub(crate) fn spoil(self, elements: &mut Elements) {
        if self.losers_are_dropped {
            let time = |element: &crate::element::Element| match element.said().what {
                What::Written(written) => Some(written.stamp),
                _ => None,
            };
            let newest = elements.iter().filter_map(time).max();
            elements.retain(|element| time(element).is_none_or(|stamp| Some(stamp) == newest));
        }
        if self.additions_count_on_all {
            let newest = elements.iter().filter_map(|element| match element.said().what {
                What::Written(written) => Some(written.stamp),
                _ => None,
            });
            let newest = newest.max();
            for element in elements {
                let Said { life, what: What::Counted(counted) } = element.said() else { continue };
                let what = What::Counted(Counted { on: newest, ..counted });
                element.payload = Said { life, what }.encode(element.dot.origin);
            }
        }
    }
}

/// Forgets that dots were seen.
pub(crate) fn unsee(context: &mut Context, gone: &[Dot]) {
    let mut left = Context::default();
    for Dots { origin, first, last } in context.iter() {
        let mut from = first;
        let mut holes: Vec<u64> =
            gone.iter().filter(|dot| dot.origin == origin).map(|dot| dot.sequence).collect();
        holes.retain(|hole| (first..=last).contains(hole));
        holes.sort_unstable();
        for hole in holes.into_iter().chain([last + 1]) {
            if from < hole {
                left.insert_all(Dots { origin, first: from, last: hole - 1 });
            }
            from = hole + 1;
        }
    }
    *context = left;
}

/// Elements get another life and keep their dots.
pub(crate) fn renew(elements: &mut Elements, until: Until) {
    for element in elements {
        let Said { life, what } = element.said();
        element.payload = Said { life: Life { key: until, ..life }, what }.encode(element.dot.origin);
    }
}
