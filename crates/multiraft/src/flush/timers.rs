//! Cached deadlines of the replicas, so that a flush costs in proportion to the groups it touches. With
//! sixteen shards, querying every replica on every flush takes a tenth of a node's time.
//!
//! Invariant: a cached deadline is never later than the replica's actual deadline. The cache is refreshed
//! after everything that can change a deadline: a flush, key expiry, the periodic tick, a new clock or
//! timing.

use crate::groups::{MultiRaft, Replicas};
use crate::replica::Replica;
use base::{Core, GroupId, OrdSet, Time};
use env::{Env, Io};

/// The deadlines of all replicas, and the switches that suspend expiry.
#[derive(Debug, Default)]
pub struct Timers {
    protocols: Deadlines,
    expiries: Deadlines,
    /// Whether DEBUG SET-ACTIVE-EXPIRE has switched expiry off.
    is_expiry_off: bool,
    /// Whether CLIENT PAUSE has suspended expiry.
    is_expiry_paused: bool,
}

/// At most one deadline for each group.
#[derive(Debug, Default)]
struct Deadlines {
    by_group: Vec<Time>,
    in_order: OrdSet<(Time, GroupId)>,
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
    /// The replicas' deadlines, to switch expiry on and off.
    pub fn timers_mut(&mut self) -> &mut Timers {
        &mut self.timers
    }

    /// The replicas' deadlines, and the switches of expiry.
    pub fn timers(&self) -> &Timers {
        &self.timers
    }

    /// Expires due keys, and marks replicas whose protocol deadline has passed for the next flush.
    pub fn fire_timers(&mut self, io: &mut Io) {
        let now = io.env.now();
        let expiring = self.timers.expiries.due(now).take_while(|_| self.timers.may_expire(io.env));
        for group in expiring.collect::<Vec<_>>() {
            if let Some(replica) = self.replicas.get_mut(group) {
                replica.expire(&mut self.shared.context(io));
            }
            self.timers.update(&self.replicas, io.env, group);
        }
        self.shared.dirty.extend(self.timers.protocols.due(now));
    }
}

impl Timers {
    /// Sets whether the shards led here remove expired keys (DEBUG SET-ACTIVE-EXPIRE).
    pub fn set_active_expire(&mut self, active: bool) {
        self.is_expiry_off = !active;
    }

    /// Suspends or resumes expiry, for CLIENT PAUSE.
    pub fn set_expiry_paused(&mut self, paused: bool) {
        self.is_expiry_paused = paused;
    }

    /// Whether this node must change no key on its own, because its clients are paused.
    pub fn is_paused(&self) -> bool {
        self.is_expiry_paused
    }

    /// Refreshes the timer of a replica that may have changed.
    pub(crate) fn update(&mut self, replicas: &Replicas, env: &Env, group: GroupId) {
        let timer = replicas.get(group).map_or(ReplicaTimer::NONE, |it| ReplicaTimer::of(it, env));
        self.protocols.set(group, timer.protocols);
        self.expiries.set(group, timer.expiry);
    }

    /// Refreshes all timers, after a change of the wall clock or the timing.
    pub(crate) fn update_all(&mut self, replicas: &Replicas, env: &Env) {
        replicas.groups().for_each(|group| self.update(replicas, env, group));
    }

    /// The earliest deadline of any replica.
    pub(crate) fn deadline(&self, env: &Env) -> Time {
        let Self { protocols, expiries, .. } = self;
        if self.may_expire(env) { protocols.first().min(expiries.first()) } else { protocols.first() }
    }

    /// Panics if a replica would be woken too late. A timer that is already due fires at once, so it is never
    /// late.
    pub(crate) fn check(&self, replicas: &Replicas, dirty: &[GroupId], env: &Env) {
        let now = env.now();
        for replica in replicas.iter().filter(|replica| !dirty.contains(&replica.group)) {
            let Self { protocols, expiries, .. } = self;
            let timer =
                ReplicaTimer { protocols: protocols.of(replica.group), expiry: expiries.of(replica.group) };
            let actual = ReplicaTimer::of(replica, env);
            let in_time =
                timer.protocols <= actual.protocols.max(now) && timer.expiry <= actual.expiry.max(now);
            let group = replica.group;
            base::invariant!("a replica's timer is never late", in_time, "{group}: {timer:?}, {actual:?}");
        }
    }

    /// Whether the shards led here may remove expired keys.
    fn may_expire(&self, env: &Env) -> bool {
        !self.is_expiry_off && !self.is_expiry_paused && !env.clock_skewed()
    }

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
    /// Sets a group's deadline. `Time::MAX` means no deadline.
    fn set(&mut self, group: GroupId, at: Time) {
        let index = group.0 as usize;
        if self.by_group.len() <= index {
            self.by_group.resize(index + 1, Time::MAX);
        }
        let before = std::mem::replace(&mut self.by_group[index], at);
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn paused_expiry_sets_no_deadline() {
        let (mut timers, env) = (Timers::default(), crate::tests::TestNode::new().env);
        timers.protocols.set(GroupId(1), Time::from_millis(9));
        timers.expiries.set(GroupId(2), Time::from_millis(5));
        assert_eq!(timers.deadline(&env), Time::from_millis(5));
        timers.set_expiry_paused(true);
        assert_eq!(timers.deadline(&env), Time::from_millis(9));
    }
}
