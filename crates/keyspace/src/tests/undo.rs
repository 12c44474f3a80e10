//! A rollback leaves no trace in the state, in events or in a running snapshot.

use super::{HASH_KEY, NOW, ONE, TWO, chunks, loaded, put, shard};
use crate::{ChangedKey, Keyspace, UndoLog};
use base::codec::{Decode, Encode};
use base::database::{Database, EventClass, EventClasses, Expiry, Lists, Sets};
use base::text::hex;
use base::{DatabaseId, Revision, Rng, UnixMillis};

const KEYS: [&[u8]; 5] = [b"a", b"b", b"c", b"d", b"e"];

fn all_keys() -> impl Iterator<Item = (DatabaseId, &'static [u8])> {
    [ONE, TWO].into_iter().flat_map(|database| KEYS.into_iter().map(move |key| (database, key)))
}

/// A random write to a random key.
fn change(keyspace: &mut Keyspace, rng: &mut Rng) {
    let database = *rng.pick(&[ONE, TWO]).expect("there are two");
    let key = *rng.pick(&KEYS).expect("there are some");
    let other = *rng.pick(&KEYS).expect("there are some");
    let number = rng.next_u64().to_string().into_bytes();
    let mut view = keyspace.database(database, NOW);
    match rng.below(9) {
        0 => view.put_string(key, &number, Expiry::Clear),
        1 => view.put_string(key, &number, Expiry::At(NOW.plus(1_000 + rng.below(5)))),
        2 => _ = view.remove(key),
        3 => _ = view.set_expiry(key, Some(NOW.plus(2_000))),
        4 => _ = view.list_insert(key, 0, &[&number]),
        5 => _ = view.set_add(key, &[&number, b"always"]),
        6 => _ = view.rename(key, other),
        7 => _ = view.copy(key, database, other),
        _ => _ = view.splice_string(key, 2, &number),
    }
}

fn changes(keyspace: &mut Keyspace, rng: &mut Rng, revision: &mut u64) {
    for _ in 0..rng.below(4) {
        *revision += 1;
        keyspace.set_revision(Revision(*revision));
        change(keyspace, rng);
    }
}

/// Finishes the running snapshot of `keyspace` and loads it.
fn written(keyspace: &mut Keyspace, mut so_far: Vec<Vec<u8>>) -> Keyspace {
    so_far.extend(chunks(keyspace, 40));
    loaded(&so_far)
}

/// Commits and rollbacks, interleaved in every order with an incremental snapshot.
#[test]
fn rollback_leaves_no_trace_in_state_or_snapshot() {
    for seed in 0..2_000 {
        let mut rng = Rng::new(seed);
        let (mut keyspace, mut revision) = (shard(), 1);
        for _ in 0..8 {
            changes(&mut keyspace, &mut rng, &mut revision);
        }
        // The snapshot begins before, during or after the transaction, and advances between any two steps.
        let begun_at = rng.below(3);
        let (mut so_far, mut expected) = (Vec::new(), 0);
        let mut begin = |keyspace: &mut Keyspace, step: u64, so_far: &mut Vec<Vec<u8>>, rng: &mut Rng| {
            if step == begun_at {
                expected = keyspace.digest();
                keyspace.begin_snapshot();
            }
            if keyspace.snapshot_running() {
                for _ in 0..rng.below(3) {
                    so_far.extend(keyspace.next_chunk(40));
                }
            }
        };
        begin(&mut keyspace, 0, &mut so_far, &mut rng);
        let before = keyspace.digest();
        revision += 1;
        keyspace.set_revision(Revision(revision));
        keyspace.begin_undoable(all_keys());
        for _ in 0..1 + rng.below(6) {
            change(&mut keyspace, &mut rng);
        }
        let mut undo = keyspace.end_undoable();
        keyspace.check();
        let made = keyspace.digest();
        begin(&mut keyspace, 1, &mut so_far, &mut rng);
        if rng.chance(1, 2) {
            let bytes = undo.to_bytes();
            undo = UndoLog::from_bytes(bytes.clone()).expect("it was written here");
            assert_eq!(undo.to_bytes(), bytes, "seed {seed}");
        }
        revision += 1;
        keyspace.set_revision(Revision(revision));
        if rng.chance(1, 3) {
            keyspace.commit(undo);
            assert_eq!(keyspace.digest(), made, "seed {seed}");
        } else {
            keyspace.rollback(undo);
            assert_eq!(keyspace.digest(), before, "seed {seed}");
        }
        keyspace.check();
        begin(&mut keyspace, 2, &mut so_far, &mut rng);
        changes(&mut keyspace, &mut rng, &mut revision);
        let snapshot = written(&mut keyspace, so_far);
        assert_eq!(snapshot.digest(), expected, "seed {seed}");
        keyspace.check();
    }
}

#[test]
fn events_are_emitted_only_on_commit() {
    let mut keyspace = shard();
    keyspace.listen(EventClasses(EventClass::String as u32));
    keyspace.watch_changes(true);
    put(&mut keyspace, b"before", b"v");
    let mut run = |commits: bool| {
        keyspace.begin_undoable([(ONE, &b"a"[..]), (ONE, b"untouched")]);
        let mut view = keyspace.database(ONE, NOW);
        view.put_string(b"a", b"v", Expiry::Clear);
        view.notify(EventClass::String, "set", b"a");
        view.notify(EventClass::Generic, "expire", b"a");
        let before = keyspace.end_undoable();
        if commits {
            assert_eq!(keyspace.commit(before), [(ONE, Box::from(&b"a"[..]))]);
        } else {
            keyspace.rollback(before);
        }
        let events: Vec<_> = keyspace.take_events().into_iter().map(|event| event.event).collect();
        (events, keyspace.take_changed())
    };
    let (events, changed) = run(false);
    assert_eq!((events, changed.len()), (vec![], 1), "only what was before");
    let (events, changed) = run(true);
    assert_eq!(events, ["set"], "nobody listens to the other");
    assert_eq!(changed, [ChangedKey::One(Box::from(&b"a"[..]))]);
}

#[test]
fn rollback_restores_a_flushed_database() {
    let mut keyspace = shard();
    let mut rng = Rng::new(1);
    for _ in 0..200 {
        change(&mut keyspace, &mut rng);
    }
    let (before, memory) = (keyspace.digest(), keyspace.memory_bytes());
    keyspace.begin_snapshot();
    keyspace.set_revision(Revision(2));
    keyspace.begin_undoable(all_keys());
    let mut view = keyspace.database(ONE, NOW);
    view.put_string(b"a", b"in between", Expiry::Clear);
    view.clear();
    view.put_string(b"a", b"after", Expiry::Clear);
    view.clear();
    let undo = keyspace.end_undoable();
    assert!(keyspace.is_snapshot_paused());
    assert_eq!((keyspace.len(ONE), undo.snapshot_bytes()), (0, None));
    assert!(keyspace.has_changed_key_set(&undo, ONE) && !keyspace.has_changed_key_set(&undo, TWO));
    keyspace.rollback(undo);
    keyspace.check();
    assert_eq!((keyspace.digest(), keyspace.memory_bytes()), (before, memory));
}

#[test]
fn a_running_snapshot_outlasts_an_undoable_flush_with_either_outcome() {
    for seed in 0..200 {
        let (mut keyspace, mut copy, mut rng) = (shard(), shard(), Rng::new(seed));
        (0..200).for_each(|_| change(&mut keyspace, &mut rng));
        let before = keyspace.digest();
        keyspace.begin_snapshot();
        for revision in 2.. {
            keyspace.set_revision(Revision(revision));
            keyspace.begin_undoable(all_keys());
            change(&mut keyspace, &mut rng);
            for _ in 0..rng.below(3) {
                keyspace.database(if rng.chance(1, 2) { ONE } else { TWO }, NOW).clear();
                change(&mut keyspace, &mut rng);
            }
            let undo = keyspace.end_undoable();
            if rng.chance(1, 4) {
                keyspace.commit(undo)
            } else {
                keyspace.rollback(undo)
            };
            let Some(chunk) = keyspace.next_chunk(40) else { break };
            copy.load_chunk(&chunk).expect("it was written a moment ago");
        }
        assert_eq!(copy.digest(), before, "seed {seed}");
    }
}

#[test]
fn value_changes_do_not_change_the_key_set() {
    let mut keyspace = shard();
    put(&mut keyspace, b"a", b"1");
    let mut altered = |change: &dyn Fn(&mut dyn Database)| {
        keyspace.begin_undoable(all_keys());
        change(&mut keyspace.database(ONE, NOW));
        let before = keyspace.end_undoable();
        let altered = keyspace.has_changed_key_set(&before, ONE);
        keyspace.rollback(before);
        altered
    };
    assert!(!altered(&|view| view.put_string(b"a", b"2", Expiry::Clear)));
    assert!(altered(&|view| _ = view.remove(b"a")));
    assert!(altered(&|view| view.put_string(b"b", b"2", Expiry::Clear)));
    assert!(altered(&|view| view.put_string(b"a", b"2", Expiry::At(NOW.plus(1)))), "it would soon be gone");
    assert!(altered(&|view| {
        view.remove(b"a");
        view.list_insert(b"a", 0, &[b"1"]).expect("it is new");
    }));
}

/// Specified in `docs/formats/transactions.md`.
#[test]
fn undo_log_encoding_is_stable() {
    let mut keyspace = Keyspace::new(HASH_KEY);
    keyspace.set_revision(Revision(7));
    keyspace.database(ONE, NOW).put_string(b"k", b"v", Expiry::At(UnixMillis(0x0190_0000_0000)));
    keyspace.begin_undoable([(ONE, &b"k"[..]), (ONE, b"n")]);
    keyspace.database(ONE, NOW).notify(EventClass::String, "set", b"k");
    let bytes = keyspace.end_undoable().to_bytes();
    let written = hex(&bytes);
    let dump = hex(&crate::rdb::dump_string(b"v"));
    let golden = [
        "02000000",
        "0100000000000000 01000000 6b 01 0700000000000000 01 0000000090010000 0d000000",
        &dump,
        "0100000000000000 01000000 6e 00",
        "00000000",
        "01000000 0100000000000000 08000000 03000000 736574 01000000 6b",
    ];
    assert_eq!(written, golden.concat().replace(' ', ""));
    for end in 0..bytes.len() {
        assert!(UndoLog::from_bytes(bytes.slice(..end)).is_err(), "cut at {end}");
    }
}
