//! Where each shard should be led (`docs/decisions/0050-leaders-together.md`).
//!
//! In order of precedence, the leader is decided by an operator's choice, `leader-zone`, `leader-placement`,
//! and then the first voter of the shard's placement, which the balancer chooses by load. Health comes before
//! all these: a leader checks the health of the target before it hands over.

use super::moves::Constraints;
use super::placement::Placement;
use super::{Catalog, setting};
use crate::Feature;
use crate::settings::balance::{self, LeaderPlacement};
use crate::settings::failover::{self, ClusterEmulation};
use crate::settings::replication;
use base::{GroupId, NodeId, OrdMap, ReplicaId};

/// The outcome of `leader-placement` for one state of the catalog.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Leaders {
    /// The node on which the shards' leaders stay together; `None` if the leaders are spread.
    pub together_on: Option<NodeId>,
    /// The leaders other than the primary that an operator has chosen, by shard.
    pub elsewhere: OrdMap<GroupId, NodeId>,
    /// The position of each living node's zone in `leader-zone`.
    zone_ranks: OrdMap<NodeId, usize>,
}

impl Leaders {
    /// The rank of a node's zone in `leader-zone`. A lower rank is preferred.
    pub fn zone_rank(&self, node: NodeId) -> usize {
        self.zone_ranks.get(&node).copied().unwrap_or(usize::MAX)
    }

    /// The voter that should lead a group.
    pub fn of(&self, group: GroupId, placement: &Placement) -> Option<ReplicaId> {
        let primary = self.together_on.filter(|_| !group.is_meta());
        let chosen = primary.and(self.elsewhere.get(&group).copied());
        let voter_on = |node| placement.replicas.iter().find(|voter| Some(voter.node) == node);
        voter_on(chosen).or(voter_on(primary)).or(placement.replicas.first()).copied()
    }
}

impl Catalog {
    /// Where the shards should be led.
    pub fn leaders(&self) -> Leaders {
        let is_together = match balance::from_catalog(self).leaders {
            _ if !self.supports(Feature::LeaderPlacement) => false,
            LeaderPlacement::Auto => self.suits_one_leader() && !self.is_spread_for_load(),
            LeaderPlacement::Primary => true,
            LeaderPlacement::Spread => false,
        };
        let constraints = Constraints::of(self);
        let may_lead = |node: &NodeId| self.active_member(*node).is_some() && constraints.may_lead(*node);
        let choices = self.setting(setting::LED_ELSEWHERE).unwrap_or_default().split(',');
        let parse = |choice: &str| {
            let (shard, node) = choice.split_once(':')?;
            Some((GroupId(shard.parse().ok()?), NodeId(node.parse().ok()?)))
        };
        let nodes = self.active().map(|(node, _)| node).filter(|_| self.supports(Feature::LeaderPlacement));
        let living = nodes.filter(|node| !self.dead_hosts().contains(&self.host_of(*node)));
        let zones = replication::from_catalog(self).leader_zones;
        let rank = |node| Some((node, zones.iter().position(|zone| self.zone_of(node) == Some(zone))?));
        Leaders {
            together_on: Some(self.primary()).filter(|node| is_together && may_lead(node)),
            elsewhere: choices.filter_map(parse).collect(),
            zone_ranks: living.filter_map(rank).collect(),
        }
    }

    /// Whether the balancer has spread the leaders, because the primary was saturated.
    pub fn is_spread_for_load(&self) -> bool {
        self.setting(setting::SPREAD_FOR_LOAD).is_some()
    }

    /// Whether every host has every shard on its only engine, and clients aren't told to follow the leaders.
    fn suits_one_leader(&self) -> bool {
        let members = self.active().count();
        self.active().all(|(node, _)| self.host_of(node) == node)
            && self.placement.values().all(|placement| placement.all().count() == members)
            && failover::from_catalog(self).emulation != ClusterEmulation::Yes
    }

    /// Records an operator's choice of `node` as a shard's leader, so that the choice holds while the other
    /// leaders are together on another node.
    pub(super) fn record_leader_choice(&mut self, group: GroupId, node: NodeId) -> Result<(), String> {
        let Leaders { together_on, mut elsewhere, .. } = self.leaders();
        if together_on.is_some_and(|primary| primary != node) && !group.is_meta() {
            elsewhere.insert(group, node);
        } else if elsewhere.remove(&group).is_none() {
            return Ok(());
        }
        let shards: Vec<String> =
            elsewhere.iter().map(|(shard, node)| format!("{}:{}", shard.0, node.0)).collect();
        let recorded = self.set(setting::LED_ELSEWHERE.into(), shards.join(","));
        recorded
            .map(drop)
            .map_err(|_| "too many shards are led by hand: set leader-placement to spread".into())
    }
}
