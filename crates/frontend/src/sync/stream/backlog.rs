//! The backlog: the last bytes of the replication stream, from which a follower continues after its link was
//! interrupted (partial resynchronization).
//!
//! Every snapshot has its own replication id. A follower first gets a private encoding of the changes since
//! its snapshot, and then the shared stream. So the backlog records for each id the offset at which the
//! follower joined the shared stream.
//!
//! Invariant: an id is known only while the stream has carried every change since the id's snapshot.

use super::output::Output;
use crate::sync::needs::Needs;
use base::{Duration, OrdMap, Time};
use std::collections::VecDeque;

/// The most ids that are remembered.
const IDS_MAX: usize = 256;

/// The name of a snapshot and of the stream after it: 40 hexadecimal digits.
pub(in crate::sync) type ReplicationId = Vec<u8>;

#[derive(Debug, Default)]
pub(super) struct Backlog {
    /// The most recent bytes of the stream. They end at the stream's current offset.
    bytes: VecDeque<u8>,
    histories: OrdMap<ReplicationId, History>,
}

/// The stream after one snapshot.
#[derive(Debug)]
struct History {
    /// The offset at which the follower joined the shared stream.
    shared_from: u64,
    /// The optional features that the stream has used since the follower completed its snapshot.
    needs: Needs,
    /// The last time at which a follower was attached, and the stream's offset then.
    attached: (Time, u64),
}

impl Backlog {
    /// Whether any follower may continue.
    pub(super) fn is_needed(&self) -> bool {
        !self.histories.is_empty()
    }

    /// Lets the follower of this id continue from `shared_from` on. `attached` is the present time and
    /// offset.
    pub(super) fn add_history(&mut self, id: ReplicationId, shared_from: u64, attached: (Time, u64)) {
        if self.histories.len() >= IDS_MAX
            && let Some((oldest, _)) = self.histories.iter().min_by_key(|(_, history)| history.attached)
        {
            self.histories.remove(&oldest.clone());
        }
        self.histories.insert(id, History { shared_from, needs: Needs::default(), attached });
    }

    /// Notes that a follower with this id is attached at this time and offset.
    pub(super) fn mark_attached(&mut self, id: &ReplicationId, attached: (Time, u64)) {
        self.histories.get_mut(id).into_iter().for_each(|history| history.attached = attached);
    }

    /// Appends a segment of the stream, and drops the bytes beyond the last `bytes_max`.
    pub(super) fn append(&mut self, output: &Output, bytes_max: usize) {
        self.histories.values_mut().for_each(|history| history.needs.add_all(&output.needs));
        let new = &output.bytes[output.bytes.len().saturating_sub(bytes_max)..];
        self.bytes.drain(..(self.bytes.len() + new.len()).saturating_sub(bytes_max));
        let length = self.bytes.len() + new.len();
        if length > self.bytes.capacity() {
            self.bytes.reserve_exact(length.next_power_of_two().min(bytes_max) - self.bytes.len());
        }
        self.bytes.extend(new);
    }

    /// The bytes from offset `from` to the stream's offset `end`, and the features that they may need. `None`
    /// if the follower of this id must resynchronize in full.
    pub(super) fn since(&self, id: &[u8], from: u64, end: u64) -> Option<([&[u8]; 2], &Needs)> {
        let history = self.histories.get(id).filter(|history| history.shared_from <= from)?;
        let skipped = self.bytes.len().checked_sub(usize::try_from(end.checked_sub(from)?).ok()?)?;
        let (front, back) = self.bytes.as_slices();
        let parts = [&front[skipped.min(front.len())..], &back[skipped.saturating_sub(front.len())..]];
        Some((parts, &history.needs))
    }

    /// Forgets the ids whose followers have been away for `ttl`, or have missed more than the backlog holds.
    pub(super) fn expire(&mut self, (now, end): (Time, u64), ttl: Duration) {
        self.histories.retain(|_, History { attached: (at, offset), .. }| {
            (ttl == Duration::ZERO || now.since(*at) < ttl) && end - *offset <= self.bytes.len() as u64
        });
    }
}
