//! The conversion writes each key as it was in the snapshot, and holds little of a large value.

use super::*;
use base::database::documents::{Change, Edit, Json};
use base::database::{Database, Documents, Expiry, Hashes, Lists, Sets, SortedSets};
use base::{Revision, UnixMillis};
use keyspace::rdb::file::{Item, Reader};
use keyspace::{Assembler, Keyspace};

const DATABASE: DatabaseId = DatabaseId(1);
const KEYS: [&[u8]; 5] = [b"list", b"set", b"hash", b"zset", b"string"];

/// The chunks of a snapshot of large values. The keys are overwritten in its course, so their pieces
/// interleave.
fn interleaved_chunks() -> Vec<Vec<u8>> {
    let members = Vec::from_iter((0..3000).map(|number| format!("{number:0500}").into_bytes()));
    let items = Vec::from_iter(members.iter().map(Vec::as_slice));
    let mut keyspace = Keyspace::new([1, 2]);
    keyspace.set_revision(Revision(1));
    let mut view = keyspace.database(DATABASE, UnixMillis(0));
    view.list_insert(b"list", 0, &items).expect("a list");
    view.set_add(b"set", &items).expect("a set");
    view.hash_set(b"hash", &Vec::from_iter(items.iter().map(|it| (*it, *it))), Expiry::Clear)
        .expect("a hash");
    view.sorted_set_put(b"zset", &Vec::from_iter(items.iter().map(|it| (*it, 1.5)))).expect("a sorted set");
    view.put_string(b"string", &members.concat(), Expiry::At(UnixMillis(9)));
    let texts = Json::Array(members.iter().cloned().map(Json::String).collect());
    let document = Json::Object(vec![(b"one".to_vec(), texts.clone()), (b"two".to_vec(), texts)]);
    view.document_edit(b"document", &Edit { at: Vec::new(), change: Change::Put(document) })
        .expect("it fits");
    items.iter().take(50).for_each(|item| view.put_string(item, b"small", Expiry::Clear));
    keyspace.begin_snapshot();
    keyspace.set_revision(Revision(2));
    let mut chunks = Vec::new();
    while let Some(chunk) = keyspace.next_chunk(100_000) {
        chunks.push(chunk);
        // A key that is overwritten overtakes the key that is being written.
        if let Some(key) = chunks.len().checked_sub(8).and_then(|at| KEYS.get(at)) {
            keyspace.database(DATABASE, UnixMillis(0)).put_string(key, b"newer", Expiry::Clear);
        }
    }
    chunks
}

#[test]
fn interleaved_large_values_are_converted_in_bounded_memory() {
    let chunks = interleaved_chunks();
    let (mut converter, mut writer, mut incomplete_max) = (Converter::new(), Writer::new(), 0);
    while let Some(chunk) = chunks.get((converter.next_chunk() - FIRST_CHUNK) as usize) {
        converter
            .convert(chunk, &mut writer, &mut |key| (key.key != b"set").then_some(0))
            .expect("it is sound");
        assert!(converter.held().is_none_or(|(bytes, _)| bytes <= 2 * HELD_BYTES_MAX));
        incomplete_max = incomplete_max.max(converter.incomplete.len());
    }
    assert!(converter.is_between_values());
    assert_eq!(incomplete_max, 2, "the pieces of two keys interleave");

    let (mut assembler, mut expected) = (Assembler::default(), Vec::new());
    for chunk in &chunks {
        assembler.push_chunk(chunk, |key| expected.push(file_key(0, key))).expect("it is sound");
    }
    expected.retain(|key| key.key != b"set");
    let mut reader = Reader::new();
    reader.feed(&writer.finish());
    reader.finish();
    let items = std::iter::from_fn(|| reader.next_item().expect("it is an RDB file"));
    let mut found =
        Vec::from_iter(items.filter_map(|it| if let Item::Key(key) = it { Some(key) } else { None }));
    [&mut found, &mut expected].into_iter().for_each(|keys| keys.sort_by(|a, b| a.key.cmp(&b.key)));
    assert_eq!(found.len(), 55);
    assert!(found == expected);
}
