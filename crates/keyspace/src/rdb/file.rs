//! RDB files, for import and export. There is no I/O here: a `Reader` is fed chunks of any size and returns
//! items, and a `Writer` takes items and returns bytes.
//!
//! A file begins with `REDIS` and a four-digit version, or `VALKEY` and a three-digit version. Each item
//! begins with an opcode, or with a value type that is followed by a key and a value. A key's metadata
//! (expiry time, idle time, access frequency) precedes the key. An end byte and a checksum close the file.
//!
//! The reader and the writer can handle a large value in pieces: see `Reader::next_piece` and
//! `Writer::begin_key`.
//!
//! Unsupported data is never dropped silently: it is reported as `Item::Skipped`.

mod read;
#[cfg(test)]
mod tests;
mod write;

pub use read::{Checkpoint, Reader};
pub use write::{NeedsFieldExpiry, Writer};

use super::Value;
use base::UnixMillis;

/// One item of a file.
#[derive(Clone, Debug, PartialEq)]
pub enum Item {
    /// An auxiliary field, such as the writer's version.
    Aux {
        /// The field's name.
        name: Vec<u8>,
        /// The field's value.
        value: Vec<u8>,
    },
    /// The source of a library of functions.
    Function(Vec<u8>),
    /// A key with its value.
    Key(Key),
    /// Unsupported data.
    Skipped(Skipped),
}

/// A key with its value and metadata.
#[derive(Clone, Debug, PartialEq)]
pub struct Key<V = Value> {
    /// The number of the key's database.
    pub database: u64,
    /// The key.
    pub key: Vec<u8>,
    /// The key's value.
    pub value: V,
    /// The key's expiry time, if it has a TTL.
    pub expires_at: Option<UnixMillis>,
    /// Seconds since the key was last used.
    pub idle_s: Option<u64>,
    /// Redis's logarithmic LFU counter.
    pub frequency: Option<u8>,
}

impl<V> Key<V> {
    /// Replaces the key's value with the result of `change`, and keeps its metadata.
    pub fn map<W>(self, change: impl FnOnce(V) -> W) -> Key<W> {
        let Self { database, key, value, expires_at, idle_s, frequency } = self;
        Key { database, key, value: change(value), expires_at, idle_s, frequency }
    }
}

/// An item that was skipped.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Skipped {
    /// Module data that belongs to no key.
    ModuleData {
        /// The module's type name.
        module: String,
    },
    /// Metadata that modules have attached to keys. This is reported once per file, and the keys themselves
    /// are read.
    KeyMetadata,
    /// A key with a value of a module.
    ModuleValue {
        /// The number of the key's database.
        database: u64,
        /// The key.
        key: Vec<u8>,
        /// The module's type name.
        module: String,
    },
    /// A key with an array of Redis 8.8.
    Array {
        /// The number of the key's database.
        database: u64,
        /// The key.
        key: Vec<u8>,
    },
    /// A key with a path hash of Valkey 9.2.
    PathHash {
        /// The number of the key's database.
        database: u64,
        /// The key.
        key: Vec<u8>,
    },
    /// A key with an empty collection, which Redis doesn't load either.
    Empty {
        /// The number of the key's database.
        database: u64,
        /// The key.
        key: Vec<u8>,
    },
}

impl Skipped {
    /// The database and the key, if the skipped item is a key.
    pub fn key(&self) -> Option<(u64, &[u8])> {
        match self {
            Self::ModuleData { .. } | Self::KeyMetadata => None,
            Self::ModuleValue { database, key, .. }
            | Self::Array { database, key }
            | Self::PathHash { database, key }
            | Self::Empty { database, key } => Some((*database, key)),
        }
    }
}

/// The name of the auxiliary fields in which an export lists the databases that it has left out.
pub const OMITTED_FIELD: &[u8] = b"sihai-omitted";

/// The auxiliary field that counts the streams whose idempotent producers the file lacks.
pub const WITHOUT_PRODUCERS_FIELD: &[u8] = b"sihai-streams-without-producers";

const MAGIC: &[u8; 5] = b"REDIS";
const MAGIC_VALKEY: &[u8; 6] = b"VALKEY";
const MAGIC_VALKEY_COMPRESSED: &[u8; 3] = b"VCS";

/// The opcodes of items. An item's first byte is an opcode or a value type, and the value types are far
/// lower.
pub(super) mod opcodes {
    /// Redis Enterprise's access time of the next key in memory.
    pub const ENTERPRISE_ACCESS: u8 = 107;
    /// Redis Enterprise's slot of the following keys.
    pub const ENTERPRISE_SLOT: u8 = 121;
    /// The definition of a hash template; only in files of Redis.
    pub const TEMPLATE: u8 = 242;
    /// A command that arrived during a forkless sync; only in files of Valkey.
    pub const VALKEY_COMMAND: u8 = 242;
    /// Modules' metadata for the next key; only in files and dumps of Redis.
    pub const KEY_METADATA: u8 = 243;
    /// A slot migration in progress; only in files of Valkey.
    pub const VALKEY_SLOT_IMPORT: u8 = 243;
    /// How many keys a slot has, in clusters.
    pub const SLOT: u8 = 244;
    pub const FUNCTION: u8 = 245;
    pub const MODULE_DATA: u8 = 247;
    pub const IDLE: u8 = 248;
    pub const FREQUENCY: u8 = 249;
    pub const AUX: u8 = 250;
    /// How many keys a database has, and how many of them expire.
    pub const SIZES: u8 = 251;
    pub const EXPIRES_AT_MS: u8 = 252;
    pub const EXPIRES_AT_S: u8 = 253;
    pub const DATABASE: u8 = 254;
    pub const END: u8 = 255;
}
