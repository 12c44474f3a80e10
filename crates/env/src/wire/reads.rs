//! The messages of reads at followers, and of cross-shard reads that a far gateway delegates
//! (`docs/decisions/0058-follower-reads.md`).

use base::{Acknowledgement, GroupId, Index, Term, UnixMillis};
use bytes::Bytes;
use keyspace::usage::Access;

/// A message about a read at a follower, or about a delegated read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReadMessage {
    /// Asks the leader of these shards for their points.
    GrantRequest(RequestId, Vec<GroupId>),
    /// Asks the leader of these shards for their points, with the acknowledgement of each shard's follower.
    /// An acknowledgement may spare the leader a round.
    AcknowledgingRequest(RequestId, Vec<(GroupId, Option<Acknowledgement>)>),
    /// The leader's answer to a request for points, or a part of the answer.
    Grant(Grant),
    /// The keys that a follower has read, for its leader's eviction.
    Accesses(GroupId, Vec<Access>),
    /// Asks the receiver to coordinate a cross-shard read.
    Delegation(Delegation),
    /// Each shard's replies to a delegated read; `None` if the delegating node must do the read itself.
    DelegationReply(RequestId, Option<Vec<(GroupId, Bytes)>>),
}

/// Identifies a node's request, also across its restarts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RequestId {
    /// The node's incarnation.
    pub incarnation: u64,
    /// The request's number, which ascends within the incarnation.
    pub number: u64,
}

/// Points that a node has taken in one step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Grant {
    /// The request.
    pub id: RequestId,
    /// How far the sender has applied the catalog, which defines the search indexes.
    pub catalog: Index,
    /// Each shard's point. The reads of a shard without a point must be forwarded to the leader.
    pub points: Vec<(GroupId, Option<Point>)>,
}

/// The state in which a leader would have served a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Point {
    /// The last entry applied.
    pub index: Index,
    /// The term of the last entry applied.
    pub term: Term,
    /// The shard's time.
    pub time: UnixMillis,
    /// Whether `time` is current. If not, `time` still hides the right expired keys, but is too old for a
    /// reply that reveals the time.
    pub is_time_current: bool,
    /// Whether blocked consumers have been woken, whose pops must come first.
    pub has_woken: bool,
}

/// A cross-shard read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Delegation {
    /// The request.
    pub id: RequestId,
    /// Whether the read walks over all keys.
    pub is_costly: bool,
    /// Each shard's operations.
    pub parts: Vec<(GroupId, Bytes)>,
}

base::enum_codec!(ReadMessage, "a message about reads", {
    1 => GrantRequest(id, groups),
    2 => Grant(grant),
    3 => Accesses(group, accesses),
    4 => Delegation(delegation),
    5 => DelegationReply(id, replies),
    6 => AcknowledgingRequest(id, groups),
});

base::codec!(RequestId { incarnation, number }, Delegation { id, is_costly, parts });
base::codec!(Grant { id, catalog, points }, Point { index, term, time, is_time_current, has_woken });
