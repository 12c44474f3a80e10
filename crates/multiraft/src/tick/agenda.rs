//! Chooses the groups that a tick looks at, so that its cost follows the work and not the number of groups.
//!
//! A group is *awake* while something is under way in it, and for a moment after. Each tick also looks at a
//! few idle groups in turn. So if a reason to wake a group is missing here, the group's periodic work is only
//! delayed.

use super::Ticks;
use crate::groups::{MultiRaft, ReplicaState};
use crate::replica::Replica;
use crate::service::Service;
use crate::shared::Shared;
use base::{Duration, GroupId, Index, NodeId, OrdMap, ReplicaId, Term, Time};
use env::Env;
use std::sync::Arc;

/// How long a group stays awake. This outlasts the timeouts after which a silent leader counts as lost.
const AWAKE_TIME: Duration = Duration::from_secs(1);

/// The groups that ticks look at.
#[derive(Debug, Default)]
pub(crate) struct Agenda {
    awake_until: OrdMap<GroupId, Time>,
    /// The next idle group to be looked at in turn.
    next_idle: usize,
    /// The groups of the current tick, in order.
    due: Arc<[GroupId]>,
    /// The members that were in contact at the last tick.
    peers: Vec<NodeId>,
}

/// A replica's last index, applied index, term and leader. Any change of these wakes the group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Position(Index, Index, Term, Option<ReplicaId>);

impl MultiRaft {
    /// Chooses the groups of this tick. This must be the tick's first step.
    pub fn plan_tick(&mut self, env: &Env) {
        if self.ticks.agenda.peers.iter().copied().ne(env.active_peers()) || self.service().is_troubled(env) {
            self.ticks.agenda.peers = env.active_peers().collect();
            self.wake_all();
        }
        let (agenda, now, count) = (&mut self.ticks.agenda, env.now(), self.replicas.states().len());
        agenda.awake_until.retain(|_, until| now < *until);
        self.shared.woken.retain(|group| {
            agenda.awake_until.insert(group, now + AWAKE_TIME);
            false
        });
        let idle = agenda.next_idle..agenda.next_idle + env.config().idle_groups_per_tick.min(count);
        agenda.next_idle = idle.end % count.max(1);
        let mut due: Vec<GroupId> = idle.map(|index| GroupId((index % count) as u32)).collect();
        due.extend(
            agenda.awake_until.keys().chain(&self.busy_forwarders).chain(self.shared.leaders.leaderless()),
        );
        due.retain(|group| (group.0 as usize) < count);
        due.sort_unstable();
        due.dedup();
        for &group in &due {
            let state = &mut self.replicas[group];
            let is_loading = matches!(state, ReplicaState::Loading(_));
            let has_work = state.active_mut().is_some_and(|replica| {
                let is_busy = replica.is_busy();
                replica.ticked_at = replica.position();
                let wanted = self.view.placement.get(&group);
                is_busy || wanted.is_some_and(|wanted| !replica.is_placed(wanted, &self.view.leaders))
            });
            if is_loading || has_work {
                self.shared.wake(group);
            }
        }
        agenda.due = due.into();
        self.accounting().count();
    }

    /// The active replicas of the current tick's groups.
    pub(crate) fn due_replicas(&self) -> impl Iterator<Item = &Replica> {
        self.ticks.agenda.due.iter().filter_map(|group| self.replica(*group))
    }

    /// Whether anything has happened in any group lately.
    pub fn has_awake_groups(&self) -> bool {
        !self.ticks.agenda.awake_until.is_empty()
    }

    /// Whether the groups have periodic work that must not slow down, or this node has just stalled. The
    /// local group is judged by its work, because every flush wakes that group.
    pub fn needs_regular_ticks(&self) -> bool {
        let (ticks, local) = (&self.ticks, self.view.local_group);
        ticks.has_stalled
            || ticks.is_freeing
            || ticks.agenda.awake_until.keys().any(|group| *group != local)
            || self.replica(local).is_some_and(Replica::is_busy)
    }

    /// Wakes all groups, after a change that concerns every group.
    pub(crate) fn wake_all(&mut self) {
        self.replicas.groups().for_each(|group| self.shared.wake(group));
    }
}

impl Ticks {
    /// The groups of the current tick, in order.
    pub(crate) fn due(&self) -> impl Iterator<Item = GroupId> + Clone + use<> {
        let due = Arc::clone(&self.agenda.due);
        (0..due.len()).map(move |at| due[at])
    }
}

impl Service<'_> {
    /// Whether this node has a problem on which every local leader may have to act.
    fn is_troubled(&self, env: &Env) -> bool {
        self.is_stopping()
            || env.clock_skewed()
            || env.disk().lacks_space()
            || !env.faults_of(env.me()).is_empty()
            || !env.partitioned().is_empty()
    }
}

impl Shared {
    /// Makes the next ticks look at a group, and count its memory again.
    #[inline]
    pub(crate) fn wake(&mut self, group: GroupId) {
        self.woken.insert(group);
        self.memory.uncounted.insert(group);
    }
}

impl Replica {
    /// Whether this replica has changed since a tick last looked at it, or has work that waits for time to
    /// pass.
    #[inline]
    pub(crate) fn is_busy(&self) -> bool {
        self.position() != self.ticked_at
            || !self.is_idle()
            || self.is_applying()
            || !self.wait_queue.is_empty()
            || !self.txns.lock_free
            || self.raft.has_unconfirmed_reads()
            || self.snapshots.has_work(&self.machine)
            || self.split.is_log_needed
            || self.raft.is_contradicted()
    }

    #[inline]
    fn position(&self) -> Position {
        Position(self.raft.last_index(), self.machine.applied(), self.raft.term(), self.raft.leader())
    }
}
