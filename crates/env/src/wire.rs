//! Messages between nodes. A frame holds one or more messages; the driver does the framing and checksums.
//!
//! The encoding is specified in `docs/formats/wire.md` and pinned by golden tests. An undecodable
//! message is logged and dropped with the rest of its frame; senders that need a reply retry.

use crate::faults::Fault;
use crate::peer::Health;
use crate::trace::propagation::SpanId;
use crate::trace::record::TraceEvent;
use base::meter::Allowance;
use base::{GroupId, Index, NodeId, ReplicaId, SessionId, Term, Time};
use broadcast::{BroadcastRequest, BroadcastResponse, BroadcastSerial};
use bytes::Bytes;
use catalog::member::{Addresses, PeerAddress};
use gather::GatherRequest;
use page::{PageId, PageRequest, PageResult};
use run::{RunReply, RunRequest};
use snapshot_lease::{SnapshotLeaseGrant, SnapshotLeaseRequest};
use wait::WaitMessage;

pub mod backup;
pub mod broadcast;
mod codec;
pub mod digests;
pub mod distance;
pub mod gather;
pub mod heartbeats;
pub mod indexes;
pub mod load;
pub mod page;
pub mod reads;
pub mod relay;
pub mod run;
pub mod snapshot_lease;
pub mod split;
#[cfg(test)]
mod tests;
pub mod usage;
pub mod values;
pub mod wait;

/// The longest reply that one node forwards to another: `reply-bytes-max`.
pub const REPLY_BYTES_MAX: usize = 1 << 30;

/// A message from one node to another.
#[derive(Clone, Debug, PartialEq)]
pub enum PeerMessage {
    /// A Raft message for one group.
    Raft {
        /// The group.
        group: GroupId,
        /// The message.
        message: raft::Message,
    },
    /// The Raft heartbeats of several groups, or their replies.
    RaftHeartbeats(heartbeats::RaftHeartbeats),
    /// A step of a read at a follower, or of a delegated read.
    Read(reads::ReadMessage),
    /// A step in the repair of a cold value.
    Value(values::ValueMessage),
    /// Sent to every member at every heartbeat interval.
    Heartbeat(Heartbeat),
    /// A request that a gateway forwards to a group's leader.
    Request(ForwardRequest),
    /// The reply to a forwarded request.
    Reply(ForwardReply),
    /// Requests a snapshot chunk.
    ChunkRequest(ChunkId),
    /// A snapshot chunk.
    Chunk {
        /// The chunk's id.
        id: ChunkId,
        /// The chunk's bytes; `None` if the sender doesn't have the snapshot any more.
        bytes: Option<Bytes>,
    },
    /// The receiver's replica was removed from the group: a committed configuration excludes it.
    Removed {
        /// The group.
        group: GroupId,
        /// The removed replica.
        replica: ReplicaId,
    },
    /// Asks a group's leader whether a replica that the catalog has dropped is still a member. Answered by
    /// [`PeerMessage::Removed`] if the replica isn't a member.
    CheckMembership {
        /// The group.
        group: GroupId,
        /// The asking replica.
        replica: ReplicaId,
    },
    /// Registers and renews a gateway's blocked commands with a group's leader.
    Waits {
        /// The group.
        group: GroupId,
        /// The gateway's session.
        session: SessionId,
        /// The message.
        message: WaitMessage,
    },
    /// Unregisters a blocked command.
    CancelWait {
        /// The group.
        group: GroupId,
        /// The gateway's session.
        session: SessionId,
        /// The command's id within the session.
        id: u64,
    },
    /// A woken command has found nothing and keeps waiting.
    WaitRetried {
        /// The group.
        group: GroupId,
        /// The gateway's session.
        session: SessionId,
        /// The command's id within the session.
        id: u64,
    },
    /// A request or notification to all other nodes.
    Broadcast {
        /// The message's position in the sender's stream; `None` for a query.
        serial: Option<BroadcastSerial>,
        /// The request id; 0 if no reply is wanted.
        id: u64,
        /// The request.
        request: BroadcastRequest,
    },
    /// The reply to a broadcast.
    BroadcastReply {
        /// The request id.
        id: u64,
        /// The response.
        response: BroadcastResponse,
    },
    /// A leader tells a gateway that a blocked command may retry.
    Wakeup {
        /// The gateway's session.
        session: SessionId,
        /// The command's id within the session.
        id: u64,
    },
    /// A two-phase commit request or reply.
    Txn(TxnMessage),
    /// Asks the receiver to trace the request that follows.
    TraceStart {
        /// The group of the request.
        group: GroupId,
        /// The request's span.
        span: SpanId,
    },
    /// The events recorded for a span, sent just before the reply.
    TraceEvents {
        /// The group of the request.
        group: GroupId,
        /// The request's span.
        span: SpanId,
        /// The events, in order.
        events: Vec<TraceEvent>,
    },
    /// Asks a group's leader to run a map-reduce function on a page of its keys.
    PageRequest(PageRequest),
    /// The result for a page.
    PageReply {
        /// The page.
        name: PageId,
        /// The function's result, or the reason why there is none.
        outcome: PageResult,
    },
    /// Asks a shard's leader to execute scripts or cross-shard commands.
    RunRequest(RunRequest),
    /// The reply to a `RunRequest`.
    RunReply(RunReply),
    /// Gossip for available databases.
    Gossip(gossip::Message),
    /// Subscribes the sender's replicas, for one second, to immediate commit notifications from the groups
    /// that the receiver leads.
    WantCommitNotify,
    /// Follows a heartbeat: the smallest quorum size among the groups that the sender leads.
    Majority(u32),
    /// The sender's addresses. Sent if the catalog has different addresses, or if the receiver doesn't seem
    /// to know the sender's addresses.
    AddressChanged(Addresses),
    /// The address at which the sender reaches a member that the receiver doesn't reach.
    Located(PeerAddress),
    /// Follows a heartbeat: the sender's disk is full, or its memory is limited.
    Health(Health),
    /// The memory that one request may use on the sender. A node with a memory cap sends this message after
    /// each heartbeat.
    Allowance(Allowance),
    /// Requests a snapshot lease: the sender is exporting an RDB file and has no replica of this shard.
    LeaseSnapshot(SnapshotLeaseRequest),
    /// Grants a snapshot lease.
    SnapshotLeased(SnapshotLeaseRequest, SnapshotLeaseGrant),
    /// Measures the round-trip time. Carries the sender's monotonic clock.
    Ping(Time),
    /// The reply to a ping, with its time.
    Pong(Time),
    /// Follows each heartbeat of a node that clients should avoid: it is starting, cut off or draining.
    NotServing,
    /// Follows each heartbeat to a removed node that is readmitted for a handover. The removed node may have
    /// restarted since the handshake that told it of its removal.
    MemberRemoved,
    /// Follows a heartbeat: the sender's faults.
    Faults(Vec<Fault>),
    /// A replica's digests, for the node that compares them.
    Digests(digests::Digests),
    /// A forwarded read has seen its keys, and its reply will take long.
    ReadStarted {
        /// The group.
        group: GroupId,
        /// The gateway's session.
        session: SessionId,
        /// The request's id.
        id: u64,
    },
    /// The sender's memory use.
    Memory(Box<usage::MemoryReport>),
    /// Asks for a replica's search indexes.
    IndexProbe(indexes::IndexProbe),
    /// The reply to an `IndexProbe`.
    BuiltIndexes(indexes::BuiltIndexes),
    /// Asks for a part of a search in a transaction.
    PinQuestion(indexes::PinQuestion),
    /// The reply to a `PinQuestion`.
    PinAnswer(indexes::PinAnswer),
    /// How far the sender is from the other members.
    Distances(Vec<distance::Distance>),
    /// The sender's load, for the balancer.
    Load(Box<load::Load>),
    /// The keys of available databases that the sender's clients have read, for eviction.
    Accesses(Vec<keyspace::usage::Access>),
    /// A step in the resending of published messages.
    Relay(Box<relay::RelayMessage>),
    /// Follows a heartbeat: the sender's `--sentinel-port`.
    SentinelPort(u16),
    /// A step of a split.
    Split(split::SplitMessage),
    /// A step of a backup.
    Backup(Box<backup::BackupMessage>),
    /// Requests a report, for `SIHAI GATHER`.
    Gather(GatherRequest),
    /// Asks for a CLIENT LIST or CLIENT KILL. The answer is a `GatherReply`.
    ClientCommand {
        /// Identifies the request.
        request: GatherRequest,
        /// The command.
        args: Vec<Bytes>,
    },
    /// A report.
    GatherReply {
        /// The request.
        request: GatherRequest,
        /// The report, as JSON.
        report: Bytes,
    },
}

impl From<reads::ReadMessage> for PeerMessage {
    fn from(message: reads::ReadMessage) -> Self {
        Self::Read(message)
    }
}

/// A group that a node leads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Leadership {
    /// The group.
    pub group: GroupId,
    /// The leader's term.
    pub term: Term,
}

/// One request in a gateway's forwarding session with a group. Requests are ordered; the leader rejects gaps.
#[derive(Clone, Debug, PartialEq)]
pub struct ForwardRequest {
    /// The group.
    pub group: GroupId,
    /// The gateway's session.
    pub session: SessionId,
    /// The request's id within the session.
    pub id: u64,
    /// The lowest write sequence that the gateway still awaits a reply for.
    pub watermark: u64,
    /// The id of the client's previous request. If a lock rejects the previous request, the leader rejects
    /// this request too, so that the gateway can repeat both in order.
    pub follows: Option<u64>,
    /// How a read is confirmed. A write has `ByLeader`.
    pub confirmation: crate::request::Confirmation,
    /// The write or read.
    pub body: ForwardOp,
}

/// The body of a forwarded request.
#[derive(Clone, Debug, PartialEq)]
pub enum ForwardOp {
    /// A write, deduplicated by its sequence.
    Write {
        /// The write's position among the session's writes to this group, from 1.
        sequence: u64,
        /// Whether the write was sent before. The earlier copy may still be in flight to a node that leads
        /// again later.
        is_retry: bool,
        /// An encoded operation.
        op: Bytes,
    },
    /// A read that sees the session's earlier writes.
    Read {
        /// The sequence of the last write before the read; 0 if none.
        after: u64,
        /// Whether the read was sent before. Later writes may then have been applied; the gateway ensures
        /// that none of them is from the same client.
        is_retry: bool,
        /// Whether the read may overtake the writes that the gateway still awaits, because none of them is
        /// from the read's client.
        is_independent: bool,
        /// An encoded query.
        query: Bytes,
    },
}

/// The reply to a [`ForwardRequest`].
#[derive(Clone, Debug, PartialEq)]
pub struct ForwardReply {
    /// The group.
    pub group: GroupId,
    /// The gateway's session.
    pub session: SessionId,
    /// The request's id.
    pub id: u64,
    /// The result.
    pub result: ForwardResult,
}

/// The result of a forwarded request.
#[derive(Clone, Debug, PartialEq)]
pub enum ForwardResult {
    /// Executed; carries the reply for the client.
    Done(Bytes),
    /// Not executed: this node doesn't lead the group. Carries a leader hint.
    NotLeader(Option<NodeId>),
    /// Not executed: an earlier request is missing. The gateway must resend from its first unanswered
    /// request.
    OutOfOrder,
    /// Not executed, and never will be; carries the error for the client.
    Rejected(Bytes),
    /// May have been executed, but the outcome has been discarded.
    Unknown,
}

/// Identifies a snapshot chunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ChunkId {
    /// The group.
    pub group: GroupId,
    /// The last entry in the snapshot.
    pub index: Index,
    /// The term of the last entry in the snapshot.
    pub term: Term,
    /// The chunk's number, from 0.
    pub number: u32,
}

/// A node-level heartbeat.
#[derive(Clone, Debug, PartialEq)]
pub struct Heartbeat {
    /// The sender's wall clock, in milliseconds.
    pub wall_ms: u64,
    /// The highest cluster version that the sender supports.
    pub version: u32,
    /// Whether the sender would accept a leadership transfer: its clock and disk are healthy, and it isn't
    /// shutting down.
    pub can_lead: bool,
    /// The groups that the sender leads, so that gateways without a replica know where to forward.
    pub leads: Vec<Leadership>,
    /// Whether the sender knows that it was removed from the cluster.
    pub removed: bool,
    /// The members that the sender is in contact with.
    pub active_peers: Vec<NodeId>,
}

/// A two-phase commit message with its recipient.
#[derive(Clone, Debug, PartialEq)]
pub enum TxnMessage {
    /// A request to a shard's leader.
    Request {
        /// The shard.
        to: GroupId,
        /// The request.
        request: twophase::Request,
    },
    /// A reply to the requester.
    Reply {
        /// The requester.
        to: twophase::Requester,
        /// The reply.
        reply: twophase::Reply,
    },
}
