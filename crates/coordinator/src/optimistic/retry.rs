//! Retries of optimistic transactions, with random exponential backoff, and their timeouts.

use super::footprint::Footprint;
use super::txn::{OccTxn, Stage, TxnKind};
use crate::commit::contention::lock_wait_max;
use crate::coordinator::Coordinator;
use base::Duration;
use env::Env;
use env::Io;
use env::trace::TraceKey;
use env::trace::record::Kind;
use multiraft::MultiRaft;
use shard::errors::RequestError;

/// From this retry on, a transaction backs off first.
const IMMEDIATE_RETRIES: u32 = 3;

/// A batch is split after this many retries: the smaller a read set, the rarer its conflicts.
const BATCH_RETRIES_MAX: u32 = 4;

/// A request on a worker gets this many attempts, however long they run: the first without locks, the second
/// with locks on its keys, and the third with a lock on its database.
const LONG_ATTEMPTS: u32 = 3;

/// The maximum backoff, in milliseconds.
const BACKOFF_MS_MAX: u64 = 64;

impl Coordinator {
    /// Like `retry_occ`, after a shard's error.
    pub(super) fn retry_occ_after(
        &mut self,
        io: &mut Io,
        raft: &mut MultiRaft,
        id: u64,
        error: &RequestError,
    ) {
        // Fail after SWAPDB, because only the steps' gateways know which database numbers their clients
        // selected.
        if *error == RequestError::Swapped {
            self.occ.txns.get(&id).into_iter().for_each(|txn| self.occ.swap_aborts.record(io.env.now(), txn));
            return self.fail_occ(io, raft, id, RequestError::Swapped);
        }
        let cause = match error {
            RequestError::NoQuorum(_) | RequestError::TimedOut | RequestError::LeaderChanged => {
                RequestError::TimedOut
            }
            RequestError::Locked | RequestError::Moved => RequestError::Contention,
            _ => error.clone(),
        };
        self.occ.txns.entry(id).and_modify(|txn| txn.retry_cause = cause);
        self.retry_occ(io, raft, id);
    }

    /// Retries with fresh values, unless the transaction has timed out or its client is gone.
    pub(super) fn retry_occ(&mut self, io: &mut Io, raft: &mut MultiRaft, id: u64) {
        let now = io.env.now();
        let Some(txn) = self.occ.txns.get_mut(&id) else { return };
        base::mark!("occ_retried");
        txn.retries += 1;
        txn.longest_attempt = txn.longest_attempt.max(now.since(txn.attempt.since.unwrap_or(now)));
        io.env.trace(TraceKey::Optimistic(id), None, Kind::Again, txn.retries.into());
        if let Some(workspace) = &txn.attempt.workspace {
            workspace.accessed_keys().for_each(|(key, level)| txn.read_plan.add_key(key, level));
            txn.whole_databases.extend(workspace.listed_databases());
        }
        // Add the declared keys too: the attempt may have ended before it reached them.
        if txn.is_request_on_worker() || txn.read_plan.is_empty() {
            txn.read_plan.merge(txn.declared_keys(io.env.config().round_trip_bytes, |_, _| true));
        }
        let is_over = match txn.kind {
            TxnKind::Batch(_) => txn.retries > BATCH_RETRIES_MAX,
            // An attempt that can't end in time would only hold up the writers.
            TxnKind::Alone(owner) => {
                let ends_after = now.since(txn.began) + txn.worker_time / txn.retries;
                owner.is_gone(io)
                    || txn.is_request_on_worker()
                        && txn.has_script()
                        && ends_after > io.env.config().script_timeout
            }
            TxnKind::Page { locks } => !locks,
        };
        let computed = if txn.retries < LONG_ATTEMPTS { Duration::ZERO } else { txn.worker_time };
        if is_over || now.since(txn.since) + computed >= io.env.config().request_timeout {
            let error = match txn.kind {
                TxnKind::Alone(_) if is_over && txn.has_script() => RequestError::NoTimeForRetry,
                _ => txn.retries_error(),
            };
            return self.fail_occ(io, raft, id, error);
        }
        if let (TxnKind::Batch(key), 1) = (txn.kind, txn.retries) {
            self.occ.batch_queues.overlap(key, id, Footprint::of(txn));
        }
        let backoffs = txn.retries.checked_sub(IMMEDIATE_RETRIES);
        self.end_occ_attempt(io.env, raft, id);
        let Some(backoffs) = backoffs else { return self.begin_occ_attempt(io, raft, id) };
        let max_ms = BACKOFF_MS_MAX.min(1 << backoffs.min(16));
        let backoff = Duration::from_micros(1 + io.env.rng().below(max_ms * 1000));
        self.occ.backoffs.insert((now + backoff, id));
    }

    /// Renews the engine's budget for scripts, and resumes the work that has waited for a reply or a backoff.
    pub fn begin_occ_flush(&mut self, io: &mut Io, raft: &mut MultiRaft) {
        self.occ.flush_began = (io.env.now(), self.scripts.runner.spent());
        self.handle_run_replies(io, raft);
        self.overlap_batches(io.env.now());
        while let Some((at, id)) = self.occ.backoffs.first().copied().filter(|(at, _)| *at <= io.env.now()) {
            self.occ.backoffs.remove(&(at, id));
            self.begin_occ_attempt(io, raft, id);
        }
    }

    /// Times out transactions, and splits batches that are stuck before their commit.
    pub(crate) fn tick_occ(&mut self, io: &mut Io, raft: &mut MultiRaft) {
        self.tick_busy_scripts(io.env);
        self.tick_forwards(io, raft);
        self.renew_occ_locks(io.env);
        self.cancel_queued_commits(io.env);
        self.release_blocked_locks(io.env);
        self.occ.swap_aborts.expire(io.env);
        self.release_held_step_queues(io.env);
        self.tick_memory_queues(io.env);
        let (now, timeout) = (io.env.now(), io.env.config().request_timeout);
        // One of a batch's requests may need a shard that doesn't respond.
        let split_after = lock_wait_max(io.env, raft);
        self.occ.batch_queues.tick(now, raft, split_after);
        let stalled_since = |txn: &OccTxn| match txn.stage {
            Stage::Locking(since) => since,
            _ => txn.lock_id.and(txn.attempt.since).unwrap_or(txn.began),
        };
        let is_late = |txn: &OccTxn| match txn.stage {
            Stage::Committing(..) => false,
            _ if txn.is_batch() => {
                now.since(stalled_since(txn)) >= split_after || now.since(txn.since) >= timeout
            }
            Stage::Waiting if txn.is_queued_attempt() => false,
            // Commands always end, and scripts have `script-timeout`.
            Stage::Runnable | Stage::Running => false,
            Stage::Waiting | Stage::Locking(_) => now.since(txn.since) >= timeout,
            // The queries time out themselves, and name the cause.
            Stage::Fetching(_) => false,
        };
        let is_stopping = raft.service().is_stopping();
        let error_of = |txn: &OccTxn, env: &Env| {
            txn.script_error(env, is_stopping).or_else(|| is_late(txn).then(|| txn.retries_error()))
        };
        let late = self.occ.txns.iter().filter(|(_, txn)| error_of(txn, io.env).is_some());
        for id in late.map(|(id, _)| *id).collect::<Vec<_>>() {
            // Ending one transaction may have started the next.
            let Some(error) = self.occ.txns.get(&id).and_then(|txn| error_of(txn, io.env)) else { continue };
            self.fail_occ(io, raft, id, error);
        }
    }
}
