//! The interface through which commands read and modify one database. Commands are written once, against
//! `Database`. It is implemented by the keyspace (consistent and local databases) and by CRDTs (available
//! databases).
//!
//! Every write goes through one of the mutators below. They alone maintain the bookkeeping: memory
//! accounting, the expiry index, the state of a running snapshot, undo records and deltas.
//!
//! All reads see the database as of `Database::now`: anything expired by then is absent.

/// Inline metadata on strings, invisible to commands.
pub mod annotations;
/// JSON documents.
pub mod documents;
/// Keyspace event classes.
pub mod events;
/// Bloom filters.
pub mod filters;
/// Hashes.
pub mod hashes;
/// Lists.
pub mod lists;
/// Sets.
pub mod sets;
/// Sorted sets.
pub mod sorted_sets;
/// Streams and consumer groups.
pub mod streams;
/// Strings.
pub mod strings;

pub use documents::{Document, Documents};
pub use events::{EventClass, EventClasses};
pub use filters::{Filter, Filters};
pub use hashes::{Hash, Hashes};
pub use lists::{List, Lists};
pub use sets::{Set, Sets};
pub use sorted_sets::{SortedSet, SortedSets};
pub use streams::{Stream, StreamId, Streams};
pub use strings::StringRef;

use crate::ids::{DatabaseId, Slot};
use crate::meter::{Meter, Overdraft};
use crate::revision::Revision;
use crate::time::UnixMillis;
use alloc::vec::Vec;
use bytes::Bytes;

/// The types of value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Kind {
    /// Bytes.
    String,
    /// An ordered sequence.
    List,
    /// Distinct members.
    Set,
    /// Fields with values.
    Hash,
    /// Members ordered by score.
    SortedSet,
    /// An append-only log with consumer groups.
    Stream,
    /// A JSON document.
    Json,
    /// A Bloom filter.
    Bloom,
}

impl Kind {
    /// All types.
    pub const ALL: [Self; 8] = [
        Kind::String,
        Kind::List,
        Kind::Set,
        Kind::Hash,
        Kind::SortedSet,
        Kind::Stream,
        Kind::Json,
        Kind::Bloom,
    ];

    /// The type with this name, in any case.
    pub fn named(name: &[u8]) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| name.eq_ignore_ascii_case(kind.name().as_bytes()))
    }

    /// The reply of TYPE.
    pub const fn name(self) -> &'static str {
        match self {
            Kind::String => "string",
            Kind::List => "list",
            Kind::Set => "set",
            Kind::Hash => "hash",
            Kind::SortedSet => "zset",
            Kind::Stream => "stream",
            Kind::Json => "ReJSON-RL",
            Kind::Bloom => "MBbloom--",
        }
    }

    /// The module that a Redis server needs for values of this type.
    pub const fn extension(self) -> Option<Extension> {
        match self {
            Kind::Json => Some(Extension::Json),
            Kind::Bloom => Some(Extension::Bloom),
            Kind::String | Kind::List | Kind::Set | Kind::Hash | Kind::SortedSet | Kind::Stream => None,
        }
    }

    /// Whether concurrent changes of a value of this type can be merged, so that available databases may hold
    /// it.
    pub const fn is_mergeable(self) -> bool {
        matches!(self, Kind::String | Kind::Set | Kind::Hash | Kind::SortedSet)
    }
}

/// A kind of data that Redis 7.0 without modules can't hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Extension {
    /// Expiry times of hash fields.
    FieldExpiry,
    /// JSON documents.
    Json,
    /// Bloom filters.
    Bloom,
}

/// The key holds a different type than the command expects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WrongType;

/// Iteration direction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// Towards the end.
    Forward,
    /// Towards the beginning.
    Backward,
}

/// The effect on a key's TTL when its value is replaced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Expiry {
    /// Keep the current TTL.
    Keep,
    /// Remove the TTL.
    Clear,
    /// Expire at this time.
    At(UnixMillis),
}

/// The scan cursors that clients see are multiples of this step, below 2^53. So they have at most 14
/// significant digits, which is all that Lua's `tostring` and `cjson` keep of a number.
pub const CURSOR_STEP: u64 = 100;

/// A scan cursor. Entries are ordered by slot and then by keyed hash, identically on every replica.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ScanPosition {
    /// The slot in which the scan resumes.
    pub slot: Slot,
    /// The first hash not yet visited.
    pub hash: u64,
}

/// Metadata of a key, for OBJECT and MEMORY.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyInfo {
    /// The type.
    pub kind: Kind,
    /// Memory used by the key and its value in bytes, including all overhead.
    pub memory_bytes: u64,
    /// The size by which the work and the memory of reading or copying the whole value are estimated. It
    /// exceeds `memory_bytes` if the value has many short elements, which are stored packed.
    pub unpacked_bytes: u64,
    /// Access statistics. `None` where they can't be reported because replicas would disagree.
    pub usage: Option<KeyUsage>,
    /// The shard revision of the last write. 0 for a copy of a value that no shard has written yet.
    pub revision: Revision,
}

/// Access statistics of a key, local to one replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyUsage {
    /// Milliseconds since the key was last read or written on this replica.
    pub idle_ms: u64,
    /// The logarithmic access counter of OBJECT FREQ. `None` if accesses aren't counted.
    pub frequency: Option<u8>,
}

/// One database of one shard at one point in time. This trait has the type-independent operations and
/// strings; its supertraits cover the other types.
///
/// Commands look a value up by key, read it through a view of its type, and modify it with a mutator that
/// takes the key again. Removing the last element of a list, set, hash or sorted set deletes the key.
pub trait Database: Lists + Sets + Hashes + SortedSets + Streams + Documents + Filters {
    /// The time against which expiry is evaluated.
    fn now(&self) -> UnixMillis;

    // Reads.

    /// The type of `key`, if it exists.
    fn kind(&self, key: &[u8]) -> Option<Kind>;
    /// The bytes of a string.
    fn string(&self, key: &[u8]) -> Result<Option<StringRef<'_>>, WrongType>;
    /// The expiry time of `key`: `None` if the key is missing, `Some(None)` if it has no TTL.
    fn expires_at(&self, key: &[u8]) -> Option<Option<UnixMillis>>;
    /// The metadata of `key`, in constant time.
    fn key_info(&self, key: &[u8]) -> Option<KeyInfo>;
    /// The reply of OBJECT ENCODING, which may take reading hundreds of elements.
    fn encoding(&self, key: &[u8]) -> Option<&'static str>;
    /// The number of keys.
    fn len(&self) -> u64;
    /// Whether there is no key.
    fn is_empty(&self) -> bool {
        self.len() == 0
    }
    /// A key chosen nearly uniformly by `seed`. The same seed and state give the same key on every replica.
    fn pick(&self, seed: u64) -> Option<Vec<u8>>;
    /// Visits about `limit` keys in order, starting at `from` (slightly more, since keys with equal hashes
    /// stay together). Returns the next position, or `None` at the end. A key that exists throughout a scan
    /// is visited at least once, despite concurrent writes and whichever replica serves each call.
    fn scan(
        &self,
        from: ScanPosition,
        limit: usize,
        visit: &mut dyn FnMut(&[u8], Kind),
    ) -> Option<ScanPosition>;
    /// The value of `key` in DUMP format: Redis's RDB encoding with version and checksum.
    fn dump(&self, key: &[u8]) -> Option<Bytes>;

    // Mutators.

    /// Sets `key` to a string, replacing a value of any type.
    fn put_string(&mut self, key: &[u8], value: &[u8], expiry: Expiry);
    /// Stores `sum`, the result of an increment of `key`, and keeps the TTL. A CRDT database replicates the
    /// increment itself, so that concurrent increments all count. Other databases write an ordinary string.
    fn add_to_string(&mut self, key: &[u8], sum: &[u8]) {
        self.put_string(key, sum, Expiry::Keep);
    }
    /// Overwrites part of a string in place, starting at `offset` and padding with zero bytes if needed. A
    /// missing key counts as an empty string. Keeps the TTL. Returns the new length.
    fn splice_string(&mut self, key: &[u8], offset: usize, part: &[u8]) -> Result<usize, WrongType>;
    /// Changes bytes of a string, if `key` holds one. The effect is that of `put_string` with the edited
    /// bytes and the old TTL, but a database may avoid copying the string.
    fn edit_string(&mut self, key: &[u8], edit: &mut dyn FnMut(&mut [u8])) {
        strings::edit_copy(self, key, edit);
    }
    /// Overwrites part of a string as `splice_string` does, for a command that writes only the bits of
    /// `mask`. A CRDT database replicates those bits even if they don't change. Others skip an unchanged
    /// string.
    fn set_bits(&mut self, key: &[u8], offset: usize, part: &[u8], _mask: &[u8]) -> Result<(), WrongType> {
        match self.string(key)?.is_some_and(|value| value.has_at(offset, part)) {
            true => Ok(()),
            false => self.splice_string(key, offset, part).map(drop),
        }
    }
    /// Deletes `key`. Returns true if it existed.
    fn remove(&mut self, key: &[u8]) -> bool;
    /// Sets or clears (`None`) the expiry time of `key`. A time not after [`Database::now`] deletes the key.
    /// Returns true if it existed.
    fn set_expiry(&mut self, key: &[u8], at: Option<UnixMillis>) -> bool;
    /// Records an access to `key` for OBJECT IDLETIME, on this replica only. Returns true if it exists.
    fn touch(&mut self, key: &[u8]) -> bool;
    /// Sets the idle time and access frequency of `key`, where given.
    fn set_usage(&mut self, key: &[u8], idle_ms: Option<u64>, frequency: Option<u8>);
    /// Moves the value and its TTL, overwriting `to`. Returns true if `from` existed.
    fn rename(&mut self, from: &[u8], to: &[u8]) -> bool;
    /// Copies the value and its TTL into database `into`, overwriting `to`. Returns true if `from` exists.
    fn copy(&mut self, from: &[u8], into: DatabaseId, to: &[u8]) -> bool;
    /// True if `key` exists in another database of this shard.
    fn exists_in(&self, database: DatabaseId, key: &[u8]) -> bool;
    /// Stores a value produced by [`Database::dump`]. The key must not exist. Fails if the payload is
    /// invalid.
    fn restore(&mut self, key: &[u8], dump: &[u8], expiry: Expiry) -> Result<(), BadDump>;
    /// Charges the request's `meter` for the memory that [`Database::restore`] would take for this payload,
    /// without decoding the payload.
    fn charge_restore(&self, _dump: &[u8], _meter: Meter<'_>) -> Result<(), Overdraft> {
        Ok(())
    }
    /// Deletes everything.
    fn clear(&mut self);

    // Keyspace events.

    /// Records a keyspace event for `key`. It is published once the write is known to be committed.
    fn notify(&mut self, class: EventClass, event: &'static str, key: &[u8]);
    /// Records a keyspace event as `notify` does, for a key in any database of this shard.
    fn notify_in(&mut self, database: DatabaseId, class: EventClass, event: &'static str, key: &[u8]);
    /// Records which fields an event of a hash concerns.
    fn notify_fields(&mut self, event: &'static str, key: &[u8], fields: &[&[u8]]);
}

/// The payload isn't an RDB-encoded value that this release can read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BadDump;
