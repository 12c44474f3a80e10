//! The health assessment of `sihai status`: its first lines, and the exit status of `--check`. Both come from
//! one place, so they can't disagree.

use crate::json::{Group, Node, Report};
use base::NodeId;
use env::faults::Fault;
use env::peer::{cap_warning, database_warning, refusal_warning};
use std::collections::{BTreeMap, BTreeSet};

/// How many problems of another node are shown; querying that node shows them all.
const REASONS_MAX: usize = 3;

/// A cluster's health, as one of its nodes sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Health {
    /// Every shard serves, every node is connected, and none that replied reports a problem.
    Healthy,
    /// The same, but a node is at a memory limit and refuses new data. That is no reason to stop a rollout.
    Full,
    /// Every shard serves, but a node is missing, not ready, or out of disk, or a mirror has failed.
    Degraded,
    /// Some shard doesn't serve through the queried node.
    Down,
}

/// The reports of the other nodes.
#[derive(Debug, Default)]
pub struct PeerReports {
    /// Those that have arrived.
    pub reports: Vec<Report>,
    /// The nodes that gave no report.
    pub failed: Vec<MissingReport>,
}

/// A node that gave no report.
#[derive(Debug)]
pub struct MissingReport {
    /// Its id.
    pub node: u32,
    /// Whether it has answered LOADING.
    pub is_starting: bool,
    /// The reason, for the user.
    pub why: String,
}

/// The verdict on a cluster.
#[derive(Debug)]
pub struct Assessment {
    /// Its class.
    pub health: Health,
    /// One sentence.
    pub headline: String,
    /// A line for each problem.
    pub details: Vec<String>,
}

impl Assessment {
    /// Judges by the report of the node that was asked, and those of the others.
    pub fn of(report: &Report, peers: &PeerReports) -> Self {
        let lost = report.groups.iter().filter(|group| group.group > 0 && group.leader.is_none()).count();
        let groups = actual_groups(report, peers);
        let shards: Vec<&Group> = groups.iter().copied().filter(|group| group.group > 0).collect();
        let refusals = refusals(report, peers);
        let mut details = problems(report);
        for other in &peers.reports {
            let mut found = problems(other);
            // Every replica of a shard reports its changes.
            found.retain(|it| !other.changes.contains(it) || !details.iter().any(|line| line.ends_with(it)));
            if found.len() > REASONS_MAX {
                let more = found.split_off(REASONS_MAX).len();
                found.push(format!("and {more} more"));
            }
            details.extend(found.iter().map(|problem| format!("node {}: {problem}", other.node)));
        }
        // Warnings name their node, and every node repeats them.
        for warning in [report].into_iter().chain(&peers.reports).flat_map(|report| &report.warnings) {
            if !details.iter().chain(&refusals).any(|line| line.ends_with(warning)) {
                details.push(warning.clone());
            }
        }
        // A connected node may be unreachable from this command (a firewall, protected mode) and still be
        // healthy.
        let is_starting = peers.failed.iter().any(|it| it.is_starting);
        let (health, headline) = if report.loading || shards.is_empty() {
            (Health::Down, "The node is starting.".into())
        } else if lost > 0 {
            let all = shards.len();
            (
                Health::Down,
                format!(
                    "{lost} of {all} shards have no leader that this node knows of: their keys can't be used here."
                ),
            )
        } else if let Some(shard) = shards.iter().find(|shard| has_stopped(report, shard)) {
            (Health::Down, format!("Shard {} has stopped: its keys can't be used.", shard.group))
        } else if !report.nodes.is_empty() && report.nodes.iter().all(stores_nothing) {
            (Health::Down, "No node can store a write:".into())
        } else if !details.is_empty() || is_starting {
            details.extend(missing_nodes(report, &shards));
            (Health::Degraded, "Every shard serves, but not all is as it should be:".into())
        } else if let Some(message) = missing_nodes(report, &shards) {
            (Health::Degraded, format!("Every shard serves, but {message}."))
        } else if !refusals.is_empty() {
            (Health::Full, "Every shard serves, but writes that add data are refused:".into())
        } else {
            (Health::Healthy, healthy_summary(report, &shards) + &tolerance(report, &groups))
        };
        details.extend(refusals);
        // Only the meta group's leader knows why the balancer doesn't act.
        let leads_meta = |it: &&Report| it.groups.first().is_some_and(Group::is_led_here);
        details.extend(peers.reports.iter().find(leads_meta).unwrap_or(report).notes.iter().cloned());
        details.extend(unused_nodes(report).filter(|_| health == Health::Healthy));
        let failed = peers.failed.iter();
        details.extend(failed.map(|MissingReport { node, why, .. }| {
            format!("node {node} is linked, but gave no report of its own: {why}")
        }));
        Self { health, headline, details }
    }
}

/// Each group as its most advanced replica reports it. A node without one knows only what the catalog wants.
fn actual_groups<'a>(report: &'a Report, peers: &'a PeerReports) -> Vec<&'a Group> {
    let mut groups = BTreeMap::from_iter(report.groups.iter().map(|group| (group.group, group)));
    let applied = |group: &Group| group.own.as_ref().map_or(0, |own| own.applied);
    for other in peers.reports.iter().flat_map(|peer| &peer.groups) {
        if let Some(known) = groups.get_mut(&other.group).filter(|known| applied(known) < applied(other)) {
            *known = other;
        }
    }
    groups.into_values().collect()
}

/// Names the nodes and the databases that refuse writes.
fn refusals(report: &Report, peers: &PeerReports) -> Vec<String> {
    let all = peers.reports.iter().chain([report]).flat_map(|it| &it.nodes);
    let full = all.clone().filter(|it| it.refusing_writes && !it.memory_full && it.full_databases.is_empty());
    let nodes = subject(&full.map(|it| it.id).collect(), "is", "are").map(|it| refusal_warning(&it));
    let capped =
        BTreeSet::from_iter(all.clone().filter(|it| it.memory_full).map(|it| cap_warning(NodeId(it.id))));
    let databases = BTreeSet::from_iter(all.flat_map(|it| &it.full_databases).map(|it| database_warning(it)));
    nodes.into_iter().chain(capped).chain(databases).collect()
}

/// Such as "nodes 1, 2 are", unless there are none.
fn subject(nodes: &BTreeSet<u32>, one: &str, several: &str) -> Option<String> {
    match &Vec::from_iter(nodes.iter().map(u32::to_string))[..] {
        [] => None,
        [node] => Some(format!("node {node} {one}")),
        nodes => Some(format!("nodes {} {several}", nodes.join(", "))),
    }
}

/// How many more of its voters a group can lose. One on a removed node is about to go.
fn spare_voters(report: &Report, group: &Group) -> usize {
    let voters = group.copies.iter().filter(|replica| replica.voter);
    let is_up = |id: u32| report.nodes.iter().any(|node| node.id == id && (node.me || node.linked));
    voters.clone().filter(|replica| is_up(replica.node)).count().saturating_sub(voters.count() / 2 + 1)
}

/// The problems that a node reports about itself.
fn problems(report: &Report) -> Vec<String> {
    let mut problems: Vec<String> = report.unsettled().cloned().collect();
    if problems.is_empty() && !report.ready {
        problems.push("the node isn't ready".into());
    }
    let failed = report.disk.degraded.iter();
    problems.extend(
        failed.map(|disk| format!("the mirror {disk} has failed: replace it and start the node again")),
    );
    problems
}

fn has_stopped(report: &Report, shard: &Group) -> bool {
    let leader = report.nodes.iter().filter(|node| Some(node.id) == shard.leader);
    leader.flat_map(|node| &node.faults).any(|fault| fault.stopped_shard == Some(shard.group))
}

fn stores_nothing(node: &Node) -> bool {
    node.faults.iter().any(|fault| Fault::OF_DISK.iter().any(|kind| kind.name() == fault.kind))
}

/// Describes the missing nodes, if any, and the effect of losing one more.
fn missing_nodes(report: &Report, shards: &[&Group]) -> Option<String> {
    let absent = report.nodes.iter().filter(|node| !node.me && !node.linked).map(|node| node.id);
    let names = subject(&absent.collect(), "isn't", "aren't")?;
    let is_at_risk = |group: &&&Group| spare_voters(report, group) == 0;
    let risk = match shards.iter().filter(is_at_risk).count() {
        0 => "every shard could still lose one more".to_string(),
        at_risk if at_risk == shards.len() => "if one more is lost, shards stop".to_string(),
        at_risk => format!("if one more is lost, some of {at_risk} shards may stop"),
    };
    Some(format!("{names} linked: {risk}"))
}

/// Names the nodes that hold no shard. They serve clients all the same.
fn unused_nodes(report: &Report) -> Option<String> {
    // Every node has the meta group.
    let unused = report.nodes.iter().filter(|node| node.copies == 1).map(|node| node.id);
    let names = subject(&unused.collect(), "holds", "hold")?;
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

/// The sentence about what may fail, if anything may.
fn tolerance(report: &Report, groups: &[&Group]) -> String {
    let survives_zone = !report.zones.is_empty() && report.zones.iter().all(|zone| zone.may_be_lost);
    let zone = if survives_zone { ", or any one zone" } else { "" };
    match groups.iter().map(|group| spare_voters(report, group)).min().unwrap_or(0) {
        0 => String::new(),
        1 => format!(" Any one node may fail{zone}."),
        nodes => format!(" Any {nodes} nodes may fail{zone}."),
    }
}
