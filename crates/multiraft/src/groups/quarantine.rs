//! Quarantines replicas whose log a leader has contradicted. They may hold the only copy of acknowledged
//! writes.
//!
//! Invariant: until an operator gives such a replica up, its data is kept, also after a restart, and no other
//! replica of its group is created on this node. A shard's replica is unloaded, so that nothing reads it. The
//! catalog stays readable, since the node couldn't forward commands without it.

use super::{MultiRaft, REPLICA_GONE, ReplicaState};
use crate::replica::Replica;
use base::{GroupId, ReplicaId};
use env::api::Level;
use env::{Env, Io};

impl MultiRaft {
    /// Quarantines the replicas that have found a contradiction since the last tick.
    pub(crate) fn tick_quarantine(&mut self, io: &mut Io) {
        let found = self.due_replicas().filter(|replica| replica.raft.is_contradicted());
        let found = Vec::from_iter(found.map(Replica::group).filter(|it| !self.identity.is_quarantined(*it)));
        for &group in &found {
            self.identity.set_quarantined(group, true);
            self.shared.wake(group);
            if let Some(replica) = self.replicas.get_mut(group).filter(|_| !group.is_meta()) {
                replica.shut_down(&mut self.shared.context(io));
                self.replicas[group] = ReplicaState::Absent;
                self.shared.observers.report_gap(REPLICA_GONE);
            }
        }
        if !found.is_empty() {
            self.identity.persist(&self.view, io.env);
        }
    }

    /// This node's replica of a group if it can be rebuilt from another node now, or else the reason why not.
    pub fn check_rebuild(&self, env: &Env, group: GroupId) -> Result<ReplicaId, String> {
        let (me, placement) = (env.me(), self.catalog().and_then(|catalog| catalog.placement_of(group)));
        let generation = self.identity.generations().get(&group).copied();
        let is_here = self.identity.is_quarantined(group) || self.replica(group).is_some();
        let replica = generation.filter(|_| is_here).map(|generation| ReplicaId { node: me, generation });
        let replica = replica.ok_or(format!("node {me} has no replica of {group}"))?;
        if !self.identity.is_quarantined(group) && placement.is_none_or(|it| it.on_node(me) != Some(replica))
        {
            return Err(format!("the replica of {group} on node {me} is being replaced already"));
        }
        match self.leader_of(env, group) {
            None => Err(format!("{group} has no leader to copy from")),
            Some(leader) if leader == me => {
                Err(format!("node {me} leads {group}: choose the node to copy from with SIHAI LEADER"))
            }
            Some(_) => Ok(replica),
        }
    }

    /// Gives up the replica whose files are in `dir`, and returns its id for the catalog to replace. A
    /// replica that is in service goes on voting until its group has removed it.
    pub fn give_up_replica(&mut self, env: &mut Env, group: GroupId, dir: &str) -> Result<ReplicaId, String> {
        let replica = self.check_rebuild(env, group)?;
        let text = format!("this node's replica of {group} is rebuilt on request; its files are in {dir}");
        env.log(Level::Warn, text);
        if self.identity.set_quarantined(group, false) {
            self.destroy_replica(env, group, replica);
        }
        Ok(replica)
    }
}
