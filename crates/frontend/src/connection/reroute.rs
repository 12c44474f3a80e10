//! Dispatches *rejected* commands again. A command counts as rejected in these cases:
//! - A shard has refused the command because its database was swapped, or because memory was in use.
//! - Admission control has dropped the reply of a read.
//! - The leader that executed a read was deposed.
//! - A blocking pop has shared an earlier pop's attempt, and hasn't been served.
//!
//! A connection *keeps* a copy of its pending commands. A rejected command stays pending until the other
//! commands are answered and, after a swap, until this node has the new mapping. Then the reply queue moves
//! to the *backlog*, and is rebuilt from there in order, before more input is parsed.
//!
//! Invariant: no command behind a rejected command has taken effect, unless the two may run concurrently. All
//! pending commands have the same mapping epoch, and the same database unless they succeed or fail together.

use super::memory_backoff::MemoryBackoff;
use super::withheld::Withheld;
use super::{Batch, Client, Connections, QueuedReply, ReplyMode, ReplyState};
use crate::frontend::Frontend;
use crate::multi::KeptTransaction;
use crate::swap::selection::Selection;
use base::compact::{put_slice, slice};
use base::{DatabaseId, DatabaseIndex, Duration, MappingEpoch, OrdMap, Time};
use bytes::Bytes;
use command::{Flags, Scope, Spec, id};
use env::request::{ConnectionId, ReplyTicket};
use multiraft::MultiRaft;
use shard::errors::RequestError;
use shard::op::Args;
use std::collections::VecDeque;
use std::ops::Range;

/// A command above this size isn't kept. If a shard rejects such a command, its client gets the error.
const COMMAND_BYTES_MAX: usize = 16 << 20;

/// Once all commands are answered, the buffers of kept commands are freed if they exceed this size.
const IDLE_BYTES_MAX: usize = 8 << 10;

/// The reply to a command that lacks memory and can't be repeated.
const MEMORY_IN_USE: &[u8] =
    b"-OOM not executed: other requests are using the memory that the node's memory cap \
    leaves for it. Retry, send fewer large requests at once, or raise the cap\r\n";

/// The reply to a command that has waited for memory until shortly before its timeout.
const MEMORY_WAIT_ENDED: &[u8] =
    b"-OOM not executed: it has waited too long for memory that other requests, or its own \
    parts on other shards, are using. Retry, send fewer or smaller large requests, or raise the node's memory cap\r\n";

/// A connection's state for routing commands again.
#[derive(Debug, Default)]
pub(crate) struct Reroute {
    /// The mapping epoch and the selected database of the last command on keys.
    route: (MappingEpoch, Option<DatabaseId>),
    /// The commands dispatched since the reply queue was last empty, and their encoded arguments.
    kept: Vec<Kept>,
    args: Vec<u8>,
    /// The transaction of each kept EXEC, by sequence number.
    transactions: OrdMap<u64, KeptTransaction>,
    /// The arrival time of each rejected command, by sequence number.
    rejected: OrdMap<u64, Time>,
    /// Whether a shard has rejected a command because its database was swapped.
    is_swapped: bool,
    /// Whether the rejected commands' timeout keeps running. Otherwise it restarts, as after a dropped reply.
    keeps_timeout: bool,
    /// Whether a rejected command may need memory on several shards at once, and so must back off.
    backs_off: bool,
    backoff: MemoryBackoff,
    /// The part of the old reply queue that isn't rebuilt yet.
    backlog: VecDeque<Step>,
}

#[derive(Debug)]
struct Kept {
    sequence: u64,
    index: DatabaseIndex,
    args: Range<usize>,
}

#[derive(Debug)]
enum Step {
    Reply(QueuedReply),
    Command {
        index: DatabaseIndex,
        args: Vec<u8>,
        spec: &'static Spec,
        muted: bool,
        transaction: KeptTransaction,
        withheld: Withheld,
    },
}

impl Reroute {
    /// Whether commands are being dispatched for the second time.
    #[inline]
    pub(crate) fn has_backlog(&self) -> bool {
        !self.backlog.is_empty()
    }

    /// Whether the backlog may give a reply that pushes must not overtake. A blocking pop's reply is never
    /// cached, and may not come for hours.
    pub(super) fn may_have_tracked(&self) -> bool {
        self.backlog.iter().any(|step| match step {
            Step::Reply(reply) => reply.is_tracked(),
            Step::Command { spec, .. } => !(spec.is_write() && spec.flags.has(Flags::BLOCKING)),
        })
    }

    /// Whether a command waits to be routed again.
    #[inline]
    pub(crate) fn is_rejected(&self, ticket: ReplyTicket) -> bool {
        self.rejected.contains_key(&ticket.sequence())
    }

    /// Whether the command with this sequence number can be dispatched again.
    pub(super) fn is_kept(&self, sequence: u64) -> bool {
        !self.find(sequence).is_empty()
    }

    /// Keeps the transaction of a pending EXEC.
    pub(crate) fn keep_transaction(&mut self, exec: ReplyTicket, transaction: KeptTransaction) {
        self.transactions.insert(exec.sequence(), transaction);
    }

    /// The memory of the kept commands.
    pub(super) fn bytes(&self) -> usize {
        self.args.len()
            + size_of_val(&self.kept[..])
            + self.transactions.values().map(KeptTransaction::bytes).sum::<usize>()
    }

    #[inline]
    pub(super) fn clear(&mut self) {
        self.transactions.clear();
        if self.bytes() > IDLE_BYTES_MAX {
            (self.kept, self.args) = Default::default();
        }
        self.kept.clear();
        self.args.clear();
    }

    /// Forgets the kept commands, and returns the rejected ones.
    fn take_rejected(&mut self) -> OrdMap<u64, Time> {
        self.clear();
        (self.is_swapped, self.keeps_timeout, self.backs_off) = (false, false, false);
        std::mem::take(&mut self.rejected)
    }

    /// Queues a push behind the whole backlog: the commands to dispatch again, and the replies behind them.
    pub(super) fn push_behind_backlog(&mut self, push: Vec<u8>) {
        let push = QueuedReply::Ready { reply: push.into(), tracked: true, continues: false };
        self.backlog.push_back(Step::Reply(push));
    }

    /// The kept commands of one entry of the reply queue. Only a run of held replies has several commands.
    fn find(&self, sequence: u64) -> &[Kept] {
        let rest = &self.kept[self.kept.partition_point(|kept| kept.sequence < sequence)..];
        &rest[..rest.partition_point(|kept| kept.sequence == sequence)]
    }
}

impl Client {
    /// Keeps the command that was just dispatched, if it is pending.
    #[inline]
    pub(crate) fn keep_command(&mut self, sequence: u64, args: &[&[u8]]) {
        // DEBUG JOURNEY can't be repeated, because it has already sent a part of its reply.
        if self.reply_state != ReplyState::Pending
            || self.has_answered(sequence)
            || args[0].eq_ignore_ascii_case(b"debug")
            || args.iter().map(|arg| arg.len()).sum::<usize>() > COMMAND_BYTES_MAX
        {
            return;
        }
        self.keep_arguments(sequence, args);
    }

    /// Keeps a command for the entry of the reply queue with this sequence number.
    #[inline]
    pub(super) fn keep_arguments(&mut self, sequence: u64, args: &[&[u8]]) {
        let start = self.reroute.args.len();
        args.iter().for_each(|arg| put_slice(&mut self.reroute.args, arg));
        self.reroute.kept.push(Kept {
            sequence,
            index: self.database(),
            args: start..self.reroute.args.len(),
        });
    }

    /// If `reply` says that the pending command's database was swapped, marks the command for another
    /// dispatch. Returns whether the reply was consumed in this way.
    #[cold]
    pub(super) fn take_rejection(&mut self, ticket: ReplyTicket, reply: &[u8]) -> bool {
        let entry = self.queue.get((ticket.sequence() - self.first) as usize);
        let is_taken = reply == RequestError::Swapped.to_resp()
            && matches!(entry, Some(QueuedReply::Pending { .. }))
            && self.reroute.is_kept(ticket.sequence());
        if is_taken {
            self.reroute.is_swapped = true;
            self.reject(ticket);
        }
        is_taken
    }

    /// Marks a command that a shard had no memory for, so that the command is dispatched again. Returns the
    /// error reply instead if the command can't be repeated, or has waited for most of `timeout`.
    #[cold]
    pub(super) fn await_memory(
        &mut self,
        ticket: ReplyTicket,
        now: Time,
        timeout: Duration,
    ) -> Result<(), Bytes> {
        let sequence = ticket.sequence();
        let entry = self.queue.get((sequence - self.first) as usize);
        // Only the last command can be repeated, since later commands may have taken effect. The commands of
        // a pipeline transaction are the exception, because all get the same rejection. A queued push is no
        // command.
        let is_push = |entry: &QueuedReply| matches!(entry, QueuedReply::Ready { reply, .. } if reply.starts_with(b">"));
        let mut later = self.queue.iter().skip((sequence + 1 - self.first) as usize);
        let is_last = self.batch() == Some(Batch::Pipeline) || later.all(is_push);
        if !(matches!(entry, Some(QueuedReply::Pending { .. })) && is_last && self.reroute.is_kept(sequence))
        {
            return Err(Bytes::from_static(MEMORY_IN_USE));
        }
        // The timeout restarts if an earlier command has been served, or is waiting too.
        let is_first = self.reroute.kept.first().is_some_and(|first| first.sequence == sequence);
        let since = if is_first { ticket.since() } else { now };
        if self.failure.is_some() {
            return Err(RequestError::MemoryBusy.to_resp());
        }
        // The last attempt must end before the timeout, or the client wouldn't learn the cause.
        if now.since(since) >= timeout * 4 / 5 {
            return Err(Bytes::from_static(MEMORY_WAIT_ENDED));
        }
        base::mark!("command_repeated_for_memory");
        self.reroute.backs_off |= matches!(entry, Some(QueuedReply::Pending { group: None, .. }));
        self.repeat_within_timeout(&[sequence], since);
        Ok(())
    }

    /// Marks a pending command, which must be kept, for another dispatch instead of accepting its reply.
    #[cold]
    pub(super) fn reject(&mut self, ticket: ReplyTicket) {
        self.reroute.rejected.insert(ticket.sequence(), ticket.since());
        self.suspend();
    }

    /// Marks the pending commands with these sequence numbers for another dispatch. Their timeout keeps
    /// running from `since`.
    #[cold]
    pub(super) fn repeat_within_timeout(&mut self, sequences: &[u64], since: Time) {
        self.reroute.rejected.extend(sequences.iter().map(|sequence| (*sequence, since)));
        self.reroute.keeps_timeout = true;
        self.suspend();
    }

    /// Exchanges the connection's MULTI state with the state kept for the backlog's first command, since the
    /// client may have begun another MULTI meanwhile. WATCH needs no exchange: nothing was dispatched behind
    /// it, and it adds to the connection's current state.
    fn exchange_transactions(&mut self) {
        if let Some(Step::Command { spec, transaction, withheld, .. }) = self.reroute.backlog.front_mut()
            && spec.id != id::WATCH
        {
            self.transaction.exchange(transaction);
            std::mem::swap(&mut self.withheld, withheld);
        }
    }

    /// Moves the reply queue to the front of the backlog. All pending commands must have been rejected.
    fn detach_queue(&mut self) {
        let end = self.next_sequence();
        while let Some(entry) = self.queue.pop_back() {
            let QueuedReply::Pending { spec, muted, withheld, pushes, .. } = entry else {
                self.reroute.backlog.push_front(Step::Reply(entry));
                continue;
            };
            if !pushes.is_empty() {
                self.queued_bytes += pushes.len();
                // Marking these pushes as tracked keeps later pushes behind them.
                let pushes = QueuedReply::Ready { reply: pushes.into(), tracked: true, continues: false };
                self.reroute.backlog.push_front(Step::Reply(pushes));
            }
            let sequence = self.next_sequence();
            let commands = self.reroute.find(sequence).iter();
            let commands =
                Vec::from_iter(commands.map(|it| (it.index, self.reroute.args[it.args.clone()].to_vec())));
            base::invariant!("a rejected command was kept", !commands.is_empty());
            for (index, args) in commands.into_iter().rev() {
                let transaction = self.reroute.transactions.remove(&sequence).unwrap_or_default();
                let command = Step::Command { index, args, spec, muted, transaction, withheld };
                self.reroute.backlog.push_front(command);
            }
        }
        // Late replies to the old tickets are ignored.
        (self.first, self.tracked) = (end, 0);
        self.pending_by_group.clear();
        self.reroute.take_rejected();
    }
}

impl Connections {
    /// Records the mapping epoch and the database of a command. Returns false instead if the command must
    /// wait for the pending commands, which could otherwise no longer be repeated safely.
    #[inline]
    pub(crate) fn record_route(&mut self, raft: &MultiRaft, connection: ConnectionId, spec: &Spec) -> bool {
        let Some(client) = self.get(connection) else { return true };
        if spec.scope == Scope::Connection && !matches!(spec.id, id::EXEC | id::WATCH) {
            // A repeated command runs with the connection's current user and protocol, so neither may change.
            return client.pending() == 0 || !matches!(spec.id, id::AUTH | id::HELLO | id::RESET);
        }
        let route = (raft.view().swaps.epoch(), raft.database(client.database()));
        if client.pending() > 0 {
            let are_separate = matches!(client.batch(), None | Some(Batch::Reads(_)));
            let may_block =
                client.batch().is_none() && (spec.flags.has(Flags::BLOCKING) || spec.container() == id::JOB);
            if may_block || route.0 != client.reroute.route.0 || are_separate && route != client.reroute.route
            {
                return false;
            }
        }
        client.reroute.route = route;
        true
    }

    /// Marks a pending command that wasn't executed for another dispatch. The command must be kept.
    pub(crate) fn dispatch_again(&mut self, ticket: ReplyTicket) {
        if let Some(client) = self.of(ticket).filter(|client| !client.has_answered(ticket.sequence())) {
            client.reject(ticket);
            self.resumable.push(ticket.connection());
        }
    }

    /// Closes a connection after the reply to a pending command. Later replies are dropped, and so are the
    /// commands that wait for another dispatch.
    pub(crate) fn drop_commands_behind(&mut self, ticket: ReplyTicket) {
        if let Some(client) = self.of(ticket) {
            client.disconnect_at((ticket.sequence() + 1).saturating_sub(client.first) as usize);
            client.reroute.backlog.clear();
        }
    }

    /// Keeps a committed request from being repeated because its reply looks like a rejection. A script may
    /// return any error.
    #[inline]
    pub(crate) fn prevent_reroute(&mut self, ticket: ReplyTicket, reply: &[u8]) {
        if reply.starts_with(b"-TRYAGAIN")
            && let Some(client) = self.of(ticket)
        {
            client.reroute.kept.retain(|kept| kept.sequence != ticket.sequence());
        }
    }
}

impl Frontend<'_> {
    /// Dispatches a connection's rejected commands again. Returns whether all have been dealt with.
    #[inline]
    pub(super) fn reroute_commands(&mut self, connection: ConnectionId) -> bool {
        let Some(client) = self.connections.at(connection) else { return false };
        if client.reroute.rejected.is_empty() && !client.reroute.has_backlog() {
            return true;
        }
        self.settle_rejections(connection) && self.dispatch_backlog(connection)
    }

    /// Moves the rejected commands to the backlog, or fails them. Returns false if they must wait.
    fn settle_rejections(&mut self, connection: ConnectionId) -> bool {
        let Some(client) = self.connections.clients[connection.index()].as_deref_mut() else { return false };
        let Some(since) = client.reroute.rejected.values().next().copied() else { return true };
        let pending = client.queue.iter().filter(|entry| matches!(entry, QueuedReply::Pending { .. }));
        if pending.count() > client.reroute.rejected.len() {
            return false;
        }
        self.connections.admission.release_all(client);
        if !client.reroute.is_swapped {
            let (timeout, now) = (self.env.config().request_timeout, self.env.now());
            if client.reroute.backs_off
                && client.reroute.backoff.must_wait((since, timeout), now, self.env.rng())
            {
                self.connections.backing_off.insert(client.id);
                return false;
            }
            let since = if client.reroute.keeps_timeout { since } else { self.env.now() };
            client.detach_queue();
            client.restart_timeout(since);
            return true;
        }
        let since = self.coordinator.timeout_start_after_swap(client.id, since);
        let has_time = self.env.now().since(since) < self.env.config().request_timeout;
        if has_time && self.raft.view().swaps.epoch() > client.reroute.route.0 {
            base::mark!("commands_routed_again");
            client.detach_queue();
            (client.arrived, client.held_since) = (since, Some(since));
            return true;
        }
        if self.swapper().hold_for_swap(connection, since) {
            return false;
        }
        let Some(client) = self.connections.get(connection) else { return false };
        let (id, error) = (client.id, RequestError::Swapped.to_resp());
        for (sequence, since) in client.reroute.take_rejected() {
            self.connections.reply(ReplyTicket::new(connection, id, sequence, since), &error);
        }
        true
    }

    fn dispatch_backlog(&mut self, connection: ConnectionId) -> bool {
        while let Some(client) = self.connections.get(connection).filter(|it| it.reroute.has_backlog()) {
            if client.share.is_waiting || !client.try_resume() || !self.dispatch_next_step(connection) {
                break;
            }
            if let Some(client) = self.connections.get(connection)
                && let Some(Step::Reply(reply)) = client.reroute.backlog.pop_front()
            {
                client.tracked += u32::from(reply.is_tracked());
                client.queue.push_back(reply);
                client.send_ready();
            }
        }
        self.submit_pipeline(connection);
        self.connections.touch(connection);
        let Some(client) = self.connections.get(connection) else { return false };
        if client.reroute.has_backlog() {
            client.suspend();
        }
        !client.reroute.has_backlog()
    }

    /// If the backlog begins with a command, dispatches the command with its original database, reply mode
    /// and transaction. Returns false if the command must wait.
    fn dispatch_next_step(&mut self, connection: ConnectionId) -> bool {
        let Some(client) = self.connections.get(connection) else { return false };
        let Some(Step::Command { index, args, spec, muted, .. }) = client.reroute.backlog.front() else {
            return true;
        };
        let (args, mode) = (args.clone(), if *muted { ReplyMode::Off } else { ReplyMode::On });
        // An EXEC may change the selected database. No command is dispatched behind such an EXEC.
        let keeps_selection = matches!(spec.id, id::EXEC | id::WATCH) && *index == client.database();
        let later =
            (!keeps_selection).then(|| std::mem::replace(&mut client.selection, Selection::new(*index)));
        let mode = std::mem::replace(&mut client.reply_mode, mode);
        client.exchange_transactions();
        let id = client.id;
        let (mut rest, has_more) = (&args[..], client.reroute.backlog.len() > 1);
        let args: Args<'_> = std::iter::from_fn(|| slice(&mut rest).ok()).collect();
        // CLIENT CACHING is meant for a command that hasn't been parsed yet.
        let caching = self.state.tracking.of_mut(id).is_some_and(|it| std::mem::take(&mut it.caching));
        let is_taken = self.admitter().admit_repeated(connection, &args)
            && self.process_command(connection, &args, has_more);
        if is_taken {
            self.admitter().reserve_repeated(connection, &args);
        }
        self.state.tracking.of_mut(id).into_iter().for_each(|it| it.caching = caching);
        let counted = &mut self.env.counters_mut().commands;
        *counted = counted.saturating_sub(is_taken.into());
        if let Some(client) = self.connections.get(connection) {
            client.reply_mode = mode;
            client.exchange_transactions();
            if let Some(later) = later {
                client.selection = later;
            }
        }
        is_taken
    }
}
