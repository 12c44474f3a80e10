//! Log compaction, and snapshots for followers that need compacted entries. Raft carries only a manifest. The
//! node fetches the chunks that it lists from any replica that has them.

use crate::message::{AppendResult, Body};
use crate::progress::{Progress, ProgressState};
use crate::raft::{Effect, Raft};
use base::{Duration, Index, Membership, Outbox, ReplicaId, Term, Time};
use bytes::Bytes;

/// The newest snapshot, and the one that is being fetched.
#[derive(Debug)]
pub(crate) struct Snapshots {
    newest: Snapshot,
    restoring: Option<Snapshot>,
    /// Whether the state machine can't apply the log, and so needs a snapshot (`set_needs_snapshot`).
    is_needed: bool,
}

#[derive(Clone, Debug)]
struct Snapshot {
    index: Index,
    term: Term,
    membership: Membership,
    manifest: Bytes,
}

impl Snapshots {
    pub(crate) fn new(index: Index, term: Term, membership: &Membership, manifest: Bytes) -> Self {
        let newest = Snapshot { index, term, membership: membership.clone(), manifest };
        Self { newest, restoring: None, is_needed: false }
    }

    /// The last index included in the newest snapshot.
    pub(crate) fn index(&self) -> Index {
        self.newest.index
    }

    /// True while a snapshot is being fetched to replace the log.
    pub(crate) fn is_restoring(&self) -> bool {
        self.restoring.is_some()
    }
}

impl Raft {
    /// The last index included in the newest snapshot.
    pub fn snapshot_index(&self) -> Index {
        self.snapshots.index()
    }

    /// Registers a durable snapshot at `index`, which is offered to followers from now on. Compacts the
    /// entries before `keep_from`, capped at the entry after `index`.
    pub fn snapshot_taken(&mut self, index: Index, manifest: Bytes, keep_from: Index) {
        let Some(term) = self.log.term(index) else { return };
        if index < self.snapshots.newest.index || index > self.applied {
            return;
        }
        let at = self.history.partition_point(|(from, _)| *from <= index);
        self.history.drain(..at.saturating_sub(1));
        let membership =
            self.history.first().map_or_else(Membership::default, |(_, members)| members.clone());
        self.snapshots.newest = Snapshot { index, term, membership, manifest };
        self.log.compact(keep_from.min(index.next()).min(self.disk.log_from));
    }

    /// As leader: true if a follower seen within `timeout` is waiting for the newest snapshot or for entries
    /// that are only on disk. Taking a newer snapshot would discard both.
    pub fn has_follower_catching_up(&self, now: Time, timeout: Duration) -> bool {
        let cached = self.log.cached_from();
        let mut followers = self.progress.iter().filter(|(id, _)| self.is_leader() && **id != self.config.id);
        followers.any(|(_, progress)| {
            let lacks = progress.state() == ProgressState::Snapshot || progress.next() < cached;
            lacks && !progress.has_snapshot_failed && now.since(progress.last_contact()) < timeout
        })
    }

    /// Releases the entries through `through` from memory, as far as they are durable and applied. Followers
    /// that need them are served by [`Effect::LoadEntries`].
    pub fn release_cached(&mut self, through: Index) {
        self.log.release(through.min(self.applied).min(self.disk.durable()));
    }

    /// Whether the snapshot of this index, from `Effect::Restore`, is still awaited.
    pub fn awaits_snapshot(&self, index: Index) -> bool {
        self.snapshots.restoring.as_ref().is_some_and(|snapshot| snapshot.index == index)
    }

    /// Starts a blank replica from a state that the node has obtained by itself: the upper half of a split
    /// shard. The replica keeps its term and vote. The state has no manifest until the first snapshot.
    pub fn inherit(&mut self, now: Time, (index, term): (Index, Term), membership: Membership) {
        base::invariant!("only a blank replica inherits a state", self.log.last_index() == Index::ZERO);
        if self.term < term {
            self.become_follower(now, term, None);
        }
        self.snapshots.restoring = Some(Snapshot { index, term, membership, manifest: Bytes::new() });
        self.handle_snapshot_installed(now, index);
        self.begin_inherited_log();
    }

    /// Appends the first entry after an inherited state, unless the log already has it. The entry is empty,
    /// and is committed without a quorum because all replicas add the same entry. Each replica can then take
    /// its first snapshot without the others.
    pub fn begin_inherited_log(&mut self) {
        let (index, term) = (self.snapshots.newest.index.next(), self.snapshots.newest.term);
        if self.log.last_index() < index {
            self.log.push(base::Entry { term, index, payload: base::Payload::Empty });
        }
        self.disk.is_hard_dirty |= self.term < term;
        (self.term, self.commit) = (self.term.max(term), self.commit.max(index));
    }

    // The leader's side.

    pub(crate) fn send_snapshot(&mut self, now: Time, peer: ReplicaId, progress: &mut Progress) {
        if now.since(progress.last_contact()) >= self.config.election_timeout {
            return;
        }
        let Snapshot { index, term, membership, manifest } = self.snapshots.newest.clone();
        progress.become_snapshot(index, now);
        self.send(peer, Body::Snapshot { index, term, membership, manifest, sent: now });
    }

    /// Sets whether this replica needs a snapshot because it can't apply its log. If so, it installs an
    /// offered snapshot even though its log has the snapshot's entries.
    pub fn set_needs_snapshot(&mut self, is_needed: bool) {
        self.snapshots.is_needed = is_needed;
    }

    /// As leader: offers the newest snapshot, once, to a follower that can't apply its log
    /// (`set_needs_snapshot`). Replication to the follower goes on as before.
    pub fn offer_snapshot(&mut self, now: Time, to: base::NodeId) {
        if let Some(peer) = self.progress.keys().copied().rfind(|peer| peer.node == to) {
            let Snapshot { index, term, membership, manifest } = self.snapshots.newest.clone();
            self.send(peer, Body::Snapshot { index, term, membership, manifest, sent: now });
        }
    }

    /// Resends the snapshot message periodically, since the follower may have restarted.
    pub(crate) fn resend_snapshot(&mut self, now: Time, peer: ReplicaId, progress: &mut Progress) {
        if now.since(progress.snapshot_sent_at) >= self.config.election_timeout {
            self.send_snapshot(now, peer, progress);
        }
    }

    pub(crate) fn handle_snapshot_reply(&mut self, from: ReplicaId, index: Index, installed: bool) {
        if installed {
            self.handle_matched(from, index);
        } else if let Some(progress) = self.progress.get_mut(&from)
            && progress.pending_snapshot() == index
        {
            progress.snapshot_failed();
        }
    }

    pub(crate) fn handle_snapshot_sent(&mut self, to: ReplicaId, ok: bool) {
        let Some(progress) = self.progress.get_mut(&to) else { return };
        if progress.state() != ProgressState::Snapshot {
            return;
        }
        if ok {
            progress.become_probe();
            progress.pause();
        } else {
            progress.snapshot_failed();
        }
    }

    // The follower's side.

    pub(crate) fn handle_snapshot(
        &mut self,
        from: ReplicaId,
        (term, index): (Term, Index),
        membership: Membership,
        manifest: Bytes,
        out: &mut Outbox<Effect>,
    ) {
        if self.snapshots.is_restoring() {
            return;
        }
        // A requested snapshot must cover every acknowledged entry, since it replaces the whole log.
        let is_wanted = self.snapshots.is_needed && index >= self.log.last_index();
        if !is_wanted && (index <= self.commit || self.log.term(index) == Some(term)) {
            // The log already covers the snapshot.
            self.commit = self.commit.max(index);
            self.tail.matched(self.commit);
            let result = AppendResult::Matched(self.commit);
            self.send_when_durable(from, Body::AppendReply { result, sent: Time::ZERO });
            return;
        }
        let (members, bytes) = (membership.clone(), manifest.clone());
        self.snapshots.restoring = Some(Snapshot { index, term, membership: members, manifest: bytes });
        out.push(Effect::Restore { from, index, term, membership, manifest });
    }

    pub(crate) fn handle_snapshot_installed(&mut self, now: Time, index: Index) {
        let Some(restored) = self.snapshots.restoring.take_if(|snapshot| snapshot.index == index) else {
            return;
        };
        self.log = crate::log::Log::new(restored.index, restored.term);
        self.disk.replaced(index);
        (self.commit, self.emitted, self.applied) = (index, index, index);
        self.changes.clear();
        self.history = alloc::vec![(index, restored.membership.clone())];
        self.membership = restored.membership.clone();
        (self.snapshots.newest, self.snapshots.is_needed) = (restored, false);
        self.members_changed(now);
        self.tail.matched(index);
        self.maybe_resolve_tail();
        if let Some(leader) = self.leader {
            self.send_when_durable(leader, Body::SnapshotReply { index, installed: true });
        }
    }

    pub(crate) fn handle_snapshot_failed(&mut self, index: Index) {
        if self.snapshots.restoring.take_if(|snapshot| snapshot.index == index).is_some()
            && let Some(leader) = self.leader
        {
            self.send(leader, Body::SnapshotReply { index, installed: false });
        }
    }
}
