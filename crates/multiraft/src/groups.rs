//! `MultiRaft`: the table of groups, with this node's replica of each.
//!
//! `catalog_view` caches what the catalog says about the groups. `lifecycle` creates and destroys replicas,
//! and `children` creates the replicas of new shards. `damage` and `quarantine` keep replicas that can't be
//! trusted. `local` is the group that only this node has, and `probe` serves the simulator's checkers.

use crate::disk::DiskState;
use crate::faults::FaultDetector;
use crate::flush::timers::Timers;
use crate::forward::Forwarder;
use crate::load::LoadMeter;
use crate::memory::capacity::Capacity;
use crate::memory::eviction::EvictionPools;
use crate::memory::usage::UsageReports;
use crate::peers::addresses::Relocations;
use crate::peers::leaders::LeaderHint;
use crate::replica::Replica;
use crate::service::ServiceState;
use crate::shared::Shared;
use crate::startup::LoadingReplica;
use crate::startup::barrier::StartupBarrier;
use crate::submit::Uploads;
use crate::tick::Ticks;
use base::{GroupId, NodeId, ReplicaId, Time};
use catalog::member::PeerAddress;
use catalog::state::Timing;
use catalog::view::CatalogView;
use env::{Env, Io};
use std::collections::{BTreeMap, BTreeSet};
use storage::{Identity, RecoveredGroup};

mod catalog_view;
pub(crate) mod children;
mod damage;
mod lifecycle;
mod local;
mod probe;
mod quarantine;

pub use catalog_view::ViewChange;
pub(crate) use lifecycle::make_raft;
pub use probe::{Probe, SplitProbe};

/// This node's replicas of all Raft groups, and the forwarding sessions to their leaders.
#[derive(Debug)]
pub struct MultiRaft {
    /// The state that the replicas share.
    pub(crate) shared: Shared,
    /// This node's replicas, indexed by group.
    pub(crate) replicas: Vec<ReplicaState>,
    /// The replicas' deadlines.
    pub(crate) timers: Timers,
    /// The forwarding sessions, indexed by group.
    pub(crate) forwarders: Vec<Forwarder>,
    /// The forwarding sessions that must be flushed.
    pub(crate) dirty_forwarders: BTreeSet<GroupId>,
    /// A superset of the forwarding sessions that have requests or retries.
    pub(crate) busy_forwarders: BTreeSet<GroupId>,
    /// The large writes in progress.
    pub(crate) uploads: Uploads,
    /// Cached catalog data.
    pub(crate) view: CatalogView,
    /// Whether the shards led here remove expired keys (DEBUG SET-ACTIVE-EXPIRE).
    pub(crate) active_expire: bool,
    /// `min-replicas-to-write`.
    pub(crate) replicas_min: usize,
    /// Whether this node was started with `--lease-reads yes`. Cleared after the comparison with the
    /// cluster's setting.
    was_started_with_leases: bool,
    /// Best eviction candidates sampled so far (approximate LRU/LFU, as in Redis).
    pub(crate) eviction_pools: EvictionPools,
    pub(crate) startup_barrier: StartupBarrier,
    pub(crate) start_progress: crate::startup::progress::StartProgress,
    /// Whether CLIENT PAUSE has suspended expiry.
    pub(crate) expiry_paused: bool,
    /// Whether a tick is wanted before the next regular tick.
    pub(crate) wants_tick: bool,
    pub(crate) disk: DiskState,
    pub(crate) capacity: Capacity,
    pub(crate) usage_reports: UsageReports,
    pub(crate) load: LoadMeter,
    pub(crate) relocations: Relocations,
    /// The cluster's id.
    pub(crate) cluster: u128,
    /// The lease timing that the cluster was created with, once it is known.
    pub(crate) timing: Option<Timing>,
    pub(crate) election_timeout: crate::election_timeout::ElectionTimeout,
    pub(crate) distance: crate::peers::distance::DistanceMeter,
    /// The newest generation of each group that has had a replica here.
    pub(crate) generations: BTreeMap<GroupId, u32>,
    set_aside: damage::SetAside,
    /// When a member first reported that this node was removed from the cluster.
    pub(crate) removal_noticed_at: Option<Time>,
    /// The members that have reported this node's removal.
    pub(crate) rejected_by: BTreeSet<NodeId>,
    /// The removed nodes that may hand over their available data, each with the time at which that permission
    /// ends.
    pub(crate) readmitted: BTreeMap<NodeId, Time>,
    /// When to check next for lost replicas that need a replacement.
    pub(crate) next_replace_check: Time,
    /// The group that has most recently begun a snapshot.
    pub(crate) last_snapshotted: GroupId,
    pub(crate) started_at: Time,
    pub(crate) next_heartbeat: Time,
    pub(crate) ticks: Ticks,
    /// When the round-trip times are measured next.
    pub(crate) next_ping: Time,
    pub(crate) service: ServiceState,
    /// The groups whose replica a leader has contradicted.
    pub(crate) quarantined: BTreeSet<GroupId>,
    pub(crate) silence: crate::startup::silence::Silence,
    pub(crate) detector: FaultDetector,
    pub(crate) indexing: crate::indexes::Indexing,
}

/// This node's replica of one Raft group, if it has one.
#[derive(Debug)]
pub enum ReplicaState {
    /// No replica.
    Absent,
    /// The replica can't be read. Its files are kept until it is replaced.
    Damaged(ReplicaId),
    /// The replica's snapshot is being loaded at startup.
    Loading(Box<LoadingReplica>),
    /// The replica takes part in its group.
    Active(Box<Replica>),
}

impl MultiRaft {
    /// Begins to load the recovered replicas. `peers` are the members that were known when the node joined.
    /// Only the node's first start needs them.
    pub fn new(
        io: &mut Io,
        identity: &Identity,
        groups: BTreeMap<GroupId, RecoveredGroup>,
        peers: Vec<PeerAddress>,
    ) -> Self {
        let now = io.env.now();
        let mut raft = Self {
            shared: Shared::default(),
            replicas: Vec::new(),
            timers: Timers::default(),
            busy_forwarders: BTreeSet::new(),
            started_at: now,
            forwarders: Vec::new(),
            dirty_forwarders: BTreeSet::new(),
            uploads: Uploads::default(),
            view: CatalogView::unknown(),
            active_expire: true,
            replicas_min: 0,
            was_started_with_leases: std::mem::take(&mut io.env.config_mut().lease_reads),
            eviction_pools: EvictionPools::default(),
            startup_barrier: StartupBarrier::default(),
            start_progress: Default::default(),
            expiry_paused: false,
            wants_tick: false,
            disk: DiskState::default(),
            capacity: Capacity::default(),
            usage_reports: UsageReports::default(),
            load: LoadMeter::default(),
            relocations: Relocations::default(),
            cluster: identity.cluster,
            timing: None,
            election_timeout: Default::default(),
            distance: Default::default(),
            generations: BTreeMap::new(),
            set_aside: Default::default(),
            removal_noticed_at: None,
            rejected_by: BTreeSet::new(),
            readmitted: BTreeMap::new(),
            next_replace_check: now,
            last_snapshotted: GroupId::META,
            next_heartbeat: now,
            ticks: Ticks::default(),
            next_ping: now,
            service: ServiceState::default(),
            quarantined: BTreeSet::new(),
            silence: Default::default(),
            detector: FaultDetector::default(),
            indexing: Default::default(),
        };
        raft.view.addresses = peers;
        raft.begin_loading(io, identity, groups);
        raft.publish_peer_addresses(io.env);
        raft
    }

    /// The local replica of a group, if it is active.
    #[inline]
    pub fn replica(&self, group: GroupId) -> Option<&Replica> {
        self.replicas.get(group.0 as usize)?.active()
    }

    /// Like `replica`, but mutable. The layers above change a replica only through methods of `MultiRaft`.
    pub(crate) fn replica_mut(&mut self, group: GroupId) -> Option<&mut Replica> {
        let replica = self.replicas.get_mut(group.0 as usize)?.active_mut()?;
        self.shared.wake(group);
        Some(replica)
    }

    /// The active replicas, in the order of their groups.
    pub fn replicas(&self) -> impl Iterator<Item = &Replica> + Clone {
        self.replicas.iter().filter_map(ReplicaState::active)
    }

    /// The state of each group's replica on this node, indexed by group.
    pub fn replica_states(&self) -> &[ReplicaState] {
        &self.replicas
    }

    /// Whether the local replica leads the group and serves requests.
    pub fn is_serving(&self, group: GroupId) -> bool {
        self.replica(group).is_some_and(Replica::is_serving)
    }

    /// Grows the per-group tables to include `group`.
    pub fn ensure_group(&mut self, env: &Env, group: GroupId) {
        let count = group.0 as usize + 1;
        while self.replicas.len() < count {
            self.forwarders.push(Forwarder::new(GroupId(self.replicas.len() as u32)));
            self.replicas.push(ReplicaState::Absent);
        }
        let now = env.now();
        while self.shared.leaders.len() < count {
            let hint = LeaderHint { missing_since: Some(now), ..Default::default() };
            self.shared.leaderless.insert(GroupId(self.shared.leaders.len() as u32));
            self.shared.leaders.push(hint);
        }
    }
}

impl ReplicaState {
    /// Whether the replica is absent or damaged, and so neither takes part in its group nor is about to.
    pub fn is_lost(&self) -> bool {
        matches!(self, ReplicaState::Absent | ReplicaState::Damaged(_))
    }

    /// The replica, if it is active.
    pub fn active(&self) -> Option<&Replica> {
        match self {
            ReplicaState::Active(replica) => Some(replica),
            ReplicaState::Absent | ReplicaState::Damaged(_) | ReplicaState::Loading(_) => None,
        }
    }

    /// The replica, if it is active.
    #[inline]
    pub(crate) fn active_mut(&mut self) -> Option<&mut Replica> {
        match self {
            ReplicaState::Active(replica) => Some(replica),
            ReplicaState::Absent | ReplicaState::Damaged(_) | ReplicaState::Loading(_) => None,
        }
    }
}
