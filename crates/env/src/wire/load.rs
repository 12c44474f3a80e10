//! A node's load, which it reports to the balancer.

use base::codec::{Decode, DecodeError, Decoder, Encode, Encoder};
use base::{GroupId, Slot};

/// The load of a node, and of the shards that it leads.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Load {
    /// The placement epoch that the node knows.
    pub epoch: u64,
    /// The bytes of data that it may hold.
    pub capacity_bytes: u64,
    /// Those that it holds.
    pub used_bytes: u64,
    /// The CPU time of its process since the last report, in thousandths of a core.
    pub cpu_permille: u32,
    /// Its clients' key accesses per second, in equal ranges of all slots; empty if there were none.
    pub accesses: Vec<u32>,
    /// The shards that it leads.
    pub shards: Vec<LedShard>,
}

/// A shard, as its leader sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LedShard {
    /// Its id.
    pub shard: GroupId,
    /// Its size.
    pub bytes: u64,
    /// Its requests per second since the last report.
    pub rate: u32,
    /// Whether its replicas are those that the catalog wants.
    pub is_settled: bool,
    /// A slot that about halves its bytes. Each report looks for one in one shard.
    pub cut: Option<Slot>,
}

impl Encode for Load {
    fn encode(&self, to: &mut Encoder<'_>) {
        [self.epoch, self.capacity_bytes, self.used_bytes].into_iter().for_each(|number| to.u64(number));
        to.u32(self.cpu_permille);
        to.u32(self.accesses.len() as u32);
        self.accesses.iter().for_each(|count| to.u32(*count));
        to.list(self.shards.iter());
    }
}

impl Decode for Load {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        Ok(Self {
            epoch: from.u64()?,
            capacity_bytes: from.u64()?,
            used_bytes: from.u64()?,
            cpu_permille: from.u32()?,
            accesses: (0..from.u32()?).map(|_| from.u32()).collect::<Result<_, _>>()?,
            shards: from.list()?,
        })
    }
}

impl Encode for LedShard {
    fn encode(&self, to: &mut Encoder<'_>) {
        to.u32(self.shard.0);
        to.u64(self.bytes);
        to.u32(self.rate);
        to.bool(self.is_settled);
        to.option(self.cut.as_ref());
    }
}

impl Decode for LedShard {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        Ok(Self {
            shard: GroupId(from.u32()?),
            bytes: from.u64()?,
            rate: from.u32()?,
            is_settled: from.bool()?,
            cut: from.option()?,
        })
    }
}
