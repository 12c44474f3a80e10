//! Specs of Redis's administration commands: persistence, shutdown, replication and modules. The gateway
//! handles the commands that have a meaning in Sihai, and rejects the rest with a hint at the alternative.

use crate::spec::{Categories, Flags as F, Group, Scope, Spec};

const fn admin(id: u16, name: &'static str, arity: i32, flags: &[F]) -> Spec {
    Spec::new(id, name, arity, Group::Server, Scope::Node).flags(flags).category(Categories::DANGEROUS)
}

/// This family's entries in the command table.
pub(crate) const SPECS: &[Spec] = &[
    admin(850, "save", 1, &[F::ADMIN, F::NOSCRIPT, F::NO_ASYNC_LOADING, F::NO_MULTI]).docs(
        "1.0.0",
        "O(1)",
        "Returns at once: acknowledged writes are already on disk.",
    ),
    admin(851, "bgsave", -1, &[F::ADMIN, F::NOSCRIPT, F::NO_ASYNC_LOADING]).docs(
        "1.0.0",
        "O(1)",
        "Returns at once: acknowledged writes are already on disk.",
    ),
    admin(852, "bgrewriteaof", 1, &[F::ADMIN, F::NOSCRIPT, F::NO_ASYNC_LOADING]).docs(
        "1.0.0",
        "O(1)",
        "Returns at once: the log is compacted automatically.",
    ),
    admin(853, "lastsave", 1, &[F::LOADING, F::STALE, F::FAST])
        .category(Categories::ADMIN)
        .docs("1.0.0", "O(1)", "Returns the current time: acknowledged writes are on disk.")
        .tips(&["nondeterministic_output"]),
    admin(854, "role", 1, &[F::NOSCRIPT, F::LOADING, F::STALE, F::FAST]).category(Categories::ADMIN).docs(
        "2.8.12",
        "O(1)",
        "Returns master, or slave if the node is cut off or draining.",
    ),
    admin(855, "replicaof", 3, &[F::ADMIN, F::NOSCRIPT, F::STALE, F::NO_ASYNC_LOADING]).docs(
        "5.0.0",
        "O(1)",
        "NO ONE does nothing; replicating another server is rejected.",
    ),
    admin(856, "slaveof", 3, &[F::ADMIN, F::NOSCRIPT, F::STALE, F::NO_ASYNC_LOADING]).docs(
        "1.0.0",
        "O(1)",
        "The old name of REPLICAOF.",
    ),
    admin(857, "failover", -1, &[F::ADMIN, F::NOSCRIPT, F::STALE]).docs(
        "6.2.0",
        "O(1)",
        "Rejected: failover is automatic.",
    ),
    admin(858, "shutdown", -1, &[F::ADMIN, F::NOSCRIPT, F::LOADING, F::STALE, F::NO_MULTI, F::ALLOW_BUSY])
        .docs(
            "1.0.0",
            "O(N) for N shards that the node leads",
            "Transfers this node's leaderships, and stops it.",
        ),
    Spec::new(859, "module", -2, Group::Server, Scope::Node)
        .docs("4.0.0", "Depends on the subcommand.", "Lists the built-in modules. None can be loaded.")
        .with_subcommands(&[
            admin(860, "module|list", 2, &[F::ADMIN, F::NOSCRIPT])
                .docs("4.0.0", "O(1)", "Lists the built-in modules.")
                .tips(&["nondeterministic_output_order"]),
            admin(861, "module|load", -3, &[F::ADMIN, F::NOSCRIPT, F::NO_ASYNC_LOADING]).docs(
                "4.0.0",
                "O(1)",
                "Rejected: there are no loadable modules.",
            ),
            admin(862, "module|loadex", -3, &[F::ADMIN, F::NOSCRIPT, F::NO_ASYNC_LOADING]).docs(
                "7.0.0",
                "O(1)",
                "Rejected: there are no loadable modules.",
            ),
            admin(863, "module|unload", 3, &[F::ADMIN, F::NOSCRIPT, F::NO_ASYNC_LOADING]).docs(
                "4.0.0",
                "O(1)",
                "Rejected: there are no loadable modules.",
            ),
            Spec::new(864, "module|help", 2, Group::Server, Scope::Node).flags(&[F::LOADING, F::STALE]).docs(
                "5.0.0",
                "O(1)",
                "Explains the subcommands.",
            ),
        ]),
];
