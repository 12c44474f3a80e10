//! The state of one optimistic transaction, which is a batch of runs, one request alone, or a job's page.
//! This module begins and ends such transactions.

use super::batch::BatchKey;
use super::copies::Copies;
use super::key_queue::written_keys;
use super::memory_queue::Reservation;
use super::read_phase::PendingReads;
use super::receive::reply_to_run;
use super::rounds::RoundTime;
use super::{OccOwner, OccTable};
use crate::coordinator::Coordinator;
use base::{DatabaseId, Duration, GroupId, MappingEpoch, OrdSet, Revision, Time, UnixMillis};
use bytes::Bytes;
use env::api::ClientId;
use env::trace::TraceKey;
use env::{Env, Io};
use multiraft::MultiRaft;
use shard::errors::RequestError;
use shard::lock_set::DatabaseKey;
use shard::op::RequestId;
use shard::scripting::PausedExecution;
use shard::scripting::step::{Step, StepResult};
use shard::workspace::Workspace;
use shard::workspace::needs::Needs;
use shard::workspace::read_set::LoadedValues;
use std::ops::Range;

/// Consecutive steps of one connection.
#[derive(Debug)]
pub(super) struct Run {
    pub(super) origin: Origin,
    /// The time from which the run's timeout counts.
    pub(super) since: Time,
    pub(super) steps: Vec<Step>,
}

/// Where a run's results go.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Origin {
    /// To a step queue of this node.
    Queue(u64),
    /// To another node, and into a receipt on this shard.
    Gateway(GroupId, RequestId),
    /// To the job whose page this transaction is.
    Job(u64),
}

/// What happens to the steps of a run that have no result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Remainder {
    /// The steps are dispatched again.
    Again,
    /// The first of the steps runs alone, outside a batch.
    Alone,
    /// The steps fail with this error.
    Failed(RequestError),
}

/// The properties that only a transaction that runs alone can have.
#[derive(Debug, Default)]
pub(super) struct Conditions {
    /// WATCHed keys and their versions.
    pub(super) watched: Vec<(DatabaseId, Bytes, Revision)>,
    /// Whether the client caches what its scripts read.
    pub(super) is_tracking: bool,
    /// The receipt that a shard records if all steps commit.
    pub(super) receipt: Option<(GroupId, RequestId)>,
}

/// A run in a transaction.
#[derive(Clone, Copy, Debug)]
pub(super) struct Member {
    pub(super) origin: Origin,
    pub(super) since: Time,
    /// The number of the run's steps.
    pub(super) count: usize,
}

#[derive(Debug)]
pub(super) struct OccTxn {
    pub(super) kind: TxnKind,
    pub(super) members: Vec<Member>,
    /// The runs that must run alone if the batch ends before it reaches them.
    pub(super) unbatchable_runs: Vec<Origin>,
    /// The steps of all members, in order.
    pub(super) steps: Vec<Step>,
    pub(super) conditions: Conditions,
    /// When the oldest member began to wait, plus the time that doesn't count against the timeout.
    pub(super) since: Time,
    /// When the transaction was created.
    pub(super) began: Time,
    /// The seed of the commands' random choices, the same in every attempt.
    pub(super) seed: u64,
    pub(super) retries: u32,
    /// The cause of the last retry, as the error that the client would get.
    pub(super) retry_cause: RequestError,
    /// The hashes in which a field has expired during an attempt. The locks on these hashes also stop
    /// readers.
    pub(super) expiring_hashes: OrdSet<DatabaseKey>,
    /// The number of attempts in which a local follower lacked the leader's version.
    pub(super) misses: u32,
    pub(super) conflicts: u32,
    pub(super) longest_attempt: Duration,
    /// The total time that the attempts have spent on workers.
    pub(super) worker_time: Duration,
    pub(super) round_time: RoundTime,
    /// The id of the commit that holds, or is acquiring, locks on the transaction's keys.
    pub(super) lock_id: Option<u64>,
    /// The keys that earlier attempts have accessed. The next attempt gets these keys from their leaders.
    pub(super) read_plan: Needs,
    /// The databases in which any key may matter to the transaction, so that it locks them as a whole.
    pub(super) whole_databases: OrdSet<DatabaseId>,
    pub(super) thread: Thread,
    /// Whether the values that the scripts will probably use are fetched before the scripts ask for them.
    pub(super) reads_ahead: bool,
    /// Whether local followers may load the transaction's cold values. A failed load at a follower clears
    /// this.
    pub(super) loads_at_followers: bool,
    /// The number of the current round of queries, execution or commit. Results of earlier rounds are
    /// ignored.
    pub(super) round: u32,
    /// The keys in whose `KeyQueues` the transaction waits, if it runs alone.
    pub(super) queue_keys: Vec<DatabaseKey>,
    pub(super) attempt: Attempt,
    pub(super) stage: Stage,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum TxnKind {
    Batch(BatchKey),
    Alone(OccOwner),
    /// A page of a job, and whether it locks its keys from the start.
    Page {
        locks: bool,
    },
}

/// Where a transaction executes. A transaction only moves down this list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Thread {
    Engine,
    Worker,
    /// On a worker, pausing for every missing key or answer.
    Coroutine,
}

/// The state of one attempt.
#[derive(Debug, Default)]
pub(super) struct Attempt {
    /// When the attempt began to read.
    pub(super) since: Option<Time>,
    /// When the attempt last went to a worker.
    pub(super) worker_since: Time,
    /// The attempt's workspace. `None` while a worker or `paused` holds the workspace.
    pub(super) workspace: Option<Box<Workspace>>,
    pub(super) paused: Option<PausedExecution>,
    /// The number of times that the attempt has started to execute the steps.
    pub(super) executions: u32,
    /// The latest time of any shard that the attempt has read, and then the time of its last execution.
    pub(super) time: UnixMillis,
    /// Whether the attempt executed with a trusted wall clock, and so may set a TTL.
    pub(super) knows_time: bool,
    /// The time reported to scripts, fixed at the first execution. Otherwise keys named after the time would
    /// differ in every execution.
    pub(super) script_micros: Option<u64>,
    /// The number of queries sent to leaders. `queried_keys` is the number of keys in these queries.
    pub(super) queries: usize,
    pub(super) queried_keys: usize,
    /// Whether the commit is probably large enough to be uploaded, which takes several rounds.
    pub(super) is_large: bool,
    /// Whether the attempt has read values that the local leader has proposed but not yet applied.
    pub(super) has_read_pending: bool,
    /// If the attempt's commit waits for a lock: the commit's id, and since when it waits.
    pub(super) queued_commit: Option<(u64, Time)>,
    /// The attempt's values that may have been cold.
    pub(super) loaded: LoadedValues,
    /// Whether the attempt probably needs a cold value, and so waits for the disk.
    pub(super) has_cold_values: bool,
    pub(super) copies: Copies,
    pub(super) reservation: Reservation,
    /// When the last round of queries began, if that round asks for keys which the locks don't cover.
    pub(super) reads_unlocked_since: Option<Time>,
}

#[derive(Debug)]
pub(super) enum Stage {
    /// Queued behind another transaction, or backing off.
    Waiting,
    /// Waiting for locks on the keys, since the given time.
    Locking(Time),
    /// Waiting for keys or answers.
    Fetching(PendingReads),
    /// Ready to execute.
    Runnable,
    /// Executing on a worker.
    Running,
    /// The shards are validating the read set and applying the writes of the steps with these results.
    Committing(Vec<StepResult>, Remainder),
}

impl OccTxn {
    pub(super) fn new(kind: TxnKind, runs: Vec<Run>, env: &mut Env) -> Self {
        let (mut members, mut steps) = (Vec::with_capacity(runs.len()), Vec::new());
        steps.reserve(runs.iter().map(|run| run.steps.len()).sum());
        for Run { origin, since, steps: own } in runs {
            members.push(Member { origin, since, count: own.len() });
            steps.extend(own);
        }
        Self {
            kind,
            since: members.iter().map(|member| member.since).min().unwrap_or_default(),
            began: env.now(),
            members,
            unbatchable_runs: Vec::new(),
            steps,
            conditions: Conditions::default(),
            seed: env.rng().next_u64(),
            retries: 0,
            retry_cause: RequestError::Contention,
            expiring_hashes: OrdSet::new(),
            misses: 0,
            conflicts: 0,
            longest_attempt: Duration::ZERO,
            worker_time: Duration::ZERO,
            round_time: RoundTime::default(),
            lock_id: None,
            read_plan: Needs::default(),
            whole_databases: OrdSet::new(),
            thread: Thread::Engine,
            reads_ahead: true,
            loads_at_followers: true,
            round: 0,
            queue_keys: Vec::new(),
            attempt: Attempt::default(),
            stage: Stage::Waiting,
        }
    }

    pub(super) fn is_batch(&self) -> bool {
        matches!(self.kind, TxnKind::Batch(_))
    }

    /// Extends the timeout, so that a span of length `by` that has just ended doesn't count against it.
    pub(super) fn extend_timeout(&mut self, by: Duration, now: Time) {
        self.since = (self.since + by).min(now);
    }

    /// The origin of each run, and the positions of its steps.
    pub(super) fn run_ranges(&self) -> impl Iterator<Item = (Origin, Range<usize>)> {
        self.members.iter().scan(0, |end, member| {
            *end += member.count;
            Some((member.origin, *end - member.count..*end))
        })
    }

    pub(super) fn is_page(&self) -> bool {
        matches!(self.kind, TxnKind::Page { .. })
    }

    /// Whether this is a blocking command's attempt that hasn't started yet. The command's own timeout ends
    /// that wait, not `request-timeout`.
    pub(super) fn is_queued_attempt(&self) -> bool {
        matches!((self.kind, &self.stage), (TxnKind::Alone(OccOwner::Blocked { .. }), Stage::Waiting))
            && self.retries == 0
    }

    /// Whether the transaction is a client's request that is too long for the engine's thread.
    pub(super) fn is_request_on_worker(&self) -> bool {
        self.thread != Thread::Engine && matches!(self.kind, TxnKind::Alone(_))
    }

    /// The error that ends a script whose call has taken too long, unless the script is already committing. A
    /// stopping node waits no longer for a script than for any other request.
    pub(super) fn script_error(&self, env: &Env, is_stopping: bool) -> Option<RequestError> {
        let (took, config) = (env.now().since(self.members.first()?.since), env.config());
        let is_late = took >= config.script_timeout;
        let is_interrupted = is_stopping && took >= config.request_timeout;
        let may_end = (is_late || is_interrupted) && !matches!(self.stage, Stage::Committing(..));
        (may_end && self.has_script()).then_some(match is_late && !env.just_resumed() {
            true if self.conflicts > 0 => RequestError::NoTimeForRetry,
            true => RequestError::ScriptTimedOut,
            false => RequestError::Interrupted,
        })
    }

    /// The error for a transaction that has run out of time or retries.
    pub(super) fn retries_error(&self) -> RequestError {
        match (self.kind, &self.stage) {
            (TxnKind::Page { .. }, _) => RequestError::Contention,
            _ if self.retry_cause != RequestError::Contention => self.retry_cause.clone(),
            (_, Stage::Locking(_)) => RequestError::KeyHeld,
            (_, Stage::Waiting) if self.retries == 0 => RequestError::QueueTimedOut,
            (_, Stage::Runnable) if self.retries == 0 => RequestError::TimedOut,
            _ => RequestError::Contention,
        }
    }

    pub(super) fn has_script(&self) -> bool {
        self.steps.iter().any(|step| step.as_script().is_some())
    }

    /// The database of the transaction's first step, or else of its watched keys.
    pub(super) fn database(&self) -> DatabaseId {
        let watched = self.conditions.watched.iter().map(|(database, ..)| *database);
        self.steps.iter().map(|step| step.request.database).chain(watched).next().unwrap_or_default()
    }

    /// The oldest mapping epoch by which a step was routed.
    pub(super) fn epoch(&self) -> MappingEpoch {
        self.steps.iter().map(|step| step.request.epoch).min().unwrap_or_default()
    }

    /// Returns forwarded runs to their gateways unexecuted, if `must_return` accepts their shard, id and time
    /// of arrival. The result says whether the transaction is now empty.
    fn return_forwarded(
        &mut self,
        env: &mut Env,
        must_return: impl Fn(&Env, GroupId, RequestId, Time) -> bool,
    ) -> bool {
        let is_chosen = |run: &Run| match run.origin {
            Origin::Gateway(group, id) => must_return(env, group, id, run.since),
            _ => false,
        };
        for run in self.take_runs_if(is_chosen) {
            if let Origin::Gateway(group, request) = run.origin {
                reply_to_run(env, group, request, &[], &Remainder::Again);
            }
        }
        self.members.is_empty()
    }

    /// Removes and returns the runs that `is_chosen` accepts.
    pub(super) fn take_runs_if(&mut self, is_chosen: impl Fn(&Run) -> bool) -> Vec<Run> {
        let (chosen, others): (Vec<Run>, _) = self.take_runs().partition(is_chosen);
        self.add_runs(others);
        chosen
    }

    pub(super) fn add_runs(&mut self, runs: Vec<Run>) {
        for Run { origin, since, steps } in runs {
            self.members.push(Member { origin, since, count: steps.len() });
            self.steps.extend(steps);
        }
    }

    /// Removes and returns all runs.
    pub(super) fn take_runs(&mut self) -> impl Iterator<Item = Run> + use<> {
        let mut steps = std::mem::take(&mut self.steps).into_iter();
        std::mem::take(&mut self.members).into_iter().map(move |Member { origin, since, count }| Run {
            origin,
            since,
            steps: steps.by_ref().take(count).collect(),
        })
    }
}

impl OccTable {
    /// Whether a commit must be awaited until its outcome is known: a client can't read back what a blocking
    /// command has popped.
    pub(crate) fn is_persistent(&self, id: u64) -> bool {
        self.txns.get(&id).is_some_and(|txn| match txn.kind {
            TxnKind::Batch(batch_key) => batch_key.is_blocking,
            TxnKind::Alone(owner) => owner.is_blocked(),
            TxnKind::Page { .. } => false,
        })
    }

    pub(crate) fn is_batch(&self, id: u64) -> bool {
        self.txns.get(&id).is_some_and(|txn| txn.is_batch())
    }

    /// The client of a transaction, if it runs alone.
    pub(crate) fn client_of(&self, id: u64) -> Option<ClientId> {
        match self.txns.get(&id)?.kind {
            TxnKind::Batch(_) | TxnKind::Page { .. } => None,
            TxnKind::Alone(owner) => Some(owner.client()),
        }
    }
}

impl Coordinator {
    /// Starts a transaction for the runs of a batch queue.
    pub(super) fn start_batch(
        &mut self,
        io: &mut Io,
        raft: &mut MultiRaft,
        id: u64,
        batch_key: BatchKey,
        runs: Vec<Run>,
    ) {
        self.assign_runs(io.env, id, batch_key, &runs);
        self.occ.txns.insert(id, Box::new(OccTxn::new(TxnKind::Batch(batch_key), runs, io.env)));
        self.begin_occ_attempt(io, raft, id);
    }

    /// Starts a transaction for one request.
    pub(super) fn start_alone(
        &mut self,
        io: &mut Io,
        raft: &mut MultiRaft,
        run: Run,
        owner: OccOwner,
        conditions: Conditions,
    ) {
        let (id, queue_keys) = (self.occ.next_id(), written_keys(&run.steps));
        self.occ.key_queues.join(id, &queue_keys);
        self.occ.step_queues.set_txn(run.origin, id);
        self.trace_runs(io.env, id, std::slice::from_ref(&run));
        let mut txn = OccTxn::new(TxnKind::Alone(owner), vec![run], io.env);
        self.occ.swap_aborts.plan_locks(io.env, owner.client(), &mut txn);
        self.occ.txns.insert(id, Box::new(OccTxn { conditions, queue_keys, ..txn }));
        self.begin_occ_attempt(io, raft, id);
    }

    /// Records that these runs belong to a batch, in which a blocking command must find its attempt.
    pub(super) fn assign_runs(&mut self, env: &mut Env, id: u64, key: BatchKey, runs: &[Run]) {
        runs.iter().filter(|_| key.is_blocking).for_each(|run| self.occ.step_queues.set_txn(run.origin, id));
        self.trace_runs(env, id, runs);
    }

    /// Makes the traces of these runs follow their transaction.
    pub(super) fn trace_runs(&self, env: &mut Env, id: u64, runs: &[Run]) {
        if env.tracer().is_on() {
            for key in runs.iter().filter_map(|run| self.occ.step_queues.trace_key_of(run.origin)) {
                env.tracer_mut().alias(key, TraceKey::Optimistic(id));
            }
        }
    }

    /// Begins an attempt, if the transaction is first in all its key queues.
    pub(super) fn begin_occ_attempt(&mut self, io: &mut Io, raft: &mut MultiRaft, id: u64) {
        let Some(txn) = self.occ.txns.get_mut(&id).filter(|txn| matches!(txn.stage, Stage::Waiting)) else {
            return;
        };
        if self.occ.key_queues.has_predecessor(id, &txn.queue_keys) {
            base::mark!("occ_queued");
            return;
        }
        if txn.is_queued_attempt() {
            txn.since = io.env.now();
        }
        if io.env.now().since(txn.since) >= io.env.config().request_timeout {
            // The next tick times the transaction out.
            return;
        }
        if txn.retries > 0 && self.return_settled_runs(io, raft, id) || self.return_locked_runs(io, raft, id)
        {
            return self.finish_occ(io, raft, id, Vec::new(), Remainder::Again);
        }
        if self.reserve_coroutine(io.env, id) && !self.lock_occ_keys(io.env, raft, id) {
            self.begin_reading(io, raft, id);
        }
    }

    /// Hands back the forwarded runs that can't commit here any more, or that a new leader should execute.
    /// Returns whether the batch is now empty.
    pub(super) fn return_settled_runs(&mut self, io: &mut Io, raft: &MultiRaft, id: u64) -> bool {
        let Some(txn) = self.occ.txns.get_mut(&id).filter(|txn| txn.is_batch()) else { return false };
        // A receipt that is only prepared belongs to the run's own aborted attempt, so the run stays. If the
        // run left, it would come back without its count of conflicts, and never take locks.
        txn.return_forwarded(io.env, |_, group, request, _| {
            !raft
                .replica(group)
                .is_some_and(|home| home.is_serving() && !home.machine().receipts().is_used(request))
        })
    }

    /// Hands back the attempts of blocking commands whose gateway may have crashed since it sent them,
    /// because the popped elements would be lost. Returns whether the batch is now empty.
    pub(super) fn return_orphaned_attempts(&mut self, io: &mut Io, id: u64) -> bool {
        let Some(txn) = self.occ.txns.get_mut(&id) else { return false };
        let (TxnKind::Batch(BatchKey { is_blocking: true, .. }), Stage::Runnable) = (txn.kind, &txn.stage)
        else {
            return false;
        };
        txn.return_forwarded(io.env, |env, _, request, received| {
            let silence_max = env.config().heartbeat_interval * 3 / 2;
            let is_alive = env.peers().get(&request.session.node).is_some_and(|gateway| {
                gateway.is_up()
                    && gateway.up_since() <= received
                    && env.now().since(gateway.last_received()) <= silence_max
            });
            if !is_alive {
                base::mark!("orphaned_attempt_returned");
            }
            !is_alive
        })
    }

    /// Ends a transaction without results. If a batch is known not to have taken effect, its requests run
    /// alone instead of failing, since the cause may concern only one request.
    pub(super) fn fail_occ(&mut self, io: &mut Io, raft: &mut MultiRaft, id: u64, error: RequestError) {
        let Some(txn) = self.occ.txns.get_mut(&id) else { return };
        let remainder = if txn.is_batch() && !error.is_unknown() {
            base::mark!("script_batch_split");
            Remainder::Alone
        } else {
            Remainder::Failed(error)
        };
        for run in txn.take_runs() {
            self.return_run(io, run, Vec::new(), remainder.clone());
        }
        self.finish_occ(io, raft, id, Vec::new(), remainder);
    }

    /// Ends a transaction whose first steps have `results`, and starts the transactions that wait for it.
    /// `remainder` applies to the run of the first step without a result. Later runs go back to their batch
    /// queue, or run alone.
    pub(super) fn finish_occ(
        &mut self,
        io: &mut Io,
        raft: &mut MultiRaft,
        id: u64,
        results: Vec<StepResult>,
        remainder: Remainder,
    ) {
        if let Some(txn) = self.occ.txns.get(&id) {
            txn.attempt.copies.purge_if_large(io.env, &results);
        }
        self.end_occ_attempt(io.env, raft, id);
        let Some(mut txn) = self.occ.txns.remove(&id) else { return };
        for [hits, misses] in results.iter().map(|result| result.lookups) {
            io.env.counters_mut().keyspace_hits += hits;
            io.env.counters_mut().keyspace_misses += misses;
        }
        let (mut results, mut runs) = (results.into_iter(), txn.take_runs());
        for run in runs.by_ref() {
            let own: Vec<StepResult> = results.by_ref().take(run.steps.len()).collect();
            let is_complete = own.len() == run.steps.len() && txn.is_batch();
            self.return_run(io, run, own, if is_complete { Remainder::Again } else { remainder.clone() });
            if !is_complete {
                break;
            }
        }
        if let TxnKind::Batch(batch_key) = txn.kind {
            let (alone, others): (Vec<_>, _) =
                runs.partition(|run| txn.unbatchable_runs.contains(&run.origin));
            alone.into_iter().for_each(|run| self.return_run(io, run, Vec::new(), Remainder::Alone));
            self.occ.batch_queues.push_front(batch_key, others);
            self.occ.batch_queues.release(batch_key, id);
        }
        self.leave_queues(io, raft, id, &txn.queue_keys);
    }

    /// Removes transaction `id` from the queues of `keys`, and resumes the requests that waited for it.
    pub(super) fn leave_queues(&mut self, io: &mut Io, raft: &mut MultiRaft, id: u64, keys: &[DatabaseKey]) {
        if keys.is_empty() {
            return;
        }
        for next in self.occ.key_queues.leave(id, keys) {
            self.begin_occ_attempt(io, raft, next);
        }
        self.release_held_step_queues(io.env);
    }

    /// Releases the locks, the worker and the values of a transaction's attempt.
    pub(super) fn end_occ_attempt(&mut self, env: &Env, raft: &mut MultiRaft, id: u64) {
        self.unlock_occ_keys(env, id);
        let Some(txn) = self.occ.txns.get_mut(&id) else { return };
        self.scripts.abandon(id, matches!(txn.stage, Stage::Running));
        (txn.stage, txn.round) = (Stage::Waiting, txn.round + 1);
        self.occ.memory_queues.release(txn.attempt.reservation);
        if let Some(mut workspace) = std::mem::take(&mut txn.attempt).workspace {
            release(&mut workspace, raft);
        }
    }

    /// Gives a run back to its origin: a step queue, a gateway or a job.
    pub(super) fn return_run(
        &mut self,
        io: &mut Io,
        run: Run,
        results: Vec<StepResult>,
        remainder: Remainder,
    ) {
        match run.origin {
            Origin::Queue(id) => self.return_to_step_queue(io, id, run.steps, results, remainder),
            Origin::Gateway(group, id) => reply_to_run(io.env, group, id, &results, &remainder),
            Origin::Job(id) => self.return_to_job(id, results, remainder),
        }
    }
}

/// Returns a workspace's shared values to the local replicas, which lazily free those that they have dropped
/// in the meantime.
pub(super) fn release(workspace: &mut Workspace, raft: &mut MultiRaft) {
    for (group, value) in workspace.release_values() {
        raft.peeker().release_shared(group, value);
    }
}
