//! Which members run and which members reach each other, by the reports of both ends of each link.

use crate::json::Report;
use base::{OrdMap, OrdSet};

/// The links between the members that one node knows.
pub(super) struct Links {
    /// The members that have reported, or that are in contact with a member that has reported.
    running: OrdSet<u32>,
    /// Whether a link works, by its ends in ascending order. A link is absent if neither end has reported.
    works: OrdMap<(u32, u32), bool>,
}

impl Links {
    /// The links between the members that `asked` lists, by all `reports`.
    pub(super) fn of(asked: &Report, reports: &[&Report]) -> Self {
        let members = OrdSet::from_iter(asked.nodes.iter().map(|node| node.id));
        let mut links = Self { running: OrdSet::new(), works: OrdMap::new() };
        for report in reports.iter().filter(|report| members.contains(&report.node)) {
            links.running.insert(report.node);
            for peer in report.nodes.iter().filter(|peer| !peer.me && members.contains(&peer.id)) {
                links.running.extend(peer.linked.then_some(peer.id));
                *links.works.entry(ends(report.node, peer.id)).or_insert(true) &= peer.linked;
            }
        }
        links
    }

    pub(super) fn is_running(&self, node: u32) -> bool {
        self.running.contains(&node)
    }

    /// The connected components of the running members, the largest first. A partition makes several.
    pub(super) fn sides(&self) -> Vec<Vec<u32>> {
        let (mut unplaced, mut sides) = (self.running.clone(), Vec::new());
        while let Some(first) = unplaced.pop_first() {
            let (mut side, mut visited) = (vec![first], 0);
            while let Some(&node) = side.get(visited) {
                let is_reached = |other: &u32| self.works.get(&ends(node, *other)) == Some(&true);
                side.extend(unplaced.extract_if(.., is_reached));
                visited += 1;
            }
            side.sort_unstable();
            sides.push(side);
        }
        sides.sort_by_key(|side| std::cmp::Reverse(side.len()));
        sides
    }

    /// The links that don't work, although both of their ends are among `nodes`.
    pub(super) fn broken_among(&self, nodes: &[u32]) -> impl Iterator<Item = (u32, u32)> {
        let broken = self.works.iter().filter(|(_, works)| !**works).map(|(ends, _)| *ends);
        broken.filter(|(first, second)| nodes.contains(first) && nodes.contains(second))
    }
}

/// How long `node` has been silent, by the reports of the nodes that have no link to it.
///
/// A node that has restarted during the silence counts only from its own start, so its figure is left out.
pub fn silence_ms<'a>(node: u32, reports: impl IntoIterator<Item = &'a Report>) -> u64 {
    let views = Vec::from_iter(reports.into_iter().filter_map(|report| {
        let seen = report.nodes.iter().find(|seen| seen.id == node && !seen.linked)?;
        Some((seen.silent_ms, report.uptime_ms))
    }));
    let longest_ms = views.iter().map(|(silent_ms, _)| *silent_ms).max().unwrap_or(0);
    let witnesses = views.iter().filter(|(_, uptime_ms)| *uptime_ms >= longest_ms);
    witnesses.map(|(silent_ms, _)| *silent_ms).min().unwrap_or(longest_ms)
}

fn ends(first: u32, second: u32) -> (u32, u32) {
    (first.min(second), first.max(second))
}
