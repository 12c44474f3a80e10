//! One seeded chaos run: mixed clients, a faulty network, coordinator and leader crashes, and lost quorums.

use super::store::{Action, key};
use super::{Faults, World, ms, shard};
use base::{GroupId, NodeId, OrdMap};
use twophase::bugs::Bugs;
use twophase::{CoordinatorConfig, ParticipantConfig};

/// Starts a random cross-shard transaction, cross-shard read or single-shard command. Lists are read before
/// they are appended to.
fn random_operation(world: &mut World, value: u64, keys: u64) {
    let coordinator = 1 + world.rng.below(world.coordinators.len().max(1) as u64) as u32;
    let kind = world.rng.below(10);
    let count = if kind < 3 { 1 } else { 2 + world.rng.below(2) };
    let mut ops: OrdMap<GroupId, Vec<Action>> = OrdMap::new();
    for _ in 0..count {
        let group = shard(1 + world.rng.below(world.shards.len() as u64) as u32);
        let name = key(&format!("k{}", world.rng.below(keys)));
        let actions = ops.entry(group).or_default();
        let appended = actions.iter().any(|action| matches!(action, Action::Append(..)));
        if !appended {
            actions.push(Action::Read(name.clone()));
            if kind != 0 && kind < 8 {
                actions.push(Action::Append(name, value));
            }
        }
    }
    match kind {
        0..3 => {
            if let Some((group, actions)) = ops.into_iter().next() {
                world.single_shard(group, actions);
            }
        }
        3..6 => {
            world.begin(coordinator, ops);
        }
        6..8 => {
            // Two rounds: the value read in the first is validated in the second.
            let group = shard(1 + world.rng.below(world.shards.len() as u64) as u32);
            let name = key(&format!("k{}", world.rng.below(keys)));
            if let Some(seen) = world.peek(group, &name) {
                let seen = OrdMap::from([((group, name), seen)]);
                let pause = world.rng.below(15);
                world.run(ms(pause));
                world.begin_checked(coordinator, ops, seen);
            }
        }
        _ => {
            world.read(coordinator, ops);
        }
    }
}

/// Runs one seed. Every second seed collects garbage aggressively, so that messages arrive after it. In every
/// third, coordinators start aborting almost immediately.
pub fn chaos(seed: u64, bugs: Bugs) -> World {
    let forgets: fn(&mut ParticipantConfig) = |config| {
        config.watermark_lag = ms(60);
        config.gc_every = ms(20);
    };
    let keeps: fn(&mut ParticipantConfig) = |_| {};
    let configure = if seed.is_multiple_of(2) { keeps } else { forgets };
    let patient: fn(&mut CoordinatorConfig) = |_| {};
    let hasty: fn(&mut CoordinatorConfig) = |config| {
        config.abort_margin = ms(4_960);
        config.resend_every = ms(15);
    };
    let mut world =
        World::with(seed, 3, 3, bugs, configure, if seed.is_multiple_of(3) { hasty } else { patient });
    world.tolerant = bugs != Bugs::default();
    world.deferred = if seed.is_multiple_of(2) { 0 } else { 500 };
    world.unleased = [0, 500, 1000][(seed % 3) as usize];
    world.refused = if seed.is_multiple_of(5) { 300 } else { 0 };
    world.faults = Faults { lost: 50, duplicated: 100, delay: ms(20), not_proposed: 20 };
    for value in 1..=80 {
        let keys = 1 + seed % 4;
        let pause = world.rng.below(40);
        random_operation(&mut world, value, keys);
        world.run(ms(pause));
        match world.rng.below(60) {
            0 => {
                let node = NodeId(1 + world.rng.below(3) as u32);
                world.kill_coordinator(node);
                world.call(ms(500), move |world| world.start_coordinator(node));
            }
            1 => {
                let group = shard(1 + world.rng.below(3) as u32);
                let stays_alive = world.rng.chance(1, 2);
                world.lose_leader(group, stays_alive);
                world.call(ms(900), move |world| world.forget_deposed(group));
            }
            2 => {
                let group = shard(1 + world.rng.below(3) as u32);
                world.shards.get_mut(&group).expect("it is there").has_quorum = false;
                world.call(ms(400), move |world| {
                    world.shards.get_mut(&group).expect("it is there").has_quorum = true;
                    world.resume(group);
                });
            }
            _ => {}
        }
    }
    world
}
