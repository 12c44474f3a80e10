//! Replication of available databases: every node accepts writes, and the replicas converge.
//!
//! A node keeps these databases in its local group, a Raft group with itself as the only voter, so a write
//! needs no peer. [`Replicator`] connects that group's log to two protocols: `gossip` spreads deltas and runs
//! anti-entropy, and `crdt` merges them.
//!
//! # Entry points
//!
//! - Inputs: [`Replicator::handle_gossip`].
//! - Progress: [`Replicator::flush`], [`Replicator::tick_repair_commit`],
//!   [`Replicator::advance_repair_commit`] and [`Replicator::tick`].
//! - Queries: [`Replicator::initial_sync_error`] before a command, [`Replicator::replicas_having`] for WAIT.
//!
//! # Invariants
//!
//! - A local change is sent only after the log has committed it, and a remote one is logged before it is
//!   merged.
//! - An anti-entropy repair becomes visible all at once.
//! - Every incarnation of a node writes under an origin of its own.
//!
//! # Modules, in the order of a node's life
//!
//! | module | role |
//! |---|---|
//! | `local` | reads the local group, and proposes to it |
//! | `incarnation` | gives this incarnation its origin and number |
//! | `initial_sync` | holds clients back until a new node has the data |
//! | `catch_up` | holds the probes back until a returning node has the data |
//! | `replicator` | exchanges deltas between the log and gossip |
//! | `anti_entropy` | commits the ranges that a repair has fetched |
//! | `collection` | deletes expired keys and compacts bitmaps, once all members agree |
//! | `retirement` | collects the counter state of ended incarnations |
//! | [`digest`] | describes the replica for convergence checkers |

#![forbid(unsafe_code)]

mod anti_entropy;
mod catch_up;
mod collection;
pub mod digest;
mod incarnation;
mod initial_sync;
mod local;
mod replicator;
mod retirement;

pub use crate::replicator::Replicator;
