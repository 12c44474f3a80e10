//! Local databases on several nodes, and the memory limits of single databases.

use crate::common::{Connection, World, assert_replies, converse, pipeline, receive_line};
use base::Duration;

/// Writes values of 1 kB, and returns how many were accepted and the last reply.
fn fill(world: &mut World, client: Connection, prefix: &str, count: usize) -> (usize, String) {
    let value = "v".repeat(1000);
    let replies: Vec<_> =
        (0..count).map(|key| world.call(client, &format!("SET {prefix}{key} {value}"))).collect();
    (replies.iter().filter(|reply| *reply == "+OK\r\n").count(), replies[count - 1].clone())
}

fn keys(world: &mut World, client: Connection) -> usize {
    world.call(client, "DBSIZE")[1..].trim().parse().unwrap()
}

/// Three nodes, with clients of database 0 and of a database `cache` on node 1.
fn with_cache(mode: &str) -> (World, Connection, Connection) {
    let mut world = World::cluster(3);
    let [main, cache] = [1, 1].map(|node| world.connect(node));
    assert_replies(&mut world, cache, &[(&format!("DATABASE CREATE cache MODE {mode}"), ":16")]);
    world.run_for(Duration::from_secs(1));
    assert_replies(&mut world, cache, &[("SELECT cache", "+OK")]);
    (world, main, cache)
}

#[test]
fn each_node_may_have_its_own_local_database_of_one_name() {
    let (mut world, _, first) = with_cache("local");
    let [second, third] = [2, 3].map(|node| world.connect(node));
    assert!(world.call(second, "DATABASE CREATE cache MODE local INDEX 17").contains("already"));
    assert_replies(&mut world, first, &[("SET k first", "+OK")]);
    let own = [
        ("DATABASE CREATE cache MODE local", ":16"),
        ("SELECT cache", "+OK"),
        ("GET k", "$-1"),
        ("SET k 2", "+OK"),
    ];
    assert_replies(&mut world, second, &own);
    assert!(world.call(second, "DATABASE CREATE cache MODE local").contains("already"));
    assert!(world.call(third, "SELECT cache").contains("it lives on node 1 and 2 only"));
    for (client, node) in [(first, 1), (second, 2), (third, 1)] {
        let info = world.call(client, "DATABASE INFO cache");
        assert!(info.contains(&format!("node\r\n:{node}\r\n$5\r\nnodes\r\n*2\r\n:1\r\n:2\r\n")), "{info}");
    }
    (1..=3).for_each(|node| world.crash(node));
    (1..=3).for_each(|node| world.restart(node));
    world.until_ready();
    let [first, second] = [1, 2].map(|node| world.connect(node));
    assert_replies(&mut world, first, &[("SELECT cache", "+OK"), ("GETDEL k", "$5\r\nfirst")]);
    assert!(world.call(first, "DATABASE DROP cache").contains("isn't empty"), "node 2 has a key");
    assert_replies(&mut world, first, &[("DATABASE DROP cache FORCE", "+OK")]);
    assert!(world.call(second, "SELECT cache").starts_with("-ERR"));
}

#[test]
fn a_full_local_database_leaves_room_for_replicated_data() {
    for (policy, own_policy, evicts) in [
        ("noeviction", "default", false),
        ("noeviction", "allkeys-lru", true),
        ("allkeys-lru", "default", true),
        ("allkeys-lru", "noeviction", false),
    ] {
        let (mut world, main, cache) = with_cache("local");
        let settings = format!("CONFIG SET maxmemory 500000 maxmemory-policy {policy}");
        assert_replies(
            &mut world,
            main,
            &[(&settings, "+OK"), (&format!("DATABASE SET cache MAXMEMORY-POLICY {own_policy}"), "+OK")],
        );
        fill(&mut world, main, "before", 50);
        let (accepted, last) = fill(&mut world, cache, "", 600);
        assert_eq!(
            (accepted == 600, last.starts_with("-OOM") && last.contains("is local")),
            (evicts, !evicts),
            "{last}"
        );
        assert_eq!(fill(&mut world, main, "after", 20).0, 20, "{policy} {own_policy}");
        assert_eq!(keys(&mut world, main), 70);
        assert_eq!(keys(&mut world, cache) < accepted, evicts);
    }
}

#[test]
fn a_database_stays_within_its_own_limit() {
    for mode in ["consistent", "available", "local"] {
        let (mut world, main, cache) = with_cache(mode);
        fill(&mut world, main, "", 50);
        assert_replies(&mut world, main, &[("DATABASE SET cache MAXMEMORY 300kb", "+OK")]);
        let (accepted, last) = fill(&mut world, cache, "a", 400);
        assert!(
            (100..310).contains(&accepted) && last.contains("of database 16 ('cache')"),
            "{accepted} {last}"
        );
        assert!(world.call(cache, "EVAL redis.call('SET','k',1) 0").contains("OOM"));
        assert_eq!(fill(&mut world, main, "more", 50).0, 50);
        assert_replies(&mut world, main, &[("DATABASE SET cache MAXMEMORY-POLICY allkeys-lfu", "+OK")]);
        assert_eq!(fill(&mut world, cache, "b", 400).0, 400);
        assert!(keys(&mut world, cache) < 310 && keys(&mut world, main) == 100, "{mode}");
        let info = world.call(main, "DATABASE INFO cache");
        assert!(
            info.ends_with("maxmemory\r\n:307200\r\n$16\r\nmaxmemory-policy\r\n$11\r\nallkeys-lfu\r\n"),
            "{info}"
        );
    }
}

#[test]
fn a_full_node_evicts_only_from_databases_whose_policy_allows_it() {
    let (mut world, main, cache) = with_cache("consistent");
    let settings = [
        ("CONFIG SET maxmemory 400000 maxmemory-policy allkeys-lru", "+OK"),
        ("DATABASE SET 0 MAXMEMORY-POLICY noeviction", "+OK"),
    ];
    assert_replies(&mut world, main, &settings);
    fill(&mut world, main, "", 100);
    assert_eq!(fill(&mut world, cache, "", 600).0, 600);
    let (accepted, last) = fill(&mut world, main, "more", 600);
    assert!(last.starts_with("-OOM"), "{last}");
    assert_eq!(keys(&mut world, main), 100 + accepted);
}

#[test]
fn wrong_limits_are_refused() {
    let (mut world, main, _) = with_cache("local");
    for (options, error) in [
        ("nothing MAXMEMORY 1mb", "there is no database"),
        ("cache MAXMEMORY much", "is no memory value"),
        ("cache MAXMEMORY-POLICY lru", "is no eviction policy"),
        ("cache MAXMEMORY 1mb MAXMEMORY-POLICY", "takes a database"),
    ] {
        let reply = world.call(main, &format!("DATABASE SET {options}"));
        assert!(reply.starts_with("-ERR") && reply.contains(error), "{reply}");
    }
    assert!(world.call(main, "DATABASE INFO cache").contains("maxmemory\r\n:0\r\n"));
}

#[test]
fn an_oversized_write_to_a_local_database_evicts_nothing() {
    let large = "v".repeat(600_000);
    let script = "for i = 1, 300 do redis.call('SET', 'k' .. i, string.rep('v', 2000)) end";
    for options in ["MAXMEMORY 100kb", "MAXMEMORY-POLICY noeviction", "MAXMEMORY-POLICY default"] {
        let (mut world, main, cache) = with_cache("local");
        let settings = "CONFIG SET maxmemory 500000 maxmemory-policy allkeys-lru";
        assert_replies(
            &mut world,
            main,
            &[(settings, "+OK"), (&format!("DATABASE SET cache {options}"), "+OK")],
        );
        fill(&mut world, main, "", 50);
        for args in [&["SET", "k", &large][..], &["SETBIT", "k", "4800000", "1"], &["EVAL", script, "0"]] {
            let reply = world.call_args(cache, args);
            assert!(reply.contains("OOM") && reply.contains("'cache'"), "{options}: {reply}");
            world.run_for(Duration::from_secs(1));
            assert_eq!((keys(&mut world, main), keys(&mut world, cache)), (50, 0), "{options}: {}", args[0]);
        }
    }
}

#[test]
fn after_a_partition_the_excess_is_evicted_once() {
    let (mut world, main, first) = with_cache("available");
    assert_replies(
        &mut world,
        main,
        &[("DATABASE SET cache MAXMEMORY 300kb MAXMEMORY-POLICY allkeys-lru", "+OK")],
    );
    let third = world.connect(3);
    world.run_for(Duration::from_secs(1));
    assert_replies(&mut world, third, &[("SELECT cache", "+OK")]);
    world.isolate(3);
    fill(&mut world, first, "a", 300);
    fill(&mut world, third, "b", 300);
    let full = keys(&mut world, first);
    world.heal();
    world.run_for(Duration::from_secs(6));
    let left = keys(&mut world, first);
    assert!((full * 8 / 10..=full * 11 / 10).contains(&left), "{left} of {full}");
}

#[test]
fn expired_keys_do_not_fill_a_database_for_an_absent_node() {
    let (mut world, main, cache) = with_cache("available");
    assert_replies(&mut world, main, &[("DATABASE SET cache MAXMEMORY 300kb", "+OK")]);
    let value = "v".repeat(1000);
    (0..300).for_each(|key| _ = world.call(cache, &format!("SET old{key} {value} EX 4")));
    world.run_for(Duration::from_secs(1));
    world.isolate(3);
    world.run_for(Duration::from_secs(12));
    assert_eq!(fill(&mut world, cache, "", 100).0, 100);
}

#[test]
fn a_ttl_that_is_rolled_back_does_not_make_its_key_evictable() {
    let mut world = World::cluster(3);
    world.run_for(Duration::from_secs(10));
    let (list, watched) = (world.key_led_by(1), world.key_led_by(2));
    let [writer, transaction] = [1, 3].map(|node| world.connect(node));
    converse(&mut world, writer, &format!("RPUSH {list} {}", vec!["v".repeat(100); 50].join(" ")));
    converse(&mut world, writer, &format!("RPUSH {watched} 1 2"));
    let limit = "DATABASE SET 0 MAXMEMORY 1000 MAXMEMORY-POLICY volatile-random";
    assert_eq!(converse(&mut world, writer, limit), "+OK");
    converse(&mut world, transaction, &format!("WATCH {watched}"));
    converse(&mut world, writer, &format!("LPOP {watched}"));

    // One log entry holds a pop and the Prepare, so the rollback leaves the list's revision unchanged.
    (1..=2).for_each(|node| world.member(node).paused = true);
    world.send(writer, &pipeline(&format!("LPOP {list}")));
    world.send(transaction, &pipeline(&format!("MULTI; EXPIRE {list} 1000; EXPIRE {watched} 1000; EXEC")));
    // The list has its TTL before the other shard refuses the transaction.
    for node in 1..=2 {
        world.run_until_idle();
        world.member(node).paused = false;
    }
    assert_eq!(receive_line(&mut world, transaction), "+OK *-1");
    world.run_for(Duration::from_secs(1));
    world.take(writer);
    assert_eq!(converse(&mut world, writer, &format!("LLEN {list}; TTL {list}")), ":49 :-1");
}
