//! The ways in which a simpler cache fails. Where one rule prevents it, the scenario also runs without that.

use super::{Cluster, SECOND, config, task};
use crate::common::{pipeline, receive_line};
use base::Duration;
use keyspace::cold::Bugs;
use node::Config;
use node::api::ValueTask;
use std::panic::{AssertUnwindSafe, catch_unwind};

const LOST: &str = "a value with a location is in an open file";

/// `wrong` is a part of the result with the bug, or of its panic.
#[track_caller]
fn check(
    mut config: Config,
    bug: fn(&mut Bugs),
    [right, wrong]: [&str; 2],
    scenario: fn(&mut Cluster) -> String,
) {
    assert_eq!(scenario(&mut Cluster::new(1, config.clone())), right);
    bug(&mut config.bugs.values);
    let result = catch_unwind(AssertUnwindSafe(|| scenario(&mut Cluster::new(1, config))));
    let result = result.unwrap_or_else(|panic| match panic.downcast::<String>() {
        Ok(text) => *text,
        Err(panic) => panic.downcast_ref::<&str>().unwrap().to_string(),
    });
    assert!(result != right && result.contains(wrong), "with the bug: {result}");
}

impl Cluster {
    /// Writes more keys than the chunks in flight have.
    pub(super) fn fill(&mut self) {
        self.each("SET k# value-of-#-that-fills-a-good-part-of-a-chunk");
    }

    pub(super) fn each(&mut self, command: &str) -> String {
        self.ask(&Vec::from_iter((100..400).map(|key| command.replace('#', &key.to_string()))).join("; "))
    }

    fn count_intact(&mut self) -> String {
        let values = self.each("GET k#");
        let values = values.split('$').skip(1).zip(100..);
        values.filter(|(value, key)| value.contains(&format!("value-of-{key}-"))).count().to_string()
    }

    /// Leaves a snapshot waiting for the values of its first chunks.
    fn begin_snapshot(&mut self) {
        self.hold();
        self.fill_log();
        self.world.until("a snapshot begins", |world| {
            let held = world.members[&base::NodeId(1)].held_operations.iter().flatten();
            held.map(task).any(|task| matches!(task, ValueTask::Chunk(..)))
        });
    }
}

#[test]
fn a_late_load_does_not_replace_a_newer_value() {
    check(
        config(1),
        |it| it.installs_stale_load = true,
        ["$3 new", "old"],
        |it| {
            it.ask("SET a old");
            it.hold();
            it.begin("GET a");
            let mut load = it.take_held(1);
            it.ask("FLUSHALL; SET a new");
            it.world.inject(1, load.remove(0));
            it.ask("GET a")
        },
    );
}

#[test]
fn a_late_spill_does_not_replace_a_newer_value() {
    check(
        config(1),
        |it| it.keeps_stale_spill = true,
        ["$3 new", "old"],
        |it| {
            it.hold();
            it.ask("SET a old");
            it.ask("SET a new");
            it.release();
            it.ask("GET a")
        },
    );
}

#[test]
fn a_value_whose_ttl_changes_during_a_snapshot_gets_its_place_there() {
    check(
        config(1),
        |it| it.skips_changed_ttl = true,
        ["300", LOST],
        |it| {
            it.fill();
            it.begin_snapshot();
            it.each("EXPIRE k# 1000");
            it.release();
            it.world.run_for(3 * SECOND);
            it.count_intact()
        },
    );
}

#[test]
fn a_place_in_an_abandoned_snapshot_does_not_count() {
    check(
        config(1),
        |it| it.counts_abandoned_place = true,
        ["300", LOST],
        |it| {
            it.fill();
            for round in 0..2 {
                it.world.exchange(it.client, &pipeline(&format!("SET bad unreadable{round}")));
                it.world.member(1).disk.corrupt_detached(b"unreadable");
                it.fill_log();
                it.world.run_for(3 * SECOND);
                assert!(it.cache(1).spill_bytes > 0);
            }
            it.count_intact()
        },
    );
}

#[test]
fn an_entry_gets_all_its_values_at_once_whatever_the_size_of_the_cache() {
    check(
        config(1),
        |it| it.skips_pins = true,
        ["+OK *2 :2 :2", ""],
        |it| {
            it.ask("MSET a x b y");
            it.hold();
            let writer = it.begin("MULTI; APPEND a x; APPEND b y; EXEC");
            for _ in 0..20 {
                it.release_round(1);
            }
            receive_line(&mut it.world, writer)
        },
    );
}

#[test]
fn a_split_at_any_moment_of_a_snapshot_leaves_both_halves_their_files() {
    for rounds in (0..60).step_by(3) {
        let mut it = Cluster::new(1, config(1));
        it.fill();
        it.begin_snapshot();
        it.take_held(1).into_iter().for_each(|result| it.world.inject(1, result));
        (0..rounds).for_each(|_| _ = it.world.round());
        assert_eq!(it.world.call(it.client, "SIHAI SPLIT 1"), ":3\r\n");
        assert_eq!(it.count_intact(), "300");
        it.world.run_for(3 * SECOND);
        it.restart(1);
        assert_eq!(it.count_intact(), "300");
    }
}

#[test]
fn a_read_keeps_its_file_when_a_snapshot_replaces_that() {
    let mut it = Cluster::new(1, config(1));
    it.ask("SET a old");
    it.snapshot();
    it.hold();
    let reader = it.begin("GET a");
    let read = it.take_held(1);
    it.ask("SET a new");
    it.fill_log();
    it.world.run_for(SECOND / 2);
    let disk = it.world.member(1).disk.handle();
    let holds_old = || {
        disk.names().iter().map(|name| disk.content(name).unwrap().len() as u64).sum::<u64>()
            < disk.used_bytes()
    };
    assert!(it.cache(1).spill_bytes == 0 && holds_old());
    it.deliver(1, read);
    assert_eq!(receive_line(&mut it.world, reader), "$3 old");
    assert!(!holds_old());
}

#[test]
fn uploaded_transactions_and_copies_in_scripts_load_their_values() {
    for shards in [1, 3] {
        let mut it = Cluster::new(3, Config { piece_bytes: 8, ..config(shards) });
        it.ask("MSET a alpha b beta");
        assert!(
            it.ask(&format!("MULTI; APPEND a x; APPEND b y; SET c {}; EXEC", "v".repeat(100)))
                .ends_with(":6 :5 +OK")
        );
        assert_eq!(it.ask("EVAL return·redis.call('COPY','a','{a}d') 0"), ":1");
        assert_eq!(it.ask("MGET {a}d b"), "*2 $6 alphax $5 betay");
        it.assert_converged();
    }
}

#[test]
fn no_reader_sees_half_of_a_commit_that_waits_for_a_load() {
    let mut it = Cluster::new(1, config(4));
    assert_ne!(it.world.shard_of("a").0, it.world.shard_of("b").0);
    it.ask("SET a x");
    it.hold();
    it.begin("MULTI; PEXPIREAT a 4000000000000; APPEND a y; RPUSH b y; EXEC");
    it.world.send(it.client, &pipeline("LLEN b"));
    it.world.run_for(Duration::from_millis(100));
    let first = it.world.take(it.client);
    let [second, both] = ["EXPIRETIME a", "MULTI; EXPIRETIME a; LLEN b; EXEC"].map(|text| it.begin(text));
    it.release();
    assert!(first != ":1\r\n" || receive_line(&mut it.world, second) == ":4000000000");
    let both = receive_line(&mut it.world, both);
    assert!(both.ends_with(":4000000000 :1") || both.ends_with(":-1 :0"), "{both}");
}

#[test]
fn replicas_with_and_without_a_cache_compare_equal() {
    let mut it = Cluster::new(3, config(1));
    it.world.member(2).config.value_cache = None;
    it.restart(2);
    it.ask(super::VALUES);
    it.fill();
    it.ask("MULTI; SET z 1; MEMORY USAGE h; MEMORY USAGE j; MEMORY USAGE long; EXEC; SIHAI VERIFY");
    it.assert_converged();
    let comparison = it.world.status(1).comparison.unwrap();
    assert!(comparison.keys == 312 && comparison.differences.is_empty(), "{comparison:?}");
}

#[test]
fn a_snapshot_loads_large_values_one_at_a_time() {
    let mut it = Cluster::new(1, config(1));
    it.ask(&Vec::from_iter((0..10).map(|key| format!("SETRANGE k{key} 6000 x"))).join("; "));
    it.begin_snapshot();
    it.world.run_for(SECOND / 2);
    assert_eq!(it.take_held(1).len(), 1);
}
