//! Invariant checks, and views of the replicas for the simulator's checkers.

use super::MultiRaft;
use base::{Core, GroupId, Index, ReplicaId, Term};
use env::Env;
use shard::state_machine::State;

/// The Raft state of one local replica, for checkers that run after every step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Probe {
    /// The group.
    pub group: GroupId,
    /// The replica.
    pub replica: ReplicaId,
    /// Its term.
    pub term: Term,
    /// True if it is the leader.
    pub leads: bool,
    /// Its last log index.
    pub last: Index,
    /// Its commit index.
    pub committed: Index,
    /// The term of the entry at the commit index, if the log still has it.
    pub committed_term: Option<Term>,
    /// Its applied index.
    pub applied: Index,
}

impl MultiRaft {
    /// Visits every local replica, in group order.
    pub fn probe(&self, visit: &mut dyn FnMut(Probe)) {
        // The local group has no other replicas to compare with.
        for replica in self.replicas().filter(|other| !other.id().is_local()) {
            visit(Probe {
                group: replica.group,
                replica: replica.id(),
                term: replica.raft.term(),
                leads: replica.raft.is_leader(),
                last: replica.raft.last_index(),
                committed: replica.raft.commit_index(),
                committed_term: replica.raft.term_of(replica.raft.commit_index()),
                applied: replica.applied(),
            });
        }
    }

    /// Each replicated group's applied index and state digest, for the simulator's checkers.
    pub fn digests(&self) -> Vec<(GroupId, Index, u64)> {
        self.replicas()
            .filter(|replica| !replica.id().is_local() && !matches!(replica.machine.state(), State::Blank))
            .map(|replica| (replica.group, replica.machine.applied(), replica.machine.digest()))
            .collect()
    }

    /// Checks the invariants of all replicas.
    pub fn check(&self, env: &Env) {
        self.check_timers(env);
        self.check_children();
        for replica in self.replicas() {
            replica.raft.check();
            replica.check();
        }
        if let Some(catalog) = self.catalog() {
            catalog.check();
        }
    }
}
