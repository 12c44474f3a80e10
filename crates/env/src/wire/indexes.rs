//! The messages about search indexes that go to a particular node, whether or not the node leads the shard.

use base::{GroupId, Index};
use bytes::Bytes;

/// A leader's question whether a follower could answer searches.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IndexProbe {
    /// The shard.
    pub group: GroupId,
    /// The indexes of a replica that has applied less than this don't count, because they lack some of the
    /// data.
    pub applied_min: Index,
}

/// A follower's answer to an `IndexProbe`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BuiltIndexes {
    /// The shard.
    pub group: GroupId,
    /// The indexes that the sender's replica can search.
    pub ids: Vec<u64>,
}

/// A gateway's question about a pinned fork.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PinQuestion {
    /// The shard.
    pub group: GroupId,
    /// The question's id, chosen at random.
    pub id: u64,
    /// An encoded [`search::wire::Question`].
    pub question: Bytes,
}

/// The answer to a `PinQuestion`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PinAnswer {
    /// The id of the question.
    pub id: u64,
    /// Whether the sender has the pinned fork. If not, another node may have the fork.
    pub has_pin: bool,
    /// An encoded [`search::wire::Answer`].
    pub answer: Bytes,
}

base::codec!(PinQuestion { group, id, question }, PinAnswer { id, has_pin, answer });
base::codec!(IndexProbe { group, applied_min }, BuiltIndexes { group, ids });
