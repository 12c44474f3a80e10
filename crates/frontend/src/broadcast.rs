//! Requests to all nodes: PUBLISH, the PUBSUB queries, and the wait until a catalog change is applied
//! everywhere.
//!
//! Every node executes a request against its own subscriptions, and the sender merges the responses. A node
//! that is unreachable or doesn't respond in time is left out of the reply, and gets the message from
//! `pubsub::relay`.
//!
//! Invariant: a node's messages are delivered everywhere at most once, in the order of publication.

use crate::connection::Connections;
use crate::frontend::Frontend;
use crate::pubsub::is_message;
use base::{Duration, Index, NodeId, OrdMap, OrdSet, Time};
use bytes::Bytes;
use coordinator::optimistic::QuestionId;
use env::Env;
use env::request::{ConnectionId, ReplyTicket};
use env::wire::PeerMessage;
use env::wire::broadcast::{BroadcastRequest, BroadcastResponse, BroadcastSerial};
use multiraft::MultiRaft;
use resp::{Protocol, Writer};

/// How long to wait for the other nodes' responses.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);

/// The response timeout for a script's query. It is short because the script's whole batch waits, and few
/// scripts use the answer.
const SCRIPT_RESPONSE_TIMEOUT: Duration = Duration::from_millis(100);

/// Broadcasts in flight.
#[derive(Debug, Default)]
pub(crate) struct Broadcasts {
    pending: OrdMap<u64, PendingBroadcast>,
    next: u64,
    partial: OrdMap<u64, PartialReply>,
    /// Peers' `CatalogApplied` requests that wait for the local catalog: index, sender, request id and
    /// arrival time.
    deferred: Vec<(Index, NodeId, u64, Time)>,
}

#[derive(Debug)]
struct PendingBroadcast {
    reply: PendingReply,
    waits_for: OrdSet<NodeId>,
    until: Time,
}

/// The reply to give once a broadcast is complete.
#[derive(Debug)]
enum PendingReply {
    /// A reply that is built from the merged responses.
    Merged(Asker, Protocol, BroadcastRequest, BroadcastResponse),
    /// The prepared reply to a client's catalog change.
    CatalogChange(ReplyTicket, Bytes),
    /// No reply. The broadcast announces this node's exit, and the drain waits for the responses.
    End,
}

/// The recipient of merged responses.
#[derive(Clone, Copy, Debug)]
enum Asker {
    Client(ReplyTicket),
    Script(QuestionId),
    /// The id of a `PartialReply`, and an index into its `counts`.
    Part(u64, usize),
}

/// The reply to a request that has published messages, while the numbers of receivers are still unknown.
#[derive(Debug)]
struct PartialReply {
    ticket: ReplyTicket,
    rest: Vec<u8>,
    /// For each number of receivers, its position in `rest`, and its encoding once the number is known.
    counts: Vec<(usize, Vec<u8>)>,
    missing: usize,
}

impl Broadcasts {
    fn fill_partial_reply(&mut self, connections: &mut Connections, id: u64, nth: usize, count: Vec<u8>) {
        let Some(partial) = self.partial.get_mut(&id) else { return };
        (partial.counts[nth].1, partial.missing) = (count, partial.missing - 1);
        if partial.missing == 0
            && let Some(PartialReply { ticket, rest, counts, .. }) = self.partial.remove(&id)
        {
            let (mut reply, mut copied) = (Vec::new(), 0);
            for (position, count) in counts {
                reply.extend_from_slice(&rest[std::mem::replace(&mut copied, position)..position]);
                reply.extend(count);
            }
            reply.extend_from_slice(&rest[copied..]);
            connections.reply(ticket, &reply);
        }
    }

    /// Responds to the deferred `CatalogApplied` requests that the local catalog now satisfies.
    pub(crate) fn ack_catalog_applied(&mut self, env: &mut Env, raft: &MultiRaft) {
        let known = raft.view().as_of;
        for (_, node, id, _) in self.deferred.extract_if(.., |(index, ..)| *index <= known) {
            env.send(node, &PeerMessage::BroadcastReply { id, response: BroadcastResponse::default() });
        }
    }
}

impl Frontend<'_> {
    /// Broadcasts a client's request, and replies when all nodes have responded.
    pub(crate) fn broadcast(&mut self, connection: ConnectionId, request: BroadcastRequest) {
        let Some(client) = self.connections.get(connection) else { return };
        let protocol = client.protocol();
        // A publisher that is subscribed receives its own message after the reply.
        let holds = self.connections.hold_pushes(connection);
        self.start_broadcast(connection, protocol, request);
        if holds {
            self.connections.release_pushes(connection);
        }
    }

    fn start_broadcast(&mut self, connection: ConnectionId, protocol: Protocol, request: BroadcastRequest) {
        let response = self.with_pubsub(|it| it.execute_broadcast(&request));
        if !self.env.peers().values().any(|peer| peer.is_up()) {
            self.with_pubsub(|it| it.send_broadcast(0, request.clone()));
            self.connections
                .reply_now(connection, |out| response.reply(&request, &mut Writer::new(out, protocol)));
            return;
        }
        let ticket = self.connections.ticket(connection, None);
        self.await_peers(
            request.clone(),
            PendingReply::Merged(Asker::Client(ticket), protocol, request, response),
        );
    }

    /// Broadcasts a script's query, and answers it when all nodes have responded.
    pub(crate) fn broadcast_for_script(
        &mut self,
        id: QuestionId,
        protocol: Protocol,
        request: BroadcastRequest,
    ) {
        let response = self.state.subscriptions.query(&request);
        self.await_peers(
            request.clone(),
            PendingReply::Merged(Asker::Script(id), protocol, request, response),
        );
    }

    /// Publishes the messages of a request that already has its ticket. Each message comes with the position
    /// in `reply` at which the number of its receivers belongs.
    pub(crate) fn publish_for(
        &mut self,
        ticket: ReplyTicket,
        reply: &[u8],
        messages: Vec<(usize, BroadcastRequest)>,
    ) {
        let id = self.state.operation_ids.allocate();
        let counts = messages.iter().map(|(position, _)| (*position, Vec::new())).collect();
        self.state
            .broadcasts
            .partial
            .insert(id, PartialReply { ticket, rest: reply.to_vec(), counts, missing: messages.len() });
        for (nth, (_, request)) in messages.into_iter().enumerate() {
            let response = self.with_pubsub(|it| it.execute_broadcast(&request));
            // A number is the same in both protocols.
            self.await_peers(
                request.clone(),
                PendingReply::Merged(Asker::Part(id, nth), Protocol::Resp2, request, response),
            );
        }
    }

    /// Replies to a catalog change once all responsive nodes have applied it, so that any later command on
    /// those nodes sees it.
    pub(crate) fn reply_when_catalog_applied(&mut self, ticket: ReplyTicket, as_of: Index, reply: Bytes) {
        self.await_peers(BroadcastRequest::CatalogApplied(as_of), PendingReply::CatalogChange(ticket, reply));
    }

    fn await_peers(&mut self, request: BroadcastRequest, reply: PendingReply) {
        let linked = self.env.peers().iter().filter(|(_, peer)| peer.is_up()).map(|(node, _)| *node);
        // A silent node will fetch the message later, so the publisher needn't wait for that node.
        let waits_for: OrdSet<NodeId> = match is_message(&request) {
            true => self.env.active_peers().collect(),
            false => linked.collect(),
        };
        let is_alone = waits_for.is_empty();
        self.state.broadcasts.next += 1;
        let id = self.state.broadcasts.next;
        let until = match reply {
            PendingReply::Merged(Asker::Script(_), ..) => self.env.now() + SCRIPT_RESPONSE_TIMEOUT,
            PendingReply::Merged(..) | PendingReply::End => self.env.now() + RESPONSE_TIMEOUT,
            // The catalog change has used part of the request timeout.
            PendingReply::CatalogChange(ticket, _) => {
                (self.env.now() + RESPONSE_TIMEOUT).min(ticket.since() + self.env.config().request_timeout)
            }
        };
        self.state.broadcasts.pending.insert(id, PendingBroadcast { reply, waits_for, until });
        self.with_pubsub(|it| it.send_broadcast(id, request));
        if is_alone {
            self.end_broadcast(id);
        }
    }

    /// Tells the other nodes that this node has published its last message, so that they don't close their
    /// subscribers when it exits. Returns whether all have answered or timed out.
    pub fn end_publishing(&mut self) -> bool {
        if self.with_pubsub(|it| it.must_announce_end()) {
            self.await_peers(BroadcastRequest::End, PendingReply::End);
        }
        !self.state.broadcasts.pending.values().any(|pending| matches!(pending.reply, PendingReply::End))
    }

    /// Handles a peer's request. An `id` of 0 asks for no response.
    pub fn handle_broadcast_request(
        &mut self,
        node: NodeId,
        serial: Option<BroadcastSerial>,
        id: u64,
        request: &BroadcastRequest,
    ) {
        if let BroadcastRequest::CatalogApplied(index) = request {
            return self.state.broadcasts.deferred.push((*index, node, id, self.env.now()));
        }
        let response = self.with_pubsub(|it| it.receive(node, serial, request));
        if id > 0 {
            self.env.send(node, &PeerMessage::BroadcastReply { id, response });
        }
    }

    /// Handles a peer's response.
    pub fn handle_broadcast_response(&mut self, node: NodeId, id: u64, response: BroadcastResponse) {
        let Some(pending) = self.state.broadcasts.pending.get_mut(&id) else { return };
        if pending.waits_for.remove(&node)
            && let PendingReply::Merged(.., all) = &mut pending.reply
        {
            all.merge(response);
        }
        if pending.waits_for.is_empty() {
            self.end_broadcast(id);
        }
    }

    /// Stops waiting for nodes that have disconnected or timed out.
    pub(crate) fn tick_broadcasts(&mut self) {
        let now = self.env.now();
        self.state.broadcasts.deferred.retain(|(.., since)| now.since(*since) <= RESPONSE_TIMEOUT);
        let peers = self.env.peers();
        for pending in self.state.broadcasts.pending.values_mut() {
            pending.waits_for.retain(|node| peers.get(node).is_some_and(|peer| peer.is_up()));
        }
        let finished = self
            .state
            .broadcasts
            .pending
            .iter()
            .filter(|(_, pending)| pending.waits_for.is_empty() || now > pending.until);
        let finished: Vec<u64> = finished.map(|(id, _)| *id).collect();
        for id in finished {
            self.end_broadcast(id);
        }
    }

    fn end_broadcast(&mut self, id: u64) {
        let Some(pending) = self.state.broadcasts.pending.remove(&id) else { return };
        match pending.reply {
            PendingReply::Merged(asker, protocol, request, response) => {
                let mut reply = Vec::new();
                response.reply(&request, &mut Writer::new(&mut reply, protocol));
                match asker {
                    Asker::Client(ticket) => self.connections.reply(ticket, &reply),
                    Asker::Script(id) => self.answer_script(id, reply),
                    Asker::Part(id, nth) => {
                        self.state.broadcasts.fill_partial_reply(self.connections, id, nth, reply)
                    }
                }
            }
            PendingReply::CatalogChange(ticket, reply) => self.changer().finish(ticket, &reply),
            PendingReply::End => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Broadcasts, PartialReply};
    use crate::testing::Fixture;

    #[test]
    fn counts_of_receivers_take_their_places_in_any_order_of_arrival() {
        let ((mut node, connection), mut broadcasts) = (Fixture::new(), Broadcasts::default());
        let (ticket, rest) = (node.connections.ticket(connection, None), b"*3\r\n+OK\r\n".to_vec());
        let counts = vec![(4, Vec::new()), (9, Vec::new())];
        broadcasts.partial.insert(1, PartialReply { ticket, rest, counts, missing: 2 });
        broadcasts.fill_partial_reply(&mut node.connections, 1, 1, b":2\r\n".to_vec());
        assert_eq!(node.take_output(), "");
        broadcasts.fill_partial_reply(&mut node.connections, 1, 0, b":1\r\n".to_vec());
        assert_eq!(node.take_output(), "*3 :1 +OK :2");
    }
}
