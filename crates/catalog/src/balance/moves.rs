//! Chooses the replicas and leaderships to move.
//!
//! Invariant: after a move, the target's load is clearly below the source's load before the move. So the
//! loads only get more even, and under a steady load the moves end.

use super::{Decision, Measurements, Reason, Thresholds, pressure};
use crate::state::Catalog;
use crate::state::moves::{Constraints, Move};
use crate::state::placement::Placement;
use base::{GroupId, NodeId, OrdMap, OrdSet};

/// Nodes whose loads are this close to the mean are left alone.
const TOLERANCE: f64 = 0.1;
/// Under memory pressure, the fullest node limits the cluster's capacity. The fills of any two nodes may then
/// differ by at most this share.
const PRESSED_TOLERANCE: f64 = 0.08;
/// A shard with less than this share of its node's average weight isn't worth moving.
const WEIGHT_SHARE_MIN: f64 = 0.25;
/// The moves of large shards that one node takes part in at once.
const MOVES_PER_NODE: usize = 2;
/// The most moves that are decided at once.
const MOVES_MAX: usize = 32;

/// The weights of shards on nodes.
pub(super) struct Loads {
    weights: OrdMap<GroupId, f64>,
    nodes: OrdMap<NodeId, Node>,
    margin: f64,
    is_pressed: bool,
}

struct Node {
    capacity: f64,
    load: f64,
    shards: OrdSet<GroupId>,
}

/// Evens out the bytes, relative to each node's memory.
pub(super) fn of_replicas(
    catalog: &Catalog,
    measured: &Measurements,
    thresholds: &Thresholds,
) -> Vec<Decision> {
    let (constraints, mut placements) = (Constraints::of(catalog), catalog.placement().clone());
    let mut loads = Loads::of_bytes(catalog, measured, thresholds);
    let mut room = OrdMap::from_iter(measured.nodes.iter().map(|(id, node)| (*id, node.room_bytes)));
    let is_large = |shard: GroupId| measured.shards[&shard].bytes > thresholds.base_bytes;
    let mut moving: OrdSet<GroupId> =
        measured.shards.iter().filter(|(_, shard)| !shard.is_settled).map(|(id, _)| *id).collect();
    let mut decisions = Vec::new();
    while decisions.len() < MOVES_MAX {
        let mut transfers = OrdMap::<NodeId, usize>::new();
        for node in moving.iter().filter(|it| is_large(**it)).flat_map(|it| nodes_of(&placements[it])) {
            *transfers.entry(node).or_default() += 1;
        }
        // Prefer sets of nodes that are in use: each new set is another way for a few failures to stop a
        // shard.
        let in_use: OrdSet<OrdSet<NodeId>> =
            measured.shards.keys().map(|it| nodes_of(&placements[it])).collect();
        let rank = |step @ Move { shard, from, to }: Move| {
            let (target, bytes) = (&measured.nodes[&to], measured.shards[&shard].bytes);
            let is_free = |node| transfers.get(&node).is_none_or(|count| *count < MOVES_PER_NODE);
            let is_allowed = !moving.contains(&shard)
                && (!measured.resting_replicas.contains(&(shard, from))
                    || pressure::is_urgent(&measured.nodes[&from]))
                && (!is_large(shard) || (is_free(from) && is_free(to)))
                && !target.is_disk_full
                && bytes < room[&to]
                && constraints.check(&placements[&shard], step).is_ok();
            is_allowed.then(|| {
                let mut nodes = nodes_of(&placements[&shard]);
                nodes.remove(&from);
                nodes.insert(to);
                (in_use.contains(&nodes), placements[&shard].preferred_leader() != Some(from))
            })
        };
        let Some(step) = loads.take_best_move(rank) else { break };
        placements.entry(step.shard).and_modify(|placement| constraints.apply(placement, step, 0));
        moving.insert(step.shard);
        room.entry(step.to).and_modify(|room| *room -= measured.shards[&step.shard].bytes);
        decisions.push(Decision::MoveReplica(step, Reason::UnevenData));
    }
    decisions
}

/// Evens out the requests by moving leaderships, which copies no data.
pub(super) fn of_leaders(
    catalog: &Catalog,
    measured: &Measurements,
    thresholds: &Thresholds,
) -> Vec<Decision> {
    let (constraints, placements) = (Constraints::of(catalog), catalog.placement());
    let weights = measured.shards.iter().map(|(id, shard)| (*id, shard.rate + thresholds.base_rate));
    let capacities = measured.nodes.keys().filter(|node| constraints.may_lead(**node)).map(|node| (*node, 1));
    let mut loads =
        Loads::new(weights, capacities, |shard| placements[&shard].preferred_leader(), thresholds.margin);
    let (mut moved, mut decisions) = (measured.resting_leaders.clone(), Vec::new());
    while decisions.len() < MOVES_MAX {
        let rank = |Move { shard, from, to }| {
            let is_far = |node| measured.far_voters.contains(&(shard, node));
            let votes = placements[&shard].replicas.iter().any(|voter| voter.node == to);
            let is_allowed = measured.shards[&shard].is_settled
                && !measured.nodes[&to].is_disk_full
                && (is_far(from) || !is_far(to));
            (votes && is_allowed && !moved.contains(&shard)).then_some(())
        };
        let Some(step) = loads.take_best_move(rank) else { break };
        moved.insert(step.shard);
        decisions.push(Decision::MoveLeader(step, Reason::UnevenLoad));
    }
    decisions
}

/// Brings back the leaderships that an operator has moved out of `leader-zone`, after their rest.
pub(super) fn into_leader_zone(catalog: &Catalog, measured: &Measurements) -> Vec<Decision> {
    let constraints = Constraints::of(catalog);
    let rested = measured.shards.keys().filter(|shard| !measured.resting_leaders.contains(shard));
    let moves = rested.filter_map(|&shard| {
        let placement = catalog.placement_of(shard)?;
        let from = placement.preferred_leader().filter(|node| !constraints.may_lead(*node))?;
        let to = placement.replicas.iter().find(|voter| constraints.may_lead(voter.node))?.node;
        Some(Decision::MoveLeader(Move { shard, from, to }, Reason::LeaderZone))
    });
    moves.take(MOVES_MAX).collect()
}

/// Moves leaderships away from voters that are far from a quorum. Leaders that follow the primary stay.
pub(super) fn towards_quorums(catalog: &Catalog, measured: &Measurements) -> Vec<Decision> {
    let (constraints, are_spread) = (Constraints::of(catalog), catalog.leaders().together_on.is_none());
    let mut led = OrdMap::<NodeId, usize>::new();
    catalog
        .placement()
        .values()
        .filter_map(Placement::preferred_leader)
        .for_each(|it| *led.entry(it).or_default() += 1);
    let may_move =
        |group: &GroupId| (are_spread || group.is_meta()) && !measured.resting_leaders.contains(group);
    let moves =
        measured.far_voters.iter().filter(|(group, _)| may_move(group)).filter_map(|&(shard, from)| {
            let placement = catalog.placement_of(shard).filter(|it| it.preferred_leader() == Some(from))?;
            let voters = placement
                .replicas
                .iter()
                .map(|voter| voter.node)
                .filter(|it| measured.nodes.contains_key(it));
            let near =
                voters.filter(|it| constraints.may_lead(*it) && !measured.far_voters.contains(&(shard, *it)));
            let to = near.min_by_key(|node| led.get(node).copied())?;
            *led.entry(to).or_default() += 1;
            Some(Decision::MoveLeader(Move { shard, from, to }, Reason::Distance))
        });
    moves.take(MOVES_MAX).collect()
}

fn nodes_of(placement: &Placement) -> OrdSet<NodeId> {
    placement.all().map(|replica| replica.node).collect()
}

impl Loads {
    /// The loads in bytes: each replica weighs its shard's size, on the node where the catalog places it.
    pub(super) fn of_bytes(catalog: &Catalog, measured: &Measurements, thresholds: &Thresholds) -> Self {
        let is_pressed = pressure::exists(catalog, measured);
        let base = if is_pressed { 0 } else { thresholds.base_bytes };
        let weights = measured.shards.iter().map(|(id, shard)| (*id, shard.bytes + base));
        let capacities = measured.nodes.iter().map(|(id, node)| (*id, node.capacity_bytes));
        let holders = |shard| nodes_of(&catalog.placement()[&shard]);
        Self { is_pressed, ..Self::new(weights, capacities, holders, thresholds.margin) }
    }

    /// The moves from the fullest nodes to clearly emptier nodes, whether or not the constraints allow the
    /// moves.
    pub(super) fn relieving_moves(&self) -> impl Iterator<Item = Move> {
        let fullest = self.nodes.values().map(|node| node.share(0.0)).fold(0.0, f64::max);
        let is_near = move |node: &Node, tolerance: f64| node.share(0.0) * (1.0 + tolerance) >= fullest;
        let sources = self.nodes.iter().filter(move |(_, node)| is_near(node, PRESSED_TOLERANCE / 4.0));
        sources.flat_map(move |(&from, source)| {
            let targets = self.nodes.iter().filter(move |(_, node)| !is_near(node, PRESSED_TOLERANCE * 1.25));
            targets.flat_map(move |(&to, _)| source.shards.iter().map(move |&shard| Move { shard, from, to }))
        })
    }

    /// Whether the target's load after a move is clearly below the source's load before the move.
    pub(super) fn improves(&self, Move { shard, from, to }: Move) -> bool {
        let weight = self.weights[&shard];
        self.nodes[&to].share(weight * (1.0 + self.margin)) <= self.nodes[&from].share(-weight * self.margin)
    }

    /// Whether a move's shard is large enough to be worth moving.
    pub(super) fn matters(&self, Move { shard, from, .. }: Move) -> bool {
        let source = &self.nodes[&from];
        let lightest = source.load / source.shards.len() as f64 * WEIGHT_SHARE_MIN;
        self.weights[&shard] >= if self.is_pressed { lightest.min(source.load / 200.0) } else { lightest }
    }

    fn new<N: IntoIterator<Item = NodeId>>(
        weights: impl Iterator<Item = (GroupId, u64)>,
        capacities: impl Iterator<Item = (NodeId, u64)>,
        holders: impl Fn(GroupId) -> N,
        margin: f64,
    ) -> Self {
        let empty =
            |capacity: u64| Node { capacity: capacity.max(1) as f64, load: 0.0, shards: OrdSet::new() };
        let mut loads = Self {
            weights: weights.map(|(shard, weight)| (shard, weight as f64)).collect(),
            nodes: capacities.map(|(node, capacity)| (node, empty(capacity))).collect(),
            margin,
            is_pressed: false,
        };
        for (&shard, weight) in &loads.weights {
            for holder in holders(shard) {
                loads.nodes.entry(holder).and_modify(|node| node.add(shard, *weight));
            }
        }
        loads
    }

    /// Chooses a move between the most uneven pair of nodes that allows a move, and applies the move to the
    /// loads. `rank` orders the shards that may move. Among equals, the shard that evens the pair out best is
    /// taken.
    fn take_best_move<R: Ord>(&mut self, rank: impl Fn(Move) -> Option<R>) -> Option<Move> {
        let total = |of: fn(&Node) -> f64| self.nodes.values().map(of).sum::<f64>();
        let mean = total(|node| node.load) / total(|node| node.capacity);
        let mut order: Vec<(&NodeId, &Node)> = self.nodes.iter().collect();
        order.sort_by(|(_, a), (_, b)| a.share(0.0).total_cmp(&b.share(0.0)));
        let pairs = order.iter().rev().flat_map(|source| order.iter().map(move |target| (*source, *target)));
        let mut uneven = pairs.filter(|((_, source), (_, target))| {
            let (high, low) = (source.share(0.0), target.share(0.0));
            if self.is_pressed {
                return high > low * (1.0 + PRESSED_TOLERANCE);
            }
            high > mean && low < mean && (high > mean * (1.0 + TOLERANCE) || low < mean * (1.0 - TOLERANCE))
        });
        let step = uneven.find_map(|((&from, source), (&to, target))| {
            let candidates = source.shards.iter().filter_map(|&shard| {
                let (weight, step) = (self.weights[&shard], Move { shard, from, to });
                let rank = (self.improves(step) && self.matters(step)).then(|| rank(step))??;
                Some((rank, (source.share(-weight) - target.share(weight)).abs(), step))
            });
            candidates.max_by(|a, b| a.0.cmp(&b.0).then(b.1.total_cmp(&a.1))).map(|(.., step)| step)
        })?;
        let weight = self.weights[&step.shard];
        self.nodes.entry(step.to).and_modify(|target| target.add(step.shard, weight));
        self.nodes.entry(step.from).and_modify(|source| {
            source.load -= weight;
            source.shards.remove(&step.shard);
        });
        Some(step)
    }
}

impl Node {
    fn add(&mut self, shard: GroupId, weight: f64) {
        self.load += weight;
        self.shards.insert(shard);
    }

    /// The load with `change`, relative to the capacity.
    fn share(&self, change: f64) -> f64 {
        (self.load + change) / self.capacity
    }
}
