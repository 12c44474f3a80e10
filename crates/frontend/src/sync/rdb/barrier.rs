//! The snapshot barrier, which makes an export a point-in-time snapshot of all shards while clients write.
//!
//! The barrier is a transaction over all shards that locks every database and changes nothing. While the
//! transaction is prepared on a replica, that replica holds the state of the instant at which all shards had
//! prepared. The replica then begins its snapshot, which takes constant time. The barrier is released once a
//! replica of every shard has begun, typically after tens of milliseconds. If a replica is too late, the
//! export retries.

use super::{Export, ExportPart, Stage, database_numbers};
use crate::sync::Exporter;
use base::{DatabaseId, Duration, GroupId, Time};
use shard::errors::RequestError;
use shard::lock_set;
use twophase::{Lock, Locks, Mode, TxId};

/// The delay between two attempts, so that writers make progress.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// An export fails after losing this many snapshots, for example to a rapid series of flushes.
const RESTARTS_MAX: u32 = 8;

/// The longest that the barrier blocks writers for a lagging replica.
const HOLD_MAX: Duration = Duration::from_millis(250);

/// The state of an export's barrier.
#[derive(Debug)]
pub(super) enum Barrier {
    /// Waiting until a replica of every shard can begin a snapshot at once.
    Waiting { not_before: Time },
    /// The barrier transaction is being prepared.
    Requested { ticket: u64 },
    /// Transaction `id` is prepared on all shards, and is released at `until` at the latest.
    Held { ticket: u64, until: Time, id: TxId },
    /// All snapshots have begun, at this transaction.
    Released(TxId),
    /// The disk is unusable; waiting for an instant without transactions in flight, to take snapshots in
    /// memory.
    Diskless,
    /// All snapshots have begun in memory.
    Captured,
}

impl Barrier {
    /// The barrier's transaction, once it is prepared.
    pub(super) fn transaction(&self) -> Option<TxId> {
        match self {
            Self::Waiting { .. } | Self::Requested { .. } | Self::Diskless | Self::Captured => None,
            Self::Held { id, .. } | Self::Released(id) => Some(*id),
        }
    }
}

impl Default for Barrier {
    fn default() -> Self {
        Self::Waiting { not_before: Time::ZERO }
    }
}

impl Exporter<'_> {
    /// True if one of this node's own exports is using its snapshots.
    pub(super) fn is_exporting(&self) -> bool {
        self.exports.values().any(|export| matches!(export.barrier, Barrier::Released(_) | Barrier::Captured))
    }

    /// True if an export is taking or reading snapshots.
    pub(crate) fn has_export_snapshots(&self) -> bool {
        let has_begun = |part: &ExportPart| !matches!(part.stage, Stage::Pending);
        self.exports.values().any(|export| export.parts.iter().any(has_begun))
    }

    /// Adds the shards that splits have created to an export that hasn't begun.
    pub(super) fn add_new_parts(&mut self, export_id: u64) {
        let Some(export) = self.exports.get_mut(&export_id) else { return };
        if matches!(export.barrier, Barrier::Waiting { .. } | Barrier::Diskless) {
            // The local group has a part too.
            let new = self.raft.view().shards.iter().skip(export.parts.len() - 1);
            export.parts.extend(new.copied().map(ExportPart::pending));
        }
    }

    /// True if a part's snapshot could begin at once.
    pub(super) fn is_part_ready(&self, part: &ExportPart) -> bool {
        let now = self.env.now();
        if part.is_remote {
            return part.source.is_some_and(|source| now.since(source.last_contact) < RETRY_DELAY);
        }
        // A snapshot that another client is being sent must not be replaced.
        self.raft.replica(part.group).is_some_and(|replica| {
            replica.has_current_snapshot()
                || (!self.is_exporting() && !replica.has_snapshot_lease(now) && replica.can_begin_snapshot())
        })
    }

    /// Whether an export has requested or taken snapshots, which another export's snapshots would replace.
    fn has_export_past_waiting(&self) -> bool {
        self.exports.values().any(|it| !matches!(it.barrier, Barrier::Waiting { .. } | Barrier::Diskless))
    }

    /// Starts the barrier transaction, if a replica of every shard is ready.
    pub(super) fn request_barrier(&mut self, export_id: u64) {
        let now = self.env.now();
        let Some(Export { ticket: reply_to, barrier: Barrier::Waiting { not_before }, parts, .. }) =
            self.exports.get(&export_id)
        else {
            return;
        };
        if now < *not_before {
            return;
        }
        let client = reply_to.client();
        let (shards, leaders) = (&self.raft.view().shards, self.raft.leaders());
        if let Some(&group) = shards.iter().find(|group| leaders.lacks_majority(self.env, **group)) {
            return self.fail_export(export_id, &RequestError::NoQuorum(group).to_resp());
        }
        if self.has_export_past_waiting() || !parts.iter().all(|part| self.is_part_ready(part)) {
            return;
        }
        let lock_database = |database: DatabaseId| Lock { database, key: None, mode: Mode::Shared };
        let databases = self.raft.view().databases.iter().flatten().copied();
        let locks = databases
            .filter(|database| self.raft.view().local_group_of(*database).is_none())
            .map(lock_database);
        let (locks, last_slots) = (Locks::new(locks), self.raft.view().slots.last_slots());
        let part = |group: &GroupId| {
            let (last_slot, epoch) = (last_slots.get(group).copied(), self.raft.view().swaps.epoch());
            (*group, lock_set::freeze_part(locks.clone(), last_slot, epoch))
        };
        let parts = self.raft.view().shards.iter().map(part).collect();
        let ticket = self.coordinator.freeze(self.env, export_id, client, parts);
        if let Some(export) = self.exports.get_mut(&export_id) {
            export.barrier = Barrier::Requested { ticket };
        }
    }

    /// Handles the barrier transaction being prepared on all shards.
    pub(crate) fn handle_barrier_held(&mut self, export_id: u64, ticket: u64) {
        let until = self.env.now() + HOLD_MAX;
        let id = self.coordinator.frozen_txn(ticket);
        match (self.exports.get_mut(&export_id), id) {
            (Some(Export { barrier: barrier @ Barrier::Requested { .. }, .. }), Some(id)) => {
                *barrier = Barrier::Held { ticket, until, id };
                self.request_snapshot_leases(export_id);
                self.snapshot_at_barrier();
            }
            _ => self.coordinator.unfreeze(self.env, ticket),
        }
    }

    /// Handles a failure of the barrier transaction, and schedules a retry.
    pub(crate) fn handle_barrier_failed(&mut self, export_id: u64, error: &RequestError) {
        let Some(Export { barrier: Barrier::Requested { .. }, stall, .. }) = self.exports.get_mut(&export_id)
        else {
            return;
        };
        stall.last_failure = Some(format!("the shards didn't agree on a point in time ({error})"));
        self.restart_barrier(export_id, self.barrier_after_failure());
    }

    fn barrier_after_failure(&self) -> Barrier {
        match self.is_sole_voter() {
            true => Barrier::Diskless,
            false => Barrier::Waiting { not_before: self.env.now() + RETRY_DELAY },
        }
    }

    /// Begins the snapshots of the local replicas that have reached a held barrier. Releases the barrier when
    /// all parts have begun, or retries when it times out.
    pub fn snapshot_at_barrier(&mut self) {
        let now = self.env.now();
        let held = self.exports.iter().filter(|(_, export)| matches!(export.barrier, Barrier::Held { .. }));
        for export_id in held.map(|(export_id, _)| *export_id).collect::<Vec<u64>>() {
            let Some(export) = self.exports.get_mut(&export_id) else { continue };
            let Barrier::Held { until, id, .. } = export.barrier else { continue };
            for part in
                export.parts.iter_mut().filter(|part| !part.is_remote && matches!(part.stage, Stage::Pending))
            {
                // The local group takes part in no transaction, so any instant will do.
                let own = part.group == self.raft.view().local_group;
                let is_held = self.raft.replica(part.group).is_some_and(|replica| {
                    own || (replica.machine().has_prepared(id) && !replica.has_snapshot_lease(now))
                });
                if is_held
                    && let Some(mut snapshots) = self.raft.snapshots_of(part.group)
                    && let Some(begun) = snapshots.ensure_current(self.env)
                    && let Some(replica) = self.raft.replica(part.group)
                {
                    (part.stage, part.fields_expire) = (Stage::Writing(begun), replica.fields_expire());
                }
            }
            match export.parts.iter().find(|part| matches!(part.stage, Stage::Pending)) {
                None => {
                    export.databases = database_numbers(&self.raft.view().databases);
                    let barrier = std::mem::replace(&mut export.barrier, Barrier::Released(id));
                    self.release_barrier(&barrier);
                }
                Some(late) if now >= until => {
                    base::mark!("replica_misses_export_barrier");
                    export.stall.last_failure =
                        Some(format!("the replica of {} lags behind its leader", late.group));
                    self.restart_barrier(export_id, self.barrier_after_failure());
                }
                Some(_) => {}
            }
        }
    }

    /// Restarts an export that has lost a snapshot before sending its first byte. Otherwise fails with `why`.
    pub(super) fn restart_export(&mut self, export_id: u64, why: String) -> Result<(), String> {
        let may_restart = |export: &&mut Export| {
            matches!(export.barrier, Barrier::Requested { .. } | Barrier::Held { .. } | Barrier::Released(_))
                && !export.has_begun()
                && export.restarts < RESTARTS_MAX
                && !self.env.disk().lacks_space()
        };
        self.exports.get_mut(&export_id).filter(may_restart).ok_or(why)?.restarts += 1;
        base::mark!("export_restarted");
        self.restart_barrier(export_id, Barrier::Waiting { not_before: self.env.now() + RETRY_DELAY });
        Ok(())
    }

    /// Abandons the snapshots that have begun, releases the barrier, and continues in state `next`.
    pub(super) fn restart_barrier(&mut self, export_id: u64, next: Barrier) {
        let Some(export) = self.exports.get_mut(&export_id) else { return };
        let barrier = std::mem::replace(&mut export.barrier, next);
        for part in &mut export.parts {
            // Abort by id: the snapshot may predate the export, and the replica may be writing a newer one.
            if let Stage::Writing(id) = part.stage {
                self.raft.snapshots_of(part.group).into_iter().for_each(|it| it.abort(self.env, id));
            }
            (part.stage, part.source) = (Stage::Pending, None);
        }
        self.release_barrier(&barrier);
    }

    /// Ends the barrier transaction, if it is requested or held.
    pub(super) fn release_barrier(&mut self, barrier: &Barrier) {
        if let Barrier::Requested { ticket } | Barrier::Held { ticket, .. } = *barrier {
            self.coordinator.unfreeze(self.env, ticket);
        }
    }
}
