//! The request to keep a snapshot for another node's export, and its grant.

use base::codec::{Decode, DecodeError, Decoder, Encode, Encoder};
use base::{GroupId, Index, Term};
use storage::SnapshotId;
use twophase::TxId;

/// A request to take or renew a snapshot lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SnapshotLeaseRequest {
    /// The shard.
    pub group: GroupId,
    /// The export's id on the requesting node.
    pub export_id: u64,
    /// The transaction of the barrier. `None` only asks whether a snapshot could begin.
    pub barrier: Option<TxId>,
}

/// The response to a lease request. A replica that can't grant it doesn't respond.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SnapshotLeaseGrant {
    /// The snapshot taken at the barrier.
    pub snapshot: SnapshotId,
    /// The number of its chunks; 0 until it is on disk.
    pub chunks: u32,
    /// True if the shard has hash fields with an expiry.
    pub fields_expire: bool,
}

impl Encode for SnapshotLeaseRequest {
    fn encode(&self, to: &mut Encoder<'_>) {
        to.u32(self.group.0);
        to.u64(self.export_id);
        to.option(self.barrier.as_ref());
    }
}

impl Decode for SnapshotLeaseRequest {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        Ok(Self { group: GroupId(from.u32()?), export_id: from.u64()?, barrier: from.option()? })
    }
}

impl Encode for SnapshotLeaseGrant {
    fn encode(&self, to: &mut Encoder<'_>) {
        to.u64(self.snapshot.index.0);
        to.u64(self.snapshot.term.0);
        to.u32(self.chunks);
        to.bool(self.fields_expire);
    }
}

impl Decode for SnapshotLeaseGrant {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        let snapshot = SnapshotId { index: Index(from.u64()?), term: Term(from.u64()?) };
        Ok(Self { snapshot, chunks: from.u32()?, fields_expire: from.bool()? })
    }
}
