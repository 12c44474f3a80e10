//! The location of a value in a file, as the value's record stores it. A file holds a value in the encoding
//! of `rdb::write_typed`.

use super::FileId;
use crate::record::Record;
use crate::table::Table;
use crate::types::Collection;
use twox_hash::XxHash3_64;

/// The size of an encoded location.
pub(crate) const BYTES: usize = 45;

/// The offset of `Location::uses` in an encoded location.
pub(crate) const USES_AT: usize = 44;
/// The limit of `Location::uses`. Each use lets a value survive one round of the search for victims.
pub(crate) const USES_MAX: u8 = 3;

/// A value's size, checksum and places.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Location {
    pub(crate) encoded: Encoded,
    /// The length of a string, or the number of elements of a collection.
    pub(crate) count: u32,
    /// The memory of the value's collection; 0 for a short string.
    pub(crate) collection_bytes: u32,
    /// Two places of the value, of which at least one is in an open file. The other may be in a snapshot that
    /// is incomplete or deleted.
    pub(crate) places: [Place; 2],
    /// Counts the value's recent reads. Each round of the search for victims takes one off.
    pub(crate) uses: u8,
}

/// Identifies the bytes of a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Encoded {
    pub(crate) length: u32,
    pub(crate) checksum: u64,
}

/// The file and the address at which a value begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Place {
    pub(crate) file: FileId,
    pub(crate) address: u64,
}

impl Encoded {
    /// Computes the length and checksum of `bytes`. All replicas have the same secret `hash_key`, so a peer
    /// can verify a value too.
    pub(crate) fn of(bytes: &[u8], hash_key: [u64; 2]) -> Self {
        Self { length: bytes.len() as u32, checksum: XxHash3_64::oneshot_with_seed(hash_key[0], bytes) }
    }
}

impl Location {
    /// The location of an eligible value that is in memory.
    pub(crate) fn new(table: &Table, record: &Record, encoded: Encoded, place: Place) -> Self {
        let collection_bytes = table.collection(record).map_or(0, Collection::cost) as u32;
        Self { encoded, count: table.count(record) as u32, collection_bytes, places: [place; 2], uses: 0 }
    }

    /// The memory that the value takes when it is loaded.
    pub(crate) fn value_bytes(&self) -> u64 {
        if self.collection_bytes > 0 { self.collection_bytes } else { self.count }.into()
    }

    pub(crate) fn to_bytes(self) -> [u8; BYTES] {
        let mut bytes = [0; BYTES];
        let mut field = |at: usize, value: &[u8]| bytes[at..at + value.len()].copy_from_slice(value);
        field(0, &self.encoded.length.to_le_bytes());
        field(4, &self.encoded.checksum.to_le_bytes());
        field(12, &self.count.to_le_bytes());
        field(16, &self.collection_bytes.to_le_bytes());
        for (at, place) in [20, 32].into_iter().zip(self.places) {
            field(at, &place.file.0.to_le_bytes());
            field(at + 4, &place.address.to_le_bytes());
        }
        field(USES_AT, &[self.uses]);
        bytes
    }

    pub(crate) fn from_bytes(bytes: &[u8; BYTES]) -> Self {
        let u32_at = |at: usize| u32::from_le_bytes(std::array::from_fn(|nth| bytes[at + nth]));
        let u64_at = |at: usize| u64::from_le_bytes(std::array::from_fn(|nth| bytes[at + nth]));
        Self {
            encoded: Encoded { length: u32_at(0), checksum: u64_at(4) },
            count: u32_at(12),
            collection_bytes: u32_at(16),
            places: [20, 32].map(|at| Place { file: FileId(u32_at(at)), address: u64_at(at + 4) }),
            uses: bytes[USES_AT],
        }
    }
}
