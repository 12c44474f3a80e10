//! SIHAI GATHER: every node's report through any node, also when peers are silent, old or starting.

use crate::common::{Connection, World, assert_replies, config, request};
use base::Duration;
use node::Config;
use serde::de::DeserializeOwned;
use status::gather::{Clients, Gathered, SlowCommand, Transaction};
use status::json::Report;

mod drop;
mod history;

fn parse<T: DeserializeOwned>(reply: &str) -> Gathered<T> {
    let json = reply.strip_prefix('$').and_then(|rest| rest.split_once("\r\n"));
    serde_json::from_str(json.unwrap_or_else(|| panic!("not a bulk string: {reply}")).1).expect("it is JSON")
}

fn gather<T: DeserializeOwned>(world: &mut World, client: Connection, topic: &str) -> Gathered<T> {
    parse(&world.call(client, &format!("SIHAI GATHER {topic}")))
}

/// The node and age of each status, and the milliseconds that the command took.
fn status_ages(world: &mut World, client: Connection) -> (Vec<(u32, u64)>, u128) {
    let begun = world.now;
    let all = gather::<Report>(world, client, "STATUS");
    assert!(all.reports.iter().all(|it| it.node == it.report.node));
    (all.reports.iter().map(|it| (it.node, it.age_ms)).collect(), world.now.since(begun).as_millis())
}

/// Whether a node reports each member as linked.
fn links(world: &World, node: u32) -> Vec<bool> {
    world.status(node).nodes.iter().map(|node| node.connected).collect()
}

fn run_ms(world: &mut World, ms: u64) {
    world.run_for(Duration::from_millis(ms));
}

#[test]
fn any_node_gathers_the_status_of_all_with_round_trip_times() {
    let mut world = World::cluster(3);
    run_ms(&mut world, 1_000);
    for node in 1..=3 {
        let client = world.connect(node);
        assert_eq!(status_ages(&mut world, client), (vec![(1, 0), (2, 0), (3, 0)], 0));
        let all = gather::<Report>(&mut world, client, "status");
        assert_eq!(all.node, node);
        for member in all.reports.iter().flat_map(|it| &it.report.nodes) {
            assert_eq!(member.rtt_us, (!member.me).then_some(0));
        }
    }
}

#[test]
fn a_slow_peer_has_a_longer_round_trip_time() {
    let mut world = World::cluster(3);
    for _ in 0..30 {
        world.member(3).paused = true;
        run_ms(&mut world, 200);
        world.member(3).paused = false;
        world.run_until_idle();
    }
    let rtts: Vec<u64> = world.status(1).nodes.iter().filter_map(|node| node.rtt_us).collect();
    assert!(matches!(rtts[..], [0, 10_000..=200_000]), "{rtts:?}");
}

#[test]
fn a_silent_peer_is_awaited_briefly_and_then_reported_with_its_age() {
    let mut world = World::cluster(3);
    let client = world.connect(1);
    status_ages(&mut world, client);
    let paused_at = world.now;
    world.member(3).paused = true;
    let (ages, took_ms) = status_ages(&mut world, client);
    assert!((300..=325).contains(&took_ms), "{took_ms}");
    assert_eq!(ages, [(1, 0), (2, 0), (3, took_ms as u64)]);

    world.run_for((paused_at + Duration::from_millis(700)).since(world.now));
    assert_eq!(links(&world, 1), [true, true, false]);
    assert_eq!(world.status(1).nodes[2].rtt_us, None);
    assert_eq!(status_ages(&mut world, client), (vec![(1, 0), (2, 0), (3, 700)], 0));
    assert_eq!(gather::<Clients>(&mut world, client, "CLIENTS").reports.len(), 2, "only a status is kept");

    world.member(3).paused = false;
    world.until("contact", |world| links(world, 1) == [true; 3]);
    assert_eq!(status_ages(&mut world, client).0, [(1, 0), (2, 0), (3, 0)]);
}

#[test]
fn a_late_reply_is_never_taken_for_a_fresh_one() {
    let mut world = World::cluster(3);
    let client = world.connect(1);
    world.member(3).paused = true;
    assert_eq!(status_ages(&mut world, client).0, [(1, 0), (2, 0)]);
    world.member(3).paused = false;
    world.run_until_idle();
    world.member(3).paused = true;
    let (ages, _) = status_ages(&mut world, client);
    assert!(matches!(ages[2], (3, 600..=650)), "{ages:?}");
}

#[test]
fn a_node_without_a_quorum_reports_what_it_knows_and_a_removed_one_is_forgotten() {
    let mut world = World::cluster(4);
    let client = world.connect(1);
    status_ages(&mut world, client);
    world.isolate(1);
    run_ms(&mut world, 5_000);
    assert_eq!(status_ages(&mut world, client), (vec![(1, 0), (2, 5_000), (3, 5_000), (4, 5_000)], 0));
    world.heal();
    world.until_ready();
    assert_eq!(world.call(client, "SIHAI REMOVE NODE 4"), "+OK\r\n");
    world.until("it is gone", |world| world.status(1).nodes.len() == 3);
    assert_eq!(status_ages(&mut world, client).0, [(1, 0), (2, 0), (3, 0)]);
}

#[test]
fn bad_arguments_and_missing_permissions_are_rejected() {
    let mut world = World::single();
    let (admin, client) = (world.connect(1), world.connect(1));
    let usage = "-ERR SIHAI GATHER takes STATUS, HISTORY [since-unix-ms], TRANSACTIONS, SLOWLOG or CLIENTS";
    assert_replies(
        &mut world,
        admin,
        &[
            ("SIHAI GATHER KEYS", usage),
            ("SIHAI GATHER STATUS 1", usage),
            ("SIHAI GATHER HISTORY -1", "-ERR '-1' is not a time in Unix milliseconds"),
            ("ACL SETUSER app on nopass +@all -@admin", "+OK"),
            ("ACL SETUSER watcher on nopass +sihai|gather", "+OK"),
        ],
    );
    let mut assert_denied = |user: &str, topic: &str, command: &str| {
        assert_eq!(world.call(client, &format!("AUTH {user} x")), "+OK\r\n");
        let reply = world.call(client, &format!("SIHAI GATHER {topic}"));
        assert!(reply.starts_with("-NOPERM") && reply.contains(command), "{reply}");
    };
    assert_denied("app", "STATUS", "sihai|gather");
    assert_denied("watcher", "SLOWLOG", "slowlog|get");
    assert_denied("watcher", "CLIENTS", "client|list");
    assert_eq!(status_ages(&mut world, client).0, [(1, 0)]);
    assert_eq!(world.call(admin, "ACL SETUSER watcher +client|list"), "+OK\r\n");
    assert_eq!(gather::<Clients>(&mut world, client, "CLIENTS").reports[0].report.count, 2);
    assert!(world.call(client, "SIHAI GATHER SLOWLOG").starts_with("-NOPERM"));
    assert_eq!(world.call(admin, "ACL SETUSER watcher +slowlog|get ~public:*"), "+OK\r\n");
    assert!(world.call(client, "SIHAI GATHER SLOWLOG").contains("may read all keys"));
    assert_eq!(world.call(admin, "ACL SETUSER watcher %R~*"), "+OK\r\n");
    assert!(world.call(client, "SIHAI GATHER SLOWLOG").contains("reports"));
}

#[test]
fn it_is_served_while_the_node_is_loading() {
    let mut world = World::cluster(3);
    world.key_led_by(3);
    // Its loading lasts until the shards that it led have new leaders.
    world.kill(3);
    world.restart(3);
    let client = world.connect(3);
    assert_eq!(world.call(client, "DEBUG DROP 2 0"), "+OK\r\n");
    let all = gather::<Report>(&mut world, client, "STATUS");
    assert_eq!(all.reports.iter().map(|it| it.report.loading).collect::<Vec<_>>(), [false, false, true]);
    assert!(world.call(client, "GET a").starts_with("-LOADING"));
    assert!(world.call(client, "DEBUG SLEEP 0").starts_with("-LOADING"));
}

#[test]
fn a_loading_node_demands_the_password_that_was_set_while_it_was_down() {
    let mut world = World::cluster(3);
    let admin = world.connect(1);
    world.kill(3);
    run_ms(&mut world, 2_000);
    assert_eq!(world.call(admin, "CONFIG SET requirepass secret"), "+OK\r\n");
    world.isolate(3);
    world.restart(3);
    let clients = [world.connect(3), world.connect(3)];
    world.send(clients[0], &request(&["SIHAI", "GATHER", "CLIENTS"]));
    world.send(clients[1], &request(&["DEBUG", "DROP", "1", "1"]));
    run_ms(&mut world, 200);
    world.heal();
    world.until_ready();
    for client in clients {
        assert!(world.take(client).starts_with("-NOAUTH"));
        assert!(world.call(client, "GET a").starts_with("-NOAUTH"));
    }
}

#[test]
fn protected_mode_holds_while_the_node_is_loading() {
    let mut world = World::cluster_with(3, Config { protected_mode: true, ..config() });
    world.kill(3);
    world.isolate(3);
    world.restart(3);
    let remote = world.connect_from(3, false);
    world.send(remote, &request(&["SIHAI", "GATHER", "CLIENTS"]));
    run_ms(&mut world, 100);
    world.heal();
    world.until_closed(remote);
    let reply = world.take(remote);
    assert!(reply.starts_with("-DENIED") && reply.lines().count() == 1, "{reply}");
}

#[test]
fn it_stays_out_of_the_slow_log_latency_and_monitor() {
    let mut world = World::cluster(3);
    let (client, monitor) = (world.connect(1), world.connect(1));
    assert_eq!(world.call(client, "CONFIG SET latency-monitor-threshold 1"), "+OK\r\n");
    assert_eq!(world.call(monitor, "MONITOR"), "+OK\r\n");
    world.member(3).paused = true;
    assert!(status_ages(&mut world, client).1 >= 300);
    assert_eq!(world.take(monitor), "");
    let cases = [("SLOWLOG LEN", ":0"), ("LATENCY LATEST", "*0"), ("LATENCY HISTOGRAM sihai", "*0")];
    assert_replies(&mut world, client, &cases);
}

#[test]
fn slow_commands_and_clients_of_all_nodes_are_listed_within_limits() {
    let mut world = World::cluster(2);
    let (first, second) = (world.connect(1), world.connect(2));
    (0..120).for_each(|_| _ = world.connect(2));
    run_ms(&mut world, 2_000);
    assert_eq!(world.call(second, "CONFIG SET slowlog-log-slower-than 0"), "+OK\r\n");
    assert_eq!(world.call(second, &format!("CLIENT SETNAME {}", "n".repeat(1_000))), "+OK\r\n");
    (0..120).for_each(|_| _ = world.call(second, "PING"));
    world.exchange(second, &crate::common::request_of(&[b"ECHO", b"\"<\xc3\xa9\xff>"]));

    let slow = &gather::<Vec<SlowCommand>>(&mut world, first, "SLOWLOG").reports[1].report;
    assert_eq!((slow.len(), &slow[0].args[..]), (100, &["ECHO".to_string(), "\"<é\\xff>".to_string()][..]));
    let Clients { count, clients } = &gather::<Clients>(&mut world, first, "CLIENTS").reports[1].report;
    assert_eq!((*count, clients.len()), (121, 100));
    assert_eq!((clients[0].id, clients[0].name.len(), &*clients[0].command), (second.id().0, 256, "echo"));
    assert_eq!((clients[0].idle_s, clients[1].idle_s, &*clients[1].user), (0, 2, "default"));
}

#[test]
fn a_transaction_in_flight_is_listed_by_its_coordinator_and_its_shards() {
    let mut world = World::cluster(3);
    let keys = [world.key_led_by(2), world.key_led_by(3)];
    let (writer, first, second) = (world.connect(1), world.connect(1), world.connect(2));
    assert_replies(&mut world, first, &[("DEBUG DROP 3 1", "+OK")]);
    world.send(writer, &request(&["MSET", &keys[0], "a", &keys[1], "b"]));
    run_ms(&mut world, 50);

    let all = gather::<Vec<Transaction>>(&mut world, second, "TRANSACTIONS");
    let shards = keys.each_ref().map(|key| world.shard_of(key).0.0);
    let listed: Vec<_> = all.reports.iter().flat_map(|it| &it.report).collect();
    assert_eq!(
        listed.iter().map(|txn| txn.prepared_in).collect::<Vec<_>>(),
        [None, Some(shards[0]), Some(shards[1])]
    );
    for txn in &listed {
        assert_eq!((&txn.id, txn.coordinator, txn.shards.len(), txn.age_ms), (&listed[0].id, 1, 2, Some(50)));
    }
    assert_replies(&mut world, first, &[("DEBUG DROP 3 0", "+OK")]);
    run_ms(&mut world, 3_000);
    assert_eq!(world.take(writer), "+OK\r\n");
    let all = gather::<Vec<Transaction>>(&mut world, second, "TRANSACTIONS");
    assert!(all.reports.iter().all(|it| it.report.is_empty()));
}
