//! Unsynced writes survive a process crash at any point. A power loss drops at most a suffix of the writes
//! since the last sync, and never affects synced data.

use crate::common::*;
use base::{GroupId, OrdMap, Rng};
use storage::memory::MemoryDisk;
use storage::{DiskCompletion, DiskRequest, Durability, Op, RecoveredGroup, Store, Token};

type Model = OrdMap<GroupId, RecoveredGroup>;

/// The group whose entries needn't be synced.
const UNSYNCED: GroupId = GroupId(9);

fn write(store: &mut Store<MemoryDisk>, ops: &[Op], durability: Durability) -> bool {
    let mut out = Vec::new();
    let request = DiskRequest::Write { token: Token(1), ops: ops.to_vec(), durability };
    store.serve(vec![request], &mut out);
    matches!(out[..], [DiskCompletion::Written { .. }])
}

/// The disks and the model at the end of a run.
struct Run {
    disks: Vec<MemoryDisk>,
    /// The model after the acknowledged writes; `requested` also includes the last, unacknowledged one.
    acknowledged: Model,
    requested: Model,
    /// The number of synced entries of [`UNSYNCED`].
    synced: usize,
    has_failed: bool,
}

/// Runs a random history that mixes one group's unsynced entries with other groups' synced writes. All disks
/// fail permanently at their `nth` operation.
fn run(seed: u64, nth: u64, mirrors: usize) -> Run {
    let mut rng = Rng::new(seed);
    let disks: Vec<MemoryDisk> = (0..mirrors).map(|nth| MemoryDisk::new(format!("disk {nth}"))).collect();
    let (mut store, _) = open_all(&disks);
    let (mut model, mut serial) = (Model::new(), 0);
    let setup = [create(UNSYNCED), state(UNSYNCED, 1, 1, 0)];
    setup.iter().for_each(|op| apply(&mut model, op));
    assert!(write(&mut store, &setup, Durability::Synced));
    disks.iter().for_each(|disk| disk.fail_nth(nth, true));
    let mut run = Run { disks, acknowledged: model.clone(), requested: model, synced: 0, has_failed: false };
    for _ in 0..rng.between(1, 60) {
        let model = &mut run.requested;
        let is_unsynced = rng.chance(3, 4);
        let ops = if is_unsynced {
            let last = last(&model[&UNSYNCED]).0;
            let text = "e".repeat(rng.below(900) as usize);
            let mut ops = vec![append(UNSYNCED, &[entry(1, last + 1, &text), entry(1, last + 2, "second")])];
            if rng.chance(1, 3) {
                ops.push(state(UNSYNCED, 1, 1, last));
            }
            ops.iter().for_each(|op| apply(model, op));
            ops
        } else {
            random_ops(&mut rng, model, &mut serial)
        };
        let durability = if is_unsynced { Durability::Written } else { Durability::Synced };
        if !write(&mut store, &ops, durability) {
            run.has_failed = true;
            break;
        }
        run.acknowledged = run.requested.clone();
        if !is_unsynced && !ops.is_empty() {
            run.synced = run.acknowledged[&UNSYNCED].entries.len();
        }
    }
    run
}

/// Reopens the disks, and checks that the store accepts and recovers further writes.
fn reopen(run: &Run, context: &str) -> Model {
    let (mut store, recovery) = open_all(&run.disks);
    let mut model = recovery.groups.clone();
    for (group, found) in &model {
        assert!(found.damaged.is_none(), "{context}: {group}: {:?} {:?}", found.damaged, recovery.warnings);
    }
    let end = last(&model[&UNSYNCED]).0;
    for number in 1..4 {
        let op = append(UNSYNCED, &[entry(1, end + number, "later")]);
        apply(&mut model, &op);
        assert!(write(&mut store, &[op], Durability::Written), "{context}");
    }
    drop(store);
    let again = open_all(&run.disks).1.groups;
    assert_eq!(again[&UNSYNCED].entries, model[&UNSYNCED].entries, "{context}");
    model
}

#[test]
fn unsynced_writes_survive_a_process_kill() {
    let mut failed = 0;
    for seed in 0..80 {
        for nth in [4, 9, 15, 23, 38, 60, 1_000] {
            for mirrors in 1..3 {
                let run = run(seed, nth, mirrors);
                failed += u32::from(run.has_failed);
                run.disks.iter().for_each(MemoryDisk::kill);
                let context = format!("seed {seed}, operation {nth}, {mirrors} mirrors");
                let found = reopen(&run, &context);
                let (least, most) = (&run.acknowledged[&UNSYNCED].entries, &run.requested[&UNSYNCED].entries);
                let kept = &found[&UNSYNCED].entries[..found[&UNSYNCED].entries.len() - 3];
                assert!(
                    kept.starts_with(least) && most.starts_with(kept),
                    "{context}: {kept:?} of {least:?}"
                );
                if !run.has_failed {
                    for (group, expected) in &run.acknowledged {
                        let found = &found[group];
                        assert!(found.entries.starts_with(&expected.entries), "{context}: {group}");
                        assert_eq!(found.snapshot, expected.snapshot, "{context}: {group}");
                    }
                }
            }
        }
    }
    assert!(failed > 100, "the disks failed in the middle of {failed} runs");
}

#[test]
fn power_loss_drops_at_most_an_unsynced_suffix() {
    let (mut lost, mut kept_all) = (0, 0);
    for seed in 0..400 {
        let run = run(seed, 1 << 40, 1 + seed as usize % 2);
        let mut rng = Rng::new(!seed);
        run.disks.iter().for_each(|disk| disk.crash(&mut rng));
        let context = format!("seed {seed}");
        let found = reopen(&run, &context);
        let expected = &run.acknowledged[&UNSYNCED].entries;
        let kept = &found[&UNSYNCED].entries[..found[&UNSYNCED].entries.len() - 3];
        assert!(expected.starts_with(kept), "{context}");
        assert!(kept.len() >= run.synced, "{context}: {} of {} synced ones", kept.len(), run.synced);
        lost += u32::from(kept.len() < expected.len());
        kept_all += u32::from(kept.len() == expected.len());
        for (group, expected) in run.acknowledged.iter().filter(|(group, _)| **group != UNSYNCED) {
            let found = &found[group];
            assert_eq!(
                (&found.entries, &found.snapshot),
                (&expected.entries, &expected.snapshot),
                "{context}"
            );
            assert_eq!(found.hard_state.vote, expected.hard_state.vote, "{context}: {group}");
        }
    }
    assert!(lost > 50 && kept_all > 50, "lost {lost}, kept {kept_all}");
}

/// Unsynced writes cause no sync, and one sync then covers them all.
#[test]
fn only_required_syncs_happen() {
    let disk = MemoryDisk::new("disk");
    let (mut store, _) = open(&disk);
    assert!(write(&mut store, &[create(UNSYNCED), state(UNSYNCED, 1, 1, 0)], Durability::Synced));
    let before = disk.syncs();
    for index in 1..=20 {
        assert!(write(&mut store, &[append(UNSYNCED, &[entry(1, index, "x")])], Durability::Written));
    }
    assert_eq!(disk.syncs(), before);
    assert!(write(&mut store, &[], Durability::Synced));
    assert_eq!(disk.syncs(), before + 1);
    disk.crash(&mut Rng::new(1));
    drop(store);
    assert_eq!(open(&disk).1.groups[&UNSYNCED].entries.len(), 20);
    // A vote is synced even if less durability is requested.
    let (mut store, _) = open(&disk);
    let before = disk.syncs();
    assert!(write(&mut store, &[state(UNSYNCED, 2, 1, 0)], Durability::Written));
    assert_eq!(disk.syncs(), before + 1);
}
