//! Writes that are split over several log entries. The pieces are small here; `system-tests/large` has the
//! real sizes.

use crate::common::{Connection, World, config, receive, request};
use base::{Duration, GroupId, NodeId, Rng};
use node::{Config, Input};

const PIECE_BYTES: usize = 500;

fn world_of(nodes: u64) -> World {
    World::cluster_with(nodes, Config { piece_bytes: PIECE_BYTES, ..config() })
}

/// A value of about this many pieces, which doesn't compress.
fn value_of(pieces: usize) -> String {
    let mut rng = Rng::new(1);
    (0..pieces * PIECE_BYTES / 16).map(|_| format!("{:016x}", rng.next_u64())).collect()
}

fn bulk(value: &str) -> String {
    format!("${}\r\n{value}\r\n", value.len())
}

fn keys_on_two_shards(world: &World) -> [String; 2] {
    let mut keys = (0..).map(|number| format!("k{number}"));
    let other = keys.find(|key| world.shard_of(key).0 != world.shard_of("k").0);
    ["k".into(), other.expect("there are several shards")]
}

fn memory_of(world: &World, node: u32) -> u64 {
    world.status(node).groups.iter().filter_map(|group| group.local).map(|own| own.memory_bytes).sum()
}

fn last_index(world: &World, node: u32, group: GroupId) -> u64 {
    world.status(node).groups[group.0 as usize].local.expect("it has a replica").last.0
}

/// Sends a command, and runs only until node `observer` has reserved memory for its longest argument.
fn begin(world: &mut World, client: Connection, args: &[&str], observer: u32) {
    let (before, bytes) = (memory_of(world, observer), args.iter().map(|arg| arg.len()).max().unwrap_or(0));
    world.send(client, &request(args));
    while memory_of(world, observer) < before + bytes as u64 {
        assert!(world.round(), "the upload has begun");
    }
    assert_eq!(world.take(client), "", "the upload has not ended");
}

fn reply(world: &mut World, client: Connection) -> String {
    let limit = world.now + Duration::from_secs(60);
    while world.client(client).bytes.is_empty() {
        assert!(world.now < limit, "no reply within a minute");
        world.run_for(Duration::from_millis(50));
    }
    world.take(client)
}

#[test]
fn every_kind_of_write_is_split_and_read_back_through_every_node() {
    let value = value_of(20);
    for nodes in [1, 3, 5] {
        let mut world = world_of(nodes);
        let [one, other] = keys_on_two_shards(&world);
        let clients: Vec<_> = (1..=nodes as u32).map(|node| world.connect(node)).collect();
        for (at, client) in clients.iter().copied().enumerate() {
            let reader = clients[(at + 1) % clients.len()];
            let cases: [(&[&str], &str, &[&str]); 6] = [
                (&["SET", &one, &value], "+OK", &["GET", &one]),
                (&["RPUSH", "list", "first", &value], ":2", &["RPOP", "list"]),
                (&["MSET", &one, "small", &other, &value], "+OK", &["GET", &other]),
                (&["RENAME", &other, &one], "+OK", &["GETDEL", &one]),
                (
                    &["EVAL", "return redis.call('SET', KEYS[1], ARGV[1])", "1", &one, &value],
                    "+OK",
                    &["GET", &one],
                ),
                (&["COPY", &one, &other], ":1", &["GET", &other]),
            ];
            for (write, expected, read) in cases {
                let _mark = base::marks::expect("a_large_write_is_uploaded");
                assert_eq!(world.call_args(client, write), format!("{expected}\r\n"), "{}", write[0]);
                assert!(world.call_args(reader, read) == bulk(&value), "{}", write[0]);
            }
            for second in [&one, &other] {
                let _mark = base::marks::expect("a_large_write_is_uploaded");
                for args in [&["MULTI"][..], &["SET", &one, &value], &["APPEND", second, ""]] {
                    world.call_args(client, args);
                }
                assert_eq!(world.call(client, "EXEC"), format!("*2\r\n+OK\r\n:{}\r\n", value.len()));
            }
            assert_eq!(world.call_args(client, &["DEL", &one, &other, "list"]), ":3\r\n");
        }
        world.run_for(Duration::from_millis(300));
        assert!(
            (1..=nodes as u32).all(|node| memory_of(&world, node) < value.len() as u64),
            "an upload is left"
        );
    }
}

#[test]
fn no_entry_is_much_larger_than_a_mebibyte() {
    let mut world = World::single();
    let [one, other] = keys_on_two_shards(&world);
    let (client, group, value) = (world.connect(1), world.shard_of(&one).0, "v".repeat(6 << 20));
    for args in [&["SET", &one, &value][..], &["MSET", &one, &value, &other, "v"]] {
        let before = last_index(&world, 1, group);
        assert_eq!(world.call_args(client, args), "+OK\r\n");
        assert!(last_index(&world, 1, group) - before > 6, "{}", args[0]);
    }
    assert!(world.call(client, "CONFIG GET write-bytes-max").contains("1073741824"));
}

#[test]
fn other_clients_go_on_between_the_pieces_and_the_writers_pipeline_keeps_its_order() {
    let (mut world, value) = (world_of(3), value_of(100));
    let leader = world.leader_of("k");
    for node in [leader, leader % 3 + 1] {
        let (writer, other) = (world.connect(node), world.connect(node));
        begin(&mut world, writer, &["SET", "k", &value], leader);
        world.send(writer, &[request(&["APPEND", "k", "!"]), request(&["DEL", "k"])].concat());
        world.send(other, &request(&["APPEND", "k", "other"]));
        while world.client(other).bytes.is_empty() {
            assert!(world.round());
        }
        assert_eq!((world.take(other), world.take(writer)), (":5\r\n".into(), String::new()));
        assert_eq!(receive(&mut world, writer), format!("+OK\r\n:{}\r\n:1\r\n", value.len() + 1));
    }
}

#[test]
fn upload_outlasts_the_request_timeout_while_it_makes_progress() {
    let (mut world, value) = (world_of(1), value_of(200));
    let [one, other] = keys_on_two_shards(&world);
    let client = world.connect(1);
    // The small part of the MSET is complete long before the other, and must not be dropped.
    for args in [&["SET", &one, &value][..], &["MSET", &one, &value, &other, &value_of(6)]] {
        let began = world.now;
        world.send(client, &request(args));
        while world.client(client).bytes.is_empty() {
            world.member(1).disk_budget = Some(0);
            world.run_for(Duration::from_millis(1_500));
            world.member(1).disk_budget = Some(1);
            world.resume_disk(1);
        }
        assert_eq!(world.take(client), "+OK\r\n");
        assert!(world.now.since(began) > Duration::from_secs(35), "{:?}", world.now.since(began));
    }
}

#[test]
fn request_outlasts_its_timeout_while_a_long_reply_arrives() {
    let mut world = world_of(3);
    let leader = world.leader_of("k");
    let client = world.connect(leader % 3 + 1);
    assert_eq!(world.call(client, "SET k v"), "+OK\r\n");
    world.member(leader).paused = true;
    world.send(client, &request(&["GET", "k"]));
    for _ in 0..60 {
        // This is how a driver reports a part of a frame.
        for node in (1..=3).filter(|node| *node != leader) {
            world.inject(node, Input::Peer { from: NodeId(leader), bytes: bytes::Bytes::new() });
        }
        world.run_for(Duration::from_millis(100));
    }
    assert_eq!(world.take(client), "");
    // When the parts stop, it times out, unless the next leader is quicker.
    let reply = reply(&mut world, client);
    assert!(reply == bulk("v") || reply.starts_with("-TRYAGAIN "), "{reply}");
}

#[test]
fn rename_outlasts_its_timeout_while_its_value_arrives() {
    // The first query asks for the whole value.
    let mut world = World::cluster_with(5, Config { round_trip_bytes: u32::MAX, ..config() });
    world.run_for(Duration::from_secs(10));
    let ([key, other], value) = (keys_on_two_shards(&world), value_of(4_000));
    let (group, leader) = (world.shard_of(&key).0, world.leader_of(&key));
    let lacks_replica = |node: &u32| world.status(*node).groups[group.0 as usize].local.is_none();
    let client = world.connect((1..=5).find(lacks_replica).expect("there are three replicas"));
    assert_eq!(world.call_args(client, &["SET", &key, &value]), "+OK\r\n");
    world.member(leader).paused = true;
    // A transaction runs at its gateway.
    world.exchange(client, format!("MULTI\r\nRENAME {key} {other}\r\nEXEC\r\n").as_bytes());
    for _ in 0..60 {
        for node in (1..=5).filter(|node| *node != leader) {
            world.inject(node, Input::Peer { from: NodeId(leader), bytes: bytes::Bytes::new() });
        }
        world.run_for(Duration::from_millis(100));
    }
    world.member(leader).paused = false;
    assert_eq!(reply(&mut world, client), "+OK\r\n+QUEUED\r\n*1\r\n+OK\r\n");
    assert!(world.call(client, &format!("GET {other}")) == bulk(&value));
}

/// Regression: on a busy machine, RENAME of 512 MiB was ended like a script that runs for too long.
#[test]
fn rename_outlasts_its_timeout_on_a_slow_worker() {
    let mut world = world_of(1);
    let ([key, other], value) = (keys_on_two_shards(&world), "v".repeat(20 << 20));
    let client = world.connect(1);
    world.exchange(client, &request(&["SET", &key, &value]));
    world.run_for(Duration::from_secs(1));
    world.take(client);
    world.member(1).held_operations = Some(Vec::new());
    assert_eq!(world.exchange(client, &request(&["RENAME", &key, &other])), "");
    world.run_for(Duration::from_secs(8));
    assert_eq!((world.member(1).script_runs, world.take(client)), (1, String::new()));
    for done in world.member(1).held_operations.take().expect("they were held") {
        world.inject(1, done);
    }
    assert_eq!(reply(&mut world, client), "+OK\r\n");
    assert_eq!(world.call(client, &format!("STRLEN {other}")), format!(":{}\r\n", value.len()));
}

#[test]
fn upload_continues_at_the_next_leader() {
    let (mut world, value) = (world_of(3), value_of(100));
    let [one, other] = keys_on_two_shards(&world);
    for args in [&["APPEND", &one, &value][..], &["MSETNX", "{k}new", &value, &other, "v"]] {
        let leader = world.leader_of(&one);
        let gateway = leader % 3 + 1;
        let client = world.connect(gateway);
        begin(&mut world, client, args, leader);
        world.crash(leader);
        assert!(reply(&mut world, client).starts_with(':'));
        assert!(world.call_args(client, &["GET", args[1]]) == bulk(&value));
        world.restart(leader);
        world.until_ready();
        world.run_for(Duration::from_secs(3));
    }
}

#[test]
fn upload_resumes_when_its_own_node_has_lost_the_leadership() {
    let (mut world, value) = (world_of(3), value_of(100));
    let leader = world.leader_of("k");
    let client = world.connect(leader);
    begin(&mut world, client, &["APPEND", "k", &value], leader);
    let _mark = base::marks::expect("upload_resumes_after_a_gap");
    // The followers acknowledge the pieces in flight, and never get those that the leader proposes then.
    world.member(leader).paused = true;
    world.run_until_idle();
    (1..=3).for_each(|node| world.member(node).paused = node != leader);
    world.run_until_idle();
    world.isolate(leader);
    (1..=3).for_each(|node| world.member(node).paused = node == leader);
    world.run_for(Duration::from_millis(1_500));
    world.heal();
    world.member(leader).paused = false;
    assert_eq!(reply(&mut world, client), format!(":{}\r\n", value.len()));
    assert!(world.call(client, "GET k") == bulk(&value));
}

#[test]
fn upload_without_a_majority_is_known_not_to_be_executed() {
    let mut world = world_of(3);
    let leader = world.leader_of("k");
    let client = world.connect(leader);
    begin(&mut world, client, &["SET", "k", &value_of(100)], leader);
    world.isolate(leader);
    let error = reply(&mut world, client);
    assert!(error.starts_with("-NOQUORUM not executed"), "{error}");
}

#[test]
fn abandoned_upload_counts_against_maxmemory_until_it_is_dropped() {
    let (mut world, value) = (world_of(3), value_of(100));
    let leader = world.leader_of("k");
    let gateway = leader % 3 + 1;
    let (client, other) = (world.connect(gateway), world.connect(leader));
    assert_eq!(world.call(other, "CONFIG SET maxmemory 40000"), "+OK\r\n");
    begin(&mut world, client, &["SET", "k", &value], leader);
    world.crash(gateway);
    world.run_for(Duration::from_secs(2));
    assert!(world.call(other, "SET k small").starts_with("-OOM "));
    assert!(world.call_args(other, &["SET", "k", &value]).starts_with("-OOM "));
    assert_eq!(world.call_args(other, &["DEL", &format!("{{k}}{value}")]), ":0\r\n");
    world.run_for(Duration::from_secs(30));
    assert_eq!(world.call(other, "EXISTS k"), ":0\r\n");
    assert_eq!(world.call_args(other, &["SET", "k", &value]), "+OK\r\n");
}

#[test]
fn memory_cap_counts_an_uploads_size_and_its_padding() {
    let mut world =
        World::with(Config { piece_bytes: 64 << 10, memory_cap_bytes: Some(4 << 20), ..config() });
    let client = world.connect(1);
    for args in
        [["SETRANGE", "k", "0", &"v".repeat(5 << 20)], ["SETRANGE", "k", "100000000", &"v".repeat(330_000)]]
    {
        let error = world.call_args(client, &args);
        assert!(error.starts_with("-OOM "), "{error}");
    }
    assert_eq!(world.call(client, "SET k v"), "+OK\r\n");
}

/// Leaves the key `k` locked by a transaction whose coordinator has died. Returns its leader and the other
/// survivor.
fn lock_key(world: &mut World) -> (u32, u32) {
    let [one, other] = keys_on_two_shards(world);
    let (leader, shard) = (world.leader_of(&one), world.shard_of(&one).0.0 as usize);
    let gateway = leader % 3 + 1;
    let coordinator = world.connect(gateway);
    world.send(coordinator, &request(&["MSET", &one, "a", &other, "b"]));
    while world.status(leader).groups[shard].local.is_none_or(|own| own.keys == 0) {
        assert!(world.round());
    }
    world.crash(gateway);
    (leader, gateway % 3 + 1)
}

#[test]
fn last_step_waits_for_the_locks_of_a_transaction() {
    let (mut world, value) = (world_of(3), value_of(10));
    let (leader, _) = lock_key(&mut world);
    let writer = world.connect(leader);
    let _mark = base::marks::expect("a_command_waits_for_a_lock");
    assert_eq!(world.call_args(writer, &["SET", "k", &value]), "+OK\r\n");
    assert!(world.call(writer, "GET k") == bulk(&value));
}

#[test]
fn last_step_follows_an_earlier_command_that_is_being_retried() {
    let (mut world, value) = (world_of(3), value_of(10));
    let (_, gateway) = lock_key(&mut world);
    world.run_for(Duration::from_millis(150));
    let writer = world.connect(gateway);
    world.send(writer, &[request(&["SET", "k", "first"]), request(&["APPEND", "k", &value])].concat());
    world.run_for(Duration::from_secs(4));
    assert_eq!(world.take(writer), format!("+OK\r\n:{}\r\n", value.len() + 5));
}

#[test]
fn large_write_wakes_blocked_clients_and_invalidates_caches() {
    let (mut world, value) = (world_of(3), value_of(10));
    let (writer, waiter, cache) = (world.connect(1), world.connect(2), world.connect(3));
    for command in ["HELLO 3", "CLIENT TRACKING ON", "LLEN list"] {
        world.call(cache, command);
    }
    assert_eq!(world.exchange(waiter, &request(&["BLPOP", "list", "0"])), "");
    assert_eq!(world.call_args(writer, &["RPUSH", "list", &value]), ":1\r\n");
    assert!(receive(&mut world, waiter) == format!("*2\r\n{}{}", bulk("list"), bulk(&value)));
    assert!(world.take(cache).contains("invalidate"));
}

#[test]
fn local_databases_take_large_writes_and_available_ones_name_their_limit() {
    let (mut world, value) = (world_of(1), value_of(10));
    let client = world.connect(1);
    for mode in ["local", "available"] {
        assert!(world.call(client, &format!("DATABASE CREATE {mode}-data MODE {mode}")).starts_with(':'));
        assert_eq!(world.call(client, &format!("SELECT {mode}-data")), "+OK\r\n");
        let _mark = (mode == "local").then(|| base::marks::expect("a_large_write_is_uploaded"));
        assert_eq!(world.call_args(client, &["SET", "k", &value]), "+OK\r\n");
        assert!(world.call(client, "GET k") == bulk(&value));
    }
    let error = world.call_args(client, &["SET", "k", &"v".repeat(32 << 20)]);
    assert!(error.starts_with("-ERR not executed") && error.contains("write-bytes-max"), "{error}");
}

#[test]
fn redis_replica_that_attaches_during_an_upload_gets_the_command() {
    let (mut world, value) = (world_of(1), value_of(400));
    let (client, replica) = (world.connect(1), world.connect(1));
    begin(&mut world, client, &["RPUSH", "list", &value], 1);
    world.send(replica, &request(&["SYNC"]));
    assert_eq!(reply(&mut world, client), ":1\r\n");
    world.run_for(Duration::from_secs(2));
    let stream = world.take(replica);
    assert!(stream.contains("REDIS0010"), "{}", &stream[..stream.len().min(200)]);
    assert!(stream.contains(&String::from_utf8_lossy(&request(&["RPUSH", "list", &value]))[..]));
}
