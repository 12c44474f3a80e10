//! Where simpler rules go wrong. Each case is a conversation between copies; with its rule left out it ends badly, and is seen to.

use super::*;
use crate::bugs::Bugs;
use std::panic::{AssertUnwindSafe, catch_unwind};

/// Runs a case with all rules, and without one of them, when it must fail.
pub(super) fn proves(case: fn(Bugs), without: fn(&mut Bugs)) {
    case(Bugs::default());
    let mut bugs = Bugs::default();
    without(&mut bugs);
    let outcome = catch_unwind(AssertUnwindSafe(|| case(bugs)));
    assert!(outcome.is_err(), "without the rule nothing goes wrong: the case proves nothing");
}

pub(super) fn copies<const N: usize>(bugs: Bugs) -> [Copy; N] {
    core::array::from_fn(|index| {
        let mut copy = Copy::new(index as u32 + 1);
        copy.store.bugs = bugs;
        copy
    })
}

/// 21.
#[test]
fn who_misses_a_change_knows_it_though_he_has_seen_the_next() {
    fn case(bugs: Bugs) {
        let [mut a, mut b, mut c] = copies(bugs);
        let (first, second) = (a.does(&["SADD s x"]), a.does(&["SADD s y"]));
        b.hears(&[&second]);
        assert_eq!(b.store.context().missing(a.store.context()), [first.dots]);
        // What b hasn't seen isn't deleted.
        c.hears(&[&first]);
        c.fetches(&Range::WHOLE, &b);
        assert_eq!(c.ask("SCARD s"), ":2");
        b.hears(&[&first]);
        c.hears(&[&first, &second]);
        assert_equal(&mut [a, b, c]);
    }
    proves(case, |bugs| bugs.gaps_are_claimed = true);
}

/// 21.
#[test]
fn who_has_one_range_of_another_copy_doesn_t_take_the_rest_for_deleted() {
    fn case(bugs: Bugs) {
        let [mut a, mut b, mut c] = copies(bugs);
        for key in 0..40 {
            let delta = a.does(&[&format!("SET k{key} 1")]);
            c.hears(&[&delta]);
        }
        let ranges = a.split(&Range::WHOLE, 10);
        assert_eq!(ranges.len(), 10);
        b.fetches(&ranges[3], &a);
        // c hears from b what b has seen; b has seen little.
        c.fetches(&Range::WHOLE, &b);
        assert_eq!(c.visible().len(), 40);
        for range in &ranges {
            assert_ne!(b.store.context(), a.store.context());
            b.fetches(range, &a);
        }
        assert_equal(&mut [a, b, c]);
    }
    proves(case, |bugs| bugs.one_range_is_all = true);
}

/// 21.
#[test]
fn what_was_deleted_doesn_t_come_when_it_comes_late() {
    fn case(bugs: Bugs) {
        let [mut a, mut b, mut c] = copies(bugs);
        let added = a.does(&["SADD s x"]);
        b.hears(&[&added]);
        let deleted = b.does(&["DEL s"]);
        a.hears(&[&deleted]);
        c.hears(&[&deleted, &added]);
        assert_eq!(c.ask("EXISTS s"), ":0");
        assert_equal(&mut [a, b, c]);
    }
    proves(case, |bugs| bugs.unseen_deletions_are_forgotten = true);
}

/// 21: nobody keeps the deletion itself any more, and who was cut off has what was deleted.
#[test]
fn what_was_deleted_doesn_t_come_back_from_who_hasn_t_heard() {
    fn case(bugs: Bugs) {
        let [mut a, mut b, mut c] = copies(bugs);
        let added = a.does(&["SADD s x"]);
        b.hears(&[&added]);
        c.hears(&[&added]);
        let deleted = b.does(&["SREM s x"]);
        a.hears(&[&deleted]);
        a.fetches(&Range::WHOLE, &c);
        assert_eq!(a.ask("EXISTS s"), ":0");
        c.fetches(&Range::WHOLE, &a);
        assert_equal(&mut [a, b, c]);
    }
    proves(case, |bugs| bugs.deletions_are_unseen = true);
}

/// 21: an addition that somebody has deleted had itself deleted something.
#[test]
fn a_batch_is_missing_even_if_all_that_it_added_is_deleted() {
    fn case(bugs: Bugs) {
        let [mut a, mut b, mut c] = copies(bugs);
        let old = a.does(&["SET k old"]);
        let new = a.does(&["SET k new"]);
        b.hears(&[&old, &new]);
        let deleted = b.does(&["DEL k"]);
        a.hears(&[&deleted]);
        c.hears(&[&old, &deleted]);
        assert_eq!(c.store.context().missing(a.store.context()).len(), 1, "c knows that it misses something");
        c.hears(&[&new]);
        assert_eq!(c.ask("GET k"), "$-1");
        assert_equal(&mut [a, b, c]);
    }
    proves(case, |bugs| bugs.batches_have_no_dot = true);
}

/// 21.
#[test]
fn each_of_many_elements_has_a_dot_of_its_own() {
    let [mut a, mut b, mut c] = copies(Bugs::default());
    let added = a.does(&["SADD s x y z"]);
    b.hears(&[&added]);
    let removed = b.does(&["SREM s x"]);
    a.hears(&[&removed]);
    c.hears(&[&removed, &added]);
    assert_eq!(c.ask("SCARD s"), ":2");
    assert_equal(&mut [a, b, c]);
}

/// 22: `everysec` loses what others were told already, and a backup is older still.
#[test]
fn a_node_that_has_forgotten_changes_doesn_t_use_their_dots_again() {
    fn case(has_new_origin: bool) {
        let [mut a, mut b] = copies(Bugs::default());
        let durable = a.does(&["SET k 1"]);
        let backup = a.backup();
        let lost = a.does(&["SET lost 2"]);
        b.hears(&[&durable, &lost]);
        a = backup.restored(START);
        a.store.start(Origin { node: NodeId(1), start: if has_new_origin { 99 } else { 1 } });
        a.ask("SET k 1");
        let new = a.does(&["SET k 3"]);
        b.hears(&[&new]);
        a.hears(&[&lost]);
        assert_eq!(b.ask("GET k"), "$1 3");
        assert_equal(&mut [a, b]);
    }
    case(true);
    assert!(
        catch_unwind(|| case(false)).is_err(),
        "with the old origin the new changes are taken for the lost ones"
    );
}

/// 23.
#[test]
fn the_loser_stays_until_somebody_who_saw_it_deletes_it() {
    for (write, delete, read, expected) in [
        ("SET k a", "DEL k", "GET k", "$1 a"),
        ("HSET k f a", "HDEL k f", "HGET k f", "$1 a"),
        ("ZADD k 5 m", "ZREM k m", "ZSCORE k m", "$1 5"),
    ] {
        let case = |bugs: Bugs| {
            let [mut x, mut y, mut z, mut other] = copies(bugs);
            let old = x.does(&[write]);
            y.step();
            let newer = y.does(&[&write.replace(" a", " b").replace(" 5", " 6")]);
            z.hears(&[&newer]);
            let deleted = z.does(&[delete]);
            // (X ⊔ Y) ⊔ Z and X ⊔ (Y ⊔ Z).
            x.hears(&[&newer, &deleted]);
            other.hears(&[&newer, &deleted, &old]);
            assert_eq!(other.ask(read), expected);
            assert_equal(&mut [x, other]);
        };
        case(Bugs::default());
        let without = Bugs { losers_are_dropped: true, ..Bugs::default() };
        assert!(catch_unwind(AssertUnwindSafe(|| case(without))).is_err(), "{write}");
    }
}

/// 24.
#[test]
fn a_deletion_takes_from_a_counter_what_it_has_seen_and_no_more() {
    fn case(bugs: Bugs) {
        for (count, delete, read, expected) in [
            ("INCR k", "DEL k", "GET k", "$1 1"),
            ("INCR k", "SET k 10", "GET k", "$2 10"),
            ("INCRBYFLOAT k 0.5", "DEL k", "GET k", "$3 0.5"),
            ("HINCRBY k f 1", "DEL k", "HGET k f", "$1 1"),
            ("HINCRBY k f 1", "HDEL k f", "HGET k f", "$1 1"),
            ("ZINCRBY k 1 m", "ZREM k m", "ZSCORE k m", "$1 1"),
        ] {
            let [mut a, mut b, mut c] = copies(bugs);
            let seen = a.does(&[count, count, count]);
            b.hears(&[&seen]);
            let (deleted, unseen) = (b.does(&[delete]), a.does(&[count]));
            let folded = a.hears(&[&deleted]);
            b.hears(&[&unseen]);
            c.hears(&[&unseen, &deleted, &seen]);
            for copy in [&mut a, &mut b, &mut c] {
                assert_eq!(copy.ask(read), expected, "{count} {delete}");
            }
            settle(&mut [a, b, c], folded);
        }
    }
    proves(case, |bugs| bugs.no_floors = true);
}

#[test]
fn nothing_is_left_of_a_deleted_counter_once_its_owners_have_heard_of_it() {
    let [mut a, mut b, mut c] = copies(Bugs::default());
    let counted = [a.does(&["INCR k", "HINCRBY h f 2"]), b.does(&["INCR k", "ZINCRBY z 1 m"])];
    c.hears(&[&counted[0], &counted[1]]);
    let deleted = c.does(&["DEL k h z"]);
    assert_ne!(c.store.census().elements, 0, "floors stay for a and b");
    let mut all = [a, b, c];
    settle(&mut all, Vec::from(counted).into_iter().chain([deleted]).collect());
    assert!(all.iter().all(|copy| copy.store.census().elements == 0));
}

/// 25.
/// Each restart of a node left something of every counter that it had added to and that was deleted since, for ever and everywhere.
#[test]
fn nothing_is_left_of_a_deleted_counter_once_its_owner_s_start_is_known_to_be_over() {
    let [mut a, b] = copies(Bugs::default());
    let first = a.store.origin();
    let counted = a.does(&["INCR k", "INCR l", "HINCRBY h f 1", "ZINCRBY z 1 m"]);
    a.store.start(Origin { start: 100, ..first });
    let deleted = a.does(&["DEL k h"]);
    let mut all = [a, b];
    settle(&mut all, std::vec![counted, deleted]);
    assert_eq!(all[1].store.census().elements, 4, "two counters and two floors");
    let Copy { store, shown } = &mut all[0];
    store.inherit(&[first]);
    assert!(store.has_floors(&Range::WHOLE));
    store.fold(&Range::WHOLE, shown);
    let folded = store.take_delta().expect("the floors are gone");
    assert!(!store.has_floors(&Range::WHOLE));
    // What is deleted from now on leaves nothing, whoever deletes it.
    let deleted = std::vec![folded, all[0].does(&["DEL l"]), all[1].does(&["DEL z"])];
    settle(&mut all, deleted);
    assert_eq!(all[0].store.census().elements, 0);
}

#[test]
fn what_is_added_counts_on_the_value_that_was_read() {
    fn case(bugs: Bugs) {
        let [mut a, mut b, mut c] = copies(bugs);
        let first = a.does(&["SET k 10"]);
        b.hears(&[&first]);
        c.hears(&[&first]);
        let added = [a.does(&["INCRBY k 5"]), b.does(&["INCRBY k 1", "INCRBY k 1"])];
        let set = c.does(&["SET k 100"]);
        let mut all = [a, b, c];
        settle(&mut all[..2], added.to_vec());
        assert!(all.iter_mut().take(2).all(|copy| copy.ask("GET k") == "$2 17"));
        settle(&mut all, added.into_iter().chain([set]).collect());
        assert!(all.iter_mut().all(|copy| copy.ask("GET k") == "$3 100"));
        let added = all.each_mut().map(|copy| copy.does(&["INCR k"]));
        settle(&mut all, added.to_vec());
        assert!(all.iter_mut().all(|copy| copy.ask("GET k") == "$3 103"));
    }
    proves(case, |bugs| bugs.additions_count_on_all = true);
}

/// 25.
#[test]
fn a_counter_that_overflows_on_two_sides_is_told_as_it_is_and_can_t_be_counted_on() {
    let [mut a, mut b] = copies(Bugs::default());
    let deltas = [a.does(&["INCRBY k 9223372036854775807"]), b.does(&["INCRBY k 9223372036854775807"])];
    assert_eq!(a.ask("INCR k"), "-ERR increment or decrement would overflow");
    let mut all = [a, b];
    settle(&mut all, deltas.to_vec());
    for copy in &mut all {
        assert_eq!(copy.ask("GET k"), "$20 18446744073709551614");
        assert_eq!(copy.ask("INCR k"), "-ERR value is not an integer or out of range");
    }
    let reset = all[0].does(&["SET k 1"]);
    settle(&mut all, std::vec![reset]);
    assert_eq!(all[1].ask("INCR k"), ":2");
}

/// 26.
#[test]
fn a_key_that_was_persisted_beside_its_expiry_lives() {
    fn case(bugs: Bugs) {
        for persist in ["PERSIST h", "EXPIRE h 100"] {
            let [mut a, mut b] = copies(bugs);
            let written = a.does(&["HSET h f 1 g 2", "PEXPIRE h 50"]);
            b.hears(&[&written]);
            assert_eq!(b.ask(persist), ":1");
            let persisted = b.store.take_delta();
            a.shown.now = a.shown.now.plus(50);
            assert_eq!(a.ask("EXISTS h"), ":0");
            let expired = a.expires();
            b.hears(&[&expired]);
            persisted.iter().for_each(|persisted| _ = a.hears(&[persisted]));
            b.shown.now = a.shown.now;
            assert_eq!(b.ask("HLEN h"), ":2");
            assert_equal(&mut [a, b]);
        }
    }
    proves(case, |bugs| bugs.lives_keep_their_dots = true);
}

/// 26: the value that B wrote meanwhile has no end.
#[test]
fn what_a_field_held_before_doesn_t_take_along_what_was_written_meanwhile() {
    for write in ["HSET h f new", "HPERSIST h FIELDS 1 f"] {
        let [mut a, mut b] = copies(Bugs::default());
        let written = a.does(&["HSET h f old g 1", "HPEXPIRE h 5000 FIELDS 1 f"]);
        b.hears(&[&written]);
        let shorter = a.does(&["HPEXPIRE h 50 FIELDS 1 f"]);
        b.step();
        let meanwhile = b.does(&[write]);
        let mut all = [a, b];
        settle(&mut all, std::vec![shorter, meanwhile]);
        for copy in &mut all {
            copy.shown.now = copy.shown.now.plus(60);
            assert_eq!(copy.expired(), []);
            assert_eq!(
                (copy.ask("HLEN h"), copy.ask("HTTL h FIELDS 1 f")),
                (":2".into(), "*1 :-1".into()),
                "{write}"
            );
        }
    }
}

/// 24, 26: whoever gives a counter another life says it once more, while somebody else deletes it. Of the two only the deletion has reached
/// whose counter it was; he takes the floor in, and what was said once more is all that is left.
#[test]
fn a_deleted_counter_that_was_given_another_life_can_be_deleted() {
    for (count, live, delete, read) in [
        ("INCR k", "EXPIRE k 100", "DEL k", "EXISTS k"),
        ("HINCRBY k f 1", "HPEXPIRE k 50 FIELDS 1 f", "HDEL k f", "EXISTS k"),
        ("ZINCRBY k 1 m", "EXPIRE k 100", "ZREM k m", "EXISTS k"),
    ] {
        let [mut a, mut b, mut c, mut d] = copies(Bugs::default());
        let counted = b.does(&[count]);
        a.hears(&[&counted]);
        c.hears(&[&counted]);
        let (lives, deleted) = (a.does(&[live]), c.does(&[delete]));
        let folded = b.hears(&[&deleted]);
        d.hears(&[&counted, &lives, &deleted]);
        assert_eq!(d.ask(read), ":0", "{count}");
        // What is deleted has no time to come, or it would be looked for again and again.
        d.shown.now = d.shown.now.plus(60);
        assert_eq!(d.expired(), [], "{count}");
        let again = d.does(&["DEL k"]);
        let mut all = [a, b, c, d];
        let told: Vec<Delta> = folded.into_iter().chain([counted, lives, deleted, again]).collect();
        settle(&mut all, told);
        assert!(all.iter_mut().all(|copy| copy.ask(read) == ":0"), "{count}");
    }
}

/// 26.
#[test]
fn the_longest_of_lives_given_at_once_wins_and_a_later_one_can_be_shorter() {
    let [mut a, mut b] = copies(Bugs::default());
    let written = a.does(&["SET k 1 EX 1000"]);
    b.hears(&[&written]);
    let deltas = std::vec![a.does(&["EXPIRE k 100"]), b.does(&["EXPIRE k 200"])];
    let mut all = [a, b];
    settle(&mut all, deltas);
    assert_eq!(all[0].ask("TTL k"), ":200");
    let shorter = all[0].does(&["EXPIRE k 10"]);
    settle(&mut all, std::vec![shorter]);
    assert_eq!(all[1].ask("TTL k"), ":10");
    let deltas = std::vec![all[0].does(&["EXPIRE k 500"]), all[1].does(&["PERSIST k"])];
    settle(&mut all, deltas);
    assert_eq!(all[0].ask("TTL k"), ":-1");
}

/// 26: what was left after a removal had never been given a life. One copy went on showing the old one, the others none; when it ended, the key was
/// gone here and there for ever elsewhere.
#[test]
fn a_removal_changes_no_life() {
    for (add, more, remove) in [
        ("SADD k x", "SADD k y", "SREM k x"),
        ("HSET k x 1", "HSET k y 1", "HDEL k x"),
        ("ZADD k 1 x", "ZADD k 1 y", "ZREM k x"),
    ] {
        let [mut a, mut b] = copies(Bugs::default());
        let first = a.does(&[add]);
        b.hears(&[&first]);
        let deltas = std::vec![a.does(&["EXPIRE k 100"]), b.does(&[more])];
        let mut all = [a, b];
        settle(&mut all, deltas);
        let removed = all[0].does(&[remove]);
        settle(&mut all, std::vec![removed]);
        assert!(all.iter_mut().all(|copy| copy.ask("TTL k") == ":100"), "{remove}");
    }
}

/// 26: who wrote again to a key that he had been told to keep wrote without a word of that, and the shorter life of another part won.
#[test]
fn what_was_made_to_stay_stays_when_it_is_written_again() {
    for (write, live, stay, beside, again) in [
        ("HSET k f 1", "EXPIRE k 100", "PERSIST k", "HSET k g 2", "HSET k f 9"),
        ("HINCRBY k f 1", "EXPIRE k 100", "PERSIST k", "HINCRBY k g 2", "HINCRBY k f 9"),
        ("SADD k f", "EXPIRE k 100", "PERSIST k", "SADD k g", "SADD k f"),
        ("INCR k", "EXPIRE k 100", "PERSIST k", "INCR k", "INCR k"),
    ] {
        let [mut a, mut b] = copies(Bugs::default());
        let first = a.does(&[write, live]);
        b.hears(&[&first]);
        let deltas = std::vec![b.does(&[stay]), a.does(&[beside])];
        let mut all = [a, b];
        settle(&mut all, deltas);
        assert_eq!(all[0].ask("TTL k"), ":-1", "{write}");
        let written = all[0].does(&[again]);
        settle(&mut all, std::vec![written]);
        assert!(all.iter_mut().all(|copy| copy.ask("TTL k") == ":-1"), "{again}");
    }
}

/// 26: a session's life was refreshed through two nodes at once, again and again, and each time twice as many elements said so.
#[test]
fn lives_given_at_once_don_t_multiply() {
    for write in ["SET k v", "HSET k f v", "INCR k", "SADD k m", "ZADD k 1 m"] {
        let [mut a, mut b] = copies(Bugs::default());
        let written = a.does(&[write]);
        b.hears(&[&written]);
        let mut all = [a, b];
        for _ in 0..10 {
            let deltas = all.iter_mut().map(|copy| copy.does(&["EXPIRE k 100"])).collect();
            settle(&mut all, deltas);
        }
        assert!(all[0].store.census().elements <= 4, "{write}: {:?}", all[0].store.census());
    }
}

/// 26: one of them came back, because the other removal had written it anew to keep the key's life.
#[test]
fn removals_at_once_remove_all_but_one_at_worst() {
    let [mut a, mut b] = copies(Bugs::default());
    let first = a.does(&["SADD k x"]);
    b.hears(&[&first]);
    let deltas = std::vec![a.does(&["EXPIRE k 100"]), b.does(&["SADD k p q r s"])];
    let mut all = [a, b];
    settle(&mut all, deltas);
    let deltas = std::vec![all[0].does(&["SREM k x"]), all[1].does(&["SREM k p q r s"])];
    settle(&mut all, deltas);
    assert!([":0", ":1"].contains(&&*all[0].ask("SCARD k")), "{}", all[0].ask("SCARD k"));
}

/// What a field held that has expired doesn't count in what is added to it next.
#[test]
fn an_addition_to_an_expired_field_begins_anew() {
    let [mut a, mut b] = copies(Bugs::default());
    let written = a.does(&["HSET h f 5 g 1", "HPEXPIRE h 50 FIELDS 1 f"]);
    b.hears(&[&written]);
    a.shown.now = a.shown.now.plus(60);
    b.shown.now = a.shown.now;
    let added = a.does(&["HINCRBY h f 1"]);
    assert_eq!(a.expired(), []);
    b.hears(&[&added]);
    assert_eq!((a.ask("HGET h f"), b.ask("HGET h f")), ("$1 1".into(), "$1 1".into()));
}

/// What stays of a deleted counter, for others, says nothing about what is written there later.
#[test]
fn a_key_that_was_a_counter_once_can_be_renamed() {
    let [mut a, mut b] = copies(Bugs::default());
    let counted = b.does(&["INCR k"]);
    a.hears(&[&counted]);
    assert!(a.store.is_counted(DATABASE, b"k", &a.shown));
    a.does(&["DEL k", "SET k v"]);
    assert!(!a.store.is_counted(DATABASE, b"k", &a.shown));
}

#[test]
fn what_came_into_a_key_unseen_expires_with_the_life_that_it_was_given() {
    let [mut a, mut b] = copies(Bugs::default());
    let written = a.does(&["SADD s x", "PEXPIRE s 50"]);
    b.hears(&[&written]);
    let added = b.does(&["SADD s y"]);
    a.shown.now = a.shown.now.plus(60);
    let expired = a.expires();
    b.hears(&[&expired]);
    a.hears(&[&added]);
    b.shown.now = a.shown.now;
    assert_eq!((a.ask("EXISTS s"), b.ask("EXISTS s")), (":0".into(), ":0".into()));
    assert_equal(&mut [a, b]);
}

/// 27.
#[test]
fn what_is_told_of_a_dropped_database_changes_nothing() {
    let [mut a, mut b] = copies(Bugs::default());
    let late = a.does(&["SET k 1"]);
    b.store.drop_database(DATABASE);
    b.hears(&[&late]);
    assert_eq!(b.store.census().elements, 0);
    assert_eq!(b.store.context(), a.store.context());
    b.fetches(&Range::WHOLE, &a);
    assert_eq!(b.store.census().elements, 0);
}

/// 28.
#[test]
fn a_batch_comes_as_a_whole_or_not_at_all() {
    let [mut a, mut b] = copies(Bugs::default());
    let delta = a.does(&["SET from 0", "SET to 10", "INCR from", "SADD log x"]);
    for end in 0..delta.bytes.len() {
        let cut = Delta { bytes: delta.bytes.slice(..end), ..delta.clone() };
        if b.try_merge(&cut).is_ok() {
            // It ended where an item ends; nobody cuts there, because a delta travels as one.
            b = Copy::new(2);
        }
        assert_eq!(b.store.census().elements, 0, "{end}");
    }
    assert_eq!(b.try_merge(&delta), Ok(Merged::New));
    assert_eq!(b.try_merge(&delta), Ok(Merged::Known));
    assert_equal(&mut [a, b]);
}

/// 28.
#[test]
fn of_two_types_that_were_written_at_once_one_is_seen_and_both_are_kept() {
    let [mut a, mut b, mut c] = copies(Bugs::default());
    let (set, string) = (a.does(&["SADD k x"]), b.does(&["SET k v"]));
    c.hears(&[&string]);
    let deleted = c.does(&["DEL k"]);
    let mut all = [a, b, c];
    settle(&mut all[..2], std::vec![set.clone(), string]);
    assert_eq!(all[0].ask("TYPE k"), "+string");
    settle(&mut all, std::vec![set, deleted]);
    assert_eq!(all[0].ask("SMEMBERS k"), "*1 $1 x", "nobody has deleted it who had seen it");
}

/// 28.
#[test]
fn a_counter_that_would_be_counted_twice_is_known_as_such() {
    let [mut a, mut b] = copies(Bugs::default());
    let counted = a.does(&["INCR k", "SET plain 1", "HSET h f 1", "HINCRBY h g 1"]);
    b.hears(&[&counted]);
    assert!(b.store.is_counted(DATABASE, b"k", &b.shown) && b.store.is_counted(DATABASE, b"h", &b.shown));
    assert!(
        !b.store.is_counted(DATABASE, b"plain", &b.shown) && !b.store.is_counted(DATABASE, b"none", &b.shown)
    );
    // Where it is renamed all the same, on both sides, nothing is counted twice.
    let deltas = std::vec![a.does(&["RENAME k to"]), b.does(&["RENAME k to"])];
    let mut all = [a, b];
    settle(&mut all, deltas);
    assert_eq!(all[0].ask("GET to"), "$1 1");
}

#[test]
fn who_empties_a_database_deletes_what_he_has_seen() {
    let [mut a, mut b, mut c] = copies(Bugs::default());
    let old = a.does(&["SET k 1", "INCR n", "SADD s x"]);
    b.hears(&[&old]);
    let elsewhere = b.ask_in(OTHER, "SET other 1");
    assert_eq!(elsewhere, "+OK");
    let elsewhere = b.store.take_delta().expect("something has changed");
    let unseen = a.does(&["INCR n", "SADD s y"]);
    b.clear();
    let cleared = b.store.take_delta().expect("something has changed");
    // c hears of it before it hears of what was deleted; it doesn't claim to know everything.
    c.hears(&[&cleared]);
    assert_ne!(c.store.context().missing(b.store.context()), []);
    c.hears(&[&old, &elsewhere]);
    assert_eq!(c.store.context(), b.store.context());
    assert_eq!(c.visible().len(), 1);
    let mut all = [a, b, c];
    settle(&mut all, std::vec![old, elsewhere, unseen, cleared]);
    assert_eq!((all[0].ask("GET n"), all[0].ask("SMEMBERS s")), ("$1 1".into(), "*1 $1 y".into()));
    assert!(all[0].store.emptied.is_empty());
}

#[test]
fn sketches_of_two_sides_are_one() {
    let [mut a, mut b] = copies(Bugs::default());
    let deltas = std::vec![a.does(&["PFADD k a b c"]), b.does(&["PFADD k c d"])];
    let mut all = [a, b];
    settle(&mut all, deltas);
    assert_eq!(all[0].ask("PFCOUNT k"), ":4");
    let more = all[1].does(&["PFADD k e"]);
    settle(&mut all, std::vec![more]);
    assert_eq!(all[0].ask("PFCOUNT k"), ":5");
    assert_eq!(all[0].store.census().elements, 1);
}

#[test]
fn changes_from_the_future_wait_and_change_nothing() {
    let [mut a, mut b] = copies(Bugs::default());
    a.shown.now = a.shown.now.plus(10 * 365 * 86_400_000);
    let ahead = a.does(&["SET k 1"]);
    assert!(matches!(b.try_merge(&ahead), Err(MergeError::Ahead(ms)) if ms > 300_000_000_000));
    let (_, bytes) = a.extract(&Range::WHOLE, usize::MAX);
    let merged = b.store.merge_range(&Range::WHOLE, &bytes, b.shown.now, &mut b.shown);
    assert!(matches!(merged, Err(MergeError::Ahead(_))));
    assert_eq!((b.store.census().elements, b.store.context().is_empty()), (0, true));
    let slightly = Copy::new(3).does(&["SET k 2"]);
    assert_eq!(b.try_merge(&slightly), Ok(Merged::New));
}

/// A node that was started alone with a wrong clock, and hears of others afterwards.
#[test]
fn what_was_written_in_the_future_is_written_again_once_the_time_is_right() {
    let [mut a, mut b] = copies(Bugs::default());
    let before = a.does(&["SET old 1 EX 100", "SADD s x"]);
    b.hears(&[&before]);
    let right = a.shown.now;
    a.shown.now = a.shown.now.plus(10 * 365 * 86_400_000);
    assert_eq!(a.ask("EXISTS old"), ":0", "it seems to have expired");
    let ahead = a.does(&["SET k 1", "SET k 2 EX 50", "INCR k", "HSET h f 1", "INCR n", "SADD s y"]);
    assert!(matches!(b.try_merge(&ahead), Err(MergeError::Ahead(_))));
    assert!(b.store.check_delta(&ahead.bytes, b.shown.now).is_err());
    a.shown.now = right;
    a.store.rewind(right, &mut a.shown);
    let again = a.store.take_delta().expect("something was written again");
    assert_eq!(
        (a.ask("GET old"), a.ask("GET k"), a.ask("TTL k")),
        ("$1 1".into(), "$1 3".into(), ":50".into())
    );
    b.hears(&[&again]);
    // What of the first delta is missing comes with its range.
    b.fetches(&Range::WHOLE, &a);
    assert_eq!(b.ask("GET n"), "$1 1");
    assert_equal(&mut [a, b]);
}

/// A pipeline of a thousand SETBITs told a bitmap a thousand times.
#[test]
fn what_is_changed_again_at_once_is_told_once() {
    let (mut a, mut b) = (Copy::new(1), Copy::new(2));
    let value = "v".repeat(1000);
    let first = a.does(&[&format!("SET k {value}"), "HSET h f 1", "SADD s x"]);
    b.hears(&[&first]);
    let bits: Vec<String> = (0..100).map(|bit| format!("SETBIT k {bit} 1")).collect();
    let mut commands: Vec<&str> = bits.iter().map(String::as_str).collect();
    commands.extend(["INCR n", "INCR n", "INCRBY n 5", "HSET h f 2", "HSET h f 3", "SREM s x", "SADD s x"]);
    let delta = a.does(&commands);
    assert!(delta.bytes.len() < 1400, "{}", delta.bytes.len());
    b.hears(&[&delta]);
    assert_eq!([b.ask("GET n"), b.ask("HGET h f"), b.ask("SCARD s")], ["$1 7", "$1 3", ":1"]);
    assert_equal(&mut [a, b]);
}
