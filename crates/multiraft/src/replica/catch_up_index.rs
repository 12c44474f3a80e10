//! The catch-up index: the index that a follower must apply to have the writes that it missed before its
//! start.
//!
//! No commit index can serve for that. A heartbeat's commit index is capped at what the follower has, and a
//! new leader's commit index may be old. So the follower asks for the leader's last index, with a
//! `TailQuery`.

use super::Replica;
use env::Env;
use raft::{Body, Message};

impl Replica {
    /// Takes the catch-up index from a message, or asks the message's sender for the index.
    #[inline]
    pub(super) fn learn_catch_up_index(&mut self, env: &mut Env, message: &Message) {
        let Message { from, to, term, ref body } = *message;
        // Ask a later leader again, because its log may be shorter.
        let is_known = self.catch_up_index.is_some_and(|(of, index)| of >= term || self.applied() >= index);
        if is_known || term < self.raft.term() || to != self.id() || !self.is_shard() {
            return;
        }
        let nonce = env.session().incarnation;
        match *body {
            Body::TailReply { nonce: echo, last_index } if echo == nonce => {
                self.catch_up_index = Some((term, last_index));
            }
            Body::Heartbeat { commit, .. } if base::bug!(env.config().bugs.readiness_trusts_heartbeats) => {
                self.catch_up_index = Some((term, commit));
            }
            Body::Heartbeat { .. } | Body::Append { .. } => {
                let body = Body::last_index_query(nonce);
                env.send_raft(self.group, Message { from: to, to: from, term, body });
            }
            _ => {}
        }
    }

    /// Whether a shard's replica may not yet have applied the writes that it missed before its start.
    pub fn may_lack_missed_writes(&self) -> bool {
        !self.is_serving() && self.catch_up_index.is_none_or(|(_, index)| self.applied() < index)
    }
}
