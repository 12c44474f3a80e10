//! One node's view of the cluster as JSON, for `SIHAI STATUS` and HTTP. A node serializes a [`Report`], and
//! `sihai status` deserializes it.
//!
//! The names that the manual shows are stable. A field that the previous release lacks needs
//! `#[serde(default)]`, so that the reports of that release's nodes can be read during a rolling upgrade.
//! 128-bit ids are hex strings, because JavaScript numbers can't hold them. Unknown values are `null`.

use crate::backup::{BackupStatus, StoppedBackupStatus};
use crate::comparison::ComparisonStatus;
use crate::format::{
    acknowledged_on_disks, keyspace_bytes, replica_lag, replicas_held, replicas_voting, zones,
};
use crate::model::{AvailableStatus, DatabaseStatus, GroupStatus, NodeStatus, Status};
use crate::value_cache::ValueCacheStatus;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Renders the whole report.
pub fn status_json(status: &Status) -> String {
    serde_json::to_string(&Report::of(status)).expect("every key of a report is a string")
}

/// The whole report.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Report {
    /// The release.
    pub version: String,
    /// The cluster's id, as 32 hex digits.
    pub cluster: String,
    /// The reporting node.
    pub node: u32,
    /// The placement epoch.
    pub epoch: u64,
    /// The wall clock, in Unix milliseconds.
    pub wall_ms: u64,
    /// The time since the node started.
    pub uptime_ms: u64,
    /// Whether every shard can be served through this node, and none has lost a replica for good.
    pub ready: bool,
    /// The reasons why the node isn't ready.
    pub not_ready: Vec<String>,
    /// The elections and moves of replicas in progress that leave the node ready.
    pub changes: Vec<String>,
    /// Whether the node is about to exit.
    pub draining: bool,
    /// The node that Sentinel clients are sent to.
    pub primary: Option<u32>,
    /// The members' zones.
    pub zones: Vec<Zone>,
    /// The full disks and reached memory limits of all members.
    pub warnings: Vec<String>,
    /// The continuous backup, if there is one.
    pub backup: Option<BackupStatus>,
    /// The last continuous backup, while no backup is running.
    pub stopped_backup: Option<StoppedBackupStatus>,
    /// The running or the last comparison of replicas.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub comparison: Option<ComparisonStatus>,
    /// The reporting node's value cache, if it has one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub value_cache: Option<ValueCacheStatus>,
    /// The shares of the reporting node's memory cap, if it has one.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub memory_shares: Vec<MemoryShare>,
    /// The cluster version.
    pub cluster_version: u32,
    /// Whether `cluster-version-hold` keeps the cluster version from rising.
    pub cluster_version_hold: bool,
    /// The settings of placement that aren't met. An unmet setting is no fault.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub notes: Vec<String>,
    /// The setting `auto-balance`.
    pub auto_balance: bool,
    /// Whether the reporting node runs the balancer, and the balancer may yet move something.
    pub balancing: bool,
    /// Whether the node is still starting.
    pub loading: bool,
    /// The number of shards.
    pub shards: u32,
    /// The desired number of replicas per shard.
    pub copies_wanted: usize,
    /// The lowest replica count of any shard.
    pub copies_held: usize,
    /// The lowest voter count of any shard.
    pub copies_voting: usize,
    /// The lowest quorum size of any shard.
    pub acknowledged_on_disks: usize,
    /// All members.
    pub nodes: Vec<Node>,
    /// All groups, the meta group first.
    pub groups: Vec<Group>,
    /// All databases that have keys or were declared.
    pub databases: Vec<Database>,
    /// The replication state of available databases.
    pub available: Option<Available>,
    /// This node's disk.
    pub disk: Disk,
    /// This node's memory and processor time.
    pub machine: Machine,
    /// This node's counters since its start.
    pub counters: Counters,
}

/// One member.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Node {
    /// The member's id.
    pub id: u32,
    /// The first engine of the member's process; usually `id`.
    pub host: u32,
    /// Whether the member is the reporting node.
    pub me: bool,
    /// The member's address for Redis clients.
    pub client: String,
    /// The member's address for other nodes.
    pub peer: String,
    /// The member's HTTP address.
    pub http: String,
    /// Whether the reporting node is connected to the member.
    pub linked: bool,
    /// The time since the last contact.
    pub silent_ms: u64,
    /// The number of groups that the member leads.
    pub leads: usize,
    /// The number of replicas placed on the member.
    pub copies: usize,
    /// How far the member's wall clock is ahead of the reporting node's.
    pub clock_ahead_ms: Option<i64>,
    /// Whether the member's disk is full.
    pub disk_full: bool,
    /// Whether the member has reached the limit that follows from its memory cap.
    pub memory_full: bool,
    /// Whether writes that add data to the member get `OOM`: for its memory cap, `maxmemory`, or a database's
    /// limit.
    pub refusing_writes: bool,
    /// The databases that are at their own limit on the member; empty if the member is at `maxmemory` anyway.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub full_databases: Vec<String>,
    /// The size of the member's data, if the member has reported the size.
    pub data_bytes: Option<u64>,
    /// The size of the member's data once the moves in progress have ended.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub planned_bytes: Option<u64>,
    /// The data that the member may hold: by `maxmemory`, its memory cap, or half of its machine's memory.
    pub capacity_bytes: Option<u64>,
    /// The smoothed round-trip time from the reporting node, if it is known and the link is up.
    pub rtt_us: Option<u64>,
    /// The member's zone.
    pub zone: Option<String>,
    /// Whether clients should use the member.
    pub serving: bool,
    /// The faults that the member reports.
    pub faults: Vec<Fault>,
}

/// A fault of a running node.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Fault {
    /// The fault's kind, as in the metrics.
    pub kind: String,
    /// A sentence that explains the fault and its remedy.
    pub text: String,
    /// The other end of a broken link.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub peer: Option<u32>,
    /// The shard that the fault has stopped on this node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub stopped_shard: Option<u32>,
}

impl Node {
    /// Whether the member is connected, and clients should use it.
    pub fn is_serving(&self) -> bool {
        self.linked && self.serving
    }

    /// Whether the member serves, and could form majorities with the others once node `leaving` is gone.
    pub fn is_fit_without(&self, leaving: u32) -> bool {
        let contradicted = env::faults::Fault::Contradicted(base::GroupId::META).name();
        let impairs =
            |fault: &Fault| fault.kind == contradicted || fault.peer.is_some_and(|it| it != leaving);
        self.is_serving() && !self.faults.iter().any(impairs)
    }
}

/// One zone.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Zone {
    /// The zone's name.
    pub name: String,
    /// Whether every group would keep a majority of connected voters without the zone.
    pub may_be_lost: bool,
}

/// One Raft group.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Group {
    /// The group's id; 0 is the meta group.
    pub group: u32,
    /// The group's name in messages.
    pub name: String,
    /// The group's slots, as inclusive ranges.
    pub slots: Vec<(u16, u16)>,
    /// The node that leads the group.
    pub leader: Option<u32>,
    /// The newest known term.
    pub term: u64,
    /// The group's replicas.
    pub copies: Vec<Replica>,
    /// The reporting node's replica.
    pub own: Option<LocalReplica>,
    /// Whether the reporting node leads the group, and the group's replicas match the catalog's placement.
    pub settled: bool,
    /// The new shard that is being split off this shard.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub splits_into: Option<u32>,
    /// The nodes that are to get a voting replica. Known only if the reporting node has a replica.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub arriving: Vec<u32>,
    /// The nodes that are to lose their voting replica.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub leaving: Vec<u32>,
}

/// One replica of a group.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Replica {
    /// The replica's node.
    pub node: u32,
    /// The number that distinguishes the replica from other replicas on that node.
    pub generation: u32,
    /// Whether the replica votes.
    pub voter: bool,
    /// The highest index that is durable on the replica. Known only to the leader.
    pub durable: Option<u64>,
    /// How many entries the replica is behind. Known only to the leader.
    pub lag: Option<u64>,
}

/// The reporting node's replica of a group.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct LocalReplica {
    /// Whether the replica leads.
    pub leads: bool,
    /// The last entry of the replica's log.
    pub last: u64,
    /// The last entry known to be committed.
    pub committed: u64,
    /// The last entry applied.
    pub applied: u64,
    /// Keys in all databases.
    pub keys: u64,
    /// Memory of the keyspace.
    pub memory_bytes: u64,
    /// The size of the log since the last snapshot.
    pub log_bytes: u64,
    /// The requests that the replica has served or proposed as leader.
    pub requests: u64,
}

/// One database, summed over the reporting node's replicas.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Database {
    /// The index that clients SELECT.
    pub index: u32,
    /// The database's name; empty if the database was never declared.
    pub name: String,
    /// `consistent`, `available` or `local`.
    pub mode: String,
    /// `open` or `closing`.
    pub state: String,
    /// The node of a local database. This is the reporting node if that node has the database.
    pub node: Option<u32>,
    /// The number of keys.
    pub keys: u64,
    /// The number of keys that have a TTL.
    pub volatile: u64,
    /// For a local database, all members that have the database.
    pub nodes: Vec<u32>,
    /// The memory that the database takes.
    pub memory_bytes: u64,
    /// The database's own memory limit; 0 if it has none.
    pub maxmemory: u64,
    /// The eviction policy in force for the database.
    pub maxmemory_policy: String,
}

/// The reporting node's replica of the available databases, and its peers' lag.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Available {
    /// The other nodes.
    pub copies: Vec<PeerLag>,
    /// Keys, including those of which only CRDT metadata remains.
    pub keys: u64,
    /// The CRDT elements of those keys.
    pub elements: u64,
    /// Remote changes that are known to be missing here.
    pub missing_here: u64,
    /// Incarnations in the causal context.
    pub origins: u64,
    /// Memory of the CRDT metadata.
    pub memory_bytes: u64,
    /// The number of concurrent writes detected.
    pub conflicts: u64,
    /// The number of anti-entropy repairs.
    pub repairs: u64,
    /// During a large repair: the entries that are in sync.
    pub fetched: Option<u64>,
    /// During a large repair: all entries.
    pub to_fetch: Option<u64>,
    /// During a large repair: the number of source nodes.
    pub sources: Option<u64>,
    /// Whether this node was removed, and a member has all its writes.
    pub handed_over: bool,
}

/// How far a peer is behind in the available databases.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct PeerLag {
    /// The peer.
    pub node: u32,
    /// Whether the failure detector considers the peer alive.
    pub alive: bool,
    /// The number of changes that the peer lacked at its last report.
    pub missing: Option<u64>,
    /// The age of the oldest change that the peer lacked.
    pub age_ms: Option<u64>,
    /// The time since the peer's last report.
    pub heard_ms: Option<u64>,
}

/// The reporting node's disk.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Disk {
    /// The size of the WAL.
    pub log_bytes: u64,
    /// Free space on the data directory's file system.
    pub free_bytes: u64,
    /// Mirrors that failed or differ.
    pub degraded: Vec<String>,
}

/// The reporting node's memory and processor time.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Machine {
    /// Resident memory of the process.
    pub memory_bytes: u64,
    /// Total memory of the machine.
    pub memory_total_bytes: u64,
    /// The limit for data under the process's memory cap, if that applies.
    pub memory_limit_bytes: Option<u64>,
    /// Memory of the data.
    pub keyspace_bytes: u64,
    /// Processor time in user mode.
    pub cpu_user_us: u64,
    /// Processor time in the kernel.
    pub cpu_system_us: u64,
}

/// One kind of memory under the reporting node's memory cap.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct MemoryShare {
    /// `data`, `requests`, `output`, or `other` for the rest of the resident memory.
    pub name: String,
    /// The bytes in use.
    pub used_bytes: u64,
    /// The part of the cap that is meant for this share.
    pub limit_bytes: u64,
}

/// The reporting node's counters since its start.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Counters {
    /// Clients accepted.
    pub connections: u64,
    /// Clients rejected.
    pub connections_refused: u64,
    /// Commands received from clients.
    pub commands: u64,
    /// Commands forwarded to another node.
    pub forwarded: u64,
    /// Bytes received from clients.
    pub bytes_in: u64,
    /// Bytes sent to clients.
    pub bytes_out: u64,
    /// Keys that reads found.
    pub keyspace_hits: u64,
    /// Keys that reads didn't find.
    pub keyspace_misses: u64,
    /// Keys expired.
    pub expired: u64,
    /// Keys evicted to free memory.
    pub evicted: u64,
    /// Log entries proposed as a leader.
    pub proposals: u64,
    /// Write requests given to the disk.
    pub disk_writes: u64,
    /// Reads answered under a lease.
    pub lease_reads: u64,
    /// Reads that needed a quorum round (ReadIndex).
    pub round_reads: u64,
    /// Linearizable reads served by a follower.
    pub follower_reads: u64,
    /// Reads that a follower had to leave to the leader.
    pub follower_read_fallbacks: u64,
    /// Reads served with bounded staleness.
    pub stale_reads: u64,
    /// Elections won.
    pub elections_won: u64,
    /// Snapshots taken of local replicas.
    pub snapshots_taken: u64,
    /// Snapshots installed from other nodes.
    pub snapshots_installed: u64,
    /// Errors answered.
    pub errors_total: u64,
    /// Clients connected now.
    pub clients: u64,
    /// Clients whose next command waits for admission.
    pub admission_waiting: u64,
    /// How long the first client in the admission queue has waited.
    pub admission_wait_ms: u64,
    /// Error replies, by error code.
    pub errors: BTreeMap<String, u64>,
}

impl Report {
    /// Why the node isn't ready, and the changes in progress. There are none in a settled cluster.
    pub fn unsettled(&self) -> impl Iterator<Item = &String> {
        self.not_ready.iter().chain(&self.changes)
    }

    /// The report of a status.
    pub fn of(status: &Status) -> Self {
        Self {
            version: status.version.into(),
            cluster: format!("{:032x}", status.cluster),
            node: status.me.0,
            epoch: status.epoch,
            wall_ms: status.wall.0,
            uptime_ms: status.uptime_ms,
            ready: status.ready,
            not_ready: status.not_ready.clone(),
            changes: status.changes.clone(),
            draining: status.draining,
            primary: status.primary.map(|node| node.0),
            zones: zones(status)
                .into_iter()
                .map(|(name, may_be_lost)| Zone { name: name.into(), may_be_lost })
                .collect(),
            warnings: status.warnings.clone(),
            backup: status.backup.clone(),
            stopped_backup: status.stopped_backup.clone(),
            comparison: status.comparison.clone(),
            value_cache: status.value_cache.as_ref().map(ValueCacheStatus::of),
            memory_shares: status.memory_shares.iter().map(MemoryShare::of).collect(),
            cluster_version: status.cluster_version,
            cluster_version_hold: status.cluster_version_hold,
            notes: status.notes.clone(),
            auto_balance: status.auto_balance,
            balancing: status.is_balancing,
            loading: status.loading,
            shards: status.shards,
            copies_wanted: status.replicas_wanted,
            copies_held: replicas_held(status),
            copies_voting: replicas_voting(status),
            acknowledged_on_disks: acknowledged_on_disks(status),
            nodes: status.nodes.iter().map(|node| Node::of(node, status)).collect(),
            groups: status.groups.iter().map(Group::of).collect(),
            databases: status.databases.iter().map(Database::of).collect(),
            available: status.available.as_ref().map(Available::of),
            disk: Disk {
                log_bytes: status.log_bytes,
                free_bytes: status.system.disk_free_bytes.unwrap_or(0),
                degraded: status.mirrors_degraded.clone(),
            },
            machine: Machine {
                memory_bytes: status.system.memory_bytes,
                memory_total_bytes: status.system.memory_total_bytes,
                memory_limit_bytes: status.memory_limit_bytes,
                keyspace_bytes: keyspace_bytes(status),
                cpu_user_us: status.system.cpu_us.0,
                cpu_system_us: status.system.cpu_us.1,
            },
            counters: Counters::of(&status.counters),
        }
    }
}

impl Node {
    fn of(node: &NodeStatus, status: &Status) -> Self {
        Self {
            id: node.id.0,
            host: node.host.unwrap_or(node.id).0,
            me: node.id == status.me,
            client: node.addresses.client.clone(),
            peer: node.addresses.peer.clone(),
            http: node.addresses.http.clone(),
            linked: node.connected,
            silent_ms: node.silent_ms,
            leads: node.leads,
            copies: node.replicas,
            clock_ahead_ms: node.clock_ahead_ms,
            disk_full: node.health.disk_full,
            memory_full: node.health.memory_full(),
            refusing_writes: node.is_refusing_writes(),
            full_databases: if node.is_at_maxmemory { Vec::new() } else { node.full_databases.clone() },
            data_bytes: node.memory.map(|(used, _)| used),
            planned_bytes: node.planned_bytes,
            capacity_bytes: node.memory.map(|(_, capacity)| capacity),
            rtt_us: node.rtt_us,
            zone: node.zone.clone(),
            serving: !node.not_serving,
            faults: (node.faults.iter())
                .map(|fault| Fault {
                    kind: fault.name().into(),
                    text: fault.describe(node.id),
                    peer: if let env::faults::Fault::Unheard(peer) = fault { Some(peer.0) } else { None },
                    stopped_shard: if let env::faults::Fault::ShardStopped(shard) = fault {
                        Some(shard.0)
                    } else {
                        None
                    },
                })
                .collect(),
        }
    }
}

impl Group {
    /// Whether the reporting node leads the group.
    pub fn is_led_here(&self) -> bool {
        self.own.as_ref().is_some_and(|own| own.leads)
    }

    /// Whether `copies` are the group's actual replicas. Otherwise `copies` shows the catalog's placement.
    pub fn knows_replicas(&self) -> bool {
        self.own.as_ref().is_some_and(|own| own.applied > 0)
    }

    fn of(group: &GroupStatus) -> Self {
        let last = group.local.map(|local| local.last);
        let replicas = group.replicas.iter().map(|replica| Replica {
            node: replica.id.node.0,
            generation: replica.id.generation,
            voter: replica.voter,
            durable: replica.durable.map(|index| index.0),
            lag: replica_lag(replica.durable, last),
        });
        let own = group.local.map(|local| LocalReplica {
            leads: local.leads,
            last: local.last.0,
            committed: local.committed.0,
            applied: local.applied.0,
            keys: local.keys,
            memory_bytes: local.memory_bytes,
            log_bytes: local.log_bytes,
            requests: local.requests,
        });
        Self {
            group: group.group.0,
            name: group.group.to_string(),
            slots: group.slots.clone(),
            leader: group.leader.map(|leader| leader.0),
            term: group.term.0,
            copies: replicas.collect(),
            own,
            settled: group.is_settled,
            splits_into: group.splits_into.map(|child| child.0),
            arriving: group.arriving.iter().map(|node| node.0).collect(),
            leaving: group.leaving.iter().map(|node| node.0).collect(),
        }
    }
}

impl Database {
    fn of(database: &DatabaseStatus) -> Self {
        Self {
            index: database.index,
            name: database.name.clone(),
            mode: database.mode.into(),
            state: database.state.into(),
            node: database.home.map(|home| home.0),
            keys: database.keys,
            volatile: database.volatile,
            nodes: database.homes.iter().map(|home| home.0).collect(),
            memory_bytes: database.memory_bytes,
            maxmemory: database.maxmemory,
            maxmemory_policy: database.policy.into(),
        }
    }
}

impl Available {
    fn of(available: &AvailableStatus) -> Self {
        let peers = available.peers.iter().map(|peer| PeerLag {
            node: peer.node.0,
            alive: peer.alive,
            missing: peer.missing,
            age_ms: peer.age_ms,
            heard_ms: peer.report_age_ms,
        });
        Self {
            copies: peers.collect(),
            keys: available.keys,
            elements: available.elements,
            missing_here: available.gaps,
            origins: available.origins,
            memory_bytes: available.memory_bytes,
            conflicts: available.conflicts,
            repairs: available.repairs,
            fetched: available.fetching.map(|(done, ..)| done),
            to_fetch: available.fetching.map(|(_, all, _)| all),
            sources: available.fetching.map(|(.., sources)| sources),
            handed_over: available.is_handed_over,
        }
    }
}

impl MemoryShare {
    fn of(share: &crate::model::MemoryShare) -> Self {
        Self { name: share.name.into(), used_bytes: share.used_bytes, limit_bytes: share.limit_bytes }
    }
}

impl Counters {
    fn of(counters: &env::stats::Counters) -> Self {
        Self {
            connections: counters.connections,
            connections_refused: counters.connections_refused,
            commands: counters.commands,
            forwarded: counters.forwarded,
            bytes_in: counters.bytes_in,
            bytes_out: counters.bytes_out,
            keyspace_hits: counters.keyspace_hits,
            keyspace_misses: counters.keyspace_misses,
            expired: counters.expired,
            evicted: counters.evicted,
            proposals: counters.proposals,
            disk_writes: counters.disk_writes,
            lease_reads: counters.lease_reads,
            follower_reads: counters.follower_reads,
            follower_read_fallbacks: counters.follower_read_fallbacks,
            stale_reads: counters.stale_reads,
            round_reads: counters.read_index_reads,
            elections_won: counters.elections_won,
            snapshots_taken: counters.snapshots_taken,
            snapshots_installed: counters.snapshots_installed,
            errors_total: counters.errors.values().sum(),
            clients: counters.clients,
            admission_waiting: counters.admission.waiting,
            admission_wait_ms: counters.admission.wait_ms,
            errors: counters.errors.clone().into_iter().collect(),
        }
    }
}
