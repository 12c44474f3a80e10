//! Compares this node's wall clock with the clocks in its peers' heartbeats (decisions 4 and 18 in
//! `docs/decisions`). A node whose clock differs from the majority's transfers its leaderships and expires no
//! keys.

use crate::flush::timers::Timers;
use crate::groups::{MultiRaft, Replicas};
use crate::peers::heartbeat::Heartbeats;
use base::{NodeId, UnixMillis};
use catalog::state::databases::{is_available, is_consistent};
use catalog::view::CatalogView;
use env::api::Level;
use env::clock::{ClockAgreement, GROSS_SKEW_MS};
use env::local_clock::ClockReadings;
use env::peer::Peer;
use env::{Env, Io};
use shard::state_machine::WallClock;

/// A wall clock that deviates this much from the monotonic clock's prediction has been set.
const CLOCK_JUMP_MS: u64 = 50;

/// A handle that judges this node's clock. The verdict goes to `Env`, and may move timers and the next
/// heartbeat.
pub(crate) struct Clocks<'a> {
    timers: &'a mut Timers,
    heartbeats: &'a mut Heartbeats,
    replicas: &'a Replicas,
    view: &'a CatalogView,
}

impl MultiRaft {
    /// The handle that compares the clocks.
    pub(crate) fn clocks(&mut self) -> Clocks<'_> {
        let Self { timers, heartbeats, replicas, view, .. } = self;
        Clocks { timers, heartbeats, replicas, view }
    }

    /// Handles a new wall clock reading. If the clock has jumped, the peers' offsets shift by the same
    /// amount, and skew is checked again before the new time is used.
    pub fn set_clock(&mut self, io: &mut Io, wall: UnixMillis) {
        let jump = wall.0 as i64 - io.env.wall().0 as i64;
        io.env.set_clock(WallClock::new(io.env.now(), wall));
        self.timers.update_all(&self.replicas, io.env);
        self.set_participant_clocks(io);
        if jump.unsigned_abs() > CLOCK_JUMP_MS {
            for peer in io.env.peers_mut().values_mut() {
                peer.shift_clock_offset(jump);
            }
            io.env.shift_local_clock(jump);
            self.clocks().check_skew(io.env);
            self.wake_all();
            self.plan_tick(io.env);
            self.tick_shard_times(io);
        }
    }
}

impl Clocks<'_> {
    /// Records the wall clock reading in a peer's heartbeat.
    pub(super) fn handle_sample(&mut self, env: &mut Env, from: NodeId, wall_ms: u64) {
        // Heartbeats that were queued during a stall would make every other clock seem behind.
        if env.just_resumed() {
            return;
        }
        let local_ms = env.wall().0;
        let Some(peer) = env.peers_mut().get_mut(&from) else { return };
        if peer.record_clock_sample(wall_ms as i64 - local_ms as i64) {
            self.check_skew(env);
        }
    }

    /// Checks whether this node's clock is skewed against the median of all known clocks, including its own.
    pub(crate) fn check_skew(&mut self, env: &mut Env) {
        let mut ahead: Vec<i64> =
            self.replicas.other_hosts(env).filter_map(|peer| peer.clock_ahead_ms()).collect();
        ahead.push(0);
        ahead.sort_unstable();
        // With an even count, take the earlier median: a shard's time can wait, but never go back.
        let (median, later) = (ahead[(ahead.len() - 1) / 2], ahead[ahead.len() / 2]);
        let bound = env.config().clock_skew_max.as_millis() as i64;
        // With only two clocks, the wrong one can't be identified.
        let skewed = ahead.len() > 2 && median.abs() > bound;
        let skewed = skewed && !base::bug!(env.config().bugs.trusts_any_clock);
        // If the clocks form two equal halves, neither half is corrected, as with two clocks. A node outside
        // both halves follows the nearer half.
        let correction_ms = [median.max(0), later.min(0)].into_iter().find(|ms| skewed && ms.abs() > bound);
        self.update_agreement(env, &ahead, correction_ms.unwrap_or(0), bound);
        // A node must not lead if its clock is far ahead of another clock and close to none, even if a third
        // clock is unknown or further ahead. A shard's time never goes back, and expired keys are gone.
        let is_alone = ahead.iter().filter(|ahead| ahead.unsigned_abs() <= GROSS_SKEW_MS).count() == 1;
        let is_far_ahead = !skewed && is_alone && ahead[0] < 0 && self.replicas.other_hosts(env).count() > 1;
        let is_far_ahead = is_far_ahead && !base::bug!(env.config().bugs.trusts_any_clock);
        let (skewed, median, reference) = if is_far_ahead {
            (true, ahead[0], "another node's, and no known clock agrees with it")
        } else {
            let reference =
                if correction_ms.is_some() { "the majority's" } else { "those of half of the nodes" };
            (skewed, median, reference)
        };
        env.update_local_clock(ClockReadings { ahead_ms: ahead, step_ms_max: self.local_step_ms_max(env) });
        if skewed != env.clock_skewed() {
            env.set_clock_skewed(skewed);
            self.timers.update_all(self.replicas, env);
            self.heartbeats.request(env);
            if skewed {
                let effect = "it transfers its leaderships and expires no keys until the clock is right";
                let text = format!("{} {reference}: {effect}", describe_offset(median));
                env.log(Level::Error, text);
            }
        }
    }

    /// The largest step that the local group's clock takes to follow the majority. Available databases need
    /// such steps, but a step forward shortens the TTLs in local databases.
    fn local_step_ms_max(&self, env: &Env) -> u64 {
        let mut databases = self.view.databases.iter().flatten();
        let has_local = databases.any(|it| !is_consistent(*it) && !is_available(*it));
        if !has_local || base::bug!(env.config().bugs.local_databases_follow_majority) {
            u64::MAX
        } else if self.view.gossip_members.is_empty() {
            0
        } else {
            GROSS_SKEW_MS
        }
    }

    /// Updates the clock agreement used by the local group. `ahead` holds the offsets of all known clocks,
    /// including this node's.
    fn update_agreement(&mut self, env: &mut Env, ahead: &[i64], correction_ms: i64, bound: i64) {
        let members = self.replicas.other_hosts(env).count() + 1;
        let other = ahead.iter().sum::<i64>();
        // With two clocks the wrong clock can't be identified, and using it would expire keys too early or
        // too late. With more members, more samples will arrive.
        let differ = members == 2 && ahead.len() == 2 && other.abs() > bound;
        let near = ahead.iter().filter(|ahead| (*ahead - correction_ms).abs() <= bound).count();
        let agree = near > members / 2 && correction_ms == 0;
        let is_correction_confirmed = near > ahead.len() / 2 && correction_ms != 0;
        let before = env.clock_agreement();
        env.set_clock_agreement(ClockAgreement { correction_ms, is_correction_confirmed, agree, differ });
        if agree != before.agree {
            self.timers.update_all(self.replicas, env);
        }
        if differ && !before.differ {
            let text = "that of the only other node, and it is unknown which is wrong: synchronize them. Until then no key expires in available databases, and changes stamped more than an hour ahead are deferred";
            env.log(Level::Error, format!("{} {text}", describe_offset(other)));
        }
    }
}

impl Replicas {
    /// Whether only two clocks are known, they differ, and neither node has declared its own clock skewed.
    pub(crate) fn has_undecided_skew(&self, env: &Env) -> bool {
        let mut known = self.other_hosts(env).filter(|peer| peer.clock_ahead_ms().is_some());
        let only = known.next().filter(|_| known.next().is_none());
        !env.clock_skewed() && only.is_some_and(|peer| clock_differs(env, peer) && !peer.has_skewed_clock())
    }

    /// One member of each other host, since engines that share a clock count once. Any engine whose clock is
    /// known stands for its host, because that engine's vote counts too. Removed members don't count, because
    /// their replacement may read the same clock.
    pub(crate) fn other_hosts<'a>(&'a self, env: &'a Env) -> impl Iterator<Item = &'a Peer> {
        let own = self.host_of(env.me());
        let is_removed = |node| self.catalog().is_some_and(|catalog| catalog.is_removed(node));
        let is_witness = move |node: NodeId| node != own && self.host_of(node) == node && !is_removed(node);
        env.peers().iter().filter(move |(node, _)| is_witness(**node)).map(move |(host, first)| {
            let others = env.peers().iter().filter(|(node, _)| self.host_of(**node) == *host);
            let mut engines = [first].into_iter().chain(others.map(|(_, peer)| peer));
            engines.find(|peer| peer.clock_ahead_ms().is_some()).unwrap_or(first)
        })
    }
}

fn clock_differs(env: &Env, peer: &Peer) -> bool {
    let bound_ms = env.config().clock_skew_max.as_millis() as u64;
    peer.clock_ahead_ms().is_some_and(|ahead| ahead.unsigned_abs() > bound_ms)
}

/// The beginning of a message about a clock that is `ahead_ms` ahead of this node's clock.
fn describe_offset(ahead_ms: i64) -> String {
    format!("this node's clock is {} ms {}", ahead_ms.abs(), if ahead_ms > 0 { "behind" } else { "ahead of" })
}
