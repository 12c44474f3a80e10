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
    (&["HSET k f 1", "HEXPIRE k 50 FIELDS 1 f"], "HPEXPIRETIME k FIELDS 1 f", "*1 :1700172850001"),
    (&["ZADD k 10 m", "ZINCRBY k 1 m"], "ZSCORE k m", "$2 11"),
    (&["SADD k m", "EXPIRE k 50"], "PEXPIRETIME k", ":1700172850001"),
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
    let before = core::mem::replace(&mut replica.materialized.now, to);
    replica.store.rewind((before, to), Rewrite::Copy, &mut replica.materialized);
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
fn data_and_deadlines_stay_whole_also_for_a_new_replica() {
    for (writes, read, reply) in DATA {
        let mut all = Vec::from(ahead(Bugs::default(), writes));
        let elements = all[0].store.stats().elements;
        let deltas = rewind_all(&mut all, START.plus(DAY_MS));
        converge(&mut all, deltas);
        assert_eq!(all[0].store.stats().elements, elements);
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

#[test]
fn a_ttl_from_after_the_correction_holds_for_later_copies() {
    for writes in [&["SET k v"][..], &["SET k v EX 9000"], &["SADD k m"], &["SADD k m", "EXPIRE k 9000"]] {
        for (delay_ms, reply) in [(1_000, ":299"), (400_000, ":-2")] {
            let mut all = ahead(Bugs::default(), writes);
            rewind(&mut all[0], START);
            all[0].run_batch(&["EXPIRE k 300"]);
            all[0].wait(delay_ms - 1);
            rewind_all(&mut all[1..], START.plus(delay_ms));
            repair(&mut all);
            assert_all(&mut all, "TTL k", reply);
        }
    }
}

#[test]
fn expired_data_stays_gone_although_a_stopped_replica_copies_it() {
    let writes = ["SET a v EX 10", "SADD b m", "EXPIRE b 10", "HSET c f 1 g 1", "HEXPIRE c 10 FIELDS 1 f"];
    let mut all = ahead(Bugs::default(), &writes);
    wait(&mut all[..2], 20_000);
    let deltas = rewind_all(&mut all, START);
    converge(&mut all, deltas);
    assert_all(&mut all, "EXISTS a b", ":0");
    assert_all(&mut all, "HKEYS c", "*1 $1 g");
}

#[test]
fn a_later_copy_of_a_block_hides_no_compacted_change() {
    let mut all = ahead(Bugs::default(), &["SETBIT k 0 1", "SETBIT k 1 1", "SETBIT k 2 1"]);
    let deltas = all[0].collect(None);
    converge(&mut all, deltas);
    rewind(&mut all[0], START);
    all[0].run_batch(&["SETBIT k 0 0", "SETBIT k 1 0"]);
    let stable = Stable { seen: all[0].store.context().clone(), time: START, absent_since: None };
    rewind_all(&mut all[1..], START.plus(100));
    repair(&mut all);
    let Replica { store, materialized } = &mut all[0];
    store.collect(&stable, &store.find_garbage(&stable, START, &|_| true, 10), materialized);
    let deltas = Vec::from_iter(store.take_delta());
    converge(&mut all, deltas);
    assert_all(&mut all, "BITCOUNT k", ":1");
}

/// Deltas are lost, repeated and reordered, while each replica sets its time back at a moment of its own.
#[test]
fn counters_and_sets_are_exact_in_random_schedules() {
    for seed in 0..300 {
        let (mut all, mut rng) = (ahead(Bugs::default(), &["SET n 0", "SADD s kept"]), base::Rng::new(seed));
        let (mut deltas, mut count, mut members) = (Vec::<Delta>::new(), 0, 1);
        let mut removed = alloc::collections::BTreeSet::new();
        for _ in 0..80 {
            all.swap(0, rng.below(3) as usize);
            let [replica, other, _] = &mut all;
            match rng.below(12) {
                0 => deltas.extend(rewind(replica, START)),
                1 => count += u64::from(replica.call("INCR n").starts_with(':')),
                2 => members += u64::from(replica.call(&format!("SADD s {members}")) == ":1"),
                3 | 4 => {
                    let member = rng.below(members);
                    removed.extend((replica.call(&format!("SREM s {member}")) == ":1").then_some(member));
                }
                5 if other.materialized.now <= replica.materialized.now => {
                    deltas.extend(replica.fetch(&Range::ALL, other))
                }
                // One from the future is rejected.
                _ if !deltas.is_empty() => {
                    _ = replica.try_merge(&deltas[rng.below(deltas.len() as u64) as usize])
                }
                _ => {}
            }
            deltas.extend(replica.store.take_delta());
        }
        rewind_all(&mut all, START);
        repair(&mut all);
        assert_all(&mut all, "SCARD s", &format!(":{}", members - removed.len() as u64));
        assert_eq!(all[0].call("INCR n"), format!(":{}", count + 1), "seed {seed}");
    }
}

#[test]
fn a_write_from_after_a_deadline_survives_the_correction() {
    for (first, late, read, reply) in
        [("SADD k m", "SADD k late", "SMEMBERS k", "*1 $4 late"), ("INCRBY k 5", "INCR k", "GET k", "$1 1")]
    {
        let mut all = ahead(Bugs::default(), &[first]);
        all[0].run_batch(&["EXPIRE k 10"]);
        // The second replica's clock is further on, and it doesn't know of the deadline.
        all[1].wait(11_000);
        let late = all[1].run_batch(&[late]);
        all[0].try_merge(&late).expect("the skew is small");
        all[0].materialized.now = all[1].materialized.now;
        rewind_all(&mut all, START);
        repair(&mut all);
        assert_all(&mut all, read, reply);
    }
}

#[test]
fn copied_bits_from_the_future_are_postponed() {
    let mut all = replicas::<2>(Bugs::default());
    share(&mut all, &["SET k a"]);
    all[0].wait(2 * DAY_MS);
    all[0].run_batch(&["SETBIT k 6 1"]);
    let still_ahead = rewind(&mut all[0], START.plus(DAY_MS)).expect("the change is copied");
    assert!(matches!(all[1].try_merge(&still_ahead), Err(crate::MergeError::ClockAhead(_))));
}
