//! Counters that the layers increment, and that `INFO` and the metrics show.

use crate::histogram::Histogram;

/// Statistics since this node started.
#[derive(Clone, Debug, Default)]
pub struct Counters {
    /// Flushes of the node. The commands of one flush share a log entry, and one write to each socket.
    pub flushes: u64,
    /// Clients connected now.
    pub clients: u64,
    /// Clients waiting in a blocking command or because of CLIENT PAUSE.
    pub blocked_clients: u64,
    /// The number of keys that blocked clients wait for, and how many of these keys also wake a client when
    /// they are deleted.
    pub blocking_keys: [u64; 2],
    /// Clients with CLIENT TRACKING on.
    pub tracking_clients: u64,
    /// The sizes of the tracking table: keys, items and prefixes.
    pub tracking_totals: [u64; 3],
    /// Subscribers, and the subscribed channels, patterns and sharded channels.
    pub subscriptions: [u64; 4],
    /// The current rates of commands, and of bytes from and to clients.
    pub per_second: [u64; 3],
    /// The largest size that the data has had.
    pub peak_bytes: u64,
    /// Connections accepted.
    pub connections: u64,
    /// Connections rejected.
    pub connections_refused: u64,
    /// Commands received from clients.
    pub commands: u64,
    /// Commands from clients that were forwarded to another node.
    pub forwarded: u64,
    /// Commands for shards, and scripts, that other nodes have forwarded to this node.
    pub forwarded_here: u64,
    /// Per command: its name; calls, microseconds, rejected calls and failed calls; and the p50, p99 and
    /// p99.9 latencies in microseconds.
    pub commands_by_name: Vec<(&'static str, [u64; 4], [u64; 3])>,
    /// The latency of all commands except blocking and administrative commands.
    pub command_latency: Histogram,
    /// The latency of WAL writes, with their fsync.
    pub fsync_latency: Histogram,
    /// The counters of the value cache.
    pub values: crate::value_cache::ValueCounters,
    /// Error replies, by error code.
    pub errors: base::OrdMap<String, u64>,
    /// ACL denials by reason: authentication, command, key, channel.
    pub access_denied: [u64; 4],
    /// Bytes received from clients.
    pub bytes_in: u64,
    /// Bytes sent to clients.
    pub bytes_out: u64,
    /// Keys found by reads.
    pub keyspace_hits: u64,
    /// Keys not found by reads.
    pub keyspace_misses: u64,
    /// Keys expired.
    pub expired: u64,
    /// Keys evicted.
    pub evicted: u64,
    /// Deleted keys and large collections that are waiting to be freed lazily.
    pub lazy_free_pending: u64,
    /// Deleted keys and large collections that have been freed lazily.
    pub lazy_freed: u64,
    /// Operations that changed this node's replicas since the last SAVE or BGSAVE.
    pub changes: u64,
    /// Clients disconnected because of `maxmemory-clients`.
    pub clients_evicted: u64,
    /// Subscribers disconnected because they may have missed a message.
    pub missed_message_disconnections: u64,
    /// Published messages that this node had to fetch, from their origin or from another node.
    pub messages_fetched: u64,
    /// Entries proposed by this node as a leader.
    pub proposals: u64,
    /// Write requests submitted to the disk.
    pub disk_writes: u64,
    /// Reads served under a lease.
    pub lease_reads: u64,
    /// Reads that needed a quorum round (ReadIndex).
    pub read_index_reads: u64,
    /// Linearizable reads served by a follower.
    pub follower_reads: u64,
    /// Reads that a follower had to leave to the leader.
    pub follower_read_fallbacks: u64,
    /// Reads served with bounded staleness.
    pub stale_reads: u64,
    /// Elections that this node has won.
    pub elections_won: u64,
    /// Snapshots taken of local replicas.
    pub snapshots_taken: u64,
    /// Snapshots installed from other nodes.
    pub snapshots_installed: u64,
    /// Statistics of cross-shard transactions.
    pub transactions: TransactionStats,
    /// The state of admission control.
    pub admission: AdmissionStats,
    /// The state of search.
    pub search: SearchStats,
}

/// The state of search on this node.
#[derive(Clone, Copy, Debug, Default)]
pub struct SearchStats {
    /// The indexes of all databases.
    pub indexes: u64,
    /// The indexes that a local replica is building.
    pub building: u64,
    /// The indexes that are being built and were complete before.
    pub rebuilding: u64,
    /// The documents in the local replicas' indexes.
    pub documents: u64,
    /// The writes that the local replicas couldn't index.
    pub failures: u64,
    /// The size of the local replicas' indexes.
    pub memory_bytes: u64,
    /// The open cursors.
    pub cursors: u64,
}

/// The state of admission control.
#[derive(Clone, Copy, Debug, Default)]
pub struct AdmissionStats {
    /// Clients whose next command waits.
    pub waiting: u64,
    /// How long the first waiting client has waited.
    pub wait_ms: u64,
    /// The cost of the admitted commands that are unanswered.
    pub load: u64,
    /// The load at which commands wait.
    pub limit: u64,
}

/// This node's statistics of cross-shard transactions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TransactionStats {
    /// Transactions and atomic reads that this node's clients are waiting for.
    pub in_flight: u64,
    /// Transactions currently prepared, with their keys locked, in shards that this node leads.
    pub prepared: u64,
    /// Transactions and atomic reads waiting for locks in shards that this node leads.
    pub waiting: u64,
    /// Single-shard commands of this node's clients that are waiting for transactions' locks.
    pub parked: u64,
    /// Transactions begun for this node's clients.
    pub begun: u64,
    /// Begun transactions that have committed.
    pub committed: u64,
    /// Begun transactions that are known not to have been executed.
    pub not_executed: u64,
    /// Begun transactions whose outcome is unknown.
    pub unknown: u64,
    /// One-phase commits, where this node has the only replica of all shards involved. Not counted in
    /// `begun`.
    pub in_one_phase: u64,
    /// Attempts after the first, each under a new transaction id.
    pub retries: u64,
    /// Atomic cross-shard reads, which log nothing.
    pub reads: u64,
    /// Attempts of atomic cross-shard reads after the first.
    pub read_retries: u64,
    /// Prepares logged by shards that this node leads.
    pub prepares: u64,
    /// Prepares that had to wait for locks, in shards that this node leads.
    pub waits: u64,
    /// Prepares that were rejected without being logged, in shards that this node leads.
    pub rejected: u64,
    /// Prepared transactions whose recovery a shard led by this node began, because their coordinator was
    /// silent.
    pub recoveries: u64,
    /// Single-shard commands that had to wait for locks.
    pub parked_total: u64,
}

impl TransactionStats {
    /// Quorum rounds that clients have waited for: one per attempt.
    pub fn rounds(&self) -> u64 {
        self.begun + self.retries
    }
}

/// Counts of scripts and functions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ScriptStats {
    /// Scripts that this node can run by their SHA-1.
    pub scripts: usize,
    /// Functions of all libraries.
    pub functions: usize,
    /// Libraries.
    pub libraries: usize,
}
