//! The settings that a driver gives its node.

use super::{Addresses, Bugs, PeerAddress, ValueCache};
use base::Duration;
use catalog::CLUSTER_VERSION;
use catalog::balance::Thresholds;
use catalog::seeds::Seeds;
use catalog::state::{InitialCluster, Timing};

/// A node's configuration, given at startup.
#[derive(Clone, Debug)]
pub struct Config {
    /// The addresses that the node advertises.
    pub addresses: Addresses,
    /// Whether the host part of `addresses` is a guess: the node listens on all interfaces and none was
    /// configured.
    pub guesses_address: bool,
    /// The first engine of the node's process, with its current address; `None` if the node is that engine.
    pub host: Option<PeerAddress>,
    /// The peer addresses of the nodes that form the cluster together, if they were given.
    pub initial_members: Vec<String>,
    /// The node's zone. With `None`, the node keeps the zone that the catalog has for it.
    pub zone: Option<String>,
    /// How long a stopping node keeps serving, so that load balancers and clients can move away.
    pub drain_delay: Duration,
    /// The number of shards of a new cluster; ignored in an existing cluster.
    pub shards: u32,
    /// Further initial settings of a new cluster; ignored in an existing cluster.
    pub seeds: Seeds,
    /// The seed of all random choices.
    pub seed: u64,
    /// The longest that a request waits for its reply.
    pub request_timeout: Duration,
    /// The longest that a script's call takes. A script's first execution doesn't count towards
    /// `request_timeout`.
    pub script_timeout: Duration,
    /// A follower starts an election after this long without hearing from a leader (randomized up to twice as
    /// long).
    pub election_timeout: Duration,
    /// The followers' promises not to vote, on which leases rest. The node sets this field once the cluster's
    /// election timeout has changed.
    pub promises: Option<raft::Promises>,
    /// The interval between heartbeats of an idle leader.
    pub heartbeat_interval: Duration,
    /// The highest cluster version that this node supports: its release's version, except in upgrade tests.
    pub cluster_version_max: u32,
    /// Whether this node sets `cluster-version-hold` when it starts, before the cluster version can rise.
    pub hold_cluster_version: bool,
    /// This engine's share of the memory that the system allows the process (cgroup, rlimit), if that is
    /// capped.
    pub memory_cap_bytes: Option<u64>,
    /// The number of engines that share the process's memory cap.
    pub memory_cap_shares: u64,
    /// The settings of the value cache, if values may leave memory.
    pub value_cache: Option<ValueCache>,
    /// A link that is silent for this long is replaced. Defaults to two election timeouts.
    pub link_timeout: Option<Duration>,
    /// The maximum clock rate difference between nodes, in thousandths. Leases are shortened by this share.
    pub clock_drift_permille: u32,
    /// Whether a leader answers reads under its lease, without a round. That is safe only if no clock stands
    /// still. A node starts with the value for a cluster that it creates, and then follows its catalog.
    pub lease_reads: bool,
    /// The maximum offset of this node's wall clock from the majority's. With a larger offset, the node
    /// neither leads nor expires keys.
    pub clock_skew_max: Duration,
    /// After this long, no delta sent by an ended incarnation or a removed node is assumed to be still in
    /// flight.
    pub delta_lifetime_max: Duration,
    /// How long a removed node that can't be reached may still hand over its available data.
    pub handover_time_max: Duration,
    /// How long expired keys of available databases are kept for an unreachable node, which may have extended
    /// their TTLs.
    pub absence_max: Duration,
    /// A group's log is compacted once it is larger than both this size and the group's last snapshot.
    pub log_bytes_max: u64,
    /// With more WAL segments than this, groups that still need the oldest segment take snapshots, so that
    /// the segment can be freed.
    pub log_segments_max: u32,
    /// Whether the WAL may exceed `log_segments_max`, up to half of the size of the snapshots.
    pub log_grows_with_data: bool,
    /// The bytes of entries that a group caches in memory for slightly lagging followers.
    pub log_cache_bytes: u64,
    /// The bytes of applied entries that all replicas together keep until a continuous backup has them.
    pub backup_backlog_bytes: u64,
    /// How often a continuous backup stores a mark while nothing changes.
    pub backup_idle_interval: Duration,
    /// The file with the encryption key that a continuous backup adopts if it is started without a key.
    pub backup_key_file: Option<String>,
    /// The approximate size limit of one append message. A message always carries at least one entry, however
    /// large.
    pub append_bytes_max: usize,
    /// The size of the pieces into which a large operation is split. At least 1.
    pub piece_bytes: usize,
    /// The most that one command, one transaction or a script's writes to one shard may take.
    pub write_bytes_max: usize,
    /// The approximate size of a snapshot chunk.
    pub snapshot_chunk_bytes: usize,
    /// Scripts and cross-shard commands read values of at least this size from the local replica, instead of
    /// having the leader send the values. At `u64::MAX`, nothing is read from a local follower.
    pub local_read_bytes_min: u64,
    /// Scripts take turns for cold values as if `loaded-bytes-max` were at most this. For simulations.
    pub reserved_value_bytes_max: u64,
    /// Scripts take turns for copies of resident values from about this size on. For simulations.
    pub reserved_copy_bytes_max: u64,
    /// Large requests take turns within budgets of this size, instead of the cap's shares. For simulations.
    pub budget_bytes: Option<u64>,
    /// Leaders grant no memory to a third of their entries, so that requests overdraw and are repeated. For
    /// simulations.
    pub starves_entries: bool,
    /// The cost of a round trip to another node, in bytes. If a script's command needs a larger value, and
    /// the script's node has no replica of the value, the command travels to the value.
    pub round_trip_bytes: u32,
    /// A script that needs more instructions moves from the engine's thread to a worker.
    pub inline_instructions_max: u64,
    /// A shard's operation that walks over more bytes than this runs on another thread.
    pub inline_work_bytes_max: u64,
    /// A client of any class with more pending output than this is disconnected. Reading from the client
    /// pauses at a fraction of this limit.
    pub client_output_bytes_max: usize,
    /// The output buffer limits by client class (`client-output-buffer-limit`).
    pub output_limits: OutputLimits,
    /// A client that sends nothing and waits for nothing is disconnected after this long. Zero means never.
    pub idle_timeout: Duration,
    /// Commands that take at least this long enter the slow log. `None` disables the slow log.
    pub slow_log_threshold: Option<Duration>,
    /// How many commands the slow log keeps.
    pub slow_log_entries_max: usize,
    /// The log of large requests.
    pub large_requests: SizeLogLimits,
    /// The log of large replies.
    pub large_replies: SizeLogLimits,
    /// The threshold of the LATENCY monitor. Zero disables the monitor.
    pub latency_threshold: Duration,
    /// A script that runs for this long is logged; zero means never. Scripts block no other client, so no
    /// client gets a BUSY error.
    pub busy_threshold: Duration,
    /// Reading from a client pauses when it has this many unanswered commands.
    pub client_pending_max: usize,
    /// Reading from a client pauses when its unanswered commands take this many bytes, until all are
    /// answered.
    pub client_pending_bytes_max: usize,
    /// The range of the load that the node admits.
    pub admission: AdmissionLimits,
    /// The balancer's thresholds.
    pub balance: Thresholds,
    /// The number of idle groups that one tick visits.
    pub idle_groups_per_tick: usize,
    /// The size limit of the CLIENT TRACKING table, beyond which keys are invalidated to make room. 0 means
    /// no limit.
    pub tracking_keys_max: usize,
    /// How many clients may be connected.
    pub clients_max: usize,
    /// The number of clients that the operating system allows. CONFIG SET can't raise `maxclients` above it.
    pub clients_os_max: usize,
    /// Whether remote clients are rejected as long as no password is set.
    pub protected_mode: bool,
    /// Whether the ports take TLS.
    pub has_tls: bool,
    /// The number of threads on which the driver serves clients' sockets.
    pub io_threads: usize,
    /// The port on which the node acts only as a Sentinel, if any.
    pub sentinel_port: Option<u16>,
    /// How many entries ACL LOG keeps.
    pub acl_log_length_max: usize,
    /// The order in which a connection's pipelined commands take effect.
    pub pipeline_order: PipelineOrder,
    /// The version in `sihai version` and INFO.
    pub version: &'static str,
    /// The groups of a new cluster draw their first index and term at random, up to this number. The
    /// simulator raises the number, so that code which confuses two such values fails.
    pub log_start_max: u64,
    /// Injected bugs, with which the simulator proves that it would detect such bugs.
    pub bugs: Bugs,
}

/// The range of the admission limit. A small command counts as 1.
#[derive(Clone, Copy, Debug)]
pub struct AdmissionLimits {
    /// The lowest limit.
    pub min: u64,
    /// The limit of a node without load.
    pub idle: u64,
    /// The highest limit.
    pub max: u64,
}

impl Default for AdmissionLimits {
    fn default() -> Self {
        Self { min: 128, idle: 1024, max: 16_384 }
    }
}

/// The output buffer limit of one client class. A client that exceeds the limit is disconnected.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OutputLimit {
    /// The hard limit; 0 means none.
    pub hard_bytes: usize,
    /// The soft limit, which may be exceeded for `soft_time`; 0 means none.
    pub soft_bytes: usize,
    /// How long the soft limit may be exceeded.
    pub soft_time: Duration,
}

/// The values of `pipeline-order`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PipelineOrder {
    /// Commands take effect in order, and commands that are sent together share their quorum rounds.
    Connection,
    /// Commands take effect in order only within a shard, and a failure doesn't stop the later commands.
    Shard,
    /// Every command waits for the previous command.
    Strict,
}

impl PipelineOrder {
    /// The value as CONFIG GET shows it.
    pub fn name(self) -> &'static str {
        match self {
            Self::Connection => "connection",
            Self::Shard => "shard",
            Self::Strict => "strict",
        }
    }
}

impl std::str::FromStr for PipelineOrder {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let mut all = [Self::Connection, Self::Shard, Self::Strict].into_iter();
        all.find(|order| order.name().eq_ignore_ascii_case(text))
            .ok_or_else(|| "argument(s) must be one of the following: connection, shard, strict".to_string())
    }
}

/// The output buffer limits of all client classes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OutputLimits {
    /// Ordinary clients.
    pub normal: OutputLimit,
    /// Attached replicas, once they have their snapshot.
    pub replica: OutputLimit,
    /// Pub/sub subscribers.
    pub pubsub: OutputLimit,
}

impl Default for OutputLimits {
    fn default() -> Self {
        let limit = |hard_bytes, soft_bytes, seconds| OutputLimit {
            hard_bytes,
            soft_bytes,
            soft_time: Duration::from_secs(seconds),
        };
        Self {
            normal: limit(0, 0, 0),
            replica: limit(256 << 20, 64 << 20, 60),
            pubsub: limit(32 << 20, 8 << 20, 60),
        }
    }
}

impl Config {
    /// The cluster that this node would bootstrap.
    pub fn initial_cluster(&self) -> InitialCluster {
        let Self { election_timeout, clock_drift_permille, .. } = *self;
        InitialCluster {
            addresses: self.addresses.clone(),
            shards: self.shards,
            timing: Timing { election_timeout, clock_drift_permille },
            version: self.cluster_version_max,
        }
    }
}

impl Default for Config {
    fn default() -> Self {
        let timing = Timing::default();
        Self {
            addresses: Addresses::default(),
            guesses_address: false,
            host: None,
            initial_members: Vec::new(),
            zone: None,
            drain_delay: Duration::ZERO,
            shards: 1,
            seeds: Seeds::default(),
            seed: 0,
            // Clients are promised a reply within five seconds, including the round trip.
            request_timeout: Duration::from_millis(4_500),
            script_timeout: Duration::from_secs(60),
            election_timeout: timing.election_timeout,
            promises: None,
            heartbeat_interval: Duration::from_millis(60),
            cluster_version_max: CLUSTER_VERSION,
            hold_cluster_version: false,
            memory_cap_bytes: None,
            memory_cap_shares: 1,
            value_cache: None,
            link_timeout: None,
            clock_drift_permille: timing.clock_drift_permille,
            lease_reads: false,
            clock_skew_max: Duration::from_millis(500),
            delta_lifetime_max: Duration::from_secs(60),
            handover_time_max: Duration::from_secs(24 * 3600),
            absence_max: Duration::from_secs(6 * 3600),
            log_bytes_max: 64 << 20,
            log_segments_max: 4,
            log_grows_with_data: true,
            log_cache_bytes: 4 << 20,
            backup_backlog_bytes: 128 << 20,
            backup_idle_interval: Duration::from_secs(60),
            backup_key_file: None,
            append_bytes_max: 1 << 20,
            piece_bytes: 256 << 10,
            write_bytes_max: shard::limits::SPLIT_WRITE_BYTES_MAX,
            snapshot_chunk_bytes: 256 << 10,
            local_read_bytes_min: 2 << 10,
            reserved_value_bytes_max: u64::MAX,
            reserved_copy_bytes_max: u64::MAX,
            budget_bytes: None,
            starves_entries: false,
            round_trip_bytes: 64 << 10,
            // A few milliseconds, or some thousand commands.
            inline_instructions_max: 1_000_000,
            inline_work_bytes_max: shard::limits::INLINE_WORK_BYTES_MAX,
            client_output_bytes_max: 256 << 20,
            output_limits: OutputLimits::default(),
            idle_timeout: Duration::ZERO,
            slow_log_threshold: Some(Duration::from_millis(10)),
            slow_log_entries_max: 128,
            large_requests: SizeLogLimits::default(),
            large_replies: SizeLogLimits::default(),
            latency_threshold: Duration::ZERO,
            busy_threshold: Duration::from_secs(5),
            client_pending_max: 16_384,
            client_pending_bytes_max: 8 << 20,
            admission: AdmissionLimits::default(),
            balance: Thresholds::default(),
            idle_groups_per_tick: 20,
            tracking_keys_max: 1_000_000,
            clients_max: 10_000,
            clients_os_max: u32::MAX as usize,
            protected_mode: true,
            has_tls: false,
            io_threads: 0,
            sentinel_port: None,
            acl_log_length_max: 128,
            pipeline_order: PipelineOrder::Connection,
            version: env!("CARGO_PKG_VERSION"),
            log_start_max: 1,
            bugs: Bugs::default(),
        }
    }
}

/// The limits of one of COMMANDLOG's logs of large commands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SizeLogLimits {
    /// The size from which a command enters the log. `None` disables the log.
    pub threshold_bytes: Option<usize>,
    /// How many commands the log keeps.
    pub entries_max: usize,
}

impl Default for SizeLogLimits {
    fn default() -> Self {
        Self { threshold_bytes: Some(1 << 20), entries_max: 128 }
    }
}
