//! Repairs corrupt chunks of a replica's newest snapshot from other replicas. If no replica has the chunks, a
//! new snapshot replaces the corrupt snapshot.

use super::Snapshots;
use super::create::SnapshotWriter;
use super::fetch::{CHUNKS_IN_FLIGHT_MAX, ChunkFetcher};
use base::NodeId;
use bytes::Bytes;
use env::Env;
use env::api::Level;
use env::wire::ChunkId;
use raft::Raft;
use storage::{Op as DiskOp, SnapshotId};

impl Snapshots {
    /// Handles a chunk that a peer has requested, and that is corrupt on disk. If the chunk belongs to the
    /// newest snapshot, fetches it from other replicas.
    pub(crate) fn handle_corrupt_chunk(&mut self, raft: &Raft, env: &mut Env, chunk: ChunkId) {
        let id = SnapshotId { index: chunk.index, term: chunk.term };
        if self.newest.id() != id || self.install.is_some() || self.is_corrupt {
            return;
        }
        let mut fetch = self.repair.take().unwrap_or_else(|| ChunkFetcher::new(env, self.group, id, None));
        fetch.add_members(env, raft.membership());
        fetch.want(chunk.number);
        fetch.send_requests(env, CHUNKS_IN_FLIGHT_MAX);
        self.repair = Some(fetch);
    }

    pub(super) fn repair_chunk(&mut self, env: &mut Env, from: NodeId, chunk: ChunkId, bytes: Option<Bytes>) {
        let Some(fetch) = &mut self.repair else { return };
        let expected = self.newest.chunks.get(chunk.number as usize);
        let is_valid = fetch.handle_chunk(env, from, chunk, bytes.as_ref(), expected);
        let Some(bytes) = bytes.filter(|_| is_valid) else { return };
        fetch.send_requests(env, CHUNKS_IN_FLIGHT_MAX);
        if fetch.is_done() {
            self.repair = None;
        }
        // No repair is needed if the manifest of the next snapshot is already being written.
        if self.writer.as_ref().is_some_and(SnapshotWriter::is_sealed) {
            return;
        }
        base::mark!("corrupt_chunk_repaired_online");
        let number = chunk.number;
        let text = format!("chunk {number} of its snapshot was corrupt; it was repaired from node {from}");
        env.log(Level::Warn, format!("{}: {text}", self.group));
        env.append_to_wal(DiskOp::SnapshotChunk {
            group: self.group,
            snapshot: self.newest.id(),
            number,
            bytes,
        });
    }

    pub(super) fn tick_chunk_repair(&mut self, env: &mut Env, nodes: impl Iterator<Item = NodeId>) {
        let Some(fetch) = &mut self.repair else { return };
        fetch.add_sources(env, nodes);
        if fetch.tick(env) {
            return;
        }
        self.repair = None;
        self.is_corrupt = true;
        base::mark!("unrepairable_snapshot_recreated");
        let text = "a chunk of its snapshot is corrupt, and no reachable replica has it";
        env.log(Level::Warn, format!("{}: {text}; a new snapshot takes its place", self.group));
    }
}
