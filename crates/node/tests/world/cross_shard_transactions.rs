//! Cross-shard MULTI and commands that split by key (MSET, MGET, DEL): atomic, isolated and in connection
//! order.

use crate::common::{Connection, World, assert_replies, config};
use base::{Duration, GroupId};
use node::Config;

fn sixteen_shards() -> World {
    World::with(Config { shards: 16, ..config() })
}

/// The applied index of each of a node's groups.
fn applied(world: &World, node: u32) -> Vec<(GroupId, u64)> {
    world.node(node).digests().into_iter().map(|(group, index, _)| (group, index.0)).collect()
}

fn bulk(value: &str) -> String {
    format!("${}\r\n{value}", value.len())
}

#[test]
fn splittable_commands_work_across_shards() {
    for mut world in [sixteen_shards(), World::cluster(3)] {
        let client = world.connect(1);
        assert_replies(
            &mut world,
            client,
            &[
                ("MSET a 1 b 2 c 3 d 4 e 5 f 6", "+OK"),
                (
                    "MGET f missing a c b a",
                    "*6\r\n$1\r\n6\r\n$-1\r\n$1\r\n1\r\n$1\r\n3\r\n$1\r\n2\r\n$1\r\n1",
                ),
                ("EXISTS a b c missing a", ":4"),
                ("TOUCH a b c missing", ":3"),
                ("DEL a b missing", ":2"),
                ("UNLINK c d c", ":2"),
                ("EXISTS a b c d e f", ":2"),
                ("MSETNX a 1 b 2 e 3", ":0"),
                ("MGET a b e", "*3\r\n$-1\r\n$-1\r\n$1\r\n5"),
                ("MSETNX a 1 b 2 c 3", ":1"),
                ("MGET a b c", "*3\r\n$1\r\n1\r\n$1\r\n2\r\n$1\r\n3"),
                ("MSETEX 3 a 7 b 8 missing 9 XX", ":0"),
                ("MSETEX 2 a 7 b 8 XX", ":1"),
                ("MSETEX 2 a 9 missing 9 NX", ":0"),
                ("MGET a b c missing", "*4\r\n$1\r\n7\r\n$1\r\n8\r\n$1\r\n3\r\n$-1"),
                ("MSET a 1 b", "-ERR wrong number of arguments for 'mset' command"),
            ],
        );
        // Another connection sees the same values.
        let other = world.connect(1);
        assert_replies(&mut world, other, &[("MGET a b c", "*3\r\n$1\r\n7\r\n$1\r\n8\r\n$1\r\n3")]);
    }
}

#[test]
fn a_transaction_takes_effect_on_all_its_shards() {
    for (mut world, nodes) in [(sixteen_shards(), 1), (World::cluster(3), 3)] {
        let clients: Vec<Connection> = (1..=nodes).map(|node| world.connect(node)).collect();
        for (round, client) in clients.into_iter().enumerate() {
            let fresh = format!("fresh{round}");
            assert_replies(
                &mut world,
                client,
                &[
                    ("MSET a 10 b 20 c x", "+OK"),
                    ("MULTI", "+OK"),
                    ("INCRBY a 5", "+QUEUED"),
                    ("DECRBY b 5", "+QUEUED"),
                    ("INCR c", "+QUEUED"),
                    ("PING", "+QUEUED"),
                    ("MGET a b c", "+QUEUED"),
                    (&format!("SET {fresh} 1"), "+QUEUED"),
                    (&format!("DEL {fresh} nobody c"), "+QUEUED"),
                    (
                        "EXEC",
                        "*7\r\n:15\r\n:15\r\n-ERR value is not an integer or out of range\r\n+PONG\r\n*3\r\n$2\r\n15\r\n$2\r\n15\r\n$1\r\nx\r\n+OK\r\n:2",
                    ),
                    ("MGET a b c", "*3\r\n$2\r\n15\r\n$2\r\n15\r\n$-1"),
                    ("MULTI", "+OK"),
                    ("GET a", "+QUEUED"),
                    ("GET b", "+QUEUED"),
                    ("EXEC", "*2\r\n$2\r\n15\r\n$2\r\n15"),
                ],
            );
        }
    }
}

#[test]
fn watch_works_across_shards() {
    let mut world = sixteen_shards();
    let (one, other) = (world.connect(1), world.connect(1));
    assert_replies(&mut world, one, &[("MSET a 1 b 2", "+OK")]);
    for (meanwhile, done) in
        [("SET c 1", true), ("SET a 9", false), ("DEL b", false), ("SET missing 1", false)]
    {
        assert_replies(&mut world, one, &[("WATCH a b missing", "+OK")]);
        assert!(!world.call(other, meanwhile).starts_with('-'));
        assert_replies(&mut world, one, &[("MULTI", "+OK"), ("SET x 1", "+QUEUED"), ("SET y 1", "+QUEUED")]);
        let reply = if done { "*2\r\n+OK\r\n+OK" } else { "*-1" };
        assert_replies(&mut world, one, &[("EXEC", reply)]);
    }
    // A read-only transaction checks its watched keys too.
    for (meanwhile, reply) in [("SET c 1", "*1\r\n$1\r\n9"), ("SET a 9", "*-1")] {
        assert_replies(&mut world, one, &[("WATCH a b", "+OK")]);
        assert!(!world.call(other, meanwhile).starts_with('-'));
        assert_replies(&mut world, one, &[("MULTI", "+OK"), ("GET a", "+QUEUED"), ("EXEC", reply)]);
    }
}

/// Counts entries instead of measuring time: the client waits for one entry per shard, all in parallel.
#[test]
fn a_committed_transaction_costs_one_entry_a_shard_and_its_outcome_another() {
    let mut world = World::cluster(3);
    let client = world.connect(1);
    assert_replies(&mut world, client, &[("MSET a 1 b 2", "+OK")]);
    world.run_for(Duration::from_secs(1));
    let before = applied(&world, 1);
    world.send(client, b"MULTI\r\nINCR a\r\nINCR b\r\nEXEC\r\n");
    world.run_until_idle();
    assert_eq!(world.take(client), "+OK\r\n+QUEUED\r\n+QUEUED\r\n*2\r\n:2\r\n:3\r\n", "no time has passed");
    world.run_for(Duration::from_millis(300));
    let after = applied(&world, 1);
    let entries: Vec<u64> = before
        .iter()
        .zip(&after)
        .map(|((_, before), (_, after))| after - before)
        .filter(|more| *more > 0)
        .collect();
    assert_eq!(entries, [2, 2], "each of the two shards has logged that it is prepared, and the outcome");
}

#[test]
fn an_exec_that_only_reads_logs_nothing() {
    let mut world = World::cluster(3);
    let client = world.connect(2);
    assert_replies(&mut world, client, &[("MSET a 1 b 2", "+OK")]);
    world.run_for(Duration::from_secs(1));
    let before = applied(&world, 1);
    assert_replies(
        &mut world,
        client,
        &[
            ("MULTI", "+OK"),
            ("GET a", "+QUEUED"),
            ("GET b", "+QUEUED"),
            ("EXEC", "*2\r\n$1\r\n1\r\n$1\r\n2"),
            ("MGET a b", "*2\r\n$1\r\n1\r\n$1\r\n2"),
        ],
    );
    assert_eq!(applied(&world, 1), before);
}

#[test]
fn whole_database_commands_work_in_multi_across_shards() {
    let mut world = sixteen_shards();
    let client = world.connect(1);
    let keys: Vec<String> = (0..40).map(|n| format!("k{n} {n}")).collect();
    assert_replies(&mut world, client, &[(&format!("MSET {}", keys.join(" ")), "+OK")]);
    assert_replies(
        &mut world,
        client,
        &[
            ("MULTI", "+OK"),
            ("DBSIZE", "+QUEUED"),
            ("SET other 1", "+QUEUED"),
            ("DBSIZE", "+QUEUED"),
            ("KEYS oth*", "+QUEUED"),
            ("FLUSHALL", "+QUEUED"),
            ("DBSIZE", "+QUEUED"),
            ("SET left 1", "+QUEUED"),
            ("RANDOMKEY", "+QUEUED"),
            (
                "EXEC",
                &format!(
                    "*8\r\n:40\r\n+OK\r\n:41\r\n*1\r\n{}\r\n+OK\r\n:0\r\n+OK\r\n{}",
                    bulk("other"),
                    bulk("left")
                ),
            ),
            ("DBSIZE", ":1"),
            ("FLUSHDB", "+OK"),
            ("DBSIZE", ":0"),
        ],
    );
}

#[test]
fn info_counts_cross_shard_transactions() {
    let mut world = sixteen_shards();
    let client = world.connect(1);
    assert_replies(&mut world, client, &[("MSET a 1 b 2", "+OK"), ("MGET a b", "*2\r\n$1\r\n1\r\n$1\r\n2")]);
    assert_replies(&mut world, client, &[("MSETNX d 1 c 2", ":1"), ("MSETNX a 1 c 2", ":0")]);
    let info = world.call(client, "INFO transactions");
    for line in [
        "transactions_in_flight:0",
        "transactions_begun:2",
        "transactions_committed:1",
        "transactions_not_executed:1",
        "transactions_in_one_phase:1",
        "transactions_rounds:2",
        "transactions_reads:1",
        "transactions_prepares:4",
    ] {
        assert!(info.contains(&format!("{line}\r\n")), "{line}: {info}");
    }
}

#[test]
fn oversized_transaction_is_rejected_without_effect() {
    let mut world = World::with(Config { shards: 16, write_bytes_max: 32 << 10, ..config() });
    let client = world.connect(1);
    let value = "v".repeat(9 << 10);
    assert_replies(&mut world, client, &[("MULTI", "+OK")]);
    for (key, reply) in [("a", "+QUEUED"), ("b", "+QUEUED"), ("c", "+QUEUED"), ("d", "-ERR")] {
        let answer = world.call_args(client, &["SET", key, &value]);
        assert!(answer.starts_with(reply), "{answer}");
    }
    assert_replies(
        &mut world,
        client,
        &[("EXEC", "-EXECABORT Transaction discarded because of previous errors."), ("EXISTS a b c d", ":0")],
    );
}

/// Each command sees the effects of all earlier commands of its connection, on every shard.
#[test]
fn a_pipeline_over_shards_keeps_its_order() {
    for (mut world, node) in [(sixteen_shards(), 1), (World::cluster(3), 2)] {
        let client = world.connect(node);
        let mut sent = Vec::new();
        let mut expected = String::new();
        for n in 0..20 {
            sent.extend_from_slice(
                format!("SET a {n}\r\nSET b {n}\r\nMGET a b\r\nMSET a x{n} b y{n}\r\nGET b\r\nGET a\r\n")
                    .as_bytes(),
            );
            let both = format!("*2\r\n{0}\r\n{0}\r\n", bulk(&n.to_string()));
            let (x, y) = (bulk(&format!("x{n}")), bulk(&format!("y{n}")));
            expected.push_str(&format!("+OK\r\n+OK\r\n{both}+OK\r\n{y}\r\n{x}\r\n"));
        }
        world.send(client, &sent);
        let mut reply = String::new();
        world.run_until_idle();
        while reply.len() < expected.len() {
            world.run_for(Duration::from_millis(5));
            reply.push_str(&world.take(client));
            assert!(expected.starts_with(&reply), "{reply}");
        }
    }
}
