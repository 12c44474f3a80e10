//! Reads the replicas of a stopped node, damaged ones included, for a recovery or an export.
//!
//! A reader never writes: it repairs no mirror, and starts no segment.

use crate::disk::Disk;
use crate::error::{OpenError, ReadError};
use crate::index::Group;
use crate::mirror::{read_all, segment_name};
use crate::op::{Identity, SnapshotRecord, Warning};
use crate::recovery_scan;
use crate::replay::Replay;
use crate::salvage::{Salvage, Salvaged, SalvagedExtent};
use crate::snapshot;
use crate::store::read_append;
use crate::unsynced::{UNSYNCED_FILE, entries_of};
use base::{Entry, GroupId, Index, OrdMap, ReplicaId, Term};
use bytes::Bytes;

/// The directories of one node, locked for reading.
#[derive(Debug)]
pub struct Reader<D> {
    mirrors: Vec<D>,
    /// The stale directories. They are held only so that they stay locked.
    _others: Vec<D>,
    /// The node that owns the directories. `None` if it never had an identity, or if the record is
    /// unreadable.
    pub identity: Option<Identity>,
    /// The node's replicas.
    pub replicas: OrdMap<GroupId, StoredReplica>,
    /// The problems found.
    pub warnings: Vec<Warning>,
}

/// One replica on disk.
#[derive(Debug)]
pub struct StoredReplica {
    /// The replica id.
    pub id: ReplicaId,
    /// The last entry that the replica knew to be committed.
    pub commit: Index,
    /// The replica's snapshot.
    pub snapshot: Option<SnapshotRecord>,
    /// The last entry before any corruption, or else the snapshot's last entry. Logs are compared by this
    /// value.
    pub last_intact: (Term, Index),
    /// Whether the end of the replica's log may be lost.
    pub has_uncertain_tail: bool,
    /// Why a node wouldn't trust the replica, if it is damaged. Its entries may then have gaps.
    pub damaged: Option<String>,
    extents: Vec<SalvagedExtent>,
    /// The entries that were acknowledged before their fsync, and are only in the side file.
    unsynced: Vec<Entry>,
}

/// Consecutive entries of a log.
#[derive(Debug)]
pub struct StoredEntries {
    /// The term of the entry before `entries`, for the caller to check. `None` if the store has checked it.
    pub previous_term: Option<Term>,
    /// The entries. Some may be older than the snapshot.
    pub entries: Vec<Entry>,
}

impl<D: Disk> Reader<D> {
    /// Locks the mirrors of one node, and indexes their log.
    pub fn open(disks: Vec<D>) -> Result<Self, OpenError> {
        let mut dirs = recovery_scan::scan_directories(disks)?;
        let mut warnings = std::mem::take(&mut dirs.warnings);
        let replay = Replay::with_salvage();
        let mut replay = recovery_scan::replay_into(replay, &mut dirs.members, false, &mut warnings);
        if let Some(failure) = recovery_scan::read_failure(&mut dirs.members) {
            return Err(failure);
        }
        if dirs.missing {
            let text = "an active mirror is missing; it may have newer writes than the others";
            warnings.push(Warning(text.into()));
        }
        let mirrors: Vec<D> = dirs.members.into_iter().map(|member| member.disk).collect();
        let unsynced = mirrors.iter().filter_map(|disk| {
            let bytes = read_all(&disk.open(UNSYNCED_FILE).ok()?).ok()?;
            Some(entries_of(&replay.contents, replay.seal?, &bytes.into()))
        });
        let mut unsynced =
            unsynced.max_by_key(|groups| groups.values().map(Vec::len).sum::<usize>()).unwrap_or_default();
        let Salvage(mut salvage) = replay.salvage.take().unwrap_or_default();
        let mut replicas = OrdMap::new();
        for (id, group) in &replay.contents.groups {
            let mut replica = StoredReplica::new(group, unsynced.remove(id).unwrap_or_default());
            replica.has_uncertain_tail |= dirs.missing;
            if let Some(salvaged) = salvage.remove(id).filter(|_| group.damaged.is_some()) {
                let exists = |name: &str| mirrors.iter().any(|disk| disk.open(name).is_ok());
                replica.extend(salvaged, |record| exists(&snapshot::file_name(*id, record.id())));
            }
            replicas.insert(*id, replica);
        }
        let _others = dirs.others.into_iter().map(|other| other.disk).collect();
        Ok(Self { mirrors, _others, identity: replay.contents.identity, replicas, warnings })
    }

    /// The name of the first directory.
    pub fn name(&self) -> String {
        self.mirrors.first().or(self._others.first()).map(Disk::name).unwrap_or_default()
    }

    /// The chunks of a group's snapshot, in order. `None` is a chunk that is corrupt or missing on every
    /// mirror.
    pub fn chunks(&self, group: GroupId) -> impl Iterator<Item = Result<Option<Bytes>, ReadError>> {
        let record = self.replicas.get(&group).and_then(|replica| replica.snapshot.clone());
        snapshot::read_chunks(&self.mirrors, group, record.unwrap_or_default())
    }

    /// The readable entries of a group, in order.
    pub fn entries(&self, group: GroupId) -> impl Iterator<Item = Result<StoredEntries, ReadError>> {
        self.replicas.get(&group).into_iter().flat_map(move |replica| {
            let unsynced = StoredEntries { previous_term: None, entries: replica.unsynced.clone() };
            replica.extents.iter().map(move |extent| self.read_extent(group, extent)).chain([Ok(unsynced)])
        })
    }

    fn read_extent(&self, group: GroupId, extent: &SalvagedExtent) -> Result<StoredEntries, ReadError> {
        let SalvagedExtent { first, last, previous_term, location } = *extent;
        let name = segment_name(location.segment);
        let files = Vec::from_iter(self.mirrors.iter().filter_map(|disk| disk.open(&name).ok()));
        let failure = format!("byte {} of {name} could be read once, but not again", location.offset);
        let append = read_append(files.iter().map(Ok), group, location);
        let mut entries = append.map_err(|_| ReadError::Failed(failure))?.decoded.entries;
        entries.retain(|entry| (first..=last).contains(&entry.index));
        Ok(StoredEntries { previous_term, entries })
    }
}

impl StoredReplica {
    fn new(group: &Group, unsynced: Vec<Entry>) -> Self {
        let extents = group.extents().iter().map(|extent| SalvagedExtent {
            first: extent.first,
            last: extent.last,
            previous_term: None,
            location: extent.location,
        });
        let (index, term) = match (unsynced.last(), &group.snapshot) {
            (Some(last), _) => (last.index, last.term),
            (None, Some(record)) if !group.is_contiguous() => (record.index, record.term),
            (None, _) => group.last(),
        };
        Self {
            id: group.replica,
            commit: group.hard_state.commit,
            snapshot: group.snapshot.clone(),
            last_intact: (term, index),
            has_uncertain_tail: group.uncertain_tail.is_some(),
            damaged: group.damaged.clone(),
            extents: extents.collect(),
            unsynced,
        }
    }

    /// Adds the salvaged records that follow a corrupt record. If they include a newer snapshot, that
    /// snapshot is used, because it has replaced the file of the indexed snapshot.
    fn extend(&mut self, salvaged: Salvaged, has_file: impl Fn(&SnapshotRecord) -> bool) {
        if let Some(newest) = salvaged.snapshots.into_iter().filter(has_file).max_by_key(SnapshotRecord::id) {
            self.last_intact = self.last_intact.max((newest.term, newest.index));
            self.snapshot = Some(newest);
        }
        self.extents = salvaged.extents;
    }
}
