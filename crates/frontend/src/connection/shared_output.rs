//! Output that isn't copied into its client's buffer: a large reply, or a message to many subscribers. All
//! subscribers share one buffer, so the message's memory doesn't grow with their number.

use super::{Connections, mark_dirty};
use bytes::Bytes;
use env::request::ConnectionId;
use std::collections::VecDeque;

/// A client's output that precedes `Client::output`, and the accounts of the buffers that the driver still
/// holds.
#[derive(Debug, Default)]
pub(super) struct SharedOutput {
    /// The buffers of output for the next flush, and their total size.
    pieces: Vec<Bytes>,
    piece_bytes: usize,
    /// The bytes of all output that has gone to the driver.
    flushed_bytes: u64,
    /// Where each shared message ends in the client's output, and its size.
    messages: VecDeque<(u64, usize)>,
    message_bytes: usize,
    /// Where each of the client's own large buffers ends in its output, and its capacity. The driver frees a
    /// buffer only once its socket has taken all of it.
    buffers: VecDeque<(u64, usize)>,
    buffer_bytes: usize,
}

impl SharedOutput {
    /// The size of the output that waits here for the next flush.
    #[inline]
    pub(super) fn piece_bytes(&self) -> usize {
        self.piece_bytes
    }

    /// The size of the shared messages among the client's unsent output.
    pub(super) fn message_bytes(&self) -> usize {
        self.message_bytes
    }

    /// Takes the queued buffers for the driver. `own_bytes` is the size of `Client::output`, which follows
    /// them.
    #[inline]
    pub(super) fn take_pieces(&mut self, own_bytes: usize) -> Vec<Bytes> {
        self.flushed_bytes += (std::mem::take(&mut self.piece_bytes) + own_bytes) as u64;
        std::mem::take(&mut self.pieces)
    }

    /// Records that the last output that has gone to the driver is in a large buffer of this capacity.
    pub(super) fn record_buffer(&mut self, capacity: usize) {
        self.buffers.push_back((self.flushed_bytes, capacity));
        self.buffer_bytes += capacity;
    }

    /// The memory of the output that the driver holds, if `backlog` bytes of it are unsent.
    pub(super) fn driver_bytes(&self, backlog: usize) -> usize {
        if backlog == 0 { 0 } else { backlog.max(self.buffer_bytes + self.message_bytes) }
    }

    /// Forgets the messages and buffers that the socket has taken, given `backlog` unsent bytes.
    pub(super) fn forget_sent(&mut self, backlog: usize) {
        let sent = self.flushed_bytes.saturating_sub(backlog as u64);
        while let Some((_, bytes)) = self.messages.pop_front_if(|(end, _)| *end <= sent) {
            self.message_bytes -= bytes;
        }
        while let Some((_, bytes)) = self.buffers.pop_front_if(|(end, _)| *end <= sent) {
            self.buffer_bytes -= bytes;
        }
    }

    /// Appends a large reply to the client's `output` without copying the reply.
    pub(super) fn push_buffer(&mut self, output: &mut Vec<u8>, reply: Vec<u8>) {
        let capacity = reply.capacity();
        let end = self.push_after(output, reply.into());
        self.buffers.push_back((end, capacity));
        self.buffer_bytes += capacity;
    }

    /// Queues the client's `output` and then `piece`. Returns where the piece ends in the client's output.
    fn push_after(&mut self, output: &mut Vec<u8>, piece: Bytes) -> u64 {
        if !output.is_empty() {
            self.push(super::output::take_output(output));
        }
        self.push(piece);
        self.flushed_bytes + self.piece_bytes as u64
    }

    fn push(&mut self, piece: Bytes) {
        self.piece_bytes += piece.len();
        self.pieces.push(piece);
    }
}

impl Connections {
    /// Makes a message's encoding a buffer that clients can share.
    pub(crate) fn share_message(&mut self, encoded: Vec<u8>) -> Bytes {
        let message = Bytes::from(encoded.into_boxed_slice());
        self.memory.unchecked_bytes += message.len() as u64;
        // Freeing sent messages only when the vector is full takes amortized constant time per message.
        if self.shared_messages.len() == self.shared_messages.capacity() {
            self.free_sent_messages();
            self.shared_messages.reserve(self.shared_messages.len());
        }
        self.shared_messages.push(message.clone());
        message
    }

    /// Frees the shared messages that have been sent to all their receivers.
    pub(super) fn free_sent_messages(&mut self) {
        self.shared_messages.retain(|message| !message.is_unique());
    }

    /// The size of the shared messages that aren't freed yet.
    pub(super) fn shared_message_bytes(&self) -> u64 {
        self.shared_messages.iter().map(|message| message.len() as u64).sum()
    }

    /// Pushes a shared message after all tracked replies. The message is copied only if it must wait.
    pub(crate) fn push_shared(&mut self, connection: ConnectionId, message: &Bytes) {
        let Some(client) = self.clients[connection.index()].as_deref_mut() else { return };
        if client.has_tracked_in_flight() || client.held_pushes.is_some() {
            return self.push_after_tracked(connection, |out| out.extend_from_slice(message));
        }
        let shared = &mut client.shared;
        shared.forget_sent(client.backlog);
        let end = shared.push_after(&mut client.output, message.clone());
        shared.messages.push_back((end, message.len()));
        shared.message_bytes += message.len();
        mark_dirty(&mut self.dirty, client, connection);
    }
}
