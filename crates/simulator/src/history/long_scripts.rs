//! The records of the workload of long scripts.

use base::{OrdMap, OrdSet};

/// The increments of the workload's counter, and the runs of its scripts.
#[derive(Clone, Debug, Default)]
pub struct LongScripts {
    /// The value that each increment has returned.
    pub values: Vec<i64>,
    /// The rounds in which a script has kept the hash field from expiring.
    pub kept: OrdSet<Vec<u8>>,
    /// The rounds in which a reader has found the hash field expired.
    pub missed: OrdSet<Vec<u8>>,
    /// The most keys that the workload has written.
    pub keys_max: usize,
    /// How often each call has run on a worker of the healthy cluster, by host and transaction.
    pub runs: OrdMap<(usize, u64), u32>,
}
