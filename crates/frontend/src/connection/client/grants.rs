//! A connection's state for reads at followers.
//!
//! Invariant: a stale read sees what every earlier reply of its connection has shown. So after any reply that
//! the local replicas haven't given, it needs a grant that was requested since.

use super::Client;
use base::GroupId;

/// The first request whose grant a connection may use. `None` until such a reply has been given.
pub(crate) type GrantMin = Option<u64>;

impl Client {
    /// Its `GrantMin`, given the number of its node's next request.
    #[inline]
    pub(crate) fn grant_min(&mut self, next_request: u64) -> GrantMin {
        if self.pending() == 0 {
            self.grant_min.get_or_insert(next_request);
        }
        self.grant_min
    }

    /// Records that the last command is a local one after all. `before` is the value from before it.
    #[inline]
    pub(crate) fn keep_grant_min(&mut self, before: GrantMin) {
        self.grant_min = before;
    }

    /// Whether it has commands pending at a group, and all are reads at the local follower.
    #[inline]
    pub(crate) fn reads_at_follower(&self, group: GroupId) -> bool {
        self.pending_by_group.iter().any(|it| it.group == group && it.count > 0 && it.are_at_follower)
    }

    /// Records whether they are.
    #[inline]
    pub(crate) fn set_reads_at_follower(&mut self, group: GroupId, value: bool) {
        if let Some(pending) = self.pending_by_group.iter_mut().find(|it| it.group == group) {
            pending.are_at_follower = value;
        }
    }
}
