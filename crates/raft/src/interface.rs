//! The interface between a replica and its node: inputs, effects and errors.

use crate::membership::ConfigError;
use crate::message::Message;
use crate::read::Round;
use alloc::vec::Vec;
use base::{Entry, HardState, Index, Membership, ReplicaId, Term};
use bytes::Bytes;

/// An input to a replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Input {
    /// A message from a peer.
    Message(Message),
    /// The [`Effect::Persist`] with this token and all earlier ones are durable.
    Persisted {
        /// The token of the completed write.
        token: u64,
    },
    /// The state machine has applied everything through `index`. Changes of membership take effect here.
    Applied {
        /// The last entry applied.
        index: Index,
    },
    /// The response to [`Effect::LoadEntries`]. Empty if the entries are gone.
    EntriesLoaded {
        /// The first index requested.
        first: Index,
        /// The contiguous entries found.
        entries: Vec<Entry>,
    },
    /// The snapshot of [`Effect::Restore`] is durable and loaded, and has replaced the whole log on disk. The
    /// next entry to be written follows the snapshot.
    SnapshotInstalled {
        /// The snapshot's index.
        index: Index,
    },
    /// The snapshot of [`Effect::Restore`] couldn't be fetched. State and log are unchanged.
    SnapshotFailed {
        /// The snapshot's index.
        index: Index,
    },
    /// Optional, for a leader: the result of a snapshot transfer to a follower.
    SnapshotSent {
        /// The follower.
        to: ReplicaId,
        /// Whether the snapshot arrived.
        ok: bool,
    },
    /// The connection to a peer broke, so recent messages may be lost.
    Unreachable {
        /// The peer.
        peer: ReplicaId,
    },
}

/// An action that the node must perform for a replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Send a message. It may be lost, duplicated, delayed or reordered.
    Send(Message),
    /// Make this durable, in token order, and respond with [`Input::Persisted`].
    Persist {
        /// Increases with every write.
        token: u64,
        /// The new hard state, if it changed.
        hard_state: Option<HardState>,
        /// The entries to write. They replace the log from the index of the first entry on.
        entries: Vec<Entry>,
    },
    /// Apply committed entries and respond with [`Input::Applied`]. Each entry is emitted once, in order.
    Apply {
        /// The entries.
        entries: Vec<Entry>,
    },
    /// Fetch this snapshot from peers, persist it, load it and discard the log. Respond with
    /// [`Input::SnapshotInstalled`] or [`Input::SnapshotFailed`]. The log doesn't change until then.
    Restore {
        /// A replica known to have the snapshot. Any other replica that has its chunks may serve them too.
        from: ReplicaId,
        /// The last index included in the snapshot.
        index: Index,
        /// The term of the entry at `index`.
        term: Term,
        /// The members as of `index`.
        membership: Membership,
        /// The manifest supplied by the leader's node.
        manifest: Bytes,
    },
    /// Read entries from disk that were released from memory, and respond with [`Input::EntriesLoaded`].
    LoadEntries {
        /// The first index to read.
        first: Index,
        /// The last index to read. Fewer entries may be returned.
        through: Index,
        /// An approximate size limit. At least one entry must be returned.
        bytes_max: usize,
    },
    /// Rounds of heartbeats that reads wait for have ended: all since the last such effect, up to `through`.
    RoundsEnded {
        /// The last round that has ended.
        through: Round,
        /// Whether the reads' results may be revealed. Otherwise the reads must be repeated at the next
        /// leader.
        is_confirmed: bool,
    },
    /// Role, term or leader changed.
    RoleChanged {
        /// The role now.
        role: Role,
        /// The term now.
        term: Term,
        /// The leader now, if one is known.
        leader: Option<ReplicaId>,
    },
    /// The uncertain tail is resolved: its entries are restored or were never committed. A persisted marker
    /// of the uncertainty may be removed.
    TailResolved,
    /// The log lacks entries that this replica acknowledged, although its end was readable. They are fetched
    /// again. The operator should be warned that the disk is unreliable.
    TailLost,
}

/// The Raft role of a replica.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Role {
    /// Follows a leader, or waits for one.
    #[default]
    Follower,
    /// Runs a pre-vote.
    PreCandidate,
    /// Requests votes.
    Candidate,
    /// Accepts proposals and replicates the log.
    Leader,
}

/// The reason a proposal was rejected. Nothing was appended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProposeError {
    /// This replica isn't the leader.
    NotLeader {
        /// The leader, if known.
        leader: Option<ReplicaId>,
    },
    /// A leadership transfer is in progress.
    Transferring,
    /// The limit on uncommitted bytes is reached.
    TooMuchUncommitted,
    /// Another change of membership is not applied yet.
    AlreadyChanging,
    /// The change is invalid for the current membership.
    InvalidChange(ConfigError),
}

/// The reason a read can't be served under the lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaseReadError {
    /// This replica isn't the leader.
    NotLeader,
    /// The leader hasn't committed an entry of its own term yet.
    NotReady,
    /// There is no valid lease. Use [`crate::Raft::confirm_read`].
    NeedsReadIndex,
}
