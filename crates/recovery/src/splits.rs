//! Finds splits in the survivors' files. The surviving catalog may lag behind the shards, and any shard's
//! replica may be older or newer than its neighbours'.

use crate::survivors::{Survivor, Survivors};
use base::{GroupId, OrdMap, Slot};
use catalog::state::Catalog;
use routing::SlotRange;
use shard::StateMachine;
use shard::op::Split;
use storage::reader::Reader;
use storage::{Disk, SnapshotId};

/// A split in the log of a survivor's replica. The split may have had no effect, or not be committed.
#[derive(Clone, Debug)]
pub(crate) struct LoggedSplit {
    pub parent: GroupId,
    pub entry: SnapshotId,
    pub split: Split,
}

/// Finds the splits in all logs of a node. Unreadable entries are reported later, when their group is loaded.
pub(crate) fn logged_splits(reader: &Reader<impl Disk>) -> Vec<LoggedSplit> {
    let mut found = Vec::new();
    for &parent in reader.replicas.keys() {
        for entry in reader.entries(parent).map_while(Result::ok).flat_map(|extent| extent.entries) {
            let id = SnapshotId { index: entry.index, term: entry.term };
            found.extend(Split::of_entry(&entry).map(|split| LoggedSplit { parent, entry: id, split }));
        }
    }
    found
}

impl<D: Disk> Survivors<D> {
    /// The first slot of every shard that a split has created, as far as logs and snapshots tell.
    pub(crate) fn children(&self) -> OrdMap<GroupId, Slot> {
        let mut children = OrdMap::new();
        for node in &self.nodes {
            children.extend(node.splits.iter().map(|logged| (logged.split.child, logged.split.at)));
            for &group in node.reader.replicas.keys() {
                let Some(own) = node.header(group).and_then(|machine| machine.ownership()) else { continue };
                children.extend((own.origin.0 > 0).then_some((group, own.slots.first)));
                children.extend(own.last_child.zip(Slot::new(own.slots.last.number() + 1)));
            }
        }
        children
    }

    /// The surviving shards that may have had the slots of the shard `lost` before a split, the likeliest
    /// first.
    pub(crate) fn ancestors(&self, catalog: &Catalog, lost: GroupId) -> Vec<GroupId> {
        let mut ancestors = Vec::new();
        for (_, group) in catalog.slots().ranges() {
            // An initial shard has no ancestor, and the shards split from it have none at lower slots.
            if group < catalog.local_group() {
                ancestors.clear();
            }
            if group == lost {
                break;
            }
            ancestors.insert(0, group);
        }
        ancestors.retain(|group| self.best(*group).is_some());
        ancestors
    }
}

impl<D: Disk> Survivor<D> {
    /// The split from which a replica without a snapshot of its own gets its state.
    pub(crate) fn origin_of(&self, child: GroupId) -> Option<&LoggedSplit> {
        let record = self.reader.replicas.get(&child)?.snapshot.as_ref().filter(|it| it.is_inherited())?;
        let is_origin = |logged: &&LoggedSplit| (logged.split.child, logged.entry) == (child, record.id());
        self.splits.iter().find(is_origin).filter(|logged| logged.parent < child && self.has(logged.parent))
    }

    /// A group's state as of its snapshot, without the keys.
    pub(crate) fn header(&self, group: GroupId) -> Option<StateMachine> {
        StateMachine::from_header(self.reader.chunks(group).next()?.ok()??).ok()
    }
}

/// A shard's slots, if the cluster has had a split. Its replica may have more.
pub(crate) fn slots_of(catalog: &Catalog, group: GroupId) -> Option<SlotRange> {
    catalog.slots().ranges_of(group).next().filter(|_| catalog.slots().has_splits())
}
