//! Atomic commit across shards, on the coordinating node. Each shard's part is handed to the `twophase`
//! coordinator, which commits all parts or none, and the result goes to the `CommitOwner`. A transaction on a
//! single shard is an ordinary entry in that shard's log.
//!
//! Entry points: `commit_parts`, `commit_two_phase` and `commit_under_locks`. `batch` combines transactions
//! beforehand, `messages` drives the protocol, and `local_apply_wait` may hold back the result. `freeze`
//! takes locks without a commit, `upload` sends large parts ahead, `reads` chooses where a read runs, and
//! `reply_sizes` keeps a read's results within a memory cap.

use crate::coordinator::Coordinator;
use crate::event::{Committed, Event};
use crate::split::{Merge, Replies};
use base::{Core, GroupId, OrdMap, OrdSet, Outbox, Time};
use batch::{BatchedTxn, Batches};
use bytes::Bytes;
use command::Spec;
use env::api::ClientId;
use env::request::{ReplyTicket, Waiter};
use env::stats::TransactionStats;
use env::trace::TraceKey;
use env::{Env, Io};
use local_apply_wait::ApplyWait;
use multiraft::{MultiRaft, Parts};
use resp::Protocol;
use shard::errors::RequestError;
use shard::lock_set;
use shard::lock_set::CommitCondition;
use shard::op::{Op, Transaction};
use std::collections::VecDeque;
use twophase::coordinator::{Effect, Input};
use twophase::{CoordinatorConfig, Part, PendingTxn};

pub(crate) mod batch;
pub(crate) mod contention;
pub mod flush_marks;
mod freeze;
mod local_apply_wait;
mod messages;
pub mod pipeline;
mod reads;
mod reply_sizes;
mod upload;

/// The commits that this node coordinates.
#[derive(Debug)]
pub(crate) struct Commits {
    coordinator: twophase::Coordinator,
    batches: Batches,
    deferred: batch::Deferred,
    contended: contention::ContendedKeys,
    config: CoordinatorConfig,
    effects: Outbox<Effect>,
    pending: OrdMap<u64, Commit>,
    /// The pending commits that have uploaded parts.
    large: OrdMap<u64, upload::LargeCommit>,
    /// The pending reads that run at local followers, or that are delegated to another node.
    reads: OrdMap<u64, reads::Read>,
    apply_waits: Vec<ApplyWait>,
    last_id: u64,
    /// Shards that haven't yet reported their low watermark.
    awaiting_handshake: OrdSet<GroupId>,
}

#[derive(Debug)]
struct Commit {
    owner: CommitOwner,
    /// The number of parts submitted as ordinary operations, without two-phase commit (2PC). `outcomes`
    /// collects their results.
    direct_parts: usize,
    outcomes: Vec<(GroupId, Bytes)>,
    /// Whether the result is held back until the local replicas have applied it.
    awaits_apply: bool,
    /// Whether the transaction writes nothing, so that its outcome is never in doubt.
    read_only: bool,
}

/// How a transaction enters the 2PC coordinator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum CommitKind {
    Read,
    Write,
    /// Takes over the locks held under `lock_id`.
    TakeOver {
        lock_id: u64,
        writes: bool,
    },
}

/// The recipient of a commit's result.
#[derive(Debug)]
pub enum CommitOwner {
    /// A client's EXEC.
    Exec(ReplyTicket),
    /// An optimistic transaction: its id and round.
    Occ(u64, u32),
    /// An optimistic transaction that locks its keys before reading them.
    KeyLocks(u64),
    /// A command that reads all shards.
    Scatter {
        /// The scatter's id.
        id: u64,
        /// Whether the command walks over all keys.
        is_costly: bool,
    },
    /// A read that another node has delegated.
    Peer {
        /// The delegating node.
        node: base::NodeId,
        /// The id of the delegating node's request.
        id: env::wire::reads::RequestId,
        /// Whether the read walks over all keys.
        is_costly: bool,
    },
    /// A search, which needs a cut: one consistent moment of all shards.
    Search {
        /// The search's id.
        id: u64,
    },
    /// An export, which needs all shards frozen at one point in time.
    Export {
        /// The export's id.
        export_id: u64,
        /// The client that requested the export.
        client: ClientId,
    },
    /// A client's command.
    Command {
        /// The client's place for the reply.
        ticket: ReplyTicket,
        /// The command.
        spec: &'static Spec,
        /// The client's protocol.
        protocol: Protocol,
        /// The shards that reply, in order.
        groups: Vec<GroupId>,
        /// How their replies are combined.
        merge: Merge,
    },
    /// A connection's consecutive commands.
    Pipeline(Box<pipeline::Pipeline>),
    /// Several `Exec`, `Command` or `Pipeline` owners, committed as one transaction.
    Batch {
        /// The transactions, in order; at least one.
        members: Vec<BatchedTxn>,
        /// The later pieces of a divided pipeline, which run one by one.
        queued: VecDeque<BatchedTxn>,
    },
}

/// The result of a commit: each shard's length-prefixed replies; `None` if a watched or read key changed and
/// nothing was executed; or an error.
pub(crate) type CommitResult = Result<Option<OrdMap<GroupId, Bytes>>, RequestError>;

impl Commits {
    pub(crate) fn new(config: CoordinatorConfig) -> Self {
        Self {
            coordinator: twophase::Coordinator::new(config.clone()),
            batches: Batches::default(),
            deferred: Default::default(),
            contended: Default::default(),
            config,
            effects: Outbox::new(),
            pending: OrdMap::new(),
            large: OrdMap::new(),
            reads: OrdMap::new(),
            apply_waits: Vec::new(),
            last_id: 0,
            awaiting_handshake: OrdSet::new(),
        }
    }

    /// Whether the coordinator has effects to be executed.
    pub(crate) fn has_effects(&self) -> bool {
        !self.effects.is_empty()
    }

    /// When an open batch or the protocol needs the next flush.
    pub(crate) fn deadline(&self) -> Option<Time> {
        [self.batches.deadline(), self.coordinator.deadline()].into_iter().flatten().min()
    }

    /// Checks the protocol's invariants.
    pub(crate) fn check(&self) {
        self.coordinator.check();
    }

    fn begin(&mut self, owner: CommitOwner, direct_parts: usize) -> u64 {
        self.last_id += 1;
        self.pending.insert(
            self.last_id,
            Commit { owner, direct_parts, outcomes: Vec::new(), awaits_apply: false, read_only: false },
        );
        self.last_id
    }
}

impl Coordinator {
    /// Commits the parts atomically. If a checked key has another version, no shard executes anything. A
    /// single part is submitted as one ordinary operation.
    pub fn commit_parts(
        &mut self,
        io: &mut Io,
        raft: &mut MultiRaft,
        owner: CommitOwner,
        since: Time,
        parts: OrdMap<GroupId, Transaction<'_>>,
    ) {
        if parts.len() != 1 {
            return self.commit_two_phase(io, raft, owner, since, CommitCondition::Always, parts);
        }
        let Some((group, transaction)) = parts.into_iter().next() else { return };
        let is_pop = self.is_blocking_commit(&owner);
        let client = self.client_of_owner(&owner);
        let waiter = Waiter::Commit { id: self.begin_commit(io.env, owner, 1), client, since };
        let writes = has_writes(&transaction);
        let op = Op::Transaction(transaction);
        if writes && is_pop {
            raft.write_persistently(io, group, waiter, &op);
        } else if writes {
            raft.write(io, group, waiter, &op);
        } else {
            raft.read_op(io, group, waiter, &op);
        }
    }

    /// Commits parts that are certain to be executed, in one write to the WAL. Returns the commit's id.
    pub(crate) fn commit_in_one_phase(
        &mut self,
        io: &mut Io,
        raft: &mut MultiRaft,
        owner: CommitOwner,
        since: Time,
        parts: &Parts,
    ) -> u64 {
        let client = self.client_of_owner(&owner);
        let id = self.begin_commit(io.env, owner, parts.len());
        raft.commit_one_phase(io, Waiter::Commit { id, client, since }, parts);
        id
    }

    /// Whether a commit belongs to a blocking command. A client can't read back what such a command popped,
    /// so the commit is awaited until its outcome is known.
    fn is_blocking_commit(&self, owner: &CommitOwner) -> bool {
        matches!(owner, CommitOwner::Occ(txn, _) if self.occ.is_persistent(*txn))
    }

    /// Like `commit_parts`, but always uses the cross-shard protocol, even for one shard.
    pub fn commit_two_phase(
        &mut self,
        io: &mut Io,
        raft: &mut MultiRaft,
        owner: CommitOwner,
        since: Time,
        condition: CommitCondition,
        parts: OrdMap<GroupId, Transaction<'_>>,
    ) {
        let writes = parts.values().any(has_writes);
        let parts = if writes {
            write_parts(condition, parts)
        } else {
            parts.into_iter().map(|(group, part)| (group, lock_set::read_part(part))).collect()
        };
        let kind = if writes { CommitKind::Write } else { CommitKind::Read };
        self.begin_two_phase(io, raft, owner, since, kind, parts);
    }

    /// Commits by taking over the locks held under `lock_id`. This goes through the log even if the
    /// transaction only reads.
    pub(crate) fn commit_under_locks(
        &mut self,
        io: &mut Io,
        raft: &mut MultiRaft,
        owner: CommitOwner,
        since: Time,
        (lock_id, condition): (u64, CommitCondition),
        parts: OrdMap<GroupId, Transaction<'_>>,
    ) {
        let kind = CommitKind::TakeOver { lock_id, writes: parts.values().any(has_writes) };
        self.begin_two_phase(io, raft, owner, since, kind, write_parts(condition, parts));
    }

    /// Begins a two-phase commit or a cross-shard read, and returns its id. The commit may already have
    /// finished.
    fn begin_two_phase(
        &mut self,
        io: &mut Io,
        raft: &mut MultiRaft,
        owner: CommitOwner,
        since: Time,
        kind: CommitKind,
        mut parts: OrdMap<GroupId, Part>,
    ) -> u64 {
        // FLUSHALL and FLUSHDB also wait until the local replicas have applied them. Otherwise a client that
        // enables tracking right after FLUSHALL would have its fresh cache invalidated.
        let is_flush =
            matches!(owner, CommitOwner::Command { spec, .. } if spec.scope == command::Scope::Cluster);
        let read_only = matches!(kind, CommitKind::Read | CommitKind::TakeOver { writes: false, .. });
        let persistent = !read_only && self.is_blocking_commit(&owner);
        let ticket = self.begin_commit(io.env, owner, 0);
        let awaits_apply = kind != CommitKind::Read && (raft.observers().is_tracking() || is_flush);
        // A follower that knows of the locks forwards the client's next read at once.
        if awaits_apply || !read_only && raft.has_follower_reads(io.env) {
            raft.observers_mut().subscribe_to_commits(io.env);
        }
        if let Some(commit) = self.commits.pending.get_mut(&ticket) {
            (commit.awaits_apply, commit.read_only) = (awaits_apply, read_only);
        }
        if self.upload_large_parts(io, raft, ticket, (kind, persistent), &mut parts) {
            return ticket;
        }
        let deadline = since + io.env.config().request_timeout;
        // A single node with a full disk can't even log an abort, so the outcome would stay unknown.
        let cannot_log = kind != CommitKind::Read && io.env.peers().is_empty() && io.env.disk().is_full();
        let rejection = cannot_log.then(|| io.env.disk().refusal());
        match (rejection.or_else(|| self.commit_rejection(io.env, raft, parts.keys().copied(), since)), kind)
        {
            (Some(error), _) => self.finish_commit(io, raft, ticket, Err(error)),
            (None, CommitKind::Read) => self.begin_read(io.env, raft, ticket, parts, deadline),
            (None, CommitKind::Write) => {
                self.step_coordinator(io.env, Input::Begin { ticket, parts, deadline, persistent })
            }
            (None, CommitKind::TakeOver { lock_id, .. }) => self.step_coordinator(
                io.env,
                Input::UnfreezeAndBegin { frozen: lock_id, ticket, parts, deadline, persistent },
            ),
        }
        ticket
    }

    /// The error for a commit that must not begin: the request has timed out, or a shard has no quorum.
    fn commit_rejection(
        &self,
        env: &Env,
        raft: &MultiRaft,
        mut groups: impl Iterator<Item = GroupId>,
        since: Time,
    ) -> Option<RequestError> {
        let is_late = since + env.config().request_timeout <= env.now();
        let leaderless = groups.find(|group| raft.leaders().lacks_majority(env, *group));
        leaderless.map(RequestError::NoQuorum).or_else(|| is_late.then_some(RequestError::TimedOut))
    }

    /// Registers a commit and returns its id. `direct_parts` of its parts are submitted without 2PC.
    pub(crate) fn begin_commit(&mut self, env: &mut Env, owner: CommitOwner, direct_parts: usize) -> u64 {
        let trace_keys = if env.tracer().is_on() { self.trace_keys_of(&owner) } else { Vec::new() };
        let id = self.commits.begin(owner, direct_parts);
        trace_keys.into_iter().for_each(|key| env.tracer_mut().alias(key, TraceKey::Commit(id)));
        id
    }

    fn trace_keys_of(&self, owner: &CommitOwner) -> Vec<TraceKey> {
        match owner {
            CommitOwner::Occ(txn, _) | CommitOwner::KeyLocks(txn) => vec![TraceKey::Optimistic(*txn)],
            CommitOwner::Scatter { id, .. } | CommitOwner::Search { id } => vec![TraceKey::Scatter(*id)],
            CommitOwner::Batch { members, .. } => {
                members.iter().flat_map(|member| self.trace_keys_of(member.owner())).collect()
            }
            owner => self.client_of_owner(owner).map(TraceKey::Client).into_iter().collect(),
        }
    }

    fn client_of_owner(&self, owner: &CommitOwner) -> Option<ClientId> {
        match owner {
            CommitOwner::Batch { .. }
            | CommitOwner::Scatter { .. }
            | CommitOwner::Search { .. }
            | CommitOwner::Peer { .. } => None,
            CommitOwner::Exec(ticket) | CommitOwner::Command { ticket, .. } => Some(ticket.client()),
            CommitOwner::Occ(txn, _) | CommitOwner::KeyLocks(txn) => self.occ.client_of(*txn),
            CommitOwner::Export { client, .. } => Some(*client),
            CommitOwner::Pipeline(pipeline) => pipeline.first_ticket().map(|ticket| ticket.client()),
        }
    }

    /// Handles the result of a part that was submitted as an ordinary operation.
    pub fn handle_direct_result(
        &mut self,
        io: &mut Io,
        raft: &mut MultiRaft,
        id: u64,
        group: GroupId,
        outcome: Result<Bytes, RequestError>,
    ) {
        if outcome.is_ok() && self.prepare_uploaded_parts(io, id) {
            return;
        }
        let Some(commit) = self.commits.pending.get_mut(&id) else { return };
        let result = match outcome {
            Ok(outcome) => {
                commit.outcomes.push((group, outcome));
                if commit.outcomes.len() < commit.direct_parts {
                    return;
                }
                Ok(collect_replies(std::mem::take(&mut commit.outcomes)))
            }
            // The parts of a one-phase commit can't be rejected. Only the disk can be late, and it may still
            // persist them all.
            Err(_) if commit.direct_parts > 1 => Err(RequestError::Unknown),
            Err(error) => Err(error),
        };
        self.finish_commit(io, raft, id, result);
    }

    fn finish_commit(&mut self, io: &mut Io, raft: &mut MultiRaft, id: u64, result: CommitResult) {
        let Some(commit) = self.commits.pending.remove(&id) else { return };
        self.discard_uploaded_parts(raft, id);
        let result = if commit.read_only { reply_sizes::limit_whole(io.env, raft, result) } else { result };
        self.notify_commit_owner(io, raft, id, commit.owner, result);
    }

    fn notify_commit_owner(
        &mut self,
        io: &mut Io,
        raft: &mut MultiRaft,
        id: u64,
        owner: CommitOwner,
        result: CommitResult,
    ) {
        let event = match owner {
            CommitOwner::Batch { members, queued } => {
                return self.finish_txn_batch(io, raft, id, members, queued, result);
            }
            CommitOwner::Occ(txn, round) => {
                return self.handle_occ_commit(io, raft, txn, round, result.map(|done| done.is_some()));
            }
            CommitOwner::Peer { node, id, .. } => {
                return reads::reply_to_delegation(io.env, node, id, result);
            }
            CommitOwner::KeyLocks(txn) => return self.handle_occ_locked(io, raft, txn, id),
            CommitOwner::Scatter { id: scatter_id, .. } => Event::ShardsRead {
                scatter_id,
                result: result.and_then(|parts| parts.ok_or(RequestError::ShardsBusy)),
            },
            CommitOwner::Search { id: search_id } => Event::SearchCut {
                search_id,
                result: result.and_then(|parts| parts.ok_or(RequestError::ShardsBusy)),
            },
            CommitOwner::Export { export_id, .. } => Event::Frozen {
                export_id,
                result: result.and_then(|parts| parts.map(|_| id).ok_or(RequestError::ShardsBusy)),
            },
            CommitOwner::Exec(_) | CommitOwner::Command { .. } | CommitOwner::Pipeline(_) => {
                Event::Committed(Committed::single(owner, result))
            }
        };
        self.events.push_back(event);
    }

    /// The counters of the 2PC coordinator, added to those that the environment keeps.
    pub fn transaction_stats(&self, env: &Env) -> TransactionStats {
        let counters = self.commits.coordinator.counters();
        TransactionStats {
            in_flight: self.commits.coordinator.in_flight() as u64,
            begun: counters.begun,
            committed: counters.committed,
            not_executed: counters.not_executed,
            unknown: counters.unknown,
            retries: counters.retries,
            reads: counters.reads + env.counters().transactions.reads,
            read_retries: counters.read_retries,
            ..env.counters().transactions
        }
    }

    /// The two-phase commits that this node coordinates, and whose outcomes aren't known yet.
    pub fn pending_transactions(&self) -> impl Iterator<Item = PendingTxn<'_>> {
        self.commits.coordinator.pending_transactions()
    }
}

fn write_parts(condition: CommitCondition, parts: OrdMap<GroupId, Transaction<'_>>) -> OrdMap<GroupId, Part> {
    parts.into_iter().map(|(group, part)| (group, lock_set::write_part(condition, part))).collect()
}

/// A cursor over the replies in a commit's result.
pub fn replies_of(result: &CommitResult) -> Result<Option<Replies<'_>>, &RequestError> {
    result.as_ref().map(|parts| parts.as_ref().map(Replies::of))
}

/// Whether a part writes anything.
pub fn has_writes(transaction: &Transaction<'_>) -> bool {
    transaction.write_set.is_some()
        || transaction.checkpoint.is_some()
        || !transaction.receipts.is_empty()
        || transaction.commands.iter().any(|invocation| invocation.spec.is_write())
}

/// The replies of all parts, or `None` if any part failed its version checks. The first byte of each outcome
/// is 1 on success.
fn collect_replies(outcomes: impl IntoIterator<Item = (GroupId, Bytes)>) -> Option<OrdMap<GroupId, Bytes>> {
    let replies = |(group, outcome): (GroupId, Bytes)| {
        (outcome.first() == Some(&1)).then(|| (group, outcome.slice(1..)))
    };
    outcomes.into_iter().map(replies).collect()
}
