//! A long string behaves like a short one, although it is paged and shared.

use super::*;
use crate::types::strings::CONTIGUOUS_BYTES_MAX;
use base::Revision;
use proptest::prelude::*;
use siphasher::sip::SipHasher13;
use std::hash::Hasher;

/// The digest that a release without paged strings computes for the only key, `k`.
fn digest_of(value: &[u8], revision: u64) -> u64 {
    let mut hasher = SipHasher13::new_with_keys(0, 0);
    [&b"string"[..], &[0; 9], &revision.to_le_bytes()].iter().for_each(|bytes| hasher.write(bytes));
    [&b"k"[..], value].iter().for_each(|bytes| crate::types::digest_bytes(&mut hasher, bytes));
    hasher.finish()
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn splices_match_a_vector_and_leave_older_versions_alone(
        first in CONTIGUOUS_BYTES_MAX - 100..CONTIGUOUS_BYTES_MAX + 100,
        splices in prop::collection::vec((0..2 * CONTIGUOUS_BYTES_MAX, 1..20_000usize, any::<bool>()), 1..8),
    ) {
        let (mut keyspace, mut model) = (Keyspace::new([1, 2]), vec![1; first]);
        keyspace.set_revision(Revision(1));
        keyspace.database(ONE, NOW).put_string(b"k", &model, Expiry::Clear);
        let (before, mut revision) = (keyspace.digest(), 1);
        keyspace.begin_snapshot();
        for (nth, (offset, length, commits)) in (2..).zip(splices) {
            let part = vec![nth as u8; length];
            keyspace.set_revision(Revision(nth));
            keyspace.begin_undoable([(ONE, &b"k"[..])]);
            let spliced = keyspace.database(ONE, NOW).splice_string(b"k", offset, &part);
            prop_assert_eq!(spliced, Ok(model.len().max(offset + length)));
            let undo = keyspace.end_undoable();
            if commits {
                keyspace.commit(undo);
                model.resize(model.len().max(offset + length), 0);
                model[offset..offset + length].copy_from_slice(&part);
                revision = nth;
            } else {
                keyspace.rollback(undo);
            }
            keyspace.check();
            let view = keyspace.database(ONE, NOW);
            let stored = view.string(b"k").expect("a string").expect("it exists");
            prop_assert!(*stored.bytes() == model[..]);
            prop_assert!(*stored.slice(offset / 2..offset) == model[(offset / 2).min(model.len())..offset.min(model.len())]);
            prop_assert_eq!(keyspace.key_digests()[0].digest, digest_of(&model, revision));
        }
        for expected in [before, keyspace.digest()] {
            let mut loaded = Keyspace::new([1, 2]);
            while let Some(chunk) = keyspace.next_chunk(10_000) {
                loaded.load_chunk(&chunk).expect("it loads");
            }
            prop_assert_eq!(loaded.digest(), expected);
            prop_assert!(expected == before || loaded.memory_bytes() == keyspace.memory_bytes());
            keyspace.begin_snapshot();
        }
    }
}
