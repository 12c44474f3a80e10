//! Group commit for cross-shard transactions. The transactions that arrive while a batch is in flight are
//! combined into one transaction, in which each shard executes their commands in arrival order. They share
//! one round trip, one log entry and one set of locks, so transactions on the same key don't wait for each
//! other (`docs/decisions/0020-batches-of-transactions.md`).
//!
//! Invariant: no transaction fails because of another. Only unconditional transactions that depend on the
//! same quorums are batched, and a batch that is rejected or stalls is split once it is certain not to have
//! been executed. The exceptions are transactions on contended keys, and pipelines that need more than
//! `PIPELINE_QUORUMS_MAX` quorums.

use super::contention::{by_common_keys, lock_wait_max};
use super::pipeline::{Pipeline, Target, error_following, error_stops_pipeline};
use super::{CommitKind, CommitOwner, CommitResult};
use crate::coordinator::Coordinator;
use crate::event::{Committed, Event};
use crate::split::{Split, next_reply};
use base::{GroupId, OrdMap, Time};
use bytes::Bytes;
use catalog::acl::permissions::Access;
use command::Scope;
use env::request::{ReplyTicket, Waiter};
use env::{Env, Io};
use multiraft::{MultiRaft, Parts};
use schedule::{Class, Quorums};
use shard::errors::RequestError;
use shard::lock_set::{CommitCondition, conditional_read_part, write_part};
use shard::op::{Invocation, Op, Transaction, begin_transaction, decode_op, encode_invocation};
use smallvec::SmallVec;
use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use twophase::coordinator::Input;

mod deferred;
mod schedule;

pub(super) use deferred::Deferred;
pub(super) use schedule::Batches;

/// A batch is full at this many command bytes. A larger transaction is never batched, because the other
/// members would wait for its locks.
const BYTES_MAX: usize = 128 << 10;

/// Pipelines that need more quorums than this share batches even if their quorums differ. In a large cluster,
/// two such pipelines would rarely need the same quorums.
const PIPELINE_QUORUMS_MAX: usize = 2;

/// A member of a batch.
#[derive(Debug)]
pub struct BatchedTxn {
    owner: CommitOwner,
    since: Time,
    /// The member's commands, in shard order. Empty if the owner is a pipeline, which holds its own commands.
    commands: Commands,
    /// Whether the member has already moved from a stalled batch to a new batch.
    is_regrouped: bool,
}

/// Commands in log encoding, with their targets.
#[derive(Debug, Default)]
pub(super) struct Commands {
    parts: Vec<Part>,
    pub(super) bytes: Vec<u8>,
}

/// Consecutive commands for one target.
#[derive(Debug)]
struct Part {
    target: Target,
    /// The number of commands.
    count: usize,
    /// The range of the commands in `Commands::bytes`.
    bytes: Range<usize>,
}

impl Coordinator {
    /// Commits a client's EXEC, in a batch if possible.
    pub fn commit_in_batch(
        &mut self,
        io: &mut Io,
        raft: &mut MultiRaft,
        ticket: ReplyTicket,
        parts: OrdMap<GroupId, Transaction<'_>>,
    ) {
        let (owner, since) = (CommitOwner::Exec(ticket), ticket.since());
        let commands = || parts.values().flat_map(|part| &part.commands);
        let is_plain = |part: &Transaction<'_>| {
            part.watched.is_empty() && part.write_set.is_none() && part.receipts.is_empty()
        };
        // OBJECT REVISION is never batched, because all members of a batch would get the same revision.
        let can_batch = parts.values().all(is_plain)
            && commands()
                .all(|it| it.spec.scope == Scope::Keys && it.spec.id != command::id::OBJECT_REVISION)
            && commands().any(|command| command.spec.is_write());
        let bytes = commands().map(|command| bytes_of(&command.args)).sum();
        let quorums =
            can_batch.then(|| self.quorums_for_batch(io.env, raft, parts.keys().copied(), bytes, since));
        let Some(quorums) = quorums.flatten() else {
            return self.commit_two_phase(io, raft, owner, since, CommitCondition::Always, parts);
        };
        let mut member = BatchedTxn::new(owner, since, parts.len(), 2 * bytes);
        parts.iter().for_each(|(group, part)| member.commands.add(Target::Shard(*group), &part.commands));
        self.add_to_batch(io.env.now(), quorums, member);
    }

    /// Commits a multi-key command that is split by shard, in a batch if possible.
    pub fn batch_split_command(
        &mut self,
        io: &mut Io,
        raft: &mut MultiRaft,
        owner: CommitOwner,
        since: Time,
        invocation: &Invocation<'_>,
        split: &Split<'_>,
    ) {
        let (can_batch, bytes) =
            (Split::is_unconditional_write(invocation.spec, &invocation.args), bytes_of(&invocation.args));
        let Some(quorums) =
            can_batch.then(|| self.quorums_for_batch(io.env, raft, split.groups(), bytes, since)).flatten()
        else {
            let mut parts = OrdMap::new();
            split.add_to(invocation, &mut parts);
            return self.commit_two_phase(io, raft, owner, since, Split::condition(invocation.spec), parts);
        };
        let mut member = BatchedTxn::new(owner, since, split.groups().count(), 2 * bytes);
        split.parts(invocation).for_each(|(group, part)| member.commands.add(Target::Shard(group), &[part]));
        self.add_to_batch(io.env.now(), quorums, member);
    }

    /// Commits a connection's consecutive requests as one transaction, in a batch if they write to several
    /// shards. The requests' timeout counts from `since`, and the ACL `user` restricts their scripts.
    pub fn commit_pipeline(
        &mut self,
        io: &mut Io,
        raft: &mut MultiRaft,
        mut pipeline: Pipeline,
        since: Time,
        user: Option<Arc<Access>>,
    ) {
        (pipeline.since, pipeline.user) = (since, user);
        if pipeline.has_optimistic() {
            let can_mix = self.can_mix(io.env, raft, &pipeline);
            let pieces = if can_mix { vec![pipeline] } else { pipeline.divide_by_kind() };
            return self.commit_pieces(io, raft, pieces);
        }
        let may_batch = pipeline.only_shard().is_none() && !pipeline.is_read_only();
        let client = pipeline.first_ticket().map(|ticket| ticket.client());
        let contended = may_batch
            .then(|| self.commits.contended.find_in(io.env.now(), client, &pipeline.commands))
            .flatten();
        if let Some(contended) = &contended {
            match <[Pipeline; 1]>::try_from(pipeline.divide_at(contended)) {
                Ok([whole]) => pipeline = whole,
                Err(pieces) => return self.commit_pieces(io, raft, pieces),
            }
        }
        let bytes = pipeline.commands.bytes.len();
        let member = BatchedTxn::of_pipeline(pipeline, since);
        let quorums = may_batch.then(|| self.quorums_for_batch(io.env, raft, member.groups(), bytes, since));
        let Some(mut quorums) = quorums.flatten() else {
            return self.commit_next(io, raft, VecDeque::from([member]), since);
        };
        if quorums.len() > PIPELINE_QUORUMS_MAX {
            quorums.clear();
        }
        self.commits.batches.add(io.env.now(), Class::of(quorums, contended.is_some()), member);
    }

    fn add_to_batch(&mut self, now: Time, quorums: Quorums, member: BatchedTxn) {
        let client = self.client_of_owner(&member.owner);
        let is_contended = self.commits.contended.find_in(now, client, member.commands()).is_some();
        self.commits.batches.add(now, Class::of(quorums, is_contended), member);
    }

    fn commit_pieces(&mut self, io: &mut Io, raft: &mut MultiRaft, pieces: Vec<Pipeline>) {
        let since = pieces[0].since;
        let txns = pieces.into_iter().map(|it| BatchedTxn::of_pipeline(it, since)).collect();
        self.commit_next(io, raft, txns, since);
    }

    /// The quorums that a transaction on `groups` needs. Returns `None` if the transaction, which has `bytes`
    /// of arguments, must not be batched.
    fn quorums_for_batch(
        &self,
        env: &Env,
        raft: &MultiRaft,
        groups: impl Iterator<Item = GroupId>,
        bytes: usize,
        since: Time,
    ) -> Option<Quorums> {
        let now = env.now();
        if !self.commits.batches.accepts(now, since) || bytes > BYTES_MAX {
            return None;
        }
        let mut quorums = Quorums::new();
        for group in groups {
            let has_leader = raft.leaders().hint(group)?.missing_since.is_none();
            let quorum = raft.view().quorums.get(group.0 as usize).filter(|_| has_leader)?;
            if let Err(pos) = quorums.binary_search(quorum) {
                quorums.insert(pos, *quorum);
            }
        }
        Some(quorums)
    }

    /// Sends the open batches if they are due.
    pub fn flush_txn_batches(&mut self, io: &mut Io, raft: &mut MultiRaft) {
        let now = io.env.now();
        for (class, members) in self.commits.batches.take_due(now) {
            let id = self.begin_batch_commit(io, raft, members, VecDeque::new());
            if self.commits.pending.contains_key(&id) {
                self.commits.batches.record_sent(now, id, class);
            }
        }
    }

    /// Commits `members` as one transaction, and returns the commit's id. The transactions in `queued` are
    /// committed one by one afterwards.
    fn begin_batch_commit(
        &mut self,
        io: &mut Io,
        raft: &mut MultiRaft,
        members: Vec<BatchedTxn>,
        queued: VecDeque<BatchedTxn>,
    ) -> u64 {
        let since = members.iter().map(|member| member.since).min().unwrap_or(io.env.now());
        let since = io.env.final_step_start(since);
        // A pipeline that may stop halfway needs no undo log. It may stop only if nothing is queued behind
        // it, because the queued pieces of the pipeline would overtake its remaining commands.
        let is_pipeline = queued.is_empty()
            && raft.memory().may_grant(io.env)
            && matches!(&members[..], [member] if member.pipeline().is_some_and(Pipeline::is_divisible_anywhere));
        let parts = parts_of(&members, is_pipeline);
        if let [BatchedTxn { owner: CommitOwner::Pipeline(pipeline), .. }] = &members[..]
            && let Some(group) = pipeline.only_shard()
        {
            let client = pipeline.first_ticket().map(|ticket| ticket.client());
            let id = self.begin_commit(io.env, CommitOwner::Batch { members, queued }, 1);
            submit_part(io, raft, group, Waiter::Commit { id, client, since }, &parts[&group]);
            return id;
        }
        let reads = members.iter().all(|member| member.pipeline().is_some_and(Pipeline::is_read_only));
        if !reads && raft.can_commit_one_phase(io, &parts) {
            let id = self.begin_commit(io.env, CommitOwner::Batch { members, queued }, parts.len());
            raft.commit_one_phase(io, Waiter::Commit { id, client: None, since }, &parts);
            return id;
        }
        let is_divisible =
            members.len() > 1 || members[0].pipeline().is_some_and(|pipeline| pipeline.len() > 1);
        let condition = if is_divisible { CommitCondition::Batch } else { CommitCondition::Always };
        let parts = parts.iter().map(|(group, part)| match decode_op(&mut &part[..]) {
            Ok(Op::Transaction(part)) if reads => (*group, conditional_read_part(condition, part)),
            Ok(Op::Transaction(part)) => (*group, write_part(condition, part)),
            _ => unreachable!("the parts were written here"),
        });
        let (kind, parts) = (if reads { CommitKind::Read } else { CommitKind::Write }, parts.collect());
        self.begin_two_phase(io, raft, CommitOwner::Batch { members, queued }, since, kind, parts)
    }

    /// Cancels stalled batches, because the cause of a stall may not affect most members. Also retries the
    /// members that wait for a long script.
    pub(crate) fn tick_txn_batches(&mut self, env: &Env, raft: &MultiRaft) {
        self.commits.contended.expire(env.now());
        self.retry_deferred(env);
        self.commits.batches.adapt(env, raft.view().shards.len(), lock_wait_max(env, raft));
        for ticket in self.commits.batches.take_stalled(env.now()) {
            let owner = self.commits.pending.get(&ticket).map(|commit| &commit.owner);
            if matches!(owner, Some(CommitOwner::Batch { members, .. }) if members.len() > 1) {
                self.step_coordinator(env, Input::Cancel { ticket });
            }
        }
    }

    /// Replies to every member of a batch. If the batch certainly wasn't executed, retries each member alone
    /// instead.
    pub(super) fn finish_txn_batch(
        &mut self,
        io: &mut Io,
        raft: &mut MultiRaft,
        id: u64,
        mut members: Vec<BatchedTxn>,
        mut queued: VecDeque<BatchedTxn>,
        result: CommitResult,
    ) {
        let overdraft =
            raft.memory().may_grant(io.env).then(|| shared_overdraft(&members, &result)).flatten();
        let result = overdraft.map_or(result, Err);
        let is_aborted = result.as_ref().is_err_and(|error| !error.is_unknown());
        self.commits.batches.record_completion(io.env.now(), id, if is_aborted { 0 } else { members.len() });
        self.defer_frozen(io.env.now(), id, is_aborted, &mut members);
        if members.is_empty() {
            return;
        }
        if is_aborted && members.len() > 1 {
            return self.split_txn_batch(io, raft, members, matches!(result, Err(RequestError::ShardsBusy)));
        }
        if result.is_ok() {
            self.commits.batches.record_latency(io.env.now().since(members[0].since));
        }
        let is_stopped = result.as_ref().is_err_and(error_stops_pipeline);
        let since = if is_stopped { members[0].since } else { io.env.now() };
        match result {
            Err(error) if members.len() == 1 => self.fail_member(raft, members.remove(0), error, &mut queued),
            result => self.events.push_back(Event::Committed(Committed::batch(members, result))),
        }
        self.commit_next(io, raft, queued, since);
    }

    /// Commits the first of a connection's `queued` transactions; the rest follow one by one. As for any
    /// pipelined command, the timeout counts from the connection's last progress, at `since`.
    pub(crate) fn commit_next(
        &mut self,
        io: &mut Io,
        raft: &mut MultiRaft,
        mut queued: VecDeque<BatchedTxn>,
        since: Time,
    ) {
        while let Some(mut next) = queued.pop_front() {
            next.since = next.since.max(since);
            if let CommitOwner::Pipeline(pipeline) = &mut next.owner {
                pipeline.since = next.since;
                if pipeline.has_optimistic() {
                    return self.start_optimistic_pipeline(io.env, raft, std::mem::take(pipeline), queued);
                }
            }
            if next.commands().parts.is_empty() {
                // A piece of a pipeline that only publishes.
                let done = Committed::batch(vec![next], Ok(Some(OrdMap::new())));
                self.events.push_back(Event::Committed(done));
                continue;
            }
            // Reject in this loop. Otherwise thousands of immediate rejections would each recurse into this
            // function.
            match self.commit_rejection(io.env, raft, next.groups(), next.since) {
                Some(error) => self.fail_member(raft, next, error, &mut queued),
                None => {
                    self.begin_batch_commit(io, raft, vec![next], queued);
                    return;
                }
            }
        }
    }

    /// Handles the error of a member that was committed alone. Pieces of a pipeline may get another try.
    fn fail_member(
        &mut self,
        raft: &MultiRaft,
        member: BatchedTxn,
        error: RequestError,
        queued: &mut VecDeque<BatchedTxn>,
    ) {
        let mut fail = |member, error| {
            self.events.push_back(Event::Committed(Committed::batch(vec![member], Err(error))));
        };
        let BatchedTxn { owner: CommitOwner::Pipeline(pipeline), since, .. } = member else {
            return fail(member, error);
        };
        let (failed, pieces) = pipeline.divide(raft, &error);
        for piece in pieces.into_iter().rev() {
            queued.push_front(BatchedTxn::of_pipeline(piece, since));
        }
        let Some(failed) = failed else { return };
        let following = error_stops_pipeline(&error).then(|| error_following(&error));
        fail(BatchedTxn::of_pipeline(failed, since), error);
        if let Some(following) = following {
            queued.drain(..).for_each(|later| fail(later, following.clone()));
        }
    }

    /// Retries each member of an aborted batch alone. If the batch `has_stalled`, the members that share keys
    /// first get one more batch, since alone they would only wait for each other. Order doesn't matter,
    /// because no two members belong to the same connection.
    fn split_txn_batch(
        &mut self,
        io: &mut Io,
        raft: &mut MultiRaft,
        mut members: Vec<BatchedTxn>,
        has_stalled: bool,
    ) {
        base::mark!("txn_batch_split");
        let may_regroup = has_stalled && raft.leaders().leaderless_shards().next().is_none();
        let (together, apart) =
            by_common_keys(members.extract_if(.., |it| may_regroup && !it.is_regrouped).collect());
        if together.is_empty() {
            self.commits.batches.record_split(io.env.now());
        }
        for member in together {
            let member = BatchedTxn { is_regrouped: true, ..member };
            self.commits.batches.add(io.env.now(), Class::of(Quorums::new(), true), member);
        }
        members.extend(apart);
        for member in members {
            let since = member.since;
            self.commit_next(io, raft, VecDeque::from([member]), since);
        }
    }
}

impl BatchedTxn {
    fn new(owner: CommitOwner, since: Time, shards: usize, bytes: usize) -> Self {
        let mut commands = Commands::default();
        commands.reserve(shards, bytes);
        Self { owner, since, commands, is_regrouped: false }
    }

    pub(crate) fn of_pipeline(pipeline: Pipeline, since: Time) -> Self {
        Self {
            owner: CommitOwner::Pipeline(Box::new(pipeline)),
            since,
            commands: Commands::default(),
            is_regrouped: false,
        }
    }

    /// Returns the member's owner, and the number of replies that each shard has for the member.
    pub(crate) fn into_owner(self) -> (CommitOwner, impl Iterator<Item = (GroupId, usize)>) {
        let of_pipeline: SmallVec<_, 16> =
            self.pipeline().map(|it| it.shards().collect()).unwrap_or_default();
        let own = self.commands.parts.into_iter().map(|part| (part.shard(), part.count));
        (self.owner, own.chain(of_pipeline))
    }

    pub(super) fn owner(&self) -> &CommitOwner {
        &self.owner
    }

    pub(super) fn pipeline(&self) -> Option<&Pipeline> {
        if let CommitOwner::Pipeline(pipeline) = &self.owner { Some(pipeline) } else { None }
    }

    pub(super) fn commands(&self) -> &Commands {
        self.pipeline().map_or(&self.commands, |pipeline| &pipeline.commands)
    }

    /// The member's shards, each listed once.
    fn groups(&self) -> impl Iterator<Item = GroupId> {
        let of_pipeline = self.pipeline().into_iter().flat_map(Pipeline::shards);
        self.commands.parts.iter().map(Part::shard).chain(of_pipeline.map(|(group, _)| group))
    }
}

impl Part {
    /// The shard of a part that is committed in a batch.
    fn shard(&self) -> GroupId {
        self.target.shard().expect("a pipeline with an optimistic request is never committed as a batch")
    }
}

impl Commands {
    /// Makes room for more parts and bytes.
    pub(super) fn reserve(&mut self, parts: usize, bytes: usize) {
        self.parts.reserve(parts);
        self.bytes.reserve(bytes);
    }

    /// Appends a part.
    pub(super) fn add(&mut self, target: Target, commands: &[Invocation<'_>]) {
        let start = self.bytes.len();
        commands.iter().for_each(|invocation| encode_invocation(&mut self.bytes, invocation));
        self.parts.push(Part { target, count: commands.len(), bytes: start..self.bytes.len() });
    }

    /// Appends a part with one encoded command.
    pub(super) fn add_encoded(&mut self, target: Target, command: &[u8]) {
        let start = self.bytes.len();
        self.bytes.extend_from_slice(command);
        self.parts.push(Part { target, count: 1, bytes: start..self.bytes.len() });
    }

    /// Decodes the commands for the targets that `is_wanted` accepts.
    pub(super) fn decode(&self, is_wanted: impl Fn(Target) -> bool) -> impl Iterator<Item = Invocation<'_>> {
        self.parts().filter(move |(target, _)| is_wanted(*target)).flat_map(|(_, part)| decode_commands(part))
    }

    /// Each part's target and encoded commands.
    pub(super) fn parts(&self) -> impl Iterator<Item = (Target, &[u8])> {
        self.parts.iter().map(|part| (part.target, &self.bytes[part.bytes.clone()]))
    }
}

/// The commands of a part.
pub(super) fn decode_commands(mut part: &[u8]) -> impl Iterator<Item = Invocation<'_>> {
    std::iter::from_fn(move || if let Ok(Op::Command(it)) = decode_op(&mut part) { Some(it) } else { None })
}

/// Submits an encoded transaction to its only shard, as an ordinary write or read.
fn submit_part(io: &mut Io, raft: &mut MultiRaft, group: GroupId, waiter: Waiter, part: &[u8]) {
    let op = decode_op(&mut &part[..]).expect("the part was written here");
    if op.commands().iter().any(|command| command.spec.is_write()) {
        raft.write(io, group, waiter, &op);
    } else {
        raft.read(io, group, waiter, Bytes::copy_from_slice(part), false);
    }
}

/// The error, if several reads in a batch have together exceeded their shared memory allowance. Each read may
/// fit alone, so the batch counts as refused and is divided.
fn shared_overdraft(members: &[BatchedTxn], result: &CommitResult) -> Option<RequestError> {
    let count_reads = |it: &BatchedTxn| it.pipeline().filter(|it| it.is_read_only()).map(Pipeline::len);
    members.iter().map(count_reads).sum::<Option<usize>>().filter(|reads| *reads > 1)?;
    let mut replies = result.as_ref().ok()?.as_ref()?.values().flat_map(|part| replies_in(part));
    let reply = replies.find(|reply| RequestError::is_overdraft_reply(reply))?;
    base::mark!("reads_overdraw_together");
    Some(RequestError::Other(Bytes::copy_from_slice(reply)))
}

/// The replies in one shard's result.
fn replies_in(mut rest: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let (reply, after) = (!rest.is_empty()).then(|| next_reply(rest))?;
        rest = after;
        Some(reply)
    })
}

/// Concatenates the members' commands into one encoded transaction per shard.
fn parts_of(members: &[BatchedTxn], is_pipeline: bool) -> Parts {
    let all_parts = || {
        members.iter().map(BatchedTxn::commands).flat_map(|all| all.parts.iter().map(move |part| (all, part)))
    };
    // Indexed by group.
    let mut sizes = vec![(0, 0); all_parts().map(|(_, part)| part.shard().0 as usize + 1).max().unwrap_or(0)];
    for (_, part) in all_parts() {
        let (count, bytes) = &mut sizes[part.shard().0 as usize];
        (*count, *bytes) = (*count + part.count, *bytes + part.bytes.len());
    }
    let begin =
        |(count, bytes)| if count == 0 { Vec::new() } else { begin_transaction(count, bytes, is_pipeline) };
    let mut parts: Vec<Vec<u8>> = sizes.into_iter().map(begin).collect();
    for (commands, part) in all_parts() {
        parts[part.shard().0 as usize].extend_from_slice(&commands.bytes[part.bytes.clone()]);
    }
    (0..).map(GroupId).zip(parts).filter(|(_, part)| !part.is_empty()).collect()
}

/// The total length of a command's arguments, without its name.
fn bytes_of(args: &[&[u8]]) -> usize {
    args[1..].iter().map(|arg| arg.len()).sum()
}
