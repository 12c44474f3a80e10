use super::cases::assert_rule_needed;
use super::generations::{assert_all, replicas, share};
use super::*;
use crate::bugs::Bugs;
use std::vec;

#[test]
fn changes_to_different_bits_all_survive() {
    fn case(bugs: Bugs) {
        let mut all: [Replica; 3] = replicas(bugs);
        let deltas =
            (0..600).map(|bit| all[bit % 3].run_batch(&[&format!("SETBIT k {} 1", bit * 7)])).collect();
        converge(&mut all, deltas);
        assert_all(&mut all, "BITCOUNT k", ":600");
        let compacted = all[0].collect(None);
        converge(&mut all, compacted);
        assert_all(&mut all, "BITCOUNT k", ":600");
        assert_eq!(all[1].store.stats().elements, 5);
    }
    assert_rule_needed(case, |bugs| bugs.bitmaps_are_one_value = true);
}

#[test]
fn the_later_change_of_a_bit_or_a_field_wins() {
    for (earlier, later, read, reply) in [
        ("SETBIT k 3 1", "SETBIT k 3 0", "GETBIT k 3", ":0"),
        ("SETBIT k 3 0", "SETBIT k 3 1", "GETBIT k 3", ":1"),
        ("BITFIELD k SET u8 1020 15", "BITFIELD k SET u8 1020 240", "BITFIELD k GET u8 1020", "*1 :240"),
    ] {
        let mut all: [Replica; 2] = replicas(Bugs::default());
        share(&mut all, &["SETBIT k 0 1", "SETBIT k 1 1", "SETBIT k 2 1"]);
        all[1].step();
        let mut deltas = vec![all[0].run_batch(&[earlier]), all[1].run_batch(&[later])];
        all[0].step();
        // Changes of neighbouring bits don't make the earlier one newer.
        deltas.push(all[0].run_batch(&["SETBIT k 4 1"]));
        all[1].step();
        converge(&mut all, deltas);
        assert_all(&mut all, read, reply);
    }
}

#[test]
fn a_concurrent_set_wins() {
    for first in ["SETBIT k 0 1", "SET k old"] {
        let mut all: [Replica; 2] = replicas(Bugs::default());
        share(&mut all, &[first]);
        let set = all[0].run_batch(&["SET k new"]);
        let deltas = vec![set, all[1].run_batch(&["SETBIT k 2000 1"])];
        converge(&mut all, deltas);
        assert_all(&mut all, "GET k", "$3 new");
    }
}

#[test]
fn a_change_ships_its_own_size_and_a_dense_bitmap_takes_a_few_times_its_own() {
    let [mut a] = replicas(Bugs::default());
    for bit in (0..80_000).step_by(8) {
        assert!(a.run_batch(&[&format!("SETBIT k {bit} 1")]).bytes.len() < 100);
    }
    a.collect(None);
    let digests = 4096 * size_of::<Digest>() as u64;
    assert!(a.store.stats().memory_bytes - digests < 3 * 10_000, "{:?}", a.store.stats());
}

#[test]
fn a_compaction_does_not_undo_a_concurrent_deletion() {
    fn case(bugs: Bugs) {
        for flushes in [false, true] {
            let mut all: [Replica; 3] = replicas(bugs);
            share(&mut all, &["SETBIT k 0 1", "SETBIT k 1 1", "SETBIT k 2 1"]);
            let mut deltas = all[0].collect(None);
            if flushes {
                all[1].clear()
            } else {
                _ = all[1].call("DEL k")
            }
            deltas.extend(all[1].store.take_delta());
            all[2].call("SETBIT k 9 1");
            deltas.extend(all[2].store.take_delta());
            converge(&mut all, deltas);
            assert_all(&mut all, "BITCOUNT k", ":1");
        }
    }
    assert_rule_needed(case, |bugs| bugs.compaction_survives_deletion = true);
}
