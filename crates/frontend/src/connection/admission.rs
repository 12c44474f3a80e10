//! Admission control: a node executes only as many commands at once as it can answer soon. Further commands
//! wait unparsed (`docs/decisions/0044-admission.md`).
//!
//! Each admitted command adds its *cost* to the node's *load* until the command is answered. A command that
//! is answered at once, or that blocks, counts until the end of the flush. This bounds the work of one flush.
//!
//! Each resource has a `Budget`, and each submodule reserves one kind of resource:
//! - `growth`: the data that writes will add, when a memory limit is close.
//! - `input`, `writes` and `output`: the memory of large requests and replies, under a memory cap.
//! - `available`: makes commands on available databases wait for the peers.

use super::{Client, Connections, QueuedReply};
use crate::blocking::BlockedClients;
use crate::frontend::Frontend;
use ::available::Replicator;
use base::{DatabaseId, Duration, OrdMap, OrdSet, Time};
use budget::{Budget, Budgets, Class, Reservation};
use command::{Flags, Scope, Spec, id};
use env::Env;
use env::api::{ClientId, Config};
use env::request::{ConnectionId, ReplyTicket};
use env::stats::AdmissionStats;
use limit::Limit;
use multiraft::MultiRaft;

mod available;
mod budget;
mod dropped_replies;
mod expected_replies;
mod growth;
mod input;
mod limit;
mod output;
mod writes;

/// A connection with at most this much unparsed input is admitted in `Class::SmallCost`.
const SMALL_INPUT_BYTES: usize = 512;
/// Each cost class may always use `1 / RESERVED_SHARE` of the load limit, even if the others fill the limit.
const RESERVED_SHARE: u64 = 4;
/// The base cost of a script or an EXEC, and the cap on a command's cost. A small command costs 1.
const SCRIPT_COST: u64 = 8;
const COST_MAX: u64 = 64;
/// With many shards, few writes share a log entry and its messages. So a write's cost is multiplied by the
/// number of shards divided by this value.
const SHARDS_PER_COST: u64 = 64;
/// A small write may pause its shard while a large cold value is loaded. Such a write costs 1 more for each
/// this many loaded bytes, even beyond `COST_MAX`.
const LOADED_BYTES_PER_COST: u64 = 2 << 10;
/// A connection's replies need no reservation up to this size, or up to 1/256 of the budget if that is less.
pub(super) const SMALL_REPLY_BYTES_MAX: u64 = 32 << 10;
/// A flush admits no more commands once their immediate replies have this size. The replies are then still in
/// the CPU cache when they are sent.
const FLUSH_REPLY_BYTES_MAX: usize = 512 << 10;
/// After this long without a reply, a connection's commands stop counting as load. They are presumably
/// waiting for something else, such as a lock.
const SHARE_TIMEOUT: Duration = Duration::from_secs(1);

/// The state of admission control: the node's load, its budgets, and the clients that wait.
#[derive(Debug, Default)]
pub(super) struct Admission {
    limit: Limit,
    budgets: Budgets,
    /// The cost of the commands that count only until this flush ends, for each of `Class::COSTS`.
    flush_costs: [Reservation; 3],
    /// The size of the replies that the commands of this flush have got at once.
    flush_reply_bytes: usize,
    /// The connection that is being resumed from an admission queue, and the class of that queue.
    admitted: Option<(ConnectionId, Class)>,
    input_turn: Option<input::InputTurn>,
    /// Whether an `input_turn` has expired since the last tick.
    has_expired_turn: bool,
    /// The budget for undispatched input that is too small for `Class::Input`. No client queues for it.
    small_input: Budget,
    /// The clients whose output exceeds `small_reply_bytes`, which is `u64::MAX` without a memory cap.
    output_holders: OrdSet<ClientId>,
    small_reply_bytes: u64,
    /// By command name, the size of the last reply to a script, a search or a listing, if it was large.
    last_large_replies: OrdMap<&'static str, u64>,
    /// Whether `count_output` must run again. If the sockets take all the output of a flush, the driver sends
    /// no input that would trigger the count.
    is_count_due: bool,
    /// The time of the last flush, and the load since that flush.
    last_flush: (Time, u64),
    /// Planted bugs, which prove that the simulator's checkers can fail.
    drops_replies_of_writes: bool,
    skips_reservation: bool,
}

/// A connection's part of the load, and its reservations in the budgets.
#[derive(Debug, Default)]
pub(super) struct Share {
    class: Class,
    cost: Reservation,
    commands: u64,
    growth: Reservation,
    writes: Reservation,
    /// An upper bound on the connection's pending writes of unknown size.
    unknown_writes: u64,
    /// The size of the connection's queued transaction before the current command.
    transaction_bytes: usize,
    /// The bytes of data that the commands queued for EXEC will add.
    queued_bytes: u64,
    /// The number of writes of unknown size that are queued for EXEC.
    queued_unknown: u64,
    replies: expected_replies::ExpectedReplies,
    output: output::Output,
    input: Reservation,
    small_input: Reservation,
    /// Whether the connection is read until its request is complete, even though the input budget is full.
    may_finish_input: bool,
    changed_at: Time,
    /// Whether one of the connection's pending commands is a script.
    has_script: bool,
    /// Whether the last script needed cold values. The next probably will too, even if it declares none.
    has_met_cold_values: bool,
    /// Whether the connection waits in an admission queue.
    pub(super) is_waiting: bool,
}

/// A connection's permission to dispatch commands up to a total cost, in one pass over its input.
#[derive(Debug, Default)]
pub(super) struct Turn {
    class: Class,
    cost_left: u64,
    /// Whether the connection has reached the front of the queue of `Class::Growth` during this turn.
    may_grow: bool,
}

impl Admission {
    pub(super) fn new(config: &Config) -> Self {
        let mut budgets = Budgets::default();
        let bytes = config.budget_bytes().unwrap_or(u64::MAX);
        // `Class::Input` and `Class::Writes` each get half of the memory for requests.
        budgets[Class::Input].limit = bytes / 2;
        budgets[Class::Writes].limit = bytes / 2;
        budgets[Class::Output].limit = bytes;
        budgets[Class::SlowOutput].limit = bytes / 3 * 2;
        budgets[Class::Growth].limit = growth::FULL_QUOTA;
        budgets[Class::Deltas].limit = u64::MAX;
        let mut small_input = Budget::default();
        small_input.limit = bytes / 2;
        Self {
            limit: Limit::new(config.admission),
            small_input,
            budgets,
            small_reply_bytes: config
                .budget_bytes()
                .map_or(u64::MAX, |it| SMALL_REPLY_BYTES_MAX.min(it / 256)),
            drops_replies_of_writes: config.bugs.drops_replies_of_writes,
            skips_reservation: config.bugs.skips_reservation,
            ..Self::default()
        }
    }

    /// Whether this node has a memory cap.
    #[inline]
    pub(super) fn is_capped(&self) -> bool {
        self.small_reply_bytes < u64::MAX
    }

    /// Releases the reservations of one of a client's commands, which has just been answered.
    #[inline]
    pub(super) fn release(&mut self, client: &mut Client, now: Time) {
        if self.is_capped() {
            client.forget_arrived_replies();
            self.reserve_output(client, now);
        }
        let share = &mut client.share;
        if share.commands == 0 {
            return;
        }
        self.budgets[Class::Growth].release_part(&mut share.growth, share.commands);
        self.budgets[Class::Writes].release_part(&mut share.writes, share.commands);
        let cost = self.budgets[share.class].release_part(&mut share.cost, share.commands);
        (share.commands, share.changed_at) = (share.commands - 1, now);
        share.unknown_writes = share.unknown_writes.min(share.commands);
        self.limit.record_answer(cost);
    }

    /// Releases all of a client's reservations.
    pub(super) fn release_all(&mut self, client: &mut Client) {
        self.release_cost(client);
        self.release_output(client);
        self.release_input(client);
    }

    /// Releases a client's reservations, except for its input and output, which still take memory.
    fn release_cost(&mut self, client: &mut Client) {
        let share = &mut client.share;
        (share.commands, share.unknown_writes) = (0, 0);
        self.budgets[Class::Growth].resize(&mut share.growth, 0);
        self.budgets[Class::Writes].resize(&mut share.writes, 0);
        self.budgets[share.class].resize(&mut share.cost, 0);
    }

    /// Releases the cost of the commands that count for one flush only, and adapts the load limit.
    pub(super) fn end_flush(&mut self, now: Time, has_output: bool) {
        self.is_count_due |= has_output && !self.has_room(Class::SlowOutput);
        self.flush_reply_bytes = 0;
        let costs = Class::COSTS.into_iter().zip(&mut self.flush_costs);
        let cost = costs.map(|(class, cost)| self.budgets[class].resize(cost, 0)).sum();
        // Only while clients wait does the time between two flushes measure work, and not idleness.
        let load = self.load() + if self.has_waiting() { cost } else { 0 };
        let (flushed_at, former_load) = std::mem::replace(&mut self.last_flush, (now, load));
        self.limit.record_load(former_load, now.since(flushed_at));
        self.limit.record_answer(cost);
        self.limit.adapt(now);
    }

    /// Whether the next flush may admit a client.
    pub(super) fn is_due(&self) -> bool {
        self.ready_class().is_some() || self.is_count_due
    }

    /// The class of the client that has waited longest among those that can be admitted now.
    fn ready_class(&self) -> Option<Class> {
        let first = |class| self.budgets[class].waiting.front().map(|(_, since)| (class, *since));
        let ready = Class::ALL.into_iter().filter_map(first).filter(|(class, _)| self.has_room(*class));
        // Small requests go before all others.
        ready.min_by_key(|(class, since)| (*class != Class::SmallCost, *since)).map(|(class, _)| class)
    }

    fn has_waiting(&self) -> bool {
        self.budgets.iter().any(|budget| !budget.waiting.is_empty())
    }

    fn is_contended(&self) -> bool {
        self.has_waiting() || self.load() >= self.limit.value()
    }

    #[inline]
    fn load(&self) -> u64 {
        Class::COSTS.iter().map(|class| self.budgets[*class].used()).sum()
    }

    #[inline]
    fn is_open_to(&self, class: Class, connection: ConnectionId) -> bool {
        self.has_room(class) && self.is_next(class, connection)
    }

    /// Whether no other client is ahead of `connection` in the queue of `class`.
    #[inline]
    fn is_next(&self, class: Class, connection: ConnectionId) -> bool {
        self.budgets[class].waiting.is_empty() || self.admitted.is_some_and(|(it, _)| it == connection)
    }

    #[inline]
    fn has_room(&self, class: Class) -> bool {
        let (budget, limit) = (&self.budgets[class], self.limit.value());
        match class {
            Class::SmallCost | Class::OtherCost | Class::ColdCost => {
                (self.load() < limit || budget.used() < limit.div_ceil(RESERVED_SHARE))
                    && self.flush_reply_bytes < FLUSH_REPLY_BYTES_MAX
            }
            Class::Input => budget.has_room() || self.input_turn.is_none(),
            Class::SlowOutput => budget.has_room() && self.budgets[Class::Output].has_room(),
            Class::Output => self.has_room_for_output(),
            Class::Growth | Class::Writes | Class::Deltas | Class::Clock => budget.has_room(),
        }
    }
}

impl Connections {
    /// Expires stalled input turns, and stops counting the commands that have had no reply for
    /// `SHARE_TIMEOUT`.
    pub(crate) fn tick_admission(&mut self) {
        if !self.admission.has_waiting() {
            return;
        }
        for client in self.clients.iter_mut().flatten() {
            self.admission.expire_input_turn(client, self.now);
            if client.share.cost.amount() > 0 && self.now.since(client.share.changed_at) >= SHARE_TIMEOUT {
                base::mark!("admission_share_expired");
                self.admission.release_cost(client);
            }
        }
    }

    /// Stops counting a client's commands as load, because they wait for something other than this engine.
    pub(crate) fn release_share(&mut self, ticket: ReplyTicket) {
        if let Some((client, admission)) = self.client_and_admission(ticket) {
            admission.release_cost(client);
        }
    }

    /// Moves a client's cost to `Class::ColdCost`, because its script or transaction needs cold values.
    pub(super) fn move_to_cold_class(&mut self, ticket: ReplyTicket) {
        let Some((Client { share, .. }, admission)) = self.client_and_admission(ticket) else { return };
        let cost = admission.budgets[share.class].resize(&mut share.cost, 0);
        admission.budgets[Class::ColdCost].resize(&mut share.cost, cost);
        (share.class, share.has_met_cold_values) = (Class::ColdCost, share.has_script);
    }

    fn client_and_admission(&mut self, ticket: ReplyTicket) -> Option<(&mut Client, &mut Admission)> {
        let client = self.clients[ticket.connection().index()].as_deref_mut()?;
        (client.id == ticket.client()).then_some((client, &mut self.admission))
    }

    /// The clients that wait for admission.
    pub fn waiting_clients(&self) -> Vec<env::api::ClientId> {
        let clients = self.iter().take_while(|_| self.admission.has_waiting());
        clients.filter(|client| client.share.is_waiting).map(|client| client.id).collect()
    }

    /// The state of admission control.
    pub(crate) fn admission_stats(&self, now: Time) -> AdmissionStats {
        let Admission { budgets, limit, .. } = &self.admission;
        let first = budgets.iter().filter_map(|it| it.waiting.front()).map(|(_, since)| *since).min();
        AdmissionStats {
            waiting: budgets.iter().map(|budget| budget.waiting.len() as u64).sum(),
            wait_ms: first.map_or(0, |since| now.since(since).as_millis() as u64),
            load: self.admission.load(),
            limit: limit.value(),
        }
    }

    #[cold]
    fn await_admission(&mut self, connection: ConnectionId, class: Class) -> bool {
        let Connections { clients, admission, now, .. } = &mut *self;
        let Some(client) = clients[connection.index()].as_deref_mut() else { return false };
        base::mark!("command_waits_for_admission");
        client.suspend();
        // A client with pending commands doesn't queue. It asks again when those commands are answered.
        if client.pending() == 0 && !std::mem::replace(&mut client.share.is_waiting, true) {
            admission.budgets[class].waiting.push_back((client.id, *now));
        }
        false
    }
}

/// A handle that decides whether a request is dispatched now, waits for its turn, or is refused.
#[derive(Debug)]
pub(crate) struct Admitter<'a> {
    pub(crate) blocked: &'a BlockedClients,
    pub(crate) connections: &'a mut Connections,
    pub(crate) env: &'a mut Env,
    pub(crate) raft: &'a mut MultiRaft,
    pub(crate) available: &'a Replicator,
}

impl Admitter<'_> {
    /// Whether a command may be dispatched now. If not, its client is suspended until its turn. `bytes` is
    /// the size of the command, and `input_bytes` also includes the input behind the command.
    #[inline]
    pub(super) fn admit(
        &mut self,
        connection: ConnectionId,
        turn: &mut Turn,
        args: &[&[u8]],
        (bytes, input_bytes): (usize, usize),
    ) -> bool {
        if base::bug!(self.env.config().bugs.admits_everything) {
            return true;
        }
        if self.raft.memory().is_limited() && self.must_await_quota(connection, turn, args) {
            return self.connections.await_admission(connection, Class::Growth);
        }
        if let Some(class) = self.awaited_by_available(connection, args) {
            return self.connections.await_admission(connection, class);
        }
        if self.must_await_writes(connection, args, bytes) {
            return self.connections.await_admission(connection, Class::Writes);
        }
        if self.connections.admission.is_capped() && !self.admit_reply(connection, args) {
            return false;
        }
        if turn.cost_left > 0 {
            return true;
        }
        // Without contention the class doesn't matter here. `charge` then detects a cold command, which saves
        // resolving the command twice.
        let is_cold = self.raft.has_value_caches()
            && self.connections.admission.is_contended()
            && self.is_of_cold_class(connection, args);
        let class = match is_cold {
            true => Class::ColdCost,
            false if input_bytes > SMALL_INPUT_BYTES => Class::OtherCost,
            false => Class::SmallCost,
        };
        let admission = &mut self.connections.admission;
        let is_open = admission.budgets[class].waiting.is_empty() && admission.has_room(class);
        if admission.admitted.take().is_some_and(|(it, _)| it == connection) || is_open {
            // An idle node grants a larger turn, so that a long pipeline stays one transaction.
            let factor = if admission.load() == 0 && !admission.has_waiting() { 4 } else { 1 };
            (turn.class, turn.cost_left) = (class, admission.limit.value() * factor);
            return true;
        }
        !command::resolve(args).is_ok_and(needs_admission)
            || self.connections.await_admission(connection, class)
    }

    fn is_of_cold_class(&mut self, connection: ConnectionId, args: &[&[u8]]) -> bool {
        let Some((client, spec)) = self.connections.at(connection).zip(command::resolve(args).ok()) else {
            return false;
        };
        let database = self.raft.database(client.database());
        spec.scope == Scope::Script && client.share.has_met_cold_values
            || database.and_then(|database| load_cost(self.raft, database, spec, args)).is_some()
    }

    /// Adds the command that was just dispatched to the load.
    #[inline]
    pub(super) fn charge(&mut self, connection: ConnectionId, turn: &mut Turn, args: &[&[u8]], bytes: usize) {
        let Connections { clients, admission, now, memory, .. } = &mut *self.connections;
        let Some(client) = clients[connection.index()].as_deref_mut() else { return };
        if let super::ReplyState::Replied { bytes, .. } = client.reply_state {
            memory.unchecked_bytes += bytes as u64;
            // A held reply isn't sent in this flush.
            admission.flush_reply_bytes += if client.has_held_replies() { 0 } else { bytes };
            if admission.flush_reply_bytes >= FLUSH_REPLY_BYTES_MAX {
                turn.cost_left = 0;
            }
        }
        if !needs_admission(client.current) {
            return;
        }
        if !client.transaction.in_multi() {
            admission.end_input_turn(client);
        }
        let spec = client.current;
        let base = if spec.scope == Scope::Script || spec.id == id::EXEC { SCRIPT_COST } else { 1 };
        let cost = (base + args.len() as u64 / 4 + bytes as u64 / 1024).min(COST_MAX);
        let is_replicated = !spec.is_readonly() && !spec.is_publish() && !self.env.peers().is_empty();
        let shards = if is_replicated { self.raft.view().shards.len() as u64 } else { 0 };
        let mut cost = cost * (shards / SHARDS_PER_COST).max(1);
        if self.raft.has_value_caches()
            && (!spec.is_readonly() || spec.scope == Scope::Script)
            && let Some(database) = self.raft.database(client.database())
            && let Some(load_cost) = load_cost(self.raft, database, spec, args)
        {
            (cost, turn.class) = (cost + load_cost, Class::ColdCost);
        }
        client.share.has_met_cold_values &= spec.scope != Scope::Script;
        turn.cost_left = turn.cost_left.saturating_sub(cost);
        let has_leader =
            |group| self.raft.leaders().hint(group).is_none_or(|hint| hint.missing_since.is_none());
        let holds_share = client.reply_state == super::ReplyState::Pending
            && matches!(client.queue.back(), Some(QueuedReply::Pending { group, .. }) if group.is_none_or(has_leader))
            && !blocks(spec, args);
        if holds_share {
            let share = &mut client.share;
            if share.commands == 0 {
                (share.class, share.changed_at, share.has_script) = (turn.class, *now, false);
            }
            share.has_script |= spec.scope == Scope::Script;
            share.commands += 1;
            admission.budgets[share.class].add(&mut share.cost, cost);
        } else {
            admission.budgets[turn.class].add(&mut admission.flush_costs[turn.class as usize], cost);
        }
        if self.raft.memory().is_limited() {
            self.charge_quota(connection, args, bytes, holds_share);
        }
        if self.env.budget_bytes().is_some() {
            self.reserve_write(connection, bytes, holds_share);
        }
        if self.connections.admission.is_capped() {
            self.reserve_reply(connection, args, holds_share);
        }
    }
}

impl Frontend<'_> {
    /// Resumes the waiting clients that there is room for, in the order of their arrival.
    pub(super) fn admit_waiting_clients(&mut self) {
        while let Some(class) = self.connections.admission.ready_class() {
            let Some((id, _)) = self.connections.admission.budgets[class].waiting.pop_front() else { return };
            let Some(connection) = self.connections.find(id) else { continue };
            let Connections { clients, admission, .. } = &mut *self.connections;
            let Some(client) = clients[connection.index()].as_deref_mut() else { continue };
            client.share.is_waiting = false;
            client.restart_timeout(self.env.now());
            if class == Class::Input {
                admission.begin_input_turn(client, self.env.now());
            } else {
                admission.admitted = Some((connection, class));
            }
            self.resume_client(connection);
            self.connections.admission.admitted = None;
        }
    }
}

/// The additional cost of a command that belongs to `Class::ColdCost`, or `None` for any other command. A
/// read of a cold value isn't in that class, because it releases its share while it waits for the disk.
#[inline]
fn load_cost(raft: &MultiRaft, database: DatabaseId, spec: &Spec, args: &[&[u8]]) -> Option<u64> {
    let bytes =
        if spec.is_readonly() { 0 } else { raft.memory_view().estimate_loaded_bytes(database, spec, args) };
    let is_cold_script = || {
        spec.scope == Scope::Script
            && spec.accepts_argc(args.len())
            && spec.keys(args).iter().any(|key| raft.memory_view().cold_bytes(database, key).is_some())
    };
    (bytes > 0 || is_cold_script()).then_some(bytes / LOADED_BYTES_PER_COST)
}

#[inline]
fn blocks(spec: &Spec, args: &[&[u8]]) -> bool {
    spec.flags.has(Flags::BLOCKING) && command::blocking::timeout_ms(spec, args).is_some()
}

/// Whether a command reads or changes data, or publishes. Other commands skip admission: they are cheap, and
/// some must get through during an overload.
#[inline]
fn needs_admission(spec: &Spec) -> bool {
    matches!(spec.scope, Scope::Keys | Scope::Script | Scope::Cluster)
        || spec.id == id::EXEC
        || spec.is_publish()
}

#[cfg(test)]
mod tests {
    use super::{Class, Reservation, Turn};
    use crate::testing::{Fixture, parse};

    #[test]
    fn under_full_load_a_read_waits_but_a_ping_does_not() {
        let ((mut node, connection), mut load) = (Fixture::new(), Reservation::default());
        let admit = |node: &mut Fixture, line: &str| {
            node.frontend().admitter().admit(connection, &mut Turn::default(), &parse(line).1, (9, 9))
        };
        assert!(admit(&mut node, "get k"));
        node.connections.admission.budgets[Class::SmallCost].add(&mut load, u32::MAX.into());
        assert_eq!([admit(&mut node, "ping"), admit(&mut node, "get k")], [true, false]);
        assert!(node.is_suspended(connection) && !node.connections.admission.is_due());
        node.connections.admission.budgets[Class::SmallCost].resize(&mut load, 0);
        assert!(node.connections.admission.is_due());
    }
}
