//! Leases between replicas whose election timeouts differ (`docs/decisions/0057-distance.md`).
//!
//! With each reply, a follower promises not to vote for another replica for some time. A reply that echoes
//! the leader's `sent` implies a duration that the whole group knows. A follower that promises a different
//! duration echoes zero, and states its duration in a `Promise` message. So no replica relies on another
//! replica's settings.

use crate::message::Body;
use crate::raft::Raft;
use base::{Duration, ReplicaId, Time};

/// How long followers withhold their votes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Promises {
    /// The duration that an echoed `sent` implies. It is equal on all replicas, and never changes.
    pub implied: Duration,
    /// The duration that this replica promises.
    pub own: Duration,
}

impl Raft {
    /// Changes the election timeout, and the promises from now on. The timeout must cover every promise that
    /// hasn't run out, also after a restart.
    pub fn set_election_timeout(
        &mut self,
        timeout: Duration,
        heartbeat_interval: Duration,
        promises: Promises,
    ) {
        base::invariant!("a replica keeps its promises", promises.own <= timeout);
        (self.config.election_timeout, self.config.promises) = (timeout, Some(promises));
        self.config.heartbeat_interval = heartbeat_interval;
        self.randomize_timeout();
    }

    pub(crate) fn promises(&self) -> Promises {
        let timeout = self.config.election_timeout;
        self.config.promises.unwrap_or(Promises { implied: timeout, own: timeout })
    }

    /// The `sent` to put in a reply: the leader's value, or zero if this replica states its promise
    /// explicitly.
    pub(crate) fn echo(&self, sent: Time) -> Time {
        if self.states_promise() { Time::ZERO } else { sent }
    }

    /// Sends a `Promise` after a heartbeat reply, if this replica's promise differs from the implied one.
    pub(crate) fn send_promise(&mut self, leader: ReplicaId, sent: Time) {
        if self.states_promise() {
            self.send(leader, Body::Promise { sent, duration: self.promises().own });
        }
    }

    /// As leader: renews the lease by a follower's promise, which began after `sent`.
    pub(crate) fn handle_promise(&mut self, now: Time, from: ReplicaId, sent: Time, duration: Duration) {
        // Cap the lease at the leader's own promise. The leader is part of the quorum, and a leadership pin
        // binds it even after a restart.
        let length = self.config.without_drift(duration.min(self.promises().own));
        if let Some(progress) = self.progress.get_mut(&from).filter(|_| sent > Time::ZERO && sent <= now) {
            let sent = if base::bug!(self.config.bugs.lease_over_pause) { now } else { sent };
            progress.record_promise(sent + length);
            self.renew_lease();
        }
    }

    fn states_promise(&self) -> bool {
        self.config.promises.is_some_and(|it| it.own != it.implied)
            && !base::bug!(self.config.bugs.implies_any_promise)
    }
}
