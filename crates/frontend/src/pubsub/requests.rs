//! Turns the pub/sub commands of clients, transactions and scripts into requests to all nodes.

use crate::args::owned_args;
use bytes::Bytes;
use command::{Spec, id};
use env::wire::broadcast::{BroadcastRequest, Kind};

/// The message of a PUBLISH or SPUBLISH.
pub(crate) fn message_of(spec: &Spec, args: &[&[u8]]) -> BroadcastRequest {
    let (channel, message) = (Bytes::copy_from_slice(args[1]), Bytes::copy_from_slice(args[2]));
    BroadcastRequest::Publish { sharded: spec.id == id::SPUBLISH, channel, message }
}

/// The kind of subscription that a command changes, if any, and whether it subscribes.
pub(crate) fn subscription_action(spec: &Spec) -> Option<(Kind, bool)> {
    Some(match spec.id {
        id::SUBSCRIBE => (Kind::Channel, true),
        id::UNSUBSCRIBE => (Kind::Channel, false),
        id::PSUBSCRIBE => (Kind::Pattern, true),
        id::PUNSUBSCRIBE => (Kind::Pattern, false),
        id::SSUBSCRIBE => (Kind::Sharded, true),
        id::SUNSUBSCRIBE => (Kind::Sharded, false),
        _ => return None,
    })
}

/// The request for a subcommand of PUBSUB, if it takes these arguments.
pub(crate) fn introspection_request(spec: &Spec, args: &[&[u8]]) -> Option<BroadcastRequest> {
    let mut names = owned_args(args);
    Some(match (spec.short_name(), args.len()) {
        ("channels", 0 | 1) => BroadcastRequest::Names { kind: Kind::Channel, pattern: names.pop() },
        ("shardchannels", 0 | 1) => BroadcastRequest::Names { kind: Kind::Sharded, pattern: names.pop() },
        ("numsub", _) => BroadcastRequest::Counts { kind: Kind::Channel, names },
        ("shardnumsub", _) => BroadcastRequest::Counts { kind: Kind::Sharded, names },
        ("numpat", 0) => BroadcastRequest::Names { kind: Kind::Pattern, pattern: None },
        _ => return None,
    })
}
