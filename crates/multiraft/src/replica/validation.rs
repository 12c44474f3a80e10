//! Validates a read set at the leader before it is proposed, for a one-phase commit.

use super::Replica;
use super::proposals::Proposals;
use base::DatabaseId;
use env::Env;
use raft::Raft;
use shard::lock_set::visit_locks;
use shard::op::{Op, Transaction, Watched};
use twophase::Mode;

/// Tells whether a transaction has read a key.
pub(crate) type IsRead<'a> = &'a dyn Fn(DatabaseId, &[u8]) -> bool;

impl Replica {
    /// Whether the watched keys of `part` would be found unchanged if `part` were proposed now. False unless
    /// this replica commits alone.
    pub(crate) fn is_current(&mut self, env: &Env, part: &Transaction<'_>, is_read: IsRead<'_>) -> bool {
        if !self.is_serving()
            || !self.raft.commits_alone(0)
            || self.is_applying()
            || self.proposals.may_change(&self.raft, is_read)
        {
            return false;
        }
        if !self.locks().accepts_any_key() {
            let op = Op::Transaction(part.clone());
            if self.locks().blocks_write(&op) || self.machine.routing_error(&op).is_some() {
                return false;
            }
        }
        let time = self.clock.time(env).max(self.machine.time());
        let Some(keyspace) = self.machine.keyspace_mut() else { return false };
        part.deadline.is_none_or(|deadline| time < deadline)
            && part.watched.iter().all(|Watched { database, key, version }| {
                keyspace.version(*database, key, time).is_unchanged_since(*version)
            })
    }
}

impl Proposals {
    /// Whether an operation that isn't applied yet may change a key that was read.
    pub(super) fn may_change(&self, raft: &Raft, is_read: IsRead<'_>) -> bool {
        self.any_op(raft, |op| changes(op, is_read))
    }
}

/// Whether an operation may change a key that was read. In doubt, true.
fn changes(op: &Op<'_>, is_read: IsRead<'_>) -> bool {
    match op {
        Op::Command(_) | Op::Wakeup { .. } | Op::Transaction(_) => {
            !visit_locks(op, &mut |database, key, mode| {
                mode == Mode::Shared || key.is_some_and(|key| !is_read(database, key))
            })
        }
        Op::Expire(keys) => keys.iter().any(|(database, key)| is_read(*database, key)),
        Op::Evict(keys) => keys.iter().any(|evicted| is_read(evicted.database, evicted.key)),
        Op::Tick | Op::Reject(_) | Op::Digest(_) => false,
        _ => true,
    }
}
