//! The replicated state of one Raft group: the operations in its log, and the state machine that applies
//! them. The same code serves the shards, the meta group and each node's local group. The crate does no I/O
//! and knows nothing of leaders or connections; the `multiraft` crate drives it.
//!
//! The main entry points are methods of [`StateMachine`]:
//!
//! - [`StateMachine::apply`] applies a committed log entry, which is a batch of operations.
//! - `read` and `fetch` serve queries, which are not logged.
//! - `begin_snapshot` and `next_chunk` write a snapshot. `from_header` and `load_chunk` load a snapshot.
//!
//! Invariants:
//!
//! - The same entries give the same state, replies and snapshots on every replica. Each entry therefore
//!   carries its own time, its random seed and any limit on its memory.
//! - A write that a gateway has forwarded takes effect at most once, however often the gateway resends it.
//! - A replica never skips an entry that it can't decode. `apply` fails, and the node must stop.
//!
//! A write passes through these modules:
//!
//! 1. [`op`] defines the operations and the batch that makes up an entry. [`limits`] bounds their sizes.
//! 2. [`lock_set`] lists the keys that an operation needs, which a cross-shard transaction may have locked.
//! 3. [`state_machine`] deduplicates the operation, checks its fences and executes it. [`prefetch`] warms the
//!    CPU cache beforehand, and `spending` enforces the entry's limit on memory.
//! 4. [`keyspace_events`] and [`change_stream`] turn the change into notifications, and into commands for
//!    Redis replicas.
//! 5. [`errors`] lists the reasons why a request has no result. [`error_counts`] counts error replies.
//!
//! Scripts and some cross-shard commands first execute on a private copy of their keys, called a workspace.
//! [`scripting`] runs them in the [`workspace`], and the resulting write set then takes the path above.
//!
//! The other modules serve particular commands. [`wait`] and [`nil`] serve blocking commands, [`whole_shard`]
//! serves commands over all keys, [`page`] serves map-reduce functions, and [`job`] serves jobs. [`offline`]
//! is for `sihai import`, and [`sizing`] for `sihai restore`. [`bugs`] lists the bugs that the simulator can
//! inject.
#![forbid(unsafe_code)]

pub mod bugs;
pub mod change_stream;
pub mod error_counts;
pub mod errors;
pub mod job;
pub mod keyspace_events;
pub mod limits;
pub mod lock_set;
pub mod nil;
pub mod offline;
pub mod op;
pub mod page;
pub mod prefetch;
pub mod scripting;
pub mod sizing;
pub mod spending;
pub mod state_machine;
pub mod wait;
pub mod whole_shard;
pub mod workspace;

pub use crate::state_machine::StateMachine;
