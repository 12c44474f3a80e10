//! Messages about the items of a file that an import can't take.

use client::human::quoted;
use keyspace::rdb::BadValue;
use keyspace::rdb::file::Skipped;

/// The line that names a skipped item of a file.
pub fn skipped_line(skipped: &Skipped) -> String {
    let what = match skipped {
        Skipped::ModuleData { module } => format!("data of the module {module} that belong to no key"),
        Skipped::ModuleValue { module, .. } => format!("a value of the module {module}"),
        Skipped::Array { .. } => "an array of Redis 8.8".into(),
        Skipped::Empty { .. } => "a collection without elements".into(),
    };
    match skipped.key() {
        Some((database, key)) => format!("NOT taken: {} of database {database}, {what}", quoted(key)),
        None => format!("NOT taken: {what}"),
    }
}

/// Explains why an RDB stream can't be read from `position` on.
pub fn unreadable(error: &BadValue, position: u64) -> String {
    match error {
        BadValue::Truncated => {
            format!("the data are truncated: what begins at byte {position} isn't there to its end")
        }
        BadValue::Checksum => format!(
            "the data are corrupt somewhere before byte {position}: they could be parsed, but the checksum doesn't match. \
             What was imported may be wrong"
        ),
        BadValue::Version(_) => format!("{error}"),
        _ if position == 0 => {
            "this is no file of Redis (dump.rdb): those begin with the letters REDIS or VALKEY. Nor is it an append-only file, or \
             either of them compressed with gzip"
                .into()
        }
        error => format!("what begins at byte {position} can't be read: {error}"),
    }
}
