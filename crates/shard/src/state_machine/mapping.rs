//! A shard's side of SWAPDB (`docs/decisions/0054-swaps.md`).
//!
//! Invariant: once a database is fenced at a mapping epoch, no operation that was routed by an older mapping
//! reads or writes that database.

use super::StateMachine;
use crate::errors::RequestError;
use crate::lock_set::{self, CommitCondition};
use crate::op::{Op, Receipt, RequestId};
use base::codec::{Decode, DecodeError, Decoder, Encode, Encoder};
use base::{DatabaseId, GroupId, MappingEpoch, NodeId, OrdMap, SessionId, Slot};
use twophase::Prepare;

/// The oldest epoch that each swapped database accepts.
#[derive(Clone, Debug, Default)]
pub struct MappingFences {
    epochs: OrdMap<DatabaseId, MappingEpoch>,
    /// The highest epoch in `epochs`.
    newest: MappingEpoch,
    /// The highest epoch of any applied operation. Not part of the replicated state.
    used: MappingEpoch,
}

impl MappingFences {
    /// Whether no database was ever fenced.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.epochs.is_empty()
    }

    /// The epoch of the last fence.
    #[inline]
    pub fn newest(&self) -> MappingEpoch {
        self.newest
    }

    /// The highest epoch by which an applied operation was routed.
    pub fn used(&self) -> MappingEpoch {
        self.used
    }

    /// The oldest epoch that a database accepts.
    pub fn of(&self, database: DatabaseId) -> MappingEpoch {
        self.epochs.get(&database).copied().unwrap_or_default()
    }

    #[inline]
    pub(super) fn record_use(&mut self, op: &Op<'_>) {
        if !self.is_empty() && op.epoch() != MappingEpoch::ANY {
            self.used = self.used.max(op.epoch());
        }
    }

    fn raise(&mut self, database: DatabaseId, epoch: MappingEpoch) {
        self.epochs.insert(database, epoch.max(self.of(database)));
        self.newest = self.newest.max(epoch);
    }
}

/// The reserved session of the receipts that record whether a swap's transaction has committed. No gateway
/// uses this session.
const SWAP_SESSION: SessionId = SessionId { node: NodeId::NONE, incarnation: 0 };

/// The slot whose shard has the receipts of swaps.
pub fn swap_receipt_slot() -> Slot {
    Slot::of_hash(0)
}

/// The receipt of a transaction that contains a swap. `fence` is the epoch of the swap's fence. The receipt
/// replaces the receipt of any earlier swap, which has ended by then.
pub fn swap_receipt(fence: MappingEpoch) -> Receipt<'static> {
    Receipt { id: RequestId { session: SWAP_SESSION, sequence: fence.0, watermark: fence.0 }, results: b"" }
}

/// Whether a receipt is a `swap_receipt`, and so decides whether a swap takes place.
#[inline]
pub(super) fn decides_swap(receipt: &Receipt<'_>) -> bool {
    receipt.id.session == SWAP_SESSION
}

/// Decodes the reply to `Op::FenceMapping`: the last shard that was split off from the replying shard. That
/// child shard hasn't inherited the fence.
pub fn last_child_of(reply: &[u8]) -> Option<GroupId> {
    Some(GroupId(u32::from_le_bytes(reply.try_into().ok()?)))
}

impl StateMachine {
    /// The fences of swaps.
    #[inline]
    pub fn mapping(&self) -> &MappingFences {
        &self.mapping
    }

    /// Whether an operation was routed to a database by a mapping that a swap has fenced off.
    #[inline]
    pub(super) fn is_stale(&self, op: &Op<'_>) -> bool {
        !self.mapping.is_empty() && {
            let epoch = op.epoch();
            epoch < self.mapping.newest
                && !lock_set::visit_locks(op, &mut |database, _, _| self.accepts_epoch(database, epoch))
        }
    }

    /// The fence of the last swap whose transaction has reached this shard, or was settled here.
    pub fn last_swap_receipt(&self) -> MappingEpoch {
        MappingEpoch(self.receipts.last_sequence(SWAP_SESSION).unwrap_or_default())
    }

    /// Whether the transaction of the swap with this fence has committed here.
    pub fn has_swap_receipt(&self, fence: MappingEpoch) -> bool {
        self.receipts.results(swap_receipt(fence).id).is_some()
    }

    /// Whether an operation is a transaction whose swap was settled as not executed.
    #[inline]
    pub(super) fn has_lost_swap(&self, op: &Op<'_>) -> bool {
        let is_settled = |receipt: &Receipt<'_>| decides_swap(receipt) && !self.receipts.accepts(receipt.id);
        matches!(op, Op::Transaction(transaction) if transaction.receipts.iter().any(is_settled))
    }

    /// Whether a database accepts operations that were routed by the mapping of `epoch`.
    pub fn accepts_epoch(&self, database: DatabaseId, epoch: MappingEpoch) -> bool {
        if base::bug!(self.bugs.shards_accept_old_mappings) {
            return true;
        }
        epoch >= self.mapping.of(database)
    }

    /// Turns a Prepare into a rejection if it was routed by a mapping that a swap has fenced off.
    pub(super) fn reject_stale(&mut self, prepare: &mut Prepare) {
        let part = if self.mapping.is_empty() { None } else { lock_set::decode(&prepare.operations) };
        let Some((_, part)) = part.filter(|(condition, _)| *condition != CommitCondition::Reject) else {
            return;
        };
        let epoch = {
            let op = Op::Transaction(part);
            self.mapping.record_use(&op);
            op.epoch()
        };
        if !prepare.locks.iter().all(|lock| self.accepts_epoch(lock.database, epoch)) {
            base::mark!("stale_transaction_rejected");
            prepare.operations = lock_set::rejection(&RequestError::Swapped.to_resp());
            prepare.checks.clear();
        }
    }

    pub(super) fn fence_mapping(&mut self, epoch: MappingEpoch, databases: &[DatabaseId]) {
        databases.iter().for_each(|database| self.mapping.raise(*database, epoch));
        if let Some(child) = self.ownership.and_then(|own| own.last_child) {
            self.reply.extend_from_slice(&child.0.to_le_bytes());
        }
    }
}

impl Encode for MappingFences {
    fn encode(&self, to: &mut Encoder<'_>) {
        self.epochs.encode(to);
    }
}

impl Decode for MappingFences {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        let mut fences = Self::default();
        for _ in 0..from.u32()? {
            fences.raise(DatabaseId(from.u64()?), MappingEpoch(from.u64()?));
        }
        Ok(fences)
    }
}
