//! A node's load, which it reports to the balancer.

use base::{GroupId, Slot};

/// The load of a node, and of the shards that it leads.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Load {
    /// The placement epoch that the node knows.
    pub epoch: u64,
    /// The bytes of data that the node may hold.
    pub capacity_bytes: u64,
    /// The bytes of data that the node holds.
    pub used_bytes: u64,
    /// The CPU time of the node's process since the last report, in thousandths of a core.
    pub cpu_permille: u32,
    /// The key accesses per second by the node's clients, in equal ranges of all slots; empty if there were
    /// none.
    pub accesses: Vec<u32>,
    /// The shards that the node leads.
    pub shards: Vec<LedShard>,
}

/// A shard, as its leader sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LedShard {
    /// The shard's id.
    pub shard: GroupId,
    /// The size of the shard's data.
    pub bytes: u64,
    /// The shard's requests per second since the last report.
    pub rate: u32,
    /// Whether the shard's replicas match the catalog's placement.
    pub is_settled: bool,
    /// A slot that roughly halves the shard's bytes.
    pub cut: Option<Slot>,
}

base::codec!(Load { epoch, capacity_bytes, used_bytes, cpu_permille, accesses, shards });

base::codec!(LedShard { shard, bytes, rate, is_settled, cut });
