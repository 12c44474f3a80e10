//! One run, from seed to outcome. The cluster forms and serves load while faults are injected. Then all
//! faults are healed, and the run checks recovery, final reads, convergence and the client history.

use crate::checkers::{self, Violation, convergence};
use crate::divergence;
use crate::faults::{self, Injector, PlannedFault, Scope, Style};
use crate::panics;
use crate::workload::{Workload, WorkloadSet};
use crate::world::{Bugs, Distance, MILLI, Past, Program, SECOND, Settings, World};
use base::Rng;
use catalog::balance::Thresholds;
use catalog::seeds::Seeds;
use node::api::{AdmissionLimits, Config, PipelineOrder};
use std::fmt;
use std::ops::AddAssign;

/// No fault starts before this time, so that the cluster can form.
const FAULTS_FROM: u64 = 1_500 * MILLI;
/// No fault starts after this time.
const FAULTS_TO: u64 = 25 * SECOND;
/// The minimum duration of the load.
const LOAD: u64 = 28 * SECOND;
/// The minimum length of a run, in simulated seconds.
const SECONDS_MIN: u64 = 30;
/// The minimum number of commands in a run.
const COMMANDS_MIN: u64 = 500;
/// The minimum number of faults in a run.
const FAULTS_MIN: usize = 8;
/// The time allowed after healing until all nodes are ready and every client has succeeded again.
const RECOVERY_MAX: u64 = 20 * SECOND;
/// The time allowed for commands that were sent before recovery to complete.
const DRAIN: u64 = 2 * SECOND;
/// The duration of the load on the healthy cluster, during which checkers excuse no loss or error.
const HEALTHY_LOAD: u64 = 4 * SECOND;
/// The time allowed for the final reads.
const READS_MAX: u64 = 20 * SECOND;
/// The time allowed for the replicas of an idle Raft group to converge.
const CONVERGENCE_MAX: u64 = 10 * SECOND;
/// The time allowed for the replicas of available databases to converge once writes have stopped.
const AGREEMENT_MAX: u64 = 10 * SECOND;
/// The time within which a leader reports that its shard's time is ahead.
const STEADY: u64 = 4 * SECOND;
/// The time allowed for the balancer to stop after the load. `BALANCED` is how long it must then rest.
const BALANCE_MAX: u64 = 40 * SECOND;
const BALANCED: u64 = 4 * SECOND;
/// How long the leaders must stay unchanged. It exceeds the pause between two transfers of a leadership.
const LEADERS_REST: u64 = 4 * SECOND;
/// The most changes of one group's leader after a fault. The group elects a leader, moves the leadership to
/// the primary, and may have to move it away again.
const LEADER_CHANGES_MAX: usize = 4;
/// The time allowed for a continuous backup to catch up.
const BACKUP_MAX: u64 = 20 * SECOND;

/// The result of a run.
#[derive(Clone, Debug)]
pub struct Outcome {
    /// The hash of all node inputs and effects.
    pub trace: u64,
    /// The violations detected.
    pub violations: Vec<Violation>,
    /// The last faults and node log lines.
    pub log: Vec<String>,
    /// The size of the run.
    pub stats: Stats,
}

/// The size of a run.
#[derive(Clone, Copy, Debug, Default)]
pub struct Stats {
    /// Virtual seconds.
    pub seconds: u64,
    /// Commands sent.
    pub commands: u64,
    /// Commands that were executed and answered.
    pub answered: u64,
    /// Commands that were rejected.
    pub rejected: u64,
    /// Commands with an unknown outcome.
    pub unknown: u64,
    /// Completed SCAN and KEYS iterations.
    pub scans: usize,
    /// Faults injected.
    pub faults: usize,
    /// Event loop turns of all nodes.
    pub turns: u64,
    /// Distinct replica states compared.
    pub compared: usize,
    /// Probes and health verdicts checked.
    pub verdicts: u64,
}

impl AddAssign for Stats {
    fn add_assign(&mut self, other: Self) {
        self.seconds += other.seconds;
        self.commands += other.commands;
        self.answered += other.answered;
        self.rejected += other.rejected;
        self.unknown += other.unknown;
        self.scans += other.scans;
        self.faults += other.faults;
        self.turns += other.turns;
        self.compared += other.compared;
        self.verdicts += other.verdicts;
    }
}

impl fmt::Display for Stats {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} virtual seconds, {} commands, {} checked replies, {} rejections, {} unknown outcomes, {} scans, \
             {} faults, {} turns, {} states compared, {} verdicts checked",
            self.seconds,
            self.commands,
            self.answered,
            self.rejected,
            self.unknown,
            self.scans,
            self.faults,
            self.turns,
            self.compared,
            self.verdicts
        )
    }
}

/// Derives a run's settings from its seed.
pub fn settings(seed: u64) -> Settings {
    let mut rng = Rng::new(seed ^ 0x0005_e771_4e65);
    let config = Config {
        shards: rng.between(2, 5) as u32,
        log_bytes_max: rng.between(3, 12) << 10,
        log_segments_max: 1,
        log_grows_with_data: false,
        log_cache_bytes: rng.between(1, 8) << 10,
        append_bytes_max: *rng.pick(&[1, 300, 4_000, 1 << 20]).unwrap_or(&1),
        // Small enough that most transactions and some plain commands are split.
        piece_bytes: if seed % 4 == 3 { 8 << (seed / 4 % 3) } else { Config::default().piece_bytes },
        snapshot_chunk_bytes: 1 << 10,
        local_read_bytes_min: if seed.is_multiple_of(3) { u64::MAX } else { 0 },
        // Small, so that commands travel to short lists, and short scripts move to a worker.
        round_trip_bytes: if seed % 4 < 2 { 16 } else { 64 << 10 },
        inline_instructions_max: if seed % 5 == 2 { 700 } else { 1_000_000 },
        // Small, so that all operations run on forks, or all operations on collections.
        inline_work_bytes_max: match seed % 11 {
            9 => 48,
            10 => 0,
            _ => Config::default().inline_work_bytes_max,
        },
        lease_reads: rng.chance(2, 6),
        pipeline_order: match rng.chance(1, 5) {
            true if seed.is_multiple_of(2) => PipelineOrder::Strict,
            true => PipelineOrder::Shard,
            false => PipelineOrder::Connection,
        },
        // Short, or no incarnation would be retired before the run ends.
        delta_lifetime_max: base::Duration::from_secs(1 + seed % 5),
        handover_time_max: base::Duration::from_secs(10),
        // Small enough that an outage of the store leaves a gap in the log.
        backup_backlog_bytes: if seed % 3 == 1 { 24 << 10 } else { Config::default().backup_backlog_bytes },
        // Short, or a run would end before an idle cluster's next mark is stored.
        backup_idle_interval: base::Duration::from_secs(5),
        version: "simulated",
        seeds: Seeds { leader_placement: Some("spread"), ..Seeds::default() },
        ..Config::default()
    };
    Settings {
        seed,
        hosts: 5,
        zones: "",
        past: Past::None,
        distance: Distance::NONE,
        disk_slowness: 1,
        turn_period: 1,
        has_still_clocks: seed % 13 > 2,
        engines: if seed % 7 == 5 { [(3, 0), (4, seed as usize % 2)].into() } else { [].into() },
        clients: rng.between(6, 10) as usize,
        workloads: workloads(seed, config.pipeline_order),
        mirrors: if rng.chance(1, 4) { 2 } else { 1 },
        lossy: rng.chance(1, 4),
        config,
        segment_bytes: 16 << 10,
        style: Style::any(&mut rng),
        inspects: false,
        bugs: Bugs::default(),
        verbose: false,
        slow_value_tasks_percent: 1,
        traced_client: None,
    }
}

/// Lets the balancer split and move the small shards of a short run.
pub fn with_balancer(mut settings: Settings) -> Settings {
    let seconds = base::Duration::from_secs;
    settings.config.seeds.splits = true;
    settings.config.balance = Thresholds {
        base_bytes: 512,
        base_rate: 20,
        spread_bytes: 512,
        new_host_delay: seconds(1),
        rest: seconds(2),
        ..Thresholds::default()
    };
    settings
}

/// Adapts the settings to what their style of faults needs.
pub fn for_style(mut settings: Settings) -> Settings {
    match settings.style {
        // The admission limits are scaled to the high cost of a command under a simulated overload.
        Style::GreyFailures => settings.config.admission = AdmissionLimits { min: 16, idle: 32, max: 256 },
        // The checkers of these workloads rely on a majority of correct clocks.
        Style::AllClocks => {
            settings.workloads = WorkloadSet { leases: false, backups: false, ..settings.workloads }
        }
        _ => {}
    }
    settings
}

/// Derives the optional workloads from the seed, independently of the other random settings.
fn workloads(seed: u64, order: PipelineOrder) -> WorkloadSet {
    let mut rng = Rng::new(seed ^ 0x7a27_5000);
    WorkloadSet {
        queues: rng.chance(1, 2),
        accounts: rng.chance(1, 2),
        cross_shard_accounts: rng.chance(1, 2),
        list_append: rng.chance(1, 2),
        cross_shard_queues: rng.chance(1, 2),
        locks: rng.chance(1, 3),
        available: rng.chance(1, 2),
        leases: rng.chance(1, 3),
        subscribers: rng.chance(1, 2),
        batches: rng.chance(1, 2),
        jobs: rng.chance(1, 4),
        gathers: rng.chance(1, 2),
        pipelines: rng.chance(1, 2) && order != PipelineOrder::Shard,
        keyspace_jobs: rng.chance(1, 3),
        backups: rng.chance(1, 3),
        patterns: rng.chance(1, 2),
        searches: rng.chance(1, 3),
        swaps: rng.chance(1, 2),
        ..WorkloadSet::default()
    }
}

/// The fault plan for these settings.
pub fn plan(settings: &Settings) -> Vec<PlannedFault> {
    let (hosts, shards) = (settings.hosts, settings.config.shards);
    let scope =
        Scope { hosts, shards, has_sole_copies: settings.workloads.local, from: FAULTS_FROM, to: FAULTS_TO };
    let rng = &mut Rng::new(settings.seed ^ 0xfa17);
    [faults::generate(rng, settings.style, scope), settings.past.plan(settings, rng)].concat()
}

/// Runs the given settings with the fault plan derived from them.
pub fn run_world<P: Program>(settings: Settings) -> Outcome {
    let plan = plan(&settings);
    run_plan::<P>(for_style(settings), plan)
}

/// Runs the given settings with the given fault plan.
pub fn run_plan<P: Program>(settings: Settings, plan: Vec<PlannedFault>) -> Outcome {
    run_phases(World::<P>::new(settings, Injector::new(plan)), |world| {
        world.run_until(LOAD);
        if !world.violations().is_empty() {
            return;
        }
        heal_and_check(world);
        world.run_until(SECONDS_MIN * SECOND);
        if world.violations().is_empty() {
            check_run_size(world);
        }
    })
}

/// Like [`run_plan`], but the load lasts for as long as `script` advances the world, and the script may start
/// more faults. No minimum of time or faults is demanded.
pub fn run_script<P: Program>(
    settings: Settings,
    plan: Vec<PlannedFault>,
    script: impl FnOnce(&mut World<P>),
) -> Outcome {
    run_phases(World::new(settings, Injector::new(plan)), |world| {
        script(world);
        if world.violations().is_empty() {
            heal_and_check(world);
        }
    })
}

/// Runs `script` on a world without faults, and checks the history.
pub(crate) fn run_to_end<P: Program>(settings: Settings, script: impl FnOnce(&mut World<P>)) -> Outcome {
    run_phases(World::new(settings, Injector::default()), script)
}

fn run_phases<P: Program>(mut world: World<P>, phases: impl FnOnce(&mut World<P>)) -> Outcome {
    if let Err(message) = panics::catch(|| phases(&mut world)) {
        world.report(Violation::new("invariant", message));
    }
    let mut violations = world.violations();
    if violations.is_empty() {
        violations = checkers::check_history(&world.workload.history);
    }
    let history = &world.workload.history;
    let stats = Stats {
        seconds: world.now() / SECOND,
        commands: history.commands,
        answered: history.answered,
        rejected: history.rejected,
        unknown: history.unknown,
        scans: history.scans.len(),
        faults: world.faults(),
        turns: world.turns,
        compared: world.compared(),
        verdicts: world.verdicts(),
    };
    Outcome { trace: world.trace(), violations, log: world.log_lines().map(str::to_string).collect(), stats }
}

fn heal_and_check<P: Program>(world: &mut World<P>) {
    world.heal();
    let healed = world.now();
    check_recovery(world);
    check_time_is_right(world);
    while world.workload.history.commands < COMMANDS_MIN
        && world.violations().is_empty()
        && world.now() < 2 * LOAD
    {
        world.run_until(world.now() + SECOND);
    }
    // Let commands from before the recovery complete first.
    world.run_until(world.now() + DRAIN);
    let now = world.now();
    if P::HAS_ALL_COMMANDS {
        world.workload.set_healthy(now);
    }
    world.run_until(now + HEALTHY_LOAD);
    check_final_reads(world);
    check_backup_catches_up(world, healed);
    check_balancer_stops(world);
    check_convergence(world);
    if world.settings().inspects {
        check_leaders_rest(world);
    }
    for check in [World::check_former_keys, World::finish_replication] {
        if world.violations().is_empty() {
            check(world).unwrap_or_else(|violation| world.report(violation));
        }
    }
    // This check is skipped under `maxmemory`, because a full node would refuse its value.
    let budget = world.settings().config.budget_bytes.filter(|_| !world.settings().workloads.maxmemory);
    if let Some(bytes) = budget.filter(|_| world.violations().is_empty()) {
        world
            .check_stalled_readers(bytes)
            .unwrap_or_else(|text| world.report(Violation::new("memory", text)));
    }
    if world.settings().inspects && world.settings().hosts >= 3 && world.violations().is_empty() {
        check_destructively(world);
    }
}

/// Runs at most one of the checks that leave the cluster unfit for the others.
fn check_destructively<P: Program>(world: &mut World<P>) {
    let Settings { seed, hosts, workloads, lossy, ref engines, .. } = *world.settings();
    // A backup could copy the tampered value from the victim, and a full node would refuse that value.
    if workloads.backups || workloads.maxmemory {
        return;
    }
    let policies = catalog::memory::EvictionPolicy::ALL;
    match seed % 12 {
        0 | 3 | 6 | 9 => divergence::check(world, (seed / 3) as usize % hosts),
        _ if lossy || !engines.is_empty() => {}
        1 | 7 => crate::tolerance::check(world),
        2 | 8 => crate::capacity::check(world, Some(policies[seed as usize / 6 % (policies.len() - 1)].name)),
        4 => crate::capacity::check(world, None),
        _ => {}
    }
}

/// Checks that the placement comes to rest.
fn check_balancer_stops<P: Program>(world: &mut World<P>) {
    if world.settings().config.seeds.splits && !world.wait_for_placement(BALANCE_MAX, BALANCED) {
        world.report(Violation::new("balance", "the balancer keeps moving the shards of an idle cluster"));
    }
}

/// Checks that the leaderships stop moving, under whatever fault lasts.
pub fn check_leaders_rest<P: Program>(world: &mut World<P>) {
    let before = world.leader_changes();
    let mut changed = (before.values().sum::<usize>(), world.now());
    let rests = world.wait(BALANCE_MAX, SECOND / 4, |world| {
        let count = world.leader_changes().values().sum();
        changed = if count == changed.0 { changed } else { (count, world.now()) };
        world.now() >= changed.1 + LEADERS_REST
    });
    for (group, count) in world.leader_changes() {
        let changes = count - before.get(&group).unwrap_or(&0);
        if changes > LEADER_CHANGES_MAX {
            let text = format!("the leader of {group} has changed {changes} times without a new fault");
            return world.report(Violation::new("leaders", text));
        }
    }
    if !rests {
        world.report(Violation::new("leaders", "the leaders keep changing without a new fault"));
    }
}

/// Checks that no shard's time stays ahead after all clocks were wrong.
fn check_time_is_right<P: Program>(world: &mut World<P>) {
    if world.workload.history.wrong_clocks.is_none() {
        return;
    }
    let mut right_since = world.now();
    let is_right = wait(world, RECOVERY_MAX + STEADY, |world| {
        let statuses = (0..world.host_count()).filter_map(|host| world.status_of(host));
        if statuses
            .flat_map(|it| it.nodes)
            .flat_map(|node| node.faults)
            .any(|it| it.name() == "shard_time_ahead")
        {
            right_since = world.now();
        }
        world.now() >= right_since.max(world.workload.history.elected_at) + STEADY
    });
    if !is_right {
        world.report(Violation::new("progress", "a shard's time stays ahead of the clocks"));
    }
}

fn wait<P: Program>(world: &mut World<P>, at_most: u64, done: impl FnMut(&mut World<P>) -> bool) -> bool {
    world.wait(at_most, 50 * MILLI, done)
}

/// Checks that every node becomes ready and every client succeeds after healing.
pub(crate) fn check_recovery<P: Program>(world: &mut World<P>) {
    let healed = world.now();
    let recovered = wait(world, RECOVERY_MAX, |world| {
        world.not_ready().is_empty()
            && world.workload.history.old_version.is_none()
            && !world.is_restoring()
            && world.workload.without_success_since(healed).is_empty()
    });
    if !recovered {
        let reasons = world.not_ready().join("; ");
        let clients: Vec<String> = world
            .workload
            .without_success_since(healed)
            .into_iter()
            .map(|client| world.workload.describe(client))
            .collect();
        let text = format!(
            "{} s after all faults: not ready: [{reasons}]; clients without success: {clients:?}",
            RECOVERY_MAX / SECOND
        );
        world.log_groups();
        world.report(Violation::new("progress", text));
    }
}

/// Stops the load, and checks that all final reads succeed.
pub(crate) fn check_final_reads<P: Program>(world: &mut World<P>) {
    world.with_workload(|workload, _, _| workload.stop());
    let idle = wait(world, READS_MAX, |world| world.workload.is_idle());
    check_available_convergence(world);
    world.with_workload(Workload::start_final_reads);
    if !idle || !wait(world, READS_MAX, |world| world.workload.final_reads_done() && !world.awaits_export()) {
        world.report(Violation::new("progress", "the final reads did not complete after healing"));
    }
}

/// Checks that the replicas of available databases converge once writes have stopped, and keep little
/// metadata.
fn check_available_convergence<P: Program>(world: &mut World<P>) {
    if !wait(world, AGREEMENT_MAX, |world| convergence::differences(&world.available_digests()).is_empty()) {
        let differences = convergence::differences(&world.available_digests()).join("; ");
        let text = format!("replicas of available databases don't converge after healing: {differences}");
        world.report(Violation::new("available", text));
    }
    let (replicas, incarnations) = (world.available_digests(), world.incarnations);
    if let Some((_, replica)) = replicas.first() {
        let (metadata, stats) = (convergence::metadata_elements(replica), replica.stats);
        world.log(|| {
            format!("after {incarnations} incarnations, {metadata} metadata elements are kept: {stats:?}")
        });
    }
    let no_loss = world.workload.history.available.losses.is_empty();
    if let Some(text) =
        replicas.iter().find_map(|replica| convergence::excess_metadata(replica, incarnations, no_loss))
    {
        world.report(Violation::new("available", text));
    }
}

/// Checks that a continuous backup can restore a moment after healing.
fn check_backup_catches_up<P: Program>(world: &mut World<P>, healed: u64) {
    if !wait(world, BACKUP_MAX, |world| world.is_backed_up_since(healed)) {
        world.report(Violation::new("progress", "the continuous backup doesn't catch up after healing"));
    }
}

/// Checks that the replicas of every group converge once the cluster is idle.
fn check_convergence<P: Program>(world: &mut World<P>) {
    world.with_workload(|workload, _, _| workload.stop());
    if !wait(world, CONVERGENCE_MAX, |world| world.unconverged().is_empty()) {
        let text = format!(
            "the replicas of a healed, idle cluster don't converge: {}",
            world.unconverged().join("; ")
        );
        world.log_groups();
        world.report(Violation::new("progress", text));
    }
    world.compare_replicas();
}

fn check_run_size<P: Program>(world: &mut World<P>) {
    let (commands, faults) = (world.workload.history.commands, world.faults());
    if commands < COMMANDS_MIN || faults < FAULTS_MIN {
        let text = format!("only {commands} commands and {faults} faults: the run proves too little");
        world.report(Violation::new("size", text));
    }
}
