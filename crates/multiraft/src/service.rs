//! Whether clients should use this node, and which node Sentinel clients are sent to.
//!
//! Both answers are only advice: any node answers any command correctly, or refuses it. So nodes may disagree
//! for a moment, and nothing needs fencing.

use crate::groups::{MultiRaft, Replicas};
use crate::peers::distance::DistanceMeter;
use base::{GroupId, NodeId, Time};
use catalog::view::CatalogView;
use env::Env;

/// The facts that decide whether this node serves clients.
#[derive(Debug, Default)]
pub(crate) struct ServiceState {
    outage: Option<Outage>,
    stopping_since: Option<Time>,
}

/// A period in which this node is cut off from its cluster.
#[derive(Clone, Copy, Debug)]
pub struct Outage {
    /// When the outage was detected.
    pub since: Time,
    /// A shard without a majority.
    pub shard: GroupId,
}

/// A handle that tells whether this node and its peers serve clients.
#[derive(Clone, Copy)]
pub struct Service<'a> {
    state: &'a ServiceState,
    replicas: &'a Replicas,
    view: &'a CatalogView,
    distance: &'a DistanceMeter,
    is_loaded: bool,
}

impl MultiRaft {
    /// Whether clients should use this node.
    pub fn service(&self) -> Service<'_> {
        let Self { service: state, replicas, view, distance, shared, .. } = self;
        Service { state, replicas, view, distance, is_loaded: shared.is_loaded }
    }

    /// Records that the node no longer answers LOADING.
    pub fn set_loaded(&mut self, env: &Env) {
        self.track_inherited_data(env);
        self.shared.is_loaded = true;
    }

    /// Begins a graceful shutdown: the node transfers its leaderships, and accepts no new leaderships.
    pub fn stop(&mut self, env: &Env) {
        self.service.stopping_since.get_or_insert(env.now());
        // Send a heartbeat at once: a successor must know not to transfer leadership back.
        self.heartbeats.request(env);
    }

    /// Detects whether this node is cut off. A node that has lost only some shards is cut off only if it has
    /// also lost the meta group. Otherwise no node is better off, and sending all clients away would stop the
    /// remaining shards too.
    pub(crate) fn detect_outage(&mut self, env: &Env) {
        let mut lost =
            self.leaders().leaderless_shards().filter(|shard| self.leaders().lacks_majority(env, *shard));
        let since = self.service.outage.map_or(env.now(), |outage| outage.since);
        let shard = lost.next().filter(|_| {
            !self.replicas.reaches_majority(env, GroupId::META)
                || lost.by_ref().count() + 1 == self.view.shards.len()
        });
        drop(lost);
        self.service.outage = shard.map(|shard| Outage { since, shard });
    }
}

impl Service<'_> {
    /// When shutdown began, if it has.
    pub fn stopping_since(&self) -> Option<Time> {
        self.state.stopping_since
    }

    /// Whether shutdown has begun.
    pub fn is_stopping(&self) -> bool {
        self.state.stopping_since.is_some()
    }

    /// Whether the node is about to exit, because it was stopped or removed.
    pub fn is_draining(&self) -> bool {
        self.is_stopping() || self.view.removed
    }

    /// The current outage, as of the last tick.
    pub fn outage(&self) -> Option<Outage> {
        self.state.outage
    }

    /// Whether this node is in an outage, or will be unless its links recover.
    pub fn is_cut_off(&self, env: &Env) -> bool {
        let is_lost = |group: &GroupId| !self.replicas.reaches_majority(env, *group);
        self.state.outage.is_some() || is_lost(&GroupId::META) && self.view.shards.iter().any(is_lost)
    }

    /// Whether clients of consistent databases should use `node`, which may be this node.
    pub fn serves_clients(&self, env: &Env, node: NodeId) -> bool {
        if node != env.me() {
            return env.is_peer_serving(node);
        }
        self.is_loaded && self.state.outage.is_none() && !self.is_draining() && env.refusal().is_none()
    }

    /// The node for Sentinel clients. Among the serving nodes, the nodes in `leader-zone` come first, and
    /// then the nodes near a quorum. Among equals, the recorded primary is chosen, or else the oldest node.
    /// `None` while this node is cut off, because it can't know, and while it awaits an upgrade.
    pub fn primary(&self, env: &Env) -> Option<NodeId> {
        let catalog =
            self.replicas.catalog().filter(|_| self.state.outage.is_none() && !env.awaits_upgrade())?;
        let serving = catalog.active().map(|(node, _)| node).filter(|node| self.serves_clients(env, *node));
        let recorded = catalog.primary();
        serving.min_by_key(|node| {
            (self.view.leaders.zone_rank(*node), self.distance.is_far(*node), *node != recorded)
        })
    }
}
