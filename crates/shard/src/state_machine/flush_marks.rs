//! A flush mark is a shard's record that a flush has committed, and that the flushed database's search
//! indexes must be dropped.
//!
//! The catalog takes no part in a transaction, so a flush's gateway drops the indexes in a second step. The
//! mark commits together with the flush, and lets the shard's leader take that step if the gateway doesn't.
//!
//! Invariant: a mark names only indexes that existed before its flush. The catalog never reuses an index's
//! id, so a mark can stay for ever, and acting on a mark twice does no harm.

use super::StateMachine;
use base::{DatabaseId, GroupId, OrdMap, SessionId, Slot};
use keyspace::UndoLog;
use routing::SlotMap;
use twophase::{TxId, TxnStatus, TxnTable};

/// The indexes that a flush drops.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FlushMark {
    /// The flushed database.
    pub database: DatabaseId,
    /// The database's indexes up to this id are dropped.
    pub last_index: u64,
    /// The node that has submitted the flush.
    pub gateway: SessionId,
}

/// A shard's marks.
#[derive(Debug, Default)]
pub(super) struct FlushMarks {
    /// The latest mark of each database.
    committed: OrdMap<DatabaseId, FlushMark>,
    /// The marks of prepared transactions.
    prepared: OrdMap<TxId, Vec<FlushMark>>,
}

base::codec!(FlushMark { database, last_index, gateway }, FlushMarks { committed, prepared });

/// The shard that keeps the marks. A split leaves the first slot and the marks with the parent.
pub fn shard_of_marks(slots: &SlotMap) -> GroupId {
    slots.group_of(Slot::of_hash(0))
}

impl StateMachine {
    /// The latest committed mark of each database.
    pub fn flush_marks(&self) -> impl Iterator<Item = &FlushMark> {
        self.flush_marks.committed.values()
    }
}

impl FlushMarks {
    /// Whether there is no mark.
    pub(super) fn is_empty(&self) -> bool {
        self.committed.is_empty() && self.prepared.is_empty()
    }

    /// Records the marks of a transaction that has taken effect.
    pub(super) fn commit(&mut self, marks: &[FlushMark]) {
        for mark in marks {
            if self.committed.get(&mark.database).is_none_or(|known| known.last_index <= mark.last_index) {
                self.committed.insert(mark.database, *mark);
            }
        }
    }

    /// Records the marks of a transaction that is being prepared.
    pub(super) fn prepare(&mut self, txn: TxId, marks: &[FlushMark]) {
        if !marks.is_empty() {
            self.prepared.insert(txn, marks.to_vec());
        }
    }

    /// Commits or drops the marks of transactions that are no longer prepared.
    pub(super) fn resolve(&mut self, txns: &TxnTable<UndoLog>) {
        for (txn, marks) in
            Vec::from_iter(self.prepared.extract_if(.., |txn, _| txns.prepared(*txn).is_none()))
        {
            if matches!(txns.status(txn), TxnStatus::Committed(_)) {
                self.commit(&marks);
            }
        }
    }
}
