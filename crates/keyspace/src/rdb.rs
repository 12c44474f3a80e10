//! Redis's value encoding (RDB), for DUMP, RESTORE, snapshots, import and export.
//!
//! A value is a type byte and a body (`read_typed`, `write_typed`). A dump appends the version (two bytes)
//! and a CRC-64 of all preceding bytes (eight bytes), both little-endian. A `file` is a header, a sequence of
//! keys with their values, and a checksum.
//!
//! `read_dump` accepts the output of Redis 2.8 to 8.4; `foreign` adds Redis up to 8.10 and Valkey 9. Output
//! is version 11, which Redis reads since 7.2. Hashes with field TTLs need version 12 (7.4), and streams with
//! released entries or idempotent producers version 14 (8.8). Of the values of modules, JSON documents and
//! Bloom filters are supported. Redis's arrays and Valkey's path hashes aren't.
//!
//! Input comes from clients and disks and is untrusted. A reader never panics, rejects anything that a writer
//! wouldn't produce (duplicate elements, NaN scores, ids out of order), and allocates in proportion to the
//! bytes present, not to declared lengths.

/// Decoding without a copy of each element.
mod borrowed;
/// The memory that decoding a dump takes.
mod charge;
/// The CRC-64 of dumps and files.
mod checksum;
/// The pieces of a large JSON document.
mod document_pieces;
/// Decoding errors.
mod error;
/// Streaming reader and writer for RDB files.
pub mod file;
/// Bloom filters.
pub(crate) mod filter;
/// The formats of Redis 8.6 and later, and of Valkey 9.
mod foreign;
/// The intset encoding.
mod intset;
/// The listpack encoding, used since Redis 5.
mod listpack;
/// The values of modules.
mod module;
/// The counts that precede a value's elements.
mod outline;
/// The pieces of a large value.
mod piece;
/// Decoding of values.
mod read;
/// Decoding of a large value in pieces.
mod read_pieces;
/// Streams.
mod stream;
/// Lengths and strings.
mod string;
/// Hashes that share their fields' names, since Redis 8.10.
mod template;
/// The decoded value types.
mod value;
/// Encoding of values.
mod write;
/// Encoding of a large value in pieces.
mod write_pieces;
/// The ziplist and zipmap encodings, used before Redis 7.
mod ziplist;

pub(crate) use borrowed::{PackedValue, visit_list, with_packed_value};
pub use charge::{charge_dump, charge_first_string, restored_bytes};
pub use checksum::{Checksum, crc64};
pub(crate) use document_pieces::{Addition, DocumentText};
pub use error::BadValue;
pub use foreign::{
    FIELD_EXPIRY_MAX, is_foreign_dump, is_known_version, portable_dump, read_any_dump, read_libraries,
    unseal, unsupported_value,
};
pub use outline::Outline;
pub use piece::Piece;
pub use read::{distinct, read_typed, read_value};
pub use string::{STRING_BYTES_MAX, integer};
pub use value::{ConsumerValue, FilterPart, GroupValue, HashField, RecordedMessage, StreamValue, Value};
pub use write::{
    write_hash, write_list, write_set, write_sorted_set, write_stream, write_string_value, write_typed,
    write_value, write_value_for,
};
pub use write_pieces::PieceEncoder;

/// The version that is written by default.
pub const VERSION: u16 = 11;
/// The version that is written on request, for Redis 7.0.
pub const VERSION_REDIS_7_0: u16 = 10;
/// The version that is written for hashes with field TTLs. It is also the newest version in which `read_dump`
/// accepts every type. RESTORE is logged, so all replicas must accept the same dumps.
pub const VERSION_FIELD_EXPIRY: u16 = 12;
/// The newest RDB version of Redis that is written.
pub const VERSION_REDIS_8_8: u16 = 14;
/// The newest RDB version of Redis that is read.
pub const VERSION_REDIS_8_10: u16 = 15;
/// The RDB version of Valkey 9.0. Valkey numbers its versions independently of Redis.
pub const VERSION_VALKEY: u16 = 80;
/// The newest RDB version of Valkey that is read.
pub const VERSION_VALKEY_9_2: u16 = 81;

/// Whether a serialized value, which begins with its type, is a string.
pub fn is_string(value: &[u8]) -> bool {
    value.first() == Some(&types::STRING)
}

/// Precedes a node of a list that is one long element.
const NODE_ELEMENT: u64 = 1;
/// Precedes a node of a list that is a listpack.
const NODE_PACKED: u64 = 2;

/// The type bytes of values.
mod types {
    pub const STRING: u8 = 0;
    pub const LIST: u8 = 1;
    pub const SET: u8 = 2;
    /// Scores are decimal strings.
    pub const SORTED_SET_TEXT: u8 = 3;
    pub const HASH: u8 = 4;
    /// Scores are binary.
    pub const SORTED_SET: u8 = 5;
    /// Module values of the Redis 4 release candidates. Only the module knows where they end.
    pub const MODULE_WITHOUT_END: u8 = 6;
    pub const MODULE: u8 = 7;
    pub const HASH_ZIPMAP: u8 = 9;
    pub const LIST_ZIPLIST: u8 = 10;
    pub const SET_INTSET: u8 = 11;
    pub const SORTED_SET_ZIPLIST: u8 = 12;
    pub const HASH_ZIPLIST: u8 = 13;
    /// A list of ziplists.
    pub const LIST_ZIPLISTS: u8 = 14;
    pub const STREAM_1: u8 = 15;
    pub const HASH_LISTPACK: u8 = 16;
    pub const SORTED_SET_LISTPACK: u8 = 17;
    /// A list of listpacks and of long elements.
    pub const LIST_LISTPACKS: u8 = 18;
    /// Streams with deletion counters.
    pub const STREAM_2: u8 = 19;
    pub const SET_LISTPACK: u8 = 20;
    /// Streams with the consumers' active times.
    pub const STREAM_3: u8 = 21;
    /// Field TTLs as absolute times, in the Redis 7.4 release candidates.
    pub const HASH_EXPIRY_ABSOLUTE: u8 = 22;
    /// Field TTLs in a listpack without the leading minimum time, in the Redis 7.4 release candidates.
    pub const HASH_EXPIRY_LISTPACK_BARE: u8 = 23;
    /// Field TTLs relative to the earliest one.
    pub const HASH_EXPIRY: u8 = 24;
    /// Field TTLs in a listpack.
    pub const HASH_EXPIRY_LISTPACK: u8 = 25;
    /// Streams with idempotent-producer state; since version 13.
    pub const STREAM_4: u8 = 26;
    /// Streams whose pending entries may have no consumer; since version 14.
    pub const STREAM_5: u8 = 27;
    /// Arrays, of Redis 8.8.
    pub const ARRAY: u8 = 28;
    /// A hash template, and its values in a listpack. The four template types exist since version 15.
    pub const TEMPLATE_LISTPACK: u8 = 29;
    /// A listpack of values for one of the file's templates.
    pub const SHARED_TEMPLATE_LISTPACK: u8 = 30;
    /// A template, and its values as strings.
    pub const TEMPLATE_STRINGS: u8 = 31;
    /// Strings as the values for one of the file's templates.
    pub const SHARED_TEMPLATE_STRINGS: u8 = 32;
    /// Field TTLs; only in Valkey's versions.
    pub const VALKEY_HASH_EXPIRY: u8 = 22;
    /// Path hashes, of Valkey 9.2.
    pub const VALKEY_PATH_HASH: u8 = 23;
}

/// The bytes of a serialized string value, unless the string is encoded as an integer or compressed.
pub(crate) fn raw_string_value(typed: &[u8]) -> Option<&[u8]> {
    let mut rest = typed.strip_prefix(&[types::STRING])?;
    string::read_length(&mut rest).ok().and_then(|length| rest.get(..length))
}

/// The dump of a value.
pub fn write_dump(value: &Value) -> Vec<u8> {
    let mut dump = Vec::new();
    write_typed(&mut dump, value);
    seal(dump)
}

/// The dump of a value in the oldest possible version. Redis 7.0 reads the dump, unless the value is a hash
/// with field TTLs.
pub fn write_compatible_dump(value: &Value) -> Vec<u8> {
    let mut dump = vec![0];
    dump[0] = write_value_for(VERSION_REDIS_7_0, &mut dump, value);
    let version = if dump[0] > types::STREAM_3 { VERSION_FIELD_EXPIRY } else { VERSION_REDIS_7_0 };
    seal_as(version, dump)
}

/// The dump of a string.
pub fn dump_string(value: &[u8]) -> Vec<u8> {
    let mut dump = Vec::with_capacity(1 + 9 + value.len() + DUMP_FOOTER_BYTES);
    write_string_value(&mut dump, value);
    seal(dump)
}

/// Decodes a dump. Unlike in a file, the checksum is mandatory.
pub fn read_dump(dump: &[u8]) -> Result<Value, BadValue> {
    open_dump(dump).and_then(read_all)
}

/// Checks the version and the checksum of a dump for `read_dump`, and returns the typed value in the dump.
pub(crate) fn open_dump(dump: &[u8]) -> Result<&[u8], BadValue> {
    let (checked, checksum) = dump.split_last_chunk::<8>().ok_or(BadValue::Truncated)?;
    let (typed, version) = checked.split_last_chunk::<2>().ok_or(BadValue::Truncated)?;
    let version = u16::from_le_bytes(*version);
    if version > VERSION_FIELD_EXPIRY
        && (version, typed.first()) != (VERSION_REDIS_8_8, Some(&types::STREAM_5))
    {
        return Err(BadValue::Version(version));
    }
    if u64::from_le_bytes(*checksum) != crc64(checked) {
        return Err(BadValue::Checksum);
    }
    Ok(typed)
}

/// Decodes a typed value that must span all of `typed`.
pub(crate) fn read_all(mut typed: &[u8]) -> Result<Value, BadValue> {
    let value = read_typed(&mut typed)?;
    if typed.is_empty() { Ok(value) } else { Err(BadValue::Malformed("more bytes than the value has")) }
}

/// The size of the version and checksum at the end of a dump.
pub const DUMP_FOOTER_BYTES: usize = 10;

/// The version in a dump's footer, and the bytes before that footer. The checksum isn't verified.
fn split_footer(dump: &[u8]) -> Option<(u16, &[u8])> {
    let (typed, footer) = dump.split_last_chunk::<DUMP_FOOTER_BYTES>()?;
    Some((u16::from_le_bytes([footer[0], footer[1]]), typed))
}

/// Appends the dump footer to a typed value. The version is chosen by the type.
pub fn seal(typed: Vec<u8>) -> Vec<u8> {
    let version = match typed.first() {
        Some(&types::STREAM_5) => VERSION_REDIS_8_8,
        Some(&kind) if kind > types::STREAM_3 => VERSION_FIELD_EXPIRY,
        _ => VERSION,
    };
    seal_as(version, typed)
}

fn seal_as(version: u16, mut typed: Vec<u8>) -> Vec<u8> {
    typed.reserve_exact(DUMP_FOOTER_BYTES);
    typed.extend_from_slice(&version.to_le_bytes());
    let checksum = crc64(&typed);
    typed.extend_from_slice(&checksum.to_le_bytes());
    typed
}

#[cfg(test)]
mod tests;
