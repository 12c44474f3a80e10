//! One-phase commit: a node that is the only replica of all of a transaction's shards commits it atomically
//! with one disk write.

use crate::common::{World, converse, pipeline, receive_line, request};
use base::Duration;

/// The numbers of one-phase and two-phase transactions.
fn phases(world: &World) -> (u64, u64) {
    let counts = world.status(1).counters.transactions;
    (counts.in_one_phase, counts.begun)
}

#[test]
fn a_transaction_over_shards_costs_one_write_and_one_entry_for_each_shard() {
    let mut world = World::single();
    let client = world.connect(1);
    assert_ne!(world.shard_of("a").0, world.shard_of("b").0);
    let before = world.status(1).counters;
    let received =
        world.exchange(client, b"MULTI\r\nINCR a\r\nMSET b x c y\r\nINCR b\r\nDEL a b d\r\nEXEC\r\n");
    assert!(
        received.ends_with("*4\r\n:1\r\n+OK\r\n-ERR value is not an integer or out of range\r\n:2\r\n"),
        "{received}"
    );
    let after = world.status(1).counters;
    assert_eq!((after.disk_writes - before.disk_writes, after.proposals - before.proposals), (1, 4));
    assert_eq!(phases(&world), (1, 0));
}

#[test]
fn torn_write_leaves_all_or_nothing() {
    let mut world = World::single();
    let client = world.connect(1);
    assert_eq!(world.call(client, "MSET a part b part c part"), "+OK\r\n");
    world.kill(1);
    let disk = world.member(1).disk.duplicate("as it was written");
    let name =
        disk.names().into_iter().filter(|name| name.starts_with("log-")).max().expect("there is a log");
    let content = disk.content(&name).expect("it is there");
    let parts: Vec<usize> = (0..content.len()).filter(|at| content[*at..].starts_with(b"part")).collect();
    assert_eq!(parts.len(), 3);
    for lost in parts.into_iter().map(Some).chain([None]) {
        world.member(1).disk = disk.duplicate("torn");
        lost.into_iter().for_each(|at| assert!(world.member(1).disk.corrupt(&name, at as u64, 1)));
        world.restart(1);
        world.until_ready();
        let client = world.connect(1);
        assert_eq!(world.call(client, "EXISTS a b c"), if lost.is_some() { ":0\r\n" } else { ":3\r\n" });
        world.kill(1);
    }
}

#[test]
fn two_phases_are_used_once_another_node_has_replicas() {
    let mut world = World::single();
    world.join_ready();
    let client = world.connect(1);
    assert_eq!(world.call(client, "MSET a 1 b 2"), "+OK\r\n");
    assert_eq!(phases(&world), (0, 1));
}

#[test]
fn lock_on_one_shard_holds_back_all_parts() {
    let mut world = World::single();
    let [holder, other, reader] = [(); 3].map(|()| world.connect(1));
    world.member(1).disk_hangs = true;
    assert_eq!(world.exchange(holder, b"MSETNX a 1 b 1\r\n"), "");
    assert_eq!(world.exchange(other, b"MSET b 2 c 2\r\n"), "");
    assert_eq!(phases(&world), (0, 2));
    world.resume_disk(1);
    world.run_for(Duration::from_millis(50));
    assert_eq!((world.take(holder), world.take(other)), (":1\r\n".into(), "+OK\r\n".into()));
    assert_eq!(world.call(reader, "MGET a b c"), "*3\r\n$1\r\n1\r\n$1\r\n2\r\n$1\r\n2\r\n");
}

#[test]
fn transaction_on_a_hung_disk_is_unknown_and_applies_once() {
    let mut world = World::single();
    let clients = [world.connect(1), world.connect(1)];
    world.member(1).disk_hangs = true;
    clients.iter().for_each(|client| world.send(*client, b"MULTI\r\nINCR a\r\nINCR b\r\nEXEC\r\n"));
    world.run_for(Duration::from_secs(5));
    for client in clients {
        let received = world.take(client);
        assert!(received.contains("QUEUED\r\n-UNKNOWN"), "{received}");
    }
    world.resume_disk(1);
    world.until_ready();
    assert_eq!(world.call(clients[0], "MGET a b"), "*2\r\n$1\r\n2\r\n$1\r\n2\r\n");
    assert_eq!(phases(&world), (1, 0));
}

#[test]
fn database_drop_admits_no_partial_write() {
    // The transaction arrives after `writes` disk writes of the drop: before, during or after fencing.
    for writes in 0..4 {
        let mut world = World::single();
        let (client, owner) = (world.connect(1), world.connect(1));
        assert_eq!(world.call(owner, "DATABASE CREATE d MODE consistent"), ":16\r\n");
        assert_eq!(world.call(client, "SELECT d"), "+OK\r\n");
        world.member(1).disk_budget = Some(writes);
        world.exchange(owner, b"DATABASE DROP d FORCE\r\n");
        let received = world.exchange(client, b"MSET a 1 b 2\r\n");
        world.member(1).disk_budget = None;
        world.resume_disk(1);
        world.run_for(Duration::from_secs(1));
        let received = received + &world.take(client);
        let expected = if writes == 0 { "+OK" } else { "-ERR" };
        assert!(received.starts_with(expected), "after {writes} writes: {received}");
    }
}

#[test]
fn one_phase_commit_wakes_blocked_clients_and_invalidates_watches() {
    let mut world = World::single();
    let [waiter, watcher, client] = [(); 3].map(|()| world.connect(1));
    assert_eq!(world.exchange(waiter, &request(&["BLPOP", "a", "0"])), "");
    assert_eq!(world.call(watcher, "WATCH b"), "+OK\r\n");
    world.exchange(client, b"MULTI\r\nRPUSH a x\r\nSET b 1\r\nEXEC\r\n");
    assert_eq!(phases(&world), (1, 0));
    assert_eq!(world.take(waiter), "*2\r\n$1\r\na\r\n$1\r\nx\r\n");
    assert_eq!(world.exchange(watcher, b"MULTI\r\nSET b 2\r\nEXEC\r\n"), "+OK\r\n+QUEUED\r\n*-1\r\n");
}

#[test]
fn full_disk_admits_no_part() {
    let mut world = World::single();
    let (filler, client) = (world.connect(1), world.connect(1));
    let disk = world.member(1).disk.handle();
    disk.set_capacity(Some(disk.used_bytes()));
    assert_eq!(world.exchange(filler, &request(&["SET", "large", &"x".repeat(1 << 20)])), "");
    let exec = b"MULTI\r\nINCR a\r\nINCR b\r\nEXEC\r\n";
    assert!(world.exchange(client, exec).contains("+QUEUED\r\n-TRYAGAIN not executed: the disk"));
    assert_eq!(phases(&world), (0, 0));
    disk.set_capacity(None);
    world.run_for(Duration::from_secs(2));
    assert!(world.exchange(client, exec).ends_with("*2\r\n:1\r\n:1\r\n"));
}

#[test]
fn pending_write_to_a_key_that_is_only_watched_aborts_the_transaction() {
    for command in ["RENAME a b", "EVAL redis.call('DEL','a') 0"] {
        let mut world = World::single();
        let (watcher, writer) = (world.connect(1), world.connect(1));
        converse(&mut world, watcher, "MSET a 1 w 1; WATCH w");
        world.send(watcher, &pipeline(&format!("MULTI; {command}; EXEC")));
        world.send(writer, &pipeline("MULTI; INCR w; EXISTS a; EXEC"));
        world.run_for(Duration::from_millis(100));
        assert_eq!(receive_line(&mut world, writer), "+OK *2 :2 :1");
        assert_eq!(receive_line(&mut world, watcher), "+OK *-1", "{command}");
    }
}
