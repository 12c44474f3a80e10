//! The pessimistic fallback. An optimistic transaction whose keys keep changing would starve; one client that
//! writes continuously is enough. After conflicts, a transaction therefore takes update locks on its keys
//! before reading them, and renews the locks while it runs. Its commit then takes the locks over, ahead of
//! all waiting transactions.
//!
//! Only liveness depends on the locks. Versions are validated as usual, so locks that time out because the
//! transaction or its node was slow do no harm. A hash whose fields keep expiring is locked against readers
//! too, and the commit validates that this lock hasn't lapsed.

use super::footprint::Footprint;
use super::txn::{OccTxn, Remainder, Run, Stage, TxnKind};
use crate::commit::CommitOwner;
use crate::coordinator::Coordinator;
use base::{Duration, GroupId, OrdMap, Time};
use catalog::state::databases::is_consistent;
use env::{Env, Io};
use multiraft::MultiRaft;
use shard::errors::RequestError;
use shard::lock_set;
use shard::scripting::step::Step;
use twophase::coordinator::Input;
use twophase::{Lock, Locks, Mode};

/// A transaction locks its keys after this many conflicts, or after one if an attempt is costly.
pub(super) const CONFLICTS_MAX: u32 = 2;

/// An attempt counts as long if it spends more than this time on workers. No forwarding session or batch
/// waits for the locks of a long attempt.
const LONG_AFTER: Duration = Duration::from_millis(50);

/// A transaction's locks are renewed for twice the duration of its longest attempt so far, plus this margin.
const RENEWAL_MARGIN: Duration = Duration::from_secs(1);

/// A request on a worker that has more keys than this locks whole databases instead, because its locks must
/// fit into one log operation.
const KEY_LOCKS_MAX: usize = 20_000;

/// How long a page waits for its locks.
const PAGE_LOCK_TIMEOUT: Duration = Duration::from_millis(600);

/// A node's short requests wait this long for a long attempt without locks, which may spare the long request
/// a second attempt.
const UNLOCKED_WAIT_MAX: Duration = Duration::from_millis(200);

/// Whether a wait for locks has lasted longer than a single holder would keep them.
fn is_long_queue(env: &Env, since: Time) -> bool {
    env.now().since(since) > LONG_AFTER + env.round_trips().max().unwrap_or_default() * 3
}

impl OccTxn {
    /// Whether the transaction is a request on a worker that has taken no locks.
    pub(super) fn runs_unlocked(&self) -> bool {
        self.is_request_on_worker() && self.lock_id.is_none()
    }

    /// Whether this node's short requests on the same keys must wait for this transaction. Unless the
    /// transaction has locks that last, a stream of short requests would abort it forever.
    pub(super) fn holds_back_batches(&self, env: &Env) -> bool {
        let is_slow = self.attempt.since.is_some_and(|since| env.now().since(since) >= UNLOCKED_WAIT_MAX);
        !(self.runs_unlocked() && is_slow && is_consistent(self.database()))
    }

    /// The input that renews the transaction's locks. `None` if the transaction has no locks, or if its
    /// attempt has run for so long that it may be endless.
    fn renewal(&self, env: &Env) -> Option<Input> {
        let ticket = self.lock_id.filter(|_| !self.is_page())?;
        let is_in_time = |since| env.now().since(since) < self.longest_attempt * 2 + RENEWAL_MARGIN;
        let computes_long = self.worker_time > LONG_AFTER * self.retries;
        // A large commit counts as long, because a forwarding session that waited for its locks would hold up
        // the commit's own upload.
        let is_long = computes_long || self.attempt.is_large;
        self.attempt.since.is_none_or(is_in_time).then_some(Input::Renew { ticket, is_long })
    }

    /// Counts a conflict, and decides what the next attempt locks.
    fn record_conflict(&mut self, env: &Env) {
        (self.conflicts, self.retry_cause) = (self.conflicts + 1, RequestError::Contention);
        let workspace = self.attempt.workspace.as_deref();
        // The leader's clock may be ahead of this node's clock.
        let latest = env.agreed_wall().plus(env.config().clock_skew_max.as_millis() as u64);
        let has_passed = |at| at <= env.agreed_wall() || at <= latest && self.conflicts > CONFLICTS_MAX;
        let deadlines = workspace.into_iter().flat_map(|it| it.field_deadlines());
        self.expiring_hashes.extend(deadlines.filter(|(_, at)| has_passed(*at)).map(|(key, _)| key));
        // Any new key conflicts with KEYS, SCAN or DBSIZE.
        let has_listed = workspace.is_some_and(|it| it.listed_databases().next().is_some());
        let is_slow = self.attempt.since.is_some_and(|since| env.now().since(since) > LONG_AFTER);
        if has_listed || is_slow || self.attempt.is_large || self.is_request_on_worker() {
            self.conflicts = self.conflicts.max(CONFLICTS_MAX);
        }
        // The transaction's keys differ from one attempt to the next, so only a lock on the database covers
        // them.
        if let (TxnKind::Alone(_), Some(_), Some(workspace)) = (self.kind, self.lock_id, workspace) {
            let unlocked =
                workspace.accessed_keys().filter(|(key, _)| !self.read_plan.keys.contains_key(key));
            self.whole_databases.extend(unlocked.map(|((database, _), _)| database));
        }
    }
}

impl Coordinator {
    /// Retries a transaction whose keys changed before it could commit.
    pub(super) fn handle_occ_conflict(&mut self, io: &mut Io, raft: &mut MultiRaft, id: u64) {
        if self.return_short_pipelines(io, id) {
            return self.finish_occ(io, raft, id, Vec::new(), Remainder::Again);
        }
        self.occ.txns.entry(id).and_modify(|txn| txn.record_conflict(io.env));
        self.retry_occ(io, raft, id);
    }

    /// Records that the commit `ticket` of a transaction waits for a lock.
    pub(crate) fn record_queued_commit(&mut self, now: Time, id: u64, ticket: u64) {
        if let Some(txn) = self.occ.txns.get_mut(&id).filter(|txn| txn.lock_id.is_none() && txn.is_batch()) {
            txn.attempt.queued_commit.get_or_insert((ticket, now));
        }
    }

    /// Cancels the commits of batches that have queued long for a lock, so that the batches lock their keys
    /// first. The transactions ahead will change the keys, so such a commit would only fail at its turn and
    /// queue again.
    pub(super) fn cancel_queued_commits(&mut self, env: &Env) {
        let tickets = Vec::from_iter(self.occ.txns.values_mut().filter_map(|txn| {
            let (ticket, _) = txn.attempt.queued_commit.take_if(|(_, since)| is_long_queue(env, *since))?;
            txn.conflicts = CONFLICTS_MAX;
            Some(ticket)
        }));
        tickets.into_iter().for_each(|ticket| self.step_coordinator(env, Input::Cancel { ticket }));
    }

    /// Releases the locks of short requests that have waited long to read further keys. The holder of the
    /// further keys may be waiting for these locks, and otherwise only a timeout would end the deadlock.
    pub(super) fn release_blocked_locks(&mut self, env: &Env) {
        let blocked = self.occ.txns.iter().filter(|(_, txn)| {
            matches!(txn.stage, Stage::Fetching(_))
                && txn.attempt.reads_unlocked_since.is_some_and(|since| is_long_queue(env, since))
                && !txn.is_request_on_worker()
                && txn.expiring_hashes.is_empty()
        });
        Vec::from_iter(blocked.map(|(id, _)| *id)).into_iter().for_each(|id| self.unlock_occ_keys(env, id));
    }

    /// Renews the locks of the transactions that haven't been killed.
    pub(super) fn renew_occ_locks(&mut self, env: &Env) {
        if base::bug!(env.config().bugs.locks_are_not_renewed) {
            return;
        }
        let alive = self.occ.txns.iter().filter(|(id, _)| !self.scripts.is_killed(**id));
        for input in Vec::from_iter(alive.filter_map(|(_, txn)| txn.renewal(env))) {
            self.step_coordinator(env, input);
        }
    }

    /// Takes the runs that need a long script's keys out of a batch, so that the batch needn't wait for the
    /// script. Returns whether the batch is now empty.
    pub(super) fn return_locked_runs(&mut self, io: &mut Io, raft: &MultiRaft, id: u64) -> bool {
        let Some(txn) = self.occ.txns.get_mut(&id) else { return false };
        let TxnKind::Batch(batch_key) = txn.kind else { return false };
        let is_locked = |step: &Step| {
            let database = step.request.database;
            let leader = |key| raft.replica(raft.view().group_of(database, key));
            step.may_write()
                && step
                    .keys()
                    .into_iter()
                    .any(|key| leader(key).is_some_and(|it| it.is_locked_long(database, key)))
        };
        if batch_key.is_blocking || !raft.has_long_locks(io.env) {
            return false;
        }
        let locked = txn.take_runs_if(|run: &Run| run.steps.iter().any(is_locked));
        let is_empty = txn.members.is_empty();
        locked.into_iter().for_each(|run| self.return_run(io, run, Vec::new(), Remainder::Alone));
        is_empty
    }

    /// Makes a new batch lock its declared keys at once, if the previous batch had to queue for these keys.
    fn anticipate_conflict(&mut self, env: &Env, id: u64) {
        let Some(txn) = self.occ.txns.get_mut(&id) else { return };
        let TxnKind::Batch(key) = txn.kind else { return };
        if txn.retries == 0 && self.occ.batch_queues.expects_conflict(key, &txn.steps) {
            base::mark!("batch_locks_at_once");
            txn.conflicts = CONFLICTS_MAX;
            self.occ.batch_queues.overlap(key, id, Footprint::of_steps(&txn.steps));
            txn.read_plan = txn.declared_keys(env.config().round_trip_bytes, |_, _| true);
        }
    }

    /// Requests locks on the read plan's keys if the transaction has conflicted often enough. Returns whether
    /// locks were requested.
    pub(super) fn lock_occ_keys(&mut self, env: &mut Env, raft: &MultiRaft, id: u64) -> bool {
        self.anticipate_conflict(env, id);
        let Some(txn) = self.occ.txns.get(&id).filter(|txn| {
            txn.conflicts >= CONFLICTS_MAX || matches!(txn.kind, TxnKind::Page { locks: true })
        }) else {
            return false;
        };
        let mut locks = OrdMap::<GroupId, Vec<Lock>>::new();
        let mut databases = txn.whole_databases.clone();
        if txn.is_request_on_worker() && txn.read_plan.keys.len() > KEY_LOCKS_MAX {
            databases.extend(txn.read_plan.keys.keys().map(|(database, _)| *database));
        }
        for (database, key) in txn.read_plan.keys.keys().filter(|(database, _)| !databases.contains(database))
        {
            let lock = Lock { database: *database, key: Some(key.clone()), mode: Mode::Shared };
            locks.entry(raft.view().group_of(*database, key)).or_default().push(lock);
        }
        for (database, key) in &txn.expiring_hashes {
            let lock = Lock { database: *database, key: Some(key.clone()), mode: Mode::Exclusive };
            locks.entry(raft.view().group_of(*database, key)).or_default().push(lock);
        }
        for database in &databases {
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
        let mode = if txn.steps.iter().any(Step::may_write) { Mode::Exclusive } else { Mode::Shared };
        for locks in locks.values_mut() {
            locks.extend(Vec::from_iter(locks.iter().map(|lock| lock.for_update(mode))));
        }
        let timeout = match txn.kind {
            // A batch needs no shorter timeout, because it leaves the lock queue when it is split.
            TxnKind::Alone(_) | TxnKind::Batch(_) => env.config().request_timeout,
            TxnKind::Page { .. } => PAGE_LOCK_TIMEOUT,
        };
        let (last_slots, epoch) = (raft.view().slots.last_slots(), txn.epoch());
        let part = |(group, locks)| {
            (group, lock_set::freeze_part(Locks::new(locks), last_slots.get(&group).copied(), epoch))
        };
        let ticket = self.begin_commit(env, CommitOwner::KeyLocks(id), 0);
        if let Some(txn) = self.occ.txns.get_mut(&id) {
            (txn.stage, txn.lock_id) = (Stage::Locking(env.now()), Some(ticket));
        }
        let (parts, deadline) = (locks.into_iter().map(part).collect(), env.now() + timeout);
        self.step_coordinator(env, Input::Freeze { ticket, parts, deadline });
        true
    }

    /// Handles the end of a request for locks. The attempt continues whether or not the locks were acquired.
    pub(crate) fn handle_occ_locked(&mut self, io: &mut Io, raft: &mut MultiRaft, id: u64, ticket: u64) {
        let Some(txn) = self.occ.txns.get(&id).filter(|txn| txn.lock_id == Some(ticket)) else { return };
        if let (TxnKind::Batch(key), &Stage::Locking(since)) = (txn.kind, &txn.stage) {
            let has_queued = is_long_queue(io.env, since);
            self.occ.batch_queues.record_locks(
                io.env.now(),
                key,
                has_queued.then(|| Footprint::of_steps(&txn.steps)),
            );
            if has_queued {
                self.share_locks(io.env, key, id);
                if self.return_settled_runs(io, raft, id) {
                    return self.finish_occ(io, raft, id, Vec::new(), Remainder::Again);
                }
            }
        }
        self.begin_reading(io, raft, id);
    }

    /// Releases the transaction's locks, or cancels the request for them.
    pub(super) fn unlock_occ_keys(&mut self, env: &Env, id: u64) {
        if let Some(ticket) = self.occ.txns.get_mut(&id).and_then(|txn| txn.lock_id.take()) {
            self.step_coordinator(env, Input::Unfreeze { ticket });
            self.step_coordinator(env, Input::Cancel { ticket });
        }
    }
}
