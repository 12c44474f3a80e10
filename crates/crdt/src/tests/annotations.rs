//! Strings are annotated wherever possible, and annotations have no observable effect.

use super::single_replica::random_command;
use super::*;
use crate::encoding::{Item, Part};
use base::Rng;
use base::database::annotations::{ANNOTATED_BYTES_MAX, AnnotatedString};
use base::text::hex;

impl Replica {
    /// Whether an existing key is annotated.
    fn has_annotation(&mut self, key: &str) -> bool {
        self.check();
        assert_eq!(self.call(&format!("EXISTS {key}")), ":1");
        self.materialized.keyspace.is_annotated(DATABASE, key.as_bytes())
    }
}

#[test]
fn strings_are_annotated_on_every_path() {
    let [mut a, mut b, mut c] = [1, 2, 4].map(Replica::new);
    let written = a.run_batch(&[
        "SET plain v",
        "SET volatile v EX 9",
        "INCR counter",
        "SET both 1",
        "INCR both",
        "APPEND grown v",
        "SET renewed v",
        "EXPIRE renewed 9",
        "SET old v",
        "RENAME old moved",
        "COPY plain copied",
        "SADD replaced x",
        "SET replaced v",
    ]);
    b.merge_all(&[&written]);
    c.fetch(&Range::ALL, &a);
    let mut loaded = a.backup().restored(START);
    for replica in [&mut a, &mut b, &mut c, &mut loaded] {
        for key in ["plain", "volatile", "counter", "both", "grown", "renewed", "moved", "copied", "replaced"]
        {
            assert!(replica.has_annotation(key), "{key}");
        }
        assert_eq!(replica.store.databases[&DATABASE].keys(0, u64::MAX).count(), 0);
        assert_eq!(replica.store.stats().keys, 9);
    }
    assert_converged(&mut [a, b, c, loaded]);
}

#[test]
fn key_has_an_entry_until_it_fits_an_annotation() {
    let [mut a, mut b] = [1, 2].map(Replica::new);
    a.run_batch(&[&format!("SET long {}", "x".repeat(ANNOTATED_BYTES_MAX))]);
    assert!(a.has_annotation("long"));
    a.run_batch(&["APPEND long x"]);
    assert!(!a.has_annotation("long"));

    let loser = "y".repeat(300);
    let theirs = b.run_batch(&[&format!("SET sibling {loser}"), "SADD hiding x", "INCR deleted"]);
    a.run_batch(&["SET sibling v", "SET hiding v"]);
    a.merge_all(&[&theirs]);
    a.run_batch(&["SET deleted v"]);
    for key in ["sibling", "hiding", "deleted"] {
        assert!(!a.has_annotation(key), "{key}");
    }
    a.run_batch(&["SET long v", "SET sibling v", "SET hiding v"]);
    for key in ["long", "sibling", "hiding"] {
        assert!(a.has_annotation(key), "{key}");
    }
    // The baseline disappears once its owner has folded it.
    let folded = b.fetch(&Range::ALL, &a);
    a.merge_all(&folded.iter().collect::<Vec<_>>());
    assert!(a.has_annotation("deleted"));
}

/// Otherwise replaying a log of an earlier release would assign different dots.
#[test]
fn annotations_change_neither_deltas_nor_replies() {
    twins_agree(
        "SET K V;SET K N PX 30;SET K N;SET K N KEEPTTL;INCR K;DECRBY K N;APPEND K V;SETBIT K N 1;DEL K;DEL K K;PEXPIRE K 40;PERSIST K;\
        RENAME K K;COPY K K REPLACE;GETDEL K;MSET K V K N;HSET K F V;HINCRBY K F 2;HDEL K F;SADD K F;SREM K F;ZINCRBY K 1 F;PFADD K F;SUNIONSTORE K K K",
    );
}

/// In the mixed workload above, few counters stay plain for long.
#[test]
#[ignore = "second tier"]
fn annotations_change_nothing_for_counter_workloads() {
    let counting =
        "INCR K;INCR K;DECR K;INCRBY K N;DECRBY K N;INCRBY K 0;INCRBY K 4000000000000000000;".repeat(9);
    twins_agree(&format!("{counting}INCRBYFLOAT K 0.5;DEL K;DEL K;SET K N;PEXPIRE K 40"));
}

/// The annotation grows with each origin until it doesn't fit.
#[test]
fn counter_of_many_origins_outgrows_its_annotation() {
    let mut twins = [1, 1].map(Replica::new);
    twins[1].store.rules.annotates = false;
    let mut others = [2, 4, 5, 7, 8, 10, 11, 13, 14].map(Replica::new);
    let mut sum = 0;
    for (index, other) in others.iter_mut().enumerate() {
        let received = other.run_batch(&["INCRBY n 3"]);
        sum += 3 + 1;
        let [with, without] = twins.each_mut().map(|replica| {
            replica.merge_all(&[&received]);
            (replica.run_batch(&["INCR n"]), replica.state(), replica.call("GET n"))
        });
        assert_eq!(with, without);
        assert!(with.2.ends_with(&format!(" {sum}")), "{}", with.2);
        assert_eq!(twins[0].has_annotation("n"), index < 7, "{index}");
    }
}

/// The encoding of the total 35 ends in the character `0`, which the annotation omits while the counter's
/// value is 0.
#[test]
fn total_ending_in_the_value_is_still_a_counter() {
    let [mut a, mut b] = [1, 2].map(Replica::new);
    let mut deltas = Vec::from([a.run_batch(&["INCRBY n 35"]), b.run_batch(&["DECRBY n 35"])]);
    a.merge_all(&[&deltas[1]]);
    let annotated = a.materialized.between(DATABASE, 0, u64::MAX).next().expect("it has a note");
    assert_eq!((annotated.value, annotated.annotation[17] & 1), (&b"0"[..], 1));
    deltas.push(a.run_batch(&["INCR n"]));
    assert_eq!(a.call("GET n"), "$1 1");
    converge(&mut [a, b], deltas);
}

/// No known command produces these deltas, but they decode: an increment that removes another origin's
/// element, and one that is already present and removes itself.
#[test]
fn unusual_increment_matches_the_general_path() {
    for is_here in [false, true] {
        let [mut b, mut c] = [2, 4].map(Replica::new);
        let deltas = [b.run_batch(&["INCRBY n 3"]), c.run_batch(&["INCRBY n 4"])];
        let [theirs, new] = deltas.each_ref().map(|delta| {
            let item = crate::delta_items::read_delta(&delta.bytes)
                .expect("it is a delta")
                .1
                .into_batches()
                .flatten()
                .last();
            let Some(Item::Part { new, .. }) = item else { panic!("it adds to a string") };
            new
        });
        let [with, without] = [true, false].map(|annotates| {
            let mut replica = Replica::new(1);
            replica.store.rules.annotates = annotates;
            let (loc, mut touched) = (replica.store.locate(DATABASE, b"n", Part::String), Vec::new());
            let here = if is_here { &new } else { &theirs };
            replica.store.merge_part(loc, &[], here.clone(), &mut touched, &mut replica.materialized);
            replica.store.merge_part(
                loc,
                &[here[0].dot],
                new.clone(),
                &mut touched,
                &mut replica.materialized,
            );
            replica.store.finish_merge(touched, &mut replica.materialized);
            (replica.state(), replica.visible())
        });
        assert_eq!(with, without, "{is_here}");
    }
}

fn twins_agree(table: &str) {
    for seed in 0..150 {
        let mut rng = Rng::new(seed);
        let mut twins = [1, 2, 3].map(|node| [node, node].map(Replica::new));
        let mut deltas: Vec<Delta> = Vec::new();
        for step in 0..200 {
            let (node, other, action) = (rng.below(3) as usize, rng.below(3) as usize, rng.below(40));
            let commands: Vec<String> =
                (0..rng.between(1, 4)).map(|_| random_command(&mut rng, table)).collect();
            let ranges = twins[other][0].split(&Range::ALL, 3);
            let range = rng.pick(&ranges).expect("there is one");
            let (_, fetched) = twins[other][0].extract(range, usize::MAX);
            let received = rng.pick(&deltas[deltas.len().saturating_sub(6)..]).cloned();
            twins[node][0].store.rules.annotates = rng.chance(9, 10);
            twins[node][1].store.rules.annotates = false;
            let [with, without] = twins[node].each_mut().map(|replica| {
                replica.materialized.now = START.plus(step * 2);
                let mut replies = Vec::new();
                match (action, &received) {
                    (0, _) => replica.clear(),
                    (1..3, _) => *replica = replica.backup().restored(replica.materialized.now),
                    (3..6, _) => replica.remove_expired(),
                    (6..10, _) => {
                        replica
                            .store
                            .merge_range(range, &fetched, START, &mut replica.materialized)
                            .expect("it is a range");
                    }
                    (10..25, Some(delta)) => _ = replica.try_merge(delta).expect("it is a delta"),
                    _ => replies.extend(commands.iter().map(|line| replica.call(line))),
                }
                replica.check();
                (
                    replica.store.take_delta(),
                    replies,
                    replica.state(),
                    replica.visible(),
                    replica.digest(range),
                )
            });
            assert_eq!(with, without, "seed {seed}, step {step}");
            deltas.extend(with.0);
        }
    }
}

/// Specified in `docs/formats/available.md`.
#[test]
fn annotation_encoding_is_stable() {
    let [mut a, mut b] = [1, 2].map(Replica::new);
    let counted = b.run_batch(&["INCRBY n 5"]);
    a.run_batch(&["SET k value"]);
    a.merge_all(&[&counted]);
    let annotations = a
        .materialized
        .between(DATABASE, 0, u64::MAX)
        .map(|annotated| (annotated.key, hex(annotated.annotation)));
    let annotations: BTreeMap<&[u8], String> = annotations.collect();
    let golden = |text: &str| text.replace(' ', "");
    assert_eq!(annotations[&b"k"[..]], golden("01 0100000000000000 0200000000000000 13 01 00000168e5cf8b01"));
    assert_eq!(
        annotations[&b"n"[..]],
        golden("02 0200000000000000 0200000000000000 18 02 02 02 080000b2d3595bf006")
    );
}

#[test]
fn corrupt_annotation_is_rejected_on_load() {
    let mut replica = Replica::new(1);
    replica.run_batch(&["SET k v"]);
    let intact = replica.materialized.between(DATABASE, 0, u64::MAX).next().expect("it has a note");
    let load = |annotation: &[u8]| {
        store(Origin::default()).load_annotated(DATABASE, AnnotatedString { annotation, ..intact })
    };
    assert_eq!(load(intact.annotation), Ok(()));
    assert!((1..intact.annotation.len()).all(|end| load(&intact.annotation[..end]).is_err()));
    let member = [&intact.annotation[..17], &[0]].concat();
    assert!(load(&member).is_err());
}
