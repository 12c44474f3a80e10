//! Specs of SENTINEL: the subcommands with which clients find a node. The gateway handles them.
//!
//! Unlike in Redis Sentinel, these subcommands aren't in the ACL category `@admin`. They change nothing, and
//! the users of applications need them.

use crate::spec::{Categories, Flags as F, Group, Scope, Spec};

const fn sentinel(id: u16, name: &'static str, arity: i32, summary: &'static str) -> Spec {
    Spec::new(id, name, arity, Group::Server, Scope::Node)
        .category(Categories::CONNECTION)
        .flags(&[F::NOSCRIPT, F::STALE])
        .docs("2.8.4", "O(N) for N nodes", summary)
}

/// The commands of this family.
pub const SPECS: &[Spec] = &[Spec::new(980, "sentinel", -2, Group::Server, Scope::Node)
    .docs("2.8.4", "Depends on the subcommand.", "Names a healthy node to Sentinel clients.")
    .with_subcommands(SUBCOMMANDS)];

const SUBCOMMANDS: &[Spec] = &[
    sentinel(981, "sentinel|get-master-addr-by-name", 3, "<name>: returns the address of a healthy node."),
    sentinel(982, "sentinel|master", 3, "<name>: describes that node."),
    sentinel(983, "sentinel|masters", 2, "Describes that node under each known name."),
    sentinel(977, "sentinel|get-primary-addr-by-name", 3, "<name>: the same as GET-MASTER-ADDR-BY-NAME."),
    sentinel(978, "sentinel|primary", 3, "<name>: the same as MASTER."),
    sentinel(979, "sentinel|primaries", 2, "The same as MASTERS."),
    sentinel(984, "sentinel|replicas", 3, "<name>: describes the other nodes."),
    sentinel(985, "sentinel|slaves", 3, "<name>: the same as REPLICAS."),
    sentinel(986, "sentinel|sentinels", 3, "<name>: describes all nodes but this one."),
    sentinel(987, "sentinel|myid", 2, "Returns this node's id."),
    sentinel(989, "sentinel|ckquorum", 3, "<name>: checks that enough nodes are reachable for a failover."),
    sentinel(988, "sentinel|help", 2, "Explains the subcommands."),
];

/// The error for a PUBLISH to one of Sentinel's channels.
pub const RESERVED_CHANNEL: &str =
    "ERR only a Sentinel publishes on this channel: clients act on its messages";

/// The events on which Sentinel clients look for another node, each with `+` or `-` before it.
const EVENTS: &str = "convert-to-slave failover-end failover-end-for-timeout fix-slave-config odown reboot replica-reconf-done \
                      role-change sdown sentinel slave slave-reconf-done switch-master";

/// Whether Sentinel clients trust the messages of this channel.
pub fn is_sentinel_channel(channel: &[u8]) -> bool {
    matches!(channel, [b'+' | b'-', name @ ..] if EVENTS.split(' ').any(|event| event.as_bytes() == name))
}
