//! Runs commands and scripts in a workspace: on the engine's thread if they are short, and otherwise as a job
//! that the driver runs on a worker. Scripts and libraries are compiled in such jobs too.
//!
//! A job's result depends only on the job's contents. The driver hands the job back when it is done.
//!
//! `step` defines what is run, `execute` runs it, and `host` serves `redis.call`. `effects` and `call_log`
//! record what a script does besides writing. `read_ahead` guesses which keys a paused script needs next.

use crate::errors::RequestError;
use crate::workspace::needs::{Needs, Supplies};
use crate::workspace::{Halt, Workspace};
use bytes::Bytes;
use coroutine::{Coroutine, Progress};
use execute::{Execution, Place};
use host::{ScriptContext, ScriptHost};
use script::{Interpreter, Library, Sha};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use step::Step;

pub mod call_log;
pub mod effects;
pub mod execute;
pub mod host;
mod read_ahead;
pub mod step;

/// The stack of a script that can pause, as large as a worker's.
const STACK_BYTES: usize = 16 << 20;

/// A Lua interpreter with its compiled scripts. It belongs to one thread.
#[derive(Debug, Default)]
pub struct ScriptRunner {
    interpreter: Interpreter<ScriptHost>,
    /// The instructions that its scripts have spent.
    spent: u64,
}

/// A job for a `ScriptRunner`.
#[derive(Debug)]
pub struct ScriptJob {
    /// The work, and afterwards its result.
    pub task: Task,
    /// Set to abort the job.
    pub killed: Arc<AtomicBool>,
}

/// The work of a job.
#[derive(Debug)]
pub enum Task {
    /// Runs commands and scripts in order in a workspace.
    Run(Box<RunTask>),
    /// Checks whether a script compiles.
    Check {
        /// The requester's id for the job.
        job: u64,
        /// The script.
        text: Bytes,
        /// Its SHA-1 or the error, once the job has run.
        result: Option<Result<Sha, String>>,
    },
    /// Loads libraries to find their functions.
    Load {
        /// The requester's id for the job.
        job: u64,
        /// The code of the libraries.
        texts: Vec<Bytes>,
        /// Each library with its code, or the first error, once the job has run.
        result: Option<Result<Vec<(Library, Bytes)>, String>>,
    },
}

/// One run of an optimistic transaction, or the part of it between two pauses.
#[derive(Debug)]
pub struct RunTask {
    /// The transaction's id.
    pub run: u64,
    /// The round within the transaction.
    pub round: u32,
    /// The first two states go to the worker, and the others come back.
    pub state: RunState,
}

/// The state of a `RunTask`.
#[derive(Debug)]
pub enum RunState {
    /// Not started.
    New {
        /// The keys that are loaded so far.
        workspace: Box<Workspace>,
        /// The commands and scripts, in order.
        steps: Vec<Step>,
        /// The time, the databases and the node's state.
        context: Arc<ScriptContext>,
        /// Whether it pauses for what it needs. Otherwise it guesses, and must be run again.
        pauses: bool,
    },
    /// To be continued with what it has needed.
    Resumed(PausedRun, Supplies),
    /// Waiting for keys or answers.
    Paused(PausedRun, Needs),
    /// Ended.
    Ended(Box<Workspace>, Execution),
    /// Ended without its workspace, because the system has refused it a stack.
    Lost,
}

/// A run that waits in the middle of a command. Dropping it aborts it.
pub type PausedRun = Coroutine<Supplies, Needs, (Box<Workspace>, Execution)>;

impl ScriptRunner {
    /// A runner for the engine's thread, which stops a script before any step that could stall it.
    pub fn for_engine() -> Self {
        Self { interpreter: Interpreter::for_short_runs(), spent: 0 }
    }
}

impl ScriptJob {
    /// Identifies the job in the simulator's trace.
    pub fn trace_id(&self) -> (u64, u64) {
        match &self.task {
            Task::Run(task) => (task.run, task.round.into()),
            Task::Check { job, .. } | Task::Load { job, .. } => (*job, u64::MAX),
        }
    }

    /// The flag that aborts the job. It is set by a kill command or a timeout.
    pub fn kill_flag(&self) -> Arc<AtomicBool> {
        Arc::clone(&self.killed)
    }

    /// Runs the job and stores its result in it.
    pub fn run(&mut self, runner: &mut ScriptRunner) {
        match &mut self.task {
            Task::Run(task) => {
                task.state = std::mem::replace(&mut task.state, RunState::Lost).advance(runner, &self.killed)
            }
            Task::Check { text, result, .. } => *result = Some(runner.interpreter.check(text)),
            Task::Load { texts, result, .. } => {
                let load = |text: &Bytes| Ok((runner.interpreter.load(text, &self.killed)?, text.clone()));
                *result = Some(texts.iter().map(load).collect());
            }
        }
    }
}

impl RunState {
    fn advance(self, runner: &mut ScriptRunner, killed: &Arc<AtomicBool>) -> Self {
        let progress = match self {
            RunState::New { workspace, mut steps, context, pauses: false } => Ok(Progress::Returned(
                runner.execute(workspace, &mut steps, &context, &Place::Worker, killed),
            )),
            RunState::New { workspace, mut steps, context, pauses: true } => {
                let killed = Arc::clone(killed);
                // It needs its own Lua state, because the worker runs other scripts while it waits.
                Coroutine::start(STACK_BYTES, move |yielder| {
                    let place = Place::Coroutine(Rc::new(yielder));
                    ScriptRunner::default().execute(workspace, &mut steps, &context, &place, &killed)
                })
            }
            RunState::Resumed(paused, supplies) => Ok(paused.resume(supplies)),
            RunState::Paused(..) | RunState::Ended(..) | RunState::Lost => return self,
        };
        match progress {
            Ok(Progress::Yielded(paused, needs)) => RunState::Paused(paused, needs),
            Ok(Progress::Returned((workspace, execution))) => RunState::Ended(workspace, execution),
            Err(_) => RunState::Lost,
        }
    }

    /// The execution of a run that can't pause.
    pub fn into_execution(self) -> Execution {
        match self {
            RunState::Ended(_, execution) => execution,
            _ => {
                Execution { results: Vec::new(), halt: Some(Halt::Failed(RequestError::TimedOut.to_resp())) }
            }
        }
    }
}
