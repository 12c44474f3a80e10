//! `maxmemory`: a rejected command has no effect, only keys that the policy allows are evicted, and replicas
//! agree on evictions.

use crate::common::{Connection, World, assert_replies, config, converse, request};
use base::{Duration, GroupId, Rng};
use node::Config;

const FULL: &str = "-OOM command not allowed when used memory > 'maxmemory'.\r\n";

fn one_shard() -> World {
    World::with(Config { shards: 1, ..config() })
}

/// The memory used by a node's replicas.
fn used(world: &World, node: u32) -> u64 {
    let overview = world.status(node);
    overview.groups.iter().filter_map(|group| group.local.as_ref()).map(|own| own.memory_bytes).sum()
}

fn limit(world: &mut World, client: Connection, bytes: u64) {
    assert_eq!(world.call(client, &format!("CONFIG SET maxmemory {bytes}")), "+OK\r\n");
}

#[test]
fn oom_rejects_only_commands_that_may_allocate() {
    let mut world = one_shard();
    let client = world.connect(1);
    assert_replies(&mut world, client, &[("SET a 1", "+OK"), ("RPUSH l x y", ":2"), ("SADD s m", ":1")]);
    let before = world.status(1).groups[1].local.expect("it has a copy").last;
    limit(&mut world, client, 1);
    for command in
        ["SET b 2", "APPEND a x", "LPUSH l z", "INCR n", "MSET b 1 c 2", "COPY a b", "SUNIONSTORE d s"]
    {
        assert_eq!(world.call(client, command), FULL, "{command}");
    }
    let after = world.status(1).groups[1].local.expect("it has a copy").last;
    assert_eq!(before, after, "what was refused is in no log");
    assert_replies(
        &mut world,
        client,
        &[
            ("GET a", "$1\r\n1"),
            ("EXISTS b c d n", ":0"),
            ("EXPIRE a 100", ":1"),
            ("LPOP l", "$1\r\nx"),
            ("RENAME a b", "+OK"),
            ("SREM s m", ":1"),
            ("DEL b", ":1"),
        ],
    );
    limit(&mut world, client, 0);
    assert_replies(&mut world, client, &[("SET b 2", "+OK"), ("DBSIZE", ":2")]);
}

#[test]
fn oom_rejects_a_transaction_as_a_whole() {
    let mut world = one_shard();
    let (client, other) = (world.connect(1), world.connect(1));
    assert_replies(&mut world, client, &[("SET x 1", "+OK"), ("MULTI", "+OK"), ("INCR x", "+QUEUED")]);
    limit(&mut world, other, 1);
    let discarded = "-EXECABORT Transaction discarded because of: OOM command not allowed when used memory > 'maxmemory'.";
    assert_replies(&mut world, client, &[("EXEC", discarded), ("GET x", "$1\r\n1"), ("MULTI", "+OK")]);
    assert_replies(&mut world, client, &[("GET x", "+QUEUED"), ("DEL y", "+QUEUED")]);
    assert_replies(&mut world, client, &[("EXEC", "*2\r\n$1\r\n1\r\n:0"), ("MULTI", "+OK")]);
    assert_eq!(world.call(client, "INCR x"), FULL);
    assert_replies(
        &mut world,
        client,
        &[("EXEC", "-EXECABORT Transaction discarded because of previous errors.")],
    );
    limit(&mut world, other, 0);
    assert_replies(&mut world, client, &[("MULTI", "+OK"), ("GET x", "+QUEUED"), ("DEL x", "+QUEUED")]);
    limit(&mut world, other, 1);
    assert_replies(&mut world, client, &[("EXEC", "*2\r\n$1\r\n1\r\n:1")]);
}

#[test]
fn oom_rejects_a_transaction_with_a_script_that_declares_writes() {
    let mut world = one_shard();
    let (client, other) = (world.connect(1), world.connect(1));
    let script = ["EVAL", "#!lua\nreturn 1", "0"];
    assert_replies(&mut world, client, &[("SET x 1", "+OK"), ("MULTI", "+OK"), ("DEL x", "+QUEUED")]);
    assert_eq!(world.call_args(client, &script), "+QUEUED\r\n");
    limit(&mut world, other, 1);
    assert!(world.call(client, "EXEC").starts_with("-EXECABORT Transaction discarded because of: OOM"));
    assert_replies(&mut world, client, &[("EXISTS x", ":1"), ("MULTI", "+OK")]);
    assert_eq!(world.call_args(client, &["EVAL", "#!lua flags=no-writes\nreturn 1", "0"]), "+QUEUED\r\n");
    assert_eq!(world.call_args(client, &script), FULL);
}

/// As in Redis. Otherwise consumers that pop by script couldn't drain the queue that fills the memory.
#[test]
fn script_that_has_written_continues_despite_oom() {
    let mut world = one_shard();
    let (client, other) = (world.connect(1), world.connect(1));
    assert_replies(&mut world, client, &[("RPUSH q a b", ":2")]);
    limit(&mut world, other, 1);
    let script = "redis.call('LPOP', 'q') redis.call('SET', 'done', 1) return 1";
    assert_eq!(world.call_args(client, &["EVAL", script, "0"]), ":1\r\n");
    let grows = "redis.call('SET', 'done', 2) return 1";
    assert!(world.call_args(client, &["EVAL", grows, "0"]).starts_with("-OOM"));
    assert_replies(&mut world, client, &[("GET done", "$1\r\n1"), ("LLEN q", ":1")]);
}

#[test]
fn leader_rejects_forwarded_writes_and_the_pipeline_continues() {
    let mut world = World::cluster(3);
    let clients: Vec<Connection> = (1..=3).map(|node| world.connect(node)).collect();
    for at in 0..60 {
        assert_eq!(world.call(clients[at % 3], &format!("SET k{at} {at}")), "+OK\r\n");
    }
    limit(&mut world, clients[0], 1);
    // The other nodes learn of the setting a moment later.
    world.run_for(Duration::from_millis(200));
    for at in 0..60 {
        let client = clients[(at + 1) % 3];
        let mut pipeline = request(&["SET", &format!("k{at}"), "other"]);
        pipeline.extend(request(&["EXPIRE", &format!("k{at}"), "1000"]));
        pipeline.extend(request(&["GET", &format!("k{at}")]));
        let value = at.to_string();
        let rest = format!(":1\r\n${}\r\n{value}\r\n", value.len());
        world.send(client, &pipeline);
        world.run_for(Duration::from_millis(500));
        assert_eq!(world.take(client), format!("{FULL}{rest}"));
    }
    assert_eq!(world.call(clients[0], "DBSIZE"), ":60\r\n", "nothing is lost");
}

#[test]
fn a_pipeline_overshoots_by_a_bounded_step() {
    let mut world = one_shard();
    let client = world.connect(1);
    limit(&mut world, client, 1 << 20);
    let value = "v".repeat(10_000);
    let pipeline: Vec<u8> = (0..2000).flat_map(|at| request(&["SET", &format!("k{at}"), &value])).collect();
    let replies = world.exchange(client, &pipeline);
    let (taken, rejected) = (replies.matches("+OK").count(), replies.matches("-OOM").count());
    assert_eq!(taken + rejected, 2000);
    assert_eq!(world.call(client, "DBSIZE"), format!(":{taken}\r\n"), "what was taken is there");
    assert!(used(&world, 1) > 1 << 20 && used(&world, 1) < 6 << 20, "{}", used(&world, 1));
}

/// Sets `maxmemory-policy` and `maxmemory`.
fn set_eviction(world: &mut World, client: Connection, policy: &str, bytes: u64) {
    assert_eq!(world.call(client, &format!("CONFIG SET maxmemory-policy {policy}")), "+OK\r\n");
    limit(world, client, bytes);
}

fn evicted(world: &World, node: u32) -> u64 {
    world.status(node).counters.evicted
}

/// The most by which a node may briefly exceed its limit: the writes in flight plus one command.
const OVERSHOOT_MAX: u64 = 8 << 10;

#[test]
fn under_any_load_memory_stays_below_the_limit() {
    for policy in [
        "allkeys-lru",
        "allkeys-lfu",
        "allkeys-random",
        "volatile-lru",
        "volatile-lfu",
        "volatile-random",
        "volatile-ttl",
    ] {
        let mut world = one_shard();
        let client = world.connect(1);
        set_eviction(&mut world, client, policy, 40_000);
        let mut rng = Rng::new(11);
        for step in 0..250 {
            let mut pipeline = Vec::new();
            for _ in 0..=rng.below(4) {
                let key = format!("k{}", rng.below(400));
                let value = "v".repeat(rng.below(600) as usize);
                pipeline.extend(match rng.below(6) {
                    0 => request(&["SADD", &format!("s{key}"), &value, "a", "b"]),
                    1 => request(&["GET", &key]),
                    2 => request(&["DEL", &key]),
                    _ => request(&["SET", &key, &value, "PX", &(1000 + rng.below(100_000)).to_string()]),
                });
            }
            world.exchange(client, &pipeline);
            assert!(used(&world, 1) < 40_000 + OVERSHOOT_MAX, "{policy}, step {step}: {}", used(&world, 1));
        }
        assert!(evicted(&world, 1) > 20, "{policy}: {}", evicted(&world, 1));
    }
}

#[test]
fn replicas_agree_after_evictions_and_failover() {
    let mut world = World::cluster(3);
    let clients: Vec<Connection> = (1..=3).map(|node| world.connect(node)).collect();
    set_eviction(&mut world, clients[0], "allkeys-lru", 30_000);
    let value = "v".repeat(100);
    let mut rng = Rng::new(5);
    let mut load = |world: &mut World, clients: &[Connection]| {
        for _ in 0..60 {
            let client = clients[rng.below(clients.len() as u64) as usize];
            let pipeline: Vec<u8> =
                (0..10).flat_map(|_| request(&["SET", &format!("k{}", rng.below(1000)), &value])).collect();
            world.exchange(client, &pipeline);
        }
    };
    load(&mut world, &clients);
    let before = (1..=3).map(|node| evicted(&world, node)).sum::<u64>();
    assert!(before > 100, "{before}");
    world.crash(1);
    world.run_for(Duration::from_secs(5));
    load(&mut world, &clients[1..]);
    world.restart(1);
    world.until_ready();
    let again = world.connect(1);
    load(&mut world, &[again, clients[1], clients[2]]);
    world.run_for(Duration::from_secs(1));
    let of = |node| -> Vec<(GroupId, u64)> {
        world.node(node).digests().into_iter().map(|(group, _, digest)| (group, digest)).collect()
    };
    assert_eq!(of(1), of(2));
    assert_eq!(of(1), of(3));
    for node in 1..=3 {
        assert!(used(&world, node) < 30_000 + OVERSHOOT_MAX, "node {node}: {}", used(&world, node));
    }
}

#[test]
fn volatile_policies_keep_persistent_keys_and_then_reject() {
    for policy in ["volatile-lru", "volatile-lfu", "volatile-random", "volatile-ttl"] {
        let mut world = one_shard();
        let client = world.connect(1);
        set_eviction(&mut world, client, policy, 20_000);
        for number in 0..50 {
            assert_eq!(world.call(client, &format!("SET p{number} v")), "+OK\r\n");
        }
        for number in 0..300 {
            assert_eq!(
                world.call(client, &format!("SETEX v{number} {} v", 1000 + number)),
                "+OK\r\n",
                "{policy}"
            );
        }
        assert!(evicted(&world, 1) > 50);
        if policy == "volatile-ttl" {
            assert_eq!(world.call(client, "EXISTS v0 v1 v2 v3"), ":0\r\n", "the nearest go first");
            assert_eq!(world.call(client, "EXISTS v299 v298"), ":2\r\n");
        }
        let mut rejected = 0;
        for number in 50..400 {
            let reply = world.call(client, &format!("SET p{number} v"));
            assert!(reply == "+OK\r\n" || reply == FULL, "{reply}");
            rejected += usize::from(reply == FULL);
        }
        assert!(rejected > 50, "{policy}: nothing is left that may go");
        let persistent: String = (0..50).map(|number| format!(" p{number}")).collect();
        assert_eq!(world.call(client, &format!("EXISTS{persistent}")), ":50\r\n", "{policy}");
    }
}

/// From Redis's test suite: one SETBIT can allocate all available memory.
#[test]
fn eviction_runs_before_a_write_that_allocates_much() {
    let mut world = one_shard();
    let client = world.connect(1);
    set_eviction(&mut world, client, "volatile-random", 100_000);
    assert_eq!(world.call(client, "SETEX v 1000 x"), "+OK\r\n");
    let pipeline = [request(&["SETBIT", "bits", "1600000", "0"]), request(&["EXISTS", "v"])].concat();
    assert_eq!(world.exchange(client, &pipeline), ":0\r\n:0\r\n");
    limit(&mut world, client, 1_000_000);
    assert_replies(
        &mut world,
        client,
        &[("SETEX v 1000 x", "+OK"), ("SETRANGE bits 190000 x", ":200001"), ("EXISTS v", ":1")],
    );
}

#[test]
fn hot_keys_are_not_evicted() {
    for policy in ["allkeys-lru", "allkeys-lfu"] {
        let mut world = one_shard();
        let client = world.connect(1);
        set_eviction(&mut world, client, policy, 40_000);
        for number in 0..30 {
            assert_eq!(world.call(client, &format!("SET hot{number} v")), "+OK\r\n");
        }
        for number in 0..900 {
            if number % 20 == 0 {
                // Access times have a resolution of one second.
                world.run_for(Duration::from_millis(1100));
                let reads: Vec<u8> =
                    (0..30).flat_map(|hot| request(&["GET", &format!("hot{hot}")])).collect();
                world.exchange(client, &reads);
            }
            assert_eq!(world.call(client, &format!("SET cold{number} v")), "+OK\r\n");
        }
        assert!(evicted(&world, 1) > 200, "{}", evicted(&world, 1));
        let hot: String = (0..30).map(|number| format!(" hot{number}")).collect();
        let left: u32 = world.call(client, &format!("EXISTS{hot}")).trim()[1..].parse().expect("a number");
        assert!(left >= 27, "{policy}: {left} of 30 that were used are left");
    }
}

#[test]
fn eviction_spans_all_shards_and_starts_when_the_limit_is_lowered() {
    let mut world = World::with(Config { shards: 4, ..config() });
    let client = world.connect(1);
    for number in 0..300 {
        assert_eq!(world.call(client, &format!("SET k{number} v")), "+OK\r\n");
    }
    let before = used(&world, 1);
    set_eviction(&mut world, client, "allkeys-random", before / 2);
    world.run_for(Duration::from_secs(1));
    assert!(used(&world, 1) <= before / 2, "nobody has asked for anything");
    assert!(evicted(&world, 1) > 100);
    // All new keys are on one shard, but keys of all shards are evicted for them.
    for number in 0..200 {
        assert_eq!(world.call(client, &format!("SET {{tag}}{number} v")), "+OK\r\n");
    }
    let keys: Vec<u64> =
        world.status(1).groups.iter().filter_map(|group| group.local.as_ref()).map(|own| own.keys).collect();
    let fullest = keys[1..].iter().max().expect("there are shards");
    assert!(*fullest > 60, "{keys:?}");
    assert!(used(&world, 1) <= before / 2 + OVERSHOOT_MAX);
}

#[test]
fn eviction_publishes_events_and_invalidates_watches() {
    let mut world = one_shard();
    let (client, listener) = (world.connect(1), world.connect(1));
    assert_eq!(world.call(client, "CONFIG SET notify-keyspace-events Ee"), "+OK\r\n");
    world.call(listener, "PSUBSCRIBE *");
    assert_replies(&mut world, client, &[("SET foo bar", "+OK"), ("WATCH foo", "+OK")]);
    let other = world.connect(1);
    set_eviction(&mut world, other, "allkeys-lru", 1);
    world.run_for(Duration::from_millis(200));
    let received = world.take(listener);
    assert!(received.contains("__keyevent@0__:evicted\r\n$3\r\nfoo"), "{received}");
    limit(&mut world, other, 0);
    assert_replies(
        &mut world,
        client,
        &[("MULTI", "+OK"), ("PING", "+QUEUED"), ("SET foo 1", "+QUEUED"), ("EXEC", "*-1")],
    );
}

#[test]
fn object_freq_and_idletime_depend_on_the_policy() {
    let mut world = one_shard();
    let client = world.connect(1);
    let lru = "-ERR An LFU maxmemory policy is selected, idle time not tracked. Please note that when switching between \
               policies at runtime LRU and LFU data will take some time to adjust.";
    let lfu = "-ERR An LFU maxmemory policy is not selected, access frequency not tracked. Please note that when \
               switching between policies at runtime LRU and LFU data will take some time to adjust.";
    assert_replies(
        &mut world,
        client,
        &[("SET k v", "+OK"), ("OBJECT FREQ k", lfu), ("OBJECT FREQ none", "$-1")],
    );
    world.run_for(Duration::from_secs(10));
    assert_replies(
        &mut world,
        client,
        &[("OBJECT IDLETIME k", ":10"), ("TYPE k", "+string"), ("OBJECT IDLETIME k", ":10")],
    );
    assert_replies(&mut world, client, &[("GET k", "$1\r\nv"), ("OBJECT IDLETIME k", ":0")]);
    assert_eq!(world.call(client, "CONFIG SET maxmemory-policy allkeys-lfu"), "+OK\r\n");
    assert_replies(
        &mut world,
        client,
        &[("OBJECT FREQ k", ":5"), ("OBJECT IDLETIME k", lru), ("OBJECT IDLETIME none", "$-1")],
    );
    assert_replies(
        &mut world,
        client,
        &[("SET n 1", "+OK"), ("OBJECT FREQ n", ":5"), ("GET n", "$1\r\n1"), ("OBJECT FREQ n", ":6")],
    );
    // The result of a log entry must be the same on every replica.
    assert_replies(
        &mut world,
        client,
        &[("MULTI", "+OK"), ("SET n 2", "+QUEUED"), ("OBJECT FREQ n", "+QUEUED")],
    );
    assert!(world.call(client, "EXEC").contains("-ERR access statistics are kept per replica"));
}

/// Regression: expired keys were never removed as long as the next batch always started before the previous
/// one completed.
#[test]
fn expired_keys_are_removed_on_a_busy_shard() {
    let mut world = one_shard();
    let client = world.connect(1);
    world.member(1).disk_budget = Some(0);
    for number in 0..200 {
        // The next write is already queued when the disk completes the previous one.
        world.send(client, &request(&["SET", &format!("k{number}"), "v", "PX", "10"]));
        world.member(1).disk_budget = Some(1);
        world.resume_disk(1);
        world.run_for(Duration::from_millis(5));
    }
    let keys = world.status(1).groups[1].local.expect("it has a copy").keys;
    assert!(keys < 50, "{keys} keys are kept that nobody can see");
}

#[test]
fn exceeding_the_query_buffer_limit_disconnects_with_an_error() {
    let mut world = World::single();
    let (admin, client) = (world.connect(1), world.connect(1));
    assert!(world.call(admin, "CONFIG SET client-query-buffer-limit 1000").contains("between 1048576 and"));
    assert_eq!(world.call(admin, "CONFIG SET client-query-buffer-limit 1mb"), "+OK\r\n");
    assert_eq!(world.exchange(client, b"*3\r\n$3\r\nSET\r\n$1\r\nk\r\n$3000000\r\n"), "");
    assert_eq!(world.exchange(client, &[b'x'; 1_000_000]), "");
    let reply = world.exchange(client, &[b'x'; 100_000]);
    assert_eq!(reply, "-ERR Protocol error: too big request (client-query-buffer-limit)\r\n");
    world.until_closed(client);
    assert_eq!(world.call(admin, "DBSIZE"), ":0\r\n");
}

#[test]
fn memory_stats_count_keys_and_bytes() {
    let mut world = World::single();
    let client = world.connect(1);
    assert_eq!(world.call(client, "SETRANGE a 99999 x"), ":100000\r\n");
    assert_eq!(world.call(client, "SET b 1"), "+OK\r\n");
    let stats = world.call(client, "MEMORY STATS");
    let field = |name: &str| -> u64 {
        let value = stats.lines().skip_while(|line| *line != name).nth(1).expect(name);
        value[1..].parse().expect("a number")
    };
    assert_eq!(field("keys.count"), 2);
    assert!((100_000..101_000).contains(&field("dataset.bytes")), "{stats}");
}

#[test]
fn a_full_follower_refuses_nothing_while_its_leader_can_evict() {
    let mut world = World::cluster_with(3, Config { shards: 1, ..config() });
    let leader = world.leader_of("k");
    let client = world.connect(leader % 3 + 1);
    converse(&mut world, client, "EVAL for·i=1,500·do·redis.call('SET',i,i)end 0");
    assert_eq!(world.call(client, "CONFIG SET maxmemory-policy allkeys-lru"), "+OK\r\n");
    // The follower stays above the limit until the leader's eviction is committed.
    for commands in [
        "MULTI; SET k v; EXEC",
        "EVAL #!lua\nreturn·redis.call('SET','k','v') 0",
        "MULTI; EVAL return·redis.call('SET','k','v') 0; EXEC",
    ] {
        let bytes = used(&world, leader) - 1_000;
        world.send(client, &request(&["CONFIG", "SET", "maxmemory", &bytes.to_string()]));
        let replies = converse(&mut world, client, commands);
        assert!(replies.ends_with("+OK") && !replies.contains('-'), "{commands}: {replies}");
    }
}
