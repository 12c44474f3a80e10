//! The request to keep a snapshot for another node's export, and its grant.

use base::GroupId;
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

/// The response to a lease request. A replica that can't grant the lease doesn't respond.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SnapshotLeaseGrant {
    /// The snapshot taken at the barrier.
    pub snapshot: SnapshotId,
    /// The number of the snapshot's chunks; 0 until the snapshot is on disk.
    pub chunks: u32,
    /// True if the shard has hash fields with an expiry.
    pub fields_expire: bool,
}

base::codec!(SnapshotLeaseRequest { group, export_id, barrier });

base::codec!(SnapshotLeaseGrant { snapshot, chunks, fields_expire });
