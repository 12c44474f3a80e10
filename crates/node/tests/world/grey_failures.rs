//! A node either serves, or sends its clients away. Either way, every node names its fault.

use crate::common::{World, request};
use base::{Duration, NodeId};

fn settled() -> World {
    let mut world = World::cluster(3);
    world.run_for(Duration::from_secs(4));
    world
}

/// The kinds of faults that `asked` knows of `node`.
fn faults(world: &World, asked: u32, node: u32) -> Vec<&'static str> {
    let status = world.status(asked);
    status.node(NodeId(node)).expect("a member").faults.iter().map(|fault| fault.name()).collect()
}

fn leads(world: &World, node: u32) -> usize {
    world.status(node).node(NodeId(node)).expect("a member").leads
}

fn terms(world: &World) -> u64 {
    world.status(3).groups.iter().map(|group| group.term.0).sum()
}

fn assert_writes(world: &mut World, node: u32) {
    let client = world.connect(node);
    (0..24).for_each(|key| assert_eq!(world.call(client, &format!("SET key{key} value")), "+OK\r\n"));
}

#[test]
fn a_node_whose_disk_hangs_sends_its_clients_away_until_it_answers() {
    let mut world = settled();
    world.member(1).disk_hangs = true;
    let client = world.connect(2);
    world.send(client, &request(&["MSET", "a", "1", "b", "1", "c", "1", "d", "1"]));
    world.run_for(Duration::from_secs(9));
    let own = world.status(1);
    assert!(own.not_serving.is_some() && own.not_serving_available.is_some() && !own.ready);
    assert_eq!((faults(&world, 2, 1), world.status(2).primary), (vec!["disk_stalled"], Some(NodeId(2))));
    assert!(world.member(1).logs.iter().any(|(_, line)| line.contains("doesn't complete its writes")));
    assert_writes(&mut world, 2);
    let (stalled, healthy) = (world.connect(1), world.connect(2));
    assert_eq!(world.call(healthy, "CONFIG SET maxmemory 1gb"), "+OK\r\n");
    assert!(world.call(stalled, "JOB LIST").starts_with("-TRYAGAIN"));
    assert!(
        world.call(stalled, "EVALSHA 0000000000000000000000000000000000000000 0").starts_with("-NOSCRIPT")
    );
    world.resume_disk(1);
    world.run_for(Duration::from_secs(1));
    assert!(world.status(1).not_serving.is_none() && world.status(2).warnings.is_empty());
}

#[test]
fn leaderships_leave_both_ends_of_a_link_that_works_one_way() {
    let mut world = settled();
    let client = world.connect(1);
    assert_eq!(world.call(client, "DEBUG DROP 2 1"), "+OK\r\n");
    world.run_for(Duration::from_secs(8));
    let before = terms(&world);
    (1..=3).for_each(|node| assert_writes(&mut world, node));
    world.run_for(Duration::from_secs(10));
    assert_eq!((faults(&world, 3, 1), terms(&world)), (vec!["broken_link"], before));
    assert!((1..=3).all(|node| world.status(node).not_serving.is_none()));
    assert_eq!(world.call(client, "DEBUG DROP 2 0"), "+OK\r\n");
    world.run_for(Duration::from_secs(5));
    assert!(leads(&world, 2) > 0 && world.status(3).warnings.is_empty());
}

#[test]
fn leaderships_leave_a_node_that_runs_a_tenth_of_the_time() {
    let mut world = settled();
    let starve = |world: &mut World, seconds: u32| {
        for (is_paused, ms) in [(true, 180), (false, 20)].into_iter().cycle().take(10 * seconds as usize) {
            world.member(1).paused = is_paused;
            world.run_for(Duration::from_millis(ms));
        }
    };
    starve(&mut world, 12);
    assert_eq!((leads(&world, 1), faults(&world, 2, 1)), (0, vec!["slow"]));
    let before = terms(&world);
    starve(&mut world, 10);
    world.run_for(Duration::from_secs(20));
    assert_eq!(terms(&world), before);
    world.run_for(Duration::from_secs(15));
    assert!(leads(&world, 1) > 0 && faults(&world, 2, 1).is_empty());
}

#[test]
fn a_node_that_is_reached_only_now_and_then_moves_no_leadership_between_the_others() {
    let mut world = settled();
    let flicker = |world: &mut World, seconds: u32| {
        for second in 0..seconds {
            world.isolate(1);
            world.run_for(Duration::from_millis(900));
            world.heal();
            world.cut_link(1, 2 + second / 2 % 2);
            world.run_for(Duration::from_millis(100));
        }
    };
    flicker(&mut world, 8);
    let before = terms(&world);
    flicker(&mut world, 24);
    assert_eq!(terms(&world), before);
}

#[test]
fn a_starting_node_refuses_no_select_on_a_connection_that_stays_open() {
    let mut world = settled();
    world.kill(1);
    world.restart(1);
    let client = world.connect(1);
    world.send(client, &request(&["SELECT", "3"]));
    world.until_ready();
    assert_eq!(world.take(client), "+OK\r\n");
    assert!(world.call(client, "CLIENT INFO").contains(" db=3 "));
}

#[test]
fn a_learner_notices_that_its_leader_has_stepped_down() {
    let mut world = World::cluster(4);
    world.run_for(Duration::from_secs(4));
    let meta = world.status(1).groups.swap_remove(0);
    let learner = meta.replicas.iter().find(|it| !it.voter).expect("three nodes vote").id.node.0;
    let followers = meta.replicas.iter().filter(|it| it.voter && Some(it.id.node) != meta.leader);
    followers.for_each(|it| world.kill(it.id.node.0));
    world.run_for(Duration::from_secs(8));
    assert_eq!(world.status(learner).groups[0].leader, None);
}
