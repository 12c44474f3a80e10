//! What seeds of the simulator have found, each told as the shortest story that shows it: a seed's world changes with every change of the
//! nodes, and these don't.

use crate::available::{agree, at, world, world_with};
use crate::common::{Connection, World, config, request};
use base::{Duration, NodeId};
use node::{Config, Input};

/// Seed 101536. A read waited at the end of the log because somebody else had written through its gateway. Once that write was applied, the
/// next read of the same client had nothing to wait for, and saw less than the one before it.
#[test]
fn of_two_reads_of_a_connection_the_second_sees_what_the_first_saw() {
    let mut world = World::cluster(3);
    let key = world.key_led_by(2);
    world.pass(Duration::from_secs(2));
    let (reader, neighbour, writer) = (world.connect(1), world.connect(1), world.connect(2));
    world.member(1).disk_hangs = true;
    world.member(3).disk_hangs = true;
    assert_eq!(world.talk(neighbour, &request(&["SET", &key, "old"])), "");
    world.member(2).disk_hangs = true;
    assert_eq!(world.talk(writer, &request(&["SET", &key, "new"])), "");
    assert_eq!(world.talk(reader, &request(&["GET", &key])), "");
    world.unhang(3);
    world.settle();
    assert_eq!((world.take(neighbour), world.take(writer)), ("+OK\r\n".into(), String::new()));
    assert_eq!(world.talk(reader, &request(&["GET", &key])), "");
    world.unhang(2);
    world.settle();
    assert_eq!(world.take(reader), "$3\r\nnew\r\n".repeat(2));
}

/// Seed 102601 and six others. A script that had waited for its turn was given all its time anew when it came to the log.
#[test]
fn a_script_is_answered_in_time_wherever_it_waits() {
    let _mark = base::marks::expect("a_run_waits_for_its_turn");
    let mut world = World::single();
    let (first, second) = (world.connect(1), world.connect(1));
    let script = request(&["EVAL", "return redis.call('INCR', KEYS[1])", "1", "a"]);
    world.send(first, &script);
    world.pass(Duration::from_millis(100));
    assert_eq!(world.take(first), ":1\r\n");
    world.member(1).disk_hangs = true;
    world.send(first, &script);
    world.pass(Duration::from_secs(2));
    world.send(second, &script);
    world.pass(Duration::from_secs(5));
    assert!(world.take(second).starts_with("-UNKNOWN "));
}

/// Seed 103966 and three others. A node that was stopped for longer than a request may take gave a write up a moment before its disk answered;
/// and took its clock for fast by the beats that had waited.
#[test]
fn a_node_that_stood_still_hears_what_has_come_before_it_judges() {
    let (mut world, clients) = world(3);
    world.pass(Duration::from_secs(1));
    world.member(2).disk_hangs = true;
    assert_eq!(world.talk(clients[1], b"INCR likes\r\n"), "");
    world.member(2).paused = true;
    world.pass(Duration::from_secs(5));
    world.member(2).paused = false;
    world.pass(Duration::from_millis(30));
    world.unhang(2);
    world.pass(Duration::from_secs(1));
    assert_eq!(world.take(clients[1]), ":1\r\n");
    let notes = format!("{:?}", world.member(2).notes);
    assert!(!notes.contains("clock"), "{notes}");
}

/// Node 3 empties the database, and dies with an earlier change that it has never told. The clients of the other two.
fn flushed_by_who_is_lost(behaviour: u32) -> (World, Vec<Connection>) {
    let (mut world, mut clients) = world_with(3, Config { shards: 2, behaviour, ..config() });
    world.pass(Duration::from_secs(1));
    world.isolate(3);
    assert_eq!(world.call(clients[2], "SET untold 1"), "+OK\r\n");
    world.pass(Duration::from_millis(100));
    world.heal();
    world.settle();
    let said = world.talk(clients[2], b"MULTI\r\nFLUSHDB\r\nSET told 1\r\nEXEC\r\n");
    assert!(said.ends_with("*2\r\n+OK\r\n+OK\r\n"), "{said}");
    world.pass(Duration::from_millis(15));
    world.crash(3);
    clients.pop();
    (world, clients)
}

/// Seeds 101232 and 102050, before flushes were deferred. That flush never counted as seen, nor did any later one that deleted what had come with it; and
/// all asked for the same news again and again.
#[test]
fn a_flush_counts_as_heard_though_something_that_it_deleted_is_lost() {
    let (mut world, clients) = flushed_by_who_is_lost(7);
    agree(&mut world, &clients, "EXISTS told", ":1\r\n");
    assert_eq!(world.call(clients[0], "FLUSHDB"), "+OK\r\n");
    agree(&mut world, &clients, "DBSIZE", ":0\r\n");
    assert_eq!(world.call(clients[0], "WAIT 1 3000"), ":1\r\n");
}

/// The same now: it is as if the others hadn't heard of that flush, until its node is back.
#[test]
fn a_deferred_flush_holds_up_no_later_one() {
    let _passed = base::marks::expect("a_deferred_batch_is_taken_in");
    let (mut world, mut clients) = flushed_by_who_is_lost(node::meta::CLUSTER_VERSION);
    assert_eq!(world.call(clients[0], "SET later 1"), "+OK\r\n");
    world.pass(Duration::from_secs(3));
    agree(&mut world, &clients, "KEYS *", "*1\r\n$5\r\nlater\r\n");
    assert_eq!(world.call(clients[0], "FLUSHDB"), "+OK\r\n");
    agree(&mut world, &clients, "DBSIZE", ":0\r\n");
    assert_eq!(world.call(clients[0], "WAIT 1 3000"), ":1\r\n");
    world.restart(3);
    world.until_ready();
    clients.push(at(&mut world, 3));
    agree(&mut world, &clients, "KEYS *", "*1\r\n$4\r\ntold\r\n");
}

/// Seed 101840. A late request to join from the same address took the place of a node that had just been welcomed, which then waited for ever.
#[test]
fn a_node_that_is_removed_before_it_has_anything_ends_and_says_why() {
    let mut world = World::cluster(3);
    (1..=3).for_each(|node| world.cut(node, 4));
    let new = world.join();
    world.give(new, Input::Dismissed { by: NodeId(1) });
    world.pass(Duration::from_secs(1));
    assert!(world.member(new).ended.as_ref().is_some_and(|why| why.contains("join anew")));
}
