//! Garbage collection of transaction records.
//!
//! A shard that has records raises its low watermark to `watermark_lag` behind the clock, and asks the other
//! participants of those records to raise theirs. Once all their low watermarks have passed a transaction, it
//! is resolved everywhere and can't be prepared again, so its record is deleted. One request covers many
//! transactions, and a shard without records sends none.

use super::{Effect, Participant, Proposal};
use crate::ids::Timestamp;
use crate::message::{ReplyBody, RequestBody, Requester};
use crate::operation::Operation;
use crate::table::TxnTable;
use base::{GroupId, OrdMap, OrdSet, Outbox, Time};

/// The leader's garbage collection state.
#[derive(Debug, Default)]
pub(super) struct Watermarks {
    /// Lower bounds of other shards' low watermarks.
    known: OrdMap<GroupId, Timestamp>,
    /// The next garbage collection.
    next: Option<Time>,
    advancing: bool,
    /// The requesters waiting for the new low watermark.
    requesters: OrdSet<Requester>,
    /// The highest watermark that `requesters` have asked for.
    wanted: Timestamp,
    /// The time since which an unconfirmed commit has blocked garbage collection.
    held_since: Option<Time>,
}

impl Watermarks {
    pub(super) fn record(&mut self, from: GroupId, low: Timestamp) {
        let known = self.known.entry(from).or_default();
        *known = low.max(*known);
    }

    pub(super) fn schedule(&mut self, at: Time) {
        self.next = Some(at);
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        self.next
    }

    pub(super) fn cancel_advance(&mut self) {
        self.advancing = false;
    }
}

impl Participant {
    pub(super) fn handle_raise_watermark<U>(
        &mut self,
        now: Time,
        table: &TxnTable<U>,
        from: Requester,
        wanted: Timestamp,
        out: &mut Outbox<Effect>,
    ) {
        let low = wanted.min(self.horizon(now));
        if table.low_watermark() >= low {
            return self.reply(from, ReplyBody::Watermark { watermark: table.low_watermark() }, out);
        }
        self.watermarks.requesters.insert(from);
        self.watermarks.wanted = self.watermarks.wanted.max(low);
        self.advance(table, self.watermarks.wanted, table.gc_watermark(), out);
    }

    pub(super) fn tick_watermarks<U>(&mut self, now: Time, table: &TxnTable<U>, out: &mut Outbox<Effect>) {
        if table.is_empty() {
            self.watermarks.next = None;
            return;
        }
        let due = *self.watermarks.next.get_or_insert(now + self.config.gc_every);
        if due > now {
            return;
        }
        self.watermarks.next = Some(now + self.config.gc_every);
        let low = self.horizon(now);
        let mut requests: OrdMap<GroupId, Timestamp> = OrdMap::new();
        let (mut gc, mut all_passed) = (table.low_watermark(), true);
        // The clock may have gone back since the low watermark was raised.
        let limit = self.gc_limit(now, table, low.max(table.low_watermark()));
        gc = gc.min(limit);
        for (id, participants) in table.records().take_while(|(id, _)| id.timestamp <= limit) {
            for other in self.others(participants) {
                if self.watermarks.known.get(&other).is_none_or(|known| *known < id.timestamp) {
                    requests.insert(other, id.timestamp);
                    all_passed = false;
                }
            }
            let all_passed = all_passed || base::bug!(self.config.bugs.forget_early);
            if !all_passed {
                gc = gc.min(id.timestamp.before());
            }
        }
        for (other, wanted) in requests {
            self.send(other, RequestBody::RaiseWatermark { wanted }, out);
        }
        let has_old = table.records().next().is_some_and(|(id, _)| id.timestamp <= limit);
        if has_old && (low > table.low_watermark() || gc > table.gc_watermark()) {
            self.advance(table, low, gc, out);
        }
    }

    /// Caps `limit` below an unconfirmed persistent commit, which a partitioned coordinator will still query.
    fn gc_limit<U>(&mut self, now: Time, table: &TxnTable<U>, limit: Timestamp) -> Timestamp {
        if base::bug!(self.config.bugs.unconfirmed_is_forgotten) {
            return limit;
        }
        let Some(id) = table.first_unconfirmed(limit) else {
            self.watermarks.held_since = None;
            return limit;
        };
        let held_for = now.since(*self.watermarks.held_since.get_or_insert(now));
        if held_for < self.config.unconfirmed_keep && table.len() <= self.config.unconfirmed_records_max {
            id.timestamp.before()
        } else {
            limit
        }
    }

    pub(super) fn handle_advanced<U>(&mut self, now: Time, table: &TxnTable<U>, out: &mut Outbox<Effect>) {
        self.watermarks.advancing = false;
        self.watermarks.wanted = Timestamp::default();
        self.sync_clock_to_watermark(now, table);
        for requester in core::mem::take(&mut self.watermarks.requesters) {
            self.reply(requester, ReplyBody::Watermark { watermark: table.low_watermark() }, out);
        }
        if !table.is_empty() && self.watermarks.next.is_none() {
            self.watermarks.next = Some(now + self.config.gc_every);
        }
    }

    fn advance<U>(&mut self, table: &TxnTable<U>, low: Timestamp, gc: Timestamp, out: &mut Outbox<Effect>) {
        if !self.watermarks.advancing {
            self.watermarks.advancing = true;
            // Collect only below the applied low watermark, where no new transaction can have arrived.
            let gc = gc.min(table.low_watermark());
            self.propose(
                Proposal::AdvanceWatermarks,
                Operation::AdvanceWatermarks { low_watermark: low, gc_watermark: gc },
                out,
            );
        }
    }

    /// Advances the clock to that of the leader that raised the low watermark, in case this wall clock has
    /// gone back.
    pub(super) fn sync_clock_to_watermark<U>(&mut self, now: Time, table: &TxnTable<U>) {
        if table.low_watermark() > Timestamp::default() {
            let reached = table.low_watermark().plus_millis(self.config.watermark_lag.as_millis() as u64);
            self.clock.catch_up(now, reached);
        }
    }

    /// The highest allowed low watermark: the clock minus `watermark_lag`.
    fn horizon(&self, now: Time) -> Timestamp {
        self.clock.reading(now).minus_millis(self.config.watermark_lag.as_millis() as u64)
    }
}
