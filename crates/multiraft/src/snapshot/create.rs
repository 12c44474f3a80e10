//! Creates snapshots of the state machine, and serves their chunks to peers. A snapshot is written chunk by
//! chunk between log entries, so the shard keeps serving.

use super::chunks::{ChunkQueue, Filled};
use super::{Snapshots, spilled_bytes};
use crate::replica::Replica;
use crate::replica::split::SplitState;
use crate::shared::Context;
use crate::values::entries::ReplicaValues;
use crate::values::{OpenedFile, open_file};
use base::codec::Encode;
use base::{Duration, Index, Membership, NodeId};
use bytes::Bytes;
use catalog::Feature;
use env::Env;
use env::api::Effect;
use env::wal::DiskRead;
use env::wire::ChunkId;
use keyspace::Keyspace;
use keyspace::cold::FileId;
use raft::Raft;
use shard::StateMachine;
use shard::state_machine::State;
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

/// A handle that begins, pins, leases and aborts a replica's snapshots. It changes no data in the state
/// machine.
pub struct SnapshotControl<'a> {
    pub(super) snapshots: &'a mut Snapshots,
    pub(super) machine: &'a mut StateMachine,
    pub(super) raft: &'a Raft,
    pub(super) split: &'a SplitState,
    values: &'a ReplicaValues,
    /// The id that a snapshot of the current state has.
    pub(super) applied_id: SnapshotId,
}

impl Snapshots {
    /// Whether a snapshot is being created.
    pub(crate) fn is_creating(&self) -> bool {
        self.writer.is_some()
    }

    /// Whether snapshot `id` is being created.
    pub(crate) fn is_writing(&self, id: SnapshotId) -> bool {
        self.writer.as_ref().is_some_and(|writer| writer.id == id)
    }

    /// Whether a snapshot of the current state could begin now.
    pub(crate) fn can_begin(
        &self,
        raft: &Raft,
        machine: &StateMachine,
        split: &SplitState,
        values: &ReplicaValues,
    ) -> bool {
        let is_log_needed = split.is_log_needed && !base::bug!(machine.bugs().parent_compacts_early);
        self.writer.is_none()
            && !is_log_needed
            && !values.has_unreadable_value()
            && self.adoption.is_none()
            && !raft.is_replaying()
            && !self.has_diskless(machine)
            && self.install.is_none()
            && self.postponed_install.is_none()
            && !matches!(machine.state(), State::Blank)
            && machine.can_snapshot()
    }

    /// Whether the newest snapshot is clean and holds exactly the current state.
    pub(crate) fn is_current(&self, machine: &StateMachine) -> bool {
        machine.applied() == self.newest.index && self.is_clean && !self.newest.chunks.is_empty()
    }

    /// Whether most of the data that a start would load has been deleted since. A new snapshot then frees
    /// disk space, and lets the node start with less memory.
    fn has_shrunk(&self, machine: &StateMachine, log_bytes_max: u64) -> bool {
        self.replay_excess_bytes(machine) > machine.data_bytes().max(log_bytes_max / SHRUNK_PER_LOG)
    }

    /// Whether this replica's spill files, deleted values or log index are large enough to be worth a
    /// snapshot.
    fn has_cache_garbage(&self, machine: &StateMachine, log_bytes_max: u64) -> bool {
        let entries = machine.applied().0.saturating_sub(self.newest.index.0);
        let deleted_bytes = || self.memory_bytes.saturating_sub(machine.memory_bytes());
        machine.may_have_cold_values()
            && (spilled_bytes(machine) + deleted_bytes() > log_bytes_max.max(machine.memory_bytes() / 2)
                || entries > ENTRIES_MIN.max(machine.memory_bytes() / BYTES_PER_ENTRY))
    }

    /// The size so far of the snapshot being created.
    pub(crate) fn written_bytes(&self) -> u64 {
        self.writer.as_ref().map_or(0, |writer| writer.bytes)
    }

    /// Writes the next chunk of the snapshot being created, or its manifest after the last.
    pub(super) fn advance(&mut self, machine: &mut StateMachine, cx: &mut Context) {
        if machine.available().is_some_and(|available| available.store().has_snapshot_overflowed()) {
            return self.postpone(machine, cx.env);
        }
        let (Some(writer), queue, env) =
            (self.writer.as_mut().filter(|it| !it.is_sealed()), &mut self.queue, &mut *cx.env)
        else {
            return;
        };
        let is_paused = machine.keyspace().is_some_and(Keyspace::is_snapshot_paused);
        let is_slow = writer.bytes < 2 * self.log_bytes;
        let chunks_max = writer.file.map_or(WRITES_MAX, |_| COLD_CHUNKS_MAX[usize::from(is_slow)]);
        // The number of chunks in flight rises gradually, so that no step walks over many chunks.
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
            let Some(mut chunk) = machine.next_open_chunk(bytes, target) else {
                writer.complete = true;
                break;
            };
            if chunk.load_mut().is_some_and(|load| load.bytes() as usize > LARGE_CHUNK_FACTOR * bytes) {
                writer.large_chunk_end = begun + 1;
            }
            queue.push(env, &mut cx.shared.values, self.group, chunk);
        }
        while let Some(chunk) = queue.pop() {
            let Ok(chunk) = chunk else { return self.postpone(machine, env) };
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
    pub(crate) fn handle_filled_chunk(
        &mut self,
        machine: &mut StateMachine,
        cx: &mut Context,
        task: u64,
        chunk: Filled,
    ) {
        self.queue.handle_filled(task, chunk);
        self.advance(machine, cx);
    }

    /// Reads cold values from the newest snapshot from now on. If that file couldn't be opened, the older
    /// files stay in use.
    pub(crate) fn adopt(&mut self, machine: &mut StateMachine, token: Token, opened: OpenedFile) {
        let adoption = self.adoption.take_if(|(request, _)| *request == token);
        if let (Some((_, file)), Ok(handle), Some(keyspace)) = (adoption, opened, machine.keyspace_mut()) {
            keyspace.adopt_snapshot_file(file, handle);
        }
    }

    /// Handles a completed write of the snapshot being created. Once the snapshot is durable, returns its
    /// record and whether it is clean.
    fn handle_created_write(
        &mut self,
        machine: &mut StateMachine,
        cx: &mut Context,
        token: Token,
    ) -> Option<(SnapshotRecord, bool)> {
        let writer = self.writer.as_mut()?;
        if writer.sealed.as_ref().is_none_or(|(sealing, _)| *sealing != token) {
            writer.writing.retain(|chunk| *chunk != token);
            self.advance(machine, cx);
            return None;
        }
        let SnapshotWriter { id, file, is_clean, sealed, .. } = self.writer.take()?;
        cx.env.counters_mut().snapshots_taken += 1;
        let snapshot = Some((self.group, id));
        self.adoption = file.map(|file| (open_file(cx.env, DiskRead::Adoption(self.group), snapshot), file));
        Some((sealed?.1, is_clean))
    }

    /// Aborts the snapshot being created, unless its manifest is already being written. Such a snapshot is as
    /// good as complete.
    pub(crate) fn abort(&mut self, machine: &mut StateMachine, env: &mut Env) {
        if let Some(writer) = self.writer.take_if(|writer| writer.sealed.is_none()) {
            machine.abandon_snapshot();
            self.queue = ChunkQueue::default();
            if writer.chunks.is_empty() {
                return;
            }
            env.append_to_wal(DiskOp::SnapshotAbandon { group: self.group, snapshot: writer.id });
        }
    }
}

impl SnapshotControl<'_> {
    /// Begins a snapshot if the log is long enough, or if a snapshot is needed for another reason. Returns
    /// whether a snapshot has begun.
    pub(super) fn begin_if_due(&mut self, cx: &mut Context, log_bytes_max: u64, pinned: bool) -> bool {
        let long = self.snapshots.log_bytes > log_bytes_max.max(self.snapshots.bytes)
            || self.snapshots.has_shrunk(self.machine, log_bytes_max)
            || self.snapshots.has_cache_garbage(self.machine, log_bytes_max);
        // A follower that needs the current snapshot and the log after it must be able to finish, or it would
        // never catch up.
        let feeds_follower = cx.env.now().since(self.snapshots.chunk_served_at) < CATCH_UP_GRACE
            || cx.env.now() < self.snapshots.pinned_until
            || self.raft.has_follower_catching_up(cx.env.now(), CATCH_UP_GRACE);
        let busy =
            feeds_follower && self.snapshots.log_bytes < (log_bytes_max * 8).max(self.snapshots.bytes * 2);
        // A log that is long only because of uncommitted entries gives a new snapshot nothing to cover.
        let has_advanced = self.machine.applied() > self.raft.snapshot_index();
        // Snapshots during an upload would write its pieces again and again, and free little.
        let is_uploading = self.snapshots.log_bytes < 2 * self.machine.uploads().memory_bytes();
        let wanted = self.snapshots.is_corrupt
            || (has_advanced && self.snapshots.is_requested && cx.env.now() >= self.snapshots.pinned_until)
            || (has_advanced && !busy && !is_uploading && (long || (pinned && self.snapshots.log_bytes > 0)));

        let due = wanted && cx.env.now() >= cx.shared.snapshot_retry_at && self.can_begin();
        if due {
            self.begin(cx.env);
            self.snapshots.advance(self.machine, cx);
        }
        due
    }

    /// Returns the id of a snapshot of the current state, beginning one if necessary. `None` if that isn't
    /// possible now, for example while the state has uncommitted changes.
    pub fn ensure_current(&mut self, env: &mut Env) -> Option<SnapshotId> {
        if self.snapshots.is_current(self.machine) || base::bug!(env.config().bugs.export_reuses_snapshot) {
            return Some(self.snapshots.newest.id());
        }
        let has_advanced = self.machine.applied() > self.raft.snapshot_index();
        if !has_advanced || !self.can_begin() || !self.machine.is_fully_committed() {
            return None;
        }
        self.begin(env);
        self.snapshots.writer.as_ref().map(|writer| writer.id)
    }

    pub(super) fn can_begin(&self) -> bool {
        self.snapshots.can_begin(self.raft, self.machine, self.split, self.values)
    }

    pub(super) fn begin(&mut self, env: &mut Env) {
        self.snapshots.discard_partial(env);
        let SnapshotId { mut index, term } = self.applied_id;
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
        (self.snapshots.log_bytes, self.snapshots.peak_bytes) = (0, self.machine.data_bytes());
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
}

impl Replica {
    pub(super) fn snapshot_starter(&mut self) -> SnapshotControl<'_> {
        let applied_id = self.applied_id();
        let Self { snapshots, machine, raft, split, values, .. } = self;
        SnapshotControl { snapshots, machine, raft, split, values, applied_id }
    }

    /// Handles a completed chunk or manifest write, of a snapshot being created or installed. Writes are
    /// matched by token, because the writes of an aborted snapshot may still be in flight.
    pub(crate) fn handle_snapshot_write(&mut self, cx: &mut Context, token: Token) {
        if self.snapshots.seals_install(token) {
            // Drop the old state before any of the new state is in memory. The old log is gone from disk too.
            // Raft still has that log, but appends nothing until it learns that the snapshot is installed.
            self.machine = StateMachine::new(State::Blank);
            self.unapplied.clear();
            self.values = ReplicaValues::default();
            self.snapshots.begin_loading(cx.env, self.raft.id());
            cx.shared.wake(self.group);
        } else if self.snapshots.handle_install_write(cx.env, token) {
            cx.shared.wake(self.group);
        } else if let Some((record, is_clean)) =
            self.snapshots.handle_created_write(&mut self.machine, cx, token)
        {
            self.values.forget_bad_file();
            // Keep the entries that followers still need cached, as far as memory allows.
            let keep = lowest_needed(&self.raft).min(record.index.next());
            self.raft.snapshot_taken(record.index, record.to_bytes(), keep);
            self.snapshots.set_newest(&self.machine, &self.split, record, is_clean);
            cx.shared.dirty.push(self.group);
        }
    }

    /// Whether a snapshot is being created.
    pub fn is_snapshotting(&self) -> bool {
        self.snapshots.is_creating()
    }

    /// Whether snapshot `id` is being created.
    pub fn is_writing_snapshot(&self, id: SnapshotId) -> bool {
        self.snapshots.is_writing(id)
    }

    /// Whether a snapshot of the current state could begin now.
    pub fn can_begin_snapshot(&self) -> bool {
        self.snapshots.can_begin(&self.raft, &self.machine, &self.split, &self.values)
    }

    /// Whether the newest snapshot is clean and holds exactly the current state.
    pub fn has_current_snapshot(&self) -> bool {
        self.snapshots.is_current(&self.machine)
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

fn lowest_needed(raft: &Raft) -> Index {
    if !raft.is_leader() {
        return Index(u64::MAX);
    }
    let me = raft.id();
    let followers = raft.progress().filter(|(id, _)| *id != me);
    followers.map(|(_, progress)| progress.matched().next()).min().unwrap_or(Index(u64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{GROUP, TestNode, empty_shard, leader};

    #[test]
    fn long_log_begins_a_snapshot_unless_a_new_shard_needs_the_log() {
        let (mut snapshots, mut node, mut machine) = (Snapshots::new(GROUP), TestNode::new(), empty_shard());
        let (raft, mut split, values) = (&leader(), SplitState::default(), &ReplicaValues::default());
        let applied_id = SnapshotId { index: Index(1), term: raft.term() };
        machine.apply_empty(Index(1));
        node.wait_ms(10_000);
        for (more_bytes, is_log_needed, begins) in [(1000, false, false), (1, true, false), (0, false, true)]
        {
            snapshots.add_log_bytes(more_bytes);
            split.is_log_needed = is_log_needed;
            let (snapshots, machine, split) = (&mut snapshots, &mut machine, &split);
            let mut starter = SnapshotControl { snapshots, machine, raft, split, values, applied_id };
            assert_eq!(starter.begin_if_due(&mut node.context(), 1000, false), begins);
        }
        assert!(snapshots.is_writing(applied_id) && snapshots.log_bytes() == 0);
        snapshots.postpone(&mut machine, &mut node.env);
        assert!(!snapshots.is_creating() && snapshots.has_work(&machine), "another snapshot is requested");
    }
}
