//! The pessimistic fallback. An optimistic transaction whose keys keep changing would starve; one client that
//! writes continuously is enough. After repeated conflicts it therefore takes shared locks on its keys before
//! reading them. Its commit then takes over those locks, ahead of all waiting transactions.
//!
//! Only liveness depends on the locks. Versions are validated as usual, so locks that time out because the
//! transaction or its node was slow do no harm.

use super::txn::{Remainder, Stage, Thread, TxnKind};
use crate::commit::CommitOwner;
use crate::coordinator::Coordinator;
use base::{Duration, GroupId};
use env::{Env, Io};
use multiraft::MultiRaft;
use shard::lock_set;
use std::collections::BTreeMap;
use twophase::coordinator::Input;
use twophase::{Lock, Locks, Mode};

/// A transaction locks its keys after this many consecutive conflicts.
const CONFLICTS_MAX: u32 = 2;

/// A slower attempt on a worker doesn't count towards locking: forwarding sessions wait only for young locks,
/// so other clients' pipelined writes would get `TRYAGAIN`. One on the engine's thread always counts. It is
/// slow only because it has waited, mostly for the locks of others.
const ATTEMPT_TIME_MAX: Duration = Duration::from_millis(50);

/// How long the transaction waits for its locks.
const LOCK_TIMEOUT: Duration = Duration::from_millis(600);

impl Coordinator {
    /// Retries a transaction whose keys changed before it could commit.
    pub(super) fn handle_occ_conflict(&mut self, io: &mut Io, raft: &mut MultiRaft, id: u64) {
        if self.return_short_pipelines(io, id) {
            return self.finish_occ(io, raft, id, Vec::new(), Remainder::Again);
        }
        if let Some(txn) = self.occ.txns.get_mut(&id) {
            txn.has_lacked_shard = false;
            // Any new key conflicts with KEYS, SCAN or DBSIZE, so they lock at once.
            let has_listed = txn
                .attempt
                .workspace
                .as_ref()
                .is_some_and(|workspace| workspace.listed_databases().next().is_some());
            txn.conflicts = match io.env.now().since(txn.attempt.since) {
                _ if has_listed => CONFLICTS_MAX,
                // Another upload without locks would be costly, and as likely to conflict.
                _ if txn.attempt.is_large && txn.thread == Thread::Engine => CONFLICTS_MAX,
                took if txn.thread == Thread::Engine || took <= ATTEMPT_TIME_MAX => txn.conflicts + 1,
                _ => 0,
            };
        }
        self.retry_occ(io, raft, id);
    }

    /// Requests locks on the read plan's keys if the transaction has conflicted often enough. Returns whether
    /// it did.
    pub(super) fn lock_occ_keys(&mut self, env: &mut Env, raft: &MultiRaft, id: u64) -> bool {
        let Some(txn) = self.occ.txns.get(&id).filter(|txn| {
            txn.conflicts >= CONFLICTS_MAX || matches!(txn.kind, TxnKind::Page { locks: true })
        }) else {
            return false;
        };
        let mut locks = BTreeMap::<GroupId, Vec<Lock>>::new();
        for (database, key) in txn.read_plan.keys.keys() {
            let lock = Lock { database: *database, key: Some(key.clone()), mode: Mode::Shared };
            locks.entry(raft.view().group_of(*database, key)).or_default().push(lock);
        }
        for database in &txn.listed {
            for group in raft.view().groups_of(*database) {
                locks.entry(group).or_default().push(Lock {
                    database: *database,
                    key: None,
                    mode: Mode::Shared,
                });
            }
        }
        // The local group never takes part in cross-shard transactions.
        if locks.is_empty() || locks.contains_key(&raft.view().local_group) {
            return false;
        }
        base::mark!("occ_locks_keys");
        let (last_slots, epoch) = (raft.view().slots.last_slots(), txn.epoch());
        let part = |(group, locks)| {
            (group, lock_set::freeze_part(Locks::new(locks), last_slots.get(&group).copied(), epoch))
        };
        let ticket = self.begin_commit(env, CommitOwner::KeyLocks(id), 0);
        if let Some(txn) = self.occ.txns.get_mut(&id) {
            (txn.stage, txn.lock_id) = (Stage::Locking, Some(ticket));
        }
        let (parts, deadline) = (locks.into_iter().map(part).collect(), env.now() + LOCK_TIMEOUT);
        self.step_coordinator(env, Input::Freeze { ticket, parts, deadline });
        true
    }

    /// The locks are held, or couldn't be acquired. The attempt continues either way.
    pub(crate) fn handle_occ_locked(&mut self, io: &mut Io, raft: &mut MultiRaft, id: u64, ticket: u64) {
        if self.occ.txns.get(&id).is_some_and(|txn| txn.lock_id == Some(ticket)) {
            self.begin_reading(io, raft, id);
        }
    }

    /// Releases the transaction's locks, or cancels the request for them.
    pub(super) fn unlock_occ_keys(&mut self, env: &Env, id: u64) {
        if let Some(ticket) = self.occ.txns.get_mut(&id).and_then(|txn| txn.lock_id.take()) {
            self.step_coordinator(env, Input::Unfreeze { ticket });
        }
    }
}
