//! Installs a snapshot that the leader has offered.
//!
//! Each chunk is verified against the manifest and written to disk as it arrives, in any order, without being
//! loaded. Once all chunks and the manifest are durable, the current state is dropped and the new state is
//! loaded from disk, as at startup. The two states are never in memory together. Chunks on disk survive a
//! broken link, an aborted fetch and a restart, so if the same snapshot is offered again, only the missing
//! chunks are fetched.

use super::Snapshots;
use super::fetch::{CHUNKS_IN_FLIGHT_MAX, ChunkFetcher};
use super::load::SnapshotLoader;
use crate::memory::catch_up::{Misfit, refuse_snapshot};
use crate::replica::Replica;
use crate::shared::Context;
use base::codec::Decode;
use base::{Duration, GroupId, Index, Membership, NodeId, ReplicaId, Term, Time};
use bytes::Bytes;
use catalog::state::placement::Placement;
use env::Env;
use env::api::{Effect, Level};
use env::events::NodeEvent;
use env::wal::DiskRead;
use env::wire::ChunkId;
use raft::{Input, Raft};
use shard::StateMachine;
use std::ops::Range;
use storage::{ChunkInfo, DiskRequest, Op as DiskOp, SnapshotId, SnapshotRecord, Token};

/// The limit on chunks (and, with `FIND_BYTES`, on bytes) per lookup on disk. Each chunk is read, and WAL
/// writes wait meanwhile.
const FIND_CHUNKS: usize = 64;

const FIND_BYTES: u64 = 2 << 20;

/// A partial snapshot is deleted if its fetch isn't resumed within this time.
const PARTIAL_TTL: Duration = Duration::from_secs(60);

/// The delay before the next snapshot, after a snapshot has found the disk full.
const DISK_FULL_BACKOFF: Duration = Duration::from_secs(10);

/// A snapshot installation in progress.
#[derive(Debug)]
pub(super) struct SnapshotInstall {
    record: SnapshotRecord,
    fetch: ChunkFetcher,
    /// Chunk writes in flight.
    writing: Vec<Token>,
    /// The number of chunks that were already on disk.
    found: usize,
    stage: Stage,
}

#[derive(Debug)]
enum Stage {
    /// Disk request `request` checks which chunks of `range` are already on disk.
    Finding { request: Token, range: Range<u32> },
    /// Chunks are being fetched and written.
    Fetching,
    /// All chunks are durable; this is the write of the manifest.
    Sealing(Token),
    /// The snapshot is durable and is being loaded.
    Loading(Box<SnapshotLoader>),
}

/// The chunks on disk of a snapshot whose fetch was interrupted.
#[derive(Clone, Copy, Debug)]
pub(super) struct PartialSnapshot {
    /// The snapshot.
    id: SnapshotId,
    /// When the fetch stopped.
    since: Time,
}

impl Snapshots {
    /// Begins to fetch the chunks of `record`, or resumes an interrupted fetch of the same snapshot.
    fn begin_fetch(&mut self, raft: &Raft, env: &mut Env, from: NodeId, record: SnapshotRecord) {
        self.repair = None;
        let mut fetch = ChunkFetcher::new(env, self.group, record.id(), Some(from));
        fetch.add_members(env, &record.membership);
        fetch.add_members(env, raft.membership());
        let stage = if self.partial.take_if(|partial| partial.id == record.id()).is_some() {
            self.find_chunks(env, &record, 0)
        } else {
            self.discard_partial(env);
            (0..record.chunks.len() as u32).for_each(|number| fetch.want(number));
            Stage::Fetching
        };
        self.install = Some(SnapshotInstall { record, fetch, writing: Vec::new(), found: 0, stage });
        self.advance_fetch(env);
    }

    /// Asks the disk which of the next chunks it already has, starting at chunk `from`.
    fn find_chunks(&self, env: &mut Env, record: &SnapshotRecord, from: u32) -> Stage {
        let mut bytes = 0;
        let all = record.chunks.iter().zip(0..).skip(from as usize).take(FIND_CHUNKS);
        let chunks: Vec<(u32, ChunkInfo)> = all
            .take_while(|(info, number)| {
                bytes += info.bytes;
                bytes <= FIND_BYTES || *number == from
            })
            .map(|(info, number)| (number, *info))
            .collect();
        // Earlier writes must reach the disk before the lookup.
        env.flush_disk();
        let request = env.disk_token();
        let range = from..from + chunks.len() as u32;
        let (group, snapshot) = (self.group, record.id());
        env.disk_reads_mut().insert(request, DiskRead::FindChunks(group));
        env.emit(Effect::Disk(DiskRequest::FindChunks { token: request, group, snapshot, chunks }));
        Stage::Finding { request, range }
    }

    /// Handles the result of `find_chunks`.
    pub(crate) fn handle_chunks_found(&mut self, env: &mut Env, token: Token, numbers: &[u32]) {
        let Some(mut install) = self.install.take() else { return };
        if let Stage::Finding { request, range } = &install.stage
            && *request == token
        {
            install.found += numbers.len();
            let missing = range.clone().filter(|number| !numbers.contains(number));
            missing.for_each(|number| install.fetch.want(number));
            let end = range.end;
            install.stage = if (end as usize) < install.record.chunks.len() {
                self.find_chunks(env, &install.record, end)
            } else {
                install.report_found(env, self.group);
                Stage::Fetching
            };
        }
        self.install = Some(install);
        self.advance_fetch(env);
    }

    /// Requests more chunks, or writes the manifest once all are durable.
    fn advance_fetch(&mut self, env: &mut Env) {
        let Some(install) = &mut self.install else { return };
        if !matches!(install.stage, Stage::Fetching) {
            return;
        }
        install.fetch.send_requests(env, CHUNKS_IN_FLIGHT_MAX - install.writing.len());
        if install.fetch.is_done() && install.writing.is_empty() {
            let snapshot = install.record.clone();
            let op = DiskOp::SnapshotDone { group: self.group, snapshot, reset_log: true };
            install.stage = Stage::Sealing(env.write_snapshot_op(self.group, op));
        }
    }

    /// Handles a chunk from a peer, or the peer's reply that it has none. Returns the input for Raft if
    /// the installation has failed.
    pub(super) fn handle_chunk(
        &mut self,
        env: &mut Env,
        from: NodeId,
        chunk: ChunkId,
        bytes: Option<Bytes>,
    ) -> Option<Input> {
        let Some(install) = &mut self.install else {
            self.repair_chunk(env, from, chunk, bytes);
            return None;
        };
        let expected = install.record.chunks.get(chunk.number as usize);
        let is_valid = install.fetch.handle_chunk(env, from, chunk, bytes.as_ref(), expected);
        let bytes = bytes.filter(|_| is_valid)?;
        // Before anything is replaced, check that this release can read the snapshot.
        if chunk.number == 0
            && !StateMachine::from_header(bytes.clone()).is_ok_and(|machine| machine.applied() == chunk.index)
        {
            let why = "its header has the wrong log index, or a format that this release can't read";
            return self.abort_install(env, why);
        }
        let op = DiskOp::SnapshotChunk {
            group: self.group,
            snapshot: install.record.id(),
            number: chunk.number,
            bytes,
        };
        install.writing.push(env.write_snapshot_op(self.group, op));
        self.advance_fetch(env);
        None
    }

    /// Whether `token` is the write of the manifest of the snapshot being installed.
    pub(super) fn seals_install(&self, token: Token) -> bool {
        self.install.as_ref().is_some_and(|it| matches!(it.stage, Stage::Sealing(own) if own == token))
    }

    /// Begins to load the installed snapshot for replica `id`.
    pub(super) fn begin_loading(&mut self, env: &mut Env, id: ReplicaId) {
        let Some(install) = &mut self.install else { return };
        self.adoption = None;
        install.stage =
            Stage::Loading(Box::new(SnapshotLoader::begin(env, self.group, id, install.record.clone())));
    }

    /// Handles a completed write of a chunk. Returns false if the write doesn't belong to the installation.
    pub(super) fn handle_install_write(&mut self, env: &mut Env, token: Token) -> bool {
        let Some(install) = &mut self.install else { return false };
        let count = install.writing.len();
        install.writing.retain(|chunk| *chunk != token);
        let known = install.writing.len() < count;
        if known {
            self.advance_fetch(env);
        }
        known
    }

    /// The loader, while an installed snapshot is being loaded.
    pub(crate) fn loader_mut(&mut self) -> Option<&mut SnapshotLoader> {
        match &mut self.install.as_mut()?.stage {
            Stage::Loading(load) => Some(load),
            Stage::Finding { .. } | Stage::Fetching | Stage::Sealing(_) => None,
        }
    }

    /// Whether a snapshot is being fetched or loaded.
    pub(crate) fn is_installing(&self) -> bool {
        self.install.is_some()
    }

    /// Whether an installed snapshot is being loaded.
    #[inline]
    pub(crate) fn is_loading(&self) -> bool {
        self.install.as_ref().is_some_and(|install| matches!(install.stage, Stage::Loading(_)))
    }

    /// Whether this replica can take the half of a split shard: it is blank, and no snapshot is about to
    /// replace its state.
    pub(crate) fn can_inherit(&self, raft: &Raft) -> bool {
        let is_fetching =
            |install: &SnapshotInstall| matches!(install.stage, Stage::Finding { .. } | Stage::Fetching);
        raft.last_index() == Index::ZERO && self.install.as_ref().is_none_or(is_fetching)
    }

    /// Retries the late chunks of an installation or a repair. Returns the input for Raft if the installation
    /// has failed.
    fn tick_fetch(
        &mut self,
        env: &mut Env,
        nodes: impl Iterator<Item = NodeId>,
        misfit: Option<Misfit>,
    ) -> Option<Input> {
        match &mut self.install {
            None => self.tick_chunk_repair(env, nodes),
            Some(install) if matches!(install.stage, Stage::Fetching) => {
                install.fetch.add_sources(env, nodes);
                if misfit == Some(Misfit::State) {
                    return self.abort_install(env, "its data doesn't fit under this node's memory cap");
                } else if !install.fetch.tick(env) {
                    return self.abort_install(env, "no reachable node has the remaining chunks");
                }
            }
            Some(_) => {}
        }
        None
    }

    /// Cancels `snapshot`, whose write found the disk full and blocks the WAL of all groups. Returns false if
    /// the snapshot is indispensable.
    pub(crate) fn cancel_for_space(
        &mut self,
        machine: &mut StateMachine,
        cx: &mut Context,
        snapshot: SnapshotId,
    ) -> bool {
        if self.newest.id() == snapshot || self.is_loading() {
            // The snapshot is complete, and one of its chunks is being repaired.
            return false;
        }
        if let Some(install) = self.install.take_if(|install| install.record.id() == snapshot) {
            self.postponed_install = Some(install.record.index);
        } else if self.writer.take_if(|writer| writer.id() == snapshot).is_some() {
            machine.abandon_snapshot();
            self.is_requested = true;
        } else {
            // The snapshot was already aborted.
            return true;
        }
        cx.shared.snapshot_retry_at = cx.env.now() + DISK_FULL_BACKOFF;
        let text = "its next snapshot has no room on the disk; it will be retried later. Free some space";
        let text = format!("{}: {text}", self.group);
        cx.env.log(Level::Error, text);
        true
    }

    /// Aborts the fetch, and returns the input that tells Raft. The chunks received stay on disk for
    /// `PARTIAL_TTL`.
    fn abort_install(&mut self, env: &mut Env, reason: &str) -> Option<Input> {
        let id = self.install.take()?.record.id();
        let text = format!("{}: fetching a snapshot stopped: {reason}; it will be tried again", self.group);
        env.log(Level::Warn, text);
        self.partial = Some(PartialSnapshot { id, since: env.now() });
        Some(Input::SnapshotFailed { index: id.index })
    }

    /// Deletes a partial snapshot that has expired, or that the commit index has passed.
    fn tick_partial(&mut self, raft: &Raft, env: &mut Env) {
        let Some(partial) = self.partial else { return };
        let obsolete = raft.commit_index() >= partial.id.index;
        if self.install.is_none() && (obsolete || env.now().since(partial.since) > PARTIAL_TTL) {
            base::mark!("partial_snapshot_discarded");
            self.discard_partial(env);
        }
    }

    /// Deletes the chunks of an interrupted fetch.
    pub(super) fn discard_partial(&mut self, env: &mut Env) {
        if let Some(partial) = self.partial.take() {
            env.append_to_wal(DiskOp::SnapshotAbandon { group: self.group, snapshot: partial.id });
        }
    }

    /// Records the chunks that recovery found of an interrupted fetch.
    pub(crate) fn restore_partial(&mut self, id: Option<SnapshotId>, now: Time) {
        self.partial = id.map(|id| PartialSnapshot { id, since: now });
    }
}

impl Replica {
    /// Begins to fetch the snapshot that replica `from` has offered.
    pub(crate) fn begin_install(
        &mut self,
        cx: &mut Context,
        from: ReplicaId,
        index: Index,
        term: Term,
        membership: Membership,
        manifest: Bytes,
    ) {
        // A new shard's leader has nothing to offer yet, or a new shard still needs this replica's log.
        if manifest.is_empty() || cx.shared.children.depend_on(self.group) {
            base::mark!("install_waits_for_a_child");
            self.snapshots.postponed_install = Some(index);
            return;
        }
        let record = SnapshotRecord::from_bytes(manifest).ok();
        let record =
            record.filter(|record| record.index == index && record.term == term && !record.chunks.is_empty());
        let Some(record) = record else {
            let text = format!("{}: {from} offered a snapshot without a valid manifest", self.group);
            cx.env.log(Level::Warn, text);
            self.step(cx, Input::SnapshotFailed { index });
            return;
        };
        if self.misfit == Some(Misfit::State)
            || refuse_snapshot(self.group, &self.machine, cx, from.node, &record)
        {
            base::mark!("install_waits_for_memory");
            self.snapshots.postponed_install = Some(index);
            return;
        }
        self.snapshots.abort(&mut self.machine, cx.env);
        self.snapshots.begin_fetch(&self.raft, cx.env, from.node, SnapshotRecord { membership, ..record });
    }

    /// Whether this replica lacks committed entries until a snapshot has arrived. The snapshot may be waiting
    /// for disk space.
    pub fn awaits_snapshot(&self) -> bool {
        self.snapshots.is_installing() || self.snapshots.postponed_install.is_some()
    }

    /// Gives a blank replica the half of a split shard, in place of any snapshot that it fetches.
    pub(crate) fn inherit(&mut self, cx: &mut Context, record: SnapshotRecord, machine: StateMachine) {
        if let Some(install) = self.snapshots.install.take() {
            cx.env
                .append_to_wal(DiskOp::SnapshotAbandon { group: self.group, snapshot: install.record.id() });
        }
        self.snapshots.postponed_install = None;
        self.machine = machine;
        self.machine.set_bugs(cx.env.config().bugs);
        cx.env.append_to_wal(DiskOp::SnapshotDone {
            group: self.group,
            snapshot: record.clone(),
            reset_log: true,
        });
        self.raft.inherit(cx.env.now(), (record.index, record.term), record.membership.clone());
        self.applied_term = record.term;
        self.snapshots.set_newest(&self.machine, &self.split, record, true);
        cx.shared.dirty.push(self.group);
    }

    /// Retries late chunks, or aborts the fetch. The nodes of `placement` are additional sources.
    pub(crate) fn tick_install(&mut self, cx: &mut Context, placement: Option<&Placement>) {
        let nodes = placement.into_iter().flat_map(Placement::all).map(|replica| replica.node);
        self.snapshots.tick_partial(&self.raft, cx.env);
        if cx.env.now() >= cx.shared.snapshot_retry_at
            && let Some(index) = self.snapshots.postponed_install.take()
        {
            self.step(cx, Input::SnapshotFailed { index });
        }
        if let Some(failure) = self.snapshots.tick_fetch(cx.env, nodes, self.misfit) {
            self.step(cx, failure);
        }
    }

    /// Switches to the fully loaded state.
    pub(super) fn finish_install(&mut self, cx: &mut Context, machine: StateMachine) {
        let Some(install) = self.snapshots.install.take() else { return };
        self.machine = machine;
        if cx.shared.observers.is_tracking() {
            base::mark!("changes_skipped_by_a_snapshot");
        }
        cx.shared.observers.report_gap("a replica was far behind, and was replaced by a snapshot");
        self.machine.set_bugs(cx.env.config().bugs);
        let index = install.record.index;
        self.applied_term = install.record.term;
        self.snapshots.log_bytes = 0;
        self.split.is_log_needed = false;
        let is_clean = self.machine.is_fully_committed();
        self.snapshots.set_newest(&self.machine, &self.split, install.record, is_clean);
        cx.env.counters_mut().snapshots_installed += 1;
        cx.env.record_event(NodeEvent::SnapshotInstalled(self.group));
        self.proposals.fail_inflight(cx);
        self.step(cx, Input::SnapshotInstalled { index });
    }

    /// Whether an installed snapshot is being loaded.
    pub fn is_loading(&self) -> bool {
        self.snapshots.is_loading()
    }
}

impl SnapshotInstall {
    fn report_found(&self, env: &mut Env, group: GroupId) {
        base::mark!("snapshot_fetch_resumed");
        let (found, total) = (self.found, self.record.chunks.len());
        let text = format!("{group}: {found} of {total} chunks of the offered snapshot are already on disk");
        env.log(Level::Info, text);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{GROUP, TestNode, follower};

    fn fetch(snapshots: &mut Snapshots, node: &mut TestNode, index: u64) {
        let record = SnapshotRecord {
            index: Index(index),
            chunks: vec![ChunkInfo::of(b"chunk")],
            ..Default::default()
        };
        snapshots.begin_fetch(&follower(&[1, 2], &[]), &mut node.env, NodeId(2), record);
    }

    #[test]
    fn aborted_fetch_resumes_only_for_the_same_snapshot() {
        for (offered, resumes) in [(9, true), (10, false)] {
            let (mut snapshots, mut node) = (Snapshots::new(GROUP), TestNode::new());
            fetch(&mut snapshots, &mut node, 9);
            let failure = snapshots.tick_fetch(&mut node.env, [].into_iter(), Some(Misfit::State));
            assert!(matches!(failure, Some(Input::SnapshotFailed { index: Index(9) })));
            assert!(!snapshots.is_installing());
            fetch(&mut snapshots, &mut node, offered);
            assert!(snapshots.partial.is_none());
            assert_eq!(matches!(snapshots.install.unwrap().stage, Stage::Finding { .. }), resumes);
        }
    }
}
