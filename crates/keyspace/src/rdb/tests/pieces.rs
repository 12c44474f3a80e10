//! A large value is the same whether a file is read and written whole or in pieces.

use super::super::file::{Item, Key, Reader, Writer};
use super::super::{Outline, Piece, RecordedMessage};
use super::*;

const ELEMENTS: u64 = 5000;
const FEED_BYTES: usize = 100_000;

fn element(number: u64) -> Vec<u8> {
    format!("{number:0500}").into_bytes()
}

fn large_stream() -> StreamValue {
    let consumer = |name| ConsumerValue { name: bytes(name), seen_at: UnixMillis(7), active_at: None };
    let pending = |ms: u64| {
        let consumer = [None, Some(bytes("a")), Some(bytes("b"))][ms as usize % 3].clone();
        (
            id(ms, 0),
            PendingEntry {
                consumer: consumer.map(Into::into),
                delivered_at: UnixMillis(ms),
                deliveries: ms % 5,
            },
        )
    };
    let group = |name| GroupValue {
        name: bytes(name),
        info: GroupInfo { last_delivered: id(ELEMENTS, 0), entries_read: Some(ELEMENTS) },
        consumers: vec![consumer("a"), consumer("b"), consumer("idle")],
        pending: (1..ELEMENTS).map(pending).collect(),
    };
    StreamValue {
        entries: (9..ELEMENTS).map(|ms| (id(ms, 0), Fields::pack(&[b"f", &element(ms)]))).collect(),
        info: StreamInfo { last_id: id(ELEMENTS, 0), max_deleted_id: id(8, 0), entries_added: ELEMENTS },
        groups: ["g", "h", "i"].map(group).into(),
        recorded: vec![RecordedMessage { producer: bytes("p"), id: id(9, 0), message: bytes("m") }],
        ..StreamValue::default()
    }
}

fn large_values(fields_expire: bool) -> [Value; 6] {
    let elements = || (0..ELEMENTS).map(element);
    // The earliest time is in the last piece.
    let expiry = |number| (fields_expire && number % 2 == 1).then_some(UnixMillis(ELEMENTS + 1 - number));
    let field = |number| HashField { field: element(number), value: bytes("1"), expires_at: expiry(number) };
    [
        Value::String(elements().flatten().collect()),
        Value::List(elements().collect()),
        Value::Set(elements().collect()),
        Value::Hash((0..ELEMENTS).map(field).collect()),
        Value::SortedSet(elements().zip((0..).map(f64::from)).collect()),
        Value::Stream(large_stream()),
    ]
}

fn file_of(version: u16, value: Value) -> Vec<u8> {
    let mut writer = Writer::for_version(version).expect("it is supported");
    let expires_at = Some(UnixMillis(9));
    let key = Key { database: 2, key: bytes("key"), value, expires_at, idle_s: Some(4), frequency: None };
    writer.key(&key).expect("the version suits");
    writer.finish()
}

fn read_whole(file: &[u8]) -> Vec<Item> {
    let mut reader = Reader::new();
    reader.feed(file);
    reader.finish();
    std::iter::from_fn(|| reader.next_item().expect("it is sound")).collect()
}

/// The pieces of the file's only key. The checkpoint must not advance between them.
fn read_pieces(file: &[u8]) -> Result<Vec<Piece<Key>>, BadValue> {
    let (mut reader, mut pieces) = (Reader::new(), Vec::new());
    for chunk in file.chunks(FEED_BYTES).map(Some).chain([None]) {
        match chunk {
            Some(chunk) => reader.feed(chunk),
            None => reader.finish(),
        }
        while let Some(Piece { item, is_first, is_last }) = reader.next_piece()? {
            assert!(is_last || reader.checkpoint().is_none_or(|at| at.position < 20));
            if let Item::Key(item) = item {
                pieces.push(Piece { item, is_first, is_last });
            }
        }
    }
    Ok(pieces)
}

#[test]
fn a_large_value_is_read_and_written_in_pieces_without_a_change() {
    for version in [10, 11, 12, 14, 80] {
        for value in large_values(version >= 12) {
            let (kind, file) = (value.kind(), file_of(version, value));
            let pieces = read_pieces(&file).expect("it is sound");
            assert!(pieces.len() > 5, "{kind:?} has {} pieces", pieces.len());
            let mut outline = Outline::default();
            pieces.iter().for_each(|piece| outline.add(&piece.item.value));
            let mut writer = Writer::for_version(version).expect("it is supported");
            let mut encoder = writer.begin_key(&pieces[0].item, outline).expect("the version suits");
            for piece in &pieces {
                writer.piece(&mut encoder, &piece.item.value, piece.is_last);
            }
            assert!(encoder.is_complete());
            assert!(read_whole(&writer.finish())[0] == read_whole(&file)[0], "{kind:?}, version {version}");
        }
    }
}

#[test]
fn damage_within_a_large_value_is_noticed() {
    let [_, list, ..] = large_values(false);
    let mut file = file_of(11, list);
    assert_eq!(read_pieces(&file[..file.len() / 8 * 7]).err(), Some(BadValue::Truncated));
    let digit = file.iter().rposition(|byte| *byte == b'0').expect("the elements have zeros");
    file[digit - 100] = b'1';
    assert_eq!(read_pieces(&file).err(), Some(BadValue::Checksum));

    let mut stream = large_stream();
    stream.entries.rotate_left(ELEMENTS as usize / 4 * 3);
    let error = read_pieces(&file_of(11, Value::Stream(stream))).err();
    assert_eq!(error, Some(BadValue::Malformed("a stream whose ids don't ascend")));
}
