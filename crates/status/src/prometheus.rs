//! Metrics in the Prometheus text exposition format, version 0.0.4. By its conventions, durations are in
//! seconds, sizes in bytes, and counter names end in `_total`.

use crate::format::{
    acknowledged_on_disks, keyspace_bytes, leaderless, replica_lag, replicas_held, replicas_voting, seconds,
    zones,
};
use crate::model::MemoryShare;
use crate::model::{DatabaseStatus, GroupStatus, LocalReplica, NodeStatus, Status};
use crate::value_cache;
use env::faults::Fault;
use env::histogram::Histogram;
use env::stats::{AdmissionStats, Counters, TransactionStats};
use std::fmt::{Display, Write};
use std::ops::RangeInclusive;

/// The bucket bounds of histograms, in microseconds: the powers of two from 16 µs to about 17 s.
const BOUNDS_US: RangeInclusive<u64> = 1 << 4..=1 << 24;

/// Renders all metrics.
pub fn metrics(status: &Status) -> String {
    let mut page = Page { text: String::with_capacity(8 << 10) };
    cluster_metrics(&mut page, status);
    node_metrics(&mut page, status);
    group_metrics(&mut page, status);
    database_metrics(&mut page, status);
    available_metrics(&mut page, status);
    counter_metrics(&mut page, &status.counters);
    system_metrics(&mut page, status);
    value_cache_metrics(&mut page, status);
    page.text
}

/// The node's counters: name without prefix and suffix, help text, value.
fn counter_values(counters: &Counters) -> [(&'static str, &'static str, u64); 22] {
    [
        ("connections", "Clients accepted.", counters.connections),
        ("connections_refused", "Clients rejected.", counters.connections_refused),
        ("commands", "Commands received from clients.", counters.commands),
        ("forwarded", "Commands forwarded to another node.", counters.forwarded),
        ("bytes_in", "Bytes received from clients.", counters.bytes_in),
        ("bytes_out", "Bytes sent to clients.", counters.bytes_out),
        ("keyspace_hits", "Keys that reads found.", counters.keyspace_hits),
        ("keyspace_misses", "Keys that reads didn't find.", counters.keyspace_misses),
        ("expired", "Keys expired.", counters.expired),
        ("evicted", "Keys evicted to free memory.", counters.evicted),
        (
            "pubsub_messages_fetched",
            "Published messages that had to be resent or relayed.",
            counters.messages_fetched,
        ),
        (
            "missed_message_disconnections",
            "Subscribers closed because they may have missed a message.",
            counters.missed_message_disconnections,
        ),
        ("proposals", "Log entries proposed as a leader.", counters.proposals),
        ("disk_writes", "Write requests given to the disk.", counters.disk_writes),
        ("lease_reads", "Reads answered under a lease.", counters.lease_reads),
        ("round_reads", "Reads that needed a quorum round (ReadIndex).", counters.read_index_reads),
        ("follower_reads", "Linearizable reads served by a follower.", counters.follower_reads),
        (
            "follower_read_fallbacks",
            "Reads that a follower had to leave to the leader.",
            counters.follower_read_fallbacks,
        ),
        ("stale_reads", "Reads served with bounded staleness.", counters.stale_reads),
        ("elections_won", "Elections won.", counters.elections_won),
        ("snapshots_taken", "Snapshots taken of local replicas.", counters.snapshots_taken),
        ("snapshots_installed", "Snapshots installed from other nodes.", counters.snapshots_installed),
    ]
}

/// The gauges of cross-shard transactions: name, help text, value.
pub(crate) fn transaction_gauges(counts: &TransactionStats) -> [(&'static str, &'static str, u64); 4] {
    [
        (
            "transactions_in_flight",
            "Transactions and reads over shards that clients wait for.",
            counts.in_flight,
        ),
        (
            "transactions_prepared",
            "Prepared in shards that this node leads: their keys are locked.",
            counts.prepared,
        ),
        (
            "transactions_waiting",
            "Transactions and reads that wait for locks in shards led here.",
            counts.waiting,
        ),
        ("transactions_commands_waiting", "Single-shard commands that wait for locks.", counts.parked),
    ]
}

/// The counters of cross-shard transactions: name, help text, value.
pub(crate) fn transaction_counters(counts: &TransactionStats) -> [(&'static str, &'static str, u64); 14] {
    [
        ("transactions_begun", "Transactions over shards begun for clients.", counts.begun),
        ("transactions_committed", "Cross-shard transactions committed.", counts.committed),
        ("transactions_not_executed", "Cross-shard transactions not executed.", counts.not_executed),
        ("transactions_unknown", "Cross-shard transactions with unknown outcome.", counts.unknown),
        ("transactions_in_one_phase", "Transactions committed in one phase.", counts.in_one_phase),
        ("transactions_retries", "Transaction attempts after the first.", counts.retries),
        ("transactions_rounds", "Quorum rounds that clients waited for, one per attempt.", counts.rounds()),
        ("transactions_reads", "Atomic cross-shard reads, which log nothing.", counts.reads),
        ("transactions_read_retries", "Atomic read attempts after the first.", counts.read_retries),
        ("transactions_prepares", "Prepares logged by shards led here.", counts.prepares),
        ("transactions_waits", "Prepares that had to wait for locks.", counts.waits),
        ("transactions_refused", "Prepares rejected without being logged.", counts.rejected),
        ("transactions_recoveries", "Recoveries after a silent coordinator.", counts.recoveries),
        ("transactions_commands_waited", "Commands that had to wait for locks.", counts.parked_total),
    ]
}

struct Page {
    text: String,
}

impl Page {
    /// Writes a metric's HELP and TYPE lines.
    fn head(&mut self, name: &str, kind: &str, help: &str) {
        self.line(format_args!("# HELP sihai_{name} {help}\n# TYPE sihai_{name} {kind}"));
    }

    /// Writes a gauge with one value.
    fn gauge(&mut self, name: &str, help: &str, value: impl Display) {
        self.head(name, "gauge", help);
        self.line(format_args!("sihai_{name} {value}"));
    }

    /// Writes a gauge with one value per item. Labels are given as they appear between the braces.
    fn gauges<V: Display>(&mut self, name: &str, help: &str, items: impl IntoIterator<Item = (String, V)>) {
        self.family(name, "gauge", help, items);
    }

    /// Writes a histogram of durations.
    fn histogram(&mut self, name: &str, help: &str, histogram: &Histogram) {
        self.head(name, "histogram", help);
        let mut total = 0;
        for (bound_us, count) in histogram.buckets() {
            total += count;
            if BOUNDS_US.contains(&bound_us) {
                self.line(format_args!("sihai_{name}_bucket{{le=\"{}\"}} {total}", seconds(bound_us, 6)));
            }
        }
        self.line(format_args!("sihai_{name}_bucket{{le=\"+Inf\"}} {total}"));
        self.line(format_args!("sihai_{name}_sum {}", seconds(histogram.sum_us(), 6)));
        self.line(format_args!("sihai_{name}_count {total}"));
    }

    fn family<V: Display>(
        &mut self,
        name: &str,
        kind: &str,
        help: &str,
        items: impl IntoIterator<Item = (String, V)>,
    ) {
        let mut items = items.into_iter().peekable();
        if items.peek().is_some() {
            self.head(name, kind, help);
        }
        for (labels, value) in items {
            self.line(format_args!("sihai_{name}{{{labels}}} {value}"));
        }
    }

    fn line(&mut self, line: impl Display) {
        // Writing to a String can't fail.
        let _ = writeln!(self.text, "{line}");
    }
}

/// A label with its value in quotes.
fn label(name: &str, value: impl Display) -> String {
    let value = value.to_string().replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n");
    format!("{name}=\"{value}\"")
}

fn cluster_metrics(page: &mut Page, status: &Status) {
    let identity = [
        label("version", status.version),
        label("cluster", format_args!("{:032x}", status.cluster)),
        label("node", status.me),
    ];
    page.gauges("info", "The node's identity; always 1.", [(identity.join(","), 1)]);
    page.gauge(
        "ready",
        "Whether every shard serves here, and none has lost a replica for good.",
        u8::from(status.ready),
    );
    page.gauge("serving", "Whether clients should use this node.", u8::from(status.not_serving.is_none()));
    page.gauges(
        "zone_may_be_lost",
        "Whether every group would keep its majority without the zone.",
        zones(status).into_iter().map(|(zone, may_be_lost)| (label("zone", zone), u8::from(may_be_lost))),
    );
    page.gauge("loading", "Whether the node is still starting.", u8::from(status.loading));
    page.gauge("uptime_seconds", "Time since this node started.", seconds(status.uptime_ms, 3));
    page.gauge("placement_epoch", "Changes of members and placement.", status.epoch);
    page.gauge("cluster_version", "The cluster version.", status.cluster_version);
    page.gauge("cluster_version_hold", "Whether it is held.", u8::from(status.cluster_version_hold));
    page.gauge("shards", "Shards.", status.shards);
    page.gauge("shards_without_leader", "Shards whose leader this node doesn't know.", leaderless(status));
    page.gauge("copies_wanted", "Replicas that every shard should have.", status.replicas_wanted);
    page.gauge("copies_held", "The lowest replica count of any shard.", replicas_held(status));
    page.gauge("copies_voting", "The lowest voter count of any shard.", replicas_voting(status));
    page.gauge(
        "acknowledged_on_disks",
        "On how many nodes' disks a write is when it is acknowledged.",
        acknowledged_on_disks(status),
    );
}

fn node_metrics(page: &mut Page, status: &Status) {
    let each = |value: &dyn Fn(&NodeStatus) -> Option<String>| -> Vec<_> {
        let values = status.nodes.iter().filter_map(|node| Some((label("node", node.id), value(node)?)));
        values.collect()
    };
    page.gauges(
        "node_linked",
        "Whether there is a link to the node, and it isn't silent.",
        each(&|node| Some(u8::from(node.connected).to_string())),
    );
    page.gauges(
        "node_silent_seconds",
        "Time since the last contact with the node.",
        each(&|node| Some(seconds(node.silent_ms, 3))),
    );
    page.gauges(
        "node_rtt_seconds",
        "The smoothed round-trip time to the node.",
        each(&|node| Some(seconds(if node.id == status.me { 0 } else { node.rtt_us? }, 6))),
    );
    page.gauges(
        "node_leads",
        "Groups that the node leads, as far as this one knows.",
        each(&|node| Some(node.leads.to_string())),
    );
    page.gauges("node_copies", "Replicas placed on the node.", each(&|node| Some(node.replicas.to_string())));
    page.gauges(
        "node_disk_full",
        "Whether the node's disk is full.",
        each(&|node| Some(u8::from(node.health.disk_full).to_string())),
    );
    page.gauges(
        "node_memory_full",
        "Whether the node has reached the limit that follows from its memory cap.",
        each(&|node| Some(u8::from(node.health.memory_full()).to_string())),
    );
    page.gauges(
        "node_refusing_writes",
        "Whether writes that add data to the node get OOM: it is at a memory limit with nothing to evict.",
        each(&|node| Some(u8::from(node.is_refusing_writes()).to_string())),
    );
    let faults = status.nodes.iter().flat_map(|node| {
        Fault::NAMES.map(|kind| {
            let has_it = node.faults.iter().any(|fault| fault.name() == kind);
            (format!("{},{}", label("node", node.id), label("kind", kind)), u8::from(has_it))
        })
    });
    page.gauges("node_fault", "Whether the node reports this kind of fault.", faults);
    let comparison = status.comparison.clone().unwrap_or_default();
    let help = "Shards whose replicas the last comparison has found to differ, up to five.";
    page.gauge("comparison_differences", help, comparison.differences.len());
    if let Some(ms) = comparison.finished_ms {
        page.gauge(
            "comparison_timestamp_seconds",
            "When the last comparison of replicas ended.",
            seconds(ms, 3),
        );
    }
    let ahead = |node: &NodeStatus| {
        let ms = node.clock_ahead_ms?;
        Some(format!("{}{}", if ms < 0 { "-" } else { "" }, seconds(ms.unsigned_abs(), 3)))
    };
    page.gauges("node_clock_ahead_seconds", "How far the node's wall clock is ahead.", each(&ahead));
}

fn group_metrics(page: &mut Page, status: &Status) {
    let local = |value: fn(&LocalReplica) -> u64| {
        let groups = status.groups.iter();
        groups
            .filter_map(move |group| Some((group_label(group), value(group.local.as_ref()?))))
            .collect::<Vec<_>>()
    };
    let terms = status.groups.iter().map(|group| (group_label(group), group.term.0));
    page.gauges("group_term", "The newest term of the group.", terms);
    page.gauges("group_leads", "Whether this node leads the group.", local(|local| u64::from(local.leads)));
    page.gauges("group_last_index", "The last entry of this node's log.", local(|local| local.last.0));
    page.gauges(
        "group_committed_index",
        "The last entry known to be committed.",
        local(|local| local.committed.0),
    );
    page.gauges("group_applied_index", "The last entry applied here.", local(|local| local.applied.0));
    page.gauges("group_keys", "Keys of this node's replica.", local(|local| local.keys));
    page.gauges("group_memory_bytes", "Memory of this node's replica.", local(|local| local.memory_bytes));
    page.family(
        "group_evicted_total",
        "counter",
        "Keys evicted while this node led.",
        local(|local| local.evicted),
    );
    page.gauges("group_log_bytes", "Log since the last snapshot.", local(|local| local.log_bytes));
    let lags = status.groups.iter().flat_map(|group| {
        let last = group.local.map(|local| local.last);
        group.replicas.iter().filter_map(move |replica| {
            let labels = format!("{},{}", group_label(group), label("node", replica.id.node));
            Some((labels, replica_lag(replica.durable, last)?))
        })
    });
    page.gauges("copy_lag_entries", "Entries that a replica is behind; known to leaders only.", lags);
}

fn group_label(group: &GroupStatus) -> String {
    label("group", group.group.0)
}

fn available_metrics(page: &mut Page, status: &Status) {
    let Some(available) = &status.available else { return };
    let peers = || available.peers.iter();
    page.gauges(
        "available_missing",
        "Changes of available databases that a node lacked at its last report.",
        peers().filter_map(|peer| Some((format!("node=\"{}\"", peer.node), peer.missing?))),
    );
    page.gauges(
        "available_alive",
        "Whether the failure detector considers a node alive.",
        peers().map(|peer| (format!("node=\"{}\"", peer.node), u8::from(peer.alive))),
    );
    page.gauge("available_elements", "CRDT elements in available databases.", available.elements);
    page.gauge("available_gaps", "Remote changes that are known to be missing here.", available.gaps);
    page.gauge("available_conflicts", "Concurrent writes detected.", available.conflicts);
    page.gauge("available_repairs", "Anti-entropy repairs.", available.repairs);
}

fn database_metrics(page: &mut Page, status: &Status) {
    let labels = |database: &DatabaseStatus| {
        format!("{},{}", label("db", database.index), label("mode", database.mode))
    };
    let databases = || status.databases.iter();
    page.gauges(
        "database_keys",
        "Keys in this node's replicas.",
        databases().map(|database| (labels(database), database.keys)),
    );
    page.gauges(
        "database_volatile_keys",
        "Keys with a TTL in this node's replicas.",
        databases().map(|database| (labels(database), database.volatile)),
    );
}

fn counter_metrics(page: &mut Page, counters: &Counters) {
    page.gauge("clients", "Clients connected now.", counters.clients);
    let AdmissionStats { waiting, wait_ms, load, limit } = counters.admission;
    page.gauge("admission_waiting_clients", "Clients whose next command waits for admission.", waiting);
    page.gauge(
        "admission_wait_seconds",
        "The longest wait among the clients that wait for admission.",
        seconds(wait_ms, 3),
    );
    page.gauge("admission_load", "The cost of the admitted commands that are unanswered.", load);
    page.gauge("admission_limit", "The load at which commands wait.", limit);
    let search = counters.search;
    page.gauge("search_indexes_building", "Search indexes that this node is building.", search.building);
    page.gauge(
        "search_indexes_rebuilding",
        "Search indexes that were complete, and that this node is building again.",
        search.rebuilding,
    );
    page.gauge("search_index_bytes", "The size of this node's search indexes.", search.memory_bytes);
    for (name, help, value) in transaction_gauges(&counters.transactions) {
        page.gauge(name, help, value);
    }
    let transactions = transaction_counters(&counters.transactions);
    let all = counter_values(counters).into_iter().chain(transactions);
    for (name, help, value) in all {
        let name = format!("{name}_total");
        page.head(&name, "counter", help);
        page.line(format_args!("sihai_{name} {value}"));
    }
    let errors = counters.errors.iter().map(|(code, count)| (label("code", code), count));
    page.family("errors_total", "counter", "Errors answered, by their first word.", errors);
    page.histogram(
        "command_duration_seconds",
        "Time from a command's arrival to its reply, without blocking and administrative commands.",
        &counters.command_latency,
    );
    page.histogram(
        "fsync_duration_seconds",
        "Time to write to the log and sync it.",
        &counters.fsync_latency,
    );
}

fn system_metrics(page: &mut Page, status: &Status) {
    let machine = &status.system;
    page.gauge("memory_bytes", "Resident memory of the process.", machine.memory_bytes);
    page.gauge("machine_memory_bytes", "Memory of the machine.", machine.memory_total_bytes);
    page.gauge(
        "keyspace_bytes_max",
        "The memory limit for data (maxmemory); 0 without a limit.",
        status.memory.bytes,
    );
    page.gauge("keyspace_bytes", "Memory of the replicas on this node.", keyspace_bytes(status));
    page.gauge(
        "memory_limit_bytes",
        "The memory limit for data under the process's memory cap; 0 if that doesn't apply.",
        status.memory_limit_bytes.unwrap_or(0),
    );
    let shares = |bytes: fn(&MemoryShare) -> u64| {
        status.memory_shares.iter().map(move |share| (label("share", share.name), bytes(share)))
    };
    page.gauges("memory_share_bytes", "Memory in use under the process's cap.", shares(|it| it.used_bytes));
    page.gauges("memory_share_bytes_max", "The part of the cap for each share.", shares(|it| it.limit_bytes));
    page.gauge(
        "disk_free_bytes",
        "Free space on the data directory's file system, or the least among the mirrors in use.",
        machine.disk_free_bytes.unwrap_or(0),
    );
    page.gauge("log_bytes", "Bytes of the log on disk.", status.log_bytes);
    page.gauge("mirrors_degraded", "Directories that failed or differ.", status.mirrors_degraded.len());
    if let Some(expiry_s) = machine.tls_expiry_s {
        let help = "When the TLS certificate or its CA expires; absent without TLS.";
        page.gauge("tls_certificate_expiry_timestamp_seconds", help, expiry_s);
    }
    backup_metrics(page, status);
    let (user, system) = machine.cpu_us;
    page.family(
        "cpu_seconds_total",
        "counter",
        "Processor time of the process.",
        [(label("mode", "user"), seconds(user, 6)), (label("mode", "system"), seconds(system, 6))],
    );
}

fn value_cache_metrics(page: &mut Page, status: &Status) {
    let Some(stats) = &status.value_cache else { return };
    for (name, help, value) in value_cache::gauges(stats) {
        page.gauge(&format!("value_cache_{name}"), help, value);
    }
    for (name, help, value) in value_cache::counters(stats) {
        page.head(&format!("value_cache_{name}_total"), "counter", help);
        page.line(format_args!("sihai_value_cache_{name}_total {value}"));
    }
    let help = "Time to load cold values for a read or a write.";
    page.histogram("value_cache_load_duration_seconds", help, &stats.counters.load_latency);
}

fn backup_metrics(page: &mut Page, status: &Status) {
    // A node without a catalog can't tell whether there is a backup.
    if !status.nodes.is_empty() {
        let help = "Whether there is a continuous backup.";
        page.gauge("backup_running", help, u8::from(status.backup.is_some()));
    }
    let is_interrupted = status.stopped_backup.as_ref().is_some_and(|stopped| stopped.by_recovery);
    if let Some(behind) =
        status.backup.as_ref().map(|backup| backup.behind).or(is_interrupted.then_some(true))
    {
        let help = "Whether a restore would lose more than ten seconds; absent without a continuous backup.";
        page.gauge("backup_behind", help, u8::from(behind));
    }
    let Some(backup) = &status.backup else { return };
    let help = "The time since the continuous backup's newest restorable moment; absent without one.";
    page.gauge("backup_lag_seconds", help, seconds(backup.lag_ms, 3));
    let help = "Faults of the continuous backup's retention, full backups and nodes; absent without one.";
    page.gauge("backup_problems", help, backup.problems.len());
    let help = "When objects of the continuous backup were last found missing, or 0; absent without one.";
    page.gauge(
        "backup_loss_timestamp_seconds",
        help,
        backup.loss.as_ref().map_or(0, |loss| loss.at_ms / 1000),
    );
}
