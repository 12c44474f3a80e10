//! Broadcast messages. Deltas are pushed along trees, announced to neighbours, and pulled by nodes that
//! missed them.

use super::{decode_nodes, encode_nodes};
use alloc::vec::Vec;
use base::codec::{Decode, DecodeError, Decoder, Encode, Encoder};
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

impl Broadcast {
    pub(super) fn encode(&self, to: &mut Encoder<'_>) {
        match self {
            Broadcast::Push { deltas } => {
                to.u8(16);
                to.list(deltas.iter());
            }
            Broadcast::Announce { dots } => {
                to.u8(17);
                dots.encode(to);
            }
            Broadcast::Pull { dots, graft } => {
                to.u8(18);
                dots.encode(to);
                to.bool(*graft);
            }
            Broadcast::PullReply { deltas, rest, evicted } => {
                to.u8(19);
                to.list(deltas.iter());
                rest.encode(to);
                evicted.encode(to);
            }
            Broadcast::Prune { origins } => {
                to.u8(20);
                encode_nodes(origins, to);
            }
        }
    }

    pub(super) fn decode(kind: u8, from: &mut Decoder) -> Result<Self, DecodeError> {
        Ok(match kind {
            16 => Broadcast::Push { deltas: from.list()? },
            17 => Broadcast::Announce { dots: Context::decode(from)? },
            18 => Broadcast::Pull { dots: Context::decode(from)?, graft: from.bool()? },
            19 => Broadcast::PullReply {
                deltas: from.list()?,
                rest: Context::decode(from)?,
                evicted: Context::decode(from)?,
            },
            20 => Broadcast::Prune { origins: decode_nodes(from)? },
            _ => return Err(DecodeError::Invalid("a broadcast message")),
        })
    }
}
