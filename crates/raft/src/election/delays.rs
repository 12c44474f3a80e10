//! Delays that the node knows not to be failures: its own stalls, a busy follower, a long disk write, a long
//! link.
//!
//! These delays only postpone elections and stepping down. Leases, and the promises behind them, run on real
//! time.

use crate::raft::{Raft, Role};
use base::{Duration, NodeId, ReplicaId, Time};

impl Raft {
    /// Discounts a period in which this node read no input. Messages and disk completions may be queued for
    /// the node, so their absence proves nothing.
    pub fn discount_stall(&mut self, now: Time, stall: Duration) {
        let later = |at: Time| (at + stall).min(now).max(at);
        self.election.timer_from = later(self.election.timer_from);
        self.progress
            .values_mut()
            .for_each(|progress| progress.record_contact(later(progress.last_contact())));
        self.disk.restart_timers(later);
    }

    /// Hints that the follower on `node` is alive, although its replies are delayed.
    pub fn hint_follower_alive(&mut self, now: Time, node: NodeId) {
        for (_, progress) in self.progress.iter_mut().filter(|(peer, _)| peer.node == node) {
            progress.record_contact(now);
        }
    }

    /// Hints that the disk isn't hung, but has much to write.
    pub fn hint_disk_busy(&mut self, now: Time) {
        self.disk.restart_timers(|_| now);
    }

    /// Sets the longest round trip to another replica.
    pub fn set_round_trip(&mut self, round_trip: Duration) {
        self.election.round_trip = round_trip;
    }

    /// How long a candidate or a leader waits for replies: an election timeout, or two round trips if longer.
    pub(super) fn reply_timeout(&self) -> Duration {
        self.config.election_timeout.max(self.election.round_trip * 2)
    }

    /// Withdraws this pre-candidate after it has granted a pre-vote to a rival with a lower id, if links are
    /// long. On long links the randomized timers don't keep pre-votes apart, and the rivals would split the
    /// vote.
    pub(super) fn yield_to_rival(&mut self, now: Time, rival: ReplicaId) {
        let is_long = self.election.round_trip > self.config.heartbeat_interval;
        if is_long && self.role == Role::PreCandidate && rival < self.config.id {
            self.become_follower(now, self.term, None);
        }
    }
}
