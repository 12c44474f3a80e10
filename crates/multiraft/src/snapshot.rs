//! Snapshots. They are created in `create`, fetched from a peer and installed in `fetch` and `install`,
//! loaded from disk in `load`, repaired in `repair`, and kept for readers in `export` and `backup`. This
//! module holds a replica's `Snapshots`, and schedules their creation.

use crate::disk::DiskState;
use crate::groups::{MultiRaft, Replicas};
use crate::replica::Replica;
use crate::replica::split::SplitState;
use base::{GroupId, Index, Time};
use create::SnapshotWriter;
use env::{Env, Io};
use export::SnapshotLease;
use fetch::ChunkFetcher;
use install::{PartialSnapshot, SnapshotInstall};
use shard::StateMachine;
use storage::SnapshotRecord;

pub(crate) mod backup;
mod chunks;
pub(crate) mod create;
mod export;
mod fetch;
mod install;
pub(crate) mod load;
mod repair;

/// One replica's snapshots.
#[derive(Debug, Default)]
pub(crate) struct Snapshots {
    group: GroupId,
    /// Log bytes since the last snapshot.
    log_bytes: u64,
    /// The snapshot being created.
    writer: Option<SnapshotWriter>,
    /// The unwritten chunks of the snapshot being created, or the chunks of a snapshot in memory.
    queue: chunks::ChunkQueue,
    /// The disk request that opens the newest snapshot for reading cold values, and that file's number.
    adoption: Option<(storage::Token, keyspace::cold::FileId)>,
    /// The snapshot being installed.
    install: Option<SnapshotInstall>,
    /// The chunks on disk of a snapshot whose fetch was interrupted.
    partial: Option<PartialSnapshot>,
    /// The newest durable snapshot. It has no chunks if there is none yet.
    newest: SnapshotRecord,
    /// The size of the newest snapshot in bytes.
    bytes: u64,
    /// The state's memory use when the newest snapshot was recorded.
    memory_bytes: u64,
    /// The state's peak size since the last snapshot began.
    peak_bytes: u64,
    /// Fetches replacements for corrupt chunks of the newest snapshot.
    repair: Option<ChunkFetcher>,
    /// Whether the newest snapshot has corrupt chunks that no peer can supply.
    is_corrupt: bool,
    /// Whether a newer snapshot has been requested.
    is_requested: bool,
    /// Whether the newest snapshot is free of uncommitted changes of prepared transactions.
    is_clean: bool,
    /// The index of an installation that must wait, for disk space or for a split. Raft hasn't been told yet.
    postponed_install: Option<Index>,
    /// When a peer last requested a snapshot chunk.
    chunk_served_at: Time,
    /// The snapshot last taken for another node's export.
    lease: Option<SnapshotLease>,
    /// Until when a full backup needs the newest snapshot, or the snapshot being created.
    pinned_until: Time,
}

impl Snapshots {
    pub(crate) fn new(group: GroupId) -> Self {
        Self { group, ..Self::default() }
    }

    #[inline]
    pub(crate) fn log_bytes(&self) -> u64 {
        self.log_bytes
    }

    #[inline]
    pub(crate) fn add_log_bytes(&mut self, bytes: u64) {
        self.log_bytes += bytes;
    }

    /// Whether a snapshot is requested, or being written, installed or repaired.
    #[inline]
    pub(crate) fn has_work(&self, machine: &StateMachine) -> bool {
        self.writer.is_some()
            || self.install.is_some()
            || self.partial.is_some()
            || self.repair.is_some()
            || self.is_corrupt
            || self.postponed_install.is_some()
            || (self.is_requested && machine.applied() > self.newest.index)
    }

    /// Keeps the current snapshot from being replaced for a while, because somebody is reading it.
    pub(crate) fn keep(&mut self, now: Time) {
        self.chunk_served_at = now;
    }

    /// Aborts the snapshot being written, if any, and schedules another.
    pub(crate) fn postpone(&mut self, machine: &mut StateMachine, env: &mut Env) {
        self.is_requested |= self.is_creating();
        self.abort(machine, env);
    }

    /// Records the newest durable snapshot.
    pub(crate) fn set_newest(
        &mut self,
        machine: &StateMachine,
        split: &SplitState,
        record: SnapshotRecord,
        is_clean: bool,
    ) {
        self.bytes = record.chunks.iter().map(|chunk| chunk.bytes).sum();
        self.memory_bytes = if record.is_inherited() { 0 } else { machine.memory_bytes() };
        self.is_requested = record.is_inherited() || split.is_log_needed;
        self.newest = record;
        self.is_corrupt = false;
        self.is_clean = is_clean;
        self.repair = None;
    }

    /// Asks for a new snapshot, even of the same state. Returns false if a snapshot was already requested.
    pub(crate) fn replace(&mut self, machine: &StateMachine) -> bool {
        self.is_corrupt |= machine.applied() == self.newest.index && !self.newest.is_inherited();
        !std::mem::replace(&mut self.is_requested, true)
    }

    /// Estimates how much larger the next snapshot will be than the last.
    fn growth(&self, machine: &StateMachine) -> u64 {
        machine.memory_bytes().saturating_sub(self.memory_bytes)
    }

    /// Records the state's size after an entry.
    pub(crate) fn record_peak(&mut self, machine: &StateMachine) {
        self.peak_bytes = self.peak_bytes.max(machine.data_bytes());
    }

    /// How many more bytes than this replica a new replica would hold for a while, as it replays the log.
    pub(crate) fn replay_excess_bytes(&self, machine: &StateMachine) -> u64 {
        self.peak_bytes.saturating_sub(machine.data_bytes())
    }

    /// Asks for a new snapshot, as soon as there is something new to cover.
    pub(crate) fn request(&mut self) {
        self.is_requested = true;
    }
}

impl MultiRaft {
    /// Whether snapshots are on hold, because the last snapshot ran out of disk space.
    pub fn are_snapshots_on_hold(&self, now: Time) -> bool {
        now < self.shared.snapshot_retry_at
    }

    /// Advances the snapshot in progress, or starts the next snapshot that is due. Only one snapshot runs at
    /// a time. All groups' logs reach the threshold at about the same time, and their chunks together would
    /// block the engine for as long as it takes to serialize all data.
    pub(crate) fn tick_snapshots(&mut self, io: &mut Io) {
        let log_bytes_max = io.env.config().log_bytes_max;
        let mut in_progress = false;
        for group in self.ticks.due() {
            let Some(replica) = self.replicas.get_mut(group) else { continue };
            // An export may have started several snapshots.
            if !in_progress {
                replica.snapshots.advance(&mut replica.machine, &mut self.shared.context(io));
            }
            in_progress |= replica.is_snapshotting();
        }
        // Round robin, so that a replica that is always due doesn't starve the others.
        let (last, may_grow) = (self.disk.last_snapshotted, self.replicas.snapshots_may_grow(io.env));
        let (later, earlier) =
            (self.ticks.due().filter(|it| *it > last), self.ticks.due().filter(|it| *it <= last));
        for group in later.chain(earlier) {
            if in_progress {
                return;
            }
            let replica = self.replicas.get_mut(group).filter(|replica| {
                may_grow
                    || replica.snapshots.growth(&replica.machine) == 0
                    || frees_spill_files(&replica.machine, io.env)
            });
            let Some(replica) = replica else { continue };
            let pinned = self.disk.pinned.contains(&replica.group);
            in_progress =
                replica.snapshot_starter().begin_if_due(&mut self.shared.context(io), log_bytes_max, pinned);
            if in_progress {
                self.disk.last_snapshotted = group;
                self.shared.wake(group);
            }
        }
    }
}

impl DiskState {
    /// Whether the WAL, which has just reached this many segments, is worth a snapshot of every group. These
    /// snapshots rewrite all data. So the WAL may first grow to half the data's size, unless the disk would
    /// then lack room for the snapshots.
    pub(crate) fn is_wal_long(&self, replicas: &Replicas, env: &Env, segments: u32) -> bool {
        if segments <= env.config().log_segments_max {
            return false;
        }
        let data_bytes: u64 =
            replicas.iter().map(|it| it.snapshots.bytes + it.snapshots.growth(&it.machine)).sum();
        let full_bytes = self.log_bytes / u64::from(segments) * u64::from(segments - 1);
        let lacks_room = env.system_stats().disk_free_bytes.is_some_and(|free| free < data_bytes);
        !env.config().log_grows_with_data || lacks_room || full_bytes >= data_bytes / 2
    }
}

impl Replicas {
    /// Whether a new snapshot may be larger than its predecessor. The log is freed only when all groups have
    /// new snapshots. On a full disk, a round that can't be completed would take the space that the smaller
    /// snapshots after a deletion need.
    fn snapshots_may_grow(&self, env: &Env) -> bool {
        let replicas = || self.iter();
        let growth = || replicas().map(|it| it.snapshots.growth(&it.machine)).sum::<u64>();
        let largest = || replicas().map(|replica| replica.snapshots.bytes).max().unwrap_or(0);
        !env.disk().lacks_space() || growth() + largest() <= env.system_stats().disk_free_bytes.unwrap_or(0)
    }
}

impl Replica {
    /// The newest durable snapshot.
    #[inline]
    pub fn snapshot(&self) -> &SnapshotRecord {
        &self.snapshots.newest
    }
}

/// Whether a replica's next snapshot fits on the disk, and frees spill files. That space returns
/// without waiting for the other groups' snapshots.
fn frees_spill_files(machine: &StateMachine, env: &Env) -> bool {
    spilled_bytes(machine) > 0 && machine.memory_bytes() <= env.system_stats().disk_free_bytes.unwrap_or(0)
}

pub(crate) fn spilled_bytes(machine: &StateMachine) -> u64 {
    machine.keyspace().map_or(0, keyspace::Keyspace::spilled_bytes)
}
