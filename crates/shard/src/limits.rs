//! Limits on what a shard accepts.

/// The most that a write may take if it must be a single log entry: in an available database, whose deltas
/// travel whole.
pub const WRITE_BYTES_MAX: usize = 32 << 20;

/// `write-bytes-max`: the most that one command, one transaction or a script's writes to one shard may take.
/// Such a write is split into pieces. The figure is Redis's default limit for one command.
pub const SPLIT_WRITE_BYTES_MAX: usize = 1 << 30;

/// The most that an upload may take. Its encoding, with the locks of a transaction, exceeds the write's data.
pub const UPLOAD_BYTES_MAX: usize = u32::MAX as usize;

/// A command with more work than this, as `command::work` measures it, doesn't run on the engine's thread.
pub const INLINE_WORK_BYTES_MAX: u64 = 1 << 20;

/// A hash with a field that expires within this time is read only at its shard's own time.
pub(crate) const FIELD_EXPIRY_MARGIN_MS: u64 = 60_000;
