//! The Raft consensus algorithm as a sans-IO state machine. A [`Raft`] is one replica of one group. A node
//! runs many of them and connects them to its disk, its peers and its state machines.
//!
//! # The algorithm
//!
//! Raft keeps a log identical on a group of replicas, and makes progress while a majority of the *voters* can
//! communicate. See Ongaro and Ousterhout, "In Search of an Understandable Consensus Algorithm" (2014), and
//! Ongaro's dissertation, "Consensus: Bridging Theory and Practice" (2014).
//!
//! - **Election.** Time is divided into *terms*. A follower that has no contact with a leader for a
//!   randomized timeout becomes a candidate in a new term. Each voter grants one vote per term, and only to a
//!   candidate whose log is at least as up to date as its own. A majority of votes makes a leader.
//! - **Replication.** The leader appends proposals to its log and sends them to the followers. A follower
//!   accepts entries only if its log matches at the preceding index, and replaces conflicting ones.
//! - **Commit.** An entry of the leader's term is committed once it is durable on a majority, together with
//!   all entries before it. Any two majorities intersect, so every later leader has it.
//!
//! The extensions from the dissertation are pre-vote, check-quorum, leadership transfer, learners, joint
//! consensus, snapshots, and reads by ReadIndex or lease.
//!
//! # Departures from the paper
//!
//! - A replica id includes a generation that is never reused. A node that lost its disk rejoins as a new
//!   replica.
//! - Disk writes are asynchronous, and this crate enforces their order: votes and acknowledgements are held
//!   until the state behind them is durable. The leader writes and replicates in parallel, and can commit
//!   without its own disk.
//! - A membership change takes effect when it is applied, not when it is appended (as in etcd).
//! - For lease safety, a voter observes a *vote embargo* of one election timeout after a restart.
//! - A replica whose log ends in an unreadable record doesn't assume a torn write. It votes conditionally
//!   until it has caught up (`tail`).
//! - A replica whose leader contradicts a committed entry keeps its log and stops taking part
//!   (`contradiction`).
//! - A leader whose disk hangs transfers leadership or steps down.
//! - A snapshot message carries only a manifest. The node fetches the chunks.
//!
//! # Driving a replica
//!
//! Feed [`Input`]s to `step`, call `flush` after each batch and at `deadline`, and perform the [`Effect`]s.
//! The crate uses no clock, disk or socket: `now` is an argument and a completed fsync is an input. Commands
//! are opaque, and invalid messages are dropped.
//!
//! # Reading order
//!
//! 1. [`interface`], [`message`], [`config`]: inputs, effects, RPCs and settings.
//! 2. [`raft`](mod@crate::raft): the state and the input dispatch.
//! 3. `election`, then `replication` with [`log`], [`progress`] and [`quorum`].
//! 4. `disk`: the ordering of writes and messages.
//! 5. `read`, `snapshot`, [`membership`] and `tail`.
#![no_std]
#![forbid(unsafe_code)]

extern crate alloc;

/// Bugs that the simulator can inject to prove that its checkers detect them.
pub mod bugs;
/// Settings, and the state recovered from disk.
pub mod config;
/// Detection of a leader whose log lacks a committed entry.
mod contradiction;
/// In-flight disk writes, and the messages held until they complete.
mod disk;
/// Leader election: timeouts, pre-votes, votes, leadership transfer and stepping down.
mod election;
/// The interface to the node: inputs, effects and errors.
pub mod interface;
/// The in-memory log, and the terms of entries that are only on disk.
pub mod log;
/// Membership changes and their safety argument.
pub mod membership;
/// Messages between replicas.
pub mod message;
/// The leader's replication state for each follower.
pub mod progress;
/// The followers' promises not to vote, on which leases rest.
mod promises;
/// Quorum arithmetic for simple and joint configurations.
pub mod quorum;
/// The state machine: state and input dispatch.
pub mod raft;
/// Linearizable reads: leases and ReadIndex.
mod read;
/// Replay of a log that is on disk.
mod replay;
/// Log replication and commitment.
mod replication;
/// Snapshots for followers that are behind the compacted log.
mod snapshot;
/// Recovery from a corrupt or torn log tail.
mod tail;

pub use config::{Config, Recovered, UncertainTail};
pub use interface::{Effect, Input, LeaseReadError, ProposeError, Role};
pub use message::{AppendResult, Body, Message, VoteResponse};
pub use progress::{Progress, ProgressState};
pub use promises::Promises;
pub use raft::Raft;
pub use read::Round;
