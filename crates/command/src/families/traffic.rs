//! Specs of COMMANDLOG and HOTKEYS, which find the commands and keys that load a node. The gateway handles
//! them.

use crate::spec::{Flags as F, Group, Scope, Spec};

const fn container(id: u16, name: &'static str, arity: i32) -> Spec {
    Spec::new(id, name, arity, Group::Server, Scope::Node)
}

const fn admin(id: u16, name: &'static str, arity: i32) -> Spec {
    container(id, name, arity).flags(&[F::ADMIN, F::NOSCRIPT, F::LOADING, F::STALE])
}

const fn help(id: u16, name: &'static str, since: &'static str) -> Spec {
    container(id, name, 2).flags(&[F::LOADING, F::STALE]).docs(since, "O(1)", "Explains the subcommands.")
}

pub(crate) const SPECS: &[Spec] = &[
    container(812, "commandlog", -2)
        .docs("8.1.0", "Depends on the subcommand.", "Inspects this node's logs of slow and large commands.")
        .with_subcommands(&[
            admin(813, "commandlog|get", 4).docs(
                "8.1.0",
                "O(N) for N entries",
                "Returns a log's newest entries.",
            ),
            admin(814, "commandlog|len", 3).docs("8.1.0", "O(1)", "Counts a log's entries."),
            admin(815, "commandlog|reset", 3).docs("8.1.0", "O(N) for N entries", "Empties a log."),
            help(816, "commandlog|help", "8.1.0"),
        ]),
    container(817, "hotkeys", -2)
        .docs("8.6.0", "Depends on the subcommand.", "Finds the keys that this node's clients use most.")
        .with_subcommands(&[
            admin(818, "hotkeys|start", -4).docs("8.6.0", "O(1)", "Starts tracking."),
            admin(819, "hotkeys|stop", 2).docs("8.6.0", "O(1)", "Stops tracking, and keeps the results."),
            admin(820, "hotkeys|get", 2).docs("8.6.0", "O(N) for N tracked keys", "Returns the results."),
            admin(821, "hotkeys|reset", 2).docs("8.6.0", "O(N) for N tracked keys", "Deletes the results."),
            help(822, "hotkeys|help", "8.6.0"),
        ]),
];
