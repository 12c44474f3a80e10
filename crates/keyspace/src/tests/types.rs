//! Collection behaviour, case by case.

use super::{HASH_KEY, NOW, ONE, TWO, chunks, loaded, shard};
use crate::rdb::crc64;
use crate::tree::visited;
use crate::{Event, Keyspace};
use base::database::streams::{ConsumerInfo, Fields, GroupInfo, PendingEntry, StreamId};
use base::database::{
    BadDump, Database, Direction, EventClass, EventClasses, Expiry, Hashes, Kind, Lists, Sets, SortedSets,
    Streams, WrongType,
};
use base::text::hex;
use base::{Revision, Rng, UnixMillis};
use std::collections::BTreeSet;

fn numbers(count: u32) -> Vec<Vec<u8>> {
    (0..count).map(|number| number.to_string().into_bytes()).collect()
}

fn slices(all: &[Vec<u8>]) -> Vec<&[u8]> {
    all.iter().map(|item| &item[..]).collect()
}

/// One key of every type, small.
fn every_type(keyspace: &mut Keyspace) {
    let mut view = keyspace.database(ONE, NOW);
    view.put_string(b"string", b"value", Expiry::Clear);
    view.list_insert(b"list", 0, &[b"a", b"b"]).expect("a list");
    view.set_add(b"set", &[b"a", b"1"]).expect("a set");
    view.hash_set(b"hash", &[(b"f", b"v")], Expiry::Clear).expect("a hash");
    view.hash_set(b"hash", &[(b"g", b"w")], Expiry::At(NOW.plus(5))).expect("a hash");
    view.sorted_set_put(b"zset", &[(b"m", 1.5), (b"n", -0.0)]).expect("a sorted set");
    let id = StreamId { ms: 5, sequence: 1 };
    view.stream_append(b"stream", id, Fields::packed(&Fields::pack(&[b"f", b"v"]))).expect("a stream");
    view.group_put(b"stream", b"g", GroupInfo { last_delivered: id, entries_read: Some(1) })
        .expect("a stream");
    let info = ConsumerInfo { seen_at: NOW, active_at: None, pending: 0 };
    view.consumer_put(b"stream", b"g", b"c", info).expect("a stream");
    let pending = PendingEntry { consumer: Some(b"c"[..].into()), delivered_at: NOW, deliveries: 2 };
    view.pending_put(b"stream", b"g", id, pending).expect("a stream");
}

#[test]
fn a_part_of_a_collection_is_what_the_format_says() {
    let mut keyspace = shard();
    let element = vec![b'x'; 70_000];
    keyspace.database(ONE, NOW).list_insert(b"l", 0, &[b"first", &element]).expect("a list");
    keyspace.database(ONE, NOW).set_expiry(b"l", Some(NOW.plus(1)));
    keyspace.begin_snapshot();
    let chunks = chunks(&mut keyspace, 1 << 20);
    assert_eq!(chunks.len(), 1);
    let head = "53484b43 0100 0100000000000000 01 0100000000000000";
    let item = "84 0100000000000000 0168e5cf8b010000 01000000 6c 0200000000000000 0000000000000000";
    // Two nodes: a listpack of one element, and an element that is too long for one.
    let value = "12 02 02 0e 0e000000 0100 856669727374 06 ff 01 80 00011170";
    let expected = format!("{head} {item} {value}").replace(' ', "");
    let written = hex(&chunks[0]);
    assert_eq!(written[..expected.len()], expected);
    assert_eq!(chunks[0].len(), expected.len() / 2 + 70_000 + 8);
    assert_eq!(loaded(&chunks).digest(), keyspace.digest());
}

#[test]
fn other_types_get_wrongtype() {
    let mut keyspace = shard();
    every_type(&mut keyspace);
    let mut view = keyspace.database(ONE, NOW);
    for key in [&b"string"[..], b"list", b"set", b"hash", b"zset", b"stream"] {
        let kind = view.kind(key).expect("it is there");
        assert_eq!(view.string(key).is_ok(), kind == Kind::String);
        assert_eq!(view.splice_string(key, 0, b"x").is_ok(), kind == Kind::String);
        assert_eq!(view.list(key).is_ok(), kind == Kind::List);
        assert_eq!(view.list_insert(key, 0, &[b"x"]).is_ok(), kind == Kind::List);
        assert_eq!(view.set_add(key, &[b"x"]).is_ok(), kind == Kind::Set);
        assert_eq!(view.hash_set(key, &[(b"x", b"")], Expiry::Keep).is_ok(), kind == Kind::Hash);
        assert_eq!(view.sorted_set_put(key, &[(b"x", 0.0)]).is_ok(), kind == Kind::SortedSet);
        assert_eq!(view.stream_create(key), if kind == Kind::Stream { Ok(false) } else { Err(WrongType) });
    }
    keyspace.check();
}

#[test]
fn every_type_round_trips_through_dump() {
    let mut keyspace = shard();
    every_type(&mut keyspace);
    let mut copy = shard();
    for key in [&b"string"[..], b"list", b"set", b"hash", b"zset", b"stream"] {
        let dump = keyspace.database(ONE, NOW).dump(key).expect("it is there");
        assert_eq!(copy.database(ONE, NOW).restore(key, &dump, Expiry::Clear), Ok(()));
        let mut broken = dump.to_vec();
        broken[0] ^= 1;
        assert_eq!(copy.database(ONE, NOW).restore(b"broken", &broken, Expiry::Clear), Err(BadDump));
        broken[0] = 99;
        let checked = broken.len() - 8;
        let checksum = crc64(&broken[..checked]).to_le_bytes();
        broken[checked..].copy_from_slice(&checksum);
        assert_eq!(copy.database(ONE, NOW).restore(b"broken", &broken, Expiry::Clear), Err(BadDump));
    }
    copy.check();
    assert_eq!(copy.digest(), keyspace.digest());
    assert_eq!(copy.memory_bytes(), keyspace.memory_bytes());
    // Restoring a hash whose fields have all expired creates no key.
    let later = NOW.plus(10);
    keyspace.database(ONE, NOW).hash_remove(b"hash", &[b"f"]).expect("a hash");
    let dump = keyspace.database(ONE, NOW).dump(b"hash").expect("it is there");
    assert_eq!(copy.database(TWO, later).restore(b"hash", &dump, Expiry::Clear), Ok(()));
    assert_eq!(copy.database(TWO, later).kind(b"hash"), None);
    copy.check();
}

/// Redis applications rely on this order, knowingly or not.
#[test]
fn small_hash_keeps_insertion_order() {
    let mut keyspace = shard();
    let fields = |keyspace: &mut Keyspace| {
        let view = keyspace.database(ONE, NOW);
        let mut fields = Vec::new();
        view.hash(b"hash").expect("a hash").expect("it is there").walk(NOW, &mut |field, value| {
            fields.push([field, value].concat());
            true
        });
        fields.concat()
    };
    let mut view = keyspace.database(ONE, NOW);
    for field in [b"z", b"a", b"k", b"b"] {
        view.hash_set(b"hash", &[(field, b"1")], Expiry::Clear).expect("a hash");
    }
    view.hash_set(b"hash", &[(b"a", b"longer"), (b"c", b"1")], Expiry::Clear).expect("a hash");
    view.hash_remove(b"hash", &[b"k"]).expect("a hash");
    assert_eq!(fields(&mut keyspace), b"z1alongerb1c1");
    keyspace.begin_snapshot();
    let mut loaded = loaded(&chunks(&mut keyspace, 1));
    assert_eq!(fields(&mut loaded), b"z1alongerb1c1");
    assert_eq!(loaded.digest(), keyspace.digest());
}

#[test]
fn collection_encodings_match_redis() {
    let mut keyspace = shard();
    let mut view = keyspace.database(ONE, NOW);
    let long = vec![b'x'; 65];
    let encoding = |view: &crate::View<'_>| view.encoding(b"k").expect("it is there");

    view.list_insert(b"k", 0, &[&[b'x'; 8_000]]).expect("a list");
    assert_eq!(encoding(&view), "listpack");
    view.list_insert(b"k", 0, &[&[b'x'; 200]]).expect("a list");
    assert_eq!(encoding(&view), "quicklist");

    let all = numbers(513);
    view.remove(b"k");
    view.set_add(b"k", &slices(&all[..512])).expect("a set");
    assert_eq!(encoding(&view), "intset");
    view.set_add(b"k", &slices(&all)).expect("a set");
    assert_eq!(encoding(&view), "hashtable");
    view.set_remove(b"k", &slices(&all[127..])).expect("a set");
    view.set_add(b"k", &[b"word"]).expect("a set");
    assert_eq!(encoding(&view), "listpack");
    view.set_remove(b"k", &[b"1"]).expect("a set");
    view.set_add(b"k", &[&long]).expect("a set");
    assert_eq!(encoding(&view), "hashtable");

    view.remove(b"k");
    let fields: Vec<(&[u8], &[u8])> = all[..128].iter().map(|field| (&field[..], &b"v"[..])).collect();
    view.hash_set(b"k", &fields, Expiry::Clear).expect("a hash");
    assert_eq!(encoding(&view), "listpack");
    view.hash_set(b"k", &[(b"1", &long)], Expiry::Clear).expect("a hash");
    assert_eq!(encoding(&view), "hashtable");

    view.remove(b"k");
    let members: Vec<(&[u8], f64)> = all[..128].iter().map(|member| (&member[..], 1.0)).collect();
    view.sorted_set_put(b"k", &members).expect("a sorted set");
    assert_eq!(encoding(&view), "listpack");
    view.sorted_set_put(b"k", &[(b"another", 1.0)]).expect("a sorted set");
    assert_eq!(encoding(&view), "skiplist");

    view.remove(b"k");
    view.stream_create(b"k").expect("a stream");
    assert_eq!(encoding(&view), "stream");
}

#[test]
fn no_op_writes_keep_the_revision() {
    let mut keyspace = shard();
    every_type(&mut keyspace);
    let digest = keyspace.digest();
    keyspace.set_revision(Revision(2));
    let mut view = keyspace.database(ONE, NOW);
    assert_eq!(view.set_add(b"set", &[b"a"]), Ok(0));
    assert_eq!(view.set_remove(b"set", &[b"other"]), Ok(0));
    assert_eq!(view.sorted_set_put(b"zset", &[(b"m", 1.5)]), Ok(0));
    assert_eq!(view.hash_remove(b"hash", &[b"other"]), Ok(0));
    assert_eq!(view.list_replace(b"list", 2, b"x"), Ok(false));
    assert_eq!(view.list_remove(b"list", 1, 0), Ok(()));
    assert_eq!(view.pending_remove(b"stream", b"g", StreamId::MAX), Ok(false));
    assert_eq!(keyspace.digest(), digest);
    let revision = |keyspace: &mut Keyspace, key: &[u8]| {
        keyspace.database(ONE, NOW).key_info(key).expect("it is there").revision
    };
    assert_eq!(revision(&mut keyspace, b"set"), Revision(1));
    keyspace.database(ONE, NOW).set_add(b"set", &[b"new"]).expect("a set");
    assert_eq!(revision(&mut keyspace, b"set"), Revision(2));
    assert_ne!(keyspace.digest(), digest);
}

#[test]
fn expired_fields_are_hidden_until_a_logged_removal() {
    let mut keyspace = shard();
    keyspace.listen(EventClasses::ALL);
    let mut view = keyspace.database(ONE, NOW);
    view.hash_set(b"h", &[(b"a", b"1")], Expiry::At(NOW.plus(5))).expect("a hash");
    view.hash_set(b"h", &[(b"b", b"2")], Expiry::At(NOW.plus(9))).expect("a hash");
    view.put_string(b"other", b"", Expiry::At(NOW.plus(20)));
    assert_eq!(keyspace.next_expiry(), Some(NOW.plus(5)));
    let len = |keyspace: &mut Keyspace, now: UnixMillis| {
        let view = keyspace.database(ONE, now);
        let hash = view.hash(b"h").expect("a hash");
        (view.len(), hash.map(|hash| hash.len(now)))
    };
    assert_eq!(len(&mut keyspace, NOW.plus(4)), (2, Some(2)));
    assert_eq!(len(&mut keyspace, NOW.plus(5)), (2, Some(1)));
    assert_eq!(len(&mut keyspace, NOW.plus(9)), (1, None));

    assert_eq!(keyspace.expired(NOW.plus(4), 10), []);
    assert_eq!(keyspace.expired(NOW.plus(5), 10), [(ONE, Box::from(&b"h"[..]))]);
    assert!(!keyspace.remove_expired(ONE, b"h", NOW.plus(4)));
    assert!(keyspace.remove_expired(ONE, b"h", NOW.plus(5)));
    assert!(!keyspace.remove_expired(ONE, b"h", NOW.plus(5)));
    keyspace.check();
    assert_eq!(keyspace.next_expiry(), Some(NOW.plus(9)));
    assert_eq!(keyspace.expired(NOW.plus(9), 10).len(), 1, "a hash that is gone is found once");
    assert!(keyspace.remove_expired(ONE, b"h", NOW.plus(9)));
    assert!(keyspace.remove_expired(ONE, b"other", NOW.plus(20)));
    assert_eq!((keyspace.len(ONE), keyspace.memory_bytes(), keyspace.next_expiry()), (0, 0, None));

    let event = |class, event: &'static str, key: &[u8]| Event {
        fields: Box::default(),
        database: ONE,
        class,
        event: event.into(),
        key: Box::from(key),
    };
    assert_eq!(
        keyspace.take_events(),
        [
            event(EventClass::Hash, "hexpired", b"h"),
            event(EventClass::Hash, "hexpired", b"h"),
            event(EventClass::Generic, "del", b"h"),
            event(EventClass::Expired, "expired", b"other"),
        ]
    );
    assert_eq!(keyspace.take_events(), []);
}

#[test]
fn mutators_treat_a_fully_expired_hash_as_absent() {
    let mut keyspace = shard();
    keyspace.database(ONE, NOW).hash_set(b"h", &[(b"a", b"1")], Expiry::At(NOW.plus(5))).expect("a hash");
    let mut view = keyspace.database(ONE, NOW.plus(5));
    assert_eq!(view.set_add(b"h", &[b"member"]), Ok(1), "it is no hash any more");
    assert_eq!(view.expires_at(b"h"), Some(None));
    keyspace.check();
    assert_eq!(keyspace.next_expiry(), None);
}

#[test]
fn only_enabled_event_classes_are_recorded() {
    let mut keyspace = shard();
    keyspace.database(ONE, NOW).notify(EventClass::List, "lpush", b"k");
    assert_eq!(keyspace.take_events(), []);
    keyspace.listen(EventClasses(EventClass::List as u32));
    keyspace.database(ONE, NOW).notify(EventClass::List, "lpush", b"k");
    keyspace.database(ONE, NOW).notify(EventClass::Set, "sadd", b"k");
    let events: Vec<_> = keyspace.take_events().into_iter().map(|event| event.event).collect();
    assert_eq!(events, ["lpush"]);
}

/// Hundreds of thousands of elements, in every type.
fn large() -> Keyspace {
    let mut keyspace = shard();
    let all = numbers(100_000);
    let mut view = keyspace.database(ONE, NOW);
    view.list_insert(b"list", 0, &slices(&all)).expect("a list");
    view.set_add(b"set", &slices(&all)).expect("a set");
    let fields: Vec<(&[u8], &[u8])> = all.iter().map(|item| (&item[..], &item[..])).collect();
    view.hash_set(b"hash", &fields, Expiry::At(NOW.plus(1_000))).expect("a hash");
    let members: Vec<(&[u8], f64)> = all.iter().map(|item| (&item[..], item.len() as f64)).collect();
    view.sorted_set_put(b"zset", &members).expect("a sorted set");
    view.stream_create(b"stream").expect("a stream");
    view.group_put(b"stream", b"g", GroupInfo::default()).expect("a stream");
    let info = ConsumerInfo { seen_at: NOW, active_at: Some(NOW), pending: 0 };
    view.consumer_put(b"stream", b"g", b"c", info).expect("a stream");
    for number in 1..=20_000 {
        let id = StreamId { ms: number, sequence: 0 };
        view.stream_append(b"stream", id, Fields::packed(&Fields::pack(&[b"f", b"v"]))).expect("a stream");
        let pending = PendingEntry { consumer: Some(b"c"[..].into()), delivered_at: NOW, deliveries: 1 };
        view.pending_put(b"stream", b"g", id, pending).expect("a stream");
    }
    keyspace
}

const LARGE: [&[u8]; 5] = [b"list", b"set", b"hash", b"zset", b"stream"];

#[test]
fn large_collection_snapshot_is_chunked_and_point_in_time() {
    let mut keyspace = large();
    let (digest, memory) = (keyspace.digest(), keyspace.memory_bytes());
    keyspace.begin_snapshot();
    let mut written = Vec::new();
    let mut rng = Rng::new(1);
    let mut revision = 1;
    while let Some(chunk) = keyspace.next_chunk(64 << 10) {
        assert!(chunk.len() < 3 * (64 << 10), "{}", chunk.len());
        written.push(chunk);
        revision += 1;
        keyspace.set_revision(Revision(revision));
        let mut view = keyspace.database(ONE, NOW);
        let name = rng.below(200_000).to_string().into_bytes();
        let at = rng.below(100_000) as usize;
        visited();
        view.list_replace(b"list", at, &name).expect("a list");
        view.set_remove(b"set", &[&name]).expect("a set");
        view.hash_set(b"hash", &[(&name, b"new")], Expiry::Keep).expect("a hash");
        view.sorted_set_put(b"zset", &[(&name, 0.5)]).expect("a sorted set");
        view.pending_remove(b"stream", b"g", StreamId { ms: at as u64, sequence: 0 }).expect("a stream");
        assert!(visited() < 400, "a change costs what it costs without a snapshot");
    }
    assert!(written.len() > 40);
    let copy = loaded(&written);
    assert_eq!((copy.digest(), copy.memory_bytes()), (digest, memory));
    keyspace.check();
}

#[test]
fn large_collections_are_freed_lazily() {
    let mut keyspace = large();
    for key in LARGE {
        assert!(keyspace.database(ONE, NOW).remove(key));
    }
    assert_eq!(keyspace.memory_bytes(), 0);
    let mut rounds = 0;
    while keyspace.reclaim(1_000) {
        rounds += 1;
    }
    assert!(rounds > 300, "{rounds} rounds of 1,000");

    let mut keyspace = large();
    keyspace.database(ONE, NOW).list_remove(b"list", 10, 90_000).expect("a list");
    keyspace.database(ONE, NOW).stream_trim(b"stream", 19_000).expect("a stream");
    assert!(keyspace.reclaim(1_000), "what was cut out waits to be freed");
    keyspace.drop_database(ONE);
    while keyspace.reclaim(1_000) {}
    assert!(keyspace.is_empty());
}

#[test]
fn partial_reads_visit_few_nodes() {
    let mut keyspace = large();
    let view = keyspace.database(ONE, NOW);
    visited();
    let list = view.list(b"list").expect("a list").expect("it is there");
    let mut count = 0;
    list.walk(70_000, Direction::Backward, &mut |_, _| {
        count += 1;
        count < 100
    });
    assert_eq!(list.get(50_000), Some(&b"50000"[..]));
    let set = view.sorted_set(b"zset").expect("a sorted set").expect("it is there");
    assert_eq!(set.rank(b"99999"), Some(99_999));
    assert_eq!(set.count_below(5.0, false), 10_000);
    assert_eq!(set.at(0), Some((&b"0"[..], 1.0)));
    let stream = view.stream(b"stream").expect("a stream").expect("it is there");
    assert_eq!(stream.count_below(StreamId { ms: 15_000, sequence: 0 }), 14_999);
    assert!(view.set(b"set").expect("a set").expect("it is there").contains(b"77777"));
    assert!(view.hash(b"hash").expect("a hash").expect("it is there").indexed(NOW)(77_777).is_some());
    let nodes = visited();
    assert!(nodes < 300, "{nodes} nodes");
}

#[test]
fn random_picks_scan_a_hash_with_expired_fields_once() {
    let mut keyspace = large();
    keyspace.database(ONE, NOW).hash_set_expiry(b"hash", b"77777", Some(NOW.plus(1))).expect("a hash");
    let later = NOW.plus(2);
    let view = keyspace.database(ONE, later);
    let hash = view.hash(b"hash").expect("a hash").expect("it is there");
    visited();
    hash.walk(later, &mut |_, _| true);
    let once = visited();
    let field_at = hash.indexed(later);
    assert!((0..100).all(|index| field_at(index * 999).is_some()));
    let nodes = visited();
    assert!(nodes < 2 * once, "{nodes} nodes, and {once} to go through it");
}

#[test]
fn copy_is_constant_time_and_independent() {
    let mut keyspace = large();
    visited();
    let mut view = keyspace.database(ONE, NOW);
    for key in LARGE {
        assert!(view.copy(key, TWO, key));
        assert!(view.rename(key, &[key, b" renamed"].concat()));
    }
    let nodes = visited();
    assert!(nodes < 50, "{nodes} nodes");
    let (one, two) = (keyspace.database(ONE, NOW).len(), keyspace.database(TWO, NOW).len());
    assert_eq!((one, two), (5, 5));
    keyspace.database(TWO, NOW).list_remove(b"list", 0, 99_999).expect("a list");
    let view = keyspace.database(ONE, NOW);
    assert_eq!(view.list(b"list renamed").expect("a list").expect("it is there").len(), 100_000);
    keyspace.check();
}

#[test]
fn share_is_constant_time_and_independent() {
    let (mut keyspace, mut elsewhere) = (large(), Keyspace::new(HASH_KEY));
    let digest = keyspace.digest();
    visited();
    for key in LARGE {
        let shared = keyspace
            .database(ONE, NOW)
            .share(key, |_, _| true)
            .and_then(|entry| entry.value)
            .expect("it is there");
        assert!(shared.copied_bytes() < 3_000 && shared.memory_bytes() > 1_000_000);
        elsewhere.database(ONE, NOW).put_shared(key, &shared, None);
    }
    let nodes = visited();
    assert!(nodes < 50, "{nodes} nodes");
    let mut view = elsewhere.database(ONE, NOW);
    view.list_remove(b"list", 0, 99_999).expect("a list");
    view.set_add(b"set", &[b"new"]).expect("a set");
    view.sorted_set_put(b"zset", &[(b"7", 0.5)]).expect("a sorted set");
    assert!(view.remove(b"hash"));
    view.stream_trim(b"stream", 19_999).expect("a stream");
    elsewhere.check();
    assert_eq!(keyspace.digest(), digest);
    keyspace.check();
}

#[test]
fn shared_value_omits_expired_fields() {
    let (mut keyspace, mut elsewhere) = (shard(), Keyspace::new(HASH_KEY));
    every_type(&mut keyspace);
    // One field of the hash has expired.
    let now = NOW.plus(5);
    for key in [&b"string"[..], b"list", b"set", b"hash", b"zset", b"stream"] {
        let mut view = keyspace.database(ONE, now);
        let (value, shared) = (
            view.value(key).expect("it is there"),
            view.share(key, |_, _| true).and_then(|entry| entry.value).expect("it is there"),
        );
        assert_eq!(shared.to_rdb(), value);
        // The expired field doesn't reappear in a keyspace with an earlier time.
        let mut there = elsewhere.database(ONE, NOW);
        there.put_shared(key, &shared, Some(now));
        assert_eq!((there.value(key), there.expires_at(key)), (Some(value), Some(Some(now))));
    }
    assert_eq!(
        elsewhere.database(ONE, NOW).hash(b"hash").expect("a hash").map(|hash| hash.len(NOW)),
        Some(1)
    );
    elsewhere.check();
    assert!(
        keyspace.database(ONE, now).share(b"nothing", |_, _| true).and_then(|entry| entry.value).is_none()
    );
}

/// Freeing only one consumer per step would fall behind: each script that acknowledges an entry leaves a
/// whole group to free.
#[test]
fn lazy_free_keeps_up_with_shared_streams() {
    let mut keyspace = shard();
    every_type(&mut keyspace);
    let name = |number: usize| format!("consumer {number}").into_bytes();
    let info = ConsumerInfo { seen_at: NOW, active_at: None, pending: 0 };
    for number in 0..50 {
        let mut view = keyspace.database(ONE, NOW);
        assert_eq!(view.consumer_put(b"stream", b"g", &name(number), info), Ok(true));
    }
    for round in 0..500 {
        let shared = keyspace
            .database(ONE, NOW)
            .share(b"stream", |_, _| true)
            .and_then(|entry| entry.value)
            .expect("it is there");
        let info = ConsumerInfo { seen_at: NOW.plus(round), ..info };
        assert_eq!(keyspace.database(ONE, NOW).consumer_put(b"stream", b"g", &name(7), info), Ok(true));
        keyspace.release_shared(shared);
        keyspace.reclaim(1);
    }
    assert!(keyspace.lazy_free_stats().0 < 5, "{:?}", keyspace.lazy_free_stats());
    keyspace.check();
}

#[test]
fn released_value_of_a_deleted_key_is_freed_lazily() {
    let mut keyspace = large();
    let shared = LARGE.map(|key| {
        keyspace
            .database(ONE, NOW)
            .share(key, |_, _| true)
            .and_then(|entry| entry.value)
            .expect("it is there")
    });
    for key in &LARGE[1..] {
        assert!(keyspace.database(ONE, NOW).remove(key));
    }
    while keyspace.reclaim(1_000) {}
    shared.into_iter().for_each(|shared| keyspace.release_shared(shared));
    let mut rounds = 0;
    while keyspace.reclaim(1_000) {
        rounds += 1;
    }
    assert!(rounds > 200, "{rounds} rounds of 1,000");
    // A value that its key still holds isn't queued for freeing.
    let list = keyspace
        .database(ONE, NOW)
        .share(b"list", |_, _| true)
        .and_then(|entry| entry.value)
        .expect("it is there");
    let before = keyspace.lazy_free_stats();
    keyspace.database(ONE, NOW).list_insert(b"list", 50_000, &[b"new"]).expect("a list");
    keyspace.release_shared(list);
    assert_eq!(keyspace.lazy_free_stats(), before);
    keyspace.check();
}

#[test]
fn collection_scan_returns_stable_members_across_replicas() {
    let mut keyspace = shard();
    let all = numbers(3_000);
    keyspace.database(ONE, NOW).set_add(b"set", &slices(&all)).expect("a set");
    let mut rng = Rng::new(9);
    let (mut seen, mut next) = (BTreeSet::new(), Some(0));
    while let Some(cursor) = next {
        let mut view = keyspace.database(ONE, NOW);
        let set = view.set(b"set").expect("a set").expect("it is there");
        let mut count = 0;
        next = set.scan(cursor, 20, &mut |member| {
            count += 1;
            seen.insert(member.to_vec());
        });
        assert!(count <= 20);
        for _ in 0..200 {
            let passing = format!("passing {}", rng.below(5_000)).into_bytes();
            if rng.chance(1, 2) {
                view.set_add(b"set", &[&passing]).expect("a set");
            } else {
                view.set_remove(b"set", &[&passing]).expect("a set");
            }
        }
        if rng.chance(1, 10) {
            keyspace.begin_snapshot();
            keyspace = loaded(&chunks(&mut keyspace, 1 << 16));
        }
    }
    assert!(all.iter().all(|member| seen.contains(member)));
    assert_eq!(keyspace.hash_key(), HASH_KEY);
}
