//! The state that all replicas share, and the `Context` in which a replica runs.
//!
//! A replica calls no layer above it. It replies to a local client through the `ReplySink`, and leaves every
//! other result in one of the queues here.

use crate::memory::Memory;
use crate::observers::Observers;
use crate::peers::leaders::LeaderHints;
use crate::per_group::{GroupSet, Totals};
use base::{GroupId, NodeId, OrdMap, OrdSet, SessionId, Time};
use bytes::Bytes;
use env::request::{Outcome, Waiter};
use env::trace::propagation::SpanId;
use env::wire::{ForwardReply, ForwardResult, PeerMessage, REPLY_BYTES_MAX, TxnMessage};
use env::{Env, Io, ReplySink};
use shard::workspace::read_set;
use std::collections::VecDeque;

/// The components that all replicas use, and the queues in which they leave their results.
#[derive(Debug, Default)]
pub(crate) struct Shared {
    /// No group begins a snapshot before this time, because the last snapshot ran out of disk space.
    pub(crate) snapshot_retry_at: Time,
    pub(crate) leaders: LeaderHints,
    pub(crate) observers: Observers,
    /// The groups in which something has happened since the last tick.
    pub(crate) woken: GroupSet,
    /// The size of each replica's backlog, as of the last tick that looked at it.
    pub(crate) backlog_bytes: Totals,
    /// Results waiting to be dispatched to their waiters.
    pub(crate) completions: VecDeque<(GroupId, Waiter, Outcome)>,
    /// Whether `completions` holds requests that a local replica couldn't propose. They must be resubmitted
    /// before newer requests.
    pub(crate) has_requeued: bool,
    /// When the last renewal of the locks of a long script or a large commit ends.
    pub(crate) long_locks_until: base::Time,
    /// The new shards that depend on local replicas.
    pub(crate) children: crate::groups::children::Children,
    /// Groups that must be flushed.
    pub(crate) dirty: Vec<GroupId>,
    /// Whether the node has stopped answering LOADING, and so knows settings such as the event classes.
    pub(crate) is_loaded: bool,
    /// The thresholds by which OBJECT ENCODING names encodings.
    pub(crate) encodings: keyspace::Encodings,
    /// The memory usage and limits of this node's replicas.
    pub(crate) memory: Memory,
    /// Blocked clients of this node that a local leader has woken.
    pub(crate) wakeups: Vec<u64>,
    /// The groups whose open batch has new pushes for blocked consumers.
    pub(crate) pushing: OrdSet<GroupId>,
    /// The digests that this node has asked its own replicas for.
    pub(crate) own_digests: Vec<env::wire::digests::Digests>,
    /// Reads whose log position has been applied, but which first yield to other clients to be served at that
    /// position.
    pub(crate) deferred_reads: Vec<(GroupId, DeferredRead)>,
    /// The forwarded reads that run on another thread, by group, session and request id.
    pub(crate) long_reads: OrdSet<(GroupId, SessionId, u64)>,
    /// For each gateway, the last group that had a turn when its link was drained.
    pub(crate) last_resumed: OrdMap<NodeId, GroupId>,
    /// Two-phase commit messages waiting to be delivered.
    pub(crate) txn_messages: VecDeque<TxnMessage>,
    pub(crate) served_reads: crate::replica::large_parts::ServedReads,
    /// Whether this node may lead a shard whose time is far ahead of the clocks.
    pub(crate) has_time_ahead: bool,
    /// Whether it is known that no continuous backup needs the applied entries.
    pub(crate) skips_backlog: bool,
    pub(crate) searches: crate::indexes::Searches,
    pub(crate) values: crate::values::Values,
    pub(crate) confirmations: crate::confirmations::Confirmations,
    pub(crate) follower_reads: crate::follower_reads::FollowerReads,
    /// The log index of the catalog that this node's view reflects.
    pub(crate) catalog_index: base::Index,
}

/// A replica's context for one call: the environment, the clients and the shared state.
pub(crate) struct Context<'a> {
    /// I/O, time and randomness.
    pub(crate) env: &'a mut Env,
    /// The reply queues of this node's clients.
    pub(crate) replies: &'a mut dyn ReplySink,
    /// The state that the replicas share.
    pub(crate) shared: &'a mut Shared,
}

/// A read to be tried again: its waiter, its query, and how many more times it may yield to others.
pub(crate) type DeferredRead = (Waiter, Bytes, u8);

impl Shared {
    /// The context for calls into replicas.
    #[inline]
    pub(crate) fn context<'a>(&'a mut self, io: &'a mut Io) -> Context<'a> {
        Context { env: io.env, replies: io.replies, shared: self }
    }

    /// Replies to a request that another node has forwarded.
    fn send_reply(&mut self, env: &mut Env, group: GroupId, session: SessionId, id: u64, outcome: Outcome) {
        if env.tracer().is_on() {
            env.send_trace_events(group, SpanId::Request { session, id }, true);
        }
        let result = match outcome {
            Outcome::Done(reply) if reply.len() > REPLY_BYTES_MAX => {
                ForwardResult::Rejected(reply_too_long(env.me(), reply.len()))
            }
            Outcome::Done(reply) => ForwardResult::Done(reply),
            Outcome::Fetched(result) => match result.encode() {
                Some(result) => ForwardResult::Done(result.into()),
                None => ForwardResult::Rejected(read_set::too_large()),
            },
            Outcome::Rejected(error) => ForwardResult::Rejected(error.to_resp()),
            Outcome::NotLeader(_) => ForwardResult::NotLeader(self.leaders.fresh_leader(env, group)),
            Outcome::OutOfOrder => ForwardResult::OutOfOrder,
            Outcome::Unknown => ForwardResult::Unknown,
        };
        env.send(session.node, &PeerMessage::Reply(ForwardReply { group, session, id, result }));
    }
}

impl Context<'_> {
    /// Delivers the outcome of an operation of `group` to its waiter.
    pub(crate) fn complete(&mut self, group: GroupId, waiter: Waiter, outcome: Outcome) {
        match (waiter, outcome) {
            (Waiter::None, _) => {}
            (Waiter::Client(ticket), Outcome::Done(reply)) => self.replies.reply(ticket, &reply),
            // A command that must be routed again is queued instead, because its dispatch must return first.
            (Waiter::Client(ticket), Outcome::Rejected(error)) if !error.is_repeated() => {
                self.replies.reply(ticket, &error.to_resp())
            }
            (Waiter::Forwarded { session, id }, outcome) if session != self.env.session() => {
                self.shared.send_reply(self.env, group, session, id, outcome);
            }
            (waiter, outcome) => self.shared.completions.push_back((group, waiter, outcome)),
        }
    }

    /// Like `complete` with `Outcome::Done`, but avoids a copy of the reply for a local client.
    #[inline]
    pub(crate) fn complete_done(&mut self, group: GroupId, waiter: Waiter, reply: &[u8]) {
        match waiter {
            Waiter::None => {}
            Waiter::Client(ticket) => self.replies.reply(ticket, reply),
            waiter => self.complete(group, waiter, Outcome::Done(Bytes::copy_from_slice(reply))),
        }
    }
}

/// The error that replaces a reply too long for a peer frame.
fn reply_too_long(leader: NodeId, bytes: usize) -> Bytes {
    Bytes::from(format!(
        "-ERR the reply has {bytes} bytes, and one node passes on at most {REPLY_BYTES_MAX} to another (reply-bytes-max): ask for less at \
         once, or ask node {leader}, which leads this shard. The command was executed\r\n"
    ))
}
