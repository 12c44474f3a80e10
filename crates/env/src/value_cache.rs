//! The settings and statistics of a node's value cache.

use crate::histogram::Histogram;
use keyspace::cold::{VALUE_BYTES_MIN, ValueSizes};

/// The settings of a node's value cache.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ValueCache {
    /// The bytes of eligible values that stay in memory.
    pub bytes: u64,
    /// The size from which a value is eligible to leave memory.
    pub value_bytes_min: u32,
    /// The size limit of each queue beside the cache: of spills, of loads, and of a follower's entries.
    pub queue_bytes: u64,
}

impl ValueCache {
    /// A cache of this size.
    pub fn of(bytes: u64) -> Self {
        Self { bytes, value_bytes_min: VALUE_BYTES_MIN, queue_bytes: (bytes / 16).clamp(4 << 20, 64 << 20) }
    }
}

/// The counters of the value cache since the node started.
#[derive(Clone, Debug, Default)]
pub struct ValueCounters {
    /// Reads that have found an eligible value in memory.
    pub hits: u64,
    /// Reads that have found a cold value.
    pub misses: u64,
    /// The time for which commands have waited for values.
    pub load_latency: Histogram,
    /// Reads from files, also for snapshots.
    pub disk_reads: u64,
    /// The bytes written to spill files.
    pub written_bytes: u64,
    /// The loads that have met a corrupt copy.
    pub damaged_loads: u64,
}

/// The present state of the value cache.
#[derive(Clone, Debug, Default)]
pub struct ValueStats {
    /// The cache's configured size.
    pub cache_bytes: u64,
    /// Where the eligible values are.
    pub sizes: ValueSizes,
    /// The data that can't leave memory.
    pub fixed_bytes: u64,
    /// The size of the spill files.
    pub spill_bytes: u64,
    /// The cache's counters.
    pub counters: ValueCounters,
}
