//! Two-phase commit when the coordinator, a leader or a majority fails midway: locks are released, the
//! outcome is atomic, and no client gets a false reply.

use crate::common::{Connection, World, assert_replies, config, converse, pipeline, receive_line};
use base::{Duration, OrdSet};
use node::Config;
use status::model::GroupStatus;

/// A key, with the leader and voters of its shard.
#[derive(Clone, Debug)]
struct Placement {
    key: String,
    leader: u32,
    voters: OrdSet<u32>,
}

fn owns_slot(group: &GroupStatus, slot: u16) -> bool {
    group.slots.iter().any(|(first, last)| (*first..=*last).contains(&slot))
}

/// One key of every shard.
fn placements(world: &World) -> Vec<Placement> {
    let overview = world.status(1);
    let shards = overview.groups.into_iter().filter(|group| !group.group.is_meta());
    shards
        .filter_map(|group| {
            let key = (0..1_000).map(|n| format!("k{n}"));
            let key =
                key.into_iter().find(|key| owns_slot(&group, base::slot_of(key.as_bytes()).number()))?;
            let copies = group.replicas.iter().filter(|copy| copy.voter).map(|copy| copy.id.node.0);
            Some(Placement { key, leader: group.leader?.0, voters: copies.collect() })
        })
        .collect()
}

fn five_nodes() -> World {
    let mut world = World::with(Config { shards: 16, ..config() });
    for _ in 1..5 {
        world.join();
    }
    world.until_ready();
    // Let leader balancing finish.
    world.run_for(Duration::from_secs(20));
    world
}

/// Retries `command` while it gets TRYAGAIN or NOQUORUM. Returns the reply and the time it took.
fn until_served(world: &mut World, client: Connection, command: &str) -> (String, Duration) {
    let begun = world.now;
    loop {
        let reply = world.call(client, command);
        if !reply.starts_with("-TRYAGAIN") && !reply.starts_with("-NOQUORUM") {
            return (reply, world.now.since(begun));
        }
        let waited = world.now.since(begun);
        assert!(waited < Duration::from_secs(30), "{command}: {reply}");
        world.run_for(Duration::from_millis(20));
    }
}

/// Two keys whose shards have different leaders, and a third node to act as coordinator.
fn two_shards(world: &World) -> Option<(Placement, Placement, u32)> {
    let places = placements(world);
    places.iter().find_map(|a| {
        let b = places.iter().find(|b| b.leader != a.leader)?;
        let coordinator = (1..=5).find(|node| *node != a.leader && *node != b.leader)?;
        Some((a.clone(), b.clone(), coordinator))
    })
}

fn seed_accounts(world: &mut World, coordinator: u32, a: &Placement, b: &Placement) -> Connection {
    let client = world.connect(coordinator);
    assert_replies(world, client, &[(&format!("MSET {} 10 {} 20", a.key, b.key), "+OK")]);
    // Let the outcome reach the participants.
    world.run_for(Duration::from_millis(500));
    client
}

fn send_transfer(world: &mut World, client: Connection, a: &Placement, b: &Placement) {
    let text = format!("MULTI\r\nDECRBY {} 3\r\nINCRBY {} 3\r\nEXEC\r\n", a.key, b.key);
    world.send(client, text.as_bytes());
    world.run_until_idle();
}

#[test]
fn fully_prepared_transaction_commits_after_its_coordinator_dies() {
    let _mark = base::marks::expect("recovery_concludes");
    let mut world = five_nodes();
    let (a, b, coordinator) = two_shards(&world).expect("somebody leads two shards");
    let client = seed_accounts(&mut world, coordinator, &a, &b);
    // Both leaders have the prepare in their logs. It commits after the coordinator has died.
    let others: Vec<u32> = (1..=5).filter(|node| *node != coordinator).collect();
    for node in &others {
        world.member(*node).disk_hangs = true;
    }
    send_transfer(&mut world, client, &a, &b);
    assert_eq!(world.take(client), "");
    world.crash(coordinator);
    others.iter().for_each(|node| world.resume_disk(*node));
    let other = world.connect(a.leader);
    let (reply, took) = until_served(&mut world, other, &format!("GET {}", a.key));
    assert_eq!(reply, "$1\r\n7\r\n");
    assert!(took < Duration::from_secs(5), "{took:?}");
    let (reply, took) = until_served(&mut world, other, &format!("MGET {} {}", a.key, b.key));
    assert_eq!(reply, "*2\r\n$1\r\n7\r\n$2\r\n23\r\n");
    assert!(took < Duration::from_secs(5), "{took:?}");
    let transfer = format!("MSET {} 0 {} 0", a.key, b.key);
    assert_eq!(until_served(&mut world, other, &transfer).0, "+OK\r\n");
}

#[test]
fn paused_coordinators_locks_are_released_within_five_seconds() {
    let mut world = five_nodes();
    let (a, b, coordinator) = two_shards(&world).expect("somebody leads two shards");
    let client = seed_accounts(&mut world, coordinator, &a, &b);
    let others: Vec<u32> = (1..=5).filter(|node| *node != coordinator).collect();
    for node in &others {
        world.member(*node).disk_hangs = true;
    }
    send_transfer(&mut world, client, &a, &b);
    world.member(coordinator).paused = true;
    others.iter().for_each(|node| world.resume_disk(*node));
    let other = world.connect(a.leader);
    let (reply, took) = until_served(&mut world, other, &format!("MSET {} 0 {} 0", a.key, b.key));
    assert_eq!(reply, "+OK\r\n");
    assert!(took < Duration::from_secs(5), "{took:?}");
}

#[test]
fn partly_prepared_transaction_aborts_after_its_coordinator_dies() {
    let _mark = base::marks::expect("recovery_tries_abort");
    let mut world = five_nodes();
    let (a, b, coordinator) = two_shards(&world).expect("somebody leads two shards");
    let client = seed_accounts(&mut world, coordinator, &a, &b);
    world.member(b.leader).paused = true;
    send_transfer(&mut world, client, &a, &b);
    world.crash(coordinator);
    // The prepare is lost in this crash.
    world.crash(b.leader);
    world.member(b.leader).paused = false;
    world.restart(b.leader);
    let other = world.connect(a.leader);
    let (reply, took) = until_served(&mut world, other, &format!("GET {}", a.key));
    assert_eq!(reply, "$2\r\n10\r\n", "as it was before");
    assert!(took < Duration::from_secs(5), "{took:?}");
    let (reply, _) = until_served(&mut world, other, &format!("MGET {} {}", a.key, b.key));
    assert_eq!(reply, "*2\r\n$2\r\n10\r\n$2\r\n20\r\n");
    assert_eq!(until_served(&mut world, other, &format!("INCR {}", a.key)).0, ":11\r\n");
}

/// The transaction is prepared on one shard and the other has no majority. The keys stay locked, and commands
/// on them get TRYAGAIN, never an invented outcome.
#[test]
fn in_doubt_keys_are_rejected_while_a_participant_lacks_a_majority() {
    let _marks =
        ["forwarding_session_skips_old_lock", "gateway_retries_locked_request", "a_lock_outlasts_a_command"]
            .map(base::marks::expect);
    let mut world = five_nodes();
    let all = placements(&world);
    let found = all.iter().find_map(|a| {
        all.iter().find_map(|b| {
            let lost: Vec<u32> = [b.leader]
                .into_iter()
                .chain(b.voters.iter().copied().filter(|n| *n != b.leader))
                .take(2)
                .collect();
            let coordinator = (1..=5).find(|n| !lost.contains(n) && *n != a.leader && *n != 1)?;
            let dead: OrdSet<u32> = lost.iter().copied().chain([coordinator]).collect();
            let left = a.voters.iter().filter(|n| !dead.contains(n)).count();
            (!dead.contains(&a.leader) && left >= 2).then(|| (a.clone(), b.clone(), coordinator, lost))
        })
    });
    let (a, b, coordinator, lost) = found.expect("copies are spread");
    let client = seed_accounts(&mut world, coordinator, &a, &b);
    world.member(b.leader).paused = true;
    send_transfer(&mut world, client, &a, &b);
    world.crash(coordinator);
    lost.iter().for_each(|node| world.crash(*node));
    world.member(b.leader).paused = false;
    let other = world.connect(a.leader);
    let third = world.connect(a.leader);
    for command in [format!("GET {}", a.key), format!("INCR {}", a.key)] {
        let begun = world.now;
        let reply = world.call(other, &command);
        assert!(reply.starts_with("-TRYAGAIN "), "{reply}");
        assert!(world.now.since(begun) <= Duration::from_secs(6), "{:?}", world.now.since(begun));
        // Other keys of the shard remain usable meanwhile.
        assert_replies(&mut world, third, &[(&format!("SET {{{}}}other 1", a.key), "+OK")]);
    }
    let survives = |node: &&u32| !lost.contains(node) && ![coordinator, a.leader].contains(node);
    let follower = world.connect(*a.voters.iter().find(survives).expect("the shard has a majority"));
    assert!(world.call(follower, &format!("INCR {}", a.key)).starts_with("-TRYAGAIN "));
    let reply = world.call(other, &format!("MGET {} {}", a.key, b.key));
    assert!(reply.starts_with("-TRYAGAIN ") || reply.starts_with("-NOQUORUM "), "{reply}");
    lost.iter().for_each(|node| world.restart(*node));
    let (reply, took) = until_served(&mut world, other, &format!("GET {}", a.key));
    assert_eq!(reply, "$2\r\n10\r\n");
    assert!(took < Duration::from_secs(10), "{took:?}");
}

#[test]
fn command_on_a_locked_key_waits_for_the_outcome() {
    let _marks = ["forwarding_session_waits_for_lock", "a_command_waits_for_a_lock"].map(base::marks::expect);
    let mut world = five_nodes();
    let (a, b, coordinator) = two_shards(&world).expect("somebody leads two shards");
    let client = seed_accounts(&mut world, coordinator, &a, &b);
    // The keys that a SORT pattern refers to aren't known before execution.
    let sorting = world.connect(a.leader);
    assert_eq!(world.call(sorting, &format!("SADD {{{}}}ids 1", a.key)), ":1\r\n");
    world.member(b.leader).paused = true;
    send_transfer(&mut world, client, &a, &b);
    assert_eq!(world.take(client), "");
    world.send(sorting, format!("SORT_RO {{{0}}}ids BY nosort GET {{{0}}}v_*\r\n", a.key).as_bytes());
    // A local and a forwarded command on the key, and a WATCH.
    let near = world.connect(a.leader);
    let far = (1..=5).find(|node| *node != a.leader && *node != b.leader && *node != coordinator);
    let far = world.connect(far.expect("there are five"));
    let watching = world.connect(a.leader);
    for client in [near, far] {
        world.send(client, format!("INCR {}\r\n", a.key).as_bytes());
    }
    world.send(watching, format!("WATCH {}\r\n", a.key).as_bytes());
    world.run_until_idle();
    for client in [near, far, watching, sorting] {
        assert_eq!(world.take(client), "");
    }
    world.member(b.leader).paused = false;
    world.run_for(Duration::from_millis(200));
    assert_eq!(world.take(sorting), "*1\r\n$-1\r\n");
    assert_eq!(world.take(client), "+OK\r\n+QUEUED\r\n+QUEUED\r\n*2\r\n:7\r\n:23\r\n");
    let mut seen = [world.take(near), world.take(far)];
    seen.sort();
    assert_eq!(seen, [":8\r\n", ":9\r\n"]);
    assert_eq!(world.take(watching), "+OK\r\n");
    assert_replies(&mut world, watching, &[("MULTI", "+OK"), ("PING", "+QUEUED")]);
}

#[test]
fn read_under_leases_never_sees_a_prepared_transaction() {
    let _mark = base::marks::expect("cross_shard_read_in_one_step");
    let mut world = World::cluster_with(3, Config { shards: 16, ..config() });
    world.run_for(Duration::from_secs(20));
    let places = placements(&world);
    let led_by = |node| places.iter().filter(move |place| place.leader == node);
    let [a, b] = [0, 1].map(|nth| led_by(1).nth(nth).expect("node 1 leads several shards"));
    let far = led_by(2).next().expect("node 2 leads a shard");
    let (writer, reader) = (seed_accounts(&mut world, 1, a, b), world.connect(1));
    let read = format!("MGET {} {}\r\n", a.key, b.key);
    assert_eq!(world.exchange(reader, read.as_bytes()), "*2\r\n$2\r\n10\r\n$2\r\n20\r\n");

    // Only one of the two shards prepares, and the transaction's outcome is open.
    world.member(2).paused = true;
    send_transfer(&mut world, writer, a, far);
    assert_eq!(world.status(1).counters.transactions.prepared, 1);
    assert_eq!(world.exchange(reader, read.as_bytes()), "");
    world.member(2).paused = false;
    world.run_for(Duration::from_millis(200));
    assert_eq!(world.take(reader), "*2\r\n$1\r\n7\r\n$2\r\n20\r\n");
}

#[test]
fn pipelined_read_waits_for_a_lock_that_is_taken_just_before_it() {
    for lease_reads in [false, true] {
        let mut world = World::cluster_with(3, Config { shards: 4, lease_reads, ..config() });
        // Let leader balancing finish.
        world.run_for(Duration::from_secs(5));
        let Placement { key, leader, .. } = placements(&world).remove(0);
        let other = placements(&world).remove(1).key;
        let (reader, writer) = (world.connect(leader % 3 + 1), world.connect(leader));
        converse(&mut world, writer, &format!("SET {key} v; SET {{{key}}}volatile v EX 1000"));
        let mut sends = [
            (reader, format!("TTL {key}; GET {{{key}}}n; DEL {{{key}}}n"), ":-1 $-1 :0"),
            (writer, format!("MSET {key} v {other} v"), "+OK"),
        ];
        // The bound on the shard's time passes, so the read must follow the Prepare.
        world.run_for(Duration::from_millis(300));
        for ((client, commands, _), pauses_leader) in sends.iter().zip([true, false]) {
            (1..=3).for_each(|node| world.member(node).paused = (node == leader) == pauses_leader);
            world.run_until_idle();
            assert_eq!(world.exchange(*client, &pipeline(commands)), "");
        }
        (1..=3).for_each(|node| world.member(node).paused = false);
        sends.iter().for_each(|(client, _, replies)| assert_eq!(receive_line(&mut world, *client), *replies));
        for rounds in (0..4).flat_map(|rounds| [rounds; 2]) {
            sends.reverse();
            for (client, commands, _) in &sends {
                world.send(*client, &pipeline(commands));
                (0..rounds).for_each(|_| _ = world.round());
            }
            for (client, _, replies) in &sends {
                assert_eq!(receive_line(&mut world, *client), *replies, "{lease_reads}, {rounds} rounds");
            }
        }
    }
}
