//! Under a memory cap, a leader refuses a large part of a cross-shard request if the gateway has taken the
//! part for a small one (`docs/decisions/0060-memory.md`). Such a part can't wait for memory, since the
//! windows of all parts must overlap.
//!
//! The results of all parts of a read meet at one gateway, and share the gateway's allowance. The leading
//! nodes divide that allowance evenly, and each node's parts use up the node's share one after the other.

use super::large_reads::{ReadSize, whole_size};
use crate::shared::Context;
use crate::values::reads::ReadPart;
use base::meter::Allowance;
use base::{GroupId, NodeId, OrdMap, UnixMillis};
use bytes::Bytes;
use env::Env;
use shard::StateMachine;
use shard::lock_set::{self, BATCH_REPLIES_BYTES_MAX, BATCH_TOO_LARGE, CommitCondition};
use shard::op::Op;
use shard::state_machine::ReadInput;
use std::collections::VecDeque;
use twophase::{Progress, ReadId, Rejection, ReplyBody};

/// The reply budgets that may wait for one link. A gateway that knows the sizes keeps about one budget in
/// flight, and shouldn't be refused.
const BUDGETS_PER_LINK: u64 = 2;

/// The number of large reads that a node remembers.
const SERVED_READS_MAX: usize = 64;

/// The large results of this node's parts.
#[derive(Debug, Default)]
pub(crate) struct ServedReads {
    /// The last reads with large results, and the size of each shard's result. The other parts of these reads
    /// pass too, or a read that fills the link by itself would never succeed.
    recent: VecDeque<(ReadId, OrdMap<GroupId, u64>)>,
    /// For each gateway, the size of the large results that haven't reached its link yet.
    unsent_bytes: OrdMap<NodeId, u64>,
}

impl ServedReads {
    #[inline]
    pub(super) fn add(&mut self, env: &Env, read: ReadId, group: GroupId, bytes: u64) {
        if !env.is_large_read(bytes) {
            return;
        }
        self.remember(read).insert(group, bytes);
        if read.session.node != env.me() {
            *self.unsent_bytes.entry(read.session.node).or_default() += bytes;
        }
    }

    /// Records that a read is being served, so that its other parts may pass. Returns the sizes of that
    /// read's results so far.
    pub(crate) fn remember(&mut self, read: ReadId) -> &mut OrdMap<GroupId, u64> {
        let at = self.recent.iter().position(|(known, _)| *known == read).unwrap_or_else(|| {
            self.recent.truncate(SERVED_READS_MAX - 1);
            self.recent.push_front((read, OrdMap::new()));
            0
        });
        &mut self.recent[at].1
    }

    fn results_of(&self, read: ReadId) -> Option<&OrdMap<GroupId, u64>> {
        self.recent.iter().find(|(known, _)| *known == read).map(|(_, sizes)| sizes)
    }

    #[inline]
    pub(super) fn record_all_sent(&mut self) {
        self.unsent_bytes.clear();
    }
}

/// The inputs of a shard's part of a read. The part's allowance is this node's share of what the read may
/// use, less the results of the read's other parts on this node.
pub(crate) fn input_of_part(
    cx: &mut Context,
    (group, part): (GroupId, ReadPart),
    time: UnixMillis,
) -> ReadInput {
    let input = cx.shared.read_input(cx.env, time);
    let at_gateway = cx.env.peers().get(&part.read.session.node).and_then(|peer| peer.allowance());
    let least =
        cx.shared.memory.allowance(cx.env).into_iter().chain(at_gateway).map(|it| it.work_bytes).min();
    let Some((least, shards)) = least.zip(part.shards) else { return input };
    let results = cx.shared.served_reads.results_of(part.read).into_iter().flatten();
    let used: u64 = results.filter(|(other, _)| **other != group).map(|(_, bytes)| bytes).sum();
    let left = cx.shared.memory.turns.share_of(least, shards as usize).saturating_sub(used as usize);
    let work_bytes = input.allowance.map_or(left, |spare| spare.work_bytes.min(left));
    // A listing needn't leave room for the other shards, since the allowance already does.
    ReadInput { allowance: Some(Allowance { growth_bytes: 0, work_bytes }), shards: 1, ..input }
}

/// Whether the results that wait for a read's gateway leave room for another result. Parts that are waiting
/// for the disk count only if the new part `is_cold`, and so needs the disk too.
fn has_room(cx: &Context, read: ReadId, budget: u64, is_cold: bool) -> bool {
    let (node, served) = (read.session.node, &cx.shared.served_reads);
    let queued = if is_cold { cx.shared.values.queued_part_bytes(node) } else { 0 };
    let unsent = served.unsent_bytes.get(&node).unwrap_or(&0) + queued;
    cx.env.queued_reply_bytes(node) + unsent < BUDGETS_PER_LINK * budget || served.results_of(read).is_some()
}

/// Whether a part belongs to a batch whose replies would be too large. The check needs no execution.
pub(super) fn is_oversized_batch(
    machine: &mut StateMachine,
    env: &Env,
    condition: CommitCondition,
    part: &Op<'_>,
) -> bool {
    condition == CommitCondition::Batch
        && env.reply_budget_bytes().is_some()
        && exceeds_batch(whole_size(machine, part))
}

fn exceeds_batch(size: ReadSize) -> bool {
    size.bytes > BATCH_REPLIES_BYTES_MAX as u64
}

/// The reply that refuses a part of a read, if there is no room for the part's result.
pub(super) fn refuse_read(
    machine: &mut StateMachine,
    cx: &Context,
    part: ReadPart,
    query: &[u8],
) -> Option<ReplyBody> {
    // A request without `shards` has the format from before cluster version 26, which has no refusals.
    let budget = part.shards.and_then(|_| cx.env.reply_budget_bytes())?;
    let is_batch = lock_set::condition_of(query) == Some(CommitCondition::Batch);
    if !is_batch && has_room(cx, part.read, budget, true) {
        return None;
    }
    let size = whole_size(machine, &Op::Transaction(lock_set::decode(query)?.1));
    if is_batch && exceeds_batch(size) {
        base::mark!("oversized_read_refused");
        return part.reply(Progress::Failed(Bytes::from_static(BATCH_TOO_LARGE)));
    }
    if !size.is_large(cx.env) || has_room(cx, part.read, budget, size.is_cold) {
        return None;
    }
    base::mark!("read_refused_for_lack_of_room");
    Some(ReplyBody::ReadRejected { read: part.read, rejection: Rejection::NoRoom })
}
