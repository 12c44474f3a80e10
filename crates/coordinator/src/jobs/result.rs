//! Combines a job's partial results into its final result.
//!
//! A shard's accumulator is a list to which each page appends. COMBINE *folds* the list whenever its size has
//! doubled, so the work is linear however large the folded value is. Once all shards are done, the meta
//! group's leader fetches their accumulators, runs COMBINE and MERGE, and logs the result.

use super::task::text_of;
use super::{JobRunner, RESEND_INTERVAL, TaskId, propose, state_of};
use crate::coordinator::Coordinator;
use crate::map_reduce::{RESULTS_BYTES_MAX, check_room_for_results};
use crate::scripts::tasks::FunctionCall;
use base::codec::Encode;
use base::{GroupId, JobId, OrdMap, Time};
use bytes::Bytes;
use catalog::jobs::{ACCUMULATOR_BYTES_MAX, Job, JobChange, Phase, RESULT_BYTES_MAX, Verdict};
use env::request::Waiter;
use env::{Env, Io};
use multiraft::MultiRaft;
use resp::{Protocol, Writer};
use script::CallMode;
use script::partial::{PARTIAL_TAG, raise_error, write_reply};
use shard::errors::RequestError;
use shard::op::{Op, Transaction};
use shard::scripting::execute::Execution;
use shard::state_machine::jobs::{Checkpoint, ShardJob, decode_accumulator};
use shard::workspace::Halt;

/// An accumulator smaller than this isn't worth folding.
const FOLD_BYTES_MIN: usize = 1 << 10;

/// The limit on the accumulators of all jobs on one shard, which a snapshot writes as one chunk.
const SHARD_BYTES_MAX: usize = 4 * ACCUMULATOR_BYTES_MAX;

/// A running fold of a shard's accumulator.
#[derive(Debug)]
pub(super) struct Fold {
    task_id: u64,
    task: TaskId,
    /// The checkpoint that will carry the fold's result.
    checkpoint: Checkpoint,
}

/// The computation of a job's result.
#[derive(Debug)]
pub(super) struct Finisher {
    id: u64,
    job: JobId,
    epoch: u64,
    stage: Stage,
}

#[derive(Debug)]
enum Stage {
    /// The accumulators fetched so far, and the remaining shards. The shards are asked one by one, since all
    /// accumulators at once may not fit into memory.
    Fetching(OrdMap<GroupId, Vec<Bytes>>, Vec<GroupId>),
    /// COMBINE is running, as the script task with this id.
    Combining(u64),
    /// MERGE is running, as the script task with this id.
    Merging(u64),
    /// The computation has ended. If the job hasn't ended by this time, the computation is repeated.
    Waiting(Time),
}

impl JobRunner {
    /// Whether a script task runs COMBINE or MERGE.
    pub(crate) fn has_function(&self, task_id: u64) -> bool {
        self.fold.as_ref().is_some_and(|fold| fold.task_id == task_id)
            || self.finishing_task() == Some(task_id)
    }

    pub(super) fn has_running_function(&self) -> bool {
        self.fold.is_some() || self.finishing_task().is_some()
    }

    fn finishing_task(&self) -> Option<u64> {
        match self.finisher.as_ref()?.stage {
            Stage::Combining(task_id) | Stage::Merging(task_id) => Some(task_id),
            Stage::Fetching(..) | Stage::Waiting(_) => None,
        }
    }
}

impl Coordinator {
    /// Starts a fold if one is due, and returns whether a fold started. Returns `None` if the task can't
    /// continue.
    pub(super) fn start_fold(&mut self, env: &mut Env, raft: &MultiRaft, id: TaskId) -> Option<bool> {
        let (job, progress) = state_of(raft, id)?;
        let (partials, bytes) = (progress.accumulator(), progress.accumulator_bytes());
        let sizes = raft.replica(id.1)?.machine().jobs().all().map(ShardJob::accumulator_bytes);
        let (sum, largest) = sizes.fold((0, 0), |(sum, largest), size| (sum + size, size.max(largest)));
        let is_too_large = bytes > ACCUMULATOR_BYTES_MAX || sum > SHARD_BYTES_MAX && bytes == largest;
        let shortage = shortage_of(env, raft, id.0);
        let has_doubled = partials.first().is_some_and(|first| bytes >= FOLD_BYTES_MIN.max(2 * first.len()));
        match &job.definition.spec.combine {
            Some(combine) if partials.len() > 1 && (has_doubled || is_too_large || shortage.is_some()) => {
                let task_id =
                    self.call_function(env, raft, job, combine, CallMode::Combine(partials.to_vec()))?;
                let counts = catalog::jobs::Counts { pages: progress.counts.pages + 1, ..progress.counts };
                let checkpoint =
                    Checkpoint { job: id.0, cursor: progress.cursor, counts, partial: None, is_fold: true };
                self.jobs.fold = Some(Fold { task_id, task: id, checkpoint });
                Some(true)
            }
            _ if is_too_large => {
                self.jobs.tasks.get_mut(&id)?.stop(accumulator_too_large(id.1, bytes));
                None
            }
            _ if let Some(pause) = shortage => {
                self.jobs.tasks.get_mut(&id)?.stop(pause);
                None
            }
            _ => Some(false),
        }
    }

    fn call_function(
        &mut self,
        env: &mut Env,
        raft: &MultiRaft,
        job: &Job,
        function: &str,
        mode: CallMode,
    ) -> Option<u64> {
        let call = FunctionCall {
            library: job.definition.library.clone(),
            function: function.into(),
            database: job.definition.spec.database,
            protocol: Protocol::Resp3,
            keys: Vec::new(),
            arguments: job.definition.spec.arguments.clone(),
            mode,
        };
        self.submit_function_task(env, raft, call, None)
    }

    /// Handles the end of COMBINE or MERGE. A function that was killed has no `execution`, and is run again.
    pub(crate) fn handle_job_function(
        &mut self,
        io: &mut Io,
        raft: &mut MultiRaft,
        task_id: u64,
        execution: Option<&Execution>,
    ) {
        self.wake_jobs();
        let reply = execution.map(|execution| match &execution.halt {
            None => execution
                .results
                .first()
                .map(|result| raise_error(result.reply.clone().into()))
                .unwrap_or_default(),
            Some(Halt::Failed(error)) => error.clone(),
            Some(_) => Bytes::from_static(b"-ERR it can't access keys\r\n"),
        });
        if let Some(fold) = self.jobs.fold.take_if(|fold| fold.task_id == task_id) {
            return reply.into_iter().for_each(|reply| self.commit_fold(io, raft, &fold, reply));
        }
        let Some(finisher) = self.jobs.finisher.take() else { return };
        match (reply, &finisher.stage) {
            (None, _) => {}
            (Some(reply), Stage::Combining(_)) if reply.first() == Some(&PARTIAL_TAG) => {
                self.merge(io, raft, finisher, vec![reply])
            }
            (Some(error), Stage::Combining(_)) => {
                self.finish_job(io, raft, finisher, failure("COMBINE", &error))
            }
            (Some(error), _) if error.starts_with(b"-") => {
                self.finish_job(io, raft, finisher, failure("MERGE", &error))
            }
            (Some(reply), _) => self.finish_job(io, raft, finisher, Verdict::Done(reply)),
        }
    }

    fn commit_fold(&mut self, io: &mut Io, raft: &mut MultiRaft, fold: &Fold, reply: Bytes) {
        let Some(task) = self.jobs.tasks.get_mut(&fold.task) else { return };
        if reply.first() != Some(&PARTIAL_TAG) {
            return task.stop(failure("COMBINE", &reply));
        }
        if reply.len() > ACCUMULATOR_BYTES_MAX {
            return task.stop(accumulator_too_large(fold.task.1, reply.len()));
        }
        base::mark!("job_accumulator_folded");
        task.await_checkpoint(fold.checkpoint.counts.pages - 1, io.env.now());
        let checkpoint = Checkpoint { partial: Some(reply), ..fold.checkpoint.clone() }.to_bytes();
        let transaction = Transaction { checkpoint: Some(&checkpoint), ..Transaction::default() };
        raft.write(io, fold.task.1, Waiter::Jobs, &Op::Transaction(transaction));
    }

    /// Begins to compute the result of a job whose shards are all done, if this node is responsible for the
    /// job.
    pub(super) fn poll_finisher(&mut self, io: &mut Io, raft: &mut MultiRaft) {
        let Some(catalog) = raft.catalog() else { return };
        let is_own = |job: &Job| job.node.map_or(raft.is_serving(GroupId::META), |node| node == io.env.me());
        let is_complete = |job: &&Job| {
            let done = job.reports.values().filter(|report| report.is_done);
            job.phase == Phase::Running && catalog.are_all_groups(job, done.count()) && is_own(job)
        };
        let is_over = |finisher: &mut Finisher| {
            matches!(finisher.stage, Stage::Waiting(until) if until <= io.env.now()
                || catalog.jobs().get(finisher.job).is_none_or(|job| job.epoch != finisher.epoch))
        };
        let last = self.jobs.finisher.take_if(is_over).map(|finisher| finisher.job);
        // Jobs take turns, so that a job with an unreachable shard holds up no other job.
        let next = catalog.jobs().active().filter(is_complete).min_by_key(|job| Some(job.id) <= last);
        let Some(job) = next.filter(|_| self.jobs.finisher.is_none()) else { return };
        let (id, mut groups) = (self.occ.next_id(), raft.view().groups_of(job.definition.spec.database));
        let (job_id, first) = (job.id, groups.pop());
        let stage = Stage::Fetching(OrdMap::new(), groups);
        self.jobs.finisher = Some(Finisher { id, job: job_id, epoch: job.epoch, stage });
        if let Some(group) = first {
            raft.read_op(io, group, Waiter::JobResult { id }, &Op::Accumulator(job_id));
        }
    }

    /// Handles a shard's reply to `Op::Accumulator`.
    pub fn handle_accumulator(
        &mut self,
        io: &mut Io,
        raft: &mut MultiRaft,
        id: u64,
        group: GroupId,
        reply: Result<Bytes, RequestError>,
    ) {
        let Some(finisher) = self.jobs.finisher.as_mut().filter(|finisher| finisher.id == id) else { return };
        let Stage::Fetching(fetched, groups) = &mut finisher.stage else { return };
        let Some(partials) = reply.ok().and_then(decode_accumulator) else {
            finisher.stage = Stage::Waiting(io.env.now() + RESEND_INTERVAL);
            return;
        };
        fetched.insert(group, partials);
        let bytes: usize = fetched.values().flatten().map(Bytes::len).sum();
        let room = check_room_for_results(io.env, raft, bytes);
        if let Some(next) = groups.pop().filter(|_| bytes <= RESULTS_BYTES_MAX && room.is_ok()) {
            return raft.read_op(io, next, Waiter::JobResult { id }, &Op::Accumulator(finisher.job));
        }
        let partials: Vec<Bytes> = std::mem::take(fetched).into_values().flatten().collect();
        let Some(mut finisher) = self.jobs.finisher.take() else { return };
        let Some(job) = raft.catalog().and_then(|catalog| catalog.jobs().get(finisher.job)) else { return };
        match &job.definition.spec.combine {
            _ if bytes > RESULTS_BYTES_MAX => {
                let error = format!(
                    "ERR the partial results of all shards take more than {RESULTS_BYTES_MAX} bytes (answers-bytes-max)"
                );
                self.finish_job(io, raft, finisher, Verdict::Fail(error));
            }
            _ if let Err(error) = room => self.finish_job(io, raft, finisher, pause_for(&error)),
            Some(combine) => {
                let Some(task_id) =
                    self.call_function(io.env, raft, job, combine, CallMode::Combine(partials))
                else {
                    return;
                };
                finisher.stage = Stage::Combining(task_id);
                self.jobs.finisher = Some(finisher);
            }
            None => self.merge(io, raft, finisher, partials),
        }
    }

    /// Runs MERGE. If the job has no MERGE, its result is COMBINE's result, or else the list of partial
    /// results.
    fn merge(&mut self, io: &mut Io, raft: &mut MultiRaft, mut finisher: Finisher, partials: Vec<Bytes>) {
        let Some(job) = raft.catalog().and_then(|catalog| catalog.jobs().get(finisher.job)) else { return };
        if let Some(merge) = &job.definition.spec.merge {
            let Some(task_id) = self.call_function(io.env, raft, job, merge, CallMode::Merge(partials))
            else {
                return;
            };
            finisher.stage = Stage::Merging(task_id);
            self.jobs.finisher = Some(finisher);
            return;
        }
        let mut reply = Vec::new();
        let mut writer = Writer::new(&mut reply, Protocol::Resp3);
        if job.definition.spec.combine.is_none() {
            writer.array(partials.len());
        }
        let verdict = match partials.iter().try_for_each(|partial| write_reply(partial, &mut writer)) {
            Some(()) => Verdict::Done(reply.into()),
            None => Verdict::Fail(text_of(&RequestError::UnknownReply.to_resp())),
        };
        self.finish_job(io, raft, finisher, verdict);
    }

    fn finish_job(&mut self, io: &mut Io, raft: &mut MultiRaft, finisher: Finisher, verdict: Verdict) {
        let verdict = match verdict {
            Verdict::Done(result) if result.len() > RESULT_BYTES_MAX => Verdict::Fail(format!(
                "ERR all keys were processed, but the result takes {} bytes, and job-result-bytes-max is \
                 {RESULT_BYTES_MAX}. Have the function write it to keys with redis.emit",
                result.len()
            )),
            Verdict::Done(result) => {
                let stored = raft.catalog().map_or(0, |catalog| catalog.jobs().bytes());
                let room = check_room_for_results(io.env, raft, stored + result.len());
                room.map_or_else(|error| pause_for(&error), |()| Verdict::Done(result))
            }
            verdict => verdict,
        };
        propose(io, raft, JobChange::Verdict { job: finisher.job, epoch: finisher.epoch, verdict });
        let until = io.env.now() + io.env.config().request_timeout;
        self.jobs.finisher = Some(Finisher { stage: Stage::Waiting(until), ..finisher });
    }
}

/// The verdict that pauses job `id`, if the accumulators of all jobs in this node's shards have no room under
/// a memory cap. A job with almost no partial results of its own isn't paused.
fn shortage_of(env: &Env, raft: &MultiRaft, id: JobId) -> Option<Verdict> {
    raft.memory().least_allowance(env)?;
    let shards = raft.replicas().iter().map(|replica| replica.machine().jobs());
    let all = shards.clone().flat_map(|jobs| jobs.all()).map(ShardJob::accumulator_bytes).sum();
    let error = check_room_for_results(env, raft, all).err()?;
    let own: usize = shards.filter_map(|jobs| jobs.get(id)).map(ShardJob::accumulator_bytes).sum();
    (own > FOLD_BYTES_MIN).then(|| pause_for(&error))
}

/// The verdict on a job whose results have no room under a memory cap.
fn pause_for(error: &RequestError) -> Verdict {
    base::mark!("job_results_have_no_room");
    Verdict::Pause(format!(
        "{}. The results of all jobs count together: fold them with COMBINE, or delete other jobs",
        text_of(&error.to_resp())
    ))
}

fn failure(step: &str, error: &[u8]) -> Verdict {
    Verdict::Fail(format!("ERR {step} failed: {}", text_of(error)))
}

fn accumulator_too_large(group: GroupId, bytes: usize) -> Verdict {
    Verdict::Fail(format!(
        "ERR the partial results on {group} take {bytes} bytes. job-accumulator-bytes-max is \
         {ACCUMULATOR_BYTES_MAX} for one job, and {SHARD_BYTES_MAX} for all: fold them with COMBINE, or have the \
         function write them to keys with redis.emit"
    ))
}
