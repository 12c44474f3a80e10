//! Pipeline transactions: collects the requests that a connection has sent together, submits them as one
//! transaction, and replies to each request.
//!
//! Invariant: a pipeline is submitted as soon as its connection's input has been parsed, so the node has at
//! most one open pipeline.

use super::route::Route;
use crate::diagnostics::slowlog::is_slow;
use crate::frontend::Frontend;
use crate::multi::exec_error;
use crate::pubsub::message_of;
use base::GroupId;
use command::Spec;
use coordinator::commit::pipeline::{OPTIMISTIC, Pipeline, RequestResult};
use env::Io;
use env::request::{ConnectionId, Waiter};
use shard::errors::RequestError;
use shard::op::{Op, decode_op};
use shard::scripting::effects::ScriptEffects;
use shard::scripting::step::StepResult;

impl Frontend<'_> {
    /// Adds a command with keys to the open pipeline.
    pub(super) fn collect_keyed(
        &mut self,
        connection: ConnectionId,
        spec: &'static Spec,
        args: &[&[u8]],
        route: &Route<'_>,
    ) {
        let Some(invocation) = self.invocation(connection, spec, args) else { return };
        let tracked = self.track_if_read(connection, spec, args);
        let ticket = self.connections.ticket(connection, None);
        self.state.pipeline.expect_reply(self.env, self.raft.peeker().estimate_read(&invocation));
        match route {
            Route::One(group) => self.state.pipeline.push(ticket, false, *group, &invocation),
            Route::Split(split) if !route.is_optimistic(spec) => {
                self.state.pipeline.push_split(ticket, &invocation, split)
            }
            _ => self.state.pipeline.push(ticket, true, OPTIMISTIC, &invocation),
        }
        self.invalidator().track_cross_shard(connection, spec, args, tracked);
    }

    /// Adds a script to the open pipeline.
    pub(super) fn collect_script(&mut self, connection: ConnectionId, spec: &'static Spec, args: &[&[u8]]) {
        let Some(invocation) = self.invocation(connection, spec, args) else { return };
        let group = self.raft.view().local_group_of(invocation.database).unwrap_or(OPTIMISTIC);
        let ticket = self.connections.ticket(connection, None);
        self.state.pipeline.push(ticket, true, group, &invocation);
    }

    /// Adds a PUBLISH or SPUBLISH to the open pipeline.
    pub(super) fn collect_message(&mut self, connection: ConnectionId, spec: &Spec, args: &[&[u8]]) {
        let ticket = self.connections.ticket(connection, None);
        self.state.pipeline.push_message(ticket, message_of(spec, args));
    }

    /// Submits the open pipeline or run of pops, if there is one.
    #[inline]
    pub(crate) fn submit_pipeline(&mut self, connection: ConnectionId) {
        self.take_shared_cut();
        if self.state.blocked.has_open_run() {
            self.blocking().submit_run();
        }
        let Some(first) = self.state.pipeline.first_ticket() else { return };
        let pipeline = std::mem::take(&mut self.state.pipeline);
        if let Some(client) = self.connections.get(connection) {
            // Under a memory cap, a connection that has needed a pipeline for a write keeps using them.
            let is_needed = client.prefers_pipeline(true) && self.raft.memory().may_grant(self.env);
            client.record_pipeline(pipeline.is_plain() && !is_needed);
        }
        if let Some((ticket, group, mut command)) = pipeline.only_write() {
            let op = decode_op(&mut command).expect("the command was encoded here");
            return self.write(group, Waiter::Client(ticket), &op);
        }
        let since =
            if pipeline.has_optimistic() { self.connections.timeout_start(first) } else { first.since() };
        let user = self.connections.restricted_user(connection);
        let io = &mut Io::new(self.env, self.connections);
        self.coordinator.commit_pipeline(io, self.raft, pipeline, since, user);
    }

    /// Gives all requests of a pipeline the same error.
    pub(crate) fn fail_pipeline(&mut self, pipeline: &Pipeline, error: &RequestError) {
        for (ticket, is_exec) in pipeline.tickets() {
            self.connections.reply(ticket, &if is_exec { exec_error(error) } else { error.to_resp() });
        }
    }

    /// Replies to the requests of a pipeline that has committed as an optimistic transaction.
    pub(crate) fn finish_optimistic_pipeline(&mut self, pipeline: Pipeline, results: Vec<StepResult>) {
        let (replies, effects): (Vec<_>, _) = results.into_iter().map(|it| (it.reply, it.effects)).unzip();
        let mut replies = replies.iter();
        self.finish_pipeline(pipeline, |_| replies.next().expect("each part has a result"), effects);
    }

    /// Replies to the requests of a committed pipeline, and publishes its messages. `effects` has one element
    /// for each part if the pipeline was optimistic, and is empty otherwise.
    pub(crate) fn finish_pipeline<'a>(
        &mut self,
        pipeline: Pipeline,
        next_reply: impl FnMut(GroupId) -> &'a [u8],
        effects: Vec<Option<Box<ScriptEffects>>>,
    ) {
        let (since, is_optimistic, mut effects) =
            (pipeline.since(), !effects.is_empty(), effects.into_iter());
        let is_slow = is_slow(self.env, self.env.now().since(since));
        let record_if_slow = |this: &mut Self, ticket, command: Option<&[u8]>| {
            if is_slow && let Some(Ok(Op::Command(slow))) = command.map(|mut it| decode_op(&mut it)) {
                let (spec, args) = (slow.spec, &slow.args);
                this.state.slow_log.record_reply(this.connections, this.env, ticket, since, spec, args);
            }
        };
        pipeline.for_each_result(next_reply, |ticket, result| match result {
            RequestResult::Reply { reply, command, parts } => {
                record_if_slow(self, ticket, command);
                if !is_optimistic {
                    // No script has produced this reply, so a rejection may cause a new dispatch.
                    return self.connections.reply(ticket, reply);
                }
                self.flusher().reply_executed(ticket, reply, &effects.as_slice()[..parts]);
                effects
                    .by_ref()
                    .take(parts)
                    .flatten()
                    .for_each(|own| self.emit_script_effects(Some(ticket), own));
            }
            RequestResult::Queued { spec, reply, command } => {
                record_if_slow(self, ticket, command);
                self.connections.record_queued(ticket, spec, reply);
            }
            RequestResult::Publish { reply, messages, parts } => {
                effects.by_ref().take(parts).for_each(drop);
                messages.iter().filter(|_| is_slow).for_each(|(_, it)| {
                    self.state.slow_log.record_message(self.connections, self.env, ticket, since, it)
                });
                self.publish_for(ticket, reply, messages);
            }
        });
    }
}
