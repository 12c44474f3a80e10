//! The leader's side of forwarding: takes another node's run into a batch, and returns its results.
//!
//! A run goes back to its gateway unexecuted in every unusual case: a long script, an error, a denied
//! command. At the gateway, SCRIPT KILL, the logs and the client's timeout apply to the run.

use super::batch::BatchKey;
use super::txn::{Origin, Remainder, Run};
use crate::coordinator::Coordinator;
use base::GroupId;
use base::codec::{DecodeError, Decoder};
use catalog::acl::permissions::Access;
use env::Env;
use env::trace::propagation::SpanId;
use env::wire::PeerMessage;
use env::wire::run::{RunOutcome, RunReply, RunRequest, encode_results};
use multiraft::MultiRaft;
use shard::op::RequestId;
use shard::scripting::step::{Step, StepResult};
use std::sync::Arc;

impl Coordinator {
    /// Handles a run that a gateway has forwarded. `user` is the ACL user that the request names, if this
    /// node knows that user.
    pub fn handle_run_request(
        &mut self,
        env: &mut Env,
        raft: &MultiRaft,
        request: RunRequest,
        user: Option<Arc<Access>>,
    ) {
        let RunRequest { group, id, .. } = request;
        // Drop duplicates silently, since a reply of "not executed" could be wrong. An overtaken request is
        // dropped too, and its gateway settles it.
        let newest = self.occ.received.entry(id.session.node).or_default();
        if (id.session.incarnation, id.sequence) <= *newest {
            return;
        }
        *newest = (id.session.incarnation, id.sequence);
        // Hand the run back if this node's catalog is older than the gateway's: it could have laxer
        // permissions, or other databases.
        if !raft.is_serving(group)
            || request.catalog_index > raft.view().as_of
            || request.user.is_some() != user.is_some()
        {
            return reply_to_run(env, group, id, &[], &Remainder::Again);
        }
        match self.decode_steps(env, &request, &user) {
            Ok(Some(steps)) if !steps.is_empty() => {
                let run = Run { origin: Origin::Gateway(group, id), since: env.now(), steps };
                self.occ.batch_queues.push(BatchKey::of(raft, Some(group), &run), run);
            }
            Ok(None) => send_reply(env, group, id, RunOutcome::UnknownSource),
            Ok(Some(_)) | Err(_) => reply_to_run(env, group, id, &[], &Remainder::Alone),
        }
    }

    /// The steps of a request, or `None` if the source of a script is missing.
    fn decode_steps(
        &mut self,
        env: &mut Env,
        request: &RunRequest,
        user: &Option<Arc<Access>>,
    ) -> Result<Option<Vec<Step>>, DecodeError> {
        let (mut from, mut steps) = (Decoder::new(request.steps.clone()), Vec::new());
        while !from.is_empty() {
            let limits = self.scripts.default_limits.clone();
            let script =
                |request, code| Step::script(request, code, user.clone(), env.rng().next_u64(), &limits);
            match Step::decode(&mut from, |sha, text| self.scripts.forwarded_source(sha, text), script)? {
                Some(step) => steps.push(step),
                None => return Ok(None),
            }
        }
        Ok(Some(steps))
    }

    /// Whether this node is executing runs for other gateways. A graceful shutdown waits for such runs.
    pub fn has_received_runs(&self) -> bool {
        self.occ
            .txns
            .values()
            .flat_map(|txn| &txn.members)
            .any(|member| matches!(member.origin, Origin::Gateway(..)))
    }
}

/// Returns a run's results to its gateway.
pub(super) fn reply_to_run(
    env: &mut Env,
    group: GroupId,
    id: RequestId,
    results: &[StepResult],
    remainder: &Remainder,
) {
    let outcome = match remainder {
        Remainder::Failed(error) if error.is_unknown() => RunOutcome::Unknown,
        remainder => RunOutcome::Done(encode_results(results, *remainder != Remainder::Again)),
    };
    send_reply(env, group, id, outcome);
}

fn send_reply(env: &mut Env, group: GroupId, id: RequestId, outcome: RunOutcome) {
    let RequestId { session, sequence, .. } = id;
    if env.tracer().is_on() {
        env.send_trace_events(group, SpanId::Run { session, sequence }, true);
    }
    env.send(session.node, &PeerMessage::RunReply(RunReply { group, session, sequence, outcome }));
}
