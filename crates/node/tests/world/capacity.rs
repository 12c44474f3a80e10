//! Full disks and memory caps: new data is rejected, deletions succeed, and every node reports which node is
//! out of capacity.

use crate::common::{Connection, World};
use base::{Duration, NodeId};
use node::Input;
use node::api::SystemStats;

const OK: &str = "+OK\r\n";

fn restart(world: &mut World, node: u32) {
    world.kill(node);
    world.restart(node);
    world.until_ready();
    world.run_for(Duration::from_secs(5));
}

/// Gives a node a disk reserve, and a disk with little free space beyond it.
fn shrink_disk(world: &mut World, node: u32, reserve_bytes: u64) {
    world.member(node).reserve_bytes = reserve_bytes;
    restart(world, node);
    let disk = &world.member(node).disk;
    disk.set_capacity(Some(disk.used_bytes() + (100 << 10)));
}

fn cap_memory(world: &mut World, node: u32) {
    world.restart_with_cap(node, 2 << 20);
}

fn set(world: &mut World, client: Connection, key: &str) -> String {
    world.call_args(client, &["SET", key, &"v".repeat(4_000)])
}

/// Writes until a write is rejected. Returns the number of accepted writes and the error.
fn fill(world: &mut World, client: Connection) -> (usize, String) {
    let try_write = |number| {
        world.run_for(Duration::from_millis(5));
        Some((number, set(world, client, &format!("key{number}")))).filter(|(_, reply)| reply != OK)
    };
    (0..1_000).find_map(try_write).expect("a write is refused at last")
}

fn until_writable(world: &mut World, client: Connection) {
    world.until("no node is short of room", |world| world.status(1).warnings.is_empty());
    assert_eq!(set(world, client, "after"), OK);
}

#[test]
fn node_with_a_full_disk_transfers_leadership_and_all_nodes_report_it() {
    // A reserve of 0 acts as if another program had taken the released space.
    for reserve_bytes in [512 << 10, 0] {
        let mut world = World::cluster(3);
        shrink_disk(&mut world, 2, reserve_bytes);
        assert!(world.status(1).nodes[1].leads > 0);
        let client = world.connect(1);
        for number in 0.. {
            assert!(number < 1_000, "the disk never fills");
            if world.status(2).nodes[1].health.disk_full {
                break;
            }
            set(&mut world, client, &format!("key{number}"));
        }
        world.run_for(Duration::from_secs(2));
        for node in 1..=3 {
            let overview = world.status(node);
            assert_eq!(overview.nodes[1].leads, 0, "as node {node} sees it");
            assert!(
                matches!(&overview.warnings[..], [only] if only.starts_with("the disk of node 2 is full"))
            );
            assert_eq!(overview.ready, node != 2, "{:?}", overview.not_ready);
        }
        // Far more than its reserve holds.
        for number in 0..300 {
            assert_eq!(set(&mut world, client, &format!("more{number}")), OK);
        }
        world.member(2).disk.set_capacity(None);
        world.until("it leads again", |world| world.status(1).nodes[1].leads > 0);
        until_writable(&mut world, client);
    }
}

#[test]
fn single_node_with_a_full_disk_accepts_deletions_and_recovers() {
    let mut world = World::single();
    shrink_disk(&mut world, 1, 512 << 10);
    let client = world.connect(1);
    let (written, error) = fill(&mut world, client);
    assert!(error.starts_with("-TRYAGAIN not executed: the disk of the shard's leader is full"), "{error}");
    world.run_for(Duration::from_secs(6));
    assert!(!world.status(1).ready);
    assert_eq!(world.call(client, "DEL key0"), ":1\r\n");
    assert_eq!(world.call(client, "DEL key1 key2 key3 key4"), ":4\r\n");

    // It also starts on the full disk.
    world.kill(1);
    world.restart(1);
    world.until("it serves", |world| !world.status(1).loading);
    let client = world.connect(1);
    assert_eq!(world.call(client, "DBSIZE"), format!(":{}\r\n", written - 5));
    assert_eq!(world.call(client, "FLUSHALL"), OK);
    until_writable(&mut world, client);
    assert!(world.status(1).ready);
}

#[test]
fn snapshots_that_cannot_free_the_log_leave_the_released_reserve_alone() {
    let mut world = World::single();
    shrink_disk(&mut world, 1, 512 << 10);
    let client = world.connect(1);
    let (written, _) = fill(&mut world, client);
    // The released half of the reserve, minus one segment.
    world.inject(
        1,
        Input::SystemStats(SystemStats { disk_free_bytes: Some(200 << 10), ..SystemStats::default() }),
    );
    let used = world.member(1).disk.used_bytes();
    world.run_for(Duration::from_secs(6));
    assert!(world.member(1).disk.used_bytes() < used + (32 << 10));
    for number in 10..written {
        assert_eq!(world.call(client, &format!("DEL key{number}")), ":1\r\n");
    }
    until_writable(&mut world, client);
}

#[test]
fn writes_are_rejected_before_reserves_run_out_when_most_disks_are_full() {
    let mut world = World::cluster(3);
    shrink_disk(&mut world, 2, 512 << 10);
    shrink_disk(&mut world, 3, 512 << 10);
    let client = world.connect(1);
    fill(&mut world, client);
    world.run_for(Duration::from_secs(2));
    for number in 0..300 {
        let reply = set(&mut world, client, &format!("more{number}"));
        assert!(reply.starts_with("-TRYAGAIN not executed: too few of the shard's replicas"), "{reply}");
    }
    assert_eq!(world.call(client, "FLUSHALL"), OK);
    until_writable(&mut world, client);
}

#[test]
fn followers_memory_cap_makes_every_leader_reply_oom_without_evicting() {
    let mut world = World::cluster(3);
    cap_memory(&mut world, 3);
    let client = world.connect(1);
    assert_eq!(world.call(client, "CONFIG SET maxmemory-policy allkeys-lru"), OK);
    assert_eq!(world.call(client, "DATABASE CREATE carts MODE available INDEX 1"), ":1\r\n");
    let (written, error) = fill(&mut world, client);
    assert!(error.starts_with("-OOM command not allowed: node 3 would exceed its memory limit"), "{error}");
    world.run_for(Duration::from_secs(1));
    for leader in 1..=3 {
        let key = world.key_led_by(leader);
        assert_eq!(set(&mut world, client, &key), error);
    }
    assert_eq!(world.call(client, "MSET a 1 b 2 c 3"), error);
    assert_eq!(world.call(client, "DBSIZE"), format!(":{written}\r\n"));
    assert!(world.call(client, "CONFIG GET maxmemory").ends_with("\r\n0\r\n"));
    assert!(world.status(1).nodes.iter().all(|node| node.health.memory_full() == (node.id == NodeId(3))));
    let available = world.connect(1);
    assert_eq!(world.call(available, "SELECT 1"), OK);
    assert_eq!(set(&mut world, available, "cart"), error);
    assert_eq!(world.call(client, "FLUSHALL"), OK);
    until_writable(&mut world, client);
}

#[test]
fn single_command_exceeding_the_memory_cap_is_rejected() {
    let mut world = World::single();
    cap_memory(&mut world, 1);
    let client = world.connect(1);
    assert!(world.call(client, "SETRANGE key 100000000 x").starts_with("-OOM "));
}

#[test]
fn a_maxmemory_below_the_cap_raises_the_derived_limit_by_a_fifth_at_most() {
    let mut world = World::single();
    cap_memory(&mut world, 1);
    let client = world.connect(1);
    let (derived, _) = fill(&mut world, client);
    assert_eq!(world.call(client, "CONFIG SET maxmemory 900kb"), OK);
    let (raised, error) = fill(&mut world, client);
    assert!(raised * 100 / derived == 120 && error.contains("memory cap"), "{raised}, {derived}: {error}");
}
