//! Two large copies that differ in little, or in much.

use crate::harness::copy::{Change, Copy};
use crate::harness::{World, ms};
use base::{Dot, Dots, NodeId, Origin};

const KEYS: u64 = 1_000_000;
const VALUE_BYTES: usize = 100;

/// Changes that nobody remembers as such: only the copies have them.
fn put(copy: &mut Copy, origin: Origin, count: u64) {
    for sequence in 1..=count {
        let added = vec![Dot { origin, sequence }];
        copy.apply(Dots { origin, first: sequence, last: sequence }, &Change { added, ..Change::default() });
    }
}

#[test]
fn a_hundred_of_a_million_keys_are_found_by_moving_far_less_than_a_hundredth() {
    let origin = |start| Origin { node: NodeId(1), start };
    let mut first = Copy::new(16_384);
    first.value_bytes = VALUE_BYTES;
    put(&mut first, origin(1), KEYS);
    let mut second = first.clone();
    put(&mut first, origin(2), 50);
    put(&mut second, origin(3), 50);
    let mut world = World::new(1, 0);
    world.start(NodeId(1), first);
    world.start(NodeId(2), second);
    world.meet();
    let took = world.run_until("they are equal", ms(10_000), World::all_equal);
    let bytes: u64 = world.sent.values().map(|(bytes, _)| *bytes).sum();
    let all = KEYS * (VALUE_BYTES as u64 + 20);
    println!("equal after {took:?} and {bytes} bytes, {:.2} % of all", bytes as f64 * 100.0 / all as f64);
    assert!(bytes < all / 200);
    let entries = world.nodes[&NodeId(1)].copy.entries(&base::Range::WHOLE).count() as u64;
    assert_eq!(entries, KEYS + 100);
}

/// A node missed a seventh of a burst of writes, and fetched ranges of 16 entries, four at a time, for minutes: a newcomer got everything in seconds.
#[test]
fn who_differs_everywhere_fetches_large_ranges() {
    let origin = |start| Origin { node: NodeId(1), start };
    let mut first = Copy::new(16_384);
    put(&mut first, origin(1), KEYS / 10);
    let second = first.clone();
    put(&mut first, origin(2), KEYS / 70);
    let mut world = World::new(1, 0);
    world.start(NodeId(1), first);
    world.start(NodeId(2), second);
    world.meet();
    world.run_until("they are equal", ms(10_000), World::all_equal);
    let messages: u64 = world.sent.values().map(|(_, messages)| *messages).sum();
    assert!(messages < 500, "{messages}");
}

/// Those of several nodes may never: none of them need keep the changes in which they differ.
#[test]
fn ranges_that_don_t_fit_together_are_waited_for_and_then_fetched_of_one_node() {
    let mut full = Copy::new(16_384);
    put(&mut full, Origin { node: NodeId(1), start: 1 }, KEYS / 10);
    let (mut world, new) = (World::new(1, 0), NodeId(4));
    (1..=3).for_each(|node| world.start(NodeId(node), full.clone()));
    world.start(new, Copy::new(16_384));
    world.node(new).copy.is_uneven = true;
    world.meet();
    let sources = |world: &World| world.nodes[&new].gossip.progress().map(|progress| progress.sources);
    world.run_until("all help", ms(2_000), |world| sources(world) == Some(3));
    let waited = world.run_until("it is given up", ms(5_000), |world| sources(world).is_none());
    assert!(waited >= ms(3_000), "{waited:?}");
    world.node(new).copy.is_uneven = false;
    world.run_until("all are equal", ms(3_000), |world| {
        assert!(sources(world).is_none_or(|sources| sources == 1));
        world.all_equal()
    });
}

/// Two nodes, of which the second lacks one change that nobody keeps, and has begun to compare ranges.
fn repairing() -> World {
    let mut full = Copy::new(64);
    put(&mut full, Origin { node: NodeId(1), start: 1 }, 100);
    let lacking = full.clone();
    put(&mut full, Origin { node: NodeId(1), start: 2 }, 1);
    let mut world = World::new(1, 0);
    world.start(NodeId(1), full);
    world.start(NodeId(2), lacking);
    world.meet();
    world.run_until("it compares", ms(3_000), |world| world.nodes[&NodeId(2)].gossip.progress().is_some());
    world
}

/// Asked before it has its only range, a source would say that it holds nothing in part.
#[test]
fn a_small_repair_isn_t_over_before_its_ranges_are_in() {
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
