//! The snapshot encoding of a transaction table. The lock table is rebuilt from the records. Undo records use
//! the shard's own encoding, and are serialized only here.

use super::{AbortReason, Record, State, TxnTable};
use crate::ids::{Participants, Timestamp, TxId};
use crate::locks::{LockTable, Locks};
use base::OrdMap;
use base::codec::{Decode, DecodeError, Decoder, Encode, Encoder};
use bytes::Bytes;

/// The format version that this release writes.
const VERSION: u8 = 1;

impl<U: Encode> Encode for TxnTable<U> {
    fn encode(&self, to: &mut Encoder<'_>) {
        to.u8(VERSION);
        to.u64(self.low_watermark.0);
        to.u64(self.gc_watermark.0);
        to.u32(self.records.len() as u32);
        for (id, record) in &self.records {
            id.encode(to);
            record.participants.encode(to);
            match &record.state {
                State::Prepared { locks, result, undo } => to.tagged(1, (locks, result, undo)),
                State::Committed { result } => to.tagged(2, result),
                State::Aborted(reason) => to.tagged(3, reason),
            }
        }
    }
}

impl<U: Decode> Decode for TxnTable<U> {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        if from.u8()? != VERSION {
            return Err(DecodeError::Invalid("a transaction table's version"));
        }
        let (low_watermark, gc_watermark) = (Timestamp(from.u64()?), Timestamp(from.u64()?));
        if gc_watermark > low_watermark {
            return Err(DecodeError::Invalid("a transaction table's watermarks"));
        }
        let (mut records, mut locks, mut prepared) = (OrdMap::new(), LockTable::default(), 0);
        for _ in 0..from.u32()? {
            let id = TxId::decode(from)?;
            let participants = Participants::decode(from)?;
            if records.last_key_value().is_some_and(|(last, _)| *last >= id) || id.timestamp <= gc_watermark {
                return Err(DecodeError::Invalid("transactions out of order"));
            }
            let state = match from.u8()? {
                1 => {
                    // Copy the keys, so that they don't pin the large snapshot buffer.
                    let held = unpinned(Locks::decode(from)?);
                    if id.timestamp <= low_watermark {
                        return Err(DecodeError::Invalid("a transaction prepared below the low watermark"));
                    }
                    locks.insert(id, &held);
                    prepared += 1;
                    let result = Bytes::copy_from_slice(&from.bytes()?);
                    State::Prepared { locks: held, result, undo: U::decode(from)? }
                }
                2 => {
                    let result: Option<Bytes> = from.option()?;
                    State::Committed { result: result.map(|bytes| Bytes::copy_from_slice(&bytes)) }
                }
                3 => State::Aborted(AbortReason::decode(from)?),
                _ => return Err(DecodeError::Invalid("a transaction's state")),
            };
            records.insert(id, Record { participants, state });
        }
        let mut table = Self::default();
        (table.records, table.locks, table.prepared) = (records, locks, prepared);
        (table.low_watermark, table.gc_watermark) = (low_watermark, gc_watermark);
        Ok(table)
    }
}

fn unpinned(locks: Locks) -> Locks {
    Locks::new(locks.iter().map(|lock| {
        let mut lock = lock.clone();
        lock.key = lock.key.map(|key| Bytes::copy_from_slice(&key));
        lock
    }))
}

impl Encode for AbortReason {
    fn encode(&self, to: &mut Encoder<'_>) {
        match self {
            AbortReason::Requested => to.u8(1),
            AbortReason::Locked => to.u8(2),
            AbortReason::Conflict => to.u8(3),
            AbortReason::Evicted => to.u8(4),
            AbortReason::Rejected(error) => to.tagged(5, error),
            AbortReason::Elsewhere => to.u8(6),
        }
    }
}

impl Decode for AbortReason {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        Ok(match from.u8()? {
            1 => AbortReason::Requested,
            2 => AbortReason::Locked,
            3 => AbortReason::Conflict,
            4 => AbortReason::Evicted,
            5 => AbortReason::Rejected(Bytes::copy_from_slice(&from.bytes()?)),
            6 => AbortReason::Elsewhere,
            _ => return Err(DecodeError::Invalid("an abort reason")),
        })
    }
}
