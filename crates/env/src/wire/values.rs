//! The repair of cold values that a replica can't read.

use base::{DatabaseId, GroupId, Index};
use bytes::Bytes;

/// A message about a cold value that a replica can't read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ValueMessage {
    /// Asks another replica for the value.
    Request(ValueRequest),
    /// The request's id, and the value in RDB encoding if the key still has that value.
    Reply(u64, Option<Bytes>),
    /// A follower that can't apply its log asks its leader for a snapshot that reaches this index.
    SnapshotRequest(GroupId, Index),
}

/// A request for a cold value, which the key and a checksum identify.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ValueRequest {
    /// The request's id, chosen by the sender.
    pub id: u64,
    /// The shard.
    pub group: GroupId,
    /// The key's database.
    pub database: DatabaseId,
    /// The key.
    pub key: Bytes,
    /// The checksum of the encoded value.
    pub checksum: u64,
}

base::enum_codec!(ValueMessage, "a message about a value", {
    1 => Request(request),
    2 => Reply(id, value),
    3 => SnapshotRequest(group, index),
});

base::codec!(ValueRequest { id, group, database, key, checksum });
