//! Specs of the script and function commands. A script runs in a workspace, usually at the leader of its
//! first key, on values fetched from the shards. Libraries are stored in the meta group.

use crate::spec::{Flags as F, Group, KeyFlags as K, KeySpec, Scope, Spec, counted};

const CHANGED: &[KeySpec] = &[counted(2, 1, &[K::RW, K::ACCESS, K::UPDATE])];
const READ: &[KeySpec] = &[counted(2, 1, &[K::RO, K::ACCESS])];

const fn script(id: u16, name: &'static str) -> Spec {
    Spec::new(id, name, -3, Group::Scripting, Scope::Script)
        .flags(&[
            F::NOSCRIPT,
            F::STALE,
            F::SKIP_MONITOR,
            F::MAY_REPLICATE,
            F::NO_MANDATORY_KEYS,
            F::MOVABLEKEYS,
        ])
        .keys_at(CHANGED)
}

const fn script_ro(id: u16, name: &'static str) -> Spec {
    Spec::new(id, name, -3, Group::Scripting, Scope::Script)
        .flags(&[F::READONLY, F::NOSCRIPT, F::STALE, F::SKIP_MONITOR, F::NO_MANDATORY_KEYS, F::MOVABLEKEYS])
        .keys_at(READ)
}

const fn node(id: u16, name: &'static str, arity: i32) -> Spec {
    Spec::new(id, name, arity, Group::Scripting, Scope::Node).flags(&[F::NOSCRIPT])
}

const ALL_NODES: &[&str] = &["request_policy:all_nodes", "response_policy:all_succeeded"];
const ALL_SHARDS: &[&str] = &["request_policy:all_shards", "response_policy:all_succeeded"];
const ONE_OF_ALL: &[&str] = &["request_policy:all_shards", "response_policy:one_succeeded"];

/// This family's entries in the command table.
pub(crate) const SPECS: &[Spec] = &[
    script(900, "eval").docs(
        "2.6.0",
        "Depends on the script.",
        "script numkeys [key …] [arg …]: runs a Lua script.",
    ),
    script(901, "evalsha").docs(
        "2.6.0",
        "Depends on the script.",
        "sha1 numkeys [key …] [arg …]: runs a script that was run or loaded before.",
    ),
    script_ro(902, "eval_ro").docs(
        "7.0.0",
        "Depends on the script.",
        "script numkeys [key …] [arg …]: runs a script that only reads.",
    ),
    script_ro(903, "evalsha_ro").docs(
        "7.0.0",
        "Depends on the script.",
        "sha1 numkeys [key …] [arg …]: runs a script that was run or loaded before, and only reads.",
    ),
    script(904, "fcall").docs(
        "7.0.0",
        "Depends on the function.",
        "function numkeys [key …] [arg …]: runs a function of a library.",
    ),
    script_ro(905, "fcall_ro").docs(
        "7.0.0",
        "Depends on the function.",
        "function numkeys [key …] [arg …]: runs a function that only reads.",
    ),
    Spec::new(930, "script", -2, Group::Scripting, Scope::Node)
        .docs("2.6.0", "Depends on the subcommand.", "Scripts that can be run by their SHA-1.")
        .with_subcommands(&[
            node(931, "script|load", 3)
                .flags(&[F::STALE])
                .docs(
                    "2.6.0",
                    "O(N) for N bytes",
                    "script: stores a script on all nodes, and returns its SHA-1.",
                )
                .tips(ALL_NODES),
            node(932, "script|exists", -3)
                .docs("2.6.0", "O(N) for N scripts", "sha1 …: says which scripts are known.")
                .tips(&["request_policy:all_shards", "response_policy:agg_logical_and"]),
            node(937, "script|show", 3).docs("8.0.0", "O(1)", "sha1: returns the source of a script."),
            node(933, "script|flush", -2)
                .docs("2.6.0", "O(N) for N scripts", "[ASYNC | SYNC]: deletes all scripts, on all nodes.")
                .tips(ALL_NODES),
            node(934, "script|kill", 2)
                .flags(&[F::ALLOW_BUSY])
                .docs("2.6.0", "O(1)", "Stops the scripts that run on this node, and discards their writes.")
                .tips(ONE_OF_ALL),
            node(935, "script|debug", 3).docs(
                "3.2.0",
                "O(1)",
                "NO; YES and SYNC are rejected: there is no debugger.",
            ),
            Spec::new(936, "script|help", 2, Group::Scripting, Scope::Node)
                .flags(&[F::LOADING, F::STALE])
                .docs("5.0.0", "O(1)", "Explains the subcommands."),
        ]),
    Spec::new(940, "function", -2, Group::Scripting, Scope::Node)
        .docs("7.0.0", "Depends on the subcommand.", "Libraries of functions.")
        .with_subcommands(&[
            node(941, "function|load", -3)
                .flags(&[F::WRITE, F::DENYOOM])
                .docs("7.0.0", "O(1)", "[REPLACE] code: stores a library on all nodes, persistently.")
                .tips(ALL_SHARDS),
            node(942, "function|delete", 3)
                .flags(&[F::WRITE])
                .docs("7.0.0", "O(1)", "library: deletes a library.")
                .tips(ALL_SHARDS),
            node(943, "function|list", -2)
                .docs(
                    "7.0.0",
                    "O(N) for N functions",
                    "[LIBRARYNAME pattern] [WITHCODE]: lists libraries and their functions.",
                )
                .tips(&["nondeterministic_output_order"]),
            node(944, "function|stats", 2)
                .flags(&[F::ALLOW_BUSY])
                .docs(
                    "7.0.0",
                    "O(1)",
                    "Returns the function that runs on this node, and the number of libraries.",
                )
                .tips(&["nondeterministic_output", "request_policy:all_shards", "response_policy:special"]),
            node(945, "function|dump", 2).docs(
                "7.0.0",
                "O(N) for N functions",
                "Serializes all libraries, for RESTORE.",
            ),
            node(946, "function|restore", -3)
                .flags(&[F::WRITE, F::DENYOOM])
                .docs(
                    "7.0.0",
                    "O(N) for N functions",
                    "bytes [FLUSH | APPEND | REPLACE]: loads the output of DUMP.",
                )
                .tips(ALL_SHARDS),
            node(947, "function|flush", -2)
                .flags(&[F::WRITE])
                .docs("7.0.0", "O(N) for N functions", "[ASYNC | SYNC]: deletes all libraries.")
                .tips(ALL_SHARDS),
            node(948, "function|kill", 2)
                .flags(&[F::ALLOW_BUSY])
                .docs(
                    "7.0.0",
                    "O(1)",
                    "Stops the functions that run on this node, and discards their writes.",
                )
                .tips(ONE_OF_ALL),
            Spec::new(949, "function|help", 2, Group::Scripting, Scope::Node)
                .flags(&[F::LOADING, F::STALE])
                .docs("7.0.0", "O(1)", "Explains the subcommands."),
        ]),
];
