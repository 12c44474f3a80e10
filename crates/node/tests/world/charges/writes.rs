//! Under a memory cap, a logged write that exceeds its grant gets OOM on every replica and has no effect. One
//! that only has to wait for others is repeated.

use crate::common::{Connection, World, config, converse, pipeline, receive, request};
use base::{Duration, OrdMap};
use node::Config;

/// Under this cap, one request may use about 1 MiB of work.
const CAP_BYTES: u64 = 16 << 20;
const OOM: &str = "OOM the request needs at least";
const ELEMENT_BYTES: usize = 50_000;

fn capped(nodes: u64, shards: u32) -> World {
    World::cluster_with(nodes, Config { memory_cap_bytes: Some(CAP_BYTES), shards, ..config() })
}

fn push_elements(world: &mut World, client: Connection, count: usize) {
    for number in 1..=count {
        let reply = world.call(client, &format!("RPUSH list {}", "v".repeat(ELEMENT_BYTES)));
        assert_eq!(reply, format!(":{number}\r\n"));
    }
}

#[test]
fn a_write_beyond_its_grant_is_refused_through_every_node() {
    let mut world = capped(4, 1);
    let writer = world.connect(1);
    push_elements(&mut world, writer, 30);
    for node in 1..=4 {
        let client = world.connect(node);
        for line in
            ["LPOP list 30", "BLMPOP 0 1 list LEFT COUNT 30", "BF.RESERVE new 0.001 3000000", "COPY list new"]
        {
            let reply = world.call(client, line);
            assert!(reply[1..].starts_with(OOM), "{line} through node {node}: {reply:.200}");
        }
        assert_eq!(converse(&mut world, client, "LLEN list; EXISTS new"), ":30 :0");
    }
    assert!(world.call(writer, "LPOP list 2").starts_with("*2\r\n"));
}

#[test]
fn a_transaction_that_overdraws_is_undone_on_all_its_shards() {
    let layouts = [(1, 1), (1, 4), (3, 1), (3, 4)];
    // With LLEN, the part that overdraws has no write of its own.
    for ((nodes, shards), first) in layouts.into_iter().flat_map(|it| [(it, "LPOP"), (it, "LLEN")]) {
        let mut world = capped(nodes, shards);
        let client = world.connect(1);
        push_elements(&mut world, client, 30);
        world.call(client, "SET a old");
        let replies = converse(
            &mut world,
            client,
            &format!("MULTI; SET a new; SET b new; {first} list; LRANGE list 0 -1; EXEC"),
        );
        assert!(
            replies.contains(&format!("-EXECABORT Transaction discarded because of: {OOM}")),
            "{replies:.300}"
        );
        world.crash(1);
        world.restart(1);
        world.until_ready();
        let client = world.connect(1);
        assert_eq!(converse(&mut world, client, "GET a; EXISTS b; LLEN list"), "$3 old :0 :30");
    }
}

#[test]
fn only_the_command_that_is_too_large_fails_in_a_pipeline() {
    for (nodes, shards) in [(1, 1), (3, 1), (3, 4)] {
        let mut world = capped(nodes, shards);
        let client = world.connect(1);
        let text = "v".repeat(8_000);
        let line = format!("MSET {{t}}a {text} {{t}}b {text}; INCR n; LCS {{t}}a {{t}}b; INCR n");
        world.send(client, &pipeline(&line));
        let replies = receive(&mut world, client);
        let lines = Vec::from_iter(replies.lines().map(|line| line.split(' ').next().unwrap_or_default()));
        assert_eq!(lines, ["+OK", ":1", "-OOM", ":2"], "{nodes} nodes, {shards} shards");
    }
}

#[test]
fn padding_that_is_too_large_fails_alone_and_evicts_nothing() {
    for nodes in [1, 3] {
        let mut world = capped(nodes, 1);
        let client = world.connect(1);
        world.call(client, "CONFIG SET maxmemory 1mb maxmemory-policy allkeys-lru");
        world.run_for(Duration::from_secs(1));
        world.send(client, &pipeline("SET a 1; SETRANGE large 300000000 v; SET b 1"));
        let replies = receive(&mut world, client);
        let lines = Vec::from_iter(replies.lines().map(|line| line.split(' ').next().unwrap_or_default()));
        assert_eq!(lines, ["+OK", "-OOM", "+OK"], "{nodes} nodes");
        assert!(world.call(client, "SETBIT large 4000000000 1")[1..].starts_with(OOM));
        assert_eq!(world.call(client, "DBSIZE"), ":2\r\n");
    }
}

#[test]
fn writes_whose_replies_only_fit_one_after_the_other_are_all_served() {
    for shards in [1, 4] {
        let mut world = capped(4, shards);
        let writer = world.connect(1);
        world.call(writer, &format!("SET key {}", "v".repeat(4 * ELEMENT_BYTES)));
        let clients = Vec::from_iter((0..12).map(|number| world.connect(number % 4 + 1)));
        for client in &clients {
            world.send(*client, &pipeline(&["BITFIELD key GET u8 0; SORT_RO none; GETEX key"; 3].join("; ")));
        }
        world.run_for(Duration::from_secs(3));
        for client in clients {
            let replies = world.take(client);
            assert_eq!(replies.matches("$200000\r\n").count(), 3, "{:.200}", replies.replace('v', ""));
        }
    }
}

#[test]
fn pops_that_wait_for_memory_keep_their_order_and_lose_nothing() {
    let mut world = capped(3, 1);
    let client = world.connect(2);
    for number in 0..30 {
        world.call(client, &format!("RPUSH list {number:02}{}", "v".repeat(ELEMENT_BYTES)));
    }
    world.send(client, &request(&["LPOP", "list", "5"]).repeat(6));
    world.run_for(Duration::from_secs(1));
    let replies = world.take(client);
    let numbers =
        replies.lines().filter(|line| line.ends_with('v')).map(|line| line[..2].parse().expect("a number"));
    assert_eq!(Vec::<usize>::from_iter(numbers), Vec::from_iter(0..30));
}

#[test]
fn several_large_parts_of_one_transaction_get_their_memory_together() {
    let mut world = capped(1, 8);
    let client = world.connect(1);
    let mut keys = OrdMap::new();
    (0..100)
        .for_each(|number| _ = keys.insert(world.shard_of(&format!("k{number}")).0, format!("k{number}")));
    let keys = Vec::from_iter(keys.into_values().take(3));
    for key in &keys {
        assert_eq!(world.call(client, &format!("RPUSH {key} {}", "v".repeat(2 * ELEMENT_BYTES))), ":1\r\n");
    }
    let pops = String::from_iter(keys.iter().map(|key| format!("LPOP {key}; ")));
    world.send(client, &pipeline(&format!("MULTI; {pops}EXEC")));
    world.run_for(Duration::from_secs(5));
    let replies = world.take(client).replace('v', "");
    assert_eq!(replies.matches("$100000\r\n").count(), 3, "{replies}");
}

#[test]
fn a_leader_without_a_cap_grants_only_what_its_capped_replica_has() {
    let mut world = World::cluster_with(3, Config { shards: 1, ..config() });
    let leader = world.leader_of("new");
    let follower = leader % 3 + 1;
    world.restart_with_cap(follower, CAP_BYTES);
    let client = world.connect(leader);
    assert!(world.call(client, "BF.RESERVE new 0.001 3000000")[1..].starts_with(OOM));
}

#[test]
fn scripts_whose_writes_are_too_large_are_refused() {
    let mut world = capped(3, 1);
    let client = world.connect(1);
    let script = "for n = 1, 20 do redis.call('HSET', KEYS[1], n, ARGV[1]) end";
    let reply = world.call_args(client, &["EVAL", script, "1", "hash", &"v".repeat(ELEMENT_BYTES)]);
    assert!(reply[1..].starts_with(OOM), "{reply}");
    assert_eq!(world.call(client, "EXISTS hash"), ":0\r\n");
}

#[test]
fn scripts_that_delete_first_may_exceed_the_limit_only_by_the_share_for_work() {
    for shards in [1, 4] {
        let mut world = capped(3, shards);
        let (client, value) = (world.connect(1), "v".repeat(10_000));
        let script = "redis.call('DEL',KEYS[1])redis.call('SET',KEYS[2],ARGV[1])";
        let mut call = |number| world.call(client, &format!("EVAL {script} 2 old-{number} {number} {value}"));
        let refused =
            (0..1000).find(|number| call(*number).starts_with("-OOM")).expect("a script is refused");
        let limit = world.status(1).memory_limit_bytes.expect("there is a cap");
        assert!((limit..limit / 10 * 14).contains(&(refused * 10_000)), "{refused} scripts, {limit} bytes");
        assert_eq!(world.call(client, &format!("EXISTS {refused}")), ":0\r\n");
        assert_eq!(world.call(client, "EVAL return(redis.call('DEL',KEYS[1])) 1 0"), ":1\r\n");
    }
}

#[test]
fn messages_to_a_client_do_not_end_its_wait_for_memory() {
    let mut world = World::cluster_with(3, Config { starves_entries: true, ..config() });
    let (client, publisher) = (world.connect(2), world.connect(2));
    converse(&mut world, client, "HELLO 3; CLIENT TRACKING ON; SUBSCRIBE news");
    let mut received = String::new();
    for number in 1..=100 {
        world.send(client, &request(&["JSON.SET", "key", "$", "1"]));
        while received.matches("+OK").count() < number {
            world.send(publisher, &request(&["PUBLISH", "news", "text"]));
            world.run_for(Duration::from_millis(1));
            received += &world.take(client);
            assert!(!received.contains("-OOM"), "write {number}");
        }
    }
}

#[test]
fn an_empty_sort_without_memory_for_its_reply_is_repeated() {
    let mut world = World::cluster_with(3, Config { starves_entries: true, ..config() });
    let client = world.connect(2);
    for _ in 0..30 {
        assert_eq!(converse(&mut world, client, "SORT missing; MULTI; SORT missing; EXEC"), "*0 +OK *1 *0");
    }
}

#[test]
fn a_write_that_has_waited_too_long_for_memory_gets_oom() {
    let request_timeout = Duration::from_millis(200);
    let mut world = World::cluster_with(3, Config { starves_entries: true, request_timeout, ..config() });
    let leader = world.leader_of("key");
    let client = world.connect(leader);
    let mut codes = base::OrdSet::new();
    for _ in 0..20 {
        (1..=3).for_each(|node| world.member(node).disk_hangs = true);
        world.send(client, &request(&["JSON.SET", "key", "$", "1"]));
        world.run_for(Duration::from_millis(170));
        (1..=3).for_each(|node| world.resume_disk(node));
        world.run_for(Duration::from_millis(100));
        let reply = world.take(client);
        assert!(
            reply.strip_prefix('-').is_none_or(|error| resp::ErrorKind::of(error).is_retryable()),
            "{reply}"
        );
        codes.insert(reply[..3].to_string());
    }
    assert_eq!(Vec::from_iter(codes), ["+OK", "-OO"]);
}

#[test]
fn the_replies_of_all_parts_of_a_request_share_one_allowance() {
    let keys = Vec::from_iter((0..32).map(|number| format!("key{number}")));
    let gets = String::from_iter(keys.iter().map(|key| format!("GET {key}; ")));
    let counts = String::from_iter(keys.iter().map(|key| format!("INCR {{{key}}}count; ")));
    let lines = [
        format!("MGET {}", keys.join(" ")),
        format!("MULTI; {gets}EXEC"),
        format!("MULTI; {counts}{gets}EXEC"),
    ];
    for (nodes, placement) in [(1, "primary"), (3, "primary"), (4, "spread")] {
        let mut world = capped(nodes, 8);
        let writer = world.connect(1);
        assert_eq!(world.call(writer, &format!("CONFIG SET leader-placement {placement}")), "+OK\r\n");
        for key in &keys {
            assert_eq!(world.call(writer, &format!("SET {key} {}", "v".repeat(ELEMENT_BYTES))), "+OK\r\n");
        }
        world.run_for(Duration::from_secs(20));
        for (node, line) in (1..=nodes as u32).flat_map(|node| lines.iter().map(move |line| (node, line))) {
            let client = world.connect(node);
            world.send(client, &pipeline(line));
            world.run_for(Duration::from_secs(6));
            let replies = world.take(client);
            let is_refused = replies.contains("OOM ") && replies.len() < ELEMENT_BYTES;
            assert!(is_refused, "{line:.30} through node {node} of {nodes}: {} bytes", replies.len());
            // Each of these reads fits alone.
            world.send(client, &pipeline(gets.trim_end_matches("; ")));
            world.run_for(Duration::from_secs(1));
            assert_eq!(world.take(client).matches("$50000\r\n").count(), keys.len());
        }
        assert_eq!(world.call(writer, "DBSIZE"), ":32\r\n");
    }
}

#[test]
fn a_document_grows_only_to_the_size_of_one_request() {
    for (nodes, shards) in [(1, 1), (3, 4)] {
        let mut world = capped(nodes, shards);
        let client = world.connect(1);
        world.call(client, "JSON.SET document $ []");
        let append = format!("JSON.ARRAPPEND document . \"{}\"", "v".repeat(ELEMENT_BYTES));
        let served = (0..30).take_while(|_| world.call(client, &append).starts_with(':')).count();
        assert!((8..=14).contains(&served), "{served}");
        let script = format!("EVAL return(redis.call(unpack(ARGV))) 0 {append}");
        assert!(world.call(client, &append)[1..].starts_with(OOM));
        let scripted = (0..30).take_while(|_| world.call(client, &script).starts_with(':')).count();
        assert!(served + scripted <= 14, "{scripted}");
        let shrunk = converse(&mut world, client, "JSON.ARRTRIM document . 0 1; JSON.ARRLEN document");
        assert_eq!(shrunk, ":2 :2");
        assert_eq!(world.call(client, &append), ":3\r\n");
    }
}

#[test]
fn a_pipeline_whose_shards_cannot_get_their_memory_together_is_divided() {
    let mut world = capped(3, 8);
    let client = world.connect(2);
    let keys = Vec::from_iter((0..40).map(|number| format!("key{number}")));
    keys.iter().for_each(|key| _ = world.call(client, &format!("SET {key} {}", "v".repeat(ELEMENT_BYTES))));
    world.send(client, &pipeline(&Vec::from_iter(keys.iter().map(|key| format!("GETEX {key}"))).join("; ")));
    world.run_for(Duration::from_secs(2));
    assert_eq!(world.take(client).matches("$50000\r\n").count(), keys.len());
}

#[test]
fn pipelined_reads_that_overdraw_together_on_one_shard_are_divided() {
    let mut world = capped(4, 2);
    let writer = world.connect(1);
    world.call(writer, &format!("SET key {}", "v".repeat(4 * ELEMENT_BYTES)));
    let _mark = base::marks::expect("reads_overdraw_together");
    for node in 1..=4 {
        let reader = world.connect(node);
        // The first half of this pipeline has only one shard.
        world.send(reader, &pipeline(&format!("{}; GET a; GET b", ["GET key"; 16].join("; "))));
        world.run_for(Duration::from_secs(1));
        assert_eq!(world.take(reader).matches("$200000\r\n").count(), 16);
    }
}
