//! `MultiRaft`, which owns the components of this crate, and the `table` of this node's replicas.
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
use crate::peers::addresses::{Relocations, Removals};
use crate::peers::heartbeat::Heartbeats;
use crate::replica::Replica;
use crate::service::ServiceState;
use crate::shared::Shared;
use crate::startup::barrier::StartupBarrier;
use crate::startup::identity::StoredIdentity;
use crate::submit::Uploads;
use crate::tick::Ticks;
use base::{GroupId, OrdMap, OrdSet, Time};
use catalog::member::PeerAddress;
use catalog::view::CatalogView;
use env::{Env, Io};
use storage::{Identity, RecoveredGroup};

mod catalog_view;
pub(crate) mod children;
mod damage;
mod lifecycle;
mod local;
mod probe;
mod quarantine;
mod table;

pub use catalog_view::ViewChange;
pub(crate) use lifecycle::make_raft;
pub use probe::{Probe, SplitProbe};
pub use table::{ReplicaState, Replicas};

/// Why the observers miss changes after a replica has been destroyed or unloaded.
const REPLICA_GONE: &str = "this node has removed a replica";

/// This node's replicas of all Raft groups, and the forwarding sessions to their leaders.
#[derive(Debug)]
pub struct MultiRaft {
    /// The state that the replicas share.
    pub(crate) shared: Shared,
    pub(crate) replicas: Replicas,
    /// The replicas' deadlines.
    pub(crate) timers: Timers,
    /// The forwarding sessions, indexed by group.
    pub(crate) forwarders: Vec<Forwarder>,
    /// The forwarding sessions that must be flushed.
    pub(crate) dirty_forwarders: OrdSet<GroupId>,
    /// A superset of the forwarding sessions that have requests or retries.
    pub(crate) busy_forwarders: OrdSet<GroupId>,
    /// The large writes in progress.
    pub(crate) uploads: Uploads,
    /// Cached catalog data.
    pub(crate) view: CatalogView,
    /// `min-replicas-to-write`.
    pub(crate) replicas_min: usize,
    /// Whether this node was started with `--lease-reads yes`. Cleared after the comparison with the
    /// cluster's setting.
    was_started_with_leases: bool,
    /// Best eviction candidates sampled so far (approximate LRU/LFU, as in Redis).
    pub(crate) eviction_pools: EvictionPools,
    pub(crate) startup_barrier: StartupBarrier,
    pub(crate) start_progress: crate::startup::progress::StartProgress,
    pub(crate) disk: DiskState,
    pub(crate) capacity: Capacity,
    pub(crate) load: LoadMeter,
    pub(crate) relocations: Relocations,
    pub(crate) removals: Removals,
    pub(crate) identity: StoredIdentity,
    pub(crate) heartbeats: Heartbeats,
    pub(crate) distance: crate::peers::distance::DistanceMeter,
    set_aside: damage::SetAside,
    /// When to check next for lost replicas that need a replacement.
    pub(crate) next_replace_check: Time,
    pub(crate) started_at: Time,
    pub(crate) ticks: Ticks,
    pub(crate) service: ServiceState,
    pub(crate) detector: FaultDetector,
    pub(crate) indexing: crate::indexes::Indexing,
}

impl MultiRaft {
    /// Begins to load the recovered replicas. `peers` are the members that were known when the node joined.
    /// Only the node's first start needs them.
    pub fn new(
        io: &mut Io,
        identity: &Identity,
        groups: OrdMap<GroupId, RecoveredGroup>,
        peers: Vec<PeerAddress>,
    ) -> Self {
        let now = io.env.now();
        let mut raft = Self {
            shared: Shared::default(),
            replicas: Replicas::default(),
            timers: Timers::default(),
            busy_forwarders: OrdSet::new(),
            started_at: now,
            forwarders: Vec::new(),
            dirty_forwarders: OrdSet::new(),
            uploads: Uploads::default(),
            view: CatalogView::unknown(),
            replicas_min: 0,
            was_started_with_leases: std::mem::take(&mut io.env.config_mut().lease_reads),
            eviction_pools: EvictionPools::default(),
            startup_barrier: StartupBarrier::default(),
            start_progress: Default::default(),
            disk: DiskState::default(),
            capacity: Capacity::default(),
            load: LoadMeter::default(),
            relocations: Relocations::default(),
            removals: Removals::default(),
            identity: StoredIdentity::new(identity.cluster),
            heartbeats: Heartbeats::default(),
            distance: Default::default(),
            set_aside: Default::default(),
            next_replace_check: now,
            ticks: Ticks::default(),
            service: ServiceState::default(),
            detector: FaultDetector::default(),
            indexing: Default::default(),
        };
        raft.view.addresses = peers;
        raft.begin_loading(io, identity, groups);
        raft.relocations.publish(&raft.view, io.env);
        raft
    }

    /// The local replica of a group, if it is active.
    #[inline]
    pub fn replica(&self, group: GroupId) -> Option<&Replica> {
        self.replicas.get(group)
    }

    /// The active local replica of a group, for a change. The next tick looks at the group.
    pub(crate) fn replica_mut(&mut self, group: GroupId) -> Option<&mut Replica> {
        self.replicas.wake(&mut self.shared, group)
    }

    /// The table of replicas.
    #[inline]
    pub fn replicas(&self) -> &Replicas {
        &self.replicas
    }

    /// The table of replicas, for inputs that only give a replica a hint, such as a peer's activity.
    pub fn replicas_mut(&mut self) -> &mut Replicas {
        &mut self.replicas
    }

    /// Whether the local replica leads the group and serves requests.
    pub fn is_serving(&self, group: GroupId) -> bool {
        self.replicas.is_serving(group)
    }

    /// Grows the per-group tables to include `group`.
    pub fn ensure_group(&mut self, env: &Env, group: GroupId) {
        for new in (self.forwarders.len() as u32..=group.0).map(GroupId) {
            self.forwarders.push(Forwarder::new(new));
            self.replicas.add_group();
            self.shared.leaders.add_group(env.now());
        }
    }
}
