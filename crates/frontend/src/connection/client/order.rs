//! The state that keeps a connection's commands in order. `dispatch::order` makes the decisions.
//!
//! Invariant: no command overtakes a pending command of its connection. Code that leaves a command pending
//! must do one of two things:
//!
//! - Suspend the connection. Nothing more is parsed until all pending commands are answered.
//! - Name the `Batch` that orders the pending commands. The next data command joins that batch, or waits
//!   until the batch is answered. The command is rejected if an earlier command has failed.
//!
//! With `pipeline-order shard`, single-shard commands need neither, because only their shard orders them.
//! `has_more`, `prefers_pipeline`, `collects_reads` and `is_input_spread` choose among batches, and affect
//! only speed.

use super::{Client, ReplyState};
use base::GroupId;

/// The batch in which a connection's commands are in flight together.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Batch {
    /// One pipeline transaction, one run of blocking pops, or a single command.
    Pipeline,
    /// Reads on one shard.
    Reads(GroupId),
    /// Reads that this node's leaders have executed, and whose replies wait for a confirmation.
    Held,
    /// Searches that share a cut.
    Searches,
    /// Commands on a group with no other member, whose log therefore takes them in the order of dispatch.
    Log(GroupId),
}

impl Client {
    /// Whether parsing is suspended.
    #[inline]
    pub(crate) fn is_suspended(&self) -> bool {
        self.suspended
    }

    /// Suspends parsing until the pending commands are answered. If no command is pending, the caller must
    /// later call `Connections::resume`.
    #[inline]
    pub(crate) fn suspend(&mut self) {
        self.suspended = true;
    }

    /// Suspends parsing for a wait that counts against the timeout of the command being parsed.
    pub(crate) fn hold(&mut self) {
        (self.suspended, self.held_since) = (true, Some(self.arrived));
    }

    /// Leaves parsing suspended only if a command is pending. The last command may be answered already.
    #[inline]
    pub(crate) fn suspend_while_pending(&mut self) {
        self.suspended = self.pending() > 0;
    }

    /// Suspends parsing, and clears the chosen batch, for a command that no other command may join.
    #[inline]
    pub(crate) fn suspend_without_batch(&mut self) {
        (self.suspended, self.batch) = (true, None);
    }

    /// Ends a suspension, unless commands are pending. Returns whether parsing may continue.
    #[inline]
    pub(in crate::connection) fn try_resume(&mut self) -> bool {
        self.suspended &= self.pending() > 0;
        !self.suspended
    }

    /// The batch that orders the pending commands.
    #[inline]
    pub(crate) fn batch(&self) -> Option<Batch> {
        self.batch
    }

    /// Records the batch of the command being dispatched.
    #[inline]
    pub(crate) fn join_batch(&mut self, batch: Batch) {
        self.batch = Some(batch);
    }

    /// Lets parsing continue, because `batch` orders the current command and the commands that follow.
    #[inline]
    pub(crate) fn continue_in_batch(&mut self, batch: Batch) {
        (self.suspended, self.batch) = (false, Some(batch));
    }

    /// Forgets the batch if all its commands are answered.
    #[inline]
    pub(crate) fn end_answered_batch(&mut self) {
        let is_answered = || match self.batch {
            Some(Batch::Reads(_)) => self.pending_by_group.iter().all(|it| it.count == 0),
            Some(Batch::Held) => !self.has_held_replies(),
            _ => false,
        };
        if self.pending() == 0 || is_answered() {
            self.batch = None;
        }
    }

    /// Whether more input follows the command being dispatched. Only then is it worth opening a pipeline.
    #[inline]
    pub(crate) fn has_more(&self) -> bool {
        self.has_more
    }

    /// Begins the dispatch of a command.
    #[inline]
    pub(crate) fn begin_command(&mut self, has_more: bool) {
        (self.reply_state, self.has_more) = (ReplyState::Unanswered, has_more);
    }

    /// Prevents a nested command, such as the command that DEBUG JOURNEY traces, from opening a pipeline.
    #[inline]
    pub(crate) fn isolate_nested_command(&mut self) {
        self.has_more = false;
    }

    /// Whether a write or a read should open a pipeline, even where another batch could take the command.
    #[inline]
    pub(crate) fn prefers_pipeline(&self, is_write: bool) -> bool {
        if is_write { self.prefers_pipeline } else { self.collects_reads }
    }

    /// Records that a PUBLISH follows pending commands. If those are reads, the next reads open a pipeline,
    /// since only a pipeline can order a message behind reads without waiting.
    #[inline]
    pub(crate) fn record_waiting_message(&mut self) {
        self.collects_reads |= matches!(self.batch, Some(Batch::Reads(_) | Batch::Held));
    }

    /// Whether the connection's next reads should form one cross-shard read.
    #[inline]
    pub(crate) fn is_input_spread(&self) -> bool {
        self.is_input_spread
    }

    /// Records that the connection's next reads should form one cross-shard read.
    #[inline]
    pub(crate) fn record_spread_input(&mut self) {
        self.is_input_spread = true;
    }

    /// Records that a command had to wait, although a pipeline could have taken it at once.
    #[inline]
    pub(crate) fn prefer_pipeline(&mut self) {
        self.prefers_pipeline = true;
    }

    /// Records a submitted pipeline. `is_plain` says that `Batch::Log` could have taken all its commands.
    #[inline]
    pub(crate) fn record_pipeline(&mut self, is_plain: bool) {
        (self.prefers_pipeline, self.collects_reads, self.is_input_spread) = (!is_plain, false, false);
    }
}
