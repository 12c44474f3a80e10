//! A group's time, which its leader sets. `ShardClock` takes the time over from the last leader, and decides
//! when the time steps back after the clocks were wrongly ahead (`docs/decisions/0004-shard-time.md`).

use base::{Duration, GroupId, Index, ReplicaId, Term, Time, UnixMillis};
use env::Env;
use env::api::Level;
use env::clock::GROSS_SKEW_MS;
use raft::Raft;
use shard::StateMachine;
use shard::op::{Invocation, Op};
use shard::state_machine::TIME_BOUND_AHEAD_MS;

/// How long a shard's time must be far ahead of a majority's clocks before the time steps back.
const STEP_BACK_AFTER: Duration = Duration::from_secs(10);
/// The wait before a step back if no recorded jump explains why the time is ahead. The clocks may then be
/// wrongly behind, and a TTL that is set after the step would end as soon as the clocks are corrected.
const UNEXPLAINED_STEP_BACK_AFTER: Duration = Duration::from_secs(30);
/// How long new transactions are refused for one attempt to step back. Attempts are `DRAIN_INTERVAL` apart.
const DRAIN_TIME: Duration = Duration::from_millis(300);
const DRAIN_INTERVAL: Duration = Duration::from_secs(2);

/// One replica's view of its group's time.
#[derive(Debug, Default)]
pub(crate) struct ShardClock {
    group: GroupId,
    /// Whether the group is the node's local group.
    is_local: bool,
    /// The last term in which this replica began to serve as leader. The replica had applied its own first
    /// entry by then, and so knew everything that was committed.
    serving_term: Term,
    /// When this leader will begin to serve, while it waits for its clock to reach the shard's time.
    serves_at: Option<Time>,
    /// The latest shard time that this leader has exposed to a read or proposed.
    last_time: UnixMillis,
    step_back: StepBack,
}

/// A leader's progress towards stepping its shard's time back.
#[derive(Debug, Default)]
struct StepBack {
    /// When the next attempt may begin, while the time is ahead.
    due_at: Option<Time>,
    /// Until this time, no transaction is prepared.
    drains_until: Time,
    /// The index of the entry with the step, and the shard's time before the step, until that entry is
    /// applied.
    proposed: Option<(Index, UnixMillis)>,
}

impl ShardClock {
    pub(super) fn new(group: GroupId, id: ReplicaId) -> Self {
        Self { group, is_local: id.is_local(), ..Self::default() }
    }

    #[inline]
    fn is_of_shard(&self) -> bool {
        !self.group.is_meta() && !self.is_local
    }

    /// The latest time that this leader has exposed to a read or proposed.
    pub(super) fn last_time(&self) -> UnixMillis {
        self.last_time
    }

    /// The latest time at which any read or write has seen the group.
    pub(super) fn latest(&self, machine: &StateMachine) -> UnixMillis {
        self.last_time.max(machine.time())
    }

    /// Records that a read or a proposal has used `time`.
    #[inline]
    pub(super) fn advance(&mut self, time: UnixMillis) {
        self.last_time = self.last_time.max(time);
    }

    /// Sets the time back to `to`. A shard logs its step as `entry`, and the step lasts until that entry is
    /// applied. The local group rewinds without an entry.
    pub(super) fn set_back(&mut self, to: UnixMillis, entry: Option<Index>) {
        if let Some(index) = entry {
            self.step_back.proposed = Some((index, self.last_time));
        }
        self.last_time = to;
    }

    /// When this leader's wait for its clock ends.
    pub(crate) fn deadline(&self) -> Option<Time> {
        self.serves_at
    }

    pub(super) fn cancel_take_over(&mut self) {
        self.serves_at = None;
    }

    /// Begins to serve, if this leader's wait for its clock is over. Returns whether serving has begun.
    #[inline]
    pub(super) fn poll_take_over(&mut self, raft: &Raft, machine: &StateMachine, now: Time) -> bool {
        if self.serves_at.take_if(|at| *at <= now).is_none() || !raft.is_leader() {
            return false;
        }
        self.serving_term = raft.term();
        // Another leader may have stepped back since this replica last led.
        let own = if self.is_local { self.last_time } else { UnixMillis(0) };
        (self.last_time, self.step_back) = (own.max(machine.time()), StepBack::default());
        true
    }

    /// Schedules the attempts to step back while the time `is_ahead`. Returns whether a step is due.
    pub(super) fn poll_step_back(&mut self, machine: &StateMachine, env: &Env, is_ahead: bool) -> bool {
        if !is_ahead || !env.clock_agreement().agree {
            self.step_back.due_at = None;
            return false;
        }
        let wait =
            if has_jumped_past_clock(machine, env) { STEP_BACK_AFTER } else { UNEXPLAINED_STEP_BACK_AFTER };
        let now = env.now();
        let due_at = self.step_back.due_at.get_or_insert(now + wait);
        if now >= *due_at {
            (*due_at, self.step_back.drains_until) = (now + DRAIN_INTERVAL, now + DRAIN_TIME);
        }
        self.refuses_prepares(now) && !self.is_rewinding(machine) && machine.may_step_back()
    }

    /// Whether this replica leads, has applied an entry of its own term, and has waited for its clock to
    /// reach the shard's time.
    #[inline]
    pub(crate) fn is_serving(&self, raft: &Raft) -> bool {
        raft.is_leader() && self.serving_term == raft.term()
    }

    /// The time for operations executed now. A skewed clock doesn't advance a shard's time: that would
    /// permanently hide keys that haven't expired.
    #[inline]
    pub(super) fn time(&self, env: &Env) -> UnixMillis {
        if env.clock_skewed() && !self.is_local { self.last_time } else { self.wall(env).max(self.last_time) }
    }

    /// The clock that the group's time follows.
    #[inline]
    fn wall(&self, env: &Env) -> UnixMillis {
        if self.is_local { env.local_wall() } else { env.agreed_wall() }
    }

    /// Handles this leader's first entry, which has moved the group's time to its upper bound. Keys would
    /// expire early by that time, so the leader serves only once its clock has caught up. The leader waits at
    /// most `TIME_BOUND_AHEAD_MS`, because any further distance comes from a difference between the clocks.
    pub(super) fn take_over(&mut self, machine: &StateMachine, env: &mut Env) {
        if self.is_local {
            env.start_local_clock(machine.time());
        }
        let has_keys = !self.group.is_meta() && !base::bug!(machine.bugs().serves_ahead_of_clock);
        let ahead_ms = if has_keys { self.wall(env).until(machine.time()) } else { 0 };
        self.serves_at = Some(env.now() + Duration::from_millis(ahead_ms.min(TIME_BOUND_AHEAD_MS)));
    }

    /// Whether this replica leads a shard whose time is far ahead of the clocks.
    pub(crate) fn is_ahead(&self, raft: &Raft, machine: &StateMachine, env: &Env) -> bool {
        self.is_serving(raft)
            && self.is_of_shard()
            && !env.clock_skewed()
            && (machine.time() > env.agreed_wall().plus(GROSS_SKEW_MS) || self.is_rewinding(machine))
    }

    /// Whether the operation sets a TTL that the shard's time would falsify. While the shard's time stands
    /// still, a relative TTL ends at the wrong moment. Before a step back, an absolute deadline seems to have
    /// passed.
    pub(super) fn lacks_time_for(&self, raft: &Raft, machine: &StateMachine, env: &Env, op: &Op<'_>) -> bool {
        let has = |ttl: fn(&Invocation<'_>) -> bool| op.commands().iter().any(ttl);
        let is_ahead = self.is_ahead(raft, machine, env);
        let is_stalled = is_ahead || (env.clock_skewed() && !self.is_local);
        (is_stalled && has(|command| command.has_relative_ttl()))
            || (is_ahead && has(|command| command.has_deadline()))
            || op.commands().iter().any(|it| env.would_shorten_ttl(it.database) && it.has_relative_ttl())
    }

    /// Whether a read might show a key that has expired while this node's machine was suspended. The shard's
    /// time stands still until the peers have confirmed the clock.
    #[inline]
    pub(super) fn lacks_time_for_reads(&self, machine: &StateMachine, env: &Env) -> bool {
        env.clock_skewed()
            && env.has_clock_just_jumped()
            && self.is_of_shard()
            && machine.next_expiry().is_some_and(|first| first <= env.wall())
    }

    /// Ends a step back once its entry is applied. The step may have had no effect.
    #[inline]
    pub(super) fn finish_step_back(&mut self, machine: &StateMachine, env: &mut Env) {
        let applied = machine.applied();
        let Some((_, before)) = self.step_back.proposed.take_if(|(index, _)| *index <= applied) else {
            return;
        };
        self.last_time = self.last_time.max(machine.time());
        let step_s = machine.time().until(before) / 1000;
        if step_s > 0 {
            base::mark!("shard_time_steps_back");
            self.step_back = StepBack::default();
            let text = format!(
                "the time of {} was set back by {step_s} s, since the clocks had been ahead. Keys have expired by \
                 the wrong time, and those that got a TTL meanwhile live that much longer",
                self.group
            );
            env.log(Level::Warn, text);
        }
    }

    /// Whether transactions must wait, so that a step back finds no prepared transaction.
    pub(super) fn refuses_prepares(&self, now: Time) -> bool {
        now < self.step_back.drains_until
    }

    /// Whether a step back of the time is proposed but not yet applied.
    #[inline]
    pub(crate) fn is_rewinding(&self, machine: &StateMachine) -> bool {
        self.step_back.proposed.is_some() || (self.is_local && machine.time() > self.last_time)
    }

    /// Whether a key may have expired since the logged upper bound of the time.
    #[inline]
    pub(crate) fn is_past_time_bound(&self, machine: &StateMachine, env: &Env) -> bool {
        machine.next_expiry().is_some() && self.time(env) > machine.time_bound()
    }

    /// Whether a new read would show a key that has long expired, if it ran at an entry's `time`. This
    /// happens if the entry has been in flight for long, or was proposed while this node doubted its clock.
    pub(super) fn is_outdated(&self, machine: &StateMachine, env: &Env, time: UnixMillis) -> bool {
        let now = self.time(env);
        time.until(now) > TIME_BOUND_AHEAD_MS && machine.next_expiry().is_some_and(|first| first <= now)
    }

    /// Whether this node's clock can be trusted to remove expired keys. Otherwise they are only hidden. A
    /// removal in an available database replicates everywhere, so the local group also needs most clocks to
    /// agree.
    pub(super) fn may_expire(&self, machine: &StateMachine, env: &Env) -> bool {
        !self.is_rewinding(machine)
            && if self.is_local { env.clock_agreement().agree } else { !env.clock_skewed() }
    }
}

/// Whether a recorded jump accounts for the distance to the clock. If not, the clocks may be behind.
pub(super) fn has_jumped_past_clock(machine: &StateMachine, env: &Env) -> bool {
    machine.time_floor() <= env.agreed_wall()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{GROUP, TestNode, empty_shard, id, leader};

    #[test]
    fn skewed_clock_does_not_advance_the_time_of_a_shard() {
        let (mut clock, mut node) = (ShardClock::new(GROUP, id(1)), TestNode::new());
        let before = clock.time(&node.env);
        clock.advance(before);
        node.wait_ms(500);
        assert_eq!(clock.time(&node.env), before.plus(500));
        node.env.set_clock_skewed(true);
        assert_eq!(clock.time(&node.env), before);
    }

    #[test]
    fn leader_serves_only_after_it_has_taken_over() {
        let (mut clock, mut node, raft, machine) =
            (ShardClock::new(GROUP, id(1)), TestNode::new(), leader(), empty_shard());
        clock.take_over(&machine, &mut node.env);
        clock.cancel_take_over();
        assert!(!clock.poll_take_over(&raft, &machine, node.env.now()) && !clock.is_serving(&raft));
        clock.take_over(&machine, &mut node.env);
        assert!(clock.poll_take_over(&raft, &machine, node.env.now()) && clock.is_serving(&raft));
    }

    #[test]
    fn step_back_lasts_until_its_entry_is_applied() {
        let (mut clock, mut node, mut machine) =
            (ShardClock::new(GROUP, id(1)), TestNode::new(), empty_shard());
        clock.advance(UnixMillis(900));
        clock.set_back(UnixMillis(100), Some(Index(1)));
        clock.finish_step_back(&machine, &mut node.env);
        assert!(clock.is_rewinding(&machine) && !clock.may_expire(&machine, &node.env));
        machine.apply_empty(Index(1));
        clock.finish_step_back(&machine, &mut node.env);
        assert!(clock.may_expire(&machine, &node.env));
        assert_eq!(clock.time(&node.env), UnixMillis(100));
    }
}
