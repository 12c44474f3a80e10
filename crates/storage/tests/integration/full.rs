//! A full disk: rejected writes have no effect, writes keep their order, and they succeed again when space is
//! freed.

use crate::common::*;
use base::{Index, OrdMap, Rng, Term};
use storage::memory::MemoryDisk;
use storage::{
    DiskCompletion, DiskRequest, Durability, Failure, OpenError, Options, SnapshotId, Store, Token,
    WriteError,
};

#[test]
fn a_full_disk_rejects_writes_and_loses_nothing() {
    let disk = MemoryDisk::new("data");
    let (mut store, _) = open(&disk);
    store.write(&[create(G1)]).unwrap();
    disk.set_capacity(Some(100_000));
    let text = "x".repeat(1000);
    let mut index = 0;
    let error = loop {
        match store.write(&[append(G1, &[entry(1, index + 1, &text)])]) {
            Ok(_) => index += 1,
            Err(error) => break error,
        }
    };
    assert!(index > 30, "{index}");
    assert!(matches!(&error, WriteError::Full(what) if what.contains("free some space")), "{error}");
    assert_eq!(store.entries(G1, Index(index), Index(index + 1), 1 << 20).unwrap().len(), 1);
    // A vote and a snapshot need no new segment, and the snapshot frees some.
    store.write(&[state(G1, 2, 1, index)]).unwrap();
    disk.set_capacity(Some(100_500));
    store.write(&snapshot(G1, index, 1, &["small"], false)).unwrap();
    store.write(&[append(G1, &[entry(2, index + 1, &text)])]).unwrap();
    drop(store);
    let recovery = open(&disk).1;
    assert_eq!(recovery.groups[&G1].entries, [entry(2, index + 1, &text)]);
    assert!(recovery.warnings.is_empty(), "{:?}", recovery.warnings);
}

/// A Raft write vouches for all earlier ones. One that overtook a rejected write would make the node
/// acknowledge data that no disk has.
#[test]
fn durable_writes_are_a_prefix_of_requests_on_a_full_disk() {
    let disk = MemoryDisk::new("data");
    let (mut store, _) = open(&disk);
    store.write(&[create(G1)]).unwrap();
    disk.set_capacity(Some(disk.used_bytes()));
    let text = "x".repeat(100_000);
    let large = DiskRequest::Write {
        token: Token(1),
        ops: vec![append(G1, &[entry(1, 1, &text)])],
        durability: Durability::Synced,
    };
    let small = |token| DiskRequest::Write {
        token: Token(token),
        ops: vec![state(G1, 2, 1, 0)],
        durability: Durability::Synced,
    };
    let mut serve = |batch: Vec<DiskRequest>| -> Vec<(u64, bool)> {
        let mut out = Vec::new();
        store.serve(batch, &mut out);
        out.iter()
            .map(|completion| match completion {
                DiskCompletion::Written { token, .. } => (token.0, true),
                DiskCompletion::Failed { token, failure: Failure::Write(WriteError::Full(_)) } => {
                    (token.0, false)
                }
                other => panic!("{other:?}"),
            })
            .collect()
    };
    assert_eq!(serve(vec![large.clone(), small(2)]), [(1, false), (2, false)]);
    assert_eq!(serve(vec![small(2)]), [(2, false)]);
    disk.set_capacity(None);
    assert_eq!(serve(vec![small(2)]), [(2, false)]);
    assert_eq!(serve(vec![large, small(2)]), [(1, true), (2, true)]);
    assert_eq!(serve(vec![small(3)]), [(3, true)]);
}

/// Even if the owner retries, as it does on a full disk: the next sync would succeed without the pages that
/// this one dropped.
#[test]
fn enospc_on_sync_is_fatal_and_keeps_the_older_snapshot() {
    let new = snapshot(G1, 20, 1, &[&"new".repeat(150)[..]; 3], true);
    // Either the third chunk triggers the first sync, or only the snapshot's completion does.
    for (synced, snapshot_sync_bytes) in [(2, 1024), (3, 1 << 20)] {
        let disk = MemoryDisk::new("data");
        let options = Options { snapshot_sync_bytes, ..options() };
        let (mut store, _) = Store::open(vec![disk.handle()], options).unwrap();
        store.write(&[create(G1)]).unwrap();
        store.write(&snapshot(G1, 10, 1, &["old"], true)).unwrap();
        store.write(&new[..synced]).unwrap();
        disk.fail_next_sync_as_full();
        let error = store.write(&new[synced..]).unwrap_err();
        assert!(matches!(error, WriteError::Fatal(_)), "{error}");
        assert_eq!(store.write(&new[synced..]), Err(error), "a failed sync is never tried again");
        drop(store);
        disk.kill();
        assert_eq!(open(&disk).1.groups[&G1].partial, None, "the next process would read what no disk has");
        disk.crash(&mut Rng::new(1));
        let (mut store, recovery) = open(&disk);
        assert_eq!(recovery.groups[&G1].damaged, None);
        let old = SnapshotId { index: Index(10), term: Term(1) };
        assert_eq!(store.chunk(G1, old, 0).unwrap(), "old");
    }
}

#[test]
fn opening_a_full_disk_reports_an_error() {
    let disk = MemoryDisk::new("data");
    disk.set_capacity(Some(10_000));
    let error = Store::open(vec![disk.handle()], options()).unwrap_err();
    assert!(matches!(error, OpenError::Full { .. } | OpenError::Io { .. }), "{error}");
    disk.set_capacity(None);
    open(&disk).0.write(&[create(G1)]).unwrap();
}

#[test]
fn random_histories_survive_a_disk_that_fills_up_and_is_freed() {
    let mut rejected = 0;
    for seed in 0..60 {
        let (mut rng, disk) = (Rng::new(seed), MemoryDisk::new("data"));
        let (mut model, mut serial) = (OrdMap::new(), 0);
        let (mut store, _) = open(&disk);
        for round in 0..150 {
            match round % 50 {
                10 => disk.set_capacity(Some(disk.used_bytes() + rng.below(40_000))),
                40 => disk.set_capacity(None),
                _ => {}
            }
            let mut next = model.clone();
            let ops = random_ops(&mut rng, &mut next, &mut serial);
            match store.write(&ops) {
                Ok(_) => model = next,
                Err(WriteError::Full(_)) => rejected += 1,
                Err(error) => panic!("seed {seed}: {error}"),
            }
        }
        drop(store);
        disk.crash(&mut rng);
        for group in model.values_mut() {
            let end = last(group).0;
            group.hard_state.commit = Index(group.hard_state.commit.0.min(end));
        }
        assert_eq!(guaranteed(open(&disk).1.groups), model, "seed {seed}");
    }
    assert!(rejected > 200, "{rejected}");
}
