//! Basic guarantees of a single node: ordering, durability, expiry and backpressure.

use crate::common::{World, config, request};
use base::{Duration, GroupId, slot_of};
use node::{Config, Input};
use routing::SlotMap;

/// The shard of a key in a cluster with four shards.
fn shard(key: &str) -> GroupId {
    SlotMap::even(1, 4).group_of(slot_of(key.as_bytes()))
}

/// Encodes a pipeline of commands whose arguments are separated by spaces.
fn pipeline(commands: &[&str]) -> Vec<u8> {
    commands.iter().flat_map(|command| request(&command.split_whitespace().collect::<Vec<_>>())).collect()
}

#[test]
fn starting_node_replies_loading_and_then_serves() {
    let mut world = World::new(config());
    world.member(1).disk_hangs = true;
    let client = world.connect(1);
    assert!(world.exchange(client, &request(&["PING"])).starts_with("-LOADING "));
    world.resume_disk(1);
    world.until("the node serves", |world| !world.status(1).loading);
    assert_eq!(world.call(client, "PING"), "+PONG\r\n");
}

#[test]
fn nothing_takes_effect_behind_a_command_that_got_loading() {
    let mut world = World::new(config());
    world.member(1).disk_hangs = true;
    let client = world.connect(1);
    let sent = pipeline(&["SET a 1", "MULTI", "SET b 1", "EXEC", "SELECT 0", "SET c 1"]);
    let mut replies = world.exchange(client, &sent);
    world.resume_disk(1);
    world.run_for(base::Duration::from_secs(1));
    replies += &world.take(client);
    let words: Vec<_> = replies.lines().filter_map(|line| line.split(' ').next()).collect();
    assert_eq!(words, ["-LOADING", "+OK", "-LOADING", "-LOADING", "+OK", "-LOADING"]);
    assert_eq!(world.call(client, "DBSIZE"), ":0\r\n");
}

#[test]
fn pipeline_reads_its_own_writes() {
    let mut world = World::single();
    let client = world.connect(1);
    let sent =
        pipeline(&["SET a 1", "INCR a", "GET a", "INCRBY b 5", "GET a", "GET none", "DEL a b", "GET a"]);
    let expected = "+OK\r\n:2\r\n$1\r\n2\r\n:5\r\n$1\r\n2\r\n$-1\r\n";
    let replies = world.exchange(client, &sent);
    assert!(replies.starts_with(expected), "{replies}");
}

#[test]
fn bytes_may_arrive_one_by_one() {
    let mut world = World::single();
    let client = world.connect(1);
    for byte in pipeline(&["SET k v", "GET k"]) {
        world.send(client, &[byte]);
        world.run_until_idle();
    }
    assert_eq!(world.take(client), "+OK\r\n$1\r\nv\r\n");
}

#[test]
fn multi_key_commands_work_within_and_across_shards() {
    let mut world = World::single();
    let client = world.connect(1);
    assert_eq!(world.call(client, "MSET {t}a 1 {t}b 2"), "+OK\r\n");
    assert_eq!(world.call(client, "MGET {t}a {t}b {t}c"), "*3\r\n$1\r\n1\r\n$1\r\n2\r\n$-1\r\n");
    let (first, second) = ("a", "b");
    assert_ne!(shard(first), shard(second));
    assert_eq!(world.call(client, "MSET a 1 b 2"), "+OK\r\n");
    assert_eq!(world.call(client, "EXISTS a b"), ":2\r\n");
    assert_eq!(world.call(client, "RENAME a b"), "+OK\r\n");
    assert_eq!(world.call(client, "MGET a b"), "*2\r\n$-1\r\n$1\r\n1\r\n");
}

#[test]
fn sort_patterns_read_keys_on_any_shard() {
    let mut world = World::cluster(3);
    let client = world.connect(1);
    for request in ["SORT l BY w*", "SORT_RO l GET # GET n*->f", "SORT {t}l BY {t*}w", "SORT {t}l GET {u}*"] {
        assert_eq!(world.call(client, request), "*0\r\n", "{request}");
    }
    for request in ["SORT l BY nosort", "SORT l GET #", "SORT {t}l BY {t}w*", "SORT {t}l GET x{t}*->{u}"] {
        assert_eq!(world.call(client, request), "*0\r\n", "{request}");
    }
    let mut world = World::with(Config { shards: 1, ..config() });
    let client = world.connect(1);
    assert_eq!(world.call(client, "SORT l BY w* GET n*"), "*0\r\n");
    let requests = pipeline(&[
        "RPUSH l 1 2",
        "MSET w1 9 w2 8 n1 one n2 two",
        "SORT l BY w* GET n* STORE d",
        "LRANGE d 0 -1",
    ]);
    let reply = ":2\r\n+OK\r\n:2\r\n*2\r\n$3\r\ntwo\r\n$3\r\none\r\n";
    assert_eq!(world.exchange(client, &requests), reply);
}

#[test]
fn commands_over_all_shards_see_every_key() {
    let mut world = World::single();
    let client = world.connect(1);
    for key in 0..200 {
        assert_eq!(world.call(client, &format!("SET key:{key} {key}")), "+OK\r\n");
    }
    assert_eq!(world.call(client, "DBSIZE"), ":200\r\n");
    let mut keys = base::OrdSet::new();
    let mut cursor = "0".to_string();
    loop {
        let reply = world.call(client, &format!("SCAN {cursor} COUNT 7"));
        let mut lines = reply.split("\r\n").filter(|line| !line.starts_with(['*', '$']) && !line.is_empty());
        cursor = lines.next().expect("a cursor").to_string();
        keys.extend(lines.map(str::to_string));
        if cursor == "0" {
            break;
        }
    }
    assert_eq!(keys.len(), 200);
    assert!(world.call(client, "RANDOMKEY").contains("key:"));
    assert!(world.call(client, "KEYS key:19*").starts_with("*11\r\n"));
    assert_eq!(world.call(client, "SELECT 1"), "+OK\r\n");
    assert_eq!(world.call(client, "DBSIZE"), ":0\r\n");
    assert_eq!(world.call(client, "SET other 1"), "+OK\r\n");
    assert_eq!(world.call(client, "FLUSHDB"), "+OK\r\n");
    assert_eq!(world.call(client, "DBSIZE"), ":0\r\n");
    assert_eq!(world.call(client, "SET other 1"), "+OK\r\n");
    assert_eq!(world.call(client, "FLUSHALL"), "+OK\r\n");
    assert_eq!(world.call(client, "SELECT 0"), "+OK\r\n");
    assert_eq!(
        world.exchange(client, &pipeline(&["SET x 1", "DBSIZE", "DEL x", "DBSIZE"])),
        "+OK\r\n:1\r\n:1\r\n:0\r\n"
    );
}

#[test]
fn the_keys_of_a_slot_are_counted_and_named() {
    let mut world = World::single();
    let client = world.connect(1);
    for key in ["{s}1", "{s}2", "{s}3", "foo"] {
        assert_eq!(world.call(client, &format!("SET {key} v")), "+OK\r\n");
    }
    let slot = slot_of(b"s").number();
    assert_eq!(world.call(client, &format!("CLUSTER COUNTKEYSINSLOT {slot}")), ":3\r\n");
    let all = world.call(client, &format!("CLUSTER GETKEYSINSLOT {slot} 10"));
    assert_eq!(all, "*3\r\n$4\r\n{s}1\r\n$4\r\n{s}2\r\n$4\r\n{s}3\r\n");
    assert!(world.call(client, &format!("CLUSTER GETKEYSINSLOT {slot} 2")).starts_with("*2\r\n"));
    assert_eq!(world.call(client, "CLUSTER COUNTKEYSINSLOT 1"), ":0\r\n");
    assert_eq!(world.call(client, "CLUSTER GETKEYSINSLOT 1 1"), "*0\r\n");
    assert_eq!(world.call(client, "CLUSTER COUNTKEYSINSLOT 99999"), "-ERR Invalid slot\r\n");
}

#[test]
fn expired_key_is_hidden_by_time_and_removed_by_a_log_entry() {
    let mut world = World::single();
    let client = world.connect(1);
    assert_eq!(world.call(client, "SET short 1 PX 400"), "+OK\r\n");
    assert_eq!(world.call(client, "SET long 1 EX 100"), "+OK\r\n");
    assert_eq!(world.call(client, "DBSIZE"), ":2\r\n");
    let keys = |world: &World| -> u64 {
        world.status(1).groups.iter().filter_map(|group| group.local).map(|own| own.keys).sum()
    };
    let applied =
        |world: &World| world.status(1).groups[shard("short").0 as usize].local.expect("a copy").applied;
    world.run_for(Duration::from_millis(390));
    let before = applied(&world);
    assert_eq!(world.call(client, "EXISTS short"), ":1\r\n");
    world.until("the key is removed", |world| keys(world) == 1);
    assert!(applied(&world) > before, "only an entry of the log removes a key");
    assert_eq!(world.call(client, "GET short"), "$-1\r\n");
    assert_eq!(world.call(client, "DBSIZE"), ":1\r\n");
    let left = world.call(client, "TTL long");
    assert!(left == ":100\r\n" || left == ":99\r\n", "{left}");
    // The shard is idle now: the removed key causes no further log entries.
    let quiet = applied(&world);
    world.run_for(Duration::from_secs(2));
    assert_eq!(applied(&world), quiet);
}

/// Regression, found by the simulator: a read arrived at the exact expiry time of a key, before the node had
/// processed its timers. The replica then asked for an immediate wake-up, and the timer that was already due
/// counted as late.
#[test]
fn key_can_be_read_at_its_exact_expiry_time() {
    let mut world = World::single();
    let client = world.connect(1);
    for wait in 398..403 {
        assert_eq!(world.call(client, "SET short 1 PX 400"), "+OK\r\n");
        world.run_for(Duration::from_millis(390));
        // A read lets the shard's time advance without a log entry.
        assert_eq!(world.call(client, "GET short"), "$1\r\n1\r\n");
        world.now = world.now + Duration::from_millis(wait - 390);
        let read = world.call(client, "GET short");
        assert_eq!(read, if wait < 400 { "$1\r\n1\r\n" } else { "$-1\r\n" }, "after {wait} ms");
    }
}

#[test]
fn acknowledged_writes_survive_power_loss() {
    let mut world = World::single();
    for round in 0..5 {
        let client = world.connect(1);
        for key in 0..40 {
            assert_eq!(world.call(client, &format!("SET k{key} {round}-{key}")), "+OK\r\n");
        }
        world.crash(1);
        world.restart(1);
        world.until("the node serves", |world| !world.status(1).loading);
        let client = world.connect(1);
        for key in 0..40 {
            let value = format!("{round}-{key}");
            assert_eq!(
                world.call(client, &format!("GET k{key}")),
                format!("${}\r\n{value}\r\n", value.len())
            );
        }
        assert_eq!(world.call(client, "DBSIZE"), ":40\r\n");
    }
}

#[test]
fn nothing_is_acknowledged_before_it_is_durable() {
    let mut world = World::single();
    let client = world.connect(1);
    assert_eq!(world.call(client, "SET a 1"), "+OK\r\n");
    world.member(1).disk_hangs = true;
    assert_eq!(world.exchange(client, &pipeline(&["SET a 2", "GET a"])), "");
    let other = world.connect(1);
    assert_eq!(world.exchange(other, &request(&["GET", "a"])), "$1\r\n1\r\n");
    world.resume_disk(1);
    assert_eq!(world.take(client), "+OK\r\n$1\r\n2\r\n");
}

#[test]
fn node_restarts_from_snapshots() {
    let mut world = World::with(Config { log_bytes_max: 8 << 10, snapshot_chunk_bytes: 2 << 10, ..config() });
    let client = world.connect(1);
    let value = "x".repeat(500);
    for key in 0..200 {
        assert_eq!(world.call(client, &format!("SET k{} {key}{value}", key % 60)), "+OK\r\n");
    }
    world.until("a snapshot is taken", |world| world.status(1).counters.snapshots_taken >= 4);
    world.run_for(Duration::from_secs(1));
    world.crash(1);
    world.restart(1);
    world.until("the node serves", |world| !world.status(1).loading);
    let client = world.connect(1);
    assert_eq!(world.call(client, "DBSIZE"), ":60\r\n");
    for key in 140..200 {
        let expected = format!("{key}{value}");
        assert_eq!(
            world.call(client, &format!("GET k{}", key % 60)),
            format!("${}\r\n{expected}\r\n", expected.len())
        );
    }
}

#[test]
fn deep_pipeline_triggers_backpressure() {
    let mut world = World::with(Config { client_pending_max: 10, ..config() });
    let client = world.connect(1);
    world.member(1).disk_hangs = true;
    let sent: Vec<u8> = (0..50).flat_map(|_| request(&["INCR", "n"])).collect();
    assert_eq!(world.exchange(client, &sent), "");
    assert!(world.client(client).paused);
    world.resume_disk(1);
    let expected: String = (1..=50).map(|number| format!(":{number}\r\n")).collect();
    assert_eq!(world.take(client), expected);
    assert!(!world.client(client).paused);
}

#[test]
fn large_pending_commands_trigger_backpressure() {
    let mut world = World::with(Config { client_pending_bytes_max: 10_000, ..config() });
    let client = world.connect(1);
    world.member(1).disk_hangs = true;
    let value = "v".repeat(4_000);
    let sent: Vec<u8> = (0..9).flat_map(|_| request(&["SET", "k", &value])).collect();
    assert_eq!(world.exchange(client, &sent), "");
    assert!(world.client(client).paused);
    world.resume_disk(1);
    assert_eq!(world.take(client), "+OK\r\n".repeat(9));
    assert!(!world.client(client).paused);
}

#[test]
fn output_backlog_triggers_backpressure() {
    let mut world = World::with(Config { client_output_bytes_max: 80_000, ..config() });
    let client = world.connect(1);
    let value = "v".repeat(6_000);
    assert_eq!(world.call(client, &format!("SET k {value}")), "+OK\r\n");
    let id = node::api::ClientId(1);
    world.inject(1, Input::Backlog { client: id, bytes: 20_000 });
    world.run_until_idle();
    let first = world.exchange(client, &pipeline(&["GET k", "GET k", "GET k"]));
    assert!(world.client(client).paused, "a reader with a backlog is read from");
    assert!(first.len() < 2 * 6_100, "{}", first.len());
    world.inject(1, Input::Backlog { client: id, bytes: 0 });
    world.run_until_idle();
    let rest = world.take(client);
    assert_eq!(first.len() + rest.len(), 3 * (6_000 + 7 + 2));
    assert!(!world.client(client).paused);
    world.inject(1, Input::Backlog { client: id, bytes: 90_000 });
    world.run_until_idle();
    assert!(world.client(client).aborted, "a client that never reads is disconnected");
}

/// Regression: while one command waited for the disk, the replies queued behind it could grow without bound.
#[test]
fn queued_replies_count_as_output() {
    let pipeline_order = node::api::PipelineOrder::Shard;
    let mut world =
        World::with(Config { client_output_bytes_max: 80_000, shards: 16, pipeline_order, ..config() });
    let client = world.connect(1);
    let value = "v".repeat(6_000);
    assert_eq!(world.call(client, &format!("SET k {value}")), "+OK\r\n");
    world.member(1).disk_hangs = true;
    let mut commands = vec!["SET a 1"];
    commands.extend([&"GET k"; 30]);
    assert_eq!(world.exchange(client, &pipeline(&commands)), "");
    assert!(world.client(client).paused);
    world.resume_disk(1);
    assert_eq!(world.take(client).len(), "+OK\r\n".len() + 30 * (6_000 + 7 + 2));
    assert!(!world.client(client).paused);
}

#[test]
fn shutdown_is_reported_once_everything_is_durable() {
    let mut world = World::single();
    let client = world.connect(1);
    assert_eq!(world.call(client, "SET a 1"), "+OK\r\n");
    world.inject(1, Input::Shutdown);
    world.run_until_idle();
    assert!(world.member(1).stopped);
}

#[test]
fn input_behind_a_suspended_command_triggers_backpressure() {
    let mut world = World::single();
    let client = world.connect(1);
    world.member(1).disk_hangs = true;
    // FLUSHALL suspends the commands behind it.
    world.send(client, &pipeline(&["FLUSHALL", "PING"]));
    let value = "v".repeat(700_000);
    for _ in 0..2 {
        world.run_until_idle();
        assert!(!world.client(client).paused);
        world.send(client, &request(&["SET", "k", &value]));
    }
    world.run_until_idle();
    assert!(world.client(client).paused);
    world.resume_disk(1);
    assert_eq!(world.take(client), "+OK\r\n+PONG\r\n+OK\r\n+OK\r\n");
    assert!(!world.client(client).paused);
}

#[test]
fn full_disk_serves_reads_and_resumes_writes_when_space_returns() {
    let mut world = World::single();
    let client = world.connect(1);
    assert_eq!(world.call(client, "SET a 1"), "+OK\r\n");
    let used = world.member(1).disk.used_bytes();
    world.member(1).disk.set_capacity(Some(used));
    let value = "v".repeat(600_000);
    assert_eq!(world.exchange(client, &request(&["SET", "big", &value])), "");
    let other = world.connect(1);
    assert_eq!(world.call(other, "GET a"), "$1\r\n1\r\n");
    world.member(1).disk.set_capacity(None);
    world.run_for(Duration::from_secs(2));
    assert_eq!(world.take(client), "+OK\r\n");
    assert_eq!(world.call(client, "STRLEN big"), ":600000\r\n");
}

#[test]
fn half_closed_client_gets_all_replies_before_disconnect() {
    let mut world = World::single();
    // Enough commands to trigger backpressure, and some that wait for all their predecessors.
    let mut sent = pipeline(&["SET a 1", "DBSIZE"]);
    let mut expected = String::from("+OK\r\n:1\r\n");
    for number in 2..20_002 {
        sent.extend(pipeline(&["INCR a"]));
        expected.push_str(&format!(":{number}\r\n"));
    }
    sent.extend(pipeline(&["DBSIZE", "GET a"]));
    expected.push_str(":1\r\n$5\r\n20001\r\n");
    sent.extend(b"*2\r\n$3\r\nGET");

    let client = world.connect(1);
    world.member(1).disk_hangs = true;
    world.send(client, &sent);
    world.half_close(client);
    assert!(!world.client(client).closed, "it is owed {} replies", 20_004);
    world.resume_disk(1);
    world.until_closed(client);
    assert!(world.take(client) == expected);
}

#[test]
fn idle_half_closed_client_is_disconnected_immediately() {
    let mut world = World::single();
    let client = world.connect(1);
    world.half_close(client);
    assert!(world.client(client).closed);
}

/// Regression: a write that didn't fit into the log went to the forwarding session, and the same client's
/// next write overtook it.
#[test]
fn write_deferred_by_a_full_log_keeps_its_order() {
    let _marks = ["forwarding_session_rewound", "requeued_requests_forwarded_first"].map(base::marks::expect);
    // Only this order sends a command to a shard whose log is full while an earlier one is pending there.
    let pipeline_order = node::api::PipelineOrder::Shard;
    // Enough to fill the log.
    let admission = node::api::AdmissionLimits { min: 4096, idle: 4096, max: 4096 };
    let mut world = World::with(Config { pipeline_order, admission, ..config() });
    world.member(1).disk_hangs = true;
    let long = |bytes: usize| "x".repeat(bytes);
    let others: Vec<_> = (0..55).map(|_| world.connect(1)).collect();
    // Larger values would be uploaded in pieces.
    for client in &others {
        world.send(*client, &request(&["SET", "{t}other", &long(1_200_000)]));
    }
    world.run_until_idle();
    let client = world.connect(1);
    let mut pipeline = request(&["SET", "{t}k", &long(1_200_000)]);
    pipeline.extend(request(&["SET", "{t}k", "new"]));
    pipeline.extend(request(&["GET", "{t}k"]));
    world.send(client, &pipeline);
    world.run_until_idle();
    world.resume_disk(1);
    world.run_for(Duration::from_secs(1));
    assert_eq!(world.take(client), "+OK\r\n+OK\r\n$3\r\nnew\r\n");
    assert_eq!(world.call(client, "GET {t}k"), "$3\r\nnew\r\n");
}

#[test]
fn writes_arriving_during_a_sync_share_one_entry() {
    let mut world = World::single();
    let clients: Vec<_> = (0..10).map(|_| world.connect(1)).collect();
    world.call(clients[0], "SET k 0");
    let before = world.status(1).counters.proposals;
    world.member(1).disk_hangs = true;
    clients.iter().for_each(|client| assert_eq!(world.exchange(*client, b"INCR k\r\n"), ""));
    world.resume_disk(1);
    world.run_until_idle();
    for (client, count) in clients.into_iter().zip(1..) {
        assert_eq!(world.take(client), format!(":{count}\r\n"));
    }
    assert_eq!(world.status(1).counters.proposals - before, 2);
}
