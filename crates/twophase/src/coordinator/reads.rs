//! The coordinator's side of cross-shard reads. If all lock windows overlap, a read logs nothing. After
//! several failed attempts it falls back to a transaction with shared locks.
//!
//! The read takes effect when the last shard's reply arrives, so every window must still be open then. The
//! coordinator *validates* each window by asking its shard afterwards whether the locks were still held. A
//! leader that relies on its lease saves that round trip: it reports how long its window lasts from the time
//! of its reply. The reply is later than the request, so the window lasts at least that long from the send
//! time, by the coordinator's clock less drift.
//!
//! A shard that must load values from disk *defers* its result: it captures its state during the window, and
//! replies at once with a token. The windows are compared and released as usual, and the result follows under
//! the same token.
//!
//! A shard that has no room for a result *refuses* its part. Refused reads are retried a few at a time. If
//! all were retried at once, they would keep the other shards busy with attempts that fail.

use super::{BeginOptions, Coordinator, Effect, Outcome, Part, Timer};
use crate::ids::ReadId;
use crate::message::{Progress, Rejection, RequestBody};
use base::{Duration, GroupId, OrdMap, Outbox, Time};
use bytes::Bytes;

/// The backoff after an attempt that timed out on locks, which lets transactions and single-shard writes take
/// the locks it held. Doubles each time.
const BACKOFF: Duration = Duration::from_millis(1);

/// The interval at which one refused read is retried. A refusal doesn't make a read fall back to the log,
/// because all replicas would then have to hold the large result.
const TURN_INTERVAL: Duration = Duration::from_millis(10);

/// The number of further refused reads that are retried when one succeeds, so that the rate of retries grows
/// with the available room.
const TURNS_PER_SUCCESS: usize = 2;

/// After this many attempts that timed out on locks, a read falls back to the log, where it keeps its place
/// among the writers.
const WAITS_MAX: u32 = 4;

/// A read is retried if a shard has sent no news of its deferred query for this many `resend_every`
/// intervals.
const SILENT_INTERVALS_MAX: u32 = 10;

/// A cross-shard read in flight.
#[derive(Debug)]
pub(super) struct PendingRead {
    /// The current attempt.
    read: ReadId,
    parts: OrdMap<GroupId, Part>,
    deadline: Time,
    /// The time until which the current attempt's deferred results are awaited, even past `deadline`.
    loading_until: Time,
    next: Time,
    /// The number of attempts that timed out on locks. Other failures use up `tries_left`.
    waits: u32,
    tries_left: u32,
    /// After this time, a failed attempt falls back to the log.
    fallback_at: Time,
    /// The send time of the current attempt.
    sent: Time,
    can_validate: bool,
    replies: OrdMap<GroupId, Window>,
    /// Whether all shards have replied, and their windows are released.
    is_released: bool,
    was_refused: bool,
}

impl PendingRead {
    /// The time at which the read is given up.
    fn end(&self) -> Time {
        let is_loading = self.is_released && self.replies.values().any(|window| window.result.is_none());
        if is_loading { self.deadline.max(self.loading_until) } else { self.deadline }
    }
}

/// The window and the result that a shard has reported.
#[derive(Debug)]
struct Window {
    until: Time,
    /// The shard's token for the result. It is set if the result is deferred or the window can be validated.
    token: Option<u64>,
    /// Whether the shard has been asked to validate the window, and hasn't answered.
    is_in_doubt: bool,
    result: Option<Bytes>,
    reported_at: Time,
}

impl Coordinator {
    /// The total size of the results that a read attempt has received from shards other than `except`.
    pub fn result_bytes(&self, read: ReadId, except: GroupId) -> usize {
        let pending = self.read_attempts.get(&read).and_then(|ticket| self.reads.get(ticket));
        let windows = pending.iter().flat_map(|it| &it.replies).filter(|(group, _)| **group != except);
        windows.filter_map(|(_, window)| window.result.as_ref()).map(Bytes::len).sum()
    }

    pub(super) fn begin_read(
        &mut self,
        now: Time,
        ticket: u64,
        parts: OrdMap<GroupId, Part>,
        (tries, can_validate): (u32, bool),
        deadline: Time,
        out: &mut Outbox<Effect>,
    ) {
        if let Some(limit) = self.exceeded_limit(&parts) {
            return out.push(Effect::Done { ticket, outcome: Outcome::TooLarge(limit) });
        }
        if parts.is_empty() {
            return out.push(Effect::Done { ticket, outcome: Outcome::Done(OrdMap::new()) });
        }
        let read = ReadId { session: self.config.session, sequence: self.next_sequence() };
        let (replies, fallback_at) = (OrdMap::new(), now + deadline.since(now) / 2);
        let pending = PendingRead {
            read,
            parts,
            deadline,
            loading_until: now,
            next: now,
            waits: 0,
            tries_left: tries,
            fallback_at,
            sent: now,
            can_validate,
            replies,
            is_released: false,
            was_refused: false,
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
        if now >= pending.end() {
            self.end_read(ticket, out);
            return out.push(Effect::Done { ticket, outcome: Outcome::TryAgain });
        }
        let silence_max = self.config.resend_every * SILENT_INTERVALS_MAX;
        if pending.replies.values().any(|it| it.result.is_none() && now.since(it.reported_at) >= silence_max)
        {
            base::mark!("deferred_read_is_lost");
            return self.retry_read(now, ticket, false, out);
        }
        pending.next = (now + self.config.resend_every).min(pending.end());
        self.timers.insert((pending.next, Timer::Read(ticket)));
        let pending = &self.reads[&ticket];
        let shards = Some(pending.parts.len() as u32);
        for (group, part) in pending.parts.iter().filter(|(group, _)| !pending.replies.contains_key(group)) {
            let (read, locks, query) = (pending.read, part.locks.clone(), part.operations.clone());
            self.send(*group, RequestBody::Read { read, locks, query, shards }, out);
        }
        self.request_validations(pending, out);
    }

    pub(super) fn handle_served(
        &mut self,
        now: Time,
        (from, read): (GroupId, ReadId),
        hold: Duration,
        token: Option<u64>,
        progress: Progress,
        out: &mut Outbox<Effect>,
    ) {
        let Some(ticket) = self.read_attempts.get(&read).copied() else { return };
        let permille = u128::from(1_000u32.saturating_sub(self.config.clock_drift_permille));
        let safe_nanos = u64::try_from(hold.as_nanos() * permille / 1_000).unwrap_or(u64::MAX);
        let Some(pending) = self.reads.get_mut(&ticket) else { return };
        if !pending.parts.contains_key(&from) {
            return;
        }
        let known = pending.replies.get(&from);
        let is_known = token.is_some() && known.is_some_and(|known| known.token == token);
        // Once the windows are released, a result counts only if it comes from a window that was compared.
        if pending.is_released && !is_known && !base::bug!(self.config.bugs.tokens_not_compared) {
            return;
        }
        let result = match progress {
            Progress::Done(result) => Some(result),
            Progress::Pending if known.is_some_and(|known| known.result.is_some() || !is_known) => return,
            Progress::Pending => None,
            Progress::Failed(error) => {
                self.end_read(ticket, out);
                return out.push(Effect::Done { ticket, outcome: Outcome::Rejected(error) });
            }
        };
        let until = pending.sent + Duration::from_nanos(safe_nanos);
        let is_in_doubt = known.is_some_and(|known| known.is_in_doubt);
        pending.replies.insert(from, Window { until, token, is_in_doubt, result, reported_at: now });
        if pending.replies.len() < pending.parts.len() {
            return;
        }
        if pending.is_released {
            // It is safe to keep waiting, because a shard fails a deferred query that makes no progress.
            pending.loading_until = now + self.config.resend_every * SILENT_INTERVALS_MAX;
        } else if !self.release_windows(now, ticket, out) {
            base::mark!("windows_do_not_overlap");
            return self.retry_read(now, ticket, false, out);
        }
        self.finish_read(now, ticket, out);
    }

    /// Releases the windows of a read that all shards have replied to, and requests validation of the windows
    /// that no lease covers. Returns false, and sends nothing, if such a window can't be validated.
    fn release_windows(&mut self, now: Time, ticket: u64, out: &mut Outbox<Effect>) -> bool {
        let Some(pending) = self.reads.get_mut(&ticket) else { return false };
        for window in pending.replies.values_mut() {
            window.is_in_doubt = now >= window.until && !base::bug!(self.config.bugs.windows_not_compared);
            if window.is_in_doubt && !(pending.can_validate && window.token.is_some()) {
                return false;
            }
        }
        // A repeated `Validate` would fail, so wait a whole interval for the reply before resending.
        (pending.is_released, pending.next) = (true, (now + self.config.resend_every).min(pending.deadline));
        self.timers.insert((pending.next, Timer::Read(ticket)));
        let pending = &self.reads[&ticket];
        for (group, _) in pending.replies.iter().filter(|(_, window)| !window.is_in_doubt) {
            self.send(*group, RequestBody::Release { read: pending.read }, out);
        }
        self.request_validations(pending, out);
        true
    }

    fn request_validations(&self, pending: &PendingRead, out: &mut Outbox<Effect>) {
        for (group, window) in &pending.replies {
            if let Some(token) = window.token.filter(|_| window.is_in_doubt) {
                self.send(
                    *group,
                    RequestBody::Validate { read: pending.read, token, acknowledgement: None },
                    out,
                );
            }
        }
    }

    pub(super) fn handle_validated(
        &mut self,
        now: Time,
        from: GroupId,
        read: ReadId,
        out: &mut Outbox<Effect>,
    ) {
        let Some(ticket) = self.read_attempts.get(&read).copied() else { return };
        let window = self.reads.get_mut(&ticket).and_then(|pending| pending.replies.get_mut(&from));
        if window.is_some_and(|window| core::mem::take(&mut window.is_in_doubt)) {
            base::mark!("window_validated");
            self.finish_read(now, ticket, out);
        }
    }

    /// Completes a read whose windows are released, once no window is in doubt and all results have arrived.
    fn finish_read(&mut self, now: Time, ticket: u64, out: &mut Outbox<Effect>) {
        let is_open = |window: &Window| window.result.is_none() || window.is_in_doubt;
        if self.reads.get(&ticket).is_some_and(|pending| pending.replies.values().any(is_open)) {
            return;
        }
        let Some(PendingRead { replies, was_refused, .. }) = self.end_read(ticket, out) else { return };
        let results =
            replies.into_iter().filter_map(|(group, window)| Some((group, window.result?))).collect();
        out.push(Effect::Done { ticket, outcome: Outcome::Done(results) });
        if was_refused {
            (0..TURNS_PER_SUCCESS).for_each(|_| self.repeat_refused_read(now, out));
        }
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
        if !self.reads.get(&ticket).is_some_and(|pending| pending.parts.contains_key(&from)) {
            return;
        }
        if rejection != Rejection::NoRoom {
            self.retry_read(now, ticket, rejection == Rejection::LockTimeout, out);
        } else if let Some(mut pending) = self.end_read(ticket, out) {
            let (released, time_left) = (core::mem::take(&mut pending.replies), pending.deadline.since(now));
            pending.was_refused = true;
            self.refused_reads.insert(ticket);
            self.plan_turn(now);
            // The backoff lasts until the deadline. `repeat_refused_read` ends it when this read's turn
            // comes.
            self.begin_attempt(now, ticket, pending, time_left, out);
            if base::bug!(self.config.bugs.refused_read_keeps_results) {
                self.reads.entry(ticket).and_modify(|pending| pending.replies = released);
            }
        }
    }

    pub(super) fn tick_refused_reads(&mut self, now: Time, out: &mut Outbox<Effect>) {
        self.repeat_refused_read(now, out);
        self.plan_turn(now);
    }

    fn plan_turn(&mut self, now: Time) {
        if !self.refused_reads.is_empty() && !self.timers.contains(&(self.next_turn, Timer::Turn)) {
            self.next_turn = now + TURN_INTERVAL;
            self.timers.insert((self.next_turn, Timer::Turn));
        }
    }

    /// Retries the oldest refused read. The time that it has waited doesn't count towards `fallback_at`.
    fn repeat_refused_read(&mut self, now: Time, out: &mut Outbox<Effect>) {
        let Some(ticket) = self.refused_reads.pop_first() else { return };
        let Some(pending) = self.reads.get_mut(&ticket) else { return };
        (pending.next, pending.sent, pending.fallback_at) = (now, now, now + pending.deadline.since(now) / 2);
        self.tick_read(now, ticket, out);
    }

    fn retry_read(&mut self, now: Time, ticket: u64, has_waited: bool, out: &mut Outbox<Effect>) {
        let Some(mut pending) = self.end_read(ticket, out) else { return };
        pending.waits += u32::from(has_waited);
        pending.tries_left = pending.tries_left.saturating_sub(u32::from(!has_waited));
        if pending.tries_left == 0 || pending.waits == WAITS_MAX || now >= pending.fallback_at {
            base::mark!("a_read_takes_locks_through_the_log");
            return self.begin(now, ticket, pending.parts, BeginOptions::until(pending.deadline), out);
        }
        let backoff = if has_waited { BACKOFF * (1 << pending.waits) } else { Duration::ZERO };
        self.begin_attempt(now, ticket, pending, backoff, out);
    }

    /// Begins another attempt after `backoff`.
    fn begin_attempt(
        &mut self,
        now: Time,
        ticket: u64,
        mut pending: PendingRead,
        backoff: Duration,
        out: &mut Outbox<Effect>,
    ) {
        self.counters.read_retries += 1;
        pending.read = ReadId { session: self.config.session, sequence: self.next_sequence() };
        // The request is sent no earlier than this, so windows are never overestimated.
        (pending.next, pending.sent) = (now + backoff, now + backoff);
        pending.replies.clear();
        pending.is_released = false;
        self.timers.insert((pending.next, Timer::Read(ticket)));
        self.read_attempts.insert(pending.read, ticket);
        self.reads.insert(ticket, pending);
        self.tick_read(now, ticket, out);
    }

    /// Removes the read, releases its windows, and abandons the results that may still be loading.
    fn end_read(&mut self, ticket: u64, out: &mut Outbox<Effect>) -> Option<PendingRead> {
        let pending = self.reads.remove(&ticket)?;
        self.read_attempts.remove(&pending.read);
        self.refused_reads.remove(&ticket);
        let read = pending.read;
        for group in pending.parts.keys() {
            if pending.replies.get(group).is_none_or(|window| window.result.is_none()) {
                self.send(*group, RequestBody::Abandon { read }, out);
            } else if !pending.is_released {
                self.send(*group, RequestBody::Release { read }, out);
            }
        }
        Some(pending)
    }
}
