//! Commits an anti-entropy repair atomically. Fetched ranges are staged in the local group's CRDT store; when
//! gossip has no more to fetch, one log entry merges them all.
//!
//! The merge takes about a second per million keys, so it proceeds one range per flush. The node's other
//! groups keep running, and requests to the local group wait as they would for a slow disk (decision 27 in
//! `docs/decisions`).
//!
//! Under a memory cap, a node drops a repair that wouldn't fit. The node keeps its own data, and tries again
//! after a pause.

use crate::local::{local_machine, local_store};
use crate::replicator::Replicator;
use base::{Context, Duration, NodeId, Range, Time};
use crdt::Store;
use env::events::NodeEvent;
use env::{Env, Io};
use gossip::Message;
use multiraft::MultiRaft;

/// If ranges are still staged after this long, the commit entry may have been lost.
const COMMIT_RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The maximum number of deferred repair messages. A peer whose message is dropped asks again.
const DEFERRED_MAX: usize = 1024;

/// The shortest and the longest pause after a repair that didn't fit under the memory cap.
const REST_MIN: Duration = Duration::from_secs(1);
const REST_MAX: Duration = Duration::from_secs(120);

/// The first pause lasts one second for each this many bytes that the failed repair has written to the disk.
const REST_BYTES_PER_SECOND: u64 = 8 << 20;

/// A pause ends early once this node's data or its peers' elements have shrunk by one part in this many.
const SHRINK_PARTS: u64 = 64;

/// The pause after a repair that didn't fit under the memory cap.
#[derive(Clone, Copy, Debug)]
struct Rest {
    until: Time,
    /// The size of this node's data and the number of its peers' elements when the pause began.
    sizes: [u64; 2],
}

/// The state of the repair commit.
#[derive(Debug, Default)]
pub(crate) struct RepairCommit {
    /// No commit entry is proposed before this time.
    commit_at: Time,
    /// Peers' repair messages that arrived while the data was inaccessible.
    deferred: Vec<(NodeId, Message)>,
    /// Ranges were fetched, and the repair hasn't been reported yet.
    has_ranges: bool,
    /// The size of the fetched ranges, and the estimated growth of the data by their merge.
    staged_bytes: u64,
    growth_bytes: i64,
    /// Whether a fetched range didn't fit under the memory cap, which makes the repair's later ranges
    /// useless.
    lacks_room: bool,
    /// The peers' writes at the time when a repair last didn't fit. Cleared once this node has these writes.
    awaited: Option<Context>,
    /// The current pause between repairs, and the length of the latest pause.
    rest: Option<Rest>,
    last_rest: Duration,
}

impl RepairCommit {
    /// Records that a range was proposed to the local group.
    pub(crate) fn record_range(&mut self) {
        self.has_ranges = true;
    }

    /// Whether this node lacks writes because the repair that brought them didn't fit under the memory cap.
    pub(crate) fn is_paused(&self) -> bool {
        self.awaited.is_some()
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

    /// Counts a fetched range, and returns whether the memory cap leaves room to stage and to merge it.
    pub(crate) fn reserve_range(&mut self, env: &Env, raft: &MultiRaft, range: &Range, bytes: &[u8]) -> bool {
        if self.repair.lacks_room {
            return false;
        }
        let Some(allowed) = raft.memory().repair_allowance(env, self.repair.staged_bytes) else {
            return true;
        };
        let parts = local_machine(raft).and_then(|machine| machine.crdt_parts());
        let growth = parts.and_then(|(store, keyspace)| store.estimate_growth(range, bytes, keyspace));
        let repair = &mut self.repair;
        repair.staged_bytes += bytes.len() as u64;
        repair.growth_bytes += growth.unwrap_or(0);
        repair.lacks_room = repair.growth_bytes > allowed.growth_bytes as i64
            || repair.staged_bytes > allowed.work_bytes as u64;
        if repair.lacks_room {
            base::mark!("repair_lacks_room");
            self.repair.awaited = Some(self.writes_of(env.peers().keys().copied()));
        }
        !self.repair.lacks_room
    }

    /// The union of the causal contexts that `peers` have last reported.
    fn writes_of(&self, peers: impl Iterator<Item = NodeId>) -> Context {
        let mut writes = Context::default();
        peers.filter_map(|node| self.peer_state(node)).for_each(|it| writes.merge(&it.context));
        writes
    }

    /// Reports the merge as paused until this node has the writes of the repair that didn't fit, or all
    /// writes of its reachable peers. If no peer is reachable, the last reports of all peers count.
    pub(crate) fn tick_paused_merge(&mut self, env: &Env, raft: &mut MultiRaft) {
        if let Some((awaited, own)) = self.repair.awaited.as_ref().zip(local_store(raft).map(Store::context))
        {
            let mut known = self.writes_of(env.active_peers());
            if known.is_empty() {
                known = self.writes_of(env.peers().keys().copied());
            }
            if own.covers(awaited) || own.covers(&known) {
                self.repair.awaited = None;
            }
        }
        raft.memory_mut().report_repair(self.repair.staged_bytes, self.repair.is_paused());
        self.tick_rest(env, raft);
    }

    /// Pauses repairs, because a repair has just failed to fit under the memory cap.
    fn begin_rest(&mut self, env: &Env, raft: &MultiRaft) {
        base::mark!("repair_rests");
        // The fetched ranges have lengthened the log, so the repair also costs a snapshot of all the data.
        let written_bytes = self.repair.staged_bytes + raft.memory().used_bytes();
        self.repair.last_rest = next_rest(self.repair.last_rest, written_bytes);
        self.repair.rest =
            Some(Rest { until: env.now() + self.repair.last_rest, sizes: self.sizes(env, raft) });
        self.gossip.hold_repairs(true);
    }

    /// Lets repairs start again once the pause has ended, or once the data has shrunk so that a repair may
    /// fit.
    fn tick_rest(&mut self, env: &Env, raft: &MultiRaft) {
        if !self.repair.is_paused() {
            self.repair.last_rest = Duration::ZERO;
        }
        let Some(Rest { until, sizes }) = self.repair.rest else { return };
        let has_shrunk =
            sizes.iter().zip(self.sizes(env, raft)).any(|(then, now)| now < then - then / SHRINK_PARTS);
        if has_shrunk || env.now() >= until || !self.repair.is_paused() {
            self.repair.rest = None;
            self.gossip.hold_repairs(false);
        }
    }

    /// The size of this node's data, and the number of elements that its peers have last reported.
    fn sizes(&self, env: &Env, raft: &MultiRaft) -> [u64; 2] {
        let states = env.peers().keys().filter_map(|node| self.peer_state(*node));
        [raft.memory().used_bytes(), states.map(|state| state.digest.entries).sum()]
    }

    /// Whether committing the ranges that are staged now would expose only a part of a batch of writes.
    pub fn has_partial_repair(&self, raft: &MultiRaft) -> bool {
        local_store(raft).is_some_and(|store| !store.is_committing_repair() && !store.is_repair_complete())
    }

    /// Merges the next staged range. After the last range, handles the deferred repair messages.
    pub fn advance_repair_commit(&mut self, io: &mut Io, raft: &mut MultiRaft) {
        raft.local_group().resume_apply(io);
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
        if !is_repairing && raft.replica(raft.view().local_group).is_some_and(|local| local.is_idle()) {
            if std::mem::take(&mut self.repair.lacks_room) {
                self.repair.has_ranges = false;
                self.begin_rest(io.env, raft);
            }
            (self.repair.staged_bytes, self.repair.growth_bytes) = (0, 0);
        }
        if self.repair.has_ranges
            && !self.repair.lacks_room
            && !is_repairing
            && !self.is_committing_repair(raft)
        {
            self.repair.has_ranges = false;
            io.env.record_event(NodeEvent::Repaired);
        }
        let is_due = is_repairing && self.repair.commit_at <= now && !io.env.disk().is_full();
        if is_due && raft.is_serving(raft.view().local_group) && !self.is_committing_repair(raft) {
            self.repair.commit_at = now + COMMIT_RETRY_INTERVAL;
            raft.local_group().commit_repair(io);
        }
    }
}

/// The length of the pause after a failed repair. A costly repair is followed by a long pause, and the pause
/// doubles with each further failure.
fn next_rest(last_rest: Duration, written_bytes: u64) -> Duration {
    (last_rest * 2).max(Duration::from_secs(written_bytes / REST_BYTES_PER_SECOND)).clamp(REST_MIN, REST_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rests(written_bytes: u64) -> Vec<Duration> {
        let next = |last: &Duration| Some(next_rest(*last, written_bytes));
        std::iter::successors(Some(Duration::ZERO), next).skip(1).take(5).collect()
    }

    #[test]
    fn a_costly_repair_is_repeated_later_than_a_cheap_repair() {
        assert_eq!(rests(1 << 20), [1, 2, 4, 8, 16].map(Duration::from_secs));
        assert_eq!(rests(128 << 20), [16, 32, 64, 120, 120].map(Duration::from_secs));
    }
}
