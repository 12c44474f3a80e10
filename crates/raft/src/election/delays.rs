//! Delays that the node knows not to be failures: its own stalls, a busy follower, a long disk write.
//!
//! They only postpone elections and stepping down. Leases and the promises behind them run on real time.

use crate::raft::Raft;
use base::{Duration, NodeId, Time};

impl Raft {
    /// Discounts a period in which this node read no input. Messages and disk completions may be waiting for
    /// it, so their absence proves nothing.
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
}
