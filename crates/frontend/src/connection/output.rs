//! Flushes output to the driver, and disconnects clients that exceed their output buffer limits.

use super::Connections;
use base::Outbox;
use bytes::Bytes;
use env::api::{Effect, OutputLimits};

/// An output buffer with less content than this is reused for the next replies. A larger buffer is moved to
/// the driver instead of being copied.
pub(super) const OUTPUT_REUSE_BYTES_MAX: usize = 64 << 10;

/// One flush copies at most this much output, and moves the remaining buffers. Copying the output of
/// thousands of clients would double its memory.
const COPIED_BYTES_MAX: u64 = 2 << 20;

impl Connections {
    /// Schedules the clients that are over their soft limit for another check, and frees the shared messages
    /// that were sent.
    pub(crate) fn tick_output(&mut self) {
        self.free_sent_messages();
        for connection in std::mem::take(&mut self.over_soft) {
            self.touch(connection);
        }
    }

    /// Hands all output to the driver, and returns the number of bytes.
    pub(crate) fn flush(
        &mut self,
        output_bytes_max: usize,
        limits: &OutputLimits,
        next_grant_request: u64,
        out: &mut Outbox<Effect>,
    ) -> u64 {
        let now = self.now;
        let mut sent = 0;
        for connection in std::mem::take(&mut self.dirty) {
            let Some(client) = self.clients[connection.index()].as_deref_mut() else { continue };
            client.dirty = false;
            client.bound_failure();
            client.grant_min(next_grant_request);
            let limit = match (client.is_replica, client.subscribed) {
                (true, _) => &limits.replica,
                (false, true) => &limits.pubsub,
                (false, false) => &limits.normal,
            };
            let unsent = client.output_bytes();
            if limit.soft_bytes > 0 && unsent > limit.soft_bytes {
                client.soft_since.get_or_insert(now);
                self.over_soft.insert(connection);
            } else {
                client.soft_since = None;
            }
            let soft_expired = client.soft_since.is_some_and(|since| now.since(since) > limit.soft_time);
            let overfull =
                client.is_evicted || soft_expired || (limit.hard_bytes > 0 && unsent > limit.hard_bytes);
            if overfull {
                // The connection is about to close, so free its unread output.
                (client.output, client.shared) = Default::default();
            }
            let length = client.shared.piece_bytes() + client.output.len();
            if length > 0 {
                sent += length as u64;
                let before = if client.backlog > 0 { client.oversized_bytes } else { 0 };
                client.oversized_bytes = if length > output_bytes_max { length.max(before) } else { before };
                client.shared.forget_sent(client.backlog);
                for bytes in client.shared.take_pieces(client.output.len()) {
                    out.push(Effect::Send { client: client.id, bytes });
                }
                if client.output.len() >= OUTPUT_REUSE_BYTES_MAX
                    || sent > COPIED_BYTES_MAX && !client.output.is_empty()
                {
                    client.shared.record_buffer(client.output.capacity());
                    let bytes = Bytes::from(std::mem::take(&mut client.output));
                    out.push(Effect::Send { client: client.id, bytes });
                } else if !client.output.is_empty() {
                    out.push(Effect::Send { client: client.id, bytes: take_output(&mut client.output) });
                }
                if client.throttled {
                    self.resumable.push(connection);
                }
            }
            let overfull = overfull || client.backlog > output_bytes_max + client.oversized_bytes;
            if overfull {
                client.closing = true;
                out.push(Effect::Abort { client: client.id });
            } else if client.is_done() && self.is_closing {
                out.push(Effect::Close { client: client.id });
            } else if client.is_done() {
                out.push(Effect::Finish { client: client.id });
            }
        }
        self.admission.end_flush(now, sent > 0);
        self.memory.unchecked_bytes += sent;
        sent
    }
}

/// Takes the output for the driver. Small output is copied, so that the buffer keeps its capacity for reuse.
/// Large output is moved.
pub(super) fn take_output(output: &mut Vec<u8>) -> Bytes {
    if output.len() < OUTPUT_REUSE_BYTES_MAX {
        let bytes = Bytes::copy_from_slice(output);
        output.clear();
        bytes
    } else {
        Bytes::from(std::mem::take(output))
    }
}
