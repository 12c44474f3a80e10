//! Snapshot leases: export of shards that have no replica on the exporting node.
//!
//! The shard's leader takes a snapshot at the export's barrier, and keeps it for as long as the lease is
//! renewed. The chunks are fetched with the same messages that a lagging replica uses.
//!
//! Every request is repeated for as long as the export needs the answer, so any message may be lost. A late
//! message can end a lease and fail the export. But it can't put another point in time into the file, because
//! grants name the barrier's transaction.

use super::Stage;
use crate::sync::Exporter;
use base::{Duration, NodeId, Time};
use bytes::Bytes;
use env::wire::snapshot_lease::{SnapshotLeaseGrant, SnapshotLeaseRequest};
use env::wire::{ChunkId, PeerMessage};

/// A chunk request is repeated after this long.
const CHUNK_RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The node that serves a remote part, and the time of its last grant.
#[derive(Clone, Copy, Debug)]
pub(super) struct SnapshotSource {
    pub(super) node: NodeId,
    pub(super) last_contact: Time,
}

impl Exporter<'_> {
    /// Requests or renews the lease of every remote part that isn't sent yet, and repeats an overdue chunk
    /// request.
    pub(super) fn request_snapshot_leases(&mut self, export_id: u64) {
        let Some(export) = self.exports.get(&export_id) else { return };
        let barrier = export.barrier.transaction();
        for part in export.parts[export.part_index..].iter().filter(|part| part.is_remote) {
            let bound = part.source.filter(|_| barrier.is_some()).map(|source| source.node);
            if let Some(node) = bound.or_else(|| self.raft.leader_of(self.env, part.group)) {
                let request = SnapshotLeaseRequest { group: part.group, export_id, barrier };
                self.env.send(node, &PeerMessage::LeaseSnapshot(request));
            }
        }
        if let Some((node, name, requested_at)) =
            self.exports.get_mut(&export_id).and_then(|export| export.fetching.as_mut())
            && self.env.now().since(*requested_at) >= CHUNK_RETRY_INTERVAL
        {
            *requested_at = self.env.now();
            self.env.send(*node, &PeerMessage::ChunkRequest(*name));
        }
    }

    /// Handles a lease request from an exporting node.
    pub fn handle_snapshot_lease_request(&mut self, by: NodeId, request: SnapshotLeaseRequest) {
        let is_exporting = self.is_exporting();
        let Some(mut snapshots) = self.raft.snapshots_of(request.group) else { return };
        if let Some(grant) = snapshots.grant_lease(self.env, by, request, is_exporting) {
            self.env.send(by, &PeerMessage::SnapshotLeased(request, grant));
        }
    }

    /// Handles the response to a lease request.
    pub fn handle_snapshot_lease_grant(
        &mut self,
        node: NodeId,
        request: SnapshotLeaseRequest,
        grant: SnapshotLeaseGrant,
    ) {
        let Some(export) = self.exports.get_mut(&request.export_id) else { return };
        let Some(part) = export.parts.iter_mut().find(|part| part.group == request.group) else { return };
        if !part.is_remote || request.barrier != export.barrier.transaction() {
            return;
        }
        part.source = Some(SnapshotSource { node, last_contact: self.env.now() });
        // A grant describes the replica's current state, so only the first grant after the snapshot began
        // describes the snapshot.
        if matches!(part.stage, Stage::Pending) {
            part.fields_expire = grant.fields_expire;
        }
        part.stage = match (part.stage, grant.chunks) {
            (stage, _) if request.barrier.is_none() => stage,
            (stage @ Stage::OnDisk { .. }, _) => stage,
            (_, 0) => Stage::Writing(grant.snapshot),
            (_, chunks) => Stage::OnDisk { id: grant.snapshot, chunks },
        };
    }

    /// Handles a chunk from a peer, if an export has requested it.
    pub fn handle_remote_export_chunk(&mut self, from: NodeId, name: ChunkId, bytes: Option<&Bytes>) {
        let export_id = self.exports.iter_mut().find_map(|(export_id, export)| {
            export.fetching.take_if(|(node, wanted, _)| (*node, *wanted) == (from, name)).map(|_| *export_id)
        });
        if let Some(export_id) = export_id {
            self.handle_export_chunk(export_id, bytes.cloned());
        }
    }
}
