//! The lag between nodes in available databases: how many of each node's changes each other node lacks.
//!
//! A node knows a peer's progress only from their last exchange. So its figure is an upper bound that may be
//! seconds old, or never improve if their link is cut. Third nodes tighten the bound: C's lag behind A is at
//! most B's lag behind A plus C's lag behind B.

use crate::cluster::model::Cluster;
use base::OrdMap;

/// A peer's replication lag behind one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Lag {
    /// An upper bound on the changes that the peer lacks; `None` before the two nodes have compared their
    /// progress.
    pub(super) missing: Option<u64>,
    /// Whether the two nodes are in contact, perhaps through others. If not, `missing` is the last figure
    /// known.
    pub(super) is_current: bool,
}

/// The lags between all members.
pub(super) struct Lags(OrdMap<(u32, u32), Lag>);

impl Lags {
    pub(super) fn of(cluster: &Cluster) -> Self {
        let mut lags = OrdMap::new();
        for latest in &cluster.reports {
            for peer in latest.report.available.iter().flat_map(|state| &state.copies) {
                let is_linked = latest.report.nodes.iter().any(|node| node.id == peer.node && node.linked);
                let lag = Lag { missing: peer.missing, is_current: latest.age_ms == 0 && is_linked };
                lags.insert((latest.node, peer.node), lag);
            }
        }
        Self(lags).tightened(&cluster.members.iter().map(|member| member.id).collect::<Vec<_>>())
    }

    /// The lag of `peer` behind `holder`, if `holder` has ever reported.
    pub(super) fn get(&self, holder: u32, peer: u32) -> Option<Lag> {
        self.0.get(&(holder, peer)).copied()
    }

    /// The largest number of changes that any node lacks of another node's.
    pub(super) fn backlog(&self) -> u64 {
        self.0.values().filter_map(|lag| lag.missing).max().unwrap_or(0)
    }

    /// Whether all nodes have compared their progress.
    pub(super) fn is_known(&self) -> bool {
        self.0.values().all(|lag| lag.missing.is_some())
    }

    /// Tightens each lag to the shortest path over the current lags (Floyd-Warshall).
    fn tightened(mut self, nodes: &[u32]) -> Self {
        for &via in nodes {
            for (&holder, &peer) in
                nodes.iter().flat_map(|holder| nodes.iter().map(move |peer| (holder, peer)))
            {
                let current = |from, to| self.get(from, to).filter(|lag| lag.is_current);
                let Some((first, second)) = current(holder, via).zip(current(via, peer)) else { continue };
                if let Some(lag) = self.0.get_mut(&(holder, peer)) {
                    let bound = first.missing.zip(second.missing).map(|(a, b)| a.saturating_add(b));
                    *lag = Lag { missing: lag.missing.into_iter().chain(bound).min(), is_current: true };
                }
            }
        }
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lag(missing: u64, is_current: bool) -> Lag {
        Lag { missing: Some(missing), is_current }
    }

    #[test]
    fn changes_that_arrive_through_a_third_node_are_not_lacking() {
        let reported = [((1, 3), lag(80, false)), ((1, 2), lag(1, true)), ((2, 3), lag(2, true))];
        assert_eq!(Lags(reported.into()).tightened(&[1, 2, 3]).get(1, 3), Some(lag(3, true)));
    }

    #[test]
    fn an_outdated_figure_proves_nothing_about_others() {
        let reported = [((1, 3), lag(80, false)), ((1, 2), lag(0, true)), ((2, 3), lag(0, false))];
        assert_eq!(Lags(reported.into()).tightened(&[1, 2, 3]).get(1, 3), Some(lag(80, false)));
    }
}
