//! Collections of every size around the packed/tree boundary, with the production limits. Unit tests use
//! smaller limits.

use base::database::{Expiry, Hashes, Lists, Sets, SortedSets};
use base::{DatabaseId, UnixMillis};
use keyspace::{Keyspace, View};

const NOW: UnixMillis = UnixMillis(1_700_000_000_000);
const DATABASE: DatabaseId = DatabaseId(1);
const HASH_KEY: [u64; 2] = [1, 2];
const KEYS: [&[u8]; 4] = [b"list", b"set", b"hash", b"zset"];

/// With a deadline for every seventh field.
fn add(view: &mut View<'_>, number: usize, item: &[u8]) {
    let expiry =
        if number.is_multiple_of(7) { Expiry::At(NOW.plus(1 + number as u64)) } else { Expiry::Clear };
    view.list_insert(KEYS[0], number, &[item]).expect("a list");
    assert_eq!(view.set_add(KEYS[1], &[item]), Ok(1));
    assert_eq!(view.hash_set(KEYS[2], &[(item, b"value")], expiry), Ok(1));
    assert_eq!(view.sorted_set_put(KEYS[3], &[(item, number as f64 * 1.5)]), Ok(1));
}

fn remove(view: &mut View<'_>, number: usize, item: &[u8]) {
    view.list_remove(KEYS[0], number, 1).expect("a list");
    assert_eq!(view.set_remove(KEYS[1], &[item]), Ok(1));
    assert_eq!(view.hash_remove(KEYS[2], &[item]), Ok(1));
    assert_eq!(view.sorted_set_remove(KEYS[3], &[item]), Ok(1));
}

/// Asserts that a snapshot loads into an equal shard with equal memory use.
fn check(keyspace: &mut Keyspace) {
    keyspace.check();
    keyspace.begin_snapshot();
    let mut copy = Keyspace::new(HASH_KEY);
    while let Some(chunk) = keyspace.next_chunk(1 << 16) {
        copy.load_chunk(&chunk).expect("it was written a moment ago");
    }
    assert_eq!((copy.digest(), copy.memory_bytes()), (keyspace.digest(), keyspace.memory_bytes()));
}

#[test]
fn at_every_size_a_copy_from_a_snapshot_is_equal_and_takes_the_same_memory() {
    for length in [4, 20, 126, 128] {
        let item = |number: usize| format!("{number:0length$}").into_bytes();
        let mut keyspace = Keyspace::new(HASH_KEY);
        let mut costs = vec![0];
        for number in 0..150 {
            keyspace.set_revision(keyspace.revision().next());
            add(&mut keyspace.database(DATABASE, NOW), number, &item(number));
            check(&mut keyspace);
            costs.push(keyspace.memory_bytes());
        }
        for number in (0..150).rev() {
            assert_eq!(keyspace.memory_bytes(), costs[number + 1], "however it came to what it has");
            keyspace.set_revision(keyspace.revision().next());
            remove(&mut keyspace.database(DATABASE, NOW), number, &item(number));
            check(&mut keyspace);
        }
        assert!(keyspace.is_empty());
    }
}
