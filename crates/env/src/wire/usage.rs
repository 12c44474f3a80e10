//! A node's memory use, from which the other nodes tell whether more data or more replicas fit on the node.

use base::{DatabaseId, GroupId, OrdMap, Term};

/// A node's capacity, and the data that the node holds.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemoryReport {
    /// The bytes of data that the node may hold.
    pub capacity_bytes: u64,
    /// Whether `capacity_bytes` follows from the memory cap of the node's process.
    pub is_capped: bool,
    /// The free space on the node's disk, if known.
    pub disk_free_bytes: Option<u64>,
    /// The node's local group and shards, including shards that are placed on the node but haven't arrived.
    pub replicas: OrdMap<GroupId, ReplicaUsage>,
    /// Set if the node has a value cache. All other sizes then include cold values.
    pub cache: Option<CacheUsage>,
}

/// The memory of a node with a value cache.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CacheUsage {
    /// The data that can't leave memory.
    pub fixed_bytes: u64,
    /// How much more fixed data fits beside the cache.
    pub room_bytes: u64,
    /// The most bytes of values that the node can load for one operation.
    pub loaded_bytes_max: u64,
}

/// The memory use of one replica.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReplicaUsage {
    /// The term in which the replica leads, if it leads.
    pub leads_in: Option<Term>,
    /// The shard that the replica has split off last. Replicas that differ in this field have different
    /// slots.
    pub last_child: Option<GroupId>,
    /// The usage of all the replica's data.
    pub total: DataUsage,
    /// The usage of each database that has a limit.
    pub databases: OrdMap<DatabaseId, DataUsage>,
}

/// The data of a replica that counts against one limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DataUsage {
    /// The size of the data.
    pub bytes: u64,
    /// The number of keys that may be evicted.
    pub candidates: u64,
    /// How readily the policy evicts the best candidate, such as that key's idle time; 0 if unknown.
    pub priority: u32,
}

impl MemoryReport {
    /// The total size of the node's replicas.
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
