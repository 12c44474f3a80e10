//! Cluster-wide settings of placement: how many replicas a shard has, and where it is led.

use super::ClusterParameter;
use super::parse::names;
use crate::Feature;
use crate::state::Catalog;
use crate::state::topology::check_zone;

/// The name of [`Replication::factor`].
pub const FACTOR: &str = "replication-factor";
/// The name of [`Replication::leader_zones`].
pub const LEADER_ZONE: &str = "leader-zone";

/// The replication factor of a cluster that hasn't set `replication-factor`.
pub const DEFAULT_FACTOR: usize = 3;

/// The replication settings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Replication {
    /// The voters of each shard, given enough hosts.
    pub factor: usize,
    /// Zones in the order of preference. Every shard has a voter in the first live zone, and that voter
    /// leads.
    pub leader_zones: Vec<String>,
}

impl Default for Replication {
    fn default() -> Self {
        Self { factor: DEFAULT_FACTOR, leader_zones: Vec::new() }
    }
}

impl Replication {
    /// The number of voters of each shard on this many hosts. The number is odd, because an even number would
    /// survive no more failures than the odd number below it.
    pub fn voters(&self, hosts: usize) -> usize {
        self.factor.min(hosts.saturating_sub(1) | 1)
    }

    /// The number of replicas of each shard on this many hosts. On two hosts, one replica is a learner.
    pub fn replicas(&self, hosts: usize) -> usize {
        if hosts < DEFAULT_FACTOR { hosts.min(self.factor) } else { self.voters(hosts) }
    }
}

/// The replication parameters.
pub static PARAMETERS: [ClusterParameter<Replication>; 2] = [
    ClusterParameter {
        key: FACTOR,
        alias: "",
        read: |value| {
            factor(value).map(|_| value.into()).ok_or_else(|| "argument must be 1, 3, 5 or 7".into())
        },
        show: |replication| replication.factor.to_string(),
        set: |replication, value| replication.factor = factor(value).unwrap_or(DEFAULT_FACTOR),
    },
    ClusterParameter {
        key: LEADER_ZONE,
        alias: "",
        read: |value| {
            names(value).iter().try_for_each(|zone| check_zone(zone)).map(|()| names(value).join(" "))
        },
        show: |replication| replication.leader_zones.join(" "),
        set: |replication, value| replication.leader_zones = names(value),
    },
];

/// Reads the replication settings from the catalog.
pub fn from_catalog(catalog: &Catalog) -> Replication {
    match catalog.supports(Feature::ReplicationFactor) {
        true => super::from_catalog(&PARAMETERS, catalog),
        false => Replication::default(),
    }
}

fn factor(value: &str) -> Option<usize> {
    ["1", "3", "5", "7"].contains(&value).then(|| value.parse().ok())?
}
