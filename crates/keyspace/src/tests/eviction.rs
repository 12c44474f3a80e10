//! Eviction: any key can be sampled, only unchanged keys are evicted, and replicas agree.

use super::{NOW, ONE, TWO, put, shard};
use crate::usage::LfuConfig;
use base::database::{Database, EventClasses, Expiry, Sets};
use base::{Revision, Rng, UnixMillis};
use std::collections::BTreeMap;

fn put_until(keyspace: &mut crate::Keyspace, key: &[u8], at: UnixMillis) {
    keyspace.database(ONE, NOW).put_string(key, b"v", Expiry::At(at));
}

fn among(volatile: bool) -> crate::eviction::Among<'static> {
    crate::eviction::Among { volatile, has_database: &|_| true }
}

#[test]
fn sampling_is_about_uniform() {
    let mut keyspace = shard();
    for number in 0..60 {
        let key = format!("k{number}");
        let database = if number % 3 == 0 { TWO } else { ONE };
        let expiry = if number % 2 == 0 { Expiry::Clear } else { Expiry::At(NOW.plus(1000 << (number / 4))) };
        keyspace.database(database, NOW).put_string(key.as_bytes(), b"v", expiry);
    }
    let mut rng = Rng::new(3);
    for (volatile, keys) in [(false, 60), (true, 30)] {
        assert_eq!(keyspace.candidates(among(volatile)), keys);
        let mut drawn = BTreeMap::<Vec<u8>, u32>::new();
        for _ in 0..keys * 200 {
            let candidate =
                keyspace.sample_candidate(among(volatile), NOW, &mut rng).expect("there are keys");
            assert!(!volatile || candidate.deadline.is_some());
            *drawn.entry(candidate.key.to_vec()).or_default() += 1;
        }
        assert_eq!(drawn.len() as u64, keys);
        assert!(drawn.values().all(|count| (120..300).contains(count)), "{drawn:?}");
    }
    assert!(shard().sample_candidate(among(false), NOW, &mut rng).is_none());
}

#[test]
fn next_to_expire_skips_chosen_keys() {
    let mut keyspace = shard();
    for number in 0..50u64 {
        put_until(&mut keyspace, format!("k{number:02}").as_bytes(), NOW.plus(1000 + number));
    }
    keyspace.database(TWO, NOW).put_string(b"first", b"v", Expiry::At(NOW.plus(5)));
    put(&mut keyspace, b"for ever", b"v");
    let mut chosen: Vec<Vec<u8>> = Vec::new();
    for step in 0..51usize {
        let is_chosen = |_, key: &[u8]| chosen.iter().any(|other| other == key);
        let next =
            keyspace.next_to_expire(among(true), NOW, chosen.len() as u64, &is_chosen).expect("one is left");
        let expected = if step == 0 { "first".to_string() } else { format!("k{:02}", step - 1) };
        assert_eq!(next.key, expected.as_bytes());
        chosen.push(next.key.to_vec());
    }
    let is_chosen = |_, key: &[u8]| chosen.iter().any(|other| other == key);
    assert!(keyspace.next_to_expire(among(true), NOW, 51, &is_chosen).is_none());
}

#[test]
fn only_unchanged_keys_are_evicted() {
    let mut keyspace = shard();
    keyspace.listen(EventClasses::ALL);
    put(&mut keyspace, b"same", b"v");
    put(&mut keyspace, b"changed", b"v");
    put_until(&mut keyspace, b"over", NOW.plus(5));
    keyspace.database(ONE, NOW).set_add(b"set", &[b"a", b"b"]).expect("a set");
    keyspace.set_revision(Revision(2));
    put(&mut keyspace, b"changed", b"w");
    keyspace.set_revision(Revision(3));
    keyspace.take_events();
    let later = NOW.plus(10);
    let keys: [&[u8]; 5] = [b"same", b"changed", b"over", b"set", b"nobody"];
    assert_eq!(
        keys.map(|key| keyspace.evict(ONE, key, Revision(1), later)),
        [true, false, true, true, false]
    );
    assert!(!keyspace.evict(TWO, b"same", Revision(1), later));
    let events: Vec<_> = keyspace.take_events().into_iter().map(|event| (event.event, event.key)).collect();
    let event = |name: &'static str, key: &[u8]| (name.into(), Box::from(key));
    assert_eq!(events, [event("evicted", b"same"), event("expired", b"over"), event("evicted", b"set")]);
    assert_eq!((keyspace.take_evicted(), keyspace.take_evicted()), (2, 0));
    assert_eq!(keyspace.len(ONE), 1);
    keyspace.check();
}

#[test]
fn usage_is_not_replicated_state() {
    let (mut used, mut unused) = (shard(), shard());
    used.set_lfu(LfuConfig { enabled: true, log_factor: 1, decay_minutes: 1 });
    for keyspace in [&mut used, &mut unused] {
        put(keyspace, b"k", b"v");
        keyspace.database(ONE, NOW).set_add(b"s", &[b"m"]).expect("a set");
    }
    let later = NOW.plus(60_000);
    for _ in 0..100 {
        assert!(used.database(ONE, later).touch(b"k"));
    }
    let now = used.candidate(ONE, b"k", later).expect("it is there");
    assert!(now.frequency > 10 && now.idle_s == 0, "{now:?}");
    let now = unused.candidate(ONE, b"k", later).expect("it is there");
    assert_eq!((now.frequency, now.idle_s), (4, 60), "it starts with five and has lost one");
    assert_eq!(used.digest(), unused.digest());
    for keyspace in [&mut used, &mut unused] {
        keyspace.begin_snapshot();
    }
    assert_eq!(super::chunks(&mut used, 100), super::chunks(&mut unused, 100));
}

#[test]
fn overwrite_keeps_the_lfu_counter() {
    let mut keyspace = shard();
    keyspace.set_lfu(LfuConfig { enabled: true, log_factor: 10, decay_minutes: 1 });
    let frequency = |keyspace: &crate::Keyspace, key: &[u8]| {
        keyspace.candidate(ONE, key, NOW).expect("it is there").frequency
    };
    put(&mut keyspace, b"k", b"v");
    keyspace.database(ONE, NOW).set_usage(b"k", None, Some(100));
    put(&mut keyspace, b"k", b"w");
    assert!(frequency(&keyspace, b"k") >= 100, "in its place");
    put(&mut keyspace, b"k", b"a longer one");
    assert!(frequency(&keyspace, b"k") >= 100, "in another");
    keyspace.database(ONE, NOW).splice_string(b"k", 20, b"more").expect("a string");
    keyspace.database(ONE, NOW).set_expiry(b"k", Some(NOW.plus(1000)));
    assert!(frequency(&keyspace, b"k") >= 100, "grown");
    assert!(keyspace.database(ONE, NOW).rename(b"k", b"other"));
    assert!(frequency(&keyspace, b"other") >= 100, "under another name");
    keyspace.database(ONE, NOW).set_usage(b"other", Some(7_000), None);
    assert_eq!(keyspace.candidate(ONE, b"other", NOW).expect("it is there").idle_s, 7);
}
