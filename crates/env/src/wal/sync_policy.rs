//! The fsync policy, and WAITAOF on the local disk.
//!
//! With `appendfsync everysec`, changes to available databases are acknowledged before they are synced; other
//! nodes have them too, or soon will. The changes survive a process crash, but a power failure may lose about
//! a second of them. Everything else is synced first, whatever the setting: terms and votes, consistent and
//! local databases, cross-shard transactions.
//!
//! A lost change that peers have already received does no harm, because dots are never reused. Each
//! incarnation is a new CRDT actor, and fetches all missing changes from its peers, including the node's own
//! earlier changes.

use super::DiskWrite;
use crate::environment::Env;
use base::{Duration, Time};
use catalog::state::databases::is_available;
use shard::op::Op;
use shard::state_machine::crdt::CrdtOp;
use storage::Durability;

/// The delay from the first unsynced write to the sync.
const SYNC_INTERVAL: Duration = Duration::from_secs(1);

/// Decides which writes are synced, and when.
#[derive(Debug, Default)]
pub struct SyncPolicy {
    /// `appendfsync everysec`.
    every_second: bool,
    /// Whether the next write contains something that must be synced.
    must_sync: bool,
    /// The time of the oldest unsynced write.
    unsynced_since: Option<Time>,
}

impl SyncPolicy {
    /// Whether `appendfsync` is `everysec`.
    pub fn is_every_second(&self) -> bool {
        self.every_second
    }

    /// Follows the `appendfsync` setting.
    pub fn set_every_second(&mut self, every_second: bool) {
        self.every_second = every_second;
    }

    /// Requires the next write to be synced.
    #[inline]
    pub fn require_sync(&mut self) {
        self.must_sync = true;
    }

    /// The durability required of the next write.
    pub(super) fn next_durability(&mut self, now: Time) -> Durability {
        if std::mem::take(&mut self.must_sync) || !self.every_second {
            self.unsynced_since = None;
            return Durability::Synced;
        }
        self.unsynced_since.get_or_insert(now);
        Durability::Written
    }
}

/// Whether this operation of the local group may be acknowledged unsynced under `appendfsync everysec`.
pub fn may_skip_sync(op: &Op<'_>) -> bool {
    match op {
        Op::Command(invocation) => is_available(invocation.database),
        Op::Transaction(transaction) => {
            transaction.write_set.is_none()
                && transaction.commands.iter().all(|invocation| is_available(invocation.database))
        }
        Op::Evict(evicted) => evicted.iter().all(|evicted| is_available(evicted.database)),
        Op::Crdt(encoded) => CrdtOp::is_refetchable(encoded),
        Op::Tick => true,
        _ => false,
    }
}

impl Env {
    /// Syncs all earlier writes.
    pub fn sync_disk(&mut self, waiter: DiskWrite) {
        self.flush_disk();
        self.fsync.require_sync();
        self.write_disk(waiter, Vec::new());
    }

    /// Syncs writes that have been unsynced for `SYNC_INTERVAL`.
    pub(crate) fn tick_fsync(&mut self) {
        let since = self.fsync.unsynced_since;
        if since.is_some_and(|since| self.now.since(since) >= SYNC_INTERVAL) {
            base::mark!("unsynced_writes_synced");
            self.sync_disk(DiskWrite::Raft(Vec::new()));
        }
    }
}
