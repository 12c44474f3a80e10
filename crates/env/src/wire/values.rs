//! The repair of cold values that a replica can't read.

use base::codec::{Decode, DecodeError, Decoder, Encode, Encoder};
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

impl Encode for ValueMessage {
    fn encode(&self, to: &mut Encoder<'_>) {
        match self {
            Self::Request(request) => (1u8, request.clone()).encode(to),
            Self::Reply(id, value) => (2u8, (*id, value.clone())).encode(to),
            Self::SnapshotRequest(group, index) => (3u8, (*group, *index)).encode(to),
        }
    }
}

impl Decode for ValueMessage {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        Ok(match from.u8()? {
            1 => Self::Request(Decode::decode(from)?),
            2 => Self::Reply(from.u64()?, from.option()?),
            3 => Self::SnapshotRequest(Decode::decode(from)?, Decode::decode(from)?),
            _ => return Err(DecodeError::Invalid("a message about a value")),
        })
    }
}

base::codec!(ValueRequest { id, group, database, key, checksum });
