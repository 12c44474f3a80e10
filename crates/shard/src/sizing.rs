//! Predicts the memory that keys will take in a cluster, including their entries in search indexes.
//! `sihai restore` and `sihai import --dry-run` use the prediction to learn whether their keys fit, before
//! they write any key.
//!
//! Each key is put into a scratch keyspace, so the figure comes from the accounting that enforces the limits.

use crate::state_machine::crdt::CrdtState;
use base::UnixMillis;
use catalog::Catalog;
use crdt::Rule;
use keyspace::{AssembledKey, Keyspace};
use search::{Definition, Indexes, Schema};
use std::sync::Arc;

/// The scratch keyspace is emptied at this size. Its indexes then learn their words again, so the prediction
/// for a large text index is somewhat too high.
const SCRATCH_BYTES_MAX: u64 = 32 << 20;

/// The memory that an available database takes besides its keys.
pub const AVAILABLE_DATABASE_BYTES: u64 = crdt::DIGESTS_BYTES;

/// Predicts the memory of keys, one key at a time.
#[derive(Debug)]
pub struct Sizer {
    definitions: Arc<[Definition]>,
    keyspace: Keyspace,
    indexes: Indexes,
}

/// A sizer for databases without search indexes.
impl Default for Sizer {
    fn default() -> Self {
        Self::empty(Arc::default())
    }
}

impl Sizer {
    /// A sizer for keys whose databases have the indexes of `catalog`.
    pub fn new(catalog: &Catalog) -> Self {
        let definitions = catalog.indexes().all().filter_map(|(database, _, record)| {
            let arguments = Vec::from_iter(record.arguments.iter().map(|argument| &argument[..]));
            Some(Definition { id: record.id, database, schema: Arc::new(Schema::parse(&arguments).ok()?) })
        });
        Self::empty(definitions.collect())
    }

    /// The bytes that a key adds to a consistent or a local database.
    pub fn bytes_of(&mut self, AssembledKey { database, key, value, expires_at }: AssembledKey) -> u64 {
        if self.used_bytes() > SCRATCH_BYTES_MAX {
            self.forget_keys();
        }
        let before = self.used_bytes();
        // An invalid value takes no memory, since the cluster refuses it too.
        _ = self.keyspace.database(database, UnixMillis(0)).put_value(&key, value, expires_at);
        self.indexes.work(&mut self.keyspace, usize::MAX);
        self.used_bytes().saturating_sub(before)
    }

    /// Empties the scratch keyspace. The next piece of a large value is then measured by itself, and doesn't
    /// replace the piece before it.
    pub fn forget_keys(&mut self) {
        *self = Self::empty(Arc::clone(&self.definitions));
    }

    fn empty(definitions: Arc<[Definition]>) -> Self {
        let (mut keyspace, mut indexes) = (Keyspace::new([0, 0]), Indexes::default());
        indexes.define(&definitions, &mut keyspace, usize::MAX);
        Self { definitions, keyspace, indexes }
    }

    fn used_bytes(&self) -> u64 {
        self.keyspace.memory_bytes() + self.indexes.memory_bytes(None)
    }
}

/// The bytes that a key adds to an available database: its value, and its CRDT state.
pub fn available_bytes_of(AssembledKey { database, key, value, expires_at }: AssembledKey) -> u64 {
    let (mut keyspace, mut store) = (Keyspace::without_slots([0, 0]), CrdtState::new([0, 0]).store);
    // A standalone store keeps no delta for peers.
    [Rule::Annotations, Rule::FieldTtls, Rule::Standalone(true)].into_iter().for_each(|it| store.enable(it));
    let mut view = keyspace.database(database, UnixMillis(0));
    _ = view.put_value(&key, value, expires_at);
    store.view(database, &mut view).adopt(&key);
    keyspace.memory_bytes() + store.memory_bytes_of(database).saturating_sub(AVAILABLE_DATABASE_BYTES)
}
