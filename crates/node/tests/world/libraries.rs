//! Compatibility with StackExchange.Redis, Lettuce, Jedis, go-redis and Redisson, by their own commands.

use crate::common::{Connection, World, assert_replies, config, receive};
use base::Duration;
use node::Config;

const SECOND: Duration = Duration::from_secs(1);

fn cluster() -> World {
    let mut world = World::cluster_with(3, Config { sentinel_port: Some(26379), ..config() });
    world.run_for(SECOND * 4);
    world
}

fn assert_error(world: &mut World, client: Connection, command: &str, start: &str) {
    let reply = world.call(client, command);
    assert!(reply.starts_with(start), "{command}: {reply}");
}

#[test]
fn stackexchange_redis_sees_one_server_with_all_its_databases() {
    let mut world = cluster();
    let client = world.connect(1);
    let databases = |count| format!("*2\r\n$9\r\ndatabases\r\n$2\r\n{count}");
    assert_replies(
        &mut world,
        client,
        &[
            ("CLIENT SETINFO lib-name SE.Redis", "+OK"),
            ("CLUSTER NODES", "-ERR This instance has cluster support disabled"),
            ("CONFIG GET databases", &databases(16)),
            ("DATABASE CREATE carts MODE available INDEX 40", ":40"),
            ("CONFIG GET databases", &databases(41)),
            ("CONFIG SET databases 16 cluster-emulation yes", "+OK"),
        ],
    );
    assert!(world.call(client, "CLUSTER NODES").contains("myself,master"));
}

#[test]
fn sentinel_answers_to_the_names_of_valkey() {
    let mut world = cluster();
    let client = world.connect_to_sentinel(1);
    for names in [
        ["GET-PRIMARY-ADDR-BY-NAME a", "GET-MASTER-ADDR-BY-NAME a"],
        ["PRIMARY a", "MASTER a"],
        ["PRIMARIES", "MASTERS"],
    ] {
        let [valkey, redis] = names.map(|name| world.call(client, &format!("SENTINEL {name}")));
        assert!(valkey.starts_with('*') && valkey == redis, "{valkey} and {redis}");
    }
}

#[test]
fn a_cut_off_node_refuses_lettuce_and_gives_no_map() {
    let mut world = cluster();
    let (admin, name) = (world.connect(1), "CLIENT SETINFO lib-name Lettuce(spring-data-redis_v4.1.1)");
    assert_replies(&mut world, admin, &[("DATABASE CREATE carts MODE available", ":16")]);
    // Its links stay up, as in a partition that drops packets.
    assert!(world.call(admin, "CLUSTER NODES").contains("myself,slave"));
    assert_replies(&mut world, admin, &[("DEBUG ISOLATE 1", "+OK")]);
    for _ in 0..50 {
        assert!(!world.call(admin, "CLUSTER NODES").contains("myself,master"), "it claims all slots");
        world.run_for(SECOND / 20);
    }
    for client in [world.connect(1), world.connect_to_sentinel(1)] {
        assert_eq!((world.call(client, name).as_str(), world.client(client).closed), ("", true));
    }
    assert_error(&mut world, admin, "CLUSTER NODES", "-CLUSTERDOWN");
    assert_error(&mut world, admin, "SENTINEL CKQUORUM sihai", "-NOQUORUM 1 usable");
    let [available, healthy] = [1, 2].map(|node| world.connect(node));
    assert_replies(&mut world, available, &[("SELECT 16", "+OK"), (name, "+OK")]);
    assert_replies(&mut world, healthy, &[(name, "+OK")]);
    assert_error(&mut world, healthy, "SENTINEL CKQUORUM sihai", "+OK 2 usable");
}

#[test]
fn cluster_nodes_covers_all_slots_during_an_election() {
    let mut world = cluster();
    let client = world.connect(2);
    world.key_led_by(1);
    world.kill(1);
    for _ in 0..30 {
        world.run_for(SECOND / 20);
        let reply = world.call(client, "CLUSTER NODES");
        let ranges = reply.lines().flat_map(|line| line.split(' ').skip(8));
        let slots = |range: &str| {
            range
                .split_once('-')
                .map_or(1, |(a, b)| b.parse::<u32>().unwrap() - a.parse::<u32>().unwrap() + 1)
        };
        assert_eq!(ranges.map(slots).sum::<u32>(), 16384, "{reply}");
    }
}

#[test]
fn nobody_publishes_as_a_sentinel() {
    let mut world = World::single();
    let (client, jedis) = (world.connect(1), world.connect(1));
    world.call(jedis, "SUBSCRIBE +switch-master");
    let refusal = "ERR only a Sentinel publishes on this channel";
    assert!(world.call(client, "PUBLISH +switch-master x").contains(refusal));
    assert!(
        world
            .call_args(client, &["EVAL", "return redis.call('publish', '+switch-master', 'x')", "0"])
            .contains(refusal)
    );
    world.send(client, b"SET k v\r\nPUBLISH +switch-master x\r\nMULTI\r\nPUBLISH -sdown x\r\nEXEC\r\n");
    let replies = receive(&mut world, client);
    assert!(replies.matches(refusal).count() == 2 && replies.contains("EXECABORT"), "{replies}");
    assert_replies(&mut world, client, &[("PUBLISH +news x", ":0"), ("PUBLISH __sentinel__:hello x", ":0")]);
    assert_eq!(receive(&mut world, jedis), "");
}

#[test]
fn the_sentinel_port_is_nothing_but_a_sentinel() {
    let mut world = cluster();
    let ([client, listener], data) = ([2, 2].map(|node| world.connect_to_sentinel(node)), world.connect(2));
    let info = world.call(client, "INFO");
    assert!(
        info.contains("redis_mode:sentinel") && info.contains("tcp_port:26379") && !info.contains("role:"),
        "{info}"
    );
    assert!(
        info.contains("master1:name=sihai,status=ok,address=10.0.0.1:6379,slaves=2,sentinels=3"),
        "{info}"
    );
    assert!(world.call(client, "HELLO 2").contains("mode\r\n$8\r\nsentinel"));
    assert!(world.call(client, "ROLE").starts_with("*2\r\n$8\r\nsentinel\r\n*2"));
    assert_eq!(world.call(client, "SENTINEL SENTINELS sihai").matches("\n26379").count(), 2);
    assert_eq!(world.call(data, "SENTINEL SENTINELS sihai").matches("\n6379").count(), 2);
    for command in ["GET k", "SELECT 0", "CLUSTER NODES", "CONFIG GET port", "PUBLISH c m", "MULTI"] {
        assert_error(&mut world, client, command, "-ERR unknown command");
    }
    world.call(listener, "PSUBSCRIBE *");
    assert_replies(&mut world, data, &[("PUBLISH news secret", ":0")]);
    world.kill(1);
    world.run_for(SECOND * 8);
    let received = world.take(listener);
    assert!(
        received.contains("+switch-master") && !received.contains("secret") && !world.client(listener).closed,
        "{received}"
    );
}

#[test]
fn scripts_may_call_blocking_reads_and_waitaof() {
    let mut world = cluster();
    let client = world.connect(1);
    assert_replies(&mut world, client, &[("XADD s 1-1 f v", "$3\r\n1-1"), ("XGROUP CREATE s g $", "+OK")]);
    for (call, reply) in [
        ("'xread', 'block', 0, 'streams', 's', '$'", "$-1\r\n"),
        ("'xreadgroup', 'group', 'g', 'c', 'block', 0, 'streams', 's', '>'", "$-1\r\n"),
        ("'waitaof', 1, 1, 0", "*2\r\n:1\r\n:1\r\n"),
    ] {
        assert_eq!(
            world.call_args(client, &["EVAL", &format!("return redis.call({call})"), "1", "s"]),
            reply,
            "{call}"
        );
    }
    assert!(world.call(client, "XINFO STREAM s").contains("idmp-duration\r\n:100"));
}

#[test]
fn info_keysizes_has_redis_buckets() {
    let mut world = World::single();
    let client = world.connect(1);
    for command in ["SETRANGE big 4999 x", "SET a x", "SET b y", "SADD s 1 2 3", "HSET h f v", "XADD x * f v"]
    {
        world.call(client, command);
    }
    let fields = "db0_distrib_strings_sizes:1=2,4K=1\r\ndb0_distrib_sets_items:2=1\r\ndb0_distrib_hashes_items:1=1\r\n";
    assert!(world.call(client, "INFO keysizes").ends_with(&format!("# Keysizes\r\n{fields}\r\n")));
}
