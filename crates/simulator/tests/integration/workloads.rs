//! Each workload by itself on three hosts, through a crash and a partition of a leader. The second tier and
//! the soak combine them, under many more faults.

use base::GroupId;
use node::Node;
use node::api::PipelineOrder;
use simulator::faults::{Fault, LeaderFault, PlannedFault};
use simulator::history::History;
use simulator::run::{run_script, settings};
use simulator::workload::WorkloadSet;
use simulator::world::{Past, SECOND, Settings};

/// `count` tells from the history how much the workload has done.
fn assert_safe(workloads: WorkloadSet, count: fn(&History) -> usize) {
    let clients = usize::from(!workloads.maxmemory);
    let mut settings = Settings { hosts: 3, clients, mirrors: 1, lossy: false, workloads, ..settings(1) };
    (settings.config.shards, settings.config.pipeline_order) = (2, PipelineOrder::Connection);
    let fault = |at, shard, kind| PlannedFault {
        at: at * SECOND,
        duration: SECOND,
        fault: Fault::Leader(GroupId(shard), kind),
    };
    let plan = vec![fault(3, 1, LeaderFault::PowerLoss), fault(5, 2, LeaderFault::Partition(true, false))];
    let mut done = 0;
    let outcome = run_script::<Node>(settings, plan, |world| {
        world.run_until(7 * SECOND);
        done = count(&world.workload.history);
    });
    assert!(outcome.violations.is_empty(), "{}\n{}", outcome.violations[0], outcome.log.join("\n"));
    assert!(done > 0 && outcome.stats.faults >= 2, "{done} operations; {}", outcome.stats);
}

macro_rules! cases {
    ($($name:ident $(with $needed:ident)?: $count:expr,)+) => {
        // This doesn't compile while a workload lacks its case.
        const NONE: WorkloadSet = WorkloadSet { $($name: false),+ };
        $(
            #[test]
            fn $name() {
                assert_safe(WorkloadSet { $name: true, $($needed: true,)? ..NONE }, $count);
            }
        )+
    };
}

cases! {
    queues: |it| it.queues.calls.len(),
    cross_shard_queues with queues: |it| it.queues.calls.len(),
    accounts: |it| it.accounts.iter().flatten().count(),
    cross_shard_accounts: |it| it.cross_shard.iter().flatten().count(),
    list_append: |it| it.list_txns.len(),
    available: |it| it.available.ops.len(),
    batches with available: |it| it.available.ops.len(),
    patterns with available: |it| it.patterns.ops.len(),
    locks: |it| it.lock_holds.len(),
    leases: |it| it.leased.len(),
    subscribers: |it| it.pubsub.published.len(),
    jobs: |it| it.jobs.calls.len(),
    gathers: |it| it.gathers.len(),
    pipelines: |it| it.pipelines.sent.len(),
    keyspace_jobs: |it| it.keyspace_jobs.jobs.len(),
    backups: |it| it.backups.objects.len(),
    searches: |it| it.searches.reads.len(),
    commands: |it| it.rounds.len() - 1,
    eviction with commands: |it| it.rounds.len() - 1,
    local with commands: |it| it.rounds.len() - 1,
    exports with cross_shard_accounts: |it| it.exports.len(),
    maxmemory with commands: |it| it.rounds.len() - 1,
    attached with commands: |it| it.rounds.len() - 1,
    users: |it| it.users.exist.iter().flatten().count(),
    long_scripts: |it| it.long_scripts.values.len(),
    stale_reads: |it| it.stale_reads.len(),
    short_ttls: |it| it.short_ttl_keys.iter().map(|key| key.reads.len()).sum(),
    flushes: |it| it.flushes.remains.len(),
    swaps: |it| it.swaps.len(),
}

#[test]
fn a_former_clusters_keys_and_revisions_outlive_it() {
    for past in [Past::Restored, Past::Recovered] {
        let mut settings = Settings { hosts: 1, clients: 1, past, workloads: NONE, ..settings(1) };
        settings.config.log_start_max = 1 << 34;
        assert_eq!(run_script::<Node>(settings, Vec::new(), |world| world.run_until(SECOND)).violations, []);
    }
}
