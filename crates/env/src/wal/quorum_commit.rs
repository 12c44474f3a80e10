//! Group commit for replicated groups. Affects speed only.
//!
//! Every entry costs an append and a reply for each follower, and a place in an fsync of each replica. A
//! *round* is the set of entries that one flush has proposed. While a round is uncommitted, a node keeps its
//! next batches open. The batches then linger for the clients that the round has answered.
//!
//! Invariants: no batch is held for longer than `HOLD_MAX`, and no batch is held behind a round of only a few
//! operations. So a lone client never waits, and a shard without a quorum delays the other shards only
//! briefly.

use super::group_commit::SMALL_BATCH;
use crate::linger::{BATCH_MIN, Linger};
use base::{Duration, GroupId, Index, OrdMap, OrdSet, Time};

/// The longest that a batch is kept open.
pub const HOLD_MAX: Duration = Duration::from_millis(2);

/// The last round of a node's leaders, and the groups that wait for that round.
#[derive(Debug, Default)]
pub struct QuorumCommit {
    /// The round's entries that aren't applied yet.
    uncommitted: OrdMap<GroupId, Index>,
    began: Time,
    round_ops: usize,
    /// The number of operations that were queued since the round began.
    queued_ops: usize,
    linger: Linger<SMALL_BATCH>,
    held: OrdSet<GroupId>,
    held_since: Time,
}

impl QuorumCommit {
    /// Counts a client's operation.
    #[inline]
    pub fn count_op(&mut self) {
        self.queued_ops += 1;
    }

    fn is_waiting(&self) -> bool {
        (self.round_ops >= BATCH_MIN && !self.uncommitted.is_empty()) || self.linger.deadline().is_some()
    }

    /// Whether a group may keep its batch open. If so, [`QuorumCommit::take_due`] returns the group when the
    /// batch is due.
    pub fn may_defer(&mut self, group: GroupId, now: Time) -> bool {
        let may_defer = now != self.began && self.is_waiting();
        if may_defer {
            self.held_since = if self.held.is_empty() { now } else { self.held_since };
            self.held.insert(group);
        }
        may_defer
    }

    /// Records a proposed entry. Unless batches are held, the first entry of a flush begins a round.
    pub fn handle_proposed(&mut self, group: GroupId, index: Index, now: Time) {
        if now != self.began && self.held.is_empty() {
            self.begin_round(now);
        }
        if now == self.began {
            self.round_ops += std::mem::take(&mut self.queued_ops);
            self.uncommitted.insert(group, index);
        }
    }

    fn begin_round(&mut self, now: Time) {
        (self.began, self.round_ops) = (now, 0);
        self.uncommitted.clear();
        self.linger.cancel();
    }

    /// Records that a group has applied an entry that this node proposed.
    pub fn handle_applied(&mut self, group: GroupId, index: Index, now: Time) {
        if self.uncommitted.get(&group).is_some_and(|last| *last <= index) {
            self.uncommitted.remove(&group);
            if self.uncommitted.is_empty() {
                self.linger.handle_round(now, now.since(self.began), self.round_ops, self.queued_ops);
            }
        }
    }

    /// The groups that must propose now.
    pub fn take_due(&mut self, now: Time) -> OrdSet<GroupId> {
        self.linger.poll(now, self.queued_ops);
        if self.deadline().is_none_or(|at| at > now) {
            return OrdSet::new();
        }
        self.begin_round(now);
        std::mem::take(&mut self.held)
    }

    /// The latest time at which the waiting groups must propose.
    pub fn deadline(&self) -> Option<Time> {
        let latest = self.held_since + HOLD_MAX;
        let at = if self.is_waiting() {
            self.linger.deadline().map_or(latest, |at| at.min(latest))
        } else {
            Time::ZERO
        };
        (!self.held.is_empty()).then_some(at)
    }
}

#[cfg(test)]
mod tests {
    use super::{BATCH_MIN, HOLD_MAX, QuorumCommit};
    use base::{Duration, GroupId, Index, Time};

    const STALLED: GroupId = GroupId(1);
    const OTHER: GroupId = GroupId(2);

    fn at(micros: u64) -> Time {
        Time::ZERO + Duration::from_micros(micros)
    }

    fn after_a_round_of(ops: usize) -> QuorumCommit {
        let mut commit = QuorumCommit::default();
        (0..ops).for_each(|_| commit.count_op());
        commit.handle_proposed(STALLED, Index(1), at(100));
        commit
    }

    #[test]
    fn a_lone_client_never_waits() {
        let mut commit = after_a_round_of(1);
        assert!(!commit.may_defer(OTHER, at(200)));
        commit.handle_applied(STALLED, Index(1), at(900));
        assert!(!commit.may_defer(STALLED, at(1000)));
        assert_eq!(commit.deadline(), None);
    }

    #[test]
    fn a_shard_without_a_quorum_holds_the_others_back_once_and_briefly() {
        let mut commit = after_a_round_of(BATCH_MIN);
        assert!(commit.may_defer(OTHER, at(200)) && commit.may_defer(OTHER, at(1500)));
        let due = at(200) + HOLD_MAX;
        assert_eq!(commit.deadline(), Some(due));
        assert!(commit.take_due(at(2100)).is_empty());
        assert_eq!(commit.take_due(due), [OTHER].into());
        assert!(!commit.may_defer(OTHER, due) && !commit.may_defer(OTHER, at(3000)));
    }

    #[test]
    fn held_batches_follow_the_commit_of_the_round() {
        let mut commit = after_a_round_of(BATCH_MIN);
        assert!(commit.may_defer(OTHER, at(200)));
        commit.handle_applied(STALLED, Index(1), at(600));
        (0..BATCH_MIN).for_each(|_| commit.count_op());
        assert_eq!(commit.take_due(at(700)), [OTHER].into());
    }
}
