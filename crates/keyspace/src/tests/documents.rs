//! Random edits of stored documents, compared with those of plain ones.

use super::{NOW, ONE, chunks, shard, write_during_snapshot};
use crate::part::Cursor;
use crate::rdb::{DocumentText, Value};
use crate::tree::visited;
use crate::types::Contents;
use crate::types::documents::Stored;
use crate::{Assembler, Completeness, Keyspace, SplitValues};
use base::Rng;
use base::database::documents::{Change, DEPTH_MAX, Edit, Json, Node, Number};
use base::database::{Database, Document, Documents};
use proptest::prelude::*;
use siphasher::sip::SipHasher13;
use std::hash::Hasher;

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

    #[test]
    fn the_parts_of_a_document_give_the_document_and_its_text(seed in any::<u64>(), budget in 0..3000usize) {
        let model = Json::Array(vec![value(&mut Rng::new(seed), 4), wide(3), Json::Object(Vec::new())]);
        let mut stored = Stored::default();
        stored.edit(&put(model.clone()));
        let (mut assembled, mut next) = stored.part(Cursor::default(), budget);
        let Value::Json(first) = &assembled else { panic!("another type") };
        let mut loaded = Stored::new(first);
        let mut writer = DocumentText::default();
        let mut text = writer.next(&Json::of(&loaded)).unwrap();
        while let Some(cursor) = next {
            let (Value::Json(part), rest) = stored.part(cursor, budget) else { panic!("another type") };
            assert!(part.size() as usize <= 2 * budget + 500, "{part:?}");
            loaded.load_addition(&part).unwrap();
            text.extend(writer.next(&part).unwrap());
            assembled.append(Value::Json(part));
            next = rest;
        }
        loaded.check(shard().placement.members());
        assert_eq!([text, writer.end()].concat(), json::to_text(&model));
        assert_eq!((Json::of(&loaded), assembled), (model.clone(), Value::Json(model)));
    }
}

/// A shard with a document of about 3 MB, which is nested as deeply as the limit allows.
fn with_large_document() -> (Keyspace, Json) {
    let deep = (3..DEPTH_MAX).fold(wide(5_000), |inner, _| Json::Array(vec![inner, Json::Null]));
    let (mut keyspace, model) = (shard(), Json::Array(vec![wide(10_000), deep]));
    keyspace.database(ONE, NOW).document_edit(b"d", &put(model.clone())).expect("the key is new");
    keyspace.begin_snapshot();
    (keyspace, model)
}

fn loaded_in_order(chunks: &[Vec<u8>]) -> Keyspace {
    let mut loaded = shard();
    chunks.iter().for_each(|chunk| loaded.load_chunk(chunk).unwrap());
    loaded.check();
    loaded
}

#[test]
fn a_large_document_is_written_in_small_chunks_while_it_changes() {
    let (mut keyspace, model) = with_large_document();
    let (before, mut all) = (keyspace.digest(), Vec::from_iter(keyspace.next_chunk(10_000)));
    keyspace.set_revision(keyspace.revision().next());
    let removal = Edit { at: vec![0], change: Change::Remove(0..9_000) };
    assert_eq!(keyspace.database(ONE, NOW).document_edit(b"d", &removal), Ok(true));
    all.extend(chunks(&mut keyspace, 10_000));
    assert!(all.iter().all(|chunk| chunk.len() < 30_000));
    assert_eq!(loaded_in_order(&all).digest(), before);
    let (mut assembler, mut values) = (Assembler::default(), Vec::new());
    all.iter().for_each(|chunk| assembler.push_chunk(chunk, |key| values.push(key.value)).unwrap());
    assert!(values == [Value::Json(model)]);
}

#[test]
fn a_large_document_stays_whole_for_older_releases() {
    let (mut keyspace, _) = with_large_document();
    keyspace.keep_documents_whole();
    let all = chunks(&mut keyspace, 10_000);
    assert_eq!((all.len(), loaded_in_order(&all).digest()), (1, keyspace.digest()));
}

#[test]
fn a_large_document_has_the_digest_of_its_whole_text() {
    let (mut stored, model) = (Stored::default(), with_large_document().1);
    stored.edit(&put(model.clone()));
    let (mut in_parts, mut whole) = (SipHasher13::new(), SipHasher13::new());
    stored.digest(&mut in_parts);
    crate::types::digest_bytes(&mut whole, &json::to_text(&model));
    assert_eq!(in_parts.finish(), whole.finish());
}

#[test]
fn a_document_that_lacks_any_chunk_is_salvaged_as_incomplete() {
    let all = chunks(&mut with_large_document().0, 60_000);
    for lost in 0..=all.len() {
        let (mut keyspace, mut split) = (shard(), SplitValues::default());
        for (number, chunk) in all.iter().enumerate() {
            match number == lost {
                true => split.skip_chunk(),
                false => keyspace.salvage_chunk(chunk, &mut split).unwrap(),
            }
        }
        let expected = if lost < all.len() { Completeness::Incomplete } else { Completeness::Complete };
        assert_eq!(Vec::from_iter(split.finish()), [(ONE, b"d".to_vec(), expected)]);
    }
}

#[test]
fn a_later_part_of_a_document_is_what_the_format_says() {
    let text = "x".repeat(70_000);
    let (mut keyspace, document) = (shard(), format!(r#"{{"a":["{text}",2],"b":3}}"#));
    let document = json::parse(document.as_bytes()).unwrap();
    keyspace.database(ONE, NOW).document_edit(b"d", &put(document)).expect("the key is new");
    keyspace.begin_snapshot();
    let expected = [
        (4, 0, "{}".into()),
        (5, 0, r#"[1,"a",[]]"#.into()),
        (5, 0, format!(r#"[2,"{text}"]"#)),
        (5, 0, "[2,2]".into()),
        (5, 1, r#"[1,"b",3]"#.into()),
    ];
    let all = chunks(&mut keyspace, 1);
    assert_eq!(all.len(), expected.len());
    for (number, (chunk, (tag, is_last, part))) in (0u64..).zip(all.iter().zip(expected)) {
        // The item follows the chunk's head and the database. Its revision and its key follow its tag.
        let (item, mut tail) =
            (&chunk[23..chunk.len() - 8], [is_last, number].map(u64::to_le_bytes).concat());
        crate::rdb::write_typed(&mut tail, &Value::Json(json::parse(String::as_bytes(&part)).unwrap()));
        assert!((item[0], &item[14..]) == (tag, &tail[..]), "part {number}");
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
