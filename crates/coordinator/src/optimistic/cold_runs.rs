//! Keeps requests that need cold values out of the other requests' batches, which would wait for the disk
//! with them. They have batch queues of their own, and so still share their loads and commits.

use super::txn::{Remainder, Run, TxnKind};
use crate::coordinator::Coordinator;
use env::Io;
use multiraft::MultiRaft;
use shard::op::FetchLevel;
use shard::scripting::execute::Execution;
use shard::scripting::step::Step;
use shard::workspace::Halt;

/// Whether a run names a key whose value is cold at this node.
pub(super) fn names_cold_key(raft: &MultiRaft, run: &Run) -> bool {
    let is_cold =
        |step: &Step| step.keys().iter().any(|key| raft.cold_bytes(step.request.database, key).is_some());
    raft.has_value_caches() && run.steps.iter().any(is_cold)
}

impl Coordinator {
    /// If a batch has met cold values after all, ends it and queues its runs again. Returns whether it has.
    pub(super) fn separate_cold_runs(
        &mut self,
        io: &mut Io,
        raft: &mut MultiRaft,
        id: u64,
        execution: &Execution,
    ) -> bool {
        let Some(Halt::Missing(needs)) = &execution.halt else { return false };
        // One that is repeated would lose its count of conflicts, and never take locks.
        let Some(txn) = self.occ.txns.get_mut(&id).filter(|txn| txn.retries == 0) else { return false };
        let TxnKind::Batch(batch_key) = txn.kind else { return false };
        let cold_key = batch_key.with_cold_values();
        let mut values = needs.keys.iter().filter(|(_, level)| **level > FetchLevel::Metadata);
        if cold_key == batch_key
            || !values.any(|((database, key), _)| raft.cold_bytes(*database, key).is_some())
        {
            return false;
        }
        base::mark!("cold_runs_leave_their_batch");
        let (mut others, mut first) = (Vec::new(), 0);
        for run in txn.take_runs() {
            let steps = first..first + run.steps.len();
            first = steps.end;
            match execution.lacking_steps.range(steps).next() {
                Some(_) => self.occ.batch_queues.push(cold_key, run),
                None => others.push(run),
            }
        }
        self.occ.batch_queues.push_front(batch_key, others);
        self.finish_occ(io, raft, id, Vec::new(), Remainder::Again);
        true
    }
}
