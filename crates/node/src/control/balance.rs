//! Runs the balancer (`docs/decisions/0047-balancer.md`). Every node reports its load to the meta group's
//! leader, which averages the reports, and logs what `catalog::balance` decides.
//!
//! Nothing is decided until the healthy members have reported on the current placement. Unhealthy members
//! neither get nor give up a replica, because a silent node would look empty.

use crate::Node;
use base::{Duration, GroupId, NodeId, OrdMap, OrdSet, Time};
use catalog::Catalog;
use catalog::balance::{self, Measurements, NodeLoad, ShardLoad};
use catalog::state::placement::Placement;
use catalog::view::CatalogView;
use env::wire::PeerMessage;
use env::wire::load::Load;
use std::sync::Arc;

/// The interval between reports, and between decisions.
const INTERVAL: Duration = Duration::from_secs(1);
/// A report that is older than this isn't used.
const REPORT_AGE_MAX: Duration = Duration::from_secs(3);
/// The pause after a join, since nodes are often added together.
const JOIN_DELAY: Duration = Duration::from_secs(4);
/// The weight of one report in the averages of a shard's requests, and of a node's CPU time.
const RATE_WEIGHT: f64 = 1.0 / 30.0;
const CPU_WEIGHT: f64 = 1.0 / 5.0;
/// A node is saturated once it has used this much of a core for `Thresholds::saturation_time`.
const SATURATION_PERMILLE: f64 = 850.0;

/// The inputs of the balancer's decisions.
#[derive(Debug, Default)]
pub(crate) struct Balancer {
    next: Time,
    reports: OrdMap<NodeId, Reported>,
    rates: OrdMap<GroupId, f64>,
    /// Since when all nodes together have used less than half the CPU that saturates a single node.
    quiet_since: Option<Time>,
    /// Every node keeps the history, so that the history outlasts a change of the meta group's leader.
    history: History,
}

#[derive(Debug, Default)]
struct Reported {
    at: Time,
    load: Load,
    cpu_permille: f64,
    busy_since: Option<Time>,
}

/// The recent changes of the catalog.
#[derive(Debug, Default)]
struct History {
    placement: Arc<OrdMap<GroupId, Placement>>,
    /// When this node first knew each living member.
    members: OrdMap<NodeId, Time>,
    moved_replicas: OrdMap<(GroupId, NodeId), Time>,
    moved_leaders: OrdMap<GroupId, Time>,
    /// The shards that an operator has taken from the primary.
    led_elsewhere: OrdMap<GroupId, NodeId>,
}

impl Node {
    /// Reports this node's load and, on the meta group's leader, makes the balancer's decisions. Called at
    /// every heartbeat.
    pub(crate) fn tick_balancer(&mut self) {
        let now = self.env.now();
        if now < self.balancer.next || self.frontend.is_loading() {
            return;
        }
        self.balancer.next = now + INTERVAL;
        let Some(catalog) = self.raft.catalog() else { return };
        self.balancer.history.observe(catalog, self.raft.view(), now, self.env.config().balance.rest);
        self.report_load();
        let Some(catalog) = self.led_catalog().filter(|catalog| catalog.open_split().is_none()) else {
            return;
        };
        let epoch = catalog.epoch();
        if catalog.awaited_members().is_some() || self.env.has_disputed_replica(catalog) {
            let why = "the balancer rests while replicas differ, since a move could destroy the right one";
            return self.raft.record_balanced(epoch, catalog.awaited_members().is_none().then(|| why.into()));
        }
        let is_degraded = !self.balancer.history.members.keys().all(|node| self.is_fit(*node));
        let Some(measured) = self.measurements(catalog, is_degraded) else {
            if is_degraded {
                let why = "the balancer waits until every shard has a healthy leader";
                self.raft.record_balanced(epoch, self.raft.memory().is_short().then_some(why.into()));
            }
            return;
        };
        let thresholds = &self.env.config().balance;
        let decisions = balance::decide(catalog, &measured, thresholds);
        let is_settled = measured.shards.values().all(|shard| shard.is_settled);
        if decisions.is_empty() && (is_settled || is_degraded) {
            let obstacle = is_settled.then(|| balance::obstacle(catalog, &measured, thresholds)).flatten();
            self.raft.record_balanced(epoch, obstacle);
        }
        for decision in decisions {
            self.env.record_decision(decision);
            self.change_catalog(&decision.command());
        }
    }

    /// Records a member's report, which may be this node's own.
    pub(crate) fn handle_load(&mut self, from: NodeId, load: Load) {
        let (Balancer { reports, rates, .. }, now) = (&mut self.balancer, self.env.now());
        for led in load.shards.iter().filter(|led| self.raft.view().placement.contains_key(&led.shard)) {
            let rate = rates.entry(led.shard).or_default();
            *rate += (f64::from(led.rate) - *rate) * RATE_WEIGHT;
        }
        let known = reports.entry(from).or_default();
        known.cpu_permille += (f64::from(load.cpu_permille) - known.cpu_permille) * CPU_WEIGHT;
        known.busy_since =
            (known.cpu_permille >= SATURATION_PERMILLE).then(|| known.busy_since.unwrap_or(now));
        (known.at, known.load) = (now, load);
        let current = reports.values().filter(|it| now.since(it.at) <= REPORT_AGE_MAX);
        let is_quiet = current.map(|it| it.cpu_permille).sum::<f64>() < SATURATION_PERMILLE / 2.0;
        self.balancer.quiet_since = is_quiet.then(|| self.balancer.quiet_since.unwrap_or(now));
    }

    fn report_load(&mut self) {
        let Some(load) = self.raft.measure_load(&mut self.env) else { return };
        let load = Load { accesses: self.frontend.accesses_per_second(), ..load };
        match self.raft.leader_of(&self.env, GroupId::META) {
            Some(leader) if leader == self.env.me() => self.handle_load(leader, load),
            Some(leader) => {
                // The averages would be out of date when this node leads again.
                (self.balancer.reports, self.balancer.rates, self.balancer.quiet_since) = Default::default();
                self.env.send(leader, &PeerMessage::Load(Box::new(load)));
            }
            None => {}
        }
    }

    /// Whether a member serves, and has no fault that concerns its replicas.
    fn is_fit(&self, node: NodeId) -> bool {
        self.raft.service().serves_clients(&self.env, node)
            && self.env.faults_of(node).iter().all(|it| it.is_of_clock())
    }

    fn measurements(&self, catalog: &Catalog, is_degraded: bool) -> Option<Measurements> {
        let forecast = self.raft.memory_view().forecast(&self.env, catalog);
        let (Balancer { reports, rates, history, .. }, now) = (&self.balancer, self.env.now());
        let mut measured = Measurements {
            resting_replicas: history.moved_replicas.keys().copied().collect(),
            resting_leaders: history.moved_leaders.keys().copied().collect(),
            is_quiet: self
                .balancer
                .quiet_since
                .is_some_and(|since| now.since(since) >= self.env.config().balance.rest),
            is_degraded,
            far_voters: self.raft.far_voters().clone(),
            ..Measurements::default()
        };
        for (&node, &since) in history.members.iter().filter(|(node, _)| self.is_fit(**node)) {
            if now.since(since) < JOIN_DELAY {
                return None;
            }
            let is_current =
                |it: &&Reported| it.load.epoch == catalog.epoch() && now.since(it.at) <= REPORT_AGE_MAX;
            let Reported { load, busy_since, .. } = reports.get(&node).filter(is_current)?;
            let node_load = NodeLoad {
                capacity_bytes: load.capacity_bytes,
                used_bytes: if base::bug!(self.env.config().bugs.balancer_ignores_pressure) {
                    0
                } else {
                    load.used_bytes
                },
                room_bytes: forecast.room_bytes(node),
                is_disk_full: self.raft.memory().health_of(&self.env, node).disk_full,
                is_saturated: busy_since
                    .is_some_and(|since| now.since(since) >= self.env.config().balance.saturation_time),
                is_new: now.since(since) < self.env.config().balance.new_host_delay,
            };
            measured.nodes.insert(node, node_load);
            measured.accesses.resize(measured.accesses.len().max(load.accesses.len()), 0);
            measured
                .accesses
                .iter_mut()
                .zip(&load.accesses)
                .for_each(|(sum, count)| *sum += u64::from(*count));
            for led in &load.shards {
                let rate = rates.get(&led.shard).map_or(0, |rate| *rate as u64);
                let shard = ShardLoad { bytes: led.bytes, rate, is_settled: led.is_settled, cut: led.cut };
                measured.shards.insert(led.shard, shard);
            }
        }
        measured.shards.keys().eq(catalog.placement().keys().skip(1)).then_some(measured)
    }
}

impl History {
    /// Records the replicas and leaderships that have moved, whether the balancer or an operator has moved
    /// them. A change of the members or shards clears the record, so that everything may move again.
    fn observe(&mut self, catalog: &Catalog, view: &CatalogView, now: Time, rest: Duration) {
        let placement = &view.placement;
        let is_alive = |node: &NodeId| !catalog.dead_hosts().contains(&catalog.host_of(*node));
        let members: OrdSet<NodeId> = catalog.active().map(|(node, _)| node).filter(is_alive).collect();
        let before = std::mem::replace(&mut self.placement, Arc::clone(placement));
        if self.members.keys().ne(&members) || before.len() != placement.len() {
            self.members =
                members.iter().map(|it| (*it, self.members.get(it).copied().unwrap_or(now))).collect();
            (self.moved_replicas, self.moved_leaders) = Default::default();
        } else if !Arc::ptr_eq(&before, placement) {
            for ((&group, new), old) in placement.iter().zip(before.values()) {
                let arrived: Vec<_> =
                    new.all().filter(|replica| old.on_node(replica.node).is_none()).collect();
                if arrived.is_empty() && new.preferred_leader() != old.preferred_leader() {
                    self.moved_leaders.insert(group, now);
                }
                self.moved_replicas.extend(arrived.iter().map(|replica| ((group, replica.node), now)));
            }
        }
        let before = std::mem::replace(&mut self.led_elsewhere, view.leaders.elsewhere.clone());
        let chosen = self.led_elsewhere.iter().filter(|(shard, node)| before.get(shard) != Some(node));
        self.moved_leaders.extend(chosen.map(|(shard, _)| (*shard, now)));
        self.moved_replicas.retain(|_, at| now.since(*at) < rest);
        self.moved_leaders.retain(|_, at| now.since(*at) < rest);
    }
}
