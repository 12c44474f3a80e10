//! A node's load, which it reports to the balancer.

use base::{GroupId, Slot};

/// The load of a node, and of the shards that it leads.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Load {
    /// The placement epoch that the node knows.
    pub epoch: u64,
    /// The bytes of data that it may hold.
    pub capacity_bytes: u64,
    /// Those that it holds.
    pub used_bytes: u64,
    /// The CPU time of its process since the last report, in thousandths of a core.
    pub cpu_permille: u32,
    /// Its clients' key accesses per second, in equal ranges of all slots; empty if there were none.
    pub accesses: Vec<u32>,
    /// The shards that it leads.
    pub shards: Vec<LedShard>,
}

/// A shard, as its leader sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LedShard {
    /// Its id.
    pub shard: GroupId,
    /// Its size.
    pub bytes: u64,
    /// Its requests per second since the last report.
    pub rate: u32,
    /// Whether its replicas are those that the catalog wants.
    pub is_settled: bool,
    /// A slot that about halves its bytes.
    pub cut: Option<Slot>,
}

base::codec!(Load { epoch, capacity_bytes, used_bytes, cpu_permille, accesses, shards });

base::codec!(LedShard { shard, bytes, rate, is_settled, cut });
