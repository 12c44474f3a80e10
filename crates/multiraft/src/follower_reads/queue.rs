//! A follower's waiting reads, and their execution. The reads form one batch for each request for a grant.
//!
//! Invariant: a client's reads see the shard in their order. So batches end in order, at points that never go
//! back. Once a read is forwarded, its client's later reads are forwarded too.

use super::cuts::{Cuts, Part};
use super::{Follower, is_locked};
use crate::replica::long_operations::start_long_read;
use crate::replica::read::shows_time;
use crate::shared::{Context, Shared};
use crate::values::reads::{Reader, start_if_cold};
use base::{Duration, GroupId, Index, MappingEpoch, NodeId, OrdMap, OrdSet, Time};
use bytes::Bytes;
use command::Scope;
use command::spec::Group;
use env::Env;
use env::api::{ClientId, LongWork};
use env::request::{Outcome, ReplyTicket, Request, Waiter};
use env::trace::record::Kind;
use env::wire::reads::Point;
use shard::StateMachine;
use shard::op::{Invocation, Op, decode_op, encode_invocation};
use std::collections::VecDeque;
use std::ops::Range;

/// A follower that has lagged forwards its reads for at least this long, since each missed grant costs a
/// round trip.
const LAG_PAUSE: Duration = Duration::from_millis(100);

/// The reply buffer shrinks to this size after each reply.
const REPLY_BUFFER_BYTES_MAX: usize = 1 << 20;

/// One replica's waiting reads.
#[derive(Debug, Default)]
pub(crate) struct ReadQueue {
    group: GroupId,
    batches: VecDeque<Batch>,
    /// The last grant whose point the replica has reached.
    pub(super) reached: Option<Granted>,
    /// The replica counts as lagging until it has reached both this index and this time.
    lags_until: (Index, Time),
}

/// The reads that share one request for a grant.
#[derive(Debug, Default)]
pub(super) struct Batch {
    state: BatchState,
    /// Each read's ticket, and the read's range in `queries`.
    reads: Vec<(ReplyTicket, Range<usize>)>,
    queries: Vec<u8>,
    pub(super) parts: Vec<Part>,
}

#[derive(Clone, Copy, Debug, Default)]
pub(super) enum BatchState {
    #[default]
    Open,
    Requested(SentRequest),
    Granted(Granted),
    Refused,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct SentRequest {
    pub(super) number: u64,
    pub(super) leader: NodeId,
    pub(super) sent_at: Time,
    /// The mapping epoch of the databases when the request was sent.
    pub(super) epoch: MappingEpoch,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Granted {
    pub(super) request: SentRequest,
    pub(super) point: Point,
    pub(super) arrived_at: Time,
}

impl ReadQueue {
    pub(crate) fn new(group: GroupId) -> Self {
        Self { group, ..Self::default() }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.batches.is_empty()
    }

    pub(super) fn first_state(&self) -> Option<BatchState> {
        self.batches.front().map(|first| first.state)
    }

    pub(super) fn record_lag(&mut self, missed: Index, now: Time) {
        self.lags_until = (missed, now + LAG_PAUSE);
    }

    /// The batch that takes new reads, and whether the batch was just created.
    #[inline]
    pub(super) fn open_batch(&mut self, env: &Env) -> (&mut Batch, bool) {
        let is_open = self.batches.back().is_some_and(|last| {
            matches!(last.state, BatchState::Open) || base::bug!(env.config().bugs.reads.joins_sent_request)
        });
        if !is_open {
            self.batches.push_back(Batch::default());
        }
        (self.batches.back_mut().expect("there is one"), !is_open)
    }

    #[inline]
    pub(super) fn lags(&self, machine: &StateMachine, now: Time) -> bool {
        let (index, time) = self.lags_until;
        machine.applied() < index || now < time
    }

    /// Closes the open batch, and records the request for its grant.
    pub(super) fn close_batch(&mut self, cx: &mut Context, request: SentRequest) {
        if let Some(batch @ Batch { state: BatchState::Open, .. }) = self.batches.back_mut() {
            batch.state = BatchState::Requested(request);
            batch.trace(cx.env, &cx.shared.follower_reads.cuts, self.group, Kind::Asked, request.leader);
        }
    }

    /// Records the leader's answer to the requests up to `number`. Counts their batches' parts in `parts`, by
    /// cut.
    pub(super) fn record_grant(
        &mut self,
        cx: &mut Context,
        number: u64,
        point: Option<Point>,
        parts: &mut OrdMap<u64, usize>,
    ) {
        for batch in &mut self.batches {
            let BatchState::Requested(request) = batch.state else { continue };
            if request.number > number {
                break;
            }
            let grant = point.map(|point| Granted { request, point, arrived_at: cx.env.now() });
            batch.state = grant.map_or(BatchState::Refused, BatchState::Granted);
            batch.parts.iter().for_each(|part| *parts.entry(part.cut).or_default() += 1);
            batch.trace(cx.env, &cx.shared.follower_reads.cuts, self.group, Kind::Replied, request.leader);
        }
    }

    pub(super) fn forward_reads_of(&mut self, cx: &mut Context, clients: &OrdSet<ClientId>) {
        for Batch { reads, queries, .. } in &mut self.batches {
            for (ticket, range) in reads.extract_if(.., |(ticket, _)| clients.contains(&ticket.client())) {
                forward(cx, self.group, ticket, &queries[range]);
            }
        }
    }
}

impl Batch {
    #[inline]
    pub(super) fn push_read(&mut self, ticket: ReplyTicket, read: &Invocation<'_>) {
        let start = self.queries.len();
        encode_invocation(&mut self.queries, read);
        self.reads.push((ticket, start..self.queries.len()));
    }

    fn trace(&self, env: &mut Env, cuts: &Cuts, group: GroupId, kind: Kind, leader: NodeId) {
        if env.tracer().is_on() {
            let clients = self.reads.iter().map(|(ticket, _)| Waiter::Client(*ticket));
            for waiter in clients.chain(self.parts.iter().filter_map(|part| cuts.waiter_of(part))) {
                env.trace_for(&waiter, group, kind, leader.0.into());
            }
        }
    }
}

impl Follower<'_> {
    /// Ends the batches whose point is reached or whose grant was refused. Call this after every applied
    /// entry.
    #[inline]
    pub(crate) fn serve_granted_reads(&mut self, cx: &mut Context) {
        // Forget the last grant if this replica leads, because a leader's own reads see a later time. Also
        // forget the grant if the shard's time has stepped back, because the grant's time is then wrong.
        self.read_queue
            .reached
            .take_if(|it| self.raft.is_leader() || it.point.time > self.machine.time_bound());
        loop {
            let grant = match self.read_queue.first_state() {
                Some(BatchState::Granted(grant)) if grant.point.index <= self.machine.applied() => {
                    Some(grant)
                }
                Some(BatchState::Refused) => None,
                _ => return,
            };
            self.end_first_batch(cx, grant.filter(|it| self.is_at(&it.point)));
        }
    }

    /// Forwards all waiting reads.
    pub(crate) fn forward_all_reads(&mut self, cx: &mut Context) {
        while !self.read_queue.is_empty() {
            self.end_first_batch(cx, None);
        }
    }

    fn is_at(&self, point: &Point) -> bool {
        let is_exact = (self.machine.applied(), self.applied_term) == (point.index, point.term);
        // Requests may have overtaken each other.
        let is_rising = |last: Granted| (last.point.index, last.point.time) <= (point.index, point.time);
        (is_exact || base::bug!(self.machine.bugs().reads.reads_past_point))
            && self.is_between_entries
            && self.read_queue.reached.is_none_or(is_rising)
    }

    /// Executes the first batch at the point of `grant`. Without a usable grant, the batch's reads are
    /// forwarded.
    fn end_first_batch(&mut self, cx: &mut Context, grant: Option<Granted>) {
        let Some(Batch { reads, queries, parts, .. }) = self.read_queue.batches.pop_front() else { return };
        self.read_queue.reached = grant.or(self.read_queue.reached);
        self.begin_reads(cx.env, cx.shared);
        let keeps_order = !base::bug!(self.machine.bugs().reads.successors_stay);
        let mut forwarded = OrdSet::new();
        for (ticket, range) in reads {
            let (query, grant) =
                (&queries[range], grant.as_ref().filter(|_| !forwarded.contains(&ticket.client())));
            if !grant.is_some_and(|grant| self.execute(cx, ticket, query, grant)) {
                forwarded.extend(keeps_order.then_some(ticket.client()));
                forward(cx, self.group, ticket, query);
            }
        }
        if !forwarded.is_empty() {
            self.read_queue.forward_reads_of(cx, &forwarded);
        }
        parts.into_iter().for_each(|part| self.end_part(cx, part, grant.map(|it| it.point)));
        self.end_reads(cx.env, cx.shared);
    }

    /// Executes a read under `grant`, and returns true. Returns false if the read must be forwarded.
    #[inline]
    fn execute(&mut self, cx: &mut Context, ticket: ReplyTicket, query: &[u8], grant: &Granted) -> bool {
        let (Granted { request, point, arrived_at }, waiter) = (grant, Waiter::Client(ticket));
        let Ok(ref op @ Op::Command(ref read)) = decode_op(&mut &query[..]) else { return false };
        // Limit the replies in one flush. The other reads are forwarded, and the link from the leader paces
        // them, so that their clients have time to read.
        let has_room = cx.shared.follower_reads.reply_bytes < cx.env.config().client_output_bytes_max / 8;
        if !has_room || !permits_read(self.machine, cx.shared, op, point) {
            return false;
        }
        base::mark!("read_at_follower");
        cx.env.counters_mut().follower_reads += 1;
        let (leader, me) = (request.leader.0.into(), cx.env.me().0.into());
        cx.env.trace_for(&waiter, self.group, Kind::Read, me);
        let events = [
            (request.sent_at, Kind::Asked, leader),
            (*arrived_at, Kind::Replied, leader),
            (cx.env.now(), Kind::Read, me),
        ];
        cx.shared.observers.record_slow(cx.env, self.group, waiter, query, &events);
        let time =
            if base::bug!(self.machine.bugs().reads.uses_own_clock) { cx.env.wall() } else { point.time };
        let (input, bytes_max) = (cx.shared.read_input(cx.env, time), cx.env.config().inline_work_bytes_max);
        if start_if_cold(self.machine, cx, (self.group, Reader::Waiter(waiter)), op, time) {
            base::mark!("cold_read_at_follower");
        } else if self.machine.is_long_command(read, bytes_max)
            && let Some(fork) = self.machine.fork_read(op, &Bytes::copy_from_slice(query), input, bytes_max)
        {
            start_long_read(cx, self.group, waiter, LongWork::Read(waiter, fork));
        } else {
            let reads = &mut cx.shared.follower_reads;
            self.machine.read(read, input, &mut reads.reply);
            cx.replies.reply(ticket, &reads.reply);
            reads.reply_bytes += reads.reply.len();
            reads.reply.clear();
            reads.reply.shrink_to(REPLY_BUFFER_BYTES_MAX);
        }
        self.make_room_for_accesses(cx.env, cx.shared);
        true
    }
}

/// Hands a read to the forwarding session, ahead of all later requests.
fn forward(cx: &mut Context, group: GroupId, ticket: ReplyTicket, query: &[u8]) {
    base::mark!("follower_read_forwarded");
    cx.env.counters_mut().follower_read_fallbacks += 1;
    cx.replies.record_forwarded(ticket, group);
    cx.shared.has_requeued = true;
    let read = Request::Read(Bytes::copy_from_slice(query));
    cx.complete(group, Waiter::Client(ticket), Outcome::NotLeader(Some(read)));
}

/// Whether this follower may execute a read at `point`: no lock, routing change or need for the leader is
/// in the way.
#[inline]
pub(super) fn permits_read(machine: &StateMachine, shared: &Shared, op: &Op<'_>, point: &Point) -> bool {
    let bugs = machine.bugs().reads;
    let needs_leader = |read: &Invocation<'_>| {
        let is_popped =
            matches!(read.spec.group, Group::List | Group::SortedSet | Group::Geo | Group::Stream);
        point.has_woken && (is_popped || read.spec.group == Group::Generic)
            || !point.is_time_current && read.spec.scope == Scope::Keys && shows_time(read.spec)
            || !shared.memory.can_report_accesses(read)
    };
    !is_locked(machine, op)
        && (!machine.checks_routing()
            || machine.routing_error(op).is_none()
            || base::bug!(bugs.ignores_routing))
        && !op.commands().iter().any(needs_leader)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{GROUP, TestNode};

    #[test]
    fn refusal_covers_earlier_requests_but_no_later_ones() {
        let (mut queue, mut node) = (ReadQueue::new(GROUP), TestNode::new());
        for number in 0..3 {
            assert!(queue.open_batch(&node.env).1, "a batch takes no reads once its request is sent");
            let request =
                SentRequest { number, leader: NodeId(2), sent_at: Time::ZERO, epoch: MappingEpoch::FIRST };
            queue.close_batch(&mut node.context(), request);
        }
        queue.record_grant(&mut node.context(), 1, None, &mut OrdMap::new());
        let refused = queue.batches.iter().map(|batch| matches!(batch.state, BatchState::Refused));
        assert_eq!(Vec::from_iter(refused), [true, true, false]);
    }
}
