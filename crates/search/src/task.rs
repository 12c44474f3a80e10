//! A task: a part of a search that needs nothing but its own data, and so can run on any thread.
//!
//! A task's cost isn't known beforehand. So the task is first tried on the engine's thread with a small
//! budget, and moves to another thread if the budget runs out. There the task starts again, but keeps the
//! results of the shards that it has finished.

use crate::budget::Budget;
use crate::error::{Result, rejected};
use crate::limits::STEPS_MAX;
use crate::plan::Plan;
use crate::replica::{Discarded, Fork};
use crate::request::Request;
use crate::select::Partial;
use crate::wire::{Answer, Statistics};
use base::codec::Encode;
use base::meter::{Account, Allowance, Meter};
use bytes::Bytes;
use resp::{Protocol, Writer};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// The kinds of task.
#[derive(Debug)]
pub enum Work {
    /// A whole search, on the forks of all shards. The output is the client's reply.
    Whole(Arc<Request>, Protocol, Forks),
    /// A shard's statistics. The output is an encoded [`Answer`].
    Statistics(Arc<Request>, Fork),
    /// A shard's rows, as an encoded [`Answer`].
    Rows(Arc<Request>, Fork, Statistics),
    /// The client's reply from the rows of all shards.
    Merge(Arc<Request>, Protocol, Vec<Bytes>),
    /// Frees memory, and has no output.
    Free(Discarded),
}

/// The forks of all shards, and the results of the forks that have been searched so far.
#[derive(Debug)]
pub struct Forks {
    forks: Vec<Fork>,
    results: Vec<Partial>,
    /// The memory of `results`.
    result_bytes: usize,
    /// For KNN, the smallest ranking distances in `results`, in order.
    distances: Vec<f64>,
}

/// Work that runs on another thread.
#[derive(Debug)]
pub struct Task {
    /// The work; `None` once it has run.
    work: Option<Work>,
    cancellation: Cancellation,
    allowed_bytes: usize,
    /// If the results of the next run exceed this size, that run ends without an output.
    trial_bytes: usize,
    output: Vec<u8>,
}

/// A handle that ends a task early.
#[derive(Clone, Debug, Default)]
pub struct Cancellation(Arc<AtomicBool>);

impl From<Vec<Fork>> for Forks {
    fn from(forks: Vec<Fork>) -> Self {
        Self { forks, results: Vec::new(), result_bytes: 0, distances: Vec::new() }
    }
}

impl Cancellation {
    /// Makes the task stop soon, with an error as its output.
    pub fn cancel(&self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

impl Task {
    /// A task that hasn't run.
    pub fn new(work: Work) -> Self {
        Self {
            work: Some(work),
            cancellation: Cancellation::default(),
            allowed_bytes: usize::MAX,
            trial_bytes: usize::MAX,
            output: Vec::new(),
        }
    }

    /// Limits the size of the task's results to the `work_bytes` of an allowance.
    #[must_use]
    pub fn within(self, allowance: Option<Allowance>) -> Self {
        Self { allowed_bytes: allowance.map_or(usize::MAX, |it| it.work_bytes), ..self }
    }

    /// Lowers the limit on the size of results, if less memory is left when the task starts.
    pub fn limit_to(&mut self, work_bytes: usize) {
        self.allowed_bytes = self.allowed_bytes.min(work_bytes);
    }

    /// Makes the next run a trial, which leaves the task undone if its results exceed `bytes`.
    pub fn begin_trial(&mut self, bytes: usize) {
        self.trial_bytes = bytes;
    }

    /// Whether the task has run and has its output.
    pub fn is_done(&self) -> bool {
        self.work.is_none()
    }

    /// A handle that ends the task early.
    pub fn cancellation(&self) -> Cancellation {
        self.cancellation.clone()
    }

    /// Does the work, and frees its forks.
    pub fn run(&mut self) {
        let Some(mut work) = self.work.take() else { return };
        let mut budget = Budget::new(STEPS_MAX, Some(&self.cancellation.0));
        budget.allowed_bytes = self.allowed_bytes;
        budget.trial_bytes = std::mem::replace(&mut self.trial_bytes, usize::MAX);
        match work.run(&mut budget) {
            Err(_) if budget.has_exceeded_trial.get() => self.work = Some(work),
            result => self.output = result.unwrap_or_else(|error| work.failure(&error)),
        }
    }

    /// The task's output, once the task has run.
    pub fn into_output(self) -> Bytes {
        self.output.into()
    }
}

impl Work {
    /// The TIMEOUT of the search that this work belongs to.
    pub fn timeout(&self) -> Option<base::Duration> {
        match self {
            Work::Whole(request, ..)
            | Work::Statistics(request, _)
            | Work::Rows(request, ..)
            | Work::Merge(request, ..) => request.timeout(),
            Work::Free(_) => None,
        }
    }

    /// Runs the work and returns its output. `None` if it needs more than `steps`, or its results exceed
    /// `bytes`.
    pub fn try_within(&mut self, steps: u64, bytes: usize) -> Option<Vec<u8>> {
        let mut budget = Budget::new(steps, None);
        budget.trial_bytes = bytes;
        match self.run(&mut budget) {
            Err(crate::Error::OverBudget) => None,
            result => Some(result.unwrap_or_else(|error| self.failure(&error))),
        }
    }

    fn run(&mut self, budget: &mut Budget<'_>) -> Result<Vec<u8>> {
        let (request, protocol, parts) = match self {
            Work::Whole(request, protocol, forks) => {
                let parts = forks.search(request, budget)?;
                (request, protocol, parts)
            }
            Work::Merge(request, protocol, parts) => {
                budget.spend(parts.iter().map(|part| part.len() / 8).sum())?;
                let unknown = |_| rejected("a node of another release answered something unknown");
                let parts = parts.iter().map(|part| request.decode_partial(part.clone()).map_err(unknown));
                let parts = parts.collect::<Result<_>>()?;
                (request, protocol, parts)
            }
            Work::Statistics(request, fork) => {
                let fork = settled(fork, budget)?;
                let statistics = Plan::new(&fork, &request.query, budget)?.statistics(budget)?;
                return Ok(Answer::Statistics(statistics).to_bytes().into());
            }
            Work::Rows(request, fork, statistics) => {
                let fork = settled(fork, budget)?;
                let mut part = request.select(
                    &fork,
                    &Plan::new(&fork, &request.query, budget)?,
                    statistics,
                    f64::INFINITY,
                    budget,
                )?;
                request.read_contents(&mut part, budget)?;
                return Ok(Answer::Rows(request.encode_partial(part)).to_bytes().into());
            }
            Work::Free(_) => return Ok(Vec::new()),
        };
        let mut reply = Vec::new();
        let protocol = if request.cursor().is_some() { Protocol::Resp2 } else { *protocol };
        let result = request.merge(parts, budget)?;
        // The reply repeats the columns' names in every row, so it can be far larger than the rows.
        let account = Some(Account::new(Allowance { growth_bytes: 0, work_bytes: budget.room_bytes() }));
        let mut writer = Writer::new(&mut reply, protocol);
        writer.set_meter(Meter::of(&account));
        request.write_reply(&result, &mut writer);
        budget.check_allowed(Meter::of(&account).work_bytes())?;
        Ok(reply)
    }

    fn failure(&self, error: &crate::Error) -> Vec<u8> {
        if matches!(self, Work::Statistics(..) | Work::Rows(..)) {
            return Answer::Failed(error.to_string()).to_bytes().into();
        }
        let mut reply = Vec::new();
        Writer::new(&mut reply, Protocol::Resp2).error(error);
        reply
    }
}

impl Forks {
    fn search(&mut self, request: &Request, budget: &mut Budget<'_>) -> Result<Vec<Partial>> {
        let forks = self.forks.iter().map(|fork| settled(fork, budget)).collect::<Result<Vec<_>>>()?;
        let plans =
            forks.iter().map(|fork| Plan::new(fork, &request.query, budget)).collect::<Result<Vec<_>>>()?;
        let mut statistics = Statistics::default();
        for plan in plans.iter().filter(|_| request.needs_statistics()) {
            statistics.add(&plan.statistics(budget)?);
        }
        for (fork, plan) in forks.iter().zip(&plans).skip(self.results.len()) {
            let width = request.knn_width(fork).unwrap_or(0);
            let bound = self.distances.last().filter(|_| self.distances.len() == width);
            let bound = bound.map_or(f64::INFINITY, |it| *it);
            let part = budget.holding(self.result_bytes, |budget| {
                request.select(fork, plan, &statistics, bound, budget)
            })?;
            self.result_bytes += part.bytes();
            self.distances.extend(part.rows.iter().take(width).map(|row| row.distance));
            self.distances.sort_by(f64::total_cmp);
            self.distances.truncate(width);
            self.results.push(part);
        }
        // Reset the state, because the whole search starts again if the merge runs out of steps.
        self.distances.clear();
        self.result_bytes = 0;
        Ok(std::mem::take(&mut self.results))
    }
}

/// The fork with its backlog indexed, and without the keys and fields that have expired at its time.
fn settled<'a>(fork: &'a Fork, budget: &mut Budget<'_>) -> Result<std::borrow::Cow<'a, Fork>> {
    let mut fork = std::borrow::Cow::Borrowed(fork);
    if fork.index.backlog_len() > 0 || fork.index.count_due(fork.now) > 0 {
        let Fork { index, now, .. } = fork.to_mut();
        index.expire(*now, budget)?;
        index.catch_up(budget)?;
    }
    Ok(fork)
}
