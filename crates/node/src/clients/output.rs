//! Replies leave for the driver, and who doesn't read them is hung up on.

use super::Clients;
use crate::api::{Effect, OutputLimits};
use base::Outbox;
use bytes::Bytes;

/// Output that is smaller than this keeps its allocation for the next replies.
const OUTPUT_KEPT_BYTES: usize = 64 << 10;

impl Clients {
    /// Looks again at clients whose output has been waiting.
    pub fn tend_output(&mut self) {
        for slot in std::mem::take(&mut self.over_soft) {
            self.touch(slot);
        }
    }

    /// Hands all waiting output to the driver; answers how many bytes left.
    pub fn flush(&mut self, output_bytes_max: usize, limits: &OutputLimits, out: &mut Outbox<Effect>) -> u64 {
        let now = self.now;
        let mut sent = 0;
        for slot in std::mem::take(&mut self.dirty) {
            let Some(client) = self.slots[slot as usize].as_deref_mut() else { continue };
            client.dirty = false;
            let limit = limits.of(client.listens);
            let waits = client.output_bytes();
            if limit.soft_bytes > 0 && waits > limit.soft_bytes {
                client.soft_since.get_or_insert(now);
                self.over_soft.insert(slot);
            } else {
                client.soft_since = None;
            }
            let long = client.soft_since.is_some_and(|since| now.since(since) > limit.soft_time);
            let overfull = long || (limit.hard_bytes > 0 && waits > limit.hard_bytes);
            if overfull {
                // What it doesn't read is not worth the memory.
                client.output = Vec::new();
            }
            if !client.output.is_empty() {
                sent += client.output.len() as u64;
                let before = if client.backlog > 0 { client.long_bytes } else { 0 };
                let length = client.output.len();
                client.long_bytes = if length > output_bytes_max { length.max(before) } else { before };
                let bytes = take_output(&mut client.output);
                out.push(Effect::Send { client: client.id, bytes });
                if client.stopped {
                    self.resumable.push(slot);
                }
            }
            let overfull = overfull || client.backlog > output_bytes_max + client.long_bytes;
            if overfull || client.is_done() {
                out.push(Effect::Close { client: client.id });
            }
            if overfull {
                client.closing = true;
            }
        }
        sent
    }
}

/// The output as bytes for the driver. Small output is copied out, so that the buffer, grown to what the client needs,
/// serves again; large output is given away whole.
fn take_output(output: &mut Vec<u8>) -> Bytes {
    if output.len() < OUTPUT_KEPT_BYTES {
        let bytes = Bytes::copy_from_slice(output);
        output.clear();
        bytes
    } else {
        Bytes::from(std::mem::take(output))
    }
}
