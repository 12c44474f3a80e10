//! Processes a page in a workspace: calls the function, applies what it has emitted, and adds the checkpoint.
//!
//! Invariant: unlike a script, a page that fails leaves no write behind.

use super::{Page, emit};
use crate::errors::RequestError;
use crate::scripting::ScriptRunner;
use crate::scripting::execute::Place;
use crate::scripting::host::{ScriptContext, ScriptHost};
use crate::scripting::step::{Script, StepResult};
use crate::workspace::OwnedInvocation;
use crate::workspace::needs::Needs;
use crate::workspace::{Halt, Workspace};
use base::codec::Encode;
use bytes::Bytes;
use catalog::jobs::ACCUMULATOR_BYTES_MAX;
use script::partial::{PARTIAL_TAG, is_nil, raise_error};
use script::{Call, Limits};
use std::sync::Arc;

impl ScriptRunner {
    /// Runs the job's function on a page of keys. The result contains no reply, because no client waits.
    pub(crate) fn run_page(
        &mut self,
        mut workspace: Box<Workspace>,
        (page, request): (&Page, &OwnedInvocation),
        (context, limits): (&Arc<ScriptContext>, &Limits),
        place: &Place,
        missing: &mut Needs,
    ) -> (Box<Workspace>, Result<StepResult, Halt>) {
        let spec = &page.definition.spec;
        let mut keys = page.script.call.keys.clone();
        keys.retain(|key| {
            workspace.read_kind(spec.database, key).is_some_and(|kind| spec.selects(key, kind))
        });
        let call = Call { keys, limits: limits.clone(), ..page.script.call.clone() };
        let script =
            Script { guard: None, call, code: page.script.code.clone(), user: page.script.user.clone() };
        let mut result = Ok(StepResult::default());
        if !script.call.keys.is_empty() {
            let host = ScriptHost::new(workspace, request, &script, context, place, 0).for_job();
            (workspace, result) = self.run_script(&script, host, place, missing);
        }
        let result =
            result.and_then(|result| finish(&mut workspace, page, &script.call.keys, result, place, missing));
        if result.is_err() {
            workspace.discard_writes();
        }
        (workspace, result)
    }
}

/// Completes the transaction of a page whose function has returned `result` for `keys`.
fn finish(
    workspace: &mut Workspace,
    page: &Page,
    keys: &[Bytes],
    mut result: StepResult,
    place: &Place,
    missing: &mut Needs,
) -> Result<StepResult, Halt> {
    let (spec, mut checkpoint) = (&page.definition.spec, page.checkpoint.clone());
    checkpoint.partial = partial_of(raise_error(std::mem::take(&mut result.reply).into()))?;
    workspace.hold_effect(checkpoint.partial.as_ref().map_or(0, Bytes::len))?;
    let effects = result.effects.get_or_insert_default();
    let emitted = std::mem::take(&mut effects.emitted);
    checkpoint.counts.emitted += emitted.len() as u64;
    emit::apply(workspace, spec, emitted, place, missing)?;
    let changes = workspace.changed_keys(spec.database);
    for (key, (before, after)) in &changes {
        let is_selected = |kind: &Option<_>| kind.is_some_and(|kind| spec.selects(key, kind));
        if !is_selected(before) && is_selected(after) {
            return Err(failure(format!(
                "the job would create '{}', which its own MATCH and TYPE select, and so process it in turn. \
                 Choose a MATCH or TYPE that excludes the keys that it creates",
                key[..key.len().min(128)].escape_ascii()
            )));
        }
    }
    checkpoint.counts.seen += keys.len() as u64;
    checkpoint.counts.changed += keys.iter().filter(|key| changes.contains_key(*key)).count() as u64;
    if spec.is_dry_run {
        workspace.discard_writes();
        effects.published.clear();
    }
    workspace.set_checkpoint(page.group, checkpoint.to_bytes());
    Ok(result)
}

/// The partial result in a function's reply, unless it is nil.
fn partial_of(reply: Bytes) -> Result<Option<Bytes>, Halt> {
    match reply.first() {
        None => Ok(None),
        Some(&PARTIAL_TAG) if reply.len() > ACCUMULATOR_BYTES_MAX => Err(failure(format!(
            "the function returned {} bytes, and job-accumulator-bytes-max is {ACCUMULATOR_BYTES_MAX}",
            reply.len()
        ))),
        Some(&PARTIAL_TAG) => Ok((!is_nil(&reply)).then_some(reply)),
        // An error of the function itself must not look like a transient error of the cluster.
        Some(_) if RequestError::from_resp(reply.clone()).is_transient() => {
            Err(Halt::Failed([b"-ERR ", &reply[1..]].concat().into()))
        }
        Some(_) => Err(Halt::Failed(reply)),
    }
}

fn failure(reason: String) -> Halt {
    Halt::Failed(format!("-ERR {reason}\r\n").into())
}
