//! The balancer's part in `leader-placement`: it spreads the leaders of a saturated primary, and brings them
//! back.
//!
//! Invariant: the leaders regroup only if the primary could do the work of all nodes at half of its capacity.
//! So a steady load spreads the leaders at most once.

use super::{Decision, Measurements, Reason};
use crate::settings::balance::{self, LeaderPlacement};
use crate::state::Catalog;
use crate::state::moves::Move;
use base::{GroupId, NodeId};

pub(super) fn by_load(catalog: &Catalog, measured: &Measurements) -> Option<Decision> {
    if balance::from_catalog(catalog).leaders != LeaderPlacement::Auto {
        return None;
    }
    if catalog.is_spread_for_load() {
        return measured.is_quiet.then_some(Decision::RegroupLeaders);
    }
    let primary = measured.nodes.get(&catalog.leaders().together_on?)?;
    (primary.is_saturated && measured.shards.len() > 1).then_some(Decision::SpreadLeaders)
}

/// Moves the leaderships that an operator has moved away back to the primary, once they have rested.
pub(super) fn back_to_primary(catalog: &Catalog, measured: &Measurements, to: NodeId) -> Vec<Decision> {
    let is_due = |(shard, node): &(GroupId, NodeId)| *node != to && !measured.resting_leaders.contains(shard);
    let moves = catalog.leaders().elsewhere.into_iter().filter(is_due).filter_map(|(shard, from)| {
        let votes = catalog.placement_of(shard)?.replicas.iter().any(|voter| voter.node == to);
        votes.then_some(Decision::MoveLeader(Move { shard, from, to }, Reason::LeaderPlacement))
    });
    moves.collect()
}
