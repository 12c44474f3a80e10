//! *Runs*: consecutive blocking pops of one pipeline on one shard, which share one log operation
//! (`docs/decisions/0032-waking-consumers.md`).
//!
//! The first pop, the *head*, is an ordinary blocked command. The later pops, its *followers*, join its first
//! attempt. That attempt is a pipeline transaction, which the shard ends at the first pop that finds nothing.
//! The followers that the shard hasn't served are dispatched again once the head has its reply.
//!
//! Invariant: no pop of a run is executed behind a pop that has found nothing. A run is submitted as soon as
//! its connection's input has been parsed, and no other command of the connection is dispatched behind it.

use super::requeue::{expiries_in, expiry_lookups, keys_to_restore};
use super::{BlockedClients, Blocking};
use crate::connection::{Batch, Client};
use crate::diagnostics::slowlog::is_slow;
use crate::dispatch::route::Route;
use base::GroupId;
use bytes::Bytes;
use catalog::Feature;
use command::Spec;
use coordinator::commit::pipeline::{error_behind, stops_pipeline};
use coordinator::split::next_reply;
use env::request::{ConnectionId, ReplyTicket, Waiter};
use shard::errors::RequestError;
use shard::nil::{NIL_REPLY, is_nil};
use shard::op::{Invocation, Op, Transaction, decode_op, encode_invocation};

/// A run has at most this many pops. If elements arrive one by one, each element dispatches the rest of the
/// run again, so longer runs would waste more than they save.
const POPS_MAX: usize = 64;

/// The most bytes of arguments in a pop that belongs to a run.
const POP_BYTES_MAX: usize = 1 << 10;

/// The pops behind a blocked command.
#[derive(Debug, Default)]
pub(super) struct Run {
    /// The tickets of the followers that have no reply yet.
    followers: Vec<ReplyTicket>,
    /// The encoded pops, with the head first. Empty unless the run is being collected or is in flight.
    pops: Vec<u8>,
}

/// The run that is being collected.
#[derive(Clone, Copy, Debug)]
pub(super) struct OpenRun {
    head: u64,
    group: GroupId,
    pop_count: usize,
}

/// A pop of a run that hasn't found its keys empty.
struct Served<'a> {
    pop: Invocation<'a>,
    /// The replies to the pop's `expiry_lookups`, and all later replies.
    lookups: &'a [u8],
    reply: &'a [u8],
}

impl Run {
    /// Whether the head's attempt includes the followers.
    pub(super) fn is_attempted(&self) -> bool {
        !self.pops.is_empty()
    }
}

impl BlockedClients {
    /// Whether the connection that is being parsed collects a run.
    #[inline]
    pub(crate) fn has_open_run(&self) -> bool {
        self.open_run.is_some()
    }

    /// Whether a command can follow the pops of the open run.
    pub(crate) fn joins_run(&self, spec: &Spec, args: &[&[u8]], route: Option<&Route<'_>>) -> bool {
        let Some((run, Route::One(group))) = self.open_run.zip(route) else { return false };
        run.group == *group
            && run.pop_count < POPS_MAX
            && is_small_write(spec, args)
            && command::blocking::timeout_ms(spec, args).is_some()
    }
}

impl Blocking<'_> {
    /// Makes a new blocked command the head of a run, if more pops may follow it. Returns whether it did.
    pub(super) fn open_run(&mut self, head: u64, group: GroupId, pop: &Invocation<'_>) -> bool {
        let Some(command) = self.blocked.commands.get_mut(&head) else { return false };
        let Some(client) = self.connections.of(command.ticket) else { return false };
        let opens = client.has_more()
            && client.batch() == Some(Batch::Pipeline)
            && is_small_write(pop.spec, &pop.args)
            && self.env.supports(Feature::RunsOfPops);
        if opens {
            client.continue_in_batch(Batch::Pipeline);
            encode_invocation(&mut command.run.pops, pop);
            self.blocked.open_run = Some(OpenRun { head, group, pop_count: 1 });
        }
        opens
    }

    /// Adds a pop that `joins_run` has accepted to the open run.
    pub(super) fn extend_run(&mut self, connection: ConnectionId, pop: &Invocation<'_>) {
        let Some(open) = &mut self.blocked.open_run else { return };
        let Some(head) = self.blocked.commands.get_mut(&open.head) else { return };
        open.pop_count += 1;
        head.run.followers.push(self.connections.ticket(connection, Some(open.group)));
        encode_invocation(&mut head.run.pops, pop);
    }

    /// Starts the first attempt of the open run's head.
    pub(crate) fn submit_run(&mut self) {
        let Some(OpenRun { head: id, group, pop_count }) = self.blocked.open_run.take() else { return };
        let Some(head) = self.blocked.commands.get_mut(&id) else { return };
        self.connections.of(head.ticket).into_iter().for_each(Client::suspend);
        let pops = std::mem::take(&mut head.run.pops);
        if pop_count == 1
            || self.connections.is_closing()
            || self.swaps.is_held_locally(self.raft, head.database)
        {
            return self.attempt(id, false);
        }
        let since = self.env.now();
        head.attempt_since = Some(since);
        self.blocked.busy.insert(id);
        let waiter = Waiter::Blocked { id, client: head.ticket.client(), since, writes: true };
        let mut commands = Vec::with_capacity(2 * pop_count);
        for pop in decode_pops(&pops) {
            commands.extend(expiry_lookups(&pop));
            commands.push(pop);
        }
        let is_pipeline = !base::bug!(self.env.config().bugs.waits.run_passes_empty_pop);
        let transaction = Transaction { commands, is_pipeline, ..Transaction::default() };
        self.write_recoverably(group, waiter, &Op::Transaction(transaction));
        if let Some(head) = self.blocked.commands.get_mut(&id) {
            head.run.pops = pops;
        }
    }

    /// Handles the result of an attempt that includes followers.
    pub(super) fn handle_run_result(&mut self, id: u64, result: Result<Bytes, RequestError>) {
        if let Some(error) = result.as_ref().err().filter(|error| error.is_unknown()) {
            self.log_unknown_outcome(id, error);
            return self.finish(id, &error.to_resp());
        }
        let Some(head) = self.blocked.commands.get_mut(&id) else { return };
        let (pops, is_gone) = (std::mem::take(&mut head.run.pops), head.client_is_gone(self.connections));
        let Some(outcome) = result.ok().filter(|outcome| outcome.first() == Some(&1)) else {
            // The leader has refused the whole run. The cause may concern only a follower.
            base::mark!("run_of_pops_refused");
            return if is_gone { self.finish(id, b"") } else { self.attempt(id, false) };
        };
        let served = served_pops(&pops, &outcome[1..]);
        let Some((first, later)) = served.split_first() else {
            return self.handle_attempt_result(id, Ok(Bytes::from_static(NIL_REPLY)));
        };
        if is_gone {
            // The reverse order restores the order of a list.
            for Served { pop, lookups, reply } in served.iter().rev() {
                let expiries = expiries_in(&keys_to_restore(pop), lookups);
                self.requeue_popped(pop.spec, pop.database, &pop.args, &expiries, reply);
            }
            return self.finish(id, b"");
        }
        let since = head.attempt_since.unwrap_or(self.env.now());
        let tickets = Vec::from_iter(head.run.followers.drain(..later.len()));
        self.handle_attempt_result(id, Ok(Bytes::copy_from_slice(first.reply)));
        let is_slow = is_slow(self.env, self.env.now().since(since));
        for (ticket, Served { pop, reply, .. }) in tickets.into_iter().zip(later) {
            if is_slow {
                self.slow_log.record_reply(self.connections, self.env, ticket, since, pop.spec, &pop.args);
            }
            self.connections.reply(ticket, reply);
        }
    }

    /// Settles the followers of a command that has just got `reply`. `is_last` says that their connection
    /// gets no more replies.
    pub(super) fn release_followers(&mut self, id: u64, reply: &[u8], is_last: bool) {
        let Some(head) = self.blocked.commands.get_mut(&id) else { return };
        let shares_reply = is_last || head.run.is_attempted();
        for ticket in std::mem::take(&mut head.run.followers) {
            if shares_reply {
                self.connections.reply(ticket, reply);
            } else if stops_pipeline(reply) {
                self.connections.reply(ticket, &error_behind(reply).to_resp());
            } else {
                base::mark!("pop_of_a_run_dispatched_again");
                self.connections.dispatch_again(ticket);
            }
        }
    }
}

fn is_small_write(spec: &Spec, args: &[&[u8]]) -> bool {
    spec.is_write() && args.iter().map(|arg| arg.len() + 1).sum::<usize>() <= POP_BYTES_MAX
}

fn decode_pops(mut pops: &[u8]) -> impl Iterator<Item = Invocation<'_>> {
    std::iter::from_fn(move || match decode_op(&mut pops) {
        Ok(Op::Command(pop)) => Some(pop),
        _ => None,
    })
}

/// The pops of a run up to the first pop that has found nothing. `replies` are the transaction's replies.
fn served_pops<'a>(pops: &'a [u8], mut replies: &'a [u8]) -> Vec<Served<'a>> {
    let serve = |pop: Invocation<'a>| {
        let (lookups, reply) = (replies, pop_reply(&pop, &mut replies));
        (!is_nil(reply)).then_some(Served { pop, lookups, reply })
    };
    decode_pops(pops).map_while(serve).collect()
}

/// Takes the replies to a pop and its lookups from the front of `replies`, and returns the pop's reply.
fn pop_reply<'a>(pop: &Invocation<'_>, replies: &mut &'a [u8]) -> &'a [u8] {
    let mut reply: &[u8] = b"";
    for _ in 0..=keys_to_restore(pop).len() {
        (reply, *replies) = next_reply(replies);
    }
    reply
}
