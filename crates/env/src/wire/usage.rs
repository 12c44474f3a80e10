//! A node's memory use, from which the others tell whether more data or more replicas fit on it.

use base::{DatabaseId, GroupId, Term};
use std::collections::BTreeMap;

/// A node's capacity, and what it holds.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemoryReport {
    /// The bytes of data that it may hold.
    pub capacity_bytes: u64,
    /// Whether that follows from the memory cap of its process.
    pub is_capped: bool,
    /// The space on its disk, if that is known.
    pub disk_free_bytes: Option<u64>,
    /// Its local group, its shards, and those that are placed on it but haven't arrived.
    pub replicas: BTreeMap<GroupId, ReplicaUsage>,
    /// Set if it has a value cache. All other sizes then include cold values.
    pub cache: Option<CacheUsage>,
}

/// The memory of a node with a value cache.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CacheUsage {
    /// The data that can't leave memory.
    pub fixed_bytes: u64,
    /// How much more of that fits beside the cache.
    pub room_bytes: u64,
    /// The most values that it can load for one operation.
    pub loaded_bytes_max: u64,
}

/// The memory use of one replica.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReplicaUsage {
    /// The term in which it leads, if it does.
    pub leads_in: Option<Term>,
    /// The shard that it has split off last. Replicas that differ in this have different slots.
    pub last_child: Option<GroupId>,
    /// All its data.
    pub total: DataUsage,
    /// That of each database with a limit.
    pub databases: BTreeMap<DatabaseId, DataUsage>,
}

/// The data of a replica that counts against one limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DataUsage {
    /// Its size.
    pub bytes: u64,
    /// The number of keys that may be evicted.
    pub candidates: u64,
    /// How readily the policy evicts the best of them, such as its idle time; 0 if that is unknown.
    pub priority: u32,
}

impl MemoryReport {
    /// The size of all its replicas.
    pub fn used_bytes(&self) -> u64 {
        self.replicas.values().map(|replica| replica.total.bytes).fold(0, u64::saturating_add)
    }
}

base::codec!(
    MemoryReport { capacity_bytes, is_capped, disk_free_bytes, replicas, cache },
    CacheUsage { fixed_bytes, room_bytes, loaded_bytes_max },
    ReplicaUsage { leads_in, last_child, total, databases },
    DataUsage { bytes, candidates, priority },
);
