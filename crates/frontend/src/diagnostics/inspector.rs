//! Collects the node's status for INFO, `sihai status`, metrics, readiness probes and the simulator's
//! checkers.

use crate::connection::Connections;
use crate::frontend::{Frontend, FrontendState};
use available::Replicator;
use base::{GroupId, OrdMap, Term, Time};
use catalog::Catalog;
use catalog::backup::RESTORE_KEY;
use catalog::settings::{balance, upgrade};
use catalog::state::databases::{DatabaseRecord, is_available};
use catalog::state::swaps::Pair;
use coordinator::Coordinator;
use env::Env;
use env::faults::Fault;
use env::peer::Health;
use env::request::ConnectionId;
use env::stats::{Counters, TransactionStats};
use multiraft::MultiRaft;
use multiraft::replica::Replica;
use status::Status;
use status::backup::{BackupStatus, StoppedBackupStatus};
use status::info::is_requested;
use status::model::{DatabaseStatus, GroupStatus, LocalReplica, NodeStatus, ReplicaStatus};

pub(crate) mod readiness;
mod shares;

/// Totals over this node's replicas at their last reset, which are subtracted when they are reported.
#[derive(Debug, Default)]
pub(crate) struct StatsBaseline {
    /// Lazily freed objects (reset by CONFIG RESETSTAT).
    freed: u64,
    /// Operations that changed data (reset by SAVE and BGSAVE).
    changes: u64,
}

/// The part of the status that a caller needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Extent<'a> {
    /// The whole status.
    All,
    /// The fields that INFO shows for these arguments.
    Info(&'a [&'a [u8]]),
}

impl Extent<'_> {
    /// Whether the fields of any of these INFO sections are needed.
    fn has_any(self, sections: &[&str]) -> bool {
        match self {
            Self::All => true,
            Self::Info(arguments) => sections.iter().any(|name| is_requested(arguments, name)),
        }
    }
}

/// A read-only view of all layers, which builds the node's `Status`.
#[derive(Debug)]
pub struct Inspector<'a> {
    pub(crate) state: &'a FrontendState,
    pub(crate) connections: &'a Connections,
    pub(crate) env: &'a Env,
    pub(crate) raft: &'a MultiRaft,
    pub(crate) coordinator: &'a Coordinator,
    pub(crate) available: &'a Replicator,
}

impl<'a> Inspector<'a> {
    /// Borrows the layers.
    pub fn new(
        state: &'a FrontendState,
        connections: &'a Connections,
        env: &'a Env,
        raft: &'a MultiRaft,
        coordinator: &'a Coordinator,
        available: &'a Replicator,
    ) -> Self {
        Self { state, connections, env, raft, coordinator, available }
    }

    /// Collects the status that `sihai status`, metrics and probes render.
    pub fn status(&self, now: Time) -> Status {
        self.collect(now, Extent::All)
    }

    /// Collects a part of the status. The other fields keep their defaults.
    pub(crate) fn collect(&self, now: Time, extent: Extent<'_>) -> Status {
        let now = self.env.now().max(now);
        let mut status = Status {
            me: self.env.me(),
            loading: self.state.startup.is_loading(),
            loading_bytes: self.raft.start_progress(),
            not_serving: self.not_serving(),
            not_serving_available: self.not_serving_available(),
            draining: self.raft.service().is_draining(),
            removed: self.raft.view().removed,
            emulation: self.raft.view().failover.emulation,
            counters: self.counters(extent),
            link_delay_ms: self.env.link_delay().as_millis() as u64,
            dropped_peers: self.env.dropped_peers().iter().copied().collect(),
            replication: self.state.sync.stream().status(self.connections, self.env.now()),
            memory: *self.raft.memory().limits(),
            value_cache: self.raft.replicas().value_stats(self.env),
            memory_limit_bytes: self.raft.memory().memory_limit(self.env),
            memory_shares: self.memory_shares(extent).unwrap_or_default(),
            scripts: self.coordinator.script_stats(self.raft),
            system: self.env.system_stats().clone(),
            log_bytes: self.raft.disk().log_bytes,
            mirrors_degraded: self.raft.disk().degraded.clone(),
            wall: self.env.clock().read(now),
            incarnation: self.env.session().incarnation,
            uptime_ms: now.since(self.state.startup.started()).as_millis() as u64,
            version: self.env.config().version,
            ..Status::default()
        };
        let Some(meta) = self.raft.catalog() else {
            status.not_ready.push("this node has not heard from its cluster yet".into());
            status.not_ready.extend(self.grave_faults());
            return status;
        };
        status.cluster = meta.cluster();
        status.epoch = meta.epoch();
        status.shards = self.raft.view().shards.len() as u32;
        status.replicas_wanted = meta.replicas_wanted();
        if extent.has_any(&["keyspace", "keysizes", "sihai"]) {
            status.databases = self.database_statuses(meta, false);
        }
        if extent.has_any(&["server", "memory", "persistence", "replication", "sihai"]) {
            status.groups = meta.placement().keys().map(|group| self.group_status(meta, *group)).collect();
            status.nodes = self.node_statuses(meta, &status.groups, now);
            status.primary = self.raft.service().primary(self.env);
        }
        if extent.has_any(&["memory", "sihai"]) {
            status.available = self.available.available_status(self.env, self.raft, now);
        }
        if extent.has_any(&["sihai"]) {
            self.add_health(meta, &mut status);
        }
        if extent == Extent::All {
            self.add_placement(meta, &mut status);
            status.is_empty = self.is_empty(meta, &status);
        }
        status
    }

    /// Adds the warnings and the readiness to a status that has its nodes.
    fn add_health(&self, meta: &Catalog, status: &mut Status) {
        status.cluster_version = meta.version();
        status.cluster_version_hold = upgrade::is_held(meta);
        status.warnings = status.nodes.iter().flat_map(NodeStatus::warnings).collect();
        status
            .warnings
            .extend(status.system.warnings.iter().map(|text| format!("node {}: {text}", status.me)));
        status.warnings.extend(status.replication.stopped.iter().map(|stopped| stopped.warning()));
        status.backup = meta.backup().map(|backup| BackupStatus::of(backup, meta, self.env.agreed_wall()));
        status.stopped_backup = meta.stopped_backup().map(StoppedBackupStatus::of);
        status.warnings.extend(status.backup.iter().flat_map(BackupStatus::warnings));
        status.warnings.extend(status.stopped_backup.as_ref().and_then(StoppedBackupStatus::warning));
        status.comparison = meta.comparison().map(Into::into);
        status.warnings.extend(status.comparison.iter().flat_map(|it| it.differences.clone()));
        if self.has_unfinished_restore(meta) {
            status
                .warnings
                .push("a restore is running, or was interrupted: the same command resumes it".into());
        }
        status.warnings.extend(self.stuck_swap_warning());
        status.warnings.extend(self.raft.memory_view().zone_shortage(self.env).map(|figures| {
            format!("the new --zone of node {} takes effect only once the replicas fit: {figures}", status.me)
        }));
        (status.not_ready, status.changes) = self.assess_readiness(meta);
        status.ready = status.not_ready.is_empty();
    }

    /// Adds the slots, the balancer's plans and the notes to a status that has its groups and nodes.
    fn add_placement(&self, meta: &Catalog, status: &mut Status) {
        for (range, shard) in meta.slots().ranges() {
            if let Ok(at) = status.groups.binary_search_by_key(&shard, |it| it.group) {
                status.groups[at].slots.push((range.first.number(), range.last.number()));
            }
        }
        (status.auto_balance, status.is_balancing) =
            (balance::from_catalog(meta).moves, self.raft.is_balancing());
        let forecast = self.raft.memory_view().forecast(self.env, meta);
        for node in &mut status.nodes {
            node.planned_bytes = node.memory.and(forecast.planned_bytes(node.id));
        }
        status.notes = self.placement_notes(meta);
        status.notes.extend(self.hold_note(meta));
        status.notes.extend(self.raft.balancer_obstacle().map(String::from));
        status.notes.extend(self.raft.memory().refuses_local_writes().then(|| {
            format!(
                "the local databases of node {} refuse writes that add data: its memory is nearly full",
                status.me
            )
        }));
    }

    /// A warning that names the databases of a SWAPDB that is stuck without the meta group's majority.
    fn stuck_swap_warning(&self) -> Option<String> {
        let swaps = &self.raft.view().swaps;
        let is_stuck = swaps.fenced().next().is_some()
            && self.raft.leaders().lacks_majority(self.env, base::GroupId::META);
        let pairs = swaps.open().filter(|_| is_stuck)?.remaining().iter();
        let databases = Vec::from_iter(pairs.map(|Pair(a, b)| format!("{} and {}", a.0, b.0))).join(", ");
        Some(format!(
            "databases {databases} can't be used through node {} until it reaches a majority of the meta group, \
             which must end their SWAPDB",
            self.env.me()
        ))
    }

    /// Whether a restore is unfinished: a local replica holds the restore's record, or the catalog holds the
    /// note that a restore by release 0.2.0 wrote instead.
    fn has_unfinished_restore(&self, meta: &Catalog) -> bool {
        let has_record = |database| {
            let replica = self.raft.replica(self.raft.view().group_of(database, RESTORE_KEY));
            replica
                .and_then(|it| it.machine().keyspace())
                .is_some_and(|it| it.contains(database, RESTORE_KEY))
        };
        meta.restore_note().is_some() || self.raft.view().databases.iter().flatten().copied().any(has_record)
    }

    fn counters(&self, extent: Extent<'_>) -> Counters {
        let stats = self.connections.stats();
        let called = if extent.has_any(&["commandstats", "latencystats"]) { stats.all() } else { Vec::new() };
        let (lazily_pending, lazily_freed) = self.lazy_free_counts();
        Counters {
            lazy_free_pending: lazily_pending,
            lazy_freed: lazily_freed.saturating_sub(self.state.stats_baseline.freed),
            changes: self.changes().saturating_sub(self.state.stats_baseline.changes),
            blocked_clients: (self.state.blocked.waiting() + self.state.pause.len()) as u64,
            blocking_keys: self.state.blocked.keys(),
            tracking_clients: self.state.tracking.len() as u64,
            subscriptions: self.state.subscriptions.totals(),
            per_second: self.state.rates.per_second(),
            peak_bytes: self.state.rates.peak_bytes(),
            tracking_totals: self.state.tracking.totals().map(|total| total as u64),
            commands_by_name: called
                .into_iter()
                .map(|(spec, calls)| {
                    let counts = [calls.calls(), calls.took_us(), calls.rejected, calls.failed];
                    (spec.name, counts, [500, 990, 999].map(|permille| calls.permille_us(permille)))
                })
                .collect(),
            command_latency: if extent == Extent::All { stats.latency() } else { Default::default() },
            errors: self.connections.errors().clone(),
            access_denied: self.state.acl_log.counts(),
            transactions: self.transaction_counts(),
            admission: self.connections.admission_stats(self.env.now()),
            search: env::stats::SearchStats {
                cursors: self.state.searches.open_cursors(),
                ..self.raft.indexes().stats()
            },
            ..self.env.counters().clone()
        }
    }

    fn transaction_counts(&self) -> TransactionStats {
        let mut counts = self.coordinator.transaction_stats(self.env);
        for replica in self.raft.replicas().iter().filter(|replica| replica.is_serving()) {
            let transactions = replica.txns();
            counts.prepared += replica.machine().txns().undos().count() as u64;
            counts.waiting += transactions.waiting() as u64;
            counts.parked += transactions.parked() as u64;
            transactions.add_to(&mut counts);
        }
        counts
    }

    /// The lazy-free counts of the local replicas: pending, and freed.
    fn lazy_free_counts(&self) -> (u64, u64) {
        let keyspaces = self.raft.replicas().iter().filter_map(|replica| replica.machine().keyspace());
        keyspaces
            .map(keyspace::Keyspace::lazy_free_stats)
            .fold((0, 0), |sum, one| (sum.0 + one.0, sum.1 + one.1))
    }

    /// The number of operations that have changed data on the local replicas.
    fn changes(&self) -> u64 {
        self.raft.replicas().iter().map(|replica| replica.machine().changes()).sum()
    }

    fn is_empty(&self, meta: &Catalog, status: &Status) -> bool {
        // Only a replica that serves has applied its whole log.
        let states = self.raft.replicas().states();
        let is_complete = states.iter().all(|replica| replica.active().is_some_and(Replica::is_serving));
        status.ready
            && is_complete
            && status.databases.is_empty()
            && status.scripts.libraries == 0
            && meta.users().len() == 1
    }

    fn group_status(&self, meta: &Catalog, group: GroupId) -> GroupStatus {
        let splits_into = meta.open_split().filter(|open| open.parent == group).map(|open| open.child);
        // A shard whose leader can't serve yet is reported as having no leader.
        let is_outage = matches!(self.raft.find_backlog(self.env, group), Some((_, true)));
        let leader = self.raft.leader_of(self.env, group).filter(|_| !is_outage);
        let mut status = GroupStatus { group, leader, splits_into, ..Default::default() };
        let hint = self.raft.leaders().hint(group);
        status.term = hint.map_or(Term(0), |hint| hint.term);
        let placement = meta.placement_of(group);
        let wanted = placement.into_iter().flat_map(|placement| {
            let voters = placement.replicas.iter().map(|replica| (*replica, true));
            voters.chain(placement.learners.iter().map(|replica| (*replica, false)))
        });
        status.replicas =
            wanted.map(|(replica, voter)| ReplicaStatus { id: replica, voter, durable: None }).collect();
        let Some(own) = self.raft.replica(group) else {
            return status;
        };
        status.term = own.raft().term();
        let members = own.raft().membership();
        if let Some(wanted) = placement.filter(|_| !members.voters.is_empty()) {
            status.is_settled = own.is_settled(wanted);
            let arriving = own.missing_voters(wanted).filter(|voter| !members.is_voter(**voter));
            status.arriving = arriving.map(|voter| voter.node).collect();
            let leaving = members.voters.iter().filter(|voter| wanted.on_node(voter.node).is_none());
            status.leaving = leaving.map(|voter| voter.node).collect();
        }
        // Report the group's actual membership, not the catalog's target placement: the voters determine a
        // write's durability.
        if !own.raft().membership().voters.is_empty() {
            status.replicas = member_statuses(own);
        }
        status.local = Some(LocalReplica {
            leads: own.raft().is_leader(),
            last: own.raft().last_index(),
            committed: own.raft().commit_index(),
            applied: own.applied(),
            keys: own
                .machine()
                .keyspace()
                .map_or(0, |keyspace| keyspace.database_ids().into_iter().map(|id| keyspace.len(id)).sum()),
            evicted: own.evicted(),
            memory_bytes: own.machine().keyspace().map_or(0, |keyspace| keyspace.memory_bytes())
                + own.machine().uploads().memory_bytes()
                + own.machine().indexes().memory_bytes(None),
            log_bytes: own.log_bytes(),
            requests: own.requests(),
        });
        status
    }

    fn node_statuses(&self, meta: &Catalog, groups: &[GroupStatus], now: Time) -> Vec<NodeStatus> {
        meta.active()
            .map(|(id, member)| {
                let peer = self.env.peers().get(&id);
                let me = id == self.env.me();
                let in_contact = self.env.is_in_contact(id);
                let rtt = peer.filter(|_| in_contact).and_then(|peer| peer.rtt());
                let (health, faults) =
                    (self.raft.memory().health_of(self.env, id), self.env.faults_of(id).to_vec());
                let memory = self.raft.memory_view().memory_of(self.env, id).filter(|_| me || in_contact);
                NodeStatus {
                    id,
                    host: member.host,
                    addresses: member.addresses.clone(),
                    sentinel_port: if me {
                        self.env.config().sentinel_port
                    } else {
                        peer.and_then(|peer| peer.sentinel_port())
                    },
                    connected: me || in_contact,
                    not_serving: !self.raft.service().serves_clients(self.env, id),
                    zone: meta.zone_of(id).map(String::from),
                    silent_ms: peer.map_or(0, |peer| now.since(peer.last_received()).as_millis() as u64),
                    leads: groups.iter().filter(|group| group.leader == Some(id)).count(),
                    replicas: meta.replicas_on(id).count(),
                    // A missing data directory also sets `disk_full`, but is reported as a fault of its own.
                    health: Health {
                        disk_full: health.disk_full && !faults.contains(&Fault::DirectoryGone),
                        ..health
                    },
                    faults,
                    memory,
                    planned_bytes: None,
                    is_at_maxmemory: self.raft.memory().refuses_writes(id),
                    full_databases: self.raft.memory().full_databases(id),
                    clock_ahead_ms: if me { Some(0) } else { peer.and_then(|peer| peer.clock_ahead_ms()) },
                    rtt_us: rtt.map(|rtt| rtt.as_micros() as u64),
                }
            })
            .collect()
    }

    /// The status of the databases. Unless `all` is set, only databases that have keys, a name or options, or
    /// that are closing, are listed.
    pub(crate) fn database_statuses(&self, meta: &Catalog, all: bool) -> Vec<DatabaseStatus> {
        let mut sums = OrdMap::new();
        for machine in self.raft.replicas().iter().map(|replica| replica.machine()) {
            let Some(keyspace) = machine.keyspace() else { continue };
            for id in keyspace.database_ids() {
                let (keys, volatile) = sums.entry(id).or_insert((0, 0));
                *keys += keyspace.len(id);
                *volatile += keyspace.volatile_len(id);
            }
        }
        let me = self.env.me();
        meta.databases()
            .iter()
            .filter_map(|(index, record)| {
                let (keys, volatile) = sums.get(&record.id).copied().unwrap_or_default();
                // An available database without visible keys may still hold expired keys.
                let has_data = sums.contains_key(&record.id) || is_available(record.id);
                let replicas = self.raft.replicas().iter().take_while(|_| has_data);
                let memory_bytes = replicas.map(|replica| replica.machine().memory_bytes_of(record.id)).sum();
                let listed = all
                    || keys > 0
                    || record.name.is_some()
                    || record.closing().is_some()
                    || record.options != Default::default();
                let homes: Vec<_> =
                    record.homes().filter(|home| meta.active_member(*home).is_some()).collect();
                listed.then(|| DatabaseStatus {
                    index: index.0,
                    name: record.name.clone().unwrap_or_default(),
                    state: self.database_state(record),
                    home: record
                        .is_local_to(me)
                        .then_some(me)
                        .or(homes.first().copied())
                        .or(record.homes().next()),
                    homes,
                    memory_bytes,
                    maxmemory: record.options.maxmemory,
                    policy: record.options.policy.unwrap_or(self.raft.memory().limits().policy).name,
                    mode: record.mode.name(),
                    keys,
                    volatile,
                })
            })
            .collect()
    }

    fn database_state(&self, record: &DatabaseRecord) -> &'static str {
        let is_in_local_group = is_available(record.id) || record.is_local_to(self.env.me());
        match record.closing() {
            Some(_) => "closing",
            None if is_in_local_group && self.raft.replicas().is_damaged(self.raft.view().local_group) => {
                "damaged"
            }
            None => "open",
        }
    }
}

impl Inspector<'_> {
    /// The node's status for one client, with `not_serving` set for the mode of the client's database.
    pub(crate) fn status_for(&self, connection: ConnectionId, extent: Extent<'_>) -> Status {
        let mut status = self.collect(self.env.now(), extent);
        if self.connections.at(connection).is_some_and(|client| !client.needs_quorum(self.raft)) {
            status.not_serving = status.not_serving_available;
        }
        status
    }
}

impl Frontend<'_> {
    /// Resets the count of lazily freed objects.
    pub(crate) fn reset_freed(&mut self) {
        self.state.stats_baseline.freed = self.inspector().lazy_free_counts().1;
    }

    /// Resets the count of changes.
    pub(crate) fn reset_changes(&mut self) {
        self.state.stats_baseline.changes = self.inspector().changes();
    }
}

fn member_statuses(replica: &Replica) -> Vec<ReplicaStatus> {
    let membership = replica.raft().membership();
    let me = replica.id();
    membership
        .members()
        .into_iter()
        .map(|member| ReplicaStatus {
            id: member,
            voter: membership.is_voter(member),
            durable: if !replica.raft().is_leader() {
                None
            } else if member == me {
                Some(replica.raft().durable_index())
            } else {
                replica.raft().progress_of(member).map(|progress| progress.matched())
            },
        })
        .collect()
}
