//! Named fault scenarios. Most are fixed plans that reproduce a failure of another database, with logs so
//! short that snapshots are taken constantly. All checkers run, and the cluster must recover after healing.
//! `bugs.rs` proves that the checkers can fail.

mod backups;
mod capacity;
mod formation;
mod recovery;

use base::GroupId;
use node::Node;
use simulator::checkers::{Violation, convergence, jobs};
use simulator::faults::{Fault, Injector, LeaderFault, PlannedFault};
use simulator::run::{Outcome, run_plan, settings};
use simulator::workload::WorkloadSet;
use simulator::world::{MILLI, SECOND, Settings, World};

const SHARD: GroupId = GroupId(1);
/// The cluster has formed by this time.
const START_MS: u64 = 2_000;
/// Each scenario repeats `ROUNDS` times in a run, once every `ROUND_MS`.
const ROUNDS: u64 = 8;
const ROUND_MS: u64 = 2_800;

/// One shard, so that every fault hits it. Links are ordered and reliable, like TCP.
fn world(seed: u64) -> Settings {
    let mut settings = Settings { mirrors: 1, lossy: false, ..settings(seed) };
    settings.config.shards = 1;
    settings.config.lease_reads = true;
    settings.config.log_bytes_max = 3 << 10;
    settings.config.piece_bytes = node::Config::default().piece_bytes;
    settings
}

/// A fault that starts `at` milliseconds into its round and lasts `duration` milliseconds.
fn fault(at: u64, duration: u64, fault: Fault) -> PlannedFault {
    PlannedFault { at: at * MILLI, duration: duration * MILLI, fault }
}

fn leader(kind: LeaderFault) -> Fault {
    Fault::Leader(SHARD, kind)
}

/// A plan that repeats `round`, which is passed the round number.
fn repeated(round: impl Fn(usize) -> Vec<PlannedFault>) -> Vec<PlannedFault> {
    let begins = |number: u64| (START_MS + number * ROUND_MS) * MILLI;
    let moved =
        |number: u64, planned: PlannedFault| PlannedFault { at: planned.at + begins(number), ..planned };
    (0..ROUNDS)
        .flat_map(|number| round(number as usize).into_iter().map(move |one| moved(number, one)))
        .collect()
}

/// Asserts that the runs have no violation, and enough commands and faults to be meaningful.
fn assert_safe(worlds: impl IntoIterator<Item = Settings>, plan: &[PlannedFault]) {
    for settings in worlds {
        let seed = settings.seed;
        let Outcome { violations, log, stats, .. } = run_plan::<Node>(settings, plan.to_vec());
        assert!(violations.is_empty(), "seed {seed}: {}\n{}", violations[0], log.join("\n"));
        assert!(stats.answered > 300, "seed {seed}: {stats}");
        assert!(stats.faults as u64 >= ROUNDS, "seed {seed}: {stats}");
    }
}

/// RedisRaft, before its first release: any failover lost the data.
#[test]
#[ignore = "second tier"]
fn successive_leader_failures_lose_nothing() {
    let plan = repeated(|number| {
        let failure = if number % 2 == 0 { LeaderFault::PowerLoss } else { LeaderFault::Kill };
        vec![fault(0, 300, leader(failure)), fault(900, 1_200, leader(failure))]
    });
    assert_safe([1, 2].map(world), &plan);
}

/// RedisRaft: split brain under a combination of pauses, crashes, partitions and membership changes.
#[test]
#[ignore = "second tier"]
fn no_split_brain_under_pauses_crashes_partitions_and_membership_changes() {
    let plan = repeated(|number| {
        vec![
            fault(0, 100, Fault::Replace(number % 5)),
            fault(60, 900, leader(LeaderFault::Pause(number % 2 == 0))),
            fault(120, 700, Fault::Partition { side: vec![(number + 1) % 5], both: true, breaks: false }),
            fault(500, 300, leader(LeaderFault::PowerLoss)),
            fault(900, 500, Fault::Kill(vec![(number + 2) % 5])),
        ]
    });
    assert_safe([1, 2].map(world), &plan);
}

/// RedisRaft: reads were empty after all nodes had been restarted.
#[test]
#[ignore = "second tier"]
fn reads_are_not_empty_after_a_full_restart() {
    let all = || (0..5).collect();
    let plan = repeated(|number| {
        let ends = if number % 2 == 0 { Fault::Kill(all()) } else { Fault::PowerLoss(all()) };
        vec![fault(0, 200, ends)]
    });
    assert_safe([1, 2].map(world), &plan);
}

/// RedisRaft: a command sent through a follower was applied repeatedly.
#[test]
#[ignore = "second tier"]
fn forwarding_over_breaking_links_applies_once() {
    let plan = repeated(|number| {
        let host = number % 5;
        vec![
            fault(0, 50, Fault::BreakLinks(host)),
            fault(100, 50, Fault::BreakLinks((host + 1) % 5)),
            fault(200, 400, leader(LeaderFault::Partition(false, true))),
            fault(1_200, 300, leader(LeaderFault::Kill)),
        ]
    });
    assert_safe([1, 2].map(world), &plan);
}

/// Aerospike: a write that was reported as failed had succeeded. A rejected write must not be present at the
/// end.
#[test]
#[ignore = "second tier"]
fn rejected_writes_never_apply() {
    let plan = repeated(|number| {
        let silent = match number % 3 {
            0 => LeaderFault::Partition(false, false),
            1 => LeaderFault::HungDisk,
            _ => LeaderFault::Partition(true, true),
        };
        vec![
            fault(0, 1_500, leader(silent)),
            fault(
                200,
                1_200,
                Fault::Partition { side: vec![number % 5, (number + 1) % 5], both: true, breaks: false },
            ),
        ]
    });
    assert_safe([1, 2].map(world), &plan);
}

/// Aerospike: a node that was paused beyond its lease continued as if no time had passed. Here the leader is
/// also partitioned when it resumes, so it can't learn of its successor.
#[test]
#[ignore = "second tier"]
fn leader_paused_beyond_its_lease_serves_no_stale_read() {
    let plan = repeated(|number| {
        let between = number % 2 == 1;
        vec![
            fault(0, 1_400, leader(LeaderFault::Pause(between))),
            fault(4 + 3 * number as u64, 1_900, leader(LeaderFault::Partition(true, false))),
        ]
    });
    assert_safe([1, 2].map(world), &plan);
}

/// NATS 2.12: one corrupt disk in a minority lost acknowledged writes. Here a disk is corrupted while its
/// node lags, and the other nodes fail one by one.
#[test]
#[ignore = "second tier"]
fn one_corrupt_disk_loses_no_acknowledged_write() {
    let plan = repeated(|number| {
        let host = number % 5;
        let corruption = if number % 2 == 0 { Fault::Corrupt(host, 4) } else { Fault::CorruptTail(host) };
        vec![
            fault(0, 100, corruption),
            fault(150, 700, leader(LeaderFault::PowerLoss)),
            fault(1_200, 600, leader(LeaderFault::Partition(true, true))),
        ]
    });
    assert_safe([1, 2].map(world), &plan);
}

/// A node waits for a mirror that fails at its start, and never has to choose between two of them.
#[test]
#[ignore = "second tier"]
fn failing_and_corrupt_mirrors_lose_no_acknowledged_write() {
    let plan = repeated(|number| {
        let host = number % 3;
        vec![
            fault(0, 300, Fault::FailedDisk(host, 1 + number as u64)),
            fault(500, 50, Fault::PowerLoss(vec![host])),
            fault(501, 600, Fault::FailedDisk(host, 1 + 5 * number as u64)),
            fault(2_000, 100, Fault::Corrupt((host + 1) % 3, 4)),
        ]
    });
    let workloads = WorkloadSet { available: true, ..WorkloadSet::default() };
    assert_safe([1, 2].map(|seed| Settings { mirrors: 2, workloads, ..world(seed) }), &plan);
}

/// hashicorp/raft#697: a snapshot took longer to transfer than the log behind it was retained, so transfers
/// restarted forever. Here logs are minimal, chunks tiny and the lagging node's links slow. It must still
/// catch up.
#[test]
#[ignore = "second tier"]
fn lagging_replica_catches_up_despite_short_logs_and_slow_transfers() {
    let plan = repeated(|number| {
        let host = number % 5;
        vec![
            fault(0, 1_500, Fault::PowerLoss(vec![host])),
            fault(1_400, 1_300, Fault::SlowLinks(host, 120)),
            fault(1_500, 1_200, Fault::SlowDisk(host, 20)),
        ]
    });
    let tiny = |seed| {
        let mut settings = world(seed);
        settings.config.log_bytes_max = 1 << 10;
        settings.config.log_cache_bytes = 1 << 10;
        settings.config.snapshot_chunk_bytes = 256;
        settings
    };
    assert_safe([1, 2].map(tiny), &plan);
}

/// openraft#1802: an entry was committed without a majority during a membership change. Here members are
/// replaced while most others are unreachable. The minority around the leader must not commit.
#[test]
#[ignore = "second tier"]
fn nothing_is_committed_without_a_majority_while_members_change() {
    let plan = repeated(|number| {
        let side = vec![(number + 1) % 5, (number + 2) % 5, (number + 3) % 5];
        vec![
            fault(0, 100, Fault::Replace(number % 5)),
            fault(80, 900, Fault::Partition { side, both: true, breaks: false }),
            fault(1_100, 500, leader(LeaderFault::Partition(true, false))),
            fault(1_300, 500, leader(LeaderFault::PowerLoss)),
        ]
    });
    assert_safe([1, 2].map(world), &plan);
}

/// OSDI'18, "An analysis of network-partitioning failures": the worst bugs need only one isolated node, or a
/// partial partition between two nodes that all others can reach.
#[test]
#[ignore = "second tier"]
fn partial_partitions_are_safe() {
    let plan = repeated(|number| {
        let (a, b) = (number % 5, (number + 1 + number / 5) % 5);
        vec![
            fault(0, 2_000, Fault::PartitionPair(a, b)),
            fault(100, 1_900, Fault::PartitionPair(a, (b + 1) % 5)),
            fault(800, 400, leader(LeaderFault::Partition(true, false))),
            fault(1_500, 300, leader(LeaderFault::Pause(false))),
        ]
    });
    assert_safe([1, 2].map(world), &plan);
}

/// Without the clock checks of decision 4, a leader whose clock is ten years ahead would expire every
/// volatile key, and the next leader, whose clock is right, would bring keys back.
#[test]
#[ignore = "second tier"]
fn leader_with_a_clock_years_ahead_expires_no_key() {
    let ten_years = 10 * 365 * 24 * 3_600_000;
    let plan = repeated(|number| {
        let wrong = if number % 3 == 2 { -3_600_000 } else { ten_years };
        vec![
            fault(0, 1_500, leader(LeaderFault::WallClock(wrong))),
            fault(1_000, 600, leader(LeaderFault::Kill)),
        ]
    });
    assert_safe([1, 2].map(world), &plan);
}

/// All hosts of a shard lose power at once, just after acknowledging writes.
#[test]
#[ignore = "second tier"]
fn acknowledged_writes_survive_power_loss_of_all_replicas() {
    let plan = repeated(|number| {
        let again = 700 + 37 * number as u64;
        vec![
            fault(0, 100, Fault::PowerLossOfReplicas(SHARD)),
            fault(again, 100, Fault::PowerLossOfReplicas(SHARD)),
        ]
    });
    assert_safe([1, 2].map(world), &plan);
}

/// Regression: with slow disks and partitions, a long uncommitted log triggered a second snapshot at the same
/// index, which overwrote the first. The disk failed in between and the replica was abandoned; in the end two
/// of three were lost. No disk is corrupted here, so every replica must be intact at every start.
#[test]
#[ignore = "second tier"]
fn disk_failure_with_a_long_uncommitted_log_loses_no_replica() {
    let plan = repeated(|number| {
        let host = number % 5;
        vec![
            fault(0, 2_000, Fault::SlowDisk(host, 150)),
            fault(0, 2_000, Fault::SlowDisk((host + 1) % 5, 150)),
            fault(300, 900, leader(LeaderFault::Partition(true, false))),
            fault(700 + 40 * number as u64, 600, Fault::FailedDisk(host, 1 + number as u64)),
            fault(1_000, 600, Fault::FailedDisk((host + 2) % 5, 3 + 2 * number as u64)),
        ]
    });
    let tiny = |seed| {
        let mut settings = world(seed);
        settings.config.log_bytes_max = 1 << 10;
        settings.config.snapshot_chunk_bytes = 256;
        settings
    };
    assert_safe([1, 2].map(tiny), &plan);
}

/// Two shards, with the given workloads.
fn two_shards(seed: u64, workloads: WorkloadSet) -> Settings {
    let mut settings = Settings { workloads, ..world(seed) };
    settings.config.shards = 2;
    settings
}

/// Hazelcast: queue elements were lost or duplicated when the network was partitioned and healed.
#[test]
#[ignore = "second tier"]
fn queue_elements_are_neither_lost_nor_duplicated_across_partitions() {
    let plan = repeated(|number| {
        let (a, b) = (number % 5, (number + 2) % 5);
        vec![
            fault(0, 900, Fault::Partition { side: vec![a, b], both: true, breaks: number % 2 == 0 }),
            fault(300, 500, leader(LeaderFault::Partition(false, true))),
            fault(1_400, 400, leader(LeaderFault::Kill)),
        ]
    });
    assert_safe(
        [1, 2].map(|seed| two_shards(seed, WorkloadSet { queues: true, ..WorkloadSet::default() })),
        &plan,
    );
}

/// Hazelcast: two clients held a lock during a partition. etcd: a client that had waited for a lock took it
/// without rechecking that it still could.
#[test]
#[ignore = "second tier"]
fn locks_stay_exclusive_across_partitions_pauses_and_failovers() {
    let plan = repeated(|number| {
        let pause = LeaderFault::Pause(number % 2 == 1);
        vec![
            fault(
                0,
                900,
                Fault::Partition { side: vec![number % 5, (number + 1) % 5], both: true, breaks: false },
            ),
            fault(200, 1_300, leader(pause)),
            fault(1_700, 300, leader(LeaderFault::Kill)),
        ]
    });
    assert_safe(
        [1, 2].map(|seed| {
            two_shards(seed, WorkloadSet { locks: true, leases: true, ..WorkloadSet::default() })
        }),
        &plan,
    );
}

/// A single node commits cross-shard transactions in one phase, which never happens with five hosts.
#[test]
#[ignore = "second tier"]
fn single_node_transactions_stay_atomic_under_disk_faults() {
    let _mark = base::marks::expect("a_transaction_commits_in_one_phase");
    let plan = repeated(|number| {
        let first = match number % 4 {
            0 => Fault::HungDisk(0),
            1 => Fault::FullDisk(0, 2_000),
            2 => Fault::FailedDisk(0, 5 + number as u64),
            _ => Fault::Kill(vec![0]),
        };
        // A power loss tears a write only if one is in flight.
        let tears = (0..4).map(|nth| fault(1_000 + 450 * nth, 10, Fault::PowerLoss(vec![0])));
        [fault(0, 800, first), fault(900, 1_800, Fault::SlowDisk(0, 4))].into_iter().chain(tears).collect()
    });
    let alone = |seed| {
        let workloads = WorkloadSet {
            accounts: true,
            cross_shard_accounts: true,
            list_append: true,
            pipelines: true,
            ..WorkloadSet::default()
        };
        let mut settings = Settings { hosts: 1, engines: [].into(), ..two_shards(seed, workloads) };
        settings.config.pipeline_order = node::api::PipelineOrder::Connection;
        settings
    };
    assert_safe([1, 2].map(alone), &plan);
}

#[test]
#[ignore = "second tier"]
fn a_single_node_loses_nothing_if_its_disk_fails_under_cold_reads() {
    let _mark = base::marks::expect("only_copy_is_unreadable");
    let failure = |number, nth: u64| fault(700 * nth, 200, Fault::FailedDisk(0, 1 + nth + 4 * number as u64));
    let plan = repeated(|number| (0..4).map(|nth| failure(number, nth)).collect());
    let alone = |seed| {
        let workloads = WorkloadSet { accounts: true, locks: true, ..WorkloadSet::default() };
        let mut settings = Settings { hosts: 1, engines: [].into(), ..two_shards(seed, workloads) };
        settings.config.value_cache =
            Some(node::api::ValueCache { value_bytes_min: 1, ..node::api::ValueCache::of(0) });
        settings
    };
    assert_safe([1, 2].map(alone), &plan);
}

/// Slow links delay pops so much that workers queue for seconds, in an otherwise healthy cluster.
#[test]
fn workers_that_contend_for_jobs_get_no_error() {
    let workloads = WorkloadSet { jobs: true, ..WorkloadSet::default() };
    let mut settings = Settings { workloads, clients: 1, engines: [].into(), ..world(1) };
    settings.config.shards = 4;
    let plan = (0..5).map(|host| fault(8_000, 15_000, Fault::SlowLinks(host, 50)));
    let mut world: World<Node> = World::new(settings, Injector::new(plan.collect()));
    world.run_until(25 * SECOND);
    assert_eq!(world.violations(), []);
    let history = &world.workload.history.jobs;
    assert!(history.calls.iter().filter(|call| call.called > 8 * SECOND).count() > 200);
    assert_eq!(jobs::no_errors_since(history, 8 * SECOND), Ok(()));
}

/// Regression: links duplicated and reordered frames, and subscribers received messages twice and out of
/// order.
#[test]
fn messages_are_delivered_once_and_in_order_over_lossy_links() {
    let workloads = WorkloadSet { subscribers: true, ..WorkloadSet::default() };
    let plan = repeated(|round| vec![fault(0, 1_500, Fault::SlowLinks(round % 3, 30))]);
    assert_safe([Settings { hosts: 3, clients: 1, lossy: true, workloads, ..world(1) }], &plan);
}

/// Regression in the fault plan: the first leader survived a short partition, so no election followed and all
/// other faults waited for one forever.
#[test]
fn new_leaders_plan_makes_progress() {
    let settings = Settings {
        style: simulator::faults::Style::NewLeaders,
        clients: 2,
        ..two_shards(1, WorkloadSet::default())
    };
    let outcome = simulator::run::run_world::<Node>(settings);
    assert_eq!(outcome.violations, []);
    assert!(outcome.stats.faults > 12, "{}", outcome.stats);
}

/// Runs two minutes of successive node failures and partitions. Returns the number of incarnations, and the
/// largest version vector of any replica.
fn version_vector_growth(has_bug: bool) -> (u64, u64) {
    let workloads = WorkloadSet { available: true, ..WorkloadSet::default() };
    let mut settings = Settings { workloads, clients: 1, engines: [].into(), ..world(5) };
    settings.config.bugs.skips_retirement = has_bug;
    let plan = (0..40).flat_map(|nth: u64| {
        let (at, host) = (5_000 + 3_000 * nth, nth as usize % 5);
        let failure =
            if nth.is_multiple_of(3) { Fault::PowerLoss(vec![host]) } else { Fault::Kill(vec![host]) };
        [fault(at, 200, failure), fault(at + 1_500, 300, Fault::PartitionPair(host, (host + 2) % 5))]
    });
    let mut world: World<Node> = World::new(settings, Injector::new(plan.collect()));
    let mut most = 0;
    for second in 1..=130 {
        world.run_until(second * SECOND);
        for (_, replica) in world.available_digests() {
            assert!(
                convergence::metadata_elements(&replica) <= convergence::METADATA_MAX,
                "{:?}",
                replica.stats
            );
            most = most.max(replica.stats.origins);
        }
    }
    assert_eq!(world.violations(), []);
    assert_eq!(simulator::checkers::check_history(&world.workload.history), []);
    (world.incarnations, most)
}

/// At most four version vector entries per node: its retired incarnations, the current one, the previous one,
/// and the first, which had no number.
#[test]
#[ignore = "second tier"]
fn crdt_metadata_stays_bounded_over_a_long_run() {
    let (incarnations, most) = version_vector_growth(false);
    assert!(incarnations >= 45 && most <= 4 * 5, "{most} of {incarnations} starts");
    let (incarnations, most) = version_vector_growth(true);
    assert!(most > 4 * 5 + 10, "this test must detect that none is retired: {most} of {incarnations}");
}

fn three_available_nodes() -> Settings {
    let workloads = WorkloadSet { available: true, ..WorkloadSet::default() };
    Settings { hosts: 3, clients: 1, workloads, ..world(1) }
}

/// A restarted node waits for its incarnation's number, here over slow links. Until then it may write
/// nothing, also not for a dropped database's expired keys. Then its timer must be armed for expiry.
#[test]
fn incarnation_removes_keys_only_once_it_has_its_number() {
    let _marks = ["fence_waits_for_final_origin", "expiry_resumes_early"].map(base::marks::expect);
    let plan = repeated(|round| {
        let (host, other) = (round % 3, (round + 1) % 3);
        vec![
            fault(0, 1_200, Fault::Kill(vec![host])),
            fault(900, 1, Fault::Operation(other, "DATABASE DROP anything FORCE".into())),
            fault(1_200, 600, Fault::SlowLinks(host, 10 * round as u64)),
        ]
    });
    assert_safe([three_available_nodes()], &plan);
}

/// Of two nodes, neither can correct its clock. The values that one writes a year ahead are rewritten later,
/// and the original deltas must not be requested and rejected forever.
#[test]
fn delta_from_the_future_is_accepted_once_clocks_are_corrected() {
    let _mark = base::marks::expect("rejected_delta_repaired");
    let plan = repeated(|_| vec![fault(0, 1_500, Fault::WallClock(1, 365 * 86_400_000))]);
    assert_safe([Settings { hosts: 2, clients: 0, ..three_available_nodes() }], &plan);
}

/// All three nodes follow the median, and each copies the data from the future when that goes back.
#[test]
fn nothing_returns_after_most_clocks_were_ahead() {
    let _mark = base::marks::expect("copy_of_deleted_element_removed");
    let ahead = |host| fault(0, 1_500, Fault::WallClock(host, (2 + host as i64) * 365 * 86_400_000));
    let plan = repeated(|_| vec![ahead(1), ahead(2)]);
    assert_safe([Settings { clients: 0, ..three_available_nodes() }], &plan);
}

/// In each round one node is partitioned while the others write and then restart, so that no deltas are
/// retained and it needs range repair. It returns over slow links and is soon partitioned again. The first
/// two nodes are also killed once in the middle of a repair. Returns the violations.
fn range_repair_violations(seed: u64, has_bug: bool) -> Vec<Violation> {
    let workloads = WorkloadSet { available: true, batches: true, ..WorkloadSet::default() };
    let mut settings = Settings { workloads, clients: 1, engines: [].into(), ..world(seed) };
    settings.config.bugs.merges_ranges_on_arrival = has_bug;
    let mut plan = repeated(|round| {
        let host = round % 5;
        let cut = || Fault::Partition { side: vec![host], both: true, breaks: true };
        vec![
            fault(0, 1_200, cut()),
            fault(700, 100, Fault::Kill((0..5).filter(|other| *other != host).collect())),
            fault(1_200, 1_500, Fault::SlowLinks(host, 80)),
            fault(2_000 + 100 * round as u64, 100, cut()),
        ]
    });
    plan.extend((0..2).map(|host| fault(START_MS, 100, Fault::KillDuringRepair(host))));
    run_plan::<Node>(settings, plan).violations
}

/// Anti-entropy transfers data range by range, which must not split a batch whose keys lie in different
/// ranges.
#[test]
#[ignore = "second tier"]
fn range_repair_keeps_batches_atomic() {
    let _passed = base::marks::expect("repair_would_split_batch");
    for seed in 1..=12 {
        assert_eq!(range_repair_violations(seed, false), [], "seed {seed}");
    }
    let mut before = (1..=3).flat_map(|seed| range_repair_violations(seed, true));
    assert!(
        before.any(|violation| violation.to_string().contains("a batch is partly visible")),
        "this test must detect that ranges are merged on arrival"
    );
}

#[test]
fn an_idle_shard_costs_a_heartbeat_and_its_reply_for_each_follower() {
    let (outcome, traffic) = simulator::scale::run(6, 30, false);
    assert_eq!(outcome.violations, []);
    // Seventeen times a second: 30 shards with four messages, the meta group, and two between any two nodes.
    let messages: u64 = traffic.iter().map(|(messages, _)| messages).sum();
    assert!((2_000..3_800).contains(&messages), "{traffic:?}");
}
