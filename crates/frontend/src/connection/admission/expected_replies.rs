//! The size that a gateway expects of a connection's pending replies. Its local replicas tell the size of the
//! values that they have. Any other reply is guessed to resemble the connection's last ones.

use super::dropped_replies::GuessedShards;
use crate::connection::{Client, QueuedReply};
use crate::frontend::Frontend;
use base::Time;
use command::{Scope, Spec};
use env::request::ConnectionId;
use multiraft::{ReadSize, returns_values};

/// One round of replies divides the guess by at most this, because they may have been errors.
const GUESS_DECAY_MAX: u64 = 8;

/// What a gateway knows about the sizes of one connection's replies.
#[derive(Debug, Default)]
pub(super) struct ExpectedReplies {
    /// The replies of the commands that are queued for an EXEC.
    pub(super) queued: ReadSize,
    pub(super) pending: Option<Pending>,
    /// The number of values in the pending or the last replies, and the bytes that have arrived of them.
    values: u64,
    arrived_bytes: u64,
    /// The guess for each of those values. Before any reply, callers pass the `first` guess.
    guess_bytes: Option<u64>,
    /// The size of the reply that was dropped last, until a read is dispatched again.
    dropped_bytes: u64,
}

/// A connection's pending replies whose size its arguments don't limit.
#[derive(Debug, Default)]
pub(super) struct Pending {
    pub(super) bytes: u64,
    /// Whether one of them waits for the disk.
    pub(super) is_cold: bool,
    /// When the last of them was dispatched, and the sequence number behind it.
    pub(super) since: Time,
    end: u64,
    pub(super) guessed: GuessedShards,
}

impl ExpectedReplies {
    #[inline]
    pub(super) fn pending_bytes(&self) -> u64 {
        self.pending.as_ref().map_or(0, |pending| pending.bytes)
    }

    /// The expected size of a further reply. Unknown values probably resemble its known ones.
    pub(super) fn bytes_of(&self, size: ReadSize, first: u64) -> u64 {
        let guess = self.guess_bytes(first);
        let each = size.bytes.checked_div(size.known_keys).unwrap_or(guess);
        (size.bytes + size.range_bytes_beyond(guess) + size.unknown_keys * each).max(self.dropped_bytes)
    }

    /// Whether a reply of this size takes the pending ones to twice their expected size, and `margin` beyond.
    pub(super) fn is_unexpected(&self, bytes: u64, margin: u64) -> bool {
        self.arrived_bytes + bytes > 2 * self.pending_bytes() + margin
    }

    /// Expects at least this size of the next reply, so that it isn't dropped again, and of the next guess.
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

    /// Counts a reply that has come after its command's dispatch, or a part of one.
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

impl Frontend<'_> {
    /// The values that a command returns, as far as this node knows them. Any other command whose arguments
    /// don't limit its reply, such as a script, a search or `LPOP`, counts as one unknown value.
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
        let command = client.and_then(|it| self.invocation_in(it.database(), it.protocol(), spec, args).ok());
        command.map(|command| self.raft.estimate_read(&command)).unwrap_or_default()
    }
}
