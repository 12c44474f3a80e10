//! Test harness: replicas in one process run real commands on real keyspaces, and deltas are lost, duplicated
//! and reordered.

use crate::{Delta, MaterializedView, MergeError, MergeOutcome, Rule, Stable, Store};
use alloc::collections::BTreeMap;
use base::database::annotations::{Annotated, AnnotatedString, Annotations};
use base::database::{Database, ScanPosition};
use base::{DatabaseId, Digest, NodeId, Origin, Range, UnixMillis};
use bytes::Bytes;
use command::families::hyperloglog::merge;
use keyspace::Keyspace;
use resp::{Protocol, Writer};
use std::boxed::Box;
use std::format;
use std::string::{String, ToString};
use std::vec::Vec;

/// Annotated strings.
mod annotations;
/// Changes of single bits.
mod bitmaps;
/// Counterexamples to simpler merge rules.
mod cases;
/// Clocks that were ahead on several replicas.
mod copies;
/// TTLs under `Rule::FieldTtls`.
mod field_ttls;
/// Golden encodings of deltas, ranges and snapshots.
mod formats;
/// TTLs under `Rule::Generations`.
mod generations;
/// Lattice laws for every type.
mod laws;
/// Randomized comparison of several replicas with a reference model.
mod memory;
mod model;
/// Anti-entropy ranges, and snapshots.
mod ranges;
/// Retirement of origins.
mod retirement;
/// A single replica behaves like a plain keyspace.
mod single_replica;
/// Atomicity of batches under anti-entropy.
mod staged;

const HASH_KEY: [u64; 2] = [3, 4];
const DATABASE: DatabaseId = DatabaseId(20);
const OTHER: DatabaseId = DatabaseId(21);
const START: UnixMillis = UnixMillis(1_700_000_000_000);

fn store(origin: Origin) -> Store {
    let mut store = Store::new(HASH_KEY, merge);
    store.start(origin);
    store
}

/// A store and its materialized view.
#[derive(Debug)]
struct Replica {
    store: Store,
    materialized: Materialized,
}

#[derive(Debug)]
struct Materialized {
    keyspace: Keyspace,
    now: UnixMillis,
}

impl MaterializedView for Materialized {
    fn with(&mut self, database: DatabaseId, act: &mut dyn FnMut(&mut dyn Annotated)) {
        act(&mut self.keyspace.database(database, self.now));
    }
}

impl Annotations for Materialized {
    fn between(
        &self,
        database: DatabaseId,
        first: u64,
        last: u64,
    ) -> Box<dyn Iterator<Item = AnnotatedString<'_>> + '_> {
        self.keyspace.between(database, first, last)
    }
}

/// A snapshot of a replica.
#[derive(Clone, Debug, Default)]
struct Backup {
    chunks: Vec<Vec<u8>>,
    store_chunks: Vec<Bytes>,
}

impl Backup {
    fn restored(&self, now: UnixMillis) -> Replica {
        let mut replica = Replica::empty(Store::new(HASH_KEY, merge), now);
        for chunk in &self.chunks {
            let loaded = replica.materialized.keyspace.load_annotated_chunk(chunk, |database, annotated| {
                replica.store.load_annotated(database, annotated).expect("it has just been written");
                Ok(())
            });
            loaded.expect("it has just been written");
        }
        self.store_chunks
            .iter()
            .for_each(|piece| replica.store.load(piece).expect("it has just been written"));
        replica
    }

    /// Takes the next chunk of a running snapshot. Returns false at the end.
    fn take_chunk(&mut self, of: &mut Replica, bytes_max: usize) -> bool {
        let chunk = of.materialized.keyspace.next_chunk(bytes_max).map(|chunk| self.chunks.push(chunk));
        chunk.or_else(|| of.store.next_chunk(bytes_max).map(|piece| self.store_chunks.push(piece))).is_some()
    }
}

/// The visible state: each key's `canonical_dump` and expiry time.
type Visible = BTreeMap<(DatabaseId, Vec<u8>), (Bytes, Option<UnixMillis>)>;

/// A value's DUMP, or a hash's sorted fields: a small hash keeps insertion order, which differs between
/// replicas.
fn canonical_dump(db: &dyn Database, key: &[u8]) -> Bytes {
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
            let value = (canonical_dump(&db, &key), db.expires_at(&key).expect("it is there"));
            all.insert((id, key), value);
        }
    }
    all
}

/// Runs a space-separated command and returns its reply on one line.
fn run(db: &mut dyn Database, line: &str, seed: u64) -> String {
    let args: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
    let spec = command::resolve(&args).unwrap_or_else(|error| panic!("{line}: {error}"));
    let mut out = Vec::new();
    let reply = Writer::new(&mut out, Protocol::Resp2);
    let context = command::Context::new(db, DATABASE, &args, reply);
    let mut context = command::Context { seed, is_available: true, ..context };
    // The reply shows whether it failed.
    let _ = command::run(spec, &mut context);
    String::from_utf8_lossy(&out).replace("\r\n", " ").trim_end().to_string()
}

impl Replica {
    /// Every third node has neither annotations nor deferred flushes, like earlier releases.
    fn new(node: u32) -> Self {
        let mut replica =
            Self::empty(store(Origin { node: NodeId(node), incarnation: u64::from(node) }), START);
        replica.store.rules.annotates = !node.is_multiple_of(3);
        replica.store.rules.defers_flushes = !node.is_multiple_of(3);
        replica
    }

    /// With the rules of cluster version 22.
    fn with_generations(node: u32) -> Self {
        let mut replica = Self::new(node);
        replica.store.enable(Rule::Generations);
        replica
    }

    /// With the rules of cluster version 26.
    fn with_field_ttls(node: u32) -> Self {
        let mut replica = Self::new(node);
        replica.store.enable(Rule::FieldTtls);
        replica
    }

    /// Advances the clock, and hides what has expired.
    fn wait(&mut self, millis: u64) -> Vec<Delta> {
        self.materialized.now = self.materialized.now.plus(millis);
        self.remove_expired();
        self.store.take_delta().into_iter().collect()
    }

    /// Collects garbage as if all replicas had confirmed this one's state.
    fn collect(&mut self, absent_since: Option<UnixMillis>) -> Vec<Delta> {
        let stable = Stable { seen: self.store.context().clone(), time: self.materialized.now, absent_since };
        let garbage = self.store.find_garbage(&stable, UnixMillis(0), &|_| true, usize::MAX);
        self.store.collect(&stable, &garbage, &mut self.materialized);
        self.store.take_delta().into_iter().collect()
    }

    fn empty(mut store: Store, now: UnixMillis) -> Self {
        let mut keyspace = Keyspace::new(HASH_KEY);
        keyspace.order_by_hash();
        store.rules.annotates = true;
        store.rules.defers_flushes = true;
        Self { store, materialized: Materialized { keyspace, now } }
    }

    fn begin_snapshot(&mut self) {
        self.store.begin_snapshot();
        self.materialized.keyspace.begin_snapshot();
        self.materialized.keyspace.set_revision(self.materialized.keyspace.revision().next());
    }

    fn backup(&mut self) -> Backup {
        let mut backup = Backup::default();
        self.begin_snapshot();
        while backup.take_chunk(self, 200) {}
        backup
    }

    /// Runs a command in the open batch.
    fn call_in(&mut self, database: DatabaseId, line: &str) -> String {
        let mut materialized = self.materialized.keyspace.database(database, self.materialized.now);
        run(&mut self.store.view(database, &mut materialized), line, 7)
    }

    fn call(&mut self, line: &str) -> String {
        self.call_in(DATABASE, line)
    }

    /// Runs commands as one batch and returns its delta.
    fn run_batch(&mut self, commands: &[&str]) -> Delta {
        self.step();
        for line in commands {
            let reply = self.call(line);
            assert!(!reply.starts_with('-'), "{line}: {reply}");
        }
        self.store.take_delta().unwrap_or_else(|| panic!("{commands:?} change something"))
    }

    /// Advances the clock by a millisecond.
    fn step(&mut self) {
        self.materialized.now = self.materialized.now.plus(1);
    }

    fn try_merge(&mut self, delta: &Delta) -> Result<MergeOutcome, MergeError> {
        self.store.merge(&delta.bytes, self.materialized.now, &mut self.materialized)
    }

    /// Merges deltas, and returns the local deltas that this causes.
    fn merge_all(&mut self, deltas: &[&Delta]) -> Vec<Delta> {
        let mut own = Vec::new();
        for delta in deltas {
            self.try_merge(delta).expect("it is a delta of this time");
            own.extend(self.store.take_delta());
        }
        own
    }

    /// FLUSHDB.
    fn clear(&mut self) {
        self.store
            .view(DATABASE, &mut self.materialized.keyspace.database(DATABASE, self.materialized.now))
            .clear();
    }

    /// The keys that have expired or have expired fields, sorted.
    fn expired(&self) -> Vec<(DatabaseId, Box<[u8]>)> {
        let Materialized { keyspace, now } = &self.materialized;
        let mut keys = keyspace.expired(*now, usize::MAX);
        keys.retain(|(database, key)| {
            self.store.rules.has_generations || keyspace.is_annotated(*database, key)
        });
        keys.extend(self.store.expired(*now, usize::MAX));
        keys.sort();
        keys.dedup();
        keys
    }

    fn remove_expired(&mut self) {
        for (database, key) in self.expired() {
            let mut materialized = self.materialized.keyspace.database(database, self.materialized.now);
            assert!(self.store.view(database, &mut materialized).remove_expired(&key));
        }
    }

    /// Removes expired data and returns the delta.
    fn expire(&mut self) -> Delta {
        self.remove_expired();
        self.store.take_delta().expect("something has expired")
    }

    fn digest(&self, range: &Range) -> Digest {
        self.store.digest(range, &self.materialized)
    }

    fn split(&self, range: &Range, parts: usize) -> Vec<Range> {
        self.store.split(range, parts, &self.materialized)
    }

    fn extract(&self, range: &Range, bytes_max: usize) -> (Range, Bytes) {
        self.store.extract(range, bytes_max, &self.materialized)
    }

    /// Merges a range of another replica.
    fn fetch(&mut self, range: &Range, from: &Replica) -> Vec<Delta> {
        let (_, bytes) = from.extract(range, usize::MAX);
        let merged = self.store.merge_range(range, &bytes, self.materialized.now, &mut self.materialized);
        merged.expect("it is a range of this time");
        self.store.take_delta().into_iter().collect()
    }

    /// All elements and the causal context, encoded.
    fn state(&self) -> Bytes {
        self.extract(&Range::ALL, usize::MAX).1
    }

    fn visible(&mut self) -> Visible {
        visible(&mut self.materialized.keyspace, self.materialized.now)
    }

    fn check(&mut self) {
        self.store.check(&self.materialized);
        self.materialized.keyspace.check();
    }
}

/// Delivers deltas to all replicas until no new ones appear, and asserts convergence.
fn converge(replicas: &mut [Replica], mut deltas: Vec<Delta>) {
    while !deltas.is_empty() {
        let received = deltas.iter().collect::<Vec<_>>();
        deltas = replicas.iter_mut().flat_map(|replica| replica.merge_all(&received)).collect();
    }
    assert_converged(replicas);
}

/// Asserts that the replicas have equal state and equal visible values.
fn assert_converged(replicas: &mut [Replica]) {
    let (first, others) = replicas.split_first_mut().expect("there are copies");
    first.check();
    let (state, visible) = (first.state(), first.visible());
    for other in others {
        other.check();
        assert_eq!(
            other.visible(),
            visible,
            "visible values of {} and {}",
            other.store.origin.node,
            first.store.origin.node
        );
        assert_eq!(
            other.state(),
            state,
            "state of {} and {}",
            other.store.origin.node,
            first.store.origin.node
        );
    }
}
