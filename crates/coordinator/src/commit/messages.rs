//! Drives the `twophase` coordinator: executes its effects, and routes the 2PC messages of both the
//! coordinator and the local participants.

use super::Commits;
use super::collect_replies;
use crate::coordinator::Coordinator;
use base::{Core, GroupId, NodeId, SessionId};
use bytes::Bytes;
use env::trace::TraceKey;
use env::trace::propagation::SpanId;
use env::trace::record::Kind;
use env::wire::{PeerMessage, TxnMessage};
use env::{Env, Io};
use multiraft::MultiRaft;
use shard::errors::RequestError;
use twophase::coordinator::{Effect, Input, Limit};
use twophase::{Reply, ReplyBody, RequestBody, Requester};

impl Coordinator {
    /// Executes the coordinator's effects and routes queued 2PC messages, until none are left.
    pub fn flush_commits(&mut self, io: &mut Io, raft: &mut MultiRaft) {
        let now = io.env.now();
        loop {
            self.commits.coordinator.flush(now, &mut self.commits.effects);
            let mut effects = std::mem::take(&mut self.commits.effects);
            for effect in effects.drain() {
                match effect {
                    Effect::Request { to, mut request } => {
                        if let RequestBody::Validate { acknowledgement, .. } = &mut request.body {
                            *acknowledgement = raft.replicas().acknowledgement(to);
                        }
                        raft.queue_txn_message(TxnMessage::Request { to, request })
                    }
                    Effect::Done { ticket, outcome } => self.handle_txn_outcome(io, raft, ticket, outcome),
                }
            }
            if !raft.has_txn_messages() {
                break;
            }
            while let Some(message) = raft.poll_txn_message() {
                self.route_txn_message(io, raft, message);
            }
        }
    }

    /// Handles a peer's 2PC message. Requests that claim to come from another node's coordinator are dropped.
    pub fn handle_txn_message(
        &mut self,
        io: &mut Io,
        raft: &mut MultiRaft,
        from: NodeId,
        message: TxnMessage,
    ) {
        if let TxnMessage::Request { request, .. } = &message
            && let Requester::Coordinator(SessionId { node, .. }) = request.from
            && node != from
        {
            return;
        }
        if io.env.tracer().is_on()
            && let TxnMessage::Reply { to: Requester::Coordinator(_), reply } = &message
            && let Some(span) = SpanId::of_reply(&reply.body)
        {
            let name = TraceKey::Span(reply.from, span);
            io.env.trace(name, reply.from, Kind::Replied, from.0.into());
        }
        self.deliver_txn_message(io, raft, message);
    }

    /// Steps the coordinator. Its effects are executed in the current flush.
    pub(crate) fn step_coordinator(&mut self, env: &Env, input: Input) {
        self.commits.coordinator.step(env.now(), input, &mut self.commits.effects);
    }

    /// Passes the wall clock, which orders transactions, to the 2PC coordinator.
    pub fn propagate_wall_clock(&mut self, env: &Env) {
        let (now, wall) = (env.now(), env.wall());
        self.commits.coordinator.step(now, Input::WallClock(wall), &mut self.commits.effects);
    }

    /// Schedules the handshake, a request for the low watermark, with shards that are new to this node.
    pub fn register_shards(&mut self, shards: &[GroupId]) {
        self.commits.awaiting_handshake.extend(shards);
    }

    /// After startup, asks each shard for its low watermark until it has answered.
    pub(crate) fn tick_shard_handshakes(&mut self, env: &Env, raft: &MultiRaft) {
        let now = env.now();
        for group in self.commits.awaiting_handshake.clone() {
            if raft.leader_of(env, group).is_some() {
                self.commits.coordinator.step(now, Input::SyncClock(group), &mut self.commits.effects);
            }
        }
    }

    /// Turns the protocol's outcome into the commit's result.
    fn handle_txn_outcome(
        &mut self,
        io: &mut Io,
        raft: &mut MultiRaft,
        ticket: u64,
        outcome: twophase::Outcome,
    ) {
        use twophase::Outcome;
        if io.env.tracer().is_on()
            && let Outcome::Done(results) = &outcome
        {
            let shards = results.len() as u64;
            io.env.trace(TraceKey::Commit(ticket), None, Kind::Agreed, shards);
        }
        let result = match outcome {
            Outcome::Done(results) => Ok(collect_replies(results)),
            Outcome::Conflict => Ok(None),
            Outcome::Rejected(error) => Err(RequestError::from_resp(error)),
            Outcome::TryAgain => Err(RequestError::ShardsBusy),
            Outcome::Unknown if self.commits.pending.get(&ticket).is_some_and(|commit| commit.read_only) => {
                Err(RequestError::ReadTimedOut)
            }
            Outcome::Unknown => Err(RequestError::Unknown),
            Outcome::TooLarge(limit) => Err(self.commits.limit_error(limit)),
        };
        if self.commits.pending.get(&ticket).is_some_and(|commit| commit.awaits_apply) {
            self.await_local_apply(io.env, ticket, result);
        } else {
            self.finish_commit(io, raft, ticket, result);
        }
    }

    /// Delivers a 2PC message locally or sends it to its node. If the target shard's leader is unknown, the
    /// message is dropped, and the protocol resends it.
    fn route_txn_message(&mut self, io: &mut Io, raft: &mut MultiRaft, message: TxnMessage) {
        let to = match &message {
            TxnMessage::Request { to, .. } | TxnMessage::Reply { to: Requester::Shard(to), .. } => {
                raft.leader_of(io.env, *to)
            }
            TxnMessage::Reply { to: Requester::Coordinator(session), .. } => Some(session.node),
        };
        if io.env.tracer().is_on() {
            self.trace_txn_message(io.env, &message, to);
        }
        match to {
            Some(node) if node == io.env.me() => self.deliver_txn_message(io, raft, message),
            Some(node) => io.env.send(node, &PeerMessage::Txn(message)),
            None => {}
        }
    }

    /// Hands a 2PC message to the local participant or coordinator.
    fn deliver_txn_message(&mut self, io: &mut Io, raft: &mut MultiRaft, message: TxnMessage) {
        let now = io.env.now();
        match message {
            TxnMessage::Request { to, request } => raft.deliver_txn_request(io, to, request),
            TxnMessage::Reply { to: Requester::Shard(group), reply } => {
                raft.deliver_txn_reply(io, group, reply)
            }
            TxnMessage::Reply { to: Requester::Coordinator(session), mut reply }
                if session == io.env.session() =>
            {
                self.limit_part(io.env, raft, &mut reply);
                self.record_contention(now, &reply);
                self.cancel_if_frozen(io.env, &reply);
                if matches!(reply, Reply { body: ReplyBody::Watermark { .. }, .. }) {
                    self.commits.awaiting_handshake.remove(&reply.from);
                }
                self.commits.coordinator.step(now, Input::Reply(reply), &mut self.commits.effects);
            }
            // A watermark is valid even if the reply was meant for an earlier incarnation of this node.
            TxnMessage::Reply { reply: reply @ Reply { body: ReplyBody::Watermark { .. }, .. }, .. } => {
                self.commits.coordinator.step(now, Input::Reply(reply), &mut self.commits.effects);
            }
            TxnMessage::Reply { .. } => {}
        }
    }

    /// Records a 2PC message for traced requests, and asks the recipient to trace it too.
    fn trace_txn_message(&mut self, env: &mut Env, message: &TxnMessage, leader: Option<NodeId>) {
        let (to, request) = match message {
            TxnMessage::Request { to, request } if request.from == Requester::Coordinator(env.session()) => {
                (*to, request)
            }
            message => return env.trace_txn_reply(message),
        };
        let Some(span) = SpanId::of_request(&request.body) else { return };
        let ticket = match span {
            SpanId::Transaction(id) => self.commits.coordinator.ticket_of(id),
            SpanId::Read(id) => self.commits.coordinator.ticket_of_read(id),
            SpanId::Request { .. } | SpanId::Run { .. } => None,
        };
        let (Some(ticket), Some(leader)) = (ticket, leader) else { return };
        let trace_key = TraceKey::Commit(ticket);
        // Each attempt has its own span, and is recorded once.
        let attempt = TraceKey::Span(GroupId::META, span);
        if !env.tracer().has(attempt) {
            let (kind, shards) = match &request.body {
                RequestBody::Prepare(prepare) => (Kind::Prepares, prepare.participants.len()),
                _ => (Kind::Looks, 0),
            };
            env.trace(trace_key, None, kind, shards as u64);
            env.tracer_mut().alias(trace_key, attempt);
        }
        env.trace_remote(to, trace_key, span, leader);
    }
}

impl Commits {
    fn limit_error(&self, limit: Limit) -> RequestError {
        let (max, unit) = match limit {
            Limit::Participants => (self.config.participants_max, "shards"),
            Limit::Locks => (self.config.locks_max, "keys"),
            Limit::Bytes => (self.config.operations_bytes_max, "bytes"),
        };
        RequestError::Other(Bytes::from(format!(
            "-ERR not executed: a transaction over several shards takes at most {max} {unit}. Split it\r\n"
        )))
    }
}
