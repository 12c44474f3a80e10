//! The coordinator's side of cross-shard reads. If all lock windows overlap, a read takes one round trip and
//! logs nothing. After several failed attempts it falls back to a transaction with shared locks.
//!
//! Each shard reports how long its window lasts from the time of its reply. The reply is later than the
//! request, so the window lasts at least that long from the send time, by the coordinator's clock less drift.
//! If all windows are still open when the last reply arrives, all values read are current at that instant.

use super::{BeginOptions, Coordinator, Effect, Outcome, Part, Timer};
use crate::ids::ReadId;
use crate::message::{Rejection, RequestBody};
use alloc::collections::BTreeMap;
use base::{Duration, GroupId, Outbox, Time};
use bytes::Bytes;

/// The backoff after an attempt that timed out on locks, which lets transactions and single-shard writes take
/// the locks it held. Doubles each time.
const BACKOFF: Duration = Duration::from_millis(1);

/// After this many such attempts a read falls back to the log, where it keeps its place among the writers.
const WAITS_MAX: u32 = 4;

/// A cross-shard read in flight.
#[derive(Debug)]
pub(super) struct PendingRead {
    /// The current attempt.
    read: ReadId,
    parts: BTreeMap<GroupId, Part>,
    deadline: Time,
    next: Time,
    /// The number of attempts that timed out on locks. Other failures use up `tries_left`.
    waits: u32,
    tries_left: u32,
    /// After this time, a failed attempt falls back to the log.
    fallback_at: Time,
    /// The send time of the current attempt.
    sent: Time,
    /// Each shard's result and the end of its window.
    replies: BTreeMap<GroupId, (Bytes, Time)>,
}

impl Coordinator {
    pub(super) fn begin_read(
        &mut self,
        now: Time,
        ticket: u64,
        parts: BTreeMap<GroupId, Part>,
        tries: u32,
        deadline: Time,
        out: &mut Outbox<Effect>,
    ) {
        if let Some(limit) = self.exceeded_limit(&parts) {
            return out.push(Effect::Done { ticket, outcome: Outcome::TooLarge(limit) });
        }
        if parts.is_empty() {
            return out.push(Effect::Done { ticket, outcome: Outcome::Done(BTreeMap::new()) });
        }
        let read = ReadId { session: self.config.session, sequence: self.next_sequence() };
        let (replies, fallback_at) = (BTreeMap::new(), now + deadline.since(now) / 2);
        let pending = PendingRead {
            read,
            parts,
            deadline,
            next: now,
            waits: 0,
            tries_left: tries,
            fallback_at,
            sent: now,
            replies,
        };
        self.read_attempts.insert(read, ticket);
        self.reads.insert(ticket, pending);
        self.tick_read(now, ticket, out);
    }

    pub(super) fn tick_read(&mut self, now: Time, ticket: u64, out: &mut Outbox<Effect>) {
        let Some(pending) = self.reads.get_mut(&ticket) else { return };
        if pending.next > now {
            return;
        }
        if now >= pending.deadline {
            self.end_read(ticket, out);
            return out.push(Effect::Done { ticket, outcome: Outcome::TryAgain });
        }
        pending.next = (now + self.config.resend_every).min(pending.deadline);
        self.timers.insert((pending.next, Timer::Read(ticket)));
        let pending = &self.reads[&ticket];
        for (group, part) in pending.parts.iter().filter(|(group, _)| !pending.replies.contains_key(group)) {
            let (read, locks, query) = (pending.read, part.locks.clone(), part.operations.clone());
            self.send(*group, RequestBody::Read { read, locks, query }, out);
        }
    }

    pub(super) fn handle_served(
        &mut self,
        now: Time,
        from: GroupId,
        read: ReadId,
        hold: Duration,
        result: Bytes,
        out: &mut Outbox<Effect>,
    ) {
        let Some(ticket) = self.read_attempts.get(&read).copied() else { return };
        let permille = u128::from(1_000u32.saturating_sub(self.config.clock_drift_permille));
        let safe_nanos = u64::try_from(hold.as_nanos() * permille / 1_000).unwrap_or(u64::MAX);
        let Some(pending) = self.reads.get_mut(&ticket) else { return };
        if !pending.parts.contains_key(&from) {
            return;
        }
        pending.replies.insert(from, (result, pending.sent + Duration::from_nanos(safe_nanos)));
        if pending.replies.len() < pending.parts.len() {
            return;
        }
        let overlap = pending.replies.values().all(|(_, until)| now < *until);
        let overlap = overlap || base::bug!(self.config.bugs.windows_not_compared);
        if !overlap {
            base::mark!("windows_do_not_overlap");
            return self.retry_read(now, ticket, false, out);
        }
        let replies = core::mem::take(&mut pending.replies);
        let results = replies.into_iter().map(|(group, (result, _))| (group, result)).collect();
        self.end_read(ticket, out);
        out.push(Effect::Done { ticket, outcome: Outcome::Done(results) });
    }

    pub(super) fn handle_read_rejected(
        &mut self,
        now: Time,
        from: GroupId,
        read: ReadId,
        rejection: Rejection,
        out: &mut Outbox<Effect>,
    ) {
        let Some(ticket) = self.read_attempts.get(&read).copied() else { return };
        if self.reads.get(&ticket).is_some_and(|pending| pending.parts.contains_key(&from)) {
            self.retry_read(now, ticket, rejection == Rejection::LockTimeout, out);
        }
    }

    fn retry_read(&mut self, now: Time, ticket: u64, has_waited: bool, out: &mut Outbox<Effect>) {
        let Some(mut pending) = self.end_read(ticket, out) else { return };
        pending.waits += u32::from(has_waited);
        pending.tries_left = pending.tries_left.saturating_sub(u32::from(!has_waited));
        if pending.tries_left == 0 || pending.waits == WAITS_MAX || now >= pending.fallback_at {
            base::mark!("a_read_takes_locks_through_the_log");
            return self.begin(now, ticket, pending.parts, BeginOptions::until(pending.deadline), out);
        }
        self.counters.read_retries += 1;
        let backoff = if has_waited { BACKOFF * (1 << pending.waits) } else { Duration::ZERO };
        pending.read = ReadId { session: self.config.session, sequence: self.next_sequence() };
        // The request is sent no earlier than this, so windows are never overestimated.
        (pending.next, pending.sent) = (now + backoff, now + backoff);
        pending.replies.clear();
        self.timers.insert((pending.next, Timer::Read(ticket)));
        self.read_attempts.insert(pending.read, ticket);
        self.reads.insert(ticket, pending);
        self.tick_read(now, ticket, out);
    }

    /// Removes the read and releases its windows.
    fn end_read(&mut self, ticket: u64, out: &mut Outbox<Effect>) -> Option<PendingRead> {
        let pending = self.reads.remove(&ticket)?;
        self.read_attempts.remove(&pending.read);
        for group in pending.parts.keys() {
            self.send(*group, RequestBody::Release { read: pending.read }, out);
        }
        Some(pending)
    }
}
