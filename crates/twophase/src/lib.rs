//! Atomic commit of cross-shard transactions in one quorum round, as sans-IO state machines.
//!
//! # The protocol
//!
//! This is two-phase commit (2PC) without a coordinator log. Each participant is a Raft group, so its vote is
//! durable and replicated. A transaction is committed, by definition, as soon as every participant has
//! prepared it.
//!
//! 1. The [`Coordinator`], on the client's node, sends `Prepare` to all shards in parallel.
//! 2. Each shard's leader, a [`Participant`], waits for the locks and proposes one log entry. Applying it
//!    takes the locks, validates the versions that were read, and executes with an undo record. The
//!    replicated [`TxnTable`] now says "prepared".
//! 3. Once all shards report "prepared", the coordinator replies to the client. It then sends `Resolve`,
//!    which releases the locks.
//!
//! **Abort** requires a *tombstone*: a logged statement that one shard will never prepare the transaction. A
//! failed validation leaves a tombstone, and `TryAbort` requests one. A timeout or an unlogged rejection
//! proves nothing, because a duplicate `Prepare` may still be in flight. If the coordinator gets neither all
//! votes nor a tombstone in time, the outcome is unknown to the client.
//!
//! **Recovery.** The coordinator has no durable state. If it crashes, a participant with an old lock queries
//! the others: all prepared means commit, and any tombstone means abort. Unlike classic 2PC, a dead
//! coordinator blocks nothing. Locks stay held only while a participant lacks a quorum.
//!
//! **Deadlock avoidance.** Transaction ids are ordered by a hybrid logical clock. A transaction waits only
//! for older transactions. If a younger transaction holds the lock, the older one is rejected and retried
//! with a new timestamp. This is wait-die with the ages reversed.
//!
//! **Garbage collection.** Each shard logs a *low watermark*, at or below which it prepares nothing. Once the
//! low watermarks of all participants have passed a transaction, its record is deleted, and the *GC
//! watermark* records how far that went.
//!
//! **Cross-shard reads** log nothing. Each leader holds shared locks in memory for a short *window*, and the
//! result is valid if all windows overlap. The coordinator checks the overlap by asking the leaders
//! afterwards, or by its clock if the leaders rely on leases.
//!
//! **Freezes.** A *freeze* is a transaction whose locks stay held after its commit, until the node releases
//! them or hands them to a *successor* transaction. For example, a script that keeps conflicting with other
//! writes freezes its keys before it executes again.
//!
//! # Sources
//!
//! The rule is specified in `docs/decisions/0006-one-round-commit.md` and model-checked by
//! `docs/models/commit_model.py`. Related work: Gray and Lamport, "Consensus on Transaction Commit" (2006);
//! CockroachDB's parallel commits (Taft and others, 2020); wait-die (Rosenkrantz, Stearns and Lewis, 1978).
//!
//! # Reading order
//!
//! 1. [`ids`], [`message`], [`operation`]: identifiers, RPCs and log operations.
//! 2. [`table`] and [`locks`]: the replicated state.
//! 3. [`coordinator`], starting with its `transaction` module.
//! 4. [`participant`]: `admission`, `recovery`, `watermarks`, `reads`.
//!
//! The crate uses no clock, disk or socket, and iterates over no unordered collection. Keys, operations and
//! results are opaque bytes, and the data is behind the [`Shard`] trait.
#![no_std]
#![forbid(unsafe_code)]

extern crate alloc;

/// Bugs that tests can inject to prove that their checkers detect them.
pub mod bugs;
/// The hybrid logical clock that orders transactions by age.
pub mod clock;
/// Timeouts and size limits.
pub mod config;
/// The coordinator, which runs transactions and reads for a node's clients.
pub mod coordinator;
/// Identifiers: timestamps, transactions, reads, participant sets.
pub mod ids;
/// Shared and exclusive locks on keys and databases.
pub mod locks;
/// Messages between coordinators and participants.
pub mod message;
/// Transaction operations in a shard's log.
pub mod operation;
/// The participant: lock queue, recovery and garbage collection at a shard's leader.
pub mod participant;
/// The interface to a shard's data.
pub mod shard;
/// The transaction table: a shard's replicated transaction records.
pub mod table;

pub use clock::HybridClock;
pub use config::{CoordinatorConfig, ParticipantConfig};
pub use coordinator::{Coordinator, Outcome, Part};
pub use ids::{Participants, PendingTxn, ReadId, Timestamp, TxId};
pub use locks::{Lock, LockTable, Locks, Mode};
pub use message::{Progress, Rejection, Reply, ReplyBody, Request, RequestBody, Requester};
pub use operation::{Check, Decision, Operation, Prepare};
pub use participant::Participant;
pub use shard::Shard;
pub use table::{AbortReason, TxnStatus, TxnTable};
