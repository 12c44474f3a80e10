//! The names and contents of a backup's objects, as `docs/formats/backup.md` specifies them.

use base::codec::{Decode, DecodeError, Decoder, Encode, Encoder};
use base::{Entry, GroupId, Index, NodeId, Revision, Term, UnixMillis};
use bytes::Bytes;
use std::fmt;
use twophase::TxId;

#[cfg(test)]
mod tests;

/// The folder with an object for each continuous backup that was started at a location. A shared object
/// could be overwritten by the late request of a start that has failed.
pub const PLANS: &str = "plans/";
/// The last object of a full backup, within its folder.
pub const MANIFEST: &str = "manifest";
/// The prefix of an empty object's name, which the number of blocks follows. An encrypted full backup has
/// such an object, so that retention can tell without the key whether the backup is whole.
pub(crate) const BLOCK_COUNT: &str = "blocks-";

/// The most blocks of one snapshot: several terabytes.
const BLOCKS_MAX: u32 = 999_999;

pub(crate) const CONTINUOUS: &str = "continuous";
pub(crate) const ONCE: &str = "once";

/// One moment of the whole cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Mark {
    /// The wall-clock time of the mark.
    pub time: UnixMillis,
    /// The last entry of each group, by group; 0 for an id that no shard has.
    pub indexes: Vec<Index>,
    /// The transactions that are committed, although some shard has only prepared them. A restore rolls back
    /// all other prepared transactions.
    pub committed: Vec<TxId>,
    /// The highest revision that a shard has issued.
    pub revision: Revision,
}

/// The description of a complete full backup.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Manifest {
    /// The cluster's id.
    pub cluster: u128,
    /// The moment of the backup's snapshots.
    pub mark: Mark,
    /// The backup's snapshots, the catalog first.
    pub parts: Vec<Part>,
    /// The node whose replica of the available databases is in the backup.
    pub available_from: Option<NodeId>,
    /// Descriptions of the databases that couldn't be reached.
    pub omitted: Vec<String>,
}

/// One snapshot of a full backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Part {
    /// The group that the snapshot belongs to.
    pub owner: Owner,
    /// The number of objects that hold the snapshot's chunks.
    pub blocks: u32,
    /// The size of the blocks before compression.
    pub bytes: u64,
}

/// The group of a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Owner {
    /// The meta group or a shard.
    Group(GroupId),
    /// The local group of the given node.
    Node(NodeId),
}

/// An object of a continuous backup, with a range of entries from the logs of all groups.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Segment {
    /// The name of the preceding segment; empty in the first segment.
    pub previous: String,
    /// A mark whose entries are all in this segment or earlier ones.
    pub mark: Option<Mark>,
    /// Consecutive encoded entries of each group that has any.
    pub ranges: Vec<(GroupId, Bytes)>,
    /// Consecutive entries of the local group that is the source of the available databases.
    pub available: Option<AvailableRange>,
}

/// A range of entries from the log of one node's local group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AvailableRange {
    /// The node that the local group belongs to.
    pub node: NodeId,
    /// The term of all entries in the range.
    pub term: Term,
    /// The group's last entry at the segment's mark, if that entry is in this segment or an earlier segment.
    pub marked: Option<Index>,
    /// Consecutive encoded entries.
    pub entries: Bytes,
}

/// The name of the object by which the nodes recognize the location of a plan.
pub(crate) fn plan_name(id: u64) -> String {
    format!("{PLANS}{id:016x}")
}

/// Whether a folder at a location has the name of a series.
pub fn is_series(folder: &str) -> bool {
    parse_series(folder).is_some()
}

/// Parses a series' folder name: whether the series is continuous, its time, and its cluster. The names that
/// release 0.2.0 wrote have no cluster.
pub(crate) fn parse_series(folder: &str) -> Option<(bool, u64, Option<u128>)> {
    let [kind @ (CONTINUOUS | ONCE), time, rest] = folder.split('-').collect::<Vec<_>>()[..] else {
        return None;
    };
    let cluster = rest.split_once('_').and_then(|(_, cluster)| u128::from_str_radix(cluster, 16).ok());
    Some((kind == CONTINUOUS, time.parse().ok()?, cluster))
}

/// The name of a series: a single full backup, or a log without gaps and the full backups along it.
pub(crate) fn series_name(kind: &str, time: UnixMillis, random: u64, cluster: u128) -> String {
    format!("{kind}-{}-{:08x}_{cluster:032x}", time.0, random as u32)
}

/// The folder of a full backup, whose log continues in segment `first_segment`.
pub(crate) fn full_name(series: &str, time: UnixMillis, first_segment: u64) -> String {
    format!("{series}/full-{}-{first_segment}", time.0)
}

/// The name of a segment. The meta group's term keeps a deposed leader from overwriting its successor's.
pub(crate) fn segment_name(series: &str, number: u64, mark: Option<UnixMillis>, term: Term) -> String {
    format!("{series}/log/{number:010}-{}-{}", mark.map_or(0, |time| time.0), term.0)
}

impl Mark {
    /// The meta group and the shards.
    pub(crate) fn groups(&self) -> impl Iterator<Item = GroupId> {
        (0..)
            .map(GroupId)
            .zip(&self.indexes)
            .filter(|(_, index)| **index > Index::ZERO)
            .map(|(group, _)| group)
    }
}

impl Manifest {
    /// The name of the empty object that states the number of blocks, in the folder `full`.
    pub fn block_count_name(&self, full: &str) -> String {
        format!("{full}/{BLOCK_COUNT}{}", self.parts.iter().map(|part| u64::from(part.blocks)).sum::<u64>())
    }
}

impl Part {
    /// The name of one of the snapshot's blocks, in the folder `full`.
    pub(crate) fn block_name(&self, full: &str, block: u32) -> String {
        format!("{full}/{}-{block:06}", self.owner)
    }

    /// The names of all the snapshot's blocks, in the folder `full`.
    pub fn block_names(&self, full: &str) -> Vec<String> {
        (0..self.blocks).map(|block| self.block_name(full, block)).collect()
    }
}

impl fmt::Display for Owner {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Group(GroupId::META) => f.write_str("catalog"),
            Self::Group(group) => write!(f, "shard-{}", group.0),
            Self::Node(node) => write!(f, "node-{node}"),
        }
    }
}

/// The length prefix of a chunk in a block, or of a range in a segment.
pub(crate) fn length_of(bytes: &[u8]) -> Bytes {
    Bytes::copy_from_slice(&(bytes.len() as u32).to_le_bytes())
}

/// The chunks of a block.
pub(crate) fn chunks_of(block: Bytes) -> Result<Vec<Bytes>, DecodeError> {
    decode_all(block)
}

/// The entries of a range.
pub(crate) fn entries_of(range: Bytes) -> Result<Vec<Entry>, DecodeError> {
    decode_all(range)
}

fn decode_all<T: Decode>(bytes: Bytes) -> Result<Vec<T>, DecodeError> {
    let mut from = Decoder::new(bytes);
    std::iter::from_fn(|| (!from.is_empty()).then(|| T::decode(&mut from))).collect()
}

impl Segment {
    /// Encodes the segment as a list of buffers, without copying the ranges.
    pub(crate) fn into_pieces(self) -> Vec<Bytes> {
        let mut header = Vec::new();
        let mut to = Encoder::new(&mut header);
        to.str(&self.previous);
        to.option(self.mark.as_ref());
        to.u32(self.ranges.len() as u32);
        let ranges = self.ranges.into_iter().flat_map(|(group, range)| {
            [Bytes::copy_from_slice(&group.0.to_le_bytes()), length_of(&range), range]
        });
        let available =
            self.available.into_iter().flat_map(|AvailableRange { node, term, marked, entries }| {
                let fields = [
                    &node.0.to_le_bytes()[..],
                    &term.0.to_le_bytes(),
                    &marked.unwrap_or_default().0.to_le_bytes(),
                ];
                [fields.concat().into(), length_of(&entries), entries]
            });
        std::iter::once(header.into()).chain(ranges).chain(available).collect()
    }
}

impl Decode for Segment {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        let (previous, mark) = (from.string()?, from.option()?);
        let ranges = (0..from.u32()?).map(|_| Ok((GroupId(from.u32()?), from.bytes()?)));
        let ranges = ranges.collect::<Result<_, DecodeError>>()?;
        if from.is_empty() {
            return Ok(Self { previous, mark, ranges, available: None });
        }
        let (node, term, marked) = (NodeId(from.u32()?), Term(from.u64()?), Index(from.u64()?));
        let marked = Some(marked).filter(|index| *index > Index::ZERO);
        Ok(Self {
            previous,
            mark,
            ranges,
            available: Some(AvailableRange { node, term, marked, entries: from.bytes()? }),
        })
    }
}

base::codec!(Mark { time, indexes, committed, revision });

base::codec!(Manifest { cluster, mark, parts, available_from, omitted });

base::enum_codec!(Owner, "the kind of a backup's part", {
    1 => Group(group),
    2 => Node(node),
});

impl Encode for Part {
    fn encode(&self, to: &mut Encoder<'_>) {
        (self.owner, self.blocks, self.bytes).encode(to);
    }
}

impl Decode for Part {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        let owner = Owner::decode(from)?;
        match from.u32()? {
            blocks @ ..=BLOCKS_MAX => Ok(Self { owner, blocks, bytes: from.u64()? }),
            _ => Err(DecodeError::Invalid("the number of a part's blocks")),
        }
    }
}
