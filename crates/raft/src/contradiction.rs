//! A leader whose log lacks a committed entry. Raft rules that out, unless voters have lost what they had
//! acknowledged, as when an old copy of a disk is put back. The replica that notices may have the only copy
//! of those entries. So it keeps them, and neither votes nor acknowledges any more.

use crate::message::Body;
use crate::raft::Raft;
use alloc::vec::Vec;
use base::{Entry, Index, ReplicaId, Term, Time};

impl Raft {
    /// Whether a leader has contradicted an entry that this replica had committed.
    pub fn is_contradicted(&self) -> bool {
        self.is_contradicted
    }

    /// Ends this replica's part in its group for good.
    pub fn mark_contradicted(&mut self, now: Time) {
        base::mark!("raft: a peer would replace what is committed");
        self.is_contradicted = true;
        self.become_follower(now, self.term, None);
    }

    /// As leader: a follower has an entry of `term` at `index`. If this log had begun a later term by then,
    /// and is compacted, a snapshot will replace the follower's. This lets it notice a contradiction first.
    pub(crate) fn show_compacted_conflict(&mut self, to: ReplicaId, index: Index, term: Term) {
        let start =
            self.log.compacted_start_after(term).filter(|(start, _)| term > Term(0) && *start <= index);
        if let Some((prev_index, prev_term)) = start {
            self.show_entry(to, prev_index, prev_term);
        }
    }

    /// As leader: a follower claims a match at `index`, beyond this log. So it has committed entries of
    /// another leader of this term. Term 0 tells it that there is no such entry here.
    pub(crate) fn show_missing_entry(&mut self, to: ReplicaId, index: Index) {
        self.show_entry(to, index, Term(0));
    }

    fn show_entry(&mut self, to: ReplicaId, prev_index: Index, prev_term: Term) {
        let (commit, entries, sent) = (Index::ZERO, Vec::new(), Time::ZERO);
        self.send(to, Body::Append { prev_index, prev_term, commit, entries, sent });
    }

    /// Whether this message of the current leader shows a log that differs from the committed one.
    pub(crate) fn is_contradicted_by(&self, body: &Body) -> bool {
        match body {
            Body::Append { prev_index, prev_term, entries, .. } => {
                let mut committed = entries.iter().take_while(|entry| entry.index <= self.commit);
                // Voters that have lost their votes can elect a second leader in one term.
                let differs = |entry: &Entry| self.log.get(entry.index).is_some_and(|own| own != entry);
                self.contradicts(*prev_index, *prev_term)
                    || committed.any(|entry| self.contradicts(entry.index, entry.term) || differs(entry))
            }
            Body::Snapshot { index, term, .. } => self.contradicts(*index, *term),
            _ => false,
        }
    }

    /// Whether a log with this entry can't have all committed ones.
    fn contradicts(&self, index: Index, term: Term) -> bool {
        if index > self.commit {
            return false;
        }
        match self.log.term(index) {
            Some(own) => own != term,
            // It is compacted, but terms never fall along a log.
            None => self.log.term(self.log.first_index().prev()).is_some_and(|later| term > later),
        }
    }
}
