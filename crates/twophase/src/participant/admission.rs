//! Lock admission for Prepares: admit, queue or reject.
//!
//! The scheme is wait-die (Rosenkrantz, Stearns and Lewis, 1978) with the ages reversed, which suits
//! short-lived locks. On every shard a transaction waits only for older ones, so deadlock is impossible, and
//! it holds no locks on this shard while it waits. An older transaction that arrives late is rejected, and
//! its coordinator retries it as the youngest. The youngest transaction in flight is never rejected for its
//! age.
//!
//! `docs/models/lock_model.py` checks this scheme and shows its cost: an adversarial network could make
//! transactions reject each other indefinitely.

use super::{Effect, Participant, Proposal};
use crate::clock::HybridClock;
use crate::ids::TxId;
use crate::locks::{LockTable, Locks, Mode};
use crate::message::{Rejection, Requester};
use crate::operation::{Check, Decision, Operation, Prepare};
use crate::table::{TxnStatus, TxnTable};
use alloc::vec::Vec;
use base::{DatabaseId, OrdMap, OrdSet, Outbox, Time};

/// The most locks of blocked writes that are remembered: every Prepare is compared with them.
const BLOCKED_WRITES_MAX: usize = 64;

/// The most locks that a rejection names.
const REPORTED_LOCKS_MAX: usize = 4096;

/// In a queue that moves, a Prepare waits for up to this many times `wait_max`. A rejected Prepare starts
/// again at the end of the queue, so with a shorter limit no Prepare would get through a long queue.
const WAITS_MAX: u32 = 3;

/// Prepares that wait for locks.
#[derive(Debug, Default)]
pub(super) struct Queue {
    waiting: OrdMap<TxId, Waiting>,
    wanted: LockTable<TxId>,
    timeouts: OrdSet<(Time, TxId)>,
    /// The locks that single-shard writes wait for, as sets of one lock each.
    blocked_writes: Vec<Locks>,
}

#[derive(Debug)]
struct Waiting {
    prepare: Prepare,
    from: Requester,
    since: Time,
    until: Time,
    /// The Prepare's position in the arrival order of reads and transactions.
    arrival: u64,
    /// Whether the Prepare takes over the locks of a freeze. If so, no single-shard write may overtake it
    /// while it waits for a read.
    is_successor: bool,
}

/// The admission decision for a Prepare.
enum Admission {
    Admit,
    Wait,
    Reject(Rejection),
}

impl Queue {
    pub(super) fn len(&self) -> usize {
        self.waiting.len()
    }

    pub(super) fn contains(&self, id: TxId) -> bool {
        self.waiting.contains_key(&id)
    }

    pub(super) fn deadline(&self) -> Option<Time> {
        self.timeouts.first().map(|(at, _)| *at)
    }

    /// True if a Prepare queued before `arrival` conflicts with `locks`.
    pub(super) fn conflicts_with(&self, locks: &Locks, arrival: u64) -> bool {
        self.wanted.conflicts_with(locks, |id| self.waiting[&id].arrival < arrival)
    }

    pub(super) fn remove(&mut self, id: TxId) -> bool {
        self.take(id).is_some()
    }

    /// Whether a single-shard write may pass the queue.
    pub(super) fn allows_write(&self, database: DatabaseId, key: Option<&[u8]>) -> bool {
        !self.wanted.conflicts_with_key(database, key, Mode::Exclusive, |id| self.waiting[&id].is_successor)
    }

    fn push(&mut self, waiting: Waiting) {
        let id = waiting.prepare.id;
        self.wanted.insert(id, &waiting.prepare.locks);
        self.timeouts.insert((waiting.until, id));
        self.waiting.insert(id, waiting);
    }

    fn take(&mut self, id: TxId) -> Option<Waiting> {
        let waiting = self.waiting.remove(&id)?;
        self.wanted.remove(id, &waiting.prepare.locks);
        self.timeouts.remove(&(waiting.until, id));
        Some(waiting)
    }
}

impl Participant {
    pub(super) fn handle_prepare<U>(
        &mut self,
        now: Time,
        table: &TxnTable<U>,
        from: Requester,
        mut prepare: Prepare,
        out: &mut Outbox<Effect>,
    ) {
        let id = prepare.id;
        let known = table.status(id);
        if known != TxnStatus::Unknown {
            return self.send_status(from, id, 0, known, out);
        }
        if self.is_pending(id) {
            base::mark!("prepare_came_twice");
            return;
        }
        if !HybridClock::is_plausible(id.timestamp) {
            return self.reject(from, id, Rejection::BadTimestamp, out);
        }
        self.clock.catch_up(now, id.timestamp);
        // The successor of a freeze takes the freeze's place, ahead of all waiting reads.
        if self.release_predecessor(table, from, &prepare, out)
            && matches!(self.admission(table, &prepare, 0), Admission::Admit)
        {
            base::mark!("locks_handed_over");
            prepare.checks.pop();
            self.last_handover = Some(id);
            return self.propose_prepare(from, prepare, out);
        }
        let arrival = self.next_arrival();
        match self.admission(table, &prepare, arrival) {
            Admission::Admit => self.propose_prepare(from, prepare, out),
            Admission::Wait if self.queue.len() >= self.config.waiting_max => {
                self.reject(from, id, Rejection::Busy, out);
            }
            Admission::Wait => {
                self.counters.waited += 1;
                self.send_status(from, id, 0, TxnStatus::Waiting, out);
                let is_successor = self.resolving.keys().any(|ended| {
                    ended.session == id.session && (ended.timestamp == id.timestamp || self.is_long(*ended))
                });
                self.queue.push(Waiting {
                    prepare,
                    from,
                    since: now,
                    until: now + self.config.wait_max,
                    arrival,
                    is_successor,
                });
            }
            Admission::Reject(rejection) => self.reject(from, id, rejection, out),
        }
    }

    /// Ends the freeze whose locks `prepare` must take over without a gap. Returns false if the Prepare names
    /// no freeze, or if the freeze has already lost its locks.
    fn release_predecessor<U>(
        &mut self,
        table: &TxnTable<U>,
        from: Requester,
        prepare: &Prepare,
        out: &mut Outbox<Effect>,
    ) -> bool {
        let Some(check) = prepare.checks.last().filter(|check| check.is_handover()) else { return false };
        let is_named = |id: &TxId| id.session == prepare.id.session && Check::handover_from(*id) == *check;
        let held = table.all_prepared().find(is_named).filter(|id| !self.resolving.contains_key(id));
        let Some((id, participants)) = held.and_then(|id| Some((id, table.prepared(id)?.clone()))) else {
            return false;
        };
        self.handle_resolve(table, from, id, participants, Decision::Commit, true, out);
        true
    }

    /// Re-evaluates the queue after locks were released, oldest first.
    pub(super) fn serve_queue<U>(&mut self, table: &TxnTable<U>, out: &mut Outbox<Effect>) {
        let mut blocked = core::mem::take(&mut self.queue.blocked_writes);
        blocked.retain(|write| self.youngest_holder(table, write).is_some());
        self.queue.blocked_writes = blocked;
        let waiting: Vec<TxId> = self.queue.waiting.keys().copied().collect();
        for id in waiting {
            let Some(waiting) = self.queue.waiting.get(&id) else { continue };
            let admission = self.admission(table, &waiting.prepare, waiting.arrival);
            if matches!(admission, Admission::Wait) {
                continue;
            }
            let Some(Waiting { prepare, from, .. }) = self.queue.take(id) else { continue };
            match admission {
                Admission::Reject(rejection) => self.reject(from, id, rejection, out),
                Admission::Admit | Admission::Wait => self.propose_prepare(from, prepare, out),
            }
        }
    }

    /// Rejects the Prepares whose wait has timed out. Nothing was logged for them.
    pub(super) fn expire_waiters<U>(&mut self, now: Time, table: &TxnTable<U>, out: &mut Outbox<Effect>) {
        while let Some((at, id)) = self.queue.timeouts.first().copied()
            && at <= now
        {
            let Some(waiting) = self.queue.take(id) else { continue };
            let holder =
                self.youngest_holder(table, &waiting.prepare.locks).and_then(|it| self.prepared.get(&it));
            let until = (holder.map_or(now, |it| it.active_at) + self.config.wait_max)
                .min(waiting.since + self.config.wait_max * WAITS_MAX);
            if until > now {
                self.queue.push(Waiting { until, ..waiting });
            } else {
                base::mark!("waited_too_long");
                self.reject(waiting.from, id, Rejection::LockTimeout, out);
                self.freed = true;
            }
        }
    }

    fn propose_prepare(&mut self, from: Requester, prepare: Prepare, out: &mut Outbox<Effect>) {
        let id = prepare.id;
        self.counters.prepares += 1;
        self.preparing.insert(id, prepare.locks.clone());
        self.reserved.insert(id, &prepare.locks);
        self.propose(Proposal::Prepare { id, from }, Operation::Prepare(prepare), out);
    }

    /// The subset of `locks` whose keys a long freeze holds, or `None` if that subset is empty.
    fn frozen_among<U>(&self, table: &TxnTable<U>, locks: &Locks) -> Option<Locks> {
        self.prepared.values().find(|txn| txn.is_long)?;
        let frozen = locks
            .iter()
            .filter(|it| self.is_held_long(table, it.database, it.key.as_deref(), Mode::Exclusive));
        Some(Locks::new(frozen.take(REPORTED_LOCKS_MAX).cloned())).filter(|frozen| !frozen.is_empty())
    }

    /// Registers the locks of a single-shard write that transactions block.
    pub(super) fn add_blocked_write<U>(&mut self, table: &TxnTable<U>, locks: &Locks) {
        let written = locks.iter().filter(|lock| lock.mode == Mode::Exclusive && lock.key.is_some());
        for lock in written.map(|lock| Locks::new([lock.clone()])) {
            let known = &self.queue.blocked_writes;
            if known.len() < BLOCKED_WRITES_MAX
                && !known.contains(&lock)
                && self.youngest_holder(table, &lock).is_some()
            {
                self.queue.blocked_writes.push(lock);
            }
        }
    }

    /// The youngest transaction older than `id` that blocks a single-shard write to a key of `locks`. `id`
    /// must wait for that transaction instead of sharing its lock, or overlapping transactions would starve
    /// the write. Transactions older than the holder may share the lock: they are few, and they can't wait
    /// for a younger holder, so readers would keep rejecting each other.
    fn write_blocker<U>(&self, table: &TxnTable<U>, id: TxId, locks: &Locks) -> Option<TxId> {
        let blocked = self.queue.blocked_writes.iter().filter(|write| write.conflict_with(locks));
        blocked.filter_map(|write| self.youngest_holder(table, write)).filter(|holder| *holder < id).max()
    }

    /// The youngest prepared or proposed transaction that conflicts with `locks`. Locks whose outcome is
    /// already proposed count as free.
    fn youngest_holder<U>(&self, table: &TxnTable<U>, locks: &Locks) -> Option<TxId> {
        let prepared = table.locks().last_conflicting(locks, |owner| !self.resolving.contains_key(&owner));
        prepared.max(self.reserved.last_conflicting(locks, |_| !base::bug!(self.config.bugs.locks_unchecked)))
    }

    fn admission<U>(&self, table: &TxnTable<U>, prepare: &Prepare, arrival: u64) -> Admission {
        let (id, locks) = (prepare.id, &prepare.locks);
        // Reject rather than wait for a long freeze. A waiting transaction would keep its locks on other
        // shards, and so block clients that don't need the frozen keys.
        if let Some(frozen) = self.frozen_among(table, locks) {
            return Admission::Reject(Rejection::Frozen(frozen));
        }
        let needed = [locks, &locks.implied()];
        let holder = needed.iter().filter_map(|locks| self.youngest_holder(table, locks)).max();
        let holder = holder.max(self.write_blocker(table, id, locks));
        if base::bug!(self.config.bugs.older_waits_too) && holder.is_some() {
            return Admission::Wait;
        }
        match holder {
            Some(holder) if holder > id => {
                base::mark!("older_transaction_arrives_late");
                Admission::Reject(Rejection::Older(holder.timestamp))
            }
            Some(_) => Admission::Wait,
            // An older waiter goes first, or it could starve. Waiting for reads is safe because they time
            // out.
            None if needed
                .iter()
                .any(|locks| self.queue.wanted.conflicts_with(locks, |owner| owner < id)) =>
            {
                Admission::Wait
            }
            None if self.reads.conflicts_with(locks, arrival) => Admission::Wait,
            None => Admission::Admit,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::ParticipantConfig;
    use crate::ids::{Participants, Timestamp};
    use crate::locks::Lock;
    use base::{GroupId, NodeId, SessionId};

    #[test]
    fn a_blocked_write_holds_back_later_readers_and_rejects_no_earlier_one() {
        let (table, session) = (TxnTable::<()>::default(), SessionId { node: NodeId(1), incarnation: 1 });
        let locks = |mode| Locks::new([Lock { database: DatabaseId(1), key: Some("k".into()), mode }]);
        let reader = |timestamp| Prepare {
            id: TxId { timestamp: Timestamp(timestamp), session, sequence: 1 },
            participants: Participants::new([GroupId(1), GroupId(2)]).unwrap(),
            locks: locks(Mode::Shared),
            checks: Vec::new(),
            operations: "read".into(),
        };
        let mut leader = Participant::new(ParticipantConfig::new(GroupId(1)));
        leader.propose_prepare(Requester::Coordinator(session), reader(5), &mut Outbox::default());
        leader.add_blocked_write(&table, &locks(Mode::Exclusive));
        assert!(matches!(leader.admission(&table, &reader(6), 1), Admission::Wait));
        assert!(matches!(leader.admission(&table, &reader(4), 2), Admission::Admit));
    }
}
