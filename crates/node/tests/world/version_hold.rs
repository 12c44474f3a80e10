//! `cluster-version-hold`: an upgrade can be rolled back until the hold is lifted.

use crate::common::{World, config};
use base::Duration;
use catalog::{CLUSTER_VERSION, OLDEST_SERVED_VERSION};
use node::Config;

fn restart_as(world: &mut World, node: u32, version: u32) {
    world.crash(node);
    world.member(node).config.cluster_version_max = version;
    world.restart(node);
    world.until_ready();
    world.run_for(Duration::from_secs(2));
}

#[test]
fn a_held_version_stays_through_an_upgrade_and_a_rollback_and_rises_when_the_hold_is_lifted() {
    let old = OLDEST_SERVED_VERSION;
    let mut world = World::cluster_with(3, Config { cluster_version_max: old, ..config() });
    restart_as(&mut world, 1, CLUSTER_VERSION);
    let client = world.connect(1);
    assert_eq!(world.call(client, "CONFIG SET cluster-version-hold yes"), "+OK\r\n");
    for version in [CLUSTER_VERSION, old, CLUSTER_VERSION] {
        (1..=3).for_each(|node| restart_as(&mut world, node, version));
        assert_eq!(world.status(1).cluster_version, old);
    }
    let client = world.connect(2);
    assert!(world.call(client, "CONFIG GET cluster-version-hold").ends_with("yes\r\n"));
    assert!(world.call(client, "SIHAI STATUS").contains("the cluster version is held at 26"));
    assert_eq!(world.call(client, "CONFIG SET cluster-version-hold no"), "+OK\r\n");
    world.until("the version rises", |world| world.status(3).cluster_version == CLUSTER_VERSION);
}

#[test]
fn last_upgraded_node_can_set_the_hold_from_its_config() {
    let old = OLDEST_SERVED_VERSION;
    for nodes in [1u32, 3] {
        let mut world = World::cluster_with(nodes.into(), Config { cluster_version_max: old, ..config() });
        world.member(nodes).config.hold_cluster_version = true;
        (1..=nodes).for_each(|node| restart_as(&mut world, node, CLUSTER_VERSION));
        let overview = world.status(1);
        assert_eq!((overview.cluster_version, overview.cluster_version_hold), (old, true));
        let client = world.connect(1);
        assert_eq!(world.call(client, "CONFIG SET cluster-version-hold no"), "+OK\r\n");
        world.until("the version rises", |world| world.status(1).cluster_version == CLUSTER_VERSION);
    }
}

#[test]
fn no_shard_is_led_or_served_below_the_version_of_the_previous_release() {
    let old = OLDEST_SERVED_VERSION - 1;
    let mut world = World::new(Config { cluster_version_max: old, ..config() });
    world.run_for(Duration::from_secs(1));
    world.crash(1);
    world.member(1).config = Config { hold_cluster_version: true, ..config() };
    world.restart(1);
    world.run_for(Duration::from_secs(30));
    let (status, client) = (world.status(1), world.connect(1));
    assert_eq!((status.cluster_version, status.ready), (old, false));
    assert!(status.groups[1..].iter().all(|shard| shard.leader.is_none()));
    assert!(world.call(client, "SIHAI STATUS").contains("run CONFIG SET cluster-version-hold no"));
    for command in
        ["GET k", "SET k v", "CONFIG SET maxmemory 1gb", "CONFIG SET cluster-version-hold no maxmemory 1gb"]
    {
        assert!(world.call(client, command).starts_with("-LOADING the upgrade"), "{command}");
    }
    assert_eq!(world.call(client, "CONFIG SET cluster-version-hold no"), "+OK\r\n");
    world.until_ready();
    assert_eq!(world.status(1).cluster_version, CLUSTER_VERSION);
    assert_eq!(world.call(client, "SET k v"), "+OK\r\n");
}
