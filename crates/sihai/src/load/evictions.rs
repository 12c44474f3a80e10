//! Detects whether the cluster evicts keys during a load. The replies to the writes don't show evictions.

use crate::endpoint::Endpoint;
use crate::query::gather_reports;
use base::OrdMap;
use client::connection::Credentials;

/// The number of keys that each node has evicted since its start.
#[derive(Debug, Default)]
pub(crate) struct Evictions(OrdMap<u32, u64>);

impl Evictions {
    /// Fetches the eviction counts of all nodes that answer.
    pub(crate) fn count(endpoint: &Endpoint, credentials: &Credentials) -> Self {
        Self(gather_reports(endpoint, credentials).iter().map(|it| (it.node, it.counters.evicted)).collect())
    }

    /// The number of keys that were evicted between the `earlier` count and this count.
    pub(crate) fn since(&self, earlier: &Self) -> u64 {
        self.0.iter().filter_map(|(node, now)| now.checked_sub(*earlier.0.get(node)?)).sum()
    }
}
