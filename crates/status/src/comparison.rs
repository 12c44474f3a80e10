//! The last comparison of replicas, which every node knows from the catalog.

use catalog::comparison::Comparison;
use serde::{Deserialize, Serialize};

/// The running or the last comparison.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ComparisonStatus {
    /// The newest number that SIHAI VERIFY had returned when it began.
    pub request: u64,
    /// When it ended, in Unix milliseconds.
    pub finished_ms: Option<u64>,
    /// The shards that it has been through.
    pub shards: u64,
    /// The keys that it has compared.
    pub keys: u64,
    /// Sentences about the first shards whose replicas differ. The status is open to anyone, so they name
    /// keys only in the reply to `SIHAI STATUS`, for a user who may read all keys.
    pub differences: Vec<String>,
    /// Sentences about the replicas that it has left out.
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
