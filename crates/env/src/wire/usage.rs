//! A node's memory use, from which the others tell whether more replicas fit on it.

use base::GroupId;
use base::codec::{Decode, DecodeError, Decoder, Encode, Encoder};
use std::collections::BTreeMap;

/// A node's memory use.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Usage {
    /// The bytes of data that it could take in addition; 0 if its disk is full.
    pub free_bytes: u64,
    /// The size of each of its shard replicas.
    pub shard_bytes: BTreeMap<GroupId, u64>,
}

impl Encode for Usage {
    fn encode(&self, to: &mut Encoder<'_>) {
        to.u64(self.free_bytes);
        to.u32(self.shard_bytes.len() as u32);
        for (group, bytes) in &self.shard_bytes {
            to.u32(group.0);
            to.u64(*bytes);
        }
    }
}

impl Decode for Usage {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        let free_bytes = from.u64()?;
        let shards = (0..from.u32()?).map(|_| Ok((GroupId(from.u32()?), from.u64()?)));
        Ok(Self { free_bytes, shard_bytes: shards.collect::<Result<_, DecodeError>>()? })
    }
}
