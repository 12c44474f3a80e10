//! Replicas that have their entries, but need the disk to apply them. A few small entries may load gigabytes,
//! so a complete log doesn't mean that a replica could serve.

use super::entries::{ENTRIES_AHEAD, Wait};
use crate::groups::MultiRaft;
use crate::replica::Replica;
use base::{Duration, GroupId, Index, NodeId, Time};
use env::Env;

/// This many unapplied entries count as a backlog at once, before any of them is late.
const BACKLOG_ENTRIES: u64 = 4 * ENTRIES_AHEAD;

/// A heartbeat doesn't tell a follower what it has missed. An append does, and is expected within this time.
const FIRST_APPEND_WAIT: Duration = Duration::from_secs(1);

/// What a follower has missed before its start.
#[derive(Clone, Copy, Debug)]
pub(super) struct Missed {
    /// Until then, it may learn of more.
    known_at: Time,
    through: Index,
}

impl Replica {
    /// Notes the commit index in the first messages from a leader.
    #[inline]
    pub(crate) fn record_missed(&mut self, env: &Env, body: &raft::Body) {
        if env.config().value_cache.is_some()
            && let raft::Body::Append { commit, .. } | raft::Body::Heartbeat { commit, .. } = *body
        {
            let first = Missed { known_at: env.now() + FIRST_APPEND_WAIT, through: commit };
            let missed = self.values.missed.get_or_insert(first);
            if env.now() < missed.known_at {
                missed.through = missed.through.max(commit);
            }
        }
    }

    /// With a value cache: whether it may have yet to apply what it has missed before its start.
    pub fn may_lack_missed_writes(&self, env: &Env) -> bool {
        let is_due =
            |it: Missed| env.now() < it.known_at || self.applied() < it.through || self.awaits_snapshot();
        env.config().value_cache.is_some() && !self.is_serving() && self.values.missed.is_none_or(is_due)
    }

    /// The number of committed entries that aren't applied.
    pub(crate) fn unapplied_entries(&self) -> u64 {
        self.raft.commit_index().0.saturating_sub(self.applied().0)
    }

    /// Whether many committed entries, or late ones, wait for loads or spills.
    pub(crate) fn has_apply_backlog(&self, now: Time) -> bool {
        matches!(self.values.wait, Some(Wait::Room | Wait::Loads))
            && (self.unapplied_entries() > BACKLOG_ENTRIES || self.applies_late(now))
    }

    /// Whether it should let another replica lead. An election considers only the logs.
    pub(crate) fn is_slow_to_take_over(&self, now: Time) -> bool {
        !self.is_serving() && self.values.is_waiting() && self.applies_late(now)
    }
}

impl MultiRaft {
    /// Whether a shard that this node took over now might have to wait for its disk.
    pub(crate) fn is_too_far_behind_to_lead(&self, env: &Env) -> bool {
        let is_behind = |it: &Replica| !it.is_serving() && it.has_apply_backlog(env.now());
        env.config().value_cache.is_some() && (!self.shared.is_loaded || self.replicas().any(is_behind))
    }

    /// Whether the local replica was elected, and will serve once it has applied its log.
    pub fn is_taking_over(&self, env: &Env, group: GroupId) -> bool {
        let is_due = |it: &Replica| it.raft.is_leader() && !it.is_serving() && !it.is_stopped_by_value();
        env.config().value_cache.is_some()
            && !env.disk().lacks_space()
            && self.replica(group).is_some_and(is_due)
    }

    /// The node whose replica of a group is still applying its log, which is the leader or this one, and
    /// whether the group has been waiting for that for longer than an election takes.
    pub fn find_backlog(&self, env: &Env, group: GroupId) -> Option<(NodeId, bool)> {
        let own = self.replica(group).filter(|it| self.has_value_caches() && it.is_shard())?;
        let (leader, term, hint) = (own.raft.leader()?.node, own.raft.term(), self.leader_state(group)?);
        if leader != env.me() && hint.serving_term < term {
            return Some((leader, env.now().since(hint.updated_at) > env.silence_timeout()));
        }
        let is_behind = own.has_apply_backlog(env.now()) || own.is_applying() && own.applied_term < term;
        is_behind.then_some((env.me(), false))
    }
}
