//! A pipeline takes effect in order, in few rounds, and stops at a failure.

use crate::common::{Connection, World, config, converse, pipeline, request};
use base::Duration;
use node::Config;
use node::api::PipelineOrder;

/// Runs until the client has received `count` lines, and returns them.
fn lines(world: &mut World, client: Connection, count: usize) -> Vec<String> {
    let mut received = String::new();
    for _ in 0..10_000 {
        world.run_until_idle();
        received.push_str(&world.take(client));
        if received.lines().count() >= count {
            break;
        }
        world.run_for(Duration::from_millis(1));
    }
    received.lines().map(String::from).collect()
}

/// Sends a pipeline, and returns the first word of each of the `count` lines that answer it.
fn words(world: &mut World, client: Connection, pipeline: &str, count: usize) -> String {
    world.send(client, pipeline.as_bytes());
    let lines = lines(world, client, count);
    lines.iter().filter_map(|line| line.split(' ').next()).collect::<Vec<_>>().join(" ")
}

/// The numbers of a node's two-phase transactions and disk writes.
fn costs(world: &World, node: u32) -> (u64, u64) {
    let counters = world.status(node).counters;
    (counters.transactions.begun, counters.disk_writes)
}

/// A world, with its last node.
fn world_of(nodes: u32) -> (World, u32) {
    (if nodes == 1 { World::single() } else { World::cluster(nodes.into()) }, nodes)
}

/// Three nodes with a client on node 1, a key that node 1 leads, and one that node 2 leads.
fn two_leaders(pipeline_order: PipelineOrder) -> (World, Connection, String, String) {
    let mut world = World::cluster_with(3, Config { pipeline_order, ..config() });
    let (near, far) = (world.key_led_by(1), world.key_led_by(2));
    let client = world.connect(1);
    (world, client, near, far)
}

#[test]
fn later_write_is_not_visible_before_an_earlier_one() {
    for (order, is_visible) in [(PipelineOrder::Connection, false), (PipelineOrder::Shard, true)] {
        let (mut world, client, lock, data) = two_leaders(order);
        assert_eq!(world.call(client, &format!("SET {lock} held")), "+OK\r\n");
        world.member(2).paused = true;
        world.exchange(client, format!("SET {data} new\r\nDEL {lock}\r\n").as_bytes());
        let other = world.connect(1);
        let seen = world.exchange(other, format!("EXISTS {lock}\r\n").as_bytes());
        assert_eq!(seen == ":0\r\n", is_visible, "{order:?}");
        world.member(2).paused = false;
        assert_eq!(lines(&mut world, client, 2), ["+OK", ":1"]);
    }
}

#[test]
fn write_waits_for_an_earlier_read_and_read_for_an_earlier_write() {
    let (mut world, client, near, far) = two_leaders(PipelineOrder::Connection);
    let other = world.connect(1);
    world.member(2).paused = true;
    world.exchange(client, format!("EXISTS {far}\r\nSET {near} 1\r\n").as_bytes());
    assert_eq!(world.exchange(other, format!("EXISTS {near}\r\n").as_bytes()), ":0\r\n");
    world.member(2).paused = false;
    assert_eq!(lines(&mut world, client, 2), [":0", "+OK"]);

    world.member(2).paused = true;
    world.exchange(client, format!("SET {far} 1\r\n").as_bytes());
    world.exchange(client, format!("EXISTS {near}\r\n").as_bytes());
    assert_eq!(world.exchange(other, format!("DEL {near}\r\n").as_bytes()), ":1\r\n");
    world.member(2).paused = false;
    assert_eq!(lines(&mut world, client, 2), ["+OK", ":0"]);
}

#[test]
fn job_is_not_popped_before_its_payload_exists() {
    for (nodes, bytes) in [(1, 200_000), (3, 200_000), (5, 200_000), (3, 1_100_000)] {
        let (mut world, node) = world_of(nodes);
        let (producer, consumer) = (world.connect(node), world.connect(1));
        let (payload, jobs) = ("x".repeat(bytes), 1_400_000 / bytes + 1);
        let job = |n| {
            let name = format!("payload:{n}");
            [request(&["SET", &name, &payload]), request(&["RPUSH", "names", &name])].concat()
        };
        let pipeline: Vec<u8> = (0..jobs).flat_map(job).collect();
        pipeline.chunks(300_000).for_each(|segment| world.send(producer, segment));
        for n in 0..jobs {
            // The consumer's two commands are in order too.
            let pop = format!("BLPOP names 0\r\nSTRLEN payload:{n}\r\n");
            let expected = format!("*2 $5 names $9 payload:{n} :{bytes}");
            assert_eq!(words(&mut world, consumer, &pop, 6), expected);
        }
    }
}

#[test]
fn mixed_pipeline_takes_one_round() {
    for nodes in [1, 3, 5] {
        let (mut world, node) = world_of(nodes);
        let (client, subscriber) = (world.connect(node), world.connect(1));
        world.call(subscriber, "SUBSCRIBE news");
        let step = |n| {
            format!(
                "SET k{n} {n}\r\nPUBLISH news {n}\r\nINCR k{n}\r\nPING\r\nEXISTS k{n} a b\r\nHLEN k{n}\r\n"
            )
        };
        let pipeline: String = (0..20).map(step).collect();
        let expected: Vec<String> = (1..=20).map(|n| format!("+OK :1 :{n} +PONG :1 -WRONGTYPE")).collect();
        for _ in 0..2 {
            let before = costs(&world, node);
            assert_eq!(words(&mut world, client, &pipeline, 120), expected.join(" "));
            let after = costs(&world, node);
            if nodes == 1 {
                assert_eq!((after.0 - before.0, after.1 - before.1), (0, 1));
            } else {
                assert_eq!(after.0 - before.0, 1);
            }
            let messages: Vec<String> =
                lines(&mut world, subscriber, 140).into_iter().skip(6).step_by(7).collect();
            assert_eq!(messages, (0..20).map(|n| n.to_string()).collect::<Vec<_>>());
        }
    }
}

#[test]
fn pipelines_of_many_clients_share_one_transaction() {
    for nodes in [3, 5] {
        let (mut world, node) = world_of(nodes);
        let clients: Vec<Connection> = (0..10).map(|_| world.connect(node)).collect();
        // Leaders are still moving when a new cluster is ready, and a stalled batch would be split.
        assert_eq!(world.call(clients[0], "FLUSHDB"), "+OK\r\n");
        let before = costs(&world, node).0;
        let pipeline: String = (0..16).map(|n| format!("INCR k{n}\r\n")).collect();
        clients.iter().for_each(|client| world.send(*client, pipeline.as_bytes()));
        for (nth, client) in (1..).zip(clients) {
            assert_eq!(lines(&mut world, client, 16), vec![format!(":{nth}"); 16]);
        }
        assert_eq!(costs(&world, node).0 - before, 1, "{nodes} nodes");
    }
}

#[test]
fn pipelines_on_one_shard_or_of_reads_need_no_commit() {
    let (mut world, client, near, far) = two_leaders(PipelineOrder::Connection);
    let before = world.status(2).counters.proposals;
    let pipeline = format!("INCR {far}\r\nSTRLEN {far}\r\nINCR {far}\r\n");
    assert_eq!(words(&mut world, client, &pipeline, 3), ":1 :1 :2");
    assert_eq!(world.status(2).counters.proposals - before, 1);
    let reads = crate::common::pipeline(&format!("EXISTS {near}; EXISTS {far}")).repeat(2);
    assert_eq!(world.exchange(client, &reads), ":0\r\n:1\r\n".repeat(2));
    let counts = world.status(1).counters.transactions;
    assert_eq!((counts.begun, counts.reads), (0, 1));
}

#[test]
fn endless_pipeline_takes_a_round_for_thousands_of_commands() {
    let (mut world, node) = world_of(3);
    let client = world.connect(node);
    let pipeline: String = (0..9_000).map(|n| format!("INCR k{}\r\n", n % 9)).collect();
    pipeline.as_bytes().chunks(16 << 10).for_each(|segment| world.send(client, segment));
    assert_eq!(
        lines(&mut world, client, 9_000),
        (0..9_000).map(|n| format!(":{}", n / 9 + 1)).collect::<Vec<_>>()
    );
    assert_eq!(costs(&world, node).0, 3);
}

#[test]
fn message_is_published_only_after_the_writes_before_it() {
    let (mut world, client, _, far) = two_leaders(PipelineOrder::Connection);
    let subscriber = world.connect(1);
    world.call(subscriber, "SUBSCRIBE news");
    world.member(2).paused = true;
    world.exchange(client, format!("SET {far} 1\r\nPUBLISH news done\r\n").as_bytes());
    assert_eq!(world.take(subscriber), "");
    world.member(2).paused = false;
    assert_eq!(lines(&mut world, client, 2), ["+OK", ":1"]);
    assert!(world.take(subscriber).ends_with("done\r\n"));
}

#[test]
fn nothing_takes_effect_behind_a_failure() {
    // With several shards, the transaction is queued before its pipeline fails.
    for (shards, queued) in [(1, "-TRYAGAIN"), (4, "+QUEUED")] {
        let mut world = World::with(Config { shards, ..config() });
        let (filler, client, subscriber) = (world.connect(1), world.connect(1), world.connect(1));
        world.call(subscriber, "SUBSCRIBE news");
        assert_eq!(world.call(client, "SET lock held"), "+OK\r\n");
        let disk = world.member(1).disk.handle();
        disk.set_capacity(Some(disk.used_bytes()));
        world.exchange(filler, &request(&["SET", "large", &"x".repeat(1 << 20)]));
        let pipeline = "SET data 1\r\nPUBLISH news x\r\nPING\r\nMULTI\r\nDEL lock\r\nEXEC\r\nDEL lo";
        assert_eq!(
            words(&mut world, client, pipeline, 6),
            format!("-TRYAGAIN -TRYAGAIN +PONG +OK {queued} -TRYAGAIN")
        );
        disk.set_capacity(None);
        world.run_for(Duration::from_secs(2));
        // The command that had begun to arrive is behind the failure, and the next one isn't.
        assert_eq!(words(&mut world, client, "ck\r\nEXISTS lock data\r\n", 2), "-TRYAGAIN :1");
        assert_eq!(world.take(subscriber), "");
    }
}

#[test]
fn commands_that_wait_behind_a_lost_quorum_are_not_executed() {
    for nodes in [3, 5] {
        let (mut world, node) = world_of(nodes);
        let client = world.connect(node);
        world.isolate(node);
        world.exchange(client, b"INCR a\r\nINCR b\r\n");
        world.exchange(client, b"INCR c\r\nEVAL \"redis.call('INCR', 'd')\" 0\r\nSELECT 1\r\n");
        let received = lines(&mut world, client, 5);
        assert!(received[..2].iter().all(|line| line.starts_with("-UNKNOWN")), "{received:?}");
        assert!(received[2..4].iter().all(|line| line.starts_with("-TRYAGAIN")), "{received:?}");
        assert_eq!(received[4], "+OK");
        world.heal();
        world.run_for(Duration::from_secs(3));
        assert_eq!(words(&mut world, client, "SELECT 0\r\nEXISTS c d\r\n", 2), "+OK :0");
        assert_ne!(world.call(client, "EXISTS a b"), ":1\r\n");
    }
}

#[test]
fn full_memory_rejects_only_the_commands_that_add_data() {
    let (mut world, node) = world_of(3);
    let client = world.connect(node);
    assert_eq!(world.call(client, "MSET a 1 b 2"), "+OK\r\n");
    assert_eq!(world.call(client, "CONFIG SET maxmemory 1"), "+OK\r\n");
    let before = costs(&world, node).0;
    let pipeline = "SET c 1\r\nDEL a\r\nSET d 1\r\nPUBLISH news x\r\nEXISTS a b\r\n";
    assert_eq!(words(&mut world, client, pipeline, 5), "-OOM :1 -OOM :0 :1");
    assert_eq!(costs(&world, node).0 - before, 2);
}

#[test]
fn pipeline_with_large_replies_is_divided() {
    let _mark = base::marks::expect("pipeline_halved");
    let (mut world, node) = world_of(3);
    let client = world.connect(node);
    // The gateway can't foresee the size of a value that the pipeline writes.
    world.send(
        client,
        &pipeline(&format!("SETRANGE a 999999 x{}", "; INCR b; GET a; PUBLISH news x".repeat(5))),
    );
    let received = lines(&mut world, client, 21);
    assert_eq!(received.len(), 21);
    for (nth, replies) in (1..=5).zip(received[1..].chunks(4)) {
        assert_eq!((&replies[0], replies[2].len(), &replies[3][..]), (&format!(":{nth}"), 1_000_000, ":0"));
    }
}

#[test]
fn single_command_is_not_starved_by_pipelines_on_its_key() {
    // A read that meets the lock at a follower reaches the leader one transaction later.
    for (is_forwarded, value) in [(true, "2048"), (false, "4096")] {
        let (mut world, client, near, far) = two_leaders(PipelineOrder::Connection);
        if is_forwarded {
            world.forward_reads();
        }
        let (writer, reader) = (world.connect(2), world.connect(3));
        world.send(client, format!("INCR {near}\r\nINCR {far}\r\n").repeat(6_000).as_bytes());
        (0..2).for_each(|_| _ = world.round());
        world.send(writer, format!("INCRBY {far} 0\r\n").as_bytes());
        world.send(reader, format!("GET {far}\r\n").as_bytes());
        assert_eq!(lines(&mut world, writer, 1), [":2048"]);
        assert_eq!(lines(&mut world, reader, 2), ["$4", value]);
    }
}

#[test]
fn noloop_client_gets_no_invalidation_for_its_pipeline() {
    let (mut world, client, near, far) = two_leaders(PipelineOrder::Connection);
    world.call(client, "HELLO 3");
    assert_eq!(world.call(client, "CLIENT TRACKING ON BCAST NOLOOP"), "+OK\r\n");
    let pipeline = format!("INCR {near}\r\nINCR {near}\r\nINCR {far}\r\nINCR {far}\r\n");
    assert_eq!(words(&mut world, client, &pipeline, 4), ":1 :2 :1 :2");
    world.run_for(Duration::from_millis(200));
    assert_eq!(world.take(client), "");
}

#[test]
fn single_node_commits_a_pipeline_in_one_write() {
    let mut world = World::single();
    let (client, other) = (world.connect(1), world.connect(1));
    let before = costs(&world, 1).1;
    assert_eq!(world.exchange(client, b"INCR a\r\nINCR b\r\nSTRLEN a\r\nINCR c\r\n"), ":1\r\n".repeat(4));
    assert_eq!((costs(&world, 1).1 - before, world.status(1).counters.transactions.in_one_phase), (1, 1));

    assert_eq!(world.call(client, "DEL a b"), ":2\r\n");

    // While a write is in flight, the small batch of `a` would stay open and the large one of `b` wouldn't.
    world.member(1).disk_hangs = true;
    world.exchange(other, b"INCR c\r\n");
    world.exchange(client, format!("SET a part\r\n{}", "APPEND b part\r\n".repeat(60)).as_bytes());
    world.member(1).disk_budget = Some(1);
    world.resume_disk(1);
    world.kill(1);
    world.member(1).disk_budget = None;
    let disk = world.member(1).disk.duplicate("as it was written");
    let log = disk.names().into_iter().filter(|name| name.starts_with("log-")).max().expect("there is a log");
    let content = disk.content(&log).expect("it is there");
    let parts: Vec<usize> = (0..content.len()).filter(|at| content[*at..].starts_with(b"part")).collect();
    assert_eq!(parts.len(), 61);
    for lost in [None, parts.first(), parts.last()] {
        world.member(1).disk = disk.duplicate("torn");
        lost.into_iter().for_each(|at| assert!(world.member(1).disk.corrupt(&log, *at as u64, 1)));
        world.restart(1);
        world.until_ready();
        let client = world.connect(1);
        assert_eq!(world.call(client, "EXISTS a b"), if lost.is_some() { ":0\r\n" } else { ":2\r\n" });
        world.kill(1);
    }
}

#[test]
fn read_between_writes_on_a_hung_disk_is_unknown_like_them() {
    let mut world = World::with(Config { shards: 1, ..config() });
    let client = world.connect(1);
    world.member(1).disk_hangs = true;
    assert_eq!(words(&mut world, client, "SET a 1\r\nGET a\r\nDEL a\r\n", 3), "-UNKNOWN -UNKNOWN -UNKNOWN");
}

#[test]
fn pipeline_may_cross_database_modes() {
    let (mut world, node) = world_of(3);
    let client = world.connect(node);
    assert_eq!(world.call(client, "DATABASE CREATE l MODE local"), ":16\r\n");
    let pipeline = "INCR a\r\nINCR b\r\nSELECT l\r\nINCR a\r\nPUBLISH news x\r\nINCR a\r\nPUBLISH news x\r\nSELECT 0\r\nINCR b\r\n";
    assert_eq!(words(&mut world, client, pipeline, 9), ":1 :1 +OK :1 :0 :2 :0 +OK :2");
}

#[test]
fn transaction_takes_more_than_100_000_commands() {
    let mut world = World::single();
    let client = world.connect(1);
    world.exchange(client, format!("MULTI\r\n{}", "INCR a\r\n".repeat(100_001)).as_bytes());
    let received = world.exchange(client, b"EXEC\r\n");
    assert!(received.starts_with("*100001\r\n") && received.ends_with(":100001\r\n"));
}

const INCR: &str = "EVAL return·redis.call('INCR',KEYS[1]) 1";
/// Too long for a batch.
const LONG: &str = "EVAL for·i=1,2000000·do·end·return·7 0";

#[test]
fn requests_of_all_kinds_get_the_replies_that_they_get_one_by_one() {
    let text = format!(
        "SET a 1; {INCR} a; GET a; GET none; MULTI; INCR a; LPUSH a x; MSET b 1 c 2 d 3; MGET d c b; EXEC; PUBLISH news m; \
         RENAME a e; MSETNX a 5 b 5; SELECT 1; {INCR} a; MULTI; {INCR} a; GET a; EXEC; MULTI; NOPE; EXEC; SELECT 0; \
         MULTI; INCR b; {LONG}; INCR b; EXEC; DEL b c d; {LONG}; PUBLISH news m; EVALSHA 00 0; \
         MULTI; PUBLISH news m; INCR f; SPUBLISH news m; MGET f b; PUBLISH other m; EXEC; MULTI; PUBLISH news m; EXEC; \
         GET e; MULTI; EXEC; PING"
    );
    for (nodes, cluster_version_max) in [(1, 26), (3, 26), (3, catalog::CLUSTER_VERSION)] {
        let [together, one_by_one] =
            [PipelineOrder::Connection, PipelineOrder::Strict].map(|pipeline_order| {
                let mut world =
                    World::cluster_with(nodes, Config { pipeline_order, cluster_version_max, ..config() });
                let client = world.connect(nodes as u32);
                let subscriber = world.connect(1);
                world.call(subscriber, "SUBSCRIBE news");
                let replies = converse(&mut world, client, &text);
                let info = world.call(client, "INFO commandstats errorstats");
                let counts = info
                    .lines()
                    .filter(|it| it.contains("stat_"))
                    .map(|it| it.split(',').next().unwrap().to_string());
                let misses: u64 =
                    (1..=nodes as u32).map(|node| world.status(node).counters.keyspace_misses).sum();
                (replies, Vec::from_iter(counts), misses, world.take(subscriber))
            });
        assert!(together.0.ends_with("$1 3 +OK *0 +PONG"), "{together:?}");
        assert_eq!(together, one_by_one, "{nodes} nodes");
    }
}

#[test]
fn a_batch_never_ends_inside_an_exec() {
    for gateway in 1..=3 {
        let mut world = World::cluster_with(3, Config { shards: 1, ..config() });
        let (client, reader) = (world.connect(gateway), world.connect(1));
        world.member(gateway).held_operations = Some(Vec::new());
        let text = format!("{INCR} a; MULTI; INCR b; {LONG}; EXEC; INCR c");
        assert_eq!(converse(&mut world, client, &text), ":1");
        assert_eq!(converse(&mut world, reader, "EXISTS b c"), ":0");
        world
            .member(gateway)
            .held_operations
            .take()
            .unwrap()
            .into_iter()
            .for_each(|it| world.inject(gateway, it));
        assert_eq!(converse(&mut world, client, "PING"), "+OK *2 :1 :7 :1 +PONG");
    }
}

#[test]
fn messages_of_commands_and_scripts_keep_their_order() {
    let mut world = World::cluster(3);
    let (client, subscriber) = (world.connect(1), world.connect(2));
    world.call(subscriber, "SUBSCRIBE c");
    let publish = "EVAL redis.call('PUBLISH','c',ARGV[1]) 0";
    converse(
        &mut world,
        client,
        &format!(
            "PUBLISH c m1; {publish} m2; MULTI; INCR a; PUBLISH c m3; EXEC; {LONG}; PUBLISH c m4; {publish} m5"
        ),
    );
    let received = world.take(subscriber);
    assert_eq!(
        Vec::from_iter(received.lines().filter(|it| it.len() == 2 && it.starts_with('m'))),
        ["m1", "m2", "m3", "m4", "m5"]
    );
}

#[test]
fn pipelined_transactions_are_routed_again_after_a_swap() {
    for command in ["INCR", INCR] {
        let mut world = World::cluster_with(3, Config { shards: 1, ..config() });
        let leader = world.leader_of("k");
        let gateway = leader % 3 + 1;
        let (admin, client) = (world.connect(leader), world.connect(gateway));
        converse(&mut world, admin, "SET k 10; SELECT 1; SET k 20");
        world.isolate(gateway);
        assert_eq!(converse(&mut world, admin, "SWAPDB 0 1"), "+OK");
        let exec = format!("MULTI; {command} k; EXEC");
        world.send(client, &pipeline(&format!("{exec}; {exec}; SELECT 1; {exec}; MULTI; GET k")));
        world.run_until_idle();
        world.heal();
        world.run_for(Duration::from_secs(1));
        assert_eq!(converse(&mut world, client, "EXEC"), "+OK *1 :21 +OK *1 :22 +OK +OK *1 :11 +OK *1 $2 11");
    }
}

#[test]
fn only_a_use_of_a_key_behind_a_script_resets_its_idle_time() {
    let mut world = World::single();
    let client = world.connect(1);
    world.call(client, "MSET a 1 b 1 c 1 d 1");
    world.run_for(Duration::from_secs(10));
    let text = format!("{INCR} n; TTL a; EXISTS b d; GET b; TOUCH c; EXPIRE d 99; INCR d");
    assert_eq!(converse(&mut world, client, &text), ":1 :-1 :2 $1 1 :1 :1 :2");
    let is_idle = |key| world.call(client, &format!("OBJECT IDLETIME {key}")).len() > ":9\r\n".len();
    assert_eq!(["a", "b", "c", "d"].map(is_idle), [true, false, false, false]);
}

#[test]
fn cross_shard_writes_share_a_transaction_in_shard_order_too() {
    let (mut world, client, near, far) = two_leaders(PipelineOrder::Shard);
    let writes: String = (0..9).map(|n| format!("MSET {near} {n} {far} {n}; ")).collect();
    assert_eq!(converse(&mut world, client, &format!("{writes}GET {far}")), "+OK ".repeat(9) + "$1 8");
    assert_eq!(costs(&world, 1).0, 1);
}

#[test]
fn reads_of_large_values_fill_a_pipeline() {
    for read in ["GET a", "MGET a b"] {
        let mut world = World::single();
        let client = world.connect(1);
        world.call(client, "SETRANGE a 999999 x");
        world.member(1).disk_hangs = true;
        let before = world.status(1).counters.commands;
        world.exchange(client, &pipeline(&format!("INCR b{}", format!("; {read}").repeat(100))));
        assert!((2..6).contains(&(world.status(1).counters.commands - before)), "{read}");
    }
}

#[test]
fn a_read_behind_a_write_reports_its_miss() {
    let mut world = World::single();
    let (client, subscriber) = (world.connect(1), world.connect(1));
    world.call(client, "CONFIG SET notify-keyspace-events Em");
    world.call(subscriber, "SUBSCRIBE __keyevent@0__:keymiss");
    converse(&mut world, client, "SET a 1; GET b; MULTI; INCR a; EXEC; MGET b c");
    assert_eq!(world.take(subscriber).matches("keymiss").count(), 3);
}

#[test]
fn the_slow_log_has_the_commands_of_a_pipelined_transaction() {
    let mut world = World::single();
    let client = world.connect(1);
    world.call(client, "CONFIG SET slowlog-log-slower-than 0");
    converse(&mut world, client, "MULTI; INCR queued; EXEC; PING");
    assert!(world.call(client, "SLOWLOG GET").contains("queued"));
}

#[test]
fn each_read_behind_a_script_is_a_use_of_its_key() {
    let mut world = World::single();
    let client = world.connect(1);
    converse(&mut world, client, "CONFIG SET maxmemory-policy allkeys-lfu; MSET hot 1 checked 1");
    let reads = "; EXISTS hot checked; GET hot".repeat(200);
    converse(&mut world, client, &format!("EVAL return 1 other{reads}"));
    let [hot, checked] = ["hot", "checked"]
        .map(|key| world.call(client, &format!("OBJECT FREQ {key}"))[1..].trim().parse::<u32>().unwrap());
    assert!(hot > checked + 2, "{hot} and {checked}");
}

#[test]
fn a_pipelined_message_is_in_the_slow_log() {
    let mut world = World::cluster(3);
    let client = world.connect(1);
    world.call(client, "CONFIG SET slowlog-log-slower-than 0");
    converse(&mut world, client, "SET k 1; PUBLISH plain m; MULTI; INCR k; PUBLISH queued m; EXEC; GET k");
    let log = world.call(client, "SLOWLOG GET 20");
    assert_eq!(["plain", "queued"].map(|channel| log.matches(channel).count()), [1, 1], "{log}");
}
