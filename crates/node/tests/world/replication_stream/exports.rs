//! An export needs no disk space on a single node, and ends with an error if it can't be produced.

use super::{attach_replica, snapshot_range, streamed_commands};
use crate::common::{Connection, World, converse, pipeline, request};
use base::Duration;
use keyspace::rdb::file::{Item, Key, Reader};

const KEYS: usize = 40;

fn fill(world: &mut World, client: Connection) {
    let value = "v".repeat(50_000);
    for key in 0..KEYS {
        assert_eq!(world.call_args(client, &["SET", &format!("k{key}"), &value]), "+OK\r\n");
    }
}

fn request_rdb(world: &mut World, node: u32) -> Connection {
    let client = world.connect(node);
    assert_eq!(world.call(client, "REPLCONF rdb-only 1"), "+OK\r\n");
    world.send(client, &request(&["SYNC"]));
    client
}

fn count_exported_keys(world: &mut World) -> usize {
    let client = request_rdb(world, 1);
    exported_keys(world, client).len()
}

fn exported_keys(world: &mut World, client: Connection) -> Vec<Key> {
    world.until_closed(client);
    let bytes = std::mem::take(&mut world.client(client).bytes);
    let (begin, end) = snapshot_range(&bytes).expect("the file is whole");
    let mut reader = Reader::new();
    reader.feed(&bytes[begin..end]);
    reader.finish();
    let items = std::iter::from_fn(|| reader.next_item().expect("it is an RDB file"));
    items.filter_map(|item| if let Item::Key(key) = item { Some(key) } else { None }).collect()
}

#[test]
fn a_single_node_is_exported_while_its_disk_is_full() {
    // No free space at all, and space for the log but not for snapshots.
    for room_bytes in [0, 200_000] {
        let mut world = World::single();
        let client = world.connect(1);
        fill(&mut world, client);
        let disk = world.member(1).disk.handle();
        disk.set_capacity(Some(disk.used_bytes() + room_bytes));
        assert_eq!(count_exported_keys(&mut world), KEYS);
        assert_eq!(count_exported_keys(&mut world), KEYS);

        disk.set_capacity(None);
        world.run_for(Duration::from_secs(30));
        assert_eq!(world.call(client, "SET more 1"), "+OK\r\n");
        assert_eq!(count_exported_keys(&mut world), KEYS + 1);
    }
}

#[test]
fn replica_attaches_while_the_disk_hangs_and_gets_the_pending_write() {
    let mut world = World::single();
    let client = world.connect(1);
    fill(&mut world, client);
    world.member(1).disk_hangs = true;
    world.send(client, &request(&["INCR", "waiting"]));
    let replica = attach_replica(&mut world, 1);
    world.resume_disk(1);
    assert!(streamed_commands(&mut world, replica).contains(&"SET waiting 1 KEEPTTL".to_string()));
}

fn error_within_20_s(world: &mut World, client: Connection) -> String {
    world.run_for(Duration::from_secs(20));
    world.take(client).trim_start().to_string()
}

#[test]
fn export_fails_with_the_cause_when_shards_cannot_commit() {
    let mut world = World::cluster(3);
    let writer = world.connect(1);
    assert_eq!(world.call(writer, "SET a 1"), "+OK\r\n");
    // The nodes stay connected, so no group lacks a majority.
    world.member(2).disk_hangs = true;
    world.member(3).disk_hangs = true;
    let client = request_rdb(&mut world, 1);
    let error = error_within_20_s(&mut world, client);
    assert!(error.starts_with("-TRYAGAIN no snapshot of all shards within 13 s: "), "{error:?}");
}

#[test]
fn an_export_through_a_node_whose_disk_hangs_names_the_disk() {
    let mut world = World::cluster(3);
    let writer = world.connect(2);
    assert_eq!(world.call(writer, "SET a 1"), "+OK\r\n");
    world.member(1).disk_hangs = true;
    let client = request_rdb(&mut world, 1);
    let error = error_within_20_s(&mut world, client);
    assert!(error.contains("this node's disk is full or hangs; export through another node"), "{error:?}");
}

#[test]
fn export_outlasts_a_flush_or_another_export_at_any_of_its_steps() {
    let mut world = World::cluster_with(
        3,
        node::Config { shards: 2, snapshot_chunk_bytes: 60_000, ..crate::common::config() },
    );
    let admin = world.connect(1);
    fill(&mut world, admin);
    for (rounds, command) in (0..12).flat_map(|rounds| [(rounds, "FLUSHDB"), (rounds, "SYNC")]) {
        let other = world.connect(1);
        converse(&mut world, other, "SELECT 1; MSET a 1 b 1 c 1; REPLCONF rdb-only 1");
        let client = request_rdb(&mut world, 1);
        (0..rounds).for_each(|_| _ = world.round());
        world.send(other, &request(&[command]));
        world.run_for(Duration::from_secs(2));
        assert!(snapshot_range(&world.client(client).bytes).is_some(), "{command}: {}", world.take(client));
    }
}

#[test]
fn export_from_memory_never_parts_a_transaction_from_its_swap() {
    let mut databases = Vec::new();
    for writes in 0..10 {
        let mut world = World::with(node::Config { shards: 1, ..crate::common::config() });
        let admin = world.connect(1);
        world.run_for(Duration::from_secs(1));
        world.member(1).disk_budget = Some(writes);
        world.exchange(admin, &pipeline("MULTI; SET a 1; SWAPDB 0 1; EXEC"));
        let client = request_rdb(&mut world, 1);
        world.run_for(Duration::from_secs(7));
        world.member(1).disk_budget = None;
        world.resume_disk(1);
        databases.extend(exported_keys(&mut world, client).iter().map(|key| key.database));
    }
    assert!(databases.contains(&1) && !databases.contains(&0), "{databases:?}");
}
