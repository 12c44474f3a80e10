//! Available databases: every node takes reads and writes, and all agree once they can talk.

use crate::common::{Connection, World, config, request};
use base::{Duration, NodeId};
use node::Config;

/// A cluster with an available database, and a client of each node in it.
pub fn world(nodes: u64) -> (World, Vec<Connection>) {
    world_with(nodes, Config { shards: 2, ..config() })
}

/// The same with these settings.
pub fn world_with(nodes: u64, config: Config) -> (World, Vec<Connection>) {
    let mut world = World::cluster_with(nodes, config);
    let first = world.connect(1);
    assert_eq!(world.call(first, "DATABASE CREATE words MODE available"), ":16\r\n");
    let clients = (1..=nodes as u32).map(|node| at(&mut world, node)).collect();
    (world, clients)
}

/// A client of this node in the database, once the node has heard of it.
pub fn at(world: &mut World, node: u32) -> Connection {
    let client = world.connect(node);
    for _ in 0..500 {
        if world.call(client, "SELECT words") == "+OK\r\n" {
            return client;
        }
        world.pass(Duration::from_millis(10));
    }
    panic!("node {node} never heard of the database");
}

/// Waits until all answer the same, and this.
pub fn agree(world: &mut World, clients: &[Connection], command: &str, expected: &str) {
    let mut replies = Vec::new();
    for _ in 0..300 {
        replies = clients.iter().map(|client| world.call(*client, command)).collect();
        if replies.iter().all(|reply| reply == expected) {
            return;
        }
        world.pass(Duration::from_millis(20));
    }
    panic!("{command}: {replies:?} instead of {expected:?}");
}

#[test]
fn what_one_node_writes_all_others_read_soon() {
    let (mut world, clients) = world(3);
    assert_eq!(world.call(clients[0], "SET a 1"), "+OK\r\n");
    assert_eq!(world.call(clients[1], "SADD s x y"), ":2\r\n");
    assert_eq!(world.call(clients[2], "HSET h f v"), ":1\r\n");
    agree(&mut world, &clients, "GET a", "$1\r\n1\r\n");
    agree(&mut world, &clients, "SCARD s", ":2\r\n");
    agree(&mut world, &clients, "HGET h f", "$1\r\nv\r\n");
    agree(&mut world, &clients, "DBSIZE", ":3\r\n");
    assert_eq!(world.call(clients[2], "DEL a"), ":1\r\n");
    agree(&mut world, &clients, "EXISTS a", ":0\r\n");
    assert_eq!(world.call(clients[0], "FLUSHDB"), "+OK\r\n");
    agree(&mut world, &clients, "DBSIZE", ":0\r\n");
}

#[test]
fn both_sides_of_a_cut_count_and_nothing_comes_back_from_the_dead() {
    let (mut world, clients) = world(3);
    world.call(clients[0], "SADD s gone stays");
    world.call(clients[0], "INCRBY n 10");
    agree(&mut world, &clients, "SCARD s", ":2\r\n");
    agree(&mut world, &clients, "GET n", "$2\r\n10\r\n");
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
    agree(&mut world, &clients, "GET n", "$2\r\n24\r\n");
    agree(&mut world, &clients, "SCARD s", ":2\r\n");
    agree(&mut world, &clients, "SISMEMBER s gone", ":0\r\n");
    let info = world.call(clients[0], "DATABASE INFO words");
    assert!(info.contains("copies") && info.contains("node=3"), "{info}");
}

#[test]
fn a_power_cut_of_all_nodes_loses_nothing() {
    let (mut world, clients) = world(3);
    for client in &clients {
        for _ in 0..20 {
            world.call(*client, "INCR n");
        }
    }
    (1..=3).for_each(|node| world.crash(node));
    (1..=3).for_each(|node| world.restart(node));
    world.until_ready();
    let clients: Vec<Connection> = (1..=3).map(|node| at(&mut world, node)).collect();
    agree(&mut world, &clients, "GET n", "$2\r\n60\r\n");
    for client in &clients {
        world.call(*client, "INCR n");
    }
    agree(&mut world, &clients, "GET n", "$2\r\n63\r\n");
}

/// Until then a node may go back to a release that can't read such a snapshot.
#[test]
fn strings_are_kept_once_when_all_nodes_know_how_and_are_read_again_from_snapshots() {
    let mut world =
        World::cluster_with(2, Config { shards: 2, behaviour: 5, log_bytes_max: 4 << 10, ..config() });
    let first = world.connect(1);
    assert_eq!(world.call(first, "DATABASE CREATE words MODE available"), ":16\r\n");
    let restart = |world: &mut World| {
        for node in [1, 2] {
            world.crash(node);
            world.member(node).config.behaviour = config().behaviour;
            world.restart(node);
        }
        world.until_ready();
        world.pass(Duration::from_secs(3));
    };
    let write = |world: &mut World, round: u32| {
        let clients = [1, 2].map(|node| at(world, node));
        for key in 0..300 {
            assert_eq!(world.call(clients[key % 2], &format!("SET k{key} {round} EX 30")), "+OK\r\n");
            assert_eq!(world.call(clients[key % 2], &format!("INCR n{key}")), format!(":{round}\r\n"));
        }
        agree(world, &clients, "MGET k298 n299", &format!("*2\r\n$1\r\n{round}\r\n$1\r\n{round}\r\n"));
        [1, 2].map(|node| world.overview(node).available.expect("it has some").memory_bytes)
    };
    let twice = write(&mut world, 1);
    restart(&mut world);
    let once = write(&mut world, 2);
    assert!((0..2).all(|node| once[node] + 600 * 100 < twice[node]), "{once:?} beside {twice:?}");
    restart(&mut world);
    assert_eq!(write(&mut world, 3), once);
    world.pass(Duration::from_secs(31));
    let keys = [1, 2].map(|node| world.overview(node).available.map(|all| all.keys));
    assert_eq!(keys, [Some(300); 2], "what expires is removed");
}

#[test]
fn what_it_holds_is_counted_as_used_memory() {
    let (mut world, clients) = world(1);
    world.call(clients[0], "SETRANGE long 1000000 x");
    let info = world.call(clients[0], "INFO memory");
    let used = info.lines().find_map(|line| line.strip_prefix("used_memory:")?.parse::<u64>().ok());
    assert!(used.is_some_and(|used| (2_000_000..2_200_000).contains(&used)), "it is kept twice: {info}");
}

/// They stand in the order of their hashes there, wherever their slots are.
#[test]
fn the_keys_of_a_slot_are_found() {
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
fn a_newcomer_gets_what_there_is() {
    let (mut world, mut clients) = world(2);
    world.call(clients[0], "SET stock 100");
    for number in 0..300 {
        world.call(clients[number % 2], &format!("SET k{number} v"));
    }
    let newcomer = world.join_ready();
    clients.push(at(&mut world, newcomer));
    // It never answers as if there were nothing: who takes one from a stock that hasn't come yet would leave -1.
    let mut reply = world.call(clients[2], "DECR stock");
    while reply.starts_with("-LOADING") {
        world.pass(Duration::from_millis(5));
        reply = world.call(clients[2], "DECR stock");
    }
    assert_eq!(reply, ":99\r\n");
    agree(&mut world, &clients, "DBSIZE", ":301\r\n");
    agree(&mut world, &clients, "GET stock", "$2\r\n99\r\n");
}

/// A newcomer lost its link to the only node that had everything, for an instant; it took another newcomer for all there was, answered with
/// what it had got by then, and never said LOADING again.
#[test]
fn a_newcomer_that_loses_sight_of_what_there_is_waits_for_it() {
    let (mut world, clients) = world(1);
    let value = "v".repeat(100_000);
    for number in 0..300 {
        world.call_words(clients[0], &["SET", &format!("k{number}"), &value]);
    }
    let newcomers = [world.join(), world.join()];
    let newcomers = newcomers.map(|node| (node, at(&mut world, node)));
    for (node, client) in newcomers {
        assert!(world.call(client, "DBSIZE").starts_with("-LOADING"));
        world.member(node).disk_hangs = true;
    }
    world.pass(Duration::from_millis(100));
    world.isolate(1);
    newcomers.iter().for_each(|(node, _)| world.unhang(*node));
    world.pass(Duration::from_secs(2));
    for (_, client) in newcomers {
        let reply = world.call(client, "DBSIZE");
        assert!(reply.starts_with("-LOADING"), "{reply}");
    }
    world.heal();
    world.until_ready();
    agree(&mut world, &newcomers.map(|(_, client)| client), "DBSIZE", ":300\r\n");
}

/// Nobody listened to a removed node any more, though it went on until others had its copies of shards: what it acknowledged was lost.
#[test]
fn a_removed_node_takes_no_more_writes_and_hands_over_what_it_took() {
    for is_needed in [true, false] {
        let (mut world, clients) = world(4);
        if is_needed {
            // Its copies of shards can't move as long as there are only two others.
            world.crash(4);
        }
        world.isolate(3);
        assert_eq!(world.call(clients[0], "SIHAI REMOVE NODE 3"), "+OK\r\n");
        assert_eq!(world.call(clients[2], "SADD s late"), ":1\r\n");
        world.pass(Duration::from_millis(300));
        world.heal();
        if is_needed {
            world.pass(Duration::from_secs(2));
            let refused = world.call(clients[2], "SADD s later");
            assert!(refused.starts_with("-READONLY") && refused.contains("10.0.0.1:6379"), "{refused}");
            assert_eq!(world.call(clients[2], "SCARD s"), ":1\r\n");
            world.restart(4);
        }
        world.until("it ends", |world| world.members[&NodeId(3)].ended.is_some());
        let fourth = at(&mut world, 4);
        agree(&mut world, &[clients[0], clients[1], fourth], "SMEMBERS s", "*1\r\n$4\r\nlate\r\n");
    }
}

/// It was told nothing, and acknowledged what reached nobody, for ever.
#[test]
fn a_node_that_was_removed_while_it_was_down_takes_nothing_when_it_comes_back() {
    let (mut world, clients) = world(5);
    world.pass(Duration::from_secs(1));
    for node in [3, 4] {
        world.crash(node);
        assert_eq!(world.call(clients[0], &format!("SIHAI REMOVE NODE {node}")), "+OK\r\n");
        world.until_ready();
    }
    world.pass(Duration::from_secs(5));
    // Each of the two knows the other as a member, and only that one speaks to it.
    world.restart(3);
    world.restart(4);
    let third = at(&mut world, 3);
    let mut refused = world.call(third, "SADD s late");
    while refused.starts_with("-LOADING") {
        world.pass(Duration::from_millis(10));
        refused = world.call(third, "SADD s late");
    }
    assert!(refused.starts_with("-READONLY") && refused.contains("10.0.0.1:6379"), "{refused}");
    world.until("both end", |world| [3, 4].iter().all(|node| world.members[&NodeId(*node)].ended.is_some()));
}

/// A script's SADD and any ZADD that found nothing to change told nobody, so that a removal elsewhere won against them.
#[test]
fn what_is_added_again_outlives_a_removal_at_the_same_time() {
    let (mut world, clients) = world(3);
    world.call(clients[0], "SADD s x");
    world.call(clients[0], "ZADD z 1 x 2 y");
    agree(&mut world, &clients, "SCARD s", ":1\r\n");
    agree(&mut world, &clients, "ZCARD z", ":2\r\n");
    world.isolate(3);
    for (script, reply) in
        [("return redis.call('SADD','s','x')", ":0\r\n"), ("return redis.call('ZADD','z','1','x')", ":0\r\n")]
    {
        assert_eq!(world.call_words(clients[0], &["EVAL", script, "0"]), reply);
    }
    assert_eq!(world.call(clients[0], "ZADD z 2 y"), ":0\r\n");
    assert_eq!(world.call(clients[2], "SREM s x"), ":1\r\n");
    assert_eq!(world.call(clients[2], "ZREM z x y"), ":2\r\n");
    world.heal();
    agree(&mut world, &clients, "SCARD s", ":1\r\n");
    agree(&mut world, &clients, "ZCARD z", ":2\r\n");
}

/// A node that restarts left something of each counter that it had added to and that is deleted later; so did one that was removed.
#[test]
fn nothing_is_left_of_deleted_counters_whoever_has_counted() {
    let (mut world, clients) = world(4);
    let elements =
        |world: &World| [1, 2, 3].map(|node| world.overview(node).available.map(|all| all.elements));
    for client in &clients {
        world.call(*client, "INCR n");
        world.call(*client, "INCR m");
    }
    agree(&mut world, &clients, "MGET n m", "*2\r\n$1\r\n4\r\n$1\r\n4\r\n");
    world.crash(2);
    world.restart(2);
    world.crash(4);
    assert_eq!(world.call(clients[0], "SIHAI REMOVE NODE 4"), "+OK\r\n");
    world.until_ready();
    assert_eq!(world.call(clients[2], "DEL n"), ":1\r\n");
    world.pass(Duration::from_secs(5));
    assert_eq!(
        elements(&world),
        [Some(6); 3],
        "four of m, and of n those of node 4 and of the start of node 2 that is over"
    );
    world.pass(Duration::from_secs(90));
    assert_eq!(elements(&world), [Some(4); 3]);
    assert_eq!(world.call(clients[0], "DEL m"), ":1\r\n");
    world.pass(Duration::from_secs(2));
    assert_eq!(elements(&world), [Some(0); 3]);
}

/// Node 2 is killed and started, and a client writes as soon as it may.
fn restart_and_count(world: &mut World) {
    world.crash(2);
    world.restart(2);
    let client = at(world, 2);
    while world.call(client, "INCR n").starts_with("-LOADING") {
        world.pass(Duration::from_millis(1));
    }
}

/// Every copy kept a line for each start of each node, for ever.
#[test]
fn what_copies_remember_of_starts_doesn_t_grow_with_their_number() {
    let (mut world, clients) = world(3);
    let origins = |world: &World| [1, 2, 3].map(|node| world.overview(node).available.map(|all| all.origins));
    world.pass(Duration::from_secs(3));
    for round in 1..=2 {
        for _ in 0..10 {
            // It expires while the node is down, and is the first thing that the node would change.
            world.call(clients[0], "SET brief v PX 30");
            world.pass(Duration::from_millis(20));
            restart_and_count(&mut world);
        }
        world.pass(Duration::from_secs(5));
        assert!(origins(&world).iter().all(|origins| *origins >= Some(11)), "{:?}", origins(&world));
        world.pass(Duration::from_secs(70));
        agree(&mut world, &[clients[0], clients[2]], "GET n", &format!("$2\r\n{round}0\r\n"));
        let all = origins(&world);
        assert!(
            all.iter().all(|origins| *origins <= Some(4)),
            "three present starts, and those of node 2 that are retired: {all:?}"
        );
    }
    let repairs = [1, 2, 3].map(|node| world.overview(node).available.map(|all| all.repairs));
    assert_eq!(repairs, [Some(0); 3], "it was told like any change");
    assert_eq!(world.call(clients[0], "DEL n"), ":1\r\n");
    world.pass(Duration::from_secs(2));
    assert_eq!(world.overview(3).available.map(|all| all.elements), Some(0));
}

/// Who is down may be the only one to know which numbers the node has had.
#[test]
fn a_start_that_writes_before_all_have_answered_is_never_retired() {
    let (mut world, clients) = world(3);
    world.pass(Duration::from_secs(3));
    world.crash(3);
    restart_and_count(&mut world);
    world.restart(3);
    world.until_ready();
    restart_and_count(&mut world);
    world.pass(Duration::from_secs(90));
    assert_eq!(world.overview(1).available.map(|all| all.origins), Some(2));
    restart_and_count(&mut world);
    world.pass(Duration::from_secs(90));
    assert_eq!(
        world.overview(1).available.map(|all| all.origins),
        Some(3),
        "that one, the retired, the present"
    );
    agree(&mut world, &clients[..1], "GET n", "$1\r\n3\r\n");
}

#[test]
fn a_write_can_wait_until_others_have_it() {
    let (mut world, clients) = world(3);
    world.call(clients[0], "SET a 1");
    assert_eq!(world.call(clients[0], "WAIT 2 5000"), ":2\r\n");
    world.isolate(1);
    world.call(clients[0], "SET a 2");
    assert_eq!(world.call(clients[0], "WAIT 1 300"), ":0\r\n");
    // In a transaction it says how it is; who has gone, or is let go, waits no more.
    for request in ["MULTI", "WAIT 2 0", "INCR n"] {
        world.call(clients[0], request);
    }
    assert_eq!(world.call(clients[0], "EXEC"), "*2\r\n:0\r\n:1\r\n");
    world.send(clients[0], b"WAIT 2 0\r\n");
    world.pass(Duration::from_millis(100));
    assert_eq!(world.take(clients[0]), "");
    let (id, other) = (clients[0].id().0, world.connect(1));
    assert_eq!(world.call(other, &format!("CLIENT UNBLOCK {id}")), ":1\r\n");
    assert_eq!(world.take(clients[0]), ":0\r\n");
    world.send(clients[0], b"WAIT 2 0\r\n");
    world.finish(clients[0]);
    world.until_closed(clients[0]);
}

/// A restarted node used to go by the first other clock that it heard, set everything back to that, and take the lives of keys for over once
/// the clocks agreed.
#[test]
fn one_clock_that_is_behind_ends_no_key_when_another_node_restarts() {
    let (mut world, clients) = world(3);
    for node in [1, 3] {
        world.member(node).clock_ahead_ms = 7_200_000;
    }
    world.pass(Duration::from_secs(2));
    assert_eq!(world.call(clients[0], "SET k v EX 3600"), "+OK\r\n");
    agree(&mut world, &clients, "GET k", "$1\r\nv\r\n");
    world.crash(1);
    world.restart(1);
    world.until_ready();
    let first = at(&mut world, 1);
    assert_eq!(world.call(first, "SET l v EX 3600"), "+OK\r\n");
    world.pass(Duration::from_secs(3));
    agree(&mut world, &[first, clients[1], clients[2]], "EXISTS k l", ":2\r\n");
}

#[test]
fn what_a_lone_node_wrote_in_the_future_does_not_win_for_ever() {
    let _mark = base::marks::expect("the_time_of_an_own_group_is_set_back");
    let (mut world, mut clients) = world(3);
    world.crash(2);
    world.member(2).clock_ahead_ms = 6 * 3_600_000;
    world.isolate(2);
    world.restart(2);
    world.pass(Duration::from_secs(3));
    clients[1] = at(&mut world, 2);
    assert_eq!(world.call(clients[1], "SET k early"), "+OK\r\n");
    world.heal();
    agree(&mut world, &clients, "GET k", "$5\r\nearly\r\n");
    assert_eq!(world.call(clients[0], "SET k later"), "+OK\r\n");
    agree(&mut world, &clients, "GET k", "$5\r\nlater\r\n");
    world.pass(Duration::from_secs(15));
    assert_eq!(world.call(clients[1], "WAIT 2 1000"), ":2\r\n", "nothing of it is missed for ever");
}

#[test]
fn what_expires_is_gone_everywhere() {
    let (mut world, clients) = world(3);
    assert_eq!(world.call(clients[0], "SET a 1 PX 400"), "+OK\r\n");
    assert_eq!(world.call(clients[0], "HSET h f 1"), ":1\r\n");
    agree(&mut world, &clients, "EXISTS a h", ":2\r\n");
    assert_eq!(world.call(clients[1], "PEXPIRE h 400"), ":1\r\n");
    world.pass(Duration::from_millis(900));
    agree(&mut world, &clients, "EXISTS a h", ":0\r\n");
    agree(&mut world, &clients, "DBSIZE", ":0\r\n");
}

#[test]
fn what_can_t_be_honest_is_refused_with_the_reason() {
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
fn a_dropped_database_stays_dropped_whatever_comes_late() {
    let (mut world, clients) = world(3);
    world.call(clients[0], "SET a 1");
    agree(&mut world, &clients, "GET a", "$1\r\n1\r\n");
    let admin = world.connect(1);
    assert_eq!(world.call(admin, "DATABASE DROP words FORCE"), "+OK\r\n");
    assert_eq!(world.call(admin, "DATABASE CREATE words MODE available INDEX 16"), ":16\r\n");
    let clients: Vec<Connection> = (1..=3).map(|node| at(&mut world, node)).collect();
    agree(&mut world, &clients, "DBSIZE", ":0\r\n");
    world.call(clients[2], "SET b 1");
    agree(&mut world, &clients, "DBSIZE", ":1\r\n");
}

/// `appendfsync everysec`: a write to an available database waits for no sync, outlives the process, and after a second the loss of power. What
/// isn't available is synced as ever.
#[test]
fn writes_are_synced_every_second_if_that_is_enough() {
    let _mark = base::marks::expect("what_was_only_written_is_synced");
    let (mut world, clients) = world(1);
    let client = clients[0];
    assert_eq!(world.call(client, "CONFIG SET appendfsync everysec"), "+OK\r\n");
    world.pass(Duration::from_secs(2));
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
    let client = at(&mut world, 1);
    assert_eq!(world.call(client, "GET count"), "$3\r\n100\r\n");
    // Its number is at its place in the log, whoever syncs it.
    assert_eq!(world.call(client, "SADD s x"), ":1\r\n");
    world.pass(Duration::from_millis(1_100));
    world.crash(1);
    world.restart(1);
    let client = at(&mut world, 1);
    assert_eq!(world.call(client, "SCARD s"), ":1\r\n");
    assert_eq!(world.call(client, "INCR count"), ":101\r\n");
    assert_eq!(world.call(client, "WAITAOF 1 0 0"), "*2\r\n:1\r\n:0\r\n");
    world.crash(1);
    world.restart(1);
    let client = at(&mut world, 1);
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

/// WAITAOF waits for a disk that doesn't answer as long as it was told, and who has heard that it isn't there hears no more.
#[test]
fn who_waits_for_the_disk_waits_no_longer_than_told() {
    let (mut world, clients) = world(1);
    let client = clients[0];
    assert_eq!(world.call(client, "CONFIG SET appendfsync everysec"), "+OK\r\n");
    assert_eq!(world.call(client, "INCR count"), ":1\r\n");
    let (patient, freed) = (at(&mut world, 1), at(&mut world, 1));
    world.member(1).disk_hangs = true;
    assert_eq!(world.talk(client, &request(&["WAITAOF", "1", "0", "300"])), "");
    assert_eq!(world.talk(patient, &request(&["WAITAOF", "1", "0", "0"])), "");
    assert_eq!(world.talk(freed, &request(&["WAITAOF", "1", "0", "0"])), "");
    world.pass(Duration::from_millis(250));
    assert_eq!(world.take(client), "");
    world.pass(Duration::from_millis(100));
    assert_eq!(world.take(client), "*2\r\n:0\r\n:0\r\n");
    let other = world.connect(1);
    assert_eq!(world.call(other, &format!("CLIENT UNBLOCK {}", freed.id().0)), ":1\r\n");
    assert_eq!(world.take(freed), "*2\r\n:0\r\n:0\r\n");
    world.unhang(1);
    assert_eq!(world.take(patient), "*2\r\n:1\r\n:0\r\n");
    assert_eq!(world.call(client, "PING"), "+PONG\r\n");
}

/// Node 3 hears of node 1's FLUSHDB before it has what node 2 wrote. Applied then, it could have shown in part to whoever fetched ranges there.
#[test]
fn a_flush_waits_for_what_it_deletes() {
    let _passed = base::marks::expect("a_deferred_batch_is_taken_in");
    let (mut world, clients) = world(3);
    let [one, two, three] = clients[..] else { unreachable!("there are three") };
    assert_eq!(world.call(one, "MSET a 1 b 1"), "+OK\r\n");
    world.pass(Duration::from_secs(2));
    world.cut(2, 3);
    assert_eq!(world.call(two, "SET c 1"), "+OK\r\n");
    agree(&mut world, &[one], "GET c", "$1\r\n1\r\n");
    assert_eq!(world.call(three, "EXISTS c"), ":0\r\n");
    assert_eq!(world.call(one, "FLUSHDB"), "+OK\r\n");
    agree(&mut world, &clients, "DBSIZE", ":0\r\n");
}

#[test]
fn what_others_lack_conflicts_and_a_wrong_clock_can_be_seen() {
    let (mut world, clients) = world(3);
    world.pass(Duration::from_secs(3));
    world.isolate(3);
    world.call(clients[0], "SET k here");
    world.call(clients[2], "SET k there");
    world.pass(Duration::from_secs(12));
    let info = world.call(clients[0], "DATABASE INFO words");
    // A batch and its element.
    assert!(
        info.contains("node=2,alive=1,missing=0,") && info.contains("node=3,alive=0,missing=2,age_ms=120"),
        "{info}"
    );
    assert!(info.contains("conflicts\r\n:0\r\n") && info.contains("clock\r\n$6\r\nagrees"), "{info}");
    world.heal();
    world.member(1).clock_ahead_ms = 10 * 365 * 86_400_000;
    world.pass(Duration::from_secs(5));
    let info = world.call(clients[0], "DATABASE INFO words");
    assert!(info.contains("node=3,alive=1,missing=0,") && info.contains("clock_ahead_ms=-3153"), "{info}");
    assert!(info.contains("conflicts\r\n:1\r\n") && info.contains("clock\r\n$5\r\nwrong"), "{info}");
}

/// A node that stands still breaks no link. Without the hint each shard waits for 8 to 16 s.
#[test]
fn a_death_that_gossip_finds_saves_the_random_wait_before_an_election() {
    let election_timeout = Duration::from_secs(8);
    let (mut world, _) = world_with(3, Config { shards: 16, election_timeout, ..config() });
    world.pass(Duration::from_secs(30));
    let led_by_three = |world: &World| {
        let groups = world.overview(1).groups;
        groups.iter().filter(|group| group.leader.is_none_or(|leader| leader == NodeId(3))).count()
    };
    assert!(led_by_three(&world) >= 4);
    world.member(3).paused = true;
    world.pass(Duration::from_millis(8_500));
    assert_eq!(led_by_three(&world), 0);
}

#[test]
fn a_member_that_sends_garbage_is_named_without_filling_the_log() {
    let (mut world, clients) = world(2);
    for _ in 0..100 {
        world.give(1, node::Input::Peer { from: NodeId(2), bytes: vec![0xfe; 20].into() });
    }
    world.settle();
    let notes = world.member(1).notes.iter().filter(|(_, text)| text.contains("node 2 sent something"));
    assert_eq!(notes.count(), 1);
    assert_eq!(world.call(clients[1], "INCR n"), ":1\r\n");
    agree(&mut world, &clients, "GET n", "$1\r\n1\r\n");
}
