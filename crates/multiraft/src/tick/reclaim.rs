//! Frees memory that no replica needs: deleted data, and the log caches of idle groups.

use crate::groups::{MultiRaft, ReplicaState};
use crate::per_group::entry;
use crate::replica::Replica;
use base::{Duration, GroupId, Index, Time};
use env::Env;
use env::api::Effect;

/// The number of deleted entries that a replica frees in one step, besides the entries that each write frees.
const STEP_ENTRIES: usize = 5_000;
/// The most steps of all replicas together in one tick. `STEPS_PER_PURGE` is the limit for MEMORY PURGE.
const STEPS_PER_TICK: usize = 16;
const STEPS_PER_PURGE: usize = 1_000;

/// A group counts as idle if its log hasn't grown for this long. No follower then lags only slightly.
const IDLE_AFTER: Duration = Duration::from_secs(2);
/// An idle group keeps a log cache up to this size: freeing it isn't worth a later read from the disk.
const IDLE_CACHE_BYTES_MAX: usize = 64 << 10;

/// Finds the groups whose logs have stopped growing.
#[derive(Debug, Default)]
pub(super) struct IdleLogs {
    /// Each group's last index, and since when that index hasn't changed.
    last_indexes: Vec<(Index, Time)>,
}

impl MultiRaft {
    /// MEMORY PURGE: frees at once the memory that ticks would free, and has the driver return it to the
    /// system.
    pub fn purge_memory(&mut self, env: &mut Env) {
        self.free_deleted((0..self.replicas.len() as u32).map(GroupId), STEPS_PER_PURGE);
        self.replicas.iter_mut().filter_map(ReplicaState::active_mut).for_each(release_log_cache);
        env.emit(Effect::PurgeMemory);
    }

    pub(super) fn tick_reclaim(&mut self, now: Time) {
        self.free_deleted(self.due_groups(), STEPS_PER_TICK);
        for group in self.due_groups() {
            let Some(replica) = self.replicas[group.0 as usize].active_mut() else { continue };
            let (last, since) = entry(&mut self.ticks.idle_logs.last_indexes, group);
            if *last != replica.raft.last_index() {
                (*last, *since) = (replica.raft.last_index(), now);
            } else if now.since(*since) >= IDLE_AFTER {
                release_log_cache(replica);
            }
        }
    }

    fn free_deleted(&mut self, groups: impl Iterator<Item = GroupId>, mut steps: usize) {
        for group in groups {
            let replica = self.replicas[group.0 as usize].active_mut();
            let Some(keyspace) = replica.and_then(|replica| replica.machine.keyspace_mut()) else { continue };
            while steps > 0 && keyspace.reclaim(STEP_ENTRIES) {
                steps -= 1;
                self.shared.wake(group);
            }
        }
    }
}

fn release_log_cache(replica: &mut Replica) {
    if replica.raft.log_bytes() > IDLE_CACHE_BYTES_MAX {
        replica.raft.release_cached(replica.machine.applied());
    }
}
