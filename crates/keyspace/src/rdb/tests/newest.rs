//! The additions of Redis 8.10 and Valkey 9.2. These bytes follow the specification; no server wrote them.

use super::super::file::{Item, Skipped};
use super::super::{portable_dump, read_any_dump, read_dump, seal_as, unsupported_value};
use super::foreign::{charged_elements, items};
use super::*;

/// A file that defines the template 7, with the fields `a` and `bb`.
const HEAD: &[u8] = b"REDIS0015\xf2\x07\x02\x01a\x02bb";
/// A listpack of 7, `x` and 5.
const PACKED_VALUES: &[u8] = b"\x0e\x0e\0\0\0\x03\0\x07\x01\x81x\x02\x05\x01\xff";
const VALUES: &[u8] = b"\x01x\xc0\x05";
/// Two classes, with a number and a string.
const METADATA: &[u8] = b"\xf3\x02AAAA\x02\x09\0BBBB\x05\x01s\0";

fn file(parts: &[&[u8]]) -> Result<Vec<Item>, BadValue> {
    items(&parts.concat(), &[])
}

#[test]
fn a_dump_with_a_template_becomes_an_ordinary_hash_before_it_is_logged() {
    for names in [&b"\0\x0e\x0e\0\0\0\x02\0\x81a\x02\x82bb\x03\xff"[..], b"\x01\x02\x01a\x02bb"] {
        for (kind, values) in [(29, PACKED_VALUES), (31, VALUES)] {
            let typed = [&[kind], names, values].concat();
            for metadata in [&[], METADATA] {
                let dump = seal_as(15, [metadata, &typed].concat());
                assert_eq!(read_dump(&dump), Err(BadValue::Version(15)));
                assert_eq!(read_dump(&portable_dump(&dump).expect("it is known")), Ok(hash("a=x bb=5")));
                assert!((2..=6).contains(&charged_elements(&dump)), "{kind}");
            }
            assert_eq!(read_dump(&seal_as(12, typed.clone())), Err(BadValue::Type(kind)));
            assert_eq!(read_any_dump(&seal_as(81, typed)), Err(BadValue::Type(kind)));
        }
    }
}

#[test]
fn the_hashes_of_a_file_share_a_template() {
    let read = file(&[HEAD, b"\x1e\x01k", PACKED_VALUES, b"\x20\x01l\x07", VALUES]).expect("it is a file");
    let [Item::Key(one), Item::Key(other)] = &read[..] else { panic!("two keys: {read:?}") };
    assert_eq!([&one.value, &other.value], [&hash("a=x bb=5"); 2]);
}

#[test]
fn a_hash_that_does_not_fit_its_template_is_rejected() {
    let cases: [([&[u8]; 3], &str); 6] = [
        ([HEAD, b"\x20\x01k\x08", VALUES], "isn't defined"),
        ([HEAD, b"\xf2\x07", b"\x01\x01a"], "defined twice"),
        ([HEAD, b"\x1f\x01k\x02", VALUES], "form that doesn't exist"),
        ([HEAD, b"\x1e\x01k", b"\x07\x07\0\0\0\0\0\xff"], "without the id"),
        ([b"REDIS0015\xf2\x07\x01\x01a", b"\x1e\x01k", PACKED_VALUES], "more or fewer values"),
        ([b"REDIS0015\xf2\x07\x02\x01a\x01a", b"\x1e\x01k", PACKED_VALUES], "a field twice"),
    ];
    for (parts, cause) in cases {
        let error = file(&parts).expect_err(cause).to_string();
        assert!(error.contains(cause), "{error}");
    }
}

#[test]
fn metadata_of_modules_is_reported_once_and_its_keys_keep_their_expiry() {
    let read =
        file(&[b"REDIS0013\xfc\x09\0\0\0\0\0\0\0", METADATA, b"\0\x01k\x01v", METADATA, b"\0\x01l\x01v"]);
    let Ok([Item::Skipped(Skipped::KeyMetadata), Item::Key(one), Item::Key(other)]) = read.as_deref() else {
        panic!("a report and two keys: {read:?}")
    };
    assert_eq!((one.expires_at, other.expires_at), (Some(UnixMillis(9)), None));
    let array = seal_as(14, [METADATA, b"\x1c\0\0"].concat());
    assert_eq!(unsupported_value(&array), Some("an array of Redis 8.8"));
}

#[test]
fn the_additions_of_valkey_are_skipped_or_named() {
    let paths = b"\x02\x01p\x01\x01f\x01v\x02pq\x02\x01f\x01v\x01g\x01w";
    let read = file(&[b"VALKEY081\x17\x01k", paths, b"\x16\x01h\x01\x01f\x01v\x09\0\0\0\0\0\0\0"]);
    let Ok([Item::Skipped(Skipped::PathHash { .. }), Item::Key(key)]) = read.as_deref() else {
        panic!("a report and a key: {read:?}")
    };
    assert_eq!(key.value, hash("f=v@9"));
    let dump = seal_as(81, [&[23][..], paths].concat());
    assert_eq!((unsupported_value(&dump), portable_dump(&dump)), (Some("a path hash of Valkey 9.2"), None));
    assert_eq!(file(&[b"VALKEY081\xf2"]), Err(BadValue::InlineCommands));
    assert_eq!(file(&[b"VALKEY081\xf3"]), Err(BadValue::SlotMigration));
    assert_eq!(file(&[b"VCS\x01\x01\0\x01"]), Err(BadValue::Compressed));
}
