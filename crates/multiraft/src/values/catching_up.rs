//! Detects replicas that have their entries, but need the disk to apply them. A few small entries may load
//! gigabytes, so a complete log doesn't mean that a replica could serve.

use super::entries::{ENTRIES_AHEAD, Wait};
use crate::groups::{MultiRaft, Replicas};
use crate::replica::Replica;
use base::{GroupId, NodeId, Time};
use env::Env;

/// This many unapplied entries count as a backlog at once, before any of them is late.
const BACKLOG_ENTRIES: u64 = 4 * ENTRIES_AHEAD;

impl Replica {
    /// The number of committed entries that aren't applied.
    pub(crate) fn unapplied_entries(&self) -> u64 {
        self.raft.commit_index().0.saturating_sub(self.applied().0)
    }

    /// Whether committed entries wait for loads or spills, and are either many or late.
    pub(crate) fn has_apply_backlog(&self, now: Time) -> bool {
        matches!(self.values.wait, Some(Wait::Room | Wait::Loads))
            && (self.unapplied_entries() > BACKLOG_ENTRIES || self.lag.applies_late(self.applied(), now))
    }

    /// Whether this replica should let another replica lead, because its entries are late waiting for the
    /// disk. An election considers only the logs.
    pub(crate) fn is_slow_to_take_over(&self, now: Time) -> bool {
        !self.is_serving() && self.values.is_waiting() && self.lag.applies_late(self.applied(), now)
    }
}

impl MultiRaft {
    /// Whether a shard that this node took over now might have to wait for its disk.
    pub(crate) fn is_too_far_behind_to_lead(&self, env: &Env) -> bool {
        let is_behind = |it: &Replica| !it.is_serving() && it.has_apply_backlog(env.now());
        env.config().value_cache.is_some() && (!self.shared.is_loaded || self.replicas.iter().any(is_behind))
    }

    /// The node whose replica of a group is still applying its log: the leader or this node. The flag says
    /// whether the group has been waiting for that node for longer than an election takes.
    pub fn find_backlog(&self, env: &Env, group: GroupId) -> Option<(NodeId, bool)> {
        let own = self.replica(group).filter(|it| self.has_value_caches() && it.is_shard())?;
        let (leader, term, hint) = (own.raft.leader()?.node, own.raft.term(), self.leaders().hint(group)?);
        if leader != env.me() && hint.serving_term < term {
            return Some((leader, env.now().since(hint.updated_at) > env.silence_timeout()));
        }
        let is_behind = own.has_apply_backlog(env.now()) || own.is_applying() && own.applied_term < term;
        is_behind.then_some((env.me(), false))
    }
}

impl Replicas {
    /// Whether the local replica was elected, and will serve once it has applied its log.
    pub fn is_taking_over(&self, env: &Env, group: GroupId) -> bool {
        let is_due = |it: &Replica| it.raft.is_leader() && !it.is_serving() && !it.values.is_stopped();
        env.config().value_cache.is_some() && !env.disk().lacks_space() && self.get(group).is_some_and(is_due)
    }
}
