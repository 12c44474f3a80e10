//! The table of this node's replicas, by group.

use crate::replica::Replica;
use crate::shared::Shared;
use crate::startup::LoadingReplica;
use base::{GroupId, ReplicaId};
use catalog::Catalog;
use std::ops::{Index, IndexMut};

/// This node's replicas of all Raft groups. Indexing by a group gives the state of that group's replica.
#[derive(Debug, Default)]
pub struct Replicas(Vec<ReplicaState>);

/// This node's replica of one Raft group, if it has one.
#[derive(Debug)]
pub enum ReplicaState {
    /// No replica.
    Absent,
    /// The replica can't be read. Its files are kept until it is replaced.
    Damaged(ReplicaId),
    /// The replica's snapshot is being loaded at startup.
    Loading(Box<LoadingReplica>),
    /// The replica takes part in its group.
    Active(Box<Replica>),
}

impl Replicas {
    /// The local replica of a group, if it is active.
    #[inline]
    pub fn get(&self, group: GroupId) -> Option<&Replica> {
        self.0.get(group.0 as usize)?.active()
    }

    /// The active replica of a group, for a change. The layers above never get a mutable replica.
    #[inline]
    pub(crate) fn get_mut(&mut self, group: GroupId) -> Option<&mut Replica> {
        self.0.get_mut(group.0 as usize)?.active_mut()
    }

    /// The active replica of a group, for a change that no flush follows. The next tick looks at the group.
    #[inline]
    pub(crate) fn wake(&mut self, shared: &mut Shared, group: GroupId) -> Option<&mut Replica> {
        self.get_mut(group).inspect(|_| shared.wake(group))
    }

    /// The active replicas, in the order of their groups.
    pub fn iter(&self) -> impl Iterator<Item = &Replica> + Clone {
        self.0.iter().filter_map(ReplicaState::active)
    }

    pub(crate) fn iter_mut(&mut self) -> impl Iterator<Item = &mut Replica> {
        self.0.iter_mut().filter_map(ReplicaState::active_mut)
    }

    /// The state of each group's replica, indexed by group.
    #[inline]
    pub fn states(&self) -> &[ReplicaState] {
        &self.0
    }

    pub(crate) fn state_mut(&mut self, group: GroupId) -> Option<&mut ReplicaState> {
        self.0.get_mut(group.0 as usize)
    }

    /// All known groups, with or without a local replica.
    pub(crate) fn groups(&self) -> impl Iterator<Item = GroupId> + use<> {
        (0..self.0.len() as u32).map(GroupId)
    }

    pub(super) fn add_group(&mut self) {
        self.0.push(ReplicaState::Absent);
    }

    /// Whether the local replica leads the group and serves requests.
    #[inline]
    pub fn is_serving(&self, group: GroupId) -> bool {
        self.get(group).is_some_and(Replica::is_serving)
    }

    /// The catalog, as far as the local replica of the meta group has applied it.
    pub fn catalog(&self) -> Option<&Catalog> {
        self.get(GroupId::META)?.machine.catalog()
    }
}

impl Index<GroupId> for Replicas {
    type Output = ReplicaState;

    fn index(&self, group: GroupId) -> &ReplicaState {
        &self.0[group.0 as usize]
    }
}

impl IndexMut<GroupId> for Replicas {
    fn index_mut(&mut self, group: GroupId) -> &mut ReplicaState {
        &mut self.0[group.0 as usize]
    }
}

impl ReplicaState {
    /// Whether the replica is absent or damaged, and so neither takes part in its group nor is about to.
    pub fn is_lost(&self) -> bool {
        matches!(self, ReplicaState::Absent | ReplicaState::Damaged(_))
    }

    /// The replica, if it is active.
    pub fn active(&self) -> Option<&Replica> {
        match self {
            ReplicaState::Active(replica) => Some(replica),
            ReplicaState::Absent | ReplicaState::Damaged(_) | ReplicaState::Loading(_) => None,
        }
    }

    /// The replica, if it is active.
    #[inline]
    pub(crate) fn active_mut(&mut self) -> Option<&mut Replica> {
        match self {
            ReplicaState::Active(replica) => Some(replica),
            ReplicaState::Absent | ReplicaState::Damaged(_) | ReplicaState::Loading(_) => None,
        }
    }
}
