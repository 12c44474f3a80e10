//! Available (AP) databases: every node accepts reads and writes, and replicas converge once they are
//! connected.

use crate::common::{Connection, World, config, request};
use base::{Duration, NodeId};
use node::{Config, Input};

/// A cluster with an available database, and one client per node that has selected it.
pub fn world(nodes: u64) -> (World, Vec<Connection>) {
    world_with(nodes, Config { shards: 2, ..config() })
}

/// Like `world`, with the given configuration.
pub fn world_with(nodes: u64, config: Config) -> (World, Vec<Connection>) {
    let mut world = World::cluster_with(nodes, config);
    let first = world.connect(1);
    assert_eq!(world.call(first, "DATABASE CREATE words MODE available"), ":16\r\n");
    let clients = (1..=nodes as u32).map(|node| connect_available(&mut world, node)).collect();
    (world, clients)
}

/// Connects to a node and selects the available database, retrying until the node knows it.
pub fn connect_available(world: &mut World, node: u32) -> Connection {
    let client = world.connect(node);
    for _ in 0..500 {
        if world.call(client, "SELECT words") == "+OK\r\n" {
            return client;
        }
        world.run_for(Duration::from_millis(10));
    }
    panic!("node {node} never heard of the database");
}

/// Waits until every client gets `expected` in reply to `command`.
pub fn assert_converges(world: &mut World, clients: &[Connection], command: &str, expected: &str) {
    let mut replies = Vec::new();
    for _ in 0..300 {
        replies = clients.iter().map(|client| world.call(*client, command)).collect();
        if replies.iter().all(|reply| reply == expected) {
            return;
        }
        world.run_for(Duration::from_millis(20));
    }
    panic!("{command}: {replies:?} instead of {expected:?}");
}

#[test]
fn writes_propagate_to_all_nodes() {
    let (mut world, clients) = world(3);
    assert_eq!(world.call(clients[0], "SET a 1"), "+OK\r\n");
    assert_eq!(world.call(clients[1], "SADD s x y"), ":2\r\n");
    assert_eq!(world.call(clients[2], "HSET h f v"), ":1\r\n");
    assert_converges(&mut world, &clients, "GET a", "$1\r\n1\r\n");
    assert_converges(&mut world, &clients, "SCARD s", ":2\r\n");
    assert_converges(&mut world, &clients, "HGET h f", "$1\r\nv\r\n");
    assert_converges(&mut world, &clients, "DBSIZE", ":3\r\n");
    assert_eq!(world.call(clients[2], "DEL a"), ":1\r\n");
    assert_converges(&mut world, &clients, "EXISTS a", ":0\r\n");
    assert_eq!(world.call(clients[0], "FLUSHDB"), "+OK\r\n");
    assert_converges(&mut world, &clients, "DBSIZE", ":0\r\n");
}

#[test]
fn partitioned_increments_add_up_and_removals_persist() {
    let (mut world, clients) = world(3);
    world.call(clients[0], "SADD s gone stays");
    world.call(clients[0], "INCRBY n 10");
    assert_converges(&mut world, &clients, "SCARD s", ":2\r\n");
    assert_converges(&mut world, &clients, "GET n", "$2\r\n10\r\n");
    world.isolate(3);
    assert_eq!(world.call(clients[2], "INCRBY n 5"), ":15\r\n");
    assert_eq!(world.call(clients[2], "SREM s gone"), ":1\r\n");
    assert_eq!(world.call(clients[0], "INCRBY n 7"), ":17\r\n");
    assert_eq!(world.call(clients[1], "MULTI"), "+OK\r\n");
    world.call(clients[1], "INCR n");
    world.call(clients[1], "SADD s new");
    assert!(world.call(clients[1], "EXEC").starts_with("*2\r\n"));
    assert_eq!(world.call(clients[1], "EVAL return{redis.call('INCR','n')} 0").lines().count(), 2);
    world.heal();
    assert_converges(&mut world, &clients, "GET n", "$2\r\n24\r\n");
    assert_converges(&mut world, &clients, "SCARD s", ":2\r\n");
    assert_converges(&mut world, &clients, "SISMEMBER s gone", ":0\r\n");
    let info = world.call(clients[0], "DATABASE INFO words");
    assert!(info.contains("copies") && info.contains("node=3"), "{info}");
}

#[test]
fn power_loss_of_all_nodes_loses_no_write() {
    let (mut world, clients) = world(3);
    for client in &clients {
        for _ in 0..20 {
            world.call(*client, "INCR n");
        }
    }
    (1..=3).for_each(|node| world.crash(node));
    (1..=3).for_each(|node| world.restart(node));
    world.until_ready();
    let clients: Vec<Connection> = (1..=3).map(|node| connect_available(&mut world, node)).collect();
    assert_converges(&mut world, &clients, "GET n", "$2\r\n60\r\n");
    for client in &clients {
        world.call(*client, "INCR n");
    }
    assert_converges(&mut world, &clients, "GET n", "$2\r\n63\r\n");
}

#[test]
fn strings_reload_from_snapshots_at_the_same_size() {
    let mut world = World::cluster_with(2, Config { shards: 2, log_bytes_max: 4 << 10, ..config() });
    let first = world.connect(1);
    assert_eq!(world.call(first, "DATABASE CREATE words MODE available"), ":16\r\n");
    let restart = |world: &mut World| {
        for node in [1, 2] {
            world.crash(node);
            world.restart(node);
        }
        world.until_ready();
        world.run_for(Duration::from_secs(3));
    };
    let write = |world: &mut World, round: u32| {
        let clients = [1, 2].map(|node| connect_available(world, node));
        for key in 0..300 {
            assert_eq!(world.call(clients[key % 2], &format!("SET k{key} {round} EX 30")), "+OK\r\n");
            assert_eq!(world.call(clients[key % 2], &format!("INCR n{key}")), format!(":{round}\r\n"));
        }
        assert_converges(
            world,
            &clients,
            "MGET k298 n299",
            &format!("*2\r\n$1\r\n{round}\r\n$1\r\n{round}\r\n"),
        );
        [1, 2].map(|node| world.status(node).available.expect("it has some").memory_bytes)
    };
    write(&mut world, 1);
    restart(&mut world);
    let size = write(&mut world, 2);
    restart(&mut world);
    assert_eq!(write(&mut world, 3), size);
    world.run_for(Duration::from_secs(31));
    let keys = [1, 2].map(|node| world.status(node).available.map(|all| all.keys));
    assert_eq!(keys, [Some(300); 2], "what expires is removed");
}

#[test]
fn available_data_counts_as_used_memory() {
    let (mut world, clients) = world(1);
    world.call(clients[0], "SETRANGE long 1000000 x");
    let info = world.call(clients[0], "INFO memory");
    let used = info.lines().find_map(|line| line.strip_prefix("used_memory:")?.parse::<u64>().ok());
    assert!(used.is_some_and(|used| (2_000_000..2_200_000).contains(&used)), "it is kept twice: {info}");
}

/// Available databases order keys by hash, not by slot.
#[test]
fn keys_can_be_listed_by_slot() {
    let (mut world, clients) = world(1);
    for key in 0..1_500 {
        world.call(clients[0], &format!("SET {{{}}}{key} v", ["a", "b", "c"][key % 3]));
    }
    let slot = base::slot_of(b"b").number();
    assert_eq!(world.call(clients[0], &format!("CLUSTER COUNTKEYSINSLOT {slot}")), ":500\r\n");
    let some = world.call(clients[0], &format!("CLUSTER GETKEYSINSLOT {slot} 20"));
    assert!(some.starts_with("*20\r\n") && some.matches("{b}").count() == 20, "{some}");
    assert_eq!(world.call(clients[0], "CLUSTER COUNTKEYSINSLOT 1"), ":0\r\n");
}

#[test]
fn joining_node_syncs_before_it_serves() {
    let (mut world, mut clients) = world(2);
    world.call(clients[0], "SET stock 100");
    for number in 0..300 {
        world.call(clients[number % 2], &format!("SET k{number} v"));
    }
    let joiner = world.join_ready();
    clients.push(connect_available(&mut world, joiner));
    // It must never serve an empty database: a DECR of a key that hasn't been synced yet would yield -1.
    let mut reply = world.call(clients[2], "DECR stock");
    while reply.starts_with("-LOADING") {
        world.run_for(Duration::from_millis(5));
        reply = world.call(clients[2], "DECR stock");
    }
    assert_eq!(reply, ":99\r\n");
    assert_converges(&mut world, &clients, "DBSIZE", ":301\r\n");
    assert_converges(&mut world, &clients, "GET stock", "$2\r\n99\r\n");
}

/// Regression: a joining node briefly lost its link to the only node with the full data. It took another
/// joining node for a complete source, served its partial data, and never replied LOADING again.
#[test]
fn joining_node_stays_loading_while_partitioned_from_its_source() {
    let (mut world, clients) = world(1);
    let value = "v".repeat(100_000);
    for number in 0..300 {
        world.call_args(clients[0], &["SET", &format!("k{number}"), &value]);
    }
    let joiners = [world.join(), world.join()];
    let joiners = joiners.map(|node| (node, connect_available(&mut world, node)));
    for (node, client) in joiners {
        let replies = world.exchange(client, &crate::common::pipeline("DBSIZE; PUBLISH c m"));
        assert_eq!(replies.matches("-LOADING").count(), 2, "it stops the pipeline: {replies}");
        world.member(node).disk_hangs = true;
    }
    world.run_for(Duration::from_millis(100));
    world.isolate(1);
    joiners.iter().for_each(|(node, _)| world.resume_disk(*node));
    world.run_for(Duration::from_secs(2));
    for (_, client) in joiners {
        let reply = world.call(client, "DBSIZE");
        assert!(reply.starts_with("-LOADING"), "{reply}");
    }
    world.heal();
    world.until_ready();
    assert_converges(&mut world, &joiners.map(|(_, client)| client), "DBSIZE", ":300\r\n");
}

/// Regression: peers ignored a removed node's deltas although it kept running until its shard replicas had
/// moved, so writes that it acknowledged were lost.
#[test]
fn removed_node_rejects_writes_and_propagates_accepted_ones() {
    for is_needed in [true, false] {
        let (mut world, clients) = world(4);
        if is_needed {
            // Its shard replicas can't move while only two other nodes are up.
            world.crash(4);
        }
        world.isolate(3);
        assert_eq!(world.call(clients[0], "SIHAI REMOVE NODE 3"), "+OK\r\n");
        assert_eq!(world.call(clients[2], "SADD s late"), ":1\r\n");
        world.run_for(Duration::from_millis(300));
        world.heal();
        if is_needed {
            world.run_for(Duration::from_secs(2));
            let rejected = world.call(clients[2], "SADD s later");
            assert!(rejected.starts_with("-READONLY") && rejected.contains("10.0.0.1:6379"), "{rejected}");
            assert_eq!(world.call(clients[2], "SCARD s"), ":1\r\n");
            world.restart(4);
        }
        world.until("it ends", |world| world.members[&NodeId(3)].exit_reason.is_some());
        let fourth = connect_available(&mut world, 4);
        assert_converges(&mut world, &[clients[0], clients[1], fourth], "SMEMBERS s", "*1\r\n$4\r\nlate\r\n");
    }
}

/// Regression: the node never learned of its removal, and kept acknowledging writes that reached no peer.
#[test]
fn node_removed_while_down_rejects_writes_after_restart() {
    let (mut world, clients) = world(5);
    world.run_for(Duration::from_secs(1));
    for node in [3, 4] {
        world.crash(node);
        assert_eq!(world.call(clients[0], &format!("SIHAI REMOVE NODE {node}")), "+OK\r\n");
        world.until_ready();
    }
    world.run_for(Duration::from_secs(5));
    // Each of the two still considers the other a member, and is the only peer that talks to it.
    world.restart(3);
    world.restart(4);
    let third = connect_available(&mut world, 3);
    world.run_for(Duration::from_secs(2));
    let rejected = world.call(third, "SADD s late");
    assert!(rejected.starts_with("-READONLY") && rejected.contains("10.0.0.1:6379"), "{rejected}");
    world.until("both end", |world| {
        [3, 4].iter().all(|node| world.members[&NodeId(*node)].exit_reason.is_some())
    });
}

/// Regression: a no-op SADD in a script and any no-op ZADD produced no delta, so a concurrent removal won.
#[test]
fn redundant_add_wins_over_concurrent_remove() {
    let (mut world, clients) = world(3);
    world.call(clients[0], "SADD s x");
    world.call(clients[0], "ZADD z 1 x 2 y");
    assert_converges(&mut world, &clients, "SCARD s", ":1\r\n");
    assert_converges(&mut world, &clients, "ZCARD z", ":2\r\n");
    world.isolate(3);
    for (script, reply) in
        [("return redis.call('SADD','s','x')", ":0\r\n"), ("return redis.call('ZADD','z','1','x')", ":0\r\n")]
    {
        assert_eq!(world.call_args(clients[0], &["EVAL", script, "0"]), reply);
    }
    assert_eq!(world.call(clients[0], "ZADD z 2 y"), ":0\r\n");
    assert_eq!(world.call(clients[2], "SREM s x"), ":1\r\n");
    assert_eq!(world.call(clients[2], "ZREM z x y"), ":2\r\n");
    world.heal();
    assert_converges(&mut world, &clients, "SCARD s", ":1\r\n");
    assert_converges(&mut world, &clients, "ZCARD z", ":2\r\n");
}

/// Regression: a restarted or removed node left metadata behind in each counter that it had incremented and
/// that was deleted later.
#[test]
fn deleted_counters_are_garbage_collected_for_all_incarnations() {
    let handover_time_max = Duration::from_secs(10);
    let (mut world, clients) = world_with(4, Config { shards: 2, handover_time_max, ..config() });
    let elements = |world: &World| [1, 2, 3].map(|node| world.status(node).available.map(|all| all.elements));
    for client in &clients {
        world.call(*client, "INCR n");
        world.call(*client, "INCR m");
    }
    assert_converges(&mut world, &clients, "MGET n m", "*2\r\n$1\r\n4\r\n$1\r\n4\r\n");
    world.crash(2);
    world.restart(2);
    world.crash(4);
    assert_eq!(world.call(clients[0], "SIHAI REMOVE NODE 4"), "+OK\r\n");
    world.until_ready();
    assert_eq!(world.call(clients[2], "DEL n"), ":1\r\n");
    world.run_for(Duration::from_secs(5));
    assert_eq!(
        elements(&world),
        [Some(6); 3],
        "four of m, and of n those of node 4 and of the start of node 2 that is over"
    );
    world.run_for(Duration::from_secs(90));
    assert_eq!(elements(&world), [Some(4); 3]);
    assert_eq!(world.call(clients[0], "DEL m"), ":1\r\n");
    world.run_for(Duration::from_secs(2));
    assert_eq!(elements(&world), [Some(0); 3]);
}

/// Crashes and restarts node 2, then increments a counter there as soon as the node accepts it.
fn restart_and_increment(world: &mut World) {
    world.crash(2);
    world.restart(2);
    let client = connect_available(world, 2);
    while world.call(client, "INCR n").starts_with("-LOADING") {
        world.run_for(Duration::from_millis(1));
    }
}

/// Regression: every replica kept a version vector entry for each incarnation of each node, forever.
#[test]
fn version_vectors_stay_bounded_across_restarts() {
    let (mut world, clients) = world(3);
    let origins = |world: &World| [1, 2, 3].map(|node| world.status(node).available.map(|all| all.origins));
    world.run_for(Duration::from_secs(3));
    for round in 1..=2 {
        for _ in 0..10 {
            // The key expires while the node is down, so removing it would be the node's first change.
            world.call(clients[0], "SET brief v PX 30");
            world.run_for(Duration::from_millis(20));
            restart_and_increment(&mut world);
        }
        world.run_for(Duration::from_secs(5));
        assert!(origins(&world).iter().all(|origins| *origins >= Some(11)), "{:?}", origins(&world));
        world.run_for(Duration::from_secs(70));
        assert_converges(&mut world, &[clients[0], clients[2]], "GET n", &format!("$2\r\n{round}0\r\n"));
        let all = origins(&world);
        assert!(
            all.iter().all(|origins| *origins <= Some(4)),
            "three present starts, and those of node 2 that are retired: {all:?}"
        );
    }
    let repairs = [1, 2, 3].map(|node| world.status(node).available.map(|all| all.repairs));
    assert_eq!(repairs, [Some(0); 3], "it was told like any change");
    assert_eq!(world.call(clients[0], "DEL n"), ":1\r\n");
    world.run_for(Duration::from_secs(2));
    assert_eq!(world.status(3).available.map(|all| all.elements), Some(0));
}

/// A peer that is down may be the only one that knows which incarnation numbers the node has used.
#[test]
fn incarnation_that_writes_before_all_peers_respond_is_never_retired() {
    let (mut world, clients) = world(3);
    world.run_for(Duration::from_secs(3));
    world.crash(3);
    restart_and_increment(&mut world);
    world.restart(3);
    world.until_ready();
    restart_and_increment(&mut world);
    world.run_for(Duration::from_secs(90));
    assert_eq!(world.status(1).available.map(|all| all.origins), Some(2));
    restart_and_increment(&mut world);
    world.run_for(Duration::from_secs(90));
    assert_eq!(
        world.status(1).available.map(|all| all.origins),
        Some(3),
        "that one, the retired, the present"
    );
    assert_converges(&mut world, &clients[..1], "GET n", "$1\r\n3\r\n");
}

#[test]
fn wait_blocks_until_peers_have_the_write() {
    let (mut world, clients) = world(3);
    world.call(clients[0], "SET a 1");
    assert_eq!(world.call(clients[0], "WAIT 2 5000"), ":2\r\n");
    world.isolate(1);
    world.call(clients[0], "SET a 2");
    assert_eq!(world.call(clients[0], "WAIT 1 300"), ":0\r\n");
    // Inside MULTI, WAIT returns the current count. CLIENT UNBLOCK and a disconnect end the wait.
    for request in ["MULTI", "WAIT 2 0", "INCR n"] {
        world.call(clients[0], request);
    }
    assert_eq!(world.call(clients[0], "EXEC"), "*2\r\n:0\r\n:1\r\n");
    world.send(clients[0], b"WAIT 2 0\r\n");
    world.run_for(Duration::from_millis(100));
    assert_eq!(world.take(clients[0]), "");
    let (id, other) = (clients[0].id().0, world.connect(1));
    assert_eq!(world.call(other, &format!("CLIENT UNBLOCK {id}")), ":1\r\n");
    assert_eq!(world.take(clients[0]), ":0\r\n");
    world.send(clients[0], b"WAIT 2 0\r\n");
    world.half_close(clients[0]);
    world.until_closed(clients[0]);
}

/// Regression: a restarted node adopted the first peer clock that it heard from and set its time back, so
/// keys expired early once the clocks agreed.
#[test]
fn lagging_peer_clock_expires_no_key_after_a_restart() {
    let (mut world, clients) = world(3);
    for node in [1, 3] {
        world.member(node).clock_ahead_ms = 7_200_000;
    }
    world.run_for(Duration::from_secs(2));
    assert_eq!(world.call(clients[0], "SET k v EX 3600"), "+OK\r\n");
    assert_converges(&mut world, &clients, "GET k", "$1\r\nv\r\n");
    world.crash(1);
    world.restart(1);
    world.until_ready();
    let first = connect_available(&mut world, 1);
    assert_eq!(world.call(first, "SET l v EX 3600"), "+OK\r\n");
    world.run_for(Duration::from_secs(3));
    assert_converges(&mut world, &[first, clients[1], clients[2]], "EXISTS k l", ":2\r\n");
}

#[test]
fn future_timestamp_of_an_isolated_node_does_not_win_forever() {
    let _mark = base::marks::expect("local_group_time_rewound");
    let (mut world, mut clients) = world(3);
    world.crash(2);
    world.member(2).clock_ahead_ms = 6 * 3_600_000;
    world.isolate(2);
    world.restart(2);
    world.run_for(Duration::from_secs(3));
    clients[1] = connect_available(&mut world, 2);
    assert_eq!(world.call(clients[1], "SET k early"), "+OK\r\n");
    world.heal();
    assert_converges(&mut world, &clients, "GET k", "$5\r\nearly\r\n");
    assert_eq!(world.call(clients[0], "SET k later"), "+OK\r\n");
    assert_converges(&mut world, &clients, "GET k", "$5\r\nlater\r\n");
    world.run_for(Duration::from_secs(15));
    assert_eq!(world.call(clients[1], "WAIT 2 1000"), ":2\r\n", "nothing of it is missed for ever");
}

/// The monotonic clock of a suspended machine may stand still. Its node then sees the wall clock jump ahead
/// of what it knows of the other clocks.
#[test]
fn a_write_right_after_a_suspension_does_not_revive_an_expired_key() {
    let (mut world, clients) = world(3);
    world.call(clients[0], "SADD cart old");
    world.call(clients[0], "EXPIRE cart 30");
    world.run_for(Duration::from_secs(2));
    for node in 1..=3 {
        world.member(node).clock_ahead_ms = 60_000;
        world.inject(node, Input::WallClock(world.wall().plus(60_000)));
    }
    assert_eq!(world.call(clients[0], "SADD cart new"), ":1\r\n");
    world.run_for(Duration::from_secs(2));
    assert_converges(&mut world, &clients, "SMEMBERS cart", "*1\r\n$3\r\nnew\r\n");
}

fn set_clocks(world: &mut World, ahead_ms: u64) {
    (1..=3).for_each(|node| world.member(node).clock_ahead_ms = ahead_ms);
    world.run_for(Duration::from_secs(3));
}

#[test]
fn a_node_that_was_cut_off_when_all_clocks_went_back_undoes_no_ttl() {
    let (mut world, clients) = world(3);
    set_clocks(&mut world, 5 * 3_600_000);
    assert_eq!(world.call(clients[0], "SADD k m"), ":1\r\n");
    assert_converges(&mut world, &clients, "SCARD k", ":1\r\n");
    world.isolate(3);
    world.run_for(Duration::from_secs(3));
    set_clocks(&mut world, 0);
    let deadline = world.wall().plus(300_000).0;
    assert_eq!(world.call(clients[0], &format!("PEXPIREAT k {deadline}")), ":1\r\n");
    world.heal();
    world.run_for(Duration::from_secs(15));
    assert_converges(&mut world, &clients, "PEXPIRETIME k", &format!(":{deadline}\r\n"));
}

#[test]
fn a_node_that_was_cut_off_when_all_clocks_went_back_soon_has_the_new_value() {
    let (mut world, clients) = world(3);
    set_clocks(&mut world, 5 * 3_600_000);
    assert_eq!(world.call(clients[1], "SET k old"), "+OK\r\n");
    assert_converges(&mut world, &clients, "GET k", "$3\r\nold\r\n");
    world.isolate(3);
    world.run_for(Duration::from_secs(3));
    set_clocks(&mut world, 0);
    assert_eq!(world.call(clients[0], "SET k new"), "+OK\r\n");
    world.heal();
    for _ in 0..300 {
        assert_eq!(world.call(clients[2], "EXISTS k"), ":1\r\n");
        world.run_for(Duration::from_millis(10));
    }
    assert_eq!(world.call(clients[2], "GET k"), "$3\r\nnew\r\n");
}

#[test]
fn a_ttl_is_kept_for_an_absent_node_that_was_back_while_the_collector_was_cut_off() {
    let (mut world, clients) = world(3);
    world.isolate(3);
    assert_eq!(world.call(clients[0], "SET garbage v PX 100"), "+OK\r\n");
    world.run_for(Duration::from_secs(4));
    world.isolate(1);
    world.run_for(Duration::from_secs(2));
    assert_eq!(world.call(clients[1], "INCR k"), ":1\r\n");
    assert_converges(&mut world, &clients[1..], "GET k", "$1\r\n1\r\n");
    world.cut_link(2, 3);
    assert_eq!(world.call(clients[1], "PEXPIRE k 400"), ":1\r\n");
    world.run_for(Duration::from_secs(2));
    world.isolate(3);
    world.run_for(Duration::from_secs(4));
    assert_eq!(world.call(clients[2], "INCR k"), ":2\r\n");
    world.heal();
    world.run_for(Duration::from_secs(5));
    assert_converges(&mut world, &clients, "PTTL k", ":-2\r\n");
}

#[test]
fn the_others_collect_and_report_the_share_of_a_node_with_a_wrong_clock() {
    let (mut world, clients) = world(3);
    world.member(3).clock_ahead_ms = 2_000;
    world.call(clients[0], "CONFIG SET notify-keyspace-events Ex");
    world.call(clients[1], "PSUBSCRIBE *:expired");
    world.run_for(Duration::from_secs(3));
    (0..30).for_each(|nth| assert_eq!(world.call(clients[0], &format!("SET k{nth} v PX 500")), "+OK\r\n"));
    world.run_for(Duration::from_secs(5));
    assert_eq!([1, 2, 3].map(|node| world.status(node).available.map(|all| all.elements)), [Some(0); 3]);
    assert_eq!(world.take(clients[1]).matches("pmessage").count(), 30);
}

#[test]
fn expired_keys_disappear_on_all_nodes() {
    let (mut world, clients) = world(3);
    assert_eq!(world.call(clients[0], "SET a 1 PX 400"), "+OK\r\n");
    assert_eq!(world.call(clients[0], "HSET h f 1"), ":1\r\n");
    assert_converges(&mut world, &clients, "EXISTS a h", ":2\r\n");
    assert_eq!(world.call(clients[1], "PEXPIRE h 400"), ":1\r\n");
    world.run_for(Duration::from_millis(900));
    assert_converges(&mut world, &clients, "EXISTS a h", ":0\r\n");
    assert_converges(&mut world, &clients, "DBSIZE", ":0\r\n");
}

#[test]
fn commands_that_need_consistency_are_rejected() {
    let (mut world, clients) = world(1);
    let client = clients[0];
    world.call(client, "INCR n");
    for request in [
        "SET lock me NX",
        "WATCH a",
        "LPUSH l a",
        "BLPOP l 0",
        "SPOP s",
        "RENAME n m",
        "EVAL return{redis.call('LPUSH','l','a')} 0",
    ] {
        let reply = world.call(client, request);
        assert!(reply.starts_with('-') && reply.contains("consistent database"), "{request}: {reply}");
    }
    assert_eq!(world.call(client, "SET a 1"), "+OK\r\n");
    assert_eq!(world.call(client, "RENAME a b"), "+OK\r\n");
    assert_eq!(world.call(client, "GET b"), "$1\r\n1\r\n");
}

#[test]
fn recreated_database_has_none_of_the_dropped_data() {
    let (mut world, clients) = world(3);
    world.call(clients[0], "SET a 1");
    assert_converges(&mut world, &clients, "GET a", "$1\r\n1\r\n");
    let admin = world.connect(1);
    assert_eq!(world.call(admin, "DATABASE DROP words FORCE"), "+OK\r\n");
    assert_eq!(world.call(admin, "DATABASE CREATE words MODE available INDEX 16"), ":16\r\n");
    let clients: Vec<Connection> = (1..=3).map(|node| connect_available(&mut world, node)).collect();
    assert_converges(&mut world, &clients, "DBSIZE", ":0\r\n");
    world.call(clients[2], "SET b 1");
    assert_converges(&mut world, &clients, "DBSIZE", ":1\r\n");
}

/// With `appendfsync everysec`, a write to an available database doesn't wait for an fsync. It survives a
/// process kill at once, and a power loss after a second. Other databases are still synced before the reply.
#[test]
fn everysec_defers_fsync_for_available_databases_only() {
    let _mark = base::marks::expect("unsynced_writes_synced");
    let (mut world, clients) = world(1);
    let client = clients[0];
    assert_eq!(world.call(client, "CONFIG SET appendfsync everysec"), "+OK\r\n");
    world.run_for(Duration::from_secs(2));
    assert!(world.call(client, "DATABASE INFO words").contains("everysec"));
    assert!(world.call(client, "INFO sihai").contains("in available databases a second later"));
    let disk = world.member(1).disk.handle();
    let synced = disk.syncs();
    for number in 0..100 {
        assert_eq!(world.call(client, "INCR count"), format!(":{}\r\n", number + 1));
    }
    assert_eq!(disk.syncs(), synced, "it waits for the disk");
    world.kill(1);
    world.restart(1);
    world.until_ready();
    let client = connect_available(&mut world, 1);
    assert_eq!(world.call(client, "GET count"), "$3\r\n100\r\n");
    // The write's sequence number is tied to its log position, whichever write triggers the fsync.
    assert_eq!(world.call(client, "SADD s x"), ":1\r\n");
    world.run_for(Duration::from_millis(1_100));
    world.crash(1);
    world.restart(1);
    world.until_ready();
    let client = connect_available(&mut world, 1);
    assert_eq!(world.call(client, "SCARD s"), ":1\r\n");
    assert_eq!(world.call(client, "INCR count"), ":101\r\n");
    assert_eq!(world.call(client, "WAITAOF 1 0 0"), "*2\r\n:1\r\n:0\r\n");
    world.crash(1);
    world.restart(1);
    world.until_ready();
    let client = connect_available(&mut world, 1);
    assert_eq!(world.call(client, "GET count"), "$3\r\n101\r\n");
    let consistent = world.connect(1);
    assert_eq!(world.call(consistent, "DATABASE CREATE mine MODE local"), ":17\r\n");
    for (number, index) in [0, 17].into_iter().cycle().take(20).enumerate() {
        let client = world.connect(1);
        assert_eq!(world.call(client, &format!("SELECT {index}")), "+OK\r\n");
        assert_eq!(world.call(client, &format!("SET k{number} v")), "+OK\r\n");
        world.crash(1);
        world.restart(1);
        world.until_ready();
        let client = world.connect(1);
        assert_eq!(world.call(client, &format!("SELECT {index}")), "+OK\r\n");
        assert_eq!(world.call(client, &format!("GET k{number}")), "$1\r\nv\r\n");
    }
}

/// WAITAOF on a hung disk returns after its timeout. A client that has had its negative reply gets no second
/// one.
#[test]
fn waitaof_times_out_on_a_hung_disk() {
    let (mut world, clients) = world(1);
    let client = clients[0];
    assert_eq!(world.call(client, "CONFIG SET appendfsync everysec"), "+OK\r\n");
    assert_eq!(world.call(client, "INCR count"), ":1\r\n");
    let (no_timeout, unblocked) = (connect_available(&mut world, 1), connect_available(&mut world, 1));
    world.member(1).disk_hangs = true;
    assert_eq!(world.exchange(client, &request(&["WAITAOF", "1", "0", "300"])), "");
    assert_eq!(world.exchange(no_timeout, &request(&["WAITAOF", "1", "0", "0"])), "");
    assert_eq!(world.exchange(unblocked, &request(&["WAITAOF", "1", "0", "0"])), "");
    world.run_for(Duration::from_millis(250));
    assert_eq!(world.take(client), "");
    world.run_for(Duration::from_millis(100));
    assert_eq!(world.take(client), "*2\r\n:0\r\n:0\r\n");
    let other = world.connect(1);
    assert_eq!(world.call(other, &format!("CLIENT UNBLOCK {}", unblocked.id().0)), ":1\r\n");
    assert_eq!(world.take(unblocked), "*2\r\n:0\r\n:0\r\n");
    world.resume_disk(1);
    assert_eq!(world.take(no_timeout), "*2\r\n:1\r\n:0\r\n");
    assert_eq!(world.call(client, "PING"), "+PONG\r\n");
}

/// Node 3 receives node 1's FLUSHDB before node 2's earlier write. If it applied the flush then, a peer that
/// repairs ranges from node 3 could see the flush in part.
#[test]
fn flush_is_deferred_until_its_causal_dependencies_arrive() {
    let _passed = base::marks::expect("deferred_batch_merged");
    let (mut world, clients) = world(3);
    let [one, two, three] = clients[..] else { unreachable!("there are three") };
    assert_eq!(world.call(one, "MSET a 1 b 1"), "+OK\r\n");
    world.run_for(Duration::from_secs(2));
    world.cut_link(2, 3);
    assert_eq!(world.call(two, "SET c 1"), "+OK\r\n");
    assert_converges(&mut world, &[one], "GET c", "$1\r\n1\r\n");
    assert_eq!(world.call(three, "EXISTS c"), ":0\r\n");
    assert_eq!(world.call(one, "FLUSHDB"), "+OK\r\n");
    assert_converges(&mut world, &clients, "DBSIZE", ":0\r\n");
}

#[test]
fn database_info_reports_lag_conflicts_and_clock_skew() {
    let (mut world, clients) = world(3);
    world.run_for(Duration::from_secs(3));
    world.isolate(3);
    world.call(clients[0], "SET k here");
    world.call(clients[2], "SET k there");
    world.run_for(Duration::from_secs(12));
    let info = world.call(clients[0], "DATABASE INFO words");
    // `missing=2` counts a batch and its element.
    assert!(
        info.contains("node=2,alive=1,missing=0,") && info.contains("node=3,alive=0,missing=2,age_ms=120"),
        "{info}"
    );
    assert!(info.contains("conflicts\r\n:0\r\n") && info.contains("clock\r\n$6\r\nagrees"), "{info}");
    world.heal();
    world.member(1).clock_ahead_ms = 10 * 365 * 86_400_000;
    world.run_for(Duration::from_secs(5));
    let info = world.call(clients[0], "DATABASE INFO words");
    assert!(info.contains("node=3,alive=1,missing=0,") && info.contains("clock_ahead_ms=-3153"), "{info}");
    assert!(info.contains("conflicts\r\n:1\r\n") && info.contains("clock\r\n$5\r\nwrong"), "{info}");
}

/// A stalled node breaks no link. Without the failure detector's hint, each shard waits 8 to 16 s.
#[test]
fn failure_detector_skips_the_randomized_election_delay() {
    let election_timeout = Duration::from_secs(8);
    let (mut world, _) = world_with(3, Config { shards: 16, election_timeout, ..config() });
    world.run_for(Duration::from_secs(30));
    let led_by_three = |world: &World| {
        let groups = world.status(1).groups;
        groups.iter().filter(|group| group.leader.is_none_or(|leader| leader == NodeId(3))).count()
    };
    assert!(led_by_three(&world) >= 4);
    world.member(3).paused = true;
    world.run_for(Duration::from_millis(8_500));
    assert_eq!(led_by_three(&world), 0);
}

#[test]
fn malformed_peer_messages_are_logged_once() {
    let (mut world, clients) = world(2);
    for _ in 0..100 {
        world.inject(1, node::Input::Peer { from: NodeId(2), bytes: vec![0xfe; 20].into() });
    }
    world.run_until_idle();
    let logs = world
        .member(1)
        .logs
        .iter()
        .filter(|(_, text)| text.contains("node 2 sent a message that can't be decoded"));
    assert_eq!(logs.count(), 1);
    assert_eq!(world.call(clients[1], "INCR n"), ":1\r\n");
    assert_converges(&mut world, &clients, "GET n", "$1\r\n1\r\n");
}

/// Regression: a node that had stalled beyond the request timeout abandoned a write just before its disk
/// completed it. It also judged its clock to be fast, based on heartbeats that had queued up.
#[test]
fn stalled_node_processes_pending_input_before_timeouts() {
    let (mut world, clients) = world(3);
    world.run_for(Duration::from_secs(1));
    world.member(2).disk_hangs = true;
    assert_eq!(world.exchange(clients[1], b"INCR likes\r\n"), "");
    world.member(2).paused = true;
    world.run_for(Duration::from_secs(5));
    world.member(2).paused = false;
    world.run_for(Duration::from_millis(30));
    world.resume_disk(2);
    world.run_for(Duration::from_secs(1));
    assert_eq!(world.take(clients[1]), ":1\r\n");
    let logs = format!("{:?}", world.member(2).logs);
    assert!(!logs.contains("clock"), "{logs}");
}

/// Node 3 flushes the database and dies with an earlier write that it never sent. Returns the clients of the
/// other two nodes.
fn flush_then_lose_node() -> (World, Vec<Connection>) {
    let (mut world, mut clients) = world_with(3, Config { shards: 2, ..config() });
    world.run_for(Duration::from_secs(1));
    world.isolate(3);
    assert_eq!(world.call(clients[2], "SET untold 1"), "+OK\r\n");
    world.run_for(Duration::from_millis(100));
    world.heal();
    world.run_until_idle();
    let reply = world.exchange(clients[2], b"MULTI\r\nFLUSHDB\r\nSET told 1\r\nEXEC\r\n");
    assert!(reply.ends_with("*2\r\n+OK\r\n+OK\r\n"), "{reply}");
    world.run_for(Duration::from_millis(15));
    world.crash(3);
    clients.pop();
    (world, clients)
}

/// With deferred flushes, the other nodes act as if they hadn't received that flush until its node is back.
#[test]
fn deferred_flush_does_not_block_later_ones() {
    let _passed = base::marks::expect("deferred_batch_merged");
    let (mut world, mut clients) = flush_then_lose_node();
    assert_eq!(world.call(clients[0], "SET later 1"), "+OK\r\n");
    world.run_for(Duration::from_secs(3));
    assert_converges(&mut world, &clients, "KEYS *", "*1\r\n$5\r\nlater\r\n");
    assert_eq!(world.call(clients[0], "FLUSHDB"), "+OK\r\n");
    assert_converges(&mut world, &clients, "DBSIZE", ":0\r\n");
    assert_eq!(world.call(clients[0], "WAIT 1 3000"), ":1\r\n");
    world.restart(3);
    world.until_ready();
    clients.push(connect_available(&mut world, 3));
    assert_converges(&mut world, &clients, "KEYS *", "*1\r\n$4\r\ntold\r\n");
}
