//! A Raft group's log operations and its deterministic state machine.
//!
//! [`StateMachine::apply`] applies a committed entry, and its `read` methods serve queries. The same entries
//! give the same state, replies and snapshots on every replica: an entry carries its own time and random
//! seed. The crate does no I/O and knows nothing of leaders or connections.
//!
//! A write travels through:
//!
//! 1. [`op`]: the operations of the log, and the batch that makes up an entry. [`limits`] bounds its size.
//! 2. [`lock_set`]: the keys that an operation needs, which a cross-shard transaction may have locked.
//! 3. [`state_machine`]: deduplication, fences, execution and snapshots. [`prefetch`] warms the CPU cache for
//!    it.
//! 4. [`keyspace_events`] and [`change_stream`]: the change as notifications, and as commands for Redis
//!    replicas.
//! 5. [`errors`]: the reasons why a request has no result. [`error_counts`] counts error replies.
//!
//! Scripts and cross-shard commands execute elsewhere first: [`scripting`] runs them in a [`workspace`],
//! whose write set then takes the path above.
//!
//! The rest serves particular commands: [`wait`] and [`nil`] the blocking ones, [`whole_shard`] those over
//! all keys, [`page`] map-reduce functions, [`job`] the pages of jobs, [`offline`] `sihai import`, and
//! [`sizing`] `sihai restore`. [`bugs`] lists the bugs that the simulator can plant.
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
