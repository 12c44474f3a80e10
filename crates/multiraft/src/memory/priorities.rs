//! Eviction priorities: for each shard that this node leads, an estimate of how readily its keys can be
//! evicted. Only a leader knows which keys are read, so leaders on different nodes compare these numbers to
//! share an eviction.

use super::Memory;
use super::budgets::{Limit, Victims};
use super::eviction::evictable_keys;
use crate::groups::Replicas;
use crate::replica::Replica;
use base::{Duration, GroupId, OrdMap, Time, UnixMillis};
use catalog::memory::EvictionStrategy;
use env::Env;
use keyspace::eviction::{Among, Candidate};

/// The most shards that are sampled in one period. `SAMPLES` keys are sampled in each shard.
const SHARDS_MAX: usize = 16;
const SAMPLES: usize = 16;

/// Multiplies the priority of a database that has a policy of its own, because such a database gives way
/// first.
const OWN_POLICY_FACTOR: u32 = 1 << 12;

/// Estimates older than this can't be compared with another node's new estimates.
const AGE_MAX: Duration = Duration::from_secs(1);

/// The last estimates.
#[derive(Debug, Default)]
pub(super) struct Priorities {
    by_group: OrdMap<(GroupId, Limit), u32>,
    last_sampled: GroupId,
    sampled_at: Time,
    /// The memory in use at the last sampling. Without writes nothing is evicted, and new estimates would
    /// only cause traffic.
    used: u64,
}

impl Priorities {
    pub(super) fn are_stale(&self, now: Time) -> bool {
        now.since(self.sampled_at) > AGE_MAX
    }

    /// A shard's priority under a limit, or 0 if it is unknown.
    pub(super) fn of(&self, group: GroupId, limit: Limit) -> u32 {
        self.by_group.get(&(group, limit)).copied().unwrap_or(0)
    }
}

impl Memory {
    /// The first step of eviction for `limit` in which a replica has keys to evict, and the number of these
    /// keys.
    pub(super) fn first_victims(&self, replica: &Replica, limit: Limit) -> Option<(Victims, u64)> {
        let keyspace = replica.machine.keyspace().filter(|_| self.is_limited())?;
        self.victims_of(limit).into_iter().find_map(|victims| {
            let has_database = |database| self.is_among(victims, database);
            let among = Among { volatile: victims.policy.volatile, has_database: &has_database };
            let count = evictable_keys(keyspace, among);
            (count > 0).then_some((victims, count))
        })
    }

    fn sample_priority(&self, env: &mut Env, replica: &Replica, limit: Limit) -> Option<u32> {
        let ((victims, _), now) = (self.first_victims(replica, limit)?, env.wall());
        let has_database = |database| self.is_among(victims, database);
        let among = Among { volatile: victims.policy.volatile, has_database: &has_database };
        let best = (0..SAMPLES).try_fold(1, |best: u32, _| {
            let candidate = replica.machine.keyspace()?.sample_candidate(among, now, env.rng())?;
            Some(best.max(priority_of(victims.policy.strategy?, &candidate, now)?))
        })?;
        Some(best.saturating_mul(if victims.is_own { OWN_POLICY_FACTOR } else { 1 }))
    }

    /// Updates the estimates of the next shards, if leaders on several nodes may have to evict.
    pub(super) fn sample_priorities(&mut self, replicas: &Replicas, env: &mut Env) {
        let used = self.quotas.all.iter().map(|it| it.used()).fold(0, u64::wrapping_add);
        let is_shared = self.quotas.all.iter().any(|it| it.others.can_evict);
        if !is_shared || !self.is_nearly_full() || used == self.priorities.used {
            return;
        }
        if self.priorities.are_stale(env.now()) {
            self.quotas.record_change();
        }
        self.priorities.sampled_at = env.now();
        let last = self.priorities.last_sampled;
        let led = replicas.iter().filter(|replica| replica.is_serving());
        let in_turn = led.clone().filter(|it| it.group > last).chain(led.filter(|it| it.group <= last));
        let mut sampled = Vec::new();
        for replica in in_turn.take(SHARDS_MAX) {
            for limit in self.all_limits() {
                sampled
                    .push(((replica.group, limit), self.sample_priority(env, replica, limit).unwrap_or(0)));
            }
        }
        let priorities = &mut self.priorities;
        (priorities.last_sampled, priorities.used) =
            (sampled.last().map_or(last, |((group, _), _)| *group), used);
        priorities.by_group.extend(sampled);
    }
}

/// A key's eviction priority, which is twice as high for a key that is half as valuable. `None` for a key
/// from a snapshot, whose last use is unknown.
fn priority_of(strategy: EvictionStrategy, candidate: &Candidate<'_>, now: UnixMillis) -> Option<u32> {
    let idle_s = candidate.idle_s.checked_add(1);
    match strategy {
        EvictionStrategy::Random => Some(1),
        EvictionStrategy::Lru => idle_s,
        EvictionStrategy::Lfu => idle_s.map(|_| 1 << 12u8.saturating_sub(candidate.frequency)),
        EvictionStrategy::Ttl => Some(((1 << 20) / (now.until(candidate.deadline?) / 1000 + 1)) as u32),
    }
}
