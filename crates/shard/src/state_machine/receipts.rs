//! Receipts: the results of requests that a gateway has forwarded for execution at this shard's leader
//! (`docs/decisions/0031-scripts-at-the-leader.md`).
//!
//! A request's receipt is part of the transaction that executes the request. A gateway that gets no reply
//! *settles* the request: the shard either returns the results, or promises never to execute the request. The
//! transaction of a swap is settled in the same way (`mapping::swap_receipt`).
//!
//! Invariant: a request id is used at most once, either by a committed transaction or by that promise.

use crate::op::{Receipt, RequestId};
use base::codec::{Decode, DecodeError, Decoder, Encode, Encoder};
use base::{NodeId, OrdMap, SessionId};
use bytes::Bytes;
use keyspace::UndoLog;
use twophase::{TxId, TxnStatus, TxnTable};

/// The reply to `Op::Settle`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Settlement {
    /// The request was never executed, and never will be.
    NotExecuted,
    /// The request was executed, with these results.
    Executed(Bytes),
    /// A transaction that executes the request is prepared, and its outcome isn't known yet.
    Prepared,
}

/// A shard's receipts.
#[derive(Debug, Default)]
pub struct Receipts {
    gateways: OrdMap<NodeId, Gateway>,
    /// The receipts of prepared transactions, by session and sequence, each with its watermark and results.
    prepared: OrdMap<(SessionId, u64), (TxId, u64, Bytes)>,
}

/// The used request ids of one gateway's current incarnation.
#[derive(Debug, Default)]
struct Gateway {
    incarnation: u64,
    /// The gateway has stopped waiting for the requests below this sequence, so the shard rejects them.
    watermark: u64,
    /// The results by sequence; `None` for a request that was settled as not executed.
    used: OrdMap<u64, Option<Bytes>>,
}

impl Receipts {
    /// Whether no receipt was ever recorded.
    pub(super) fn is_empty(&self) -> bool {
        self.gateways.is_empty() && self.prepared.is_empty()
    }

    /// Whether a transaction may still execute this request.
    pub fn accepts(&self, id: RequestId) -> bool {
        !self.is_used(id) && !self.prepared.contains_key(&(id.session, id.sequence))
    }

    /// Whether the request was executed, cancelled or abandoned, so that no transaction can ever execute it.
    pub fn is_used(&self, id: RequestId) -> bool {
        let is_used = |gateway: &Gateway| {
            gateway.incarnation > id.session.incarnation
                || gateway.incarnation == id.session.incarnation
                    && (id.sequence < gateway.watermark || gateway.used.contains_key(&id.sequence))
        };
        self.gateways.get(&id.session.node).is_some_and(is_used)
    }

    /// The highest sequence of a session that is used, or that a prepared transaction has.
    pub(super) fn last_sequence(&self, session: SessionId) -> Option<u64> {
        let gateway = self.gateways.get(&session.node).filter(|it| it.incarnation == session.incarnation);
        let prepared = self.prepared.range((session, 0)..=(session, u64::MAX)).map(|((_, it), _)| it);
        gateway.and_then(|it| it.used.keys().next_back()).into_iter().chain(prepared).max().copied()
    }

    /// Records the receipts of a transaction that has taken effect.
    pub(super) fn commit(&mut self, receipts: &[Receipt<'_>]) {
        for receipt in receipts {
            self.record(receipt.id, Some(Bytes::copy_from_slice(receipt.results)));
        }
    }

    /// Records the receipts of a transaction that is being prepared.
    pub(super) fn prepare(&mut self, txn: TxId, receipts: &[Receipt<'_>]) {
        for Receipt { id, results } in receipts {
            self.prepared
                .insert((id.session, id.sequence), (txn, id.watermark, Bytes::copy_from_slice(results)));
        }
    }

    /// Commits or drops the receipts of transactions that are no longer prepared.
    pub(super) fn resolve(&mut self, txns: &TxnTable<UndoLog>) {
        let resolved: Vec<_> =
            self.prepared.extract_if(.., |_, (txn, ..)| txns.prepared(*txn).is_none()).collect();
        for ((session, sequence), (txn, watermark, results)) in resolved {
            if matches!(txns.status(txn), TxnStatus::Committed(_)) {
                self.record(RequestId { session, sequence, watermark }, Some(results));
            }
        }
    }

    /// Returns the results of a request, or cancels the request if it hasn't been executed. A request in a
    /// prepared transaction is left to that transaction.
    pub(super) fn settle(&mut self, id: RequestId) -> Settlement {
        if self.prepared.contains_key(&(id.session, id.sequence)) {
            return Settlement::Prepared;
        }
        if self.accepts(id) {
            self.record(id, None);
        }
        // The results may have been dropped, but only if the gateway has stopped waiting for them.
        self.results(id).cloned().map_or(Settlement::NotExecuted, Settlement::Executed)
    }

    /// The results of a request that was executed.
    pub(super) fn results(&self, id: RequestId) -> Option<&Bytes> {
        self.gateways.get(&id.session.node)?.used.get(&id.sequence)?.as_ref()
    }

    fn record(&mut self, id: RequestId, results: Option<Bytes>) {
        let gateway = self.gateways.entry(id.session.node).or_default();
        if id.session.incarnation > gateway.incarnation {
            *gateway = Gateway { incarnation: id.session.incarnation, ..Gateway::default() };
        }
        if id.session.incarnation == gateway.incarnation {
            gateway.watermark = gateway.watermark.max(id.watermark);
            gateway.used.insert(id.sequence, results);
            gateway.used.extract_if(..gateway.watermark, |_, _| true).for_each(drop);
        }
    }
}

impl Encode for Receipts {
    fn encode(&self, to: &mut Encoder<'_>) {
        to.u32(self.gateways.len() as u32);
        for (node, gateway) in &self.gateways {
            to.u32(node.0);
            to.u64(gateway.incarnation);
            to.u64(gateway.watermark);
            gateway.used.encode(to);
        }
        to.u32(self.prepared.len() as u32);
        for ((session, sequence), (txn, watermark, results)) in &self.prepared {
            RequestId { session: *session, sequence: *sequence, watermark: *watermark }.encode(to);
            txn.encode(to);
            to.bytes(results);
        }
    }
}

impl Decode for Receipts {
    fn decode(from: &mut Decoder) -> Result<Self, DecodeError> {
        // Copied so that the results don't keep the large chunk alive.
        let copy = |results: Bytes| Bytes::copy_from_slice(&results);
        let mut receipts = Self::default();
        for _ in 0..from.u32()? {
            let gateway = receipts.gateways.entry(NodeId(from.u32()?)).or_default();
            (gateway.incarnation, gateway.watermark) = (from.u64()?, from.u64()?);
            for _ in 0..from.u32()? {
                gateway.used.insert(from.u64()?, from.option()?.map(copy));
            }
        }
        for _ in 0..from.u32()? {
            let (id, txn) = (RequestId::decode(from)?, TxId::decode(from)?);
            receipts.prepared.insert((id.session, id.sequence), (txn, id.watermark, copy(from.bytes()?)));
        }
        Ok(receipts)
    }
}

base::enum_codec!(Settlement, "a settlement", {
    0 => NotExecuted,
    1 => Executed(results),
    2 => Prepared,
});

#[cfg(test)]
mod tests {
    use super::{Receipts, Settlement};
    use crate::op::{Receipt, RequestId};
    use base::codec::{Decode, Encode};
    use base::text::hex;
    use base::{NodeId, SessionId};
    use twophase::{Timestamp, TxId};

    fn id(incarnation: u64, sequence: u64, watermark: u64) -> RequestId {
        RequestId { session: SessionId { node: NodeId(2), incarnation }, sequence, watermark }
    }

    #[test]
    fn an_id_is_used_once() {
        let mut receipts = Receipts::default();
        receipts.commit(&[Receipt { id: id(3, 5, 4), results: b"five" }]);
        assert_eq!(receipts.settle(id(3, 5, 4)), Settlement::Executed("five".into()));
        assert!(receipts.accepts(id(3, 4, 4)), "requests may commit in any order");
        assert_eq!(receipts.settle(id(3, 4, 4)), Settlement::NotExecuted);
        for used in [id(3, 3, 3), id(3, 4, 4), id(3, 5, 4), id(2, 9, 9)] {
            assert!(!receipts.accepts(used), "{used:?}");
        }
        assert!(receipts.accepts(id(3, 6, 4)) && receipts.accepts(id(4, 1, 1)));
    }

    #[test]
    fn snapshot_section_is_stable() {
        let mut receipts = Receipts::default();
        receipts.commit(&[
            Receipt { id: id(3, 4, 4), results: b"old" },
            Receipt { id: id(3, 5, 5), results: b"a" },
        ]);
        let txn = TxId { timestamp: Timestamp(7), session: id(3, 0, 0).session, sequence: 8 };
        receipts.prepare(txn, &[Receipt { id: id(3, 6, 5), results: b"b" }]);
        assert_eq!([3, 4].map(|it| receipts.last_sequence(id(it, 0, 0).session)), [Some(6), None]);
        let written = hex(&receipts.to_bytes());
        let golden = "01000000 02000000 0300000000000000 0500000000000000 01000000 0500000000000000 01 01000000 61 \
                      01000000 02000000 0300000000000000 0600000000000000 0500000000000000 \
                      0700000000000000 02000000 0300000000000000 0800000000000000 01000000 62";
        assert_eq!(written, golden.replace(' ', ""));
        let mut loaded = Receipts::from_bytes(receipts.to_bytes()).expect("it was written here");
        assert_eq!(loaded.settle(id(3, 6, 5)), Settlement::Prepared);
        assert_eq!(loaded.settle(id(3, 5, 5)), Settlement::Executed("a".into()));
    }
}
