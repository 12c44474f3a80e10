//! A group's time, which its leader sets. This module passes the time on to the next leader, and repairs it
//! after the clocks were wrongly ahead (`docs/decisions/0004-shard-time.md`).

use super::Replica;
use crate::shared::Context;
use base::codec::Encode;
use base::{Duration, Index, Time, UnixMillis};
use catalog::Feature;
use env::Env;
use env::api::Level;
use env::clock::GROSS_SKEW_MS;
use env::request::Waiter;
use shard::op::{Invocation, Op, TimeChange};
use shard::state_machine::TIME_BOUND_AHEAD_MS;
use shard::state_machine::crdt::{CrdtOp, Rewrite};

/// How long a shard's time must be far ahead of a majority's clocks before the time steps back.
const STEP_BACK_AFTER: Duration = Duration::from_secs(10);
/// The wait before a step back if no recorded jump explains why the time is ahead. The clocks may then be
/// wrongly behind, and a TTL that is set after the step would end as soon as the clocks are corrected.
const UNEXPLAINED_STEP_BACK_AFTER: Duration = Duration::from_secs(30);
/// How long new transactions are refused for one attempt to step back. Attempts are `DRAIN_INTERVAL` apart.
const DRAIN_TIME: Duration = Duration::from_millis(300);
const DRAIN_INTERVAL: Duration = Duration::from_secs(2);

/// A leader's progress towards stepping its shard's time back.
#[derive(Debug, Default)]
pub(super) struct StepBack {
    /// When the next attempt may begin, while the time is ahead.
    due_at: Option<Time>,
    /// Until this time, no transaction is prepared.
    drains_until: Time,
    /// The index of the entry with the step, and the shard's time before the step, until that entry is
    /// applied.
    proposed: Option<(Index, UnixMillis)>,
}

impl Replica {
    /// The time for operations executed now. A skewed clock doesn't advance a shard's time: that would
    /// permanently hide keys that haven't expired.
    pub(super) fn time(&self, env: &Env) -> UnixMillis {
        if env.clock_skewed() && !self.id().is_local() {
            self.last_time
        } else {
            self.wall(env).max(self.last_time)
        }
    }

    /// The clock that the group's time follows.
    #[inline]
    fn wall(&self, env: &Env) -> UnixMillis {
        if self.id().is_local() { env.local_wall() } else { env.agreed_wall() }
    }

    /// Handles this leader's first entry, which has moved the group's time to its upper bound. Keys would
    /// expire early by that time, so the leader serves only once its clock has caught up. The leader waits at
    /// most `TIME_BOUND_AHEAD_MS`, because any further distance comes from a difference between the clocks.
    pub(super) fn take_over(&mut self, cx: &mut Context) {
        if self.id().is_local() {
            cx.env.start_local_clock(self.machine.time());
        }
        let has_keys = !self.group.is_meta() && !base::bug!(self.machine.bugs().serves_ahead_of_clock);
        let ahead_ms = if has_keys { self.wall(cx.env).until(self.machine.time()) } else { 0 };
        self.serves_at = Some(cx.env.now() + Duration::from_millis(ahead_ms.min(TIME_BOUND_AHEAD_MS)));
        self.serve_when_due(cx);
    }

    /// Begins to serve, if this leader's wait for its clock is over.
    #[inline]
    pub(super) fn serve_when_due(&mut self, cx: &mut Context) {
        if self.serves_at.take_if(|at| *at <= cx.env.now()).is_none() || !self.raft.is_leader() {
            return;
        }
        self.serving_term = self.raft.term();
        self.begin_keeping_time(cx);
        if !self.group.is_meta() {
            self.begin_participating(cx);
        }
    }

    /// Lowers the time bound, which spares the next leader its wait if the open batch becomes this leader's
    /// last entry. That is safe because no read passes the time of an entry in flight, so no client can have
    /// seen a later time than the batch's.
    pub(super) fn release_time_bound(&mut self, cx: &mut Context) {
        let is_bound_ahead = !self.is_idle() || self.machine.time_bound() > self.time(cx.env);
        if is_bound_ahead && cx.env.supports(Feature::TimeBoundRelease) {
            self.write(cx, Waiter::None, &Op::Time(TimeChange::ReleaseBound));
        }
    }

    fn begin_keeping_time(&mut self, cx: &mut Context) {
        // Another leader may have stepped back since this replica last led.
        let own = if self.id().is_local() { self.last_time } else { UnixMillis(0) };
        (self.last_time, self.step_back) = (own.max(self.machine.time()), StepBack::default());
        cx.shared.has_time_ahead |= self.is_time_ahead(cx.env);
    }

    /// Whether this replica leads a shard whose time is far ahead of the clocks.
    pub(crate) fn is_time_ahead(&self, env: &Env) -> bool {
        self.is_serving()
            && self.is_shard()
            && !env.clock_skewed()
            && (self.machine.time() > env.agreed_wall().plus(GROSS_SKEW_MS) || self.is_rewinding())
    }

    /// Whether the operation sets a TTL that the shard's time would falsify. While the shard's time stands
    /// still, a relative TTL ends at the wrong moment. Before a step back, an absolute deadline seems to have
    /// passed.
    pub(super) fn lacks_time_for(&self, env: &Env, op: &Op<'_>) -> bool {
        let has = |ttl: fn(&Invocation<'_>) -> bool| op.commands().iter().any(ttl);
        let is_ahead = self.is_time_ahead(env);
        let is_stalled = is_ahead || (env.clock_skewed() && !self.id().is_local());
        (is_stalled && has(|command| command.has_relative_ttl()))
            || (is_ahead && has(|command| command.has_deadline()))
            || op.commands().iter().any(|it| env.would_shorten_ttl(it.database) && it.has_relative_ttl())
    }

    /// Whether a read might show a key that has expired while this node's machine was suspended. The shard's
    /// time stands still until the peers have confirmed the clock.
    #[inline]
    pub(super) fn lacks_time_for_reads(&self, env: &Env) -> bool {
        env.clock_skewed()
            && env.has_clock_just_jumped()
            && self.is_shard()
            && self.machine.next_expiry().is_some_and(|first| first <= env.wall())
    }

    /// If `time` jumps far beyond the last entry's time, the span that this node's clock has skipped.
    #[inline]
    pub(super) fn time_jump_ms(&self, env: &Env, time: UnixMillis) -> Option<u64> {
        let before = self.inflight.back().map_or(self.machine.time(), |last| last.time);
        if before.until(time) <= GROSS_SKEW_MS || !self.is_shard() {
            return None;
        }
        Some(env.skipped_since(before)).filter(|it| *it > GROSS_SKEW_MS)
    }

    /// If `time` is a jump, adds a record of the jump to the open batch.
    #[inline]
    pub(super) fn record_time_jump(&mut self, env: &Env, time: UnixMillis) {
        if let Some(skipped_ms) = self.time_jump_ms(env, time) {
            base::mark!("shard_time_jumps");
            self.batch.push(None, &Op::Time(TimeChange::Jumped { skipped_ms }));
            self.batch_waiters.push(Waiter::None);
        }
    }

    /// Steps the shard's time back when that is due. Returns whether the time is ahead of the clocks.
    pub(crate) fn tick_time(&mut self, cx: &mut Context) -> bool {
        let (now, is_ahead) = (cx.env.now(), self.is_time_ahead(cx.env));
        if !is_ahead || !cx.env.clock_agreement().agree {
            self.step_back.due_at = None;
            return is_ahead;
        }
        let wait =
            if self.has_jumped_past_clock(cx.env) { STEP_BACK_AFTER } else { UNEXPLAINED_STEP_BACK_AFTER };
        let due_at = self.step_back.due_at.get_or_insert(now + wait);
        if now >= *due_at {
            (*due_at, self.step_back.drains_until) = (now + DRAIN_INTERVAL, now + DRAIN_TIME);
        }
        if self.refuses_prepares(now) && !self.is_rewinding() && self.machine.may_step_back() {
            self.propose_step_back(cx);
        }
        true
    }

    /// Proposes a step back of the shard's time. The step has an entry of its own, and all later entries
    /// carry the earlier time.
    fn propose_step_back(&mut self, cx: &mut Context) {
        self.propose(cx);
        let (to, last) = (cx.env.agreed_wall(), self.raft.last_index());
        if !self.has_jumped_past_clock(cx.env) {
            // The shard began with clocks that were ahead, or its jump is too old to be remembered.
            let skipped_ms = to.until(self.time(cx.env));
            self.write(cx, Waiter::None, &Op::Time(TimeChange::Jumped { skipped_ms }));
        }
        self.write(cx, Waiter::None, &Op::Time(TimeChange::StepBack { to }));
        self.propose(cx);
        if self.raft.last_index() > last {
            self.step_back.proposed = Some((self.raft.last_index(), self.last_time));
            self.last_time = to;
        }
    }

    /// Ends a step back once its entry is applied. The step may have had no effect.
    #[inline]
    pub(super) fn finish_step_back(&mut self, env: &mut Env) {
        let applied = self.machine.applied();
        let Some((_, before)) = self.step_back.proposed.take_if(|(index, _)| *index <= applied) else {
            return;
        };
        self.last_time = self.last_time.max(self.machine.time());
        let step_s = self.machine.time().until(before) / 1000;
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

    /// Whether a recorded jump accounts for the distance to the clock. If not, the clocks may be behind.
    fn has_jumped_past_clock(&self, env: &Env) -> bool {
        self.machine.time_floor() <= env.agreed_wall()
    }

    /// Whether this replica belongs to a shard, that is, to neither the meta group nor the local group.
    pub(crate) fn is_shard(&self) -> bool {
        !self.group.is_meta() && !self.id().is_local()
    }

    /// Sets the local group's time back to `now`, after it had run ahead.
    pub(crate) fn rewind(&mut self, cx: &mut Context, now: UnixMillis) {
        self.expire_all_local_keys(cx);
        self.last_time = now;

        self.write(cx, Waiter::None, &Op::Crdt(&CrdtOp::RewindClock(now, Rewrite::Copy).to_bytes()));
    }

    /// Whether a step back of the time is proposed but not yet applied.
    #[inline]
    pub fn is_rewinding(&self) -> bool {
        self.step_back.proposed.is_some() || (self.id().is_local() && self.machine.time() > self.last_time)
    }
}
