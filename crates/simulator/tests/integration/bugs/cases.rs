//! The bugs that can be injected, each with the kind of run that exposes it. Shared by the tests in `bugs.rs`
//! and the benchmark `detection_rates`.

use simulator::checkers::Violation;
use simulator::faults::Style;
use simulator::run::{Outcome, settings};
use simulator::workload::WorkloadSet;
use simulator::world::Settings;

/// The checkers of safety properties. Other violations, such as a run that is too small, don't prove a bug.
const SAFETY_CHECKERS: [&str; 21] = [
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

pub fn safety_violation(outcome: Outcome) -> Option<Violation> {
    outcome.violations.into_iter().find(|violation| SAFETY_CHECKERS.contains(&violation.checker))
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
    locks: false,
    leases: false,
    subscribers: false,
    jobs: false,
    gathers: false,
    pipelines: false,
    keyspace_jobs: false,
    backups: false,
};

/// With cross-shard account transfers.
const CROSS_SHARD: WorkloadSet = WorkloadSet { cross_shard_accounts: true, ..BASE_ONLY };

/// With cross-shard list-append transactions.
const LIST_APPEND: WorkloadSet = WorkloadSet { list_append: true, ..BASE_ONLY };

/// An injected bug, and the kind of run that is likely to expose it.
pub struct Case {
    pub style: Style,
    pub bug: fn(&mut Settings),
    /// It must be detected within this many seeds: about ten times the average needed.
    pub seeds: u64,
    /// The seed to try first: one that is known to detect it, which saves minutes.
    pub first: u64,
    pub workloads: WorkloadSet,
}

impl Case {
    /// The settings for this seed, with and without the bug.
    pub fn settings_for(&self, seed: u64) -> (Settings, Settings) {
        let mut correct =
            Settings { style: self.style, mirrors: 1, workloads: self.workloads, ..settings(seed) };
        // Few shards, so that each is hit by many faults. Each entry is replicated in its own message.
        let several = self.workloads.cross_shard_accounts
            || self.workloads.list_append
            || self.workloads.cross_shard_queues
            || self.workloads.pipelines
            || self.workloads.keyspace_jobs;
        if self.workloads.pipelines {
            correct.config.pipeline_order = node::api::PipelineOrder::Connection;
        }
        correct.config.shards = if several { 2 } else { 1 };
        correct.config.lease_reads = true;
        correct.config.append_bytes_max = 1;
        // Writes are split only if the case asks for it, and then in both runs.
        correct.config.piece_bytes = node::Config::default().piece_bytes;
        let mut buggy = correct.clone();
        (self.bug)(&mut buggy);
        correct.config.piece_bytes = buggy.config.piece_bytes;
        (buggy, correct)
    }
}

pub const UPLOADS_NOT_IN_SNAPSHOT: Case = Case {
    style: Style::Restarts,
    bug: |settings| {
        settings.config.bugs.snapshot_omits_uploads = true;
        settings.config.piece_bytes = 8;
    },
    seeds: 40,
    first: 3,
    workloads: BASE_ONLY,
};

pub const FORGOTTEN_VOTE: Case = Case {
    style: Style::Restarts,
    bug: |settings| {
        settings.config.bugs.raft.forget_vote_on_restart = true;
        settings.config.bugs.raft.skip_startup_embargo = true;
    },
    seeds: 200,
    first: 148,
    workloads: BASE_ONLY,
};

pub const COMMIT_BY_COUNTING: Case = Case {
    style: Style::NewLeaders,
    bug: |settings| settings.config.bugs.raft.commit_earlier_term_by_counting = true,
    seeds: 300,
    first: 56,
    workloads: BASE_ONLY,
};

pub const LEASE_OVER_PAUSE: Case = Case {
    style: Style::PausedLeaders,
    // If links are replaced quickly, a paused leader learns of its successor later.
    bug: |settings| {
        settings.config.bugs.raft.lease_over_pause = true;
        settings.config.link_timeout = Some(settings.config.heartbeat_interval * 2);
    },
    seeds: 200,
    first: 80,
    workloads: BASE_ONLY,
};

pub const ACKNOWLEDGED_BEFORE_FSYNC: Case = Case {
    style: Style::PowerLosses,
    bug: |settings| settings.bugs.acknowledge_before_fsync = true,
    seeds: 40,
    first: 1,
    workloads: BASE_ONLY,
};

pub const VOTED_BEFORE_FSYNC: Case = Case {
    style: Style::PowerLosses,
    bug: |settings| settings.config.bugs.raft.acknowledge_before_fsync = true,
    seeds: 40,
    first: 6,
    workloads: BASE_ONLY,
};

pub const DROPPED_ENTRY: Case = Case {
    style: Style::Mixed,
    bug: |settings| settings.config.bugs.snapshot_drops_entry = true,
    seeds: 20,
    first: 1,
    workloads: BASE_ONLY,
};

pub const FORWARDED_TWICE: Case = Case {
    style: Style::FallingLeaders,
    bug: |settings| settings.config.bugs.forward_runs_twice = true,
    seeds: 20,
    first: 1,
    workloads: BASE_ONLY,
};

pub const WIPED_KEEPS_NODE_ID: Case = Case {
    style: Style::Replacements,
    bug: |settings| settings.bugs.wiped_keeps_node_id = true,
    seeds: 60,
    first: 6,
    workloads: BASE_ONLY,
};

pub const CORRUPT_TAIL: Case = Case {
    style: Style::CorruptTails,
    bug: |settings| settings.bugs.corrupt_tail_treated_as_torn = true,
    seeds: 100,
    first: 4,
    workloads: BASE_ONLY,
};

pub const ANY_CLOCK: Case = Case {
    style: Style::WrongClocks,
    bug: |settings| settings.config.bugs.trusts_any_clock = true,
    seeds: 40,
    first: 1,
    workloads: BASE_ONLY,
};

pub const NOT_REQUEUED: Case = Case {
    style: Style::Mixed,
    bug: |settings| settings.config.bugs.skips_requeue = true,
    seeds: 20,
    first: 8,
    workloads: WorkloadSet { queues: true, ..BASE_ONLY },
};

pub const WAKEUP_RUNS_TWICE: Case = Case {
    style: Style::Mixed,
    bug: |settings| settings.config.bugs.wakeups_run_twice = true,
    seeds: 5,
    first: 1,
    workloads: WorkloadSet { queues: true, ..BASE_ONLY },
};

pub const CLAIMS_LEAK: Case = Case {
    style: Style::Mixed,
    bug: |settings| settings.config.bugs.claims_leak = true,
    seeds: 20,
    first: 2,
    workloads: WorkloadSet { queues: true, cross_shard_queues: true, ..BASE_ONLY },
};

pub const EXEC_IGNORES_WATCH: Case = Case {
    style: Style::Mixed,
    bug: |settings| settings.config.bugs.exec_ignores_watch = true,
    seeds: 5,
    first: 1,
    workloads: WorkloadSet { accounts: true, ..BASE_ONLY },
};

pub const ABORT_NOT_UNDONE: Case = Case {
    style: Style::Mixed,
    bug: |settings| settings.config.bugs.abort_skips_undo = true,
    seeds: 20,
    first: 1,
    workloads: CROSS_SHARD,
};

pub const LOCKS_IGNORED: Case = Case {
    style: Style::PausedLeaders,
    bug: |settings| settings.config.bugs.plain_commands_ignore_locks = true,
    seeds: 60,
    first: 22,
    workloads: CROSS_SHARD,
};

pub const VERSIONS_UNCHECKED: Case = Case {
    style: Style::Mixed,
    bug: |settings| settings.config.bugs.twophase.versions_unchecked = true,
    seeds: 20,
    first: 1,
    workloads: CROSS_SHARD,
};

pub const OCC_SKIPS_VALIDATION: Case = Case {
    style: Style::Mixed,
    bug: |settings| settings.config.bugs.runs_ignore_versions = true,
    seeds: 20,
    first: 1,
    workloads: WorkloadSet { queues: true, cross_shard_queues: true, ..BASE_ONLY },
};

pub const RECEIPT_IGNORED: Case = Case {
    style: Style::Mixed,
    bug: |settings| settings.config.bugs.settle_ignores_receipts = true,
    seeds: 40,
    first: 8,
    workloads: LIST_APPEND,
};

pub const STALE_REPLICA_READ: Case = Case {
    style: Style::Mixed,
    bug: |settings| settings.config.bugs.peeks_skip_validation = true,
    seeds: 40,
    first: 1,
    workloads: CROSS_SHARD,
};

pub const PHANTOM_KEY: Case = Case {
    style: Style::Mixed,
    bug: |settings| settings.config.bugs.listings_skip_validation = true,
    seeds: 40,
    first: 1,
    workloads: WorkloadSet { locks: true, ..BASE_ONLY },
};

pub const FORK_NOT_JOINED: Case = Case {
    style: Style::Mixed,
    bug: |settings| settings.config.bugs.forks_are_not_joined = true,
    seeds: 22,
    first: 9,
    workloads: LIST_APPEND,
};

pub const REJECTION_AS_ABORT: Case = Case {
    style: Style::Mixed,
    bug: |settings| settings.config.bugs.twophase.refusal_is_an_abort = true,
    seeds: 60,
    first: 1,
    workloads: CROSS_SHARD,
};

pub const COORDINATOR_ABORTS_ALONE: Case = Case {
    style: Style::Mixed,
    bug: |settings| settings.config.bugs.twophase.gateway_aborts_alone = true,
    seeds: 60,
    first: 1,
    workloads: CROSS_SHARD,
};

pub const READS_SKIP_THE_BARRIER: Case = Case {
    style: Style::Mixed,
    bug: |settings| settings.config.bugs.twophase.reads_skip_the_barrier = true,
    seeds: 60,
    first: 1,
    workloads: CROSS_SHARD,
};

/// A single-shard list read sees uncommitted elements.
pub const UNCOMMITTED_LIST_READ: Case = Case { workloads: LIST_APPEND, first: 4, ..LOCKS_IGNORED };

/// The appends of an aborted transaction stay visible.
pub const LIST_ABORT_NOT_UNDONE: Case = Case { workloads: LIST_APPEND, ..ABORT_NOT_UNDONE };

pub const RESURRECTED_DELETION: Case = Case {
    style: Style::Mixed,
    bug: |settings| settings.config.bugs.crdt.removals_leave_context = true,
    seeds: 20,
    first: 2,
    workloads: WorkloadSet { available: true, ..BASE_ONLY },
};

pub const MISSED_INVALIDATION: Case = Case {
    style: Style::Mixed,
    bug: |settings| settings.config.bugs.followers_invalidate_nothing = true,
    seeds: 20,
    first: 2,
    workloads: WorkloadSet { subscribers: true, ..BASE_ONLY },
};

pub const STALE_REPORT: Case = Case {
    style: Style::Mixed,
    bug: |settings| settings.config.bugs.gather_hides_age = true,
    seeds: 20,
    first: 1,
    workloads: WorkloadSet { gathers: true, ..BASE_ONLY },
};

pub const PIPELINE_REORDERED: Case = Case {
    style: Style::FallingLeaders,
    bug: |settings| settings.config.bugs.pipelines_skip_order = true,
    seeds: 20,
    first: 1,
    workloads: WorkloadSet { pipelines: true, ..BASE_ONLY },
};

pub const PIPELINE_CONTINUED: Case =
    Case { bug: |settings| settings.config.bugs.pipelines_ignore_failures = true, ..PIPELINE_REORDERED };

pub const CURSOR_IN_OWN_ENTRY: Case = Case {
    style: Style::FallingLeaders,
    bug: |settings| settings.config.bugs.cursor_in_own_entry = true,
    seeds: 40,
    first: 1,
    workloads: WorkloadSet { keyspace_jobs: true, ..BASE_ONLY },
};

pub const UNDECIDED_KEY_MISSED: Case =
    Case { bug: |settings| settings.config.bugs.pages_miss_undecided_keys = true, ..CURSOR_IN_OWN_ENTRY };

pub const STOP_WITHOUT_FENCES: Case = Case {
    bug: |settings| settings.config.bugs.job_stop_skips_fences = true,
    seeds: 80,
    first: 18,
    ..CURSOR_IN_OWN_ENTRY
};

pub const BARRIER_WITHOUT_PAUSE: Case = Case {
    style: Style::PausedLeaders,
    bug: |settings| settings.config.bugs.barrier_pauses_nothing = true,
    seeds: 40,
    first: 3,
    workloads: WorkloadSet { backups: true, ..CROSS_SHARD },
};

pub const ALL_PREPARED_COMMITTED: Case = Case {
    bug: |settings| settings.config.bugs.mark_commits_all_prepared = true,
    first: 1,
    ..BARRIER_WITHOUT_PAUSE
};

/// Every case, by name.
#[allow(dead_code, reason = "only the example lists the cases")]
pub const ALL: &[(&str, Case)] = &[
    ("forgotten-vote", FORGOTTEN_VOTE),
    ("commit-by-counting", COMMIT_BY_COUNTING),
    ("lease-over-pause", LEASE_OVER_PAUSE),
    ("acknowledged-before-fsync", ACKNOWLEDGED_BEFORE_FSYNC),
    ("voted-before-fsync", VOTED_BEFORE_FSYNC),
    ("dropped-entry", DROPPED_ENTRY),
    ("uploads-not-in-snapshot", UPLOADS_NOT_IN_SNAPSHOT),
    ("forwarded-twice", FORWARDED_TWICE),
    ("wiped-keeps-node-id", WIPED_KEEPS_NODE_ID),
    ("corrupt-tail", CORRUPT_TAIL),
    ("any-clock", ANY_CLOCK),
    ("not-requeued", NOT_REQUEUED),
    ("wakeup-runs-twice", WAKEUP_RUNS_TWICE),
    ("claims-leak", CLAIMS_LEAK),
    ("exec-ignores-watch", EXEC_IGNORES_WATCH),
    ("abort-not-undone", ABORT_NOT_UNDONE),
    ("locks-ignored", LOCKS_IGNORED),
    ("versions-unchecked", VERSIONS_UNCHECKED),
    ("occ-skips-validation", OCC_SKIPS_VALIDATION),
    ("rejection-as-abort", REJECTION_AS_ABORT),
    ("coordinator-aborts-alone", COORDINATOR_ABORTS_ALONE),
    ("reads-skip-the-barrier", READS_SKIP_THE_BARRIER),
    ("uncommitted-list-read", UNCOMMITTED_LIST_READ),
    ("list-abort-not-undone", LIST_ABORT_NOT_UNDONE),
    ("resurrected-deletion", RESURRECTED_DELETION),
    ("missed-invalidation", MISSED_INVALIDATION),
    ("stale-report", STALE_REPORT),
    ("pipeline-reordered", PIPELINE_REORDERED),
    ("pipeline-continued", PIPELINE_CONTINUED),
    ("cursor-in-own-entry", CURSOR_IN_OWN_ENTRY),
    ("undecided-key-missed", UNDECIDED_KEY_MISSED),
    ("stop-without-fences", STOP_WITHOUT_FENCES),
    ("barrier-without-pause", BARRIER_WITHOUT_PAUSE),
    ("all-prepared-committed", ALL_PREPARED_COMMITTED),
];
