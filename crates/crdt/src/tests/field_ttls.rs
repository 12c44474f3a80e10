//! The TTLs of hash fields, concurrent with other changes.

use super::cases::assert_rule_needed;
use super::generations::{assert_all, assert_no_state, replicas, share, wait};
use super::*;
use crate::bugs::Bugs;
use base::database::EventClasses;
use base::text::hex;
use std::vec;

/// The ways to give the field `f` the value 5.
const WRITES: [&[&str]; 4] =
    [&["HSET k f 5"], &["HINCRBY k f 5"], &["HSET k f 2", "HINCRBY k f 3"], &["HSETEX k EX 50 FIELDS 1 f 5"]];

const EXTENSIONS: [&str; 4] = [
    "HEXPIRE k 500 FIELDS 1 f",
    "HPERSIST k FIELDS 1 f",
    "HGETEX k EX 500 FIELDS 1 f",
    "HGETEX k PERSIST FIELDS 1 f",
];

const ONE_SECOND: &str = "HEXPIRE k 1 FIELDS 1 f";

/// Runs a batch on one replica, while the clocks of all advance.
fn on(all: &mut [Replica], index: usize, commands: &[&str]) -> Delta {
    all.iter_mut().enumerate().filter(|(nth, _)| *nth != index).for_each(|(_, other)| other.step());
    all[index].run_batch(commands)
}

/// Replicas that share a field with a TTL of a second, and the delta with which the second has extended it.
fn extended(bugs: Bugs) -> impl Iterator<Item = ([Replica; 3], Vec<Delta>)> {
    WRITES.into_iter().flat_map(move |write| {
        EXTENSIONS.map(|extension| {
            let mut all = replicas(bugs);
            share(&mut all, &[write, &[ONE_SECOND]].concat());
            let delta = on(&mut all, 1, &[extension]);
            (all, vec![delta])
        })
    })
}

/// Delivers the deltas, and asserts the field's value before and after a collection.
#[track_caller]
fn assert_value(all: &mut [Replica], deltas: Vec<Delta>, value: &str) {
    converge(all, deltas);
    assert_all(all, "HGET k f", value);
    let deltas = all[0].collect(None);
    converge(all, deltas);
    assert_all(all, "HGET k f", value);
}

#[test]
fn a_field_ttl_undoes_no_removal() {
    fn case(bugs: Bugs) {
        let removals: [fn(&mut Replica); 6] = [
            |it| _ = it.call("HDEL k f"),
            |it| _ = it.call("DEL k"),
            |it| _ = it.call("HEXPIRE k 0 FIELDS 1 f"),
            |it| _ = it.call("PEXPIRE k 10"),
            Replica::clear,
            |Replica { store, materialized }| {
                materialized.with(DATABASE, &mut |db| store.view(DATABASE, db).evict(b"k"))
            },
        ];
        for (remove, index) in removals.into_iter().flat_map(|remove| [(remove, 0), (remove, 2)]) {
            for (mut all, mut deltas) in extended(bugs) {
                remove(&mut all[index]);
                deltas.extend(all[index].store.take_delta());
                deltas.extend(wait(&mut all, 20));
                deltas.extend(all[index].collect(None));
                assert_value(&mut all, deltas, "$-1");
                assert_no_state(&mut all);
            }
        }
    }
    assert_rule_needed(case, |bugs| bugs.field_ttls_rewrite_data = true);
}

#[test]
fn a_field_ttl_leaves_a_new_value_alone() {
    for again in [&["HSET k f 7"][..], &["HDEL k f", "HINCRBY k f 7"]] {
        for (mut all, mut deltas) in extended(Bugs::default()) {
            deltas.push(on(&mut all, 0, again));
            assert_value(&mut all, deltas, "$1 7");
            assert_all(&mut all, "HTTL k FIELDS 1 f", "*1 :-1");
            assert_eq!(all[1].store.stats().elements, 1);
        }
    }
}

#[test]
fn an_extension_that_arrives_after_the_deadline_keeps_the_field_and_all_increments() {
    fn case(bugs: Bugs) {
        for (mut all, mut deltas) in extended(bugs) {
            deltas.extend([0, 1, 2].map(|index| on(&mut all, index, &["HINCRBY k f 1"])));
            let since = all[0].materialized.now;
            deltas.extend(wait(&mut all, 2_000));
            assert_eq!((all[0].call("EXISTS k"), all[0].expired()), (":0".into(), vec![]));
            deltas.extend(all[0].collect(Some(since)));
            deltas.push(on(&mut all, 0, &["HSET k other 1"]));
            deltas.push(on(&mut all, 1, &["HEXPIRE k 600 FIELDS 1 f"]));
            assert_value(&mut all, deltas, "$1 8");
        }
    }
    assert_rule_needed(case, |bugs| bugs.expiry_deletes_at_once = true);
}

#[test]
fn a_hidden_field_can_be_deleted() {
    for (mut all, mut deltas) in extended(Bugs::default()) {
        deltas.extend(wait(&mut all, 2_000));
        deltas.push(on(&mut all, 0, &["HDEL k f"]));
        assert_value(&mut all, deltas, "$-1");
    }
}

#[test]
fn the_longer_of_concurrent_field_ttls_wins_until_it_is_replaced() {
    for (mut all, mut deltas) in extended(Bugs::default()) {
        deltas.push(on(&mut all, 0, &["HEXPIRE k 9 FIELDS 1 f"]));
        let longer = all[1].call("HPTTL k FIELDS 1 f");
        converge(&mut all, deltas);
        assert_all(&mut all, "HPTTL k FIELDS 1 f", &longer);
        let deltas = vec![on(&mut all, 2, &["HINCRBY k f 1"]), on(&mut all, 0, &[ONE_SECOND])];
        converge(&mut all, deltas);
        assert_all(&mut all, "HPTTL k FIELDS 1 f", "*1 :1000");
        let deltas = wait(&mut all, 1_000);
        assert_value(&mut all, deltas, "$-1");
        assert_no_state(&mut all);
    }
}

#[test]
fn a_late_increment_survives_alone_unless_the_field_was_extended() {
    for (write, is_extended) in WRITES.into_iter().flat_map(|write| [(write, false), (write, true)]) {
        let mut all: [Replica; 2] = replicas(Bugs::default());
        share(&mut all, write);
        let mut deltas = vec![on(&mut all, 0, &[ONE_SECOND])];
        deltas.extend(is_extended.then(|| on(&mut all, 0, &[EXTENSIONS[0]])));
        deltas.extend(wait(&mut all, 2_000));
        deltas.push(on(&mut all, 1, &["HINCRBY k f 1"]));
        assert_value(&mut all, deltas, if is_extended { "$1 6" } else { "$1 1" });
        assert!(is_extended || all[0].store.stats().elements == 1);
    }
}

#[test]
fn an_expired_counter_adds_nothing_to_the_next_and_does_not_end_it() {
    for again in [&["HINCRBY k f 1"][..], &["HINCRBY k f 1", ONE_SECOND]] {
        let mut all: [Replica; 2] = replicas(Bugs::default());
        share(&mut all, &["HSET k other 1", "HINCRBY k f 1", ONE_SECOND]);
        let mut deltas = vec![on(&mut all, 1, &["HINCRBY k f 50"])];
        deltas.extend(wait(&mut all, 1_500));
        deltas.push(on(&mut all, 0, again));
        converge(&mut all, deltas);
        let delta = on(&mut all, 1, &["HINCRBY k f 1"]);
        assert_value(&mut all, vec![delta], "$1 2");
    }
}

#[test]
fn a_field_ttl_waits_for_its_value() {
    let mut all: [Replica; 2] = replicas(Bugs::default());
    let (written, ttl) = (on(&mut all, 0, &["HSET k f 5"]), on(&mut all, 0, &[ONE_SECOND]));
    all[1].merge_all(&[&ttl]);
    assert_eq!(all[1].call("EXISTS k"), ":0");
    assert!(all[1].collect(Some(START)).is_empty());
    converge(&mut all, vec![written]);
    assert_all(&mut all, "HPTTL k FIELDS 1 f", "*1 :1000");
}

#[test]
fn the_ttls_of_a_busy_field_do_not_pile_up() {
    let mut all: [Replica; 2] = replicas(Bugs::default());
    share(&mut all, &["HSET k f 5"]);
    for _ in 0..20 {
        let deltas = vec![on(&mut all, 0, &["HSET k f 5", ONE_SECOND]), on(&mut all, 1, &[ONE_SECOND])];
        converge(&mut all, deltas);
    }
    assert_eq!(all[0].store.stats().elements, 3);
}

#[test]
fn expired_fields_are_reported_once_and_kept_only_for_a_node_that_may_know_them() {
    let [mut a] = replicas(Bugs::default());
    a.run_batch(&["HSET k f 5 other 1", ONE_SECOND]);
    let since = a.materialized.now;
    a.run_batch(&["HSET k new 1", "HEXPIRE k 2 FIELDS 1 new"]);
    a.materialized.keyspace.listen(EventClasses(u32::MAX));
    for field in ["f", "new"] {
        a.wait(1_000);
        let events = a.materialized.keyspace.take_events();
        let names: Vec<&[u8]> = events.iter().flat_map(|event| &event.fields).map(|it| &it[..]).collect();
        assert_eq!(names, [field.as_bytes()]);
    }
    for (absent_since, elements) in [(Some(since), 3), (None, 1)] {
        a.collect(absent_since);
        assert_eq!(a.store.stats().elements, elements);
    }
}

#[test]
fn expired_fields_hide_no_other_type() {
    let mut all: [Replica; 2] = replicas(Bugs::default());
    let mut deltas = vec![on(&mut all, 0, &["HSET k f 5", ONE_SECOND]), on(&mut all, 1, &["SADD k a"])];
    deltas.extend(wait(&mut all, 2_000));
    converge(&mut all, deltas);
    assert_all(&mut all, "SCARD k", ":1");
}

#[test]
fn a_field_keeps_its_ttl_when_the_clock_is_set_back() {
    for write in WRITES {
        let [mut a, mut b] = replicas(Bugs::default());
        a.materialized.now = START.plus(2 * Store::AHEAD_MS_MAX);
        a.run_batch(&[write, &[ONE_SECOND]].concat());
        a.materialized.now = START;
        a.store.rewind((START, START), crate::Rewrite::Restamp, &mut a.materialized);
        a.store.take_delta();
        b.fetch(&Range::ALL, &a);
        assert_all(&mut [a, b], "HPTTL k FIELDS 1 f", "*1 :1000");
    }
}

#[test]
fn fields_of_earlier_releases_take_the_new_ttls() {
    for old in [Replica::new, Replica::with_generations] {
        let mut all = [old(1), old(2)];
        share(&mut all, &["HSET k f 5 g 1", "HEXPIRE k 50 FIELDS 2 f g"]);
        all[0].store.enable(Rule::FieldTtls);
        let deltas = vec![on(&mut all, 1, &["HDEL k g"]), on(&mut all, 0, &["HEXPIRE k 1 FIELDS 2 f g"])];
        converge(&mut all, deltas);
        assert_all(&mut all, "HPTTL k FIELDS 2 f g", "*2 :1000 :-2");
        assert!(all[1].store.is_enabled(Rule::FieldTtls));
    }
}

#[test]
fn field_ttl_encoding_is_stable() {
    use crate::element::Payload;
    use crate::encoding::Part;
    let [mut a] = replicas(Bugs::default());
    a.materialized.now = UnixMillis(0);
    a.run_batch(&["HSET k f 2", "HINCRBY k f 3", "HPEXPIREAT k 9 FIELDS 1 f"]);
    a.run_batch(&["HPEXPIREAT k 300 FIELDS 1 f"]);
    let field = Part::Field(b"f");
    let payload = &a.store.elements(a.store.locate(DATABASE, b"k", field))[2].payload;
    let golden = "8b ac02 0000010000000000 01 09 00 010100000000000000 818004 01 010100000000000000 03";
    assert_eq!(hex(&payload), golden.replace(' ', ""));
    let accepts =
        |part: Part<'_>, bytes| Payload::decode(bytes, a.store.origin).is_ok_and(|it| part.accepts(&it));
    assert!(accepts(field, &payload[..]) && !accepts(field, &payload[..payload.len() - 1]));
    assert!(!accepts(Part::String, &payload[..]) && !accepts(Part::Scored(b"f"), &payload[..]));
}
