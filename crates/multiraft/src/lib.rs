//! A node's replicas of all Raft groups, and the only way to reach them.
//!
//! The catalog and every shard are Raft groups. [`MultiRaft`] holds this node's replica of each group, and
//! takes a request to the group's leader, wherever that is. The crate does no I/O: effects leave through
//! `env`. Most inputs only mark a replica as dirty. A *flush* then proposes, persists and sends once for all
//! of them.
//!
//! # Components
//!
//! [`MultiRaft`] itself has the steps that cross components, such as a write, a tick or a replica's
//! creation. It owns these components:
//!
//! | component | state |
//! |---|---|
//! | [`groups::Replicas`] | the table of replicas, and through it the catalog |
//! | [`Memory`] | the accounting, the limits, the quotas and the members' reports |
//! | `Observers` | tracked keys, the replication stream, keyspace events and slow operations |
//! | `LeaderHints`, `Relocations`, `Removals`, `DistanceMeter` | what is known about the peers |
//! | `Forwarder` | the requests on their way to one group's leader |
//! | `DiskState`, `Capacity`, `FaultDetector` | this node's disk, room and health |
//! | `Timers`, `Ticks`, `Heartbeats` | when the periodic work is due |
//! | `StoredIdentity` | the generations, the quarantine, the timing and the record of silence |
//! | `Uploads`, `Values`, `Indexing`, `Searches` | the large writes, loads, builds and searches in progress |
//!
//! A part that needs several components is a *handle*: a struct that borrows just those, and never calls
//! `MultiRaft`. `Leaders`, `MemoryView`, `Indexes` and `Service` only read. `Accounting`, `Evictor`,
//! `ColdValues`, `Followers`, `Indexer`, `Peeker`, `Waits`, `LocalGroup`, `Clocks` and `Timekeeper` can
//! change the fields that they borrow mutably.
//!
//! A [`replica::Replica`] is made of components too, such as `Proposals` and `Snapshots`, and lends
//! its fields to handles, such as `Admission` and `Wakeups`. The module [`replica`] lists them all.
//!
//! # Entry points
//!
//! - Requests: [`MultiRaft::write`], [`MultiRaft::read`], [`MultiRaft::begin_local_read`] and
//!   [`MultiRaft::commit_one_phase`].
//! - Inputs: [`MultiRaft::handle_group_message`] and [`MultiRaft::handle_disk_completion`].
//! - Progress: [`MultiRaft::flush_forwarders`], [`MultiRaft::flush_groups`] and [`MultiRaft::tick`].
//! - Results: a local client's reply goes straight to its connection. Any other result is taken with
//!   [`MultiRaft::poll_completion`].
//!
//! # Invariants
//!
//! - A connection's requests to one group execute in order, and each write at most once, across leader
//!   changes and broken links.
//! - Reads are linearizable, unless their user has opted for bounded staleness.
//! - Nothing here calls a layer above. Results wait in queues until the layer above takes them.
//!
//! # The path of a write
//!
//! | module | role |
//! |---|---|
//! | `submit` | chooses between the local leader and forwarding, and splits large writes |
//! | `forward` | carries requests to the leader, in order and deduplicated |
//! | `memory` | enforces memory and disk limits, and evicts keys |
//! | [`replica`] | batches, proposes and applies; serves reads, locks and blocking commands |
//! | `flush` | flushes the replicas that inputs or timers have touched |
//! | `peers` | dispatches peers' messages; links, heartbeats, leader hints and clock skew |
//! | [`disk`] | hands the disk's completions to the replicas |
//! | `completion` | delivers results, and forwards the requests that a former leader hands back |
//! | `observers`, [`key_changes`] | record changes for tracking, keyspace events, streams and the slow log |
//!
//! # Reads
//!
//! | module | role |
//! |---|---|
//! | `confirmations` | holds a leader's read results until its leadership is confirmed |
//! | `follower_reads` | reads at a follower, in a state that its leader grants |
//! | `peek`, `local_state` | reads of a local replica that need no leader, and may be stale |
//! | `values` | the value cache: loads cold values from the disk, and spills changed values |
//!
//! # State and life cycle
//!
//! | module | role |
//! |---|---|
//! | [`groups`] | the table of replicas and their life cycle, the catalog view and the local group |
//! | `election_timeout` | follows a change of the cluster's election timeout |
//! | `indexes` | defines, builds and forks the replicas' search indexes |
//! | `shared` | the components and result queues that a replica can reach |
//! | [`bootstrap`], `startup` | a node's first WAL records, and recovery from them |
//! | `tick` | timeouts, membership and leadership, for the groups in which something happens |
//! | `per_group` | sets and sums that need no pass over all groups |
//! | `load` | measures this node and the shards that it leads, for the balancer |
//! | `snapshot` | creates, transfers, loads and repairs snapshots |
//! | `faults` | detects this node's grey failures |
//! | `service` | whether clients should use this node, and which node Sentinel clients are sent to |

#![forbid(unsafe_code)]

pub mod bootstrap;
mod completion;
mod confirmations;
pub mod disk;
mod election_timeout;
mod faults;
mod flush;
mod follower_reads;
mod forward;
pub mod groups;
mod indexes;

mod load;
mod local_state;
mod memory;
mod observers;
mod peek;
mod peers;
mod per_group;
pub mod replica;
mod service;
mod shared;
mod snapshot;
mod startup;
mod submit;
#[cfg(test)]
mod tests;
mod tick;
mod values;

pub use follower_reads::cuts::CutResult;
pub use groups::MultiRaft;
pub use memory::{Growth, Memory};
pub use observers::key_changes;
pub use peers::leaders::LeaderHint;
pub use replica::large_reads::{ReadSize, returns_values};
pub use replica::read_windows::can_validate_windows;
pub use service::Outage;
pub use snapshot::backup::request_chunk;
pub use submit::{LocalRead, Parts, UploadedParts, encoded_bytes_of};
