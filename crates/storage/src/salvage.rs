//! Collects every readable entry and manifest during a replay. The index stops at a group's first corrupt
//! record, since a replica must not serve with a gap in its log. `sihai recover` also needs the later
//! records.

use crate::index::Location;
use crate::op::SnapshotRecord;
use crate::record::Body;
use base::{GroupId, Index, OrdMap, ReplicaId, Term};

/// The readable records of one replica.
#[derive(Debug, Default)]
pub struct Salvaged {
    replica: ReplicaId,
    /// The replica's snapshot manifests, oldest first.
    pub snapshots: Vec<SnapshotRecord>,
    /// The replica's entries, in order. There may be gaps between extents.
    pub extents: Vec<SalvagedExtent>,
}

/// Consecutive entries in one record.
#[derive(Clone, Copy, Debug)]
pub struct SalvagedExtent {
    /// The first entry.
    pub first: Index,
    /// The last entry that no later record has overwritten.
    pub last: Index,
    /// The term of the entry before the record's first, if it is still to be checked.
    pub previous_term: Option<Term>,
    /// The record.
    pub location: Location,
}

/// The readable records of all replicas.
#[derive(Debug, Default)]
pub struct Salvage(pub OrdMap<GroupId, Salvaged>);

impl Salvage {
    /// Takes the next valid record of a durable batch.
    pub fn observe(&mut self, group: GroupId, body: &Body, location: Location) {
        let found = self.0.entry(group).or_default();
        match body {
            Body::Create(replica) => *found = Salvaged { replica: *replica, ..Salvaged::default() },
            Body::Drop => *found = Salvaged::default(),
            Body::Group(start) => {
                if found.replica != start.replica {
                    *found = Salvaged { replica: start.replica, ..Salvaged::default() };
                }
                found.snapshots.extend(start.snapshot.clone().filter(|new| !found.snapshots.contains(new)));
            }
            Body::Snapshot { record, reset_log } => {
                found.snapshots.push((**record).clone());
                if *reset_log {
                    found.extents.clear();
                }
            }
            Body::Append(append) => {
                let (Some(first), Some(last)) = (append.entries.first(), append.entries.last()) else {
                    return;
                };
                let (first, last) = (first.index, last.index);
                found.extents.truncate(found.extents.partition_point(|extent| extent.first < first));
                if let Some(extent) = found.extents.last_mut() {
                    extent.last = extent.last.min(first.prev());
                }
                let previous_term = Some(append.previous_term);
                found.extents.push(SalvagedExtent { first, last, previous_term, location });
            }
            _ => {}
        }
    }
}
