//! Digests by which replicas are compared. A digest covers keys, values, deadlines and revisions, so equal
//! states have equal digests whatever their history, including snapshots.
//!
//! Invariant: no release changes how digests are computed, because replicas of different releases are
//! compared.

use crate::keyspace::Keyspace;
use crate::position::Position;
use crate::record::Record;
use crate::table::Table;
use crate::types::digest_bytes;
use base::DatabaseId;
use base::database::{Kind, ScanPosition};
use bytes::Bytes;
use siphasher::sip::SipHasher13;
use std::hash::Hasher;

/// A page ends after this many keys, or this many bytes of keys and values. A collection's element counts as
/// `ELEMENT_BYTES`.
const PAGE_KEYS: usize = 2048;
const PAGE_BYTES: usize = 2 << 20;
const ELEMENT_BYTES: usize = 64;
/// The number of bytes of a key's name that a `KeyDigest` includes.
const NAME_BYTES: usize = 64;

/// A place in the order of all keys of a shard.
pub type KeyCursor = (DatabaseId, ScanPosition);

/// The digest of one key.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct KeyDigest {
    /// The key's place in the order of all keys.
    pub at: KeyCursor,
    /// The first bytes of the key's name.
    pub name: Bytes,
    /// The digest of the key's whole name, value, deadline and revision.
    pub digest: u64,
}

/// The digests of consecutive keys.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DigestPage {
    /// The digests, in key order.
    pub keys: Vec<KeyDigest>,
    /// Where the next page begins, unless this is the last.
    pub next: Option<KeyCursor>,
}

impl Keyspace {
    /// A hash of the whole state. Reads all data, and panics if a cold value is unreadable.
    pub fn digest(&self) -> u64 {
        self.try_digest().expect("all cold values can be read")
    }

    /// Like `digest`, but returns an error if a cold value is unreadable. Loads all values into memory at
    /// once, so only tests use it.
    pub fn try_digest(&self) -> Result<u64, String> {
        if self.may_have_cold_values() {
            let keys =
                self.stores.iter().flat_map(|it| it.table.iter().map(|entry| (it.id, entry.record.key())));
            let mut fork = self.fork(keys, self.revision());
            let mut load = self.new_load(self.cold_values_of(&fork));
            load.run_or_fail()?;
            fork.install(&load);
            return fork.try_digest();
        }
        let mut hasher = SipHasher13::new_with_keys(0, 0);
        for store in self.stores.iter().filter(|store| store.table.len() > 0) {
            hasher.write(&store.id.0.to_le_bytes());
            hasher.write(&store.table.len().to_le_bytes());
            store.table.iter().for_each(|entry| digest_record(&mut hasher, &store.table, &entry.record));
        }
        Ok(hasher.finish())
    }

    /// A fork with some keys from `from` on, expired or not, and the place at which the next page begins.
    pub fn fork_page(&self, from: KeyCursor) -> (Self, Option<KeyCursor>) {
        let (mut keys, mut bytes, mut last_at) = (Vec::new(), 0, None);
        for store in self.stores.iter().filter(|store| store.id >= from.0) {
            let mut next = Some(if store.id == from.0 { Position::of_scan(from.1) } else { Position::FIRST });
            while let Some(entries @ [.., last]) = next.map(|position| store.table.slice_from(position)) {
                for entry in entries {
                    let (at, record) = (Some((store.id, entry.position.to_scan())), &entry.record);
                    // Keys that share a position stay together, because a cursor can't point between them.
                    if std::mem::replace(&mut last_at, at) != at
                        && (keys.len() >= PAGE_KEYS || bytes >= PAGE_BYTES)
                    {
                        return (self.fork(keys, self.revision()), at);
                    }
                    let element_bytes = if record.kind() == Kind::String { 1 } else { ELEMENT_BYTES };
                    bytes += record.key().len() + store.table.count(record) * element_bytes;
                    keys.push((store.id, record.key()));
                }
                next = last.position.next();
            }
        }
        (self.fork(keys, self.revision()), None)
    }

    /// The digest of each key, in order. Reads all data.
    pub fn key_digests(&self) -> Vec<KeyDigest> {
        let entries =
            self.stores.iter().flat_map(|store| store.table.iter().map(move |entry| (store, entry)));
        let digests = entries.map(|(store, entry)| {
            let (key, mut hasher) = (entry.record.key(), SipHasher13::new_with_keys(0, 0));
            digest_record(&mut hasher, &store.table, &entry.record);
            let name = Bytes::copy_from_slice(&key[..key.len().min(NAME_BYTES)]);
            KeyDigest { at: (store.id, entry.position.to_scan()), name, digest: hasher.finish() }
        });
        digests.collect()
    }
}

fn digest_record(hasher: &mut SipHasher13, table: &Table, record: &Record) {
    let deadline = record.expires_at().map_or([0; 9], |at| {
        let mut marked = [1; 9];
        marked[1..].copy_from_slice(&at.0.to_le_bytes());
        marked
    });
    hasher.write(record.kind().name().as_bytes());
    hasher.write(&deadline);
    hasher.write(&record.revision().0.to_le_bytes());
    digest_bytes(hasher, record.key());
    match table.collection(record) {
        Some(collection) => {
            hasher.write(&(collection.contents().count() as u64).to_le_bytes());
            collection.contents().digest(hasher);
        }
        None => digest_bytes(hasher, record.value()),
    }
    hasher.write(record.annotation());
}
