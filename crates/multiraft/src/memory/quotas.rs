//! Derives a `Quota` for every limit of every node from the reports (`docs/decisions/0008-memory-limits.md`).
//!
//! A shard counts with the size that it has at its leader, on every node that has a replica or is to get one.
//! So a follower's lag hides no data, and room is made before a new replica arrives.

use super::budgets::Limit;
use super::floors::Floors;
use super::quota::{EvictionState, Others, Quota};
use super::usage::{by_leaders, part_of};
use super::{Accounting, Memory, MemoryView};
use base::{DatabaseId, Duration, GroupId, NodeId, OrdMap, OrdSet, Time};
use catalog::state::databases::is_consistent;
use env::Env;
use env::wire::usage::{DataUsage, MemoryReport, ReplicaUsage};

/// The shortest period of eviction. A long round trip extends the period, so that the evictions of the
/// previous period are known.
const PERIOD: Duration = Duration::from_millis(90);

/// Under a memory cap, a cache evicts at this percentage of the limit at which writes would be refused.
pub(super) const CAPPED_PERCENT: u64 = 90;

/// The writes in flight at all gateways take at most `1 / FREE_SHARE` of the free memory, since their sizes
/// are only estimates, plus `1 / IN_FLIGHT_SHARE` of the limit.
const FREE_SHARE: u64 = 8;
const IN_FLIGHT_SHARE: u64 = 32;
const IN_FLIGHT_BYTES_MIN: u64 = 2 << 10;

/// The quotas of this node, and of all nodes that it is in contact with.
#[derive(Debug, Default)]
pub(super) struct Quotas {
    /// The quotas, in the order in which keys are evicted for them.
    pub(super) all: Vec<Quota>,
    /// The groups that this node led when the quotas were derived.
    led: OrdSet<GroupId>,
    is_valid: bool,
    /// Whether the other nodes must learn of a change of the leaderships or the catalog.
    has_news: bool,
    next_period: Time,
}

impl Quotas {
    /// Marks the quotas as out of date, so that they are derived again.
    pub(super) fn invalidate(&mut self) {
        self.is_valid = false;
    }

    /// Marks the quotas as out of date after a change on this node, which must also be reported to the other
    /// nodes.
    pub(super) fn record_change(&mut self) {
        (self.is_valid, self.has_news) = (false, true);
    }

    /// Records whether this node leads a group. A change of leadership invalidates the quotas.
    pub(super) fn record_role(&mut self, group: GroupId, leads: bool) {
        if if leads { self.led.insert(group) } else { self.led.remove(&group) } {
            self.record_change();
        }
    }
}

impl Memory {
    /// The bytes of writes to a database that each of `gateways` nodes may have in flight, if a limit applies
    /// to the database. No leader knows what the other leaders are proposing, so this quota bounds the
    /// overshoot.
    pub fn growth_quota(&self, database: DatabaseId, gateways: usize) -> Option<u64> {
        let concerned = self.quotas.all.iter().filter(|it| self.counts_for(it.limit, database));
        let room =
            concerned.map(|it| it.bytes.saturating_sub(it.used()) / FREE_SHARE + it.bytes / IN_FLIGHT_SHARE);
        Some((room.min()? / gateways as u64).max(IN_FLIGHT_BYTES_MIN))
    }

    /// The part of `growth_quota` that the operations pending at this node's leaders leave, but at least a
    /// quarter.
    pub fn growth_quota_left(&self, database: DatabaseId, gateways: usize) -> Option<u64> {
        let budget = self.growth_quota(database, gateways)?;
        Some(budget.saturating_sub(self.pending_growth).max(budget / 4))
    }

    /// Whether a node is at `maxmemory`, and none of its keys may be evicted.
    pub fn refuses_writes(&self, node: NodeId) -> bool {
        self.quota_of(node).is_some_and(Quota::refuses_writes)
    }

    /// The numbers and names of the databases that are at their own limit on a node, with nothing to evict.
    pub fn full_databases(&self, node: NodeId) -> Vec<String> {
        let full = self.refusing().filter(|it| it.node == node);
        full.filter_map(|it| Some(self.budgets.title_of(it.limit.database()?)?.into())).collect()
    }

    /// Whether this node's local databases have reached their common limit, and refuse writes.
    pub fn refuses_local_writes(&self) -> bool {
        self.rejects(Limit::Local, None)
    }

    fn refusing(&self) -> impl Iterator<Item = &Quota> {
        self.quotas.all.iter().filter(|it| it.limit != Limit::Local && it.refuses_writes())
    }

    /// Whether `node` is clearly over `maxmemory` once it has `group`, and eviction will change that. This
    /// node leads `group`, whose size is `bytes`.
    pub(crate) fn must_evict_for(&self, node: NodeId, group: GroupId, bytes: u64) -> bool {
        self.quota_of(node).filter(|it| it.others.own_share.is_some()).is_some_and(|it| {
            // The node may not have reported the shard yet.
            let used = it.used() + if it.covers(group) { 0 } else { bytes };
            used.saturating_sub(it.bytes) > it.bytes / IN_FLIGHT_SHARE
        })
    }

    /// Whether a further shard of `bytes` could, together with other shards, take a node clearly over
    /// `maxmemory`.
    pub(crate) fn is_tight_for(&self, node: NodeId, bytes: u64) -> bool {
        self.quota_of(node)
            .is_some_and(|it| bytes > it.bytes / IN_FLIGHT_SHARE / 2 && it.used() + bytes > it.bytes / 2)
    }

    fn quota_of(&self, node: NodeId) -> Option<&Quota> {
        self.quotas.all.iter().find(|it| (it.node, it.limit) == (node, Limit::Node))
    }

    /// Whether some node has used at least 90% of some limit.
    pub(super) fn is_nearly_full(&self) -> bool {
        self.quotas.all.iter().any(|it| it.used() >= it.bytes / 10 * 9)
    }
}

impl MemoryView<'_> {
    /// Whether, by the reports, a shard's leader refuses writes that add data to a database.
    pub fn refuses_growth(&self, group: GroupId, database: DatabaseId) -> bool {
        let (memory, placed) = (self.memory, self.view.placement.get(&group));
        let mut concerned = memory.refusing().filter(|it| memory.counts_for(it.limit, database));
        concerned.any(|it| placed.is_some_and(|placed| placed.on_node(it.node).is_some()))
    }

    fn derive_quotas(&self, env: &Env) -> Vec<Quota> {
        let (me, own) = (env.me(), self.memory_report(env));
        let counts_peers = !base::bug!(env.config().bugs.leaders_ignore_followers_memory);
        // A dead node must not block writes.
        let counts = |node: NodeId| node == me || counts_peers && env.is_in_contact(node);
        let reports = self.memory.reports.with(me, &own).filter(|(node, _)| counts(*node));
        let leaders = by_leaders(reports.clone(), self.view.local_group);
        let mut all = Vec::new();
        for limit in self.memory.all_limits() {
            for (node, report) in reports.clone() {
                let Some(bytes) = self.limit_of(me, node, limit, report) else { continue };
                let mut floors = self.memory.floors(&self.view.slots, report, limit, bytes);
                let (groups, others) = self.divide_groups(me, (node, report), limit, &leaders, &mut floors);
                let sent = |group| part_of(self.memory.reports.of(me)?.replicas.get(group)?, limit);
                let reported = groups.iter().filter_map(sent).map(|part| part.bytes).sum();
                let has_reported_keys = groups.iter().filter_map(sent).any(|part| part.candidates > 0);
                let state = EvictionState::default();
                all.push(Quota {
                    node,
                    limit,
                    bytes,
                    groups,
                    sums: [0; 3],
                    reported,
                    has_reported_keys,
                    others,
                    floors,
                    state,
                });
            }
        }
        all
    }

    /// The bytes of a node's limit, if this node's leaders must keep to it.
    fn limit_of(&self, me: NodeId, node: NodeId, limit: Limit, report: &MemoryReport) -> Option<u64> {
        let (memory, catalog) = (self.memory, self.replicas.catalog()?);
        let own = memory.bytes_of(limit);
        let scaled =
            own.saturating_mul(catalog.engines_with(me) as u64) / catalog.engines_with(node).max(1) as u64;
        match limit {
            Limit::Node if report.is_capped && memory.limits.policy.strategy.is_some() => {
                Some(scaled.min(report.capacity_bytes / 100 * CAPPED_PERCENT))
            }
            Limit::Node => Some(scaled),
            Limit::Database(id) if is_consistent(id) => Some(scaled),
            Limit::Database(_) | Limit::Local => (node == me).then_some(own),
        }
    }

    /// Divides a node's groups in two: the groups whose sizes are best taken from the local replicas, and the
    /// others. Drops the floors if no group can evict in place of the spared groups.
    fn divide_groups(
        &self,
        me: NodeId,
        (node, report): (NodeId, &MemoryReport),
        limit: Limit,
        leaders: &OrdMap<GroupId, (NodeId, &ReplicaUsage)>,
        floors: &mut Floors,
    ) -> (Vec<GroupId>, Others) {
        let mut can_yield = false;
        let (mut groups, mut others, mut parts) = (Vec::new(), Others::default(), Vec::new());
        for (group, replica) in &report.replicas {
            let best = leaders.get(group).copied().filter(|(_, it)| part_of(it, limit).is_some());
            let has_leader = best.is_some_and(|(_, it)| it.leads_in.is_some());
            let is_better = |it: &ReplicaUsage| {
                has_leader && it.last_child == replica.last_child || replica.total.bytes == 0
            };
            let (source, usage) = best.filter(|(_, it)| is_better(it)).unwrap_or((node, replica));
            let part = part_of(usage, limit).unwrap_or_default();
            if source == me {
                groups.push(*group);
            } else {
                (others.count, others.bytes) = (others.count + 1, others.bytes + part.bytes);
            }
            let is_own = source == me && usage.leads_in.is_some();
            if part.candidates > 0 && limit != Limit::Local {
                let is_led = has_leader || usage.leads_in.is_some();
                others.can_evict |= !is_own && is_led;
                can_yield |= is_led && floors.can_yield(*group, part);
                parts.push((*group, is_own, part));
            }
        }
        if !can_yield {
            *floors = Floors::default();
        }
        parts.retain(|(group, _, part)| !floors.spares(*group, part.bytes));
        others.own_share = own_share(&parts);
        (groups, others)
    }
}

impl Accounting<'_> {
    /// Derives the quotas again if they are out of date, and reports what the other nodes must know.
    pub(super) fn update_quotas(&mut self, env: &mut Env) {
        if self.memory.is_limited() && self.memory.priorities.are_stale(env.now()) {
            self.memory.sample_priorities(self.replicas, env);
        }
        let Memory { quotas, .. } = &mut *self.memory;
        let has_news = std::mem::take(&mut quotas.has_news) || quotas.all.iter().any(Quota::has_news);
        if has_news && self.memory.reports.of(env.me()).is_some() {
            self.send_usage(env);
        }
        if std::mem::replace(&mut self.memory.quotas.is_valid, true) {
            return;
        }
        let mut all =
            if self.memory.is_limited() { self.memory_view().derive_quotas(env) } else { Vec::new() };
        let (memory, round_trip) = (&mut *self.memory, env.round_trips().max().unwrap_or_default());
        let former = OrdMap::from_iter(memory.quotas.all.iter().map(|it| ((it.node, it.limit), it)));
        for quota in &mut all {
            quota.sums = memory.sums_of(quota);
            quota.resume(former.get(&(quota.node, quota.limit)).copied());
            quota.take_small_share(env.now(), round_trip);
        }
        memory.quotas.all = all;
    }

    /// Begins a new period of eviction if the previous period is over.
    pub(super) fn tick_quotas(&mut self, env: &mut Env) {
        if !self.memory.is_limited() || env.now() < self.memory.quotas.next_period {
            return;
        }
        self.memory.sample_priorities(self.replicas, env);
        self.memory.quotas.invalidate();
        self.count();
        self.update_quotas(env);
        let quotas = &mut self.memory.quotas;
        quotas.next_period = env.now() + PERIOD.max(env.round_trips().max().unwrap_or_default() * 2);
        quotas.all.iter_mut().for_each(Quota::begin_period);
    }
}

/// The share of an eviction that falls to this node's parts, which are flagged with true. A part's share
/// grows steeply with its priority. So all shards come to evict keys of the same age, and a shard with only
/// hot keys keeps them.
fn own_share(parts: &[(GroupId, bool, DataUsage)]) -> Option<f64> {
    let highest = parts.iter().map(|(.., part)| part.priority).max()?.max(1);
    let weight = |(.., part): &(GroupId, bool, DataUsage)| {
        let priority = f64::from(if part.priority == 0 { highest } else { part.priority });
        part.candidates as f64 * priority * priority
    };
    let own: f64 = parts.iter().filter(|(_, is_own, _)| *is_own).map(weight).sum();
    Some(own / parts.iter().map(weight).sum::<f64>())
}
