//! The bugs that can be injected, each with the kind of run that exposes it. Shared by the tests in `bugs.rs`
//! and the benchmark `detection_rates`.

use super::scripts;
use Faults::{Random, Scripted, WholePlan};
use node::Node;
use simulator::checkers::Violation;
use simulator::faults::{Fault, Style};
use simulator::run::{Outcome, for_style, plan, run_script, run_world, settings};
use simulator::workload::WorkloadSet;
use simulator::world::{SECOND, Settings, World};

/// The checkers of safety properties. Other violations, such as a late reply, don't prove a bug.
const SAFETY_CHECKERS: [&str; 43] = [
    "stale reads",
    "starvation",
    "attached",
    "past",
    "commands",
    "exports",
    "users",
    "removal",
    "swaps",
    "searches",
    "leaders",
    "limiter",
    "sessions",
    "cart",
    "presence",
    "bitmap",
    "ownership",
    "split copies",
    "status",
    "overload",
    "copies",
    "comparison",
    "backups",
    "keyspace jobs",
    "pipelines",
    "gathers",
    "available",
    "pubsub",
    "serializability",
    "elections",
    "logs",
    "replicas",
    "linearizability",
    "counter",
    "exactly once",
    "durability",
    "expiry",
    "scan",
    "queues",
    "jobs",
    "transactions",
    "locks",
    "invariant",
];

pub fn is_unsafe(violation: &Violation) -> bool {
    SAFETY_CHECKERS.contains(&violation.checker)
}

/// No optional workloads. The base workload detects most bugs.
pub const BASE_ONLY: WorkloadSet = WorkloadSet {
    queues: false,
    accounts: false,
    cross_shard_accounts: false,
    list_append: false,
    cross_shard_queues: false,
    available: false,
    batches: false,
    patterns: false,
    locks: false,
    leases: false,
    subscribers: false,
    jobs: false,
    gathers: false,
    pipelines: false,
    keyspace_jobs: false,
    backups: false,
    searches: false,
    swaps: false,
    commands: false,
    eviction: false,
    maxmemory: false,
    local: false,
    exports: false,
    attached: false,
    users: false,
    long_scripts: false,
    stale_reads: false,
    short_ttls: false,
    flushes: false,
};

/// With cross-shard account transfers.
const CROSS_SHARD: WorkloadSet = WorkloadSet { cross_shard_accounts: true, ..BASE_ONLY };

/// With cross-shard list-append transactions.
const LIST_APPEND: WorkloadSet = WorkloadSet { list_append: true, ..BASE_ONLY };

/// How long the faults of a random plan go on. A planted bug needs less than an unknown one.
const RANDOM_FAULTS_UNTIL: u64 = 10 * SECOND;

/// An injected bug, and the kind of run that exposes it.
pub struct Case {
    pub faults: Faults,
    /// Injects the bug. Any other setting that it changes also holds in the run without the bug.
    pub bug: fn(&mut Settings),
    pub workloads: WorkloadSet,
}

/// The faults of a case.
pub enum Faults {
    /// The beginning of the seed's own plan.
    Random(Style),
    /// All of it.
    WholePlan(Style),
    /// One of `scripts`, for a bug that random plans seldom expose.
    Scripted(fn(&mut World<Node>)),
}

impl Case {
    pub fn run_with_bug(&self, seed: u64) -> Outcome {
        self.run(self.settings_for(seed))
    }

    pub fn run_without_bug(&self, seed: u64) -> Outcome {
        let mut settings = self.settings_for(seed);
        (settings.bugs, settings.config.bugs) = Default::default();
        self.run(settings)
    }

    fn run(&self, settings: Settings) -> Outcome {
        match self.faults {
            Random(style) => {
                let settings = Settings { style, ..settings };
                let plan = plan(&settings);
                run_script::<Node>(settings, plan, |world| world.run_until(RANDOM_FAULTS_UNTIL))
            }
            WholePlan(style) => run_world::<Node>(Settings { style, ..settings }),
            Scripted(script) => run_script(settings, Vec::new(), |world| {
                world.run_until(scripts::START);
                script(world);
            }),
        }
    }

    fn settings_for(&self, seed: u64) -> Settings {
        let mut settings = Settings { mirrors: 1, workloads: self.workloads, ..settings(seed) };
        if matches!(self.faults, Scripted(_)) {
            // Every host has a replica of every group, and only the script loses messages.
            settings = Settings { hosts: 3, engines: [].into(), lossy: false, ..settings };
        }
        // Few shards, so that each is hit by many faults. Each entry is replicated in its own message.
        let several = self.workloads.cross_shard_accounts
            || self.workloads.list_append
            || self.workloads.cross_shard_queues
            || self.workloads.pipelines
            || self.workloads.searches
            || self.workloads.keyspace_jobs;
        if self.workloads.pipelines || self.workloads.commands {
            settings.config.pipeline_order = node::api::PipelineOrder::Connection;
        }
        settings.config.shards = if several { 2 } else { 1 };
        settings.config.lease_reads = true;
        settings.config.append_bytes_max = 1;
        // Writes are split only if the case asks for it.
        settings.config.piece_bytes = node::Config::default().piece_bytes;
        (self.bug)(&mut settings);
        settings
    }
}

/// Gives the hosts a value cache that drops every value at once.
fn value_bugs(settings: &mut Settings) -> &mut keyspace::cold::Bugs {
    settings.config.value_cache =
        Some(node::api::ValueCache { value_bytes_min: 1, ..node::api::ValueCache::of(0) });
    &mut settings.config.bugs.values
}

pub const STALE_LOAD_INSTALLED: Case = Case {
    faults: Random(Style::Restarts),
    // The key must be written and spilled again during a load.
    bug: |it| {
        it.slow_value_tasks_percent = 30;
        value_bugs(it).installs_stale_load = true;
    },
    workloads: BASE_ONLY,
};

pub const STALE_SPILL_KEPT: Case = Case {
    faults: Random(Style::Restarts),
    bug: |it| value_bugs(it).keeps_stale_spill = true,
    workloads: BASE_ONLY,
};

pub const UPLOADS_NOT_IN_SNAPSHOT: Case = Case {
    faults: Random(Style::Restarts),
    bug: |settings| {
        settings.config.bugs.snapshot_omits_uploads = true;
        settings.config.piece_bytes = 8;
    },
    workloads: BASE_ONLY,
};

pub const UNLIMITED_ADMISSION: Case = Case {
    faults: Scripted(scripts::overload),
    bug: |settings| {
        *settings = for_style(Settings { style: Style::GreyFailures, ..settings.clone() });
        settings.config.bugs.admits_everything = true;
    },
    workloads: CROSS_SHARD,
};

pub const WRITE_REPLY_DROPPED: Case = Case {
    faults: Scripted(scripts::read_slowly),
    bug: |settings| {
        // Some hosts lack replicas.
        (settings.hosts, settings.config.budget_bytes) = (5, Some(1_600));
        settings.config.pipeline_order = node::api::PipelineOrder::Shard;
        settings.config.bugs.drops_replies_of_writes = true;
    },
    workloads: BASE_ONLY,
};

pub const RESERVATION_SKIPPED: Case = Case {
    faults: Random(Style::Mixed),
    bug: |settings| {
        (settings.config.budget_bytes, settings.config.bugs.skips_reservation) = (Some(16_000), true);
    },
    workloads: BASE_ONLY,
};

pub const DISK_STALL_OVERLOOKED: Case = Case {
    faults: Scripted(|world| scripts::outlast_detection(world, Fault::HungDisk(0))),
    bug: |settings| (settings.inspects, settings.config.bugs.overlooks_disk_stall) = (true, true),
    workloads: BASE_ONLY,
};

pub const PRIMARY_HEALTH_IGNORED: Case = Case {
    faults: Scripted(scripts::trouble_the_primary),
    bug: |settings| {
        settings.config.seeds.leader_placement = None;
        settings.config.bugs.primary_ignores_health = true;
    },
    workloads: BASE_ONLY,
};

pub const ONE_PHASE_AT_PRIMARY: Case = Case {
    faults: Scripted(scripts::isolate_the_primary_for_an_election_timeout),
    bug: |settings| {
        settings.config.seeds.leader_placement = None;
        settings.config.shards = 5;
        settings.config.bugs.one_phase_at_any_leader = true;
    },
    workloads: WorkloadSet { batches: true, list_append: true, ..BASE_ONLY },
};

pub const HELD_BATCH_OVERTAKEN: Case = Case {
    faults: Random(Style::FallingLeaders),
    bug: |settings| {
        settings.config.pipeline_order = node::api::PipelineOrder::Shard;
        settings.config.bugs.read_overtakes_held_batch = true;
    },
    workloads: BASE_ONLY,
};

pub const ONE_WAY_LINK_OVERLOOKED: Case = Case {
    faults: Scripted(scripts::drop_the_leaders_frames_to_a_follower),
    bug: |settings| (settings.inspects, settings.config.bugs.overlooks_one_way_links) = (true, true),
    workloads: BASE_ONLY,
};

pub const COPY_ACCEPTED: Case = Case {
    faults: Scripted(scripts::start_a_copy),
    bug: |settings| settings.config.bugs.challenge_ignores_traffic = true,
    workloads: BASE_ONLY,
};

pub const DIVERGENCE_OVERLOOKED: Case = Case {
    faults: Scripted(|_| {}),
    bug: |settings| (settings.inspects, settings.config.bugs.compares_one_replica) = (true, true),
    workloads: BASE_ONLY,
};

pub const STEP_BACK_WITHOUT_JUMP: Case = Case {
    faults: Scripted(|world| scripts::outlast_detection(world, Fault::AllClocks(-3_600_000))),
    bug: |settings| settings.config.bugs.steps_back_without_jump = true,
    workloads: BASE_ONLY,
};

pub const FORGOTTEN_VOTE: Case = Case {
    faults: Scripted(scripts::restart_a_voter_between_two_candidates),
    bug: |settings| {
        settings.config.bugs.raft.forget_vote_on_restart = true;
        settings.config.bugs.raft.skip_startup_embargo = true;
    },
    workloads: BASE_ONLY,
};

pub const COMMIT_BY_COUNTING: Case = Case {
    faults: Scripted(scripts::figure_8),
    bug: |settings| settings.config.bugs.raft.commit_earlier_term_by_counting = true,
    workloads: BASE_ONLY,
};

pub const LEASE_OVER_PAUSE: Case = Case {
    faults: Scripted(scripts::read_from_a_leader_after_its_pause),
    // If links are replaced quickly, a paused leader learns of its successor later.
    bug: |settings| {
        settings.config.bugs.raft.lease_over_pause = true;
        settings.config.link_timeout = Some(settings.config.heartbeat_interval * 2);
    },
    workloads: BASE_ONLY,
};

/// Turns leases off, and lets the clocks of paused hosts stand still.
fn without_clocks(settings: &mut Settings) -> &mut Settings {
    (settings.config.lease_reads, settings.has_still_clocks) = (false, true);
    settings.config.link_timeout = Some(settings.config.heartbeat_interval * 2);
    settings
}

pub const LEASE_ALWAYS_TRUSTED: Case = Case {
    bug: |settings| without_clocks(settings).config.bugs.reads.always_trusts_lease = true,
    ..LEASE_OVER_PAUSE
};

pub const ANY_FOLLOWER_CONFIRMS: Case = Case {
    faults: Scripted(scripts::pause_the_leader_of_five_beside_one_follower),
    bug: |settings| {
        settings.hosts = 5;
        without_clocks(settings).config.bugs.raft.any_follower_confirms = true;
    },
    workloads: BASE_ONLY,
};

pub const WINDOWS_NOT_VALIDATED: Case = Case {
    bug: |settings| without_clocks(settings).config.bugs.twophase.windows_not_compared = true,
    workloads: LIST_APPEND,
    faults: Scripted(scripts::pause_the_leader_with_replies_in_flight),
};

pub const READS_OF_SHARDS_RACE: Case = Case {
    faults: Scripted(scripts::slow_down_one_leader),
    bug: |settings| settings.config.bugs.reads.shards_race = true,
    workloads: WorkloadSet { pipelines: true, ..BASE_ONLY },
};

pub const FLUSH_MARKS_IGNORED: Case = Case {
    faults: Scripted(scripts::kill_the_gateways_of_flushes),
    bug: |settings| (settings.config.shards, settings.config.bugs.flush_marks_are_ignored) = (2, true),
    workloads: WorkloadSet { flushes: true, ..BASE_ONLY },
};

pub const TIMEOUT_LOWERED_AT_ONCE: Case = Case {
    faults: Scripted(scripts::lower_the_timeout_behind_a_leaders_back),
    bug: |settings| settings.config.bugs.lowers_timeout_at_once = true,
    workloads: BASE_ONLY,
};

pub const ACKNOWLEDGED_BEFORE_FSYNC: Case = Case {
    faults: Random(Style::PowerLosses),
    bug: |settings| settings.bugs.acknowledge_before_fsync = true,
    workloads: BASE_ONLY,
};

pub const VOTED_BEFORE_FSYNC: Case = Case {
    faults: Scripted(scripts::cut_the_power_of_slow_disks),
    bug: |settings| settings.config.bugs.raft.acknowledge_before_fsync = true,
    workloads: BASE_ONLY,
};

pub const DROPPED_ENTRY: Case = Case {
    faults: Random(Style::Mixed),
    bug: |settings| settings.config.bugs.snapshot_drops_entry = true,
    workloads: BASE_ONLY,
};

pub const FORWARDED_TWICE: Case = Case {
    faults: Random(Style::FallingLeaders),
    bug: |settings| settings.config.bugs.forward_runs_twice = true,
    workloads: BASE_ONLY,
};

/// A `DEL` that is executed twice releases the next holder's lock, or finds none.
pub const LOCK_RELEASED_TWICE: Case = Case {
    faults: WholePlan(Style::FallingLeaders),
    workloads: WorkloadSet { locks: true, ..BASE_ONLY },
    ..FORWARDED_TWICE
};

pub const WIPED_KEEPS_NODE_ID: Case = Case {
    faults: WholePlan(Style::Replacements),
    bug: |settings| settings.bugs.wiped_keeps_node_id = true,
    workloads: BASE_ONLY,
};

pub const CORRUPT_TAIL: Case = Case {
    faults: WholePlan(Style::CorruptTails),
    bug: |settings| settings.bugs.corrupt_tail_treated_as_torn = true,
    workloads: BASE_ONLY,
};

pub const STALE_MIRROR: Case = Case {
    faults: Scripted(scripts::fail_the_mirrors_in_turn),
    bug: |settings| (settings.hosts, settings.mirrors, settings.bugs.trusts_any_mirror) = (1, 2, true),
    workloads: BASE_ONLY,
};

pub const LAST_COPY_DISCARDED: Case = Case {
    faults: Scripted(scripts::corrupt_each_disk_in_turn),
    bug: |settings| settings.config.bugs.discards_damaged_local_group = true,
    workloads: WorkloadSet { available: true, ..BASE_ONLY },
};

pub const ANY_CLOCK: Case = Case {
    faults: Random(Style::WrongClocks),
    bug: |settings| settings.config.bugs.trusts_any_clock = true,
    workloads: BASE_ONLY,
};

pub const SERVED_AHEAD_OF_CLOCK: Case = Case {
    faults: Scripted(scripts::pass_the_leadership_around),
    bug: |settings| {
        settings.config.bugs.serves_ahead_of_clock = true;
        // From the next version on, a transfer releases the time bound, and leaves nothing to wait for.
        settings.config.cluster_version_max = 26;
    },
    workloads: WorkloadSet { short_ttls: true, ..BASE_ONLY },
};

pub const LOCAL_TIME_OF_MAJORITY: Case = Case {
    faults: Scripted(scripts::set_most_clocks_ahead),
    bug: |settings| settings.config.bugs.local_databases_follow_majority = true,
    workloads: WorkloadSet { commands: true, local: true, ..BASE_ONLY },
};

pub const NOT_REQUEUED: Case = Case {
    faults: Scripted(scripts::no_faults),
    bug: |settings| settings.config.bugs.skips_requeue = true,
    workloads: WorkloadSet { queues: true, ..BASE_ONLY },
};

pub const ABANDONED_POP: Case = Case {
    faults: Scripted(scripts::outlast_the_request_timeout),
    bug: |settings| {
        settings.config.bugs.twophase.persistent_gives_up = true;
        (settings.clients, settings.config.shards) = (1, 4);
    },
    workloads: WorkloadSet { jobs: true, ..BASE_ONLY },
};

pub const WAKEUP_RUNS_TWICE: Case = Case {
    faults: Random(Style::Mixed),
    bug: |settings| settings.config.bugs.wakeups_run_twice = true,
    workloads: WorkloadSet { queues: true, ..BASE_ONLY },
};

pub const CLAIMS_LEAK: Case = Case {
    faults: Random(Style::Mixed),
    bug: |settings| settings.config.bugs.claims_leak = true,
    workloads: WorkloadSet { queues: true, cross_shard_queues: true, ..BASE_ONLY },
};

pub const PROBE_NOT_SENT: Case = Case {
    faults: Scripted(scripts::isolate_each_host_for_long),
    bug: |settings| settings.config.bugs.waits.probe_trusts_own_replica = true,
    workloads: WorkloadSet { queues: true, ..BASE_ONLY },
};

pub const ONLY_EARLY_WAKEUPS: Case = Case {
    faults: Scripted(scripts::no_faults),
    bug: |settings| (settings.hosts, settings.config.bugs.waits.early_wakeup_is_final) = (1, true),
    workloads: WorkloadSet { queues: true, cross_shard_queues: true, ..BASE_ONLY },
};

pub const EMPTY_POP_PASSED: Case = Case {
    bug: |settings| {
        settings.config.bugs.waits.run_passes_empty_pop = true;
        settings.config.pipeline_order = node::api::PipelineOrder::Connection;
    },
    ..NOT_REQUEUED
};

pub const EXEC_IGNORES_WATCH: Case = Case {
    faults: Random(Style::Mixed),
    bug: |settings| settings.config.bugs.exec_ignores_watch = true,
    workloads: WorkloadSet { accounts: true, ..BASE_ONLY },
};

pub const ABORT_NOT_UNDONE: Case = Case {
    faults: Random(Style::Mixed),
    bug: |settings| settings.config.bugs.abort_skips_undo = true,
    workloads: CROSS_SHARD,
};

pub const OVERDRAFT_NOT_UNDONE: Case = Case {
    faults: Random(Style::Mixed),
    bug: |settings| {
        (settings.lossy, settings.config.starves_entries) = (true, true);
        settings.config.pipeline_order = node::api::PipelineOrder::Connection;
        settings.config.bugs.overdraft_skips_undo = true;
    },
    workloads: LIST_APPEND,
};

pub const REHEARSAL_SKIPPED: Case = Case {
    faults: Random(Style::Mixed),
    bug: |settings| {
        (settings.lossy, settings.config.starves_entries) = (true, true);
        settings.config.pipeline_order = node::api::PipelineOrder::Connection;
        settings.config.bugs.transactions_skip_rehearsal = true;
    },
    workloads: WorkloadSet { available: true, batches: true, ..BASE_ONLY },
};

pub const LOCKS_IGNORED: Case = Case {
    faults: Scripted(scripts::kill_coordinators_amid_prepares),
    bug: |settings| settings.config.bugs.plain_commands_ignore_locks = true,
    workloads: CROSS_SHARD,
};

pub const VERSIONS_UNCHECKED: Case = Case {
    faults: Random(Style::Mixed),
    bug: |settings| settings.config.bugs.twophase.versions_unchecked = true,
    workloads: CROSS_SHARD,
};

pub const OCC_SKIPS_VALIDATION: Case = Case {
    faults: Random(Style::Mixed),
    bug: |settings| settings.config.bugs.runs_ignore_versions = true,
    workloads: WorkloadSet { queues: true, cross_shard_queues: true, ..BASE_ONLY },
};

pub const RECEIPT_IGNORED: Case = Case {
    faults: Scripted(scripts::break_slow_links),
    bug: |settings| settings.config.bugs.settle_ignores_receipts = true,
    workloads: LIST_APPEND,
};

pub const STALE_REPLICA_READ: Case = Case {
    faults: Random(Style::Mixed),
    bug: |settings| settings.config.bugs.peeks_skip_validation = true,
    workloads: CROSS_SHARD,
};

pub const PHANTOM_KEY: Case = Case {
    faults: Random(Style::Mixed),
    bug: |settings| settings.config.bugs.listings_skip_validation = true,
    workloads: WorkloadSet { locks: true, ..BASE_ONLY },
};

pub const FORK_NOT_JOINED: Case = Case {
    faults: Random(Style::Mixed),
    bug: |settings| {
        settings.config.bugs.forks_are_not_joined = true;
        settings.config.inline_work_bytes_max = 48;
    },
    workloads: LIST_APPEND,
};

pub const REJECTION_AS_ABORT: Case = Case {
    faults: Random(Style::Mixed),
    bug: |settings| settings.config.bugs.twophase.refusal_is_an_abort = true,
    workloads: CROSS_SHARD,
};

pub const COORDINATOR_ABORTS_ALONE: Case = Case {
    faults: Random(Style::Mixed),
    bug: |settings| settings.config.bugs.twophase.gateway_aborts_alone = true,
    workloads: CROSS_SHARD,
};

pub const READS_SKIP_THE_BARRIER: Case = Case {
    faults: Random(Style::Mixed),
    bug: |settings| settings.config.bugs.twophase.reads_skip_the_barrier = true,
    workloads: CROSS_SHARD,
};

pub const REFUSED_READ_KEEPS_RESULTS: Case = Case {
    faults: Scripted(scripts::read_slowly),
    bug: |settings| {
        settings.config.budget_bytes = Some(32);
        settings.config.bugs.twophase.refused_read_keeps_results = true;
    },
    workloads: CROSS_SHARD,
};

/// A single-shard list read sees uncommitted elements.
pub const UNCOMMITTED_LIST_READ: Case = Case { workloads: LIST_APPEND, ..LOCKS_IGNORED };

/// The appends of an aborted transaction stay visible.
pub const LIST_ABORT_NOT_UNDONE: Case = Case { workloads: LIST_APPEND, ..ABORT_NOT_UNDONE };

pub const RESURRECTED_DELETION: Case = Case {
    faults: Scripted(scripts::partition_each_host),
    bug: |settings| settings.config.bugs.crdt.removals_leave_context = true,
    workloads: WorkloadSet { available: true, ..BASE_ONLY },
};

pub const MISSED_INVALIDATION: Case = Case {
    faults: Random(Style::Mixed),
    bug: |settings| settings.config.bugs.followers_invalidate_nothing = true,
    workloads: WorkloadSet { subscribers: true, ..BASE_ONLY },
};

pub const GAP_UNREPORTED: Case = Case {
    faults: Scripted(scripts::kill_isolated_publishers),
    bug: |settings| settings.config.bugs.subscribers_outlive_gaps = true,
    workloads: WorkloadSet { subscribers: true, ..BASE_ONLY },
};

pub const MESSAGE_SKIPPED: Case = Case {
    faults: Random(Style::Mixed),
    bug: |settings| settings.config.bugs.skips_missing_messages = true,
    workloads: WorkloadSet { subscribers: true, ..BASE_ONLY },
};

pub const EVENTS_OF_FORMER_LEADER: Case = Case {
    faults: Scripted(scripts::drop_the_replies_to_leaders),
    bug: |settings| settings.config.bugs.former_leader_drops_events = true,
    workloads: WorkloadSet { subscribers: true, ..BASE_ONLY },
};

pub const STALE_REPORT: Case = Case {
    faults: Random(Style::Mixed),
    bug: |settings| settings.config.bugs.gather_hides_age = true,
    workloads: WorkloadSet { gathers: true, ..BASE_ONLY },
};

pub const PIPELINE_REORDERED: Case = Case {
    faults: Random(Style::FallingLeaders),
    bug: |settings| settings.config.bugs.pipelines_skip_order = true,
    workloads: WorkloadSet { pipelines: true, ..BASE_ONLY },
};

pub const PIPELINE_CONTINUED: Case =
    Case { bug: |settings| settings.config.bugs.pipelines_ignore_failures = true, ..PIPELINE_REORDERED };

pub const FIELD_REVIVED: Case =
    Case { bug: |settings| settings.config.bugs.commits_ignore_field_expiry = true, ..LOCKS_NOT_RENEWED };

pub const LOCKS_NOT_RENEWED: Case = Case {
    faults: Random(Style::FallingLeaders),
    bug: |settings| settings.config.bugs.locks_are_not_renewed = true,
    workloads: WorkloadSet { long_scripts: true, ..BASE_ONLY },
};

pub const PENDING_WRITE_SKIPPED: Case = Case {
    faults: Scripted(scripts::slow_all_disks),
    bug: |settings| settings.config.bugs.pending_state_skips_writes = true,
    workloads: WorkloadSet { long_scripts: true, ..BASE_ONLY },
};

pub const READ_PASSES_OWN_WRITE: Case = Case {
    faults: Random(Style::FallingLeaders),
    bug: |settings| {
        settings.config.bugs.reads_pass_own_writes = true;
        settings.config.pipeline_order = node::api::PipelineOrder::Shard;
    },
    workloads: BASE_ONLY,
};

pub const OLD_MAPPING_ACCEPTED: Case = Case {
    faults: Random(Style::Mixed),
    bug: |settings| settings.config.bugs.shards_accept_old_mappings = true,
    workloads: WorkloadSet { swaps: true, ..BASE_ONLY },
};

pub const EXEC_REORDERED: Case =
    Case { bug: |settings| settings.config.bugs.exec_ignores_order = true, ..OLD_MAPPING_ACCEPTED };

pub const SWAP_WITHOUT_RECEIPT: Case = Case {
    faults: Scripted(scripts::pause_the_gateways_of_bound_swaps),
    bug: |settings| settings.config.bugs.swap_ignores_receipt = true,
    ..OLD_MAPPING_ACCEPTED
};

pub const MARK_BEFORE_SWAP: Case = Case {
    bug: |settings| settings.config.bugs.mark_ignores_swap = true,
    workloads: WorkloadSet { swaps: true, backups: true, ..BASE_ONLY },
    ..SWAP_WITHOUT_RECEIPT
};

pub const HANDOVER_SKIPPED: Case = Case {
    faults: Scripted(scripts::remove_an_isolated_node),
    bug: |settings| settings.config.bugs.removal_skips_handover = true,
    workloads: WorkloadSet { available: true, ..BASE_ONLY },
};

pub const REMOVAL_FORGOTTEN: Case =
    Case { bug: |settings| settings.config.bugs.removal_notice_is_sent_once = true, ..HANDOVER_SKIPPED };

pub const MISSING_KEY_UNWATCHED: Case =
    Case { bug: |settings| settings.config.bugs.watch_skips_missing_keys = true, ..OLD_MAPPING_ACCEPTED };

pub const INDEX_TAKEN_FOR_REVISION: Case = Case {
    faults: Scripted(scripts::pause_the_leader_at_each_burst),
    bug: |settings| settings.config.bugs.fetch_ignores_revision_base = true,
    ..OLD_MAPPING_ACCEPTED
};

pub const SEARCH_WITHOUT_CUT: Case = Case {
    faults: Random(Style::Mixed),
    bug: |settings| settings.config.bugs.search_skips_cut = true,
    workloads: WorkloadSet { searches: true, ..BASE_ONLY },
};

pub const LEADER_WITHOUT_INDEX: Case = Case {
    faults: Scripted(|world| {
        let leader = world.leader_of(base::GroupId(1)).map_or(0, |(host, _)| host);
        world.check_rollout(&[leader], (leader + 1) % 3);
    }),
    bug: |settings| {
        slow_down_builds(settings);
        settings.config.bugs.leadership_ignores_indexes = true;
    },
    workloads: BASE_ONLY,
};

pub const PIN_OF_FORMER_LEADER_IGNORED: Case = Case {
    bug: |settings| {
        slow_down_builds(settings);
        settings.config.seeds.leader_placement = None;
        // A pin's reply then waits for a round between zones, during which the leader may change.
        (settings.zones, settings.config.lease_reads) = ("abc", false);
        settings.config.bugs.only_leader_is_asked_for_pin = true;
    },
    ..LEADER_WITHOUT_INDEX
};

fn slow_down_builds(settings: &mut Settings) {
    settings.config.inline_work_bytes_max = 50;
    (settings.distance, settings.clients) = (simulator::world::Distance::ZONES, 2);
    (settings.config.append_bytes_max, settings.config.log_grows_with_data) = (1 << 20, true);
}

pub const SEARCH_OF_PREPARED_WRITES: Case = Case {
    bug: |settings| {
        // One node must lead all shards. Between regions, a transaction stays prepared for long.
        (settings.config.seeds.leader_placement, settings.config.append_bytes_max) = (None, 1 << 20);
        (settings.zones, settings.distance) = ("abcabca", simulator::world::Distance::REGIONS);
        settings.config.bugs.search_ignores_prepared = true;
    },
    ..SEARCH_WITHOUT_CUT
};

pub const ABORTED_WRITE_INDEXED: Case =
    Case { bug: |settings| settings.config.bugs.index_misses_aborts = true, ..SEARCH_WITHOUT_CUT };

pub const SPLIT_INDEX_UNFILTERED: Case = Case {
    faults: Random(Style::Splits),
    bug: |settings| settings.config.bugs.split_index_unfiltered = true,
    ..SEARCH_WITHOUT_CUT
};

pub const TTL_FORGOTTEN_AT_EXPIRY: Case = Case {
    faults: Scripted(scripts::isolate_each_host_for_long),
    bug: |settings| settings.config.bugs.crdt.expiry_deletes_at_once = true,
    workloads: WorkloadSet { available: true, patterns: true, ..BASE_ONLY },
};

pub const EXPIRE_REWRITES_DATA: Case = Case {
    bug: |settings| settings.config.bugs.crdt.ttl_changes_rewrite_data = true,
    ..TTL_FORGOTTEN_AT_EXPIRY
};

pub const HEXPIRE_REWRITES_DATA: Case = Case {
    bug: |settings| settings.config.bugs.crdt.field_ttls_rewrite_data = true,
    ..TTL_FORGOTTEN_AT_EXPIRY
};

pub const LATE_WRITE_EXPIRED: Case =
    Case { bug: |settings| settings.config.bugs.crdt.late_writes_expire = true, ..TTL_FORGOTTEN_AT_EXPIRY };

pub const BITMAP_AS_ONE_VALUE: Case = Case {
    bug: |settings| settings.config.bugs.crdt.bitmaps_are_one_value = true,
    ..TTL_FORGOTTEN_AT_EXPIRY
};

pub const COPY_OUTLIVES_ORIGINAL: Case = Case {
    faults: Scripted(scripts::set_most_clocks_ahead),
    bug: |settings| settings.config.bugs.crdt.copies_outlive_originals = true,
    ..TTL_FORGOTTEN_AT_EXPIRY
};

pub const MOVED_KEY_SERVED: Case = Case {
    faults: Random(Style::Splits),
    bug: |settings| settings.config.bugs.parent_ignores_range = true,
    workloads: CROSS_SHARD,
};

pub const PARENT_COMPACTED_EARLY: Case = Case {
    bug: |settings| settings.config.bugs.parent_compacts_early = true,
    workloads: BASE_ONLY,
    ..MOVED_KEY_SERVED
};

pub const SPLIT_WHILE_PREPARED: Case = Case {
    faults: Scripted(scripts::split_amid_abandoned_prepares),
    bug: |settings| {
        settings.config.bugs.split_ignores_prepared = true;
        settings.config.seeds.leader_placement = Some("spread");
    },
    workloads: CROSS_SHARD,
};

pub const SPLIT_BEFORE_DISK: Case = Case {
    faults: Scripted(scripts::split_on_slow_disks),
    bug: |settings| settings.config.bugs.split_skips_disk = true,
    workloads: CROSS_SHARD,
};

pub const MARK_DURING_SPLIT: Case = Case {
    faults: Scripted(scripts::split_before_marks),
    bug: |settings| settings.config.bugs.mark_ignores_split = true,
    workloads: WorkloadSet { backups: true, ..CROSS_SHARD },
};

pub const JOB_RESTARTED_BY_SPLIT: Case = Case {
    bug: |settings| settings.config.bugs.child_restarts_jobs = true,
    workloads: WorkloadSet { keyspace_jobs: true, ..BASE_ONLY },
    ..MOVED_KEY_SERVED
};

pub const CURSOR_IN_OWN_ENTRY: Case = Case {
    faults: Random(Style::FallingLeaders),
    bug: |settings| settings.config.bugs.cursor_in_own_entry = true,
    workloads: WorkloadSet { keyspace_jobs: true, ..BASE_ONLY },
};

pub const UNDECIDED_KEY_MISSED: Case =
    Case { bug: |settings| settings.config.bugs.pages_miss_undecided_keys = true, ..CURSOR_IN_OWN_ENTRY };

pub const STOP_WITHOUT_FENCES: Case = Case {
    faults: Scripted(scripts::separate_shard_leaders_from_the_catalog),
    bug: |settings| settings.config.bugs.job_stop_skips_fences = true,
    ..CURSOR_IN_OWN_ENTRY
};

pub const BARRIER_WITHOUT_PAUSE: Case = Case {
    faults: Random(Style::PausedLeaders),
    bug: |settings| settings.config.bugs.barrier_pauses_nothing = true,
    workloads: WorkloadSet { backups: true, ..CROSS_SHARD },
};

pub const ALL_PREPARED_COMMITTED: Case =
    Case { bug: |settings| settings.config.bugs.mark_commits_all_prepared = true, ..BARRIER_WITHOUT_PAUSE };

pub const COMMAND_ON_STALE_VALUE: Case = Case {
    faults: Random(Style::Mixed),
    bug: |settings| settings.config.bugs.runs_ignore_versions = true,
    workloads: WorkloadSet { commands: true, ..BASE_ONLY },
};

pub const EXPIRY_WITHIN_TRANSACTION: Case = Case {
    faults: Scripted(scripts::delay_one_host),
    bug: |settings| (settings.config.shards, settings.config.bugs.expiry_ignores_readers) = (3, true),
    workloads: WorkloadSet { commands: true, ..BASE_ONLY },
};

pub const USER_NOT_DELETED: Case = Case {
    faults: Random(Style::Restarts),
    bug: |settings| settings.config.bugs.deluser_replies_early = true,
    workloads: WorkloadSet { users: true, ..BASE_ONLY },
};

pub const STALE_EXPORT: Case = Case {
    faults: Random(Style::Mixed),
    bug: |settings| settings.config.bugs.export_reuses_snapshot = true,
    workloads: WorkloadSet { exports: true, ..BASE_ONLY },
};

pub const BACKLOG_NOT_STREAMED: Case = Case {
    faults: Scripted(scripts::restart_all_on_slow_disks),
    bug: |settings| settings.config.bugs.stream_drops_backlog = true,
    workloads: WorkloadSet { attached: true, ..BASE_ONLY },
};

pub const ABSENCE_NOT_STREAMED: Case = Case {
    faults: Scripted(scripts::delay_the_followers),
    bug: |settings| settings.config.bugs.stream_pauses_without_followers = true,
    workloads: WorkloadSet { attached: true, ..BASE_ONLY },
};

pub const SENT_REQUEST_JOINED: Case = Case {
    faults: Scripted(scripts::delay_the_followers),
    bug: |settings| {
        settings.config.seeds.leader_placement = None;
        settings.config.bugs.reads.joins_sent_request = true;
    },
    workloads: BASE_ONLY,
};

pub const FOLLOWER_IGNORES_LOCKS: Case = Case {
    faults: Scripted(scripts::kill_coordinators_amid_prepares),
    bug: |settings| {
        settings.config.seeds.leader_placement = None;
        settings.config.bugs.reads.ignores_locks = true;
    },
    workloads: CROSS_SHARD,
};

pub const GRANT_AGED_FROM_ARRIVAL: Case = Case {
    faults: Scripted(scripts::delay_the_followers),
    bug: |settings| {
        settings.config.seeds.leader_placement = None;
        settings.config.bugs.reads.age_from_arrival = true;
    },
    workloads: WorkloadSet { stale_reads: true, ..BASE_ONLY },
};

pub const OWN_WRITE_MISSED: Case = Case {
    faults: Scripted(scripts::no_faults),
    bug: |settings| {
        settings.config.seeds.leader_placement = None;
        settings.config.bugs.reads.stale_ignores_replies = true;
    },
    workloads: WorkloadSet { stale_reads: true, ..BASE_ONLY },
};

/// Every case, by name.
#[allow(dead_code, reason = "only the benchmark lists the cases")]
pub const ALL: &[(&str, Case)] = &[
    ("uploads-not-in-snapshot", UPLOADS_NOT_IN_SNAPSHOT),
    ("forgotten-vote", FORGOTTEN_VOTE),
    ("commit-by-counting", COMMIT_BY_COUNTING),
    ("lease-over-pause", LEASE_OVER_PAUSE),
    ("lease-always-trusted", LEASE_ALWAYS_TRUSTED),
    ("any-follower-confirms", ANY_FOLLOWER_CONFIRMS),
    ("windows-not-validated", WINDOWS_NOT_VALIDATED),
    ("reads-of-shards-race", READS_OF_SHARDS_RACE),
    ("flush-marks-ignored", FLUSH_MARKS_IGNORED),
    ("acknowledged-before-fsync", ACKNOWLEDGED_BEFORE_FSYNC),
    ("voted-before-fsync", VOTED_BEFORE_FSYNC),
    ("dropped-entry", DROPPED_ENTRY),
    ("forwarded-twice", FORWARDED_TWICE),
    ("lock-released-twice", LOCK_RELEASED_TWICE),
    ("wiped-keeps-node-id", WIPED_KEEPS_NODE_ID),
    ("corrupt-tail", CORRUPT_TAIL),
    ("stale-mirror", STALE_MIRROR),
    ("last-copy-discarded", LAST_COPY_DISCARDED),
    ("any-clock", ANY_CLOCK),
    ("served-ahead-of-clock", SERVED_AHEAD_OF_CLOCK),
    ("local-time-of-majority", LOCAL_TIME_OF_MAJORITY),
    ("not-requeued", NOT_REQUEUED),
    ("abandoned-pop", ABANDONED_POP),
    ("wakeup-runs-twice", WAKEUP_RUNS_TWICE),
    ("claims-leak", CLAIMS_LEAK),
    ("probe-not-sent", PROBE_NOT_SENT),
    ("only-early-wakeups", ONLY_EARLY_WAKEUPS),
    ("empty-pop-passed", EMPTY_POP_PASSED),
    ("exec-ignores-watch", EXEC_IGNORES_WATCH),
    ("abort-not-undone", ABORT_NOT_UNDONE),
    ("locks-ignored", LOCKS_IGNORED),
    ("versions-unchecked", VERSIONS_UNCHECKED),
    ("occ-skips-validation", OCC_SKIPS_VALIDATION),
    ("receipt-ignored", RECEIPT_IGNORED),
    ("stale-replica-read", STALE_REPLICA_READ),
    ("phantom-key", PHANTOM_KEY),
    ("fork-not-joined", FORK_NOT_JOINED),
    ("rejection-as-abort", REJECTION_AS_ABORT),
    ("coordinator-aborts-alone", COORDINATOR_ABORTS_ALONE),
    ("reads-skip-the-barrier", READS_SKIP_THE_BARRIER),
    ("uncommitted-list-read", UNCOMMITTED_LIST_READ),
    ("list-abort-not-undone", LIST_ABORT_NOT_UNDONE),
    ("resurrected-deletion", RESURRECTED_DELETION),
    ("missed-invalidation", MISSED_INVALIDATION),
    ("gap-unreported", GAP_UNREPORTED),
    ("message-skipped", MESSAGE_SKIPPED),
    ("events-of-former-leader", EVENTS_OF_FORMER_LEADER),
    ("stale-report", STALE_REPORT),
    ("pipeline-reordered", PIPELINE_REORDERED),
    ("pipeline-continued", PIPELINE_CONTINUED),
    ("field-revived", FIELD_REVIVED),
    ("locks-not-renewed", LOCKS_NOT_RENEWED),
    ("pending-write-skipped", PENDING_WRITE_SKIPPED),
    ("read-passes-own-write", READ_PASSES_OWN_WRITE),
    ("cursor-in-own-entry", CURSOR_IN_OWN_ENTRY),
    ("ttl-forgotten-at-expiry", TTL_FORGOTTEN_AT_EXPIRY),
    ("expire-rewrites-data", EXPIRE_REWRITES_DATA),
    ("hexpire-rewrites-data", HEXPIRE_REWRITES_DATA),
    ("late-write-expired", LATE_WRITE_EXPIRED),
    ("bitmap-as-one-value", BITMAP_AS_ONE_VALUE),
    ("copy-outlives-original", COPY_OUTLIVES_ORIGINAL),
    ("moved-key-served", MOVED_KEY_SERVED),
    ("parent-compacted-early", PARENT_COMPACTED_EARLY),
    ("split-while-prepared", SPLIT_WHILE_PREPARED),
    ("split-before-disk", SPLIT_BEFORE_DISK),
    ("mark-during-split", MARK_DURING_SPLIT),
    ("job-restarted-by-split", JOB_RESTARTED_BY_SPLIT),
    ("undecided-key-missed", UNDECIDED_KEY_MISSED),
    ("stop-without-fences", STOP_WITHOUT_FENCES),
    ("barrier-without-pause", BARRIER_WITHOUT_PAUSE),
    ("all-prepared-committed", ALL_PREPARED_COMMITTED),
    ("unlimited-admission", UNLIMITED_ADMISSION),
    ("write-reply-dropped", WRITE_REPLY_DROPPED),
    ("disk-stall-overlooked", DISK_STALL_OVERLOOKED),
    ("one-way-link-overlooked", ONE_WAY_LINK_OVERLOOKED),
    ("primary-health-ignored", PRIMARY_HEALTH_IGNORED),
    ("one-phase-at-primary", ONE_PHASE_AT_PRIMARY),
    ("held-batch-overtaken", HELD_BATCH_OVERTAKEN),
    ("old-mapping-accepted", OLD_MAPPING_ACCEPTED),
    ("swap-without-receipt", SWAP_WITHOUT_RECEIPT),
    ("mark-before-swap", MARK_BEFORE_SWAP),
    ("handover-skipped", HANDOVER_SKIPPED),
    ("removal-forgotten", REMOVAL_FORGOTTEN),
    ("exec-reordered", EXEC_REORDERED),
    ("missing-key-unwatched", MISSING_KEY_UNWATCHED),
    ("index-taken-for-revision", INDEX_TAKEN_FOR_REVISION),
    ("command-on-stale-value", COMMAND_ON_STALE_VALUE),
    ("expiry-within-transaction", EXPIRY_WITHIN_TRANSACTION),
    ("user-not-deleted", USER_NOT_DELETED),
    ("stale-export", STALE_EXPORT),
    ("backlog-not-streamed", BACKLOG_NOT_STREAMED),
    ("sent-request-joined", SENT_REQUEST_JOINED),
    ("follower-ignores-locks", FOLLOWER_IGNORES_LOCKS),
    ("grant-aged-from-arrival", GRANT_AGED_FROM_ARRIVAL),
    ("own-write-missed", OWN_WRITE_MISSED),
    ("stale-load-installed", STALE_LOAD_INSTALLED),
    ("stale-spill-kept", STALE_SPILL_KEPT),
    ("copy-accepted", COPY_ACCEPTED),
    ("divergence-overlooked", DIVERGENCE_OVERLOOKED),
    ("step-back-without-jump", STEP_BACK_WITHOUT_JUMP),
];
