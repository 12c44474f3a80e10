//! Measures the distances to the other members, and exchanges the measurements with them
//! (`docs/decisions/0057-distance.md`).
//!
//! Load must not count as distance, or it would drive the leaderships from node to node. So a distance is the
//! shortest of many round trips, and it rises only if load can't explain the increase.

use crate::groups::{MultiRaft, Replicas};
use base::{Duration, GroupId, NodeId, OrdMap, OrdSet, ReplicaId, Time};
use catalog::distances::Distances;
use catalog::state::placement::Placement;
use catalog::view::CatalogView;
use env::Env;
use env::wire::PeerMessage;
use env::wire::distance::Distance;
use std::collections::VecDeque;

/// A distance needs at least this many round trips, two seconds' worth, and uses up to half a minute's worth.
const SAMPLES_MIN: usize = 4;
const SAMPLES_MAX: usize = 60;
/// A longer round trip has measured an outage, and is ignored.
const SAMPLE_MAX: Duration = Duration::from_secs(3);
/// A link counts as congested for this long after a keepalive.
const CONGESTED_TIME: Duration = Duration::from_secs(2);
/// The most delay that a busy node's load can explain. Admission control keeps the least delay far below
/// this.
const BUSY_DELAY_MAX: Duration = Duration::from_millis(100);
/// A reported distance changes only if it is off by at least a quarter, and by at least this much.
const NOISE: Duration = Duration::from_millis(2);
/// An unchanged report is repeated after this long.
const REPORT_INTERVAL: Duration = Duration::from_secs(10);

/// This node's measurements of round trips, and the conclusions from all members' measurements.
#[derive(Debug, Default)]
pub(crate) struct DistanceMeter {
    samples: OrdMap<NodeId, VecDeque<Sample>>,
    /// The time of the last ping, and the process's CPU time until then.
    last_ping: (Time, u64),
    is_busy: bool,
    reported_at: Time,
    distances: Distances,
    /// The placement epoch for which `far_voters` and `far_nodes` were computed. `None` if a distance has
    /// changed.
    epoch: Option<u64>,
    far_voters: OrdSet<(GroupId, NodeId)>,
    /// The nodes that are far from the quorum in most of their shards.
    far_nodes: OrdSet<NodeId>,
}

#[derive(Clone, Copy, Debug)]
struct Sample {
    round_trip: Duration,
    /// How much of `round_trip` may be due to load.
    delay_max: Duration,
}

impl DistanceMeter {
    pub(super) fn record_round_trip(&mut self, env: &Env, to: NodeId, sample: Duration) {
        let keepalive = env.peers().get(&to).and_then(|peer| peer.long_frame_at());
        let delay_max = match keepalive {
            Some(at) if env.now().since(at) < CONGESTED_TIME => SAMPLE_MAX,
            _ if self.is_busy => BUSY_DELAY_MAX,
            _ => Duration::ZERO,
        };
        let samples = self.samples.entry(to).or_default();
        if sample <= SAMPLE_MAX {
            samples.push_front(Sample { round_trip: sample, delay_max });
            samples.truncate(SAMPLES_MAX);
        }
    }

    pub(super) fn handle_report(&mut self, from: NodeId, report: &[Distance]) -> bool {
        let round_trips = report.iter().map(|it| (it.node, Duration::from_micros(it.round_trip_us.into())));
        let has_changed = self.distances.record(from, round_trips.collect());
        self.epoch.take_if(|_| has_changed);
        has_changed
    }

    pub(crate) fn is_far(&self, node: NodeId) -> bool {
        self.far_nodes.contains(&node)
    }

    /// The shortest of the last few round trips, even if load has lengthened them.
    fn recent_round_trip(&self, to: NodeId) -> Option<Duration> {
        let samples = self.samples.get(&to).filter(|it| it.len() >= SAMPLES_MIN)?;
        samples.iter().take(SAMPLES_MIN).map(|it| it.round_trip).min()
    }

    fn own_report(&self, me: NodeId) -> Vec<Distance> {
        let distance = |(&node, samples): (&NodeId, &VecDeque<Sample>)| {
            let least =
                samples.iter().map(|it| it.round_trip).min().filter(|_| samples.len() >= SAMPLES_MIN)?;
            let reported = self.distances.of(me).and_then(|own| own.get(&node)).copied();
            let may_be_load = |before: Duration| {
                let unexplained = samples.iter().filter(|it| least > before + it.delay_max);
                least > before && unexplained.count() < samples.len() / 4
            };
            let kept = reported.filter(|it| it.abs_diff(least) < NOISE.max(least / 4) || may_be_load(*it));
            Some(Distance { node, round_trip_us: kept.unwrap_or(least).as_micros() as u32 })
        };
        self.samples.iter().filter_map(distance).collect()
    }

    fn find_far_voters(&mut self, placements: &OrdMap<GroupId, Placement>) {
        let mut excess = OrdMap::<NodeId, i32>::new();
        self.far_voters.clear();
        for (&group, placement) in placements {
            let far = self.distances.far_voters(placement);
            self.far_voters.extend(far.iter().map(|node| (group, *node)));
            for voter in placement.replicas.iter().filter(|_| !group.is_meta()) {
                *excess.entry(voter.node).or_default() += if far.contains(&voter.node) { 1 } else { -1 };
            }
        }
        self.far_nodes = excess.into_iter().filter(|(_, excess)| *excess > 0).map(|(node, _)| node).collect();
    }

    /// The voter that should lead a group. This is the catalog's choice, unless that node doesn't serve and
    /// another serving voter is better placed than this node.
    pub(crate) fn preferred_leader(
        &self,
        view: &CatalogView,
        env: &Env,
        group: GroupId,
        wanted: &Placement,
    ) -> Option<ReplicaId> {
        let chosen = view.leaders.of(group, wanted)?;
        if chosen.node == env.me() || env.is_peer_serving(chosen.node) {
            return Some(chosen);
        }
        let rank = |node| (view.leaders.zone_rank(node), self.far_voters.contains(&(group, node)));
        let serving = wanted.replicas.iter().copied().filter(|it| env.is_peer_serving(it.node));
        serving.min_by_key(|it| rank(it.node)).filter(|it| rank(it.node) < rank(env.me())).or(Some(chosen))
    }

    /// Updates the distances, and reports them if they have changed or are due. Runs at every ping.
    pub(super) fn tick(&mut self, replicas: &mut Replicas, view: &CatalogView, env: &mut Env) {
        let (epoch, now, me) = (replicas.catalog().map(|catalog| catalog.epoch()), env.now(), env.me());
        let (user_us, system_us) = env.system_stats().cpu_us;
        let (then, cpu_us) = std::mem::replace(&mut self.last_ping, (now, user_us + system_us));
        self.is_busy = Duration::from_micros(self.last_ping.1.saturating_sub(cpu_us)) > now.since(then) / 2;
        self.samples.retain(|node, _| env.peers().contains_key(node));
        self.distances.retain(|node| node == me || env.peers().contains_key(&node));
        let report = self.own_report(me);
        let is_due = self.handle_report(me, &report)
            || now.since(self.reported_at) >= REPORT_INTERVAL
            || env.peers().values().any(|peer| peer.is_up() && peer.up_since() >= self.reported_at);
        if is_due && !report.is_empty() {
            self.reported_at = now;
            env.send_to_all(&PeerMessage::Distances(report));
        }
        if std::mem::replace(&mut self.epoch, epoch) != epoch {
            self.find_far_voters(&view.placement);
        }
        // Elections can't wait for a distance to rise: a candidate that gives up too early never wins.
        let round_trip = |node| self.distances.between(me, node).max(self.recent_round_trip(node));
        let longest = env.active_peers().filter_map(round_trip).max();
        for replica in replicas.iter_mut() {
            replica.raft.set_round_trip(longest.unwrap_or_default());
        }
    }
}

impl MultiRaft {
    /// The members' distances.
    pub fn distances(&self) -> &Distances {
        &self.distance.distances
    }

    /// The voters that are far from their group's quorum.
    pub fn far_voters(&self) -> &OrdSet<(GroupId, NodeId)> {
        &self.distance.far_voters
    }
}
