//! The read model: this node's view of the cluster and of itself at one point in time. INFO, CLUSTER,
//! `sihai status`, the readiness probe, the metrics and the console all render this one structure, so they
//! can't disagree.

use crate::backup::{BackupStatus, StoppedBackupStatus};
use crate::comparison::ComparisonStatus;
use crate::replication::ReplicationStatus;
use base::{GroupId, Index, NodeId, ReplicaId, Term, UnixMillis};
use catalog::member::Addresses;
use catalog::memory::MemoryLimits;
use catalog::settings::failover::ClusterEmulation;
use env::api::SystemStats;
use env::faults::Fault;
use env::peer::Health;
use env::stats::{Counters, ScriptStats};

/// The complete status.
#[derive(Clone, Debug, Default)]
pub struct Status {
    /// The cluster's id.
    pub cluster: u128,
    /// The reporting node.
    pub me: NodeId,
    /// The sizes of this node's keys. Filled in only for `INFO keysizes`.
    pub key_sizes: crate::key_sizes::KeySizes,
    /// Scripts and functions.
    pub scripts: ScriptStats,
    /// The placement epoch.
    pub epoch: u64,
    /// How many shards the slots are spread over.
    pub shards: u32,
    /// The desired number of replicas per shard at the current cluster size.
    pub replicas_wanted: usize,
    /// All members, by id.
    pub nodes: Vec<NodeStatus>,
    /// All groups, the meta group first.
    pub groups: Vec<GroupStatus>,
    /// All databases that have keys or were declared.
    pub databases: Vec<DatabaseStatus>,
    /// The replication state of available databases; `None` until the local group has started.
    pub available: Option<AvailableStatus>,
    /// Whether every shard can be served through this node, and none has lost a replica for good.
    pub ready: bool,
    /// The reasons why the node isn't ready, as sentences.
    pub not_ready: Vec<String>,
    /// The elections and moves of replicas in progress that leave the node ready, as sentences.
    pub changes: Vec<String>,
    /// Why clients of consistent databases should use another node, if they should.
    pub not_serving: Option<&'static str>,
    /// Why clients of available databases should use another node, if they should.
    pub not_serving_available: Option<&'static str>,
    /// Whether the node is about to exit.
    pub draining: bool,
    /// Whether the node was removed from the cluster.
    pub removed: bool,
    /// The node that Sentinel clients are sent to; `None` if this node knows no healthy node.
    pub primary: Option<NodeId>,
    /// `cluster-emulation`.
    pub emulation: ClusterEmulation,
    /// Sentences about the faults, full disks and reached memory limits of all members.
    pub warnings: Vec<String>,
    /// The continuous backup, if there is one.
    pub backup: Option<BackupStatus>,
    /// The last continuous backup, while no backup is running.
    pub stopped_backup: Option<StoppedBackupStatus>,
    /// The running or the last comparison of replicas.
    pub comparison: Option<ComparisonStatus>,
    /// The peers whose messages this node drops (DEBUG DROP).
    pub dropped_peers: Vec<NodeId>,
    /// The round-trip delay of DEBUG DELAY.
    pub link_delay_ms: u64,
    /// The cluster version.
    pub cluster_version: u32,
    /// Whether `cluster-version-hold` keeps the cluster version from rising.
    pub cluster_version_hold: bool,
    /// The bytes of data that this node may hold under its process's memory cap, if that applies.
    pub memory_limit_bytes: Option<u64>,
    /// How the memory cap is divided; empty without a cap.
    pub memory_shares: Vec<MemoryShare>,
    /// This node's value cache, if it has one.
    pub value_cache: Option<env::value_cache::ValueStats>,
    /// Whether it is certain that no user has stored anything here: no key, function, user or named database.
    pub is_empty: bool,
    /// The settings of placement that aren't met.
    pub notes: Vec<String>,
    /// The setting `auto-balance`.
    pub auto_balance: bool,
    /// Whether this node runs the balancer, and the balancer may yet move something.
    pub is_balancing: bool,
    /// Whether the node has just started and doesn't yet know whether its shards serve.
    pub loading: bool,
    /// The bytes of snapshots and log that the starting node has loaded, and their total.
    pub loading_bytes: (u64, u64),
    /// Counters of this node since its start.
    pub counters: Counters,
    /// The Redis replicas that follow this node.
    pub replication: ReplicationStatus,
    /// The cluster-wide memory settings.
    pub memory: MemoryLimits,
    /// The driver's latest system statistics.
    pub system: SystemStats,
    /// The size of the WAL on disk.
    pub log_bytes: u64,
    /// Directories that failed or differ and are being repaired.
    pub mirrors_degraded: Vec<String>,
    /// The wall clock at this moment.
    pub wall: UnixMillis,
    /// The number of this node's incarnation.
    pub incarnation: u64,
    /// Milliseconds since this node started.
    pub uptime_ms: u64,
    /// The release.
    pub version: &'static str,
}

impl Status {
    /// Whether the node is ready, and no change is in progress.
    pub fn is_settled(&self) -> bool {
        self.ready && self.changes.is_empty()
    }

    /// The member with this id.
    pub fn node(&self, id: NodeId) -> Option<&NodeStatus> {
        self.nodes.iter().find(|node| node.id == id)
    }
}

/// One member.
#[derive(Clone, Debug, Default)]
pub struct NodeStatus {
    /// The member's id.
    pub id: NodeId,
    /// The first engine of the member's process; `None` if the member is that engine.
    pub host: Option<NodeId>,
    /// The member's addresses.
    pub addresses: Addresses,
    /// The member's `--sentinel-port`, if it has such a port and has been heard.
    pub sentinel_port: Option<u16>,
    /// Whether this node has a link to the member, and has heard from it recently. True for this node itself.
    pub connected: bool,
    /// Whether clients should avoid the member, because it is starting, silent, cut off, draining or faulty.
    pub not_serving: bool,
    /// The member's zone.
    pub zone: Option<String>,
    /// Milliseconds since the last contact; 0 for this node.
    pub silent_ms: u64,
    /// How many groups the member leads, as far as this node knows.
    pub leads: usize,
    /// The number of replicas placed on the member.
    pub replicas: usize,
    /// How far the member's wall clock is ahead of this node's, in milliseconds, if known.
    pub clock_ahead_ms: Option<i64>,
    /// The smoothed round-trip time to the member, if the time is known and the link is up.
    pub rtt_us: Option<u64>,
    /// The state of the member's disk and memory.
    pub health: Health,
    /// The faults that the member reports.
    pub faults: Vec<Fault>,
    /// The bytes of data that the member holds, and the bytes that it may hold, if it has reported them.
    pub memory: Option<(u64, u64)>,
    /// The bytes of the member's data once the moves in progress have ended.
    pub planned_bytes: Option<u64>,
    /// Whether the member is at `maxmemory` with nothing to evict.
    pub is_at_maxmemory: bool,
    /// The databases that are at their own limit on the member, with nothing to evict.
    pub full_databases: Vec<String>,
}

impl NodeStatus {
    /// Whether writes that add data to the member get `OOM`.
    pub fn is_refusing_writes(&self) -> bool {
        self.is_at_maxmemory || self.health.memory_full() || !self.full_databases.is_empty()
    }

    /// Sentences about the member's faults and capacity.
    pub fn warnings(&self) -> impl Iterator<Item = String> {
        self.faults.iter().map(|fault| fault.describe(self.id)).chain(self.health.warnings(self.id))
    }
}

/// One group, as this node sees it.
#[derive(Clone, Debug, Default)]
pub struct GroupStatus {
    /// The group's id.
    pub group: GroupId,
    /// The shard's slots as inclusive ranges; empty for the meta group.
    pub slots: Vec<(u16, u16)>,
    /// The group's leader, as far as this node knows.
    pub leader: Option<NodeId>,
    /// The newest term this node knows of.
    pub term: Term,
    /// The group's replicas.
    pub replicas: Vec<ReplicaStatus>,
    /// This node's replica, if it has one.
    pub local: Option<LocalReplica>,
    /// Whether this node leads the group, and the group's replicas match the catalog's placement.
    pub is_settled: bool,
    /// The new shard that is being split off this shard.
    pub splits_into: Option<GroupId>,
    /// The nodes that are to get a voting replica. Known only if this node has a replica.
    pub arriving: Vec<NodeId>,
    /// The nodes that are to lose their voting replica.
    pub leaving: Vec<NodeId>,
}

/// One replica of a group.
#[derive(Clone, Copy, Debug, Default)]
pub struct ReplicaStatus {
    /// The replica's id.
    pub id: ReplicaId,
    /// Whether the replica votes.
    pub voter: bool,
    /// The highest index known to be durable on the replica. Known only to the leader.
    pub durable: Option<Index>,
}

/// This node's replica of a group.
#[derive(Clone, Copy, Debug, Default)]
pub struct LocalReplica {
    /// Whether the replica leads.
    pub leads: bool,
    /// The last entry of the replica's log.
    pub last: Index,
    /// The last entry known to be committed.
    pub committed: Index,
    /// The last entry applied.
    pub applied: Index,
    /// Keys in all databases.
    pub keys: u64,
    /// Memory of the keyspace.
    pub memory_bytes: u64,
    /// Keys that were evicted while the replica led.
    pub evicted: u64,
    /// The size of the log since the last snapshot.
    pub log_bytes: u64,
    /// The requests that the replica has served or proposed as leader.
    pub requests: u64,
}

/// One database, summed over this node's replicas.
#[derive(Clone, Debug, Default)]
pub struct DatabaseStatus {
    /// The index that clients SELECT.
    pub index: u32,
    /// The database's name; empty if the database was never declared.
    pub name: String,
    /// `open` or `closing`.
    pub state: &'static str,
    /// The node of a local database. This is the reporting node if that node has the database.
    pub home: Option<NodeId>,
    /// For a local database, all members that have the database.
    pub homes: Vec<NodeId>,
    /// The memory that the database takes on this node.
    pub memory_bytes: u64,
    /// The database's own memory limit; 0 if it has none.
    pub maxmemory: u64,
    /// The eviction policy in force for the database.
    pub policy: &'static str,
    /// The database's mode: `consistent`, `available` or `local`.
    pub mode: &'static str,
    /// Keys in this node's replicas.
    pub keys: u64,
    /// The keys in this node's replicas that have a TTL.
    pub volatile: u64,
}

/// This node's replica of the available databases, and its peers' replication lag.
#[derive(Clone, Debug, Default)]
pub struct AvailableStatus {
    /// Whether writes are synced every second rather than before the reply.
    pub every_second: bool,
    /// The other nodes, by id.
    pub peers: Vec<PeerLag>,
    /// Keys, including those of which only CRDT metadata remains.
    pub keys: u64,
    /// The CRDT elements of those keys.
    pub elements: u64,
    /// Remote changes that are known to be missing here.
    pub gaps: u64,
    /// Incarnations in the causal context.
    pub origins: u64,
    /// Memory of the materialized values, including local databases.
    pub materialized_bytes: u64,
    /// Memory of the CRDT metadata.
    pub memory_bytes: u64,
    /// The number of concurrent writes detected.
    pub conflicts: u64,
    /// The state of this node's clock relative to the others', as one word.
    pub clock: &'static str,
    /// The number of anti-entropy repairs.
    pub repairs: u64,
    /// The progress of a large repair: entries in sync, total entries, source nodes.
    pub fetching: Option<(u64, u64, u64)>,
    /// Whether this node was removed, and a member has all its writes.
    pub is_handed_over: bool,
}

/// How far a peer is behind this node in the available databases.
#[derive(Clone, Debug, Default)]
pub struct PeerLag {
    /// The peer.
    pub node: NodeId,
    /// Whether the failure detector considers the peer alive.
    pub alive: bool,
    /// The number of changes that the peer lacked at its last report.
    pub missing: Option<u64>,
    /// The age of the oldest change that the peer lacked.
    pub age_ms: Option<u64>,
    /// The time since the peer's last report.
    pub report_age_ms: Option<u64>,
    /// How far the peer's clock is ahead of this node's.
    pub clock_ahead_ms: Option<i64>,
}

/// One kind of memory under a cap.
#[derive(Clone, Copy, Debug)]
pub struct MemoryShare {
    /// `data`, `requests`, `output`, or `other` for the rest of the resident memory.
    pub name: &'static str,
    /// The bytes in use.
    pub used_bytes: u64,
    /// The part of the cap that is meant for this share.
    pub limit_bytes: u64,
}
