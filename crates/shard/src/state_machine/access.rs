//! Accessors of `StateMachine` for a replica and the layers above.

use super::crdt::{CrdtEvent, CrdtState};
use super::fences::Fences;
use super::receipts::Receipts;
use super::{State, StateMachine};
use crate::bugs::Bugs;
use crate::lock_set::DatabaseKey;
use base::{DatabaseId, Index, UnixMillis};
use catalog::Catalog;
use keyspace::{Keyspace, UndoLog};
use twophase::TxnTable;

impl StateMachine {
    /// The group's data.
    #[inline]
    pub fn state(&self) -> &State {
        &self.state
    }

    /// The keyspace, if this is a shard.
    pub fn keyspace(&self) -> Option<&Keyspace> {
        match &self.state {
            State::Shard(keyspace) => Some(keyspace),
            State::Catalog(_) | State::Blank => None,
        }
    }

    /// The keyspace, if this is a shard. Even a view for reading needs mutable access.
    pub fn keyspace_mut(&mut self) -> Option<&mut Keyspace> {
        match &mut self.state {
            State::Shard(keyspace) => Some(keyspace),
            State::Catalog(_) | State::Blank => None,
        }
    }

    /// The catalog, if this is the meta group.
    pub fn catalog(&self) -> Option<&Catalog> {
        match &self.state {
            State::Catalog(catalog) => Some(catalog),
            State::Shard(_) | State::Blank => None,
        }
    }

    /// Gives the keyspace the node's wall time, for LRU/LFU data.
    #[inline]
    pub fn set_clock(&mut self, wall: UnixMillis) {
        if let State::Shard(keyspace) = &mut self.state {
            keyspace.set_clock(wall);
        }
    }

    /// The last entry that was applied.
    #[inline]
    pub fn applied(&self) -> Index {
        self.applied
    }

    /// The group's time. It goes back only by a logged step, and is equal on all replicas at equal `applied`.
    #[inline]
    pub fn time(&self) -> UnixMillis {
        self.time
    }

    /// An upper bound on the time that any read or write sees, until another entry raises the bound.
    #[inline]
    pub fn time_bound(&self) -> UnixMillis {
        self.time_bound
    }

    /// The shard's records of cross-shard transactions.
    #[inline]
    pub fn txns(&self) -> &TxnTable<UndoLog> {
        &self.txns
    }

    /// The results of requests that gateways have forwarded for execution.
    pub fn receipts(&self) -> &Receipts {
        &self.receipts
    }

    /// The cursors and accumulators of jobs.
    pub fn jobs(&self) -> &super::jobs::ShardJobs {
        &self.jobs
    }

    /// The databases whose operations are rejected.
    #[inline]
    pub fn fences(&self) -> &Fences {
        &self.fences
    }

    /// The number of operations that changed data since this replica was started.
    #[inline]
    pub fn changes(&self) -> u64 {
        self.changes
    }

    /// The last entry since this replica was started that has changed anything in the catalog besides the
    /// progress of jobs.
    pub fn catalog_changed_at(&self) -> Index {
        self.catalog_changed_at
    }

    /// Sets the applied index, for a snapshot whose state was built without applying entries.
    pub fn set_applied(&mut self, index: Index) {
        self.applied = index;
    }

    /// The CRDT state of available databases. It is `None` except in the local group.
    #[inline]
    pub fn available(&self) -> Option<&CrdtState> {
        self.available.as_deref()
    }

    /// Takes the deltas and other events that applied operations have produced for gossip.
    pub fn take_crdt_events(&mut self) -> Vec<CrdtEvent> {
        self.available.as_mut().map(|available| available.take_events()).unwrap_or_default()
    }

    /// Takes the keys that resolved cross-shard transactions have changed, and the databases that they have
    /// flushed. Both may wake blocked clients.
    #[inline]
    pub fn take_ready(&mut self) -> (Vec<DatabaseKey>, Vec<DatabaseId>) {
        (std::mem::take(&mut self.ready_keys), std::mem::take(&mut self.flushed))
    }

    /// Sets whether a read is being served between two operations of one entry.
    #[inline]
    pub fn set_in_entry(&mut self, in_entry: bool) {
        self.in_entry = in_entry;
    }

    /// The injected bugs.
    pub fn bugs(&self) -> &Bugs {
        &self.bugs
    }

    /// Injects bugs.
    pub fn set_bugs(&mut self, bugs: Bugs) {
        (self.bugs, self.txns.bugs) = (bugs, bugs.twophase);
        if let Some(available) = &mut self.available {
            available.store.set_bugs(bugs.crdt);
        }
    }
}
