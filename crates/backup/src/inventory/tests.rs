//! Tests of the choice of a moment, of audits, and of retention.

use super::*;
use crate::format::{Manifest, Owner, Part};
use base::GroupId;
use base::codec::Encode;
use env::api::{ArchiveError, Extent};

const NAMES: &[&str] = &[
    "notes.txt",
    "once-15-0a/full-15-0/catalog-000000",
    "once-15-0a/full-15-0/manifest",
    "continuous-20-0b/log/0000000000-20-1",
    "continuous-20-0b/full-21-1/catalog-000000",
    "continuous-20-0b/full-21-1/manifest",
    "continuous-20-0b/log/0000000001-21-1",
    "continuous-20-0b/log/0000000002-0-1",
    "continuous-20-0b/log/0000000003-30-1",
    "continuous-20-0b/full-40-4/catalog-000000",
    "continuous-20-0b/full-40-4/manifest",
    "continuous-20-0b/log/0000000004-40-1",
    "continuous-20-0b/full-45-5/catalog-000000",
    "continuous-20-0b/log/0000000005-50-2",
    "continuous-20-0b/log/0000000006-0-2",
];

/// Objects of cluster 7, unless their names say otherwise. Those with `locked` in them need another key.
struct Store(Vec<String>);

impl Store {
    fn without(lost: &[usize]) -> Self {
        Self(
            NAMES
                .iter()
                .enumerate()
                .filter(|(at, _)| !lost.contains(at))
                .map(|(_, it)| it.to_string())
                .collect(),
        )
    }

    fn with_full(mut self, folder: &str, files: &[&str]) -> Self {
        self.0.extend(files.iter().map(|file| format!("{folder}/{file}")));
        self
    }

    fn point(&self, time: u64) -> Option<(u64, u64, usize)> {
        let inventory = Inventory::read(self).unwrap();
        inventory.point(UnixMillis(time)).map(|it| (it.time.0, it.full.time.0, it.segments.len()))
    }

    fn fault_at(&self, time: u64) -> Option<String> {
        Inventory::read(self).unwrap().fault_at(UnixMillis(time))
    }

    /// The positions in `NAMES`, and 99 for any other object.
    fn expired(&self, scope: Scope, cutoff: u64, now: u64) -> Vec<usize> {
        let inventory = Inventory::read(self).unwrap();
        let expired = inventory.expired(scope, UnixMillis(cutoff), UnixMillis(now));
        let position = |object: &&Listed| NAMES.iter().position(|name| *name == object.name).unwrap_or(99);
        OrdSet::from_iter(expired.iter().map(position)).into_iter().collect()
    }
}

impl Browse for Store {
    fn list(&self, prefix: &str, after: &str) -> Result<Vec<Listed>, String> {
        let names = self.0.iter().rev().filter(|name| name.starts_with(prefix) && name.as_str() > after);
        Ok(names.map(|name| Listed { name: name.clone(), bytes: 1, stored_at: UnixMillis(0) }).collect())
    }

    fn probe(&self, names: &[String]) -> Result<Vec<Probe>, String> {
        let parts = vec![Part { owner: Owner::Group(GroupId::META), blocks: 1, bytes: 1 }];
        let manifest = |name: &str| {
            let omitted = Vec::from_iter(name.contains("partial").then(|| "database 16".into()));
            Manifest { cluster: 7, parts: parts.clone(), omitted, ..Manifest::default() }.to_bytes()
        };
        let probe = |name: &String| match name.contains("locked") {
            true => Probe { is_encrypted: Some(true), content: Content::Locked },
            false => Probe { is_encrypted: Some(false), content: Content::Readable(manifest(name)) },
        };
        Ok(names.iter().map(probe).collect())
    }
}

const WHOLE: &[&str] = &["catalog-000000", "manifest"];
const LATE: u64 = u64::MAX;
const NOTHING: [usize; 0] = [];

#[test]
fn the_last_mark_with_a_complete_full_backup_is_chosen() {
    let store = Store::without(&[]);
    let points = [14, 20, 29, 39, 99].map(|time| store.point(time));
    assert_eq!(points, [None, Some((15, 15, 0)), Some((21, 21, 0)), Some((30, 21, 3)), Some((50, 40, 2))]);
    assert!((0..99).all(|time| store.fault_at(time).is_none()));
}

#[test]
fn no_moment_is_offered_that_lacks_an_object() {
    let store = Store::without(&[7]);
    assert_eq!((store.point(39), store.point(99)), (Some((21, 21, 0)), Some((50, 40, 2))));
    assert_eq!(store.fault_at(39).unwrap(), "continuous-20-0b/log/0000000002-* is missing");
    assert_eq!(store.fault_at(99), None);
    // The full backup before stands in, with a longer log.
    let store = Store::without(&[9]);
    assert_eq!((store.point(99), store.fault_at(99)), (Some((50, 21, 5)), None));
    assert_eq!(Store::without(&[1]).fault_at(16).unwrap(), format!("{} is missing", NAMES[1]));
}

#[test]
fn an_audit_misses_exactly_the_objects_of_the_newest_moment() {
    let extent = Extent { series: "continuous-20-0b".into(), full_at: Some(UnixMillis(40)), segments: 7 };
    let is_missed =
        |lost: &usize| matches!(audit(&Store::without(&[*lost]), &extent), Err(ArchiveError::Missing(_)));
    assert_eq!((0..NAMES.len()).filter(is_missed).collect::<Vec<_>>(), [9, 10, 11, 13, 14]);
    assert!(audit(&Store(Vec::new()), &Extent { full_at: None, ..extent }).is_err());
}

#[test]
fn retention_keeps_every_moment_since_the_cutoff_and_the_newest_backup() {
    let (store, own) = (Store::without(&[]), Scope::Continuous(7));
    assert_eq!(store.expired(Scope::All, 1, 60), NOTHING);
    assert_eq!(store.expired(own, 35, 60), NOTHING);
    assert_eq!(store.expired(Scope::All, 35, 60), [1, 2]);
    assert_eq!(store.expired(own, 40, 60), [3, 4, 5, 6, 7]);
    assert_eq!(store.expired(Scope::All, LATE, LATE), [1, 2, 3, 4, 5, 6, 7, 12]);
}

#[test]
fn retention_keeps_the_newest_sound_backup_of_each_cluster() {
    let store = Store::without(&[]).with_full("continuous-60-0c_8/full-60-0", WHOLE);
    assert_eq!(store.expired(Scope::Continuous(8), LATE, LATE), NOTHING);
    assert_eq!(store.expired(Scope::All, LATE, LATE), [1, 2, 3, 4, 5, 6, 7, 12]);
    let store = Store::without(&[9]).with_full("once-60-0c/full-60-0", &["manifest"]);
    assert_eq!(store.expired(Scope::All, LATE, LATE), [1, 2, 12]);
}

#[test]
fn a_single_backup_does_not_replace_the_base_of_a_running_one() {
    let store = Store::without(&[]).with_full("once-60-0c/full-60-0", WHOLE);
    assert_eq!(store.expired(Scope::All, LATE, 60), [1, 2, 3, 4, 5, 6, 7]);
    assert_eq!(store.expired(Scope::All, LATE, LATE), Vec::from_iter(1..NAMES.len()));
}

#[test]
fn without_the_key_only_a_block_count_proves_a_backup_sound() {
    let older = || Store(NAMES[1..3].iter().map(|name| name.to_string()).collect());
    for (files, expired) in [
        (WHOLE, &[][..]),
        (&["catalog-000000", "blocks-2", "manifest"], &[]),
        (&["catalog-000000", "blocks-1", "manifest"], &[1, 2]),
    ] {
        assert_eq!(
            older().with_full("once-60-locked_7/full-60-0", files).expired(Scope::All, LATE, LATE),
            expired
        );
    }
}

#[test]
fn a_backup_that_lacks_a_database_does_not_replace_one_that_has_it() {
    let with = |folder| Store(NAMES[1..3].iter().map(|it| it.to_string()).collect()).with_full(folder, WHOLE);
    assert_eq!(with("once-60-whole/full-60-0").expired(Scope::All, 99, LATE), [1, 2]);
    assert_eq!(with("once-60-partial/full-60-0").expired(Scope::All, 99, LATE), NOTHING);
}

#[test]
fn a_backup_that_is_dated_in_the_future_replaces_no_other() {
    let store = Store::without(&[]).with_full("once-9000000000-0c/full-9000000000-0", WHOLE);
    assert_eq!(store.expired(Scope::All, 9_000_000, 9_000_000), [1, 2, 3, 4, 5, 6, 7, 12]);
    let ambiguous_at = |now| Inventory::read(&store).unwrap().ambiguous_newest(UnixMillis(now));
    assert_eq!(ambiguous_at(9_000_000), Some([9_000_000_000, 50].map(UnixMillis)));
    assert_eq!(ambiguous_at(9_000_000_000), None);
}
