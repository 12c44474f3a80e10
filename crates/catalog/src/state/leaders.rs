//! Where each shard should be led (`docs/decisions/0050-leaders-together.md`).
//!
//! The order is `leader-zone`, `leader-placement`, and then the first voter of the shard's placement, which
//! the balancer chooses by load. Health comes before all these: a leader checks it before it hands over.

use super::moves::Constraints;
use super::placement::Placement;
use super::{Catalog, LEADER_PLACEMENT_VERSION, setting};
use crate::settings::balance::{self, LeaderPlacement};
use crate::settings::failover::{self, ClusterEmulation};
use base::{GroupId, NodeId, ReplicaId};
use std::collections::BTreeSet;

/// The outcome of `leader-placement` for one state of the catalog.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Leaders {
    /// The node on which the shards' leaders stay together, unless they are spread.
    pub together_on: Option<NodeId>,
    /// The shards for which an operator has chosen another node.
    pub elsewhere: BTreeSet<GroupId>,
}

impl Leaders {
    /// The voter that should lead a group.
    pub fn of(&self, group: GroupId, placement: &Placement) -> Option<ReplicaId> {
        let node = self.together_on.filter(|_| !group.is_meta() && !self.elsewhere.contains(&group));
        let mut voters = placement.replicas.iter().copied();
        voters.clone().find(|voter| Some(voter.node) == node).or_else(|| voters.next())
    }
}

impl Catalog {
    /// Where the shards should be led.
    pub fn leaders(&self) -> Leaders {
        let is_together = match balance::from_catalog(self).leaders {
            _ if self.version < LEADER_PLACEMENT_VERSION => false,
            LeaderPlacement::Auto => self.suits_one_leader() && !self.is_spread_for_load(),
            LeaderPlacement::Primary => true,
            LeaderPlacement::Spread => false,
        };
        let may_lead =
            |node: &NodeId| self.active_member(*node).is_some() && Constraints::of(self).may_lead(*node);
        let shards = self.setting(setting::LED_ELSEWHERE).unwrap_or_default().split(',');
        Leaders {
            together_on: Some(self.primary()).filter(|node| is_together && may_lead(node)),
            elsewhere: shards.filter_map(|shard| shard.parse().ok()).map(GroupId).collect(),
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

    /// Makes the choice of `node` for a shard hold while the leaders are together on another.
    pub(super) fn record_leader_choice(&mut self, group: GroupId, node: NodeId) -> Result<(), String> {
        let Leaders { together_on, mut elsewhere } = self.leaders();
        if together_on.is_some_and(|primary| primary != node) && !group.is_meta() {
            elsewhere.insert(group);
        } else if !elsewhere.remove(&group) {
            return Ok(());
        }
        let shards: Vec<String> = elsewhere.iter().map(|shard| shard.0.to_string()).collect();
        let recorded = self.set(setting::LED_ELSEWHERE.into(), shards.join(","));
        recorded
            .map(drop)
            .map_err(|_| "too many shards are led by hand: set leader-placement to spread".into())
    }
}
