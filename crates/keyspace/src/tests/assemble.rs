//! The keys assembled from a snapshot equal the shard's contents when the snapshot began.

use super::{NOW, ONE, TWO, put, shard};
use crate::{AssembledKey, Assembler, Keyspace};
use base::Revision;
use base::database::{Database, Expiry, Hashes, Lists, Sets, SortedSets};
use proptest::prelude::*;

fn members(count: u32) -> Vec<Vec<u8>> {
    (0..count).map(|number| format!("member {number}").into_bytes()).collect()
}

/// Long values of several types, and short ones, in two databases.
fn fill(keyspace: &mut Keyspace, count: u32) {
    let all = members(count);
    let items: Vec<&[u8]> = all.iter().map(Vec::as_slice).collect();
    let pairs: Vec<(&[u8], &[u8])> = items.iter().map(|item| (*item, &b"value"[..])).collect();
    let scored: Vec<(&[u8], f64)> = items.iter().zip(0..).map(|(item, at)| (*item, f64::from(at))).collect();
    for database in [ONE, TWO] {
        let mut view = keyspace.database(database, NOW);
        view.list_insert(b"list", 0, &items).expect("a list");
        view.set_add(b"set", &items).expect("a set");
        view.hash_set(b"hash", &pairs, Expiry::Clear).expect("a hash");
        view.sorted_set_put(b"zset", &scored).expect("a sorted set");
        view.put_string(b"string", &vec![b'x'; 40 * count as usize], Expiry::At(NOW.plus(9)));
        for item in items.iter().take(50) {
            view.put_string(item, item, Expiry::Clear);
        }
    }
}

/// A key's database, name, dump and expiry time.
type KeyDump = (u64, Vec<u8>, Vec<u8>, Option<u64>);

/// All keys, in order.
fn dump_all(keyspace: &mut Keyspace) -> Vec<KeyDump> {
    let mut all = Vec::new();
    for database in [ONE, TWO] {
        let view = keyspace.database(database, NOW);
        let mut keys = Vec::new();
        let mut from = Some(base::database::ScanPosition::default());
        while let Some(position) = from {
            from = view.scan(position, 100, &mut |key, _| keys.push(key.to_vec()));
        }
        for key in keys {
            let dump = view.dump(&key).expect("it is there").to_vec();
            let until = view.expires_at(&key).flatten().map(|at| at.0);
            all.push((database.0, key, dump, until));
        }
    }
    all.sort();
    all
}

/// Restores assembled keys into an empty shard.
fn restored(found: Vec<AssembledKey>) -> Keyspace {
    let mut keyspace = shard();
    for AssembledKey { database, key, value, expires_at } in found {
        let dump = crate::rdb::write_dump(&value);
        let expiry = expires_at.map_or(Expiry::Clear, Expiry::At);
        keyspace.database(database, NOW).restore(&key, &dump, expiry).expect("it was gathered");
    }
    keyspace
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    #[test]
    fn keys_are_assembled_despite_concurrent_writes(
        count in 1..9_000u32,
        budget_bytes in 1_000..200_000usize,
        changed in proptest::collection::vec((0..30usize, 0..4usize), 0..8),
    ) {
        let mut keyspace = shard();
        fill(&mut keyspace, count);
        let before = dump_all(&mut keyspace);
        keyspace.begin_snapshot();
        keyspace.set_revision(Revision(2));
        let (mut assembler, mut found) = (Assembler::default(), Vec::new());
        let mut number = 0;
        while let Some(chunk) = keyspace.next_chunk(budget_bytes) {
            assembler.push_chunk(&chunk, |key| found.push(key)).expect("it was written here");
            for (_, action) in changed.iter().filter(|(at, _)| *at == number) {
                let mut view = keyspace.database(ONE, NOW);
                match action {
                    0 => drop(view.list_insert(b"list", 0, &[b"newer"])),
                    1 => drop(view.set_add(b"set", &[b"newer"])),
                    2 => view.clear(),
                    _ => put(&mut keyspace, b"string", b"newer"),
                }
            }
            number += 1;
        }
        prop_assert!(assembler.is_empty());
        prop_assert_eq!(found.len(), before.len());
        prop_assert!(dump_all(&mut restored(found)) == before);
    }
}
