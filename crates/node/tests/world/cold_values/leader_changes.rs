//! Forwarded cold reads that later reads pass, while the leader changes.

use super::{Cluster, SECOND, config};
use crate::common::receive_line;

const READS: &str = "GET a; LLEN l";
const REPLIES: &str = "$5 alpha :1";

/// With its leader, and then the other nodes.
fn forwarding_cluster() -> (Cluster, [u32; 3]) {
    let mut it = Cluster::new(3, config(1));
    it.world.forward_reads();
    it.ask("SET a alpha; RPUSH l x");
    it.world.run_for(SECOND);
    let leader = it.world.leader_of("a");
    (it, [leader, leader % 3 + 1, (leader + 1) % 3 + 1])
}

#[test]
fn a_former_leader_completes_the_read_that_it_has_begun() {
    let (mut it, [leader, gateway, next]) = forwarding_cluster();
    it.client = it.world.connect(gateway);
    it.world.member(leader).held_operations = Some(Vec::new());
    let reader = it.begin(READS);
    it.begin(&format!("SIHAI LEADER 1 {next}"));
    it.world.run_for(SECOND / 3);
    assert_eq!(it.world.leader_of("a"), next);
    it.release_at(leader);
    assert_eq!(receive_line(&mut it.world, reader), REPLIES);
}

#[test]
fn a_resent_read_keeps_its_place() {
    let (mut it, [leader, others @ ..]) = forwarding_cluster();
    it.world.member(leader).paused = true;
    let readers = others.map(|node| {
        it.client = it.world.connect(node);
        it.world.member(node).held_operations = Some(Vec::new());
        it.begin(READS)
    });
    it.world.kill(leader);
    it.world.until("both are resent", |world| {
        world.members.values().flat_map(|member| &member.held_operations).flatten().count() == 2
    });
    it.world.run_for(SECOND / 10);
    let holds_reads = |node: &u32| it.world.member(*node).held_operations.iter().any(|held| !held.is_empty());
    let next = others.into_iter().find(holds_reads).unwrap();
    it.release_at(next);
    assert_eq!(readers.map(|reader| receive_line(&mut it.world, reader)), [REPLIES; 2]);
}
