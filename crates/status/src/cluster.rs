//! The CLUSTER command in Redis 7.2's formats, so that cluster clients route to the leaders by themselves.
//!
//! A Redis shard (a master with its replicas) corresponds to a group here, and a node takes part in many: as
//! master where it leads, and as replica elsewhere. Every node gives the same reply, as far as it knows. No
//! client is ever redirected with MOVED, so a stale reply only costs a forwarding hop.

use crate::format::{node_name, shards, split_address};
use crate::model::{GroupStatus, NodeStatus, Status};
use base::{NodeId, Slot, slot_of};
use catalog::settings::failover::ClusterEmulation;
use resp::Writer;
use std::fmt::Write;

/// A parsed CLUSTER subcommand.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClusterCommand {
    /// Slot ranges with their nodes.
    Slots,
    /// The same by shard, with roles and health.
    Shards,
    /// One line per node.
    Nodes,
    /// Whether all slots are served.
    Info,
    /// This node's id.
    MyId,
    /// The shard id, which is the same for all nodes.
    MyShardId,
    /// The slot of a key.
    KeySlot(Slot),
    /// The number of keys in a slot; the caller counts them.
    CountKeysInSlot(Slot),
    /// Keys of a slot; the caller collects them.
    GetKeysInSlot {
        /// The slot.
        slot: Slot,
        /// The maximum number of keys.
        count: u64,
    },
    /// The connected nodes.
    Links,
    /// The replicas of the node with this id.
    Replicas(String),
    /// The number of failure reports for a node.
    FailureReports(String),
    /// The help text.
    Help,
}

impl ClusterCommand {
    /// Parses the arguments after CLUSTER. The error is the text of the error reply.
    pub fn parse<A: AsRef<[u8]>>(arguments: &[A]) -> Result<Self, String> {
        let Some((name, rest)) = arguments.split_first() else {
            return Err("ERR wrong number of arguments for 'cluster' command".to_string());
        };
        let name = String::from_utf8_lossy(name.as_ref()).into_owned();
        let rest: Vec<&[u8]> = rest.iter().map(AsRef::as_ref).collect();
        let lower = name.to_ascii_lowercase();
        Ok(match (lower.as_str(), rest.as_slice()) {
            ("slots", []) => Self::Slots,
            ("shards", []) => Self::Shards,
            ("nodes", []) => Self::Nodes,
            ("info", []) => Self::Info,
            ("myid", []) => Self::MyId,
            ("myshardid", []) => Self::MyShardId,
            ("links", []) => Self::Links,
            ("replicas" | "slaves", [node]) => Self::Replicas(String::from_utf8_lossy(node).into_owned()),
            ("count-failure-reports", [node]) => {
                Self::FailureReports(String::from_utf8_lossy(node).into_owned())
            }
            (
                "addslots" | "addslotsrange" | "bumpepoch" | "delslots" | "delslotsrange" | "failover"
                | "flushslots" | "forget" | "meet" | "replicate" | "reset" | "saveconfig"
                | "set-config-epoch" | "setslot",
                _,
            ) => {
                return Err("ERR nodes, slots and copies find their places by themselves: a node comes by \
                    'sihai serve --join HOST:PEERPORT', stops by SHUTDOWN, and leaves for good by SIHAI REMOVE NODE <id>"
                    .to_string());
            }
            ("help", []) => Self::Help,
            ("keyslot", [key]) => Self::KeySlot(slot_of(key)),
            ("countkeysinslot", [slot]) => {
                Self::CountKeysInSlot(valid_slot(integer(slot)?).ok_or("ERR Invalid slot")?)
            }
            ("getkeysinslot", [slot, count]) => {
                let (slot, count) = (valid_slot(integer(slot)?), u64::try_from(integer(count)?));
                let (Some(slot), Ok(count)) = (slot, count) else {
                    return Err("ERR Invalid slot or number of keys".to_string());
                };
                Self::GetKeysInSlot { slot, count }
            }
            (
                known @ ("slots" | "shards" | "nodes" | "info" | "myid" | "myshardid" | "help" | "keyslot"
                | "countkeysinslot" | "getkeysinslot"),
                _,
            ) => return Err(format!("ERR wrong number of arguments for 'cluster|{known}' command")),
            _ => {
                let shown: String = name.chars().take(128).collect();
                return Err(format!("ERR unknown subcommand '{shown}'. Try CLUSTER HELP."));
            }
        })
    }

    /// Writes the reply. Returns false for the subcommands that need a slot's keys.
    pub fn write_reply(&self, status: &Status, reply: &mut Writer<'_>) -> bool {
        match self {
            Self::Slots => slots(status, reply),
            Self::Shards => shards_with_roles(status, reply),
            Self::Nodes => reply.verbatim(*b"txt", nodes(status).as_bytes()),
            Self::Info => reply.verbatim(*b"txt", info(status).as_bytes()),
            Self::MyId => reply.text(&node_name(status.cluster, status.me)),
            // All nodes have one shard id, because any two share a group or may do so later.
            Self::MyShardId => reply.text(&node_name(status.cluster, NodeId::NONE)),
            Self::KeySlot(slot) => reply.integer(i64::from(slot.number())),
            Self::Help => help(reply),
            Self::Links => links(status, reply),
            // Every node accepts writes, and replicas belong to shards: CLUSTER SHARDS lists them.
            Self::Replicas(node) => reply_if_known(status, node, reply, |reply| reply.array(0)),
            // Leader failure is detected per shard, by Raft's election timeout.
            Self::FailureReports(node) => reply_if_known(status, node, reply, |reply| reply.integer(0)),
            Self::CountKeysInSlot(_) | Self::GetKeysInSlot { .. } => return false,
        }
        true
    }
}

fn integer(argument: &[u8]) -> Result<i64, String> {
    let number = std::str::from_utf8(argument).ok().and_then(|text| text.parse().ok());
    number.ok_or_else(|| "ERR value is not an integer or out of range".to_string())
}

fn valid_slot(number: i64) -> Option<Slot> {
    u16::try_from(number).ok().and_then(Slot::new)
}

/// The nodes with a replica of the shard: the leader if known, then voters, then learners.
fn serving<'a>(status: &'a Status, shard: &GroupStatus) -> Vec<&'a NodeStatus> {
    let mut replicas: Vec<_> = shard.replicas.iter().collect();
    replicas.sort_by_key(|replica| (Some(replica.id.node) != shard.leader, !replica.voter, replica.id));

    let mut serving: Vec<&NodeStatus> =
        replicas.into_iter().filter_map(|replica| status.node(replica.id.node)).collect();
    serving.dedup_by_key(|node| node.id);
    if status.emulation == ClusterEmulation::Yes {
        // Clients give each address one role, and would leave a replica out of their sums over the masters.
        serving.sort_by_key(|node| Some(node.id) != shard.leader && node.not_serving);
        serving.truncate(1);
    }
    serving
}

fn slots(status: &Status, reply: &mut Writer<'_>) {
    let mut ranges: Vec<_> =
        shards(status).flat_map(|shard| shard.slots.iter().map(move |range| (*range, shard))).collect();
    ranges.sort_by_key(|(range, _)| *range);
    reply.array(ranges.len());
    for ((first, last), shard) in ranges {
        let mut serving = serving(status, shard);
        // Clients connect to every node that is listed, and some fail if they can't.
        if serving.iter().any(|node| !node.not_serving) {
            serving.retain(|node| !node.not_serving);
        }
        reply.array(2 + serving.len());
        reply.integer(i64::from(first));
        reply.integer(i64::from(last));
        for node in serving {
            let (host, port) = split_address(&node.addresses.client);
            reply.array(4);
            reply.text(host);
            reply.integer(i64::from(port));
            reply.text(&node_name(status.cluster, node.id));
            // No endpoints are known besides the preferred one.
            reply.map(0);
        }
    }
}

fn shards_with_roles(status: &Status, reply: &mut Writer<'_>) {
    reply.array(shards(status).count());
    for shard in shards(status) {
        reply.map(2);
        reply.text("slots");
        reply.array(2 * shard.slots.len());
        for (first, last) in &shard.slots {
            reply.integer(i64::from(*first));
            reply.integer(i64::from(*last));
        }
        reply.text("nodes");
        let serving = serving(status, shard);
        reply.array(serving.len());
        for node in serving {
            let (host, port) = split_address(&node.addresses.client);
            let leads = shard.leader == Some(node.id);
            reply.map(7);
            reply.text("id");
            reply.text(&node_name(status.cluster, node.id));
            reply.text("port");
            reply.integer(i64::from(port));
            reply.text("ip");
            reply.text(host);
            reply.text("endpoint");
            reply.text(host);
            reply.text("role");
            reply.text(if leads { "master" } else { "replica" });
            reply.text("replication-offset");
            reply.count(offset_of(shard, status.me, node.id));
            reply.text("health");
            reply.text(if node.connected { "online" } else { "failed" });
        }
    }
}

/// A replica's log position, or 0 if unknown. The leader knows all of them; other nodes only their own.
fn offset_of(shard: &GroupStatus, me: NodeId, node: NodeId) -> u64 {
    let local = shard.local.filter(|_| node == me).map(|local| local.applied);
    let durable =
        shard.replicas.iter().find(|replica| replica.id.node == node).and_then(|replica| replica.durable);
    local.or(durable).map_or(0, |index| index.0)
}

/// One line per node. All are masters, since all accept writes; each lists the slots that it leads.
fn nodes(status: &Status) -> String {
    // Clients fail on slots without a master, so one of the replicas stands in during an election.
    // This node comes last, since it may be the one that is cut off.
    let rank = |node: &&NodeStatus| (node.not_serving, !node.connected, node.id == status.me);
    let stand_in = |shard| serving(status, shard).into_iter().min_by_key(rank).map(|node| node.id);
    let masters: Vec<_> =
        shards(status).map(|shard| (shard.leader.or_else(|| stand_in(shard)), shard)).collect();
    let mut text = String::new();
    for node in &status.nodes {
        let me = node.id == status.me;
        let (host, port) = split_address(&node.addresses.client);
        let bus_port = split_address(&node.addresses.peer).1;
        let flags = match (me, node.connected) {
            (true, _) => "myself,master",
            (false, true) => "master",
            (false, false) => "master,fail?",
        };
        let last_contact = if me { 0 } else { status.wall.0.saturating_sub(node.silent_ms) };
        let link = if node.connected || me { "connected" } else { "disconnected" };
        // Writing to a String can't fail.
        let _ = write!(
            text,
            "{} {host}:{port}@{bus_port} {flags} - 0 {last_contact} {} {link}",
            node_name(status.cluster, node.id),
            status.epoch
        );
        let led = masters.iter().filter(|(master, _)| *master == Some(node.id));
        let mut ranges: Vec<_> = led.flat_map(|(_, shard)| shard.slots.iter().copied()).collect();
        ranges.sort_unstable();
        for (first, last) in merge_adjacent(ranges) {
            let _ = if first == last { write!(text, " {first}") } else { write!(text, " {first}-{last}") };
        }
        text.push('\n');
    }
    text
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

fn info(status: &Status) -> String {
    let count = |led: bool| -> u32 {
        let chosen = shards(status).filter(|shard| shard.leader.is_some() == led);
        chosen.flat_map(|shard| &shard.slots).map(|(first, last)| u32::from(last - first) + 1).sum()
    };
    let (served, unserved) = (count(true), count(false));
    let leaders =
        status.nodes.iter().filter(|node| shards(status).any(|shard| shard.leader == Some(node.id))).count();
    let fields = [
        ("cluster_state", if unserved == 0 { "ok".to_string() } else { "fail".to_string() }),
        ("cluster_slots_assigned", (served + unserved).to_string()),
        ("cluster_slots_ok", served.to_string()),
        ("cluster_slots_pfail", "0".to_string()),
        ("cluster_slots_fail", unserved.to_string()),
        ("cluster_known_nodes", status.nodes.len().to_string()),
        ("cluster_size", leaders.to_string()),
        ("cluster_current_epoch", status.epoch.to_string()),
        ("cluster_my_epoch", status.epoch.to_string()),
    ];
    fields.into_iter().map(|(name, value)| format!("{name}:{value}\r\n")).collect()
}

/// One bidirectional link per connected node.
fn links(status: &Status, reply: &mut Writer<'_>) {
    let others = || status.nodes.iter().filter(|node| node.connected && node.id != status.me);
    reply.array(others().count());
    for node in others() {
        reply.map(2);
        reply.text("direction");
        reply.text("to");
        reply.text("node");
        reply.text(&node_name(status.cluster, node.id));
    }
}

fn reply_if_known(status: &Status, name: &str, reply: &mut Writer<'_>, answer: impl FnOnce(&mut Writer<'_>)) {
    if status.nodes.iter().any(|node| node_name(status.cluster, node.id).eq_ignore_ascii_case(name)) {
        answer(reply);
    } else {
        reply.error(format!("ERR Unknown node {}", name.chars().take(128).collect::<String>()));
    }
}

fn help(reply: &mut Writer<'_>) {
    const LINES: [&str; 27] = [
        "CLUSTER <subcommand> [<arg> [value] [opt] ...]. Subcommands are:",
        "COUNTKEYSINSLOT <slot>",
        "    Return the number of keys in <slot>.",
        "GETKEYSINSLOT <slot> <count>",
        "    Return key names stored in <slot>, at most <count>.",
        "INFO",
        "    Return whether all slots are served.",
        "KEYSLOT <key>",
        "    Return the slot of <key>.",
        "COUNT-FAILURE-REPORTS <node-id>",
        "    Return 0: nodes don't vote on who has failed.",
        "LINKS",
        "    Return the nodes that this one has a link to.",
        "REPLICAS <node-id>",
        "    Return nothing: every node takes writes, and replicas belong to shards.",
        "MYID",
        "    Return the node's name.",
        "MYSHARDID",
        "    Return the shard id, which is the same for all nodes.",
        "NODES",
        "    Return one line for each node, with the slots that it leads.",
        "SHARDS",
        "    Return the shards with their slots, nodes and roles.",
        "SLOTS",
        "    Return the ranges of slots, each with its leader and then the other replicas.",
        "HELP",
        "    Print this help.",
    ];
    reply.array(LINES.len());
    LINES.iter().for_each(|line| reply.simple(line));
}
