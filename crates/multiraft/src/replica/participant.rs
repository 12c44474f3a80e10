//! A shard's side of cross-shard transactions: drives the `twophase` participant at the leader, and executes
//! the parts of one-phase commits.

use super::Replica;
use super::locks::Parked;
use super::upload::without_uploaded_locks;
use crate::groups::MultiRaft;
use crate::shared::Context;
use crate::values::reads::ReadPart;
use base::codec::Encode;
use base::{Duration, GroupId, Outbox, SessionId, Time};
use env::events::NodeEvent;
use env::request::{Outcome, Waiter};
use env::stats::TransactionStats;
use env::trace::TraceKey;
use env::trace::propagation::SpanId;
use env::trace::record::Kind;
use env::wire::TxnMessage;
use env::{Env, Io};
use shard::op::{Op, decode_op};
use shard::{StateMachine, lock_set};
use std::collections::VecDeque;
use twophase::participant::{Effect, Input};
use twophase::{
    Operation, Participant, ParticipantConfig, PendingTxn, Reply, ReplyBody, RequestBody, Requester,
};

/// An upper bound on an entry's size beyond its operations.
const ENTRY_OVERHEAD_BYTES: usize = 64;

/// A replica's state for cross-shard transactions.
#[derive(Debug)]
pub struct TxnState {
    pub(super) group: GroupId,
    /// The protocol state, which is active while this replica leads.
    pub(crate) participant: Participant,
    effects: Outbox<Effect>,
    /// Whether no lock is held or promised and no read window is open. Single-shard commands then skip the
    /// lock checks.
    pub(crate) lock_free: bool,
    /// Local commands waiting for locks, in arrival order.
    pub(super) parked: VecDeque<Parked>,
    /// No leased window opens before this time.
    pub(super) embargo_until: Time,
}

impl TxnState {
    /// The number of transactions and reads waiting for locks.
    pub fn waiting(&self) -> usize {
        self.participant.waiting()
    }

    /// Creates the state of a replica of `group`. The simulator injects known `bugs`.
    pub(crate) fn new(group: GroupId, bugs: twophase::bugs::Bugs) -> Self {
        Self {
            group,
            participant: Participant::new(ParticipantConfig { bugs, ..ParticipantConfig::new(group) }),
            effects: Outbox::new(),
            lock_free: true,
            parked: VecDeque::new(),
            embargo_until: Time::ZERO,
        }
    }

    /// The number of local commands waiting for locks.
    pub fn parked(&self) -> usize {
        self.parked.len()
    }

    /// Adds the participant's counters, which cover this replica's current leadership.
    pub fn add_to(&self, counts: &mut TransactionStats) {
        let counters = self.participant.counters();
        counts.prepares += counters.prepares;
        counts.waits += counters.waited;
        counts.rejected += counters.rejected;
        counts.recoveries += counters.recoveries;
    }

    /// Steps the participant. Its effects wait until the replica drains them.
    #[inline]
    pub(super) fn step(&mut self, machine: &StateMachine, now: Time, input: Input) {
        self.participant.step(now, machine.txns(), input, &mut self.effects);
    }

    #[inline]
    pub(super) fn update_lock_free(&mut self, machine: &StateMachine) {
        self.lock_free = machine.txns().locks().is_empty() && self.participant.holds_no_locks();
    }
}

impl Replica {
    /// The transactions that are prepared in this shard, each with the shard's id. Empty unless this replica
    /// leads.
    pub fn prepared_transactions(&self) -> impl Iterator<Item = (GroupId, PendingTxn<'_>)> {
        self.txns.participant.prepared_transactions(self.machine.txns()).map(|txn| (self.group, txn))
    }

    /// Steps the participant and executes its effects at once, so that its proposals precede the single-shard
    /// commands that rely on them.
    pub(crate) fn step_participant(&mut self, cx: &mut Context, input: Input) {
        self.txns.step(&self.machine, cx.env.now(), input);
        self.drain_participant(cx);
        cx.shared.dirty.push(self.group);
    }

    /// Activates the participant when this replica begins serving.
    pub(super) fn begin_participating(&mut self, cx: &mut Context) {
        self.step_participant(cx, Input::WallClock(cx.env.wall()));
        self.step_participant(cx, Input::BecameLeader);
        self.proposals.fence = self.machine.mapping().newest();
        self.txns.update_lock_free(&self.machine);
    }

    /// Deactivates the participant, and hands back the commands that waited for locks.
    pub(super) fn stop_participating(&mut self, cx: &mut Context) {
        self.txns.add_to(&mut cx.env.counters_mut().transactions);
        self.step_participant(cx, Input::LostLeadership);
        self.proposals.clear_barriers();
        for Parked { waiter, request, .. } in std::mem::take(&mut self.txns.parked) {
            cx.complete(self.group, waiter, Outcome::NotLeader(Some(request)));
        }
        self.txns.update_lock_free(&self.machine);
    }

    /// Handles a 2PC request, if this replica is serving.
    pub(crate) fn handle_txn_request(&mut self, cx: &mut Context, mut request: twophase::Request) {
        if !self.is_serving() {
            return;
        }
        if let RequestBody::Prepare(prepare) = &mut request.body {
            let now = cx.env.now();
            if cx.env.disk().is_full()
                || self.clock.refuses_prepares(now)
                || self.split.is_quiet(&self.machine, now)
            {
                base::mark!("a_full_disk_prepares_nothing");
                let rejection = twophase::Rejection::Busy;
                let reply =
                    Reply { from: self.group, body: ReplyBody::Rejected { id: prepare.id, rejection } };
                cx.shared.txn_messages.push_back(TxnMessage::Reply { to: request.from, reply });
                return;
            }
            if cx.shared.needs_admission(cx.env)
                && let Err(rejection) = self.admission().admit_part(cx, prepare)
            {
                // The rejection must be logged, or a duplicate of the request could be accepted later.
                prepare.operations = lock_set::rejection(&rejection.to_resp());
            }
            self.admission().add_uploaded_locks(cx, prepare);
            self.clock.lock_expiring_keys(&self.machine, cx.env, prepare);
        }
        let span = if cx.env.tracer().is_on() { SpanId::of_request(&request.body) } else { None };
        let key = span.map(|span_id| TraceKey::Span(self.group, span_id));
        let events_before = key.map(|key| cx.env.tracer().event_count(key));
        let ends_commands =
            matches!(request.body, RequestBody::Resolve { id, .. } if self.locks().frees_locks(id));
        self.step_participant(cx, Input::Request(request));
        if ends_commands {
            // Single-shard commands go before the next Prepare, or a stream of pipelines would starve them.
            self.unpark(cx);
            self.resume_sessions(cx);
        }
        if let Some(key) = key
            && events_before == Some(cx.env.tracer().event_count(key))
        {
            cx.env.trace(key, self.group, Kind::Waits, 0);
        }
    }

    /// Flushes the participant before the batch is closed. Returns whether it had any effects.
    pub(super) fn flush_participant(&mut self, cx: &mut Context) -> bool {
        let txns = &mut self.txns;
        let recoveries = txns.participant.counters().recoveries;
        txns.participant.flush(cx.env.now(), self.machine.txns(), &mut txns.effects);
        if txns.participant.counters().recoveries > recoveries {
            cx.env.record_event(NodeEvent::TransactionRecovery(self.group));
        }
        self.drain_participant(cx)
    }

    fn drain_participant(&mut self, cx: &mut Context) -> bool {
        if self.txns.effects.is_empty() {
            self.txns.update_lock_free(&self.machine);
            return false;
        }
        let mut freed = false;
        let mut effects = std::mem::take(&mut self.txns.effects);
        for effect in effects.drain() {
            match effect {
                Effect::Propose { token, operation } => {
                    if cx.env.tracer().is_on()
                        && let Operation::Prepare(prepare) = &operation
                    {
                        let key = TraceKey::Span(self.group, SpanId::Transaction(prepare.id));
                        let locks = prepare.locks.len() as u64;
                        cx.env.trace(key, self.group, Kind::Locks, locks);
                        cx.env.tracer_mut().alias(key, TraceKey::Proposal(self.group, token));
                    }
                    let operation = without_uploaded_locks(&self.machine, operation);
                    self.write(cx, Waiter::Participant(token), &Op::Txn(&operation.to_bytes()));
                }
                Effect::Reply { to, reply } => {
                    cx.shared.txn_messages.push_back(TxnMessage::Reply { to, reply })
                }
                Effect::Request { to, request } => {
                    cx.shared.txn_messages.push_back(TxnMessage::Request { to, request })
                }
                Effect::Barrier { token } => {
                    // Advance the shard's time to the read's, or the read would see expired keys.
                    self.shard_time(cx, || true);
                    self.barrier(cx, token);
                }
                Effect::Serve { to, read, query, shards, hold, is_leased } => {
                    let part = ReadPart { to, read, window: hold, hold: Duration::ZERO, shards, token: 0 };
                    if let Some(body) = self.serve_part(cx, part, &query, is_leased) {
                        let reply = Reply { from: self.group, body };
                        cx.shared.txn_messages.push_back(TxnMessage::Reply { to, reply });
                    }
                }
                Effect::Validate { to, read, expires, acknowledgement } => {
                    self.validate_window(cx, (to, read), expires, acknowledgement)
                }
                Effect::LocksReleased => freed = true,
            }
        }
        if let Some(until) = self.txns.participant.windows_until() {
            self.raft.pin_leadership_until(until);
        }
        self.txns.update_lock_free(&self.machine);
        if freed {
            self.unpark(cx);
            self.resume_sessions(cx);
        }
        true
    }

    /// Whether an encoded operation, if proposed now, is certain to be executed as soon as the local disk has
    /// it.
    pub(crate) fn can_commit_alone(&self, op: &[u8]) -> bool {
        let is_free = || {
            decode_op(&mut &op[..])
                .is_ok_and(|op| !self.locks().blocks_write(&op) && self.machine.routing_error(&op).is_none())
        };
        let is_alone =
            self.raft.commits_alone(self.proposals.open_ops().len() + op.len() + ENTRY_OVERHEAD_BYTES)
                && !self.proposals.misses_batch_end(&self.raft);
        let is_alone = is_alone
            || base::bug!(self.machine.bugs().one_phase_at_any_leader)
                && self.raft.transferring_to().is_none();
        let may_be_rerouted =
            self.is_split_proposed() || self.proposals.fence > self.machine.mapping().newest();
        self.is_serving() && is_alone && !may_be_rerouted && (self.locks().accepts_any_key() || is_free())
    }

    /// Proposes an operation for which `can_commit_alone` holds, and puts it in the node's next WAL write
    /// unconditionally.
    pub(crate) fn write_and_persist(&mut self, cx: &mut Context, waiter: Waiter, op: &[u8]) {
        let before = self.raft.last_index();
        self.write_encoded(cx, waiter, None, op);
        self.propose(cx);
        base::invariant!("a one-phase part is accepted by Raft", self.raft.last_index() > before);
        // The batch may have been deferred by an earlier flush, which has set the timer for an idle log.
        cx.shared.dirty.push(self.group);
        let mut effects = Outbox::new();
        self.raft.persist(cx.env.now(), &mut effects);
        effects.drain().for_each(|effect| self.handle_raft_effect(cx, effect));
    }
}

impl MultiRaft {
    /// Hands a request to a shard's local participant.
    pub fn deliver_txn_request(&mut self, io: &mut Io, group: GroupId, request: twophase::Request) {
        self.evictor().free_memory(io);
        match request.body {
            RequestBody::Renew { is_long: true, .. } => {
                self.shared.long_locks_until = io.env.now() + ParticipantConfig::new(group).renewal_lease;
            }
            RequestBody::Release { read } | RequestBody::Validate { read, .. } => {
                self.shared.values.allow_loads(io.env, read)
            }
            RequestBody::Abandon { read } => self.shared.values.abandon_read(read),
            _ => {}
        }
        if let Some(replica) = self.replicas.get_mut(group) {
            replica.handle_txn_request(&mut self.shared.context(io), request);
        }
    }

    /// Whether a long script or a large commit may hold locks here. If not, `Replica::is_locked_long` is
    /// false for every key.
    pub fn has_long_locks(&self, env: &Env) -> bool {
        env.now() < self.shared.long_locks_until
    }

    /// Hands another shard's reply to a shard's local participant.
    pub fn deliver_txn_reply(&mut self, io: &mut Io, group: GroupId, reply: Reply) {
        if let Some(replica) = self.replicas.get_mut(group) {
            replica.step_participant(&mut self.shared.context(io), Input::Reply(reply));
        }
    }

    /// Passes the wall clock, which orders transactions, to the serving participants.
    pub(crate) fn set_participant_clocks(&mut self, io: &mut Io) {
        let wall = io.env.wall();
        self.announce_watermark(io.env);
        for replica in self.replicas.iter_mut().filter(|replica| replica.is_serving()) {
            replica.step_participant(&mut self.shared.context(io), Input::WallClock(wall));
        }
    }

    /// Lets all coordinators catch up with a watermark that a wrong clock has raised. Below its watermark, a
    /// shard can't tell a new transaction from a transaction that it has forgotten.
    fn announce_watermark(&mut self, env: &Env) {
        let led = self.replicas.iter().filter(|replica| replica.is_serving());
        let highest = led.map(|replica| (replica.machine.txns().low_watermark(), replica.group)).max();
        let Some((low, from)) = highest.filter(|(low, _)| low.millis() > env.wall()) else { return };
        base::mark!("watermark_announced");
        let watermark = low.plus_millis(ParticipantConfig::new(from).watermark_lag.as_millis() as u64);
        for node in env.active_peers().chain([env.me()]) {
            let to = Requester::Coordinator(SessionId { node, incarnation: 0 });
            let reply = Reply { from, body: ReplyBody::Watermark { watermark } };
            self.queue_txn_message(TxnMessage::Reply { to, reply });
        }
    }

    /// Queues a message of the coordinator behind the participants' messages.
    pub fn queue_txn_message(&mut self, message: TxnMessage) {
        self.shared.txn_messages.push_back(message);
    }

    /// Whether messages wait to be routed.
    pub fn has_txn_messages(&self) -> bool {
        !self.shared.txn_messages.is_empty()
    }

    /// The next message to be routed.
    pub fn poll_txn_message(&mut self) -> Option<TxnMessage> {
        let message = self.shared.txn_messages.pop_front();
        if message.is_none() {
            self.shared.served_reads.record_all_sent();
        }
        message
    }
}
