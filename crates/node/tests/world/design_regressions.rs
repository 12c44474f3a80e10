//! Counterexamples to earlier designs, reproduced on whole nodes. Each test states the rule that prevents the
//! failure, and fails if that rule is removed. The case of a corrupt log tail mistaken for a torn write is
//! covered by the `raft` crate's tests.

use crate::common::{World, request};
use base::codec::Encode;
use base::{DatabaseId, Duration, GroupId, NodeId, OrdSet, ReplicaId, SessionId};
use node::Input;
use node::wire::{ForwardOp, ForwardRequest, PeerMessage};
use shard::op::{Invocation, Op, encode_op};

/// Finds a node other than 1 that leads a shard, and sets a key of that shard to `v`. Returns both.
fn remote_key(world: &mut World) -> (u32, String) {
    let client = world.connect(1);
    world.until("somebody else leads a shard", |world| {
        world.status(1).groups.iter().skip(1).any(|group| group.leader.is_some_and(|node| node.0 != 1))
    });
    for number in 0.. {
        let key = format!("k{number}");
        if let (_, Some(leader)) = world.shard_of(&key)
            && leader.0 != 1
        {
            assert_eq!(world.call(client, &format!("SET {key} v")), "+OK\r\n");
            return (leader.0, key);
        }
    }
    unreachable!("there are keys enough")
}

/// The id of a node's replica of `group`.
fn replica_of(world: &World, node: u32, group: GroupId) -> Option<ReplicaId> {
    let mut found = None;
    world.node(node).probe(&mut |probe| {
        if probe.group == group {
            found = Some(probe.replica);
        }
    });
    found
}

/// The terms of all groups, as node 1 sees them. Every leader change raises one.
fn terms(world: &World) -> Vec<u64> {
    world.status(1).groups.iter().map(|group| group.term.0).collect()
}

/// Failure: a replica id is used twice. Rule: a replica that lost its state returns with a new id, never the
/// one under which it voted and acknowledged, even if the node restarts in between.
#[test]
fn replica_that_lost_its_state_gets_a_new_id() {
    let _mark = base::marks::expect("lost_replica_requested");
    let mut world = World::cluster(3);
    let client = world.connect(1);
    for number in 0..20 {
        assert_eq!(world.call(client, &format!("SET k{number} v")), "+OK\r\n");
    }
    let group = GroupId(1);
    let before = replica_of(&world, 3, group).expect("node 3 has a copy");
    world.crash(3);
    let names = world.member(3).disk.names();
    let name = names.iter().find(|name| name.starts_with("snapshot-1-")).expect("a copy came by snapshot");
    // Corrupt the chunk on every node, so that it can't be repaired.
    for node in 1..=3 {
        world.member(node).disk.corrupt(name, 70, 0xff);
    }
    // The node can't be given a new replica id yet, and the old leader still addresses the old one.
    world.isolate(3);
    world.restart(3);
    world.run_for(Duration::from_secs(1));
    assert_eq!(replica_of(&world, 3, group), None);
    world.crash(3);
    world.restart(3);
    world.heal();
    let mut seen = OrdSet::new();
    world.until("it has a copy again", |world| {
        seen.extend(replica_of(world, 3, group));
        !seen.is_empty() && world.status(3).ready && world.status(1).ready
    });
    assert!(seen.iter().all(|replica| replica.generation > before.generation), "{before:?} {seen:?}");
    world.crash(2);
    assert_eq!(world.call(client, "SET k0 w"), "+OK\r\n");
}

/// Failure: a process is paused beyond its lease and then handles the requests that queued up. Rule: a lease
/// counts from the time at which the acknowledged message was sent, and is checked against a clock read after
/// the request arrived.
#[test]
fn paused_leader_serves_no_stale_read() {
    let mut world = World::cluster(3);
    let (leader, key) = remote_key(&mut world);
    world.run_for(Duration::from_secs(1));
    let (own, other) = (world.connect(leader), world.connect(1));
    assert_eq!(world.call(own, &format!("GET {key}")), "$1\r\nv\r\n");
    world.member(leader).paused = true;
    assert_eq!(world.call(other, &format!("SET {key} new")), "+OK\r\n");
    world.run_for(Duration::from_secs(4));
    world.send(own, &request(&["GET", &key]));
    world.member(leader).paused = false;
    world.until("an answer", |world| world.status(leader).groups.iter().all(|group| group.leader.is_some()));
    world.run_for(Duration::from_secs(1));
    assert_eq!(world.take(own), "$3\r\nnew\r\n");
}

/// Failure: a cluster shrinks from five nodes to two unnoticed. Rule: going below three nodes must be forced.
#[test]
fn shrinking_below_three_nodes_needs_force() {
    let mut world = World::cluster(3);
    let client = world.connect(1);
    let rejected = world.call(client, "SIHAI REMOVE NODE 3");
    assert!(rejected.starts_with("-ERR ") && rejected.contains("force"), "{rejected}");
    assert_eq!(world.status(1).nodes.len(), 3);
}

/// Failure: a fourth node that is alone doesn't know the modes of the databases. Rule: every node stores the
/// catalog durably.
#[test]
fn lone_node_without_replicas_knows_database_modes() {
    let mut world = World::cluster(4);
    world.run_for(Duration::from_secs(1));
    for node in 1..=4 {
        world.crash(node);
    }
    for alone in 1..=4 {
        world.restart(alone);
        world.until("it has looked around", |world| !world.status(alone).loading);
        let client = world.connect(alone);
        assert_eq!(world.call(client, "SET k v").split(' ').next(), Some("-NOQUORUM"));
        world.crash(alone);
    }
}

/// Failure: the leader hides an expired key, and the next leader's clock is behind. Rule: a group's time is
/// monotonic. Reads never pass a logged upper bound, and a new leader starts from that bound.
#[test]
fn expired_key_never_reappears() {
    let config = node::Config {
        clock_skew_max: Duration::from_secs(60),
        lease_reads: true,
        ..crate::common::config()
    };
    let mut world = World::with(config);
    world.join();
    world.join();
    world.until_ready();
    let (leader, key) = remote_key(&mut world);
    world.run_for(Duration::from_secs(1));
    world.member(leader).clock_ahead_ms = 5_000;
    let wall = world.wall().plus(5_000);
    world.inject(leader, Input::WallClock(wall));
    let (own, other) = (world.connect(leader), world.connect(1));
    assert_eq!(world.call(own, &format!("PEXPIRE {key} 100")), ":1\r\n");
    // Its lease and the time bound let it serve reads for a while, but no peer learns that the key has
    // expired.
    world.isolate(leader);
    world.run_for(Duration::from_millis(110));
    assert_eq!(world.exchange(own, &request(&["GET", &key])), "$-1\r\n");
    assert_eq!(world.call(other, &format!("GET {key}")), "$-1\r\n");
    world.heal();
    world.until_ready();
    assert_eq!(world.call(other, &format!("GET {key}")), "$-1\r\n");
}

/// Failure: a SCAN that spans a leader change misses a key that was present throughout. Rule: the cursor is a
/// position in an order that is the same on every replica.
#[test]
fn scan_misses_no_key_across_leader_changes() {
    let mut world = World::cluster(3);
    let client = world.connect(1);
    for number in 0..300 {
        assert_eq!(world.call(client, &format!("SET k{number} v")), "+OK\r\n");
    }
    let (mut cursor, mut seen, mut page, mut crashes) = ("0".to_string(), OrdSet::new(), 0, 0);
    loop {
        let reply = world.call(client, &format!("SCAN {cursor} COUNT 10"));
        let lines: Vec<&str> = reply.split("\r\n").collect();
        cursor = lines[2].to_string();
        seen.extend(lines[3..].iter().filter(|line| line.starts_with('k')).map(|line| line.to_string()));
        if cursor == "0" {
            break;
        }
        page += 1;
        if page % 8 == 0 {
            // The client's own node must stay up.
            let remote_leader = |world: &World| {
                world.status(1).groups[1..].iter().find_map(|group| group.leader.filter(|node| node.0 != 1))
            };
            world.until("another node leads a shard", |world| remote_leader(world).is_some());
            let leader = remote_leader(&world).expect("it was waited for");
            world.crash(leader.0);
            world.restart(leader.0);
            crashes += 1;
        }
    }
    assert!(crashes > 0, "the scan ended after {page} pages, before any leader crashed");
    assert_eq!(seen.len(), 300);
}

/// Failure: a leader whose clock jumps ten years ahead deletes every volatile key. Rule: a clock is compared
/// with the majority's before a group's time follows it, and a node with a wrong clock neither leads nor
/// expires keys.
#[test]
fn leader_ten_years_ahead_expires_no_key() {
    let mut world = World::cluster(3);
    let (leader, key) = remote_key(&mut world);
    let client = world.connect(1);
    assert_eq!(world.call(client, &format!("PEXPIRE {key} 60000")), ":1\r\n");
    world.run_for(Duration::from_secs(2));
    let ahead = 10 * 365 * 86_400_000;
    world.member(leader).clock_ahead_ms = ahead;
    let wall = world.wall().plus(ahead);
    world.inject(leader, Input::WallClock(wall));
    let own = world.connect(leader);
    assert_eq!(world.call(own, &format!("GET {key}")), "$1\r\nv\r\n");
    world.until("it leads nothing", |world| {
        world.status(1).groups.iter().all(|group| group.leader.is_some_and(|node| node != NodeId(leader)))
    });
    let settled = terms(&world);
    world.run_for(Duration::from_secs(5));
    assert_eq!(terms(&world), settled, "leaderships are not handed to and fro");
    assert!(
        world.status(1).groups.iter().all(|group| group.leader.is_some_and(|node| node != NodeId(leader))),
        "nobody hands leadership to a node whose clock is off"
    );
    assert_eq!(world.call(client, &format!("GET {key}")), "$1\r\nv\r\n");
}

/// Failure: a node whose disk or engine hangs is given leadership again and again, and each failed transfer
/// stalls the group. Rule: leadership is never transferred to such a node, nor to one that is shutting down.
#[test]
fn leadership_is_not_transferred_to_a_node_with_a_hung_disk() {
    let mut world = World::cluster(3);
    let (leader, _) = remote_key(&mut world);
    world.run_for(Duration::from_secs(3));
    world.member(leader).disk_hangs = true;
    let client = world.connect(1);
    for number in 0..20 {
        assert_eq!(world.call(client, &format!("SET k{number} v")), "+OK\r\n");
    }
    world.until("it leads nothing", |world| {
        world.status(1).groups.iter().all(|group| group.leader.is_some_and(|node| node != NodeId(leader)))
    });
    world.run_for(Duration::from_secs(1));
    let (settled, began) = (terms(&world), world.now);
    for number in 0..40 {
        assert_eq!(world.call(client, &format!("SET k{number} w")), "+OK\r\n");
    }
    assert_eq!(terms(&world), settled);
    assert!(world.now.since(began) < Duration::from_millis(100), "writes wait: {:?}", world.now.since(began));
}

/// The set members in `replies`: the lines that start with `m`.
fn members(replies: &str) -> Vec<String> {
    replies.split("\r\n").filter(|line| line.starts_with('m')).map(str::to_owned).collect()
}

/// Failure: pipelined random picks are resolved against the same state. Rule: a pick is made at apply time,
/// with its own seed from the log, on the state left by earlier picks, and in an order that is the same on
/// all replicas.
#[test]
fn batched_spops_never_pop_the_same_member() {
    let mut world = World::cluster(3);
    let client = world.connect(1);
    let all: Vec<String> = (0..100).map(|number| format!("m{number}")).collect();
    assert_eq!(world.call(client, &format!("SADD s {}", all.join(" "))), ":100\r\n");
    let (one, other) = (world.connect(1), world.connect(2));
    for _ in 0..10 {
        let pops = [request(&["SPOP", "s"]), request(&["SPOP", "s"]), request(&["SPOP", "s", "2"])].concat();
        world.send(one, &pops);
        world.send(other, &pops);
    }
    world.run_for(Duration::from_secs(1));
    let mut popped = members(&world.take(one));
    popped.extend(members(&world.take(other)));
    assert_eq!(popped.len(), 80);
    let left = world.call(client, "SMEMBERS s");
    let mut found: Vec<String> = popped.into_iter().chain(members(&left)).collect();
    found.sort();
    let mut expected = all;
    expected.sort();
    assert_eq!(found, expected, "every member is popped once or left");
    let (_, leader) = world.shard_of("s");
    let leader = leader.expect("it has answered").0;
    let survivor = world.connect(if leader == 3 { 2 } else { 3 });
    world.crash(leader);
    assert_eq!(world.call(survivor, "SMEMBERS s"), left, "another replica has popped the same");
}

/// A graceful shutdown transfers each group once. Leader balancing must not transfer it back.
#[test]
fn stopping_node_gets_no_leadership_back() {
    let mut world = World::cluster(3);
    let (leader, _) = remote_key(&mut world);
    world.run_for(Duration::from_secs(3));
    let before = terms(&world);
    world.inject(leader, Input::Shutdown);
    world.run_for(Duration::from_secs(2));
    assert!(world.member(leader).stopped);
    let after = terms(&world);
    for (before, after) in before.iter().zip(&after) {
        assert!(after - before <= 1, "{before} {after}");
    }
    assert!(
        world.status(1).groups.iter().all(|group| group.leader.is_some_and(|node| node != NodeId(leader)))
    );
}

/// Regression: during a leadership transfer, a pipelined `GET` could miss its own preceding `SET`. The write
/// was in flight at the local leader. Other clients' reads had been rejected there because of the transfer,
/// and were waiting in the forwarding session. The `GET` joined them and reached the same node again, without
/// its dependency on the write.
#[test]
fn pipelined_read_sees_its_write_across_a_leadership_transfer() {
    let mut world = World::cluster(3);
    let (leader, key) = remote_key(&mut world);
    world.run_for(Duration::from_secs(2));
    let (client, other) = (world.connect(leader), world.connect(leader));
    let others: Vec<u32> = (1..=3).filter(|node| *node != leader).collect();
    others.iter().for_each(|node| world.member(*node).disk_hangs = true);
    assert_eq!(world.exchange(client, &request(&["SET", &key, "new"])), "");
    world.inject(leader, Input::Shutdown);
    world.run_for(Duration::from_millis(30));
    for _ in 0..5 {
        world.send(other, &request(&["GET", &key]));
        world.run_until_idle();
    }
    let mut reply = world.exchange(client, &request(&["GET", &key]));
    world.run_for(Duration::from_millis(50));
    others.iter().for_each(|node| world.resume_disk(*node));
    world.run_for(Duration::from_secs(1));
    reply.push_str(&world.take(client));
    assert_eq!(reply, "+OK\r\n$3\r\nnew\r\n");
}

/// Failure: a leader rejects a write without logging anything, and the next leader executes a delayed
/// duplicate of it. Rule: the rejection of a retransmitted write is logged.
#[test]
fn rejected_write_is_not_executed_by_a_late_duplicate() {
    let _mark = base::marks::expect("resent_write_rejected_in_log");
    let mut world = World::cluster(3);
    let (client, key) = (world.connect(1), world.key_led_by(2));
    let group = world.shard_of(&key).0;
    let mut op = Vec::new();
    let args = ["SET", &key, "v"].map(str::as_bytes);
    let invocation = Invocation {
        spec: command::resolve(&args).expect("a command"),
        database: DatabaseId(1),
        target: None,
        epoch: base::MappingEpoch::FIRST,
        protocol: resp::Protocol::Resp2,
        dialect: command::Dialect::LATEST,
        args: args.into_iter().collect(),
    };
    encode_op(&mut op, &Op::Command(invocation));
    let duplicate = |sequence, again| {
        let ask = ForwardOp::Write { sequence, is_retry: again, op: op.clone().into() };
        // A session of node 3 that is newer than its real one.
        let session = SessionId { node: NodeId(3), incarnation: u64::MAX };
        let bytes = PeerMessage::Request(ForwardRequest {
            group,
            session,
            id: sequence,
            watermark: 1,
            follows: None,
            confirmation: env::request::Confirmation::ByLeader,
            body: ask,
        })
        .to_bytes();
        Input::Peer { from: NodeId(3), bytes }
    };
    assert_eq!(world.call(client, "CONFIG SET maxmemory 1"), "+OK\r\n");
    world.run_for(Duration::from_millis(100));
    world.member(3).paused = true;
    world.inject(2, duplicate(1, true));
    world.run_until_idle();
    assert_eq!(world.call(client, "CONFIG SET maxmemory 0"), "+OK\r\n");
    // Node 3 misses this write, so it can't win the election.
    assert_eq!(world.call(client, &format!("SET {{{key}}} v")), "+OK\r\n");
    world.isolate(2);
    world.member(3).paused = false;
    world.until("node 1 leads", |world| world.shard_of(&key).1 == Some(NodeId(1)));
    world.inject(1, duplicate(1, false));
    world.run_for(Duration::from_millis(100));
    assert_eq!(world.call(client, &format!("GET {key}")), "$-1\r\n");
    world.inject(1, duplicate(2, false));
    world.run_for(Duration::from_millis(100));
    assert_eq!(world.call(client, &format!("GET {key}")), "$1\r\nv\r\n", "another write is done");
}
