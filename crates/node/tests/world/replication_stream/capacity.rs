//! A replica that a node can't serve, for lack of memory or of a shard, is disconnected, and the status says
//! why.

use super::{attach_replica, snapshot_range};
use crate::common::{Connection, World, config, request};
use base::Duration;
use node::Config;

fn capped() -> World {
    capped_at(16 << 20)
}

fn capped_at(bytes: u64) -> World {
    World::with(Config { memory_cap_bytes: Some(bytes), snapshot_chunk_bytes: 60_000, shards: 1, ..config() })
}

/// Sends SYNC, and returns the connection after a while.
fn sync(world: &mut World, node: u32) -> Connection {
    let replica = world.connect(node);
    world.call(replica, "REPLCONF listening-port 6380");
    world.send(replica, &request(&["SYNC"]));
    world.run_for(Duration::from_secs(2));
    replica
}

#[test]
fn a_stalled_replica_is_disconnected_before_its_output_exceeds_the_cap() {
    let mut world = capped();
    let replica = attach_replica(&mut world, 1);
    for (bytes, is_closed) in [(500_000, false), (2_000_000, true)] {
        world.inject(1, node::Input::Backlog { client: replica.id(), bytes });
        world.run_until_idle();
        assert_eq!(world.client(replica).closed, is_closed, "{bytes} bytes");
    }
}

/// Begins a full resynchronization that the replica doesn't acknowledge.
fn begin_sync(world: &mut World) -> Connection {
    let replica = world.connect(1);
    world.call(replica, "REPLCONF listening-port 6380 capa eof");
    world.send(replica, &request(&["PSYNC", "?", "-1"]));
    world.run_for(Duration::from_secs(1));
    replica
}

/// Makes a resynchronization fail, by writing more than the node buffers for a replica.
fn outrun_snapshot(world: &mut World, client: Connection) {
    let replica = begin_sync(world);
    let is_closed = (0..2000).any(|_| {
        world.call_args(client, &["SET", "key", &"v".repeat(50_000)]);
        world.client(replica).closed
    });
    assert!(is_closed);
}

#[test]
fn a_silent_replica_is_reported_for_longer_if_it_has_more_data_to_load() {
    let mut world = capped_at(256 << 20);
    let client = world.connect(1);
    for nth in 0..160 {
        assert_eq!(world.call_args(client, &["SET", &format!("key{nth}"), &"v".repeat(50_000)]), "+OK\r\n");
    }
    outrun_snapshot(&mut world, client);
    world.run_for(Duration::from_secs(61));
    assert!(world.call(client, "INFO").contains("stopped"), "the replica may still be loading");
    world.run_for(Duration::from_secs(10));
    assert!(!world.call(client, "INFO").contains("stopped"), "the replica has gone");
}

#[test]
fn a_replica_whose_snapshot_is_outrun_by_writes_is_reported_until_it_is_online() {
    let mut world = capped();
    let client = world.connect(1);
    outrun_snapshot(&mut world, client);
    world.run_for(Duration::from_secs(30));
    assert!(world.call(client, "INFO").contains("stopped"), "the replica may still be loading");

    let second = begin_sync(&mut world);
    world.run_for(Duration::from_secs(5));
    assert!(world.call(client, "INFO sihai").contains("out of date: its last resynchronization has failed"));
    world.send(second, &request(&["REPLCONF", "ACK", "0"]));
    world.run_until_idle();
    assert!(!world.call(client, "INFO").contains("stopped"));
}

#[test]
fn a_value_that_is_larger_than_the_allowance_of_a_request_is_exported() {
    let mut world = capped();
    let client = world.connect(1);
    (0..30).for_each(|_| _ = world.call_args(client, &["RPUSH", "list", &"v".repeat(50_000)]));
    let _marks = base::marks::expect("export_reads_a_large_value_again");
    world.call(client, "REPLCONF rdb-only 1 capa eof");
    world.send(client, &request(&["SYNC"]));
    world.until_closed(client);
    let bytes = &world.client(client).bytes;
    assert!((1_500_000..1_501_000).contains(&bytes.len()), "{} bytes", bytes.len());
    let end_mark = &bytes[bytes.len() - 40..];
    assert!(bytes.trim_ascii_start().starts_with(&[b"$EOF:", end_mark].concat()), "the file is whole");
}

/// An export must hold all consumers of a group at once.
#[test]
fn a_consumer_group_that_does_not_fit_under_the_cap_stops_a_replica() {
    let mut world = capped();
    let client = world.connect(1);
    world.call(client, "XGROUP CREATE stream group 0 MKSTREAM");
    for number in 0..30 {
        world
            .call_args(client, &["XGROUP", "CREATECONSUMER", "stream", "group", &format!("{number:050000}")]);
    }
    for _ in 0..2 {
        let replica = sync(&mut world, 1);
        assert!(world.take(replica).contains("memory cap leaves for one request"));
        assert!(
            world.call(client, "INFO replication").contains("port=6380,reason=the last attempt met a value")
        );
    }
    let export = world.connect(1);
    world.call(export, "REPLCONF rdb-only 1 capa eof");
    assert!(world.call(export, "SYNC").starts_with("-ERR the data can't be given: the last attempt met"));
    world.call(client, "XGROUP DESTROY stream group");
    world.run_for(Duration::from_secs(60));
    let replica = sync(&mut world, 1);
    assert!(snapshot_range(&world.client(replica).bytes).is_some());
}

#[test]
fn a_node_that_lacks_a_shard_reports_its_replica_as_stopped() {
    let mut world = World::cluster_with(4, Config { shards: 1, ..config() });
    world.run_for(Duration::from_secs(5));
    let mut is_reported = |node| {
        let (replica, client) = (sync(&mut world, node), world.connect(node));
        let is_refused = world.take(replica).contains("-NOMASTERLINK");
        assert_eq!(world.call(client, "INFO sihai").contains(":6380 is stopped"), is_refused, "node {node}");
        is_refused
    };
    assert_eq!((1..=4).filter(|node| is_reported(*node)).count(), 1);
}
