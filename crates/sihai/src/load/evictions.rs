//! Notices that a cache evicts keys during a load, which no reply tells.

use crate::endpoint::Endpoint;
use crate::query::fetch_peer_reports;
use client::connection::Credentials;
use std::collections::BTreeMap;

/// The keys that each node has evicted since its start.
#[derive(Debug, Default)]
pub(crate) struct Evictions(BTreeMap<u32, u64>);

impl Evictions {
    /// Those of the nodes that answer.
    pub(crate) fn count(endpoint: &Endpoint, credentials: &Credentials) -> Self {
        let Ok(report) = endpoint.report(credentials) else { return Self::default() };
        let peers = fetch_peer_reports(&report, credentials).reports;
        Self(peers.iter().chain([&report]).map(|it| (it.node, it.counters.evicted)).collect())
    }

    /// The keys that were evicted after an earlier count.
    pub(crate) fn since(&self, earlier: &Self) -> u64 {
        self.0.iter().filter_map(|(node, now)| now.checked_sub(*earlier.0.get(node)?)).sum()
    }
}
