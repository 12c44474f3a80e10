//! Under a memory cap, bounds the replies that wait for a link. Once a budget of replies is queued, the link
//! is *full* until the driver has sent the replies, and the peer's large reads wait
//! (`docs/decisions/0060-memory.md`).

use crate::api::Effect;
use crate::environment::Env;
use crate::limits::REPLY_COPIES;
use base::NodeId;

/// The largest budget of replies. A larger budget would only delay the link's small messages.
const BYTES_MAX: u64 = 16 << 20;

/// A read is large if it exceeds one part in this many of the budget.
const SMALL_READS_PER_BUDGET: u64 = 64;

/// The replies that were queued for a link since the driver last drained the link.
#[derive(Debug, Default)]
pub(super) struct QueuedReplies {
    bytes: u64,
    is_full: bool,
    /// The size of the read results that wait for their confirmation, and will be queued then.
    held_bytes: u64,
    /// Whether a script's read has passed although the link was full.
    has_extra_read: bool,
}

impl Env {
    /// The bytes of large reads that may be in one stage at a time, if this node or a peer has a memory cap.
    #[inline]
    pub fn reply_budget_bytes(&self) -> Option<u64> {
        self.budget_bytes().map(|bytes| (bytes / REPLY_COPIES).min(BYTES_MAX))
    }

    /// Whether a read of this size is large, and so takes turns with other large reads.
    #[inline]
    pub fn is_large_read(&self, bytes: u64) -> bool {
        self.reply_budget_bytes().is_some_and(|budget| bytes > budget / SMALL_READS_PER_BUDGET)
    }

    /// Whether a budget of replies waits for the link to `node`.
    #[inline]
    pub fn is_link_full(&self, node: NodeId) -> bool {
        self.peers.get(&node).is_some_and(|peer| {
            let QueuedReplies { bytes, is_full, held_bytes, .. } = peer.replies;
            is_full
                || held_bytes > 0
                    && self.reply_budget_bytes().is_some_and(|budget| bytes + held_bytes >= budget)
        })
    }

    /// Lets one more read join the full link to `node`. Returns false if another read has done so since the
    /// link was last drained.
    pub fn admit_extra_read(&mut self, node: NodeId) -> bool {
        self.peers.get_mut(&node).is_some_and(|it| !std::mem::replace(&mut it.replies.has_extra_read, true))
    }

    /// The size of the replies that are held for `node`, or were queued since its link was last drained.
    #[inline]
    pub fn queued_reply_bytes(&self, node: NodeId) -> u64 {
        self.peers.get(&node).map_or(0, |peer| peer.replies.bytes + peer.replies.held_bytes)
    }

    /// Handles `Input::LinkDrained`.
    pub fn record_link_drained(&mut self, node: NodeId) {
        let Some(peer) = self.peers.get_mut(&node) else { return };
        peer.replies = QueuedReplies { held_bytes: peer.replies.held_bytes, ..QueuedReplies::default() };
    }

    /// Counts the result of a peer's read while the result waits for its confirmation.
    #[inline]
    pub fn hold_reply(&mut self, to: NodeId, bytes: u64) {
        self.peers.entry(to).and_modify(|peer| peer.replies.held_bytes += bytes);
    }

    /// Ends `hold_reply`, after the result has been queued or discarded. If the link `was_full` before, reads
    /// may be waiting for the link, and they continue only when the link is reported as drained.
    #[inline]
    pub fn release_reply(&mut self, to: NodeId, bytes: u64, was_full: bool) {
        if was_full {
            self.await_drain(to);
        }
        let Some(peer) = self.peers.get_mut(&to) else { return };
        peer.replies.held_bytes = peer.replies.held_bytes.saturating_sub(bytes);
    }

    /// Counts a reply that has just been queued.
    #[inline]
    pub(super) fn count_reply(&mut self, to: NodeId, bytes: u64) {
        let Some(budget) = self.reply_budget_bytes() else { return };
        let Some(peer) = self.peers.get_mut(&to) else { return };
        peer.replies.bytes += bytes;
        if peer.replies.bytes >= budget {
            self.await_drain(to);
        }
    }

    /// Marks a link as full until the driver has sent everything that is queued for the link.
    fn await_drain(&mut self, to: NodeId) {
        let Some(peer) = self.peers.get_mut(&to) else { return };
        if !std::mem::replace(&mut peer.replies.is_full, true) {
            if !peer.frame.is_empty() {
                self.effects.push(Effect::Peer { to, bytes: peer.take_frame() });
            }
            self.effects.push(Effect::DrainLink { node: to });
        }
    }
}
