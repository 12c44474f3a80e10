//! The verdicts of the probes: whether clients should use this node (`/servez`), and whether a rollout may go
//! on to the next node (`/readyz`).
//!
//! A starting node is ready once its own replicas and their search indexes are in place. From then on, only a
//! loss of service or of redundancy makes it unready. Replicas that are being added or moved are only
//! reported as *changes*, since they would otherwise make all nodes unready until the slowest has finished.
//!
//! Each `check_*` method returns a *finding*: a description, and whether it makes the node unready.

use super::Inspector;
use crate::frontend::Frontend;
use crate::startup::AWAITS_PASSWORD;
use base::{GroupId, Index, ReplicaId};
use catalog::settings::replication;
use catalog::settings::upgrade::{VERSION_HOLD, is_held};
use catalog::state::placement::Placement;
use catalog::{Catalog, OLDEST_SERVED_VERSION};
use env::faults::Fault;
use env::peer::disk_warning;
use multiraft::replica::Replica;

const STARTING: &str = "the node is starting";
const DRAINING: &str = "the node is draining, and about to exit";
const CUT_OFF: &str = "this node reaches no majority of its cluster";
const LOCAL_LOADING: &str = "this node's local and available databases aren't loaded yet";
const LOCAL_DAMAGED: &str = "this node's local and available databases are damaged";
const INITIAL_SYNC: &str = "the initial sync of the available databases isn't complete";
const CATCHING_UP: &str =
    "this node is catching up with the writes to available databases that it has missed";

/// Whether the node has been ready since it started. A starting node is judged more strictly.
#[derive(Debug, Default)]
pub(crate) struct Readiness {
    was_ready: bool,
}

impl Frontend<'_> {
    pub(crate) fn tick_readiness(&mut self) {
        if !self.state.readiness.was_ready
            && !self.state.startup.is_loading()
            && self.raft.catalog().is_some_and(|meta| self.inspector().assess_replicas(meta).0.is_empty())
        {
            self.state.readiness.was_ready = self.raft.confirm_indexes();
        }
    }
}

impl Inspector<'_> {
    /// The reason why clients of consistent databases should use another node, if there is one.
    pub(super) fn not_serving(&self) -> Option<&'static str> {
        let outage = self.raft.service().outage().map(|_| CUT_OFF);
        self.starting_or_draining().or(outage).or(self.env.refusal()).or(self.catching_up())
    }

    /// The reason why clients of available databases should use another node, if there is one.
    pub(super) fn not_serving_available(&self) -> Option<&'static str> {
        let fault = self.env.refusal().filter(|_| self.env.has_disk_fault());
        self.starting_or_draining().or(fault).or_else(|| self.available_reasons().next())
    }

    /// The reasons why this node isn't ready, and the changes in progress that don't affect readiness.
    /// `sihai status` merges equal texts from all nodes, so a change that concerns only this node must name
    /// it.
    pub(super) fn assess_readiness(&self, meta: &Catalog) -> (Vec<String>, Vec<String>) {
        let (mut reasons, mut changes) = self.assess_replicas(meta);
        if let count @ 1.. = self.raft.indexes().count_rebuilds() {
            let indexes = if count == 1 { "index" } else { "indexes" };
            let findings = if self.state.readiness.was_ready { &mut changes } else { &mut reasons };
            findings.push(format!("node {} is rebuilding {count} search {indexes}", self.env.me()));
        }
        (reasons, changes)
    }

    fn assess_replicas(&self, meta: &Catalog) -> (Vec<String>, Vec<String>) {
        let (mut reasons, mut changes) = (self.node_reasons(meta), Vec::new());
        // The shards elect no leaders before the upgrade is complete, and `node_reasons` says so.
        let is_active = |group: &GroupId| group.is_meta() || !self.env.awaits_upgrade();
        for (&group, wanted) in meta.placement().iter().filter(|(group, _)| is_active(group)) {
            let findings = [
                self.check_leader(group),
                self.check_replica(meta, group, wanted),
                self.check_split(meta, group),
                self.check_backlog(group).or_else(|| self.check_missed_writes(group, wanted)),
            ];
            for (finding, is_reason) in findings.into_iter().flatten() {
                if is_reason { reasons.push(finding) } else { changes.push(finding) }
            }
        }
        (reasons, changes)
    }

    fn starting_or_draining(&self) -> Option<&'static str> {
        let draining = self.raft.service().is_draining().then_some(DRAINING);
        self.state.startup.is_loading().then_some(STARTING).or(draining)
    }

    fn available_reasons(&self) -> impl Iterator<Item = &'static str> {
        let is_loading = !self.raft.is_serving(self.raft.view().local_group);
        let is_syncing =
            !self.available.can_serve_available(self.env) && !self.raft.view().gossip_members.is_empty();
        let reasons = match self.raft.replicas().is_damaged(self.raft.view().local_group) {
            true => [Some(LOCAL_DAMAGED), None],
            false => [
                is_loading.then_some(LOCAL_LOADING),
                is_syncing.then_some(INITIAL_SYNC).or(self.catching_up()),
            ],
        };
        reasons.into_iter().flatten()
    }

    fn catching_up(&self) -> Option<&'static str> {
        (!self.raft.view().gossip_members.is_empty() && self.available.is_catching_up(self.env))
            .then_some(CATCHING_UP)
    }

    fn node_reasons(&self, meta: &Catalog) -> Vec<String> {
        let mut reasons = self.upgrade_obstacles(meta);
        reasons.extend(self.starting_or_draining().map(String::from));
        if self.raft.view().removed && self.raft.service().is_draining() {
            reasons.push(
                "this node was removed from its cluster, so its view is out of date: ask a member".into(),
            );
        }
        reasons.extend(self.state.startup.awaits_password().then(|| AWAITS_PASSWORD.into()));
        if let Some(awaited) = meta.awaited_members() {
            let joined = meta.hosts().engines.len();
            reasons
                .push(format!("the cluster is forming: {joined} of {awaited} initial members have joined"));
        }
        if !meta.nodes().contains_key(&self.env.me()) {
            reasons.push("this node's catalog hasn't caught up".into());
        }
        if meta.drained_incarnation(self.env.me()).is_some() && !self.raft.service().is_draining() {
            reasons.push("the catalog still counts this node as drained".into());
        }
        reasons.extend(self.grave_faults());
        if self.env.disk().lacks_space() && !self.env.disk().is_directory_gone() {
            reasons.push(disk_warning(self.env.me()));
        }
        if self.env.isolated() {
            reasons.push(
                "this node was isolated from its peers by DEBUG ISOLATE 1; DEBUG ISOLATE 0 ends that".into(),
            );
        }
        if !self.env.faults_of(self.env.me()).contains(&Fault::LocalGroupDamaged)
            && !self.env.awaits_upgrade()
        {
            reasons.extend(self.available_reasons().map(String::from));
        }
        reasons
    }

    /// Describes what keeps the cluster version below the oldest one at which this node serves data.
    fn upgrade_obstacles(&self, meta: &Catalog) -> Vec<String> {
        if !self.env.awaits_upgrade() {
            return Vec::new();
        }
        let hold = is_held(meta).then(|| format!("the hold is on: run CONFIG SET {VERSION_HOLD} no"));
        let members = meta.active().map(|(node, _)| node).filter(|node| *node != self.env.me());
        let members = members.filter_map(|node| match self.env.peers().get(&node) {
            // A node that asks for the hold offers its old version until the catalog has stored the hold.
            Some(peer) if self.env.is_in_contact(node) => (peer.version() < OLDEST_SERVED_VERSION).then(|| {
                format!(
                    "node {node} offers only cluster version {}: restart it with this release, and without \
                     --{VERSION_HOLD}",
                    peer.version()
                )
            }),
            _ => Some(format!(
                "node {node} is down: start it with this release, or run SIHAI REMOVE NODE {node}. If that asks for \
                 another node, force it: no node can join before the upgrade is complete"
            )),
        });
        let explain = |obstacle| {
            let version = meta.version();
            format!(
                "this release serves no data before the cluster version has risen from {version}, and {obstacle}"
            )
        };
        hold.into_iter().chain(members).map(explain).collect()
    }

    /// A reminder of a hold that keeps the cluster version below the newest version of this release.
    pub(super) fn hold_note(&self, meta: &Catalog) -> Option<String> {
        let version = meta.version();
        (is_held(meta) && version < self.env.config().cluster_version_max && !self.env.awaits_upgrade()).then(|| {
            format!(
                "the cluster version is held at {version}, so the upgrade can be rolled back. Once all nodes run \
                 this release, CONFIG SET {VERSION_HOLD} no completes the upgrade for good"
            )
        })
    }

    /// Describes this node's faults that make it unready.
    pub(super) fn grave_faults(&self) -> impl Iterator<Item = String> {
        let me = self.env.me();
        self.env.faults_of(me).iter().filter(|fault| fault.is_grave()).map(move |fault| fault.describe(me))
    }

    /// Reports a missing leader. This makes the node unready during startup, or once the leader has been
    /// missing for longer than a transfer or an election takes.
    fn check_leader(&self, group: GroupId) -> Option<(String, bool)> {
        self.raft.leader_of(self.env, group).is_none().then(|| {
            let since = self.raft.leaders().hint(group).and_then(|hint| hint.missing_since);
            let is_long = since.is_some_and(|since| self.env.now().since(since) > self.env.silence_timeout());
            (
                format!("{group} has no leader that node {} can reach", self.env.me()),
                is_long || !self.state.readiness.was_ready,
            )
        })
    }

    /// Reports a replica that is slow to apply its log. The node is unready in an outage or at startup.
    fn check_backlog(&self, group: GroupId) -> Option<(String, bool)> {
        let (node, is_outage) = self.raft.find_backlog(self.env, group)?;
        let finding = format!("the replica of {group} on node {node} is still applying its log");
        Some((finding, is_outage || !self.state.readiness.was_ready))
    }

    fn check_missed_writes(&self, group: GroupId, wanted: &Placement) -> Option<(String, bool)> {
        let me = self.env.me();
        let counts = !self.state.readiness.was_ready && !group.is_meta() && wanted.on_node(me).is_some();
        (counts && self.raft.replica(group)?.may_lack_missed_writes())
            .then(|| (format!("the replica of {group} on node {me} hasn't caught up yet"), true))
    }

    /// Reports a split in progress, if this node leads the parent shard. A split never makes a node unready.
    fn check_split(&self, meta: &Catalog, group: GroupId) -> Option<(String, bool)> {
        let open = meta.open_split().filter(|open| open.parent == group && self.raft.is_serving(group))?;
        Some((
            format!(
                "{group} is being split to make {}. That waits while an export or a full backup runs",
                open.child
            ),
            false,
        ))
    }

    /// Notes on placement settings that can't be met, and on distant nodes. These notes aren't faults.
    pub(super) fn placement_notes(&self, meta: &Catalog) -> Vec<String> {
        let (wanted, mut notes) = (replication::from_catalog(meta), Vec::new());
        if wanted.factor > meta.replicas_wanted().max(replication::DEFAULT_FACTOR) {
            notes.push(format!("replication-factor is {0}, which takes {0} nodes", wanted.factor));
        }
        if let Some(zone) = wanted.leader_zones.first() {
            let is_outside = |shard: &&GroupId| {
                self.raft
                    .leader_of(self.env, **shard)
                    .is_some_and(|leader| meta.zone_of(leader) != Some(zone))
            };
            let outside = self.raft.view().shards.iter().filter(is_outside).count();
            let all = self.raft.view().shards.len();
            notes.extend((outside > 0).then(|| {
                let verb = if wanted.leader_zones.len() == 1 { "is" } else { "begins with" };
                format!("leader-zone {verb} '{zone}', but {outside} of {all} shards are led from elsewhere")
            }));
        }
        notes.extend(self.distance_warning(meta));
        notes
    }

    /// Warns if the longest round trip between two nodes exceeds two thirds of the election timeout.
    fn distance_warning(&self, meta: &Catalog) -> Option<String> {
        let pairs = meta.active().flat_map(|(one, _)| meta.active().map(move |(other, _)| (one, other)));
        let known =
            pairs.filter_map(|(one, other)| Some((self.raft.distances().between(one, other)?, other, one)));
        let (longest, other, one) = known.max()?;
        let (round_trip_ms, timeout_ms) = (longest.as_millis(), meta.election_timeout().as_millis());
        (round_trip_ms * 3 > timeout_ms * 2).then(|| {
            format!(
                "warning: a round trip between nodes {one} and {other} takes {round_trip_ms} ms, which is long for an election \
                 timeout of {timeout_ms} ms. Reads may lose their lease, and a lost packet may start an election: run CONFIG \
                 SET election-timeout {}",
                (round_trip_ms * 3).next_multiple_of(100)
            )
        })
    }

    /// Reports how the local replica differs from its placement, and whether that makes the node unready.
    fn check_replica(&self, meta: &Catalog, group: GroupId, wanted: &Placement) -> Option<(String, bool)> {
        if self.raft.identity().is_quarantined(group) {
            return Some((format!("this node's replica of {group} is contradicted"), true));
        }
        if self.raft.replicas().is_damaged(group) {
            return Some((format!("this node's replica of {group} is damaged"), true));
        }
        let is_starting = !self.state.readiness.was_ready;
        let own = self.raft.replica(group).filter(|own| !own.raft().membership().voters.is_empty());
        let Some(own) = own else {
            let placed = wanted.on_node(self.env.me());
            return placed.map(|_| {
                (format!("the replica of {group} hasn't reached node {} yet", self.env.me()), is_starting)
            });
        };
        if own.raft().is_tail_uncertain() {
            return Some((
                format!("the end of this node's log of {group} was unreadable, and isn't repaired yet"),
                true,
            ));
        }
        let membership = own.raft().membership();
        let (voters, count) = (&membership.voters, wanted.replicas.len());
        let is_joining = is_starting && self.awaits_own_vote(own, wanted);
        let mut removed = voters.iter().filter(|voter| meta.is_removed(voter.node));
        if let Some(first) = removed.clone().next() {
            // A removed node's vote still counts while that node runs.
            let is_gone = removed.any(|voter| !self.env.is_in_contact(voter.node));
            return Some((
                format!("{group} still has a voter on {}, which is no longer a member", first.node),
                is_gone || is_joining,
            ));
        }
        if membership.is_joint() && voters.len() == count && !is_joining {
            return Some((format!("{group} is changing its voters"), false));
        }
        if voters.len() < count || membership.is_joint() {
            // A group grows from one odd size to the next, so a group of even size has lost a voter.
            let has_lost = voters.len().is_multiple_of(2);
            return Some((
                format!("{group} has {} of {count} voting replicas", voters.len()),
                has_lost || is_joining,
            ));
        }
        let Some(awaited) = own.missing_voters(wanted).next() else {
            return self
                .check_lag(group, own, wanted)
                .map(|finding| (finding, is_starting && own.awaits_snapshot()));
        };
        Some((format!("a replica of {group} is being built on node {}", awaited.node), is_joining))
    }

    /// Reports a replica that lacks committed entries: the local replica, or a follower that this node leads.
    fn check_lag(&self, group: GroupId, own: &Replica, wanted: &Placement) -> Option<String> {
        if own.awaits_snapshot() {
            let me = self.env.me();
            return Some(format!("the replica of {group} on node {me} is catching up from a snapshot"));
        }
        if base::bug!(self.env.config().bugs.overlooks_disk_stall) {
            return None;
        }
        // A node that is down is reported as down, and not as lagging.
        let mut lagging = own.lagging_replicas(self.env.now());
        let counts =
            |it: &ReplicaId| wanted.on_node(it.node).is_some() || own.raft().membership().is_voter(*it);
        let node = lagging.find(|it| counts(it) && self.env.is_in_contact(it.node))?.node;
        Some(format!("the replica of {group} on node {node} is behind by about a second or more"))
    }

    /// Whether this node should become a voter of a group, and no other node delays that. New voters are
    /// promoted together, so a silent new voter holds up the others.
    fn awaits_own_vote(&self, own: &Replica, wanted: &Placement) -> bool {
        let membership = own.raft().membership();
        let mut awaited =
            wanted.replicas.iter().filter(|replica| membership.is_joint() || !membership.is_voter(**replica));
        awaited.clone().any(|replica| replica.node == self.env.me())
            && (own.applied() == Index::ZERO || !awaited.any(|replica| self.is_silent(replica)))
    }

    fn is_silent(&self, replica: &ReplicaId) -> bool {
        let peer = self.env.peers().get(&replica.node);
        peer.is_some_and(|peer| self.env.now().since(peer.last_received()) > self.env.silence_timeout())
    }
}
