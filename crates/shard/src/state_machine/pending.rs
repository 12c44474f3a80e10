//! The pending state: the values that some keys will have once a leader's entries in flight are applied
//! (`docs/decisions/0056-pending-state.md`). The operations that affect those keys are replayed on a fork.
//!
//! Invariant: a replay gives exactly the values that `apply` will give, or no result at all. A wrong value
//! would carry the right version, so validation could not detect it.

use super::StateMachine;
use super::execute::{Attached, Execution, run_command, run_transaction};
use super::fork::keys_of;
use super::read::peek_key;
use crate::lock_set::visit_locks;
use crate::op::{BatchReader, FetchKey, FetchLevel, Op, RequestId, seed_of};
use crate::workspace::read_set::FetchedKey;
use base::codec::Decode;
use base::{DatabaseId, OrdSet, Revision, UnixMillis};
use bytes::Bytes;
use twophase::{Mode, Operation};

type Keys<'a> = OrdSet<(DatabaseId, &'a [u8])>;

/// An operation in flight, with the revision, time and seed that its entry gives it.
struct PendingOp<'a> {
    op: Op<'a>,
    from: Option<RequestId>,
    revision: Revision,
    time: UnixMillis,
    seed: u64,
    /// Whether the operation may exceed its memory. That depends on all earlier operations, so it isn't
    /// replayed.
    is_metered: bool,
}

impl StateMachine {
    /// Predicts the state after `entries` of each `wanted` key that those entries may write. Returns `None`
    /// if the prediction is uncertain, or if one operation has more work than `work_max`.
    pub fn peek_pending<'a>(
        &mut self,
        entries: &[&'a [u8]],
        wanted: &Keys<'a>,
        now: UnixMillis,
        work_max: u64,
    ) -> Option<Vec<FetchedKey>> {
        let ops = self.decode_pending(entries)?;
        let (mut keys, mut written, mut needed) = (wanted.clone(), Keys::new(), Vec::new());
        for pending in ops.iter().rev() {
            let is_skipped = base::bug!(self.bugs.pending_state_skips_writes) && !needed.is_empty();
            if may_write(&pending.op, &keys) && !is_skipped {
                keys.extend(keys_of(&pending.op, |_| true)?);
                written.extend(keys_of(&pending.op, |mode| mode == Mode::Exclusive)?);
                needed.push(pending);
            }
        }
        let is_certain = self.available.is_none()
            && self.admits_all(ops.iter().filter_map(|it| it.from))
            && keys.iter().all(|(database, key)| self.txns.allows(*database, Some(key), Mode::Exclusive))
            && !keys
                .iter()
                .any(|(database, key)| self.keyspace().is_some_and(|it| it.is_cold(*database, key)))
            && !ops.iter().any(|it| may_interfere(&it.op, &keys))
            && needed.iter().all(|it| {
                !it.is_metered && self.rejection_of(&it.op).is_none() && !self.is_long_write(&it.op, work_max)
            });
        let mut fork = self.keyspace().filter(|_| is_certain)?.fork(keys, self.revision());
        for &PendingOp { ref op, revision, time, seed, .. } in needed.into_iter().rev() {
            fork.set_revision(revision);
            let (execution, reply) = (Execution { now: time, seed, spending: None }, &mut Vec::new());
            match op {
                Op::Command(command) => _ = run_command(&mut fork, None, command, false, execution, reply),
                Op::Wakeup { invocation, .. } => {
                    _ = run_command(&mut fork, None, invocation, true, execution, reply)
                }
                // Receipts and checkpoints depend on state that a fork lacks. A watch on a missing key does
                // too, because other keys may share that watch.
                Op::Transaction(txn)
                    if txn.receipts.is_empty()
                        && txn.checkpoint.is_none()
                        && txn.watched.iter().all(|it| it.version == it.version.without_watch()) =>
                {
                    run_transaction(&mut fork, Attached::default(), txn, true, execution, reply);
                }
                _ => return None,
            }
        }
        let time = ops.last()?.time;
        let peek = |&(database, key)| {
            peek_key(&mut fork, time, FetchKey { database, key, level: FetchLevel::Value }, now)
        };
        wanted.intersection(&written).map(peek).collect()
    }

    fn decode_pending<'a>(&self, entries: &[&'a [u8]]) -> Option<Vec<PendingOp<'a>>> {
        let (mut ops, mut index, mut time) = (Vec::new(), self.applied, self.time);
        for entry in entries {
            let (mut batch, first) = (BatchReader::new(entry).ok()?, ops.len());
            (index, time) = (index.next(), time.max(batch.time));
            while let Some((from, op)) = batch.next().ok()? {
                let seed = seed_of(batch.seed, (ops.len() - first) as u64);
                let is_metered = batch.grant.is_some() && op.may_be_metered();
                ops.push(PendingOp { op, from, revision: self.revision_at(index), time, seed, is_metered });
            }
        }
        Some(ops)
    }
}

fn may_write<'a>(op: &Op<'a>, keys: &Keys<'a>) -> bool {
    !visit_locks(op, &mut |database, key, mode| {
        mode == Mode::Shared || key.is_some_and(|key| !keys.contains(&(database, key)))
    })
}

/// Whether an operation that the replay leaves out may change or lock these keys, or alter the effect of
/// other operations on them. A Resolve is harmless: it concerns only locked keys, which are never predicted.
fn may_interfere(op: &Op<'_>, keys: &Keys<'_>) -> bool {
    match op {
        Op::Command(_) | Op::Wakeup { .. } | Op::Transaction(_) => false,
        Op::Tick | Op::Reject(_) | Op::Digest(_) | Op::Settle(_) => false,
        Op::Expire(expired) => expired.iter().any(|key| keys.contains(key)),
        Op::Evict(evicted) => evicted.iter().any(|it| keys.contains(&(it.database, it.key))),
        Op::Txn(operation) => match Operation::from_bytes(Bytes::copy_from_slice(operation)) {
            Ok(Operation::Prepare(prepare)) => {
                // The locks of an uploaded part aren't in its Prepare.
                crate::lock_set::decode(&prepare.operations).is_none()
                    || prepare.locks.iter().any(|lock| {
                        lock.key.as_deref().is_none_or(|key| keys.contains(&(lock.database, key)))
                    })
            }
            Ok(
                Operation::TryAbort { .. } | Operation::Resolve { .. } | Operation::AdvanceWatermarks { .. },
            ) => false,
            Err(_) => true,
        },
        Op::Accumulator(_)
        | Op::Catalog(_)
        | Op::Crdt(_)
        | Op::Drop(_)
        | Op::Evaluate(_)
        | Op::Fence { .. }
        | Op::FenceMapping(..)
        | Op::Fetch(..)
        | Op::Jobs(_)
        | Op::RaiseRevisions(_)
        | Op::Scan { .. }
        | Op::Search(_)
        | Op::Split(_)
        | Op::Time(_)
        | Op::Upload(_)
        | Op::Watch(_) => true,
    }
}
