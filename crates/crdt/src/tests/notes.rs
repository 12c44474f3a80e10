//! A string is kept once where it can be, and it makes no difference to anybody where it is kept.

use super::plain::chosen;
use super::*;
use crate::entries::{Item, Part};
use base::Rng;
use base::database::notes::{NOTED_BYTES_MAX, Noted};

impl Copy {
    /// Whether a key that is there is kept once.
    fn has_note(&mut self, key: &str) -> bool {
        self.check();
        assert_eq!(self.ask(&format!("EXISTS {key}")), ":1");
        self.shown.keyspace.is_noted(DATABASE, key.as_bytes())
    }
}

#[test]
fn strings_are_kept_once_however_they_came() {
    let [mut a, mut b, mut c] = [1, 2, 4].map(Copy::new);
    let written = a.does(&[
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
    b.hears(&[&written]);
    c.fetches(&Range::WHOLE, &a);
    let mut loaded = a.backup().restored(START);
    for copy in [&mut a, &mut b, &mut c, &mut loaded] {
        for key in ["plain", "volatile", "counter", "both", "grown", "renewed", "moved", "copied", "replaced"]
        {
            assert!(copy.has_note(key), "{key}");
        }
        assert_eq!(copy.store.databases[&DATABASE].keys(0, u64::MAX).count(), 0);
        assert_eq!(copy.store.census().keys, 9);
    }
    assert_equal(&mut [a, b, c, loaded]);
}

#[test]
fn what_doesn_t_fit_into_a_note_has_an_entry_until_it_does() {
    let [mut a, mut b] = [1, 2].map(Copy::new);
    a.does(&[&format!("SET long {}", "x".repeat(NOTED_BYTES_MAX))]);
    assert!(a.has_note("long"));
    a.does(&["APPEND long x"]);
    assert!(!a.has_note("long"));

    let loser = "y".repeat(300);
    let theirs = b.does(&[&format!("SET sibling {loser}"), "SADD hiding x", "INCR deleted"]);
    a.does(&["SET sibling v", "SET hiding v"]);
    a.hears(&[&theirs]);
    a.does(&["SET deleted v"]);
    for key in ["sibling", "hiding", "deleted"] {
        assert!(!a.has_note(key), "{key}");
    }
    a.does(&["SET long v", "SET sibling v", "SET hiding v"]);
    for key in ["long", "sibling", "hiding"] {
        assert!(a.has_note(key), "{key}");
    }
    // The floor goes when its owner has heard of it.
    let folded = b.fetches(&Range::WHOLE, &a);
    a.hears(&folded.iter().collect::<Vec<_>>());
    assert!(a.has_note("deleted"));
}

/// Or a log that an earlier release wrote would give other dots when it is read again.
#[test]
fn with_notes_or_without_a_copy_tells_and_shows_the_same() {
    twins_agree(
        "SET K V;SET K N PX 30;SET K N;SET K N KEEPTTL;INCR K;DECRBY K N;APPEND K V;SETBIT K N 1;DEL K;DEL K K;PEXPIRE K 40;PERSIST K;\
        RENAME K K;COPY K K REPLACE;GETDEL K;MSET K V K N;HSET K F V;HINCRBY K F 2;HDEL K F;SADD K F;SREM K F;ZINCRBY K 1 F;PFADD K F;SUNIONSTORE K K K",
    );
}

/// There few counters stay plain for long.
#[test]
fn so_it_is_where_nearly_all_is_counting() {
    let counting =
        "INCR K;INCR K;DECR K;INCRBY K N;DECRBY K N;INCRBY K 0;INCRBY K 4000000000000000000;".repeat(9);
    twins_agree(&format!("{counting}INCRBYFLOAT K 0.5;DEL K;DEL K;SET K N;PEXPIRE K 40"));
}

/// Its note grows with each, until it doesn't fit.
#[test]
fn a_counter_of_many_starts_is_the_same_with_notes_or_without() {
    let mut twins = [1, 1].map(Copy::new);
    twins[1].store.rules.is_noting = false;
    let mut others = [2, 4, 5, 7, 8, 10, 11, 13, 14].map(Copy::new);
    let mut sum = 0;
    for (index, other) in others.iter_mut().enumerate() {
        let heard = other.does(&["INCRBY n 3"]);
        sum += 3 + 1;
        let [with, without] = twins.each_mut().map(|copy| {
            copy.hears(&[&heard]);
            (copy.does(&["INCR n"]), copy.state(), copy.ask("GET n"))
        });
        assert_eq!(with, without);
        assert!(with.2.ends_with(&format!(" {sum}")), "{}", with.2);
        assert_eq!(twins[0].has_note("n"), index < 7, "{index}");
    }
}

/// A total of 35 ends in the byte `0`, so a note leaves that out while the counter reads 0.
#[test]
fn a_total_that_ends_in_what_is_read_is_still_a_total() {
    let [mut a, mut b] = [1, 2].map(Copy::new);
    let mut deltas = Vec::from([a.does(&["INCRBY n 35"]), b.does(&["DECRBY n 35"])]);
    a.hears(&[&deltas[1]]);
    let noted = a.shown.between(DATABASE, 0, u64::MAX).next().expect("it has a note");
    assert_eq!((noted.value, noted.note[17] & 1), (&b"0"[..], 1));
    deltas.push(a.does(&["INCR n"]));
    assert_eq!(a.ask("GET n"), "$1 1");
    settle(&mut [a, b], deltas);
}

/// No command is known to make such changes, but their bytes can be read: an addition that removes another start's, or one that is here and removes itself.
#[test]
fn an_odd_addition_comes_to_the_same_with_notes_or_without() {
    for is_here in [false, true] {
        let [mut b, mut c] = [2, 4].map(Copy::new);
        let deltas = [b.does(&["INCRBY n 3"]), c.does(&["INCRBY n 4"])];
        let [theirs, new] = deltas.each_ref().map(|delta| {
            let item = crate::merge::read(&delta.bytes).expect("it is a delta").1.pop();
            let Some(Item::Part { new, .. }) = item else { panic!("it adds to a string") };
            new
        });
        let [with, without] = [true, false].map(|is_noting| {
            let mut copy = Copy::new(1);
            copy.store.rules.is_noting = is_noting;
            let (spot, mut touched) = (copy.store.spot(DATABASE, b"n", Part::Text), Vec::new());
            let here = if is_here { &new } else { &theirs };
            copy.store.take_in(spot, &[], here.clone(), &mut touched, &mut copy.shown);
            copy.store.take_in(spot, &[here[0].dot], new.clone(), &mut touched, &mut copy.shown);
            copy.store.finish(touched, &mut copy.shown);
            (copy.state(), copy.visible())
        });
        assert_eq!(with, without, "{is_here}");
    }
}

fn twins_agree(table: &str) {
    for seed in 0..150 {
        let mut rng = Rng::new(seed);
        let mut twins = [1, 2, 3].map(|node| [node, node].map(Copy::new));
        let mut told: Vec<Delta> = Vec::new();
        for step in 0..200 {
            let (node, other, what) = (rng.below(3) as usize, rng.below(3) as usize, rng.below(40));
            let commands: Vec<String> = (0..rng.between(1, 4)).map(|_| chosen(&mut rng, table)).collect();
            let ranges = twins[other][0].split(&Range::WHOLE, 3);
            let range = rng.pick(&ranges).expect("there is one");
            let (_, fetched) = twins[other][0].extract(range, usize::MAX);
            let heard = rng.pick(&told[told.len().saturating_sub(6)..]).cloned();
            twins[node][0].store.rules.is_noting = rng.chance(9, 10);
            twins[node][1].store.rules.is_noting = false;
            let [with, without] = twins[node].each_mut().map(|copy| {
                copy.shown.now = START.plus(step * 2);
                let mut replies = Vec::new();
                match (what, &heard) {
                    (0, _) => copy.clear(),
                    (1..3, _) => *copy = copy.backup().restored(copy.shown.now),
                    (3..6, _) => copy.remove_expired(),
                    (6..10, _) => {
                        copy.store
                            .merge_range(range, &fetched, START, &mut copy.shown)
                            .expect("it is a range");
                    }
                    (10..25, Some(delta)) => _ = copy.try_merge(delta).expect("it is a delta"),
                    _ => replies.extend(commands.iter().map(|words| copy.ask(words))),
                }
                copy.check();
                (copy.store.take_delta(), replies, copy.state(), copy.visible(), copy.digest(range))
            });
            assert_eq!(with, without, "seed {seed}, step {step}");
            told.extend(with.0);
        }
    }
}

/// Drawn in `docs/formats/available.md`.
#[test]
fn the_bytes_of_a_note_never_change() {
    let [mut a, mut b] = [1, 2].map(Copy::new);
    let counted = b.does(&["INCRBY n 5"]);
    a.does(&["SET k value"]);
    a.hears(&[&counted]);
    let notes = a.shown.between(DATABASE, 0, u64::MAX).map(|noted| (noted.key, formats::hex(noted.note)));
    let notes: BTreeMap<&[u8], String> = notes.collect();
    let golden = |text: &str| text.replace(' ', "");
    assert_eq!(notes[&b"k"[..]], golden("01 0100000000000000 0200000000000000 13 01 00000168e5cf8b01"));
    assert_eq!(
        notes[&b"n"[..]],
        golden("02 0200000000000000 0200000000000000 18 02 02 02 080000b2d3595bf006")
    );
}

#[test]
fn a_note_that_is_broken_is_refused_when_it_is_loaded() {
    let mut copy = Copy::new(1);
    copy.does(&["SET k v"]);
    let whole = copy.shown.between(DATABASE, 0, u64::MAX).next().expect("it has a note");
    let load = |note: &[u8]| store(Origin::default()).load_noted(DATABASE, Noted { note, ..whole });
    assert_eq!(load(whole.note), Ok(()));
    assert!((1..whole.note.len()).all(|end| load(&whole.note[..end]).is_err()));
    let member = [&whole.note[..17], &[0]].concat();
    assert!(load(&member).is_err());
}
