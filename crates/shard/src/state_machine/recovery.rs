//! Prepares a shard's state for a new cluster, which replaces the cluster that wrote the state.

use super::StateMachine;

impl StateMachine {
    /// Drops everything that refers to the old cluster's nodes, transactions, closings, jobs and indexes.
    /// The new catalog may be older than this state, and give out their ids again.
    ///
    /// # Panics
    /// If a transaction is still prepared.
    pub fn forget_cluster(&mut self) {
        base::invariant!("all transactions are resolved", self.txns.all_prepared().next().is_none());
        (self.txns, self.sessions, self.receipts, self.flush_marks, self.spending_history) =
            Default::default();
        (self.fences, self.mapping, self.uploads, self.jobs) = Default::default();
    }
}
