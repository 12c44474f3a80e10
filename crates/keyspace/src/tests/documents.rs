//! Random edits of stored documents, compared with those of plain ones.

use super::{NOW, ONE, shard, write_during_snapshot};
use crate::tree::visited;
use base::Rng;
use base::database::documents::{Change, Edit, Json, Node, Number};
use base::database::{Database, Document, Documents};
use proptest::prelude::*;

fn name(rng: &mut Rng) -> Vec<u8> {
    format!("\"{}", "n".repeat(rng.below(30) as usize)).into_bytes()
}

fn value(rng: &mut Rng, depth: usize) -> Json {
    match rng.below(if depth == 0 { 5 } else { 9 }) {
        0 => Json::Null,
        1 => Json::Bool(rng.chance(1, 2)),
        2 => Json::Number(Number::unsigned(rng.next_u64())),
        3 => Json::Number(Number::Float(rng.next_u64() as f64 / 7e300)),
        4 => Json::String(name(rng)),
        5 | 6 => Json::Array((0..rng.below(12)).map(|_| value(rng, depth - 1)).collect()),
        _ => {
            let mut object = Json::Object(Vec::new());
            for _ in 0..rng.below(12) {
                object.edit(&Edit { at: Vec::new(), change: Change::Add(name(rng), value(rng, depth - 1)) });
            }
            object
        }
    }
}

/// An edit that often fits the document.
fn edit(rng: &mut Rng, root: &Json) -> Edit {
    let (mut at, mut node) = (Vec::new(), root as &dyn Node);
    while node.count() > 0 && rng.chance(2, 3) {
        at.push(rng.below(node.count() as u64 + 1) as usize);
        node = node.child(at[at.len() - 1]).unwrap_or(&Json::Null);
    }
    let rank = rng.below(node.count() as u64 + 2) as usize;
    let change = match rng.below(10) {
        0 => Change::Put(value(rng, 3)),
        1..=3 => Change::Insert(rank, vec![value(rng, 1), value(rng, 1)]),
        4..=6 => Change::Add(name(rng), value(rng, 2)),
        7 | 8 => Change::Remove(rank..rank + rng.below(3) as usize),
        _ => Change::Append(name(rng)),
    };
    Edit { at, change }
}

fn put(value: Json) -> Edit {
    Edit { at: Vec::new(), change: Change::Put(value) }
}

fn wide(members: usize) -> Json {
    Json::Object(
        (0..members)
            .map(|nth| (format!("member:{nth}").into_bytes(), Json::Array(vec![Json::Null])))
            .collect(),
    )
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]

    #[test]
    fn documents_match_the_model(seed in any::<u64>()) {
        let (mut keyspace, mut rng, mut model) = (shard(), Rng::new(seed), wide(5));
        keyspace.database(ONE, NOW).document_edit(b"d", &put(model.clone())).expect("the key is new");
        for _ in 0..10 {
            write_during_snapshot(&mut keyspace, |keyspace| {
                let (edit, mut view) = (edit(&mut rng, &model), keyspace.database(ONE, NOW));
                assert_eq!(view.document_edit(b"d", &edit), Ok(model.edit(&edit)), "{edit:?}");
                let stored = view.document(b"d").expect("it is a document").expect("it exists");
                assert_eq!((Json::of(stored), stored.size()), (model.clone(), model.size()));
                assert!(json::are_equal(&model, stored, |one, other| one == other));
            });
        }
    }
}

#[test]
fn one_member_of_a_large_shared_document_is_found_and_changed_in_few_steps() {
    let mut keyspace = shard();
    let mut view = keyspace.database(ONE, NOW);
    view.document_edit(b"d", &put(wide(20_000))).expect("the key is new");
    let shared = view.share(b"d", |_, _| true).and_then(|entry| entry.value);
    visited();
    let (rank, _) =
        view.document(b"d").ok().flatten().and_then(|root| root.member(b"member:12345")).expect("it exists");
    assert_eq!(
        view.document_edit(b"d", &Edit { at: vec![rank, 0], change: Change::Put(Json::Bool(true)) }),
        Ok(true)
    );
    let nodes = visited();
    assert!(rank == 12_345 && nodes < 500, "{nodes} nodes");
    drop(shared);
}

#[test]
fn a_large_document_is_freed_in_steps() {
    let mut keyspace = shard();
    let mut view = keyspace.database(ONE, NOW);
    view.document_edit(b"d", &put(Json::Array(vec![wide(5_000)]))).expect("the key is new");
    assert!(view.remove(b"d"));
    let steps = (0..10_000).take_while(|_| keyspace.reclaim(1_000)).count();
    assert!((10..100).contains(&steps), "{steps}");
}
