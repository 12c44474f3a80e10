//! Dumps produced by Redis 8.8.0 and Valkey 9.1.0.

use super::super::file::{Item, Reader, Skipped};
use super::super::{
    BadValue, DUMP_FOOTER_BYTES, charge_dump, portable_dump, read_any_dump, read_dump, write_dump,
};
use super::*;
use base::meter::{Account, Allowance, Meter, STORED_ELEMENT_BYTES};

const REDIS_LIST: &str = "1201020a0a0000000100816202ff0e005985de265bc3c0bb";
const REDIS_STREAM: &str = "1b011000000000000000010000000000000001c34049407e137e00000023000101050101018166020001030100200103\
    81760204200a0cf4b4f80cb4a201000009dfff02c01300b5e01313e0013ae000262058404d0002e00212000260120101\
    ff0181000001a2b40cf8b60381000001a2b40cf8b60301010601016781000001a2b40cf8b6000300020163b7f80cb4a2\
    010000b7f80cb4a2010000000164b9f80cb4a2010000ffffffffffffffff000040c840640002000e006a12e8f3a81de2\
    96";
/// With all four kinds of element.
const REDIS_ARRAY: &str = "1c050000030568656c6c6f0202000000000000f83f0300176c6f6e6765722d7468616e2d736576656e2d627974657304\
    01f9ffffffffffffff80000186a003017a0e003456d5c54e2bafdc";
/// With an insert position.
const REDIS_ARRAY_INSERTED: &str = "1c02010100030161010301620e002e954c8698e9d842";
const VALKEY_LIST: &str = "1201020a0a0000000100816202ff5000e4f4cfc896a2b33e";
/// `f` expires later than Redis allows.
const VALKEY_HASH: &str = "1604016603322e35ff3f7a10f35a00000167c0035e8d11b4a20100000169c003ffffffffffffffff017ac001ffffffff\
    ffffffff50005d5299cfce933775";

/// The growth that a small dump is charged, in stored elements.
pub(super) fn charged_elements(dump: &[u8]) -> usize {
    let account = Some(Account::new(Allowance { growth_bytes: usize::MAX, work_bytes: usize::MAX }));
    assert_eq!(charge_dump(dump, Meter::of(&account)), Ok(()));
    account.map_or(0, |it| it.needed().growth_bytes / STORED_ELEMENT_BYTES)
}

#[test]
fn every_element_of_a_newer_dump_is_charged() {
    assert_eq!([VALKEY_LIST, VALKEY_HASH].map(|dump| charged_elements(&unhex(dump))), [1, 4]);
    // The stream has five entries, and each is stored as two elements.
    assert!(charged_elements(&unhex(REDIS_STREAM)) >= 10);
}

/// A 0.1.0 replica rejects these dumps, so every release must reject a log entry that holds one.
#[test]
fn apply_refuses_newer_dumps_and_accepts_their_conversions() {
    for (dump, version) in [(REDIS_LIST, 14), (VALKEY_LIST, 80), (VALKEY_HASH, 80)] {
        let mut dump = unhex(dump);
        assert_eq!(read_dump(&dump), Err(BadValue::Version(version)));
        let converted = portable_dump(&dump).expect("it has a conversion");
        assert_eq!(
            read_dump(&converted).expect("it is of an old version"),
            read_any_dump(&dump).expect("it is known")
        );
        dump[3] ^= 1;
        assert_eq!(portable_dump(&dump), None, "damage gets no new checksum");
    }
    assert_eq!(portable_dump(&write_dump(&list("b"))), None);
    assert_eq!(portable_dump(&unhex(REDIS_ARRAY)), None);
    assert_eq!(read_any_dump(&unhex(VALKEY_LIST)), Ok(list("b")));
}

/// The items of a file that holds these dumps, all under the key `k`, fed a byte at a time.
pub(super) fn items(header: &[u8], dumps: &[&str]) -> Result<Vec<Item>, BadValue> {
    let mut bytes = header.to_vec();
    for dump in dumps.iter().map(|dump| unhex(dump)) {
        bytes.extend([&dump[..1], b"\x01k", &dump[1..dump.len() - DUMP_FOOTER_BYTES]].concat());
    }
    bytes.extend(b"\xff\0\0\0\0\0\0\0\0");
    let (mut reader, mut bytes, mut items) = (Reader::new(), bytes.chunks(1), Vec::new());
    while !reader.is_complete() {
        match reader.next_item()? {
            Some(item) => items.push(item),
            None => match bytes.next() {
                Some(byte) => reader.feed(byte),
                None => reader.finish(),
            },
        }
    }
    Ok(items)
}

#[test]
fn a_file_of_valkey_has_fields_that_expire() {
    let read = items(b"VALKEY080", &[VALKEY_HASH]).expect("it is a file");
    let [Item::Key(key)] = &read[..] else { panic!("one key: {read:?}") };
    assert_eq!(key.value, hash("f=2.5@70368744177663 g=3@1798317378910 i=3 z=1"));
    assert_eq!(items(b"VALKEY082", &[]), Err(BadValue::Version(82)));
    assert_eq!(items(b"REDIS0080", &[]), Err(BadValue::Version(80)));
    assert_eq!(items(b"VALKEY080", &[REDIS_STREAM]), Err(BadValue::Type(27)));
    assert_eq!(items(b"VALKEY080\xf3", &[]), Err(BadValue::SlotMigration));
}

#[test]
fn arrays_are_skipped_and_the_next_key_is_read() {
    let read = items(b"REDIS0014", &[REDIS_ARRAY, REDIS_ARRAY_INSERTED, REDIS_LIST]).expect("it is a file");
    let array = Item::Skipped(Skipped::Array { database: 0, key: b"k".to_vec() });
    assert_eq!(read[..2], [array.clone(), array]);
    assert!(matches!(&read[2..], [Item::Key(key)] if key.value == list("b")), "{read:?}");
}
