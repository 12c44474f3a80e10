//! Ends the open batch early, where two operations must not share a log entry.
//!
//! Only an entry's first operation can be forked, so a long write begins a new entry. All changes of an entry
//! have the same revision, so a read of a revision ends its entry: two holders of a lock must not get the
//! same fencing token.

use super::{BATCH_BYTES, Replica};
use crate::shared::Context;
use catalog::state::databases::is_available;
use shard::limits::WRITE_BYTES_MAX;
use shard::op::upload::UploadOp;
use shard::op::{Op, decode_op};

/// If Raft has this much room, it certainly accepts the open batch: a full batch, plus the largest operation
/// that could still join it.
pub(super) const HEADROOM_BYTES: usize = WRITE_BYTES_MAX + 2 * BATCH_BYTES;

/// Whether the open batch takes more operations.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum BatchEnd {
    /// More operations may join the batch.
    #[default]
    Open,
    /// The batch must end: it ends with the read of a revision, or needs many values that may be cold.
    Due,
    /// Raft had no room when the batch should have ended, so the batch is returned to its waiters.
    Missed,
}

impl Replica {
    /// Whether every operation that joins the open batch commits as soon as the local disk has it.
    #[inline]
    pub(crate) fn commits_alone(&self) -> bool {
        self.raft.commits_alone(HEADROOM_BYTES) && self.is_serving() && !self.misses_batch_end()
    }

    /// Whether the open batch must end but can't, so that the next operation would be returned to its waiter
    /// with the batch. Ending a batch takes room in Raft. If Raft rejected the batch, the batch would be
    /// forwarded, and the next operation would overtake it.
    #[inline]
    pub(super) fn misses_batch_end(&self) -> bool {
        self.batch_end == BatchEnd::Missed
            || self.batch_end == BatchEnd::Due && !self.raft.accepts(2 * BATCH_BYTES)
    }

    /// Proposes the open batch, unless `op` may join it. `op` must be added next.
    #[inline]
    pub(super) fn end_batch_before(&mut self, cx: &mut Context, op: &Op<'_>) {
        if self.misses_batch_end() {
            self.batch_end = BatchEnd::Missed;
            return;
        }
        if self.batch_end == BatchEnd::Due {
            self.propose(cx);
        } else if !self.batch.is_empty()
            && self.machine.is_long_write(op, cx.env.config().inline_work_bytes_max)
            && self.raft.accepts(HEADROOM_BYTES)
        {
            base::mark!("long_write_begins_an_entry");
            self.propose(cx);
        }
        if cx.shared.may_grant(cx.env) && op.may_be_metered() {
            let is_local = self.id().is_local();
            let metering = self.batch_metering.get_or_insert_default();
            metering.has_prepare |= matches!(op, Op::Txn(_));
            // An operation without commands, such as the end of an upload, may stand for any command.
            let commands = op.commands();
            metering.has_deltas |=
                is_local && (commands.is_empty() || commands.iter().any(|it| is_available(it.database)));
        }
        if may_read_revision(op)
            || cx.shared.values.is_used_anywhere() && self.fills_batch_with_values(&cx.shared.values, op)
        {
            self.batch_end = BatchEnd::Due;
        }
    }

    /// Like `end_batch_before`, for an encoded operation.
    pub(super) fn end_batch_before_encoded(&mut self, cx: &mut Context, mut op: &[u8]) {
        if let Ok(op) = decode_op(&mut op) {
            self.end_batch_before(cx, &op);
        }
    }

    /// Records a read that is placed at the end of the open batch.
    pub(super) fn record_placed_read(&mut self, query: &[u8]) {
        if self.batch_end == BatchEnd::Open && queries_revision(query) {
            self.batch_end = BatchEnd::Due;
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
