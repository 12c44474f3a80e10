//! Answers that wait for this node's own copies. Invalidations come from those (`crate::invalidations`), with a transaction's outcome, which
//! is logged after it is known: without this, a program could hear that its MSET is done and then find an old value in its own cache.
//!
//! A write to one shard needs none of it: the news of its commit comes together with its answer (`crate::notices`).

use super::Committed;
use crate::node::{Copy, Node};
use crate::replica::Replica;
use base::{Duration, GroupId, Index, SessionId, Time};
use twophase::TxId;

/// A copy that is stuck holds no answer up for longer.
const WAIT_MAX: Duration = Duration::from_millis(50);

/// What came of a commit, and what copies have still to do before that is told.
#[derive(Debug)]
pub(super) struct Trailing {
    id: u64,
    committed: Committed,
    until: Time,
    copies: Vec<(GroupId, Goal)>,
}

#[derive(Clone, Copy, Debug)]
enum Goal {
    /// All that the copy has: a leader sends an entry before it sends the answer.
    Received,
    /// Which was up to here.
    Applied(Index),
    /// The outcomes of this node's transactions that were prepared by then, up to this one.
    Resolved(TxId),
}

impl Goal {
    /// What is left of it.
    fn rest(self, replica: &Replica, gateway: SessionId) -> Option<Self> {
        let mut prepared = replica.machine.ledger.all_prepared().filter(|id| id.session == gateway);
        match self {
            Goal::Received => Goal::Applied(replica.raft.last_index()).rest(replica, gateway),
            Goal::Applied(index) if replica.applied() < index => Some(self),
            Goal::Applied(_) => prepared.max().map(Goal::Resolved),
            Goal::Resolved(last) => prepared.any(|id| id <= last).then_some(self),
        }
    }
}

impl Node {
    /// Keeps back what came of a commit.
    pub(super) fn trail(&mut self, id: u64, committed: Committed) {
        let copies =
            committed.iter().flatten().flatten().map(|(group, _)| (*group, Goal::Received)).collect();
        self.commits.trailing.push(Trailing { id, committed, until: self.hub.now + WAIT_MAX, copies });
    }

    /// Gives the answers that needn't wait any more.
    pub(crate) fn answer_trailing(&mut self) {
        for mut trailing in std::mem::take(&mut self.commits.trailing) {
            trailing.copies.retain_mut(|(group, goal)| {
                let replica = self.replicas.get(group.0 as usize).and_then(Copy::as_live);
                replica
                    .and_then(|replica| goal.rest(replica, self.hub.session))
                    .map(|rest| *goal = rest)
                    .is_some()
            });
            if trailing.copies.is_empty() || self.hub.now >= trailing.until {
                self.committed(trailing.id, trailing.committed);
            } else {
                self.commits.trailing.push(trailing);
            }
        }
    }
}
