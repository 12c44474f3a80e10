//! Holds a load back while a node is nearly full and the balancer is making room on the others. A load is
//! faster than the balancer, and would otherwise be refused, or evict its own keys.

use super::sender::Target;
use client::errln;
use status::json::{Node, Report};
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// The balancer counts as done once nothing has moved for this long. Its pause after a join is shorter.
const IDLE_TIMEOUT: Duration = Duration::from_secs(8);
/// How long the load waits for one move of a replica.
const MOVE_TIMEOUT: Duration = Duration::from_secs(600);

/// The load waits once a node has used this share of its memory, and at least `UNEVEN_FACTOR` times the mean
/// share. Below this share, the balancer may leave the node as it is.
const FULL_SHARE: f64 = catalog::balance::URGENT_PERCENT as f64 / 100.0;
const UNEVEN_FACTOR: f64 = 1.1;
/// After waiting in vain, the load waits again when the fullest node's share has grown by this much. The new
/// keys may allow a split.
const RETRY_SHARE: f64 = 0.08;

/// Between two checks, the load sends at most one part in this many of the free memory, because keys take a
/// multiple of their encoded size.
const UNCHECKED_SHARE: u64 = 16;

/// The bytes that the connections of one load may still send.
#[derive(Debug, Default)]
pub(super) struct Room {
    unchecked_bytes: u64,
    /// The placement epoch at which waiting was in vain, and the fullest node's share then.
    given_up: Option<(u64, f64)>,
}

/// How full the nodes are.
struct Fill {
    fullest: u32,
    share: f64,
    /// `share`, divided by the mean share of all nodes.
    unevenness: f64,
    free_bytes: u64,
}

impl Room {
    /// Waits until a batch of this size may be sent. Returns whether other batches may be in flight beside
    /// it.
    pub(super) fn reserve(&mut self, target: &Target, bytes: u64) -> bool {
        if bytes > self.unchecked_bytes {
            self.unchecked_bytes = self.wait(target).map_or(u64::MAX, |free| free / UNCHECKED_SHARE);
        }
        self.unchecked_bytes = self.unchecked_bytes.saturating_sub(bytes);
        self.unchecked_bytes > 0
    }

    fn must_wait(&self, fill: &Fill, epoch: u64) -> bool {
        let given_up = self.given_up.filter(|(then, _)| *then == epoch);
        fill.share >= given_up.map_or(FULL_SHARE, |(_, share)| share + RETRY_SHARE)
            && fill.unevenness >= UNEVEN_FACTOR
    }

    /// Waits while the balancer makes room, and returns the least free memory of any node. Returns `None` if
    /// the balancer can never add to that memory, or the status can't be read.
    fn wait(&mut self, target: &Target) -> Option<u64> {
        let mut changed: Option<(u64, Instant)> = None;
        loop {
            let report = target.gateways.current().report(&target.credentials).ok()?;
            let fill = Fill::of(&report)
                .filter(|_| report.auto_balance && report.nodes.len() > report.copies_wanted)?;
            if !self.must_wait(&fill, report.epoch) {
                return Some(fill.free_bytes);
            }
            if changed.is_none() {
                let Fill { fullest, share, .. } = fill;
                errln!(
                    "node {fullest} is {:.0} % full: waiting for the balancer to make room",
                    share * 100.0
                );
            }
            let current = changed.filter(|(epoch, _)| *epoch == report.epoch);
            let (_, since) = *changed.insert(current.unwrap_or_else(|| (report.epoch, Instant::now())));
            if since.elapsed() > MOVE_TIMEOUT
                || since.elapsed() > IDLE_TIMEOUT && !is_balancing(&report, target)
            {
                self.given_up = Some((report.epoch, fill.share));
                return Some(fill.free_bytes);
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }
}

impl Fill {
    fn of(report: &Report) -> Option<Self> {
        // The cluster's memory limit already counts a replica that is moving to the node.
        let used = |node: &Node| node.data_bytes.max(node.planned_bytes);
        let nodes = report.nodes.iter().filter_map(|it| Some((it.id, used(it)?, it.capacity_bytes?.max(1))));
        let shares = nodes.clone().map(|(id, used, all)| (id, used as f64 / all as f64));
        let mean = shares.clone().map(|(_, share)| share).sum::<f64>() / nodes.clone().count() as f64;
        let (fullest, share) = shares.max_by(|a, b| a.1.total_cmp(&b.1))?;
        let free_bytes = nodes.map(|(_, used, all)| all.saturating_sub(used)).min()?;
        Some(Self { fullest, share, unevenness: share / mean, free_bytes })
    }
}

fn is_balancing(report: &Report, target: &Target) -> bool {
    let peers =
        crate::query::gather_peer_reports(&target.gateways.current().address, report, &target.credentials);
    peers.reports.iter().chain([report]).any(|it| it.balancing)
}

#[cfg(test)]
mod tests {
    use super::{Fill, Room};

    #[test]
    fn a_load_that_has_waited_in_vain_waits_again_before_the_node_is_full() {
        let fill = |share| Fill { fullest: 1, share, unevenness: 1.3, free_bytes: 0 };
        let room = Room { unchecked_bytes: 0, given_up: Some((7, 0.76)) };
        assert_eq!([0.8, 0.9].map(|share| room.must_wait(&fill(share), 7)), [false, true]);
        assert_eq!([0.72, 0.8].map(|share| room.must_wait(&fill(share), 8)), [false, true]);
    }
}
