//! Keyspace notifications: subscribers on any node receive the committed changes of the whole cluster.

use crate::common::{World, assert_replies};
use base::Duration;

#[test]
fn events_reach_subscribers_on_all_nodes() {
    let mut world = World::cluster(3);
    let listener = world.connect(2);
    let client = world.connect(1);
    assert_eq!(world.call(client, "CONFIG SET notify-keyspace-events KEA"), "+OK\r\n");
    for node in 1..=3 {
        let probe = world.connect(node);
        while !world.call(probe, "CONFIG GET notify-keyspace-events").contains("AKE") {
            world.run_for(Duration::from_millis(50));
        }
    }
    assert!(world.call(listener, "PSUBSCRIBE __key*@0__:*").starts_with('*'));
    for key in ["a", "b", "c", "d"] {
        assert_eq!(world.call(client, &format!("SET {key} 1")), "+OK\r\n");
    }
    assert_eq!(world.call(client, "SET e 1 PX 100"), "+OK\r\n");
    world.run_for(Duration::from_secs(2));
    let received = world.take(listener);
    for key in ["a", "b", "c", "d", "e"] {
        let expected =
            format!("$8\r\npmessage\r\n$12\r\n__key*@0__:*\r\n$16\r\n__keyspace@0__:{key}\r\n$3\r\nset\r\n");
        assert_eq!(received.matches(&expected).count(), 1, "{key}: {received}");
        let expected = format!("$18\r\n__keyevent@0__:set\r\n$1\r\n{key}\r\n");
        assert_eq!(received.matches(&expected).count(), 1, "{key}: {received}");
    }
    assert_eq!(received.matches("$22\r\n__keyevent@0__:expired\r\n$1\r\ne\r\n").count(), 1, "{received}");
}

/// A new leader or a restarted node reapplies entries whose events were already published, or learns only
/// then that they were committed.
#[test]
fn events_are_not_repeated_after_failover_or_restart() {
    let mut world = World::cluster(3);
    let (listener, client) = (world.connect(1), world.connect(3));
    world.call(client, "DATABASE CREATE here MODE local");
    assert_eq!(
        world.call(client, "CONFIG SET notify-keyspace-events KA on-missed-message ignore"),
        "+OK\r\n"
    );
    world.run_for(Duration::from_secs(1));
    assert!(world.call(listener, "PSUBSCRIBE *").starts_with('*'));
    let key = world.key_led_by(3);
    assert_eq!(world.call(client, "SELECT here"), "+OK\r\n");
    assert_eq!(world.call(client, "SET own 1"), "+OK\r\n");
    assert_eq!(world.call(client, "SELECT 0"), "+OK\r\n");
    assert_eq!(world.call(client, &format!("SET {key} 1")), "+OK\r\n");
    world.crash(3);
    let received = world.take(listener);
    let occurrences = |received: &str, key: &str| received.matches(&format!("__:{key}\r\n")).count();
    assert_eq!((occurrences(&received, "own"), occurrences(&received, &key)), (1, 1), "{received}");
    world.run_for(Duration::from_secs(5));
    world.restart(3);
    world.until_ready();
    world.run_for(Duration::from_secs(5));
    assert_eq!(world.take(listener), "");
    let client = world.connect(3);
    assert_eq!(world.call(client, &format!("DEL {key}")), ":1\r\n");
    world.run_for(Duration::from_secs(1));
    assert_eq!(occurrences(&world.take(listener), &key), 1, "what is new is told");
}

#[test]
fn unknown_event_classes_are_rejected() {
    let mut world = World::single();
    let client = world.connect(1);
    let rejected = world.call(client, "CONFIG SET notify-keyspace-events KX");
    assert!(
        rejected.starts_with("-ERR CONFIG SET failed") && rejected.contains("Invalid event class"),
        "{rejected}"
    );
}

/// Regression: Redis's test suite hung waiting for the `new` event, and COPY published no events.
#[test]
fn new_key_and_cross_database_events_are_published() {
    let mut world = World::single();
    let (client, listener) = (world.connect(1), world.connect(1));
    assert_eq!(world.call(client, "CONFIG SET notify-keyspace-events Eng"), "+OK\r\n");
    assert!(world.call(listener, "PSUBSCRIBE *").starts_with('*'));
    for command in [
        "SET a 1",
        "SET a 2",
        "RPUSH {a}l x",
        "RPUSH {a}l y",
        "RENAME {a}l {a}m",
        "COPY a {a}c",
        "COPY a {a}c DB 3",
        "MOVE {a}m 3",
        "SETBIT {a}b 9 1",
        "PEXPIRE a 50",
    ] {
        assert!(!world.call(client, command).starts_with('-'), "{command}");
    }
    world.run_for(Duration::from_secs(1));
    assert_eq!(world.call(client, "APPEND a 3"), ":1\r\n");
    world.run_for(Duration::from_millis(100));
    let received = world.take(listener);
    let events: Vec<String> = received
        .split("__keyevent@")
        .skip(1)
        .map(|event| {
            let mut parts = event.split("\r\n");
            let channel = parts.next().unwrap_or_default().replace("__:", " ");
            format!("{channel} {}", parts.nth(1).unwrap_or_default())
        })
        .collect();
    let expected = [
        "0 new a",
        "0 new {a}l",
        "0 new {a}m",
        "0 rename_from {a}l",
        "0 rename_to {a}m",
        "0 new {a}c",
        "0 copy_to {a}c",
        "3 new {a}c",
        "3 copy_to {a}c",
        "3 new {a}m",
        "0 move_from {a}m",
        "3 move_to {a}m",
        "0 new {a}b",
        "0 expire a",
        "0 new a",
    ];
    assert_eq!(events, expected, "{received}");
}

/// Keyspace hits and misses, summed over all nodes.
fn lookups(world: &World) -> [u64; 2] {
    let counters = (1..=3).map(|node| world.status(node).counters);
    counters.fold([0; 2], |[found, missed], counters| {
        [found + counters.keyspace_hits, missed + counters.keyspace_misses]
    })
}

#[test]
fn each_key_read_counts_once_as_a_hit_or_miss() {
    let mut world = World::cluster(3);
    let client = world.connect(1);
    for (mode, database) in [("consistent", "c"), ("available", "a"), ("local", "l")] {
        world.call(client, &format!("DATABASE CREATE {database} MODE {mode}"));
        assert_eq!(world.call(client, &format!("SELECT {database}")), "+OK\r\n");
        let mut before = lookups(&world);
        for (command, counted) in [
            ("SET k 1", [0, 0]),
            ("INCR none", [0, 0]),
            ("DEL none", [0, 0]),
            ("GET k", [1, 0]),
            ("GET none", [0, 1]),
            ("EXISTS k k none", [2, 1]),
            ("TTL none", [0, 1]),
            ("MGET k a b c d", [1, 4]),
            ("MEMORY USAGE k", [0, 0]),
            ("MULTI", [0, 0]),
            ("SET k 2", [0, 0]),
            ("GET k", [0, 0]),
            ("EXEC", [1, 0]),
        ] {
            assert!(!world.call(client, command).starts_with('-'), "{command}");
            world.run_for(Duration::from_millis(500));
            let after = lookups(&world);
            assert_eq!([after[0] - before[0], after[1] - before[1]], counted, "{mode}: {command}");
            before = after;
        }
    }
    world.crash(1);
    world.restart(1);
    world.run_for(Duration::from_secs(3));
    assert_eq!(world.status(1).counters.keyspace_hits, 0, "what the log tells again was read before");
}

#[test]
fn keymiss_events_are_published() {
    let mut world = World::single();
    let (client, listener) = (world.connect(1), world.connect(1));
    assert_eq!(world.call(client, "CONFIG SET notify-keyspace-events Em"), "+OK\r\n");
    assert!(world.call(listener, "PSUBSCRIBE *").starts_with('*'));
    for command in ["GET none", "OBJECT ENCODING other", "SET k 1", "GET k", "INCR new", "MGET k gone"] {
        world.call(client, command);
    }
    let received = world.take(listener);
    assert_eq!(received.matches("$22\r\n__keyevent@0__:keymiss\r\n$4\r\nnone\r\n").count(), 1, "{received}");
    assert_eq!(received.matches("__:keymiss\r\n$4\r\ngone\r\n").count(), 1, "{received}");
    assert_eq!(received.matches("pmessage").count(), 2, "{received}");
}

/// The expected messages are those of Redis 8.8.
#[test]
fn overwrites_and_the_fields_of_hashes_are_published_on_every_path() {
    let mut world = World::cluster(3);
    let (client, subscriber) = (world.connect(1), world.connect(2));
    assert_replies(&mut world, client, &[("CONFIG SET notify-keyspace-events EocSTIVh", "+OK")]);
    world.call(subscriber, "PSUBSCRIBE *");
    let hset = "__keyevent@0__:hset h, __subkeyspace@0__:h hset|1:f,2:gg, __subkeyevent@0__:hset 1:h|1:f,2:gg, \
                __subkeyspaceitem@0__:h\nf hset, __subkeyspaceitem@0__:h\ngg hset, __subkeyspaceevent@0__:hset|h 1:f,2:gg";
    let mut check = |command: &str, expected: &str| {
        world.send(client, format!("{command}\r\n").as_bytes());
        world.run_for(base::Duration::from_millis(300));
        let text = world.take(subscriber);
        let lines: Vec<&str> = text.split("\r\n").collect();
        let messages: Vec<String> =
            lines.as_chunks::<9>().0.iter().map(|it| format!("{} {}", it[6], it[8])).collect();
        assert_eq!(messages.join(", "), expected, "{command}");
    };
    check("HSET h f 1 gg 2", hset);
    check("MULTI\r\nHSET h f 1 gg 2\r\nMSET a 1 b 1 c 1\r\nEXEC", hset);
    check("EVAL \"redis.call('hset', 'h', 'f', 1, 'gg', 2)\" 1 h", hset);
    check("CONFIG SET notify-keyspace-events Th\r\nHDEL h f none f", "__subkeyevent@0__:hdel 1:h|1:f");
    check(
        "HPEXPIRE h 50 FIELDS 2 gg none",
        "__subkeyevent@0__:hexpire 1:h|2:gg, __subkeyevent@0__:hexpired 1:h|2:gg",
    );
    check("CONFIG SET notify-keyspace-events Eoc\r\nSET a 2", "__keyevent@0__:overwritten a");
    check("SADD s 1\r\nRENAME s b", "__keyevent@0__:overwritten b, __keyevent@0__:type_changed b");
}
