//! A script's read-only commands run directly on a local replica, and see what they would see on a copy.

use crate::common::{World, config, converse, request};
use base::Duration;
use node::Config;

const CALL: &str = "EVAL return·redis.call(unpack(ARGV)) 0";

#[test]
fn read_in_place_has_the_reply_of_the_plain_command() {
    let mut world = World::single();
    let client = world.connect(1);
    converse(
        &mut world,
        client,
        "SET {k}s text EX 100; HSET {k}h a 1 b 2; RPUSH {k}l a b c; ZADD {k}z 1 a 2 b",
    );
    let reads =
        ["GET {k}s", "PEXPIRETIME {k}s", "MGET {k}s {k}h {k}none", "HGETALL {k}h", "LRANGE {k}l 1 -1"];
    for read in reads.into_iter().chain(["ZRANGE {k}z 0 -1 WITHSCORES", "EXISTS {k}none", "TYPE {k}l"]) {
        let _in_place = base::marks::expect("script_reads_in_place");
        let plain = converse(&mut world, client, read);
        assert_eq!(converse(&mut world, client, &format!("{CALL} {read}")), plain, "{read}");
    }
}

#[test]
fn script_gets_no_revision_whether_or_not_its_key_is_loaded() {
    let mut world = World::single();
    let client = world.connect(1);
    world.call(client, "SET k 1");
    let reply = converse(&mut world, client, &format!("{CALL} OBJECT REVISION k"));
    assert!(reply.starts_with("-ERR the revision isn't known"), "{reply}");
}

#[test]
fn script_sees_its_own_changes_of_keys_that_it_has_read_in_place() {
    let cases = [
        ("call('GET', 'old') call('APPEND', 'old', '2') return call('GET', 'old')", "$2\r\n12\r\n"),
        ("call('GET', 'old') call('DEL', 'old') return call('EXISTS', 'old')", ":0\r\n"),
        ("call('GET', 'new') call('SET', 'new', 1) return call('EXISTS', 'old', 'new')", ":2\r\n"),
        ("call('GET', 'old') call('FLUSHDB') return call('EXISTS', 'old')", ":0\r\n"),
        ("call('GET', 'old') call('GET', 'new') return call('DBSIZE')", ":1\r\n"),
        ("call('GET', 'old') return call('KEYS', '*')[1]", "$3\r\nold\r\n"),
    ];
    for (script, reply) in cases {
        let _in_place = base::marks::expect("script_reads_in_place");
        let mut world = World::single();
        let client = world.connect(1);
        world.call(client, "SET old 1");
        let script = format!("local call = redis.call {script}");
        assert_eq!(world.call_args(client, &["EVAL", &script, "0"]), reply, "{script}");
    }
}

#[test]
fn stale_value_that_was_read_in_place_is_never_returned() {
    let _in_place = base::marks::expect("script_reads_in_place");
    let mut world = World::cluster_with(3, Config { shards: 1, ..config() });
    world.run_for(Duration::from_secs(5));
    let leader = world.leader_of("x");
    let (reader, writer) = (world.connect(leader), world.connect(leader % 3 + 1));
    assert_eq!(world.call(reader, "SET x old"), "+OK\r\n");
    world.isolate(leader);
    world.send(reader, &request(&["EVAL", "return redis.call('GET', 'x')", "0"]));
    assert_eq!(world.call(writer, "SET x new"), "+OK\r\n");
    assert_eq!(world.take(reader), "");
    world.heal();
    world.run_for(Duration::from_secs(2));
    assert_eq!(world.take(reader), "$3\r\nnew\r\n");
}
