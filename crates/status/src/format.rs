//! Derived figures and number formats that several renderers share, so that they agree.

use crate::model::{GroupStatus, NodeStatus, Status};
use base::{Index, NodeId, OrdMap, OrdSet};
use catalog::settings::failover::ClusterEmulation;
use env::faults::Fault;

/// The Redis version that is reported. Clients choose their commands by this version.
pub const REDIS_VERSION: &str = "8.8.0";

/// The names and versions of the Redis modules whose types are built in. Tools look for a module before they
/// use its types.
pub const MODULES: [(&str, u64); 3] = [("ReJSON", 80800), ("bf", 80800), ("search", 80800)];

/// Writes the reply of MODULE LIST, which is also part of HELLO's.
pub fn write_modules(reply: &mut resp::Writer<'_>) {
    reply.array(MODULES.len());
    for (name, version) in &MODULES {
        reply.map(4);
        ["name", name, "ver"].into_iter().for_each(|text| reply.text(text));
        reply.count(*version);
        ["path", "", "args"].into_iter().for_each(|text| reply.text(text));
        reply.array(0);
    }
}

/// A node's id in Redis Cluster's 40 hex digits: the cluster id, then the node id. The name is the same on
/// every node and across restarts.
pub(crate) fn node_name(cluster: u128, node: NodeId) -> String {
    format!("{cluster:032x}{:08x}", node.0)
}

/// The mode that INFO and HELLO report.
pub fn redis_mode(emulation: ClusterEmulation) -> &'static str {
    if emulation == ClusterEmulation::Yes { "cluster" } else { "standalone" }
}

/// The host and the port of `host:port`; the port is 0 if there is none. Brackets around an IPv6 address are
/// removed.
pub fn split_address(address: &str) -> (&str, u16) {
    let Some((host, port)) = address.rsplit_once(':') else { return (address, 0) };
    let host = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    (host, port.parse().unwrap_or(0))
}

/// All groups except the meta group.
pub(crate) fn shards(status: &Status) -> impl Iterator<Item = &GroupStatus> {
    status.groups.iter().filter(|group| !group.group.is_meta())
}

/// The number of voters.
fn voters(group: &GroupStatus) -> usize {
    group.replicas.iter().filter(|replica| replica.voter).count()
}

/// The lowest replica count of any shard, including learners that may still be catching up.
pub(crate) fn replicas_held(status: &Status) -> usize {
    shards(status).map(|shard| shard.replicas.len()).min().unwrap_or(0)
}

/// The lowest voter count of any shard.
pub(crate) fn replicas_voting(status: &Status) -> usize {
    shards(status).map(voters).min().unwrap_or(0)
}

/// The lowest quorum size of any shard: the number of disks that hold an acknowledged write.
pub(crate) fn acknowledged_on_disks(status: &Status) -> usize {
    shards(status).map(|shard| if voters(shard) == 0 { 0 } else { voters(shard) / 2 + 1 }).min().unwrap_or(0)
}

/// How many shards have no leader that this node knows of.
pub(crate) fn leaderless(status: &Status) -> usize {
    shards(status).filter(|shard| shard.leader.is_none()).count()
}

/// Each zone, and whether the cluster would survive its loss: every group must keep a majority of working
/// voters, among which one voter reaches all the others.
pub(crate) fn zones(status: &Status) -> OrdMap<&str, bool> {
    let receives = |one: &NodeStatus, other: &NodeStatus| !one.faults.contains(&Fault::Unheard(other.id));
    let works = |node: &NodeStatus| node.connected && !node.faults.iter().any(|it| it.is_of_disk());
    let may_be_lost = |zone| {
        status.groups.iter().all(|group| {
            let nodes = group.replicas.iter().filter(|it| it.voter).filter_map(|it| status.node(it.id.node));
            let left = Vec::from_iter(nodes.filter(|it| works(it) && it.zone.as_deref() != Some(zone)));
            left.iter().any(|leader| {
                left.iter().filter(|it| receives(leader, it) && receives(it, leader)).count()
                    > voters(group) / 2
            })
        })
    };
    let names: OrdSet<&str> = status.nodes.iter().filter_map(|node| node.zone.as_deref()).collect();
    names.into_iter().map(|zone| (zone, may_be_lost(zone))).collect()
}

/// Memory of the data on this node: its shard replicas, and its available and local databases.
pub(crate) fn keyspace_bytes(status: &Status) -> u64 {
    let replicas =
        status.groups.iter().filter_map(|group| group.local.as_ref()).map(|local| local.memory_bytes);
    replicas.chain(status.available.iter().map(|local| local.materialized_bytes + local.memory_bytes)).sum()
}

/// How many entries a replica is behind the leader's log, if known.
pub(crate) fn replica_lag(durable: Option<Index>, last: Option<Index>) -> Option<u64> {
    Some(last?.0.saturating_sub(durable?.0))
}

/// Formats a count of `10^-digits` seconds as decimal seconds.
pub(crate) fn seconds(count: u64, digits: u32) -> String {
    let unit = 10u64.pow(digits);
    format!("{}.{:0width$}", count / unit, count % unit, width = digits as usize)
}
