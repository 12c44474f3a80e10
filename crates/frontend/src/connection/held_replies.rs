//! Replies that a local leader has computed, and that wait until its leadership is confirmed
//! (`docs/decisions/0061-reads-without-clocks.md`).
//!
//! Consecutive reads of a connection form a *run*. A run takes one entry of the reply queue, however many
//! reads it has, so that a pipeline costs little more than with lease reads. If a leader is deposed before
//! its round of heartbeats ends, the replies are discarded and `reroute` dispatches the reads again.
//!
//! Invariant: a read that follows a run is held too, and runs are released in order. So when a run is
//! repeated, no later read has shown the client an older state.

use super::output::OUTPUT_REUSE_BYTES_MAX;
use super::{Batch, Client, Connections, QueuedReply, ReplyBuf, ReplyMode, ReplyState, mark_dirty};
use env::request::{ConnectionId, ReplyTicket};
use shard::error_counts::count_error;
use shard::errors::RequestError;

/// The initial capacity of a run's reply buffer, which spares a short pipeline any reallocation.
const RUN_BYTES: usize = 512;

/// Consecutive reads whose replies are held.
#[derive(Debug)]
pub(super) struct Run {
    ticket: ReplyTicket,
    /// The number of heartbeat rounds that the run still waits for.
    rounds_left: u32,
    reads: usize,
    replies: Vec<u8>,
}

impl Client {
    /// Whether replies wait for a confirmation.
    #[inline]
    pub(crate) fn has_held_replies(&self) -> bool {
        !self.runs.is_empty()
    }

    /// Whether the reply to the current command can be held. The reply to a traced command can't be held, nor
    /// can a part of a multipart reply.
    #[inline]
    pub(crate) fn can_hold_reply(&self) -> bool {
        (self.has_held_replies() || self.pending() == 0) && self.held_pushes.is_none()
    }

    /// The ticket of the last replies that wait for a confirmation.
    pub(crate) fn last_held(&self) -> Option<ReplyTicket> {
        self.runs.back().map(|run| run.ticket)
    }

    /// The memory of the held replies.
    pub(super) fn held_bytes(&self) -> usize {
        self.runs.iter().map(|run| run.replies.capacity()).sum()
    }

    /// Discards the run that has this `ticket`, if there is one. Returns the number of reads in the run.
    pub(super) fn discard_run(&mut self, ticket: ReplyTicket) -> Option<usize> {
        let run = self.runs.remove(self.runs.iter().position(|run| run.ticket == ticket)?)?;
        self.queued_bytes -= run.replies.len();
        Some(run.reads)
    }
}

impl Connections {
    /// Replies to the current read, but holds the reply back. Returns the ticket of the read's run, or `None`
    /// if the client has turned replies off. The caller must call `await_round` once for each round to wait
    /// for.
    #[inline]
    pub(crate) fn hold_reply(
        &mut self,
        connection: ConnectionId,
        args: &[&[u8]],
        write: impl FnOnce(&mut Vec<u8>),
    ) -> Option<ReplyTicket> {
        let client = self.at(connection)?;
        if client.reply_mode != ReplyMode::On {
            self.reply_now(connection, write);
            return None;
        }
        // Only input that arrived together shares a run. A run that kept growing might never be confirmed.
        // A large run ends too, because growing would copy its replies.
        let continues_run = client.runs.back().is_some_and(|Run { ticket, replies, .. }| {
            ticket.sequence() + 1 == client.next_sequence()
                && ticket.since() == client.arrived
                && replies.len() < OUTPUT_REUSE_BYTES_MAX
        });
        let withheld = client.withheld;
        let new_ticket = (!continues_run).then(|| self.ticket(connection, None));
        let client = self.clients[connection.index()].as_deref_mut()?;
        if let Some(ticket) = new_ticket {
            let mut replies = Vec::with_capacity(RUN_BYTES);
            withheld.write(&mut replies);
            client.queued_bytes += replies.len();
            client.runs.push_back(Run { ticket, rounds_left: 0, reads: 0, replies });
        }
        let run = client.runs.back_mut()?;
        let (ticket, before) = (run.ticket, run.replies.len());
        write(&mut run.replies);
        let reply = &run.replies[before..];
        run.reads += 1;
        client.queued_bytes += reply.len();
        client.reply_state = ReplyState::Replied { failed: reply.first() == Some(&b'-'), bytes: reply.len() };
        count_error(&mut self.errors, reply);
        client.keep_arguments(ticket.sequence(), args);
        client.join_batch(Batch::Held);
        Some(ticket)
    }

    /// Makes the connection's last run wait for one more round.
    #[inline]
    pub(crate) fn await_round(&mut self, connection: ConnectionId) {
        if let Some(run) = self.get(connection).and_then(|client| client.runs.back_mut()) {
            run.rounds_left += 1;
        }
    }

    pub(super) fn confirm_run(&mut self, ticket: ReplyTicket) {
        if let Some(run) = self.of(ticket).and_then(|it| it.runs.iter_mut().find(|run| run.ticket == ticket))
        {
            run.rounds_left -= 1;
            self.release_runs(ticket.connection());
        }
    }

    /// Sends the replies of the confirmed runs at the front of a connection's queue.
    pub(super) fn release_runs(&mut self, connection: ConnectionId) {
        let Some(client) = self.clients[connection.index()].as_deref_mut() else { return };
        while let Some(Run { ticket, mut replies, .. }) = client.runs.pop_front_if(|run| run.rounds_left == 0)
        {
            let entry = &mut client.queue[(ticket.sequence() - client.first) as usize];
            let QueuedReply::Pending { muted, pushes, tracked, .. } = entry else {
                unreachable!("a run's entry is pending")
            };
            if *muted {
                client.queued_bytes -= std::mem::take(&mut replies).len();
            }
            client.queued_bytes += pushes.len();
            replies.append(pushes);
            *entry = QueuedReply::Ready {
                reply: ReplyBuf::from_vec(replies),
                tracked: *tracked,
                continues: false,
            };
            client.send_ready();
            mark_dirty(&mut self.dirty, client, connection);
            if client.is_suspended() {
                client.restart_timeout(self.now);
            }
            if client.is_suspended() || client.throttled {
                self.resumable.push(connection);
            }
        }
    }

    /// Schedules a read or a run to be dispatched again, together with the reads that must follow. The read
    /// fails instead if a later write of its connection is on its way to the same shard.
    pub(super) fn repeat_from(&mut self, ticket: ReplyTicket) {
        let Some(client) = self.of(ticket).filter(|client| !client.has_answered(ticket.sequence())) else {
            return;
        };
        let repeated: Vec<u64> = match client.queue.get((ticket.sequence() - client.first) as usize) {
            Some(QueuedReply::Pending { group: None, .. }) if client.has_held_replies() => {
                client.queued_bytes -= client.runs.iter().map(|run| run.replies.len()).sum::<usize>();
                client.runs.drain(..).map(|run| run.ticket.sequence()).collect()
            }
            Some(QueuedReply::Pending { group: shard, .. }) if !client.reroute.is_rejected(ticket) => {
                let later = (client.first..).zip(&client.queue).skip_while(|(at, _)| *at < ticket.sequence());
                let sequences = later.filter_map(|(at, entry)| match entry {
                    QueuedReply::Pending { spec, group, .. } if group == shard => {
                        Some((!spec.is_write() && client.reroute.is_kept(at)).then_some(at))
                    }
                    _ => None,
                });
                match sequences.collect() {
                    Some(sequences) => sequences,
                    None => return self.reply(ticket, &RequestError::LeaderChanged.to_resp()),
                }
            }
            _ => return,
        };
        client.repeat_within_timeout(&repeated, ticket.since());
        self.resumable.push(ticket.connection());
    }
}
