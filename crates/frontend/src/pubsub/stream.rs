//! The stream of messages that one incarnation of a node has published, as far as this node has received it.
//! The newest messages are kept, so that they can be sent to a node that lacks them.

use base::codec::Encode;
use base::{Duration, Time};
use bytes::Bytes;
use env::wire::broadcast::BroadcastRequest;
use env::wire::relay::{MESSAGE_TIMEOUT, Position};
use shard::keyspace_events::CHANNEL_PREFIXES;
use std::collections::VecDeque;

/// How long a message is kept: longer than any node waits for a message.
const KEPT_FOR: Duration = MESSAGE_TIMEOUT.saturating_mul(2);

/// The memory that a kept message takes besides its bytes.
const MESSAGE_OVERHEAD_BYTES: usize = 64;

/// A batch ends with the message that brings it to this size.
const BATCH_BYTES: usize = 1 << 20;

/// Which subscribers may have missed a message: those that subscribed at or before the given time. The first
/// element applies to PUBLISH messages, and the second to keyspace events.
pub(super) type Missed = [Option<Time>; 2];

/// The index of keyspace events in `Missed` and in `Position::newest`.
pub(super) const EVENTS: usize = 1;

/// The messages of one incarnation of one node.
#[derive(Debug)]
pub(super) struct Stream {
    /// The stream's id. It is random, since a node that starts from an old directory repeats an incarnation.
    pub(super) id: u64,
    /// The origin's incarnation; 0 until a `Position` has named it.
    pub(super) incarnation: u64,
    /// The origin's incarnations from this number up to `incarnation`, exclusive, have published nothing.
    pub(super) silent_since: Option<u64>,
    began: Time,
    last: u64,
    newest: [(u64, Time); 2],
    has_ended: bool,
    /// Consecutive messages up to `last`, encoded, with the times of their arrival.
    kept: VecDeque<(Time, Bytes)>,
    kept_bytes: usize,
}

/// The latest local time at which an event can have happened, given its `age` by another node's clock.
pub(super) fn latest_time(now: Time, age: Duration) -> Time {
    // The clocks may run at different rates.
    now - (age - age / 8)
}

impl Stream {
    pub(super) fn new(id: u64, incarnation: u64, began: Time) -> Self {
        let (newest, kept) = ([(0, began); 2], VecDeque::new());
        Self {
            id,
            incarnation,
            silent_since: None,
            began,
            last: 0,
            newest,
            has_ended: false,
            kept,
            kept_bytes: 0,
        }
    }

    /// The number of the last message.
    pub(super) fn last(&self) -> u64 {
        self.last
    }

    /// Whether the origin has announced that no message follows.
    pub(super) fn has_ended(&self) -> bool {
        self.has_ended
    }

    /// Appends message `number`, and drops the oldest messages beyond `bytes_max`.
    pub(super) fn push(&mut self, now: Time, number: u64, message: &BroadcastRequest, bytes_max: usize) {
        let (kind, bytes) = match message {
            BroadcastRequest::Publish { sharded, channel, message } => {
                let is_event = !sharded && CHANNEL_PREFIXES.iter().any(|prefix| channel.starts_with(prefix));
                (Some(usize::from(is_event)), channel.len() + message.len())
            }
            BroadcastRequest::EventsLost => (Some(EVENTS), 0),
            _ => (None, 0),
        };
        if let Some(kind) = kind {
            self.newest[kind] = (number, now);
        }
        let is_kept = bytes < bytes_max;
        if !is_kept || number != self.last + 1 {
            self.trim(now, 0);
        }
        (self.last, self.has_ended) = (number, *message == BroadcastRequest::End);
        if is_kept {
            // A copy, because the original may keep a whole frame alive.
            let encoded = message.to_bytes();
            self.kept_bytes += encoded.len() + MESSAGE_OVERHEAD_BYTES;
            self.kept.push_back((now, encoded));
            self.trim(now, bytes_max);
        }
    }

    /// Drops the messages that are too old, and the oldest messages beyond `bytes_max`.
    pub(super) fn trim(&mut self, now: Time, bytes_max: usize) {
        while let Some((at, message)) = self.kept.front()
            && (self.kept_bytes > bytes_max || now.since(*at) > KEPT_FOR)
        {
            self.kept_bytes -= message.len() + MESSAGE_OVERHEAD_BYTES;
            self.kept.pop_front();
        }
        if self.kept.is_empty() {
            self.kept.shrink_to_fit();
        }
    }

    /// A batch of the messages that follow number `after`. Empty if message `after + 1` is no longer kept.
    pub(super) fn messages_after(&self, after: u64) -> Vec<Bytes> {
        let count = usize::try_from(self.last.saturating_sub(after)).unwrap_or(usize::MAX);
        let Some(first) = self.kept.len().checked_sub(count) else { return Vec::new() };
        let mut bytes = 0;
        let fits = |message: &Bytes| {
            let before = bytes;
            bytes += message.len();
            before < BATCH_BYTES
        };
        self.kept.range(first..).map(|(_, message)| message.clone()).take_while(fits).collect()
    }

    /// The stream's current position, as it is sent to peers.
    pub(super) fn position(&self, now: Time) -> Position {
        Position {
            id: self.id,
            incarnation: self.incarnation,
            age: now.since(self.began),
            last: self.last,
            newest: self.newest.map(|(number, at)| (number, now.since(at))),
            has_ended: self.has_ended,
            silent_since: self.silent_since,
        }
    }

    /// Skips the missing messages up to `position`, and returns which subscribers may have missed one.
    pub(super) fn skip_to(&mut self, now: Time, position: &Position) -> Missed {
        if position.last <= self.last {
            return [None; 2];
        }
        self.newest = position.newest.map(|(number, age)| (number, latest_time(now, age)));
        let missed = self.newest.map(|(number, at)| (number > self.last).then_some(at));
        (self.last, self.has_ended) = (position.last, position.has_ended);
        self.trim(now, 0);
        missed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(channel: &'static str, bytes: usize) -> BroadcastRequest {
        BroadcastRequest::Publish { sharded: false, channel: channel.into(), message: vec![0; bytes].into() }
    }

    #[test]
    fn a_batch_has_no_hole_whatever_was_dropped() {
        let mut stream = Stream::new(1, 1, Time::ZERO);
        (1..=5).for_each(|number| stream.push(Time::ZERO, number, &message("c", 200), 1000));
        assert_eq!([1, 2, 4, 5, 6].map(|after| stream.messages_after(after).len()), [0, 3, 1, 0, 0]);
        stream.push(Time::ZERO, 6, &message("c", 2000), 1000);
        stream.push(Time::ZERO, 7, &message("c", 1), 1000);
        assert_eq!([4, 5, 6].map(|after| stream.messages_after(after).len()), [0, 0, 1]);
        stream.trim(Time::from_millis(10_001), 1000);
        assert_eq!((stream.messages_after(6).len(), stream.kept_bytes), (0, 0));
    }

    #[test]
    fn skipping_reports_only_the_kinds_that_are_lost() {
        let (mut origin, mut copy) = (Stream::new(1, 1, Time::ZERO), Stream::new(1, 1, Time::ZERO));
        origin.push(Time::ZERO, 1, &message("news", 1), 0);
        copy.push(Time::ZERO, 1, &message("news", 1), 0);
        origin.push(Time::from_millis(200), 2, &message("__keyevent@0__:set", 1), 0);
        let (now, position) = (Time::from_millis(1000), origin.position(Time::from_millis(1000)));
        assert_eq!(copy.skip_to(now, &position), [None, Some(Time::from_millis(300))]);
        assert_eq!((copy.last(), copy.skip_to(now, &position)), (2, [None; 2]));
    }
}
