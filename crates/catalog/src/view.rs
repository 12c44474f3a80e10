//! `CatalogView`: the facts that every command needs, extracted from the catalog whenever it changes.

use crate::member::PeerAddress;
use crate::settings::attached::AttachedReplicas;
use crate::settings::failover::Failover;
use crate::settings::reads::Reads;
use crate::state::Catalog;
use crate::state::databases::{have_same_mode, is_consistent};
use crate::state::leaders::Leaders;
use crate::state::placement::Placement;
use crate::state::splits::OpenSplit;
use crate::state::swaps::Swaps;
use base::database::ScanPosition;
use base::{DatabaseId, DatabaseIndex, GroupId, Index, NodeId, OrdMap, OrdSet, Slot};
use routing::SlotMap;
use std::sync::Arc;

/// The catalog data that every command needs, cached.
#[derive(Debug)]
pub struct CatalogView {
    /// The catalog log index that this view reflects.
    pub as_of: Index,
    /// Whether this node has a catalog yet. If not, the other fields are placeholders.
    pub known: bool,
    /// Maps slots to shards.
    pub slots: SlotMap,
    /// The shards, in order.
    pub shards: Vec<GroupId>,
    /// For each group, the first group with its voters on the same nodes. Such groups have or lack a quorum
    /// together.
    pub quorums: Vec<GroupId>,
    /// The desired replicas of every group.
    pub placement: Arc<OrdMap<GroupId, Placement>>,
    /// The split in progress. The split's new shard is in no other field yet.
    pub split: Option<OpenSplit>,
    /// This node's local group.
    pub local_group: GroupId,
    /// The nodes that replicate available databases, including removed nodes until they exit. Empty if there
    /// is no such database.
    pub gossip_members: Vec<NodeId>,
    /// The databases usable on this node, by index.
    pub databases: Vec<Option<DatabaseId>>,
    /// The epoch of `databases`, and the swap in progress.
    pub swaps: Swaps,
    /// Whether a database is being dropped, or its mode changed.
    pub has_closing_database: bool,
    /// The peer addresses of the nodes to keep links with.
    pub addresses: Vec<PeerAddress>,
    /// Removed nodes that are no longer needed. A departed node that connects is told that it was removed.
    pub departed: Vec<NodeId>,
    /// Whether this node was removed.
    pub removed: bool,
    /// Whether any node was removed.
    pub any_removed: bool,
    /// Where the shards should be led.
    pub leaders: Leaders,
    /// The failover settings.
    pub failover: Failover,
    /// The settings of reads at followers.
    pub reads: Reads,
    /// The settings of attached Redis replicas.
    pub attached: AttachedReplicas,
}

impl CatalogView {
    /// The view of a node that has no catalog yet.
    pub fn unknown() -> Self {
        Self {
            as_of: Index::ZERO,
            known: false,
            slots: SlotMap::even(1, 1),
            shards: Vec::new(),
            quorums: Vec::new(),
            split: None,
            placement: Arc::default(),
            local_group: GroupId::META,
            gossip_members: Vec::new(),
            databases: Vec::new(),
            swaps: Swaps::default(),
            has_closing_database: false,
            addresses: Vec::new(),
            departed: Vec::new(),
            removed: false,
            any_removed: false,
            leaders: Leaders::default(),
            failover: Failover::default(),
            reads: Reads { at_followers: false, ..Reads::default() },
            attached: AttachedReplicas::default(),
        }
    }

    /// The first slot after the slots of `group`, where a scan over all keys continues.
    pub fn first_slot_after(&self, group: GroupId) -> Option<ScanPosition> {
        let last = self.slots.ranges_of(group).last()?.last;
        Slot::new(last.number() + 1).map(|slot| ScanPosition { slot, hash: 0 })
    }

    /// The local group, if `database` is stored there.
    #[inline]
    pub fn local_group_of(&self, database: DatabaseId) -> Option<GroupId> {
        (!is_consistent(database)).then_some(self.local_group)
    }

    /// The group that stores a key.
    #[inline]
    pub fn group_of(&self, database: DatabaseId, key: &[u8]) -> GroupId {
        self.local_group_of(database).unwrap_or_else(|| self.slots.group_of_key(key))
    }

    /// The groups that store a database's keys.
    pub fn groups_of(&self, database: DatabaseId) -> Vec<GroupId> {
        self.local_group_of(database).map_or_else(|| self.shards.clone(), |local| vec![local])
    }

    /// The slot map for a database's keys.
    pub fn slots_of(&self, database: DatabaseId) -> SlotMap {
        self.local_group_of(database).map_or_else(|| self.slots.clone(), |local| SlotMap::all_to(1, local))
    }

    /// All databases usable here that have the same mode as `database`.
    pub fn databases_like(&self, database: DatabaseId) -> impl Iterator<Item = DatabaseId> + '_ {
        self.databases.iter().flatten().copied().filter(move |other| have_same_mode(database, *other))
    }
}

/// The databases usable on `me`, by index.
pub fn databases_of(catalog: &Catalog, me: NodeId) -> Vec<Option<DatabaseId>> {
    let count = catalog.databases().keys().map(|index| index.0 + 1).max().unwrap_or(0);
    let usable = |index| {
        let (id, _) = catalog.database(DatabaseIndex(index))?;
        catalog.databases()[&DatabaseIndex(index)].is_usable_on(me).then_some(id)
    };
    (0..count).map(usable).collect()
}

/// See [`CatalogView::quorums`].
pub fn quorums_of(catalog: &Catalog) -> Vec<GroupId> {
    let mut firsts = OrdMap::<OrdSet<NodeId>, GroupId>::new();
    let mut quorums = Vec::new();
    for (&group, placement) in catalog.placement() {
        // The local group leaves a gap in the ids.
        quorums.resize(group.0 as usize, catalog.local_group());
        let voters = placement.replicas.iter().map(|replica| replica.node).collect();
        quorums.push(*firsts.entry(voters).or_insert(group));
    }
    quorums
}
