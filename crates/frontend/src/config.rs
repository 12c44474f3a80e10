//! The parameters of CONFIG: their table, their parsers, and the application of node-local changes.
//!
//! A parameter is listed only if it has a true value in Sihai. A parameter is either fixed, node-local (kept
//! until restart), or cluster-wide (stored in the catalog). Two concessions keep existing tools working: a
//! fixed parameter may be set to its current value, and some Redis parameters are stored but have no effect.

use crate::frontend::Frontend;
use crate::multi::{COMMANDS_MAX, WATCHED_MAX};
use base::Duration;
use base::database::EventClasses;
use bytes::Bytes;
use catalog::acl::password::PasswordDigest;
use catalog::command::Setting;
use catalog::settings::ignored::HIDDEN;
use catalog::settings::parse::{boolean, integer, size, yes_no};
use catalog::settings::{durability, encodings, failover, ignored, upgrade};
use catalog::state::databases::DATABASES;
use catalog::state::setting;
use catalog::{Catalog, settings};
use command::families::hyperloglog::SPARSE_BYTES_MAX;
use coordinator::map_reduce::RESULTS_BYTES_MAX;
use env::api::{Config, OutputLimit, PipelineOrder};
use env::wire::REPLY_BYTES_MAX;
use resp::Writer;
use resp::request::BULK_BYTES_MAX;
use shard::workspace::read_set::WORKSPACE_BYTES_MAX;
use status::format::split_address;

mod election_timeout;
mod lease_reads;
pub(crate) mod replication;
#[cfg(test)]
mod tests;

/// A parsed CONFIG subcommand.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ConfigCommand {
    /// The parameters whose names match one of these patterns.
    Get(Vec<Vec<u8>>),
    /// Make these changes atomically. Fixed parameters set to their current value yield no change.
    Set(Vec<ConfigChange>),
    /// Set the counters of INFO to zero.
    ResetStat,
    /// The help text.
    Help,
}

/// A validated parameter change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum ConfigChange {
    /// `maxclients`, of this node.
    ClientsMax(usize),
    /// `tracking-table-max-keys`, of this node.
    TrackingKeysMax(usize),
    /// `client-output-buffer-limit` of these classes, of this node.
    OutputLimits(Vec<(OutputClass, OutputLimit)>),
    /// `timeout`, of this node.
    IdleTimeout(Duration),
    /// `slowlog-log-slower-than`, of this node.
    SlowLogThreshold(Option<Duration>),
    /// `slowlog-max-len`, of this node.
    SlowLogEntriesMax(usize),
    /// `commandlog-request-larger-than`, of this node.
    LargeRequestBytes(Option<usize>),
    /// `commandlog-reply-larger-than`, of this node.
    LargeReplyBytes(Option<usize>),
    /// `commandlog-large-request-max-len`, of this node.
    LargeRequestsMax(usize),
    /// `commandlog-large-reply-max-len`, of this node.
    LargeRepliesMax(usize),
    /// `latency-monitor-threshold`, of this node.
    LatencyThreshold(Duration),
    /// `busy-reply-threshold`, of this node.
    BusyThreshold(Duration),
    /// `request-timeout`, of this node.
    RequestTimeout(Duration),
    /// `script-timeout`, of this node.
    ScriptTimeout(Duration),
    /// `pipeline-order`, of this node.
    PipelineOrder(PipelineOrder),
    /// `protected-mode`, of this node.
    ProtectedMode(bool),
    /// `acllog-max-len`, of this node.
    AclLogLength(usize),
    /// `notify-keyspace-events`, of the cluster.
    Events(EventClasses),
    /// Another cluster-wide setting, stored in the catalog under its Redis 7 name.
    Cluster {
        /// The name.
        key: &'static str,
        /// The value in its stored form.
        value: String,
    },
    /// `requirepass`, of the cluster; `None` removes the password.
    Password(Option<PasswordDigest>),
    /// `overcommit yes`, which isn't stored. It allows the other changes even if the replicas don't fit.
    Overcommit,
}

impl ConfigChange {
    /// The catalog change, if the parameter is cluster-wide.
    pub(crate) fn cluster_setting(&self) -> Option<Setting> {
        let (key, value) = match self {
            Self::Events(classes) => (setting::NOTIFY_KEYSPACE_EVENTS, Some(classes.to_string())),
            Self::Cluster { key, value } => (*key, Some(value.clone())),
            Self::Password(digest) => (setting::REQUIREPASS, digest.map(|digest| digest.to_string())),
            _ => return None,
        };
        Some(Setting { key: key.to_string(), value })
    }

    /// Applies the change, if the parameter is node-local.
    fn apply(&self, config: &mut Config) {
        match *self {
            Self::ClientsMax(count) => config.clients_max = count,
            Self::IdleTimeout(timeout) => config.idle_timeout = timeout,
            Self::SlowLogThreshold(least) => config.slow_log_threshold = least,
            Self::SlowLogEntriesMax(count) => config.slow_log_entries_max = count,
            Self::LargeRequestBytes(bytes) => config.large_requests.threshold_bytes = bytes,
            Self::LargeReplyBytes(bytes) => config.large_replies.threshold_bytes = bytes,
            Self::LargeRequestsMax(count) => config.large_requests.entries_max = count,
            Self::LargeRepliesMax(count) => config.large_replies.entries_max = count,
            Self::LatencyThreshold(threshold) => config.latency_threshold = threshold,
            Self::OutputLimits(ref limits) => {
                for (class, limit) in limits {
                    let all = &mut config.output_limits;
                    *match class {
                        OutputClass::Normal => &mut all.normal,
                        OutputClass::Replica => &mut all.replica,
                        OutputClass::Pubsub => &mut all.pubsub,
                    } = *limit;
                }
            }
            Self::TrackingKeysMax(count) => config.tracking_keys_max = count,
            Self::BusyThreshold(threshold) => config.busy_threshold = threshold,
            Self::RequestTimeout(timeout) => config.request_timeout = timeout,
            Self::ScriptTimeout(timeout) => config.script_timeout = timeout,
            Self::PipelineOrder(order) => config.pipeline_order = order,
            Self::ProtectedMode(on) => config.protected_mode = on,
            Self::AclLogLength(count) => config.acl_log_length_max = count,
            Self::Password(_) | Self::Overcommit | Self::Events(_) | Self::Cluster { .. } => {}
        }
    }
}

impl Frontend<'_> {
    /// Applies the node-local settings among `changes`.
    pub(crate) fn apply_node_config(&mut self, changes: &[ConfigChange]) {
        for change in changes {
            change.apply(self.env.config_mut());
        }
        self.invalidator().trim_tracking_table();
        self.connections.stats_mut().set_threshold(self.env.config().latency_threshold);
        let (traffic, config) = (self.connections.traffic(), self.env.config());
        (traffic.large_requests.limits, traffic.large_replies.limits) =
            (config.large_requests, config.large_replies);
    }

    /// Applies the node-local settings of a CONFIG SET, once its cluster-wide settings have been committed.
    pub(crate) fn finish_config_set(&mut self, args: &[Bytes]) {
        let Some(meta) = self.raft.catalog() else { return };
        if let Ok(ConfigCommand::Set(changes)) = ConfigCommand::parse(&args[1..], self.env.config(), meta) {
            self.apply_node_config(&changes);
        }
    }
}

/// Formats a parameter's current value.
type Show = fn(&Config, &Catalog) -> String;

/// Parses a new value.
type Read = fn(&str) -> Result<ConfigChange, String>;

/// The upper bound of `acllog-max-len`, since the entries are kept in memory.
const ACL_LOG_LENGTH_MAX: u64 = 1 << 20;

struct Parameter {
    name: &'static str,
    value: Show,
    /// `None` for a fixed parameter.
    set: Option<Read>,
}

const fn fixed(name: &'static str, value: Show) -> Parameter {
    Parameter { name, value, set: None }
}

const fn settable(name: &'static str, value: Show, set: Read) -> Parameter {
    Parameter { name, value, set: Some(set) }
}

/// Parses the threshold of a log, which a negative number disables.
fn threshold<T: TryFrom<i64>>(value: &str) -> Result<Option<T>, String> {
    let number = value.parse::<i64>().map_err(|_| "argument couldn't be parsed into an integer")?;
    Ok(T::try_from(number).ok())
}

fn show_threshold(threshold: Option<impl ToString>) -> String {
    threshold.map_or("-1".to_string(), |threshold| threshold.to_string())
}

fn log_length(value: &str) -> Result<usize, String> {
    integer(value, 0, 1 << 20).map(|count| count as usize)
}

fn show_slow_threshold(config: &Config, _: &Catalog) -> String {
    show_threshold(config.slow_log_threshold.map(|least| least.as_micros()))
}

fn read_slow_threshold(value: &str) -> Result<ConfigChange, String> {
    Ok(ConfigChange::SlowLogThreshold(threshold(value)?.map(Duration::from_micros)))
}

fn show_slow_entries_max(config: &Config, _: &Catalog) -> String {
    config.slow_log_entries_max.to_string()
}

fn read_slow_entries_max(value: &str) -> Result<ConfigChange, String> {
    log_length(value).map(ConfigChange::SlowLogEntriesMax)
}

fn show_busy_threshold(config: &Config, _: &Catalog) -> String {
    config.busy_threshold.as_millis().to_string()
}

fn read_busy_threshold(value: &str) -> Result<ConfigChange, String> {
    integer(value, 0, i32::MAX as u64)
        .map(|millis| ConfigChange::BusyThreshold(Duration::from_millis(millis)))
}

/// The parameters that aren't defined in `catalog::settings`. Durations are in milliseconds (`timeout` is in
/// seconds, the slow log's threshold in microseconds), and sizes in bytes.
const PARAMETERS: [Parameter; 55] = [
    fixed("acl-pubsub-default", |_, _| "resetchannels".to_string()),
    settable(
        "acllog-max-len",
        |config, _| config.acl_log_length_max.to_string(),
        |value| integer(value, 0, ACL_LOG_LENGTH_MAX).map(|count| ConfigChange::AclLogLength(count as usize)),
    ),
    fixed("answers-bytes-max", |_, _| RESULTS_BYTES_MAX.to_string()),
    fixed("appendonly", |_, _| "yes".to_string()),
    settable(
        "client-output-buffer-limit",
        |config, _| output_limits(config),
        |value| parse_output_limits(value).map(ConfigChange::OutputLimits),
    ),
    settable("busy-reply-threshold", show_busy_threshold, read_busy_threshold),
    fixed(setting::CLOCK_DRIFT, |_, meta| meta.timing().clock_drift_permille.to_string()),
    fixed("bind", |config, _| split_address(&config.addresses.client).0.to_string()),
    fixed("clock-skew-max", |config, _| config.clock_skew_max.as_millis().to_string()),
    fixed("cluster-enabled", |_, meta| {
        yes_no(failover::from_catalog(meta).emulation == failover::ClusterEmulation::Yes)
    }),
    fixed("command-words-max", |_, _| resp::request::ARGS_MAX.to_string()),
    settable("commandlog-execution-slower-than", show_slow_threshold, read_slow_threshold),
    settable(
        "commandlog-large-reply-max-len",
        |config, _| config.large_replies.entries_max.to_string(),
        |value| log_length(value).map(ConfigChange::LargeRepliesMax),
    ),
    settable(
        "commandlog-large-request-max-len",
        |config, _| config.large_requests.entries_max.to_string(),
        |value| log_length(value).map(ConfigChange::LargeRequestsMax),
    ),
    settable(
        "commandlog-reply-larger-than",
        |config, _| show_threshold(config.large_replies.threshold_bytes),
        |value| threshold(value).map(ConfigChange::LargeReplyBytes),
    ),
    settable(
        "commandlog-request-larger-than",
        |config, _| show_threshold(config.large_requests.threshold_bytes),
        |value| threshold(value).map(ConfigChange::LargeRequestBytes),
    ),
    settable("commandlog-slow-execution-max-len", show_slow_entries_max, read_slow_entries_max),
    fixed("daemonize", |_, _| "no".to_string()),
    // Some client libraries refuse to select a number at or above this value.
    fixed("databases", |_, meta| {
        meta.databases().keys().map(|index| index.0 + 1).fold(DATABASES, u32::max).to_string()
    }),
    // Settable although listed as fixed: `parse_set` passes a new value to `election_timeout`.
    fixed(setting::ELECTION_TIMEOUT, |_, meta| meta.election_timeout().as_millis().to_string()),
    fixed("heartbeat-interval", |config, _| config.heartbeat_interval.as_millis().to_string()),
    fixed("hll-sparse-max-bytes", |_, _| SPARSE_BYTES_MAX.to_string()),
    settable(
        "latency-monitor-threshold",
        |config, _| config.latency_threshold.as_millis().to_string(),
        |value| {
            integer(value, 0, i32::MAX as u64)
                .map(|millis| ConfigChange::LatencyThreshold(Duration::from_millis(millis)))
        },
    ),
    // Settable although listed as fixed: `parse_set` passes a new value to `lease_reads`.
    fixed(setting::LEASE_READS, |_, meta| yes_no(settings::reads::from_catalog(meta).uses_leases)),
    fixed("log-bytes-max", |config, _| config.log_bytes_max.to_string()),
    fixed("value-cache-bytes", |config, _| config.value_cache.map_or(0, |it| it.bytes).to_string()),
    fixed("cold-value-bytes-min", |config, _| {
        config.value_cache.unwrap_or(env::api::ValueCache::of(0)).value_bytes_min.to_string()
    }),
    fixed("io-threads", |config, _| config.io_threads.to_string()),
    fixed("log-segments-max", |config, _| config.log_segments_max.to_string()),
    settable("lua-time-limit", show_busy_threshold, read_busy_threshold),
    settable(
        "maxclients",
        |config, _| config.clients_max.to_string(),
        |value| integer(value, 1, u32::MAX.into()).map(|count| ConfigChange::ClientsMax(count as usize)),
    ),
    settable(
        setting::NOTIFY_KEYSPACE_EVENTS,
        |_, meta| meta.events().to_string(),
        |value| {
            let classes = EventClasses::parse(value)
                .ok_or("Invalid event class character. Use 'Ag$lshzxeKEtmdnocaSTIV'.")?;
            Ok(ConfigChange::Events(classes))
        },
    ),
    settable("pipeline-order", pipeline_order, |value| value.parse().map(ConfigChange::PipelineOrder)),
    fixed("port", |config, _| split_address(&config.addresses.client).1.to_string()),
    settable(
        "protected-mode",
        |config, _| yes_no(config.protected_mode),
        |value| boolean(value).map(ConfigChange::ProtectedMode),
    ),
    fixed("proto-max-bulk-len", |_, _| BULK_BYTES_MAX.to_string()),
    fixed("replica-ignore-maxmemory", |_, _| yes_no(true)),
    fixed("replicaof", |_, _| String::new()),
    fixed("reply-bytes-max", |_, _| REPLY_BYTES_MAX.to_string()),
    settable(
        "request-timeout",
        |config, _| config.request_timeout.as_millis().to_string(),
        |value| {
            let millis = integer(value, 10, 3_600_000)?;
            Ok(ConfigChange::RequestTimeout(Duration::from_millis(millis)))
        },
    ),
    settable(
        "script-timeout",
        |config, _| config.script_timeout.as_millis().to_string(),
        |value| Ok(ConfigChange::ScriptTimeout(Duration::from_millis(integer(value, 100, 86_400_000)?))),
    ),
    settable(
        setting::REQUIREPASS,
        |_, meta| digest(meta),
        |value| Ok(ConfigChange::Password(password(value))),
    ),
    fixed("scratch-bytes-max", |_, _| WORKSPACE_BYTES_MAX.to_string()),
    fixed("shards", |_, meta| meta.slots().groups().len().to_string()),
    fixed("slave-ignore-maxmemory", |_, _| yes_no(true)),
    fixed("slaveof", |_, _| String::new()),
    settable("slowlog-log-slower-than", show_slow_threshold, read_slow_threshold),
    settable("slowlog-max-len", show_slow_entries_max, read_slow_entries_max),
    fixed("snapshot-chunk-bytes", |config, _| config.snapshot_chunk_bytes.to_string()),
    settable(
        "timeout",
        |config, _| config.idle_timeout.as_secs().to_string(),
        |value| {
            integer(value, 0, i32::MAX as u64)
                .map(|seconds| ConfigChange::IdleTimeout(Duration::from_secs(seconds)))
        },
    ),
    fixed("tls-port", |config, _| match config.has_tls {
        true => split_address(&config.addresses.client).1.to_string(),
        false => "0".to_string(),
    }),
    settable(
        "tracking-table-max-keys",
        |config, _| config.tracking_keys_max.to_string(),
        |value| {
            integer(value, 0, u64::MAX)
                .map(|count| ConfigChange::TrackingKeysMax(usize::try_from(count).unwrap_or(usize::MAX)))
        },
    ),
    fixed("transaction-commands-max", |_, _| COMMANDS_MAX.to_string()),
    fixed("watched-keys-max", |_, _| WATCHED_MAX.to_string()),
    fixed("write-bytes-max", |config, _| config.write_bytes_max.to_string()),
];

/// A class of clients, as `client-output-buffer-limit` names it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum OutputClass {
    /// Ordinary clients.
    Normal,
    /// Redis's `replica` class.
    Replica,
    /// Pub/sub subscribers.
    Pubsub,
}

/// The limits as CONFIG GET shows them.
fn output_limits(config: &Config) -> String {
    let limits = &config.output_limits;
    let shown = [("normal", limits.normal), ("slave", limits.replica), ("pubsub", limits.pubsub)];
    let shown = shown.map(|(class, limit)| {
        format!("{class} {} {} {}", limit.hard_bytes, limit.soft_bytes, limit.soft_time.as_secs())
    });
    shown.join(" ")
}

/// Parses classes with their limits, four words each.
fn parse_output_limits(value: &str) -> Result<Vec<(OutputClass, OutputLimit)>, String> {
    let args: Vec<&str> = value.split_whitespace().collect();
    let (classes, []) = args.as_chunks::<4>() else {
        return Err("Wrong number of arguments in buffer limit configuration.".to_string());
    };
    if classes.is_empty() {
        return Err("Wrong number of arguments in buffer limit configuration.".to_string());
    }
    let parse = |[class, hard, soft, seconds]: &[&str; 4]| {
        let class = match class.to_ascii_lowercase().as_str() {
            "normal" => OutputClass::Normal,
            "slave" | "replica" => OutputClass::Replica,
            "pubsub" => OutputClass::Pubsub,
            _ => return Err("Invalid client class specified in buffer limit configuration.".to_string()),
        };
        let limit = || {
            let soft_time = Duration::from_secs(seconds.parse::<u32>().ok()?.into());
            Some(OutputLimit { hard_bytes: size(hard)?, soft_bytes: size(soft)?, soft_time })
        };
        let limit = limit();
        limit.map(|limit| (class, limit)).ok_or_else(|| {
            "Error in hard, soft or soft_seconds setting in buffer limit configuration.".to_string()
        })
    };
    classes.iter().map(parse).collect()
}

/// The value of `pipeline-order`, which says how strictly pipelined commands are ordered.
fn pipeline_order(config: &Config, _: &Catalog) -> String {
    config.pipeline_order.name().to_string()
}

/// Shows the password's digest; the password itself isn't stored.
fn digest(catalog: &Catalog) -> String {
    catalog.password().map(|digest| digest.to_string()).unwrap_or_default()
}

/// Parses a password, or its digest as CONFIG GET shows it.
fn password(value: &str) -> Option<PasswordDigest> {
    let given = (!value.is_empty()).then_some(value)?;
    Some(PasswordDigest::parse(given).unwrap_or_else(|| PasswordDigest::of(given.as_bytes())))
}

impl ConfigCommand {
    /// Parses the arguments after CONFIG. The error is the text of the error reply.
    pub(crate) fn parse<A: AsRef<[u8]>>(
        arguments: &[A],
        config: &Config,
        catalog: &Catalog,
    ) -> Result<Self, String> {
        let Some((name, rest)) = arguments.split_first() else {
            return Err("ERR wrong number of arguments for 'config' command".to_string());
        };
        let name = String::from_utf8_lossy(name.as_ref());
        let rest = shard::op::args_of(rest);
        let lower = name.to_ascii_lowercase();
        match (lower.as_str(), &rest[..]) {
            ("get", [_, ..]) => Ok(Self::Get(rest.iter().map(|pattern| pattern.to_vec()).collect())),
            ("set", [_, _, ..]) => parse_set(&rest, config, catalog).map(Self::Set),
            ("resetstat", []) => Ok(Self::ResetStat),
            ("rewrite", []) => Err("ERR The server is running without a config file".to_string()),
            ("help", []) => Ok(Self::Help),
            (known @ ("get" | "set" | "resetstat" | "rewrite" | "help"), _) => {
                Err(format!("ERR wrong number of arguments for 'config|{known}' command"))
            }
            _ => {
                let shown: String = name.chars().take(128).collect();
                Err(format!("ERR unknown subcommand '{shown}'. Try CONFIG HELP."))
            }
        }
    }
}

/// Parses name-value pairs. Fails if any of them is invalid.
fn parse_set(arguments: &[&[u8]], config: &Config, catalog: &Catalog) -> Result<Vec<ConfigChange>, String> {
    let (pairs, []) = arguments.as_chunks::<2>() else { return Err("ERR syntax error".to_string()) };
    let mut seen: Vec<&str> = Vec::new();
    let mut changes = Vec::new();
    for [name, value] in pairs {
        let text = std::str::from_utf8(value).map_err(|_| "argument must be a text in UTF-8".to_string());
        if name.eq_ignore_ascii_case(b"overcommit") {
            if pairs.len() == 1 {
                return Err(failed(
                    "overcommit",
                    "it isn't stored, so give it together with the change that it allows",
                ));
            }
            let is_on = text.and_then(boolean).map_err(|why| failed("overcommit", &why))?;
            changes.extend(is_on.then_some(ConfigChange::Overcommit));
            continue;
        }
        if let Some((key, read)) = parse_cluster_setting(name, text) {
            match read {
                _ if seen.contains(&key) => return Err(failed(key, "duplicate parameter")),
                Ok(value) => changes.push(ConfigChange::Cluster { key, value }),
                Err(why) => return Err(failed(key, &why)),
            }
            seen.push(key);
            continue;
        }
        let known = PARAMETERS.iter().find(|known| name.eq_ignore_ascii_case(known.name.as_bytes()));
        let Some(parameter) = known else {
            let shown: String = String::from_utf8_lossy(name).chars().take(128).collect();
            return Err(format!("ERR Unknown option or number of arguments for CONFIG SET - '{shown}'"));
        };
        let failed = |why: &str| Err(failed(parameter.name, why));
        if seen.contains(&parameter.name) {
            return failed("duplicate parameter");
        }
        seen.push(parameter.name);
        let Ok(value) = std::str::from_utf8(value) else { return failed("argument must be a text in UTF-8") };
        match parameter.set {
            Some(set) => match set(value) {
                Ok(ConfigChange::ClientsMax(count)) if count > config.clients_os_max => {
                    return failed(&format!(
                        "The operating system is not able to handle the specified number of clients, try with {}",
                        config.clients_os_max
                    ));
                }
                Ok(change) => changes.push(change),
                Err(why) => return failed(&why),
            },
            None if parameter.name == setting::ELECTION_TIMEOUT => {
                match election_timeout::parse(value, config, catalog) {
                    Ok(change) => changes.push(change),
                    Err(why) => return failed(&why),
                }
            }
            None if parameter.name == setting::LEASE_READS => match lease_reads::parse(value, catalog) {
                Ok(change) => changes.extend(change),
                Err(why) => return failed(&why),
            },
            None if (parameter.value)(config, catalog).eq_ignore_ascii_case(value) => {}
            None if parameter.name == "databases" && value == DATABASES.to_string() => {}
            // Redis would start listening on the new port.
            None if parameter.name == "port" => {
                return failed(
                    "Unable to listen on this port: a node's port is given when it is started (--port)",
                );
            }
            None => return failed("can't set immutable config"),
        }
    }
    Ok(changes)
}

/// If `name` is a cluster-wide setting, returns its catalog key and the parsed value in its stored form.
fn parse_cluster_setting(
    name: &[u8],
    text: Result<&str, String>,
) -> Option<(&'static str, Result<String, String>)> {
    settings::parse(&encodings::PARAMETERS, name, &text)
        .or_else(|| settings::parse(&catalog::settings::memory::PARAMETERS, name, &text))
        .or_else(|| settings::parse(&durability::PARAMETERS, name, &text))
        .or_else(|| settings::parse(&upgrade::PARAMETERS, name, &text))
        .or_else(|| settings::parse(&settings::replication::PARAMETERS, name, &text))
        .or_else(|| settings::parse(&settings::balance::PARAMETERS, name, &text))
        .or_else(|| settings::parse(&settings::reads::PARAMETERS, name, &text))
        .or_else(|| settings::parse(&settings::attached::PARAMETERS, name, &text))
        .or_else(|| settings::parse(&failover::PARAMETERS, name, &text))
        .or_else(|| settings::parse(&ignored::PARAMETERS, name, &text))
}

fn failed(name: &str, why: &str) -> String {
    format!("ERR CONFIG SET failed (possibly related to argument '{name}') - {why}")
}

/// The parameters whose names match one of `patterns`, each once, with their values.
pub(crate) fn get<A: AsRef<[u8]>>(
    patterns: &[A],
    config: &Config,
    catalog: &Catalog,
) -> Vec<(&'static str, String)> {
    let is_glob = |pattern: &&[u8]| pattern.iter().any(|byte| matches!(byte, b'*' | b'?' | b'[' | b'\\'));
    let globs: Vec<_> =
        patterns.iter().map(A::as_ref).filter(is_glob).map(<[u8]>::to_ascii_lowercase).collect();
    let wanted = |name: &str| {
        patterns.iter().any(|pattern| pattern.as_ref().eq_ignore_ascii_case(name.as_bytes()))
            || globs
                .iter()
                .any(|glob| command::glob::matches(glob, name.as_bytes()) && !HIDDEN.contains(&name))
    };
    let found = PARAMETERS.iter().filter(|parameter| wanted(parameter.name));
    let mut found: Vec<_> =
        found.map(|parameter| (parameter.name, (parameter.value)(config, catalog))).collect();
    settings::show(&encodings::PARAMETERS, catalog, wanted, &mut found);
    settings::show(&settings::memory::PARAMETERS, catalog, wanted, &mut found);
    settings::show(&durability::PARAMETERS, catalog, wanted, &mut found);
    settings::show(&upgrade::PARAMETERS, catalog, wanted, &mut found);
    settings::show(&failover::PARAMETERS, catalog, wanted, &mut found);
    settings::show(&settings::replication::PARAMETERS, catalog, wanted, &mut found);
    settings::show(&settings::balance::PARAMETERS, catalog, wanted, &mut found);
    settings::show(&settings::reads::PARAMETERS, catalog, wanted, &mut found);
    settings::show(&settings::attached::PARAMETERS, catalog, wanted, &mut found);
    settings::show(&ignored::PARAMETERS, catalog, wanted, &mut found);
    found.sort_unstable();
    found
}

/// Writes the reply to CONFIG GET.
pub(crate) fn write_get_reply<A: AsRef<[u8]>>(
    patterns: &[A],
    config: &Config,
    catalog: &Catalog,
    reply: &mut Writer<'_>,
) {
    let found = get(patterns, config, catalog);
    reply.map(found.len());
    for (name, value) in found {
        reply.text(name);
        reply.text(&value);
    }
}
