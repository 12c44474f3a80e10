//! Nodes that host only some shards: the engines of one process, and the nodes of a cluster of more than
//! three.

use crate::common::{World, request};
use base::{Duration, NodeId};

const KEYS: usize = 40;

fn fill(world: &mut World) {
    let client = world.connect(1);
    for number in 0..KEYS {
        assert_eq!(world.call(client, &format!("SET k{number} <{number}>")), "+OK\r\n");
    }
}

/// Runs until every node hosts exactly the replicas that are assigned to it.
fn until_placed(world: &mut World) {
    world.until_ready();
    world.until("all copies are where they belong", |world| {
        world.members.values().filter_map(|member| member.node.as_ref()).all(|node| {
            let overview = node.status(world.now);
            let kept = overview.groups.iter().filter(|group| group.local.is_some()).count();
            overview.ready
                && overview.nodes.iter().any(|node| node.id == overview.me && node.replicas == kept)
        })
    });
}

fn assert_all_keys(world: &mut World, node: u32) {
    let client = world.connect(node);
    assert_eq!(world.call(client, "DBSIZE"), format!(":{KEYS}\r\n"));
}

#[test]
fn sole_replica_moves_between_engines_despite_power_loss_at_any_point() {
    for (engine, writes) in [1, 2].into_iter().flat_map(|engine| (0..40).map(move |writes| (engine, writes)))
    {
        let mut world = World::single();
        fill(&mut world);
        world.join_on(Some(1));
        world.member(engine).disk_budget = Some(writes);
        world.run_for(Duration::from_secs(2));
        world.member(engine).disk_budget = None;
        [1, 2].into_iter().for_each(|node| world.crash(node));
        [1, 2].into_iter().for_each(|node| world.restart(node));
        until_placed(&mut world);
        assert_all_keys(&mut world, 2);
        assert_eq!(world.status(1).nodes[1].leads, 2);
    }
}

#[test]
fn a_host_is_lost_with_all_its_engines_and_removed_with_them() {
    let mut world = World::cluster(3);
    fill(&mut world);
    let host = [3, world.join_on(Some(3)), world.join_on(Some(3))];
    until_placed(&mut world);
    host.into_iter().for_each(|node| world.crash(node));
    assert_all_keys(&mut world, 1);

    let client = world.connect(1);
    assert!(world.call(client, "SIHAI REMOVE NODE 3").contains("on one disk only"), "engines are no copies");
    let new = world.join();
    assert_eq!(world.call(client, "SIHAI REMOVE NODE 3"), "+OK\r\n");
    until_placed(&mut world);
    assert!(world.status(1).nodes.iter().map(|node| node.id).eq([1, 2, new].map(NodeId)));
    assert_all_keys(&mut world, new);
}

#[test]
fn engines_sharing_a_wrong_clock_count_as_one() {
    let mut world = World::cluster(3);
    let host = [3, world.join_on(Some(3)), world.join_on(Some(3))];
    until_placed(&mut world);
    host.into_iter().for_each(|node| world.member(node).clock_ahead_ms = 3_600_000);
    world.run_for(Duration::from_secs(5));
    let mut is_off =
        |node| world.member(node).logs.iter().any(|(_, line)| line.contains("transfers its leaderships"));
    assert_eq!([1, 2, 3, 4, 5].map(&mut is_off), [false, false, true, true, true]);
}

#[test]
fn wait_counts_hosts_including_for_remote_shards() {
    let mut world = World::cluster(4);
    world.join_on(Some(1));
    world.join_on(Some(2));
    until_placed(&mut world);
    // A heartbeat tells of the quorums of remote shards.
    world.run_for(Duration::from_millis(100));
    let client = world.connect(1);
    assert_eq!(world.call(client, "CONFIG SET min-replicas-to-write 1"), "+OK\r\n");
    fill(&mut world);
    assert_eq!(world.call(client, "WAIT 1 100"), ":1\r\n");
    assert_eq!(world.call(client, "DATABASE CREATE carts MODE available"), ":16\r\n");
    world.until_ready();
    for command in ["SELECT carts", "SET k v"] {
        assert_eq!(world.call(client, command), "+OK\r\n");
    }
    assert_eq!(world.call(client, "WAIT 5 2000"), ":3\r\n");
}

#[test]
fn concurrent_exports_work_on_nodes_that_lack_some_shards() {
    let mut world = World::cluster(5);
    fill(&mut world);
    until_placed(&mut world);
    let clients = [world.connect(1), world.connect(5)];
    assert!(world.call(clients[0], "SYNC").contains("only a node that keeps every shard can be followed"));
    for client in clients {
        assert_eq!(world.call(client, "REPLCONF rdb-only 1"), "+OK\r\n");
    }
    clients.into_iter().for_each(|client| world.send(client, &request(&["SYNC"])));
    for client in clients {
        world.until_closed(client);
        let file = world.take(client);
        assert!((0..KEYS).all(|number| file.matches(&format!("<{number}>")).count() == 1), "{file}");
    }
}

#[test]
fn export_fails_when_a_remote_snapshots_node_dies() {
    let mut world = World::single();
    fill(&mut world);
    world.join_on(Some(1));
    until_placed(&mut world);
    let key = world.key_led_by(2);
    world.chunks = Some(crate::common::ChunkTap {
        limit: Some(0),
        ..crate::common::ChunkTap::of(world.shard_of(&key).0)
    });
    let client = world.connect(1);
    assert_eq!(world.call(client, "REPLCONF rdb-only 1"), "+OK\r\n");
    world.send(client, &request(&["SYNC"]));
    world.until("a lost piece is asked for again", |world| {
        world.chunks.as_ref().is_some_and(|it| it.requested.len() > 1)
    });
    world.crash(2);
    world.run_for(Duration::from_secs(5));
    let reply = world.take(client);
    assert!(
        reply
            .trim_start()
            .starts_with("-ERR the data can't be given: node 2 has stopped serving its snapshot"),
        "{reply}"
    );
}
