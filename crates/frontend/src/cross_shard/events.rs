//! Hands the coordinator's results to the features that wait for them.

use crate::diagnostics::slowlog::is_slow;
use crate::frontend::Frontend;
use coordinator::event::Event;
use coordinator::optimistic::OccOwner;
use shard::errors::RequestError;
use shard::op::args_of;
use shard::scripting::step::StepResult;

impl Frontend<'_> {
    /// Handles the coordinator's queued events, including any events that the handlers cause.
    #[inline]
    pub fn handle_coordinator_events(&mut self) {
        while let Some(event) = self.coordinator.poll_event() {
            self.handle_coordinator_event(event);
        }
    }

    fn handle_coordinator_event(&mut self, event: Event) {
        match event {
            Event::Committed(committed) => {
                committed.for_each(|owner, replies| self.reply_to_commit(owner, replies))
            }
            Event::ShardsRead { scatter_id, result } => self.scatterer().handle_parts(scatter_id, result),
            Event::SearchCut { search_id, result } => self.handle_search_cut(search_id, result),
            Event::Frozen { export_id, result: Ok(ticket) } => {
                self.exporter().handle_barrier_held(export_id, ticket)
            }
            Event::Frozen { export_id, result: Err(error) } => {
                self.exporter().handle_barrier_failed(export_id, &error)
            }
            Event::Executed { owner, request, since, result } => {
                if let (OccOwner::Client(ticket), Some(request)) = (owner, request)
                    && is_slow(self.env, self.env.now().since(since))
                {
                    let (spec, args) = (request.spec, args_of(&request.args));
                    self.state.slow_log.record_reply(self.connections, self.env, ticket, since, spec, &args);
                }
                self.handle_executed(owner, result);
            }
            Event::PipelineExecuted(pipeline, results) => self.finish_optimistic_pipeline(*pipeline, results),
            Event::ScriptAccesses { client, read, written } => {
                self.invalidator().track_script_accesses(client, read, written)
            }
            Event::Question { id, args, protocol } => self.handle_script_question(id, &args, protocol),
            Event::ScriptEffects(effects) => self.emit_script_effects(None, effects),
        }
    }

    fn handle_executed(&mut self, owner: OccOwner, mut result: Result<Vec<StepResult>, RequestError>) {
        let ticket = match (owner, &mut result) {
            (OccOwner::Client(ticket), Ok(results)) => {
                let none = StepResult::default();
                let StepResult { reply, effects, .. } = results.first().unwrap_or(&none);
                self.flusher().reply_executed(ticket, reply, std::slice::from_ref(effects));
                ticket
            }
            (OccOwner::Client(ticket), Err(error)) => {
                return self.connections.reply(ticket, &error.to_resp());
            }
            (OccOwner::Exec(ticket), _) => return self.handle_exec_optimistic(ticket, result),
            (OccOwner::Blocked { id, .. }, Ok(results)) => {
                let StepResult { reply, expiries, .. } = results.pop().unwrap_or_default();
                self.state.blocked.set_expiries(id, expiries);
                return self.blocking().handle_attempt_result(id, Ok(reply.into()));
            }
            (OccOwner::Blocked { id, .. }, Err(error)) => {
                return self.blocking().handle_attempt_result(id, Err(error.clone()));
            }
        };
        // Effects follow the reply, as in Redis. The client may receive messages that it has published.
        for effects in result.into_iter().flatten().filter_map(|result| result.effects) {
            self.emit_script_effects(Some(ticket), effects);
        }
    }
}
