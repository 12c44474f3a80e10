//! The raw settings of `sihai serve`. Each is declared once, here, and has the same name as a flag, in the
//! environment and in the file. The doc comments are the help texts.

use super::values::{Memory, Port, Size, Time, YesNo, number};
use crate::tls::Mode;
use clap::{Args, ValueEnum};
use node::api::PipelineOrder;
use std::path::PathBuf;

/// All settings of `sihai serve`; unset ones take their defaults.
#[derive(Args, Clone, Debug, Default)]
pub struct Options {
    /// The data directory [default: ./sihai-data]. Repeated: mirrors, each a full copy.
    #[arg(long, value_name = "DIR", env = "SIHAI_DIR", value_delimiter = ',')]
    pub dir: Vec<PathBuf>,
    /// The address to listen on [default: 127.0.0.1]. Repeated: all of them.
    #[arg(long, value_name = "ADDR", env = "SIHAI_BIND")]
    pub bind: Vec<String>,
    /// The port for Redis clients [default: 6379].
    #[arg(long, value_name = "PORT", env = "SIHAI_PORT")]
    pub port: Option<Port>,
    /// The port for other nodes [default: the port + 10000].
    #[arg(long, value_name = "PORT", env = "SIHAI_PEER_PORT")]
    pub peer_port: Option<Port>,
    /// The port for the console, probes and metrics [default: the port + 2000].
    #[arg(long, value_name = "PORT", env = "SIHAI_HTTP_PORT")]
    pub http_port: Option<Port>,
    /// A port that acts as a Redis Sentinel and nothing else, for clients that need one [default: none].
    #[arg(long, value_name = "PORT", env = "SIHAI_SENTINEL_PORT")]
    pub sentinel_port: Option<Port>,
    /// The address of the HTTP port [default: those of --bind]. Repeated: all of them.
    #[arg(long, value_name = "ADDR", env = "SIHAI_HTTP_BIND")]
    pub http_bind: Vec<String>,
    /// Host names under which browsers may open the console, separated by commas. IP addresses, localhost
    /// and the names in --advertise, --bind and --http-bind are always allowed.
    #[arg(long, value_name = "NAME", env = "SIHAI_HTTP_HOST")]
    pub http_host: Vec<String>,
    /// Whether /status and /metrics need the login of an ACL user, as the console does [default: no].
    #[arg(long, value_name = "yes|no", env = "SIHAI_HTTP_AUTH", num_args = 0..=1, default_missing_value = "yes")]
    pub http_auth: Option<YesNo>,
    /// Whether the HTTP port serves the web console [default: yes].
    #[arg(long, value_name = "yes|no", env = "SIHAI_CONSOLE")]
    pub console: Option<YesNo>,
    /// Members of the cluster to join, separated by commas. Not needed if the directory already belongs to a
    /// cluster.
    #[arg(long, value_name = "HOST:PEERPORT", env = "SIHAI_JOIN")]
    pub join: Vec<String>,
    /// The peer addresses of the nodes that form the cluster, separated by commas. Give every node the same
    /// list, at every start.
    #[arg(long, value_name = "HOST:PEERPORT", env = "SIHAI_INITIAL_MEMBERS")]
    pub initial_members: Vec<String>,
    /// This node's failure domain. The replicas of a shard are spread over the zones [default: as before].
    #[arg(long, value_name = "NAME", env = "SIHAI_ZONE")]
    pub zone: Option<String>,
    /// The key that encrypts a continuous backup which is started without one. All nodes need the same.
    #[arg(long, value_name = "FILE", env = "SIHAI_BACKUP_KEY_FILE")]
    pub backup_key_file: Option<PathBuf>,
    /// How many shards a new cluster begins with [default: 1, or 2 for each of several engines].
    #[arg(long, value_name = "N", env = "SIHAI_SHARDS", value_parser = number::<u32>)]
    pub shards: Option<u32>,
    /// A file with the default user's password. It is applied at the start if it is new or has changed, so an
    /// unchanged file never overrides CONFIG SET requirepass.
    #[arg(long, value_name = "FILE", env = "SIHAI_REQUIREPASS_FILE")]
    pub requirepass_file: Option<PathBuf>,
    /// The memory limit for data on each node of a new cluster. Later, use CONFIG SET maxmemory.
    #[arg(long, value_name = "SIZE", env = "SIHAI_MAXMEMORY")]
    pub maxmemory: Option<Memory>,
    /// Lets data exceed memory: this much of the larger strings, hashes and JSON documents stays in memory,
    /// and the rest is read from disk [default: 0, which keeps all in memory].
    #[arg(long, value_name = "SIZE", env = "SIHAI_VALUE_CACHE_BYTES")]
    pub value_cache_bytes: Option<Size>,
    /// With a value cache, smaller values always stay in memory [default: 256].
    #[arg(long, value_name = "SIZE", env = "SIHAI_COLD_VALUE_BYTES_MIN")]
    pub cold_value_bytes_min: Option<Size>,
    /// The number of engine threads, each with its own log and the next ports [default: 1, or as many as
    /// before].
    #[arg(long, value_name = "N", env = "SIHAI_ENGINES", value_parser = number::<u16>)]
    pub engines: Option<u16>,
    /// The number of threads that serve the sockets and TLS of each engine's clients [default: 0, the engine
    /// does].
    #[arg(long, value_name = "N", env = "SIHAI_IO_THREADS", value_parser = number::<usize>)]
    pub io_threads: Option<usize>,
    /// The host by which others reach this node, and its client port if that is mapped [default: the first
    /// non-loopback --bind, or the address that the join used].
    #[arg(long, value_name = "HOST[:PORT]", env = "SIHAI_ADVERTISE")]
    pub advertise: Option<String>,
    /// The address by which other nodes reach the peer port [default: the host of --advertise, and
    /// --peer-port].
    #[arg(long, value_name = "HOST[:PORT]", env = "SIHAI_ADVERTISE_PEER")]
    pub advertise_peer: Option<String>,
    /// Whether to reject clients from other machines while no password is set [default: yes].
    #[arg(long, value_name = "yes|no", env = "SIHAI_PROTECTED_MODE")]
    pub protected_mode: Option<YesNo>,
    /// A file with the secret that all nodes of the cluster share; required for non-loopback addresses,
    /// and for nodes that run as different users.
    #[arg(long, value_name = "FILE", env = "SIHAI_CLUSTER_SECRET_FILE")]
    pub cluster_secret_file: Option<PathBuf>,
    /// A file with the former secret, which is accepted too while the cluster changes it node by node.
    #[arg(long, value_name = "FILE", env = "SIHAI_PREVIOUS_CLUSTER_SECRET_FILE")]
    pub previous_cluster_secret_file: Option<PathBuf>,
    /// Sets cluster-version-hold when this node starts, so that an upgrade can be rolled back; the only way
    /// for a single node [default: no].
    #[arg(long, value_name = "yes|no", env = "SIHAI_CLUSTER_VERSION_HOLD", num_args = 0..=1, default_missing_value = "yes")]
    pub cluster_version_hold: Option<YesNo>,
    /// A TOML file with any of these settings.
    #[arg(long, value_name = "FILE", env = "SIHAI_CONFIG")]
    pub config: Option<PathBuf>,
    /// The log level: error, warn, info, debug, trace, or a filter by module [default: info].
    #[arg(long, value_name = "LEVEL", env = "SIHAI_LOG_LEVEL")]
    pub log_level: Option<String>,
    /// The log format [default: human].
    #[arg(long, value_name = "FORMAT", env = "SIHAI_LOG_FORMAT", ignore_case = true)]
    pub log_format: Option<LogFormat>,
    /// Advanced settings.
    #[command(flatten)]
    pub tuning: Tuning,
    /// TLS.
    #[command(flatten)]
    pub tls: Tls,
}

/// Advanced settings.
#[derive(Args, Clone, Debug, Default)]
#[command(next_help_heading = "Tuning")]
pub struct Tuning {
    /// The longest that a command waits for its result [default: 4500ms].
    #[arg(long, value_name = "TIME", env = "SIHAI_REQUEST_TIMEOUT")]
    pub request_timeout: Option<Time>,
    /// The longest that a script takes, including its execution [default: 60s].
    #[arg(long, value_name = "TIME", env = "SIHAI_SCRIPT_TIMEOUT")]
    pub script_timeout: Option<Time>,
    /// How long a stopping node keeps serving, so that load balancers and clients can leave [default: 1s].
    #[arg(long, value_name = "TIME", env = "SIHAI_DRAIN_DELAY")]
    pub drain_delay: Option<Time>,
    /// A follower that gets no message from its leader for this long, or up to twice this, starts an election
    /// [default: 300ms].
    #[arg(long, value_name = "TIME", env = "SIHAI_ELECTION_TIMEOUT")]
    pub election_timeout: Option<Time>,
    /// The interval between heartbeats of an idle leader [default: 60ms].
    #[arg(long, value_name = "TIME", env = "SIHAI_HEARTBEAT_INTERVAL")]
    pub heartbeat_interval: Option<Time>,
    /// Whether a new cluster answers reads under leases; safe only if no machine is paused [default: no].
    #[arg(long, value_name = "yes|no", env = "SIHAI_LEASE_READS")]
    pub lease_reads: Option<YesNo>,
    /// The largest difference between clock rates, in thousandths [default: 50].
    #[arg(long, value_name = "N", env = "SIHAI_CLOCK_DRIFT_PERMILLE", value_parser = number::<u32>)]
    pub clock_drift_permille: Option<u32>,
    /// How far a wall clock may be off before its node stops leading shards and expiring keys [default:
    /// 500ms].
    #[arg(long, value_name = "TIME", env = "SIHAI_CLOCK_SKEW_MAX")]
    pub clock_skew_max: Option<Time>,
    /// The order in which pipelined commands take effect [default: connection].
    #[arg(long, value_name = "connection|shard|strict", env = "SIHAI_PIPELINE_ORDER")]
    pub pipeline_order: Option<PipelineOrder>,
    /// How many clients may be connected [default: 10000].
    #[arg(long, value_name = "N", env = "SIHAI_CLIENTS_MAX", value_parser = number::<usize>)]
    pub clients_max: Option<usize>,
    /// How long a client may be idle before it is disconnected, like `timeout` in Redis [default: 0, no
    /// limit].
    #[arg(long, value_name = "TIME", env = "SIHAI_CLIENT_IDLE_TIMEOUT")]
    pub client_idle_timeout: Option<Time>,
    /// The size of unsent replies at which a client is disconnected [default: 256mb].
    #[arg(long, value_name = "SIZE", env = "SIHAI_CLIENT_OUTPUT_BYTES_MAX")]
    pub client_output_bytes_max: Option<Size>,
    /// The number of pending commands of one client at which reading from it pauses [default: 16384].
    #[arg(long, value_name = "N", env = "SIHAI_CLIENT_PENDING_MAX", value_parser = number::<usize>)]
    pub client_pending_max: Option<usize>,
    /// The total size of these commands at which reading pauses until all are answered [default: 8mb].
    #[arg(long, value_name = "SIZE", env = "SIHAI_CLIENT_PENDING_BYTES_MAX")]
    pub client_pending_bytes_max: Option<Size>,
    /// The length of a log segment [default: 64mb].
    #[arg(long, value_name = "SIZE", env = "SIHAI_SEGMENT_BYTES")]
    pub segment_bytes: Option<Size>,
    /// A group's log is compacted once it is longer than this and than its snapshot [default: 64mb].
    #[arg(long, value_name = "SIZE", env = "SIHAI_LOG_BYTES_MAX")]
    pub log_bytes_max: Option<Size>,
    /// With more log segments than this, groups take snapshots to free the oldest [default: 4, or
    /// as many as hold half of the data].
    #[arg(long, value_name = "N", env = "SIHAI_LOG_SEGMENTS_MAX", value_parser = number::<u32>)]
    pub log_segments_max: Option<u32>,
    /// The size of each group's in-memory log cache, for followers that lag slightly [default: 4mb].
    #[arg(long, value_name = "SIZE", env = "SIHAI_LOG_CACHE_BYTES")]
    pub log_cache_bytes: Option<Size>,
    /// The approximate size of a snapshot chunk [default: 256kb].
    #[arg(long, value_name = "SIZE", env = "SIHAI_SNAPSHOT_CHUNK_BYTES")]
    pub snapshot_chunk_bytes: Option<Size>,
}

/// The TLS settings.
#[derive(Args, Clone, Debug, Default)]
#[command(next_help_heading = "TLS")]
pub struct Tls {
    /// This node's certificate, with any intermediate ones. Turns TLS on for clients, peers and HTTP. The
    /// files are reloaded when they change; sihai certs makes them.
    #[arg(long, value_name = "FILE", env = "SIHAI_TLS_CERT_FILE")]
    pub tls_cert_file: Option<PathBuf>,
    /// The certificate's private key.
    #[arg(long, value_name = "FILE", env = "SIHAI_TLS_KEY_FILE", hide_env_values = true)]
    pub tls_key_file: Option<PathBuf>,
    /// The CAs that sign the certificates of nodes and clients.
    #[arg(long, value_name = "FILE", env = "SIHAI_TLS_CA_FILE")]
    pub tls_ca_file: Option<PathBuf>,
    /// Another certificate for the links between nodes, which needs clientAuth [default: --tls-cert-file].
    #[arg(long, value_name = "FILE", env = "SIHAI_TLS_PEER_CERT_FILE")]
    pub tls_peer_cert_file: Option<PathBuf>,
    /// Its private key.
    #[arg(long, value_name = "FILE", env = "SIHAI_TLS_PEER_KEY_FILE", hide_env_values = true)]
    pub tls_peer_key_file: Option<PathBuf>,
    /// The CAs that sign the certificates between nodes [default: --tls-ca-file].
    #[arg(long, value_name = "FILE", env = "SIHAI_TLS_PEER_CA_FILE")]
    pub tls_peer_ca_file: Option<PathBuf>,
    /// Whether connections must use TLS [default: required].
    #[arg(long, value_name = "MODE", env = "SIHAI_TLS_MODE", ignore_case = true)]
    pub tls_mode: Option<Mode>,
    /// Whether clients need a certificate, also on the HTTP port except for its probes [default: no].
    #[arg(long, value_name = "yes|no", env = "SIHAI_TLS_AUTH_CLIENTS", num_args = 0..=1, default_missing_value = "yes")]
    pub tls_auth_clients: Option<YesNo>,
}

/// The log format.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum LogFormat {
    /// Plain text.
    #[default]
    Human,
    /// One JSON object per line.
    Json,
}

impl Options {
    /// Fills unset options from `other`.
    pub(super) fn or(self, other: Self) -> Self {
        macro_rules! first {
            ($($field:ident).+) => { self.$($field).+.or(other.$($field).+) };
        }
        Self {
            dir: if self.dir.is_empty() { other.dir } else { self.dir },
            join: if self.join.is_empty() { other.join } else { self.join },
            bind: if self.bind.is_empty() { other.bind } else { self.bind },
            port: first!(port),
            peer_port: first!(peer_port),
            http_port: first!(http_port),
            sentinel_port: first!(sentinel_port),
            http_bind: if self.http_bind.is_empty() { other.http_bind } else { self.http_bind },
            http_host: if self.http_host.is_empty() { other.http_host } else { self.http_host },
            http_auth: first!(http_auth),
            console: first!(console),
            shards: first!(shards),
            requirepass_file: first!(requirepass_file),
            maxmemory: first!(maxmemory),
            value_cache_bytes: first!(value_cache_bytes),
            cold_value_bytes_min: first!(cold_value_bytes_min),
            engines: first!(engines),
            io_threads: first!(io_threads),
            advertise: first!(advertise),
            advertise_peer: first!(advertise_peer),
            zone: first!(zone),
            backup_key_file: first!(backup_key_file),
            initial_members: if self.initial_members.is_empty() {
                other.initial_members
            } else {
                self.initial_members
            },
            protected_mode: first!(protected_mode),
            cluster_secret_file: first!(cluster_secret_file),
            previous_cluster_secret_file: first!(previous_cluster_secret_file),
            cluster_version_hold: first!(cluster_version_hold),
            config: None,
            log_level: first!(log_level),
            log_format: first!(log_format),
            tuning: Tuning {
                request_timeout: first!(tuning.request_timeout),
                script_timeout: first!(tuning.script_timeout),
                drain_delay: first!(tuning.drain_delay),
                election_timeout: first!(tuning.election_timeout),
                heartbeat_interval: first!(tuning.heartbeat_interval),
                lease_reads: first!(tuning.lease_reads),
                clock_drift_permille: first!(tuning.clock_drift_permille),
                clock_skew_max: first!(tuning.clock_skew_max),
                pipeline_order: first!(tuning.pipeline_order),
                clients_max: first!(tuning.clients_max),
                client_idle_timeout: first!(tuning.client_idle_timeout),
                client_output_bytes_max: first!(tuning.client_output_bytes_max),
                client_pending_max: first!(tuning.client_pending_max),
                client_pending_bytes_max: first!(tuning.client_pending_bytes_max),
                segment_bytes: first!(tuning.segment_bytes),
                log_bytes_max: first!(tuning.log_bytes_max),
                log_segments_max: first!(tuning.log_segments_max),
                log_cache_bytes: first!(tuning.log_cache_bytes),
                snapshot_chunk_bytes: first!(tuning.snapshot_chunk_bytes),
            },
            tls: Tls {
                tls_cert_file: first!(tls.tls_cert_file),
                tls_key_file: first!(tls.tls_key_file),
                tls_ca_file: first!(tls.tls_ca_file),
                tls_peer_cert_file: first!(tls.tls_peer_cert_file),
                tls_peer_key_file: first!(tls.tls_peer_key_file),
                tls_peer_ca_file: first!(tls.tls_peer_ca_file),
                tls_mode: first!(tls.tls_mode),
                tls_auth_clients: first!(tls.tls_auth_clients),
            },
        }
    }
}
