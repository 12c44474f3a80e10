//! Stalled engines and long disk writes cause no election, and failures still do.

use crate::common::{World, request_of};
use base::{Duration, NodeId};
use bytes::Bytes;
use node::Input;

const STALL: Duration = Duration::from_secs(2);
const KEEPALIVE_INTERVAL: Duration = Duration::from_millis(50);

/// A cluster whose leaders are where they will stay.
fn settled(nodes: u32) -> World {
    let mut world = World::cluster(nodes.into());
    world.run_for(Duration::from_secs(4));
    world
}

/// The sum of the newest terms of all groups.
fn terms(world: &World, nodes: u32) -> u64 {
    let of = |node| world.status(node).groups.iter().map(|group| group.term.0).sum();
    (1..=nodes).map(of).max().unwrap_or(0)
}

/// Stalls these nodes, whose drivers send keepalives meanwhile if `keeps_alive`.
fn stall(world: &mut World, nodes: u32, stalled: &[u32], keeps_alive: bool) {
    stalled.iter().for_each(|node| world.member(*node).paused = true);
    let end = world.now + STALL;
    while world.now < end {
        world.run_for(KEEPALIVE_INTERVAL);
        for from in stalled.iter().filter(|_| keeps_alive) {
            for to in (1..=nodes).filter(|to| to != from) {
                world.inject(to, Input::Peer { from: NodeId(*from), bytes: Bytes::new() });
            }
        }
    }
    stalled.iter().for_each(|node| world.member(*node).paused = false);
    world.run_for(Duration::from_secs(1));
}

#[test]
fn a_stall_of_all_nodes_at_once_causes_no_election() {
    for nodes in [1, 3, 5] {
        let mut world = settled(nodes);
        let before = terms(&world, nodes);
        stall(&mut world, nodes, &Vec::from_iter(1..=nodes), false);
        assert_eq!(terms(&world, nodes), before, "{nodes} nodes");
    }
}

#[test]
fn a_leader_and_then_its_followers_stall_without_an_election_if_they_send_keepalives() {
    for nodes in [3, 5] {
        let mut world = settled(nodes);
        let (before, leader) = (terms(&world, nodes), world.leader_of("k"));
        stall(&mut world, nodes, &[leader], true);
        stall(&mut world, nodes, &Vec::from_iter((1..=nodes).filter(|node| *node != leader)), true);
        assert_eq!((terms(&world, nodes), world.relinks), (before, 0), "{nodes} nodes");
        stall(&mut world, nodes, &[leader], false);
        assert!(terms(&world, nodes) > before, "a silent leader is replaced");
    }
}

#[test]
fn keepalives_do_not_cover_for_a_leader_that_has_stepped_down() {
    let mut world = settled(3);
    let leader = world.leader_of("k");
    let before = terms(&world, 3);
    world.member(leader).disk_hangs = true;
    let client = world.connect(leader);
    world.send(client, &request_of(&[b"SET", b"k", b"v"]));
    for _ in 0..40 {
        world.run_for(KEEPALIVE_INTERVAL);
        for to in (1..=3).filter(|to| *to != leader) {
            world.inject(to, Input::Peer { from: NodeId(leader), bytes: Bytes::new() });
        }
    }
    assert!(terms(&world, 3) > before);
}

#[test]
fn a_large_write_may_take_long_but_not_for_ever() {
    let mut world = settled(3);
    let (before, leader) = (terms(&world, 3), world.leader_of("k"));
    let client = world.connect(leader);
    world.member(leader).disk_hangs = true;
    world.send(client, &request_of(&[b"SET", b"k", &vec![7; 8 << 20]]));
    world.run_for(Duration::from_millis(800));
    assert_eq!((world.take(client).as_str(), terms(&world, 3)), ("+OK\r\n", before));
    world.run_for(Duration::from_secs(2));
    assert!(terms(&world, 3) > before, "the disk hangs");
}

#[test]
fn memory_purge_frees_what_a_flush_has_left() {
    let mut world = World::single();
    let client = world.connect(1);
    let members: Vec<String> = (0..2_000).map(|member| member.to_string()).collect();
    let args = ["SADD", "k"].into_iter().chain(members.iter().map(String::as_str));
    assert_eq!(world.call_args(client, &args.collect::<Vec<_>>()), ":2000\r\n");
    let pending = |world: &mut World| {
        let info = world.exchange(client, &request_of(&[b"INFO", b"memory"]));
        !info.contains("lazyfree_pending_objects:0\r\n")
    };
    assert_eq!(world.exchange(client, &request_of(&[b"FLUSHALL"])), "+OK\r\n");
    assert!(pending(&mut world));
    assert_eq!(world.exchange(client, &request_of(&[b"MEMORY", b"PURGE"])), "+OK\r\n");
    assert!(!pending(&mut world));
}
