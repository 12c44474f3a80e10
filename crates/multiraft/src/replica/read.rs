//! Linearizable reads at the leader. A read is executed at once, or at a position in the log if it must
//! follow its client's earlier commands. `confirmations` then holds its result until the leader knows that it
//! still led when the read arrived.

use super::Replica;
use super::entry_bounds::queries_revision;
use super::grants::is_confirmed_by;
use super::large_reads::lacks_memory;
use super::long_operations::{answer_search, asks_pinned_fork, start_long_read};
use super::proposals::PlacedRead;
use super::wakeup::{ATTEMPT_REPLY, probe_reply};
use crate::shared::{Context, DeferredRead};
use crate::values::reads::{Reader, start_if_cold};
use base::{GroupId, NodeId, UnixMillis};
use bytes::Bytes;
use command::{Scope, Spec, id};
use env::api::LongWork;
use env::request::{Confirmation, Outcome, Request, Waiter};
use env::trace::record::Kind;
use keyspace::prefetch::PREFETCH_BATCH_MAX;
use raft::Round;
use shard::StateMachine;
use shard::errors::RequestError;
use shard::op::{Op, decode_op};
use shard::prefetch::{PREFETCH_MIN, prefetch_queries};
use shard::workspace::read_set::too_large;

/// A read waits at most this many entries for an element that is moved from one blocked client to the next.
/// After that, the read may see the element in transit.
const DEFERRALS_MAX: u8 = 4;

/// The initial capacity of a reply, which spares a short value any reallocation.
const REPLY_BYTES: usize = 96;

/// A pending read.
#[derive(Clone, Debug)]
pub(super) struct Read {
    pub(super) waiter: Waiter,
    pub(super) query: Bytes,
    /// How many more entries the read may be deferred by, to let woken consumers pop first.
    pub(super) deferrals_left: u8,
    /// The round of heartbeats that confirms the read, if the read was taken without a lease.
    round: Option<Round>,
    confirmation: Confirmation,
}

impl Read {
    /// The node that forwarded the read, if any.
    pub(super) fn gateway(&self) -> Option<NodeId> {
        match self.waiter {
            Waiter::Forwarded { session, .. } => Some(session.node),
            _ => None,
        }
    }
}

/// The reads that have their places among the operations of an entry, while the entry is applied.
pub(super) struct PlacedReads {
    reads: std::vec::IntoIter<PlacedRead>,
    /// The number of next reads whose keys have been prefetched.
    prefetched: usize,
}

impl PlacedReads {
    pub(super) fn new(reads: Vec<PlacedRead>) -> Self {
        Self { reads: reads.into_iter(), prefetched: 0 }
    }

    /// Takes the next read, if its place is after the entry's first `operations`.
    #[inline]
    pub(super) fn next_after(&mut self, operations: usize, machine: &StateMachine) -> Option<Read> {
        let reads = self.reads.as_slice();
        reads.first().filter(|(after, _)| *after == operations)?;
        if self.prefetched == 0
            && reads.len() >= PREFETCH_MIN
            && let Some(keyspace) = machine.keyspace()
        {
            prefetch_queries(keyspace, reads.iter().map(|(_, read)| &read.query[..]));
            self.prefetched = PREFETCH_BATCH_MAX;
        }
        self.prefetched = self.prefetched.saturating_sub(1);
        self.reads.next().map(|(_, read)| read)
    }
}

impl Replica {
    /// The shard time for an immediate read, or `None` if the read must wait. `shows_time` says whether the
    /// read's reply depends on the time.
    #[inline]
    pub(crate) fn read_time(
        &mut self,
        cx: &mut Context,
        shows_time: impl FnOnce() -> bool,
    ) -> Option<UnixMillis> {
        if !self.is_serving() {
            return None;
        }
        // Everything acknowledged in this term is applied here, and everything older precedes the term's
        // first entry. So unless a newer leader exists, the applied state is the newest that any client has
        // seen, even if more is already committed.
        self.requests += 1;
        self.shard_time(cx, shows_time)
    }

    /// The shard time for a read. It never exceeds the logged upper bound or the time of an unapplied
    /// proposal, so that no client sees a key expired and then alive. `None` if an entry must be applied
    /// first, such as one that raises the bound. An old bound will do until a key expires, unless the
    /// reply `shows_time`.
    pub(super) fn shard_time(
        &mut self,
        cx: &mut Context,
        shows_time: impl FnOnce() -> bool,
    ) -> Option<UnixMillis> {
        if self.must_apply_first() || self.clock.lacks_time_for_reads(&self.machine, cx.env) {
            return None;
        }
        if self.clock.is_past_time_bound(&self.machine, cx.env)
            && (self.machine.next_expiry().is_some_and(|first| first <= self.clock.time(cx.env))
                || shows_time())
        {
            self.propose_tick(cx);
            return None;
        }
        let proposed = self.proposals.times().next().unwrap_or(self.machine.time_bound());
        let time =
            self.clock.time(cx.env).min(self.machine.time_bound()).min(proposed).max(self.machine.time());
        self.clock.advance(time);
        Some(time)
    }

    /// Whether reads must wait until an entry is applied. A committed entry that isn't applied may be a
    /// split, whose new shard takes writes already.
    #[inline]
    pub(crate) fn must_apply_first(&self) -> bool {
        self.is_rewinding() || self.is_applying()
    }

    /// Proposes an entry that only carries the current time, unless one is pending.
    pub(super) fn propose_tick(&mut self, cx: &mut Context) {
        if !self.proposals.has_maintenance() {
            self.proposals.mark_maintenance();
            self.write(cx, Waiter::None, &Op::Tick);
        }
    }

    /// Opens an entry with the present time, if a read would otherwise be placed behind an entry with an
    /// outdated time.
    fn renew_outdated_time(&mut self, cx: &mut Context) {
        let last = self.proposals.times().next_back().filter(|_| !self.proposals.has_open_batch());
        if last.is_some_and(|time| self.clock.is_outdated(&self.machine, cx.env, time)) {
            base::mark!("read_renews_outdated_time");
            self.write(cx, Waiter::None, &Op::Tick);
        }
    }

    /// Submits a read that can't be answered at once. If `ordered`, the read executes after the writes in
    /// flight, because some may belong to its own session. A read that races with a pop is always ordered.
    pub(crate) fn read(
        &mut self,
        cx: &mut Context,
        waiter: Waiter,
        query: Bytes,
        ordered: bool,
        confirmation: Confirmation,
    ) {
        let mut read = Read { waiter, query, deferrals_left: DEFERRALS_MAX, round: None, confirmation };
        if !self.wait_queue.is_empty()
            && let Some(reply) = self.wakeups().answer_probe(&read.query)
        {
            // A deposed leader has missed elements, so the advice to queue needs a confirmation.
            if reply != ATTEMPT_REPLY {
                self.confirm_for(cx, &mut read);
            }
            if read.round.is_none_or(|round| cx.begin_read(self.group, round, waiter, &read.query)) {
                cx.complete_read(self.group, waiter, Outcome::Done(Bytes::from_static(reply)));
            }
            return;
        }
        if let Some(error) = self.values.stop_error(self.group, &self.raft) {
            return cx.complete(self.group, waiter, Outcome::Rejected(error));
        }
        self.requests += 1;
        self.submit_read(cx, read, ordered);
    }

    /// Resubmits a deferred read. Another woken consumer may go before the read again.
    pub(crate) fn retry_read(&mut self, cx: &mut Context, (waiter, query, deferrals_left): DeferredRead) {
        let confirmation = Confirmation::ByLeader;
        self.submit_read(cx, Read { waiter, query, deferrals_left, round: None, confirmation }, false);
    }

    fn submit_read(&mut self, cx: &mut Context, mut read: Read, ordered: bool) {
        let races_pop = self.wait_queue.has_woken()
            && decode_op(&mut &read.query[..]).is_ok_and(|query| self.wait_queue.races_with_pop(&query));
        // A read whose client can send more meanwhile must stay at this log position, or it would see that
        // client's later writes.
        if !races_pop || !is_client_suspended(cx, read.waiter) {
            read.deferrals_left = 0;
        }
        let comes_last = ordered || races_pop;
        // An earlier read of the same session that is still pending would see newer state than this read, and
        // may belong to the same client.
        let gateway = read.gateway().filter(|_| !comes_last);
        let earlier = gateway.and_then(|gateway| self.proposals.last_placed_read(gateway));
        let is_placed = (comes_last || earlier.is_some()) && !self.is_idle();
        let is_outdated = |time| self.clock.is_outdated(&self.machine, cx.env, time);
        if !self.is_serving() {
            cx.complete(self.group, read.waiter, Outcome::NotLeader(Some(Request::Read(read.query))));
        } else if self.clock.lacks_time_for_reads(&self.machine, cx.env) {
            cx.complete(self.group, read.waiter, Outcome::Rejected(RequestError::UnknownTime));
        } else if self.locks().blocks_query(&read.query, is_placed) {
            self.handle_locked_read(cx, read);
        } else if let Some((entry, pos)) = earlier
            && !queries_revision(&read.query)
            && !self.proposals.times().nth(entry).is_some_and(is_outdated)
        {
            // Place this read right after the session's earlier read, not after everything since. Otherwise
            // the reads of a busy session would wait for each other forever.
            self.confirm_for(cx, &mut read);
            self.proposals.place_read_after((entry, pos), read);
        } else if is_placed {
            self.renew_outdated_time(cx);
            self.confirm_for(cx, &mut read);
            self.proposals.place_read(&self.machine, read);
        } else {
            self.serve_read(cx, read);
        }
    }

    /// Gives a read the round of heartbeats that confirms it, unless the read needs no round.
    fn confirm_for(&mut self, cx: &mut Context, read: &mut Read) {
        let is_confirmed = match (read.confirmation, read.gateway()) {
            (Confirmation::Waived, _) => true,
            // The read must not overtake the held results of its session.
            (Confirmation::ByFollower(acknowledgement), Some(gateway)) => {
                let last_round = self.sessions.last_round(gateway);
                last_round.is_some_and(|round| cx.shared.confirmations.has_ended(self.group, round))
                    && is_confirmed_by(&self.raft, gateway, Some(acknowledgement))
            }
            _ => false,
        };
        if is_confirmed {
            return;
        }
        read.round = cx.confirm(self.group, &mut self.raft);
        if let Some((gateway, round)) = read.gateway().zip(read.round) {
            self.sessions.record_round(gateway, round);
        }
        if read.round.is_some() {
            cx.env.trace_for(&read.waiter, self.group, Kind::Confirms, 0);
        }
    }

    /// Parks a local read that has met a lock. A forwarded read returns to the head of its session instead.
    fn handle_locked_read(&mut self, cx: &mut Context, read: Read) {
        match read.waiter {
            Waiter::Forwarded { session, id } => {
                self.sessions.requeue_read(cx, self.group, session, id, read.query)
            }
            waiter => self.txns.park(&self.machine, cx, waiter, Request::Read(read.query)),
        }
    }

    /// Serves a read that may see the applied state, and meets no lock there.
    fn serve_read(&mut self, cx: &mut Context, mut read: Read) {
        let query_shows_time = || match decode_op(&mut &read.query[..]) {
            Ok(Op::Command(command)) => shows_time(command.spec),
            Ok(Op::Wakeup { invocation, .. }) => !invocation.spec.is_write(),
            _ => true,
        };
        // An earlier read of the same client may be waiting for a new time bound, and must not be overtaken.
        let is_behind = self.proposals.batches().any(|batch| !batch.reads.is_empty());
        let Some(time) = self.shard_time(cx, || is_behind || query_shows_time()) else {
            // An entry in the open batch or in flight raises the time's upper bound.
            if self.is_idle() {
                self.write(cx, Waiter::None, &Op::Tick);
            }
            self.renew_outdated_time(cx);
            if self.locks().blocks_query(&read.query, true) {
                return self.handle_locked_read(cx, read);
            }
            self.confirm_for(cx, &mut read);
            return self.proposals.place_read(&self.machine, read);
        };
        self.confirm_for(cx, &mut read);
        execute_read(&mut self.machine, cx, self.group, read, time);
    }
}

/// Whether a read's reply may depend on the time, even while nothing expires.
pub(crate) fn shows_time(spec: &Spec) -> bool {
    let name = || spec.name.split('|').next();
    spec.scope != Scope::Keys && spec.id != id::DBSIZE
        || matches!(name(), Some("ttl" | "pttl" | "httl" | "hpttl" | "object" | "xinfo" | "xpending"))
}

/// Whether the read's client is suspended, so that none of its later commands is dispatched before the reply.
fn is_client_suspended(cx: &Context, waiter: Waiter) -> bool {
    match waiter {
        Waiter::Client(ticket) | Waiter::Exec(ticket) => cx.replies.is_suspended(ticket),
        _ => false,
    }
}

/// Executes a read on the current state and completes its waiter.
pub(super) fn execute_read(
    machine: &mut StateMachine,
    cx: &mut Context,
    group: GroupId,
    read: Read,
    time: UnixMillis,
) {
    let op = decode_op(&mut &read.query[..]);
    if let Some(round) =
        read.round.filter(|_| !matches!(op, Ok(Op::Search(it)) if asks_pinned_fork(read.query.slice_ref(it))))
        && !cx.begin_read(group, round, read.waiter, &read.query)
    {
        return;
    }
    if !machine.txns().locks().is_empty() && op.as_ref().is_ok_and(|op| machine.is_locked(op)) {
        base::mark!("a_placed_read_met_a_lock");
        return cx.complete_read(group, read.waiter, Outcome::Rejected(RequestError::Locked));
    }
    if machine.checks_routing()
        && let Some(error) = op.as_ref().ok().and_then(|op| machine.routing_error(op))
    {
        return cx.complete_read(group, read.waiter, Outcome::Rejected(error));
    }
    cx.env.trace_for(&read.waiter, group, Kind::Read, 0);
    let events = [(cx.env.now(), Kind::Read, 0)];
    cx.shared.observers.record_slow(cx.env, group, read.waiter, &read.query, &events);
    machine.set_clock(cx.env.wall());
    cx.shared.wake_if_indexed(group, machine);
    if let Some(outcome) = run_query(machine, cx, group, &read, op.ok(), time) {
        if let Outcome::Done(result) = &outcome {
            cx.shared.memory.record_result(result.len());
        }
        cx.complete_read(group, read.waiter, outcome);
    }
    cx.shared.observers.collect_events(cx.env, machine);
}

/// Runs the query of a read. Returns the outcome, or `None` if another thread computes it.
fn run_query(
    machine: &mut StateMachine,
    cx: &mut Context,
    group: GroupId,
    read: &Read,
    op: Option<Op<'_>>,
    time: UnixMillis,
) -> Option<Outcome> {
    let too_large = || Outcome::Rejected(RequestError::Other(too_large()));
    Some(match op {
        Some(op) if lacks_memory(machine, cx, read.waiter, &op) => {
            base::mark!("large_read_is_repeated");
            Outcome::Rejected(RequestError::Locked)
        }
        Some(op) if start_if_cold(machine, cx, (group, Reader::Waiter(read.waiter)), &op, time) => {
            return None;
        }
        Some(op @ (Op::Command(_) | Op::Transaction(_))) => {
            let (mut reply, input) = (Vec::with_capacity(REPLY_BYTES), cx.shared.read_input(cx.env, time));
            let bytes_max = cx.env.config().inline_work_bytes_max;
            if let Some(fork) = machine.fork_read(&op, &read.query, input, bytes_max) {
                start_long_read(cx, group, read.waiter, LongWork::Read(read.waiter, fork));
                return None;
            }
            match &op {
                Op::Transaction(transaction) => machine.read_transaction(transaction, input, &mut reply),
                command => machine.read(&command.commands()[0], input, &mut reply),
            }
            Outcome::Done(reply.into())
        }
        // A probe that had no waiter to queue behind when it arrived.
        Some(Op::Wakeup { invocation, .. }) if invocation.spec.is_write() => {
            Outcome::Done(Bytes::from_static(probe_reply(machine, cx, &invocation, time)))
        }
        Some(Op::Wakeup { invocation, .. }) => {
            let (mut reply, input) = (Vec::new(), cx.shared.read_input(cx.env, time));
            machine.read_blocking(&invocation, true, input, &mut reply);
            Outcome::Done(reply.into())
        }
        // An empty catalog operation queries the applied index.
        Some(Op::Catalog(b"")) => Outcome::Done(Bytes::copy_from_slice(&machine.applied().0.to_le_bytes())),
        Some(Op::Scan { database, from }) => {
            machine.read_page(database, from, time).map_or_else(too_large, |page| Outcome::Done(page.into()))
        }
        Some(Op::Search(question)) => {
            answer_search(machine, cx, group, read.waiter, read.query.slice_ref(question), time)?
        }
        Some(Op::Accumulator(job)) => Outcome::Done(machine.jobs().encode_accumulator(job).into()),
        Some(Op::Evaluate(evaluation)) => {
            let input = cx.shared.seeded_read_input(cx.env, time, evaluation.seed);
            let classes = cx.shared.observers.event_classes();
            Outcome::Done(machine.evaluate(&evaluation, input, cx.shared.encodings, classes).into())
        }
        Some(Op::Fetch(wanted, _)) => {
            machine.fetch(&wanted, time).map_or_else(too_large, |values| Outcome::Fetched(Box::new(values)))
        }
        _ => {
            let error = Bytes::from_static(b"-ERR a node of another release asked something unknown\r\n");
            Outcome::Rejected(RequestError::Other(error))
        }
    })
}
