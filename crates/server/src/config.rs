//! Settings from flags, environment and file. `Options` holds the raw values; `Options::resolve` validates
//! them into `Settings`.

mod addresses;
pub mod environment;
mod file;
mod options;
mod redis_conf;
mod secrets;
mod spelling;
mod tls;
mod values;

pub use addresses::Advertised;
pub use options::{LogFormat, Options, Tls, Tuning};
pub use values::{Memory, Port, Size, Time, YesNo};

use crate::handshake::Secret;
use crate::host::ENGINES_MAX;
use crate::tls::NodeTls;
use catalog::acl::password::PasswordDigest;
use catalog::seeds::Seeds;
use catalog::state::topology::check_zone;
use client::files;
use node::api::Addresses;
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::Arc;

/// The default peer port, relative to the client port.
pub const PEER_PORT_OFFSET: u16 = 10_000;
/// The default HTTP port, relative to the client port.
pub const HTTP_PORT_OFFSET: u16 = 2_000;
/// The shards that a new cluster has for each engine, if its first node runs several.
const SHARDS_PER_ENGINE: u32 = 2;

/// The default of `--drain-delay`.
const DRAIN_DELAY: base::Duration = base::Duration::from_secs(1);

/// Validated settings.
#[derive(Clone, Debug)]
pub struct Settings {
    /// The data directories: one, or several mirrors.
    pub dirs: Vec<PathBuf>,
    /// The addresses to listen on. `client`, `peer` and `http` hold the address that is advertised to other
    /// nodes.
    pub bind: Vec<IpAddr>,
    /// The address for Redis clients.
    pub client: SocketAddr,
    /// The address for other nodes.
    pub peer: SocketAddr,
    /// The address for the console, probes and metrics.
    pub http: SocketAddr,
    /// The addresses of the HTTP port, if they were given apart from `bind`.
    pub http_bind: Option<Vec<IpAddr>>,
    /// The access rules of the HTTP port.
    pub http_access: HttpAccess,
    /// The number of engines, if given.
    pub engines: Option<u16>,
    /// The main function of each I/O thread. Only a benchmark replaces the function.
    pub io_thread: fn(crate::io_threads::Endpoint),
    /// Peer addresses of members to join through.
    pub join: Vec<String>,
    /// The client address to advertise, if given. Its host is also advertised for the other ports.
    pub advertise: Option<Advertised>,
    /// The peer address to advertise, if given.
    pub advertise_peer: Option<Advertised>,
    /// The cluster secret.
    pub secret: Secret,
    /// The certificate and its settings, if TLS is on.
    pub tls: Option<Arc<NodeTls>>,
    /// The length of a log segment.
    pub segment_bytes: u64,
    /// The node's own configuration. Its addresses are filled in once the ports are open.
    pub node: node::Config,
    /// The log level or filter.
    pub log_level: String,
    /// The log format.
    pub log_format: LogFormat,
}

/// The access rules of the HTTP port.
#[derive(Clone, Debug)]
pub struct HttpAccess {
    /// Whether the port serves the console.
    pub console: bool,
    /// Whether `/status` and `/metrics` need a login.
    pub auth: bool,
    /// Whether everything but the probes needs a client certificate.
    pub needs_certificate: bool,
    /// The host names that browsers may use, besides IP literals and `localhost`.
    pub hosts: Vec<String>,
}

/// An invalid setting, as a message for the user.
#[derive(Debug, PartialEq, Eq)]
pub struct ConfigError(pub String);

impl fmt::Display for ConfigError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

fn error<T>(message: impl Into<String>) -> Result<T, ConfigError> {
    Err(ConfigError(message.into()))
}

impl From<String> for ConfigError {
    fn from(message: String) -> Self {
        Self(message)
    }
}

impl Options {
    /// Fills unset options from the `--config` file, and validates the result.
    pub fn resolve(mut self) -> Result<Settings, ConfigError> {
        if let Some(path) = self.config.take() {
            self = self.or(file::read(&files::path(path))?);
        }
        self.settings()
    }

    fn settings(self) -> Result<Settings, ConfigError> {
        let tls = self.tls.load()?;
        let bind = addresses::bind(&self.bind, addresses::BIND)?.unwrap_or(vec![Ipv4Addr::LOCALHOST.into()]);
        let main = bind[0];
        let secret = self.secret()?;
        if !secret.is_some() && !main.is_loopback() {
            return error(format!(
                "off loopback a cluster secret is required: whoever reaches a peer port on {main} could rewrite \
                 everything. Make one (umask 077; head -c 32 /dev/urandom | base64 > secret) and give it to every node with \
                 --cluster-secret-file secret"
            ));
        }
        let [client, peer, http] = self.ports()?.map(|port| SocketAddr::new(main, port));
        let http_bind = addresses::bind(&self.http_bind, addresses::HTTP_BIND)?;
        let http = http_bind.as_ref().map_or(http, |all| SocketAddr::new(all[0], http.port()));
        let parse = |flag, given: &Option<String>| {
            given.as_ref().map(|given| Advertised::parse(flag, given)).transpose()
        };
        let advertise = parse("--advertise", &self.advertise)?;
        let advertise_peer = parse("--advertise-peer", &self.advertise_peer)?;
        let http_access = self.http_access(advertise.as_ref())?;
        if self.io_threads.is_some_and(|threads| threads > crate::io_threads::THREADS_MAX) {
            return error(format!("--io-threads must be at most {}", crate::io_threads::THREADS_MAX));
        }
        if self.engines.is_some_and(|engines| !(1..=ENGINES_MAX).contains(&engines)) {
            return error(format!(
                "--engines must be between 1 and {ENGINES_MAX}; one for two cores is plenty"
            ));
        }
        // As in Redis, port 0 turns the Sentinel port off.
        let sentinel_port = self.sentinel_port.map(|port| port.0).filter(|port| *port != 0);
        let ports_of =
            |first: SocketAddr| first.port()..first.port().saturating_add(self.engines.unwrap_or(1));
        let is_used =
            |port: &u16| [client, peer, http].into_iter().any(|first| ports_of(first).contains(port));
        if let Some(port) = sentinel_port.filter(is_used) {
            return error(format!(
                "--sentinel-port needs a port of its own, and {port} is for clients, peers or HTTP"
            ));
        }
        let segment_bytes = self.tuning.segment_bytes.map(|size| size.0);
        let membership = node::Config { value_cache: self.value_cache(), ..self.membership()? };
        let dirs = if self.dir.is_empty() { vec![PathBuf::from("sihai-data")] } else { self.dir };
        Ok(Settings {
            dirs: dirs.into_iter().map(files::path).collect(),
            bind,
            client,
            peer,
            http,
            http_bind,
            http_access,
            engines: self.engines,
            io_thread: crate::io_threads::serve_sockets,
            join: addresses::members("--join", &self.join)?,
            advertise,
            advertise_peer,
            secret,
            segment_bytes: segment_bytes.unwrap_or(storage::Options::default().segment_bytes),
            node: node_config(
                node::Config {
                    has_tls: tls.is_some(),
                    sentinel_port,
                    io_threads: self.io_threads.unwrap_or(0),
                    ..membership
                },
                self.shards.or(self
                    .engines
                    .filter(|engines| *engines > 1)
                    .map(|engines| engines as u32 * SHARDS_PER_ENGINE)),
                self.protected_mode,
                self.tuning,
            )?,
            tls,
            log_level: self.log_level.unwrap_or_else(|| "info".into()),
            log_format: self.log_format.unwrap_or_default(),
        })
    }

    fn secret(&self) -> Result<Secret, ConfigError> {
        let read = |path: &PathBuf| secrets::read_secret(&files::path(path.clone()));
        match (&self.cluster_secret_file, &self.previous_cluster_secret_file) {
            (Some(current), Some(previous)) => Ok(read(current)?.with_previous(read(previous)?)),
            (Some(current), None) => Ok(read(current)?),
            (None, Some(_)) => {
                error("--previous-cluster-secret-file needs the new one in --cluster-secret-file")
            }
            (None, None) => Ok(Secret::none()),
        }
    }

    /// The ports for clients, peers and HTTP.
    fn ports(&self) -> Result<[u16; 3], ConfigError> {
        let port = self.port.map_or(6379, |port| port.0);
        let derive = |given: Option<Port>, offset, flag| match (given, port) {
            (Some(given), _) => Ok(given.0),
            // Client port 0 (any free port) implies the same for the others.
            (None, 0) => Ok(0),
            (None, port) => port.checked_add(offset).ok_or_else(|| {
                ConfigError(format!("port {port} + {offset} is out of range: choose a port with {flag}"))
            }),
        };
        let peer_port = derive(self.peer_port, PEER_PORT_OFFSET, "--peer-port")?;
        let http_port = derive(self.http_port, HTTP_PORT_OFFSET, "--http-port")?;
        for (a, b) in [(port, peer_port), (port, http_port), (peer_port, http_port)] {
            if a == b && a != 0 {
                return error(format!("clients, peers and HTTP need a port each, and {a} was given twice"));
            }
        }
        Ok([port, peer_port, http_port])
    }

    fn http_access(&self, advertise: Option<&Advertised>) -> Result<HttpAccess, ConfigError> {
        let advertised = advertise.map(|advertised| advertised.host.clone());
        let own = [advertised.as_slice(), &self.bind, &self.http_bind].concat();
        Ok(HttpAccess {
            console: self.console.is_none_or(|choice| choice.0),
            auth: self.http_auth.is_some_and(|choice| choice.0),
            needs_certificate: self.tls.tls_auth_clients.is_some_and(|choice| choice.0),
            hosts: addresses::http_hosts(&self.http_host, &own)?,
        })
    }

    /// The part of the node's configuration that concerns its place in the cluster.
    fn membership(&self) -> Result<node::Config, ConfigError> {
        let initial_members = addresses::initial_members(&self.initial_members)?;
        if !initial_members.is_empty() && values::items(&self.join).next().is_some() {
            return error(
                "give either --initial-members or --join: a node that isn't in the list joins the others",
            );
        }
        let zone = self.zone.as_deref().map(str::trim);
        zone.map(check_zone).transpose().map_err(|why| format!("--zone can't be used: {why}"))?;
        Ok(node::Config {
            seed: crate::random::u64(),
            seeds: Seeds { members: Some(initial_members.len()).filter(|count| *count > 1), ..self.seeds()? },
            initial_members,
            zone: zone.map(String::from),
            // The key file is read only when a backup needs it: a node must be able to start without its
            // backup.
            backup_key_file: self
                .backup_key_file
                .clone()
                .map(files::path)
                .map(|path| std::path::absolute(&path).unwrap_or(path).to_string_lossy().into_owned()),
            hold_cluster_version: self.cluster_version_hold.is_some_and(|choice| choice.0),
            ..node::Config::default()
        })
    }

    fn value_cache(&self) -> Option<node::api::ValueCache> {
        let mut cache = node::api::ValueCache::of(self.value_cache_bytes.filter(|size| size.0 > 0)?.0);
        if let Some(size) = self.cold_value_bytes_min {
            cache.value_bytes_min = size.0.try_into().unwrap_or(u32::MAX);
        }
        Some(cache)
    }

    fn seeds(&self) -> Result<Seeds, ConfigError> {
        let path = self.requirepass_file.clone().map(files::path);
        let password = path.as_deref().map(secrets::read_new_password).transpose()?;
        Ok(Seeds {
            password: password.as_deref().map(PasswordDigest::of),
            maxmemory: self.maxmemory.map(|bytes| bytes.0),
            has_shards: self.shards.is_some(),
            splits: self.shards.is_none(),
            ..Seeds::default()
        })
    }
}

impl Settings {
    /// Whether the node listens on all addresses, and wasn't told which address to advertise.
    pub fn guesses_address(&self) -> bool {
        self.advertise.is_none() && self.advertise_peer.is_none() && self.client.ip().is_unspecified()
    }

    /// The peer addresses at which other members may be found.
    pub fn member_hints(&self) -> impl Iterator<Item = &String> {
        self.join.iter().chain(&self.node.initial_members)
    }

    /// The addresses on which the HTTP port listens.
    pub fn http_addresses(&self) -> &[IpAddr] {
        self.http_bind.as_ref().unwrap_or(&self.bind)
    }

    /// The addresses to advertise, once the ports are open. `reachable` is this machine's address as others
    /// see it.
    pub fn addresses(&self, client: u16, peer: u16, http: u16, reachable: IpAddr) -> Addresses {
        let bound = self.client.ip();
        let host = match &self.advertise {
            Some(advertised) => advertised.host.clone(),
            None if bound.is_unspecified() => reachable.to_string(),
            None => bound.to_string(),
        };
        let host = Advertised { host, port: None };
        let covers_bound =
            |ip: &IpAddr| *ip == bound || (ip.is_unspecified() && ip.is_ipv4() == bound.is_ipv4());
        let http = match self.http.ip() {
            _ if self.http_addresses().iter().any(covers_bound) => host.address(http),
            any if any.is_unspecified() => {
                SocketAddr::new(crate::ports::reachable(None, any), http).to_string()
            }
            ip => SocketAddr::new(ip, http).to_string(),
        };
        let address = |given: &Option<Advertised>, port| given.as_ref().unwrap_or(&host).address(port);
        Addresses {
            client: address(&self.advertise, client),
            peer: address(&self.advertise_peer, peer),
            http,
        }
    }
}

fn node_config(
    mut config: node::Config,
    shards: Option<u32>,
    protected_mode: Option<YesNo>,
    tuning: Tuning,
) -> Result<node::Config, ConfigError> {
    config.drain_delay = tuning.drain_delay.map_or(DRAIN_DELAY, |time| time.0);
    macro_rules! set {
        ($($field:ident = $value:expr;)*) => { $(if let Some(value) = $value { config.$field = value; })* };
    }
    set! {
        shards = shards;
        protected_mode = protected_mode.map(|choice| choice.0);
        request_timeout = tuning.request_timeout.map(|time| time.0);
        script_timeout = tuning.script_timeout.map(|time| time.0);
        election_timeout = tuning.election_timeout.map(|time| time.0);
        heartbeat_interval = tuning.heartbeat_interval.map(|time| time.0);
        lease_reads = tuning.lease_reads.map(|choice| choice.0);
        clock_drift_permille = tuning.clock_drift_permille;
        clock_skew_max = tuning.clock_skew_max.map(|time| time.0);
        pipeline_order = tuning.pipeline_order;
        clients_max = tuning.clients_max;
        idle_timeout = tuning.client_idle_timeout.map(|time| time.0);
        client_output_bytes_max = tuning.client_output_bytes_max.map(|size| size.0 as usize);
        client_pending_max = tuning.client_pending_max;
        client_pending_bytes_max = tuning.client_pending_bytes_max.map(|size| size.0 as usize);
        log_bytes_max = tuning.log_bytes_max.map(|size| size.0);
        log_segments_max = tuning.log_segments_max;
        log_grows_with_data = tuning.log_segments_max.map(|_| false);
        log_cache_bytes = tuning.log_cache_bytes.map(|size| size.0);
        snapshot_chunk_bytes = tuning.snapshot_chunk_bytes.map(|size| size.0 as usize);
    }
    if config.shards == 0 || config.shards > u32::from(base::Slot::COUNT) {
        return error(format!("--shards must be between 1 and {}, the number of slots", base::Slot::COUNT));
    }
    if config.heartbeat_interval.is_zero()
        || config.heartbeat_interval * node::api::HEARTBEATS_PER_TIMEOUT_MIN > config.election_timeout
    {
        return error(format!(
            "--heartbeat-interval ({} ms) must be above zero and at most a third of --election-timeout ({} ms), or a \
             single lost message starts an election",
            config.heartbeat_interval.as_millis(),
            config.election_timeout.as_millis()
        ));
    }
    if config.request_timeout < config.election_timeout {
        return error(
            "--request-timeout must not be shorter than --election-timeout: no command would survive a change \
             of leader",
        );
    }
    if !(100..=86_400_000).contains(&config.script_timeout.as_millis()) {
        return error("--script-timeout must be between 100ms and 24h");
    }
    if config.clock_drift_permille >= 500 {
        return error("--clock-drift-permille must be below 500, or leases are over before they begin");
    }
    let limits = [
        config.clients_max,
        config.client_pending_max,
        config.client_pending_bytes_max,
        config.snapshot_chunk_bytes,
    ];
    if limits.contains(&0) {
        return error(
            "--clients-max, --client-pending-max, --client-pending-bytes-max and --snapshot-chunk-bytes must be above zero",
        );
    }
    Ok(config)
}

#[cfg(test)]
mod tests;
