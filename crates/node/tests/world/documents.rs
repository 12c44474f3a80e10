//! JSON documents, Bloom filters and idempotent producers, on whole nodes.

use crate::common::{Connection, World, assert_replies};
use base::Duration;

const SECOND: Duration = Duration::from_secs(1);

fn restart(world: &mut World, node: u32) -> Connection {
    world.crash(node);
    world.restart(node);
    world.until_ready();
    world.run_for(SECOND * 3);
    world.connect(node)
}

#[test]
fn a_small_change_of_a_large_document_sends_little_also_across_shards() {
    let mut world = World::cluster(3);
    let client = world.connect(1);
    let [one, other] = [1, 2].map(|node| world.key_led_by(node));
    let members: Vec<String> = (0..10_000).map(|nth| format!(r#""m{nth}":"{}""#, "x".repeat(90))).collect();
    let document = format!(r#"{{"n":0,{}}}"#, members.join(","));
    assert_eq!(world.call_args(client, &["JSON.SET", &one, "$", &document]), "+OK\r\n");
    world.run_for(SECOND);
    for commands in [
        format!("JSON.NUMINCRBY {one} $.n 1"),
        format!("EVAL return(redis.call('JSON.NUMINCRBY',KEYS[1],'$.n',1)) 1 {one}"),
        format!("MULTI; JSON.NUMINCRBY {one} $.n 1; BF.ADD {other} item; EXEC"),
    ] {
        let before = world.peer_bytes;
        commands.split("; ").for_each(|command| _ = world.call(client, command));
        assert!(world.peer_bytes - before < 10_000, "{commands}: {}", world.peer_bytes - before);
    }
    assert_replies(&mut world, client, &[(&format!("JSON.GET {one} $.n"), "$3\r\n[3]")]);
}

#[test]
fn writes_across_shards_are_atomic() {
    let mut world = World::cluster(3);
    let client = world.connect(3);
    let [one, other] = [1, 2].map(|node| world.key_led_by(node));
    let script = "EVAL redis.call('JSON.ARRAPPEND',KEYS[1],'$',2)return(redis.call('JSON.GET',KEYS[2]))";
    assert_replies(
        &mut world,
        client,
        &[
            (&format!("JSON.MSET {one} $ [] {other} $.a 1"), "-ERR new objects must be created at the root"),
            (&format!("EXISTS {one}"), ":0"),
            (&format!("JSON.MSET {one} $ [1] {other} $ 7"), "+OK"),
            (&format!("{script} 2 {one} {other}"), "$1\r\n7"),
            (&format!("JSON.MGET {one} {other} none ."), "*3\r\n$5\r\n[1,2]\r\n$1\r\n7\r\n$-1"),
            (&format!("RENAME {one} {other}"), "+OK"),
            (&format!("JSON.GET {other}"), "$5\r\n[1,2]"),
            (&format!("BF.ADD {one} item"), ":1"),
            (&format!("COPY {one} {other} REPLACE"), ":1"),
            (&format!("BF.MEXISTS {other} item else"), "*2\r\n:1\r\n:0"),
        ],
    );
}

#[test]
fn the_log_and_a_snapshot_keep_them() {
    let mut world = World::single();
    let mut client = world.connect(1);
    for command in [
        r#"JSON.SET d $ {"z":[1.0],"a":null}"#,
        "JSON.ARRAPPEND d $.z 2",
        "BF.INSERT f CAPACITY 1 ITEMS a b c",
        "XADD s 1 f v",
        "XGROUP CREATE s g 0",
        "XNACK s g FAIL IDS 1 1 FORCE",
    ] {
        assert!(!world.call(client, command).starts_with('-'), "{command}");
    }
    let reads = ["XADD s IDMP p m * f v", "JSON.GET d", "DUMP f", "XPENDING s g - + 1", "XLEN s"];
    let before = reads.map(|command| world.call(client, command));
    for first in ["PING", "SAVE"] {
        assert!(world.call(client, first).starts_with('+'));
        client = restart(&mut world, 1);
        assert_eq!(reads.map(|command| world.call(client, command)), before, "after {first}");
    }
}

#[test]
fn full_filters_scale_or_refuse() {
    let mut world = World::single();
    let client = world.connect(1);
    assert_replies(
        &mut world,
        client,
        &[
            ("BF.RESERVE f 0.001 2 NONSCALING", "+OK"),
            ("BF.RESERVE f 0.001 2", "-ERR item exists"),
            ("BF.MADD f a a b c d", "*4\r\n:1\r\n:0\r\n:1\r\n-ERR non scaling filter is full"),
            ("BF.INSERT g NOCREATE ITEMS a", "-ERR not found"),
            ("BF.INSERT g CAPACITY 2 EXPANSION 3 ITEMS a b c", "*3\r\n:1\r\n:1\r\n:1"),
            ("BF.INFO g CAPACITY", "*1\r\n:8"),
            ("BF.CARD g", ":3"),
        ],
    );
    assert!(world.call(client, "BF.RESERVE huge 1e-9 1000000000").contains("bloom-bytes-max"));
}

#[test]
fn available_databases_refuse_them() {
    let mut world = World::single();
    let client = world.connect(1);
    assert_replies(
        &mut world,
        client,
        &[("DATABASE CREATE carts MODE available", ":16"), ("SELECT 16", "+OK")],
    );
    for command in ["JSON.SET d $ 1", "BF.ADD f a"] {
        let reply = world.call(client, command);
        assert!(reply.starts_with('-') && reply.contains("partitioned nodes"), "{command}: {reply}");
    }
}
