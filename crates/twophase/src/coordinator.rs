//! The 2PC coordinator, which runs cross-shard transactions and reads for a node's own clients. The node
//! starts them with `Input::Begin` and `Input::Read`, and each ends in one `Effect::Done`.
//!
//! The coordinator has no durable state. After a crash, the participants resolve its transactions among
//! themselves.

use crate::clock::HybridClock;
use crate::config::CoordinatorConfig;
use crate::ids::{ReadId, Timestamp, TxId};
use crate::locks::Locks;
use crate::message::{Progress, Reply, ReplyBody, Request, RequestBody, Requester};
use crate::operation::Check;
use base::{Core, GroupId, OrdMap, OrdSet, Outbox, Time, UnixMillis};
use bytes::Bytes;
use reads::PendingRead;
use resolving::Resolving;
use transaction::{BeginOptions, Frozen, Transaction};

/// Cross-shard reads.
mod reads;
/// Delivery of outcomes to the participants.
mod resolving;
/// The prepare phase and retries of one transaction.
mod transaction;

/// One shard's part of a transaction.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Part {
    /// Locks on the keys that are read, written or watched on this shard.
    pub locks: Locks,
    /// The versions to validate.
    pub checks: alloc::vec::Vec<Check>,
    /// The operations, in the shard's encoding.
    pub operations: Bytes,
}

/// An input to the coordinator.
#[derive(Clone, Debug)]
pub enum Input {
    /// The current wall-clock time.
    WallClock(UnixMillis),
    /// Asks a shard for its low watermark after a restart, in case the wall clock has gone back. Otherwise
    /// the first transactions could fall below the watermark, and their clients would get UNKNOWN.
    SyncClock(GroupId),
    /// Starts a transaction that takes effect on all these shards or on none.
    Begin {
        /// The node's id for the transaction. Must be unique while it is in flight.
        ticket: u64,
        /// Each shard's part.
        parts: OrdMap<GroupId, Part>,
        /// The latest time at which the client gets a reply.
        deadline: Time,
        /// If set, the deadline ends only the retries: the coordinator keeps querying until it knows the
        /// outcome or all shards have forgotten it. [`Outcome::Done`] may then lack some shards' results.
        persistent: bool,
    },
    /// Starts a *freeze*: a transaction that keeps its locks on all these shards after it has committed. The
    /// shards learn the outcome, and unlock, only after [`Input::Unfreeze`] or through recovery.
    Freeze {
        /// The node's id for the freeze. Must be unique while it is in flight.
        ticket: u64,
        /// The locks to hold on each shard.
        parts: OrdMap<GroupId, Part>,
        /// The latest time at which the node gets the outcome.
        deadline: Time,
    },
    /// Performs [`Input::Unfreeze`] of `frozen` and [`Input::Begin`] in one step. The new transaction
    /// inherits the freeze's timestamp, so it gets the locks before all waiters. If the freeze had locked a
    /// key exclusively and has lost that lock in the meantime, the outcome is a conflict.
    UnfreezeAndBegin {
        /// The ticket of the freeze.
        frozen: u64,
        /// The node's id for the transaction. Must be unique while it is in flight.
        ticket: u64,
        /// Each shard's part.
        parts: OrdMap<GroupId, Part>,
        /// The latest time at which the client gets a reply.
        deadline: Time,
        /// As in [`Input::Begin`].
        persistent: bool,
    },
    /// Stops waiting and retrying, and sends `TryAbort` to the shards that haven't prepared. The transaction
    /// may still commit.
    Cancel {
        /// The ticket of the transaction.
        ticket: u64,
    },
    /// Postpones the recovery that would release the locks of a freeze. The freeze may still be in flight.
    Renew {
        /// The ticket of the freeze.
        ticket: u64,
        /// Whether the freeze will last much longer than a commit.
        is_long: bool,
    },
    /// Releases the locks of a freeze.
    Unfreeze {
        /// The ticket of the freeze.
        ticket: u64,
    },
    /// Starts a read of these shards at one point in time. The parts must have no checks or writes.
    Read {
        /// The node's id for the read. Must be unique while it is in flight.
        ticket: u64,
        /// Each shard's query.
        parts: OrdMap<GroupId, Part>,
        /// Whether the read may take longer than a lock window lasts. Such a read takes its locks through the
        /// log after one failed attempt, since a retry would fail at the same cost.
        is_costly: bool,
        /// Whether all nodes know [`RequestBody::Validate`].
        can_validate: bool,
        /// The latest time at which the client gets a reply, unless deferred queries are making progress.
        deadline: Time,
    },
    /// A participant's reply.
    Reply(Reply),
}

/// An action that the node must perform for the coordinator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Send a request to the leader of a shard.
    Request {
        /// The shard.
        to: GroupId,
        /// The request.
        request: Request,
    },
    /// A transaction or read has finished, and the client can get its reply.
    Done {
        /// The ticket that the transaction or read was started with.
        ticket: u64,
        /// The result.
        outcome: Outcome,
    },
}

/// The result of a transaction or read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// Committed, with each shard's result.
    Done(OrdMap<GroupId, Bytes>),
    /// Not executed: a key that was watched or read has changed.
    Conflict,
    /// Not executed: a shard rejected its operations. Carries the error for the client.
    Rejected(Bytes),
    /// Not executed because of a timeout or lock contention. Safe to retry.
    TryAgain,
    /// The transaction may have been executed, or may still be executed later.
    Unknown,
    /// Not executed: the transaction or read exceeds a limit.
    TooLarge(Limit),
}

/// A limit of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Limit {
    /// [`CoordinatorConfig::participants_max`].
    Participants,
    /// [`CoordinatorConfig::locks_max`].
    Locks,
    /// [`CoordinatorConfig::operations_bytes_max`].
    Bytes,
}

/// Statistics since the coordinator started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    /// Transactions begun, including reads that took locks through the log.
    pub begun: u64,
    /// Transactions committed.
    pub committed: u64,
    /// Transactions known not to have executed.
    pub not_executed: u64,
    /// Transactions with an unknown outcome.
    pub unknown: u64,
    /// Transaction attempts after the first.
    pub retries: u64,
    /// Cross-shard reads begun.
    pub reads: u64,
    /// Read attempts after the first.
    pub read_retries: u64,
}

/// The 2PC coordinator of one node.
#[derive(Debug)]
pub struct Coordinator {
    config: CoordinatorConfig,
    clock: HybridClock,
    /// The last sequence number issued.
    sequence: u64,
    transactions: OrdMap<u64, Transaction>,
    /// The ticket of each attempt in flight.
    attempts: OrdMap<TxId, u64>,
    reads: OrdMap<u64, PendingRead>,
    read_attempts: OrdMap<ReadId, u64>,
    /// The tickets of the reads that a shard has refused with `NoRoom`. They are retried a few at a time.
    refused_reads: OrdSet<u64>,
    /// The latest time at which the oldest of `refused_reads` is retried.
    next_turn: Time,
    resolving: OrdMap<TxId, Resolving>,
    /// Committed freezes whose locks are still held, by ticket.
    frozen: OrdMap<u64, Frozen>,
    timers: OrdSet<(Time, Timer)>,
    counters: Counters,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Timer {
    Transaction(u64),
    Read(u64),
    Turn,
    Resolving(TxId),
}

impl Coordinator {
    /// Creates a coordinator for the session in `config`.
    pub fn new(config: CoordinatorConfig) -> Self {
        Self {
            clock: HybridClock::default(),
            config,
            sequence: 0,
            transactions: OrdMap::new(),
            attempts: OrdMap::new(),
            reads: OrdMap::new(),
            read_attempts: OrdMap::new(),
            refused_reads: OrdSet::new(),
            next_turn: Time::ZERO,
            resolving: OrdMap::new(),
            frozen: OrdMap::new(),
            timers: OrdSet::new(),
            counters: Counters::default(),
        }
    }

    /// Statistics since startup.
    pub fn counters(&self) -> Counters {
        self.counters
    }

    /// The number of transactions and reads that clients are waiting for.
    pub fn in_flight(&self) -> usize {
        self.transactions.len() + self.reads.len()
    }

    /// The ticket of a transaction attempt in flight.
    pub fn ticket_of(&self, id: TxId) -> Option<u64> {
        self.attempts.get(&id).copied()
    }

    /// The transaction that holds the locks of the freeze `ticket`.
    pub fn frozen_txn(&self, ticket: u64) -> Option<TxId> {
        self.frozen.get(&ticket).map(|frozen| frozen.id)
    }

    /// The ticket of a read attempt in flight.
    pub fn ticket_of_read(&self, id: ReadId) -> Option<u64> {
        self.read_attempts.get(&id).copied()
    }

    fn exceeded_limit(&self, parts: &OrdMap<GroupId, Part>) -> Option<Limit> {
        let locks: usize = parts.values().map(|part| part.locks.len() + part.checks.len()).sum();
        let bytes: usize = parts.values().map(|part| part.operations.len()).sum();
        if parts.len() > self.config.participants_max {
            Some(Limit::Participants)
        } else if locks > self.config.locks_max {
            Some(Limit::Locks)
        } else if bytes > self.config.operations_bytes_max {
            Some(Limit::Bytes)
        } else {
            None
        }
    }

    fn next_sequence(&mut self) -> u64 {
        self.sequence += 1;
        self.sequence
    }

    fn next_id(&mut self, now: Time, persistent: bool) -> TxId {
        let timestamp: Timestamp = self.clock.next(now);
        let flag = if persistent { TxId::PERSISTENT } else { 0 };
        TxId { timestamp, session: self.config.session, sequence: self.next_sequence() | flag }
    }

    fn send(&self, to: GroupId, body: RequestBody, out: &mut Outbox<Effect>) {
        out.push(Effect::Request {
            to,
            request: Request { from: Requester::Coordinator(self.config.session), body },
        });
    }

    fn fire_timer(&mut self, now: Time, timer: Timer, out: &mut Outbox<Effect>) {
        match timer {
            Timer::Transaction(ticket) => self.tick_transaction(now, ticket, out),
            Timer::Read(ticket) => self.tick_read(now, ticket, out),
            Timer::Turn => self.tick_refused_reads(now, out),
            Timer::Resolving(id) => self.tick_resolving(now, id, out),
        }
    }
}

impl Core for Coordinator {
    type Input = Input;
    type Effect = Effect;

    fn step(&mut self, now: Time, input: Input, out: &mut Outbox<Effect>) {
        match input {
            Input::WallClock(wall) => self.clock.set_wall(now, wall),
            Input::SyncClock(group) => {
                let wanted = Timestamp::default();
                self.send(group, RequestBody::RaiseWatermark { wanted }, out);
            }
            Input::Begin { ticket, parts, deadline, persistent } => {
                self.begin(
                    now,
                    ticket,
                    parts,
                    BeginOptions { persistent, ..BeginOptions::until(deadline) },
                    out,
                );
            }
            Input::Freeze { ticket, parts, deadline } => {
                self.begin(now, ticket, parts, BeginOptions::until(deadline), out);
                self.mark_freeze(ticket);
            }
            Input::UnfreezeAndBegin { frozen, ticket, mut parts, deadline, persistent } => {
                let age = self.frozen_txn(frozen).map(|id| id.timestamp);
                self.unfreeze(now, frozen, &mut parts, out);
                self.begin(now, ticket, parts, BeginOptions { deadline, age, persistent }, out);
            }
            Input::Cancel { ticket } => self.cancel(now, ticket, out),
            Input::Renew { ticket, is_long } => self.renew(ticket, is_long, out),
            Input::Unfreeze { ticket } => self.unfreeze(now, ticket, &mut OrdMap::new(), out),
            Input::Read { ticket, parts, is_costly, can_validate, deadline } => {
                self.counters.reads += 1;
                let tries = if is_costly { 1 } else { self.config.read_tries };
                self.begin_read(now, ticket, parts, (tries, can_validate), deadline, out);
            }
            Input::Reply(Reply { from, body }) => match body {
                ReplyBody::Status { id, round, status } => {
                    self.handle_status(now, from, id, round, status, out)
                }
                ReplyBody::Rejected { id, rejection } => self.handle_rejected(now, from, id, rejection, out),
                ReplyBody::Resolved { id } => self.handle_resolved(from, id),
                ReplyBody::Served { read, hold, result } => {
                    self.handle_served(now, (from, read), hold, None, Progress::Done(result), out)
                }
                ReplyBody::Deferred { read, hold, token, progress } => {
                    self.handle_served(now, (from, read), hold, Some(token), progress, out)
                }
                ReplyBody::Validated { read } => self.handle_validated(now, from, read, out),
                ReplyBody::ReadRejected { read, rejection } => {
                    self.handle_read_rejected(now, from, read, rejection, out)
                }
                ReplyBody::Watermark { watermark } => self.clock.catch_up(now, watermark),
            },
        }
    }

    fn flush(&mut self, now: Time, out: &mut Outbox<Effect>) {
        while let Some((at, timer)) = self.timers.first().copied()
            && at <= now
        {
            self.timers.remove(&(at, timer));
            self.fire_timer(now, timer, out);
        }
    }

    fn deadline(&self) -> Option<Time> {
        self.timers.first().map(|(at, _)| *at)
    }

    fn check(&self) {
        let known = self.attempts.values().all(|ticket| self.transactions.contains_key(ticket));
        base::invariant!(
            "every attempt belongs to a transaction",
            known && self.attempts.len() <= self.transactions.len()
        );
        let known = self.read_attempts.values().all(|ticket| self.reads.contains_key(ticket));
        base::invariant!(
            "every attempt belongs to a read",
            known && self.read_attempts.len() == self.reads.len()
        );
    }
}
