//! Transaction operations in a shard's log. The encoding is specified in `docs/formats/transactions.md` and
//! golden-tested.

use crate::ids::{Participants, Timestamp, TxId};
use crate::locks::Locks;
use alloc::vec::Vec;
use base::codec::{Decode, DecodeError, Decoder, Encode, Encoder};
use base::{DatabaseId, Revision};
use bytes::Bytes;

/// A logged operation on the transaction table.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Operation {
    /// Lock, validate, and execute with an undo record.
    Prepare(Prepare),
    /// Record an abort tombstone, unless the transaction is already known here.
    TryAbort {
        /// The transaction.
        id: TxId,
        /// All shards of the transaction.
        participants: Participants,
    },
    /// Commit or abort a transaction.
    Resolve {
        /// The transaction.
        id: TxId,
        /// All shards of the transaction.
        participants: Participants,
        /// The outcome.
        decision: Decision,
        /// True if the coordinator has all results, so that this shard needn't keep its result.
        has_results: bool,
    },
    /// Reject future Prepares at or below `low_watermark`, and delete the records at or below `gc_watermark`.
    AdvanceWatermarks {
        /// Capped below the oldest prepared transaction when applied.
        low_watermark: Timestamp,
        /// Capped at the low watermark when applied.
        gc_watermark: Timestamp,
    },
}

/// One shard's part of a transaction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Prepare {
    /// The transaction.
    pub id: TxId,
    /// All shards of the transaction.
    pub participants: Participants,
    /// Locks on the keys that the transaction reads, writes or watches on this shard.
    pub locks: Locks,
    /// The versions to validate.
    pub checks: Vec<Check>,
    /// The operations, in the shard's encoding. May be empty.
    pub operations: Bytes,
}

/// A key that must still have this version.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Check {
    /// The database.
    pub database: DatabaseId,
    /// The key.
    pub key: Bytes,
    /// The key's version when it was read or watched.
    pub version: Revision,
}

impl Check {
    /// Marks a check as a handover condition. No real database has this id.
    const HANDOVER: DatabaseId = DatabaseId(u64::MAX);

    /// The condition that a transaction takes over the locks of `freeze`, from the same session, without a
    /// gap. Only the leader can verify this condition, and then removes the check. A logged one always fails.
    pub(crate) fn handover_from(freeze: TxId) -> Self {
        Self { database: Self::HANDOVER, key: Bytes::new(), version: Revision(freeze.sequence) }
    }

    pub(crate) fn is_handover(&self) -> bool {
        self.database == Self::HANDOVER
    }
}

/// The outcome of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Decision {
    /// Every participant has prepared the transaction.
    Commit,
    /// Some participant will never prepare the transaction.
    Abort,
}

base::enum_codec!(Operation, "an operation of a transaction", {
    1 => Prepare(prepare),
    2 => TryAbort { id, participants },
    3 => Resolve { id, participants, decision, has_results },
    4 => AdvanceWatermarks { low_watermark, gc_watermark },
});

impl Operation {
    /// Whether an encoded operation is a Prepare.
    pub fn is_prepare(encoded: &[u8]) -> bool {
        encoded.first() == Some(&1)
    }
}

base::codec!(Prepare { id, participants, locks, checks, operations });

base::codec!(Check { database, key, version });

impl Encode for Decision {
    fn encode(&self, to: &mut Encoder<'_>) {
        to.bool(*self == Decision::Commit);
    }
}

impl Decode for Decision {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        Ok(if from.bool()? { Decision::Commit } else { Decision::Abort })
    }
}
