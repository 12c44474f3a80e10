//! Drops an unexpectedly large reply that has no room, and repeats its read later
//! (`docs/decisions/0060-memory.md`). Replies can be unexpected because a gateway must guess the size of a
//! value that it has no replica of, and because its own replica may be behind.
//!
//! Invariant: the commands on one shard keep their order, and so do the commands of a pipeline transaction.
//! So a reply is dropped only if all later commands on its shard are pending reads, whose replies are then
//! dropped too. The next estimate is at least the size of the dropped reply.

use super::Admission;
use crate::connection::{Client, QueuedReply};
use base::GroupId;
use command::Scope;
use env::request::ReplyTicket;

/// The shards at which a connection has pending replies of estimated size.
#[derive(Debug, Default)]
pub(super) struct GuessedShards(Vec<GuessedShard>);

/// The sequence numbers of one shard's last accepted and first dropped reply. `group` is `None` for the
/// replies of transactions.
#[derive(Clone, Copy, Debug)]
struct GuessedShard {
    group: Option<GroupId>,
    last_taken: Option<u64>,
    first_dropped: Option<u64>,
}

impl GuessedShards {
    pub(super) fn add(&mut self, group: Option<GroupId>) {
        if self.find(group).is_none() {
            self.0.push(GuessedShard { group, last_taken: None, first_dropped: None });
        }
    }

    fn find(&mut self, group: Option<GroupId>) -> Option<&mut GuessedShard> {
        self.0.iter_mut().find(|it| it.group == group)
    }
}

impl Client {
    /// Whether all commands from `first` on that are ordered with `shard` are repeatable reads.
    fn has_only_reads_from(&self, first: u64, shard: Option<GroupId>) -> bool {
        let entries = self.queue.range((first - self.first) as usize..);
        entries.zip(first..).all(|(entry, sequence)| match entry {
            QueuedReply::Pending { spec, group, .. } if *group == shard => {
                spec.scope == Scope::Keys && spec.is_readonly() && self.reroute.is_kept(sequence)
            }
            QueuedReply::Pending { group, .. } => group.is_some() && shard.is_some(),
            // An EXEC that is answered in parts hasn't passed `drop_reply`.
            QueuedReply::Ready { continues, .. } => !continues,
        })
    }
}

impl Admission {
    /// Drops a pending command's reply of this size if the command must be repeated. Returns whether it did.
    #[inline]
    pub(in crate::connection) fn drop_reply(
        &self,
        client: &mut Client,
        ticket: ReplyTicket,
        bytes: usize,
    ) -> bool {
        client.share.replies.pending.as_ref().is_some_and(|pending| !pending.guessed.0.is_empty())
            && self.drop_guessed_reply(client, ticket, bytes as u64).unwrap_or(false)
    }

    /// Returns whether the reply was dropped, or `None` if the reply's size was never estimated.
    fn drop_guessed_reply(&self, client: &mut Client, ticket: ReplyTicket, bytes: u64) -> Option<bool> {
        let sequence = ticket.sequence();
        let QueuedReply::Pending { group, .. } = *client.queue.get((sequence - client.first) as usize)?
        else {
            return None;
        };
        let GuessedShard { last_taken, first_dropped, .. } =
            *client.share.replies.pending.as_mut()?.guessed.find(group)?;
        let is_dropped = first_dropped.is_some_and(|first| first < sequence)
            || client.share.replies.is_unexpected(bytes, self.small_reply_bytes)
                && !self.has_room_for_reply(client)
                && last_taken < Some(sequence)
                && (client.has_only_reads_from(sequence, group)
                    || base::bug!(self.drops_replies_of_writes) && client.reroute.is_kept(sequence));
        let shard = client.share.replies.pending.as_mut()?.guessed.find(group)?;
        if is_dropped {
            base::mark!("unexpected_reply_dropped");
            shard.first_dropped = Some(first_dropped.unwrap_or(sequence).min(sequence));
            client.share.replies.record_dropped(bytes);
            client.reject(ticket);
        } else {
            shard.last_taken = last_taken.max(Some(sequence));
        }
        Some(is_dropped)
    }
}
