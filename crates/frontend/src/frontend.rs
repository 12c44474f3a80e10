//! The front end's state, the handle through which the node calls it, and its share of a tick and a flush.

use crate::auth::Users;
use crate::auth::log::AccessLog;
use crate::blocking::BlockedClients;
use crate::broadcast::Broadcasts;
use crate::catalog_change::CatalogChanges;
use crate::catalog_sync::CatalogSyncs;
use crate::connection::Connections;
use crate::connection::eviction::IdleCheck;
use crate::connection::pause::Pause;
use crate::cross_shard::scatter::Scatters;
use crate::diagnostics::gather::Gathers;
use crate::diagnostics::history::History;
use crate::diagnostics::inspector::readiness::Readiness;
use crate::diagnostics::inspector::{Inspector, StatsBaseline};
use crate::diagnostics::monitor::Monitors;
use crate::diagnostics::rates::Rates;
use crate::diagnostics::sleep::Sleepers;
use crate::diagnostics::slowlog::SlowLog;
use crate::flushes::Flushes;
use crate::jobs::JobWaiters;
use crate::migrate::Migrations;
use crate::operation_ids::OperationIds;
use crate::pubsub::{Streams, Subscriptions};
use crate::scripts::ScriptLoads;
use crate::sentinel::Sentinel;
use crate::startup::Startup;
use crate::sync::SyncState;
use crate::tracking::TrackingTable;
use crate::wait::Waits;
use available::Replicator;
use backup::Backups;
use base::{GroupId, Outbox, Time, UnixMillis};
use coordinator::Coordinator;
use coordinator::commit::pipeline::Pipeline;
use env::api::Effect;
use env::request::Waiter;
use env::{Env, Io};
use multiraft::MultiRaft;
use shard::op::Op;

mod handles;

/// The state of the front end's features. The contents of each field are private to the module that defines
/// its type.
#[derive(Debug)]
pub struct FrontendState {
    pub(crate) startup: Startup,
    pub(crate) idle_check: IdleCheck,
    pub(crate) pause: Pause,
    pub(crate) split_hold: crate::split::SplitHold,
    pub(crate) swaps: crate::swap::Swaps,
    pub(crate) swap_hold: crate::swap::SwapHold,
    pub(crate) users: Users,
    pub(crate) acl_log: AccessLog,
    pub(crate) catalog_syncs: CatalogSyncs,
    pub(crate) catalog_changes: CatalogChanges,
    pub(crate) placement_changes: crate::placement::PlacementChanges,
    pub(crate) pipeline: Pipeline,
    pub(crate) closed_in_exec: crate::multi::ClosedInExec,
    pub(crate) scatter: Scatters,
    pub(crate) searches: crate::search::Searches,
    pub(crate) flushes: Flushes,
    pub(crate) script_loads: ScriptLoads,
    pub(crate) blocked: BlockedClients,
    pub(crate) waits: Waits,
    pub(crate) job_waiters: JobWaiters,
    pub(crate) subscriptions: Subscriptions,
    pub(crate) broadcasts: Broadcasts,
    pub(crate) streams: Streams,
    pub(crate) tracking: TrackingTable,
    pub(crate) migrations: Migrations,
    pub(crate) sync: SyncState,
    pub(crate) monitors: Monitors,
    pub(crate) slow_log: SlowLog,
    pub(crate) sleepers: Sleepers,
    pub(crate) stats_baseline: StatsBaseline,
    pub(crate) history: History,
    pub(crate) rates: Rates,
    pub(crate) gathers: Gathers,
    pub(crate) sentinel: Sentinel,
    pub(crate) readiness: Readiness,
    pub(crate) operation_ids: OperationIds,
}

/// The front end for the duration of one call: its state, and the layers below it.
#[derive(Debug)]
pub struct Frontend<'a> {
    pub(crate) state: &'a mut FrontendState,
    pub(crate) connections: &'a mut Connections,
    pub(crate) env: &'a mut Env,
    pub(crate) raft: &'a mut MultiRaft,
    pub(crate) coordinator: &'a mut Coordinator,
    pub(crate) available: &'a mut Replicator,
    pub(crate) backups: &'a mut Backups,
}

impl FrontendState {
    /// The state of a node that starts at these times.
    pub fn new(config: &env::api::Config, now: Time, wall: UnixMillis) -> Self {
        Self {
            startup: Startup::new(now),
            idle_check: IdleCheck::new(now),
            pause: Pause::default(),
            split_hold: Default::default(),
            swaps: Default::default(),
            swap_hold: Default::default(),
            users: Users::unknown(),
            acl_log: AccessLog::new(config),
            catalog_syncs: CatalogSyncs::default(),
            catalog_changes: CatalogChanges::default(),
            placement_changes: Default::default(),
            pipeline: Pipeline::default(),
            closed_in_exec: Default::default(),
            scatter: Scatters::default(),
            searches: Default::default(),
            flushes: Flushes::default(),
            script_loads: ScriptLoads::default(),
            blocked: BlockedClients::default(),
            waits: Waits::default(),
            job_waiters: JobWaiters::default(),
            subscriptions: Subscriptions::default(),
            broadcasts: Broadcasts::default(),
            streams: Streams::default(),
            tracking: TrackingTable::default(),
            migrations: Migrations::default(),
            sync: SyncState::default(),
            monitors: Monitors::default(),
            slow_log: SlowLog::new(config),
            sleepers: Sleepers::default(),
            stats_baseline: StatsBaseline::default(),
            history: History::new(now, wall),
            rates: Rates::default(),
            gathers: Gathers::default(),
            sentinel: Sentinel::default(),
            readiness: Readiness::default(),
            operation_ids: OperationIds::default(),
        }
    }

    /// When the front end must next be flushed.
    pub fn deadline(&self, connections: &Connections, now: Time) -> Option<Time> {
        if connections.has_resumable() { Some(now) } else { self.waits.deadline() }
    }

    /// Whether blocking pops or their requeues await their outcome.
    pub fn has_pops_in_flight(&self) -> bool {
        self.blocked.has_writes_in_flight()
    }

    /// Whether the node is starting, and answers LOADING.
    pub fn is_loading(&self) -> bool {
        self.startup.is_loading()
    }
}

impl<'a> Frontend<'a> {
    /// Borrows the layers for one call.
    #[inline]
    pub fn new(
        state: &'a mut FrontendState,
        connections: &'a mut Connections,
        env: &'a mut Env,
        raft: &'a mut MultiRaft,
        coordinator: &'a mut Coordinator,
        available: &'a mut Replicator,
        backups: &'a mut Backups,
    ) -> Self {
        Self { state, connections, env, raft, coordinator, available, backups }
    }

    /// Periodic work of the connections and of every feature.
    pub fn tick(&mut self) {
        self.close_idle_clients();
        self.evict_clients();
        self.tick_closed_in_exec();
        self.wait_commands().tick_sync_waits();
        self.jobs().tick();
        self.tick_searches();
        self.invalidator().tick();
        self.blocking().tick();
        self.tick_outage();
        self.state.script_loads.tick(self.env);
        self.state.pause.tick(self.connections, self.env, self.raft);
        self.split_holder().tick();
        self.swapper().refresh_hold();
        self.diagnostics().tick_sleepers();
        self.connections.tick_output();
        self.connections.tick_admission();
        self.admitter().refuse_overdue_input();
        self.connections.tick_memory_backoffs();
        self.tick_broadcasts();
        self.with_pubsub(|it| it.tick_streams());
        self.resume_publishers();
        self.exporter().tick_exports();
        self.backup_commands().tick();
        self.exporter().tick_followers();
        self.tick_gathers();
        self.diagnostics().tick_hot_keys();
        self.state.history.tick(&self.state.startup, self.connections, self.env, self.raft);
        self.state.rates.tick(self.env, self.raft);
        self.tick_startup();
        self.tick_readiness();
        self.tick_sentinel();
    }

    /// Sends invalidations and the replication stream, and answers the clients that wait for the catalog.
    pub fn flush_notifications(&mut self) {
        self.invalidator().flush_invalidations();
        self.exporter().flush_replication_stream();
        self.state.broadcasts.ack_catalog_applied(self.env, self.raft);
        self.swapper().advance_swaps();
        self.swapper().poll_local_fences();
        self.placer().poll_overtaken();
        self.poll_catalog_changes();
        self.barrier().resume_clients();
        if self.env.tracer().is_on() {
            self.diagnostics().finish_traces();
        }
        self.changer().poll_drop_waiters();
        self.jobs().poll();
    }

    /// Hands the clients' output to the driver.
    pub fn flush_replies(&mut self, out: &mut Outbox<Effect>) {
        self.connections.schedule_refused_clients(self.env, self.raft);
        self.env.counters_mut().clients = self.connections.len() as u64;
        let mut limits = self.env.config().output_limits;
        let allowance = self.raft.memory().allowance(self.env);
        if let Some(allowance) =
            allowance.filter(|it| !(1..it.work_bytes).contains(&limits.replica.hard_bytes))
        {
            // Writers don't wait for an attached replica, so its output must fit under the memory cap.
            limits.replica.hard_bytes = allowance.work_bytes;
        }
        let (bytes_max, request) =
            (self.env.config().client_output_bytes_max, self.raft.next_grant_request());
        let sent = self.connections.flush(bytes_max, &limits, request, out);
        self.env.counters_mut().bytes_out += sent;
    }

    /// A read-only view of the same layers.
    pub(crate) fn inspector(&self) -> Inspector<'_> {
        Inspector::new(self.state, self.connections, self.env, self.raft, self.coordinator, self.available)
    }

    /// Submits a write to a group's leader. The outcome goes to `waiter`.
    #[inline]
    pub(crate) fn write(&mut self, group: GroupId, waiter: Waiter, op: &Op<'_>) {
        self.raft.write(&mut Io::new(self.env, self.connections), group, waiter, op);
    }

    /// Submits a read that needn't follow its connection's pending writes. The outcome goes to `waiter`.
    pub(crate) fn read(&mut self, group: GroupId, waiter: Waiter, op: &Op<'_>) {
        self.raft.read_op(&mut Io::new(self.env, self.connections), group, waiter, op);
    }
}
