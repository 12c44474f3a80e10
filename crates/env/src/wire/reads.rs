//! The messages of reads at followers, and of cross-shard reads that a far gateway delegates
//! (`docs/decisions/0058-follower-reads.md`).

use base::codec::{Decode, DecodeError, Decoder, Encode, Encoder};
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

impl Encode for ReadMessage {
    fn encode(&self, to: &mut Encoder<'_>) {
        match self {
            Self::GrantRequest(id, groups) => {
                (1u8, *id).encode(to);
                groups.encode(to);
            }
            Self::Grant(grant) => {
                to.u8(2);
                grant.encode(to);
            }
            Self::Accesses(group, accesses) => {
                (3u8, *group).encode(to);
                accesses.encode(to);
            }
            Self::Delegation(delegation) => {
                to.u8(4);
                delegation.encode(to);
            }
            Self::DelegationReply(id, replies) => {
                (5u8, *id).encode(to);
                replies.encode(to);
            }
            Self::AcknowledgingRequest(id, groups) => {
                (6u8, *id).encode(to);
                groups.encode(to);
            }
        }
    }
}

impl Decode for ReadMessage {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        Ok(match from.u8()? {
            1 => Self::GrantRequest(Decode::decode(from)?, from.list()?),
            2 => Self::Grant(Decode::decode(from)?),
            3 => Self::Accesses(Decode::decode(from)?, from.list()?),
            4 => Self::Delegation(Decode::decode(from)?),
            5 => Self::DelegationReply(Decode::decode(from)?, from.option()?),
            6 => Self::AcknowledgingRequest(Decode::decode(from)?, from.list()?),
            _ => return Err(DecodeError::Invalid("a message about reads")),
        })
    }
}

base::codec!(RequestId { incarnation, number }, Delegation { id, is_costly, parts });
base::codec!(Grant { id, catalog, points }, Point { index, term, time, is_time_current, has_woken });
