//! Reads and increments of counters, by a user with bounded staleness.

/// Its `stale-read-ms`.
pub const STALENESS_MS: u64 = 200;

/// A GET or an INCR.
#[derive(Clone, Copy, Debug)]
pub struct Operation {
    /// Its connection.
    pub connection: usize,
    /// The counter.
    pub key: usize,
    /// Whether it is an INCR.
    pub writes: bool,
    /// When it was sent.
    pub called: u64,
    /// When it was answered, and with which value.
    pub reply: Option<(u64, i64)>,
}
