//! A digest of this node's replica of the available databases, for convergence checkers. No shared log says
//! when two replicas must be equal, so the digest covers everything that could differ.

use crate::replicator::Replicator;
use base::database::{Database, Direction, Kind, ScanPosition};
use base::{DatabaseId, OrdMap, Range, UnixMillis};
use bytes::Bytes;
use catalog::state::databases::is_available;
use crdt::CrdtStats;
use multiraft::MultiRaft;

/// The comparable state of one node's replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AvailableDigest {
    /// The causal context and CRDT state, encoded as for anti-entropy.
    pub state: Bytes,
    /// The materialized values that commands read, by database and key.
    pub values: OrdMap<(DatabaseId, Vec<u8>), MaterializedValue>,
    /// Size statistics of the CRDT state.
    pub stats: CrdtStats,
}

/// The materialized value of one key, normalized: replicas may differ in the order of unordered collections.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MaterializedValue {
    /// The type.
    pub kind: Kind,
    /// The key's expiry.
    pub expires_at: Option<UnixMillis>,
    /// The key's value, fields or members as text, sorted.
    pub elements: Vec<String>,
}

impl Replicator {
    /// The digest of the local replica, which reads all data. `None` if the replica isn't serving, or is
    /// committing a repair.
    pub fn available_digest(&mut self, raft: &mut MultiRaft) -> Option<AvailableDigest> {
        let replica = raft.replica(raft.view().local_group);
        let replica =
            replica.filter(|replica| replica.is_serving() && !replica.machine().is_committing_repair())?;
        let (store, metadata) = replica.machine().crdt_parts()?;
        store.check(metadata);
        let (_, state) = store.extract(&Range::ALL, usize::MAX, metadata);
        let stats = store.stats();
        let (mut values, local) = (OrdMap::new(), replica.group());
        for id in metadata.database_ids().into_iter().filter(|id| is_available(*id)) {
            raft.peeker().read_database(local, id, |database| add_values(&mut values, id, database));
        }
        Some(AvailableDigest { state, values, stats })
    }
}

fn add_values(
    all: &mut OrdMap<(DatabaseId, Vec<u8>), MaterializedValue>,
    id: DatabaseId,
    database: &dyn Database,
) {
    let mut keys = Vec::new();
    let mut next = Some(ScanPosition::default());
    while let Some(from) = next {
        next = database.scan(from, 1_000, &mut |key, kind| keys.push((key.to_vec(), kind)));
    }
    for (key, kind) in keys {
        let expires_at = database.expires_at(&key).flatten();
        let elements = elements_of(database, &key);
        all.insert((id, key), MaterializedValue { kind, expires_at, elements });
    }
}

fn elements_of(database: &dyn Database, key: &[u8]) -> Vec<String> {
    let now = database.now();
    let text = |bytes: &[u8]| bytes.escape_ascii().to_string();
    let mut elements = Vec::new();
    if let Ok(Some(value)) = database.string(key) {
        elements.push(text(&value.bytes()));
    } else if let Ok(Some(hash)) = database.hash(key) {
        hash.walk(now, &mut |field, value| {
            let due = hash.expires_at(field, now).flatten();
            elements.push(format!("{}={} until {due:?}", text(field), text(value)));
            true
        });
    } else if let Ok(Some(set)) = database.set(key) {
        set.walk(&mut |member| {
            elements.push(text(member));
            true
        });
    } else if let Ok(Some(set)) = database.sorted_set(key) {
        set.walk(0, Direction::Forward, &mut |member, score| {
            elements.push(format!("{}={score:?}", text(member)));
            true
        });
    }
    elements.sort_unstable();
    elements
}
