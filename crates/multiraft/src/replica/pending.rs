//! Lets a batch of scripts read the values that this leader has proposed, and propose its own writes right
//! behind those proposals (`docs/decisions/0056-pending-state.md`).
//!
//! Invariant: such writes are proposed by this leader at once, or dropped. Under another leader, the same
//! revision would mean another value.

use super::entry_bounds::HEADROOM_BYTES;
use super::validation::IsRead;
use crate::groups::{MultiRaft, Replicas};
use crate::submit::local_leader;
use base::{GroupId, Index, Payload, UnixMillis};
use env::Io;
use env::request::{Outcome, Waiter};
use shard::errors::RequestError;
use shard::lock_set::DatabaseKey;
use shard::op::Op;
use shard::workspace::read_set::FetchedKey;

/// With more bytes in flight than this, the pending state isn't computed.
const REPLAY_BYTES_MAX: usize = 1 << 20;

impl Replicas {
    /// Whether this node leads a shard, and one of its operations in flight may change a key that was read.
    pub fn has_pending_change(&self, group: GroupId, is_read: IsRead<'_>) -> bool {
        self.get(group)
            .is_some_and(|it| it.is_shard() && it.is_serving() && it.proposals.may_change(&it.raft, is_read))
    }
}

impl MultiRaft {
    /// Proposes the open batch. Returns each of `keys` that the entries in flight may write, with the value
    /// that it will have afterwards. Returns `None` if these values are in doubt.
    pub fn peek_pending(
        &mut self,
        io: &mut Io,
        group: GroupId,
        keys: &[DatabaseKey],
        now: UnixMillis,
    ) -> Option<Vec<FetchedKey>> {
        self.preserve_order(io, group);
        let can_peek = self.replicas.can_peek(io.env, group);
        let replica = local_leader(&mut self.replicas, &self.forwarders, group).filter(|it| {
            can_peek && it.raft.accepts(HEADROOM_BYTES) && !it.proposals.misses_batch_end(&it.raft)
        })?;
        replica.propose(&mut self.shared.context(io));
        self.shared.dirty.push(group);
        let batch = |index| match &replica.raft.log().get(Index(index))?.payload {
            Payload::Command(batch) => Some(&batch[..]),
            _ => None,
        };
        let entries: Vec<&[u8]> = (replica.machine.applied().0 + 1..=replica.raft.last_index().0)
            .map(batch)
            .collect::<Option<_>>()?;
        if entries.iter().map(|entry| entry.len()).sum::<usize>() > REPLAY_BYTES_MAX {
            return None;
        }
        let keys = keys.iter().map(|(database, key)| (*database, &key[..])).collect();
        replica.machine.peek_pending(&entries, &keys, now, io.env.config().inline_work_bytes_max)
    }

    /// Proposes a small write that depends on the values which `peek_pending` has just returned, or rejects
    /// the write.
    pub fn write_after_pending(&mut self, io: &mut Io, group: GroupId, waiter: Waiter, op: &Op<'_>) {
        let cx = &mut self.shared.context(io);
        let replica = local_leader(&mut self.replicas, &self.forwarders, group);
        let Some(replica) = replica.filter(|it| !it.locks().blocks_write(op) && !cx.env.disk().is_full())
        else {
            return cx.complete(group, waiter, Outcome::Rejected(RequestError::Contention));
        };
        if cx.shared.needs_admission(cx.env)
            && let Err(rejection) = replica.admission().admit(cx, op)
        {
            return cx.complete(group, waiter, Outcome::Rejected(rejection));
        }
        replica.proposals.pending_reader = waiter;
        replica.write(cx, waiter, op);
        replica.propose(cx);
    }
}
