//! Nodes that don't keep every shard: the engines of one process, and those of a cluster of more than three.

use crate::common::{World, request};
use base::{Duration, NodeId};

const KEYS: usize = 40;

fn fill(world: &mut World) {
    let client = world.connect(1);
    for number in 0..KEYS {
        assert_eq!(world.call(client, &format!("SET k{number} <{number}>")), "+OK\r\n");
    }
}

/// Until no node has a copy that belongs elsewhere.
fn until_placed(world: &mut World) {
    world.until_ready();
    world.until("all copies are where they belong", |world| {
        world.members.values().filter_map(|member| member.node.as_ref()).all(|node| {
            let overview = node.overview(world.now);
            let kept = overview.groups.iter().filter(|group| group.own.is_some()).count();
            overview.ready && overview.nodes.iter().any(|node| node.id == overview.me && node.copies == kept)
        })
    });
}

fn assert_whole(world: &mut World, node: u32) {
    let client = world.connect(node);
    assert_eq!(world.call(client, "DBSIZE"), format!(":{KEYS}\r\n"));
}

#[test]
fn an_only_copy_comes_to_another_engine_wherever_the_power_fails() {
    for (engine, writes) in [1, 2].into_iter().flat_map(|engine| (0..40).map(move |writes| (engine, writes)))
    {
        let mut world = World::single();
        fill(&mut world);
        world.join_on(Some(1));
        world.member(engine).disk_answers = Some(writes);
        world.pass(Duration::from_secs(2));
        world.member(engine).disk_answers = None;
        [1, 2].into_iter().for_each(|node| world.crash(node));
        [1, 2].into_iter().for_each(|node| world.restart(node));
        until_placed(&mut world);
        assert_whole(&mut world, 2);
        assert_eq!(world.overview(1).nodes[1].leads, 2);
    }
}

#[test]
fn a_host_is_lost_with_all_its_engines_and_removed_with_them() {
    let mut world = World::cluster(3);
    fill(&mut world);
    let host = [3, world.join_on(Some(3)), world.join_on(Some(3))];
    until_placed(&mut world);
    host.into_iter().for_each(|node| world.crash(node));
    assert_whole(&mut world, 1);

    let client = world.connect(1);
    assert!(world.call(client, "SIHAI REMOVE NODE 3").contains("on one disk only"), "engines are no copies");
    let new = world.join();
    assert_eq!(world.call(client, "SIHAI REMOVE NODE 3"), "+OK\r\n");
    until_placed(&mut world);
    assert!(world.overview(1).nodes.iter().map(|node| node.id).eq([1, 2, new].map(NodeId)));
    assert_whole(&mut world, new);
}

#[test]
fn engines_that_read_one_wrong_clock_outvote_nobody() {
    let mut world = World::cluster(3);
    let host = [3, world.join_on(Some(3)), world.join_on(Some(3))];
    until_placed(&mut world);
    host.into_iter().for_each(|node| world.member(node).clock_ahead_ms = 3_600_000);
    world.pass(Duration::from_secs(5));
    let mut is_off =
        |node| world.member(node).notes.iter().any(|(_, note)| note.contains("hands its leaderships"));
    assert_eq!([1, 2, 3, 4, 5].map(&mut is_off), [false, false, true, true, true]);
}

#[test]
fn wait_counts_hosts_and_also_for_shards_that_are_elsewhere() {
    let mut world = World::cluster(4);
    world.join_on(Some(1));
    world.join_on(Some(2));
    until_placed(&mut world);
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
fn files_of_all_shards_come_from_nodes_that_lack_some_also_two_at_once() {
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
fn a_file_whose_lender_dies_ends_with_an_error() {
    let mut world = World::single();
    fill(&mut world);
    world.join_on(Some(1));
    until_placed(&mut world);
    let key = world.key_led_by(2);
    world.pieces =
        Some(crate::common::Pieces { limit: Some(0), ..crate::common::Pieces::of(world.home_of(&key).0) });
    let client = world.connect(1);
    assert_eq!(world.call(client, "REPLCONF rdb-only 1"), "+OK\r\n");
    world.send(client, &request(&["SYNC"]));
    world.until("a lost piece is asked for again", |world| {
        world.pieces.as_ref().is_some_and(|it| it.asked.len() > 1)
    });
    world.crash(2);
    world.pass(Duration::from_secs(5));
    let said = world.take(client);
    assert!(
        said.trim_start().starts_with("-ERR the data can't be given: node 2 gives its snapshot"),
        "{said}"
    );
}
