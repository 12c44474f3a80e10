//! The masters and replicas that CLUSTER SLOTS, SHARDS and NODES name to a client.
//!
//! A cluster client sends DBSIZE, KEYS or SCAN to every master, and adds up the replies. A node can't tell
//! such a connection from the connection of a plain client, which expects the whole database from one node.
//! Both clients get the right answer only if the map has a single master, so a single master is the default.
//! Under `cluster-emulation yes`, each shard's leader is a master instead, and a node answers only for the
//! shards that it leads.
//!
//! Invariant: a map gives each node one role, because clients keep one role for each address.

use crate::format::{node_name, shards, split_address};
use crate::model::{GroupStatus, NodeStatus, Status};
use base::{NodeId, OrdSet, Rng};
use catalog::digest::fnv1a;
use catalog::settings::failover::ClusterEmulation;
use resp::Writer;

/// The cluster as one client sees it. Every node gives a client the same map, as far as the nodes' views
/// agree.
#[derive(Debug)]
pub struct ClusterMap<'a> {
    pub(super) status: &'a Status,
    /// The master of all slots, unless each shard's leader is a master.
    only_master: Option<&'a NodeStatus>,
    lists_replicas: bool,
}

impl<'a> ClusterMap<'a> {
    /// The map for the client at this address. Unless the client `accepts_replicas`, the slots name only the
    /// masters.
    pub fn new(status: &'a Status, client_address: &str, accepts_replicas: bool) -> Self {
        let has_one_master = status.emulation != ClusterEmulation::Yes;
        let only_master =
            has_one_master.then(|| master_for(status, split_address(client_address).0)).flatten();
        Self { status, only_master, lists_replicas: has_one_master && accepts_replicas }
    }

    /// The number of nodes that have slots.
    pub(super) fn master_count(&self) -> usize {
        OrdSet::from_iter(shards(self.status).filter_map(|shard| Some(self.master_of(shard)?.id))).len()
    }

    /// Writes the reply to CLUSTER SLOTS.
    pub(super) fn write_slots(&self, reply: &mut Writer<'_>) {
        let mut ranges: Vec<_> = shards(self.status)
            .flat_map(|shard| shard.slots.iter().map(move |range| (*range, shard)))
            .collect();
        ranges.sort_by_key(|(range, _)| *range);
        reply.array(ranges.len());
        for ((first, last), shard) in ranges {
            // Clients connect to every node that is listed, and some fail if they can't.
            let replicas = self.replicas_of(shard).filter(|node| !node.not_serving);
            let nodes = Vec::from_iter(self.master_of(shard).into_iter().chain(replicas));
            reply.array(2 + nodes.len());
            reply.integer(i64::from(first));
            reply.integer(i64::from(last));
            for (position, node) in nodes.into_iter().enumerate() {
                let (host, port) = split_address(&node.addresses.client);
                reply.array(4);
                reply.text(host);
                reply.integer(i64::from(port));
                reply.text(&node_name(self.status.cluster, node.id));
                // Clients ignore the metadata that they don't know.
                if position > 0 && shard.leader == Some(node.id) {
                    reply.map(1);
                    reply.text("leader");
                    reply.text("yes");
                } else {
                    reply.map(0);
                }
            }
        }
    }

    /// Writes the reply to CLUSTER SHARDS.
    pub(super) fn write_shards(&self, reply: &mut Writer<'_>) {
        reply.array(shards(self.status).count());
        for shard in shards(self.status) {
            reply.map(2);
            reply.text("slots");
            reply.array(2 * shard.slots.len());
            for (first, last) in &shard.slots {
                reply.integer(i64::from(*first));
                reply.integer(i64::from(*last));
            }
            reply.text("nodes");
            let nodes = Vec::from_iter(self.master_of(shard).into_iter().chain(self.replicas_of(shard)));
            reply.array(nodes.len());
            for (position, node) in nodes.into_iter().enumerate() {
                let (host, port) = split_address(&node.addresses.client);
                reply.map(7);
                reply.text("id");
                reply.text(&node_name(self.status.cluster, node.id));
                reply.text("port");
                reply.integer(i64::from(port));
                reply.text("ip");
                reply.text(host);
                reply.text("endpoint");
                reply.text(host);
                reply.text("role");
                reply.text(if position == 0 { "master" } else { "replica" });
                reply.text("replication-offset");
                reply.count(offset_of(shard, self.status.me, node.id));
                reply.text("health");
                reply.text(if node.connected { "online" } else { "failed" });
            }
        }
    }

    /// The text of CLUSTER NODES: one line for each node.
    pub(super) fn nodes(&self) -> String {
        let masters =
            Vec::from_iter(shards(self.status).filter_map(|shard| Some((self.master_of(shard)?.id, shard))));
        let line = |node: &NodeStatus| {
            let own = masters.iter().filter(|(master, _)| *master == node.id);
            let mut ranges: Vec<_> = own.flat_map(|(_, shard)| shard.slots.iter().copied()).collect();
            ranges.sort_unstable();
            let slots = merge_adjacent(ranges).into_iter().map(|(first, last)| match first == last {
                true => format!(" {first}"),
                false => format!(" {first}-{last}"),
            });
            format!("{}{}\n", self.describe(node), String::from_iter(slots))
        };
        self.status.nodes.iter().map(line).collect()
    }

    /// Writes the reply to CLUSTER REPLICAS.
    pub(super) fn write_replicas(&self, master: NodeId, reply: &mut Writer<'_>) {
        let replicas =
            Vec::from_iter(self.status.nodes.iter().filter(|node| self.followed_by(node) == Some(master)));
        reply.array(replicas.len());
        replicas.into_iter().for_each(|node| reply.text(&self.describe(node)));
    }

    /// A node's line in CLUSTER NODES, without its slots.
    fn describe(&self, node: &NodeStatus) -> String {
        let (status, master) = (self.status, self.followed_by(node));
        let is_me = node.id == status.me;
        let (host, port) = split_address(&node.addresses.client);
        let bus_port = split_address(&node.addresses.peer).1;
        let role = if master.is_some() { "slave" } else { "master" };
        // Some clients read from any replica that isn't marked.
        let is_failing = !node.connected || master.is_some() && node.not_serving;
        let flags = match (is_me, is_failing) {
            (true, _) => format!("myself,{role}"),
            (false, false) => role.to_string(),
            (false, true) => format!("{role},fail?"),
        };
        let master = master.map_or_else(|| "-".to_string(), |master| node_name(status.cluster, master));
        let last_contact = if is_me { 0 } else { status.wall.0.saturating_sub(node.silent_ms) };
        let link = if node.connected || is_me { "connected" } else { "disconnected" };
        let (name, epoch) = (node_name(status.cluster, node.id), status.epoch);
        format!("{name} {host}:{port}@{bus_port} {flags} {master} 0 {last_contact} {epoch} {link}")
    }

    /// The master that `node` is shown to replicate. With a single master, all other nodes are replicas,
    /// because clients also add up the replies of masters that have no slots.
    fn followed_by(&self, node: &NodeStatus) -> Option<NodeId> {
        self.only_master.map(|master| master.id).filter(|master| *master != node.id)
    }

    /// The master of a shard's slots. Clients fail on slots without a master, so during an election a node
    /// with a replica stands in for the leader.
    fn master_of(&self, shard: &GroupStatus) -> Option<&'a NodeStatus> {
        let rank = |node: &&NodeStatus| (shard.leader != Some(node.id), stand_in_rank(self.status, node));
        self.only_master.or_else(|| self.holders(shard).into_iter().min_by_key(rank))
    }

    /// The nodes that follow the master in a shard's list.
    fn replicas_of(&self, shard: &GroupStatus) -> impl Iterator<Item = &'a NodeStatus> {
        self.holders(shard).into_iter().filter(|node| self.lists_replicas && self.followed_by(node).is_some())
    }

    /// The nodes with a replica of the shard: the leader if known, then voters, then learners.
    fn holders(&self, shard: &GroupStatus) -> Vec<&'a NodeStatus> {
        let mut replicas: Vec<_> = shard.replicas.iter().collect();
        replicas.sort_by_key(|replica| (Some(replica.id.node) != shard.leader, !replica.voter, replica.id));
        let mut nodes =
            Vec::from_iter(replicas.into_iter().filter_map(|replica| self.status.node(replica.id.node)));
        nodes.dedup_by_key(|node| node.id);
        nodes
    }
}

/// The only master for the clients on one host: if possible, a serving node that leads a shard. Rendezvous
/// hashing spreads the hosts over such nodes, and moves a host only when its own master drops out or a new
/// node wins the host.
fn master_for<'a>(status: &'a Status, client_host: &str) -> Option<&'a NodeStatus> {
    let leaders = OrdSet::from_iter(shards(status).filter_map(|shard| shard.leader));
    let host = fnv1a(0, client_host.as_bytes());
    status.nodes.iter().min_by_key(|node| {
        let as_stand_in = (!leaders.contains(&node.id)).then(|| stand_in_rank(status, node));
        (node.not_serving, as_stand_in, Rng::new(host.wrapping_add(node.id.0.into())).next_u64())
    })
}

/// Orders the nodes that could stand in for a leader. This node comes last, because it may be the node that
/// is cut off.
fn stand_in_rank(status: &Status, node: &NodeStatus) -> (bool, bool, bool) {
    (node.not_serving, !node.connected, node.id == status.me)
}

/// A replica's log position, or 0 if unknown. The leader knows all positions; other nodes know only their
/// own.
fn offset_of(shard: &GroupStatus, me: NodeId, node: NodeId) -> u64 {
    let local = shard.local.filter(|_| node == me).map(|local| local.applied);
    let durable =
        shard.replicas.iter().find(|replica| replica.id.node == node).and_then(|replica| replica.durable);
    local.or(durable).map_or(0, |index| index.0)
}

/// Merges adjacent ranges of a sorted list.
fn merge_adjacent(ranges: Vec<(u16, u16)>) -> Vec<(u16, u16)> {
    let mut joined: Vec<(u16, u16)> = Vec::new();
    for (first, last) in ranges {
        match joined.last_mut() {
            Some(before) if before.1.checked_add(1) == Some(first) => before.1 = last,
            _ => joined.push((first, last)),
        }
    }
    joined
}
