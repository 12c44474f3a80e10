//! A batch shows whole or not at all, however it comes (COUNTEREXAMPLES.md, 28).

use super::cases::{copies, proves};
use super::*;
use crate::bugs::Bugs;
use base::Rng;

const KEYS: usize = 12;

impl Copy {
    /// Does the same to a member of all sets, in one batch.
    fn changes_all(&mut self, verb: &str, member: u64) -> Option<Delta> {
        (0..KEYS).for_each(|key| drop(self.ask(&format!("{verb} s{key} {member}"))));
        self.store.take_delta()
    }

    /// Empties the database and adds a member to all sets, in one batch.
    fn begins_anew(&mut self, member: u64) -> Delta {
        self.clear();
        self.changes_all("SADD", member).expect("it is a change")
    }

    /// Panics unless all sets have the same members; how many.
    fn shows_whole(&mut self) -> usize {
        let mut has = |key, member| self.ask(&format!("SISMEMBER s{key} {member}")) == ":1";
        let sets: Vec<Vec<u64>> = (0..KEYS).map(|key| (0..4).filter(|it| has(key, *it)).collect()).collect();
        assert!(sets.windows(2).all(|pair| pair[0] == pair[1]), "a batch shows in part: {sets:?}");
        sets[0].len()
    }

    /// One step of a repair.
    fn compares(&mut self, range: &Range, with: &Copy) {
        if !self.store.agree(range, with.digest(range), with.store.context(), &mut self.shown) {
            self.fetches(range, with);
        }
    }

    fn concludes(&mut self) {
        while !self.store.conclude(&mut self.shown) {
            assert!(self.store.is_concluding() && self.store.take_delta().is_none());
        }
        assert!(!self.store.is_repairing() && !self.store.is_concluding());
    }
}

fn holding<const N: usize>(bugs: Bugs) -> [Copy; N] {
    copies(bugs).map(|mut copy| {
        copy.store.rules.is_holding = true;
        copy.store.rules.is_deferring = true;
        copy
    })
}

/// Quarters of everything, in each of which there are some of the sets.
fn quarters() -> Vec<Range> {
    let mut copy = Copy::new(1);
    copy.changes_all("SADD", 0);
    let ranges = copy.split(&Range::WHOLE, 4);
    assert_eq!(ranges.len(), 4);
    ranges
}

#[test]
fn ranges_show_nothing_until_all_have_come() {
    let [mut a, mut b] = holding(Bugs::default());
    a.changes_all("SADD", 0);
    for range in &quarters() {
        assert_eq!(b.store.holds_whole(), !b.store.is_repairing());
        b.compares(range, &a);
        assert_eq!(b.shows_whole(), 0);
    }
    assert!(b.store.holds_whole());
    b.concludes();
    assert_eq!(b.shows_whole(), 1);
    assert_equal(&mut [a, b]);
}

#[test]
fn a_repair_that_breaks_off_leaves_nothing() {
    fn case(bugs: Bugs) {
        let [mut a, mut b] = holding(bugs);
        a.changes_all("SADD", 0);
        quarters()[..3].iter().for_each(|range| b.compares(range, &a));
        b.concludes();
        assert_eq!(b.shows_whole(), 0);
    }
    proves(case, |bugs| bugs.uneven_ranges_are_taken = true);
}

#[test]
fn a_batch_that_is_made_between_two_ranges_must_come_by_itself() {
    fn case(bugs: Bugs) {
        for is_told in [false, true] {
            let ([mut a, mut b], ranges) = (holding(bugs), quarters());
            a.changes_all("SADD", 0);
            ranges[..2].iter().for_each(|range| b.compares(range, &a));
            let between = a.changes_all("SADD", 1).expect("it is a change");
            ranges[2..].iter().for_each(|range| b.compares(range, &a));
            if is_told {
                b.hears(&[&between]);
            }
            b.concludes();
            assert_eq!(b.shows_whole(), if is_told { 2 } else { 0 });
        }
    }
    proves(case, |bugs| bugs.uneven_ranges_are_taken = true);
}

/// Found by the test of whatever happens: only what the fetched ranges had seen was looked at.
#[test]
fn a_range_that_is_equal_because_of_a_later_deletion_waits_for_that() {
    let ([mut a, mut b], ranges) = (holding(Bugs::default()), quarters());
    a.changes_all("SADD", 0);
    ranges[..2].iter().for_each(|range| b.compares(range, &a));
    let removed = a.changes_all("SREM", 0).expect("it is a change");
    ranges[2..].iter().for_each(|range| b.compares(range, &a));
    assert!(!b.store.holds_whole());
    b.hears(&[&removed]);
    assert!(b.store.holds_whole());
    b.concludes();
    assert_equal(&mut [a, b]);
}

/// Where a range is equal, what the delta adds counts as deleted; elsewhere it doesn't yet.
#[test]
fn a_delta_that_a_comparison_has_overtaken_waits_for_the_end() {
    fn case(bugs: Bugs) {
        let ([mut a, mut b], ranges) = (holding(bugs), quarters());
        let added = a.changes_all("SADD", 0).expect("it is a change");
        let removed = a.changes_all("SREM", 0).expect("it is a change");
        b.compares(&ranges[0], &a);
        let merged = b.try_merge(&added);
        assert_eq!((b.shows_whole(), merged), (0, Ok(Merged::Held)));
        b.concludes();
        assert_eq!(b.shows_whole(), 1);
        b.hears(&[&removed]);
        assert_equal(&mut [a, b]);
    }
    proves(case, |bugs| bugs.overtaken_deltas_are_taken = true);
}

/// b hears that a has emptied the database, without having all that a had. Its ranges and those of c, who has heard nothing, say that the same was seen.
#[test]
fn who_hears_too_early_that_a_database_was_emptied_gives_whole_ranges() {
    fn case(bugs: Bugs) {
        let ([mut a, mut b, mut c, mut d], ranges) = (holding(bugs), quarters());
        let added = a.changes_all("SADD", 0).expect("it is a change");
        let missed = a.does(&["SET k v"]);
        b.hears(&[&added, &a.begins_anew(1)]);
        c.hears(&[&added]);
        ranges.iter().zip([&b, &b, &c, &c]).for_each(|(range, other)| d.compares(range, other));
        d.concludes();
        assert_eq!(d.shows_whole(), 1);
        b.hears(&[&missed]);
        assert_equal(&mut [a, b]);
    }
    proves(case, |bugs| bugs.early_batches_are_taken = true);
}

/// Or a copy that lacks much would never be repaired while somebody empties a database again and again.
#[test]
fn a_database_that_is_emptied_between_two_ranges_spoils_no_repair() {
    let ([mut a, mut b], ranges) = (holding(Bugs::default()), quarters());
    a.changes_all("SADD", 0);
    for (member, range) in ranges.iter().enumerate() {
        b.compares(range, &a);
        assert_eq!(b.try_merge(&a.begins_anew(member as u64)), Ok(Merged::Held));
    }
    b.concludes();
    assert_eq!(b.store.unclaimed().count(), 0);
    assert_equal(&mut [a, b]);
}

/// Or three sides that come together would spoil each other's repairs again and again.
#[test]
fn a_copy_that_is_being_repaired_gives_whole_ranges() {
    let ([mut a, mut b, mut c], ranges) = (holding(Bugs::default()), quarters());
    c.hears(&[&a.changes_all("SADD", 0).expect("it is a change")]);
    c.changes_all("SADD", 1);
    c.changes_all("SREM", 1);
    a.compares(&ranges[0], &c);
    assert!(a.store.is_repairing());
    ranges.iter().for_each(|range| b.compares(range, &a));
    b.concludes();
    assert_eq!(b.shows_whole(), 1);
}

#[test]
fn what_is_held_is_forgotten_when_the_time_is_set_back() {
    let [mut a, mut b] = holding(Bugs::default());
    a.changes_all("SADD", 0);
    b.compares(&Range::WHOLE, &a);
    assert!(b.store.is_repairing());
    b.store.rewind(START, &mut b.shown);
    assert!(!b.store.is_repairing());
}

/// Deltas come in any order or never, ranges from anybody at any moment, repairs end at any point, and copies go on from their snapshots.
#[test]
fn whatever_happens_batches_are_whole_and_copies_become_equal() {
    let _passed = [
        "a_repair_would_bring_batches_in_part",
        "a_repair_has_overtaken_a_delta",
        "a_deferred_batch_is_taken_in",
    ]
    .map(base::marks::expect);
    let (ranges, mut brought) = (quarters(), 0);
    for seed in 0..600 {
        let (mut rng, mut all, mut deltas) = (Rng::new(seed), holding::<3>(Bugs::default()), Vec::new());
        let mut next = [0; 3];
        for _ in 0..120 {
            let to = rng.below(3) as usize;
            let from = (to + 1 + usize::from(rng.chance(1, 8))) % 3;
            let [copy, other] = all.get_disjoint_mut([to, from]).expect("they are two");
            match rng.below(16) {
                0 if rng.chance(1, 3) => deltas.push(copy.begins_anew(rng.below(4))),
                0 => deltas.extend(copy.changes_all("SADD", rng.below(4))),
                1 | 2 => deltas.extend(copy.changes_all("SREM", rng.below(4))),
                3..=5 => drop(rng.pick(&deltas).map(|delta| copy.hears(&[delta]))),
                6 => {
                    let mut again = copy.backup().restored(START);
                    again.store.rules.is_holding = true;
                    assert_eq!(again.store.holds_whole(), copy.store.holds_whole());
                    assert!(again.store.unclaimed().eq(copy.store.unclaimed()));
                    *copy = again;
                }
                _ if next[to] == ranges.len() || rng.chance(1, 12) => {
                    let before = copy.state();
                    copy.concludes();
                    (next[to], brought) = (0, brought + usize::from(copy.state() != before));
                }
                _ => {
                    copy.compares(&ranges[next[to]], other);
                    next[to] += 1;
                }
            }
            copy.shows_whole();
        }
        all.iter_mut().for_each(Copy::concludes);
        for [to, from] in [[0, 1], [0, 2], [1, 0], [2, 0]] {
            let [copy, other] = all.get_disjoint_mut([to, from]).expect("they are two");
            ranges.iter().for_each(|range| copy.compares(range, other));
            copy.concludes();
        }
        assert_equal(&mut all);
    }
    assert!(brought > 600, "{brought}");
}

#[test]
fn a_copy_that_is_alone_makes_no_deltas_and_is_the_same() {
    let [mut alone, mut told] = [Copy::new(1), Copy::new(1)];
    alone.store.rules.is_alone = true;
    for words in
        ["SET k v", "SET k w", "INCR n", "SADD s a b", "GET k", "SREM s c", "DEL s n", "FLUSHDB", "SET k x"]
    {
        for copy in [&mut alone, &mut told] {
            if words == "FLUSHDB" { copy.clear() } else { drop(copy.ask(words)) }
        }
        told.store.take_delta();
        assert_eq!((alone.store.take_delta(), alone.state()), (None, told.state()), "{words}");
    }
    alone.store.rules.is_alone = false;
    assert_eq!(alone.does(&["SET k y"]), told.does(&["SET k y"]));
}

#[test]
fn the_bytes_of_what_is_held_never_change() {
    let [mut a, mut b] = holding(Bugs::default());
    a.does(&["SADD s m"]);
    b.compares(&Range::WHOLE, &a);
    let (range, bytes) = a.extract(&Range::WHOLE, usize::MAX);
    let range = formats::hex(&base::codec::Encode::to_bytes(&range));
    let golden = format!("0102 00 08{range} {:02x}{}", bytes.len(), formats::hex(&bytes));
    assert_eq!(formats::hex(&b.backup().pieces[1]), golden.replace(' ', ""));
}

#[test]
fn the_bytes_of_what_is_deferred_never_change() {
    let [mut a, mut b] = holding(Bugs::default());
    a.does(&["SADD s m"]);
    let early = a.begins_anew(0);
    b.hears(&[&early]);
    assert_eq!(formats::hex(&b.backup().pieces[1]), format!("0103{}", formats::hex(&early.bytes)));
}
