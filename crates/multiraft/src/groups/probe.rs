//! Invariant checks, and views of the replicas for the simulator's checkers.

use super::{MultiRaft, Replicas};
use crate::confirmations::lease_time;
use crate::replica::Replica;
use base::{Core, GroupId, Index, ReplicaId, Slot, Term};
use env::Env;
use shard::state_machine::State;

/// The Raft state of one local replica, for checkers that run after every step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Probe {
    /// The group.
    pub group: GroupId,
    /// The replica.
    pub replica: ReplicaId,
    /// The replica's term.
    pub term: Term,
    /// Whether the replica is the leader.
    pub leads: bool,
    /// The replica's last log index.
    pub last: Index,
    /// The replica's commit index.
    pub committed: Index,
    /// The term of the entry at the commit index, if the log still has it.
    pub committed_term: Option<Term>,
    /// The replica's applied index.
    pub applied: Index,
    /// The replica's state regarding splits.
    pub split: SplitProbe,
}

/// A replica's state regarding splits, for the simulator's checkers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SplitProbe {
    /// The index of the split that has created the replica's shard, once the replica has a state; otherwise
    /// 0.
    pub origin: Index,
    /// The shard that this shard has split off last, and that child's first slot.
    pub last_child: Option<(GroupId, Slot)>,
    /// The index of the replica's newest snapshot.
    pub snapshot: Index,
    /// The last index that is on the replica's own disk.
    pub durable: Index,
    /// The last slot for which the replica would now answer a read from memory, if it would answer any.
    pub serves_through: Option<Slot>,
}

impl Replicas {
    /// Visits every local replica, in group order.
    pub fn probe(&self, env: &Env, visit: &mut dyn FnMut(Probe)) {
        // The local group has no other replicas to compare with.
        for replica in self.iter().filter(|other| !other.id().is_local()) {
            visit(Probe {
                group: replica.group,
                replica: replica.id(),
                term: replica.raft.term(),
                leads: replica.raft.is_leader(),
                last: replica.raft.last_index(),
                committed: replica.raft.commit_index(),
                committed_term: replica.raft.term_of(replica.raft.commit_index()),
                applied: replica.applied(),
                split: split_probe(replica, env),
            });
        }
    }

    /// Each replicated group's applied index and state digest, for the simulator's checkers.
    pub fn digests(&self) -> Vec<(GroupId, Index, u64)> {
        let shared =
            self.iter().filter(|it| !it.id().is_local() && !matches!(it.machine.state(), State::Blank));
        shared
            .filter_map(|it| Some((it.group, it.machine.applied(), it.machine.try_digest().ok()?)))
            .collect()
    }

    /// Checks every key of every replica.
    pub fn check_keys(&self) {
        self.iter().for_each(Replica::check_keys);
    }
}

impl MultiRaft {
    /// Checks the invariants of all replicas.
    pub fn check(&self, env: &Env) {
        self.timers.check(&self.replicas, &self.shared.dirty, env);
        self.shared.children.check(&self.replicas);
        self.shared.memory.check_counts(&self.replicas, &self.shared.dirty);
        for replica in self.replicas.iter() {
            replica.raft.check();
            replica.check();
        }
        if let Some(catalog) = self.catalog() {
            catalog.check();
        }
    }
}

fn split_probe(replica: &Replica, env: &Env) -> SplitProbe {
    let own = replica.machine.ownership();
    let serves =
        replica.is_serving() && replica.raft.is_leased(lease_time(env)) && !replica.must_apply_first();
    let last_slot =
        replica.machine.checked_slots().map_or(Slot::of_hash(Slot::COUNT - 1), |slots| slots.last);
    SplitProbe {
        origin: own.map_or(Index::ZERO, |own| own.origin),
        last_child: own.and_then(|own| own.last_child.zip(Slot::new(own.slots.last.number() + 1))),
        snapshot: replica.snapshot().index,
        durable: replica.raft.durable_index().max(replica.snapshot().index),
        serves_through: serves.then_some(last_slot),
    }
}
