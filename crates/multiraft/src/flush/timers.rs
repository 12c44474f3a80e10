//! Cached deadlines of the replicas, so that a flush costs in proportion to the groups it touches. With
//! sixteen shards, querying every replica on every flush takes a tenth of a node's time.
//!
//! Invariant: a cached deadline is never later than the replica's actual one. It is refreshed after
//! everything that can change it: a flush, key expiry, the periodic tick, a wall-clock change.

use crate::groups::MultiRaft;
use crate::replica::Replica;
use base::{Core, GroupId, Time};
use env::{Env, Io};

/// The next deadlines of one replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ReplicaTimer {
    /// The earlier of the Raft and 2PC participant deadlines.
    pub(crate) protocols: Time,
    /// The next key expiry, if the replica leads.
    pub(crate) expiry: Time,
}

impl MultiRaft {
    /// Expires due keys, and marks replicas whose protocol deadline has passed for the next flush.
    pub fn fire_timers(&mut self, io: &mut Io) {
        let now = io.env.now();
        let expires = self.may_expire(io.env);
        for index in 0..self.timers.len() {
            if expires
                && self.timers[index].expiry <= now
                && let Some(replica) = self.replicas[index].active_mut()
            {
                replica.expire(&mut self.shared.context(io));
                self.update_timer(io.env, index);
            }
            if self.timers[index].protocols <= now {
                self.shared.dirty.push(GroupId(index as u32));
            }
        }
    }

    /// Sets whether the shards led here remove expired keys (DEBUG SET-ACTIVE-EXPIRE).
    pub fn set_active_expire(&mut self, active: bool) {
        self.active_expire = active;
    }

    /// Suspends or resumes expiry, for CLIENT PAUSE.
    pub fn set_expiry_paused(&mut self, paused: bool) {
        self.expiry_paused = paused;
    }

    /// Whether this node must change no key on its own, because its clients are paused.
    pub fn is_paused(&self) -> bool {
        self.expiry_paused
    }

    /// Refreshes the timer of a replica that may have changed.
    pub(crate) fn update_timer(&mut self, env: &Env, index: usize) {
        let replica = self.replicas[index].active();
        self.timers[index] = replica.map_or(ReplicaTimer::NONE, |replica| ReplicaTimer::of(replica, env));
    }

    /// Refreshes all timers, after a wall-clock change or a tick.
    pub(crate) fn update_timers(&mut self, env: &Env) {
        for index in 0..self.replicas.len() {
            self.update_timer(env, index);
        }
    }

    /// The earliest deadline of any replica.
    pub(crate) fn next_timer(&self, env: &Env) -> Time {
        let expires = self.may_expire(env);
        let deadlines = self
            .timers
            .iter()
            .map(|timer| if expires { timer.protocols.min(timer.expiry) } else { timer.protocols });
        deadlines.min().unwrap_or(Time::MAX)
    }

    /// Panics if a replica would be woken too late. A timer that is already due fires at once, so it is never
    /// late.
    pub(crate) fn check_timers(&self, env: &Env) {
        let now = env.now();
        for (timer, replica) in self.timers.iter().zip(&self.replicas) {
            let Some(replica) = replica.active().filter(|active| !self.shared.dirty.contains(&active.group))
            else {
                continue;
            };
            let actual = ReplicaTimer::of(replica, env);
            let in_time =
                timer.protocols <= actual.protocols.max(now) && timer.expiry <= actual.expiry.max(now);
            base::invariant!(
                "a replica's timer is never late",
                in_time,
                "{}: {timer:?}, {actual:?}",
                replica.group
            );
        }
    }

    /// Whether the shards led here may remove expired keys.
    fn may_expire(&self, env: &Env) -> bool {
        self.active_expire && !self.expiry_paused && !env.clock_skewed()
    }
}

impl ReplicaTimer {
    /// No deadline.
    pub(crate) const NONE: Self = Self { protocols: Time::MAX, expiry: Time::MAX };

    fn of(replica: &Replica, env: &Env) -> Self {
        let deadlines = [replica.raft.deadline(), replica.txns.participant.deadline()];
        let protocols = deadlines.into_iter().flatten().min();
        Self {
            protocols: protocols.unwrap_or(Time::MAX),
            expiry: replica.next_expiry(env).unwrap_or(Time::MAX),
        }
    }
}
