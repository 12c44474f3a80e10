//! INFO in Redis's format: sections of `field:value` lines. Fields have Redis's names where the meaning is
//! the same; the rest are in sections of Sihai's own.

use crate::format::{
    self, acknowledged_on_disks, keyspace_bytes, leaderless, replicas_held, replicas_voting, seconds,
    split_address,
};
use crate::model::MemoryShare;
use crate::model::{PeerLag, Status};
use crate::prometheus::{transaction_counters, transaction_gauges};
use crate::replication::{FollowerStatus, StoppedFollower};
use crate::sentinel::{Port, other_sentinels, primary_address};
use crate::value_cache::{self, ValueCacheStatus};
use catalog::settings::failover::ClusterEmulation;
use env::api::Config;
use fields::Fields;
use std::fmt::Write;

mod fields;

/// The sections in order: the name by which each is requested, its title, and its writer.
const SECTIONS: [(&str, &str, Fill); 17] = [
    ("server", "Server", server),
    ("clients", "Clients", clients),
    ("memory", "Memory", memory),
    ("persistence", "Persistence", persistence),
    ("stats", "Stats", stats),
    ("replication", "Replication", replication),
    ("cpu", "CPU", cpu),
    ("modules", "Modules", modules),
    ("commandstats", "Commandstats", commandstats),
    ("errorstats", "Errorstats", errorstats),
    ("latencystats", "Latencystats", latencystats),
    ("cluster", "Cluster", cluster),
    ("keyspace", "Keyspace", keyspace),
    ("keysizes", "Keysizes", key_sizes),
    ("search", "Search", search),
    ("transactions", "Transactions", transactions),
    ("sihai", "Sihai", sihai),
];

/// Sections shown only when requested by name, or by `all` or `everything`.
const DETAILS: [&str; 4] = ["commandstats", "latencystats", "keysizes", "search"];

type Fill = fn(&mut Fields, &Status, &Config);

/// Whether these arguments of INFO select the section `name`. Without arguments, INFO selects the default
/// sections.
pub fn is_requested<A: AsRef<[u8]>>(arguments: &[A], name: &str) -> bool {
    (arguments.is_empty() && !DETAILS.contains(&name))
        || arguments.iter().any(|argument| {
            let is = |word: &str| argument.as_ref().eq_ignore_ascii_case(word.as_bytes());
            is(name) || is("all") || is("everything") || (is("default") && !DETAILS.contains(&name))
        })
}

/// The reply to INFO with these arguments. Unknown names are ignored, as in Redis.
pub fn info<A: AsRef<[u8]>>(status: &Status, config: &Config, arguments: &[A]) -> String {
    let mut fields = Fields { text: String::with_capacity(6 << 10) };
    for (_, title, fill) in SECTIONS.into_iter().filter(|(name, ..)| is_requested(arguments, name)) {
        fields.section(title);
        fill(&mut fields, status, config);
    }
    fields.text
}

/// The reply to INFO on the Sentinel port. `names` are the master names under which the cluster is listed.
pub fn sentinel_info<A: AsRef<[u8]>>(
    status: &Status,
    config: &Config,
    names: &[String],
    arguments: &[A],
) -> String {
    let mut fields = Fields { text: String::new() };
    let sections: [(&str, &str, Fill); 4] = [
        ("server", "Server", sentinel_server),
        ("clients", "Clients", clients),
        ("stats", "Stats", stats),
        ("cpu", "CPU", cpu),
    ];
    for (_, title, fill) in sections.into_iter().filter(|(name, ..)| is_requested(arguments, name)) {
        fields.section(title);
        fill(&mut fields, status, config);
    }
    if is_requested(arguments, "sentinel") {
        fields.section("Sentinel");
        fields.field("sentinel_masters", names.len());
        fields.field("sentinel_tilt", 0);
        let (state, (host, port)) = (status.primary.map_or("sdown", |_| "ok"), primary_address(status));
        let (replicas, sentinels) =
            (status.nodes.len().saturating_sub(1), other_sentinels(status, Port::Sentinel).count() + 1);
        for (number, name) in names.iter().enumerate() {
            let address = format!("{}:{port}", one_line(host));
            fields.field(
                format_args!("master{number}"),
                format_args!(
                    "name={name},status={state},address={address},slaves={replicas},sentinels={sentinels}"
                ),
            );
        }
    }
    fields.text
}

/// A size in Redis's human-readable form: two decimals, from kilobytes on.
fn human(bytes: u64) -> String {
    const UNITS: [&str; 5] = ["K", "M", "G", "T", "P"];
    if bytes < 1024 {
        return format!("{bytes}B");
    }
    let power = UNITS.len().min((bytes.ilog2() / 10) as usize);
    format!("{:.2}{}", bytes as f64 / 1024f64.powi(power as i32), UNITS[power - 1])
}

fn server(fields: &mut Fields, status: &Status, config: &Config) {
    let port = status.node(status.me).map(|me| split_address(&me.addresses.client).1);
    process(fields, status, format::redis_mode(status.emulation), port);
    if let Some(zone) = config.zone.as_ref().or_else(|| status.node(status.me)?.zone.as_ref()) {
        fields.field("availability_zone", one_line(zone));
    }
}

fn sentinel_server(fields: &mut Fields, status: &Status, config: &Config) {
    process(fields, status, "sentinel", config.sentinel_port);
}

/// 40 digits that name this incarnation of this node.
fn run_id(status: &Status) -> String {
    format!("{:016x}{:08x}{:016x}", status.cluster as u64, status.me.0, status.incarnation)
}

fn process(fields: &mut Fields, status: &Status, mode: &str, port: Option<u16>) {
    fields.field("redis_version", format::REDIS_VERSION);
    // As in a Redis built outside a git repository.
    fields.field("redis_git_sha1", "00000000");
    fields.field("redis_git_dirty", 0);
    fields.field("redis_mode", mode);
    fields.field("os", one_line(&status.system.os));
    fields.field("arch_bits", usize::BITS);
    fields.field("process_id", status.system.process_id);
    fields.field("run_id", run_id(status));
    if let Some(port) = port {
        fields.field("tcp_port", port);
    }
    fields.field("server_time_usec", status.wall.0.saturating_mul(1000));
    fields.field("uptime_in_seconds", status.uptime_ms / 1000);
    fields.field("uptime_in_days", status.uptime_ms / 86_400_000);
}

fn clients(fields: &mut Fields, status: &Status, config: &Config) {
    fields.field("connected_clients", status.counters.clients);
    fields.field("maxclients", config.clients_max);
    fields.field("blocked_clients", status.counters.blocked_clients);
    fields.field("tracking_clients", status.counters.tracking_clients);
    fields.field("pubsub_clients", status.counters.subscriptions[0]);
    let [keys, on_loss] = status.counters.blocking_keys;
    fields.field("total_blocking_keys", keys);
    fields.field("total_blocking_keys_on_nokey", on_loss);
    let admission = status.counters.admission;
    fields.field("admission_waiting_clients", admission.waiting);
    fields.field("admission_wait_ms", admission.wait_ms);
    fields.field("admission_load", admission.load);
    fields.field("admission_limit", admission.limit);
}

fn search(fields: &mut Fields, status: &Status, _: &Config) {
    let search = status.counters.search;
    fields.field("search_number_of_indexes", search.indexes);
    fields.field("search_number_of_active_indexes_indexing", search.building);
    fields.field("search_number_of_indexes_rebuilding", search.rebuilding);
    fields.field("search_total_num_docs_in_indexes", search.documents);
    fields.field("search_used_memory_indexes", search.memory_bytes);
    fields.field("search_errors_indexing_failures", search.failures);
    fields.field("search_global_total_user", search.cursors);
}

/// The approximate size of an empty replica. Tools divide by `used_memory`, which is never 0 in Redis.
const EMPTY_REPLICA_BYTES: u64 = 4 << 10;

/// `used_memory` is the accounted size of the data, which counts against `maxmemory`, plus the empty
/// replicas. The whole process is `used_memory_rss`.
fn memory(fields: &mut Fields, status: &Status, _: &Config) {
    let replicas = status.groups.iter().filter(|group| group.local.is_some()).count();
    let empty = replicas as u64 * EMPTY_REPLICA_BYTES;
    let (data, resident) = (keyspace_bytes(status), status.system.memory_bytes);
    let (used, peak) = (data + empty, data.max(status.counters.peak_bytes) + empty);
    let ratio = |part: u64, whole: u64| part as f64 / whole.max(1) as f64;
    fields.size("used_memory", used);
    fields.size("used_memory_rss", resident);
    fields.size("used_memory_peak", peak);
    fields.field("used_memory_peak_perc", format_args!("{:.2}%", 100.0 * ratio(used, peak)));
    fields.field("used_memory_overhead", empty);
    fields.field("used_memory_dataset", data);
    fields.size("total_system_memory", status.system.memory_total_bytes);
    fields.size("maxmemory", status.memory.bytes);
    fields.field("maxmemory_policy", status.memory.policy.name);
    fields.size("node_memory_limit", status.memory_limit_bytes.unwrap_or(0));
    for MemoryShare { name, used_bytes, limit_bytes } in &status.memory_shares {
        fields.field(format!("memory_share_{name}"), format_args!("used={used_bytes},limit={limit_bytes}"));
    }
    let scripts = &status.scripts;
    fields.field("number_of_cached_scripts", scripts.scripts);
    fields.field("number_of_functions", scripts.functions);
    fields.field("number_of_libraries", scripts.libraries);
    let in_memory = used.saturating_sub(status.value_cache.as_ref().map_or(0, |it| it.sizes.cold_bytes));
    fields.field("mem_fragmentation_ratio", format_args!("{:.2}", ratio(resident, in_memory)));
    fields.field("mem_fragmentation_bytes", resident.cast_signed() - in_memory.cast_signed());
    fields.field("mem_not_counted_for_evict", empty);
    fields.field("lazyfree_pending_objects", status.counters.lazy_free_pending);
    fields.field("lazyfreed_objects", status.counters.lazy_freed);
    let Some(stats) = &status.value_cache else { return };
    for (name, _, value) in value_cache::gauges(stats).into_iter().chain(value_cache::counters(stats)) {
        fields.field(format_args!("value_cache_{name}"), value);
    }
    let cache = ValueCacheStatus::of(stats);
    fields.field("value_cache_hit_perc", format_args!("{:.2}%", cache.hit_percent().unwrap_or(0.0)));
    fields.field("value_cache_loads", cache.loads);
    fields.field("value_cache_usec_per_load", cache.mean_load_us().unwrap_or(0));
}

/// The WAL is reported as an always-synced AOF, for tools that check whether data is persisted. No RDB save
/// is ever in progress. Changes are counted from the last SAVE, for tools that check whether there were any.
fn persistence(fields: &mut Fields, status: &Status, _: &Config) {
    fields.flag("loading", status.loading);
    fields.field("async_loading", 0);
    if let (true, (loaded, total @ 1..)) = (status.loading, status.loading_bytes) {
        fields.field("loading_total_bytes", total);
        fields.field("loading_loaded_bytes", loaded);
        fields.field("loading_loaded_perc", format!("{:.2}", loaded as f64 * 100.0 / total as f64));
    }
    fields.field("rdb_changes_since_last_save", status.counters.changes);
    fields.field("rdb_bgsave_in_progress", 0);
    // Every acknowledged write is on disk, as LASTSAVE says too.
    fields.field("rdb_last_save_time", status.wall.0 / 1000);
    let disk = if is_disk_full(status) { "err" } else { "ok" };
    fields.field("rdb_last_bgsave_status", disk);
    fields.field("rdb_last_bgsave_time_sec", -1);
    fields.field("rdb_current_bgsave_time_sec", -1);
    fields.field("aof_enabled", 1);
    fields.field("aof_rewrite_in_progress", 0);
    fields.field("aof_rewrite_scheduled", 0);
    fields.field("aof_last_bgrewrite_status", disk);
    fields.field("aof_last_write_status", disk);
    fields.field("aof_current_size", status.log_bytes);
}

fn is_disk_full(status: &Status) -> bool {
    status.nodes.iter().any(|node| node.id == status.me && node.health.disk_full)
}

fn stats(fields: &mut Fields, status: &Status, _: &Config) {
    let counters = &status.counters;
    fields.field("total_connections_received", counters.connections);
    fields.field("total_commands_processed", counters.commands);
    fields.field("total_net_input_bytes", counters.bytes_in);
    fields.field("total_net_output_bytes", counters.bytes_out);
    let [commands, read, written] = counters.per_second;
    fields.field("instantaneous_ops_per_sec", commands);
    fields.field("instantaneous_input_kbps", format_args!("{:.2}", read as f64 / 1024.0));
    fields.field("instantaneous_output_kbps", format_args!("{:.2}", written as f64 / 1024.0));
    fields.field("rejected_connections", counters.connections_refused);
    fields.field("expired_keys", counters.expired);
    fields.field("evicted_keys", counters.evicted);
    fields.field("evicted_clients", counters.clients_evicted);
    fields.field("keyspace_hits", counters.keyspace_hits);
    fields.field("keyspace_misses", counters.keyspace_misses);
    let [_, channels, patterns, sharded] = counters.subscriptions;
    fields.field("pubsub_channels", channels);
    fields.field("pubsub_patterns", patterns);
    fields.field("pubsubshard_channels", sharded);
    fields.field("pubsub_messages_fetched", counters.messages_fetched);
    fields.field("missed_message_disconnections", counters.missed_message_disconnections);
    let [auth, command, key, channel] = counters.access_denied;
    fields.field("acl_access_denied_auth", auth);
    fields.field("acl_access_denied_cmd", command);
    fields.field("acl_access_denied_key", key);
    fields.field("acl_access_denied_channel", channel);
    let [keys, items, prefixes] = counters.tracking_totals;
    fields.field("tracking_total_keys", keys);
    fields.field("tracking_total_items", items);
    fields.field("tracking_total_prefixes", prefixes);
    // MIGRATE opens a connection for each command, and closes it.
    fields.field("migrate_cached_sockets", 0);
    fields.field("total_error_replies", counters.errors.values().sum::<u64>());
}

/// The section on cross-shard transactions. Single-shard transactions are ordinary log entries and aren't
/// counted.
fn transactions(fields: &mut Fields, status: &Status, _: &Config) {
    for (name, _, now) in transaction_gauges(&status.counters.transactions) {
        fields.field(name, now);
    }
    for (name, _, count) in transaction_counters(&status.counters.transactions) {
        fields.field(name, count);
    }
}

/// Every node accepts reads and writes for every key, so each reports itself as a master, whose replicas are
/// the servers attached to its replication stream. Raft replicas are in the `sihai` section.
fn replication(fields: &mut Fields, status: &Status, _: &Config) {
    let replication = &status.replication;
    if status.not_serving.is_none() {
        fields.field("role", "master");
    } else {
        // Load balancers look for `role:master`.
        let (host, port) = primary_address(status);
        fields.field("role", "slave");
        fields.field("master_host", one_line(host));
        fields.field("master_port", port);
        fields.field("master_link_status", "down");
    }
    fields.field("connected_slaves", replication.followers.len());
    for (number, follower) in replication.followers.iter().enumerate() {
        let FollowerStatus { host, port, state, offset, lag_s } = follower;
        fields.field(
            format_args!("slave{number}"),
            format_args!("ip={host},port={port},state={state},offset={offset},lag={lag_s}"),
        );
    }
    for (number, StoppedFollower { host, port, reason }) in replication.stopped.iter().enumerate() {
        // A comma would begin another field.
        let reason = reason.replace(',', " ").replace("  ", " ");
        fields.field(
            format_args!("stopped_slave{number}"),
            format_args!("ip={host},port={port},reason={reason}"),
        );
    }
    // The offset begins again with every incarnation.
    fields.field("master_replid", run_id(status));
    fields.field("master_replid2", "0".repeat(40));
    let applied = status.groups.iter().filter_map(|group| Some(group.local?.applied.0));
    fields.field("master_repl_offset", replication.offset(applied.sum()));
}

fn cpu(fields: &mut Fields, status: &Status, _: &Config) {
    let (user, system) = status.system.cpu_us;
    fields.field("used_cpu_sys", seconds(system, 6));
    fields.field("used_cpu_user", seconds(user, 6));
    fields.field("used_cpu_engine", seconds(status.system.engine_cpu_us, 6));
    for (number, thread) in (1..).zip(&status.system.io_threads) {
        let (clients, cpu) = (thread.clients, seconds(thread.cpu_us, 6));
        fields.field(format_args!("io_thread_{number}"), format_args!("clients={clients},used_cpu={cpu}"));
    }
    let (commands, flushes) = (status.counters.commands, status.counters.flushes);
    fields.field("engine_flushes", flushes);
    fields.field("commands_per_flush", format_args!("{:.2}", commands as f64 / flushes.max(1) as f64));
}

fn modules(fields: &mut Fields, _: &Status, _: &Config) {
    for (name, version) in format::MODULES {
        fields.field(
            "module",
            format_args!("name={name},ver={version},api=1,filters=0,usedby=[],using=[],options=[]"),
        );
    }
}

fn commandstats(fields: &mut Fields, status: &Status, _: &Config) {
    for (name, [calls, took_us, rejected, failed], _) in &status.counters.commands_by_name {
        let each = if *calls == 0 { 0.0 } else { *took_us as f64 / *calls as f64 };
        fields.field(
            format_args!("cmdstat_{name}"),
            format_args!(
                "calls={calls},usec={took_us},usec_per_call={each:.2},rejected_calls={rejected},failed_calls={failed}"
            ),
        );
    }
}

/// The latency percentiles. They come from the buckets of LATENCY HISTOGRAM, so may be up to twice the true
/// value.
fn latencystats(fields: &mut Fields, status: &Status, _: &Config) {
    let called = status.counters.commands_by_name.iter().filter(|(_, [calls, ..], _)| *calls > 0);
    for (name, _, [p50, p99, p999]) in called {
        fields.field(
            format_args!("latency_percentiles_usec_{name}"),
            format_args!("p50={p50}.000,p99={p99}.000,p99.9={p999}.000"),
        );
    }
}

fn errorstats(fields: &mut Fields, status: &Status, _: &Config) {
    for (code, count) in &status.counters.errors {
        fields.field(format_args!("errorstat_{code}"), format_args!("count={count}"));
    }
}

fn cluster(fields: &mut Fields, status: &Status, _: &Config) {
    fields.flag("cluster_enabled", status.emulation == ClusterEmulation::Yes);
}

/// `avg_ttl` is not measured, which Redis writes as 0.
fn keyspace(fields: &mut Fields, status: &Status, _: &Config) {
    for database in status.databases.iter().filter(|database| database.keys > 0) {
        fields.field(
            format_args!("db{}", database.index),
            format_args!("keys={},expires={},avg_ttl=0", database.keys, database.volatile),
        );
    }
}

fn key_sizes(fields: &mut Fields, status: &Status, _: &Config) {
    status.key_sizes.fields().for_each(|(name, value)| fields.field(name, value));
}

fn sihai(fields: &mut Fields, status: &Status, config: &Config) {
    fields.field("sihai_version", status.version);
    fields.field("cluster_id", format_args!("{:032x}", status.cluster));
    fields.field("cluster_version", status.cluster_version);
    fields.flag("cluster_version_hold", status.cluster_version_hold);
    fields.field("node_id", status.me.0);
    fields.flag("ready", status.ready);
    fields.field("nodes_refusing_writes", status.nodes.iter().filter(|it| it.is_refusing_writes()).count());
    for (number, why) in status.not_ready.iter().enumerate() {
        fields.field(format_args!("not_ready_{number}"), one_line(why));
    }
    for (number, warning) in status.warnings.iter().enumerate() {
        fields.field(format_args!("warning_{number}"), warning);
    }
    if let Some(backup) = &status.backup {
        fields.field("backup_lag_ms", backup.lag_ms);
        fields.flag("backup_behind", backup.behind);
        fields.flag("backup_encrypted", backup.settings.encrypted);
    }
    fields.field("nodes", status.nodes.len());
    fields.field("nodes_linked", status.nodes.iter().filter(|node| node.connected).count());
    fields.field("placement_epoch", status.epoch);
    fields.field("shards", status.shards);
    fields.field("shards_without_leader", leaderless(status));
    // If a node doesn't host all shards, the keyspace section counts only the keys of the hosted shards.
    let hosted = format::shards(status).filter(|shard| shard.local.is_some()).count();
    fields.field("shards_kept_here", hosted);
    fields.field("copies_wanted", status.replicas_wanted);
    fields.field("copies_held", replicas_held(status));
    fields.field("copies_voting", replicas_voting(status));
    let disks = acknowledged_on_disks(status);
    let mut meaning = match disks {
        0 => "not known: no copy is known that votes".to_string(),
        1 => "an acknowledged write is on 1 disk".to_string(),
        _ => format!("an acknowledged write is on {disks} nodes' disks"),
    };
    if status.available.as_ref().is_some_and(|available| available.every_second) {
        meaning.push_str("; in available databases a second later");
    }
    fields.field("acknowledged_on_disks", disks);
    fields.field("durability", meaning);
    for database in &status.databases {
        fields.field(format_args!("db{}_mode", database.index), database.mode);
    }
    for node in &status.nodes {
        let clock = node.clock_ahead_ms.map(|ms| format!(",clock_ahead_ms={ms}")).unwrap_or_default();
        fields.field(
            format_args!("node{}", node.id),
            format_args!(
                "client={},linked={},leads={},copies={}{clock}",
                one_line(&node.addresses.client),
                u8::from(node.connected),
                node.leads,
                node.replicas
            ),
        );
    }
    if let Some(available) = status.available.as_ref().filter(|available| !available.peers.is_empty()) {
        fields.field("available_conflicts", available.conflicts);
        fields.field("available_repairs", available.repairs);
        for (number, peer) in available.peers.iter().enumerate() {
            fields.field(format_args!("available_copy_{number}"), lag(peer));
        }
    }
    if status.link_delay_ms > 0 {
        fields.field("debug_delay_ms", status.link_delay_ms);
    }
    if !status.dropped_peers.is_empty() {
        let nodes: Vec<String> = status.dropped_peers.iter().map(ToString::to_string).collect();
        fields.field("debug_drop_from", nodes.join(","));
    }
    let faults = status.node(status.me).map_or(&[][..], |node| &node.faults);
    if !faults.is_empty() {
        fields.field("faults", faults.iter().map(|fault| fault.name()).collect::<Vec<_>>().join(","));
    }
    fields.flag("lease_reads", config.lease_reads);
    fields.field("follower_reads", status.counters.follower_reads);
    fields.field("follower_read_fallbacks", status.counters.follower_read_fallbacks);
    fields.field("stale_reads", status.counters.stale_reads);
    fields.flag("disk_full", is_disk_full(status));
    fields.field("disk_free_bytes", status.system.disk_free_bytes.unwrap_or(0));
    fields.field("mirrors_degraded", status.mirrors_degraded.len());
    for (number, mirror) in status.mirrors_degraded.iter().enumerate() {
        fields.field(format_args!("mirror_degraded_{number}"), one_line(mirror));
    }
}

/// Formats a peer's lag in the available databases as a field value. Unknown values are omitted.
pub fn lag(peer: &PeerLag) -> String {
    let mut text = format!("node={},alive={}", peer.node, u8::from(peer.alive));
    let count = |value: Option<u64>| value.map(|value| value.to_string());
    for (name, value) in [
        ("missing", count(peer.missing)),
        ("age_ms", count(peer.age_ms)),
        ("heard_ms", count(peer.report_age_ms)),
        ("clock_ahead_ms", peer.clock_ahead_ms.map(|ms| ms.to_string())),
    ] {
        if let Some(value) = value {
            // Writing to a String can't fail.
            let _ = write!(text, ",{name}={value}");
        }
    }
    text
}

/// Replaces line breaks, so that external text can't inject a field.
pub(crate) fn one_line(text: &str) -> String {
    text.replace(['\r', '\n'], " ")
}
