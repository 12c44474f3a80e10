//! Installs a snapshot that the leader has offered.
//!
//! Each chunk is verified against the manifest and written to disk as it arrives, in any order, without being
//! loaded. Once all chunks and the manifest are durable, the current state is dropped and the new state is
//! loaded from disk, as at startup. The two states are never in memory together. Chunks on disk survive a
//! broken link, an aborted fetch and a restart, so if the same snapshot is offered again, only the missing
//! chunks are fetched.

use super::fetch::{CHUNKS_IN_FLIGHT_MAX, ChunkFetcher};
use super::load::SnapshotLoader;
use crate::key_changes::KeyChange;
use crate::memory::catch_up::Misfit;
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
use raft::Input;
use shard::StateMachine;
use shard::state_machine::State;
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
            cx.env.log(
                Level::Warn,
                format!("{}: {from} offered a snapshot without a valid manifest", self.group),
            );
            self.step(cx, Input::SnapshotFailed { index });
            return;
        };
        if self.refuse_snapshot(cx, from.node, &record) {
            base::mark!("install_waits_for_memory");
            self.snapshots.postponed_install = Some(index);
            return;
        }
        self.abort_snapshot(cx.env);
        self.snapshots.repair = None;
        let record = SnapshotRecord { membership, ..record };
        let mut fetch = ChunkFetcher::new(cx.env, self.group, record.id(), Some(from.node));
        fetch.add_members(cx.env, &record.membership);
        fetch.add_members(cx.env, self.raft.membership());
        let resumes = self.snapshots.partial.is_some_and(|partial| partial.id == record.id());
        if !resumes {
            self.discard_partial(cx.env);
        }
        self.snapshots.partial = None;
        if !resumes {
            (0..record.chunks.len() as u32).for_each(|number| fetch.want(number));
        }
        let stage = match resumes {
            true => self.find_chunks(cx.env, &record, 0),
            false => Stage::Fetching,
        };
        self.snapshots.install =
            Some(SnapshotInstall { record, fetch, writing: Vec::new(), found: 0, stage });
        self.advance_fetch(cx.env);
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
        let Some(mut install) = self.snapshots.install.take() else { return };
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
        self.snapshots.install = Some(install);
        self.advance_fetch(env);
    }

    /// Requests more chunks, or writes the manifest once all are durable.
    fn advance_fetch(&mut self, env: &mut Env) {
        let Some(install) = &mut self.snapshots.install else { return };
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

    /// Handles a chunk from a peer, or the peer's reply that it has none.
    pub(super) fn handle_chunk(
        &mut self,
        cx: &mut Context,
        from: NodeId,
        chunk: ChunkId,
        bytes: Option<Bytes>,
    ) {
        let Some(install) = &mut self.snapshots.install else {
            return self.handle_repair_chunk(cx, from, chunk, bytes);
        };
        let expected = install.record.chunks.get(chunk.number as usize);
        let is_valid = install.fetch.handle_chunk(cx.env, from, chunk, bytes.as_ref(), expected);
        let Some(bytes) = bytes.filter(|_| is_valid) else { return };
        // Before anything is replaced, check that this release can read the snapshot.
        if chunk.number == 0
            && !StateMachine::from_header(bytes.clone()).is_ok_and(|machine| machine.applied() == chunk.index)
        {
            self.abort_install(
                cx,
                "its header has the wrong log index, or a format that this release can't read",
            );
            return;
        }
        let op = DiskOp::SnapshotChunk {
            group: self.group,
            snapshot: install.record.id(),
            number: chunk.number,
            bytes,
        };
        install.writing.push(cx.env.write_snapshot_op(self.group, op));
        self.advance_fetch(cx.env);
    }

    /// Handles a completed write of a chunk or the manifest. Returns false if the write doesn't belong to the
    /// installation.
    pub(super) fn handle_install_write(&mut self, env: &mut Env, token: Token) -> bool {
        let Some(install) = &mut self.snapshots.install else { return false };
        if matches!(install.stage, Stage::Sealing(sealing) if sealing == token) {
            // Drop the old state before any of the new state is in memory. The old log is gone from disk too.
            // Raft still has that log, but appends nothing until it learns that the snapshot is installed.
            self.machine = StateMachine::new(State::Blank);
            self.unapplied.clear();
            (self.values, self.snapshots.adoption) = Default::default();
            let load = SnapshotLoader::begin(env, self.group, self.raft.id(), install.record.clone());
            install.stage = Stage::Loading(Box::new(load));
            return true;
        }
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
        match &mut self.snapshots.install.as_mut()?.stage {
            Stage::Loading(load) => Some(load),
            Stage::Finding { .. } | Stage::Fetching | Stage::Sealing(_) => None,
        }
    }

    /// Whether a snapshot is being fetched or loaded.
    pub(crate) fn is_installing(&self) -> bool {
        self.snapshots.install.is_some()
    }

    /// Whether this replica lacks committed entries until a snapshot has arrived. The snapshot may be waiting
    /// for disk space.
    pub fn awaits_snapshot(&self) -> bool {
        self.is_installing() || self.snapshots.postponed_install.is_some()
    }

    /// Whether this replica can take the half of a split shard: it is blank, and no snapshot is about to
    /// replace its state.
    pub(crate) fn can_inherit(&self) -> bool {
        let is_fetching =
            |install: &SnapshotInstall| matches!(install.stage, Stage::Finding { .. } | Stage::Fetching);
        self.raft.last_index() == Index::ZERO && self.snapshots.install.as_ref().is_none_or(is_fetching)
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
        self.set_snapshot(record, true);
        cx.shared.dirty.push(self.group);
    }

    /// Whether an installed snapshot is being loaded.
    pub fn is_loading(&self) -> bool {
        self.snapshots.install.as_ref().is_some_and(|install| matches!(install.stage, Stage::Loading(_)))
    }

    /// Retries late chunks, or aborts the fetch. The nodes of `placement` are additional sources.
    pub(crate) fn tick_install(&mut self, cx: &mut Context, placement: Option<&Placement>) {
        let nodes = placement.into_iter().flat_map(Placement::all).map(|replica| replica.node);
        self.tick_partial(cx.env);
        if cx.env.now() >= cx.shared.snapshot_retry_at
            && let Some(index) = self.snapshots.postponed_install.take()
        {
            self.step(cx, Input::SnapshotFailed { index });
        }
        match &mut self.snapshots.install {
            None => self.tick_chunk_repair(cx.env, nodes),
            Some(install) if matches!(install.stage, Stage::Fetching) => {
                install.fetch.add_sources(cx.env, nodes);
                if self.misfit == Some(Misfit::State) {
                    self.abort_install(cx, "its data doesn't fit under this node's memory cap");
                } else if !install.fetch.tick(cx.env) {
                    self.abort_install(cx, "no reachable node has the remaining chunks");
                }
            }
            Some(_) => {}
        }
    }

    /// Cancels `snapshot`, whose write found the disk full and blocks the WAL of all groups. Returns false if
    /// the snapshot is indispensable.
    pub(crate) fn cancel_for_space(&mut self, cx: &mut Context, snapshot: SnapshotId) -> bool {
        if self.snapshots.newest.id() == snapshot || self.is_loading() {
            // The snapshot is complete, and one of its chunks is being repaired.
            return false;
        }
        if let Some(install) = self.snapshots.install.take_if(|install| install.record.id() == snapshot) {
            self.snapshots.postponed_install = Some(install.record.index);
        } else if self.snapshots.writer.take_if(|writer| writer.id() == snapshot).is_some() {
            self.machine.abandon_snapshot();
            self.snapshots.is_requested = true;
        } else {
            // The snapshot was already aborted.
            return true;
        }
        cx.shared.snapshot_retry_at = cx.env.now() + DISK_FULL_BACKOFF;
        let text = format!(
            "{}: its next snapshot has no room on the disk; it will be retried later. Free some space",
            self.group
        );
        cx.env.log(Level::Error, text);
        true
    }

    /// Aborts the fetch. The chunks received stay on disk for `PARTIAL_TTL`.
    fn abort_install(&mut self, cx: &mut Context, reason: &str) {
        let Some(install) = self.snapshots.install.take() else { return };
        cx.env.log(
            Level::Warn,
            format!("{}: fetching a snapshot stopped: {reason}; it will be tried again", self.group),
        );
        self.snapshots.partial = Some(PartialSnapshot { id: install.record.id(), since: cx.env.now() });
        self.step(cx, Input::SnapshotFailed { index: install.record.index });
    }

    /// Deletes a partial snapshot that has expired, or that the commit index has passed.
    fn tick_partial(&mut self, env: &mut Env) {
        let Some(partial) = self.snapshots.partial else { return };
        let obsolete = self.raft.commit_index() >= partial.id.index;
        if self.snapshots.install.is_none() && (obsolete || env.now().since(partial.since) > PARTIAL_TTL) {
            base::mark!("partial_snapshot_discarded");
            self.discard_partial(env);
        }
    }

    /// Deletes the chunks of an interrupted fetch.
    pub(super) fn discard_partial(&mut self, env: &mut Env) {
        if let Some(partial) = self.snapshots.partial.take() {
            env.append_to_wal(DiskOp::SnapshotAbandon { group: self.group, snapshot: partial.id });
        }
    }

    /// Switches to the fully loaded state.
    pub(super) fn finish_install(&mut self, cx: &mut Context, machine: StateMachine) {
        let Some(install) = self.snapshots.install.take() else { return };
        self.machine = machine;
        if cx.shared.is_tracking {
            base::mark!("changes_skipped_by_a_snapshot");
            cx.shared.key_changes.push(KeyChange::anything());
        }
        cx.shared.break_stream("a replica was far behind, and was replaced by a snapshot");
        self.machine.set_bugs(cx.env.config().bugs);
        let index = install.record.index;
        self.applied_term = install.record.term;
        self.log_bytes = 0;
        self.split.is_log_needed = false;
        let is_clean = self.machine.is_fully_committed();
        self.set_snapshot(install.record, is_clean);
        cx.env.counters_mut().snapshots_installed += 1;
        cx.env.record_event(NodeEvent::SnapshotInstalled(self.group));
        self.fail_inflight(cx);
        self.step(cx, Input::SnapshotInstalled { index });
    }

    /// Records the chunks that recovery found of an interrupted fetch.
    pub(crate) fn restore_partial(&mut self, id: Option<SnapshotId>, now: Time) {
        self.snapshots.partial = id.map(|id| PartialSnapshot { id, since: now });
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
