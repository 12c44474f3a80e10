//! The participant's side of cross-shard reads, which bypass the log. Each leader locks the keys in memory
//! for a time, its *window*. If all windows overlap, the values read were all current at one instant. The
//! coordinator learns that by validating the windows, or by its clock if they lie within the leaders' leases.
//!
//! A window opens only after all of the leader's earlier proposals are applied. Otherwise an in-flight write
//! could change a value and be acknowledged during the window.
//!
//! A read waits for lock holders and earlier arrivals regardless of age. Later transactions wait for the
//! read, which would otherwise starve on a hot key. These waits can form a cycle, so both a read's wait and
//! its window time out.

use super::{Effect, Participant, Window};
use crate::ids::ReadId;
use crate::locks::{LockTable, Locks, Mode};
use crate::message::{Rejection, ReplyBody, Requester};
use crate::table::TxnTable;
use alloc::vec::Vec;
use base::{Acknowledgement, DatabaseId, OrdMap, OrdSet, Outbox, Time, UnixMillis};
use bytes::Bytes;

/// Waiting reads and open windows.
#[derive(Debug, Default)]
pub(super) struct Reads {
    reads: OrdMap<ReadId, PendingRead>,
    /// The locks requested by waiting reads.
    wanted: LockTable<ReadId>,
    locked: LockTable<ReadId>,
    /// The locks of single-shard writes blocked by windows. No new window opens on them, or overlapping
    /// readers would starve the write.
    blocked_writes: Vec<Locks>,
    by_token: OrdMap<u64, ReadId>,
    ends: OrdSet<(Time, ReadId)>,
    next_token: u64,
}

#[derive(Debug)]
struct PendingRead {
    from: Requester,
    locks: Locks,
    query: Bytes,
    shards: Option<u32>,
    stage: Stage,
    /// The read's position in the arrival order of reads and transactions.
    arrival: u64,
    /// The token of the read's barrier.
    token: Option<u64>,
    /// The timeout of the current stage.
    end: Time,
    /// For each result taken in the window: its token, and the earliest expiry of one of its keys.
    results: Vec<(u64, Option<UnixMillis>)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    Waiting,
    Barrier,
    Open { is_leased: bool },
}

impl Reads {
    pub(super) fn deadline(&self) -> Option<Time> {
        self.ends.first().map(|(at, _)| *at)
    }

    pub(super) fn waiting(&self) -> usize {
        self.reads.values().filter(|pending| pending.stage == Stage::Waiting).count()
    }

    pub(super) fn leased_until(&self) -> Option<Time> {
        let leased = self.reads.values().filter(|pending| pending.stage == Stage::Open { is_leased: true });
        leased.map(|pending| pending.end).max()
    }

    #[inline]
    pub(super) fn hold_no_locks(&self) -> bool {
        self.locked.is_empty()
    }

    #[inline]
    pub(super) fn allow_write(&self, database: DatabaseId, key: Option<&[u8]>) -> bool {
        !self.locked.conflicts_with_key(database, key, Mode::Exclusive, |_| true)
    }

    /// True if `locks` conflict with a read that holds its locks or has waited since before `arrival`.
    pub(super) fn conflicts_with(&self, locks: &Locks, arrival: u64) -> bool {
        self.locked.conflicts_with(locks, |_| true)
            || self.wanted.conflicts_with(locks, |read| self.reads[&read].arrival < arrival)
    }

    /// Registers the locks of a single-shard write, if a window blocks it.
    pub(super) fn add_blocked_write(&mut self, locks: Locks) {
        if self.locked.conflicts_with(&locks, |_| true) && !self.blocked_writes.contains(&locks) {
            self.blocked_writes.push(locks);
        }
    }

    /// Drops the writes that no window blocks any more. Returns true if there were any.
    pub(super) fn prune_blocked_writes(&mut self) -> bool {
        let before = self.blocked_writes.len();
        self.blocked_writes.retain(|locks| self.locked.conflicts_with(locks, |_| true));
        self.blocked_writes.len() < before
    }

    /// Removes a read. Returns true if it existed.
    pub(super) fn release(&mut self, read: ReadId) -> bool {
        self.take(read).is_some()
    }

    fn take(&mut self, read: ReadId) -> Option<PendingRead> {
        let pending = self.reads.remove(&read)?;
        self.ends.remove(&(pending.end, read));
        if let Some(token) = pending.token {
            self.by_token.remove(&token);
        }
        let table = if pending.stage == Stage::Waiting { &mut self.wanted } else { &mut self.locked };
        table.remove(read, &pending.locks);
        Some(pending)
    }

    fn set(&mut self, read: ReadId, stage: Stage, end: Time) {
        if let Some(pending) = self.reads.get_mut(&read) {
            self.ends.remove(&(pending.end, read));
            self.ends.insert((end, read));
            (pending.stage, pending.end) = (stage, end);
        }
    }
}

impl Participant {
    #[expect(clippy::too_many_arguments, reason = "they are the fields of the request")]
    pub(super) fn handle_read<U>(
        &mut self,
        now: Time,
        table: &TxnTable<U>,
        from: Requester,
        read: ReadId,
        locks: Locks,
        (query, shards): (Bytes, Option<u32>),
        out: &mut Outbox<Effect>,
    ) {
        if let Some(known) = self.reads.reads.get(&read) {
            if let Stage::Open { is_leased } = known.stage
                && known.end > now
            {
                let (query, hold) = (known.query.clone(), known.end.since(now));
                out.push(Effect::Serve { to: from, read, query, shards, hold, is_leased });
            }
            return;
        }
        if self.reads.reads.len() >= self.config.waiting_max {
            return self.reply(from, ReplyBody::ReadRejected { read, rejection: Rejection::Busy }, out);
        }
        let (end, arrival) = (now + self.config.read_wait_max, self.next_arrival());
        self.reads.ends.insert((end, read));
        let (stage, results) = (Stage::Waiting, Vec::new());
        let pending = PendingRead { from, locks, query, shards, stage, arrival, token: None, end, results };
        self.reads.reads.insert(read, pending);
        if !self.try_open(now, table, read, out) {
            self.reads.wanted.insert(read, &self.reads.reads[&read].locks);
        }
    }

    /// Retries the waiting reads after locks were released.
    pub(super) fn open_reads<U>(&mut self, now: Time, table: &TxnTable<U>, out: &mut Outbox<Effect>) {
        let waiting = self.reads.reads.iter().filter(|(_, pending)| pending.stage == Stage::Waiting);
        let waiting: Vec<ReadId> = waiting.map(|(read, _)| *read).collect();
        for read in waiting {
            self.try_open(now, table, read, out);
        }
    }

    /// Takes the read's locks and requests a barrier. Returns false if the read must keep waiting.
    fn try_open<U>(
        &mut self,
        now: Time,
        table: &TxnTable<U>,
        read: ReadId,
        out: &mut Outbox<Effect>,
    ) -> bool {
        let Some(pending) = self.reads.reads.get(&read) else { return true };
        let locks = &pending.locks;
        let held = table.locks().conflicts_with(locks, |_| true)
            || self.reserved.conflicts_with(locks, |_| true)
            || self.queue.conflicts_with(locks, pending.arrival)
            || self.reads.locked.conflicts_with(locks, |other| other != read)
            || self.reads.blocked_writes.iter().any(|blocked| blocked.conflict_with(locks));
        if held {
            return false;
        }
        self.reads.wanted.remove(read, locks);
        let end = now + self.config.wait_max;
        self.reads.locked.insert(read, locks);
        self.reads.set(read, Stage::Barrier, end);
        self.reads.next_token += 1;
        let token = self.reads.next_token;
        self.reads.by_token.insert(token, read);
        if let Some(pending) = self.reads.reads.get_mut(&read) {
            pending.token = Some(token);
        }
        if base::bug!(self.config.bugs.reads_skip_the_barrier) {
            self.handle_barrier_passed(now, token, Some(Window::Leased(Time::MAX)), out);
            return true;
        }
        out.push(Effect::Barrier { token });
        true
    }

    /// Opens the window and serves the read, now that all earlier proposals are applied.
    pub(super) fn handle_barrier_passed(
        &mut self,
        now: Time,
        token: u64,
        window: Option<Window>,
        out: &mut Outbox<Effect>,
    ) {
        let Some(read) = self.reads.by_token.remove(&token) else { return };
        let (until, is_leased) = match window {
            Some(Window::Leased(lease_until)) => (lease_until.min(now + self.config.read_window), true),
            Some(Window::Validated) => (now + self.config.read_window, false),
            None => (now, false),
        };
        if until <= now {
            if let Some(pending) = self.reads.take(read) {
                self.freed = true;
                let body = ReplyBody::ReadRejected { read, rejection: Rejection::NoWindow };
                self.reply(pending.from, body, out);
            }
            return;
        }
        self.reads.set(read, Stage::Open { is_leased }, until);
        if let Some(pending) = self.reads.reads.get(&read) {
            let (to, query, hold) = (pending.from, pending.query.clone(), until.since(now));
            out.push(Effect::Serve { to, read, query, shards: pending.shards, hold, is_leased });
        }
    }

    /// Records that a read's result was sent with this token, so that the coordinator can validate it.
    /// `expires` is no later than the first time at which one of its keys expires.
    pub fn record_result(&mut self, read: ReadId, token: u64, expires: Option<UnixMillis>) {
        if let Some(pending) = self.reads.reads.get_mut(&read) {
            pending.results.push((token, expires));
        }
    }

    /// Ends a read's window and validates it. A duplicate request may have opened a second window after the
    /// first had ended, so only `token` shows that the locks have held since the coordinator's result was
    /// taken.
    pub(super) fn handle_validate(
        &mut self,
        from: Requester,
        read: ReadId,
        token: u64,
        acknowledgement: Option<Acknowledgement>,
        out: &mut Outbox<Effect>,
    ) {
        let pending = self.reads.take(read);
        self.freed |= pending.is_some();
        let result = pending.and_then(|it| it.results.into_iter().find(|(own, _)| *own == token));
        match result.or(base::bug!(self.config.bugs.validation_ignores_locks).then_some((token, None))) {
            Some((_, expires)) => out.push(Effect::Validate { to: from, read, expires, acknowledgement }),
            None => {
                base::mark!("window_ended_before_its_validation");
                self.reply(from, ReplyBody::ReadRejected { read, rejection: Rejection::NoWindow }, out)
            }
        }
    }

    /// Closes expired windows and rejects reads whose wait has timed out.
    pub(super) fn expire_reads(&mut self, now: Time, out: &mut Outbox<Effect>) {
        while let Some((at, read)) = self.reads.ends.first().copied()
            && at <= now
        {
            let Some(pending) = self.reads.take(read) else { continue };
            self.freed = true;
            if !matches!(pending.stage, Stage::Open { .. }) {
                let body = ReplyBody::ReadRejected { read, rejection: Rejection::LockTimeout };
                self.reply(pending.from, body, out);
            }
        }
    }
}
