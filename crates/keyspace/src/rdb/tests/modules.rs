//! Documents and filters, as Redis 8.8 with its modules has dumped them, and streams in older formats.

use super::super::{
    BadValue, DUMP_FOOTER_BYTES, FilterPart, VERSION, Value, read_any_dump, read_dump, write_dump,
};
use super::super::{portable_dump, read_value, write_value_for};
use super::{read, stream, unhex, written};
use crate::Keyspace;
use base::database::filters::{FilterEdit, FilterOptions};
use base::database::{Database, Filters};
use base::{DatabaseId, UnixMillis};

/// `JSON.SET j $` with `TEXT`.
const DOCUMENT: &str = "078145e25238df912c04052da4616183f93e0021f66162d84d4401002c016163d856509a9999999999b93f000000000000d0\
    3f63e59b9b610a000e0033f01ec4d23d1485";
const TEXT: &str = r#"{"a":[1.5,-2,null],"b":[1,300],"c":[0.1,0.25],"四":"\n"}"#;
/// `BF.RESERVE f 0.1 2`, `BF.MADD f a b c`.
const FILTER: &str = "07813016e5a289bef80402030202020502020202049a9999999999a93f0205044af7d49edef0184002404002000508004420\
    8c1012002002020204049a9999999999993f0206040bd81f7830b61e400240400200050830000006008001000201000e006f\
    3dbe9c5bcb8363";

#[test]
fn a_document_of_redis_is_read_and_written_as_text() {
    let document = Value::Json(json::parse(TEXT.as_bytes()).expect("it is JSON"));
    assert_eq!(read_dump(&portable_dump(&unhex(DOCUMENT)).expect("it is known")), Ok(document.clone()));
    let head = unhex("078145e25238df912c0305");
    assert_eq!(written(&document), [&head[..], &[TEXT.len() as u8], TEXT.as_bytes(), &[0]].concat());
}

#[test]
fn a_filter_has_the_sizes_and_the_bits_of_redis() {
    let mut keyspace = Keyspace::new([1, 2]);
    let mut view = keyspace.database(DatabaseId(1), UnixMillis(1));
    let options = FilterOptions { error_rate: 0.1, capacity: 2, expansion: 2, is_scaling: true };
    for edit in
        [FilterEdit::Create(options), FilterEdit::Add(b"a"), FilterEdit::Add(b"b"), FilterEdit::Add(b"c")]
    {
        assert_eq!(view.filter_edit(b"f", edit), Ok(Ok(())));
    }
    let (ours, theirs) = (view.dump(b"f").expect("it exists"), unhex(FILTER));
    assert_eq!(ours[..ours.len() - DUMP_FOOTER_BYTES], theirs[..theirs.len() - DUMP_FOOTER_BYTES]);
}

#[test]
fn a_part_of_a_filter_has_a_stable_encoding_and_stays_within_its_filter() {
    let Ok(Value::Bloom(whole)) = read_any_dump(&unhex(FILTER)) else { panic!("it is a filter") };
    let part = |offset| Value::Bloom(FilterPart { offset, bits: vec![7], ..whole.clone() });
    let bytes = written(&part(15));
    assert!(bytes.starts_with(&unhex("0781b2285a8be6dfa40005")) && bytes.ends_with(&unhex("020f05010700")));
    assert_eq!(read_dump(&write_dump(&part(15))), Ok(part(15)));
    assert!(matches!(read(&written(&part(16))), Err(BadValue::Malformed(_))));
}

#[test]
fn older_formats_give_released_entries_to_a_consumer_without_a_name() {
    let mut released = stream(1000, false);
    (released.groups[0].pending[0].1.consumer, released.deduplication.added) = (None, 3);
    let released = Value::Stream(released);
    assert_eq!(read_dump(&write_dump(&released)), Ok(released.clone()));
    let mut bytes = Vec::new();
    let kind = write_value_for(VERSION, &mut bytes, &released);
    let Ok(Value::Stream(old)) = read_value(kind, &mut &bytes[..]) else { panic!("it is a stream") };
    assert_eq!((kind, old.groups[0].pending[0].1.consumer.as_deref()), (21, Some(&b""[..])));
}
