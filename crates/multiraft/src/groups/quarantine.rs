//! Replicas that a leader has contradicted. They may hold the only copy of acknowledged writes.
//!
//! Invariant: the files of such a replica never change again, also after a restart, and no other replica of
//! its group is created on this node. A shard's is unloaded, so that nothing reads it. The catalog stays
//! readable, since the node couldn't forward commands without it.

use super::{MultiRaft, ReplicaState};
use base::GroupId;
use env::Io;

impl MultiRaft {
    /// Puts the replicas into quarantine that have found a contradiction since the last tick.
    pub(crate) fn tick_quarantine(&mut self, io: &mut Io) {
        let found = self.replicas().filter(|replica| replica.raft.is_contradicted());
        let found: Vec<GroupId> =
            found.map(|replica| replica.group).filter(|group| !self.quarantined.contains(group)).collect();
        for group in &found {
            self.quarantined.insert(*group);
            let state = &mut self.replicas[group.0 as usize];
            if let Some(replica) = state.active_mut().filter(|_| !group.is_meta()) {
                replica.shut_down(&mut self.shared.context(io));
                *state = ReplicaState::Absent;
                self.report_replica_gone();
            }
        }
        if !found.is_empty() {
            self.persist_identity(io.env);
        }
    }
}
