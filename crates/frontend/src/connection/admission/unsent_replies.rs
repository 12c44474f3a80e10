//! Under a memory cap, large reads also wait while the replies of earlier ones wait for their clients, who
//! may read more slowly than the node answers (`docs/decisions/0060-large-requests.md`).

use crate::connection::Connections;
use crate::frontend::Frontend;
use base::{Duration, Time};
use env::api::ClientId;
use std::collections::BTreeMap;

const WINDOWS_PER_CAP: u64 = 8;

/// A reply counts only this long, so that clients which don't read stop nobody for good.
const TIMEOUT: Duration = Duration::from_secs(2);

/// While the window is full, a read waits from this size on, together with its connection's output. That is
/// also the estimate for a range of a large value, whose reply may be far longer.
pub(super) const WAITING_BYTES_MIN: u64 = 32 << 10;

/// The replies of large reads that haven't reached their sockets.
#[derive(Debug, Default)]
pub(super) struct UnsentReplies {
    /// When each client got its last one.
    clients: BTreeMap<ClientId, Time>,
    /// Their size at the last count, and that of the replies since.
    bytes: u64,
    window_bytes: u64,
    /// Whether they must be counted again: no input follows if the sockets take all that a flush has sent.
    is_count_due: bool,
}

impl UnsentReplies {
    /// Counts a reply, or a part of a large pipeline's.
    pub(super) fn add(&mut self, client: ClientId, bytes: u64, now: Time) {
        self.clients.insert(client, now);
        self.bytes += bytes;
    }

    pub(super) fn record_output(&mut self) {
        self.is_count_due = self.is_full();
    }

    pub(super) fn is_count_due(&self) -> bool {
        self.is_count_due
    }

    #[inline]
    pub(super) fn is_full(&self) -> bool {
        self.bytes > 0 && self.bytes >= self.window_bytes
    }
}

impl Frontend<'_> {
    /// Stops counting the replies that have been sent.
    pub(in crate::connection) fn count_unsent_replies(&mut self) {
        let config = self.env.config();
        let of_cap = config.memory_cap_bytes.map(|cap| cap / WINDOWS_PER_CAP);
        let window = config.reply_window_bytes.or(of_cap).unwrap_or(u64::MAX);
        let Connections { clients, by_id, admission, now, .. } = &mut *self.connections;
        let (replies, mut total) = (&mut admission.unsent_replies, 0);
        replies.clients.retain(|id, since| {
            let client = by_id.get(id).and_then(|connection| clients[connection.index()].as_deref());
            let bytes =
                client.filter(|_| now.since(*since) < TIMEOUT).map_or(0, |it| it.unsent_bytes() as u64);
            // One slow client stops nobody.
            total += bytes.min(window / 2);
            bytes > 0
        });
        (replies.bytes, replies.window_bytes, replies.is_count_due) = (total, window, false);
    }
}
