//! What a follower must apply to have the writes that it missed before its start.
//!
//! A heartbeat doesn't tell: its commit index is capped at what the follower has. An append does, but none
//! goes to a follower that is up to date or needs a snapshot. So it also asks for the leader's last index,
//! with the query for uncertain tails, which every release answers.

use super::Replica;
use base::Index;
use env::Env;
use raft::{Body, Message};

impl Replica {
    /// Takes the catch-up index from a message, or asks its sender for it.
    #[inline]
    pub(super) fn learn_catch_up_index(&mut self, env: &mut Env, message: &Message) {
        let Message { from, to, term, ref body } = *message;
        // A later leader's log may be shorter.
        let is_known = self.catch_up_index.is_some_and(|(of, index)| of >= term || self.applied() >= index);
        if is_known || term < self.raft.term() || to != self.id() || !self.is_shard() {
            return;
        }
        let nonce = env.session().incarnation;
        match *body {
            Body::Append { commit, .. } => self.catch_up_index = Some((term, commit)),
            Body::TailReply { nonce: echo, last_index } if echo == nonce => {
                self.catch_up_index = Some((term, last_index));
            }
            Body::Heartbeat { .. } => {
                // The true index could lower the leader's match index, which would hide a lost tail.
                let body = Body::TailQuery { nonce, last_index: Index(u64::MAX) };
                env.send_raft(self.group, Message { from: to, to: from, term, body });
            }
            _ => {}
        }
    }

    /// Whether a shard's replica may have yet to apply those writes.
    pub fn may_lack_missed_writes(&self) -> bool {
        !self.is_serving() && self.catch_up_index.is_none_or(|(_, index)| self.applied() < index)
    }
}
