//! Frees memory that no replica needs: deleted data, and the log caches of idle groups.

use super::Ticks;
use crate::groups::{MultiRaft, Replicas};
use crate::per_group::entry;
use crate::replica::Replica;
use crate::shared::Shared;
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
        self.replicas.free_deleted(&mut self.shared, self.replicas.groups(), STEPS_PER_PURGE);
        self.replicas.iter_mut().for_each(release_log_cache);
        env.emit(Effect::PurgeMemory);
    }
}

impl Ticks {
    pub(super) fn reclaim(&mut self, replicas: &mut Replicas, shared: &mut Shared, now: Time) {
        self.is_freeing = replicas.free_deleted(shared, self.due(), STEPS_PER_TICK) == 0;
        for group in self.due() {
            let Some(replica) = replicas.get_mut(group) else { continue };
            let (last, since) = entry(&mut self.idle_logs.last_indexes, group);
            if *last != replica.raft.last_index() {
                (*last, *since) = (replica.raft.last_index(), now);
            } else if now.since(*since) >= IDLE_AFTER {
                release_log_cache(replica);
            }
        }
    }
}

impl Replicas {
    /// Frees deleted values in at most `steps` steps, and returns the number of steps that were left.
    fn free_deleted(
        &mut self,
        shared: &mut Shared,
        groups: impl Iterator<Item = GroupId>,
        mut steps: usize,
    ) -> usize {
        for group in groups {
            let keyspace = self.get_mut(group).and_then(|it| it.machine.keyspace_mut());
            let Some(keyspace) = keyspace else { continue };
            while steps > 0 && keyspace.reclaim(STEP_ENTRIES) {
                steps -= 1;
                shared.wake(group);
            }
        }
        steps
    }
}

fn release_log_cache(replica: &mut Replica) {
    if replica.raft.log_bytes() > IDLE_CACHE_BYTES_MAX {
        replica.raft.release_cached(replica.machine.applied());
    }
}
