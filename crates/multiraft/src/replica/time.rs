//! The entries with which a leader keeps its group's time: releases of the time bound, and steps back.
//! `ShardClock` decides when they are due (`docs/decisions/0004-shard-time.md`).

use super::Replica;
use super::clock::has_jumped_past_clock;
use crate::shared::Context;
use base::UnixMillis;
use base::codec::Encode;
use catalog::Feature;
use env::Env;
use env::clock::GROSS_SKEW_MS;
use env::request::Waiter;
use shard::op::{Op, TimeChange};
use shard::state_machine::crdt::{CrdtOp, Rewrite};

impl Replica {
    /// Begins to serve, if this leader's wait for its clock is over.
    #[inline]
    pub(super) fn serve_when_due(&mut self, cx: &mut Context) {
        if !self.clock.poll_take_over(&self.raft, &self.machine, cx.env.now()) {
            return;
        }
        cx.shared.has_time_ahead |= self.clock.is_ahead(&self.raft, &self.machine, cx.env);
        if !self.group.is_meta() {
            self.begin_participating(cx);
        }
    }

    /// Lowers the time bound, which spares the next leader its wait if the open batch becomes this leader's
    /// last entry. That is safe because no read passes the time of an entry in flight, so no client can have
    /// seen a later time than the batch's.
    pub(super) fn release_time_bound(&mut self, cx: &mut Context) {
        let is_bound_ahead = !self.is_idle() || self.machine.time_bound() > self.clock.time(cx.env);
        if is_bound_ahead && cx.env.supports(Feature::TimeBoundRelease) {
            self.write(cx, Waiter::None, &Op::Time(TimeChange::ReleaseBound));
        }
    }

    /// If `time` jumps far beyond the last entry's time, the span that this node's clock has skipped.
    #[inline]
    pub(super) fn time_jump_ms(&self, env: &Env, time: UnixMillis) -> Option<u64> {
        let before = self.proposals.times().next_back().unwrap_or(self.machine.time());
        if before.until(time) <= GROSS_SKEW_MS || !self.is_shard() {
            return None;
        }
        Some(env.skipped_since(before)).filter(|it| *it > GROSS_SKEW_MS)
    }

    /// Steps the shard's time back when that is due. Returns whether the time is ahead of the clocks.
    pub(crate) fn tick_time(&mut self, cx: &mut Context) -> bool {
        let is_ahead = self.clock.is_ahead(&self.raft, &self.machine, cx.env);
        if self.clock.poll_step_back(&self.machine, cx.env, is_ahead) {
            self.propose_step_back(cx);
        }
        is_ahead
    }

    /// Proposes a step back of the shard's time. The step has an entry of its own, and all later entries
    /// carry the earlier time.
    fn propose_step_back(&mut self, cx: &mut Context) {
        self.propose(cx);
        let (to, last) = (cx.env.agreed_wall(), self.raft.last_index());
        if !has_jumped_past_clock(&self.machine, cx.env) {
            // The shard began with clocks that were ahead, or its jump is too old to be remembered.
            let skipped_ms = to.until(self.clock.time(cx.env));
            self.write(cx, Waiter::None, &Op::Time(TimeChange::Jumped { skipped_ms }));
        }
        self.write(cx, Waiter::None, &Op::Time(TimeChange::StepBack { to }));
        self.propose(cx);
        if self.raft.last_index() > last {
            self.clock.set_back(to, Some(self.raft.last_index()));
        }
    }

    /// Sets the local group's time back to `now`, after it had run ahead.
    pub(crate) fn rewind(&mut self, cx: &mut Context, now: UnixMillis) {
        self.expire_all_local_keys(cx);
        self.clock.set_back(now, None);
        self.write(cx, Waiter::None, &Op::Crdt(&CrdtOp::RewindClock(now, Rewrite::Copy).to_bytes()));
    }

    /// Whether a step back of the time is proposed but not yet applied.
    #[inline]
    pub fn is_rewinding(&self) -> bool {
        self.clock.is_rewinding(&self.machine)
    }
}
