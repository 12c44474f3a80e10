//! The last comparison of replicas, which every node knows from the catalog.

use catalog::comparison::Comparison;
use serde::{Deserialize, Serialize};

/// The running or the last comparison.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ComparisonStatus {
    /// The newest number that SIHAI VERIFY had returned when the comparison began.
    pub request: u64,
    /// When the comparison ended, in Unix milliseconds.
    pub finished_ms: Option<u64>,
    /// The number of shards that have been compared.
    pub shards: u64,
    /// The number of keys that have been compared.
    pub keys: u64,
    /// Sentences about the first shards whose replicas differ. The status is open to anyone, so the sentences
    /// name keys only in the reply to `SIHAI STATUS`, for a user who may read all keys.
    pub differences: Vec<String>,
    /// Sentences about the replicas that the comparison has left out.
    pub omissions: Vec<String>,
}

impl From<Comparison> for ComparisonStatus {
    fn from(comparison: Comparison) -> Self {
        let finished_ms = comparison.is_finished().then_some(comparison.finished_at.0);
        let differences = comparison.differences_without_keys();
        let Comparison { request, shards, keys, omissions, .. } = comparison;
        Self { request, finished_ms, shards, keys, differences, omissions }
    }
}
