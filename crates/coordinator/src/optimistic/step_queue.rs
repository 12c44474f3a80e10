//! The requests of this node's clients, until they have their results. A connection's consecutive scripts
//! form one step queue; any other request is a step queue of its own.
//!
//! A step queue hands out one *run* of steps at a time: to the leader of their shard, to a local batch, or to
//! a transaction of their own. The run comes back with the results of its first steps.
//!
//! Invariant: a step starts only after all earlier steps of its step queue have ended, or in one transaction
//! with them.

use super::OccOwner;
use super::batch::{BatchKey, SCRIPTS_MAX, queue_of};
use super::txn::{Conditions, Origin, Remainder, Run};
use crate::commit::pipeline::{error_behind, stops_pipeline};
use crate::coordinator::Coordinator;
use crate::event::Event;
use base::{GroupId, Time};
use env::Io;
use env::api::ClientId;
use env::trace::TraceKey;
use env::trace::propagation::SpanId;
use multiraft::MultiRaft;
use shard::errors::RequestError;
use shard::op::RequestId;
use shard::scripting::step::{Step, StepResult};
use std::collections::{BTreeMap, VecDeque};

/// After a run was forwarded this often without a result, it is executed here.
const FORWARDS_MAX: u32 = 2;

/// All step queues.
#[derive(Debug, Default)]
pub(super) struct StepQueues {
    all: BTreeMap<u64, StepQueue>,
    /// The step queues that a connection's next script joins.
    by_client: BTreeMap<ClientId, u64>,
    /// Those that can hand out a run.
    ready: Vec<u64>,
    /// Those that wait for a transaction that runs alone, each with the newest id when it began to wait.
    held: Vec<(u64, u64)>,
}

#[derive(Debug)]
struct StepQueue {
    /// One for each step without a result, including those handed out. An EXEC has one for all.
    owners: VecDeque<OccOwner>,
    /// The steps that aren't handed out.
    steps: Vec<Step>,
    /// When its first step began to wait. The timeout counts from the connection's last progress.
    since: Time,
    /// Set if its one request can never be batched.
    alone: Option<Conditions>,
    /// Whether its next step has failed in a batch.
    is_next_alone: bool,
    forwards: u32,
    /// Whether its next run has had its wait for transactions that run alone.
    has_waited: bool,
    is_handed_out: bool,
    /// The last transaction that has taken a run of it.
    txn: Option<u64>,
}

impl StepQueues {
    /// Adds a request, and returns the id of its step queue: `id`, unless it joins one.
    pub(super) fn push(
        &mut self,
        id: u64,
        since: Time,
        owner: OccOwner,
        steps: Vec<Step>,
        alone: Option<Conditions>,
    ) -> u64 {
        if let (OccOwner::Client(ticket), None) = (owner, &alone) {
            let known = *self.by_client.entry(ticket.client()).or_insert(id);
            if let Some(queue) = self.all.get_mut(&known) {
                queue.owners.push_back(owner);
                queue.steps.extend(steps);
                return known;
            }
        }
        let owners = VecDeque::from([owner]);
        let queue = StepQueue {
            owners,
            steps,
            since,
            alone,
            is_next_alone: false,
            forwards: 0,
            has_waited: false,
            is_handed_out: false,
            txn: None,
        };
        self.all.insert(id, queue);
        self.ready.push(id);
        id
    }

    pub(super) fn has_ready(&self) -> bool {
        !self.ready.is_empty()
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

    /// The key under which a run would be traced.
    pub(super) fn trace_key_of(&self, origin: Origin) -> Option<TraceKey> {
        match origin {
            Origin::Queue(id) => Some(self.all.get(&id)?.owners.back()?.trace_key()),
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

    fn remove(&mut self, id: u64, client: ClientId) {
        self.all.remove(&id);
        if self.by_client.get(&client) == Some(&id) {
            self.by_client.remove(&client);
        }
    }
}

impl Coordinator {
    /// Hands out a run of every step queue that is ready.
    pub(super) fn dispatch_step_queues(&mut self, io: &mut Io, raft: &mut MultiRaft) {
        if !self.occ.step_queues.has_ready() {
            return;
        }
        let leaderless: Vec<GroupId> = raft.leaderless_shards().collect();
        for id in std::mem::take(&mut self.occ.step_queues.ready) {
            self.dispatch_step_queue(io, raft, id, self.occ.last_id, &leaderless);
        }
    }

    /// Lets the step queues continue that have waited for a transaction which has now ended.
    pub(super) fn release_held_step_queues(&mut self) {
        let (key_queues, StepQueues { all, ready, held, .. }) =
            (&self.occ.key_queues, &mut self.occ.step_queues);
        held.retain(|(id, newest)| {
            let Some(queue) = all.get(id) else { return false };
            let must_wait = key_queues.blocks(&queue.steps, *newest);
            if !must_wait {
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
        let owner = queue.owners[0];
        let count = queue.steps.len().min(SCRIPTS_MAX);
        let needs_leaderless = |step: &Step| {
            step.keys()
                .iter()
                .any(|key| leaderless.contains(&raft.view().group_of(step.request.database, key)))
        };
        if owner.is_blocked() && queue.has_waited {
            // The command's own timeout covers the wait for other transactions.
            queue.since = now;
        }
        // A batch has the deadline of its oldest member, and waits for the shards of all.
        let is_alone = queue.alone.is_some()
            || queue.is_next_alone
            || now.since(queue.since) >= io.env.config().request_timeout / 2
            || !leaderless.is_empty() && queue.steps[..count].iter().any(needs_leaderless);
        if !is_alone
            && !std::mem::replace(&mut queue.has_waited, true)
            && self.occ.key_queues.blocks(&queue.steps, newest)
        {
            // Otherwise a stream of short scripts would abort a long one for ever.
            base::mark!("batch_waits_for_long_transaction");
            return self.occ.step_queues.held.push((id, newest));
        }
        let count = match queue.alone {
            Some(_) => queue.steps.len(),
            None if is_alone => 1,
            None => count,
        };
        let rest = queue.steps.split_off(count);
        let steps = std::mem::replace(&mut queue.steps, rest);
        let run = Run { origin: Origin::Queue(id), since: queue.since, steps };
        (queue.is_handed_out, queue.is_next_alone, queue.has_waited) = (true, false, false);
        if is_alone {
            let conditions = queue.alone.take().unwrap_or_default();
            return self.start_alone(io, raft, run, owner, conditions);
        }
        let home = home_of(raft, &run.steps);
        let leader = home
            .filter(|_| queue.forwards < FORWARDS_MAX)
            .and_then(|home| Some((home, Self::executor_of(io.env, raft, home)?)));
        match leader {
            Some((home, leader)) => {
                queue.forwards += 1;
                self.forward_run(io.env, raft, (home, leader), run, owner.is_blocked());
            }
            None => self.occ.batch_queues.push(BatchKey::of(raft, home, &run), run),
        }
    }

    /// Takes back a run: reports its results, and goes on with the remainder.
    pub(super) fn return_to_step_queue(
        &mut self,
        io: &mut Io,
        id: u64,
        mut steps: Vec<Step>,
        results: Vec<StepResult>,
        remainder: Remainder,
    ) {
        let Some(queue) = self.occ.step_queues.all.get_mut(&id) else { return };
        let (last_owner, since) = (queue.owners[queue.owners.len() - 1], queue.since);
        if let OccOwner::Exec(_) = last_owner {
            let result = if let Remainder::Failed(error) = remainder { Err(error) } else { Ok(results) };
            self.events.push_back(Event::Executed { owner: last_owner, request: None, since, result });
            return self.occ.step_queues.remove(id, last_owner.client());
        }
        let mut outcomes: Vec<_> =
            results.into_iter().take(steps.len()).map(|result| Ok(vec![result])).collect();
        if let Remainder::Failed(error) = &remainder {
            outcomes.resize_with(steps.len(), || Err(error.clone()));
        }
        steps.append(&mut queue.steps);
        // Later steps may rely on one that is missing, or whose outcome its client will never learn.
        if let Remainder::Failed(error) = &remainder
            && let reply = error.to_resp()
            && stops_pipeline(&reply)
        {
            outcomes.resize_with(steps.len(), || Err(error_behind(&reply)));
        } else if last_owner.is_gone(io) {
            outcomes.resize_with(steps.len(), || Err(RequestError::Interrupted));
        }
        if !outcomes.is_empty() {
            (queue.since, queue.forwards) = (io.env.now(), 0);
        }
        let ended = steps.drain(..outcomes.len()).zip(queue.owners.drain(..outcomes.len()));
        for ((step, owner), result) in ended.zip(outcomes) {
            self.events.push_back(Event::Executed { owner, request: Some(step.request), since, result });
        }
        if steps.is_empty() {
            return self.occ.step_queues.remove(id, last_owner.client());
        }
        (queue.steps, queue.is_handed_out) = (steps, false);
        queue.is_next_alone = remainder == Remainder::Alone;
        self.occ.step_queues.ready.push(id);
    }

    /// Ends a step queue that has handed out nothing, as not executed.
    pub(super) fn fail_waiting_step_queue(&mut self, io: &mut Io, id: u64) {
        let Some(queue) = self.occ.step_queues.all.get_mut(&id) else { return };
        let steps = std::mem::take(&mut queue.steps);
        self.return_to_step_queue(io, id, steps, Vec::new(), Remainder::Failed(RequestError::Contention));
    }
}

/// The shard of the first key, if that of most steps is there too. Steps on unrelated keys gain nothing from
/// meeting others. For a blocking command's attempt, it is the shard of its queue.
fn home_of(raft: &MultiRaft, steps: &[Step]) -> Option<GroupId> {
    if let Some(queue) = steps.first().and_then(queue_of) {
        return Some(raft.view().group_of(steps[0].request.database, queue));
    }
    let first_group = |step: &Step| Some(raft.view().group_of(step.request.database, step.keys().first()?));
    let home = first_group(steps.first()?)?;
    let others = steps[1..].iter().filter(|step| first_group(step) == Some(home)).count();
    (2 * (others + 1) >= steps.len()).then_some(home)
}
