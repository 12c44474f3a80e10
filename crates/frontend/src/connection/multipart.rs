//! Multipart replies, such as EXEC's array of its commands' replies.
//!
//! The parts are sent together and in order, once all are ready. A push goes before or after the whole reply,
//! never between its parts.

use super::output::OUTPUT_REUSE_BYTES_MAX;
use super::{Client, Connections, QueuedReply, ReplyBuf, ReplyMode, ReplyState, mark_dirty};
use base::{Duration, Time, invariant};
use command::Spec;
use env::request::{ConnectionId, ReplyTicket};
use shard::error_counts::count_error;

/// A multipart reply that is being assembled.
#[derive(Debug)]
pub(crate) struct MultipartReply {
    connection: ConnectionId,
    /// The command that the whole reply answers.
    spec: &'static Spec,
    /// The latency of the whole command.
    took: Duration,
    muted: bool,
    tracked: bool,
    pushes: Vec<u8>,
    mode: ReplyMode,
}

impl MultipartReply {
    /// Ends a CLIENT REPLY SKIP, for a reply that is completed after its command's dispatch.
    pub(crate) fn outlive_command(&mut self) {
        if self.mode == ReplyMode::SkipThis {
            self.mode = ReplyMode::On;
        }
    }
}

impl Connections {
    /// Begins a multipart reply with the header `first`. The ticket's entry must be the last in the reply
    /// queue. Returns `None` if the client has disconnected, or the command has already failed because of an
    /// outage.
    pub(crate) fn begin_parts(&mut self, ticket: ReplyTicket, first: &[u8]) -> Option<MultipartReply> {
        let (clock, now) = (self.clock, self.now);
        let client = self.clients[ticket.connection().index()]
            .as_deref_mut()
            .filter(|client| client.id == ticket.client() && client.first <= ticket.sequence())?;
        invariant!(
            "a multipart reply begins in the last entry of its queue",
            client.next_sequence() == ticket.sequence() + 1,
            "{ticket:?}"
        );
        let Some(QueuedReply::Pending { spec, group, muted, withheld, pushes, tracked, .. }) =
            client.queue.pop_back()
        else {
            return None;
        };
        let joined = withheld.followed_by(first);
        client.push_ready(if muted { b"" } else { joined.as_deref().unwrap_or(first) }, true);
        client.tracked -= u32::from(tracked);
        if let Some(group) = group {
            client.remove_pending(group);
        }
        self.admission.release(client, now);
        let mode =
            std::mem::replace(&mut client.reply_mode, if muted { ReplyMode::Off } else { ReplyMode::On });
        let took = now.since(ticket.since());
        self.stats.record_call(spec, took, false, || clock.read(now));
        client.assembling = true;
        let connection = ticket.connection();
        self.hold_pushes(connection);
        Some(MultipartReply { connection, spec, took, muted, tracked, pushes, mode })
    }

    /// Adds a part that is ready.
    pub(crate) fn add_part(&mut self, parts: &MultipartReply, spec: &'static Spec, reply: &[u8]) {
        count_error(&mut self.errors, reply);
        self.record_part(parts, spec, reply.first() == Some(&b'-'));
        let Some(client) = self.get(parts.connection) else { return };
        client.count_late_reply(reply.len());
        let reply = if parts.muted { b"" } else { reply };
        client.push_ready(reply, true);
    }

    /// Begins a part. Until `Connections::end_part`, any reply or ticket for the client belongs to this part.
    /// Returns the queue position for `end_part`.
    pub(crate) fn begin_part(&mut self, parts: &MultipartReply, spec: &'static Spec) -> usize {
        let Some(client) = self.get(parts.connection) else { return 0 };
        client.current = spec;
        client.reply_state = ReplyState::Unanswered;
        client.queue.len()
    }

    /// Ends a part, which is answered or has a ticket. `from` is the result of `begin_part`.
    pub(crate) fn end_part(&mut self, parts: &MultipartReply, from: usize) {
        let Some(client) = self.get(parts.connection) else { return };
        client.join(from);
        let (spec, state) = (client.current, client.reply_state);
        if let ReplyState::Replied { failed, bytes } = state {
            self.memory.unchecked_bytes += bytes as u64;
            self.record_part(parts, spec, failed);
        }
    }

    /// Ends a part whose command was rejected without being called. `from` is the result of `begin_part`.
    pub(crate) fn reject_part(&mut self, parts: &MultipartReply, from: usize) {
        let Some(client) = self.get(parts.connection) else { return };
        client.join(from);
        let spec = client.current;
        self.stats.record_rejected(spec);
    }

    /// Records the statistics of one command of an EXEC whose reply is built all at once.
    pub(crate) fn record_queued(&mut self, exec: ReplyTicket, spec: &'static Spec, reply: &[u8]) {
        self.record_queued_since(exec.since(), spec, reply);
    }

    /// Like `record_queued`, for an EXEC that is answered while it is dispatched.
    pub(crate) fn record_immediate_part(&mut self, exec: ConnectionId, spec: &'static Spec, reply: &[u8]) {
        if let Some(arrived) = self.at(exec).map(Client::arrived) {
            self.record_queued_since(arrived, spec, reply);
        }
    }

    fn record_queued_since(&mut self, since: Time, spec: &'static Spec, reply: &[u8]) {
        let (clock, now) = (self.clock, self.now);
        count_error(&mut self.errors, reply);
        self.stats.record_call(spec, now.since(since), reply.first() == Some(&b'-'), || clock.read(now));
    }

    fn record_part(&mut self, parts: &MultipartReply, spec: &'static Spec, failed: bool) {
        let (clock, now) = (self.clock, self.now);
        self.stats.record_call(spec, parts.took, failed, || clock.read(now));
    }

    /// Ends a multipart reply. It is sent once all its parts are ready.
    pub(crate) fn end_parts(&mut self, parts: MultipartReply) {
        let now = self.now;
        let Some(client) = self.get(parts.connection) else { return };
        client.assembling = false;
        if client.is_suspended() {
            client.arrived = now;
        }
        client.reply_mode = parts.mode;
        client.current = parts.spec;
        client.reply_state = ReplyState::Pending;
        if let Some(last) = client.queue.back_mut() {
            last.set_continues(false);
            last.set_tracked(parts.tracked);
            client.queued_bytes += last.append(&parts.pushes);
            client.tracked += u32::from(parts.tracked);
        }
        let resumes = client.is_suspended() || client.throttled;
        self.release_pushes(parts.connection);
        let Some(client) = self.get(parts.connection) else { return };
        client.send_ready();
        if resumes {
            self.resumable.push(parts.connection);
        }
        self.touch(parts.connection);
    }

    /// Buffers the client's pushes until `Connections::release_pushes`, so that they follow the current
    /// reply. Returns false if they were being buffered already.
    pub(crate) fn hold_pushes(&mut self, connection: ConnectionId) -> bool {
        let Some(client) = self.get(connection).filter(|client| client.held_pushes.is_none()) else {
            return false;
        };
        client.held_pushes = Some(Vec::new());
        true
    }

    /// Appends the buffered pushes to the last reply, even if it is pending. That reply becomes tracked, so
    /// later pushes stay in order.
    pub(crate) fn release_pushes(&mut self, connection: ConnectionId) {
        let Some(client) = self.clients[connection.index()].as_deref_mut() else { return };
        let pushed = client.held_pushes.take().unwrap_or_default();
        if pushed.is_empty() {
            return;
        }
        match client.queue.back_mut() {
            Some(last) => {
                client.queued_bytes += last.append(&pushed);
                client.tracked += u32::from(!last.is_tracked());
                last.set_tracked(true);
            }
            None => client.output.extend_from_slice(&pushed),
        }
        mark_dirty(&mut self.dirty, client, connection);
    }
}

impl Client {
    /// True while a multipart reply is being assembled. The current command is then one of its parts, and
    /// must not block.
    pub(crate) fn is_assembling(&self) -> bool {
        self.assembling
    }

    /// Whether the last part of the reply being assembled is pending.
    pub(crate) fn awaits_part(&self) -> bool {
        matches!(self.queue.back(), Some(QueuedReply::Pending { .. }))
    }

    /// Joins the queue entries from `from` on into one reply.
    fn join(&mut self, from: usize) {
        for entry in self.queue.range_mut(from..) {
            entry.set_continues(true);
        }
    }

    /// Appends a ready reply to the queue.
    pub(super) fn push_ready(&mut self, reply: &[u8], continues: bool) {
        self.queued_bytes += reply.len();
        self.queue.push_back(QueuedReply::Ready { reply: ReplyBuf::from(reply), tracked: false, continues });
    }

    /// Moves the complete replies at the front of the queue to the output.
    pub(super) fn send_ready(&mut self) {
        while !self.assembling
            && let Some(count) = self.complete_len()
        {
            if count > 1 {
                // A buffer that grew with each part could take twice the size of a large reply.
                let sizes = self.queue.range(..count).map(QueuedReply::bytes);
                self.output.reserve(sizes.filter(|bytes| *bytes < OUTPUT_REUSE_BYTES_MAX).sum());
            }
            for entry in self.queue.drain(..count) {
                let QueuedReply::Ready { reply, tracked, .. } = entry else {
                    unreachable!("the reply is complete")
                };
                self.first += 1;
                self.tracked -= u32::from(tracked);
                self.queued_bytes -= reply.len();
                if reply.len() < OUTPUT_REUSE_BYTES_MAX {
                    self.output.extend_from_slice(&reply);
                } else {
                    self.shared.push_buffer(&mut self.output, reply.into_vec());
                }
            }
        }
        if self.queue.is_empty() {
            self.reroute.clear();
        }
    }

    /// The number of queue entries that make up the first reply, if it is complete.
    fn complete_len(&self) -> Option<usize> {
        for (at, entry) in self.queue.iter().enumerate() {
            match entry {
                QueuedReply::Pending { .. } => return None,
                QueuedReply::Ready { continues: true, .. } => {}
                QueuedReply::Ready { .. } => return Some(at + 1),
            }
        }
        None
    }
}

/// The push that invalidates all keys.
const INVALIDATE_ALL: &[u8] = b">2\r\n$10\r\ninvalidate\r\n_\r\n";

impl QueuedReply {
    /// The heap memory that this entry uses.
    pub(super) fn bytes(&self) -> usize {
        match self {
            QueuedReply::Pending { pushes, .. } => pushes.capacity(),
            QueuedReply::Ready { reply, .. } if reply.spilled() => reply.capacity(),
            QueuedReply::Ready { .. } => 0,
        }
    }

    pub(super) fn is_tracked(&self) -> bool {
        matches!(self, QueuedReply::Pending { tracked: true, .. } | QueuedReply::Ready { tracked: true, .. })
    }

    pub(super) fn set_tracked(&mut self, on: bool) {
        let (QueuedReply::Pending { tracked, .. } | QueuedReply::Ready { tracked, .. }) = self;
        *tracked = on;
    }

    fn set_continues(&mut self, on: bool) {
        let (QueuedReply::Pending { continues, .. } | QueuedReply::Ready { continues, .. }) = self;
        *continues = on;
    }

    /// Appends pushes to the reply. Returns the growth of `queued_bytes`, which is 0 for a pending reply.
    pub(super) fn append(&mut self, bytes: &[u8]) -> usize {
        match self {
            // One FLUSHDB causes this invalidation once for each shard. No other push may be deduplicated.
            QueuedReply::Pending { pushes, .. } if pushes == bytes && bytes == INVALIDATE_ALL => 0,
            QueuedReply::Pending { pushes, .. } => {
                pushes.extend_from_slice(bytes);
                0
            }
            QueuedReply::Ready { reply, .. } => {
                reply.extend(bytes);
                bytes.len()
            }
        }
    }
}
