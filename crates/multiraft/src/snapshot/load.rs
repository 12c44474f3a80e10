//! Loads a snapshot from disk into a state machine, with one chunk in memory at a time. Both startup and
//! snapshot installation use this module. A chunk that can't be read is fetched from another replica with the
//! same snapshot.
//!
//! A loading replica neither serves nor applies, and none of its earlier state is in memory.

use super::fetch::{CHUNKS_IN_FLIGHT_MAX, ChunkFetcher};
use crate::groups::{MultiRaft, ReplicaState, Replicas};
use crate::shared::Shared;
use crate::startup::Source;
use crate::values::open_file;
use base::value_file::ValueFile;
use base::{GroupId, NodeId, ReplicaId};
use bytes::Bytes;
use catalog::state::placement::Placement;
use env::api::{Effect, Level};
use env::wal::DiskRead;
use env::wire::ChunkId;
use env::{Env, Io};
use keyspace::cold::FileId;
use shard::StateMachine;
use std::sync::Arc;
use storage::{DiskRequest, Op as DiskOp, SnapshotRecord, Token};

/// A snapshot that is being read from the disk.
#[derive(Debug)]
pub(crate) struct SnapshotLoader {
    group: GroupId,
    /// Whether this is the node's local group.
    is_local: bool,
    record: SnapshotRecord,
    next: u32,
    machine: Option<Box<StateMachine>>,
    /// The number of the snapshot's file, if cold values stay in that file.
    file: Option<FileId>,
    /// The disk request in flight.
    reading: Option<Token>,
    /// Fetches a chunk that couldn't be read.
    fetch: Option<ChunkFetcher>,
}

/// The result of one loading step.
#[derive(Debug)]
pub(crate) enum LoadProgress {
    /// More chunks remain.
    Pending,
    /// The state is complete.
    Done(Box<StateMachine>),
    /// The snapshot can't be loaded, for this reason.
    Failed(String),
}

impl SnapshotLoader {
    /// Starts loading for replica `id`.
    pub(crate) fn begin(env: &mut Env, group: GroupId, id: ReplicaId, record: SnapshotRecord) -> Self {
        let mut load = Self {
            group,
            is_local: id.is_local(),
            record,
            next: 0,
            machine: None,
            file: None,
            reading: None,
            fetch: None,
        };
        load.read_next(env);
        load
    }

    /// The snapshot.
    pub(crate) fn record(&self) -> &SnapshotRecord {
        &self.record
    }

    /// The state so far.
    pub(crate) fn machine_mut(&mut self) -> Option<&mut StateMachine> {
        self.machine.as_deref_mut()
    }

    /// Handles the opening of the snapshot's file for cold values. If the file couldn't be opened, the values
    /// are spilled instead.
    pub(crate) fn handle_opened(&mut self, token: Token, handle: Option<Arc<dyn ValueFile>>) -> LoadProgress {
        let machine = self.reading.take_if(|reading| *reading == token).and(self.machine.as_mut());
        if let Some((keyspace, handle)) = machine.and_then(|it| it.keyspace_mut()).zip(handle) {
            self.file =
                keyspace.begin_snapshot_file().inspect(|file| keyspace.adopt_snapshot_file(*file, handle));
        }
        LoadProgress::Pending
    }

    fn read_next(&mut self, env: &mut Env) {
        let token = env.disk_token();
        self.reading = Some(token);
        env.disk_reads_mut().insert(token, DiskRead::Load(self.group));
        env.emit(Effect::Disk(DiskRequest::ReadChunk {
            token,
            group: self.group,
            snapshot: self.record.id(),
            number: self.next,
        }));
    }

    /// Handles a chunk read; `bytes` is `None` if it failed.
    pub(crate) fn handle_read(&mut self, env: &mut Env, token: Token, bytes: Option<Bytes>) -> LoadProgress {
        if self.reading.take_if(|reading| *reading == token).is_none() {
            return LoadProgress::Pending;
        }
        if let Some(bytes) = bytes {
            return self.load_chunk(env, bytes, self.file);
        }
        let mut fetch = ChunkFetcher::new(env, self.group, self.record.id(), None);
        fetch.add_members(env, &self.record.membership);
        fetch.want(self.next);
        fetch.send_requests(env, CHUNKS_IN_FLIGHT_MAX);
        self.fetch = Some(fetch);
        // Fails at once if there is no peer to ask.
        self.tick(env, None)
    }

    /// Handles a peer's reply to a chunk request.
    pub(crate) fn handle_chunk(
        &mut self,
        env: &mut Env,
        from: NodeId,
        chunk: ChunkId,
        bytes: Option<Bytes>,
    ) -> LoadProgress {
        let Some(fetch) = &mut self.fetch else { return LoadProgress::Pending };
        let expected = self.record.chunks.get(chunk.number as usize);
        let is_valid = fetch.handle_chunk(env, from, chunk, bytes.as_ref(), expected);
        let Some(bytes) = bytes.filter(|_| is_valid) else { return LoadProgress::Pending };
        self.fetch = None;
        base::mark!("corrupt_chunk_fetched_from_peer");
        let text = "a chunk of its snapshot was corrupt; it was repaired from node";
        env.log(Level::Warn, format!("{}: {text} {from}", self.group));
        let (snapshot, number) = (self.record.id(), self.next);
        let op = DiskOp::SnapshotChunk { group: self.group, snapshot, number, bytes: bytes.clone() };
        env.append_to_wal(op);
        // Don't leave values in the open file, which still has the corrupt version of this chunk.
        self.load_chunk(env, bytes, None)
    }

    fn load_chunk(&mut self, env: &mut Env, bytes: Bytes, file: Option<FileId>) -> LoadProgress {
        let result = match &mut self.machine {
            None => StateMachine::from_header(bytes).map(|mut machine| {
                if self.is_local {
                    machine.init_local_group();
                } else if let Some((keyspace, cache)) = machine.keyspace_mut().zip(env.config().value_cache) {
                    keyspace.enable_value_cache(cache.value_bytes_min, env.config().bugs.values);
                    let snapshot = (self.group, self.record.id());
                    self.reading = Some(open_file(env, DiskRead::Load(self.group), Some(snapshot)));
                }
                self.machine = Some(Box::new(machine));
            }),
            Some(machine) => machine.load_chunk_from(&bytes, file.map(|file| (file, self.next))),
        };
        if let Err(error) = result {
            return LoadProgress::Failed(error.to_string());
        }
        self.next += 1;
        if (self.next as usize) < self.record.chunks.len() {
            return LoadProgress::Pending;
        }
        match self.machine.take() {
            // The header's applied index must match the record's, or the snapshot is mislabelled.
            Some(machine) if machine.applied() == self.record.index => LoadProgress::Done(machine),
            _ => LoadProgress::Failed("its snapshot's header has the wrong log index".into()),
        }
    }

    /// Retries a late chunk from other sources, or fails.
    pub(crate) fn tick(&mut self, env: &mut Env, placement: Option<&Placement>) -> LoadProgress {
        let Some(fetch) = &mut self.fetch else { return LoadProgress::Pending };
        fetch.add_sources(env, placement.into_iter().flat_map(Placement::all).map(|replica| replica.node));
        if fetch.tick(env) {
            return LoadProgress::Pending;
        }
        LoadProgress::Failed("a chunk of its snapshot is corrupt, and no reachable replica has it".into())
    }
}

impl ReplicaState {
    /// The loader, at a start or during an installation.
    pub(crate) fn loader_mut(&mut self) -> Option<&mut SnapshotLoader> {
        match self {
            Self::Absent | Self::Damaged(_) => None,
            Self::Loading(loading) => match &mut loading.source {
                Source::Snapshot(load) => Some(load),
                Source::Parent(_) => None,
            },
            Self::Active(replica) => replica.snapshots.loader_mut(),
        }
    }
}

impl Replicas {
    /// Reads the next chunk, unless the loader waits for something.
    pub(crate) fn resume_snapshot_loader(&mut self, shared: &mut Shared, env: &mut Env, group: GroupId) {
        let load = self[group].loader_mut();
        if let Some(load) = load.filter(|load| load.reading.is_none() && load.fetch.is_none()) {
            shared.values.touch(group);
            if !shared.values.await_spills(env, &shared.memory.spills, group) {
                load.read_next(env);
            }
        }
    }
}

impl MultiRaft {
    /// Handles a chunk read; `bytes` is `None` if it failed.
    pub(crate) fn handle_snapshot_read(
        &mut self,
        io: &mut Io,
        group: GroupId,
        token: Token,
        bytes: Option<Bytes>,
    ) {
        self.start_progress.add(bytes.as_ref().map_or(0, Bytes::len));
        self.step_snapshot_loader(io, group, |load, env| load.handle_read(env, token, bytes));
    }

    /// Routes a peer's chunk, or its reply that it has none, to an export, installation, repair or loader.
    pub(crate) fn handle_chunk(&mut self, io: &mut Io, from: NodeId, chunk: ChunkId, bytes: Option<Bytes>) {
        match self.replicas.get_mut(chunk.group).filter(|replica| !replica.is_loading()) {
            Some(replica) => {
                if let Some(failure) = replica.snapshots.handle_chunk(io.env, from, chunk, bytes) {
                    replica.step(&mut self.shared.context(io), failure);
                }
            }
            None => self.step_snapshot_loader(io, chunk.group, |load, env| {
                load.handle_chunk(env, from, chunk, bytes)
            }),
        }
    }

    /// Runs `step` on the group's snapshot loader, if it has one, and acts on the result.
    pub(crate) fn step_snapshot_loader(
        &mut self,
        io: &mut Io,
        group: GroupId,
        step: impl FnOnce(&mut SnapshotLoader, &mut Env) -> LoadProgress,
    ) {
        let Some(state) = self.replicas.state_mut(group) else { return };
        let id = match state {
            ReplicaState::Absent | ReplicaState::Damaged(_) => return,
            ReplicaState::Loading(loading) => loading.id,
            ReplicaState::Active(replica) => replica.id(),
        };
        let Some(load) = state.loader_mut() else { return };
        match step(load, io.env) {
            LoadProgress::Pending => self.replicas.resume_snapshot_loader(&mut self.shared, io.env, group),
            LoadProgress::Done(machine) => match state {
                ReplicaState::Active(replica) => {
                    replica.finish_install(&mut self.shared.context(io), *machine)
                }
                _ => self.finish_loading(io.env, group, *machine),
            },
            LoadProgress::Failed(reason) => {
                if let ReplicaState::Active(replica) = state {
                    replica.shut_down(&mut self.shared.context(io));
                }
                self.mark_damaged(io, group, id, &reason);
            }
        }
    }
}
