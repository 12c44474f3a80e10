//! Ends the open batch early, where two operations must not share a log entry.
//!
//! Only an entry's first operation can be forked, so a long write begins one. All changes of an entry have
//! one revision, so a read of a revision ends one: two holders of a lock must not get the same fencing token.

use super::linked::HEADROOM_BYTES;
use super::{BATCH_BYTES, Replica};
use crate::shared::Context;
use shard::op::{Op, decode_op};

impl Replica {
    /// Proposes the open batch, unless `op` may join it. `op` must be added next.
    #[inline]
    pub(super) fn end_batch_before(&mut self, cx: &mut Context, op: &Op<'_>) {
        // Raft must have room: a rejected batch is forwarded, and `op` would overtake it.
        if self.batch_shows_revision && self.raft.accepts(2 * BATCH_BYTES) {
            self.propose(cx);
        } else if !self.batch.is_empty()
            && self.machine.is_long_write(op, cx.env.config().inline_work_bytes_max)
            && self.raft.accepts(HEADROOM_BYTES)
        {
            base::mark!("long_write_begins_an_entry");
            self.propose(cx);
        }
        self.batch_shows_revision |= reads_revision(op);
    }

    /// Like `end_batch_before`, for an encoded operation.
    pub(super) fn end_batch_before_encoded(&mut self, cx: &mut Context, mut op: &[u8]) {
        if let Ok(op) = decode_op(&mut op) {
            self.end_batch_before(cx, &op);
        }
    }

    /// Records a read that is placed at the end of the open batch.
    pub(super) fn record_placed_read(&mut self, mut query: &[u8]) {
        self.batch_shows_revision |= decode_op(&mut query).is_ok_and(|op| reads_revision(&op));
    }
}

/// A Prepare needn't count: its locks keep other changes out of its entry.
#[inline]
fn reads_revision(op: &Op<'_>) -> bool {
    op.commands().iter().any(|command| command.spec.id == command::id::OBJECT_REVISION)
}
