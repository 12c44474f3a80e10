//! Replicas that have their entries, but need the disk to apply them.

use super::{Cluster, SECOND, config};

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
    for releases_leader in [false, true] {
        let mut it = cluster(3);
        it.ask("APPEND a x");
        (1..=3).for_each(|node| it.world.kill(node));
        (1..=3).for_each(|node| restart_with_held_loads(&mut it, node));
        it.world.until("all load", |world| {
            world.members.values().flat_map(|member| &member.held_operations).all(|held| !held.is_empty())
        });
        let leader = (1..=3).find_map(|node| it.world.status(node).groups[1].leader).unwrap().0;
        let first = if releases_leader { leader } else { leader % 3 + 1 };
        it.release_at(first);
        // Later, the other disks would count as stalled.
        it.world.run_for(SECOND);
        let ready = Vec::from_iter((1..=3).filter(|node| it.world.status(*node).ready));
        assert_eq!(ready, Vec::from_iter(releases_leader.then_some(leader)));
        (1..=3).filter(|node| *node != first).for_each(|node| it.release_at(node));
        it.world.until_ready();
    }
}

#[test]
fn leadership_returns_only_when_the_missed_writes_are_applied() {
    const KEYS: usize = 600;
    let mut it = cluster(3);
    (0..KEYS).for_each(|key| assert_eq!(it.ask(&format!("SET {key} alpha")), "+OK"));
    it.snapshot();
    let preferred = it.world.leader_of("a");
    it.client = it.world.connect(preferred % 3 + 1);
    it.world.kill(preferred);
    it.world.run_for(3 * SECOND);
    (0..KEYS).for_each(|key| assert_eq!(it.ask(&format!("APPEND {key} x")), ":6"));
    restart_with_held_loads(&mut it, preferred);
    // The disk is slow, but hasn't stalled.
    let mut was_ready = false;
    for _ in 0..24 {
        it.world.run_for(SECOND / 4);
        was_ready |= it.world.status(preferred).ready;
        let held = it.world.member(preferred).held_operations.replace(Vec::new()).unwrap();
        it.deliver(preferred, held);
    }
    let client = it.begin("APPEND a x");
    assert_eq!((it.world.take(client).as_str(), was_ready), (":6\r\n", false));
    it.release_at(preferred);
    it.world.run_for(6 * SECOND);
    assert_eq!(it.world.leader_of("a"), preferred);
}
