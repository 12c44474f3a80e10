//! Streaming writer for RDB files.

use super::super::string::{write_number, write_string};
use super::super::write::write_valkey_field;
use super::super::{
    Checksum, HashField, Outline, PieceEncoder, VERSION, VERSION_FIELD_EXPIRY, VERSION_REDIS_7_0,
    VERSION_REDIS_8_8, Value, write_value_for,
};
use super::{Key, MAGIC, WITHOUT_PRODUCERS_FIELD, opcodes};

/// The start of Valkey's own files, before three digits of version.
const VALKEY_MAGIC: &[u8] = b"VALKEY";
/// Valkey's type for a hash whose fields expire.
const VALKEY_HASH_EXPIRY: u8 = 22;

/// Writes a file. Add items, call `Writer::take` at any time for the output so far, and end with
/// `Writer::finish`.
pub struct Writer {
    /// Output that hasn't been taken.
    bytes: Vec<u8>,
    checksum: Checksum,
    version: u16,
    database: Option<u64>,
    streams_without_producers: u64,
}

/// The file's version can't represent a hash with field TTLs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NeedsFieldExpiry;

impl std::fmt::Display for NeedsFieldExpiry {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "nothing was written: the hash has a field with a TTL, which RDB version {VERSION} can't represent; \
             write one of version {VERSION_FIELD_EXPIRY}, for Redis 7.4 and later"
        )
    }
}

impl std::error::Error for NeedsFieldExpiry {}

impl std::fmt::Debug for Writer {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Writer")
            .field("version", &self.version)
            .field("ready_bytes", &self.bytes.len())
            .finish_non_exhaustive()
    }
}

impl Default for Writer {
    fn default() -> Self {
        Self::new()
    }
}

impl Writer {
    /// The RDB version of Valkey 9. It equals version 11, with Valkey's own header and its own type for
    /// hashes with field TTLs. Valkey refuses version 12.
    pub const VERSION_VALKEY_9: u16 = 80;

    /// A file that Redis reads since 7.2.
    pub fn new() -> Self {
        Self::of_version(VERSION)
    }

    /// A file that may have hashes whose fields expire, which Redis reads since 7.4.
    pub fn with_field_expiry() -> Self {
        Self::of_version(VERSION_FIELD_EXPIRY)
    }

    /// A file that loses nothing of any value, which Redis reads since 8.8.
    pub fn newest() -> Self {
        Self::of_version(VERSION_REDIS_8_8)
    }

    /// A file of this version, if it is supported: `VERSION_REDIS_7_0`, `VERSION`, `VERSION_FIELD_EXPIRY`,
    /// `VERSION_REDIS_8_8` or `Writer::VERSION_VALKEY_9`.
    pub fn for_version(version: u16) -> Option<Self> {
        let is_written = matches!(
            version,
            VERSION_REDIS_7_0..=VERSION_FIELD_EXPIRY | VERSION_REDIS_8_8 | Self::VERSION_VALKEY_9
        );
        is_written.then(|| Self::of_version(version))
    }

    /// The number of streams that were written without their idempotent producers, because the file's version
    /// can't hold producers.
    pub fn streams_without_producers(&self) -> u64 {
        self.streams_without_producers
    }

    fn of_version(version: u16) -> Self {
        let bytes = match version {
            Self::VERSION_VALKEY_9 => [VALKEY_MAGIC, format!("{version:03}").as_bytes()].concat(),
            _ => [&MAGIC[..], format!("{version:04}").as_bytes()].concat(),
        };
        Self { bytes, checksum: Checksum::default(), version, database: None, streams_without_producers: 0 }
    }

    /// Writes an auxiliary field.
    pub fn aux(&mut self, name: &[u8], value: &[u8]) {
        self.bytes.push(opcodes::AUX);
        write_string(&mut self.bytes, name);
        write_string(&mut self.bytes, value);
    }

    /// Writes the source of a function library.
    pub fn function(&mut self, source: &[u8]) {
        self.bytes.push(opcodes::FUNCTION);
        write_string(&mut self.bytes, source);
    }

    /// Writes a size hint: the numbers of keys and of volatile keys in a database. Call it before writing
    /// those keys.
    pub fn sizes(&mut self, database: u64, keys: u64, expiring: u64) {
        self.select(database);
        self.bytes.push(opcodes::SIZES);
        write_number(&mut self.bytes, keys);
        write_number(&mut self.bytes, expiring);
    }

    /// Writes a key with its value. The keys of a database should be consecutive.
    pub fn key(&mut self, key: &Key) -> Result<(), NeedsFieldExpiry> {
        let has_producers = matches!(&key.value, Value::Stream(stream) if !stream.recorded.is_empty());
        let type_at = self.key_head(key, has_field_expiry(&key.value), has_producers)?;
        self.bytes[type_at] = match &key.value {
            Value::Hash(fields) if self.version == Self::VERSION_VALKEY_9 && has_field_expiry(&key.value) => {
                write_valkey_hash(&mut self.bytes, fields)
            }
            value => write_value_for(self.version, &mut self.bytes, value),
        };
        Ok(())
    }

    /// Begins a key whose value has this outline, and whose first piece is in `key`. All pieces, including
    /// the first, must then go to [`Writer::piece`] before anything else is written.
    pub fn begin_key(&mut self, key: &Key, outline: Outline) -> Result<PieceEncoder, NeedsFieldExpiry> {
        let type_at = self.key_head(key, outline.first_expiry.is_some(), outline.stream.has_producers)?;
        let encoder = PieceEncoder::new(self.version, outline);
        self.bytes[type_at] = encoder.write_head(&mut self.bytes, &key.value);
        Ok(encoder)
    }

    /// Writes the next piece of the large value that `encoder` belongs to.
    pub fn piece(&mut self, encoder: &mut PieceEncoder, piece: &Value, is_last: bool) {
        encoder.write(&mut self.bytes, piece, is_last);
    }

    /// Writes everything before a key's value. Returns the position of the type byte, which the caller sets.
    fn key_head(
        &mut self,
        key: &Key,
        fields_expire: bool,
        has_producers: bool,
    ) -> Result<usize, NeedsFieldExpiry> {
        if self.version < VERSION_FIELD_EXPIRY && fields_expire {
            return Err(NeedsFieldExpiry);
        }
        self.streams_without_producers += u64::from(has_producers && self.version != VERSION_REDIS_8_8);
        self.select(key.database);
        if let Some(at) = key.expires_at {
            self.bytes.push(opcodes::EXPIRES_AT_MS);
            self.bytes.extend_from_slice(&at.0.to_le_bytes());
        }
        if let Some(idle_s) = key.idle_s {
            self.bytes.push(opcodes::IDLE);
            write_number(&mut self.bytes, idle_s);
        }
        if let Some(frequency) = key.frequency {
            self.bytes.extend_from_slice(&[opcodes::FREQUENCY, frequency]);
        }
        let at = self.bytes.len();
        self.bytes.push(0);
        write_string(&mut self.bytes, &key.key);
        Ok(at)
    }

    fn select(&mut self, database: u64) {
        if self.database != Some(database) {
            self.database = Some(database);
            self.bytes.push(opcodes::DATABASE);
            write_number(&mut self.bytes, database);
        }
    }

    /// Takes the output so far.
    pub fn take(&mut self) -> Vec<u8> {
        self.checksum.update(&self.bytes);
        std::mem::take(&mut self.bytes)
    }

    /// Ends the file and returns the remaining output.
    pub fn finish(mut self) -> Vec<u8> {
        if self.streams_without_producers > 0 {
            self.aux(WITHOUT_PRODUCERS_FIELD, self.streams_without_producers.to_string().as_bytes());
        }
        self.bytes.push(opcodes::END);
        let mut bytes = self.take();
        bytes.extend_from_slice(&self.checksum.finish().to_le_bytes());
        bytes
    }
}

/// Appends a hash as Valkey does when fields expire, and returns the type.
fn write_valkey_hash(to: &mut Vec<u8>, fields: &[HashField]) -> u8 {
    write_number(to, fields.len() as u64);
    fields.iter().for_each(|field| write_valkey_field(to, field));
    VALKEY_HASH_EXPIRY
}

fn has_field_expiry(value: &Value) -> bool {
    matches!(value, Value::Hash(fields) if fields.iter().any(|field| field.expires_at.is_some()))
}
