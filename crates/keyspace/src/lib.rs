//! The in-memory data of one shard: its databases, keys, values, expiry times and snapshots.
//!
//! The entry point is [`Keyspace`]. `Keyspace::database` returns a [`View`] of one database at one shard
//! time, and commands read and write through that view. `Keyspace::begin_snapshot` and `Keyspace::next_chunk`
//! write a snapshot in chunks while writes continue, and `Keyspace::load_chunk` loads the chunks on another
//! replica. Values are serialized in Redis's format ([`rdb`]).
//!
//! Keys are stored in `table`, `slot` and `record`, and collections in `types`, `packed` and `tree`. Every
//! write goes through `mutators`. The [`journal`] records the writes as commands for an attached Redis,
//! `undo` rolls back prepared transactions, and `cold` moves values from memory to files.
//!
//! Invariants:
//! - The crate is deterministic. It reads no clock, uses only seeded randomness, and iterates only in orders
//!   that are part of the state. Replicas that apply the same commands at the same logged times are equal,
//!   byte for byte.
//! - Every write stamps its key with the shard's current revision, which never decreases.
//! - Reads don't see an expired key, but the key stays stored until a write or a logged expiry removes it.
#![forbid(unsafe_code)]

/// Watches on missing keys.
pub mod absent;
pub mod cold;
pub mod compaction;
/// Sampling and removal of eviction candidates.
pub mod eviction;
/// Writes as commands for an attached Redis.
pub mod journal;
/// The `Keyspace` type: a shard's databases, expiry, events and snapshots.
pub mod keyspace;
/// Cache prefetching for upcoming lookups.
pub mod prefetch;
/// Values detached from their keys.
pub mod shared;
/// The values that are stored outside their records: collections and long strings.
mod types;
/// LRU and LFU access tracking.
pub mod usage;
/// The `Database` implementation that commands use.
pub mod view;

/// LZF decompression.
pub mod lzf;
/// Redis's encoding of values, for DUMP, RESTORE and snapshots.
pub mod rdb;

/// Annotated strings.
mod annotations;
/// Assembling whole values from snapshot chunks.
mod assemble;
/// Immutable byte strings that are cheap to clone.
mod blob;
/// The persistent B+tree of encoded blocks, behind streams and the expiry index.
mod blocks;
/// Capacities that match the allocator's size classes.
mod capacity;
/// Tracking of changed keys.
mod changed;
/// The encoding of snapshot chunks.
mod chunk;
/// The expiry index.
mod deadlines;
/// Digests by which replicas are compared.
mod digest;
/// Size limits for the replies of OBJECT ENCODING.
mod encodings;
/// Copies of a few keys, for operations on another thread.
mod fork;
/// The number of keys of each type.
mod kind_counts;
/// Incremental freeing of deleted data.
mod lazy_free;
/// One database, and its primitive writes.
mod mutators;
/// Small collections, as rows in one allocation.
mod packed;
/// A database's memory, by page.
mod page_bytes;
/// A persistent array of bytes.
mod paged;
/// Cursor and budget for writing a value in parts.
mod part;
/// Deterministic random key selection.
mod pick;
/// Reading the keys of snapshot chunks in pieces.
mod pieces;
/// The order of keys: by slot, then by hash.
mod position;
/// A key, its value and its metadata in one allocation.
mod record;
mod sizes;
/// The slab of a database's collections.
mod slab;
/// The entries of one slot, in order.
mod slot;
/// Incremental point-in-time snapshots.
mod snapshot;
mod split;
/// The long values of a snapshot with unreadable chunks.
mod split_values;
/// The entries of one database, in order.
mod table;
/// The keys that search indexes must read again.
mod touched;
/// The persistent B+tree behind large collections.
pub mod tree;
/// Undo logs for prepared transactions.
mod undo;

pub use crate::assemble::{AssembledKey, Assembler};
pub use crate::changed::ChangedKey;
pub use crate::chunk::BadChunk;
pub use crate::digest::{DigestPage, KeyCursor, KeyDigest};
pub use crate::encodings::{Compact, Encodings};
pub use crate::keyspace::{Event, Keyspace};
pub use crate::pieces::PieceReader;
pub use crate::shared::{SharedEntry, SharedValue};
pub use crate::split_values::{Completeness, SplitValues};
pub use crate::touched::Touched;
pub use crate::undo::UndoLog;
pub use crate::view::View;

#[cfg(test)]
mod tests;
