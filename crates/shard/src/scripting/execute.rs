//! Runs a transaction's steps in order on its workspace.
//!
//! Invariant: the write set holds exactly the mutations of the steps that have a result, and those steps end
//! with a whole request.

use super::ScriptRunner;
use super::flush::run_flush;
use super::host::{ScriptContext, ScriptHost};
use super::step::{Script, Step, StepKind, StepResult};
use crate::lock_set::BATCH_REPLIES_BYTES_MAX;
use crate::nil::is_nil;
use crate::op::Invocation;
use crate::prefetch::{PREFETCH_MIN, TRANSACTION_KEYS_MAX};
use crate::state_machine::push_args;
use crate::workspace::needs::{Needs, Replicas, Supplies};
use crate::workspace::{Halt, OwnedInvocation, Workspace};
use base::OrdMap;
use base::meter::Allowance;
use bytes::Bytes;
use command::id;
use coroutine::Yielder;
use script::{Limits, Outcome, StopReason};
use smallvec::SmallVec;
use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// A script's memory limit on the engine's thread. The limit also bounds the operators that no hook can
/// interrupt.
const INLINE_MEMORY_BYTES_MAX: usize = 4 << 20;

/// A batch takes no further step once it has spent this many instructions.
pub const BATCH_INSTRUCTIONS_MAX: u64 = 4_000_000;

/// A batch takes no further step once its replies and writes are this large.
const BATCH_BYTES_MAX: usize = 1 << 20;

/// A batch takes no further step once it has copied this much from the local replicas, because the batch
/// keeps the copies until it ends.
const BATCH_COPIED_BYTES_MAX: u64 = 4 << 20;

/// About this many keys of the next steps are prefetched together.
const PREFETCHED_KEYS: usize = 32;

/// Where steps run, which determines how the steps get the keys that aren't loaded.
#[derive(Clone, Debug)]
pub enum Place {
    /// On the engine's thread, with a small budget. The steps load keys from these replicas, and guess the
    /// other keys.
    Engine(Rc<dyn Replicas>),
    /// On a worker. The steps guess the missing keys.
    Worker,
    /// In a coroutine. The steps pause for missing keys this many more times, and then guess.
    Coroutine(Rc<Yielder<Supplies, Needs>>, Rc<Cell<u32>>),
}

/// The outcome of an execution.
#[derive(Debug, Default)]
pub struct Execution {
    /// The results of the first steps.
    pub results: Vec<StepResult>,
    /// The reason why the next step has no result. `None` if all steps have run, or a batch is full.
    pub halt: Option<Halt>,
    /// The missing keys, by the position of the step that first named them.
    pub step_needs: OrdMap<usize, Needs>,
}

impl Execution {
    #[inline]
    fn record_needs(&mut self, context: &ScriptContext, step: usize, needs: Needs, missing: &mut Needs) {
        if !needs.is_empty() {
            self.step_needs.extend(context.reports_step_needs.then(|| (step, needs.clone())));
            missing.merge(needs);
        }
    }
}

impl ScriptRunner {
    /// Begins an execution and executes `steps`. After a step has missed keys, the remaining steps run
    /// speculatively, so that their missing keys are fetched in the same round.
    pub fn execute(
        &mut self,
        mut workspace: Box<Workspace>,
        steps: &mut [Step],
        context: &Arc<ScriptContext>,
        place: &Place,
        killed: &Arc<AtomicBool>,
    ) -> (Box<Workspace>, Execution) {
        let mut execution = Execution { results: Vec::with_capacity(steps.len()), ..Execution::default() };
        if let Err(halt) = workspace.begin(context.time) {
            return (workspace, Execution { halt: Some(halt), ..execution });
        }
        let limits = place.limits(context, killed);
        let (mut missing, mut writes, mut reply_bytes, spent_before) = (Needs::default(), 0, 0, self.spent);
        // The results and mutations of the requests that have ended.
        let (mut whole_results, mut whole_writes) = (0, 0);
        let (bytes_before, mut prefetched) = (workspace.bytes(), 0);
        for nth in 0..steps.len() {
            prefetched += if nth == prefetched { place.prefetch(&workspace, &steps[nth..]) } else { 0 };
            let Step { request, kind, continues } = &mut steps[nth];
            let is_full = self.spent - spent_before > BATCH_INSTRUCTIONS_MAX
                || is_large(context, reply_bytes, workspace.write_bytes(), workspace.bytes() - bytes_before);
            let ends_batch = context.is_batch && is_full && execution.results.len() == whole_results;
            if ends_batch || workspace.has_guessed_enough(missing.keys.len()) {
                break;
            }
            let mut needs = Needs::default();
            let result = match kind {
                // Ordinary commands don't check the kill flag themselves.
                _ if killed.load(Ordering::Relaxed) => Err(failed(StopReason::Killed)),
                StepKind::Rejected(reply) => {
                    Ok(StepResult { reply: reply.to_vec(), ..StepResult::default() })
                }
                StepKind::Command => {
                    run_command(&mut workspace, request, (context, reply_bytes), place, &mut needs)
                }
                StepKind::Attempt { has_waited } => {
                    run_step(&mut workspace, request, Some(*has_waited), place, &mut needs)
                }
                StepKind::Script(script) => {
                    script.call.limits = limits.clone();
                    let host = ScriptHost::new(workspace, request, script, context, place, nth);
                    let result;
                    (workspace, result) = self.run_script(script, host, place, &mut needs);
                    result
                }
                StepKind::Page(page) => {
                    let result;
                    (workspace, result) =
                        self.run_page(workspace, (page, request), (context, &limits), place, &mut needs);
                    result
                }
            };
            execution.record_needs(context, nth, needs, &mut missing);
            match result.and_then(|it| check_listings(&workspace, context).map(|()| it)) {
                Ok(_) if workspace.is_spoiled() => execution.halt = Some(Halt::Missing(Needs::default())),
                Ok(mut result) => {
                    // A woken command that finds nothing must not write: XREADGROUP records when its consumer
                    // was last seen, and would wake itself.
                    let is_woken = matches!(kind, StepKind::Attempt { has_waited: true });
                    let is_discarded = is_woken && result.is_empty && workspace.write_count() > writes;
                    result.has_written = workspace.write_count() > writes && !is_discarded;
                    reply_bytes += result.reply.len();
                    execution.results.push(result);
                    if is_discarded {
                        whole_results = execution.results.len();
                        break;
                    }
                    writes = workspace.write_count();
                    if !*continues {
                        (whole_results, whole_writes) = (execution.results.len(), writes);
                    }
                    if context.is_batch {
                        workspace.keep_writes();
                    }
                }
                Err(halt) => {
                    execution.halt = Some(cause_of(halt, &workspace, &missing));
                    break;
                }
            }
        }
        if let Some(Halt::Missing(needs)) = &mut execution.halt {
            *needs = missing;
        }
        execution.results.truncate(whole_results);
        workspace.truncate_writes(whole_writes);
        (workspace, execution)
    }

    /// The instructions that the runner's scripts have spent so far.
    pub fn spent(&self) -> u64 {
        self.spent
    }

    pub(crate) fn run_script(
        &mut self,
        script: &Script,
        host: ScriptHost,
        place: &Place,
        missing: &mut Needs,
    ) -> (Box<Workspace>, Result<StepResult, Halt>) {
        let is_on_engine = matches!(place, Place::Engine(_));
        if is_on_engine && self.long_scripts.skips(&script.code) {
            base::mark!("long_script_skips_the_engine");
            return (host.into_parts(missing).0, Err(Halt::TooLong));
        }
        let (outcome, host) = match &script.code.function {
            None => self.interpreter.eval(&script.code.source, &script.call, host),
            Some(name) => self.interpreter.fcall(&script.code.source, name, &script.call, host),
        };
        self.spent += self.interpreter.spent();
        let (workspace, mut effects, halt) = host.into_parts(missing);
        let result = match (outcome, halt) {
            (Outcome::Stopped(StopReason::Killed), _) => Err(failed(StopReason::Killed)),
            (_, Some(halt)) => Err(halt),
            (Outcome::Replied(reply), None) => {
                effects.calls.record_end(&reply);
                Ok(StepResult { reply, effects: Some(effects), ..StepResult::default() })
            }
            (Outcome::Stopped(_), None) if is_on_engine => Err(Halt::TooLong),
            (Outcome::Stopped(why), None) => Err(failed(why)),
        };
        if is_on_engine && !workspace.is_spoiled() {
            self.long_scripts.record(&script.code, matches!(result, Err(Halt::TooLong)));
        }
        (workspace, result)
    }
}

/// Whether a batch with replies, writes and copies of these sizes takes no further step.
fn is_large(context: &ScriptContext, reply_bytes: usize, write_bytes: usize, copied_bytes: u64) -> bool {
    reply_bytes + write_bytes > BATCH_BYTES_MAX
        || copied_bytes > BATCH_COPIED_BYTES_MAX
        || context.batch_write_bytes_max.is_some_and(|max| write_bytes as u64 > max)
}

/// Halts a batch that has both written and counted keys, because any new key would conflict with the count.
/// Only a batch that writes nothing is validated at once.
fn check_listings(workspace: &Workspace, context: &ScriptContext) -> Result<(), Halt> {
    let is_mixed = context.is_batch && workspace.write_count() > 0 && workspace.has_listings();
    if is_mixed && !workspace.is_spoiled() { Err(Halt::TooLong) } else { Ok(()) }
}

/// Runs a command that is neither a script nor blocking. The earlier steps have `reply_bytes` of replies.
fn run_command(
    workspace: &mut Workspace,
    request: &OwnedInvocation,
    (context, reply_bytes): (&ScriptContext, usize),
    place: &Place,
    missing: &mut Needs,
) -> Result<StepResult, Halt> {
    if matches!(request.spec.id, id::FLUSHDB | id::FLUSHALL) {
        let mut result = StepResult::default();
        run_flush(workspace, &request.invocation(), context, &mut result.reply)?;
        return Ok(result);
    }
    let result = run_step(workspace, request, None, place, missing)?;
    if context.is_batch && !fits_batch(workspace, request, reply_bytes, &result) {
        return Err(Halt::TooLong);
    }
    Ok(result)
}

/// Runs an ordinary command, or an attempt of a blocking command if `has_waited` is given.
fn run_step(
    workspace: &mut Workspace,
    request: &OwnedInvocation,
    has_waited: Option<bool>,
    place: &Place,
    missing: &mut Needs,
) -> Result<StepResult, Halt> {
    let (invocation, mut result) = (request.invocation(), StepResult::default());
    let run = |workspace: &mut Workspace| {
        workspace.run(&invocation, has_waited == Some(true), place.replicas(), &mut result.reply)
    };
    place.satisfy(workspace, missing, |_| {}, run)?;
    if has_waited.is_some() {
        finish_attempt(workspace, &invocation, &mut result);
    } else if invocation.spec.is_readonly() {
        result.lookups = workspace.count_lookups(&invocation);
    }
    Ok(result)
}

fn finish_attempt(workspace: &mut Workspace, invocation: &Invocation<'_>, result: &mut StepResult) {
    result.is_empty = is_nil(&result.reply);
    if result.is_empty {
        push_args(workspace.blocking_args(invocation).unwrap_or_default(), &mut result.reply);
    } else {
        result.expiries = workspace.expiries(invocation);
    }
}

/// The limits of Lua code on a worker, which has this allowance under a memory cap.
pub(super) fn worker_limits(allowance: Option<Allowance>, killed: &Arc<AtomicBool>) -> Limits {
    let mut limits = Limits { killed: Arc::clone(killed), ..Limits::default() };
    if let Some(allowance) = allowance {
        // Lua's heap takes half of the room that the work may fill. Copies and writes take the other half.
        limits.memory_bytes = limits.memory_bytes.min(INLINE_MEMORY_BYTES_MAX.max(2 * allowance.work_bytes));
    }
    limits
}

impl Place {
    fn limits(&self, context: &ScriptContext, killed: &Arc<AtomicBool>) -> Limits {
        match self {
            Place::Engine(_) => Limits {
                instructions: context.inline_instructions_max,
                memory_bytes: INLINE_MEMORY_BYTES_MAX,
                killed: Arc::clone(killed),
            },
            Place::Worker | Place::Coroutine(..) => worker_limits(context.allowance, killed),
        }
    }

    /// The local replicas, on the engine's thread.
    pub(super) fn replicas(&self) -> Option<&dyn Replicas> {
        match self {
            Place::Engine(replicas) => Some(&**replicas),
            Place::Worker | Place::Coroutine(..) => None,
        }
    }

    /// Prefetches the named keys of the first steps from the local replicas. Returns the number of steps that
    /// need no further prefetch, at least one.
    fn prefetch(&self, workspace: &Workspace, steps: &[Step]) -> usize {
        let Some(replicas) = self.replicas() else { return steps.len() };
        let mut keys = SmallVec::<_, PREFETCHED_KEYS>::new();
        let mut count = 0;
        for step in steps.iter().take(PREFETCHED_KEYS) {
            let own = step.keys().into_iter().take(TRANSACTION_KEYS_MAX);
            keys.extend(own.map(|key| (workspace.slots().group_of_key(key), step.request.database, key)));
            count += 1;
            if keys.len() >= PREFETCHED_KEYS {
                break;
            }
        }
        if keys.len() >= PREFETCH_MIN {
            replicas.prefetch(&mut keys.into_iter());
        }
        count
    }

    /// Repeats `run` until no key or answer is missing. A coroutine pauses for its needs, which `widen` may
    /// extend. In the other places, the needs are added to `missing`, and keys are guessed.
    pub(crate) fn satisfy<T>(
        &self,
        workspace: &mut Workspace,
        missing: &mut Needs,
        mut widen: impl FnMut(&mut Needs),
        mut run: impl FnMut(&mut Workspace) -> Result<T, Halt>,
    ) -> Result<T, Halt> {
        loop {
            let mut needs = match run(workspace) {
                Err(Halt::Missing(needs)) => needs,
                other => return other,
            };
            if let Place::Coroutine(yielder, pauses_left) = self
                && pauses_left.get() > 0
                && !workspace.is_spoiled()
            {
                pauses_left.update(|left| left - 1);
                widen(&mut needs);
                workspace.supply(yielder.pause(needs).ok_or_else(|| failed(StopReason::Killed))?)?;
                if workspace.is_spoiled() {
                    return Err(Halt::Missing(Needs::default()));
                }
                continue;
            }
            // If a guess has left the command lacking the same keys, another guess wouldn't help.
            let can_guess = needs.has_keys_beyond(missing)
                && needs.questions.is_empty()
                && !workspace.has_guessed_enough(missing.keys.len());
            // An evaluation that builds on a guess would be asked for in vain.
            if workspace.is_spoiled() && needs.has_evaluations() {
                needs.questions.clear();
            }
            workspace.guess(&needs);
            missing.merge(needs);
            if !can_guess {
                return Err(Halt::Missing(Needs::default()));
            }
        }
    }
}

/// The real reason why an execution has ended with `halt`. After a guess, nearly any halt may be due to the
/// guess, and so counts as missing keys.
fn cause_of(halt: Halt, workspace: &Workspace, missing: &Needs) -> Halt {
    let is_real = !workspace.is_spoiled() || halt == Halt::Conflict || halt == failed(StopReason::Killed);
    if is_real || missing.is_empty() { halt } else { Halt::Missing(Needs::default()) }
}

/// Whether an ordinary command can stay in a batch that has `reply_bytes` so far. The replies must stay
/// small, because a receipt logs them. A write to a hash with a field that expires soon must leave the batch,
/// because the expiry must not force the whole batch to be repeated.
fn fits_batch(
    workspace: &Workspace,
    command: &OwnedInvocation,
    reply_bytes: usize,
    result: &StepResult,
) -> bool {
    reply_bytes + result.reply.len() <= BATCH_REPLIES_BYTES_MAX && !workspace.writes_expiring_hash(command)
}

fn failed(why: StopReason) -> Halt {
    Halt::Failed(Bytes::from(format!("-{}\r\n", script::interpreter::stop_message(why))))
}
