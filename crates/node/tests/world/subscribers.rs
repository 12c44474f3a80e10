//! A subscriber gets every message, or loses its connection.

use crate::common::{Connection, World, assert_replies, config, receive};
use base::Duration;
use node::{Config, Input};

const SECOND: Duration = Duration::from_secs(1);
const EVENTS: &str = "__keyevent@0__:set";

fn cluster(settings: &str) -> World {
    let mut world = World::cluster(3);
    let admin = world.connect(1);
    assert_replies(
        &mut world,
        admin,
        &[(&format!("CONFIG SET notify-keyspace-events E$ {settings}"), "+OK")],
    );
    world.run_for(SECOND * 2);
    world
}

fn subscribe(world: &mut World, node: u32, channel: &str) -> Connection {
    let client = world.connect(node);
    assert!(world.call(client, &format!("SUBSCRIBE {channel}")).contains("subscribe"));
    client
}

/// The payloads that a subscriber has received, or `None` if it is closed.
fn received(world: &mut World, client: Connection) -> Option<Vec<String>> {
    let text = receive(world, client);
    let payloads = text.lines().skip(6).step_by(7).map(String::from).collect();
    (!world.client(client).closed).then_some(payloads)
}

fn numbers(count: usize) -> Vec<String> {
    (0..count).map(|number| number.to_string()).collect()
}

fn publish(world: &mut World, node: u32, count: usize) {
    let publisher = world.connect(node);
    numbers(count)
        .iter()
        .for_each(|text| assert!(world.call(publisher, &format!("PUBLISH news {text}")).starts_with(':')));
}

fn write_keys(world: &mut World, node: u32, count: usize) {
    let writer = world.connect(node);
    numbers(count).iter().for_each(|key| assert_eq!(world.call(writer, &format!("SET {key} v")), "+OK\r\n"));
}

fn sorted(keys: Option<Vec<String>>) -> Option<Vec<String>> {
    keys.map(|mut keys| {
        keys.sort_by_key(|key| key.parse::<usize>().ok());
        keys
    })
}

#[test]
fn a_short_partition_only_delays_messages_and_events() {
    let mut world = cluster("");
    let [news, events, reverse] =
        [(3, "news"), (3, EVENTS), (2, "news")].map(|(node, name)| subscribe(&mut world, node, name));
    world.isolate(3);
    publish(&mut world, 3, 2);
    write_keys(&mut world, 1, 40);
    assert_eq!(received(&mut world, reverse), Some(Vec::new()));
    world.heal();
    world.run_for(SECOND * 8);
    assert_eq!(
        [news, reverse].map(|client| received(&mut world, client)),
        [Some(numbers(2)), Some(numbers(2))]
    );
    assert_eq!(sorted(received(&mut world, events)), Some(numbers(40)));
}

#[test]
fn messages_are_relayed_around_a_cut_link() {
    let mut world = cluster("");
    let subscriber = subscribe(&mut world, 3, "news");
    world.cut_link(1, 3);
    for _ in 0..2 {
        publish(&mut world, 1, 20);
        world.run_for(SECOND / 2);
        assert_eq!(received(&mut world, subscriber), Some(numbers(20)));
        world.run_for(SECOND * 12);
    }
    assert_eq!(world.status(3).counters.messages_fetched, 40);
}

#[test]
fn a_gap_closes_subscribers_and_its_end_those_that_have_missed_something() {
    let mut world = cluster("");
    let [before, sentinel] = ["news", "+switch-master"].map(|name| subscribe(&mut world, 3, name));
    world.isolate(3);
    world.run_for(SECOND * 4);
    assert!(!world.client(before).closed);
    world.run_for(SECOND * 2);
    assert!(world.client(before).closed);
    let [during, unconcerned] = ["news", "__keyspace@0__:k"].map(|name| subscribe(&mut world, 3, name));
    world.run_for(SECOND);
    publish(&mut world, 1, 1);
    world.run_for(SECOND * 2);
    let late = subscribe(&mut world, 3, "news");
    world.heal();
    world.run_for(SECOND * 2);
    assert_eq!(
        [during, unconcerned, late, sentinel].map(|it| world.client(it).closed),
        [true, false, false, false]
    );
    assert_eq!(world.status(3).counters.missed_message_disconnections, 2);
    publish(&mut world, 1, 2);
    assert_eq!(received(&mut world, late), Some(numbers(2)));
}

#[test]
fn a_publisher_that_restarts_at_once_has_lost_its_unsent_messages() {
    let mut world = cluster("");
    let subscriber = subscribe(&mut world, 2, "news");
    world.isolate(1);
    publish(&mut world, 1, 1);
    world.kill(1);
    world.heal();
    world.restart(1);
    world.run_for(SECOND);
    assert_eq!(received(&mut world, subscriber), None);
}

#[test]
fn a_node_without_a_shard_closes_subscribers_only_once_it_has_published() {
    let mut world = World::cluster_with(4, Config { shards: 1, ..config() });
    world.run_for(SECOND * 2);
    let subscriber = subscribe(&mut world, 2, "news");
    let restart = |world: &mut World| {
        world.crash(4);
        world.heal();
        world.restart(4);
        world.run_for(SECOND * 2);
    };
    (0..3).for_each(|_| restart(&mut world));
    assert_eq!(received(&mut world, subscriber), Some(Vec::new()));
    world.isolate(4);
    publish(&mut world, 4, 1);
    restart(&mut world);
    assert_eq!(received(&mut world, subscriber), None);
}

#[test]
fn messages_that_are_no_longer_kept_close_their_subscribers() {
    let mut world = cluster("");
    let (subscriber, publisher) = (subscribe(&mut world, 3, "news"), world.connect(1));
    world.isolate(3);
    world.call_args(publisher, &["PUBLISH", "news", &"x".repeat(22 << 20)]);
    world.heal();
    world.run_for(SECOND);
    assert_eq!(received(&mut world, subscriber), None);
}

#[test]
fn settings_keep_subscribers_open() {
    for setting in ["on-missed-message ignore", "on-no-quorum error"] {
        let mut world = cluster(setting);
        let subscriber = subscribe(&mut world, 2, "news");
        world.kill(1);
        world.run_for(SECOND * 7);
        world.restart(1);
        world.until_ready();
        publish(&mut world, 1, 1);
        assert_eq!(received(&mut world, subscriber), Some(numbers(1)), "{setting}");
    }
}

#[test]
fn a_drain_a_join_and_their_leader_transfers_close_nobody() {
    let mut world = cluster("");
    let [news, events] = ["news", EVENTS].map(|name| subscribe(&mut world, 2, name));
    let writer = world.connect(3);
    world.inject(1, Input::Shutdown);
    for key in numbers(200) {
        world.send(writer, format!("SET {key} v\r\n").as_bytes());
        world.round();
    }
    world.until("node 1 has stopped", |world| world.is_stopped(1));
    world.kill(1);
    world.run_for(SECOND * 8);
    world.restart(1);
    world.until_ready();
    world.join_ready();
    world.run_for(SECOND * 8);
    publish(&mut world, 1, 3);
    assert_eq!(received(&mut world, news), Some(numbers(3)));
    assert_eq!(sorted(received(&mut world, events)), Some(numbers(200)));
}

#[test]
fn an_expiry_in_an_available_database_is_published_once_despite_a_cut_link() {
    let mut world = cluster("");
    let writer = world.connect(2);
    let setup = [
        ("CONFIG SET notify-keyspace-events Ex", "+OK"),
        ("DATABASE CREATE av MODE available", ":16"),
        ("SELECT av", "+OK"),
    ];
    assert_replies(&mut world, writer, &setup);
    let subscribers = [1, 2, 3].map(|node| subscribe(&mut world, node, "__keyevent@16__:expired"));
    world.cut_link(1, 3);
    world.run_for(SECOND * 2);
    numbers(30)
        .iter()
        .for_each(|key| assert_eq!(world.call(writer, &format!("SET {key} v PX 1000")), "+OK\r\n"));
    world.run_for(SECOND * 4);
    assert_eq!(
        subscribers.map(|client| sorted(received(&mut world, client))),
        [0; 3].map(|_| Some(numbers(30)))
    );
}

#[test]
fn with_the_scope_leader_an_event_reaches_one_node() {
    let mut world = cluster("keyspace-events-scope leader");
    let subscribers = [1, 2, 3].map(|node| subscribe(&mut world, node, EVENTS));
    write_keys(&mut world, 1, 30);
    let all = subscribers.into_iter().flat_map(|client| received(&mut world, client).unwrap()).collect();
    assert_eq!(sorted(Some(all)), Some(numbers(30)));
}

#[test]
fn a_broadcast_tracker_must_flush_while_its_node_lacks_a_shard() {
    let mut world = World::cluster_with(5, Config { shards: 1, ..config() });
    let shard = world.shard_of("k").0;
    let has_replica = |world: &World, node| {
        world.status(node).groups.iter().any(|it| it.group == shard && it.local.is_some())
    };
    world.run_for(SECOND * 5);
    for node in 1..=5 {
        let client = world.connect(node);
        world.call(client, "HELLO 3");
        assert_replies(&mut world, client, &[("CLIENT TRACKING ON BCAST", "+OK")]);
        world.run_for(SECOND * 2);
        assert_eq!(world.take(client).contains("invalidate\r\n_"), !has_replica(&world, node), "node {node}");
    }
    assert!((1..=5).any(|node| !has_replica(&world, node)));
}
