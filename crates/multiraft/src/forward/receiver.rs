//! The leader's side of forwarding: executes each gateway's requests in the order in which they were sent.
//!
//! A write is proposed if it is the next write of its session. It is answered from the session table if it
//! was already executed, and rejected as out of order if an earlier write is missing.

use crate::replica::Replica;
use crate::replica::large_reads::awaits_link;
use crate::shared::Context;
use crate::submit::encoded;
use base::{GroupId, NodeId, OrdMap, OrdSet, SessionId};
use bytes::Bytes;
use env::Env;
use env::request::{Confirmation, Outcome, Waiter};
use env::trace::record::Kind;
use env::wire::{ForwardOp, ForwardRequest};
use raft::Round;
use shard::StateMachine;
use shard::errors::RequestError;
use shard::op::{Op, RequestId, decode_op};
use std::collections::VecDeque;

/// A session remembers this many requests that it has rejected for a lock.
const LOCKED_MAX: usize = 4096;

/// A leader's forwarding sessions, by gateway.
#[derive(Debug, Default)]
pub(crate) struct Sessions(OrdMap<NodeId, SessionState>);

/// This leader's state for one gateway's forwarding session, in the current term.
#[derive(Debug, Default)]
struct SessionState {
    session: SessionId,
    /// The sequence number of the last write that was proposed here, or applied before this term.
    last: u64,
    /// The id of the last read that was not a resend.
    last_read: u64,
    /// The last round of heartbeats that one of the session's reads has waited for.
    last_round: Round,
    /// Requests waiting for a lock or for the link.
    queued: VecDeque<ForwardRequest>,
    /// The gateway's highest ack watermark. The gateway no longer waits for any write below the watermark.
    watermark: u64,
    /// The outcomes of writes that were rejected without a log entry, so that a duplicate gets the same
    /// outcome. The session moves past these writes when the watermark does.
    rejected: OrdMap<u64, Outcome>,
    /// The ids of requests that were rejected for a lock. An id stays until its successor is rejected too.
    locked: OrdSet<u64>,
}

impl Replica {
    /// Handles a forwarded request.
    pub(crate) fn handle_forwarded(&mut self, cx: &mut Context, request: ForwardRequest) {
        let waiter = Waiter::Forwarded { session: request.session, id: request.id };
        if !self.is_serving() {
            cx.complete(self.group, waiter, Outcome::NotLeader(None));
            return;
        }
        let session = request.session;
        if !self.sessions.open(&self.machine, session) {
            return cx.complete(self.group, waiter, Outcome::Unknown);
        }
        // A fetch may bypass the queue: its transaction has nothing before it on its connection, and the
        // write that blocks the session may be waiting for that very transaction's locks.
        if let ForwardOp::Read { query, .. } = &request.body
            && self.sessions.has_queued_requests(session.node)
            && matches!(decode_op(&mut &query[..]), Ok(op @ (Op::Fetch(..) | Op::Evaluate(_))) if !self.machine.is_locked(&op))
            && !awaits_link(&mut self.machine, cx.env, &request)
        {
            base::mark!("fetch_bypasses_waiting_session");
            return self.read(cx, waiter, query.clone(), false, request.confirmation);
        }
        let waits =
            self.sessions.has_queued_requests(session.node) || must_wait(&mut self.machine, cx.env, &request);
        if !waits {
            _ = self.try_serve(cx, request);
        } else if let Some(state) = self.sessions.0.get_mut(&session.node) {
            state.queued.push_back(request);
        }
    }

    /// Serves a session's next request. Returns false if a lock blocks it, and with it the session.
    fn try_serve(&mut self, cx: &mut Context, request: ForwardRequest) -> bool {
        match self.session_lock_wait(cx.env, &request) {
            None => {
                let (session, queued) =
                    (request.session, self.sessions.queued_of(request.session).map(VecDeque::len));
                self.serve_in_order(cx, request);
                // A read that has met a lock after all is back in the queue.
                return self.sessions.queued_of(session).map(VecDeque::len) == queued;
            }
            Some(true) => {
                base::mark!("forwarding_session_waits_for_lock");
                let waiter = Waiter::Forwarded { session: request.session, id: request.id };
                cx.env.trace_for(&waiter, self.group, Kind::Waits, 0);
                if let ForwardOp::Write { op, .. } = &request.body {
                    self.txns.report_stalled(&self.machine, cx.env, op);
                }
                let state = self.sessions.0.get_mut(&request.session.node).expect("the session exists");
                state.queued.push_front(request);
                return false;
            }
            Some(false) => {
                base::mark!("forwarding_session_skips_old_lock");
                let rejection = Outcome::Rejected(RequestError::Locked);
                let ForwardRequest { session, id, watermark, follows, body, .. } = request;
                let state = self.sessions.0.get_mut(&session.node).expect("the session exists");
                state.record_locked(id, follows);
                state.advance_watermark(watermark);
                let waiter = Waiter::Forwarded { session, id };
                match body {
                    ForwardOp::Write { sequence, is_retry, .. } => {
                        // Log the rejection if possible: each unlogged rejection would stall the session for
                        // a round trip.
                        let is_logged = is_retry || !cx.env.disk().is_full();
                        let id = RequestId { session, sequence, watermark };
                        self.reject_write(cx, waiter, id, is_logged, rejection);
                    }
                    ForwardOp::Read { .. } => cx.complete(self.group, waiter, rejection),
                }
            }
        }
        true
    }

    fn serve_in_order(&mut self, cx: &mut Context, request: ForwardRequest) {
        let ordered = self.needs_log_position(cx.env, &request);
        let ForwardRequest { session, id, watermark, confirmation, body, .. } = request;
        let waiter = Waiter::Forwarded { session, id };
        let state = self.sessions.0.get_mut(&session.node).expect("the session exists");
        state.advance_watermark(watermark);
        let frontier = state.frontier(watermark, matches!(body, ForwardOp::Read { .. }));
        match body {
            ForwardOp::Write { sequence, .. } if sequence < state.watermark => {}
            ForwardOp::Write { sequence, .. } if state.rejected.contains_key(&sequence) => {
                let outcome = state.rejected[&sequence].clone();
                if matches!(outcome, Outcome::Unknown) && sequence == frontier + 1 && !cx.env.disk().is_full()
                {
                    // The disk has space again, so the log can resolve the write. After this rejection the
                    // gateway retries under a new sequence number.
                    base::mark!("resent_write_awaits_disk_space");
                    state.rejected.remove(&sequence);
                    let rejection = Outcome::Rejected(RequestError::Locked);
                    let id = RequestId { session, sequence, watermark };
                    return self.reject_write(cx, waiter, id, true, rejection);
                }
                cx.complete(self.group, waiter, outcome);
            }
            ForwardOp::Write { sequence, is_retry, .. }
                if sequence > state.last && cx.env.disk().is_full() =>
            {
                // Without a log entry, the outcome of a resent write's other transmission is unknown.
                let full = Outcome::Rejected(cx.env.disk().refusal());
                let outcome = if is_retry { Outcome::Unknown } else { full };
                self.reject_write(cx, waiter, RequestId { session, sequence, watermark }, is_retry, outcome);
            }
            ForwardOp::Write { sequence, is_retry, op } if sequence > state.last => {
                if sequence > frontier + 1 {
                    cx.complete(self.group, waiter, Outcome::OutOfOrder);
                    return;
                }
                let from = RequestId { session, sequence, watermark };
                if let Some(outcome) = self.check_write(cx, &op) {
                    // After an unlogged rejection, the session's later writes are out of order and are all
                    // resent. That is too costly for the many consumers that queue on a key.
                    let is_logged = is_retry || matches!(outcome, Outcome::Done(_));
                    return self.reject_write(cx, waiter, from, is_logged, outcome);
                }
                let Some(state) = self.sessions.0.get_mut(&session.node) else { return };
                state.last = sequence;
                self.write_encoded(cx, waiter, Some(from), &op);
            }
            ForwardOp::Write { sequence, .. } => match self.machine.reply_of(session, sequence) {
                Some(reply) => cx.complete(self.group, waiter, Outcome::Done(reply)),
                // The write is in flight and will be answered when it is applied, or the gateway has given it
                // up.
                None if sequence > self.machine.last_sequence(session) => {}
                None => cx.complete(self.group, waiter, Outcome::Unknown),
            },
            ForwardOp::Read { after, is_retry, query, .. } => {
                // Frames can arrive out of order: reject a read if an earlier write is missing, or a later
                // request has overtaken it.
                if after > frontier || (!is_retry && (after < state.last || id <= state.last_read)) {
                    cx.complete(self.group, waiter, Outcome::OutOfOrder);
                    return;
                }
                if !is_retry {
                    state.last_read = id;
                }
                self.read(cx, waiter, query, ordered, confirmation);
            }
        }
    }

    /// Whether a read must be placed in the log's order, behind the proposals so far. The applied state of a
    /// busy key may never be free of locks, but a position in the log is. A read that awaits an entry's time
    /// must wait for the locks at that position, because on a sole voter, confirming the read again and again
    /// would never end.
    fn needs_log_position(&self, env: &Env, request: &ForwardRequest) -> bool {
        let ForwardOp::Read { is_independent, query, .. } = &request.body else { return false };
        // The writes below the watermark may have got UNKNOWN, and a client reads to learn their outcome.
        let is_independent = *is_independent || base::bug!(env.config().bugs.reads_pass_own_writes);
        let through = if is_independent { request.watermark.saturating_sub(1) } else { u64::MAX };
        self.sessions.has_pending_write(&self.machine, env, request.session, through)
            || self.locks().blocks_query(query, false)
            || (self.must_apply_first() || self.clock.is_past_time_bound(&self.machine, env))
                && self.locks().blocks_query(query, true)
    }

    /// Resumes the sessions that were blocked by a lock or their link.
    pub(crate) fn resume_sessions(&mut self, cx: &mut Context) {
        let queued = self.sessions.0.iter().filter(|(_, state)| !state.queued.is_empty());
        let nodes = Vec::from_iter(queued.map(|(node, _)| *node));
        for node in nodes {
            while let Some(request) =
                self.sessions.0.get_mut(&node).and_then(|state| state.queued.pop_front())
            {
                if must_wait(&mut self.machine, cx.env, &request) {
                    self.sessions.0.entry(node).and_modify(|state| state.queued.push_front(request));
                    break;
                }
                if !self.try_serve(cx, request) {
                    break;
                }
            }
        }
    }

    /// The outcome for a write that must not be executed, or `None` if it is admitted.
    fn check_write(&mut self, cx: &mut Context, op: &[u8]) -> Option<Outcome> {
        if self.wait_queue.is_empty() && !cx.shared.needs_admission(cx.env) {
            return None;
        }
        let op = decode_op(&mut &op[..]).ok()?;
        self.wakeups().record_attempt(cx, &op);
        if let Some(reply) = self.wakeups().queueing_reply(&op) {
            // The command blocks at its gateway until it is woken.
            return Some(Outcome::Done(Bytes::from_static(reply)));
        }
        self.admission().admit(cx, &op).err().map(Outcome::Rejected)
    }

    /// Replies to a forwarded write without executing it. The reply must be logged if the write is a resend,
    /// because the write's other transmission may reach a leader that knows nothing of this reply.
    fn reject_write(
        &mut self,
        cx: &mut Context,
        waiter: Waiter,
        from: RequestId,
        is_logged: bool,
        outcome: Outcome,
    ) {
        let Some(state) = self.sessions.0.get_mut(&from.session.node) else { return };
        let reply = match &outcome {
            Outcome::Done(reply) if is_logged => Some(reply.clone()),
            Outcome::Rejected(error) if is_logged => Some(error.to_resp()),
            _ => None,
        };
        match reply {
            Some(reply) => {
                base::mark!("resent_write_rejected_in_log");
                state.last = from.sequence;
                self.write_encoded(cx, waiter, Some(from), &encoded(&Op::Reject(&reply)));
            }
            None => {
                state.rejected.insert(from.sequence, outcome.clone());
                cx.complete(self.group, waiter, outcome);
            }
        }
    }

    /// `None` unless a lock blocks a request that would be executed now. `Some(true)` means that the session
    /// waits for the lock, and `Some(false)` that the request is rejected.
    fn session_lock_wait(&self, env: &Env, request: &ForwardRequest) -> Option<bool> {
        if self.txns.lock_free && request.follows.is_none() {
            return None;
        }
        let state = self.sessions.0.get(&request.session.node)?;
        let lock_wait = |payload, is_write, ordered| match request.follows {
            Some(earlier) if state.locked.contains(&earlier) => Some(false),
            _ => self.locks().lock_wait(env, payload, is_write, ordered),
        };
        let frontier = state.frontier(request.watermark, matches!(request.body, ForwardOp::Read { .. }));
        match &request.body {
            ForwardOp::Write { sequence, op, .. } => {
                let is_next = *sequence == frontier + 1
                    && *sequence >= state.watermark
                    && !state.rejected.contains_key(sequence);
                is_next.then(|| lock_wait(op, true, true))?
            }
            ForwardOp::Read { after, is_retry, query, .. } => {
                let in_order = *after <= frontier && (*is_retry || *after >= state.last);
                let ordered = self.needs_log_position(env, request)
                    || self.proposals.last_placed_read(request.session.node).is_some();
                in_order.then(|| lock_wait(query, false, ordered && !self.is_idle()))?
            }
        }
    }
}

impl Sessions {
    /// Makes `session` its gateway's current session. Returns false if the gateway has restarted since.
    #[inline]
    fn open(&mut self, machine: &StateMachine, session: SessionId) -> bool {
        match self.0.get(&session.node).map(|known| known.session) {
            Some(known) if known.incarnation >= session.incarnation => known == session,
            _ => {
                let state =
                    SessionState { session, last: machine.last_sequence(session), ..SessionState::default() };
                self.0.insert(session.node, state);
                true
            }
        }
    }

    /// The last round of heartbeats that a read of `gateway` has waited for.
    pub(crate) fn last_round(&self, gateway: NodeId) -> Option<Round> {
        self.0.get(&gateway).map(|state| state.last_round)
    }

    pub(crate) fn record_round(&mut self, gateway: NodeId, round: Round) {
        self.0.entry(gateway).and_modify(|state| state.last_round = round);
    }

    /// Puts a read at the head of its session again, because the read has met a lock after it left the
    /// session.
    pub(crate) fn requeue_read(
        &mut self,
        cx: &mut Context,
        group: GroupId,
        session: SessionId,
        id: u64,
        query: Bytes,
    ) {
        let Some(state) = self.0.get_mut(&session.node).filter(|it| it.session == session) else {
            let waiter = Waiter::Forwarded { session, id };
            return cx.complete(group, waiter, Outcome::Rejected(RequestError::Locked));
        };
        base::mark!("forwarded_read_requeued");
        // The read's order was already checked, so these fields let it pass.
        let body = ForwardOp::Read { after: 0, is_retry: true, is_independent: false, query };
        state.queued.push_front(ForwardRequest {
            group,
            session,
            id,
            watermark: 0,
            follows: None,
            confirmation: Confirmation::ByLeader,
            body,
        });
    }

    /// Whether this session's clients may have writes in flight here, up to sequence `through`. Always true
    /// for this node's own session: local clients write without forwarding when they can, and those writes
    /// carry no session.
    fn has_pending_write(&self, machine: &StateMachine, env: &Env, session: SessionId, through: u64) -> bool {
        let state = self.0.get(&session.node);
        session == env.session()
            || state.is_some_and(|state| state.last.min(through) > machine.last_sequence(session))
    }

    fn queued_of(&self, session: SessionId) -> Option<&VecDeque<ForwardRequest>> {
        self.0.get(&session.node).map(|state| &state.queued)
    }

    /// Whether the session of `gateway` is blocked.
    pub(crate) fn has_queued_requests(&self, gateway: NodeId) -> bool {
        self.0.get(&gateway).is_some_and(|state| !state.queued.is_empty())
    }

    /// The writes at the head of blocked sessions.
    pub(crate) fn queued_writes(&self) -> impl Iterator<Item = &Bytes> {
        self.0.values().filter_map(|state| match &state.queued.front()?.body {
            ForwardOp::Write { op, .. } => Some(op),
            ForwardOp::Read { .. } => None,
        })
    }

    /// Rewinds a session to before a write that was batched but not proposed. That write and its successors
    /// will be resent.
    pub(crate) fn rewind(&mut self, from: RequestId) {
        if let Some(state) = self.0.get_mut(&from.session.node)
            && state.session == from.session
        {
            base::mark!("forwarding_session_rewound");
            state.last = state.last.min(from.sequence.saturating_sub(1));
        }
    }

    /// Redirects all queued requests and forgets the sessions, after leadership was lost.
    pub(crate) fn close(&mut self, group: GroupId, cx: &mut Context) {
        for state in std::mem::take(&mut self.0).into_values() {
            for request in state.queued {
                let waiter = Waiter::Forwarded { session: request.session, id: request.id };
                cx.complete(group, waiter, Outcome::NotLeader(None));
            }
        }
    }
}

impl SessionState {
    /// The sequence number through which all writes are executed, in flight or acknowledged. For a read, the
    /// frontier also skips rejected writes, which changed nothing. A write behind a rejected write waits
    /// until the gateway has seen the rejection, because other replicas only know the watermark.
    fn frontier(&self, watermark: u64, is_read: bool) -> u64 {
        let mut frontier = self.last.max(watermark.saturating_sub(1));
        while is_read && self.rejected.contains_key(&(frontier + 1)) {
            frontier += 1;
        }
        frontier
    }

    fn record_locked(&mut self, wire_id: u64, follows: Option<u64>) {
        if !follows.is_some_and(|earlier| self.locked.remove(&earlier)) && self.locked.len() >= LOCKED_MAX {
            self.locked.pop_first();
        }
        self.locked.insert(super::without_attempt(wire_id));
    }

    /// Raises the ack watermark, and forgets the rejections below it.
    fn advance_watermark(&mut self, watermark: u64) {
        if watermark > self.watermark {
            self.watermark = watermark;
            self.rejected.extract_if(..watermark, |_, _| true).for_each(drop);
        }
    }
}

/// Whether a session's next request is a large read that must wait until the link to its gateway has
/// room.
fn must_wait(machine: &mut StateMachine, env: &Env, request: &ForwardRequest) -> bool {
    let waits = awaits_link(machine, env, request);
    if waits {
        base::mark!("large_read_waits_for_link");
    }
    waits
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{GROUP, TestNode, empty_shard};

    #[test]
    fn restarted_gateway_replaces_its_session() {
        let (mut sessions, mut node, machine) = (Sessions::default(), TestNode::new(), empty_shard());
        let [old, new] = [1, 2].map(|incarnation| SessionId { node: NodeId(2), incarnation });
        assert!(sessions.open(&machine, old));
        sessions.requeue_read(&mut node.context(), GROUP, old, 1, Bytes::new());
        assert!(sessions.open(&machine, old) && sessions.has_queued_requests(NodeId(2)));
        assert!(sessions.open(&machine, new) && !sessions.has_queued_requests(NodeId(2)));
        assert!(!sessions.open(&machine, old));
    }
}
