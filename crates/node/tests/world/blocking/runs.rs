//! Blocking pops in a pipeline: they share a log entry, and none passes a pop that blocks.

use super::blocked_client;
use crate::common::{Connection, World, config, converse, pipeline, receive_line};
use base::Duration;
use catalog::OLDEST_SERVED_VERSION;
use node::api::PipelineOrder;
use node::{Config, Input};

/// A cluster with one shard, whose leader no longer moves.
fn one_shard(nodes: u32, config: Config) -> World {
    let mut world = World::cluster_with(nodes.into(), Config { shards: 1, ..config });
    world.run_for(Duration::from_secs(10));
    world
}

/// A single node, a leader and a follower, each with a worker and a producer connected to it.
fn gateways() -> impl Iterator<Item = (World, Connection, Connection)> {
    [(1, 0), (3, 0), (3, 1)].into_iter().map(|(nodes, offset)| {
        let mut world = one_shard(nodes, config());
        let gateway = (world.leader_of("a") + offset - 1) % nodes + 1;
        let (worker, producer) = (world.connect(gateway), world.connect(gateway));
        (world, worker, producer)
    })
}

/// The replies to a pipeline, and the number of log entries that the pipeline took.
fn converse_and_count(world: &mut World, client: Connection, commands: &str) -> (String, u64) {
    let proposals =
        |world: &World| world.members.keys().map(|node| world.status(node.0).counters.proposals).sum::<u64>();
    let before = proposals(world);
    (converse(world, client, commands), proposals(world) - before)
}

#[test]
fn pops_that_find_data_share_one_entry() {
    for (mut world, worker, producer) in gateways() {
        converse(&mut world, producer, "RPUSH a 1 2 3; ZADD z 7 m; SET text x; XGROUP CREATE s g 0 MKSTREAM");
        converse(&mut world, producer, "XADD s 1-1 f v");
        let pops = "BLPOP a 0; BLMOVE a b LEFT LEFT 0; BRPOP none b 0; BLPOP text 0; BZPOPMIN z 0; \
            XREADGROUP GROUP g c BLOCK 0 STREAMS s >; BLMPOP 0 1 a LEFT";
        let (replies, entries) = converse_and_count(&mut world, worker, pops);
        assert_eq!(
            replies,
            "*2 $1 a $1 1 $1 2 *2 $1 b $1 2 -WRONGTYPE Operation against a key holding the wrong kind of value \
             *3 $1 z $1 m $1 7 *1 *2 $1 s *1 *2 $3 1-1 *2 $1 f $1 v *2 $1 a *1 $1 3"
        );
        assert_eq!(entries, 1);
    }
}

#[test]
fn no_command_passes_a_pop_that_blocks() {
    let _mark = base::marks::expect("pop_of_a_run_dispatched_again");
    for (mut world, worker, producer) in gateways() {
        converse(&mut world, producer, "RPUSH a 1 2 3");
        let pops = "BLPOP a 0; BLPOP b 0; BLPOP a 0; NONSENSE; BLPOP c 1; BLPOP a 0; SET done 1";
        assert_eq!(converse(&mut world, worker, pops), "*2 $1 a $1 1");
        assert_eq!(converse(&mut world, producer, "LLEN a; RPUSH b x"), ":2 :1");
        let replies = receive_line(&mut world, worker);
        assert!(replies.starts_with("*2 $1 b $1 x *2 $1 a $1 2 -ERR unknown command"), "{replies}");
        assert_eq!(converse(&mut world, producer, "LLEN a; EXISTS done"), ":1 :0");
        world.run_for(Duration::from_secs(1));
        assert_eq!(receive_line(&mut world, worker), "*-1 *2 $1 a $1 3 +OK");
    }
}

#[test]
fn a_pop_in_a_run_queues_behind_the_consumers_of_its_key() {
    let _mark = base::marks::expect("run_of_pops_refused");
    for (mut world, worker, producer) in gateways() {
        let earlier = blocked_client(&mut world, 1, &["BLPOP", "b", "0"]);
        converse(&mut world, producer, "RPUSH a 1");
        assert_eq!(converse(&mut world, worker, "BLMOVE a b LEFT LEFT 0; BLPOP b 0"), "$1 1");
        assert_eq!(receive_line(&mut world, earlier), "*2 $1 b $1 1");
    }
}

#[test]
fn the_pops_of_a_disconnected_client_are_requeued_in_order_with_their_expiry() {
    for (mut world, worker, producer) in gateways() {
        converse(&mut world, producer, "RPUSH a 1 2 3; PEXPIREAT a 9000000000000; RPUSH b 4 5 6");
        world.send(worker, &pipeline("BLPOP a 0; BLPOP b 0; BRPOP a 0; BLPOP b 0; BLPOP a 0"));
        world.inject(worker.node(), Input::Closed { client: worker.id() });
        world.run_for(Duration::from_millis(500));
        assert_eq!(
            converse(&mut world, producer, "LRANGE a 0 -1; PEXPIRETIME a; LRANGE b 0 -1"),
            "*3 $1 1 $1 2 $1 3 :9000000000000 *3 $1 4 $1 5 $1 6"
        );
    }
}

#[test]
fn nothing_behind_an_abandoned_pop_of_a_run_is_executed_or_answered() {
    let mut world = one_shard(1, config());
    let (worker, producer) = (world.connect(1), world.connect(1));
    converse(&mut world, producer, "RPUSH a 1 2");
    let pops = "BLPOP a 0; BLPOP b 0; NONSENSE; BLMOVE a c LEFT LEFT 0";
    assert_eq!(converse(&mut world, worker, pops), "*2 $1 a $1 1");
    world.half_close(worker);
    world.until_closed(worker);
    assert_eq!(world.take(worker), "");
    assert_eq!(converse(&mut world, producer, "LLEN a; LLEN c"), ":1 :0");
}

#[test]
fn a_run_without_a_quorum_is_answered_and_loses_nothing() {
    let mut world = one_shard(3, config());
    let leader = world.leader_of("a");
    let (worker, producer) = (world.connect(leader), world.connect(leader % 3 + 1));
    converse(&mut world, producer, "RPUSH a 1 2 3");
    world.link_delay = Duration::from_millis(5);
    world.send(worker, &pipeline("BLPOP a 0; BLPOP a 0; BLPOP a 0"));
    world.round();
    world.isolate(leader);
    world.run_for(Duration::from_secs(6));
    let replies = world.take(worker);
    assert_eq!(replies.matches("-UNKNOWN ").count(), 3, "{replies}");
    world.heal();
    world.run_for(Duration::from_secs(3));
    assert_eq!(converse(&mut world, producer, "LRANGE a 0 -1"), "*3 $1 1 $1 2 $1 3");
}

#[test]
fn a_pop_behind_a_blocked_one_is_authorized_when_its_turn_comes() {
    let mut world = one_shard(1, config());
    let (worker, admin) = (world.connect(1), world.connect(1));
    converse(&mut world, admin, "ACL SETUSER w on nopass ~* +@all; RPUSH a 1 2");
    let pops = "AUTH w x; BLPOP a 0; BLPOP b 0; BRPOP a 0";
    assert_eq!(converse(&mut world, worker, pops), "+OK *2 $1 a $1 1");
    converse(&mut world, admin, "ACL SETUSER w -brpop; RPUSH b x");
    let replies = receive_line(&mut world, worker);
    assert!(replies.starts_with("*2 $1 b $1 x -NOPERM"), "{replies}");
}

#[test]
fn a_client_that_blocks_within_a_run_gets_its_invalidations() {
    let mut world = one_shard(1, config());
    let (worker, producer) = (world.connect(1), world.connect(1));
    converse(&mut world, producer, "RPUSH a 1");
    converse(&mut world, worker, "HELLO 3; CLIENT TRACKING ON; GET cached");
    assert_eq!(converse(&mut world, worker, "BLPOP a 0; BLPOP b 0; BLPOP b 0"), "*2 $1 a $1 1");
    converse(&mut world, producer, "SET cached 1");
    assert_eq!(receive_line(&mut world, worker), ">2 $10 invalidate *1 $6 cached");
}

#[test]
fn malformed_input_behind_pops_is_reported_after_their_replies() {
    let mut world = one_shard(1, config());
    let worker = world.connect(1);
    converse(&mut world, worker, "RPUSH a 1 2");
    world.send(worker, &[pipeline("BLPOP a 0; BLPOP a 0"), b"*x\r\n".to_vec()].concat());
    let replies = receive_line(&mut world, worker);
    assert!(replies.starts_with("*2 $1 a $1 1 *2 $1 a $1 2 -ERR Protocol error"), "{replies}");
}

#[test]
fn pops_take_an_entry_each_until_an_upgrade_is_complete() {
    let mut world = one_shard(3, Config { cluster_version_max: OLDEST_SERVED_VERSION, ..config() });
    let worker = world.connect(1);
    converse(&mut world, worker, "RPUSH a 1 2");
    let replies_and_entries = converse_and_count(&mut world, worker, "BLPOP a 0; BLPOP a 0");
    assert_eq!(replies_and_entries, ("*2 $1 a $1 1 *2 $1 a $1 2".into(), 2));
}

/// A probe is an unordered read, so it would miss a push in flight. Both reasons for a probe are tried: the
/// gateway's replica lacks the key, and another client of the gateway waits for the key.
#[test]
fn a_pop_never_misses_the_push_before_it_in_its_pipeline() {
    for pipeline_order in [PipelineOrder::Connection, PipelineOrder::Shard] {
        let mut world = one_shard(3, Config { pipeline_order, ..config() });
        // The push takes longer than the pop's timeout.
        world.link_delay = Duration::from_millis(20);
        for (node, has_waiter) in (1..=3).flat_map(|node| [(node, false), (node, true)]) {
            let waiter = has_waiter.then(|| blocked_client(&mut world, node, &["BLPOP", "a", "0"]));
            let worker = world.connect(node);
            let push = if has_waiter { "RPUSH a x x" } else { "RPUSH a x" };
            world.send(worker, &pipeline(&format!("{push}; BLPOP a 0.001")));
            world.run_for(Duration::from_secs(1));
            for client in waiter.into_iter().chain([worker]) {
                let replies = receive_line(&mut world, client);
                assert!(replies.ends_with("*2 $1 a $1 x"), "{pipeline_order:?}, node {node}: {replies}");
            }
        }
    }
}
