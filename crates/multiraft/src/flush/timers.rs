//! Cached deadlines of the replicas, so that a flush costs in proportion to the groups it touches. With
//! sixteen shards, querying every replica on every flush takes a tenth of a node's time.
//!
//! Invariant: a cached deadline is never later than the replica's actual deadline. The cache is refreshed
//! after everything that can change a deadline: a flush, key expiry, the periodic tick, a new clock or
//! timing.

use crate::groups::MultiRaft;
use crate::replica::Replica;
use base::{Core, GroupId, Time};
use env::{Env, Io};
use std::collections::BTreeSet;

/// The deadlines of all replicas.
#[derive(Debug, Default)]
pub(crate) struct Timers {
    protocols: Deadlines,
    expiries: Deadlines,
}

/// At most one deadline for each group.
#[derive(Debug, Default)]
struct Deadlines {
    by_group: Vec<Time>,
    in_order: BTreeSet<(Time, GroupId)>,
}

/// The next deadlines of one replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct ReplicaTimer {
    /// The earliest deadline of Raft, of the 2PC participant, and of a new leader's wait for its clock.
    protocols: Time,
    /// The next key expiry, if the replica leads.
    expiry: Time,
}

impl MultiRaft {
    /// Expires due keys, and marks replicas whose protocol deadline has passed for the next flush.
    pub fn fire_timers(&mut self, io: &mut Io) {
        let now = io.env.now();
        let expiring = self.timers.expiries.due(now).take_while(|_| self.may_expire(io.env));
        for group in expiring.collect::<Vec<_>>() {
            if let Some(replica) = self.replicas[group.0 as usize].active_mut() {
                replica.expire(&mut self.shared.context(io));
            }
            self.update_timer(io.env, group.0 as usize);
        }
        self.shared.dirty.extend(self.timers.protocols.due(now));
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
        let timer = replica.map_or(ReplicaTimer::NONE, |replica| ReplicaTimer::of(replica, env));
        self.timers.protocols.set(index, timer.protocols);
        self.timers.expiries.set(index, timer.expiry);
    }

    /// Refreshes all timers, after a change of the wall clock or the timing.
    pub(crate) fn update_timers(&mut self, env: &Env) {
        for index in 0..self.replicas.len() {
            self.update_timer(env, index);
        }
    }

    /// The earliest deadline of any replica.
    pub(crate) fn next_timer(&self, env: &Env) -> Time {
        let Timers { protocols, expiries } = &self.timers;
        if self.may_expire(env) { protocols.first().min(expiries.first()) } else { protocols.first() }
    }

    /// Panics if a replica would be woken too late. A timer that is already due fires at once, so it is never
    /// late.
    pub(crate) fn check_timers(&self, env: &Env) {
        let now = env.now();
        for replica in self.replicas().filter(|replica| !self.shared.dirty.contains(&replica.group)) {
            let Timers { protocols, expiries } = &self.timers;
            let timer =
                ReplicaTimer { protocols: protocols.of(replica.group), expiry: expiries.of(replica.group) };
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

impl Timers {
    /// Whether a group's protocols have something to do.
    #[inline]
    pub(crate) fn is_due(&self, group: GroupId, now: Time) -> bool {
        self.protocols.of(group) <= now
    }
}

impl ReplicaTimer {
    /// No deadline.
    const NONE: Self = Self { protocols: Time::MAX, expiry: Time::MAX };

    fn of(replica: &Replica, env: &Env) -> Self {
        let deadlines =
            [replica.raft.deadline(), replica.txns.participant.deadline(), replica.clock.deadline()];
        let protocols = deadlines.into_iter().flatten().min();
        Self {
            protocols: protocols.unwrap_or(Time::MAX),
            expiry: replica.next_expiry(env).unwrap_or(Time::MAX),
        }
    }
}

impl Deadlines {
    /// Sets the deadline of the group at `index`. `Time::MAX` means no deadline.
    fn set(&mut self, index: usize, at: Time) {
        if self.by_group.len() <= index {
            self.by_group.resize(index + 1, Time::MAX);
        }
        let (before, group) = (std::mem::replace(&mut self.by_group[index], at), GroupId(index as u32));
        if before != at {
            self.in_order.remove(&(before, group));
            self.in_order.extend((at != Time::MAX).then_some((at, group)));
        }
    }

    fn of(&self, group: GroupId) -> Time {
        self.by_group.get(group.0 as usize).copied().unwrap_or(Time::MAX)
    }

    fn first(&self) -> Time {
        self.in_order.first().map_or(Time::MAX, |(at, _)| *at)
    }

    fn due(&self, now: Time) -> impl Iterator<Item = GroupId> {
        self.in_order.iter().take_while(move |(at, _)| *at <= now).map(|(_, group)| *group)
    }
}
