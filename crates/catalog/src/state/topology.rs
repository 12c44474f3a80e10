//! Failure domains: the hosts' zones, and the hosts that are taken for dead.
//!
//! With three zones or more, no zone holds a majority of a group's voters. So any zone may be lost, and every
//! acknowledged write is in two zones. A host without a zone counts as a zone of its own.

use super::Catalog;
use super::codec::{decode_map, decode_map_with};
use crate::command::CatalogOutcome;
use crate::settings::replication::DEFAULT_FACTOR;
use base::codec::{Decode, DecodeError, Decoder, Encode, Encoder};
use base::{GroupId, NodeId, OrdMap, OrdSet, ReplicaId};

#[cfg(test)]
mod tests;

/// The longest name of a zone, which equals the longest value of a Kubernetes label.
const ZONE_BYTES_MAX: usize = 63;

/// The constraints on placement. Hosts are named by their first engine.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Topology {
    zones: OrdMap<NodeId, String>,
    /// Members whose replicas were rebuilt elsewhere. They get no new replicas until they return.
    dead: OrdSet<NodeId>,
}

/// Checks the name of a zone, which appears in INFO, metrics and logs.
pub fn check_zone(name: &str) -> Result<(), String> {
    let is_allowed = |character: char| character.is_alphanumeric() || "-_./".contains(character);
    if name.is_empty() || name.len() > ZONE_BYTES_MAX || !name.chars().all(is_allowed) {
        return Err(format!("a zone's name has 1 to {ZONE_BYTES_MAX} bytes of letters, digits and - _ . /"));
    }
    Ok(())
}

impl Topology {
    /// Whether placement is unconstrained.
    pub(crate) fn is_empty(&self) -> bool {
        self.zones.is_empty() && self.dead.is_empty()
    }

    pub(crate) fn is_dead(&self, host: NodeId) -> bool {
        self.dead.contains(&host)
    }

    /// The most of a group's `voters` that one zone may have: a minority, or else as few as these hosts
    /// allow.
    pub(crate) fn voters_per_zone_max(&self, hosts: impl Iterator<Item = NodeId>, voters: usize) -> usize {
        let mut sizes = OrdMap::<_, usize>::new();
        hosts.for_each(|host| *sizes.entry(self.zones.get(&host).ok_or(host)).or_default() += 1);
        let suffices = |most: &usize| sizes.values().map(|size| size.min(most)).sum::<usize>() >= voters;
        (voters / 2..voters).find(suffices).unwrap_or(voters)
    }

    /// The most of the meta group's `voters` that one zone may have, under a replication factor of up to
    /// three. The meta group has three voters if five don't fit under this limit.
    pub(crate) fn meta_voters_per_zone_max(
        &self,
        hosts: impl Iterator<Item = NodeId>,
        voters: usize,
    ) -> usize {
        let zones: OrdSet<_> = hosts.map(|host| self.zones.get(&host).ok_or(host)).collect();
        match zones.len() {
            0 | 1 => voters,
            2 => voters - 1,
            _ => voters / 2,
        }
    }

    /// Whether `host` is in the zone of this name.
    pub(crate) fn is_in(&self, host: NodeId, zone: &str) -> bool {
        self.zones.get(&host).is_some_and(|own| own == zone)
    }

    /// How many of `others` are in the zone of `host`.
    pub(crate) fn count_in_zone_of(&self, host: NodeId, others: impl Iterator<Item = NodeId>) -> usize {
        let Some(zone) = self.zones.get(&host) else { return 0 };
        others.filter(|other| self.zones.get(other) == Some(zone)).count()
    }

    pub(crate) fn add(&mut self, host: NodeId, zone: Option<String>) {
        self.zones.extend(zone.map(|zone| (host, zone)));
    }

    pub(super) fn remove(&mut self, host: NodeId) {
        self.zones.remove(&host);
        self.dead.remove(&host);
    }
}

impl Catalog {
    /// The zone of a member, if it has one.
    pub fn zone_of(&self, node: NodeId) -> Option<&str> {
        self.topology.zones.get(&self.host_of(node)).map(String::as_str)
    }

    /// The hosts that have lost replicas for being dead, and haven't returned.
    pub fn dead_hosts(&self) -> &OrdSet<NodeId> {
        &self.topology.dead
    }

    /// The members that could take over the vote of `from` in `group`, as far as hosts and zones go.
    pub fn spares_for(&self, group: GroupId, from: NodeId) -> Vec<NodeId> {
        // A sole voter's log is nowhere else.
        let Some(placement) = self.placement_of(group).filter(|placement| placement.replicas.len() > 1)
        else {
            return Vec::new();
        };
        let voters: Vec<NodeId> = placement.replicas.iter().map(|voter| self.host_of(voter.node)).collect();
        let staying = || voters.iter().copied().filter(|host| *host != self.host_of(from));
        let hosts = self.hosts();
        let most = match group.is_meta() && hosts.replication.factor <= DEFAULT_FACTOR {
            true => self.topology.meta_voters_per_zone_max(hosts.engines.into_keys(), voters.len()),
            false => self.topology.voters_per_zone_max(hosts.engines.into_keys(), voters.len()),
        };
        let is_spare = |node: &NodeId| {
            let host = self.host_of(*node);
            (host == *node || !group.is_meta())
                && !voters.contains(&host)
                && !self.topology.is_dead(host)
                && self.topology.count_in_zone_of(host, staying()) < most
        };
        self.active().map(|(node, _)| node).filter(is_spare).collect()
    }

    pub(super) fn set_zone(&mut self, node: NodeId, zone: String) -> Result<CatalogOutcome, String> {
        check_zone(&zone)?;
        self.active_member(node).ok_or_else(|| format!("node {node} isn't a member"))?;
        if self.zone_of(node) != Some(&zone) {
            self.topology.add(self.host_of(node), Some(zone));
            self.place();
        }
        Ok(CatalogOutcome::Done)
    }

    pub(super) fn rebuild_replica(
        &mut self,
        group: GroupId,
        dead: ReplicaId,
        on: NodeId,
    ) -> Result<CatalogOutcome, String> {
        let is_spare = self.spares_for(group, dead.node).contains(&on);
        let placement = self.placement.get_mut(&group).filter(|_| is_spare);
        let placement = placement.ok_or_else(|| format!("node {on} can't take a replica of {group}"))?;
        let voter = placement.replicas.iter_mut().find(|voter| **voter == dead);
        let voter = voter.ok_or_else(|| format!("replica {dead} has no vote in {group}"))?;
        match placement.learners.iter_mut().find(|learner| learner.node == on) {
            // Every member keeps a replica of the meta group, so only the vote moves.
            Some(learner) => std::mem::swap(voter, learner),
            None => {
                *voter = ReplicaId { node: on, generation: self.next_generation };
                self.next_generation += 1;
            }
        }
        self.topology.dead.insert(self.host_of(dead.node));
        self.epoch += 1;
        Ok(CatalogOutcome::Done)
    }

    pub(super) fn mark_dead(&mut self, mut hosts: Vec<NodeId>) -> CatalogOutcome {
        hosts.retain(|host| self.active_member(*host).is_some_and(|member| member.host.is_none()));
        self.topology.dead.extend(hosts);
        CatalogOutcome::Done
    }

    pub(super) fn mark_alive(&mut self, host: NodeId) -> CatalogOutcome {
        if self.topology.dead.remove(&host) {
            self.place();
        }
        CatalogOutcome::Done
    }
}

impl Encode for Topology {
    fn encode(&self, to: &mut Encoder<'_>) {
        self.zones.encode(to);
        to.list(self.dead.iter());
    }
}

impl Decode for Topology {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        let zones = decode_map(from)?;
        let dead = decode_map_with(from, |from| Ok((NodeId::decode(from)?, ())))?;
        Ok(Self { zones, dead: dead.into_keys().collect() })
    }
}
