//! Broadcast messages. Deltas are pushed along trees, announced to neighbours, and pulled by nodes that
//! missed them.

use alloc::vec::Vec;
use base::{Context, Dots, NodeId};
use bytes::Bytes;

/// A batch of changes that was written atomically and is applied atomically on every replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Delta {
    /// The dots of the changes.
    pub dots: Dots,
    /// The changes, in the data layer's encoding.
    pub bytes: Bytes,
}

/// A broadcast message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Broadcast {
    /// Eager push of deltas along a tree.
    Push {
        /// The deltas, in the order the sender received them.
        deltas: Vec<Delta>,
    },
    /// Lazy push (Plumtree's IHAVE): the sender has these deltas.
    Announce {
        /// The dots of the announced deltas.
        dots: Context,
    },
    /// Requests deltas. The reply is [`Broadcast::PullReply`].
    Pull {
        /// The dots of the requested deltas.
        dots: Context,
        /// Also push future deltas of these origins, because the sender's parent in the tree didn't.
        graft: bool,
    },
    /// The reply to `Pull`.
    PullReply {
        /// As many deltas as fit into one message.
        deltas: Vec<Delta>,
        /// The dots that didn't fit and should be pulled again.
        rest: Context,
        /// The dots that have left the delta buffer and need a range repair. If there are any, the other
        /// fields are empty.
        evicted: Context,
    },
    /// Stop pushing the deltas of these nodes, because the sender gets them earlier from another peer.
    Prune {
        /// The nodes whose trees are pruned.
        origins: Vec<NodeId>,
    },
}

impl Delta {
    /// The approximate size in a message and in memory.
    pub(crate) fn size(&self) -> usize {
        self.bytes.len() + 32
    }
}

base::codec!(Delta { dots, bytes });

base::enum_codec!(Broadcast, "a broadcast message", {
    16 => Push { deltas },
    17 => Announce { dots },
    18 => Pull { dots, graft },
    19 => PullReply { deltas, rest, evicted },
    20 => Prune { origins },
});
