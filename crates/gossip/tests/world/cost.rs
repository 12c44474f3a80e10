//! Measures the traffic and latency of gossip against a naive epidemic baseline. It prints the table in
//! `docs/decisions/0014-gossip.md`.

use crate::harness::baseline::simulate_broadcast;
use crate::harness::{FRAME_BYTES, World, ms};
use base::{Duration, NodeId};

const VALUE_BYTES: usize = 100;
const CHANGES: u64 = 200;

fn bytes_sent(world: &mut World) -> u64 {
    std::mem::take(&mut world.sent).values().map(|(bytes, _)| *bytes).sum()
}

/// A percentile of `times`, given in thousandths.
fn percentile_ms(times: &mut [Duration], permille: usize) -> u128 {
    times.sort_unstable();
    times[(times.len() - 1) * permille / 1_000].as_millis()
}

/// Returns idle bytes per second and node, bytes per change and node, and the p99 and maximum latency.
fn measure(nodes: u32, lost: u64) -> (u64, u64, u128, u128) {
    let mut world = World::new(3, nodes);
    world.network.lost = lost;
    world.run(ms(5_000));
    bytes_sent(&mut world);
    world.run(ms(20_000));
    let at_rest = bytes_sent(&mut world) / 20 / u64::from(nodes);
    let mut made = Vec::new();
    let began = world.now;
    for _ in 0..CHANGES {
        let node = NodeId(1 + world.rng.below(u64::from(nodes)) as u32);
        made.push((world.change(node, Vec::new(), VALUE_BYTES), world.now));
        let pause = world.rng.between(50, 150);
        world.run(ms(pause));
    }
    world.run_until("all have everything", ms(10_000), World::all_equal);
    let rest = at_rest as u128 * u128::from(nodes) * world.now.since(began).as_millis() / 1_000;
    let each = (u128::from(bytes_sent(&mut world)) - rest) / u128::from(CHANGES * u64::from(nodes));
    let arrived = made.iter().flat_map(|(dot, at)| {
        let times = world.arrivals.range((*dot, NodeId(0))..=(*dot, NodeId(u32::MAX)));
        times.map(|(_, arrived)| arrived.since(*at)).collect::<Vec<_>>()
    });
    let mut arrived: Vec<Duration> = arrived.collect();
    assert_eq!(arrived.len() as u64, CHANGES * u64::from(nodes), "everybody has heard everything");
    (at_rest, each as u64, percentile_ms(&mut arrived, 990), percentile_ms(&mut arrived, 1_000))
}

/// For the baseline, returns bytes per change and node, the p99 latency, and missed deliveries per thousand.
fn measure_baseline(nodes: u32, lost: u64) -> (u64, u128, u64) {
    let mut rng = base::Rng::new(3);
    let (mut latencies, mut sent) = (Vec::new(), 0);
    for _ in 0..CHANGES {
        let (times, messages) = simulate_broadcast(&mut rng, nodes as usize, (200, 5_000), lost);
        latencies.extend(times);
        sent += messages;
    }
    let all = CHANGES * u64::from(nodes);
    let missing = (all - latencies.len() as u64) * 1_000 / all;
    // Assume the same per-message overhead as ours.
    let one = VALUE_BYTES as u64 + 60 + FRAME_BYTES;
    (sent * one / all, percentile_ms(&mut latencies, 990), missing)
}

#[test]
fn cost_table() {
    println!(
        "| nodes | lost | at rest | a change | p99 | longest | plain: a change | plain: p99 | plain: never heard |"
    );
    println!("|---|---|---|---|---|---|---|---|---|");
    for (nodes, lost) in [(4, 0), (32, 0), (32, 10), (100, 0), (100, 10)] {
        let (at_rest, each, high, longest) = measure(nodes, lost);
        let (plain_each, plain_high, never) = measure_baseline(nodes, lost);
        println!(
            "| {nodes} | {} % | {at_rest} B/s | {each} B | {high} ms | {longest} ms | {plain_each} B | {plain_high} ms | {never} ‰ |",
            lost / 10
        );
        assert!(at_rest < 1_000 && high < 500, "what the table promises");
        assert!(each < plain_each && high < plain_high);
    }
}
