//! The replies of `SIHAI GATHER`: what every node reports on one topic, as JSON. The console deserializes
//! them.
//!
//! Names are stable, as in [`crate::json`]: fields are added, never renamed.

use catalog::balance::{self, Decision};
use env::events::NodeEvent;
use serde::{Deserialize, Serialize};

/// The time between two samples. Samples end at multiples of this interval on the wall clock, so that the
/// samples of different nodes line up.
pub const SAMPLE_INTERVAL_MS: u64 = 5_000;
/// How many samples a node keeps: one hour.
pub const SAMPLES_MAX: usize = 720;
/// How many events a node keeps.
pub const EVENTS_MAX: usize = 2_000;
/// The number of equal slot ranges for which traffic is counted.
pub const SLOT_RANGES: usize = 64;

/// The reports of all nodes on one topic.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Gathered<T> {
    /// The node that gathered the reports.
    pub node: u32,
    /// The reports, by node id. A node that gave no report is missing.
    pub reports: Vec<NodeReport<T>>,
}

/// One node's report.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct NodeReport<T> {
    /// The reporting node.
    pub node: u32,
    /// 0 if the node has just replied. Otherwise the age of the node's last report (topic `STATUS` only).
    pub age_ms: u64,
    /// The report.
    pub report: T,
}

/// Topic `HISTORY`: a node's recent past, oldest first.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct History {
    /// Measurements at regular intervals.
    pub samples: Vec<Sample>,
    /// Notable changes.
    pub events: Vec<Event>,
}

/// A latency distribution: for each non-empty bucket, its upper bound in microseconds (a power of two) and
/// its count. The lower bound is half the upper bound.
pub type Buckets = Vec<(u64, u64)>;

/// A node's measurements during one interval.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Sample {
    /// The end of the interval, in Unix milliseconds.
    pub at_ms: u64,
    /// Commands of this node's clients, without `SIHAI GATHER`.
    pub commands: u64,
    /// Error replies.
    pub errors: u64,
    /// Command latency, without blocking and administrative commands.
    pub latency: Buckets,
    /// The latency of WAL writes with their fsync.
    pub fsync: Buckets,
    /// Elections won.
    pub elections: u64,
    /// Resident memory of the process.
    pub memory_bytes: u64,
    /// The size of the WAL.
    pub log_bytes: u64,
    /// Free space on the data directory's file system.
    pub disk_free_bytes: u64,
    /// Key accesses of this node's clients in consistent databases, for each of the [`SLOT_RANGES`]; empty if
    /// there were none.
    pub slots: Vec<u64>,
}

/// A notable change, as one node saw it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    /// When the event happened, in Unix milliseconds.
    pub at_ms: u64,
    /// The kind of event, with its details.
    #[serde(flatten)]
    pub kind: EventKind,
}

/// The kinds of events.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "kind", rename_all = "snake_case")]
pub enum EventKind {
    /// The reporting node has started.
    Started,
    /// The reporting node has become the leader of a group.
    Elected {
        /// The group; 0 is the meta group.
        group: u32,
        /// The new term.
        term: u64,
    },
    /// A node has become a member.
    Joined {
        /// The new member.
        member: u32,
    },
    /// A member was removed.
    Removed {
        /// The former member.
        member: u32,
    },
    /// The reporting node has lost contact with a peer.
    LinkDown {
        /// The peer.
        peer: u32,
    },
    /// The reporting node has regained contact with a peer.
    LinkUp {
        /// The peer.
        peer: u32,
    },
    /// The reporting node's replica of a group was filled or repaired from another node's snapshot.
    SnapshotInstalled {
        /// The group.
        group: u32,
    },
    /// The reporting node has split a shard that it leads.
    Split {
        /// The shard.
        group: u32,
    },
    /// The reporting node's balancer has decided to split a shard.
    SplitDecided {
        /// The shard.
        group: u32,
        /// The reason for the split.
        reason: Reason,
    },
    /// The reporting node's balancer, or a client of that node, has begun to move a shard's replica or
    /// leadership.
    Moved {
        /// The shard.
        group: u32,
        /// The node that gives up the replica or the leadership.
        from: u32,
        /// The node that gets the replica or the leadership.
        to: u32,
        /// Whether only the leadership moves.
        leadership: bool,
        /// The reason for the move.
        reason: Reason,
    },
    /// Anti-entropy has repaired the reporting node's available databases.
    Repaired,
    /// A shard that the reporting node leads has begun to recover a transaction whose coordinator was silent.
    TransactionRecovery {
        /// The shard.
        group: u32,
    },
    /// A kind that a later release has added.
    #[serde(other)]
    Unknown,
}

/// Why a shard is split or moved; see [`balance::Reason`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[expect(missing_docs, reason = "the balancer's reasons say what they mean")]
pub enum Reason {
    TooLarge,
    FewShards,
    Memory,
    Saturated,
    UnevenData,
    UnevenLoad,
    LeaderZone,
    Distance,
    LeaderPlacement,
    Operator,
    #[serde(other)]
    Unknown,
}

impl From<balance::Reason> for Reason {
    fn from(reason: balance::Reason) -> Self {
        match reason {
            balance::Reason::TooLarge => Self::TooLarge,
            balance::Reason::FewShards => Self::FewShards,
            balance::Reason::Memory => Self::Memory,
            balance::Reason::Saturated => Self::Saturated,
            balance::Reason::UnevenData => Self::UnevenData,
            balance::Reason::UnevenLoad => Self::UnevenLoad,
            balance::Reason::LeaderZone => Self::LeaderZone,
            balance::Reason::Distance => Self::Distance,
            balance::Reason::LeaderPlacement => Self::LeaderPlacement,
            balance::Reason::Operator => Self::Operator,
        }
    }
}

impl From<NodeEvent> for EventKind {
    fn from(event: NodeEvent) -> Self {
        match event {
            NodeEvent::Elected(group, term) => Self::Elected { group: group.0, term: term.0 },
            NodeEvent::SnapshotInstalled(group) => Self::SnapshotInstalled { group: group.0 },
            NodeEvent::Repaired => Self::Repaired,
            NodeEvent::Decided(Decision::TakeOver | Decision::SpreadLeaders | Decision::RegroupLeaders) => {
                Self::Unknown
            }
            NodeEvent::Decided(Decision::Split(shard, _, reason)) => {
                Self::SplitDecided { group: shard.0, reason: reason.into() }
            }
            NodeEvent::Decided(
                decision @ (Decision::MoveReplica(step, reason) | Decision::MoveLeader(step, reason)),
            ) => Self::Moved {
                group: step.shard.0,
                from: step.from.0,
                to: step.to.0,
                leadership: matches!(decision, Decision::MoveLeader(..)),
                reason: reason.into(),
            },
            NodeEvent::Split(group) => Self::Split { group: group.0 },
            NodeEvent::TransactionRecovery(group) => Self::TransactionRecovery { group: group.0 },
        }
    }
}

/// Topic `TRANSACTIONS`: one cross-shard transaction in flight, as one node sees it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Transaction {
    /// The transaction's id, the same on all nodes.
    pub id: String,
    /// The node that coordinates the transaction.
    pub coordinator: u32,
    /// All shards of the transaction.
    pub shards: Vec<u32>,
    /// `None` if the reporting node is the coordinator. Otherwise a shard that the node leads, in which the
    /// transaction is prepared and holds its locks.
    pub prepared_in: Option<u32>,
    /// How long the transaction has been in that state, if known.
    pub age_ms: Option<u64>,
}

/// Topic `SLOWLOG`: one entry of a node's slow log.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct SlowCommand {
    /// When the command ended, in Unix seconds.
    pub at_s: u64,
    /// The command's duration.
    pub took_us: u64,
    /// The command's arguments, truncated as in SLOWLOG. Bytes that aren't UTF-8 are escaped as `\xNN`.
    pub args: Vec<String>,
    /// The client's address.
    pub address: String,
    /// The client's name.
    pub name: String,
}

/// Topic `CLIENTS`: a node's clients.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Clients {
    /// The number of connected clients.
    pub count: u64,
    /// The most recently active clients.
    pub clients: Vec<Client>,
}

/// One client connection.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Client {
    /// The client's id on its node.
    pub id: u64,
    /// The client's address.
    pub address: String,
    /// The client's name (CLIENT SETNAME).
    pub name: String,
    /// The client's ACL user.
    pub user: String,
    /// The client's library (CLIENT SETINFO).
    pub library: String,
    /// The selected database.
    pub database: u32,
    /// The time since the client connected.
    pub age_s: u64,
    /// The time since the client's last command.
    pub idle_s: u64,
    /// The name of the client's last command.
    pub command: String,
}

/// One node's report as JSON.
pub fn to_json(report: &impl Serialize) -> String {
    serde_json::to_string(report).expect("every key of a report is a string")
}

/// The JSON of a [`Gathered`] by `node`, from reports that are JSON already.
pub fn splice<'a>(node: u32, reports: impl Iterator<Item = NodeReport<&'a [u8]>>) -> Vec<u8> {
    let mut json = format!("{{\"node\":{node},\"reports\":[").into_bytes();
    for (position, NodeReport { node, age_ms, report }) in reports.enumerate() {
        let comma = if position == 0 { "" } else { "," };
        json.extend(format!("{comma}{{\"node\":{node},\"age_ms\":{age_ms},\"report\":").bytes());
        json.extend_from_slice(report);
        json.push(b'}');
    }
    json.extend_from_slice(b"]}");
    json
}
