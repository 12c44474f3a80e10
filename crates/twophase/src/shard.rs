//! The interface through which the transaction table accesses a shard's data.

use crate::ids::TxId;
use base::{DatabaseId, Revision, SessionId};
use bytes::Bytes;

/// One shard's data. The transaction table calls it while applying an entry, so every method must be a pure
/// function of the log.
pub trait Shard {
    /// The data needed to revert an executed transaction, plus the notifications to emit on commit. Should be
    /// cheap to keep. It is serialized only if a snapshot is taken while the transaction is prepared.
    type Undo;

    /// The version of a key's last write. A missing or expired key has 0, or the version of a watch on it.
    fn version(&self, database: DatabaseId, key: &[u8]) -> Revision;

    /// True if this coordinator session is known to have ended, so its transactions must not execute.
    fn is_evicted(&self, session: SessionId) -> bool;

    /// Executes operations in place. Locks hide the writes until the outcome is known, and notifications are
    /// deferred. On failure it changes nothing and returns the error for the client.
    fn execute(&mut self, id: TxId, operations: &Bytes) -> Result<(Bytes, Self::Undo), Bytes>;

    /// Commits the transaction and emits its deferred notifications.
    fn commit(&mut self, undo: Self::Undo);

    /// Undoes the transaction's writes.
    fn revert(&mut self, undo: Self::Undo);
}
