//! RDB files, as `sihai import` reads them: the items don't depend on how the bytes are split or where
//! reading resumes. Decoded keys are converted to commands, and written and read again.
#![no_main]

use keyspace::rdb::file::{Checkpoint, Item, Reader, Writer};
use libfuzzer_sys::fuzz_target;
use sihai::load::held::HeldValue;
use sihai::load::plan::RestorePlan;
use sihai::origin::Origin;

/// Returns all items, the checkpoint after each, and whether the file was complete.
fn read(mut reader: Reader, bytes: &[u8], chunk_bytes: usize) -> (Vec<Item>, Vec<Option<Checkpoint>>, bool) {
    let (mut items, mut checkpoints) = (Vec::new(), Vec::new());
    let mut chunks = bytes.chunks(chunk_bytes);
    loop {
        match reader.next_item() {
            Ok(Some(item)) => {
                items.push(item);
                checkpoints.push(reader.checkpoint());
            }
            Ok(None) => match chunks.next() {
                Some(chunk) => reader.feed(chunk),
                None if reader.is_complete() => return (items, checkpoints, true),
                None => reader.finish(),
            },
            Err(_) => return (items, checkpoints, false),
        }
    }
}

fuzz_target!(|input: (u16, u8, bool, &[u8])| {
    let (chunk_bytes, chosen, has_header, rest) = input;
    let heads = [b"REDIS0012", b"REDIS0014", b"REDIS0015", b"VALKEY080", b"VALKEY081"];
    let head: &[u8] = if has_header { heads[usize::from(chosen) % heads.len()] } else { b"" };
    let bytes = [head, rest].concat();
    let (items, checkpoints, whole) = read(Reader::new(), &bytes, usize::from(chunk_bytes).max(1));
    assert_eq!(read(Reader::new(), &bytes, usize::MAX).0, items);
    if !checkpoints.is_empty() {
        let at = usize::from(chosen) % checkpoints.len();
        if let Some(checkpoint) = checkpoints[at] {
            let (before, after) = bytes.split_at(checkpoint.position as usize);
            let mut prefix = Reader::new();
            prefix.feed(before);
            let (behind, _, whole_behind) = read(Reader::resume(checkpoint).inherit(prefix), after, 7);
            assert_eq!((&behind[..], whole_behind), (&items[at + 1..], whole));
        }
    }
    let mut writer = Writer::newest();
    let keys = items.into_iter().filter_map(|item| match item {
        Item::Key(key) => Some(key),
        _ => None,
    });
    let keys: Vec<_> = keys.collect();
    for key in keys {
        writer.key(&key).expect("such a file can hold everything");
        _ = RestorePlan::new(&key.map(HeldValue::Whole), has_header);
    }
    assert!(read(Reader::new(), &writer.finish(), 100).2);
    if let Ok(text) = std::str::from_utf8(rest) {
        let _ = Origin::parse(&format!("redis://{text}"), &Default::default());
    }
});
