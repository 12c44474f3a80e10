//! The format file `sihai`, which marks a data directory and holds its format version and mirror id.

use crate::disk::{Disk, DiskFile};
use crate::mirror::{read_all, recreate};
use crate::record::{SANE_NUMBER_MAX, VERSION};
use std::io;

/// The file's name.
pub const FORMAT: &str = "sihai";
/// The format file's temporary name while it is being written.
const FORMAT_NEW: &str = "sihai-new";

const MAGIC: [u8; 8] = *b"SIHAIDIR";
const COPY_BYTES: usize = 32;
const SECOND_COPY: usize = 4096;

/// The contents of the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Format {
    /// The mirror id.
    pub mirror: u32,
    /// Whether a log was started here. If so, a missing log means data loss.
    pub in_use: bool,
}

/// The result of reading the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FormatFile {
    /// The file doesn't exist.
    Absent,
    /// Both copies of its contents are corrupt.
    Corrupt,
    /// A newer release wrote the file, with this version.
    Newer(u32),
    /// The file is valid.
    Valid(Format),
}

fn encode(format: Format) -> Vec<u8> {
    let mut copy = [0; COPY_BYTES];
    copy[4..12].copy_from_slice(&MAGIC);
    copy[12..16].copy_from_slice(&VERSION.to_le_bytes());
    copy[16..20].copy_from_slice(&format.mirror.to_le_bytes());
    copy[20] = u8::from(format.in_use);
    let crc = crate::crc32c(&copy[4..]);
    copy[..4].copy_from_slice(&crc.to_le_bytes());
    let mut bytes = vec![0; SECOND_COPY + COPY_BYTES];
    bytes[..COPY_BYTES].copy_from_slice(&copy);
    bytes[SECOND_COPY..].copy_from_slice(&copy);
    bytes
}

fn decode(bytes: &[u8]) -> Option<FormatFile> {
    let copy = bytes.get(..COPY_BYTES)?;
    let u32_at = |at: usize| u32::from_le_bytes(copy[at..at + 4].try_into().expect("four bytes"));
    if copy[4..12] != MAGIC || u32_at(0) != crate::crc32c(&copy[4..]) {
        return None;
    }
    match (u32_at(12), copy[20]) {
        (VERSION, in_use @ 0..=1) if u32_at(16) < SANE_NUMBER_MAX => {
            Some(FormatFile::Valid(Format { mirror: u32_at(16), in_use: in_use == 1 }))
        }
        (VERSION, _) => None,
        (newer, _) => Some(FormatFile::Newer(newer)),
    }
}

/// Reads the format file.
pub fn read<D: Disk>(disk: &D) -> io::Result<FormatFile> {
    let file = match disk.open(FORMAT) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(FormatFile::Absent),
        Err(error) => return Err(error),
    };
    let bytes = read_all(&file)?;
    let second = bytes.get(SECOND_COPY..).unwrap_or_default();
    Ok(decode(&bytes).or_else(|| decode(second)).unwrap_or(FormatFile::Corrupt))
}

/// Replaces the format file atomically and durably.
pub fn write<D: Disk>(disk: &D, format: Format) -> io::Result<()> {
    let file = recreate(disk, FORMAT_NEW)?;
    file.write_at(0, &encode(format))?;
    file.sync_data()?;
    disk.rename(FORMAT_NEW, FORMAT)?;
    disk.sync_directory()
}

/// Whether a directory with a file of this name still counts as empty.
pub fn may_be_in_empty(name: &str) -> bool {
    name == FORMAT_NEW || name == "lost+found" || name.starts_with('.')
}
