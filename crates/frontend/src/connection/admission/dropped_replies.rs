//! A gateway guesses the size of a value that it lacks. While replies pile up, it drops one that is far above
//! that guess, and repeats its read in its turn (`docs/decisions/0060-large-requests.md`).
//!
//! Invariant: a shard's reads keep their order. So a reply is dropped only if no later one of its shard was
//! taken, and all later ones are then dropped too. The next guess is at least its size.

use super::Admission;
use crate::connection::{Batch, Client, QueuedReply};
use base::{GroupId, Time};
use env::request::ReplyTicket;

/// The shards of a connection's pending reads whose size is guessed.
#[derive(Debug, Default)]
pub(super) struct GuessedShards(Vec<GuessedShard>);

/// The sequence numbers of one shard's replies.
#[derive(Debug)]
struct GuessedShard {
    group: GroupId,
    last_taken: Option<u64>,
    first_dropped: Option<u64>,
}

impl GuessedShards {
    pub(super) fn add(&mut self, group: GroupId) {
        if self.0.iter().all(|it| it.group != group) {
            self.0.push(GuessedShard { group, last_taken: None, first_dropped: None });
        }
    }

    #[inline]
    pub(super) fn clear(&mut self) {
        self.0.clear();
    }
}

impl Admission {
    /// Drops a reply of this size to a pending command, if that must be repeated. Returns whether it has.
    #[inline]
    pub(in crate::connection) fn drop_reply(
        &mut self,
        client: &mut Client,
        ticket: ReplyTicket,
        bytes: usize,
        now: Time,
    ) -> bool {
        !client.share.guessed.0.is_empty() && self.drop_guessed_reply(client, ticket, bytes as u64, now)
    }

    fn drop_guessed_reply(
        &mut self,
        client: &mut Client,
        ticket: ReplyTicket,
        bytes: u64,
        now: Time,
    ) -> bool {
        let sequence = ticket.sequence();
        let entry = client.queue.get((sequence - client.first) as usize);
        let Some(QueuedReply::Pending { group: Some(group), .. }) = entry else { return false };
        let Some(at) = client.share.guessed.0.iter().position(|it| it.group == *group) else { return false };
        let GuessedShard { last_taken, first_dropped, .. } = client.share.guessed.0[at];
        let is_unexpected = client.share.large_reads.is_unexpected(bytes, self.unsent_replies.share_bytes());
        // A tracked read's invalidations depend on its place.
        let is_unwanted = is_unexpected
            && self.unsent_replies.is_too_much(client, bytes)
            && last_taken < Some(sequence)
            && client.batch() == Some(Batch::Reads)
            && client.tracked_in_flight() == 0;
        if (is_unwanted || first_dropped.is_some_and(|first| first < sequence)) && client.repeat_read(ticket)
        {
            base::mark!("unexpected_reply_dropped");
            client.share.guessed.0[at].first_dropped = Some(first_dropped.unwrap_or(sequence).min(sequence));
            client.share.large_reads.raise_guess(bytes);
            return true;
        }
        client.share.guessed.0[at].last_taken = last_taken.max(Some(sequence));
        if is_unexpected {
            // The expected ones are counted together, after the last.
            self.unsent_replies.add(client, bytes, now);
        }
        false
    }
}
