//! `Node`: the layers, composed into one sans-IO state machine.

use crate::control::balance::Balancer;
use crate::control::comparison::Comparer;
use crate::control::drain::Drain;
use crate::control::drop_database::DatabaseDrops;
use crate::control::rebuild::Rebuilds;
use crate::quiet::Quiet;
use available::Replicator;
use available::digest::AvailableDigest;
use backup::Backups;
use base::codec::Encode;
use base::{Core, GroupId, Index, NodeId, OrdMap, Outbox, SessionId, Time, UnixMillis};
use catalog::Catalog;
use catalog::command::CatalogCommand;
use catalog::member::{JoinRequest, PeerAddress};
use coordinator::Coordinator;
use env::api::{Config, Effect, Input, Level};
use env::request::Waiter;
use env::{Env, Io};
use frontend::{Connections, Frontend, FrontendState, Inspector};
use multiraft::MultiRaft;
use multiraft::groups::Probe;
use shard::op::Op;
use status::Status;
use storage::{Op as DiskOp, Recovery};

/// One member of a cluster: its replicas, client connections and peer links.
#[derive(Debug)]
pub struct Node {
    pub(crate) env: Env,
    pub(crate) raft: MultiRaft,
    pub(crate) coordinator: Coordinator,
    pub(crate) available: Replicator,
    pub(crate) backups: Backups,
    pub(crate) frontend: FrontendState,
    pub(crate) connections: Connections,
    /// Unanswered join requests, by the driver's ticket.
    pub(crate) joins: OrdMap<u64, JoinRequest>,
    /// Database drops in progress.
    pub(crate) drops: DatabaseDrops,
    pub(crate) rebuilds: Rebuilds,
    pub(crate) balancer: Balancer,
    pub(crate) drain: Drain,
    pub(crate) comparer: Comparer,
    pub(crate) splitter: crate::control::split::Splitter,
    /// Whether this incarnation has been in contact with its cluster as a member.
    pub(crate) was_member: bool,
    /// When this node, after its removal, first had nothing left to hand over.
    pub(crate) handed_over_at: Option<Time>,
    /// From this time on, a flush begins with a tick.
    pub(crate) next_tick: Time,
    pub(crate) quiet: Quiet,
}

impl Node {
    /// Starts a node from its recovered disk state. `peers` are the members known when it joined; they are
    /// needed for its first start only.
    ///
    /// # Panics
    /// If no identity was recovered: the node must first bootstrap or join a cluster.
    pub fn new(
        config: Config,
        recovery: Recovery,
        peers: Vec<PeerAddress>,
        now: Time,
        wall: UnixMillis,
    ) -> Self {
        let identity = recovery.identity.expect("a node is started in a directory that has an identity");
        let session = SessionId { node: identity.node, incarnation: identity.incarnation };
        let mut env = Env::new(config, session, now, wall);
        for warning in recovery.warnings {
            env.log(Level::Warn, warning.0);
        }
        let mut connections = Connections::new(env.config());
        let raft =
            MultiRaft::new(&mut Io::new(&mut env, &mut connections), &identity, recovery.groups, peers);
        Self {
            raft,
            coordinator: Coordinator::new(&env),
            available: Replicator::new(&env),
            backups: Backups::default(),
            frontend: FrontendState::new(env.config(), now, wall),
            connections,
            env,
            joins: OrdMap::new(),
            drops: DatabaseDrops::default(),
            rebuilds: Rebuilds::default(),
            balancer: Balancer::default(),
            drain: Drain::default(),
            comparer: Comparer::default(),
            splitter: Default::default(),
            was_member: false,
            handed_over_at: None,
            next_tick: now,
            quiet: Quiet::default(),
        }
    }

    /// The initial disk operations of a node that creates a cluster. The caller writes them with
    /// `Store::write_first`, and then reopens the store.
    pub fn bootstrap(config: &Config, cluster: u128) -> Vec<DiskOp> {
        multiraft::bootstrap::bootstrap(config, cluster)
    }

    /// The initial disk operations of a node that a cluster has accepted as member `node`.
    pub fn join(cluster: u128, node: NodeId, peers: &[PeerAddress]) -> Vec<DiskOp> {
        multiraft::bootstrap::join(cluster, node, peers)
    }

    /// The node's read model, which INFO, status and the metrics render.
    pub fn status(&self, now: Time) -> Status {
        let Self { frontend, connections, env, raft, coordinator, available, .. } = self;
        Inspector::new(frontend, connections, env, raft, coordinator, available).status(now)
    }

    /// The names of the data directories that have failed, while their mirrors carry on.
    pub fn failed_mirrors(&self) -> &[String] {
        &self.raft.disk().degraded
    }

    /// The clusters that this node's cluster was recovered from; empty until the node has a catalog.
    pub fn former_clusters(&self) -> Vec<u128> {
        self.raft.catalog().map(Catalog::former_clusters).unwrap_or_default()
    }

    /// Visits the Raft state of every replica, for checkers.
    pub fn probe(&self, visit: &mut dyn FnMut(Probe)) {
        self.raft.replicas().probe(&self.env, visit);
    }

    /// Each group's applied index and a digest of its state, for checkers.
    pub fn digests(&self) -> Vec<(GroupId, Index, u64)> {
        self.raft.replicas().digests()
    }

    /// This node's state of the available databases, for checkers.
    pub fn available_digest(&mut self) -> Option<AvailableDigest> {
        self.available.available_digest(&mut self.raft)
    }

    /// The number of clients' commands so far. The simulator derives an overloaded host's CPU time from it.
    pub fn commands(&self) -> u64 {
        self.env.counters().commands
    }

    /// The clients that wait for admission or for a script's memory. No such client times out while its queue
    /// moves.
    pub fn waiting_clients(&self) -> Vec<env::api::ClientId> {
        let mut clients = self.connections.waiting_clients();
        clients.extend(self.coordinator.clients_waiting_for_memory());
        clients
    }

    /// Whether anti-entropy has staged ranges that can't be applied yet, for timing faults.
    pub fn has_partial_repair(&self) -> bool {
        self.available.has_partial_repair(&self.raft)
    }

    /// Whether this node drives a swap that is bound to a transaction, for timing faults.
    pub fn drives_bound_swap(&self) -> bool {
        self.raft.view().swaps.open().is_some_and(|swap| swap.is_bound && swap.gateway == self.env.me())
    }

    /// Whether a host counts as dead, and so gets no replicas, for checkers.
    pub fn knows_dead_host(&self) -> bool {
        self.raft.catalog().is_some_and(|catalog| !catalog.dead_hosts().is_empty())
    }

    /// Ends the fault that `Config::starves_entries` injects. For simulations.
    pub fn end_starvation(&mut self) {
        self.env.config_mut().starves_entries = false;
    }

    /// The times of the backups' marks that are being confirmed, for checkers.
    pub fn pending_marks(&self) -> Vec<UnixMillis> {
        self.backups.pending_marks()
    }

    /// The newest time that the catalog calls restorable, for checkers. `None` unless this node leads the
    /// meta group, because only the leader knows the latest time.
    pub fn restorable_at(&self) -> Option<UnixMillis> {
        let catalog = self.raft.catalog().filter(|_| self.raft.is_serving(GroupId::META))?;
        catalog.backup()?.progress.restorable_at
    }

    /// The part of [`Core::check`] whose cost doesn't grow with the data.
    pub fn check_protocols(&self) {
        self.coordinator.check();
        self.raft.check(&self.env);
    }

    /// Loads the keys that these clients' inputs name into the CPU cache. A driver may call this before it
    /// steps the node with the inputs. The call changes nothing but the speed.
    pub fn prefetch<'a>(&self, inputs: impl Iterator<Item = (env::api::ClientId, &'a [u8])>) {
        self.connections.prefetch_inputs(&self.raft, inputs);
    }

    /// Whether any request is being traced on this node.
    pub fn is_tracing(&self) -> bool {
        self.env.tracer().is_on()
    }

    /// The front end, with the layers below it.
    #[inline]
    pub(crate) fn frontend(&mut self) -> Frontend<'_> {
        let Self { frontend, connections, env, raft, coordinator, available, backups, .. } = self;
        Frontend::new(frontend, connections, env, raft, coordinator, available, backups)
    }

    /// Submits a write to a group's leader. The outcome goes to `waiter`.
    pub(crate) fn write(&mut self, group: GroupId, waiter: Waiter, op: &Op<'_>) {
        self.raft.write(&mut Io::new(&mut self.env, &mut self.connections), group, waiter, op);
    }

    /// Proposes a catalog change whose outcome nobody waits for.
    pub(crate) fn change_catalog(&mut self, command: &CatalogCommand) {
        self.write(GroupId::META, Waiter::None, &Op::Catalog(&command.to_bytes()));
    }

    /// The catalog, if this node leads the meta group and has applied its earlier proposals. `None` just
    /// after a stall, because the node's view of the other nodes is then too stale for decisions.
    pub(crate) fn led_catalog(&self) -> Option<&Catalog> {
        let leads = self.raft.replica(GroupId::META).is_some_and(|meta| meta.is_serving() && meta.is_idle());
        self.raft.catalog().filter(|_| leads && !self.env.just_resumed())
    }

    fn set_now(&mut self, now: Time) {
        self.env.set_now(now);
        self.connections.set_now(&self.env);
    }
}

impl Core for Node {
    type Input = Input;
    type Effect = Effect;

    fn step(&mut self, now: Time, input: Input, _out: &mut Outbox<Effect>) {
        self.set_now(now);
        self.quiet.record_input(now, &input);
        self.handle_input(input);
        self.frontend().handle_coordinator_events();
    }

    fn flush(&mut self, now: Time, out: &mut Outbox<Effect>) {
        self.set_now(now);
        self.env.counters_mut().flushes += 1;
        self.run_due_work();
        // Results resume clients, whose next commands need replication again.
        loop {
            self.replicate();
            self.deliver_results();
            self.notify_clients();
            self.admit_commands();
            if self.raft.is_idle() && self.coordinator.is_idle() {
                break;
            }
        }
        self.env.flush(out);
        self.frontend().flush_replies(out);
    }

    fn deadline(&self) -> Option<Time> {
        if self.raft.wants_tick() || self.available.is_committing_repair(&self.raft) {
            return Some(self.env.now());
        }
        let layers = [
            self.available.deadline(),
            self.env.delay_deadline(),
            self.coordinator.deadline(),
            self.frontend.deadline(&self.connections, self.env.now()),
        ];
        Some(
            layers
                .into_iter()
                .flatten()
                .fold(self.quiet.deadline(self.next_tick).min(self.raft.deadline(&self.env)), Time::min),
        )
    }

    fn check(&self) {
        self.check_protocols();
        self.raft.replicas().check_keys();
    }
}
