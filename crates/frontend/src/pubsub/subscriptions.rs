//! This node's pub/sub subscriptions: channels, patterns and sharded channels, indexed by name and by client.

use base::{OrdMap, OrdSet, Time};
use bytes::Bytes;
use command::glob;
use env::api::ClientId;
use env::wire::broadcast::{BroadcastRequest, BroadcastResponse, Kind};

type Subscribers = OrdMap<Bytes, OrdSet<ClientId>>;

/// The subscriptions of this node's clients.
#[derive(Debug, Default)]
pub(crate) struct Subscriptions {
    channels: Subscribers,
    patterns: Subscribers,
    sharded: Subscribers,
    pub(super) by_client: OrdMap<ClientId, ClientSubscriptions>,
}

/// One client's subscriptions.
#[derive(Debug, Default)]
pub(super) struct ClientSubscriptions {
    pub(super) channels: OrdSet<Bytes>,
    pub(super) patterns: OrdSet<Bytes>,
    pub(super) sharded: OrdSet<Bytes>,
    /// When the client made its first subscription.
    pub(super) since: Time,
    /// Whether the client is on the Sentinel port, where it gets only Sentinel's messages.
    pub(super) is_sentinel: bool,
}

impl ClientSubscriptions {
    fn of(&mut self, kind: Kind) -> &mut OrdSet<Bytes> {
        match kind {
            Kind::Channel => &mut self.channels,
            Kind::Pattern => &mut self.patterns,
            Kind::Sharded => &mut self.sharded,
        }
    }

    fn is_empty(&self) -> bool {
        self.channels.is_empty() && self.patterns.is_empty() && self.sharded.is_empty()
    }
}

impl Subscriptions {
    /// The numbers of subscribers, and of subscribed channels, patterns and sharded channels.
    pub(crate) fn totals(&self) -> [u64; 4] {
        [self.by_client.len(), self.channels.len(), self.patterns.len(), self.sharded.len()]
            .map(|it| it as u64)
    }

    fn subscribers(&mut self, kind: Kind) -> &mut Subscribers {
        match kind {
            Kind::Channel => &mut self.channels,
            Kind::Pattern => &mut self.patterns,
            Kind::Sharded => &mut self.sharded,
        }
    }

    /// Records when a client subscribed, and on which port. Call this before the client's first `add`.
    pub(crate) fn begin(&mut self, client: ClientId, since: Time, is_sentinel: bool) {
        self.by_client.entry(client).or_insert(ClientSubscriptions {
            since,
            is_sentinel,
            ..Default::default()
        });
    }

    pub(super) fn is_sentinel(&self, client: ClientId) -> bool {
        self.by_client.get(&client).is_some_and(|own| own.is_sentinel)
    }

    /// Subscribes a client. Returns its subscription count for the reply: channels and patterns together, or
    /// sharded channels.
    pub(crate) fn add(&mut self, client: ClientId, kind: Kind, name: &[u8]) -> usize {
        let own = self.by_client.entry(client).or_default();
        if !own.of(kind).contains(name) {
            let name = Bytes::copy_from_slice(name);
            own.of(kind).insert(name.clone());
            self.subscribers(kind).entry(name).or_default().insert(client);
        }
        self.count(client, kind)
    }

    /// Unsubscribes a client. Returns its subscription count, as `add` does.
    pub(crate) fn remove(&mut self, client: ClientId, kind: Kind, name: &[u8]) -> usize {
        if let Some(own) = self.by_client.get_mut(&client) {
            own.of(kind).remove(name);
            if own.is_empty() {
                self.by_client.remove(&client);
            }
        }
        let subscribers = self.subscribers(kind);
        if let Some(clients) = subscribers.get_mut(name) {
            clients.remove(&client);
            if clients.is_empty() {
                subscribers.remove(name);
            }
        }
        self.count(client, kind)
    }

    /// Removes all subscriptions of a client, on disconnection or RESET.
    pub(crate) fn forget(&mut self, client: ClientId) {
        for kind in [Kind::Channel, Kind::Pattern, Kind::Sharded] {
            for name in self.of(client, kind) {
                self.remove(client, kind, &name);
            }
        }
    }

    /// A client's subscriptions of one kind.
    pub(crate) fn of(&self, client: ClientId, kind: Kind) -> Vec<Bytes> {
        self.names_of(client, kind).into_iter().flatten().cloned().collect()
    }

    /// Whether a client has this subscription.
    pub(crate) fn contains(&self, client: ClientId, kind: Kind, name: &[u8]) -> bool {
        self.names_of(client, kind).is_some_and(|names| names.contains(name))
    }

    fn names_of(&self, client: ClientId, kind: Kind) -> Option<&OrdSet<Bytes>> {
        self.by_client.get(&client).map(|own| match kind {
            Kind::Channel => &own.channels,
            Kind::Pattern => &own.patterns,
            Kind::Sharded => &own.sharded,
        })
    }

    /// A client's numbers of channels, patterns and sharded channels.
    pub(crate) fn counts(&self, client: ClientId) -> [usize; 3] {
        let Some(own) = self.by_client.get(&client) else { return [0; 3] };
        [own.channels.len(), own.patterns.len(), own.sharded.len()]
    }

    /// True if a client has any subscription.
    #[inline]
    pub(crate) fn is_subscribed(&self, client: ClientId) -> bool {
        !self.by_client.is_empty() && self.by_client.contains_key(&client)
    }

    fn count(&self, client: ClientId, kind: Kind) -> usize {
        let [channels, patterns, sharded] = self.counts(client);
        if kind == Kind::Sharded { sharded } else { channels + patterns }
    }

    /// The names that have subscribers, filtered by a glob pattern if one is given.
    pub(crate) fn names(&self, kind: Kind, pattern: Option<&[u8]>) -> Vec<Bytes> {
        let subscribers = match kind {
            Kind::Channel => &self.channels,
            Kind::Pattern => &self.patterns,
            Kind::Sharded => &self.sharded,
        };
        let matching =
            subscribers.keys().filter(|name| pattern.is_none_or(|pattern| glob::matches(pattern, name)));
        matching.cloned().collect()
    }

    /// Answers a request from the local subscriptions, without delivering any message.
    pub(crate) fn query(&self, request: &BroadcastRequest) -> BroadcastResponse {
        match request {
            BroadcastRequest::CatalogApplied(_) | BroadcastRequest::EventsLost | BroadcastRequest::End => {
                BroadcastResponse::default()
            }
            BroadcastRequest::Publish { sharded, channel, .. }
            | BroadcastRequest::Receivers { sharded, channel } => {
                let counts = vec![self.recipients(*sharded, channel).len() as u64];
                BroadcastResponse { names: Vec::new(), counts }
            }
            BroadcastRequest::Names { kind, pattern } => {
                BroadcastResponse { names: self.names(*kind, pattern.as_deref()), counts: Vec::new() }
            }
            BroadcastRequest::Counts { kind, names } => {
                let counts = names.iter().map(|name| self.subscriber_count(*kind, name) as u64).collect();
                BroadcastResponse { names: Vec::new(), counts }
            }
        }
    }

    /// The number of a channel's subscribers, not counting patterns.
    fn subscriber_count(&self, kind: Kind, name: &[u8]) -> usize {
        let subscribers = if kind == Kind::Sharded { &self.sharded } else { &self.channels };
        subscribers.get(name).map_or(0, OrdSet::len)
    }

    /// The recipients of a message on a channel, each with the pattern that matched, if any.
    pub(super) fn recipients(&self, sharded: bool, channel: &[u8]) -> Vec<(ClientId, Option<Bytes>)> {
        let mut recipients = self.matching(sharded, channel);
        recipients.retain(|(client, _)| !self.is_sentinel(*client));
        recipients
    }

    /// The subscribers that match a channel, including the clients on the Sentinel port.
    pub(super) fn matching(&self, sharded: bool, channel: &[u8]) -> Vec<(ClientId, Option<Bytes>)> {
        let by_name = if sharded { &self.sharded } else { &self.channels };
        let mut recipients: Vec<(ClientId, Option<Bytes>)> =
            by_name.get(channel).into_iter().flatten().map(|client| (*client, None)).collect();
        if !sharded {
            for (pattern, clients) in &self.patterns {
                if glob::matches(pattern, channel) {
                    recipients.extend(clients.iter().map(|client| (*client, Some(pattern.clone()))));
                }
            }
        }
        recipients
    }
}

#[cfg(test)]
mod tests {
    use super::Subscriptions;
    use bytes::Bytes;
    use env::api::ClientId;
    use env::wire::broadcast::Kind;

    const ONE: ClientId = ClientId(1);
    const TWO: ClientId = ClientId(2);

    #[test]
    fn channels_and_patterns_count_together_and_sharded_separately() {
        let mut all = Subscriptions::default();
        assert_eq!(all.add(ONE, Kind::Channel, b"a"), 1);
        assert_eq!(all.add(ONE, Kind::Channel, b"a"), 1);
        assert_eq!(all.add(ONE, Kind::Pattern, b"a*"), 2);
        assert_eq!(all.add(ONE, Kind::Sharded, b"a"), 1);
        assert_eq!(all.remove(ONE, Kind::Channel, b"missing"), 2);
        assert_eq!(all.remove(ONE, Kind::Channel, b"a"), 1);
        assert!(all.is_subscribed(ONE) && !all.is_subscribed(TWO));
    }

    #[test]
    fn channel_and_pattern_subscriber_receives_twice() {
        let mut all = Subscriptions::default();
        all.add(ONE, Kind::Channel, b"news");
        all.add(ONE, Kind::Pattern, b"n*");
        all.add(TWO, Kind::Sharded, b"news");
        assert_eq!(all.recipients(false, b"news"), [(ONE, None), (ONE, Some(Bytes::from_static(b"n*")))]);
        assert_eq!(all.recipients(true, b"news"), [(TWO, None)]);
        all.forget(ONE);
        all.forget(TWO);
        assert!(all.by_client.is_empty() && all.recipients(false, b"news").is_empty());
        assert!(all.names(Kind::Channel, None).is_empty());
    }
}
