//! Detects whether the cluster evicts keys during a load. The replies to the writes don't show evictions.

use crate::endpoint::Endpoint;
use crate::query::gather_reports;
use base::OrdMap;
use client::connection::Credentials;
use status::json::Report;
use std::time::{Duration, Instant};

/// The longest wait for a node that is above a limit to evict keys.
const WAIT_MAX: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// The number of keys that each node has evicted since its start.
#[derive(Debug, Default)]
pub(crate) struct Evictions(OrdMap<u32, u64>);

impl Evictions {
    /// Fetches the eviction counts of all nodes that answer.
    pub(crate) fn count(endpoint: &Endpoint, credentials: &Credentials) -> Self {
        Self(gather_reports(endpoint, credentials).iter().map(|it| (it.node, it.counters.evicted)).collect())
    }

    /// The number of keys that were evicted after this count. A write's evictions may follow its reply, so
    /// this waits briefly while no key is evicted yet and a node is above a limit.
    pub(crate) fn further(&self, endpoint: &Endpoint, credentials: &Credentials) -> u64 {
        let deadline = Instant::now() + WAIT_MAX;
        loop {
            let reports = gather_reports(endpoint, credentials);
            let added = |report: &Report| report.counters.evicted.checked_sub(*self.0.get(&report.node)?);
            let evicted = reports.iter().filter_map(added).sum();
            if evicted > 0 || !reports.iter().any(must_evict) || Instant::now() >= deadline {
                return evicted;
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }
}

/// Whether the reporting node is above its own limit or a database's limit, and yet accepts writes.
fn must_evict(report: &Report) -> bool {
    let Some(own) = report.nodes.iter().find(|node| node.id == report.node) else { return false };
    let is_above = own.capacity_bytes.is_some_and(|limit| report.machine.keyspace_bytes > limit)
        || report.databases.iter().any(|it| it.maxmemory > 0 && it.memory_bytes > it.maxmemory);
    is_above && !own.refusing_writes
}
