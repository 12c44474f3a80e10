//! Messages about the items that an import skips, and about behaviour that differs at the target.

use crate::load::sender::Target;
use client::errln;
use client::human::quoted;
use keyspace::rdb::BadValue;
use keyspace::rdb::file::Skipped;

/// The type under which Redis stores the definitions of its search indexes.
const INDEX_MODULE: &str = "ft_index0";

/// The advice for an index that wasn't imported.
pub const CREATE_INDEXES: &str = "Send FT.CREATE and FT.ALIASADD again: Sihai indexes the imported keys";

/// The advice after a copy of a running server has failed. `--replace` would keep the keys that the origin
/// has deleted meanwhile.
pub const START_OVER: &str = "empty the copied databases of the target with FLUSHDB, and import again";

/// The error for a copy that no longer equals its origin, for this reason.
pub fn inexact(reason: impl std::fmt::Display) -> String {
    format!("{reason}. The copy is no longer exact: {START_OVER}")
}

/// The line that names a skipped item of a file.
pub fn skipped_line(skipped: &Skipped) -> String {
    let what = match skipped {
        Skipped::ModuleData { module } if module == INDEX_MODULE => {
            format!("the definitions of search indexes. {CREATE_INDEXES}")
        }
        Skipped::ModuleData { module } => format!("data of the module {module} that belong to no key"),
        Skipped::ModuleValue { module, .. } => format!("a value of the module {module}"),
        Skipped::Array { .. } => "an array of Redis 8.8".into(),
        Skipped::PathHash { .. } => "a path hash of Valkey 9.2".into(),
        Skipped::KeyMetadata => "the metadata that modules have attached to keys. The keys are taken".into(),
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
        BadValue::Version(_) => format!("{error}. It takes a newer release of Sihai"),
 BadValue::Compressed => format!("{error}, or import with --from"),
        _ if position == 0 => {
            "this is no file of Redis (dump.rdb): those begin with the letters REDIS or VALKEY. Nor is it an append-only file, or \
             either of them compressed with gzip"
                .into()
        }
        error => format!("what begins at byte {position} can't be read: {error}"),
    }
}

/// Advises once to set `cluster-emulation no` for a standalone source, unless the target has that setting.
pub fn warn_of_cluster_detection(target: Option<&Target>) {
    static ONCE: std::sync::Once = std::sync::Once::new();
    ONCE.call_once(|| warn_unless_disabled(target));
}

fn warn_unless_disabled(target: Option<&Target>) {
    let reply = target.and_then(|target| target.connect().ok()?.call(&[b"CLUSTER", b"INFO"]).ok());
    if !reply.is_some_and(|reply| matches!(reply, resp::Frame::Error(text) if text.ends_with(b"disabled"))) {
        errln!(
            "The source is standalone, but Sihai answers CLUSTER INFO. A program that takes that for a Redis Cluster, \
             such as JuiceFS, looks for its keys under other names: CONFIG SET cluster-emulation no for it"
        );
    }
}
