//! Keeps requests that need cold values out of the other requests' batches, which would wait for the disk
//! with them. They have batch queues of their own, and so still share their loads and commits.

use super::txn::{OccTxn, Remainder, Run, TxnKind};
use crate::coordinator::Coordinator;
use env::{Env, Io};
use multiraft::MultiRaft;
use shard::op::FetchLevel;
use shard::scripting::execute::Execution;
use shard::scripting::step::Step;
use shard::workspace::Halt;
use shard::workspace::needs::Needs;

/// A batch takes no further run once its declared keys have this many cold bytes.
pub(super) const BATCH_COLD_BYTES_MAX: u64 = 4 << 20;

/// The size of the values that a run names, and that are cold at this node.
pub(super) fn cold_bytes(raft: &MultiRaft, run: &Run) -> u64 {
    let of_step = |step: &Step| -> u64 {
        step.keys().iter().filter_map(|key| raft.cold_bytes(step.request.database, key)).sum()
    };
    if raft.has_value_caches() { run.steps.iter().map(of_step).sum() } else { 0 }
}

fn has_cold_value(raft: &MultiRaft, needs: &Needs) -> bool {
    let mut values = needs.keys.iter().filter(|(_, level)| **level > FetchLevel::Metadata);
    values.any(|((database, key), _)| raft.cold_bytes(*database, key).is_some())
}

impl OccTxn {
    /// Adds its other declared cold values to the first that it lacks. A script that fails on a guess would
    /// find them one by one. It may not need them all, so they take only a part of `loaded-bytes-max`.
    pub(super) fn add_cold_keys(&self, env: &Env, raft: &MultiRaft, needs: &mut Needs) {
        if self.attempt.queries > 0 || !has_cold_value(raft, needs) {
            return;
        }
        let mut cold = self.declared_keys(env.config().round_trip_bytes, |database, key| {
            raft.cold_bytes(database, key).is_some()
        });
        let mut bytes = 0;
        cold.keys.retain(|(database, key), _| {
            bytes += raft.cold_bytes(*database, key).unwrap_or(0);
            bytes <= raft.loaded_bytes_max() / 4
        });
        needs.merge(cold);
    }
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
        if cold_key == batch_key || !has_cold_value(raft, needs) {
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
