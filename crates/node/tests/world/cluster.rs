//! What a client may rely on, over several nodes.

use crate::common::{Connection, World, config, request};
use base::{Duration, GroupId, NodeId};
use node::Config;
use node::overview::GroupOverview;
use std::collections::BTreeSet;

/// The node that leads most groups or any, as node 1 sees it.
fn a_leader(world: &World, of: u32) -> NodeId {
    let overview = world.overview(1);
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

/// All nodes have applied the same and agree on it.
fn agree(world: &mut World, nodes: &[u32]) {
    world.pass(Duration::from_secs(1));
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
fn three_nodes_spread_copies_and_leaders_and_answer_alike() {
    let _mark = base::marks::expect("missing_copies_become_learners");
    let mut world = World::cluster(3);
    let overview = world.overview(1);
    assert_eq!(overview.nodes.len(), 3);
    for group in &overview.groups {
        assert_eq!(group.copies.iter().filter(|copy| copy.voter).count(), 3, "{:?}", group.group);
    }
    let clients: Vec<_> = (1..=3).map(|node| world.connect(node)).collect();
    write_keys(&mut world, clients[0], 40, "v");
    for client in &clients {
        read_keys(&mut world, *client, 40, "v");
        assert_eq!(world.call(*client, "DBSIZE"), ":40\r\n");
        assert_eq!(world.call(*client, "WAIT 2 0"), ":1\r\n");
    }
    world.until("every node leads something", |world| {
        let leaders: BTreeSet<_> = world.overview(2).groups.iter().filter_map(|group| group.leader).collect();
        leaders.len() == 3
    });
    agree(&mut world, &[1, 2, 3]);
}

#[test]
fn a_second_node_is_not_said_to_hold_a_copy_that_counts() {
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
        assert_eq!(world.talk(client, &sent), expected, "through node {node}");
    }
}

#[test]
fn a_lost_leader_is_followed_by_another_and_nothing_acknowledged_is_lost() {
    let mut world = World::cluster(3);
    let client = world.connect(1);
    write_keys(&mut world, client, 40, "a");
    world.pass(Duration::from_secs(2));
    let lost = (1..=4)
        .map(|group| a_leader(&world, group))
        .find(|leader| *leader != NodeId(1))
        .expect("another leader");
    world.crash(lost.0);
    write_keys(&mut world, client, 40, "b");
    read_keys(&mut world, client, 40, "b");
    world.restart(lost.0);
    world.until_ready();
    let other = world.connect(lost.0);
    read_keys(&mut world, other, 40, "b");
    agree(&mut world, &[1, 2, 3]);
}

#[test]
fn who_reaches_no_majority_refuses_and_the_others_go_on() {
    let mut world = World::cluster(3);
    let (lonely, others) = (world.connect(3), world.connect(1));
    write_keys(&mut world, others, 20, "a");
    world.isolate(3);
    world.pass(Duration::from_secs(2));
    let refused = world.call(lonely, "SET k0 x");
    assert!(refused.starts_with("-NOQUORUM "), "{refused}");
    let refused = world.call(lonely, "GET k0");
    assert!(refused.starts_with("-NOQUORUM "), "{refused}");
    let refused = world.call(lonely, "DBSIZE");
    assert!(refused.starts_with("-NOQUORUM "), "{refused}");
    assert_eq!(world.call(lonely, "PING"), "+PONG\r\n");
    write_keys(&mut world, others, 20, "b");
    world.heal();
    world.until_ready();
    read_keys(&mut world, lonely, 20, "b");
    agree(&mut world, &[1, 2, 3]);
}

#[test]
fn an_isolated_leader_acknowledges_nothing() {
    let mut world = World::cluster(3);
    let client = world.connect(2);
    write_keys(&mut world, client, 20, "a");
    world.isolate(2);
    // At once, while it still believes to lead.
    let mut sent = Vec::new();
    for key in 0..20 {
        sent.extend(request(&["SET", &format!("k{key}"), "lost"]));
    }
    assert_eq!(world.talk(client, &sent), "");
    let other = world.connect(1);
    write_keys(&mut world, other, 20, "b");
    world.pass(Duration::from_secs(6));
    let refused = world.take(client);
    assert_eq!(refused.matches("\r\n").count(), 20, "{refused}");
    assert!(
        refused
            .split_terminator("\r\n")
            .all(|line| line.starts_with("-UNKNOWN") || line.starts_with("-NOQUORUM")),
        "{refused}"
    );
    world.heal();
    world.until_ready();
    read_keys(&mut world, client, 20, "b");
    agree(&mut world, &[1, 2, 3]);
}

/// `sihai status` said that all was well, and any number was taken for a 1.
#[test]
fn a_node_that_was_cut_off_says_so() {
    let mut world = World::cluster(3);
    let client = world.connect(2);
    let refused = world.call(client, "DEBUG ISOLATE 7");
    assert!(refused.starts_with("-ERR DEBUG ISOLATE takes 1"), "{refused}");
    assert!(world.overview(2).ready);
    assert_eq!(world.call(client, "DEBUG ISOLATE 1"), "+OK\r\n");
    world.pass(Duration::from_secs(5));
    for _ in 0..20 {
        let overview = world.overview(2);
        assert!(
            !overview.ready && overview.not_ready[0].contains("DEBUG ISOLATE 0"),
            "{:?}",
            overview.not_ready
        );
        let led = overview.groups.iter().filter(|group| group.copies.len() > 1 && group.leader.is_some());
        assert_eq!(led.count(), 0, "nobody can use these through it");
        assert!(overview.nodes.iter().all(|node| node.linked == (node.id == overview.me)));
        world.pass(Duration::from_millis(300));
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
        world.pass(Duration::from_millis(500));
        assert_eq!(world.take(client), format!("+OK\r\n+OK\r\n{expected}"), "through node {node}");
    }
    let client = world.connect(2);
    assert_eq!(world.call(client, "HSET hash a 1 b 2 c 3"), ":3\r\n");
    assert_eq!(world.call(client, "OBJECT ENCODING hash"), "$8\r\nlistpack\r\n");
    assert_eq!(world.call(client, "CONFIG SET hash-max-ziplist-entries 2"), "+OK\r\n");
    world.pass(Duration::from_secs(1));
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
    let refused = world.call(client, "CONFIG SET set-max-intset-entries -1");
    assert!(refused.contains("argument must be between 0 and"), "{refused}");
    assert_eq!(world.call(client, "CONFIG SET requirepass secret"), "+OK\r\n");
    world.pass(Duration::from_secs(1));
    let other = world.connect(3);
    assert_eq!(world.call(other, "PING"), "-NOAUTH Authentication required.\r\n");
    assert_eq!(world.call(other, "AUTH secret"), "+OK\r\n");
}

#[test]
fn a_newcomer_gets_everything_by_snapshot() {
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
    agree(&mut world, &[1, 2, 3]);
    world.crash(1);
    read_keys(&mut world, other, 300, &value);
}

/// Found by the simulator's seed 151: the log was long with what couldn't be committed, so that a second snapshot of the
/// same entry was written into the file of the first, and a crash in between could cost the copy.
#[test]
fn a_log_that_is_long_with_what_is_not_committed_makes_no_second_snapshot_of_the_same_entry() {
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
        world.overview(1).groups.iter().all(|group| group.leader.is_some_and(|node| node.0 == 1))
    });
    let value = "x".repeat(100);
    write_keys(&mut world, client, 100, &value);
    world.pass(Duration::from_secs(1));
    let taken = world.overview(1).counters.snapshots_taken;
    world.member(2).disk_hangs = true;
    world.member(3).disk_hangs = true;
    // Each sends as much as makes the log long enough for a snapshot, and then as much again.
    for round in 0..3 {
        let writer = world.connect(1);
        let long = "y".repeat(1_500);
        for key in 0..15 {
            world.send(writer, &request(&["SET", &format!("long {round} {key}"), &long]));
        }
        world.pass(Duration::from_millis(60));
    }
    let taken = world.overview(1).counters.snapshots_taken - taken;
    assert!(taken <= 1, "{taken} snapshots were taken while nothing was applied");
    world.crash(1);
    world.restart(1);
    world.unhang(2);
    world.unhang(3);
    world.until_ready();
    let lost = world.member(1).notes.iter().find(|(_, note)| note.contains("can't be trusted")).cloned();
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
            .flat_map(|node| world.overview(node).groups)
            .filter_map(|group| group.own)
            .map(|own| own.keys)
            .sum()
    };
    assert_eq!(world.call(client, "DBSIZE"), ":30\r\n");
    world.until("all copies are rid of them", |world| keys(world) == 0);
    assert_eq!(world.call(client, "DBSIZE"), ":0\r\n");
    agree(&mut world, &[1, 2, 3]);
}

#[test]
fn a_node_that_stops_hands_its_groups_over() {
    let mut world = World::cluster(3);
    let client = world.connect(1);
    write_keys(&mut world, client, 20, "a");
    let leaving = a_leader(&world, 1).0;
    let other = if leaving == 1 { 2 } else { 1 };
    let client = world.connect(other);
    world.give(leaving, node::Input::Shutdown);
    world.until("it may stop", |world| {
        world.overview(leaving).nodes.iter().all(|node| node.id.0 != leaving || node.leads == 0)
    });
    world.until("everybody knows", |world| {
        world
            .overview(other)
            .groups
            .iter()
            .all(|group| group.leader.is_some_and(|leader| leader.0 != leaving))
    });
    world.crash(leaving);
    read_keys(&mut world, client, 20, "a");
    write_keys(&mut world, client, 20, "b");
}

#[test]
fn a_removed_member_leaves_its_copies_to_others() {
    let mut world = World::cluster(4);
    let client = world.connect(1);
    write_keys(&mut world, client, 20, "a");
    assert_eq!(world.call(client, "SIHAI REMOVE NODE 9"), "-ERR there is no node 9\r\n");
    world.crash(4);
    let reply = world.call(client, "SIHAI REMOVE NODE 4");
    assert_eq!(reply, "+OK\r\n");
    world.until("three nodes are left with all copies", |world| {
        let overview = world.overview(1);
        overview.ready && overview.nodes.len() == 3
    });
    read_keys(&mut world, client, 20, "a");
}

/// Seed 1795635523522 of the simulator: a replaced node's copy was still counted as a voter when the nodes said that they
/// were ready, so the next loss was allowed for, and the shard was left without a majority.
#[test]
fn nobody_is_ready_while_a_copy_on_a_removed_node_counts() {
    let mut world = World::cluster(4);
    world.crash(4);
    let client = world.connect(1);
    assert_eq!(world.call(client, "SIHAI REMOVE NODE 4"), "+OK\r\n");
    let mut waited = false;
    world.until("the copies on the removed node count no more", |world| {
        [1, 2, 3].into_iter().all(|number| {
            let overview = world.overview(number);
            let counts = |group: &GroupOverview| {
                group.copies.iter().any(|copy| copy.voter && copy.replica.node == NodeId(4))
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
fn pipelines_keep_their_order_also_where_every_read_asks_a_majority() {
    let config = node::Config { lease_reads: false, ..crate::common::config() };
    let mut world = World::with(config);
    world.join();
    world.join();
    world.until_ready();
    world.pass(Duration::from_secs(2));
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
        world.pass(Duration::from_secs(1));
        assert_eq!(world.take(client), expected, "through node {node}");
    }
}

#[test]
fn a_leader_whose_disk_hangs_is_followed_by_another() {
    let mut world = World::cluster(3);
    let client = world.connect(1);
    write_keys(&mut world, client, 20, "a");
    world.pass(Duration::from_secs(2));
    let slow = (1..=4)
        .map(|group| a_leader(&world, group))
        .find(|leader| *leader != NodeId(1))
        .expect("another leader");
    world.member(slow.0).disk_hangs = true;
    write_keys(&mut world, client, 20, "b");
    world.until("it leads nothing", |world| {
        world.overview(1).groups.iter().all(|group| group.leader != Some(slow))
    });
    read_keys(&mut world, client, 20, "b");
    world.unhang(slow.0);
    world.until_ready();
    agree(&mut world, &[1, 2, 3]);
}

/// Found by Redis's own tests on a busy machine: whoever applied a command of twenty thousand words was silent for so long that its links
/// were replaced, and with them went what was on its way, again and again.
#[test]
fn who_is_busy_for_a_moment_keeps_its_links_and_who_is_silent_for_longer_gets_new_ones() {
    let mut world = World::cluster(3);
    world.pass(Duration::from_secs(1));
    assert_eq!(world.second_links, 0, "beats come all the time");
    // The other two each ask for a second connection: whether the first is dead shows there.
    for (silence_ms, asks, replaces) in [(100, 0, false), (500, 2, false), (1000, 2, true)] {
        let (asked, replaced) = (world.second_links, world.relinks);
        world.member(3).paused = true;
        world.pass(Duration::from_millis(silence_ms));
        assert!(world.second_links - asked >= asks, "silent for {silence_ms} ms");
        assert_eq!(world.second_links > asked, asks > 0, "silent for {silence_ms} ms");
        assert_eq!(world.relinks > replaced, replaces, "silent for {silence_ms} ms");
        world.member(3).paused = false;
        world.pass(Duration::from_secs(1));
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

/// Waits until a write through this client succeeds on each of 20 keys.
fn serves(world: &mut World, client: Connection) {
    for number in 0..20 {
        let end = world.now + Duration::from_secs(30);
        while world.call(client, &format!("SET k{number} there{number}")) != "+OK\r\n" {
            assert!(world.now < end, "k{number} can't be written within half a minute");
            world.pass(Duration::from_millis(50));
        }
    }
}

/// The members had changed when the first three found together, and only in memory was it known that this was over: whoever came back without the
/// first node waited for its vote for ever.
#[test]
fn two_of_three_are_enough_after_a_power_loss_though_nothing_was_ever_written() {
    let mut world = World::cluster(3);
    world.pass(Duration::from_secs(2));
    for node in 1..=3 {
        world.crash(node);
    }
    for node in 2..=3 {
        world.restart(node);
    }
    let client = world.connect(2);
    serves(&mut world, client);
    write_keys(&mut world, client, 20, "a");
}

/// A copy was moved away from a node and back while nobody could lead. The node then took the second for the successor of the first, which still
/// had a vote, and the shard lost its majority for ever.
#[test]
fn a_copy_that_comes_back_to_its_node_waits_until_the_old_one_has_left() {
    let _mark = base::marks::expect("an_old_copy_leaves_before_another_comes_to_its_node");
    for (lost, back) in [([3, 4], 4), ([2, 4], 4), ([4, 3], 3), ([3, 4], 3)] {
        let mut world = World::cluster_with(4, Config { shards: 16, ..config() });
        let client = world.connect(1);
        serves(&mut world, client);
        lost.into_iter().for_each(|node| world.crash(node));
        world.pass(Duration::from_secs(1));
        world.join();
        world.pass(Duration::from_secs(2));
        world.call(client, &format!("SIHAI REMOVE NODE {}", lost[0]));
        world.pass(Duration::from_secs(2));
        // Also who was removed helps, as long as what it has is needed.
        world.restart(back);
        serves(&mut world, client);
        if back != lost[0] {
            world.until_ready();
        }
        read_keys(&mut world, client, 20, "there");
    }
}

/// Who is removed serves until others have its copies, and then says why it ends.
#[test]
fn a_node_that_is_removed_ends_once_it_isn_t_needed() {
    for node in [1, 4] {
        let mut world = World::cluster(4);
        let client = world.connect(2);
        write_keys(&mut world, client, 20, "a");
        // Whoever leads has led for a while.
        world.pass(Duration::from_secs(3));
        assert_eq!(world.call(client, &format!("SIHAI REMOVE NODE {node}")), "+OK\r\n");
        world.until("it ends", |world| world.members[&NodeId(node)].ended.is_some());
        read_keys(&mut world, client, 20, "a");
        world.until_ready();
    }
}

/// Found in a reading: the only vote went to a node that was down, and nobody led any more.
#[test]
fn who_leaves_keeps_its_vote_until_those_who_remain_can_lead() {
    let _mark = base::marks::expect("voters_stay_until_those_who_remain_can_lead");
    let mut world = World::cluster(3);
    let client = world.connect(2);
    write_keys(&mut world, client, 20, "a");
    world.crash(1);
    world.pass(Duration::from_secs(3));
    assert_eq!(world.call(client, "SIHAI REMOVE NODE 3 FORCE"), "+OK\r\n");
    world.pass(Duration::from_secs(5));
    write_keys(&mut world, client, 20, "b");
    world.restart(1);
    world.until("it ends", |world| world.members[&NodeId(3)].ended.is_some());
    read_keys(&mut world, client, 20, "b");
}

/// Found in a reading: the leader kept its majority, and who couldn't reach it waited for it in vain, as long as the link was cut.
#[test]
fn one_cut_link_keeps_no_node_from_any_key() {
    let _mark = base::marks::expect("a_leader_that_is_cut_off_from_some_makes_way_for_who_reaches_all");
    let mut world = World::cluster(3);
    let clients: Vec<_> = (1..=3).map(|node| world.connect(node)).collect();
    world.pass(Duration::from_secs(3));
    world.cut(1, 2);
    world.pass(Duration::from_secs(3));
    for (client, prefix) in clients.iter().zip(["a", "b", "c"]) {
        write_keys(&mut world, *client, 20, prefix);
    }
    world.pass(Duration::from_secs(10));
    assert!(
        world.overview(3).groups.iter().all(|group| group.leader == Some(NodeId(3))),
        "none is handed back"
    );
    world.heal();
    for node in 1..=3 {
        world.key_led_by(node);
    }
}

/// Nodes are brought to a newer release one by one: what only that knows is used once all know it, and who comes back with the old one is
/// told so, because its copies would differ from the others'.
#[test]
fn a_newer_behaviour_waits_for_the_last_node_and_then_binds_all() {
    let mut world = World::cluster_with(3, node::Config { behaviour: 1, ..crate::common::config() });
    let restart = |world: &mut World, node: u32, behaviour: u32| {
        world.crash(node);
        world.member(node).config.behaviour = behaviour;
        world.restart(node);
    };
    for node in [1, 2] {
        restart(&mut world, node, 2);
        world.until_ready();
    }
    world.pass(Duration::from_secs(5));
    // It may still leave and come back as it is.
    restart(&mut world, 3, 1);
    world.until_ready();
    restart(&mut world, 3, 2);
    world.until_ready();
    world.pass(Duration::from_secs(5));
    let too_old = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
        restart(&mut world, 1, 1);
        world.pass(Duration::from_secs(5));
    }));
    let words = too_old.expect_err("it must not take part").downcast::<String>().expect("a sentence");
    assert!(words.contains("this release is too old for its cluster"), "{words}");
}

/// Whoever sets something uses it through another node in the next moment. Followers heard that it was decided with the next heartbeat, up to 50 ms
/// later: of 50 events that had just been asked for, 31 weren't told.
#[test]
fn what_was_set_holds_on_all_nodes_at_once() {
    let mut world = World::cluster(3);
    let clients: Vec<_> = (1..=3).map(|node| world.connect(node)).collect();
    for round in 0..12 {
        world.pass(Duration::from_millis(round * 7));
        let classes = ["KEA", ""][round as usize % 2];
        let setter = clients[round as usize % 3];
        assert_eq!(
            world.call_words(setter, &["CONFIG", "SET", "notify-keyspace-events", classes]),
            "+OK\r\n"
        );
        for client in &clients {
            let said = world.talk(*client, &request(&["CONFIG", "GET", "notify-keyspace-events"]));
            assert_eq!(said.ends_with("AKE\r\n"), !classes.is_empty(), "{said}");
        }
    }
}

/// Its leaders believed that it had what it had acknowledged, and never sent that again: it stayed behind for ever, and nobody said so.
#[test]
fn a_node_whose_directory_was_put_back_says_so_and_catches_up() {
    let _mark = base::marks::expect("raft: a log is shorter than it was");
    let mut world = World::cluster_with(3, node::Config { shards: 3, ..crate::common::config() });
    let (client, key) = (world.connect(1), world.key_led_by(1));
    let old = world.member(3).disk.duplicate("old");
    for _ in 0..20 {
        world.call(client, &format!("INCR {key}"));
    }
    world.pass(Duration::from_secs(1));
    world.kill(3);
    world.member(3).disk = old;
    world.restart(3);
    world.until_ready();
    world.pass(Duration::from_secs(2));
    let says_so = |(level, text): &(node::api::Level, String)| {
        *level == node::api::Level::Error && text.contains("an old copy")
    };
    assert!(world.member(3).notes.iter().any(says_so), "{:?}", world.member(3).notes);
    // The one who was put back is half of the majority now.
    world.crash(2);
    assert_eq!(world.call(client, &format!("INCR {key}")), ":21\r\n");
}

/// Without the hint each shard waits for 300 to 600 ms.
#[test]
fn a_broken_link_saves_the_random_wait_before_an_election() {
    let mut world = World::cluster_with(3, Config { shards: 16, ..config() });
    world.pass(Duration::from_secs(10));
    let led_by_others = |world: &World| {
        let groups = world.overview(1).groups;
        groups.iter().all(|group| group.leader.is_some_and(|leader| leader != NodeId(3)))
    };
    assert!(!led_by_others(&world));
    world.kill(3);
    world.pass(Duration::from_millis(330));
    assert!(led_by_others(&world));
}
