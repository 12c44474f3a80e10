//! Delta-state CRDTs for *available* databases. Every replica accepts writes, even when partitioned, and
//! replicas that have merged the same updates are equal. Concurrent increments all count, an add wins over a
//! concurrent remove, and deleted data never reappears.
//!
//! # Model
//!
//! The design is that of causal CRDTs (Almeida, Shoker and Baquero, "Delta State Replicated Data Types",
//! 2018; Bieniusa et al., "An Optimized Conflict-free Replicated Set", 2012).
//!
//! - An *origin* is one incarnation of a node, and is the CRDT actor. A *dot* is an origin and a sequence
//!   number, and is used only once (`base::causal`).
//! - A *part* is a string, a hash field, a set member or a sorted-set member. Its state is a set of immutable
//!   *elements*, each with its own dot. An update removes elements and adds others.
//! - A replica is its elements plus a *causal context*: all dots it has seen, as a version vector with gaps.
//!   A dot that is in the context but has no element was deleted, so deletions need no tombstones.
//! - To merge, keep each element that both sides have or that the other side hasn't seen, and unite the
//!   contexts. This join is commutative, associative and idempotent, and is the same for all types.
//!
//! A Redis type is a function of the elements. A set is an observed-remove set. A string, field or score is a
//! multi-value register that is read as last-writer-wins by a hybrid logical clock, plus the increments that
//! were applied to the winning value.
//!
//! Updates travel in two forms. A [`Delta`] holds one batch of local writes and may arrive in any order, any
//! number of times. If deltas are lost, anti-entropy compares digests of hash ranges and fetches the ranges
//! that differ.
//!
//! # Differences from the papers
//!
//! - Delivery isn't causal, so contexts can have gaps. Each batch has a dot of its own, so that a lost batch
//!   shows as a gap even if all its elements were deleted.
//! - A counter has one running total for each origin. Deleting it leaves a *baseline*, the observed total, so
//!   that exactly the concurrent increments survive (for the anomaly, see Baquero, Almeida and Lerche, "The
//!   Problem with Embedded CRDT Counters and a Solution", 2016). The owner folds the baseline into its total.
//! - A TTL is an element of its own, and belongs to a *generation*: one life of its key. An expired key is
//!   hidden, and deleted only when no extension can arrive any more. Hash fields expire in the same way.
//! - Batches stay atomic under anti-entropy: fetched ranges are staged and committed together.
//! - Origins that have ended are retired, which keeps the context bounded.
//!
//! # Use
//!
//! [`Store`] holds the CRDT state. Commands read an ordinary keyspace, the [`MaterializedView`], to which the
//! store writes the visible values. Most strings are stored only there, with their elements in an annotation.
//! [`View`] combines both into a [`Database`](base::database::Database). The crate uses no clock, randomness
//! or I/O, so replaying a log of calls restores the same state.
//!
//! The main entry points are `Store::view` for commands, `Store::take_delta` for the changes to send,
//! `Store::merge` for the deltas of other replicas, and `Store::extract`, `Store::merge_range` and
//! `Store::commit_repair` for anti-entropy.
//!
//! # Reading order
//!
//! | modules | subject |
//! |---|---|
//! | `element`, `cell` | elements, and the value that they add up to |
//! | `entry`, `collection`, `data`, `indexes`, `store`, `view` | the state, and local writes |
//! | `generation`, `expiry`, `field_ttl`, `field_expiry`, `bitmap` | TTLs, and changes of single bits |
//! | `batch`, `encoding`, `delta_items`, `merge`, `materialize` | producing and merging deltas |
//! | `repair`, `range_contexts`, `staged`, `deferred` | anti-entropy |
//! | `collect`, `inherit`, `retire`, `rewind`, `copies` | garbage collection, and clock correction |
//! | `snapshot`, `rules` | persistence, and behaviour that depends on the cluster version |
//! | `directory`, `name_map`, `part_map`, `packed_elements` | the tables of keys and parts |
//! | `annotations`, `prefetch`, `compaction`, `dot_index` | memory and speed |
//!
//! docs/decisions/0013-available-data.md gives the reasons for the design, and docs/formats/available.md
//! specifies the encodings.
#![no_std]
#![forbid(unsafe_code)]

extern crate alloc;
#[cfg(test)]
extern crate std;

/// Fixed-point numbers for exact counter sums.
mod amount;
/// Strings stored once, with their elements in an annotation.
mod annotations;
/// The open batch of local writes, and its delta.
mod batch;
/// Changes of single bits.
mod bitmap;
/// Bug injection for tests.
pub mod bugs;
/// Register and counter semantics of a string, field or score.
mod cell;
/// Garbage collection of causally stable data, which all replicas have seen.
mod collect;
/// A key's parts of one type, with their indexes.
mod collection;
/// Moving elements to new allocations.
pub mod compaction;
/// Copies of elements that were written under a wrong clock.
mod copies;
/// The elements of one database, with digests and expiry indexes.
mod data;
/// Flushes that wait for their causal dependencies.
mod deferred;
/// The decoded items of a delta.
mod delta_items;
/// The directory of extendible hashing.
mod directory;
/// A membership test for the dots that a delta removes.
mod dot_index;
/// Elements and their payloads.
mod element;
/// The encoding of elements in deltas, ranges and snapshots.
mod encoding;
/// The elements of one key.
mod entry;
/// Local writes that concern generations.
mod expiry;
/// Local writes that concern the TTLs of hash fields.
mod field_expiry;
/// The deadlines of hash fields.
mod field_ttl;
/// Generations (the lives of a key), and their deadlines.
mod generation;
/// 256-bit integers.
mod i256;
/// Indexes of the keys that await expiry, collection or compaction.
mod indexes;
/// Inheritance of counters from ended origins.
mod inherit;
/// Byte strings that are stored inline when short.
mod inline_bytes;
/// Writing visible values to the materialized view.
mod materialize;
/// Merging remote deltas.
mod merge;
/// A map ordered by a keyed hash that is the same on all replicas.
mod name_map;
/// The packed form of elements in memory.
mod packed_elements;
/// The named parts of one collection.
mod part_map;
/// Cache prefetching.
mod prefetch;
/// Causal contexts that hold for single ranges.
mod range_contexts;
/// Anti-entropy: range digests, extraction and merging.
mod repair;
/// Retirement of ended origins from the causal context.
mod retire;
/// Recovery after the clock ran ahead.
mod rewind;
/// Behaviour switches that must be logged.
mod rules;
/// Incremental snapshots.
mod snapshot;
/// Ranges staged until their repair commits.
mod staged;
/// The state of one replica, and local writes.
mod store;
/// The `Database` implementation that commands use.
mod view;

pub use batch::Delta;
pub use collect::{Garbage, Stable};
pub use data::DIGESTS_BYTES;
pub use materialize::MaterializedView;
pub use merge::{MergeError, MergeOutcome};
pub use prefetch::Prefetch;
pub use rewind::Rewrite;
pub use rules::Rule;
pub use snapshot::BadChunk;
pub use store::{CrdtStats, Store};
pub use view::View;

/// Merges two HyperLogLogs by taking the maximum of each register. Returns `None` if either isn't a
/// HyperLogLog.
pub type HllMerge = fn(&[u8], &[u8]) -> Option<alloc::vec::Vec<u8>>;

#[cfg(test)]
mod tests;
