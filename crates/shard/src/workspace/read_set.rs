//! The read set of an optimistic transaction: keys fetched from the leaders of their shards.
//!
//! A request names keys, each with a `FetchLevel`. Each shard replies from one point in time. A leader on the
//! same node shares the values without copying; a remote one serializes them.

use crate::op::{BadBatch, FetchKey, FetchLevel, slice};
use base::compact::{byte, put_slice, put_varint, varint};
use base::database::Database;
use base::database::Kind;
use base::{DatabaseId, Revision, UnixMillis};
use bytes::Bytes;
use keyspace::SharedEntry;
use keyspace::{SharedValue, View, cold};

/// The most bytes that may be copied for one cross-shard command or script (`scratch-bytes-max`). Only short
/// values and values from other nodes count, because other values are shared without a copy.
pub const WORKSPACE_BYTES_MAX: u64 = 1 << 30;

/// The error for exceeding `WORKSPACE_BYTES_MAX`.
pub fn too_large() -> Bytes {
    Bytes::from(format!(
        "-ERR not executed: more than {WORKSPACE_BYTES_MAX} bytes of the values that it reads would have to be copied \
         (scratch-bytes-max). A plain command has no such limit where its keys share a {{tag}}\r\n"
    ))
}

/// The error for copies that don't fit under the node's memory cap.
pub fn too_large_for_cap(bytes: u64, room: u64) -> Bytes {
    Bytes::from(format!(
        "-ERR not executed: it would have to copy at least {bytes} bytes of keys and values, and the node's memory cap \
         leaves room for {room} (scratch-bytes-max). Use fewer keys at once\r\n"
    ))
}

/// One key as fetched from its shard.
#[derive(Clone, Debug)]
pub struct FetchedKey {
    /// The key's database.
    pub database: DatabaseId,
    /// The key.
    pub key: Bytes,
    /// The revision of the key's last change. A missing key has 0, or the version of a watch on the key. The
    /// version is `Revision::CHANGING` if the entry that is being applied has changed the key.
    pub version: Revision,
    /// The key's metadata and value, if the key exists and more than its version was requested.
    pub content: Option<Content>,
}

impl FetchedKey {
    /// The bytes that were copied to fetch the key.
    pub fn copied_bytes(&self) -> u64 {
        let value = self.content.as_ref().and_then(|content| content.value.as_ref());
        self.key.len() as u64 + value.map_or(0, Value::copied_bytes)
    }

    /// The size of the key's value, if its type and size mean that a value cache may have loaded it from
    /// disk.
    pub fn loaded_bytes(&self) -> Option<u64> {
        let content = self.content.as_ref()?;
        let bytes = match content.value.as_ref()? {
            Value::Shared(shared) => shared.memory_bytes(),
            Value::Serialized(bytes) => bytes.len() as u64,
        };
        let bytes_max = match content.kind {
            Kind::String => cold::STRING_BYTES_MAX,
            Kind::Hash | Kind::Json => cold::COLLECTION_BYTES_MAX,
            _ => return None,
        };
        (cold::VALUE_BYTES_MIN.into()..=bytes_max).contains(&bytes).then_some(bytes)
    }
}

/// The number and size of the values that count against `loaded-bytes-max`.
#[derive(Clone, Copy, Debug, Default)]
pub struct LoadedValues {
    /// The number of values.
    pub keys: usize,
    /// The total size of the values.
    pub bytes: u64,
}

impl Extend<u64> for LoadedValues {
    fn extend<T: IntoIterator<Item = u64>>(&mut self, sizes: T) {
        sizes.into_iter().for_each(|bytes| *self += Self { keys: 1, bytes });
    }
}

impl std::ops::AddAssign for LoadedValues {
    fn add_assign(&mut self, other: Self) {
        (self.keys, self.bytes) = (self.keys + other.keys, self.bytes + other.bytes);
    }
}

/// A key's metadata and value.
#[derive(Clone, Debug)]
pub struct Content {
    /// The type.
    pub kind: Kind,
    /// When the key expires.
    pub expires_at: Option<UnixMillis>,
    /// The earliest time at which the key or any of its fields expires.
    pub first_expiry: Option<UnixMillis>,
    /// The value; `None` if only metadata was requested.
    pub value: Option<Value>,
    /// The size of the value, if it was too large for `FetchLevel::SmallValue`.
    pub withheld_bytes: Option<u64>,
}

impl Content {
    /// The earliest expiry time of the hash's fields, unless the whole key expires first.
    pub(super) fn field_expiry(&self) -> Option<UnixMillis> {
        self.first_expiry.filter(|at| Some(*at) != self.expires_at)
    }
}

/// A fetched value.
#[derive(Clone, Debug)]
pub enum Value {
    /// A value that a shard on this node shares with the workspace.
    Shared(SharedValue),
    /// A value from another node, in the format of `rdb::write_typed`.
    Serialized(Bytes),
}

impl Value {
    /// The bytes that were copied to fetch the value.
    pub fn copied_bytes(&self) -> u64 {
        match self {
            Value::Shared(shared) => shared.copied_bytes(),
            Value::Serialized(bytes) => bytes.len() as u64,
        }
    }
}

/// One shard's reply to a fetch.
#[derive(Clone, Debug)]
pub struct ReadSet {
    /// The shard's time.
    pub time: UnixMillis,
    /// The keys, in the order of the request.
    pub keys: Vec<FetchedKey>,
}

/// Fetches one key. `is_local` is for a reader on this node, which can cheaply fetch the key again. Such a
/// reader gets every collection, since sharing is free. A string may cost a copy, so a string above the
/// level's size comes without its value, but isn't marked as withheld.
pub(crate) fn fetch_key(db: &mut View<'_>, wanted: &FetchKey<'_>, is_local: bool) -> FetchedKey {
    let FetchKey { database, key: name, level } = *wanted;
    let key = Bytes::copy_from_slice(name);
    if level == FetchLevel::Version {
        return FetchedKey { database, key, version: db.revision(name), content: None };
    }
    let entry = db.share(name, |kind, bytes| {
        level.includes(bytes) || is_local && level > FetchLevel::Metadata && kind != Kind::String
    });
    if entry.is_some() && level != FetchLevel::Metadata {
        db.touch(name);
    }
    let version = entry.as_ref().map_or(Revision::NONE, |entry| entry.revision);
    let content =
        entry.map(|SharedEntry { kind, expires_at, next_deadline, unpacked_bytes, value, .. }| {
            let is_withheld = value.is_none() && level > FetchLevel::Metadata && !is_local;
            Content {
                kind,
                expires_at,
                first_expiry: next_deadline,
                value: value.map(Value::Shared),
                withheld_bytes: is_withheld.then_some(unpacked_bytes),
            }
        });
    FetchedKey { database, key, version, content }
}

impl ReadSet {
    /// Encodes the read set for another node. `None` if the values exceed `WORKSPACE_BYTES_MAX`.
    pub fn encode(&self) -> Option<Vec<u8>> {
        // A buffer that grows would take twice the memory.
        let expected = self.keys.iter().map(|it| it.copied_bytes() + KEY_HEADER_BYTES).sum::<u64>();
        let mut to = Vec::with_capacity(expected.min(WORKSPACE_BYTES_MAX) as usize + 8);
        to.extend(self.time.0.to_le_bytes());
        let mut bytes = 0;
        for fetched in &self.keys {
            put_varint(&mut to, fetched.version.0);
            let Some(content) = &fetched.content else {
                to.push(ABSENT);
                continue;
            };
            to.push(content.kind as u8 + 1);
            let maybe = |at: Option<UnixMillis>| at.map_or(0, |at| at.0.saturating_add(1));
            put_varint(&mut to, maybe(content.expires_at));
            put_varint(&mut to, maybe(content.first_expiry));
            match &content.value {
                Some(Value::Shared(shared)) => {
                    bytes += shared.unpacked_bytes();
                    if bytes > WORKSPACE_BYTES_MAX {
                        return None;
                    }
                    put_slice(&mut to, &shared.to_rdb());
                }
                Some(Value::Serialized(bytes)) => put_slice(&mut to, bytes),
                // No serialized value is empty, so an empty slice marks a withheld value.
                None => content.withheld_bytes.into_iter().for_each(|bytes| {
                    put_slice(&mut to, b"");
                    put_varint(&mut to, bytes);
                }),
            }
        }
        Some(to)
    }
}

const ABSENT: u8 = 0;

/// The approximate size of the metadata that precedes each value in an encoded read set.
const KEY_HEADER_BYTES: u64 = 32;

/// Decodes a shard's reply to the fetch of `requested`.
pub fn decode<'q>(
    encoded: &Bytes,
    requested: impl IntoIterator<Item = &'q (DatabaseId, Bytes, FetchLevel)>,
) -> Result<ReadSet, BadBatch> {
    let mut rest = &encoded[..];
    let (time, after) = rest.split_first_chunk::<8>().ok_or(BadBatch("a shard's time"))?;
    rest = after;
    let mut keys = Vec::new();
    for (database, key, level) in requested {
        let version = Revision(varint(&mut rest)?);
        let content = match byte(&mut rest)? {
            ABSENT => None,
            kind => {
                let kind = kind_of(kind - 1).ok_or(BadBatch("a type of value"))?;
                let maybe = |number: u64| number.checked_sub(1).map(UnixMillis);
                let (expires_at, first_expiry) = (maybe(varint(&mut rest)?), maybe(varint(&mut rest)?));
                let mut content =
                    Content { kind, expires_at, first_expiry, value: None, withheld_bytes: None };
                if *level > FetchLevel::Metadata {
                    match slice(&mut rest)? {
                        [] => content.withheld_bytes = Some(varint(&mut rest)?),
                        value => content.value = Some(Value::Serialized(encoded.slice_ref(value))),
                    }
                }
                Some(content)
            }
        };
        keys.push(FetchedKey { database: *database, key: key.clone(), version, content });
    }
    if rest.is_empty() {
        Ok(ReadSet { time: UnixMillis(u64::from_le_bytes(*time)), keys })
    } else {
        Err(BadBatch("the end"))
    }
}

fn kind_of(code: u8) -> Option<Kind> {
    Kind::ALL.into_iter().find(|kind| *kind as u8 == code)
}
