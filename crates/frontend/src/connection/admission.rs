//! Admission control: a node executes no more commands at once than it can answer soon, and the others wait
//! unparsed (`docs/decisions/0044-admission.md`).
//!
//! Each admitted command adds its cost to the load until it is answered. One that is answered at once, or
//! that waits by design, counts until the end of the flush, which bounds the work of a flush.
//!
//! Close to a memory limit, writes also wait while too many bytes are in flight (`growth`). Under a
//! memory cap, so do `large_reads` and `large_writes`, and `large_input` isn't read.

use super::{Client, Connections, QueuedReply};
use crate::frontend::Frontend;
use base::{DatabaseId, Duration, Time};
use command::{Flags, Scope, Spec, id};
use env::api::{ClientId, Config};
use env::request::{ConnectionId, ReplyTicket};
use env::stats::AdmissionStats;
use limit::Limit;
use multiraft::MultiRaft;
use std::collections::VecDeque;

mod dropped_replies;
mod growth;
mod large_input;
mod large_reads;
mod large_writes;
mod limit;
mod unsent_replies;

/// A connection with at most this much input is in the class of small requests.
const SMALL_INPUT_BYTES: usize = 512;
/// Writes and scripts that need cold values queue apart, since they go at the pace of the disk.
const COLD_CLASS: usize = 3;
/// The classes that share the limit. Each of the others counts bytes against a window of its own.
const COST_CLASSES: [usize; 3] = [0, 1, COLD_CLASS];
/// Each class may fill one part in this many of the limit, whatever the other does.
const RESERVED_SHARE: u64 = 4;
/// The cost of a script or an EXEC, and the most of any command. A small command costs 1.
const SCRIPT_COST: u64 = 8;
const COST_MAX: u64 = 64;
/// With many shards, few writes share a log entry and its messages. Their cost grows with each this many.
const SHARDS_PER_COST: u64 = 64;
/// A small write may pause its shard for a large cold value. This cost comes on top of `COST_MAX`.
const LOADED_BYTES_PER_COST: u64 = 2 << 10;
/// The load of a class that counts bytes when its window is full. Windows differ in size and change, so a
/// command counts as a part of its own.
const FULL_WINDOW: u64 = 1 << 30;
/// A connection that has had no reply for this long waits for something else than load, such as a lock.
const SHARE_TIMEOUT: Duration = Duration::from_secs(1);

/// The load of a node, and the clients that wait.
#[derive(Debug, Default)]
pub(super) struct Admission {
    limit: Limit,
    /// For small requests, for the others, for `growth`, for `COLD_CLASS`, and those of `large_reads`,
    /// `large_writes` and `large_input`.
    classes: [Class; 9],
    /// The connection whose turn it is, and the class in which it has waited, while it is being resumed.
    admitted: Option<(ConnectionId, usize)>,
    input_turn: Option<large_input::InputTurn>,
    /// Which of the classes of `large_reads` goes first. They rotate, since they share a window.
    next_reads: usize,
    unsent_replies: unsent_replies::UnsentReplies,
    /// The time of the last flush, and the load that has counted since.
    last_flush: (Time, u64),
    /// A planted bug.
    drops_replies_of_writes: bool,
}

#[derive(Debug, Default)]
struct Class {
    load: u64,
    /// The part of it that ends with this flush.
    flush_load: u64,
    waiting: VecDeque<(ClientId, Time)>,
}

/// A connection's part of the load.
#[derive(Debug, Default)]
pub(super) struct Share {
    class: usize,
    cost: u64,
    commands: u64,
    /// Its parts of the windows for writes.
    growth: u64,
    large_writes: u64,
    /// How many of its commands, at most, are writes of unknown size.
    unknown_writes: u64,
    /// The size of its transaction before the current command.
    transaction_bytes: usize,
    /// The data that the commands which it has queued for an EXEC will add.
    queued_bytes: u64,
    /// The writes of unknown size among them.
    queued_unknown: u64,
    large_reads: large_reads::LargeReads,
    large_input: large_input::LargeInput,
    changed_at: Time,
    /// Whether one of its commands is a script.
    has_script: bool,
    /// Whether its last script has met cold values. The next probably will, even if it declares none.
    has_met_cold_values: bool,
    /// It isn't read until its replies have shrunk to this size.
    awaited_output_bytes: Option<u64>,
    pace: unsent_replies::Pace,
    /// Whether the connection is in the queue of its class.
    pub(super) is_waiting: bool,
}

/// The admitted part of a connection's input.
#[derive(Debug, Default)]
pub(super) struct Turn {
    class: usize,
    cost_left: u64,
    /// Whether it has passed the writers that wait for the window.
    may_grow: bool,
}

impl Share {
    /// Its parts of the windows for writes, with their classes.
    #[inline]
    fn write_loads(&mut self) -> [(usize, &mut u64); 2] {
        [(growth::CLASS, &mut self.growth), (large_writes::CLASS, &mut self.large_writes)]
    }
}

impl Admission {
    pub(super) fn new(config: &Config) -> Self {
        let drops_replies_of_writes = config.bugs.drops_replies_of_writes;
        Self { limit: Limit::new(config.admission), drops_replies_of_writes, ..Self::default() }
    }

    /// Gives back the cost of one of a client's commands.
    #[inline]
    pub(super) fn release(&mut self, client: &mut Client, now: Time) {
        self.release_answered_reads(client, now);
        let share = &mut client.share;
        if share.commands == 0 {
            return;
        }
        let commands = share.commands;
        for (class, load) in share.write_loads() {
            if *load > 0 {
                let part = *load / commands;
                *load -= part;
                self.classes[class].load -= part;
            }
        }
        let cost = if share.cost == share.commands { 1 } else { share.cost / share.commands };
        (share.cost, share.commands, share.changed_at) = (share.cost - cost, share.commands - 1, now);
        share.unknown_writes = share.unknown_writes.min(share.commands);
        self.classes[share.class].load -= cost;
        self.limit.record_answer(cost);
    }

    /// Gives back a client's whole share.
    pub(super) fn release_all(&mut self, client: &mut Client) {
        self.release_cost(client);
        self.release_large_reads(client);
        self.release_input(client);
    }

    /// The same except for its input and its large reads, which still take memory.
    fn release_cost(&mut self, client: &mut Client) {
        (client.share.commands, client.share.unknown_writes) = (0, 0);
        for (class, load) in client.share.write_loads() {
            self.classes[class].load -= std::mem::take(load);
        }
        self.classes[client.share.class].load -= std::mem::take(&mut client.share.cost);
    }

    /// Ends the load that counts for one flush.
    pub(super) fn end_flush(&mut self, now: Time, has_output: bool) {
        if has_output {
            self.unsent_replies.record_output();
        }
        let mut cost = 0;
        for (number, class) in self.classes.iter_mut().enumerate() {
            let load = std::mem::take(&mut class.flush_load);
            class.load -= load;
            cost += if large_reads::CLASSES.contains(&number) { 0 } else { load };
        }
        // Only while clients wait does the next flush follow at once, and tell how long this one took.
        let load = self.load() + if self.has_waiting() { cost } else { 0 };
        let (flushed_at, former_load) = std::mem::replace(&mut self.last_flush, (now, load));
        self.limit.record_load(former_load, now.since(flushed_at));
        self.limit.record_answer(cost);
        self.limit.adapt(now);
    }

    /// Whether the next flush may admit a client.
    pub(super) fn is_due(&self) -> bool {
        self.ready_class().is_some() || self.unsent_replies.is_count_due()
    }

    /// The class whose first client can be admitted now.
    fn ready_class(&self) -> Option<usize> {
        let is_ready = |class: &usize| !self.classes[*class].waiting.is_empty() && self.has_room(*class);
        let class = (0..self.classes.len()).find(is_ready)?;
        if !large_reads::CLASSES.contains(&class) {
            return Some(class);
        }
        let (last, first) = large_reads::CLASSES.split_at(self.next_reads);
        first.iter().chain(last).copied().find(is_ready)
    }

    fn has_waiting(&self) -> bool {
        self.classes.iter().any(|class| !class.waiting.is_empty())
    }

    fn is_contended(&self) -> bool {
        self.has_waiting() || self.load() >= self.limit.value()
    }

    #[inline]
    fn load(&self) -> u64 {
        COST_CLASSES.iter().map(|class| self.classes[*class].load).sum()
    }

    fn is_open_to(&self, class: usize, connection: ConnectionId) -> bool {
        self.has_room(class) && self.is_next(class, connection)
    }

    /// Whether nobody waits before a connection.
    fn is_next(&self, class: usize, connection: ConnectionId) -> bool {
        self.classes[class].waiting.is_empty() || self.admitted.is_some_and(|(it, _)| it == connection)
    }

    #[inline]
    fn has_room(&self, class: usize) -> bool {
        let (load, limit) = (self.classes[class].load, self.limit.value());
        match class {
            _ if COST_CLASSES.contains(&class) => {
                self.load() < limit || load < limit.div_ceil(RESERVED_SHARE)
            }
            _ if large_reads::CLASSES.contains(&class) => {
                load < FULL_WINDOW && !self.are_unsent_replies_full(class)
            }
            large_input::CLASS => load < FULL_WINDOW || self.input_turn.is_none(),
            _ => load < FULL_WINDOW,
        }
    }
}

impl Connections {
    /// Stops counting the commands that have waited too long to be delayed by load.
    pub(crate) fn tick_admission(&mut self) {
        if !self.admission.has_waiting() {
            return;
        }
        for client in self.clients.iter_mut().flatten() {
            self.admission.release_late_reads(client, self.now);
            self.admission.expire_input_turn(client, self.now);
            if client.share.cost > 0 && self.now.since(client.share.changed_at) >= SHARE_TIMEOUT {
                base::mark!("admission_share_expired");
                self.admission.release_cost(client);
            }
        }
    }

    /// Stops counting a client's commands, which wait for something else than this node's engine.
    pub(crate) fn release_share(&mut self, ticket: ReplyTicket) {
        if let Some((client, admission)) = self.client_and_admission(ticket) {
            admission.release_cost(client);
        }
    }

    /// Moves the share of a client whose script or transaction has met cold values.
    pub(super) fn move_to_cold_class(&mut self, ticket: ReplyTicket) {
        let Some((Client { share, .. }, admission)) = self.client_and_admission(ticket) else { return };
        admission.classes[share.class].load -= share.cost;
        admission.classes[COLD_CLASS].load += share.cost;
        (share.class, share.has_met_cold_values) = (COLD_CLASS, share.has_script);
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
    pub fn admission_stats(&self, now: Time) -> AdmissionStats {
        let Admission { classes, limit, .. } = &self.admission;
        let first = classes.iter().filter_map(|class| class.waiting.front()).map(|(_, since)| *since).min();
        AdmissionStats {
            waiting: classes.iter().map(|class| class.waiting.len() as u64).sum(),
            wait_ms: first.map_or(0, |since| now.since(since).as_millis() as u64),
            load: self.admission.load(),
            limit: limit.value(),
        }
    }
}

impl Frontend<'_> {
    /// Whether a command may be dispatched now. If not, its client is suspended until its turn.
    /// `bytes` are those of the command, and `input_bytes` include all behind it.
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
        if self.raft.memory().is_limited() && self.must_await_window(connection, turn, args) {
            return self.await_admission(connection, growth::CLASS);
        }
        if self.env.reply_window_bytes().is_some() && !self.admit_by_size(connection, args, bytes) {
            return false;
        }
        if turn.cost_left > 0 {
            return true;
        }
        // With room for all classes, `charge` finds that out, without resolving the command again.
        let is_cold = self.raft.has_value_caches()
            && self.connections.admission.is_contended()
            && self.is_of_cold_class(connection, args);
        let class = if is_cold { COLD_CLASS } else { usize::from(input_bytes > SMALL_INPUT_BYTES) };
        let admission = &mut self.connections.admission;
        let is_open = admission.classes[class].waiting.is_empty() && admission.has_room(class);
        if admission.admitted.take().is_some_and(|(it, _)| it == connection) || is_open {
            // A long pipeline stays one transaction on a node that has nothing else to do.
            let factor = if admission.load() == 0 && !admission.has_waiting() { 4 } else { 1 };
            (turn.class, turn.cost_left) = (class, admission.limit.value() * factor);
            return true;
        }
        !command::resolve(args).is_ok_and(needs_admission) || self.await_admission(connection, class)
    }

    /// The part of `admit` for large reads and writes.
    fn admit_by_size(&mut self, connection: ConnectionId, args: &[&[u8]], bytes: usize) -> bool {
        if self.must_await_write_turn(connection, args, bytes) {
            return self.await_admission(connection, large_writes::CLASS);
        }
        self.admit_read(connection, args)
    }

    /// Like `admit`, for a command that is dispatched again. It waits only if it is a read.
    pub(super) fn admit_repeated(&mut self, connection: ConnectionId, args: &[&[u8]]) -> bool {
        if let Some(client) = self.connections.get(connection)
            && client.share.awaited_output_bytes.take().is_some()
        {
            client.restart_timeout(self.env.now());
        }
        self.admit_read(connection, args)
    }

    /// The size of a window that is one of `per_cap` parts of this node's memory cap, if it has one.
    #[inline]
    fn window_of_cap(&self, per_cap: u64) -> Option<u64> {
        let config = self.env.config();
        config.reply_window_bytes.or(config.memory_cap_bytes.map(|cap| cap / per_cap))
    }

    fn is_of_cold_class(&mut self, connection: ConnectionId, args: &[&[u8]]) -> bool {
        let Some((client, spec)) = self.connections.get(connection).zip(command::resolve(args).ok()) else {
            return false;
        };
        let database = self.raft.database(client.database());
        spec.scope == Scope::Script && client.share.has_met_cold_values
            || database.and_then(|database| load_cost(self.raft, database, spec, args)).is_some()
    }

    #[cold]
    fn await_admission(&mut self, connection: ConnectionId, class: usize) -> bool {
        let Connections { clients, admission, now, .. } = &mut *self.connections;
        let Some(client) = clients[connection.index()].as_deref_mut() else { return false };
        base::mark!("command_waits_for_admission");
        client.suspend();
        // With commands pending, it asks again when they are answered.
        if client.pending() == 0 && !std::mem::replace(&mut client.share.is_waiting, true) {
            admission.classes[class].waiting.push_back((client.id, *now));
        }
        false
    }

    /// Adds the command that was just dispatched to the load.
    #[inline]
    pub(super) fn charge(&mut self, connection: ConnectionId, turn: &mut Turn, args: &[&[u8]], bytes: usize) {
        let Connections { clients, admission, now, .. } = &mut *self.connections;
        let client = clients[connection.index()].as_deref_mut();
        let Some(client) = client.filter(|client| needs_admission(client.current)) else { return };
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
            (cost, turn.class) = (cost + load_cost, COLD_CLASS);
        }
        client.share.has_met_cold_values &= spec.scope != Scope::Script;
        turn.cost_left = turn.cost_left.saturating_sub(cost);
        let has_leader =
            |group| self.raft.leader_state(group).is_none_or(|hint| hint.missing_since.is_none());
        let holds_share = client.reply_state == super::ReplyState::Pending
            && matches!(client.queue.back(), Some(QueuedReply::Pending { group, .. }) if group.is_none_or(has_leader))
            && !blocks(spec, args);
        if holds_share {
            let share = &mut client.share;
            if share.commands == 0 {
                (share.class, share.changed_at, share.has_script) = (turn.class, *now, false);
            }
            share.has_script |= spec.scope == Scope::Script;
            (share.cost, share.commands) = (share.cost + cost, share.commands + 1);
            admission.classes[share.class].load += cost;
        } else {
            let class = &mut admission.classes[turn.class];
            (class.load, class.flush_load) = (class.load + cost, class.flush_load + cost);
        }
        if self.raft.memory().is_limited() {
            self.charge_window(connection, args, bytes, holds_share);
        }
        if let Some(window) = self.env.reply_window_bytes() {
            self.charge_large_read(connection, args, window, holds_share);
            self.charge_large_write(connection, bytes, window, holds_share);
        }
    }

    /// Resumes the waiting clients that there is room for, in the order of their arrival.
    pub(super) fn admit_waiting_clients(&mut self) {
        while let Some(class) = self.connections.admission.ready_class() {
            let Some((id, _)) = self.connections.admission.classes[class].waiting.pop_front() else { return };
            let Some(connection) = self.connections.find(id) else { continue };
            let Connections { clients, admission, .. } = &mut *self.connections;
            let Some(client) = clients[connection.index()].as_deref_mut() else { continue };
            client.share.is_waiting = false;
            client.restart_timeout(self.env.now());
            if let Some(at) = large_reads::CLASSES.iter().position(|it| *it == class) {
                admission.next_reads = at + 1;
            }
            if class == large_input::CLASS {
                admission.begin_input_turn(client, self.env.now());
            } else {
                admission.admitted = Some((connection, class));
            }
            self.resume_client(connection);
            self.connections.admission.admitted = None;
        }
    }
}

/// The load of this many bytes in a window of `window_bytes`.
#[inline]
fn window_load(bytes: u64, window_bytes: u64) -> u64 {
    (bytes.saturating_mul(FULL_WINDOW) / window_bytes).min(FULL_WINDOW)
}

/// The additional cost of a command, if it is of `COLD_CLASS`. A cold read isn't: it gives its share back.
#[inline]
fn load_cost(raft: &MultiRaft, database: DatabaseId, spec: &Spec, args: &[&[u8]]) -> Option<u64> {
    let bytes = if spec.is_readonly() { 0 } else { raft.estimate_loaded_bytes(database, spec, args) };
    let is_cold_script = || {
        spec.scope == Scope::Script
            && spec.accepts_argc(args.len())
            && spec.keys(args).iter().any(|key| raft.cold_bytes(database, key).is_some())
    };
    (bytes > 0 || is_cold_script()).then_some(bytes / LOADED_BYTES_PER_COST)
}

#[inline]
fn blocks(spec: &Spec, args: &[&[u8]]) -> bool {
    spec.flags.has(Flags::BLOCKING) && command::blocking::timeout_ms(spec, args).is_some()
}

/// Whether a command reads or changes data. The others are cheap, and some must get through an overload.
#[inline]
fn needs_admission(spec: &Spec) -> bool {
    matches!(spec.scope, Scope::Keys | Scope::Script | Scope::Cluster)
        || spec.id == id::EXEC
        || spec.is_publish()
}
