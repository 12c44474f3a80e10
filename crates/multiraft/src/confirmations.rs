//! Holds the results of a leader's reads until its leadership is confirmed
//! (`docs/decisions/0061-reads-without-clocks.md`).
//!
//! A leader executes every read at once, whether or not it has a lease. Without a lease, `Context::confirm`
//! names a round of heartbeats, and the result waits here for that round. If the leader is deposed first, the
//! result is discarded and the read is repeated.
//!
//! Invariant: a group's results leave in the order of their rounds, and so in the order of their reads.

use crate::follower_reads::cuts::CutResult;
use crate::groups::{MultiRaft, Replicas};
use crate::replica::Replica;
use crate::shared::Context;
use crate::submit::LocalRead;
use base::{GroupId, NodeId, OrdMap, Time};
use bytes::Bytes;
use env::Env;
use env::request::{Outcome, ReplyTicket, Request, Waiter};
use env::wire::TxnMessage;
use env::wire::reads::RequestId;
use raft::{Raft, Round};
use shard::errors::RequestError;
use std::collections::VecDeque;
use std::ops::Range;
use twophase::{ReadId, Rejection, Reply, ReplyBody, Requester};

/// The held results of all groups.
#[derive(Debug, Default)]
pub(crate) struct Confirmations {
    /// Indexed by group.
    groups: Vec<GroupRounds>,
    /// The held forks of searches, by id. A search needs a confirmed round of each of its shards.
    forks: OrdMap<u64, HeldForks>,
    last_forks_id: u64,
}

#[derive(Debug, Default)]
struct GroupRounds {
    /// The last round that a read has asked for. `ended` is the last round that has ended.
    requested: Round,
    ended: Round,
    /// The latest rounds that were confirmed without a failure in between.
    confirmed: Range<u64>,
    held: VecDeque<Held>,
    /// The number of held reads that have no outcome yet.
    running: usize,
    /// The reads that were given up while they ran on another thread. Their outcomes must be dropped on
    /// arrival.
    abandoned: Vec<Waiter>,
}

#[derive(Debug)]
struct Held {
    round: Round,
    since: Time,
    result: HeldResult,
}

/// A result that waits for a round of heartbeats.
#[derive(Debug)]
pub(crate) enum HeldResult {
    /// A read. `outcome` is `None` while the read is running.
    Read { waiter: Waiter, query: Bytes, outcome: Option<Outcome> },
    /// The replies to consecutive reads of a local client. The client's connection keeps the replies.
    Replies(ReplyTicket),
    /// One shard's share of `Confirmations::forks`.
    Forks(u64),
    /// A follower's request for a grant. The grant's point is taken after the round, so that the follower
    /// doesn't apply entries beyond the point in the meantime.
    Grant(NodeId, RequestId),
    /// The validation of a cross-shard read's window.
    Validation(Requester, ReadId),
}

#[derive(Debug)]
struct HeldForks {
    waiter: Waiter,
    rounds_left: usize,
    result: CutResult,
}

/// How the wait for a round has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    Confirmed,
    Deposed,
    TimedOut,
}

impl Confirmations {
    #[inline]
    fn of(&mut self, group: GroupId) -> &mut GroupRounds {
        let at = group.0 as usize;
        if self.groups.len() <= at {
            self.groups.resize_with(at + 1, GroupRounds::default);
        }
        &mut self.groups[at]
    }

    /// Whether a group's `round` has ended, so that no result waits for it any more.
    #[inline]
    pub(crate) fn has_ended(&mut self, group: GroupId, round: Round) -> bool {
        round <= self.of(group).ended
    }

    /// Holds a result until `round` has ended.
    #[inline]
    pub(crate) fn hold(&mut self, env: &Env, group: GroupId, round: Round, result: HeldResult) {
        let rounds = self.of(group);
        rounds.running += usize::from(matches!(result, HeldResult::Read { outcome: None, .. }));
        // Keep the order of rounds: a read that has waited for its place in the log has an earlier round than
        // the reads that were held in the meantime.
        let later = rounds.held.iter().rev().take_while(|held| held.round > round).count();
        rounds.held.insert(rounds.held.len() - later, Held { round, since: env.now(), result });
    }

    /// Holds the forks of a search until the round of each of their shards is confirmed.
    pub(crate) fn hold_forks(
        &mut self,
        env: &Env,
        waiter: Waiter,
        result: CutResult,
        rounds: &[(GroupId, Round)],
    ) {
        self.last_forks_id += 1;
        self.forks.insert(self.last_forks_id, HeldForks { waiter, rounds_left: rounds.len(), result });
        for (group, round) in rounds {
            self.hold(env, *group, *round, HeldResult::Forks(self.last_forks_id));
        }
    }

    /// Forgets a held read that wasn't started, because an earlier attempt of the same read is still running.
    pub(crate) fn forget_attempt(&mut self, group: GroupId, waiter: Waiter) {
        let rounds = self.of(group);
        if let Some(at) = rounds.find_running(waiter) {
            rounds.held.remove(at);
            rounds.running -= 1;
        }
    }
}

impl GroupRounds {
    /// The position of the waiter's latest held read that has no outcome yet.
    #[inline]
    fn find_running(&self, waiter: Waiter) -> Option<usize> {
        let is_it = |held: &Held| matches!(held.result, HeldResult::Read { waiter: own, outcome: None, .. } if own == waiter);
        (self.running > 0).then(|| self.held.iter().rposition(is_it))?
    }
}

/// The time at which a leader's lease must hold, or `None` if reads may not rely on leases.
#[inline]
pub(crate) fn lease_time(env: &Env) -> Option<Time> {
    let config = env.config();
    (config.lease_reads || base::bug!(config.bugs.reads.always_trusts_lease)).then(|| env.now())
}

/// The gateway of a forwarded read, and the size of the result that the gateway will get.
#[inline]
fn forwarded_bytes(waiter: Waiter, outcome: &Outcome) -> Option<(NodeId, u64)> {
    let (Waiter::Forwarded { session, .. }, Outcome::Done(result)) = (waiter, outcome) else { return None };
    Some((session.node, result.len() as u64))
}

impl Context<'_> {
    /// Begins to confirm the leadership for a read that is taken now. Returns the round that the result must
    /// wait for, or `None` if the read needs no round.
    #[inline]
    pub(crate) fn confirm(&mut self, group: GroupId, raft: &mut Raft) -> Option<Round> {
        let Some(round) = raft.confirm_read(lease_time(self.env)) else {
            self.env.counters_mut().lease_reads += 1;
            return None;
        };
        self.env.counters_mut().read_index_reads += 1;
        if std::mem::replace(&mut self.shared.confirmations.of(group).requested, round) != round {
            self.shared.dirty.push(group);
        }
        Some(round)
    }

    /// Registers a read that has asked for `round`. Call this before the read is executed. Returns false if
    /// the round has failed: the read has then failed too, and must not be executed. Otherwise the caller
    /// must end the read with `complete_read`.
    #[inline]
    pub(crate) fn begin_read(&mut self, group: GroupId, round: Round, waiter: Waiter, query: &Bytes) -> bool {
        let confirmations = &mut self.shared.confirmations;
        if !confirmations.has_ended(group, round) {
            let read = HeldResult::Read { waiter, query: query.clone(), outcome: None };
            confirmations.hold(self.env, group, round, read);
        } else if !confirmations.of(group).confirmed.contains(&round.0) {
            // Don't hand the read back: the next leader may already have answered its client's later
            // commands.
            self.complete(group, waiter, Outcome::NotLeader(None));
            return false;
        }
        true
    }

    /// Delivers the outcome of a read, or keeps it until the read's round has ended.
    #[inline]
    pub(crate) fn complete_read(&mut self, group: GroupId, waiter: Waiter, result: Outcome) {
        let rounds = self.shared.confirmations.of(group);
        match rounds.find_running(waiter).map(|at| &mut rounds.held[at].result) {
            Some(HeldResult::Read { outcome, .. }) => {
                if let Some((gateway, bytes)) = forwarded_bytes(waiter, &result) {
                    self.env.hold_reply(gateway, bytes);
                }
                (*outcome, rounds.running) = (Some(result), rounds.running - 1)
            }
            _ => self.complete(group, waiter, result),
        }
    }

    /// Like `complete_read`, for a read that has run on another thread and may have been given up meanwhile.
    pub(crate) fn complete_long_read(&mut self, group: GroupId, waiter: Waiter, outcome: Outcome) {
        let abandoned = &mut self.shared.confirmations.of(group).abandoned;
        match abandoned.iter().position(|it| *it == waiter) {
            Some(at) => _ = abandoned.swap_remove(at),
            None => self.complete_read(group, waiter, outcome),
        }
    }

    /// Hands a read back to be repeated, because its leader was deposed. A local client's read goes back to
    /// the connection, because only the connection knows the client's later commands.
    fn repeat_read(&mut self, group: GroupId, waiter: Waiter, query: Bytes) {
        base::mark!("unconfirmed_read_repeated");
        match waiter {
            Waiter::Client(ticket) => self.replies.repeat_reads(ticket),
            _ => self.complete(group, waiter, Outcome::NotLeader(Some(Request::Read(query)))),
        }
    }

    fn end_held_read(
        &mut self,
        group: GroupId,
        waiter: Waiter,
        query: Bytes,
        outcome: Option<Outcome>,
        verdict: Verdict,
    ) {
        if outcome.is_none() {
            let rounds = self.shared.confirmations.of(group);
            rounds.running -= 1;
            rounds.abandoned.extend((verdict != Verdict::Confirmed).then_some(waiter));
        }
        let forwarded = outcome.as_ref().and_then(|outcome| forwarded_bytes(waiter, outcome));
        let was_full = forwarded.is_some_and(|(gateway, _)| self.env.is_link_full(gateway));
        match verdict {
            Verdict::Confirmed => {
                outcome.into_iter().for_each(|outcome| self.complete(group, waiter, outcome))
            }
            Verdict::Deposed => self.repeat_read(group, waiter, query),
            Verdict::TimedOut => self.complete(group, waiter, Outcome::Rejected(RequestError::TimedOut)),
        }
        forwarded.into_iter().for_each(|(gateway, bytes)| self.env.release_reply(gateway, bytes, was_full));
    }

    fn end_round_of_forks(&mut self, id: u64, is_confirmed: bool) {
        let forks = &mut self.shared.confirmations.forks;
        let Some(HeldForks { rounds_left, .. }) = forks.get_mut(&id) else { return };
        *rounds_left -= 1;
        if (*rounds_left == 0 || !is_confirmed)
            && let Some(HeldForks { waiter, result, .. }) = forks.remove(&id)
        {
            self.shared.follower_reads.cuts.report(waiter, is_confirmed.then_some(result));
        }
    }

    /// Tells a coordinator whether the window of its read has held.
    pub(crate) fn send_validation(&mut self, from: GroupId, to: Requester, read: ReadId, has_held: bool) {
        let body = match has_held {
            true => ReplyBody::Validated { read },
            false => ReplyBody::ReadRejected { read, rejection: Rejection::NoWindow },
        };
        self.shared.txn_messages.push_back(TxnMessage::Reply { to, reply: Reply { from, body } });
    }
}

impl Replica {
    /// Releases or discards the results that wait for the rounds up to `through`.
    pub(crate) fn handle_rounds_ended(&mut self, cx: &mut Context, through: Round, is_confirmed: bool) {
        let rounds = cx.shared.confirmations.of(self.group);
        let first = std::mem::replace(&mut rounds.ended, through).0 + 1;
        if is_confirmed {
            let start = if rounds.confirmed.end == first { rounds.confirmed.start } else { first };
            rounds.confirmed = start..through.0 + 1;
        }
        let verdict = if is_confirmed { Verdict::Confirmed } else { Verdict::Deposed };
        while let Some(held) =
            cx.shared.confirmations.of(self.group).held.pop_front_if(|it| it.round <= through)
        {
            self.end_held(cx, held.result, verdict);
        }
    }

    /// Fails the held results that have waited too long. A round may never end, because a leader stays in
    /// office while its followers are stalled.
    pub(crate) fn time_out_held_results(&mut self, cx: &mut Context, is_late: impl Fn(Waiter, Time) -> bool) {
        let is_late = |held: &Held| match held.result {
            HeldResult::Read { waiter, .. } => is_late(waiter, held.since),
            HeldResult::Replies(ticket) => is_late(Waiter::Client(ticket), held.since),
            _ => is_late(Waiter::None, held.since),
        };
        let held = &mut cx.shared.confirmations.of(self.group).held;
        if held.iter().any(is_late) {
            let late: VecDeque<Held>;
            (late, *held) = std::mem::take(held).into_iter().partition(is_late);
            late.into_iter().for_each(|held| self.end_held(cx, held.result, Verdict::TimedOut));
        }
    }

    /// Discards all held results before this replica is destroyed. The group's next replica numbers its
    /// rounds anew.
    pub(crate) fn discard_held_results(&mut self, cx: &mut Context) {
        while let Some(held) = cx.shared.confirmations.of(self.group).held.pop_front() {
            self.end_held(cx, held.result, Verdict::Deposed);
        }
        let rounds = cx.shared.confirmations.of(self.group);
        *rounds = GroupRounds { abandoned: std::mem::take(&mut rounds.abandoned), ..GroupRounds::default() };
    }

    fn end_held(&mut self, cx: &mut Context, result: HeldResult, verdict: Verdict) {
        let is_confirmed = verdict == Verdict::Confirmed;
        match result {
            HeldResult::Read { waiter, query, outcome } => {
                cx.end_held_read(self.group, waiter, query, outcome, verdict)
            }
            HeldResult::Replies(ticket) => match verdict {
                Verdict::Confirmed => cx.replies.confirm_replies(ticket),
                Verdict::Deposed => cx.repeat_read(self.group, Waiter::Client(ticket), Bytes::new()),
                Verdict::TimedOut => cx.replies.reply(ticket, &RequestError::TimedOut.to_resp()),
            },
            HeldResult::Forks(id) => cx.end_round_of_forks(id, is_confirmed),
            HeldResult::Grant(node, id) => {
                let point = (is_confirmed && self.is_serving()).then(|| self.take_point(cx, node)).flatten();
                cx.shared.send_grant(cx.env, node, id, vec![(self.group, point)]);
            }
            HeldResult::Validation(to, read) => cx.send_validation(self.group, to, read, is_confirmed),
        }
    }
}

impl Replicas {
    /// Whether this node leads a group, and the group's reads currently need no round of heartbeats.
    #[inline]
    pub fn is_leased(&self, env: &Env, group: GroupId) -> bool {
        self.get(group).is_some_and(|replica| replica.raft.is_leased(lease_time(env)))
    }
}

impl MultiRaft {
    /// Makes the replies from `ticket` on wait for the round of `read`, if `read` has a round. Returns true
    /// if the replies weren't waiting for that round yet.
    #[inline]
    pub fn hold_replies(&mut self, env: &Env, read: &LocalRead, ticket: ReplyTicket) -> bool {
        let (Some(round), confirmations) = (read.round, &mut self.shared.confirmations) else { return false };
        let is_known = confirmations.of(read.group).held.back().is_some_and(|last| {
            last.round == round && matches!(last.result, HeldResult::Replies(own) if own == ticket)
        });
        if !is_known {
            confirmations.hold(env, read.group, round, HeldResult::Replies(ticket));
        }
        !is_known
    }
}
