//! Fault injection. `generate` derives a plan from the seed before the run starts, so that it can be printed,
//! replayed and minimized. `Injector` executes it.
//!
//! A plan must never destroy the last good replica of any data. Corruption and disk replacement therefore hit
//! one host at a time, and only while all nodes are ready.

/// Generates a fault plan from a seed.
mod plan;

use crate::checkers::status::DETECTION_TIME;
use crate::history::WrongClocks;
use crate::world::{MILLI, Program, World};
use base::{GroupId, OrdMap, Term};

pub use plan::{Scope, Style, generate};

/// A fault. Hosts are given by index.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fault {
    /// These hosts lose power, and restart when the fault ends.
    PowerLoss(Vec<usize>),
    /// All hosts with a replica of this group lose power at once, and restart when the fault ends.
    PowerLossOfReplicas(GroupId),
    /// These processes are killed, and restart when the fault ends.
    Kill(Vec<usize>),
    /// As `Kill`, but delayed until the host is in the middle of an anti-entropy repair.
    KillDuringRepair(usize),
    /// This process is shut down gracefully, and restarts when the fault ends.
    ShutDown(usize),
    /// As `ShutDown`, and the process restarts with this release instead of the previous one.
    Upgrade(usize),
    /// These processes are paused until the fault ends. With `true`, the pause falls between a turn and its
    /// effects.
    Pause(Vec<usize>, bool),
    /// Traffic from these hosts to all others is blocked.
    Partition {
        /// The hosts on one side.
        side: Vec<usize>,
        /// True if the opposite direction is blocked too.
        both: bool,
        /// True if connections break at once. Otherwise their traffic is delivered when the fault ends.
        breaks: bool,
    },
    /// A partial partition: these two hosts can't reach each other, but all others reach both.
    PartitionPair(usize, usize),
    /// This host's links get up to this many milliseconds of extra latency.
    SlowLinks(usize, u64),
    /// All of this host's peer connections break.
    BreakLinks(usize),
    /// The host's wall clock is off by this many milliseconds.
    WallClock(usize, i64),
    /// The wall clocks of all hosts are off by this many milliseconds.
    AllClocks(i64),
    /// The host's process runs a tenth of the time, as under a CPU quota.
    Starve(usize),
    /// The frames from the first host to the second vanish, while their connection stays up.
    OneWayLink(usize, usize),
    /// The host's clients leave their replies unread for a while.
    SlowReaders(usize),
    /// The host gets far more commands than it can process.
    Overload(usize),
    /// An operator sends this command to the host, and doesn't wait for the reply.
    Operation(usize, String),
    /// An operator moves a replica of this shard. The number chooses the nodes.
    Move(GroupId, usize),
    /// A copy of the host's process dials the others.
    Copy(usize),
    /// The host's monotonic clock drifts by this many parts per million, permanently.
    Drift(usize, i64),
    /// The host's disk is slower by this factor.
    SlowDisk(usize, u64),
    /// The host's disk completes no request.
    HungDisk(usize),
    /// The host's disk has only this many free bytes.
    FullDisk(usize, u64),
    /// The host's disk fails after this many operations.
    FailedDisk(usize, u64),
    /// The host loses power, this many bits flip on its disk, and it restarts at once.
    Corrupt(usize, u64),
    /// Like `Corrupt`, with one bit in the tail of the log.
    CorruptTail(usize),
    /// The host is replaced by an empty one at the same address.
    Replace(usize),
    /// These hosts are replaced by empty ones at once, even if that destroys a majority.
    Wipe(Vec<usize>),
    /// These processes are killed, and restart at other addresses when the fault ends.
    NewAddresses(Vec<usize>),
    /// A fault on the host that leads this group when the fault starts.
    Leader(GroupId, LeaderFault),
    /// A fault on this group's next leader, this many milliseconds after its election.
    NewLeader(GroupId, LeaderFault, u64),
    /// First, all followers of this group but one are partitioned, so that only that follower and the leader
    /// get the newest entries. Then the follower loses power, its log tail is corrupted, and it rejoins the
    /// others while the leader is partitioned. No reachable replica has the entries that it lost.
    CorruptWhileLeaderIsolated(GroupId),
}

/// A fault to apply to a leader's host.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaderFault {
    /// As [`Fault::PowerLoss`].
    PowerLoss,
    /// As [`Fault::Kill`].
    Kill,
    /// As [`Fault::Pause`].
    Pause(bool),
    /// As [`Fault::Partition`], with its `both` and `breaks`.
    Partition(bool, bool),
    /// As [`Fault::HungDisk`].
    HungDisk,
    /// As [`Fault::WallClock`].
    WallClock(i64),
}

impl LeaderFault {
    fn on(self, host: usize) -> Fault {
        match self {
            LeaderFault::PowerLoss => Fault::PowerLoss(vec![host]),
            LeaderFault::Kill => Fault::Kill(vec![host]),
            LeaderFault::Pause(after_turn) => Fault::Pause(vec![host], after_turn),
            LeaderFault::Partition(both, breaks) => Fault::Partition { side: vec![host], both, breaks },
            LeaderFault::HungDisk => Fault::HungDisk(host),
            LeaderFault::WallClock(error_ms) => Fault::WallClock(host, error_ms),
        }
    }
}

/// A fault with its start time and duration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PlannedFault {
    /// The start time, in simulated nanoseconds.
    pub at: u64,
    /// The duration, in nanoseconds.
    pub duration: u64,
    /// The fault.
    pub fault: Fault,
}

/// The minimum time between two faults that destroy a replica.
const BETWEEN_LOSSES: u64 = 4_000 * MILLI;
/// The retry delay of a fault that can't start yet, because a node isn't ready or the group has no leader.
const RETRY_AFTER: u64 = 300 * MILLI;

/// How often a fault that waits for a new leader or a repair checks for one.
const TRIGGER_POLL_INTERVAL: u64 = 7 * MILLI;
/// The duration of the first step of a two-step fault.
const FIRST_STEP: u64 = 400 * MILLI;

/// Executes a fault plan.
#[derive(Debug, Default)]
pub struct Injector {
    plan: Vec<PlannedFault>,
    /// For each planned fault: the concrete faults that are currently applied.
    active: Vec<Vec<Fault>>,
    /// For each two-step fault: its pending second step.
    second_step: Vec<Vec<Fault>>,
    injected: usize,
    last_loss: Option<u64>,
    /// For each `NewLeader` fault: whether it has found its leader.
    has_target: Vec<bool>,
    /// For each group: the latest term whose leader a `NewLeader` fault has targeted.
    last_hit_term: OrdMap<GroupId, Term>,
    /// When a fault last began or ended.
    changed_at: u64,
    /// When a fault last ended.
    ended_at: Option<u64>,
    stopped: bool,
}

impl Injector {
    /// An injector for `plan`.
    pub fn new(plan: Vec<PlannedFault>) -> Self {
        let none = vec![Vec::new(); plan.len()];
        Self {
            active: none.clone(),
            second_step: none,
            has_target: vec![false; plan.len()],
            plan,
            ..Self::default()
        }
    }

    /// Appends a fault to the plan, and returns its index.
    pub(crate) fn add(&mut self, planned: PlannedFault) -> usize {
        self.plan.push(planned);
        self.active.push(Vec::new());
        self.second_step.push(Vec::new());
        self.has_target.push(false);
        self.plan.len() - 1
    }

    /// The index and start time of each fault.
    pub fn start_times(&self) -> Vec<(usize, u64)> {
        self.plan.iter().enumerate().map(|(number, planned)| (number, planned.at)).collect()
    }

    /// Whether all faults are healed.
    pub(crate) fn is_stopped(&self) -> bool {
        self.stopped
    }

    /// The number of faults injected so far.
    pub fn injected(&self) -> usize {
        self.injected
    }

    /// The start time of the active fault, if it is the only one and no other fault has ended shortly before
    /// it.
    pub(crate) fn sole_fault_since(&self) -> Option<u64> {
        let is_apart = self.ended_at.is_none_or(|at| at + DETECTION_TIME <= self.changed_at);
        (self.active.iter().flatten().count() == 1 && is_apart).then_some(self.changed_at)
    }

    /// The time since which the active faults have been unchanged, if they leave every group a quorum.
    pub(crate) fn quorums_kept_since(&self, hosts: usize) -> Option<u64> {
        let mut active = self.active.iter().flatten();
        let are_kept = match active.next() {
            Some(Fault::SlowReaders(_) | Fault::Overload(_) | Fault::Copy(_)) | None => true,
            Some(_) if hosts < 3 => false,
            Some(Fault::Kill(hosts) | Fault::Pause(hosts, _)) => hosts.len() == 1,
            Some(
                Fault::HungDisk(_) | Fault::Starve(_) | Fault::OneWayLink(..) | Fault::PartitionPair(..),
            ) => true,
            Some(_) => false,
        };
        (are_kept && active.next().is_none()).then_some(self.changed_at)
    }

    /// Starts a fault. Returns the time of its next event, with `true` to call `begin` again or `false` to
    /// call `end`.
    pub(crate) fn begin<P: Program>(&mut self, world: &mut World<P>, number: usize) -> Option<(u64, bool)> {
        if self.stopped {
            return None;
        }
        let planned = self.plan[number].clone();
        if !self.active[number].is_empty() {
            // The second step replaces the first.
            self.end(world, number);
            let second = std::mem::take(&mut self.second_step[number]);
            return Some(self.inject(world, number, second, planned.duration));
        }
        if destroys_replica(&planned.fault) {
            let early = self.last_loss.is_some_and(|last| world.now() < last + BETWEEN_LOSSES);
            if early || !world.not_ready().is_empty() {
                return Some((world.now() + RETRY_AFTER, true));
            }
        }
        if let Fault::NewLeader(group, _, delay_ms) = planned.fault
            && !std::mem::replace(&mut self.has_target[number], true)
        {
            let hit_term = self.last_hit_term.entry(group).or_default();
            match world.leader_of(group) {
                Some((_, term)) if term > *hit_term => {
                    *hit_term = term;
                    return Some((world.now() + delay_ms * MILLI, true));
                }
                _ => {
                    self.has_target[number] = false;
                    return Some((world.now() + TRIGGER_POLL_INTERVAL, true));
                }
            }
        }
        if let Fault::KillDuringRepair(host) = planned.fault
            && !world.has_partial_repair(host)
        {
            return Some((world.now() + TRIGGER_POLL_INTERVAL, true));
        }
        let (first, second) = resolve(world, &planned.fault);
        if first.is_empty() {
            // The fault has no target at the moment.
            return Some((world.now() + RETRY_AFTER, true));
        }
        if destroys_replica(&planned.fault) {
            self.last_loss = Some(world.now());
        }
        self.injected += 1;
        if second.is_empty() {
            return Some(self.inject(world, number, first, planned.duration));
        }
        self.second_step[number] = second;
        self.inject(world, number, first, FIRST_STEP);
        Some((world.now() + FIRST_STEP, true))
    }

    fn inject<P: Program>(
        &mut self,
        world: &mut World<P>,
        number: usize,
        faults: Vec<Fault>,
        duration: u64,
    ) -> (u64, bool) {
        for fault in &faults {
            world.log(|| format!("{fault:?} for {} ms", duration / MILLI));
            apply(world, fault, duration);
        }
        (self.active[number], self.changed_at) = (faults, world.now());
        (world.now() + duration, false)
    }

    /// Ends a fault.
    pub(crate) fn end<P: Program>(&mut self, world: &mut World<P>, number: usize) -> Option<(u64, bool)> {
        for fault in std::mem::take(&mut self.active[number]) {
            revert(world, &fault);
            (self.changed_at, self.ended_at) = (world.now(), Some(world.now()));
            world.log(|| format!("over: {fault:?}"));
        }
        None
    }

    /// Ends all active faults and cancels the rest.
    pub(crate) fn stop<P: Program>(&mut self, world: &mut World<P>) {
        self.stopped = true;
        for number in 0..self.plan.len() {
            self.end(world, number);
        }
    }
}

/// True if the fault can destroy a replica, so that all others must be intact first.
fn destroys_replica(fault: &Fault) -> bool {
    matches!(
        fault,
        Fault::Corrupt(..) | Fault::CorruptTail(_) | Fault::Replace(_) | Fault::CorruptWhileLeaderIsolated(_)
    )
}

/// Resolves a fault to concrete hosts when it starts. Returns the faults of its first and second step.
fn resolve<P: Program>(world: &World<P>, fault: &Fault) -> (Vec<Fault>, Vec<Fault>) {
    match fault {
        Fault::Leader(group, kind) | Fault::NewLeader(group, kind, _) => {
            (world.leader_of(*group).map(|(host, _)| kind.on(host)).into_iter().collect(), Vec::new())
        }
        Fault::KillDuringRepair(host) => (vec![Fault::Kill(vec![*host])], Vec::new()),
        &Fault::Move(shard, choice) => {
            let holds = |host: &usize| world.replicas_of(shard).any(|(holder, _)| holder == *host);
            let (holders, others): (Vec<usize>, Vec<usize>) = (0..world.host_count()).partition(holds);
            let pick = |hosts: &[usize]| Some(hosts[choice.checked_rem(hosts.len())?]);
            let command = pick(&holders).zip(pick(&others)).map(|(from, to)| {
                Fault::Operation(
                    from,
                    format!("SIHAI MOVE {} {} {}", shard.0, world.node_on(from), world.node_on(to)),
                )
            });
            (command.into_iter().collect(), Vec::new())
        }
        Fault::PowerLossOfReplicas(group) => {
            let hosts: Vec<usize> = world.replicas_of(*group).map(|(host, _)| host).collect();
            let fault = (!hosts.is_empty()).then_some(Fault::PowerLoss(hosts));
            (fault.into_iter().collect(), Vec::new())
        }
        Fault::CorruptWhileLeaderIsolated(group) => {
            let mut followers = world.followers_of(*group);
            let (Some((leader, _)), false) = (world.leader_of(*group), followers.len() < 2) else {
                return (Vec::new(), Vec::new());
            };
            let follower = followers.remove(0);
            let cut = |side| Fault::Partition { side, both: true, breaks: true };
            (vec![cut(followers)], vec![cut(vec![leader]), Fault::CorruptTail(follower)])
        }
        fault => (vec![fault.clone()], Vec::new()),
    }
}

/// The directed links that a partition blocks.
fn partitioned_links<P: Program>(world: &World<P>, side: &[usize], both: bool) -> Vec<(usize, usize)> {
    let others: Vec<usize> = (0..world.host_count()).filter(|host| !side.contains(host)).collect();
    let there = side.iter().flat_map(|&from| others.iter().map(move |&to| (from, to)));
    let back = |(from, to)| [(from, to), (to, from)];
    if both { there.flat_map(back).collect() } else { there.collect() }
}

fn apply<P: Program>(world: &mut World<P>, fault: &Fault, duration: u64) {
    let until = world.now() + duration;
    // An arbitrary mirror, if the host has several.
    let mirror = (world.now() / MILLI) as usize;
    match fault {
        Fault::PowerLoss(hosts) => hosts.iter().for_each(|&host| world.lose_power(host)),
        Fault::Kill(hosts) => hosts.iter().for_each(|&host| world.kill(host)),
        Fault::ShutDown(host) => world.shut_down(*host),
        Fault::Upgrade(host) => {
            world.upgrade(*host);
            world.shut_down(*host)
        }
        Fault::Pause(hosts, after_turn) => {
            hosts.iter().for_each(|&host| world.pause(host, until, *after_turn));
        }
        Fault::Partition { side, both, breaks } => {
            partitioned_links(world, side, *both)
                .into_iter()
                .for_each(|(from, to)| world.partition(from, to, *breaks));
        }
        Fault::PartitionPair(a, b) => {
            world.partition(*a, *b, false);
            world.partition(*b, *a, false);
        }
        Fault::SlowLinks(host, millis) => slow_links(world, *host, millis * MILLI),
        Fault::BreakLinks(host) => {
            (0..world.host_count()).for_each(|other| world.break_link(*host, other, Some(20)));
        }
        Fault::WallClock(host, error_ms) => {
            world.workload.history.patterns.had_wrong_clock = true;
            world.set_wall_clock(*host, *error_ms)
        }
        Fault::AllClocks(error_ms) => {
            world.workload.history.patterns.had_wrong_clock = true;
            let believed_since = (-world.downtime_ms()..0).contains(error_ms).then(|| world.now());
            world.workload.history.wrong_clocks =
                Some(WrongClocks { until, are_ahead: *error_ms > 0, believed_since });
            (0..world.host_count()).for_each(|host| world.set_wall_clock(host, *error_ms));
        }
        Fault::Starve(host) => world.set_starved(*host, true),
        Fault::OneWayLink(from, to) => world.set_dropping(*from, *to, true),
        Fault::SlowReaders(host) => world.set_slow_readers(*host, true),
        Fault::Overload(host) => world.set_overloaded(*host, true),
        Fault::Operation(host, command) => _ = world.request(*host, std::slice::from_ref(command)),
        Fault::Copy(host) => world.start_copy(*host),
        Fault::Drift(host, ppm) => world.set_drift(*host, *ppm),
        Fault::SlowDisk(host, slowness) => world.slow_disk(*host, *slowness),
        Fault::HungDisk(host) => world.hang_disk(*host, until),
        Fault::FullDisk(host, more) => world.fill_disk(*host, Some(*more)),
        Fault::FailedDisk(host, after) => world.fail_disk(*host, mirror, *after),
        Fault::Corrupt(host, places) => {
            world.lose_power(*host);
            let flipped = world.corrupt(*host, mirror, *places);
            world.log(|| format!("bits flip in {}", flipped.join(", ")));
            world.restart(*host);
        }
        Fault::CorruptTail(host) => {
            world.lose_power(*host);
            let flipped = world.corrupt_tail(*host, mirror);
            world.log(|| format!("a bit flips in {flipped:?}"));
            world.restart(*host);
        }
        Fault::Replace(host) => world.replace(*host),
        Fault::Wipe(hosts) => hosts.iter().for_each(|&host| world.replace(host)),
        Fault::NewAddresses(hosts) => hosts.iter().for_each(|&host| world.change_address(host)),
        Fault::PowerLossOfReplicas(_)
        | Fault::Move(..)
        | Fault::Leader(..)
        | Fault::NewLeader(..)
        | Fault::KillDuringRepair(_)
        | Fault::CorruptWhileLeaderIsolated(_) => {
            unreachable!("it was resolved")
        }
    }
}

fn revert<P: Program>(world: &mut World<P>, fault: &Fault) {
    match fault {
        Fault::PowerLoss(hosts) | Fault::Kill(hosts) | Fault::NewAddresses(hosts) => {
            hosts.iter().for_each(|&host| world.restart(host));
        }
        Fault::ShutDown(host) | Fault::Upgrade(host) => {
            // Kill the process if it hasn't stopped by now.
            if world.is_running(*host) {
                world.kill(*host);
            }
            world.restart(*host);
        }
        Fault::Pause(hosts, _) => hosts.iter().for_each(|&host| world.resume(host)),
        Fault::Partition { side, both, .. } => {
            partitioned_links(world, side, *both)
                .into_iter()
                .for_each(|(from, to)| world.unpartition(from, to));
        }
        Fault::PartitionPair(a, b) => {
            world.unpartition(*a, *b);
            world.unpartition(*b, *a);
        }
        Fault::SlowLinks(host, _) => slow_links(world, *host, 0),
        Fault::WallClock(host, _) => world.set_wall_clock(*host, 0),
        Fault::AllClocks(_) => (0..world.host_count()).for_each(|host| world.set_wall_clock(host, 0)),
        Fault::Starve(host) => world.set_starved(*host, false),
        Fault::OneWayLink(from, to) => world.set_dropping(*from, *to, false),
        Fault::SlowReaders(host) => world.set_slow_readers(*host, false),
        Fault::Overload(host) => world.set_overloaded(*host, false),
        Fault::SlowDisk(host, _) => world.slow_disk(*host, 1),
        Fault::HungDisk(host) => world.hang_disk(*host, 0),
        Fault::FullDisk(host, _) | Fault::FailedDisk(host, _) => world.repair_disk(*host),
        Fault::PowerLossOfReplicas(_)
        | Fault::Move(..)
        | Fault::BreakLinks(_)
        | Fault::Copy(_)
        | Fault::Operation(..)
        | Fault::Corrupt(..)
        | Fault::CorruptTail(_)
        | Fault::Drift(..)
        | Fault::Wipe(_)
        | Fault::Replace(_)
        | Fault::Leader(..)
        | Fault::NewLeader(..)
        | Fault::KillDuringRepair(_)
        | Fault::CorruptWhileLeaderIsolated(_) => {}
    }
}

fn slow_links<P: Program>(world: &mut World<P>, host: usize, extra: u64) {
    (0..world.host_count())
        .filter(|&other| other != host)
        .for_each(|other| world.slow_link(host, other, extra));
}
