//! The interface between a node and its driver: `Input`s in, `Effect`s out, and the `Config`.
//!
//! A node is sans-IO. Two drivers exist: `server` (real sockets, disks and clocks) and `simulator` (a seeded
//! simulation).

pub use crate::archive::{ArchiveAction, ArchiveError, ArchiveRequest, Extent, Object};
pub use crate::fatal::Fatal;
pub use crate::faults::{LOCAL_SET_ASIDE_PREFIX, set_aside_warning};
use crate::request::Waiter;
pub use crate::value_cache::ValueCache;
use base::{Duration, GroupId, Index, NodeId, UnixMillis};
use bytes::Bytes;
pub use catalog::member::{Addresses, JoinRequest, PeerAddress};
pub use config::{AdmissionLimits, Config, OutputLimit, OutputLimits, PipelineOrder, SizeLogLimits};
pub use search::task::Task as SearchTask;
pub use shard::bugs::Bugs;
use shard::scripting::ScriptTask;
pub use shard::state_machine::cold::task::ValueTask;
use shard::state_machine::fork::Fork;
use storage::{DiskCompletion, DiskRequest};

mod config;

/// Identifies a client connection. The driver never reuses an id within one incarnation of the node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ClientId(pub u64);

/// A shard's operation that would take too long on the thread that steps its node.
#[derive(Debug)]
pub struct LongOperation {
    /// The shard.
    pub group: GroupId,
    /// The operation, its data, and the recipient of its result.
    pub work: LongWork,
}

/// The kinds of [`LongOperation`].
#[derive(Debug)]
pub enum LongWork {
    /// A read on a fork of its keys.
    Read(Waiter, Box<Fork>),
    /// The first operation of the entry with this index.
    Write(Index, Box<Fork>),
    /// The digests that a node has asked for, under this id.
    Digests(NodeId, u64, Box<Fork>),
    /// A part of a search. No shard waits for the result.
    Search(Waiter, Box<search::task::Task>),
    /// The search work that answers another node's question about a pin, with that node and the question's
    /// id.
    Pin(NodeId, u64, Box<search::task::Task>),
    /// A read or write of cold values, under this id. The work mostly waits for the disk.
    Values(u64, Box<ValueTask>),
}

impl LongOperation {
    /// Does the work.
    pub fn run(&mut self) {
        match &mut self.work {
            LongWork::Read(_, fork) | LongWork::Write(_, fork) | LongWork::Digests(.., fork) => fork.run(),
            LongWork::Search(_, task) | LongWork::Pin(.., task) => task.run(),
            LongWork::Values(_, task) => task.run(),
        }
    }
}

impl LongWork {
    /// The effect that starts this work.
    pub fn into_effect(self, group: GroupId) -> Effect {
        Effect::LongOperation(Box::new(LongOperation { group, work: self }))
    }
}

/// An event that the driver feeds to a node.
#[derive(Debug)]
pub enum Input {
    /// A client has connected.
    Connected {
        /// The connection.
        client: ClientId,
        /// The remote address as `host:port`, for CLIENT LIST and log messages.
        address: String,
        /// Whether the client is on this machine. Protected mode rejects all others.
        loopback: bool,
        /// Whether the client has connected to the Sentinel port.
        is_sentinel: bool,
    },
    /// Bytes arrived from a client.
    Received {
        /// The connection.
        client: ClientId,
        /// The next bytes of the stream.
        bytes: Bytes,
    },
    /// Reports how much output is buffered in the driver because the client reads slowly.
    Backlog {
        /// The connection.
        client: ClientId,
        /// Bytes not yet taken by the socket.
        bytes: usize,
    },
    /// The client has half-closed its connection. [`Effect::Finish`] follows once its pending replies are
    /// sent.
    ReadClosed {
        /// The connection.
        client: ClientId,
    },
    /// The connection was closed or broke.
    Closed {
        /// The connection.
        client: ClientId,
    },
    /// A link to a member is up and authenticated. Earlier messages to the member may have been lost.
    PeerUp {
        /// The peer.
        node: NodeId,
    },
    /// The link to a member broke.
    PeerDown {
        /// The peer.
        node: NodeId,
    },
    /// Answers [`Effect::DrainLink`].
    LinkDrained {
        /// The peer.
        node: NodeId,
    },
    /// A member reports that this node was removed from the cluster and is not needed there any more.
    Removed {
        /// The reporting member.
        by: NodeId,
    },
    /// A removed member has connected, and was rejected.
    RemovedPeerCalled(NodeId),
    /// A member was found at a seed address (`--join`).
    Located(PeerAddress),
    /// The IP address that the cluster has for this node doesn't belong to this machine.
    AddressLost,
    /// A frame arrived from an authenticated member. An empty frame signals that the member is alive but
    /// busy: its engine is stalled, or a long frame is in transit in either direction.
    Peer {
        /// The sender.
        from: NodeId,
        /// The payload of the sender's [`Effect::Peer`].
        bytes: Bytes,
    },
    /// A node that knows the cluster secret asks to join. Answered by [`Effect::JoinReply`] with the same
    /// ticket. If no result is known in time there is no reply, and the joining node retries elsewhere.
    Join {
        /// The driver's id for the request.
        ticket: u64,
        /// The joining node's request.
        request: JoinRequest,
    },
    /// A disk request has completed.
    Disk(DiskCompletion),
    /// The task of an [`Effect::ScriptTask`] has finished.
    ScriptTaskDone(Box<ScriptTask>),
    /// An [`Effect::LongOperation`] has run.
    LongOperationDone(Box<LongOperation>),
    /// A reading of the wall clock, taken together with `now`. Given at the start, then at least once a
    /// second, and whenever the clock is seen to have jumped.
    WallClock(UnixMillis),
    /// The result of an [`Effect::Migrate`].
    Migrated {
        /// The migration.
        id: u64,
        /// The result.
        outcome: MigrateOutcome,
    },
    /// The result of an [`Effect::Archive`].
    Archived {
        /// The request's id.
        id: u64,
        /// The request's result, with the cause of a failure.
        result: Result<(), ArchiveError>,
    },
    /// System statistics that the driver samples periodically, for INFO.
    SystemStats(SystemStats),
    /// The resident memory of the process, in bytes. Under a memory cap, the driver measures it often.
    ResidentMemory(u64),
    /// Shut down gracefully: transfer all leaderships and answer the commands in flight, then emit
    /// [`Effect::Stopped`].
    Shutdown,
}

/// The fewest heartbeats in an election timeout. With fewer, a single late heartbeat would start an election.
pub const HEARTBEATS_PER_TIMEOUT_MIN: u32 = 3;

/// The maximum size of a peer frame: the longest forwarded reply, plus the messages that may precede it.
pub const PEER_FRAME_BYTES_MAX: usize = (1 << 30) + (64 << 20);

/// An action that a node asks of its driver. Effects must be executed in order.
#[derive(Debug)]
pub enum Effect {
    /// Send bytes to a client.
    Send {
        /// The connection.
        client: ClientId,
        /// Replies, in order.
        bytes: Bytes,
    },
    /// Close the connection once its output is flushed, however slowly its client reads.
    Finish {
        /// The connection.
        client: ClientId,
    },
    /// Close the connection once its output is flushed, or else after a few seconds.
    Close {
        /// The connection.
        client: ClientId,
    },
    /// Close the connection at once, to free its output.
    Abort {
        /// The connection.
        client: ClientId,
    },
    /// Pause or resume reading from a client. This backpressure keeps a deep pipeline or a slow reader from
    /// exhausting memory.
    SetReading {
        /// The connection.
        client: ClientId,
        /// Whether to read.
        on: bool,
    },
    /// Send a frame to a member. Dropped if there is no link; senders that need a reply retry.
    Peer {
        /// The recipient.
        to: NodeId,
        /// One or more encoded `PeerMessage`s.
        bytes: Bytes,
    },
    /// Report [`Input::LinkDrained`] once the link has sent all bytes that are queued now. If the link breaks
    /// first, [`Input::PeerDown`] is the answer.
    DrainLink {
        /// The peer.
        node: NodeId,
    },
    /// The members to keep links with, excluding this node. Replaces the previous list.
    SetPeers(Vec<PeerAddress>),
    /// Removed members that this node doesn't need any more. Replaces the previous list. If such a member
    /// connects, it is rejected and told of its removal ([`Input::Removed`]), which it may have missed while
    /// down.
    SetRemovedPeers(Vec<NodeId>),
    /// Open a second connection to a member that has been silent for two heartbeats. Switch to that
    /// connection if the member is still silent once the connection is established.
    SecondLink {
        /// The member.
        node: NodeId,
    },
    /// Drop and re-establish the link to a member that has been silent for too long.
    Reconnect {
        /// The member.
        node: NodeId,
    },
    /// The reply to an [`Input::Join`].
    JoinReply {
        /// The ticket of the request.
        ticket: u64,
        /// The reply.
        reply: JoinReply,
    },
    /// A disk request; completed by [`Input::Disk`].
    Disk(DiskRequest),
    /// Send commands to another server as its client and collect the replies (MIGRATE); completed by
    /// [`Input::Migrated`].
    Migrate {
        /// The migration.
        id: u64,
        /// `host:port`.
        address: String,
        /// The timeout for connecting, and for each period of inactivity.
        timeout: Duration,
        /// The encoded commands.
        bytes: Bytes,
        /// The number of replies to expect.
        replies: usize,
    },
    /// A long-running task, to be run with a `ScriptRunner` off the thread that steps this node and returned
    /// by [`Input::ScriptTaskDone`].
    ScriptTask(Box<ScriptTask>),
    /// An operation whose fork is to be run off the thread that steps this node. The driver must return the
    /// operation by [`Input::LongOperationDone`], because the shard may wait for the result.
    LongOperation(Box<LongOperation>),
    /// A request to the store of a continuous backup; completed by [`Input::Archived`].
    Archive(Box<ArchiveRequest>),
    /// Return the allocator's free memory to the operating system (MEMORY PURGE).
    PurgeMemory,
    /// A log message for the operator.
    Log(Level, String),
    /// All leaderships are transferred and all writes are durable: the process may exit.
    Stopped,
    /// The node can't continue, e.g. after a failed fsync. The process must exit with a failure status and
    /// this message.
    Fatal(Fatal),
}

/// The result of sending commands to another server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MigrateOutcome {
    /// Connecting failed; nothing was sent.
    Unreachable,
    /// The connection broke or timed out. Carries the replies received so far.
    Interrupted(Vec<u8>),
    /// All replies.
    Complete(Vec<u8>),
}

/// The severity of a log message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Level {
    /// Normal operation.
    Info,
    /// Something is degraded, but the node continues.
    Warn,
    /// The operator must act.
    Error,
}

/// The reply to a [`JoinRequest`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum JoinReply {
    /// The node is now a member.
    Accepted {
        /// The cluster's id.
        cluster: u128,
        /// The new member's id.
        node: NodeId,
        /// The other members.
        peers: Vec<PeerAddress>,
    },
    /// The request was rejected, with a human-readable reason.
    Rejected(String),
}

/// Process and system statistics, sampled by the driver.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SystemStats {
    /// The operating system's process id.
    pub process_id: u32,
    /// The operating system's name, release and architecture.
    pub os: String,
    /// Resident memory of the process.
    pub memory_bytes: u64,
    /// Total memory of the machine.
    pub memory_total_bytes: u64,
    /// CPU time of the process (user, system), in microseconds.
    pub cpu_us: (u64, u64),
    /// The CPU time that this engine's thread has used, in microseconds.
    pub engine_cpu_us: u64,
    /// The load of this engine's I/O threads.
    pub io_threads: Vec<IoThreadStats>,
    /// Free space on the data directory's file system, if the file system reports it.
    pub disk_free_bytes: Option<u64>,
    /// Whether all data directories have disappeared.
    pub is_directory_gone: bool,
    /// When the TLS certificate expires, in Unix seconds; `None` without TLS.
    pub tls_expiry_s: Option<u64>,
    /// The driver's warnings for the operator.
    pub warnings: Vec<String>,
}

/// The load of a thread that serves clients' sockets.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct IoThreadStats {
    /// The number of the thread's connections.
    pub clients: usize,
    /// The thread's CPU time, in microseconds.
    pub cpu_us: u64,
}
