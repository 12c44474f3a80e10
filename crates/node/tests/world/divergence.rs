//! A replica that a leader contradicts keeps its data, and a comparison finds those that differ unnoticed.

use crate::common::{World, config};
use base::{Duration, NodeId};
use node::Config;
use status::comparison::ComparisonStatus;

/// Three nodes with enough keys for several pages in a shard, and with this value under one of them.
fn filled(value: &str) -> World {
    let mut world = World::cluster(3);
    let client = world.connect(1);
    let pairs: String = (0..5000).map(|n| format!(" {{a}}key{n} {n}")).collect();
    assert_eq!(world.call(client, &format!("MSET{pairs}")), "+OK\r\n");
    assert_eq!(world.call(client, &format!("SET {{a}}key77 {value}")), "+OK\r\n");
    world.run_for(Duration::from_secs(4));
    world
}

fn compare(world: &mut World) -> ComparisonStatus {
    let client = world.connect(1);
    let request: u64 = world.call(client, "SIHAI VERIFY")[1..].trim().parse().expect("it is a number");
    let result = |world: &World| {
        world.status(1).comparison.filter(|it| it.request == request && it.finished_ms.is_some())
    };
    for _ in 0..600 {
        if let Some(result) = result(world) {
            return result;
        }
        assert!(world.call(client, "INCR {a}count").starts_with(':'));
        world.run_for(Duration::from_millis(50));
    }
    panic!("the comparison doesn't end");
}

#[test]
fn a_comparison_passes_beside_writes_and_names_an_absent_node() {
    let mut world = filled("x");
    let result = compare(&mut world);
    assert!(
        result.differences.is_empty() && result.omissions.is_empty() && result.keys >= 5000,
        "{result:?}"
    );
    world.kill(3);
    world.run_for(Duration::from_secs(3));
    assert_eq!(compare(&mut world).omissions, ["node 3 didn't answer, first for shard 1"]);
}

#[test]
fn a_comparison_names_the_nodes_and_the_key_that_differ() {
    // The two histories have the same terms and indexes, so Raft sees no difference.
    let (mut world, mut other) = (filled("x"), filled("y"));
    world.kill(3);
    other.kill(3);
    world.member(3).disk = other.member(3).disk.duplicate("other");
    world.restart(3);
    world.until_ready();
    let expected = format!("the replicas of {} DIFFER: node 1 and 2 against node 3", world.shard_of("a").0);
    assert_eq!(compare(&mut world).differences, [expected.as_str()]);
    assert_eq!(world.status(1).warnings, [expected.as_str()]);

    // Only a user who may read all keys learns the key.
    let client = world.connect(1);
    let with_key = format!("{expected}, first at '{{a}}key77' in database 0");
    assert!(world.call(client, "SIHAI STATUS").contains(&with_key));
    assert_eq!(world.call(client, "ACL SETUSER limited on >password ~other:* +@all"), "+OK\r\n");
    assert_eq!(world.call(client, "AUTH limited password"), "+OK\r\n");
    for command in ["SIHAI STATUS", "INFO everything"] {
        let reply = world.call(client, command);
        assert!(reply.contains(&expected) && !reply.contains("key77"), "{reply}");
    }

    // Without the node that differs, the finding stays.
    world.kill(3);
    world.run_for(Duration::from_secs(3));
    assert_eq!(compare(&mut world).differences, [expected]);
}

#[test]
fn a_comparison_runs_unasked() {
    let mut world = World::with(Config { shards: 1, ..config() });
    let client = world.connect(1);
    assert_eq!(world.call(client, "SET key value"), "+OK\r\n");
    world.run_for(Duration::from_secs(601));
    assert_eq!(world.status(1).comparison.map(|it| (it.keys, it.finished_ms.is_some())), Some((1, true)));
}

/// Nodes 2 and 3 have elected a leader in the term in which node 1 has committed a write that they lack.
fn forked_in_one_term(later_writes: usize) -> World {
    let mut world = World::cluster_with(3, Config { shards: 1, ..config() });
    let admin = world.connect(1);
    world.call(admin, "DATABASE CREATE own MODE LOCAL");
    world.run_for(Duration::from_secs(4));
    (1..=3).for_each(|node| world.kill(node));
    let old_copy = world.member(2).disk.duplicate("old");
    for (nodes, writes) in [([1, 2], 10), ([2, 3], later_writes)] {
        nodes.into_iter().for_each(|node| world.restart(node));
        world.run_for(Duration::from_secs(3));
        let client = world.connect(2);
        (0..writes)
            .for_each(|n| assert_eq!(world.call(client, &format!("SET forked{n} {writes}")), "+OK\r\n"));
        world.run_for(Duration::from_millis(500));
        if nodes[0] == 1 {
            // Node 1 keeps running, because it compares only the entries that it has in memory.
            world.isolate(1);
            world.kill(2);
            world.member(2).disk = old_copy.duplicate("again");
        }
    }
    world.heal();
    world.run_for(Duration::from_secs(5));
    world
}

#[test]
fn a_second_leader_of_one_term_contradicts_too() {
    for later_writes in [0, 3, 30] {
        let faults =
            forked_in_one_term(later_writes).status(2).node(NodeId(1)).expect("a member").faults.clone();
        assert!(faults.iter().any(|fault| fault.name() == "contradicted"), "{later_writes}: {faults:?}");
    }
}

#[test]
fn no_drain_or_lower_factor_counts_on_a_contradicted_replica() {
    let mut world = forked_in_one_term(3);
    let client = world.connect(2);
    assert!(world.call(client, "SHUTDOWN SAFE").contains("would have no majority"));
    assert!(world.call(client, "CONFIG SET replication-factor 1").contains("may hold the only copy"));
}

#[test]
fn a_contradicted_replica_keeps_its_entries_but_not_the_whole_log() {
    let mut world = forked_in_one_term(3);
    for _ in 0..2 {
        world.kill(1);
        world.restart(1);
        world.run_for(Duration::from_secs(3));
        let client = world.connect(1);
        assert_eq!(world.call(client, "SELECT own"), "+OK\r\n");
        for _ in 0..100 {
            assert_eq!(world.call(client, &format!("SET k {}", "v".repeat(60_000))), "+OK\r\n");
            world.run_for(Duration::from_millis(50));
        }
        let disk = &world.member(1).disk;
        let names = disk.names();
        assert!(names.iter().filter(|name| name.starts_with("log-")).count() <= 8, "{names:?}");
        let has_write =
            |name: &String| disk.content(name).is_some_and(|it| it.windows(7).any(|at| at == b"forked9"));
        assert!(names.iter().any(has_write));
    }
}

#[test]
fn no_drain_counts_on_both_ends_of_a_broken_link() {
    let mut world = World::cluster(3);
    world.cut_link(1, 2);
    world.run_for(Duration::from_secs(8));
    let client = world.connect(3);
    assert!(world.call(client, "SHUTDOWN SAFE").contains("would have no majority"));
}

#[test]
fn a_contradicted_replica_keeps_its_data_and_takes_no_further_part() {
    let mut world = World::cluster(3);
    world.run_for(Duration::from_secs(4));
    let write = |world: &mut World, node: u32, prefix: &str| {
        let client = world.connect(node);
        (0..40).for_each(|n| assert_eq!(world.call(client, &format!("SET {prefix}{n} v")), "+OK\r\n"));
    };
    let old_copy = world.member(2).disk.duplicate("old");
    world.kill(3);
    world.run_for(Duration::from_secs(3));
    write(&mut world, 1, "acknowledged");
    write(&mut world, 1, "more");
    [1, 2].into_iter().for_each(|node| world.kill(node));
    world.member(2).disk = old_copy;
    // Their terms must pass node 1's.
    for _ in 0..3 {
        [2, 3].into_iter().for_each(|node| world.restart(node));
        world.run_for(Duration::from_millis(1500));
        [2, 3].into_iter().for_each(|node| world.kill(node));
    }
    [2, 3].into_iter().for_each(|node| world.restart(node));
    world.run_for(Duration::from_secs(2));
    (0..3).for_each(|_| write(&mut world, 2, "later"));
    // Their idle logs are compacted meanwhile.
    world.run_for(Duration::from_secs(10));
    for _ in 0..2 {
        world.restart(1);
        world.run_for(Duration::from_secs(30));
        let own = world.status(1);
        assert!(
            !own.ready && own.groups.iter().skip(1).all(|group| group.local.is_none()),
            "{:?}",
            own.groups
        );
        let faults = world.status(2).node(NodeId(1)).expect("a member").faults.clone();
        assert_eq!(faults.iter().map(|fault| fault.name()).collect::<Vec<_>>(), ["contradicted"]);
        write(&mut world, 1, "forwarded");
        world.kill(1);
    }
    let disk = &world.member(1).disk;
    let has_write =
        |name: &String| disk.content(name).is_some_and(|it| it.windows(14).any(|at| at == b"acknowledged39"));
    assert!(disk.names().iter().any(has_write));

    world.restart(1);
    world.run_for(Duration::from_secs(3));
    let client = world.connect(1);
    for shard in 1..world.status(1).groups.len() {
        assert!(world.call(client, &format!("SIHAI REBUILD {shard}")).contains("/set-aside-"));
        assert!(world.call(client, &format!("SIHAI REBUILD {shard}")).starts_with("-ERR "));
    }
    world.until_ready();
    let result = compare(&mut world);
    assert!(result.differences.is_empty() && result.omissions.is_empty(), "{result:?}");
    let disk = &world.member(1).disk;
    let has_write =
        |name: &String| disk.content(name).is_some_and(|it| it.windows(14).any(|at| at == b"acknowledged39"));
    assert!(disk.names().iter().filter(|name| name.starts_with("set-aside-")).any(has_write));
}
