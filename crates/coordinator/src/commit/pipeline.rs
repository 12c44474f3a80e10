//! Pipelines: requests that one connection has sent together. They are committed as one transaction, so that
//! they take effect in order at the cost of one round (`docs/decisions/0033-pipeline-order.md`). The
//! transaction is optimistic if any request must be. `divide` cuts a pipeline into pieces, and `results`
//! builds the replies.

use super::batch::{Commands, decode_commands};
use crate::split::{Merge, Split};
use base::{GroupId, Time};
use bytes::Bytes;
use catalog::acl::permissions::Access;
use command::spec::Group;
use command::{Flags, Spec, id};
use env::Env;
use env::request::ReplyTicket;
use env::wire::broadcast::BroadcastRequest;
use multiraft::ReadSize;
use resp::Protocol;
use shard::errors::RequestError;
use shard::op::Invocation;
use smallvec::SmallVec;
use std::sync::Arc;

mod divide;
mod results;
#[cfg(test)]
mod tests;

pub use results::RequestResult;

/// A placeholder group. The front end sorts the commands of an EXEC by shard, and uses this group for the
/// commands that run in an optimistic transaction. A pipeline stores `Target::Optimistic` instead.
pub const OPTIMISTIC: GroupId = GroupId::META;

/// A pipeline is full at this many bytes. A larger request never joins a pipeline.
pub const BYTES_MAX: usize = 1 << 20;

/// A pipeline is full at this many commands, because a shard executes its part without a pause. A longer EXEC
/// never joins a pipeline.
pub const COMMANDS_MAX: usize = 4096;

/// A pipeline is full beyond this many shards. Each participant of a transaction logs the list of all
/// participants, and later asks each of them whether the outcome may be forgotten.
pub(super) const SHARDS_MAX: usize = 128;

/// A pipeline is full at this many commands that may return data, such as reads and pops. Every replica
/// computes their replies, and they travel in one message.
const RETURNING_MAX: usize = 512;

/// A pipeline is full once its reads are expected to return this many bytes.
const REPLY_BYTES_MAX: u64 = 2 << 20;

/// A pipeline on a single shard is full once it reads this many values of unknown size. Only a cross-shard
/// pipeline can be refused and divided if its replies turn out to be too large.
const GUESSED_VALUES_MAX: u64 = 32;

/// Where a part of a request is executed. `Optimistic` sorts before all shards.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Target {
    /// In the workspace of an optimistic transaction, which finds its shards as it runs.
    Optimistic,
    /// On a shard, or in the local group.
    Shard(GroupId),
}

impl Target {
    /// The target of a part that the front end has filed under `group`.
    fn of(group: GroupId, is_optimistic: bool) -> Self {
        if is_optimistic && group == OPTIMISTIC { Self::Optimistic } else { Self::Shard(group) }
    }

    /// The shard, if it is known before the part runs.
    pub(super) fn shard(self) -> Option<GroupId> {
        if let Self::Shard(group) = self { Some(group) } else { None }
    }
}

/// A connection's consecutive requests.
#[derive(Debug, Default)]
pub struct Pipeline {
    requests: Vec<Request>,
    /// One part for each command and shard, in the order of `requests`.
    pub(super) commands: Commands,
    /// The number of parts for each target, sorted by target.
    targets: SmallVec<(Target, usize), 16>,
    /// The number of commands, including the commands inside each EXEC.
    command_count: usize,
    /// The number of requests that are single, non-optimistic commands with all keys on one shard.
    plain_count: usize,
    /// The number of commands that may return data.
    returning: usize,
    expected_reply_bytes: u64,
    guessed_values: u64,
    has_push: bool,
    /// Whether later writes wait for this pipeline instead of joining it, so that its reads stay out of the
    /// log.
    pub takes_only_reads: bool,
    /// The total size of the messages to publish.
    message_bytes: usize,
    /// The ACL that restricts the pipeline's scripts, unless the user is unrestricted.
    pub(crate) user: Option<Arc<Access>>,
    /// The start of the pipeline's timeout: the time when the connection's earlier requests had ended.
    pub(crate) since: Time,
}

/// A command or an EXEC in a pipeline. A request takes effect entirely or not at all.
#[derive(Debug)]
struct Request {
    ticket: ReplyTicket,
    /// The number of the request's parts in `Pipeline::commands`.
    parts: usize,
    /// Whether the request needs an optimistic transaction.
    is_optimistic: bool,
    kind: Kind,
}

#[derive(Debug)]
enum Kind {
    /// A command with one part.
    Whole(&'static Spec),
    /// A command that is split by shard.
    Split(Box<Merged>),
    /// The commands of an EXEC.
    Exec(Box<[Queued]>),
    /// A message, which is published once the commands before it have committed.
    Publish(Box<BroadcastRequest>),
}

/// A command of an EXEC.
#[derive(Debug)]
pub enum Queued {
    /// A script, or a command on keys.
    OnKeys(Merged),
    /// A message, which is published after the commit.
    Publish(&'static Spec, BroadcastRequest),
}

/// A command whose reply is merged from those of its parts.
#[derive(Debug)]
pub struct Merged {
    /// The command.
    pub spec: &'static Spec,
    /// The client's protocol.
    pub protocol: Protocol,
    /// The number of the command's parts.
    pub parts: usize,
    /// How the parts' replies are combined.
    pub merge: Merge,
}

impl Pipeline {
    /// Whether the pipeline has no request.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.requests.is_empty()
    }

    /// Whether the pipeline has reached one of its limits, and takes no more requests.
    #[inline]
    pub fn is_full(&self) -> bool {
        self.command_count >= COMMANDS_MAX
            || self.targets.len() > SHARDS_MAX
            || self.returning >= RETURNING_MAX
            || self.expected_reply_bytes >= REPLY_BYTES_MAX
            || self.guessed_values >= GUESSED_VALUES_MAX && self.targets.len() == 1
            || self.commands.bytes.len() + self.message_bytes >= BYTES_MAX
    }

    /// The pipeline's shard, if all its commands are on one shard.
    #[inline]
    pub fn only_shard(&self) -> Option<GroupId> {
        if let [(target, _)] = self.targets[..] { target.shard() } else { None }
    }

    /// The pipeline's shards in order, each with its number of parts.
    pub(super) fn shards(&self) -> impl Iterator<Item = (GroupId, usize)> {
        self.targets.iter().filter_map(|(target, count)| Some((target.shard()?, *count)))
    }

    /// If the pipeline is a single write on one shard, returns the write's ticket, shard and log encoding.
    pub fn only_write(&self) -> Option<(ReplyTicket, GroupId, &[u8])> {
        let [Request { ticket, kind: Kind::Whole(spec), is_optimistic: false, .. }] = self.requests[..]
        else {
            return None;
        };
        Some((ticket, self.only_shard().filter(|_| spec.is_write())?, &self.commands.bytes))
    }

    /// Whether every request is an ordinary command with its keys on one shard.
    pub fn is_plain(&self) -> bool {
        self.plain_count == self.requests.len()
    }

    /// Whether each request is one command and all are on one shard, so that any prefix of the pipeline may
    /// take effect without the rest.
    pub(super) fn is_divisible_anywhere(&self) -> bool {
        self.only_shard().is_some()
            && self.requests.iter().all(|it| matches!(it.kind, Kind::Whole(_)) && !it.is_optimistic)
    }

    /// Whether an EXEC or an optimistic request names this key.
    pub fn has_script_or_exec_on(&self, key: &[u8]) -> bool {
        let counts = |it: &Request| it.is_optimistic || matches!(it.kind, Kind::Exec(_));
        let flags = self.requests.iter().flat_map(|it| std::iter::repeat_n(counts(it), it.parts));
        // Most parts needn't be decoded.
        let parts = self.commands.parts().zip(flags).filter(|(_, counts)| *counts);
        parts.flat_map(|((_, part), _)| decode_commands(part)).any(|it| it.spec.keys(&it.args).contains(&key))
    }

    /// Whether a command may add an element to a list, sorted set or stream, which clients can block on.
    pub fn has_push(&self) -> bool {
        self.has_push
    }

    /// Whether a command may add an element to a list, sorted set or stream whose key `is_wanted` accepts.
    pub fn pushes_to(&self, is_wanted: impl Fn(&[u8]) -> bool) -> bool {
        self.invocations()
            .any(|(it, _)| may_push(it.spec) && it.spec.keys(&it.args).into_iter().any(&is_wanted))
    }

    /// Whether a request needs an optimistic transaction.
    pub fn has_optimistic(&self) -> bool {
        self.optimistic_flags().any(|is_optimistic| is_optimistic)
    }

    /// Whether some request on keys needs no optimistic transaction.
    pub(crate) fn has_ordinary(&self) -> bool {
        self.optimistic_flags().any(|is_optimistic| !is_optimistic)
    }

    /// For each request on keys, whether the request needs an optimistic transaction.
    pub(crate) fn optimistic_flags(&self) -> impl Iterator<Item = bool> {
        self.requests.iter().filter(|request| request.parts > 0).map(|request| request.is_optimistic)
    }

    /// Whether no request is optimistic, and no command writes.
    pub(super) fn is_read_only(&self) -> bool {
        self.requests.iter().all(|it| !it.is_optimistic && !it.specs().any(Spec::is_write))
    }

    /// The ticket of the first request.
    pub fn first_ticket(&self) -> Option<ReplyTicket> {
        self.requests.first().map(|request| request.ticket)
    }

    /// The start of the pipeline's timeout: the time when the connection's earlier requests had ended.
    pub fn since(&self) -> Time {
        self.since
    }

    /// Appends a command that isn't split. If it `is_optimistic`, `group` is `OPTIMISTIC` or the local group.
    pub fn push(
        &mut self,
        ticket: ReplyTicket,
        is_optimistic: bool,
        group: GroupId,
        invocation: &Invocation<'_>,
    ) {
        self.push_request(Request { ticket, parts: 1, is_optimistic, kind: Kind::Whole(invocation.spec) });
        self.push_part(Target::of(group, is_optimistic), invocation);
    }

    /// Counts the estimated size of a reply. Values of unknown size matter only under a memory cap.
    pub fn expect_reply(&mut self, env: &Env, size: ReadSize) {
        self.expected_reply_bytes = self.expected_reply_bytes.saturating_add(size.bytes);
        self.guessed_values += if env.reply_budget_bytes().is_some() { size.unknown_keys } else { 0 };
    }

    /// Appends a command that is split by shard.
    pub fn push_split(&mut self, ticket: ReplyTicket, invocation: &Invocation<'_>, split: &Split<'_>) {
        let (&Invocation { spec, protocol, .. }, parts) = (invocation, split.groups().count());
        let kind = Kind::Split(Box::new(Merged { spec, protocol, parts, merge: split.merge.clone() }));
        self.push_request(Request { ticket, parts, is_optimistic: false, kind });
        split.parts(invocation).for_each(|(group, part)| self.push_part(Target::Shard(group), &part));
    }

    /// Appends an EXEC with these commands, and their parts in order.
    pub fn push_exec(
        &mut self,
        ticket: ReplyTicket,
        is_optimistic: bool,
        commands: Vec<Queued>,
        parts: &[(GroupId, Invocation<'_>)],
    ) {
        for command in &commands {
            if let Queued::Publish(_, message) = command {
                self.count_message(message);
            }
        }
        self.push_request(Request {
            ticket,
            parts: parts.len(),
            is_optimistic,
            kind: Kind::Exec(commands.into()),
        });
        parts.iter().for_each(|(group, part)| self.push_part(Target::of(*group, is_optimistic), part));
    }

    /// Appends a PUBLISH or SPUBLISH.
    pub fn push_message(&mut self, ticket: ReplyTicket, message: BroadcastRequest) {
        self.count_message(&message);
        let kind = Kind::Publish(Box::new(message));
        self.push_request(Request { ticket, parts: 0, is_optimistic: false, kind });
    }

    /// The number of requests.
    pub(crate) fn len(&self) -> usize {
        self.requests.len()
    }

    /// The total number of the requests' parts.
    pub(crate) fn part_count(&self) -> usize {
        self.targets.iter().map(|(_, count)| count).sum()
    }

    /// Each part, and whether the next part belongs to the same request.
    pub(crate) fn invocations(&self) -> impl Iterator<Item = (Invocation<'_>, bool)> {
        let continues = self.requests.iter().flat_map(|it| (1..=it.parts).map(|nth| nth < it.parts));
        self.commands.decode(|_| true).zip(continues)
    }

    fn push_request(&mut self, request: Request) {
        if self.requests.is_empty() {
            // Room for a typical pipeline, which would otherwise take ten reallocations.
            self.requests.reserve(16);
            self.commands.reserve(16, 1 << 10);
        }
        self.command_count += request.specs().count().max(1);
        self.returning += request.specs().filter(|spec| may_return_data(spec)).count();
        self.plain_count += usize::from(matches!(request.kind, Kind::Whole(_)) && !request.is_optimistic);
        self.has_push |= request.specs().any(may_push);
        self.requests.push(request);
    }

    fn push_part(&mut self, target: Target, part: &Invocation<'_>) {
        self.commands.add(target, std::slice::from_ref(part));
        self.count_part(target);
    }

    fn count_message(&mut self, request: &BroadcastRequest) {
        if let BroadcastRequest::Publish { channel, message, .. } = request {
            self.message_bytes += channel.len() + message.len();
        }
    }

    fn count_part(&mut self, target: Target) {
        match self.targets.binary_search_by_key(&target, |(target, _)| *target) {
            Ok(pos) => self.targets[pos].1 += 1,
            Err(pos) => self.targets.insert(pos, (target, 1)),
        }
    }
}

impl Request {
    /// The request's commands on keys, which excludes published messages.
    fn specs(&self) -> impl Iterator<Item = &'static Spec> {
        let (single, queued) = match &self.kind {
            Kind::Whole(spec) => (Some(*spec), &[][..]),
            Kind::Split(command) => (Some(command.spec), &[][..]),
            Kind::Exec(commands) => (None, &commands[..]),
            Kind::Publish(_) => (None, &[][..]),
        };
        single.into_iter().chain(queued.iter().filter_map(|command| match command {
            Queued::OnKeys(command) => Some(command.spec),
            Queued::Publish(..) => None,
        }))
    }
}

/// Whether a reply means that the commands behind it in its pipeline must not be executed. This is
/// `error_stops_pipeline` for a reply that is already encoded.
#[inline]
pub fn stops_pipeline(reply: &[u8]) -> bool {
    reply.first() == Some(&b'-')
        && [&b"-TRYAGAIN "[..], b"-NOQUORUM ", b"-UNKNOWN "].iter().any(|code| reply.starts_with(code))
}

/// The error for the commands that follow a command whose `reply` stopped the pipeline.
pub fn error_behind(reply: &[u8]) -> RequestError {
    error_following(&RequestError::from_resp(Bytes::copy_from_slice(reply)))
}

/// Whether a request's error means that the requests behind it in its pipeline must not be executed.
pub(crate) fn error_stops_pipeline(error: &RequestError) -> bool {
    error.is_retryable() || error.is_no_quorum() || error.is_unknown()
}

/// The error for the requests that follow a request whose `error` stopped the pipeline. NOQUORUM is passed
/// on, so that a client that switches nodes after NOQUORUM does so for these requests too.
pub(crate) fn error_following(error: &RequestError) -> RequestError {
    if error.is_repeated() {
        // The later commands are dispatched again, together with the command that stopped the pipeline.
        return error.clone();
    }
    RequestError::Other(Bytes::from_static(if error.is_no_quorum() {
        b"-NOQUORUM not executed: an earlier command of its pipeline reached no majority; retry them in order\r\n"
    } else {
        b"-TRYAGAIN not executed: an earlier command of its pipeline failed; retry them in order\r\n"
    }))
}

/// Estimates whether a command's reply may be much larger than the command.
fn may_return_data(spec: &Spec) -> bool {
    if spec.flags.has(Flags::DENYOOM) {
        matches!(spec.id, id::GETSET | id::LMOVE | id::RPOPLPUSH | id::SORT)
    } else {
        !matches!(spec.id, id::DEL | id::UNLINK | id::EXPIRE | id::PEXPIRE)
    }
}

fn may_push(spec: &Spec) -> bool {
    matches!(spec.group, Group::List | Group::SortedSet | Group::Stream) && spec.flags.has(Flags::DENYOOM)
}

/// Whether a command may remove an element that was just added. LTRIM doesn't count: it isn't meant to remove
/// new elements, and a producer that trims after each push must not pay a round for each push.
pub fn takes_elements(spec: &Spec) -> bool {
    match spec.group {
        Group::List | Group::SortedSet if spec.flags.has(Flags::DENYOOM) => {
            matches!(spec.id, id::LMOVE | id::BLMOVE | id::RPOPLPUSH | id::BRPOPLPUSH)
        }
        Group::List | Group::SortedSet => spec.is_write() && spec.id != id::LTRIM,
        _ => matches!(spec.id, id::DEL | id::UNLINK | id::RENAME | id::RENAMENX | id::MOVE),
    }
}
