//! Floors: the size below which a shard loses no keys to the other shards of a full node.
//!
//! The keys of one hash tag can outgrow a node. Eviction by age alone would then empty the node's other
//! shards, while other nodes keep older keys. A node that has all shards needs no floors, because its oldest
//! keys are the oldest of the cluster.

use super::Memory;
use super::budgets::Limit;
use base::{GroupId, OrdMap, Slot};
use env::wire::usage::{DataUsage, MemoryReport};
use routing::SlotMap;

/// A shard's floor is `1 / FLOOR_SHARE` of the memory that falls to its slots.
const FLOOR_SHARE: u64 = 4;

/// The floors hold only while a shard above its floor has this many keys to evict.
const CANDIDATES_MIN: u64 = 16;

/// The floors under one limit of one node.
#[derive(Debug, Default)]
pub(super) struct Floors(OrdMap<GroupId, u64>);

impl Floors {
    /// Whether a shard of this size is at or below its floor, and so keeps its keys.
    pub(super) fn spares(&self, group: GroupId, bytes: u64) -> bool {
        self.0.get(&group).is_some_and(|floor| bytes <= *floor)
    }

    /// Whether a shard has enough keys above its floor to evict for the shards that are spared.
    pub(super) fn can_yield(&self, group: GroupId, part: DataUsage) -> bool {
        part.candidates >= CANDIDATES_MIN && !self.spares(group, part.bytes)
    }
}

impl Memory {
    /// The floors on the node that has sent `report`, under a `limit` of `bytes`.
    pub(super) fn floors(&self, slots: &SlotMap, report: &MemoryReport, limit: Limit, bytes: u64) -> Floors {
        // The order in which databases give way takes precedence.
        if self.victims_of(limit).len() != 1 {
            return Floors::default();
        }
        let held = slots.ranges().filter(|(_, group)| report.replicas.contains_key(group));
        let slots = Vec::from_iter(held.map(|(slots, group)| (group, u64::from(slots.count()))));
        let total: u64 = slots.iter().map(|(_, count)| count).sum();
        let floors = slots.into_iter().map(|(group, count)| (group, bytes / total * count / FLOOR_SHARE));
        Floors(floors.filter(|_| total < Slot::COUNT.into()).collect())
    }
}
