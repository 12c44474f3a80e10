//! A connection's state for reads at followers.
//!
//! Invariant: a stale read sees everything that earlier replies on its connection have shown. So after any
//! reply that didn't come from the local replicas, a stale read needs a grant that was requested after that
//! reply.

use super::Client;
use base::GroupId;

/// The number of the oldest grant request that a connection's stale reads may use. `None` while the
/// connection waits for a reply that doesn't come from the local replicas.
pub(crate) type GrantMin = Option<u64>;

impl Client {
    /// The connection's `GrantMin`. Once no command is pending, an unset value becomes `next_request`, the
    /// number of the node's next grant request.
    #[inline]
    pub(crate) fn grant_min(&mut self, next_request: u64) -> GrantMin {
        if self.pending() == 0 {
            self.grant_min.get_or_insert(next_request);
        }
        self.grant_min
    }

    /// Restores the `GrantMin` from `before` the last command, because a local replica serves that command.
    #[inline]
    pub(crate) fn keep_grant_min(&mut self, before: GrantMin) {
        self.grant_min = before;
    }

    /// Whether the connection has commands pending at `group`, and all are reads at the local follower.
    #[inline]
    pub(crate) fn reads_at_follower(&self, group: GroupId) -> bool {
        self.pending_by_group.iter().any(|it| it.group == group && it.count > 0 && it.are_at_follower)
    }

    /// Records whether all of the connection's pending commands at `group` are reads at the local follower.
    #[inline]
    pub(crate) fn set_reads_at_follower(&mut self, group: GroupId, value: bool) {
        if let Some(pending) = self.pending_by_group.iter_mut().find(|it| it.group == group) {
            pending.are_at_follower = value;
        }
    }
}
