//! The types that the store and its owner exchange: options, operations, recovery results and write reports.

use base::{Entry, GroupId, HardState, Index, Membership, NodeId, OrdMap, ReplicaId, Term};
use bytes::Bytes;
use std::fmt;

/// Store options. A directory may be reopened with different ones.
#[derive(Clone, Debug)]
pub struct Options {
    /// The length of a log segment. At least [`Options::SEGMENT_BYTES_MIN`] is used.
    pub segment_bytes: u64,
    /// An unguessable number, new for every start. Records carry it, so that a client's value that looks like
    /// a record is never mistaken for one when recovery searches a corrupt log.
    pub salt: u32,
    /// A snapshot is synced after every this many bytes, so that the log's next sync doesn't wait for a whole
    /// snapshot.
    pub snapshot_sync_bytes: u64,
    /// How much space is held back in each directory, so that a full disk still accepts deletions; 0 for
    /// none.
    pub reserve_bytes: u64,
    /// About how many bytes of committed entries a [`Recovery`] holds. Further committed entries stay on
    /// disk. The meta group's entries are always read.
    pub recovered_bytes_max: u64,
    /// Called while the log is replayed at startup, with the number of finished segments and their total.
    pub progress: Option<fn(usize, usize)>,
    /// Opens the store although an active mirror is missing, and forgets that mirror. It may have newer
    /// writes than the others, so only an operator can decide this.
    pub forgets_missing_mirrors: bool,
}

impl Options {
    /// The minimum segment length: a segment starts with two copies of its checkpoint in different blocks.
    pub const SEGMENT_BYTES_MIN: u64 = 16 << 10;
}

impl Default for Options {
    fn default() -> Self {
        Self {
            segment_bytes: 64 << 20,
            salt: 0,
            snapshot_sync_bytes: 1 << 20,
            reserve_bytes: 0,
            recovered_bytes_max: 4 << 20,
            progress: None,
            forgets_missing_mirrors: false,
        }
    }
}

/// The node that owns a directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The cluster, by its random id.
    pub cluster: u128,
    /// The node id.
    pub node: NodeId,
    /// Counts the node's starts: every [`crate::Store::open`] that finds an identity makes the next number
    /// durable before it returns.
    pub incarnation: u64,
    /// Data of the owner, opaque to the store.
    pub settings: Bytes,
}

/// Identifies a snapshot of a group by the last entry it contains.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SnapshotId {
    /// The index of the last included entry.
    pub index: Index,
    /// The term of the last included entry.
    pub term: Term,
}

impl fmt::Display for SnapshotId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "snapshot at index {} of term {}", self.index.0, self.term.0)
    }
}

/// The length and checksum of a snapshot chunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChunkInfo {
    /// The length.
    pub bytes: u64,
    /// CRC-32C of the chunk's bytes.
    pub crc: u32,
}

impl ChunkInfo {
    /// Describes `bytes`.
    pub fn of(bytes: &[u8]) -> Self {
        Self { bytes: bytes.len() as u64, crc: crate::crc32c(bytes) }
    }
}

/// The manifest of a complete snapshot: its last entry, the membership, and its chunks in order. A follower
/// fetches the chunks by it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SnapshotRecord {
    /// The index of the last included entry.
    pub index: Index,
    /// The term of the last included entry.
    pub term: Term,
    /// The membership as of the last included entry.
    pub membership: Membership,
    /// The snapshot's chunks, numbered from 0.
    pub chunks: Vec<ChunkInfo>,
}

impl SnapshotRecord {
    /// The snapshot's id.
    pub fn id(&self) -> SnapshotId {
        SnapshotId { index: self.index, term: self.term }
    }

    /// Whether the snapshot is *inherited*: it stands for the upper half of the shard that this group was
    /// split from, as of this index, and so has no chunks.
    pub fn is_inherited(&self) -> bool {
        self.chunks.is_empty() && self.index > Index::ZERO
    }
}

/// An operation to make durable. The operations of one [`crate::Store::write`] take effect in order; after a
/// crash, each group may have any prefix of its in-flight operations.
#[derive(Clone, Debug)]
pub enum Op {
    /// Sets the directory's identity.
    Identity(Identity),
    /// Creates an empty log for a replica. The group must not have one.
    CreateReplica {
        /// The group.
        group: GroupId,
        /// The replica id.
        replica: ReplicaId,
    },
    /// Deletes a replica's log, hard state and snapshots.
    DropReplica {
        /// The group.
        group: GroupId,
    },
    /// Replaces the hard state.
    HardState {
        /// The group.
        group: GroupId,
        /// The new hard state.
        state: HardState,
    },
    /// Makes the following entries of the same write atomic across groups: recovery finds all of them or
    /// none.
    AtomicMarker,
    /// Writes contiguous entries at their indexes, discarding the existing entries from the first one's index
    /// on.
    Append {
        /// The group.
        group: GroupId,
        /// The entries. An empty list is a no-op.
        entries: Vec<Entry>,
    },
    /// Writes one snapshot chunk; chunks may come in any order. A chunk of a partial snapshot may survive a
    /// restart, and is found by [`crate::DiskRequest::FindChunks`]; only [`Op::SnapshotDone`] guarantees
    /// durability. For a complete snapshot, it replaces a corrupt chunk.
    SnapshotChunk {
        /// The group.
        group: GroupId,
        /// The snapshot.
        snapshot: SnapshotId,
        /// The chunk number, from 0.
        number: u32,
        /// The chunk's data.
        bytes: Bytes,
    },
    /// Completes a snapshot, which replaces the previous one and the log up to its last entry.
    SnapshotDone {
        /// The group.
        group: GroupId,
        /// The manifest. Every chunk must have been written.
        snapshot: SnapshotRecord,
        /// The snapshot came from a leader: discard the whole log and continue after the snapshot.
        reset_log: bool,
    },
    /// Discards a partial snapshot. A no-op for a complete one.
    SnapshotAbandon {
        /// The group.
        group: GroupId,
        /// The snapshot.
        snapshot: SnapshotId,
    },
    /// Clears the group's [`UncertainTail`], once a leader or all voters have resolved it. Until then it is
    /// reported after every restart.
    TailResolved {
        /// The group.
        group: GroupId,
    },
    /// Refills the reserve, or releases it if the disk has no other space. Not logged.
    Reclaim,
    /// Copies the entries of a replica that takes no snapshots to the end of the log, so that old segments
    /// can be freed. Does nothing if the entries fill over a third of the log. The op itself isn't logged.
    Relocate {
        /// The group.
        group: GroupId,
    },
}

/// The state found when opening a store.
#[derive(Clone, Debug, Default)]
pub struct Recovery {
    /// The directory's identity; `None` if it is new.
    pub identity: Option<Identity>,
    /// The replicas stored here.
    pub groups: OrdMap<GroupId, RecoveredGroup>,
    /// Messages for the operator about repaired, truncated or lost data.
    pub warnings: Vec<Warning>,
}

/// Committed entries that recovery has left on disk. The owner must read them from the store.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogOnDisk {
    /// The last index of each term.
    pub terms: Vec<(Index, Term)>,
    /// The approximate size of the entries.
    pub bytes: u64,
    /// The entries at which this group was split: their index and term are the id of another group's
    /// inherited snapshot.
    pub origins: Vec<Entry>,
}

/// One recovered replica.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RecoveredGroup {
    /// The replica id.
    pub replica: ReplicaId,
    /// The replica's hard state. The term and the vote are stored twice on every disk.
    pub hard_state: HardState,
    /// The replica's snapshot, if any. A corrupt chunk is detected only when it is read.
    pub snapshot: Option<SnapshotRecord>,
    /// A newer, partial snapshot. It is deleted when it is abandoned or another one completes.
    pub partial: Option<SnapshotId>,
    /// The entries after the snapshot that weren't read.
    pub on_disk: LogOnDisk,
    /// The entries after `on_disk`.
    pub entries: Vec<Entry>,
    /// Set if the last write may be lost.
    pub uncertain_tail: Option<UncertainTail>,
    /// Why the replica can't be trusted; it must be replaced by a new one. The other fields hold the readable
    /// part.
    pub damaged: Option<String>,
}

/// The end of the log is unreadable: either an unacknowledged torn write, or acknowledged data that is
/// corrupt. The store can't tell which, so the replica denies its vote to shorter logs until this is
/// resolved.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct UncertainTail {
    /// The last entry that the lost part may have held; `None` if even that is unreadable.
    pub last: Option<(Term, Index)>,
}

/// A message for the operator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Warning(pub String);

impl fmt::Display for Warning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The store's state after a successful write.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// The names of failed or missing mirrors.
    pub degraded: Vec<String>,
    /// Warnings about mirrors since the last report.
    pub warnings: Vec<Warning>,
    /// The size of the log's segments on each disk.
    pub log_bytes: u64,
    /// Whether the disk is full except for the reserve.
    pub uses_reserve: bool,
    /// The number of log segments.
    pub segments: u32,
    /// Groups whose entries pin the oldest segment, if there is more than one segment. A snapshot of each
    /// would free it.
    pub oldest_segment_groups: Vec<GroupId>,
}

base::codec!(ChunkInfo { bytes, crc });

base::codec!(SnapshotId { index, term });

base::codec!(SnapshotRecord { index, term, membership, chunks });

base::codec!(Identity { cluster, node, incarnation, settings });

base::codec!(UncertainTail { last });
