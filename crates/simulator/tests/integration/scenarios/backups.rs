//! How far back a continuous backup lies while nodes or its store fail. That each moment is exact is checked
//! in every run.

use node::Node;
use simulator::checkers::backups;
use simulator::faults::{Fault, Injector, LeaderFault, PlannedFault};
use simulator::run::settings;
use simulator::workload::WorkloadSet;
use simulator::world::{SECOND, Settings, World};

fn world(seed: u64, backlog_bytes: u64, plan: Vec<PlannedFault>) -> World<Node> {
    let workloads = WorkloadSet { backups: true, cross_shard_accounts: true, ..WorkloadSet::default() };
    let mut settings = Settings { workloads, clients: 2, lossy: false, ..settings(seed) };
    settings.config.backup_backlog_bytes = backlog_bytes;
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
