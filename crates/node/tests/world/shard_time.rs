//! After all clocks were wrong, a shard's time steps back. It waits longer if it has recorded no jump.

use crate::common::{World, assert_replies, config};
use base::{Duration, NodeId};

const HOURS_8: u64 = 8 * 3_600_000;

fn set_clocks(world: &mut World, ahead_ms: u64) {
    for node in 1..=3 {
        world.member(node).clock_ahead_ms = ahead_ms;
        let wall = world.wall().plus(ahead_ms);
        world.inject(node, node::Input::WallClock(wall));
    }
    world.run_for(Duration::from_secs(1));
}

fn is_reported(world: &World) -> bool {
    let status = world.status(1);
    let mut faults = (1..=3).flat_map(|node| &status.node(NodeId(node)).expect("a member").faults);
    faults.any(|fault| fault.name() == "shard_time_ahead")
}

fn restart_all(world: &mut World) {
    (1..=3).for_each(|node| world.kill(node));
    (1..=3).for_each(|node| world.restart(node));
    world.until_ready();
}

#[test]
fn the_time_steps_back_after_a_jump_and_revives_nothing() {
    for restarts in [false, true] {
        let mut world = World::cluster(3);
        world.run_for(Duration::from_secs(4));
        let client = world.connect(1);
        let before = [
            ("SET {a}short v EX 100", "+OK"),
            ("SET {a}long v EX 100000", "+OK"),
            ("HSET {a}hash gone 1 kept 1", ":2"),
            ("HEXPIRE {a}hash 100 FIELDS 1 gone", "*1\r\n:1"),
        ];
        assert_replies(&mut world, client, &before);
        let deadline = world.call(client, "PEXPIRETIME {a}long");
        set_clocks(&mut world, HOURS_8);
        let first_id = world.call(client, "XADD {a}stream * f v");
        set_clocks(&mut world, 0);
        if restarts {
            restart_all(&mut world);
        }
        let (client, soon) = (world.connect(1), world.wall().0 / 1000 + 60);
        let script = "EVAL return(redis.call('SET',KEYS[1],'v','EX',5)) 1 {a}lock";
        for command in ["SET {a}lock v PX 500", &format!("SET {{a}}lock v EXAT {soon}"), script] {
            assert!(world.call(client, command).starts_with("-TRYAGAIN"), "{command}");
        }
        world.until("the fault is reported", is_reported);
        world.run_for(Duration::from_secs(12));
        assert!(!is_reported(&world));

        restart_all(&mut world);
        let client = world.connect(1);
        let after = [
            ("EXISTS {a}short", ":0"),
            ("HKEYS {a}hash", "*1\r\n$4\r\nkept"),
            ("PEXPIRETIME {a}long", deadline.trim_end()),
            (&format!("SET {{a}}dated v EXAT {soon}"), "+OK"),
            ("SET {a}lock v PX 500", "+OK"),
            ("EXISTS {a}dated {a}lock", ":2"),
        ];
        assert_replies(&mut world, client, &after);
        assert!(world.call(client, "XADD {a}stream * f v") > first_id);
        world.run_for(Duration::from_secs(1));
        assert_eq!(world.call(client, "EXISTS {a}lock"), ":0\r\n");
    }
}

#[test]
fn a_shard_whose_split_carries_the_jump_steps_back_too() {
    let mut world = World::cluster_with(3, node::Config { shards: 1, ..config() });
    world.run_for(Duration::from_secs(4));
    let client = world.connect(1);
    assert_eq!(world.call(client, "SET a v"), "+OK\r\n");
    set_clocks(&mut world, HOURS_8);
    assert!(!world.call(client, "SIHAI SPLIT 1").starts_with('-'));
    set_clocks(&mut world, 0);
    world.run_for(Duration::from_secs(15));
    assert_ne!(world.shard_of("a").0, world.shard_of("b").0);
    assert_replies(&mut world, client, &[("SET a v EX 5", "+OK"), ("SET b v EX 5", "+OK")]);
}

#[test]
fn the_time_waits_for_clocks_that_are_behind() {
    let mut world = World::cluster(3);
    set_clocks(&mut world, HOURS_8);
    restart_all(&mut world);
    let client = world.connect(1);
    assert_eq!(world.call(client, "SET lock v EX 100"), "+OK\r\n");
    set_clocks(&mut world, 0);
    world.run_for(Duration::from_secs(20));
    assert!(is_reported(&world) && world.call(client, "EXPIRE lock 5").starts_with("-TRYAGAIN"));
    set_clocks(&mut world, HOURS_8);
    assert!(!is_reported(&world));
    assert_eq!(world.call(client, "EXPIRE lock 5"), ":1\r\n");
}

/// The shards get their first entries after a start with wrong clocks, so they record no jump.
#[test]
fn the_time_steps_back_although_it_was_ahead_from_the_start() {
    let mut world = World::cluster(3);
    set_clocks(&mut world, HOURS_8);
    restart_all(&mut world);
    let client = world.connect(1);
    assert_replies(&mut world, client, &[("SET {a}short v PX 500", "+OK"), ("SET {a}long v EX 100", "+OK")]);
    world.run_for(Duration::from_secs(1));
    set_clocks(&mut world, 0);
    let dated = format!("SET {{a}}dated v EXAT {}", world.wall().0 / 1000 + 60);
    assert!(world.call(client, &dated).starts_with("-TRYAGAIN"));
    world.run_for(Duration::from_secs(33));
    assert!(!is_reported(&world));
    let after = [("SET {a}lock v PX 500", "+OK"), (&dated, "+OK"), ("EXISTS {a}short", ":0")];
    assert_replies(&mut world, client, &after);
    world.run_for(Duration::from_secs(1));
    assert_replies(&mut world, client, &[("EXISTS {a}lock", ":0"), ("EXISTS {a}long {a}dated", ":2")]);
}

#[test]
fn every_node_reports_a_wrong_clock_until_it_is_right() {
    for (nodes, wrong) in [(2, &["clocks_differ"; 2][..]), (3, &["clock_skewed"]), (4, &["clock_skewed"])] {
        let mut world = World::cluster(u64::from(nodes));
        for (offset_ms, expected) in [(2000, wrong), (0, &[])] {
            world.member(nodes).clock_ahead_ms = offset_ms;
            let wall = world.wall().plus(offset_ms);
            world.inject(nodes, node::Input::WallClock(wall));
            world.run_for(Duration::from_secs(3));
            for status in (1..=nodes).map(|node| world.status(node)) {
                let faults = status.nodes.iter().flat_map(|node| &node.faults);
                assert_eq!(Vec::from_iter(faults.map(|fault| fault.name())), expected);
            }
        }
    }
}
