//! `FCALL_RO ... ALLSHARDS`: a function runs on every shard, and a second one merges the results.

use crate::common::{Connection, World};
use base::{Duration, NodeId};

fn load(world: &mut World, client: Connection, library: &str) {
    let reply = world.call_args(client, &["FUNCTION", "LOAD", "REPLACE", library]);
    assert!(reply.starts_with('$'), "{reply}");
}

/// A library with a map function `a`, a reduce function `b` and a writing function `w`.
fn library(first: &str, second: &str) -> String {
    format!(
        "#!lua name=own\nlocal function a(keys, arguments) {first} end local function b(answers, arguments) {second} end\n\
         redis.register_function{{function_name='a', callback=a, flags={{'no-writes'}}}}\n\
         redis.register_function{{function_name='b', callback=b, flags={{'no-writes'}}}}\n\
         redis.register_function('w', function() end)"
    )
}

const UNDECLARED_KEYS: &str = "ERR a function at all shards may only read the keys that it is given, and the merge function may read none";

#[test]
fn documented_word_count_example_works() {
    let mut world = World::cluster(3);
    let client = world.connect(2);
    load(&mut world, client, include_str!("../../../../examples/word_count.lua"));
    for (key, text) in [("one", "to be or not to be"), ("two", "let it be")] {
        assert_eq!(world.call_args(client, &["SET", key, text]), "+OK\r\n");
    }
    let reply = world.call(client, "FCALL_RO count_words ALLSHARDS top_words 2");
    assert_eq!(reply, "*2\r\n$4\r\nbe 3\r\n$4\r\nto 2\r\n");
}

#[test]
fn every_key_is_seen_once_over_many_pages_and_shards() {
    let mut world = World::cluster(3);
    let client = world.connect(1);
    let library = library(
        "local seen = 0 for _, key in ipairs(keys) do seen = seen + redis.call('STRLEN', key) end \
         return {#keys, seen}",
        "local keys, seen = 0, 0 for _, answer in ipairs(answers) do keys = keys + answer[1] seen = seen + answer[2] end \
         return {#answers, keys, seen, arguments[1]}",
    );
    load(&mut world, client, &library);
    let mut args = vec!["MSET".to_string()];
    args.extend((0..9000).flat_map(|number| [format!("key:{number}"), "xy".to_string()]));
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    assert_eq!(world.call_args(client, &args), "+OK\r\n");
    let reply = world.call(client, "FCALL_RO a ALLSHARDS b argument");
    let numbers: Vec<&str> = reply.lines().collect();
    assert_eq!(numbers[2..], [":9000", ":18000", "$8", "argument"], "{reply}");
    assert!(numbers[1][1..].parse::<u32>().expect("a number") > 4, "more pages than shards: {reply}");
    assert_eq!(world.call(client, "SELECT 1"), "+OK\r\n");
    assert_eq!(world.call(client, "FCALL_RO a ALLSHARDS b x"), "*4\r\n:4\r\n:0\r\n:0\r\n$1\r\nx\r\n");
}

#[test]
fn invalid_allshards_calls_are_rejected_with_a_reason() {
    let mut world = World::cluster(3);
    let client = world.connect(1);
    assert_eq!(world.call(client, "SET k v"), "+OK\r\n");
    load(
        &mut world,
        client,
        &library("return redis.call('GET', arguments[1])", "return redis.call('GET', 'k')"),
    );
    for (command, error) in [
        ("FCALL_RO a ALLSHARDS", "ERR name a second function"),
        ("FCALL a ALLSHARDS b", "ERR ALLSHARDS takes FCALL_RO"),
        ("FCALL_RO a ALLSHARDS missing", "ERR Function not found"),
        ("FCALL_RO w ALLSHARDS b", "ERR Can not execute a script with write flag"),
        ("FCALL_RO a ALLSHARDS b other", UNDECLARED_KEYS),
        ("FCALL_RO a ALLSHARDS b", "ERR "),
    ] {
        let reply = world.call(client, command);
        assert!(reply.strip_prefix('-').is_some_and(|text| text.starts_with(error)), "{command}: {reply}");
    }
    load(&mut world, client, &library("return 1", "return redis.call('GET', 'k')"));
    assert_eq!(world.call(client, "FCALL_RO a ALLSHARDS b"), format!("-{UNDECLARED_KEYS}\r\n"));
    load(
        &mut world,
        client,
        &library("local all = {} while true do all[#all + 1] = string.rep('x', 1e7) .. #all end", "return 1"),
    );
    let boundless = world.call(client, "FCALL_RO a ALLSHARDS b");
    assert!(boundless.starts_with("-ERR the script was ended"), "{boundless}");
    assert_eq!(world.call(client, "MULTI"), "+OK\r\n");
    assert_eq!(world.call(client, "FCALL_RO a ALLSHARDS b"), "+QUEUED\r\n");
    let aborted = world.call(client, "EXEC");
    assert!(aborted.starts_with("-EXECABORT ") && aborted.contains("ALLSHARDS"), "{aborted}");
    assert_eq!(world.call(client, "ACL SETUSER reader on >x ~* +fcall_ro +get"), "+OK\r\n");
    let other = world.connect(1);
    assert_eq!(world.call(other, "AUTH reader x"), "+OK\r\n");
    let denied = world.call(other, "FCALL_RO a ALLSHARDS b");
    assert!(denied.starts_with("-NOPERM "), "{denied}");
}

#[test]
fn leader_failure_only_delays_the_result() {
    let mut world = World::cluster(3);
    let client = world.connect(1);
    load(
        &mut world,
        client,
        &library("return #keys", "local sum = 0 for _, n in ipairs(answers) do sum = sum + n end return sum"),
    );
    for number in 0..20 {
        assert_eq!(world.call(client, &format!("SET key:{number} v")), "+OK\r\n");
    }
    world.until("every node leads something", |world| {
        world.status(1).groups[1..].iter().any(|group| group.leader == Some(NodeId(3)))
    });
    // The request queues up at the stalled node and is lost in its crash.
    world.member(3).paused = true;
    world.send(client, &crate::common::request(&["FCALL_RO", "a", "ALLSHARDS", "b"]));
    world.run_for(Duration::from_millis(1));
    assert_eq!(world.take(client), "");
    world.crash(3);
    world.until("the others lead", |world| {
        !world
            .node(1)
            .status(world.now)
            .groups
            .iter()
            .any(|group| group.leader.is_none_or(|node| node == NodeId(3)))
    });
    world.run_for(Duration::from_secs(1));
    assert_eq!(world.take(client), ":20\r\n");
}
