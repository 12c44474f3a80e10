//! Clock skew must never expire a key of a consistent database early (decision 4).

use crate::common::{World, request};
use base::Duration;

/// Regression, found by the simulator: a node's clock jumped by hours while the node was partitioned and had
/// only a few heartbeat samples. It considered them too few to judge, won an election after the partition
/// healed, and advanced its shard's time by those hours.
#[test]
fn few_heartbeats_suffice_to_detect_a_large_clock_jump() {
    let mut world = World::cluster(3);
    world.crash(2);
    world.restart(2);
    world.run_for(Duration::from_millis(150));
    world.isolate(2);
    world.member(2).clock_ahead_ms = 6 * 3_600_000;
    world.run_for(Duration::from_secs(2));
    let logs = format!("{:?}", world.member(2).logs);
    assert!(logs.contains("ahead of the majority"), "{logs}");
}

/// The monotonic clock of a suspended machine may stand still, so that its wall clock seems to jump.
#[test]
fn a_leader_shows_no_key_that_has_expired_during_a_suspension() {
    let mut world = World::cluster(3);
    let (key, client) = (world.key_led_by(1), world.connect(1));
    world.call(client, &format!("SET {key} v EX 10"));
    world.run_for(Duration::from_secs(2));
    for node in 1..=3 {
        world.member(node).clock_ahead_ms = 20_000;
        world.inject(node, node::Input::WallClock(world.wall().plus(20_000)));
    }
    let reply = world.call(client, &format!("EXISTS {key}"));
    assert!(reply.starts_with("-TRYAGAIN") || reply == ":0\r\n", "{reply}");
    world.run_for(Duration::from_secs(2));
    assert_eq!(world.call(client, &format!("EXISTS {key}")), ":0\r\n");
}

/// The node starts with a clock that is hours ahead, and has only one peer to compare it with.
#[test]
fn later_of_two_skewed_clocks_expires_no_key() {
    let mut world = World::cluster(3);
    let (client, key) = (world.connect(1), world.key_led_by(2));
    assert_eq!(world.call(client, &format!("SET {key} v EX 3600")), "+OK\r\n");
    world.crash(3);
    world.crash(2);
    world.member(2).clock_ahead_ms = 6 * 3_600_000;
    world.restart(2);
    world.run_for(Duration::from_secs(10));
    assert_eq!(world.call(client, &format!("GET {key}")), "$1\r\nv\r\n");
}

/// The node stalls right after its start, so it wakes up ready to campaign and without a usable clock sample.
#[test]
fn node_without_clock_samples_is_not_elected() {
    let _mark = base::marks::expect("vote_precedes_heartbeat");
    let mut world = World::cluster(3);
    let client = world.connect(1);
    let keys: Vec<String> = (0..100).map(|number| format!("key:{number}")).collect();
    for key in &keys {
        assert_eq!(world.call(client, &format!("SET {key} v EX 3600")), "+OK\r\n");
    }
    world.crash(3);
    world.crash(2);
    world.run_for(Duration::from_secs(2));
    world.member(2).clock_ahead_ms = 6 * 3_600_000;
    world.isolate(2);
    world.restart(2);
    world.run_for(Duration::from_secs(1));
    world.member(2).paused = true;
    world.heal();
    world.run_for(Duration::from_secs(1));
    world.member(2).paused = false;
    world.run_for(Duration::from_secs(10));
    assert_eq!(world.call(client, &format!("EXISTS {}", keys.join(" "))), ":100\r\n");
}

#[test]
fn any_engine_of_a_host_shows_that_a_clock_is_far_ahead() {
    let mut world = World::cluster(3);
    world.join_on(Some(1));
    world.until_ready();
    world.crash(2);
    world.member(2).clock_ahead_ms = 6 * 3_600_000;
    [1, 3].into_iter().for_each(|node| world.cut_link(2, node));
    world.restart(2);
    world.run_for(Duration::from_secs(2));
    assert!(detected_clock_skew(&mut world, 2));
}

#[test]
fn a_read_behind_a_stalled_entry_shows_no_expired_key() {
    let mut world = World::cluster(1);
    let [first, second] = [(); 2].map(|()| world.connect(1));
    world.call(first, "SET key v PX 1000");
    world.member(1).disk_hangs = true;
    world.run_for(Duration::from_millis(400));
    // The reply of TTL needs an entry with a later time.
    world.send(first, &request(&["TTL", "key"]));
    world.run_for(Duration::from_secs(2));
    world.send(second, &request(&["EXISTS", "key"]));
    world.run_for(Duration::from_millis(10));
    world.resume_disk(1);
    world.run_for(Duration::from_millis(100));
    assert_eq!(world.take(second), ":0\r\n");
}

const DAY_MS: u64 = 86_400_000;

/// True if the node has ever judged its own clock to be wrong.
fn detected_clock_skew(world: &mut World, node: u32) -> bool {
    world.member(node).logs.iter().any(|(_, text)| text.contains("transfers its leaderships"))
}

/// Regression, found by the simulator: a machine whose clock was years ahead was replaced. The removed node,
/// whose replicas were still needed, counted as a witness in addition to the new one. The two correct clocks
/// were judged wrong, shard time stalled, and keys written meanwhile expired early.
#[test]
fn removed_nodes_clock_is_ignored() {
    for wrong_ms in [2 * DAY_MS, 0] {
        let mut world = World::cluster_with(4, node::Config { shards: 4, ..crate::common::config() });
        (1..=4).for_each(|node| world.member(node).clock_ahead_ms = DAY_MS);
        world.run_for(Duration::from_secs(3));
        world.member(3).clock_ahead_ms = wrong_ms;
        world.run_for(Duration::from_secs(3));
        world.crash(3);
        world.run_for(Duration::from_secs(2));
        // Keep node 4 from taking over node 3's replicas.
        world.member(4).disk_hangs = true;
        world.run_for(Duration::from_secs(2));
        let client = world.connect(1);
        assert_eq!(world.call(client, "SIHAI REMOVE NODE 3"), "+OK\r\n");
        (1..=2).for_each(|node| world.member(node).logs.clear());
        world.member(4).clock_ahead_ms = wrong_ms;
        world.run_for(Duration::from_secs(3));
        assert_eq!([1, 2].map(|node| detected_clock_skew(&mut world, node)), [false; 2], "{wrong_ms}");
    }
}

/// A tie must be decided for the earlier clocks: shard time never goes back, and an expired key is gone for
/// good.
#[test]
fn on_a_tie_the_clocks_that_are_ahead_are_distrusted() {
    let mut world = World::cluster_with(4, node::Config { shards: 4, ..crate::common::config() });
    let client = world.connect(1);
    for key in 0..20 {
        assert_eq!(world.call(client, &format!("SET k{key} v EX 3600")), "+OK\r\n");
    }
    world.run_for(Duration::from_secs(3));
    for node in [3, 4] {
        world.member(node).clock_ahead_ms = DAY_MS;
        world.run_for(Duration::from_secs(3));
    }
    assert_eq!([1, 2, 3, 4].map(|node| detected_clock_skew(&mut world, node)), [false, false, true, true]);
    assert_eq!(world.call(client, "DBSIZE"), ":20\r\n");
}

/// Regression, found by the simulator: two clocks were ahead by different amounts, and the median one
/// considered itself the majority's.
#[test]
fn median_clock_is_not_trusted_without_agreement() {
    let mut world = World::cluster(3);
    let (client, key) = (world.connect(3), world.key_led_by(1));
    assert_eq!(world.call(client, &format!("SET {key} v EX 3600")), "+OK\r\n");
    for (node, days) in [(2, 2), (1, 1)] {
        world.member(node).clock_ahead_ms = days * DAY_MS;
        world.run_for(Duration::from_secs(3));
    }
    assert_eq!(world.call(client, &format!("GET {key}")), "$1\r\nv\r\n");
}

/// Regression, found by the simulator: no node with a correct clock could lead, so the shard's time stalled.
/// A TTL was counted from the stalled time, and most of it had elapsed when time resumed.
#[test]
fn relative_ttls_are_rejected_while_shard_time_is_stalled() {
    let mut world = World::cluster(3);
    let (key, other) = (world.key_led_by(1), world.key_led_by(2));
    world.member(2).clock_ahead_ms = 10_000;
    world.member(3).clock_ahead_ms = 5_000;
    world.run_for(Duration::from_secs(3));
    world.crash(3);
    world.run_for(Duration::from_secs(10));
    for node in [1, 2] {
        let client = world.connect(node);
        assert_eq!(world.call(client, &format!("SET {key} px")), "+OK\r\n");
        for command in ["SET _ v PX 3000", "SET _ v nx ex 3", "PEXPIRE _ 3000", "SETEX _ 3 v", "GETEX _ EX 3"]
        {
            let reply = world.call(client, &command.replace('_', &key));
            assert!(reply.starts_with("-TRYAGAIN") && reply.contains("clock"), "{command}: {reply}");
        }
        for command in ["MULTI".to_string(), format!("SET {other} v"), format!("EXPIRE {key} 3")] {
            world.call(client, &command);
        }
        let reply = world.call(client, "EXEC");
        assert!(reply.starts_with("-TRYAGAIN") && reply.contains("clock"), "{reply}");
        assert_eq!(world.call(client, &format!("EXISTS {other}")), ":0\r\n");
        assert_eq!(world.call(client, &format!("TTL {key}")), ":-1\r\n");
    }
    world.member(1).clock_ahead_ms = 5_000;
    world.run_for(Duration::from_secs(3));
    let client = world.connect(2);
    assert_eq!(world.call(client, &format!("SET {key} v EX 100")), "+OK\r\n");
    assert_eq!(world.call(client, &format!("TTL {key}")), ":100\r\n");
}

const LOCK: &str = "return redis.call('SET', KEYS[1], 'v', 'EX', 100)";

/// Scripts run on the gateway node. Regression: a gateway with a wrong clock used the time of the shard's
/// last entry, however old.
#[test]
fn script_on_a_node_with_a_wrong_clock_sets_the_full_ttl() {
    let mut world = World::cluster(3);
    let key = world.key_led_by(1);
    world.member(2).clock_ahead_ms = DAY_MS;
    world.run_for(Duration::from_secs(20));
    let client = world.connect(2);
    assert_eq!(world.call_args(client, &["EVAL", LOCK, "1", &key]), "+OK\r\n");
    assert_eq!(world.call(client, &format!("TTL {key}")), ":100\r\n");
}

#[test]
fn script_on_a_node_without_a_trusted_time_cannot_set_a_ttl() {
    let mut world = World::cluster(3);
    let key = world.key_led_by(1);
    world.crash(3);
    world.crash(2);
    world.member(2).clock_ahead_ms = DAY_MS;
    world.restart(2);
    world.run_for(Duration::from_secs(10));
    let client = world.connect(2);
    // Without a declared key, it isn't forwarded to a node that knows the time.
    let reply = world.call_args(client, &["EVAL", &LOCK.replace("KEYS", "ARGV"), "0", &key]);
    assert!(reply.starts_with("-TRYAGAIN") && reply.contains("clock"), "{reply}");
    assert_eq!(world.call_args(client, &["EVAL", "return redis.call('INCR', KEYS[1])", "1", &key]), ":1\r\n");
}

/// Regression: the clock that was furthest ahead was corrected to the other wrong one.
#[test]
fn script_does_not_use_the_time_of_another_wrong_clock() {
    for wrong in [[(3, 1), (4, 2)], [(2, 1), (3, 2)]] {
        let size: u32 = wrong[1].0;
        let mut world =
            World::cluster_with(size.into(), node::Config { shards: 4, ..crate::common::config() });
        let (key, client) = (world.key_led_by(1), world.connect(size));
        assert_eq!(world.call(client, &format!("SET {key} v EX 3600")), "+OK\r\n");
        for (node, days) in wrong {
            world.member(node).clock_ahead_ms = days * DAY_MS;
            world.run_for(Duration::from_secs(3));
        }
        // Without a declared key, they aren't forwarded.
        let reply = world.call_args(client, &["EVAL", "return redis.call('GET', ARGV[1])", "0", &key]);
        assert_eq!(reply, "$1\r\nv\r\n", "{wrong:?}");
        let reply = world.call_args(client, &["EVAL", &LOCK.replace("KEYS", "ARGV"), "0", &key]);
        assert!(reply.starts_with("-TRYAGAIN") && reply.contains("clock"), "{wrong:?}: {reply}");
    }
}

#[test]
fn outlier_clock_follows_the_nearer_of_the_middle_clocks() {
    let mut world = World::cluster_with(4, node::Config { shards: 4, ..crate::common::config() });
    for (node, days) in [(2, 1), (3, 2), (4, 5)] {
        world.member(node).clock_ahead_ms = days * DAY_MS;
    }
    world.run_for(Duration::from_secs(3));
    for (node, days) in [(1, 1), (4, 2)] {
        let client = world.connect(node);
        let seconds = world.call_args(client, &["EVAL", "return tonumber(redis.call('TIME')[1])", "0"]);
        assert_eq!(seconds, format!(":{}\r\n", world.wall().plus(days * DAY_MS).0 / 1000), "node {node}");
    }
}

#[test]
fn first_transaction_of_a_node_succeeds_after_another_nodes_clock_was_ahead() {
    let mut world = World::cluster(3);
    let (early, other) = (world.connect(2), world.connect(3));
    world.run_for(Duration::from_secs(1));
    assert_eq!(world.call(early, "MSET a 1 b 1"), "+OK\r\n");
    for ahead_ms in [3_600_000, 0] {
        world.member(2).clock_ahead_ms = ahead_ms;
        world.run_for(Duration::from_secs(2));
    }
    assert_eq!(world.call(early, "MSET a 2 b 2"), "+OK\r\n");
    world.run_for(Duration::from_secs(15));
    assert_eq!(world.call(other, "MSET a 3 b 3"), "+OK\r\n");
}

#[test]
fn a_slow_link_is_not_taken_for_a_wrong_clock() {
    let election_timeout = Duration::from_secs(3);
    let mut world = World::cluster_with(3, node::Config { election_timeout, ..crate::common::config() });
    world.link_delay = Duration::from_millis(600);
    world.run_for(Duration::from_secs(10));
    let skewed = |world: &World| Vec::from_iter(world.status(1).nodes.iter().map(|it| it.faults.len()));
    assert_eq!(skewed(&world), [0, 0, 0]);
    // The whole round trip might be spent in one direction.
    world.member(2).clock_ahead_ms = 1200;
    world.run_for(Duration::from_secs(5));
    assert_eq!(skewed(&world), [0, 1, 0]);
}

#[test]
fn a_link_that_is_too_slow_for_elections_is_not_taken_for_a_wrong_clock() {
    let mut world = World::cluster(2);
    for ms in [300, 600, 800] {
        world.link_delay = Duration::from_millis(ms);
        world.run_for(Duration::from_secs(6));
        assert!(world.status(1).nodes.iter().all(|node| node.faults.is_empty()), "{ms} ms");
    }
}

#[test]
fn two_survivors_report_that_their_clocks_differ() {
    let mut world = World::cluster(3);
    (1..=3).for_each(|node| world.crash(node));
    world.member(2).clock_ahead_ms = 5000;
    (1..=2).for_each(|node| world.restart(node));
    world.run_for(Duration::from_secs(6));
    let nodes = world.status(1).nodes;
    assert_eq!(
        Vec::from_iter(nodes.iter().flat_map(|it| &it.faults).map(|it| it.name())),
        ["clocks_differ"; 2]
    );
    assert!(world.member(1).logs.iter().any(|(_, text)| text.contains("Synchronize the clocks")));
}

#[test]
fn slow_links_that_keep_breaking_are_not_taken_for_wrong_clocks() {
    for nodes in [2, 3] {
        let election_timeout = Duration::from_secs(1);
        let mut world =
            World::cluster_with(nodes, node::Config { election_timeout, ..crate::common::config() });
        world.link_delay = Duration::from_millis(900);
        for _ in 0..12 {
            (1..nodes as u32).for_each(|node| world.isolate(node));
            world.run_for(Duration::from_millis(10));
            world.heal();
            world.run_for(Duration::from_millis(1500));
        }
        let mut lines = world.members.values().flat_map(|member| &member.logs);
        assert_eq!(lines.find(|(_, text)| text.contains("clock")), None, "{nodes} nodes");
    }
}
