//! Key eviction under `maxmemory`. The leaders on this node choose victims, uniformly across their shards
//! on the node that is full, and log the eviction. The entry names each key's revision, so a key that changes
//! in the meantime survives.
//!
//! LRU and LFU are approximated as in Redis, by random sampling into a pool of the best recent candidates. No
//! recency or frequency list is kept, and a step costs the same for any number of keys.

use super::budgets::{Limit, Victims};
use super::{MemoryView, OVERSHOOT_BYTES_MAX};
use crate::groups::{MultiRaft, Replicas};
use crate::replica::Replica;
use crate::shared::Shared;
use crate::submit::encoded;
use base::{DatabaseId, Duration, GroupId, NodeId, OrdMap, OrdSet, Revision, Rng, UnixMillis};
use bytes::Bytes;
use catalog::backup::RESTORE_KEY;
use catalog::memory::EvictionStrategy;
use catalog::state::databases::is_available;
use catalog::view::CatalogView;
use env::request::Waiter;
use env::{Env, Io};
use keyspace::Keyspace;
use keyspace::eviction::{Among, Candidate};
use shard::op::{Evicted, Op};

/// The capacity of the eviction pool.
const POOL_MAX: usize = 16;

/// Sampling gives up after this many keys that can't be evicted, for example because their removal is already
/// in flight.
const SAMPLE_ATTEMPTS_MAX: u32 = 32;

/// The hard limit on evictions before one command, if the command needs more memory than the tenacity would
/// free.
const KEYS_MAX: u64 = 4096;

/// The nodes take turns to evict from available databases, in the order of their ids. Each node waits this
/// long for each node before it.
const TURN: Duration = Duration::from_millis(500);
const TURNS_MAX: usize = 4;

/// One pool for each step of eviction: by node, limit, policy, and whether the policy is the databases' own.
pub(crate) type EvictionPools = OrdMap<(NodeId, Limit, &'static str, bool), EvictionPool>;

/// The best sampled candidates not yet evicted, best last.
#[derive(Debug, Default)]
pub(crate) struct EvictionPool(Vec<PoolEntry>);

#[derive(Clone, Debug)]
struct PoolEntry {
    rank: u64,
    /// The index of the replica that has the key.
    replica: usize,
    database: DatabaseId,
    key: Bytes,
}

/// A key chosen for eviction.
#[derive(Debug)]
struct Victim {
    replica: usize,
    database: DatabaseId,
    key: Bytes,
    revision: Revision,
    memory_bytes: u64,
}

/// The index of a replica that leads, and its number of eviction candidates.
type LedShard = (usize, u64);

/// The keys chosen in this step, by replica and database.
#[derive(Default)]
struct Chosen(OrdMap<(usize, DatabaseId), OrdSet<Bytes>>);

/// The state needed to choose victims.
struct Search<'a> {
    replicas: &'a Replicas,
    led: &'a [LedShard],
    among: Among<'a>,
    samples: u32,
    now: UnixMillis,
    rng: &'a mut Rng,
    pool: &'a mut EvictionPool,
}

/// A handle that makes room for writes: it evicts keys at the local leaders.
pub struct Evictor<'a> {
    pub(super) replicas: &'a mut Replicas,
    pub(super) shared: &'a mut Shared,
    pub(super) view: &'a CatalogView,
    pub(super) eviction_pools: &'a mut EvictionPools,
}

impl MultiRaft {
    /// The handle that evicts keys.
    #[inline]
    pub fn evictor(&mut self) -> Evictor<'_> {
        let Self { replicas, shared, view, eviction_pools, .. } = self;
        Evictor { replicas, shared, view, eviction_pools }
    }
}

impl Evictor<'_> {
    /// Evicts keys if used and pending memory exceed the limit and the policy allows it. The step is bounded;
    /// the rest is evicted before the next command or in later flushes.
    #[inline]
    pub fn free_memory(&mut self, io: &mut Io) {
        if self.shared.memory.has_excess() {
            self.evict(io);
        } else {
            self.shared.memory.exceeded_since = None;
        }
    }

    /// Like [`Self::free_memory`], but also makes room for what `op` will add beyond the size of its
    /// arguments.
    pub(crate) fn free_memory_for(&mut self, io: &mut Io, group: GroupId, op: &Op<'_>) {
        if self.shared.memory.is_limited()
            && let Some(replica) = self.replicas.get_mut(group)
        {
            self.shared.memory.next_growth =
                replica.admission().unmetered_gap_bytes(&self.shared.context(io), op);
        }
        self.free_memory(io);
        self.shared.memory.next_growth = 0;
    }

    fn evict(&mut self, io: &mut Io) {
        self.shared.memory.exceeded_since.get_or_insert(io.env.now());
        for at in 0..self.shared.memory.quotas.all.len() {
            let (memory, quota) = (&self.shared.memory, &self.shared.memory.quotas.all[at]);
            if quota.excess(memory.next_growth) == 0 {
                self.shared.memory.quotas.all[at].state.is_exhausted = false;
                continue;
            }
            // A later step is taken only if the earlier steps have no keys left.
            let (limit, steps) = (quota.limit, memory.victims_of(quota.limit));
            let has_evicted = steps.into_iter().any(|victims| self.evict_among(io, at, victims));
            let may_find_more = has_evicted
                || !self.replicas.iter().any(|it| it.may_evict(io.env) && it.machine.keyspace().is_some());
            let quotas = &mut self.shared.memory.quotas.all[at..];
            quotas[0].state.is_exhausted = !may_find_more;
            if has_evicted && limit == Limit::Local {
                // No replicated key is evicted while local keys can be.
                let own = quotas.iter_mut().filter(|quota| quota.node == io.env.me());
                return own.for_each(|quota| quota.state.is_exhausted = false);
            }
        }
    }

    /// Takes one step of eviction for the quota at position `at`. Returns true if the step has found a
    /// victim, or leaves the eviction to a peer.
    fn evict_among(&mut self, io: &mut Io, at: usize, victims: Victims) -> bool {
        let (memory, Some(strategy)) = (&self.shared.memory, victims.policy.strategy) else { return false };
        let quota = &memory.quotas.all[at];
        let has_database = |database| memory.is_among(victims, database);
        let among = Among { volatile: victims.policy.volatile, has_database: &has_database };
        let led =
            quota.groups.iter().filter_map(|it| self.replicas.get(*it)).filter(|it| it.may_evict(io.env));
        let is_spared = |it: &Replica| quota.floors.spares(it.group, memory.kept_bytes(quota.limit, it));
        let has_keys = |it: &Replica| {
            let count = it.machine.keyspace().map_or(0, |keys| evictable_keys(keys, among));
            count > it.proposals.removing_count()
        };
        // Floors hold only while another shard can evict: no write is refused for the sake of a floor.
        let spares = led.clone().any(is_spared)
            && (quota.others.can_evict || led.clone().any(|it| !is_spared(it) && has_keys(it)));
        let led: Vec<LedShard> = led
            .filter(|it| !spares || !is_spared(it))
            .filter_map(|it| Some((it.group.0 as usize, it.machine.keyspace()?.candidates(among))))
            .collect();
        let now = io.env.wall();
        let (mut chosen, mut count) = (OrdMap::<usize, Vec<Victim>>::new(), 0);
        let keys_max = keys_max(memory.limits.tenacity);
        let awaits_peer = quota.node == io.env.me() && self.awaits_peer_eviction(io.env, among);
        let mut excess =
            if awaits_peer { quota.own_excess(memory.next_growth) } else { quota.excess(memory.next_growth) };
        let step = (quota.node, victims.limit, victims.policy.name, victims.is_own);
        let mut search = Search {
            replicas: self.replicas,
            led: &led,
            among,
            samples: memory.limits.samples,
            now,
            rng: io.env.rng(),
            pool: self.eviction_pools.entry(step).or_default(),
        };
        let mut taken = Chosen::default();
        while excess > 0 && count < KEYS_MAX && (count < keys_max || excess > OVERSHOOT_BYTES_MAX) {
            let Some(mut victim) = search.next(strategy, &taken) else { break };
            victim.memory_bytes += search.replica(victim.replica).map_or(0, |it| victim.further_bytes(it));
            (excess, count) = (excess.saturating_sub(victim.memory_bytes), count + 1);
            taken.0.entry((victim.replica, victim.database)).or_default().insert(victim.key.clone());
            chosen.entry(victim.replica).or_default().push(victim);
        }
        for (index, victims) in chosen {
            self.propose_eviction(io, index, &victims);
        }
        count > 0 || awaits_peer
    }

    /// Whether it is another node's turn to evict for the data that this node has received. An eviction from
    /// an available database takes effect on all nodes, so all nodes together would evict several times the
    /// excess.
    fn awaits_peer_eviction(&self, env: &Env, among: Among<'_>) -> bool {
        let has_database = |database| is_available(database) && (among.has_database)(database);
        let local = self.replicas.get(self.view.local_group).and_then(|replica| replica.machine.keyspace());
        let rank = env.active_peers().filter(|node| *node < env.me()).take(TURNS_MAX).count() as u32;
        self.shared.memory.exceeded_since.is_some_and(|since| env.now().since(since) < TURN * rank)
            && local.is_some_and(|keyspace| {
                keyspace.candidates(Among { has_database: &has_database, ..among }) > 0
            })
    }

    fn propose_eviction(&mut self, io: &mut Io, index: usize, victims: &[Victim]) {
        let Some(replica) = self.replicas.get_mut(GroupId(index as u32)) else { return };
        for victim in victims {
            let key = (victim.database, victim.key.clone());
            replica.proposals.mark_removing(&mut self.shared.context(io), key, victim.memory_bytes);
        }
        let bytes = encoded(&Op::Evict(victims.iter().map(Victim::log_entry).collect()));
        replica.write_encoded(&mut self.shared.context(io), Waiter::None, None, &bytes);
    }
}

impl MemoryView<'_> {
    /// Whether this node should refuse a command that may add data, without asking its shard's leader. A
    /// follower can't evict, and is above its limit until the leader has done so.
    #[inline]
    pub fn is_out_of_memory(&self) -> bool {
        let memory = self.memory;
        let can_leader_evict =
            |it: &Replica| !it.is_serving() && memory.first_victims(it, Limit::Node).is_some();
        // Only this node stores its local group.
        memory.is_full(Some(self.view.local_group)) && !self.replicas.iter().any(can_leader_evict)
    }
}

impl Victim {
    fn of(index: usize, candidate: &Candidate<'_>) -> Self {
        Self {
            replica: index,
            database: candidate.database,
            key: Bytes::copy_from_slice(candidate.key),
            revision: candidate.revision,
            memory_bytes: candidate.memory_bytes,
        }
    }

    /// Estimates the memory that the victim's removal frees outside the keyspace: in indexes, or in the CRDT
    /// state.
    fn further_bytes(&self, Replica { machine, .. }: &Replica) -> u64 {
        if !is_available(self.database) {
            return machine.indexes().memory_bytes_of_key(self.database, &self.key);
        }
        let keys = machine.keyspace().map_or(0, |keyspace| keyspace.memory_bytes_of(self.database));
        self.memory_bytes.saturating_mul(machine.memory_bytes_of(self.database) - keys) / keys.max(1)
    }

    /// The victim as it is logged.
    fn log_entry(&self) -> Evicted<'_> {
        Evicted { database: self.database, key: &self.key, revision: self.revision }
    }
}

impl EvictionPool {
    fn add(&mut self, entry: PoolEntry) {
        let known = |other: &PoolEntry| {
            other.replica == entry.replica && other.database == entry.database && other.key == entry.key
        };
        if self.0.iter().any(known) {
            return;
        }
        let at = self.0.partition_point(|other| other.rank < entry.rank);
        if self.0.len() == POOL_MAX {
            if at == 0 {
                return;
            }
            self.0.remove(0);
            self.0.insert(at - 1, entry);
        } else {
            self.0.insert(at, entry);
        }
    }
}

impl<'a> Search<'a> {
    fn replica(&self, index: usize) -> Option<&'a Replica> {
        self.replicas.get(GroupId(index as u32))
    }

    /// The next victim: an expired key if there is one, otherwise the policy's choice.
    fn next(&mut self, strategy: EvictionStrategy, taken: &Chosen) -> Option<Victim> {
        if let Some(victim) = self.next_to_expire(taken, Some(self.now)) {
            return Some(victim);
        }
        match strategy {
            EvictionStrategy::Ttl => self.next_to_expire(taken, None),
            EvictionStrategy::Random => {
                self.sample(taken).map(|(index, candidate)| Victim::of(index, &candidate))
            }
            // Try twice: a pool full of keys that are gone admits no new sample, but is empty after the first
            // try.
            EvictionStrategy::Lru | EvictionStrategy::Lfu => {
                self.best(strategy, taken).or_else(|| self.best(strategy, taken))
            }
        }
    }

    fn is_evictable(&self, taken: &Chosen, index: usize, database: DatabaseId, key: &[u8]) -> bool {
        let chosen = taken.0.get(&(index, database)).is_some_and(|keys| keys.contains(key));
        let is_evictable = |replica: &Replica| {
            !replica.proposals.is_removing(database, key) && replica.locks().may_remove_key(database, key)
        };
        !chosen && key != RESTORE_KEY && self.replica(index).is_some_and(is_evictable)
    }

    /// The key that expires next, no later than `until` if that is given.
    fn next_to_expire(&self, taken: &Chosen, until: Option<UnixMillis>) -> Option<Victim> {
        let firsts = self.led.iter().filter_map(|&(index, _)| {
            let replica = self.replica(index)?;
            let keyspace = replica.machine.keyspace()?;
            if until.is_some_and(|until| keyspace.next_expiry().is_none_or(|first| first > until)) {
                return None;
            }
            let chosen = taken.0.iter().filter(|((other, _), _)| *other == index);
            let count =
                replica.proposals.removing_count() + chosen.map(|(_, keys)| keys.len() as u64).sum::<u64>();
            let is_taken = |database, key: &[u8]| !self.is_evictable(taken, index, database, key);
            let candidate = keyspace.next_to_expire(self.among, self.now, count, &is_taken)?;
            let in_time = until.is_none_or(|until| candidate.deadline.is_some_and(|at| at <= until));
            in_time.then_some((index, candidate))
        });
        let (index, candidate) = firsts.min_by_key(|(_, candidate)| candidate.deadline)?;
        Some(Victim::of(index, &candidate))
    }

    /// A random key, uniformly across the shards led here.
    fn sample(&mut self, taken: &Chosen) -> Option<(usize, Candidate<'a>)> {
        let total: u64 = self.led.iter().map(|(_, keys)| keys).sum();
        if total == 0 {
            return None;
        }
        for _ in 0..SAMPLE_ATTEMPTS_MAX {
            let mut nth = self.rng.below(total);
            let led = self.led.iter().find(|(_, keys)| {
                let found = nth < *keys;
                if !found {
                    nth -= keys;
                }
                found
            });
            let index = led?.0;
            let keyspace = self.replica(index)?.machine.keyspace()?;
            let Some(candidate) = keyspace.sample_candidate(self.among, self.now, self.rng) else { continue };
            if self.is_evictable(taken, index, candidate.database, candidate.key) {
                return Some((index, candidate));
            }
        }
        None
    }

    /// Samples into the pool and returns its best candidate.
    fn best(&mut self, strategy: EvictionStrategy, taken: &Chosen) -> Option<Victim> {
        for _ in 0..self.samples {
            let Some((index, candidate)) = self.sample(taken) else { break };
            let key = Bytes::copy_from_slice(candidate.key);
            let (rank, database) = (rank(strategy, &candidate), candidate.database);
            self.pool.add(PoolEntry { rank, replica: index, database, key });
        }
        while let Some(best) = self.pool.0.pop() {
            let led = self.led.iter().any(|(index, _)| *index == best.replica);
            let keyspace = self.replica(best.replica).filter(|_| led).and_then(|r| r.machine.keyspace());
            let candidate = keyspace.and_then(|k| k.candidate(best.database, &best.key, self.now));
            let is_valid = |candidate: &Candidate<'_>| {
                // A key that was used since it was sampled has lost its rank.
                rank(strategy, candidate) >= best.rank
                    && (!self.among.volatile || candidate.deadline.is_some())
                    && (self.among.has_database)(best.database)
                    && self.is_evictable(taken, best.replica, best.database, &best.key)
            };
            if let Some(candidate) = candidate.filter(is_valid) {
                return Some(Victim::of(best.replica, &candidate));
            }
        }
        None
    }
}

/// The number of eviction candidates. The records of restores don't count: they are never evicted, because
/// nothing else shows that a restore is unfinished.
pub(super) fn evictable_keys(keyspace: &Keyspace, among: Among<'_>) -> u64 {
    let has_record = |id: &DatabaseId| (among.has_database)(*id) && keyspace.contains(*id, RESTORE_KEY);
    let records =
        if among.volatile { 0 } else { keyspace.database_ids().into_iter().filter(has_record).count() };
    keyspace.candidates(among).saturating_sub(records as u64)
}

/// The number of keys that may be evicted before one command. Redis's tenacity limits microseconds; this
/// limits keys.
fn keys_max(tenacity: u32) -> u64 {
    match tenacity {
        0..=10 => (50 * u64::from(tenacity)).max(1),
        11..=99 => (11..=tenacity).fold(500, |keys, _| keys + keys * 3 / 20).min(KEYS_MAX),
        _ => KEYS_MAX,
    }
}

/// A key's eviction priority, highest first. Keys unused since this replica started rank highest, for lack of
/// better information.
fn rank(strategy: EvictionStrategy, candidate: &Candidate<'_>) -> u64 {
    match strategy {
        EvictionStrategy::Lru => candidate.idle_s.into(),
        EvictionStrategy::Lfu => u64::from(u8::MAX - candidate.frequency) << 32 | u64::from(candidate.idle_s),
        EvictionStrategy::Random | EvictionStrategy::Ttl => 0,
    }
}
