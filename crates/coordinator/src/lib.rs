//! Work that spans shards: transactions, scripts, map-reduce calls and jobs.
//!
//! [`Coordinator`] reaches shards only through `multiraft`, and drives the `twophase` protocol. It keeps
//! nothing on disk: if its node dies, the participants resolve its transactions among themselves. Names with
//! `occ` (optimistic concurrency control) refer to optimistic transactions, which run scripts and the
//! commands that can't be split by shard.
//!
//! # Entry points
//!
//! - Requests: [`Coordinator::commit_in_batch`] and [`Coordinator::batch_split_command`] if each shard can
//!   execute its part alone, [`Coordinator::start_occ`] if not, and [`Coordinator::start_map_reduce`].
//! - Inputs: the `handle_*` methods, for shards' results, peers' messages and finished script tasks.
//! - Progress: [`Coordinator::flush_commits`], the other `flush_*` methods, and [`Coordinator::tick`].
//! - Results: [`Coordinator::poll_event`]. Only a map-reduce call replies to its client directly.
//!
//! # Invariants
//!
//! - A transaction takes effect on all its shards or on none.
//! - No transaction fails because of another transaction in the same batch.
//! - Nothing here calls the front end, which must handle every event before the flush ends.
//!
//! # The path of a request
//!
//! | module | role |
//! |---|---|
//! | [`split`] | splits a multi-key command by shard, and combines the replies |
//! | [`optimistic`] | runs what can't be split, as optimistic transactions: scripts, RENAME and the like |
//! | [`scripts`] | caches scripts, and hands them to workers |
//! | [`commit`] | batches transactions, and commits them in one or two phases |
//! | [`event`] | reports results to the front end |
//! | [`merge`] | merges the shards' parts of KEYS, SCAN, DBSIZE and RANDOMKEY |
//! | [`map_reduce`] | runs a function at all shards, and merges the results |
//! | `jobs` | processes the pages of jobs, on the shards that this node leads |
//! | `coordinator` | holds the state of all the other modules |

#![forbid(unsafe_code)]

pub mod commit;
mod coordinator;
pub mod event;
mod jobs;
pub mod map_reduce;
pub mod merge;
pub mod optimistic;
pub mod scripts;
pub mod split;

pub use crate::coordinator::Coordinator;
