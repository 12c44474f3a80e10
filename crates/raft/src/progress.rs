//! The leader's replication state for each follower. It determines what may be sent next, but sends nothing.

use base::{Index, Membership, OrdMap, ReplicaId, Time};

/// The window of unacknowledged appends.
pub mod inflights;

pub use inflights::Inflights;

/// The replication mode of a follower.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProgressState {
    /// Searching for the matching index, one append at a time.
    Probe,
    /// Pipelining appends.
    Replicate,
    /// Waiting for the follower to install a snapshot.
    Snapshot,
}

/// Flow control limits on a follower's unacknowledged appends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Window {
    /// The maximum number of non-empty appends.
    pub messages_max: usize,
    /// The maximum size of their entries.
    pub bytes_max: usize,
}

/// After this many unanswered probes with entries, further probes are empty.
const PROBES_MAX: u32 = 3;

/// The leader's replication state for one follower.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Progress {
    state: ProgressState,
    matched: Index,
    next: Index,
    /// The highest commit index sent.
    sent_commit: Index,
    /// Sending is paused until the follower replies.
    is_paused: bool,
    /// The number of unanswered non-empty appends in state `Probe`.
    probes: u32,
    /// The last snapshot transfer failed. The follower may lack the space for any snapshot.
    pub(crate) has_snapshot_failed: bool,
    /// The index of the snapshot being sent, in state `Snapshot`.
    pending_snapshot: Index,
    inflights: Inflights,
    last_contact: Time,
    promised_until: Option<Time>,
    /// The latest round of heartbeats that the follower has acknowledged.
    pub(crate) acked_round: u64,
    /// Whether the follower was part of the quorum that confirmed the last round.
    pub(crate) was_fastest: bool,
    /// An append is due, even an empty one.
    pub(crate) is_due: bool,
    pub(crate) snapshot_sent_at: Time,
}

impl Progress {
    /// A follower in an unknown state, to be probed from `next`.
    pub fn new(next: Index, window: Window, now: Time) -> Self {
        Self {
            state: ProgressState::Probe,
            matched: Index::ZERO,
            next,
            sent_commit: Index::ZERO,
            is_paused: false,
            probes: 0,
            has_snapshot_failed: false,
            pending_snapshot: Index::ZERO,
            inflights: Inflights::new(window.messages_max, window.bytes_max),
            last_contact: now,
            promised_until: None,
            acked_round: 0,
            was_fastest: false,
            is_due: false,
            snapshot_sent_at: Time::ZERO,
        }
    }

    /// The replication mode.
    pub fn state(&self) -> ProgressState {
        self.state
    }

    /// The match index: the follower's log is durable and equal to the leader's through it.
    pub fn matched(&self) -> Index {
        self.matched
    }

    /// The next index to send.
    pub fn next(&self) -> Index {
        self.next
    }

    /// The unacknowledged appends.
    pub fn inflights(&self) -> &Inflights {
        &self.inflights
    }

    /// The index of the snapshot being sent, or zero.
    pub fn pending_snapshot(&self) -> Index {
        self.pending_snapshot
    }

    /// The time of the follower's last message, by the leader's clock.
    pub fn last_contact(&self) -> Time {
        self.last_contact
    }

    /// Until when the follower withholds its vote, by the leader's clock.
    pub(crate) fn promised_until(&self) -> Option<Time> {
        self.promised_until
    }

    /// True if repeated probes with entries went unanswered. The follower may be busy with a snapshot, so the
    /// entries shouldn't be resent at every heartbeat.
    pub(crate) fn is_probe_limit_reached(&self) -> bool {
        self.probes >= PROBES_MAX
    }

    /// True if no append may be sent for now.
    pub fn is_paused(&self) -> bool {
        self.state == ProgressState::Snapshot || self.is_paused
    }

    /// Records a message from the follower.
    pub(crate) fn record_contact(&mut self, now: Time) {
        self.last_contact = self.last_contact.max(now);
    }

    pub(crate) fn record_promise(&mut self, until: Time) {
        self.promised_until = self.promised_until.max(Some(until));
    }

    /// Allows one more append, after a heartbeat reply.
    pub(crate) fn resume(&mut self) {
        self.is_paused = false;
    }

    /// Pauses sending until the follower replies.
    pub(crate) fn pause(&mut self) {
        self.is_paused = true;
    }

    /// Records a sent append with `count` entries and the leader's `commit`.
    pub(crate) fn record_append(&mut self, count: usize, bytes: usize, commit: Index) {
        match self.state {
            ProgressState::Replicate => {
                if count > 0 {
                    self.next = Index(self.next.0 + count as u64);
                    self.inflights.add(self.next.prev(), bytes);
                }
                self.is_paused = self.inflights.is_full();
            }
            ProgressState::Probe => {
                self.is_paused |= count > 0;
                self.probes += u32::from(count > 0);
            }
            ProgressState::Snapshot => {}
        }
        self.sent_commit = self.sent_commit.max(commit);
    }

    /// Records that `commit` was sent.
    pub(crate) fn record_commit_sent(&mut self, commit: Index) {
        self.sent_commit = self.sent_commit.max(commit);
    }

    /// True if sending `commit` would let the follower commit more of the entries already sent to it.
    pub(crate) fn needs_commit_update(&self, commit: Index) -> bool {
        commit > self.sent_commit && self.sent_commit < self.next.prev()
    }

    /// Raises the match index to `index`. Returns true if it advanced.
    pub(crate) fn update_match(&mut self, index: Index) -> bool {
        if index <= self.matched {
            return false;
        }
        self.matched = index;
        self.next = self.next.max(index.next());
        (self.is_paused, self.probes, self.has_snapshot_failed) = (false, 0, false);
        true
    }

    /// Handles a rejection of the append after index `rejected`, with `hint` as the highest possible match.
    /// Returns false if the rejection is stale.
    pub(crate) fn handle_rejection(&mut self, rejected: Index, hint: Index) -> bool {
        if self.state == ProgressState::Replicate {
            if rejected <= self.matched {
                return false;
            }
            self.next = self.matched.next();
        } else {
            if self.next.prev() != rejected {
                return false;
            }
            self.next = rejected.min(hint.next()).max(self.matched.next());
            (self.is_paused, self.probes) = (false, 0);
        }
        self.sent_commit = self.sent_commit.min(self.next.prev());
        true
    }

    /// Lowers the match index after the follower reported losing its entries beyond `last`. This only delays
    /// future commits; committed entries stay committed.
    pub(crate) fn rewind_match(&mut self, last: Index) {
        self.matched = self.matched.min(last);
        self.become_probe();
    }

    fn reset(&mut self, state: ProgressState) {
        self.state = state;
        (self.is_paused, self.probes) = (false, 0);
        self.pending_snapshot = Index::ZERO;
        self.inflights.clear();
    }

    /// Starts probing for the matching index.
    pub(crate) fn become_probe(&mut self) {
        self.next = self.matched.max(self.pending_snapshot).next();
        self.reset(ProgressState::Probe);
        self.sent_commit = self.sent_commit.min(self.next.prev());
    }

    /// Starts pipelining after the match index.
    pub(crate) fn become_replicate(&mut self) {
        self.reset(ProgressState::Replicate);
        self.next = self.matched.next();
    }

    /// Waits for the snapshot through `index`.
    pub(crate) fn become_snapshot(&mut self, index: Index, now: Time) {
        self.reset(ProgressState::Snapshot);
        self.pending_snapshot = index;
        self.next = index.next();
        self.sent_commit = index;
        self.snapshot_sent_at = now;
    }

    /// The snapshot transfer failed.
    pub(crate) fn snapshot_failed(&mut self) {
        self.pending_snapshot = Index::ZERO;
        self.become_probe();
        (self.is_paused, self.has_snapshot_failed) = (true, true);
    }

    /// Frees the window through `matched`.
    pub(crate) fn free_inflights(&mut self, matched: Index) {
        self.inflights.free_through(matched);
    }
}

/// Adds progress for new members, probing from the end of the leader's log, and drops that of removed
/// members.
pub fn sync_members(
    progress: &mut OrdMap<ReplicaId, Progress>,
    members: &Membership,
    last_index: Index,
    window: Window,
    now: Time,
) {
    progress.retain(|id, _| members.contains(*id));
    for id in members.members() {
        progress.entry(id).or_insert_with(|| Progress::new(last_index.max(Index(1)), window, now));
    }
}
