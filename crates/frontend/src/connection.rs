//! Client connections: their settings, their buffers, and the order of their replies.
//!
//! Pipelined commands run concurrently on different shards and may complete out of order, but replies always
//! leave in command order. A command is either answered at once with `reply_now`, or reserves an entry in its
//! connection's reply queue with `ticket`, and is answered later with `reply`. `flush` hands the output to
//! the driver.

use crate::diagnostics::command_stats::CommandStats;
use crate::diagnostics::traffic::Traffic;
use admission::Admission;
use base::{GroupId, OrdMap, OrdSet, Time};
use catalog::acl::permissions::Access;
use command::Spec;
use env::ReplySink;
use env::api::ClientId;
use env::request::{ConnectionId, ReplyTicket};
use failure::Failure;
use outage::Refusals;
use shard::error_counts::count_error;
use shard::errors::RequestError;
use shard::state_machine::WallClock;
use smallvec::SmallVec;
use std::sync::Arc;
use withheld::Withheld;

mod admission;
mod capped_memory;
mod client;
mod drain;
pub(crate) mod eviction;
mod failure;
mod held_replies;
pub(crate) mod hello;
pub(crate) mod ids;
pub(crate) mod info;
mod input;
mod libraries;
mod memory_backoff;
pub(crate) mod multipart;
mod outage;
mod output;
pub(crate) mod oversized;
pub(crate) mod pause;
pub(crate) mod prefetch;
pub(crate) mod reply;
mod reroute;
mod retained;
mod shared_output;
mod withheld;

pub(crate) use admission::Admitter;
pub(crate) use client::{Batch, Client, ClientOption, GrantMin, ReplyMode, ReplyState};
pub(crate) use withheld::Acknowledgement;

/// `Connections::spare`, the scratch buffer for queued replies, is freed once it grows beyond this size.
const SPARE_BYTES_MAX: usize = 1 << 20;

/// A queued reply. Small ones are stored inline, without an allocation.
type ReplyBuf = SmallVec<u8, 24>;

/// An entry of the reply queue: a reply that is pending, or one that is ready and waits for earlier ones.
#[derive(Debug)]
enum QueuedReply {
    Pending {
        /// The command that this entry answers.
        spec: &'static Spec,
        group: Option<GroupId>,
        /// The reply is to be discarded (CLIENT REPLY).
        muted: bool,
        /// Replies to send right before the reply.
        withheld: Withheld,
        /// Pushes to send after the reply, such as invalidations of the command's keys.
        pushes: Vec<u8>,
        /// Pushes must not overtake this reply, typically because the client will cache it (CLIENT TRACKING).
        tracked: bool,
        /// The next entry is part of the same multipart reply.
        continues: bool,
    },
    Ready {
        reply: ReplyBuf,
        /// Pushes must not overtake this reply, typically because the client will cache it (CLIENT TRACKING).
        tracked: bool,
        /// The next entry is part of the same multipart reply.
        continues: bool,
    },
}

/// The table of all client connections. A ticket finds its client by index, without a search. Clients are
/// boxed so that growing the table stays cheap.
#[derive(Debug, Default)]
pub struct Connections {
    /// Indexed by `ConnectionId`.
    clients: Vec<Option<Box<Client>>>,
    free: Vec<ConnectionId>,
    by_id: OrdMap<ClientId, ConnectionId>,
    dirty: Vec<ConnectionId>,
    /// Suspended or throttled clients that may be able to resume.
    resumable: Vec<ConnectionId>,
    /// The clients whose request was rejected for lack of memory, and is pausing before its next attempt.
    backing_off: OrdSet<ClientId>,
    spare: Vec<u8>,
    /// The number of error replies, by error name.
    errors: OrdMap<String, u64>,
    /// Call counts and latencies per command.
    stats: CommandStats,
    /// Large commands and hot keys.
    traffic: Traffic,
    /// The time of the current input.
    now: Time,
    /// How long a command is retried for lack of memory. A later attempt could time out, and the command's
    /// outcome would then be unknown.
    memory_timeout: base::Duration,
    /// Converts `now` to wall time.
    clock: WallClock,
    /// Clients whose output exceeds the soft limit of `client-output-buffer-limit`.
    over_soft: OrdSet<ConnectionId>,
    /// The pub/sub messages whose buffers several clients share. Each is kept until all have sent it.
    shared_messages: Vec<bytes::Bytes>,
    memory: capped_memory::ClientMemory,
    refusals: Refusals,
    admission: Admission,
    /// The node is about to exit, and takes no more input.
    is_closing: bool,
}

impl Connections {
    /// An empty table.
    pub fn new(config: &env::api::Config) -> Self {
        Self {
            admission: Admission::new(config),
            memory: capped_memory::ClientMemory::new(),
            traffic: Traffic::new(config),
            ..Self::default()
        }
    }

    /// Takes the time from the environment, for the latency of commands.
    #[inline]
    pub fn set_now(&mut self, env: &env::Env) {
        (self.now, self.clock) = (env.now(), env.clock());
        self.memory_timeout = env.config().request_timeout / 2;
    }

    /// Adds a connection and returns its id.
    fn connect(&mut self, id: ClientId, address: String, now: Time, user: Arc<Access>) -> ConnectionId {
        let client = Client::new(id, address, now, user);
        let connection = match self.free.pop() {
            Some(connection) => {
                self.clients[connection.index()] = Some(client.into());
                connection
            }
            None => {
                self.clients.push(Some(client.into()));
                ConnectionId::new(self.clients.len() as u32 - 1)
            }
        };
        self.by_id.insert(id, connection);
        connection
    }

    /// Removes a connection. Later replies for it are dropped.
    fn close(&mut self, id: ClientId) -> bool {
        let Some(connection) = self.by_id.remove(&id) else { return false };
        if let Some(mut client) = self.clients[connection.index()].take() {
            self.admission.release_all(&mut client);
        }
        self.free.push(connection);
        true
    }

    /// Closes a connection after its pending replies. The caller must have turned CLIENT TRACKING off.
    pub(crate) fn close_after_reply(&mut self, connection: ConnectionId) {
        if let Some(client) = self.get(connection) {
            client.closing = true;
        }
        self.touch(connection);
    }

    /// Records that a client has closed its sending side.
    fn close_input(&mut self, id: ClientId) {
        let Some(connection) = self.find(id) else { return };
        let now = self.now;
        if let Some(client) = self.get(connection) {
            client.close_input(now);
        }
        self.touch(connection);
    }

    /// Suspends parsing until the client's pending commands are answered.
    pub(crate) fn suspend(&mut self, connection: ConnectionId) {
        if let Some(client) = self.get(connection) {
            client.suspend();
        }
    }

    /// The time at which the timeout of the ticket's optimistic transaction begins. This is now, or the
    /// command's arrival if the command was held back, as during a split or a swap.
    pub(crate) fn timeout_start(&self, ticket: ReplyTicket) -> Time {
        self.peek(ticket)
            .and_then(|client| client.held_since)
            .filter(|at| *at == ticket.since())
            .unwrap_or(self.now)
    }

    /// The number of connections.
    pub(crate) fn len(&self) -> usize {
        self.by_id.len()
    }

    /// A client's connection.
    pub(crate) fn find(&self, id: ClientId) -> Option<ConnectionId> {
        self.by_id.get(&id).copied()
    }

    /// A client's connection, unless it is closing.
    pub(crate) fn find_open(&self, id: ClientId) -> Option<ConnectionId> {
        let connection = self.find(id)?;
        (!self.at(connection)?.closing).then_some(connection)
    }

    /// A connection's client.
    pub(crate) fn get(&mut self, connection: ConnectionId) -> Option<&mut Client> {
        self.clients.get_mut(connection.index())?.as_deref_mut()
    }

    /// A connection's client, read-only.
    pub(crate) fn at(&self, connection: ConnectionId) -> Option<&Client> {
        self.clients.get(connection.index())?.as_deref()
    }

    /// The id of a connection's client.
    pub(crate) fn id_of(&self, connection: ConnectionId) -> Option<ClientId> {
        self.at(connection).map(Client::id)
    }

    /// The ticket's client, if it is still connected.
    pub(crate) fn of(&mut self, ticket: ReplyTicket) -> Option<&mut Client> {
        self.get(ticket.connection()).filter(|client| client.id == ticket.client())
    }

    /// All clients, ordered by id.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Client> {
        self.by_id.values().filter_map(|connection| self.clients[connection.index()].as_deref())
    }

    /// Reserves a place in the reply queue for the current command, and returns the ticket to answer it with.
    /// `group` is the Raft group that will answer the command, if known.
    pub(crate) fn ticket(&mut self, connection: ConnectionId, group: Option<GroupId>) -> ReplyTicket {
        let client = self.clients[connection.index()].as_deref_mut().expect("the client is connected");
        if let Some(group) = group {
            client.add_pending(group);
        }
        let muted = client.reply_mode != ReplyMode::On;
        (client.reply_state, client.grant_min) = (ReplyState::Pending, None);
        let (spec, withheld) = (client.current, client.take_withheld());
        client.queue.push_back(QueuedReply::Pending {
            spec,
            group,
            muted,
            withheld,
            pushes: Vec::new(),
            tracked: false,
            continues: false,
        });
        ReplyTicket::new(connection, client.id, client.next_sequence() - 1, client.arrived)
    }

    /// Reserves the current command's reply like `ticket`, and makes the client's later commands wait for it.
    pub(crate) fn suspend_for_reply(&mut self, connection: ConnectionId) -> ReplyTicket {
        let ticket = self.ticket(connection, None);
        self.suspend(connection);
        ticket
    }

    /// Replies to the current command at once. The reply is queued if earlier ones are pending.
    #[inline]
    pub(crate) fn reply_now(&mut self, connection: ConnectionId, write: impl FnOnce(&mut Vec<u8>)) {
        let Some(client) = self.clients[connection.index()].as_deref_mut() else { return };
        client.release_withheld();
        if client.queue.is_empty() {
            let before = client.output.len();
            write(&mut client.output);
            record_reply(&mut client.reply_state, &client.output[before..]);
            if client.failure.is_none() {
                client.failure = Failure::of_immediate(&client.output[before..], client.first);
            }
            count_error(&mut self.errors, &client.output[before..]);
            if self.refusals.observe(client, &client.output[before..]) {
                client.disconnect_at(0);
            }
            if client.reply_mode != ReplyMode::On {
                client.output.truncate(before);
            }
            mark_dirty(&mut self.dirty, client, connection);
        } else {
            self.spare.clear();
            write(&mut self.spare);
            record_reply(&mut client.reply_state, &self.spare);
            if client.failure.is_none() {
                client.failure = Failure::of_immediate(&self.spare, client.next_sequence());
            }
            count_error(&mut self.errors, &self.spare);
            if self.refusals.observe(client, &self.spare) {
                client.disconnect_at(client.queue.len());
            }
            if client.reply_mode != ReplyMode::On {
                self.spare.clear();
            }
            client.push_ready(&self.spare, false);
            if self.spare.capacity() > SPARE_BYTES_MAX {
                self.spare = Vec::new();
            }
        }
    }

    /// Replies to a pending command. Does nothing if its client has disconnected.
    pub fn reply(&mut self, ticket: ReplyTicket, reply: &[u8]) {
        if self.accept_or_drop(ticket, reply.len()) {
            let reply = self.refuse_reply(ticket, reply.len()).unwrap_or(reply);
            self.deliver(ticket, reply);
        }
    }

    /// Returns whether a reply of this size may be delivered. If the reply is unexpectedly large and the
    /// output budget has no room, the reply is dropped, and its read will be dispatched again.
    #[inline]
    fn accept_or_drop(&mut self, ticket: ReplyTicket, bytes: usize) -> bool {
        let Some(client) = self.clients[ticket.connection().index()].as_deref_mut() else { return false };
        if client.id != ticket.client()
            || ticket.sequence() < client.first
            || client.reroute.is_rejected(ticket)
        {
            return false;
        }
        let is_dropped = self.admission.drop_reply(client, ticket, bytes);
        self.resumable.extend(is_dropped.then_some(ticket.connection()));
        !is_dropped
    }

    #[inline]
    fn deliver(&mut self, ticket: ReplyTicket, reply: &[u8]) {
        let Some(client) = self.clients[ticket.connection().index()].as_deref_mut() else { return };
        let at = (ticket.sequence() - client.first) as usize;
        let failed = reply.first() == Some(&b'-');
        if failed && let Some(reads) = client.discard_run(ticket) {
            self.reply(ticket, &reply.repeat(reads));
            return self.release_runs(ticket.connection());
        }
        if failed && client.take_rejection(ticket, reply) {
            return self.resumable.push(ticket.connection());
        }
        let is_busy = failed && reply == RequestError::MemoryBusy.to_resp();
        let waited = is_busy.then(|| client.await_memory(ticket, self.now, self.memory_timeout));
        let reply = match &waited {
            Some(Ok(())) => return self.resumable.push(ticket.connection()),
            Some(Err(refusal)) => refusal,
            None => reply,
        };
        let other = failed.then(|| client.record_error(ticket.sequence(), reply)).flatten();
        let other = other.map(|error| error.to_resp());
        let reply = other.as_deref().unwrap_or(reply);
        if self.refusals.observe(client, reply) {
            client.disconnect_at(at);
        }
        let Some(entry) = client.queue.get_mut(at) else { return };
        let QueuedReply::Pending { spec, group, muted, withheld, pushes, tracked, continues } = entry else {
            return;
        };
        let (spec, group, tracked, continues, pushes) =
            (*spec, *group, *tracked, *continues, std::mem::take(pushes));
        let (clock, now) = (&self.clock, self.now);
        // A blocking command's wait doesn't count as latency.
        let waited = spec.flags.has(command::Flags::BLOCKING);
        let took = if waited { base::Duration::ZERO } else { now.since(ticket.since()) };
        self.stats.record_call(spec, took, failed, || clock.read(now));
        count_error(&mut self.errors, reply);
        let (is_muted, joined) = (*muted, withheld.followed_by(reply));
        if self.traffic.observes_reply(reply.len()) {
            self.traffic.record_late_reply(
                client,
                (ticket.sequence(), spec),
                (took, reply.len()),
                clock.read(now),
            );
        }
        let reply = if is_muted { &[][..] } else { joined.as_deref().unwrap_or(reply) };
        if at == 0 && !continues {
            client.queue.pop_front();
            client.first += 1;
            client.tracked -= u32::from(tracked);
            client.output.extend_from_slice(reply);
            client.output.extend_from_slice(&pushes);
            client.send_ready();
            mark_dirty(&mut self.dirty, client, ticket.connection());
        } else {
            let mut reply = ReplyBuf::from(reply);
            reply.extend(&pushes);
            client.queued_bytes += reply.len();
            client.queue[at] = QueuedReply::Ready { reply, tracked, continues };
            if matches!(client.queue.front(), Some(QueuedReply::Ready { .. })) {
                client.send_ready();
                mark_dirty(&mut self.dirty, client, ticket.connection());
            }
        }
        if let Some(group) = group {
            client.remove_pending(group);
        }
        client.count_late_reply(reply.len());
        self.admission.record_reply(spec, reply.len());
        self.admission.release(client, now);
        if client.is_suspended() && !failed {
            // This command succeeded, so the commands suspended behind it get their full request timeout.
            client.restart_timeout(now);
        }
        if client.is_suspended() || client.throttled {
            self.resumable.push(ticket.connection());
        }
    }

    /// Sends bytes that answer no command. The bytes follow the output so far, and overtake queued replies.
    pub(crate) fn push(&mut self, connection: ConnectionId, write: impl FnOnce(&mut Vec<u8>)) {
        let Some(client) = self.clients[connection.index()].as_deref_mut() else { return };
        let out = client.held_pushes.as_mut().unwrap_or(&mut client.output);
        let before = out.len();
        write(out);
        self.memory.unchecked_bytes += (out.len() - before) as u64;
        mark_dirty(&mut self.dirty, client, connection);
    }

    /// Pushes a message that another client's command has caused. If the memory cap leaves no room for the
    /// message, the receiver is disconnected.
    pub(crate) fn push_message(&mut self, connection: ConnectionId, write: impl FnOnce(&mut Vec<u8>)) {
        if self.get(connection).is_some_and(|client| !client.is_evicted) {
            let before = self.memory.unchecked_bytes;
            self.push(connection, write);
            self.count_message(connection, (self.memory.unchecked_bytes - before) as usize);
        }
    }

    /// Marks the last queued reply as tracked, so that no invalidation overtakes it.
    pub(crate) fn track_reply(&mut self, connection: ConnectionId) {
        let Some(client) = self.get(connection) else { return };
        if let Some(last) = client.queue.back_mut().filter(|last| !last.is_tracked()) {
            last.set_tracked(true);
            client.tracked += 1;
        }
    }

    /// Pushes a message like `Connections::push_message`, but after all tracked replies in the queue.
    /// Otherwise the client could receive an invalidation first, and then cache the stale reply.
    pub(crate) fn push_after_tracked(&mut self, connection: ConnectionId, write: impl FnOnce(&mut Vec<u8>)) {
        let waits = |client: &&mut Client| client.has_tracked_in_flight() && client.held_pushes.is_none();
        if self.get(connection).filter(waits).is_none() {
            return self.push_message(connection, write);
        }
        let mut more = Vec::new();
        write(&mut more);
        self.count_message(connection, more.len());
        let Some(client) = self.get(connection).filter(|client| !client.is_evicted) else { return };
        if client.reroute.has_backlog() {
            client.queued_bytes += more.len();
            client.reroute.push_behind_backlog(more);
        } else if let Some(entry) = client.queue.iter_mut().rev().find(|entry| entry.is_tracked()) {
            client.queued_bytes += entry.append(&more);
        }
    }

    /// Advances the CLIENT REPLY SKIP state after a command has been dispatched.
    pub(crate) fn command_done(&mut self, connection: ConnectionId) {
        if let Some(client) = self.clients[connection.index()].as_deref_mut() {
            client.reply_mode = match client.reply_mode {
                ReplyMode::SkipNext => ReplyMode::SkipThis,
                ReplyMode::SkipThis => ReplyMode::On,
                mode => mode,
            };
        }
    }

    /// Schedules a client for the next flush, because its output or closing state has changed.
    pub(crate) fn touch(&mut self, connection: ConnectionId) {
        if let Some(client) = self.clients[connection.index()].as_deref_mut() {
            mark_dirty(&mut self.dirty, client, connection);
        }
    }

    /// Records how much of a client's output still waits in the driver.
    fn set_backlog(&mut self, connection: ConnectionId, bytes: usize) {
        let Some(client) = self.clients[connection.index()].as_deref_mut() else { return };
        client.backlog = bytes;
        client.shared.forget_sent(bytes);
        if client.throttled {
            self.resumable.push(connection);
        }
        mark_dirty(&mut self.dirty, client, connection);
    }

    /// Takes the clients that may be able to resume parsing, without duplicates.
    fn take_resumable(&mut self) -> Vec<ConnectionId> {
        let mut connections = std::mem::take(&mut self.resumable);
        connections.sort_unstable();
        connections.dedup();
        connections
    }

    /// True if a client may be able to resume parsing.
    pub(crate) fn has_resumable(&self) -> bool {
        !self.resumable.is_empty() || self.admission.is_due()
    }

    /// Schedules a suspended client to resume parsing.
    pub(crate) fn resume(&mut self, connection: ConnectionId) {
        self.resumable.push(connection);
    }

    /// The call counts and latencies per command.
    pub(crate) fn stats(&self) -> &CommandStats {
        &self.stats
    }

    /// The call counts and latencies per command, mutable.
    #[inline]
    pub(crate) fn stats_mut(&mut self) -> &mut CommandStats {
        &mut self.stats
    }

    /// The records of large commands (COMMANDLOG) and hot keys (HOTKEYS).
    pub(crate) fn traffic(&mut self) -> &mut Traffic {
        &mut self.traffic
    }

    /// Shows a command that was just dispatched to COMMANDLOG and HOTKEYS.
    #[inline]
    pub(crate) fn record_traffic(&mut self, connection: ConnectionId, args: &[&[u8]]) {
        let Some(client) = self.clients[connection.index()].as_deref_mut() else { return };
        let (clock, now) = (&self.clock, self.now);
        let is_pending = matches!(client.queue.back(), Some(QueuedReply::Pending { .. }))
            && !matches!(client.reply_state, ReplyState::Replied { .. });
        let sequence = is_pending.then(|| client.next_sequence() - 1);
        self.traffic.record_command(client, args, sequence, (now, || clock.read(now)));
    }

    /// The number of error replies, by error name.
    pub(crate) fn errors(&self) -> &OrdMap<String, u64> {
        &self.errors
    }

    /// The number of error replies by error name, mutable.
    pub(crate) fn errors_mut(&mut self) -> &mut OrdMap<String, u64> {
        &mut self.errors
    }

    /// The ticket's client if it is still connected, read-only.
    pub(crate) fn peek(&self, ticket: ReplyTicket) -> Option<&Client> {
        self.at(ticket.connection()).filter(|client| client.id == ticket.client())
    }
}

impl ReplySink for Connections {
    fn release_share(&mut self, ticket: ReplyTicket) {
        Connections::release_share(self, ticket);
    }

    fn unsent_bytes(&self, ticket: ReplyTicket) -> usize {
        self.peek(ticket).map_or(0, Client::output_bytes)
    }

    fn record_cold_values(&mut self, ticket: ReplyTicket) {
        self.move_to_cold_class(ticket);
    }

    fn reply(&mut self, ticket: ReplyTicket, reply: &[u8]) {
        Connections::reply(self, ticket, reply);
    }

    fn confirm_replies(&mut self, ticket: ReplyTicket) {
        self.confirm_run(ticket);
    }

    fn repeat_reads(&mut self, ticket: ReplyTicket) {
        self.repeat_from(ticket);
    }

    fn suspend(&mut self, ticket: ReplyTicket) {
        if let Some(client) = self.of(ticket) {
            client.suspend();
        }
    }

    fn record_forwarded(&mut self, ticket: ReplyTicket, group: GroupId) {
        if let Some(client) = self.of(ticket) {
            client.grant_min = None;
            client.set_reads_at_follower(group, false);
        }
    }

    fn is_suspended(&self, ticket: ReplyTicket) -> bool {
        self.peek(ticket).is_some_and(|client| client.is_suspended())
    }

    fn is_connected(&self, ticket: ReplyTicket) -> bool {
        self.peek(ticket).is_some()
    }
}

/// Records an immediate reply in `state`. A command that has a ticket stays pending, and is counted when its
/// ticket is answered.
#[inline]
fn record_reply(state: &mut ReplyState, reply: &[u8]) {
    if *state != ReplyState::Pending {
        *state = ReplyState::Replied { failed: reply.first() == Some(&b'-'), bytes: reply.len() };
    }
}

fn mark_dirty(dirty: &mut Vec<ConnectionId>, client: &mut Client, connection: ConnectionId) {
    if !client.dirty {
        client.dirty = true;
        dirty.push(connection);
    }
}
