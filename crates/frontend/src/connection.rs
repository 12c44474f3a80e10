//! Client connections: their settings, their buffers, and the order of their replies.
//!
//! Pipelined commands run concurrently on different shards and may complete out of order, but replies always
//! leave in command order. A command is either answered at once with `reply_now`, or reserves a slot in its
//! connection's reply queue with `ticket`, and is answered later with `reply`. `flush` hands the output to
//! the driver.

use crate::diagnostics::command_stats::CommandStats;
use crate::multi::MultiState;
use base::{DatabaseIndex, GroupId, Time};
use catalog::acl::permissions::Access;
use command::Spec;
use env::ReplySink;
use env::api::ClientId;
use env::request::ReplyTicket;
use failure::Failure;
use resp::Protocol;
use resp::request::Reader;
use shard::error_counts::count_error;
use shard::state_machine::WallClock;
use smallvec::SmallVec;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

pub(crate) mod eviction;
mod failure;
pub(crate) mod info;
mod input;
mod multipart;
mod output;
pub(crate) mod pause;
mod prefetch;
pub(crate) mod reply;

/// A larger buffer for queued replies isn't kept for the next one.
const SPARE_BYTES_MAX: usize = 1 << 20;

/// A queued reply. Small ones are stored inline, without an allocation.
type ReplyBuf = SmallVec<[u8; 24]>;

/// An entry of the reply queue: a reply that is pending, or one that is ready and waits for earlier ones.
#[derive(Debug)]
enum ReplySlot {
    Pending {
        /// The command.
        spec: &'static Spec,
        group: Option<GroupId>,
        /// The reply is to be discarded (CLIENT REPLY).
        muted: bool,
        /// Pushes to send after the reply, such as invalidations of its keys.
        pushes: Vec<u8>,
        /// Pushes must not overtake this reply, typically because the client will cache it (CLIENT TRACKING).
        tracked: bool,
        /// The next entry is part of the same multipart reply.
        continues: bool,
    },
    Ready {
        reply: ReplyBuf,
        /// As in `Pending`.
        tracked: bool,
        /// As in `Pending`.
        continues: bool,
    },
}

/// One connection.
#[derive(Debug)]
pub(crate) struct Client {
    /// The driver's id for the connection.
    pub(crate) id: ClientId,
    /// The client's address.
    pub(crate) address: String,
    /// The address isn't a loopback address.
    pub(crate) is_remote: bool,
    /// When it connected.
    pub(crate) since: Time,
    /// When it last sent a command.
    pub(crate) last_command_at: Time,
    /// The command it sent last, for CLIENT LIST.
    pub(crate) last_command: &'static str,
    /// The RESP version.
    pub(crate) protocol: Protocol,
    /// The selected database.
    pub(crate) database: DatabaseIndex,
    /// CLIENT SETNAME.
    pub(crate) name: Vec<u8>,
    /// CLIENT SETINFO LIB-NAME and LIB-VER.
    pub(crate) library: (Vec<u8>, Vec<u8>),
    /// If false, only commands that need no authentication are allowed.
    pub(crate) authenticated: bool,
    /// The current ACL user; the default user before authentication.
    pub(crate) user: Arc<Access>,
    /// Authenticated as a user without restrictions, so ACL checks are skipped.
    pub(crate) unrestricted: bool,
    /// CLIENT REPLY OFF or SKIP.
    pub(crate) reply_mode: ReplyMode,
    /// CLIENT NO-EVICT.
    pub(crate) no_evict: bool,
    /// CLIENT NO-TOUCH. It is reported but has no effect.
    pub(crate) no_touch: bool,
    /// The connection closes after its last reply, and no more input is parsed.
    pub(crate) closing: bool,
    /// The client has closed its sending side. The connection closes once all its commands are answered.
    input_closed: bool,
    /// Parsing is suspended until the pending commands are answered, so that later commands can't overtake
    /// them (a ReadIndex read, for example).
    pub(crate) suspended: bool,
    /// The batch that orders all pending commands, if their shards don't. The next command joins it or waits.
    pub(crate) batch: Option<Batch>,
    /// More input follows the command being dispatched.
    pub(crate) has_more: bool,
    /// Its last pipeline had commands that `Batch::Alone` and `Batch::Local` can't take.
    pub(crate) prefers_pipeline: bool,
    /// The sequence number of its last write.
    last_write: u64,
    failure: Option<Box<Failure>>,
    /// Backpressure: reading has stopped because of too many pending commands, too many pending bytes, or too
    /// much output.
    throttled: bool,
    /// The total size of the commands accepted since the reply queue was last empty.
    pending_bytes: usize,
    /// Received and not yet parsed.
    pub(crate) input: Vec<u8>,
    /// The start time of the command being parsed: its arrival, or the completion of the last command that it
    /// waited for.
    pub(crate) arrived: Time,
    /// The RESP parser.
    reader: Reader,
    /// Bytes that the driver could not yet hand to the socket.
    pub(crate) backlog: usize,
    /// The size of a reply in the backlog that by itself exceeds the output limit. It is added to the limit.
    oversized_bytes: usize,
    /// The options sent with REPLCONF.
    pub(crate) replconf: ReplConf,
    /// The size of the CLIENT INFO or CLIENT LIST command being executed, for `argv-mem`; otherwise 0.
    pub(crate) argv_bytes: usize,
    /// The command being dispatched.
    pub(crate) current: &'static Spec,
    /// The reply state of `current`.
    pub(crate) reply_state: ReplyState,
    /// The client has subscriptions, so the pub/sub output limits apply.
    pub(crate) subscribed: bool,
    /// The client receives the replication stream, so the replica output limits apply.
    pub(crate) is_replica: bool,
    /// Since when the output has exceeded the soft limit.
    soft_since: Option<Time>,
    /// MULTI and WATCH state.
    pub(crate) transaction: MultiState,
    output: Vec<u8>,
    /// The buffer for pushes between `hold_pushes` and `release_pushes`.
    held_pushes: Option<Vec<u8>>,
    /// A multipart reply is being assembled, and nothing is sent until it is complete.
    assembling: bool,
    queue: VecDeque<ReplySlot>,
    /// The total size of the ready replies in `queue`.
    queued_bytes: usize,
    /// The sequence number of the first entry in `queue`.
    first: u64,
    /// The number of tracked entries in `queue`.
    tracked: u32,
    /// The number of pending commands per group.
    pending_by_group: SmallVec<[(GroupId, u32); 4]>,
    dirty: bool,
}

/// The batch in which a connection's commands are in flight together.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Batch {
    /// The transaction batch with this id.
    Transactions(u64),
    /// The connection's script queue, which runs them in order.
    Scripts,
    /// One transaction, or a single command.
    Pipeline,
    /// Reads, each on one shard.
    Reads,
    /// Commands on shards that have no other member, and so commit in the order of this node's WAL.
    Alone,
    /// Commands on the local group.
    Local,
}

/// The reply state of the command being dispatched.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReplyState {
    /// No reply and no ticket yet.
    Unanswered,
    /// Answered at once.
    Replied {
        /// The reply was an error.
        failed: bool,
    },
    /// Has a ticket, and will be answered later.
    Pending,
}

/// The options that a SYNC or PSYNC client has sent with REPLCONF.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ReplConf {
    /// `capa eof`: it accepts an RDB file that ends with a mark, in place of a length prefix.
    pub(crate) capa_eof: bool,
    /// `rdb-only`: it wants no replication stream after the snapshot.
    pub(crate) rdb_only: bool,
    /// `listening-port`, if announced.
    pub(crate) port: Option<u16>,
    /// The RDB version that it has requested or is known to read.
    pub(crate) version: Option<u16>,
}

/// The CLIENT REPLY mode.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum ReplyMode {
    /// Send all replies.
    #[default]
    On,
    /// Send no replies.
    Off,
    /// Skip the current command's reply.
    SkipThis,
    /// Skip the next command's reply.
    SkipNext,
}

impl Client {
    fn new(id: ClientId, address: String, now: Time, user: Arc<Access>, reader: Reader) -> Self {
        let authenticated = user.user().is_open();
        Self {
            id,
            address,
            is_remote: false,
            since: now,
            last_command_at: now,
            last_command: "NULL",
            protocol: Protocol::Resp2,
            database: DatabaseIndex(0),
            name: Vec::new(),
            library: (Vec::new(), Vec::new()),
            authenticated,
            unrestricted: authenticated && user.is_unrestricted(),
            user,
            reply_mode: ReplyMode::On,
            no_evict: false,
            no_touch: false,
            closing: false,
            input_closed: false,
            suspended: false,
            batch: None,
            has_more: false,
            prefers_pipeline: false,
            last_write: 0,
            failure: None,
            throttled: false,
            pending_bytes: 0,
            input: Vec::new(),
            arrived: now,
            reader,
            backlog: 0,
            oversized_bytes: 0,
            replconf: ReplConf::default(),
            argv_bytes: 0,
            current: &command::table::COMMANDS[0],
            reply_state: ReplyState::Unanswered,
            subscribed: false,
            is_replica: false,
            soft_since: None,
            transaction: MultiState::default(),
            output: Vec::new(),
            held_pushes: None,
            assembling: false,
            queue: VecDeque::new(),
            queued_bytes: 0,
            first: 0,
            tracked: 0,
            pending_by_group: SmallVec::new(),
            dirty: false,
        }
    }

    /// The number of entries in the reply queue.
    pub(crate) fn pending(&self) -> usize {
        self.queue.len()
    }

    /// True if this client has a command pending at `group`.
    #[inline]
    pub(crate) fn has_pending_at(&self, group: GroupId) -> bool {
        !self.queue.is_empty() && self.pending_by_group.iter().any(|(at, count)| *at == group && *count > 0)
    }

    /// The number of tracked replies that haven't been sent.
    pub(crate) fn tracked_in_flight(&self) -> u32 {
        self.tracked
    }

    /// The capacity of the output buffer.
    fn output_capacity(&self) -> usize {
        self.output.capacity()
    }

    /// The memory that this connection uses.
    pub(crate) fn memory_bytes(&self) -> usize {
        let waiting: usize = self.queue.iter().map(ReplySlot::bytes).sum();
        size_of::<Self>()
            + self.input.capacity()
            + self.argv_bytes
            + self.transaction.bytes()
            + waiting
            + self.output_capacity()
            + self.backlog
    }

    /// Output bytes that haven't reached the socket.
    pub(crate) fn output_bytes(&self) -> usize {
        self.output.len() + self.backlog
    }

    /// `output_bytes` plus the ready replies that wait in the queue.
    fn unsent_bytes(&self) -> usize {
        self.output_bytes() + self.queued_bytes
    }

    /// True if the client has closed its sending side.
    pub(crate) fn is_input_closed(&self) -> bool {
        self.input_closed
    }

    /// True if nothing more will be sent, so the connection can close.
    fn is_done(&self) -> bool {
        // A suspended or throttled client may have more commands to parse. Any other has at most an
        // incomplete one.
        let parsed = self.input_closed && !self.suspended && !self.throttled;
        self.queue.is_empty() && (self.closing || parsed)
    }

    fn add_pending(&mut self, group: GroupId) {
        match self.pending_by_group.iter_mut().find(|(at, _)| *at == group) {
            Some((_, count)) => *count += 1,
            None => self.pending_by_group.push((group, 1)),
        }
    }

    fn remove_pending(&mut self, group: GroupId) {
        if let Some((_, count)) = self.pending_by_group.iter_mut().find(|(at, _)| *at == group) {
            *count -= 1;
        }
    }
}

/// The table of all client connections. A ticket finds its client by slot, without a search. Clients are
/// boxed so that growing the table stays cheap.
#[derive(Debug, Default)]
pub struct Connections {
    slots: Vec<Option<Box<Client>>>,
    free: Vec<u32>,
    by_id: BTreeMap<ClientId, u32>,
    dirty: Vec<u32>,
    /// Suspended or throttled clients that may be able to resume.
    resumable: Vec<u32>,
    spare: Vec<u8>,
    /// The number of error replies, by error name.
    errors: BTreeMap<String, u64>,
    /// Call counts and latencies per command.
    stats: CommandStats,
    /// The time of the current input.
    now: Time,
    /// Converts `now` to wall time.
    clock: WallClock,
    /// Clients whose output exceeds the soft limit.
    over_soft: BTreeSet<u32>,
}

impl Connections {
    /// Takes the time from the environment, for the latency of commands.
    #[inline]
    pub fn set_now(&mut self, env: &env::Env) {
        (self.now, self.clock) = (env.now(), env.clock());
    }

    /// Adds a connection and returns its slot.
    fn connect(
        &mut self,
        id: ClientId,
        address: String,
        now: Time,
        user: Arc<Access>,
        reader: Reader,
    ) -> u32 {
        let client = Client::new(id, address, now, user, reader);
        let slot = match self.free.pop() {
            Some(slot) => {
                self.slots[slot as usize] = Some(client.into());
                slot
            }
            None => {
                self.slots.push(Some(client.into()));
                self.slots.len() as u32 - 1
            }
        };
        self.by_id.insert(id, slot);
        slot
    }

    /// Removes a connection. Later replies for it are dropped.
    fn close(&mut self, id: ClientId) -> bool {
        let Some(slot) = self.by_id.remove(&id) else { return false };
        self.slots[slot as usize] = None;
        self.free.push(slot);
        true
    }

    /// Records that a client has closed its sending side.
    fn close_input(&mut self, id: ClientId) {
        let Some(slot) = self.slot(id) else { return };
        if let Some(client) = self.get(slot) {
            client.input_closed = true;
        }
        self.touch(slot);
    }

    /// If `condition` holds, suspends parsing until the client's pending commands are answered.
    pub(crate) fn suspend_if(&mut self, slot: u32, condition: bool) {
        if let Some(client) = self.get(slot) {
            client.suspended |= condition;
        }
    }

    /// The number of connections.
    pub(crate) fn len(&self) -> usize {
        self.by_id.len()
    }

    /// A client's slot.
    pub(crate) fn slot(&self, id: ClientId) -> Option<u32> {
        self.by_id.get(&id).copied()
    }

    /// A client's slot, unless its connection is closing.
    pub(crate) fn open_slot(&self, id: ClientId) -> Option<u32> {
        let slot = self.slot(id)?;
        let client = self.slots.get(slot as usize)?.as_deref()?;
        (!client.closing).then_some(slot)
    }

    /// The client in a slot.
    pub(crate) fn get(&mut self, slot: u32) -> Option<&mut Client> {
        self.slots.get_mut(slot as usize)?.as_deref_mut()
    }

    /// The ticket's client, if it is still connected.
    pub(crate) fn of(&mut self, ticket: ReplyTicket) -> Option<&mut Client> {
        self.get(ticket.slot()).filter(|client| client.id == ticket.client())
    }

    /// All clients, ordered by id.
    pub(crate) fn iter(&self) -> impl Iterator<Item = &Client> {
        self.by_id.values().filter_map(|slot| self.slots[*slot as usize].as_deref())
    }

    /// Reserves a reply slot for the current command. `group` is the group that will answer it, if known.
    pub(crate) fn ticket(&mut self, slot: u32, group: Option<GroupId>) -> ReplyTicket {
        let client = self.slots[slot as usize].as_deref_mut().expect("the client is connected");
        if let Some(group) = group {
            client.add_pending(group);
        }
        let muted = client.reply_mode != ReplyMode::On;
        client.reply_state = ReplyState::Pending;
        let spec = client.current;
        client.queue.push_back(ReplySlot::Pending {
            spec,
            group,
            muted,
            pushes: Vec::new(),
            tracked: false,
            continues: false,
        });
        ReplyTicket::new(slot, client.id, client.first + client.queue.len() as u64 - 1, client.arrived)
    }

    /// Replies to the current command at once. The reply is queued if earlier ones are pending.
    #[inline]
    pub(crate) fn reply_now(&mut self, slot: u32, write: impl FnOnce(&mut Vec<u8>)) {
        let Some(client) = self.slots[slot as usize].as_deref_mut() else { return };
        if client.queue.is_empty() {
            let before = client.output.len();
            write(&mut client.output);
            record_reply(&mut client.reply_state, &client.output[before..]);
            if client.failure.is_none() {
                client.failure = Failure::of_immediate(&client.output[before..], client.first);
            }
            count_error(&mut self.errors, &client.output[before..]);
            if client.reply_mode != ReplyMode::On {
                client.output.truncate(before);
            }
            mark_dirty(&mut self.dirty, client, slot);
        } else {
            self.spare.clear();
            write(&mut self.spare);
            record_reply(&mut client.reply_state, &self.spare);
            if client.failure.is_none() {
                client.failure = Failure::of_immediate(&self.spare, client.first + client.queue.len() as u64);
            }
            count_error(&mut self.errors, &self.spare);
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
        let Some(client) = self.slots[ticket.slot() as usize].as_deref_mut() else { return };
        if client.id != ticket.client() || ticket.sequence() < client.first {
            return;
        }
        let at = (ticket.sequence() - client.first) as usize;
        let failed = reply.first() == Some(&b'-');
        let other = failed.then(|| client.record_error(ticket.sequence(), reply)).flatten();
        let other = other.map(|error| error.to_resp());
        let reply = other.as_deref().unwrap_or(reply);
        let Some(entry) = client.queue.get_mut(at) else { return };
        let ReplySlot::Pending { spec, group, muted, pushes, tracked, continues } = entry else { return };
        let (spec, group, tracked, continues, pushes) =
            (*spec, *group, *tracked, *continues, std::mem::take(pushes));
        let (clock, now) = (&self.clock, self.now);
        // A blocking command's wait doesn't count as latency.
        let waited = spec.flags.has(command::Flags::BLOCKING);
        let took = if waited { base::Duration::ZERO } else { now.since(ticket.since()) };
        self.stats.record_call(spec, took, failed, || clock.read(now));
        count_error(&mut self.errors, reply);
        let reply = if *muted { b"" } else { reply };
        if at == 0 && !continues {
            client.queue.pop_front();
            client.first += 1;
            client.tracked -= u32::from(tracked);
            client.output.extend_from_slice(reply);
            client.output.extend_from_slice(&pushes);
            client.send_ready();
            mark_dirty(&mut self.dirty, client, ticket.slot());
        } else {
            let mut reply = ReplyBuf::from_slice(reply);
            reply.extend_from_slice(&pushes);
            client.queued_bytes += reply.len();
            *entry = ReplySlot::Ready { reply, tracked, continues };
            if matches!(client.queue.front(), Some(ReplySlot::Ready { .. })) {
                client.send_ready();
                mark_dirty(&mut self.dirty, client, ticket.slot());
            }
        }
        if let Some(group) = group {
            client.remove_pending(group);
        }
        if client.suspended && !failed {
            // This command succeeded, so those suspended behind it get their full request timeout.
            client.arrived = now;
        }
        if client.suspended || client.throttled {
            self.resumable.push(ticket.slot());
        }
    }

    /// Sends bytes that reply to no command. They follow the output so far, and overtake queued replies.
    pub(crate) fn push(&mut self, slot: u32, write: impl FnOnce(&mut Vec<u8>)) {
        let Some(client) = self.slots[slot as usize].as_deref_mut() else { return };
        write(client.held_pushes.as_mut().unwrap_or(&mut client.output));
        mark_dirty(&mut self.dirty, client, slot);
    }

    /// Marks the last queued reply as tracked, so that no invalidation overtakes it.
    pub(crate) fn track_reply(&mut self, slot: u32) {
        let Some(client) = self.get(slot) else { return };
        if let Some(last) = client.queue.back_mut().filter(|last| !last.is_tracked()) {
            last.set_tracked(true);
            client.tracked += 1;
        }
    }

    /// Like `Connections::push`, but ordered after all tracked replies in the queue. Otherwise the client
    /// could cache a stale reply after its invalidation.
    pub(crate) fn push_after_tracked(&mut self, slot: u32, write: impl FnOnce(&mut Vec<u8>)) {
        let waits = |client: &&mut Client| client.tracked > 0 && client.held_pushes.is_none();
        let Some(client) = self.get(slot).filter(waits) else { return self.push(slot, write) };
        let mut more = Vec::new();
        write(&mut more);
        if let Some(entry) = client.queue.iter_mut().rev().find(|entry| entry.is_tracked()) {
            client.queued_bytes += entry.append(&more);
        }
    }

    /// Advances the CLIENT REPLY SKIP state after a command has been dispatched.
    pub(crate) fn command_done(&mut self, slot: u32) {
        if let Some(client) = self.slots[slot as usize].as_deref_mut() {
            client.reply_mode = match client.reply_mode {
                ReplyMode::SkipNext => ReplyMode::SkipThis,
                ReplyMode::SkipThis => ReplyMode::On,
                mode => mode,
            };
        }
    }

    /// Schedules a client for the next flush, because its output or closing state has changed.
    pub(crate) fn touch(&mut self, slot: u32) {
        if let Some(client) = self.slots[slot as usize].as_deref_mut() {
            mark_dirty(&mut self.dirty, client, slot);
        }
    }

    /// Records how much of a client's output still waits in the driver.
    fn set_backlog(&mut self, slot: u32, bytes: usize) {
        let Some(client) = self.slots[slot as usize].as_deref_mut() else { return };
        client.backlog = bytes;
        if client.throttled {
            self.resumable.push(slot);
        }
        mark_dirty(&mut self.dirty, client, slot);
    }

    /// Takes the clients that may be able to resume parsing, without duplicates.
    fn take_resumable(&mut self) -> Vec<u32> {
        let mut slots = std::mem::take(&mut self.resumable);
        slots.sort_unstable();
        slots.dedup();
        slots
    }

    /// True if `take_resumable` would return a client.
    pub(crate) fn has_resumable(&self) -> bool {
        !self.resumable.is_empty()
    }

    /// Schedules a suspended client to resume parsing.
    pub(crate) fn resume(&mut self, slot: u32) {
        self.resumable.push(slot);
    }

    /// The call counts and latencies per command.
    pub(crate) fn stats(&self) -> &CommandStats {
        &self.stats
    }

    /// Like `stats`, but mutable.
    #[inline]
    pub(crate) fn stats_mut(&mut self) -> &mut CommandStats {
        &mut self.stats
    }

    /// The number of error replies, by error name.
    pub(crate) fn errors(&self) -> &BTreeMap<String, u64> {
        &self.errors
    }

    /// Like `errors`, but mutable.
    pub(crate) fn errors_mut(&mut self) -> &mut BTreeMap<String, u64> {
        &mut self.errors
    }

    fn peek(&self, ticket: ReplyTicket) -> Option<&Client> {
        self.slots.get(ticket.slot() as usize)?.as_deref().filter(|client| client.id == ticket.client())
    }
}

impl ReplySink for Connections {
    fn reply(&mut self, ticket: ReplyTicket, reply: &[u8]) {
        Connections::reply(self, ticket, reply);
    }

    fn suspend(&mut self, ticket: ReplyTicket) {
        if let Some(client) = self.of(ticket) {
            client.suspended = true;
        }
    }

    fn is_suspended(&self, ticket: ReplyTicket) -> bool {
        self.peek(ticket).is_some_and(|client| client.suspended)
    }

    fn is_connected(&self, ticket: ReplyTicket) -> bool {
        self.peek(ticket).is_some()
    }
}

/// Records an immediate reply, unless the command has a ticket: then it is counted when that is answered.
#[inline]
fn record_reply(state: &mut ReplyState, reply: &[u8]) {
    if *state != ReplyState::Pending {
        *state = ReplyState::Replied { failed: reply.first() == Some(&b'-') };
    }
}

fn mark_dirty(dirty: &mut Vec<u32>, client: &mut Client, slot: u32) {
    if !client.dirty {
        client.dirty = true;
        dirty.push(slot);
    }
}
