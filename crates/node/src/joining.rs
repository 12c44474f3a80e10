//! Becoming a member, as the members see it; and other changes of meta's state that somebody waits for.

use crate::api::{Effect, JoinReply, JoinRequest, Level, PeerAddress};
use crate::clients::Ticket;
use crate::hub::Waiter;
use crate::meta::{ENGINES_VERSION, MetaCommand, MetaOutcome};
use crate::node::Node;
use crate::op::Op;
use base::codec::{Decode, DecodeError, Decoder, Encode};
use base::{GroupId, Index, Time};
use bytes::Bytes;

/// A change of meta that is made, and whose client hears so once this node has learnt of it, too, and then the others: what the client
/// asks next must see it.
#[derive(Debug)]
pub(crate) struct Decided {
    as_of: Index,
    since: Time,
    ticket: Ticket,
    reply: Bytes,
}

/// What meta answers: the outcome, and the entry that it came of.
fn outcome_of(reply: Bytes) -> Result<(MetaOutcome, Index), DecodeError> {
    let mut from = Decoder::new(reply);
    let outcome = MetaOutcome::decode(&mut from)?;
    Ok((outcome, Index(from.u64()?)))
}

impl Node {
    pub(crate) fn asked_to_join(&mut self, ticket: u64, request: JoinRequest) {
        if request.host.is_some() && self.hub.cluster_version < ENGINES_VERSION {
            // Otherwise this node hasn't heard enough yet, and is asked again.
            if self.hub.peers.values().any(|peer| (1..ENGINES_VERSION).contains(&peer.version)) {
                let why =
                    "some nodes are of a release that knows one engine only: bring all to this release first";
                self.hub.out.push(Effect::JoinReply { ticket, reply: JoinReply::Refused(why.into()) });
            }
            return;
        }
        let command = MetaCommand::AddNode { request: request.clone() }.to_bytes();
        self.joins.insert(ticket, request);
        self.ensure_group(GroupId::META);
        self.write(GroupId::META, Waiter::Join(ticket), &Op::Meta(&command));
    }

    pub(crate) fn join_decided(&mut self, ticket: u64, outcome: Option<Bytes>) {
        let Some(join) = self.joins.remove(&ticket) else { return };
        let Some((outcome, _)) = outcome.and_then(|bytes| outcome_of(bytes).ok()) else { return };
        let reply = match outcome {
            MetaOutcome::Joined { node } => {
                let Some(meta) = self.meta() else { return };
                let cluster = meta.cluster();
                let mut peers: Vec<PeerAddress> = meta
                    .active()
                    .filter(|(id, _)| *id != node)
                    .map(|(id, member)| PeerAddress { node: id, address: member.addresses.peer.clone() })
                    .collect();
                // The node that answers may not have applied its own joining yet; it is a member all the same.
                if peers.iter().all(|peer| peer.node != self.hub.me) {
                    let address = self.hub.config.addresses.peer.clone();
                    peers.push(PeerAddress { node: self.hub.me, address });
                }
                let address = &join.addresses.peer;
                let mut others = meta.nodes().iter().filter(|(id, _)| **id != node);
                let before = others.rfind(|(_, member)| member.addresses.peer == *address);
                let replaced = before.map_or(String::new(), |(before, _)| {
                    format!(", in the place of node {before}, which was there before and is removed")
                });
                self.hub.note(Level::Info, format!("node {node} at {address} has joined{replaced}"));
                JoinReply::Welcome { cluster, node, peers }
            }
            MetaOutcome::Refused(why) => JoinReply::Refused(why),
            MetaOutcome::Done
            | MetaOutcome::Replaced { .. }
            | MetaOutcome::Deleted(_)
            | MetaOutcome::Database { .. } => return,
        };
        self.hub.out.push(Effect::JoinReply { ticket, reply });
    }

    /// A client's change of meta's state was decided.
    pub(crate) fn meta_decided(&mut self, ticket: Ticket, reply: Result<Bytes, Bytes>) {
        let kept = self.scripts.replies.iter().position(|(waiting, _)| *waiting == ticket);
        let kept = kept.map(|at| self.scripts.replies.swap_remove(at).1);
        let reply = match reply.map(outcome_of) {
            Ok(Ok((MetaOutcome::Refused(why), _))) => Bytes::from(format!("-ERR {why}\r\n")),
            Ok(Ok((outcome @ MetaOutcome::Database { .. }, as_of))) => {
                if let Some(reply) = self.database_decided(ticket, as_of, &outcome) {
                    self.decided.push(Decided { as_of, since: self.hub.now, ticket, reply });
                }
                return;
            }
            Ok(Ok((outcome, as_of))) => {
                self.set_behind_meta(ticket);
                let reply = match outcome {
                    MetaOutcome::Deleted(count) => Bytes::from(format!(":{count}\r\n")),
                    _ => kept.unwrap_or_else(|| Bytes::from_static(b"+OK\r\n")),
                };
                self.decided.push(Decided { as_of, since: self.hub.now, ticket, reply });
                return;
            }
            Ok(Err(_)) => {
                Bytes::from_static(b"-ERR a node of another release answered something unknown\r\n")
            }
            Err(error) => error,
        };
        self.answer_meta(ticket, &reply);
    }

    /// Answers a client what became of its change.
    pub(crate) fn answer_meta(&mut self, ticket: Ticket, reply: &[u8]) {
        if let Some(at) = self.asked_of_meta.iter().position(|(asked, ..)| *asked == ticket) {
            let (_, spec, words) = self.asked_of_meta.swap_remove(at);
            let words: Vec<&[u8]> = words.iter().map(|word| &word[..]).collect();
            self.note_slow_answer(ticket, ticket.since(), spec, &words);
        }
        self.hub.clients.answer(ticket, reply);
    }

    /// Answers for changes of meta that this node has learnt of; for others once nothing may wait any longer.
    pub(crate) fn answer_decided(&mut self) {
        if self.decided.is_empty() {
            return;
        }
        let (now, limit) = (self.hub.now, self.hub.config.request_timeout);
        let known = self.view_as_of();
        let answered: Vec<Decided> = self
            .decided
            .extract_if(.., |decided| decided.as_of <= known || now.since(decided.since) >= limit)
            .collect();
        for Decided { as_of, ticket, reply, .. } in answered {
            // Who meets a script that it doesn't know asks for it (`learning`); of nothing else can a node tell that it is behind.
            let asked = self.asked_of_meta.iter().find(|(asked, ..)| *asked == ticket);
            if asked.is_some_and(|(_, spec, _)| spec.name == "script|load") {
                self.answer_meta(ticket, &reply);
            } else {
                self.answer_when_learnt(ticket, as_of, reply);
            }
        }
    }
}
