//! The CLUSTER command in Redis 7.2's formats. `map` decides which nodes a client sees as masters and
//! replicas.
//!
//! No client is ever redirected with MOVED, so a stale reply only costs a forwarding hop.

use crate::format::{node_name, shards};
use crate::model::Status;
use base::{NodeId, Slot, slot_of};
use resp::Writer;

mod map;

pub use map::ClusterMap;

/// A parsed CLUSTER subcommand.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClusterCommand {
    /// Slot ranges with their nodes.
    Slots,
    /// The slot ranges by shard, with the nodes' roles and health.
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
    pub fn write_reply(&self, map: &ClusterMap<'_>, reply: &mut Writer<'_>) -> bool {
        let status = map.status;
        match self {
            Self::Slots => map.write_slots(reply),
            Self::Shards => map.write_shards(reply),
            Self::Nodes => reply.verbatim(*b"txt", map.nodes().as_bytes()),
            Self::Info => reply.verbatim(*b"txt", info(status, map.master_count()).as_bytes()),
            Self::MyId => reply.text(&node_name(status.cluster, status.me)),
            // All nodes have one shard id, because any two share a group or may do so later.
            Self::MyShardId => reply.text(&node_name(status.cluster, NodeId::NONE)),
            Self::KeySlot(slot) => reply.integer(i64::from(slot.number())),
            Self::Help => help(reply),
            Self::Links => links(status, reply),
            Self::Replicas(node) => {
                reply_if_known(status, node, reply, |id, reply| map.write_replicas(id, reply))
            }
            // Leader failure is detected per shard, by Raft's election timeout.
            Self::FailureReports(node) => reply_if_known(status, node, reply, |_, reply| reply.integer(0)),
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

fn info(status: &Status, masters: usize) -> String {
    let count = |led: bool| -> u32 {
        let chosen = shards(status).filter(|shard| shard.leader.is_some() == led);
        chosen.flat_map(|shard| &shard.slots).map(|(first, last)| u32::from(last - first) + 1).sum()
    };
    let (served, unserved) = (count(true), count(false));
    let fields = [
        ("cluster_state", if unserved == 0 { "ok".to_string() } else { "fail".to_string() }),
        ("cluster_slots_assigned", (served + unserved).to_string()),
        ("cluster_slots_ok", served.to_string()),
        ("cluster_slots_pfail", "0".to_string()),
        ("cluster_slots_fail", unserved.to_string()),
        ("cluster_known_nodes", status.nodes.len().to_string()),
        ("cluster_size", masters.to_string()),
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

fn reply_if_known(
    status: &Status,
    name: &str,
    reply: &mut Writer<'_>,
    answer: impl FnOnce(NodeId, &mut Writer<'_>),
) {
    if let Some(node) =
        status.nodes.iter().find(|node| node_name(status.cluster, node.id).eq_ignore_ascii_case(name))
    {
        answer(node.id, reply);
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
        "    Return the lines of CLUSTER NODES for the replicas of that master.",
        "MYID",
        "    Return the node's name.",
        "MYSHARDID",
        "    Return the shard id, which is the same for all nodes.",
        "NODES",
        "    Return one line for each node, with its role and its slots.",
        "SHARDS",
        "    Return the shards with their slots, nodes and roles.",
        "SLOTS",
        "    Return the ranges of slots, each with its master and then its replicas.",
        "HELP",
        "    Print this help.",
    ];
    reply.array(LINES.len());
    LINES.iter().for_each(|line| reply.simple(line));
}
