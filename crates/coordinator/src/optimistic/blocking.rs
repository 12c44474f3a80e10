//! Lets a blocking command give up an attempt that it no longer wants, or whose shard has lost its quorum.

use super::txn::Stage;
use crate::coordinator::Coordinator;
use env::Io;
use multiraft::MultiRaft;
use shard::errors::RequestError;

impl Coordinator {
    /// Ends an attempt as not executed, if it is queued or backing off.
    pub fn withdraw_occ_attempt(&mut self, io: &mut Io, raft: &mut MultiRaft, attempt: u64) {
        if self.occ.step_queues.is_waiting(attempt) {
            self.fail_waiting_step_queue(io, attempt);
        } else if let Some(id) = self.txn_of_attempt(attempt, |stage| matches!(stage, Stage::Waiting)) {
            self.fail_occ(io, raft, id, RequestError::Contention);
        }
    }

    /// If an attempt's commit may be in flight, lets the commit continue without blocking the transactions
    /// queued behind it. Returns whether the commit may be in flight.
    pub fn detach_occ_commit(&mut self, io: &mut Io, raft: &mut MultiRaft, attempt: u64) -> bool {
        let Some(id) = self.txn_of_attempt(attempt, |stage| matches!(stage, Stage::Committing(..))) else {
            return self.occ.forwards.has(attempt);
        };
        let queue_keys = self.occ.txns.get_mut(&id).map(|txn| std::mem::take(&mut txn.queue_keys));
        self.leave_queues(io, raft, id, &queue_keys.unwrap_or_default());
        true
    }

    /// The transaction that executes an attempt, if `is_wanted` accepts the transaction's stage.
    fn txn_of_attempt(&self, attempt: u64, is_wanted: impl Fn(&Stage) -> bool) -> Option<u64> {
        let id = self.occ.step_queues.txn_of(attempt)?;
        self.occ.txns.get(&id).filter(|txn| is_wanted(&txn.stage)).map(|_| id)
    }
}
