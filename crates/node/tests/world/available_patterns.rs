//! The everyday uses of available databases: TTLs, bitmaps, eviction, and nodes that return or leave.

use crate::available::{assert_converges, connect_available, world};
use crate::common::{Connection, World, assert_replies, request};
use base::Duration;

fn seconds(world: &mut World, count: u64) {
    world.run_for(Duration::from_secs(count));
}

fn elements(world: &World, node: u32) -> u64 {
    world.status(node).available.unwrap().elements
}

fn load(world: &mut World, client: Connection, library: &str) {
    assert!(world.call_args(client, &["FUNCTION", "LOAD", library]).starts_with('$'));
    seconds(world, 1);
}

#[test]
fn an_increment_that_missed_the_ttl_ends_with_it() {
    let (mut world, clients) = world(3);
    assert_replies(&mut world, clients[0], &[("INCR k", ":1")]);
    assert_converges(&mut world, &clients, "GET k", "$1\r\n1\r\n");
    world.isolate(3);
    assert_replies(&mut world, clients[0], &[("EXPIRE k 1", ":1")]);
    assert_replies(&mut world, clients[2], &[("INCR k", ":2")]);
    seconds(&mut world, 20);
    world.heal();
    assert_converges(&mut world, &clients, "EXISTS k", ":0\r\n");
    seconds(&mut world, 5);
    assert_eq!([1, 2, 3].map(|node| elements(&world, node)), [0; 3]);
}

#[test]
fn the_limiter_example_locks_nobody_out_after_a_partition() {
    let (mut world, clients) = world(3);
    load(&mut world, clients[0], include_str!("../../../../examples/rate_limiter.lua"));
    let allowed = |world: &mut World, clients: &[Connection]| {
        let replies =
            clients.iter().cycle().take(9).map(|client| world.call(*client, "FCALL allow 1 ada 5 2"));
        replies.filter(|reply| reply == ":1\r\n").count()
    };
    assert_eq!(allowed(&mut world, &clients[..1]), 5);
    seconds(&mut world, 1);
    assert_eq!(allowed(&mut world, &clients), 0);
    world.isolate(3);
    seconds(&mut world, 3);
    assert_eq!([allowed(&mut world, &clients[..1]), allowed(&mut world, &clients[2..])], [5, 5]);
    world.heal();
    seconds(&mut world, 4);
    assert_eq!(allowed(&mut world, &clients[1..2]), 5);
}

#[test]
fn the_cart_example_keeps_the_changes_of_both_sides() {
    let (mut world, clients) = world(3);
    load(&mut world, clients[0], include_str!("../../../../examples/cart.lua"));
    assert_replies(
        &mut world,
        clients[0],
        &[("FCALL cart_add 1 ada tea 2", ":2"), ("FCALL cart_add 1 ada jam 1", ":1")],
    );
    assert_converges(&mut world, &clients, "HLEN ada", ":2\r\n");
    world.isolate(3);
    assert_replies(
        &mut world,
        clients[0],
        &[("FCALL cart_remove 1 ada jam", ":1"), ("FCALL cart_add 1 ada tea 1", ":3")],
    );
    assert_replies(
        &mut world,
        clients[2],
        &[("FCALL cart_add 1 ada tea 4", ":6"), ("FCALL cart_add 1 ada rice 1", ":1")],
    );
    seconds(&mut world, 5);
    world.heal();
    assert_converges(&mut world, &clients, "HMGET ada tea jam rice", "*3\r\n$1\r\n7\r\n$-1\r\n$1\r\n1\r\n");
    assert!(world.call(clients[1], "TTL ada").starts_with(":863"));
}

#[test]
fn a_node_that_was_cut_off_or_down_ends_no_session_that_others_have_extended() {
    for is_down in [false, true] {
        let (mut world, mut clients) = world(3);
        assert_replies(&mut world, clients[0], &[("SET session ada EX 3", "+OK")]);
        assert_converges(&mut world, &clients, "EXISTS session", ":1\r\n");
        if is_down {
            world.crash(3)
        } else {
            world.isolate(3)
        }
        for _ in 0..10 {
            assert_replies(&mut world, clients[0], &[("EXPIRE session 9", ":1")]);
            seconds(&mut world, 1);
        }
        if is_down {
            world.restart(3);
            clients[2] = connect_available(&mut world, 3);
        }
        world.heal();
        seconds(&mut world, 3);
        assert_converges(&mut world, &clients, "EXISTS session", ":1\r\n");
    }
}

#[test]
fn field_ttls_undo_no_deletion_and_leave_no_metadata() {
    let (mut world, clients) = world(3);
    assert_replies(&mut world, clients[0], &[("HSETEX k EX 5 FIELDS 5 a 1 b 1 c 1 d 1 kept 1", ":1")]);
    assert_converges(&mut world, &clients, "HLEN k", ":5\r\n");
    world.isolate(3);
    assert_replies(&mut world, clients[2], &[("HDEL k a b c", ":3"), ("HINCRBY k kept 1", ":2")]);
    assert_replies(
        &mut world,
        clients[0],
        &[
            ("HEXPIRE k 30 FIELDS 2 a kept", "*2\r\n:1\r\n:1"),
            ("EVAL return(redis.call('HPERSIST','k','FIELDS',1,'b')) 0", "*1\r\n:1"),
            ("MULTI", "+OK"),
            ("HGETEX k EX 30 FIELDS 1 c", "+QUEUED"),
            ("EXEC", "*1\r\n*1\r\n$1\r\n1"),
        ],
    );
    seconds(&mut world, 15);
    world.heal();
    assert_converges(&mut world, &clients, "HGETALL k", "*2\r\n$4\r\nkept\r\n$1\r\n2\r\n");
    seconds(&mut world, 20);
    assert_eq!([1, 2, 3].map(|node| elements(&world, node)), [0; 3]);
}

#[test]
fn a_script_deletes_an_expired_field_that_another_node_has_extended() {
    let (mut world, clients) = world(3);
    let keys = ["a", "b", "kept"];
    for key in keys {
        assert_replies(&mut world, clients[0], &[(&format!("HSETEX {key} EX 5 FIELDS 1 f 1"), ":1")]);
    }
    assert_converges(&mut world, &clients, "DBSIZE", ":3\r\n");
    world.isolate(3);
    for key in keys {
        assert_replies(&mut world, clients[0], &[(&format!("HPERSIST {key} FIELDS 1 f"), "*1\r\n:1")]);
    }
    seconds(&mut world, 6);
    let script = "return redis.call('HDEL', 'a', 'f') + redis.call('DEL', 'b')";
    assert_eq!(world.call_args(clients[2], &["EVAL", script, "0"]), ":0\r\n");
    world.heal();
    assert_converges(&mut world, &clients, "KEYS *", "*1\r\n$4\r\nkept\r\n");
}

#[test]
fn expired_keys_are_not_kept_for_a_node_that_never_saw_them() {
    let (mut world, clients) = world(3);
    assert_replies(&mut world, clients[0], &[("SET known 1 EX 1", "+OK")]);
    assert_converges(&mut world, &clients, "EXISTS known", ":1\r\n");
    world.crash(3);
    seconds(&mut world, 4);
    (0..200).for_each(|key| _ = world.call(clients[key % 2], &format!("SET {key} 1 PX 100")));
    seconds(&mut world, 4);
    assert_eq!([1, 2].map(|node| elements(&world, node)), [1; 2]);
    world.restart(3);
    seconds(&mut world, 6);
    assert_eq!([1, 2, 3].map(|node| elements(&world, node)), [0; 3]);
}

#[test]
fn bits_that_are_set_through_all_nodes_survive_and_are_compacted() {
    let (mut world, clients) = world(3);
    for (nth, client) in clients.iter().enumerate() {
        let bits = (0..200).map(|bit| (3 * bit + nth).to_string());
        let command = |bit: String| match nth {
            0 => request(&["EVAL", "redis.call('SETBIT', KEYS[1], ARGV[1], 1)", "1", "bits", &bit]),
            _ => request(&["SETBIT", "bits", &bit, "1"]),
        };
        world.send(*client, &bits.flat_map(command).collect::<Vec<_>>());
    }
    seconds(&mut world, 3);
    clients.iter().for_each(|client| _ = world.take(*client));
    assert_converges(&mut world, &clients, "BITCOUNT bits", ":600\r\n");
    assert_eq!(elements(&world, 2), 1);
}

#[test]
fn reads_on_any_node_keep_a_key_and_each_removal_is_reported_once() {
    let (mut world, clients) = world(3);
    let subscriber = world.connect(3);
    assert_replies(&mut world, clients[0], &[("CONFIG SET notify-keyspace-events Exe", "+OK")]);
    world.call(subscriber, "PSUBSCRIBE __keyevent@16__:*");
    let value = "v".repeat(200);
    (0..30).for_each(|key| _ = world.call(clients[0], &format!("SET brief{key} 1 PX 100")));
    (0..20).for_each(|key| _ = world.call(clients[0], &format!("SET hot{key} {value}")));
    assert_replies(
        &mut world,
        clients[0],
        &[("CONFIG SET maxmemory 400000 maxmemory-policy allkeys-lru", "+OK")],
    );
    let hot: String = (0..20).map(|key| format!(" hot{key}")).collect();
    for round in 0..30 {
        seconds(&mut world, 1);
        world.call(clients[1], &format!("MGET{hot}"));
        world.run_for(Duration::from_millis(50));
        (0..100).for_each(|key| _ = world.call(clients[0], &format!("SET cold{round}:{key} {value}")));
    }
    seconds(&mut world, 2);
    assert_converges(&mut world, &clients, &format!("EXISTS{hot}"), ":20\r\n");
    let left: u64 = world.call(clients[0], "DBSIZE")[1..].trim().parse().unwrap();
    let counters = [1, 2, 3].map(|node| world.status(node).counters);
    let counted = counters.iter().fold((0, 0), |sum, it| (sum.0 + it.expired, sum.1 + it.evicted));
    assert!(left < 2_000 && counted == (30, 3_020 - left), "{left} keys, {counted:?}");
    let events = world.take(subscriber);
    assert_eq!([":expired", ":evicted"].map(|name| events.matches(name).count() as u64), [30, 3_020 - left]);
}

#[test]
fn the_expiry_of_a_field_is_reported_once() {
    let (mut world, clients) = world(3);
    let subscriber = world.connect(3);
    assert_replies(&mut world, clients[0], &[("CONFIG SET notify-keyspace-events Eh", "+OK")]);
    world.call(subscriber, "SUBSCRIBE __keyevent@16__:hexpired");
    assert_replies(&mut world, clients[0], &[("HSET k other 1", ":1"), ("HSETEX k EX 1 FIELDS 1 f 1", ":1")]);
    seconds(&mut world, 5);
    assert_eq!(world.take(subscriber).matches(":hexpired").count(), 1);
}

#[test]
fn a_returning_node_passes_its_probes_only_with_the_deletions_that_it_has_missed() {
    for is_down in [false, true] {
        let (mut world, clients) = world(3);
        assert_replies(&mut world, clients[0], &[("SET session ada", "+OK")]);
        assert_converges(&mut world, &clients, "EXISTS session", ":1\r\n");
        if is_down {
            world.crash(3)
        } else {
            world.isolate(3)
        }
        seconds(&mut world, 5);
        assert_replies(&mut world, clients[0], &[("DEL session", ":1")]);
        seconds(&mut world, 2);
        if is_down {
            world.restart(3);
        } else {
            assert_eq!(world.status(3).not_serving_available, None, "a node that is alone serves");
            world.heal();
        }
        world.until("it serves", |world| {
            assert_eq!(world.status(1).not_serving_available, None);
            world.status(3).not_serving.is_none()
        });
        assert_eq!(world.status(3).available.unwrap().keys, 0);
    }
}

#[test]
fn a_removed_node_that_restarts_at_once_learns_of_its_removal_again() {
    let (mut world, clients) = world(4);
    world.kill(4);
    seconds(&mut world, 3);
    assert_replies(&mut world, clients[0], &[("SIHAI REMOVE NODE 4", "+OK")]);
    seconds(&mut world, 15);
    for _ in 0..2 {
        world.restart(4);
        world.until("it has left", |world| world.members[&base::NodeId(4)].node.is_none());
        world.kill(4);
    }
}

#[test]
fn a_removed_node_that_could_not_hand_over_its_writes_says_to_keep_its_directory() {
    let (mut world, clients) = world(4);
    world.isolate(4);
    assert_replies(&mut world, clients[3], &[("SET only 1", "+OK")]);
    world.inject(4, node::api::Input::Removed { by: base::NodeId(1) });
    seconds(&mut world, 12);
    let reason = world.member(4).exit_reason.clone().expect("it has exited");
    assert!(reason.contains("keep its directory") && !reason.contains("empty"), "{reason}");
}

#[test]
fn a_node_that_was_removed_during_a_partition_hands_over_its_writes() {
    for absence in [5, 150] {
        let (mut world, clients) = world(4);
        assert_replies(&mut world, clients[3], &[("INCR count", ":1")]);
        assert_converges(&mut world, &clients, "GET count", "$1\r\n1\r\n");
        world.isolate(4);
        seconds(&mut world, 3);
        (0..50).for_each(|key| _ = world.call(clients[3], &format!("SET key{key} 1")));
        assert_replies(&mut world, clients[0], &[("SIHAI REMOVE NODE 4", "+OK")]);
        seconds(&mut world, absence);
        world.heal();
        seconds(&mut world, 1);
        let consistent = world.connect(4);
        world.send(consistent, &crate::common::request(&["SET", "forwarded", "1"]));
        world.until("it has left", |world| world.members[&base::NodeId(4)].node.is_none());
        let consistent = world.connect(1);
        assert_replies(&mut world, consistent, &[("EXISTS forwarded", ":0")]);
        assert_converges(&mut world, &clients[..3], "DBSIZE", ":51\r\n");
        seconds(&mut world, 7);
        assert_eq!(world.status(1).available.unwrap().peers.len(), 2);
    }
}
