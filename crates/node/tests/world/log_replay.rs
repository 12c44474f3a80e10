//! A start replays its log from disk.

use crate::common::{World, config};
use base::Duration;
use node::Config;

const APPENDS: usize = 200;

/// A log of many loads, on every node.
fn with_long_log(nodes: u64) -> World {
    let mut world = World::cluster_with(nodes, Config { shards: 1, append_bytes_max: 4 << 10, ..config() });
    let client = world.connect(1);
    (0..APPENDS).for_each(|_| drop(world.call_args(client, &["APPEND", "k", &"x".repeat(1000)])));
    world
}

/// Restarts a node, whose disk hangs in the middle of the replay.
fn restart_halfway(world: &mut World, node: u32) {
    world.kill(node);
    world.member(node).disk_budget = Some(20);
    world.restart(node);
    world.run_for(Duration::from_secs(6));
}

fn assert_whole(world: &mut World, node: u32) {
    world.member(node).disk_budget = None;
    world.resume_disk(node);
    world.until_ready();
    let client = world.connect(node);
    assert_eq!(world.call(client, "STRLEN k"), format!(":{APPENDS}000\r\n"));
}

#[test]
fn a_node_is_loading_until_its_log_is_replayed_and_says_how_far_it_is() {
    let mut world = with_long_log(1);
    restart_halfway(&mut world, 1);
    let client = world.connect(1);
    assert!(world.call(client, "STRLEN k").starts_with("-LOADING"));
    let (loaded, total) = world.status(1).loading_bytes;
    assert!((total / 10..total / 2).contains(&loaded), "{loaded} of {total}");
    assert!(
        world.member(1).logs.iter().any(|(_, text)| text.starts_with("loading the snapshots and the log"))
    );
    assert_whole(&mut world, 1);
}

#[test]
fn a_log_that_is_corrupted_during_its_replay_is_replaced() {
    let mut world = with_long_log(3);
    restart_halfway(&mut world, 3);
    let disk = world.member(3).disk.clone();
    for name in disk.names() {
        let content = disk.content(&name).unwrap();
        let last = content.windows(100).rposition(|it| it == [b'x'; 100]).unwrap_or(0);
        (0..last)
            .step_by(5000)
            .filter(|at| content[*at] == b'x')
            .for_each(|at| _ = disk.corrupt(&name, at as u64, 1));
    }
    assert_whole(&mut world, 3);
    assert!(world.member(3).logs.iter().any(|(_, text)| text.contains("can't be trusted")));
}
