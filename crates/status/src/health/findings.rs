//! Finds a cluster's problems in the reports of its nodes, and orders them by urgency.
//!
//! A new kind of fault or warning needs no code here: it is found as [`Problem::Fault`] or
//! [`Problem::Warning`].

use super::links::Links;
use super::{Health, spare_voters, subject};
use crate::json::{Group, Node, Report};
use base::text::{agreeing, plural};
use base::{NodeId, OrdSet};
use env::faults::Fault;
use env::peer::{cap_warning, database_warning, disk_warning, refusal_warning};

/// How many reasons and changes of another node are shown; querying that node shows them all.
const REASONS_MAX: usize = 3;
/// The wait for admission from which a node counts as overloaded. A shorter wait is an ordinary burst.
const OVERLOAD_WAIT_MS: u64 = 100;

/// One problem of a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// The problem's kind and subject.
    pub problem: Problem,
    /// The problem's description in English, as `sihai status` prints it.
    pub text: String,
}

/// The kinds of problems, the most urgent first. Numbers are node ids unless they have a name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Problem {
    /// The asked node is starting.
    Starting,
    /// The running nodes form these sides, the largest first, and no link between two sides works.
    Partition(Vec<Vec<u32>>),
    /// The asked node knows no leader of some shards.
    NoLeader {
        /// The number of shards without a known leader.
        shards: usize,
        /// How many of these shards have no majority that the asked node reaches. The other shards can elect
        /// a leader.
        without_majority: usize,
    },
    /// A shard's leader can't apply its log.
    ShardStopped {
        /// The shard's id.
        shard: u32,
    },
    /// The disks of all nodes have failed.
    NoStorage,
    /// The asked node reaches no majority of the meta group.
    NoMetaMajority,
    /// The last comparison has found that replicas differ.
    ReplicasDiffer,
    /// No node that has reported is in contact with these nodes.
    Missing(Vec<u32>),
    /// Two nodes on the same side can't reach each other.
    BrokenLink(u32, u32),
    /// A node reports a fault of its own.
    Fault(u32),
    /// A node's disk is full.
    DiskFull(u32),
    /// A mirror of a node has failed.
    MirrorFailed(u32),
    /// A node isn't ready.
    NotReady(u32),
    /// The continuous backup is behind, or a part of it fails.
    Backup,
    /// A node gives a warning of any other kind.
    Warning,
    /// A replica is catching up or moving, or a group is electing a leader. The node that reports such a
    /// change is usually the leader, and not its cause.
    Change,
    /// These nodes refuse writes that add data, for a memory limit.
    MemoryFull(Vec<u32>),
    /// A node's clients wait for admission.
    Overload(u32),
}

impl Problem {
    /// The best health that a cluster with this problem can have.
    pub fn health(&self) -> Health {
        match self {
            Self::Starting | Self::NoLeader { .. } | Self::ShardStopped { .. } | Self::NoStorage => {
                Health::Down
            }
            Self::MemoryFull(_) => Health::Full,
            Self::Overload(_) => Health::Healthy,
            _ => Health::Degraded,
        }
    }
}

/// The reports to judge, and the problems that were found in them so far.
pub(super) struct Examination<'a> {
    asked: &'a Report,
    /// All reports, the asked node's report first.
    reports: &'a [&'a Report],
    /// Each shard as its most advanced replica reports it.
    shards: &'a [&'a Group],
    findings: Vec<Finding>,
}

impl<'a> Examination<'a> {
    pub(super) fn new(asked: &'a Report, reports: &'a [&'a Report], shards: &'a [&'a Group]) -> Self {
        Self { asked, reports, shards, findings: Vec::new() }
    }

    /// All problems, the most urgent first. The nodes in `loading` have answered `LOADING`.
    pub(super) fn findings(mut self, loading: &[u32]) -> Vec<Finding> {
        if self.asked.loading || self.shards.is_empty() {
            self.add(Problem::Starting, "The node is starting.");
        }
        let links = Links::of(self.asked, self.reports);
        let sides = links.sides();
        self.find_partition(&sides);
        self.find_outages();
        for difference in self.asked.comparison.iter().flat_map(|it| &it.differences) {
            self.add(Problem::ReplicasDiffer, difference);
        }
        self.find_missing_nodes(&links);
        for (first, second) in sides.iter().flat_map(|side| links.broken_among(side)) {
            let text = format!("nodes {first} and {second} can't reach each other");
            self.add(Problem::BrokenLink(first, second), &text);
        }
        self.find_faults();
        self.find_unready_nodes(loading);
        let refusals = self.refusals();
        self.find_warnings(&refusals);
        for report in self.reports {
            let changes =
                self.shortened(report, report.changes.iter().filter(|it| !self.has(it)).cloned().collect());
            self.findings.extend(changes.into_iter().map(|text| Finding { problem: Problem::Change, text }));
        }
        self.findings.extend(refusals);
        self.find_overload();
        self.findings
    }

    /// Adds a finding, unless another node has reported the same text.
    fn add(&mut self, problem: Problem, text: &str) {
        if !self.has(text) {
            self.findings.push(Finding { problem, text: text.into() });
        }
    }

    fn has(&self, text: &str) -> bool {
        self.findings.iter().any(|finding| finding.text.ends_with(text))
    }

    /// The first few of a report's `lines`, or all lines if the report is from the asked node.
    fn shortened(&self, report: &Report, mut lines: Vec<String>) -> Vec<String> {
        if report.node != self.asked.node && lines.len() > REASONS_MAX {
            let more = lines.split_off(REASONS_MAX).len();
            lines.push(format!("and {more} more"));
        }
        lines
    }

    /// A line of a report, prefixed with the reporting node's name unless that node is the asked node.
    fn attributed(&self, report: &Report, line: &str) -> String {
        if report.node == self.asked.node { line.into() } else { format!("node {}: {line}", report.node) }
    }

    /// Every member, as each of the reports sees it.
    fn nodes(&self) -> impl Iterator<Item = &'a Node> + Clone + use<'a> {
        self.reports.iter().flat_map(|report| &report.nodes)
    }

    fn find_partition(&mut self, sides: &[Vec<u32>]) {
        if sides.len() > 1 {
            let names = Vec::from_iter(sides.iter().map(|side| super::names(side))).join(" | ");
            self.add(Problem::Partition(sides.to_vec()), &format!("the network is partitioned: {names}"));
        }
    }

    fn find_outages(&mut self) {
        let (asked, all) = (self.asked, self.shards.len());
        if asked.loading {
            return;
        }
        let is_leaderless =
            |id: u32| asked.groups.iter().any(|group| group.group == id && group.leader.is_none());
        let lost = Vec::from_iter(self.shards.iter().filter(|shard| is_leaderless(shard.group)));
        if let shards @ 1.. = lost.len() {
            let without_majority = lost.iter().filter(|shard| spare_voters(asked, shard).is_none()).count();
            let (have, their) =
                (agreeing(shards as u64, "has", "have"), agreeing(shards as u64, "its", "their"));
            let all = plural(all as u64, "shard");
            let text = format!(
                "{shards} of {all} {have} no leader that this node knows of: {their} keys can't be used here."
            );
            self.add(Problem::NoLeader { shards, without_majority }, &text);
        }
        for shard in self.shards.iter().filter(|shard| has_stopped(asked, shard)).map(|shard| shard.group) {
            let text = format!("Shard {shard} has stopped: its keys can't be used.");
            self.add(Problem::ShardStopped { shard }, &text);
        }
        if !asked.nodes.is_empty() && asked.nodes.iter().all(stores_nothing) {
            self.add(Problem::NoStorage, "No node can store a write:");
        }
        if asked.groups.first().is_some_and(|it| it.leader.is_none() && spare_voters(asked, it).is_none()) {
            let text =
                "this node reaches no majority of the meta group, so no setting, user or database can change";
            self.add(Problem::NoMetaMajority, text);
        }
    }

    fn find_missing_nodes(&mut self, links: &Links) {
        let members = self.asked.nodes.iter().map(|node| node.id);
        let missing = Vec::from_iter(members.filter(|node| !links.is_running(*node)));
        let Some(names) = subject(&missing, "isn't", "aren't") else { return };
        let is_at_risk = |shard: &&&Group| spare_voters(self.asked, shard).unwrap_or(0) == 0;
        let risk = match self.shards.iter().filter(is_at_risk).count() {
            _ if self.findings.iter().any(|it| it.problem.health() == Health::Down) => String::new(),
            0 => ": every shard could still lose one more".into(),
            at_risk if at_risk == self.shards.len() => ": if one more is lost, shards stop".into(),
            1 => ": if one more is lost, 1 shard may stop".into(),
            at_risk => format!(": if one more is lost, some of {at_risk} shards may stop"),
        };
        self.add(Problem::Missing(missing), &format!("{names} linked{risk}"));
    }

    fn find_faults(&mut self) {
        for node in self.nodes() {
            node.faults.iter().for_each(|fault| self.add(Problem::Fault(node.id), &fault.text));
        }
        for node in self.nodes().filter(|node| node.disk_full) {
            self.add(Problem::DiskFull(node.id), &disk_warning(NodeId(node.id)));
        }
        for report in self.reports {
            for disk in &report.disk.degraded {
                let line = format!("the mirror {disk} has failed: replace it and start the node again");
                let text = self.attributed(report, &line);
                self.findings.push(Finding { problem: Problem::MirrorFailed(report.node), text });
            }
        }
    }

    /// Finds the nodes that aren't ready. The youngest node comes first, because a node that has just started
    /// can keep the other nodes from being ready.
    fn find_unready_nodes(&mut self, loading: &[u32]) {
        let (asked, mut reports) = (self.asked, self.reports.to_vec());
        let unreported = asked.nodes.iter().filter(|node| reports.iter().all(|it| it.node != node.id));
        for Node { id, .. } in
            unreported.filter(|node| loading.contains(&node.id) || node.linked && !node.is_serving())
        {
            self.add(Problem::NotReady(*id), &format!("node {id} doesn't serve clients"));
        }
        reports.sort_by_key(|report| report.uptime_ms);
        let described = OrdSet::from_iter(self.findings.iter().map(|finding| finding.text.clone()));
        for report in reports.into_iter().filter(|report| !report.ready || !report.not_ready.is_empty()) {
            let reasons = match &report.not_ready[..] {
                [] => vec!["the node isn't ready".into()],
                reasons => reasons.iter().filter(|reason| !described.contains(*reason)).cloned().collect(),
            };
            for reason in self.shortened(report, reasons) {
                let text = self.attributed(report, &reason);
                self.findings.push(Finding { problem: Problem::NotReady(report.node), text });
            }
        }
    }

    /// Finds the remaining warnings. A warning names its node, and every node repeats the warning.
    fn find_warnings(&mut self, refusals: &[Finding]) {
        let running = self.asked.backup.iter().flat_map(|backup| backup.warnings());
        for warning in running.chain(self.asked.stopped_backup.as_ref().and_then(|it| it.warning())) {
            self.add(Problem::Backup, &warning);
        }
        // Compare by prefix: a difference may end with the names of keys, which its warning lacks.
        let differences = self.asked.comparison.iter().flat_map(|it| &it.differences);
        let described = Vec::from_iter(differences.chain(refusals.iter().map(|it| &it.text)));
        let warnings = self.reports.iter().flat_map(|report| &report.warnings);
        for warning in warnings.filter(|warning| !described.iter().any(|it| it.starts_with(*warning))) {
            self.add(Problem::Warning, warning);
        }
    }

    /// Names the nodes and the databases that refuse writes.
    fn refusals(&self) -> Vec<Finding> {
        let those = |is_meant: fn(&&Node) -> bool| {
            Vec::from_iter(OrdSet::from_iter(self.nodes().filter(is_meant).map(|node| node.id)))
        };
        let full = those(|it| it.refusing_writes && !it.memory_full && it.full_databases.is_empty());
        let nodes = subject(&full, "is", "are").map(|it| refusal_warning(&it));
        let capped = those(|it| it.memory_full).into_iter().map(|node| cap_warning(NodeId(node)));
        let databases =
            OrdSet::from_iter(self.nodes().flat_map(|it| &it.full_databases).map(|it| database_warning(it)));
        let problem = Problem::MemoryFull(those(|it| it.refusing_writes || it.memory_full));
        let texts = nodes.into_iter().chain(capped).chain(databases);
        texts.map(|text| Finding { problem: problem.clone(), text }).collect()
    }

    fn find_overload(&mut self) {
        for Report { node, counters, .. } in self.reports {
            let (clients, wait_ms) = (counters.admission_waiting, counters.admission_wait_ms);
            if wait_ms >= OVERLOAD_WAIT_MS {
                let text = format!(
                    "node {node} is overloaded: {clients} of its clients have waited for admission for up to {wait_ms} ms"
                );
                self.add(Problem::Overload(*node), &text);
            }
        }
    }
}

fn has_stopped(report: &Report, shard: &Group) -> bool {
    let leader = report.nodes.iter().filter(|node| Some(node.id) == shard.leader);
    leader.flat_map(|node| &node.faults).any(|fault| fault.stopped_shard == Some(shard.group))
}

fn stores_nothing(node: &Node) -> bool {
    node.faults.iter().any(|fault| Fault::OF_DISK.iter().any(|kind| kind.name() == fault.kind))
}
