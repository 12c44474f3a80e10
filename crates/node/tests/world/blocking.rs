//! Blocking commands: clients are served in FIFO order across leader changes, and no element is lost to a
//! disconnected client.

use crate::common::{Connection, World, config, pipeline, receive_soon, request};
use base::Duration;
use node::Config;
use node::api::Level;

/// The cost of waiting and of waking.
mod costs;
/// Job queues under contention and faults.
mod queues;
/// Blocking pops in a pipeline.
mod runs;

/// A new client that is blocked in `command`.
fn blocked_client(world: &mut World, node: u32, command: &[&str]) -> Connection {
    let client = world.connect(node);
    world.send(client, &request(command));
    assert_eq!(receive_soon(world, client), "", "{command:?}");
    client
}

const POPPED: &str = "*2\r\n$1\r\nl\r\n$1\r\nx\r\n";

#[test]
fn blocked_clients_are_served_fifo_across_nodes() {
    let mut world = World::cluster(3);
    let first = blocked_client(&mut world, 2, &["BLPOP", "l", "0"]);
    let second = blocked_client(&mut world, 3, &["BRPOP", "l", "0"]);
    let third = blocked_client(&mut world, 1, &["BLPOP", "l", "0"]);
    let pusher = world.connect(1);
    for (client, others) in [(first, vec![second, third]), (second, vec![third]), (third, vec![])] {
        assert_eq!(world.call(pusher, "RPUSH l x"), ":1\r\n");
        assert_eq!(receive_soon(&mut world, client), POPPED);
        for other in others {
            assert_eq!(world.take(other), "");
        }
    }
    assert_eq!(world.call(pusher, "EXISTS l"), ":0\r\n");
}

#[test]
fn several_elements_at_once_serve_as_many_clients() {
    let mut world = World::single();
    let clients: Vec<Connection> =
        (0..3).map(|_| blocked_client(&mut world, 1, &["BLPOP", "l", "0"])).collect();
    let pusher = world.connect(1);
    assert_eq!(world.call(pusher, "RPUSH l x x x y"), ":4\r\n");
    for client in clients {
        assert_eq!(receive_soon(&mut world, client), POPPED);
    }
    assert_eq!(world.call(pusher, "LRANGE l 0 -1"), "*1\r\n$1\r\ny\r\n");
}

#[test]
fn blocking_commands_time_out() {
    let mut world = World::single();
    let client = blocked_client(&mut world, 1, &["BLPOP", "l", "1.5"]);
    let mover = blocked_client(&mut world, 1, &["BLMOVE", "{l}", "{l}m", "LEFT", "LEFT", "1.5"]);
    world.run_for(Duration::from_secs(1));
    assert_eq!(world.take(client), "");
    world.run_for(Duration::from_secs(1));
    assert_eq!(world.take(client), "*-1\r\n");
    assert_eq!(world.take(mover), "*-1\r\n", "as in Redis, though it answers one element");
    let pusher = world.connect(1);
    assert_eq!(world.call(pusher, "RPUSH l x"), ":1\r\n");
    assert_eq!(world.call(pusher, "LLEN l"), ":1\r\n", "nobody waits any more");
}

#[test]
fn disconnected_client_pops_nothing() {
    let mut world = World::single();
    let client = blocked_client(&mut world, 1, &["BLPOP", "l", "0"]);
    let other = blocked_client(&mut world, 1, &["BLPOP", "l", "0"]);
    world.half_close(client);
    world.run_for(Duration::from_millis(200));
    let pusher = world.connect(1);
    assert_eq!(world.call(pusher, "RPUSH l x"), ":1\r\n");
    assert_eq!(receive_soon(&mut world, other), POPPED);
}

/// Regression, found by Redis's test suite: the next command of the pipeline blocked forever, and popped an
/// element for a client that had gone.
#[test]
fn disconnected_clients_pipelined_pop_takes_nothing() {
    let mut world = World::single();
    let client = world.connect(1);
    world.send(client, &request(&["BLPOP", "l", "0"]).repeat(2));
    world.run_for(Duration::from_millis(200));
    world.half_close(client);
    world.run_for(Duration::from_millis(200));
    let pusher = world.connect(1);
    assert_eq!(world.call(pusher, "RPUSH l x"), ":1\r\n");
    world.run_for(Duration::from_millis(200));
    assert_eq!(world.call(pusher, "LLEN l"), ":1\r\n");
}

/// Regression, found by ioredis's tests: the client took the OK for the reply to BLPOP, and resent the SET on
/// its next connection.
#[test]
fn commands_behind_an_abandoned_pop_are_not_executed() {
    let mut world = World::single();
    let client = world.connect(1);
    world.send(client, b"INCR before\r\nBLPOP l 0\r\nSET behind 1\r\n");
    world.half_close(client);
    world.until_closed(client);
    assert_eq!(world.take(client), ":1\r\n");
    let other = world.connect(1);
    assert_eq!(world.call(other, "EXISTS behind"), ":0\r\n");
}

#[test]
fn client_unblock_unblocks_a_client() {
    let mut world = World::single();
    let waiting = blocked_client(&mut world, 1, &["BLPOP", "l", "0"]);
    let other = world.connect(1);
    let list = world.call(other, "CLIENT LIST");
    let line = list.lines().find(|line| line.contains("cmd=blpop")).expect("it is listed");
    assert!(line.contains("flags=b"), "{line}");
    let id = line
        .trim_start_matches("txt:")
        .split(' ')
        .find_map(|field| field.strip_prefix("id="))
        .expect("an id");
    assert_eq!(world.call(other, &format!("CLIENT UNBLOCK {id} ERROR")), ":1\r\n");
    assert_eq!(receive_soon(&mut world, waiting), "-UNBLOCKED client unblocked via CLIENT UNBLOCK\r\n");
    assert_eq!(world.call(other, &format!("CLIENT UNBLOCK {id}")), ":0\r\n");
    assert_eq!(world.call(waiting, "PING"), "+PONG\r\n", "it goes on with what comes next");
}

/// As Redis's test suite requires, only a new command gets WRONGTYPE. A blocked one keeps waiting.
#[test]
fn key_of_another_type_does_not_wake_blocked_clients() {
    let mut world = World::cluster(3);
    let popping = blocked_client(&mut world, 2, &["BLPOP", "{l}other", "l", "0"]);
    let moving = blocked_client(&mut world, 3, &["BLMOVE", "l", "{l}target", "LEFT", "LEFT", "0"]);
    let lowest = blocked_client(&mut world, 1, &["BZPOPMIN", "l", "0"]);
    let reading = blocked_client(&mut world, 2, &["XREAD", "BLOCK", "0", "STREAMS", "l", "$"]);
    let client = world.connect(1);
    assert_eq!(world.call(client, "SET {l}other text"), "+OK\r\n");
    assert_eq!(world.call(client, "SET l text"), "+OK\r\n");
    for waiting in [popping, moving, lowest, reading] {
        assert_eq!(receive_soon(&mut world, waiting), "");
    }
    let rejected = world.call(client, "BLPOP l 0");
    assert!(rejected.starts_with("-WRONGTYPE"), "{rejected}");
    assert_eq!(world.call(client, "DEL l"), ":1\r\n");
    assert_eq!(world.call(client, "RPUSH l x y"), ":2\r\n");
    assert_eq!(receive_soon(&mut world, popping), POPPED);
    assert_eq!(receive_soon(&mut world, moving), "$1\r\ny\r\n");
    assert_eq!(world.call(client, "ZADD l 1 m"), ":1\r\n");
    assert_eq!(receive_soon(&mut world, lowest), "*3\r\n$1\r\nl\r\n$1\r\nm\r\n$1\r\n1\r\n");
    assert_eq!(receive_soon(&mut world, reading), "");
    assert_eq!(world.call(client, "XADD l 9-1 f v"), "$3\r\n9-1\r\n");
    assert!(receive_soon(&mut world, reading).contains("9-1"));
}

#[test]
fn blmove_wakes_clients_blocked_on_the_destination() {
    let mut world = World::single();
    let mover = blocked_client(&mut world, 1, &["BLMOVE", "{k}l", "{k}m", "LEFT", "RIGHT", "0"]);
    let popper = blocked_client(&mut world, 1, &["BLPOP", "{k}m", "0"]);
    let pusher = world.connect(1);
    assert_eq!(world.call(pusher, "LPUSH {k}l x"), ":1\r\n");
    assert_eq!(receive_soon(&mut world, mover), "$1\r\nx\r\n");
    assert_eq!(receive_soon(&mut world, popper), "*2\r\n$4\r\n{k}m\r\n$1\r\nx\r\n");
}

/// Regression, found by Redis's test suite: the pusher could read an element that was about to be popped, and
/// a WATCH on the destination missed the move.
#[test]
fn push_and_blocked_pop_appear_atomic() {
    let mut world = World::single();
    let mover = blocked_client(&mut world, 1, &["BLMOVE", "{k}l", "{k}m", "LEFT", "RIGHT", "0"]);
    let (pusher, watcher) = (world.connect(1), world.connect(1));
    for (command, reply) in [("WATCH {k}m", "+OK"), ("MULTI", "+OK"), ("GET k", "+QUEUED")] {
        assert_eq!(world.call(watcher, command), format!("{reply}\r\n"));
    }
    assert_eq!(world.call(pusher, "LPUSH {k}l x"), ":1\r\n");
    world.send(watcher, &request(&["EXEC"]));
    assert_eq!(world.call(pusher, "LRANGE {k}l 0 -1"), "*0\r\n");
    assert_eq!(receive_soon(&mut world, watcher), "*-1\r\n");
    assert_eq!(receive_soon(&mut world, mover), "$1\r\nx\r\n");
}

#[test]
fn blocking_works_on_sorted_sets_and_streams() {
    let mut world = World::single();
    let popper = blocked_client(&mut world, 1, &["BZPOPMIN", "z", "0"]);
    let readers: Vec<Connection> = (0..2)
        .map(|_| blocked_client(&mut world, 1, &["XREAD", "BLOCK", "0", "STREAMS", "s", "$"]))
        .collect();
    let writer = world.connect(1);
    assert_eq!(world.call(writer, "ZADD z 2 b 1 a"), ":2\r\n");
    assert_eq!(receive_soon(&mut world, popper), "*3\r\n$1\r\nz\r\n$1\r\na\r\n$1\r\n1\r\n");
    assert_eq!(world.call(writer, "XADD s 1-1 f v"), "$3\r\n1-1\r\n");
    for reader in readers {
        assert_eq!(
            receive_soon(&mut world, reader),
            "*1\r\n*2\r\n$1\r\ns\r\n*1\r\n*2\r\n$3\r\n1-1\r\n*2\r\n$1\r\nf\r\n$1\r\nv\r\n"
        );
    }
    assert_eq!(
        world.call(writer, "XREAD STREAMS s $"),
        "*-1\r\n",
        "who doesn't wait hears that there is nothing"
    );
}

#[test]
fn blocked_group_reader_claims_an_entry_once_it_is_idle() {
    let mut world = World::cluster(3);
    let first = world.connect(1);
    for command in ["XGROUP CREATE s g $ MKSTREAM", "XADD s 1 f v", "XREADGROUP GROUP g c STREAMS s >"] {
        world.call(first, command);
    }
    let reads = ["XREADGROUP", "GROUP", "g", "d", "BLOCK", "0", "CLAIM", "4000", "STREAMS", "s", ">"];
    let second = blocked_client(&mut world, 2, &reads);
    world.run_for(Duration::from_secs(3));
    assert_eq!(world.take(second), "");
    world.run_for(Duration::from_secs(2));
    assert!(world.take(second).contains("1-0"));
}

#[test]
fn blocked_clients_see_only_a_transactions_final_state() {
    let mut world = World::single();
    let waiting = blocked_client(&mut world, 1, &["BLPOP", "l", "0"]);
    let other = world.connect(1);
    for command in ["MULTI", "RPUSH l x", "DEL l", "EXEC"] {
        assert!(!world.call(other, command).starts_with('-'));
    }
    assert_eq!(receive_soon(&mut world, waiting), "");
    for command in ["MULTI", "BLPOP l 0", "EXEC"] {
        world.call(other, command);
    }
    assert_eq!(world.call(other, "RPUSH l x"), ":1\r\n");
    assert_eq!(receive_soon(&mut world, waiting), POPPED);
}

#[test]
fn blocked_clients_survive_leader_loss() {
    let mut world = World::cluster(3);
    let slot = base::slot_of(b"l").number();
    let leader = |world: &World, node: u32| {
        let groups = world.status(node).groups;
        let of_slot = |group: &status::model::GroupStatus| {
            group.slots.iter().any(|(first, last)| (*first..=*last).contains(&slot))
        };
        groups.into_iter().find(of_slot).and_then(|group| group.leader).map(|node| node.0)
    };
    let lost = leader(&world, 1).expect("somebody leads");
    let survivor = if lost == 1 { 2 } else { 1 };
    let first = blocked_client(&mut world, survivor, &["BLPOP", "l", "0"]);
    let second = blocked_client(&mut world, survivor, &["BLPOP", "l", "0"]);
    world.crash(lost);
    world.until("another leads", |world| leader(world, survivor).is_some_and(|now| now != lost));
    world.run_for(Duration::from_secs(2));
    let pusher = world.connect(survivor);
    assert_eq!(world.call(pusher, "RPUSH l x"), ":1\r\n");
    assert_eq!(receive_soon(&mut world, first), POPPED);
    assert_eq!(receive_soon(&mut world, second), "");
    assert_eq!(world.call(pusher, "RPUSH l x"), ":1\r\n");
    assert_eq!(receive_soon(&mut world, second), POPPED);
}

#[test]
fn writes_behind_a_queued_blocking_command_are_not_delayed() {
    let mut world = World::cluster(3);
    for gateway in 1..=3 {
        let waiting = blocked_client(&mut world, gateway, &["BLPOP", "l", "0"]);
        let (later, writers) = (world.connect(gateway), [world.connect(gateway), world.connect(gateway)]);
        // All commands reach the gateway before it has any response from the leader.
        world.send(later, &request(&["BLPOP", "l", "0"]));
        for writer in writers {
            world.send(writer, &request(&["SET", "{l}x", "1"]));
        }
        for writer in writers {
            assert_eq!(receive_soon(&mut world, writer), "+OK\r\n", "through node {gateway}");
        }
        let pusher = world.connect(gateway);
        assert_eq!(world.call(pusher, "RPUSH l x x"), ":2\r\n");
        assert_eq!(receive_soon(&mut world, waiting), POPPED);
        assert_eq!(receive_soon(&mut world, later), POPPED);
    }
}

/// Regression: Redis's test suite hung here. The text after the colon is that of Redis 7.0, the rest that of
/// 7.2.
#[test]
fn xreadgroup_fails_when_its_stream_or_group_disappears() {
    const GONE: &str = "-NOGROUP No such key 's' or consumer group 'g' in XREADGROUP with GROUP option: the stream key no longer exists\r\n";
    const OTHER: &str = "-WRONGTYPE Operation against a key holding the wrong kind of value: the stream key no longer exists\r\n";
    const NO_GROUP: &str =
        "-NOGROUP No such key 's' or consumer group 'g' in XREADGROUP with GROUP option\r\n";
    let reads = ["XREADGROUP", "GROUP", "g", "c", "BLOCK", "0", "STREAMS", "s", ">"];
    // With several shards, a flush is a transaction.
    for shards in [1, 4] {
        assert_group_readers_fail(shards, &reads, [GONE, OTHER, NO_GROUP]);
    }
}

fn assert_group_readers_fail(shards: u32, reads: &[&str], [gone, other, no_group]: [&str; 3]) {
    let mut world = World::cluster_with(3, Config { shards, ..config() });
    let client = world.connect(1);
    for (ends, answer) in [
        (&["DEL s"][..], gone),
        (&["SET s text"], other),
        (&["MULTI", "DEL s", "SADD s m", "EXEC"], other),
        (&["MULTI", "FLUSHDB", "EXEC"], gone),
        (&["FLUSHALL"], gone),
        (&["DEL s a b c d"], gone),
        (&["PEXPIRE s 30"], gone),
        (&["XGROUP DESTROY s g"], no_group),
        (&["XGROUP CREATE {s}t other $ MKSTREAM", "RENAME {s}t s"], no_group),
    ] {
        world.call(client, "DEL s");
        let list_waiter = blocked_client(&mut world, 3, &["BLPOP", "s", "0"]);
        assert_eq!(world.call(client, "XGROUP CREATE s g $ MKSTREAM"), "+OK\r\n");
        let waiting: Vec<Connection> = [2, 3, 2].map(|node| blocked_client(&mut world, node, reads)).into();
        for command in ends {
            let reply = world.call(client, command);
            assert!(!reply.starts_with('-'), "{command}: {reply}");
        }
        for reader in waiting {
            assert_eq!(receive_soon(&mut world, reader), answer, "{ends:?}, {shards} shards");
        }
        assert_eq!(receive_soon(&mut world, list_waiter), "", "who waits for a list waits on");
        world.half_close(list_waiter);
    }
}

#[test]
fn xread_ignores_another_key_that_changes_type() {
    let mut world = World::single();
    let reader =
        blocked_client(&mut world, 1, &["XREAD", "BLOCK", "0", "STREAMS", "{s}other", "s", "$", "$"]);
    let client = world.connect(1);
    assert_eq!(world.call(client, "SET {s}other text"), "+OK\r\n");
    assert_eq!(receive_soon(&mut world, reader), "");
    assert_eq!(world.call(client, "XADD s 1-1 f v"), "$3\r\n1-1\r\n");
    assert!(receive_soon(&mut world, reader).contains("1-1"), "the other one is no reason to be refused");
}

/// From Redis's test suite.
#[test]
fn swapdb_wakes_blocked_clients() {
    let mut world = World::cluster(3);
    let client = world.connect(1);
    assert_eq!(world.call(client, "SELECT 1"), "+OK\r\n");
    assert_eq!(world.call(client, "RPUSH l x"), ":1\r\n");
    let first = blocked_client(&mut world, 2, &["BLPOP", "l", "0"]);
    let second = blocked_client(&mut world, 3, &["BLPOP", "l", "0"]);
    assert_eq!(world.call(client, "SWAPDB 0 1"), "+OK\r\n");
    let served = [receive_soon(&mut world, first), receive_soon(&mut world, second)];
    assert!(served.contains(&POPPED.to_string()) && served.contains(&String::new()), "{served:?}");
    assert_eq!(world.call(client, "SELECT 0"), "+OK\r\n");
    assert_eq!(world.call(client, "RPUSH l x"), ":1\r\n");
    let served = [receive_soon(&mut world, first), receive_soon(&mut world, second)];
    assert!(served.contains(&POPPED.to_string()), "they wait for the number, not for what was behind it");
    world.call(client, "SELECT 1");
    assert_eq!(world.call(client, "RPUSH l x"), ":1\r\n");
    world.run_for(Duration::from_millis(200));
    assert_eq!(world.call(client, "LLEN l"), ":1\r\n");
}

/// Regression: an element arrived while a cross-shard attempt was in flight. The attempt found nothing, and
/// the client was never woken again.
#[test]
fn push_during_a_cross_shard_attempt_is_not_missed() {
    let mut world = World::cluster(3);
    let (here, there) = (world.key_led_by(2), world.key_led_by(3));
    let waiter = blocked_client(&mut world, 1, &["BLPOP", &here, &there, "0"]);
    let other = world.connect(2);
    // Node 1 gets the wake-up for the first element only after it was popped. The second arrives during the
    // resulting attempt.
    world.member(1).paused = true;
    assert_eq!(world.call(other, &format!("RPUSH {here} x")), ":1\r\n");
    assert_eq!(world.call(other, &format!("LPOP {here}")), "$1\r\nx\r\n");
    world.member(3).paused = true;
    world.member(1).paused = false;
    world.run_until_idle();
    assert_eq!(world.call(other, &format!("RPUSH {here} y")), ":1\r\n");
    world.member(3).paused = false;
    world.run_until_idle();
    world.run_for(Duration::from_millis(200));
    assert_eq!(world.take(waiter), format!("*2\r\n${}\r\n{here}\r\n$1\r\ny\r\n", here.len()));
}

/// A client of node 2 blocks in `command` and disconnects while node 1 pops an element for it. The commands
/// in `then` run after the pop, before node 2 receives its result.
fn disconnect_during_pop(command: &str, push: &str, then: &[&str]) -> (World, Connection, String) {
    let mut world = World::cluster(3);
    world.run_for(Duration::from_secs(10));
    let key = world.key_led_by(1);
    let with_key = |command: &str| command.replace("KEY", &key);
    let client = blocked_client(&mut world, 2, &with_key(command).split(' ').collect::<Vec<_>>());
    let other = world.connect(1);
    world.send(other, format!("{}\r\n", with_key(push)).as_bytes());
    let entries = |world: &World| world.status(1).counters.proposals;
    let before = entries(&world);
    // Two entries: the push and the pop.
    while entries(&world) < before + 2 {
        assert!(world.round(), "it is never tried");
    }
    world.member(2).paused = true;
    world.inject(2, node::Input::Closed { client: client.id() });
    assert!(receive_soon(&mut world, other).starts_with(':'));
    assert_eq!(world.call(other, &with_key("EXISTS KEY")), ":0\r\n");
    for command in then {
        assert!(!world.call(other, &with_key(command)).starts_with('-'), "{command}");
    }
    world.member(2).paused = false;
    (world, other, key)
}

/// Node 2's latest log line about a pop for a disconnected client.
fn last_requeue_log(world: &mut World) -> (Level, String) {
    let logs = &world.member(2).logs;
    logs.iter()
        .rfind(|(_, text)| text.contains("a disconnected client"))
        .cloned()
        .expect("it has said something")
}

#[test]
fn pops_for_a_disconnected_client_are_requeued_in_order() {
    let list = ("RPUSH KEY a b", "LRANGE KEY 0 -1", "*2 $1 a $1 b ");
    let sorted = ("ZADD KEY 1 a 2 b", "ZRANGE KEY 0 -1 WITHSCORES", "*4 $1 a $1 1 $1 b $1 2 ");
    for (command, (push, read, expected)) in [
        ("BRPOP KEY 0", ("RPUSH KEY a", list.1, "*1 $1 a ")),
        ("BLMPOP 0 1 KEY LEFT COUNT 2", list),
        ("BLMPOP 0 1 KEY RIGHT COUNT 2", list),
        ("BZMPOP 0 1 KEY MAX COUNT 2", sorted),
    ] {
        let (mut world, other, key) = disconnect_during_pop(command, push, &[]);
        world.run_for(Duration::from_millis(500));
        assert_eq!(world.call(other, &read.replace("KEY", &key)).replace("\r\n", " "), expected, "{command}");
        assert!(last_requeue_log(&mut world).1.ends_with("was requeued"));
    }
}

#[test]
fn requeue_keeps_a_newer_score() {
    let (mut world, other, key) = disconnect_during_pop("BZPOPMIN KEY 0", "ZADD KEY 1 a", &["ZADD KEY 7 a"]);
    world.run_for(Duration::from_millis(500));
    assert!(last_requeue_log(&mut world).1.ends_with("was requeued"));
    assert_eq!(world.call(other, &format!("ZSCORE {key} a")), "$1\r\n7\r\n");
}

/// Regression: the log reported a successful requeue regardless of its result.
#[test]
fn failed_requeue_is_logged_as_a_loss() {
    let (mut world, _, key) = disconnect_during_pop("BLPOP KEY 0", "RPUSH KEY a", &["SET KEY text"]);
    world.run_for(Duration::from_millis(500));
    let (level, text) = last_requeue_log(&mut world);
    assert!(
        level == Level::Warn && text.contains(&format!("'{key}'")) && text.contains("is lost: WRONGTYPE"),
        "{text}"
    );
}

#[test]
fn pop_for_a_disconnected_client_is_requeued_after_an_outage() {
    let reply_is_lost: fn(&mut World, bool) = |world, on| if on { world.isolate(2) } else { world.heal() };
    let others_are_paused: fn(&mut World, bool) =
        |world, on| [1, 3].into_iter().for_each(|node| world.member(node).paused = on);
    for outage in [reply_is_lost, others_are_paused] {
        let (mut world, other, key) = disconnect_during_pop("BLPOP KEY 0", "RPUSH KEY a", &[]);
        outage(&mut world, true);
        world.run_for(Duration::from_secs(6));
        outage(&mut world, false);
        world.run_for(Duration::from_secs(3));
        assert!(last_requeue_log(&mut world).1.ends_with("was requeued"));
        assert_eq!(world.call(other, &format!("LRANGE {key} 0 -1")), "*1\r\n$1\r\na\r\n");
    }
}

#[test]
fn requeue_keeps_the_expiry_of_an_existing_key() {
    let push = "RPUSH KEY a\r\nEXPIRE KEY 100";
    let (mut world, other, key) = disconnect_during_pop("BLPOP KEY 0", push, &["RPUSH KEY b"]);
    world.run_for(Duration::from_millis(500));
    assert_eq!(world.call(other, &format!("LRANGE {key} 0 -1")), "*2\r\n$1\r\na\r\n$1\r\nb\r\n");
    assert_eq!(world.call(other, &format!("TTL {key}")), ":-1\r\n");
}

/// Regression: the requeue was silently abandoned at the first rejection.
#[test]
fn requeue_is_retried_until_the_disk_has_space() {
    let _mark = base::marks::expect("requeue_retried");
    let (mut world, other, key) = disconnect_during_pop("BLPOP KEY 0", "RPUSH KEY a", &[]);
    world.member(2).paused = true;
    // Fill all disks, or the leader would transfer the shard.
    for member in world.members.values() {
        member.disk.set_capacity(Some(member.disk.used_bytes()));
    }
    let filler = world.connect(1);
    world.exchange(filler, &request(&["SET", &format!("{{{key}}}big"), &"v".repeat(600_000)]));
    world.member(2).paused = false;
    world.run_for(Duration::from_millis(100));
    assert!(last_requeue_log(&mut world).1.ends_with("is being requeued"));
    world.members.values().for_each(|member| member.disk.set_capacity(None));
    world.run_for(Duration::from_secs(3));
    assert_eq!(world.call(other, &format!("LRANGE {key} 0 -1")), "*1\r\n$1\r\na\r\n");
    assert!(last_requeue_log(&mut world).1.ends_with("was requeued"));
}

#[test]
fn every_blocking_command_survives_failover_and_is_served_once() {
    for (command, push) in [
        ("BLMPOP 0 1 KEY LEFT", "RPUSH KEY element"),
        ("BZPOPMAX KEY 0", "ZADD KEY 1 element"),
        ("BZMPOP 0 1 KEY MIN", "ZADD KEY 1 element"),
        ("XREADGROUP GROUP g c BLOCK 0 STREAMS KEY >", "XADD KEY * field element"),
    ] {
        let mut world = World::cluster(3);
        world.run_for(Duration::from_secs(10));
        let key = world.key_led_by(1);
        let (command, pusher) = (command.replace("KEY", &key), world.connect(3));
        if command.starts_with('X') {
            assert_eq!(world.call(pusher, &format!("XGROUP CREATE {key} g $ MKSTREAM")), "+OK\r\n");
        }
        let [first, second] =
            [2, 3].map(|node| blocked_client(&mut world, node, &command.split(' ').collect::<Vec<_>>()));
        world.crash(1);
        world.run_for(Duration::from_secs(3));
        assert!(!world.call(pusher, &push.replace("KEY", &key)).starts_with('-'));
        assert!(receive_soon(&mut world, first).contains("element"), "{command}");
        assert_eq!(receive_soon(&mut world, second), "", "{command}");
    }
}

#[test]
fn a_short_pop_behind_a_slow_consumer_keeps_its_place() {
    for (elements, expected) in [("x", "*-1\r\n".into()), ("x y", POPPED.replace('x', "y"))] {
        for is_at_leader in [true, false] {
            let mut world = World::cluster_with(3, Config { shards: 1, ..config() });
            let leader = world.leader_of("l");
            let slow = leader % 3 + 1;
            let first = blocked_client(&mut world, slow, &["BLPOP", "l", "0"]);
            world.member(slow).paused = true;
            let second = world.connect(if is_at_leader { leader } else { slow % 3 + 1 });
            world.call(second, &format!("RPUSH l {elements}"));
            world.send(second, &request(&["BLPOP", "l", "0.02"]));
            world.run_for(Duration::from_millis(200));
            world.member(slow).paused = false;
            assert_eq!(receive_soon(&mut world, first), POPPED);
            assert_eq!(receive_soon(&mut world, second), expected);
        }
    }
}

#[test]
fn a_short_pop_gets_the_element_of_a_consumer_that_never_takes_it() {
    let mut world = World::cluster_with(3, Config { shards: 1, ..config() });
    let leader = world.leader_of("l");
    blocked_client(&mut world, leader % 3 + 1, &["BLPOP", "l", "0"]);
    world.member(leader % 3 + 1).paused = true;
    let second = world.connect(leader);
    world.call(second, "RPUSH l x");
    assert_eq!(world.call(second, "BLPOP l 0.02"), POPPED);
}

#[test]
fn a_client_that_gives_up_during_its_first_attempt_takes_nothing() {
    for (waits_ms, reply, length) in [(0, POPPED, ":0\r\n"), (20, "", ":1\r\n")] {
        for command in ["PING", "CLIENT PAUSE 300 WRITE"] {
            let mut world = World::cluster(3);
            let (other, worker) = (world.connect(1), world.connect(1));
            world.call(other, "RPUSH l x");
            world.call(other, command);
            world.link_delay = Duration::from_millis(20);
            world.exchange(worker, &request(&["BLPOP", "l", "0"]));
            world.run_for(Duration::from_millis(waits_ms));
            world.half_close(worker);
            world.run_for(Duration::from_secs(1));
            assert_eq!([world.take(worker), world.call(other, "LLEN l")], [reply, length], "{command}");
        }
    }
}

#[test]
fn a_blocked_client_is_served_between_pipelined_scripts_and_transactions() {
    for text in [
        "EVAL redis.call('RPUSH','l','x') 0; DEL l",
        "MULTI; RPUSH l x; EXEC; MULTI; DEL l; EXEC",
        "MULTI; RPUSH l x; EXEC; EVAL redis.call('LPOP',KEYS[1]) 1 l",
        "MULTI; RPUSH l x; EXEC; EVAL redis.call('LPOP','l') 0",
        "MULTI; RPUSH l x; EXEC; LREM l 0 x",
        "EVAL redis.call('RPUSH',KEYS[1],'x') 1 l; LPUSH l y",
        "MULTI; RPUSH l x; EXEC; MULTI; BLPOP l 0; EXEC",
    ] {
        let mut world = World::single();
        let (waiter, client) = (blocked_client(&mut world, 1, &["BLPOP", "l", "0"]), world.connect(1));
        world.send(client, &pipeline(text));
        assert_eq!(receive_soon(&mut world, waiter), POPPED, "{text}");
    }
}
