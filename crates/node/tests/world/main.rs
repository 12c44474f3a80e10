//! Integration tests of whole nodes in a deterministic in-process cluster (`common`). They form one test
//! binary, so that they are linked once.

/// ACL users.
mod acl;
/// Admission control.
mod admission;
/// Counts allocated bytes, for `costs`.
mod allocations;
/// Log lines for destructive commands.
mod audit;
/// Available databases.
mod available;
/// Basic guarantees of a single node.
mod available_patterns;
mod balancer;
mod basics;
/// Batched transactions and scripts.
mod batches;
/// Blocking commands.
mod blocking;
/// Full disks and memory caps.
mod capacity;
/// Clock skew.
mod charges;
mod clocks;
/// Replication, failover and membership.
mod cluster;
/// The test cluster.
mod cold_values;
mod common;
/// Commands that read keys of several shards at once.
mod confirmations;
/// The cost of a command follows its change.
mod costs;
mod cross_shard_commands;
/// Cross-shard MULTI and split commands.
mod cross_shard_transactions;
/// Databases and their modes.
mod database_limits;
mod databases;
/// DEBUG JOURNEY.
mod debug_journey;
/// Stalled engines and long disk writes.
mod delays;
/// Counterexamples to earlier designs.
mod design_regressions;
/// JSON documents and Bloom filters.
mod distance;
/// Replicas that differ.
mod divergence;
mod documents;
/// Nodes that host only some shards.
mod early_expiry;
mod engines;
/// The errors that our own clients act on.
mod error_kinds;
/// Keyspace notifications.
mod events;
mod failover;
mod field_expiry;
/// Flushes in scripts, and the indexes of interrupted flushes.
mod flushes;
mod follower_reads;
/// SIHAI GATHER and DEBUG DROP.
mod full_clusters;
mod gather;
/// Nodes that run, but not well.
mod grey_failures;
mod jobs;
/// Sums of keys over nodes.
mod key_counts;
/// Backpressure on large requests under a memory cap.
mod large_input;
/// Writes that are split over several log entries.
mod large_writes;
/// Time bounds under faults, in virtual time.
mod latency;
/// `leader-placement`.
mod leader_placement;
/// Compatibility with Java, .NET and Go clients.
mod libraries;
/// Operations on forks of their keys.
mod local_reads;
mod log_replay;
mod long_operations;
/// Long scripts beside writers.
mod long_scripts;
/// `ALLSHARDS` functions.
mod map_reduce;
/// `maxmemory`.
mod memory;
/// MIGRATE.
mod migration;
/// CLIENT PAUSE, MONITOR, SLOWLOG, LATENCY and client limits.
mod monitoring;
/// One-phase commit on a single node.
mod one_phase;
/// Scripts that read their leader's writes in flight.
mod pending_state;
/// The order of pipelined commands.
mod pipelines;
/// Pub/sub.
mod pubsub;
mod quiet;
mod rebuilds;
/// The number of replicas, and the leaders' zone.
mod replication_factor;
/// The Redis replication stream.
mod replication_stream;
/// The round trips of requests that are sent together.
mod rounds;
/// The memory that scripts take.
mod script_memory;
/// Scripts.
mod script_placement;
mod script_reads;
/// `script-timeout`.
mod script_timeout;
mod script_writes;
mod scripts;
/// Search indexes.
mod search;
mod search_rebuilds;
/// Connection and server commands.
mod server_commands;
/// Wrong clocks on all nodes.
mod shard_time;
/// Snapshot transfer and repair.
mod slot_scans;
mod snapshots;
/// Blocking reads of streams.
mod splits;
mod streams;
/// Subscribers get every message, or are closed.
mod subscribers;
/// SWAPDB beside other clients.
mod swaps;
/// Client-side caching.
mod tracking;
/// COMMANDLOG, HOTKEYS, CLUSTER SLOT-STATS, and CLIENT LIST and KILL across nodes.
mod traffic;
/// Commands of the gateway and the catalog in MULTI.
mod transaction_order;
/// Two-phase commit when the coordinator, a leader or a majority fails.
mod transaction_recovery;
/// MULTI, EXEC and WATCH.
mod transactions;
/// Reads beside clients that take their replies slowly.
mod unsent_replies;
/// The hold on the cluster version.
mod version_hold;
/// WATCH of missing keys, and after a restore.
mod watches;
