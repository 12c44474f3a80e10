//! `CrdtOp`: the entries by which the replicator changes the CRDT state.

use base::codec::{Decode, DecodeError, Decoder, Encode, Encoder};
use base::{Context, Digest, Origin, Range, Retirement, UnixMillis};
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
            CrdtOp::Begin(origin) => to.tagged(1, origin),
            CrdtOp::Delta(delta) => to.tagged(DELTA, delta),
            CrdtOp::Range(range, bytes) => to.tagged(RANGE, (range, bytes)),
            CrdtOp::Compare { number, parts, context } => to.tagged(COMPARE, (number, parts, context)),
            CrdtOp::RewindClock(now, Rewrite::Restamp) => to.tagged(5, now),
            CrdtOp::Synced => to.u8(6),
            CrdtOp::TakeOver(origins) => to.tagged(7, origins),
            CrdtOp::Compact(range) => to.tagged(8, range),
            CrdtOp::Retire(retirement) => to.tagged(9, retirement),
            CrdtOp::Enable(Rule::Annotations) => to.u8(10),
            CrdtOp::Enable(Rule::StageRanges) => to.u8(11),
            CrdtOp::CommitRepair => to.u8(COMMIT_REPAIR),
            CrdtOp::Enable(Rule::Standalone(is_alone)) => to.tagged(13, is_alone),
            CrdtOp::Enable(Rule::DeferFlushes) => to.u8(14),
            CrdtOp::Enable(Rule::Generations) => to.u8(15),
            CrdtOp::Collect(stable, garbage) => to.tagged(COLLECT, (stable, garbage)),
            CrdtOp::Enable(Rule::FieldTtls) => to.u8(17),
            CrdtOp::RewindClock(now, Rewrite::Copy) => to.tagged(18, now),
        }
    }
}

impl Decode for CrdtOp {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        Ok(match from.u8()? {
            1 => CrdtOp::Begin(Origin::decode(from)?),
            DELTA => CrdtOp::Delta(from.bytes()?),
            RANGE => CrdtOp::Range(Range::decode(from)?, from.bytes()?),
            COMPARE => {
                CrdtOp::Compare { number: from.u64()?, parts: from.list()?, context: Context::decode(from)? }
            }
            5 => CrdtOp::RewindClock(UnixMillis(from.u64()?), Rewrite::Restamp),
            6 => CrdtOp::Synced,
            7 => CrdtOp::TakeOver(from.list()?),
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
