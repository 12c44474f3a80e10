//! Who is there, and who seems to be.

use crate::harness::{World, ms};
use base::{Duration, NodeId, Time};
use std::collections::BTreeSet;

/// When the last of all others heard of it, after `since`.
fn known_by_all(world: &World, about: NodeId, is_alive: bool, since: Time) -> Option<Duration> {
    let heard = |of: &NodeId| {
        let opinions = world.opinions.iter().filter(|opinion| opinion.of == *of && opinion.about == about);
        opinions.filter(|opinion| opinion.is_alive == is_alive && opinion.at >= since).map(|o| o.at).next()
    };
    let others = world.nodes.iter().filter(|(node, state)| **node != about && state.is_up);
    others
        .map(|(node, _)| heard(node))
        .try_fold(since, |last, at| Some(last.max(at?)))
        .map(|at| at.since(since))
}

/// The middle one and the worst.
fn median_and_worst(mut times: Vec<Duration>) -> (Duration, Duration) {
    times.sort_unstable();
    (times[times.len() / 2], times[times.len() - 1])
}

#[test]
fn a_death_is_known_by_all_in_five_seconds_and_never_later_than_ten() {
    for (nodes, seeds) in [(4, 40), (32, 20), (100, 5)] {
        let times = (0..seeds).map(|seed| {
            let mut world = World::new(seed, nodes);
            world.network.lost = 10;
            world.run(ms(2_000 + seed * 137));
            let dead = NodeId(1 + world.rng.below(u64::from(nodes)) as u32);
            let since = world.now;
            world.kill(dead);
            world.run(ms(11_000));
            assert!(world.opinions.iter().all(|opinion| opinion.about == dead), "{:?}", world.opinions);
            known_by_all(&world, dead, false, since).expect("all know it")
        });
        let (median, worst) = median_and_worst(times.collect());
        println!("{nodes} nodes: a death is known by all after {median:?}, at worst {worst:?}");
        assert!(median <= ms(5_000) && worst <= ms(10_000));
    }
}

#[test]
fn a_healed_split_is_seen_by_all_within_ten_seconds() {
    for (nodes, seeds) in [(4, 20), (32, 5), (100, 2)] {
        let times = (0..seeds).map(|seed| {
            let mut world = World::new(seed, nodes);
            world.side = (1..=nodes).map(|node| (NodeId(node), node % 2)).collect();
            world.run(ms(30_000));
            let found: BTreeSet<(NodeId, NodeId)> = world.opinions.iter().map(|o| (o.of, o.about)).collect();
            assert!(found.iter().all(|(of, about)| of.0 % 2 != about.0 % 2), "nobody doubts its own side");
            assert_eq!(found.len() as u32, nodes * nodes / 2, "everybody sees that the other side has gone");
            world.side.clear();
            let since = world.now;
            world.run(ms(10_000));
            let seen = |of: NodeId, about: NodeId| {
                let mut opinions =
                    world.opinions.iter().filter(|o| o.of == of && o.about == about && o.is_alive);
                opinions.next().expect("it is seen").at.since(since)
            };
            found.iter().map(|(of, about)| seen(*of, *about)).max().expect("there are nodes")
        });
        let (median, worst) = median_and_worst(times.collect());
        println!("{nodes} nodes: a healed split is seen by all after {median:?}, at worst {worst:?}");
    }
}

#[test]
fn one_slow_node_kills_nobody_and_is_not_killed() {
    for slowness in [300, 1_000, 2_000] {
        for (nodes, seeds) in [(4, 10), (32, 5), (100, 2)] {
            for seed in 0..seeds {
                let mut world = World::new(seed, nodes);
                world.network.lost = 10;
                world.node(NodeId(2)).slowness = ms(slowness);
                world.run(ms(60_000));
                assert_eq!(world.opinions, [], "{nodes} nodes, one slower by {slowness} ms, seed {seed}");
            }
        }
    }
}

#[test]
fn who_was_stopped_for_long_blames_nobody_when_it_goes_on() {
    for nodes in [3, 4, 32] {
        for seed in 0..10 {
            let mut world = World::new(seed, nodes);
            world.run(ms(3_000 + 50 * seed));
            world.stop(NodeId(1), ms(20_000));
            world.run(ms(40_000));
            assert!(world.opinions.iter().all(|opinion| opinion.about == NodeId(1)), "{:?}", world.opinions);
            let alive = world.opinions.iter().filter(|opinion| opinion.is_alive).count() as u32;
            let dead = world.opinions.len() as u32 - alive;
            assert_eq!((dead, alive), (nodes - 1, nodes - 1));
        }
    }
}

#[test]
fn a_single_broken_link_makes_nobody_look_dead() {
    for seed in 0..10 {
        let mut world = World::new(seed, 5);
        world.broken.extend([(NodeId(1), NodeId(2)), (NodeId(2), NodeId(1))]);
        world.run(ms(60_000));
        assert_eq!(world.opinions, [], "others reach them both");
    }
}
