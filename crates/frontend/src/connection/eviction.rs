//! Client eviction (`maxmemory-clients`) and the idle timeout. While this node's clients together use more
//! memory than the limit, the largest is disconnected. Clients with CLIENT NO-EVICT are exempt.
//!
//! A memory cap implies such a limit, as the last resort against input and output that couldn't be made to
//! wait. CLIENT NO-EVICT exempts no client from that limit. Many replies can arrive between two checks, so a
//! large reply that would exceed that limit by a share is refused as it arrives.

use super::admission::SMALL_REPLY_BYTES_MAX;
use super::{Client, Connections, QueuedReply};
use crate::frontend::Frontend;
use base::{Duration, Time};
use catalog::memory::MemorySize;
use command::id;
use env::api::{ClientId, Effect, Level};
use env::request::ReplyTicket;

/// The interval at which idle clients are looked for.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Large replies can fill the memory between two ticks, so the limit is also enforced after this much
/// traffic.
const UNCHECKED_BYTES_MAX: u64 = 4 << 20;

/// Clients may use this much under any memory cap.
const CAPPED_BYTES_MIN: u64 = 32 << 20;

/// One byte of a client's buffers can keep this many bytes resident, since the buffers grow by doubling.
const RESIDENT_PER_BYTE: i64 = 3;

/// The memory of an idle client, with a margin.
const IDLE_BYTES: usize = 2 * size_of::<Client>();

const NO_ROOM: &[u8] = b"-OOM the reply was discarded, and nothing was changed: replies to other clients are using \
    the memory that the node's memory cap leaves. Retry, send fewer large reads at once, or raise the cap\r\n";

/// The clients' memory, between two checks of its limits.
#[derive(Debug, Default)]
pub(super) struct ClientMemory {
    /// The input and output since the last check.
    pub(super) unchecked_bytes: u64,
    /// The clients' memory at the last check.
    checked_bytes: u64,
    /// The room that the last measurement of the resident memory has shown, and the clients' memory then.
    measured: Option<(i64, u64)>,
    /// The memory beyond which large replies are refused, under a memory cap.
    refusal_bytes: Option<u64>,
    /// The clients that were disconnected for that since the last check.
    refused_clients: u64,
}

/// The limit that the clients exceed.
#[derive(Clone, Copy, Debug)]
enum Cause {
    /// `maxmemory-clients`, which disconnects clients as in Redis.
    Setting,
    /// The memory cap. A client whose memory is an incomplete request gets an error, and stays connected.
    Cap,
}

/// The timer of the search for idle clients.
#[derive(Debug)]
pub(crate) struct IdleCheck {
    next: Time,
}

impl ClientMemory {
    /// The first check is due at once, since it sets the limit.
    pub(super) fn new() -> Self {
        Self { unchecked_bytes: UNCHECKED_BYTES_MAX, ..Self::default() }
    }
}

impl IdleCheck {
    /// A timer that is due at `now`.
    pub(crate) fn new(now: Time) -> Self {
        Self { next: now }
    }
}

impl Connections {
    /// The size of all clients' unanswered requests, and that of their unsent output.
    pub(crate) fn request_and_output_bytes(&self) -> (u64, u64) {
        self.iter().fold((0, self.shared_message_bytes()), |(requests, output), client| {
            let own_output = client.unsent_bytes().saturating_sub(client.shared.message_bytes());
            let own_requests = client.input.len() + client.transaction.bytes() + client.reroute.bytes();
            (requests + own_requests as u64, output + own_output as u64)
        })
    }

    /// The memory of all clients. A message that several of them share counts once.
    fn memory_bytes(&self) -> u64 {
        let own =
            |client: &Client| client.memory_bytes().saturating_sub(client.shared.message_bytes()) as u64;
        self.shared_message_bytes() + self.iter().map(own).sum::<u64>()
    }

    /// The memory that the clients may use until the next measurement of the resident memory: what they had
    /// at the last one, and a part of the `room` that it has shown.
    fn limit_beside_resident(&mut self, room: i64, share: u64) -> u64 {
        if self.memory.measured.is_none_or(|(known, _)| known != room) {
            self.memory.measured = Some((room, self.memory.checked_bytes.min(self.memory_bytes())));
        }
        let bytes = self.memory.measured.map_or(0, |(_, bytes)| bytes);
        // Disconnecting a few small clients would free too little.
        bytes
            .saturating_add_signed(room / RESIDENT_PER_BYTE)
            .max(share / 2 + (self.len() * IDLE_BYTES) as u64)
    }

    /// Counts a reply to a pending command, and returns what replaces it if it has no room. A read gets an
    /// error. Any other command may have had an effect, so its client is disconnected.
    #[inline]
    pub(super) fn refuse_reply(&mut self, ticket: ReplyTicket, bytes: usize) -> Option<&'static [u8]> {
        let memory = &mut self.memory;
        memory.unchecked_bytes += bytes as u64;
        let limit = memory.refusal_bytes.filter(|_| bytes as u64 > SMALL_REPLY_BYTES_MAX)?;
        // A buffer may have twice the capacity of its content.
        if memory.checked_bytes + 2 * memory.unchecked_bytes <= limit {
            return None;
        }
        let total = self.memory_bytes();
        let client = self.of(ticket).filter(|_| total > limit)?;
        let entry = client.queue.get(ticket.sequence().checked_sub(client.first)? as usize)?;
        let QueuedReply::Pending { spec, .. } = entry else { return None };
        base::mark!("reply_has_no_room");
        if spec.is_readonly() && spec.container() != id::FT_CURSOR {
            return Some(NO_ROOM);
        }
        (client.is_evicted, client.closing) = (true, true);
        self.memory.refused_clients += 1;
        self.touch(ticket.connection());
        Some(b"")
    }
}

impl Frontend<'_> {
    /// Enforces both limits of the clients' memory, if there has been much traffic since the last time.
    #[inline]
    pub(super) fn evict_clients_after_traffic(&mut self) {
        if self.connections.memory.unchecked_bytes >= UNCHECKED_BYTES_MAX {
            self.connections.memory.unchecked_bytes = 0;
            self.evict_clients();
            self.evict_clients_for_cap();
        }
    }

    /// Enforces `maxmemory-clients`. As in Redis, replicas and SYNC clients are exempt.
    pub(crate) fn evict_clients(&mut self) {
        let limits = self.raft.memory().limits();
        let limit = match limits.clients {
            MemorySize::Bytes(bytes) => bytes,
            MemorySize::Percent(percent) => limits.bytes / 100 * u64::from(percent),
        };
        if limit > 0 {
            let open = self.connections.iter().filter(|client| !client.closing && !client.no_evict);
            let open = open.filter(|client| !self.state.sync.serves(client.id));
            let clients = open.map(|client| (client.memory_bytes() as u64, 0, client.id)).collect();
            self.evict_largest(clients, 0, limit, Cause::Setting);
        }
    }

    /// Enforces the limit that follows from a memory cap. It lies above the shares in which requests and
    /// replies take turns, and leaves room for the largest request beside them. The limit is lower if
    /// the resident memory is close to the cap.
    fn evict_clients_for_cap(&mut self) {
        let allowance = self.raft.fit_to_resident(self.env, self.raft.allowance(self.env));
        let Some((share, allowance)) = self.env.config().share_bytes().zip(allowance) else {
            return;
        };
        if let count @ 1.. = std::mem::take(&mut self.connections.memory.refused_clients) {
            self.env.counters_mut().clients_evicted += count;
            let text =
                format!("disconnected {count} clients, whose replies had no room under the memory cap");
            self.env.log(Level::Warn, text);
        }
        let usual = (2 * share + 2 * allowance.work_bytes as u64).max(CAPPED_BYTES_MIN);
        let room = self.raft.resident_room_bytes(self.env);
        let limit = room.map_or(usual, |room| self.connections.limit_beside_resident(room, share).min(usual));
        self.connections.free_sent_messages();
        if self.connections.memory.checked_bytes > share.min(limit / 2) {
            // Thousands of idle clients each keep a buffer for their next reply.
            let idle =
                self.connections.clients.iter_mut().flatten().filter(|client| client.output.is_empty());
            idle.for_each(|client| client.output = Vec::new());
        }
        // Refusals begin before disconnections.
        self.refuse_incomplete_beyond(limit / 8 * 7, share.min(limit / 2));
        let shared_bytes = self.connections.shared_message_bytes();
        let clients = self.connections.iter().filter(|client| !self.state.sync.serves(client.id));
        let clients = clients.map(|it| (it.memory_bytes() as u64, it.shared.message_bytes() as u64, it.id));
        self.connections.memory.checked_bytes =
            self.evict_largest(clients.collect(), shared_bytes, limit, Cause::Cap);
        self.connections.memory.refusal_bytes =
            Some(limit + share.min(room.map_or(share, |room| room.max(0) as u64 / 4)));
    }

    /// Refuses incomplete requests while the clients exceed the limit, and their input exceeds its `share`.
    /// The smallest requests go first, because they are the furthest from being served.
    fn refuse_incomplete_beyond(&mut self, limit: u64, share: u64) {
        let excess = self.connections.memory_bytes().saturating_sub(limit);
        if excess == 0 {
            return;
        }
        let inputs = self.connections.iter().map(|client| (client.input.capacity() as u64, client.id));
        let mut sending = Vec::from_iter(inputs.filter(|(bytes, _)| *bytes > SMALL_REPLY_BYTES_MAX));
        let mut excess =
            excess.min(sending.iter().map(|(bytes, _)| bytes).sum::<u64>().saturating_sub(share));
        sending.sort_unstable();
        for (bytes, id) in sending {
            if excess > 0 && self.connections.find(id).is_some_and(|it| self.refuse_incomplete(it)) {
                excess = excess.saturating_sub(bytes);
            }
        }
    }

    /// Disconnects the largest clients until the rest fit the limit. Each comes with its memory, and the part
    /// of that which belongs to the `shared_bytes` of all. Returns the memory of the rest.
    fn evict_largest(
        &mut self,
        mut clients: Vec<(u64, u64, ClientId)>,
        shared_bytes: u64,
        limit: u64,
        cause: Cause,
    ) -> u64 {
        let mut total =
            shared_bytes + clients.iter().map(|(all, shared, _)| all.saturating_sub(*shared)).sum::<u64>();
        if total > limit {
            // Under a memory cap, clients whose sockets take no more go before those that keep up.
            let is_behind = |id| {
                self.connections
                    .find(id)
                    .and_then(|it| self.connections.at(it))
                    .is_some_and(|it| it.backlog > 0)
            };
            clients
                .sort_by_cached_key(|client| (matches!(cause, Cause::Cap) && is_behind(client.2), *client));
        }
        while total > limit
            && let Some((bytes, _, id)) = clients.pop()
        {
            total = total.saturating_sub(bytes);
            let why = match cause {
                Cause::Cap if self.connections.find(id).is_some_and(|it| self.refuse_incomplete(it)) => {
                    continue;
                }
                Cause::Cap => "which is what the memory cap leaves for them",
                Cause::Setting => "maxmemory-clients",
            };
            self.env.counters_mut().clients_evicted += 1;
            self.env.log(
                Level::Warn,
                format!("disconnecting a client that uses {bytes} bytes: all clients together use more than {limit} ({why})"),
            );
            self.handle_client_closed(id);
            self.env.emit(Effect::Abort { client: id });
        }
        total
    }

    /// Closes connections that have been idle, with nothing pending, for longer than `timeout`.
    pub(crate) fn close_idle_clients(&mut self) {
        let (timeout, now) = (self.env.config().idle_timeout, self.env.now());
        if timeout == Duration::ZERO || now < self.state.idle_check.next {
            return;
        }
        self.state.idle_check.next = now + IDLE_CHECK_INTERVAL;
        let idle = self.connections.iter().filter(|client| {
            now.since(client.last_command_at.max(client.arrived)) > timeout
                && client.pending() == 0
                && !client.subscribed
                && !client.is_suspended()
                && !self.state.monitors.has(client.id)
                && !self.state.sync.stream().has(client.id)
        });
        for id in idle.map(|client| client.id).collect::<Vec<ClientId>>() {
            if let Some(connection) = self.connections.find(id) {
                self.close_after_reply(connection);
            }
        }
    }
}
