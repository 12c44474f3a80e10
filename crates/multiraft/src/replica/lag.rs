//! Tells which replicas are behind. Lag is measured in time, because rates differ and a count of entries says
//! little. Only the leader knows that a follower lacks entries, because a follower hears of commits as late
//! as it gets the entries.

use super::Replica;
use base::{Duration, Index, ReplicaId, Time};
use raft::Raft;
use std::collections::VecDeque;

/// A replica is behind if it lacks an entry of a period that began this long ago. The status promises a
/// second, and clocks may drift by 5 %.
const LAG_MAX: Duration = Duration::from_millis(950);

/// The resolution of the history.
const PERIOD: Duration = Duration::from_millis(50);

/// The recent commits that tell whether a replica or its followers are behind.
#[derive(Debug, Default)]
pub(crate) struct Lag {
    /// The commits of this leader.
    commits: CommitHistory,
    /// The commits that this replica couldn't apply at once, as leader or follower.
    unapplied: CommitHistory,
}

/// A replica's recent commits: the start of each period that had commits, and the period's last commit index.
#[derive(Debug, Default)]
struct CommitHistory(VecDeque<(Time, Index)>);

impl Lag {
    /// Records the commit index, at every flush.
    pub(super) fn record(&mut self, raft: &Raft, now: Time, is_applying: bool) {
        if raft.is_leader() {
            self.commits.record(now, raft.commit_index());
        } else {
            self.commits.0.clear();
        }
        if is_applying {
            self.unapplied.record(now, raft.commit_index());
        }
    }

    /// Whether this replica has known for a second that an entry after `applied` is committed.
    pub(crate) fn applies_late(&self, applied: Index, now: Time) -> bool {
        applied < self.unapplied.due(now)
    }
}

impl CommitHistory {
    fn record(&mut self, now: Time, commit: Index) {
        match self.0.back_mut() {
            Some((start, last)) if *last == commit || now.since(*start) < PERIOD => *last = commit,
            _ => {
                self.0.push_back((now, commit));
                while self.0.get(1).is_some_and(|(start, _)| now.since(*start) >= LAG_MAX) {
                    self.0.pop_front();
                }
            }
        }
    }

    /// The index that every replica should have by now.
    fn due(&self, now: Time) -> Index {
        self.0.iter().rfind(|(start, _)| now.since(*start) >= LAG_MAX).map_or(Index::ZERO, |(_, last)| *last)
    }
}

impl Replica {
    /// As leader: the replicas that lack entries which were committed a second ago.
    pub fn lagging_replicas(&self, now: Time) -> impl Iterator<Item = ReplicaId> {
        let due = self.lag.commits.due(now);
        self.raft.progress().filter(move |(_, progress)| progress.matched() < due).map(|(id, _)| id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entry_is_late_a_second_after_its_commit_unless_it_is_applied() {
        let (mut lag, raft) = (Lag::default(), crate::tests::leader());
        lag.record(&raft, Time::from_millis(1000), true);
        assert!(!lag.applies_late(Index::ZERO, Time::from_millis(1900)));
        assert!(lag.applies_late(Index::ZERO, Time::from_millis(2000)));
        assert!(!lag.applies_late(raft.commit_index(), Time::from_millis(2000)));
    }
}
