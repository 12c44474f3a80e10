//! A batch is visible entirely or not at all, whether it arrives as a delta or in ranges.

use super::cases::{assert_rule_needed, replicas};
use super::*;
use crate::bugs::Bugs;
use base::Rng;
use base::text::hex;

const KEYS: usize = 12;

impl Replica {
    /// Adds or removes one member in all sets, as one batch.
    fn change_all(&mut self, verb: &str, member: u64) -> Option<Delta> {
        (0..KEYS).for_each(|key| drop(self.call(&format!("{verb} s{key} {member}"))));
        self.store.take_delta()
    }

    /// Flushes the database and adds a member to all sets, as one batch.
    fn flush_and_add(&mut self, member: u64) -> Delta {
        self.clear();
        self.change_all("SADD", member).expect("it is a change")
    }

    /// Asserts that all sets have the same members, and returns their number.
    fn assert_atomic(&mut self) -> usize {
        let mut has = |key, member| self.call(&format!("SISMEMBER s{key} {member}")) == ":1";
        let sets: Vec<Vec<u64>> = (0..KEYS).map(|key| (0..4).filter(|it| has(key, *it)).collect()).collect();
        assert!(sets.windows(2).all(|pair| pair[0] == pair[1]), "a batch is partly visible: {sets:?}");
        sets[0].len()
    }

    /// Compares one range, and fetches it if it differs.
    fn repair_range(&mut self, range: &Range, with: &Replica) {
        if !self.store.match_range(range, with.digest(range), with.store.context(), &mut self.materialized) {
            self.fetch(range, with);
        }
    }

    fn commit_repair(&mut self) {
        while !self.store.commit_repair(&mut self.materialized) {
            assert!(self.store.is_committing_repair() && self.store.take_delta().is_none());
        }
        assert!(!self.store.is_repairing() && !self.store.is_committing_repair());
    }
}

fn staging<const N: usize>(bugs: Bugs) -> [Replica; N] {
    replicas(bugs).map(|mut replica| {
        replica.store.rules.stages_ranges = true;
        replica.store.rules.defers_flushes = true;
        replica
    })
}

/// Four ranges that cover all positions, each with some of the sets.
fn quarters() -> Vec<Range> {
    let mut replica = Replica::new(1);
    replica.change_all("SADD", 0);
    let ranges = replica.split(&Range::ALL, 4);
    assert_eq!(ranges.len(), 4);
    ranges
}

#[test]
fn ranges_are_invisible_until_commit() {
    let [mut a, mut b] = staging(Bugs::default());
    a.change_all("SADD", 0);
    for range in &quarters() {
        assert_eq!(b.store.is_repair_complete(), !b.store.is_repairing());
        b.repair_range(range, &a);
        assert_eq!(b.assert_atomic(), 0);
    }
    assert!(b.store.is_repair_complete());
    b.commit_repair();
    assert_eq!(b.assert_atomic(), 1);
    assert_converged(&mut [a, b]);
}

/// Each range brings copies of elements that the repairing replica has deleted.
#[test]
fn copies_that_a_repair_brings_are_removed_in_one_batch() {
    let [mut a, mut b] = staging(Bugs::default());
    let ahead = START.plus(86_400_000);
    for replica in [&mut a, &mut b] {
        replica.store.enable(Rule::Generations);
        replica.materialized.now = ahead;
    }
    b.merge_all(&[&a.change_all("SADD", 0).expect("it is a change")]);
    b.change_all("SREM", 0);
    for replica in [&mut a, &mut b] {
        replica.materialized.now = START;
        replica.store.rewind((ahead, START), crate::Rewrite::Copy, &mut replica.materialized);
        replica.store.take_delta();
    }
    quarters().iter().for_each(|range| b.repair_range(range, &a));
    b.commit_repair();
    assert_eq!((a.assert_atomic(), b.assert_atomic()), (1, 0));
    a.merge_all(&[&b.store.take_delta().expect("the copies are removed")]);
    assert_eq!(a.assert_atomic(), 0);
}

#[test]
fn interrupted_repair_has_no_effect() {
    fn case(bugs: Bugs) {
        let [mut a, mut b] = staging(bugs);
        a.change_all("SADD", 0);
        quarters()[..3].iter().for_each(|range| b.repair_range(range, &a));
        b.commit_repair();
        assert_eq!(b.assert_atomic(), 0);
    }
    assert_rule_needed(case, |bugs| bugs.partial_repairs_commit = true);
}

#[test]
fn batch_between_two_ranges_needs_its_delta() {
    fn case(bugs: Bugs) {
        for is_delivered in [false, true] {
            let ([mut a, mut b], ranges) = (staging(bugs), quarters());
            a.change_all("SADD", 0);
            ranges[..2].iter().for_each(|range| b.repair_range(range, &a));
            let between = a.change_all("SADD", 1).expect("it is a change");
            ranges[2..].iter().for_each(|range| b.repair_range(range, &a));
            if is_delivered {
                b.merge_all(&[&between]);
            }
            b.commit_repair();
            assert_eq!(b.assert_atomic(), if is_delivered { 2 } else { 0 });
        }
    }
    assert_rule_needed(case, |bugs| bugs.partial_repairs_commit = true);
}

/// The completeness check must include the contexts of matched ranges, not only those of fetched ones.
#[test]
fn range_equal_through_a_later_deletion_needs_its_delta() {
    let ([mut a, mut b], ranges) = (staging(Bugs::default()), quarters());
    a.change_all("SADD", 0);
    ranges[..2].iter().for_each(|range| b.repair_range(range, &a));
    let removed = a.change_all("SREM", 0).expect("it is a change");
    ranges[2..].iter().for_each(|range| b.repair_range(range, &a));
    assert!(!b.store.is_repair_complete());
    b.merge_all(&[&removed]);
    assert!(b.store.is_repair_complete());
    b.commit_repair();
    assert_converged(&mut [a, b]);
}

/// In the matched range the delta's elements count as deleted; in the other ranges they don't yet.
#[test]
fn overtaken_delta_is_staged_until_commit() {
    fn case(bugs: Bugs) {
        let ([mut a, mut b], ranges) = (staging(bugs), quarters());
        let added = a.change_all("SADD", 0).expect("it is a change");
        let removed = a.change_all("SREM", 0).expect("it is a change");
        b.repair_range(&ranges[0], &a);
        let merged = b.try_merge(&added);
        assert_eq!((b.assert_atomic(), merged), (0, Ok(MergeOutcome::Pending)));
        b.commit_repair();
        assert_eq!(b.assert_atomic(), 1);
        b.merge_all(&[&removed]);
        assert_converged(&mut [a, b]);
    }
    assert_rule_needed(case, |bugs| bugs.overtaken_deltas_apply = true);
}

/// b receives a's flush before its dependencies, and c doesn't receive it. The ranges of both have the same
/// context, so they must have the same batches.
#[test]
fn early_flush_does_not_leak_into_ranges() {
    fn case(bugs: Bugs) {
        let ([mut a, mut b, mut c, mut d], ranges) = (staging(bugs), quarters());
        let added = a.change_all("SADD", 0).expect("it is a change");
        let missed = a.run_batch(&["SET k v"]);
        b.merge_all(&[&added, &a.flush_and_add(1)]);
        c.merge_all(&[&added]);
        ranges.iter().zip([&b, &b, &c, &c]).for_each(|(range, other)| d.repair_range(range, other));
        d.commit_repair();
        assert_eq!(d.assert_atomic(), 1);
        b.merge_all(&[&missed]);
        assert_converged(&mut [a, b]);
    }
    assert_rule_needed(case, |bugs| bugs.early_flushes_apply = true);
}

/// Otherwise a replica that is far behind could never be repaired while a database is flushed repeatedly.
#[test]
fn flush_between_two_ranges_does_not_abort_repair() {
    let ([mut a, mut b], ranges) = (staging(Bugs::default()), quarters());
    a.change_all("SADD", 0);
    for (member, range) in ranges.iter().enumerate() {
        b.repair_range(range, &a);
        assert_eq!(b.try_merge(&a.flush_and_add(member as u64)), Ok(MergeOutcome::Pending));
    }
    b.commit_repair();
    assert_eq!(b.store.pending_flush_dots().count(), 0);
    assert_converged(&mut [a, b]);
}

/// Otherwise, after a three-way partition heals, the replicas would keep aborting each other's repairs.
#[test]
fn replica_under_repair_serves_complete_ranges() {
    let ([mut a, mut b, mut c], ranges) = (staging(Bugs::default()), quarters());
    c.merge_all(&[&a.change_all("SADD", 0).expect("it is a change")]);
    c.change_all("SADD", 1);
    c.change_all("SREM", 1);
    a.repair_range(&ranges[0], &c);
    assert!(a.store.is_repairing());
    ranges.iter().for_each(|range| b.repair_range(range, &a));
    b.commit_repair();
    assert_eq!(b.assert_atomic(), 1);
}

#[test]
fn rewind_aborts_repair() {
    let [mut a, mut b] = staging(Bugs::default());
    a.change_all("SADD", 0);
    b.repair_range(&Range::ALL, &a);
    assert!(b.store.is_repairing());
    b.store.rewind((START, START), crate::Rewrite::Restamp, &mut b.materialized);
    assert!(!b.store.is_repairing());
}

/// Deltas are reordered or lost, ranges come from any replica at any time, repairs end at any point, and
/// replicas restart from snapshots.
#[test]
fn random_schedules_keep_batches_atomic_and_converge() {
    let _passed = ["repair_would_split_batch", "repair_overtook_delta", "deferred_batch_merged"]
        .map(base::marks::expect);
    let (ranges, mut effective) = (quarters(), 0);
    for seed in 0..600 {
        let (mut rng, mut all, mut deltas) = (Rng::new(seed), staging::<3>(Bugs::default()), Vec::new());
        let mut next = [0; 3];
        for _ in 0..120 {
            let to = rng.below(3) as usize;
            let from = (to + 1 + usize::from(rng.chance(1, 8))) % 3;
            let [replica, other] = all.get_disjoint_mut([to, from]).expect("they are two");
            match rng.below(16) {
                0 if rng.chance(1, 3) => deltas.push(replica.flush_and_add(rng.below(4))),
                0 => deltas.extend(replica.change_all("SADD", rng.below(4))),
                1 | 2 => deltas.extend(replica.change_all("SREM", rng.below(4))),
                3..=5 => drop(rng.pick(&deltas).map(|delta| replica.merge_all(&[delta]))),
                6 => {
                    let mut restored = replica.backup().restored(START);
                    restored.store.rules.stages_ranges = true;
                    assert_eq!(restored.store.is_repair_complete(), replica.store.is_repair_complete());
                    assert!(restored.store.pending_flush_dots().eq(replica.store.pending_flush_dots()));
                    *replica = restored;
                }
                _ if next[to] == ranges.len() || rng.chance(1, 12) => {
                    let before = replica.state();
                    replica.commit_repair();
                    (next[to], effective) = (0, effective + usize::from(replica.state() != before));
                }
                _ => {
                    replica.repair_range(&ranges[next[to]], other);
                    next[to] += 1;
                }
            }
            replica.assert_atomic();
        }
        all.iter_mut().for_each(Replica::commit_repair);
        for [to, from] in [[0, 1], [0, 2], [1, 0], [2, 0]] {
            let [replica, other] = all.get_disjoint_mut([to, from]).expect("they are two");
            ranges.iter().for_each(|range| replica.repair_range(range, other));
            replica.commit_repair();
        }
        assert_converged(&mut all);
    }
    assert!(effective > 600, "{effective}");
}

#[test]
fn standalone_replica_has_same_state_without_deltas() {
    let [mut standalone, mut replicated] = [Replica::new(1), Replica::new(1)];
    standalone.store.rules.is_standalone = true;
    for line in
        ["SET k v", "SET k w", "INCR n", "SADD s a b", "GET k", "SREM s c", "DEL s n", "FLUSHDB", "SET k x"]
    {
        for replica in [&mut standalone, &mut replicated] {
            if line == "FLUSHDB" { replica.clear() } else { drop(replica.call(line)) }
        }
        replicated.store.take_delta();
        assert_eq!((standalone.store.take_delta(), standalone.state()), (None, replicated.state()), "{line}");
    }
    standalone.store.rules.is_standalone = false;
    assert_eq!(standalone.run_batch(&["SET k y"]), replicated.run_batch(&["SET k y"]));
}

#[test]
fn staged_encoding_is_stable() {
    let [mut a, mut b] = staging(Bugs::default());
    a.run_batch(&["SADD s m"]);
    b.repair_range(&Range::ALL, &a);
    let (range, bytes) = a.extract(&Range::ALL, usize::MAX);
    let range = hex(&base::codec::Encode::to_bytes(&range));
    let golden = format!("0102 00 08{range} {:02x}{}", bytes.len(), hex(&bytes));
    assert_eq!(hex(&b.backup().store_chunks[1]), golden.replace(' ', ""));
}

#[test]
fn deferred_encoding_is_stable() {
    let [mut a, mut b] = staging(Bugs::default());
    a.run_batch(&["SADD s m"]);
    let early = a.flush_and_add(0);
    b.merge_all(&[&early]);
    assert_eq!(hex(&b.backup().store_chunks[1]), format!("0103{}", hex(&early.bytes)));
}
