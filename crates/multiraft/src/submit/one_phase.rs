//! One-phase commit. If this node is the only member of every shard of a transaction, the shards share one
//! WAL and a single write decides for all of them. Each shard logs its part as an ordinary operation, without
//! locks, undo record or outcome entry; an atomic batch marker in the WAL makes the entries count all or none
//! (`docs/decisions/0022-one-phase-commit.md`).
//!
//! Invariant: no shard is given its part unless every shard is certain to execute its own part. Everything
//! that could reject a part is checked first; in case of doubt, two-phase commit is used.

use crate::groups::MultiRaft;
use crate::replica::validation::IsRead;
use base::{GroupId, OrdMap};
use env::request::Waiter;
use env::{Env, Io};
use shard::op::{Op, Transaction, WriteSet, decode_op, encode_op};

/// Each shard's part: an encoded, unconditional transaction.
pub type Parts = OrdMap<GroupId, Vec<u8>>;

/// Whether a part's write set can be logged without the rest of the part.
fn is_plain(part: &Transaction<'_>) -> bool {
    part.listings.is_empty()
        && part.commands.is_empty()
        && part.receipts.is_empty()
        && part.checkpoint.is_none()
        && part.write_set.iter().flat_map(WriteSet::copied_keys).next().is_none()
}

impl MultiRaft {
    /// Whether all parts are certain to be executed if they are proposed now.
    pub fn can_commit_one_phase(&mut self, io: &mut Io, parts: &Parts) -> bool {
        // Memory is reserved last, because a reservation isn't released. Evictions that it causes precede the
        // parts in the shards' logs.
        self.can_commit_parts(io.env, parts)
            && (!self.shared.needs_admission(io.env)
                || self.admit_parts(io, parts) && self.can_commit_parts(io.env, parts))
    }

    /// Validates an optimistic transaction for a one-phase commit. Returns its parts without their
    /// conditions, if the conditions are certain to hold and the parts are certain to be executed. `is_read`
    /// tells which keys the transaction has read.
    pub fn validate_for_one_phase(
        &mut self,
        io: &mut Io,
        parts: &OrdMap<GroupId, Transaction<'_>>,
        is_read: IsRead<'_>,
    ) -> Option<Parts> {
        let are_current = |this: &mut Self, env: &Env| {
            parts.iter().all(|(group, part)| {
                this.replica_mut(*group).is_some_and(|replica| replica.is_current(env, part, is_read))
            })
        };
        if !(are_current(self, io.env) && parts.values().all(is_plain)) {
            return None;
        }
        let encode = |(group, part): (&GroupId, &Transaction<'_>)| {
            let write_set = part.write_set?;
            let mut bytes = Vec::with_capacity(write_set.len() + 16);
            let plain =
                Transaction { write_set: Some(write_set), epoch: part.epoch, ..Transaction::default() };
            encode_op(&mut bytes, &Op::Transaction(plain));
            Some((*group, bytes))
        };
        let writes = parts.iter().filter_map(encode).collect();
        // Admission may have evicted a key that was read.
        let can_commit = self.can_commit_one_phase(io, &writes)
            && (!self.shared.needs_admission(io.env) || are_current(self, io.env));
        can_commit.then_some(writes)
    }

    fn can_commit_parts(&self, env: &Env, parts: &Parts) -> bool {
        // A metered command might overdraw its allowance on one shard and succeed on the others.
        let is_metered = |part: &Vec<u8>| decode_op(&mut &part[..]).is_ok_and(|op| op.may_be_metered());
        if self.shared.memory.may_grant(env) && parts.values().any(is_metered) {
            return false;
        }
        // During a database drop, the fence may be in one shard's log and not yet in another's.
        !env.disk().is_full()
            && !self.view.has_closing_database
            && parts.values().all(|part| part.len() <= env.unsplit_bytes_max())
            && parts.iter().all(|(group, part)| {
                self.replica(*group).is_some_and(|replica| replica.can_commit_alone(part))
            })
    }

    fn admit_parts(&mut self, io: &mut Io, parts: &Parts) -> bool {
        parts.iter().all(|(group, part)| {
            self.evictor().free_memory(io);
            let replica = self.replicas.get_mut(*group);
            let op = decode_op(&mut &part[..]).ok();
            replica.zip(op).is_some_and(|(replica, op)| {
                replica.admission().admit(&mut self.shared.context(io), &op).is_ok()
            })
        })
    }

    /// Persists all parts in one atomic WAL write. `waiter` receives each part's result.
    pub fn commit_one_phase(&mut self, io: &mut Io, waiter: Waiter, parts: &Parts) {
        base::mark!("a_transaction_commits_in_one_phase");
        io.env.counters_mut().transactions.in_one_phase += 1;
        io.env.append_to_wal(storage::Op::AtomicMarker);
        for (group, part) in parts {
            let replica = self.replicas.get_mut(*group).expect("the caller has just checked the replica");
            replica.write_and_persist(&mut self.shared.context(io), waiter, part);
        }
    }
}
