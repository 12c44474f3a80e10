//! The snapshot file format: one file per snapshot, with its chunks in arrival order, each under its own
//! header. `docs/formats/snapshot.md` specifies the bytes. A file is valid only once a log record refers to
//! it.

use crate::copies::{self, Intact};
use crate::disk::{Disk, DiskFile};
use crate::error::ReadError;
use crate::op::{ChunkInfo, SnapshotId, SnapshotRecord};
use base::{GroupId, Index, OrdMap, Term};
use bytes::Bytes;
use std::io;

/// The length of a chunk header.
pub const CHUNK_HEADER_BYTES: usize = 64;
const MAGIC: [u8; 8] = *b"SIHAISNP";

/// The file name of a snapshot.
pub fn file_name(group: GroupId, id: SnapshotId) -> String {
    format!("snapshot-{}-{}-{}", group.0, id.index.0, id.term.0)
}

/// Parses a snapshot's file name into its group and id.
pub fn of_file_name(name: &str) -> Option<(GroupId, SnapshotId)> {
    let mut parts = name.strip_prefix("snapshot-")?.split('-');
    let group = GroupId(parts.next()?.parse().ok()?);
    let id =
        SnapshotId { index: Index(parts.next()?.parse().ok()?), term: Term(parts.next()?.parse().ok()?) };
    (parts.next().is_none() && file_name(group, id) == name).then_some((group, id))
}

/// The locations of the chunks in one file.
#[derive(Clone, Debug, Default)]
pub struct ChunkTable {
    /// By chunk number, in arrival order. A rewritten chunk doesn't hide the earlier version from a manifest
    /// that refers to it.
    chunks: OrdMap<u32, Vec<Located>>,
    /// The offset for the next chunk.
    pub end: u64,
    /// Whether garbage may follow `end`. It must be truncated before the next chunk is written.
    pub has_trailing_bytes: bool,
}

/// One chunk in its file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Located {
    /// The offset of the chunk's data.
    pub offset: u64,
    /// The chunk's length and checksum.
    pub info: ChunkInfo,
}

/// The header of a chunk.
pub fn header(group: GroupId, id: SnapshotId, number: u32, info: &ChunkInfo) -> [u8; CHUNK_HEADER_BYTES] {
    let mut bytes = [0; CHUNK_HEADER_BYTES];
    let mut field = |at: usize, value: &[u8]| bytes[at..at + value.len()].copy_from_slice(value);
    field(4, &info.crc.to_le_bytes());
    field(8, &MAGIC);
    field(16, &info.bytes.to_le_bytes());
    field(24, &id.index.0.to_le_bytes());
    field(32, &id.term.0.to_le_bytes());
    field(40, &group.0.to_le_bytes());
    field(44, &number.to_le_bytes());
    let crc = crate::crc32c(&bytes[4..]);
    bytes[..4].copy_from_slice(&crc.to_le_bytes());
    bytes
}

impl ChunkTable {
    /// Records a chunk that was appended.
    pub fn add(&mut self, number: u32, info: ChunkInfo) {
        let located = Located { offset: self.end + CHUNK_HEADER_BYTES as u64, info };
        self.chunks.entry(number).or_default().push(located);
        self.end += CHUNK_HEADER_BYTES as u64 + info.bytes;
    }

    /// All chunks, by number.
    pub fn all(&self) -> impl Iterator<Item = (u32, Located)> {
        self.chunks.iter().flat_map(|(number, found)| found.iter().map(|located| (*number, *located)))
    }

    /// The latest version of a chunk.
    pub fn get(&self, number: u32) -> Option<Located> {
        self.chunks.get(&number)?.last().copied()
    }

    /// The latest version of a chunk that matches `info`.
    pub fn find(&self, number: u32, info: &ChunkInfo) -> Option<Located> {
        self.chunks.get(&number)?.iter().rfind(|located| located.info == *info).copied()
    }

    /// Whether all chunks of `record` are present with matching headers.
    pub fn has_all(&self, record: &SnapshotRecord) -> bool {
        self.count(record) == record.chunks.len()
    }

    /// The number of chunks of `record` that are present with matching headers.
    pub fn count(&self, record: &SnapshotRecord) -> usize {
        let chunks = record.chunks.iter().zip(0..);
        chunks.filter(|(info, number)| self.find(*number, info).is_some()).count()
    }

    /// Reads a file's chunk headers, up to the first invalid one.
    pub fn read(file: &impl DiskFile, group: GroupId, id: SnapshotId) -> io::Result<Self> {
        let mut table = Self::default();
        table.read_more(file, group, id)?;
        Ok(table)
    }

    /// Continues reading headers from `end`, up to the first one that is invalid in this file.
    pub fn read_more(&mut self, file: &impl DiskFile, group: GroupId, id: SnapshotId) -> io::Result<()> {
        let length = file.len()?;
        let mut found = [0; CHUNK_HEADER_BYTES];
        while self.end < length && file.read_at(self.end, &mut found)? == CHUNK_HEADER_BYTES {
            let u32_at = |at: usize| u32::from_le_bytes(found[at..at + 4].try_into().expect("four bytes"));
            let bytes = u64::from_le_bytes(found[16..24].try_into().expect("eight bytes"));
            let (number, info) = (u32_at(44), ChunkInfo { bytes, crc: u32_at(4) });
            let fits = bytes <= length - self.end - CHUNK_HEADER_BYTES as u64;
            if !fits || found != header(group, id, number, &info) {
                break;
            }
            self.add(number, info);
        }
        self.has_trailing_bytes |= self.end < length;
        Ok(())
    }
}

/// Reads one chunk from each of these files and offsets in turn, until a copy is intact.
pub fn read_chunk<'f, F: DiskFile + 'f>(
    places: impl IntoIterator<Item = io::Result<(&'f F, u64)>>,
    info: ChunkInfo,
) -> Result<Intact<()>, Option<io::Error>> {
    let read = |(file, offset)| copies::read(file, offset, info.bytes as usize);
    copies::find_intact(
        places.into_iter().map(|place| place.and_then(read)),
        |bytes| (ChunkInfo::of(bytes) == info).then_some(()),
        |corrupt| copies::merge(corrupt, info.crc),
    )
}

/// Whether one file has a chunk intact.
pub fn has_chunk(file: &impl DiskFile, located: Located) -> bool {
    read_chunk([Ok((file, located.offset))], located.info).is_ok()
}

/// The chunks of a complete snapshot, in order, from directories that no store has open. `None` is a chunk
/// that these mirrors can't supply.
pub fn read_chunks<'d, D: Disk + 'd>(
    mirrors: impl IntoIterator<Item = &'d D>,
    group: GroupId,
    record: SnapshotRecord,
) -> impl Iterator<Item = Result<Option<Bytes>, ReadError>> {
    let name = file_name(group, record.id());
    let (mut files, mut failure) = (Vec::new(), None);
    for disk in mirrors {
        match disk.open(&name) {
            Ok(file) => files.push((ChunkTable::read(&file, group, record.id()).unwrap_or_default(), file)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => failure = Some(ReadError::Failed(format!("{name} can't be opened ({error})"))),
        }
    }
    let mut end = 0;
    record.chunks.into_iter().zip(0..).map(move |(info, number)| {
        // A chunk table ends at a corrupt header. For a later chunk, assume that the chunks were written in
        // order, as they usually are. The manifest's checksum verifies that guess.
        let in_order = end + CHUNK_HEADER_BYTES as u64;
        end = in_order + info.bytes;
        let offset_in = |table: &ChunkTable| table.find(number, &info).map_or(in_order, |it| it.offset);
        match read_chunk(files.iter().map(|(table, file)| Ok((file, offset_in(table)))), info) {
            Ok(chunk) => Ok(Some(chunk.bytes.into())),
            // A bad sector costs only its chunk.
            Err(_) => failure.clone().map_or(Ok(None), Err),
        }
    })
}

/// The number of a snapshot's chunks that these mirrors together can't supply.
pub fn count_lost_chunks<'d, D: Disk + 'd>(
    mirrors: impl IntoIterator<Item = &'d D>,
    group: GroupId,
    record: &SnapshotRecord,
) -> usize {
    read_chunks(mirrors, group, record.clone()).filter(|chunk| !matches!(chunk, Ok(Some(_)))).count()
}
