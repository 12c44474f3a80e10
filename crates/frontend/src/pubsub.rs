//! Pub/sub on this node: its `subscriptions`, the `relay` of each node's `stream` of messages, and their
//! `delivery`. A command that needs the other nodes' answers goes through `broadcast`.

use crate::connection::Connections;
use crate::frontend::{Frontend, FrontendState};
use base::Time;
use bytes::Bytes;
use catalog::view::CatalogView;
use command::{CommandId, Scope, Spec, id};
use env::Env;
use env::api::ClientId;
use env::request::ConnectionId;
use env::wire::relay::MESSAGE_TIMEOUT;
use resp::Protocol;
use smallvec::SmallVec;

mod delivery;
mod keyspace_events;
mod missed;
mod relay;
mod requests;
mod stream;
mod subscriptions;

pub(crate) use delivery::is_message;
pub(crate) use relay::Streams;
pub(crate) use requests::{introspection_request, message_of, subscription_action};
pub(crate) use subscriptions::Subscriptions;

/// The channel on which a RESP2 client receives redirected invalidations.
pub(crate) const INVALIDATE_CHANNEL: &str = "__redis__:invalidate";
/// The commands allowed to a subscribed RESP2 client, which can't tell replies from messages.
const ALLOWED_WHILE_SUBSCRIBED: &[CommandId] = &[
    id::SUBSCRIBE,
    id::UNSUBSCRIBE,
    id::PSUBSCRIBE,
    id::PUNSUBSCRIBE,
    id::SSUBSCRIBE,
    id::SUNSUBSCRIBE,
    id::PING,
    id::QUIT,
    id::RESET,
];

/// A handle on the pub/sub state and the layers that it uses. It sees no other feature, and no replica.
#[derive(Debug)]
pub struct PubSub<'a> {
    subscriptions: &'a mut Subscriptions,
    streams: &'a mut Streams,
    connections: &'a mut Connections,
    env: &'a mut Env,
    view: &'a CatalogView,
    /// When this node started.
    started: Time,
    /// This node's earlier incarnations from this number on have published nothing.
    silent_since: Option<u64>,
    events: SmallVec<Event, 1>,
}

/// An event that concerns other features.
#[derive(Debug)]
enum Event {
    Delivered { sharded: bool, channel: Bytes, message: Bytes },
    SubscriberClosed(ClientId),
}

impl Subscriptions {
    /// True if the client is in RESP2 subscribe mode, and the command isn't allowed there.
    pub(crate) fn violates_subscribe_mode(
        &self,
        connections: &Connections,
        connection: ConnectionId,
        spec: &Spec,
    ) -> bool {
        let Some(client) = connections.at(connection) else { return false };
        client.protocol() == Protocol::Resp2
            && self.is_subscribed(client.id())
            && !ALLOWED_WHILE_SUBSCRIBED.contains(&spec.id)
    }
}

impl Frontend<'_> {
    /// True if a command that may publish must wait for a disk write. The node keeps a record that it has
    /// published nothing, and must remove that record before its first message. The command is then parsed
    /// again.
    #[inline]
    pub(crate) fn must_wait_to_publish(&mut self, connection: ConnectionId, spec: &Spec) -> bool {
        if self.raft.identity().may_publish() || !spec.is_publish() && spec.scope != Scope::Script {
            return false;
        }
        self.raft.begin_publishing(self.env);
        let Some(client) = self.connections.get(connection) else { return false };
        // Don't wait for a disk that hangs: pub/sub must work without a disk.
        let waits = !self.raft.identity().may_publish()
            && self.env.disk().is_responsive(self.env.now(), MESSAGE_TIMEOUT / 5);
        if waits {
            client.hold();
            self.state.streams.held.insert(client.id());
        }
        waits
    }

    /// Resumes the clients that `must_wait_to_publish` has held, so that their commands are checked again.
    pub(crate) fn resume_publishers(&mut self) {
        let held = std::mem::take(&mut self.state.streams.held);
        self.connections.resume_held(held);
    }

    /// Calls `act` with a `PubSub` handle, and then passes the resulting events on to the other features.
    pub fn with_pubsub<T>(&mut self, act: impl FnOnce(&mut PubSub<'_>) -> T) -> T {
        let Self { state, connections, env, raft, .. } = self;
        let FrontendState { subscriptions, streams, startup, .. } = state;
        let (view, started, events) = (raft.view(), startup.started(), SmallVec::new());
        let mut pubsub = PubSub {
            subscriptions,
            streams,
            connections,
            env,
            view,
            started,
            silent_since: raft.identity().silent_since(),
            events,
        };
        let result = act(&mut pubsub);
        for event in pubsub.events {
            match event {
                Event::Delivered { sharded, channel, message } => {
                    self.exporter().stream_published(sharded, &channel, &message)
                }
                Event::SubscriberClosed(client) => self.handle_input_closed(client),
            }
        }
        result
    }

    /// Publishes the collected keyspace events.
    pub fn publish_events(&mut self) {
        let (classes, epoch) = (self.raft.observers().event_classes(), self.raft.view().swaps.epoch());
        for event in self.raft.observers_mut().take_keyspace_events(epoch) {
            self.with_pubsub(|it| it.publish_keyspace_event(classes, &event));
        }
        if self.raft.take_lost_events() {
            self.with_pubsub(|it| it.report_lost_events());
        }
    }
}
