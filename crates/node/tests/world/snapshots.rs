//! Snapshot transfer and repair: any replica that has a snapshot may serve it, received chunks aren't fetched
//! again, the old and new state are never in memory together, and corrupt chunks are repaired.

use crate::common::{ChunkTap, Connection, World};
use base::{Duration, GroupId, NodeId, OrdSet, ReplicaId};

/// The only shard.
const SHARD: GroupId = GroupId(1);
const KEYS: usize = 120;

/// Snapshots are rare and have many small chunks.
fn config() -> node::Config {
    node::Config {
        shards: 1,
        log_bytes_max: 12 << 10,
        log_cache_bytes: 1 << 10,
        snapshot_chunk_bytes: 300,
        ..crate::common::config()
    }
}

/// One node with a snapshot of many small chunks. Its log limit is high enough that no further snapshot is
/// triggered.
fn node_with_snapshot() -> (World, Connection) {
    let mut world = World::with(config());
    let client = world.connect(1);
    for key in 0..KEYS {
        assert_eq!(world.call(client, &format!("SET k{key} {}", value(key))), "+OK\r\n");
    }
    world.run_for(Duration::from_secs(3));
    let (count, files) = (chunk_count(&mut world, 1), files(&mut world, 1));
    assert!(count > 30, "{count} {files:?}");
    (world, client)
}

fn value(key: usize) -> String {
    format!("{key}{}", "x".repeat(100))
}

fn files(world: &mut World, node: u32) -> Vec<String> {
    let names = world.member(node).disk.names();
    names.into_iter().filter(|name| name.starts_with("snapshot-1-")).collect()
}

/// The approximate number of chunks in the newest snapshot on a node's disk.
fn chunk_count(world: &mut World, node: u32) -> usize {
    let name = files(world, node).pop().expect("a snapshot");
    let content = world.member(node).disk.content(&name).expect("it is there");
    content.windows(8).filter(|window| *window == b"SIHAISNP").count()
}

fn read_all(world: &mut World, node: u32) {
    let client = world.connect(node);
    for key in 0..KEYS {
        let value = value(key);
        assert_eq!(world.call(client, &format!("GET k{key}")), format!("${}\r\n{value}\r\n", value.len()));
    }
}

/// Asserts that the given nodes have identical state in every group.
fn assert_converged(world: &mut World, nodes: &[u32]) {
    world.run_for(Duration::from_secs(1));
    let first = world.node(nodes[0]).digests();
    for node in nodes {
        assert_eq!(world.node(*node).digests(), first, "node {node} and node {}", nodes[0]);
    }
}

fn replica_of(world: &World, node: u32) -> Option<ReplicaId> {
    let mut found = None;
    world.node(node).probe(&mut |probe| {
        if probe.group == SHARD {
            found = Some(probe.replica);
        }
    });
    found
}

fn count_logs(world: &mut World, node: u32, text: &str) -> usize {
    world.member(node).logs.iter().filter(|(_, line)| line.contains(text)).count()
}

fn chunks(world: &mut World) -> &mut ChunkTap {
    world.chunks.as_mut().expect("they are watched")
}

/// Joins a third node and drops all its chunks after the first `limit`. Also returns the snapshot's chunk
/// count.
fn transfer_stalled_after(limit: usize) -> (World, usize) {
    let (mut world, _) = node_with_snapshot();
    let total = chunk_count(&mut world, 1);
    world.join_ready();
    world.chunks = Some(ChunkTap { limit: Some(limit), ..ChunkTap::of(SHARD) });
    world.join();
    world.until("some pieces have come", |world| {
        world.chunks.as_ref().is_some_and(|tap| tap.delivered.len() == limit)
    });
    (world, total)
}

/// Node 3 has fetched part of a snapshot that only one node has, which is returned too.
fn fetch_from_the_only_source() -> (World, u32) {
    let (mut world, client) = node_with_snapshot();
    world.join_ready();
    world.join_ready();
    world.isolate(3);
    for round in 0..4 {
        // A restarted node takes its next snapshot at a different index than the others.
        if round == 2 {
            world.crash(2);
            world.restart(2);
            world.until("the others go on", |world| world.status(2).ready);
        }
        for key in 0..KEYS {
            let reply = world.call(client, &format!("SET r{round}k{key} {}", value(key)));
            assert_eq!(reply, "+OK\r\n");
        }
    }
    world.run_for(Duration::from_secs(3));
    assert_ne!(files(&mut world, 1), files(&mut world, 2));
    world.chunks = Some(ChunkTap { limit: Some(10), ..ChunkTap::of(SHARD) });
    world.heal();
    world.until("some pieces have come", |world| {
        world.chunks.as_ref().is_some_and(|tap| tap.delivered.len() == 10)
    });
    let sender = chunks(&mut world).delivered[0].0.0;
    (world, sender)
}

#[test]
fn few_chunks_are_in_flight_at_a_time() {
    let (mut world, _) = node_with_snapshot();
    let total = chunk_count(&mut world, 1);
    world.chunks = Some(ChunkTap::of(SHARD));
    world.join_ready();
    let tap = chunks(&mut world);
    assert_eq!(tap.delivered.len(), total, "each comes once");
    assert!((2..=4).contains(&tap.in_flight_max), "{}", tap.in_flight_max);
}

#[test]
fn another_replica_serves_when_the_sender_is_silent() {
    let (mut world, _) = node_with_snapshot();
    world.join_ready();
    world.chunks = Some(ChunkTap { muted: OrdSet::from([NodeId(1)]), ..ChunkTap::of(SHARD) });
    world.join_ready();
    let tap = chunks(&mut world);
    assert_eq!(tap.requested[0].1, NodeId(1), "the sender is asked first");
    assert!(tap.delivered.iter().all(|(from, to, _)| (from.0, to.0) == (2, 3)), "{:?}", tap.delivered);
    assert_converged(&mut world, &[1, 2, 3]);
    read_all(&mut world, 3);
}

#[test]
fn fetching_replica_serves_the_chunks_it_has() {
    let (mut world, _) = transfer_stalled_after(20);
    let has = chunks(&mut world).delivered[7].2;
    let wants =
        (0..).find(|number| chunks(&mut world).delivered.iter().all(|(_, _, delivered)| delivered != number));
    // Mute the nodes with the complete snapshot, so that the fetch makes no progress.
    *chunks(&mut world) = ChunkTap { muted: OrdSet::from([NodeId(1), NodeId(2)]), ..ChunkTap::of(SHARD) };
    for number in [has, wants.expect("a number")] {
        let frame = snapshot_request(&mut world, number);
        world.inject(3, node::Input::Peer { from: NodeId(2), bytes: frame });
    }
    world.run_until_idle();
    assert_eq!(chunks(&mut world).delivered, [(NodeId(3), NodeId(2), has)]);
    assert_eq!(chunks(&mut world).denied, [(NodeId(3), NodeId(2), wants.expect("a number"))]);
}

fn snapshot_request(world: &mut World, number: u32) -> bytes::Bytes {
    use base::codec::Encode;
    let name = files(world, 1).pop().expect("a snapshot");
    let parts: Vec<u64> = name.split('-').skip(1).map(|part| part.parse().expect("a number")).collect();
    let name = node::wire::ChunkId {
        group: SHARD,
        index: base::Index(parts[1]),
        term: base::Term(parts[2]),
        number,
    };
    node::wire::PeerMessage::ChunkRequest(name).to_bytes()
}

#[test]
fn dead_sender_is_replaced_by_another_replica() {
    let (mut world, total) = transfer_stalled_after(10);
    world.crash(1);
    *chunks(&mut world) = ChunkTap::of(SHARD);
    world.until("the rest has come", |world| {
        world.chunks.as_ref().is_some_and(|tap| tap.delivered.len() == total - 10)
    });
    assert!(chunks(&mut world).delivered.iter().all(|(from, to, _)| (from.0, to.0) == (2, 3)));
    // The replica is complete even though the group has no leader.
    let shard = |node: u32| world.node(node).digests().last().map(|(group, _, digest)| (*group, *digest));
    assert!(shard(3).is_some() && shard(3) == shard(2));
    world.restart(1);
    world.until_ready();
    assert_converged(&mut world, &[1, 2, 3]);
    read_all(&mut world, 3);
}

/// Regression, found by `kill -9` during snapshots: the third replica waited ten seconds for the dead
/// sender's snapshot, and the group had no majority without it.
#[test]
fn fetch_is_abandoned_quickly_when_its_only_source_dies() {
    let (mut world, sender) = fetch_from_the_only_source();
    let other = 3 - sender;
    world.crash(sender);
    world.chunks = None;
    let client = world.connect(other);
    let crashed = world.now;
    assert_eq!(world.call(client, "SET after crash"), "+OK\r\n");
    assert!(world.now.since(crashed) < Duration::from_secs(3), "{:?}", world.now.since(crashed));
}

/// A dead member never says that it lacks the snapshot.
#[test]
fn fetch_is_abandoned_quickly_when_its_sender_has_lost_the_snapshot_and_another_member_is_dead() {
    let (mut world, sender) = fetch_from_the_only_source();
    world.crash(3 - sender);
    corrupt_snapshot(&mut world, sender, true);
    world.chunks = None;
    world.run_for(Duration::from_secs(3));
    assert_ne!(count_logs(&mut world, 3, "fetching a snapshot stopped"), 0);
}

/// Regression: a chunk that didn't fit on the disk was retried forever, and blocked the writes of all groups.
#[test]
fn snapshot_without_disk_space_blocks_no_other_group() {
    let mut world = World::cluster_with(3, node::Config { shards: 2, ..config() });
    let client = world.connect(1);
    let (long, short): (Vec<String>, Vec<String>) =
        (0..2 * KEYS).map(|key| format!("k{key}")).partition(|key| world.shard_of(key).0 == SHARD);
    world.isolate(3);
    for round in 0..6 {
        for key in &long {
            assert_eq!(world.call(client, &format!("SET {key} {}", value(round))), "+OK\r\n");
        }
    }
    world.run_for(Duration::from_secs(3));
    let used = world.member(3).disk.used_bytes();
    world.member(3).disk.set_capacity(Some(used + 5_000));
    world.heal();
    world.until("the disk is full", |world| {
        world.members[&NodeId(3)]
            .logs
            .iter()
            .any(|(_, line)| line.contains("its next snapshot has no room on the disk"))
    });
    world.run_for(Duration::from_secs(1));
    // The other shard now needs node 3 for its majority.
    world.crash(2);
    let client = world.connect(1);
    let asked = world.now;
    while world.call(client, &format!("SET {} 1", short[0])) != "+OK\r\n" {
        assert!(world.now.since(asked) < Duration::from_secs(10), "nothing is written");
    }
    world.restart(2);
    world.member(3).disk.set_capacity(None);
    world.run_for(Duration::from_secs(2));
    // The disk has room, and the fetch is still postponed.
    let behind = "the replica of shard 1 on node 3 is catching up from a snapshot".to_string();
    assert!(world.status(3).changes.contains(&behind), "{:?}", world.status(3).changes);
    world.run_for(Duration::from_secs(10));
    assert_eq!(world.status(3).changes, [""; 0]);
    assert_converged(&mut world, &[1, 2, 3]);
}

/// Regression: a new snapshot replaced the one being fetched as soon as the log had grown a little, however
/// large the snapshot was.
#[test]
fn replica_catches_up_under_continuous_writes() {
    let mut world = World::with(node::Config { log_bytes_max: 1 << 10, ..config() });
    let client = world.connect(1);
    for key in 0..KEYS {
        assert_eq!(world.call(client, &format!("SET k{key} {}", value(key))), "+OK\r\n");
    }
    world.run_for(Duration::from_secs(3));
    let joined = world.join();
    // The log grows by more than the snapshot's size while the joining node's disk writes only a few chunks
    // at a time.
    world.member(joined).disk_budget = Some(1);
    while replica_of(&world, joined).is_none() {
        world.member(joined).disk_budget = Some(1);
        world.resume_disk(joined);
        world.run_for(Duration::from_millis(1));
    }
    for round in 0..48 {
        if round % 4 == 0 {
            world.member(joined).disk_budget = Some(1);
            world.resume_disk(joined);
        }
        assert_eq!(world.call(client, &format!("SET k0 {}", "x".repeat(450))), "+OK\r\n");
        world.run_for(Duration::from_millis(5));
    }
    world.member(joined).disk_budget = None;
    world.resume_disk(joined);
    assert_eq!(count_logs(&mut world, joined, "fetching a snapshot stopped"), 0);
    world.until_ready();
    assert_converged(&mut world, &[1, joined]);
}

#[test]
fn fetch_resumes_after_a_broken_link_and_a_new_term() {
    let (mut world, total) = transfer_stalled_after(20);
    world.isolate(3);
    // Long enough for the fetch to be abandoned, and for node 1 to lead in a new term.
    world.crash(1);
    world.run_for(Duration::from_secs(15));
    assert_eq!(count_logs(&mut world, 3, "fetching a snapshot stopped"), 1);
    world.restart(1);
    world.run_for(Duration::from_secs(5));
    *chunks(&mut world) = ChunkTap::of(SHARD);
    world.heal();
    world.until_ready();
    assert_eq!(chunks(&mut world).delivered.len(), total - 20);
    assert_eq!(count_logs(&mut world, 3, &format!("20 of {total} chunks")), 1);
    assert_converged(&mut world, &[1, 2, 3]);
    read_all(&mut world, 3);
}

#[test]
fn fetch_resumes_after_a_restart() {
    let _mark = base::marks::expect("snapshot_fetch_resumed");
    let (mut world, total) = transfer_stalled_after(20);
    world.run_for(Duration::from_millis(10));
    world.crash(3);
    *chunks(&mut world) = ChunkTap::of(SHARD);
    world.restart(3);
    world.until_ready();
    assert_eq!(chunks(&mut world).delivered.len(), total - 20);
    assert_converged(&mut world, &[1, 2, 3]);
    read_all(&mut world, 3);
}

#[test]
fn orphaned_chunks_are_eventually_removed() {
    let _mark = base::marks::expect("partial_snapshot_discarded");
    let (mut world, _) = transfer_stalled_after(20);
    assert_eq!(files(&mut world, 3).len(), 1);
    world.crash(3);
    world.isolate(3);
    world.restart(3);
    world.run_for(Duration::from_secs(30));
    assert_eq!(files(&mut world, 3).len(), 1);
    world.run_for(Duration::from_secs(60));
    assert!(files(&mut world, 3).is_empty());
    chunks(&mut world).limit = None;
    world.heal();
    world.until_ready();
    read_all(&mut world, 3);
}

#[test]
fn old_state_is_dropped_before_the_new_one_is_loaded() {
    let (mut world, client) = node_with_snapshot();
    world.join_ready();
    world.join_ready();
    // Node 3 falls behind the start of the other nodes' logs.
    world.isolate(3);
    let keys = world.status(3).groups[1].local.as_ref().expect("a copy").keys;
    assert!(keys > 0);
    for round in 0..4 {
        for key in 0..KEYS {
            assert_eq!(world.call(client, &format!("SET r{round}k{key} {}", value(key))), "+OK\r\n");
        }
    }
    world.run_for(Duration::from_secs(5));
    world.watch = Some((NodeId(3), SHARD, Vec::new()));
    world.heal();
    world.until_ready();
    world.run_for(Duration::from_secs(2));
    let (_, _, samples) = world.watch.take().expect("it is watched");
    let empty = samples
        .iter()
        .position(|sample| sample.keys == 0)
        .unwrap_or_else(|| panic!("the old state stays: {samples:?}"));
    assert!(empty > 0 && samples[empty].applied == samples[empty - 1].applied, "{samples:?}");
    let next = samples[empty + 1];
    assert!(next.keys > keys && next.applied > samples[empty].applied, "it comes as a whole: {samples:?}");
    assert_converged(&mut world, &[1, 2, 3]);
}

#[test]
fn power_loss_at_any_point_of_a_transfer_is_safe() {
    let (mut reached, mut sealed) = (OrdSet::new(), false);
    for budget in (1..50).step_by(4) {
        let (mut world, total) = transfer_stalled_after(20);
        chunks(&mut world).limit = None;
        world.member(3).disk_budget = Some(budget);
        world.run_for(Duration::from_millis(600));
        let delivered = chunks(&mut world).delivered.len();
        reached.insert(delivered.min(total));
        let done = world.status(3).groups.iter().any(|group| {
            let own = group.local.as_ref().filter(|_| group.group == SHARD);
            own.is_some_and(|own| own.keys > 0)
        });
        sealed |= delivered >= total && !done;
        world.crash(3);
        world.member(3).disk_budget = None;
        world.restart(3);
        world.until_ready();
        assert_converged(&mut world, &[1, 2, 3]);
    }
    assert!(reached.len() > 2 && sealed, "{reached:?} {sealed}");
}

/// Corrupts one byte in two chunks of a node's snapshot, or with `all` in every chunk but the first.
fn corrupt_snapshot(world: &mut World, node: u32, all: bool) {
    let name = files(world, node).pop().expect("a snapshot");
    let disk = &world.member(node).disk;
    let content = disk.content(&name).expect("it is there");
    let headers = content.windows(8).enumerate().filter(|(_, window)| *window == b"SIHAISNP");
    let bodies: Vec<u64> = headers.map(|(at, _)| at as u64 + 56 + 3).skip(1).collect();
    for offset in &bodies[..if all { bodies.len() } else { 2 }] {
        assert!(disk.corrupt(&name, *offset, 1));
    }
}

#[test]
fn corrupt_chunks_of_a_running_node_are_repaired_from_peers() {
    let _mark = base::marks::expect("corrupt_chunk_repaired_online");
    let (mut world, _) = node_with_snapshot();
    world.join_ready();
    corrupt_snapshot(&mut world, 1, false);
    let before = files(&mut world, 1);
    world.chunks = Some(ChunkTap::of(SHARD));
    world.join_ready();
    world.run_for(Duration::from_secs(1));
    assert_eq!(chunks(&mut world).denied.iter().filter(|(from, _, _)| from.0 == 1).count(), 2);
    assert_eq!(count_logs(&mut world, 1, "it was repaired from node 2"), 2);
    assert_eq!(files(&mut world, 1), before, "it is the same snapshot");
    read_all(&mut world, 3);
    // Node 1 can start from the repaired snapshot without its peers.
    for node in 1..=3 {
        world.crash(node);
    }
    world.restart(1);
    world.run_for(Duration::from_secs(1));
    assert_eq!(count_logs(&mut world, 1, "can't be trusted"), 0);
    assert!(replica_of(&world, 1).is_some());
}

#[test]
fn unrepairable_snapshot_is_replaced_by_a_new_one() {
    let _mark = base::marks::expect("unrepairable_snapshot_recreated");
    let (mut world, _) = node_with_snapshot();
    corrupt_snapshot(&mut world, 1, true);
    world.join_ready();
    assert_eq!(count_logs(&mut world, 1, "a new snapshot takes its place"), 1);
    assert_converged(&mut world, &[1, 2]);
    world.crash(1);
    world.restart(1);
    world.until_ready();
    assert_eq!(count_logs(&mut world, 1, "can't be trusted"), 0);
    read_all(&mut world, 1);
}

#[test]
fn chunks_corrupted_while_down_are_repaired_from_peers() {
    let _mark = base::marks::expect("corrupt_chunk_fetched_from_peer");
    for headers in [false, true] {
        let (mut world, _) = node_with_snapshot();
        world.join_ready();
        world.join_ready();
        let before = replica_of(&world, 3);
        world.crash(3);
        if headers {
            let name = files(&mut world, 3).pop().expect("a snapshot");
            assert!(world.member(3).disk.corrupt(&name, 20, 1), "all behind the first header is lost");
        } else {
            corrupt_snapshot(&mut world, 3, true);
        }
        world.isolate(3);
        world.restart(3);
        world.run_for(Duration::from_secs(5));
        assert_eq!(replica_of(&world, 3), None, "it takes no part before it is whole");
        world.heal();
        world.until_ready();
        assert_eq!(replica_of(&world, 3), before, "it is the same copy");
        assert!(count_logs(&mut world, 3, "it was repaired from node") > 30);
        assert_converged(&mut world, &[1, 2, 3]);
        // The repaired chunks were persisted.
        world.crash(3);
        world.member(3).logs.clear();
        world.restart(3);
        world.until_ready();
        assert_eq!(count_logs(&mut world, 3, "repaired"), 0);
        assert_eq!(replica_of(&world, 3), before);
    }
}

#[test]
fn unrepairable_replica_returns_with_a_new_generation() {
    let (mut world, _) = node_with_snapshot();
    world.join_ready();
    world.join_ready();
    let before = replica_of(&world, 3).expect("a copy");
    world.crash(3);
    for node in 1..=3 {
        corrupt_snapshot(&mut world, node, true);
    }
    world.restart(3);
    world.until_ready();
    assert_eq!(count_logs(&mut world, 3, "can't be trusted"), 1);
    assert!(replica_of(&world, 3).expect("a copy").generation > before.generation);
    assert_converged(&mut world, &[1, 2, 3]);
}

/// The node has already loaded the catalog when it reaches the corrupt chunk of its local group's snapshot.
#[test]
fn local_group_with_a_corrupt_snapshot_is_replaced_only_on_request() {
    let mut world = World::cluster_with(3, config());
    let client = world.connect(3);
    assert_eq!(world.call(client, "DATABASE CREATE mine MODE local"), ":16\r\n");
    assert_eq!(world.call(client, "SELECT mine"), "+OK\r\n");
    for key in 0..KEYS {
        assert_eq!(world.call(client, &format!("SET k{key} {}", value(key))), "+OK\r\n");
    }
    world.run_for(Duration::from_secs(3));
    world.crash(3);
    let disk = &world.member(3).disk;
    let own = disk.names().into_iter().rfind(|name| name.starts_with("snapshot-2-")).expect("a snapshot");
    let content = disk.content(&own).expect("it is there");
    let last = content.windows(8).rposition(|window| window == b"SIHAISNP").expect("it has pieces");
    assert!(disk.corrupt(&own, last as u64 + 56 + 3, 1));
    world.restart(3);
    // The disk delivers one chunk every few milliseconds.
    for _ in 0..400 {
        world.member(3).disk_budget = Some(1);
        world.resume_disk(3);
        world.run_for(Duration::from_millis(5));
    }
    world.member(3).disk_budget = None;
    world.resume_disk(3);
    world.run_for(Duration::from_secs(3));
    assert!(world.status(1).warnings.iter().any(|it| it.contains("databases of node 3 are damaged")));
    assert_eq!(world.member(3).disk.content(&own).map(|it| it.len()), Some(content.len()));
    let client = world.connect(3);
    assert_eq!(world.call(client, "SELECT mine"), "+OK\r\n");
    for command in ["GET k1", "SET k1 new", "DBSIZE", "FLUSHDB", "EVAL return(redis.call('GET','k1')) 0"] {
        let reply = world.call(client, command);
        assert!(reply.starts_with('-') && reply.contains("are damaged"), "{command}: {reply}");
    }
    assert!(world.call(client, "SIHAI REBUILD LOCAL").contains("set-aside-local-"));
    world.until_ready();
    assert!(world.member(3).disk.names().iter().any(|name| name.ends_with(&format!("/{own}"))));
    assert_eq!(world.call(client, "DBSIZE"), ":0\r\n");
}

#[test]
fn damaged_local_group_without_a_database_is_replaced_at_once() {
    let mut world = World::cluster_with(3, config());
    world.crash(3);
    let disk = &world.member(3).disk;
    let own = disk.names().into_iter().rfind(|name| name.starts_with("snapshot-2-")).expect("a snapshot");
    assert!(disk.corrupt(&own, 64, 1));
    world.restart(3);
    world.until_ready();
    assert_eq!(count_logs(&mut world, 3, "it stored no database"), 1);
    assert!(!world.member(3).disk.names().iter().any(|name| name.starts_with("set-aside")));
}

/// No segment of the log is recycled while a damaged replica exists.
#[test]
fn damaged_replica_that_has_moved_to_another_node_is_removed() {
    let _mark = base::marks::expect("damaged_replica_removed");
    let mut world = World::cluster_with(4, config());
    let (holders, others): (Vec<u32>, Vec<u32>) =
        (1..=4).partition(|node| replica_of(&world, *node).is_some());
    let (from, to) = (holders[2], others[0]);
    world.crash(from);
    let name = files(&mut world, from).pop().expect("a snapshot");
    storage::Disk::remove(&world.member(from).disk, &name).expect("it is there");
    world.run_for(Duration::from_secs(3));
    let client = world.connect(holders[0]);
    assert_eq!(world.call(client, &format!("SIHAI MOVE 1 {from} {to}")), "+OK\r\n");
    world.run_for(Duration::from_secs(5));
    world.restart(from);
    world.until_ready();
    assert_eq!((count_logs(&mut world, from, "can't be trusted"), replica_of(&world, from)), (1, None));
}
