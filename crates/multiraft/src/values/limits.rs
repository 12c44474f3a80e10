//! The limits of a node with a value cache. A memory cap counts the data that is fixed in memory, and the
//! cache's size. The disk must have room for the next snapshot, and an entry's values must fit into memory.

use super::{ColdValues, Values};
use crate::groups::{MultiRaft, Replicas};
use crate::memory::{Memory, MemoryView};
use crate::replica::admission::Admission;
use crate::replica::is_shard;
use crate::snapshot::spilled_bytes;
use base::{DatabaseId, Duration, OrdSet};
use command::Spec;
use env::Env;
use env::api::Level;
use env::value_cache::ValueStats;
use env::wire::usage::CacheUsage;
use shard::StateMachine;
use shard::errors::RequestError;
use shard::op::Op;
use shard::state_machine::cold::uses_values;
use shard::workspace::read_set::LoadedValues;

/// An operation is rejected if it needs more than this many bytes of values that may be cold
/// (`loaded-bytes-max`). Under a memory cap, the limit is at most `1 / LOADS_PER_CAP` of the cap, because the
/// values are copied a few times on their way.
const LOADED_BYTES_MAX: u64 = 256 << 20;
const LOADS_PER_CAP: u64 = 10;
/// A leader ends an entry that needs `1 / ENTRIES_PER_LIMIT` of `loaded-bytes-max`, resident or not.
const ENTRIES_PER_LIMIT: u64 = 4;
/// The shards of a transaction divide `loaded-bytes-max` into at most this many parts.
pub(super) const PARTS_MAX: usize = 16;

/// The driver measures the free space at least this often.
const MEASURED_EVERY: Duration = Duration::from_secs(2);
/// The log grows by whole segments, so half the log's size is kept free on the disk, up to this many bytes.
const LOG_MARGIN_BYTES_MAX: u64 = 128 << 20;

const NEEDS_OLD_VALUES: &str = "It commits under locks, as it must across shards or after conflicts, so it keeps the old values of all keys that it changes. ";

const NO_ROOM: &str = "the disk has too little room left for the next snapshot of its largest shard, so it counts as full: writes that add data are refused. Free some space, or delete keys";

impl Values {
    fn loaded_bytes_max(&self) -> u64 {
        self.cached_nodes.values().copied().min().unwrap_or(u64::MAX)
    }

    /// Whether an entry that needs `bytes` of values that may be cold should take no more operations.
    pub(crate) fn fills_entry(&self, bytes: u64) -> bool {
        bytes > self.loaded_bytes_max() / ENTRIES_PER_LIMIT
    }

    /// Rejects one of an operation's `parts` if it needs more than its share of `loaded-bytes-max`. A single
    /// key is never rejected.
    pub(super) fn check_size(
        &self,
        (keys, bytes): (usize, u64),
        parts: usize,
        is_prepared: bool,
    ) -> Result<(), RequestError> {
        let limit = self.loaded_bytes_max() / parts.clamp(1, PARTS_MAX) as u64;
        if keys <= 1 || bytes <= limit {
            return Ok(());
        }
        let scope = if parts > 1 { " on each of its shards" } else { "" };
        let cause = if is_prepared { NEEDS_OLD_VALUES } else { "" };
        Err(RequestError::of_values(&format!(
            "it needs at least {bytes} bytes in memory, and the limit is {limit}{scope} (loaded-bytes-max). {cause}Use fewer keys at once"
        )))
    }
}

impl Memory {
    /// The size of the data that can't leave memory.
    fn fixed_bytes(&self) -> u64 {
        self.used.saturating_sub(self.movable.sum())
    }

    /// The bytes that count against the limit of a memory cap.
    pub(crate) fn capped_bytes(&self, env: &Env) -> u64 {
        let cached =
            env.config().value_cache.map_or(0, |it| it.bytes.saturating_add(self.spills.unspillable_bytes()));
        self.fixed_bytes().saturating_sub(self.split_off.sum()).saturating_add(cached) + self.retained_bytes
    }

    /// The full size of the data that a node with a value cache may hold, assuming that further data
    /// resembles the cluster's present data.
    pub(crate) fn capacity_with_cache(&self, env: &Env, own: CacheUsage) -> u64 {
        let used = self.used;
        let peers = self.reports.of_peers(env.me()).map(|(_, it)| (it.used_bytes(), it.cache));
        let telling = Vec::from_iter(peers.chain([(used, Some(own))]).filter(|it| it.0 > own.room_bytes / 8));
        let cached = telling.iter().filter_map(|(full, cache)| Some((*full, cache.as_ref()?.fixed_bytes)));
        let more = match cached.max() {
            Some((full, fixed)) => (own.room_bytes as f64 * full as f64 / fixed.max(1) as f64) as u64,
            None if telling.is_empty() => {
                own.room_bytes.max(env.system_stats().disk_free_bytes.unwrap_or(0) / 2)
            }
            None => own.room_bytes,
        };
        used.saturating_add(more).min(u64::MAX >> 16)
    }
}

impl Admission<'_> {
    /// Rejects an operation whose values are too large to load, or known to be unreadable. `participants` is
    /// set if the operation needs the old values for an undo log, as a Prepare does.
    pub(crate) fn check_values(
        &self,
        values: &Values,
        op: &Op<'_>,
        participants: Option<usize>,
    ) -> Result<(), RequestError> {
        let is_prepared = participants.is_some();
        let mut error = self.values.stop_error(self.group, self.raft);
        if self.values.has_unreadable_value() {
            self.machine.visit_needed_keys(op, is_prepared, &mut |database, key| {
                error = error.take().or_else(|| self.values.damage_error(self.machine, database, key));
            });
        }
        if is_shard(self.group, self.raft) {
            let needed = needed_values(self.machine, op, is_prepared);
            values.check_size(needed, participants.unwrap_or(1), is_prepared)?;
        }
        error.map_or(Ok(()), Err)
    }
}

impl MultiRaft {
    /// Rejects an optimistic transaction that needs too many values that may be cold.
    pub fn check_loaded_values(&self, values: LoadedValues) -> Result<(), RequestError> {
        self.shared.values.check_size((values.keys, values.bytes), 1, false)
    }

    /// The cluster's `loaded-bytes-max`.
    pub fn loaded_bytes_max(&self) -> u64 {
        self.shared.values.loaded_bytes_max()
    }
}

impl MemoryView<'_> {
    /// The size of a key's value, if that is cold in a local replica.
    pub fn cold_bytes(&self, database: DatabaseId, key: &[u8]) -> Option<u64> {
        self.replicas.get(self.view.group_of(database, key))?.machine.keyspace()?.cold_bytes(database, key)
    }

    /// The size of the values that a write may have to load, as far as the local replicas tell.
    pub fn estimate_loaded_bytes(&self, database: DatabaseId, spec: &Spec, args: &[&[u8]]) -> u64 {
        if !spec.accepts_argc(args.len()) || !uses_values(spec, args) {
            return 0;
        }
        let size = |key: &[u8]| self.cold_bytes(database, key);
        match spec.only_key(args) {
            Some(key) => size(key).unwrap_or(0),
            None => spec.keys(args).into_iter().filter_map(size).sum(),
        }
    }

    /// The usage of this node's value cache, as reported to its peers. `None` if the node has no value cache.
    pub(crate) fn cache_usage(&self, env: &Env) -> Option<CacheUsage> {
        // Without a cap, data may take half of the memory that the cache leaves.
        let cache_bytes = env.config().value_cache?.bytes;
        let of_machine = self.replicas.machine_share_bytes(env).map(|half| half + cache_bytes / 2);
        let memory_bytes = env.config().data_bytes_max().or(of_machine).unwrap_or(u64::MAX);
        let room_bytes = memory_bytes.saturating_sub(self.memory.capped_bytes(env));
        let loaded_bytes_max =
            LOADED_BYTES_MAX.min(env.config().memory_cap_bytes.unwrap_or(u64::MAX) / LOADS_PER_CAP);
        Some(CacheUsage { fixed_bytes: self.memory.fixed_bytes(), room_bytes, loaded_bytes_max })
    }
}

impl Replicas {
    /// The state of this node's value cache, if it has one.
    pub fn value_stats(&self, env: &Env) -> Option<ValueStats> {
        let (cache_bytes, counters) = (env.config().value_cache?.bytes, env.counters().values.clone());
        let mut stats = ValueStats { cache_bytes, counters, ..ValueStats::default() };
        for replica in self.iter() {
            let Some(keyspace) = replica.machine.keyspace() else { continue };
            let (sizes, [hits, misses]) = (keyspace.value_sizes(), keyspace.value_reads());
            stats.sizes += sizes;
            stats.fixed_bytes += replica.machine.data_bytes().saturating_sub(sizes.movable_bytes());
            stats.spill_bytes += keyspace.spilled_bytes();
            (stats.counters.hits, stats.counters.misses) =
                (stats.counters.hits + hits, stats.counters.misses + misses);
        }
        Some(stats)
    }
}

impl ColdValues<'_> {
    /// Marks the disk as full before it lacks room for the next snapshot, because only a snapshot frees the
    /// log and the spill files.
    pub(super) fn tick_disk_room(&mut self, env: &mut Env) {
        let Some(measured) = env.system_stats().disk_free_bytes else { return };
        let spilled = env.counters().values.written_bytes;
        let last = &mut self.shared.values.last_measurement;
        if last.0 != measured || env.now().since(last.2) > MEASURED_EVERY {
            *last = (measured, spilled, env.now());
        }
        // The values spilled since the measurement count twice, because they are in the log too.
        let free_bytes = measured.saturating_sub(2 * spilled.saturating_sub(last.1));
        if free_bytes / 2 > self.shared.memory.used + LOG_MARGIN_BYTES_MAX && !env.disk().lacks_space() {
            return;
        }
        let log_margin =
            (self.replicas.iter().map(|it| it.log_bytes()).sum::<u64>() / 2).min(LOG_MARGIN_BYTES_MAX);
        let free_bytes = free_bytes.saturating_sub(log_margin);
        let free_bytes =
            free_bytes + self.replicas.iter().map(|it| it.snapshots.written_bytes()).sum::<u64>();
        let largest = self.replicas.iter().map(|it| it.machine.memory_bytes()).max().unwrap_or(0);
        for replica in self.replicas.iter_mut().filter(|_| free_bytes / 2 < largest) {
            let garbage = replica.log_bytes() + spilled_bytes(&replica.machine);
            if garbage > replica.machine.memory_bytes().max(largest / 8) / 8 && !replica.is_snapshotting() {
                replica.snapshots.request();
                self.shared.wake(replica.group);
            }
        }
        // The margin is for the writes in flight, and for deletions.
        if free_bytes < largest + largest / 4 {
            // Stay full for a while: the estimate jumps with each measurement, and the disk's state
            // shouldn't.
            self.shared.values.lacks_room_until = env.now() + MEASURED_EVERY;
        }
        let lacks_room = env.now() < self.shared.values.lacks_room_until;
        match env.disk_mut().set_lacks_snapshot_room(lacks_room) {
            Some(true) => env.log(Level::Error, NO_ROOM),
            Some(false) => env.log(Level::Info, "the disk has room for a snapshot again"),
            None => {}
        }
    }
}

/// The number and size of the values that an operation needs and that may be cold.
pub(crate) fn needed_values(machine: &StateMachine, op: &Op<'_>, is_prepared: bool) -> (usize, u64) {
    let (Some(keyspace), mut bytes, mut seen) = (machine.keyspace(), 0, OrdSet::new()) else {
        return (0, 0);
    };
    machine.visit_needed_keys(op, is_prepared, &mut |database, key| {
        let size = keyspace.eligible_bytes(database, key);
        bytes += size.filter(|_| seen.insert((database, keyspace.position_of(key)))).unwrap_or(0);
    });
    (seen.len(), bytes)
}
