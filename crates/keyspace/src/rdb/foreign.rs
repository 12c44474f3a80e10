//! Formats that only import and the gateway read: Redis 8.6 and later (versions 13 to 15) and Valkey 9
//! (versions 80 and 81).
//!
//! RESTORE's payload is parsed when its log entry is applied, so [`read_dump`](super::read_dump) must accept
//! exactly the same payloads in every release. A newer payload is therefore converted by [`portable_dump`]
//! before it is logged.

use super::file::opcodes;
use super::read::{hash, read_typed, read_value, repeated};
use super::string::{read_number, read_owned, read_string, take, take_array, take_byte};
use super::template::Templates;
use super::value::{HashField, Value};
use super::{BadValue, VERSION_FIELD_EXPIRY, VERSION_REDIS_8_10, VERSION_VALKEY, VERSION_VALKEY_9_2};
use super::{crc64, module, seal, split_footer, stream, types, write_dump};
use base::UnixMillis;

/// The latest time at which a hash field can expire in Redis and in Sihai, in the year 4199. Valkey allows
/// later times.
pub const FIELD_EXPIRY_MAX: UnixMillis = UnixMillis((1 << 46) - 1);

/// Whether files and dumps of this version can be read.
pub fn is_known_version(version: u16) -> bool {
    version <= VERSION_REDIS_8_10 || is_of_valkey(version)
}

/// Whether a dump has a version that [`portable_dump`] converts.
pub fn is_foreign_dump(dump: &[u8]) -> bool {
    split_footer(dump).is_some_and(|(version, _)| version > VERSION_FIELD_EXPIRY)
}

/// Converts a dump of Redis 8.6 or later, or of Valkey 9, to a dump that `read_dump` accepts. `None` if
/// conversion is unnecessary or impossible; RESTORE then gets the original.
pub fn portable_dump(dump: &[u8]) -> Option<Vec<u8>> {
    if !is_foreign_dump(dump) {
        return None;
    }
    let (version, typed) = unseal(dump).ok()?;
    let typed = without_key_metadata(version, typed).ok()?;
    if has_common_encoding(version, *typed.first()?) {
        // Only the footer changes, so a compressed value doesn't grow past the limit of a write.
        return Some(seal(typed.to_vec()));
    }
    read_any_dump(dump).ok().map(|value| write_dump(&value))
}

/// The value of a dump of any known version.
pub fn read_any_dump(dump: &[u8]) -> Result<Value, BadValue> {
    let (version, typed) = unseal(dump)?;
    let mut rest = without_key_metadata(version, typed)?;
    let value = read_versioned(version, take_byte(&mut rest)?, &Templates::default(), &mut rest)?;
    if rest.is_empty() { Ok(value) } else { Err(BadValue::Malformed("more bytes than the value has")) }
}

/// Describes the value in a dump, if it is of a type that Sihai lacks.
pub fn unsupported_value(dump: &[u8]) -> Option<&'static str> {
    /// The type byte and a module's id are enough to decide, so only this many bytes are parsed.
    const HEAD_BYTES: usize = 10;
    let (version, typed) = split_footer(dump)?;
    let typed = without_key_metadata(version, typed).ok()?;
    match (*typed.first()?, read_typed(&mut &typed[..typed.len().min(HEAD_BYTES)])) {
        (types::VALKEY_PATH_HASH, _) if version == VERSION_VALKEY_9_2 => Some("a path hash of Valkey 9.2"),
        (types::ARRAY, _) => Some("an array of Redis 8.8"),
        (_, Err(BadValue::Module)) => Some("a value of a module"),
        _ => None,
    }
}

/// The sources of the libraries in a reply of FUNCTION DUMP of any known version.
pub fn read_libraries(dump: &[u8]) -> Result<Vec<Vec<u8>>, BadValue> {
    let (_, mut rest) = unseal(dump)?;
    let mut sources = Vec::new();
    while !rest.is_empty() {
        match take_byte(&mut rest)? {
            opcodes::FUNCTION => sources.push(read_owned(&mut rest)?),
            kind => return Err(BadValue::Type(kind)),
        }
    }
    Ok(sources)
}

/// Checks a dump's footer; returns its version and the bytes before the footer.
pub fn unseal(dump: &[u8]) -> Result<(u16, &[u8]), BadValue> {
    let (checked, checksum) = dump.split_last_chunk::<8>().ok_or(BadValue::Truncated)?;
    let (typed, version) = checked.split_last_chunk::<2>().ok_or(BadValue::Truncated)?;
    let version = u16::from_le_bytes(*version);
    if !is_known_version(version) {
        return Err(BadValue::Version(version));
    }
    if u64::from_le_bytes(*checksum) != crc64(checked) {
        return Err(BadValue::Checksum);
    }
    Ok((version, typed))
}

/// Whether this is one of Valkey's known versions.
pub(super) fn is_of_valkey(version: u16) -> bool {
    (VERSION_VALKEY..=VERSION_VALKEY_9_2).contains(&version)
}

/// Whether modules can attach metadata to the keys of this version.
pub(super) fn has_key_metadata(version: u16) -> bool {
    (VERSION_FIELD_EXPIRY + 1..=VERSION_REDIS_8_10).contains(&version)
}

/// Skips the modules' key metadata that a dump may have before its type byte.
pub(super) fn without_key_metadata(version: u16, typed: &[u8]) -> Result<&[u8], BadValue> {
    match typed.split_first() {
        Some((&opcodes::KEY_METADATA, mut rest)) if has_key_metadata(version) => {
            skip_key_metadata(&mut rest)?;
            Ok(rest)
        }
        _ => Ok(typed),
    }
}

/// Skips key metadata: a count of classes, and for each class a four-byte id and a module's fields.
pub(super) fn skip_key_metadata(from: &mut &[u8]) -> Result<(), BadValue> {
    for _ in 0..read_number(from)? {
        take(from, 4)?;
        module::skip_fields(from)?;
    }
    Ok(())
}

/// Whether the type has the same meaning in this version as in version 12. Redis and Valkey number their
/// types differently from 22 on.
pub(super) fn has_common_encoding(version: u16, kind: u8) -> bool {
    kind <= if is_of_valkey(version) { types::STREAM_3 } else { types::HASH_EXPIRY_LISTPACK }
}

/// Like [`read_value`], for a file or dump of this version.
pub(super) fn read_versioned(
    version: u16,
    kind: u8,
    templates: &Templates,
    from: &mut &[u8],
) -> Result<Value, BadValue> {
    match (version, kind) {
        _ if has_common_encoding(version, kind) => read_value(kind, from),
        (VERSION_VALKEY..=VERSION_VALKEY_9_2, types::VALKEY_HASH_EXPIRY) => {
            repeated(from, valkey_field).and_then(hash)
        }
        (..=VERSION_REDIS_8_10, types::STREAM_4 | types::STREAM_5) => {
            stream::read(kind, from).map(Value::Stream)
        }
        (VERSION_REDIS_8_10, _) => templates.read_hash(kind, from),
        _ => Err(BadValue::Type(kind)),
    }
}

/// Reads a field of a Valkey hash: its name, its value, and its expiry time or -1.
pub(super) fn valkey_field(from: &mut &[u8]) -> Result<HashField, BadValue> {
    let (field, value) = (read_owned(from)?, read_owned(from)?);
    let expires_at = match i64::from_le_bytes(take_array(from)?) {
        -1 => None,
        ..-1 => return Err(BadValue::Malformed("a hash with an invalid field expiry time")),
        at => Some(UnixMillis(at.cast_unsigned()).min(FIELD_EXPIRY_MAX)),
    };
    Ok(HashField { field, value, expires_at })
}

/// Skips an array of Redis 8.8: a count, an optional insert position, and for each element its index, a tag
/// and a value.
pub(super) fn skip_array(from: &mut &[u8]) -> Result<(), BadValue> {
    const STRING: u64 = 0;
    const INTEGER: u64 = 1;
    const FLOAT: u64 = 2;
    const SHORT_STRING: u64 = 3;
    const MALFORMED: BadValue = BadValue::Malformed("an array in a form that doesn't exist");
    let count = read_number(from)?;
    match read_number(from)? {
        0 => {}
        1 => _ = read_number(from)?,
        _ => return Err(MALFORMED),
    }
    for _ in 0..count {
        read_number(from)?;
        match read_number(from)? {
            STRING | SHORT_STRING => _ = read_string(from)?,
            INTEGER | FLOAT => _ = take(from, 8)?,
            _ => return Err(MALFORMED),
        }
    }
    Ok(())
}

/// Skips a path hash of Valkey 9.2: a count, and for each path its name and its counted fields and values.
pub(super) fn skip_path_hash(from: &mut &[u8]) -> Result<(), BadValue> {
    for _ in 0..read_number(from)? {
        read_string(from)?;
        for _ in 0..read_number(from)? {
            read_string(from)?;
            read_string(from)?;
        }
    }
    Ok(())
}
