//! Plain clients and cluster clients count every key once.

use crate::common::{World, assert_replies, converse};
use base::{Duration, OrdSet};
use resp::Frame;

const NODES: std::ops::RangeInclusive<u32> = 1..=5;

/// Five nodes with spread leaders and 100 keys, of which one has a TTL. Some nodes lack some shards.
fn filled() -> World {
    let mut world = World::cluster(5);
    world.run_for(Duration::from_secs(20));
    let client = world.connect(1);
    let pairs: String = (1..100).map(|number| format!(" key:{number} 1")).collect();
    assert_replies(&mut world, client, &[(&format!("MSET{pairs}"), "+OK"), ("SET key:0 1 EX 1000", "+OK")]);
    world.run_for(Duration::from_secs(1));
    world
}

fn ask(world: &mut World, node: u32, command: &str) -> String {
    let client = world.connect(node);
    world.call(client, command)
}

/// The id of the node with this address.
fn node_at(address: &str) -> u32 {
    address.strip_prefix("10.0.0.").unwrap()[..1].parse().unwrap()
}

/// The masters by CLUSTER SLOTS and by CLUSTER NODES, as libraries read them.
fn masters(world: &mut World, asked: u32) -> [OrdSet<u32>; 2] {
    let slots = ask(world, asked, "CLUSTER SLOTS");
    let (slots, _) = Frame::parse(slots.as_bytes()).unwrap().unwrap();
    let by_slots = slots.elements().unwrap().iter().map(|range| {
        let master = &range.elements().unwrap()[2];
        node_at(str::from_utf8(master.elements().unwrap()[0].as_bytes().unwrap()).unwrap())
    });
    let nodes = ask(world, asked, "CLUSTER NODES");
    let lines = nodes.lines().filter(|line| line.contains("master"));
    [by_slots.collect(), lines.map(|line| node_at(line.split(' ').nth(1).unwrap())).collect()]
}

/// The number of keys by DBSIZE, KEYS, SCAN and INFO, summed over these nodes.
fn sums(world: &mut World, nodes: &OrdSet<u32>) -> [usize; 4] {
    let mut sums = [0; 4];
    for &node in nodes {
        sums[0] += ask(world, node, "DBSIZE")[1..].trim().parse::<usize>().unwrap();
        sums[1] += ask(world, node, "KEYS *").matches("key:").count();
        sums[2] += ask(world, node, "SCAN 0 COUNT 1000").matches("key:").count();
        let info = ask(world, node, "INFO");
        sums[3] +=
            info.split_once("db0:keys=").map_or(0, |(_, it)| it.split(',').next().unwrap().parse().unwrap());
    }
    sums
}

#[test]
fn sums_over_the_masters_count_each_key_once() {
    let mut world = filled();
    assert!(
        NODES
            .filter(|node| world
                .status(*node)
                .groups
                .iter()
                .any(|it| it.leader.is_some_and(|it| it.0 == *node)))
            .count()
            > 1
    );
    for emulation in ["auto", "yes"] {
        assert_eq!(ask(&mut world, 1, &format!("CONFIG SET cluster-emulation {emulation}")), "+OK\r\n");
        world.run_for(Duration::from_secs(5));
        let first = masters(&mut world, 1);
        for asked in NODES {
            assert_eq!(masters(&mut world, asked), first, "{emulation}: all nodes name the same masters");
        }
        for nodes in first {
            assert_eq!(sums(&mut world, &nodes), [100; 4], "{emulation}: {nodes:?}");
        }
    }
}

#[test]
fn every_node_counts_the_keys_of_shards_that_it_lacks() {
    let mut world = filled();
    assert!(NODES.into_iter().any(|node| world.status(node).groups.iter().any(|it| it.local.is_none())));
    let assert_whole = |world: &mut World, node: u32| {
        let client = world.connect(node);
        let replies = converse(world, client, "INFO keyspace; DATABASE INFO 0; DATABASE LIST; PING");
        assert!(
            replies.contains("db0:keys=100,expires=1,") && replies.ends_with("+PONG"),
            "{node}: {replies}"
        );
        assert_eq!(replies.matches("keys :100").count(), 2, "{node}: {replies}");
    };
    NODES.for_each(|node| assert_whole(&mut world, node));
    // Until the next election, the followers' counts stand in.
    let leader = world.leader_of("key:1");
    world.kill(leader);
    NODES.filter(|node| *node != leader).for_each(|node| assert_whole(&mut world, node));
}

#[test]
fn dbsize_counts_the_live_keys_of_local_shards_in_one_step() {
    let _one_step = base::marks::expect("keys_counted_in_one_step");
    let mut world = World::with(node::Config { shards: 16, ..crate::common::config() });
    let client = world.connect(1);
    for nth in 0..40 {
        let expiry = if nth < 10 { " PX 500" } else { "" };
        assert_eq!(world.call(client, &format!("SET k{nth} v{expiry}")), "+OK\r\n");
    }
    let replies = crate::common::converse(&mut world, client, "DBSIZE; SET other v; DBSIZE; DBSIZE");
    assert_eq!(replies, ":40 +OK :41 :41");
    world.run_for(base::Duration::from_secs(30));
    let before = world.status(1).counters.proposals;
    assert_eq!(world.call(client, "DBSIZE"), ":31\r\n");
    assert_eq!(world.status(1).counters.proposals, before);
}
