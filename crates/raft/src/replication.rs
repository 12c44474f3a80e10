//! Log replication and commitment (Raft, sections 5.3 and 5.4.2), and heartbeats.
//!
//! The leader sends new entries to its followers and its own disk in parallel, and counts its own log only
//! once it is durable. A majority of followers can therefore commit without the leader's disk.

use crate::message::{AppendResult, Body};
use crate::progress::{self, Progress, ProgressState};
use crate::quorum::joint;
use crate::raft::{Effect, Raft, Role};
use alloc::vec::Vec;
use base::{ConfigChange, Entry, Index, NodeId, Outbox, Payload, ReplicaId, Term, Time};

/// Entries loaded from disk for a follower that is far behind.
#[derive(Debug, Default)]
pub(crate) struct Loads {
    /// The index range requested from the node.
    requested: Option<(Index, Index)>,
    /// The loaded entries, kept for one flush.
    loaded: Vec<Entry>,
}

impl Loads {
    pub(crate) fn clear(&mut self) {
        self.requested = None;
        self.loaded.clear();
    }

    fn slice(&self, first: Index, bytes_max: usize) -> Vec<Entry> {
        let Some(skip) = self.loaded.first().and_then(|entry| first.0.checked_sub(entry.index.0)) else {
            return Vec::new();
        };
        let mut bytes = 0;
        let rest = self.loaded.iter().skip(usize::try_from(skip).unwrap_or(usize::MAX));
        rest.take_while(|entry| {
            let first = bytes == 0;
            bytes += entry.weight();
            first || bytes <= bytes_max
        })
        .cloned()
        .collect()
    }
}

impl Raft {
    /// Adds an entry of this leader's term to its log.
    pub(crate) fn append(&mut self, payload: Payload) -> Index {
        let entry = Entry { term: self.term, index: self.log.last_index().next(), payload };
        let index = entry.index;
        self.uncommitted_bytes += entry.weight();
        self.log.push(entry);
        index
    }

    /// As leader: raises its own match index to the durable index.
    pub(crate) fn count_own_log(&mut self) {
        let durable = self.disk.durable();
        if let Some(progress) = self.progress.get_mut(&self.config.id)
            && progress.update_match(durable)
        {
            self.advance_commit();
        }
    }

    /// As leader: commits the entries that a quorum has. Entries of earlier terms are committed only along
    /// with one of the current term, because a majority may have them and still elect a leader that doesn't
    /// (Raft, figure 8).
    pub(crate) fn advance_commit(&mut self) {
        let matched = |id| self.progress.get(&id).map(Progress::matched);
        let Some(reached) = joint::quorum_value(&self.membership, matched) else { return };
        let is_own = self.log.term(reached) == Some(self.term);
        let is_own = is_own || base::bug!(self.config.bugs.commit_earlier_term_by_counting);
        if reached <= self.commit || !is_own {
            return;
        }
        self.is_commit_urgent |= self.log.has_config(self.commit.next(), reached);
        self.uncommitted_bytes -= self.log.weight_between(self.commit, reached).min(self.uncommitted_bytes);
        self.commit = reached;
        self.reads.handle_commit(reached);
    }

    /// As leader: makes the next flush send the commit index to the follower on node `to` if it has advanced,
    /// even without new entries.
    pub fn announce_commit(&mut self, to: NodeId) {
        for (_, progress) in self.progress.iter_mut().filter(|(peer, _)| peer.node == to) {
            progress.is_due |= progress.needs_commit_update(self.commit);
        }
    }

    fn commit_to(&mut self, index: Index) {
        self.commit = self.commit.max(index.min(self.log.last_index()));
    }

    // The follower's side.

    pub(crate) fn handle_append(
        &mut self,
        from: ReplicaId,
        (prev_term, prev_index): (Term, Index),
        commit: Index,
        entries: Vec<Entry>,
        sent: Time,
    ) {
        if self.snapshots.is_restoring() {
            base::mark!("raft: an append while the log is being replaced");
            return;
        }
        if prev_index < self.commit {
            // Through the commit index all logs are equal.
            let result = AppendResult::Matched(self.commit);
            self.tail.matched(self.commit);
            self.send_when_durable(from, Body::AppendReply { result, sent });
            return;
        }
        if self.log.term(prev_index) != Some(prev_term) {
            let (hint_index, hint_term) =
                self.log.find_conflict_by_term(prev_index.min(self.last_index()), prev_term);
            let result = AppendResult::Rejected { rejected: prev_index, hint_index, hint_term };
            self.send(from, Body::AppendReply { result, sent });
            return;
        }
        let last_new = Index(prev_index.0 + entries.len() as u64);
        if !self.append_from_leader(entries) {
            return;
        }
        self.commit_to(commit.min(last_new));
        self.tail.matched(last_new);
        self.send_when_durable(from, Body::AppendReply { result: AppendResult::Matched(last_new), sent });
        self.maybe_resolve_tail();
    }

    /// Appends the new entries, truncating any conflicting suffix. Returns false if that would overwrite a
    /// committed entry, which no valid leader requests.
    fn append_from_leader(&mut self, entries: Vec<Entry>) -> bool {
        let is_known = |entry: &Entry| self.log.term(entry.index) == Some(entry.term);
        let known = entries.iter().take_while(|entry| is_known(entry)).count();
        let Some(first) = entries.get(known).map(|entry| entry.index) else { return true };
        if first <= self.commit {
            return false;
        }
        if first <= self.log.last_index() {
            self.log.truncate(first);
            self.disk.truncated(first);
        }
        for entry in entries.into_iter().skip(known) {
            self.log.push(entry);
        }
        true
    }

    /// Handles a former voter's commit index. If this log has the same term at `index`, the two logs are
    /// equal through that index, so this replica can commit it too.
    pub(crate) fn handle_committed(&mut self, now: Time, index: Index, term: Term) {
        let is_news = index > self.commit && self.log.term(index) == Some(term);
        if is_news && self.leader.is_none() && !self.snapshots.is_restoring() {
            base::mark!("raft: a former voter reports a commit");
            // A campaign must begin with all committed changes of members applied.
            if self.role != Role::Follower {
                self.become_follower(now, self.term, None);
            }
            self.commit_to(index);
        }
    }

    pub(crate) fn handle_heartbeat(&mut self, from: ReplicaId, commit: Index, sent: Time, round: u64) {
        // The leader caps `commit` at the match index, so it exceeds this log only if the tail was lost.
        if !self.snapshots.is_restoring() {
            if commit <= self.log.last_index() {
                self.commit_to(commit);
            } else {
                self.tail.mark_lost();
            }
        }
        // This reply needn't wait for the disk: after a crash the vote embargo covers the lease, and the
        // voters that elected the leader have persisted the term.
        self.send(from, Body::HeartbeatReply { sent: self.echo(sent), round });
        self.send_promise(from, sent);
        self.send_tail_query(from);
    }

    // The leader's side.

    /// Records a current-term reply and renews the lease. Returns false if the sender isn't a tracked
    /// follower.
    pub(crate) fn accept_follower_reply(&mut self, now: Time, from: ReplicaId, sent: Time) -> bool {
        let Some(progress) = self.progress.get_mut(&from) else { return false };
        progress.record_contact(now);
        self.handle_promise(now, from, sent, self.promises().implied);
        true
    }

    pub(crate) fn handle_matched(&mut self, from: ReplicaId, index: Index) {
        let (last, first) = (self.log.last_index(), self.log.first_index());
        let Some(progress) = self.progress.get_mut(&from) else { return };
        if index > last {
            return self.show_missing_entry(from, index);
        }
        let advanced = progress.update_match(index);
        // Even without progress, a reply that confirms the match index ends probing.
        let probe_confirmed = progress.matched() == index && progress.state() == ProgressState::Probe;
        if !advanced && !probe_confirmed {
            return;
        }
        match progress.state() {
            ProgressState::Probe => progress.become_replicate(),
            ProgressState::Snapshot if progress.matched().next() >= first => progress.become_replicate(),
            ProgressState::Snapshot => {}
            ProgressState::Replicate => progress.free_inflights(index),
        }
        self.advance_commit();
        if self.transferring_to() == Some(from) {
            self.maybe_send_timeout_now();
        }
    }

    pub(crate) fn handle_rejected(&mut self, from: ReplicaId, rejected: Index, hint: Index, hint_term: Term) {
        let next = if hint_term > Term(0) { self.log.find_conflict_by_term(hint, hint_term).0 } else { hint };
        let Some(progress) = self.progress.get_mut(&from) else { return };
        if progress.handle_rejection(rejected, next) {
            if progress.state() == ProgressState::Replicate {
                progress.become_probe();
            }
            progress.is_due = true;
            self.show_compacted_conflict(from, hint, hint_term);
        }
    }

    pub(crate) fn handle_heartbeat_reply(&mut self, from: ReplicaId, round: u64) {
        let last = self.log.last_index();
        let Some(progress) = self.progress.get_mut(&from) else { return };
        progress.resume();
        progress.is_due |= progress.matched() < last || progress.state() == ProgressState::Probe;
        progress.acked_round = progress.acked_round.max(round.min(self.reads.round()));
        self.confirm_rounds();
    }

    pub(crate) fn handle_unreachable(&mut self, peer: ReplicaId) {
        if let Some(progress) = self.progress.get_mut(&peer)
            && progress.state() == ProgressState::Replicate
            && peer != self.config.id
        {
            progress.become_probe();
        }
    }

    /// As leader: sends each follower as much as its window allows.
    pub(crate) fn replicate(&mut self, now: Time, out: &mut Outbox<Effect>) {
        let mut progress = core::mem::take(&mut self.progress);
        for (peer, progress) in &mut progress {
            if *peer != self.config.id {
                self.replicate_to(now, *peer, progress, out);
            }
        }
        self.progress = progress;
        self.is_commit_urgent = false;
        self.loads.loaded.clear();
    }

    fn replicate_to(
        &mut self,
        now: Time,
        peer: ReplicaId,
        progress: &mut Progress,
        out: &mut Outbox<Effect>,
    ) {
        let notify_commit = self.config.notify_commits || self.is_commit_urgent;
        let mut even_if_empty = core::mem::take(&mut progress.is_due);
        even_if_empty |= notify_commit && progress.needs_commit_update(self.commit);
        if progress.state() == ProgressState::Snapshot {
            self.resend_snapshot(now, peer, progress);
        }
        while self.send_append(now, peer, progress, even_if_empty, out) {
            even_if_empty = false;
        }
    }

    fn send_append(
        &mut self,
        now: Time,
        peer: ReplicaId,
        progress: &mut Progress,
        even_if_empty: bool,
        out: &mut Outbox<Effect>,
    ) -> bool {
        if progress.is_paused() {
            return false;
        }
        let prev_index = progress.next().prev();
        let Some(prev_term) = self.log.term(prev_index) else {
            self.send_snapshot(now, peer, progress);
            return false;
        };
        let is_full = progress.state() == ProgressState::Replicate && progress.inflights().is_full();
        let entries =
            if is_full || progress.is_probe_limit_reached() || progress.next() > self.log.last_index() {
                Vec::new()
            } else if let Some(entries) = self.entries_from(progress.next(), out) {
                entries
            } else {
                return false;
            };
        if entries.is_empty() && !even_if_empty {
            return false;
        }
        progress.record_append(entries.len(), entries.iter().map(Entry::weight).sum(), self.commit);
        let commit = self.commit;
        self.send(peer, Body::Append { prev_index, prev_term, commit, entries, sent: now });
        true
    }

    /// The entries from `first` for one append, from memory or the last load. Otherwise requests them from
    /// disk and returns `None`.
    fn entries_from(&mut self, first: Index, out: &mut Outbox<Effect>) -> Option<Vec<Entry>> {
        let bytes_max = self.config.append_bytes_max;
        if first >= self.log.cached_from() {
            return Some(self.log.slice(first, self.log.last_index(), bytes_max));
        }
        let loaded = self.loads.slice(first, bytes_max);
        if !loaded.is_empty() {
            return Some(loaded);
        }
        if self.loads.requested.is_none() {
            let through = self.log.cached_from().prev();
            self.loads.requested = Some((first, through));
            out.push(Effect::LoadEntries { first, through, bytes_max: bytes_max.saturating_mul(4) });
        }
        None
    }

    pub(crate) fn handle_entries_loaded(&mut self, first: Index, entries: Vec<Entry>) {
        let Some((_, through)) = self.loads.requested.take_if(|(requested, _)| *requested == first) else {
            return;
        };
        if self.log.matches(first, &entries) {
            self.loads.loaded = entries;
            return;
        }
        base::mark!("raft: entries that only a snapshot can replace");
        self.log.compact(through.min(self.snapshots.index()).next());
        for progress in self.progress.values_mut().filter(|progress| progress.next() <= through) {
            if self.log.term(progress.next().prev()).is_some() {
                progress.pause();
            }
        }
    }

    /// As leader: sends heartbeats when due, at times shared by all groups of a node.
    pub(crate) fn tick_heartbeat(&mut self, now: Time) {
        if self.is_leader() && now >= self.next_heartbeat {
            self.next_heartbeat = self.heartbeat_after(now);
            self.send_heartbeats(now, |_| true);
            self.resend_timeout_now();
        }
    }

    pub(crate) fn heartbeat_after(&self, now: Time) -> Time {
        let interval = u64::try_from(self.config.heartbeat_interval.as_nanos()).unwrap_or(u64::MAX).max(1);
        Time::from_nanos((now.as_nanos() / interval).saturating_add(1).saturating_mul(interval))
    }

    /// Sends a heartbeat with the latest round to each follower that `is_recipient` selects.
    pub(crate) fn send_heartbeats(&mut self, now: Time, is_recipient: impl Fn(&Progress) -> bool) {
        let (own, round, committed) = (self.config.id, self.reads.round(), self.commit);
        let mut progress = core::mem::take(&mut self.progress);
        for (peer, progress) in progress.iter_mut().filter(|(peer, it)| **peer != own && is_recipient(it)) {
            let commit = progress.matched().min(committed);
            progress.record_commit_sent(commit);
            self.send(*peer, Body::Heartbeat { commit, sent: now, round });
        }
        self.progress = progress;
    }

    // Membership.

    pub(crate) fn sync_progress(&mut self, now: Time, next: Index) {
        let window = self.window();
        progress::sync_members(&mut self.progress, &self.membership, next, window, now);
    }

    /// Updates the leader's state after a membership change.
    pub(crate) fn members_changed(&mut self, now: Time) {
        if !self.is_leader() {
            return;
        }
        if !self.membership.is_voter(self.config.id) && self.config.step_down_on_removal {
            self.become_follower(now, self.term, None);
            return;
        }
        self.sync_progress(now, self.log.last_index());
        if self.transferring_to().is_some_and(|to| !self.membership.is_voter(to)) {
            self.election.transfer = None;
        }
        self.count_own_log();
        self.advance_commit();
        self.confirm_rounds();
        self.renew_lease();
    }

    /// As leader: proposes leaving an `auto_leave` joint configuration once it is applied.
    pub(crate) fn leave_joint_if_due(&mut self) {
        let is_due = self.is_leader()
            && self.membership.is_joint()
            && self.membership.auto_leave
            && self.applied >= self.pending_change
            && self.election.transfer.is_none();
        if is_due {
            self.pending_change = self.append(Payload::Config(ConfigChange::default()));
        }
    }
}
