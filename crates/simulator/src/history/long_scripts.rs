//! The records of the workload of long scripts.

use std::collections::BTreeMap;

/// The increments of its counter, and the runs of its scripts.
#[derive(Clone, Debug, Default)]
pub struct LongScripts {
    /// The value that each increment has returned.
    pub values: Vec<i64>,
    /// The most keys that it has written.
    pub keys_max: usize,
    /// How often each call has run on a worker of the healthy cluster, by host and transaction.
    pub runs: BTreeMap<(usize, u64), u32>,
}
