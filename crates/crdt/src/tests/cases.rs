//! Counterexamples to simpler merge rules. Most cases also run with their rule disabled, and must fail then.

use super::*;
use crate::bugs::Bugs;
use std::panic::{AssertUnwindSafe, catch_unwind};

/// Asserts that a case passes with all rules, and fails with the bug that `without` enables.
pub(super) fn assert_rule_needed(case: fn(Bugs), without: fn(&mut Bugs)) {
    case(Bugs::default());
    let mut bugs = Bugs::default();
    without(&mut bugs);
    let outcome = catch_unwind(AssertUnwindSafe(|| case(bugs)));
    assert!(outcome.is_err(), "the case passes even without the rule");
}

pub(super) fn replicas<const N: usize>(bugs: Bugs) -> [Replica; N] {
    core::array::from_fn(|index| {
        let mut replica = Replica::new(index as u32 + 1);
        replica.store.bugs = bugs;
        replica
    })
}

#[test]
fn context_keeps_gaps() {
    fn case(bugs: Bugs) {
        let [mut a, mut b, mut c] = replicas(bugs);
        let (first, second) = (a.run_batch(&["SADD s x"]), a.run_batch(&["SADD s y"]));
        b.merge_all(&[&second]);
        assert_eq!(b.store.context().missing(a.store.context()), [first.dots]);
        // Elements that b hasn't seen aren't deleted.
        c.merge_all(&[&first]);
        c.fetch(&Range::ALL, &b);
        assert_eq!(c.call("SCARD s"), ":2");
        b.merge_all(&[&first]);
        c.merge_all(&[&first, &second]);
        assert_converged(&mut [a, b, c]);
    }
    assert_rule_needed(case, |bugs| bugs.context_ignores_gaps = true);
}

#[test]
fn a_large_set_is_removed_whole_and_keeps_a_concurrent_member() {
    let [mut a, mut b] = replicas(Bugs::default());
    let members = String::from_iter((0..5_000).map(|number| format!(" {number}")));
    let added = a.run_batch(&[&format!("SADD s{members}")]);
    b.merge_all(&[&added]);
    let (removed, concurrent) = (a.run_batch(&["DEL s"]), b.run_batch(&["SADD s new"]));
    a.merge_all(&[&concurrent]);
    b.merge_all(&[&removed]);
    assert_eq!([a.call("SCARD s"), b.call("SCARD s")], [":1", ":1"]);
    assert_converged(&mut [a, b]);
}

#[test]
fn range_context_applies_only_to_its_range() {
    fn case(bugs: Bugs) {
        let [mut a, mut b, mut c] = replicas(bugs);
        for key in 0..40 {
            let delta = a.run_batch(&[&format!("SET k{key} 1")]);
            c.merge_all(&[&delta]);
        }
        let ranges = a.split(&Range::ALL, 10);
        assert_eq!(ranges.len(), 10);
        b.fetch(&ranges[3], &a);
        // c merges b's state, whose context must still be small.
        c.fetch(&Range::ALL, &b);
        assert_eq!(c.visible().len(), 40);
        for range in &ranges {
            assert_ne!(b.store.context(), a.store.context());
            b.fetch(range, &a);
        }
        assert_converged(&mut [a, b, c]);
    }
    assert_rule_needed(case, |bugs| bugs.range_context_is_global = true);
}

#[test]
fn late_add_stays_deleted() {
    fn case(bugs: Bugs) {
        let [mut a, mut b, mut c] = replicas(bugs);
        let added = a.run_batch(&["SADD s x"]);
        b.merge_all(&[&added]);
        let deleted = b.run_batch(&["DEL s"]);
        a.merge_all(&[&deleted]);
        c.merge_all(&[&deleted, &added]);
        assert_eq!(c.call("EXISTS s"), ":0");
        assert_converged(&mut [a, b, c]);
    }
    assert_rule_needed(case, |bugs| bugs.early_removals_are_forgotten = true);
}

/// The deleting delta is no longer available, and a partitioned replica still has the element.
#[test]
fn stale_replica_does_not_resurrect_elements() {
    fn case(bugs: Bugs) {
        let [mut a, mut b, mut c] = replicas(bugs);
        let added = a.run_batch(&["SADD s x"]);
        b.merge_all(&[&added]);
        c.merge_all(&[&added]);
        let deleted = b.run_batch(&["SREM s x"]);
        a.merge_all(&[&deleted]);
        a.fetch(&Range::ALL, &c);
        assert_eq!(a.call("EXISTS s"), ":0");
        c.fetch(&Range::ALL, &a);
        assert_converged(&mut [a, b, c]);
    }
    assert_rule_needed(case, |bugs| bugs.removals_leave_context = true);
}

/// The missing write had itself overwritten an older value.
#[test]
fn missing_batch_is_detected_after_its_elements_are_deleted() {
    fn case(bugs: Bugs) {
        let [mut a, mut b, mut c] = replicas(bugs);
        let old = a.run_batch(&["SET k old"]);
        let new = a.run_batch(&["SET k new"]);
        b.merge_all(&[&old, &new]);
        let deleted = b.run_batch(&["DEL k"]);
        a.merge_all(&[&deleted]);
        c.merge_all(&[&old, &deleted]);
        assert_eq!(c.store.context().missing(a.store.context()).len(), 1, "c knows that it misses something");
        c.merge_all(&[&new]);
        assert_eq!(c.call("GET k"), "$-1");
        assert_converged(&mut [a, b, c]);
    }
    assert_rule_needed(case, |bugs| bugs.batches_have_no_dot = true);
}

#[test]
fn each_element_has_its_own_dot() {
    let [mut a, mut b, mut c] = replicas(Bugs::default());
    let added = a.run_batch(&["SADD s x y z"]);
    b.merge_all(&[&added]);
    let removed = b.run_batch(&["SREM s x"]);
    a.merge_all(&[&removed]);
    c.merge_all(&[&removed, &added]);
    assert_eq!(c.call("SCARD s"), ":2");
    assert_converged(&mut [a, b, c]);
}

/// `everysec` can lose writes that other replicas already have, and a backup is older still.
#[test]
fn restored_node_does_not_reuse_dots() {
    fn case(has_new_origin: bool) {
        let [mut a, mut b] = replicas(Bugs::default());
        let durable = a.run_batch(&["SET k 1"]);
        let backup = a.backup();
        let lost = a.run_batch(&["SET lost 2"]);
        b.merge_all(&[&durable, &lost]);
        a = backup.restored(START);
        a.store.start(Origin { node: NodeId(1), incarnation: if has_new_origin { 99 } else { 1 } });
        a.call("SET k 1");
        let new = a.run_batch(&["SET k 3"]);
        b.merge_all(&[&new]);
        a.merge_all(&[&lost]);
        assert_eq!(b.call("GET k"), "$1 3");
        assert_converged(&mut [a, b]);
    }
    case(true);
    assert!(
        catch_unwind(|| case(false)).is_err(),
        "with the old origin the new changes are taken for the lost ones"
    );
}

#[test]
fn losing_sibling_stays_until_an_observed_remove() {
    for (write, delete, read, expected) in [
        ("SET k a", "DEL k", "GET k", "$1 a"),
        ("HSET k f a", "HDEL k f", "HGET k f", "$1 a"),
        ("ZADD k 5 m", "ZREM k m", "ZSCORE k m", "$1 5"),
    ] {
        let case = |bugs: Bugs| {
            let [mut x, mut y, mut z, mut other] = replicas(bugs);
            let old = x.run_batch(&[write]);
            y.step();
            let newer = y.run_batch(&[&write.replace(" a", " b").replace(" 5", " 6")]);
            z.merge_all(&[&newer]);
            let deleted = z.run_batch(&[delete]);
            // (X ⊔ Y) ⊔ Z and X ⊔ (Y ⊔ Z).
            x.merge_all(&[&newer, &deleted]);
            other.merge_all(&[&newer, &deleted, &old]);
            assert_eq!(other.call(read), expected);
            assert_converged(&mut [x, other]);
        };
        case(Bugs::default());
        let without = Bugs { losers_are_dropped: true, ..Bugs::default() };
        assert!(catch_unwind(AssertUnwindSafe(|| case(without))).is_err(), "{write}");
    }
}

#[test]
fn counter_reset_removes_only_observed_increments() {
    fn case(bugs: Bugs) {
        for (count, delete, read, expected) in [
            ("INCR k", "DEL k", "GET k", "$1 1"),
            ("INCR k", "SET k 10", "GET k", "$2 10"),
            ("INCRBYFLOAT k 0.5", "DEL k", "GET k", "$3 0.5"),
            ("HINCRBY k f 1", "DEL k", "HGET k f", "$1 1"),
            ("HINCRBY k f 1", "HDEL k f", "HGET k f", "$1 1"),
            ("ZINCRBY k 1 m", "ZREM k m", "ZSCORE k m", "$1 1"),
        ] {
            let [mut a, mut b, mut c] = replicas(bugs);
            let seen = a.run_batch(&[count, count, count]);
            b.merge_all(&[&seen]);
            let (deleted, unseen) = (b.run_batch(&[delete]), a.run_batch(&[count]));
            let folded = a.merge_all(&[&deleted]);
            b.merge_all(&[&unseen]);
            c.merge_all(&[&unseen, &deleted, &seen]);
            for replica in [&mut a, &mut b, &mut c] {
                assert_eq!(replica.call(read), expected, "{count} {delete}");
            }
            converge(&mut [a, b, c], folded);
        }
    }
    assert_rule_needed(case, |bugs| bugs.no_baselines = true);
}

#[test]
fn baselines_are_folded_by_their_owners() {
    let [mut a, mut b, mut c] = replicas(Bugs::default());
    let counted = [a.run_batch(&["INCR k", "HINCRBY h f 2"]), b.run_batch(&["INCR k", "ZINCRBY z 1 m"])];
    c.merge_all(&[&counted[0], &counted[1]]);
    let deleted = c.run_batch(&["DEL k h z"]);
    assert_ne!(c.store.stats().elements, 0, "floors stay for a and b");
    let mut all = [a, b, c];
    converge(&mut all, Vec::from(counted).into_iter().chain([deleted]).collect());
    assert!(all.iter().all(|replica| replica.store.stats().elements == 0));
}

/// Without inheritance, every restart would leave a permanent baseline for each counter that the node had
/// incremented and that is deleted later.
#[test]
fn baselines_of_ended_origins_are_folded_by_their_successor() {
    let [mut a, b] = replicas(Bugs::default());
    let first = a.store.origin();
    let counted = a.run_batch(&["INCR k", "INCR l", "HINCRBY h f 1", "ZINCRBY z 1 m"]);
    a.store.start(Origin { incarnation: 100, ..first });
    let deleted = a.run_batch(&["DEL k h"]);
    let mut all = [a, b];
    converge(&mut all, std::vec![counted, deleted]);
    assert_eq!(all[1].store.stats().elements, 4, "two counters and two floors");
    let Replica { store, materialized } = &mut all[0];
    store.inherit(&[first]);
    assert!(store.has_baselines(&Range::ALL));
    store.fold_baselines(&Range::ALL, materialized);
    let folded = store.take_delta().expect("the floors are gone");
    assert!(!store.has_baselines(&Range::ALL));
    // From now on deletions leave nothing, on whichever replica they are made.
    let deleted = std::vec![folded, all[0].run_batch(&["DEL l"]), all[1].run_batch(&["DEL z"])];
    converge(&mut all, deleted);
    assert_eq!(all[0].store.stats().elements, 0);
}

#[test]
fn increment_applies_to_its_base_value() {
    fn case(bugs: Bugs) {
        let [mut a, mut b, mut c] = replicas(bugs);
        let first = a.run_batch(&["SET k 10"]);
        b.merge_all(&[&first]);
        c.merge_all(&[&first]);
        let added = [a.run_batch(&["INCRBY k 5"]), b.run_batch(&["INCRBY k 1", "INCRBY k 1"])];
        let set = c.run_batch(&["SET k 100"]);
        let mut all = [a, b, c];
        converge(&mut all[..2], added.to_vec());
        assert!(all.iter_mut().take(2).all(|replica| replica.call("GET k") == "$2 17"));
        converge(&mut all, added.into_iter().chain([set]).collect());
        assert!(all.iter_mut().all(|replica| replica.call("GET k") == "$3 100"));
        let added = all.each_mut().map(|replica| replica.run_batch(&["INCR k"]));
        converge(&mut all, added.to_vec());
        assert!(all.iter_mut().all(|replica| replica.call("GET k") == "$3 103"));
    }
    assert_rule_needed(case, |bugs| bugs.increments_ignore_base = true);
}

#[test]
fn concurrent_overflow_is_readable_but_rejects_incr() {
    let [mut a, mut b] = replicas(Bugs::default());
    let deltas =
        [a.run_batch(&["INCRBY k 9223372036854775807"]), b.run_batch(&["INCRBY k 9223372036854775807"])];
    assert_eq!(a.call("INCR k"), "-ERR increment or decrement would overflow");
    let mut all = [a, b];
    converge(&mut all, deltas.to_vec());
    for replica in &mut all {
        assert_eq!(replica.call("GET k"), "$20 18446744073709551614");
        assert_eq!(replica.call("INCR k"), "-ERR value is not an integer or out of range");
    }
    let reset = all[0].run_batch(&["SET k 1"]);
    converge(&mut all, std::vec![reset]);
    assert_eq!(all[1].call("INCR k"), ":2");
}

#[test]
fn persist_wins_over_concurrent_expiry() {
    fn case(bugs: Bugs) {
        for persist in ["PERSIST h", "EXPIRE h 100"] {
            let [mut a, mut b] = replicas(bugs);
            let written = a.run_batch(&["HSET h f 1 g 2", "PEXPIRE h 50"]);
            b.merge_all(&[&written]);
            assert_eq!(b.call(persist), ":1");
            let persisted = b.store.take_delta();
            a.materialized.now = a.materialized.now.plus(50);
            assert_eq!(a.call("EXISTS h"), ":0");
            let expired = a.expire();
            b.merge_all(&[&expired]);
            persisted.iter().for_each(|persisted| _ = a.merge_all(&[persisted]));
            b.materialized.now = a.materialized.now;
            assert_eq!(b.call("HLEN h"), ":2");
            assert_converged(&mut [a, b]);
        }
    }
    assert_rule_needed(case, |bugs| bugs.ttl_changes_keep_dots = true);
}

/// The value that b writes concurrently has no TTL.
#[test]
fn old_field_ttl_does_not_expire_a_concurrent_write() {
    for write in ["HSET h f new", "HPERSIST h FIELDS 1 f"] {
        let [mut a, mut b] = replicas(Bugs::default());
        let written = a.run_batch(&["HSET h f old g 1", "HPEXPIRE h 5000 FIELDS 1 f"]);
        b.merge_all(&[&written]);
        let shorter = a.run_batch(&["HPEXPIRE h 50 FIELDS 1 f"]);
        b.step();
        let concurrent = b.run_batch(&[write]);
        let mut all = [a, b];
        converge(&mut all, std::vec![shorter, concurrent]);
        for replica in &mut all {
            replica.materialized.now = replica.materialized.now.plus(60);
            assert_eq!(replica.expired(), []);
            assert_eq!(
                (replica.call("HLEN h"), replica.call("HTTL h FIELDS 1 f")),
                (":2".into(), "*1 :-1".into()),
                "{write}"
            );
        }
    }
}

/// A TTL change rewrites a counter while another replica deletes it. The owner receives only the deletion and
/// folds the baseline, so only the rewritten element is left.
#[test]
fn counter_with_concurrent_ttl_change_can_be_deleted() {
    for (count, set_ttl, delete, read) in [
        ("INCR k", "EXPIRE k 100", "DEL k", "EXISTS k"),
        ("HINCRBY k f 1", "HPEXPIRE k 50 FIELDS 1 f", "HDEL k f", "EXISTS k"),
        ("ZINCRBY k 1 m", "EXPIRE k 100", "ZREM k m", "EXISTS k"),
    ] {
        let [mut a, mut b, mut c, mut d] = replicas(Bugs::default());
        let counted = b.run_batch(&[count]);
        a.merge_all(&[&counted]);
        c.merge_all(&[&counted]);
        let (ttl_changed, deleted) = (a.run_batch(&[set_ttl]), c.run_batch(&[delete]));
        let folded = b.merge_all(&[&deleted]);
        d.merge_all(&[&counted, &ttl_changed, &deleted]);
        assert_eq!(d.call(read), ":0", "{count}");
        // A deleted counter must have no deadline, or the expiry scan would find it over and over.
        d.materialized.now = d.materialized.now.plus(60);
        assert_eq!(d.expired(), [], "{count}");
        let again = d.run_batch(&["DEL k"]);
        let mut all = [a, b, c, d];
        let deltas: Vec<Delta> = folded.into_iter().chain([counted, ttl_changed, deleted, again]).collect();
        converge(&mut all, deltas);
        assert!(all.iter_mut().all(|replica| replica.call(read) == ":0"), "{count}");
    }
}

#[test]
fn longest_concurrent_ttl_wins_and_a_later_one_overrides() {
    let [mut a, mut b] = replicas(Bugs::default());
    let written = a.run_batch(&["SET k 1 EX 1000"]);
    b.merge_all(&[&written]);
    let deltas = std::vec![a.run_batch(&["EXPIRE k 100"]), b.run_batch(&["EXPIRE k 200"])];
    let mut all = [a, b];
    converge(&mut all, deltas);
    assert_eq!(all[0].call("TTL k"), ":200");
    let shorter = all[0].run_batch(&["EXPIRE k 10"]);
    converge(&mut all, std::vec![shorter]);
    assert_eq!(all[1].call("TTL k"), ":10");
    let deltas = std::vec![all[0].run_batch(&["EXPIRE k 500"]), all[1].run_batch(&["PERSIST k"])];
    converge(&mut all, deltas);
    assert_eq!(all[0].call("TTL k"), ":-1");
}

/// The parts that remain after the removal carry no TTL of their own. The remover must not keep the old TTL
/// while other replicas have none, or the key would expire on only one of them.
#[test]
fn removal_keeps_the_key_ttl() {
    for (add, more, remove) in [
        ("SADD k x", "SADD k y", "SREM k x"),
        ("HSET k x 1", "HSET k y 1", "HDEL k x"),
        ("ZADD k 1 x", "ZADD k 1 y", "ZREM k x"),
    ] {
        let [mut a, mut b] = replicas(Bugs::default());
        let first = a.run_batch(&[add]);
        b.merge_all(&[&first]);
        let deltas = std::vec![a.run_batch(&["EXPIRE k 100"]), b.run_batch(&[more])];
        let mut all = [a, b];
        converge(&mut all, deltas);
        let removed = all[0].run_batch(&[remove]);
        converge(&mut all, std::vec![removed]);
        assert!(all.iter_mut().all(|replica| replica.call("TTL k") == ":100"), "{remove}");
    }
}

/// A write to a persisted key must carry `FOREVER`, or the shorter TTL of another part would win.
#[test]
fn persist_survives_later_writes() {
    for (write, set_ttl, persist, concurrent, again) in [
        ("HSET k f 1", "EXPIRE k 100", "PERSIST k", "HSET k g 2", "HSET k f 9"),
        ("HINCRBY k f 1", "EXPIRE k 100", "PERSIST k", "HINCRBY k g 2", "HINCRBY k f 9"),
        ("SADD k f", "EXPIRE k 100", "PERSIST k", "SADD k g", "SADD k f"),
        ("INCR k", "EXPIRE k 100", "PERSIST k", "INCR k", "INCR k"),
    ] {
        let [mut a, mut b] = replicas(Bugs::default());
        let first = a.run_batch(&[write, set_ttl]);
        b.merge_all(&[&first]);
        let deltas = std::vec![b.run_batch(&[persist]), a.run_batch(&[concurrent])];
        let mut all = [a, b];
        converge(&mut all, deltas);
        assert_eq!(all[0].call("TTL k"), ":-1", "{write}");
        let written = all[0].run_batch(&[again]);
        converge(&mut all, std::vec![written]);
        assert!(all.iter_mut().all(|replica| replica.call("TTL k") == ":-1"), "{again}");
    }
}

/// Two nodes repeatedly refresh a session's TTL at the same time. That must not double the elements each
/// time.
#[test]
fn concurrent_ttl_changes_do_not_multiply_elements() {
    for write in ["SET k v", "HSET k f v", "INCR k", "SADD k m", "ZADD k 1 m"] {
        let [mut a, mut b] = replicas(Bugs::default());
        let written = a.run_batch(&[write]);
        b.merge_all(&[&written]);
        let mut all = [a, b];
        for _ in 0..10 {
            let deltas = all.iter_mut().map(|replica| replica.run_batch(&["EXPIRE k 100"])).collect();
            converge(&mut all, deltas);
        }
        assert!(all[0].store.stats().elements <= 4, "{write}: {:?}", all[0].store.stats());
    }
}

/// One member can reappear, because the other removal rewrites it to keep the key's TTL.
#[test]
fn concurrent_removals_resurrect_at_most_one_member() {
    let [mut a, mut b] = replicas(Bugs::default());
    let first = a.run_batch(&["SADD k x"]);
    b.merge_all(&[&first]);
    let deltas = std::vec![a.run_batch(&["EXPIRE k 100"]), b.run_batch(&["SADD k p q r s"])];
    let mut all = [a, b];
    converge(&mut all, deltas);
    let deltas = std::vec![all[0].run_batch(&["SREM k x"]), all[1].run_batch(&["SREM k p q r s"])];
    converge(&mut all, deltas);
    assert!([":0", ":1"].contains(&&*all[0].call("SCARD k")), "{}", all[0].call("SCARD k"));
}

/// The expired value of a field doesn't count towards the next increment.
#[test]
fn increment_of_expired_field_starts_from_zero() {
    let [mut a, mut b] = replicas(Bugs::default());
    let written = a.run_batch(&["HSET h f 5 g 1", "HPEXPIRE h 50 FIELDS 1 f"]);
    b.merge_all(&[&written]);
    a.materialized.now = a.materialized.now.plus(60);
    b.materialized.now = a.materialized.now;
    let added = a.run_batch(&["HINCRBY h f 1"]);
    assert_eq!(a.expired(), []);
    b.merge_all(&[&added]);
    assert_eq!((a.call("HGET h f"), b.call("HGET h f")), ("$1 1".into(), "$1 1".into()));
}

/// The baseline of a deleted counter doesn't make a later value a counter.
#[test]
fn overwritten_counter_can_be_renamed() {
    let [mut a, mut b] = replicas(Bugs::default());
    let counted = b.run_batch(&["INCR k"]);
    a.merge_all(&[&counted]);
    assert!(a.store.has_counter(DATABASE, b"k", &a.materialized));
    a.run_batch(&["DEL k", "SET k v"]);
    assert!(!a.store.has_counter(DATABASE, b"k", &a.materialized));
}

#[test]
fn concurrently_added_member_expires_with_its_key() {
    let [mut a, mut b] = replicas(Bugs::default());
    let written = a.run_batch(&["SADD s x", "PEXPIRE s 50"]);
    b.merge_all(&[&written]);
    let added = b.run_batch(&["SADD s y"]);
    a.materialized.now = a.materialized.now.plus(60);
    let expired = a.expire();
    b.merge_all(&[&expired]);
    a.merge_all(&[&added]);
    b.materialized.now = a.materialized.now;
    assert_eq!((a.call("EXISTS s"), b.call("EXISTS s")), (":0".into(), ":0".into()));
    assert_converged(&mut [a, b]);
}

#[test]
fn deltas_for_a_dropped_database_are_ignored() {
    let [mut a, mut b] = replicas(Bugs::default());
    let late = a.run_batch(&["SET k 1"]);
    b.store.drop_database(DATABASE);
    b.merge_all(&[&late]);
    assert_eq!(b.store.stats().elements, 0);
    assert_eq!(b.store.context(), a.store.context());
    b.fetch(&Range::ALL, &a);
    assert_eq!(b.store.stats().elements, 0);
}

#[test]
fn delta_applies_atomically() {
    let [mut a, mut b] = replicas(Bugs::default());
    let delta = a.run_batch(&["SET from 0", "SET to 10", "INCR from", "SADD log x"]);
    for end in 0..delta.bytes.len() {
        let truncated = Delta { bytes: delta.bytes.slice(..end), ..delta.clone() };
        if b.try_merge(&truncated).is_ok() {
            // The cut is at an item boundary. That can't happen in transit, because a delta is sent as one
            // unit.
            b = Replica::new(2);
        }
        assert_eq!(b.store.stats().elements, 0, "{end}");
    }
    assert_eq!(b.try_merge(&delta), Ok(MergeOutcome::Applied));
    assert_eq!(b.try_merge(&delta), Ok(MergeOutcome::Duplicate));
    assert_converged(&mut [a, b]);
}

#[test]
fn type_conflict_keeps_both_and_exposes_one() {
    let [mut a, mut b, mut c] = replicas(Bugs::default());
    let (set, string) = (a.run_batch(&["SADD k x"]), b.run_batch(&["SET k v"]));
    c.merge_all(&[&string]);
    let deleted = c.run_batch(&["DEL k"]);
    let mut all = [a, b, c];
    converge(&mut all[..2], std::vec![set.clone(), string]);
    assert_eq!(all[0].call("TYPE k"), "+string");
    converge(&mut all, std::vec![set, deleted]);
    assert_eq!(all[0].call("SMEMBERS k"), "*1 $1 x", "nobody has deleted it who had seen it");
}

#[test]
fn has_counter_detects_counters() {
    let [mut a, mut b] = replicas(Bugs::default());
    let counted = a.run_batch(&["INCR k", "SET plain 1", "HSET h f 1", "HINCRBY h g 1"]);
    b.merge_all(&[&counted]);
    assert!(
        b.store.has_counter(DATABASE, b"k", &b.materialized)
            && b.store.has_counter(DATABASE, b"h", &b.materialized)
    );
    assert!(
        !b.store.has_counter(DATABASE, b"plain", &b.materialized)
            && !b.store.has_counter(DATABASE, b"none", &b.materialized)
    );
    // Even if both replicas rename it, nothing is counted twice.
    let deltas = std::vec![a.run_batch(&["RENAME k to"]), b.run_batch(&["RENAME k to"])];
    let mut all = [a, b];
    converge(&mut all, deltas);
    assert_eq!(all[0].call("GET to"), "$1 1");
}

#[test]
fn flush_deletes_only_observed_elements() {
    let [mut a, mut b, mut c] = replicas(Bugs::default());
    let old = a.run_batch(&["SET k 1", "INCR n", "SADD s x"]);
    b.merge_all(&[&old]);
    let elsewhere = b.call_in(OTHER, "SET other 1");
    assert_eq!(elsewhere, "+OK");
    let elsewhere = b.store.take_delta().expect("something has changed");
    let unseen = a.run_batch(&["INCR n", "SADD s y"]);
    b.clear();
    let cleared = b.store.take_delta().expect("something has changed");
    // c receives the flush before the writes that it deletes, and must still report them as missing.
    c.merge_all(&[&cleared]);
    assert_ne!(c.store.context().missing(b.store.context()), []);
    c.merge_all(&[&old, &elsewhere]);
    assert_eq!(c.store.context(), b.store.context());
    assert_eq!(c.visible().len(), 1);
    let mut all = [a, b, c];
    converge(&mut all, std::vec![old, elsewhere, unseen, cleared]);
    assert_eq!((all[0].call("GET n"), all[0].call("SMEMBERS s")), ("$1 1".into(), "*1 $1 y".into()));
    assert!(all[0].store.pending_flushes.is_empty());
}

#[test]
fn concurrent_hyperloglogs_are_merged() {
    let [mut a, mut b] = replicas(Bugs::default());
    let deltas = std::vec![a.run_batch(&["PFADD k a b c"]), b.run_batch(&["PFADD k c d"])];
    let mut all = [a, b];
    converge(&mut all, deltas);
    assert_eq!(all[0].call("PFCOUNT k"), ":4");
    let more = all[1].run_batch(&["PFADD k e"]);
    converge(&mut all, std::vec![more]);
    assert_eq!(all[0].call("PFCOUNT k"), ":5");
    assert_eq!(all[0].store.stats().elements, 1);
}

#[test]
fn future_stamps_are_rejected_without_effect() {
    let [mut a, mut b] = replicas(Bugs::default());
    a.materialized.now = a.materialized.now.plus(10 * 365 * 86_400_000);
    let ahead = a.run_batch(&["SET k 1"]);
    assert!(matches!(b.try_merge(&ahead), Err(MergeError::ClockAhead(ms)) if ms > 300_000_000_000));
    let (_, bytes) = a.extract(&Range::ALL, usize::MAX);
    let merged = b.store.merge_range(&Range::ALL, &bytes, b.materialized.now, &mut b.materialized);
    assert!(matches!(merged, Err(MergeError::ClockAhead(_))));
    assert_eq!((b.store.stats().elements, b.store.context().is_empty()), (0, true));
    let slightly = Replica::new(3).run_batch(&["SET k 2"]);
    assert_eq!(b.try_merge(&slightly), Ok(MergeOutcome::Applied));
}

/// A node starts alone with a wrong clock, and contacts the others later.
#[test]
fn rewind_restamps_future_writes() {
    let [mut a, mut b] = replicas(Bugs::default());
    let before = a.run_batch(&["SET old 1 EX 100", "SADD s x"]);
    b.merge_all(&[&before]);
    let right = a.materialized.now;
    a.materialized.now = a.materialized.now.plus(10 * 365 * 86_400_000);
    assert_eq!(a.call("EXISTS old"), ":0", "it seems to have expired");
    let ahead = a.run_batch(&["SET k 1", "SET k 2 EX 50", "INCR k", "HSET h f 1", "INCR n", "SADD s y"]);
    assert!(matches!(b.try_merge(&ahead), Err(MergeError::ClockAhead(_))));
    assert!(b.store.check_delta(&ahead.bytes, b.materialized.now).is_err());
    a.materialized.now = right;
    a.store.rewind((right, right), crate::Rewrite::Restamp, &mut a.materialized);
    let again = a.store.take_delta().expect("something was written again");
    assert_eq!(
        (a.call("GET old"), a.call("GET k"), a.call("TTL k")),
        ("$1 1".into(), "$1 3".into(), ":50".into())
    );
    b.merge_all(&[&again]);
    // The rest of the first delta arrives by anti-entropy.
    b.fetch(&Range::ALL, &a);
    assert_eq!(b.call("GET n"), "$1 1");
    assert_converged(&mut [a, b]);
}

/// A pipeline of a thousand SETBITs must not send the bitmap a thousand times.
#[test]
fn repeated_writes_in_a_batch_are_coalesced() {
    let (mut a, mut b) = (Replica::new(1), Replica::new(2));
    let value = "v".repeat(1000);
    let first = a.run_batch(&[&format!("SET k {value}"), "HSET h f 1", "SADD s x"]);
    b.merge_all(&[&first]);
    let bits: Vec<String> = (0..100).map(|bit| format!("SETBIT k {bit} 1")).collect();
    let mut commands: Vec<&str> = bits.iter().map(String::as_str).collect();
    commands.extend(["INCR n", "INCR n", "INCRBY n 5", "HSET h f 2", "HSET h f 3", "SREM s x", "SADD s x"]);
    let delta = a.run_batch(&commands);
    assert!(delta.bytes.len() < 1400, "{}", delta.bytes.len());
    b.merge_all(&[&delta]);
    assert_eq!([b.call("GET n"), b.call("HGET h f"), b.call("SCARD s")], ["$1 7", "$1 3", ":1"]);
    assert_converged(&mut [a, b]);
}
