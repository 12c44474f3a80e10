//! Applies a log outside a running node: for a restore, a recovery, or the export of a stopped node.

use super::StateMachine;
use super::execute::Execution;
use crate::op::BadBatch;
use base::codec::Encode;
use base::{Entry, Payload};
use twophase::{Decision, Operation, TxId};

impl StateMachine {
    /// Applies the next entry, and discards its results.
    pub fn replay(&mut self, entry: &Entry) -> Result<(), BadBatch> {
        while !self.prepare_apply(entry) {}
        match &entry.payload {
            Payload::Empty => self.apply_empty(entry.index),
            Payload::Config(_) => self.skip(entry.index),
            Payload::Command(batch) => self.apply(entry.index, batch, |_, _, _, _| {})?,
        }
        self.take_ready();
        self.take_crdt_events();
        Ok(())
    }

    /// Commits or aborts a prepared transaction without a log entry. Does nothing if `id` isn't prepared.
    pub fn resolve_prepared(&mut self, id: TxId, decision: Decision) {
        let Some(participants) = self.txns.prepared(id).cloned() else { return };
        let resolve = Operation::Resolve { id, participants, decision, has_results: true };
        let execution = Execution { now: self.time, seed: 0, spending: None };
        self.apply_txn_op(&resolve.to_bytes(), execution, None).expect("the operation was just encoded");
        self.take_ready();
    }
}
