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
    /// The reasons why it isn't ready, as sentences.
    pub not_ready: Vec<String>,
    /// The elections and moves of replicas in progress that leave the node ready, as sentences.
    pub changes: Vec<String>,
    /// Why clients of consistent databases should use another node, if they should.
    pub not_serving: Option<&'static str>,
    /// The same for available databases.
    pub not_serving_available: Option<&'static str>,
    /// Whether the node is about to exit.
    pub draining: bool,
    /// Whether it was removed from the cluster.
    pub removed: bool,
    /// The node that Sentinel clients are sent to, unless this node knows no healthy one.
    pub primary: Option<NodeId>,
    /// `cluster-emulation`.
    pub emulation: ClusterEmulation,
    /// Sentences about the faults, full disks and reached memory limits of all members.
    pub warnings: Vec<String>,
    /// The continuous backup, if there is one.
    pub backup: Option<BackupStatus>,
    /// The last one, while there is none.
    pub stopped_backup: Option<StoppedBackupStatus>,
    /// The running or the last comparison of replicas.
    pub comparison: Option<ComparisonStatus>,
    /// The peers whose messages this node drops (DEBUG DROP).
    pub dropped_peers: Vec<NodeId>,
    /// The round-trip delay of DEBUG DELAY.
    pub link_delay_ms: u64,
    /// The cluster version.
    pub cluster_version: u32,
    /// Whether `cluster-version-hold` keeps it from rising.
    pub cluster_version_hold: bool,
    /// The bytes of data that this node may hold under its process's memory cap, if that applies.
    pub memory_limit_bytes: Option<u64>,
    /// How the memory cap is divided. It is empty without a cap.
    pub memory_shares: Vec<MemoryShare>,
    /// Its value cache, if it has one.
    pub value_cache: Option<env::value_cache::ValueStats>,
    /// Whether it is certain that no user has stored anything here: no key, function, user or named database.
    pub is_empty: bool,
    /// The settings of placement that aren't met.
    pub notes: Vec<String>,
    /// The setting `auto-balance`.
    pub auto_balance: bool,
    /// Whether this node runs the balancer, and that may yet move something.
    pub is_balancing: bool,
    /// Whether the node has just started and doesn't yet know whether its shards serve.
    pub loading: bool,
    /// The bytes of snapshots and log that its start has loaded, and their total.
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
    /// The id of this lifetime of its process.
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
    /// The first engine of its process, unless it is that engine itself.
    pub host: Option<NodeId>,
    /// Its addresses.
    pub addresses: Addresses,
    /// Its `--sentinel-port`, if it has one and has been heard.
    pub sentinel_port: Option<u16>,
    /// Whether this node has a link to it, and has heard from it recently (true for itself).
    pub connected: bool,
    /// Whether clients should use another node: this one is starting, silent, cut off, draining or faulty.
    pub not_serving: bool,
    /// Its zone.
    pub zone: Option<String>,
    /// Milliseconds since the last contact; 0 for this node.
    pub silent_ms: u64,
    /// How many groups it leads, as far as this node knows.
    pub leads: usize,
    /// The number of replicas placed on it.
    pub replicas: usize,
    /// How far its wall clock is ahead of this node's, in milliseconds, if known.
    pub clock_ahead_ms: Option<i64>,
    /// The smoothed round-trip time to it, if it is known and the link is up.
    pub rtt_us: Option<u64>,
    /// Its capacity.
    pub health: Health,
    /// The faults that it reports.
    pub faults: Vec<Fault>,
    /// The bytes of its data, and those that it may hold, if it has reported them.
    pub memory: Option<(u64, u64)>,
    /// The bytes of its data once the moves in progress have ended.
    pub planned_bytes: Option<u64>,
    /// Whether it is at `maxmemory` with nothing to evict.
    pub is_at_maxmemory: bool,
    /// The databases that are at their own limit there, with nothing to evict.
    pub full_databases: Vec<String>,
}

impl NodeStatus {
    /// Whether writes that add data to it get `OOM`.
    pub fn is_refusing_writes(&self) -> bool {
        self.is_at_maxmemory || self.health.memory_full() || !self.full_databases.is_empty()
    }

    /// Sentences about its faults and its capacity.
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
    /// Its leader, as far as this node knows.
    pub leader: Option<NodeId>,
    /// The newest term this node knows of.
    pub term: Term,
    /// Its replicas.
    pub replicas: Vec<ReplicaStatus>,
    /// This node's replica, if it has one.
    pub local: Option<LocalReplica>,
    /// Whether this node leads it, and its replicas are those that the catalog wants.
    pub is_settled: bool,
    /// The shard that is being split off it.
    pub splits_into: Option<GroupId>,
    /// The nodes that are to get a voting replica, if this node has one.
    pub arriving: Vec<NodeId>,
    /// Those that are to lose theirs.
    pub leaving: Vec<NodeId>,
}

/// One replica of a group.
#[derive(Clone, Copy, Debug, Default)]
pub struct ReplicaStatus {
    /// The replica's id.
    pub id: ReplicaId,
    /// Whether it votes.
    pub voter: bool,
    /// The highest index known to be durable on it. Known only to the leader.
    pub durable: Option<Index>,
}

/// This node's replica of a group.
#[derive(Clone, Copy, Debug, Default)]
pub struct LocalReplica {
    /// Whether it leads.
    pub leads: bool,
    /// The last entry of its log.
    pub last: Index,
    /// The last entry known to be committed.
    pub committed: Index,
    /// The last entry applied.
    pub applied: Index,
    /// Keys in all databases.
    pub keys: u64,
    /// Memory of the keyspace.
    pub memory_bytes: u64,
    /// Keys that were evicted while it led.
    pub evicted: u64,
    /// The size of the log since the last snapshot.
    pub log_bytes: u64,
    /// The requests that it has served or proposed as leader.
    pub requests: u64,
}

/// One database, summed over this node's replicas.
#[derive(Clone, Debug, Default)]
pub struct DatabaseStatus {
    /// The index that clients SELECT.
    pub index: u32,
    /// Its name; empty if it was never declared.
    pub name: String,
    /// `open` or `closing`.
    pub state: &'static str,
    /// The node of a local database: this one if it has it.
    pub home: Option<NodeId>,
    /// All members that have it.
    pub homes: Vec<NodeId>,
    /// The memory that it takes on this node.
    pub memory_bytes: u64,
    /// Its own limit for that; 0 if it has none.
    pub maxmemory: u64,
    /// The eviction policy in force for it.
    pub policy: &'static str,
    /// Its mode: `consistent`, `available` or `local`.
    pub mode: &'static str,
    /// Keys in this node's replicas.
    pub keys: u64,
    /// Those of them that have a TTL.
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
    /// Whether the failure detector considers it alive.
    pub alive: bool,
    /// The number of changes that it lacked at its last report.
    pub missing: Option<u64>,
    /// The age of the oldest of those changes.
    pub age_ms: Option<u64>,
    /// The time since its last report.
    pub report_age_ms: Option<u64>,
    /// How far its clock is ahead of this node's.
    pub clock_ahead_ms: Option<i64>,
}

/// One kind of memory under a cap.
#[derive(Clone, Copy, Debug)]
pub struct MemoryShare {
    /// `data`, `requests`, `output`, or `other` for the rest of the resident memory.
    pub name: &'static str,
    /// The bytes in use.
    pub used_bytes: u64,
    /// The part of the cap that is meant for it.
    pub limit_bytes: u64,
}
