//! Under a memory cap, bounds the replies that wait for a link. Once a window of them is queued, the link is
//! *full* until the driver has sent them, and its node's large reads wait
//! (`docs/decisions/0060-memory.md`).

use crate::api::Effect;
use crate::environment::Env;
use crate::limits::REPLY_COPIES;
use base::NodeId;

/// A larger window would only delay the small messages of its link.
const BYTES_MAX: u64 = 16 << 20;

/// A read is large above this fraction of the window.
const SMALL_READS_PER_WINDOW: u64 = 64;

/// The replies that were queued for a link since the driver has last drained it.
#[derive(Debug, Default)]
pub(super) struct QueuedReplies {
    bytes: u64,
    is_full: bool,
    /// The results of reads that wait for their confirmation, and will be queued then.
    held_bytes: u64,
    /// Whether a script's read has passed although the link was full.
    has_extra_read: bool,
}

impl Env {
    /// The bytes of large reads that may be in one stage at a time, if this node or a peer has a memory cap.
    #[inline]
    pub fn reply_window_bytes(&self) -> Option<u64> {
        self.budget_bytes().map(|bytes| (bytes / REPLY_COPIES).min(BYTES_MAX))
    }

    /// Whether a read of this size takes turns with others.
    #[inline]
    pub fn is_large_read(&self, bytes: u64) -> bool {
        self.reply_window_bytes().is_some_and(|window| bytes > window / SMALL_READS_PER_WINDOW)
    }

    /// Whether a window of replies waits for the link to `node`.
    #[inline]
    pub fn is_link_full(&self, node: NodeId) -> bool {
        self.peers.get(&node).is_some_and(|peer| {
            let QueuedReplies { bytes, is_full, held_bytes, .. } = peer.replies;
            is_full
                || held_bytes > 0
                    && self.reply_window_bytes().is_some_and(|window| bytes + held_bytes >= window)
        })
    }

    /// Lets one more read join that full link until it is drained. Returns false if another one has.
    pub fn admit_extra_read(&mut self, node: NodeId) -> bool {
        self.peers.get_mut(&node).is_some_and(|it| !std::mem::replace(&mut it.replies.has_extra_read, true))
    }

    /// The size of the replies that were queued for that link since it was last drained.
    #[inline]
    pub fn queued_reply_bytes(&self, node: NodeId) -> u64 {
        self.peers.get(&node).map_or(0, |peer| peer.replies.bytes + peer.replies.held_bytes)
    }

    /// Handles `Input::LinkDrained`.
    pub fn record_link_drained(&mut self, node: NodeId) {
        let Some(peer) = self.peers.get_mut(&node) else { return };
        peer.replies = QueuedReplies { held_bytes: peer.replies.held_bytes, ..QueuedReplies::default() };
    }

    /// Counts the result of a node's read while it waits for its confirmation.
    #[inline]
    pub fn hold_reply(&mut self, to: NodeId, bytes: u64) {
        self.peers.entry(to).and_modify(|peer| peer.replies.held_bytes += bytes);
    }

    /// Ends `hold_reply`, after the result has been queued or discarded. If the link `was_full` before that,
    /// reads may wait for it, and they go on only when it is reported as drained.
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
        let Some(window) = self.reply_window_bytes() else { return };
        let Some(peer) = self.peers.get_mut(&to) else { return };
        peer.replies.bytes += bytes;
        if peer.replies.bytes >= window {
            self.await_drain(to);
        }
    }

    /// Makes a link full until the driver has sent what is queued for it.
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
