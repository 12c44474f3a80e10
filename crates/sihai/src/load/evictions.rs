//! Notices that a cache evicts keys during a load, which no reply tells.

use crate::endpoint::Endpoint;
use crate::query::gather_reports;
use client::connection::Credentials;
use std::collections::BTreeMap;

/// The keys that each node has evicted since its start.
#[derive(Debug, Default)]
pub(crate) struct Evictions(BTreeMap<u32, u64>);

impl Evictions {
    /// Those of the nodes that answer.
    pub(crate) fn count(endpoint: &Endpoint, credentials: &Credentials) -> Self {
        Self(gather_reports(endpoint, credentials).iter().map(|it| (it.node, it.counters.evicted)).collect())
    }

    /// The keys that were evicted after an earlier count.
    pub(crate) fn since(&self, earlier: &Self) -> u64 {
        self.0.iter().filter_map(|(node, now)| now.checked_sub(*earlier.0.get(node)?)).sum()
    }
}
