//! Commands that read keys of several shards at once are atomic, and behave as they do on a single shard.

use crate::common::{Connection, World, assert_replies, config, pipeline, receive_line, request};
use base::{Duration, Rng};
use node::Config;

fn shards(count: u32) -> World {
    World::with(Config { shards: count, ..config() })
}

/// Runs the commands on one shard and on sixteen, and asserts equal replies.
fn assert_same_as_one_shard(commands: &[&str]) {
    let (mut one, mut many) = (shards(1), shards(16));
    let (of_one, of_many) = (one.connect(1), many.connect(1));
    for command in commands {
        let (expected, found) = (one.call(of_one, command), many.call(of_many, command));
        assert_eq!(found, expected, "{command}");
    }
}

#[test]
fn reads_match_a_single_shard() {
    assert_same_as_one_shard(&[
        "SADD s1 a b c",
        "SADD s2 b c d",
        "SADD s3 c",
        "SINTER s1 s2 s3",
        "SINTERCARD 2 s1 s2",
        "SINTERCARD 2 s1 s2 LIMIT 1",
        "SUNION s1 s2 missing",
        "SDIFF s1 s2",
        "SDIFF s1 string",
        "ZADD z1 1 a 2 b",
        "ZADD z2 3 b 4 c",
        "ZUNION 2 z1 z2 WITHSCORES",
        "ZINTER 2 z1 z2 WITHSCORES",
        "ZDIFF 2 z1 z2",
        "ZINTERCARD 2 z1 z2",
        "ZUNION 3 z1 z2 s1 WITHSCORES",
        "PFADD p1 a b c",
        "PFADD p2 c d",
        "PFCOUNT p1 p2",
        "SET l1 ohmytext",
        "SET l2 mynewtext",
        "LCS l1 l2",
        "LCS l1 l2 IDX",
        "LCS l1 s1",
        "RPUSH list 3 1 2",
        "SET w_1 30",
        "SET w_2 20",
        "SET w_3 10",
        "HSET h_1 name one",
        "HSET h_3 name three",
        "SORT list BY w_*",
        "SORT list BY w_* GET # GET h_*->name",
        "SORT_RO list BY w_* DESC LIMIT 0 2 GET w_*",
        "SORT missing BY w_*",
        "XADD x1 1-0 f v",
        "XADD x2 2-0 f v",
        "XREAD COUNT 5 STREAMS x1 x2 0 0",
        "XREAD STREAMS x1 x2 1 2",
        "SINTERCARD 0 s1 s2",
        "SINTERCARD 2 s1 s2 LIMIT x",
    ]);
}

#[test]
fn writes_match_a_single_shard() {
    assert_same_as_one_shard(&[
        "SET a 1 PX 100000",
        "SET b old",
        "RENAME a b",
        "MGET a b",
        "PERSIST b",
        "RENAME a b",
        "SET c 3",
        "RENAMENX b c",
        "RENAMENX b d",
        "COPY c d",
        "COPY c d REPLACE",
        "COPY c e DB 1",
        "COPY c e DB 1",
        "MGET b c d e",
        "RPUSH l1 1 2 3",
        "LMOVE l1 l2 LEFT RIGHT",
        "RPOPLPUSH l1 l2",
        "LMOVE l1 c LEFT LEFT",
        "LMOVE missing l1 LEFT LEFT",
        "LRANGE l1 0 -1",
        "LRANGE l2 0 -1",
        "LMPOP 3 missing l1 l2 RIGHT COUNT 9",
        "LMPOP 2 l1 l2 LEFT",
        "LMPOP 2 l1 missing LEFT",
        "BLMOVE l2 l3 LEFT RIGHT 0",
        "EXISTS l1 l2 l3",
        "SADD s1 a b c",
        "SADD s2 b",
        "SMOVE s1 s2 a",
        "SMOVE s1 s2 missing",
        "SMOVE s1 c b",
        "SINTERSTORE s3 s1 s2",
        "SUNIONSTORE s4 s1 s2 s3",
        "SDIFFSTORE s4 s1 s1",
        "SMEMBERS s3",
        "EXISTS s4",
        "ZADD z1 1 a 2 b",
        "ZADD z2 3 b 4 c",
        "ZUNIONSTORE z3 2 z1 z2 WEIGHTS 1 10",
        "ZINTERSTORE z4 2 z1 z2",
        "ZDIFFSTORE z5 2 z1 z2",
        "ZRANGESTORE z6 z3 0 1",
        "ZRANGE z3 0 -1 WITHSCORES",
        "ZRANGE z6 0 -1 WITHSCORES",
        "ZMPOP 2 missing z3 MAX COUNT 2",
        "BZPOPMIN none z4 z5 0",
        "PFADD p1 a b",
        "PFADD p2 c",
        "PFMERGE p3 p1 p2",
        "PFCOUNT p3",
        "SET bits1 abc",
        "SET bits2 abd",
        "BITOP XOR bits3 bits1 bits2",
        "GET bits3",
        "BITOP AND c s1 bits1",
        "RPUSH list 3 1 2",
        "MSET w_1 30 w_2 20 w_3 10",
        "SORT list BY w_* STORE sorted",
        "LRANGE sorted 0 -1",
        "GEOADD g1 13.361389 38.115556 Palermo 15.087269 37.502669 Catania",
        "GEOSEARCHSTORE g2 g1 FROMLONLAT 15 37 BYRADIUS 100 km",
        "GEORADIUS g1 15 37 200 km STORE g3",
        "ZRANGE g2 0 -1",
        "ZCARD g3",
        "MSETNX n1 1 n2 2",
        "MSETNX n2 1 n3 2",
        "XADD x1 1-0 f v",
        "XADD x2 2-0 f v",
        "XGROUP CREATE x1 g 0",
        "XGROUP CREATE x2 g 0",
        "XREADGROUP GROUP g me COUNT 1 STREAMS x1 x2 > >",
        "XREADGROUP GROUP g me STREAMS x1 x2 > >",
        "XPENDING x1 g",
        "XPENDING x2 g",
        "XREADGROUP GROUP none me STREAMS x1 x2 > >",
    ]);
}

#[test]
fn multi_with_cross_shard_commands_matches_a_single_shard() {
    assert_same_as_one_shard(&[
        "MSET a 1 b 2",
        "RPUSH list x y",
        "MULTI",
        "RENAME a c",
        "APPEND c 0",
        "GET a",
        "PING",
        "LMOVE list other LEFT LEFT",
        "LRANGE list 0 -1",
        "INCR list",
        "SELECT 1",
        "SET elsewhere 1",
        "MSETNX m1 1 m2 2",
        "MSETNX m2 1 m3 2",
        "EXEC",
        "SELECT 0",
        "MGET a b c",
        "LRANGE other 0 -1",
        "SELECT 1",
        "MGET elsewhere m1 m2 m3",
        "SELECT 0",
        "WATCH a c",
        "MULTI",
        "SUNION s1 s2",
        "GET c",
        "EXEC",
        "SADD s1 1",
        "MULTI",
        "SDIFF s1 s2",
        "NOPE",
        "EXEC",
    ]);
}

#[test]
fn changed_watched_key_aborts_an_optimistic_transaction() {
    let mut world = shards(16);
    let (one, other) = (world.connect(1), world.connect(1));
    for (watched, written, reply) in
        [("w", "w", "*-1\r\n"), ("w", "x", "*1\r\n+OK\r\n"), ("a", "a", "*-1\r\n"), ("b", "b", "*-1\r\n")]
    {
        assert_replies(&mut world, other, &[("SET a 1", "+OK"), ("SET b 2", "+OK")]);
        assert_replies(&mut world, one, &[(&format!("WATCH {watched}"), "+OK")]);
        assert_replies(&mut world, other, &[(&format!("SET {written} 3"), "+OK")]);
        assert_replies(&mut world, one, &[("MULTI", "+OK"), ("RENAME a b", "+QUEUED")]);
        assert_eq!(world.call(one, "EXEC"), reply, "{watched} {written}");
        let left = if reply.starts_with("*1") { ":1\r\n" } else { ":2\r\n" };
        assert_eq!(world.call(other, "EXISTS a b"), left, "all or nothing");
    }
}

#[test]
fn oversized_cross_shard_command_is_rejected_without_effect() {
    let mut world = World::with(node::Config { shards: 16, write_bytes_max: 32 << 20, ..config() });
    let client = world.connect(1);
    assert_eq!(world.call(client, "SET b v"), "+OK\r\n");
    assert_eq!(world.call(client, &format!("SETRANGE a {} v", 33 << 20)), format!(":{}\r\n", (33 << 20) + 1));
    let error = world.call(client, "RENAME a b");
    assert!(error.starts_with("-ERR not executed: ") && error.contains("write-bytes-max"), "{error}");
    assert_replies(&mut world, client, &[("EXISTS a b", ":2"), ("RENAME a {a}2", "+OK")]);
}

/// Clients of all nodes move elements between shards. None is lost or duplicated, and every read of all lists
/// sees them all.
#[test]
fn elements_moving_between_shards_are_always_seen_exactly_once() {
    let mut world = World::cluster(3);
    let clients: Vec<Connection> = (0..9).map(|at| world.connect(1 + at % 3)).collect();
    let lists = ["l1", "l2", "l3", "l4", "l5"];
    for element in 0..20 {
        let args = ["RPUSH", lists[element % lists.len()], &element.to_string()];
        world.call_args(clients[0], &args);
    }
    let mut rng = Rng::new(7);
    for _ in 0..150 {
        let mut readers = Vec::new();
        for (at, client) in clients.iter().enumerate() {
            let mut list = || lists[rng.below(lists.len() as u64) as usize];
            let args = match at {
                0 | 1 => {
                    readers.push(*client);
                    vec!["SORT", "missing", "BY", "nosort"]
                }
                2 => vec!["RPOPLPUSH", list(), list()],
                _ => vec!["LMOVE", list(), list(), "LEFT", "RIGHT"],
            };
            if at > 1 {
                world.send(*client, &request(&args));
            }
        }
        for client in &readers {
            let mut requests = request(&["MULTI"]);
            lists.iter().for_each(|list| requests.extend(request(&["LLEN", list])));
            requests.extend(request(&["EXEC"]));
            world.send(*client, &requests);
        }
        world.run_for(Duration::from_millis(2));
        if rng.chance(1, 10) {
            world.run_for(Duration::from_millis(300));
        }
    }
    world.run_for(Duration::from_secs(6));
    for client in &clients {
        let text = world.take(*client);
        assert!(!text.contains("-TRYAGAIN") && !text.contains("-UNKNOWN"), "{text}");
        for outcome in text.split("*5\r\n").skip(1) {
            let counts = outcome.lines().take(5).map(|line| line.trim_start_matches(':').trim());
            let sum: u32 = counts.map(|count| count.parse::<u32>().expect("a number")).sum();
            assert_eq!(sum, 20, "{outcome}");
        }
    }
    let mut all: Vec<u32> = Vec::new();
    for list in lists {
        let reply = world.call(clients[0], &format!("LRANGE {list} 0 -1"));
        let elements = reply.lines().filter(|line| !line.starts_with(['*', '$']));
        all.extend(elements.map(|element| element.trim().parse::<u32>().expect("a number")));
    }
    all.sort_unstable();
    assert_eq!(all, (0..20).collect::<Vec<u32>>());
}

#[test]
fn cross_shard_blmove_serves_waiters_in_order() {
    let mut world = World::cluster(3);
    let waiters: Vec<Connection> = (0..4).map(|at| world.connect(1 + at % 3)).collect();
    let producer = world.connect(2);
    for (at, waiter) in waiters.iter().enumerate() {
        let target = format!("target{at}");
        world.send(*waiter, &request(&["BLMOVE", "source", &target, "LEFT", "LEFT", "0"]));
        world.run_for(Duration::from_millis(20));
    }
    for waiter in &waiters {
        assert_eq!(world.take(*waiter), "", "there is nothing yet");
    }
    for at in 0..waiters.len() {
        world.call_args(producer, &["RPUSH", "source", &at.to_string()]);
        world.run_for(Duration::from_millis(100));
        for (other, waiter) in waiters.iter().enumerate() {
            let expected = if other == at { format!("$1\r\n{at}\r\n") } else { String::new() };
            assert_eq!(world.take(*waiter), expected, "waiter {other} after {at}");
        }
    }
    assert_eq!(world.call(producer, "EXISTS source target0 target1 target2 target3"), ":4\r\n");
}

#[test]
fn client_blocked_on_several_shards_gets_the_first_element() {
    let mut world = World::cluster(3);
    let (one, two, producer) = (world.connect(1), world.connect(2), world.connect(3));
    world.send(one, &request(&["BLPOP", "q1", "q2", "q3", "0"]));
    world.run_for(Duration::from_millis(20));
    world.send(two, &request(&["BRPOP", "q3", "q2", "0"]));
    world.run_for(Duration::from_millis(20));
    assert_eq!(world.call(producer, "RPUSH q2 a"), ":1\r\n");
    world.run_for(Duration::from_millis(100));
    assert_eq!(world.take(one), "*2\r\n$2\r\nq2\r\n$1\r\na\r\n");
    assert_eq!(world.take(two), "");
    assert_eq!(world.call(producer, "RPUSH q3 b c"), ":2\r\n");
    world.run_for(Duration::from_millis(100));
    assert_eq!(world.take(two), "*2\r\n$2\r\nq3\r\n$1\r\nc\r\n");
    // A timeout of a cross-shard blocking command.
    world.send(one, &request(&["BZPOPMIN", "z1", "z2", "z3", "0.2"]));
    world.run_for(Duration::from_millis(150));
    assert_eq!(world.take(one), "");
    world.run_for(Duration::from_millis(200));
    assert_eq!(world.take(one), "*-1\r\n");
    // XREAD with `$` waits for entries newer than those present when it started.
    assert_eq!(world.call(producer, "XADD x1 1-0 f old"), "$3\r\n1-0\r\n");
    world.send(one, &request(&["XREAD", "BLOCK", "0", "STREAMS", "x1", "x2", "$", "$"]));
    world.run_for(Duration::from_millis(50));
    assert_eq!(world.take(one), "");
    assert_eq!(world.call(producer, "XADD x2 1-0 f new"), "$3\r\n1-0\r\n");
    world.run_for(Duration::from_millis(100));
    let entry = "*2\r\n$3\r\n1-0\r\n*2\r\n$1\r\nf\r\n$3\r\nnew\r\n";
    assert_eq!(world.take(one), format!("*1\r\n*2\r\n$2\r\nx2\r\n*1\r\n{entry}"));
}

#[test]
fn cross_shard_xreadgroup_delivers_each_entry_once() {
    let mut world = World::cluster(3);
    let (one, two, producer) = (world.connect(1), world.connect(2), world.connect(3));
    for stream in ["x1", "x2"] {
        assert_eq!(world.call(producer, &format!("XGROUP CREATE {stream} g $ MKSTREAM")), "+OK\r\n");
    }
    for (client, name) in [(one, "a"), (two, "b")] {
        let args = ["XREADGROUP", "GROUP", "g", name, "BLOCK", "0", "STREAMS", "x1", "x2", ">", ">"];
        world.send(client, &request(&args));
        world.run_for(Duration::from_millis(50));
        assert_eq!(world.take(client), "");
    }
    let entries = |world: &World| -> u64 {
        let groups = world.status(1).groups;
        groups.iter().filter_map(|group| group.local.as_ref()).map(|own| own.committed.0).sum()
    };
    let before = entries(&world);
    world.run_for(Duration::from_secs(2));
    let more = entries(&world) - before;
    assert!(more < 50, "who waits leaves the logs alone, and doesn't wake itself: {more}");
    for (stream, client) in [("x2", one), ("x1", two)] {
        assert_eq!(world.call(producer, &format!("XADD {stream} 1-0 f v")), "$3\r\n1-0\r\n");
        world.run_for(Duration::from_millis(500));
        let entry = "*2\r\n$3\r\n1-0\r\n*2\r\n$1\r\nf\r\n$1\r\nv\r\n";
        assert_eq!(world.take(client), format!("*1\r\n*2\r\n$2\r\n{stream}\r\n*1\r\n{entry}"));
    }
    assert_eq!((world.take(one), world.take(two)), (String::new(), String::new()));
}

#[test]
fn cross_shard_write_wakes_blocked_clients_and_publishes_events() {
    let mut world = World::cluster(3);
    let (waiter, listener, client) = (world.connect(1), world.connect(2), world.connect(3));
    assert_replies(
        &mut world,
        client,
        &[("CONFIG SET notify-keyspace-events Eg", "+OK"), ("RPUSH from x", ":1")],
    );
    assert!(world.call(listener, "PSUBSCRIBE __keyevent@0__:*").starts_with("*3\r\n$10\r\npsubscribe\r\n"));
    world.send(waiter, &request(&["BLPOP", "to", "0"]));
    world.run_for(Duration::from_millis(50));
    assert_replies(&mut world, client, &[("RENAME from to", "+OK")]);
    world.run_for(Duration::from_millis(200));
    assert_eq!(world.take(waiter), "*2\r\n$2\r\nto\r\n$1\r\nx\r\n");
    let received = world.take(listener);
    let events: Vec<&str> = ["rename_from", "rename_to"]
        .into_iter()
        .filter(|event| received.contains(&format!("__keyevent@0__:{event}\r\n")))
        .collect();
    assert_eq!(events, ["rename_from", "rename_to"], "{received}");
}

/// Regression: the coordinator stopped retrying 1.5 s before the deadline, so a shorter timeout always
/// failed.
#[test]
fn cross_shard_commands_succeed_with_short_timeouts() {
    let mut world = shards(4);
    let client = world.connect(1);
    for timeout_ms in [50, 1000, 1500] {
        assert_eq!(world.call(client, &format!("CONFIG SET request-timeout {timeout_ms}")), "+OK\r\n");
        assert_replies(&mut world, client, &[("MSET a 1 b 2 c 3 d 4", "+OK"), ("DEL a b c d", ":4")]);
    }
}

/// A pipelined command's timeout starts when its predecessor completes. Regression: all commands shared the
/// first one's deadline, so most `MSET`s of a long cross-shard pipeline were rejected.
#[test]
fn a_long_pipeline_may_take_longer_than_one_command() {
    let mut world =
        World::with(Config { shards: 16, request_timeout: Duration::from_millis(300), ..config() });
    let client = world.connect(1);
    assert_eq!(world.call(client, "MSET a 0 b 0"), "+OK\r\n");
    // Large enough that each command is a transaction of its own.
    let long = "x".repeat(1 << 20);
    let pipeline: Vec<u8> =
        (0..12).flat_map(|number| request(&["MSET", "a", &number.to_string(), "b", &long])).collect();
    let (began, mut reply) = (world.now, String::new());
    world.member(1).disk_budget = Some(0);
    world.send(client, &pipeline);
    while reply.len() < 12 * 5 {
        // Each disk write takes 60 ms.
        world.run_for(Duration::from_millis(60));
        world.member(1).disk_budget = Some(1);
        world.resume_disk(1);
        reply.push_str(&world.take(client));
        assert!(world.now.since(began) < Duration::from_secs(10), "{reply}");
    }
    assert_eq!(reply, "+OK\r\n".repeat(12));
    let took = world.now.since(began);
    assert!(took > Duration::from_millis(600), "the pipeline takes longer than one command may: {took:?}");
}

/// Regression: they queried each shard separately, and so saw a renamed key under both names or under
/// neither.
#[test]
fn dbsize_and_keys_read_a_consistent_snapshot() {
    for (command, expected) in [("DBSIZE", ":1\r\n"), ("KEYS *", "*1\r\n")] {
        let mut world = World::cluster(3);
        world.run_for(Duration::from_secs(2));
        let (old, new) = (world.key_led_by(2), world.key_led_by(3));
        let (reader, mover) = (world.connect(1), world.connect(2));
        assert_eq!(world.call(mover, &format!("SET {old} v")), "+OK\r\n");
        world.cut_link(1, 3);
        assert_eq!(world.exchange(reader, format!("{command}\r\n").as_bytes()), "");
        assert_eq!(world.call(mover, &format!("RENAME {old} {new}")), "+OK\r\n");
        world.heal();
        world.run_for(Duration::from_secs(1));
        let received = world.take(reader);
        assert!(received.starts_with(expected), "{command}: {received}");
    }
}

/// Regression: the read waited for a moment without any lock on the key, which never came, and fell back to
/// the log after three seconds.
#[test]
fn read_is_not_starved_by_transactions() {
    let mut world = World::single();
    let reader = world.connect(1);
    let [first, second, third] = [(); 3].map(|()| world.connect(1));
    world.member(1).disk_hangs = true;
    assert_eq!(world.exchange(first, b"MSETEX 2 a 1 b 1\r\n"), "");
    assert_eq!(world.exchange(second, b"MSETEX 2 a 2 b 2\r\n"), "");
    // Without the PING, the transaction would be a local read, which sees the state before all three.
    assert_eq!(world.exchange(reader, b"MULTI\r\nGET a\r\nGET b\r\nPING\r\nEXEC\r\n"), "");
    assert_eq!(world.exchange(third, b"MSETEX 2 a 3 b 3\r\n"), "");
    world.resume_disk(1);
    let queued = "+QUEUED\r\n".repeat(3);
    assert_eq!(world.take(reader), format!("+OK\r\n{queued}*3\r\n$1\r\n2\r\n$1\r\n2\r\n+PONG\r\n"));
    assert_eq!(world.take(third), ":1\r\n");
}

/// Regression: each read lock was taken before the previous one was released, and the write was rejected
/// after five seconds.
#[test]
fn single_shard_write_is_not_starved_by_cross_shard_reads() {
    for gateway in [1, 2] {
        let mut world = World::cluster(3);
        world.run_for(Duration::from_secs(2));
        let (near, far) = (world.key_led_by(2), world.key_led_by(3));
        // The other shard doesn't respond, so every read holds its lock for the full window.
        world.member(3).paused = true;
        let writer = world.connect(gateway);
        for round in 0..6 {
            let reader = world.connect(1);
            world.exchange(reader, &request(&["MGET", &near, &far]));
            if round == 0 {
                assert_eq!(world.exchange(writer, &request(&["SET", &near, "v"])), "");
            }
            world.run_for(Duration::from_millis(30));
        }
        assert_eq!(world.take(writer), "+OK\r\n", "through node {gateway}");
    }
}

/// The reply to a command on two keys, one of which is written in each of 200 rounds of this length.
fn reply_under_constant_writes(command: &str, round: Duration, writers_node: u32) -> String {
    // In this order, one connection has a write in flight at every moment.
    let mut world =
        World::cluster_with(3, Config { pipeline_order: node::api::PipelineOrder::Shard, ..config() });
    world.run_for(Duration::from_secs(2));
    let (one, other) = (world.key_led_by(2), world.key_led_by(3));
    let (client, writer) = (world.connect(1), world.connect(writers_node));
    assert_eq!(world.call(writer, &format!("MSET {one} v {other} v")), "+OK\r\n");
    world.send(client, format!("{command} {one} {other}\r\n").as_bytes());
    let mut received = String::new();
    for _ in 0..200 {
        world.now = world.now + round;
        world.send(writer, &request(&["SET", &one, "v"]));
        world.round();
        received += &world.take(client);
    }
    assert_eq!(world.exchange(writer, b""), "+OK\r\n".repeat(200));
    received
}

/// Regression: every attempt failed validation, and the client got TRYAGAIN after five seconds.
#[test]
fn optimistic_command_is_not_starved_by_constant_writes() {
    let _marks = ["occ_locks_keys", "fetch_bypasses_waiting_session"].map(base::marks::expect);
    for (command, expected) in [("BITOP XOR d", ":1\r\n"), ("LCS", "$1\r\nv\r\n")] {
        for node in 1..=3 {
            let reply = reply_under_constant_writes(command, Duration::from_micros(200), node);
            assert_eq!(reply, expected, "{command}, writes through node {node}");
        }
    }
}

/// Regression: attempts that took over 50 ms never led to locks, however little they computed.
#[test]
fn optimistic_command_is_not_starved_in_a_slow_cluster() {
    assert_eq!(reply_under_constant_writes("BITOP XOR d", Duration::from_millis(20), 1), ":1\r\n");
}

#[test]
fn swapdb_applies_on_all_nodes_before_the_reply() {
    let mut world = World::cluster(3);
    let (client, other) = (world.connect(1), world.connect(3));
    assert_eq!(world.call(client, "SET k v"), "+OK\r\n");
    world.member(3).paused = true;
    assert_eq!(world.exchange(client, b"SWAPDB 0 1\r\n"), "");
    world.run_for(Duration::from_millis(20));
    assert_eq!(world.take(client), "", "a client of the third would still find the key");
    world.member(3).paused = false;
    assert_eq!(world.exchange(client, b""), "+OK\r\n");
    assert_eq!(world.call(other, "GET k"), "$-1\r\n");
    world.member(3).paused = true;
    assert_eq!(world.call(client, "SWAPDB 0 1"), "+OK\r\n", "who doesn't answer isn't waited for for ever");
}

#[test]
fn timed_out_read_is_not_reported_as_unknown() {
    let mut world = World::single();
    let (filler, client) = (world.connect(1), world.connect(1));
    let disk = world.member(1).disk.handle();
    disk.set_capacity(Some(disk.used_bytes()));
    // This write waits for disk space, and its shard grants no read lock until it is applied.
    assert_eq!(world.exchange(filler, &request(&["SET", "a", &"x".repeat(1 << 20)])), "");
    assert_eq!(world.call(client, "MGET a b"), "*2\r\n$-1\r\n$-1\r\n", "under the leases it needs none");
    // The PING keeps the transaction from being a local read.
    world.exchange(client, b"MULTI\r\nGET a\r\nGET b\r\nPING\r\n");
    let received = world.call(client, "EXEC");
    assert!(received.starts_with("-TRYAGAIN not executed: one of its shards didn't answer"), "{received}");
}

/// The holder of a lease reaches only the lease's shard before that expires. Whoever then finds the lease
/// gone comes after a holder who has found it alive.
#[test]
fn lease_does_not_expire_in_the_middle_of_a_transaction() {
    let is_serial = |command: &str, padding: usize, has_bug| {
        let mut config = Config { piece_bytes: 64, ..config() };
        config.bugs.expiry_ignores_readers = has_bug;
        let mut world = World::cluster_with(3, config);
        world.run_for(Duration::from_secs(2));
        let (lease, data) = (world.key_led_by(2), world.key_led_by(3));
        let (holder, other) = (world.connect(1), world.connect(2));
        assert_eq!(world.call(other, &format!("SET {data} 10")), "+OK\r\n");
        assert_eq!(world.call(other, &format!("SET {lease} v PX 5")), "+OK\r\n");
        world.member(3).paused = true;
        let absent = format!("{{{lease}}}{}", "x".repeat(padding));
        world.send(holder, &pipeline(&format!("MULTI; EXISTS {lease} {absent}; {command} {data}; EXEC")));
        world.run_for(Duration::from_millis(6));
        let is_gone = world.exchange(other, &pipeline(&format!("EXISTS {lease}"))) == ":0\r\n";
        let writer = world.connect(3);
        let held = world.member(3).take_peer_frames();
        world.member(3).paused = false;
        world.send(writer, &pipeline(&format!("INCRBY {data} 10")));
        world.round();
        held.into_iter().for_each(|frame| world.inject(3, frame));
        world.run_for(Duration::from_secs(1));
        let seen = receive_line(&mut world, holder);
        assert!(seen.ends_with(":21") || seen.ends_with(" 20"), "{seen}");
        !(is_gone && seen.contains("*2 :1 "))
    };
    // The last is uploaded.
    for (command, padding) in [("GET", 0), ("INCR", 0), ("INCR", 400)] {
        assert_eq!(
            [false, true].map(|has_bug| is_serial(command, padding, has_bug)),
            [true, false],
            "{command} {padding}"
        );
    }
}

/// A sole voter confirms a read at once. It must not do so over and over while the read can't be served.
#[test]
fn forwarded_read_waits_for_a_prepare_on_a_slow_disk() {
    let mut world = World::cluster_with(2, Config { lease_reads: false, ..config() });
    world.forward_reads();
    let (writer, reader) = (world.connect(1), world.connect(2));
    assert_eq!(world.call(writer, "SET a 1 EX 100"), "+OK\r\n");
    world.run_for(Duration::from_secs(1));
    world.member(1).disk_hangs = true;
    assert_eq!(world.exchange(writer, &pipeline("MSET a 2 b 2")), "");
    assert_eq!(world.exchange(reader, &pipeline("GET a")), "");
    world.resume_disk(1);
    assert_eq!(receive_line(&mut world, reader), "$1 2");
}
