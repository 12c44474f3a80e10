//! A replica's side of an export: snapshots for this node, leases on them for other nodes, and snapshots that
//! stay in memory.

use super::Snapshots;
use super::chunks::Filled;
use super::create::{SnapshotControl, SnapshotWriter};
use crate::groups::MultiRaft;
use crate::replica::Replica;
use base::{Duration, GroupId, NodeId, Time};
use env::Env;
use env::wire::snapshot_lease::{SnapshotLeaseGrant, SnapshotLeaseRequest};
use keyspace::Keyspace;
use shard::StateMachine;
use std::task::Poll;
use storage::SnapshotId;

/// A lease expires if it isn't renewed for this long.
const LEASE_DURATION: Duration = Duration::from_secs(2);

/// A snapshot that a replica retains for another node's export.
#[derive(Clone, Copy, Debug)]
pub(super) struct SnapshotLease {
    to: NodeId,
    request: SnapshotLeaseRequest,
    snapshot: SnapshotId,
    until: Time,
}

impl Snapshots {
    /// Whether the keyspace has a running snapshot that belongs to an export and stays in memory. An ordinary
    /// snapshot has left the keyspace by the time it is sealed.
    pub(crate) fn has_diskless(&self, machine: &StateMachine) -> bool {
        machine.keyspace().is_some_and(Keyspace::snapshot_running)
            && self.writer.as_ref().is_none_or(SnapshotWriter::is_sealed)
    }

    /// True if another node's export, or a full backup, needs this replica's snapshot.
    pub(crate) fn is_leased(&self, now: Time) -> bool {
        now < self.pinned_until || self.lease.is_some_and(|lease| now < lease.until)
    }
}

impl SnapshotControl<'_> {
    /// Keeps the snapshot from being replaced while it is read, unless the log grows too large.
    pub fn keep(self, now: Time) {
        self.snapshots.keep(now);
    }

    /// Aborts snapshot `id`, if it is the one being written.
    pub fn abort(self, env: &mut Env, id: SnapshotId) {
        if self.snapshots.is_writing(id) {
            self.snapshots.abort(self.machine, env);
        }
    }

    /// Begins a snapshot that stays in memory, in place of any snapshot that is being written.
    pub fn begin_diskless(self, env: &mut Env) {
        self.snapshots.postpone(self.machine, env);
        self.snapshots.queue = Default::default();
        self.machine.keyspace_mut().into_iter().for_each(Keyspace::begin_snapshot);
    }

    /// Abandons the snapshot in memory, if there still is one.
    pub fn abandon_diskless(self) {
        if self.snapshots.has_diskless(self.machine) {
            self.machine.keyspace_mut().into_iter().for_each(Keyspace::abandon_snapshot);
        }
    }

    /// Grants or renews node `to`'s lease on a snapshot, beginning one if needed. `None` if that isn't
    /// possible now, for example while this node `is_exporting` itself.
    pub fn grant_lease(
        &mut self,
        env: &mut Env,
        to: NodeId,
        request: SnapshotLeaseRequest,
        is_exporting: bool,
    ) -> Option<SnapshotLeaseGrant> {
        let is_stale = |lease: &mut SnapshotLease| {
            lease.to == to && lease.request.export_id == request.export_id && lease.request != request
        };
        let stale = self.snapshots.lease.take_if(is_stale);
        if stale.is_some_and(|lease| self.snapshots.is_writing(lease.snapshot)) {
            self.snapshots.abort(self.machine, env);
        }
        let snapshot = match (self.snapshots.lease, request.barrier) {
            (Some(lease), _) if (lease.to, lease.request) == (to, request) => lease.snapshot,
            _ if is_exporting || self.snapshots.is_leased(env.now()) => return None,
            _ if env.now() < self.split.urgent_until => return None,
            (_, None) => {
                return self.can_begin().then(SnapshotLeaseGrant::default);
            }
            (_, Some(barrier)) if self.machine.has_prepared(barrier) => self.ensure_current(env)?,
            (_, Some(_)) => return None,
        };
        let chunks = match self.snapshots.newest.id() == snapshot {
            true => self.snapshots.newest.chunks.len() as u32,
            false => self.snapshots.is_writing(snapshot).then_some(0)?,
        };
        self.snapshots.lease =
            Some(SnapshotLease { to, request, snapshot, until: env.now() + LEASE_DURATION });
        self.snapshots.chunk_served_at = env.now();
        let fields_expire = self.machine.keyspace().is_some_and(Keyspace::has_expiring_fields);
        Some(SnapshotLeaseGrant { snapshot, chunks, fields_expire })
    }
}

impl Replica {
    /// Whether any hash field has a TTL.
    pub fn fields_expire(&self) -> bool {
        self.machine.keyspace().is_some_and(Keyspace::has_expiring_fields)
    }

    /// Whether every durable entry is applied, and no prepared transaction has changed a key.
    pub fn is_quiescent(&self) -> bool {
        self.machine.applied() >= self.raft.commit_index().max(self.raft.durable_index())
            && self.machine.is_fully_committed()
            && !self.machine.is_committing_repair()
    }

    /// Whether an export's snapshot is running, and stays in memory.
    pub fn has_diskless_snapshot(&self) -> bool {
        self.snapshots.has_diskless(&self.machine)
    }

    /// True if another node's export, or a full backup, needs this replica's snapshot.
    pub fn has_snapshot_lease(&self, now: Time) -> bool {
        self.snapshots.is_leased(now)
    }
}

impl MultiRaft {
    /// The snapshots of a group's local replica, for an export or a backup. Wakes the group.
    pub fn snapshots_of(&mut self, group: GroupId) -> Option<SnapshotControl<'_>> {
        self.replica_mut(group).map(Replica::snapshot_starter)
    }

    /// The next chunk of a snapshot in memory, or `None` after the last chunk. The result is pending while
    /// the chunk's cold values are read, or while a flush awaits its outcome.
    pub fn poll_diskless_chunk(&mut self, env: &mut Env, group: GroupId) -> Poll<Option<Filled>> {
        let Some(replica) = self.replicas.get_mut(group) else { return Poll::Ready(None) };
        let (queue, bytes) = (&mut replica.snapshots.queue, env.config().snapshot_chunk_bytes);
        if queue.len() == 0 && !replica.machine.keyspace().is_some_and(Keyspace::is_snapshot_paused) {
            let chunk = replica.machine.keyspace_mut().and_then(|it| it.next_open_chunk(bytes, None));
            let Some(chunk) = chunk else { return Poll::Ready(None) };
            queue.push(env, &mut self.shared.values, group, chunk);
        }
        queue.pop().map_or(Poll::Pending, |chunk| Poll::Ready(Some(chunk)))
    }
}
