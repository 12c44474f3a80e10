//! A shard's side of cross-shard reads. A read's *window* is the time during which its locks are held. This
//! module opens the window once the earlier proposals are applied, executes the shard's part of the read, and
//! validates the window afterwards. The `twophase` participant keeps the locks.

use super::Replica;
use super::grants::is_confirmed_by;
use super::large_parts::{input_of_part, refuse_read};
use super::participant::TxnState;
use crate::confirmations::{HeldResult, lease_time};
use crate::shared::Context;
use crate::values::reads::{ReadPart, Reader, start_if_cold};
use base::{Acknowledgement, Duration, Time, UnixMillis};
use catalog::Feature;
use env::Env;
use env::trace::TraceKey;
use env::trace::propagation::SpanId;
use env::trace::record::Kind;
use shard::lock_set;
use shard::op::Op;
use twophase::participant::{Input, Window};
use twophase::{Progress, ReadId, Rejection, ReplyBody, Requester};

/// How long no leased window may open while a leadership transfer is waiting.
const WINDOW_EMBARGO: Duration = Duration::from_millis(300);

/// Whether every node can validate the windows of cross-shard reads.
pub fn can_validate_windows(env: &Env) -> bool {
    env.supports(Feature::ClocklessReads) || env.peers().is_empty()
}

impl TxnState {
    /// Returns true if leadership may be transferred, because no cross-shard read relies on this leader's
    /// leased window. Otherwise stops such windows from opening until the next attempt.
    pub(crate) fn close_read_windows(&mut self, now: Time) -> bool {
        let open = self.participant.windows_until().is_some_and(|until| until > now);
        if open {
            base::mark!("leadership_waits_for_a_window");
            self.embargo_until = now + WINDOW_EMBARGO;
        }
        !open
    }
}

impl Replica {
    /// Executes this shard's part of a cross-shard read. Returns the reply if there is one already. A part
    /// that waits for the disk replies later.
    pub(super) fn serve_part(
        &mut self,
        cx: &mut Context,
        mut part: ReadPart,
        query: &[u8],
        is_leased: bool,
    ) -> Option<ReplyBody> {
        let read = part.read;
        if self.machine.is_part_fenced(query) {
            // The read is retried through the log, which returns the actual error.
            return Some(ReplyBody::ReadRejected { read, rejection: Rejection::Busy });
        }
        let Some(time) = self.shard_time(cx, || true) else {
            // Commits are so slow that the time's upper bound has passed by the time they finish. The read
            // can still go through the log.
            return Some(ReplyBody::ReadRejected { read, rejection: Rejection::Busy });
        };
        if let Some(refusal) = refuse_read(&mut self.machine, cx, part, query) {
            return Some(refusal);
        }
        self.machine.set_clock(cx.env.wall());
        cx.shared.wake_if_indexed(self.group, &self.machine);
        let expires = self.clock.first_expiry_of_part(&self.machine, cx.env, query, time, part.window);
        if is_leased {
            part.hold = expires.map_or(part.window, |at| part.window.min(self.clock.time_until(cx.env, at)));
        }
        part.token = cx.env.rng().next_u64();
        self.txns.participant.record_result(read, part.token, expires);
        let decoded = self.machine.may_have_cold_values().then(|| lock_set::decode(query)).flatten();
        let read_only = decoded.filter(|(_, it)| !it.commands.iter().any(|it| it.spec.is_write()));
        let reader = (self.group, Reader::Coordinator(part));
        let is_cold = read_only
            .is_some_and(|(_, it)| start_if_cold(&mut self.machine, cx, reader, &Op::Transaction(it), time));
        let result = match is_cold {
            true => None,
            false => self.machine.read_part(query, input_of_part(cx, (self.group, part), time)),
        };
        cx.shared.observers.collect_events(cx.env, &mut self.machine);
        if cx.env.tracer().is_on() {
            let key = TraceKey::Span(self.group, SpanId::Read(read));
            cx.env.trace(key, self.group, Kind::Holds, 0);
        }
        let result = match result? {
            Ok(result) => result,
            Err(error) => {
                base::mark!("part_of_read_overdraws");
                return part.reply(Progress::Failed(error.to_resp()));
            }
        };
        cx.shared.memory.record_result(result.len());
        cx.shared.served_reads.add(cx.env, read, self.group, result.len() as u64);
        part.reply(Progress::Done(result))
    }

    /// Answers the validation of a window whose locks have held. The window is valid if this replica still
    /// leads, and no read or write has seen the shard at or after the time `expires`.
    pub(super) fn validate_window(
        &mut self,
        cx: &mut Context,
        (to, read): (Requester, ReadId),
        expires: Option<UnixMillis>,
        acknowledgement: Option<Acknowledgement>,
    ) {
        if expires.is_some_and(|at| at <= self.clock.latest(&self.machine)) || !self.is_serving() {
            return cx.send_validation(self.group, to, read, false);
        }
        let is_confirmed = is_confirmed_by(&self.raft, read.session.node, acknowledgement);
        match (!is_confirmed).then(|| cx.confirm(self.group, &mut self.raft)).flatten() {
            Some(round) => {
                cx.shared.confirmations.hold(cx.env, self.group, round, HeldResult::Validation(to, read))
            }
            None => cx.send_validation(self.group, to, read, true),
        }
    }

    /// Notifies the participant once everything proposed so far has been applied.
    pub(super) fn barrier(&mut self, cx: &mut Context, token: u64) {
        if !self.proposals.add_barrier(token) {
            self.handle_barrier_passed(cx, token);
        }
    }

    pub(super) fn handle_barrier_passed(&mut self, cx: &mut Context, token: u64) {
        let now = cx.env.now();
        let is_trusted = |until: &Time| lease_time(cx.env).is_some() && now < *until;
        let lease_until =
            self.raft.lease_until().filter(is_trusted).filter(|_| now >= self.txns.embargo_until);
        let window =
            lease_until.map(Window::Leased).or(can_validate_windows(cx.env).then_some(Window::Validated));
        let window = window.filter(|_| self.is_serving() && !self.split.is_quiet(&self.machine, now));
        self.step_participant(cx, Input::BarrierPassed { token, window });
    }
}
