//! The files that exports have given.

use std::ops::RangeInclusive;

/// One export.
#[derive(Clone, Debug)]
pub struct Export {
    /// The time from the export's request until its end.
    pub taken: RangeInclusive<u64>,
    /// The RDB file.
    pub file: Vec<u8>,
}

/// The last link of an attached Redis.
#[derive(Debug)]
pub struct Replication {
    /// The RDB file of the full sync.
    pub snapshot: Vec<u8>,
    /// The replication stream after that file.
    pub stream: Vec<u8>,
    /// An export through the same node, after the last write.
    pub export: Vec<u8>,
}
