//! Cluster-wide settings of the balancer.

use super::ClusterParameter;
use super::parse::{Choices, choose, name_of};
use super::parse::{boolean, size, yes_no};
use crate::Feature;
use crate::state::Catalog;

/// The name of [`Balance::splits`].
pub const AUTO_SPLIT: &str = "auto-split";
/// The name of [`Balance::moves`].
pub const AUTO_BALANCE: &str = "auto-balance";
/// The name of [`Balance::shard_bytes_max`].
pub const SHARD_BYTES_MAX: &str = "shard-bytes-max";

/// The name of [`Balance::leaders`].
pub const LEADER_PLACEMENT: &str = "leader-placement";
/// The lowest `shard-bytes-max`. Splits can't be undone, so this limit catches a size that lacks its unit.
const SHARD_BYTES_MIN: usize = 1 << 20;

/// The balancer's settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Balance {
    /// Whether the balancer splits shards.
    pub splits: bool,
    /// Whether replicas and leaderships move for the sake of balance.
    pub moves: bool,
    /// The size above which the balancer splits a shard.
    pub shard_bytes_max: u64,
    /// Where the shards' leaders are.
    pub leaders: LeaderPlacement,
}

/// The values of `leader-placement`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum LeaderPlacement {
    /// `Primary` where every node has every shard, until the primary is saturated. Otherwise `Spread`.
    #[default]
    Auto,
    /// The leaders stay together, on the node that Sentinel clients are sent to.
    Primary,
    /// The leaders are spread over the nodes, by their number or their load.
    Spread,
}

const LEADER_PLACEMENTS: Choices<LeaderPlacement> = &[
    ("auto", LeaderPlacement::Auto),
    ("primary", LeaderPlacement::Primary),
    ("spread", LeaderPlacement::Spread),
];

impl Default for Balance {
    fn default() -> Self {
        Self { splits: false, moves: true, shard_bytes_max: 8 << 30, leaders: LeaderPlacement::Auto }
    }
}

/// The balancer's parameters.
pub static PARAMETERS: [ClusterParameter<Balance>; 4] = [
    ClusterParameter {
        key: LEADER_PLACEMENT,
        alias: "",
        read: |value| choose(LEADER_PLACEMENTS, value).map(|_| value.to_ascii_lowercase()),
        show: |balance| name_of(LEADER_PLACEMENTS, balance.leaders),
        set: |balance, value| balance.leaders = choose(LEADER_PLACEMENTS, value).unwrap_or_default(),
    },
    ClusterParameter {
        key: AUTO_SPLIT,
        alias: "",
        read: |value| boolean(value).map(yes_no),
        show: |balance| yes_no(balance.splits),
        set: |balance, value| balance.splits = boolean(value) == Ok(true),
    },
    ClusterParameter {
        key: AUTO_BALANCE,
        alias: "",
        read: |value| boolean(value).map(yes_no),
        show: |balance| yes_no(balance.moves),
        set: |balance, value| balance.moves = boolean(value) == Ok(true),
    },
    ClusterParameter {
        key: SHARD_BYTES_MAX,
        alias: "",
        read: |value| match size(value) {
            Some(bytes @ SHARD_BYTES_MIN..) => Ok(bytes.to_string()),
            _ => Err("argument must be a memory value of at least 1mb".into()),
        },
        show: |balance| balance.shard_bytes_max.to_string(),
        set: |balance, value| balance.shard_bytes_max = value.parse().unwrap_or(u64::MAX),
    },
];

/// Reads the balancer's settings from the catalog.
pub fn from_catalog(catalog: &Catalog) -> Balance {
    match catalog.supports(Feature::Balancer) {
        true => super::from_catalog(&PARAMETERS, catalog),
        false => Balance::default(),
    }
}
