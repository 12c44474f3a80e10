//! The gateway's side of forwarding. The gateway sends a run of short requests to the leader of their first
//! key's shard, so that all requests on one key, such as a work queue, meet at one node
//! (`docs/decisions/0031-scripts-at-the-leader.md`).
//!
//! A run is sent once. If no reply comes, the run is *settled*: an operation in the shard's log either
//! returns the run's results, or makes sure that the run never commits.
//!
//! Invariant: a run that may write is executed again only after the leader or the log has said that it wasn't
//! executed.

use super::txn::{Origin, Remainder, Run};
use crate::commit::contention::lock_wait_max;
use crate::coordinator::Coordinator;
use base::codec::{Decode, Encoder};
use base::{Duration, GroupId, NodeId, OrdMap, Time};
use bytes::Bytes;
use env::request::Waiter;
use env::trace::TraceKey;
use env::trace::propagation::SpanId;
use env::trace::record::Kind;
use env::wire::PeerMessage;
use env::wire::run::{RunOutcome, RunReply, RunRequest, RunResults};
use env::{Env, Io};
use multiraft::MultiRaft;
use shard::errors::RequestError;
use shard::op::{Op, RequestId};
use shard::scripting::step::Step;
use shard::state_machine::receipts::Settlement;

/// A leader that has been replaced gets this long to finish a run before the run is settled.
const HANDOVER_WAIT: Duration = Duration::from_millis(50);

/// A run that times out soon after it was sent gets this long to be settled, so that its outcome is known.
const SETTLEMENT_WAIT: Duration = Duration::from_millis(300);

/// The outcome of a blocking command's attempt is awaited for this long, since it may have popped an element.
const PERSISTENCE_MAX: Duration = Duration::from_secs(600);

/// The runs that other nodes execute, by shard and sequence.
#[derive(Debug, Default)]
pub(super) struct Forwards {
    all: OrdMap<(GroupId, u64), Forward>,
    last_sequence: u64,
    /// The replies that have arrived since the last flush.
    replies: Vec<RunReply>,
}

#[derive(Debug)]
struct Forward {
    run: Run,
    leader: NodeId,
    sent_at: Time,
    has_sources: bool,
    is_persistent: bool,
    /// Whether an `Op::Settle` for the run is in flight.
    is_settling: bool,
}

impl Forwards {
    /// Whether a step queue's run is at another node.
    pub(super) fn has(&self, queue: u64) -> bool {
        self.all.values().any(|forward| forward.run.origin == Origin::Queue(queue))
    }

    fn request_id(&self, env: &Env, group: GroupId, sequence: u64) -> RequestId {
        let oldest = self.all.range((group, 0)..=(group, sequence)).next();
        RequestId {
            session: env.session(),
            sequence,
            watermark: oldest.map_or(sequence, |((_, oldest), _)| *oldest),
        }
    }
}

impl Coordinator {
    /// The other node that should execute the requests whose first key is on shard `home`, if there is one.
    pub(super) fn executor_of(env: &Env, raft: &MultiRaft, home: GroupId) -> Option<NodeId> {
        raft.leader_of(env, home).filter(|leader| *leader != env.me())
    }

    /// Sends a run to a shard's leader.
    pub(super) fn forward_run(
        &mut self,
        env: &mut Env,
        raft: &MultiRaft,
        (home, leader): (GroupId, NodeId),
        run: Run,
        is_persistent: bool,
    ) {
        base::mark!("run_forwarded");
        let forward = Forward {
            run,
            leader,
            sent_at: env.now(),
            has_sources: false,
            is_persistent,
            is_settling: false,
        };
        self.send_run(env, raft, home, forward);
    }

    fn send_run(&mut self, env: &mut Env, raft: &MultiRaft, group: GroupId, forward: Forward) {
        let forwards = &mut self.occ.forwards;
        forwards.last_sequence += 1;
        let mut steps = Vec::new();
        forward
            .run
            .steps
            .iter()
            .for_each(|step| step.encode(forward.has_sources, &mut Encoder::new(&mut steps)));
        let user = forward.run.steps.iter().find_map(|step| step.as_script()?.user.as_ref());
        let request = RunRequest {
            group,
            id: forwards.request_id(env, group, forwards.last_sequence),
            catalog_index: raft.view().as_of,
            user: user.map(|user| user.name().clone()),
            steps: steps.into(),
        };
        if env.tracer().is_on()
            && let Some(key) = self.occ.step_queues.trace_key_of(forward.run.origin)
        {
            let span = SpanId::Run { session: env.session(), sequence: forwards.last_sequence };
            env.trace_remote(group, key, span, forward.leader);
        }
        env.send(forward.leader, &PeerMessage::RunRequest(request));
        forwards.all.insert((group, forwards.last_sequence), forward);
    }

    /// Keeps the reply to a forwarded run until the flush. If the client's disconnection is in the same batch
    /// of inputs, the client then counts as gone, and an element that was popped for it is requeued.
    pub fn queue_run_reply(&mut self, reply: RunReply) {
        self.occ.forwards.replies.push(reply);
    }

    pub(super) fn handle_run_replies(&mut self, io: &mut Io, raft: &mut MultiRaft) {
        for reply in std::mem::take(&mut self.occ.forwards.replies) {
            self.handle_run_reply(io, raft, reply);
        }
    }

    fn handle_run_reply(&mut self, io: &mut Io, raft: &mut MultiRaft, reply: RunReply) {
        let key = (reply.group, reply.sequence);
        let Some(forward) = self.occ.forwards.all.get(&key).filter(|_| reply.session == io.env.session())
        else {
            return;
        };
        if io.env.tracer().is_on() {
            let span = SpanId::Run { session: reply.session, sequence: reply.sequence };
            io.env.trace(
                TraceKey::Span(reply.group, span),
                reply.group,
                Kind::Replied,
                forward.leader.0.into(),
            );
        }
        match reply.outcome {
            RunOutcome::Done(results) => self.finish_forward(io, key, Some(results)),
            RunOutcome::UnknownSource if forward.has_sources => self.finish_forward(io, key, None),
            RunOutcome::UnknownSource => {
                if let Some(forward) = self.occ.forwards.all.remove(&key) {
                    let forward = Forward { has_sources: true, is_settling: false, ..forward };
                    self.send_run(io.env, raft, reply.group, forward);
                }
            }
            RunOutcome::Unknown => self.settle(io, raft, key),
        }
    }

    /// Returns a run to its step queue. `results` are the run's encoded results, or `None` if it wasn't
    /// executed.
    fn finish_forward(&mut self, io: &mut Io, key: (GroupId, u64), results: Option<Bytes>) {
        let Some(Forward { run, is_persistent, .. }) = self.occ.forwards.all.remove(&key) else { return };
        let is_late = !is_persistent && io.env.now().since(run.since) >= io.env.config().request_timeout;
        let (results, remainder) = match results.map(RunResults::from_bytes) {
            None if is_late => (Vec::new(), Remainder::Failed(RequestError::ShardsBusy)),
            None => (Vec::new(), Remainder::Again),
            Some(Ok(RunResults { results, is_next_alone })) => {
                (results, if is_next_alone { Remainder::Alone } else { Remainder::Again })
            }
            Some(Err(_)) => (Vec::new(), Remainder::Failed(RequestError::Unknown)),
        };
        self.return_run(io, run, results, remainder);
    }

    fn settle(&mut self, io: &mut Io, raft: &mut MultiRaft, key @ (group, sequence): (GroupId, u64)) {
        let Some(forward) = self.occ.forwards.all.get_mut(&key).filter(|forward| !forward.is_settling) else {
            return;
        };
        if !forward.run.steps.iter().any(Step::may_write) {
            return self.finish_forward(io, key, None);
        }
        base::mark!("forwarded_run_settled");
        forward.is_settling = true;
        let settle = Op::Settle(self.occ.forwards.request_id(io.env, group, sequence));
        raft.write(io, group, Waiter::Settle { sequence, since: io.env.now() }, &settle);
    }

    /// Handles a shard's reply to `Op::Settle`. Without an outcome, the next tick asks again.
    pub fn handle_settlement(
        &mut self,
        io: &mut Io,
        group: GroupId,
        sequence: u64,
        reply: Result<Bytes, RequestError>,
    ) {
        let key = (group, sequence);
        let Some(forward) = self.occ.forwards.all.get_mut(&key) else { return };
        forward.is_settling = false;
        match reply.ok().and_then(|reply| Settlement::from_bytes(reply).ok()) {
            Some(Settlement::NotExecuted) => self.finish_forward(io, key, None),
            Some(Settlement::Executed(results)) => {
                base::mark!("results_taken_from_receipt");
                self.finish_forward(io, key, Some(results));
            }
            Some(Settlement::Prepared) | None => {}
        }
    }

    /// Settles the runs whose leader is lost or silent, and gives up on the runs that have timed out.
    pub(super) fn tick_forwards(&mut self, io: &mut Io, raft: &mut MultiRaft) {
        let (now, timeout) = (io.env.now(), io.env.config().request_timeout);
        let settle_after = lock_wait_max(io.env, raft).clamp(timeout / 3, timeout * 3 / 5);
        for key @ (group, _) in self.occ.forwards.all.keys().copied().collect::<Vec<_>>() {
            let Some(forward) = self.occ.forwards.all.get(&key) else { continue };
            let waited = now.since(forward.sent_at);
            let is_replaced =
                raft.leader_of(io.env, group) != Some(forward.leader) && waited >= HANDOVER_WAIT;
            let deadline = forward.run.since + if forward.is_persistent { PERSISTENCE_MAX } else { timeout };
            let may_settle = waited < settle_after + SETTLEMENT_WAIT && now < deadline + SETTLEMENT_WAIT;
            if now >= deadline && !may_settle {
                let Some(Forward { run, .. }) = self.occ.forwards.all.remove(&key) else { continue };
                let error = if run.steps.iter().any(Step::may_write) {
                    RequestError::Unknown
                } else {
                    RequestError::TimedOut
                };
                self.return_run(io, run, Vec::new(), Remainder::Failed(error));
            } else if is_replaced || waited >= settle_after || now >= deadline {
                // A message may be lost. Settling sooner would abort a merely slow leader's batches.
                self.settle(io, raft, key);
            }
        }
    }
}
