//! The shards' leaders stay together on the primary, unless health, a setting, an operator or load says
//! otherwise.

use crate::common::{Connection, World, assert_replies, config};
use base::{Duration, OrdSet};
use node::api::SystemStats;
use node::{Config, Input};

fn cluster_with(config: Config) -> (World, Connection) {
    let mut world = World::cluster_with(3, Config { seeds: Default::default(), ..config });
    world.run_for(Duration::from_secs(2));
    let client = world.connect(2);
    (world, client)
}

/// The nodes that lead shards once transfers have had their time, as `node` sees them.
fn leaders(world: &mut World, node: u32) -> Vec<u32> {
    world.run_for(Duration::from_secs(4));
    let groups = world.status(node).groups;
    let shards = groups.iter().filter(|group| !group.slots.is_empty());
    shards.map(|group| group.leader.map_or(0, |node| node.0)).collect::<OrdSet<_>>().into_iter().collect()
}

fn elections(world: &World) -> u64 {
    (1..=3).map(|node| world.status(node).counters.elections_won).sum()
}

#[test]
fn leaders_follow_the_primary_and_stay_when_its_predecessor_returns() {
    let (mut world, _) = cluster_with(config());
    assert_eq!(leaders(&mut world, 2), [1]);
    world.crash(1);
    assert_eq!(leaders(&mut world, 2), [2]);
    world.restart(1);
    assert_eq!(leaders(&mut world, 2), [2]);
    let before = elections(&world);
    world.inject(2, Input::Shutdown);
    world.until("it has stopped", |world| world.is_stopped(2));
    world.kill(2);
    world.restart(2);
    assert_eq!(leaders(&mut world, 3), [1]);
    assert!(elections(&world) <= before + 5, "each group moves once");
}

#[test]
fn the_default_depends_on_the_nodes_and_the_clients() {
    let (mut world, client) = cluster_with(config());
    for (setting, expected) in [
        ("cluster-emulation yes", &[1, 2, 3][..]),
        ("leader-placement primary", &[1]),
        ("leader-placement spread cluster-emulation auto", &[1, 2, 3]),
        ("leader-placement auto", &[1]),
    ] {
        assert_replies(&mut world, client, &[(&format!("CONFIG SET {setting}"), "+OK")]);
        assert_eq!(leaders(&mut world, 2), expected, "{setting}");
    }
    assert!(world.call(client, "CONFIG SET leader-placement together").contains("auto, primary, spread"));
    world.join_ready();
    assert_eq!(leaders(&mut world, 2), [1, 2, 3, 4]);
}

#[test]
fn an_operators_choice_holds_for_its_rest() {
    let mut config = config();
    config.balance.rest = Duration::from_secs(20);
    let (mut world, client) = cluster_with(config);
    world.run_for(Duration::from_secs(5));
    assert_replies(&mut world, client, &[("SIHAI LEADER 2 3", "+OK")]);
    world.run_for(Duration::from_secs(12));
    assert_eq!(leaders(&mut world, 2), [1, 3]);
    world.run_for(Duration::from_secs(5));
    assert_eq!(leaders(&mut world, 2), [1]);
}

#[test]
fn an_operators_choice_outlasts_a_new_placement() {
    let (mut world, client) = cluster_with(config());
    world.run_for(Duration::from_secs(5));
    for shard in 1..=2 {
        assert_replies(&mut world, client, &[(&format!("SIHAI LEADER {shard} 3"), "+OK")]);
    }
    for factor in [5, 3] {
        assert_replies(&mut world, client, &[(&format!("CONFIG SET replication-factor {factor}"), "+OK")]);
    }
    assert_eq!(leaders(&mut world, 2), [1, 3]);
}

#[test]
fn saturation_spreads_the_leaders_until_the_load_has_halved() {
    let mut config = config();
    (config.balance.saturation_time, config.balance.rest) =
        (Duration::from_secs(10), Duration::from_secs(30));
    let (mut world, _) = cluster_with(config);
    let mut cpu_us = [0; 3];
    let mut under_load = |permille: [u64; 3], seconds| {
        for _ in 0..seconds * 10 {
            for node in 0..3 {
                cpu_us[node] += permille[node] * 100;
                let stats = SystemStats { cpu_us: (cpu_us[node], 0), ..SystemStats::default() };
                world.inject(node as u32 + 1, Input::SystemStats(stats));
            }
            world.run_for(Duration::from_millis(100));
        }
        world.status(2).groups[1..=4].iter().map(|group| group.leader).collect::<OrdSet<_>>().len()
    };
    assert_eq!(under_load([1000, 200, 200], 14), 1);
    assert_eq!(under_load([1000, 200, 200], 12), 3);
    assert_eq!(under_load([200, 200, 200], 50), 3, "one node would have more than half of it");
    assert_eq!(under_load([100, 100, 100], 25), 3);
    assert_eq!(under_load([100, 100, 100], 20), 1);
}
