//! How far back a continuous backup lies while nodes or its store fail. That each moment is exact is checked
//! in every run.

use node::Node;
use simulator::checkers::backups;
use simulator::faults::{Fault, Injector, LeaderFault, PlannedFault};
use simulator::run::settings;
use simulator::workload::WorkloadSet;
use simulator::world::{SECOND, Settings, World};

fn world(seed: u64, backlog_bytes: u64, plan: Vec<PlannedFault>) -> World<Node> {
    world_with(seed, plan, |settings| settings.config.backup_backlog_bytes = backlog_bytes)
}

fn world_with(seed: u64, plan: Vec<PlannedFault>, change: impl FnOnce(&mut Settings)) -> World<Node> {
    let workloads = WorkloadSet { backups: true, cross_shard_accounts: true, ..WorkloadSet::default() };
    let mut settings = Settings { workloads, clients: 2, lossy: false, ..settings(seed) };
    settings.config.backup_backlog_bytes = 1 << 20;
    change(&mut settings);
    let mut world = World::new(settings, Injector::new(plan));
    world.set_archive_outage(0);
    world
}

fn assert_exact(world: &World<Node>) {
    assert_eq!(world.violations(), []);
    assert_eq!(backups::check(&world.workload.history), []);
}

#[test]
fn ten_seconds_at_most_are_lost_while_leaders_are_killed() {
    let kill = |round: u64| PlannedFault {
        at: (4 + 4 * round) * SECOND,
        duration: 2 * SECOND,
        fault: Fault::Leader(base::GroupId(round as u32 % 3), LeaderFault::Kill),
    };
    let mut world = world(1, 1 << 20, (0..12).map(kill).collect());
    for second in 10..=56 {
        world.run_until(second * SECOND);
        assert!(world.is_backed_up_since((second - 10) * SECOND), "at {second} s");
    }
    let times = world.workload.history.backups.restorable();
    assert!(times.len() >= 20, "{times:?}");
    assert!(times.windows(2).all(|pair| pair[1] - pair[0] <= 10 * SECOND), "{times:?}");
    assert_exact(&world);
}

#[test]
fn marks_go_on_while_a_split_waits_for_a_backup_that_nobody_reads() {
    // With larger blocks, the backup's read-ahead would take in both shards and unpin them.
    let mut world =
        world_with(1, Vec::new(), |it| (it.config.shards, it.config.snapshot_chunk_bytes) = (2, 64));
    let is_split = |world: &World<Node>| world.leader_of(base::GroupId(4)).is_some();
    assert!(world.wait(30 * SECOND, SECOND, |world| world.is_backed_up_since(0)));
    // The first piece shows that it holds the pins, for which the workload's backups compete.
    let opened = world.open_session(1, &["SIHAI BACKUP OPEN".into(), "SIHAI BACKUP READ".into()]);
    assert!(opened.as_ref().is_some_and(|reply| reply.error().is_none()), "{opened:?}");
    let began = world.now();
    world.run_until(began + 7 * SECOND);
    world.start_fault(Fault::Operation(0, "SIHAI SPLIT 2".into()), SECOND);
    world.run_until(began + 15 * SECOND);
    assert!(!is_split(&world));
    assert!(world.is_backed_up_since(began + 11 * SECOND));
    world.start_fault(Fault::Kill(vec![1]), SECOND);
    assert!(world.wait(20 * SECOND, SECOND, |world| is_split(world)));
    let split_at = world.now();
    assert!(world.wait(10 * SECOND, SECOND, |world| world.is_backed_up_since(split_at)));
    assert_exact(&world);
}

#[test]
fn dead_store_fails_no_write_and_a_new_series_follows() {
    let mut world = world(1, 8 << 10, Vec::new());
    world.run_until(5 * SECOND);
    world.set_archive_outage(30 * SECOND);
    let before = (world.workload.history.rejected, world.workload.history.answered);
    world.run_until(30 * SECOND);
    assert!(!world.is_backed_up_since(6 * SECOND));
    assert_eq!(world.workload.history.rejected, before.0);
    assert!(world.workload.history.answered > 2 * before.1);
    world.run_until(36 * SECOND);
    assert!(world.is_backed_up_since(30 * SECOND));
    let inventory = world.workload.history.backups.inventory();
    assert!(inventory.series.iter().filter(|series| series.is_continuous).count() >= 2);
    assert_exact(&world);
}

#[test]
fn a_lost_segment_or_an_emptied_store_begins_a_new_series() {
    for lost in ["/log/0000000002", ""] {
        let mut world = world(1, 1 << 20, Vec::new());
        world.run_until(8 * SECOND);
        world.lose_archived(|name| name.contains(lost));
        world.run_until(18 * SECOND);
        assert!(world.is_backed_up_since(12 * SECOND), "{lost:?}");
        assert_exact(&world);
    }
}

#[test]
fn the_others_ship_while_one_host_lacks_the_store() {
    let mut world = world(1, 1 << 20, Vec::new());
    for host in 0..5 {
        let began = (5 + 8 * host as u64) * SECOND;
        world.run_until(began);
        world.unmount_archive(host, u64::MAX);
        world.run_until(began + 8 * SECOND);
        assert!(world.is_backed_up_since(began + 4 * SECOND), "host {host}");
    }
    let inventory = world.workload.history.backups.inventory();
    assert_eq!(inventory.series.iter().filter(|series| series.is_continuous).count(), 1);
    assert_exact(&world);
}

#[test]
fn an_idle_cluster_stores_a_segment_a_minute_and_is_never_behind() {
    let mut world = world_with(1, Vec::new(), |settings| {
        (settings.clients, settings.workloads) = (0, WorkloadSet { backups: true, ..WorkloadSet::default() });
        settings.config.backup_idle_interval = base::Duration::from_secs(60);
    });
    let segments = |world: &World<Node>| {
        let names = world.workload.history.backups.objects.keys();
        names.filter_map(|name| name.split_once("/log/")).map(|(_, file)| file.to_string()).max().unwrap()
            [..10]
            .parse::<u64>()
            .unwrap()
    };
    world.run_until(20 * SECOND);
    let (before, claims) = (segments(&world), world.workload.history.backups.claims.len());
    world.run_until(140 * SECOND);
    assert_eq!(segments(&world) - before, 2);
    assert!(world.workload.history.backups.claims.len() >= claims + 50);
    assert_exact(&world);
}

#[test]
#[ignore = "second tier"]
fn a_backup_without_audits_is_found_out() {
    let mut world = world_with(1, Vec::new(), |settings| settings.config.bugs.backup_skips_audits = true);
    world.run_until(8 * SECOND);
    world.lose_archived(|_| true);
    world.run_until(28 * SECOND);
    assert!(!world.is_backed_up_since(9 * SECOND));
}

#[test]
#[ignore = "second tier"]
fn a_busy_cluster_that_is_taken_for_idle_is_found_out() {
    let mut world = world_with(1, Vec::new(), |settings| settings.config.bugs.backup_misses_changes = true);
    world.run_until(15 * SECOND);
    assert_ne!(backups::check(&world.workload.history), []);
}
