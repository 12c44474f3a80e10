//! The sending side of forwarding: one `Forwarder` per group. `sessions` drives them, and `receiver` is the
//! leader's side.
//!
//! Requests are numbered and sent in order. The group's current leader executes them in order, and each write
//! once. After a leader change, a broken link or a lost message, all unanswered requests are resent in the
//! same order. A connection's commands on one shard therefore keep their order across every failure, and none
//! is executed twice.
//!
//! A read must not appear to execute after a later command of its connection. If a later write was sent and
//! may have been executed, or a later read has been answered, the read is not resent but rejected with
//! TRYAGAIN. Once a client has the reply to a resent command, replies to earlier attempts of its reads are
//! ignored, because they may be stale. A long read is exempt once its leader has announced, in order, that
//! the read has started: the read has seen its keys by then, so later replies may pass its reply.
//!
//! A *persistent* write (a blocking command's attempt, a requeue) doesn't expire at `request-timeout` once it
//! has been sent. The group keeps its reply for as long as the forwarder waits for it, so the outcome is
//! known as soon as a leader is reached.

use crate::shared::Context;
use crate::submit::encoded;
use base::{Duration, GroupId, NodeId, OrdMap, OrdSet, Time};
use bytes::Bytes;
use env::Env;
use env::api::ClientId;
use env::request::{Confirmation, Outcome, ReplyTicket, Request, Waiter};
use env::trace::TraceKey;
use env::trace::propagation::SpanId;
use env::trace::record::Kind;
use env::wire::{ForwardOp, ForwardRequest};
use lock_retries::LockRetry;
use shard::errors::RequestError;
use shard::nil::NIL_REPLY;
use shard::op::Op;
use std::collections::VecDeque;

mod lock_retries;
pub(crate) mod receiver;
mod sessions;
#[cfg(test)]
mod tests;

/// After a `NotLeader` or `OutOfOrder` outcome, the forwarder waits this long for news of a leader before it
/// resends.
const RETRY_BACKOFF: Duration = Duration::from_millis(15);

/// Under a memory cap, a write's reply of at least this size is acknowledged at once, so that the replicas
/// can drop their cached copies.
const LARGE_REPLY_BYTES: usize = 64 << 10;

/// A request that is unanswered for this long may have been lost, and is resent.
const RESEND_AFTER: Duration = Duration::from_millis(700);

/// While large replies arrive, a request's reply may be waiting for the leader's link. The request is then
/// resent up to this much later.
const LINK_WAIT_MAX: Duration = Duration::from_millis(1500);

/// A persistent write expires if one reachable leader leaves it unanswered for this long, because it blocks
/// every write behind it.
const PERSISTENCE_MAX: Duration = Duration::from_secs(60);

/// The timeout of sent requests while their leader is sending a long frame.
const LONG_REPLY_TIMEOUT: Duration = Duration::from_secs(60);

/// At most this many request bytes, or one request, are in flight to a leader. All groups share one link,
/// and this limit bounds the link's backlog.
const SENT_BYTES_MAX: usize = 1 << 20;

/// On the wire, a request id carries [`PendingRequest::attempt`] above this many bits.
const ID_BITS: u32 = 56;

/// The id that all attempts of a request share.
pub(crate) fn without_attempt(wire_id: u64) -> u64 {
    wire_id & ((1 << ID_BITS) - 1)
}

/// This node's forwarded requests to one group.
#[derive(Debug, Default)]
pub(crate) struct Forwarder {
    group: GroupId,
    next_id: u64,
    next_sequence: u64,
    pending: VecDeque<PendingRequest>,
    /// The number of requests at the front of `pending` that were sent to `target`.
    sent: usize,
    /// The total payload size of the `sent` requests.
    in_flight_bytes: usize,
    /// Requests that met a long-held lock, in the order of their retries.
    lock_retries: VecDeque<LockRetry>,
    target: Option<NodeId>,
    /// The reachable leader, and since when that node has been the reachable leader.
    leader_since: Option<(NodeId, Time)>,
    /// The node that replies are due from, and how many are due if none is lost.
    replies_due: (Option<NodeId>, usize),
    /// Whether the current backoff is due to `OutOfOrder`: the leader lacked an earlier write, which it had
    /// rejected.
    after_gap: bool,
    /// When a backoff after `OutOfOrder` was last ended early.
    resumed_at: Option<Time>,
    not_before: Time,
    /// When the local replica was last seen held up by a long write. The leader was held up too, so the
    /// timeouts of sent requests count from this time.
    held_up_at: Time,
    /// When a started read at the front of `pending` was last answered. The other started reads queue behind
    /// that read at the leader, and their time in this queue doesn't count against their timeouts.
    reads_advanced_at: Time,
    /// How often the unanswered requests have been rewound for resending.
    rewinds: u64,
    /// For clients with resent commands: the value of `rewinds` when the request behind their latest accepted
    /// reply was sent.
    accepted_rewind: OrdMap<ClientId, u64>,
    /// Set after a write with an unknown outcome. Once a request with this id or a later id succeeds, the
    /// write is known to be decided.
    in_doubt_until: Option<u64>,
}

#[derive(Debug)]
struct PendingRequest {
    id: u64,
    waiter: Waiter,
    since: Time,
    body: ForwardOp,
    persistent: bool,
    /// When the request was last sent. Once sent, it may have been executed.
    sent_at: Option<Time>,
    /// Whether every transmission so far was rejected, so that the request is known not to have been
    /// executed.
    not_executed: bool,
    /// Whether the request was resent without a reply to the previous transmission.
    resent: bool,
    /// Whether a later request of the same client has been answered. An overtaken read can't be resent, and
    /// no overtaken request can be retried at the back of the queue.
    overtaken: bool,
    /// Whether a read has overtaken this read, whose reply could then show newer state than the later read
    /// saw.
    overtaken_by_read: bool,
    /// Whether the overtaking reply was to an earlier attempt, so the order of the latest attempts proves
    /// nothing.
    overtaken_by_earlier_attempt: bool,
    /// For a client's read: the number of rewinds since it was first sent.
    attempt: u8,
    /// Whether the target has started this long read's latest attempt, so that a late reply is no sign of a
    /// loss.
    is_started: bool,
}

impl Forwarder {
    /// An empty forwarder.
    pub(crate) fn new(group: GroupId) -> Self {
        Self { group, next_id: 1, next_sequence: 1, ..Self::default() }
    }

    /// Appends a request. `since` is when its client issued it.
    pub(crate) fn push(&mut self, waiter: Waiter, request: Request, since: Time) {
        let persistent =
            matches!((waiter, &request), (Waiter::Blocked { .. } | Waiter::Requeue(_), Request::Write(_)));
        let body = match request {
            Request::Write(op) => {
                let sequence = self.next_sequence;
                self.next_sequence += 1;
                ForwardOp::Write { sequence, is_retry: false, op }
            }
            Request::Read(query) => ForwardOp::Read {
                after: self.next_sequence - 1,
                is_retry: false,
                is_independent: false,
                query,
            },
        };
        self.pending.push_back(PendingRequest {
            id: self.next_id,
            waiter,
            since,
            body,
            persistent,
            sent_at: None,
            not_executed: false,
            resent: false,
            overtaken: false,
            overtaken_by_read: false,
            overtaken_by_earlier_attempt: false,
            attempt: 0,
            is_started: false,
        });
        self.next_id += 1;
    }

    /// Lets the read that was just queued pass other clients' writes, unless it must follow a write of its
    /// own client. `has_pending` says whether that client has earlier commands at this group.
    pub(crate) fn check_independence(&mut self, ticket: ReplyTicket, has_pending: bool) {
        let mut queued = self.pending.iter_mut().rev();
        if let Some(PendingRequest {
            waiter: Waiter::Client(last),
            body: ForwardOp::Read { is_independent, .. },
            ..
        }) = queued.next()
            && *last == ticket
        {
            let mut own = queued.filter(|it| it.waiter.client() == Some(ticket.client()));
            *is_independent = !has_pending
                || own
                    .next()
                    .is_some_and(|it| matches!(it.body, ForwardOp::Read { is_independent: true, .. }));
        }
    }

    /// Makes the last queued write persistent.
    pub(crate) fn persist_last(&mut self) {
        if let Some(last) = self.pending.back_mut() {
            last.persistent = true;
        }
    }

    /// Replaces the pending attempt of blocking command `id` with an operation that finds nothing. The
    /// sequence number stays, so if the original attempt was executed, the group still returns the original
    /// reply.
    pub(crate) fn cancel_attempt(&mut self, id: u64) {
        let nothing = encoded(&Op::Reject(NIL_REPLY));
        let is_attempt = |waiter| matches!(waiter, Waiter::Blocked { id: other, .. } if other == id);
        if let Some(pos) = self.pending.iter().position(|pending| is_attempt(pending.waiter))
            && let ForwardOp::Write { op, .. } = &mut self.pending[pos].body
        {
            if pos < self.sent {
                self.in_flight_bytes = self.in_flight_bytes - op.len() + nothing.len();
            }
            *op = nothing.into();
        }
    }

    /// The requests to send to `leader` now, in order. If this node is the leader, the caller hands them to
    /// the local replica.
    pub(crate) fn poll_requests(&mut self, cx: &mut Context, leader: Option<NodeId>) -> Vec<ForwardRequest> {
        self.requeue_retries(cx);
        if self.leader_since.map(|(node, _)| node) != leader {
            self.leader_since = leader.map(|node| (node, cx.env.now()));
        }
        let Some(leader) = leader else { return Vec::new() };
        if self.pending.is_empty() || cx.env.now() < self.not_before {
            return Vec::new();
        }
        if self.target != Some(leader) && self.awaits_started_read(cx.env) {
            self.not_before = cx.env.now() + RETRY_BACKOFF;
            return Vec::new();
        }
        let oldest = self.pending.iter().find(|pending| !pending.is_started).and_then(|first| first.sent_at);
        // A large reply may take longer than `RESEND_AFTER` to arrive; a resend would only queue a duplicate
        // behind it.
        let busy_at = cx.env.peers().get(&leader).and_then(|peer| {
            let wait_end = oldest.map(|at| at + LINK_WAIT_MAX);
            peer.large_reply_at().min(wait_end).max(peer.long_frame_at())
        });
        // Only a leader that has sent something since can have lost the request. At a stalled leader, resends
        // would pile up and each be executed.
        let last_contact = cx.env.peers().get(&leader).map_or(cx.env.now(), |peer| peer.last_activity());
        let lost = self.sent > 0
            && oldest.is_some()
            && oldest.max(busy_at).is_some_and(|at| last_contact.since(at) > RESEND_AFTER);
        if self.target != Some(leader) || lost {
            self.rewind(cx);
            self.target = Some(leader);
            if lost || self.replies_due.0 != Some(leader) {
                self.replies_due = (Some(leader), 0);
            }
        }
        let watermark = self.ack_watermark();
        let (mut due, mut predecessors) = (Vec::new(), self.predecessors(cx.env).into_iter());
        for pending in self.pending.iter_mut().skip(self.sent) {
            if self.in_flight_bytes >= SENT_BYTES_MAX {
                base::mark!("forwarding_limit_reached");
                break;
            }
            self.in_flight_bytes += pending.payload().len();
            pending.resent |= pending.sent_at.is_some() && !pending.not_executed;
            pending.not_executed = false;
            match &mut pending.body {
                ForwardOp::Read { is_retry, .. } => *is_retry = pending.sent_at.is_some(),
                ForwardOp::Write { is_retry, .. } => *is_retry = pending.resent,
            }
            pending.sent_at = Some(cx.env.now());
            if cx.env.tracer().is_on() {
                cx.env.trace_request(self.group, &pending.waiter, pending.wire_id(), leader);
            }
            due.push(ForwardRequest {
                group: self.group,
                session: cx.env.session(),
                id: pending.wire_id(),
                watermark,
                follows: predecessors.next().flatten(),
                confirmation: Confirmation::for_waiter(&pending.waiter),
                body: pending.body.clone(),
            });
        }
        self.sent += due.len();
        self.replies_due.1 += due.len();
        due
    }

    /// Whether the former target will probably soon answer a long read that a later command of the same
    /// client may have passed. Waiting is better then, because a resend would have to reject the read.
    fn awaits_started_read(&self, env: &Env) -> bool {
        let (Some(former), 1..) = self.replies_due else { return false };
        let mut clients = OrdSet::new();
        let sent = self.pending.iter().rev().filter(|it| it.sent_at.is_some());
        let followed = sent.filter(|it| !clients.insert(it.waiter.client()) || it.overtaken);
        let started = followed.filter(|it| it.is_started || former == env.me() && it.overtaken_by_read);
        started.filter_map(|it| it.sent_at).min().is_some_and(|at| env.now().since(at) < RESEND_AFTER)
    }

    /// Handles a leader's reply. If the reply doesn't complete its request, the request stays queued.
    pub(crate) fn handle_reply(&mut self, cx: &mut Context, from: NodeId, id: u64, outcome: Outcome) {
        if cx.env.tracer().is_on() && from != cx.env.me() {
            let name = TraceKey::Span(self.group, SpanId::Request { session: cx.env.session(), id });
            cx.env.trace(name, self.group, Kind::Replied, from.0.into());
        }
        if self.replies_due.0 == Some(from) {
            self.replies_due.1 = self.replies_due.1.saturating_sub(1);
        }
        self.apply_outcome(cx, from, id, outcome);
        if self.after_gap && self.replies_due.1 == 0 && self.resumed_at != Some(cx.env.now()) {
            // All replies are in, so no further rejection can arrive. Resume at most once per instant,
            // because the local replica replies without time passing.
            (self.after_gap, self.not_before, self.resumed_at) = (false, cx.env.now(), Some(cx.env.now()));
        }
    }

    /// Handles the notice that the leader has forked a long or cold read. Returns the read's waiter, and the
    /// number of pending requests.
    pub(crate) fn handle_read_started(&mut self, from: NodeId, wire_id: u64) -> Option<(Waiter, usize)> {
        let pos = self.pending.binary_search_by_key(&without_attempt(wire_id), |pending| pending.id).ok()?;
        let is_in_order = self.target == Some(from) && pos < self.sent;
        // A leader doesn't check the order of resent reads.
        let PendingRequest { waiter, attempt, is_started, .. } = self.pending[pos];
        let is_passed = attempt > 0
            && !is_started
            && self.pending.range(pos..).any(|it| it.is_started && it.waiter.client() == waiter.client());
        let read = &mut self.pending[pos];
        (read.overtaken, read.overtaken_by_read) =
            (read.overtaken || is_passed, read.overtaken_by_read || is_passed);
        read.is_started |= is_in_order && read.is_read() && read.wire_id() == wire_id && !read.overtaken;
        Some((read.waiter, self.pending.len()))
    }

    /// Handles a broken link to `node`. The requests that were sent to `node` may be lost, and will be
    /// resent.
    pub(crate) fn handle_link_down(&mut self, node: NodeId) {
        if self.target == Some(node) {
            self.target = None;
            self.replies_due = (None, 0);
        }
    }

    /// Fails the requests that have timed out. With a `refusal`, also fails the requests that can't have had
    /// an effect. A write that was sent may have been executed, so its outcome is unknown.
    pub(crate) fn expire(&mut self, cx: &mut Context, refusal: Option<&RequestError>) {
        let timeout = cx.env.config().request_timeout;
        // A long frame from the leader may be the awaited reply, or be ahead of the reply on the link.
        let long_frame_at = self.target.and_then(|node| cx.env.peers().get(&node)?.long_frame_at());
        let is_receiving = long_frame_at.is_some_and(|at| cx.env.now().since(at) <= RESEND_AFTER);
        let expired: Vec<u64> = self
            .pending
            .iter()
            .filter(|pending| {
                // Reads have no effect, so a sent read counts as unsent.
                let unsent = pending.sent_at.is_none() || pending.is_read();
                if pending.persistent && !unsent {
                    return self
                        .leader_since
                        .is_some_and(|(_, at)| cx.env.now().since(at.max(pending.since)) >= PERSISTENCE_MAX);
                }
                let may_be_arriving = is_receiving && pending.sent_at.is_some();
                let timeout = if may_be_arriving { timeout.max(LONG_REPLY_TIMEOUT) } else { timeout };
                let since = match pending.sent_at {
                    Some(sent_at) if pending.is_started => {
                        (pending.since + self.reads_advanced_at.since(sent_at)).max(self.held_up_at)
                    }
                    Some(_) => pending.since.max(self.held_up_at),
                    None => pending.since,
                };
                cx.env.now().since(since) >= timeout || (refusal.is_some() && unsent)
            })
            .map(|pending| pending.id)
            .collect();
        for id in expired {
            let Some(pending) = self.take(id) else { continue };
            self.overtake_retries(&pending);
            let outcome = match pending.body {
                ForwardOp::Write { .. } if pending.sent_at.is_some() => Outcome::Unknown,
                _ => Outcome::Rejected(refusal.cloned().unwrap_or(RequestError::TimedOut)),
            };
            self.complete(cx, &pending, outcome);
        }
    }

    /// When the forwarder must be polled again, if anything is pending.
    pub(crate) fn deadline(&self) -> Option<Time> {
        let pending = if self.pending.is_empty() { None } else { Some(self.not_before) };
        let retry = self.lock_retries.front().map(|retry| retry.at);
        [pending, retry].into_iter().flatten().min()
    }

    /// Whether no request awaits a reply. Lock retries don't count: their clients are suspended, so nothing
    /// overtakes them.
    pub(crate) fn is_empty(&self) -> bool {
        self.pending.is_empty()
    }

    /// Whether a command of this client awaits a reply or a retry.
    pub(crate) fn has_request_of(&self, client: ClientId) -> bool {
        let pending = self.pending.iter().map(|pending| pending.waiter);
        let retries = self.lock_retries.iter().map(LockRetry::waiter);
        pending.chain(retries).any(|waiter| waiter.client() == Some(client))
    }

    /// Whether the leader may still execute a write that was given up.
    #[inline]
    pub(crate) fn has_write_in_doubt(&self) -> bool {
        self.in_doubt_until.is_some()
    }

    /// The number of pending requests.
    #[cfg(test)]
    fn len(&self) -> usize {
        self.pending.len()
    }

    /// Whether a lock retry is due.
    pub(crate) fn has_due_retry(&self, now: Time) -> bool {
        self.lock_retries.front().is_some_and(|retry| retry.at <= now)
    }

    /// The sequence number of the next write.
    pub(crate) fn next_sequence(&self) -> u64 {
        self.next_sequence
    }

    fn ack_watermark(&self) -> u64 {
        let first = self.pending.iter().find_map(|pending| match pending.body {
            ForwardOp::Write { sequence, .. } => Some(sequence),
            ForwardOp::Read { .. } => None,
        });
        first.unwrap_or(self.next_sequence)
    }

    /// Marks all unanswered requests for resending, and rejects the reads that can't be resent.
    fn rewind(&mut self, cx: &mut Context) {
        (self.sent, self.in_flight_bytes) = (0, 0);
        self.pending.iter_mut().for_each(|pending| pending.is_started = false);
        let mut writers = OrdSet::new();
        let mut overtaken = Vec::new();
        for pending in self.pending.iter().rev().filter(|pending| pending.sent_at.is_some()) {
            let Waiter::Client(ticket) = pending.waiter else { continue };
            match pending.body {
                ForwardOp::Write { .. } if pending.not_executed => {}
                ForwardOp::Write { .. } => {
                    writers.insert(ticket.client());
                }
                ForwardOp::Read { .. }
                    if pending.overtaken
                        || pending.attempt == u8::MAX
                        || writers.contains(&ticket.client()) =>
                {
                    overtaken.push(pending.id);
                }
                ForwardOp::Read { .. } => {}
            }
        }
        for id in overtaken {
            base::mark!("read_overtaken");
            if let Some(pending) = self.take(id) {
                cx.complete(self.group, pending.waiter, Outcome::Rejected(RequestError::Overtaken));
            }
        }
        self.rewinds += 1;
        let mut readers = OrdSet::new();
        for read in self.pending.iter_mut().filter(|pending| pending.is_read() && pending.sent_at.is_some()) {
            if let Waiter::Client(ticket) = read.waiter {
                read.attempt += 1;
                readers.insert(ticket.client());
            }
        }
        self.accepted_rewind.retain(|client, _| readers.contains(client));
    }

    /// Whether to accept the reply to this attempt of a read. The reply is ignored if the client already has
    /// a reply to a later transmission.
    fn accept_reply(&mut self, pos: usize, attempt: u8) -> bool {
        let PendingRequest { waiter: Waiter::Client(ticket), attempt: last @ 1.., .. } = self.pending[pos]
        else {
            return true;
        };
        let sent_after = self.rewinds - u64::from(last.saturating_sub(attempt));
        let newest = self.accepted_rewind.entry(ticket.client()).or_default();
        *newest = sent_after.max(*newest);
        *newest == sent_after
    }

    fn take(&mut self, id: u64) -> Option<PendingRequest> {
        let pos = self.pending.binary_search_by_key(&id, |pending| pending.id).ok()?;
        let taken = self.pending.remove(pos)?;
        if pos < self.sent {
            self.sent -= 1;
            self.in_flight_bytes -= taken.payload().len();
        }
        Some(taken)
    }

    fn apply_outcome(&mut self, cx: &mut Context, from: NodeId, wire_id: u64, outcome: Outcome) {
        let id = without_attempt(wire_id);
        let Ok(pos) = self.pending.binary_search_by_key(&id, |pending| pending.id) else { return };
        if matches!(outcome, Outcome::Done(_)) && !self.accept_reply(pos, (wire_id >> ID_BITS) as u8) {
            base::mark!("stale_attempt_reply_ignored");
            return;
        }
        if pos == 0 && self.pending[pos].is_started {
            self.reads_advanced_at = cx.env.now();
        }
        let is_latest = self.pending[pos].wire_id() == wire_id;
        // This node's own replica doesn't announce a long read, but it gets the requests in order.
        let began_in_order = (self.pending[pos].is_started || from == cx.env.me())
            && is_latest
            && !self.pending[pos].overtaken_by_earlier_attempt;
        let outcome = match outcome {
            Outcome::Done(_) if self.pending[pos].overtaken_by_read && !began_in_order => {
                Outcome::Rejected(RequestError::Overtaken)
            }
            Outcome::Done(reply) => {
                RequestError::of_logged(&reply).map_or(Outcome::Done(reply), Outcome::Rejected)
            }
            outcome => outcome,
        };
        match outcome {
            Outcome::NotLeader(_) | Outcome::OutOfOrder => {
                let is_gap = matches!(outcome, Outcome::OutOfOrder);
                self.pending[pos].not_executed = !self.pending[pos].resent;
                // Only the current target's reply triggers a backoff; a former target's reply may be
                // outdated.
                if self.target == Some(from) {
                    self.back_off(cx.env);
                    self.after_gap = is_gap;
                }
                // A node that can't accept anything at the moment gets the full backoff.
                self.after_gap &= is_gap;
            }
            // The client's earlier write may be executed by the new target, and the read must then see it.
            Outcome::Done(_) if self.target != Some(from) && self.follows_pending_write(pos) => {
                base::mark!("old_leader_read_misses_write");
            }
            // The request was since resent to another node, which may have executed it.
            Outcome::Rejected(_) | Outcome::Unknown if self.target != Some(from) => {
                base::mark!("old_leader_rejection_ignored");
            }

            // A persistent write is resent until the group's log has its outcome.
            Outcome::Unknown if self.pending[pos].persistent => {}
            Outcome::Rejected(RequestError::Locked) => self.handle_locked(cx, id),
            outcome => {
                if let Some(pending) = self.take(id) {
                    self.mark_overtaken(&pending, matches!(outcome, Outcome::Done(_)), is_latest);
                    self.mark_written(&pending);
                    let (sent_at, from) = (pending.sent_at.unwrap_or(cx.env.now()), u64::from(from.0));
                    let events = [(sent_at, Kind::Asked, from), (cx.env.now(), Kind::Replied, from)];
                    let Context { env, shared, .. } = cx;
                    shared.observers.record_slow(env, self.group, pending.waiter, pending.payload(), &events);
                    self.complete(cx, &pending, outcome);
                }
            }
        }
    }

    /// Marks the earlier requests of the `answered` request's client as overtaken. An overtaken read must not
    /// be executed again, because it would show state that the later command hadn't seen.
    fn mark_overtaken(&mut self, answered: &PendingRequest, is_done: bool, is_latest: bool) {
        let Waiter::Client(by) = answered.waiter else { return };
        self.overtake_retries(answered);
        for earlier in self.pending.iter_mut().take_while(|earlier| earlier.id < answered.id) {
            if let Waiter::Client(ticket) = earlier.waiter
                && ticket.client() == by.client()
            {
                earlier.overtaken = true;
                earlier.overtaken_by_earlier_attempt |= !is_latest;
                earlier.overtaken_by_read |= is_done && answered.is_read() && earlier.is_read();
            }
        }
    }

    /// After a resent write is answered, accepts only the latest attempts of its client's reads. The write
    /// may have been rejected at first, and the reads behind it answered without its effect.
    fn mark_written(&mut self, answered: &PendingRequest) {
        if let PendingRequest {
            waiter: Waiter::Client(by),
            body: ForwardOp::Write { .. },
            resent: true,
            ..
        } = answered
        {
            self.accepted_rewind.insert(by.client(), self.rewinds);
        }
    }

    fn complete(&mut self, cx: &mut Context, request: &PendingRequest, outcome: Outcome) {
        match outcome {
            Outcome::Unknown => self.in_doubt_until = Some(self.next_id),
            Outcome::Done(_) => _ = self.in_doubt_until.take_if(|first| request.id >= *first),
            _ => {}
        }
        // Every replica caches a write's reply until the session's next write acknowledges it.
        let is_large = matches!(&outcome, Outcome::Done(reply) if reply.len() >= LARGE_REPLY_BYTES);
        if is_large && !request.is_read() && cx.shared.memory.may_grant(cx.env) {
            base::mark!("large_reply_acknowledged");
            self.push(Waiter::None, Request::Write(encoded(&Op::Tick).into()), cx.env.now());
        }
        cx.complete(self.group, request.waiter, outcome);
    }

    fn back_off(&mut self, env: &Env) {
        self.target = None;
        self.not_before = env.now() + RETRY_BACKOFF;
    }

    /// Whether the request at `pos` is a read that follows an unanswered write of the same client.
    fn follows_pending_write(&self, pos: usize) -> bool {
        let PendingRequest { waiter: Waiter::Client(by), body: ForwardOp::Read { .. }, .. } =
            &self.pending[pos]
        else {
            return false;
        };
        self.pending.range(..pos).any(|earlier| {
            matches!(earlier.body, ForwardOp::Write { .. })
                && matches!(earlier.waiter, Waiter::Client(ticket) if ticket.client() == by.client())
        })
    }
}

impl PendingRequest {
    /// The id used in requests and replies.
    fn wire_id(&self) -> u64 {
        self.id | u64::from(self.attempt) << ID_BITS
    }

    fn is_read(&self) -> bool {
        matches!(self.body, ForwardOp::Read { .. })
    }

    /// The encoded operation or query.
    fn payload(&self) -> &Bytes {
        match &self.body {
            ForwardOp::Write { op: payload, .. } | ForwardOp::Read { query: payload, .. } => payload,
        }
    }
}
