//! RDB decoding errors.

use std::fmt;

/// Why a value, dump or file can't be decoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BadValue {
    /// The input ends too early.
    Truncated,
    /// The version is unknown.
    Version(u16),
    /// The checksum doesn't match.
    Checksum,
    /// The value belongs to a module, and isn't a document or a filter that fits the limits.
    Module,
    /// The type of the value isn't known.
    Type(u8),
    /// Valkey wrote the file while it imported slots, so it has only some of their keys.
    SlotMigration,
    /// A Valkey replica has stored the file during a forkless sync, so it has commands among the keys.
    InlineCommands,
    /// Valkey has compressed the whole file.
    Compressed,
    /// A collection is empty, which is not a valid value of a key.
    Empty,
    /// The input is inconsistent. The text names the defect.
    Malformed(&'static str),
}

impl fmt::Display for BadValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            BadValue::Truncated => write!(f, "the input is truncated"),
            BadValue::Version(version) => write!(
                f,
                "the bytes are of RDB version {version}, and this release reads versions up to {} (Redis 8.10) and {} (Valkey 9.2)",
                super::VERSION_REDIS_8_10,
                super::VERSION_VALKEY_9_2
            ),
            BadValue::Checksum => write!(f, "the checksum doesn't match: the data is corrupt"),
            BadValue::Module => write!(f, "the value belongs to a Redis module, which can't be read here"),
            BadValue::Type(super::types::ARRAY) => {
                write!(f, "the value is an array of Redis 8.8, a type that Sihai doesn't support")
            }
            BadValue::Type(kind) => write!(f, "the value is of type {kind}, which this release doesn't know"),
            BadValue::SlotMigration => {
                write!(f, "Valkey wrote the file during a slot migration; take another when that is over")
            }
            BadValue::InlineCommands => {
                write!(
                    f,
                    "the file is of a forkless sync of Valkey, and holds commands; take one that BGSAVE writes"
                )
            }
            BadValue::Compressed => write!(
                f,
                "Valkey has compressed the whole file, in a form that isn't read; save it again after CONFIG SET rdbcompression yes"
            ),
            BadValue::Empty => write!(f, "the value is a collection without elements"),
            BadValue::Malformed(what) => write!(f, "malformed RDB data: {what}"),
        }
    }
}

impl std::error::Error for BadValue {}
