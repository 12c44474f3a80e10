//! Tests of lock conflicts.

use super::*;

const DB: DatabaseId = DatabaseId(1);

fn lock(key: &'static str, mode: Mode) -> Lock {
    let key = if key == "*" { None } else { Some(Bytes::from_static(key.as_bytes())) };
    Lock { database: DB, key, mode }
}

fn locks(all: &[(&'static str, Mode)]) -> Locks {
    Locks::new(all.iter().map(|(key, mode)| lock(key, *mode)))
}

/// True if the first lock blocks the second.
fn blocks(first: (&'static str, Mode), second: (&'static str, Mode)) -> bool {
    let mut table = LockTable::default();
    table.insert(1u32, &locks(&[first]));
    let is_blocked = table.conflicts_with(&locks(&[second]), |owner| owner != 2);
    assert_eq!(locks(&[first]).conflict_with(&locks(&[second])), is_blocked);
    is_blocked
}

#[test]
fn readers_share_and_writers_do_not() {
    use Mode::{Exclusive, Shared};
    assert!(!blocks(("a", Shared), ("a", Shared)));
    assert!(blocks(("a", Shared), ("a", Exclusive)));
    assert!(blocks(("a", Exclusive), ("a", Shared)));
    assert!(!blocks(("a", Exclusive), ("b", Exclusive)));
}

#[test]
fn database_lock_conflicts_with_key_locks() {
    use Mode::{Exclusive, Shared};
    for (part, whole, conflict) in [
        (Shared, Shared, false),
        (Shared, Exclusive, true),
        (Exclusive, Shared, true),
        (Exclusive, Exclusive, true),
    ] {
        assert_eq!(blocks(("a", part), ("*", whole)), conflict, "{part:?} before {whole:?}");
        assert_eq!(blocks(("*", whole), ("a", part)), conflict, "{whole:?} before {part:?}");
    }
}

#[test]
fn databases_are_independent() {
    let mut table = LockTable::default();
    table.insert(1u32, &locks(&[("*", Mode::Exclusive)]));
    assert!(!table.conflicts_with_key(DatabaseId(2), Some(b"a"), Mode::Exclusive, |_| true));
    assert!(table.conflicts_with_key(DB, Some(b"a"), Mode::Shared, |_| true));
}

#[test]
fn last_conflicting_returns_youngest_filtered_owner() {
    let mut table = LockTable::default();
    for owner in [3u32, 1, 2] {
        table.insert(owner, &locks(&[("a", Mode::Shared), ("b", Mode::Shared)]));
    }
    let wanted = locks(&[("a", Mode::Exclusive)]);
    assert_eq!(table.last_conflicting(&wanted, |_| true), Some(3));
    assert_eq!(table.last_conflicting(&wanted, |owner| owner != 3), Some(2));
    assert!(!table.conflicts_with(&wanted, |owner| owner > 3));
}

#[test]
fn releasing_all_locks_empties_the_table() {
    let mut table = LockTable::default();
    let both = locks(&[("a", Mode::Exclusive), ("*", Mode::Shared), ("b", Mode::Shared)]);
    table.insert(1u32, &both);
    table.insert(2u32, &both);
    table.remove(1, &both);
    assert!(table.conflicts_with_key(DB, Some(b"a"), Mode::Shared, |_| true));
    table.remove(2, &both);
    assert!(table.is_empty());
}

#[test]
fn duplicate_lock_keeps_the_stronger_mode() {
    let once = locks(&[("a", Mode::Shared), ("b", Mode::Shared), ("a", Mode::Exclusive)]);
    assert_eq!(once, locks(&[("b", Mode::Shared), ("a", Mode::Exclusive)]));
}

#[test]
fn large_sets_conflict_like_small_ones() {
    let set_of = |owner: usize| {
        let mode = |nth| if nth % 2 == 0 { Mode::Shared } else { Mode::Exclusive };
        let lock =
            |nth| Lock { database: DB, key: Some([owner as u8, nth].to_vec().into()), mode: mode(nth) };
        Locks::new((0..UNINDEXED_LOCKS_MIN as u8).map(lock))
    };
    let (mut table, owners) = (LockTable::default(), 0..UNINDEXED_SETS_MAX + 2);
    owners.clone().for_each(|owner| table.insert(owner, &set_of(owner)));
    for owner in owners {
        let blocks = |table: &LockTable<usize>, database, key: Option<&[u8]>, mode| {
            table.conflicting_owners(database, key, mode).any(|holder| holder == owner)
        };
        let [shared, exclusive, free] = [0, 1, 99].map(|nth| [owner as u8, nth]);
        assert!(blocks(&table, DB, Some(&shared), Mode::Exclusive));
        assert!(!blocks(&table, DB, Some(&shared), Mode::Shared));
        assert!(blocks(&table, DB, Some(&exclusive), Mode::Shared));
        assert!(!blocks(&table, DB, Some(&free), Mode::Exclusive));
        assert!(blocks(&table, DB, None, Mode::Shared));
        assert!(!blocks(&table, DatabaseId(2), None, Mode::Exclusive));
        table.remove(owner, &set_of(owner));
        assert!(!blocks(&table, DB, Some(&exclusive), Mode::Shared));
    }
    assert!(table.is_empty());
}
