//! Accessors for the parts of `Env`.

use super::Env;
use crate::api::{Config, SystemStats};
use crate::clock::ClockAgreement;
use crate::peer::Peer;
use crate::stats::Counters;
use crate::trace::Tracer;
use crate::wal::sync_policy::SyncPolicy;
use crate::wal::{DiskQueue, DiskRead};
use base::{NodeId, OrdMap, OrdSet, Rng, SessionId, Time};
use catalog::{Feature, OLDEST_SERVED_VERSION};
use shard::state_machine::WallClock;
use storage::Token;

impl Env {
    /// The node's configuration.
    #[inline]
    pub fn config(&self) -> &Config {
        &self.config
    }

    /// Mutable access to [`Self::config`].
    #[inline]
    pub fn config_mut(&mut self) -> &mut Config {
        &mut self.config
    }

    /// This node.
    #[inline]
    pub fn me(&self) -> NodeId {
        self.me
    }

    /// The cluster version according to the local catalog.
    #[inline]
    pub fn cluster_version(&self) -> u32 {
        self.cluster_version
    }

    /// Whether the cluster version has this feature.
    #[inline]
    pub fn supports(&self, feature: Feature) -> bool {
        feature.is_in(self.cluster_version)
    }

    /// Whether the cluster hasn't reached [`OLDEST_SERVED_VERSION`], or this node doesn't know that yet.
    /// Until then, members may run releases that can't read this node's log entries.
    #[inline]
    pub fn awaits_upgrade(&self) -> bool {
        !self.is_upgraded
    }

    /// The newest dialect of commands that all nodes understand.
    #[inline]
    pub fn dialect(&self) -> command::Dialect {
        match (self.supports(Feature::UnicodePatterns), self.has_detailed_events) {
            (true, true) => command::Dialect::UnicodePatternsAndEvents,
            (true, false) => command::Dialect::UnicodePatterns,
            (false, true) => command::Dialect::DetailedEvents,
            (false, false) => command::Dialect::Redis8Info,
        }
    }

    /// Sets whether [`Self::dialect`] includes detailed keyspace events.
    pub fn set_detailed_events(&mut self, value: bool) {
        self.has_detailed_events = value;
    }

    /// Sets [`Self::cluster_version`].
    pub fn set_cluster_version(&mut self, value: u32) {
        self.cluster_version = value;
        // A catalog that is rebuilt passes through the earlier versions again.
        self.is_upgraded |= value >= OLDEST_SERVED_VERSION;
    }

    /// This incarnation of this node.
    #[inline]
    pub fn session(&self) -> SessionId {
        self.session
    }

    /// The time of the current input.
    #[inline]
    pub fn now(&self) -> Time {
        self.now
    }

    /// Maps monotonic time to wall time.
    #[inline]
    pub fn clock(&self) -> WallClock {
        self.clock
    }

    /// Sets [`Self::clock`].
    pub fn set_clock(&mut self, value: WallClock) {
        self.clock_gap.handle_reading(self.wall(), value.read(self.now));
        self.clock = value;
    }

    /// The other members.
    #[inline]
    pub fn peers(&self) -> &OrdMap<NodeId, Peer> {
        &self.peers
    }

    /// Mutable access to [`Self::peers`].
    #[inline]
    pub fn peers_mut(&mut self) -> &mut OrdMap<NodeId, Peer> {
        &mut self.peers
    }

    /// Members that others reach but this node doesn't.
    #[inline]
    pub fn partitioned(&self) -> &[NodeId] {
        &self.partitioned
    }

    /// Whether a linked member reports a full disk or a memory limit.
    #[inline]
    pub fn has_constrained_peer(&self) -> bool {
        self.has_constrained_peer
    }

    /// Sets [`Self::has_constrained_peer`].
    pub fn set_has_constrained_peer(&mut self, value: bool) {
        self.has_constrained_peer = value;
    }

    /// The purposes of pending disk reads.
    #[inline]
    pub fn disk_reads(&self) -> &OrdMap<Token, DiskRead> {
        &self.disk_reads
    }

    /// Mutable access to [`Self::disk_reads`].
    #[inline]
    pub fn disk_reads_mut(&mut self) -> &mut OrdMap<Token, DiskRead> {
        &mut self.disk_reads
    }

    /// The queue of disk writes, and whether the disk is full.
    #[inline]
    pub fn disk(&self) -> &DiskQueue {
        &self.disk
    }

    /// Mutable access to [`Self::disk`].
    #[inline]
    pub fn disk_mut(&mut self) -> &mut DiskQueue {
        &mut self.disk
    }

    /// Decides which writes are synced.
    #[inline]
    pub fn fsync(&self) -> &SyncPolicy {
        &self.fsync
    }

    /// Mutable access to [`Self::fsync`].
    #[inline]
    pub fn fsync_mut(&mut self) -> &mut SyncPolicy {
        &mut self.fsync
    }

    /// The active request traces.
    #[inline]
    pub fn tracer(&self) -> &Tracer {
        &self.tracer
    }

    /// Mutable access to [`Self::tracer`].
    #[inline]
    pub fn tracer_mut(&mut self) -> &mut Tracer {
        &mut self.tracer
    }

    /// Statistics.
    #[inline]
    pub fn counters(&self) -> &Counters {
        &self.counters
    }

    /// Mutable access to [`Self::counters`].
    #[inline]
    pub fn counters_mut(&mut self) -> &mut Counters {
        &mut self.counters
    }

    /// The driver's latest measurements of the process and its machine.
    #[inline]
    pub fn system_stats(&self) -> &SystemStats {
        &self.system_stats
    }

    /// Sets [`Self::system_stats`].
    pub fn set_system_stats(&mut self, value: SystemStats) {
        self.system_stats = value;
    }

    /// Whether this node's clock differs too much from the others'.
    #[inline]
    pub fn clock_skewed(&self) -> bool {
        self.clock_skewed
    }

    /// Sets [`Self::clock_skewed`].
    pub fn set_clock_skewed(&mut self, value: bool) {
        self.clock_skewed = value;
    }

    /// How this node's clock compares with the majority's.
    #[inline]
    pub fn clock_agreement(&self) -> ClockAgreement {
        self.clock_agreement
    }

    /// Sets [`Self::clock_agreement`].
    pub fn set_clock_agreement(&mut self, value: ClockAgreement) {
        self.clock_agreement = value;
    }

    /// Whether all peer traffic is dropped, in both directions (DEBUG ISOLATE).
    #[inline]
    pub fn isolated(&self) -> bool {
        self.isolated
    }

    /// Sets [`Self::isolated`].
    pub fn set_isolated(&mut self, value: bool) {
        self.isolated = value;
    }

    /// The peers whose messages are dropped on arrival (DEBUG DROP).
    #[inline]
    pub fn dropped_peers(&self) -> &OrdSet<NodeId> {
        &self.dropped_peers
    }

    /// Mutable access to [`Self::dropped_peers`].
    pub fn dropped_peers_mut(&mut self) -> &mut OrdSet<NodeId> {
        &mut self.dropped_peers
    }

    /// The node's only source of randomness.
    #[inline]
    pub fn rng(&mut self) -> &mut Rng {
        &mut self.rng
    }
}
