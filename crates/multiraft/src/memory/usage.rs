//! The members' reports of how much data they hold. From the reports, any node can tell how full each member
//! is.

use super::budgets::Limit;
use super::{Accounting, Memory, MemoryView};
use crate::replica::Replica;
use base::{Duration, GroupId, NodeId, OrdMap, Time};
use env::Env;
use env::wire::PeerMessage;
use env::wire::usage::{DataUsage, MemoryReport, ReplicaUsage};

/// The longest interval between two reports.
const INTERVAL: Duration = Duration::from_secs(5);
/// The interval between reports while sizes change. Close to a limit, a report may go with every heartbeat.
const BUSY_INTERVAL: Duration = Duration::from_millis(500);
/// A report that is older than this isn't used.
const AGE_MAX: Duration = Duration::from_secs(12);
/// A report with sizes above this is ignored, so that sums of sizes don't overflow. No real replica is this
/// large.
const BYTES_MAX: u64 = 1 << 46;

/// The last report of each member.
#[derive(Debug, Default)]
pub(crate) struct UsageReports {
    /// The reports and their times. This node's own entry is the last report that it has sent.
    reports: OrdMap<NodeId, (Time, MemoryReport)>,
}

impl UsageReports {
    pub(super) fn of(&self, node: NodeId) -> Option<&MemoryReport> {
        self.reports.get(&node).map(|(_, report)| report)
    }

    pub(crate) fn of_peers(&self, me: NodeId) -> impl Iterator<Item = (NodeId, &MemoryReport)> + Clone {
        self.reports.iter().filter(move |(node, _)| **node != me).map(|(node, (_, report))| (*node, report))
    }

    /// All reports, with `own` for this node.
    pub(super) fn with<'a>(
        &'a self,
        me: NodeId,
        own: &'a MemoryReport,
    ) -> impl Iterator<Item = (NodeId, &'a MemoryReport)> + Clone {
        [(me, own)].into_iter().chain(self.of_peers(me))
    }
}

/// Each shard's usage as its newest leader has reported it. Without a leader, the largest replica counts.
pub(super) fn by_leaders<'a>(
    reports: impl Iterator<Item = (NodeId, &'a MemoryReport)>,
    local_group: GroupId,
) -> OrdMap<GroupId, (NodeId, &'a ReplicaUsage)> {
    let mut led = OrdMap::<GroupId, (NodeId, &ReplicaUsage)>::new();
    for (node, report) in reports {
        for (group, replica) in report.replicas.iter().filter(|(group, _)| **group != local_group) {
            let rank = |it: &ReplicaUsage| (it.leads_in, it.total.bytes);
            if led.get(group).is_none_or(|(_, known)| rank(known) < rank(replica)) {
                led.insert(*group, (node, replica));
            }
        }
    }
    led
}

/// The part of a replica that counts against a limit.
pub(super) fn part_of(replica: &ReplicaUsage, limit: Limit) -> Option<DataUsage> {
    match limit {
        Limit::Database(id) => replica.databases.get(&id).copied(),
        Limit::Local | Limit::Node => Some(replica.total),
    }
}

impl Accounting<'_> {
    /// Sends this node's report if it is due. Runs at every heartbeat. A starting node must not call this,
    /// because it doesn't have its data yet.
    pub fn report_usage(&mut self, env: &mut Env) {
        let now = env.now();
        self.memory.reports.reports.retain(|_, (at, _)| now.since(*at) <= AGE_MAX);
        self.tick_quotas(env);
        let is_due = self.memory.reports.reports.get(&env.me()).is_none_or(|(at, last)| {
            let may_have_news = self.memory.is_nearly_full()
                || now.since(*at) >= BUSY_INTERVAL && last.used_bytes() != self.memory.used;
            now.since(*at) >= INTERVAL
                || env.peers().values().any(|peer| peer.is_up() && peer.up_since() >= *at)
                || may_have_news && last.replicas != self.memory_view().memory_report(env).replicas
        });
        if is_due {
            self.send_usage(env);
        }
    }

    pub(super) fn send_usage(&mut self, env: &mut Env) {
        let report = self.memory_view().memory_report(env);
        env.send_to_all(&PeerMessage::Memory(Box::new(report.clone())));
        self.memory.handle_usage(env, env.me(), report);
    }
}

impl Memory {
    /// Records a member's report.
    pub(crate) fn handle_usage(&mut self, env: &Env, from: NodeId, report: MemoryReport) {
        let parts = report.replicas.values().flat_map(|it| it.databases.values().chain([&it.total]));
        if parts.map(|part| part.bytes).fold(0, u64::saturating_add) < BYTES_MAX {
            self.reports.reports.insert(from, (env.now(), report));
            self.quotas.invalidate();
        }
    }

    fn usage_of(&self, replica: &Replica) -> ReplicaUsage {
        let machine = &replica.machine;
        let part = |limit, bytes| DataUsage {
            bytes,
            candidates: self.first_victims(replica, limit).map_or(0, |(_, count)| count),
            priority: self.priorities.of(replica.group, limit),
        };
        let limited = self.budgets.limited_databases();
        ReplicaUsage {
            leads_in: replica.is_serving().then(|| replica.raft.term()),
            last_child: machine.ownership().and_then(|own| own.last_child),
            total: part(Limit::Node, machine.data_bytes()),
            databases: limited
                .map(|id| (id, part(Limit::Database(id), machine.memory_bytes_of(id))))
                .collect(),
        }
    }
}

impl MemoryView<'_> {
    /// This node's current report.
    pub(super) fn memory_report(&self, env: &Env) -> MemoryReport {
        // A split's new shard is empty here while its keys are still in its parent.
        let has_own_keys = |group: &GroupId| {
            let split = self.replicas.catalog().and_then(|catalog| catalog.open_split());
            self.view.placement.contains_key(group) && split.is_none_or(|open| open.child != *group)
        };
        let placed = self.view.placement.iter().filter(|(_, placed)| placed.on_node(env.me()).is_some());
        let mut replicas = OrdMap::from_iter(placed.map(|(group, _)| (*group, ReplicaUsage::default())));
        replicas.retain(|group, _| {
            !group.is_meta() && has_own_keys(group) && !self.identity.is_quarantined(*group)
        });
        // A local group that replays its log passes through past sizes, for which no key must be evicted.
        let is_present = |replica: &Replica| replica.group != self.view.local_group || replica.is_serving();
        let held = self.replicas.iter().filter(|it| it.machine.keyspace().is_some() && is_present(it));
        replicas.extend(held.map(|replica| (replica.group, self.memory.usage_of(replica))));
        let capacity_bytes = self.capacity_bytes(env);
        let lowered_bytes = self.lowered_cache_bytes(env, capacity_bytes);
        MemoryReport {
            capacity_bytes: lowered_bytes.unwrap_or(capacity_bytes),
            is_capped: self.memory.memory_limit(env).is_some() || lowered_bytes.is_some(),
            disk_free_bytes: usable_disk_bytes(env),
            replicas,
            cache: self.cache_usage(env),
        }
    }
}

/// The free space of this node's disk, or 0 while the disk counts as full.
pub(super) fn usable_disk_bytes(env: &Env) -> Option<u64> {
    if env.disk().lacks_space() { Some(0) } else { env.system_stats().disk_free_bytes }
}
