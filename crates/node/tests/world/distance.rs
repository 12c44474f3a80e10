//! Long links: where leaders settle, how they are replaced, and changes of the election timeout.

use crate::common::{World, assert_replies, config, pipeline};
use base::{Duration, NodeId};
use node::Config;
use node::api::Input;

const SECOND: Duration = Duration::from_secs(1);

fn cluster(shards: u32, settings: &str) -> World {
    let mut world = World::cluster_with(3, Config { shards, lease_reads: true, ..config() });
    world.skips_checks = true;
    set(&mut world, 1, settings);
    world
}

#[track_caller]
fn set(world: &mut World, node: u32, settings: &str) {
    let client = world.connect(node);
    assert_replies(world, client, &[(&format!("CONFIG SET {settings}"), "+OK")]);
}

/// Each group's leader, or 0.
fn leaders(world: &World, asked: u32) -> Vec<u32> {
    world.status(asked).groups.iter().map(|group| group.leader.map_or(0, |node| node.0)).collect()
}

fn terms(world: &World) -> u64 {
    world.status(1).groups.iter().map(|group| group.term.0).sum()
}

fn move_far_away(world: &mut World, node: u32) {
    world.far_node = Some((NodeId(node), Duration::from_millis(75)));
    world.run_for(SECOND * 40);
}

/// The time until the shard of an isolated leader has another.
fn fail_over(world: &mut World) -> Duration {
    let (former, begun) = (world.leader_of("a"), world.now);
    world.isolate(former);
    world.until("another leads", |world| ![0, former].contains(&leaders(world, former % 3 + 1)[1]));
    let time = world.now.since(begun);
    world.heal();
    world.run_for(SECOND * 8);
    time
}

fn reads_under_a_lease(world: &mut World, node: u32) -> bool {
    let client = world.connect(node);
    world.send(client, &pipeline("GET a"));
    world.run_for(Duration::from_millis(1));
    world.take(client).starts_with('$')
}

#[test]
fn leaders_settle_near_a_quorum_and_return_there() {
    for placement in ["primary", "spread"] {
        let mut world = cluster(4, &format!("leader-placement {placement}"));
        move_far_away(&mut world, 1);
        for restarted in [2, 3, 1] {
            world.kill(restarted);
            world.run_for(SECOND * 3);
            world.restart(restarted);
            world.run_for(SECOND * 5);
            let (found, before) = (leaders(&world, 1), terms(&world));
            assert!(found.iter().all(|leader| *leader > 1), "{placement}, after node {restarted}: {found:?}");
            world.run_for(SECOND * 10);
            assert_eq!(terms(&world), before);
        }
    }
}

#[test]
fn a_list_of_leader_zones_goes_before_distance_in_its_order() {
    for placement in ["primary", "spread"] {
        let mut world = cluster(4, &format!("leader-placement {placement}"));
        for (node, zone) in (1..).zip(["a", "b", "c"]) {
            world.member(node).config.zone = Some(zone.into());
            world.kill(node);
            world.restart(node);
            world.run_for(SECOND * 3);
        }
        let client = world.connect(1);
        assert!(
            world.call(client, "CONFIG SET leader-zone b,d").starts_with("-ERR no node is in the zone 'd'")
        );
        set(&mut world, 1, "leader-zone b,c");
        assert!(world.call(client, "CONFIG GET leader-zone").ends_with("\nb c\r\n"));
        move_far_away(&mut world, 3);
        assert_eq!(leaders(&world, 1), [2; 5], "{placement}");
        world.kill(2);
        world.run_for(SECOND * 5);
        assert_eq!(leaders(&world, 1), [3; 5], "{placement}");
        world.restart(2);
        world.run_for(SECOND * 8);
        assert_eq!(leaders(&world, 1), [2; 5], "{placement}");
    }
}

#[test]
fn a_round_trip_above_the_election_timeout_is_survived_and_reported() {
    let mut world = cluster(1, "leader-placement primary");
    for millis in [100, 200] {
        world.link_delay = Duration::from_millis(millis);
        world.run_for(SECOND * 32);
    }
    for _ in 0..4 {
        let time = fail_over(&mut world);
        assert!(time < SECOND * 2, "{time:?}");
    }
    let (notes, leader) = (world.status(1).notes, world.leader_of("a"));
    assert!(
        notes.iter().any(|it| it.contains("takes 400 ms") && it.ends_with("election-timeout 1200")),
        "{notes:?}"
    );
    assert!(!reads_under_a_lease(&mut world, leader));
    let before = terms(&world);
    set(&mut world, 1, "election-timeout 1200");
    world.run_for(SECOND * 2);
    assert_eq!((world.status(1).notes, terms(&world)), (Vec::new(), before));
    assert!(reads_under_a_lease(&mut world, leader));
}

#[test]
fn leaders_are_elected_soon_after_all_links_have_become_long() {
    let mut world = cluster(2, "leader-placement primary");
    world.run_for(SECOND * 5);
    world.link_delay = Duration::from_millis(350);
    world.run_for(SECOND * 10);
    let before = terms(&world);
    assert!(!leaders(&world, 1).contains(&0));
    world.run_for(SECOND * 5);
    assert_eq!(terms(&world), before);
}

#[test]
fn the_election_timeout_rises_and_falls() {
    let mut world = cluster(1, "leader-placement primary");
    let client = world.connect(1);
    for value in ["2", "600000", "1s"] {
        assert!(world.call(client, &format!("CONFIG SET election-timeout {value}")).contains(" - argument "));
    }
    for millis in [2000, 200, 300] {
        set(&mut world, 2, &format!("election-timeout {millis}"));
        world.run_for(SECOND * 3);
        let client = world.connect(3);
        assert!(world.call(client, "CONFIG GET election-timeout").ends_with(&format!("\n{millis}\r\n")));
        let time = fail_over(&mut world).as_millis();
        assert!((millis - 60..millis * 2).contains(&time), "{time} ms for {millis}");
    }
}

#[test]
fn a_lower_timeout_breaks_no_lease_even_across_restarts() {
    for restarts in [false, true] {
        let mut world = cluster(1, "election-timeout 4000");
        let client = world.connect(1);
        assert_replies(&mut world, client, &[("SIHAI LEADER 1 2", "+OK")]);
        world.run_for(SECOND * 5);
        assert_eq!(leaders(&world, 1), [1, 2]);
        world.isolate(2);
        set(&mut world, 1, "election-timeout 200");
        for node in [1, 3].into_iter().filter(|_| restarts) {
            world.run_for(SECOND / 4);
            world.crash(node);
            world.restart(node);
        }
        let begun = world.now;
        while reads_under_a_lease(&mut world, 2) {
            assert!([1, 3].iter().all(|node| leaders(&world, *node).get(1) != Some(node)));
            world.run_for(SECOND / 10);
        }
        assert!(world.now.since(begun) > SECOND * 2);
        world.until("another leads", |world| matches!(leaders(world, 1)[..], [_, 1 | 3]));
    }
}

/// The followers' own heartbeats arrive all the while.
#[test]
fn a_leader_whose_heartbeats_wait_behind_data_keeps_leading() {
    let mut world = cluster(1, "leader-placement primary");
    world.run_for(SECOND * 2);
    let (leader, before) = (world.leader_of("a"), terms(&world));
    world.held_until = Some((NodeId(leader), world.now + SECOND * 2));
    for _ in 0..50 {
        for follower in (1..=3).filter(|node| *node != leader) {
            for (from, to) in [(leader, follower), (follower, leader)] {
                world.inject(to, Input::Peer { from: NodeId(from), bytes: Default::default() });
            }
        }
        world.run_for(Duration::from_millis(50));
    }
    world.run_for(SECOND);
    assert_eq!(terms(&world), before);
}

#[test]
fn busy_nodes_notice_a_link_that_grows_longer() {
    let mut world = cluster(1, "leader-placement primary");
    world.run_for(SECOND * 5);
    world.far_node = Some((NodeId(1), Duration::from_millis(75)));
    for step in 0..160 {
        let stats = node::api::SystemStats { cpu_us: (step * 200_000, 0), ..Default::default() };
        (1..=3).for_each(|node| world.inject(node, Input::SystemStats(stats.clone())));
        world.run_for(SECOND / 4);
    }
    assert!(leaders(&world, 1).iter().all(|leader| *leader > 1), "{:?}", leaders(&world, 1));
}
