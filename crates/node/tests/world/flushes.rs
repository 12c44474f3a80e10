//! FLUSHDB and FLUSHALL in scripts, and their indexes when a client or a gateway fails.

use crate::common::{Connection, World, assert_replies, config, converse, pipeline, receive_line};
use base::Duration;
use node::{Config, Input};

const CREATE: &str = "FT.CREATE docs SCHEMA n NUMERIC";

/// The forms in which a client can flush.
const FLUSHES: [&str; 6] = [
    "FLUSHDB",
    "FLUSHALL",
    "MULTI; FLUSHDB; EXEC",
    "EVAL return·redis.call('flushdb') 0",
    "HLEN a; EVAL return·redis.call('flushall') 0; HLEN b",
    "MULTI; EVAL return·redis.call('flushdb') 0; UNWATCH; EXEC",
];

/// Worlds of these numbers of nodes and shards.
fn worlds(sizes: &[(u64, u32)]) -> impl Iterator<Item = World> {
    sizes.iter().map(|&(nodes, shards)| match nodes {
        1 => World::with(Config { shards, ..config() }),
        _ => World::cluster_with(nodes, Config { shards, ..config() }),
    })
}

/// Runs a script, and returns its reply as one line.
fn eval(world: &mut World, client: Connection, script: &str) -> String {
    let script = format!("local call = redis.call; {script}");
    world.call_args(client, &["EVAL", &script, "0"]).trim_end().replace("\r\n", " ")
}

/// Gives database 0 four keys and, unless it still has that, an index.
fn fill(world: &mut World, client: Connection) {
    world.call(client, CREATE);
    let replies = converse(world, client, "HSET a n 1; HSET b n 2; HSET c n 3; HSET d n 4; DBSIZE; FT._LIST");
    assert!(replies.ends_with(":4 *1 $4 docs"), "{replies}");
}

/// Whether a flush has taken effect. It must have deleted the keys and the index, or neither.
#[track_caller]
fn has_flushed(world: &mut World, client: Connection, case: &str) -> bool {
    let state = [world.call(client, "DBSIZE"), world.call(client, "FT._LIST")].concat();
    let is_flushed = state == ":0\r\n*0\r\n";
    assert!(is_flushed || state == ":4\r\n*1\r\n$4\r\ndocs\r\n", "{case}: {state:?}");
    is_flushed
}

#[test]
fn a_flush_drops_the_indexes_before_its_reply() {
    for mut world in worlds(&[(1, 1), (3, 4)]) {
        let client = world.connect(1);
        for flush in FLUSHES {
            fill(&mut world, client);
            let replies = converse(&mut world, client, &format!("{flush}; FT._LIST; DBSIZE; {CREATE}"));
            assert!(replies.ends_with("*0 :0 +OK") && !replies.contains("ERR"), "{flush}: {replies}");
        }
        world.run_for(Duration::from_secs(5));
        assert_eq!(converse(&mut world, client, "FT._LIST"), "*1 $4 docs", "a later index stays");
    }
}

#[test]
fn a_flush_is_whole_or_absent_whenever_its_client_disconnects() {
    for mut world in worlds(&[(1, 1), (3, 1), (3, 4)]) {
        let observer = world.connect(1);
        for flush in FLUSHES.into_iter().chain(["FT.DROPINDEX docs DD"]) {
            for rounds in 0.. {
                fill(&mut world, observer);
                let client = world.connect(1);
                world.send(client, &pipeline(flush));
                let is_last = !(0..rounds).all(|_| world.round());
                world.inject(1, Input::Closed { client: client.id() });
                world.run_for(Duration::from_millis(100));
                let is_flushed = has_flushed(&mut world, observer, &format!("{flush} after {rounds} rounds"));
                if is_last {
                    assert!(is_flushed, "{flush}");
                    break;
                }
            }
        }
    }
}

#[test]
fn a_flush_is_whole_or_absent_whenever_its_gateway_crashes() {
    for (nodes, shards) in [(1, 1), (3, 1), (3, 4)] {
        for flush in [FLUSHES[0], FLUSHES[2], FLUSHES[4]] {
            let mut world = worlds(&[(nodes, shards)]).next().unwrap();
            for rounds in 0.. {
                let client = world.connect(1);
                fill(&mut world, client);
                world.send(client, &pipeline(flush));
                (0..rounds).for_each(|_| _ = world.round());
                let is_last = !world.round();
                world.kill(1);
                // The other nodes must finish the flush by themselves.
                let survivor = nodes.min(2) as u32;
                if survivor == 1 {
                    world.restart(1);
                }
                world.run_for(Duration::from_secs(8));
                let observer = world.connect(survivor);
                let is_flushed = has_flushed(&mut world, observer, &format!("{flush} after {rounds} rounds"));
                if is_last && is_flushed {
                    break;
                }
                assert!(rounds < 100, "{flush} never ends");
                if survivor != 1 {
                    world.restart(1);
                }
                world.until_ready();
            }
        }
    }
}

#[test]
fn a_script_sees_and_keeps_only_what_follows_its_flush() {
    for mut world in worlds(&[(1, 1), (1, 4), (3, 4), (5, 4)]) {
        let client = world.connect(1);
        assert_replies(&mut world, client, &[("MSET a 1 b 2 c 3", "+OK"), ("RPUSH list x y", ":2")]);
        let script =
            "call('incr', 'a'); call('set', 'early', 1); call('llen', 'list'); call('flushdb', 'async')
            return {call('exists', 'a', 'b', 'early'), call('incr', 'c'), call('rpush', 'list', 'z'),
                    call('dbsize'), call('keys', 'l*'), #call('scan', 0)[2]}";
        assert_eq!(eval(&mut world, client, script), "*6 :0 :1 :1 :2 *1 $4 list :2");
        assert_eq!(converse(&mut world, client, "DBSIZE; GET c; LRANGE list 0 -1"), ":2 $1 1 *1 $1 z");

        let failing = "call('flushdb'); call('set', 'kept', 1); return call('flushdb', 'now')";
        assert!(eval(&mut world, client, failing).starts_with("-ERR syntax error"));
        assert_eq!(converse(&mut world, client, "KEYS *"), "*1 $4 kept");
        let reply = converse(&mut world, client, "EVAL_RO return·redis.call('flushdb') 0; DBSIZE");
        assert!(reply.contains("read-only scripts") && reply.ends_with(":1"), "{reply}");
    }
}

#[test]
fn a_script_keeps_what_it_has_moved_out_of_a_database_before_flushing_it() {
    for mut world in worlds(&[(1, 1), (5, 4)]) {
        let (client, large) = (world.connect(1), "x".repeat(200_000));
        for key in ["a", "b", "c", "d"] {
            assert_eq!(world.call_args(client, &["SET", key, &large]), "+OK\r\n");
        }
        let script = "for _, key in ipairs{'a', 'b', 'c', 'd'} do call('move', key, 1) end
            call('set', 'e', 'e'); call('copy', 'e', 'e', 'db', 1); return call('flushdb')";
        assert_eq!(eval(&mut world, client, script), "+OK");
        let lengths = "DBSIZE; SELECT 1; DBSIZE; STRLEN a; STRLEN b; STRLEN c; STRLEN d; GET e";
        assert_eq!(converse(&mut world, client, lengths), format!(":0 +OK :5 {}$1 e", ":200000 ".repeat(4)));
        assert_eq!(eval(&mut world, client, "call('move', 'a', 2); return call('flushall')"), "+OK");
        assert_eq!(converse(&mut world, client, "DBSIZE; SELECT 2; DBSIZE"), ":0 +OK :0");
    }
}

#[test]
fn a_script_that_is_stopped_after_its_flush_deletes_nothing() {
    let mut world = World::single();
    let client = world.connect(1);
    fill(&mut world, client);
    let script = "call('flushall'); local t = {}; while true do t[#t + 1] = string.rep('x', 1e7) .. #t end";
    assert!(eval(&mut world, client, script).starts_with("-ERR"));
    assert!(!has_flushed(&mut world, client, script));
}

#[test]
fn a_script_that_outlasts_the_request_timeout_still_drops_the_indexes() {
    let mut world = World::cluster_with(3, Config { inline_instructions_max: 1000, ..config() });
    let client = world.connect(2);
    fill(&mut world, client);
    (world.script_time, world.link_delay) = (config().request_timeout * 2, Duration::from_millis(30));
    world.send(client, &pipeline("EVAL for·i=1,9000·do·end·redis.call('flushdb')·return·7 0; FT._LIST"));
    world.run_for(config().request_timeout * 3);
    assert_eq!(world.take(client), ":7\r\n*0\r\n");
}

#[test]
fn a_script_flushes_only_databases_of_its_mode() {
    let mut world = World::cluster(3);
    let (client, other) = (world.connect(1), world.connect(2));
    assert_replies(&mut world, other, &[("SET consistent 1", "+OK")]);
    for mode in ["local", "available"] {
        world.call(client, &format!("DATABASE CREATE {mode} MODE {mode}"));
        world.run_for(Duration::from_secs(3));
        assert_eq!(converse(&mut world, client, &format!("SELECT {mode}; MSET a 1 b 2")), "+OK +OK");
        assert_eq!(eval(&mut world, client, "call('flushall'); return call('incr', 'b')"), ":1");
        assert_eq!(converse(&mut world, client, "MGET a b"), "*2 $-1 $1 1");
    }
    world.run_for(Duration::from_secs(1));
    assert_eq!(converse(&mut world, other, "DBSIZE; SELECT available; MGET a b"), ":1 +OK *2 $-1 $1 1");
}

#[test]
fn a_transaction_can_flush_beside_a_script_or_a_cross_shard_command() {
    let mut world = World::cluster(3);
    let client = world.connect(1);
    fill(&mut world, client);
    let script = "EVAL return·redis.call('incr','b') 0";
    world
        .send(client, &pipeline(&format!("MULTI; RENAME a z; FLUSHALL; {script}; RENAME b y; DBSIZE; EXEC")));
    assert_eq!(receive_line(&mut world, client), "+OK *5 +OK +OK :1 +OK :1");
    assert_eq!(converse(&mut world, client, "KEYS *; FT._LIST"), "*1 $1 y *0");
}
