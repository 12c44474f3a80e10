//! The commands that differ from Redis's, from which the table in `docs/compatibility.md` is generated.

use std::fmt::Write as _;

/// User-visible differences from Redis, by command or container, sorted by name. Differences shared by many
/// commands (keys on several shards, cluster-wide commands) are described once, in the document itself.
const DIFFERENCES: &[(&str, &str)] = &[
    (
        "acl",
        "Users are cluster-wide and always persisted: `SAVE` does nothing, and `LOAD` is rejected. `LOG` is \
         per node.",
    ),
    ("bgrewriteaof", "Does nothing: the log is compacted automatically."),
    ("bgsave", "Does nothing: acknowledged writes are already on disk. `sihai export` writes an RDB file."),
    ("bitfield", "`OVERFLOW SAT` saturates at the type's limits even where a 64-bit sum would wrap."),
    (
        "blpop",
        "These rules hold for all blocking commands. The timeout doesn't end a pop that is being committed, \
         or the wait for an earlier client's pop. `UNKNOWN` is sent only without a quorum. An element popped for a client that has \
         disconnected or got `UNKNOWN` is requeued with the key's TTL; a failed requeue is logged. Nil \
         always means that the keys were empty: if that can't be established within `request-timeout` after \
         the timeout, the reply is `TRYAGAIN`. A hexadecimal timeout is rejected.",
    ),
    (
        "client",
        "`TRACKING` follows this node's replicas, so it survives leader changes. A write through the same \
         node is invalidated with its reply, one through another node slightly later, and some twice. For a \
         shard without a replica on the node, every reply is followed by its invalidation. `FLUSHDB` and \
         `FLUSHALL` may invalidate once per shard. `REDIRECT` and `PAUSE` are per node. So are `LIST` and \
         `KILL`, unless [`cluster-emulation`](clients.md#cluster-mode) is `no`. `NO-TOUCH` is accepted and has no \
         effect.",
    ),
    (
        "cluster",
        "`MOVED` is never sent. The descriptive subcommands work, unless `cluster-emulation` is `no`. Those that \
         move slots or nodes are rejected: placement is automatic. `COUNTKEYSINSLOT` and `GETKEYSINSLOT` \
         scan all keys of an available or local database. `SLOT-STATS` has only `key-count`.",
    ),
    (
        "clusterscan",
        "From Valkey 9.1. Any node continues any cursor. It can't be part of a transaction or a script.",
    ),
    ("command", "`COMMAND DOCS` has no `history`."),
    (
        "commandlog",
        "From Valkey. Per node. The entry of a large reply may have only the command's name and first key.",
    ),
    (
        "config",
        "Parameters are cluster-wide, per node, read-only or ignored: see \
         [configuration](configuration.md#config-parameters). `REWRITE` is rejected.",
    ),
    ("database", "Not in Redis: see [commands](commands.md#database)."),
    (
        "debug",
        "Supports `ERROR`, `SLEEP` (which blocks only its client), `SET-ACTIVE-EXPIRE` and \
         `STRINGMATCH-LEN`, and adds [`JOURNEY`, `ISOLATE`, `DROP` and `DELAY`](commands.md#debug-journey). \
         Other subcommands are rejected.",
    ),
    ("eval", "Runs atomically, on keys of any shards: see [scripts](#scripts)."),
    (
        "evalsha",
        "Scripts from `SCRIPT LOAD` are known to all nodes; those from `EVAL`, only to the node that ran \
         them.",
    ),
    (
        "exec",
        "Commands that the node itself handles (`CONFIG SET`, `ACL SETUSER`, `PUBLISH` …) run one by one, \
         right after the commands on keys.",
    ),
    ("failover", "Rejected: failover is automatic."),
    (
        "fcall_ro",
        "With `ALLSHARDS` in place of the key count, it runs on every shard: see [functions](jobs.md#functions-over-all-shards).",
    ),
    ("flushall", "Empties all databases that have the selected database's mode."),
    ("ft.create", "For all `FT` commands: see [search](search.md#differences-from-redis)."),
    (
        "function",
        "Libraries are cluster-wide and persistent. A library is loaded for each call, so its variables are \
         reset. `STATS` and `KILL` are per node, and a killed function has no effect.",
    ),
    (
        "hgetall",
        "Fields keep their insertion order up to 128 fields, with names and values of up to 127 bytes and 18 KiB \
         in all, whatever `hash-max-listpack-*` says.",
    ),
    ("hotkeys", "Covers this node's clients. `CPU` is the time from a command's arrival to its reply."),
    (
        "info",
        "Has the sections and fields that apply here, plus `Transactions` and `Sihai`. Memory and `keysizes` \
         are those of this node's replicas. `keyspace_hits` and `keyspace_misses` count only read-only commands \
         outside scripts, on the node that executes them. \
         `keysizes` isn't a default section, and above 20,000 keys in a database it is estimated from that many.",
    ),
    ("job", "Not in Redis: see [jobs](jobs.md)."),
    ("lastsave", "Returns the current time: acknowledged writes are already on disk."),
    (
        "latency",
        "Per node. A command is timed from its arrival to its reply, including replication. \
         `aof-fsync-always` is the time of a disk write. Histogram buckets are powers of two.",
    ),
    ("lolwut", "Draws a different picture."),
    ("memory", "`USAGE` is exact and ignores `SAMPLES`. `STATS` has the fields that apply here."),
    (
        "migrate",
        "A key that changes during the transfer isn't deleted, and the reply says so. At most 256 MiB per \
         call.",
    ),
    ("module", "Loading is rejected. `LIST` names `ReJSON`, `bf` and `search`, which are built in."),
    (
        "monitor",
        "Shows the commands of this node's clients when they are submitted, so also those of a transaction that \
         `WATCH` then aborts. The commands of a script appear once it has committed.",
    ),
    (
        "multi",
        "Takes up to 1 GiB of commands (`write-bytes-max`). `RANDOMKEY` can't share a transaction with \
         a command that combines keys of several shards (`RENAME`, `LMOVE`).",
    ),
    (
        "object",
        "`ENCODING` depends only on the current value, not on its history. `REFCOUNT` is 1. \
         [`REVISION`](commands.md#object-revision) is an addition.",
    ),
    ("pexpiretime", "Counts as neither a keyspace hit nor a miss."),
    ("pfadd", "`hll-sparse-max-bytes` is fixed at 3000."),
    ("pfcount", "Never caches the cardinality in the value."),
    ("pfdebug", "`GETREG` doesn't change the encoding."),
    (
        "psync",
        "Like `SYNC`. A replica continues only at the same node, with the id of its `FULLRESYNC` reply, which differs \
         from `master_replid`.",
    ),
    ("readonly", "Accepted, and changes nothing: reads stay linearizable."),
    (
        "replconf",
        "Takes `capa`, `ack`, `listening-port`, `version`, `rdb-only` and `rdb-filter-only`, and adds \
         `rdb-version`. After `PSYNC` with `capa eof`, the stream of changes starts at the first `ACK`.",
    ),
    ("replicaof", "Only `NO ONE` is accepted. `sihai import --from` copies another server."),
    (
        "restore",
        "Takes dumps of Redis up to 8.10 and of Valkey up to 9.2, except arrays, path hashes and the values of other modules. Drops modules' key metadata.",
    ),
    ("role", "`master`, since every node takes writes; `slave` on a node that is cut off or draining."),
    ("save", "Only resets `rdb_changes_since_last_save`: acknowledged writes are already on disk."),
    ("scan", "Adds `SLOTS from to`: see [commands](commands.md#scan-slots)."),
    (
        "script",
        "`LOAD` and `FLUSH` are cluster-wide and persistent. `KILL` stops this node's scripts, even after \
         they have written, and none of their writes takes effect. `DEBUG YES` is rejected.",
    ),
    ("sentinel", "Every node answers the subcommands that [clients](clients.md) use, for any name."),
    ("shutdown", "Drains the node first. `SAVE`, `NOSAVE`, `NOW` and `FORCE` make no difference."),
    ("sihai", "Not in Redis: see [commands](commands.md#sihai)."),
    ("slaveof", "Like `REPLICAOF`."),
    ("slowlog", "Per node. A command is timed from its arrival to its reply, including replication."),
    (
        "sync",
        "Sends an RDB file of all shards and then, if the node has a replica of each, a stream of changes: \
         see [export](export.md). After `REPLCONF rdb-only 1`, only the file. Without \
         `REPLCONF capa eof`, the file is limited to 64 MiB.",
    ),
    (
        "wait",
        "Returns at once the number of other nodes that are certain to have the connection's writes on \
         disk: a majority minus the leader. In an available database it waits, as in Redis.",
    ),
    (
        "waitaof",
        "Never waits for replicas. Of the disks that are certain to have an acknowledged write, one counts \
         as local and the others as replicas.",
    ),
    (
        "xadd",
        "`~` trims as in `XTRIM`. `IDMPAUTO` has another digest, so it doesn't recognize a message that Redis took.",
    ),
    ("xinfo", "The field of `XNACK` appears only once that was used."),
    ("xnack", "Released entries are claimed in the order of their ids."),
    (
        "xreadgroup",
        "`CLAIM` looks at all pending entries of the group. A blocked client notices idle ones up to a second late.",
    ),
    (
        "xtrim",
        "`~` trims in steps of up to 100 entries or 4 KiB, whatever `stream-node-max-entries` says. A step is no \
         longer than a `MAXLEN` of 10 or more.",
    ),
];

/// The generated part of the document: a table with one row for each command that differs.
pub fn document() -> String {
    let mut text = String::from("| command | difference |\n|---|---|\n");
    for (name, difference) in DIFFERENCES {
        // Writing to a `String` can't fail.
        let _ = writeln!(text, "| `{}` | {difference} |", name.to_ascii_uppercase());
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::table::COMMANDS;

    #[test]
    fn differences_are_sorted_and_name_existing_commands() {
        for (name, _) in DIFFERENCES {
            assert!(COMMANDS.iter().any(|spec| spec.name == *name), "{name}");
        }
        assert!(DIFFERENCES.is_sorted_by_key(|(name, _)| *name), "in order, so that each is found");
    }

    #[test]
    fn only_commands_that_differ_have_a_row() {
        let text = document();
        for spec in &COMMANDS {
            let rows = text.matches(&format!("\n| `{}` |", spec.name.to_ascii_uppercase())).count();
            let differs = DIFFERENCES.iter().any(|(name, _)| *name == spec.name);
            assert_eq!(rows, usize::from(differs), "{}", spec.name);
        }
    }
}
