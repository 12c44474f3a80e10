//! The execution phase of an optimistic transaction. The steps run on the engine's thread, directly on the
//! local replicas' values. A step that takes too long there runs alone, on a worker.
//!
//! An execution that lacks keys goes on as if they were absent, to discover more missing keys, and is
//! repeated once the keys are fetched. If the repetitions don't converge quickly, the next execution pauses
//! for each missing key instead. So the total work is a small multiple of one execution.

use super::OccOwner;
use super::txn::{Attempt, Remainder, Stage, Thread, TxnKind, release};
use crate::coordinator::Coordinator;
use crate::event::Event;
use base::Duration;
use env::trace::TraceKey;
use env::trace::record::Kind;
use env::{Env, Io};
use multiraft::MultiRaft;
use shard::errors::RequestError;
use shard::scripting::execute::{BATCH_INSTRUCTIONS_MAX, Execution, Place};
use shard::scripting::host::ScriptContext;
use shard::scripting::step::StepResult;
use shard::scripting::{ExecutionStage, ExecutionTask, PausedExecution};
use shard::workspace::Halt;
use shard::workspace::needs::{Needs, Supplies};
use std::sync::Arc;

/// After this many executions, an attempt executes again only if the last execution doubled its number of
/// keys.
const EXECUTIONS_MAX: u32 = 3;

/// The maximum number of transactions that may pause for missing keys, whether or not their number of pauses
/// is limited. Each such transaction has a stack and a Lua state.
const COROUTINES_MAX: usize = 64;

/// How often a transaction that needs a coroutine checks whether one is free.
const COROUTINE_BACKOFF: Duration = Duration::from_millis(50);

/// A long script pauses for up to this many missing keys or answers, which is cheaper than executing it
/// again.
const FIRST_PAUSES: u32 = 8;

/// TIME in scripts runs at most this many microseconds ahead of the clock, to stay unique.
const TIME_LEAD_MICROS_MAX: u64 = 1_000_000;

impl Coordinator {
    /// Whether scripts may use more of the engine's time in this flush. Other clients' commands wait
    /// meanwhile.
    pub(super) fn has_engine_budget(&self) -> bool {
        self.scripts.runner.spent() - self.occ.flush_began.1 < BATCH_INSTRUCTIONS_MAX
    }

    fn has_room_for_coroutine(&self) -> bool {
        self.occ.txns.values().filter(|txn| txn.thread == Thread::Coroutine).count() < COROUTINES_MAX
    }

    /// Reserves a coroutine for a script that doesn't read ahead, because such a script must pause for
    /// missing keys instead of guessing. Returns false if no coroutine is free; the transaction then backs
    /// off.
    pub(super) fn reserve_coroutine(&mut self, env: &Env, id: u64) -> bool {
        if self.occ.txns.get(&id).is_none_or(|txn| txn.reads_ahead || txn.thread == Thread::Coroutine) {
            return true;
        }
        let has_room = self.has_room_for_coroutine();
        let Some(txn) = self.occ.txns.get_mut(&id) else { return false };
        if has_room {
            txn.thread = Thread::Coroutine;
        } else {
            txn.retry_cause = RequestError::QueueTimedOut;
            self.occ.backoffs.insert((env.now() + COROUTINE_BACKOFF, id));
        }
        has_room
    }

    /// Runs a transaction's steps from the first.
    pub(super) fn execute_occ(&mut self, io: &mut Io, raft: &mut MultiRaft, id: u64) {
        if self.occ.must_wait_for_worker(id) {
            return;
        }
        raft.evictor().free_memory(io);
        if self.return_orphaned_attempts(io, id) {
            return self.finish_occ(io, raft, id, Vec::new(), Remainder::Again);
        }
        let Some(context) = self.begin_execution(io.env, raft, id) else { return };
        let has_room = self.occ.txns.len() <= COROUTINES_MAX;
        let Some(txn) = self.occ.txns.get_mut(&id) else { return };
        let Some(workspace) = txn.attempt.workspace.take() else { return };
        if txn.thread != Thread::Engine {
            txn.stage = Stage::Running;
            txn.attempt.worker_since = io.env.now();
            let steps = txn.steps.clone();
            let pauses = match txn.thread {
                Thread::Coroutine => u32::MAX,
                _ if has_room && txn.is_request_on_worker() && txn.has_script() => FIRST_PAUSES,
                _ => 0,
            };
            return self.scripts.submit(
                io.env,
                ExecutionTask {
                    id,
                    round: txn.round,
                    state: ExecutionStage::New { workspace, steps, context, pauses },
                },
            );
        }
        let (runner, never_killed) = (&mut self.scripts.runner, &self.scripts.default_limits.killed);
        let (mut workspace, mut execution) = raft.peeker().lend_replicas(io.env, |replicas| {
            runner.execute(workspace, &mut txn.steps, &context, &Place::Engine(replicas), never_killed)
        });
        txn.attempt.loaded += workspace.take_peeked();
        txn.attempt.copies.count_keys(&workspace);
        txn.attempt.workspace = Some(workspace);
        self.rerun_on_pending_state(io, raft, id, &context, &mut execution);
        self.handle_execution(io, raft, id, execution);
    }

    /// Fixes the times of a runnable transaction's next execution, and returns its context.
    fn begin_execution(&mut self, env: &mut Env, raft: &MultiRaft, id: u64) -> Option<Arc<ScriptContext>> {
        let txn = self.occ.txns.get_mut(&id).filter(|txn| matches!(txn.stage, Stage::Runnable))?;
        let database = txn.database();
        // A shard without TTLs has the time of its last entry, however old that is, so the wall clock is
        // needed too.
        let wall = if raft.view().local_group_of(database).is_some() {
            Some(env.local_wall())
        } else {
            env.known_wall()
        };
        let attempt = &mut txn.attempt;
        attempt.executions += 1;
        attempt.knows_time = wall.is_some() && !env.would_shorten_ttl(database);
        // A later execution keeps the time if it can, so that it asks the questions that were already
        // answered.
        if attempt.executions == 1 {
            attempt.time = attempt.time.max(wall.unwrap_or_default());
        }
        let script_micros = *attempt.script_micros.get_or_insert_with(|| {
            let now = wall.unwrap_or(env.agreed_wall()).0 * 1000 + u64::from(env.clock().micros(env.now()));
            let next = &mut self.occ.next_script_micros;
            let first = if (now..now + TIME_LEAD_MICROS_MAX).contains(next) { *next } else { now };
            *next = first + txn.steps.len() as u64;
            first
        });
        env.trace(TraceKey::Optimistic(id), None, Kind::Runs, 0);
        let mut context = self.scripts.context(env, raft, database, attempt.time);
        (context.script_micros, context.is_batch) = (script_micros, txn.is_batch());
        context.reports_step_needs = txn.is_batch() && raft.has_value_caches();
        context.observers.is_tracking = txn.conditions.is_tracking;
        Some(Arc::new(context))
    }

    /// Continues a paused execution on a worker.
    pub(super) fn resume_occ(&mut self, env: &mut Env, id: u64, paused: PausedExecution, supplies: Supplies) {
        let Some(txn) = self.occ.txns.get_mut(&id) else { return };
        (txn.stage, txn.attempt.worker_since) = (Stage::Running, env.now());
        self.scripts.submit(
            env,
            ExecutionTask { id, round: txn.round, state: ExecutionStage::Resumed(paused, supplies) },
        );
    }

    /// Handles a worker's result, unless it belongs to an earlier round.
    pub(crate) fn handle_occ_task(&mut self, io: &mut Io, raft: &mut MultiRaft, task: ExecutionTask) {
        let ExecutionTask { id, round, state } = task;
        self.jobs.handle_execution_end(id);
        let mut txn = self.occ.txns.get_mut(&id).filter(|txn| txn.round == round);
        if let Some(txn) = &mut txn {
            let took = io.env.now().since(txn.attempt.worker_since);
            txn.extend_timeout(took, io.env.now());
            txn.worker_time += took;
        }
        match (txn, state) {
            (Some(txn), ExecutionStage::Ended(workspace, execution)) => {
                txn.attempt.workspace = Some(workspace);
                txn.stage = Stage::Runnable;

                self.handle_execution(io, raft, id, execution);
            }
            (Some(txn), ExecutionStage::Paused(paused, needs)) => {
                base::mark!("script_paused");
                txn.attempt.paused = Some(paused);
                txn.stage = Stage::Runnable;
                self.fetch_in_time(io, raft, id, needs);
            }
            (Some(txn), _) => {
                txn.stage = Stage::Runnable;
                self.retry_occ(io, raft, id);
            }
            (None, state) => {
                self.scripts.abandon(id, false);
                if let ExecutionStage::Ended(mut workspace, _) = state {
                    release(&mut workspace, raft);
                }
            }
        }
    }

    fn handle_execution(&mut self, io: &mut Io, raft: &mut MultiRaft, id: u64, execution: Execution) {
        if self.separate_cold_runs(io, raft, id, &execution) {
            return;
        }
        if let Some(txn) = self.occ.txns.get_mut(&id).filter(|txn| txn.attempt.executions > EXECUTIONS_MAX) {
            txn.record_unbatchable_runs(&execution);
        }
        if let Some(Attempt { copies, workspace: Some(workspace), .. }) =
            self.occ.txns.get_mut(&id).map(|txn| &mut txn.attempt)
        {
            copies.count_writes(workspace);
        }
        let Execution { results, halt, .. } = execution;
        raft.memory_mut().record_result(results.iter().map(|result| result.reply.len()).sum());
        if let Some(halt) = halt {
            return self.handle_occ_halt(io, raft, id, results, halt);
        }
        let Some(txn) = self.occ.txns.get(&id) else { return };
        if let TxnKind::Alone(OccOwner::Client(ticket) | OccOwner::Exec(ticket)) = txn.kind
            && txn.conditions.is_tracking
        {
            // The keys are tracked before they are validated, so that no change can slip in between.
            let calls = || results.iter().filter_map(|result| Some(&result.effects.as_ref()?.calls));
            let read = calls().flat_map(|calls| calls.read.iter().cloned()).collect();
            let written = calls().flat_map(|calls| calls.written.iter().cloned()).collect();
            self.events.push_back(Event::ScriptAccesses { client: ticket.client(), read, written });
        }
        self.commit_occ(io, raft, id, results, Remainder::Again);
    }

    /// Handles an execution that has halted early. `results` belong to the steps before the halting step.
    pub(super) fn handle_occ_halt(
        &mut self,
        io: &mut Io,
        raft: &mut MultiRaft,
        id: u64,
        results: Vec<StepResult>,
        halt: Halt,
    ) {
        let Some(txn) = self.occ.txns.get(&id) else { return };
        let keys = txn.attempt.workspace.as_ref().map_or(0, |workspace| workspace.key_count());
        let converges = |needs: &Needs| {
            txn.attempt.executions <= EXECUTIONS_MAX || !needs.keys.is_empty() && 2 * needs.keys.len() >= keys
        };
        let (thread, mut needs) = match halt {
            Halt::Conflict => return self.handle_occ_conflict(io, raft, id),
            // An evaluation at another shard takes a round trip, which the rest of a batch shouldn't wait
            // for.
            Halt::Missing(needs) if converges(&needs) && !(txn.is_batch() && needs.has_evaluations()) => {
                (txn.thread, needs)
            }
            _ if txn.is_batch() && results.is_empty() => {
                return self.finish_occ(io, raft, id, results, Remainder::Alone);
            }
            _ if txn.is_batch() => {
                base::mark!("step_leaves_its_batch");
                return self.commit_occ(io, raft, id, results, Remainder::Alone);
            }
            Halt::Missing(needs) if self.has_room_for_coroutine() => (Thread::Coroutine, needs),
            Halt::Missing(needs) => (txn.thread, needs),
            Halt::TooLong => {
                let lacks = |database, key: &[u8]| {
                    txn.attempt.workspace.as_ref().is_some_and(|it| !it.has_key(database, key))
                };
                (Thread::Worker, txn.declared_keys(io.env.config().round_trip_bytes, lacks))
            }
            Halt::Failed(error) if self.scripts.is_killed(id) => {
                return self.fail_occ(io, raft, id, RequestError::from_resp(error));
            }
            // The failure may be due to a stale key, so the reads are validated first.
            Halt::Failed(error) => {
                let remainder = Remainder::Failed(RequestError::from_resp(error));
                return self.commit_occ(io, raft, id, Vec::new(), remainder);
            }
        };
        if let Some(workspace) = txn.attempt.workspace.as_ref().filter(|_| thread != Thread::Engine) {
            needs.merge(workspace.values_read_in_place());
        }
        if let Some(txn) = self.occ.txns.get_mut(&id) {
            // Decoding a large value may have taken long.
            if std::mem::replace(&mut txn.thread, thread) != thread && txn.retries == 0 && !txn.has_script() {
                txn.since = io.env.now();
            }
        }
        self.fetch_in_time(io, raft, id, needs);
    }

    /// Fetches the keys and answers that an execution has lacked, unless the transaction has timed out.
    fn fetch_in_time(&mut self, io: &mut Io, raft: &mut MultiRaft, id: u64, needs: Needs) {
        let Some(txn) = self.occ.txns.get(&id) else { return };
        if io.env.now().since(txn.since) >= io.env.config().request_timeout {
            let error = txn.retries_error();
            return self.fail_occ(io, raft, id, error);
        }
        if !needs.is_empty() {
            base::mark!("occ_fetches_more_keys");
        }
        self.fetch_needs(io, raft, id, needs);
    }
}
