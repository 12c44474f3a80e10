//! A replica's side of a full backup: a snapshot at the barrier, which stays pinned until it has been read.

use super::Snapshots;
use super::create::{CATCH_UP_GRACE, SnapshotControl, serve_chunk};
use crate::disk::DiskState;
use crate::groups::MultiRaft;
use crate::replica::Replica;
use crate::replica::split::SplitState;
use base::{GroupId, NodeId, Time};
use env::Env;
use env::wire::backup::SnapshotState;
use env::wire::{ChunkId, PeerMessage};
use storage::SnapshotId;

impl Snapshots {
    /// Whether a pinned snapshot could probably begin now. The first snapshot of a new shard isn't replaced,
    /// because the parent can take no snapshot before it is complete. Every barrier would then fail, and
    /// begin the first snapshot again.
    pub(crate) fn can_pin(&self, split: &SplitState, env: &Env) -> bool {
        let (now, served_at) = (env.now(), self.chunk_served_at);
        let is_read = served_at != Time::ZERO && now.since(served_at) < CATCH_UP_GRACE;
        !(is_read || self.is_leased(now) || env.disk().lacks_space() || self.is_loading())
            && now >= split.urgent_until
            && !self.newest.is_inherited()
    }
}

impl SnapshotControl<'_> {
    /// Abandons the snapshot of a barrier that has failed.
    pub fn unpin(&mut self, env: &mut Env, id: SnapshotId) {
        self.snapshots.pinned_until = Time::ZERO;
        if self.snapshots.is_writing(id) {
            self.snapshots.postpone(self.machine, env);
        }
    }

    /// Begins a snapshot of the current state in place of any routine snapshot, and pins it. Returns false if
    /// that isn't possible now, for example while somebody reads the last snapshot.
    pub fn begin_pinned(&mut self, env: &mut Env) -> bool {
        if !self.snapshots.can_pin(self.split, env) {
            return false;
        }
        self.snapshots.postpone(self.machine, env);
        if self.snapshots.newest.id() != self.applied_id {
            if !self.can_begin() || self.machine.applied() <= self.raft.snapshot_index() {
                return false;
            }
            self.begin(env);
        }
        self.snapshots.pinned_until = env.now() + CATCH_UP_GRACE;
        true
    }
}

impl Replica {
    /// The id that a snapshot of the current state has.
    pub fn applied_id(&self) -> SnapshotId {
        SnapshotId { index: self.machine.applied(), term: self.applied_term }
    }

    /// Whether a pinned snapshot could probably begin now.
    pub fn can_pin_snapshot(&self, env: &Env) -> bool {
        self.snapshots.can_pin(&self.split, env)
    }
}

impl DiskState {
    /// Whether snapshots may stay pinned. The WAL grows meanwhile, up to half of the space for it.
    pub fn has_room_for_pins(&self, env: &Env) -> bool {
        let free_bytes = env.system_stats().disk_free_bytes;
        !env.disk().lacks_space() && free_bytes.is_none_or(|free| self.log_bytes < free)
    }
}

impl MultiRaft {
    /// Keeps a snapshot pinned for a while longer, and returns the snapshot's state.
    pub fn renew_pin(&mut self, env: &Env, group: GroupId, id: SnapshotId) -> SnapshotState {
        let has_room = self.disk.has_room_for_pins(env);
        let Some(replica) = self.replica_mut(group).filter(|_| has_room) else { return SnapshotState::Gone };
        let state = if replica.snapshots.newest.id() == id {
            let chunks = replica.snapshots.newest.chunks.len() as u32;
            SnapshotState::Complete { chunks, bytes: replica.snapshots.bytes }
        } else if replica.is_writing_snapshot(id) {
            SnapshotState::Writing
        } else {
            return SnapshotState::Gone;
        };
        replica.snapshots.pinned_until = env.now() + CATCH_UP_GRACE;
        state
    }
}

/// Requests a chunk of a pinned snapshot from node `from`. A chunk of this node arrives as
/// `DiskEvent::BackupChunk`.
pub fn request_chunk(env: &mut Env, from: NodeId, chunk: ChunkId) {
    match from == env.me() {
        true => serve_chunk(env, from, chunk),
        false => env.send(from, &PeerMessage::ChunkRequest(chunk)),
    }
}
