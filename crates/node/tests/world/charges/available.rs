//! Available databases under a memory cap: their writes, their transactions and their repairs.

use crate::allocations::{allocated_bytes, peak_bytes};
use crate::common::{Connection, World, config, converse, pipeline, request};
use base::Duration;
use node::Config;

const OOM: &str = "OOM the request needs at least";

/// Nodes with a cap and the available database `carts`, and a client of the first.
fn capped(nodes: u64) -> (World, Connection) {
    let mut world = World::cluster_with(nodes, Config { memory_cap_bytes: Some(144 << 20), ..config() });
    let client = world.connect(1);
    world.call(client, "DATABASE CREATE carts MODE available");
    world.run_for(Duration::from_secs(1));
    (world, client)
}

#[test]
fn a_transaction_that_overdraws_has_no_effect() {
    let copies = String::from_iter((0..40).map(|number| format!("COPY large copy{number}; ")));
    let appends = "APPEND large v; ".repeat(40);
    let reads = "GET large; ".repeat(60);
    let flush = format!("FLUSHDB; SETRANGE large 500000 v; {appends}");
    for nodes in [1, 3] {
        let (mut world, client) = capped(nodes);
        let setup = format!("SELECT carts; SET large {}; SET stock 5; SADD cart old", "v".repeat(500_000));
        assert_eq!(converse(&mut world, client, &setup), "+OK +OK +OK :1");
        for middle in [&copies, &appends, &reads, &flush] {
            let line = format!("MULTI; DECR stock; SADD cart new; {middle}INCR sold; EXEC");
            let replies = converse(&mut world, client, &line);
            assert!(replies.contains(&format!("discarded because of: {OOM}")), "{middle:.30}");
        }
        let fitting = "MULTI; DECR stock; APPEND large v; SREM cart old; EXEC";
        assert!(converse(&mut world, client, fitting).ends_with("*3 :4 :500001 :1"));
        world.crash(1);
        world.restart(1);
        world.until_ready();
        world.run_for(Duration::from_secs(3));
        for node in 1..=nodes as u32 {
            let reader = world.connect(node);
            let state = converse(&mut world, reader, "SELECT carts; DBSIZE; GET stock; STRLEN large");
            assert_eq!(state, "+OK :2 $1 4 :500001");
        }
    }
}

/// The most memory that the first node takes while it restarts.
fn peak_of_restart(world: &mut World) -> usize {
    world.crash(1);
    peak_bytes(|| {
        world.restart(1);
        world.until_ready();
    })
}

#[test]
fn a_restart_holds_few_of_the_deltas_that_its_log_makes() {
    let (mut world, client) = capped(3);
    converse(&mut world, client, &format!("SELECT carts; SET one {}", "v".repeat(1 << 20)));
    for _ in 0..50 {
        assert_eq!(converse(&mut world, client, "RENAME one other; RENAME other one"), "+OK +OK");
    }
    let peak = peak_of_restart(&mut world);
    assert!(peak < 30 << 20, "{peak}");
    let client = world.connect(1);
    assert_eq!(converse(&mut world, client, "SELECT carts; STRLEN one"), "+OK :1048576");
}

#[test]
fn a_restart_holds_few_of_the_values_that_its_log_overwrites() {
    let (mut world, client) = capped(1);
    let members = String::from_iter((0..3_000).map(|number| format!(" {number:0200}")));
    converse(&mut world, client, &format!("SELECT carts; SADD set{members}"));
    (0..60).for_each(|_| assert_eq!(world.call(client, "SUNIONSTORE union set"), ":3000\r\n"));
    let peak = peak_of_restart(&mut world);
    assert!(peak < 15 << 20, "{peak}");
}

#[test]
fn small_elements_count_with_the_memory_that_their_merge_takes() {
    let (mut world, client) = capped(3);
    let members = |range: std::ops::Range<usize>| String::from_iter(range.map(|it| format!(" {it}")));
    world.call(client, "SELECT carts");
    for first in (0..20_000).step_by(1_000) {
        assert_eq!(world.call(client, &format!("SADD set{}", members(first..first + 1_000))), ":1000\r\n");
    }
    let script = "EVAL return(redis.call('SUNIONSTORE','new','set')) 0";
    let add = format!("SADD new{}", members(0..40_000));
    let queued = format!("MULTI; {add}; EXEC");
    for line in ["SUNIONSTORE new set", "COPY set new", "RENAME set new", script, &add, &queued] {
        assert!(converse(&mut world, client, line).contains(OOM), "{line:.40}");
    }
    assert_eq!(world.call(client, "EXISTS new"), ":0\r\n");
}

#[test]
fn a_string_that_replaces_a_large_set_is_merged_once() {
    let (mut world, client) = capped(2);
    let members = String::from_iter((0..2_000).map(|number| format!(" {number}")));
    assert_eq!(converse(&mut world, client, &format!("SELECT carts; SADD key{members}")), "+OK :2000");
    world.run_for(Duration::from_secs(1));
    let before = allocated_bytes();
    world.call(client, &format!("SET key {}", "v".repeat(200_000)));
    world.run_for(Duration::from_secs(1));
    assert!(allocated_bytes() - before < 30 << 20, "{}", allocated_bytes() - before);
    let reader = world.connect(2);
    assert_eq!(converse(&mut world, reader, "SELECT carts; STRLEN key"), "+OK :200000");
}

#[test]
fn pipelined_writes_that_only_fit_one_after_the_other_are_all_served() {
    for nodes in [1, 3] {
        let (mut world, client) = capped(nodes);
        converse(&mut world, client, &format!("SELECT carts; SET log {}", "v".repeat(300_000)));
        world.send(client, &pipeline(&["INCR count; APPEND log v"; 50].join("; ")));
        world.run_for(Duration::from_secs(4));
        let expected = (1..=50).map(|count| format!(":{count}\r\n:{}\r\n", 300_000 + count));
        assert_eq!(world.take(client), String::from_iter(expected));
    }
}

#[test]
fn writes_to_an_available_database_wait_for_a_slow_peer_but_not_for_long() {
    let (mut world, client) = capped(3);
    assert_eq!(world.call(client, "SELECT carts"), "+OK\r\n");
    let value = "v".repeat(200_000);
    let served_within = |world: &mut World, millis| {
        (0..30).for_each(|key| world.send(client, &request(&["SET", &key.to_string(), &value])));
        world.run_for(Duration::from_millis(millis));
        world.take(client).matches("+OK").count()
    };
    assert_eq!(served_within(&mut world, 500), 30);
    world.member(3).disk_hangs = true;
    let served = served_within(&mut world, 500);
    assert!((5..20).contains(&served), "{served}");
    world.run_for(Duration::from_secs(7));
    assert_eq!(served + world.take(client).matches("+OK").count(), 30);
}

#[test]
fn repeated_writes_wait_for_a_slow_peer_too() {
    let (mut world, client) = capped(3);
    world.call(client, "SELECT carts");
    (0..20).for_each(|key| _ = world.call(client, &format!("SET {key} {}", "v".repeat(300_000))));
    world.run_for(Duration::from_secs(1));
    world.member(3).disk_hangs = true;
    (0..60).for_each(|key| world.send(client, &request(&["APPEND", &(key % 20).to_string(), "v"])));
    world.run_for(Duration::from_millis(500));
    let served = world.take(client).lines().count();
    assert!(served < 30, "{served}");
    world.run_for(Duration::from_secs(20));
    assert_eq!(served + world.take(client).matches(":3000").count(), 60);
}

#[test]
fn a_transaction_that_selects_an_available_database_has_its_lower_limit() {
    let (mut world, client) = capped(3);
    let set = format!("SET key {}", "v".repeat(4 << 20));
    assert_eq!(world.call(client, &set), "+OK\r\n");
    assert_eq!(["MULTI", "SELECT carts"].map(|line| world.call(client, line)), ["+OK\r\n", "+QUEUED\r\n"]);
    assert!(world.call(client, &set).contains(OOM));
}

/// Node 3 goes down this long after the available database `carts` was created, and misses 24 MB of writes.
fn outgrown_after(time: Duration) -> (World, Connection) {
    let mut world = World::cluster(3);
    let client = world.connect(1);
    world.call(client, "DATABASE CREATE carts MODE available");
    world.run_for(time);
    world.call(client, "SELECT carts");
    world.kill(3);
    (0..60).for_each(|key| _ = world.call(client, &format!("SET {key} {}", "v".repeat(400_000))));
    (world, client)
}

#[test]
fn a_node_that_has_no_room_for_its_initial_sync_serves_no_empty_database() {
    let (mut world, _) = outgrown_after(Duration::ZERO);
    world.member(3).config.memory_cap_bytes = Some(96 << 20);
    world.restart(3);
    world.run_for(Duration::from_secs(60));
    let reader = world.connect(3);
    world.call(reader, "SELECT carts");
    assert!(world.call(reader, "GET 0").starts_with("-LOADING"));
}

#[test]
fn a_node_takes_no_repair_that_would_exceed_its_cap() {
    let (mut world, client) = outgrown_after(Duration::from_secs(3));
    world.restart_with_cap(3, 96 << 20);
    let size_after_repair = |world: &mut World| {
        world.run_for(Duration::from_secs(12));
        let reader = world.connect(3);
        converse(world, reader, "SELECT carts; DBSIZE")
    };
    assert_eq!(size_after_repair(&mut world), "+OK :0");
    for _ in 0..4 {
        assert!(world.call(client, "SIHAI STATUS").contains("merge_paused"));
        world.run_for(Duration::from_secs(10));
    }
    (10..60).for_each(|key| _ = world.call(client, &format!("DEL {key}")));
    assert_eq!(size_after_repair(&mut world), "+OK :10");
    assert!(!world.call(client, "SIHAI STATUS").contains("merge_paused"));
}

#[test]
fn a_merge_stays_paused_while_no_peer_is_reachable() {
    let (mut world, _) = outgrown_after(Duration::from_secs(3));
    world.restart_with_cap(3, 96 << 20);
    world.run_for(Duration::from_secs(12));
    (1..=2).for_each(|node| world.kill(node));
    world.run_for(Duration::from_secs(30));
    let client = world.connect(3);
    assert!(world.call(client, "SIHAI STATUS").contains("merge_paused"));
}

#[test]
fn a_full_cache_evicts_keys_to_make_room_for_its_repair() {
    let mut world = World::cluster_with(3, Config { memory_cap_bytes: Some(96 << 20), ..config() });
    let client = world.connect(1);
    world.call(client, "DATABASE CREATE carts MODE available");
    world.call(client, "CONFIG SET maxmemory 1gb maxmemory-policy allkeys-lru");
    world.run_for(Duration::from_secs(3));
    world.call(client, "SELECT carts");
    let fill = |world: &mut World, name| {
        for key in 0..20_000 {
            world.send(client, &request(&["SET", &format!("{name}{key}"), &"v".repeat(1_000)]));
            if key % 100 == 99 {
                world.run_for(Duration::from_millis(50));
                assert_eq!(world.take(client), "+OK\r\n".repeat(100));
            }
        }
    };
    fill(&mut world, "old");
    world.kill(3);
    fill(&mut world, "new");
    world.restart(3);
    world.run_for(Duration::from_secs(20));
    let sizes = [1, 3].map(|node| {
        let reader = world.connect(node);
        converse(&mut world, reader, "SELECT carts; EXISTS new19999; DBSIZE")
    });
    assert!(sizes[0] == sizes[1] && sizes[0].starts_with("+OK :1 "), "{sizes:?}");
    assert!(!world.call(client, "SIHAI STATUS").contains("merge_paused"));
}

#[test]
fn a_peer_merges_the_deletion_of_a_large_set_in_little_memory() {
    let (mut world, client) = capped(3);
    world.call(client, "SELECT carts");
    for first in (0..40_000).step_by(2000) {
        let members = String::from_iter((first..first + 2000).map(|number| format!(" {number}")));
        assert_eq!(world.call(client, &format!("SADD set{members}")), ":2000\r\n");
    }
    world.run_for(Duration::from_secs(2));
    let peak = peak_bytes(|| {
        assert_eq!(world.call(client, "DEL set"), ":1\r\n");
        world.run_for(Duration::from_secs(2));
    });
    assert!(peak < 40_000 * 50, "{peak}");
    let peer = world.connect(3);
    assert_eq!(converse(&mut world, peer, "SELECT carts; DBSIZE"), "+OK :0");
}

/// Deletes a large set during a snapshot, and returns the peak of memory until a snapshot is complete.
fn peak_of_deletion_during_snapshot(memory_cap_bytes: Option<u64>) -> usize {
    let small_chunks = Config { log_bytes_max: 100_000, snapshot_chunk_bytes: 1000, ..config() };
    let mut world = World::with(Config { memory_cap_bytes, ..small_chunks });
    let client = world.connect(1);
    world.call(client, "DATABASE CREATE carts MODE available");
    world.run_for(Duration::from_secs(1));
    assert_eq!(converse(&mut world, client, "SELECT carts; SADD kept a b c"), "+OK :3");
    for first in (0..80_000).step_by(2000) {
        let members = String::from_iter((first..first + 2000).map(|number| format!(" {number}")));
        assert_eq!(world.call(client, &format!("SADD set{members}")), ":2000\r\n");
    }
    // The long log makes a snapshot due, which begins at the first tick after the pause.
    world.member(1).paused = true;
    world.run_for(Duration::from_millis(500));
    world.member(1).paused = false;
    let taken = world.status(1).counters.snapshots_taken;
    let peak = peak_bytes(|| {
        world.send(client, &request(&["DEL", "set"]));
        world.until("a snapshot is taken", |world| world.status(1).counters.snapshots_taken > taken);
    });
    assert_eq!(world.take(client), ":1\r\n");
    world.crash(1);
    world.restart(1);
    world.until_ready();
    let reader = world.connect(1);
    assert_eq!(converse(&mut world, reader, "SELECT carts; EXISTS set; SCARD kept"), "+OK :0 :3");
    peak
}

#[test]
fn a_snapshot_is_postponed_if_the_members_that_it_keeps_would_fill_the_cap() {
    let uncapped = peak_of_deletion_during_snapshot(None);
    let _mark = base::marks::expect("snapshot_overflows");
    let capped = peak_of_deletion_during_snapshot(Some(64 << 20));
    assert!(capped < uncapped / 2, "{capped} of {uncapped}");
}

#[test]
fn a_peer_postpones_a_large_delta_whose_copies_would_exceed_its_cap() {
    let (mut world, client) = capped(2);
    let peer = world.connect(2);
    [client, peer].into_iter().for_each(|client| _ = world.call(client, "SELECT carts"));
    world.inject(2, node::Input::ResidentMemory(142 << 20));
    assert_eq!(world.call(client, &format!("SET large {}", "v".repeat(1_500_000))), "+OK\r\n");
    world.run_for(Duration::from_millis(500));
    assert_eq!(world.call(peer, "STRLEN large"), ":0\r\n");
    assert!(world.member(2).logs.iter().any(|(_, line)| line.contains("will be fetched again")));
    world.inject(2, node::Input::ResidentMemory(70 << 20));
    world.run_for(Duration::from_secs(12));
    assert_eq!(world.call(peer, "STRLEN large"), ":1500000\r\n");
}

#[test]
fn a_flush_is_refused_if_the_baselines_of_another_nodes_counters_have_no_room() {
    let mut world = World::cluster_with(2, Config { memory_cap_bytes: Some(32 << 20), ..config() });
    let [owner, other] = [1, 2].map(|node| world.connect(node));
    world.call(owner, "DATABASE CREATE carts MODE available");
    world.run_for(Duration::from_secs(1));
    [owner, other].into_iter().for_each(|client| _ = world.call(client, "SELECT carts"));
    for first in (0..12_000).step_by(500) {
        let script = format!("for i = {first}, {first} + 499 do redis.call('INCR', i) end");
        assert_eq!(world.call_args(owner, &["EVAL", &script, "0"]), "$-1\r\n");
    }
    world.run_for(Duration::from_secs(2));
    assert!(world.call(other, "FLUSHDB").starts_with("-OOM nothing was flushed"));
    let reply = world.call_args(other, &["EVAL", "redis.call('FLUSHDB')", "0"]);
    assert!(reply.starts_with("-OOM nothing was flushed"), "{reply}");
    assert_eq!(world.call(other, "DBSIZE"), ":12000\r\n");
    assert_eq!(world.call(owner, "FLUSHDB"), "+OK\r\n");
}

#[test]
fn the_sketches_that_a_transaction_merges_count_as_its_growth() {
    let (mut world, client) = capped(1);
    let elements = String::from_iter((0..5000).map(|number| format!(" {number}")));
    assert_eq!(converse(&mut world, client, &format!("SELECT carts; PFADD all{elements}")), "+OK :1");
    let merges = String::from_iter((0..1000).map(|number| format!("PFMERGE copy{number} all; ")));
    assert!(converse(&mut world, client, &format!("MULTI; {merges}EXEC")).contains(OOM));
    assert_eq!(world.call(client, "DBSIZE"), ":1\r\n");
}
