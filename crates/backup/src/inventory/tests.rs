//! Tests of the choice of a moment, and of retention.

use super::*;

const NAMES: &[&str] = &[
    "notes.txt",
    "once-5-0a/full-5-0/catalog-000000",
    "once-5-0a/full-5-0/manifest",
    "continuous-10-0b/log/0000000000-10-1",
    "continuous-10-0b/full-11-1/manifest",
    "continuous-10-0b/log/0000000001-11-1",
    "continuous-10-0b/log/0000000002-0-1",
    "continuous-10-0b/log/0000000003-20-1",
    "continuous-10-0b/full-30-4/manifest",
    "continuous-10-0b/log/0000000004-30-1",
    "continuous-10-0b/full-35-5/catalog-000000",
    "continuous-10-0b/log/0000000005-40-2",
    "continuous-10-0b/log/0000000006-0-2",
];

fn inventory() -> Inventory {
    Inventory::new(NAMES.iter().rev().map(|name| Listed {
        name: name.to_string(),
        bytes: 1,
        stored_at: UnixMillis(0),
    }))
}

#[test]
fn the_last_mark_with_a_complete_full_backup_is_chosen() {
    let inventory = inventory();
    let point =
        |time| inventory.point(UnixMillis(time)).map(|it| (it.time.0, it.full.time.0, it.segments.len()));
    assert_eq!(point(4), None);
    assert_eq!(point(10), Some((5, 5, 0)));
    assert_eq!(point(19), Some((11, 11, 0)));
    assert_eq!(point(29), Some((20, 11, 3)));
    assert_eq!(point(99), Some((40, 30, 2)));
}

#[test]
fn retention_keeps_every_moment_since_the_cutoff_and_the_newest_backup() {
    let inventory = inventory();
    let expired = |cutoff, now, with_single| -> Vec<usize> {
        let expired = inventory.expired(UnixMillis(cutoff), UnixMillis(now), with_single);
        expired.iter().map(|object| NAMES.iter().position(|name| *name == object.name).unwrap()).collect()
    };
    assert_eq!(expired(1, 50, true), [3]);
    assert_eq!(expired(25, 50, false), [3]);
    assert_eq!(expired(25, 50, true), [2, 1, 3]);
    assert_eq!(expired(30, 50, false), [4, 3, 5, 6, 7]);
    assert_eq!(expired(u64::MAX, u64::MAX, true), [2, 1, 4, 10, 3, 5, 6, 7]);
}
