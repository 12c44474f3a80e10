//! The nodes that a long subcommand may go through: the one that was named and, if that fails, the others.

use crate::query::{fetch_peer_reports, fetch_report};
use client::connection::Credentials;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

/// Client addresses, one of which is in use. Clones switch together.
#[derive(Clone, Debug)]
pub struct Gateways {
    addresses: Arc<[String]>,
    current: Arc<AtomicUsize>,
}

impl Gateways {
    /// One node, without an alternative.
    pub fn only(address: &str) -> Self {
        Self { addresses: [address.into()].into(), current: Arc::default() }
    }

    /// A node, and the members that answer at their advertised addresses now. From this machine, such an
    /// address may lead to nothing, or to another cluster.
    pub(crate) fn of_cluster(address: &str, credentials: &Credentials) -> Self {
        let mut addresses = vec![address.to_string()];
        if let Ok(report) = fetch_report(address, credentials) {
            let peers = fetch_peer_reports(&report, credentials).reports;
            let answers = |id| peers.iter().any(|peer| peer.node == id && peer.cluster == report.cluster);
            addresses
                .extend(report.nodes.iter().filter(|node| answers(node.id)).map(|node| node.client.clone()));
        }
        Self { addresses: addresses.into(), current: Arc::default() }
    }

    /// The address to use.
    pub(crate) fn current(&self) -> &str {
        &self.addresses[self.current.load(Ordering::Relaxed) % self.addresses.len()]
    }

    /// Whether there has been a failure at every address.
    pub(crate) fn have_all_failed(&self) -> bool {
        self.current.load(Ordering::Relaxed) >= self.addresses.len()
    }

    /// Switches to the next address after a failure at `failed`, unless a clone has done so already.
    pub(crate) fn pass_over(&self, failed: &str) {
        let is_failed = |current: usize| self.addresses[current % self.addresses.len()] == failed;
        let _ = self
            .current
            .try_update(Ordering::Relaxed, Ordering::Relaxed, |it| is_failed(it).then_some(it + 1));
    }
}
