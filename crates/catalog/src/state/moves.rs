//! Moves of single replicas (`docs/decisions/0047-balancer.md`).
//!
//! While all shards are small, `placement` evens out the number of replicas per node at every change. That
//! would undo any other policy, so after the first move `placement` only repairs violated constraints.

use super::placement::engines::Hosts;
use super::placement::{Placement, leader_hosts};
use super::{Catalog, setting};
use crate::Feature;
use crate::command::CatalogOutcome;
use crate::settings::balance;
use base::{GroupId, NodeId, OrdSet, ReplicaId};
use std::fmt;

/// The move of a shard's replica, or of its preferred leadership.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Move {
    /// The shard.
    pub shard: GroupId,
    /// The member that gives up the replica or the leadership.
    pub from: NodeId,
    /// The member that gets the replica or the leadership.
    pub to: NodeId,
}

/// The constraints that every move must satisfy.
#[derive(Debug)]
pub(crate) struct Constraints {
    hosts: Hosts,
    leader_hosts: OrdSet<NodeId>,
    voters_per_zone_max: usize,
}

/// Why a replica can't move.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Obstacle {
    NoReplica,
    HasReplica,
    SharesHost,
    Dead,
    ZoneIsFull,
    LeavesLeaderZone,
}

impl Catalog {
    /// Whether the balancer decides the placement, by the shards' size and load.
    pub fn is_weighted(&self) -> bool {
        self.supports(Feature::Balancer) && self.setting(setting::WEIGHTED).is_some()
    }

    pub(super) fn only_repairs(&self) -> bool {
        self.is_weighted() || !balance::from_catalog(self).moves
    }

    /// Checks a move against the catalog. The error says why the replica can't move.
    pub fn check_move(&self, step: Move) -> Result<(), String> {
        let Move { shard, from, to } = step;
        if shard.is_meta() {
            return Err("every node has a replica of the meta group, so none can move".into());
        }
        let placement = self.placement_of(shard).ok_or_else(|| format!("there is no {shard}"))?;
        if let Some(node) = [from, to].into_iter().find(|node| self.active_member(*node).is_none()) {
            return Err(format!("node {node} isn't a member"));
        }
        Constraints::of(self).check(placement, step).map_err(|obstacle| {
            let nodes: Vec<String> = placement.all().map(|replica| replica.node.to_string()).collect();
            format!(
                "{shard} can't move from node {from} to node {to}: {obstacle}. It is on {}",
                nodes.join(", ")
            )
        })
    }

    pub(super) fn move_replica(&mut self, step: Move) -> Result<CatalogOutcome, String> {
        self.check_move(step)?;
        let constraints = Constraints::of(self);
        if let Some(placement) = self.placement.get_mut(&step.shard) {
            constraints.apply(placement, step, self.next_generation);
        }
        self.next_generation += 1;
        self.epoch += 1;
        self.settings.insert(setting::WEIGHTED.into(), "yes".into());
        Ok(CatalogOutcome::Moving(step))
    }
}

impl Constraints {
    pub(crate) fn of(catalog: &Catalog) -> Self {
        let hosts = catalog.hosts();
        let voters = hosts.replication.voters(hosts.engines.len());
        let voters_per_zone_max = hosts.topology.voters_per_zone_max(hosts.engines.keys().copied(), voters);
        Self { leader_hosts: leader_hosts(&hosts), voters_per_zone_max, hosts }
    }

    /// Whether `leader-zone` lets a member lead.
    pub(crate) fn may_lead(&self, node: NodeId) -> bool {
        self.leader_hosts.is_empty() || self.leader_hosts.contains(&self.host_of(node))
    }

    pub(crate) fn check(&self, placement: &Placement, Move { from, to, .. }: Move) -> Result<(), Obstacle> {
        let staying = || placement.all().map(|replica| replica.node).filter(|node| *node != from);
        let (topology, host) = (&self.hosts.topology, self.host_of(to));
        let in_zone = topology.count_in_zone_of(host, staying().map(|node| self.host_of(node)));
        Err(match () {
            _ if placement.on_node(from).is_none() => Obstacle::NoReplica,
            _ if placement.on_node(to).is_some() => Obstacle::HasReplica,
            _ if host == self.host_of(from) => return Ok(()),
            _ if staying().any(|node| self.host_of(node) == host) => Obstacle::SharesHost,
            _ if topology.is_dead(host) => Obstacle::Dead,
            _ if in_zone >= self.voters_per_zone_max => Obstacle::ZoneIsFull,
            _ if !staying().chain([to]).any(|node| self.may_lead(node)) => Obstacle::LeavesLeaderZone,
            _ => return Ok(()),
        })
    }

    /// Applies a move to a placement. The new replica comes last among the voters, because it has no data to
    /// lead with yet.
    pub(crate) fn apply(&self, placement: &mut Placement, Move { from, to, .. }: Move, generation: u32) {
        for replicas in [&mut placement.replicas, &mut placement.learners] {
            if let Some(at) = replicas.iter().position(|replica| replica.node == from) {
                replicas.remove(at);
                replicas.push(ReplicaId { node: to, generation });
            }
        }
        if let Some(at) = placement.replicas.iter().position(|voter| self.may_lead(voter.node)) {
            placement.replicas[..=at].rotate_right(1);
        }
    }

    fn host_of(&self, node: NodeId) -> NodeId {
        self.hosts.host_of.get(&node).copied().unwrap_or(node)
    }
}

impl fmt::Display for Obstacle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::NoReplica => "the first has no replica of it",
            Self::HasReplica => "the second has a replica of it already",
            Self::SharesHost => "another engine of the second one's process has a replica of it",
            Self::Dead => "the second has been down, and must be back for half a minute first",
            Self::ZoneIsFull => "too many of its replicas would be in one zone",
            Self::LeavesLeaderZone => "it would have no replica in the leader-zone",
        })
    }
}

base::codec!(Move { shard, from, to });
