//! The limits that depend on the cluster version or on the memory cap.

use crate::environment::Env;
use catalog::Feature;

/// An operation is split if it is larger than this many pieces. A smaller one isn't worth the extra round,
/// and a value of exactly 1 MiB is common.
const UNSPLIT_PIECES_MAX: usize = 5;

/// Memory of a process without data, with a margin.
const BASE_MEMORY_BYTES: u64 = 64 << 20;

/// The percentage of the remaining memory that data may take. The rest is for the log, buffers, scripts and
/// fragmentation.
pub const DATA_PERCENT: u64 = 50;

impl crate::api::Config {
    /// The bytes of data that fit into memory under the cap, if there is one.
    pub fn data_bytes_max(&self) -> Option<u64> {
        self.memory_cap_bytes.map(|cap| (cap - BASE_MEMORY_BYTES.min(cap / 4 * 3)) / 100 * DATA_PERCENT)
    }
}

impl Env {
    /// `write-bytes-max`: the most that one command, one transaction or a script's writes to one shard take.
    #[inline]
    pub fn write_bytes_max(&self) -> usize {
        shard::limits::write_bytes_max(self.cluster_version)
    }

    /// The size above which an operation is split into pieces. `None` while some member can't apply them.
    #[inline]
    pub fn unsplit_bytes_max(&self) -> Option<usize> {
        (self.supports(Feature::Uploads)).then_some(self.config.piece_bytes * UNSPLIT_PIECES_MAX)
    }
}
