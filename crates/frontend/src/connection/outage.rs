//! Closes connections during an outage (`on-no-quorum`). Client libraries look for another node when a
//! connection breaks, but not after an error reply. So a node that is cut off closes its connections.
//!
//! Under `auto`, every executed command gets its reply before the connection closes. A library that resends
//! unanswered commands therefore executes none twice. Under `disconnect`, a command may be executed twice.

use super::{Client, Connections, QueuedReply, ReplyMode};
use crate::frontend::Frontend;
use base::{Duration, OrdMap, OrdSet, Time};
use bytes::Bytes;
use catalog::settings::failover::OnNoQuorum;
use command::{Scope, id};
use coordinator::commit::pipeline::stops_pipeline;
use env::Env;
use env::api::ClientId;
use env::request::{ConnectionId, ReplyTicket};
use multiraft::{MultiRaft, Outage};
use shard::errors::RequestError;

/// How long a refused connection stays open, so that its next command is what finds it broken. A pool
/// silently replaces an idle connection that was closed, and the application would stay with this node.
const CLOSE_DELAY: Duration = Duration::from_millis(500);

/// The *refused* connections: those that have had an error because of an outage, and are about to be closed.
#[derive(Debug, Default)]
pub(super) struct Refusals {
    policy: OnNoQuorum,
    /// The refused clients that still wait for other replies.
    refused: OrdSet<ClientId>,
    /// The refused clients that are closed at their next input, or else at the given time.
    close_at: OrdMap<ClientId, Time>,
    /// Whether a client for which `keeps_its_map` is true has been refused in the current outage.
    refuses_handshakes: bool,
}

impl Refusals {
    /// Checks a reply for an outage error. Returns whether the connection must close instead of getting it.
    #[inline]
    pub(super) fn observe(&mut self, client: &Client, reply: &[u8]) -> bool {
        reply.first() == Some(&b'-') && self.observe_error(client, reply)
    }

    #[cold]
    fn observe_error(&mut self, client: &Client, reply: &[u8]) -> bool {
        let is_outage =
            stops_pipeline(reply) && RequestError::from_resp(Bytes::copy_from_slice(reply)).is_outage();
        self.refuses_handshakes |= is_outage && client.keeps_its_map();
        if is_outage && self.policy == OnNoQuorum::Auto {
            self.refused.insert(client.id);
        }
        is_outage && self.policy == OnNoQuorum::Disconnect && !client.assembling
    }

    /// Whether input from this client must close its connection instead of being executed.
    #[inline]
    pub(super) fn closes_on_input(&self, client: ClientId) -> bool {
        self.close_at.contains_key(&client)
    }
}

impl Client {
    /// Closes the connection after the replies before position `at` of its queue. Later replies are dropped,
    /// since the client would match them with the wrong commands.
    pub(crate) fn disconnect_at(&mut self, at: usize) {
        (self.closing, self.reply_mode, self.withheld) = (true, ReplyMode::Off, Default::default());
        for entry in self.queue.iter_mut().skip(at) {
            match entry {
                QueuedReply::Pending { muted, .. } => *muted = true,
                QueuedReply::Ready { reply, .. } => self.queued_bytes -= std::mem::take(reply).len(),
            }
        }
    }
}

impl Connections {
    /// Adopts the catalog's `on-no-quorum`.
    pub fn refresh_outage_policy(&mut self, raft: &MultiRaft) {
        self.refusals.policy = raft.view().failover.on_no_quorum;
    }

    /// During an outage, closes a connection that has just named its library, if that library fails over only
    /// after a failed handshake.
    pub(crate) fn refuse_reconnection(&mut self, raft: &MultiRaft, connection: ConnectionId) {
        let must_fail = |client: &Client| match client.keeps_its_map() {
            true => self.refusals.refuses_handshakes,
            false => client.trusts_a_handshake() && raft.service().outage().is_some(),
        };
        let is_refused =
            self.at(connection).is_some_and(|client| must_fail(client) && self.fails_over(raft, client));
        if let Some(client) = self.get(connection).filter(|client| is_refused && !client.assembling) {
            client.disconnect_at(client.pending());
        }
    }

    /// Schedules the closing of refused connections whose commands are all answered.
    pub(crate) fn schedule_refused_clients(&mut self, env: &Env, raft: &MultiRaft) {
        if self.refusals.refused.is_empty() {
            return;
        }
        for id in std::mem::take(&mut self.refusals.refused) {
            let client = self.find(id).and_then(|connection| self.at(connection));
            let Some(client) =
                client.filter(|client| raft.service().outage().is_some() && self.fails_over(raft, client))
            else {
                continue;
            };
            if client.pending() > 0 || client.is_suspended() || client.throttled {
                self.refusals.refused.insert(id);
            } else {
                self.refusals.close_at.insert(id, env.now() + CLOSE_DELAY);
            }
        }
    }

    fn fails_over(&self, raft: &MultiRaft, client: &Client) -> bool {
        let reconnects = match self.refusals.policy {
            OnNoQuorum::Auto => !client.library.0.is_empty(),
            OnNoQuorum::Disconnect => true,
            OnNoQuorum::Error => false,
        };
        reconnects && client.needs_quorum(raft)
    }
}

impl Frontend<'_> {
    /// Closes the refused connections that are due, and ends the waits of clients that could fail over.
    pub(crate) fn tick_outage(&mut self) {
        self.connections.refusals.refuses_handshakes &= self.raft.service().outage().is_some();
        let now = self.env.now();
        let due = self.connections.refusals.close_at.extract_if(.., |_, at| *at <= now);
        for (id, _) in due.collect::<Vec<_>>() {
            self.connections
                .find(id)
                .into_iter()
                .for_each(|connection| self.invalidator().close_after_reply(connection));
        }
        // After this grace period, the commands that certainly weren't executed have already got NOQUORUM.
        let grace = self.env.silence_timeout();
        let Some(outage) = self.raft.service().outage().filter(|outage| now.since(outage.since) >= grace)
        else {
            return;
        };
        let waiting = self.connections.iter().filter(|client| {
            (client.pending() > 0 || client.subscribed)
                && now.since(client.last_command_at) >= grace
                && self.connections.fails_over(self.raft, client)
        });
        for id in waiting.map(|client| client.id).collect::<Vec<_>>() {
            self.end_wait(id, outage);
        }
    }

    /// Fails a client's commands in flight now, with the errors that they would get at their timeout.
    fn end_wait(&mut self, id: ClientId, outage: Outage) {
        let Some(connection) = self.connections.find(id) else { return };
        let Some(client) = self.connections.at(connection) else { return };
        let no_quorum = RequestError::NoQuorum(outage.shard);
        if client.subscribed && self.connections.refusals.policy == OnNoQuorum::Disconnect {
            // A subscriber misses the other nodes' messages, and sends no command that could fail.
            return self.invalidator().close_after_reply(connection);
        }
        let is_blocked = self.state.blocked.is_blocked(id);
        let mut replies = Vec::new();
        // A blocked client's only pending commands are its blocked command and the pops behind that command.
        for (sequence, entry) in (client.first..).zip(&client.queue).filter(|_| !is_blocked) {
            if let QueuedReply::Pending { spec, .. } = entry
                && (matches!(spec.scope, Scope::Keys | Scope::Script | Scope::Cluster) || spec.id == id::EXEC)
            {
                let error = if spec.is_readonly() { &no_quorum } else { &RequestError::Unknown };
                replies.push((ReplyTicket::new(connection, id, sequence, client.arrived), error.to_resp()));
            }
        }
        for (ticket, reply) in replies {
            self.connections.reply(ticket, &reply);
        }
        self.blocking().refuse_client(id, no_quorum.to_resp());
    }
}
