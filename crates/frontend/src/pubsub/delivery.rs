//! Hands messages to the other nodes, and to this node's subscribers.

use super::{Event, PubSub};
use crate::connection::Client;
use base::NodeId;
use bytes::Bytes;
use env::api::ClientId;
use env::wire::PeerMessage;
use env::wire::broadcast::{BroadcastRequest, BroadcastResponse, BroadcastSerial};
use resp::{Protocol, Writer};

/// A message below this size is copied for each subscriber, which costs less than sharing a buffer.
const SHARED_BYTES_MIN: usize = 2 << 10;

/// Whether a request is a numbered message of its sender's stream, as opposed to a query.
pub(crate) fn is_message(request: &BroadcastRequest) -> bool {
    matches!(request, BroadcastRequest::Publish { .. } | BroadcastRequest::EventsLost | BroadcastRequest::End)
}

impl PubSub<'_> {
    /// Publishes a message on all nodes, without waiting for responses.
    pub(crate) fn publish_to_cluster(&mut self, message: BroadcastRequest) {
        self.deliver(&message);
        self.send_broadcast(0, message);
    }

    /// Sends a request to all peers. A message is numbered and kept, even if no link is up.
    pub(crate) fn send_broadcast(&mut self, id: u64, request: BroadcastRequest) {
        let serial = is_message(&request).then(|| self.append_to_own_stream(&request));
        self.env.send_to_all(&PeerMessage::Broadcast { serial, id, request });
    }

    /// Executes a request on this node.
    pub(crate) fn execute_broadcast(&mut self, request: &BroadcastRequest) -> BroadcastResponse {
        if is_message(request) { self.deliver(request) } else { self.subscriptions.query(request) }
    }

    /// Executes a peer's request. For a message that is out of sequence, the response counts the receivers
    /// now, but delivery waits for the message's turn.
    pub(crate) fn receive(
        &mut self,
        from: NodeId,
        serial: Option<BroadcastSerial>,
        request: &BroadcastRequest,
    ) -> BroadcastResponse {
        match serial.filter(|_| is_message(request)) {
            Some(serial) if !self.accept_message(from, serial, request) => self.subscriptions.query(request),
            _ => self.execute_broadcast(request),
        }
    }

    /// Delivers the next message of a stream to this node's subscribers. The response counts the recipients.
    pub(super) fn deliver(&mut self, request: &BroadcastRequest) -> BroadcastResponse {
        let BroadcastRequest::Publish { sharded, channel, message } = request else {
            if *request == BroadcastRequest::EventsLost {
                let missed = [None, Some(self.env.now())];
                self.close_subscribers(
                    missed,
                    format_args!("a leader can't publish the keyspace events of some of its writes"),
                );
            }
            return BroadcastResponse::default();
        };
        self.events.push(Event::Delivered {
            sharded: *sharded,
            channel: channel.clone(),
            message: message.clone(),
        });
        let recipients = self.subscriptions.recipients(*sharded, channel);
        let kind = if *sharded { "smessage" } else { "message" };
        if recipients.len() > 1 && channel.len() + message.len() >= SHARED_BYTES_MIN {
            self.push_shared(&recipients, kind, channel, message);
        } else {
            for (client, pattern) in &recipients {
                self.push_to_subscriber(*client, kind, pattern.as_deref(), channel, message);
            }
        }
        BroadcastResponse { names: Vec::new(), counts: vec![recipients.len() as u64] }
    }

    /// Sends a Sentinel event to this node's subscribers. A client that has subscribed to `*` on the client
    /// port gets the event only if `is_expected`, since it may take every message for an application message.
    pub(crate) fn publish_sentinel_event(&mut self, channel: &[u8], message: &[u8], is_expected: bool) {
        for (client, pattern) in self.subscriptions.matching(false, channel) {
            if is_expected || self.subscriptions.is_sentinel(client) || pattern.as_deref() != Some(b"*") {
                self.push_to_subscriber(client, "message", pattern.as_deref(), channel, message);
            }
        }
    }

    fn push_to_subscriber(
        &mut self,
        id: ClientId,
        kind: &str,
        pattern: Option<&[u8]>,
        channel: &[u8],
        message: &[u8],
    ) {
        let Some(connection) = self.connections.find(id) else { return };
        let Some(client) = self.connections.get(connection) else { return };
        let protocol = client.protocol();
        self.connections.push_after_tracked(connection, |out| {
            let mut writer = Writer::new(out, protocol);
            write_head(&mut writer, kind, pattern);
            write_body(&mut writer, channel, message);
        });
    }

    /// Pushes a message to many recipients. Each gets its own header, and all share one buffer with the body.
    fn push_shared(
        &mut self,
        recipients: &[(ClientId, Option<Bytes>)],
        kind: &str,
        channel: &[u8],
        message: &[u8],
    ) {
        let mut body = Vec::with_capacity(message.len() + channel.len() + 64);
        write_body(&mut Writer::new(&mut body, Protocol::Resp2), channel, message);
        let body = self.connections.share_message(body);
        for (id, pattern) in recipients {
            let Some(connection) = self.connections.find(*id) else { continue };
            let Some(protocol) = self.connections.at(connection).map(Client::protocol) else { continue };
            self.connections.push_after_tracked(connection, |out| {
                write_head(&mut Writer::new(out, protocol), kind, pattern.as_deref())
            });
            self.connections.push_shared(connection, &body);
        }
    }
}

/// Writes the beginning of a message, which depends on its subscriber's protocol and pattern.
fn write_head(writer: &mut Writer<'_>, kind: &str, pattern: Option<&[u8]>) {
    match pattern {
        Some(pattern) => {
            writer.push(4);
            writer.text("pmessage");
            writer.bulk(pattern);
        }
        None => {
            writer.push(3);
            writer.text(kind);
        }
    }
}

/// Writes the rest of a message, which is the same for all subscribers.
fn write_body(writer: &mut Writer<'_>, channel: &[u8], message: &[u8]) {
    writer.bulk(channel);
    writer.bulk(message);
}
