//! The nodes that a long subcommand may connect to: the node that the user named and, if it fails, the other
//! members.

use crate::endpoint::Endpoint;
use crate::query::fetch_peer_reports;
use client::connection::{Connection, Credentials};
use client::retry::Failure;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

/// A list of endpoints, one of which is in use. All clones of a `Gateways` switch endpoints together.
#[derive(Clone, Debug)]
pub struct Gateways {
    endpoints: Arc<[Endpoint]>,
    current: Arc<AtomicUsize>,
}

impl Gateways {
    /// One node, without an alternative.
    pub fn only(endpoint: Endpoint) -> Self {
        Self { endpoints: [endpoint].into(), current: Arc::default() }
    }

    /// The node that was named, and the members that answer at their advertised addresses now.
    pub(crate) fn of_cluster(named: &Endpoint, credentials: &Credentials) -> Self {
        let Ok(report) = named.report(credentials) else { return Self::only(named.clone()) };
        let peers = fetch_peer_reports(&report, credentials).reports;
        let answers = |id| peers.iter().any(|peer| peer.node == id && peer.cluster == report.cluster);
        let others = report.nodes.iter().filter(|node| answers(node.id));
        let mut endpoints = vec![Endpoint::named(&named.address, &report)];
        endpoints.extend(others.map(|node| Endpoint::member(&named.address, &report, node)));
        Self { endpoints: endpoints.into(), current: Arc::default() }
    }

    /// The endpoint to use.
    pub(crate) fn current(&self) -> &Endpoint {
        &self.endpoints[self.current.load(Ordering::Relaxed) % self.endpoints.len()]
    }

    pub(crate) fn has_alternatives(&self) -> bool {
        self.endpoints.len() > 1
    }

    /// Connects to one of the endpoints. If there are alternatives, every failure is transient, even an
    /// answer from the wrong node.
    pub(crate) fn connect(
        &self,
        endpoint: &Endpoint,
        credentials: &Credentials,
        timeout: Duration,
    ) -> Result<Connection, Failure> {
        endpoint.connect(credentials, timeout).map_err(|failure| Failure {
            is_transient: failure.is_transient || self.has_alternatives(),
            ..failure
        })
    }

    /// Whether there has been a failure at every endpoint.
    pub(crate) fn have_all_failed(&self) -> bool {
        self.current.load(Ordering::Relaxed) >= self.endpoints.len()
    }

    /// Switches to the next endpoint after a failure at `failed`, unless a clone has done so already.
    pub(crate) fn pass_over(&self, failed: &str) {
        let is_failed = |current: usize| self.endpoints[current % self.endpoints.len()].address == failed;
        let _ = self
            .current
            .try_update(Ordering::Relaxed, Ordering::Relaxed, |it| is_failed(it).then_some(it + 1));
    }
}
