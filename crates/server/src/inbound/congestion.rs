//! Tells a congested link from a silent peer.
//!
//! A peer writes whole frames. So an incomplete frame shows that more data is on its way, and that the
//! heartbeats are queued behind that data. Pauses are normal then: TCP pauses for a round trip during slow
//! start, and for several round trips after the packet losses that end slow start.

use base::{Duration, Time};

/// A pause within a frame counts as congestion for this long. If the peer is really cut off during a frame,
/// its failure is detected that much later.
const PAUSE_MAX: Duration = Duration::from_secs(3);

/// Heartbeats count as delayed once every read has ended within a frame for this long. On a link that keeps
/// up, a read soon ends at a frame boundary.
const BACKLOG_TIME_MIN: Duration = Duration::from_millis(40);

/// The recent reads of one connection.
#[derive(Debug, Default)]
pub(super) struct Congestion {
    read_at: Time,
    /// The time since which every read has ended in the middle of a frame.
    backlog_since: Option<Time>,
}

impl Congestion {
    pub(super) fn record_read(&mut self, now: Time, is_within_frame: bool) {
        self.read_at = now;
        self.backlog_since = is_within_frame.then(|| self.backlog_since.unwrap_or(now));
    }

    /// Whether data is on its way.
    pub(super) fn expects_data(&self, now: Time) -> bool {
        self.backlog_since.is_some() && now.since(self.read_at) < PAUSE_MAX
    }

    /// Whether reads have ended in the middle of a frame for long enough to delay heartbeats.
    pub(super) fn delays_heartbeats(&self, now: Time) -> bool {
        self.backlog_since.is_some_and(|since| now.since(since) >= BACKLOG_TIME_MIN)
    }
}
