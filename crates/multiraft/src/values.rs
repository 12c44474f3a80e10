//! The value cache of a node (`docs/decisions/0059-cold-values.md`). This file starts the tasks that read and
//! write cold values, and hands each task's result to its waiter.
//!
//! `cache` keeps the replicas within the cache's size. `entries` loads values before their entries are
//! applied, and `reads` and `read_queue` serve queries. `repair` replaces unreadable values, and `limits` and
//! `fixing` say how much fits into memory and the disk. `catching_up` tells which replicas the disk holds
//! back.

use crate::groups::{MultiRaft, ReplicaState, Replicas};
use crate::shared::{Context, Shared};
use base::value_file::ValueFile;
use base::{Duration, GroupId, NodeId, OrdMap, Time};
use catalog::view::CatalogView;
use env::api::{Effect, LongWork};
use env::wal::DiskRead;
use env::{Env, Io};
use keyspace::Keyspace;
use shard::state_machine::cold::task::ValueTask;
use std::sync::Arc;
use storage::{DiskRequest, ReadError, SnapshotId, Token};

mod cache;
mod catching_up;
pub(crate) mod entries;
mod fixing;
pub(crate) mod limits;
mod read_queue;
pub(crate) mod reads;
mod repair;

pub(crate) use cache::Spills;

/// The disk is suspected of a stall once a task has taken this long.
const STALL_AFTER: Duration = Duration::from_secs(1);

/// The value cache's state that a node's replicas share.
#[derive(Debug, Default)]
pub(crate) struct Values {
    /// The tasks in flight or under repair, oldest first.
    tasks: OrdMap<u64, Task>,
    last_id: u64,
    /// When a task has last returned.
    answered_at: Time,
    /// The disk's free bytes at the last measurement, the bytes that had been spilled by then, and the time.
    last_measurement: (u64, u64, Time),
    /// The disk counts as full until this time.
    lacks_room_until: Time,
    cache: cache::Cache,
    reads: reads::Reads,
    read_queue: read_queue::ReadQueue,
    repairs: OrdMap<u64, repair::Repair>,
    /// The members that have a value cache, or had one before they went down, each with its
    /// `loaded-bytes-max`.
    pub(crate) cached_nodes: OrdMap<NodeId, u64>,
}

#[derive(Clone, Copy, Debug)]
struct Task {
    group: GroupId,
    since: Time,
    purpose: Purpose,
}

/// The waiter for a task's result.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Purpose {
    Spill,
    /// A query.
    Read(reads::Reader, read_queue::Size),
    /// The replica itself, for an entry, an index, or the check of a value that was unreadable. Holds the
    /// load's size in bytes.
    Replica(u64),
    Chunk,
    /// A node's request for digests.
    Digests(NodeId, u64),
    /// A node's request for a value.
    Peer(NodeId, u64),
}

impl Values {
    #[inline]
    pub(crate) fn is_used_anywhere(&self) -> bool {
        !self.cached_nodes.is_empty()
    }

    /// Hands a task to the driver, and returns its id.
    pub(crate) fn start(&mut self, env: &mut Env, group: GroupId, purpose: Purpose, task: ValueTask) -> u64 {
        self.last_id += 1;
        self.tasks.insert(self.last_id, Task { group, since: env.now(), purpose });
        env.emit(LongWork::Values(self.last_id, Box::new(task)).into_effect(group));
        self.last_id
    }

    /// Whether the disk seems not to answer. Queries may queue for long while the disk does answer, but other
    /// tasks don't.
    pub(crate) fn is_stalled(&self, now: Time) -> bool {
        let old = self.tasks.iter().take_while(|(_, task)| now.since(task.since) >= STALL_AFTER);
        old.filter(|(id, _)| !self.repairs.contains_key(id)).any(|(_, task)| {
            now.since(self.answered_at) >= STALL_AFTER
                || !matches!(task.purpose, Purpose::Read(..)) && now.since(task.since) >= STALL_AFTER * 5
        })
    }
}

/// The result of `open_file`.
pub(crate) type OpenedFile = Result<Arc<dyn ValueFile>, ReadError>;

/// Opens a snapshot for reading its values. Without a `snapshot`, opens a new spill file.
pub(crate) fn open_file(env: &mut Env, purpose: DiskRead, snapshot: Option<(GroupId, SnapshotId)>) -> Token {
    let token = env.disk_token();
    env.disk_reads_mut().insert(token, purpose);
    env.emit(Effect::Disk(DiskRequest::OpenValues { token, snapshot }));
    token
}

impl ReplicaState {
    /// The replica's keyspace, or the keyspace that it is loading.
    fn keyspace_mut(&mut self) -> Option<&mut Keyspace> {
        match self.loader_mut().is_some() {
            true => self.loader_mut()?.machine_mut()?.keyspace_mut(),
            false => self.active_mut()?.machine.keyspace_mut(),
        }
    }
}

/// A handle that ends the value cache's tasks, repairs values, and keeps the replicas within the cache's
/// size.
pub(crate) struct ColdValues<'a> {
    replicas: &'a mut Replicas,
    shared: &'a mut Shared,
    view: &'a CatalogView,
}

impl MultiRaft {
    /// The handle of the value cache.
    #[inline]
    pub(crate) fn cold_values(&mut self) -> ColdValues<'_> {
        let Self { replicas, shared, view, .. } = self;
        ColdValues { replicas, shared, view }
    }

    /// Whether any member has a value cache, as far as this node knows.
    #[inline]
    pub fn has_value_caches(&self) -> bool {
        self.shared.values.is_used_anywhere()
    }

    /// Handles the result of `open_file`.
    pub(crate) fn handle_opened(&mut self, io: &mut Io, token: Token, file: OpenedFile) {
        match io.env.disk_reads_mut().remove(&token) {
            Some(DiskRead::Spill(group)) => self.cold_values().handle_spill_file(io, group, file),
            Some(DiskRead::Load(group)) => {
                self.step_snapshot_loader(io, group, |load, _| load.handle_opened(token, file.ok()))
            }
            Some(DiskRead::Adoption(group)) if let Some(it) = self.replica_mut(group) => {
                it.snapshots.adopt(&mut it.machine, token, file)
            }
            _ => {}
        }
    }

    /// Retries, timeouts, and the loads for new indexes.
    pub(crate) fn tick_values(&mut self, io: &mut Io) {
        let own = self.memory_view().cache_usage(io.env);
        let (nodes, me) = (&mut self.shared.values.cached_nodes, io.env.me());
        nodes.retain(|node, _| io.env.peers().contains_key(node));
        let peers = self.shared.memory.reports.of_peers(me).map(|(node, report)| (node, report.cache));
        for (node, cache) in peers.chain([(me, own)]) {
            match cache {
                Some(cache) => nodes.insert(node, cache.loaded_bytes_max),
                None => nodes.remove(&node),
            };
        }
        if io.env.config().value_cache.is_none() {
            return;
        }
        self.cold_values().tick_repairs(io);
        reads::tick(&mut self.shared.context(io));
        for group in self.ticks.due() {
            if let Some(replica) = self.replicas.get_mut(group) {
                replica.tick_damage(&mut self.shared.context(io));
                replica.value_loader().load_indexed_values(&mut self.shared.context(io));
            }
            self.shared.values.touch(group);
        }
        self.cold_values().tick_disk_room(io.env);
    }
}

impl ColdValues<'_> {
    /// Handles a task that has run.
    pub(crate) fn handle_task(&mut self, io: &mut Io, id: u64, mut task: Box<ValueTask>) {
        self.shared.values.answered_at = io.env.now();
        let Some(&Task { group, purpose, .. }) = self.shared.values.tasks.get(&id) else { return };
        if let Some(load) = task.load_mut() {
            io.env.counters_mut().values.disk_reads += std::mem::take(&mut load.reads);
            if load.missing().next().is_some() && !matches!(purpose, Purpose::Peer(..)) {
                return self.begin_repair(io, id, group, task);
            }
        }
        self.finish_task(io, id, *task);
    }

    /// Ends a task that has succeeded, or has failed for good.
    fn finish_task(&mut self, io: &mut Io, id: u64, mut task: ValueTask) {
        let Some(Task { group, since, purpose }) = self.shared.values.tasks.remove(&id) else { return };
        if matches!(purpose, Purpose::Read(..) | Purpose::Replica(_)) {
            let took_us = io.env.now().since(since).as_micros() as u64;
            io.env.counters_mut().values.load_latency.record(took_us);
        }
        if let Purpose::Replica(bytes) = purpose {
            self.shared.values.end_load(bytes);
        }
        if let ValueTask::Spill(spill) = task {
            return self.handle_spilled(io, group, spill);
        }
        let cx: &mut Context = &mut self.shared.context(io);
        let mut replica = self.replicas.get_mut(group);
        let fills_cache = matches!(purpose, Purpose::Replica(_))
            || matches!(&task, ValueTask::Read(it) if it.fills_cache())
                && !cx.shared.memory.lacks_index_memory(cx.env);
        let failure = task.load_mut().and_then(|load| load.describe_failure());
        if let Some((replica, load)) = replica.as_mut().zip(task.load_mut()) {
            replica.values.record_load(&replica.machine, &mut replica.snapshots, cx, group, load, self.view);
            // A repaired value must replace its bad copy.
            if fills_cache || load.has_met_damage {
                replica.machine.install(load);
            }
        }
        match (purpose, task, replica) {
            (Purpose::Read(reader, size), ValueTask::Read(read), _) => {
                cx.shared.values.record_read(id, cx.env.now());
                reads::finish(cx, group, reader, size, read)
            }
            (Purpose::Replica(_), _, Some(replica)) => {
                let next = replica.unapplied.front().map(|entry| entry.index);
                if replica.value_loader().handle_loaded(cx, id, failure, next) {
                    replica.resume_apply(cx);
                }
            }
            (Purpose::Chunk, ValueTask::Chunk(_, bytes), Some(replica)) => replica
                .snapshots
                .handle_filled_chunk(&mut replica.machine, cx, id, failure.map_or(Ok(bytes), Err)),
            (Purpose::Digests(asker, id), ValueTask::Digests(_, fork), _) if failure.is_none() => {
                crate::replica::long_operations::send_digests(cx, asker, id, *fork)
            }
            (Purpose::Peer(to, id), ValueTask::Load(load), _) => {
                repair::reply(cx.env, to, id, load.values().first().and_then(|it| it.bytes().ok().cloned()))
            }
            _ => {}
        }
        self.shared.values.touch(group);
    }
}
