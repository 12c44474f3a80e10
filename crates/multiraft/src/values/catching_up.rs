//! Replicas that have their entries, but need the disk to apply them. A few small entries may load gigabytes,
//! so a complete log doesn't mean that a replica could serve.

use super::entries::{ENTRIES_AHEAD, Wait};
use crate::groups::MultiRaft;
use crate::replica::Replica;
use base::{GroupId, Time};
use env::Env;

/// This many unapplied entries count as a backlog at once, before any of them is late.
const BACKLOG_ENTRIES: u64 = 4 * ENTRIES_AHEAD;

impl Replica {
    /// The number of committed entries that aren't applied.
    pub(crate) fn unapplied_entries(&self) -> u64 {
        self.raft.commit_index().0.saturating_sub(self.applied().0)
    }

    /// Whether many committed entries, or late ones, wait for loads or spills.
    pub(crate) fn has_apply_backlog(&self, now: Time) -> bool {
        matches!(self.values.wait, Some(Wait::Room | Wait::Loads))
            && (self.unapplied_entries() > BACKLOG_ENTRIES || self.applies_late(now))
    }
}

impl MultiRaft {
    /// Whether a shard that this node took over now might have to wait for its disk.
    pub(crate) fn is_too_far_behind_to_lead(&self, env: &Env) -> bool {
        let is_behind = |it: &Replica| !it.raft.is_leader() && it.has_apply_backlog(env.now());
        env.config().value_cache.is_some() && (!self.shared.is_loaded || self.replicas().any(is_behind))
    }

    /// Whether the local replica was elected, and will serve once it has applied its log.
    pub fn is_taking_over(&self, env: &Env, group: GroupId) -> bool {
        let is_due = |it: &Replica| it.raft.is_leader() && !it.is_serving() && !it.is_stopped_by_value();
        env.config().value_cache.is_some()
            && !env.disk().lacks_space()
            && self.replica(group).is_some_and(is_due)
    }

    /// Says which replica of a group is still applying its log: the local one, or the leader.
    pub fn describe_backlog(&self, env: &Env, group: GroupId) -> Option<String> {
        let own = self.replica(group).filter(|it| self.has_value_caches() && it.is_shard())?;
        let (leader, term) = (own.raft.leader()?.node, own.raft.term());
        let is_led = leader == env.me() || self.leader_state(group)?.serving_term >= term;
        let is_behind = own.has_apply_backlog(env.now()) || own.is_applying() && own.applied_term < term;
        let node = is_behind.then_some(env.me()).or((!is_led).then_some(leader))?;
        Some(format!("the replica of {group} on node {node} is still applying its log"))
    }
}
