//! Limits on what a shard accepts.

use catalog::Feature;

/// The most that a write may take if it must be a single log entry: in an available database, whose deltas
/// travel whole, and without [`Feature::Uploads`].
pub const WRITE_BYTES_MAX: usize = 32 << 20;

/// The most that a write may take if it is split into pieces. Redis's default limit for one command.
pub const SPLIT_WRITE_BYTES_MAX: usize = 1 << 30;

/// The most that an upload may take. Its encoding, with the locks of a transaction, exceeds the write's data.
pub const UPLOAD_BYTES_MAX: usize = u32::MAX as usize;

/// `write-bytes-max` at a cluster version.
#[inline]
pub fn write_bytes_max(cluster_version: u32) -> usize {
    if Feature::Uploads.is_in(cluster_version) { SPLIT_WRITE_BYTES_MAX } else { WRITE_BYTES_MAX }
}

/// A command with more work than this, as `command::work` measures it, doesn't run on the engine's thread.
pub const INLINE_WORK_BYTES_MAX: u64 = 1 << 20;

/// A hash with a field that expires within this time is read only at its shard's own time.
pub(crate) const FIELD_EXPIRY_MARGIN_MS: u64 = 60_000;
