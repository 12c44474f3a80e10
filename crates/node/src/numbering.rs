//! A start of a node takes a number that is greater than those of all before it, so that it can be retired when it is over: copies then keep one
//! line for all such starts of a node, not one for each (decision 25 in `docs/decisions`).
//!
//! A node can't know by itself which numbers it has had: it may have been restored from a backup. So it asks every member. If it must change
//! something before all have answered, it stays without a number, and copies remember it for ever.

use crate::inheritance::Inheritance;
use crate::machine::available::Word;
use crate::meta::RETIREMENT_VERSION;
use crate::node::Node;
use base::{Duration, NodeId, Origin, Time};

/// For so long after a start available databases wait for the others' answers.
const WAIT_MAX: Duration = Duration::from_millis(200);
/// How often those are asked meanwhile.
const ASK_AGAIN: Duration = Duration::from_millis(40);

/// A start that has no number, and may still get one.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Numbering {
    origin: Origin,
    /// Nothing is changed before this.
    until: Time,
    ask_at: Time,
}

impl Numbering {
    /// Whether available databases wait for it.
    fn holds_back(&self, now: Time) -> bool {
        now < self.until
    }
}

impl Node {
    /// Gives this start a name that nobody has ever used.
    pub(crate) fn begin_start(&mut self) {
        let origin = Origin::unnumbered(self.hub.me, self.hub.rng.next_u64());
        let now = self.hub.now;
        let until = if self.may_be_numbered() { now + WAIT_MAX } else { now };
        self.spreading.numbering = Some(Numbering { origin, until, ask_at: now });
        self.begin_as(origin, until);
    }

    /// Whether available databases wait for this start's number.
    pub(crate) fn awaits_number(&self) -> bool {
        self.spreading.numbering.is_some_and(|it| it.holds_back(self.hub.now))
    }

    /// Whether there is somebody who wouldn't be restored together with this node.
    fn may_be_numbered(&self) -> bool {
        let is_elsewhere = |node: &NodeId| self.host_of(*node) != self.host_of(self.hub.me);
        self.hub.cluster_version >= RETIREMENT_VERSION && self.view.gossipers.iter().any(is_elsewhere)
    }

    /// Takes a number once all have said which they know.
    pub(crate) fn tend_numbering(&mut self) {
        let Some(numbering) = self.spreading.numbering.filter(|_| self.may_be_numbered()) else { return };
        let (me, now) = (self.hub.me, self.hub.now);
        let Some(seen) = self.own_store().map(crdt::Store::context) else { return };
        if seen.newest(numbering.origin) > 0 {
            base::mark!("a_start_stays_without_a_number");
            self.spreading.numbering = None;
            return;
        }
        let mut others = self.view.gossipers.iter().filter(|node| **node != me);
        let last = others.try_fold(seen.last_number(me), |last, node| {
            Some(last.max(self.spreading.known(*node)?.seen.last_number(me)))
        });
        // Nothing may be on its way that will be done under the name before: WAIT knows of the present one only, and copies would keep both.
        let own = self.replicas[self.view.own.0 as usize].as_live();
        let is_unused =
            own.is_some_and(|own| own.is_settled() || (numbering.holds_back(now) && !own.is_rewinding()));
        if let Some(last) = last.filter(|_| is_unused) {
            self.spreading.numbering = None;
            if let Some(origin) = Origin::numbered(me, last + 1, self.hub.rng.next_u64() as u32) {
                base::mark!("a_start_takes_a_number");
                self.begin_as(origin, now);
            }
        } else if numbering.holds_back(now) && numbering.ask_at <= now {
            self.spreading.numbering = Some(Numbering { ask_at: now + ASK_AGAIN, ..numbering });
            self.ask_what_others_have();
        }
    }

    /// From the next entry on changes are those of `origin`. Nothing expires or is evicted before `rests_until`: that would be a change, too.
    fn begin_as(&mut self, origin: Origin, rests_until: Time) {
        if let Some(replica) = self.replicas[self.view.own.0 as usize].live() {
            replica.rest(&mut self.hub, rests_until);
        }
        self.spreading.inheritance = Inheritance::open(self.hub.now, &self.hub.config);
        self.write_word(&Word::Begin(origin));
    }
}
