//! Creates snapshots of the state machine, and serves their chunks to peers. A snapshot is written chunk by
//! chunk between log entries, so the shard keeps serving.

use super::chunks::{ChunkQueue, Filled};
use crate::replica::Replica;
use crate::shared::Context;
use crate::values::open_file;
use base::codec::Encode;
use base::value_file::ValueFile;
use base::{Duration, Index, Membership, NodeId};
use bytes::Bytes;
use catalog::Feature;
use env::Env;
use env::api::Effect;
use env::wal::DiskRead;
use env::wire::ChunkId;
use keyspace::Keyspace;
use keyspace::cold::FileId;
use shard::state_machine::State;
use std::sync::Arc;
use storage::{ChunkInfo, DiskRequest, Op as DiskOp, SnapshotId, SnapshotRecord, Token};

/// The maximum number of chunk writes in flight. Serializing a chunk blocks the engine, and WAL writes queue
/// behind it.
const WRITES_MAX: usize = 1;
/// The maximum number of chunks in flight with a value cache, where chunks first wait for their values. The
/// second limit applies while the snapshot is written less than twice as fast as the log.
const COLD_CHUNKS_MAX: [usize; 2] = [4, 24];
/// A chunk is large if its cold values have this many times the usual size of a chunk.
const LARGE_CHUNK_FACTOR: usize = 4;

/// With a value cache, a snapshot is due after this many entries, or after one entry per `BYTES_PER_ENTRY` of
/// data if that is more. The log's index takes memory for each write.
const ENTRIES_MIN: u64 = 256 << 10;
const BYTES_PER_ENTRY: u64 = 4 << 10;

/// A state that has shrunk by less than `1 / SHRUNK_PER_LOG` of `log_bytes_max` isn't worth a snapshot.
const SHRUNK_PER_LOG: u64 = 4;

/// For this long after contact with a follower that is catching up, the current snapshot isn't replaced,
/// unless the log grows too large.
pub(super) const CATCH_UP_GRACE: Duration = Duration::from_secs(2);

/// A snapshot being created.
#[derive(Debug)]
pub(super) struct SnapshotWriter {
    id: SnapshotId,
    membership: Membership,
    chunks: Vec<ChunkInfo>,
    /// The total size of `chunks`.
    bytes: u64,
    /// The number of chunks up to the last chunk with large cold values. No further chunk begins until these
    /// chunks are written.
    large_chunk_end: usize,
    /// The number of the snapshot's file, if cold values will be read from that file.
    file: Option<FileId>,
    /// Chunk writes in flight.
    writing: Vec<Token>,
    complete: bool,
    /// Whether the state had no uncommitted changes of prepared transactions when the snapshot began.
    is_clean: bool,
    /// The manifest and the token of its write, once that write is submitted.
    sealed: Option<(Token, SnapshotRecord)>,
}

impl Replica {
    /// Whether a snapshot is being created.
    pub fn is_snapshotting(&self) -> bool {
        self.snapshots.writer.is_some()
    }

    /// Begins a snapshot if the log is long enough, or if a snapshot is needed for another reason. Returns
    /// whether a snapshot has begun.
    pub(super) fn begin_snapshot_if_due(
        &mut self,
        cx: &mut Context,
        log_bytes_max: u64,
        pinned: bool,
    ) -> bool {
        let long = self.log_bytes > log_bytes_max.max(self.snapshots.bytes)
            || self.has_shrunk(log_bytes_max)
            || self.has_cache_garbage(log_bytes_max);
        // A follower that needs the current snapshot and the log after it must be able to finish, or it would
        // never catch up.
        let feeds_follower = cx.env.now().since(self.snapshots.chunk_served_at) < CATCH_UP_GRACE
            || cx.env.now() < self.snapshots.pinned_until
            || self.raft.has_follower_catching_up(cx.env.now(), CATCH_UP_GRACE);
        let busy = feeds_follower && self.log_bytes < (log_bytes_max * 8).max(self.snapshots.bytes * 2);
        // A log that is long only because of uncommitted entries gives a new snapshot nothing to cover.
        let has_advanced = self.machine.applied() > self.raft.snapshot_index();
        // Snapshots during an upload would write its pieces again and again, and free little.
        let is_uploading = self.log_bytes < 2 * self.machine.uploads().memory_bytes();
        let wanted = self.snapshots.is_corrupt
            || (has_advanced && self.snapshots.is_requested && cx.env.now() >= self.snapshots.pinned_until)
            || (has_advanced && !busy && !is_uploading && (long || (pinned && self.log_bytes > 0)));

        let due = wanted && cx.env.now() >= cx.shared.snapshot_retry_at && self.can_begin_snapshot();
        if due {
            self.discard_partial(cx.env);
            self.begin_snapshot(cx.env);
            self.advance_snapshot(cx);
        }
        due
    }

    /// Whether most of the data that a start would load has been deleted since. A new snapshot then frees
    /// disk space, and lets the node start with less memory.
    fn has_shrunk(&self, log_bytes_max: u64) -> bool {
        self.replay_excess_bytes() > self.machine.data_bytes().max(log_bytes_max / SHRUNK_PER_LOG)
    }

    /// Whether this replica's spill files, deleted values or log index are large enough to be worth a
    /// snapshot.
    fn has_cache_garbage(&self, log_bytes_max: u64) -> bool {
        let entries = self.machine.applied().0.saturating_sub(self.snapshots.newest.index.0);
        let deleted_bytes = || self.snapshots.memory_bytes.saturating_sub(self.machine.memory_bytes());
        self.machine.may_have_cold_values()
            && (self.spilled_bytes() + deleted_bytes() > log_bytes_max.max(self.machine.memory_bytes() / 2)
                || entries > ENTRIES_MIN.max(self.machine.memory_bytes() / BYTES_PER_ENTRY))
    }

    /// The size so far of the snapshot being created.
    pub(crate) fn written_snapshot_bytes(&self) -> u64 {
        self.snapshots.writer.as_ref().map_or(0, |writer| writer.bytes)
    }

    /// Whether a snapshot of the current state could begin now.
    pub fn can_begin_snapshot(&self) -> bool {
        let is_log_needed = self.split.is_log_needed;
        let is_log_needed = is_log_needed && !base::bug!(self.machine.bugs().parent_compacts_early);
        self.snapshots.writer.is_none()
            && !is_log_needed
            && !self.has_unreadable_value()
            && self.snapshots.adoption.is_none()
            && !self.raft.is_replaying()
            && !self.has_diskless_snapshot()
            && self.snapshots.install.is_none()
            && self.snapshots.postponed_install.is_none()
            && !matches!(self.machine.state(), State::Blank)
            && self.machine.can_snapshot()
    }

    /// Whether the newest snapshot is clean and holds exactly the current state.
    pub fn has_current_snapshot(&self) -> bool {
        self.machine.applied() == self.snapshots.newest.index
            && self.snapshots.is_clean
            && !self.snapshots.newest.chunks.is_empty()
    }

    /// Returns the id of a snapshot of the current state, beginning one if necessary. `None` if that isn't
    /// possible now, for example while the state has uncommitted changes.
    pub(crate) fn ensure_current_snapshot(&mut self, env: &mut Env) -> Option<SnapshotId> {
        if self.has_current_snapshot() || base::bug!(env.config().bugs.export_reuses_snapshot) {
            return Some(self.snapshots.newest.id());
        }
        let has_advanced = self.machine.applied() > self.raft.snapshot_index();
        if !has_advanced || !self.can_begin_snapshot() || !self.machine.is_fully_committed() {
            return None;
        }
        self.discard_partial(env);
        self.begin_snapshot(env);
        self.snapshots.writer.as_ref().map(|writer| writer.id)
    }

    /// Whether snapshot `id` is being created.
    pub fn is_writing_snapshot(&self, id: SnapshotId) -> bool {
        self.snapshots.writer.as_ref().is_some_and(|writer| writer.id == id)
    }

    pub(super) fn begin_snapshot(&mut self, env: &Env) {
        let mut index = self.machine.applied();
        let term = self.applied_term;
        let is_clean = self.machine.is_fully_committed();
        if base::bug!(self.machine.bugs().snapshot_drops_entry) && self.raft.last_index() > index {
            let applied = index;
            index = applied.next();
            self.machine.set_applied(index);
            self.machine.begin_snapshot();
            self.machine.set_applied(applied);
        } else {
            self.machine.begin_snapshot();
        }
        if let Some(keyspace) = self.machine.keyspace_mut().filter(|_| !env.supports(Feature::DocumentParts))
        {
            keyspace.keep_documents_whole();
        }
        (self.log_bytes, self.snapshots.peak_bytes) = (0, self.machine.data_bytes());
        self.snapshots.queue = ChunkQueue::default();
        self.snapshots.writer = Some(SnapshotWriter {
            id: SnapshotId { index, term },
            membership: self.raft.membership().clone(),
            chunks: Vec::new(),
            bytes: 0,
            large_chunk_end: 0,
            file: self.machine.keyspace_mut().and_then(Keyspace::begin_snapshot_file),
            writing: Vec::new(),
            complete: false,
            is_clean,
            sealed: None,
        });
    }

    /// Writes the next chunk of the snapshot being created, or its manifest after the last.
    pub(super) fn advance_snapshot(&mut self, cx: &mut Context) {
        let (Some(writer), queue, env) = (
            self.snapshots.writer.as_mut().filter(|it| !it.is_sealed()),
            &mut self.snapshots.queue,
            &mut *cx.env,
        ) else {
            return;
        };
        let is_paused = self.machine.keyspace().is_some_and(Keyspace::is_snapshot_paused);
        let is_slow = writer.bytes < 2 * self.log_bytes;
        let chunks_max = writer.file.map_or(WRITES_MAX, |_| COLD_CHUNKS_MAX[usize::from(is_slow)]);
        // The window opens gradually, so that no step walks over many chunks.
        for _ in 0..2 {
            let (begun, in_flight) = (writer.chunks.len() + queue.len(), writer.writing.len() + queue.len());
            if writer.complete
                || is_paused
                || in_flight >= chunks_max
                || begun - in_flight < writer.large_chunk_end
            {
                break;
            }
            let (bytes, target) =
                (env.config().snapshot_chunk_bytes, writer.file.map(|file| (file, begun as u32)));
            let Some(mut chunk) = self.machine.next_open_chunk(bytes, target) else {
                writer.complete = true;
                break;
            };
            if chunk.load_mut().is_some_and(|load| load.bytes() as usize > LARGE_CHUNK_FACTOR * bytes) {
                writer.large_chunk_end = begun + 1;
            }
            queue.push(env, &mut cx.shared.values, self.group, chunk);
        }
        while let Some(chunk) = queue.pop() {
            let Ok(chunk) = chunk else { return self.postpone_snapshot(env) };
            writer.bytes += chunk.len() as u64;
            let number = writer.chunks.len() as u32;
            writer.chunks.push(ChunkInfo::of(&chunk));
            let op = DiskOp::SnapshotChunk {
                group: self.group,
                snapshot: writer.id,
                number,
                bytes: Bytes::from(chunk),
            };
            writer.writing.push(env.write_snapshot_op(self.group, op));
        }
        if writer.complete && writer.writing.len() + queue.len() == 0 {
            let record = SnapshotRecord {
                index: writer.id.index,
                term: writer.id.term,
                membership: std::mem::take(&mut writer.membership),
                chunks: std::mem::take(&mut writer.chunks),
            };
            let op = DiskOp::SnapshotDone { group: self.group, snapshot: record.clone(), reset_log: false };
            writer.sealed = Some((env.write_snapshot_op(self.group, op), record));
        }
    }

    /// Handles a chunk whose cold values have been read.
    pub(crate) fn handle_filled_chunk(&mut self, cx: &mut Context, task: u64, chunk: Filled) {
        self.snapshots.queue.handle_filled(task, chunk);
        self.advance_snapshot(cx);
    }

    /// Reads cold values from the newest snapshot from now on. If that file couldn't be opened, the older
    /// files stay in use.
    pub(crate) fn adopt_snapshot(&mut self, token: Token, handle: Option<Arc<dyn ValueFile>>) {
        let adoption = self.snapshots.adoption.take_if(|(request, _)| *request == token);
        if let (Some((_, file)), Some(handle), Some(keyspace)) =
            (adoption, handle, self.machine.keyspace_mut())
        {
            keyspace.adopt_snapshot_file(file, handle);
        }
    }

    /// Handles a completed chunk or manifest write, of a snapshot being created or installed. Writes are
    /// matched by token, because the writes of an aborted snapshot may still be in flight.
    pub(crate) fn handle_snapshot_write(&mut self, cx: &mut Context, token: Token) {
        if self.handle_install_write(cx.env, token) {
            // The installation may have dropped the old state.
            cx.shared.wake(self.group);
            return;
        }
        let Some(writer) = &mut self.snapshots.writer else { return };
        if writer.sealed.as_ref().is_none_or(|(sealing, _)| *sealing != token) {
            writer.writing.retain(|chunk| *chunk != token);
            self.advance_snapshot(cx);
            return;
        }
        let Some(writer) = self.snapshots.writer.take() else { return };
        let (is_clean, Some((_, record))) = (writer.is_clean, writer.sealed) else { return };
        cx.env.counters_mut().snapshots_taken += 1;
        self.forget_bad_file();
        let snapshot = Some((self.group, writer.id));
        self.snapshots.adoption =
            writer.file.map(|file| (open_file(cx.env, DiskRead::Adoption(self.group), snapshot), file));
        // Keep the entries that followers still need cached, as far as memory allows.
        let keep = self.lowest_needed().min(record.index.next());
        self.raft.snapshot_taken(record.index, record.to_bytes(), keep);
        self.set_snapshot(record, is_clean);
        cx.shared.dirty.push(self.group);
    }

    fn lowest_needed(&self) -> Index {
        if !self.raft.is_leader() {
            return Index(u64::MAX);
        }
        let me = self.raft.id();
        let followers = self.raft.progress().filter(|(id, _)| *id != me);
        followers.map(|(_, progress)| progress.matched().next()).min().unwrap_or(Index(u64::MAX))
    }

    /// Under a memory cap, postpones a snapshot if a repair of the available databases is replacing much of
    /// the snapshot's data. The snapshot would keep all the old values in memory.
    pub(crate) fn postpone_snapshot_for_repair(&mut self, env: &mut Env) {
        let store = self.machine.available().map(|it| it.store()).filter(|it| it.is_committing_repair());
        if store
            .zip(env.config().share_bytes())
            .is_some_and(|(store, share)| store.preserved_bytes() > share / 2)
        {
            self.abort_snapshot(env);
            self.request_snapshot();
        }
    }

    /// Aborts the snapshot being created, unless its manifest is already being written. Such a snapshot is as
    /// good as complete.
    pub(crate) fn abort_snapshot(&mut self, env: &mut Env) {
        if let Some(writer) = self.snapshots.writer.take_if(|writer| writer.sealed.is_none()) {
            self.machine.abandon_snapshot();
            self.snapshots.queue = ChunkQueue::default();
            if writer.chunks.is_empty() {
                return;
            }
            env.append_to_wal(DiskOp::SnapshotAbandon { group: self.group, snapshot: writer.id });
        }
    }
}

impl SnapshotWriter {
    pub(super) fn id(&self) -> SnapshotId {
        self.id
    }

    /// Whether the manifest's write has been submitted.
    pub(super) fn is_sealed(&self) -> bool {
        self.sealed.is_some()
    }
}

/// Reads a chunk from disk for a peer.
pub(crate) fn serve_chunk(env: &mut Env, to: NodeId, chunk: ChunkId) {
    let token = env.disk_token();
    env.disk_reads_mut().insert(token, DiskRead::Chunk { to, id: chunk });
    env.emit(Effect::Disk(DiskRequest::ReadChunk {
        token,
        group: chunk.group,
        snapshot: SnapshotId { index: chunk.index, term: chunk.term },
        number: chunk.number,
    }));
}
