//! Specs of the connection commands. The gateway handles them.

use crate::spec::{Categories, Flags as F, Group, Scope, Spec};

const fn connection(id: u16, name: &'static str, arity: i32) -> Spec {
    Spec::new(id, name, arity, Group::Connection, Scope::Connection).category(Categories::CONNECTION)
}

/// A command that is allowed before AUTH and in any server state.
const fn no_auth(id: u16, name: &'static str, arity: i32) -> Spec {
    connection(id, name, arity).flags(&[
        F::NOSCRIPT,
        F::LOADING,
        F::STALE,
        F::FAST,
        F::NO_AUTH,
        F::ALLOW_BUSY,
    ])
}

const fn client(id: u16, name: &'static str, arity: i32) -> Spec {
    connection(id, name, arity).flags(&[F::NOSCRIPT, F::LOADING, F::STALE])
}

/// A CLIENT subcommand that concerns other connections.
const fn client_admin(id: u16, name: &'static str, arity: i32) -> Spec {
    let mut spec = client(id, name, arity).flags(&[F::ADMIN]);
    spec.scope = Scope::Node;
    spec
}

const ALL_NODES: &[&str] = &["request_policy:all_nodes", "response_policy:all_succeeded"];

/// This family's entries in the command table.
pub(crate) const SPECS: &[Spec] = &[
    connection(256, "ping", -1)
        .flags(&[F::FAST])
        .docs("1.0.0", "O(1)", "Returns PONG, or its argument.")
        .tips(&["request_policy:all_shards", "response_policy:all_succeeded"]),
    connection(257, "echo", 2).flags(&[F::LOADING, F::STALE, F::FAST]).docs(
        "1.0.0",
        "O(1)",
        "Returns its argument.",
    ),
    no_auth(258, "hello", -1).docs(
        "6.0.0",
        "O(1)",
        "Chooses the protocol version, and may log in and name the client.",
    ),
    no_auth(259, "auth", -2).docs("1.0.0", "O(1)", "Logs the connection in as a user."),
    connection(260, "select", 2).flags(&[F::LOADING, F::STALE, F::FAST]).docs(
        "1.0.0",
        "O(1)",
        "Chooses the connection's database.",
    ),
    no_auth(261, "quit", -1).docs("1.0.0", "O(1)", "Closes the connection."),
    no_auth(262, "reset", 1).docs("6.2.0", "O(1)", "Returns the connection to its initial state."),
    connection(263, "readonly", 1).flags(&[F::LOADING, F::STALE, F::FAST]).docs(
        "3.0.0",
        "O(1)",
        "Accepted for cluster clients, with no effect: every node returns the latest data.",
    ),
    connection(264, "readwrite", 1).flags(&[F::LOADING, F::STALE, F::FAST]).docs(
        "3.0.0",
        "O(1)",
        "Accepted for cluster clients: the opposite of READONLY.",
    ),
    connection(265, "asking", 1).flags(&[F::FAST]).docs(
        "3.0.0",
        "O(1)",
        "Accepted for cluster clients, with no effect.",
    ),
    Spec::new(272, "client", -2, Group::Connection, Scope::Connection)
        .docs("2.4.0", "Depends on the subcommand.", "Inspects and manages connections.")
        .with_subcommands(CLIENT),
];

const CLIENT: &[Spec] = &[
    client(273, "client|id", 2).docs("5.0.0", "O(1)", "Returns the connection's id."),
    client(274, "client|getname", 2).docs("2.6.9", "O(1)", "Returns the connection's name."),
    client(275, "client|setname", 3).docs("2.6.9", "O(1)", "Names the connection.").tips(ALL_NODES),
    client(276, "client|setinfo", 4)
        .docs("7.2.0", "O(1)", "Records the client's library and its version.")
        .tips(ALL_NODES),
    client(277, "client|info", 2)
        .docs("6.2.0", "O(1)", "Describes this connection.")
        .tips(&["nondeterministic_output"]),
    client_admin(278, "client|list", -2)
        .docs("2.4.0", "O(N) for N connections", "Describes connections.")
        .tips(&["nondeterministic_output"]),
    client_admin(279, "client|kill", -3).docs("2.4.0", "O(N) for N connections", "Closes connections."),
    client_admin(280, "client|pause", -3).docs(
        "3.0.0",
        "O(1)",
        "Pauses all commands of this node's clients, or only their writes.",
    ),
    client_admin(281, "client|unpause", 2).docs("6.2.0", "O(N) for N paused clients", "Ends CLIENT PAUSE."),
    client_admin(282, "client|unblock", -3).docs("5.0.0", "O(1)", "Wakes a blocked client."),
    client(283, "client|reply", 3).docs("3.2.0", "O(1)", "Switches replies on or off."),
    client(284, "client|no-evict", 3).flags(&[F::ADMIN]).docs(
        "7.0.0",
        "O(1)",
        "Exempts the connection from client eviction.",
    ),
    client(291, "client|capa", -3).docs(
        "8.0.0",
        "O(1)",
        "Accepts a client's capabilities, of which none is required.",
    ),
    client(285, "client|no-touch", 3).docs(
        "7.2.0",
        "O(1)",
        "Accepted, with no effect on the access statistics of keys.",
    ),
    client(286, "client|tracking", -3).docs(
        "6.0.0",
        "O(1)",
        "Turns invalidation messages for client-side caching on or off.",
    ),
    client(287, "client|caching", 3).docs(
        "6.0.0",
        "O(1)",
        "Sets whether the keys of the next command are tracked.",
    ),
    client(288, "client|getredir", 2).docs(
        "6.0.0",
        "O(1)",
        "Returns the id of the client that gets this one's invalidations.",
    ),
    client(289, "client|trackinginfo", 2).docs("6.2.0", "O(1)", "Describes this client's tracking settings."),
    connection(290, "client|help", 2).flags(&[F::LOADING, F::STALE]).docs(
        "5.0.0",
        "O(1)",
        "Explains the subcommands.",
    ),
];
