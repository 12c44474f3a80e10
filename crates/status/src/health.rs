//! The only place that judges a cluster's health. The first lines of `sihai status`, the exit status of
//! `sihai status --check` and the console's banner all show an [`Assessment`], so they can't disagree.
//!
//! `findings` lists the problems, with the help of `links`. This module sums the problems up.

mod findings;
mod links;

use crate::json::{Group, Report};
use base::OrdMap;
use findings::Examination;
pub use findings::{Finding, Problem};
pub use links::silence_ms;

/// A cluster's health, as one of its nodes sees it, from the best to the worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Health {
    /// Every shard serves, every node is connected, and no node that replied reports a problem.
    Healthy,
    /// Every shard serves and every node is connected, but a node is at a memory limit and refuses new data.
    /// That is no reason to stop a rollout.
    Full,
    /// Every shard serves, but a node is missing, not ready, or out of disk, or a mirror has failed.
    Degraded,
    /// Some shard doesn't serve through the queried node.
    Down,
}

/// The reports of the other nodes.
#[derive(Debug, Default)]
pub struct PeerReports {
    /// The reports that have arrived.
    pub reports: Vec<Report>,
    /// The nodes that gave no report.
    pub failed: Vec<MissingReport>,
}

/// A node that gave no report.
#[derive(Debug)]
pub struct MissingReport {
    /// The node's id.
    pub node: u32,
    /// Whether the node has answered LOADING.
    pub is_starting: bool,
    /// The reason, for the user.
    pub why: String,
}

/// The verdict on a cluster.
#[derive(Debug)]
pub struct Assessment {
    /// The class of the cluster's health.
    pub health: Health,
    /// All problems, the most urgent first.
    pub findings: Vec<Finding>,
    /// How many more nodes may fail, whichever they are, before a group loses its majority.
    pub spare_nodes: usize,
    /// The verdict in one English sentence.
    pub headline: String,
    /// A line for each problem that the headline doesn't name, and then for each remark.
    pub details: Vec<String>,
}

impl Assessment {
    /// Judges a cluster by the report of the queried node, and by the answers of the other nodes.
    pub fn of(report: &Report, peers: &PeerReports) -> Self {
        Self::of_borrowed(report, &peers.reports, &peers.failed)
    }

    /// Like [`Self::of`], for a caller that doesn't own the other nodes' reports.
    pub fn of_borrowed<'a>(
        report: &'a Report,
        others: impl IntoIterator<Item = &'a Report>,
        failed: &[MissingReport],
    ) -> Self {
        let others = others.into_iter().filter(|other| other.node != report.node);
        let reports = Vec::from_iter([report].into_iter().chain(others));
        let groups = actual_groups(report, &reports);
        let shards: Vec<&Group> = groups.iter().copied().filter(|group| group.group > 0).collect();
        // A connected node may be unreachable from the command (a firewall, protected mode) and still be
        // healthy, so only the answer LOADING counts.
        let loading = Vec::from_iter(failed.iter().filter(|it| it.is_starting).map(|it| it.node));
        let findings = Examination::new(report, &reports, &shards).findings(&loading);
        let health = findings.iter().map(|it| it.problem.health()).max().unwrap_or(Health::Healthy);
        let spare_nodes = groups.iter().map(|it| spare_voters(report, it)).min().flatten().unwrap_or(0);
        let (headline, mut details) = describe(health, &findings).unwrap_or_else(|| {
            (healthy_summary(report, &shards) + &tolerance(report, spare_nodes), Vec::new())
        });
        // Only the meta group's leader knows why the balancer doesn't act.
        let leads_meta = |it: &&&Report| it.groups.first().is_some_and(Group::is_led_here);
        details.extend(reports.iter().rfind(leads_meta).unwrap_or(&report).notes.iter().cloned());
        details.extend(unused_nodes(report).filter(|_| health == Health::Healthy));
        details.extend(failed.iter().map(|MissingReport { node, why, .. }| {
            format!("node {node} is linked, but gave no report of its own: {why}")
        }));
        Self { health, findings, spare_nodes, headline, details }
    }
}

/// The headline and the other lines for a cluster's problems; `None` if the cluster has no problem.
fn describe(health: Health, findings: &[Finding]) -> Option<(String, Vec<String>)> {
    let mut lines = Vec::from_iter(findings.iter().map(|finding| finding.text.clone()));
    let mut worst = findings.iter().enumerate().filter(|(_, it)| it.problem.health() == health);
    let (first, Finding { problem, .. }) = worst.next()?;
    let headline = match (health, problem) {
        (Health::Down, _) => lines.remove(first),
        (Health::Full, _) => "Every shard serves, but writes that add data are refused:".into(),
        (_, Problem::Missing(_) | Problem::Overload(_)) if worst.next().is_none() => {
            format!("Every shard serves, but {}.", lines.remove(first))
        }
        _ => "Every shard serves, but not all is as it should be:".into(),
    };
    Some((headline, lines))
}

/// Each group as its most advanced replica reports it. A node without a replica knows only the catalog's
/// placement.
fn actual_groups<'a>(report: &'a Report, reports: &[&'a Report]) -> Vec<&'a Group> {
    let mut groups = OrdMap::from_iter(report.groups.iter().map(|group| (group.group, group)));
    let applied = |group: &Group| group.own.as_ref().map_or(0, |own| own.applied);
    for other in reports.iter().flat_map(|peer| &peer.groups) {
        if let Some(known) = groups.get_mut(&other.group).filter(|known| applied(known) < applied(other)) {
            *known = other;
        }
    }
    groups.into_values().collect()
}

/// Names nodes in a phrase such as "node 1" or "nodes 1, 2".
fn names(nodes: &[u32]) -> String {
    let ids = Vec::from_iter(nodes.iter().map(u32::to_string)).join(", ");
    if nodes.len() == 1 { format!("node {ids}") } else { format!("nodes {ids}") }
}

/// Names nodes with a verb, as in "nodes 1, 2 are"; `None` if `nodes` is empty.
fn subject(nodes: &[u32], one: &str, several: &str) -> Option<String> {
    let verb = if nodes.len() == 1 { one } else { several };
    (!nodes.is_empty()).then(|| format!("{} {verb}", names(nodes)))
}

/// How many more of its voters a group can lose; `None` if the reporting node reaches no majority of the
/// voters. A voter on a removed node is about to go, and doesn't count.
fn spare_voters(report: &Report, group: &Group) -> Option<usize> {
    let voters = group.copies.iter().filter(|replica| replica.voter);
    let is_up = |id: u32| report.nodes.iter().any(|node| node.id == id && (node.me || node.linked));
    voters.clone().filter(|replica| is_up(replica.node)).count().checked_sub(voters.count() / 2 + 1)
}

/// Names the nodes that hold no shard. They serve clients all the same.
fn unused_nodes(report: &Report) -> Option<String> {
    // Every node has the meta group.
    let unused = report.nodes.iter().filter(|node| node.copies == 1).map(|node| node.id);
    let names = subject(&Vec::from_iter(unused), "holds", "hold")?;
    let enough = (2 * report.nodes.len()).div_ceil(report.copies_wanted.max(1));
    Some(match report.auto_balance {
        _ if enough > report.shards as usize => {
            format!("{names} no shard: 'sihai shard grow {enough}' makes enough for all nodes")
        }
        true => format!("{names} no shard"),
        false => format!("{names} no shard, and auto-balance is off: SIHAI MOVE moves one"),
    })
}

fn healthy_summary(report: &Report, shards: &[&Group]) -> String {
    let safety = match (report.acknowledged_on_disks, report.nodes.len()) {
        (0 | 1, 1) => "an acknowledged write is on this node's disk only".to_string(),
        (0 | 1, _) => "an acknowledged write is on one node's disk".to_string(),
        (disks, _) => format!("an acknowledged write is on the disks of {disks} nodes"),
    };
    let copies = match report.copies_wanted {
        1 => "one copy".to_string(),
        copies => format!("{copies} copies"),
    };
    let serving = match shards.len() {
        1 => format!("1 shard serves with {copies}"),
        count => format!("{count} shards serve with {copies} each"),
    };
    format!("All is well: {serving}, and {safety}.")
}

/// The sentence about the nodes or the zone that may fail; empty if no node may fail.
fn tolerance(report: &Report, spare_nodes: usize) -> String {
    let survives_zone = !report.zones.is_empty() && report.zones.iter().all(|zone| zone.may_be_lost);
    let zone = if survives_zone { ", or any one zone" } else { "" };
    match spare_nodes {
        0 => String::new(),
        1 => format!(" Any one node may fail{zone}."),
        nodes => format!(" Any {nodes} nodes may fail{zone}."),
    }
}
