//! Under a memory cap, the parts of a cross-shard read share one allowance at their gateway
//! (`docs/decisions/0060-memory.md`). Leaders divide the allowance by what they know, and followers meter
//! only their own parts. So the gateway adds up the sizes of the results before it builds a reply. A read has
//! no effect, so the gateway may refuse a read at any point.
//!
//! The parts of a write can't be refused once they are prepared. Their leaders divide the allowance instead.

use super::CommitResult;
use crate::coordinator::Coordinator;
use bytes::Bytes;
use env::Env;
use multiraft::MultiRaft;
use twophase::{Progress, Reply, ReplyBody};

impl Coordinator {
    /// Turns a shard's result into a failure of the whole read, if the result doesn't fit beside the other
    /// shards' results. The gateway then never holds the results of the remaining shards.
    pub(super) fn limit_part(&self, env: &Env, raft: &MultiRaft, reply: &mut Reply) {
        let (ReplyBody::Served { read, hold, result }
        | ReplyBody::Deferred { read, hold, progress: Progress::Done(result), .. }) = &reply.body
        else {
            return;
        };
        if !env.is_large_read(result.len() as u64) {
            return;
        }
        let (held_bytes, token) = (self.commits.coordinator.result_bytes(*read, reply.from), token_of(reply));
        if let Err(error) = raft.memory().check_reply_size(env, held_bytes + result.len()) {
            let progress = Progress::Failed(error.to_resp());
            reply.body = ReplyBody::Deferred { read: *read, hold: *hold, token, progress };
        }
    }
}

fn token_of(reply: &Reply) -> u64 {
    if let ReplyBody::Deferred { token, .. } = reply.body { token } else { 0 }
}

/// Refuses a read's result if its parts together exceed the limit on a reply's size.
pub(super) fn limit_whole(env: &Env, raft: &MultiRaft, result: CommitResult) -> CommitResult {
    if let Ok(Some(parts)) = &result {
        raft.memory().check_reply_size(env, parts.values().map(Bytes::len).sum())?;
    }
    result
}
