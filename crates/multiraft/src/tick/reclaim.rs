//! Frees memory that no replica needs: deleted data, and the log caches of idle groups.

use crate::groups::{MultiRaft, ReplicaState};
use crate::replica::Replica;
use base::{Duration, Index, Time};
use env::Env;
use env::api::Effect;

/// The number of deleted entries that a replica frees in one step, besides those that each write frees.
const STEP_ENTRIES: usize = 5_000;
/// The steps of all replicas in one tick, and for MEMORY PURGE.
const STEPS_PER_TICK: usize = 16;
const STEPS_PER_PURGE: usize = 1_000;

/// A group whose log hasn't grown for this long has no follower that lags only slightly.
const IDLE_AFTER: Duration = Duration::from_secs(2);
/// A smaller log cache isn't worth a later read from the disk.
const IDLE_CACHE_BYTES_MAX: usize = 64 << 10;

/// Finds the groups whose logs have stopped growing.
#[derive(Debug, Default)]
pub(super) struct IdleLogs {
    checked_at: Time,
    /// Each group's last index at that time.
    last_indexes: Vec<Index>,
}

impl MultiRaft {
    /// MEMORY PURGE: frees at once what ticks would, and has the driver return it to the system.
    pub fn purge_memory(&mut self, env: &mut Env) {
        self.free_deleted(STEPS_PER_PURGE);
        self.replicas.iter_mut().filter_map(ReplicaState::active_mut).for_each(release_log_cache);
        env.emit(Effect::PurgeMemory);
    }

    pub(super) fn tick_reclaim(&mut self, now: Time) {
        self.free_deleted(STEPS_PER_TICK);
        let idle = &mut self.ticks.idle_logs;
        if now.since(idle.checked_at) < IDLE_AFTER {
            return;
        }
        idle.checked_at = now;
        idle.last_indexes.resize(self.replicas.len(), Index::ZERO);
        for (state, before) in self.replicas.iter_mut().zip(&mut idle.last_indexes) {
            let Some(replica) = state.active_mut() else { continue };
            let last = replica.raft.last_index();
            if std::mem::replace(before, last) == last {
                release_log_cache(replica);
            }
        }
    }

    fn free_deleted(&mut self, mut steps: usize) {
        let replicas = self.replicas.iter_mut().filter_map(ReplicaState::active_mut);
        for keyspace in replicas.filter_map(|replica| replica.machine.keyspace_mut()) {
            while steps > 0 && keyspace.reclaim(STEP_ENTRIES) {
                steps -= 1;
            }
        }
    }
}

fn release_log_cache(replica: &mut Replica) {
    if replica.raft.log_bytes() > IDLE_CACHE_BYTES_MAX {
        replica.raft.release_cached(replica.machine.applied());
    }
}
