//! One replica of a Raft group: it proposes operations, applies committed entries to the state machine, and
//! completes their waiters.
//!
//! Everything that reaches the leader between two flushes becomes one batch, one log entry and one WAL write.
//! Writes are answered when their entry is applied. Reads are answered from the applied state, once
//! the leadership is confirmed. A read that follows a write of its own forwarding
//! session waits for that write.
//!
//! # Components
//!
//! [`Replica`] keeps the steps that propose or apply, because those steps can change anything. Most other
//! logic belongs to a component. No component calls back into the replica: a component returns what the
//! replica must do next.
//!
//! | component | owns |
//! |---|---|
//! | `Proposals` | the open batch and the entries in flight, with their waiters, placed reads and memory |
//! | `ShardClock` | the group's time, a new leader's wait for its clock, and steps back |
//! | `Sessions` | the gateways' forwarding sessions |
//! | `TxnState` | the participant of two-phase commit, and the commands that wait for locks |
//! | `WaitQueue`, `ReadQueue` | a leader's blocked commands, and a follower's waiting reads |
//! | `Snapshots` | the newest snapshot, and its creation, installation and repair |
//! | `ReplicaValues` | the loads of cold values, and the unreadable values |
//! | `SplitState` | the progress of a split |
//! | `IndexProbes`, `Lag` | the followers' search indexes, and the recent commits |
//! | `Backlog` | the applied entries that a continuous backup may lack |
//!
//! A *handle* borrows a few of the replica's fields for one call.
//!
//! | handle | job | may change |
//! |---|---|---|
//! | `Admission` | checks an operation before it is proposed | `Proposals` |
//! | `LockView` | tells whether a lock blocks an operation | nothing |
//! | `Members` | plans changes of the membership | nothing |
//! | `Succession` | chooses the next leader | `IndexProbes` |
//! | `Wakeups` | registers and wakes blocked commands | `WaitQueue` |
//! | `Follower` | executes reads at a granted point | `ReadQueue`, the keys' access records |
//! | `ValueLoader` | loads cold values | `ReplicaValues`, the value cache, Raft's need for a snapshot |
//! | `SnapshotControl` | begins, pins and aborts snapshots | `Snapshots`, the running snapshot |
//!
//! # Paths
//!
//! A write passes `admission` and `locks`, joins the batch here, and is executed in `apply`. `read` serves
//! reads, and `participant` and `read_windows` serve cross-shard requests. `time`, `expiry` and `membership`
//! make the leader's own proposals. `upload` checks large writes, and `long_operations` moves slow operations
//! off the engine's thread. `pause` and `backlog` serve backups, and `split` divides the shard.

use crate::follower_reads::queue::ReadQueue;
use crate::forward::receiver::Sessions;
use crate::memory::grants::grant;
use crate::shared::Context;
use crate::snapshot::Snapshots;
use crate::submit::encoded;
use crate::tick::agenda::Position;
use base::codec::Encode;
use base::{Core, Duration, Entry, GroupId, HardState, Index, Outbox, ReplicaId, Term, Time};
use bytes::Bytes;
use clock::ShardClock;
use env::Env;
use env::api::{Config, Level};
use env::events::NodeEvent;
use env::request::{Outcome, Request, Waiter};
use env::wal::sync_policy;
use participant::TxnState;
use proposals::{Batch, Proposals};
use raft::{Effect, Raft};
use shard::StateMachine;
use shard::op::{BatchReader, Op, RequestId, TimeChange, decode_op};
use shard::state_machine::crdt::CrdtOp;
use std::collections::VecDeque;
use storage::Op as DiskOp;
use wait_queue::WaitQueue;

pub(crate) mod admission;
mod apply;
mod backlog;
mod catch_up_index;
pub(crate) mod clock;
mod entry_bounds;
mod expiring_reads;
pub mod expiry;
mod grants;
pub(crate) mod index_probes;
mod input;
mod invariants;
mod lag;
pub(crate) mod large_parts;
pub(crate) mod large_reads;
mod locks;
pub(crate) mod long_operations;
pub(crate) mod membership;
pub(crate) mod participant;
mod pause;
mod pending;
mod proposals;
pub(crate) mod read;
pub(crate) mod read_windows;
pub(crate) mod split;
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
    /// The term of the last entry applied.
    pub(crate) applied_term: Term,
    /// Raft's effects, which the next flush executes.
    effects: Outbox<Effect>,
    /// The group's time, and whether this leader serves.
    pub(crate) clock: ShardClock,
    /// The open batch and the entries in flight.
    pub(crate) proposals: Proposals,
    /// Committed entries that aren't applied yet. The first takes several flushes, or waits for its fork or
    /// values.
    pub(crate) unapplied: VecDeque<Entry>,
    /// The forwarding sessions of gateway nodes, including this node's own.
    pub(crate) sessions: Sessions,
    /// The state of cross-shard transactions.
    pub(crate) txns: TxnState,
    /// The commands blocked on this group's keys, while this replica leads.
    pub(crate) wait_queue: WaitQueue,
    /// The reads that wait for a grant, while this replica is a follower.
    pub(crate) read_queue: ReadQueue,
    /// The newest snapshot, and the snapshots in progress.
    pub(crate) snapshots: Snapshots,
    pub(crate) values: crate::values::entries::ReplicaValues,
    pub(crate) split: split::SplitState,
    pub(crate) index_probes: index_probes::IndexProbes,
    pub(crate) lag: lag::Lag,
    /// The applied entries that a continuous backup may lack.
    backlog: backlog::Backlog,
    /// Whether a backup's barrier keeps this replica from applying entries.
    pause: pause::Pause,
    /// Why this follower takes no entries, if lack of memory is the reason.
    pub(crate) misfit: Option<crate::memory::catch_up::Misfit>,
    /// The end of the log that this replica missed before its start, according to the leader of the given
    /// term.
    catch_up_index: Option<(Term, Index)>,
    /// The number of requests that this replica has served or proposed as leader.
    requests: u64,
    /// The number of keys evicted while this replica led.
    evicted: u64,
    /// When the fork of the last long write was started.
    forked_at: Time,
    /// Since when this leader has put off adding a replica, because the replica's node must evict keys first.
    awaits_room_since: Option<Time>,
    /// When the last leadership transfer to a preferred replica began.
    transfer_at: Time,
    /// The leader proposes no expiry or eviction before this time, for example after a rejected proposal.
    backoff_until: Time,
    /// Whether a configuration applied here has included this replica.
    pub(crate) was_member: bool,
    /// The replica's position when a tick last looked at it.
    pub(crate) ticked_at: Position,
}

impl Replica {
    /// Creates a replica. `machine` must hold the state of the snapshot that `raft` starts from.
    pub(crate) fn new(group: GroupId, raft: Raft, machine: StateMachine) -> Self {
        Self {
            group,
            clock: ShardClock::new(group, raft.id()),
            raft,
            machine,
            applied_term: Term(0),
            effects: Outbox::new(),
            proposals: Proposals::new(group),
            unapplied: VecDeque::new(),
            sessions: Sessions::default(),
            txns: TxnState::new(group, Default::default()),
            wait_queue: WaitQueue::default(),
            read_queue: ReadQueue::new(group),
            snapshots: Snapshots::new(group),
            values: Default::default(),
            split: Default::default(),
            index_probes: Default::default(),
            lag: Default::default(),
            backlog: Default::default(),
            pause: pause::Pause::Off,
            misfit: None,
            catch_up_index: None,
            requests: 0,
            evicted: 0,
            forked_at: Time::ZERO,
            awaits_room_since: None,
            transfer_at: Time::ZERO,
            backoff_until: Time::ZERO,
            was_member: false,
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
        self.snapshots.log_bytes()
    }

    /// Whether this replica belongs to a shard, that is, to neither the meta group nor the local group.
    pub(crate) fn is_shard(&self) -> bool {
        is_shard(self.group, &self.raft)
    }

    /// Whether this replica leads, has applied an entry of its own term, and has waited for its clock to
    /// reach the shard's time.
    #[inline]
    pub fn is_serving(&self) -> bool {
        self.clock.is_serving(&self.raft)
    }

    /// The applied index. While a snapshot is being loaded, this is the index of the state that it replaces.
    pub fn applied(&self) -> Index {
        if self.is_loading() { self.raft.applied_index() } else { self.machine.applied() }
    }

    /// Whether no operation is batched or in flight.
    #[inline]
    pub fn is_idle(&self) -> bool {
        !self.proposals.has_inflight() && !self.proposals.has_open_batch()
    }

    // Writing.

    /// Adds an operation to the open batch. The caller has checked that this replica is serving.
    #[inline]
    pub(crate) fn write(&mut self, cx: &mut Context, waiter: Waiter, op: &Op<'_>) {
        self.end_batch_before(cx, op);
        self.proposals.push(waiter, op, self.id().is_local() && !sync_policy::may_skip_sync(op));
        if !self.wait_queue.is_empty() {
            self.record_pushes(cx, op);
        }
        self.count_write(cx, waiter);
    }

    /// Adds an encoded operation to the open batch. `from` identifies the operation if it was forwarded.
    pub(crate) fn write_encoded(
        &mut self,
        cx: &mut Context,
        waiter: Waiter,
        from: Option<RequestId>,
        op: &[u8],
    ) {
        if let Ok(op) = decode_op(&mut &op[..]) {
            self.end_batch_before(cx, &op);
        }
        self.proposals.push_encoded(waiter, from, op);
        self.count_write(cx, waiter);
    }

    /// Counts the operation that has just joined the open batch, and proposes the batch if it is full.
    #[inline]
    fn count_write(&mut self, cx: &mut Context, waiter: Waiter) {
        if self.proposals.open_count() == 1 {
            cx.shared.dirty.push(self.group);
        }
        // Group commit counts only operations with a waiter: unlike a client, a remote delta doesn't send
        // more when it is answered.
        if waiter != Waiter::None {
            self.requests += 1;
            cx.env.disk_mut().group_commit_mut().count_op();
            if !matches!(waiter, Waiter::Participant(_)) && self.raft.progress().count() > 1 {
                cx.env.disk_mut().quorum_commit.count_op();
            }
        }
        if self.proposals.open_ops().len() >= BATCH_BYTES {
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
        if !self.proposals.has_open_batch() {
            return;
        }
        let time = self.clock.time(cx.env);
        self.clock.advance(time);
        if let Some(skipped_ms) = self.time_jump_ms(cx.env, time) {
            base::mark!("shard_time_jumps");
            self.proposals.push(Waiter::None, &Op::Time(TimeChange::Jumped { skipped_ms }), false);
        }
        let metering = self.proposals.metering();
        let grant = metering.and_then(|metering| grant(self.group, &self.raft, &self.machine, cx, metering));
        if let Some(refused) = self.proposals.propose(&mut self.raft, cx.env, time, grant) {
            self.requeue_batch(cx, refused);
        }
    }

    /// Returns the open batch's operations to their waiters if leadership was lost, by way of a proposal that
    /// fails.
    #[inline]
    pub(crate) fn requeue_orphaned_batch(&mut self, cx: &mut Context) {
        if self.proposals.has_open_batch() && !self.is_serving() {
            self.propose(cx);
        }
    }

    /// Returns the requests of a batch that wasn't proposed. Another leader may execute them, in the same
    /// order.
    fn requeue_batch(&mut self, cx: &mut Context, (batch, ops): (Batch, Bytes)) {
        self.backoff_until = cx.env.now() + PROPOSAL_BACKOFF;
        cx.shared.has_requeued = true;
        let mut reader = BatchReader::new(&ops).expect("the batch was written here");
        let mut reads = batch.reads.into_iter().peekable();
        for (pos, waiter) in batch.waiters.into_iter().enumerate() {
            let Ok(Some((from, op))) = reader.next() else { unreachable!("the batch was written here") };
            if let Some(from) = from {
                self.sessions.rewind(from);
            }
            let request = if waiter == Waiter::None || waiter == self.proposals.pending_reader {
                None
            } else if let Waiter::Participant(token) = waiter {
                self.step_participant(cx, twophase::participant::Input::NotProposed { token });
                None
            } else {
                Some(Request::Write(encoded(&op).into()))
            };
            cx.complete(self.group, waiter, Outcome::NotLeader(request));
            while let Some((_, read)) = reads.next_if(|(after, _)| *after == pos + 1) {
                cx.complete(self.group, read.waiter, Outcome::NotLeader(Some(Request::Read(read.query))));
            }
        }
        // Reattach the barriers to the entries still in flight.
        batch.barriers.into_iter().for_each(|token| self.barrier(cx, token));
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
            cx.shared.observers.commit_subscribers().for_each(|node| self.raft.announce_commit(node));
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
        self.lag.record(&self.raft, cx.env.now(), self.is_applying());
    }

    /// Whether the open batch waits for more commands: one entry for many is cheaper than many entries.
    fn defers_batch(&self, env: &mut Env) -> bool {
        let now = env.now();
        match self.raft.progress().count() {
            _ if !(1..LINGER_OPS_MAX).contains(&self.proposals.open_count()) => false,
            1 => env.disk_mut().group_commit_mut().may_defer(self.group),
            _ => self.is_serving() && env.disk_mut().quorum_commit.may_defer(self.group, now),
        }
    }

    fn handle_raft_effect(&mut self, cx: &mut Context, effect: Effect) {
        match effect {
            Effect::Send(message) => cx.env.send_raft(self.group, message),
            Effect::Persist { token, hard_state, entries } => {
                self.value_loader().prefetch_values(cx, entries.iter());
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
        self.snapshots.add_log_bytes(entries.iter().map(|entry| entry.weight() as u64).sum());
        if let Some(state) = state {
            env.append_to_wal(DiskOp::HardState { group: self.group, state });
        }
        let needs_sync = entries.first().is_some_and(|first| self.proposals.needs_sync_from(first.index));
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
        cx.shared.leaders.update(cx.env, self.group, term, leader.map(|replica| replica.node));
        self.clock.cancel_take_over();
        self.split.lose_leadership();
        self.follower().forward_all_reads(cx);
        self.sessions.close(self.group, cx);
        self.stop_participating(cx);
        // Gateways register their blocked commands again with the next leader.
        self.wait_queue = WaitQueue::default();
    }

    /// Completes every waiter before this replica is destroyed, which may happen between two flushes.
    pub(crate) fn shut_down(&mut self, cx: &mut Context) {
        self.discard_held_results(cx);
        self.sessions.close(self.group, cx);
        self.stop_participating(cx);
        if self.proposals.has_open_batch() {
            let abandoned = self.proposals.abandon_batch(self.clock.last_time());
            self.requeue_batch(cx, abandoned);
        }
        self.proposals.fail_inflight(cx);
        self.follower().forward_all_reads(cx);
    }

    // Timeouts and checks.

    /// Times out the waiters of in-flight proposals. The proposals may still be executed.
    pub(crate) fn time_out(&mut self, cx: &mut Context, is_late: impl Fn(Waiter, Time) -> bool) {
        // A long write is committed, and its result will come.
        if !self.is_applying() || self.values.is_waiting() {
            self.proposals.time_out(cx, self.raft.is_leader(), is_late);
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

/// Whether the replica of `group` with this consensus state belongs to a shard.
#[inline]
pub(crate) fn is_shard(group: GroupId, raft: &Raft) -> bool {
    !group.is_meta() && !raft.id().is_local()
}
