//! Estimates the size of a connection's pending replies. The gateway's local replicas give the size of the
//! values that they hold. Any other reply is assumed to resemble the connection's previous replies.

use super::Admitter;
use super::dropped_replies::GuessedShards;
use crate::connection::{Client, QueuedReply};
use crate::databases::invocation_in;
use base::Time;
use command::{Scope, Spec};
use env::request::ConnectionId;
use multiraft::{ReadSize, returns_values};

/// One round of replies lowers the guess by at most this factor, because the replies may have been errors.
const GUESS_DECAY_MAX: u64 = 8;

/// What a gateway knows about the sizes of one connection's replies.
#[derive(Debug, Default)]
pub(super) struct ExpectedReplies {
    /// The estimated replies of the commands that are queued for EXEC.
    pub(super) queued: ReadSize,
    pub(super) pending: Option<Pending>,
    /// The number of values in the pending replies (or in the last ones), and the bytes received for them.
    values: u64,
    arrived_bytes: u64,
    /// The guessed size of a value whose size is unknown. While this is `None`, the caller's `first` is used.
    guess_bytes: Option<u64>,
    /// The size of the largest dropped reply, until the next read is dispatched.
    dropped_bytes: u64,
}

/// A connection's pending replies whose size isn't bounded by their commands' arguments.
#[derive(Debug, Default)]
pub(super) struct Pending {
    pub(super) bytes: u64,
    /// Whether one of the replies waits for the disk.
    pub(super) is_cold: bool,
    /// When the last of the commands was dispatched, and the sequence number that follows that command.
    pub(super) since: Time,
    end: u64,
    pub(super) guessed: GuessedShards,
}

impl ExpectedReplies {
    #[inline]
    pub(super) fn pending_bytes(&self) -> u64 {
        self.pending.as_ref().map_or(0, |pending| pending.bytes)
    }

    /// The expected size of one more reply. Its unknown values are assumed to resemble its known values.
    pub(super) fn bytes_of(&self, size: ReadSize, first: u64) -> u64 {
        let guess = self.guess_bytes(first);
        let each = size.bytes.checked_div(size.known_keys).unwrap_or(guess);
        (size.bytes + size.range_bytes_beyond(guess) + size.unknown_keys * each).max(self.dropped_bytes)
    }

    /// Whether a reply of this size takes the pending replies beyond twice their expected size plus `margin`.
    pub(super) fn is_unexpected(&self, bytes: u64, margin: u64) -> bool {
        self.arrived_bytes + bytes > 2 * self.pending_bytes() + margin
    }

    /// Records a dropped reply, and raises the next estimates to its size so that it isn't dropped again.
    pub(super) fn record_dropped(&mut self, bytes: u64) {
        self.dropped_bytes = self.dropped_bytes.max(bytes);
        self.arrived_bytes = self.arrived_bytes.max(bytes * self.values);
    }

    fn guess_bytes(&self, first: u64) -> u64 {
        let former = self.guess_bytes.unwrap_or(first);
        let seen = self.arrived_bytes.checked_div(self.values).filter(|_| self.pending.is_none());
        seen.map_or(former, |seen| seen.max(former / GUESS_DECAY_MAX))
    }
}

impl Client {
    /// Expects a reply of this size to the command that was just dispatched.
    pub(super) fn expect_reply(&mut self, size: ReadSize, first: u64, now: Time) {
        let (end, replies) = (self.next_sequence(), &mut self.share.replies);
        let bytes = replies.bytes_of(size, first);
        if replies.pending.is_none() {
            (replies.guess_bytes, replies.values, replies.arrived_bytes) =
                (Some(replies.guess_bytes(first)), 0, 0);
        }
        (replies.values, replies.dropped_bytes) = (replies.values + size.keys(), 0);
        let pending = replies.pending.get_or_insert_default();
        (pending.bytes, pending.since, pending.end) = (pending.bytes + bytes, now, end);
        pending.is_cold |= size.is_cold;
        if let Some(QueuedReply::Pending { group, .. }) = self.queue.back() {
            pending.guessed.add(*group);
        }
    }

    /// Counts a reply, or a part of a reply, that has arrived after its command's dispatch.
    #[inline]
    pub(in crate::connection) fn count_late_reply(&mut self, bytes: usize) {
        self.share.replies.arrived_bytes += bytes as u64;
    }

    /// Forgets the expected replies if all of them have arrived.
    #[inline]
    pub(super) fn forget_arrived_replies(&mut self) {
        self.share.replies.pending.take_if(|pending| {
            let mut entries = self.queue.iter().take(pending.end.saturating_sub(self.first) as usize);
            !entries.any(|entry| matches!(entry, QueuedReply::Pending { .. }))
        });
    }
}

impl Admitter<'_> {
    /// Estimates the values that a command returns, from this node's replicas. Any other command whose
    /// arguments don't bound its reply, such as a script, a search or `LPOP`, counts as one value of unknown
    /// size.
    #[inline]
    pub(super) fn estimate_reply(
        &mut self,
        connection: ConnectionId,
        spec: &'static Spec,
        args: &[&[u8]],
    ) -> ReadSize {
        if !returns_values(spec) || spec.scope != Scope::Keys {
            let is_unknown = matches!(spec.scope, Scope::Keys | Scope::Script | Scope::Cluster)
                && !command::is_bounded(spec, args);
            return ReadSize { unknown_keys: is_unknown.into(), ..ReadSize::default() };
        }
        let client = self.connections.at(connection).filter(|_| spec.accepts_argc(args.len()));
        let command = client
            .and_then(|it| invocation_in(self.env, self.raft, it.database(), it.protocol(), spec, args).ok());
        command.map(|command| self.raft.peeker().estimate_read(&command)).unwrap_or_default()
    }
}
