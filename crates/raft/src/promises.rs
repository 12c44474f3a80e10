//! Leases between replicas whose election timeouts differ (`docs/decisions/0057-distance.md`).
//!
//! A follower's reply promises that it votes for nobody else for some time. Echoing the leader's `sent`
//! implies a time that the whole group knows. A follower that promises any other echoes nothing, and states
//! its time in a message of its own. So no replica relies on another's settings.

use crate::message::Body;
use crate::raft::Raft;
use base::{Duration, ReplicaId, Time};

/// How long followers withhold their votes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Promises {
    /// The time that an echo implies. It is equal on all replicas, and never changes.
    pub implied: Duration,
    /// The time that this replica promises.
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

    /// The `sent` of a reply.
    pub(crate) fn echo(&self, sent: Time) -> Time {
        if self.states_promise() { Time::ZERO } else { sent }
    }

    /// Answers a heartbeat with the promise that its reply doesn't imply.
    pub(crate) fn send_promise(&mut self, leader: ReplicaId, sent: Time) {
        if self.states_promise() {
            self.send(leader, Body::Promise { sent, duration: self.promises().own });
        }
    }

    /// As leader: renews the lease by a follower's promise, which began after `sent`.
    pub(crate) fn handle_promise(&mut self, now: Time, from: ReplicaId, sent: Time, duration: Duration) {
        // The leader is part of the quorum, and a pin binds it even after a restart.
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
