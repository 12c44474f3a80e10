//! The messages by which a leader learns which of its followers could answer searches.

use base::{GroupId, Index};

/// A leader's question.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IndexProbe {
    /// The shard.
    pub group: GroupId,
    /// The indexes of a replica that has applied less don't count: they lack its data.
    pub applied_min: Index,
}

/// The answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BuiltIndexes {
    /// The shard.
    pub group: GroupId,
    /// The indexes that the sender's replica can search.
    pub ids: Vec<u64>,
}

base::codec!(IndexProbe { group, applied_min }, BuiltIndexes { group, ids });
