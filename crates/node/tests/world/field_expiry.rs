//! A hash field expires without a new version, yet no script acts on one that another client has missed.

use crate::common::{World, config, request};
use base::Duration;
use node::Config;

const LONG: &str = "for i = 1, 9000 do end";

fn cluster(nodes: u64, shards: u32, has_bug: bool) -> World {
    let mut config = Config { shards, inline_instructions_max: 1000, round_trip_bytes: 16, ..config() };
    config.bugs.commits_ignore_field_expiry = has_bug;
    let mut world = World::cluster_with(nodes, config);
    world.run_for(Duration::from_secs(3));
    world.script_time = Duration::from_millis(100);
    world
}

/// Whether a script has written after a reader has missed the field that it had checked.
fn writes_late(world: &mut World, node: u32, check: &str, ttl_ms: u64) -> bool {
    let (script, other) = (world.connect(node), world.connect(1));
    let padding = format!("HSET a g {}", "x".repeat(2000));
    for command in ["DEL a b", &padding, &format!("HSETEX a PX {ttl_ms} FIELDS 1 f 1")] {
        world.call(other, command);
    }
    let source = format!("{LONG} if redis.call({check} then redis.call('INCR', 'b') end");
    world.send(script, &request(&["EVAL", &source, "2", "a", "b"]));
    // After this conflict, the script's locks keep the leader from removing the field.
    world.run_for(Duration::from_millis(10));
    world.call(other, &padding);
    world.run_for(Duration::from_millis(ttl_ms));
    world.call(other, "HEXISTS a f");
    let seen = world.call(other, "GET b");
    world.run_for(Duration::from_secs(1));
    assert_eq!(world.take(script), "$-1\r\n");
    world.call(other, "GET b") != seen
}

/// On five nodes, some lack the hash, and have its leader evaluate their commands.
#[test]
fn a_script_does_not_act_on_a_field_that_a_reader_has_missed() {
    for (nodes, shards) in [(1, 1), (1, 4), (3, 4), (5, 4)] {
        for has_bug in [false, true] {
            let mut world = cluster(nodes, shards, has_bug);
            for check in ["'HPEXPIRE', 'a', 9000, 'FIELDS', 1, 'f')[1] == 1", "'HLEN', 'a') == 2"] {
                for node in 1..=nodes as u32 {
                    let is_wrong = [150, 350].into_iter().any(|ms| writes_late(&mut world, node, check, ms));
                    assert_eq!(is_wrong, has_bug, "node {node} of {nodes}: {check}");
                }
            }
        }
    }
}

/// Readers wait for the second attempt. If its locks lapse, they see fields go, and it must not commit.
#[test]
fn a_script_renews_no_field_of_a_busy_hash_that_a_reader_has_missed() {
    let source = format!(
        "{LONG} local all = redis.call('HKEYS', 'a') redis.call('RENAME', 'a', 'b') \
         redis.call('HPERSIST', 'b', 'FIELDS', #all, unpack(all)) redis.call('RENAME', 'b', 'a') return #all"
    );
    for (nodes, shards, lapses) in [(1, 1, false), (3, 1, false), (5, 4, false), (3, 1, true)] {
        let mut world = cluster(nodes, shards, false);
        let (leader, node) = (world.leader_of("a"), world.leader_of("a") % nodes as u32 + 1);
        let (reader, script) = (world.connect(leader), world.connect(node));
        (1..200).for_each(|n| _ = world.call(reader, &format!("HSETEX a PX {} FIELDS 1 f{n} 1", n * 20)));
        world.send(script, &request(&["EVAL", &source, "2", "a", "b"]));
        let mut lengths = Vec::new();
        for step in 0..150 {
            world.member(node).paused = lapses && (14..110).contains(&step);
            world.send(reader, &request(&["HLEN", "a"]));
            world.run_for(Duration::from_millis(10));
            lengths.extend(world.take(reader).lines().map(|line| line[1..].parse::<u32>().unwrap()));
        }
        assert!(lengths.is_sorted_by(|a, b| a >= b) && lengths[149] > 100, "{nodes} nodes: {lengths:?}");
        assert_eq!(world.take(script), format!(":{}\r\n", lengths[149]));
        assert_eq!(lengths[149] < 160, lapses, "{lengths:?}");
    }
}

#[test]
fn a_script_finishes_while_other_fields_keep_expiring() {
    for call in ["'HINCRBY', 'a', 'n', 1", "'HLEN', 'a'"] {
        let mut world = cluster(3, 4, false);
        let client = world.connect(1);
        (1..100)
            .for_each(|nth| _ = world.call(client, &format!("HSETEX a PX {} FIELDS 1 f{nth} 1", nth * 20)));
        let own = "redis.call('HSETEX', 'a', 'PX', 1, 'FIELDS', 1, 'own', 1) redis.call('HGET', 'a', 'own')";
        let source = format!("{LONG} redis.call({call}) {own} return redis.call('INCR', 'b')");
        assert_eq!(world.call_args(client, &["EVAL", &source, "2", "a", "b"]), ":1\r\n");
        assert_eq!(world.member(1).script_runs, 2, "{call}");
    }
}
