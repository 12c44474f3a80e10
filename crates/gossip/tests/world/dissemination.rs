//! Tests that changes reach all nodes despite message loss and failures.

use crate::harness::replica::Replica;
use crate::harness::{World, ms};
use base::{Dot, Duration, NodeId};

/// Writes `count` changes at random nodes, and returns the latency of each to each node.
fn changes(world: &mut World, count: usize) -> Vec<Duration> {
    let nodes = world.nodes.len() as u64;
    let mut made = Vec::new();
    for _ in 0..count {
        let pause = world.rng.between(1, 60);
        world.run(ms(pause));
        let node = NodeId(1 + world.rng.below(nodes) as u32);
        if world.nodes[&node].is_up {
            made.push((world.change(node, Vec::new(), 100), world.now));
        }
    }
    world.run_until("all have everything", ms(20_000), World::all_equal);
    let up: Vec<NodeId> = world.nodes.iter().filter(|(_, node)| node.is_up).map(|(node, _)| *node).collect();
    let times = |(dot, at): &(Dot, base::Time)| {
        up.iter()
            .filter_map(|node| world.arrivals.get(&(*dot, *node)))
            .map(|t| t.since(*at))
            .collect::<Vec<_>>()
    };
    made.iter().flat_map(times).collect()
}

fn percentile(times: &mut [Duration], permille: usize) -> Duration {
    times.sort_unstable();
    times[(times.len() - 1) * permille / 1_000]
}

#[test]
fn delta_reaches_all_nodes_in_half_a_second() {
    for (nodes, lost) in [(4, 0), (4, 10), (32, 0), (32, 10), (100, 10)] {
        let mut world = World::new(5, nodes);
        world.network.lost = lost;
        world.run(ms(1_500));
        let mut times = changes(&mut world, 300);
        let [middle, high, most] = [500, 990, 1_000].map(|permille| percentile(&mut times, permille));
        println!("{nodes} nodes, {lost} of 1000 messages lost: p50 {middle:?}, p99 {high:?}, all {most:?}");
        assert!(high < ms(500));
        assert_eq!(times.len(), 300 * nodes as usize, "each came to each as such");
    }
}

#[test]
fn trees_heal_before_failures_are_detected() {
    let mut world = World::new(6, 32);
    world.run(ms(1_500));
    for node in [3, 9, 20] {
        world.kill(NodeId(node));
    }
    let mut times = changes(&mut world, 100);
    let high = percentile(&mut times, 990);
    println!("while three of 32 are dead and nobody knows: p99 {high:?}");
    assert!(high < ms(500));
}

#[test]
fn partitioned_sides_accept_writes_and_converge() {
    for nodes in [4, 32] {
        let mut world = World::new(7, nodes);
        let before: Vec<Dot> = (1..=nodes).map(|node| world.change(NodeId(node), Vec::new(), 10)).collect();
        world.run_until("all have everything", ms(2_000), World::all_equal);
        world.side = (1..=nodes).map(|node| (NodeId(node), node % 2)).collect();
        for round in 0..200 {
            let node = NodeId(1 + round % nodes);
            // One side removes what the other keeps.
            let gone = if round < nodes && node.0.is_multiple_of(2) {
                vec![before[round as usize]]
            } else {
                Vec::new()
            };
            world.change(node, gone, 10);
            world.run(ms(50));
        }
        world.side.clear();
        let took = world.run_until("all are equal", ms(10_000), World::all_equal);
        println!("{nodes} nodes are equal {took:?} after a split of ten seconds");
        let left = world.nodes[&NodeId(1)].replica.entries(&base::Range::ALL).count();
        assert_eq!(left as u32, 200 + nodes / 2, "what was removed stays removed");
        assert!(nodes > 4 || took < ms(3_000));
    }
}

#[test]
fn node_behind_the_delta_buffer_repairs_by_ranges() {
    let mut world = World::with(8, 4, 64, |config| config.recent_bytes_max = 10_000);
    let mut dots: Vec<Dot> = (0..3_000).map(|n| world.change(NodeId(1 + n % 4), Vec::new(), 10)).collect();
    world.run_until("all have everything", ms(5_000), World::all_equal);
    world.kill(NodeId(4));
    for n in 0..500 {
        let gone = dots.split_off(dots.len() - 1);
        world.change(NodeId(1 + n % 3), gone, 10);
    }
    world.run(ms(5_000));
    world.restart(NodeId(4));
    // It also has a change that no other node has.
    let own = world.change(NodeId(4), Vec::new(), 10);
    let took = world.run_until("all are equal", ms(10_000), World::all_equal);
    println!("a node that missed 500 changes that nobody remembers is equal after {took:?}");
    assert!(world.nodes[&NodeId(4)].gossip.repairs() > 0);
    let entries: Vec<Dot> =
        world.nodes[&NodeId(1)].replica.entries(&base::Range::ALL).map(|(_, dot)| dot).collect();
    assert_eq!(entries.len(), 3_001);
    assert!(entries.contains(&own) && dots.iter().all(|dot| entries.contains(dot)));
}

#[test]
fn a_new_node_fetches_everything_from_several_at_once() {
    let mut world = World::with(9, 5, 64, |config| {
        config.recent_bytes_max = 10_000;
        config.fresh_range_entries = 500;
    });
    for n in 0..20_000 {
        let node = NodeId(1 + n % 4);
        world.change(node, Vec::new(), 10);
        if n % 100 == 0 {
            world.run(ms(1));
        }
    }
    world.run_until("all have everything", ms(10_000), World::all_equal);
    // The fifth has lost its disk.
    world.kill(NodeId(5));
    world.start(NodeId(5), Replica::new(64));
    world.announce_members();
    let mut sources = 0;
    for _ in 0..5_000 {
        world.run(ms(1));
        let progress = world.nodes[&NodeId(5)].gossip.progress();
        sources = sources.max(progress.map_or(0, |progress| progress.sources));
        if world.all_equal() {
            break;
        }
        // Writes continue during the repair.
        world.change(NodeId(1), Vec::new(), 10);
    }
    world.run_until("all are equal", ms(5_000), World::all_equal);
    assert_eq!(sources, 4);
}

#[test]
fn busy_cluster_pushes_each_delta_once_without_repairs() {
    for nodes in [4_u32, 12] {
        let mut world = World::new(10, nodes);
        world.run(ms(1_500));
        world.sent.clear();
        let made = 4_000;
        for number in 0..made {
            world.change(NodeId(1 + number % nodes), Vec::new(), 1_000);
            world.run(Duration::from_micros(500));
        }
        world.run_until("all have everything", ms(1_000), World::all_equal);
        assert!(world.nodes.values().all(|node| node.gossip.repairs() == 0));
        let bytes: u64 = world.sent.values().map(|(bytes, _)| *bytes).sum();
        let needed = u64::from(made) * 1_000 * u64::from(nodes - 1);
        println!(
            "{nodes} nodes, 2000 changes a second: {} % of what is needed is sent",
            bytes * 100 / needed
        );
        assert!(bytes < needed * 13 / 10);
    }
}

/// Every node writes once per millisecond for a second. Returns the worst latency and the number of pushes.
fn under_load(nodes: u32, padding: usize) -> (Duration, u64) {
    let mut world = World::new(12, nodes);
    world.run(ms(1_500));
    world.sent.clear();
    let mut made = Vec::new();
    for _ in 0..1_000 {
        for node in (1..=nodes).map(NodeId) {
            made.push((world.change(node, Vec::new(), padding), world.now));
        }
        world.run(ms(1));
    }
    world.run_until("all have everything", ms(1_000), World::all_equal);
    let took = |(dot, at): (Dot, base::Time)| {
        let world = &world;
        (1..=nodes).map(move |node| world.arrivals[&(dot, NodeId(node))].since(at))
    };
    assert!(!world.sent.contains_key("Broadcast Pull"), "nothing was so late that it was asked for");
    (made.into_iter().flat_map(took).max().expect("there were some"), world.sent["Broadcast Push"].1)
}

#[test]
fn busy_node_pushes_once_per_interval() {
    for padding in [10, 10_000] {
        let (longest, messages) = under_load(3, padding);
        // Six links, each with a push at both ends of a hundred intervals.
        assert!(longest < ms(20) && messages <= 6 * 101, "{longest:?}, {messages} messages");
    }
}

#[test]
#[ignore = "second tier"]
fn each_hop_of_a_tree_adds_at_most_one_interval() {
    let (longest, _) = under_load(12, 10);
    assert!(longest < ms(40), "{longest:?}");
}

#[test]
fn slow_node_does_not_delay_others() {
    let mut world = World::new(11, 32);
    world.node(NodeId(5)).slowness = ms(2_000);
    world.run(ms(5_000));
    // Let the trees route around the slow node.
    changes(&mut world, 100);
    world.arrivals.clear();
    let mut made = Vec::new();
    for number in 0..100 {
        made.push((world.change(NodeId(1 + number % 32), Vec::new(), 100), world.now));
        world.run(ms(20));
    }
    world.run(ms(3_000));
    let late = |(dot, at): &(Dot, base::Time)| {
        let arrivals = world.arrivals.range((*dot, NodeId(0))..=(*dot, NodeId(u32::MAX)));
        let others = arrivals.filter(|((dot, node), _)| *node != NodeId(5) && dot.origin.node != NodeId(5));
        others.map(|(_, arrival)| arrival.since(*at)).max().unwrap_or_default()
    };
    let worst = made.iter().map(late).max().expect("there are some");
    println!("beside a node that is two seconds late, everybody else has everything after {worst:?}");
    assert!(worst < ms(500));
}

#[test]
fn repair_covers_dots_that_deltas_cannot() {
    let mut world = World::new(12, 3);
    let first = world.change_many(NodeId(1), 5, Vec::new(), 10);
    world.run_until("all have it", ms(1_000), World::all_equal);
    // One node doesn't add the last two dots of the next delta to its context.
    for ahead in [4, 5] {
        let dot = Dot { sequence: first.sequence + ahead, ..first };
        world.node(NodeId(2)).replica.unseen.insert(dot);
    }
    world.change_many(NodeId(1), 5, Vec::new(), 10);
    world.run(ms(500));
    assert!(!world.all_equal());
    world.run_until("what was seen is equal again", ms(20_000), World::all_equal);
    assert!(world.nodes[&NodeId(2)].gossip.repairs() > 0);
}
