//! Resident memory, the backstop of a memory cap (`docs/decisions/0060-memory.md`).
//!
//! The sizes of keys and requests don't show the allocator's partly used pages. So a node also watches the
//! resident memory that the system counts. Close to the cap, the node takes no more data, and refuses large
//! reads. Memory beyond the data and the usual overhead is *unexplained*. If it stays for a second, it
//! shrinks the allowances, and makes the node compact its data. Only a cache also evicts keys for unexplained
//! memory, since it would otherwise refuse writes for good.

use super::quotas::CAPPED_PERCENT;
use super::{Memory, MemoryView};
use crate::groups::{MultiRaft, Replicas};
use base::meter::Allowance;
use base::{Duration, Time};
use env::api::Effect;
use env::faults::Fault;
use env::{Env, ResidentGrowth};
use shard::StateMachine;
use shard::state_machine::compaction::CompactionCursor;

/// Unexplained memory counts only after this time. Memory that is freed sooner belonged to a request.
const PERSISTENCE: Duration = Duration::from_secs(1);

/// The bytes that compaction copies after one measurement. That takes a few milliseconds.
const STEP_BYTES: u64 = 4 << 20;

/// While much memory stays unexplained, compaction is repeated, because a pass skips the values that a
/// snapshot shares. The pause is at least this long, and at least `PAUSE_PER_PASS` times the duration of the
/// last pass.
const PAUSE_MIN: Duration = Duration::from_secs(3);
const PAUSE_PER_PASS: u32 = 4;

/// The number of times that a result is in memory: its buffer has grown by doubling, or it exists both as a
/// part and as a reply.
const RESULT_COPIES: u64 = 2;

/// A node's measurements of its resident memory, and the progress of its compaction.
#[derive(Debug, Default)]
pub(crate) struct Resident {
    /// This engine's part of the last measurement.
    pub(super) bytes: u64,
    /// The memory of the results of reads and scripts since the last measurement.
    result_bytes: u64,
    /// The bytes of new connection state in the present period and in the previous period. A measurement may
    /// not show this state yet: a blocking command, for example, registers its keys only after its first
    /// attempt.
    retained: [u64; 2],
    /// The least unexplained memory in the present period and in the previous period. The present period
    /// began at `period_since`.
    unexplained: [u64; 2],
    period_since: Time,
    /// The index of the replica that the running compaction has reached, and the position in that replica.
    compaction: Option<(usize, CompactionCursor)>,
    /// When the next pass of the compaction may begin. The last pass began at `pass_since`.
    next_pass: Time,
    pass_since: Time,
}

impl Resident {
    /// The memory beyond the data and the usual overhead that has been resident for a whole period.
    #[inline]
    pub(super) fn unexplained_bytes(&self) -> u64 {
        self.unexplained[0].min(self.unexplained[1])
    }

    fn record_unexplained(&mut self, now: Time, bytes: u64) {
        let [present, _] = self.unexplained;
        self.unexplained[0] = present.min(bytes);
        if now.since(self.period_since) >= PERSISTENCE {
            (self.unexplained, self.period_since) = ([bytes, present], now);
            self.retained = [0, self.retained[0]];
        }
    }
}

impl Memory {
    /// Counts the result of a read or a script, which may stay in memory until its client has taken it.
    #[inline]
    pub fn record_result(&mut self, bytes: usize) {
        self.resident.result_bytes += bytes as u64 * RESULT_COPIES;
    }

    /// Lowers an allowance to what the resident memory and the latest results leave, once that is measured.
    #[inline]
    pub fn fit_to_resident(&self, env: &Env, allowance: Option<Allowance>) -> Option<Allowance> {
        let (mut allowance, Resident { bytes, result_bytes, .. }) = (allowance?, &self.resident);
        if let Some(spare) = env.config().spare_work_bytes(bytes + result_bytes).filter(|_| *bytes > 0) {
            allowance.work_bytes = allowance.work_bytes.min(spare);
        }
        Some(allowance)
    }

    /// Counts `bytes` of state that a connection is about to keep, and returns true. Returns false instead if
    /// the resident memory leaves no room for the state.
    pub fn retain_beside_resident(&mut self, env: &Env, bytes: usize) -> bool {
        let (room, resident) = (self.resident_room_bytes(env), &mut self.resident);
        let unmeasured = resident.result_bytes + resident.retained.iter().sum::<u64>();
        let fits = room.is_none_or(|room| (unmeasured + bytes as u64) as i64 <= room);
        resident.retained[0] += if fits { bytes as u64 } else { 0 };
        fits
    }

    /// The resident memory that the clients may still take, by the last measurement. The result is negative
    /// beyond their limit, and `None` without a measurement.
    pub fn resident_room_bytes(&self, env: &Env) -> Option<i64> {
        let bytes = Some(self.resident.bytes).filter(|bytes| *bytes > 0)?;
        Some(env.config().resident_bytes_max(ResidentGrowth::Clients)? as i64 - bytes as i64)
    }

    /// Under a memory cap, limits the old elements that a running snapshot of the available databases keeps.
    /// Deletions and peers' changes can't be refused, so the snapshot is postponed if they fill the memory.
    pub(crate) fn limit_snapshot(&self, env: &Env, machine: &mut StateMachine) {
        let Some(share) = env.config().share_bytes() else { return };
        // The other half of the room is for the changes themselves.
        let room = self.resident_room_bytes(env).unwrap_or(0).max(0) / 2;
        machine.limit_crdt_snapshot(room as usize, share as usize / 2);
    }
}

impl MemoryView<'_> {
    /// A cache's lowered capacity, while its unexplained memory would take it to the backstop, or while some
    /// node has no room for a repair. Evictions might not free any page, so the cache keeps at least half of
    /// its usual `capacity_bytes`.
    pub(super) fn lowered_cache_bytes(&self, env: &Env, capacity_bytes: u64) -> Option<u64> {
        if !self.memory.is_cache() || env.config().value_cache.is_some() {
            return None;
        }
        // A capacity above the room is due to inherited data, which must not be evicted.
        let room = env.config().raised_data_bytes_max().filter(|room| capacity_bytes <= *room)?;
        let Memory { catch_up, limits, resident, .. } = self.memory;
        // A node that reports `MergePaused` lacks the memory to merge the writes that it has missed. The
        // merge needs room for that node's own keys and a peer's keys at once, so all nodes halve their
        // caches. A cache that can't evict every key doesn't shrink: it might not get below the lower
        // capacity, and would refuse writes.
        let is_paused = |node| env.faults_of(node).contains(&Fault::MergePaused);
        if !limits.policy.volatile && env.active_peers().chain([env.me()]).any(is_paused) {
            return Some(capacity_bytes / 2);
        }
        // Evictions would only add to the old values that a running snapshot keeps.
        let kept =
            self.replicas.iter().filter_map(|replica| Some(replica.machine.keyspace()?.retained_bytes()));
        let unexplained =
            kept.chain([catch_up.staged_bytes]).fold(resident.unexplained_bytes(), u64::saturating_sub);
        // A snapshot that is being loaded is unexplained too, but it only takes the place of the data.
        let is_tight = self.memory.capped_bytes(env) + unexplained > room / 100 * CAPPED_PERCENT;
        let bytes = room.saturating_sub(unexplained).max(capacity_bytes / 2);

        (is_tight && bytes < capacity_bytes).then_some(bytes)
    }
}

impl MultiRaft {
    /// Handles a measurement of the process's resident memory.
    pub fn handle_resident_memory(&mut self, env: &mut Env, process_bytes: u64) {
        let config = env.config();
        let Some((overhead, share)) = config.overhead_bytes_max().zip(config.share_bytes()) else { return };
        let bytes = process_bytes / config.memory_cap_shares;
        let unexplained = bytes.saturating_sub(self.shared.memory.capped_bytes(env) + overhead);
        let resident = &mut self.shared.memory.resident;
        (resident.bytes, resident.result_bytes) = (bytes, 0);
        resident.record_unexplained(env.now(), unexplained);
        let is_due = resident.unexplained_bytes() > share / 2 && env.now() >= resident.next_pass;
        if resident.compaction.is_none() && is_due {
            base::mark!("compaction_begins");
            (resident.compaction, resident.pass_since) = (Some(Default::default()), env.now());
        }
        if let Some((first, cursor)) = resident.compaction {
            let next = self.replicas.compact(first, cursor);
            let resident = &mut self.shared.memory.resident;
            let pause = PAUSE_MIN.max(env.now().since(resident.pass_since) * PAUSE_PER_PASS);
            (resident.compaction, resident.next_pass) = (next, env.now() + pause);
            env.emit(Effect::PurgeMemory);
        }
    }
}

impl Replicas {
    /// Compacts a part of the replicas' data. Returns where to go on, or `None` if the pass is complete.
    fn compact(&mut self, first: usize, mut cursor: CompactionCursor) -> Option<(usize, CompactionCursor)> {
        let mut budget_bytes = STEP_BYTES;
        for group in self.groups().skip(first) {
            if self.get_mut(group).is_some_and(|it| !it.machine.compact(&mut cursor, &mut budget_bytes)) {
                return Some((group.0 as usize, cursor));
            }
            cursor = CompactionCursor::default();
        }
        None
    }
}
