//! The values that an available database can't hold.

use super::held::longest_element;
use client::human::{self, printable, quoted};
use keyspace::rdb::Value;
use shard::limits::WRITE_BYTES_MAX;

/// Fails if a key can't go into `database`, which is available.
pub(crate) fn check(database: &str, key: &[u8], value: &Value) -> Result<(), String> {
    let what = match value {
        Value::Json(_) => "is a JSON document".into(),
        Value::Bloom(_) => "is a Bloom filter".into(),
        _ if !value.kind().is_mergeable() => format!("is a {}", value.kind().name()),
        _ if longest_element(value) > WRITE_BYTES_MAX => {
            format!("has an element of over {}", human::bytes(WRITE_BYTES_MAX as u64))
        }
        _ => return Ok(()),
    };
    Err(format!(
        "the key {} {what}, which the available database '{}' can't hold. Nothing was changed: name a consistent or \
         a local database with --into",
        quoted(key),
        printable(database)
    ))
}
