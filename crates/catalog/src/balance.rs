//! The balancer's policy: which shard to split, and which replicas and leaderships to move
//! (`docs/decisions/0047-balancer.md`).
//!
//! [`decide`] is a pure function of the catalog and of measurements. Only the meta group's leader calls it,
//! and logs the result as commands, so the policy can change without a new cluster version.

use crate::command::CatalogCommand;
use crate::settings::balance;
use crate::state::moves::Move;
use crate::state::{Catalog, setting};
use base::{Duration, GroupId, NodeId, OrdMap, OrdSet, Slot};
use std::fmt;

mod leaders;
mod moves;
mod pressure;
mod splits;
#[cfg(test)]
mod tests;

pub use pressure::{URGENT_PERCENT, obstacle};

/// The balancer's thresholds. Only tests change them.
#[derive(Clone, Copy, Debug)]
pub struct Thresholds {
    /// The weight of an empty replica. Smaller shards are spread by their number.
    pub base_bytes: u64,
    /// The weight of a leadership without load, in requests per second.
    pub base_rate: u64,
    /// A shard above this size is split if there are engines to spread the shards over.
    pub spread_bytes: u64,
    /// How long a host must have been a member before its presence alone causes a split.
    pub new_host_delay: Duration,
    /// The time for which a moved replica or leadership stays in place. The cluster must also be quiet for
    /// this long before its leaders regroup.
    pub rest: Duration,
    /// The share of a shard's weight by which a move must improve the balance, so that noise doesn't undo the
    /// move.
    pub margin: f64,
    /// How long a node must use a whole core to count as saturated.
    pub saturation_time: Duration,
}

impl Default for Thresholds {
    fn default() -> Self {
        Self {
            base_bytes: 16 << 20,
            base_rate: 1_000,
            spread_bytes: 256 << 20,
            new_host_delay: Duration::from_secs(30 * 60),
            rest: Duration::from_secs(10 * 60),
            margin: 0.25,
            saturation_time: Duration::from_secs(60),
        }
    }
}

/// The state of the cluster that the catalog doesn't have.
#[derive(Clone, Debug, Default)]
pub struct Measurements {
    /// Every member that serves, and has no fault.
    pub nodes: OrdMap<NodeId, NodeLoad>,
    /// Every shard.
    pub shards: OrdMap<GroupId, ShardLoad>,
    /// The key accesses per second in equal ranges of all slots.
    pub accesses: Vec<u64>,
    /// The replicas that have moved recently.
    pub resting_replicas: OrdSet<(GroupId, NodeId)>,
    /// The shards whose leadership has moved recently.
    pub resting_leaders: OrdSet<GroupId>,
    /// The voters that are far from their group's quorum.
    pub far_voters: OrdSet<(GroupId, NodeId)>,
    /// Whether all nodes together have used less than half the CPU that saturates a single node, for
    /// [`Thresholds::rest`].
    pub is_quiet: bool,
    /// Whether `nodes` lacks a member that may soon be back. The balancer then acts only on memory pressure.
    pub is_degraded: bool,
}

/// The measurements of one member.
#[derive(Clone, Copy, Debug, Default)]
pub struct NodeLoad {
    /// The bytes of data that the node may hold.
    pub capacity_bytes: u64,
    /// The bytes of data that the node holds.
    pub used_bytes: u64,
    /// The size of the largest further replica that fits on the node, by the forecast.
    pub room_bytes: u64,
    /// Whether the node's disk is full.
    pub is_disk_full: bool,
    /// Whether the node has used a whole core for about a minute.
    pub is_saturated: bool,
    /// Whether the node has been a member for less than [`Thresholds::new_host_delay`].
    pub is_new: bool,
}

/// The measurements of one shard, taken at its leader.
#[derive(Clone, Copy, Debug, Default)]
pub struct ShardLoad {
    /// The size of the shard's data.
    pub bytes: u64,
    /// The shard's requests per second, averaged over about a minute.
    pub rate: u64,
    /// Whether the shard's replicas match the catalog's placement.
    pub is_settled: bool,
    /// A slot with at least a quarter of the shard's bytes on each side, if the leader has found such a slot.
    pub cut: Option<Slot>,
}

/// A change that the balancer makes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Decision {
    /// From now on, the balancer decides the placement.
    TakeOver,
    /// Splits a shard at a slot.
    Split(GroupId, Slot, Reason),
    /// Moves a replica.
    MoveReplica(Move, Reason),
    /// Moves a preferred leadership.
    MoveLeader(Move, Reason),
    /// Spreads the leaders, because the primary is saturated.
    SpreadLeaders,
    /// Brings the leaders back to the primary, because the load has been low.
    RegroupLeaders,
}

/// Why a shard is split or moved.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    /// The shard is larger than `shard-bytes-max`.
    TooLarge,
    /// The shard is large, and there are too few shards for the engines.
    FewShards,
    /// One of the shard's nodes is short of memory, and another node has more room.
    Memory,
    /// The shard's leader is saturated.
    Saturated,
    /// The nodes hold different amounts of data.
    UnevenData,
    /// The nodes lead different loads.
    UnevenLoad,
    /// The shard's leader is outside `leader-zone`.
    LeaderZone,
    /// The shard's leader is far from a quorum.
    Distance,
    /// `leader-placement` keeps the leaders together.
    LeaderPlacement,
    /// An operator has requested the change.
    Operator,
}

/// The next changes that the balancer makes; empty once the cluster is as balanced as it can be.
pub fn decide(catalog: &Catalog, measured: &Measurements, thresholds: &Thresholds) -> Vec<Decision> {
    let settings = balance::from_catalog(catalog);
    if catalog.open_split().is_some() {
        return Vec::new();
    }
    let is_pressed = pressure::exists(catalog, measured);
    if measured.is_degraded && !is_pressed {
        return Vec::new();
    }
    let moves_leaders = settings.moves && !measured.is_degraded;
    if let Some(decision) = leaders::by_load(catalog, measured).filter(|_| moves_leaders) {
        return vec![decision];
    }
    let mut decisions = Vec::new();
    if settings.splits {
        decisions.extend(splits::choose(catalog, measured, thresholds, settings.shard_bytes_max));
    }
    if settings.moves && decisions.is_empty() && catalog.is_weighted() {
        decisions = moves::of_replicas(catalog, measured, thresholds);
    }
    if is_pressed && settings.splits && settings.moves && decisions.is_empty() && catalog.is_weighted() {
        decisions.extend(pressure::split(catalog, measured, thresholds));
    }
    if moves_leaders && decisions.is_empty() && catalog.leaders().together_on.is_none() {
        decisions = moves::of_leaders(catalog, measured, thresholds);
    }
    if !catalog.is_weighted() {
        // Until the balancer takes over, the catalog evens out the counts, which suits small and quiet
        // shards.
        let any = |holds: &dyn Fn(&ShardLoad) -> bool| measured.shards.values().any(holds);
        let is_busy = !decisions.is_empty() && any(&|shard| shard.rate > thresholds.base_rate);
        match is_busy || is_pressed || any(&|shard| shard.bytes > thresholds.base_bytes) {
            true => decisions.insert(0, Decision::TakeOver),
            false => decisions.retain(|decision| matches!(decision, Decision::Split(..))),
        }
    }
    if moves_leaders && decisions.is_empty() {
        decisions = match catalog.leaders().together_on {
            Some(primary) => leaders::back_to_primary(catalog, measured, primary),
            None => moves::into_leader_zone(catalog, measured),
        };
    }
    if moves_leaders && decisions.is_empty() {
        decisions = moves::towards_quorums(catalog, measured);
    }
    decisions
}

impl Decision {
    /// The catalog command that carries out the decision.
    pub fn command(self) -> CatalogCommand {
        match self {
            Self::TakeOver => CatalogCommand::Set { key: setting::WEIGHTED.into(), value: "yes".into() },
            Self::Split(parent, at, _) => CatalogCommand::BeginSplit { parent, at: Some(at) },
            Self::MoveReplica(step, _) => CatalogCommand::MoveReplica(step),
            Self::MoveLeader(step, _) => CatalogCommand::PreferLeader { group: step.shard, node: step.to },
            Self::SpreadLeaders => {
                CatalogCommand::Set { key: setting::SPREAD_FOR_LOAD.into(), value: "yes".into() }
            }
            Self::RegroupLeaders => CatalogCommand::Unset { key: setting::SPREAD_FOR_LOAD.into() },
        }
    }
}

impl fmt::Display for Decision {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::TakeOver => write!(f, "from now on, shards are placed by their size and load"),
            Self::SpreadLeaders => {
                write!(f, "the leaders spread: the primary has been saturated for a minute")
            }
            Self::RegroupLeaders => {
                write!(f, "the leaders regroup on the primary: the load has been low for ten minutes")
            }
            Self::Split(shard, at, reason) => write!(f, "{shard} is being split at slot {at}: {reason}"),
            Self::MoveReplica(Move { shard, from, to }, reason) => {
                write!(f, "a replica of {shard} moves from node {from} to node {to}: {reason}")
            }
            Self::MoveLeader(Move { shard, from, to }, reason) => {
                write!(f, "the leadership of {shard} moves from node {from} to node {to}: {reason}")
            }
        }
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::TooLarge => "it is larger than shard-bytes-max",
            Self::FewShards => "it is large, and there are too few shards to use all nodes",
            Self::Memory => "one of its nodes is short of memory",
            Self::Saturated => "its leader has been saturated for a minute",
            Self::UnevenData => "the first holds more data for its memory",
            Self::UnevenLoad => "the first leads more of the load",
            Self::LeaderZone => "the first is outside the leader-zone",
            Self::Distance => "the second is nearer to a quorum",
            Self::LeaderPlacement => "the second is the primary",
            Self::Operator => "an operator has asked for it",
        })
    }
}
