//! Admission control for full disks and for memory limits that the system imposes.
//!
//! Each node reports its `Health` with its heartbeats. A leader rejects a write that adds data when a node
//! that must store it has no capacity; deletions are always admitted, so that space can be freed. Nothing
//! here evicts, and `maxmemory` is enforced separately.

use super::quotas::CAPPED_PERCENT;
use super::{Memory, MemoryView, OVERSHOOT_BYTES_MAX};
use crate::groups::{MultiRaft, Replicas};
use crate::replica::membership::majority;
use crate::shared::{Context, Shared};
use base::meter::Allowance;
use base::{DatabaseId, Duration, NodeId, Time, UnixMillis};
use bytes::Bytes;
use catalog::Feature;
use catalog::memory::KEY_OVERHEAD_BYTES;
use catalog::state::databases::is_available;
use env::api::Level;
use env::peer::{Health, database_warning, refusal_warning};
use env::{Env, ResidentGrowth};
use keyspace::cold::STRING_BYTES_MAX;
use raft::Raft;
use shard::errors::RequestError;
use shard::op::Op;
use shard::state_machine::ReadInput;

/// Interval between two attempts to refill the disk reserve.
const RECLAIM_INTERVAL: Duration = Duration::from_millis(500);

/// Interval between two rounds of snapshots while the disk is full: deleted keys free space only through a
/// snapshot.
const COMPACTION_INTERVAL: Duration = Duration::from_secs(5);

/// After an upgrade, the limit exceeds the inherited data by `1 / UPGRADE_MARGIN_SHARE`. Without that margin,
/// each write in flight would evict a key, and the limit would follow the data down. Later starts have no
/// margin, so that a cache returns to a safe size.
const UPGRADE_MARGIN_SHARE: u64 = 32;

/// The refusal of writes is logged again only after this long without a refusal.
const REFUSAL_PAUSE: Duration = Duration::from_secs(60);

/// State of `tick_capacity`.
#[derive(Debug, Default)]
pub(crate) struct Capacity {
    next_reclaim: Time,
    next_compaction: Time,
    /// When this node was last full under its memory cap: first because of other memory, second because of
    /// data.
    full_at: [Option<Time>; 2],
    /// When this node last refused writes because of `maxmemory` or a database's limit.
    refused_at: Option<Time>,
}

/// Records that writes are refused `now`, and returns whether that must be logged.
fn is_first_after_pause(refused_at: &mut Option<Time>, now: Time) -> bool {
    refused_at.replace(now).is_none_or(|at| now.since(at) > REFUSAL_PAUSE)
}

impl MemoryView<'_> {
    /// The bytes of data that this node may hold. Without a limit, this is the usual share of the machine's
    /// memory.
    pub(crate) fn capacity_bytes(&self, env: &Env) -> u64 {
        let engines = self.replicas.catalog().map_or(1, |catalog| catalog.engines_with(env.me())) as u64;
        let maxmemory = Some(self.memory.limits.bytes).filter(|bytes| *bytes > 0);
        match (self.cache_usage(env), self.memory.memory_limit(env), maxmemory) {
            (_, None, Some(bytes)) | (None, Some(bytes), _) => bytes,
            (Some(cache), ..) => {
                self.memory.capacity_with_cache(env, cache).min(maxmemory.unwrap_or(u64::MAX))
            }
            (None, None, None) => self.replicas.machine_share_bytes(env).unwrap_or(u64::MAX / engines),
        }
    }

    /// The bytes that count as data under a memory cap, and their limit. The limit of a cache is lower while
    /// its memory is fragmented.
    pub fn data_share(&self, env: &Env) -> (u64, u64) {
        let limit = self.memory.memory_limit(env).unwrap_or(self.memory.limits.bytes);
        (self.memory.capped_bytes(env), self.lowered_cache_bytes(env, limit).unwrap_or(limit))
    }

    /// The bytes that a transaction copies of a key's value: 0 for a missing or cold value, and `None` if
    /// this node has no replica of the key's shard.
    pub fn copied_bytes(&self, database: DatabaseId, key: &[u8]) -> Option<u64> {
        let keyspace = self.replicas.get(self.view.group_of(database, key))?.machine.keyspace()?;
        Some(keyspace.copied_bytes(database, key).unwrap_or(0))
    }
}

impl Replicas {
    /// This engine's usual share of the machine's memory, if that is known.
    pub(crate) fn machine_share_bytes(&self, env: &Env) -> Option<u64> {
        let engines = self.catalog().map_or(1, |catalog| catalog.engines_with(env.me())) as u64;
        Some(env.system_stats().memory_total_bytes / 100 * env::DATA_PERCENT / engines)
            .filter(|bytes| *bytes > 0)
    }
}

impl MultiRaft {
    /// Logs when the memory limit is reached, and tries to regain disk space while space is short.
    pub(crate) fn tick_capacity(&mut self, env: &mut Env) {
        self.count_leading_nodes(env);
        let capacity = &mut self.capacity;
        env.set_has_constrained_peer(
            env.peers().keys().any(|node| self.shared.memory.health_of(env, *node).is_constrained()),
        );
        let health = Health { disk_full: false, ..self.shared.memory.health_of(env, env.me()) };
        let full_at = &mut capacity.full_at[usize::from(self.shared.memory.is_full_of_data(env))];
        if health.memory_full() && is_first_after_pause(full_at, env.now()) {
            health.warnings(env.me()).for_each(|warning| env.log(Level::Error, warning));
            env.log(Level::Info, self.shared.memory.cause_of_full_memory(env));
        }
        let memory = &self.shared.memory;
        let refusal = match memory.refuses_writes(env.me()) {
            true => Some(refusal_warning(&format!("node {} is", env.me()))),
            false => memory.full_databases(env.me()).first().map(|title| database_warning(title)),
        };
        if let Some(warning) = refusal
            && is_first_after_pause(&mut capacity.refused_at, env.now())
        {
            env.log(Level::Error, warning);
        }
        // A completely full disk retries its first queued write instead.
        if !env.disk().lacks_space() || env.disk().is_full() {
            return;
        }
        if env.now() >= capacity.next_reclaim {
            capacity.next_reclaim = env.now() + RECLAIM_INTERVAL;
            env.append_to_wal(storage::Op::Reclaim);
        }
        if env.now() >= capacity.next_compaction {
            capacity.next_compaction = env.now() + COMPACTION_INTERVAL;
            self.replicas.iter_mut().for_each(|replica| replica.snapshots.request());
        }
    }

    /// Tracks the inherited data: data that a `maxmemory` above the cap's limit has let in before an upgrade.
    /// The limit starts at the size of this data and only falls with the data, so that an upgrade evicts
    /// nothing. A starting node must call this at every tick and when it has loaded, because a whole start
    /// may fit between two heartbeats.
    pub fn track_inherited_data(&mut self, env: &Env) {
        self.accounting().count();
        let is_settled = self.shared.is_loaded && env.supports(Feature::Grants);
        let (bytes, memory) = (self.shared.memory.capped_bytes(env), &mut self.shared.memory);
        memory.is_upgraded |= env.cluster_version() > 0 && !env.supports(Feature::Grants);
        memory.inherited_bytes = if is_settled { memory.inherited_bytes.min(bytes) } else { bytes };
    }
}

impl Memory {
    /// Fails if the results that several shards have computed for one read, `work_bytes` in total, exceed the
    /// allowance of a request on this node.
    #[inline]
    pub fn check_reply_size(&self, env: &Env, work_bytes: usize) -> Result<(), RequestError> {
        let Some(allowed) = self.allowance(env) else { return Ok(()) };
        Allowance { growth_bytes: 0, work_bytes }.check_within(allowed).map_err(|overdraft| {
            base::mark!("parts_overdraw_together");
            RequestError::of_overdraft(overdraft)
        })
    }

    /// The smallest allowance of this node and the connected nodes. A write may have to pass through any of
    /// them.
    pub fn least_allowance(&self, env: &Env) -> Option<Allowance> {
        self.least_allowance_of(env, 0, |_| true)
    }

    /// Sets the bytes that the layers above keep between requests. They count as data under a memory cap.
    pub fn set_retained_bytes(&mut self, bytes: u64) {
        self.retained_bytes = bytes;
    }

    /// The bytes that transactions can copy beside this engine's data, if its memory is capped.
    pub fn copy_room_bytes(&self, env: &Env) -> Option<u64> {
        env.config().copy_room_bytes(self.capped_bytes(env))
    }

    /// The memory that one request may use on this node, if its memory is capped.
    #[inline]
    pub fn allowance(&self, env: &Env) -> Option<Allowance> {
        self.allowance_beside(env, 0)
    }

    /// The allowance that is left if `more_bytes` of data are added.
    #[inline]
    fn allowance_beside(&self, env: &Env, more_bytes: u64) -> Option<Allowance> {
        let (config, resident) = (env.config(), &self.resident);
        let allowance =
            config.allowance(|| self.capped_bytes(env) + resident.unexplained_bytes() + more_bytes)?;
        let spare_bytes = config.spare_growth_bytes(resident.bytes + more_bytes)?;
        Some(Allowance { growth_bytes: allowance.growth_bytes.min(spare_bytes), ..allowance })
    }

    /// The smallest allowance of this node, after `more_bytes` of further data, and of the connected peers
    /// that `is_concerned` accepts.
    pub(super) fn least_allowance_of(
        &self,
        env: &Env,
        more_bytes: u64,
        is_concerned: impl Fn(NodeId) -> bool,
    ) -> Option<Allowance> {
        let peers = env.peers().iter().filter(|(node, _)| is_concerned(**node) && env.is_connected(**node));
        let all =
            peers.filter_map(|(_, peer)| peer.allowance()).chain(self.allowance_beside(env, more_bytes));
        all.reduce(|one, other| one.zip(other, usize::min))
    }

    /// The bytes of data that this node may hold under its process's memory cap. `None` without a cap, or if
    /// a `maxmemory` that fits under the cap replaces this limit. A higher `maxmemory` raises the limit as
    /// far as possible.
    pub fn memory_limit(&self, env: &Env) -> Option<u64> {
        let (config, maxmemory) = (env.config(), self.limits.bytes);
        // During a rolling upgrade, a `maxmemory` above the cap is ignored, as in the previous release.
        if maxmemory == 0 || maxmemory >= config.memory_cap_bytes? && !env.supports(Feature::Grants) {
            return config.data_bytes_max();
        }
        // Eviction begins below the limit, and must not begin below the inherited data.
        let percent = if self.limits.policy.strategy.is_some() { CAPPED_PERCENT } else { 100 };
        let Self { inherited_bytes, is_upgraded, .. } = *self;
        let margin = if is_upgraded { inherited_bytes / UPGRADE_MARGIN_SHARE } else { 0 };
        let limit = config.raised_data_bytes_max()?.max((inherited_bytes + margin).div_ceil(percent) * 100);
        (maxmemory > limit && env.supports(Feature::Grants)).then_some(limit)
    }

    /// The bytes of data that this node can still take, if its memory is capped.
    fn free_bytes(&self, env: &Env) -> Option<u64> {
        let beside_resident =
            env.config().resident_bytes_max(ResidentGrowth::Data)?.saturating_sub(self.resident.bytes);
        let below_limit = self.memory_limit(env).map(|limit| limit.saturating_sub(self.capped_bytes(env)));
        Some(beside_resident.min(below_limit.unwrap_or(u64::MAX)))
    }

    /// Whether this node's data has reached the limit that follows from its memory cap.
    fn is_full_of_data(&self, env: &Env) -> bool {
        self.memory_limit(env).is_some_and(|limit| self.capped_bytes(env) + KEY_OVERHEAD_BYTES > limit)
    }

    /// The message that tells the operator whether data or other memory has filled this node.
    fn cause_of_full_memory(&self, env: &Env) -> String {
        let (data_bytes, mib) = (self.capped_bytes(env), |bytes: u64| bytes.div_ceil(1 << 20));
        if self.is_full_of_data(env) {
            let cap = mib(env.config().cap_for_data(data_bytes));
            return format!("this node's data needs a memory cap above {cap} MiB");
        }
        format!(
            "this node's data takes {} MiB of its {} MiB of resident memory. The rest belongs to clients, to requests \
             in progress, to a snapshot that is being loaded or written, or to partly used pages, which the node compacts",
            mib(data_bytes),
            mib(self.resident.bytes)
        )
    }

    /// The health of this node or a peer. A peer without a link counts as healthy: a dead node must not block
    /// writes.
    pub fn health_of(&self, env: &Env, node: NodeId) -> Health {
        if node == env.me() {
            return Health { disk_full: env.disk().lacks_space(), memory_free: self.free_bytes(env) };
        }
        let peer = env.peers().get(&node).filter(|_| env.is_connected(node));
        peer.map(|peer| peer.health()).unwrap_or_default()
    }

    /// Whether any node's capacity may be a reason to reject a write.
    #[inline]
    pub(crate) fn must_check_capacity(&self, env: &Env) -> bool {
        env.disk().lacks_space() || env.config().memory_cap_bytes.is_some() || env.has_constrained_peer()
    }

    /// The error for a write that `node` has no room for under its memory cap.
    pub(crate) fn limit_error(&self, node: NodeId) -> RequestError {
        let advice = match self.is_cache() {
            true => "Retry with fewer large writes at once, delete keys, or raise the cap",
            false => "Delete keys, raise the cap, or set 'maxmemory' and an eviction policy",
        };
        RequestError::Other(Bytes::from(format!(
            "-OOM command not allowed: node {node} would exceed its memory limit, which follows from the memory cap of its \
             process. {advice}\r\n"
        )))
    }
}

impl Shared {
    /// The inputs of a read that this node executes at the shard's `time`.
    #[inline]
    pub(crate) fn read_input(&self, env: &mut Env, time: UnixMillis) -> ReadInput {
        let seed = env.rng().next_u64();
        self.seeded_read_input(env, time, seed)
    }

    /// Like `read_input`, with a given seed.
    #[inline]
    pub(crate) fn seeded_read_input(&self, env: &Env, time: UnixMillis, seed: u64) -> ReadInput {
        let allowance = self.memory.fit_to_resident(env, self.memory.allowance(env));
        ReadInput { time, seed, allowance, shards: self.memory.turns.groups.max(1) }
    }
}

/// Rejects an operation that adds about `bytes` of data if the nodes that would store it have no
/// capacity.
pub(crate) fn check_capacity(raft: &Raft, cx: &Context, op: &Op<'_>, bytes: u64) -> Result<(), RequestError> {
    if cx.env.disk().lacks_space() {
        return Err(RequestError::LeaderDiskFull);
    }
    let membership = raft.membership();
    let voters = || membership.voters.iter().map(|voter| voter.node);
    let can_store = |node: &NodeId| {
        *node == cx.env.me()
            || (cx.env.is_connected(*node) && !cx.shared.memory.health_of(cx.env, *node).disk_full)
    };
    if voters().any(|node| cx.shared.memory.health_of(cx.env, node).disk_full)
        && voters().filter(can_store).count() < majority(raft) as usize
    {
        return Err(RequestError::MajorityDisksFull);
    }
    // Every node stores every available database.
    let is_on_all_nodes = op.commands().iter().any(|command| is_available(command.database));
    let holds = |node: &NodeId| is_on_all_nodes || membership.on_node(*node).is_some();
    let lacks_memory = |node: &NodeId| {
        let health = cx.shared.memory.health_of(cx.env, *node);
        // With a value cache, it is known only afterwards whether a write adds fixed data, unless the
        // write is too large to become cold.
        let growth = match cx.shared.values.cached_nodes.contains_key(node) {
            true if bytes <= STRING_BYTES_MAX + OVERSHOOT_BYTES_MAX => 0,
            true => bytes,
            false => cx.shared.memory.pending_growth + bytes,
        };
        let is_exceeded = |free: u64| growth > free.saturating_add(OVERSHOOT_BYTES_MAX);
        health.memory_full() || health.memory_free.is_some_and(is_exceeded)
    };
    match [cx.env.me()].iter().chain(cx.env.peers().keys()).copied().filter(holds).find(lacks_memory) {
        None => Ok(()),
        Some(node) => Err(cx.shared.memory.limit_error(node)),
    }
}
