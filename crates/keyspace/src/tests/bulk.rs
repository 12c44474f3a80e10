//! A large write leaves the state that its elements would leave one by one, and searches no tree for them.

use super::{NOW, ONE, shard};
use crate::tree::visited;
use crate::{Keyspace, View, rdb};
use base::database::sets::SetOperation;
use base::database::{Database, Expiry, Hashes, Lists, Sets, SortedSets};
use base::{Revision, Rng};
use std::collections::BTreeSet;

/// Writes members with numbers, and returns how many are new.
type Write = fn(&mut View<'_>, &[(&[u8], u64)]) -> usize;

const WRITES: [Write; 4] = [
    |view, rows| view.set_add(b"k", &rows.iter().map(|row| row.0).collect::<Vec<_>>()).expect("a set"),
    |view, rows| {
        let members: Vec<_> = rows.iter().map(|row| (row.0, [-0.0, 0.0, 1.5][row.1 as usize])).collect();
        view.sorted_set_put(b"k", &members).expect("a sorted set")
    },
    |view, rows| {
        let fields: Vec<_> = rows.iter().map(|row| (row.0, &b"abc"[row.1 as usize..])).collect();
        view.hash_set(b"k", &fields, Expiry::Keep).expect("a hash")
    },
    |view, rows| {
        let before = view.list(b"k").expect("a list").map_or(0, |list| list.len());
        let elements: Vec<_> = rows.iter().map(|row| row.0).collect();
        view.list_insert(b"k", before, &elements).expect("a list") - before
    },
];

/// Names below `range`, with duplicates. Some are too long to be inline.
fn names(rng: &mut Rng, count: u64, range: u64) -> Vec<Vec<u8>> {
    let name = |number: u64| format!("{number:0width$}", width = (number % 30) as usize).into_bytes();
    (0..count).map(|_| name(rng.below(range))).collect()
}

fn assert_same(bulk: &Keyspace, single: &Keyspace) {
    bulk.check();
    assert_eq!((bulk.digest(), bulk.memory_bytes()), (single.digest(), single.memory_bytes()));
}

#[test]
fn a_large_write_equals_its_elements_one_by_one() {
    let mut rng = Rng::new(1);
    let sizes = [(3, 2), (3, 40), (12, 7), (12, 2), (3_000, 2), (3_000, 8), (3_000, 200)];
    for (write, (range, first)) in WRITES.into_iter().flat_map(|write| sizes.map(|size| (write, size))) {
        let (mut bulk, mut single) = (shard(), shard());
        for (revision, count) in (2..).zip([first, 700, 20, 1_500, 5, 300, 9, 9, 400]) {
            let names = names(&mut rng, count, range);
            let rows: Vec<_> = names.iter().map(|name| (&name[..], rng.below(3))).collect();
            bulk.set_revision(Revision(revision));
            single.set_revision(Revision(revision));
            let new = write(&mut bulk.database(ONE, NOW), &rows);
            let wanted: usize = rows.chunks(1).map(|row| write(&mut single.database(ONE, NOW), row)).sum();
            assert_eq!(new, wanted);
            assert_same(&bulk, &single);
            // The last ones meet a field with a deadline.
            for keyspace in [&mut bulk, &mut single].into_iter().filter(|_| count == 9) {
                let _ = keyspace.database(ONE, NOW).hash_set_expiry(b"k", &names[0], Some(NOW.plus(9)));
            }
        }
    }
}

#[test]
fn writing_and_loading_a_large_collection_visit_few_nodes() {
    const COUNT: usize = 10_000;
    let names = names(&mut Rng::new(2), COUNT as u64, u64::MAX);
    let rows: Vec<_> = names.iter().map(|name| (&name[..], 2)).collect();
    for write in WRITES {
        let (mut written, mut loaded) = (shard(), shard());
        visited();
        write(&mut written.database(ONE, NOW), &rows);
        assert!(visited() < COUNT / 10);
        let dump = written.database(ONE, NOW).dump(b"k").expect("it exists");
        visited();
        loaded.database(ONE, NOW).restore(b"k", &dump, Expiry::Clear).expect("it is valid");
        assert!(visited() < COUNT / 10);
        assert_same(&loaded, &written);
    }
}

#[test]
fn a_large_value_with_a_duplicate_is_rejected() {
    let mut names = names(&mut Rng::new(3), 100, u64::MAX);
    names.push(names[50].clone());
    let field =
        |field: &Vec<u8>| rdb::HashField { field: field.clone(), value: Vec::new(), expires_at: None };
    for value in [
        rdb::Value::Set(names.clone()),
        rdb::Value::SortedSet(names.iter().map(|name| (name.clone(), 1.0)).collect()),
        rdb::Value::Hash(names.iter().map(field).collect()),
    ] {
        assert!(shard().database(ONE, NOW).put_value(b"k", value, None).is_err());
    }
}

#[test]
fn stored_set_operations_equal_those_of_plain_sets() {
    let mut rng = Rng::new(4);
    let keys: [&[u8]; 3] = [b"a", b"b", b"c"];
    let operations = [SetOperation::Union, SetOperation::Intersection, SetOperation::Difference];
    for turn in 0..90 {
        let (mut bulk, mut single) = (shard(), shard());
        let sets = keys.map(|key| {
            let count = [0, 3, 20, 600, 900][rng.below(5) as usize];
            let members = names(&mut rng, count, 700);
            for keyspace in [&mut bulk, &mut single] {
                let members: Vec<_> = members.iter().map(Vec::as_slice).collect();
                keyspace.database(ONE, NOW).set_add(key, &members).expect("a set");
            }
            BTreeSet::from_iter(members)
        });
        let (operation, target) = (operations[turn % 3], if turn % 2 == 0 { b"a" } else { b"t" });
        let wanted = sets.into_iter().reduce(|left, right| match operation {
            SetOperation::Union => &left | &right,
            SetOperation::Intersection => &left & &right,
            SetOperation::Difference => &left - &right,
        });
        let wanted: Vec<&[u8]> = wanted.iter().flatten().map(Vec::as_slice).collect();
        let existed = single.database(ONE, NOW).remove(target);
        assert_eq!(
            bulk.database(ONE, NOW).set_store(target, operation, &keys),
            Some((wanted.len(), existed))
        );
        single.database(ONE, NOW).set_add(target, &wanted).expect("a set");
        assert_same(&bulk, &single);
    }
}

#[test]
fn reclaiming_frees_as_many_entries_of_small_collections_as_of_a_large_one() {
    let names = names(&mut Rng::new(5), 300, u64::MAX);
    let members: Vec<_> = names.iter().map(Vec::as_slice).collect();
    let mut keyspace = shard();
    let mut view = keyspace.database(ONE, NOW);
    members[..40].iter().for_each(|key| _ = view.set_add(key, &members));
    members[..40].iter().for_each(|key| _ = view.remove(key));
    assert!(keyspace.lazy_free_stats().0 > 10);
    assert!(!keyspace.reclaim(40 * 300));
}
