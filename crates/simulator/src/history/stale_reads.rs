//! Reads and increments of counters, by a user with bounded staleness.

/// The value of `stale-read-ms` in the workload.
pub const STALENESS_MS: u64 = 200;

/// A GET or an INCR.
#[derive(Clone, Copy, Debug)]
pub struct Operation {
    /// The connection that sent the command.
    pub connection: usize,
    /// The counter.
    pub key: usize,
    /// Whether the command is an INCR.
    pub writes: bool,
    /// When the command was sent.
    pub called: u64,
    /// The time of the reply, and the counter's value in it.
    pub reply: Option<(u64, i64)>,
}
