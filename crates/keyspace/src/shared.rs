//! Point-in-time values detached from their keys, so that a command can run on them elsewhere, possibly on
//! another thread, while the shard continues. Large collections and strings are shared copy-on-write,
//! whatever their size.

use crate::keyspace::Keyspace;
use crate::lazy_free::LazyFree;
use crate::packed;
use crate::rdb;
use crate::types::Collection;
use crate::types::form::Form;
use base::database::{Document, Hash, Kind};
use base::{DatabaseId, Revision, UnixMillis};
use bytes::Bytes;

/// A key's value at one point in time. Cloning takes constant time.
#[derive(Clone, Debug)]
pub struct SharedValue(pub(crate) Repr);

#[derive(Clone, Debug)]
pub(crate) enum Repr {
    String(Bytes),
    Collection(Collection),
}

/// A key's metadata and value, from one lookup.
#[derive(Debug)]
pub struct SharedEntry {
    /// The value's type.
    pub kind: Kind,
    /// The shard revision of the key's last change.
    pub revision: Revision,
    /// When the key expires.
    pub expires_at: Option<UnixMillis>,
    /// The next time at which the key, or a field of its hash, expires.
    pub next_deadline: Option<UnixMillis>,
    /// About the memory of a copy of the key and its value. See `KeyInfo::unpacked_bytes`.
    pub unpacked_bytes: u64,
    /// The value without its expired fields, if the caller asked for the value.
    pub value: Option<SharedValue>,
}

impl Keyspace {
    /// A stored hash or JSON document with its expiry time, expired or not. This doesn't count as an access.
    /// A cold value gives `None`: see [`Keyspace::awaits_indexed_values`].
    pub fn share_stored(
        &self,
        database: DatabaseId,
        key: &[u8],
    ) -> Option<(SharedValue, Option<UnixMillis>)> {
        let table = &self.stores[self.store(database)?].table;
        let record = &table.get(self.placement.of(key), key)?.record;
        let collection =
            table.collection(record).filter(|_| matches!(record.kind(), Kind::Hash | Kind::Json))?;
        Some((SharedValue(Repr::Collection(collection.clone())), record.expires_at()))
    }

    /// The size of a key's value, whether the value is resident or cold.
    pub fn value_bytes(&self, database: DatabaseId, key: &[u8]) -> Option<u64> {
        Some(self.stores[self.store(database)?].table.value_bytes(self.record(database, key)?))
    }

    /// The [`SharedValue::copied_bytes`] of a key's value, if the value is resident.
    pub fn copied_bytes(&self, database: DatabaseId, key: &[u8]) -> Option<u64> {
        let table = &self.stores[self.store(database)?].table;
        let record = self.record(database, key).filter(|record| !record.is_cold())?;
        Some(table.collection(record).map_or_else(|| table.value_bytes(record), cloned_bytes))
    }

    /// The earliest deadline of a hash's stored fields, expired or not.
    pub fn first_field_expiry(&self, database: DatabaseId, key: &[u8]) -> Option<UnixMillis> {
        let store = &self.stores[self.store(database)?];
        store.field_deadlines.first()?;
        store.table.get(self.placement.of(key), key)?.record.field_expiry().first
    }
}

fn cloned_bytes(collection: &Collection) -> u64 {
    match collection {
        Collection::Hash(Form::Packed(_)) => collection.cost(),
        _ => collection.cost().min(packed::BYTES_MAX as u64),
    }
}

impl SharedValue {
    /// The value, if it is a hash.
    pub fn as_hash(&self) -> Option<&dyn Hash> {
        if let Repr::Collection(Collection::Hash(hash)) = &self.0 { Some(hash) } else { None }
    }

    /// The value, if it is a JSON document.
    pub fn as_document(&self) -> Option<&dyn Document> {
        if let Repr::Collection(Collection::Json(document)) = &self.0 { Some(&**document) } else { None }
    }

    /// Whether the value is a packed hash. Cloning a packed hash copies its bytes.
    pub fn is_packed(&self) -> bool {
        matches!(self.0, Repr::Collection(Collection::Hash(Form::Packed(_))))
    }

    /// The earliest deadline of a hash's fields.
    pub fn first_field_expiry(&self) -> Option<UnixMillis> {
        if let Repr::Collection(collection) = &self.0 { collection.field_expiry().first } else { None }
    }

    /// The value without the hash fields that have expired at `now`; `None` if no field is left.
    pub fn at(&self, now: UnixMillis) -> Option<Self> {
        let Repr::Collection(collection) = &self.0 else { return Some(self.clone()) };
        (!collection.is_empty_at(now)).then(|| Self(Repr::Collection(collection.clone_at(now))))
    }

    /// The value as `rdb::write_typed` encodes it.
    pub fn to_rdb(&self) -> Vec<u8> {
        let mut typed = Vec::new();
        self.write_rdb(&mut typed);
        typed
    }

    /// The size by which the memory of serializing the value is estimated. See `KeyInfo::unpacked_bytes`.
    pub fn unpacked_bytes(&self) -> u64 {
        match &self.0 {
            Repr::String(_) => self.memory_bytes(),
            Repr::Collection(collection) => collection.unpacked_bytes(),
        }
    }

    pub(crate) fn write_rdb(&self, to: &mut Vec<u8>) {
        match &self.0 {
            Repr::String(value) => rdb::write_string_value(to, value),
            Repr::Collection(collection) => collection.write_typed(to),
        }
    }

    /// Whether the value is a collection or a long string. Such a value should be returned to its shard with
    /// `Keyspace::release_shared`.
    pub fn is_collection(&self) -> bool {
        matches!(self.0, Repr::Collection(_))
    }

    /// The value's approximate memory, including the memory that it shares.
    pub fn memory_bytes(&self) -> u64 {
        match &self.0 {
            Repr::String(value) => value.len() as u64,
            Repr::Collection(collection) => collection.cost(),
        }
    }

    /// An upper bound on the bytes that sharing the value has copied. Only short strings and packed
    /// collections are copied.
    pub fn copied_bytes(&self) -> u64 {
        match &self.0 {
            Repr::String(value) => value.len() as u64,
            Repr::Collection(collection) => cloned_bytes(collection),
        }
    }

    /// Drops the value. Data that is no longer shared is freed lazily.
    pub(crate) fn release(self, lazy_free: &mut LazyFree) {
        if let Repr::Collection(collection) = self.0 {
            collection.release(lazy_free);
        }
    }
}
