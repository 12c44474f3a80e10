//! Runs a pipeline that contains a script or another optimistic request. The pipeline's ordinary commands
//! become steps too, so that the whole pipeline takes one round.
//!
//! Invariant: an ordinary request runs optimistically only in a batch. If a step would have to run alone or
//! wait, the pipeline is divided, and its ordinary requests go to their shards. So an ordinary request never
//! fails because of a conflict.

use super::OccOwner;
use super::step_queue::Requests;
use super::txn::{Remainder, Run};
use crate::commit::CommitOwner;
use crate::commit::batch::BatchedTxn;
use crate::commit::contention::CONTENDED_ROUNDS;
use crate::commit::pipeline::{Pipeline, error_following, error_stops_pipeline};
use crate::coordinator::Coordinator;
use crate::event::{Committed, Event};
use base::database::EventClass;
use base::{Duration, Time};
use command::Scope;
use env::{Env, Io};
use multiraft::MultiRaft;
use shard::errors::RequestError;
use shard::scripting::step::{Step, StepResult};
use shard::workspace::OwnedInvocation;
use std::collections::VecDeque;

/// After a gateway had to divide a pipeline, it divides short mixed pipelines from the start for this long.
pub(super) const DIVIDE_FOR: Duration = Duration::from_secs(1);

/// The requests of a pipeline that have no result yet.
#[derive(Debug)]
pub(super) struct PendingPipeline {
    /// The requests whose parts are the steps in the pipeline's step queue.
    requests: Pipeline,
    /// The pieces of the pipeline that are committed after `requests`.
    later: VecDeque<BatchedTxn>,
}

impl PendingPipeline {
    /// Moves the first ordinary request and all later requests to `later`. Returns the number of steps that
    /// are left, or `None` if there is no ordinary request.
    pub(super) fn defer_ordinary(&mut self) -> Option<usize> {
        if !self.requests.has_ordinary() {
            return None;
        }
        base::mark!("mixed_pipeline_divided");
        let mut pieces = VecDeque::from(std::mem::take(&mut self.requests).divide_by_kind());
        self.requests = pieces.pop_front_if(|first| first.has_optimistic()).unwrap_or_default();
        for piece in pieces.into_iter().rev() {
            self.later.push_front(BatchedTxn::of_pipeline(piece, Time::ZERO));
        }
        Some(self.requests.part_count())
    }

    /// Reports the outcome of a run of `count` steps that began at `since`. Returns how many steps are left.
    pub(super) fn report(
        &mut self,
        (count, since): (usize, Time),
        results: Vec<StepResult>,
        remainder: &Remainder,
        events: &mut VecDeque<Event>,
    ) -> usize {
        self.requests.since = since;
        let unanswered = count.saturating_sub(results.len());
        self.succeed(results, events);
        match remainder {
            Remainder::Failed(error) if error_stops_pipeline(error) => {
                events.push_back(failure(self.requests.take_parts(unanswered), error));
                self.abandon(&error_following(error), events);
            }
            // Only a request that runs alone gets any other error. The messages behind that request are
            // published now.
            Remainder::Failed(error) => {
                events.push_back(failure(self.requests.take_front(1), error));
                self.succeed(Vec::new(), events);
            }
            Remainder::Again | Remainder::Alone => {}
        }
        self.requests.part_count()
    }

    /// Fails all requests, as not executed.
    pub(super) fn abandon(&mut self, error: &RequestError, events: &mut VecDeque<Event>) {
        events.push_back(failure(std::mem::take(&mut self.requests), error));
        events.push_back(Event::Committed(Committed::batch(
            self.later.drain(..).collect(),
            Err(error.clone()),
        )));
    }

    /// The later pieces of a divided pipeline, which must be committed after the pipeline's steps.
    pub(super) fn into_later(self) -> VecDeque<BatchedTxn> {
        self.later
    }

    fn succeed(&mut self, results: Vec<StepResult>, events: &mut VecDeque<Event>) {
        let ended = self.requests.take_parts(results.len());
        if !ended.is_empty() {
            events.push_back(Event::PipelineExecuted(Box::new(ended), results));
        }
    }
}

fn failure(requests: Pipeline, error: &RequestError) -> Event {
    Event::Committed(Committed::single(CommitOwner::Pipeline(Box::new(requests)), Err(error.clone())))
}

/// Whether scripts and other requests alternate in a run, but only a few times.
fn is_short_and_mixed(run: &Run) -> bool {
    let requests = run.steps.split_inclusive(|step| !step.continues);
    let kinds = requests.map(|steps| steps.iter().any(|step| step.request.spec.scope == Scope::Script));
    has_few_pieces(kinds)
}

/// Whether a pipeline has at least two stretches of requests of one kind, but fewer than `CONTENDED_ROUNDS`.
/// `kinds` says for each request whether it is optimistic.
fn has_few_pieces(kinds: impl Iterator<Item = bool>) -> bool {
    let mut last = None;
    (2..CONTENDED_ROUNDS).contains(&kinds.filter(|kind| last.replace(*kind) != Some(*kind)).count())
}

impl Coordinator {
    /// Whether a pipeline's ordinary commands should share the workspace of its scripts. They can't in
    /// available databases, where write sets merge differently. They also can't while memory is full or key
    /// misses are notified, because only a shard refuses single commands for memory, or reports missing keys.
    pub(crate) fn can_mix(&self, env: &Env, raft: &MultiRaft, pipeline: &Pipeline) -> bool {
        pipeline.only_shard() != Some(raft.view().local_group)
            && !raft.memory_view().is_out_of_memory()
            && !raft.observers().event_classes().has(EventClass::KeyMiss)
            && (env.now() >= self.occ.divides_until || !has_few_pieces(pipeline.optimistic_flags()))
    }

    /// After a batch's conflict, hands back the runs that are faster if they are divided. Returns whether the
    /// batch is now empty.
    pub(super) fn return_short_pipelines(&mut self, io: &mut Io, id: u64) -> bool {
        let Some(txn) = self.occ.txns.get_mut(&id).filter(|txn| txn.is_batch()) else { return false };
        let (short, is_empty) = (txn.take_runs_if(is_short_and_mixed), txn.members.is_empty());
        short.into_iter().for_each(|run| self.return_run(io, run, Vec::new(), Remainder::Alone));
        is_empty
    }

    /// Queues the requests as steps. The `later` pieces of the pipeline are committed after these steps.
    pub(crate) fn start_optimistic_pipeline(
        &mut self,
        env: &mut Env,
        raft: &MultiRaft,
        requests: Pipeline,
        later: VecDeque<BatchedTxn>,
    ) {
        let owner = OccOwner::Client(requests.first_ticket().expect("it has an optimistic request"));
        let mut steps = Vec::with_capacity(requests.part_count());
        for (part, continues) in requests.invocations() {
            steps.push(Step {
                continues,
                ..self.step_of(env, raft, OwnedInvocation::of(&part), owner, &requests.user)
            });
        }
        let (id, since) = (self.occ.next_id(), requests.since);
        self.occ.step_queues.push(
            id,
            since,
            owner,
            steps,
            Requests::Pipeline(Box::new(PendingPipeline { requests, later })),
        );
    }
}
