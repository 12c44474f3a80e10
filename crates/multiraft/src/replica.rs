//! One replica of a Raft group: it proposes operations, applies committed entries to the state machine, and
//! completes their waiters.
//!
//! Everything that reaches the leader between two flushes becomes one batch, one log entry and one WAL write.
//! Writes are answered when their entry is applied. Reads are answered from the applied state, once
//! the leadership is confirmed. A read that follows a write of its own forwarding
//! session waits for that write.
//!
//! A write passes `admission` and `locks`, joins the batch here, and is executed in `apply`. `read` serves
//! reads, `participant` and `read_windows` serve cross-shard requests, and `wait_queue` and `wakeup` serve
//! blocking commands. `time`, `expiry` and `membership` make the leader's own proposals. `upload` checks
//! large writes, and `long_operations` moves slow operations off the engine's thread. `pause` and `backlog`
//! serve backups, and `split` divides the shard.

use crate::forward::receiver::SessionState;
use crate::memory::grants::Metering;
use crate::observers::slow_ops::record_slow_batch;
use crate::shared::Context;
use crate::snapshot::Snapshots;
use crate::tick::agenda::Position;
use admission::{Admission, PendingMemory};
use base::codec::Encode;
use base::{
    Core, Duration, Entry, GroupId, HardState, Index, NodeId, Outbox, Payload, ReplicaId, Term, Time,
    UnixMillis,
};
use bytes::Bytes;
use entry_bounds::BatchEnd;
use env::Env;
use env::api::{Config, Level};
use env::events::NodeEvent;
use env::request::{Outcome, Request, Waiter};
use env::wal::sync_policy;
use env::wire::relay::MESSAGE_TIMEOUT;
use participant::TxnState;
use raft::{Effect, Raft};
use read::PlacedRead;
use shard::StateMachine;
use shard::op::{BatchReader, BatchWriter, Op, RequestId, encode_op};
use shard::state_machine::crdt::CrdtOp;
use std::collections::{BTreeMap, VecDeque};
use storage::Op as DiskOp;
use wait_queue::WaitQueue;

pub(crate) mod admission;
mod apply;
mod backlog;
mod catch_up_index;
mod entry_bounds;
mod expiring_reads;
pub mod expiry;
mod grants;
mod index_probes;
mod input;
mod invariants;
mod lag;
pub(crate) mod large_parts;
pub(crate) mod large_reads;
mod locks;
pub(crate) mod long_operations;
mod membership;
mod participant;
mod pause;
mod pending;
pub(crate) mod read;
pub(crate) mod read_windows;
mod split;
mod time;
mod transfer;
mod upload;
pub(crate) mod validation;
mod wait_queue;
pub mod wakeup;

pub(crate) use admission::growth_of;

/// A batch is proposed before the next flush once it is this large.
const BATCH_BYTES: usize = 1 << 20;

/// A batch with this many operations doesn't wait for group commit: the disk should write it while earlier
/// batches are applied.
const LINGER_OPS_MAX: usize = 48;

/// Waiters' timeouts are checked only once the oldest proposal has been in flight for this long.
const TIMEOUT_SCAN_AFTER: Duration = Duration::from_millis(100);

/// Expiry and eviction pause for this long after Raft rejects a proposal (during a leadership transfer, or
/// when too much is in flight).
const PROPOSAL_BACKOFF: Duration = Duration::from_millis(25);

const TAIL_LOST: &str = "this node's log lacks entries that it had acknowledged: its directory is an old copy, or its disk loses synced data. They are fetched again. This can lose acknowledged writes: replace such a disk, and never restore an old copy of a member's directory";

/// One replica of one Raft group.
#[derive(Debug)]
pub struct Replica {
    /// The group.
    pub(crate) group: GroupId,
    /// The consensus state.
    pub(crate) raft: Raft,
    /// The replicated state machine.
    pub(crate) machine: StateMachine,
    /// The last term in which this replica began to serve as leader. The replica had applied its own first
    /// entry by then, and so knew everything that was committed.
    serving_term: Term,
    /// When this leader will begin to serve, while it waits for its clock to reach the shard's time.
    pub(crate) serves_at: Option<Time>,
    /// The latest shard time that this leader has exposed to a read or proposed.
    last_time: UnixMillis,
    step_back: time::StepBack,
    pub(crate) split: split::SplitState,
    /// The number of requests that this replica has served or proposed as leader.
    requests: u64,
    batch: BatchWriter,
    batch_waiters: Vec<Waiter>,
    batch_reads: Vec<PlacedRead>,
    /// The open batch must be fsynced before it is acknowledged.
    batch_needs_sync: bool,
    /// Set if the open batch has a metered operation, and so needs a grant.
    batch_metering: Option<Metering>,
    batch_end: BatchEnd,
    /// The last write that has read the pending state, and so must not be forwarded to another leader.
    pending_reader: Waiter,
    /// The last proposed entry that must be fsynced.
    sync_through: Index,
    /// The memory effects of pending operations.
    pub(crate) admission: Admission,
    /// Since when this leader has put off adding a replica, because the replica's node must evict keys first.
    awaits_room_since: Option<Time>,
    index_probes: index_probes::IndexProbes,
    commit_history: lag::CommitHistory,
    /// The recent commits that this replica couldn't apply at once, as leader or follower.
    unapplied_history: lag::CommitHistory,
    inflight: VecDeque<Inflight>,
    /// Committed entries that aren't applied yet. The first takes several flushes, or waits for its fork or
    /// values.
    pub(crate) unapplied: VecDeque<Entry>,
    /// Whether a backup's barrier keeps this replica from applying entries.
    pause: pause::Pause,
    /// Why this follower takes no entries, if lack of memory is the reason.
    pub(crate) misfit: Option<crate::memory::catch_up::Misfit>,
    /// The applied entries that a continuous backup may lack.
    backlog: backlog::Backlog,
    pub(crate) values: crate::values::entries::ReplicaValues,
    /// When the fork of the last long write was started.
    forked_at: Time,
    /// The reads that wait for a grant, while this replica is a follower.
    pub(crate) read_queue: crate::follower_reads::queue::ReadQueue,
    /// The end of the log that this replica missed before its start, according to the leader of the given
    /// term.
    catch_up_index: Option<(Term, Index)>,
    /// The epoch of the last `Op::FenceMapping` that this leader has taken.
    proposed_fence: base::MappingEpoch,
    /// The forwarding sessions of gateway nodes, including this node's own.
    pub(crate) sessions: BTreeMap<NodeId, SessionState>,
    /// The commands blocked on this group's keys, while this replica leads.
    pub(crate) wait_queue: WaitQueue,
    /// The state of cross-shard transactions.
    pub(crate) txns: TxnState,
    /// Whether the open batch contains an expiry or a tick.
    batch_has_maintenance: bool,
    effects: Outbox<Effect>,
    /// Log bytes since the last snapshot.
    pub(crate) log_bytes: u64,
    /// The newest snapshot, and the snapshots in progress.
    pub(crate) snapshots: Snapshots,
    /// Whether a configuration applied here has included this replica.
    pub(crate) was_member: bool,
    /// When the last leadership transfer to a preferred replica began.
    pub(crate) transfer_at: Time,
    /// The leader proposes no expiry or eviction before this time, for example after a rejected proposal.
    backoff_until: Time,
    /// The term of the last entry applied.
    pub(crate) applied_term: Term,
    /// The replica's position when a tick last looked at it.
    pub(crate) ticked_at: Position,
}

/// A proposed entry, with the waiters of its operations by position.
#[derive(Debug)]
struct Inflight {
    index: Index,
    term: Term,
    time: UnixMillis,
    since: Time,
    waiters: Vec<Waiter>,
    reads: Vec<PlacedRead>,
    /// Participant barriers, which pass when this entry is applied.
    barriers: Vec<u64>,
    memory: PendingMemory,
    /// Whether the entry contains an expiry or a tick.
    has_maintenance: bool,
    /// Whether subscribers were told that the entry's keyspace events may be missing.
    is_overdue: bool,
}

impl Replica {
    /// Creates a replica. `machine` must hold the state of the snapshot that `raft` starts from.
    pub(crate) fn new(group: GroupId, raft: Raft, machine: StateMachine) -> Self {
        Self {
            group,
            raft,
            machine,
            serving_term: Term(0),
            serves_at: None,
            last_time: UnixMillis(0),
            step_back: time::StepBack::default(),
            split: split::SplitState::default(),
            requests: 0,
            batch: BatchWriter::default(),
            batch_waiters: Vec::new(),
            batch_reads: Vec::new(),
            batch_needs_sync: false,
            batch_metering: None,
            batch_end: BatchEnd::Open,
            pending_reader: Waiter::None,
            sync_through: Index::ZERO,
            admission: Admission::default(),
            awaits_room_since: None,
            index_probes: Default::default(),
            commit_history: Default::default(),
            unapplied_history: Default::default(),
            inflight: VecDeque::new(),
            unapplied: VecDeque::new(),
            pause: pause::Pause::Off,
            misfit: None,
            backlog: backlog::Backlog::default(),
            values: Default::default(),
            forked_at: Time::ZERO,
            read_queue: Default::default(),
            catch_up_index: None,
            proposed_fence: base::MappingEpoch::FIRST,
            sessions: BTreeMap::new(),
            wait_queue: WaitQueue::default(),
            txns: TxnState::new(twophase::ParticipantConfig::new(group)),
            batch_has_maintenance: false,
            effects: Outbox::new(),
            log_bytes: 0,
            snapshots: Snapshots::default(),
            was_member: false,
            transfer_at: Time::ZERO,
            backoff_until: Time::ZERO,
            applied_term: Term(0),
            ticked_at: Position::default(),
        }
    }

    /// The replica's id.
    pub fn id(&self) -> ReplicaId {
        self.raft.id()
    }

    /// The group.
    #[inline]
    pub fn group(&self) -> GroupId {
        self.group
    }

    /// The consensus state.
    #[inline]
    pub fn raft(&self) -> &Raft {
        &self.raft
    }

    /// The replicated state machine.
    #[inline]
    pub fn machine(&self) -> &StateMachine {
        &self.machine
    }

    /// The state of cross-shard transactions.
    #[inline]
    pub fn txns(&self) -> &TxnState {
        &self.txns
    }

    /// The number of requests that this replica has served or proposed as leader. A batch of transactions
    /// counts once.
    pub fn requests(&self) -> u64 {
        self.requests
    }

    /// Log bytes since the last snapshot.
    #[inline]
    pub fn log_bytes(&self) -> u64 {
        self.log_bytes
    }

    /// Whether this replica leads, has applied an entry of its own term, and has waited for its clock to
    /// reach the shard's time.
    #[inline]
    pub fn is_serving(&self) -> bool {
        self.raft.is_leader() && self.serving_term == self.raft.term()
    }

    /// The applied index. While a snapshot is being loaded, this is the index of the state that it replaces.
    pub fn applied(&self) -> Index {
        if self.is_loading() { self.raft.applied_index() } else { self.machine.applied() }
    }

    /// Whether no operation is batched or in flight.
    #[inline]
    pub fn is_idle(&self) -> bool {
        self.inflight.is_empty() && self.batch.is_empty()
    }

    /// Whether operations wait to be proposed.
    pub(crate) fn has_open_batch(&self) -> bool {
        !self.batch.is_empty()
    }

    /// Whether an expiry or a tick is batched or in flight. Only one such operation may be pending at a time.
    pub(super) fn has_pending_maintenance(&self) -> bool {
        self.batch_has_maintenance || self.inflight.iter().any(|proposed| proposed.has_maintenance)
    }

    // Writing.

    /// Adds an operation to the open batch. The caller has checked that this replica is serving.
    #[inline]
    pub(crate) fn write(&mut self, cx: &mut Context, waiter: Waiter, op: &Op<'_>) {
        self.end_batch_before(cx, op);
        self.batch.push(None, op);
        if let Op::FenceMapping(epoch, _) = op {
            self.proposed_fence = self.proposed_fence.max(*epoch);
        }
        self.batch_needs_sync |= self.id().is_local() && !sync_policy::may_skip_sync(op);
        self.add_waiter(cx, waiter);
    }

    /// Adds an encoded operation to the open batch. `from` identifies the operation if it was forwarded.
    pub(crate) fn write_encoded(
        &mut self,
        cx: &mut Context,
        waiter: Waiter,
        from: Option<RequestId>,
        op: &[u8],
    ) {
        self.end_batch_before_encoded(cx, op);
        self.batch.push_encoded(from, op);
        self.proposed_fence = self.proposed_fence.max(shard::op::fenced_epoch(op).unwrap_or_default());
        self.batch_needs_sync = true;
        self.add_waiter(cx, waiter);
    }

    #[inline]
    fn add_waiter(&mut self, cx: &mut Context, waiter: Waiter) {
        if self.batch_waiters.is_empty() {
            cx.shared.dirty.push(self.group);
        }
        self.batch_waiters.push(waiter);
        // Group commit counts only operations with a waiter: unlike a client, a remote delta doesn't send
        // more when it is answered.
        if waiter != Waiter::None {
            self.requests += 1;
            cx.env.disk_mut().group_commit_mut().count_op();
            if !matches!(waiter, Waiter::Participant(_)) && self.raft.progress().count() > 1 {
                cx.env.disk_mut().quorum_commit.count_op();
            }
        }
        if self.batch.len() >= BATCH_BYTES {
            self.propose(cx);
            cx.shared.dirty.push(self.group);
        }
    }

    /// Commits a repair in the local group. The operation must be the first of its entry, so that it can be
    /// applied incrementally.
    pub(crate) fn commit_repair(&mut self, cx: &mut Context) {
        self.propose(cx);
        self.write(cx, Waiter::None, &Op::Crdt(&CrdtOp::CommitRepair.to_bytes()));
    }

    fn propose(&mut self, cx: &mut Context) {
        if self.batch.is_empty() {
            return;
        }
        let time = self.time(cx.env);
        (self.last_time, self.values.batch_bytes) = (time, 0);
        self.record_time_jump(cx.env, time);
        let grant = self.batch_metering.take().and_then(|metering| self.grant(cx, metering));
        let batch = Bytes::from(self.batch.finish_with_grant(time, cx.env.rng().next_u64(), grant));
        let waiters = std::mem::take(&mut self.batch_waiters);
        let reads = std::mem::take(&mut self.batch_reads);
        let barriers = std::mem::take(&mut self.txns.barriers);
        let memory = std::mem::take(&mut self.admission.batch);
        let is_valid = std::mem::take(&mut self.batch_end) != BatchEnd::Missed;
        let needs_sync = std::mem::take(&mut self.batch_needs_sync);
        let has_maintenance = std::mem::take(&mut self.batch_has_maintenance);
        match is_valid.then(|| self.raft.propose(batch.clone())) {
            Some(Ok(index)) => {
                if needs_sync {
                    self.sync_through = index;
                }
                cx.env.counters_mut().proposals += 1;
                let term = self.raft.term();
                let since = cx.env.now();
                if self.raft.progress().count() > 1 {
                    cx.env.disk_mut().quorum_commit.handle_proposed(self.group, index, since);
                }
                if cx.env.tracer().is_on() {
                    cx.env.tracer_mut().record_proposed(since, self.group, index, &waiters);
                }
                self.inflight.push_back(Inflight {
                    index,
                    term,
                    time,
                    since,
                    waiters,
                    reads,
                    barriers,
                    memory,
                    has_maintenance,
                    is_overdue: false,
                });
            }
            Some(Err(_)) | None => {
                self.admission.release(memory);
                self.requeue_batch(cx, &batch, waiters, reads);
                // Reattach the barriers to the entries still in flight.
                barriers.into_iter().for_each(|token| self.barrier(cx, token));
            }
        }
    }

    /// True if the open batch can't be proposed because leadership was lost.
    #[inline]
    pub(crate) fn has_orphaned_batch(&self) -> bool {
        !self.batch.is_empty() && !self.is_serving()
    }

    /// Returns the operations of an orphaned batch to their waiters, by way of a proposal that fails.
    pub(crate) fn requeue_orphaned_batch(&mut self, cx: &mut Context) {
        self.propose(cx);
    }

    /// Returns the requests of a batch that wasn't proposed. Another leader may execute them, in the same
    /// order.
    fn requeue_batch(
        &mut self,
        cx: &mut Context,
        batch: &[u8],
        waiters: Vec<Waiter>,
        reads: Vec<PlacedRead>,
    ) {
        self.backoff_until = cx.env.now() + PROPOSAL_BACKOFF;
        cx.shared.has_requeued = true;
        let mut reader = BatchReader::new(batch).expect("the batch was written here");
        let mut reads = reads.into_iter().peekable();
        for (pos, waiter) in waiters.into_iter().enumerate() {
            let Ok(Some((from, op))) = reader.next() else { unreachable!("the batch was written here") };
            if let Some(from) = from {
                self.rewind_session(from);
            }
            let request = if waiter == Waiter::None || waiter == self.pending_reader {
                None
            } else if let Waiter::Participant(token) = waiter {
                self.step_participant(cx, twophase::participant::Input::NotProposed { token });
                None
            } else {
                let mut bytes = Vec::new();
                encode_op(&mut bytes, &op);
                Some(Request::Write(bytes.into()))
            };
            cx.complete(self.group, waiter, Outcome::NotLeader(request));
            while let Some((_, read)) = reads.next_if(|(after, _)| *after == pos + 1) {
                cx.complete(self.group, read.waiter, Outcome::NotLeader(Some(Request::Read(read.query))));
            }
        }
    }

    // Replication.

    /// Proposes the open batch and executes Raft's effects.
    pub(crate) fn flush(&mut self, cx: &mut Context) {
        self.resume_split(cx);
        self.serve_when_due(cx);
        loop {
            let had_effects = self.flush_participant(cx);
            if !self.defers_batch(cx.env) {
                self.propose(cx);
            }
            cx.shared.commit_notify.nodes().for_each(|node| self.raft.announce_commit(node));
            self.raft.flush(cx.env.now(), &mut self.effects);
            if self.effects.is_empty() {
                if had_effects {
                    continue;
                }
                break;
            }
            let mut effects = std::mem::take(&mut self.effects);
            for effect in effects.drain() {
                self.handle_raft_effect(cx, effect);
            }
            if self.effects.is_empty() {
                self.effects = effects;
            }
        }
        self.record_commit(cx.env.now());
    }

    /// Whether the open batch waits for more commands: one entry for many is cheaper than many entries.
    fn defers_batch(&self, env: &mut Env) -> bool {
        let now = env.now();
        match self.raft.progress().count() {
            _ if !(1..LINGER_OPS_MAX).contains(&self.batch_waiters.len()) => false,
            1 => env.disk_mut().group_commit_mut().may_defer(self.group),
            _ => self.is_serving() && env.disk_mut().quorum_commit.may_defer(self.group, now),
        }
    }

    fn handle_raft_effect(&mut self, cx: &mut Context, effect: Effect) {
        match effect {
            Effect::Send(message) => cx.env.send_raft(self.group, message),
            Effect::Persist { token, hard_state, entries } => {
                self.prefetch_values(cx, entries.iter());
                self.persist(cx.env, token, hard_state, entries)
            }
            Effect::Apply { entries } if self.is_applying() => self.unapplied.extend(entries),
            Effect::Apply { entries } => self.apply(cx, entries.into()),
            // Ignore the offer: the replica has since inherited its state from a split, and an installation
            // would reset the log that follows that state.
            Effect::Restore { index, .. } if !self.raft.awaits_snapshot(index) => {
                base::mark!("offer_outdated_by_a_split")
            }
            Effect::Restore { from, index, term, membership, manifest } => {
                self.begin_install(cx, from, index, term, membership, manifest);
            }
            Effect::LoadEntries { first, through, bytes_max } => {
                cx.env.load_entries(self.group, first, through, bytes_max as u64);
            }
            Effect::RoundsEnded { through, is_confirmed } => {
                self.handle_rounds_ended(cx, through, is_confirmed)
            }
            Effect::RoleChanged { leader, term, .. } => self.handle_role_change(cx, leader, term),
            Effect::TailLost => cx.env.log(Level::Error, format!("{}: {TAIL_LOST}", self.group)),
            Effect::TailResolved => cx.env.append_to_wal(DiskOp::TailResolved { group: self.group }),
        }
    }

    fn persist(&mut self, env: &mut Env, token: u64, state: Option<HardState>, entries: Vec<Entry>) {
        self.log_bytes += entries.iter().map(|entry| entry.weight() as u64).sum::<u64>();
        if let Some(state) = state {
            env.append_to_wal(DiskOp::HardState { group: self.group, state });
        }
        let needs_sync = entries.first().is_some_and(|first| first.index <= self.sync_through);
        if needs_sync || !self.id().is_local() {
            env.fsync_mut().require_sync();
        }
        if !entries.is_empty() {
            env.append_to_wal(DiskOp::Append { group: self.group, entries });
        }
        env.await_persisted(self.group, self.raft.id(), token);
    }

    fn handle_role_change(&mut self, cx: &mut Context, leader: Option<ReplicaId>, term: Term) {
        if self.raft.is_leader() {
            cx.env.counters_mut().elections_won += 1;
            if !self.id().is_local() {
                cx.env.record_event(NodeEvent::Elected(self.group, term));
            }
        }
        cx.shared.update_leader_hint(cx.env, self.group, term, leader.map(|replica| replica.node));
        self.serves_at = None;
        self.split.lose_leadership();
        self.forward_all_reads(cx);
        self.close_sessions(cx);
        self.stop_participating(cx);
        // Gateways register their blocked commands again with the next leader.
        self.wait_queue = WaitQueue::default();
    }

    /// Takes the waiters, reads and barriers of `entry`. Proposals that another leader's entry has
    /// overwritten are failed: terms only grow along a log, so no entry of an earlier term can follow it.
    fn take_proposal(&mut self, cx: &mut Context, entry: &Entry) -> (Vec<Waiter>, Vec<PlacedRead>, Vec<u64>) {
        while let Some(first) = self.inflight.front() {
            if first.index == entry.index && first.term == entry.term {
                let Some(found) = self.inflight.pop_front() else { break };
                if let Payload::Command(batch) = &entry.payload {
                    record_slow_batch(cx, batch, &found.waiters, (self.group, found.since, found.index));
                }
                self.admission.release(found.memory);
                let now = cx.env.now();
                cx.env.disk_mut().quorum_commit.handle_applied(self.group, found.index, now);
                return (found.waiters, found.reads, found.barriers);
            }
            if first.index > entry.index && first.term >= entry.term {
                break;
            }
            base::mark!("proposal_overwritten_by_another_leader");
            let Some(mut lost) = self.inflight.pop_front() else { break };
            self.admission.release(std::mem::take(&mut lost.memory));
            let readers = lost.reads.iter().map(|(_, read)| read.waiter);
            // After leadership is lost, the participant waits for nothing, so its waiters need no special
            // handling.
            for waiter in lost.waiters.iter().copied().chain(readers) {
                cx.complete(self.group, waiter, Outcome::NotLeader(None));
            }
        }
        Default::default()
    }

    /// Fails all proposals in flight, whose outcome can't be known here after a snapshot has replaced the
    /// state.
    pub(crate) fn fail_inflight(&mut self, cx: &mut Context) {
        cx.shared.has_lost_events |= !self.inflight.is_empty() && !self.group.is_meta();
        for inflight in std::mem::take(&mut self.inflight) {
            self.admission.release(inflight.memory);
            // Forwarded writes are resent when no reply comes, and the group's session table knows whether
            // they were executed.
            let has_no_session = |waiter: &Waiter| !matches!(waiter, Waiter::Forwarded { .. });
            for waiter in inflight.waiters.into_iter().filter(has_no_session) {
                cx.complete(self.group, waiter, Outcome::Unknown);
            }
            for (_, read) in inflight.reads {
                cx.complete(self.group, read.waiter, Outcome::NotLeader(None));
            }
        }
    }

    /// Completes every waiter before this replica is destroyed, which may happen between two flushes.
    pub(crate) fn shut_down(&mut self, cx: &mut Context) {
        self.discard_held_results(cx);
        self.close_sessions(cx);
        self.stop_participating(cx);
        if !self.batch.is_empty() {
            let batch = self.batch.finish(self.last_time, 0);
            let memory = std::mem::take(&mut self.admission.batch);
            self.admission.release(memory);
            let (waiters, reads) =
                (std::mem::take(&mut self.batch_waiters), std::mem::take(&mut self.batch_reads));
            self.requeue_batch(cx, &batch, waiters, reads);
        }
        self.fail_inflight(cx);
        self.forward_all_reads(cx);
    }

    // Timeouts and checks.

    /// Times out the waiters of in-flight proposals. The proposals may still be executed.
    pub(crate) fn time_out(&mut self, cx: &mut Context, is_late: impl Fn(Waiter, Time) -> bool) {
        // A long write is committed, and its result will come.
        if self.is_applying() && !self.values.is_waiting() {
            return;
        }
        // Skip the scan while entries commit promptly.
        if self.inflight.front().is_none_or(|first| cx.env.now().since(first.since) < TIMEOUT_SCAN_AFTER) {
            return;
        }
        for inflight in &mut self.inflight {
            let since = inflight.since;
            // Another leader may have committed the entry, whose events only this replica emits.
            if !self.raft.is_leader() && !self.group.is_meta() && cx.env.now().since(since) > MESSAGE_TIMEOUT
            {
                cx.shared.has_lost_events |= !std::mem::replace(&mut inflight.is_overdue, true);
            }
            // The participant must learn of its proposals whenever they are applied.
            let is_expired =
                |waiter: &Waiter| !matches!(waiter, Waiter::Participant(_)) && is_late(*waiter, since);
            for waiter in inflight.waiters.iter_mut().filter(|waiter| is_expired(waiter)) {
                cx.complete(self.group, std::mem::replace(waiter, Waiter::None), Outcome::Unknown);
            }
            let (expired, rest) = std::mem::take(&mut inflight.reads)
                .into_iter()
                .partition(|(_, read)| is_expired(&read.waiter));
            inflight.reads = rest;
            let expired: Vec<PlacedRead> = expired;
            for (_, read) in expired {
                cx.complete(self.group, read.waiter, Outcome::NotLeader(None));
            }
        }
    }

    /// Releases applied log entries from memory once the cache exceeds its limit.
    pub(crate) fn trim_log_cache(&mut self, config: &Config) {
        let kept = self.raft.log_bytes() as u64;
        // A sole replica has no follower to cache entries for.
        if kept > config.log_cache_bytes || self.raft.progress().count() == 1 {
            self.raft.release_cached(self.machine.applied());
        }
    }
}
