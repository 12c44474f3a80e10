//! What a follower must apply to have the writes that it missed before its start.
//!
//! A heartbeat doesn't tell: its commit index is capped at what the follower has. An append does, but none
//! goes to a follower that is up to date or needs a snapshot. So it also asks, as it would for a read.

use super::Replica;
use crate::groups::MultiRaft;
use base::Index;
use catalog::Feature;
use env::Env;

impl Replica {
    #[inline]
    pub(crate) fn record_catch_up_index(&mut self, index: Index) {
        self.catch_up_index.get_or_insert(index);
    }

    /// Whether it may have yet to apply those writes.
    pub fn may_lack_missed_writes(&self, env: &Env) -> bool {
        self.needs_catch_up_index(env)
            || !self.is_serving() && self.catch_up_index.is_some_and(|index| self.applied() < index)
    }

    /// The leader of an older release can't be asked.
    fn needs_catch_up_index(&self, env: &Env) -> bool {
        self.catch_up_index.is_none()
            && self.is_shard()
            && !self.is_serving()
            && env.supports(Feature::FollowerReads)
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
