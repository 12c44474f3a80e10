//! Leader election: timeouts, pre-votes, votes, leadership transfer and stepping down (Raft, sections 5.2 and
//! 5.4; Ongaro's dissertation, 3.10 and 9.6).
//!
//! After contact with its leader, a follower is *lease-bound*: it votes for no other candidate for one
//! election timeout by its own clock. Leases depend on this, so nothing may shorten that period: not a hint,
//! not a restart, not a newer term learned from another peer. Only the leader can release its followers, by a
//! transfer, and it revokes its lease first.

use crate::config::Config;
use crate::membership;
use crate::message::{Body, VoteResponse};
use crate::quorum::{VoteResult, joint};
use crate::raft::{Raft, Role};
use alloc::vec::Vec;
use base::{ConfigChange, Duration, Entry, Index, Membership, OrdMap, Payload, ReplicaId, Rng, Term, Time};

/// How much a leader's deadline is postponed while it has no follower and waits for no disk write.
const IDLE_LEADER_DELAY: Duration = Duration::from_secs(1);

mod delays;

fn change_of(entry: &Entry) -> Option<&ConfigChange> {
    if let Payload::Config(change) = &entry.payload { Some(change) } else { None }
}

/// Election timers, votes and transfer state.
#[derive(Debug)]
pub(crate) struct Election {
    rng: Rng,
    /// The start of the election timer.
    timer_from: Time,
    /// The current randomized election timeout.
    timeout: Duration,
    /// Overrides the timer's deadline after a hint that the leader is down.
    hinted_deadline: Option<Time>,
    /// The time of the last message from the leader.
    last_contact: Option<Time>,
    /// The end of the vote embargo, which covers any lease from before the last restart.
    embargo_until: Time,
    /// The responses to this candidacy, including this replica's own.
    votes: OrdMap<ReplicaId, VoteResponse>,
    /// True if this election was started by a leadership transfer.
    by_transfer: bool,
    pub(crate) transfer: Option<Transfer>,
    /// The lease is revoked for the rest of this term.
    pub(crate) is_lease_revoked: bool,
    /// The node relies on this leader's lease until this time.
    pinned_until: Time,
    /// The longest round trip to another replica.
    round_trip: Duration,
    /// Whether this replica must not campaign; see [`Raft::set_abstaining`].
    is_abstaining: bool,
}

/// A leadership transfer in progress.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Transfer {
    pub(crate) to: ReplicaId,
    /// The time at which the leader abandons the transfer.
    until: Time,
    /// `TimeoutNow` was sent since the last heartbeat.
    timeout_now_sent: bool,
}

impl Election {
    pub(crate) fn new(config: &Config, now: Time) -> Self {
        let mut election = Self {
            rng: Rng::new(config.seed),
            timer_from: now,
            timeout: config.election_timeout,
            hinted_deadline: None,
            last_contact: None,
            embargo_until: Time::ZERO,
            votes: OrdMap::new(),
            by_transfer: false,
            transfer: None,
            is_lease_revoked: false,
            pinned_until: Time::ZERO,
            round_trip: Duration::ZERO,
            is_abstaining: false,
        };
        election.randomize_timeout(config, config.election_timeout);
        election
    }

    fn randomize_timeout(&mut self, config: &Config, least: Duration) {
        let least = u64::try_from(least.as_nanos()).unwrap_or(u64::MAX / 2).max(1);
        let more = if config.election_jitter { self.rng.below(least) } else { 0 };
        self.timeout = Duration::from_nanos(least.saturating_add(more));
    }

    /// Restarts the election timer and discards any hint.
    fn reset_timer(&mut self, now: Time) {
        (self.timer_from, self.hinted_deadline) = (now, None);
    }

    fn expires(&self) -> Time {
        self.hinted_deadline.unwrap_or(self.timer_from + self.timeout).max(self.embargo_until)
    }
}

impl Raft {
    /// Draws a new election timeout. While no leader is known, the minimum is `reply_timeout`, because an
    /// election takes round trips. Heartbeats arrive just as often on a long link, so a follower needs no
    /// more.
    pub(crate) fn randomize_timeout(&mut self) {
        let least = if self.leader.is_some() { self.config.election_timeout } else { self.reply_timeout() };
        self.election.randomize_timeout(&self.config, least);
    }

    /// Starts the vote embargo: this voter may have been lease-bound before it restarted.
    pub(crate) fn start_vote_embargo(&mut self, now: Time) {
        if base::bug!(self.config.bugs.skip_startup_embargo) {
            return;
        }
        if self.config.startup_embargo && !self.was_always_sole_voter() {
            self.election.embargo_until = now + self.config.election_timeout;
        }
    }

    /// True if this replica is the only voter in every configuration in the log, applied or not.
    fn was_always_sole_voter(&self) -> bool {
        let is_sole =
            |members: &Membership| !members.is_joint() && members.voters.iter().eq([&self.config.id]);
        let mut members = self.membership.clone();
        is_sole(&members)
            && self.log.cached().filter_map(|entry| change_of(entry)).all(|change| {
                if let Ok(changed) = membership::changed(&members, change) {
                    members = changed;
                }
                is_sole(&members)
            })
    }

    /// True if this replica is the only voter. No other replica's lease can then depend on it.
    fn is_sole_voter(&self) -> bool {
        !self.membership.is_joint() && self.membership.voters.iter().eq([&self.config.id])
    }

    /// True if this replica must not vote for anyone but its leader. A leadership pin still binds after the
    /// leader has stepped down.
    pub(crate) fn is_lease_bound(&self, now: Time) -> bool {
        if now < self.election.embargo_until.max(self.election.pinned_until) {
            return true;
        }
        if self.is_leader() {
            return self.config.check_quorum;
        }
        let binds = self.config.lease_reads || (self.config.check_quorum && self.leader.is_some());
        binds
            && self
                .election
                .last_contact
                .is_some_and(|contact| now.since(contact) < self.config.election_timeout)
    }

    /// Handles the sender of a current-term message that only a leader sends. Returns false if another leader
    /// is already known in this term.
    pub(crate) fn accept_leader(&mut self, now: Time, from: ReplicaId) -> bool {
        if self.is_leader() || self.leader.is_some_and(|leader| leader != from) {
            base::mark!("raft: a second leader in one term");
            return false;
        }
        if self.role != Role::Follower || self.leader.is_none() {
            self.become_follower(now, self.term, Some(from));
        }
        self.election.reset_timer(now);
        self.election.last_contact = Some(now);
        true
    }

    /// Becomes a follower in `term`.
    pub(crate) fn become_follower(&mut self, now: Time, term: Term, leader: Option<ReplicaId>) {
        self.enter(now, term, Role::Follower, leader);
    }

    fn enter(&mut self, now: Time, term: Term, role: Role, leader: Option<ReplicaId>) {
        if term > self.term {
            self.term = term;
            self.vote = None;
            self.disk.is_hard_dirty = true;
        }
        // A leader that steps down isn't bound by its own lease, which ends here.
        self.role = role;
        self.leader = leader;
        self.election.votes.clear();
        self.election.by_transfer = false;
        self.election.transfer = None;
        self.election.is_lease_revoked = false;
        self.election.reset_timer(now);
        self.randomize_timeout();
        self.progress.clear();
        self.uncommitted_bytes = 0;
        self.next_heartbeat = Time::MAX;
        self.is_commit_urgent = false;
        self.reads.lose_leadership();
        self.loads.clear();
        self.tail.new_leader();
    }

    /// Campaigns now, by pre-vote first.
    pub fn campaign(&mut self, now: Time) {
        self.start_campaign(now, false);
    }

    /// Hints that the leader is down. Unless the leader makes contact again, this follower campaigns as soon
    /// as it stops being lease-bound, skipping the random delay. All followers may get the hint at once, so
    /// they are staggered by one heartbeat interval to avoid a split vote.
    pub fn hint_leader_lost(&mut self, now: Time) {
        let (Role::Follower, Some(leader)) = (self.role, self.leader) else { return };
        let rank = self.membership.voters.range(..self.config.id).filter(|id| **id != leader).count() as u32;
        let lease_end =
            self.election.last_contact.map_or(now, |contact| now.max(contact + self.config.election_timeout));
        // Other followers may have received the last heartbeat slightly later, and stay bound longer.
        let interval = self.config.heartbeat_interval;
        self.election.hinted_deadline.get_or_insert(lease_end + interval / 10 + interval * rank);
    }

    /// Keeps this replica from campaigning, or allows that again. An abstaining replica still follows a
    /// leader, and votes for other candidates.
    pub fn set_abstaining(&mut self, is_abstaining: bool) {
        self.election.is_abstaining = is_abstaining;
    }

    fn start_campaign(&mut self, now: Time, by_transfer: bool) {
        let is_bound = self.config.lease_reads && self.is_lease_bound(now) && !by_transfer;
        if self.is_leader() || is_bound || !self.may_campaign(now) {
            return;
        }
        if self.config.pre_vote && !by_transfer && !self.is_sole_voter() {
            self.become_pre_candidate(now);
        } else {
            self.become_candidate(now, by_transfer);
        }
    }

    /// True if this replica is a voter, isn't restoring a snapshot, has a working disk, and has applied all
    /// committed membership changes.
    fn may_campaign(&self, now: Time) -> bool {
        self.membership.is_voter(self.config.id)
            && !self.election.is_abstaining
            && !self.is_contradicted
            && !self.snapshots.is_restoring()
            && !self.disk.is_hung(now, self.disk_timeout())
            && !self.is_replaying()
            && self.changes.is_empty()
            && !self.log.has_config(self.emitted.next(), self.commit)
    }

    fn become_pre_candidate(&mut self, now: Time) {
        self.enter(now, self.term, Role::PreCandidate, None);
        let (last_index, last_term) = (self.log.last_index(), self.log.last_term());
        for peer in self.other_voters() {
            let mut message = self.message(peer, Body::PreVote { last_index, last_term });
            message.term = self.term.next();
            self.outgoing.push(message);
        }
        let response = self.tail.vote_response((last_term, last_index));
        self.count_vote(now, self.config.id, response);
    }

    /// Vote requests are sent only once the new term is durable. Otherwise this replica could crash, lose
    /// both the term and the unsynced end of its log, campaign in the same term again, and count a vote that
    /// was granted to the longer log.
    fn become_candidate(&mut self, now: Time, by_transfer: bool) {
        self.enter(now, self.term.next(), Role::Candidate, None);
        self.vote = Some(self.config.id);
        self.election.by_transfer = by_transfer;
        let (last_index, last_term) = (self.log.last_index(), self.log.last_term());
        for peer in self.other_voters() {
            self.send_when_durable(peer, Body::Vote { last_index, last_term, transfer: by_transfer });
        }
    }

    fn other_voters(&self) -> Vec<ReplicaId> {
        self.membership.all_voters().into_iter().filter(|id| *id != self.config.id).collect()
    }

    /// Counts a candidate's own vote, once that vote is durable.
    pub(crate) fn count_own_vote(&mut self, now: Time) {
        let own = self.config.id;
        if self.role == Role::Candidate
            && self.disk.is_hard_durable()
            && !self.election.votes.contains_key(&own)
        {
            let response = self.tail.vote_response((self.log.last_term(), self.log.last_index()));
            self.count_vote(now, own, response);
        }
    }

    pub(crate) fn handle_pre_vote(&mut self, now: Time, from: ReplicaId, term: Term, last: (Term, Index)) {
        if now < self.election.embargo_until {
            return;
        }
        let can_vote = self.vote == Some(from) || (self.vote.is_none() && self.leader.is_none());
        if (can_vote || term > self.term) && self.is_up_to_date(last) {
            let response = self.tail.vote_response(last);
            let mut message = self.message(from, Body::PreVoteReply { response });
            message.term = term;
            self.outgoing.push(message);
            self.yield_to_rival(now, from);
        } else {
            self.send(from, Body::PreVoteReply { response: VoteResponse::Rejected });
            self.send_commit_as_former_voter(from, term);
        }
    }

    /// Sends the commit index to a candidate if this replica is no voter. A candidate that doesn't know that
    /// this replica's removal is committed may still need its vote. If this replica has the longer log, it
    /// refuses that vote, and neither of the two could ever be elected.
    fn send_commit_as_former_voter(&mut self, candidate: ReplicaId, next_term: Term) {
        if let Some(term) = self.log.term(self.commit).filter(|_| !self.membership.is_voter(self.config.id)) {
            let mut message = self.message(candidate, Body::Committed { index: self.commit, term });
            message.term = message.term.max(Term(next_term.0.saturating_sub(1)));
            self.outgoing.push(message);
        }
    }

    pub(crate) fn handle_vote(&mut self, now: Time, from: ReplicaId, last: (Term, Index), transfer: bool) {
        if now < self.election.embargo_until && !transfer {
            base::mark!("raft: a starting voter keeps quiet");
            return;
        }
        // A request with a newer term is dropped earlier, but this replica may have learned the term from
        // another peer.
        if !transfer && !self.is_leader() && self.config.lease_reads && self.is_lease_bound(now) {
            base::mark!("raft: a promise outlives its term");
            return;
        }
        let can_vote = self.vote == Some(from) || (self.vote.is_none() && self.leader.is_none());
        if can_vote && self.is_up_to_date(last) {
            if self.vote.is_none() {
                self.vote = Some(from);
                self.disk.is_hard_dirty = true;
            }
            self.election.reset_timer(now);
            let response = self.tail.vote_response(last);
            self.send_when_durable(from, Body::VoteReply { response });
        } else {
            self.send(from, Body::VoteReply { response: VoteResponse::Rejected });
        }
    }

    fn is_up_to_date(&self, last: (Term, Index)) -> bool {
        last >= (self.log.last_term(), self.log.last_index())
    }

    /// Counts the reply to a vote or pre-vote. `requested_as` is the role in which this replica sent the
    /// request.
    pub(crate) fn handle_vote_reply(
        &mut self,
        now: Time,
        requested_as: Role,
        from: ReplicaId,
        term: Term,
        response: VoteResponse,
    ) {
        let expected_term = if requested_as == Role::PreCandidate && response != VoteResponse::Rejected {
            self.term.next()
        } else {
            self.term
        };
        if self.role == requested_as && term == expected_term {
            self.count_vote(now, from, response);
        }
    }

    fn count_vote(&mut self, now: Time, from: ReplicaId, response: VoteResponse) {
        self.election.votes.entry(from).or_insert(response);
        match self.tally() {
            VoteResult::Pending => {}
            VoteResult::Lost => self.become_follower(now, self.term, None),
            VoteResult::Won if self.role == Role::PreCandidate => {
                // A leader may have made contact since the pre-vote began.
                if !(self.config.lease_reads && self.is_lease_bound(now)) {
                    self.become_candidate(now, false);
                }
            }
            VoteResult::Won => self.become_leader(now),
        }
    }

    /// The state of the election. Unconditional grants count towards a majority. Conditional grants count
    /// only if every voter agrees.
    fn tally(&self) -> VoteResult {
        let votes = &self.election.votes;
        let result = joint::vote_result(&self.membership, |id| match votes.get(&id)? {
            VoteResponse::Granted => Some(true),
            VoteResponse::Rejected => Some(false),
            VoteResponse::GrantedIfUnanimous => None,
        });
        let agrees =
            |id: &ReplicaId| votes.get(id).is_some_and(|response| *response != VoteResponse::Rejected);
        if result == VoteResult::Pending && self.membership.all_voters().iter().all(agrees) {
            base::mark!("raft: all voters settle a doubtful tail");
            VoteResult::Won
        } else {
            result
        }
    }

    fn become_leader(&mut self, now: Time) {
        let own = self.config.id;
        self.enter(now, self.term, Role::Leader, Some(own));
        let last = self.log.last_index();
        self.pending_change = last;
        self.uncommitted_bytes = self.log.weight_between(self.commit, last);
        self.sync_progress(now, last.next());
        self.tail.resolve();
        self.next_heartbeat = self.heartbeat_after(now);
        self.append(Payload::Empty);
        if let Some(progress) = self.progress.get_mut(&own) {
            progress.become_replicate();
        }
        self.count_own_log();
        self.renew_lease();
    }

    pub(crate) fn handle_timeout_now(&mut self, now: Time, from: ReplicaId) {
        if self.leader == Some(from) && self.role == Role::Follower {
            self.start_campaign(now, true);
        }
    }

    /// Starts a leadership transfer to another voter, and suspends the lease immediately. Returns false if
    /// the transfer is impossible. If it doesn't complete within an election timeout, this replica keeps
    /// leading.
    pub fn transfer(&mut self, now: Time, to: ReplicaId) -> bool {
        if !self.is_leader() || to == self.config.id || !self.membership.is_voter(to) {
            return false;
        }
        if self.election.transfer.is_some_and(|transfer| transfer.to == to) {
            return true;
        }
        let until = now + self.reply_timeout();
        self.election.transfer = Some(Transfer { to, until, timeout_now_sent: false });
        self.renew_lease();
        if let Some(progress) = self.progress.get_mut(&to) {
            progress.is_due = true;
        }
        self.maybe_send_timeout_now();
        true
    }

    /// Sends `TimeoutNow` once the transfer target has the whole log. The resulting election ignores leases,
    /// and the message can be delayed without bound, so the lease is revoked for the rest of the term.
    pub(crate) fn maybe_send_timeout_now(&mut self) {
        let Some(transfer) = &mut self.election.transfer else { return };
        let to = transfer.to;
        let matched = self.progress.get(&to).map(crate::Progress::matched);
        if matched == Some(self.log.last_index()) && !core::mem::replace(&mut transfer.timeout_now_sent, true)
        {
            self.election.is_lease_revoked = true;
            self.renew_lease();
            self.send(to, Body::TimeoutNow);
        }
    }

    /// Resends `TimeoutNow` with each heartbeat. The target may have missed it or not been ready, for example
    /// because of an unapplied membership change.
    pub(crate) fn resend_timeout_now(&mut self) {
        if let Some(transfer) = &mut self.election.transfer {
            transfer.timeout_now_sent = false;
            self.maybe_send_timeout_now();
        }
    }

    /// Handles the election and leadership timers that have expired.
    pub(crate) fn tick_timers(&mut self, now: Time) {
        if self.is_leader() {
            self.check_leadership(now);
        } else if self.is_sole_voter() && now >= self.election.embargo_until {
            if now >= self.election.expires() {
                self.election.reset_timer(now);
            }
            if self.role == Role::Follower && self.config.auto_elect_sole_voter {
                self.start_campaign(now, false);
            }
        } else if now >= self.election.expires() {
            self.election.reset_timer(now);
            self.start_campaign(now, false);
        }
    }

    /// The time after which a write counts as hung. It is at least one election timeout, because stepping
    /// down for a slow disk costs that long.
    fn disk_timeout(&self) -> Duration {
        self.config.disk_timeout.max(self.config.election_timeout)
    }

    fn check_leadership(&mut self, now: Time) {
        if self.election.transfer.is_some_and(|transfer| now >= transfer.until) {
            self.election.transfer = None;
            self.renew_lease();
        }
        if self.config.check_quorum && !self.is_quorum_active(now) {
            base::mark!("raft: a leader that hears no majority steps down");
            self.become_follower(now, self.term, None);
            return;
        }
        if self.disk.is_hung(now, self.disk_timeout()) && !self.is_sole_voter() {
            self.handle_hung_disk(now);
        }
    }

    /// True if a quorum made contact within the last election timeout.
    fn is_quorum_active(&self, now: Time) -> bool {
        let own = self.config.id;
        let contact = |id| {
            if id == own { Some(now) } else { self.progress.get(&id).map(crate::Progress::last_contact) }
        };
        joint::quorum_value(&self.membership, contact).is_none_or(|at| now.since(at) < self.reply_timeout())
    }

    /// Transfers leadership to an up-to-date voter because the leader's disk is hung. If that isn't possible,
    /// steps down after twice `disk_timeout`, so that another leader can be elected.
    fn handle_hung_disk(&mut self, now: Time) {
        if self.election.transfer.is_none() {
            let last = self.log.last_index();
            let successor = self
                .other_voters()
                .into_iter()
                .find(|id| self.progress.get(id).is_some_and(|progress| progress.matched() == last));
            if let Some(to) = successor.filter(|_| now >= self.election.pinned_until) {
                base::mark!("raft: leadership flees a hung disk");
                self.transfer(now, to);
                return;
            }
        }
        if self.disk.is_hung(now, self.disk_timeout() * 2) {
            base::mark!("raft: a leader with a hung disk steps down");
            self.become_follower(now, self.term, None);
        }
    }

    /// Pins the leadership: records a guarantee that no other replica leads before `until`. Until then this
    /// replica starts no transfer of its own accord and grants no vote.
    pub fn pin_leadership_until(&mut self, until: Time) {
        self.election.pinned_until = self.election.pinned_until.max(until);
    }

    /// Forgets the leader without changing the term, so that the next candidate can get this replica's vote.
    /// Does nothing if lease reads are enabled.
    pub fn forget_leader(&mut self) {
        if self.role == Role::Follower && !self.config.lease_reads {
            self.leader = None;
            self.election.last_contact = None;
        }
    }

    /// Hints that the leader is alive although its heartbeats are queued behind a large message. Resets the
    /// election timer.
    pub fn hint_leader_alive(&mut self, now: Time) {
        if self.leader.is_some() && !self.is_leader() {
            self.election.reset_timer(now);
            self.election.last_contact = Some(now);
        }
    }

    /// Sets the time before which this replica neither votes nor campaigns. A later call may shorten it.
    /// Meant for a sole voter, which would otherwise lead immediately.
    pub fn set_vote_embargo(&mut self, until: Time) {
        self.election.embargo_until = until;
    }

    /// Updates the lease parameters after startup. Starts a vote embargo of the new election timeout, so that
    /// a lease based on the new values also stays safe.
    pub fn set_timing(&mut self, now: Time, election_timeout: Duration, drift_permille: u32) {
        self.config.election_timeout = election_timeout;
        self.config.clock_drift_permille = drift_permille;
        self.randomize_timeout();
        self.renew_lease();
        if self.config.startup_embargo && !self.was_always_sole_voter() {
            self.election.embargo_until = self.election.embargo_until.max(now + election_timeout);
        }
    }

    /// True during the vote embargo.
    pub fn in_vote_embargo(&self, now: Time) -> bool {
        now < self.election.embargo_until
    }

    /// For tests: overrides the current randomized election timeout.
    #[doc(hidden)]
    pub fn set_randomized_timeout(&mut self, timeout: Duration) {
        self.election.timeout = timeout;
    }

    pub(crate) fn next_deadline(&self) -> Option<Time> {
        let deadline = if self.is_leader() {
            // The leader checks its disk and its quorum at every heartbeat.
            let transfer = self.election.transfer.map_or(Time::MAX, |transfer| transfer.until);
            let round = self.reads.deadline().unwrap_or(Time::MAX);
            let is_alone = self.progress.len() == 1 && self.durable_index() == self.log.last_index();
            let delay = if is_alone { IDLE_LEADER_DELAY } else { Duration::ZERO };
            (self.next_heartbeat + delay).min(transfer).min(round)
        } else if self.membership.is_voter(self.config.id) {
            self.election.expires()
        } else {
            return None;
        };
        Some(deadline)
    }
}
