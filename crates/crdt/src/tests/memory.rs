//! The memory of collections, and its compaction.

use super::*;
use crate::compaction::CompactionCursor;

#[test]
fn a_short_member_has_a_few_dozen_bytes_of_metadata() {
    let mut a = Replica::with_field_ttls(1);
    a.run_batch(&["SADD k first"]);
    let before = a.store.stats().memory_bytes;
    (0..1_000).for_each(|number| _ = a.run_batch(&[&format!("SADD k member:{number:05}")]));
    assert!(a.store.stats().memory_bytes - before < 40 * 1_000, "{:?}", a.store.stats());
    a.check();
}

#[test]
fn compaction_takes_small_steps_and_changes_no_element() {
    let mut a = Replica::with_field_ttls(1);
    for number in 0..300 {
        let hset = format!("HSET hash {number} v{}", "v".repeat(number));
        a.run_batch(&[&hset, &format!("SADD set {number}"), &format!("SETBIT bits {} 1", number * 500)]);
    }
    let (before, mut cursor, mut steps) = (a.state(), CompactionCursor::default(), 0);
    while !a.store.compact(&mut cursor, &mut 1_000) {
        steps += 1;
        assert!(steps < 1_000);
    }
    assert!(steps > 30, "{steps}");
    assert_eq!(a.state(), before);
    a.check();
}
