//! Counters of available databases outlive the starts of nodes that have added to them. What others delete of a start's sums only that start may take
//! in; once it is over, its heir does: the node's present start, or the first member if the node is gone for good. Otherwise each restart
//! would leave something of every counter, for ever and on all nodes.
//!
//! An heir must know all that the start has ever told anybody (`crdt`). So it waits until nothing of that is on its way any more, and has then
//! every node say that it has nothing of it which isn't here. Once all have the same of it, the heir retires it (`numbering`).

use crate::api::Config;
use crate::machine::available::Word;
use crate::meta::RETIREMENT_VERSION;
use crate::node::Node;
use base::{Duration, NodeId, Origin, Range, Time};

/// How often it is looked whether all nodes have spoken since.
const LOOK_AGAIN: Duration = Duration::from_secs(1);
/// About so many elements are looked through at a time, or one of so many parts.
const ELEMENTS: u64 = 4_096;
const PARTS_MAX: u64 = 512;

/// How far a start of this node is with that.
#[derive(Debug)]
pub(crate) enum Inheritance {
    /// This start has no name yet.
    Unbegun,
    /// Others may have more of starts that are over.
    Open { quiet_at: Time, look_at: Time },
    /// Nobody has, and the log says so. What was deleted before is taken in range by range; these are left.
    Folding(Vec<Range>),
    /// They are retired once all nodes have said that they lack nothing of them.
    Retiring { look_at: Time },
}

impl Inheritance {
    /// A start is over, or others are members now.
    pub(crate) fn open(now: Time, config: &Config) -> Self {
        let quiet_at = now + config.rumour_life_max;
        Self::Open { quiet_at, look_at: quiet_at }
    }
}

impl Node {
    pub(crate) fn tend_inheritance(&mut self) {
        let now = self.hub.now;
        let word = match &mut self.spreading.inheritance {
            Inheritance::Open { quiet_at, look_at } if *look_at <= now => {
                *look_at = now + LOOK_AGAIN;
                let quiet_at = *quiet_at;
                self.finished_starts(quiet_at).and_then(|starts| self.inherit(starts))
            }
            Inheritance::Folding(ranges) => {
                let range = ranges.pop();
                if ranges.is_empty() {
                    self.spreading.inheritance = Inheritance::Retiring { look_at: now };
                }
                range
                    .filter(|range| self.own_store().is_some_and(|store| store.has_floors(range)))
                    .map(Word::Fold)
            }
            Inheritance::Retiring { look_at } if *look_at <= now => {
                *look_at = now + LOOK_AGAIN;
                self.retire()
            }
            Inheritance::Unbegun | Inheritance::Open { .. } | Inheritance::Retiring { .. } => None,
        };
        if let Some(word) = word {
            self.log_word(&word);
        }
    }

    /// The starts that are this one's to inherit, in order, if all nodes have said after `quiet_at` that they have nothing of them which isn't here.
    fn finished_starts(&self, quiet_at: Time) -> Option<Vec<Origin>> {
        let (store, meta, members) = (self.own_store()?, self.meta()?, &self.view.gossipers);
        let me = self.hub.me;
        let is_first = meta.active().next().is_some_and(|(node, _)| node == me);
        let is_gone = |node| meta.is_removed(node) && !members.contains(&node);
        let is_heir_of = |node| node == me || (is_first && is_gone(node));
        let is_finished = |start: &Origin| *start != store.origin() && is_heir_of(start.node);
        let has_no_more = |node: &NodeId| {
            self.spreading.known(*node).filter(|known| known.at >= quiet_at).is_some_and(|known| {
                let mut seen = known.seen.iter().filter(|dots| is_finished(&dots.origin));
                seen.all(|dots| store.context().contains_all(dots))
            })
        };
        // Without available databases nobody speaks of them.
        let is_known = !members.is_empty() && members.iter().filter(|node| **node != me).all(has_no_more);
        is_known.then(|| store.context().origins().filter(is_finished).collect())
    }

    /// Retires the starts of one node, if all have what this one has of them, and no more: so each knows their numbers, too, and can tell the next start.
    fn retire(&self) -> Option<Word> {
        let store = self.own_store().filter(|_| self.hub.cluster_version >= RETIREMENT_VERSION)?;
        let retirement = store.retirable()?;
        let seen = store.context().concerned_by(retirement);
        let has_it = |node: &NodeId| {
            self.spreading.known(*node).is_some_and(|known| {
                known.seen.covers(&seen) && store.context().covers(&known.seen.concerned_by(retirement))
            })
        };
        let is_had = self.view.gossipers.iter().filter(|node| **node != self.hub.me).all(has_it);
        is_had.then(|| {
            base::mark!("starts_are_retired");
            Word::Retire(retirement)
        })
    }

    /// Goes on to what was deleted of these starts, if the log says already whose they are; else that is to be logged.
    fn inherit(&mut self, starts: Vec<Origin>) -> Option<Word> {
        let (store, notes) = self.own_machine()?.copy()?;
        if !store.inherits(&starts) {
            return Some(Word::Inherit(starts));
        }
        let parts = (store.census().elements / ELEMENTS).clamp(1, PARTS_MAX);
        let ranges = store.split(&Range::WHOLE, parts as usize, notes);
        self.spreading.inheritance = Inheritance::Folding(ranges);
        None
    }
}
