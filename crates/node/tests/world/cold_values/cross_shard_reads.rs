//! Cross-shard reads whose loads take longer than their windows.

use super::capacity::capped_cluster;
use super::{Cluster, SECOND, config};
use crate::common::receive_line;

const VALUES: &str = "*3 $5 alpha $5 bravo $7 charlie";

fn cluster(nodes: u64) -> Cluster {
    let mut it = Cluster::new(nodes, config(4));
    it.ask("MSET a alpha b bravo c charlie");
    it.world.run_for(SECOND);
    it
}

#[test]
fn each_value_is_loaded_once_and_writers_do_not_wait() {
    let mut it = cluster(1);
    let before = it.cache(1).misses;
    it.hold();
    let reader = it.begin("MGET a b c");
    let loads = it.take_held(1);
    let writer = it.begin("SET a changed");
    assert_eq!(receive_line(&mut it.world, writer), "+OK");
    // Together they take longer than `request-timeout`.
    for load in loads {
        it.world.run_for(3 * SECOND);
        it.deliver(1, vec![load]);
    }
    assert_eq!(receive_line(&mut it.world, reader), VALUES);
    assert_eq!(it.cache(1).misses - before, 3);
}

#[test]
fn a_disk_that_does_not_answer_is_named() {
    let mut it = cluster(1);
    it.hold();
    let reader = it.begin("MGET a b c");
    it.world.run_for(5 * SECOND);
    let reply = receive_line(&mut it.world, reader);
    assert!(reply.starts_with("-TRYAGAIN not executed: the disk"), "{reply}");
}

#[test]
fn a_read_is_repeated_if_a_leader_is_lost_during_its_load() {
    let _mark = base::marks::expect("deferred_read_is_lost");
    let mut it = cluster(3);
    let leader = it.world.leader_of("a");
    it.client = it.world.connect(leader % 3 + 1);
    it.world.member(leader).held_operations = Some(Vec::new());
    let reader = it.begin("MGET a b c");
    it.world.kill(leader);
    it.world.run_for(5 * SECOND);
    assert_eq!(receive_line(&mut it.world, reader), VALUES);
}

#[test]
fn only_the_shards_of_a_read_divide_the_limit() {
    let mut it = capped_cluster(1, 2);
    let before = it.cache(1).misses;
    it.hold();
    let reader =
        it.begin(&format!("MULTI{}; EXEC", String::from_iter((10..20).map(|n| format!("; HLEN h{n}")))));
    // It hasn't taken locks through the log.
    let writer = it.begin("DEL h10");
    assert_eq!(receive_line(&mut it.world, writer), ":1");
    it.release();
    assert_eq!(receive_line(&mut it.world, reader), format!("+OK *10{}", " :2".repeat(10)));
    assert_eq!(it.cache(1).misses - before, 10);
}
