//! One picture of the cluster, merged from its nodes' reports.
//!
//! Only a leader knows its followers' lag, and only the ends of a link know its state, so each fact comes
//! from the report that knows it best. A stale report tells nothing about leaders or links.

use crate::demo::Process;
use crate::viewer::Viewer;
use status::gather::{Gathered, NodeReport};
use status::health::{Assessment, silence_ms};
use status::json::{Group, Replica, Report};

/// The cluster at one moment.
#[derive(Default)]
pub(crate) struct Cluster {
    /// The node whose console this is. The demo sees all nodes alike.
    pub(crate) viewpoint: Option<u32>,
    pub(crate) members: Vec<Member>,
    /// One link for each pair of members, in the order of their ends.
    pub(crate) links: Vec<Link>,
    /// All Raft groups, the meta group first.
    pub(crate) groups: Vec<Shard>,
    pub(crate) reports: Vec<NodeReport<Report>>,
}

/// One node.
pub(crate) struct Member {
    pub(crate) id: u32,
    /// The node's address for Redis clients.
    pub(crate) address: String,
    pub(crate) state: NodeState,
    /// The number of shards that the node leads.
    pub(crate) leads: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NodeState {
    Up,
    /// No node that has reported is in contact with this node. The field is the length of its silence, in
    /// milliseconds.
    Unreachable(u64),
    /// The process is paused. Only the demo knows the states `Paused` and `Killed`.
    Paused,
    Killed,
}

/// The link between two nodes.
pub(crate) struct Link {
    pub(crate) ends: (u32, u32),
    pub(crate) state: LinkState,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LinkState {
    /// The link is up. The field is the round-trip time in microseconds, if it is known.
    Up(Option<u64>),
    Down,
    /// The demo has cut the link.
    Cut,
    /// Neither end has reported.
    Unknown,
}

/// One Raft group.
pub(crate) struct Shard {
    pub(crate) id: u32,
    /// The shard's slots, as inclusive ranges.
    pub(crate) slots: Vec<(u16, u16)>,
    pub(crate) leader: Option<u32>,
    pub(crate) term: u64,
    pub(crate) replicas: Vec<Replica>,
    pub(crate) keys: Option<u64>,
    /// The child shard that is being split off this shard.
    pub(crate) splits_into: Option<u32>,
    /// The nodes that are to get a replica. The nodes in `leaving` are to lose their replica.
    pub(crate) arriving: Vec<u32>,
    pub(crate) leaving: Vec<u32>,
}

impl Cluster {
    pub(crate) fn new(viewer: &Viewer, gathered: Gathered<Report>) -> Self {
        let supervisor = viewer.console.demo.as_ref().map(|demo| &demo.supervisor);
        let mut cluster = Self::merge(supervisor.is_none().then_some(gathered.node), gathered.reports);
        let Some(supervisor) = supervisor else { return cluster };
        for node in supervisor.nodes() {
            if cluster.member(node.id).is_none() {
                let address = format!("127.0.0.1:{}", node.port);
                cluster.members.push(Member {
                    id: node.id,
                    address,
                    state: NodeState::Unreachable(0),
                    leads: 0,
                });
            }
            for member in cluster.members.iter_mut().filter(|member| member.id == node.id) {
                member.state = match node.process {
                    Process::Running => member.state,
                    Process::Paused => NodeState::Paused,
                    Process::Killed => NodeState::Killed,
                };
            }
        }
        cluster.members.sort_by_key(|member| member.id);
        cluster.links = cluster.find_links();
        let cuts = supervisor.cuts();
        cluster
            .links
            .iter_mut()
            .filter(|link| cuts.contains(&link.ends))
            .for_each(|link| link.state = LinkState::Cut);
        cluster
    }

    fn merge(viewpoint: Option<u32>, reports: Vec<NodeReport<Report>>) -> Self {
        let mut cluster = Self { viewpoint, reports, ..Self::default() };
        let Some(base) = cluster.base() else { return cluster };
        let groups: Vec<Shard> = base.groups.iter().map(|group| cluster.shard(group)).collect();
        let members = base.nodes.iter().map(|node| {
            let mut views =
                cluster.fresh().filter_map(|report| report.nodes.iter().find(|seen| seen.id == node.id));
            let state = match views.any(|seen| seen.me || seen.linked) {
                true => NodeState::Up,
                false => NodeState::Unreachable(silence_ms(node.id, cluster.fresh())),
            };
            Member {
                id: node.id,
                address: node.client.clone(),
                state,
                leads: groups.iter().filter(|group| group.id > 0 && group.leader == Some(node.id)).count(),
            }
        });
        cluster.members = members.collect();
        cluster.groups = groups;
        cluster.links = cluster.find_links();
        cluster
    }

    /// The report that says who the members are.
    pub(crate) fn base(&self) -> Option<&Report> {
        match self.viewpoint {
            Some(node) => self.report(node).map(|report| &report.report),
            None => self.fresh().max_by_key(|report| report.epoch),
        }
    }

    /// The cluster's health, with the report of the node that it is seen from. The demo has no node of its
    /// own, and sees the cluster from the node that can use the most shards.
    pub(crate) fn assess(&self) -> Option<(&Report, Assessment)> {
        let reach = |report: &&Report| {
            let led = report.groups.iter().filter(|group| group.leader.is_some()).count();
            (!report.loading, led, report.nodes.iter().filter(|node| node.linked).count())
        };
        let report = if self.viewpoint.is_some() { self.base() } else { self.fresh().max_by_key(reach) }?;
        Some((report, Assessment::of_borrowed(report, self.fresh(), &[])))
    }

    /// The reports that were made for this request, as opposed to the cached reports of silent nodes.
    pub(crate) fn fresh(&self) -> impl Iterator<Item = &Report> {
        self.reports.iter().filter(|report| report.age_ms == 0).map(|report| &report.report)
    }

    /// A node's latest report, which may be old.
    pub(crate) fn report(&self, node: u32) -> Option<&NodeReport<Report>> {
        self.reports.iter().find(|report| report.node == node)
    }

    pub(crate) fn member(&self, node: u32) -> Option<&Member> {
        self.members.iter().find(|member| member.id == node)
    }

    pub(crate) fn is_up(&self, node: u32) -> bool {
        self.member(node).is_some_and(|member| member.state == NodeState::Up)
    }

    /// The groups that hold keys.
    pub(crate) fn shards(&self) -> impl Iterator<Item = &Shard> {
        self.groups.iter().filter(|group| group.id > 0)
    }

    /// The shard that holds a key of a consistent database.
    pub(crate) fn shard_of(&self, key: &[u8]) -> Option<&Shard> {
        let slot = base::slot::slot_of(key).number();
        self.shards().find(|shard| shard.slots.iter().any(|(first, last)| (*first..=*last).contains(&slot)))
    }

    fn shard(&self, known: &Group) -> Shard {
        let views = || {
            self.fresh().filter_map(|report| {
                let index = report.groups.binary_search_by_key(&known.group, |group| group.group).ok()?;
                Some(&report.groups[index])
            })
        };
        // A deposed leader may still claim to lead. Its successor has the higher term.
        let leaders = views().filter(|group| group.own.as_ref().is_some_and(|own| own.leads));
        let (best, leader) = match leaders.max_by_key(|group| group.term) {
            Some(group) => (group, group.leader),
            // A leader that has reported and doesn't claim the group has stepped down.
            None => (known, known.leader.filter(|leader| self.fresh().all(|report| report.node != *leader))),
        };
        let keys = [best].into_iter().chain(views()).find_map(|group| Some(group.own.as_ref()?.keys));
        Shard {
            id: best.group,
            slots: best.slots.clone(),
            leader,
            term: best.term,
            replicas: best.copies.clone(),
            keys,
            splits_into: known.splits_into,
            arriving: best.arriving.clone(),
            leaving: best.leaving.clone(),
        }
    }

    fn find_links(&self) -> Vec<Link> {
        let view = |from: u32, to: u32| {
            self.fresh().find(|report| report.node == from)?.nodes.iter().find(|node| node.id == to)
        };
        let mut links = Vec::new();
        for (index, first) in self.members.iter().enumerate() {
            for second in &self.members[index + 1..] {
                let views = [view(first.id, second.id), view(second.id, first.id)];
                let views = || views.iter().flatten();
                let state = match views().next() {
                    None => LinkState::Unknown,
                    Some(_) if views().any(|node| !node.linked) => LinkState::Down,
                    Some(_) => LinkState::Up(views().filter_map(|node| node.rtt_us).min()),
                };
                links.push(Link { ends: (first.id, second.id), state });
            }
        }
        links
    }
}
