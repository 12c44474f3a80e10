//! How clients are led away from a node that is cut off or draining.

use crate::common::{Connection, World, assert_replies, config, receive, request};
use base::Duration;
use node::{Config, Input};
use resp::Frame;

const SECOND: Duration = Duration::from_secs(1);

fn cluster(setting: &str) -> World {
    let mut world = World::cluster_with(3, Config { drain_delay: SECOND, ..config() });
    let admin = world.connect(1);
    assert_replies(
        &mut world,
        admin,
        &[(&format!("CONFIG SET {setting}"), "+OK"), ("DATABASE CREATE carts MODE available", ":16")],
    );
    world.run_for(SECOND * 4);
    world
}

fn library_client(world: &mut World, node: u32) -> Connection {
    let client = world.connect(node);
    assert_replies(world, client, &[("CLIENT SETINFO LIB-NAME test", "+OK")]);
    client
}

fn cut_off(world: &mut World, node: u32) {
    world.isolate(node);
    world.run_for(SECOND * 5 / 2);
}

fn ask(world: &mut World, node: u32, command: &str) -> String {
    let client = world.connect(node);
    world.call(client, command)
}

/// The first word of each reply that a client has received, and whether its connection is closed.
fn outcome(world: &mut World, client: Connection) -> (String, bool) {
    let text = world.take(client);
    let words: Vec<&str> = text.lines().filter_map(|line| line.split(' ').next()).collect();
    (words.join(" "), world.client(client).closed)
}

#[test]
fn cut_off_node_closes_only_refused_connections_of_libraries() {
    let mut world = cluster("on-no-quorum auto");
    let [refused, eager, idle, available] = [0; 4].map(|_| library_client(&mut world, 1));
    let plain = world.connect(1);
    world.call(available, "SELECT carts");
    cut_off(&mut world, 1);
    assert!(world.call(eager, "GET a").starts_with("-NOQUORUM"));
    assert!(!world.client(eager).closed, "a pool would hide that");
    assert_eq!(world.call(eager, "PING"), "");
    for client in [refused, available, plain] {
        world.send(client, b"SET a 1\r\nINCR b\r\n");
    }
    world.run_for(SECOND);
    assert_eq!(outcome(&mut world, refused), ("-NOQUORUM -NOQUORUM".into(), true));
    assert_eq!(outcome(&mut world, plain), ("-NOQUORUM -NOQUORUM".into(), false));
    assert_eq!(outcome(&mut world, available), ("+OK :1".into(), false));
    assert!(!world.client(idle).closed);
    assert!(world.call(plain, "CLUSTER SLOTS").starts_with("-CLUSTERDOWN"));
    assert!(world.call(plain, "INFO replication").contains("role:slave"));
    assert!(world.call(available, "INFO replication").contains("role:master"));
    assert!(!ask(&mut world, 2, "CLUSTER SLOTS").contains("10.0.0.1"));
    let status = world.status(1);
    assert!(status.not_serving.is_some() && status.not_serving_available.is_none());
}

#[test]
fn client_that_connects_to_a_starting_node_may_send_large_values() {
    let mut world = World::cluster(1);
    let node = world.join();
    let client = world.connect(node);
    world.until_ready();
    assert_eq!(world.call_args(client, &["SET", "k", &"x".repeat(100_000)]), "+OK\r\n");
}

#[test]
fn node_redis_cannot_reconnect_to_a_node_that_has_refused_it() {
    let mut world = cluster("on-no-quorum auto");
    cut_off(&mut world, 1);
    let (client, hello) = (world.connect(1), "CLIENT SETINFO LIB-NAME node-redis");
    assert_eq!(world.call(client, hello), "+OK\r\n");
    assert!(world.call(client, "GET a").starts_with("-NOQUORUM"));
    assert_eq!(ask(&mut world, 1, hello), "");
    world.heal();
    world.run_for(SECOND);
    let client = world.connect(1);
    assert_eq!(world.call(client, hello), "+OK\r\n");
    assert_eq!(world.call(client, "CLUSTER SLOTS").matches("10.0.0.").count(), 4, "only the master");
}

#[test]
fn glide_sees_replicas_only_if_it_routes_by_zone() {
    let mut world = cluster("leader-placement primary");
    let client = world.connect(1);
    assert_eq!(world.call(client, "CLIENT SETINFO LIB-NAME GlidePy"), "+OK\r\n");
    assert_eq!(world.call(client, "CLUSTER SLOTS").matches("10.0.0.").count(), 4);
    world.call(client, "INFO server");
    assert_eq!(world.call(client, "CLUSTER SLOTS").matches("10.0.0.").count(), 12);
}

#[test]
fn waiting_clients_are_released_as_the_policy_says() {
    for (policy, expected) in [
        ("auto", [("-NOQUORUM", true), ("-UNKNOWN", true), ("+OK +QUEUED -UNKNOWN", true), ("", false)]),
        ("disconnect", [("", true), ("", true), ("", true), ("", true)]),
        ("error", [("", false), ("", false), ("", false), ("", false)]),
    ] {
        let mut world = cluster(&format!("on-no-quorum {policy}"));
        let key = world.key_led_by(1);
        let clients @ [blocked, writer, transaction, subscriber] =
            [0; 4].map(|_| library_client(&mut world, 1));
        world.send(blocked, b"BLPOP queue 0\r\n");
        world.call(subscriber, "SUBSCRIBE news");
        world.isolate(1);
        world.send(writer, &request(&["INCR", &key]));
        world.send(transaction, format!("MULTI\r\nINCR {key}\r\nEXEC\r\n").as_bytes());
        world.run_for(SECOND * 3);
        let expected = expected.map(|(replies, closed)| (replies.to_string(), closed));
        assert_eq!(clients.map(|client| outcome(&mut world, client)), expected, "{policy}");
    }
}

#[test]
fn disconnect_replaces_the_errors_of_an_outage_and_no_others() {
    let mut world = cluster("on-no-quorum disconnect");
    let client = world.connect(1);
    assert!(
        world.call_args(client, &["EVAL", "return {err='UNKNOWN user'}", "0"]).starts_with("-UNKNOWN user")
    );
    cut_off(&mut world, 1);
    world.send(client, b"PING\r\nGET a\r\nPING\r\nSET b 1\r\nPING\r\n");
    world.until_closed(client);
    assert_eq!(world.take(client), "+PONG\r\n");
}

#[test]
fn sentinel_answer_moves_once_and_stays() {
    let mut world = cluster("sentinel-names main");
    let answers =
        |world: &mut World| [1, 2, 3].map(|node| ask(world, node, "SENTINEL GET-MASTER-ADDR-BY-NAME any"));
    let at = |node: u32| format!("*2\r\n$8\r\n10.0.0.{node}\r\n$4\r\n6379\r\n");
    assert_eq!(answers(&mut world), [1, 1, 1].map(at));
    let subscriber = world.connect(3);
    world.call(subscriber, "SUBSCRIBE +switch-master");
    cut_off(&mut world, 1);
    assert_eq!(answers(&mut world), ["*-1\r\n".into(), at(2), at(2)]);
    assert!(ask(&mut world, 1, "SENTINEL MASTERS").contains("s_down"));
    assert!(!ask(&mut world, 3, "SENTINEL MASTERS").contains("s_down"));
    assert_eq!(ask(&mut world, 3, "SENTINEL REPLICAS any").matches("s_down").count(), 1);
    world.heal();
    world.run_for(SECOND * 5);
    assert_eq!(answers(&mut world), [2, 2, 2].map(at));
    let messages = world.take(subscriber);
    let messages: Vec<&str> = messages.lines().filter(|line| line.contains(' ')).collect();
    assert_eq!(messages, ["main 10.0.0.1 6379 10.0.0.2 6379", "any 10.0.0.1 6379 10.0.0.2 6379"]);
}

#[test]
fn emulated_masters_list_each_key_once() {
    let mut world = cluster("cluster-emulation yes");
    // With more nodes than shards, one leads none.
    world.join_ready();
    world.join_ready();
    world.run_for(SECOND * 5);
    for number in 0..40 {
        ask(&mut world, 1, &format!("SET key:{number} 1"));
    }
    let (mut sizes, mut listed, mut scanned) = (0, 0, 0);
    for node in 1..=5 {
        sizes += ask(&mut world, node, "DBSIZE")[1..].trim().parse::<usize>().unwrap();
        listed += ask(&mut world, node, "KEYS *").matches("key:").count();
        let mut cursor = String::new();
        while cursor != "0" {
            let page = ask(
                &mut world,
                node,
                &format!("SCAN {} COUNT 3", if cursor.is_empty() { "0" } else { &cursor }),
            );
            scanned += page.matches("key:").count();
            let (page, _) = Frame::parse(page.as_bytes()).unwrap().unwrap();
            cursor = String::from_utf8(page.elements().unwrap()[0].as_bytes().unwrap().into()).unwrap();
        }
    }
    assert_eq!((sizes, listed, scanned), (40, 40, 40));
    assert_eq!(ask(&mut world, 2, "SCAN 0 SLOTS 0 16383 COUNT 100").matches("key:").count(), 40);
    assert!(ask(&mut world, 2, "INFO cluster").contains("cluster_enabled:1"));
    assert_eq!(ask(&mut world, 2, "CLUSTER SLOTS").matches("10.0.0.").count(), 4, "only the leaders");
    ask(&mut world, 1, "CONFIG SET cluster-emulation no");
    assert_eq!(ask(&mut world, 2, "CLUSTER SLOTS"), "-ERR This instance has cluster support disabled\r\n");
    assert_eq!(ask(&mut world, 2, "DBSIZE"), ":40\r\n");
}

#[test]
fn draining_node_answers_what_it_has_read_and_executes_nothing_else() {
    let mut world = cluster("on-no-quorum auto");
    let [client, blocked] = [0; 2].map(|_| world.connect(1));
    world.send(blocked, b"BLPOP queue 0\r\n");
    world.inject(1, Input::Shutdown);
    world.run_for(Duration::from_millis(950));
    assert!(world.status(1).not_serving.is_some());
    assert_eq!((world.status(2).nodes[0].leads, world.status(2).primary), (0, Some(base::NodeId(2))));
    assert_eq!(world.call(client, "INCR n"), ":1\r\n");
    [2, 3].into_iter().for_each(|node| world.member(node).disk_hangs = true);
    world.send(client, b"INCR n\r\n");
    world.run_for(Duration::from_millis(150));
    world.send(client, b"INCR n\r\n");
    assert!(world.client(blocked).closed && !world.is_stopped(1));
    [2, 3].into_iter().for_each(|node| world.resume_disk(node));
    assert_eq!(receive(&mut world, client), ":2\r\n");
    assert!(world.client(client).closed && world.is_stopped(1));
    assert_eq!(ask(&mut world, 2, "GET n"), "$1\r\n2\r\n");
}

#[test]
fn members_stay_ready_while_others_join_stall_and_leave() {
    let mut world = World::cluster(2);
    let stay_ready = |world: &mut World| {
        let end = world.now + SECOND * 4;
        world.until("time passes", |world| {
            assert_eq!([1, 2].map(|node| world.status(node).not_ready), [[""; 0]; 2]);
            world.now >= end
        });
    };
    world.run_for(SECOND);
    for _ in 3..=5 {
        let node = world.join();
        world.member(node).paused = true;
        stay_ready(&mut world);
        assert!(!world.status(1).is_settled() || !world.status(2).is_settled());
        world.member(node).paused = false;
        stay_ready(&mut world);
    }
    assert_eq!(ask(&mut world, 1, "SIHAI REMOVE NODE 3"), "+OK\r\n");
    stay_ready(&mut world);
    assert!(world.is_stopped(3));
}

/// Two of four nodes are a majority if they are voters of the meta group.
#[test]
fn cluster_and_sentinel_commands_agree_with_the_probe_on_who_is_cut_off() {
    let mut world = World::cluster_with(4, node::Config { shards: 8, ..crate::common::config() });
    for (one, other) in [1, 2].into_iter().flat_map(|one| [3, 4].map(|other| (one, other))) {
        world.cut_link(one, other);
    }
    world.run_for(base::Duration::from_secs(5));
    for (node, is_cut_off) in [(1, false), (4, true)] {
        assert_eq!(world.status(node).not_serving.is_some(), is_cut_off, "node {node}");
        for command in ["CLUSTER SLOTS", "SENTINEL CKQUORUM sihai"] {
            let reply = ask(&mut world, node, command);
            assert_eq!(reply.starts_with('-'), is_cut_off, "node {node}: {reply}");
        }
    }
}

#[test]
fn ckquorum_succeeds_where_the_only_shard_has_its_majority_and_the_meta_group_has_not() {
    let mut world = World::cluster_with(5, node::Config { shards: 1, ..crate::common::config() });
    for (one, other) in [1, 2].into_iter().flat_map(|one| [3, 4, 5].map(|other| (one, other))) {
        world.cut_link(one, other);
    }
    world.run_for(base::Duration::from_secs(5));
    assert_eq!(ask(&mut world, 1, "SET a 1"), "+OK\r\n");
    assert!(ask(&mut world, 1, "SENTINEL CKQUORUM sihai").starts_with("+OK"));
    assert!(ask(&mut world, 4, "SENTINEL CKQUORUM sihai").starts_with("-NOQUORUM"));
}
