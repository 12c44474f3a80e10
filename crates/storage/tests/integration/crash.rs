//! Crash consistency: after a power loss at any disk operation, recovery finds the acknowledged writes, plus
//! at most a prefix of the write in flight.

use crate::common::*;
use base::{Entry, GroupId, Index, NodeId, OrdMap, Rng, Term};
use bytes::Bytes;
use storage::memory::MemoryDisk;
use storage::{Disk, DiskFile, Identity, Op, Options, RecoveredGroup, Recovery, Store, WriteError};

type Model = OrdMap<GroupId, RecoveredGroup>;

/// The allowed recovery results: the model after each prefix of the in-flight ops.
struct Expected {
    states: Vec<Model>,
}

impl Expected {
    fn new(acknowledged: &Model, pending: &[Op]) -> Self {
        let mut states = vec![acknowledged.clone()];
        for op in pending {
            let mut next = states.last().unwrap().clone();
            apply(&mut next, op);
            states.push(next);
        }
        Self { states }
    }

    fn any(&self, group: GroupId, holds: impl Fn(Option<&RecoveredGroup>) -> bool) -> bool {
        self.states.iter().any(|state| holds(state.get(&group)))
    }

    fn check(&self, recovery: &Recovery, context: &str) {
        let recovered = &recovery.groups;
        for group in (0..4).map(GroupId) {
            let Some(found) = recovered.get(&group) else {
                assert!(self.any(group, |state| state.is_none()), "{context}: {group} is gone");
                continue;
            };
            assert!(
                found.damaged.is_none(),
                "{context}: {group}: {:?} {:?}",
                found.damaged,
                recovery.warnings
            );
            let term_and_vote = (found.hard_state.term, found.hard_state.vote);
            let kept = self.any(group, |state| {
                state.is_some_and(|state| (state.hard_state.term, state.hard_state.vote) == term_and_vote)
            });
            assert!(kept, "{context}: {group} came back with {term_and_vote:?}");
            let log =
                |state: &RecoveredGroup| state.entries == found.entries && state.snapshot == found.snapshot;
            let kept = self
                .any(group, |state| state.is_some_and(|state| state.replica == found.replica && log(state)));
            // If entries were lost but a later snapshot record wasn't, the snapshot still counts.
            let void = found.uncertain_tail.is_some()
                && self.any(group, |state| {
                    state.is_some_and(|state| {
                        state.snapshot == found.snapshot && state.entries.starts_with(&found.entries)
                    })
                });
            assert!(kept || void, "{context}: {group} came back as {found:?} of {:?}", self.states);
        }
    }
}

/// Runs a random history until all disks fail permanently at their `nth` operation, then cuts the power.
/// Returns whether the fault was reached.
fn crash_at(seed: u64, nth: u64, mirrors: usize) -> bool {
    let mut rng = Rng::new(seed);
    let disks: Vec<MemoryDisk> = (0..mirrors).map(|nth| MemoryDisk::new(format!("disk {nth}"))).collect();
    let (mut model, mut serial) = (Model::new(), 0);
    let (mut store, _) = open_all(&disks);
    for _ in 0..rng.below(25) {
        let ops = random_ops(&mut rng, &mut model, &mut serial);
        store.write(&ops).unwrap();
    }
    for disk in &disks {
        disk.fail_nth(nth, true);
    }
    let (mut pending, mut reached) = (Vec::new(), false);
    let mut acknowledged = model.clone();
    for _ in 0..20 {
        pending = random_ops(&mut rng, &mut model, &mut serial);
        pending.extend(seed.is_multiple_of(3).then(|| Op::Relocate { group: GroupId(rng.below(4) as u32) }));
        match store.write(&pending) {
            Ok(_) => acknowledged = model.clone(),
            Err(WriteError::Fatal(_)) => {
                reached = true;
                break;
            }
            Err(error) => panic!("{error}"),
        }
        pending.clear();
    }
    drop(store);
    for disk in &disks {
        disk.crash(&mut rng);
    }
    let expected = Expected::new(&acknowledged, &pending);
    let (mut store, recovery) = open_all(&disks);
    let context = format!("seed {seed}, operation {nth}, {mirrors} mirrors");
    expected.check(&recovery, &context);
    // The recovered store accepts writes and recovers again, keeping its unresolved uncertain tails.
    let mut model = recovery.groups.clone();
    for _ in 0..10 {
        let ops = random_ops(&mut rng, &mut model, &mut serial);
        store.write(&ops).unwrap();
    }
    drop(store);
    let again = open_all(&disks).1;
    for group in model.values_mut() {
        let end = last(group).0;
        group.hard_state.commit = Index(group.hard_state.commit.0.min(end));
    }
    assert_eq!(again.groups, model, "{context}");
    reached
}

#[test]
fn acknowledged_writes_survive_power_loss_at_any_operation() {
    let mut reached = 0;
    for seed in 0..60 {
        for nth in 1..40 {
            reached += u32::from(crash_at(seed, nth, 1));
        }
    }
    assert!(reached > 2000, "{reached}");
}

#[test]
fn acknowledged_writes_survive_power_loss_with_mirrors() {
    let mut reached = 0;
    for seed in 1000..1030 {
        for nth in 1..25 {
            reached += u32::from(crash_at(seed, nth, 2));
        }
    }
    assert!(reached > 600, "{reached}");
}

#[test]
fn recovery_survives_repeated_power_loss() {
    for seed in 0..40 {
        let mut rng = Rng::new(seed);
        let disks: Vec<MemoryDisk> =
            (0..1 + seed % 2).map(|nth| MemoryDisk::new(format!("disk {nth}"))).collect();
        let (mut model, mut serial) = (Model::new(), 0);
        let (mut store, _) = open_all(&disks);
        for _ in 0..30 {
            let ops = random_ops(&mut rng, &mut model, &mut serial);
            store.write(&ops).unwrap();
        }
        let acknowledged = model.clone();
        for disk in &disks {
            disk.fail_nth(rng.between(1, 6), true);
        }
        let pending = random_ops(&mut rng, &mut model, &mut serial);
        let written = store.write(&pending).is_ok();
        drop(store);
        for disk in &disks {
            disk.crash(&mut rng);
        }
        let expected =
            Expected::new(if written { &model } else { &acknowledged }, if written { &[] } else { &pending });
        let mut uncertain = Vec::new();
        for nth in 1..60 {
            for disk in &disks {
                disk.fail_nth(nth, true);
            }
            let opened = Store::open(disks.iter().map(MemoryDisk::handle).collect(), options());
            if let Ok((_, recovery)) = &opened {
                expected.check(recovery, &format!("seed {seed}, opening {nth}"));
            }
            drop(opened);
            for disk in &disks {
                disk.crash(&mut rng);
            }
            let (store, recovery) = open_all(&disks);
            expected.check(&recovery, &format!("seed {seed}, after opening {nth}"));
            let now: Vec<GroupId> = recovery
                .groups
                .iter()
                .filter(|(_, group)| group.uncertain_tail.is_some())
                .map(|(id, _)| *id)
                .collect();
            assert!(
                uncertain.iter().all(|id| now.contains(id)),
                "seed {seed}, opening {nth}: a doubt was forgotten"
            );
            uncertain = now;
            drop(store);
            for disk in &disks {
                disk.kill();
            }
        }
    }
}

/// A process dies between a write and its sync. The next one reads that write from the page cache and
/// acknowledges more on top of it; then the power fails.
#[test]
fn recovery_syncs_the_last_batch_of_a_killed_process() {
    for seed in 0..300 {
        let mut rng = Rng::new(seed);
        let disks = [MemoryDisk::new("disk")];
        let (mut model, mut serial) = (Model::new(), 0);
        let (mut store, _) = open_all(&disks);
        for _ in 0..rng.below(10) {
            let ops = random_ops(&mut rng, &mut model, &mut serial);
            store.write(&ops).unwrap();
        }
        // The first operation of a batch writes it, the second syncs it.
        disks[0].fail_nth(2, true);
        let ops = random_ops(&mut rng, &mut model, &mut serial);
        let _ = store.write(&ops);
        drop(store);
        disks[0].kill();
        let (mut store, recovery) = open_all(&disks);
        let mut model = recovery.groups.clone();
        for _ in 0..rng.below(4) {
            let ops = random_ops(&mut rng, &mut model, &mut serial);
            store.write(&ops).unwrap();
        }
        drop(store);
        disks[0].crash(&mut rng);
        let (_, recovery) = open_all(&disks);
        Expected::new(&model, &[]).check(&recovery, &format!("seed {seed}"));
        assert!(recovery.groups.values().all(|group| group.damaged.is_none()), "seed {seed}");
    }
}

#[test]
fn a_single_io_failure_loses_no_acknowledged_write() {
    for seed in 0..60 {
        for nth in 1..25 {
            let mut rng = Rng::new(seed);
            let disk = MemoryDisk::new("data");
            let (mut model, mut serial) = (Model::new(), 0);
            let (mut store, _) = open(&disk);
            for _ in 0..10 {
                let ops = random_ops(&mut rng, &mut model, &mut serial);
                store.write(&ops).unwrap();
            }
            disk.fail_nth(nth, false);
            let (mut acknowledged, mut pending) = (model.clone(), Vec::new());
            for _ in 0..20 {
                let ops = random_ops(&mut rng, &mut model, &mut serial);
                if let Err(error) = store.write(&ops) {
                    assert!(matches!(error, WriteError::Fatal(_)), "{error}");
                    assert_eq!(store.write(&[]), Err(error), "once failed, for ever");
                    pending = ops;
                    break;
                }
                acknowledged = model.clone();
            }
            drop(store);
            disk.crash(&mut rng);
            let context = format!("seed {seed}, operation {nth}");
            Expected::new(&acknowledged, &pending).check(&open(&disk).1, &context);
        }
    }
}

/// A leader's entries overwrite uncommitted ones, and its commit index comes in the same write. If a power
/// loss tears the write between the two, the commit index must not cover the old entries.
#[test]
fn a_commit_index_never_covers_entries_that_were_to_be_overwritten() {
    let mut cut = 0;
    for seed in 0..400 {
        let mut rng = Rng::new(seed);
        let disk = MemoryDisk::new("data");
        // Long enough that the write needs no new segment.
        let long = Options { segment_bytes: 1 << 20, ..options() };
        let (mut store, _) = Store::open(vec![disk.handle()], long).expect("the store opens");
        let text = "x".repeat(150);
        let old: Vec<Entry> =
            (1..=10).map(|index| entry(if index <= 4 { 1 } else { 2 }, index, &text)).collect();
        store.write(&[create(G1), append(G1, &old), state(G1, 4, 2, 4)]).unwrap();
        let new: Vec<Entry> = (5..=12).map(|index| entry(3, index, &text)).collect();
        // With a new vote, or as a hint.
        let term = 4 + seed % 2;
        disk.fail_nth(rng.between(1, 3), true);
        let written = store.write(&[state(G1, term, 2, 12), append(G1, &new)]);
        drop(store);
        disk.crash(&mut rng);
        let group = open(&disk).1.groups.remove(&G1).expect("it was durable");
        let committed = group.entries.iter().filter(|entry| entry.index <= group.hard_state.commit);
        let is_right = |entry: &Entry| entry.index.0 <= 4 || entry.term == Term(3);
        assert!(
            committed.clone().all(is_right),
            "seed {seed}: {:?} of {:?}",
            group.hard_state,
            group.entries
        );
        assert!(written.is_err() || group.hard_state.commit == Index(12), "seed {seed}");
        cut += u32::from(group.hard_state.term == Term(5) && group.entries.len() == 10);
    }
    assert!(cut > 0, "the power never went between the two");
}

/// A killed process leaves a partial batch in the page cache, which records a newer snapshot. The next start
/// reads it, and the power fails before it is durable: the older snapshot must still be there.
#[test]
fn an_old_snapshot_is_kept_until_its_successor_is_durable() {
    let large = "x".repeat(5000);
    for nth in 1..60 {
        for seed in 0..10 {
            let disk = MemoryDisk::new("data");
            let long = Options { segment_bytes: 1 << 20, ..options() };
            let (mut store, _) = Store::open(vec![disk.handle()], long).expect("the store opens");
            store.write(&[create(G1), create(G2)]).unwrap();
            store.write(&snapshot(G1, 10, 1, &["old"], true)).unwrap();
            let mut new = snapshot(G1, 20, 1, &["new"], true);
            let done = new.pop().expect("its end");
            store.write(&new).unwrap();
            // Operations 1 to 3 sync the snapshot, sync the directory and write the log; the fourth syncs the
            // log.
            disk.fail_nth(4, true);
            store.write(&[done, append(G2, &[entry(1, 1, &large)])]).unwrap_err();
            drop(store);
            disk.kill();
            let log = disk.names().into_iter().rfind(|name| name.starts_with("log-")).expect("a segment");
            let content = disk.content(&log).expect("it is there");
            let end = content.windows(9).rposition(|window| window == b"xxxxxxxxx").expect("the entry");
            disk.open(&log).and_then(|file| file.write_at(end as u64 - 100, &[0; 8192])).unwrap();
            disk.fail_nth(nth, true);
            drop(Store::open(vec![disk.handle()], options()));
            disk.crash(&mut Rng::new(seed));
            let (mut store, recovery) = open(&disk);
            let group = &recovery.groups[&G1];
            assert_eq!(group.damaged, None, "seed {seed}, operation {nth}: {:?}", recovery.warnings);
            let id = group.snapshot.as_ref().expect("one of them").id();
            let text = if id.index == Index(10) { "old" } else { "new" };
            assert_eq!(store.chunk(G1, id, 0).unwrap(), text, "seed {seed}, operation {nth}");
        }
    }
}

/// A node with an identity doesn't bootstrap again, so by then it must have all its groups.
#[test]
fn bootstrap_is_all_or_nothing() {
    let groups = 0..17;
    let found = |attempt: u128| {
        let identity = Identity { cluster: attempt, node: NodeId(1), incarnation: 0, settings: Bytes::new() };
        let mut ops = vec![Op::Identity(identity)];
        for group in groups.clone().map(GroupId) {
            ops.push(create(group));
            ops.extend(snapshot(group, 1, 1, &[&format!("{attempt}")], true));
            ops.push(state(group, 1, 0, 1));
        }
        ops
    };
    let check = |disk: &MemoryDisk, context: &str| {
        let (mut store, recovery) = open(disk);
        let Some(identity) = recovery.identity else { return false };
        for group in groups.clone().map(GroupId) {
            let record = recovery.groups.get(&group).and_then(|found| found.snapshot.as_ref());
            let id = record.unwrap_or_else(|| panic!("{context}: {group} is missing")).id();
            assert_eq!(store.chunk(group, id, 0).unwrap(), format!("{}", identity.cluster), "{context}");
        }
        true
    };
    let (mut begun, mut whole) = (0, 0);
    for nth in 1..100 {
        for seed in 0..10 {
            let (disk, mut rng) = (MemoryDisk::new("data"), Rng::new(seed));
            let context = format!("seed {seed}, operation {nth}");
            for attempt in 1..4 {
                let (mut store, recovery) = open(&disk);
                begun += u32::from(!recovery.groups.is_empty());
                disk.fail_nth(nth, true);
                let written = store.write_first(&found(attempt));
                drop(store);
                disk.crash(&mut rng);
                let is_whole = check(&disk, &context);
                assert!(is_whole || written.is_err(), "{context}");
                if is_whole {
                    whole += 1;
                    break;
                }
            }
        }
    }
    assert!(begun > 0 && whole > 0, "{begun}, {whole}");
}
