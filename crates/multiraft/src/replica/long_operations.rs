//! Hands long operations to another thread, so that the node's other shards go on
//! (`docs/decisions/0036-long-operations.md`).
//!
//! A long read sees its keys as they were when it was forked, and holds nothing up. A long write pauses its
//! shard: the write's entry and all later entries stay unapplied until the fork has run.
//!
//! Invariant: a paused shard serves no read. The paused entry may be one part of a one-phase commit or of a
//! pipeline, whose other parts are visible already.

use super::Replica;
use crate::forward::without_attempt;
use crate::groups::MultiRaft;
use crate::shared::Context;
use crate::values::Purpose;
use base::codec::{Decode, Encode};
use base::{Duration, Entry, GroupId, NodeId, Time, UnixMillis};
use bytes::Bytes;
use env::Io;
use env::api::{LongOperation, LongWork, ValueTask};
use env::request::{Outcome, Waiter};
use env::wire::PeerMessage;
use env::wire::digests::Digests;
use env::wire::indexes::PinAnswer;
use raft::Raft;
use search::wire::{Answer, Question, Subject};
use shard::StateMachine;
use shard::errors::RequestError;
use shard::op::DigestRequest;
use shard::state_machine::fork::Fork;

/// A long write extends timeouts once it has paused its shard for this long. A shorter pause fits into
/// `request-timeout`.
const HELD_UP_AFTER: Duration = Duration::from_secs(1);

impl Replica {
    /// Whether a long write has paused this shard for so long that timeouts should allow for it.
    pub(crate) fn is_held_up(&self, now: Time) -> bool {
        // Entries also wait for a backup's barrier, and for the disk. Those waits don't extend timeouts.
        let is_forked =
            self.is_applying() && self.pause != super::pause::Pause::Blocking && !self.split.awaits_disk;
        is_forked && !self.values.is_waiting() && now.since(self.forked_at) >= HELD_UP_AFTER
    }

    /// Starts the long write that begins `entry`, if there is one. Returns whether the entry must wait.
    #[inline]
    pub(super) fn start_long_write(&mut self, cx: &mut Context, entry: &Entry) -> bool {
        let Some(fork) = self.machine.fork_entry(entry, cx.env.config().inline_work_bytes_max) else {
            return false;
        };
        base::mark!("long_write_forked");
        self.forked_at = cx.env.now();
        cx.env.emit(LongWork::Write(entry.index, fork).into_effect(self.group));
        true
    }
}

/// Starts a long read, unless it is running already.
pub(crate) fn start_long_read(cx: &mut Context, group: GroupId, waiter: Waiter, work: LongWork) {
    if announce_long_read(cx, group, waiter) {
        base::mark!("long_read_forked");
        cx.env.emit(work.into_effect(group));
    }
}

/// Tells a gateway that its read has been forked. Returns false if the read was forked before, which happens
/// because a gateway resends reads that take long.
pub(crate) fn announce_long_read(cx: &mut Context, group: GroupId, waiter: Waiter) -> bool {
    if let Waiter::Forwarded { session, id } = waiter {
        if !cx.shared.long_reads.insert((group, session, without_attempt(id))) {
            cx.shared.confirmations.forget_attempt(group, waiter);
            return false;
        }
        cx.env.send(session.node, &PeerMessage::ReadStarted { group, session, id });
    }
    true
}

pub(crate) fn send_digests(cx: &mut Context, asker: NodeId, id: u64, fork: Fork) {
    match (Digests { id, page: fork.into_page() }) {
        digests if asker == cx.env.me() => cx.shared.own_digests.push(digests),
        digests => cx.env.send(asker, &PeerMessage::Digests(digests)),
    }
}

pub(crate) fn end_long_read(cx: &mut Context, group: GroupId, waiter: Waiter, outcome: Outcome) {
    if let Waiter::Forwarded { session, id } = waiter {
        cx.shared.long_reads.remove(&(group, session, without_attempt(id)));
    }
    cx.complete_long_read(group, waiter, outcome);
}

/// Whether a search's question is about a pinned fork. The answer to such a question is the same under any
/// leader, so it needs no confirmation.
pub(super) fn asks_pinned_fork(question: Bytes) -> bool {
    Question::from_bytes(question)
        .is_ok_and(|it| matches!(it.subject, Subject::Statistics(..) | Subject::Rows(..)))
}

/// Answers a search's question. Returns `None` if the answer takes long, and another thread computes it.
pub(super) fn answer_search(
    machine: &mut StateMachine,
    cx: &mut Context,
    group: GroupId,
    waiter: Waiter,
    question: Bytes,
    time: UnixMillis,
) -> Option<Outcome> {
    // Ignore a resent question: its first attempt has taken the pin, and is still running.
    if matches!(waiter, Waiter::Forwarded { session, id } if cx.shared.long_reads.contains(&(group, session, without_attempt(id))))
    {
        cx.shared.confirmations.forget_attempt(group, waiter);
        return None;
    }
    let Ok(question) = Question::from_bytes(question) else {
        return Some(Outcome::Rejected(RequestError::UnknownReply));
    };
    let needs_count = matches!(question.subject, Subject::Status(_))
        && cx.shared.searches.is_established(question.index)
        && !cx.shared.memory.lacks_index_memory(cx.env);
    let answer = match machine.answer_search(question, time) {
        // Programs name new keys by the number of documents, so that number must not fall during a rebuild.
        Ok(Answer::Status(status)) if needs_count && status.is_listing() => Answer::Retry.to_bytes(),
        Ok(answer) => answer.to_bytes(),
        Err(work) => match cx.shared.try_search(cx.env, *work) {
            Ok(answer) => answer,
            Err(task) => {
                start_long_read(cx, group, waiter, LongWork::Search(waiter, task));
                return None;
            }
        },
    };
    Some(Outcome::Done(answer))
}

impl MultiRaft {
    /// Handles a long operation that has run.
    pub fn handle_long_operation(&mut self, io: &mut Io, LongOperation { group, work }: LongOperation) {
        let cx = &mut self.shared.context(io);
        match work {
            LongWork::Read(waiter, fork) => {
                end_long_read(cx, group, waiter, Outcome::Done(fork.into_reply()))
            }
            LongWork::Search(waiter, task) => {
                end_long_read(cx, group, waiter, Outcome::Done(task.into_output()))
            }
            LongWork::Pin(asker, id, task) => {
                let answer = PinAnswer { id, has_pin: true, answer: task.into_output() };
                self.indexer().answer_pin(io, asker, answer)
            }
            LongWork::Digests(asker, id, fork) => send_digests(cx, asker, id, *fork),
            LongWork::Values(id, task) => self.cold_values().handle_task(io, id, task),
            LongWork::Write(index, fork) => {
                // A snapshot may have replaced the state meanwhile.
                let is_next = |it: &&mut Replica| it.unapplied.front().is_some_and(|it| it.index == index);
                if let Some(replica) = self.replicas.get_mut(group).filter(is_next) {
                    replica.machine.set_fork(fork);
                    replica.resume_apply(cx);
                }
            }
        }
    }
}

/// Starts to compute the digests that the last entry has asked for.
pub(super) fn start_digests(
    group: GroupId,
    raft: &mut Raft,
    machine: &mut StateMachine,
    cx: &mut Context,
    request: DigestRequest,
) {
    // Without a leader, the log is being replayed, and the request is old.
    let Some(fork) = raft.leader().and_then(|_| machine.fork_digests(request)) else { return };
    match machine.keyspace().and_then(|keyspace| fork.cold_values(keyspace)) {
        Some(load) => {
            let purpose = Purpose::Digests(request.asker, request.id);
            cx.shared.values.start(cx.env, group, purpose, ValueTask::Digests(load, fork));
        }
        None => cx.env.emit(LongWork::Digests(request.asker, request.id, fork).into_effect(group)),
    }
    // Followers would otherwise apply the entry only with the next heartbeat.
    cx.env.peers().keys().for_each(|node| raft.announce_commit(*node));
}
