//! Flushes of databases that have a search index, and what they leave behind.

/// The flushes.
#[derive(Debug, Default)]
pub struct Flushes {
    /// The host that has been sent a flush, until the client stops waiting for its reply.
    pub gateway: Option<usize>,
    /// The reads that followed the flushes.
    pub remains: Vec<Remains>,
}

/// The state of a database after a flush. Its index was read first, and then its keys.
#[derive(Clone, Copy, Debug)]
pub struct Remains {
    /// The number of the database.
    pub database: usize,
    /// The time of the reply to the read of the keys.
    pub read_at: u64,
    /// Whether the flush was acknowledged. Otherwise its outcome is unknown, and the cluster has been healed.
    pub was_acknowledged: bool,
    /// Whether the index exists.
    pub has_index: bool,
    /// The number of keys, which was [`KEYS`] before the flush.
    pub keys: i64,
}

/// The number of keys that a flush deletes.
pub const KEYS: i64 = 2;
