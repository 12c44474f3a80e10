//! Tests of range repair, mostly between large replicas with small or dense differences.

use crate::harness::replica::{Change, Replica};
use crate::harness::{World, ms};
use base::{Dot, Dots, NodeId, Origin};

const KEYS: u64 = 1_000_000;
const VALUE_BYTES: usize = 100;

/// Adds entries directly, so that no delta buffer has them.
fn put(replica: &mut Replica, origin: Origin, count: u64) {
    for sequence in 1..=count {
        let added = vec![Dot { origin, sequence }];
        replica
            .apply(Dots { origin, first: sequence, last: sequence }, &Change { added, ..Change::default() });
    }
}

#[test]
fn small_difference_is_repaired_with_little_traffic() {
    let origin = |start| Origin { node: NodeId(1), incarnation: start };
    let mut first = Replica::new(16_384);
    first.value_bytes = VALUE_BYTES;
    put(&mut first, origin(1), KEYS);
    let mut second = first.clone();
    put(&mut first, origin(2), 50);
    put(&mut second, origin(3), 50);
    let mut world = World::new(1, 0);
    world.start(NodeId(1), first);
    world.start(NodeId(2), second);
    world.announce_members();
    let took = world.run_until("they are equal", ms(10_000), World::all_equal);
    let bytes: u64 = world.sent.values().map(|(bytes, _)| *bytes).sum();
    let all = KEYS * (VALUE_BYTES as u64 + 20);
    println!("equal after {took:?} and {bytes} bytes, {:.2} % of all", bytes as f64 * 100.0 / all as f64);
    assert!(bytes < all / 200);
    let entries = world.nodes[&NodeId(1)].replica.entries(&base::Range::ALL).count() as u64;
    assert_eq!(entries, KEYS + 100);
}

/// A node that missed a seventh of a write burst must not fetch ranges of 16 entries, four at a time. That
/// takes minutes, while an empty node syncs in seconds.
#[test]
fn dense_difference_is_fetched_in_large_ranges() {
    let origin = |start| Origin { node: NodeId(1), incarnation: start };
    let mut first = Replica::new(16_384);
    put(&mut first, origin(1), KEYS / 10);
    let second = first.clone();
    put(&mut first, origin(2), KEYS / 70);
    let mut world = World::new(1, 0);
    world.start(NodeId(1), first);
    world.start(NodeId(2), second);
    world.announce_members();
    world.run_until("they are equal", ms(10_000), World::all_equal);
    let messages: u64 = world.sent.values().map(|(_, messages)| *messages).sum();
    assert!(messages < 500, "{messages}");
}

/// Ranges from several sources may never become consistent, since none of them need still buffer the deltas
/// in which they differ.
#[test]
fn inconsistent_repair_is_retried_from_a_single_source() {
    let mut full = Replica::new(16_384);
    put(&mut full, Origin { node: NodeId(1), incarnation: 1 }, KEYS / 10);
    let (mut world, new) = (World::new(1, 0), NodeId(4));
    (1..=3).for_each(|node| world.start(NodeId(node), full.clone()));
    world.start(new, Replica::new(16_384));
    world.node(new).replica.is_inconsistent = true;
    world.announce_members();
    let sources = |world: &World| world.nodes[&new].gossip.progress().map(|progress| progress.sources);
    world.run_until("all help", ms(2_000), |world| sources(world) == Some(3));
    let waited = world.run_until("it is given up", ms(5_000), |world| sources(world).is_none());
    assert!(waited >= ms(3_000), "{waited:?}");
    world.node(new).replica.is_inconsistent = false;
    world.run_until("all are equal", ms(3_000), |world| {
        assert!(sources(world).is_none_or(|sources| sources == 1));
        world.all_equal()
    });
}

/// Two nodes, of which the second lacks one unbuffered change and has started a repair.
fn repairing() -> World {
    let mut full = Replica::new(64);
    put(&mut full, Origin { node: NodeId(1), incarnation: 1 }, 100);
    let lacking = full.clone();
    put(&mut full, Origin { node: NodeId(1), incarnation: 2 }, 1);
    let mut world = World::new(1, 0);
    world.start(NodeId(1), full);
    world.start(NodeId(2), lacking);
    world.announce_members();
    world.run_until("it compares", ms(3_000), |world| world.nodes[&NodeId(2)].gossip.progress().is_some());
    world
}

/// If polled before its only range is applied, the replica would report being consistent.
#[test]
fn small_repair_ends_only_after_ranges_are_applied() {
    let mut world = repairing();
    world.run_until("it is over", ms(1_000), |world| world.nodes[&NodeId(2)].gossip.progress().is_none());
    assert!(world.all_equal());
}

#[test]
fn a_repair_ends_when_its_source_is_removed() {
    let mut world = repairing();
    world.step(NodeId(2), gossip::Input::Members(vec![NodeId(2)]));
    assert_eq!(world.nodes[&NodeId(2)].gossip.progress(), None);
}

#[test]
fn repair_that_times_out_on_a_narrow_link_goes_on_more_slowly() {
    let mut full = Replica::new(16_384);
    full.value_bytes = 1_000;
    put(&mut full, Origin { node: NodeId(1), incarnation: 1 }, 8_000);
    let mut world = World::new(1, 0);
    world.network.bytes_per_second = Some(600_000);
    world.start(NodeId(1), full);
    world.start(NodeId(2), Replica::new(16_384));
    world.announce_members();
    world.run_until("they are equal", ms(30_000), World::all_equal);
}
