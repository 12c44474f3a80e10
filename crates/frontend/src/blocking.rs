//! The gateway's side of blocking commands (BLPOP, BLMOVE, BZPOPMIN, XREAD BLOCK …).
//!
//! `block` first attempts the command like any other. If the reply is nil, the client stays blocked here and
//! is registered in the wait queues of its keys' leaders (`registration`). Each wake-up from a leader
//! (`handle_wakeup`) starts another attempt, which has its own request id and is executed at most once. This
//! goes on until an attempt returns data (`handle_attempt_result`) or the command times out.
//!
//! If other clients of this node wait for the same key, a new pop most likely has to queue behind them. If
//! this node's replica has none of the keys, the pop most likely finds nothing. In both cases the pop begins
//! with a *probe*: a query that asks the leader whether the pop must wait, and needs no log entry. Otherwise
//! the pops that follow a pop in its pipeline share its first attempt (`run`).
//!
//! A client can't read back an element that an attempt has popped. So an attempt in flight is awaited until
//! its outcome is known, even past the command's timeout, and an attempt that wasn't executed because of
//! contention is retried. Only without a quorum does the client get `UNKNOWN`. The attempt is then
//! *abandoned*: it is still awaited, and any popped elements are requeued, as for a disconnected client.

use crate::args::owned_args;
use crate::connection::Connections;
use crate::diagnostics::slowlog::{SlowLog, is_slow};
use crate::pubsub::Subscriptions;
use crate::swap::Swaps;
use crate::tracking::{Invalidator, TrackingTable};
use base::{DatabaseId, DatabaseIndex, Duration, GroupId, OrdMap, OrdSet, Time, UnixMillis};
use bytes::Bytes;
use command::Spec;
use coordinator::Coordinator;
use coordinator::optimistic::{OccOwner, Plan};
use env::api::ClientId;
use env::request::{ConnectionId, ReplyTicket, Waiter};
use env::trace::TraceKey;
use env::trace::record::Kind;
use env::{Env, Io};
use multiraft::MultiRaft;
use registration::GroupWaits;
use requeue::{Requeue, needs_requeue};
use resp::Protocol;
use run::{OpenRun, Run};
use shard::errors::RequestError;
use shard::nil::{NIL_REPLY, QUEUED_REPLY, is_nil};
use shard::op::{Invocation, Op, args_of};
use shard::wait::{WaitToken, awaited_keys};
use shard::workspace::OwnedInvocation;
use std::collections::VecDeque;
use waiting::Waiting;

mod registration;
mod requeue;
mod run;
#[cfg(test)]
mod tests;
mod tick;
mod waiting;

/// The blocked commands of this node's clients.
#[derive(Debug, Default)]
pub(crate) struct BlockedClients {
    /// The commands are boxed, because the map moves its entries at each insertion and removal.
    commands: OrdMap<u64, Box<BlockedCommand>>,
    by_client: OrdMap<ClientId, u64>,
    /// The popped elements that are being put back. Their ids come from the same counter as in `commands`.
    requeues: OrdMap<u64, Requeue>,
    /// The commands that timed out most recently, for wake-ups that were already in flight.
    timed_out: VecDeque<(u64, Box<BlockedCommand>)>,
    /// The commands that each tick visits: those with an attempt in flight, or without a registration.
    busy: OrdSet<u64>,
    /// The commands that are retried periodically: the next time, and the interval.
    periodic: OrdMap<u64, (Time, Duration)>,
    waiting: Waiting,
    groups: OrdMap<GroupId, GroupWaits>,
    open_run: Option<OpenRun>,
    next: u64,
}

#[derive(Debug)]
struct BlockedCommand {
    ticket: ReplyTicket,
    /// The distinct groups of the awaited keys.
    groups: Vec<GroupId>,
    /// Whether the command is registered in the wait queues of the leaders of `groups`.
    registered: bool,
    /// The keys span several shards, so every attempt is an optimistic transaction.
    cross_shard: bool,
    spec: &'static Spec,
    args: Vec<Bytes>,
    /// The index that the client has selected; `database` is the database behind it.
    index: DatabaseIndex,
    database: DatabaseId,
    protocol: Protocol,
    since: UnixMillis,
    began: Time,
    /// When the command times out; `None` for never.
    deadline: Option<Time>,
    /// The start of the attempt in flight, if there is one.
    attempt_since: Option<Time>,
    /// The attempt in flight is a probe.
    probing: bool,
    /// The database of the last attempt: SWAPDB may have changed `database` since.
    attempt_database: DatabaseId,
    /// The optimistic transaction of the last attempt, if the command is cross-shard.
    attempt_id: Option<u64>,
    /// The keys that had an expiry just before the last attempt, with those expiry times.
    expiries: Vec<(Bytes, UnixMillis)>,
    /// The client got `UNKNOWN` and has moved on; only the attempt's outcome is still awaited.
    abandoned: bool,
    /// A wake-up arrived during the attempt in flight.
    wakeup_pending: bool,
    /// The last attempt was caused by a wake-up.
    woken: bool,
    /// At least one attempt has returned nil.
    waited: bool,
    /// An attempt or a probe has proved that the keys had nothing for the command. An attempt that had to
    /// queue behind other consumers returns nil without that proof.
    has_seen_empty: bool,
    /// The reply that ends the command once the attempt in flight is over. Empty if the client has
    /// disconnected.
    final_reply: Option<Bytes>,
    /// The pops that were dispatched behind the command.
    run: Run,
}

impl BlockedCommand {
    /// True if no client will read the reply. A client that has closed its input counts as gone if it waited
    /// for a reply before closing, or once an attempt has returned nil.
    fn client_is_gone(&self, clients: &mut Connections) -> bool {
        self.abandoned
            || clients.of(self.ticket).is_none_or(|client| {
                client.closing() || client.has_given_up() || (self.waited && client.is_input_closed())
            })
    }

    /// The nil reply for a timeout.
    fn timeout_reply(&self) -> Bytes {
        Bytes::from_static(match self.protocol {
            Protocol::Resp3 => b"_\r\n",
            // BLMOVE and BRPOPLPUSH time out with this reply too. Only inside MULTI do they return a null
            // string.
            Protocol::Resp2 => NIL_REPLY,
        })
    }
}

impl BlockedClients {
    /// The number of blocked clients. A command in its first attempt isn't counted: it has no queue position
    /// yet and may be overtaken.
    pub(crate) fn waiting(&self) -> usize {
        self.waiting.count()
    }

    /// True if this client has a blocked command.
    pub(crate) fn is_blocked(&self, client: ClientId) -> bool {
        self.by_client.contains_key(&client)
    }

    /// True if this client's blocked command has an attempt in flight.
    pub(crate) fn is_attempting(&self, client: ClientId) -> bool {
        self.by_client
            .get(&client)
            .and_then(|id| self.commands.get(id))
            .is_some_and(|command| command.attempt_since.is_some())
    }

    /// The number of keys with blocked clients, and the number of keys whose deletion would also wake a
    /// client.
    pub(crate) fn keys(&self) -> [u64; 2] {
        self.waiting.key_counts()
    }

    /// The command in which a client is blocked.
    pub(crate) fn command_of(&self, client: ClientId) -> Option<(&'static Spec, &[Bytes])> {
        let command = self.commands.get(self.by_client.get(&client)?)?;
        Some((command.spec, &command.args))
    }

    /// True if elements may have been popped that are neither delivered nor requeued yet. They would be lost
    /// if the process ended.
    pub(crate) fn has_writes_in_flight(&self) -> bool {
        let mut busy = self.busy.iter().filter_map(|id| self.commands.get(id));
        !self.requeues.is_empty()
            || busy.any(|command| command.attempt_since.is_some() && command.spec.is_write())
    }

    fn remove(&mut self, id: u64) -> Option<Box<BlockedCommand>> {
        self.busy.remove(&id);
        self.periodic.remove(&id);
        self.commands.remove(&id)
    }

    /// Records the expiries that a command's keys have just before its attempt.
    pub(crate) fn set_expiries(&mut self, id: u64, expiries: Vec<(Bytes, UnixMillis)>) {
        if let Some(command) = self.commands.get_mut(&id) {
            command.expiries = expiries;
        }
    }

    /// Whether this node knows of a client that is blocked on a key. A node knows its own clients, and a
    /// shard's leader knows all clients that wait for the shard's keys.
    pub(crate) fn is_awaited(&self, raft: &MultiRaft, database: DatabaseId, key: &[u8]) -> bool {
        let replica = raft.replica(raft.view().group_of(database, key));
        self.waiting.has_key(database, key) || replica.is_some_and(|it| it.has_waiters_on(database, key))
    }

    fn is_likely_to_queue(&self, invocation: &Invocation<'_>) -> bool {
        let is_awaited = |key: &[u8]| self.waiting.has_key(invocation.database, key);
        invocation.spec.is_write()
            && awaited_keys(invocation.spec, &invocation.args).into_iter().any(is_awaited)
    }

    /// The groups of all keys of a command.
    fn attempt_groups(&self, raft: &MultiRaft, id: u64) -> Vec<GroupId> {
        let Some(command) = self.commands.get(&id) else { return Vec::new() };
        let keys = command.spec.keys(&args_of(&command.args));
        keys.iter().map(|key| raft.view().group_of(command.attempt_database, key)).collect()
    }
}

/// A handle that attempts, registers and ends blocking commands.
#[derive(Debug)]
pub struct Blocking<'a> {
    pub(crate) blocked: &'a mut BlockedClients,
    pub(crate) swaps: &'a Swaps,
    pub(crate) subscriptions: &'a Subscriptions,
    pub(crate) tracking: &'a mut TrackingTable,
    pub(crate) slow_log: &'a mut SlowLog,
    pub(crate) connections: &'a mut Connections,
    pub(crate) env: &'a mut Env,
    pub(crate) raft: &'a mut MultiRaft,
    pub(crate) coordinator: &'a mut Coordinator,
}

impl Blocking<'_> {
    /// Starts a command that may block on keys of these groups. Returns false if its arguments make the
    /// command non-blocking. `cross_shard` says that the command must see keys of several shards at once.
    pub(crate) fn block(
        &mut self,
        connection: ConnectionId,
        groups: &[GroupId],
        cross_shard: bool,
        invocation: &Invocation<'_>,
    ) -> bool {
        let Some(timeout_ms) = command::blocking::timeout_ms(invocation.spec, &invocation.args) else {
            return false;
        };
        if self.blocked.has_open_run() {
            self.extend_run(connection, invocation);
            return true;
        }
        let now = self.env.now();
        let ticket = self.connections.ticket(connection, groups.first().copied().filter(|_| !cross_shard));
        let Some(client) = self.connections.get(connection) else { return true };
        // A blocked client's later commands wait.
        client.suspend();
        let index = client.database();
        // A client that has closed its input gets one attempt, and doesn't block.
        let final_reply = client.is_input_closed().then(Bytes::new);
        self.blocked.next += 1;
        let id = self.blocked.next;
        let command = BlockedCommand {
            ticket,
            groups: OrdSet::from_iter(groups.iter().copied()).into_iter().collect(),
            registered: false,
            cross_shard,
            spec: invocation.spec,
            args: owned_args(&invocation.args),
            index,
            database: invocation.database,
            protocol: invocation.protocol,
            since: self.env.wall(),
            began: now,
            deadline: timeout_ms.map(|millis| now + Duration::from_millis(millis)),
            attempt_since: None,
            probing: false,
            attempt_database: invocation.database,
            attempt_id: None,
            expiries: Vec::new(),
            abandoned: false,
            wakeup_pending: false,
            woken: false,
            waited: false,
            has_seen_empty: false,
            final_reply,
            run: Run::default(),
        };
        self.env.alias_trace(TraceKey::Client(ticket.client()), TraceKey::Blocked(id));
        self.blocked.by_client.insert(ticket.client(), id);
        self.blocked.commands.insert(id, Box::new(command));
        let interval = command::blocking::retry_interval_ms(invocation.spec, &invocation.args);
        self.blocked.periodic.extend(interval.map(Duration::from_millis).map(|it| (id, (now + it, it))));
        match (cross_shard, groups) {
            (false, [group]) => self.begin_on_shard(id, *group, invocation),
            _ => self.attempt(id, false),
        }
        true
    }

    /// Begins a single-shard command with a probe, a run or an attempt. A probe isn't ordered behind writes
    /// in flight, but it can't miss its own client's push: under every pipeline order, a blocking command
    /// waits until its connection's earlier commands are answered.
    fn begin_on_shard(&mut self, id: u64, group: GroupId, invocation: &Invocation<'_>) {
        if self.blocked.is_likely_to_queue(invocation) {
            self.probe(id);
        } else if self.raft.waits().expects_nothing(group, invocation) {
            if base::bug!(self.env.config().bugs.waits.probe_trusts_own_replica) {
                return self.handle_attempt_result(id, Ok(Bytes::from_static(NIL_REPLY)));
            }
            self.probe(id);
        } else if !self.open_run(id, group, invocation) {
            self.attempt(id, false);
        }
    }

    /// Asks the leader whether a single-shard pop must wait.
    fn probe(&mut self, id: u64) {
        let (now, blocked) = (self.env.now(), &mut *self.blocked);
        let Some(command) = blocked.commands.get_mut(&id) else { return };
        let Some(group) = command.groups.first().copied() else { return };
        (command.attempt_since, command.probing) = (Some(now), true);
        blocked.busy.insert(id);
        let waiter = Waiter::Blocked { id, client: command.ticket.client(), since: now, writes: false };
        let token = WaitToken { session: self.env.session(), id };
        let (&BlockedCommand { spec, database, protocol, .. }, owned) = (&**command, command.args.clone());
        let (epoch, dialect, args) = (self.raft.mapping_epoch(database), self.env.dialect(), args_of(&owned));
        let invocation = Invocation { spec, database, target: None, epoch, protocol, dialect, args };
        let io = &mut Io::new(self.env, self.connections);
        self.raft.read_op(io, group, waiter, &Op::Wakeup { token, invocation });
    }

    /// Adds a command to the slow log if its successful attempt was slow. Time spent blocked doesn't count.
    fn record_slow_attempt(&mut self, id: u64, since: Time) {
        if !is_slow(self.env, self.env.now().since(since)) {
            return;
        }
        let Some(command) = self.blocked.commands.get(&id) else { return };
        let (ticket, spec, args) = (command.ticket, command.spec, command.args.clone());
        self.slow_log.record_reply(self.connections, self.env, ticket, since, spec, &args_of(&args));
    }

    /// Replies to a blocked client. The keys of a read-only command aren't tracked here, so the reply is
    /// followed by their invalidation.
    fn finish_read(&mut self, id: u64, reply: &[u8]) {
        let command = self.blocked.commands.get(&id).filter(|command| command.spec.is_readonly());
        let read = command.map(|command| (command.ticket, command.spec, command.args.clone()));
        self.finish(id, reply);
        if let Some((ticket, spec, args)) = read.filter(|(ticket, ..)| self.connections.of(*ticket).is_some())
        {
            let args = args_of(&args);
            self.invalidator().invalidate_read(ticket.connection(), spec, &args);
        }
    }

    fn attempt(&mut self, id: u64, woken: bool) {
        let token = WaitToken { session: self.env.session(), id };
        let command = self.blocked.commands.get(&id);
        let is_held = command.is_some_and(|it| self.swaps.is_held_locally(self.raft, it.database));
        let Some(command) = self.blocked.commands.get_mut(&id) else { return };
        self.blocked.busy.insert(id);
        // The time that a probe has taken counts towards the request timeout.
        let since = command.attempt_since.take().unwrap_or(self.env.now());
        if self.connections.is_closing() && command.spec.is_write() {
            // Start no pop while the node is closing: the process may exit before the reply is sent.
            return;
        }
        if is_held {
            return self.retry_attempt_later(id);
        }
        (command.attempt_since, command.attempt_database, command.expiries) =
            (Some(since), command.database, Vec::new());
        command.wakeup_pending = false;
        command.woken = woken;
        let (spec, database, protocol, waited) =
            (command.spec, command.database, command.protocol, command.waited);
        let (owned, client, dialect) = (command.args.clone(), command.ticket.client(), self.env.dialect());
        // `rebind_databases` keeps the database up to date.
        let epoch = self.raft.mapping_epoch(database);
        if command.cross_shard {
            let request =
                OwnedInvocation { spec, database, target: None, epoch, protocol, dialect, args: owned };
            let plan = Plan {
                owner: OccOwner::Blocked { id, client, waited },
                since,
                requests: vec![request],
                watched: Vec::new(),
                user: None,
                is_tracking: false,
                can_batch: true,
                guards: Default::default(),
                receipt: None,
            };
            command.attempt_id =
                self.coordinator.start_occ(&mut Io::new(self.env, self.connections), self.raft, plan);
            return;
        }
        let Some(group) = command.groups.first().copied() else { return };
        let (args, pops) = (args_of(&owned), needs_requeue(spec));
        let invocation = Invocation { spec, database, target: None, epoch, protocol, dialect, args };
        let waiter = Waiter::Blocked { id, client, since, writes: spec.is_write() };
        if !spec.is_write() {
            let op = if waited { Op::Wakeup { token, invocation } } else { Op::Command(invocation) };
            return self.raft.read_op(&mut Io::new(self.env, self.connections), group, waiter, &op);
        }
        if pops {
            self.look_up_expiries(id, group, &invocation);
        }
        let op = if woken { Op::Wakeup { token, invocation } } else { Op::Command(invocation) };
        if pops {
            self.write_recoverably(group, waiter, &op)
        } else {
            self.raft.write(&mut Io::new(self.env, self.connections), group, waiter, &op)
        }
    }

    /// Submits a write whose outcome can always be recovered, by sending it through the forwarding session. A
    /// shard's only member writes directly, since no other leader can overwrite its log.
    fn write_recoverably(&mut self, group: GroupId, waiter: Waiter, op: &Op<'_>) {
        let replica = self.raft.replica(group);
        if replica.is_some_and(|replica| replica.is_serving() && replica.raft().progress().count() == 1) {
            self.raft.write(&mut Io::new(self.env, self.connections), group, waiter, op);
        } else {
            self.raft.write_persistently(&mut Io::new(self.env, self.connections), group, waiter, op);
        }
    }

    /// Handles the result of an attempt.
    pub fn handle_attempt_result(&mut self, id: u64, reply: Result<Bytes, RequestError>) {
        let now = self.env.now();
        let Some(command) = self.blocked.commands.get_mut(&id) else { return };
        if command.run.is_attempted() {
            return self.handle_run_result(id, reply);
        }
        if std::mem::take(&mut command.probing) && !reply.as_ref().is_ok_and(|reply| is_nil(reply)) {
            let is_gone = command.client_is_gone(self.connections);
            let woken = command.wakeup_pending && command.registered;
            return if is_gone { self.finish(id, b"") } else { self.attempt(id, woken) };
        }
        let since = command.attempt_since.take().unwrap_or(now);
        match reply {
            Ok(reply) if is_nil(&reply) => {
                command.has_seen_empty |= reply != QUEUED_REPLY;
                if !std::mem::replace(&mut command.waited, true) {
                    take_resolved_args(command, reply);
                    if !command.abandoned {
                        self.blocked.waiting.insert(id, command);
                    }
                }
                self.report_empty_attempt(id);
                self.env.trace(TraceKey::Blocked(id), None, Kind::Blocks, 0);
                let Some(command) = self.blocked.commands.get_mut(&id) else { return };
                if let Some(last) = command.final_reply.take() {
                    self.finish(id, &last);
                } else if command.has_timed_out(now, self.env.config().request_timeout) {
                    self.time_out(id);
                } else {
                    self.continue_blocking(id);
                }
            }
            Ok(reply) => {
                if command.client_is_gone(self.connections) {
                    self.requeue(id, &reply);
                    return self.finish(id, b"");
                }
                self.record_slow_attempt(id, since);
                self.finish_read(id, &reply);
            }
            Err(error) if error.is_contention() || (command.waited && error.is_retryable()) => {
                self.retry_attempt_later(id);
            }
            Err(error) => {
                self.log_unknown_outcome(id, &error);
                self.finish(id, &error.to_resp());
            }
        }
    }

    /// Defers a command to the next tick, since the contention may persist. The tick registers the command
    /// again, or repeats its first attempt.
    fn retry_attempt_later(&mut self, id: u64) {
        base::mark!("blocking_attempt_retried");
        let Some(command) = self.blocked.commands.get_mut(&id) else { return };
        command.wakeup_pending = false;
        if let Some(last) = command.final_reply.take() {
            return self.finish(id, &last);
        }
        let is_late =
            !command.waited && self.env.now().since(command.began) >= self.env.config().request_timeout;
        let is_leaderless = |group| self.raft.leader_of(self.env, group).is_none();
        if is_late && self.blocked.attempt_groups(self.raft, id).into_iter().any(is_leaderless) {
            return self.finish(id, &RequestError::NoLeader.to_resp());
        }
        // Deregistering lets the leader that sent the wake-up move on to its next waiter.
        self.deregister(id);
    }

    fn continue_blocking(&mut self, id: u64) {
        let Some(command) = self.blocked.commands.get_mut(&id) else { return };
        if std::mem::take(&mut command.wakeup_pending) {
            // A command that isn't registered anywhere must queue behind the existing waiters.
            let woken = command.registered;
            self.attempt(id, woken);
        } else {
            self.register(id);
        }
    }

    /// Moves blocked commands to the database that is now behind their selected index, after a catalog change
    /// such as SWAPDB.
    pub fn rebind_databases(&mut self) {
        let moved: Vec<(u64, Option<DatabaseId>)> = self
            .blocked
            .commands
            .iter()
            .filter(|(_, command)| !command.abandoned)
            .map(|(id, command)| (*id, command, self.raft.database(command.index)))
            .filter(|(_, command, database)| *database != Some(command.database))
            .map(|(id, _, database)| (id, database))
            .collect();
        for (id, database) in moved {
            let Some(database) = database else {
                let error = b"-ERR the selected database is gone or closing; SELECT another\r\n";
                self.finish_after_attempt(id, Bytes::from_static(error));
                continue;
            };
            let Some(command) = self.blocked.commands.get_mut(&id) else { continue };
            let waiting = &mut self.blocked.waiting;
            if command.waited {
                waiting.remove(id, command);
            }
            command.database = database;
            if command.waited {
                waiting.insert(id, command);
            }
            self.replace_registration(id);
        }
    }

    /// Handles a leader's wake-up for one of this node's blocked commands.
    pub fn handle_wakeup(&mut self, id: u64) {
        self.env.trace(TraceKey::Blocked(id), None, Kind::Offered, 0);
        match self.blocked.commands.get_mut(&id) {
            Some(command) if command.attempt_since.is_some() => command.wakeup_pending = true,
            Some(_) => self.attempt(id, true),
            // The command has ended, and the leader doesn't know yet.
            None => self.pass_wakeup_on(id),
        }
    }

    /// Ends a blocked command with a reply, which is empty if the client has gone.
    fn finish(&mut self, id: u64, reply: &[u8]) {
        self.reply_to_client(id, reply);
        self.blocked.remove(id);
    }

    fn reply_to_client(&mut self, id: u64, reply: &[u8]) {
        self.deregister(id);
        let Some(command) = self.blocked.commands.get(&id).filter(|command| !command.abandoned) else {
            return;
        };
        let ticket = command.ticket;
        if command.waited {
            self.blocked.waiting.remove(id, command);
        }
        self.blocked.by_client.remove(&ticket.client());
        let is_last = reply.is_empty() || self.connections.of(ticket).is_none_or(|client| client.closing());
        if is_last {
            // The client may still be reading, and would mistake the next reply for this command's.
            self.connections.drop_commands_behind(ticket);
        }
        self.connections.reply(ticket, reply);
        self.release_followers(id, reply, is_last);
        if reply.is_empty() && self.connections.of(ticket).is_some() {
            self.invalidator().close_after_reply(ticket.connection());
        }
    }

    /// Handles a client's disconnection. An attempt in flight is still awaited, and any popped elements are
    /// requeued.
    pub(crate) fn handle_client_gone(&mut self, client: ClientId) {
        self.unblock(client, Some(Bytes::new()));
    }

    /// Ends a client's blocked command with `reply`, or with its timeout reply if `reply` is `None`.
    pub(crate) fn unblock(&mut self, client: ClientId, reply: Option<Bytes>) {
        let Some(id) = self.blocked.by_client.get(&client).copied() else { return };
        let reply = reply.or_else(|| self.blocked.commands.get(&id).map(|it| it.timeout_reply()));
        self.finish_after_attempt(id, reply.unwrap_or_default());
    }

    /// Ends a command with this reply, unless an attempt in flight returns data.
    fn finish_after_attempt(&mut self, id: u64, reply: Bytes) {
        let Some(command) = self.blocked.commands.get_mut(&id) else { return };
        if command.attempt_since.is_some() {
            command.final_reply = Some(reply);
        } else {
            self.finish(id, &reply);
        }
    }

    fn invalidator(&mut self) -> Invalidator<'_> {
        let Self { tracking, subscriptions, connections, env, raft, .. } = self;
        Invalidator { tracking, subscriptions, connections, env, raft }
    }
}

/// The groups of the keys that a cross-shard command waits for.
pub(crate) fn awaited_groups(raft: &MultiRaft, invocation: &Invocation<'_>) -> Vec<GroupId> {
    let keys = awaited_keys(invocation.spec, &invocation.args);
    keys.iter().map(|key| raft.view().group_of(invocation.database, key)).collect()
}

/// Adopts the resolved arguments that may follow the nil reply of the first attempt, each with a 4-byte
/// little-endian length. For example, XREAD's `$` must become the id that was newest at that attempt.
fn take_resolved_args(command: &mut BlockedCommand, mut reply: Bytes) {
    let end = reply.windows(2).position(|bytes| bytes == b"\r\n").map_or(reply.len(), |at| at + 2);
    let mut rest = reply.split_off(end);
    let mut args = Vec::new();
    while rest.len() >= 4 {
        let length = rest.split_to(4);
        let length = u32::from_le_bytes([length[0], length[1], length[2], length[3]]) as usize;
        if length > rest.len() {
            return;
        }
        args.push(rest.split_to(length));
    }
    if !args.is_empty() {
        command.args = args;
    }
}
