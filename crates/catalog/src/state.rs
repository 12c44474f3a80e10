//! The catalog: the state of the meta group. It holds the members and their addresses, the placement of
//! replicas, the databases, users, scripts, jobs, indexes and settings. Every node has a replica, so even
//! an isolated node knows them.
//!
//! `Catalog::apply` is a pure function of the state and the command, so all replicas reach the same state.
//! The placement is the *desired* state; each group's leader changes its Raft membership to match.
//!
//! Invariant: node, replica and database ids are never reused.

use crate::acl::changes::UserChanges;
use crate::acl::password::PasswordDigest;
use crate::acl::{DEFAULT, User};
use crate::backup::{ContinuousBackup, StoppedBackup};
use crate::digest::fnv1a;
use crate::features::Feature;
use crate::member::Addresses;
use crate::settings::replication;
use base::codec::Encode;
use base::{DatabaseId, DatabaseIndex, Duration, GroupId, NodeId, OrdMap, OrdSet, ReplicaId, invariant};
use bytes::Bytes;
use databases::{DATABASES, DatabaseRecord};
use jobs::JobTable;
use placement::Placement;
use placement::engines::Hosts;
use routing::SlotMap;
use scripts::ScriptStore;
use std::fmt;
use topology::Topology;

mod apply;
mod backup;
pub(crate) mod codec;
pub mod databases;
mod drains;
pub mod indexes;
pub mod jobs;
pub mod leaders;
pub mod moves;
pub mod placement;
mod recovery;
pub mod scripts;
pub mod splits;
pub mod swaps;
#[cfg(test)]
mod tests;
pub mod topology;

/// The state of the meta group.
#[derive(Clone, PartialEq)]
pub struct Catalog {
    cluster: u128,
    hash_key: [u64; 2],
    slots: SlotMap,
    epoch: u64,
    nodes: OrdMap<NodeId, Member>,
    next_node: u32,
    next_generation: u32,
    placement: OrdMap<GroupId, Placement>,
    databases: OrdMap<DatabaseIndex, DatabaseRecord>,
    next_database: u64,
    settings: OrdMap<String, String>,
    version: u32,
    users: OrdMap<Bytes, User>,
    user_changes: UserChanges,
    scripts: ScriptStore,
    jobs: JobTable,
    topology: Topology,
    backup: Option<Box<ContinuousBackup>>,
    stopped_backup: Option<Box<StoppedBackup>>,
    /// The nodes that were allowed to stop and aren't back, each with the incarnation that asked to stop.
    drains: OrdMap<NodeId, u64>,
    splits: Option<splits::Splits>,
    indexes: indexes::IndexTable,
    swaps: swaps::Swaps,
}

/// A current or former member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// The member's addresses.
    pub addresses: Addresses,
    /// The random nonce of the member's join request, by which retries are recognized.
    pub nonce: u128,
    /// Whether the node is still a member.
    pub state: MemberState,
    /// The first engine of the member's process; `None` if the member is that engine.
    pub host: Option<NodeId>,
}

/// Whether a member is current or former.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemberState {
    /// The node hosts replicas and serves clients.
    Active,
    /// The node has left or lost its disk. Its id is never reused; if the node returns, it joins as a new
    /// node.
    Removed,
}

/// The parameters on which lease safety depends. They are fixed at bootstrap and equal on every node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timing {
    /// A follower starts an election after this long without hearing from a leader.
    pub election_timeout: Duration,
    /// The maximum clock rate difference between nodes, in thousandths.
    pub clock_drift_permille: u32,
}

impl Default for Timing {
    fn default() -> Self {
        Self { election_timeout: Duration::from_millis(300), clock_drift_permille: 50 }
    }
}

/// The facts about a new cluster that its first node decides.
#[derive(Clone, Debug)]
pub struct InitialCluster {
    /// The first node's addresses.
    pub addresses: Addresses,
    /// The number of shards.
    pub shards: u32,
    /// The settings on which leases rest.
    pub timing: Timing,
    /// The cluster version.
    pub version: u32,
}

#[cfg(test)]
impl InitialCluster {
    pub(crate) fn with_shards(shards: u32) -> Self {
        Self {
            addresses: Addresses::default(),
            shards,
            timing: Timing::default(),
            version: crate::CLUSTER_VERSION,
        }
    }
}

impl Catalog {
    /// The catalog of a new cluster: one node, one replica per group, and the default databases.
    pub fn bootstrap(initial: &InitialCluster, cluster: u128, hash_key: [u64; 2]) -> Self {
        // The first member has no join request; the cluster id is as random as a nonce.
        let first_member = Member {
            addresses: initial.addresses.clone(),
            nonce: cluster,
            state: MemberState::Active,
            host: None,
        };
        let databases = (0..DATABASES).map(|index| {
            let id = DatabaseId(u64::from(index) + 1);
            (DatabaseIndex(index), DatabaseRecord::undeclared(id))
        });
        let settings = [
            (setting::ELECTION_TIMEOUT, initial.timing.election_timeout.as_millis().to_string()),
            (setting::CLOCK_DRIFT, initial.timing.clock_drift_permille.to_string()),
            (setting::LEASE_READS, "yes".to_string()),
        ];
        let mut catalog = Self {
            cluster,
            hash_key,
            slots: SlotMap::even(1, initial.shards),
            epoch: 0,
            nodes: OrdMap::from([(NodeId(1), first_member)]),
            next_node: 2,
            next_generation: 1,
            placement: OrdMap::new(),
            databases: databases.collect(),
            next_database: u64::from(DATABASES) + 1,
            settings: settings.into_iter().map(|(key, value)| (key.to_string(), value)).collect(),
            version: initial.version,
            users: initial_users(),
            user_changes: UserChanges::at(0),
            scripts: ScriptStore::default(),
            jobs: JobTable::default(),
            topology: Topology::default(),
            backup: None,
            stopped_backup: None,
            drains: OrdMap::new(),
            splits: None,
            indexes: Default::default(),
            swaps: Default::default(),
        };
        catalog.place();
        catalog
    }

    /// The cluster's id.
    pub fn cluster(&self) -> u128 {
        self.cluster
    }

    /// The secret under which keys are hashed, the same on every replica.
    pub fn hash_key(&self) -> [u64; 2] {
        self.hash_key
    }

    /// Maps slots to shards.
    pub fn slots(&self) -> &SlotMap {
        &self.slots
    }

    /// The placement's epoch, which every change of members or placement increments.
    pub fn epoch(&self) -> u64 {
        self.epoch
    }

    /// All current and former members.
    pub fn nodes(&self) -> &OrdMap<NodeId, Member> {
        &self.nodes
    }

    /// The current members.
    pub fn active(&self) -> impl Iterator<Item = (NodeId, &Member)> {
        self.nodes
            .iter()
            .filter(|(_, member)| member.state == MemberState::Active)
            .map(|(&id, member)| (id, member))
    }

    /// The grouping of engines into processes.
    pub fn hosts(&self) -> Hosts {
        let host_of = self.nodes.iter().filter_map(|(node, member)| Some((*node, member.host?))).collect();
        let mut engines: OrdMap<NodeId, Vec<NodeId>> = OrdMap::new();
        for (node, _) in self.active() {
            engines.entry(self.host_of(node)).or_default().push(node);
        }
        Hosts {
            engines,
            host_of,
            topology: self.topology.clone(),
            replication: replication::from_catalog(self),
            only_repairs: self.only_repairs(),
        }
    }

    /// The first engine of the process in which `node` runs; usually `node` itself.
    pub fn host_of(&self, node: NodeId) -> NodeId {
        self.nodes.get(&node).and_then(|member| member.host).unwrap_or(node)
    }

    /// The number of members in the process of `node`, including `node` itself.
    pub fn engines_with(&self, node: NodeId) -> usize {
        self.active().filter(|(other, _)| self.host_of(*other) == self.host_of(node)).count().max(1)
    }

    /// The member `node`, unless it is unknown or removed.
    pub fn active_member(&self, node: NodeId) -> Option<&Member> {
        self.nodes.get(&node).filter(|member| member.state == MemberState::Active)
    }

    /// Whether `node` is a former member.
    pub fn is_removed(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(|member| member.state == MemberState::Removed)
    }

    /// Whether this state is recent enough to have allocated the replica's id.
    pub fn has_allocated(&self, replica: ReplicaId) -> bool {
        replica.generation < self.next_generation
    }

    /// The desired replicas of every group, the meta group first.
    pub fn placement(&self) -> &OrdMap<GroupId, Placement> {
        &self.placement
    }

    /// The desired replicas of `group`, if it exists.
    pub fn placement_of(&self, group: GroupId) -> Option<&Placement> {
        self.placement.get(&group)
    }

    /// The replicas placed on `node`, by group.
    pub fn replicas_on(&self, node: NodeId) -> impl Iterator<Item = (GroupId, ReplicaId)> {
        self.placement
            .iter()
            .filter_map(move |(&group, placement)| placement.on_node(node).map(|replica| (group, replica)))
    }

    /// The desired number of replicas per shard at the current cluster size.
    pub fn replicas_wanted(&self) -> usize {
        replication::from_catalog(self).replicas(self.host_count())
    }

    /// The number of processes among the members.
    pub fn host_count(&self) -> usize {
        self.active().filter(|(_, member)| member.host.is_none()).count()
    }

    /// The enabled classes of keyspace events.
    pub fn events(&self) -> base::database::EventClasses {
        let flags = self.setting(setting::NOTIFY_KEYSPACE_EVENTS);
        flags.and_then(base::database::EventClasses::parse).unwrap_or_default()
    }

    /// The cluster-wide settings.
    pub fn settings(&self) -> &OrdMap<String, String> {
        &self.settings
    }

    /// One cluster-wide setting.
    pub fn setting(&self, key: &str) -> Option<&str> {
        self.settings.get(key).map(String::as_str)
    }

    /// While a new cluster is forming, the number of hosts that it must have before it serves.
    pub fn awaited_members(&self) -> Option<usize> {
        self.setting(setting::INITIAL_MEMBERS)?.parse().ok()
    }

    /// The node that Sentinel clients were last sent to.
    pub fn primary(&self) -> NodeId {
        NodeId(self.setting(setting::PRIMARY).and_then(|id| id.parse().ok()).unwrap_or(1))
    }

    /// All users, by name.
    pub fn users(&self) -> &OrdMap<Bytes, User> {
        &self.users
    }

    /// A counter that every change of users increments.
    pub fn users_epoch(&self) -> u64 {
        self.user_changes.epoch()
    }

    /// The names of the users that were created, changed or deleted after this users epoch. Returns `None` if
    /// the catalog doesn't remember all of those names.
    pub fn users_changed_since(&self, epoch: u64) -> Option<impl Iterator<Item = &Bytes>> {
        self.user_changes.since(epoch)
    }

    /// The function libraries and loaded scripts.
    pub fn scripts(&self) -> &ScriptStore {
        &self.scripts
    }

    /// The default user's first password, if it has one.
    pub fn password(&self) -> Option<PasswordDigest> {
        self.users.get(DEFAULT)?.passwords.first().copied()
    }

    /// The present election timeout.
    pub fn election_timeout(&self) -> Duration {
        let changed = self.setting(setting::CHANGED_ELECTION_TIMEOUT).and_then(|value| value.parse().ok());
        changed.map_or_else(|| self.timing().election_timeout, Duration::from_millis)
    }

    /// The parameters on which lease safety depends, as the cluster was created with them.
    pub fn timing(&self) -> Timing {
        let defaults = Timing::default();
        let number = |key: &str| self.setting(key).and_then(|value| value.parse::<u64>().ok());
        Timing {
            election_timeout: number(setting::ELECTION_TIMEOUT)
                .map_or(defaults.election_timeout, Duration::from_millis),
            clock_drift_permille: number(setting::CLOCK_DRIFT)
                .and_then(|value| u32::try_from(value).ok())
                .unwrap_or(defaults.clock_drift_permille),
        }
    }

    /// The cluster version. New apply behaviour is used only from the version that introduces it, and the
    /// version rises only once every member supports it.
    pub fn version(&self) -> u32 {
        self.version
    }

    /// Whether the cluster version has this feature.
    pub fn supports(&self, feature: Feature) -> bool {
        feature.is_in(self.version)
    }

    /// A hash of the state, for comparing replicas.
    pub fn digest(&self) -> u64 {
        fnv1a(0, &self.to_bytes())
    }

    /// Checks the catalog's invariants, and panics with the name of the first broken invariant.
    pub fn check(&self) {
        if let Err(broken) = self.verify() {
            invariant!(broken, false, "meta at epoch {}", self.epoch);
        }
    }

    /// Returns the first violated invariant. Also used to validate states decoded from disk or from a peer.
    fn verify(&self) -> Result<(), &'static str> {
        let require = |holds: bool, name| if holds { Ok(()) } else { Err(name) };
        let active: OrdSet<NodeId> = self.active().map(|(id, _)| id).collect();
        require(!active.is_empty(), "a cluster has a member")?;
        require(
            self.nodes.keys().all(|id| (1..self.next_node).contains(&id.0)),
            "node ids are given out once",
        )?;
        let is_sound = self.hosts().engines.iter().all(|(host, engines)| engines[0] == *host);
        require(is_sound, "a host is named by its first engine")?;
        let groups: OrdSet<GroupId> = self.slots.groups().into_iter().chain([GroupId::META]).collect();
        require(self.placement.keys().eq(groups.iter()), "every group is placed, and nothing else")?;
        let is_placed = |group| self.placement.contains_key(&group);
        require(
            self.splits.as_ref().is_none_or(|splits| splits.is_valid(is_placed)),
            "splits fit the shards",
        )?;
        for placement in self.placement.values() {
            let mut nodes = OrdSet::new();
            for replica in placement.all() {
                require(active.contains(&replica.node), "copies are kept by members")?;
                require(nodes.insert(replica.node), "a node keeps at most one copy of a group")?;
                let allocated = (1..self.next_generation).contains(&replica.generation);
                require(allocated, "generations are given out once")?;
            }
            let hosts: OrdSet<_> = placement.replicas.iter().map(|voter| self.host_of(voter.node)).collect();
            require(hosts.len() == placement.replicas.len(), "a host has at most one vote in a group")?;
            require(placement.replicas.len() % 2 == 1, "voters are odd in number")?;
        }
        let everywhere = self.placement[&GroupId::META].all().count() == active.len();
        require(everywhere, "every node keeps a copy of meta")?;
        let mut incarnations = OrdSet::new();
        for record in self.databases.values() {
            require(
                (1..self.next_database).contains(&databases::number_of(record.id))
                    && incarnations.insert(record.id),
                "database ids are given out once",
            )?;
        }
        require(self.users.contains_key(DEFAULT), "the default user exists")?;
        require(!self.settings.contains_key(setting::REQUIREPASS), "passwords are kept with their users")?;
        Ok(())
    }
}

/// The users of a new cluster: only the unrestricted default user.
fn initial_users() -> OrdMap<Bytes, User> {
    OrdMap::from([(Bytes::from_static(DEFAULT), User::unrestricted())])
}

impl fmt::Debug for Catalog {
    /// Omits secrets, because the output may end up in a log.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Catalog")
            .field("cluster", &self.cluster)
            .field("epoch", &self.epoch)
            .field("slots", &self.slots)
            .field("nodes", &self.nodes)
            .field("placement", &self.placement)
            .field("databases", &self.databases)
            .finish_non_exhaustive()
    }
}

/// Names of settings stored in the catalog, as CONFIG knows them.
pub mod setting {

    /// The digest of the default user's password, as `PasswordDigest` displays it. The digest is stored with
    /// the default user, so this setting changes that user's password.
    pub const REQUIREPASS: &str = "requirepass";
    /// The letters of [`EventClasses`](base::database::EventClasses).
    pub const NOTIFY_KEYSPACE_EVENTS: &str = "notify-keyspace-events";
    /// The election timeout at bootstrap, in milliseconds. This value never changes.
    pub const ELECTION_TIMEOUT: &str = "election-timeout";
    /// The election timeout that `CONFIG SET election-timeout` has set. An ordinary Raft reply still promises
    /// `ELECTION_TIMEOUT` (`docs/decisions/0057-distance.md`).
    pub const CHANGED_ELECTION_TIMEOUT: &str = "changed-election-timeout";
    /// The maximum difference of the nodes' clock rates, in thousandths; fixed at bootstrap.
    pub const CLOCK_DRIFT: &str = "clock-drift";
    /// The name of `CHANGED_LEASE_READS` in CONFIG. Only releases before 0.5.0 read the value under this key.
    pub const LEASE_READS: &str = "lease-reads";
    /// `yes` if leaders rely on their leases for reads.
    pub const CHANGED_LEASE_READS: &str = "changed-lease-reads";
    /// The id of the node that Sentinel clients are sent to. CONFIG doesn't show it.
    pub const PRIMARY: &str = "sentinel-primary";
    /// The number of hosts that a new cluster waits for; unset once it has formed. CONFIG doesn't show it.
    pub const INITIAL_MEMBERS: &str = "initial-members";
    /// The note of a restore that release 0.2.0 has begun and not ended. CONFIG doesn't show it.
    pub(crate) const RESTORE: &str = "restore";
    /// The ids of the clusters that this one was recovered from. CONFIG doesn't show it.
    pub const RECOVERED_FROM: &str = "recovered-from";
    /// Set once the balancer decides the placement, instead of the count of replicas per node. CONFIG doesn't
    /// show it.
    pub const WEIGHTED: &str = "weighted-placement";
    /// Set while the leaders are spread because the primary was saturated. CONFIG doesn't show it.
    pub const SPREAD_FOR_LOAD: &str = "leaders-spread-for-load";
    /// An operator's choices of leaders other than the primary, as `shard:node,…`. CONFIG doesn't show it.
    pub const LED_ELSEWHERE: &str = "led-elsewhere";
    /// The running or the last comparison of replicas.
    pub const COMPARISON: &str = "comparison";
    /// The newest request for a comparison of replicas, as a number that only grows.
    pub const COMPARISON_REQUEST: &str = "comparison-request";

    /// The settings on which lease safety depends, fixed at bootstrap. If two nodes differed, even while a
    /// change propagates, one node could grant a shorter lease than the other node relies on.
    pub(crate) const IMMUTABLE: [&str; 3] = [ELECTION_TIMEOUT, CLOCK_DRIFT, LEASE_READS];
}
