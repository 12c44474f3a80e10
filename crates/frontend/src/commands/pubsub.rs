//! Pub/sub commands: SUBSCRIBE, UNSUBSCRIBE, PUBLISH, PUBSUB and their pattern and sharded variants.

use super::CommandResult;
use crate::connection::reply::Reply;
use crate::connection::{ClientOption, Connections, ReplyMode};
use crate::frontend::Frontend;
use crate::pubsub::{Subscriptions, introspection_request, message_of, subscription_action};
use command::Spec;
use env::Env;
use env::request::ConnectionId;
use env::wire::broadcast::Kind;
use multiraft::MultiRaft;
use resp::Protocol;

/// A handle that changes a client's subscriptions, and confirms each change.
#[derive(Debug)]
pub(crate) struct SubscribeCommands<'a> {
    pub(crate) subscriptions: &'a mut Subscriptions,
    pub(crate) connections: &'a mut Connections,
    pub(crate) env: &'a Env,
    pub(crate) raft: &'a mut MultiRaft,
}

impl SubscribeCommands<'_> {
    fn subscribe(&mut self, connection: ConnectionId, spec: &Spec, kind: Kind, names: &[&[u8]]) {
        let Some(client) = self.connections.get(connection) else { return };
        let id = client.id();
        self.subscriptions.begin(id, self.env.now(), client.is_sentinel());
        for name in names {
            let count = self.subscriptions.add(id, kind, name);
            self.update_subscribed(connection);
            self.confirm_subscription(connection, spec.name, Some(name), count);
        }
    }

    fn unsubscribe(&mut self, connection: ConnectionId, spec: &Spec, kind: Kind, names: &[&[u8]]) {
        let Some(id) = self.connections.id_of(connection) else { return };
        let all = if names.is_empty() { self.subscriptions.of(id, kind) } else { Vec::new() };
        let names = names.iter().copied().chain(all.iter().map(|name| &name[..]));
        let mut none = true;
        for name in names {
            none = false;
            let count = self.subscriptions.remove(id, kind, name);
            self.update_subscribed(connection);
            self.confirm_subscription(connection, spec.name, Some(name), count);
        }
        if none {
            let [channels, patterns, sharded] = self.subscriptions.counts(id);
            let count = if kind == Kind::Sharded { sharded } else { channels + patterns };
            self.confirm_subscription(connection, spec.name, None, count);
        }
    }

    fn update_subscribed(&mut self, connection: ConnectionId) {
        if let Some(client) = self.connections.get(connection) {
            client.set_subscribed(self.subscriptions.is_subscribed(client.id()));
        }
    }

    /// Sends a (un)subscribe confirmation. Like all push messages, it ignores CLIENT REPLY.
    fn confirm_subscription(
        &mut self,
        connection: ConnectionId,
        command: &str,
        name: Option<&[u8]>,
        count: usize,
    ) {
        let Some(client) = self.connections.get(connection) else { return };
        let mode = client.reply_mode();
        client.set(ClientOption::Reply(ReplyMode::On));
        self.reply(connection).with(|reply| {
            reply.push(3);
            reply.text(command);
            reply.bulk_or_null(name);
            reply.count(count as u64);
        });
        if let Some(client) = self.connections.get(connection) {
            client.set(ClientOption::Reply(mode));
        }
    }

    fn reply(&mut self, connection: ConnectionId) -> Reply<'_> {
        Reply { connection, connections: self.connections, env: self.env, raft: self.raft }
    }
}

impl Frontend<'_> {
    pub(super) fn pubsub_command(
        &mut self,
        connection: ConnectionId,
        spec: &'static Spec,
        args: &[&[u8]],
    ) -> CommandResult {
        match subscription_action(spec) {
            Some((kind, true)) => self.subscribe_commands().subscribe(connection, spec, kind, &args[1..]),
            Some((kind, false)) => self.subscribe_commands().unsubscribe(connection, spec, kind, &args[1..]),
            None if spec.is_publish() => self.broadcast(connection, message_of(spec, args)),
            None => return self.pubsub_introspect(connection, spec, &args[1..]),
        }
        Ok(())
    }

    fn pubsub_introspect(
        &mut self,
        connection: ConnectionId,
        spec: &'static Spec,
        args: &[&[u8]],
    ) -> CommandResult {
        if spec.short_name() == "help" {
            return self.reply(connection).help("pubsub");
        }
        let request = introspection_request(spec, &args[1..]);
        self.broadcast(
            connection,
            request.ok_or_else(|| command::Error::Arity(spec.name).text().into_owned())?,
        );
        Ok(())
    }

    /// PING. For a subscribed RESP2 client, the reply has the form of a message.
    pub(super) fn ping(&mut self, connection: ConnectionId, text: Option<&[u8]>) {
        let Some(client) = self.connections.get(connection) else { return };
        let subscribed =
            client.protocol() == Protocol::Resp2 && self.state.subscriptions.is_subscribed(client.id());
        self.reply(connection).with(|reply| match text {
            text if subscribed => {
                reply.array(2);
                reply.text("pong");
                reply.bulk(text.unwrap_or_default());
            }
            Some(text) => reply.bulk(text),
            None => reply.simple("PONG"),
        });
    }
}

#[cfg(test)]
mod tests {
    use crate::testing::{Fixture, parse};
    use env::wire::broadcast::Kind;

    #[test]
    fn unsubscribe_without_names_confirms_each_channel_and_keeps_the_patterns() {
        let (mut node, connection) = Fixture::new();
        let (spec, _) = parse("unsubscribe");
        node.frontend().subscribe_commands().subscribe(connection, spec, Kind::Channel, &[b"a"]);
        node.frontend().subscribe_commands().subscribe(connection, spec, Kind::Pattern, &[b"p*"]);
        node.take_output();
        for confirmation in [">3 $11 unsubscribe $1 a :1", ">3 $11 unsubscribe _ :1"] {
            node.frontend().subscribe_commands().unsubscribe(connection, spec, Kind::Channel, &[]);
            assert_eq!(node.take_output(), confirmation);
        }
    }
}
