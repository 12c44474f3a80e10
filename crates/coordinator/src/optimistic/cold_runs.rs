//! Keeps requests that need cold values out of ordinary batches, because the whole batch would wait for the
//! disk. Such requests have batch queues of their own, and so still share their loads and commits.

use super::batch::STEPS_MAX;
use super::cold_needs::{has_cold_value, optional_bytes_max};
use super::txn::{OccTxn, Remainder, Run, TxnKind};
use crate::coordinator::Coordinator;
use env::Io;
use multiraft::MultiRaft;
use shard::scripting::execute::Execution;
use shard::scripting::step::Step;
use shard::workspace::Halt;

/// The upper bound of `batch_cold_bytes_max`. It is small because all runs of a batch wait for all its loads.
const BATCH_COLD_BYTES_MAX: u64 = 4 << 20;

/// A batch takes no further run once its declared keys exceed this many cold bytes.
pub(super) fn batch_cold_bytes_max(raft: &MultiRaft) -> u64 {
    optional_bytes_max(raft).min(BATCH_COLD_BYTES_MAX)
}

/// The total size of the values that a run names and that are cold at this node.
pub(super) fn cold_bytes(raft: &MultiRaft, run: &Run) -> u64 {
    if raft.has_value_caches() { run.steps.iter().map(|step| step_cold_bytes(raft, step)).sum() } else { 0 }
}

fn step_cold_bytes(raft: &MultiRaft, step: &Step) -> u64 {
    step.keys().iter().filter_map(|key| raft.memory_view().cold_bytes(step.request.database, key)).sum()
}

/// How many of a connection's `steps` may form one run. A run with too many cold values would be refused, and
/// then tried again for each of its steps.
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
    /// If a batch keeps missing cold values in one script, marks the runs that begin with that script as
    /// unbatchable. The script probably follows a chain of keys, so each such run would hold up another
    /// batch.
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
    /// If an ordinary batch turns out to need cold values, ends the batch and queues its runs again, with the
    /// cold runs in their own batch queue. Returns whether the batch has ended.
    pub(super) fn separate_cold_runs(
        &mut self,
        io: &mut Io,
        raft: &mut MultiRaft,
        id: u64,
        execution: &Execution,
    ) -> bool {
        let Some(Halt::Missing(needs)) = &execution.halt else { return false };
        // A batch that is being retried stays together. Otherwise it would lose its count of conflicts, and
        // never take locks.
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
