//! Recovery of prepared transactions whose coordinator may have crashed (cooperative termination).
//!
//! Once a lock is old, the leader contacts the other participants. It first sends `Query`, which logs
//! nothing, so that a merely slow transaction isn't aborted. Later it sends `TryAbort`, which leaves a
//! tombstone wherever the transaction isn't prepared.
//!
//! A reply may come from a deposed leader. That is safe, because every status stays true (see [`TxnStatus`]),
//! and `Forgotten` is trusted only while this table has the transaction prepared. If this leader is itself
//! deposed, its decision can't change an outcome that is already resolved.

use super::{Effect, Participant, Proposal};
use crate::ids::{PendingTxn, TxId};
use crate::message::{RequestBody, Requester};
use crate::operation::{Decision, Operation};
use crate::table::{TxnStatus, TxnTable};
use base::{GroupId, OrdSet, Outbox, Time};

/// The number of participants that begin a recovery without delay.
const FIRST_RECOVERERS: usize = 4;

/// The recovery state of a prepared transaction.
#[derive(Debug)]
pub(super) struct PreparedTxn {
    pub(super) since: Time,
    /// When the transaction was prepared, or was last known to be in the queue of another shard.
    pub(super) active_at: Time,
    /// Whether the transaction is a freeze that lasts much longer than a commit.
    pub(super) is_long: bool,
    /// The time of the next query.
    next: Time,
    is_queried: bool,
    /// The other shards that reported `Prepared`.
    prepared_at: OrdSet<GroupId>,
    /// The other shards that reported `Waiting`.
    waits_at: OrdSet<GroupId>,
}

impl Participant {
    /// The transactions that are prepared in `table`. Empty unless this participant leads.
    pub fn prepared_transactions<'a, U>(
        &'a self,
        table: &'a TxnTable<U>,
    ) -> impl Iterator<Item = PendingTxn<'a>> {
        self.prepared.iter().filter_map(|(id, txn)| {
            Some(PendingTxn { id: *id, participants: table.prepared(*id)?, since: txn.since })
        })
    }

    /// Schedules a transaction's recovery. Each participant queries all others, which would overload the
    /// cluster if a transaction over many shards is merely slow. So only a few participants begin, and their
    /// number doubles with each round.
    pub(super) fn track_prepared<U>(&mut self, now: Time, table: &TxnTable<U>, id: TxId) {
        let rank = table.prepared(id).and_then(|all| all.iter().position(|group| group == self.config.group));
        let rounds = (rank.unwrap_or(0) / FIRST_RECOVERERS + 1).ilog2();
        let next = now + self.config.query_after + self.config.query_every * rounds;
        let txn = PreparedTxn {
            since: now,
            active_at: now,
            is_long: false,
            next,
            is_queried: false,
            prepared_at: OrdSet::new(),
            waits_at: OrdSet::new(),
        };
        self.prepared.insert(id, txn);
        self.timers.insert((next, id));
    }

    pub(super) fn handle_renew(&mut self, now: Time, id: TxId, is_long: bool) {
        let Some(txn) = self.prepared.get_mut(&id) else { return };
        // Check the queue again: Prepares that wait for a long freeze must be rejected.
        self.freed |= is_long && !txn.is_long;
        self.timers.remove(&(txn.next, id));
        (txn.next, txn.is_long) = (now + self.config.renewal_lease, is_long);
        self.timers.insert((txn.next, id));
    }

    pub(super) fn tick_recovery<U>(&mut self, now: Time, table: &TxnTable<U>, out: &mut Outbox<Effect>) {
        while let Some((at, id)) = self.timers.first().copied()
            && at <= now
        {
            self.timers.remove(&(at, id));
            // Skip the timer if the transaction was resolved or rescheduled.
            if self.prepared.get(&id).is_some_and(|txn| txn.next == at) {
                self.query_participants(now, table, id, out);
            }
        }
    }

    fn query_participants<U>(&mut self, now: Time, table: &TxnTable<U>, id: TxId, out: &mut Outbox<Effect>) {
        let Some(participants) = table.prepared(id) else {
            self.prepared.remove(&id);
            return;
        };
        let others = self.others(participants);
        let participants = participants.clone();
        let (every, abort_after) = (self.config.query_every, self.config.abort_after);
        let Some(txn) = self.prepared.get_mut(&id) else { return };
        txn.next = now + every;
        self.timers.insert((txn.next, id));
        if txn.prepared_at.len() == others.len() {
            // All shards already reported `Prepared`, but the proposed outcome was lost.
            base::mark!("recovery_concludes_again");
            return self.decide(table, id, Decision::Commit, out);
        }
        self.counters.recoveries += u64::from(!txn.is_queried);
        txn.is_queried = true;
        let should_abort = now.since(txn.since) >= abort_after;
        let (prepared, waiting) = (txn.prepared_at.clone(), core::mem::take(&mut txn.waits_at));
        if !waiting.is_empty() {
            txn.active_at = now;
        }
        for other in others.into_iter().filter(|other| !prepared.contains(other)) {
            if should_abort && !waiting.contains(&other) {
                base::mark!("recovery_tries_abort");
                let participants = participants.clone();
                self.send(other, RequestBody::TryAbort { id, participants, round: 0 }, out);
            } else {
                self.send(other, RequestBody::Query { id }, out);
            }
        }
    }

    /// Handles another participant's report of the transaction's status.
    pub(super) fn handle_status<U>(
        &mut self,
        table: &TxnTable<U>,
        from: GroupId,
        id: TxId,
        status: TxnStatus,
        out: &mut Outbox<Effect>,
    ) {
        let Some(participants) = table.prepared(id) else { return };
        let Some(txn) = self.prepared.get_mut(&id) else { return };
        if !participants.contains(from) || from == self.config.group {
            return;
        }
        match status {
            TxnStatus::Unknown => {}
            TxnStatus::Waiting => {
                txn.waits_at.insert(from);
            }
            TxnStatus::Prepared(_) => {
                txn.prepared_at.insert(from);
                if txn.prepared_at.len() + 1 == participants.len() {
                    self.decide(table, id, Decision::Commit, out);
                }
            }
            TxnStatus::Committed(_) => self.decide(table, id, Decision::Commit, out),
            TxnStatus::Aborted(_) | TxnStatus::Absent(_) => self.decide(table, id, Decision::Abort, out),
            TxnStatus::Forgotten(_) => {
                base::mark!("forgotten_and_prepared_here");
                self.decide(table, id, Decision::Abort, out);
            }
        }
    }

    /// Proposes the outcome and sends it once to the other shards. A shard that misses it runs its own
    /// recovery.
    fn decide<U>(&mut self, table: &TxnTable<U>, id: TxId, decision: Decision, out: &mut Outbox<Effect>) {
        let Some(participants) = table.prepared(id).cloned() else { return };
        if self.resolving.contains_key(&id) {
            return;
        }
        base::mark!("recovery_concludes");
        self.resolving.insert(id, OrdSet::from([Requester::Shard(self.config.group)]));
        self.freed = true;
        for other in self.others(&participants) {
            let participants = participants.clone();
            self.send(other, RequestBody::Resolve { id, participants, decision, has_results: false }, out);
        }
        let operation = Operation::Resolve { id, participants, decision, has_results: false };
        self.propose(Proposal::Resolve { id }, operation, out);
    }
}
