//! Log records: a 64-byte header and a payload. The header has its own checksum, so that a corrupt payload
//! can still be attributed to its group. `docs/formats/log.md` specifies the bytes.

use crate::op::{Identity, SnapshotRecord, UncertainTail};
use base::codec::{Decode, DecodeError, Decoder, Encode, Encoder};
use base::{Entry, GroupId, HardState, Index, ReplicaId, Term};
use bytes::Bytes;

/// The length of a header.
pub const HEADER_BYTES: usize = 64;
/// Records start at multiples of this.
pub const ALIGNMENT: usize = 8;
/// The minimum distance between the two copies of a record, so that one bad block can't hold both.
pub const COPY_DISTANCE_BYTES: usize = 4096;
/// Entries are split into records of about this size, so that reading one entry doesn't read them all.
pub const APPEND_BYTES_MAX: usize = 256 << 10;
/// The newest version of the format.
pub const VERSION: u32 = 1;
/// The `order` of padding and end marks, which don't count as records of their batch.
pub const NO_ORDER: u32 = u32::MAX;

/// No index, term, batch number, offset or incarnation ever reaches this. A record with such a value is
/// treated as unreadable, whatever its checksum, so that arithmetic can't overflow.
pub const SANE_MAX: u64 = 1 << 60;
/// The bound on segment numbers and mirror ids. As with `SANE_MAX`, a record that reaches it is unreadable.
pub const SANE_NUMBER_MAX: u32 = 1 << 31;
/// The bound on the length of a snapshot chunk, so that the sum of the lengths can't overflow.
const SANE_CHUNK_BYTES_MAX: u64 = 1 << 32;

const MAGIC: [u8; 8] = *b"SIHAILOG";

/// The type of a record. Variant names appear in messages and in `docs/formats/log.md`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// The first record of a segment.
    Segment = 1,
    /// The directory's identity.
    Identity = 2,
    /// A group's checkpoint at the start of a segment: its whole state except the entries.
    Group = 3,
    /// A replica is created.
    Create = 4,
    /// A replica is deleted.
    Drop = 5,
    /// A group's hard state.
    HardState = 6,
    /// Entries.
    Append = 7,
    /// A snapshot is complete.
    Snapshot = 8,
    /// An uncertain tail is resolved.
    Settled = 9,
    /// The set of active mirrors from now on.
    Mirrors = 10,
    /// Fills the gap between two copies. With a record number, it is an atomic marker
    /// ([`crate::Op::AtomicMarker`]).
    Padding = 11,
    /// Marks the end of the log. The next batch overwrites it.
    End = 12,
}

impl Kind {
    fn of(byte: u8) -> Option<Self> {
        Some(match byte {
            1 => Self::Segment,
            2 => Self::Identity,
            3 => Self::Group,
            4 => Self::Create,
            5 => Self::Drop,
            6 => Self::HardState,
            7 => Self::Append,
            8 => Self::Snapshot,
            9 => Self::Settled,
            10 => Self::Mirrors,
            11 => Self::Padding,
            12 => Self::End,
            _ => return None,
        })
    }
}

/// Whether a record is duplicated, and which copy this is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Copies {
    /// The record is written once.
    Only = 0,
    /// A second copy follows in the same batch.
    First = 1,
    /// The second copy.
    Second = 2,
}

/// The header of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Header {
    /// CRC-32C of the payload.
    pub payload_crc: u32,
    /// The payload length.
    pub payload_bytes: u32,
    /// The record type.
    pub kind: Kind,
    /// Which copy this is.
    pub copy: Copies,
    /// The segment number, so that stale records in a recycled file are ignored.
    pub segment: u32,
    /// The segment's salt, so that a client's value is never mistaken for a record.
    pub salt: u32,
    /// The batch number, counted from 1 over the life of the log.
    pub batch: u64,
    /// The record's number within its batch.
    pub order: u32,
    /// The number of records in the batch, not counting second copies, padding and the end mark.
    pub count: u32,
    /// The group, if the record concerns one.
    pub group: GroupId,
    /// Append: the number of entries.
    pub entries: u32,
    /// Append and Snapshot: the last entry's index. HardState: the commit index. Padding: how many bytes to
    /// skip.
    pub index: Index,
    /// Append and Snapshot: the last entry's term. HardState: the term.
    pub term: Term,
}

impl Header {
    /// Writes this header into the first [`HEADER_BYTES`] of `to`.
    pub fn put(&self, to: &mut [u8]) {
        let mut field = |at: usize, bytes: &[u8]| to[at..at + bytes.len()].copy_from_slice(bytes);
        field(4, &self.payload_crc.to_le_bytes());
        field(8, &self.payload_bytes.to_le_bytes());
        field(12, &[self.kind as u8, self.copy as u8, 0, 0]);
        field(16, &self.segment.to_le_bytes());
        field(20, &self.salt.to_le_bytes());
        field(24, &self.batch.to_le_bytes());
        field(32, &self.order.to_le_bytes());
        field(36, &self.count.to_le_bytes());
        field(40, &self.group.0.to_le_bytes());
        field(44, &self.entries.to_le_bytes());
        field(48, &self.index.0.to_le_bytes());
        field(56, &self.term.0.to_le_bytes());
        let crc = crate::crc32c(&to[4..HEADER_BYTES]);
        to[..4].copy_from_slice(&crc.to_le_bytes());
    }

    /// Decodes the header at the start of `bytes`, if it is valid.
    pub fn get(bytes: &[u8]) -> Option<Self> {
        let bytes = bytes.get(..HEADER_BYTES)?;
        let u32_at = |at: usize| u32::from_le_bytes(bytes[at..at + 4].try_into().expect("four bytes"));
        let u64_at = |at: usize| u64::from_le_bytes(bytes[at..at + 8].try_into().expect("eight bytes"));
        let kind = Kind::of(bytes[12])?;
        let copy = match bytes[13] {
            0 => Copies::Only,
            1 => Copies::First,
            2 => Copies::Second,
            _ => return None,
        };
        if bytes[14..16] != [0, 0] || u32_at(0) != crate::crc32c(&bytes[4..]) {
            return None;
        }
        let header = Self {
            payload_crc: u32_at(4),
            payload_bytes: u32_at(8),
            kind,
            copy,
            segment: u32_at(16),
            salt: u32_at(20),
            batch: u64_at(24),
            order: u32_at(32),
            count: u32_at(36),
            group: GroupId(u32_at(40)),
            entries: u32_at(44),
            index: Index(u64_at(48)),
            term: Term(u64_at(56)),
        };
        header.is_sane().then_some(header)
    }

    /// Whether all numbers are in range.
    fn is_sane(&self) -> bool {
        let first = self.kind != Kind::Append || self.index.0 >= u64::from(self.entries);
        let numbers = [self.batch, self.index.0, self.term.0];
        first && self.segment < SANE_NUMBER_MAX && numbers.iter().all(|number| *number < SANE_MAX)
    }

    /// The index of an Append's first entry.
    pub fn first(&self) -> Index {
        Index((self.index.0 + 1).saturating_sub(u64::from(self.entries)))
    }

    /// The distance from the start of this record to the start of the next.
    pub fn span(&self) -> u64 {
        let skipped = if self.kind == Kind::Padding { self.index.0 } else { 0 };
        (aligned(HEADER_BYTES + self.payload_bytes as usize) as u64).saturating_add(skipped)
    }
}

/// `length` rounded up to the record alignment.
pub const fn aligned(length: usize) -> usize {
    length.next_multiple_of(ALIGNMENT)
}

/// The payload of a Segment record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SegmentStart {
    /// The end of the previous segment. Bytes after that point are invalid.
    pub previous: Option<Seal>,
    /// The ids of the active mirrors.
    pub mirrors: Vec<u32>,
}

/// The end of a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Seal {
    /// The segment.
    pub segment: u32,
    /// The offset of the first invalid byte.
    pub offset: u64,
    /// The last valid batch.
    pub batch: u64,
}

/// The payload of a Group record.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct GroupCheckpoint {
    /// The replica id.
    pub replica: ReplicaId,
    /// The replica's hard state.
    pub hard_state: HardState,
    /// The replica's snapshot.
    pub snapshot: Option<SnapshotRecord>,
    /// Set if the end of the replica's log may be lost.
    pub uncertain_tail: Option<UncertainTail>,
    /// Why the replica can't be trusted, if it is damaged.
    pub damaged: Option<String>,
    /// The last entry of the replica's log, or else of its snapshot.
    pub last: (Index, Term),
}

/// A decoded record.
#[derive(Clone, Debug)]
pub enum Body {
    /// See [`Kind::Segment`].
    Segment(SegmentStart),
    /// See [`Kind::Identity`].
    Identity(Identity),
    /// See [`Kind::Group`].
    Group(Box<GroupCheckpoint>),
    /// See [`Kind::Create`].
    Create(ReplicaId),
    /// See [`Kind::Drop`].
    Drop,
    /// See [`Kind::HardState`].
    HardState(ReplicaId, HardState),
    /// See [`Kind::Append`].
    Append(Append),
    /// See [`Kind::Snapshot`].
    Snapshot {
        /// The manifest.
        record: Box<SnapshotRecord>,
        /// Whether the whole log is discarded.
        reset_log: bool,
    },
    /// See [`Kind::Settled`].
    Settled,
    /// See [`Kind::Mirrors`].
    Mirrors(Vec<u32>),
    /// Padding or an end mark.
    Nothing,
}

/// The decoded payload of an Append.
#[derive(Clone, Debug)]
pub struct Append {
    /// The term of the entry before the first. If it matches, the logs are equal up to there (Raft, section
    /// 5.3).
    pub previous_term: Term,
    /// The entries.
    pub entries: Vec<Entry>,
}

impl Body {
    /// Reads the payload that belongs to `header`.
    pub fn decode(header: &Header, payload: Bytes) -> Result<Self, DecodeError> {
        let mut from = Decoder::new(payload);
        let body = match header.kind {
            Kind::Segment => Self::Segment(SegmentStart::decode(&mut from)?),
            Kind::Identity => Self::Identity(Identity::decode(&mut from)?),
            Kind::Group => Self::Group(Box::new(GroupCheckpoint::decode(&mut from)?)),
            Kind::Create => Self::Create(ReplicaId::decode(&mut from)?),
            Kind::Drop => Self::Drop,
            Kind::HardState => Self::HardState(ReplicaId::decode(&mut from)?, HardState::decode(&mut from)?),
            Kind::Append => {
                let append = Append::decode(header, &mut from)?;
                Self::Append(append)
            }
            Kind::Snapshot => Self::Snapshot {
                reset_log: from.bool()?,
                record: Box::new(SnapshotRecord::decode(&mut from)?),
            },
            Kind::Settled => Self::Settled,
            Kind::Mirrors => Self::Mirrors(from.list()?),
            Kind::Padding | Kind::End => Self::Nothing,
        };
        if !from.is_empty() {
            return Err(DecodeError::Invalid("trailing bytes"));
        }
        if body.is_sane() { Ok(body) } else { Err(DecodeError::Invalid("a number that no log reaches")) }
    }

    /// Whether all numbers are in range.
    fn is_sane(&self) -> bool {
        let in_range = |index: Index, term: Term| index.0 < SANE_MAX && term.0 < SANE_MAX;
        let state = |state: &HardState| in_range(state.commit, state.term);
        let mirrors = |ids: &[u32]| ids.iter().all(|id| *id < SANE_NUMBER_MAX);
        let snapshot = |record: &SnapshotRecord| {
            in_range(record.index, record.term)
                && record.chunks.iter().all(|chunk| chunk.bytes < SANE_CHUNK_BYTES_MAX)
        };
        match self {
            Self::Segment(start) => {
                mirrors(&start.mirrors)
                    && start.previous.is_none_or(|seal| seal.offset < SANE_MAX && seal.batch < SANE_MAX)
            }
            Self::Identity(identity) => identity.incarnation < SANE_MAX,
            Self::Group(start) => {
                state(&start.hard_state)
                    && in_range(start.last.0, start.last.1)
                    && start.snapshot.as_ref().is_none_or(snapshot)
            }
            Self::HardState(_, found) => state(found),
            Self::Snapshot { record, .. } => snapshot(record),
            Self::Mirrors(ids) => mirrors(ids),
            Self::Append(Append { previous_term, entries }) => {
                previous_term.0 < SANE_MAX && entries.iter().all(|it| in_range(it.index, it.term))
            }
            Self::Create(_) | Self::Drop | Self::Settled | Self::Nothing => true,
        }
    }
}

impl Append {
    fn decode(header: &Header, from: &mut Decoder) -> Result<Self, DecodeError> {
        let previous_term = Term(from.u64()?);
        let mut entries = Vec::with_capacity((header.entries as usize).min(from.remaining()));
        let mut index = header.first();
        for _ in 0..header.entries {
            let entry = Entry::decode(from)?;
            if entry.index != index {
                return Err(DecodeError::Invalid("the order of entries"));
            }
            index = index.next();
            entries.push(entry);
        }
        Ok(Self { previous_term, entries })
    }
}

impl Encode for SegmentStart {
    fn encode(&self, to: &mut Encoder<'_>) {
        to.bytes(&MAGIC);
        to.u32(VERSION);
        to.option(self.previous.as_ref());
        self.mirrors.encode(to);
    }
}

impl Decode for SegmentStart {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        if *from.bytes()? != MAGIC {
            return Err(DecodeError::Invalid("the name of the format"));
        }
        if from.u32()? != VERSION {
            return Err(DecodeError::Invalid("the version of the format"));
        }
        Ok(Self { previous: from.option()?, mirrors: from.list()? })
    }
}

base::codec!(Seal { segment, offset, batch });

base::codec!(GroupCheckpoint { replica, hard_state, snapshot, uncertain_tail, damaged, last });

#[cfg(test)]
mod tests {
    use super::*;

    fn header(kind: Kind) -> Header {
        Header {
            payload_crc: 0,
            payload_bytes: 0,
            kind,
            copy: Copies::Only,
            segment: 1,
            salt: 2,
            batch: 3,
            order: 0,
            count: 1,
            group: GroupId(1),
            entries: 1,
            index: Index(5),
            term: Term(1),
        }
    }

    fn read_back(header: Header) -> Option<Header> {
        let mut bytes = [0; HEADER_BYTES];
        header.put(&mut bytes);
        Header::get(&bytes)
    }

    #[test]
    fn a_header_with_out_of_range_numbers_is_unreadable() {
        let sound = header(Kind::Append);
        assert_eq!(read_back(sound), Some(sound));
        for insane in [
            Header { index: Index(u64::MAX), ..sound },
            Header { term: Term(SANE_MAX), ..sound },
            Header { batch: u64::MAX, ..sound },
            Header { segment: u32::MAX, ..sound },
            Header { entries: 6, ..sound },
        ] {
            assert_eq!(read_back(insane), None, "{insane:?}");
        }
    }

    #[test]
    fn a_record_with_out_of_range_numbers_is_unreadable() {
        let decode = |kind, write: &dyn Fn(&mut Encoder<'_>)| {
            let mut bytes = Vec::new();
            write(&mut Encoder::new(&mut bytes));
            Body::decode(&header(kind), Bytes::from(bytes))
        };
        let chunk = |bytes| crate::op::ChunkInfo { bytes, crc: 0 };
        let append = |previous_term, term, to: &mut Encoder<'_>| {
            to.u64(previous_term);
            Entry { term: Term(term), index: Index(5), payload: base::Payload::Command(Bytes::new()) }
                .encode(to);
        };
        for (number, is_sane) in [(7, true), (u64::MAX, false)] {
            let state = HardState { term: Term(number), vote: None, commit: Index(1) };
            let snapshot =
                SnapshotRecord { chunks: vec![chunk(1), chunk(number)], ..SnapshotRecord::default() };
            let start = SegmentStart {
                previous: Some(Seal { segment: 1, offset: number, batch: 1 }),
                mirrors: vec![number as u32],
            };
            let found = [
                decode(Kind::HardState, &|to| {
                    ReplicaId::new(1, 1).encode(to);
                    state.encode(to);
                }),
                decode(Kind::Snapshot, &|to| {
                    to.bool(false);
                    snapshot.encode(to);
                }),
                decode(Kind::Append, &|to| append(number, 1, to)),
                decode(Kind::Append, &|to| append(1, number, to)),
                decode(Kind::Segment, &|to| start.encode(to)),
                decode(Kind::Mirrors, &|to| start.mirrors.encode(to)),
            ];
            assert!(found.iter().all(|body| body.is_ok() == is_sane), "{number}: {found:?}");
        }
    }
}
