//! Detects this node's grey failures: failures after which the node still runs, and still has a majority.
//!
//! A suspicion becomes a fault once it has lasted, so that an election or a reconnect raises no alarm.

use crate::groups::MultiRaft;
use crate::replica::Replica;
use base::{Duration, GroupId, OrdMap, Time};
use env::Env;
use env::api::Level;
use env::faults::Fault;
use starvation::Starvation;

pub(crate) mod starvation;

/// A disk is stalled once it has completed no write for this long.
const DISK_STALL: Duration = Duration::from_secs(5);
/// How long a suspicion of a link or a disk must last before it counts as a fault.
const CONFIRMATION: Duration = Duration::from_secs(3);

/// The state of the detection of grey failures.
#[derive(Debug, Default)]
pub(crate) struct FaultDetector {
    suspected_since: OrdMap<Fault, Time>,
    pub(crate) starvation: Starvation,
}

impl MultiRaft {
    /// Updates this node's faults, and logs the changes.
    pub(crate) fn detect_faults(&mut self, env: &mut Env) {
        let (now, me) = (env.now(), env.me());
        let since = |fault: Fault| (fault, self.detector.suspected_since.get(&fault).copied().unwrap_or(now));
        self.detector.suspected_since = self.suspicions(env).map(since).collect();
        // With only two members, no third clock can decide which is wrong.
        let is_certain = |fault: &Fault| *fault == Fault::ClocksDiffer && env.clock_agreement().differ;
        let suspected = self.detector.suspected_since.iter();
        let confirmed = suspected.filter(|(fault, at)| is_certain(fault) || now.since(**at) >= CONFIRMATION);
        let is_gone = env.disk().is_directory_gone() || env.system_stats().is_directory_gone;
        let bad_file = self.due_replicas().find(|it| it.values.has_bad_file()).map(Replica::group);
        let stopped = self.due_replicas().find(|it| it.values.is_stopped()).map(Replica::group);
        let faults: Vec<Fault> = (is_gone.then_some(Fault::DirectoryGone).into_iter())
            .chain(self.detector.starvation.is_slow(now).then_some(Fault::Slow))
            .chain(env.clock_skewed().then_some(Fault::ClockSkewed))
            .chain(self.identity.quarantined().first().map(|group| Fault::Contradicted(*group)))
            .chain(self.replicas.damage_faults(&self.view, env))
            .chain(bad_file.map(Fault::UnreadableValue))
            .chain(stopped.or(self.shared.memory.catch_up.paused).map(Fault::ShardStopped))
            .chain(self.shared.memory.catch_up.is_merge_paused.then_some(Fault::MergePaused))
            .chain(confirmed.map(|(fault, _)| *fault))
            .collect();
        if faults == env.faults_of(me) {
            return;
        }
        let former = env.replace_faults(faults.clone());
        // `Clocks::check_skew` has already logged the clock faults, with the offset.
        let is_clock_logged = env.clock_skewed() || env.clock_agreement().differ;
        for fault in faults.iter().filter(|it| !(former.contains(it) || it.is_of_clock() && is_clock_logged))
        {
            env.log(if fault.is_grave() { Level::Error } else { Level::Warn }, fault.describe(me));
        }
        for fault in former.iter().filter(|fault| !faults.contains(fault)) {
            env.log(Level::Info, format!("the fault '{}' has ended", fault.name()));
        }
        self.heartbeats.request(env);
    }

    fn suspicions(&self, env: &Env) -> impl Iterator<Item = Fault> {
        let is_stalled =
            env.disk().stalled_for(env.now()) >= DISK_STALL || self.shared.values.is_stalled(env.now());
        let is_stalled = is_stalled && !base::bug!(env.config().bugs.overlooks_disk_stall);
        let unheard = env.partitioned().iter().filter(|node| !env.is_in_contact(**node));
        let is_unusable = |shard: &&GroupId| {
            self.leader_of(env, **shard).is_none_or(|leader| env.partitioned().contains(&leader))
        };
        let has_broken_link = !env.partitioned().is_empty() && self.service().outage().is_none();
        let unusable = has_broken_link.then(|| self.view.shards.iter().find(is_unusable)).flatten();
        let ahead =
            self.due_replicas().find(|replica| replica.clock.is_ahead(&replica.raft, &replica.machine, env));
        (is_stalled.then_some(Fault::DiskStalled).into_iter())
            .chain(self.replicas.has_undecided_skew(env).then_some(Fault::ClocksDiffer))
            .chain(unheard.map(|node| Fault::Unheard(*node)))
            .chain(ahead.map(|replica| Fault::TimeAhead(replica.group)))
            .chain(unusable.map(|shard| Fault::Unreachable(*shard)))
    }
}
