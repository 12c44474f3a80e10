//! Runs jobs on the shards that this node leads (`docs/decisions/0037-jobs.md`).
//!
//! No node coordinates a job. The catalog says which jobs should run, and the local leaders' state machines
//! say how far each job has come. Each poll compares the two, and takes the next step. No state here needs to
//! survive a crash or an election, and a step taken on stale state is rejected when it is applied.
//!
//! | module | role |
//! |---|---|
//! | `task` | starts and ends the pages of one job on one shard |
//! | `pace` | chooses the size of the pages, and the pauses between them |
//! | `report` | tells the catalog of progress and of logged fences |
//! | `result` | folds accumulators, and computes the result |

use crate::coordinator::Coordinator;
use base::codec::Encode;
use base::{Duration, GroupId, JobId, OrdMap, Time};
use catalog::command::CatalogCommand;
use catalog::jobs::{Job, JobChange, Phase};
use env::request::Waiter;
use env::{Env, Io};
use multiraft::MultiRaft;
use pace::Load;
use result::{Finisher, Fold};
use shard::errors::RequestError;
use shard::op::Op;
use shard::state_machine::jobs::{JobFences, ShardJob};
use task::{Page, ShardTask};

mod pace;
mod report;
mod result;
mod task;

/// A proposal that has had no effect for this long is made again.
const RESEND_INTERVAL: Duration = Duration::from_millis(500);

/// The most pages that a node has in flight. Only one page executes at a time, so that jobs take at most one
/// of the workers that clients' scripts need. A second page may wait for the worker, and the other pages wait
/// for their commits.
const PAGES_MAX: usize = 4;

/// A job on one shard.
type TaskId = (JobId, GroupId);

/// This node's part in the jobs.
#[derive(Debug, Default)]
pub(crate) struct JobRunner {
    /// The jobs that haven't ended, on the shards that this node leads.
    tasks: OrdMap<TaskId, ShardTask>,
    /// The task that has started the latest page. Tasks take turns.
    last_started: TaskId,
    /// When a job that yields to clients last started a page.
    last_yielding_page: Time,
    /// The pages in flight, by transaction id.
    pages: OrdMap<u64, Page>,
    /// The pages that have ended since the last poll, by transaction id, with their results.
    ended: Vec<(u64, Result<(), RequestError>)>,
    /// The running call of COMBINE that folds a shard's accumulator.
    fold: Option<Fold>,
    /// The result that is being computed.
    finisher: Option<Finisher>,
    /// The revision whose fences were last proposed in each group, and when.
    proposed_fences: OrdMap<GroupId, (u64, Time)>,
    /// Whether this node has clients.
    load: Load,
    /// When the progress was last reported.
    reported_at: Time,
    /// Whether the next flush polls the jobs.
    is_awake: bool,
    /// When a task can next start a page, if that is before the next tick.
    deadline: Option<Time>,
}

impl JobRunner {
    /// Whether there is work for this flush.
    pub(crate) fn is_awake(&self) -> bool {
        self.is_awake
    }

    /// When a task can next start a page, if that is before the next tick.
    pub(crate) fn deadline(&self) -> Option<Time> {
        self.deadline
    }

    /// Records the end of a page's transaction.
    pub(crate) fn end_page(&mut self, txn: u64, result: Result<(), RequestError>) {
        self.ended.push((txn, result));
        self.is_awake = true;
    }

    /// Notes that a transaction has left its worker. If the transaction is a page, the next page can execute.
    pub(crate) fn handle_execution_end(&mut self, txn: u64) {
        self.is_awake |= self.pages.contains_key(&txn);
    }

    fn wake_at(&mut self, at: Time) {
        self.deadline = Some(self.deadline.map_or(at, |known| known.min(at)));
    }
}

impl Coordinator {
    /// Makes the next flush poll the jobs, because an event that they wait for may have happened.
    pub fn wake_jobs(&mut self) {
        self.jobs.is_awake = true;
    }

    /// Takes the next steps of all jobs.
    #[inline]
    pub fn flush_jobs(&mut self, io: &mut Io, raft: &mut MultiRaft) {
        if self.jobs.is_awake || self.jobs.deadline.is_some_and(|at| at <= io.env.now()) {
            (self.jobs.is_awake, self.jobs.deadline) = (false, None);
            if raft.catalog().is_some_and(|catalog| catalog.jobs().revision() > 0) {
                self.poll_jobs(io, raft);
            }
        }
    }

    fn poll_jobs(&mut self, io: &mut Io, raft: &mut MultiRaft) {
        for (txn, result) in std::mem::take(&mut self.jobs.ended) {
            self.handle_page_end(io.env, raft, txn, result);
        }
        // A node that leads no shard has no task, and so reports no clients.
        let counters = io.env.counters();
        self.jobs.load.measure(io.env.now(), counters.commands + counters.forwarded_here);
        let view = raft.view();
        let groups = view.shards.iter().copied().chain([view.local_group]);
        let led: Vec<GroupId> = groups.filter(|group| raft.is_serving(*group)).collect();
        led.iter().for_each(|group| self.propose_fences(io, raft, *group));
        self.refresh_tasks(io.env, raft, &led);
        if !raft.service().is_stopping() {
            self.poll_finisher(io, raft);
            self.start_next_page(io, raft);
        }
        self.send_verdicts(io, raft);
        self.send_reports(io, raft);
    }

    /// Brings a shard's fences up to date with the catalog.
    fn propose_fences(&mut self, io: &mut Io, raft: &mut MultiRaft, group: GroupId) {
        let (Some(catalog), Some(replica)) = (raft.catalog(), raft.replica(group)) else { return };
        let (revision, logged, now) = (catalog.jobs().revision(), replica.machine().jobs(), io.env.now());
        let is_recent = |(of, at): &(u64, Time)| *of == revision && now.since(*at) < RESEND_INTERVAL;
        if logged.revision() >= revision || self.jobs.proposed_fences.get(&group).is_some_and(is_recent) {
            return;
        }
        let jobs = catalog.jobs().active().filter(|job| runs_in(job, group, io.env, raft));
        let jobs: Vec<_> =
            jobs.map(|job| (job.id, job.definition.spec.database, job.phase == Phase::Running)).collect();
        if !jobs.is_empty() || logged.all().next().is_some() {
            self.jobs.proposed_fences.insert(group, (revision, now));
            raft.write(io, group, Waiter::Jobs, &Op::Jobs(Box::new(JobFences { revision, jobs })));
        }
    }

    /// Keeps one task for each job that runs or is stopping, on each led shard. A new epoch gets a new task.
    fn refresh_tasks(&mut self, env: &Env, raft: &MultiRaft, led: &[GroupId]) {
        let mut before = std::mem::take(&mut self.jobs.tasks);
        let jobs = raft.catalog().into_iter().flat_map(|catalog| catalog.jobs().active());
        for job in jobs.filter(|job| job.phase != Phase::Paused) {
            for group in led.iter().copied().filter(|group| runs_in(job, *group, env, raft)) {
                let Some((_, progress)) = state_of(raft, (job.id, group)) else { continue };
                let task = before.remove(&(job.id, group)).filter(|task| task.epoch() == job.epoch);
                let task = task.unwrap_or_else(|| ShardTask::new(job, progress, env.now()));
                self.jobs.tasks.insert((job.id, group), task);
            }
        }
    }
}

fn runs_in(job: &Job, group: GroupId, env: &Env, raft: &MultiRaft) -> bool {
    job.node == (group == raft.view().local_group).then(|| env.me())
}

/// A job's record in the catalog, and the job's progress at the local replica of a shard.
fn state_of(raft: &MultiRaft, (job, group): TaskId) -> Option<(&Job, &ShardJob)> {
    Some((raft.catalog()?.jobs().get(job)?, raft.replica(group)?.machine().jobs().get(job)?))
}

/// Proposes a change of the catalog. There is no reply: the caller watches the catalog for the outcome, and
/// proposes the change again if necessary.
fn propose(io: &mut Io, raft: &mut MultiRaft, change: JobChange) {
    raft.write(io, GroupId::META, Waiter::None, &Op::Catalog(&CatalogCommand::Job(change).to_bytes()));
}
