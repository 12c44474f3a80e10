//! Snapshots: their encoding, writes during a snapshot, and corrupt chunks.

use super::{HASH_KEY, NOW, ONE, TWO, chunks, loaded, put, shard};
use crate::rdb::crc64;
use crate::snapshot::WHOLE_BYTES_MAX;
use crate::{BadChunk, Keyspace};
use base::database::{BadDump, Database, Expiry};
use base::text::hex;
use base::{DatabaseId, Revision, Rng};
use proptest::prelude::*;

/// Every kind of item that a chunk can have.
fn small_state() -> Keyspace {
    let mut keyspace = Keyspace::new(HASH_KEY);
    keyspace.set_revision(Revision(0x0102));
    keyspace.database(ONE, NOW).put_string(b"plain", b"value", Expiry::Clear);
    keyspace.set_revision(Revision(0x0304));
    keyspace.database(ONE, NOW).put_string(b"due", b"-1000", Expiry::At(NOW.plus(1)));
    keyspace.database(DatabaseId(0x55), NOW).put_string(b"", b"", Expiry::Clear);
    keyspace
}

#[test]
fn a_chunk_is_what_the_format_says() {
    let mut keyspace = small_state();
    keyspace.begin_snapshot();
    let chunks = chunks(&mut keyspace, 1 << 20);
    let written = hex(&chunks[0]);
    let due = "82 0403000000000000 0168e5cf8b010000 03000000 647565 00 c118fc";
    let plain = "02 0201000000000000 05000000 706c61696e 00 0576616c7565";
    let expected = format!(
        "53484b43 0100 0403000000000000 \
         01 0100000000000000 {due} {plain} \
         01 5500000000000000 02 0403000000000000 00000000 00 00"
    )
    .replace(' ', "");
    assert_eq!(chunks.len(), 1);
    let (body, checksum) = written.split_at(written.len() - 16);
    assert_eq!(body, expected);
    let checked = &chunks[0][..chunks[0].len() - 8];
    assert_eq!(checksum, hex(&crc64(checked).to_le_bytes()));
    assert_eq!(loaded(&chunks).digest(), keyspace.digest());
}

#[test]
fn annotated_string_encoding_is_stable() {
    use base::database::annotations::{Annotated, Annotations};
    let by_hash = || {
        let mut keyspace = Keyspace::new([1, 2]);
        keyspace.order_by_hash();
        keyspace
    };
    let mut keyspace = by_hash();
    let hash = keyspace.placement.of(b"k").bits();
    keyspace.database(ONE, NOW).put_annotated(hash, b"k", b"v", Expiry::At(NOW.plus(1)), b"old");
    let digest = keyspace.digest();
    keyspace.begin_snapshot();
    keyspace.set_revision(Revision(1));
    keyspace.database(ONE, NOW).set_annotation(hash, b"k", b"newer");
    keyspace.check();
    let [chunk] = &chunks(&mut keyspace, 1 << 20)[..] else { panic!("it fits into one") };
    let items = hex(&chunk[14..chunk.len() - 8]);
    let expected = "01 0100000000000000 c2 0000000000000000 0168e5cf8b010000 01000000 6b 03 6f6c64 00 0176";
    assert_eq!(items, expected.replace(' ', ""));
    assert!(Keyspace::new([1, 2]).load_chunk(chunk).is_err(), "a shard has no notes");
    let (mut reloaded, mut seen) = (by_hash(), Vec::new());
    let loaded = reloaded.load_annotated_chunk(chunk, |database, annotated| {
        seen.push((database, annotated.hash, annotated.annotation.to_vec()));
        Ok(())
    });
    assert_eq!((loaded, seen, reloaded.digest()), (Ok(()), vec![(ONE, hash, b"old".to_vec())], digest));
    let found = [(hash, hash), (0, hash - 1), (hash + 1, u64::MAX)]
        .map(|(first, last)| reloaded.between(ONE, first, last).count());
    assert_eq!(found, [1, 0, 0]);
}

#[test]
fn long_value_is_fragmented_within_the_budget() {
    let mut keyspace = shard();
    let value: Vec<u8> = (0..10 * WHOLE_BYTES_MAX + 1).map(|index| index as u8).collect();
    put(&mut keyspace, b"long", &value);
    put(&mut keyspace, b"short", b"v");
    let digest = keyspace.digest();
    keyspace.begin_snapshot();
    let chunks = chunks(&mut keyspace, WHOLE_BYTES_MAX);
    assert!(chunks.len() >= 10);
    assert!(chunks.iter().all(|chunk| chunk.len() < 2 * WHOLE_BYTES_MAX + 200));
    assert_eq!(loaded(&chunks).digest(), digest);
}

#[test]
fn long_value_changed_mid_write_keeps_its_old_version() {
    type Change = fn(&mut Keyspace);
    let changes: [Change; 7] = [
        |keyspace| put(keyspace, b"long", b"new"),
        |keyspace| _ = keyspace.database(ONE, NOW).splice_string(b"long", 5, b"new"),
        |keyspace| _ = keyspace.database(ONE, NOW).remove(b"long"),
        |keyspace| _ = keyspace.database(ONE, NOW).rename(b"long", b"other"),
        |keyspace| _ = keyspace.database(ONE, NOW).set_expiry(b"long", Some(NOW.plus(1))),
        |keyspace| keyspace.database(ONE, NOW).clear(),
        |keyspace| keyspace.drop_database(ONE),
    ];
    for (number, change) in changes.into_iter().enumerate() {
        let mut keyspace = shard();
        let value: Vec<u8> = (0..5 * WHOLE_BYTES_MAX).map(|index| (index / 7) as u8).collect();
        put(&mut keyspace, b"long", &value);
        let digest = keyspace.digest();
        keyspace.begin_snapshot();
        let mut written = vec![keyspace.next_chunk(1).expect("the first piece")];
        keyspace.set_revision(Revision(2));
        change(&mut keyspace);
        keyspace.check();
        written.extend(keyspace.next_chunk(1));
        keyspace.set_revision(Revision(3));
        put(&mut keyspace, b"long", b"newer");
        written.extend(chunks(&mut keyspace, 1));
        assert_eq!(written.len(), 5, "change {number}");
        assert_eq!(loaded(&written).digest(), digest, "change {number}");
        assert_eq!(keyspace.retained_bytes(), 0);
    }
}

#[test]
fn retained_bytes_are_counted_and_released() {
    let mut keyspace = shard();
    for number in 0..1_000u32 {
        put(&mut keyspace, &number.to_le_bytes(), &[7; 100]);
    }
    let memory = keyspace.memory_bytes();
    keyspace.begin_snapshot();
    assert_eq!(keyspace.retained_bytes(), 0, "to begin copies nothing");
    keyspace.set_revision(Revision(2));
    for number in 0..1_000u32 {
        put(&mut keyspace, &number.to_le_bytes(), &[8; 100]);
        put(&mut keyspace, &number.to_le_bytes(), &[9; 100]);
    }
    assert_eq!((keyspace.memory_bytes(), keyspace.retained_bytes()), (memory, memory), "each old value once");
    keyspace.abandon_snapshot();
    assert_eq!(keyspace.retained_bytes(), 0);
    keyspace.begin_snapshot();
    assert_eq!(loaded(&chunks(&mut keyspace, 1_000)).digest(), keyspace.digest());
}

#[test]
fn flush_preserves_unwritten_keys_for_the_snapshot() {
    let mut keyspace = shard();
    for number in 0..5_000u32 {
        put(&mut keyspace, &number.to_le_bytes(), b"v");
        keyspace.database(TWO, NOW).put_string(&number.to_le_bytes(), b"w", Expiry::At(NOW.plus(9)));
    }
    let digest = keyspace.digest();
    keyspace.begin_snapshot();
    let mut written = vec![keyspace.next_chunk(10_000).expect("a first part")];
    for revision in 2..5 {
        keyspace.set_revision(Revision(revision));
        for database in [ONE, TWO] {
            keyspace.database(database, NOW).clear();
            keyspace.database(database, NOW).put_string(b"new", b"", Expiry::Clear);
        }
        written.extend(keyspace.next_chunk(10_000));
    }
    keyspace.drop_database(TWO);
    written.extend(chunks(&mut keyspace, 10_000));
    assert_eq!(loaded(&written).digest(), digest);
    while keyspace.reclaim(1_000) {}
    keyspace.check();
}

#[test]
#[should_panic(expected = "a write during a snapshot has a later revision than the snapshot")]
fn a_change_at_the_revision_of_the_running_snapshot_is_a_bug() {
    let mut keyspace = shard();
    put(&mut keyspace, b"k", b"v");
    keyspace.begin_snapshot();
    put(&mut keyspace, b"k", b"w");
}

#[test]
fn digest_covers_all_state() {
    let digest = |change: fn(&mut Keyspace)| {
        let mut keyspace = small_state();
        change(&mut keyspace);
        keyspace.digest()
    };
    let digests = [
        digest(|_| ()),
        digest(|keyspace| keyspace.database(ONE, NOW).put_string(b"plain", b"valuE", Expiry::Clear)),
        digest(|keyspace| _ = keyspace.database(ONE, NOW).rename(b"plain", b"plaiN")),
        digest(|keyspace| _ = keyspace.database(ONE, NOW).set_expiry(b"due", Some(NOW.plus(2)))),
        digest(|keyspace| _ = keyspace.database(ONE, NOW).set_expiry(b"due", None)),
        digest(|keyspace| _ = keyspace.database(ONE, NOW).copy(b"plain", TWO, b"plain")),
        digest(|keyspace| _ = keyspace.database(ONE, NOW).remove(b"plain")),
        digest(|keyspace| keyspace.drop_database(DatabaseId(0x55))),
    ];
    let distinct: std::collections::BTreeSet<u64> = digests.into_iter().collect();
    assert_eq!(distinct.len(), digests.len());
    assert_eq!(digests[0], digest(|keyspace| _ = keyspace.database(ONE, NOW).touch(b"plain")));
    assert_eq!(digests[0], digest(|keyspace| _ = keyspace.database(TWO, NOW).is_empty()));
}

#[test]
fn a_fragment_of_an_empty_string_is_rejected() {
    let (database, fragment) = ([1; 9], [&[3][..], &[0; 32]].concat());
    let mut chunk = [b"SHKC", &1u16.to_le_bytes()[..], &[0; 8], &database, &fragment].concat();
    chunk.extend(crc64(&chunk).to_le_bytes());
    assert_eq!(Keyspace::new(HASH_KEY).load_chunk(&chunk), Err(BadChunk("a fragment of an empty string")));
}

#[test]
fn corrupt_chunks_are_rejected() {
    let mut keyspace = small_state();
    keyspace.begin_snapshot();
    let chunk = keyspace.next_chunk(1 << 20).expect("there are keys");
    let rejected = |chunk: &[u8]| Keyspace::new(HASH_KEY).load_chunk(chunk).expect_err("it is broken");
    for length in 0..chunk.len() {
        rejected(&chunk[..length]);
    }
    for index in 0..chunk.len() {
        let mut flipped = chunk.clone();
        flipped[index] ^= 1 << (index % 8);
        rejected(&flipped);
    }
    let mut twice = loaded(std::slice::from_ref(&chunk));
    assert_eq!(twice.load_chunk(&chunk), Err(BadChunk("a duplicate key")));
    // The next snapshot would leave such a key out.
    let mut earlier = chunk;
    earlier[6..14].copy_from_slice(&0x0303u64.to_le_bytes());
    let checked = earlier.len() - 8;
    let checksum = crc64(&earlier[..checked]).to_le_bytes();
    earlier[checked..].copy_from_slice(&checksum);
    assert!(rejected(&earlier).to_string().contains("later revision than the snapshot"));
    assert_eq!(
        rejected(b"PK-not-a-chunk-at-all").to_string(),
        "the snapshot can't be loaded: a chunk has a wrong magic number"
    );
}

proptest! {
    #[test]
    fn corrupt_chunk_with_valid_checksum_breaks_no_invariant(
        seed in any::<u64>(), changes in 1..12usize
    ) {
        let mut keyspace = small_state();
        put(&mut keyspace, b"long", &vec![1; WHOLE_BYTES_MAX + 1]);
        keyspace.begin_snapshot();
        let mut chunk = keyspace.next_chunk(1 << 20).expect("there are keys");
        let mut rng = Rng::new(seed);
        for _ in 0..changes {
            // Corrupt only the beginning, not the long value's bytes.
            let index = 6 + rng.below(120.min(chunk.len() as u64 - 14)) as usize;
            chunk[index] = if rng.chance(1, 2) { rng.next_u64() as u8 } else { chunk[index] ^ 0x80 };
        }
        let checked = chunk.len() - 8;
        let checksum = crc64(&chunk[..checked]).to_le_bytes();
        chunk[checked..].copy_from_slice(&checksum);
        let mut copy = Keyspace::new(HASH_KEY);
        if copy.load_chunk(&chunk).is_ok() {
            copy.check();
        }
    }

    #[test]
    fn dump_and_restore_round_trip(value in proptest::collection::vec(any::<u8>(), 0..300)) {
        let mut keyspace = shard();
        put(&mut keyspace, b"k", &value);
        let mut view = keyspace.database(ONE, NOW);
        let dump = view.dump(b"k").expect("it is there");
        prop_assert_eq!(view.restore(b"l", &dump, Expiry::Clear), Ok(()));
        prop_assert_eq!(view.string(b"l"), Ok(Some((&value).into())));
        let mut broken = dump.to_vec();
        let index = value.first().map_or(0, |&byte| usize::from(byte)) % broken.len();
        broken[index] ^= 1;
        prop_assert_eq!(view.restore(b"m", &broken, Expiry::Clear), Err(BadDump));
        prop_assert_eq!(view.string(b"m"), Ok(None));
    }
}
