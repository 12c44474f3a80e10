//! Writes that add no data, but move values into memory or spill files.

use super::{Cluster, SECOND, config};
use crate::common::receive_line;
use node::api::SystemStats;
use node::{Config, Input};

pub(super) const CAP_BYTES: u64 = 4 << 20;
/// The limit that follows from it.
const LIMIT_BYTES: u64 = CAP_BYTES / 8;
const KEYS: usize = 100;

/// With hashes from `h00` on, of four times that limit.
pub(super) fn capped_cluster(nodes: u64, shards: u32) -> Cluster {
    let config =
        Config { memory_cap_bytes: Some(CAP_BYTES), snapshot_chunk_bytes: 64 << 10, ..config(shards) };
    let mut it = Cluster::new(nodes, config);
    assert_eq!(count_refusals(&mut it, &format!("HSET h# n 0 v {}", "v".repeat(20_000)), ""), 0);
    it.world.run_for(SECOND);
    it
}

/// Sends a command for each key. Every error must have this text.
fn count_refusals(it: &mut Cluster, command: &str, error: &str) -> usize {
    let replies = (0..KEYS).map(|key| it.ask(&command.replace('#', &format!("{key:02}"))));
    replies.filter(|reply| reply.starts_with('-')).inspect(|it| assert!(it.contains(error), "{it}")).count()
}

fn measure(it: &mut Cluster, free_bytes: u64) {
    let stats = SystemStats { disk_free_bytes: Some(free_bytes), ..SystemStats::default() };
    it.world.inject(1, Input::SystemStats(stats));
    it.world.run_for(3 * SECOND);
}

#[test]
fn writes_that_fix_values_in_memory_stop_at_the_limit() {
    for (nodes, shards) in [(1, 1), (3, 4)] {
        for command in [
            "HGETEX h# EX 9999 FIELDS 1 n",
            "RENAME h# live:#",
            "MOVE h# 1",
            "EVAL return·redis.call('HGETEX',KEYS[1],'PX',999999,'FIELDS',1,'n') 1 h#",
            "EVAL return·redis.call('RENAMENX',KEYS[1],KEYS[2]) 2 h# live:#",
        ] {
            let mut it = capped_cluster(nodes, shards);
            it.ask("SELECT 1; FT.CREATE j SCHEMA n NUMERIC; SELECT 0; FT.CREATE i PREFIX 1 live: SCHEMA n NUMERIC");
            it.ask(&format!("SET text {}", "t".repeat(2000)));
            it.world.run_for(SECOND);
            let refusals = count_refusals(&mut it, command, "OOM");
            assert!((KEYS / 2..KEYS).contains(&refusals), "{command}: {refusals}");
            let replies = it.ask("DEL h97; HGETEX h98 EX 9 FIELDS 1 n; HGETEX h99 FIELDS 1 n; HDEL h96 n");
            assert!(replies.starts_with(":1 -OOM") && replies.ends_with("*1 $1 0 :1"), "{replies}");
            assert_eq!(it.ask("RENAME h99 other; RENAME text live:text"), "+OK +OK");
        }
    }
}

#[test]
fn a_new_index_counts_those_that_are_still_loading() {
    let mut it = capped_cluster(1, 1);
    it.hold();
    assert_eq!(it.ask("FT.CREATE i PREFIX 2 h1 h2 SCHEMA n NUMERIC"), "+OK");
    assert!(it.ask("FT.CREATE j PREFIX 2 h3 h4 SCHEMA n NUMERIC").starts_with("-OOM"));
}

#[test]
fn indexes_that_were_created_at_once_load_only_what_fits() {
    let mut it = capped_cluster(3, 1);
    count_refusals(&mut it, &format!("HSET h# w {}", "w".repeat(20_000)), "");
    let clients = Vec::from_iter((0..10).map(|_| it.world.connect(1)));
    for (n, client) in clients.iter().enumerate() {
        it.world.send(
            *client,
            &crate::common::pipeline(&format!("FT.CREATE i{n} PREFIX 1 h{n} SCHEMA n NUMERIC")),
        );
    }
    it.world.run_for(3 * SECOND);
    assert!(clients.iter().all(|client| receive_line(&mut it.world, *client) == "+OK"));
    assert_eq!(count_refusals(&mut it, "HGET h# n", ""), 0);
    // Two steps of a MiB may be loaded before they are counted.
    assert!(it.cache(1).fixed_bytes < LIMIT_BYTES + (2 << 20));
    assert!(it.world.member(1).logs.iter().any(|(_, text)| text.contains("FT.DROPINDEX")));
    (1..10).for_each(|n| assert_eq!(it.ask(&format!("FT.DROPINDEX i{n}")), "+OK"));
    it.world.run_for(3 * SECOND);
    assert_eq!(it.ask("FT.SEARCH i0 * LIMIT 0 0; SET a 1"), "*1 :10 +OK");
}

#[test]
fn a_disk_without_a_free_byte_is_full_until_a_flush() {
    let mut it = capped_cluster(1, 1);
    it.world.member(1).reserve_bytes = 512 << 10;
    it.restart(1);
    it.world.run_for(SECOND);
    let disk = it.world.member(1).disk.handle();
    let capacity = disk.used_bytes();
    disk.set_capacity(Some(capacity));
    measure(&mut it, 0);
    assert!(it.ask("SET a 1").contains("disk"));
    let refusals = count_refusals(&mut it, "HDEL h# n", "disk");
    assert!((KEYS / 2..KEYS).contains(&refusals), "{refusals}");
    let client = it.begin("EVAL return·redis.call('HDEL','h99','n') 0");
    (0..2).for_each(|_| measure(&mut it, 0));
    let reply = receive_line(&mut it.world, client);
    assert!(reply.contains("disk"), "{reply}");
    assert_eq!(it.ask("HLEN h99; DEL h99; FLUSHALL"), ":2 :1 +OK");
    (0..10).for_each(|_| measure(&mut it, capacity - disk.used_bytes()));
    assert_eq!(it.ask("SET a 1"), "+OK");
}

#[test]
fn a_flush_frees_the_snapshot() {
    let mut it = capped_cluster(1, 1);
    while it.cache(1).spill_bytes > 0 {
        it.fill_log();
        it.world.run_for(SECOND);
    }
    let before = it.world.member(1).disk.used_bytes();
    it.ask("FLUSHALL");
    it.world.run_for(3 * SECOND);
    assert!(it.world.member(1).disk.used_bytes() + 2 * LIMIT_BYTES < before);
}

#[test]
fn the_disk_bounds_the_capacity_in_the_status() {
    let mut it = capped_cluster(1, 1);
    measure(&mut it, 8 << 20);
    let (used, capacity) = it.world.status(1).nodes[0].memory.unwrap();
    assert_eq!(capacity - used, 4 << 20);
}

#[test]
fn a_dropped_index_frees_its_values_while_another_waits() {
    let mut it = capped_cluster(1, 1);
    assert_eq!(it.ask("SELECT 1; FT.CREATE old SCHEMA n NUMERIC"), "+OK +OK");
    (0..10).for_each(|key| drop(it.ask(&format!("HSET h{key} v {}", "v".repeat(20_000)))));
    it.world.run_for(SECOND);
    let before = it.cache(1).fixed_bytes;
    it.hold();
    assert_eq!(it.ask("SELECT 0; FT.CREATE new PREFIX 1 h00 SCHEMA n NUMERIC"), "+OK +OK");
    it.world.run_for(SECOND / 4);
    assert_eq!(it.ask("SELECT 1; FT.DROPINDEX old"), "+OK +OK");
    it.world.run_for(SECOND);
    assert!(it.cache(1).fixed_bytes + 150_000 < before);
}
