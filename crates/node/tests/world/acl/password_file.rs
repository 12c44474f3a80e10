//! When a node's `--requirepass-file` changes the cluster's password.

use crate::common::{World, config};
use base::Duration;
use catalog::acl::password::PasswordDigest;
use node::Config;

fn give_file(world: &mut World, node: u32, password: &str) {
    world.member(node).config.seeds.password = Some(PasswordDigest::of(password.as_bytes()));
}

/// Three nodes that have all read a file with this password.
fn cluster_with_file(password: &str) -> World {
    let mut config = Config { shards: 1, ..config() };
    config.seeds.password = Some(PasswordDigest::of(password.as_bytes()));
    let mut world = World::cluster_with(3, config);
    world.run_for(Duration::from_secs(1));
    world
}

fn accepts(world: &mut World, node: u32, password: &str) -> bool {
    let client = world.connect(node);
    world.call_args(client, &["AUTH", password]) == "+OK\r\n"
}

fn set_password(world: &mut World, old: &str, new: &str) {
    let client = world.connect(1);
    assert_eq!(world.call_args(client, &["AUTH", old]), "+OK\r\n");
    assert_eq!(world.call_args(client, &["CONFIG", "SET", "requirepass", new]), "+OK\r\n");
}

fn restart(world: &mut World, node: u32) {
    world.kill(node);
    world.restart(node);
    world.until_ready();
    world.run_for(Duration::from_secs(1));
}

#[test]
fn a_changed_file_applies_to_all_nodes_and_unchanged_ones_do_not_undo_it() {
    let mut world = cluster_with_file("old");
    give_file(&mut world, 2, "new");
    [2, 3, 1].into_iter().for_each(|node| restart(&mut world, node));
    assert!((1..=3).all(|node| accepts(&mut world, node, "new") && !accepts(&mut world, node, "old")));

    give_file(&mut world, 2, "old");
    restart(&mut world, 2);
    assert!(accepts(&mut world, 1, "old"));
}

#[test]
fn without_a_quorum_only_a_changed_file_delays_the_start() {
    let mut world = cluster_with_file("old");
    (1..=3).for_each(|node| world.kill(node));
    world.restart(3);
    world.until("the node serves", |world| !world.status(3).loading);

    world.kill(3);
    give_file(&mut world, 3, "new");
    world.restart(3);
    world.run_for(Duration::from_secs(20));
    let status = world.status(3);
    assert!(status.loading && status.not_ready.iter().any(|why| why.contains("--requirepass-file")));
    (1..=2).for_each(|node| world.restart(node));
    world.until_ready();
    assert!(accepts(&mut world, 3, "new"));
}

#[test]
fn the_outdated_file_of_a_joining_node_changes_nothing() {
    let mut world = cluster_with_file("old");
    set_password(&mut world, "old", "new");
    let node = world.join_ready();
    restart(&mut world, node);
    assert!(accepts(&mut world, node, "new") && !accepts(&mut world, node, "old"));

    set_password(&mut world, "new", "");
    let node = world.join_ready();
    let client = world.connect(node);
    assert_eq!(world.call(client, "PING"), "+PONG\r\n");
}

#[test]
fn a_first_file_replaces_a_password_that_was_set_by_command() {
    let mut world = World::cluster_with(3, Config { shards: 1, ..config() });
    let client = world.connect(1);
    assert_eq!(world.call(client, "CONFIG SET requirepass by-command"), "+OK\r\n");
    world.run_for(Duration::from_secs(1));
    give_file(&mut world, 3, "from-file");
    restart(&mut world, 3);
    assert!(accepts(&mut world, 1, "from-file") && !accepts(&mut world, 1, "by-command"));
}
