//! Specs of the pub/sub commands. The gateway handles them, together with the other nodes.

use crate::spec::{self, Find, Flags as F, Group, KeyFlags as K, KeySpec, Scope, Spec};

const fn pubsub(id: u16, name: &'static str, arity: i32) -> Spec {
    Spec::new(id, name, arity, Group::PubSub, Scope::Connection)
}

/// A query that is broadcast to all nodes and answered by each.
const fn cluster_wide(id: u16, name: &'static str, arity: i32) -> Spec {
    pubsub(id, name, arity).flags(&[F::PUBSUB, F::LOADING, F::STALE])
}

const fn subscribing(id: u16, name: &'static str, arity: i32) -> Spec {
    pubsub(id, name, arity).flags(&[F::PUBSUB, F::NOSCRIPT, F::LOADING, F::STALE])
}

/// Sharded channels are hashed like keys, but are not keys.
const SHARD_CHANNEL: &[KeySpec] = &[spec::at(1, 0, 1, &[K::NOT_KEY])];
const SHARD_CHANNELS: &[KeySpec] = &[KeySpec {
    flags: K::NOT_KEY,
    begin: spec::Begin::Index(1),
    find: Find::Range { last: -1, step: 1, limit: 0 },
}];

/// This family's entries in the command table.
pub(crate) const SPECS: &[Spec] = &[
    subscribing(784, "subscribe", -2).docs("2.0.0", "O(N) for N channels", "Subscribes to channels."),
    subscribing(785, "unsubscribe", -1).docs("2.0.0", "O(N) for N channels", "Unsubscribes from channels."),
    subscribing(786, "psubscribe", -2).docs(
        "2.0.0",
        "O(N) for N patterns",
        "Subscribes to all channels whose names match patterns.",
    ),
    subscribing(787, "punsubscribe", -1).docs("2.0.0", "O(N) for N patterns", "Unsubscribes from patterns."),
    subscribing(788, "ssubscribe", -2).keys_at(SHARD_CHANNELS).docs(
        "7.0.0",
        "O(N) for N channels",
        "Subscribes to sharded channels.",
    ),
    subscribing(789, "sunsubscribe", -1).keys_at(SHARD_CHANNELS).docs(
        "7.0.0",
        "O(N) for N channels",
        "Unsubscribes from sharded channels.",
    ),
    pubsub(790, "publish", 3).flags(&[F::PUBSUB, F::LOADING, F::STALE, F::FAST, F::MAY_REPLICATE]).docs(
        "2.0.0",
        "O(N) for N subscribers",
        "Sends a message to a channel's subscribers on all nodes.",
    ),
    pubsub(791, "spublish", 3)
        .flags(&[F::PUBSUB, F::LOADING, F::STALE, F::FAST, F::MAY_REPLICATE])
        .keys_at(SHARD_CHANNEL)
        .docs(
            "7.0.0",
            "O(N) for N subscribers",
            "Sends a message to a sharded channel's subscribers on all nodes.",
        ),
    pubsub(792, "pubsub", -2)
        .docs("2.8.0", "Depends on the subcommand.", "Inspects the subscriptions.")
        .with_subcommands(&[
            cluster_wide(793, "pubsub|channels", -2).docs(
                "2.8.0",
                "O(N) for N channels",
                "Lists the channels with a subscriber in the cluster.",
            ),
            cluster_wide(794, "pubsub|numsub", -2).docs(
                "2.8.0",
                "O(N) for N channels",
                "Counts the subscribers of channels in the whole cluster.",
            ),
            cluster_wide(795, "pubsub|numpat", 2).docs(
                "2.8.0",
                "O(1)",
                "Counts the patterns with a subscriber.",
            ),
            cluster_wide(796, "pubsub|shardchannels", -2).docs(
                "7.0.0",
                "O(N) for N channels",
                "Lists the sharded channels with a subscriber in the cluster.",
            ),
            cluster_wide(797, "pubsub|shardnumsub", -2).docs(
                "7.0.0",
                "O(N) for N channels",
                "Counts the subscribers of sharded channels in the whole cluster.",
            ),
            pubsub(798, "pubsub|help", 2).flags(&[F::LOADING, F::STALE]).docs(
                "6.2.0",
                "O(1)",
                "Explains the subcommands.",
            ),
        ]),
];
