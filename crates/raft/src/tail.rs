//! Recovery from an unreadable log tail.
//!
//! The last batch on disk may be unreadable. If a crash tore it, it was never acknowledged. If it was
//! corrupted later, it may have been acknowledged and counted towards a commit. The cases are
//! indistinguishable, so the tail is *uncertain* until resolved:
//!
//! - **The replica's vote, including for itself, is conditional** unless the candidate's log covers the
//!   entries that may have been lost. It counts only if every voter agrees
//!   (`VoteResponse::GrantedIfUnanimous`).
//! - Otherwise the replica participates normally, since its new acknowledgements are durable.
//!
//! # Safety
//!
//! Suppose entry `e` was committed with the help of replica D, which then lost it. An election won by
//! unconditional grants has a majority of voters that each have an intact log, or whose possibly lost entries
//! the candidate's log covers. That majority intersects the one that committed `e` in a voter that has `e` or
//! votes as if it did, so the winner has `e` (Raft, section 5.4.3).
//!
//! In a unanimous election the winner's log is at least as up to date as every readable log, so if any voter
//! still has `e`, the winner does. If no voter has `e`, no rule could recover it: either it was never durable
//! on a majority, or every good copy is gone.
//!
//! # Resolution
//!
//! The uncertainty ends once D's log durably matches a leader's through an index beyond which nothing can
//! have been lost:
//!
//! - The last possibly lost entry, if it is known and the leader's term isn't older. A leader of the same
//!   term sent that very entry, and a leader of a newer term has everything committed before its election.
//! - Otherwise, the leader's last index at some time after D's restart, which covers everything that D
//!   acknowledged in this leader's term. D requests that index with a nonce (`Body::TailQuery`), so that a
//!   stale reply can't be mistaken for the answer.
//!
//! Winning an election also ends the uncertainty, since the winner has every committed entry, as shown above.
//!
//! A leader of the same term may still believe that D has the lost entries, and the query corrects that. A
//! delayed acknowledgement from before the loss can still count towards committing `e`. That is safe, because
//! D votes as if it had `e` until the tail is resolved.
//!
//! # Undetected loss
//!
//! A log can also lose entries without a trace, if the disk is restored to an earlier state. Nothing makes
//! that safe, because votes are lost too. But a heartbeat whose commit index exceeds the log reveals the
//! loss. The tail then counts as uncertain, and the replica catches up.

use crate::config::{Config, UncertainTail};
use crate::message::{Body, VoteResponse};
use crate::raft::{Effect, Raft};
use base::{Index, Outbox, ReplicaId, Rng, Term, Time};

/// The state of tail recovery.
#[derive(Debug)]
pub(crate) struct Tail {
    uncertain: Option<UncertainTail>,
    nonce: u64,
    /// The last index that this term's leader reported.
    leader_last: Option<Index>,
    /// The index through which the log matches that of this term's leader.
    matched: Index,
    report_resolved: bool,
    /// `Effect::TailLost` is due at the next flush.
    report_lost: bool,
}

impl Tail {
    pub(crate) fn new(uncertain: Option<UncertainTail>, config: &Config, now: Time) -> Self {
        let uncertain = uncertain.filter(|_| !base::bug!(config.bugs.ignore_uncertain_tail));
        let nonce = Rng::new(config.seed ^ now.as_nanos().rotate_left(32)).next_u64();
        Self {
            uncertain,
            nonce,
            leader_last: None,
            matched: Index::ZERO,
            report_resolved: false,
            report_lost: false,
        }
    }

    pub(crate) fn is_uncertain(&self) -> bool {
        self.uncertain.is_some()
    }

    /// The kind of grant to give to a candidate whose log ends at `last`.
    pub(crate) fn vote_response(&self, last: (Term, Index)) -> VoteResponse {
        match self.uncertain {
            None => VoteResponse::Granted,
            Some(UncertainTail { last: Some(lost) }) if last >= lost => VoteResponse::Granted,
            Some(_) => VoteResponse::GrantedIfUnanimous,
        }
    }

    /// Discards the previous leader's last index and match index, which don't apply to the next leader.
    pub(crate) fn new_leader(&mut self) {
        self.leader_last = None;
        self.matched = Index::ZERO;
    }

    /// The log is equal to the leader's through `index`.
    pub(crate) fn matched(&mut self, index: Index) {
        self.matched = self.matched.max(index);
    }

    /// Marks the tail uncertain, because the leader counts on acknowledged entries that the log lacks.
    pub(crate) fn mark_lost(&mut self) {
        if self.uncertain.is_none() {
            base::mark!("raft: a log is shorter than it was");
            self.uncertain = Some(UncertainTail { last: None });
            // Invalidate replies to earlier queries.
            (self.nonce, self.leader_last) = (self.nonce.wrapping_add(1), None);
            (self.report_resolved, self.report_lost) = (false, true);
        }
    }

    pub(crate) fn resolve(&mut self) {
        self.report_resolved |= self.uncertain.take().is_some();
    }

    pub(crate) fn flush(&mut self, out: &mut Outbox<Effect>) {
        if core::mem::take(&mut self.report_lost) {
            out.push(Effect::TailLost);
        }
        if core::mem::take(&mut self.report_resolved) {
            out.push(Effect::TailResolved);
        }
    }
}

impl Raft {
    /// Asks the leader for its last index while the tail is uncertain.
    pub(crate) fn send_tail_query(&mut self, leader: ReplicaId) {
        if self.tail.is_uncertain() {
            let (nonce, last_index) = (self.tail.nonce, self.log.last_index());
            self.send(leader, Body::TailQuery { nonce, last_index });
        }
    }

    pub(crate) fn handle_tail_query(&mut self, from: ReplicaId, nonce: u64, last: Index) {
        if let Some(progress) = self.progress.get_mut(&from) {
            if last < progress.matched() {
                base::mark!("raft: a follower lost what it had acknowledged");
                progress.rewind_match(last);
                progress.is_due = true;
            }
            let last_index = self.log.last_index();
            self.send(from, Body::TailReply { nonce, last_index });
        }
    }

    pub(crate) fn handle_tail_reply(&mut self, nonce: u64, last: Index) {
        if self.tail.is_uncertain() && nonce == self.tail.nonce {
            self.tail.leader_last = self.tail.leader_last.or(Some(last));
            self.maybe_resolve_tail();
        }
    }

    /// Resolves the uncertain tail if the log durably matches the leader's far enough.
    pub(crate) fn maybe_resolve_tail(&mut self) {
        let Some(uncertain) = self.tail.uncertain else { return };
        let known = uncertain.last.filter(|(term, _)| *term <= self.term).map(|(_, index)| index);
        let reached = self.tail.matched.min(self.disk.durable());
        if [known, self.tail.leader_last].into_iter().flatten().any(|target| reached >= target) {
            self.tail.resolve();
        }
    }
}
