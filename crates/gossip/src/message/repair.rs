//! Anti-entropy messages. Two nodes compare summaries, then contexts, then range digests, and transfer the
//! ranges that differ.

use alloc::vec::Vec;
use base::{Context, Digest, Range};
use bytes::Bytes;

/// An anti-entropy message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Repair {
    /// A fixed-size summary of the sender's replica. The reply is [`Repair::Same`] or [`Repair::Vector`].
    Summary {
        /// The hash of the causal context.
        context_hash: u64,
        /// The digest of all data.
        digest: Digest,
    },
    /// The summary matches the receiver's replica.
    Same {
        /// The hash of the causal context.
        context_hash: u64,
    },
    /// The sender's full causal context, sent when the summaries differ.
    Vector {
        /// The causal context.
        context: Context,
        /// The digest of all data.
        digest: Digest,
        /// The receiver should reply with its own `Vector`.
        wants_reply: bool,
    },
    /// Asks the receiver to divide these ranges and digest the parts. The reply is [`Repair::Parts`].
    Divide {
        /// Echoed in the reply.
        request_id: u64,
        /// The ranges to divide.
        ranges: Vec<Range>,
    },
    /// The digests of the parts of some ranges, all from one point in time.
    Parts {
        /// The id of the request.
        request_id: u64,
        /// The sender's causal context at that time.
        context: Context,
        /// One division for each requested range.
        divisions: Vec<Division>,
    },
    /// Requests the entries of a range. The reply is [`Repair::Entries`].
    Fetch {
        /// Echoed in the reply.
        request_id: u64,
        /// The range to fetch.
        range: Range,
    },
    /// The entries of a range.
    Entries {
        /// The id of the request.
        request_id: u64,
        /// The requested range, or the prefix of it that fits into one message.
        range: Range,
        /// The entries and the sender's causal context, in the data layer's encoding.
        bytes: Bytes,
    },
}

/// A range cut into adjacent parts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Division {
    /// Where the first part begins.
    pub from: Bytes,
    /// The end of each part, which is also the start of the next, and its digest.
    pub parts: Vec<(Bytes, Digest)>,
}

impl Division {
    /// The division's parts as ranges, if they are in order.
    pub(crate) fn into_ranges(self) -> Option<Vec<(Range, Digest)>> {
        let mut from = Some(self.from);
        let mut ranges = Vec::with_capacity(self.parts.len());
        for (to, digest) in self.parts {
            ranges.push((Range::new(from?, to.clone())?, digest));
            // No part can follow an unbounded one.
            from = (!to.is_empty()).then_some(to);
        }
        Some(ranges)
    }
}

base::codec!(Division { from, parts });

base::enum_codec!(Repair, "a repair message", {
    32 => Summary { context_hash, digest },
    33 => Same { context_hash },
    34 => Vector { context, digest, wants_reply },
    35 => Divide { request_id, ranges },
    36 => Parts { request_id, context, divisions },
    37 => Fetch { request_id, range },
    38 => Entries { request_id, range, bytes },
});
