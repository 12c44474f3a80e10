//! An idle node sleeps between its heartbeats, and no timeout or detection of a failure is later for that.

use crate::common::{World, request};
use base::{Duration, NodeId};

/// A cluster that has been idle for a while.
fn idle(nodes: u64) -> World {
    let mut world = World::cluster(nodes);
    world.run_for(Duration::from_secs(10));
    world
}

/// The number of flushes of node 1 in the next `seconds`.
fn flushes_in(world: &mut World, seconds: u64) -> u64 {
    let before = world.status(1).counters.flushes;
    world.run_for(Duration::from_secs(seconds));
    world.status(1).counters.flushes - before
}

#[test]
fn an_idle_node_without_peers_rarely_wakes_up() {
    let flushes = flushes_in(&mut idle(1), 10);
    assert!(flushes <= 80, "{flushes} flushes");
}

#[test]
fn an_idle_cluster_sleeps_without_an_election_or_a_fault() {
    let mut world = idle(3);
    let terms = |world: &World| Vec::from_iter(world.status(1).groups.iter().map(|group| group.term));
    let (before, _quiet) = (terms(&world), base::marks::expect("quiet_node_sleeps"));
    world.run_for(Duration::from_secs(20));
    assert_eq!(terms(&world), before);
    assert!(world.status(1).nodes.iter().all(|node| node.faults.is_empty()));
}

#[test]
fn a_command_that_waits_on_an_idle_node_ends_within_a_tick_of_its_time() {
    let waits = [(&["BLPOP", "list", "3"][..], "*-1\r\n"), (&["DEBUG", "SLEEP", "3"], "+OK\r\n")];
    for ((command, reply), offset_ms) in waits.into_iter().flat_map(|it| [(it, 0), (it, 70)]) {
        let mut world = idle(1);
        world.run_for(Duration::from_millis(offset_ms));
        let client = world.connect(1);
        world.send(client, &request(command));
        world.run_for(Duration::from_millis(3026));
        assert_eq!(world.take(client), reply, "{command:?}");
    }
}

#[test]
fn an_idle_cluster_replaces_a_leader_that_falls_silent() {
    let mut world = idle(3);
    let (group, leader) = world.shard_of("key");
    let NodeId(leader) = leader.expect("a leader");
    world.member(leader).paused = true;
    world.run_for(Duration::from_secs(1));
    let successor = world.status(leader % 3 + 1).groups[group.0 as usize].leader;
    assert!(successor.is_some_and(|node| node != NodeId(leader)), "{successor:?}");
}
