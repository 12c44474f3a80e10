//! The messages of backups (`docs/decisions/0040-backup.md`). No message is retransmitted: a lost message
//! fails its barrier, or the next round of requests replaces it.

use crate::archive::{ArchiveError, ArchiveRequest};
use base::codec::{Decode, DecodeError, Decoder, Encode, Encoder};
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
    pub fn is_urgent(&self) -> bool {
        matches!(self, Self::Hold { .. } | Self::Held { .. } | Self::Release { .. } | Self::Abort(_))
    }

    /// Whether the message may carry megabytes.
    pub fn is_bulk(&self) -> bool {
        matches!(self, Self::Fetched(_) | Self::Relay(_))
    }
}

impl Encode for BackupMessage {
    fn encode(&self, to: &mut Encoder<'_>) {
        match self {
            Self::Hold { barrier, snapshots, local } => {
                to.u8(1);
                to.u64(*barrier);
                to.bool(*snapshots);
                to.bool(*local);
            }
            Self::Held { barrier, groups } => {
                to.u8(2);
                to.u64(*barrier);
                to.list(groups.iter());
            }
            Self::Release { barrier, in_doubt } => {
                to.u8(3);
                to.u64(*barrier);
                to.list(in_doubt.iter());
            }
            Self::Released { barrier, groups } => {
                to.u8(4);
                to.u64(*barrier);
                to.list(groups.iter());
            }
            Self::Abort(barrier) => {
                to.u8(5);
                to.u64(*barrier);
            }
            Self::Pin(snapshots) | Self::Pinned(snapshots) => {
                to.u8(if matches!(self, Self::Pin(_)) { 6 } else { 7 });
                to.list(snapshots.iter());
            }
            Self::Fetch(ranges) | Self::Fetched(ranges) => {
                to.u8(if matches!(self, Self::Fetch(_)) { 8 } else { 9 });
                to.list(ranges.iter());
            }
            Self::Check(plan) => {
                to.u8(10);
                plan.encode(to);
            }
            Self::Checked(plan, error) => {
                to.u8(11);
                to.u64(*plan);
                to.option(error.as_ref());
            }
            Self::Relay(request) => {
                to.u8(12);
                request.encode(to);
            }
            Self::Relayed(request, error) => {
                to.u8(13);
                to.u64(*request);
                to.option(error.as_ref());
            }
        }
    }
}

impl Decode for BackupMessage {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        Ok(match from.u8()? {
            1 => Self::Hold { barrier: from.u64()?, snapshots: from.bool()?, local: from.bool()? },
            2 => Self::Held { barrier: from.u64()?, groups: from.list()? },
            3 => Self::Release { barrier: from.u64()?, in_doubt: from.list()? },
            4 => Self::Released { barrier: from.u64()?, groups: from.list()? },
            5 => Self::Abort(from.u64()?),
            6 => Self::Pin(from.list()?),
            7 => Self::Pinned(from.list()?),
            8 => Self::Fetch(from.list()?),
            9 => Self::Fetched(from.list()?),
            10 => Self::Check(BackupPlan::decode(from)?),
            11 => Self::Checked(from.u64()?, from.option()?),
            12 => Self::Relay(ArchiveRequest::decode(from)?),
            13 => Self::Relayed(from.u64()?, from.option()?),
            _ => return Err(DecodeError::Invalid("a backup message's kind")),
        })
    }
}

base::codec!(HeldGroup { group, applied, revision, bytes, can_snapshot, prepared });

base::codec!(ReleasedGroup { group, applied, committed });

impl Encode for PinnedSnapshot {
    fn encode(&self, to: &mut Encoder<'_>) {
        to.u32(self.group.0);
        self.id.encode(to);
        match self.state {
            SnapshotState::Writing => to.u8(1),
            SnapshotState::Complete { chunks, bytes } => {
                to.u8(2);
                to.u32(chunks);
                to.u64(bytes);
            }
            SnapshotState::Gone => to.u8(3),
        }
    }
}

impl Decode for PinnedSnapshot {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        let (group, id) = (GroupId(from.u32()?), SnapshotId::decode(from)?);
        let state = match from.u8()? {
            1 => SnapshotState::Writing,
            2 => SnapshotState::Complete { chunks: from.u32()?, bytes: from.u64()? },
            3 => SnapshotState::Gone,
            _ => return Err(DecodeError::Invalid("the state of a snapshot")),
        };
        Ok(Self { group, id, state })
    }
}

impl Encode for EntryRange {
    fn encode(&self, to: &mut Encoder<'_>) {
        to.u32(self.group.0);
        to.u64(self.first.0);
        to.bool(self.entries.is_some());
        self.entries.iter().for_each(|entries| to.list(entries.iter()));
    }
}

impl Decode for EntryRange {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        let (group, first) = (GroupId(from.u32()?), Index(from.u64()?));
        Ok(Self { group, first, entries: if from.bool()? { Some(from.list()?) } else { None } })
    }
}
