//! Several replicas had the same wrong time, and each sets its own back.

use super::cases::assert_rule_needed;
use super::generations::{assert_all, assert_no_state, replicas, share, wait};
use super::*;
use crate::Rewrite;
use crate::bugs::Bugs;

const DAY_MS: u64 = 86_400_000;

/// Writes, a read, and its reply.
const DATA: [(&[&str], &str, &str); 7] = [
    (&["SET k 10", "INCR k"], "GET k", "$2 11"),
    (&["INCRBY k 11"], "GET k", "$2 11"),
    (&["HSET k f 10", "HINCRBY k f 1"], "HGET k f", "$2 11"),
    (&["HSET k f 1", "HEXPIRE k 50 FIELDS 1 f"], "HTTL k FIELDS 1 f", "*1 :50"),
    (&["ZADD k 10 m", "ZINCRBY k 1 m"], "ZSCORE k m", "$2 11"),
    (&["SADD k m", "EXPIRE k 50"], "TTL k", ":50"),
    (&["SET k a", "BITFIELD k SET u8 0 98", "SETBIT k 7 1"], "GET k", "$1 c"),
];

/// Three replicas that have shared these writes two days ahead.
fn ahead(bugs: Bugs, writes: &[&str]) -> [Replica; 3] {
    let mut all = replicas(bugs);
    wait(&mut all, 2 * DAY_MS);
    share(&mut all, writes);
    all
}

fn rewind(replica: &mut Replica, to: UnixMillis) -> Option<Delta> {
    replica.materialized.now = to;
    replica.store.rewind(to, Rewrite::Copy, &mut replica.materialized);
    replica.store.take_delta()
}

fn rewind_all(all: &mut [Replica], to: UnixMillis) -> Vec<Delta> {
    all.iter_mut().filter_map(|replica| rewind(replica, to)).collect()
}

/// Converges by anti-entropy alone.
fn repair(all: &mut [Replica]) {
    for _ in 0..3 * all.len() {
        let (first, others) = all.split_first_mut().expect("there are several");
        others.iter().for_each(|other| _ = first.fetch(&Range::ALL, other));
        all.rotate_left(1);
    }
    assert_converged(all);
}

#[test]
fn data_and_ttls_stay_whole_also_for_a_new_replica() {
    for (writes, read, reply) in DATA {
        let mut all = Vec::from(ahead(Bugs::default(), writes));
        let deltas = rewind_all(&mut all, START.plus(DAY_MS));
        converge(&mut all, deltas);
        assert_all(&mut all, read, reply);
        rewind_all(&mut all, START);
        all.push(Replica::with_generations(4));
        all[0] = all[0].backup().restored(START);
        all[0].store.enable(Rule::FieldTtls);
        repair(&mut all);
        assert_all(&mut all, read, reply);
        // The kept stamps must not move a clock.
        let later = all[3].run_batch(&["SET other 1"]);
        converge(&mut all, [later].into());
        share(&mut all, &["DEL other", "EXPIRE k 1"]);
        let deltas = wait(&mut all, 60_000);
        converge(&mut all, deltas);
        assert_no_state(&mut all);
    }
}

#[test]
fn a_copy_undoes_no_concurrent_change() {
    fn case(bugs: Bugs) {
        let changes = [("DEL k", "EXISTS k", ":0"), ("SET k new", "GET k", "$3 new")];
        for ((writes, ..), (change, read, reply)) in DATA.iter().flat_map(|it| changes.map(|to| (it, to))) {
            for is_still_ahead in [false, true] {
                let mut all = ahead(bugs, writes);
                let mut deltas = rewind_all(&mut all[..if is_still_ahead { 2 } else { 3 }], START);
                deltas.push(all[2].run_batch(&[change]));
                if is_still_ahead {
                    rewind(&mut all[2], START);
                    repair(&mut all);
                } else {
                    converge(&mut all, deltas);
                }
                assert_all(&mut all, read, reply);
            }
        }
    }
    assert_rule_needed(case, |bugs| bugs.copies_outlive_originals = true);
}

#[test]
fn increments_count_once_on_both_sides_of_the_correction() {
    for first in ["SET k 10", "INCRBY k 10"] {
        let mut all = ahead(Bugs::default(), &[first, "INCR k"]);
        for replica in &mut all {
            replica.run_batch(&["INCR k"]);
            rewind(replica, START);
            replica.run_batch(&["INCR k"]);
        }
        repair(&mut all);
        assert_all(&mut all, "GET k", "$2 17");
    }
}
