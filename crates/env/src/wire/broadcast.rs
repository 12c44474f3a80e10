//! Messages that go to all nodes at once: pub/sub, and acknowledgements of catalog changes.

use base::Index;
use bytes::Bytes;
use resp::Writer;

/// A request to all nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BroadcastRequest {
    /// Deliver a message to its subscribers.
    Publish {
        /// True for a sharded channel.
        sharded: bool,
        /// The channel.
        channel: Bytes,
        /// The payload.
        message: Bytes,
    },
    /// List the channels or patterns that have subscribers.
    Names {
        /// Channels, patterns or sharded channels.
        kind: Kind,
        /// A glob pattern that the names must match.
        pattern: Option<Bytes>,
    },
    /// Count the subscribers of these channels.
    Counts {
        /// Channels or sharded channels.
        kind: Kind,
        /// The channel names.
        names: Vec<Bytes>,
    },
    /// Respond once the catalog is applied up to this index.
    CatalogApplied(Index),
    /// Count the receivers that a message would have.
    Receivers {
        /// True for a sharded channel.
        sharded: bool,
        /// The channel.
        channel: Bytes,
    },
    /// The sender can't publish the keyspace events of some writes.
    EventsLost,
    /// The sender is about to exit, and has published everything.
    End,
}

/// One node's response, or several merged.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BroadcastResponse {
    /// The result of a `Names` request.
    pub names: Vec<Bytes>,
    /// For `Counts`, one number per channel; for `Publish` and `Receivers`, the number of recipients.
    pub counts: Vec<u64>,
}

/// A message's position in the stream of its sender.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BroadcastSerial {
    /// Random for each incarnation. A counter could repeat on a node restored from a backup.
    pub incarnation: u64,
    /// The message's number in the stream, which increases by one with every message.
    pub number: u64,
}

/// The kind of a subscription.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// Channels by name: SUBSCRIBE.
    Channel,
    /// Channels by pattern: PSUBSCRIBE.
    Pattern,
    /// Sharded channels: SSUBSCRIBE.
    Sharded,
}

impl BroadcastResponse {
    /// Merges in another node's response.
    pub fn merge(&mut self, other: BroadcastResponse) {
        self.names.extend(other.names);
        if self.counts.is_empty() {
            self.counts = other.counts;
        } else {
            for (count, more) in self.counts.iter_mut().zip(other.counts) {
                *count = count.saturating_add(more);
            }
        }
    }

    /// Writes the client's reply.
    pub fn reply(mut self, request: &BroadcastRequest, writer: &mut Writer<'_>) {
        self.names.sort_unstable();
        self.names.dedup();
        match request {
            BroadcastRequest::Publish { .. } | BroadcastRequest::Receivers { .. } => {
                writer.count(self.counts.first().copied().unwrap_or(0))
            }
            BroadcastRequest::CatalogApplied(_) | BroadcastRequest::EventsLost | BroadcastRequest::End => {
                writer.ok()
            }
            BroadcastRequest::Names { kind: Kind::Pattern, .. } => writer.count(self.names.len() as u64),
            BroadcastRequest::Names { .. } => {
                writer.array(self.names.len());
                for name in &self.names {
                    writer.bulk(name);
                }
            }
            BroadcastRequest::Counts { names, .. } => {
                writer.array(names.len() * 2);
                for (name, count) in names.iter().zip(self.counts) {
                    writer.bulk(name);
                    writer.count(count);
                }
            }
        }
    }
}

base::codec!(BroadcastSerial { incarnation, number });

base::enum_codec!(Kind, "a kind of channel", {
    1 => Channel,
    2 => Pattern,
    3 => Sharded,
});

base::enum_codec!(BroadcastRequest, "a broadcast request", {
    1 => Publish { sharded, channel, message },
    2 => Names { kind, pattern },
    3 => Counts { kind, names },
    4 => CatalogApplied(index),
    5 => Receivers { sharded, channel },
    6 => EventsLost,
    7 => End,
});

base::codec!(BroadcastResponse { names, counts });
