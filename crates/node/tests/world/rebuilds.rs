//! Zones, and the rebuilding of a dead node's replicas.

use crate::common::{World, assert_replies};
use base::{Duration, NodeId};

const SECOND: Duration = Duration::from_secs(1);

/// Four nodes with 400 kB of data, restarted into these zones.
fn cluster(zones: &str) -> World {
    let mut world = World::cluster(4);
    let client = world.connect(1);
    assert_replies(&mut world, client, &[("CONFIG SET dead-node-timeout 5000", "+OK")]);
    for number in 0..40 {
        assert_eq!(world.call_args(client, &["SET", &number.to_string(), &"x".repeat(10_000)]), "+OK\r\n");
    }
    for (node, zone) in (1..).zip(zones.chars()) {
        world.member(node).config.zone = Some(zone.into());
        restart(&mut world, node);
    }
    world
}

fn restart(world: &mut World, node: u32) {
    world.kill(node);
    world.restart(node);
    world.run_for(SECOND * 2);
    world.until_ready();
}

/// The number of shards in which a node votes, as node 1 sees it.
fn votes_of(world: &World, node: u32) -> usize {
    let replicas = world.status(1).groups.into_iter().skip(1).flat_map(|group| group.replicas);
    replicas.filter(|replica| replica.voter && replica.id.node == NodeId(node)).count()
}

#[test]
fn replicas_of_a_dead_node_are_rebuilt_and_return_with_it() {
    let mut world = cluster("");
    world.crash(3);
    world.run_for(SECOND * 4);
    assert_eq!(votes_of(&world, 3), 3, "not before the timeout");
    world.run_for(SECOND * 4);
    assert_eq!((votes_of(&world, 3), world.status(1).nodes.len()), (0, 4));
    world.crash(2);
    let client = world.connect(1);
    assert_replies(&mut world, client, &[("DBSIZE", ":40"), ("CONFIG SET maxmemory 0", "+OK")]);
    world.restart(2);
    world.restart(3);
    world.until("it has its share again", |world| votes_of(world, 3) == 3);
    world.until_ready();
}

#[test]
fn a_zone_may_not_be_lost_while_the_others_are_cut_apart() {
    let mut world = cluster("abcc");
    world.cut_link(1, 3);
    world.cut_link(1, 4);
    world.run_for(SECOND * 4);
    let report = status::json::status_json(&world.status(2));
    for zone in [r#""a","may_be_lost":true"#, r#""b","may_be_lost":false"#] {
        assert!(report.contains(zone), "{zone}");
    }
}

#[test]
fn replicas_are_rebuilt_only_where_their_zone_allows() {
    for (dead, votes_left) in [(3, 0), (2, 4)] {
        let mut world = cluster("abcc");
        let safe_zones = |world: &World| {
            status::json::status_json(&world.status(1)).matches("\"may_be_lost\":true").count()
        };
        assert_eq!(([1, 2, 3, 4].map(|node| votes_of(&world, node)), safe_zones(&world)), ([4, 4, 2, 2], 3));
        world.crash(dead);
        world.run_for(SECOND * 2);
        assert_eq!(safe_zones(&world), 1);
        world.run_for(SECOND * 6);
        assert_eq!((votes_of(&world, dead), safe_zones(&world)), (votes_left, if dead == 3 { 3 } else { 1 }));
    }
}

#[test]
fn replicas_are_rebuilt_only_as_far_as_memory_allows() {
    let mut world = cluster("abcc");
    // An eighth of a small cap is for data: room for three shards of four.
    world.member(4).config.memory_cap_bytes = Some(8 * 380_000);
    restart(&mut world, 4);
    world.crash(3);
    world.run_for(SECOND * 10);
    assert_eq!([3, 4].map(|node| votes_of(&world, node)), [1, 3]);
    let mut logs = world.members.values().flat_map(|member| &member.logs);
    assert!(logs.any(|(_, line)| line.contains("can't be rebuilt")));
}
