//! Client-visible latency under faults, with the default timeouts. Time is virtual and disks and links are
//! instant, so these bounds test the protocol's timers, not the machine. `bench/run --only recovery` measures
//! real time.

use crate::available::world_with;
use crate::common::{Connection, World, request};
use base::Duration;
use node::Config;

/// The longest outage allowed for a client of a healthy node after a fault: worst case and median.
const OUTAGE_MAX: Duration = Duration::from_secs(3);
const OUTAGE_MEDIAN_MAX: Duration = Duration::from_secs(1);
/// The longest that any command may wait for its reply or error.
const REPLY_MAX: Duration = Duration::from_secs(5);
/// The longest that a write to an available database may take, regardless of partitions.
const AVAILABLE_WRITE_MAX: Duration = Duration::from_millis(50);
/// Enough keys to have one in every shard.
const KEYS: usize = 24;

fn config(seed: u64) -> Config {
    Config { seed, ..crate::common::config() }
}

/// Three nodes that all lead shards.
fn balanced_cluster(config: Config) -> World {
    let mut world = World::cluster_with(3, config);
    (1..=3).for_each(|node| _ = world.key_led_by(node));
    world.run_for(Duration::from_secs(1));
    world
}

/// A command's reply, and how long it took.
fn timed(world: &mut World, client: Connection, command: &str) -> (String, Duration) {
    let begun = world.now;
    let reply = world.call(client, command);
    (reply, world.now.since(begun))
}

/// The time until a client of `node` has written to every shard, retrying failed writes.
fn outage(world: &mut World, node: u32) -> Duration {
    let (begun, client) = (world.now, world.connect(node));
    for key in 0..KEYS {
        while world.call(client, &format!("SET k{key} v")) != "+OK\r\n" {
            assert!(world.now.since(begun) < OUTAGE_MAX, "node {node} can't write k{key}");
            world.run_for(Duration::from_millis(10));
        }
    }
    world.now.since(begun)
}

/// Applies `fault` to each node in turn, and asserts the outage bounds at another node.
fn assert_short_outages(fault: impl Fn(&mut World, u32)) {
    let of_victim = |victim: u32| {
        let mut world = balanced_cluster(config(victim.into()));
        fault(&mut world, victim);
        outage(&mut world, victim % 3 + 1)
    };
    let mut outages = [1, 2, 3].map(of_victim);
    outages.sort();
    let [least, median, worst] = outages;
    assert!(least > Duration::ZERO, "the fault hit a leader");
    assert!(median < OUTAGE_MEDIAN_MAX && worst < OUTAGE_MAX, "{outages:?}");
}

#[test]
fn the_others_serve_soon_after_a_node_is_killed() {
    assert_short_outages(World::kill);
}

#[test]
fn the_others_serve_soon_after_a_node_is_isolated() {
    assert_short_outages(World::isolate);
}

/// Its links stay up, as they do at first when a cable is pulled.
#[test]
fn the_others_serve_soon_after_a_node_stalls() {
    assert_short_outages(|world, node| world.member(node).paused = true);
}

#[test]
fn graceful_shutdown_costs_less_than_an_election() {
    let mut world = balanced_cluster(config(1));
    let begun = world.now;
    world.inject(1, node::Input::Shutdown);
    world.until("it has stopped", |world| world.is_stopped(1));
    world.kill(1);
    outage(&mut world, 2);
    assert!(world.now.since(begun) < config(1).election_timeout, "{:?}", world.now.since(begun));
}

#[test]
fn a_majority_serves_soon_after_all_nodes_were_killed() {
    for absent in 1..=3 {
        let mut world = balanced_cluster(config(absent.into()));
        outage(&mut world, 1);
        (1..=3).for_each(|node| world.kill(node));
        (1..=3).filter(|node| *node != absent).for_each(|node| world.restart(node));
        let took = outage(&mut world, absent % 3 + 1);
        assert!(took < OUTAGE_MAX, "without node {absent}: {took:?}");
    }
}

#[test]
fn a_new_node_is_ready_without_an_election_timeout() {
    let mut world = World::new(config(1));
    let begun = world.now;
    world.until_ready();
    assert!(world.now.since(begun) < config(1).election_timeout, "{:?}", world.now.since(begun));
}

#[test]
fn all_groups_have_three_voters_within_two_seconds_of_the_third_join() {
    let mut world = World::cluster_with(2, Config { shards: 16, ..config(1) });
    let begun = world.now;
    world.join_ready();
    world.until("three voters", |world| {
        let mut groups = (1..=3).flat_map(|node| world.status(node).groups);
        groups.all(|group| group.replicas.iter().filter(|copy| copy.voter).count() == 3)
    });
    assert!(world.now.since(begun) < Duration::from_secs(2), "{:?}", world.now.since(begun));
}

/// Runs `check` twice with node 3 isolated: once with broken links, once with silent peers.
fn for_each_kind_of_isolation(check: impl Fn(&mut World, Connection)) {
    for is_silence in [false, true] {
        // A paused node would accept a new link here, which counts as liveness. Behind a pulled cable it
        // wouldn't.
        let mut world = balanced_cluster(Config { link_timeout: Some(Duration::from_secs(60)), ..config(1) });
        let client = world.connect(3);
        if is_silence {
            (1..=2).for_each(|node| world.member(node).paused = true);
        } else {
            world.isolate(3);
        }
        check(&mut world, client);
    }
}

#[test]
fn node_without_a_majority_detects_it_soon_and_then_rejects_immediately() {
    for_each_kind_of_isolation(|world, client| {
        let begun = world.now;
        for key in 0..KEYS {
            while !world.call(client, &format!("GET k{key}")).starts_with("-NOQUORUM ") {
                assert!(world.now.since(begun) < OUTAGE_MAX, "k{key} isn't refused");
                world.run_for(Duration::from_millis(10));
            }
        }
        assert!(world.now.since(begun) < OUTAGE_MAX, "{:?}", world.now.since(begun));
        for key in 0..KEYS {
            for command in [format!("GET k{key}"), format!("SET k{key} v"), "DBSIZE".to_string()] {
                let (reply, took) = timed(world, client, &command);
                assert!(reply.starts_with("-NOQUORUM "), "{command}: {reply}");
                assert!(took < Duration::from_millis(500), "{command}: {took:?}");
            }
        }
    });
}

#[test]
fn commands_in_flight_when_the_majority_is_lost_are_answered_within_five_seconds() {
    for_each_kind_of_isolation(|world, _| {
        let keys: Vec<String> = (0..KEYS).map(|key| format!("k{key}")).collect();
        let mut commands: Vec<Vec<&str>> = vec![vec!["DBSIZE"], vec!["MSET", "{a}", "1", "{b}", "1"]];
        commands.extend(keys.iter().flat_map(|key| [vec!["INCR", key], vec!["GET", key]]));
        let clients: Vec<Connection> = commands.iter().map(|_| world.connect(3)).collect();
        clients.iter().zip(&commands).for_each(|(client, command)| world.send(*client, &request(command)));
        world.run_for(REPLY_MAX);
        for (client, command) in clients.into_iter().zip(&commands) {
            assert!(!world.take(client).is_empty(), "{command:?} has no reply");
        }
    });
}

/// Every retry is executed. An overloaded leader that takes longer than the retry interval would never catch
/// up.
#[test]
fn read_is_not_retried_against_a_silent_leader() {
    let timeout = Duration::from_secs(60);
    let mut world =
        World::cluster_with(2, Config { election_timeout: timeout, request_timeout: timeout, ..config(1) });
    world.forward_reads();
    let client = world.connect(2);
    assert_eq!(world.call(client, "SET key v"), "+OK\r\n");
    let hits = world.status(1).counters.keyspace_hits;
    world.member(1).paused = true;
    world.send(client, &request(&["GET", "key"]));
    world.run_for(Duration::from_secs(5));
    world.member(1).paused = false;
    world.run_for(Duration::from_secs(1));
    assert_eq!(world.take(client), "$1\r\nv\r\n");
    assert_eq!(world.status(1).counters.keyspace_hits - hits, 1);
}

#[test]
fn available_writes_never_wait_for_a_partition_and_converge_soon_after_it() {
    const ROUNDS: usize = 20;
    let (mut world, clients) = world_with(4, config(1));
    world.run_for(Duration::from_secs(1));
    for (one, other) in [(1, 3), (1, 4), (2, 3), (2, 4)] {
        world.cut_link(one, other);
    }
    // The rounds span the elections and the failure detector's verdicts.
    for round in 0..ROUNDS {
        for (node, client) in clients.iter().enumerate() {
            for command in ["INCR count".to_string(), format!("SADD set {node}:{round}")] {
                let (reply, took) = timed(&mut world, *client, &command);
                assert!(
                    reply.starts_with(':') && took < AVAILABLE_WRITE_MAX,
                    "{command}: {reply} after {took:?}"
                );
            }
        }
        world.run_for(Duration::from_millis(300));
    }
    assert_eq!(world.call(clients[0], "SCARD set"), format!(":{}\r\n", 2 * ROUNDS));
    world.heal();
    world.run_for(Duration::from_secs(3));
    for client in clients {
        assert_eq!(world.call(client, "GET count"), format!("$2\r\n{}\r\n", 4 * ROUNDS));
        assert_eq!(world.call(client, "SCARD set"), format!(":{}\r\n", 4 * ROUNDS));
    }
}
