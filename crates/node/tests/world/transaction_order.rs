//! A transaction has the effect of its commands in their order, or is refused whole.

use crate::common::{Connection, World, converse, pipeline};

/// The hash of `return 1`.
const SHA: &str = "e0e1f9fabfc9d4800c877a703b823ac0578ff8db";

fn library(name: &str, result: u32) -> String {
    format!("#!lua·name={name}\nredis.register_function('{name}',function()return·{result}·end)")
}

fn prepared() -> (World, Connection) {
    let mut world = World::single();
    let client = world.connect(1);
    let replies = converse(
        &mut world,
        client,
        &format!(
            "SET k 0; SELECT 1; SET k 1; FUNCTION LOAD {}; DATABASE CREATE x MODE consistent INDEX 20; \
         FT.CREATE i PREFIX 1 doc SCHEMA t TEXT; ACL SETUSER reader on >secret ~* +@all -set",
            library("f", 1)
        ),
    );
    assert!(!replies.contains('-'), "{replies}");
    (world, client)
}

#[test]
fn a_transaction_that_would_run_out_of_order_is_refused_before_any_effect() {
    let (mut world, client) = prepared();
    converse(&mut world, client, "SCRIPT LOAD return·1");
    for commands in [
        "SWAPDB 0 1; FLUSHDB",
        "SWAPDB 0 2; SELECT 0; GET k",
        "SWAPDB 0 2; MOVE k 2",
        "SWAPDB 0 2; EVAL redis.call(unpack(ARGV)) 0 MOVE k 2",
        "SWAPDB 0 2; EVAL redis.call('sel'..'ect',0)redis.pcall('get','k') 0",
        "EVAL return·1 0; SWAPDB 0 1; EVAL redis.call('get','k') 0; SELECT 2; EVAL return·1 0",
        "MIGRATE 127.0.0.1 1 k 0 100; EVAL redis.call('incr','k') 0",
        &format!("FUNCTION LOAD REPLACE {}; FCALL f 0", library("f", 2)),
        &format!("FUNCTION LOAD {}; FCALL g 0", library("g", 2)),
        "FUNCTION DELETE f; FCALL f 0",
        "SWAPDB 1 2; EVAL redis.pcall('select',99)redis.call('get','k') 0",
        "SWAPDB 1 2; SELECT 2; EVAL redis.call('get','k') 0",
        "SWAPDB 0 2; EVAL return·redis.call('info','keyspace') 0",
        "INFO keyspace; SET j 2",
        "DATABASE INFO 1; SET j 2",
        "FUNCTION FLUSH; FCALL f 0",
        &format!("SCRIPT FLUSH; EVALSHA {SHA} 0"),
        "DATABASE CREATE y MODE consistent; SELECT y; SET k 2",
        "SELECT x; DATABASE DROP x FORCE; SET k 2",
        "SELECT x; DATABASE MODE x available; SET k 2",
        "MIGRATE 127.0.0.1 1 k 0 100; SET k 2",
        "CLUSTER COUNTKEYSINSLOT 7629; DEL k",
        "FT.INFO i; HSET doc1 t a",
        "CONFIG SET notify-keyspace-events KEA; SET k 2",
        "CONFIG SET set-max-intset-entries 1; OBJECT ENCODING k",
        "AUTH reader secret; EVAL return·1 0",
        "SUBSCRIBE c; EVAL return·redis.call('pubsub','numsub','c') 0",
        "PSUBSCRIBE c*; EVAL return·redis.call('publish','c','m') 0",
    ] {
        let reply = converse(&mut world, client, &format!("MULTI; INCR k; {commands}; EXEC"));
        assert!(reply.starts_with("+OK -EXECABORT") && reply.contains("can't follow"), "{commands}: {reply}");
        assert_eq!(converse(&mut world, client, "GET k; FCALL f 0"), "$1 1 :1", "{commands}");
    }
}

#[test]
fn any_other_transaction_has_the_effect_of_its_order() {
    for (commands, end) in [
        (
            "FLUSHDB; SET k 5; SWAPDB 0 1; EXEC; GET k; SELECT 0; GET k; FT._LIST",
            "*3 +OK +OK +OK $1 0 +OK $1 5 *0",
        ),
        (
            "SWAPDB 0 2; INCR k; SWAPDB 1 2; SWAPDB 1 99; EXEC; GET k",
            "*4 +OK :2 +OK -ERR DB index is out of range $1 0",
        ),
        ("SWAPDB 0 1; SWAPDB 0 1; GET k; EXEC", "*3 +OK +OK $1 1"),
        ("SWAPDB 2 3; CLUSTER COUNTKEYSINSLOT 7629; SWAPDB 1 2; EXEC; DBSIZE", "*3 +OK :1 +OK :0"),
        ("SWAPDB 0 1; FT.CREATE j SCHEMA t TAG; SWAPDB 1 2; EXEC; FT._LIST", "*3 +OK +OK +OK *0"),
        ("SWAPDB 0 2; EVAL return·select('#',redis.call('copy','k','j')) 0; EXEC", "*2 +OK :1"),
        (
            "FLUSHDB; HSET doc1 t a; FT.SEARCH i *; EXEC",
            ":1 -Unknown index name 'i' (no such index): not found",
        ),
        ("EVAL return·redis.call('incr','k') 0; SWAPDB 0 1; EVAL return·1 0; EXEC", "*3 :2 +OK :1"),
        ("PING; EVAL return·redis.call('del','k') 0; CLUSTER COUNTKEYSINSLOT 7629; EXEC", "*3 +PONG :1 :0"),
        ("SWAPDB 0 1; FLUSHALL; EXEC; DBSIZE", "*2 +OK +OK :0"),
        ("SWAPDB 1 20; SELECT x; INCR k; EXEC; INCR k", "*3 +OK +OK :1 :2"),
        (&format!("FUNCTION LOAD REPLACE {}; FCALL f 0; EXEC", library("f", 1)), "*2 $1 f :1"),
        (&format!("FUNCTION LOAD {}; FCALL f 0; FUNCTION DELETE g; EXEC", library("g", 2)), "*3 $1 g :1 +OK"),
        ("FCALL f 0; FUNCTION FLUSH; FUNCTION LIST; EXEC", "*3 :1 +OK *0"),
        (&format!("SCRIPT LOAD return·1; EVALSHA {SHA} 0; SCRIPT EXISTS {SHA}; EXEC"), ":1 *1 :1"),
        (&format!("SCRIPT FLUSH; EVAL return·1 0; EXEC; EVALSHA {SHA} 0"), "*2 +OK :1 :1"),
        (&format!("EVAL return·1 0; SCRIPT FLUSH; EXEC; SCRIPT EXISTS {SHA}"), "*2 :1 +OK *1 :0"),
        (&format!("SCRIPT EXISTS {SHA}; EVAL return·1 0; SCRIPT EXISTS {SHA}; EXEC"), "*3 *1 :0 :1 *1 :1"),
        (
            &format!("SCRIPT EXISTS {SHA}; SCRIPT LOAD return·1; EVALSHA {SHA} 0; EXEC"),
            &format!("*1 :0 $40 {SHA} :1"),
        ),
        (
            &format!("SCRIPT EXISTS {SHA}; SCRIPT LOAD return·1; EVALSHA {SHA} 0; SWAPDB 2 3; EXEC"),
            &format!("*1 :0 $40 {SHA} :1 +OK"),
        ),
        ("PSUBSCRIBE d*; SUBSCRIBE d; EVAL return·redis.call('publish','c','m') 0; EXEC", ":0"),
        ("GET k; INFO keyspace; SET j 2; EXEC", "db1:keys=1,expires=0,avg_ttl=0  +OK"),
        ("SET j 2; INFO keyspace; GET k; EXEC", "db1:keys=2,expires=0,avg_ttl=0  $1 1"),
        ("SET j 2; INFO server; SET l 2; EXEC", "+OK"),
        ("CONFIG SET maxmemory 1gb; INCR k; CONFIG GET maxmemory; EXEC", ":2 *2 $9 maxmemory $10 1073741824"),
        ("DATABASE CREATE y MODE local INDEX 21; SELECT y; EXEC; DBSIZE", "*2 :21 +OK :0"),
        ("SELECT 0; FT.CREATE j SCHEMA t TEXT; FLUSHDB; EXEC; FT._LIST", "*3 +OK +OK +OK *0"),
        ("GET none; HELLO 3; GET none; MGET a b; EXEC", "_ *2 _ _"),
        ("AUTH reader secret; SET k 2; GET k; EXEC", "subcommand $1 1"),
        ("ACL SETUSER default -set; SET k 2; GET k; EXEC", "subcommand $1 1"),
        ("HELLO 3; CLIENT TRACKING ON; GET k; EXEC", "+OK $1 1 >2 $10 invalidate *1 $1 k"),
    ] {
        let (mut world, client) = prepared();
        let reply = converse(&mut world, client, &format!("MULTI; {commands}"));
        assert!(reply.ends_with(end), "{commands}: {reply}");
    }
}

#[test]
fn a_script_is_refused_only_if_it_counts_a_subscription_that_has_changed() {
    let mut world = World::single();
    let calls = [
        "PUBLISH c m",
        "SPUBLISH c m",
        "PUBSUB NUMSUB b c",
        "PUBSUB SHARDNUMSUB c",
        "PUBSUB NUMPAT",
        "PUBSUB CHANNELS",
        "PUBSUB CHANNELS d*",
        "PUBSUB SHARDCHANNELS",
    ];
    for (before, changes, expected) in [
        ("PING", "SUBSCRIBE c", "PUBLISH c m; PUBSUB NUMSUB b c; PUBSUB CHANNELS"),
        ("PING", "SSUBSCRIBE c", "SPUBLISH c m; PUBSUB SHARDNUMSUB c; PUBSUB SHARDCHANNELS"),
        ("PING", "PSUBSCRIBE c*", "PUBLISH c m; PUBSUB NUMPAT"),
        ("PING", "SUBSCRIBE c; UNSUBSCRIBE", ""),
        ("SUBSCRIBE c", "SUBSCRIBE c; UNSUBSCRIBE d; PUNSUBSCRIBE", ""),
        ("SUBSCRIBE c", "UNSUBSCRIBE; SUBSCRIBE c", ""),
        ("SUBSCRIBE d", "UNSUBSCRIBE", "PUBSUB CHANNELS; PUBSUB CHANNELS d*"),
    ] {
        let client = world.connect(1);
        let refused = calls.into_iter().filter(|call| {
            let script = format!("EVAL return·redis.call(unpack(ARGV)) 0 {call}");
            let commands = format!("RESET; HELLO 3; {before}; MULTI; {changes}; {script}; EXEC");
            converse(&mut world, client, &commands).contains("-EXECABORT")
        });
        assert_eq!(refused.collect::<Vec<_>>().join("; "), expected, "{before}; {changes}");
    }
}

#[test]
fn the_messages_of_a_script_keep_their_place() {
    let (mut world, client) = prepared();
    let subscriber = world.connect(1);
    converse(&mut world, subscriber, "SUBSCRIBE c");
    for first in ["PING", "CONFIG SET timeout 0"] {
        let publish = "PUBLISH c x; EVAL redis.call('publish','c','y') 0; PUBLISH c z";
        converse(&mut world, client, &format!("MULTI; {first}; {publish}; EXEC"));
        assert_eq!(world.take(subscriber).matches(['x', 'y', 'z']).collect::<String>(), "xyz", "{first}");
    }
}

#[test]
fn a_transaction_takes_effect_whole_if_its_client_disconnects() {
    let (mut world, client) = prepared();
    let other = world.connect(1);
    world.send(client, &pipeline("MULTI; SELECT 0; INCR n; FUNCTION FLUSH; SCRIPT LOAD return·1; EXEC"));
    world.inject(1, node::Input::Closed { client: client.id() });
    world.run_for(base::Duration::from_millis(100));
    assert_eq!(converse(&mut world, other, &format!("GET n; FUNCTION LIST; EVALSHA {SHA} 0")), "$1 1 *0 :1");
    assert_eq!(converse(&mut world, other, "CLIENT LIST").matches("age=").count(), 1);
}
