//! The files that exports have given.

use std::ops::RangeInclusive;

/// One export.
#[derive(Clone, Debug)]
pub struct Export {
    /// From its request until its end.
    pub taken: RangeInclusive<u64>,
    /// The RDB file.
    pub file: Vec<u8>,
}

/// The last link of an attached Redis.
#[derive(Debug)]
pub struct Replication {
    /// The RDB file with which it began.
    pub snapshot: Vec<u8>,
    /// The commands since.
    pub stream: Vec<u8>,
    /// An export through the same node, after the last write.
    pub export: Vec<u8>,
}
