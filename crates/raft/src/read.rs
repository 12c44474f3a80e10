//! Linearizable reads without a log entry (Ongaro's dissertation, section 6.4), either under the leader's
//! lease (`lease_read`) or by ReadIndex (`request_read`), which confirms leadership with a round of
//! heartbeats.
//!
//! Both read at the commit index. Neither is allowed until the leader has committed an entry of its own term,
//! because until then it doesn't know what its predecessors committed.

use crate::quorum::joint;
use crate::raft::{Effect, LeaseReadError, Raft};
use alloc::vec::Vec;
use base::{Index, Outbox, ReplicaId, Time};

/// Pending reads and the lease.
#[derive(Debug, Default)]
pub(crate) struct Reads {
    /// Tickets waiting for the next round or for the leader's first commit.
    waiting: Vec<u64>,
    /// The read index and the tickets of the round in flight.
    in_flight: Option<(Index, Vec<u64>)>,
    /// The number of the latest round. Increases across terms.
    round: u64,
    /// Tickets to reject at the next flush.
    rejected: Vec<u64>,
    /// The expiry time of the lease.
    lease_until: Option<Time>,
}

impl Reads {
    pub(crate) fn lose_leadership(&mut self) {
        self.rejected.append(&mut self.waiting);
        if let Some((_, mut tickets)) = self.in_flight.take() {
            self.rejected.append(&mut tickets);
        }
        self.lease_until = None;
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.waiting.is_empty() && self.in_flight.is_none() && self.rejected.is_empty()
    }

    pub(crate) fn round(&self) -> u64 {
        self.round
    }

    pub(crate) fn next_round(&mut self) {
        self.round += 1;
    }
}

impl Raft {
    /// Returns the read index if the lease is valid. The read is linearizable once everything through that
    /// index is applied. `now` must have been read from the clock no earlier than the request arrived.
    pub fn lease_read(&self, now: Time) -> Result<Index, LeaseReadError> {
        if !self.is_leader() {
            Err(LeaseReadError::NotLeader)
        } else if !self.has_committed_own_term() {
            Err(LeaseReadError::NotReady)
        } else if self.reads.lease_until.is_some_and(|until| now < until) {
            Ok(self.commit)
        } else {
            Err(LeaseReadError::NeedsReadIndex)
        }
    }

    /// Requests a ReadIndex read, which ends in [`Effect::ReadReady`] or [`Effect::ReadRejected`]. Reads
    /// requested while a round is in flight share the next round.
    pub fn request_read(&mut self, ticket: u64) {
        let list = if self.is_leader() { &mut self.reads.waiting } else { &mut self.reads.rejected };
        list.push(ticket);
    }

    /// The expiry time of the lease, or `None` without a lease.
    pub fn lease_until(&self) -> Option<Time> {
        self.reads.lease_until
    }

    fn has_committed_own_term(&self) -> bool {
        self.log.term(self.commit) == Some(self.term)
    }

    /// Recomputes the lease from the promises of a quorum. Each began when a message was received. Receipt
    /// follows sending, so counting from the send time is safe.
    pub(crate) fn renew_lease(&mut self) {
        let has_lease = self.is_leader()
            && self.config.lease_reads
            && self.election.transfer.is_none()
            && !self.election.is_lease_revoked;
        if !has_lease {
            self.reads.lease_until = None;
            return;
        }
        let own = self.config.id;
        let promised = |id: ReplicaId| {
            if id == own { Some(Time::MAX) } else { self.progress.get(&id)?.promised_until() }
        };
        self.reads.lease_until =
            joint::quorum_value(&self.membership, promised).filter(|it| *it > Time::ZERO);
    }

    /// Emits rejections, and starts a round for the waiting reads if none is in flight. Under a valid lease
    /// the round completes immediately.
    pub(crate) fn flush_reads(&mut self, now: Time, out: &mut Outbox<Effect>) {
        for ticket in self.reads.rejected.drain(..) {
            out.push(Effect::ReadRejected { ticket });
        }
        if self.reads.waiting.is_empty() || self.reads.in_flight.is_some() || !self.has_committed_own_term() {
            return;
        }
        let tickets = core::mem::take(&mut self.reads.waiting);
        self.reads.in_flight = Some((self.commit, tickets));
        self.reads.round += 1;
        if self.lease_read(now).is_ok() {
            self.finish_round(out);
            return;
        }
        self.maybe_finish_round(out);
        if self.reads.in_flight.is_some() {
            self.send_heartbeats(now);
        }
    }

    pub(crate) fn maybe_finish_round(&mut self, out: &mut Outbox<Effect>) {
        let (own, round) = (self.config.id, self.reads.round);
        let acked = |id: ReplicaId| {
            if id == own { Some(round) } else { self.progress.get(&id).map(|progress| progress.acked_round) }
        };
        if self.reads.in_flight.is_some()
            && joint::quorum_value(&self.membership, acked).is_none_or(|r| r >= round)
        {
            self.finish_round(out);
        }
    }

    fn finish_round(&mut self, out: &mut Outbox<Effect>) {
        if let Some((index, tickets)) = self.reads.in_flight.take() {
            for ticket in tickets {
                out.push(Effect::ReadReady { ticket, index });
            }
        }
    }
}
