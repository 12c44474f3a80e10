//! Script tasks in progress. A task is handed to the driver as an effect, and returns as an input. It can be
//! killed in the meantime, by SCRIPT KILL or FUNCTION KILL, or when its request times out.

use super::Scripts;
use crate::coordinator::Coordinator;
use crate::event::Event;
use base::{DatabaseId, Time, UnixMillis};
use bytes::Bytes;
use catalog::state::databases::have_same_mode;
use command::id;
use env::api::{Effect, Level};
use env::{Env, Io};
use multiraft::MultiRaft;
use resp::Protocol;
use script::{Call, CallMode, Source};
use shard::scripting::call_log::CallObservers;
use shard::scripting::host::ScriptContext;
use shard::scripting::step::{Script, ScriptCode, Step, StepKind};
use shard::scripting::{ExecutionStage, ExecutionTask, ScriptTask, Work};
use shard::workspace::{OwnedInvocation, Workspace};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// An execution that is at the driver or paused.
#[derive(Debug)]
pub struct RunningScript {
    killed: Arc<AtomicBool>,
    /// The command line of the first script, as FUNCTION STATS shows it. Empty if the execution has no
    /// script.
    pub args: Vec<Bytes>,
    /// Whether the execution runs a function rather than a script.
    pub is_function: bool,
    /// When the execution was submitted.
    pub since: Time,
    /// Whether the execution has been logged as slow.
    logged: bool,
}

/// The tasks that a KILL command ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KillTarget {
    /// EVAL and its variants.
    Scripts,
    /// FCALL and its variants.
    Functions,
}

/// A call of a read-only function, outside any transaction.
pub(crate) struct FunctionCall {
    /// The code of the function's library.
    pub(crate) library: Bytes,
    /// The function's name.
    pub(crate) function: String,
    /// The selected database.
    pub(crate) database: DatabaseId,
    /// The protocol of the function's reply.
    pub(crate) protocol: Protocol,
    /// The function's keys.
    pub(crate) keys: Vec<Bytes>,
    /// The function's other arguments.
    pub(crate) arguments: Vec<Bytes>,
    /// Whether the function maps, combines or merges.
    pub(crate) mode: CallMode,
}

impl Coordinator {
    /// Submits a read-only function to the driver, on the workspace in `page` or an empty one. Returns the
    /// task's id, or `None` if this node isn't ready.
    pub(crate) fn submit_function_task(
        &mut self,
        env: &mut Env,
        raft: &MultiRaft,
        call: FunctionCall,
        page: Option<(Box<Workspace>, UnixMillis)>,
    ) -> Option<u64> {
        let FunctionCall { library, function, database, protocol, keys, arguments, mode } = call;
        let (workspace, time) = match page {
            Some(page) => page,
            None => (Box::new(Workspace::new(self.workspace_layout(env, raft, database)?, 0)), env.wall()),
        };
        let mut args = vec![Bytes::from_static(b"fcall_ro"), function.clone().into()];
        args.extend(arguments.iter().cloned());
        let request = OwnedInvocation {
            spec: command::lookup(&args[0])?,
            database,
            target: None,
            epoch: base::MappingEpoch::ANY,
            protocol,
            dialect: env.dialect(),
            args,
        };
        let limits = self.scripts.default_limits.clone();
        let call = Call { keys, arguments, seed: env.rng().next_u64(), protocol, limits, mode };
        let code = ScriptCode {
            source: Source::new(library),
            function: Some(function),
            is_read_only: true,
            allows_oom: false,
        };
        let steps = vec![Step {
            continues: false,
            request,
            kind: StepKind::Script(Box::new(Script { code, call, user: None, guard: None })),
        }];
        let (id, context) = (self.occ.next_id(), Arc::new(self.scripts.context(env, raft, database, time)));
        self.scripts.submit(
            env,
            ExecutionTask {
                id,
                round: 0,
                state: ExecutionStage::New { workspace, steps, context, pauses: 0 },
            },
        );
        Some(id)
    }

    /// Handles a finished script task, which belongs to a transaction, an ALLSHARDS call or a job.
    pub fn handle_execution_task(&mut self, io: &mut Io, raft: &mut MultiRaft, task: ExecutionTask) {
        let is_map_reduce = self.map_reduce.has_task(task.id);
        if !is_map_reduce && !self.jobs.has_function(task.id) {
            return self.handle_occ_task(io, raft, task);
        }
        let is_killed = self.scripts.is_killed(task.id);
        self.scripts.running.remove(&task.id);
        let execution = task.state.into_execution();
        if is_map_reduce {
            self.handle_map_reduce_task(io, task.id, &execution);
        } else {
            self.handle_job_function(io, raft, task.id, (!is_killed).then_some(&execution));
        }
        let effects =
            execution.results.into_iter().filter_map(|result| result.effects.map(Event::ScriptEffects));
        self.events.extend(effects);
    }

    /// Logs slow scripts, by command name only, since keys and arguments are user data.
    pub(crate) fn tick_busy_scripts(&mut self, env: &mut Env) {
        let (now, after) = (env.now(), env.config().busy_threshold);
        if after == base::Duration::ZERO {
            return;
        }
        let busy = self.scripts.running.values_mut().filter(|running| {
            !running.logged && !running.args.is_empty() && now.since(running.since) >= after
        });
        let mut warnings = Vec::new();
        for running in busy {
            running.logged = true;
            let command = running.args.first().map(|arg| String::from_utf8_lossy(arg)).unwrap_or_default();
            let kill = if running.is_function { "FUNCTION KILL" } else { "SCRIPT KILL" };
            let millis = now.since(running.since).as_millis();
            warnings.push(format!(
                "a script of {command} has run for {millis} ms and is still running; {kill} ends it"
            ));
        }
        warnings.into_iter().for_each(|warning| env.log(Level::Warn, warning));
    }

    /// Sets whether scripts record their calls for MONITOR.
    pub fn set_monitored(&mut self, is_monitored: bool) {
        self.scripts.is_monitored = is_monitored;
    }
}

impl Scripts {
    /// The context for an execution in a database at `time`.
    pub(crate) fn context(
        &self,
        env: &Env,
        raft: &MultiRaft,
        database: DatabaseId,
        time: UnixMillis,
    ) -> ScriptContext {
        let databases = raft.view().databases.iter();
        ScriptContext {
            time,
            script_micros: time.0 * 1000,
            is_batch: false,
            reports_step_needs: false,
            batch_write_bytes_max: raft.memory().growth_quota_left(database, env.peers().len() + 1),
            inline_instructions_max: env.config().inline_instructions_max,
            allowance: raft.memory().fit_to_resident(env, raft.memory().allowance(env)),
            databases: databases
                .map(|other| other.map(|other| (other, have_same_mode(database, other))))
                .collect(),
            memory_is_full: raft.memory_view().is_out_of_memory(),
            acked_replicas: raft.leaders().guaranteed_replicas(database),
            acked_disks: raft.leaders().acked_disks(env, database),
            lacks_replicas: raft.lacks_replicas(),
            observers: CallObservers { monitors: self.is_monitored, is_tracking: false },
        }
    }

    /// Hands an execution to the driver. All executions of one attempt share a kill flag.
    pub(crate) fn submit(&mut self, env: &mut Env, task: ExecutionTask) {
        let running = self.running.entry(task.id).or_insert_with(|| {
            let steps = if let ExecutionStage::New { steps, .. } = &task.state { &steps[..] } else { &[] };
            let script = steps.iter().find(|step| step.as_script().is_some()).map(|step| &step.request);
            RunningScript {
                killed: Arc::default(),
                args: script.map(|request| request.args.clone()).unwrap_or_default(),
                is_function: script
                    .is_some_and(|request| matches!(request.spec.id, id::FCALL | id::FCALL_RO)),
                since: env.now(),
                logged: false,
            }
        });
        let killed = Arc::clone(&running.killed);
        env.emit(Effect::ScriptTask(Box::new(ScriptTask { work: Work::Execute(Box::new(task)), killed })));
    }

    /// Forgets the execution of an attempt that has stopped executing. An execution that `is_at_driver` is
    /// killed now, and forgotten when it comes back.
    pub(crate) fn abandon(&mut self, id: u64, is_at_driver: bool) {
        if is_at_driver { self.cancel(id) } else { drop(self.running.remove(&id)) }
    }

    /// Whether an execution has been killed.
    pub(crate) fn is_killed(&self, id: u64) -> bool {
        self.running.get(&id).is_some_and(|running| running.killed.load(Ordering::Relaxed))
    }

    /// The tasks at the driver, oldest first.
    pub fn running(&self) -> impl Iterator<Item = &RunningScript> {
        self.running.values()
    }

    /// Kills the running tasks of one kind. Returns Redis's NOTBUSY error if nothing runs, or BUSY if only
    /// the other kind does.
    pub fn kill(&self, target: KillTarget) -> Result<(), &'static str> {
        let matches_target =
            |running: &&RunningScript| running.is_function == (target == KillTarget::Functions);
        let mut others = false;
        let mut killed = false;
        for running in self.running.values().filter(|running| !running.args.is_empty()) {
            if matches_target(&running) {
                running.killed.store(true, Ordering::Relaxed);
                killed = true;
            } else {
                others = true;
            }
        }
        match (killed, others, target) {
            (true, ..) => Ok(()),
            (false, false, _) => Err("NOTBUSY No scripts in execution right now."),
            (false, true, KillTarget::Scripts) => Err(
                "BUSY Redis is busy running a script. You can only call FUNCTION KILL or SHUTDOWN NOSAVE.",
            ),
            (false, true, KillTarget::Functions) => {
                Err("BUSY Redis is busy running a script. You can only call SCRIPT KILL or SHUTDOWN NOSAVE.")
            }
        }
    }

    /// Kills a task whose result is no longer wanted.
    pub(crate) fn cancel(&self, id: u64) {
        if let Some(running) = self.running.get(&id) {
            running.killed.store(true, Ordering::Relaxed);
        }
    }
}
