//! The balancer splits and moves shards, and an operator can take over.

use crate::common::{Connection, World, assert_replies, config};
use base::Duration;
use catalog::balance::Thresholds;
use node::Config;

/// Three nodes with 100 kB, which these thresholds take for much.
fn cluster(shards: u32) -> (World, Connection) {
    let balance = Thresholds {
        base_bytes: 4_000,
        spread_bytes: 10_000,
        new_host_delay: Duration::from_secs(8),
        ..Thresholds::default()
    };
    let mut world = World::cluster_with(3, Config { shards, balance, idle_groups_per_tick: 0, ..config() });
    let client = world.connect(1);
    for number in 0..100 {
        assert_eq!(world.call(client, &format!("SET key{number} {}", "v".repeat(1000))), "+OK\r\n");
    }
    world.run_for(Duration::from_secs(6));
    (world, client)
}

/// The number of shards on each node.
fn replicas(world: &World) -> Vec<usize> {
    world.status(1).nodes.iter().map(|node| node.replicas - 1).collect()
}

fn logged(world: &World, words: &str) -> usize {
    world.members.values().flat_map(|member| &member.logs).filter(|(_, line)| line.contains(words)).count()
}

#[test]
fn a_fourth_node_causes_splits_only_once_it_has_stayed() {
    let (mut world, client) = cluster(1);
    assert_replies(&mut world, client, &[("CONFIG SET auto-split yes", "+OK")]);
    world.join_ready();
    world.run_for(Duration::from_secs(5));
    assert_eq!(replicas(&world), [1, 1, 1, 0]);
    world.run_for(Duration::from_secs(20));
    let counts = replicas(&world);
    assert!(world.status(1).shards == 3 && counts.iter().all(|count| *count >= 2), "{counts:?}");
    assert_eq!(logged(&world, "too few shards to use all nodes"), 2);
    assert_eq!(logged(&world, "to node 4: the first holds more data"), 2);
    assert!((1..=4).all(|node| !world.status(node).is_balancing));
    assert_replies(&mut world, client, &[("DBSIZE", ":100")]);
}

#[test]
fn one_large_key_causes_no_split() {
    let (mut world, client) = cluster(1);
    assert_replies(&mut world, client, &[("SETRANGE large 2000000 x", ":2000001")]);
    assert_replies(&mut world, client, &[("CONFIG SET auto-split yes shard-bytes-max 1mb", "+OK")]);
    world.run_for(Duration::from_secs(5));
    assert_eq!(world.status(1).shards, 1);
    assert_replies(&mut world, client, &[("COPY large other", ":1")]);
    world.until("it is split", |world| world.status(1).shards == 2);
    assert_eq!(logged(&world, "larger than shard-bytes-max"), 1);
}

#[test]
fn a_few_large_keys_among_many_small_ones_are_split() {
    let (mut world, client) = cluster(1);
    world.skips_checks = true;
    let pairs: String = (0..5000).map(|n| format!(" small{n} v")).collect();
    assert_replies(&mut world, client, &[(&format!("MSET{pairs}"), "+OK")]);
    for n in 0..4 {
        assert_replies(&mut world, client, &[(&format!("SETRANGE large{n} 999999 x"), ":1000000")]);
    }
    assert_replies(&mut world, client, &[("CONFIG SET auto-split yes shard-bytes-max 4mb", "+OK")]);
    world.run_for(Duration::from_secs(3));
    let sizes = Vec::from_iter(world.status(1).groups[1..].iter().map(|it| it.local.unwrap().memory_bytes));
    assert!(sizes.len() == 2 && sizes.iter().all(|bytes| *bytes > 2_000_000), "{sizes:?}");
}

#[test]
fn nothing_moves_while_a_node_is_down() {
    let (mut world, _) = cluster(4);
    world.crash(3);
    world.join();
    world.run_for(Duration::from_secs(5));
    assert_eq!(replicas(&world), [4, 4, 4, 0]);
    world.restart(3);
    world.run_for(Duration::from_secs(10));
    assert_eq!(replicas(&world), [3; 4]);
}

#[test]
fn an_operators_move_stays() {
    let (mut world, client) = cluster(2);
    assert_replies(&mut world, client, &[("CONFIG SET auto-balance no", "+OK")]);
    world.join_ready();
    world.run_for(Duration::from_millis(200));
    for (command, error) in [
        ("SIHAI MOVE 0 1 4", "every node has a replica of the meta group"),
        ("SIHAI MOVE 9 1 4", "there is no shard '9'"),
        ("SIHAI MOVE 1 1 7", "node 7 isn't a member"),
        ("SIHAI MOVE 1 4 1", "the first has no replica of it"),
        ("SIHAI MOVE 1 1 2", "the second has a replica of it already"),
        ("CONFIG SET shard-bytes-max 8", "at least 1mb"),
    ] {
        let reply = world.call(client, command);
        assert!(reply.starts_with("-ERR ") && reply.contains(error), "{command}: {reply}");
    }
    assert_replies(&mut world, client, &[("SIHAI MOVE 1 1 4", "+OK"), ("SIHAI MOVE 2 1 4", "+OK")]);
    world.join_ready();
    world.run_for(Duration::from_secs(3));
    assert_eq!((replicas(&world), logged(&world, "an operator has asked")), (vec![0, 2, 2, 2, 0], 2));
    assert!(world.status(1).groups[1..].iter().all(|shard| shard.local.is_none()));
    world.crash(5);
    world.run_for(Duration::from_secs(2));
    assert!(world.call(client, "SIHAI MOVE 1 2 5").contains("node 5 is down"));
    assert!(world.call(client, "SIHAI LEADER 1 5").contains("node 5 is down"));
    assert_replies(&mut world, client, &[("DBSIZE", ":100")]);
}

/// Regression: the moved replica was destroyed, although the others still needed its vote.
#[test]
fn a_shard_survives_the_loss_of_its_leader_at_the_end_of_a_move() {
    let mut world = World::cluster_with(4, Config { shards: 1, ..config() });
    let client = world.connect(1);
    assert_replies(&mut world, client, &[("CONFIG SET auto-balance no", "+OK"), ("SET key 1", "+OK")]);
    world.run_for(Duration::from_secs(3));
    let leader = world.leader_of("key");
    let voters = |world: &World| {
        let replicas = world.status(leader).groups.swap_remove(1).replicas;
        Vec::from_iter(replicas.iter().filter(|it| it.voter).map(|it| it.id.node.0))
    };
    let before = voters(&world);
    let from = *before.iter().find(|it| **it != leader).unwrap();
    let to = (1..=4).find(|it| !before.contains(it)).unwrap();
    world.link_delay = Duration::from_millis(1);
    assert_eq!(world.call(client, &format!("SIHAI MOVE 1 {from} {to}")), "+OK\r\n");
    world.until("the move ends at the leader", |world| !voters(world).contains(&from));
    // Only the replica that has left learns of that.
    voters(&world).into_iter().filter(|it| *it != leader).for_each(|it| world.cut_link(leader, it));
    world.run_for(Duration::from_millis(100));
    world.crash(leader);
    world.run_for(Duration::from_secs(3));
    let client = world.connect(to);
    assert_replies(&mut world, client, &[("INCR key", ":2")]);
}
