//! Clusters that start from a list of initial members, and what happens to them later.

use node::Node;
use simulator::faults::{Fault, Injector, PlannedFault};
use simulator::run::{run_plan, settings};
use simulator::workload::WorkloadSet;
use simulator::world::{MILLI, SECOND, Settings, World};

fn listed(seed: u64, hosts: usize) -> Settings {
    let (engines, workloads) = ([].into(), WorkloadSet::default());
    Settings { hosts, engines, workloads, clients: 2, ..settings(seed) }.with_initial_members()
}

fn fault(at_ms: u64, duration_ms: u64, fault: Fault) -> PlannedFault {
    PlannedFault { at: at_ms * MILLI, duration: duration_ms * MILLI, fault }
}

fn run_for(seconds: u64, settings: Settings, plan: Vec<PlannedFault>) -> World<Node> {
    let mut world = World::new(settings, Injector::new(plan));
    world.run_until(seconds * SECOND);
    world
}

fn has_two_clusters(world: &World<Node>) -> bool {
    world.violations().iter().any(|violation| violation.checker == "formation")
}

#[test]
fn first_member_that_is_wiped_during_formation_never_makes_two_clusters() {
    let run = |seed: u64, has_bug| {
        let mut settings = listed(seed, 3);
        settings.config.bugs.promise_is_ignored = has_bug;
        let restart = fault(300 + seed * 13 % 900, 5, Fault::Kill(vec![1]));
        run_for(3, settings, vec![fault(500 + seed * 7 % 600, 1, Fault::Wipe(vec![0])), restart])
    };
    for seed in 1..=60 {
        assert_eq!(run(seed, false).violations(), [], "seed {seed}");
    }
    let seed =
        (1..=600).find(|seed| has_two_clusters(&run(*seed, true))).expect("one of the seeds shows the bug");
    assert_eq!(run(seed, false).violations(), [], "seed {seed} without the bug");
}

#[test]
fn wiped_first_member_waits_for_the_others_and_rejoins() {
    let run = |has_bug| {
        let mut settings = listed(1, 3);
        settings.config.bugs.silence_counts_as_promise = has_bug;
        let alone = Fault::Partition { side: vec![0], both: true, breaks: true };
        run_for(12, settings, vec![fault(4_000, 3_000, alone), fault(4_100, 1, Fault::Wipe(vec![0]))])
    };
    let world = run(false);
    assert_eq!((world.violations(), world.not_ready()), (vec![], vec![]));
    assert!(has_two_clusters(&run(true)));
}

#[test]
fn wiped_majority_refuses_to_start() {
    for wiped in [[0, 1], [1, 2]] {
        let world = run_for(12, listed(2, 3), vec![fault(4_000, 1, Fault::Wipe(wiped.into()))]);
        assert_eq!(world.violations(), []);
        for host in wiped {
            assert!(
                world.refusals().iter().any(|(who, why)| *who == host && why.contains("recover")),
                "{wiped:?}"
            );
        }
    }
}

#[test]
fn cluster_loses_nothing_when_all_addresses_change() {
    let mut plan: Vec<_> =
        (3..11).map(|second| fault(second * 1_000, 50, Fault::BreakLinks(second as usize % 3))).collect();
    plan.push(fault(12_000, 500, Fault::NewAddresses(vec![0, 1, 2])));
    assert_eq!(run_plan::<Node>(listed(4, 3), plan).violations, []);
}

#[test]
fn every_shard_serves_without_any_one_zone() {
    for lost in [vec![0, 1], vec![2, 3], vec![4]] {
        let mut settings = Settings { zones: "aabbc", ..listed(4, 5) };
        settings.config.shards = 8;
        let world = run_for(9, settings, vec![fault(6_000, 60_000, Fault::PowerLoss(lost.clone()))]);
        let down: Vec<String> = lost.iter().map(|host| format!("host {host} isn't running")).collect();
        assert_eq!((world.violations(), world.not_ready()), (vec![], down));
    }
}
