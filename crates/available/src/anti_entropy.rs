//! Commits an anti-entropy repair atomically. Fetched ranges are staged in the local group's CRDT store; when
//! gossip has no more to fetch, one log entry merges them all.
//!
//! That takes about a second per million keys, so it proceeds one range per flush. The node's other groups
//! keep running, and requests to the local group wait as they would for a slow disk (decision 27 in
//! `docs/decisions`).

use crate::local::local_store;
use crate::replicator::Replicator;
use base::{Duration, NodeId, Time};
use crdt::Store;
use env::Io;
use env::events::NodeEvent;
use gossip::Message;
use multiraft::MultiRaft;

/// If ranges are still staged after this long, the commit entry may have been lost.
const COMMIT_RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The maximum number of deferred repair messages. A peer whose message is dropped asks again.
const DEFERRED_MAX: usize = 1024;

/// The state of the repair commit.
#[derive(Debug, Default)]
pub(crate) struct RepairCommit {
    /// No commit entry is proposed before this time.
    commit_at: Time,
    /// Peers' repair messages that arrived while the data was inaccessible.
    deferred: Vec<(NodeId, Message)>,
    /// Ranges were fetched, and the repair hasn't been reported yet.
    has_ranges: bool,
}

impl RepairCommit {
    /// Records that a range was proposed to the local group.
    pub(crate) fn record_range(&mut self) {
        self.has_ranges = true;
    }

    /// Defers a message until the commit has finished.
    pub(crate) fn defer(&mut self, from: NodeId, message: Message) {
        if self.deferred.len() < DEFERRED_MAX {
            self.deferred.push((from, message));
        }
    }
}

impl Replicator {
    /// Whether a repair's staged ranges are being merged.
    #[inline]
    pub fn is_committing_repair(&self, raft: &MultiRaft) -> bool {
        let local = raft.replica(raft.view().local_group);
        local.is_some_and(|replica| replica.is_applying())
    }

    /// Whether the ranges that are staged now would show a part of a batch.
    pub fn has_partial_repair(&self, raft: &MultiRaft) -> bool {
        local_store(raft).is_some_and(|store| !store.is_committing_repair() && !store.is_repair_complete())
    }

    /// Merges the next range, and handles the deferred messages after the last.
    pub fn advance_repair_commit(&mut self, io: &mut Io, raft: &mut MultiRaft) {
        raft.resume_local_apply(io);
        if !self.repair.deferred.is_empty() && !self.is_committing_repair(raft) {
            for (from, message) in std::mem::take(&mut self.repair.deferred) {
                self.handle_gossip(io.env, raft, from, message);
            }
        }
    }

    /// Proposes the commit of a repair that gossip has finished or abandoned.
    pub fn tick_repair_commit(&mut self, io: &mut Io, raft: &mut MultiRaft) {
        let now = io.env.now();
        if self.is_fetching() {
            self.repair.commit_at = now;
            return;
        }
        let is_repairing = local_store(raft).is_some_and(Store::is_repairing);
        if self.repair.has_ranges && !is_repairing && !self.is_committing_repair(raft) {
            self.repair.has_ranges = false;
            io.env.record_event(NodeEvent::Repaired);
        }
        let is_due = is_repairing && self.repair.commit_at <= now && !io.env.disk().is_full();
        if is_due && raft.is_serving(raft.view().local_group) && !self.is_committing_repair(raft) {
            self.repair.commit_at = now + COMMIT_RETRY_INTERVAL;
            raft.commit_local_repair(io);
        }
    }
}
