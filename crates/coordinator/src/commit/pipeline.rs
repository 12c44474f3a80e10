//! Commands that one connection has sent together, committed as one transaction so that they take effect in
//! order at the cost of one round (`docs/decisions/0033-pipeline-order.md`).
//!
//! The client asked for order, not for atomicity. So a pipeline that is rejected because of some of its
//! commands is divided, and the pieces are committed one after the other.

use super::batch::Commands;
use crate::split::{Merge, Replies, Split, merge};
use base::{GroupId, Time};
use bytes::Bytes;
use command::{Flags, Spec, id};
use env::request::ReplyTicket;
use env::wire::broadcast::BroadcastRequest;
use resp::Protocol;
use shard::errors::RequestError;
use shard::op::Invocation;
use smallvec::SmallVec;

/// A pipeline is full at this many bytes, and a larger command joins none.
pub const BYTES_MAX: usize = 1 << 20;

/// A pipeline is full at this many commands: a shard executes its part without a pause.
const COMMANDS_MAX: usize = 4096;

/// A pipeline is full at this many commands that may return data, such as reads and pops. Every replica
/// computes their replies, and they travel in one message.
const RETURNING_MAX: usize = 512;

/// A connection's consecutive commands.
#[derive(Debug, Default)]
pub struct Pipeline {
    steps: Vec<Step>,
    /// One part for each command and shard, in the order of `steps`.
    pub(super) commands: Commands,
    /// The number of parts on each shard, in shard order.
    pub(super) shards: SmallVec<[(GroupId, usize); 16]>,
    /// The number of commands that may return data.
    returning: usize,
    /// The total size of the messages to publish.
    message_bytes: usize,
}

/// One command.
#[derive(Debug)]
struct Step {
    ticket: ReplyTicket,
    /// The number of its parts in `Pipeline::commands`.
    parts: usize,
    kind: StepKind,
}

#[derive(Debug)]
enum StepKind {
    /// A command on one shard.
    Whole(&'static Spec),
    /// A command that is split by shard.
    Split(&'static Spec, Box<(Protocol, Merge)>),
    /// A message, which is published once the commands before it have committed.
    Publish(Box<(Protocol, BroadcastRequest)>),
}

/// The result of one command of a pipeline.
#[derive(Debug)]
pub enum StepResult<'a> {
    /// The command has ended.
    Reply {
        /// The client's reply.
        reply: &'a [u8],
        /// The command in log encoding, if it was executed on one shard.
        command: Option<&'a [u8]>,
    },
    /// The message is due.
    Publish(Protocol, BroadcastRequest),
}

impl Pipeline {
    /// Whether it has no command.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.steps.is_empty()
    }

    /// Whether it takes no more commands.
    #[inline]
    pub fn is_full(&self) -> bool {
        self.steps.len() >= COMMANDS_MAX
            || self.returning >= RETURNING_MAX
            || self.commands.bytes.len() + self.message_bytes >= BYTES_MAX
    }

    /// Its shard, if it has exactly one.
    #[inline]
    pub fn only_shard(&self) -> Option<GroupId> {
        if let [(group, _)] = self.shards[..] { Some(group) } else { None }
    }

    /// The ticket, shard and log encoding of its command, if that is a single one on one shard.
    pub fn only_command(&self) -> Option<(ReplyTicket, GroupId, &[u8])> {
        let [Step { ticket, kind: StepKind::Whole(_), .. }] = self.steps[..] else { return None };
        Some((ticket, self.only_shard()?, &self.commands.bytes))
    }

    /// Whether every command has its keys on one shard, and none publishes.
    pub fn is_plain(&self) -> bool {
        self.steps.iter().all(|step| matches!(step.kind, StepKind::Whole(_)))
    }

    /// Appends a command whose keys are on one shard.
    pub fn push(&mut self, ticket: ReplyTicket, group: GroupId, invocation: &Invocation<'_>) {
        self.push_step(Step { ticket, parts: 1, kind: StepKind::Whole(invocation.spec) });
        self.commands.add(group, std::slice::from_ref(invocation));
        self.count_part(group);
    }

    /// Appends a command that is split by shard.
    pub fn push_split(&mut self, ticket: ReplyTicket, invocation: &Invocation<'_>, split: &Split<'_>) {
        let kind = StepKind::Split(invocation.spec, Box::new((invocation.protocol, split.merge.clone())));
        self.push_step(Step { ticket, parts: split.groups().count(), kind });
        for (group, part) in split.parts(invocation) {
            self.commands.add(group, &[part]);
            self.count_part(group);
        }
    }

    /// Appends a PUBLISH or SPUBLISH.
    pub fn push_message(&mut self, ticket: ReplyTicket, protocol: Protocol, request: BroadcastRequest) {
        if let BroadcastRequest::Publish { channel, message, .. } = &request {
            self.message_bytes += channel.len() + message.len();
        }
        self.push_step(Step { ticket, parts: 0, kind: StepKind::Publish(Box::new((protocol, request))) });
    }

    /// Visits each command in order, given the shards' replies or the error that they all share.
    pub fn for_each_result(
        self,
        mut replies: Result<Replies<'_>, &RequestError>,
        mut visit: impl FnMut(ReplyTicket, StepResult<'_>),
    ) {
        let (mut parts, mut merged) = (self.commands.parts(), Vec::new());
        for Step { ticket, parts: count, kind } in self.steps {
            let replies = match &mut replies {
                Ok(replies) => replies,
                Err(error) => {
                    visit(ticket, StepResult::Reply { reply: &error.to_resp(), command: None });
                    continue;
                }
            };
            match kind {
                StepKind::Whole(_) => {
                    let (group, command) = parts.next().expect("every command has its parts");
                    visit(ticket, StepResult::Reply { reply: replies.next(group), command: Some(command) });
                }
                StepKind::Split(spec, how) => {
                    let own = parts.by_ref().take(count).map(|(group, _)| (group, replies.next(group)));
                    merged.clear();
                    merge(&how.1, spec, how.0, &own.collect::<SmallVec<[_; 16]>>(), 0, &mut merged);
                    visit(ticket, StepResult::Reply { reply: &merged, command: None });
                }
                StepKind::Publish(message) => visit(ticket, StepResult::Publish(message.0, message.1)),
            }
        }
    }

    /// The number of commands.
    pub(super) fn len(&self) -> usize {
        self.steps.len()
    }

    /// The ticket of the first command.
    pub(super) fn first_ticket(&self) -> Option<ReplyTicket> {
        self.steps.first().map(|step| step.ticket)
    }

    /// When the first command arrived.
    pub(super) fn since(&self) -> Time {
        self.first_ticket().map_or(Time::ZERO, |ticket| ticket.since())
    }

    /// Divides a pipeline that wasn't executed into the commands that get `error` as their reply, and the
    /// pieces to commit in its place.
    pub(super) fn divide(self, error: &RequestError) -> (Option<Self>, Vec<Self>) {
        let grows = |step: &Step| step.spec().is_some_and(|spec| spec.flags.has(Flags::DENYOOM));
        // As in Redis, the commands that add no data are executed when memory is full.
        if error.is_out_of_memory() && self.steps.iter().any(grows) {
            let (rejected, rest) = self.partition(|_, step| grows(step));
            return (Some(rejected), Some(rest).into_iter().filter(|rest| !rest.is_empty()).collect());
        }
        if self.len() == 1 || !concerns_some_commands(error) {
            return (Some(self), Vec::new());
        }
        base::mark!("pipeline_halved");
        let half = self.len() / 2;
        (None, <[Self; 2]>::from(self.partition(|position, _| position < half)).into())
    }

    /// The commands that satisfy the predicate, and the others.
    fn partition(self, predicate: impl Fn(usize, &Step) -> bool) -> (Self, Self) {
        let (mut chosen, mut others) = (Self::default(), Self::default());
        let mut parts = self.commands.parts();
        for (position, step) in self.steps.into_iter().enumerate() {
            let to = if predicate(position, &step) { &mut chosen } else { &mut others };
            for (group, command) in parts.by_ref().take(step.parts) {
                to.commands.add_encoded(group, command);
                to.count_part(group);
            }
            to.push_step(step);
        }
        (chosen, others)
    }

    fn push_step(&mut self, step: Step) {
        if self.steps.is_empty() {
            // Room for a typical pipeline, which would otherwise take ten reallocations.
            self.steps.reserve(16);
            self.commands.reserve(16, 1 << 10);
        }
        self.returning += usize::from(step.spec().is_some_and(may_return_data));
        self.steps.push(step);
    }

    fn count_part(&mut self, group: GroupId) {
        match self.shards.binary_search_by_key(&group, |(group, _)| *group) {
            Ok(pos) => self.shards[pos].1 += 1,
            Err(pos) => self.shards.insert(pos, (group, 1)),
        }
    }
}

impl Step {
    /// The command, unless it publishes.
    fn spec(&self) -> Option<&'static Spec> {
        match self.kind {
            StepKind::Whole(spec) | StepKind::Split(spec, _) => Some(spec),
            StepKind::Publish(_) => None,
        }
    }
}

/// Whether a reply means that the commands behind it in its pipeline must not be executed.
#[inline]
pub fn stops_pipeline(reply: &[u8]) -> bool {
    reply.first() == Some(&b'-')
        && [&b"-TRYAGAIN "[..], b"-NOQUORUM ", b"-UNKNOWN "].iter().any(|code| reply.starts_with(code))
}

/// The error for the commands behind one whose reply stopped the pipeline. A client that changes nodes after
/// NOQUORUM should do so for them too.
pub fn error_behind(reply: &[u8]) -> RequestError {
    if reply == RequestError::Swapped.to_resp() {
        // They are routed again with it.
        return RequestError::Swapped;
    }
    RequestError::Other(Bytes::from_static(if reply.starts_with(b"-NOQUORUM ") {
        b"-NOQUORUM not executed: an earlier command of its pipeline reached no majority; retry them in order\r\n"
    } else {
        b"-TRYAGAIN not executed: an earlier command of its pipeline failed; retry them in order\r\n"
    }))
}

/// Whether a command's reply may be much larger than the command. It is an estimate.
fn may_return_data(spec: &Spec) -> bool {
    if spec.flags.has(Flags::DENYOOM) {
        matches!(spec.id, id::GETSET | id::LMOVE | id::RPOPLPUSH | id::SORT)
    } else {
        !matches!(spec.id, id::DEL | id::UNLINK | id::EXPIRE | id::PEXPIRE)
    }
}

/// Whether a rejection may be due to only some of the commands, or to the size of all their replies.
fn concerns_some_commands(error: &RequestError) -> bool {
    match error {
        RequestError::DatabaseGone
        | RequestError::LeaderDiskFull
        | RequestError::MajorityDisksFull
        | RequestError::UnknownTime => true,
        RequestError::Other(_) => error.is_retryable(),
        _ => false,
    }
}
