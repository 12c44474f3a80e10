//! Hands inputs to Raft, and schedules the flush that executes their effects.

use super::Replica;
use crate::shared::Context;
use base::Core;
use raft::{Effect, Input};

impl Replica {
    /// Steps Raft. The effects are executed at the next flush.
    pub(crate) fn step(&mut self, cx: &mut Context, input: Input) {
        self.raft.step(cx.env.now(), input, &mut self.effects);
        cx.shared.dirty.push(self.group);
        if cx.env.tracer().is_on() {
            for (id, progress) in self.raft.progress() {
                cx.env.trace_stored(self.group, id.node, progress.matched());
            }
        }
    }

    /// Steps Raft with a peer's message, unless this follower refuses the message's entries. An idle group
    /// answers a heartbeat at once, without a flush.
    pub(crate) fn handle_message(&mut self, cx: &mut Context, message: raft::Message) {
        self.learn_catch_up_index(cx.env, &message);
        let lacks_memory = self.misfit.is_some()
            && matches!(&message.body, raft::Body::Append { entries, .. } if !entries.is_empty());
        if self.refuses_message(cx.env, &message) || lacks_memory {
            return base::mark!("follower_refuses_entries");
        }
        if !message.body.is_heartbeat() || self.is_busy() || !self.effects.is_empty() {
            return self.step(cx, Input::Message(message));
        }
        let deadline = self.raft.deadline();
        self.raft.step(cx.env.now(), Input::Message(message), &mut self.effects);
        let only_replies = self.effects.as_slice().iter().all(|it| matches!(it, Effect::Send(_)));
        if !self.raft.is_at_rest() || !only_replies || self.raft.deadline() < deadline {
            return cx.shared.dirty.push(self.group);
        }
        for effect in self.effects.drain() {
            if let Effect::Send(reply) = effect {
                cx.env.send_raft(self.group, reply);
            }
        }
    }
}
