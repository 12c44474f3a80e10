//! Chaos runs over many seeds, after each of which the group must converge. The harness checks safety
//! throughout.
#![allow(clippy::disallowed_methods, reason = "a seed to replay is given in the environment")]

use crate::harness::chaos::{load, random_replica, run_chaos};
use crate::harness::{World, ms, replica};
use base::{ReplicaId, Rng};
use raft::UncertainTail;

fn seeds() -> u64 {
    std::env::var("RAFT_SEEDS").ok().and_then(|text| text.parse().ok()).unwrap_or(60)
}

#[test]
fn group_stays_safe_and_converges_under_chaos() {
    let _marks = [
        "raft: a starting voter keeps quiet",
        "raft: a leader with a hung disk steps down",
        "raft: an append while the log is being replaced",
    ]
    .map(base::marks::expect);
    let first = std::env::var("RAFT_SEED").ok().and_then(|text| text.parse().ok());
    let range = first.map_or(0..seeds(), |seed: u64| seed..seed + 1);
    for seed in range {
        let result = std::panic::catch_unwind(|| run_chaos(seed, |_| {}));
        assert!(result.is_ok(), "replay with: RAFT_SEED={seed} cargo test -p raft under_chaos");
    }
}

#[test]
fn equal_seeds_give_equal_histories() {
    assert_eq!(run_chaos(7, |_| {}), run_chaos(7, |_| {}));
    assert_ne!(run_chaos(7, |_| {}), run_chaos(8, |_| {}));
}

/// Every crash corrupts the last batch, on one replica at a time, so that a good copy of each entry remains.
fn run_tail_corruption(seed: u64) {
    let mut rng = Rng::new(seed ^ 0x0707);
    let mut world = World::new(seed, 3);
    world.delay_max = ms(10);
    for _ in 0..60 {
        world.run(ms(rng.between(20, 400)));
        load(&mut world, &mut rng);
        let id = random_replica(&world, &mut rng);
        let is_uncertain = |id: &ReplicaId| world.is_up(*id) && world.raft(*id).is_tail_uncertain();
        if !world.nodes.keys().any(is_uncertain) && world.is_up(id) {
            world.crash(id);
            let last = world.corrupt_tail(id);
            world.run(ms(rng.below(50)));
            let last = last.filter(|_| rng.chance(1, 2));
            world.start(id, Some(UncertainTail { last }));
        }
        if rng.chance(1, 4) {
            let id = replica(rng.between(1, 4) as u32);
            world.isolate(id);
        } else if rng.chance(1, 2) {
            world.heal();
        }
    }
    world.heal_and_converge();
    for id in world.nodes.keys() {
        assert!(!world.raft(*id).is_tail_uncertain(), "{id} stays in doubt\n{}", world.describe());
    }
}

#[test]
fn tail_corruption_never_loses_acknowledged_entries() {
    for seed in 0..seeds() {
        let result = std::panic::catch_unwind(|| run_tail_corruption(seed));
        assert!(result.is_ok(), "seed {seed}");
    }
}
