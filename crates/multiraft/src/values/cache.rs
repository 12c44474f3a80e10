//! Keeps the values that may become cold within the cache's size, across all replicas. One search for victims
//! goes round through all shards, so a busy shard gets the memory of an idle shard.
//!
//! While too many victims wait for their spill, no replica applies an entry or loads a chunk.

use super::entries::Wait;
use super::{ColdValues, OpenedFile, Purpose, Values, open_file};
use crate::per_group::Totals;
use base::{Duration, GroupId, OrdSet, Time};
use env::api::Level;
use env::value_cache::ValueCache;
use env::wal::DiskRead;
use env::{Env, Io};
use keyspace::cold::{ROUNDS_SURVIVED_MAX, Spill, ValueSizes};
use shard::state_machine::cold::task::ValueTask;

/// A search for victims frees up to this much more than it must, so that spills are large.
const HEADROOM_BYTES_MAX: u64 = 256 << 10;
/// The pause after a spill has failed.
const RETRY: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct Cache {
    kept: Totals,

    /// The groups whose sizes may have changed since they were counted.
    touched: OrdSet<GroupId>,
    /// The group in which the search for victims continues.
    hand: usize,
    /// The groups for which a spill file is being created.
    opening: OrdSet<GroupId>,
    /// The groups that wait for spills.
    waiting: OrdSet<GroupId>,
    /// The size of the replicas' own loads in flight. `awaiting_loads` are the groups that wait for such a
    /// load to end.
    loading_bytes: u64,
    awaiting_loads: OrdSet<GroupId>,
}

/// The victims that are still in memory, because they wait for their spill.
#[derive(Debug, Default)]
pub(crate) struct Spills {
    leaving: Totals,
    /// While spills fail, the time of the next attempt.
    retry_at: Option<Time>,
}

impl Values {
    /// Makes this flush count a group's values again.
    pub(crate) fn touch(&mut self, group: GroupId) {
        self.cache.touched.insert(group);
    }

    /// Whether a group must add no values for now, because too many victims wait for their spill. If so, the
    /// group is resumed later.
    pub(crate) fn await_spills(&mut self, env: &Env, spills: &Spills, group: GroupId) -> bool {
        let lags = env.config().value_cache.is_some_and(|settings| spills.lags(settings));
        self.cache.waiting.extend(lags.then_some(group));
        lags
    }

    pub(super) fn loading_bytes(&self) -> u64 {
        self.cache.loading_bytes
    }

    /// Whether a group must begin no load for now, because the other groups are loading too much. If so, the
    /// group is resumed later.
    pub(super) fn await_loads(&mut self, env: &Env, group: GroupId) -> bool {
        let is_full = env.config().value_cache.is_some_and(|it| self.cache.loading_bytes > it.queue_bytes);
        self.cache.awaiting_loads.extend(is_full.then_some(group));
        is_full
    }

    pub(super) fn begin_load(&mut self, bytes: u64) {
        self.cache.loading_bytes += bytes;
    }

    pub(super) fn end_load(&mut self, bytes: u64) {
        self.cache.loading_bytes -= bytes;
        self.cache.waiting.extend(std::mem::take(&mut self.cache.awaiting_loads));
    }
}

impl Spills {
    /// The size of the victims that stay in memory because spills fail.
    pub(crate) fn unspillable_bytes(&self) -> u64 {
        self.retry_at.map_or(0, |_| self.leaving.sum())
    }

    /// Whether too many victims wait for their spill. Spills that fail hold up nothing, because deletions
    /// must go on.
    fn lags(&self, settings: ValueCache) -> bool {
        self.retry_at.is_none() && self.leaving.sum() > settings.queue_bytes
    }

    fn record_result(&mut self, env: &mut Env, result: Result<(), String>) {
        match (result, self.retry_at.take()) {
            (Ok(()), Some(_)) => env.log(Level::Info, "values are written to spill files again"),
            (Ok(()), None) => {}
            (Err(why), earlier) => {
                self.retry_at = Some(env.now() + RETRY);
                if earlier.is_none() {
                    let text = format!(
                        "a spill file can't be written ({why}), so changed values stay in memory; nothing is lost"
                    );
                    env.log(Level::Error, text);
                }
            }
        }
    }
}

impl ColdValues<'_> {
    /// Drops and spills the values that exceed the cache's size, and resumes the groups that have waited for
    /// that.
    #[inline]
    pub(crate) fn flush(&mut self, io: &mut Io) {
        let Some(settings) = io.env.config().value_cache else { return };
        self.shared.values.reads.release_shares(io.replies);
        self.shared.values.start_queued_reads(io.env);
        while let Some(group) = self.shared.values.cache.touched.pop_first() {
            self.count_and_spill(io.env, group);
        }
        if self.shared.values.cache.kept.sum() > settings.bytes {
            self.choose_victims(io.env, settings.bytes - (settings.bytes / 32).min(HEADROOM_BYTES_MAX));
        }
        if !self.shared.memory.spills.lags(settings) {
            for group in std::mem::take(&mut self.shared.values.cache.waiting) {
                self.replicas.resume_snapshot_loader(self.shared, io.env, group);
                let replica = self.replicas.get_mut(group);
                if let Some(replica) = replica.filter(|it| it.values.wait == Some(Wait::Room)) {
                    replica.resume_apply(&mut self.shared.context(io));
                }
            }
        }
    }

    /// Chooses values to leave memory until `target_bytes` remain. The rounds are bounded, since pinned
    /// values never leave.
    fn choose_victims(&mut self, env: &mut Env, target_bytes: u64) {
        for _ in 0..self.replicas.states().len() * (ROUNDS_SURVIVED_MAX + 2) {
            let cache = &mut self.shared.values.cache;
            let (group, excess) = (GroupId(cache.hand as u32), cache.kept.sum().saturating_sub(target_bytes));
            if excess == 0 {
                return;
            }
            let has_values = cache.kept.of(group) > 0;
            if !has_values || !self.replicas[group].keyspace_mut().is_some_and(|it| it.choose_victims(excess))
            {
                cache.hand = (cache.hand + 1) % self.replicas.states().len();
            }
            if has_values {
                self.count_and_spill(env, group);
            }
        }
    }

    fn count_and_spill(&mut self, env: &mut Env, group: GroupId) {
        let (values, spills) = (&mut self.shared.values, &mut self.shared.memory.spills);
        let mut sizes = ValueSizes::default();
        if let Some(keyspace) = self.replicas[group].keyspace_mut() {
            keyspace.track_changed_values();
            if spills.retry_at.is_none_or(|at| at <= env.now()) {
                // Don't spill into the disk's reserve, which is for the deletions and snapshots that free the
                // spill files.
                if env.disk().uses_reserve() && keyspace.value_sizes().leaving_bytes > 0 {
                    spills.record_result(env, Err("the disk is full".into()));
                } else if let Some(spill) = keyspace.begin_spill() {
                    values.start(env, group, Purpose::Spill, ValueTask::Spill(spill));
                } else if keyspace.needs_spill_file() && values.cache.opening.insert(group) {
                    open_file(env, DiskRead::Spill(group), None);
                }
            }
            let ([hits, misses], counters) = (keyspace.take_value_reads(), &mut env.counters_mut().values);
            (counters.hits, counters.misses) = (counters.hits + hits, counters.misses + misses);
            sizes = keyspace.value_sizes();
        }
        values.cache.kept.set(group, sizes.kept_bytes);
        spills.leaving.set(group, sizes.leaving_bytes);
        self.shared.memory.uncounted.insert(group);
        if sizes.leaving_bytes > 0 {
            self.shared.wake(group);
        }
    }

    pub(super) fn handle_spill_file(&mut self, io: &mut Io, group: GroupId, file: OpenedFile) {
        self.shared.values.cache.opening.remove(&group);
        self.shared.values.touch(group);
        match (file, self.replicas[group].keyspace_mut()) {
            (Ok(file), Some(keyspace)) => keyspace.add_spill_file(file),
            (Ok(_), None) => {}
            (Err(error), _) => self.shared.memory.spills.record_result(io.env, Err(error.to_string())),
        }
    }

    pub(super) fn handle_spilled(&mut self, io: &mut Io, group: GroupId, spill: Spill) {
        let result = spill.result().map(|bytes| io.env.counters_mut().values.written_bytes += bytes);
        self.shared.memory.spills.record_result(io.env, result);
        self.shared.values.touch(group);
        if let Some(keyspace) = self.replicas[group].keyspace_mut() {
            keyspace.finish_spill(spill);
        }
    }
}
