//! Specs of the ACL commands. The gateway handles them, and changes go through the meta group.

use crate::spec::{Flags as F, Group, Scope, Spec};

const fn acl(id: u16, name: &'static str, arity: i32) -> Spec {
    Spec::new(id, name, arity, Group::Server, Scope::Node).flags(&[F::NOSCRIPT, F::LOADING, F::STALE])
}

const fn admin(id: u16, name: &'static str, arity: i32) -> Spec {
    acl(id, name, arity).flags(&[F::ADMIN])
}

const ALL_NODES: &[&str] = &["request_policy:all_nodes", "response_policy:all_succeeded"];

/// This family's entries in the command table.
pub(crate) const SPECS: &[Spec] = &[Spec::new(464, "acl", -2, Group::Server, Scope::Node)
    .docs("6.0.0", "Depends on the subcommand.", "Manages the cluster's users and their permissions.")
    .with_subcommands(&[
        acl(465, "acl|cat", -2).docs(
            "6.0.0",
            "O(1)",
            "[category]: lists the categories of commands, or the commands of one.",
        ),
        admin(466, "acl|deluser", -3)
            .docs("6.0.0", "O(1) for every user", "user …: removes users and closes their connections.")
            .tips(ALL_NODES),
        admin(467, "acl|dryrun", -4).docs(
            "7.0.0",
            "O(1)",
            "user command [word …]: says whether a user may run a command, without running it.",
        ),
        acl(468, "acl|genpass", -2).docs(
            "6.0.0",
            "O(1)",
            "[bits]: generates a random password, of 256 bits by default.",
        ),
        admin(469, "acl|getuser", 3).docs(
            "6.0.0",
            "O(N) for N rules and passwords",
            "user: returns a user's permissions.",
        ),
        admin(470, "acl|list", 2).docs(
            "6.0.0",
            "O(N) for N users",
            "Lists all users with their rules, as SETUSER takes them.",
        ),
        admin(471, "acl|load", 2).docs(
            "6.0.0",
            "O(1)",
            "Rejected: users are stored in the cluster, not in a file.",
        ),
        admin(472, "acl|log", -2).docs(
            "6.0.0",
            "O(N) for N entries",
            "[count | RESET]: lists or clears this node's denied commands and logins.",
        ),
        admin(473, "acl|save", 2)
            .docs("6.0.0", "O(1)", "Does nothing: SETUSER persists users before it replies.")
            .tips(ALL_NODES),
        admin(474, "acl|setuser", -3)
            .docs("6.0.0", "O(N) for N rules", "user [rule …]: creates a user or changes its permissions.")
            .tips(ALL_NODES),
        admin(475, "acl|users", 2).docs("6.0.0", "O(N) for N users", "Lists the names of all users."),
        acl(476, "acl|whoami", 2).docs("6.0.0", "O(1)", "Returns the connection's user."),
        Spec::new(477, "acl|help", 2, Group::Server, Scope::Node).flags(&[F::LOADING, F::STALE]).docs(
            "6.0.0",
            "O(1)",
            "Explains the subcommands.",
        ),
    ])];
