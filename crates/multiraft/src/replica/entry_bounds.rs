//! Ends the open batch early, where two operations must not share a log entry.
//!
//! Only an entry's first operation can be forked, so a long write begins a new entry. All changes of an entry
//! have the same revision, so a read of a revision ends its entry: two holders of a lock must not get the
//! same fencing token.

use super::proposals::BatchEnd;
use super::{BATCH_BYTES, Replica};
use crate::shared::Context;
use crate::values::limits::needed_values;
use shard::limits::WRITE_BYTES_MAX;
use shard::op::upload::UploadOp;
use shard::op::{Op, decode_op};

/// If Raft has this much room, it certainly accepts the open batch: a full batch, plus the largest operation
/// that could still join it.
pub(super) const HEADROOM_BYTES: usize = WRITE_BYTES_MAX + 2 * BATCH_BYTES;

impl Replica {
    /// Whether every operation that joins the open batch commits as soon as the local disk has it.
    #[inline]
    pub(crate) fn commits_alone(&self) -> bool {
        self.raft.commits_alone(HEADROOM_BYTES)
            && self.is_serving()
            && !self.proposals.misses_batch_end(&self.raft)
    }

    /// Proposes the open batch, unless `op` may join it. `op` must be added next.
    #[inline]
    pub(super) fn end_batch_before(&mut self, cx: &mut Context, op: &Op<'_>) {
        let end = self.proposals.batch_end(&self.raft);
        if end == BatchEnd::Missed {
            return self.proposals.set_batch_end(end);
        }
        if end == BatchEnd::Due {
            self.propose(cx);
        } else if self.proposals.has_open_batch()
            && self.machine.is_long_write(op, cx.env.config().inline_work_bytes_max)
            && self.raft.accepts(HEADROOM_BYTES)
        {
            base::mark!("long_write_begins_an_entry");
            self.propose(cx);
        }
        if cx.shared.memory.may_grant(cx.env) && op.may_be_metered() {
            self.proposals.meter(op, self.id().is_local());
        }
        let values = &cx.shared.values;
        let mut cold_bytes = || self.proposals.add_cold_bytes(needed_values(&self.machine, op, false).1);
        if may_read_revision(op) || values.is_used_anywhere() && values.fills_entry(cold_bytes()) {
            self.proposals.set_batch_end(BatchEnd::Due);
        }
    }
}

/// Whether a read asks for a revision, and so may only be placed at the end of an entry.
pub(super) fn queries_revision(mut query: &[u8]) -> bool {
    decode_op(&mut query).is_ok_and(|op| may_read_revision(&op))
}

/// Whether an operation may read a revision. A Prepare needn't count, because its locks keep other changes
/// out of its entry.
#[inline]
fn may_read_revision(op: &Op<'_>) -> bool {
    matches!(op, Op::Upload(UploadOp::Execute(_)))
        || op.commands().iter().any(|command| command.spec.id == command::id::OBJECT_REVISION)
}
