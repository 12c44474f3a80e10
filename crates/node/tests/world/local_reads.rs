//! Requests that a leader answers in one step of its engine, without a log entry or a lock.

use crate::common::{Connection, World, config, converse, pipeline, request};
use node::Config;

/// One node and three nodes with four shards, which node 1 leads, each with a client of node 1.
fn worlds() -> [(World, Connection); 2] {
    [1, 3].map(|nodes| {
        let mut world =
            World::cluster_with(nodes, Config { shards: 4, seeds: Default::default(), ..config() });
        let client = world.connect(1);
        assert_eq!(converse(&mut world, client, "MSET a 1 b 2 c 3; RPUSH list x"), "+OK :1");
        world.run_for(base::Duration::from_millis(500));
        (world, client)
    })
}

fn written_bytes(world: &World) -> u64 {
    world.members.values().map(|member| member.disk.written_bytes()).sum()
}

#[test]
fn transaction_of_reads_has_the_replies_and_statistics_of_its_commands() {
    for (mut world, client) in worlds() {
        let _mark = base::marks::expect("exec_is_a_local_read");
        assert_eq!(converse(&mut world, client, "CONFIG RESETSTAT"), "+OK");
        let replies = converse(&mut world, client, "MULTI; DBSIZE; GET list; MGET a none c; STRLEN b; EXEC");
        let wrong_type = "-WRONGTYPE Operation against a key holding the wrong kind of value";
        let results = format!("*4 :4 {wrong_type} *3 $1 1 $-1 $1 3 :1");
        assert_eq!(replies, format!("+OK {results}"));
        let info = world.call(client, "INFO commandstats errorstats");
        let get = info.lines().find(|line| line.starts_with("cmdstat_get:")).expect("GET is counted");
        assert!(get.contains(":calls=1,") && get.contains("failed_calls=1"), "{get}");
        assert!(info.contains("cmdstat_exec:calls=1,") && info.contains("WRONGTYPE:count=1"), "{info}");
    }
}

#[test]
fn pfadd_of_counted_elements_writes_nothing() {
    for (mut world, client) in worlds() {
        for sketch in ["sparse", "dense"] {
            assert_eq!(converse(&mut world, client, &format!("PFADD {sketch} ann bob")), ":1");
        }
        assert_eq!(converse(&mut world, client, "PFDEBUG TODENSE dense"), ":1");
        world.run_for(base::Duration::from_millis(500));
        let before = written_bytes(&world);
        let known = "PFADD sparse bob ann; PFCOUNT sparse; PFADD dense ann; PFADD dense";
        assert_eq!(converse(&mut world, client, known), ":0 :2 :0 :0");
        assert_eq!(converse(&mut world, client, "MULTI; PFADD dense bob; GET a; EXEC"), "+OK *2 :0 $1 1");
        assert_eq!(written_bytes(&world), before);
        let mixed = "PFADD dense ann; PFADD dense ann cy; DEL sparse; PFADD sparse ann; PFCOUNT dense sparse";
        assert_eq!(converse(&mut world, client, mixed), ":0 :1 :1 :1 :3");
        let transaction = "MULTI; PFADD dense ann; PFADD dense dan; PFCOUNT dense; EXEC";
        assert_eq!(converse(&mut world, client, transaction), "+OK *3 :0 :1 :4");
    }
}

#[test]
fn georadius_writes_only_if_it_stores() {
    for (mut world, client) in worlds() {
        assert_eq!(converse(&mut world, client, "GEOADD {g} 13.4 52.5 berlin 2.3 48.9 paris"), ":2");
        world.run_for(base::Duration::from_millis(500));
        let before = written_bytes(&world);
        let searches =
            "GEORADIUS {g} 13 52 100 km; GEORADIUSBYMEMBER {g} paris 1 km; GEORADIUS {g} 0 0 1 ells";
        let replies = "*1 $6 berlin *1 $5 paris -ERR unsupported unit provided. please use M, KM, FT, MI";
        assert_eq!(converse(&mut world, client, searches), replies);
        let transaction = "MULTI; GEORADIUS {g} 13 52 100 km; GET a; EXEC";
        assert_eq!(converse(&mut world, client, transaction), "+OK *2 *1 $6 berlin $1 1");
        assert_eq!(written_bytes(&world), before);
        let stores = "GEORADIUS {g} 13 52 100 km STORE {g}; GEORADIUSBYMEMBER {g} berlin 2000 km";
        assert_eq!(converse(&mut world, client, stores), ":1 *1 $6 berlin");
    }
}

#[test]
fn scripts_that_count_keys_see_the_writes_of_the_scripts_before_them() {
    for (mut world, client) in worlds() {
        let _mark = base::marks::expect("script_counts_in_place");
        let (count, add) =
            ("EVAL return(redis.call('DBSIZE')) 0", "EVAL return(redis.call('INCR',ARGV[1])) 0");
        let both = "EVAL return({redis.call('DBSIZE'),redis.call('DEL','a'),redis.call('DBSIZE')}) 0";
        let replies = converse(&mut world, client, &format!("{count}; {add} d; {count}; {both}; {count}"));
        assert_eq!(replies, ":4 :1 :5 *3 :5 :1 :4 :4");
    }
}

#[test]
fn scans_and_random_keys_of_the_only_shard_keep_their_place_in_a_pipeline() {
    for nodes in [1, 3] {
        let _mark = base::marks::expect("keys_listed_in_one_step");
        let mut world =
            World::cluster_with(nodes, Config { shards: 1, seeds: Default::default(), ..config() });
        let client = world.connect(1);
        let commands = "RANDOMKEY; SCAN 0; SET a 1; GET a; SCAN 0; RANDOMKEY; SCAN x; SCAN 0 MATCH b; \
                        SCAN 0 SLOTS 0 0; RENAME a b; RANDOMKEY; SCAN 0 TYPE string";
        let replies = "$-1 *2 $1 0 *0 +OK $1 1 *2 $1 0 *1 $1 a $1 a -ERR invalid cursor *2 $1 0 *0 \
                       *2 $1 0 *0 +OK $1 b *2 $1 0 *1 $1 b";
        assert_eq!(converse(&mut world, client, commands), replies);
    }
}

#[test]
fn large_replies_keep_their_order_among_small_replies() {
    for (mut world, client) in worlds() {
        let value = "v".repeat(300_000);
        assert_eq!(world.exchange(client, &request(&["SET", "large", &value])), "+OK\r\n");
        let commands = "GET a; GET large; GET large; GET b; MULTI; GET large; GET c; EXEC; GET large; PING";
        let mut replies = world.exchange(client, &pipeline(commands));
        while !replies.ends_with("+PONG\r\n") {
            world.run_for(base::Duration::from_millis(1));
            replies += &world.take(client);
        }
        let replies = replies.replace(&format!("$300000\r\n{value}"), "large").replace("\r\n", " ");
        assert_eq!(replies, "$1 1 large large $1 2 +OK +QUEUED +QUEUED *2 large $1 3 large +PONG ");
    }
}
