//! Finds the voters that are far from a quorum, by the round trips between the members
//! (`docs/decisions/0057-distance.md`). The round trips are measurements, and no part of the catalog's state.

use crate::state::placement::Placement;
use base::{Duration, NodeId, OrdMap, OrdSet};

/// A voter is far if its round trip to a quorum exceeds 1.5 times that of the best voter by more than this
/// margin.
const MARGIN: Duration = Duration::from_millis(15);

/// A smaller gain than this doesn't pay for a detour through another node.
const DETOUR_GAIN_MIN: Duration = Duration::from_millis(5);

/// Each member's round trips to the others, without queueing.
#[derive(Clone, Debug, Default)]
pub struct Distances(OrdMap<NodeId, OrdMap<NodeId, Duration>>);

impl Distances {
    /// The round trips that a member has last reported.
    pub fn of(&self, node: NodeId) -> Option<&OrdMap<NodeId, Duration>> {
        self.0.get(&node)
    }

    /// Replaces a member's report, and returns whether the report has changed.
    pub fn record(&mut self, node: NodeId, round_trips: OrdMap<NodeId, Duration>) -> bool {
        self.0.insert(node, round_trips).as_ref() != self.0.get(&node)
    }

    /// Forgets the reports of former members.
    pub fn retain(&mut self, is_member: impl Fn(NodeId) -> bool) {
        self.0.retain(|node, _| is_member(*node));
    }

    /// The round trip between two members. Noise only adds time, so the lower of their two reports counts.
    pub fn between(&self, one: NodeId, other: NodeId) -> Option<Duration> {
        let reported = |from, to| self.of(from)?.get(&to).copied();
        reported(one, other).into_iter().chain(reported(other, one)).min()
    }

    /// The member of `nodes` that reaches all the others soonest, if `origin` takes over twice as long.
    pub fn clearly_nearer(&self, origin: NodeId, nodes: &OrdSet<NodeId>) -> Option<NodeId> {
        let longest_from = |from: NodeId| {
            let mut others = nodes.iter().filter(|it| **it != from);
            others.try_fold(Duration::ZERO, |longest, to| Some(longest.max(self.between(from, *to)?)))
        };
        let limit = longest_from(origin)?.checked_sub(DETOUR_GAIN_MIN)? / 2;
        let (time, best) = nodes.iter().filter_map(|it| Some((longest_from(*it)?, *it))).min()?;
        (time < limit).then_some(best)
    }

    /// The voters of a group that, as its leader, would commit clearly later than the best voter.
    pub fn far_voters(&self, placement: &Placement) -> Vec<NodeId> {
        let voters = placement.replicas.iter().map(|voter| voter.node);
        let quorum_of = |leader: NodeId| {
            let others = voters.clone().filter(|it| *it != leader);
            let mut round_trips: Vec<_> = others.map(|it| self.between(leader, it)).collect::<Option<_>>()?;
            round_trips.sort_unstable();
            round_trips.get((placement.replicas.len() / 2).checked_sub(1)?).copied()
        };
        let Some(best) = voters.clone().filter_map(quorum_of).min() else { return Vec::new() };
        voters.clone().filter(|it| quorum_of(*it).is_some_and(|time| time > best * 3 / 2 + MARGIN)).collect()
    }
}
