//! Specs of the node and cluster commands. The gateway handles them, except MEMORY USAGE, which runs at its
//! key's shard.

use crate::args::{integer, is};
use crate::error::Error;
use crate::execute::Context;
use crate::spec::{self, Categories, Flags as F, Group, KeyFlags as K, KeySpec, Scope, Spec};

const fn node(id: u16, name: &'static str, arity: i32, group: Group) -> Spec {
    Spec::new(id, name, arity, group, Scope::Node)
}

const fn server(id: u16, name: &'static str, arity: i32) -> Spec {
    node(id, name, arity, Group::Server)
}

const fn command(id: u16, name: &'static str, arity: i32) -> Spec {
    server(id, name, arity).category(Categories::CONNECTION).flags(&[F::LOADING, F::STALE])
}

const fn config(id: u16, name: &'static str, arity: i32) -> Spec {
    server(id, name, arity).flags(&[F::ADMIN, F::NOSCRIPT, F::LOADING, F::STALE])
}

const fn slowlog(id: u16, name: &'static str, arity: i32) -> Spec {
    server(id, name, arity)
        .flags(&[F::ADMIN, F::LOADING, F::STALE])
        .tips(&["request_policy:all_nodes", "nondeterministic_output"])
}

const fn diagnostic(id: u16, name: &'static str, arity: i32) -> Spec {
    server(id, name, arity).flags(&[F::ADMIN, F::NOSCRIPT, F::LOADING, F::STALE])
}

const fn cluster(id: u16, name: &'static str, arity: i32) -> Spec {
    node(id, name, arity, Group::Cluster).flags(&[F::STALE])
}

const fn cluster_admin(id: u16, name: &'static str, arity: i32) -> Spec {
    node(id, name, arity, Group::Cluster).flags(&[F::ADMIN, F::STALE])
}

/// A manual Redis Cluster operation that is automatic here. It is rejected, and the error says what to do
/// instead.
const fn unsupported(id: u16, name: &'static str, arity: i32, since: &'static str) -> Spec {
    unsupported_with(id, name, arity, since, F::NO_ASYNC_LOADING)
}

const fn unsupported_with(id: u16, name: &'static str, arity: i32, since: &'static str, flag: F) -> Spec {
    node(id, name, arity, Group::Cluster).flags(&[F::ADMIN, F::STALE, flag]).docs(
        since,
        "O(1)",
        "Rejected: slots and replicas are placed automatically.",
    )
}

const MEMORY_KEY: &[KeySpec] = &[spec::at(2, 0, 1, &[K::RO])];
const UNORDERED: &[&str] = &["nondeterministic_output_order"];
const VARYING: &[&str] = &["nondeterministic_output"];
const VARYING_BY_NODE: &[&str] =
    &["nondeterministic_output", "request_policy:all_nodes", "response_policy:special"];
const VARYING_BY_SHARD: &[&str] =
    &["nondeterministic_output", "request_policy:all_shards", "response_policy:special"];

/// This family's entries in the command table.
pub(crate) const SPECS: &[Spec] = &[
    server(384, "info", -1)
        .flags(&[F::LOADING, F::STALE])
        .category(Categories::DANGEROUS)
        .docs("1.0.0", "O(1)", "Describes the node and the cluster.")
        .tips(VARYING_BY_SHARD),
    server(385, "time", 1)
        .flags(&[F::LOADING, F::STALE, F::FAST])
        .docs("2.6.0", "O(1)", "Returns the node's Unix time in seconds and microseconds.")
        .tips(VARYING),
    server(386, "swapdb", 3)
        .flags(&[F::WRITE, F::FAST])
        .category(Categories::KEYSPACE)
        .category(Categories::DANGEROUS)
        .docs("4.0.0", "O(N) for N clients of either", "Exchanges two databases."),
    node(387, "wait", 3, Group::Generic)
        .category(Categories::CONNECTION)
        .docs("3.0.0", "O(1)", "Waits until the connection's writes are on a number of other nodes.")
        .tips(&["request_policy:all_shards", "response_policy:agg_min"]),
    server(388, "sync", 1).flags(&[F::ADMIN, F::NOSCRIPT, F::NO_ASYNC_LOADING, F::NO_MULTI]).docs(
        "1.0.0",
        "O(N) for N keys",
        "Sends all databases as one RDB file, and then a stream of changes.",
    ),
    server(389, "psync", -3).flags(&[F::ADMIN, F::NOSCRIPT, F::NO_ASYNC_LOADING, F::NO_MULTI]).docs(
        "2.8.0",
        "O(N) for N keys",
        "Like SYNC: always a full resynchronization.",
    ),
    server(390, "replconf", -1).flags(&[F::ADMIN, F::NOSCRIPT, F::LOADING, F::STALE, F::ALLOW_BUSY]).docs(
        "3.0.0",
        "O(1)",
        "Sets the options of SYNC and PSYNC.",
    ),
    node(393, "waitaof", 4, Group::Generic)
        .flags(&[F::BLOCKING])
        .category(Categories::CONNECTION)
        .docs("7.2.0", "O(1)", "Counts the disks that are certain to have the connection's writes.")
        .tips(&["request_policy:all_shards", "response_policy:agg_min"]),
    diagnostic(391, "monitor", 1).docs("1.0.0", "O(1)", "Shows every command that this node's clients send."),
    diagnostic(392, "debug", -2).docs(
        "1.0.0",
        "Depends on the subcommand.",
        "For tests of clients and of the server.",
    ),
    server(448, "slowlog", -2)
        .docs("2.2.12", "Depends on the subcommand.", "Inspects this node's log of slow commands.")
        .with_subcommands(SLOWLOG),
    server(480, "latency", -2)
        .docs("2.8.13", "Depends on the subcommand.", "Inspects this node's latency events.")
        .with_subcommands(LATENCY),
    server(739, "lolwut", -1).flags(&[F::READONLY, F::FAST]).docs(
        "5.0.0",
        "O(1)",
        "Draws a picture, and names the release.",
    ),
    command(400, "command", -1)
        .docs("2.8.13", "O(N) for N commands", "Describes commands.")
        .tips(UNORDERED)
        .with_subcommands(COMMAND),
    server(416, "config", -2)
        .docs("2.0.0", "Depends on the subcommand.", "Reads and changes settings.")
        .with_subcommands(CONFIG),
    server(432, "memory", -2)
        .docs("4.0.0", "Depends on the subcommand.", "Inspects memory usage.")
        .with_subcommands(MEMORY),
    server(496, "sihai", -2)
        .docs("7.2.0", "Depends on the subcommand.", "Sihai's own administration commands.")
        .with_subcommands(SIHAI),
    server(912, "database", -2)
        .docs("7.2.0", "Depends on the subcommand.", "Manages databases and their modes.")
        .with_subcommands(DATABASE),
    node(512, "cluster", -2, Group::Cluster)
        .docs("3.0.0", "Depends on the subcommand.", "Describes nodes, shards and slots.")
        .with_subcommands(CLUSTER),
];

const COMMAND: &[Spec] = &[
    command(401, "command|count", 2).docs("2.8.13", "O(1)", "Counts the commands."),
    command(402, "command|info", -2)
        .docs("2.8.13", "O(N) for N commands", "Returns the arity, flags and key positions of commands.")
        .tips(UNORDERED),
    command(403, "command|docs", -2)
        .docs("7.0.0", "O(N) for N commands", "Returns the documentation of commands.")
        .tips(UNORDERED),
    command(404, "command|list", -2)
        .docs("7.0.0", "O(N) for N commands", "Lists the names of commands.")
        .tips(UNORDERED),
    command(405, "command|getkeys", -3).docs(
        "2.8.13",
        "O(N) for N arguments",
        "Finds the keys of a command.",
    ),
    command(406, "command|getkeysandflags", -3).docs(
        "7.0.0",
        "O(N) for N arguments",
        "Finds the keys of a command, and what it does to each.",
    ),
    command(407, "command|help", 2).docs("5.0.0", "O(1)", "Explains the subcommands."),
];

const CONFIG: &[Spec] = &[
    config(417, "config|get", -3).docs("2.0.0", "O(N) for N settings", "Returns settings."),
    config(418, "config|set", -4)
        .docs("2.0.0", "O(N) for N settings", "Changes settings.")
        .tips(&["request_policy:all_nodes", "response_policy:all_succeeded"]),
    config(419, "config|resetstat", 2)
        .docs("2.0.0", "O(1)", "Resets the statistics.")
        .tips(&["request_policy:all_nodes", "response_policy:all_succeeded"]),
    config(420, "config|rewrite", 2)
        .docs("2.8.0", "O(1)", "Rejected: a node's settings come from its flags and file.")
        .tips(&["request_policy:all_nodes", "response_policy:all_succeeded"]),
    server(421, "config|help", 2).flags(&[F::LOADING, F::STALE]).docs(
        "5.0.0",
        "O(1)",
        "Explains the subcommands.",
    ),
];

const MEMORY: &[Spec] = &[
    Spec::new(433, "memory|usage", -3, Group::Server, Scope::Keys)
        .flags(&[F::READONLY])
        .keys_at(MEMORY_KEY)
        .docs("4.0.0", "O(1)", "Returns how many bytes of memory a key and its value take.")
        .handler(memory_usage),
    server(434, "memory|stats", 2)
        .docs("4.0.0", "O(1)", "Breaks down the node's memory usage.")
        .tips(VARYING_BY_SHARD),
    server(435, "memory|doctor", 2)
        .docs("4.0.0", "O(1)", "Reports memory problems of the node.")
        .tips(VARYING_BY_SHARD),
    server(436, "memory|malloc-stats", 2)
        .docs("4.0.0", "Depends on the allocator.", "Returns the allocator's statistics.")
        .tips(VARYING_BY_SHARD),
    server(437, "memory|purge", 2)
        .docs("4.0.0", "Depends on the allocator.", "Returns unused memory to the operating system.")
        .tips(&["request_policy:all_shards", "response_policy:all_succeeded"]),
    server(438, "memory|help", 2).flags(&[F::LOADING, F::STALE]).docs(
        "4.0.0",
        "O(1)",
        "Explains the subcommands.",
    ),
];

const SLOWLOG: &[Spec] = &[
    slowlog(449, "slowlog|get", -2).docs("2.2.12", "O(N) for N entries", "Returns the newest entries."),
    slowlog(450, "slowlog|len", 2).docs("2.2.12", "O(1)", "Counts the entries."),
    slowlog(451, "slowlog|reset", 2).docs("2.2.12", "O(N) for N entries", "Deletes all entries."),
    server(452, "slowlog|help", 2).flags(&[F::LOADING, F::STALE]).docs(
        "6.2.0",
        "O(1)",
        "Explains the subcommands.",
    ),
];

const LATENCY: &[Spec] = &[
    diagnostic(481, "latency|latest", 2)
        .docs("2.8.13", "O(1)", "Returns the newest sample of each event.")
        .tips(VARYING_BY_NODE),
    diagnostic(482, "latency|history", 3)
        .docs("2.8.13", "O(1)", "Returns the samples of an event.")
        .tips(VARYING_BY_NODE),
    diagnostic(483, "latency|reset", -2)
        .docs("2.8.13", "O(1)", "Deletes the samples of some events, or of all.")
        .tips(&["request_policy:all_nodes", "response_policy:agg_sum"]),
    diagnostic(484, "latency|graph", 3)
        .docs("2.8.13", "O(1)", "Draws the samples of an event.")
        .tips(VARYING_BY_NODE),
    diagnostic(485, "latency|doctor", 2)
        .docs("2.8.13", "O(1)", "Reports latency problems and their causes.")
        .tips(VARYING_BY_NODE),
    diagnostic(486, "latency|histogram", -2)
        .docs("7.0.0", "O(N) for N commands", "Returns latency histograms of commands.")
        .tips(VARYING_BY_NODE),
    server(487, "latency|help", 2).flags(&[F::LOADING, F::STALE]).docs(
        "2.8.13",
        "O(1)",
        "Explains the subcommands.",
    ),
];

const SIHAI: &[Spec] = &[
    server(497, "sihai|status", 2)
        .flags(&[F::LOADING, F::STALE])
        .docs("7.2.0", "O(N) for N nodes and shards", "Describes the cluster as this node sees it, as JSON.")
        .tips(VARYING),
    server(498, "sihai|remove", -4).flags(&[F::ADMIN, F::NOSCRIPT]).docs(
        "7.2.0",
        "O(N) for N replicas on the node",
        "NODE <id> [FORCE] [OVERCOMMIT]: removes a node from the cluster, and rebuilds its replicas elsewhere.",
    ),
    server(919, "sihai|gather", -3)
        .flags(&[F::ADMIN, F::NOSCRIPT, F::LOADING, F::STALE, F::SKIP_SLOWLOG, F::NO_MULTI])
        .docs(
            "7.2.0",
            "O(N) for N nodes",
            "STATUS | HISTORY [<since-unix-ms>] | TRANSACTIONS | SLOWLOG | CLIENTS: collects every node's report, as JSON.",
        )
        .tips(VARYING),
    server(990, "sihai|backup", -3).flags(&[F::ADMIN, F::NOSCRIPT, F::NO_MULTI, F::SKIP_MONITOR]).docs(
        "7.2.0",
        "O(N) for N bytes in the reply",
        "OPEN | READ | START <url> <full-every-ms> <keep-ms> [<option> <value> ...] | STOP: the steps of 'sihai backup'.",
    ),
    server(991, "sihai|restore", -3).flags(&[F::ADMIN, F::NOSCRIPT, F::NO_MULTI, F::SKIP_SLOWLOG, F::SKIP_MONITOR]).docs(
        "7.2.0",
        "O(N) for N bytes in the arguments",
        "NOTE | FIT <sizes> | REVISIONS <shard> <floor> | CATALOG <change>: the steps of 'sihai restore'.",
    ),
    server(992, "sihai|verify", 2).flags(&[F::ADMIN, F::NOSCRIPT, F::NO_MULTI]).docs(
        "7.2.0",
        "O(1)",
        "Starts a comparison of all replicas, and returns the number by which SIHAI STATUS reports it.",
    ),
    server(993, "sihai|leader", 4).flags(&[F::ADMIN, F::NOSCRIPT, F::NO_MULTI]).docs(
        "7.2.0",
        "O(1)",
        "<shard> <node>: makes that node the shard's preferred leader.",
    ),
    server(995, "sihai|split", -3).flags(&[F::ADMIN, F::NOSCRIPT, F::NO_MULTI]).docs(
        "7.2.0",
        "O(N) for N keys in the shard",
        "<shard> [AT <slot>]: begins to split the shard, and returns the number of the new one.",
    ),
    server(996, "sihai|move", -5).flags(&[F::ADMIN, F::NOSCRIPT, F::NO_MULTI]).docs(
        "7.2.0",
        "O(1)",
        "<shard> <from> <to> [OVERCOMMIT]: begins to move the shard's replica from one node to another.",
    ),
    server(994, "sihai|rebuild", 3).flags(&[F::ADMIN, F::NOSCRIPT, F::NO_MULTI]).docs(
        "7.2.0",
        "O(1)",
        "<shard>|LOCAL: sets this node's files aside, replaces its replica or its damaged local group, and returns their path.",
    ),
    server(499, "sihai|help", 2).flags(&[F::LOADING, F::STALE]).docs(
        "7.2.0",
        "O(1)",
        "Explains the subcommands.",
    ),
];

const DATABASE: &[Spec] = &[
    server(913, "database|create", -3).flags(&[F::ADMIN, F::NOSCRIPT]).docs(
        "7.2.0",
        "O(N) for N shards or nodes",
        "<name> MODE consistent|available|local [INDEX <n>]: creates a database; returns the number to SELECT.",
    ),
    server(914, "database|list", 2).docs("7.2.0", "O(N) for N databases", "Lists the databases with their modes."),
    server(915, "database|info", 3).docs(
        "7.2.0",
        "O(N) for N nodes",
        "<name>: describes a database, and what other nodes lack of it.",
    ),
    server(916, "database|drop", -3).flags(&[F::ADMIN, F::NOSCRIPT]).category(Categories::KEYSPACE).docs(
        "7.2.0",
        "O(N) for N shards or nodes",
        "<name> [FORCE]: deletes an empty database; with FORCE, also one that has keys.",
    ),
    server(917, "database|mode", 4).flags(&[F::ADMIN, F::NOSCRIPT]).docs(
        "7.2.0",
        "O(N) for N shards or nodes",
        "<name> consistent|available|local: gives an empty database another mode.",
    ),
    server(997, "database|set", -5).flags(&[F::ADMIN, F::NOSCRIPT]).docs(
        "7.2.0",
        "O(1)",
        "<name> [MAXMEMORY <bytes>] [MAXMEMORY-POLICY <policy>|default]: limits a database's memory on each node.",
    ),
    server(918, "database|help", 2).flags(&[F::LOADING, F::STALE]).docs(
        "7.2.0",
        "O(1)",
        "Explains the subcommands.",
    ),
];

const CLUSTER: &[Spec] = &[
    cluster(513, "cluster|info", 2).docs("3.0.0", "O(1)", "Returns the cluster's state.").tips(VARYING),
    cluster(514, "cluster|myid", 2).docs("3.0.0", "O(1)", "Returns the node's name."),
    cluster(515, "cluster|nodes", 2)
        .docs("3.0.0", "O(N) for N nodes", "Lists the nodes in the format of Redis's cluster file.")
        .tips(VARYING),
    cluster(516, "cluster|slots", 2)
        .flags(&[F::LOADING])
        .docs("3.0.0", "O(N) for N ranges of slots", "Lists which nodes serve which slots.")
        .tips(VARYING),
    cluster(517, "cluster|shards", 2)
        .flags(&[F::LOADING])
        .docs("7.0.0", "O(N) for N nodes", "Lists the shards with their slots and nodes.")
        .tips(VARYING),
    cluster(518, "cluster|keyslot", 3).docs("3.0.0", "O(N) for N bytes of key", "Returns the slot of a key."),
    cluster(519, "cluster|countkeysinslot", 3).docs("3.0.0", "O(N) for N keys", "Counts the keys of a slot."),
    cluster(520, "cluster|getkeysinslot", 4)
        .docs("3.0.0", "O(N) for N keys returned", "Returns keys of a slot.")
        .tips(VARYING),
    cluster(811, "cluster|slot-stats", -4)
        .docs("8.2.0", "O(N) for N slots", "Counts the keys of a range of slots, or finds the fullest slots.")
        .tips(VARYING),
    cluster(522, "cluster|myshardid", 2)
        .docs("7.2.0", "O(1)", "Returns the id of the node's shard.")
        .tips(VARYING),
    cluster(880, "cluster|links", 2)
        .docs("7.0.0", "O(N) for N nodes", "Lists the links to other nodes, without their details.")
        .tips(VARYING),
    cluster_admin(881, "cluster|replicas", 3)
        .docs("5.0.0", "O(1)", "Lists the replicas of a node: every node takes writes, so there are none.")
        .tips(VARYING),
    cluster_admin(882, "cluster|slaves", 3)
        .docs("3.0.0", "O(1)", "The old name of CLUSTER REPLICAS.")
        .tips(VARYING),
    cluster_admin(883, "cluster|count-failure-reports", 3)
        .docs("3.0.0", "O(1)", "Returns 0: nodes don't exchange failure reports.")
        .tips(VARYING),
    unsupported(884, "cluster|addslots", -3, "3.0.0"),
    unsupported(885, "cluster|addslotsrange", -4, "7.0.0"),
    unsupported(886, "cluster|bumpepoch", 2, "3.0.0").tips(VARYING),
    unsupported(887, "cluster|delslots", -3, "3.0.0"),
    unsupported(888, "cluster|delslotsrange", -4, "7.0.0"),
    unsupported(889, "cluster|failover", -2, "3.0.0"),
    unsupported(890, "cluster|flushslots", 2, "3.0.0"),
    unsupported(891, "cluster|forget", 3, "3.0.0"),
    unsupported(892, "cluster|meet", -4, "3.0.0"),
    unsupported(893, "cluster|replicate", 3, "3.0.0"),
    unsupported_with(894, "cluster|reset", -2, "3.0.0", F::NOSCRIPT),
    unsupported(895, "cluster|saveconfig", 2, "3.0.0"),
    unsupported(896, "cluster|set-config-epoch", 3, "3.0.0"),
    unsupported(897, "cluster|setslot", -4, "3.0.0"),
    cluster(521, "cluster|help", 2).flags(&[F::LOADING]).docs("5.0.0", "O(1)", "Explains the subcommands."),
];

fn memory_usage(c: &mut Context<'_>) -> Result<(), Error> {
    // SAMPLES is validated and ignored: a value's memory accounting is always exact.
    let (options, rest) = c.args[3..].as_chunks::<2>();
    for [option, samples] in options {
        if !is(option, "samples") || integer(samples)? < 0 {
            return Err(Error::Syntax);
        }
    }
    if !rest.is_empty() {
        return Err(Error::Syntax);
    }
    match c.db.key_info(c.args[2]) {
        Some(facts) => c.reply.count(facts.memory_bytes),
        None => c.reply.null(),
    }
    Ok(())
}

/// Validates the numbers of disks that WAITAOF asks for. The error is the text of the reply.
pub fn check_waitaof(own: &[u8], replicas: &[u8]) -> Result<(), &'static str> {
    if !crate::args::integer(own).is_ok_and(|own| (0..=1).contains(&own)) {
        return Err("ERR value is out of range, value must between 0 and 1");
    }
    match crate::args::integer(replicas) {
        Ok(0..) => Ok(()),
        _ => Err("ERR value is out of range, must be positive"),
    }
}

/// Writes the reply to WAITAOF. `disks` hold all acknowledged writes, and one of them counts as the local
/// disk.
pub fn write_waitaof_reply(disks: u64, reply: &mut resp::Writer<'_>) {
    reply.array(2);
    reply.count(disks.min(1));
    reply.count(disks.saturating_sub(1));
}
