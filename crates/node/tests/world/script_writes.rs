//! A script logs little for a large value, and has the effect of its plain commands on every replica.

use crate::common::{World, config, converse};
use base::Duration;
use node::Config;

fn written_bytes(world: &World) -> u64 {
    world.members.values().map(|member| member.disk.written_bytes()).sum()
}

/// A script that calls each of `commands`, and returns their replies.
fn script_of(commands: &str) -> String {
    let calls = commands.split("; ").map(|command| format!("redis.call('{}')", command.replace(' ', "','")));
    format!("return {{{}}}", Vec::from_iter(calls).join(","))
}

/// A cluster with large bitmaps, sets and sorted sets on one shard.
fn filled(nodes: u64) -> World {
    let mut world = World::cluster_with(nodes, Config { shards: 4, ..config() });
    let client = world.connect(1);
    let members = |from: u32, form: fn(u32) -> String| String::from_iter((from..from + 3000).map(form));
    let (plain, scored) = (|n| format!(" member{n}"), |n| format!(" {n}.5 member{n}"));
    world.call(client, "SETRANGE {k}bits 300000 end");
    for (key, from) in [("one", 0), ("two", 1000)] {
        assert_eq!(world.call(client, &format!("SADD {{k}}{key}{}", members(from, plain))), ":3000\r\n");
        assert_eq!(world.call(client, &format!("ZADD {{k}}z{key}{}", members(from, scored))), ":3000\r\n");
    }
    world.run_for(Duration::from_millis(500));
    world
}

#[test]
fn script_logs_only_the_changed_part_of_a_dense_sketch() {
    let mut world = World::single();
    let client = world.connect(1);
    assert_eq!(converse(&mut world, client, "PFADD x; PFDEBUG TODENSE x; COPY x y"), ":1 :1 :1");
    let before = written_bytes(&world);
    assert_eq!(converse(&mut world, client, "EVAL return(redis.call('PFADD','x','ann','bob')) 0"), ":1");
    assert!(written_bytes(&world) - before < 6000, "{}", written_bytes(&world) - before);
    assert_eq!(converse(&mut world, client, "PFADD y ann bob"), ":1");
    assert_eq!(world.call(client, "DIGEST x"), world.call(client, "DIGEST y"));
}

#[test]
fn script_logs_the_command_that_computes_a_large_value() {
    let mut world = filled(1);
    let client = world.connect(1);
    for command in [
        "BITOP NOT {k}result {k}bits",
        "SUNIONSTORE {k}result {k}one {k}two",
        "ZINTERSTORE {k}result 2 {k}zone {k}ztwo WEIGHTS 2 3",
    ] {
        let before = written_bytes(&world);
        assert!(world.call_args(client, &["EVAL", &script_of(command), "0"]).starts_with("*1\r\n:"));
        assert!(written_bytes(&world) - before < 6000, "{command}: {}", written_bytes(&world) - before);
    }
}

#[test]
fn replayed_commands_keep_their_place_among_a_scripts_writes() {
    let _mark = base::marks::expect("script_command_replayed");
    let reads =
        "DIGEST {k}x; DIGEST {k}y; DIGEST {k}bits; SCARD {k}s; SCARD {k}one; TTL {k}s; GET other; DBSIZE";
    for commands in [
        "BITOP NOT {k}x {k}bits; BITOP XOR {k}y {k}x {k}bits; SETRANGE {k}x 5 new; DEL {k}bits; SET other 1",
        "SETRANGE {k}bits 5 new; BITOP NOT {k}x {k}bits; BITOP NOT {k}bits {k}bits",
        "SUNIONSTORE {k}s {k}one {k}two; SREM {k}s member5; SDIFFSTORE {k}one {k}s {k}two",
        "SUNIONSTORE {k}s {k}two; SMOVE {k}one {k}s member5; SISMEMBER {k}s member2000",
        "BITOP NOT {k}x {k}bits; FLUSHDB; SET {k}y 1",
        "BITOP NOT other {k}bits; COPY other {k}x; DEL other",
    ] {
        let mut plain = filled(1);
        let client = plain.connect(1);
        let expected = converse(&mut plain, client, &format!("{commands}; {reads}"));
        // One of four nodes has no replica of the keys' shard.
        for (nodes, node) in [(1, 1), (4, 1), (4, 2), (4, 3), (4, 4)] {
            let mut world = filled(nodes);
            let client = world.connect(node);
            let replies = world.call_args(client, &["EVAL", &script_of(commands), "0"]).replace("\r\n", " ");
            let (_, replies) = replies.split_once(' ').expect("the reply is an array");
            let all = format!("{replies}{}", converse(&mut world, client, reads));
            assert_eq!(all, expected, "{commands} at node {node} of {nodes}");
        }
    }
}
