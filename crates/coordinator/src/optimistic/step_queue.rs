//! Step queues keep the optimistic requests of this node's clients until they have their results. A step
//! queue holds one request, or the requests of a pipeline.
//!
//! A step queue hands out one *run* of steps at a time: to the leader of their shard, to a local batch, or to
//! a transaction of their own. The run comes back with the results of its first steps.
//!
//! Invariant: a step starts only after all earlier steps of its step queue have ended, or in one transaction
//! with them.

use super::batch::{BatchKey, STEPS_MAX, queue_of};
use super::cold_runs::run_steps_max;
use super::pipeline::{DIVIDE_FOR, PendingPipeline};
use super::txn::{Conditions, OccTxn, Origin, Remainder, Run};
use super::{OccOwner, OccTable};
use crate::coordinator::Coordinator;
use crate::event::Event;
use base::{Duration, GroupId, OrdMap, Time};
use env::trace::TraceKey;
use env::trace::propagation::SpanId;
use env::{Env, Io};
use multiraft::MultiRaft;
use shard::errors::RequestError;
use shard::op::RequestId;
use shard::scripting::step::{Step, StepResult};

/// After a run was forwarded this often without a result, it is executed here.
const FORWARDS_MAX: u32 = 2;

/// A request that has left a batch joins up to this many further batches, if its keys are busy anyway.
/// Otherwise all requests that have met the same lock would take a round each.
const REJOINS_MAX: u32 = 3;

/// How often a step queue that waits for its client to read replies checks again. It must poll, because a
/// socket can drain without an input to the node.
const OUTPUT_POLL_INTERVAL: Duration = Duration::from_millis(1);

/// All step queues.
#[derive(Debug, Default)]
pub(super) struct StepQueues {
    /// The queues are boxed, because the map moves its entries at each insertion and removal.
    all: OrdMap<u64, Box<StepQueue>>,
    /// The step queues that can hand out a run.
    ready: Vec<u64>,
    /// The step queues that wait for a transaction that runs alone. Each has the newest transaction id at the
    /// time when it began to wait.
    held: Vec<(u64, u64)>,
    /// Under a memory cap, the pipelines that wait until their clients have read large replies.
    behind_output: Vec<u64>,
    /// When the clients of `behind_output` were last checked.
    output_polled_at: Time,
}

#[derive(Debug)]
struct StepQueue {
    /// The recipient of the result. For a pipeline, this is the owner of the first request.
    owner: OccOwner,
    requests: Requests,
    /// The steps that aren't handed out.
    steps: Vec<Step>,
    /// When the first of `steps` began to wait. The timeout counts from the connection's last progress.
    since: Time,
    /// Whether the next step has failed in a batch, and so must run alone.
    is_next_alone: bool,
    forwards: u32,
    rejoins: u32,
    /// Whether the next run has already had its one wait for transactions that run alone.
    has_waited: bool,
    is_handed_out: bool,
    /// The last transaction that has taken a run of this queue.
    txn: Option<u64>,
}

/// The requests whose steps a step queue holds.
#[derive(Debug)]
pub(super) enum Requests {
    /// One command that may be batched.
    Single,
    /// One request that can never be batched.
    Alone(Conditions),
    Pipeline(Box<PendingPipeline>),
}

impl StepQueue {
    /// The first `count` steps, extended to the end of the last step's request.
    fn first_steps(&self, count: usize) -> &[Step] {
        let last = (count - 1..self.steps.len()).find(|nth| !self.steps[*nth].continues);
        last.map_or(&self.steps, |last| &self.steps[..=last])
    }

    /// Whether the queue's next request must stay out of batches. A batch has the deadline of its oldest
    /// member, and waits for the shards of all members.
    fn runs_alone(&self, env: &Env, raft: &MultiRaft, leaderless: &[GroupId]) -> bool {
        let needs_leaderless = |step: &Step| {
            step.keys()
                .iter()
                .any(|key| leaderless.contains(&raft.view().group_of(step.request.database, key)))
        };
        // Requests that have waited for the same transaction or leader are many and about equally old, so
        // they may still share a batch.
        let is_one_of_many = self.has_waited || self.rejoins + self.forwards > 0;
        let age_max = env.config().request_timeout / if is_one_of_many { 1 } else { 2 };
        matches!(self.requests, Requests::Alone(_))
            || self.is_next_alone
            || env.now().since(self.since) >= age_max
            || !leaderless.is_empty() && self.first_steps(STEPS_MAX).iter().any(needs_leaderless)
    }
}

impl StepQueues {
    /// Adds a step queue.
    pub(super) fn push(
        &mut self,
        id: u64,
        since: Time,
        owner: OccOwner,
        steps: Vec<Step>,
        requests: Requests,
    ) {
        let queue = StepQueue {
            owner,
            requests,
            steps,
            since,
            is_next_alone: false,
            forwards: 0,
            rejoins: 0,
            has_waited: false,
            is_handed_out: false,
            txn: None,
        };
        self.all.insert(id, Box::new(queue));
        self.ready.push(id);
    }

    pub(super) fn has_ready(&self) -> bool {
        !self.ready.is_empty()
    }

    /// When the pipelines that wait for their clients must be checked again.
    pub(super) fn deadline(&self) -> Option<Time> {
        (!self.behind_output.is_empty()).then(|| self.output_polled_at + OUTPUT_POLL_INTERVAL)
    }

    /// Whether a step queue exists and has handed out nothing.
    pub(super) fn is_waiting(&self, id: u64) -> bool {
        self.all.get(&id).is_some_and(|queue| !queue.is_handed_out)
    }

    /// Records that a transaction has taken a step queue's run.
    pub(super) fn set_txn(&mut self, origin: Origin, txn: u64) {
        if let Origin::Queue(id) = origin
            && let Some(queue) = self.all.get_mut(&id)
        {
            queue.txn = Some(txn);
        }
    }

    /// Tells the connection of a run, if it is at this node, that the run needs cold values.
    pub(super) fn report_cold_values(&self, io: &mut Io, origin: Origin) {
        if let Origin::Queue(id) = origin
            && let Some(OccOwner::Client(ticket) | OccOwner::Exec(ticket)) =
                self.all.get(&id).map(|it| it.owner)
        {
            io.replies.record_cold_values(ticket);
        }
    }

    /// The key under which a run would be traced.
    pub(super) fn trace_key_of(&self, origin: Origin) -> Option<TraceKey> {
        match origin {
            Origin::Queue(id) => Some(self.all.get(&id)?.owner.trace_key()),
            Origin::Gateway(group, RequestId { session, sequence, .. }) => {
                Some(TraceKey::Span(group, SpanId::Run { session, sequence }))
            }
            Origin::Job(_) => None,
        }
    }

    /// The last transaction that has taken a run of a step queue. It may have ended.
    pub(super) fn txn_of(&self, id: u64) -> Option<u64> {
        self.all.get(&id)?.txn
    }
}

impl Coordinator {
    /// Hands out a run of every step queue that is ready.
    pub(super) fn dispatch_step_queues(&mut self, io: &mut Io, raft: &mut MultiRaft) {
        if !self.occ.step_queues.has_ready() {
            return;
        }
        let leaderless: Vec<GroupId> = raft.leaders().leaderless_shards().collect();
        for id in std::mem::take(&mut self.occ.step_queues.ready) {
            self.dispatch_step_queue(io, raft, id, self.occ.last_id, &leaderless);
        }
    }

    /// Lets the step queues continue whose wait for a transaction is over.
    pub(super) fn release_held_step_queues(&mut self, env: &Env) {
        let OccTable { key_queues, txns, step_queues: StepQueues { all, ready, held, .. }, .. } =
            &mut self.occ;
        held.retain(|(id, newest)| {
            let Some(queue) = all.get(id) else { return false };
            let has_time =
                queue.owner.is_blocked() || env.now().since(queue.since) < env.config().request_timeout;
            let mut heads = key_queues.heads(&queue.steps, *newest).filter_map(|id| txns.get(&id));
            let must_wait = has_time && heads.any(|txn| txn.holds_back_batches(env));
            if !must_wait {
                ready.push(*id);
            }
            must_wait
        });
    }

    /// Lets the pipelines continue whose clients have read most of their replies. A client that reads nothing
    /// delays its pipeline only for a while, because it may read only once it has sent everything.
    #[inline]
    pub(super) fn release_step_queues_behind_output(&mut self, io: &Io) {
        let StepQueues { all, ready, behind_output, output_polled_at, .. } = &mut self.occ.step_queues;
        // Replies that are still events don't count as output yet.
        if behind_output.is_empty() || !self.events.is_empty() {
            return;
        }
        let (now, budget) = (io.env.now(), io.env.reply_budget_bytes().unwrap_or(u64::MAX));
        *output_polled_at = now;
        behind_output.retain(|id| {
            let Some(queue) = all.get_mut(id) else { return false };
            let must_wait = now.since(queue.since) < io.env.config().request_timeout / 2
                && matches!(queue.owner, OccOwner::Client(ticket) if io.replies.unsent_bytes(ticket) as u64 > budget);
            if !must_wait {
                queue.since = now;
                ready.push(*id);
            }
            must_wait
        });
    }

    fn dispatch_step_queue(
        &mut self,
        io: &mut Io,
        raft: &mut MultiRaft,
        id: u64,
        newest: u64,
        leaderless: &[GroupId],
    ) {
        let now = io.env.now();
        let Some(queue) = self.occ.step_queues.all.get_mut(&id).filter(|queue| !queue.is_handed_out) else {
            return;
        };
        let owner = queue.owner;
        if owner.is_blocked() && queue.has_waited {
            // The blocking command's own timeout covers the wait for other transactions.
            queue.since = now;
        }
        let is_behind = |steps: &[Step], counts: &dyn Fn(&OccTxn) -> bool| {
            self.occ
                .key_queues
                .heads(steps, newest)
                .filter_map(|id| self.occ.txns.get(&id))
                .any(|txn| counts(txn))
        };
        let may_rejoin = queue.is_next_alone && queue.rejoins < REJOINS_MAX && !owner.is_blocked();
        if may_rejoin && is_behind(queue.first_steps(1), &|txn| !txn.runs_unlocked()) {
            (queue.is_next_alone, queue.rejoins) = (false, queue.rejoins + 1);
        }
        let is_blocked = |steps: &[Step]| is_behind(steps, &|txn| txn.holds_back_batches(io.env));
        let needs_locks = self.occ.swap_aborts.needs_locks(owner.client(), queue.since);
        let mut is_alone = needs_locks || queue.runs_alone(io.env, raft, leaderless);
        if let Requests::Pipeline(pipeline) = &mut queue.requests {
            if (is_alone || is_blocked(&queue.steps))
                && let Some(count) = pipeline.defer_ordinary()
            {
                queue.steps.truncate(count);
                self.occ.divides_until = now + DIVIDE_FOR;
                // The pipeline's ordinary requests may be the reason why it has left its batch.
                queue.is_next_alone = false;
                is_alone = needs_locks || queue.runs_alone(io.env, raft, leaderless);
            }
            if queue.steps.is_empty() {
                return self.commit_later_pieces(io, raft, id);
            }
        }
        if !std::mem::replace(&mut queue.has_waited, true) && !is_alone && is_blocked(&queue.steps) {
            base::mark!("batch_waits_for_long_transaction");
            return self.occ.step_queues.held.push((id, newest));
        }
        let (count, conditions) = match &mut queue.requests {
            Requests::Alone(conditions) => (queue.steps.len(), std::mem::take(conditions)),
            _ if is_alone => (queue.first_steps(1).len(), Conditions::default()),
            _ => (queue.first_steps(run_steps_max(raft, &queue.steps)).len(), Conditions::default()),
        };
        let rest = queue.steps.split_off(count);
        let steps = std::mem::replace(&mut queue.steps, rest);
        let run = Run { origin: Origin::Queue(id), since: queue.since, steps };
        (queue.is_handed_out, queue.is_next_alone, queue.has_waited) = (true, false, false);
        if is_alone {
            return self.start_alone(io, raft, run, owner, conditions);
        }
        let home = home_of(raft, &run.steps);

        // Don't forward a run that is near its timeout: a run that times out on its way gets UNKNOWN.
        let has_time = now.since(queue.since) < io.env.config().request_timeout * 4 / 5;
        let leader = home
            .filter(|_| has_time && queue.forwards < FORWARDS_MAX)
            .and_then(|home| Some((home, Self::executor_of(io.env, raft, home)?)));
        match leader {
            Some((home, leader)) => {
                queue.forwards += 1;
                self.forward_run(io.env, raft, (home, leader), run, owner.is_blocked());
            }
            None => self.occ.batch_queues.push(BatchKey::of(raft, home, &run), run),
        }
    }

    /// Ends the step queue of a pipeline that has no step left, and commits the pipeline's later pieces.
    fn commit_later_pieces(&mut self, io: &mut Io, raft: &mut MultiRaft, id: u64) {
        if let Some(StepQueue { requests: Requests::Pipeline(pipeline), since, .. }) =
            self.occ.step_queues.all.remove(&id).map(|queue| *queue)
        {
            self.commit_next(io, raft, pipeline.into_later(), since);
        }
    }

    /// Takes back a run: reports its results, and handles its other steps as `remainder` says.
    pub(super) fn return_to_step_queue(
        &mut self,
        io: &mut Io,
        id: u64,
        mut steps: Vec<Step>,
        results: Vec<StepResult>,
        remainder: Remainder,
    ) {
        let Some(queue) = self.occ.step_queues.all.get_mut(&id) else { return };
        let StepQueue { owner, since, .. } = **queue;
        let (count, is_exec) = (steps.len(), matches!(owner, OccOwner::Exec(_)));
        steps.append(&mut queue.steps);
        let has_large_replies = io.env.config().memory_cap_bytes.is_some()
            && io.env.is_large_read(results.iter().map(|result| result.reply.len() as u64).sum());
        if let Requests::Pipeline(pipeline) = &mut queue.requests {
            let left = pipeline.report((count, since), results, &remainder, &mut self.events);
            if steps.drain(..steps.len() - left).count() > 0 {
                (queue.since, queue.forwards, queue.rejoins) = (io.env.now(), 0, 0);
            }
            // The client is gone. Its later requests may rely on a request whose outcome it will never learn.
            if owner.is_gone(io) {
                pipeline.abandon(&RequestError::Interrupted, &mut self.events);
                steps.clear();
            }
        } else if let Some(result) = match &remainder {
            Remainder::Failed(error) => Some(Err(error.clone())),
            _ if is_exec || !results.is_empty() => Some(Ok(results)),
            _ => owner.is_gone(io).then_some(Err(RequestError::Interrupted)),
        } {
            let request = steps.pop().filter(|_| !is_exec).map(|step| step.request);
            self.events.push_back(Event::Executed { owner, request, since, result });
            self.occ.step_queues.all.remove(&id);
            return;
        }
        (queue.steps, queue.is_handed_out) = (steps, false);
        queue.is_next_alone = remainder == Remainder::Alone;
        if has_large_replies && !queue.steps.is_empty() {
            base::mark!("pipeline_waits_for_its_reader");
            self.occ.step_queues.behind_output.push(id);
        } else {
            self.occ.step_queues.ready.push(id);
        }
    }

    /// Ends a step queue that has handed out nothing, as not executed.
    pub(super) fn fail_waiting_step_queue(&mut self, io: &mut Io, id: u64) {
        let Some(queue) = self.occ.step_queues.all.get_mut(&id) else { return };
        let steps = std::mem::take(&mut queue.steps);
        self.return_to_step_queue(io, id, steps, Vec::new(), Remainder::Failed(RequestError::Contention));
    }
}

/// A run's home shard: the shard of its first key, if at least half of the steps have their first key there.
/// Steps on unrelated keys gain nothing from meeting other runs. For a blocking command's attempt, the home
/// is the shard of the key that `queue_of` returns.
fn home_of(raft: &MultiRaft, steps: &[Step]) -> Option<GroupId> {
    if let Some(queue) = steps.first().and_then(queue_of) {
        return Some(raft.view().group_of(steps[0].request.database, queue));
    }
    let first_group = |step: &Step| Some(raft.view().group_of(step.request.database, step.keys().first()?));
    let home = first_group(steps.first()?)?;
    let others = steps[1..].iter().filter(|step| first_group(step) == Some(home)).count();
    (2 * (others + 1) >= steps.len()).then_some(home)
}
