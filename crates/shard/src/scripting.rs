//! Runs commands and scripts in a workspace: on the engine's thread if they are short, and otherwise as a
//! task that the driver runs on a worker. Scripts and libraries are compiled in such tasks too.
//!
//! A task's result depends only on the task's contents. The driver hands the finished task back to the node.
//!
//! `step` defines the steps to run, `execute` runs them, and `host` serves `redis.call`. `effects` and
//! `call_log` record a script's side effects. `read_ahead` guesses which keys a paused script needs next.
//! `flush` runs FLUSHDB and FLUSHALL. `long_scripts` spares the engine scripts that it would only give up on.

use crate::errors::RequestError;
use crate::workspace::needs::{Needs, Supplies};
use crate::workspace::{Halt, Workspace};
use base::meter::Allowance;
use bytes::Bytes;
use coroutine::{Coroutine, Progress};
use execute::{Execution, Place, worker_limits};
use host::{ScriptContext, ScriptHost};
use script::{Interpreter, Library, Limits, Sha};
use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use step::Step;

pub mod call_log;
pub mod effects;
pub mod execute;
mod flush;
pub mod host;
mod long_scripts;
mod read_ahead;
pub mod step;

/// The stack size of a script that can pause, which equals the stack size of a worker.
const STACK_BYTES: usize = 16 << 20;

/// A Lua interpreter with its compiled scripts. A runner belongs to one thread.
#[derive(Debug, Default)]
pub struct ScriptRunner {
    interpreter: Interpreter<ScriptHost>,
    /// The instructions that the runner's scripts have spent.
    spent: u64,
    long_scripts: long_scripts::LongScripts,
}

/// A task for a `ScriptRunner`.
#[derive(Debug)]
pub struct ScriptTask {
    /// The work, and afterwards its result.
    pub work: Work,
    /// Set to abort the task.
    pub killed: Arc<AtomicBool>,
}

/// The work of a task.
#[derive(Debug)]
pub enum Work {
    /// Runs commands and scripts in order in a workspace.
    Execute(Box<ExecutionTask>),
    /// Checks whether a script compiles.
    Check {
        /// The requester's id for the task.
        id: u64,
        /// The script.
        text: Bytes,
        /// The memory that a memory cap leaves for compiling the script.
        allowance: Option<Allowance>,
        /// The script's SHA-1 or the error, once the task has run.
        result: Option<Result<Sha, String>>,
    },
    /// Loads libraries to find their functions.
    Load {
        /// The requester's id for the task.
        id: u64,
        /// The code of the libraries.
        texts: Vec<Bytes>,
        /// The memory that a memory cap leaves for running each library's code.
        allowance: Option<Allowance>,
        /// Each library with its code, or the first error, once the task has run.
        result: Option<Result<Vec<(Library, Bytes)>, String>>,
    },
}

/// One execution of an optimistic transaction, or the part of an execution between two pauses.
#[derive(Debug)]
pub struct ExecutionTask {
    /// The transaction's id.
    pub id: u64,
    /// The round within the transaction.
    pub round: u32,
    /// `New` and `Resumed` go to the worker, and the other stages come back from the worker.
    pub state: ExecutionStage,
}

/// The state of an `ExecutionTask`.
#[derive(Debug)]
pub enum ExecutionStage {
    /// Not started.
    New {
        /// The keys that are loaded so far.
        workspace: Box<Workspace>,
        /// The commands and scripts, in order.
        steps: Vec<Step>,
        /// The time, the databases and the node's state.
        context: Arc<ScriptContext>,
        /// How often the execution may pause for missing keys or answers. After that, the execution guesses,
        /// and must be run again.
        pauses: u32,
    },
    /// To be continued with the keys or answers that the execution has paused for.
    Resumed(PausedExecution, Supplies),
    /// Waiting for keys or answers.
    Paused(PausedExecution, Needs),
    /// Ended.
    Ended(Box<Workspace>, Execution),
    /// Ended without its workspace, because the operating system has refused a stack for the execution.
    Lost,
}

/// An execution that waits in the middle of a command. Dropping the value aborts the execution.
pub type PausedExecution = Coroutine<Supplies, Needs, (Box<Workspace>, Execution)>;

impl ScriptRunner {
    /// A runner for the engine's thread, which stops a script before any step that could stall the engine.
    pub fn for_engine() -> Self {
        Self { interpreter: Interpreter::for_short_scripts(), spent: 0, long_scripts: Default::default() }
    }
}

impl ScriptTask {
    /// Identifies the task in the simulator's trace.
    pub fn trace_id(&self) -> (u64, u64) {
        match &self.work {
            Work::Execute(task) => (task.id, task.round.into()),
            Work::Check { id, .. } | Work::Load { id, .. } => (*id, u64::MAX),
        }
    }

    /// The flag that aborts the task. A kill command or a timeout sets the flag.
    pub fn kill_flag(&self) -> Arc<AtomicBool> {
        Arc::clone(&self.killed)
    }

    /// Runs the task, and stores the result in `work`.
    pub fn run(&mut self, runner: &mut ScriptRunner) {
        match &mut self.work {
            Work::Execute(task) => {
                task.state =
                    std::mem::replace(&mut task.state, ExecutionStage::Lost).advance(runner, &self.killed)
            }
            Work::Check { text, allowance, result, .. } => {
                *result = Some(runner.interpreter.check(text, &load_limits(*allowance, &self.killed)))
            }
            Work::Load { texts, allowance, result, .. } => {
                let limits = load_limits(*allowance, &self.killed);
                let load = |text: &Bytes| Ok((runner.interpreter.load(text, &limits)?, text.clone()));
                *result = Some(texts.iter().map(load).collect());
            }
        }
    }
}

/// The limits for compiling a script or loading a library. A script may run beside such a task, so under a
/// memory cap the task's heap gets only half as much as a script's heap.
fn load_limits(allowance: Option<Allowance>, killed: &Arc<AtomicBool>) -> Limits {
    worker_limits(allowance.map(|all| all.zip(all, |bytes, _| bytes / 2)), killed)
}

impl ExecutionStage {
    fn advance(self, runner: &mut ScriptRunner, killed: &Arc<AtomicBool>) -> Self {
        let progress = match self {
            ExecutionStage::New { workspace, mut steps, context, pauses: 0 } => Ok(Progress::Returned(
                runner.execute(workspace, &mut steps, &context, &Place::Worker, killed),
            )),
            ExecutionStage::New { workspace, mut steps, context, pauses } => {
                let killed = Arc::clone(killed);
                // The coroutine needs its own Lua state, because the worker runs other scripts while the
                // coroutine waits.
                Coroutine::start(STACK_BYTES, move |yielder| {
                    let place = Place::Coroutine(Rc::new(yielder), Rc::new(Cell::new(pauses)));
                    ScriptRunner::default().execute(workspace, &mut steps, &context, &place, &killed)
                })
            }
            ExecutionStage::Resumed(paused, supplies) => Ok(paused.resume(supplies)),
            ExecutionStage::Paused(..) | ExecutionStage::Ended(..) | ExecutionStage::Lost => return self,
        };
        match progress {
            Ok(Progress::Yielded(paused, needs)) => ExecutionStage::Paused(paused, needs),
            Ok(Progress::Returned((workspace, execution))) => ExecutionStage::Ended(workspace, execution),
            Err(_) => ExecutionStage::Lost,
        }
    }

    /// The outcome of an execution that can't pause.
    pub fn into_execution(self) -> Execution {
        match self {
            ExecutionStage::Ended(_, execution) => execution,
            _ => Execution {
                halt: Some(Halt::Failed(RequestError::TimedOut.to_resp())),
                ..Execution::default()
            },
        }
    }
}
