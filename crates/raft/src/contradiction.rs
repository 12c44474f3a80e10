//! Detects a leader whose log lacks a committed entry. Raft rules that out, unless voters have lost entries
//! that they had acknowledged, as when an old copy of a disk is put back. The replica that notices may have
//! the only copy of the committed entries. So it keeps its log, and stops voting and acknowledging.

use crate::message::Body;
use crate::raft::Raft;
use alloc::vec::Vec;
use base::{Entry, Index, ReplicaId, Term, Time};

impl Raft {
    /// Whether a leader has contradicted an entry that this replica had committed.
    pub fn is_contradicted(&self) -> bool {
        self.is_contradicted
    }

    /// Marks this replica as contradicted, which permanently ends its participation in the group.
    pub fn mark_contradicted(&mut self, now: Time) {
        base::mark!("raft: a peer would replace what is committed");
        self.is_contradicted = true;
        self.become_follower(now, self.term, None);
    }

    /// As leader: lets a follower that has an entry of `term` at `index` detect a contradiction before a
    /// snapshot replaces its log. If the compacted part of the leader's log had begun a later term by
    /// `index`, this sends an empty append that names the first entry of that later term.
    pub(crate) fn show_compacted_conflict(&mut self, to: ReplicaId, index: Index, term: Term) {
        let start =
            self.log.compacted_start_after(term).filter(|(start, _)| term > Term(0) && *start <= index);
        if let Some((prev_index, prev_term)) = start {
            self.show_entry(to, prev_index, prev_term);
        }
    }

    /// As leader: answers a follower that claims a match at `index`, beyond the leader's log. The follower
    /// must have committed entries from another leader of this term. An append with the previous term 0 tells
    /// the follower that this leader has no such entry.
    pub(crate) fn show_missing_entry(&mut self, to: ReplicaId, index: Index) {
        self.show_entry(to, index, Term(0));
    }

    fn show_entry(&mut self, to: ReplicaId, prev_index: Index, prev_term: Term) {
        let (commit, entries, sent) = (Index::ZERO, Vec::new(), Time::ZERO);
        self.send(to, Body::Append { prev_index, prev_term, commit, entries, sent });
    }

    /// Whether this message from the current leader shows that its log differs from the committed entries
    /// here.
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

    /// Whether a log that has `term` at `index` must lack one of this replica's committed entries.
    fn contradicts(&self, index: Index, term: Term) -> bool {
        if index > self.commit {
            return false;
        }
        match self.log.term(index) {
            Some(own) => own != term,
            // The entry is compacted, but its term can't exceed that of the last compacted entry.
            None => self.log.term(self.log.first_index().prev()).is_some_and(|later| term > later),
        }
    }
}
