//! Guarantees of a multi-node cluster: replication, failover, partitions, membership changes and upgrades.

use crate::common::{Connection, World, config, request};
use base::{Duration, GroupId, NodeId, OrdSet};
use node::{Config, Input};
use status::model::GroupStatus;

/// The leader of group `of`, as node 1 sees it.
fn group_leader(world: &World, of: u32) -> NodeId {
    let overview = world.status(1);
    overview.groups[of as usize].leader.expect("a leader")
}

fn write_keys(world: &mut World, client: Connection, count: usize, value: &str) {
    for key in 0..count {
        assert_eq!(world.call(client, &format!("SET k{key} {value}{key}")), "+OK\r\n");
    }
}

fn read_keys(world: &mut World, client: Connection, count: usize, value: &str) {
    for key in 0..count {
        let value = format!("{value}{key}");
        assert_eq!(world.call(client, &format!("GET k{key}")), format!("${}\r\n{value}\r\n", value.len()));
    }
}

/// Asserts that the given nodes have identical state in every group.
fn assert_converged(world: &mut World, nodes: &[u32]) {
    world.run_for(Duration::from_secs(1));
    let of = |world: &World, node: u32| -> Vec<(GroupId, u64)> {
        world.node(node).digests().into_iter().map(|(group, _, digest)| (group, digest)).collect()
    };
    let first = of(world, nodes[0]);
    assert_eq!(first.len(), 5);
    for node in nodes {
        assert_eq!(of(world, *node), first, "node {node} and node {}", nodes[0]);
    }
}

#[test]
fn three_nodes_spread_replicas_and_leaders_and_reply_alike() {
    let _mark = base::marks::expect("missing_replicas_become_learners");
    let mut world = World::cluster(3);
    let overview = world.status(1);
    assert_eq!(overview.nodes.len(), 3);
    for group in &overview.groups {
        assert_eq!(group.replicas.iter().filter(|replica| replica.voter).count(), 3, "{:?}", group.group);
    }
    let clients: Vec<_> = (1..=3).map(|node| world.connect(node)).collect();
    write_keys(&mut world, clients[0], 40, "v");
    for client in &clients {
        read_keys(&mut world, *client, 40, "v");
        assert_eq!(world.call(*client, "DBSIZE"), ":40\r\n");
        assert_eq!(world.call(*client, "WAIT 2 0"), ":1\r\n");
    }
    world.until("every node leads something", |world| {
        let leaders: OrdSet<_> = world.status(2).groups.iter().filter_map(|group| group.leader).collect();
        leaders.len() == 3
    });
    assert_converged(&mut world, &[1, 2, 3]);
}

#[test]
fn second_node_is_not_reported_as_a_durable_replica() {
    let mut world = World::cluster(2);
    for node in 1..=2 {
        let client = world.connect(node);
        assert_eq!(world.call(client, "SET k v"), "+OK\r\n");
        assert_eq!(world.call(client, "WAIT 1 0"), ":0\r\n");
        let info = world.call(client, "INFO");
        assert!(info.contains("acknowledged_on_disks:1\r\n"), "node {node}: {info}");
    }
}

#[test]
fn a_pipeline_through_any_node_keeps_its_order() {
    let mut world = World::cluster(3);
    for node in 1..=3 {
        let client = world.connect(node);
        let mut sent = Vec::new();
        let mut expected = String::new();
        for number in 1..=50 {
            sent.extend(request(&["INCR", &format!("n{node}")]));
            sent.extend(request(&["GET", &format!("n{node}")]));
            let text = number.to_string();
            expected.push_str(&format!(":{number}\r\n${}\r\n{number}\r\n", text.len()));
        }
        sent.extend(request(&["DBSIZE"]));
        expected.push_str(&format!(":{node}\r\n"));
        assert_eq!(world.exchange(client, &sent), expected, "through node {node}");
    }
}

#[test]
fn failover_loses_no_acknowledged_write() {
    let mut world = World::cluster(3);
    let client = world.connect(1);
    write_keys(&mut world, client, 40, "a");
    world.run_for(Duration::from_secs(2));
    let lost = (1..=4)
        .map(|group| group_leader(&world, group))
        .find(|leader| *leader != NodeId(1))
        .expect("another leader");
    world.crash(lost.0);
    write_keys(&mut world, client, 40, "b");
    read_keys(&mut world, client, 40, "b");
    world.restart(lost.0);
    world.until_ready();
    let other = world.connect(lost.0);
    read_keys(&mut world, other, 40, "b");
    assert_converged(&mut world, &[1, 2, 3]);
}

#[test]
fn minority_rejects_commands_while_the_majority_serves() {
    let mut world = World::cluster(3);
    let (isolated, others) = (world.connect(3), world.connect(1));
    write_keys(&mut world, others, 20, "a");
    world.isolate(3);
    world.run_for(Duration::from_secs(2));
    let rejected = world.call(isolated, "SET k0 x");
    assert!(rejected.starts_with("-NOQUORUM "), "{rejected}");
    let rejected = world.call(isolated, "GET k0");
    assert!(rejected.starts_with("-NOQUORUM "), "{rejected}");
    let rejected = world.call(isolated, "DBSIZE");
    assert!(rejected.starts_with("-NOQUORUM "), "{rejected}");
    assert_eq!(world.call(isolated, "PING"), "+PONG\r\n");
    write_keys(&mut world, others, 20, "b");
    world.heal();
    world.until_ready();
    read_keys(&mut world, isolated, 20, "b");
    assert_converged(&mut world, &[1, 2, 3]);
}

#[test]
fn an_isolated_leader_acknowledges_nothing() {
    let mut world = World::cluster(3);
    let client = world.connect(2);
    write_keys(&mut world, client, 20, "a");
    world.isolate(2);
    // Send at once, while the node still believes that it leads.
    let mut sent = Vec::new();
    for key in 0..20 {
        sent.extend(request(&["SET", &format!("k{key}"), "lost"]));
    }
    assert_eq!(world.exchange(client, &sent), "");
    let other = world.connect(1);
    write_keys(&mut world, other, 20, "b");
    world.run_for(Duration::from_secs(6));
    let rejected = world.take(client);
    assert_eq!(rejected.matches("\r\n").count(), 20, "{rejected}");
    assert!(
        rejected
            .split_terminator("\r\n")
            .all(|line| line.starts_with("-UNKNOWN") || line.starts_with("-NOQUORUM")),
        "{rejected}"
    );
    world.heal();
    world.until_ready();
    read_keys(&mut world, client, 20, "b");
    assert_converged(&mut world, &[1, 2, 3]);
}

/// Regression: `sihai status` reported an isolated node as healthy, and DEBUG ISOLATE treated any number
/// as 1.
#[test]
fn isolated_node_reports_not_ready() {
    let mut world = World::cluster(3);
    let client = world.connect(2);
    let rejected = world.call(client, "DEBUG ISOLATE 7");
    assert!(rejected.starts_with("-ERR DEBUG ISOLATE takes 1"), "{rejected}");
    assert!(world.status(2).ready);
    assert_eq!(world.call(client, "DEBUG ISOLATE 1"), "+OK\r\n");
    world.run_for(Duration::from_secs(5));
    for _ in 0..20 {
        let overview = world.status(2);
        assert!(
            !overview.ready && overview.not_ready[0].contains("DEBUG ISOLATE 0"),
            "{:?}",
            overview.not_ready
        );
        let led = overview.groups.iter().filter(|group| group.replicas.len() > 1 && group.leader.is_some());
        assert_eq!(led.count(), 0, "nobody can use these through it");
        assert!(overview.nodes.iter().all(|node| node.connected == (node.id == overview.me)));
        world.run_for(Duration::from_millis(300));
    }
    assert!(world.call(client, "DBSIZE").starts_with("-NOQUORUM "));
    assert_eq!(world.call(client, "DEBUG ISOLATE 0"), "+OK\r\n");
    world.until_ready();
}

#[test]
fn settings_of_the_cluster_are_the_same_through_every_node() {
    let mut world = World::cluster(3);
    for node in 1..=3 {
        let client = world.connect(node);
        let sent = [
            request(&["SET", "here", &node.to_string()]),
            request(&["SWAPDB", "0", "1"]),
            request(&["GET", "here"]),
        ];
        let expected = if node == 1 { "$-1\r\n".to_string() } else { format!("$1\r\n{}\r\n", node - 1) };
        world.send(client, &sent.concat());
        world.run_for(Duration::from_millis(500));
        assert_eq!(world.take(client), format!("+OK\r\n+OK\r\n{expected}"), "through node {node}");
    }
    let client = world.connect(2);
    assert_eq!(world.call(client, "HSET hash a 1 b 2 c 3"), ":3\r\n");
    assert_eq!(world.call(client, "OBJECT ENCODING hash"), "$8\r\nlistpack\r\n");
    assert_eq!(world.call(client, "CONFIG SET hash-max-ziplist-entries 2"), "+OK\r\n");
    world.run_for(Duration::from_secs(1));
    for node in 1..=3 {
        let other = world.connect(node);
        let shown = world.call(other, "CONFIG GET hash-max-listpack-entries");
        assert_eq!(shown, "*2\r\n$25\r\nhash-max-listpack-entries\r\n$1\r\n2\r\n");
        assert_eq!(world.call(other, "OBJECT ENCODING hash"), "$9\r\nhashtable\r\n");
    }
    let both = "CONFIG SET hash-max-listpack-entries 4 zset-max-listpack-entries 5";
    assert_eq!(world.call(client, both), "+OK\r\n");
    assert_eq!(world.call(client, "OBJECT ENCODING hash"), "$8\r\nlistpack\r\n");
    let mixed = "CONFIG SET maxclients 5 hash-max-listpack-entries 1";
    assert_eq!(world.call(client, mixed), "+OK\r\n");
    assert_eq!(world.call(client, "OBJECT ENCODING hash"), "$9\r\nhashtable\r\n");
    let own = [(client, "5"), (world.connect(3), "10000")];
    for (client, most) in own {
        let shown = world.call(client, "CONFIG GET maxclients");
        assert!(
            shown.ends_with(&format!("\r\n{most}\r\n")),
            "a node's own is set on this node only: {shown}"
        );
    }
    let rejected = world.call(client, "CONFIG SET set-max-intset-entries -1");
    assert!(rejected.contains("argument must be between 0 and"), "{rejected}");
    assert_eq!(world.call(client, "CONFIG SET requirepass secret"), "+OK\r\n");
    world.run_for(Duration::from_secs(1));
    let other = world.connect(3);
    assert_eq!(world.call(other, "PING"), "-NOAUTH Authentication required.\r\n");
    assert_eq!(world.call(other, "AUTH secret"), "+OK\r\n");
}

#[test]
fn joining_nodes_catch_up_by_snapshot() {
    let mut world = World::with(node::Config {
        log_bytes_max: 4 << 10,
        snapshot_chunk_bytes: 1 << 10,
        ..crate::common::config()
    });
    let client = world.connect(1);
    let value = "x".repeat(100);
    write_keys(&mut world, client, 300, &value);
    world.join();
    world.join();
    world.until_ready();
    let other = world.connect(3);
    read_keys(&mut world, other, 300, &value);
    assert_converged(&mut world, &[1, 2, 3]);
    world.crash(1);
    read_keys(&mut world, other, 300, &value);
}

/// Regression, found by the simulator: a long uncommitted log triggered a second snapshot at the same index.
/// It overwrote the first one's file, so a crash in between could lose the replica.
#[test]
fn long_uncommitted_log_causes_no_duplicate_snapshot() {
    let mut world = World::with(node::Config {
        shards: 1,
        log_bytes_max: 4 << 10,
        snapshot_chunk_bytes: 1 << 10,
        ..crate::common::config()
    });
    world.join();
    world.join();
    world.until_ready();
    let client = world.connect(1);
    world.until("node 1 leads", |world| {
        world.status(1).groups.iter().all(|group| group.leader.is_some_and(|node| node.0 == 1))
    });
    let value = "x".repeat(100);
    write_keys(&mut world, client, 100, &value);
    world.run_for(Duration::from_secs(1));
    let taken = world.status(1).counters.snapshots_taken;
    world.member(2).disk_hangs = true;
    world.member(3).disk_hangs = true;
    // Each round appends several times the snapshot threshold.
    for round in 0..3 {
        let writer = world.connect(1);
        let long = "y".repeat(1_500);
        for key in 0..15 {
            world.send(writer, &request(&["SET", &format!("long {round} {key}"), &long]));
        }
        world.run_for(Duration::from_millis(60));
    }
    let taken = world.status(1).counters.snapshots_taken - taken;
    assert!(taken <= 1, "{taken} snapshots were taken while nothing was applied");
    world.crash(1);
    world.restart(1);
    world.resume_disk(2);
    world.resume_disk(3);
    world.until_ready();
    let lost = world.member(1).logs.iter().find(|(_, line)| line.contains("can't be trusted")).cloned();
    assert_eq!(lost, None);
    let client = world.connect(2);
    read_keys(&mut world, client, 100, &value);
}

#[test]
fn keys_expire_alike_on_every_node() {
    let mut world = World::cluster(3);
    let client = world.connect(1);
    for key in 0..30 {
        assert_eq!(world.call(client, &format!("SET k{key} v PX {}", 300 + key * 10)), "+OK\r\n");
    }
    let keys = |world: &World| -> u64 {
        (1..=3)
            .flat_map(|node| world.status(node).groups)
            .filter_map(|group| group.local)
            .map(|own| own.keys)
            .sum()
    };
    assert_eq!(world.call(client, "DBSIZE"), ":30\r\n");
    world.until("all copies are rid of them", |world| keys(world) == 0);
    assert_eq!(world.call(client, "DBSIZE"), ":0\r\n");
    assert_converged(&mut world, &[1, 2, 3]);
}

#[test]
fn stopping_node_transfers_its_leaderships() {
    let mut world = World::cluster(3);
    let client = world.connect(1);
    write_keys(&mut world, client, 20, "a");
    let leaving = group_leader(&world, 1).0;
    let other = if leaving == 1 { 2 } else { 1 };
    let client = world.connect(other);
    world.inject(leaving, node::Input::Shutdown);
    world.until("it may stop", |world| {
        world.status(leaving).nodes.iter().all(|node| node.id.0 != leaving || node.leads == 0)
    });
    world.until("everybody knows", |world| {
        world.status(other).groups.iter().all(|group| group.leader.is_some_and(|leader| leader.0 != leaving))
    });
    world.crash(leaving);
    read_keys(&mut world, client, 20, "a");
    write_keys(&mut world, client, 20, "b");
}

#[test]
fn removed_members_replicas_move_to_other_nodes() {
    let mut world = World::cluster(4);
    let client = world.connect(1);
    write_keys(&mut world, client, 20, "a");
    assert_eq!(world.call(client, "SIHAI REMOVE NODE 9"), "-ERR there is no node 9\r\n");
    world.crash(4);
    let reply = world.call(client, "SIHAI REMOVE NODE 4");
    assert_eq!(reply, "+OK\r\n");
    world.until("three nodes are left with all copies", |world| {
        let overview = world.status(1);
        overview.ready && overview.nodes.len() == 3
    });
    read_keys(&mut world, client, 20, "a");
}

/// Regression, found by the simulator: nodes reported ready while a replaced node's replica still counted as
/// a voter. The next failure was therefore allowed, and left the shard without a majority.
#[test]
fn no_node_is_ready_while_a_removed_node_is_a_voter() {
    let mut world = World::cluster(4);
    world.crash(4);
    let client = world.connect(1);
    assert_eq!(world.call(client, "SIHAI REMOVE NODE 4"), "+OK\r\n");
    let mut waited = false;
    world.until("the copies on the removed node count no more", |world| {
        [1, 2, 3].into_iter().all(|number| {
            let overview = world.status(number);
            let counts = |group: &GroupStatus| {
                group.replicas.iter().any(|replica| replica.voter && replica.id.node == NodeId(4))
            };
            let counted = overview.groups.iter().any(counts);
            waited |= counted && overview.nodes.len() == 3;
            assert!(!(counted && overview.ready && overview.nodes.len() == 3), "{overview:?}");
            !counted && overview.ready
        })
    });
    assert!(waited, "it was never in doubt");
}

#[test]
fn pipelines_keep_their_order_without_lease_reads() {
    let config = node::Config { lease_reads: false, ..crate::common::config() };
    let mut world = World::with(config);
    world.join();
    world.join();
    world.until_ready();
    world.run_for(Duration::from_secs(2));
    for node in 1..=3 {
        let client = world.connect(node);
        let (mut sent, mut expected) = (Vec::new(), String::new());
        for number in 0..30 {
            let key = format!("k{}", number % 3);
            sent.extend(request(&["GET", &key]));
            sent.extend(request(&["SET", &key, &format!("{node}-{number}")]));
            sent.extend(request(&["GET", &key]));
            let before = match (node, number) {
                (1, 0..3) => "$-1".to_string(),
                (_, 0..3) => format!("$4\r\n{}-{}", node - 1, 27 + number),
                _ => format!("${}\r\n{node}-{}", 2 + (number - 3i32).to_string().len(), number - 3),
            };
            let text = format!("{node}-{number}");
            expected.push_str(&format!("{before}\r\n+OK\r\n${}\r\n{text}\r\n", text.len()));
        }
        world.send(client, &sent);
        world.run_for(Duration::from_secs(1));
        assert_eq!(world.take(client), expected, "through node {node}");
    }
}

#[test]
fn leader_with_a_hung_disk_is_replaced() {
    let mut world = World::cluster(3);
    let client = world.connect(1);
    write_keys(&mut world, client, 20, "a");
    world.run_for(Duration::from_secs(2));
    let slow = (1..=4)
        .map(|group| group_leader(&world, group))
        .find(|leader| *leader != NodeId(1))
        .expect("another leader");
    world.member(slow.0).disk_hangs = true;
    write_keys(&mut world, client, 20, "b");
    world.until("it leads nothing", |world| {
        world.status(1).groups.iter().all(|group| group.leader != Some(slow))
    });
    read_keys(&mut world, client, 20, "b");
    world.resume_disk(slow.0);
    world.until_ready();
    assert_converged(&mut world, &[1, 2, 3]);
}

/// Regression, found by Redis's test suite on a busy machine: a node applying a command with 20,000 arguments
/// was silent long enough for its links to be replaced. That dropped the messages in flight, over and over.
#[test]
fn links_survive_a_short_stall_and_are_replaced_after_a_long_one() {
    let mut world = World::cluster(3);
    world.run_for(Duration::from_secs(1));
    assert_eq!(world.second_links, 0, "beats come all the time");
    // Each of the other two nodes opens a second connection, to find out whether the first is dead.
    for (silence_ms, asks, replaces) in [(100, 0, false), (500, 2, false), (1000, 2, true)] {
        let (asked, replaced) = (world.second_links, world.relinks);
        world.member(3).paused = true;
        world.run_for(Duration::from_millis(silence_ms));
        assert!(world.second_links - asked >= asks, "silent for {silence_ms} ms");
        assert_eq!(world.second_links > asked, asks > 0, "silent for {silence_ms} ms");
        assert_eq!(world.relinks > replaced, replaces, "silent for {silence_ms} ms");
        world.member(3).paused = false;
        world.run_for(Duration::from_secs(1));
    }
    world.until_ready();
}

#[test]
fn all_nodes_may_lose_power_at_once() {
    let mut world = World::cluster(3);
    for round in 0..4 {
        let client = world.connect(1);
        write_keys(&mut world, client, 15, &round.to_string());
        for node in 1..=3 {
            world.crash(node);
        }
        for node in 1..=3 {
            world.restart(node);
        }
        world.until_ready();
        let client = world.connect(round % 3 + 1);
        read_keys(&mut world, client, 15, &round.to_string());
    }
}

/// Writes 20 keys through `client`, retrying each until it succeeds.
fn write_keys_with_retry(world: &mut World, client: Connection) {
    for number in 0..20 {
        let end = world.now + Duration::from_secs(30);
        while world.call(client, &format!("SET k{number} there{number}")) != "+OK\r\n" {
            assert!(world.now < end, "k{number} can't be written within half a minute");
            world.run_for(Duration::from_millis(50));
        }
    }
}

/// Regression: the end of the membership change that formed the cluster was known only in memory. Nodes that
/// restarted without the first node waited for its vote forever.
#[test]
fn majority_recovers_from_power_loss_before_any_write() {
    let mut world = World::cluster(3);
    world.run_for(Duration::from_secs(2));
    for node in 1..=3 {
        world.crash(node);
    }
    for node in 2..=3 {
        world.restart(node);
    }
    let client = world.connect(2);
    write_keys_with_retry(&mut world, client);
    write_keys(&mut world, client, 20, "a");
}

/// Regression: a replica was moved off a node and back while the group had no leader. The node treated the
/// new replica as the successor of the old one, which was still a voter, and the shard lost its majority
/// permanently.
#[test]
fn new_replica_waits_until_the_old_one_on_its_node_is_removed() {
    let _mark = base::marks::expect("old_replica_leaves_before_replacement");
    for (lost, back) in [([3, 4], 4), ([2, 4], 4), ([4, 3], 3), ([3, 4], 3)] {
        let mut world = World::cluster_with(4, Config { shards: 16, ..config() });
        let client = world.connect(1);
        write_keys_with_retry(&mut world, client);
        lost.into_iter().for_each(|node| world.crash(node));
        world.run_for(Duration::from_secs(1));
        world.join();
        world.run_for(Duration::from_secs(2));
        world.call(client, &format!("SIHAI REMOVE NODE {}", lost[0]));
        world.run_for(Duration::from_secs(2));
        // A removed node takes part too, as long as its replicas are needed.
        world.restart(back);
        write_keys_with_retry(&mut world, client);
        if back != lost[0] {
            world.until_ready();
        }
        read_keys(&mut world, client, 20, "there");
    }
}

/// A removed node serves until its replicas have moved, and then exits with a reason.
#[test]
fn removed_node_exits_once_it_is_not_needed() {
    for node in [1, 4] {
        let mut world = World::cluster(4);
        let client = world.connect(2);
        write_keys(&mut world, client, 20, "a");
        // Let the leaderships stabilize.
        world.run_for(Duration::from_secs(3));
        assert_eq!(world.call(client, &format!("SIHAI REMOVE NODE {node}")), "+OK\r\n");
        world.until("it ends", |world| world.members[&NodeId(node)].exit_reason.is_some());
        read_keys(&mut world, client, 20, "a");
        world.until_ready();
    }
}

/// Regression: the only vote went to a node that was down, which left the group without a leader.
#[test]
fn leaving_node_keeps_its_vote_until_the_others_can_elect_a_leader() {
    let _mark = base::marks::expect("voters_stay_until_successors_can_lead");
    let mut world = World::cluster(3);
    let client = world.connect(2);
    write_keys(&mut world, client, 20, "a");
    world.crash(1);
    world.run_for(Duration::from_secs(3));
    assert_eq!(world.call(client, "SIHAI REMOVE NODE 3 FORCE"), "+OK\r\n");
    world.run_for(Duration::from_secs(5));
    write_keys(&mut world, client, 20, "b");
    world.restart(1);
    world.until("it ends", |world| world.members[&NodeId(3)].exit_reason.is_some());
    read_keys(&mut world, client, 20, "b");
}

/// Regression: the leader kept its majority, so a node that couldn't reach it waited for as long as the link
/// was cut.
#[test]
fn partial_partition_leaves_all_keys_reachable_from_all_nodes() {
    let _mark = base::marks::expect("leader_yields_to_better_connected_peer");
    let mut world = World::cluster(3);
    let clients: Vec<_> = (1..=3).map(|node| world.connect(node)).collect();
    world.run_for(Duration::from_secs(3));
    world.cut_link(1, 2);
    world.run_for(Duration::from_secs(3));
    for (client, prefix) in clients.iter().zip(["a", "b", "c"]) {
        write_keys(&mut world, *client, 20, prefix);
    }
    world.run_for(Duration::from_secs(10));
    assert!(
        world.status(3).groups.iter().all(|group| group.leader == Some(NodeId(3))),
        "none is handed back"
    );
    world.heal();
    for node in 1..=3 {
        world.key_led_by(node);
    }
}

/// In a rolling upgrade the cluster version rises only once all nodes support it. A node that then returns
/// with the old release exits with an explanation, because its replicas would diverge.
#[test]
fn info_has_current_rates_the_peak_of_memory_and_subscriptions() {
    let mut world = World::single();
    let (client, subscriber) = (world.connect(1), world.connect(1));
    let field = |world: &mut World, name: &str| -> u64 {
        let info = world.call(client, "INFO");
        info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':')?.parse().ok()).expect(name)
    };
    world.call(subscriber, "PSUBSCRIBE news.*");
    world.call(client, "SETRANGE large 1000000 x");
    for _ in 0..200 {
        world.send(client, &crate::common::request(&["PING"]));
        world.run_for(Duration::from_millis(10));
    }
    world.take(client);
    assert!((90..=110).contains(&field(&mut world, "instantaneous_ops_per_sec")));
    world.call(client, "DEL large");
    world.run_for(Duration::from_secs(3));
    assert_eq!(field(&mut world, "instantaneous_ops_per_sec"), 0);
    assert!(field(&mut world, "used_memory_peak") > field(&mut world, "used_memory") + 900_000);
    assert_eq!(["pubsub_patterns", "pubsub_channels"].map(|name| field(&mut world, name)), [1, 0]);
}

#[test]
fn cluster_version_rises_after_the_last_upgrade_and_rejects_old_nodes() {
    let old = catalog::OLDEST_SERVED_VERSION;
    let mut world =
        World::cluster_with(3, node::Config { cluster_version_max: old, ..crate::common::config() });
    let restart = |world: &mut World, node: u32, version: u32| {
        world.crash(node);
        world.member(node).config.cluster_version_max = version;
        world.restart(node);
    };
    for node in [1, 2] {
        restart(&mut world, node, old + 1);
        world.until_ready();
    }
    world.run_for(Duration::from_secs(5));
    // The old node may still restart without upgrading.
    restart(&mut world, 3, old);
    world.until_ready();
    restart(&mut world, 3, old + 1);
    world.until_ready();
    world.run_for(Duration::from_secs(5));
    let too_old = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
        restart(&mut world, 1, old);
        world.run_for(Duration::from_secs(5));
    }));
    let message = too_old.expect_err("it must not take part").downcast::<String>().expect("a sentence");
    assert!(message.contains("this release is too old for its cluster"), "{message}");
}

/// A client may change a setting and rely on it through another node right away. Regression: followers
/// learned of the commit only with the next heartbeat, up to 50 ms later, and missed keyspace events that had
/// just been enabled.
#[test]
fn config_changes_apply_on_all_nodes_before_the_reply() {
    let mut world = World::cluster(3);
    let clients: Vec<_> = (1..=3).map(|node| world.connect(node)).collect();
    for round in 0..12 {
        world.run_for(Duration::from_millis(round * 7));
        let classes = ["KEA", ""][round as usize % 2];
        let setter = clients[round as usize % 3];
        assert_eq!(world.call_args(setter, &["CONFIG", "SET", "notify-keyspace-events", classes]), "+OK\r\n");
        for client in &clients {
            let reply = world.exchange(*client, &request(&["CONFIG", "GET", "notify-keyspace-events"]));
            assert_eq!(reply.ends_with("AKE\r\n"), !classes.is_empty(), "{reply}");
        }
    }
}

/// Regression: the leaders believed that the node still had the entries it had acknowledged, and never resent
/// them. It lagged forever, with no log line.
#[test]
fn node_restored_from_an_old_directory_logs_it_and_catches_up() {
    let _mark = base::marks::expect("raft: a log is shorter than it was");
    let mut world = World::cluster_with(3, node::Config { shards: 3, ..crate::common::config() });
    let (client, key) = (world.connect(1), world.key_led_by(1));
    let old = world.member(3).disk.duplicate("old");
    for _ in 0..20 {
        world.call(client, &format!("INCR {key}"));
    }
    world.run_for(Duration::from_secs(1));
    world.kill(3);
    world.member(3).disk = old;
    world.restart(3);
    world.until_ready();
    world.run_for(Duration::from_secs(2));
    let is_warning = |(level, text): &(node::api::Level, String)| {
        *level == node::api::Level::Error && text.contains("an old copy")
    };
    assert!(world.member(3).logs.iter().any(is_warning), "{:?}", world.member(3).logs);
    // The restored node is now needed for the majority.
    world.crash(2);
    assert_eq!(world.call(client, &format!("INCR {key}")), ":21\r\n");
}

/// Without the hint from the broken link, each shard waits 300 to 600 ms.
#[test]
fn broken_link_skips_the_randomized_election_delay() {
    let mut world = World::cluster_with(3, Config { shards: 16, ..config() });
    world.run_for(Duration::from_secs(10));
    let led_by_others = |world: &World| {
        let groups = world.status(1).groups;
        groups.iter().all(|group| group.leader.is_some_and(|leader| leader != NodeId(3)))
    };
    assert!(!led_by_others(&world));
    world.kill(3);
    world.run_for(Duration::from_millis(330));
    assert!(led_by_others(&world));
}

/// Regression: a read waited for the end of the log because another client had written through its gateway.
/// Once that write was applied, the same client's next read had nothing to wait for, and returned an older
/// value than the first.
#[test]
fn reads_of_one_connection_are_monotonic() {
    let request_timeout = Duration::from_millis(100);
    let mut world = World::cluster_with(3, Config { request_timeout, ..config() });
    let key = world.key_led_by(2);
    world.run_for(Duration::from_secs(2));
    let (reader, neighbour, writer) = (world.connect(1), world.connect(1), world.connect(2));
    world.member(1).disk_hangs = true;
    world.member(3).disk_hangs = true;
    assert_eq!(world.exchange(neighbour, &request(&["SET", &key, "old"])), "");
    // A read waits for another client's write only if that write has timed out.
    world.run_for(request_timeout * 2);
    assert!(world.take(neighbour).starts_with("-UNKNOWN"));
    world.member(2).disk_hangs = true;
    assert_eq!(world.exchange(writer, &request(&["SET", &key, "new"])), "");
    assert_eq!(world.exchange(reader, &request(&["GET", &key])), "");
    world.resume_disk(3);
    world.run_until_idle();
    assert_eq!(world.take(writer), "");
    assert_eq!(world.exchange(reader, &request(&["GET", &key])), "");
    world.resume_disk(2);
    world.run_until_idle();
    assert_eq!(world.take(reader), "$3\r\nnew\r\n".repeat(2));
}

/// Regression: a delayed join request from the same address replaced a node that had just been accepted,
/// which then waited forever.
#[test]
fn node_removed_before_it_has_any_state_exits_with_a_reason() {
    let mut world = World::cluster(3);
    (1..=3).for_each(|node| world.cut_link(node, 4));
    let new = world.join();
    world.inject(new, Input::Removed { by: NodeId(1) });
    world.run_for(Duration::from_secs(1));
    assert!(world.member(new).exit_reason.as_ref().is_some_and(|why| why.contains("join anew")));
}
