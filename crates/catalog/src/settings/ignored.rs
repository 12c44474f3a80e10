//! Redis parameters that have no effect here: the parameters of Redis's files, replication and processes.
//!
//! The parameters are validated as in Redis, stored in the catalog and shown, so that tools read back the
//! values they set. A parameter doesn't belong here if ignoring it would break a guarantee.

use super::ClusterParameter;
use crate::settings::parse::{boolean, integer, size, yes_no};

/// The empty value that these parameters configure.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Ignored;

/// The parameters that CONFIG GET shows only when they are requested by their exact name.
pub const HIDDEN: [&str; 3] =
    ["key-load-delay", "loading-process-events-interval-bytes", "rdb-key-save-delay"];

/// `yes` or `no`.
macro_rules! flag {
    ($key:literal, $alias:literal, $default:literal) => {
        ClusterParameter {
            key: $key,
            alias: $alias,
            read: |value| boolean(value).map(yes_no),
            show: |_| $default.to_string(),
            set: |_, _| {},
        }
    };
}

/// An integer within bounds.
macro_rules! number {
    ($key:literal, $alias:literal, $default:literal, $least:expr, $most:expr) => {
        ClusterParameter {
            key: $key,
            alias: $alias,
            read: |value| integer(value, $least, $most).map(|number| number.to_string()),
            show: |_| $default.to_string(),
            set: |_, _| {},
        }
    };
}

/// A number of bytes with an optional unit.
macro_rules! bytes {
    ($key:literal, $default:literal) => {
        ClusterParameter {
            key: $key,
            alias: "",
            read: |value| {
                let bytes = size(value).ok_or("argument must be a memory value")?;
                Ok(bytes.to_string())
            },
            show: |_| $default.to_string(),
            set: |_, _| {},
        }
    };
}

/// One of several words.
macro_rules! word {
    ($key:literal, $default:literal, $words:expr) => {
        ClusterParameter {
            key: $key,
            alias: "",
            read: |value| one_of(&$words, value),
            show: |_| $default.to_string(),
            set: |_, _| {},
        }
    };
}

/// Any text.
macro_rules! text {
    ($key:literal, $default:literal, $read:expr) => {
        ClusterParameter { key: $key, alias: "", read: $read, show: |_| $default.to_string(), set: |_, _| {} }
    };
}

const INT_MAX: u64 = i32::MAX as u64;

const LONG_MAX: u64 = i64::MAX as u64;

/// The parameters that have no effect.
pub static PARAMETERS: [ClusterParameter<Ignored>; 56] = [
    number!("active-defrag-cycle-max", "", "25", 1, 99),
    number!("active-defrag-cycle-min", "", "1", 1, 99),
    bytes!("active-defrag-ignore-bytes", "104857600"),
    number!("active-defrag-max-scan-fields", "", "1000", 1, LONG_MAX),
    number!("active-defrag-threshold-lower", "", "10", 0, 1000),
    number!("active-defrag-threshold-upper", "", "100", 0, 1000),
    text!("activedefrag", "no", parse_activedefrag),
    flag!("activerehashing", "", "yes"),
    flag!("aof-load-truncated", "", "yes"),
    flag!("aof-rewrite-incremental-fsync", "", "yes"),
    flag!("aof-timestamp-enabled", "", "no"),
    flag!("aof-use-rdb-preamble", "", "yes"),
    bytes!("auto-aof-rewrite-min-size", "67108864"),
    number!("auto-aof-rewrite-percentage", "", "100", 0, INT_MAX),
    flag!("dynamic-hz", "", "yes"),
    number!("hz", "", "10", 0, INT_MAX),
    flag!("jemalloc-bg-thread", "", "yes"),
    number!("key-load-delay", "", "0", 0, INT_MAX),
    flag!("latency-tracking", "", "yes"),
    // Large values are always freed incrementally.
    flag!("lazyfree-lazy-eviction", "", "yes"),
    flag!("lazyfree-lazy-expire", "", "yes"),
    flag!("lazyfree-lazy-server-del", "", "yes"),
    flag!("lazyfree-lazy-user-del", "", "yes"),
    flag!("lazyfree-lazy-user-flush", "", "yes"),
    bytes!("loading-process-events-interval-bytes", "2097152"),
    word!("loglevel", "notice", ["debug", "verbose", "notice", "warning", "nothing"]),
    text!("masterauth", "", parse_masterauth),
    text!("masteruser", "", |value| Ok(value.to_string())),
    number!("min-replicas-max-lag", "min-slaves-max-lag", "10", 0, INT_MAX),
    flag!("no-appendfsync-on-rewrite", "", "no"),
    word!("propagation-error-behavior", "ignore", ["ignore", "panic", "panic-on-replicas"]),
    number!("rdb-key-save-delay", "", "0", 0, INT_MAX),
    flag!("rdb-save-incremental-fsync", "", "yes"),
    flag!("rdbcompression", "", "yes"),
    flag!("repl-disable-tcp-nodelay", "", "no"),
    word!("repl-diskless-load", "disabled", ["disabled", "on-empty-db", "swapdb", "flushdb"]),
    flag!("repl-diskless-sync", "", "yes"),
    number!("repl-diskless-sync-delay", "", "5", 0, INT_MAX),
    number!("repl-diskless-sync-max-replicas", "", "0", 0, INT_MAX),
    number!("repl-ping-replica-period", "repl-ping-slave-period", "10", 1, INT_MAX),
    number!("repl-timeout", "", "60", 1, INT_MAX),
    flag!("replica-announced", "", "yes"),
    flag!("replica-ignore-disk-write-errors", "", "no"),
    flag!("replica-lazy-flush", "slave-lazy-flush", "yes"),
    number!("replica-priority", "slave-priority", "100", 0, INT_MAX),
    flag!("replica-read-only", "slave-read-only", "yes"),
    flag!("replica-serve-stale-data", "slave-serve-stale-data", "yes"),
    word!("sanitize-dump-payload", "no", ["no", "yes", "clients"]),
    text!("save", "", parse_save_points),
    text!("shutdown-on-sigint", "default", parse_shutdown_options),
    text!("shutdown-on-sigterm", "default", parse_shutdown_options),
    number!("shutdown-timeout", "", "10", 0, INT_MAX),
    flag!("stop-writes-on-bgsave-error", "", "yes"),
    // Streams have no nodes. Approximate trimming behaves as with the default node size.
    number!("stream-node-max-entries", "", "100", 0, LONG_MAX),
    number!("tcp-keepalive", "", "300", 0, INT_MAX),
    number!("watchdog-period", "", "0", 0, INT_MAX),
];

/// Parses one of these words, ignoring case.
fn one_of(words: &[&str], value: &str) -> Result<String, String> {
    let found = words.iter().find(|word| value.eq_ignore_ascii_case(word));
    let error = || format!("argument(s) must be one of the following: {}", words.join(", "));
    found.map(|word| (*word).to_string()).ok_or_else(error)
}

/// Accepts only `no`: memory isn't allocated in a way that active defragmentation could use.
fn parse_activedefrag(value: &str) -> Result<String, String> {
    match boolean(value)? {
        false => Ok(yes_no(false)),
        true => {
            Err("Active defragmentation cannot be enabled: memory is not allocated as it would need"
                .to_string())
        }
    }
}

/// Accepts only the empty string, so that an unused secret isn't stored.
fn parse_masterauth(value: &str) -> Result<String, String> {
    if value.is_empty() {
        Ok(String::new())
    } else {
        Err("this node never replicates from a master, so no password for one is stored".to_string())
    }
}

/// Parses a list of SHUTDOWN options.
fn parse_shutdown_options(value: &str) -> Result<String, String> {
    const OPTIONS: [&str; 5] = ["default", "save", "nosave", "now", "force"];
    let words = value.split_whitespace().map(|word| one_of(&OPTIONS, word));
    Ok(words.collect::<Result<Vec<_>, _>>()?.join(" "))
}

/// Parses pairs of seconds and changes. An empty list is valid.
fn parse_save_points(value: &str) -> Result<String, String> {
    let numbers: Vec<&str> = value.split_whitespace().collect();
    let are_pairs = numbers.len().is_multiple_of(2);
    let is_valid =
        |(at, number): (usize, &&str)| number.parse::<u32>().is_ok_and(|number| at % 2 == 1 || number >= 1);
    if !are_pairs || !numbers.iter().enumerate().all(is_valid) {
        return Err("Invalid save parameters".to_string());
    }
    Ok(numbers.join(" "))
}
