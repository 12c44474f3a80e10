//! Tracks the changes that a transaction makes to its connection's subscriptions. These changes take effect
//! after the transaction's scripts, so a script's PUBLISH or PUBSUB must not depend on them.

use super::conflicts::Cause;
use crate::pubsub::{Subscriptions, introspection_request, subscription_action};
use base::OrdMap;
use bytes::Bytes;
use command::{Spec, glob, id};
use env::api::ClientId;
use env::wire::broadcast::{BroadcastRequest, Kind};
use shard::op::Invocation;

/// The subscriptions that have begun or ended since the start of the transaction.
#[derive(Clone, Debug, Default)]
pub(super) struct ChangedSubscriptions(OrdMap<(Kind, Bytes), Cause>);

impl ChangedSubscriptions {
    /// Records a gateway command. `before` holds the subscriptions at the start of the transaction.
    pub(super) fn record(&mut self, before: &Subscriptions, client: ClientId, spec: &Spec, args: &[Bytes]) {
        let Some((kind, subscribes)) = subscription_action(spec) else { return };
        let mut names = args[1..].to_vec();
        if names.is_empty() {
            self.0.retain(|(of, _), _| *of != kind);
            names = before.of(client, kind);
        }
        for name in names {
            if before.contains(client, kind, &name) == subscribes {
                self.0.remove(&(kind, name));
            } else {
                self.0.insert((kind, name), spec.name);
            }
        }
    }

    /// The command that changed a subscription which a script's PUBLISH or PUBSUB would count, if any.
    pub(super) fn conflict(&self, call: &Invocation<'_>) -> Option<Cause> {
        let exact = |kind, name: &[u8]| self.0.get(&(kind, Bytes::copy_from_slice(name))).copied();
        match call.spec.id {
            id::PUBLISH => exact(Kind::Channel, call.args[1])
                .or_else(|| self.find(Kind::Pattern, |pattern| glob::matches(pattern, call.args[1]))),
            id::SPUBLISH => exact(Kind::Sharded, call.args[1]),
            _ => match introspection_request(call.spec, call.args.get(2..)?)? {
                BroadcastRequest::Counts { kind, names } => names.iter().find_map(|name| exact(kind, name)),
                BroadcastRequest::Names { kind, pattern } => {
                    self.find(kind, |name| pattern.as_ref().is_none_or(|it| glob::matches(it, name)))
                }
                _ => None,
            },
        }
    }

    fn find(&self, kind: Kind, matches: impl Fn(&[u8]) -> bool) -> Option<Cause> {
        self.0.iter().find(|((of, name), _)| *of == kind && matches(name)).map(|(_, cause)| *cause)
    }
}
