//! `replication-factor` and `leader-zone` change while the cluster serves.

use crate::common::{World, assert_replies};
use base::Duration;
use status::health::{Assessment, PeerReports};
use status::json::Report;

/// Nodes in these zones, with 400 kB of data.
fn cluster(zones: &str) -> World {
    let mut world = World::cluster(zones.len() as u64);
    let client = world.connect(1);
    for number in 0..40 {
        assert_eq!(world.call_args(client, &["SET", &number.to_string(), &"x".repeat(10_000)]), "+OK\r\n");
    }
    for (node, zone) in (1..).zip(zones.chars()) {
        world.member(node).config.zone = Some(zone.into());
        world.kill(node);
        world.restart(node);
        world.run_for(Duration::from_secs(2));
        world.until_ready();
    }
    world
}

/// The nodes of each shard's replicas, as its leader knows them.
fn replicas(world: &World, asked: u32) -> Vec<Vec<u32>> {
    let of_leader = |group: &status::model::GroupStatus| {
        let status = world.status(group.leader?.0);
        let own = status.groups.into_iter().find(|own| own.group == group.group)?;
        own.replicas
            .iter()
            .map(|replica| replica.voter.then_some(replica.id.node.0))
            .collect::<Option<Vec<u32>>>()
    };
    world.status(asked).groups.iter().skip(1).map(|group| of_leader(group).unwrap_or_default()).collect()
}

fn set_factor(world: &mut World, node: u32, factor: usize) {
    let client = world.connect(node);
    assert_eq!(world.call(client, &format!("CONFIG SET replication-factor {factor}")), "+OK\r\n");
    world.until("the replicas are in place", |world| {
        replicas(world, node).iter().all(|it| it.len() == factor)
    });
    assert_replies(world, client, &[("DBSIZE", ":40")]);
}

#[test]
fn five_replicas_in_three_zones_survive_a_zone_or_any_two_nodes() {
    let mut world = cluster("aabbc");
    set_factor(&mut world, 1, 5);
    world.until_ready();
    let headline = Assessment::of(&Report::of(&world.status(1)), &PeerReports::default()).headline;
    assert!(headline.ends_with("disks of 3 nodes. Any 2 nodes may fail, or any one zone."), "{headline}");
    for failed in [[1, 2], [2, 5]] {
        failed.into_iter().for_each(|node| world.crash(node));
        world.run_for(Duration::from_secs(2));
        let client = world.connect(3);
        assert_replies(
            &mut world,
            client,
            &[("MSET 0 a 1 b 2 c 3 d", "+OK"), ("CONFIG SET maxmemory 0", "+OK")],
        );
        failed.into_iter().for_each(|node| world.restart(node));
        world.until_ready();
    }
    let client = world.connect(1);
    assert!(world.call(client, "SIHAI REMOVE NODE 5").contains("3 replicas instead of 5"));
}

#[test]
fn a_lower_factor_drops_the_replicas_of_nodes_that_are_down() {
    let mut world = cluster("abcde");
    set_factor(&mut world, 1, 5);
    world.until_ready();
    [1, 2].into_iter().for_each(|node| world.crash(node));
    world.run_for(Duration::from_secs(2));
    set_factor(&mut world, 3, 3);
    assert!(replicas(&world, 3).iter().flatten().all(|node| *node > 2));
}

#[test]
fn single_replicas_are_spread_and_move_before_their_node_leaves() {
    let mut world = cluster("abc");
    set_factor(&mut world, 1, 1);
    assert!((1..=3).all(|node| replicas(&world, 1).contains(&vec![node])));
    let client = world.connect(1);
    assert!(world.call(client, "SHUTDOWN SAFE").contains("keeps running"));
    assert!(world.call(client, "SIHAI REMOVE NODE 3").contains("is placed only on node 3"));
    assert_replies(&mut world, client, &[("SIHAI REMOVE NODE 3 FORCE", "+OK")]);
    world.until("it has left", |world| world.is_stopped(3));
    assert_replies(&mut world, client, &[("DBSIZE", ":40")]);
}

#[test]
fn the_leader_zone_leads_every_shard() {
    let mut world = cluster("aabbc");
    let client = world.connect(1);
    assert!(world.call(client, "CONFIG SET leader-zone d").starts_with("-ERR no node is in the zone 'd'"));
    assert_replies(&mut world, client, &[("CONFIG SET leader-zone b", "+OK")]);
    world.until("it leads", |world| {
        world
            .status(1)
            .groups
            .iter()
            .all(|group| group.leader.is_some_and(|leader| [3, 4].contains(&leader.0)))
    });
}

#[test]
fn the_primary_and_its_leaders_are_in_the_leader_zone() {
    let mut world = cluster("abc");
    let client = world.connect(1);
    let master = |world: &mut World, client| world.call(client, "SENTINEL GET-MASTER-ADDR-BY-NAME sihai");
    let first = master(&mut world, client);
    assert_replies(&mut world, client, &[("CONFIG SET leader-placement auto leader-zone b", "+OK")]);
    world.run_for(Duration::from_secs(5));
    let second = master(&mut world, client);
    assert_ne!(first, second);
    assert_replies(&mut world, client, &[("CONFIG SET leader-zone c", "+OK")]);
    world.run_for(Duration::from_secs(5));
    assert!(![first, second].contains(&master(&mut world, client)));
    assert!(world.status(1).groups.iter().all(|group| group.leader.is_some_and(|leader| leader.0 == 3)));
}

#[test]
fn a_factor_that_does_not_fit_is_refused() {
    let mut world = cluster("abc");
    set_factor(&mut world, 1, 1);
    let client = world.connect(1);
    assert!(world.call(client, "CONFIG SET replication-factor 4").contains("must be 1, 3, 5 or 7"));
    assert_replies(&mut world, client, &[("CONFIG SET maxmemory 300000", "+OK")]);
    world.run_for(Duration::from_secs(11));
    assert!(world.call(client, "CONFIG SET replication-factor 3").starts_with("-ERR 3 replicas don't fit"));
}

#[test]
fn a_node_that_was_removed_while_down_hands_over_the_only_replica() {
    let mut world = World::cluster(3);
    let client = world.connect(1);
    assert_eq!(world.call(client, "CONFIG SET replication-factor 1"), "+OK\r\n");
    world.run_for(Duration::from_secs(15));
    let key = world.key_led_by(3);
    assert_eq!(world.call(client, &format!("SET {key} v")), "+OK\r\n");
    world.kill(3);
    world.run_for(Duration::from_secs(5));
    assert_eq!(world.call(client, "SIHAI REMOVE NODE 3 FORCE"), "+OK\r\n");
    world.run_for(Duration::from_secs(15));
    world.restart(3);
    world.run_for(Duration::from_secs(20));
    assert_ne!(world.leader_of(&key), 3);
    assert_eq!(world.call(client, &format!("GET {key}")), "$1\r\nv\r\n");
}

#[test]
fn the_only_replica_is_in_place_again_if_its_move_is_taken_back() {
    let mut world = World::cluster(3);
    let client = world.connect(1);
    assert_eq!(world.call(client, "CONFIG SET replication-factor 1"), "+OK\r\n");
    world.run_for(Duration::from_secs(15));
    let key = world.key_led_by(3);
    let shard = world.shard_of(&key).0.0;
    assert_eq!(world.call(client, &format!("SET {key} v")), "+OK\r\n");
    world.kill(3);
    for nodes in ["3 2", "2 3"] {
        assert!(!world.call(client, &format!("SIHAI MOVE {shard} {nodes}")).starts_with('-'));
    }
    world.restart(3);
    world.run_for(Duration::from_secs(5));
    let status = world.status(3);
    assert_eq!((status.not_ready, status.changes), (vec![], vec![]));
    assert!(status.groups[shard as usize].is_settled && status.groups[shard as usize].arriving.is_empty());
    assert_eq!(world.call(client, "CONFIG SET replication-factor 3"), "+OK\r\n");
    world.run_for(Duration::from_secs(15));
    world.kill(3);
    world.run_for(Duration::from_secs(3));
    assert_eq!(world.call(client, &format!("GET {key}")), "$1\r\nv\r\n");
}
