//! `CrdtOp`: the entries by which the replicator changes the CRDT state.

use base::codec::{Decode, DecodeError, Decoder, Encode, Encoder};
use base::{Context, Digest, NodeId, Origin, Range, Retirement, UnixMillis};
use bytes::Bytes;
use crdt::{Garbage, Rewrite, Rule, Stable};

/// The tags of the ops that carry data from peers.
const DELTA: u8 = 2;
const RANGE: u8 = 3;
const COMPARE: u8 = 4;
pub(super) const COMMIT_REPAIR: u8 = 12;
const COLLECT: u8 = 16;

/// A CRDT control operation in the local group's log. The encoding is specified in
/// `docs/formats/operations.md`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CrdtOp {
    /// Begins an incarnation. This operation precedes the incarnation's writes, because their dots need an
    /// origin that was never used before.
    Begin(Origin),
    /// The group's time had run ahead of the majority's clocks, and is reset to the given time.
    RewindClock(UnixMillis, Rewrite),
    /// The initial sync is complete. From now on the node serves available databases, whichever peers it
    /// reaches.
    Synced,
    /// These incarnations have ended, and this replica has every change of theirs that any replica has. This
    /// node takes over their counter contributions.
    TakeOver(Vec<Origin>),
    /// Compacts the contributions in a range, folding in the parts that other nodes have deleted.
    Compact(Range),
    /// All replicas have seen the same dots of these incarnations, so causal contexts can drop them.
    Retire(Retirement),
    /// Deletes expired keys and fields, and compacts bitmaps, as far as that is safe at this point.
    Collect(Stable, Vec<Garbage>),
    /// Enables a rule of the store from this entry on.
    Enable(Rule),
    /// Ends a repair: the staged ranges are merged if they make up complete batches, and discarded otherwise.
    CommitRepair,
    /// A delta from another replica.
    Delta(Bytes),
    /// The contents of a range at another replica.
    Range(Range, Bytes),
    /// Compares local digests with another replica's.
    Compare {
        /// The request id.
        number: u64,
        /// Ranges with the other replica's digests.
        parts: Vec<(Range, Digest)>,
        /// The other replica's causal context.
        context: Context,
    },
}

impl CrdtOp {
    /// Whether an encoded op only carries data from peers. If such an op is lost, the peers send the data
    /// again.
    pub fn is_refetchable(op: &[u8]) -> bool {
        matches!(op, [DELTA | RANGE | COMPARE | COMMIT_REPAIR, ..])
    }
}

impl Encode for CrdtOp {
    fn encode(&self, to: &mut Encoder<'_>) {
        match self {
            CrdtOp::Begin(Origin { node, incarnation }) => {
                to.u8(1);
                to.u32(node.0);
                to.u64(*incarnation);
            }
            CrdtOp::Delta(delta) => {
                to.u8(DELTA);
                to.bytes(delta);
            }
            CrdtOp::Range(range, bytes) => {
                to.u8(RANGE);
                range.encode(to);
                to.bytes(bytes);
            }
            CrdtOp::Compare { number, parts, context } => {
                to.u8(COMPARE);
                to.u64(*number);
                to.u32(parts.len() as u32);
                for (range, digest) in parts {
                    range.encode(to);
                    digest.encode(to);
                }
                context.encode(to);
            }
            CrdtOp::RewindClock(now, rewrite) => {
                to.u8(if *rewrite == Rewrite::Copy { 18 } else { 5 });
                to.u64(now.0);
            }
            CrdtOp::Synced => to.u8(6),
            CrdtOp::Enable(Rule::Annotations) => to.u8(10),
            CrdtOp::Enable(Rule::StageRanges) => to.u8(11),
            CrdtOp::Enable(Rule::DeferFlushes) => to.u8(14),
            CrdtOp::Enable(Rule::Generations) => to.u8(15),
            CrdtOp::Enable(Rule::FieldTtls) => to.u8(17),
            CrdtOp::Collect(stable, garbage) => {
                to.u8(COLLECT);
                stable.encode(to);
                to.list(garbage.iter());
            }
            CrdtOp::CommitRepair => to.u8(COMMIT_REPAIR),
            CrdtOp::Enable(Rule::Standalone(is_alone)) => {
                to.u8(13);
                to.bool(*is_alone);
            }
            CrdtOp::TakeOver(origins) => {
                to.u8(7);
                to.u32(origins.len() as u32);
                origins.iter().for_each(|incarnation| incarnation.encode(to));
            }
            CrdtOp::Compact(range) => {
                to.u8(8);
                range.encode(to);
            }
            CrdtOp::Retire(retirement) => {
                to.u8(9);
                retirement.encode(to);
            }
        }
    }
}

impl Decode for CrdtOp {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        Ok(match from.u8()? {
            1 => CrdtOp::Begin(Origin { node: NodeId(from.u32()?), incarnation: from.u64()? }),
            DELTA => CrdtOp::Delta(from.bytes()?),
            RANGE => CrdtOp::Range(Range::decode(from)?, from.bytes()?),
            COMPARE => {
                let number = from.u64()?;
                let mut parts = Vec::new();
                for _ in 0..from.u32()? {
                    parts.push((Range::decode(from)?, Digest::decode(from)?));
                }
                CrdtOp::Compare { number, parts, context: Context::decode(from)? }
            }
            5 => CrdtOp::RewindClock(UnixMillis(from.u64()?), Rewrite::Restamp),
            6 => CrdtOp::Synced,
            7 => CrdtOp::TakeOver((0..from.u32()?).map(|_| Origin::decode(from)).collect::<Result<_, _>>()?),
            8 => CrdtOp::Compact(Range::decode(from)?),
            9 => CrdtOp::Retire(Retirement::decode(from)?),
            10 => CrdtOp::Enable(Rule::Annotations),
            11 => CrdtOp::Enable(Rule::StageRanges),
            COMMIT_REPAIR => CrdtOp::CommitRepair,
            13 => CrdtOp::Enable(Rule::Standalone(from.bool()?)),
            14 => CrdtOp::Enable(Rule::DeferFlushes),
            15 => CrdtOp::Enable(Rule::Generations),
            COLLECT => CrdtOp::Collect(Stable::decode(from)?, from.list()?),
            17 => CrdtOp::Enable(Rule::FieldTtls),
            18 => CrdtOp::RewindClock(UnixMillis(from.u64()?), Rewrite::Copy),
            _ => return Err(DecodeError::Invalid("a CRDT operation's kind")),
        })
    }
}
