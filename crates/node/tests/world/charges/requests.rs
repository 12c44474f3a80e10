//! Under a memory cap, a read or a script that exceeds its allowance gets OOM on every path, and has no
//! effect.

use crate::common::{World, config, request};
use base::Duration;
use node::Config;

const CAP_BYTES: u64 = 16 << 20;
const OOM: &str = "-OOM the request needs at least";

#[test]
fn reads_and_scripts_beyond_the_allowance_are_refused_through_every_node() {
    let limits = Config { memory_cap_bytes: Some(CAP_BYTES), shards: 2, ..config() };
    let mut world = World::cluster_with(4, limits);
    let writer = world.connect(1);
    let value = "v".repeat(50_000);
    for number in 0..24 {
        assert_eq!(world.call(writer, &format!("HSET hash {number} {value}")), ":1\r\n");
    }
    world.call(writer, &format!("MSET a {value} b {value}"));
    let many = |words: &str| words.repeat(40);
    for node in 1..=4 {
        let client = world.connect(node);
        for line in [
            "HGETALL hash".to_string(),
            "HRANDFIELD hash -1000000 WITHVALUES".into(),
            "DUMP hash".into(),
            format!("MGET{}", many(" a")),
            format!("MGET{}", many(" a b")),
            "EVAL redis.call('SET','flag',1);redis.pcall('SETBIT','bits',80000000,1) 0".into(),
            "EVAL redis.call('SET','flag',1);redis.call('HGETALL','hash') 0".into(),
        ] {
            let reply = world.call(client, &line);
            assert!(reply.starts_with(OOM), "{line:.40} through node {node}: {reply:.200}");
        }
        assert_eq!(world.call(client, "EXISTS flag bits"), ":0\r\n");
        assert!(world.call(client, "HGET hash 1").starts_with("$50000\r\n"));
    }
}

#[test]
fn a_refused_script_does_not_fail_the_scripts_beside_it() {
    let mut world = World::with(Config { memory_cap_bytes: Some(CAP_BYTES), ..config() });
    let (client, script) = (world.connect(1), "return(redis.call('SETBIT',KEYS[1],ARGV[1],1))");
    let offsets = [1, 80_000_000, 2, 8_000_000];
    let calls = offsets.map(|at| request(&["EVAL", script, "1", &format!("{{a}}{at}"), &at.to_string()]));
    world.send(client, &calls.concat());
    world.run_for(Duration::from_secs(1));
    let replies = world.take(client);
    let codes = Vec::from_iter(replies.lines().map(|line| line.split(' ').next().unwrap_or_default()));
    assert_eq!(codes, [":0", "-OOM", ":0", ":0"]);
}
