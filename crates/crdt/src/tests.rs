//! Copies in one process: real commands on real databases, and a network that loses, repeats and reorders.

use crate::{Copies, Delta, MergeError, Merged, Store};
use alloc::collections::BTreeMap;
use base::database::notes::{Annotated, Noted, Notes};
use base::database::{Database, ScanPosition};
use base::{DatabaseId, Digest, NodeId, Origin, Range, UnixMillis};
use bytes::Bytes;
use command::families::hyperloglog::unite;
use keyspace::Keyspace;
use resp::{Protocol, Writer};
use std::boxed::Box;
use std::format;
use std::string::{String, ToString};
use std::vec::Vec;

/// What goes wrong without each rule.
mod cases;
/// The bytes of deltas, ranges and snapshots.
mod formats;
/// Batches are whole, also where ranges bring them.
mod held;
/// Merging is a lattice, for every type.
mod laws;
/// Strings that are kept once.
mod notes;
/// A copy alone is a database like any other.
mod plain;
/// Ranges.
mod ranges;
/// Starts that are over.
mod retirement;
/// Many copies, compared with what they were asked to do.
mod world;

const HASH_KEY: [u64; 2] = [3, 4];
const DATABASE: DatabaseId = DatabaseId(20);
const OTHER: DatabaseId = DatabaseId(21);
const START: UnixMillis = UnixMillis(1_700_000_000_000);

fn store(origin: Origin) -> Store {
    let mut store = Store::new(HASH_KEY, unite);
    store.start(origin);
    store
}

/// A node's copy with what commands read of it.
#[derive(Debug)]
struct Copy {
    store: Store,
    shown: Shown,
}

#[derive(Debug)]
struct Shown {
    keyspace: Keyspace,
    now: UnixMillis,
}

impl Copies for Shown {
    fn with(&mut self, database: DatabaseId, act: &mut dyn FnMut(&mut dyn Annotated)) {
        act(&mut self.keyspace.database(database, self.now));
    }
}

impl Notes for Shown {
    fn between(
        &self,
        database: DatabaseId,
        first: u64,
        last: u64,
    ) -> Box<dyn Iterator<Item = Noted<'_>> + '_> {
        self.keyspace.between(database, first, last)
    }
}

/// A snapshot of a copy.
#[derive(Clone, Debug, Default)]
struct Backup {
    chunks: Vec<Vec<u8>>,
    pieces: Vec<Bytes>,
}

impl Backup {
    fn restored(&self, now: UnixMillis) -> Copy {
        let mut copy = Copy::empty(Store::new(HASH_KEY, unite), now);
        for chunk in &self.chunks {
            let loaded = copy.shown.keyspace.load_noted_chunk(chunk, |database, noted| {
                copy.store.load_noted(database, noted).expect("it has just been written");
                Ok(())
            });
            loaded.expect("it has just been written");
        }
        self.pieces.iter().for_each(|piece| copy.store.load(piece).expect("it has just been written"));
        copy
    }

    /// Takes the next piece of a snapshot that has begun; whether there was one.
    fn go_on(&mut self, of: &mut Copy, bytes_max: usize) -> bool {
        let chunk = of.shown.keyspace.next_chunk(bytes_max).map(|chunk| self.chunks.push(chunk));
        chunk.or_else(|| of.store.next_piece(bytes_max).map(|piece| self.pieces.push(piece))).is_some()
    }
}

/// What commands can read of a key: its value as [`told`] tells it, and when it expires.
type Visible = BTreeMap<(DatabaseId, Vec<u8>), (Bytes, Option<UnixMillis>)>;

/// A value as DUMP tells it. A hash by its fields in order: a small one shows them as they came, which is another order at each copy.
fn told(db: &dyn Database, key: &[u8]) -> Bytes {
    let Ok(Some(hash)) = db.hash(key) else { return db.dump(key).expect("it is there") };
    let mut fields = Vec::new();
    hash.walk(db.now(), &mut |field, value| {
        fields.push((field.to_vec(), value.to_vec(), hash.expires_at(field, db.now())));
        true
    });
    fields.sort();
    std::format!("{fields:?}").into()
}

fn visible(keyspace: &mut Keyspace, now: UnixMillis) -> Visible {
    let mut all = Visible::new();
    for id in [DATABASE, OTHER] {
        let db = keyspace.database(id, now);
        let mut keys = Vec::new();
        let rest = db.scan(ScanPosition::default(), usize::MAX, &mut |key, _| keys.push(key.to_vec()));
        assert_eq!(rest, None);
        for key in keys {
            let value = (told(&db, &key), db.expires_at(&key).expect("it is there"));
            all.insert((id, key), value);
        }
    }
    all
}

/// Runs a command, given as words between spaces, and answers as much of the reply as can be read.
fn run(db: &mut dyn Database, words: &str, seed: u64) -> String {
    let args: Vec<&[u8]> = words.split(' ').map(str::as_bytes).collect();
    let spec = command::resolve(&args).unwrap_or_else(|error| panic!("{words}: {error}"));
    let mut out = Vec::new();
    let reply = Writer::new(&mut out, Protocol::Resp2);
    let mut context = command::Context {
        db,
        database: DATABASE,
        target: None,
        args: &args,
        reply,
        seed,
        has_waited: false,
        in_script: false,
    };
    // The reply says whether it was carried out.
    let _ = command::run(spec, &mut context);
    String::from_utf8_lossy(&out).replace("\r\n", " ").trim_end().to_string()
}

impl Copy {
    /// Every third keeps its strings twice and defers nothing, as earlier releases do.
    fn new(node: u32) -> Self {
        let mut copy = Self::empty(store(Origin { node: NodeId(node), start: u64::from(node) }), START);
        copy.store.rules.is_noting = !node.is_multiple_of(3);
        copy.store.rules.is_deferring = !node.is_multiple_of(3);
        copy
    }

    fn empty(mut store: Store, now: UnixMillis) -> Self {
        let mut keyspace = Keyspace::new(HASH_KEY);
        keyspace.order_by_hash();
        store.rules.is_noting = true;
        store.rules.is_deferring = true;
        Self { store, shown: Shown { keyspace, now } }
    }

    fn begin_snapshot(&mut self) {
        self.store.begin_snapshot();
        self.shown.keyspace.begin_snapshot();
        self.shown.keyspace.set_revision(self.shown.keyspace.revision() + 1);
    }

    fn backup(&mut self) -> Backup {
        let mut backup = Backup::default();
        self.begin_snapshot();
        while backup.go_on(self, 200) {}
        backup
    }

    /// Carries out a command, as a part of the batch that is under way.
    fn ask_in(&mut self, database: DatabaseId, words: &str) -> String {
        let mut shown = self.shown.keyspace.database(database, self.shown.now);
        run(&mut self.store.view(database, &mut shown), words, 7)
    }

    fn ask(&mut self, words: &str) -> String {
        self.ask_in(DATABASE, words)
    }

    /// Carries out commands as one batch.
    fn does(&mut self, commands: &[&str]) -> Delta {
        self.step();
        for words in commands {
            let reply = self.ask(words);
            assert!(!reply.starts_with('-'), "{words}: {reply}");
        }
        self.store.take_delta().unwrap_or_else(|| panic!("{commands:?} change something"))
    }

    /// A millisecond passes.
    fn step(&mut self) {
        self.shown.now = self.shown.now.plus(1);
    }

    fn try_merge(&mut self, delta: &Delta) -> Result<Merged, MergeError> {
        self.store.merge(&delta.bytes, self.shown.now, &mut self.shown)
    }

    /// Takes in deltas; answers what it has to tell itself then.
    fn hears(&mut self, deltas: &[&Delta]) -> Vec<Delta> {
        let mut own = Vec::new();
        for delta in deltas {
            self.try_merge(delta).expect("it is a delta of this time");
            own.extend(self.store.take_delta());
        }
        own
    }

    /// FLUSHDB.
    fn clear(&mut self) {
        self.store.view(DATABASE, &mut self.shown.keyspace.database(DATABASE, self.shown.now)).clear();
    }

    /// Keys of which something has expired, in order.
    fn expired(&self) -> Vec<(DatabaseId, Box<[u8]>)> {
        let Shown { keyspace, now } = &self.shown;
        let mut keys = keyspace.expired(*now, usize::MAX);
        keys.retain(|(database, key)| keyspace.is_noted(*database, key));
        keys.extend(self.store.expired(*now, usize::MAX));
        keys.sort();
        keys
    }

    fn remove_expired(&mut self) {
        for (database, key) in self.expired() {
            let mut shown = self.shown.keyspace.database(database, self.shown.now);
            assert!(self.store.view(database, &mut shown).remove_expired(&key));
        }
    }

    /// Removes what has expired, and tells it.
    fn expires(&mut self) -> Delta {
        self.remove_expired();
        self.store.take_delta().expect("something has expired")
    }

    fn digest(&self, range: &Range) -> Digest {
        self.store.digest(range, &self.shown)
    }

    fn split(&self, range: &Range, parts: usize) -> Vec<Range> {
        self.store.split(range, parts, &self.shown)
    }

    fn extract(&self, range: &Range, bytes_max: usize) -> (Range, Bytes) {
        self.store.extract(range, bytes_max, &self.shown)
    }

    /// Takes in a range of another copy.
    fn fetches(&mut self, range: &Range, from: &Copy) -> Vec<Delta> {
        let (_, bytes) = from.extract(range, usize::MAX);
        let merged = self.store.merge_range(range, &bytes, self.shown.now, &mut self.shown);
        merged.expect("it is a range of this time");
        self.store.take_delta().into_iter().collect()
    }

    /// All elements and all that was seen.
    fn state(&self) -> Bytes {
        self.extract(&Range::WHOLE, usize::MAX).1
    }

    fn visible(&mut self) -> Visible {
        visible(&mut self.shown.keyspace, self.shown.now)
    }

    fn check(&mut self) {
        self.store.check(&self.shown);
        self.shown.keyspace.check();
    }
}

/// Copies hear of each other's changes until nobody has anything new to say.
fn settle(copies: &mut [Copy], mut deltas: Vec<Delta>) {
    while !deltas.is_empty() {
        let heard = deltas.iter().collect::<Vec<_>>();
        deltas = copies.iter_mut().flat_map(|copy| copy.hears(&heard)).collect();
    }
    assert_equal(copies);
}

/// Copies are equal, in what they keep and in what they show.
fn assert_equal(copies: &mut [Copy]) {
    let (first, others) = copies.split_first_mut().expect("there are copies");
    first.check();
    let (state, visible) = (first.state(), first.visible());
    for other in others {
        other.check();
        assert_eq!(
            other.visible(),
            visible,
            "{} shows what {} shows",
            other.store.own.node,
            first.store.own.node
        );
        assert_eq!(
            other.state(),
            state,
            "{} keeps what {} keeps",
            other.store.own.node,
            first.store.own.node
        );
    }
}
