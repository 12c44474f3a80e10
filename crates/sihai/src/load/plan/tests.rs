//! The commands of restore plans.

use super::*;
use base::database::streams::Fields;
use keyspace::rdb::{StreamValue, read_dump};

fn key(value: Value) -> Key<HeldValue> {
    let value = HeldValue::Whole(value);
    Key { database: 0, key: b"k".to_vec(), value, expires_at: None, idle_s: None, frequency: None }
}

fn text(command: &Command) -> String {
    command.iter().map(|word| word.escape_ascii().to_string()).collect::<Vec<_>>().join(" ")
}

fn bytes(args: &[&str]) -> Vec<Vec<u8>> {
    args.iter().map(|word| word.as_bytes().to_vec()).collect()
}

/// The first chunk of a value and the further commands, in which the staging key is called `k`.
fn split(value: HeldValue, chunk_bytes: usize, frame_bytes: usize) -> (Value, Vec<String>) {
    let key = key(Value::String(Vec::new())).map(|_| value);
    let plan = RestorePlan::chunked(&key, staging_key(&key.key), true, chunk_bytes, frame_bytes).unwrap();
    let (first, name) = (read_dump(&plan.first()[3]).unwrap(), text(&vec![staging_key(b"k")]));
    let commands = plan.into_commands().unwrap();
    (first, commands[1..commands.len() - 2].iter().map(|it| text(it).replace(&name, "k")).collect())
}

#[test]
fn a_small_key_is_one_restore_with_all_metadata() {
    let value = Value::List(bytes(&["a", "b"]));
    let expiring = Key { expires_at: Some(UnixMillis(7)), frequency: Some(3), ..key(value.clone()) };
    let plan = RestorePlan::new(&expiring, true).unwrap();
    assert!(plan.assembly.is_none());
    assert_eq!(read_dump(&plan.first()[3]), Ok(value));
    let shown: Command =
        plan.first().iter().enumerate().filter(|(at, _)| *at != 3).map(|(_, word)| word.clone()).collect();
    assert_eq!(text(&shown), "RESTORE k 7 ABSTTL REPLACE FREQ 3");
    let idle = Key { expires_at: Some(UnixMillis(0)), idle_s: Some(5), ..key(Value::String(b"x".to_vec())) };
    let plan = RestorePlan::new(&idle, false).unwrap();
    assert_eq!(text(&plan.first()[4..].to_vec()), "ABSTTL IDLETIME 5");
    assert_eq!(plan.first()[2], b"1", "a time that was over in 1970 is over, not none");
}

#[test]
fn a_large_key_gets_its_name_and_ttl_after_assembly() {
    let long = Key { expires_at: Some(UnixMillis(9)), ..key(Value::String(vec![b'x'; 2 * CHUNK_BYTES + 1])) };
    let plan = RestorePlan::new(&long, false).unwrap();
    let name = staging_key(b"k");
    assert_eq!(base::slot_of(&name), base::slot_of(b"k"));
    assert_eq!(
        (&plan.first()[1], &plan.first()[2][..], &plan.first()[4][..]),
        (&name, STAGING_TTL_MS, &b"REPLACE"[..])
    );
    let name = text(&vec![name]);
    let rest = |plan: RestorePlan<'_>| Vec::from_iter(plan.into_commands().unwrap()[2..].iter().map(text));
    let append = format!("APPEND {name} x");
    assert_eq!(rest(plan), [&append[..], &format!("PEXPIREAT {name} 9"), &format!("RENAMENX {name} k")]);
    let persistent = Key { expires_at: None, ..long };
    let expected = [append, format!("PERSIST {name}"), format!("RENAME {name} k")];
    assert_eq!(rest(RestorePlan::new(&persistent, true).unwrap()), expected);
}

#[test]
fn the_pieces_of_a_large_value_wait_in_a_file_and_are_sent_once_each() {
    let element = |number: u8| vec![b'a' + number; CHUNK_BYTES];
    let pieces = (0..3).map(|number| Value::List(vec![element(2 * number), element(2 * number + 1)]));
    let held = pieces.fold(None, |earlier, piece| Some(HeldValue::extended(earlier, piece))).unwrap();
    assert!(matches!(held, HeldValue::Spooled(_)));
    let (first, rest) = split(held, CHUNK_BYTES, 0);
    assert!(first == Value::List(vec![element(0)]));
    let beginnings = Vec::from_iter(rest.iter().map(|command| &command[..9]));
    assert_eq!(beginnings, ["RPUSH k b", "RPUSH k c", "RPUSH k d", "RPUSH k e", "RPUSH k f"]);
}

#[test]
fn collections_are_assembled_in_order() {
    let split = |value: &Value| split(HeldValue::Whole(value.clone()), 2 * ELEMENT_BYTES + 8, 0);
    let (first, rest) = split(&Value::List(bytes(&["a", "b", "c", "d", "e"])));
    assert_eq!(first, Value::List(bytes(&["a", "b"])));
    assert_eq!(rest, ["RPUSH k c d", "RPUSH k e"]);
    let (_, rest) = split(&Value::Set(bytes(&["a", "b", "c"])));
    assert_eq!(rest, ["SADD k c"]);
    let scores = [("a", 0.1), ("b", 1e300), ("c", f64::NEG_INFINITY), ("d", -0.0)];
    let scored = scores.map(|(member, score)| (member.as_bytes().to_vec(), score));
    let (_, rest) = split(&Value::SortedSet(scored.to_vec()));
    assert_eq!(rest, ["ZADD k -inf c -0e0 d"]);
    let field = |name: &str, at: Option<u64>| HashField {
        field: name.into(),
        value: b"v".to_vec(),
        expires_at: at.map(UnixMillis),
    };
    let fields = vec![field("a", None), field("b", None), field("c", Some(8)), field("d", Some(8))];
    let (_, rest) = split(&Value::Hash(fields));
    assert_eq!(rest, ["HSET k c v d v", "HPEXPIREAT k 8 FIELDS 2 c d"]);
}

#[test]
fn a_long_first_element_travels_in_the_command_that_adds_it() {
    let long = key(Value::List(bytes(&["long", "b"])));
    let plan = RestorePlan::chunked(&long, b"s".to_vec(), true, 3, 0).unwrap();
    let commands = Vec::from_iter(plan.into_commands().unwrap().iter().map(text));
    let expected = ["DEL s", "RPUSH s long", "PEXPIRE s 86400000", "RPUSH s b", "PERSIST s", "RENAME s k"];
    assert_eq!(commands, expected);
}

#[test]
fn a_stream_begins_with_the_groups_that_fit_and_gets_the_others_after_its_entries() {
    use base::database::streams::{GroupInfo, PendingEntry, StreamId, StreamInfo};
    use keyspace::rdb::{ConsumerValue, GroupValue};
    let id = |ms| StreamId { ms, sequence: 0 };
    let entry = |ms| (id(ms), Fields::pack(&[b"f", b"value of some length"]));
    let group = GroupValue {
        name: b"g".to_vec(),
        info: GroupInfo { last_delivered: id(2), entries_read: Some(2) },
        consumers: vec![ConsumerValue { name: b"c".to_vec(), seen_at: UnixMillis(1), active_at: None }],
        pending: vec![(
            id(2),
            PendingEntry { consumer: Some(b"c"[..].into()), delivered_at: UnixMillis(5), deliveries: 3 },
        )],
    };
    let info = StreamInfo { last_id: id(9), max_deleted_id: id(8), entries_added: 7 };
    let stream = StreamValue {
        entries: vec![entry(1), entry(2)],
        info,
        groups: vec![group],
        ..StreamValue::default()
    };
    let split = |frame_bytes| match split(HeldValue::Whole(Value::Stream(stream.clone())), 10, frame_bytes) {
        (Value::Stream(frame), rest) if frame.entries.is_empty() => (frame.groups, rest),
        other => panic!("{other:?}"),
    };
    let commands = [
        "XADD k 1-0 f value of some length",
        "XADD k 2-0 f value of some length",
        "XGROUP CREATE k g 2-0 ENTRIESREAD 2",
        "XGROUP CREATECONSUMER k g c",
        "XCLAIM k g c 0 2-0 TIME 5 JUSTID RETRYCOUNT 3 FORCE",
        "XSETID k 9-0 ENTRIESADDED 7 MAXDELETEDID 8-0",
    ];
    assert_eq!(split(0), (Vec::new(), commands.map(String::from).into()));
    assert_eq!(split(1000), (stream.groups.clone(), [0, 1, 5].map(|at| commands[at].into()).into()));
}
