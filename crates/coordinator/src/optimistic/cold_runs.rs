//! Keeps requests that need cold values out of the other requests' batches, which would wait for the disk
//! with them. They have batch queues of their own, and so still share their loads and commits.

use super::batch::STEPS_MAX;
use super::cold_needs::{has_cold_value, optional_bytes_max};
use super::txn::{OccTxn, Remainder, Run, TxnKind};
use crate::coordinator::Coordinator;
use env::Io;
use multiraft::MultiRaft;
use shard::scripting::execute::Execution;
use shard::scripting::step::Step;
use shard::workspace::Halt;

/// All runs of a batch wait for its loads.
const BATCH_COLD_BYTES_MAX: u64 = 4 << 20;

/// A batch takes no further run once its declared keys exceed this many cold bytes.
pub(super) fn batch_cold_bytes_max(raft: &MultiRaft) -> u64 {
    optional_bytes_max(raft).min(BATCH_COLD_BYTES_MAX)
}

/// The size of the values that a run names, and that are cold at this node.
pub(super) fn cold_bytes(raft: &MultiRaft, run: &Run) -> u64 {
    if raft.has_value_caches() { run.steps.iter().map(|step| step_cold_bytes(raft, step)).sum() } else { 0 }
}

fn step_cold_bytes(raft: &MultiRaft, step: &Step) -> u64 {
    step.keys().iter().filter_map(|key| raft.cold_bytes(step.request.database, key)).sum()
}

/// The most steps of a connection that make one run. One with too many cold values would be refused, and
/// tried again for each of its steps.
pub(super) fn run_steps_max(raft: &MultiRaft, steps: &[Step]) -> usize {
    if !raft.has_value_caches() {
        return STEPS_MAX;
    }
    let (mut bytes, bytes_max) = (0, batch_cold_bytes_max(raft));
    let last = steps.iter().take(STEPS_MAX).position(|step| {
        bytes += step_cold_bytes(raft, step);
        bytes > bytes_max
    });
    last.map_or(STEPS_MAX, |last| last + 1)
}

impl OccTxn {
    /// If a batch keeps lacking cold values at a script, which probably follows a chain of keys, notes the
    /// runs that begin with the same script. Otherwise each would hold up another batch for its first loads.
    pub(super) fn record_unbatchable_runs(&mut self, execution: &Execution) {
        if !(self.is_batch()
            && self.attempt.has_cold_values
            && matches!(execution.halt, Some(Halt::Missing(_))))
        {
            return;
        }
        let script_at =
            |nth: usize| self.steps.get(nth).filter(|it| it.as_script().is_some())?.request.args.get(1);
        let Some(script) = script_at(execution.results.len()) else { return };
        let same = self.run_ranges().filter(|(_, steps)| script_at(steps.start) == Some(script));
        self.unbatchable_runs = same.map(|(origin, _)| origin).collect();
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
        if cold_key == batch_key || !raft.has_value_caches() || !has_cold_value(raft, needs) {
            return false;
        }
        base::mark!("cold_runs_leave_their_batch");
        let (mut others, ranges) = (Vec::new(), Vec::from_iter(txn.run_ranges()));
        for (run, (_, steps)) in txn.take_runs().zip(ranges) {
            if execution.step_needs.range(steps).any(|(_, needs)| has_cold_value(raft, needs)) {
                self.occ.step_queues.report_cold_values(io, run.origin);
                self.occ.batch_queues.push(cold_key, run);
            } else {
                others.push(run);
            }
        }
        self.occ.batch_queues.push_front(batch_key, others);
        self.finish_occ(io, raft, id, Vec::new(), Remainder::Again);
        true
    }
}
