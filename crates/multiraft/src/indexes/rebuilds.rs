//! Tells the rebuild of an index, after a restart or a snapshot, from the first build of a new index. Clients
//! already rely on an index that is being rebuilt, so readiness, leadership and `FT.INFO` wait for a rebuild.

use super::{Indexes, Searches};
use crate::groups::MultiRaft;
use crate::replica::Replica;
use base::{GroupId, OrdSet};
use env::stats::SearchStats;

/// The established indexes: the indexes that have been complete on this node, or that existed at its start.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Established {
    /// The highest id of an established index. Ids only rise.
    newest: Option<u64>,
    /// Whether all indexes have been complete since the node's start. Until then, the backlog of a replayed
    /// log counts as a build.
    has_started: bool,
}

impl Searches {
    /// Whether index `id` is established. Until a starting node has caught up, every index is.
    pub(crate) fn is_established(&self, id: u64) -> bool {
        self.established.newest.is_none_or(|newest| id <= newest)
    }
}

impl MultiRaft {
    /// Records that a starting node has caught up, so that indexes which are created from now on count as
    /// new. Returns whether the established indexes are complete.
    pub fn confirm_indexes(&mut self) -> bool {
        self.shared.searches.established.newest.get_or_insert(self.indexing.newest_id());
        self.shared.searches.established.has_started = self.indexes().count_rebuilds() == 0;
        self.shared.searches.established.has_started
    }

    /// Marks new indexes as established once their first build has ended.
    pub(crate) fn tick_established_indexes(&mut self) {
        let newest = self.indexing.newest_id();
        if let Some(known) = self.shared.searches.established.newest.filter(|known| *known < newest) {
            let incomplete = self.replicas.iter().flat_map(|it| self.indexes().incomplete(it));
            let first = incomplete.filter(|id| *id > known).min();
            self.shared.searches.established.newest = Some(first.map_or(newest, |first| first - 1));
        }
    }
}

impl Indexes<'_> {
    /// The indexes that a group's local replica is rebuilding.
    pub(crate) fn rebuilding(&self, group: GroupId) -> Vec<u64> {
        let mut ids = self.replicas.get(group).map_or(Vec::new(), |replica| self.incomplete(replica));
        // A node without memory for its indexes must still serve, so that an index can be dropped.
        ids.retain(|id| !self.indexing.rationing.is_paused() && self.searches.is_established(*id));
        ids
    }

    /// The number of indexes that this node is rebuilding.
    pub fn count_rebuilds(&self) -> u64 {
        OrdSet::from_iter(self.replicas.iter().flat_map(|it| self.rebuilding(it.group))).len() as u64
    }

    /// The state of this node's indexes.
    pub fn stats(&self) -> SearchStats {
        let (mut stats, mut building) = (SearchStats::default(), OrdSet::new());
        for replica in self.replicas.iter() {
            let (documents, failures) = replica.machine.indexes().counts();
            stats.documents += documents;
            stats.failures += failures;
            stats.memory_bytes += replica.machine.indexes().memory_bytes(None);
            building.extend(self.incomplete(replica));
        }
        let rebuilding = building.iter().filter(|id| self.searches.is_established(**id));
        SearchStats {
            indexes: self.indexing.definitions.len() as u64,
            building: building.len() as u64,
            rebuilding: rebuilding.count() as u64,
            ..stats
        }
    }

    /// The defined indexes that a replica hasn't built. A replica that has just been loaded may not even have
    /// their definitions yet.
    fn incomplete(&self, replica: &Replica) -> Vec<u64> {
        let defined = self.indexing.definitions_of(replica.group == self.view.local_group);
        let mut complete = replica.machine.indexes().built(self.searches.established.has_started).peekable();
        let ids = defined.iter().filter(|_| replica.machine.keyspace().is_some()).map(|it| it.id);
        ids.filter(|id| complete.next_if_eq(id).is_none()).collect()
    }
}
