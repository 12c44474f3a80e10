//! Replicas that have their entries, but need the disk to apply them.

use super::{Cluster, SECOND, config};
use crate::common::World;
use base::OrdSet;

fn cluster(nodes: u64) -> Cluster {
    let mut it = Cluster::new(nodes, config(1));
    it.ask("SET a alpha");
    it.snapshot();
    it
}

fn restart_with_held_loads(it: &mut Cluster, node: u32) {
    it.world.restart(node);
    it.world.member(node).held_operations = Some(Vec::new());
}

/// The disk is slow, but doesn't stall.
fn load_slowly(it: &mut Cluster, node: u32) {
    it.world.run_for(SECOND / 4);
    it.release_round(node);
}

/// Enough writes for over six seconds of that.
fn write_all(it: &mut Cluster, command: &str) {
    (0..600).for_each(|key| assert!(!it.ask(&command.replace('#', &key.to_string())).starts_with('-')));
}

#[test]
fn a_start_lasts_until_the_end_of_the_log_is_applied() {
    let mut it = cluster(1);
    it.ask("APPEND a x");
    it.world.kill(1);
    restart_with_held_loads(&mut it, 1);
    it.world.run_for(7 * SECOND);
    it.client = it.world.connect(1);
    assert!(it.world.status(1).loading && it.ask("GET a").starts_with("-LOADING"));
    assert!(it.world.member(1).logs.iter().any(|(_, text)| text.contains("entries to apply")));
    it.release();
    it.world.until_ready();
    assert_eq!(it.ask("GET a"), "$6 alphax");
}

#[test]
fn readiness_after_a_full_restart_needs_the_leader_and_the_own_replica() {
    let mut outcomes = OrdSet::new();
    for first in 1..=3 {
        let mut it = cluster(3);
        it.ask("APPEND a x");
        (1..=3).for_each(|node| it.world.kill(node));
        (1..=3).for_each(|node| restart_with_held_loads(&mut it, node));
        it.world.until("all load", |world| {
            world.members.values().flat_map(|member| &member.held_operations).all(|held| !held.is_empty())
        });
        it.release_at(first);
        // Later, the other disks would count as stalled.
        it.world.run_for(SECOND);
        let ready = Vec::from_iter((1..=3).filter(|node| it.world.status(*node).ready));
        let leads = it.world.status(first).groups[1].leader.is_some_and(|leader| leader.0 == first);
        assert_eq!(ready, Vec::from_iter(leads.then_some(first)));
        outcomes.insert(leads);
        (1..=3).filter(|node| *node != first).for_each(|node| it.release_at(node));
        it.world.until_ready();
    }
    assert_eq!(outcomes.len(), 2, "both a leader and a follower were the first to catch up");
}

#[test]
fn leadership_returns_only_when_the_missed_writes_are_applied() {
    let mut it = cluster(3);
    write_all(&mut it, "SET # alpha");
    it.snapshot();
    let preferred = it.world.leader_of("a");
    it.client = it.world.connect(preferred % 3 + 1);
    it.world.kill(preferred);
    it.world.run_for(3 * SECOND);
    write_all(&mut it, "APPEND # x");
    restart_with_held_loads(&mut it, preferred);
    let mut was_ready = false;
    for _ in 0..24 {
        load_slowly(&mut it, preferred);
        was_ready |= it.world.status(preferred).ready;
    }
    let client = it.begin("APPEND a x");
    assert_eq!((it.world.take(client).as_str(), was_ready), (":6\r\n", false));
    it.release_at(preferred);
    it.world.run_for(6 * SECOND);
    assert_eq!(it.world.leader_of("a"), preferred);
}

#[test]
fn an_elected_replica_with_a_backlog_yields() {
    let mut it = cluster(3);
    write_all(&mut it, "SET # alpha");
    it.snapshot();
    let leader = it.world.leader_of("a");
    let (slow, other) = (leader % 3 + 1, (leader + 1) % 3 + 1);
    it.client = it.world.connect(leader);
    it.world.kill(slow);
    write_all(&mut it, "APPEND # x");
    restart_with_held_loads(&mut it, slow);
    (0..8).for_each(|_| load_slowly(&mut it, slow));
    // Only the longer log can win.
    it.world.cut_link(leader, other);
    assert_eq!(it.ask("SET b 1"), "+OK");
    it.world.kill(leader);
    (0..16).for_each(|_| load_slowly(&mut it, slow));
    it.client = it.world.connect(other);
    let client = it.begin("APPEND a x");
    assert_eq!(it.world.take(client), ":6\r\n");
}

#[test]
fn a_follower_is_not_ready_before_a_single_missed_write_is_applied() {
    let mut it = cluster(3);
    let leader = it.world.leader_of("a");
    let follower = leader % 3 + 1;
    it.client = it.world.connect(leader);
    it.world.kill(follower);
    assert_eq!(it.ask("APPEND a x"), ":6");
    restart_with_held_loads(&mut it, follower);
    for _ in 0..30 {
        it.world.run_for(SECOND / 10);
        assert!(!it.world.status(follower).ready);
    }
    it.release_at(follower);
    it.world.until_ready();
}

#[test]
fn a_leader_that_cannot_serve_yet_is_reported_as_an_outage() {
    let mut it = cluster(3);
    write_all(&mut it, "SET # alpha");
    it.snapshot();
    let leader = it.world.leader_of("a");
    let others = [leader % 3 + 1, (leader + 1) % 3 + 1];
    it.client = it.world.connect(leader);
    others.iter().for_each(|node| it.world.member(*node).held_operations = Some(Vec::new()));
    write_all(&mut it, "APPEND # x");
    it.world.kill(leader);
    (0..16).for_each(|turn| load_slowly(&mut it, others[turn % 2]));
    for status in others.map(|node| it.world.status(node)) {
        assert_eq!((status.ready, status.groups[1].leader), (false, None));
        assert!(status.not_ready.iter().any(|it| it.contains("applying") || it.contains("no leader")));
    }
}

#[test]
fn a_ready_follower_has_what_it_has_missed_without_a_cache_too() {
    let is_caught_up_when_ready = |missed_bytes: usize, has_bug| {
        let mut config = node::Config { value_cache: None, ..config(1) };
        config.bugs.readiness_trusts_heartbeats = has_bug;
        let mut it = Cluster::new(3, config);
        let leader = it.world.leader_of("a");
        let follower = leader % 3 + 1;
        it.client = it.world.connect(leader);
        it.world.kill(follower);
        write_all(&mut it, &format!("SET # {}", "v".repeat(missed_bytes / 600)));
        it.world.run_for(3 * SECOND);
        let applied = |world: &World, node| world.status(node).groups[1].local.as_ref().unwrap().applied;
        let missed = applied(&it.world, leader);
        it.world.link_delay = SECOND / 20;
        it.world.restart(follower);
        it.world.until("it is ready", |world| world.status(follower).ready);
        applied(&it.world, follower) >= missed
    };
    for missed_bytes in [10_000, 400_000] {
        assert!(is_caught_up_when_ready(missed_bytes, false), "{missed_bytes}");
    }
    assert!(!is_caught_up_when_ready(400_000, true));
}
