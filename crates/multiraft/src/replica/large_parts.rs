//! Under a memory cap, a leader refuses the parts of cross-shard requests that their gateway has taken for
//! small ones (`docs/decisions/0060-memory.md`). They can't wait, since their windows must overlap.

use super::large_reads::{ReadSize, whole_size};
use crate::shared::Context;
use crate::values::reads::ReadPart;
use base::NodeId;
use bytes::Bytes;
use env::Env;
use shard::StateMachine;
use shard::lock_set::{self, BATCH_REPLIES_BYTES_MAX, BATCH_TOO_LARGE, CommitCondition};
use shard::op::Op;
use std::collections::{BTreeMap, VecDeque};
use twophase::{Progress, ReadId, Rejection, ReplyBody};

/// A gateway that knows the sizes keeps about one window in flight, and shouldn't be refused.
const WINDOWS_PER_LINK: u64 = 2;

/// The number of large reads that a node remembers.
const SERVED_READS_MAX: usize = 64;

/// The large results of this node's parts.
#[derive(Debug, Default)]
pub(crate) struct ServedReads {
    /// Their last reads. The other parts of those pass too, or a read that fills the link by itself would
    /// never succeed.
    recent: VecDeque<ReadId>,
    /// The size of those that haven't reached a node's link yet.
    unsent_bytes: BTreeMap<NodeId, u64>,
}

impl ServedReads {
    #[inline]
    pub(super) fn add(&mut self, env: &Env, read: ReadId, bytes: u64) {
        if read.session.node != env.me() && env.is_large_read(bytes) {
            self.remember(read);
            *self.unsent_bytes.entry(read.session.node).or_default() += bytes;
        }
    }

    /// Lets the other parts of a read pass.
    pub(crate) fn remember(&mut self, read: ReadId) {
        self.recent.truncate(SERVED_READS_MAX - 1);
        self.recent.push_front(read);
    }

    #[inline]
    pub(super) fn record_all_sent(&mut self) {
        self.unsent_bytes.clear();
    }
}

/// Whether the results for a read's node leave room for another. Those that wait for the disk count only
/// against one that `is_cold` too.
fn has_room(cx: &Context, read: ReadId, window: u64, is_cold: bool) -> bool {
    let (node, served) = (read.session.node, &cx.shared.served_reads);
    let queued = if is_cold { cx.shared.values.queued_part_bytes(node) } else { 0 };
    let unsent = served.unsent_bytes.get(&node).unwrap_or(&0) + queued;
    cx.env.queued_reply_bytes(node) + unsent < WINDOWS_PER_LINK * window || served.recent.contains(&read)
}

/// Whether a part belongs to a batch whose replies would be too large. That needs no execution.
pub(super) fn is_oversized_batch(
    machine: &mut StateMachine,
    env: &Env,
    condition: CommitCondition,
    part: &Op<'_>,
) -> bool {
    condition == CommitCondition::Batch
        && env.reply_window_bytes().is_some()
        && exceeds_batch(whole_size(machine, part))
}

fn exceeds_batch(size: ReadSize) -> bool {
    size.bytes > BATCH_REPLIES_BYTES_MAX as u64
}

/// The reply that refuses a part of a read, if there is no room for its result.
pub(super) fn refuse_read(
    machine: &mut StateMachine,
    cx: &Context,
    part: ReadPart,
    query: &[u8],
) -> Option<ReplyBody> {
    // Older coordinators don't know these replies.
    let window = part.shards.and_then(|_| cx.env.reply_window_bytes())?;
    let is_batch = lock_set::condition_of(query) == Some(CommitCondition::Batch);
    if !is_batch && has_room(cx, part.read, window, true) {
        return None;
    }
    let size = whole_size(machine, &Op::Transaction(lock_set::decode(query)?.1));
    if is_batch && exceeds_batch(size) {
        base::mark!("oversized_read_refused");
        return part.reply(Progress::Failed(Bytes::from_static(BATCH_TOO_LARGE)));
    }
    if !size.is_large(cx.env) || has_room(cx, part.read, window, size.is_cold) {
        return None;
    }
    base::mark!("read_refused_for_lack_of_room");
    Some(ReplyBody::ReadRejected { read: part.read, rejection: Rejection::NoRoom })
}
