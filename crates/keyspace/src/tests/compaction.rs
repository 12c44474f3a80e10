//! Compaction moves every value in bounded steps, and changes nothing else.

use super::{NOW, ONE, put, shard, write_during_snapshot};
use crate::Keyspace;
use crate::compaction::CompactionCursor;
use base::database::{Expiry, Hashes};

const FIELDS: u32 = 1000;
const VALUE_BYTES: usize = 500;

fn filled() -> Keyspace {
    let mut keyspace = shard();
    for number in 0..FIELDS {
        let field = (&number.to_le_bytes()[..], &[7; VALUE_BYTES][..]);
        keyspace.database(ONE, NOW).hash_set(b"{tag}large", &[field], Expiry::Clear).unwrap();
        put(&mut keyspace, format!("{{tag}}{number}").as_bytes(), b"value");
    }
    keyspace
}

fn addresses(keyspace: &mut Keyspace) -> Vec<usize> {
    let view = keyspace.database(ONE, NOW);
    let hash = view.hash(b"{tag}large").unwrap().unwrap();
    (0..FIELDS).map(|number| hash.get(&number.to_le_bytes(), NOW).unwrap().as_ptr().addr()).collect()
}

#[test]
fn a_pass_moves_each_value_of_a_large_hash_once_and_few_in_each_step() {
    let (mut keyspace, mut cursor) = (filled(), CompactionCursor::default());
    let before = (keyspace.digest(), keyspace.memory_bytes());
    let (mut moved, mut has_ended) = (Vec::new(), false);
    while !has_ended {
        let old = addresses(&mut keyspace);
        has_ended = keyspace.compact(&mut cursor, &mut (20 * VALUE_BYTES as u64));
        let new = addresses(&mut keyspace);
        let step = Vec::from_iter((0..old.len()).filter(|at| old[*at] != new[*at]));
        assert!(step.len() <= 20, "{} values in one step", step.len());
        moved.extend(step);
    }
    moved.sort_unstable();
    assert_eq!(moved, Vec::from_iter(0..FIELDS as usize));
    keyspace.check();
    assert_eq!((keyspace.digest(), keyspace.memory_bytes()), before);
}

#[test]
fn a_snapshot_is_whole_despite_a_pass() {
    let mut keyspace = filled();
    write_during_snapshot(&mut keyspace, |keyspace| {
        keyspace.database(ONE, NOW).hash_set(b"{tag}large", &[(b"new", b"value")], Expiry::Clear).unwrap();
        assert!(keyspace.compact(&mut CompactionCursor::default(), &mut { u64::MAX }));
    });
}
