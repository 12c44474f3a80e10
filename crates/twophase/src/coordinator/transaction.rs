//! The prepare phase of one transaction, across all its attempts.
//!
//! If every shard has prepared it, it is committed and the client gets its reply. If one shard has logged
//! that it never will, it is aborted and may be retried under a new id. Nothing else is conclusive. A
//! rejected Prepare may have a duplicate in flight, so a stuck attempt first sends `TryAbort`, and only a
//! reply based on a shard's log ends it.

use super::{Coordinator, Effect, Outcome, Part, Timer};
use crate::config::WATERMARK_LAG;
use crate::ids::{Participants, PendingTxn, Timestamp, TxId};
use crate::locks::{Lock, Mode};
use crate::message::{Rejection, RequestBody};
use crate::operation::{Check, Decision, Prepare};
use crate::table::{AbortReason, TxnStatus};
use alloc::vec::Vec;
use base::{Duration, GroupId, OrdMap, OrdSet, Outbox, Time};
use bytes::Bytes;

/// The maximum age of a timestamp inherited from a freeze. The limit is lower if the shards would otherwise
/// garbage-collect the transaction before its deadline. Such a timestamp still precedes those of all waiters,
/// because a waiter is retried with a new timestamp after three times `wait_max`.
const AGE_MAX: Duration = Duration::from_secs(4);

/// The round trips that are reserved for an abort: it takes two, and may have to be sent again.
const ABORT_ROUND_TRIPS: u32 = 4;

/// Options for starting a transaction.
#[derive(Clone, Copy, Debug)]
pub(super) struct BeginOptions {
    pub(super) deadline: Time,
    /// An inherited timestamp for the first attempt.
    pub(super) age: Option<Timestamp>,
    pub(super) persistent: bool,
}

impl BeginOptions {
    pub(super) fn until(deadline: Time) -> Self {
        Self { deadline, age: None, persistent: false }
    }
}

/// A transaction in flight.
#[derive(Debug)]
pub(super) struct Transaction {
    /// The current attempt.
    id: TxId,
    participants: Participants,
    parts: OrdMap<GroupId, Part>,
    began_at: Time,
    deadline: Time,
    /// From this time on, the coordinator sends `TryAbort` to force an outcome.
    abort_at: Time,
    /// The next timer.
    next: Time,
    /// The results of the shards that have prepared.
    results: OrdMap<GroupId, Bytes>,
    /// The shards that rejected the Prepare without logging it.
    rejected: OrdSet<GroupId>,
    /// The shards that replied `Forgotten`.
    forgotten: OrdSet<GroupId>,
    /// Incremented on each `Forgotten`, to recognize replies to earlier requests.
    round: u64,
    /// Some participant has reported the commit.
    committed: bool,
    /// The delay before the next attempt. It is zero after a conflict with a younger transaction, since the
    /// younger transaction is making progress.
    backoff: Duration,
    /// The last attempt was aborted. The next attempt gets its id, and so its timestamp, when it starts.
    in_backoff: bool,
    /// The shards keep their locks after the commit, until `unfreeze`.
    is_freeze: bool,
    /// Whether the deadline was extended, which happens once if a long freeze rejects the transaction. The
    /// retries then go on until the original deadline.
    is_extended: bool,
}

/// A committed freeze whose locks are still held.
#[derive(Debug)]
pub(super) struct Frozen {
    pub(super) id: TxId,
    participants: Participants,
    /// The shards on which the freeze has an exclusive key lock, which blocks readers.
    exclusive: Vec<GroupId>,
}

impl Coordinator {
    /// The transactions whose outcome isn't known yet.
    pub fn pending_transactions(&self) -> impl Iterator<Item = PendingTxn<'_>> {
        let all = self.transactions.values();
        all.map(|txn| PendingTxn { id: txn.id, participants: &txn.participants, since: txn.began_at })
    }

    pub(super) fn begin(
        &mut self,
        now: Time,
        ticket: u64,
        parts: OrdMap<GroupId, Part>,
        BeginOptions { deadline, age, persistent }: BeginOptions,
        out: &mut Outbox<Effect>,
    ) {
        if let Some(limit) = self.exceeded_limit(&parts) {
            return out.push(Effect::Done { ticket, outcome: Outcome::TooLarge(limit) });
        }
        let Some(participants) = Participants::new(parts.keys().copied()) else {
            return out.push(Effect::Done { ticket, outcome: Outcome::Done(OrdMap::new()) });
        };
        self.counters.begun += 1;
        let id = self.next_id(now, persistent);
        let time = deadline.since(now);
        let age_max = WATERMARK_LAG.saturating_sub(time).clamp(AGE_MAX / 4, AGE_MAX);
        let age = age.map(|age| age.max(id.timestamp.minus_millis(age_max.as_millis() as u64)));
        let id = TxId { timestamp: age.unwrap_or(id.timestamp), ..id };
        // With a short deadline, leave most of the time for the transaction itself.
        let abort_margin = if time > self.config.abort_margin { self.config.abort_margin } else { time / 3 };
        let transaction = Transaction {
            id,
            participants,
            parts,
            began_at: now,
            deadline,
            abort_at: deadline - abort_margin,
            next: now,
            results: OrdMap::new(),
            rejected: OrdSet::new(),
            forgotten: OrdSet::new(),
            round: 0,
            committed: false,
            backoff: Duration::ZERO,
            in_backoff: false,
            is_freeze: false,
            is_extended: false,
        };
        self.attempts.insert(id, ticket);
        self.transactions.insert(ticket, transaction);
        self.tick_transaction(now, ticket, out);
    }

    /// Withholds the commit from the shards until [`Coordinator::unfreeze`].
    pub(super) fn mark_freeze(&mut self, ticket: u64) {
        if let Some(transaction) = self.transactions.get_mut(&ticket) {
            transaction.is_freeze = true;
        }
    }

    pub(super) fn renew(&self, ticket: u64, is_long: bool, out: &mut Outbox<Effect>) {
        let in_flight = self.transactions.get(&ticket).map(|txn| (txn.id, &txn.participants));
        let frozen = self.frozen.get(&ticket).map(|frozen| (frozen.id, &frozen.participants));
        if let Some((id, participants)) = in_flight.or(frozen) {
            participants.iter().for_each(|group| self.send(group, RequestBody::Renew { id, is_long }, out));
        }
    }

    /// Releases a freeze, whether it has committed or is still in flight. On shards where the freeze blocks
    /// readers, the Prepare of its `successor` releases it instead, so that no read can come between the two.
    pub(super) fn unfreeze(
        &mut self,
        now: Time,
        ticket: u64,
        successor: &mut OrdMap<GroupId, Part>,
        out: &mut Outbox<Effect>,
    ) {
        if let Some(transaction) = self.transactions.get_mut(&ticket) {
            transaction.is_freeze = false;
        }
        if let Some(Frozen { id, participants, mut exclusive }) = self.frozen.remove(&ticket) {
            exclusive.retain(|group| successor.contains_key(group));
            for (_, part) in successor.iter_mut().filter(|(group, _)| exclusive.contains(group)) {
                part.checks.push(Check::handover_from(id));
            }
            self.resolve(now, id, participants, Decision::Commit, &exclusive, out);
        }
    }

    /// Stops retrying and forces an outcome.
    pub(super) fn cancel(&mut self, now: Time, ticket: u64, out: &mut Outbox<Effect>) {
        let Some(transaction) = self.transactions.get_mut(&ticket) else { return };
        if transaction.in_backoff {
            return self.finish(ticket, Outcome::TryAgain, out);
        }
        (transaction.abort_at, transaction.next) = (now, now);
        self.tick_transaction(now, ticket, out);
    }

    /// Resends unanswered requests, starts the next attempt, or gives up at the deadline.
    pub(super) fn tick_transaction(&mut self, now: Time, ticket: u64, out: &mut Outbox<Effect>) {
        let Some(transaction) = self.transactions.get_mut(&ticket) else { return };
        if transaction.next > now {
            return;
        }
        let persistent = transaction.id.is_persistent();
        let persistent = persistent && !base::bug!(self.config.bugs.persistent_gives_up);
        if transaction.in_backoff && now >= transaction.abort_at {
            return self.finish(ticket, Outcome::TryAgain, out);
        }
        if now >= transaction.deadline && !persistent {
            base::mark!("deadline_without_an_outcome");
            return self.finish(ticket, Outcome::Unknown, out);
        }
        if transaction.in_backoff {
            self.counters.retries += 1;
            let id = self.next_id(now, persistent);
            self.attempts.insert(id, ticket);
            let Some(transaction) = self.transactions.get_mut(&ticket) else { return };
            (transaction.id, transaction.in_backoff) = (id, false);
        }
        let Some(transaction) = self.transactions.get_mut(&ticket) else { return };
        let resend_at = now + self.config.resend_every;
        transaction.next = if persistent { resend_at } else { resend_at.min(transaction.deadline) };
        self.timers.insert((transaction.next, Timer::Transaction(ticket)));
        let transaction = &self.transactions[&ticket];
        let aborting = now >= transaction.abort_at && !transaction.committed;
        if aborting && base::bug!(self.config.bugs.gateway_aborts_alone) {
            return self.finish_abort(now, ticket, None, AbortReason::Requested, out);
        }
        let is_stuck = !transaction.rejected.is_empty() || !transaction.forgotten.is_empty();
        for group in transaction.participants.iter() {
            let waits = !transaction.results.contains_key(&group);
            let should_abort = aborting || transaction.rejected.contains(&group);
            if transaction.forgotten.contains(&group) {
                continue;
            } else if !transaction.forgotten.is_empty() || (waits && should_abort) {
                self.send_try_abort(transaction, group, out);
            } else if waits && !is_stuck {
                self.send_prepare(transaction, group, out);
            }
        }
    }

    fn send_prepare(&self, transaction: &Transaction, to: GroupId, out: &mut Outbox<Effect>) {
        let Transaction { id, participants, parts, .. } = transaction;
        let Some(Part { locks, checks, operations }) = parts.get(&to).cloned() else { return };
        let prepare = Prepare { id: *id, participants: participants.clone(), locks, checks, operations };
        self.send(to, RequestBody::Prepare(prepare), out);
    }

    fn send_try_abort(&self, transaction: &Transaction, to: GroupId, out: &mut Outbox<Effect>) {
        let Transaction { id, participants, round, .. } = transaction;
        let body = RequestBody::TryAbort { id: *id, participants: participants.clone(), round: *round };
        self.send(to, body, out);
    }

    /// Handles a participant's report of the transaction's status.
    pub(super) fn handle_status(
        &mut self,
        now: Time,
        from: GroupId,
        id: TxId,
        round: u64,
        status: TxnStatus,
        out: &mut Outbox<Effect>,
    ) {
        let Some(ticket) = self.attempts.get(&id).copied() else { return };
        let Some(transaction) = self.transactions.get_mut(&ticket) else { return };
        if !transaction.participants.contains(from) {
            return;
        }
        match status {
            // A shard that answers can log an abort without an election. Shrink the margin that is reserved
            // for the abort, so that the transaction can wait longer in the lock queue.
            TxnStatus::Waiting if now < transaction.abort_at => {
                let margin =
                    (now.since(transaction.began_at) * ABORT_ROUND_TRIPS).max(self.config.abort_margin / 3);
                transaction.abort_at =
                    transaction.abort_at.max(now + transaction.deadline.since(now).saturating_sub(margin));
            }
            TxnStatus::Unknown | TxnStatus::Waiting => {}
            TxnStatus::Prepared(result) => {
                transaction.results.insert(from, result);
                transaction.rejected.remove(&from);
                // If this shard is still prepared after another replied `Forgotten`, the other never
                // prepared.
                let after_forgotten = !transaction.forgotten.is_empty() && round == transaction.round;
                let after_forgotten = after_forgotten
                    || (base::bug!(self.config.bugs.forgotten_and_stale)
                        && !transaction.forgotten.is_empty());
                if transaction.results.len() == transaction.participants.len() {
                    self.finish_commit(now, ticket, out);
                } else if after_forgotten {
                    base::mark!("prepared_after_forgotten");
                    self.finish_abort(now, ticket, None, AbortReason::Requested, out);
                }
            }
            TxnStatus::Committed(result) => {
                transaction.committed = true;
                transaction.rejected.clear();
                if let Some(result) = result {
                    transaction.results.insert(from, result);
                }
                // A persistent transaction would wait forever for the result of a shard that has forgotten
                // it.
                if id.is_persistent() || transaction.results.len() == transaction.participants.len() {
                    self.finish_commit(now, ticket, out);
                }
            }
            TxnStatus::Aborted(reason) => self.finish_abort(now, ticket, Some(from), reason, out),
            TxnStatus::Absent(watermark) => {
                // This node's clock has gone back, or its request was delayed for a long time.
                self.clock.catch_up(now, watermark);
                self.finish_abort(now, ticket, Some(from), AbortReason::Requested, out);
            }
            TxnStatus::Forgotten(_) if base::bug!(self.config.bugs.forgotten_is_absent) => {
                self.finish_abort(now, ticket, Some(from), AbortReason::Requested, out);
            }
            TxnStatus::Forgotten(watermark) => {
                self.clock.catch_up(now, watermark);
                self.handle_forgotten(now, ticket, from, out);
            }
        }
    }

    /// Handles an unlogged rejection. It isn't an abort yet, so this requests a tombstone.
    pub(super) fn handle_rejected(
        &mut self,
        now: Time,
        from: GroupId,
        id: TxId,
        rejection: Rejection,
        out: &mut Outbox<Effect>,
    ) {
        let Some(ticket) = self.attempts.get(&id).copied() else { return };
        let Some(transaction) = self.transactions.get_mut(&ticket) else { return };
        match rejection {
            Rejection::Older(than) => self.clock.catch_up(now, than),
            Rejection::LockTimeout
            | Rejection::Busy
            | Rejection::BadTimestamp
            | Rejection::NoWindow
            | Rejection::NoRoom => {
                transaction.backoff = self.config.resend_every;
            }
            Rejection::Frozen(_) => {
                transaction.backoff = self.config.resend_every;
                if now < transaction.abort_at && !core::mem::replace(&mut transaction.is_extended, true) {
                    transaction.abort_at = transaction.deadline;
                    transaction.deadline = transaction.deadline + self.config.abort_margin / 3;
                }
            }
        }
        if !transaction.participants.contains(from) || transaction.committed {
            return;
        }
        if base::bug!(self.config.bugs.refusal_is_an_abort) {
            return self.finish_abort(now, ticket, None, AbortReason::Locked, out);
        }
        if !transaction.results.contains_key(&from) && transaction.rejected.insert(from) {
            let transaction = &self.transactions[&ticket];
            self.send_try_abort(transaction, from, out);
        }
    }

    /// Handles `Forgotten`, which means that the transaction is resolved everywhere or was never prepared on
    /// that shard. If another shard later reports it as still prepared, it was never prepared on `from`.
    fn handle_forgotten(&mut self, now: Time, ticket: u64, from: GroupId, out: &mut Outbox<Effect>) {
        let Some(transaction) = self.transactions.get_mut(&ticket) else { return };
        if !transaction.forgotten.insert(from) {
            return;
        }
        transaction.round += 1;
        if transaction.forgotten.len() == transaction.participants.len() {
            // Shards keep a persistent commit until it is confirmed, so a recent transaction that all have
            // forgotten was never prepared. Its timestamp is below watermarks that a wrong clock has raised.
            if transaction.id.is_persistent() && now < transaction.abort_at {
                base::mark!("persistent_transaction_began_below_watermarks");
                return self.finish_abort(now, ticket, None, AbortReason::Requested, out);
            }
            return self.finish(ticket, Outcome::Unknown, out);
        }
        let transaction = &self.transactions[&ticket];
        for group in transaction.participants.iter().filter(|group| !transaction.forgotten.contains(group)) {
            self.send_try_abort(transaction, group, out);
        }
    }

    fn finish_commit(&mut self, now: Time, ticket: u64, out: &mut Outbox<Effect>) {
        let Some(transaction) = self.transactions.get_mut(&ticket) else { return };
        let results = core::mem::take(&mut transaction.results);
        let (id, participants, is_freeze) =
            (transaction.id, transaction.participants.clone(), transaction.is_freeze);
        let stops_readers = |it: &Lock| it.mode == Mode::Exclusive && it.key.is_some() && !it.is_update();
        let exclusive =
            transaction.parts.iter().filter(|(_, part)| is_freeze && part.locks.iter().any(stops_readers));
        let exclusive = exclusive.map(|(group, _)| *group).collect();
        // Reply to the client first.
        self.finish(ticket, Outcome::Done(results), out);
        if is_freeze {
            self.frozen.insert(ticket, Frozen { id, participants, exclusive });
            return;
        }
        self.resolve(now, id, participants, Decision::Commit, &[], out);
    }

    /// Ends an aborted attempt. `informed` is the shard whose log reported the abort.
    fn finish_abort(
        &mut self,
        now: Time,
        ticket: u64,
        informed: Option<GroupId>,
        reason: AbortReason,
        out: &mut Outbox<Effect>,
    ) {
        let Some(transaction) = self.transactions.get_mut(&ticket) else { return };
        let (old, participants) = (transaction.id, transaction.participants.clone());
        let in_time = now < transaction.abort_at;
        match reason {
            AbortReason::Conflict => self.finish(ticket, Outcome::Conflict, out),
            AbortReason::Rejected(error) => self.finish(ticket, Outcome::Rejected(error), out),
            AbortReason::Requested | AbortReason::Locked | AbortReason::Elsewhere if in_time => {
                base::mark!("tried_again");
                self.schedule_retry(now, ticket);
            }
            _ => self.finish(ticket, Outcome::TryAgain, out),
        }
        // Release the old attempt's locks before the new one requests them.
        self.resolve(now, old, participants, Decision::Abort, informed.as_slice(), out);
        self.tick_transaction(now, ticket, out);
    }

    fn schedule_retry(&mut self, now: Time, ticket: u64) {
        let Some(transaction) = self.transactions.get_mut(&ticket) else { return };
        self.attempts.remove(&transaction.id);
        transaction.next = now + core::mem::take(&mut transaction.backoff);
        transaction.in_backoff = true;
        self.timers.insert((transaction.next, Timer::Transaction(ticket)));
        transaction.results.clear();
        transaction.rejected.clear();
        transaction.forgotten.clear();
        transaction.round = 0;
    }

    fn finish(&mut self, ticket: u64, outcome: Outcome, out: &mut Outbox<Effect>) {
        if let Some(transaction) = self.transactions.remove(&ticket) {
            self.attempts.remove(&transaction.id);
            match outcome {
                Outcome::Done(_) => self.counters.committed += 1,
                Outcome::Unknown => self.counters.unknown += 1,
                Outcome::Conflict | Outcome::Rejected(_) | Outcome::TryAgain | Outcome::TooLarge(_) => {
                    self.counters.not_executed += 1;
                }
            }
            out.push(Effect::Done { ticket, outcome });
        }
    }
}
