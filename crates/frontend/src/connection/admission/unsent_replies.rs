//! Under a memory cap, reads also wait while the replies of earlier ones wait for their clients, who may read
//! more slowly than the node answers (`docs/decisions/0060-large-requests.md`).
//!
//! From a third of the window on, a connection's reads wait for its own output, and slow clients queue apart.
//! They may fill two thirds, so that the others' reads go on.

use crate::connection::{Client, Connections};
use crate::frontend::Frontend;
use base::{Duration, Time};
use env::api::ClientId;
use env::request::ConnectionId;
use std::collections::BTreeMap;

const WINDOWS_PER_CAP: u64 = 6;

/// While memory is short, a connection may have this part of the window before its next read.
const SHARES_PER_WINDOW: u64 = 128;

/// A client is slow if a reply waits this long for its socket.
const SLOW_AFTER: Duration = Duration::from_millis(500);

/// It then counts as slow for this long, since an empty socket takes megabytes at once.
const SLOW_FOR: Duration = Duration::from_secs(60);

/// A client whose socket has taken nothing for this long stops nobody. A socket makes room in large steps.
const STALL_TIMEOUT: Duration = Duration::from_secs(10);

/// While the window is full, a read of this size waits for its turn, and a smaller one until it is below that
/// together with its connection's output. It is also the estimate for a range of a large value.
pub(super) const WAITING_BYTES_MIN: u64 = 32 << 10;

/// How a client has taken its large replies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Pace {
    #[default]
    Unknown,
    Fast,
    /// It was last seen to be slow at this time.
    Slow(Time),
}

/// The replies of large reads that haven't reached their sockets.
#[derive(Debug, Default)]
pub(super) struct UnsentReplies {
    clients: BTreeMap<ClientId, Output>,
    /// Their size at the last count, and that of the replies since.
    totals: Totals,
    window_bytes: u64,
    /// Whether they must be counted again: no input follows if the sockets take all that a flush has sent.
    is_count_due: bool,
}

#[derive(Debug, Default)]
struct Totals {
    bytes: u64,
    /// The part that fills the window.
    counted_bytes: u64,
    /// The part of that whose clients aren't known to be fast.
    slow_bytes: u64,
    /// The part of `counted_bytes` that was far above its guess, and couldn't be dropped.
    unexpected_bytes: u64,
    /// The size of those that had outlasted a flush at the last count.
    waiting_bytes: u64,
}

/// A client's unsent replies.
#[derive(Clone, Copy, Debug)]
struct Output {
    read_at: Time,
    /// Their size after that last read. It counts to the end, since a buffer is freed only as a whole.
    held_bytes: u64,
    /// The part of that which was far above its guess.
    unexpected_bytes: u64,
    /// Their size at the last count.
    bytes: u64,
    changed_at: Time,
}

impl Totals {
    fn add(&mut self, bytes: u64, counted_bytes: u64, pace: Pace) {
        self.bytes += bytes;
        self.counted_bytes += counted_bytes;
        self.slow_bytes += if pace == Pace::Fast { 0 } else { counted_bytes };
    }
}

impl UnsentReplies {
    /// Counts a reply, or a part of a large pipeline's.
    pub(super) fn add(&mut self, client: &Client, bytes: u64, now: Time) {
        let unsent = client.unsent_bytes() as u64;
        let unexpected_bytes = self.clients.get(&client.id).map_or(0, |it| it.unexpected_bytes.min(unsent));
        let output =
            Output { read_at: now, held_bytes: unsent, unexpected_bytes, bytes: unsent, changed_at: now };
        self.clients.insert(client.id, output);
        self.totals.add(bytes, bytes, client.share.pace);
    }

    /// The same for one that is far above its guess.
    pub(super) fn add_unexpected(&mut self, client: &Client, bytes: u64, now: Time) {
        self.add(client, bytes, now);
        self.clients.entry(client.id).and_modify(|it| it.unexpected_bytes += bytes);
        self.totals.unexpected_bytes += bytes;
    }

    /// Whether there is a memory cap.
    pub(super) fn has_window(&self) -> bool {
        self.window_bytes != u64::MAX
    }

    pub(super) fn record_output(&mut self) {
        self.is_count_due = self.is_full_for_slow_clients();
    }

    pub(super) fn is_count_due(&self) -> bool {
        self.is_count_due
    }

    #[inline]
    pub(super) fn is_full_for_slow_clients(&self) -> bool {
        self.totals.counted_bytes > self.window_bytes || self.totals.slow_bytes > self.window_bytes / 3 * 2
    }

    /// Whether the large reads of fast clients must wait too.
    #[inline]
    pub(super) fn is_full(&self) -> bool {
        let Totals { counted_bytes, slow_bytes, unexpected_bytes, .. } = self.totals;
        let window = self.window_bytes;
        // Clients that turn out to be slow may hold more than their part. The others keep theirs for a while,
        // and whatever a wrong guess has let in: it could stop them for minutes.
        counted_bytes > window
            && (counted_bytes - slow_bytes > window / 3 || counted_bytes - unexpected_bytes > window / 2 * 3)
    }

    /// Whether a read of this size queues with those of slow clients.
    pub(super) fn is_slow_read(&self, pace: Pace, bytes: u64) -> bool {
        self.is_memory_short()
            && match pace {
                Pace::Unknown => {
                    bytes > self.share_bytes() || self.totals.unexpected_bytes > self.window_bytes / 2
                }
                Pace::Fast => false,
                Pace::Slow(_) => true,
            }
    }

    #[inline]
    pub(super) fn is_memory_short(&self) -> bool {
        self.totals.bytes > self.window_bytes / 3
    }

    pub(super) fn share_bytes(&self) -> u64 {
        self.window_bytes / SHARES_PER_WINDOW
    }

    /// Whether replies pile up, and one of this size would take a client over its share.
    pub(super) fn is_too_much(&self, client: &Client, bytes: u64) -> bool {
        let (unsent, window) = (client.unsent_bytes() as u64, self.window_bytes);
        // Many replies can also come between two counts.
        let is_burst = unsent > window / 2 || self.totals.unexpected_bytes > window;
        (self.totals.waiting_bytes > window / 3 || is_burst) && unsent + bytes > self.share_bytes()
    }
}

impl Client {
    /// The size of the replies that can leave before its next read, with those that are pending.
    fn earlier_reply_bytes(&self) -> u64 {
        // The replies behind a read that is repeated can't.
        let unsent = if self.reroute.has_backlog() { self.output_bytes() } else { self.unsent_bytes() };
        unsent as u64 + self.share.large_reads.pending_bytes()
    }
}

impl Connections {
    /// Whether a connection that was stopped for its own output must still wait.
    #[inline]
    pub(in crate::connection) fn awaits_output(&mut self, connection: ConnectionId) -> bool {
        let Some(client) = self.clients[connection.index()].as_deref_mut() else { return false };
        let bytes = client.earlier_reply_bytes();
        client.share.awaited_output_bytes.take_if(|awaited| bytes <= *awaited);
        client.share.awaited_output_bytes.is_some()
    }
}

impl Frontend<'_> {
    /// Stops a connection at a read, if it has its share of replies and memory is short. Returns whether so.
    pub(super) fn await_share_of_output(&mut self, connection: ConnectionId) -> bool {
        let replies = &self.connections.admission.unsent_replies;
        replies.is_memory_short() && self.await_output(connection, replies.share_bytes())
    }

    /// The same if it has more than `bytes` of them.
    pub(super) fn await_output(&mut self, connection: ConnectionId, bytes: u64) -> bool {
        let Some(client) = self.connections.get(connection).filter(|it| it.earlier_reply_bytes() > bytes)
        else {
            return false;
        };
        base::mark!("read_waits_for_own_output");
        client.share.awaited_output_bytes = Some(bytes);
        self.stop_reading(connection);
        true
    }

    /// Stops counting the replies that have been sent, and learns their clients' pace.
    pub(in crate::connection) fn count_unsent_replies(&mut self) {
        let window = self.window_of_cap(WINDOWS_PER_CAP).unwrap_or(u64::MAX);
        let Connections { clients, by_id, admission, now, .. } = &mut *self.connections;
        let (replies, mut totals) = (&mut admission.unsent_replies, Totals::default());
        replies.clients.retain(|id, output| {
            let client = by_id.get(id).and_then(|connection| clients[connection.index()].as_deref_mut());
            let Some(client) = client else { return false };
            let is_behind_repeat = client.reroute.has_backlog() && client.output_bytes() == 0;
            let (bytes, pace) = (client.unsent_bytes() as u64, &mut client.share.pace);
            if bytes == 0 {
                if !matches!(*pace, Pace::Slow(at) if now.since(at) < SLOW_FOR) {
                    *pace = Pace::Fast;
                }
                return false;
            }
            if now.since(output.read_at) >= SLOW_AFTER {
                *pace = Pace::Slow(*now);
            }
            if bytes != output.bytes {
                (output.bytes, output.changed_at) = (bytes, *now);
            }
            let held = bytes.max(output.held_bytes);
            // Replies that wait behind a repeated read must not keep that read waiting.
            let is_stalled = is_behind_repeat || now.since(output.changed_at) >= STALL_TIMEOUT;
            // One slow client stops nobody.
            let counted = if is_stalled { 0 } else { held.min(window / 2) };
            totals.add(held, counted, *pace);
            totals.unexpected_bytes += counted.saturating_sub(held.saturating_sub(output.unexpected_bytes));
            totals.waiting_bytes += if bytes > client.output.len() as u64 { held } else { 0 };
            true
        });
        (replies.totals, replies.window_bytes, replies.is_count_due) = (totals, window, false);
    }
}
