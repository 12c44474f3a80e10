//! Generates a fault plan from a seed.

use super::{Fault, LeaderFault, PlannedFault};
use crate::checkers::status::DETECTION_TIME;
use crate::world::clock::DRIFT_PPM_MAX;
use crate::world::{MILLI, SECOND};
use base::{GroupId, Rng};

/// The minimum number of faults in a mixed plan that need no particular cluster state.
pub const FAULTS_MIN: u64 = 9;

/// The dominant kind of fault in a plan. Some bugs appear only when one kind repeats.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Style {
    /// All kinds.
    Mixed,
    /// Leaders repeatedly crash, pause or are partitioned.
    FallingLeaders,
    /// Each new leader is partitioned soon after its election, in a slow network, so terms pass with little
    /// replication.
    NewLeaders,
    /// Processes are killed and restart at once, in a slow network, so messages outlive their recipient's
    /// incarnation.
    Restarts,
    /// Leaders are paused beyond their leases, and some are partitioned when they resume.
    PausedLeaders,
    /// Power losses of one host, several, all, or all replicas of a group, often with slow disks.
    PowerLosses,
    /// Hosts are replaced by empty ones while leaders are partitioned.
    Replacements,
    /// A follower's log tail is corrupted while its leader is partitioned.
    CorruptTails,
    /// Leaders have wrong wall clocks, and leaders fail.
    WrongClocks,
    /// One grey failure or an overload outlasts the detection time. Then such faults mix with the others.
    GreyFailures,
    /// All wall clocks jump ahead, or are behind for a while, and leaders fail.
    AllClocks,
    /// Shards are split, and most splits meet a crash, a pause or a partition at one of their steps.
    Splits,
}

impl Style {
    /// All styles, with their names for `--style`.
    pub const ALL: [(&str, Style); 12] = [
        ("mixed", Style::Mixed),
        ("falling-leaders", Style::FallingLeaders),
        ("new-leaders", Style::NewLeaders),
        ("restarts", Style::Restarts),
        ("paused-leaders", Style::PausedLeaders),
        ("power-losses", Style::PowerLosses),
        ("replacements", Style::Replacements),
        ("rotten-tails", Style::CorruptTails),
        ("wrong-clocks", Style::WrongClocks),
        ("grey-failures", Style::GreyFailures),
        ("all-clocks", Style::AllClocks),
        ("splits", Style::Splits),
    ];

    /// A random style, most often `Mixed`.
    pub fn any(rng: &mut Rng) -> Self {
        match rng.below(10) {
            0..4 => Style::Mixed,
            4..6 => Style::GreyFailures,
            6 => Style::Splits,
            _ => Self::ALL[rng.below(Self::ALL.len() as u64) as usize].1,
        }
    }
}

/// The cluster size and time window of a plan.
#[derive(Clone, Copy, Debug)]
pub struct Scope {
    /// The number of hosts.
    pub hosts: usize,
    /// The number of shards.
    pub shards: u32,
    /// Whether some data is on one host only, so that no disk may be lost.
    pub has_sole_copies: bool,
    /// The earliest start of a fault.
    pub from: u64,
    /// The latest start of a fault.
    pub to: u64,
}

/// Generates a plan, sorted by start time.
pub fn generate(rng: &mut Rng, style: Style, scope: Scope) -> Vec<PlannedFault> {
    let mut plan = match style {
        Style::Mixed => mixed(rng, scope),
        Style::FallingLeaders => falling_leaders(rng, scope),
        Style::NewLeaders => new_leaders(rng, scope),
        Style::Restarts => restarts(rng, scope),
        Style::PausedLeaders => paused_leaders(rng, scope),
        Style::PowerLosses => power_losses(rng, scope),
        Style::Replacements => replacements(rng, scope),
        Style::CorruptTails => corrupt_tails(rng, scope),
        Style::WrongClocks => wrong_clocks(rng, scope),
        Style::GreyFailures => grey_failures(rng, scope),
        Style::AllClocks => all_clocks(rng, scope),
        Style::Splits => splits(rng, scope),
    };
    // A grey failure must be the only change while it lasts.
    if style != Style::GreyFailures && rng.chance(1, 3) {
        plan.extend(every(rng, scope, 5_000, |rng| (operation(rng, scope), 30)));
    }
    let is_excluded = |fault: &Fault| {
        scope.hosts < hosts_needed(fault) || scope.has_sole_copies && super::destroys_replica(fault)
    };
    for planned in plan.iter_mut().filter(|it| is_excluded(&it.fault)) {
        let host = vec![rng.below(scope.hosts as u64) as usize];
        planned.fault = if rng.chance(1, 2) { Fault::PowerLoss(host) } else { Fault::Kill(host) };
        planned.duration = planned.duration.min(100 * MILLI);
    }
    plan.sort_by_key(|planned| planned.at);
    plan
}

/// The fewest hosts with which a fault has an effect, and the cluster can withstand it.
fn hosts_needed(fault: &Fault) -> usize {
    match fault {
        _ if super::destroys_replica(fault) => 3,
        // It takes a majority to outvote a clock, and to elect another leader.
        Fault::WallClock(..) | Fault::Leader(_, LeaderFault::WallClock(_)) | Fault::NewLeader(..) => 3,
        Fault::Partition { .. } | Fault::PartitionPair(..) | Fault::Leader(_, LeaderFault::Partition(..)) => {
            2
        }
        Fault::OneWayLink(..)
        | Fault::SlowLinks(..)
        | Fault::BreakLinks(_)
        | Fault::Copy(_)
        | Fault::Move(..) => 2,
        _ => 1,
    }
}

/// An operator's command: a split, or a change of the placement or the timing. It never lowers the
/// replication factor below three, because other faults would then destroy data.
fn operation(rng: &mut Rng, scope: Scope) -> Fault {
    let command = match rng.below(13) {
        10.. => format!("CONFIG SET election-timeout {}", rng.pick(&[220, 300, 400]).unwrap_or(&300)),
        7..10 => return Fault::Move(split_target(rng, scope), rng.below(60) as usize),
        4..7 => format!("SIHAI SPLIT {}", split_target(rng, scope).0),
        0 => format!("CONFIG SET leader-zone {}", rng.pick(&["a", "b", "b,a", ""]).unwrap_or(&"")),
        1 => "CONFIG SET replication-factor 3".into(),
        _ => "CONFIG SET replication-factor 5".into(),
    };
    Fault::Operation(rng.below(scope.hosts as u64) as usize, command)
}

/// An initial shard, or one that an earlier split may have created.
fn split_target(rng: &mut Rng, scope: Scope) -> GroupId {
    GroupId(if rng.chance(1, 4) {
        scope.shards + 2 + rng.below(2) as u32
    } else {
        1 + rng.below(scope.shards.into()) as u32
    })
}

fn splits(rng: &mut Rng, scope: Scope) -> Vec<PlannedFault> {
    let mut plan = Vec::new();
    for PlannedFault { at, .. } in every(rng, scope, 2_500, |_| (Fault::BreakLinks(0), 30)) {
        let (parent, host) = (split_target(rng, scope), rng.below(scope.hosts as u64) as usize);
        plan.push(PlannedFault {
            at,
            duration: MILLI,
            fault: Fault::Operation(host, format!("SIHAI SPLIT {}", parent.0)),
        });
        let fault = match rng.below(8) {
            6 => Fault::Move(parent, host),
            0 | 1 => Fault::PowerLossOfReplicas(parent),
            2 | 3 => Fault::Leader(parent, leader_fault(rng)),
            4 => Fault::Leader(GroupId::META, leader_fault(rng)),
            5 => random_fault(rng, scope.hosts, scope.shards).0,
            _ => continue,
        };
        // A split takes a few rounds, whose length depends on the links and the disks.
        let delay = MILLI << rng.below(8);
        let at = at + rng.between(delay / 2, delay);
        let duration = (rng.between(30, 1_500) * MILLI).min(scope.to + SECOND - at);
        plan.push(PlannedFault { at, duration, fault });
    }
    plan
}

fn mixed(rng: &mut Rng, scope: Scope) -> Vec<PlannedFault> {
    let Scope { hosts, shards, from, to, .. } = scope;
    let mut plan = Vec::new();
    let faults = rng.between(FAULTS_MIN, FAULTS_MIN + 9);
    for _ in 0..faults {
        let (fault, longest) = random_fault(rng, hosts, shards);
        plan.push(schedule(rng, fault, longest, from, to));
    }
    // Faults that destroy a replica wait until all nodes are ready, so they may never start.
    for _ in 0..rng.below(4) {
        let host = rng.below(hosts as u64) as usize;
        let fault = match rng.below(5) {
            0 => Fault::Corrupt(host, rng.between(1, 4)),
            2 => Fault::CorruptTail(host),
            1 => Fault::CorruptWhileLeaderIsolated(group(rng, shards)),
            _ => Fault::Replace(host),
        };
        plan.push(schedule(rng, fault, 2_000, from, to));
    }
    plan
}

/// One fault about every `millis` milliseconds. `fault` returns the fault and its duration in milliseconds.
fn every(
    rng: &mut Rng,
    scope: Scope,
    millis: u64,
    mut fault: impl FnMut(&mut Rng) -> (Fault, u64),
) -> Vec<PlannedFault> {
    let mut plan = Vec::new();
    let mut at = scope.from;
    while at < scope.to {
        let (fault, duration_ms) = fault(rng);
        plan.push(PlannedFault { at, duration: (duration_ms * MILLI).min(scope.to + SECOND - at), fault });
        at += rng.between(millis / 2, millis * 3 / 2) * MILLI;
    }
    plan
}

fn falling_leaders(rng: &mut Rng, scope: Scope) -> Vec<PlannedFault> {
    let mut plan = every(rng, scope, 500, |rng| {
        let kind = match rng.below(6) {
            0..=1 => LeaderFault::PowerLoss,
            2 => LeaderFault::Kill,
            3 => LeaderFault::Pause(false),
            _ => LeaderFault::Partition(rng.chance(1, 2), false),
        };
        (Fault::Leader(group(rng, scope.shards), kind), rng.between(30, 900))
    });
    plan.extend(every(rng, scope, 1_000, |rng| {
        let host = rng.below(scope.hosts as u64) as usize;
        (Fault::SlowLinks(host, rng.between(50, 400)), rng.between(200, 2_000))
    }));
    plan
}

fn new_leaders(rng: &mut Rng, scope: Scope) -> Vec<PlannedFault> {
    let group = GroupId(1 + rng.below(scope.shards.into()) as u32);
    let mut plan = every(rng, scope, 500, |rng| {
        let kind = match rng.below(8) {
            0 => LeaderFault::PowerLoss,
            _ => LeaderFault::Partition(true, rng.chance(1, 4)),
        };
        let delay_ms = if rng.chance(1, 2) { 0 } else { rng.below(500) };
        (Fault::NewLeader(group, kind, delay_ms), rng.between(200, 1_500))
    });
    plan.extend(slow_network(rng, scope));
    // Force elections: a leader that survives its fault would otherwise be the last one.
    plan.extend(every(rng, scope, 4_000, |_| {
        (Fault::Leader(group, LeaderFault::Partition(true, false)), 1_200)
    }));
    plan
}

fn slow_network(rng: &mut Rng, scope: Scope) -> impl Iterator<Item = PlannedFault> {
    let extra = rng.between(40, 160);
    (0..scope.hosts).map(move |host| throughout(scope, Fault::SlowLinks(host, extra)))
}

fn restarts(rng: &mut Rng, scope: Scope) -> Vec<PlannedFault> {
    let mut plan = every(rng, scope, 300, |rng| {
        let fault = match rng.below(3) {
            0 => Fault::Leader(group(rng, scope.shards), LeaderFault::Kill),
            1 => Fault::Kill(vec![rng.below(scope.hosts as u64) as usize]),
            _ => Fault::Kill(some_hosts(rng, scope.hosts)),
        };
        (fault, rng.between(5, 60))
    });
    plan.extend(slow_network(rng, scope));
    plan
}

fn paused_leaders(rng: &mut Rng, scope: Scope) -> Vec<PlannedFault> {
    // With few pauses at a time, a successor is elected soon and writes while the old leader is paused.
    let millis = *rng.pick(&[700, 1_800]).unwrap_or(&700);
    let mut plan = every(rng, scope, millis, |rng| {
        let kind = LeaderFault::Pause(rng.chance(1, 3));
        (Fault::Leader(group(rng, scope.shards), kind), rng.between(100, 2_500))
    });
    // Some leaders are partitioned when they resume. They have the responses to their last messages, and
    // won't learn of their successor for a while.
    let mut partitions = Vec::new();
    for pause in &plan {
        let Fault::Leader(group, LeaderFault::Pause(_)) = pause.fault else { continue };
        if rng.chance(1, 2) {
            let at = pause.at + rng.between(2, 60) * MILLI;
            let duration = (pause.duration + rng.between(100, 600) * MILLI).min(scope.to + SECOND - at);
            partitions.push(PlannedFault {
                at,
                duration,
                fault: Fault::Leader(group, LeaderFault::Partition(true, false)),
            });
        }
    }
    plan.extend(partitions);
    // A slow network always has responses in flight.
    if rng.chance(1, 2) {
        let extra = rng.between(5, 60);
        plan.extend((0..scope.hosts).map(|host| throughout(scope, Fault::SlowLinks(host, extra))));
    }
    plan
}

fn power_losses(rng: &mut Rng, scope: Scope) -> Vec<PlannedFault> {
    let mut plan = every(rng, scope, 1_500, |rng| {
        let first = rng.below(scope.hosts as u64) as usize;
        let last = scope.hosts.min(first + rng.between(1, 6) as usize);
        let fault = match rng.below(2) {
            0 => Fault::PowerLossOfReplicas(group(rng, scope.shards)),
            _ => Fault::PowerLoss((first..last).collect()),
        };
        (fault, rng.between(20, 400))
    });
    // A slow disk has a batch in flight whenever the power fails. A fast disk has just acknowledged a batch.
    if rng.chance(1, 2) {
        plan.extend((0..scope.hosts).map(|host| throughout(scope, Fault::SlowDisk(host, 30))));
    }
    plan
}

/// A fault that lasts for the whole window.
fn throughout(scope: Scope, fault: Fault) -> PlannedFault {
    PlannedFault { at: scope.from, duration: scope.to - scope.from, fault }
}

fn replacements(rng: &mut Rng, scope: Scope) -> Vec<PlannedFault> {
    let mut plan =
        every(rng, scope, 2_500, |rng| (Fault::Replace(rng.below(scope.hosts as u64) as usize), 100));
    plan.extend(every(rng, scope, 2_000, |rng| {
        let cut = LeaderFault::Partition(true, rng.chance(1, 2));
        (Fault::Leader(group(rng, scope.shards), cut), rng.between(300, 2_000))
    }));
    plan
}

fn corrupt_tails(rng: &mut Rng, scope: Scope) -> Vec<PlannedFault> {
    let mut plan = every(rng, scope, 2_000, |rng| {
        (Fault::CorruptWhileLeaderIsolated(group(rng, scope.shards)), rng.between(500, 3_000))
    });
    plan.extend(every(rng, scope, 2_000, |rng| {
        (Fault::BreakLinks(rng.below(scope.hosts as u64) as usize), 50)
    }));
    plan
}

fn wrong_clocks(rng: &mut Rng, scope: Scope) -> Vec<PlannedFault> {
    // Keep wrong clocks rare enough that they never form a majority, which no node could detect.
    let mut plan = every(rng, scope, 4_000, |rng| {
        let kind = LeaderFault::WallClock(wall_error(rng));
        (Fault::Leader(group(rng, scope.shards), kind), rng.between(300, 2_000))
    });
    plan.extend(every(rng, scope, 1_500, |rng| {
        (Fault::Leader(group(rng, scope.shards), leader_fault(rng)), rng.between(30, 900))
    }));
    plan
}

fn grey_failures(rng: &mut Rng, scope: Scope) -> Vec<PlannedFault> {
    // The first fault starts once the cluster has formed.
    let (at, duration) = (scope.from + 3 * SECOND, DETECTION_TIME + 3 * SECOND);
    let mut plan = vec![PlannedFault { at, duration, fault: grey_fault(rng, scope.hosts) }];
    let (from, to) = (at + duration, scope.to);
    for nth in 0..FAULTS_MIN + 3 {
        let (fault, longest) = match nth % 2 {
            0 => (grey_fault(rng, scope.hosts), 4_000),
            _ => random_fault(rng, scope.hosts, scope.shards),
        };
        plan.push(schedule(rng, fault, longest, from, to));
    }
    plan
}

fn grey_fault(rng: &mut Rng, hosts: usize) -> Fault {
    let host = rng.below(hosts as u64) as usize;
    let other = (host + rng.between(1, hosts.max(2) as u64) as usize) % hosts;
    match rng.below(12) {
        0..2 => Fault::HungDisk(host),
        2..4 => Fault::Starve(host),
        4..6 => Fault::OneWayLink(host, other),
        6 => Fault::PartitionPair(host, other),
        7 => Fault::SlowReaders(host),
        8..10 => Fault::Overload(host),
        10 => Fault::Copy(host),
        _ => Fault::Pause(vec![host], false),
    }
}

fn all_clocks(rng: &mut Rng, scope: Scope) -> Vec<PlannedFault> {
    let error_ms = rng.between(60_000, 86_400_000) as i64;
    let (error_ms, duration_ms) =
        if rng.chance(2, 3) { (error_ms, rng.between(500, 4_000)) } else { (-error_ms, 14_000) };
    let fault = Fault::AllClocks(error_ms);
    // The clocks jump only after every shard has logged a time.
    let mut plan = vec![PlannedFault { at: scope.from + 3 * SECOND, duration: duration_ms * MILLI, fault }];
    // One group's leaders keep failing, while the other groups get the chance to step their time back.
    let failing = group(rng, scope.shards);
    plan.extend(every(rng, scope, 1_800, |rng| {
        let kind = if rng.chance(1, 4) { leader_fault(rng) } else { LeaderFault::Pause(false) };
        (Fault::Leader(failing, kind), rng.between(30, 400))
    }));
    plan
}

fn schedule(rng: &mut Rng, fault: Fault, longest_ms: u64, from: u64, to: u64) -> PlannedFault {
    let at = rng.between(from, to);
    // Short faults are as useful as long ones.
    let longest = if rng.chance(1, 2) { longest_ms } else { longest_ms / 6 };
    let duration = rng.between(30, longest.max(60)) * MILLI;
    PlannedFault { at, duration: duration.min(to + SECOND - at), fault }
}

/// A random fault, and its maximum duration in milliseconds.
fn random_fault(rng: &mut Rng, hosts: usize, shards: u32) -> (Fault, u64) {
    let host = rng.below(hosts as u64) as usize;
    match rng.below(54) {
        0..=3 => (Fault::PowerLoss(vec![host]), 4_000),
        4..=5 => (Fault::PowerLoss(some_hosts(rng, hosts)), 2_500),
        6 => (Fault::PowerLoss((0..hosts).collect()), 1_500),
        7..=9 => (Fault::Kill(vec![host]), 4_000),
        10 => (Fault::Kill(some_hosts(rng, hosts)), 2_500),
        11 => (Fault::ShutDown(host), 4_000),
        12..=15 => (Fault::Pause(vec![host], rng.chance(1, 3)), 5_000),
        16 => (Fault::Pause(some_hosts(rng, hosts), rng.chance(1, 3)), 3_000),
        17..=20 => (partition(rng, vec![host]), 5_000),
        21..=23 => (split(rng, hosts), 5_000),
        24..=25 => (Fault::SlowLinks(host, rng.between(5, 400)), 5_000),
        26 => (Fault::BreakLinks(host), 60),
        27..=28 => (Fault::WallClock(host, wall_error(rng)), 6_000),
        29 => (Fault::Drift(host, drift(rng)), 60),
        30..=31 => (Fault::SlowDisk(host, rng.between(3, 200)), 5_000),
        32..=34 => (Fault::HungDisk(host), 4_000),
        35..=36 => (Fault::FullDisk(host, rng.below(20_000)), 4_000),
        37..=39 => (Fault::FailedDisk(host, rng.between(1, 60)), 3_000),
        40..=41 => {
            let other = (host + rng.between(1, hosts.max(2) as u64) as usize) % hosts;
            (Fault::PartitionPair(host, other), 5_000)
        }
        _ => (Fault::Leader(group(rng, shards), leader_fault(rng)), 4_000),
    }
}

/// A random group: the meta group or a shard.
fn group(rng: &mut Rng, shards: u32) -> GroupId {
    GroupId(rng.below(u64::from(shards) + 1) as u32)
}

fn leader_fault(rng: &mut Rng) -> LeaderFault {
    match rng.below(8) {
        0..=1 => LeaderFault::PowerLoss,
        2 => LeaderFault::Kill,
        3..=4 => LeaderFault::Pause(rng.chance(1, 3)),
        5..=6 => LeaderFault::Partition(rng.chance(1, 2), rng.chance(1, 2)),
        _ => LeaderFault::HungDisk,
    }
}

fn partition(rng: &mut Rng, side: Vec<usize>) -> Fault {
    let both = rng.chance(2, 3);
    // Without `both`, the partition is asymmetric.
    Fault::Partition { side, both, breaks: rng.chance(1, 2) }
}

fn split(rng: &mut Rng, hosts: usize) -> Fault {
    let side = some_hosts(rng, hosts);
    partition(rng, side)
}

/// A random subset of at least two hosts, but not all.
fn some_hosts(rng: &mut Rng, hosts: usize) -> Vec<usize> {
    let mut all: Vec<usize> = (0..hosts).collect();
    let count = if hosts > 3 { rng.between(2, hosts as u64) as usize } else { hosts.min(2) };
    (0..count).map(|_| all.swap_remove(rng.below(all.len() as u64) as usize)).collect()
}

/// A random wall clock error in milliseconds, either within the nodes' tolerance or far beyond it.
fn wall_error(rng: &mut Rng) -> i64 {
    const DAY_MS: u64 = 86_400_000;
    let size = match rng.below(8) {
        0..4 => rng.below(400),
        4..7 => rng.between(600, DAY_MS),
        _ => rng.between(DAY_MS, 3650 * DAY_MS),
    } as i64;
    if rng.chance(1, 2) { size } else { -size }
}

fn drift(rng: &mut Rng) -> i64 {
    rng.below(2 * DRIFT_PPM_MAX as u64) as i64 - DRIFT_PPM_MAX
}

#[cfg(test)]
mod tests {
    use super::{FAULTS_MIN, Scope, Style, generate};
    use crate::faults::destroys_replica;
    use crate::world::SECOND;
    use base::Rng;

    #[test]
    fn every_plan_has_enough_faults_and_ends_in_time() {
        let scope = Scope { hosts: 5, shards: 4, has_sole_copies: false, from: 2 * SECOND, to: 25 * SECOND };
        for seed in 0..200 {
            for (name, style) in Style::ALL {
                let plan = generate(&mut Rng::new(seed), style, scope);
                let sure = plan.iter().filter(|planned| !destroys_replica(&planned.fault)).count();
                assert!(sure as u64 >= FAULTS_MIN - 1, "{name}: {sure}");
                assert!(plan.iter().all(|fault| fault.at + fault.duration <= 26 * SECOND), "{name}");
                assert_eq!(plan, generate(&mut Rng::new(seed), style, scope));
            }
        }
    }
}
