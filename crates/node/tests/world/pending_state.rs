//! A script that reads writes in flight sees what they will have done, and only if they commit.

use crate::common::{Connection, World, config, converse, pipeline, receive_line, request};
use base::Duration;
use node::Config;

fn cluster() -> (World, u32) {
    let mut world = World::cluster_with(3, Config { shards: 1, ..config() });
    world.link_delay = Duration::from_millis(10);
    world.run_for(Duration::from_secs(5));
    let leader = world.leader_of("x");
    (world, leader)
}

/// Sends a request on a new connection, and lets it be proposed.
fn submit(world: &mut World, node: u32, bytes: &[u8]) -> Connection {
    let client = world.connect(node);
    world.send(client, bytes);
    world.run_for(Duration::from_millis(1));
    client
}

#[test]
fn a_replay_equals_the_applied_state() {
    let cases: [(&[&str], &str); 6] = [
        (&["SADD y 1", "SUNIONSTORE x y", "SADD y 2"], "SMEMBERS x"),
        (&["SADD x 1 2 3 4 5 6 7 8 9", "SPOP x 2", "SPOP x; SPOP x"], "SMEMBERS x"),
        (&["XADD x * a 1", "XADD x * a 2"], "XRANGE x - +"),
        (&["SET x 5 PX 1", "PING", "PING", "INCR x"], "GET x"),
        (&["SET y 1 EX 100", "RENAME y x"], "PEXPIRETIME x"),
        (&["SET x 1", "MULTI; INCR x; LPUSH x a; EXEC", "APPEND x 0"], "GET x"),
    ];
    for (writes, read) in cases {
        let _replayed = base::marks::expect("batch_reads_pending_state");
        let (mut world, leader) = cluster();
        writes.iter().for_each(|write| _ = submit(&mut world, leader, &pipeline(write)));
        let call = format!("EVAL redis.call('INCR','n')·return·redis.call(unpack(ARGV)) 0 {read}");
        let script = submit(&mut world, leader, &pipeline(&call));
        world.run_for(Duration::from_millis(25));
        assert_eq!(world.take(script), world.call(script, read), "{writes:?}");
    }
}

#[test]
fn nobody_sees_a_write_that_never_commits() {
    let limiter =
        "if redis.call('GET', 'x') == 'lost' then return 'refused' end return redis.call('INCR', 'n')";
    let copy = "return redis.call('APPEND', 'n', redis.call('GET', 'x') == 'lost' and 'lost' or '1')";
    for source in [limiter, copy] {
        let _replayed = base::marks::expect("batch_reads_pending_state");
        let (mut world, leader) = cluster();
        world.isolate(leader);
        submit(&mut world, leader, &pipeline("SET x lost"));
        let script = submit(&mut world, leader, &request(&["EVAL", source, "1", "x"]));
        let other = world.connect(leader % 3 + 1);
        assert_eq!(world.call(other, "SET x kept"), "+OK\r\n");
        assert_eq!(world.take(script), "");
        world.heal();
        world.run_for(Duration::from_secs(2));
        assert_eq!(receive_line(&mut world, script), ":1");
        assert_eq!(converse(&mut world, other, "GET n"), "$1 1");
    }
}
