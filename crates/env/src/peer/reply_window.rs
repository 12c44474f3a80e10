//! Under a memory cap, bounds the replies that wait for a link. Once a window of them is queued, the link is
//! *full* until the driver has sent them, and its node's large reads wait
//! (`docs/decisions/0060-large-requests.md`).

use crate::api::Effect;
use crate::environment::Env;
use base::NodeId;

/// The window is this fraction of the cap, within these bounds. A read takes several times its size until its
/// reply is queued.
const WINDOWS_PER_CAP: u64 = 64;
const BYTES_MIN: u64 = 1 << 20;
const BYTES_MAX: u64 = 16 << 20;

/// A read is large above this fraction of the window.
const SMALL_READS_PER_WINDOW: u64 = 64;

/// The replies that were queued for a link since the driver has last drained it.
#[derive(Debug, Default)]
pub(super) struct QueuedReplies {
    bytes: u64,
    is_full: bool,
    /// Whether a script's read has passed although the link was full.
    has_extra_read: bool,
}

impl Env {
    /// The bytes of large reads that may be in one stage at a time, if this node or a peer has a memory cap.
    #[inline]
    pub fn reply_window_bytes(&self) -> Option<u64> {
        let of_cap = |cap: u64| (cap / WINDOWS_PER_CAP).clamp(BYTES_MIN, BYTES_MAX);
        let window = self.config.reply_window_bytes.or(self.config.memory_cap_bytes.map(of_cap));
        window.or(self.has_constrained_peer().then_some(BYTES_MAX))
    }

    /// Whether a read of this size takes turns with others.
    #[inline]
    pub fn is_large_read(&self, bytes: u64) -> bool {
        self.reply_window_bytes().is_some_and(|window| bytes > window / SMALL_READS_PER_WINDOW)
    }

    /// Whether a window of replies waits for the link to `node`.
    #[inline]
    pub fn is_link_full(&self, node: NodeId) -> bool {
        self.peers.get(&node).is_some_and(|peer| peer.replies.is_full)
    }

    /// Lets one more read join that full link until it is drained. Returns false if another one has.
    pub fn admit_extra_read(&mut self, node: NodeId) -> bool {
        self.peers.get_mut(&node).is_some_and(|it| !std::mem::replace(&mut it.replies.has_extra_read, true))
    }

    /// The size of the replies that were queued for that link since it was last drained.
    #[inline]
    pub fn queued_reply_bytes(&self, node: NodeId) -> u64 {
        self.peers.get(&node).map_or(0, |peer| peer.replies.bytes)
    }

    /// Handles `Input::LinkDrained`.
    pub fn record_link_drained(&mut self, node: NodeId) {
        self.peers.entry(node).and_modify(|peer| peer.replies = QueuedReplies::default());
    }

    /// Counts a reply that has just been queued.
    #[inline]
    pub(super) fn count_reply(&mut self, to: NodeId, bytes: u64) {
        let Some(window) = self.reply_window_bytes() else { return };
        let Some(peer) = self.peers.get_mut(&to) else { return };
        peer.replies.bytes += bytes;
        if peer.replies.bytes >= window && !std::mem::replace(&mut peer.replies.is_full, true) {
            if !peer.frame.is_empty() {
                self.effects.push(Effect::Peer { to, bytes: peer.take_frame() });
            }
            self.effects.push(Effect::DrainLink { node: to });
        }
    }
}
