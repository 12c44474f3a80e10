//! The value cache in a node's report.

use env::value_cache::ValueStats;
use serde::{Deserialize, Serialize};

/// Where a node's data resides. The counts are since the node's start.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct ValueCacheStatus {
    /// The cache's size.
    pub bytes: u64,
    /// The size of the values in the cache.
    pub resident_bytes: u64,
    /// The size of the values that are only on disk.
    pub cold_bytes: u64,
    /// The number of keys whose values are only on disk.
    pub cold_keys: u64,
    /// The data that can't leave memory.
    pub fixed_bytes: u64,
    /// The size of the spill files.
    pub spill_bytes: u64,
    /// The reads that have found their value in the cache.
    pub hits: u64,
    /// The reads that have had to load their value.
    pub misses: u64,
    /// The loads for reads and writes.
    pub loads: u64,
    /// The total time of the loads, in microseconds.
    pub load_us: u64,
}

impl ValueCacheStatus {
    pub(crate) fn of(stats: &ValueStats) -> Self {
        let ValueStats { sizes, counters, .. } = stats;
        Self {
            bytes: stats.cache_bytes,
            resident_bytes: sizes.kept_bytes + sizes.leaving_bytes,
            cold_bytes: sizes.cold_bytes,
            cold_keys: sizes.cold_keys,
            fixed_bytes: stats.fixed_bytes,
            spill_bytes: stats.spill_bytes,
            hits: counters.hits,
            misses: counters.misses,
            loads: counters.load_latency.count(),
            load_us: counters.load_latency.sum_us(),
        }
    }

    /// The share of hits, if there were reads.
    pub fn hit_percent(&self) -> Option<f64> {
        let reads = self.hits.saturating_add(self.misses);
        (reads > 0).then(|| 100.0 * self.hits as f64 / reads as f64)
    }

    /// The mean time of a load, if there was one.
    pub fn mean_load_us(&self) -> Option<u64> {
        self.load_us.checked_div(self.loads)
    }
}

/// The sizes in INFO and the metrics: name without prefix, help text, value.
pub(crate) fn gauges(stats: &ValueStats) -> [(&'static str, &'static str, u64); 6] {
    let cache = ValueCacheStatus::of(stats);
    [
        ("bytes", "The size of the value cache; absent without one.", cache.bytes),
        ("resident_bytes", "The values in the cache.", cache.resident_bytes),
        ("cold_bytes", "The values that are only on disk.", cache.cold_bytes),
        ("cold_keys", "The keys whose values are only on disk.", cache.cold_keys),
        ("fixed_bytes", "The data that can't leave memory.", cache.fixed_bytes),
        ("spill_bytes", "The size of the spill files.", cache.spill_bytes),
    ]
}

/// The counters in INFO and the metrics: name without prefix, help text, value.
pub(crate) fn counters(ValueStats { counters, .. }: &ValueStats) -> [(&'static str, &'static str, u64); 5] {
    [
        ("hits", "Reads that found their value in the cache.", counters.hits),
        ("misses", "Reads that had to load their value.", counters.misses),
        ("disk_reads", "Reads of cold values from files, also for snapshots.", counters.disk_reads),
        ("written_bytes", "Bytes written to spill files.", counters.written_bytes),
        ("damaged_loads", "Loads that met a corrupt copy.", counters.damaged_loads),
    ]
}
