//! Random writes to collections, interleaved with snapshots and compared with plain maps and vectors.

mod model_value;

use super::{HASH_KEY, NOW, ONE, TWO};
use crate::Keyspace;
use crate::position::Placement;
use base::database::streams::{ConsumerInfo, Fields, GroupInfo, PendingEntry, StreamId, StreamInfo};
use base::database::{Database, Expiry, Hashes, Kind, Lists, Sets, SortedSets, Streams};
use base::{Rng, UnixMillis};
use model_value::{Group, ModelStream, ModelValue};
use proptest::prelude::*;
use std::collections::BTreeMap;

const KEYS: u64 = 6;
const KINDS: [Kind; 5] = [Kind::List, Kind::Set, Kind::Hash, Kind::SortedSet, Kind::Stream];

type Model = BTreeMap<Vec<u8>, (ModelValue, Option<UnixMillis>)>;

struct RunningSnapshot {
    digest: u64,
    chunks: Vec<Vec<u8>>,
}

struct Run {
    keyspace: Keyspace,
    placement: Placement,
    model: Model,
    now: UnixMillis,
    rng: Rng,
    snapshot: Option<RunningSnapshot>,
    snapshots: usize,
}

/// Mostly short, but sometimes so long that a few make a snapshot split the collection.
fn item(number: u64) -> Vec<u8> {
    let mut item = number.to_string().into_bytes();
    match number % 7 {
        0 => item.resize(30_000, b'x'),
        1 => item.resize(40, b'y'),
        _ => (),
    }
    item
}

impl Run {
    fn new(seed: u64, hash_bits: u32) -> Self {
        let placement = Placement::colliding(HASH_KEY, hash_bits);
        Self {
            keyspace: Keyspace::with_placement(placement.clone()),
            placement,
            model: BTreeMap::new(),
            now: NOW,
            rng: Rng::new(seed),
            snapshot: None,
            snapshots: 0,
        }
    }

    fn key(&mut self) -> Vec<u8> {
        let number = self.rng.below(KEYS);
        if number.is_multiple_of(2) { format!("{{t}}{number}").into_bytes() } else { item(number) }
    }

    fn item(&mut self) -> Vec<u8> {
        item(self.rng.below(40))
    }

    fn items(&mut self) -> Vec<Vec<u8>> {
        let count = if self.rng.chance(1, 10) { self.rng.below(300) } else { self.rng.below(5) };
        (0..count)
            .map(|_| if count > 10 { self.rng.below(1_000).to_string().into_bytes() } else { self.item() })
            .collect()
    }

    fn expiry(&mut self) -> Expiry {
        match self.rng.below(5) {
            0 => Expiry::Keep,
            1 | 2 => Expiry::Clear,
            _ => Expiry::At(self.now.plus(self.rng.below(8))),
        }
    }

    fn drop_empty(&mut self) {
        let now = self.now;
        self.model.retain(|_, (value, until)| value.is_live(*until, now));
    }

    fn step(&mut self, kind: Kind) {
        let revision = self.keyspace.revision().next();
        self.keyspace.set_revision(revision);
        let key = self.key();
        match self.rng.below(30) {
            0 => {
                let (d, to) = (self.now, self.key());
                let value = self.model.get(&key).cloned();
                assert_eq!(self.keyspace.database(ONE, d).rename(&key, &to), value.is_some());
                if let Some(value) = value.filter(|_| key != to) {
                    self.model.remove(&key);
                    self.model.insert(to, value);
                }
            }
            1 => {
                let to = self.key();
                let value = self.model.get(&key).cloned();
                let mut view = self.keyspace.database(ONE, self.now);
                assert_eq!(view.copy(&key, TWO, &to), value.is_some());
                view.copy(&key, ONE, &to);
                if let Some(value) = value {
                    self.model.insert(to, value);
                }
            }
            2 => {
                assert_eq!(
                    self.keyspace.database(ONE, self.now).remove(&key),
                    self.model.remove(&key).is_some()
                );
            }
            3 => {
                let at = self.rng.chance(2, 3).then(|| self.now.plus(self.rng.below(8)));
                let exists = self.model.get_mut(&key).map(|(_, until)| *until = at).is_some();
                assert_eq!(self.keyspace.database(ONE, self.now).set_expiry(&key, at), exists);
                self.drop_empty();
            }
            4 => {
                self.keyspace.database(ONE, self.now).put_string(&key, b"string", Expiry::Clear);
                self.model.insert(key, (ModelValue::String, None));
            }
            5 => {
                self.now = self.now.plus(self.rng.below(4));
                self.drop_empty();
            }
            6 => self.remove_expired(),
            7 if self.rng.chance(1, 8) => {
                self.keyspace.database([ONE, TWO][self.rng.below(2) as usize], self.now).clear();
                if self.keyspace.len(ONE) == 0 {
                    self.model.clear();
                }
            }
            8 | 9 => self.begin(),
            10..=13 => {
                let budget_bytes = self.rng.below(2_000) as usize;
                self.chunk(budget_bytes);
            }
            14 if self.rng.chance(1, 8) => {
                self.keyspace.abandon_snapshot();
                self.snapshot = None;
            }
            _ => {
                match kind {
                    Kind::List => self.list_step(&key),
                    Kind::Set => self.set_step(&key),
                    Kind::Hash => self.hash_step(&key),
                    Kind::SortedSet => self.sorted_set_step(&key),
                    _ => self.stream_step(&key),
                }
                self.drop_empty();
            }
        }
    }

    fn list_step(&mut self, key: &[u8]) {
        let (now, items, item) = (self.now, self.items(), self.item());
        let (at, count, action) =
            (self.rng.next_u64() as usize, self.rng.below(60) as usize, self.rng.below(4));
        let Some(ModelValue::List(list)) = value_or_empty(&mut self.model, key, Kind::List) else {
            assert!(self.keyspace.database(ONE, now).list_insert(key, 0, &[]).is_err());
            return;
        };
        let at = at % (list.len() + 1);
        let elements: Vec<&[u8]> = items.iter().map(|item| &item[..]).collect();
        match action {
            0 | 1 => {
                list.splice(at..at, items.clone());
                let len = list.len();
                assert_eq!(self.keyspace.database(ONE, now).list_insert(key, at, &elements), Ok(len));
            }
            2 => {
                list.drain(at..(at + count).min(list.len()));
                assert_eq!(self.keyspace.database(ONE, now).list_remove(key, at, count), Ok(()));
            }
            _ => {
                let replaced = list.get_mut(at).map(|old| *old = item.clone()).is_some();
                assert_eq!(self.keyspace.database(ONE, now).list_replace(key, at, &item), Ok(replaced));
            }
        }
    }

    fn set_step(&mut self, key: &[u8]) {
        let (now, items, adds) = (self.now, self.items(), self.rng.chance(2, 3));
        let Some(ModelValue::Set(set)) = value_or_empty(&mut self.model, key, Kind::Set) else {
            assert!(self.keyspace.database(ONE, now).set(key).is_err());
            return;
        };
        let members: Vec<&[u8]> = items.iter().map(|item| &item[..]).collect();
        if adds {
            let new = items.iter().filter(|item| set.insert(item.to_vec())).count();
            assert_eq!(self.keyspace.database(ONE, now).set_add(key, &members), Ok(new));
        } else {
            let removed = items.iter().filter(|item| set.remove(*item)).count();
            assert_eq!(self.keyspace.database(ONE, now).set_remove(key, &members), Ok(removed));
        }
    }

    fn hash_step(&mut self, key: &[u8]) {
        let (now, items, item, expiry) = (self.now, self.items(), self.item(), self.expiry());
        let (action, value) = (self.rng.below(5), self.item());
        let Some(ModelValue::Hash(hash)) = value_or_empty(&mut self.model, key, Kind::Hash) else {
            assert!(self.keyspace.database(ONE, now).hash_set(key, &[], expiry).is_err());
            return;
        };
        hash.retain(|_, (_, until)| until.is_none_or(|until| until > now));
        let before = hash.len();
        match action {
            0..=2 => {
                let mut new = 0;
                for field in &items {
                    let old = hash.get(field).filter(|(_, until)| until.is_none_or(|until| until > now));
                    new += usize::from(old.is_none());
                    let until = match expiry {
                        Expiry::Keep => old.and_then(|(_, until)| *until),
                        Expiry::Clear => None,
                        Expiry::At(at) => Some(at),
                    };
                    hash.insert(field.clone(), (value.clone(), until));
                    hash.retain(|_, (_, until)| until.is_none_or(|until| until > now));
                }
                let fields: Vec<(&[u8], &[u8])> = items.iter().map(|item| (&item[..], &value[..])).collect();
                assert_eq!(self.keyspace.database(ONE, now).hash_set(key, &fields, expiry), Ok(new));
            }
            3 => {
                hash.retain(|field, _| !items.contains(field));
                let removed = before - hash.len();
                let fields: Vec<&[u8]> = items.iter().map(|item| &item[..]).collect();
                assert_eq!(self.keyspace.database(ONE, now).hash_remove(key, &fields), Ok(removed));
            }
            _ => {
                let at = if let Expiry::At(at) = expiry { Some(at) } else { None };
                let exists = hash.get_mut(&item).map(|(_, until)| *until = at).is_some();
                hash.retain(|_, (_, until)| until.is_none_or(|until| until > now));
                assert_eq!(self.keyspace.database(ONE, now).hash_set_expiry(key, &item, at), Ok(exists));
            }
        }
    }

    fn sorted_set_step(&mut self, key: &[u8]) {
        let (now, items, puts) = (self.now, self.items(), self.rng.chance(2, 3));
        let scores = [0.0, -0.0, 1.0, -1.5, f64::INFINITY, 1e300, 0.1];
        let scores: Vec<f64> =
            items.iter().map(|_| *self.rng.pick(&scores).expect("there are some")).collect();
        let Some(ModelValue::SortedSet(set)) = value_or_empty(&mut self.model, key, Kind::SortedSet) else {
            assert!(self.keyspace.database(ONE, now).sorted_set(key).is_err());
            return;
        };
        if puts {
            let before = set.len();
            let members: Vec<(&[u8], f64)> =
                items.iter().map(|item| &item[..]).zip(scores.iter().copied()).collect();
            set.extend(members.iter().map(|&(member, score)| (member.to_vec(), score)));
            let new = set.len() - before;
            assert_eq!(self.keyspace.database(ONE, now).sorted_set_put(key, &members), Ok(new));
        } else {
            let removed = items.iter().filter(|item| set.remove(*item).is_some()).count();
            let members: Vec<&[u8]> = items.iter().map(|item| &item[..]).collect();
            assert_eq!(self.keyspace.database(ONE, now).sorted_set_remove(key, &members), Ok(removed));
        }
    }

    fn stream_step(&mut self, key: &[u8]) {
        let (now, items, item) = (self.now, self.items(), self.item());
        let (action, group, consumer) =
            (self.rng.below(16), random_name(&mut self.rng), random_name(&mut self.rng));
        let number = self.rng.below(40);
        let exists = self.model.get(key).is_some_and(|(value, _)| value.kind() == Kind::Stream);
        if !exists && action > 5 && !self.model.contains_key(key) {
            let mut view = self.keyspace.database(ONE, now);
            assert_eq!(view.group_put(key, &group, GroupInfo::default()), Ok(false));
            assert_eq!(view.stream_remove(key, &[StreamId::MAX]), Ok(0));
            return;
        }
        let Some(ModelValue::Stream(stream)) = value_or_empty(&mut self.model, key, Kind::Stream) else {
            assert!(self.keyspace.database(ONE, now).stream_create(key).is_err());
            return;
        };
        let mut view = self.keyspace.database(ONE, now);
        assert_eq!(view.stream_create(key), Ok(!exists));
        let id = |number| StreamId { ms: number, sequence: number % 3 };
        match action {
            0..=5 => {
                for item in items.iter().chain([&item]) {
                    let id = StreamId { ms: stream.info.last_id.ms + number % 2, ..stream.info.last_id };
                    let id = id.next().expect("small");
                    let packed = Fields::pack(&[item, b"value"]);
                    view.stream_append(key, id, Fields::packed(&packed)).expect("a stream");
                    stream.append(id, packed);
                }
            }
            6 => {
                let ids: Vec<StreamId> = stream
                    .entries
                    .keys()
                    .copied()
                    .filter(|id| id.ms % 5 == number % 5)
                    .chain([StreamId::MAX])
                    .collect();
                assert_eq!(view.stream_remove(key, &ids), Ok(ids.len() - 1));
                stream.remove(&ids);
            }
            7 => {
                (0..number).for_each(|_| _ = stream.entries.pop_first());
                assert_eq!(view.stream_trim(key, number as usize), Ok(()));
            }
            8 => {
                let info = StreamInfo {
                    last_id: stream.info.last_id.max(id(number)),
                    max_deleted_id: id(number),
                    entries_added: number,
                };
                stream.info = info;
                assert_eq!(view.stream_set_info(key, info), Ok(true));
            }
            9 | 10 => {
                let info =
                    GroupInfo { last_delivered: id(number), entries_read: (number > 20).then_some(number) };
                stream.groups.entry(group.clone()).or_default().info = info;
                assert_eq!(view.group_put(key, &group, info), Ok(true));
            }
            11 if number < 8 => {
                let is_there = stream.groups.remove(&group).is_some();
                assert_eq!(view.group_remove(key, &group), Ok(is_there));
            }
            _ => Self::group_step(view, stream, key, &group, &consumer, number, action),
        }
    }

    fn group_step(
        mut view: crate::View<'_>,
        stream: &mut ModelStream,
        key: &[u8],
        name: &[u8],
        consumer: &[u8],
        number: u64,
        action: u64,
    ) {
        let info = ConsumerInfo {
            seen_at: UnixMillis(number),
            active_at: number.is_multiple_of(2).then_some(UnixMillis(number)),
            pending: 0,
        };
        let Some(group) = stream.groups.get_mut(name) else {
            assert_eq!(view.consumer_put(key, name, consumer, info), Ok(false));
            return;
        };
        match action {
            11 if number < 16 => {
                let pending = group.remove_consumer(consumer);
                assert_eq!(view.consumer_remove(key, name, consumer), Ok(pending));
            }
            11 | 12 => {
                group.consumers.insert(consumer.to_vec(), info);
                assert_eq!(view.consumer_put(key, name, consumer, info), Ok(true));
            }
            13 => {
                for id in 0..number {
                    let id = StreamId { ms: id, sequence: number % 2 };
                    let exists = group.pending.remove(&id).is_some();
                    assert_eq!(view.pending_remove(key, name, id), Ok(exists));
                }
            }
            _ => Self::pending_step(view, group, key, name, consumer, number),
        }
    }

    fn pending_step(
        mut view: crate::View<'_>,
        group: &mut Group,
        key: &[u8],
        name: &[u8],
        consumer: &[u8],
        number: u64,
    ) {
        for id in number..number + 30 {
            let id = StreamId { ms: id, sequence: id % 2 };
            let (delivered_at, deliveries) = (UnixMillis(number), number + 1);
            let owner = (!(id.ms + number).is_multiple_of(5)).then_some(consumer.to_vec());
            let is_known = owner.is_none() || group.consumers.contains_key(consumer);
            let entry = PendingEntry { consumer: owner.map(Into::into), delivered_at, deliveries };
            assert_eq!(view.pending_put(key, name, id, entry.clone()), Ok(is_known));
            if is_known {
                group.pending.insert(id, entry);
            }
        }
    }

    fn remove_expired(&mut self) {
        loop {
            let due = self.keyspace.expired(self.now, 1 + self.rng.below(3) as usize);
            if due.is_empty() {
                break;
            }
            for (database, key) in due {
                assert!(self.keyspace.remove_expired(database, &key, self.now));
            }
        }
        assert!(self.keyspace.next_expiry().is_none_or(|at| at > self.now));
    }

    fn begin(&mut self) {
        if self.snapshot.is_none() {
            let digest = self.keyspace.digest();
            self.keyspace.begin_snapshot();
            self.snapshot = Some(RunningSnapshot { digest, chunks: Vec::new() });
        }
    }

    fn chunk(&mut self, budget_bytes: usize) {
        let Some(snapshot) = &mut self.snapshot else { return };
        if let Some(chunk) = self.keyspace.next_chunk(budget_bytes) {
            assert!(chunk.len() < budget_bytes + 3 * 64_000, "a chunk stays near its budget");
            snapshot.chunks.push(chunk);
            return;
        }
        let mut snapshot = self.snapshot.take().expect("it was there a moment ago");
        for last in (1..snapshot.chunks.len()).rev() {
            snapshot.chunks.swap(last, self.rng.below(last as u64 + 1) as usize);
        }
        let mut copy = Keyspace::with_placement(self.placement.clone());
        for chunk in &snapshot.chunks {
            copy.load_chunk(chunk).expect("a chunk that was written here");
        }
        copy.check();
        assert_eq!(copy.digest(), snapshot.digest, "the snapshot is the state at its beginning");
        self.snapshots += 1;
    }

    fn compare(&mut self) {
        self.keyspace.check();
        self.drop_empty();
        let view = self.keyspace.database(ONE, self.now);
        assert_eq!(view.len(), self.model.len() as u64);
        for (key, (value, until)) in &self.model {
            assert_eq!(view.kind(key), Some(value.kind()));
            assert_eq!(view.expires_at(key), Some(*until));
            value.compare(&view, key);
        }
    }
}

/// The model's value of `key`, created empty if missing; `None` if it has another type.
fn value_or_empty<'a>(model: &'a mut Model, key: &[u8], kind: Kind) -> Option<&'a mut ModelValue> {
    let (value, _) = model.entry(key.to_vec()).or_insert_with(|| (ModelValue::empty(kind), None));
    (value.kind() == kind).then_some(value)
}

fn random_name(rng: &mut Rng) -> Vec<u8> {
    item([1, 2, 7, 3][rng.below(4) as usize])
}

fn cases() -> ProptestConfig {
    ProptestConfig::with_cases(if cfg!(debug_assertions) { 60 } else { 2000 })
}

proptest! {
    #![proptest_config(cases())]

    #[test]
    fn collections_and_snapshots_match_the_model(
        seed in any::<u64>(), kind in 0..KINDS.len(), steps in 1..160usize, hash_bits in prop_oneof![Just(50u32), 2..6u32]
    ) {
        let mut run = Run::new(seed, hash_bits);
        for _ in 0..steps {
            run.step(KINDS[kind]);
            run.compare();
        }
        run.begin();
        while run.snapshot.is_some() {
            run.chunk(100);
        }
        prop_assert!(run.snapshots > 0);
        run.keyspace.database(ONE, run.now).clear();
        run.keyspace.drop_database(TWO);
        prop_assert_eq!(run.keyspace.memory_bytes(), 0);
        while run.keyspace.reclaim(1_000) {}
    }

    #[test]
    fn mixed_types_match_the_model(seed in any::<u64>(), steps in 1..160usize) {
        let mut run = Run::new(seed, 50);
        for _ in 0..steps {
            let kind = KINDS[run.rng.below(5) as usize];
            run.step(kind);
            run.compare();
        }
    }
}
