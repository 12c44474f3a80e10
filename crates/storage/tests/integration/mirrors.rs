//! Mirroring: every write is on all directories, or the stale ones are reported as degraded.

use crate::common::*;
use base::{Index, NodeId, OrdMap, Rng, Term};
use bytes::Bytes;
use storage::memory::MemoryDisk;
use storage::reader::Reader;
use storage::{
    Disk, DiskFile, Identity, Op, OpenError, Options, Recovery, SnapshotId, Store, UncertainTail, WriteError,
    check,
};

fn pair() -> [MemoryDisk; 2] {
    [MemoryDisk::new("a"), MemoryDisk::new("b")]
}

fn identity(cluster: u128) -> Op {
    Op::Identity(Identity { cluster, node: NodeId(1), incarnation: 1, settings: Bytes::new() })
}

fn files(disk: &MemoryDisk) -> OrdMap<String, Option<Vec<u8>>> {
    let log = |name: &String| name.starts_with("log-") || name.starts_with("snapshot-");
    disk.names().into_iter().filter(log).map(|name| (name.clone(), disk.content(&name))).collect()
}

/// Opens one mirror without the other, as `sihai trust-mirror` does.
fn trust(disk: &MemoryDisk) -> Result<(Store<MemoryDisk>, Recovery), OpenError> {
    Store::open(vec![disk.handle()], Options { forgets_missing_mirrors: true, ..options() })
}

#[test]
fn mirrors_hold_the_same_bytes() {
    let disks = pair();
    let (mut store, _) = open_all(&disks);
    let (mut model, mut serial, mut rng) = (OrdMap::new(), 0, Rng::new(4));
    for _ in 0..100 {
        let ops = random_ops(&mut rng, &mut model, &mut serial);
        assert!(store.write(&ops).unwrap().degraded.is_empty());
    }
    assert_eq!(files(&disks[0]), files(&disks[1]));
}

#[test]
fn a_failing_mirror_is_dropped_and_reported() {
    let disks = pair();
    let (mut store, _) = open_all(&disks);
    store.write(&[create(G1), append(G1, &[entry(1, 1, "on both")])]).unwrap();
    disks[1].fail_nth(1, true);
    let report = store.write(&[append(G1, &[entry(1, 2, "on one")])]).unwrap();
    assert_eq!(report.degraded, ["b"]);
    assert!(report.warnings[0].0.contains("b is no longer used as a mirror"), "{report:?}");
    let report = store.write(&[append(G1, &[entry(1, 3, "on one, too")])]).unwrap();
    assert_eq!((report.degraded, report.warnings), (vec!["b".to_owned()], vec![]));
    drop(store);
    disks[1].kill();
    // The stale mirror is rebuilt, and no tail is uncertain.
    let (store, recovery) = open_all(&disks);
    assert_eq!(recovery.groups[&G1].entries.len(), 3);
    assert_eq!(recovery.groups[&G1].uncertain_tail, None);
    assert!(
        recovery.warnings.iter().any(|warning| warning.0.contains("b was out of date")),
        "{:?}",
        recovery.warnings
    );
    drop(store);
    assert_eq!(files(&disks[0]), files(&disks[1]));
    let (_, recovery) = trust(&disks[1]).unwrap();
    assert_eq!(recovery.groups[&G1].entries.len(), 3);
}

#[test]
fn a_possibly_stale_mirror_opens_alone_only_once_it_is_trusted() {
    let disks = pair();
    let (mut store, _) = open_all(&disks);
    store.write(&[create(G1), append(G1, &[entry(1, 1, "on both")])]).unwrap();
    disks[1].fail_nth(1, true);
    store.write(&[append(G1, &[entry(1, 2, "on one")])]).unwrap();
    drop(store);
    disks[1].kill();
    // The other mirror is left out, or its disk isn't mounted.
    let (before, unmounted) = (files(&disks[1]), MemoryDisk::new("a"));
    for given in [vec![disks[1].handle()], vec![unmounted.handle(), disks[1].handle()]] {
        let error = Store::open(given, options()).unwrap_err();
        assert!(error.to_string().contains("sihai trust-mirror --dir b`"), "{error}");
    }
    assert!(files(&disks[1]) == before && unmounted.names().is_empty());
    drop(trust(&disks[1]).unwrap());
    let (store, recovery) = open(&disks[1]);
    assert_eq!(
        recovery.groups[&G1].uncertain_tail,
        Some(UncertainTail { last: None }),
        "it can't know what it missed"
    );
    assert_eq!(recovery.groups[&G1].entries.len(), 1);
    drop(store);
    // Now each has been used without the other.
    let error = Store::open(vec![disks[0].handle(), disks[1].handle()], options()).unwrap_err();
    assert!(matches!(error, OpenError::Diverged { .. }), "{error}");
    // The surviving mirror has logged that it is alone, so its tail is certain.
    let (_, recovery) = open(&disks[0]);
    assert_eq!((recovery.groups[&G1].entries.len(), recovery.groups[&G1].uncertain_tail), (2, None));
}

#[test]
fn an_empty_directory_becomes_a_mirror() {
    let disks = pair();
    let (mut store, _) = open(&disks[0]);
    let text = "x".repeat(3000);
    store.write(&[create(G1), create(G2)]).unwrap();
    for index in 1..30 {
        store.write(&[append(G1, &[entry(1, index, &text)])]).unwrap();
    }
    store.write(&snapshot(G2, 9, 1, &["snapshots", "too"], true)).unwrap();
    drop(store);
    let (store, recovery) = open_all(&disks);
    assert!(recovery.warnings[0].0.contains("b is a new mirror"), "{:?}", recovery.warnings);
    assert_eq!(files(&disks[0]), files(&disks[1]));
    drop(store);
    disks[0].wipe();
    drop(trust(&disks[1]).unwrap());
    let (mut store, recovery) = open_all(&disks);
    assert_eq!(recovery.groups[&G1].entries.len(), 29);
    assert_eq!(store.chunk(G2, SnapshotId { index: Index(9), term: Term(1) }, 1).unwrap(), "too");
    drop(store);
    let report = check(disks.iter().map(MemoryDisk::handle).collect()).unwrap();
    assert!(report.is_sound() && report.mirrors.len() == 2, "{report}");
    let (_, recovery) = trust(&disks[0]).unwrap();
    assert_eq!(recovery.groups[&G1].entries.len(), 29);
}

#[test]
fn a_lost_snapshot_file_is_copied_back() {
    let disks = pair();
    let (mut store, _) = open_all(&disks);
    store.write(&[create(G1)]).unwrap();
    store.write(&snapshot(G1, 9, 1, &["kept"], true)).unwrap();
    drop(store);
    let name = disks[0].names().into_iter().find(|name| name.starts_with("snapshot-")).unwrap();
    disks[0].remove(&name).unwrap();
    let (store, recovery) = open_all(&disks);
    assert!(recovery.groups[&G1].damaged.is_none());
    assert!(recovery.warnings[0].0.contains("it was copied from another mirror"), "{:?}", recovery.warnings);
    drop(store);
    assert_eq!(files(&disks[0]), files(&disks[1]));
}

#[test]
fn directories_of_two_nodes_are_rejected() {
    let disks = pair();
    for (nth, disk) in disks.iter().enumerate() {
        open(disk).0.write(&[identity(7 + nth as u128)]).unwrap();
    }
    let before = [files(&disks[0]), files(&disks[1])];
    let error = Store::open(disks.iter().map(MemoryDisk::handle).collect(), options()).unwrap_err();
    assert!(matches!(error, OpenError::Identities { .. }), "{error}");
    assert!(error.to_string().contains(&format!("log-00000001 in {}", disks[1].name())), "{error}");
    assert!(error.to_string().contains("nothing was touched"), "{error}");
    assert_eq!(before, [files(&disks[0]), files(&disks[1])]);
}

#[test]
fn the_last_disk_that_fails_stops_the_store() {
    let disks = pair();
    let (mut store, _) = open_all(&disks);
    store.write(&[create(G1)]).unwrap();
    disks[0].fail_nth(1, true);
    store.write(&[append(G1, &[entry(1, 1, "on one")])]).unwrap();
    disks[1].fail_nth(1, false);
    let error = store.write(&[append(G1, &[entry(1, 2, "on none")])]).unwrap_err();
    assert!(matches!(error, WriteError::Fatal(_)), "{error}");
    assert_eq!(
        store.write(&[append(G1, &[entry(1, 2, "again")])]),
        Err(error),
        "a failed disk is never tried again"
    );
}

#[test]
fn a_mirror_may_fail_at_any_moment_and_nothing_acknowledged_is_lost() {
    for seed in 0..30 {
        for nth in 1..20 {
            let (disks, mut rng) = (pair(), Rng::new(seed));
            let (mut model, mut serial) = (OrdMap::new(), 0);
            let (mut store, _) = open_all(&disks);
            for round in 0..20 {
                if round == 10 {
                    disks[seed as usize % 2].fail_nth(nth, true);
                }
                let ops = random_ops(&mut rng, &mut model, &mut serial);
                store.write(&ops).unwrap();
            }
            drop(store);
            for disk in &disks {
                disk.crash(&mut rng);
            }
            for group in model.values_mut() {
                let end = last(group).0;
                group.hard_state.commit = Index(group.hard_state.commit.0.min(end));
            }
            let (store, recovery) = open_all(&disks);
            let warnings = recovery.warnings;
            assert_eq!(guaranteed(recovery.groups), model, "seed {seed}, operation {nth}: {warnings:?}");
            drop(store);
            assert_eq!(files(&disks[0]), files(&disks[1]), "seed {seed}, operation {nth}");
        }
    }
}

/// In a snapshot's file, one mirror has a corrupt chunk header, and the other has corrupt data or another
/// corrupt header.
#[test]
fn snapshot_repair_never_overwrites_the_only_good_copy() {
    let (first, second) = (0, 64 + 4);
    for (on_a, on_b) in [(second, first + 64), (first + 64, second), (first, second), (second, first)] {
        let disks = pair();
        let (mut store, _) = open_all(&disks);
        store.write(&[create(G1)]).unwrap();
        store.write(&snapshot(G1, 9, 1, &["kept", "too"], true)).unwrap();
        drop(store);
        assert!(disks[0].corrupt("snapshot-1-9-1", on_a, 1) && disks[1].corrupt("snapshot-1-9-1", on_b, 1));
        let (mut store, recovery) = open_all(&disks);
        let context = format!("bytes {on_a} and {on_b}: {:?}", recovery.warnings);
        let id = SnapshotId { index: Index(9), term: Term(1) };
        assert_eq!(store.chunk(G1, id, 0).as_deref(), Ok(&b"kept"[..]), "{context}");
        assert_eq!(store.chunk(G1, id, 1).as_deref(), Ok(&b"too"[..]), "{context}");
        drop(store);
        assert_eq!(open_all(&disks).1.warnings, [], "{context}");
    }
}

/// One mirror lacks the newest segment, fails during its repair, and is then opened alone.
#[test]
fn a_mirror_whose_repair_was_cut_short_opens_alone() {
    for nth in 1..60 {
        for seed in 0..10 {
            let disks = pair();
            let (mut store, _) = open_all(&disks);
            store.write(&[create(G1), append(G1, &[entry(1, 1, "on both")])]).unwrap();
            drop(store);
            drop(open_all(&disks));
            let newest = disks[1].names().into_iter().rfind(|name| name.starts_with("log-")).unwrap();
            disks[1].remove(&newest).and_then(|()| disks[1].sync_directory()).unwrap();
            disks[1].fail_nth(nth, true);
            drop(Store::open(disks.iter().map(MemoryDisk::handle).collect(), options()));
            disks[1].crash(&mut Rng::new(seed));
            let opened = trust(&disks[1]);
            let (_, recovery) =
                opened.unwrap_or_else(|error| panic!("seed {seed}, operation {nth}: {error}"));
            assert_eq!(
                recovery.groups[&G1].entries,
                [entry(1, 1, "on both")],
                "seed {seed}, operation {nth}"
            );
        }
    }
}

#[test]
fn an_unreadable_segment_on_one_mirror_alone_degrades_neither() {
    let lengths = [0, 5000, options().segment_bytes as usize];
    for (holder, length) in (0..2).flat_map(|holder| lengths.map(|length| (holder, length))) {
        let disks = pair();
        open_all(&disks).0.write(&[create(G1), append(G1, &[entry(1, 1, "on both")])]).unwrap();
        disks[holder].create("log-00000000").unwrap().write_at(0, &vec![7; length]).unwrap();
        for frees_it in [false, true] {
            let (mut store, recovery) = open_all(&disks);
            assert_eq!(recovery.groups[&G1].entries.len(), 1);
            assert!(disks[1 - holder].content("log-00000000").is_none());
            let ops = if frees_it { snapshot(G1, 1, 1, &["all"], true) } else { Vec::new() };
            assert_eq!(store.write(&ops).unwrap().degraded, [""; 0], "{:?}", recovery.warnings);
        }
        assert_eq!(open_all(&disks).0.write(&[]).unwrap().degraded, [""; 0]);
        assert!(files(&disks[0]) == files(&disks[1]));
    }
}

#[test]
fn a_stray_segment_is_named_and_harms_nothing() {
    let foreign = pair();
    drop(Store::open(foreign.iter().map(MemoryDisk::handle).collect(), Options { salt: 4711, ..options() }));
    for (holder, name) in
        (0..2).flat_map(|it| ["log-00000001", "log-00000003", "log-7fffffff"].map(|name| (it, name)))
    {
        let disks = pair();
        open_all(&disks).0.write(&[create(G1), append(G1, &[entry(1, 1, "on both")])]).unwrap();
        drop(open_all(&disks));
        let file = disks[holder].open(name).or_else(|_| disks[holder].create(name)).unwrap();
        file.write_at(0, &foreign[0].content(name).unwrap_or_default()).unwrap();
        for _ in 0..2 {
            let error = Store::open(vec![disks[0].handle(), disks[1].handle()], options()).unwrap_err();
            assert!(matches!(&error, OpenError::Mismatch { file, .. } if file == name), "{error}");
        }
        disks[holder].remove(name).unwrap();
        let group = &open_all(&disks).1.groups[&G1];
        assert_eq!((&group.damaged, group.entries.len()), (&None, 1));
    }
}

#[test]
fn every_reader_names_the_mirror_with_a_foreign_segment() {
    let handles = |disks: &[MemoryDisk]| Vec::from_iter(disks.iter().map(MemoryDisk::handle));
    let (foreign, name) = (pair(), "log-00000001");
    let other = Options { salt: 4711, ..options() };
    Store::open(handles(&foreign), other).unwrap().0.write(&[identity(8)]).unwrap();
    for holder in 0..2 {
        let disks = pair();
        open_all(&disks).0.write(&[identity(7), create(G1), append(G1, &[entry(1, 1, "own")])]).unwrap();
        drop(open_all(&disks));
        disks[holder].open(name).unwrap().write_at(0, &foreign[0].content(name).unwrap()).unwrap();
        let expected = format!("{name} in {} belongs to node 1 of cluster {:032x},", disks[holder].name(), 8);
        for error in
            [Store::open(handles(&disks), options()).unwrap_err(), Reader::open(handles(&disks)).unwrap_err()]
        {
            assert!(error.to_string().starts_with(&expected), "{error}");
        }
    }
}

/// One mirror has gone on alone, and fails during the next start.
#[test]
fn a_stale_mirror_is_not_trusted_beside_one_that_cannot_be_read() {
    for nth in 1..40 {
        let disks = pair();
        let (mut store, _) = open_all(&disks);
        store.write(&[create(G1), append(G1, &[entry(1, 1, "on both")])]).unwrap();
        disks[0].fail_nth(1, true);
        store.write(&[append(G1, &[entry(1, 2, "on one")])]).unwrap();
        drop(store);
        disks[0].end_faults();
        disks[1].fail_nth(nth, true);
        if let Ok((_, recovery)) = Store::open(disks.iter().map(MemoryDisk::handle).collect(), options()) {
            assert_eq!(recovery.groups[&G1].entries.len(), 2, "operation {nth}");
        }
    }
}

#[test]
fn a_creation_that_was_cut_short_misses_no_mirror() {
    for nth in 1..40 {
        let disks = pair();
        disks.iter().for_each(|disk| disk.fail_nth(nth, true));
        drop(Store::open(disks.iter().map(MemoryDisk::handle).collect(), options()));
        disks.iter().for_each(MemoryDisk::kill);
        assert_eq!(open_all(&disks).0.write(&[]).unwrap().degraded, [""; 0], "operation {nth}");
    }
}

#[test]
fn a_mirror_with_a_corrupt_format_file_is_not_missing() {
    let disks = pair();
    open_all(&disks).0.write(&[create(G1), append(G1, &[entry(1, 1, "on both")])]).unwrap();
    assert!(disks[0].corrupt("sihai", 5, 1) && disks[0].corrupt("sihai", 4096 + 5, 1));
    assert_eq!(open_all(&disks).1.groups[&G1].uncertain_tail, None);
}

/// Flips a bit of `text` in the file that has it.
fn corrupt_text(disk: &MemoryDisk, text: &str) {
    let find = |(name, content): (String, Option<Vec<u8>>)| {
        Some((name, content?.windows(text.len()).position(|window| window == text.as_bytes())?))
    };
    let (name, at) = files(disk).into_iter().find_map(find).expect("the text is stored");
    assert!(disk.corrupt(&name, at as u64, 1));
}

#[test]
fn mirrors_that_are_corrupt_in_different_places_of_a_chunk_or_a_record_lose_nothing() {
    let (chunk, entries) = ("first value, second value", [entry(1, 10, "one write, another write")]);
    for is_running in [false, true] {
        let disks = pair();
        let handles = || Vec::from_iter(disks.iter().map(MemoryDisk::handle));
        let (mut store, _) = open_all(&disks);
        store.write(&[create(G1)]).unwrap();
        store.write(&snapshot(G1, 9, 1, &[chunk], true)).unwrap();
        store.write(&[append(G1, &entries)]).unwrap();
        store.write(&[state(G1, 2, 1, 10)]).unwrap();
        for (disk, text) in [(0, "first"), (1, "second"), (0, "one write"), (1, "another")] {
            corrupt_text(&disks[disk], text);
        }
        if !is_running {
            drop(store);
            let report = check(handles()).unwrap();
            let is_repairable = |fault: &storage::Warning| fault.0.ends_with("another mirror has them");
            assert!(report.faults.len() == 4 && report.faults.iter().all(is_repairable), "{report}");
            let reader = Reader::open(handles()).unwrap();
            assert_eq!(Vec::from_iter(reader.chunks(G1)), [Ok(Some(Bytes::from(chunk)))]);
            assert_eq!(reader.entries(G1).next().unwrap().unwrap().entries, entries);
            drop(reader);
            store = open_all(&disks).0;
        }
        assert_eq!(store.chunk(G1, SnapshotId { index: Index(9), term: Term(1) }, 0).unwrap(), chunk);
        assert_eq!(store.entries(G1, Index(10), Index(10), u64::MAX).unwrap(), entries);
        drop(store);
        let report = check(handles()).unwrap();
        assert!(report.is_sound(), "both mirrors are repaired: {report}");
    }
}

#[test]
fn a_stale_mirror_is_kept_while_the_other_one_is_damaged() {
    for text in ["in a snapshot", "in the log"] {
        let disks = pair();
        let (mut store, _) = open_all(&disks);
        store.write(&[create(G1)]).unwrap();
        store.write(&snapshot(G1, 9, 1, &["in a snapshot"], true)).unwrap();
        store.write(&[append(G1, &[entry(1, 10, "in the log")])]).unwrap();
        disks[1].fail_nth(1, true);
        store.write(&[append(G1, &[entry(1, 11, "on one")])]).unwrap();
        drop(store);
        disks[1].kill();
        corrupt_text(&disks[0], text);
        let before = files(&disks[1]);
        assert_eq!(open_all(&disks).0.write(&[]).unwrap().degraded, ["b"], "{text}");
        assert!(files(&disks[1]) == before, "{text}");
    }
}

#[test]
fn the_entries_after_a_corrupt_one_are_kept_until_their_replica_is_dropped() {
    let disk = MemoryDisk::new("a");
    let (mut store, _) = open(&disk);
    store.write(&[create(G1), append(G1, &[entry(1, 1, "corrupt")])]).unwrap();
    store.write(&[append(G1, &[entry(1, 2, "the last copy")])]).unwrap();
    drop(store);
    corrupt_text(&disk, "corrupt");
    for _ in 0..2 {
        assert!(open(&disk).1.groups[&G1].damaged.is_some());
        let reader = Reader::open(vec![disk.handle()]).unwrap();
        let entries = Vec::from_iter(reader.entries(G1).flat_map(|it| it.unwrap().entries));
        assert_eq!(entries, [entry(1, 2, "the last copy")]);
    }
    assert_eq!(open(&disk).0.write(&[Op::DropReplica { group: G1 }]).unwrap().segments, 1);
}
