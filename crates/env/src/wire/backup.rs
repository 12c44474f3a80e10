//! The messages of backups (`docs/decisions/0040-backup.md`). No message is retransmitted: a lost message
//! fails its barrier, or the next round of requests replaces it.

use crate::archive::{ArchiveError, ArchiveRequest};
use base::{Entry, GroupId, Index, Revision};
use catalog::backup::BackupPlan;
use storage::SnapshotId;
use twophase::{Participants, TxId};

/// A message between the node that takes a backup and the others.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BackupMessage {
    /// Asks the receiver to pause the shards that it leads.
    Hold {
        /// The barrier's id, a random number.
        barrier: u64,
        /// Whether the receiver begins a snapshot of each group that it leads.
        snapshots: bool,
        /// Whether the receiver's local group takes part too.
        local: bool,
    },
    /// The reply to `Hold`. A group that can't take part is left out.
    Held {
        /// The barrier.
        barrier: u64,
        /// The groups, with the meta group and the local group among them.
        groups: Vec<HeldGroup>,
    },
    /// All groups have been held, so the receiver resumes its shards.
    Release {
        /// The barrier.
        barrier: u64,
        /// The transactions that some shard has prepared and not resolved.
        in_doubt: Vec<TxId>,
    },
    /// The reply to `Release`, once each group has committed a later entry under the same leader.
    Released {
        /// The barrier.
        barrier: u64,
        /// The groups whose state hasn't changed since `Held`.
        groups: Vec<ReleasedGroup>,
    },
    /// The barrier with this id is void. The receiver resumes its shards, and abandons the barrier's
    /// snapshots.
    Abort(u64),
    /// Renews the pins that keep these snapshots from being deleted.
    Pin(Vec<PinnedSnapshot>),
    /// The reply to `Pin`, with the snapshots' states.
    Pinned(Vec<PinnedSnapshot>),
    /// Requests the applied entries of these groups, from the given indexes on.
    Fetch(Vec<EntryRange>),
    /// The reply to `Fetch`.
    Fetched(Vec<EntryRange>),
    /// Asks the receiver to check that it finds the plan's object at the plan's location.
    Check(BackupPlan),
    /// The reply to `Check`: the plan's id, and the error if there is one.
    Checked(u64, Option<String>),
    /// Asks the receiver to pass this request on to the store.
    Relay(ArchiveRequest),
    /// The reply to `Relay`: the request's id, and the error if there is one.
    Relayed(u64, Option<ArchiveError>),
}

/// A group's state at a barrier.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HeldGroup {
    /// The group.
    pub group: GroupId,
    /// The group's last applied entry.
    pub applied: SnapshotId,
    /// The group's highest key revision.
    pub revision: Revision,
    /// The group's memory use, as an estimate of its snapshot's size.
    pub bytes: u64,
    /// Whether the group could take part in a full backup now.
    pub can_snapshot: bool,
    /// The group's prepared transactions.
    pub prepared: Vec<(TxId, Participants)>,
}

/// A group that has kept its state throughout a barrier.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReleasedGroup {
    /// The group.
    pub group: GroupId,
    /// The group's last applied entry during the barrier.
    pub applied: Index,
    /// The transactions in doubt that the group had committed.
    pub committed: Vec<TxId>,
}

/// A snapshot of a full backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PinnedSnapshot {
    /// The snapshot's group.
    pub group: GroupId,
    /// The snapshot's id.
    pub id: SnapshotId,
    /// The snapshot's state.
    pub state: SnapshotState,
}

/// The state of a snapshot of a full backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SnapshotState {
    /// The snapshot is being written.
    Writing,
    /// The snapshot is on disk.
    Complete {
        /// The number of the snapshot's chunks.
        chunks: u32,
        /// The total size of the chunks.
        bytes: u64,
    },
    /// The snapshot was abandoned or replaced.
    Gone,
}

/// Consecutive entries of one group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EntryRange {
    /// The group.
    pub group: GroupId,
    /// The index of the first entry.
    pub first: Index,
    /// The entries; `None` in a request, or if the replica doesn't have the first entry any more.
    pub entries: Option<Vec<Entry>>,
}

impl BackupMessage {
    /// Whether shards stay paused until this message arrives.
    pub(crate) fn is_urgent(&self) -> bool {
        matches!(self, Self::Hold { .. } | Self::Held { .. } | Self::Release { .. } | Self::Abort(_))
    }

    /// Whether the message may carry megabytes.
    pub(crate) fn is_bulk(&self) -> bool {
        matches!(self, Self::Fetched(_) | Self::Relay(_))
    }
}

base::enum_codec!(BackupMessage, "a backup message's kind", {
    1 => Hold { barrier, snapshots, local },
    2 => Held { barrier, groups },
    3 => Release { barrier, in_doubt },
    4 => Released { barrier, groups },
    5 => Abort(barrier),
    6 => Pin(snapshots),
    7 => Pinned(snapshots),
    8 => Fetch(ranges),
    9 => Fetched(ranges),
    10 => Check(plan),
    11 => Checked(plan, error),
    12 => Relay(request),
    13 => Relayed(request, error),
});

base::codec!(
    HeldGroup { group, applied, revision, bytes, can_snapshot, prepared },
    ReleasedGroup { group, applied, committed },
    PinnedSnapshot { group, id, state },
    EntryRange { group, first, entries },
);

base::enum_codec!(SnapshotState, "the state of a snapshot", {
    1 => Writing,
    2 => Complete { chunks, bytes },
    3 => Gone,
});
