//! What a follower must apply to have the writes that it missed before its start.
//!
//! A heartbeat doesn't tell: its commit index is capped at what the follower has. An append does, but none
//! goes to a follower that is up to date or needs a snapshot. So it also asks, as it would for a read.

use super::Replica;
use crate::groups::MultiRaft;
use base::{Duration, Index, Time};
use catalog::Feature;
use env::Env;
use raft::Body;

/// Before `Feature::FollowerReads` it can't ask. It then counts as up to date if neither an append nor a
/// snapshot follows a heartbeat within this time.
const FIRST_APPEND_WAIT: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct CatchUp {
    /// The first commit index that a leader has told it.
    index: Option<Index>,
    /// The first heartbeat since its start, or since a snapshot.
    heartbeat_at: Option<Time>,
}

impl Replica {
    #[inline]
    pub(super) fn observe_catch_up(&mut self, env: &Env, body: &Body) {
        match *body {
            _ if self.catch_up.index.is_some() => {}
            Body::Append { commit, .. } => self.record_catch_up_index(commit),
            _ if matches!(body, Body::Snapshot { .. }) || self.awaits_snapshot() => {
                self.catch_up.heartbeat_at = None;
            }
            Body::Heartbeat { .. } => _ = self.catch_up.heartbeat_at.get_or_insert(env.now()),
            _ => {}
        }
    }

    pub(crate) fn record_catch_up_index(&mut self, index: Index) {
        self.catch_up.index.get_or_insert(index);
    }

    /// Whether it may have yet to apply those writes.
    pub fn may_lack_missed_writes(&self, env: &Env) -> bool {
        match self.catch_up.index {
            _ if self.is_serving() || !self.is_shard() => false,
            Some(index) => self.applied() < index,
            None if env.supports(Feature::FollowerReads) => true,
            None => self.catch_up.heartbeat_at.is_none_or(|at| env.now().since(at) < FIRST_APPEND_WAIT),
        }
    }

    fn needs_catch_up_index(&self, env: &Env) -> bool {
        self.catch_up.index.is_none()
            && env.supports(Feature::FollowerReads)
            && self.may_lack_missed_writes(env)
    }
}

impl MultiRaft {
    /// Asks the leaders of the followers that don't know their catch-up index.
    pub fn request_catch_up_indexes(&mut self, env: &Env) {
        let asking = self.replicas().filter(|it| it.needs_catch_up_index(env) && it.raft.leader().is_some());
        for group in Vec::from_iter(asking.map(|it| it.group)) {
            self.request_grant(group);
        }
    }
}
