//! The 2PC participant: the in-memory state of a shard's leader. It queues requests for locks, proposes log
//! operations, recovers abandoned transactions and drives garbage collection.
//!
//! None of this state is durable, and none needs to be. A new leader finds the prepared transactions in the
//! transaction table, coordinators resend unanswered requests, and queued requests lose only time.
//!
//! The interface mirrors `base::Core`, except that each call borrows the replicated `TxnTable`. The table
//! must reflect every entry that was reported to this participant as applied.

use crate::clock::HybridClock;
use crate::config::ParticipantConfig;
use crate::ids::{Participants, TxId};
use crate::locks::{LockTable, Locks, Mode};
use crate::message::{Rejection, Reply, ReplyBody, Request, RequestBody, Requester};
use crate::operation::{Decision, Operation, Prepare};
use crate::table::{TxnStatus, TxnTable};
use admission::Queue;
use alloc::vec::Vec;
use base::{DatabaseId, GroupId, OrdMap, OrdSet, Outbox, Time};
use bytes::Bytes;
pub use interface::{Counters, Effect, Input, Window};
use reads::Reads;
use recovery::PreparedTxn;
use watermarks::Watermarks;

/// Lock admission for Prepares: admit, queue or reject.
mod admission;
/// Inputs, effects and counters.
mod interface;
/// Cross-shard reads.
mod reads;
/// Recovery of transactions whose coordinator may have crashed.
mod recovery;
/// Watermarks and garbage collection.
mod watermarks;

/// The 2PC participant of one shard. Idle unless its replica is the leader.
#[derive(Debug)]
pub struct Participant {
    config: ParticipantConfig,
    clock: HybridClock,
    is_leader: bool,
    next_token: u64,
    /// Counts arriving reads and transactions, to order them.
    arrivals: u64,
    /// Operations that are proposed but not applied, by token.
    proposals: OrdMap<u64, Proposal>,
    /// Prepares that are proposed but not applied, with the locks that they will take.
    preparing: OrdMap<TxId, Locks>,
    reserved: LockTable<TxId>,
    /// The last proposed Prepare that takes over a freeze's locks without a gap.
    last_handover: Option<TxId>,
    /// Outcomes that are proposed but not applied, with the requesters awaiting confirmation.
    resolving: OrdMap<TxId, OrdSet<Requester>>,
    queue: Queue,
    reads: Reads,
    /// The recovery state of each prepared transaction.
    prepared: OrdMap<TxId, PreparedTxn>,
    timers: OrdSet<(Time, TxId)>,
    watermarks: Watermarks,
    /// Locks were released since the last flush.
    freed: bool,
    counters: Counters,
}

#[derive(Debug)]
enum Proposal {
    Prepare { id: TxId, from: Requester },
    TryAbort { id: TxId, from: Requester, round: u64 },
    Resolve { id: TxId },
    AdvanceWatermarks,
}

impl Participant {
    /// Creates a participant that isn't the leader yet.
    pub fn new(config: ParticipantConfig) -> Self {
        Self {
            clock: HybridClock::default(),
            config,
            is_leader: false,
            next_token: 0,
            arrivals: 0,
            proposals: OrdMap::new(),
            preparing: OrdMap::new(),
            reserved: LockTable::default(),
            last_handover: None,
            resolving: OrdMap::new(),
            queue: Queue::default(),
            reads: Reads::default(),
            prepared: OrdMap::new(),
            timers: OrdSet::new(),
            watermarks: Watermarks::default(),
            freed: false,
            counters: Counters::default(),
        }
    }

    /// Handles one input to completion. Never blocks, and never fails or panics on data from a peer.
    pub fn step<U>(&mut self, now: Time, table: &TxnTable<U>, input: Input, out: &mut Outbox<Effect>) {
        match input {
            Input::WallClock(wall) => self.clock.set_wall(now, wall),
            Input::BecameLeader => self.become_leader(now, table),
            Input::LostLeadership => self.become_follower(),
            // Drop the input. The sender will retry with the actual leader.
            _ if !self.is_leader => {}
            Input::Request(Request { from, body }) => self.handle_request(now, table, from, body, out),
            Input::Reply(Reply { from, body }) => match body {
                ReplyBody::Status { id, status, .. } => self.handle_status(table, from, id, status, out),
                ReplyBody::Watermark { watermark } => self.watermarks.record(from, watermark),
                _ => {}
            },
            Input::Applied { token, status } => self.handle_applied(now, table, token, status, out),
            Input::WriteBlocked(locks) => {
                self.add_blocked_write(table, &locks);
                self.reads.add_blocked_write(locks);
            }
            Input::NotProposed { token } => self.handle_not_proposed(token),
            Input::BarrierPassed { token, window } => self.handle_barrier_passed(now, token, window, out),
        }
    }

    /// Call after all ready inputs were stepped and at the deadline, and repeat until it emits no effects.
    pub fn flush<U>(&mut self, now: Time, table: &TxnTable<U>, out: &mut Outbox<Effect>) {
        if !self.is_leader {
            return;
        }
        self.expire_reads(now, out);
        self.expire_waiters(now, table, out);
        self.tick_recovery(now, table, out);
        self.tick_watermarks(now, table, out);
        if core::mem::take(&mut self.freed) {
            self.serve_queue(table, out);
            // Blocked writes go first. The reads behind them open at the next flush.
            self.freed = self.reads.prune_blocked_writes();
            if !self.freed {
                self.open_reads(now, table, out);
            }
            out.push(Effect::LocksReleased);
        }
    }

    /// When to call [`Participant::flush`] if no input arrives. `None` means no timer is needed.
    pub fn deadline(&self) -> Option<Time> {
        let timer = self.timers.first().map(|(at, _)| *at);
        [timer, self.queue.deadline(), self.reads.deadline(), self.watermarks.deadline()]
            .into_iter()
            .flatten()
            .min()
    }

    /// Checks the invariants of the participant and the table.
    pub fn check<U>(&self, table: &TxnTable<U>) {
        table.check();
        base::invariant!(
            "reserved locks belong to proposed Prepares",
            self.reserved.is_empty() == self.preparing.is_empty() || {
                self.preparing.values().all(Locks::is_empty)
            }
        );
        let executed = self.preparing.keys().any(|id| table.prepared(*id).is_some());
        base::invariant!("a proposed Prepare isn't applied yet", !executed);
        if self.is_leader {
            let known = table.all_prepared().all(|id| self.prepared.contains_key(&id));
            base::invariant!("a leader tracks all prepared transactions", known);
        }
    }

    /// True if a single-shard write to this key or database may be proposed. Reads use [`TxnTable::allows`]
    /// instead.
    ///
    /// Locks whose outcome is already proposed don't count, since they are released before any later proposal
    /// is applied.
    #[inline]
    pub fn allows_write<U>(&self, table: &TxnTable<U>, database: DatabaseId, key: Option<&[u8]>) -> bool {
        let is_live = |owner| !self.resolving.contains_key(&owner);
        !table.locks().conflicts_with_key(database, key, Mode::Exclusive, is_live)
            && !self.reserved.conflicts_with_key(database, key, Mode::Exclusive, |_| true)
            && self.reads.allow_write(database, key)
            && self.queue.allows_write(database, key)
    }

    /// True if the participant holds no locks beyond those in the table: no reserved locks, no read windows,
    /// and no queued Prepare. The queue counts because it might contain the successor of a freeze.
    #[inline]
    pub fn holds_no_locks(&self) -> bool {
        self.reserved.is_empty() && self.reads.hold_no_locks() && self.queue.len() == 0
    }

    /// True if a single-shard read that runs after all current proposals will conflict with no prepared
    /// transaction.
    pub fn allows_queued_read<U>(
        &self,
        table: &TxnTable<U>,
        database: DatabaseId,
        key: Option<&[u8]>,
    ) -> bool {
        let is_live = |owner| !self.resolving.contains_key(&owner);
        !table.locks().conflicts_with_key(database, key, Mode::Shared, is_live)
            && !self.reserved.conflicts_with_key(database, key, Mode::Shared, |_| true)
    }

    /// Whether a freeze is handing its locks to a successor. Every read must then pass `allows_queued_read`,
    /// because the table releases the freeze's locks one entry before the successor takes them.
    pub fn is_handing_over(&self) -> bool {
        self.last_handover.is_some_and(|id| self.preparing.contains_key(&id))
    }

    /// The earliest time at which this leader learned of a prepared transaction that blocks this access.
    pub fn held_since<U>(
        &self,
        table: &TxnTable<U>,
        database: DatabaseId,
        key: Option<&[u8]>,
        mode: Mode,
    ) -> Option<Time> {
        let holders = table.locks().conflicting_owners(database, key, mode);
        holders.filter_map(|owner| self.prepared.get(&owner).map(|held| held.since)).min()
    }

    /// Whether a long freeze blocks this access.
    pub fn is_held_long<U>(
        &self,
        table: &TxnTable<U>,
        database: DatabaseId,
        key: Option<&[u8]>,
        mode: Mode,
    ) -> bool {
        table.locks().conflicts_with_key(database, key, mode, |id| {
            self.is_long(id) && !self.resolving.contains_key(&id)
        })
    }

    fn is_long(&self, id: TxId) -> bool {
        self.prepared.get(&id).is_some_and(|txn| txn.is_long)
    }

    /// The end of the last leased read window. Leadership must not be transferred before then.
    pub fn windows_until(&self) -> Option<Time> {
        self.reads.leased_until()
    }

    /// Statistics since this participant became the leader.
    pub fn counters(&self) -> Counters {
        self.counters
    }

    /// The number of transactions and reads waiting for locks.
    pub fn waiting(&self) -> usize {
        self.queue.len() + self.reads.waiting()
    }

    fn become_leader<U>(&mut self, now: Time, table: &TxnTable<U>) {
        self.become_follower();
        self.is_leader = true;
        for id in table.all_prepared() {
            self.track_prepared(now, table, id);
        }
        self.watermarks.schedule(now);
        self.sync_clock_to_watermark(now, table);
    }

    fn become_follower(&mut self) {
        let next_token = self.next_token;
        let clock = self.clock.clone();
        *self = Self { next_token, clock, ..Self::new(self.config.clone()) };
    }

    fn handle_request<U>(
        &mut self,
        now: Time,
        table: &TxnTable<U>,
        from: Requester,
        body: RequestBody,
        out: &mut Outbox<Effect>,
    ) {
        let own = self.config.group;
        match body {
            // Misaddressed: this shard isn't a participant.
            RequestBody::Prepare(Prepare { participants, .. })
            | RequestBody::TryAbort { participants, .. }
            | RequestBody::Resolve { participants, .. }
                if !participants.contains(own) =>
            {
                base::mark!("not_meant_for_this_shard");
            }
            RequestBody::Prepare(prepare) => self.handle_prepare(now, table, from, prepare, out),
            RequestBody::TryAbort { id, participants, round } => {
                self.handle_try_abort(table, from, id, participants, round, out);
            }
            RequestBody::Query { id } => {
                let status = match table.status(id) {
                    TxnStatus::Unknown if self.is_pending(id) => TxnStatus::Waiting,
                    known => known,
                };
                self.send_status(from, id, 0, status, out);
            }
            RequestBody::Resolve { id, participants, decision, has_results } => {
                self.handle_resolve(table, from, id, participants, decision, has_results, out);
            }
            RequestBody::RaiseWatermark { wanted } => {
                self.handle_raise_watermark(now, table, from, wanted, out)
            }
            RequestBody::Read { read, locks, query, shards } => {
                self.handle_read(now, table, from, read, locks, (query, shards), out)
            }
            RequestBody::Release { read } | RequestBody::Abandon { read } => {
                self.freed |= self.reads.release(read)
            }
            RequestBody::Validate { read, token, acknowledgement } => {
                self.handle_validate(from, read, token, acknowledgement, out)
            }
            RequestBody::Renew { id, is_long } => self.handle_renew(now, id, is_long),
        }
    }

    fn handle_try_abort<U>(
        &mut self,
        table: &TxnTable<U>,
        from: Requester,
        id: TxId,
        participants: Participants,
        round: u64,
        out: &mut Outbox<Effect>,
    ) {
        let known = table.status(id);
        if base::bug!(self.config.bugs.prevent_unlogged)
            && known == TxnStatus::Unknown
            && !self.preparing.contains_key(&id)
        {
            return self.send_status(from, id, round, TxnStatus::Absent(table.low_watermark()), out);
        }
        if known != TxnStatus::Unknown && round == 0 {
            return self.send_status(from, id, 0, known, out);
        }
        // A nonzero round asks for the status *after* the request arrived. Only a new log entry proves that
        // the status is so recent, since a deposed leader can't commit an entry.
        let is_duplicate = |proposal: &Proposal| {
            matches!(proposal, Proposal::TryAbort { id: other, from: who, round: other_round }
            if *other == id && *who == from && *other_round == round)
        };
        if !self.proposals.values().any(is_duplicate) {
            let proposal = Proposal::TryAbort { id, from, round };
            self.propose(proposal, Operation::TryAbort { id, participants }, out);
        }
    }

    #[expect(clippy::too_many_arguments, reason = "they are the fields of the request")]
    fn handle_resolve<U>(
        &mut self,
        table: &TxnTable<U>,
        from: Requester,
        id: TxId,
        participants: Participants,
        decision: Decision,
        has_results: bool,
        out: &mut Outbox<Effect>,
    ) {
        if let Some(requesters) = self.resolving.get_mut(&id) {
            requesters.insert(from);
            return;
        }
        let known = table.status(id);
        let known = if base::bug!(self.config.bugs.late_resolve_wins) {
            TxnStatus::Prepared(Bytes::new())
        } else {
            known
        };
        let changes = match known {
            TxnStatus::Prepared(_) => true,
            // An abort that arrives before the Prepare is logged as a tombstone.
            TxnStatus::Unknown | TxnStatus::Waiting => decision == Decision::Abort,
            TxnStatus::Committed(Some(_)) => has_results,
            TxnStatus::Committed(None)
            | TxnStatus::Aborted(_)
            | TxnStatus::Absent(_)
            | TxnStatus::Forgotten(_) => false,
        };
        if changes {
            self.resolving.insert(id, OrdSet::from([from]));
            self.freed = true;
            let operation = Operation::Resolve { id, participants, decision, has_results };
            self.propose(Proposal::Resolve { id }, operation, out);
        } else if !matches!(known, TxnStatus::Unknown | TxnStatus::Waiting) {
            self.reply(from, ReplyBody::Resolved { id }, out);
        }
    }

    fn handle_applied<U>(
        &mut self,
        now: Time,
        table: &TxnTable<U>,
        token: u64,
        status: Option<TxnStatus>,
        out: &mut Outbox<Effect>,
    ) {
        let Some(proposal) = self.proposals.remove(&token) else { return };
        let status = status.unwrap_or(TxnStatus::Unknown);
        match proposal {
            Proposal::Prepare { id, from } => {
                self.release_reservation(id);
                if matches!(status, TxnStatus::Prepared(_)) {
                    self.track_prepared(now, table, id);
                } else {
                    self.freed = true;
                }
                self.send_status(from, id, 0, status, out);
            }
            Proposal::TryAbort { id, from, round } => {
                if self.queue.remove(id) {
                    self.freed = true;
                }
                self.send_status(from, id, round, status, out);
            }
            Proposal::Resolve { id } => {
                if self.queue.remove(id) || self.prepared.remove(&id).is_some() {
                    self.freed = true;
                }
                for requester in self.resolving.remove(&id).unwrap_or_default() {
                    if requester != Requester::Shard(self.config.group) {
                        self.reply(requester, ReplyBody::Resolved { id }, out);
                    }
                }
            }
            Proposal::AdvanceWatermarks => self.handle_advanced(now, table, out),
        }
    }

    fn handle_not_proposed(&mut self, token: u64) {
        // The requester will retry.
        match self.proposals.remove(&token) {
            Some(Proposal::Prepare { id, .. }) => {
                self.release_reservation(id);
                self.freed = true;
            }
            Some(Proposal::Resolve { id }) => {
                self.resolving.remove(&id);
            }
            Some(Proposal::AdvanceWatermarks) => self.watermarks.cancel_advance(),
            Some(Proposal::TryAbort { .. }) | None => {}
        }
    }

    fn release_reservation(&mut self, id: TxId) {
        if let Some(locks) = self.preparing.remove(&id) {
            self.reserved.remove(id, &locks);
        }
    }

    fn next_arrival(&mut self) -> u64 {
        self.arrivals += 1;
        self.arrivals
    }

    fn is_pending(&self, id: TxId) -> bool {
        self.queue.contains(id) || self.preparing.contains_key(&id)
    }

    fn propose(&mut self, proposal: Proposal, operation: Operation, out: &mut Outbox<Effect>) {
        self.next_token += 1;
        self.proposals.insert(self.next_token, proposal);
        out.push(Effect::Propose { token: self.next_token, operation });
    }

    fn send_status(&self, to: Requester, id: TxId, round: u64, status: TxnStatus, out: &mut Outbox<Effect>) {
        // Only the coordinator needs the result.
        let status = match (to, status) {
            (Requester::Shard(_), TxnStatus::Prepared(_)) => TxnStatus::Prepared(Bytes::new()),
            (Requester::Shard(_), TxnStatus::Committed(_)) => TxnStatus::Committed(None),
            (_, status) => status,
        };
        self.reply(to, ReplyBody::Status { id, round, status }, out);
    }

    fn reject(&mut self, to: Requester, id: TxId, rejection: Rejection, out: &mut Outbox<Effect>) {
        self.counters.rejected += 1;
        self.reply(to, ReplyBody::Rejected { id, rejection }, out);
    }

    fn reply(&self, to: Requester, body: ReplyBody, out: &mut Outbox<Effect>) {
        out.push(Effect::Reply { to, reply: Reply { from: self.config.group, body } });
    }

    fn send(&self, to: GroupId, body: RequestBody, out: &mut Outbox<Effect>) {
        out.push(Effect::Request {
            to,
            request: Request { from: Requester::Shard(self.config.group), body },
        });
    }

    /// The participants other than this shard.
    fn others(&self, participants: &Participants) -> Vec<GroupId> {
        participants.iter().filter(|group| *group != self.config.group).collect()
    }
}
