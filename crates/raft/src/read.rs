//! Linearizable reads without a log entry (Ongaro's dissertation, section 6.4).
//!
//! The leader executes a read at once, but may reveal the result only when it knows that no newer leader
//! existed at that moment. There are three proofs (`docs/decisions/0061-reads-without-clocks.md`):
//!
//! - A quorum acknowledges a *round* of heartbeats that began after the read, or an entry that was appended
//!   after it. This is ReadIndex, and needs no clock.
//! - A follower's read request itself acknowledges the leader (`is_confirmed_by`).
//! - The leader's lease holds. A lease depends on clocks, so the caller decides whether it counts.
//!
//! No proof is enough until the leader has committed an entry of its own term, because until then it doesn't
//! know what its predecessors committed.

use crate::quorum::joint;
use crate::raft::{Effect, LeaseReadError, Raft};
use alloc::collections::VecDeque;
use alloc::vec::Vec;
use base::{Acknowledgement, Duration, Index, Outbox, ReplicaId, Time};

/// New reads wait this long for the round in flight to end, so that many share the next round. Without that
/// limit, a read on a long link would take two round trips.
const ROUND_INTERVAL: Duration = Duration::from_millis(1);

/// The number of a round of heartbeats. It increases across terms.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Round(pub u64);

/// The rounds that reads wait for, and the lease.
#[derive(Debug, Default)]
pub(crate) struct Reads {
    /// The latest round that has begun.
    round: Round,
    /// If reads wait for the next round: the last index of the log when they were executed.
    wanted: Option<Index>,
    /// The unconfirmed rounds, each with the last index of the log when its reads were executed.
    in_flight: VecDeque<(Round, Index)>,
    /// The latest round that was sent, and when. Acknowledging a round also acknowledges the earlier ones.
    sent: Round,
    sent_at: Time,
    /// Whether the round `sent` went only to the followers that had been fastest.
    is_sent_to_some: bool,
    /// The effects for the rounds that have ended since the last flush.
    ended: Vec<Effect>,
    /// The expiry time of the lease.
    lease_until: Option<Time>,
}

impl Reads {
    pub(crate) fn lose_leadership(&mut self) {
        self.end_all(false);
        self.lease_until = None;
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.wanted.is_none() && self.in_flight.is_empty() && self.ended.is_empty()
    }

    pub(crate) fn round(&self) -> u64 {
        self.round.0
    }

    /// When the next round must be sent, unless the round in flight ends first.
    pub(crate) fn deadline(&self) -> Option<Time> {
        let has_more_to_send = self.has_unsent_round() || self.is_sent_to_some;
        (has_more_to_send && self.awaits_replies()).then_some(self.sent_at + ROUND_INTERVAL)
    }

    fn has_unsent_round(&self) -> bool {
        self.wanted.is_some() || self.in_flight.back().is_some_and(|(round, _)| *round > self.sent)
    }

    fn awaits_replies(&self) -> bool {
        self.in_flight.front().is_some_and(|(round, _)| *round <= self.sent)
    }

    /// Confirms the reads that came before a committed entry: a quorum has acknowledged that entry since.
    pub(crate) fn handle_commit(&mut self, commit: Index) {
        if self.wanted.is_some_and(|last| last < commit) {
            self.begin_round();
        }
        self.end_while(true, |_, last| last < commit);
    }

    /// Reports the rounds that have ended.
    pub(crate) fn report(&mut self, out: &mut Outbox<Effect>) {
        self.ended.drain(..).for_each(|effect| out.push(effect));
    }

    fn begin_round(&mut self) {
        if let Some(last) = self.wanted.take() {
            self.round.0 += 1;
            self.in_flight.push_back((self.round, last));
        }
    }

    fn end_all(&mut self, is_confirmed: bool) {
        self.begin_round();
        self.end_while(is_confirmed, |_, _| true);
    }

    /// Ends the oldest rounds while `is_over` holds for them. Returns whether there were any.
    fn end_while(&mut self, is_confirmed: bool, is_over: impl Fn(Round, Index) -> bool) -> bool {
        let count = self.in_flight.iter().take_while(|(round, last)| is_over(*round, *last)).count();
        let Some((through, _)) = self.in_flight.drain(..count).next_back() else { return false };
        self.ended.push(Effect::RoundsEnded { through, is_confirmed });
        true
    }
}

impl Raft {
    /// Begins to confirm a read that is executed now. Returns `None` if the read's result may be revealed at
    /// once. Otherwise returns the round that the read must wait for, which ends in [`Effect::RoundsEnded`].
    ///
    /// The lease counts only if the caller passes `lease_time`, which must have been read from the clock no
    /// earlier than the request arrived. A sole voter needs neither a lease nor a round.
    #[inline]
    pub fn confirm_read(&mut self, lease_time: Option<Time>) -> Option<Round> {
        let is_ready = self.is_leader() && self.has_committed_own_term();
        let is_confirmed = is_ready && self.is_leased(lease_time);
        if is_confirmed && self.reads.is_empty() {
            return None;
        }
        if base::bug!(self.config.bugs.read_joins_sent_round) && is_ready && self.reads.awaits_replies() {
            return Some(self.reads.sent);
        }
        // Reads share a round only if no entry was appended between them. A write's commit then confirms all
        // earlier reads, so no write commits before the reads that precede it.
        let last = self.log.last_index();
        if self.reads.wanted != Some(last) {
            self.reads.begin_round();
        }
        let round = Round(self.reads.round.0 + 1);
        self.reads.wanted = Some(last);
        // The lease also confirms the earlier reads, whose results must be revealed first.
        if is_confirmed || !is_ready {
            self.reads.end_all(is_confirmed);
        }
        Some(round)
    }

    /// Whether this leader needs no round for a read, because its lease holds at `lease_time` or it is the
    /// only voter.
    #[inline]
    pub fn is_leased(&self, lease_time: Option<Time>) -> bool {
        self.reads
            .lease_until
            .is_some_and(|until| until == Time::MAX || lease_time.is_some_and(|it| it < until))
    }

    /// Whether reads wait for a round.
    pub fn has_unconfirmed_reads(&self) -> bool {
        !self.reads.is_empty()
    }

    /// As follower: a statement that this replica hasn't yet voted in a term later than its leader's.
    pub fn acknowledgement(&self) -> Option<Acknowledgement> {
        // An unreadable end of the log may have held a later vote.
        let is_certain = self.leader.is_some() && !self.is_leader() && !self.is_tail_uncertain();
        is_certain.then_some(Acknowledgement { replica: self.config.id, term: self.term })
    }

    /// As leader: whether a follower's acknowledgement proves that no newer leader existed when it was given.
    pub fn is_confirmed_by(&self, Acknowledgement { replica, term }: Acknowledgement) -> bool {
        self.is_leader()
            && term == self.term
            && self.has_committed_own_term()
            && (self.is_quorum_with(replica) || base::bug!(self.config.bugs.any_follower_confirms))
    }

    /// Whether this replica and one other are a quorum.
    pub fn is_quorum_with(&self, other: ReplicaId) -> bool {
        joint::quorum_value(&self.membership, |id| Some(id == self.config.id || id == other)) == Some(true)
    }

    /// Returns the read index if the lease is valid. The read is linearizable once everything through that
    /// index is applied. `now` must have been read from the clock no earlier than the request arrived.
    pub fn lease_read(&self, now: Time) -> Result<Index, LeaseReadError> {
        if !self.is_leader() {
            Err(LeaseReadError::NotLeader)
        } else if !self.has_committed_own_term() {
            Err(LeaseReadError::NotReady)
        } else if self.is_leased(Some(now)) {
            Ok(self.commit)
        } else {
            Err(LeaseReadError::NeedsReadIndex)
        }
    }

    /// The expiry time of the lease, or `None` without a lease.
    pub fn lease_until(&self) -> Option<Time> {
        self.reads.lease_until
    }

    fn has_committed_own_term(&self) -> bool {
        self.log.term(self.commit) == Some(self.term)
    }

    /// Recomputes the lease from the promises of a quorum. Each promise began when a follower received a
    /// message. Receipt follows sending, so counting from the send time is safe.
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

    /// Sends a round of heartbeats if one is due. On a short link the round goes only to the quorum that
    /// answered the last round first, to spare the other followers. If that quorum is late, all are asked.
    pub(crate) fn flush_reads(&mut self, now: Time) {
        let is_late = self.reads.deadline().is_some_and(|at| at <= now);
        if !is_late && (!self.reads.has_unsent_round() || self.reads.awaits_replies()) {
            return;
        }
        self.reads.begin_round();
        let own = self.config.id;
        let is_fast = |id| Some(id == own || self.progress.get(&id)?.was_fastest);
        let is_for_some = !is_late && joint::quorum_value(&self.membership, is_fast) == Some(true);
        (self.reads.sent, self.reads.sent_at, self.reads.is_sent_to_some) =
            (self.reads.round, now, is_for_some);
        self.send_heartbeats(now, |progress| progress.was_fastest || !is_for_some);
        self.confirm_rounds();
    }

    /// Confirms the rounds that a quorum has acknowledged.
    pub(crate) fn confirm_rounds(&mut self) {
        if self.reads.in_flight.is_empty() {
            return;
        }
        let (own, latest) = (self.config.id, self.reads.round());
        let acked = |id| if id == own { Some(latest) } else { Some(self.progress.get(&id)?.acked_round) };
        let acked = joint::quorum_value(&self.membership, acked).unwrap_or(0);
        if self.reads.end_while(true, |round, _| round.0 <= acked) {
            self.progress
                .values_mut()
                .for_each(|progress| progress.was_fastest = progress.acked_round >= acked);
        }
    }
}
