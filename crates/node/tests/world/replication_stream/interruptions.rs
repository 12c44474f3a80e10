//! Partial resynchronization: a replica continues exactly where its link was cut, or gets a new snapshot.

use super::servers::{REDIS_7, Replica, acknowledge, ask_to_continue, attach, take_snapshot};
use crate::common::{Connection, World};
use base::Duration;

/// Closes the link of a replica that has received `bytes` of the stream since the last call.
fn cut(world: &mut World, replica: &mut Replica, bytes: usize) {
    world.half_close(replica.link);
    world.until_closed(replica.link);
    replica.offset += bytes;
}

/// The rest of the stream, or `None` if the node sends a snapshot instead.
fn resume(world: &mut World, replica: &mut Replica) -> Option<String> {
    replica.link = ask_to_continue(world, REDIS_7, &replica.id, replica.offset as i64 + 1);
    world.run_for(Duration::from_secs(2));
    let reply = world.take(replica.link);
    let rest = reply.strip_prefix(&format!("+CONTINUE {}\r\n", replica.id));
    assert!(rest.is_some() || reply.trim_start().starts_with("+FULLRESYNC "), "{reply}");
    rest.map(String::from)
}

fn set_many(world: &mut World, client: Connection, count: usize) {
    (0..count).for_each(|number| _ = world.call(client, &format!("SET key{number} {number:0100}")));
}

#[test]
fn a_replica_continues_at_any_byte_with_all_that_it_has_missed() {
    let mut world = World::cluster(3);
    let client = world.connect(2);
    world.call(client, "CONFIG SET repl-backlog-size 4096");
    let (witness, mut replica) = (attach(&mut world, REDIS_7), attach(&mut world, REDIS_7));
    let mut received = String::new();
    for round in 0..20 {
        set_many(&mut world, client, 3);
        world.run_for(Duration::from_millis(100));
        let arrived = world.take(replica.link);
        received += &arrived[..round * 7];
        cut(&mut world, &mut replica, round * 7);
        world.call(client, "PUBLISH news it");
        set_many(&mut world, client, 3);
        let rest = resume(&mut world, &mut replica).expect("the backlog has the rest");
        replica.offset += rest.len();
        received += &rest;
    }
    assert_eq!(received, world.take(witness.link));
}

#[test]
fn changes_are_kept_while_no_replica_is_attached() {
    let mut world = World::single();
    let (client, mut replica) = (world.connect(1), attach(&mut world, REDIS_7));
    cut(&mut world, &mut replica, 0);
    world.run_for(Duration::from_secs(30));
    world.call(client, "SET a 1");
    assert!(
        resume(&mut world, &mut replica).is_some_and(|rest| rest.ends_with("SET\r\n$1\r\na\r\n$1\r\n1\r\n"))
    );
}

#[test]
fn a_replica_gets_a_snapshot_if_the_backlog_lacks_a_change() {
    let absences: [fn(&mut World, Connection); 4] = [
        |world, client| set_many(world, client, 50),
        |world, client| _ = world.call(client, "SWAPDB 0 1"),
        |world, client| _ = world.call(client, "FLUSHDB"),
        |world, _| world.run_for(Duration::from_secs(6)),
    ];
    for (number, absence) in absences.into_iter().enumerate() {
        let mut world = World::cluster(3);
        let client = world.connect(1);
        assert_eq!(world.call(client, "CONFIG SET repl-backlog-size 4kb repl-backlog-ttl 5"), "+OK\r\n");
        let mut replica = attach(&mut world, REDIS_7);
        cut(&mut world, &mut replica, 0);
        absence(&mut world, client);
        world.run_for(Duration::from_millis(500));
        assert_eq!(resume(&mut world, &mut replica), None, "absence {number}");
    }
}

/// The changes between a snapshot and the live stream are encoded for one replica alone.
#[test]
fn a_replica_does_not_continue_within_bytes_that_only_it_was_sent() {
    let mut world = World::single();
    let (client, _witness) = (world.connect(1), attach(&mut world, REDIS_7));
    let link = ask_to_continue(&mut world, REDIS_7, "?", -1);
    let mut replica = loop {
        world.call(client, "INCR counter");
        world.run_for(Duration::from_millis(1));
        if let Some(replica) = take_snapshot(&mut world, link) {
            break replica;
        }
    };
    acknowledge(&mut world, &replica);
    assert!(world.take(link).contains("counter"));
    cut(&mut world, &mut replica, 0);
    assert_eq!(resume(&mut world, &mut replica), None);
}
