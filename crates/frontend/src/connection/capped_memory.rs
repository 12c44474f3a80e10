//! Keeps the clients' memory within a memory cap. This is the last resort against input and output that
//! admission control couldn't delay (`docs/decisions/0060-memory.md`).
//!
//! There are two limits, and both fall while the resident memory is close to the cap:
//! - Beyond the *soft limit*, unexecuted requests and the replies of large reads are refused with OOM. Their
//!   clients stay connected.
//! - Beyond the *hard limit*, clients are disconnected, starting with clients that don't read their replies.
//!   CLIENT NO-EVICT exempts nobody.
//!
//! The *promised memory* is the memory that promptly reading clients have taken within the soft limit. The
//! hard limit never falls below it, so one client's large request never costs another client its connection.

use super::admission::SMALL_REPLY_BYTES_MAX;
use super::{Admitter, Client, Connections, QueuedReply};
use crate::frontend::Frontend;
use command::id;
use env::Env;
use env::api::{ClientId, Level};
use env::request::{ConnectionId, ReplyTicket};

/// Up to this many clients, every INFO adds up their memory. With more clients, INFO reuses a sum that is
/// younger than `SAMPLE_AGE_MAX`.
const COUNTED_CLIENTS_MAX: usize = 128;
const SAMPLE_AGE_MAX: base::Duration = base::Duration::from_millis(100);

/// Large replies can fill the memory between two ticks, so the limits are enforced after this much traffic.
const UNCHECKED_BYTES_MAX: u64 = 4 << 20;

/// Clients may use this much under any memory cap.
const CAPPED_BYTES_MIN: u64 = 32 << 20;

/// One byte of a client's buffers can keep this many bytes resident, since the buffers grow by doubling.
const RESIDENT_PER_BYTE: i64 = 3;

/// The memory of an idle client, with a margin.
const IDLE_BYTES: usize = 2 * size_of::<Client>();

/// A client whose requests or replies take less memory is never the cause of a shortage.
const HARMLESS_BYTES_MAX: u64 = 2 << 10;

const NO_ROOM: &[u8] = b"-OOM the reply was discarded, and nothing was changed: replies to other clients are using \
    the memory that the node's memory cap leaves. Retry, send fewer large reads at once, or raise the cap\r\n";

/// The estimate of the clients' memory and its limits, between two checks.
#[derive(Debug, Default)]
pub(super) struct ClientMemory {
    /// The bytes of input and output since the last check.
    pub(super) unchecked_bytes: u64,
    /// The clients' memory at the last check.
    checked_bytes: u64,
    /// The free room at the last measurement of the resident memory, and the clients' memory at that time.
    measured: Option<(i64, u64)>,
    /// When INFO has last added up the clients' request and output bytes, and those sums.
    sample: std::cell::Cell<Option<(base::Time, (u64, u64))>>,
    /// The soft limit and the promised memory at the last check.
    soft_bytes: u64,
    promised_bytes: u64,
    /// The limits that each large reply must pass on arrival, since many can arrive between two checks.
    reply_limits: Option<ReplyLimits>,
    /// The bytes of pushed messages that may be copied before the clients' memory is measured again.
    message_room_bytes: u64,
    /// Whether a measurement since the last check has found no room for messages.
    refuses_messages: bool,
    /// The number of clients that were disconnected for a reply or a message since the last check.
    refused_clients: u64,
}

/// The totals of the clients' memory above which a large reply or a message is refused.
#[derive(Clone, Copy, Debug)]
struct ReplyLimits {
    of_reads: u64,
    /// The limit for the replies of writes. It is higher, because a refusal disconnects the client.
    of_writes: u64,
    /// The limit for the copies of a message. Refusing a copy disconnects its receiver.
    of_messages: u64,
}

/// A client that may be disconnected. The greatest candidate in the derived order is disconnected first.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Candidate {
    is_behind: bool,
    /// The unsent output and the unparsed input. Commands in progress end by themselves, and don't count.
    waiting_bytes: u64,
    bytes: u64,
    id: ClientId,
}

impl ClientMemory {
    /// The first check is due at once, since it sets the limits.
    pub(super) fn new() -> Self {
        Self { unchecked_bytes: UNCHECKED_BYTES_MAX, ..Self::default() }
    }
}

impl Client {
    /// The client's memory without the messages that it shares with other subscribers.
    fn own_bytes(&self) -> u64 {
        self.memory_bytes().saturating_sub(self.shared.message_bytes()) as u64
    }

    /// Whether the client has read all its replies, or is making progress on a large reply.
    fn keeps_up(&self) -> bool {
        self.backlog == 0 || self.share.has_reserved_output()
    }
}

impl Connections {
    /// The total size of all clients' unanswered requests, and the total size of their unsent output.
    pub(crate) fn request_and_output_bytes(&self) -> (u64, u64) {
        self.iter().fold((0, self.shared_message_bytes()), |(requests, output), client| {
            let own_output = client.unsent_bytes().saturating_sub(client.shared.message_bytes());
            let own_requests = client.input.len() + client.transaction.bytes() + client.reroute.bytes();
            (requests + own_requests as u64, output + own_output as u64)
        })
    }

    /// Like `request_and_output_bytes`, for INFO. With many clients, the result may be `SAMPLE_AGE_MAX` old,
    /// so that the cost of a frequent INFO doesn't grow with the number of clients.
    pub(crate) fn recent_request_and_output_bytes(&self) -> (u64, u64) {
        let is_usable = |at| self.len() > COUNTED_CLIENTS_MAX && self.now.since(at) < SAMPLE_AGE_MAX;
        let sample = self.memory.sample.get().filter(|(at, _)| is_usable(*at));
        let sample = sample.unwrap_or_else(|| (self.now, self.request_and_output_bytes()));
        self.memory.sample.set(Some(sample));
        sample.1
    }

    /// The memory of all clients. A message that several of them share counts once.
    fn memory_bytes(&self) -> u64 {
        self.shared_message_bytes() + self.iter().map(Client::own_bytes).sum::<u64>()
    }

    /// The memory that the clients may use until the next measurement of the resident memory. This is their
    /// memory at the last measurement, plus a part of the measured free `room`. `total` is their memory now.
    fn limit_beside_resident(&mut self, total: u64, room: i64, share: u64) -> u64 {
        if self.memory.measured.is_none_or(|(known, _)| known != room) {
            self.memory.measured =
                Some((room, total.min(self.memory.checked_bytes).min(self.memory.soft_bytes)));
        }
        let bytes = self.memory.measured.map_or(0, |(_, bytes)| bytes);
        // Disconnecting a few small clients would free too little.
        bytes
            .saturating_add_signed(room / RESIDENT_PER_BYTE)
            .max(share / 2 + (self.len() * IDLE_BYTES) as u64)
    }

    /// Updates the promised memory, and returns the hard limit for this `soft` limit. The hard limit leaves
    /// room for the promised memory and for one further request or reply.
    fn renew_promise(&mut self, soft: u64, share: u64) -> u64 {
        let sizes = self.iter().filter(|client| client.keeps_up()).map(Client::own_bytes);
        let (sum, largest) = sizes.fold((0, 0), |(sum, largest), bytes| (sum + bytes, bytes.max(largest)));
        self.memory.promised_bytes = sum.min(self.memory.promised_bytes.max(soft));
        soft.max(self.memory.promised_bytes + largest.max(share / 8))
    }

    /// Counts a reply to a pending command. If the reply has no room, returns the bytes to send instead. A
    /// read gets an error. Any other command may have had an effect, so its client is disconnected.
    #[inline]
    pub(super) fn refuse_reply(&mut self, ticket: ReplyTicket, bytes: usize) -> Option<&'static [u8]> {
        let memory = &mut self.memory;
        memory.unchecked_bytes += bytes as u64;
        let limits = memory.reply_limits.filter(|_| bytes as u64 > SMALL_REPLY_BYTES_MAX)?;
        // A buffer may have twice the capacity of its content.
        if memory.checked_bytes + 2 * memory.unchecked_bytes <= limits.of_reads {
            return None;
        }
        let total = self.memory_bytes();
        let client = self.of(ticket)?;
        let entry = client.queue.get(ticket.sequence().checked_sub(client.first)? as usize)?;
        let QueuedReply::Pending { spec, .. } = entry else { return None };
        let is_read = spec.is_readonly() && spec.container() != id::FT_CURSOR;
        if total <= if is_read || !client.keeps_up() { limits.of_reads } else { limits.of_writes } {
            return None;
        }
        base::mark!("reply_has_no_room");
        if is_read {
            return Some(NO_ROOM);
        }
        self.disconnect_for_output(ticket.connection());
        Some(b"")
    }

    /// Counts a copy of a message, and disconnects the receiver if the copy has no room. One command can
    /// cause any number of copies before the next check, and a message can't be refused in any other way.
    #[inline]
    pub(crate) fn count_message(&mut self, connection: ConnectionId, bytes: usize) {
        let Some(limits) = self.memory.reply_limits else { return };
        if let Some(left) = self.memory.message_room_bytes.checked_sub(bytes as u64) {
            self.memory.message_room_bytes = left;
            return;
        }
        if !self.memory.refuses_messages {
            // A buffer may have twice the capacity of its content.
            let room = limits.of_messages.saturating_sub(self.memory_bytes() + bytes as u64) / 2;
            (self.memory.message_room_bytes, self.memory.refuses_messages) =
                (room, room < SMALL_REPLY_BYTES_MAX);
            // Only a check of the limits clears `refuses_messages`, so make the next check due.
            self.memory.unchecked_bytes += UNCHECKED_BYTES_MAX;
        }
        let is_harmful = |client: &Client| (client.unsent_bytes() + bytes) as u64 > HARMLESS_BYTES_MAX;
        if self.memory.refuses_messages && self.at(connection).is_some_and(is_harmful) {
            base::mark!("message_has_no_room");
            self.disconnect_for_output(connection);
        }
    }

    /// Closes a client at the next flush, and frees its own output now.
    fn disconnect_for_output(&mut self, connection: ConnectionId) {
        let Some(client) = self.get(connection).filter(|client| !client.is_evicted) else { return };
        (client.is_evicted, client.closing, client.output) = (true, true, Vec::new());
        self.memory.refused_clients += 1;
        self.touch(connection);
    }

    fn log_refused_clients(&mut self, env: &mut Env) {
        if let count @ 1.. = std::mem::take(&mut self.memory.refused_clients) {
            env.counters_mut().clients_evicted += count;
            let text = format!("disconnected {count} clients, whose output had no room under the memory cap");
            env.log(Level::Warn, text);
        }
    }
}

impl Admitter<'_> {
    /// Refuses incomplete commands and queued transactions to free `excess` bytes, but lets them keep `share`
    /// bytes together. The smallest of the large requests go first, being the furthest from being served.
    fn refuse_requests(&mut self, excess: u64, share: u64) {
        let requests = self.connections.iter().map(|client| (client.unexecuted_bytes() as u64, client.id));
        let mut requests = Vec::from_iter(requests.filter(|(bytes, _)| *bytes > HARMLESS_BYTES_MAX));
        let mut excess =
            excess.min(requests.iter().map(|(bytes, _)| bytes).sum::<u64>().saturating_sub(share));
        requests.sort_unstable_by_key(|(bytes, id)| (*bytes <= SMALL_REPLY_BYTES_MAX, *bytes, *id));
        for (bytes, id) in requests {
            if excess > 0 && self.connections.find(id).is_some_and(|it| self.refuse_unexecuted(it)) {
                excess = excess.saturating_sub(bytes);
            }
        }
    }
}

impl Frontend<'_> {
    /// Enforces `maxmemory-clients` and the memory cap, after each `UNCHECKED_BYTES_MAX` of traffic.
    #[inline]
    pub(super) fn evict_clients_after_traffic(&mut self) {
        if self.connections.memory.unchecked_bytes >= UNCHECKED_BYTES_MAX {
            self.connections.memory.unchecked_bytes = 0;
            self.evict_clients();
            self.limit_clients_to_cap();
        }
    }

    fn limit_clients_to_cap(&mut self) {
        let Some((share, allowance)) =
            self.env.config().share_bytes().zip(self.raft.memory().allowance(self.env))
        else {
            return;
        };
        self.connections.log_refused_clients(self.env);
        self.connections.free_sent_messages();
        if self.connections.memory.checked_bytes > share / 4 {
            // Thousands of idle clients each keep a buffer for their next reply.
            let idle =
                self.connections.clients.iter_mut().flatten().filter(|client| client.output.is_empty());
            idle.for_each(|client| client.output = Vec::new());
        }
        // While memory is plentiful, the limits exceed the admission budgets for requests and replies, and
        // also leave room for the largest request.
        let usual = (2 * share + 2 * allowance.work_bytes as u64).max(CAPPED_BYTES_MIN);
        let (mut total, room) =
            (self.connections.memory_bytes(), self.raft.memory().resident_room_bytes(self.env));
        let soft =
            room.map_or(usual, |room| self.connections.limit_beside_resident(total, room, share).min(usual));
        // Refuse requests at 7/8 of the soft limit, so that refusals come before disconnections even if the
        // hard limit is no higher.
        if total > soft / 8 * 7 {
            self.admitter().refuse_requests(total - soft / 8 * 7, share.min(soft / 2));
            total = self.connections.memory_bytes();
        }
        let hard = self.connections.renew_promise(soft, share).min(usual);
        let memory_left = if total > hard { self.disconnect_beyond(total, hard) } else { total };
        let margin = share.min(room.map_or(share, |room| room.max(0) as u64 / 4));
        let memory = &mut self.connections.memory;
        (memory.checked_bytes, memory.soft_bytes) = (memory_left, soft);
        // The next message that exceeds this room causes a measurement.
        (memory.message_room_bytes, memory.refuses_messages) = (UNCHECKED_BYTES_MAX, false);
        memory.reply_limits = Some(ReplyLimits {
            of_reads: soft + margin,
            of_writes: usual + margin,
            of_messages: hard + margin,
        });
    }

    /// Disconnects clients until their `total` memory fits the limit, and returns the remaining total. As in
    /// Redis, replicas and SYNC clients are exempt.
    fn disconnect_beyond(&mut self, mut total: u64, limit: u64) -> u64 {
        let mut candidates = Vec::new();
        for client in self.connections.iter() {
            let waiting_bytes =
                (client.unsent_bytes() + client.input.len() + client.transaction.bytes()) as u64;
            // A small reply may briefly wait for any socket, so it doesn't show that the client is behind.
            let is_behind = !client.keeps_up() && waiting_bytes > HARMLESS_BYTES_MAX;
            let bytes = client.memory_bytes() as u64;
            match self.state.sync.serves(client.id) {
                true => total -= client.own_bytes(),
                false => candidates.push(Candidate { is_behind, waiting_bytes, bytes, id: client.id }),
            }
        }
        candidates.sort_unstable();
        while total > limit
            && let Some(Candidate { bytes, id, .. }) = candidates.pop()
        {
            total = total.saturating_sub(bytes);
            if !self.connections.find(id).is_some_and(|it| self.admitter().refuse_unexecuted(it)) {
                self.evict_client(
                    id,
                    bytes,
                    format_args!("{limit} (which is what the memory cap leaves for them)"),
                );
            }
        }
        total
    }
}
