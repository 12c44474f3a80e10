//! The `Raft` struct, its accessors and the input dispatch. The handlers are in the sibling modules.
//!
//! `Core::step` updates the state and emits only direct responses to the input. `Core::flush` emits the
//! resulting writes, applies and appends, batched across inputs.

use crate::config::{Config, Recovered};
use crate::disk::Disk;
use crate::election::Election;
pub use crate::interface::{Effect, Input, LeaseReadError, ProposeError, Role};
use crate::log::Log;
use crate::membership;
use crate::message::{AppendResult, Body, Message, VoteResponse};
use crate::progress::{Progress, Window};
use crate::read::Reads;
use crate::replay::{Replay, recovered_log};
use crate::replication::Loads;
use crate::snapshot::Snapshots;
use crate::tail::Tail;
use alloc::collections::VecDeque;
use alloc::vec::Vec;
use base::{
    ConfigChange, Core, HardState, Index, Membership, OrdMap, Outbox, Payload, ReplicaId, Term, Time,
};
use bytes::Bytes;

/// One replica of one group.
#[derive(Debug)]
pub struct Raft {
    pub(crate) config: Config,
    pub(crate) term: Term,
    pub(crate) vote: Option<ReplicaId>,
    pub(crate) role: Role,
    pub(crate) leader: Option<ReplicaId>,
    pub(crate) election: Election,
    pub(crate) log: Log,
    pub(crate) disk: Disk,
    pub(crate) commit: Index,
    /// The last index emitted to the state machine.
    pub(crate) emitted: Index,
    pub(crate) applied: Index,
    pub(crate) membership: Membership,
    /// The configurations since the snapshot, oldest first, each with the index at which it took effect.
    pub(crate) history: Vec<(Index, Membership)>,
    /// Membership changes that were emitted but not yet reported as applied.
    pub(crate) changes: VecDeque<(Index, ConfigChange)>,
    /// As leader: no new membership change is accepted until this index is applied.
    pub(crate) pending_change: Index,
    /// As leader: the progress of all members, including itself.
    pub(crate) progress: OrdMap<ReplicaId, Progress>,
    /// As leader: bytes proposed and not yet committed.
    pub(crate) uncommitted_bytes: usize,
    /// As leader: when the next heartbeat is due.
    pub(crate) next_heartbeat: Time,
    /// As leader: the commit index must be sent to followers immediately.
    pub(crate) is_commit_urgent: bool,
    pub(crate) reads: Reads,
    pub(crate) loads: Loads,
    pub(crate) replay: Replay,
    pub(crate) snapshots: Snapshots,
    pub(crate) tail: Tail,
    /// A leader has contradicted a committed entry, so this replica takes no further part.
    pub(crate) is_contradicted: bool,
    /// Messages to send at the end of this step.
    pub(crate) outgoing: Vec<Message>,
    reported_role: (Role, Term, Option<ReplicaId>),
}

impl Raft {
    /// Starts a replica from its recovered state.
    pub fn new(config: Config, recovered: Recovered, now: Time) -> Self {
        let Recovered { hard_state, membership, snapshot_index, snapshot_term, .. } = recovered;
        let log = recovered_log((snapshot_index, snapshot_term), &recovered.on_disk, recovered.entries);
        let commit = hard_state.commit.min(log.last_index()).max(snapshot_index);
        let snapshots =
            Snapshots::new(snapshot_index, snapshot_term, &membership, recovered.snapshot_manifest);
        let mut raft = Self {
            term: hard_state.term,
            vote: hard_state.vote,
            role: Role::Follower,
            leader: None,
            election: Election::new(&config, now),
            disk: Disk::new(log.last_index(), hard_state.commit),
            commit,
            emitted: snapshot_index,
            applied: snapshot_index,
            history: alloc::vec![(snapshot_index, membership.clone())],
            membership,
            changes: VecDeque::new(),
            pending_change: Index::ZERO,
            progress: OrdMap::new(),
            uncommitted_bytes: 0,
            is_contradicted: false,
            next_heartbeat: Time::MAX,
            is_commit_urgent: false,
            reads: Reads::default(),
            loads: Loads::default(),
            replay: Replay::Idle,
            snapshots,
            tail: Tail::new(recovered.uncertain_tail, &config, now),
            outgoing: Vec::new(),
            reported_role: (Role::Follower, hard_state.term, None),
            log,
            config,
        };
        if raft.log.last_index() > snapshot_index {
            // The current term is never below that of the last entry.
            raft.term = raft.term.max(raft.log.last_term());
        }
        raft.start_vote_embargo(now);
        raft
    }

    /// Appends a command if this is the leader. The next flush persists and replicates it.
    pub fn propose(&mut self, payload: Bytes) -> Result<Index, ProposeError> {
        self.may_propose()?;
        if self.uncommitted_bytes > 0 && payload.len() > self.uncommitted_capacity() {
            return Err(ProposeError::TooMuchUncommitted);
        }
        Ok(self.append(Payload::Command(payload)))
    }

    /// True if proposals totalling `bytes` will be accepted now.
    pub fn accepts(&self, bytes: usize) -> bool {
        self.may_propose().is_ok() && bytes <= self.uncommitted_capacity()
    }

    /// True if proposals totalling `bytes` will be accepted now and their commit depends only on the local
    /// disk: there is no other member, and none can be added before they are durable.
    pub fn commits_alone(&self, bytes: usize) -> bool {
        self.accepts(bytes) && self.progress.len() == 1 && self.pending_change <= self.applied
    }

    /// True if a membership change is proposed or half done.
    pub fn is_changing_members(&self) -> bool {
        self.pending_change > self.applied || self.membership.is_joint()
    }

    fn uncommitted_capacity(&self) -> usize {
        self.config.uncommitted_bytes_max.saturating_sub(self.uncommitted_bytes)
    }

    /// Appends a membership change if this is the leader and no other change is pending.
    pub fn propose_config(&mut self, change: ConfigChange) -> Result<Index, ProposeError> {
        self.may_propose()?;
        if self.pending_change > self.applied {
            return Err(ProposeError::AlreadyChanging);
        }
        membership::changed(&self.membership, &change).map_err(ProposeError::InvalidChange)?;
        self.pending_change = self.append(Payload::Config(change));
        Ok(self.pending_change)
    }

    fn may_propose(&self) -> Result<(), ProposeError> {
        if !self.is_leader() {
            Err(ProposeError::NotLeader { leader: self.leader })
        } else if !self.membership.contains(self.config.id) {
            Err(ProposeError::NotLeader { leader: None })
        } else if self.election.transfer.is_some() {
            Err(ProposeError::Transferring)
        } else {
            Ok(())
        }
    }

    /// This replica's id.
    pub fn id(&self) -> ReplicaId {
        self.config.id
    }

    /// The current role.
    pub fn role(&self) -> Role {
        self.role
    }

    /// True if this replica is the leader.
    pub fn is_leader(&self) -> bool {
        self.role == Role::Leader
    }

    /// The current leader, if known.
    pub fn leader(&self) -> Option<ReplicaId> {
        self.leader
    }

    /// The current term.
    pub fn term(&self) -> Term {
        self.term
    }

    /// The candidate voted for in the current term.
    pub fn vote(&self) -> Option<ReplicaId> {
        self.vote
    }

    /// The commit index.
    pub fn commit_index(&self) -> Index {
        self.commit
    }

    /// The term of the entry at `index`, if still known.
    pub fn term_of(&self, index: Index) -> Option<Term> {
        self.log.term(index)
    }

    /// The last index applied by the state machine.
    pub fn applied_index(&self) -> Index {
        self.applied
    }

    /// The last index of the log, durable or not.
    pub fn last_index(&self) -> Index {
        self.log.last_index()
    }

    /// The last locally durable index.
    pub fn durable_index(&self) -> Index {
        self.disk.durable()
    }

    /// The oldest index still available, in memory or on disk.
    pub fn first_index(&self) -> Index {
        self.log.first_index()
    }

    /// The log.
    pub fn log(&self) -> &Log {
        &self.log
    }

    /// The membership as of the applied index.
    pub fn membership(&self) -> &Membership {
        &self.membership
    }

    /// As leader: the progress of one member.
    pub fn progress_of(&self, peer: ReplicaId) -> Option<&Progress> {
        self.progress.get(&peer)
    }

    /// As leader: the progress of all members, including itself.
    pub fn progress(&self) -> impl Iterator<Item = (ReplicaId, &Progress)> {
        self.progress.iter().map(|(id, progress)| (*id, progress))
    }

    /// The target of the leadership transfer in progress, if any.
    pub fn transferring_to(&self) -> Option<ReplicaId> {
        self.election.transfer.map(|transfer| transfer.to)
    }

    /// How many bytes of entries are in memory.
    pub fn log_bytes(&self) -> usize {
        self.log.bytes()
    }

    /// Whether the replica is idle, so that a heartbeat or its reply leaves no work for a flush.
    pub fn is_at_rest(&self) -> bool {
        self.applied == self.log.last_index()
            && self.reported_role == (self.role, self.term, self.leader)
            && !self.tail.is_uncertain()
            && self.reads.is_empty()
            && self.progress.values().all(|progress| !progress.is_due)
    }

    /// True while the log has an unresolved uncertain tail.
    pub fn is_tail_uncertain(&self) -> bool {
        self.tail.is_uncertain()
    }

    pub(crate) fn window(&self) -> Window {
        Window { messages_max: self.config.inflight_messages_max, bytes_max: self.config.inflight_bytes_max }
    }

    pub(crate) fn message(&self, to: ReplicaId, body: Body) -> Message {
        Message { from: self.config.id, to, term: self.term, body }
    }

    /// Sends at once.
    pub(crate) fn send(&mut self, to: ReplicaId, body: Body) {
        let message = self.message(to, body);
        self.outgoing.push(message);
    }

    /// Sends once all state changes so far are durable.
    pub(crate) fn send_when_durable(&mut self, to: ReplicaId, body: Body) {
        let message = self.message(to, body);
        if base::bug!(self.config.bugs.acknowledge_before_fsync) {
            self.outgoing.push(message);
            return;
        }
        self.disk.hold(message);
    }

    fn handle_message(&mut self, now: Time, message: Message, out: &mut Outbox<Effect>) {
        if self.is_contradicted || self.is_replaying() || !self.is_acceptable(&message) {
            base::mark!("raft: a message that can't be for us");
            return;
        }
        if message.term > self.term && !self.handle_newer_term(now, &message) {
            return;
        }
        if message.term < self.term {
            self.handle_older_term(&message);
            return;
        }
        self.dispatch(now, message, out);
    }

    /// True if `message` is valid, is addressed to this replica, and comes from another replica that isn't
    /// superseded.
    fn is_acceptable(&self, message: &Message) -> bool {
        let Message { from, to, .. } = message;
        *to == self.config.id && *from != self.config.id && !self.is_superseded(*from) && message.is_valid()
    }

    /// True if a member on the same node has a newer generation. Messages from `replica` are then ignored.
    fn is_superseded(&self, replica: ReplicaId) -> bool {
        let members = &self.membership;
        let newest = ReplicaId { generation: u32::MAX, ..replica };
        [&members.voters, &members.outgoing, &members.learners]
            .iter()
            .any(|set| set.range(replica..=newest).next_back().is_some_and(|member| *member != replica))
    }

    /// Adopts the newer term if the message requires it. Returns false if the message must be dropped.
    fn handle_newer_term(&mut self, now: Time, message: &Message) -> bool {
        match message.body {
            Body::PreVote { .. } if self.is_lease_bound(now) => return false,
            Body::Vote { transfer: false, .. } if self.is_lease_bound(now) => {
                base::mark!("raft: a promise to the leader keeps a vote back");
                return false;
            }
            // Pre-votes and their grants carry a term that hasn't started yet.
            Body::PreVote { .. }
            | Body::PreVoteReply { response: VoteResponse::Granted | VoteResponse::GrantedIfUnanimous } => {}
            Body::Append { .. } | Body::Heartbeat { .. } | Body::Snapshot { .. } => {
                self.become_follower(now, message.term, Some(message.from));
            }
            _ => self.become_follower(now, message.term, None),
        }
        true
    }

    /// Sends the current term to a stale sender that might otherwise never learn it.
    fn handle_older_term(&mut self, message: &Message) {
        match message.body {
            // The sender is a leader that was partitioned away, or was overtaken by an unsuccessful
            // candidate.
            Body::Append { sent, .. } | Body::Heartbeat { sent, .. } | Body::Snapshot { sent, .. }
                if self.config.check_quorum || self.config.pre_vote =>
            {
                self.send(message.from, Body::HeartbeatReply { sent: self.echo(sent), round: 0 });
            }
            Body::PreVote { .. } => {
                self.send(message.from, Body::PreVoteReply { response: VoteResponse::Rejected });
            }
            _ => {}
        }
    }

    fn dispatch(&mut self, now: Time, message: Message, out: &mut Outbox<Effect>) {
        let Message { from, term, body, .. } = message;
        if !self.is_leader() && self.is_contradicted_by(&body) {
            return self.mark_contradicted(now);
        }
        match body {
            Body::PreVote { last_index, last_term } => {
                self.handle_pre_vote(now, from, term, (last_term, last_index))
            }
            Body::Vote { last_index, last_term, transfer } => {
                self.handle_vote(now, from, (last_term, last_index), transfer);
            }
            Body::PreVoteReply { response } => {
                self.handle_vote_reply(now, Role::PreCandidate, from, term, response)
            }
            Body::VoteReply { response } => {
                self.handle_vote_reply(now, Role::Candidate, from, term, response)
            }
            Body::Append { prev_index, prev_term, commit, entries, sent } => {
                if self.accept_leader(now, from) {
                    self.handle_append(from, (prev_term, prev_index), commit, entries, self.echo(sent));
                }
            }
            Body::Heartbeat { commit, sent, round } => {
                if self.accept_leader(now, from) {
                    self.handle_heartbeat(from, commit, sent, round);
                }
            }
            Body::Snapshot { index, term, membership, manifest, .. } => {
                if self.accept_leader(now, from) {
                    self.handle_snapshot(from, (term, index), membership, manifest, out);
                }
            }
            Body::AppendReply { result, sent } => {
                if self.accept_follower_reply(now, from, sent) {
                    match result {
                        AppendResult::Matched(index) => self.handle_matched(from, index),
                        AppendResult::Rejected { rejected, hint_index, hint_term } => {
                            self.handle_rejected(from, rejected, hint_index, hint_term);
                        }
                    }
                }
            }
            Body::HeartbeatReply { sent, round } => {
                if self.accept_follower_reply(now, from, sent) {
                    self.handle_heartbeat_reply(from, round);
                }
            }
            Body::Promise { sent, duration } => self.handle_promise(now, from, sent, duration),
            Body::SnapshotReply { index, installed } => {
                if self.accept_follower_reply(now, from, Time::ZERO) {
                    self.handle_snapshot_reply(from, index, installed);
                }
            }
            Body::Committed { index, term } => self.handle_committed(now, index, term),
            Body::TimeoutNow => self.handle_timeout_now(now, from),
            Body::TailQuery { nonce, last_index } => {
                if self.accept_follower_reply(now, from, Time::ZERO) {
                    self.handle_tail_query(from, nonce, last_index);
                }
            }
            Body::TailReply { nonce, last_index } => {
                if self.leader == Some(from) {
                    self.handle_tail_reply(nonce, last_index);
                }
            }
        }
    }

    fn handle_persisted(&mut self, now: Time, token: u64) {
        let (term, outgoing) = (self.term, &mut self.outgoing);
        let release = |message: Message| {
            // Votes and acknowledgements from an older term are obsolete.
            if message.term == term {
                outgoing.push(message);
            } else {
                base::mark!("raft: a held message's term is over");
            }
        };
        if !self.disk.handle_persisted(token, release) {
            return;
        }
        self.count_own_vote(now);
        self.count_own_log();
        self.maybe_resolve_tail();
    }

    fn handle_applied(&mut self, now: Time, index: Index) {
        self.applied = self.applied.max(index.min(self.emitted));
        while let Some((index, change)) = self.changes.pop_front() {
            if index > self.applied {
                self.changes.push_front((index, change));
                break;
            }
            self.apply_change(now, index, &change);
        }
    }

    fn apply_change(&mut self, now: Time, index: Index, change: &ConfigChange) {
        let Ok(members) = membership::changed(&self.membership, change) else {
            // Every replica has the same membership at this index, so all of them skip the change.
            base::mark!("raft: a change of members that can't be made");
            return;
        };
        self.history.push((index, members.clone()));
        self.membership = members;
        self.members_changed(now);
    }

    fn report_role_change(&mut self, out: &mut Outbox<Effect>) {
        let current = (self.role, self.term, self.leader);
        if self.reported_role != current {
            self.reported_role = current;
            out.push(Effect::RoleChanged { role: self.role, term: self.term, leader: self.leader });
        }
    }

    /// Emits a write of the new entries and hard state. A changed commit index alone causes no write, since
    /// it is only a restart hint. Every flush calls this. A direct call emits nothing but
    /// [`Effect::Persist`].
    pub fn persist(&mut self, now: Time, out: &mut Outbox<Effect>) {
        let last = self.log.last_index();
        let has_entries = self.disk.log_from <= last;
        if has_entries || self.disk.is_hard_dirty {
            let entries = self.log.slice(self.disk.log_from, last, usize::MAX);
            let has_commit = self.disk.hard_commit != self.commit;
            let hard_state = (self.disk.is_hard_dirty || has_commit).then(|| self.hard_state());
            self.disk.hard_commit = self.commit;
            let token = self.disk.issue(last, now);
            out.push(Effect::Persist { token, hard_state, entries });
        }
        self.disk.bind(&mut self.outgoing);
    }

    /// Makes the next flush persist the commit index, so that a replica later started on its own knows which
    /// entries were committed.
    pub fn persist_commit_index(&mut self) {
        self.disk.is_hard_dirty |= self.disk.hard_commit != self.commit;
    }

    fn hard_state(&self) -> HardState {
        if base::bug!(self.config.bugs.forget_vote_on_restart) {
            return HardState { term: self.term, vote: None, commit: self.commit };
        }
        HardState { term: self.term, vote: self.vote, commit: self.commit }
    }

    /// Emits the committed entries. They needn't be durable locally, since they are durable on a majority.
    fn apply(&mut self, out: &mut Outbox<Effect>) {
        if self.emitted >= self.commit {
            return;
        }
        let entries = match self.is_replaying() {
            true => self.poll_replay(out),
            false => Some(self.log.slice(self.emitted.next(), self.commit, usize::MAX)),
        };
        let Some(entries) = entries else { return };
        for entry in &entries {
            if let Payload::Config(change) = &entry.payload {
                self.changes.push_back((entry.index, change.clone()));
            }
        }
        self.emitted.0 += entries.len() as u64;
        out.push(Effect::Apply { entries });
    }

    fn send_outgoing(&mut self, out: &mut Outbox<Effect>) {
        for message in self.outgoing.drain(..) {
            out.push(Effect::Send(message));
        }
    }
}

impl Core for Raft {
    type Input = Input;
    type Effect = Effect;

    fn step(&mut self, now: Time, input: Input, out: &mut Outbox<Effect>) {
        match input {
            Input::Message(message) => self.handle_message(now, message, out),
            Input::Persisted { token } => self.handle_persisted(now, token),
            Input::Applied { index } => self.handle_applied(now, index),
            Input::EntriesLoaded { entries, .. } if self.is_replaying() => self.handle_replay_loaded(entries),
            Input::EntriesLoaded { first, entries } => self.handle_entries_loaded(first, entries),
            Input::SnapshotInstalled { index } => self.handle_snapshot_installed(now, index),
            Input::SnapshotFailed { index } => self.handle_snapshot_failed(index),
            Input::SnapshotSent { to, ok } => self.handle_snapshot_sent(to, ok),
            Input::Unreachable { peer } => self.handle_unreachable(peer),
        }
        self.send_outgoing(out);
    }

    fn flush(&mut self, now: Time, out: &mut Outbox<Effect>) {
        // The results of reads leave before those of later writes.
        self.reads.report(out);
        self.apply(out);
        self.tick_timers(now);
        self.report_role_change(out);
        self.leave_joint_if_due();
        self.persist(now, out);
        self.replicate(now, out);
        self.flush_reads(now);
        self.reads.report(out);
        self.tick_heartbeat(now);
        self.tail.flush(out);
        self.send_outgoing(out);
    }

    fn deadline(&self) -> Option<Time> {
        self.next_deadline()
    }

    fn check(&self) {
        let id = self.config.id;
        self.log.check();
        self.disk.check(self.log.last_index());
        base::invariant!("the members have one role each", membership::is_valid(&self.membership));
        base::invariant!("the commit index is within the log", self.commit <= self.log.last_index());
        base::invariant!(
            "only committed entries are applied",
            self.applied <= self.emitted && self.emitted <= self.commit
        );
        base::invariant!(
            "the log has all entries after the snapshot",
            self.log.first_index() <= self.snapshots.index().next()
        );
        base::invariant!("the term is at least that of the log", {
            self.log.last_index() == self.snapshots.index() || self.term >= self.log.last_term()
        });
        base::invariant!("a leader knows that it leads", self.is_leader() == (self.leader == Some(id)));
        base::invariant!("only a leader has followers", self.is_leader() || self.progress.is_empty());
        base::invariant!("only a leader has a lease", self.is_leader() || self.lease_until().is_none());
        base::invariant!(
            "only a leader transfers leadership",
            self.is_leader() || self.election.transfer.is_none()
        );
        for (peer, progress) in &self.progress {
            base::invariant!("a leader tracks only members", self.membership.contains(*peer), "{peer}");
            base::invariant!(
                "a match index is within the leader's log",
                progress.matched() <= self.log.last_index(),
                "{peer}"
            );
            base::invariant!(
                "the next index is above the match index",
                progress.matched() < progress.next(),
                "{peer}"
            );
        }
        let own = self.progress.get(&id).map_or(Index::ZERO, Progress::matched);
        base::invariant!("a leader counts its own log only when it is durable", own <= self.disk.durable());
    }
}
