//! An idle node without peers ticks less often, and no timeout of a client is later for that.

use crate::common::{World, request};
use base::Duration;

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
fn an_idle_node_with_peers_keeps_its_regular_ticks() {
    let flushes = flushes_in(&mut idle(3), 2);
    assert!(flushes >= 80, "{flushes} flushes");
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
