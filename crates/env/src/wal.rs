//! The ordered queue of WAL writes, with handling of a full disk.
//!
//! Invariant: the durable writes are a prefix of the submitted writes. When a write finds the disk full, that
//! write and all later writes wait for space, and are resubmitted in the same order under the same tokens.
//! Only chunks of an incomplete snapshot may be dropped: the log entries behind the chunks need less space,
//! and acknowledgements depend on those entries.

use crate::api::Effect;
use crate::environment::Env;
use crate::request::ReplyTicket;
use crate::wire::ChunkId;
use base::{Duration, GroupId, Index, NodeId, OrdMap, ReplicaId, Time};
use group_commit::GroupCommit;
use shard::errors::RequestError;
use storage::{DiskRequest, Durability, Op, SnapshotId, Token};

mod backlog;
pub(crate) mod group_commit;
pub mod quorum_commit;
pub mod sync_policy;

/// The retry interval for a write that found the disk full.
const RETRY: Duration = Duration::from_millis(500);

/// The completion target of a disk write.
#[derive(Clone, Debug)]
pub enum DiskWrite {
    /// The replicas whose Raft cores requested the write, each with its token. The replica id matters: a
    /// group's next replica on this node numbers its tokens from the start, and must not get its
    /// predecessor's tokens.
    Raft(Vec<(GroupId, ReplicaId, u64)>),
    /// A group that is writing a snapshot.
    Snapshot(GroupId),
    /// A client waiting in WAITAOF.
    Client(ReplyTicket),
    /// The write that ends this node's record of having published nothing. The first publishing commands wait
    /// for this write.
    EndOfSilence,
    /// The write that records a new election timeout, which must be durable before the node promises that
    /// timeout.
    ElectionTimeout,
}

/// The purpose of a disk read.
#[derive(Clone, Copy, Debug)]
pub enum DiskRead {
    /// A peer has requested a snapshot chunk.
    Chunk {
        /// The peer.
        to: NodeId,
        /// The chunk.
        id: ChunkId,
    },
    /// A group loads its snapshot.
    Load(GroupId),
    /// A group opens the snapshot that it has written, for its cold values.
    Adoption(GroupId),
    /// A group creates a spill file.
    Spill(GroupId),
    /// A group looks for the chunks of a partly fetched snapshot.
    FindChunks(GroupId),
    /// An RDB export reads a snapshot.
    Export(u64),
    /// A group's leader or its replay needs old entries, starting at this index.
    Entries(GroupId, Index),
    /// The node's files are set aside for a client, before this group's replica is rebuilt.
    SetAside(GroupId, ReplyTicket),
    /// The files are set aside before a damaged local group is replaced, perhaps for a client.
    SetLocalGroupAside(Option<ReplyTicket>),
}

impl Env {
    /// Adds an operation to the next WAL write.
    #[inline]
    pub fn append_to_wal(&mut self, op: Op) {
        self.disk_ops.push(op);
    }

    /// Makes the next WAL write confirm a replica's Raft token.
    #[inline]
    pub fn await_persisted(&mut self, group: GroupId, replica: ReplicaId, token: u64) {
        self.persist_tokens.push((group, replica, token));
    }

    /// Submits the queued disk operations as one write.
    pub fn flush_disk(&mut self) {
        if self.disk_ops.is_empty() && self.persist_tokens.is_empty() {
            return;
        }
        let waiter = DiskWrite::Raft(std::mem::take(&mut self.persist_tokens));
        let ops = std::mem::take(&mut self.disk_ops);
        let token = self.write_disk(waiter, ops);
        self.disk.group_commit.handle_submitted(token);
    }

    /// Submits an operation as a synced write of its own, after all queued writes. Returns its token.
    pub fn write_synced(&mut self, purpose: DiskWrite, op: Op) -> Token {
        self.flush_disk();
        self.fsync.require_sync();
        self.write_disk(purpose, vec![op])
    }

    /// Submits a snapshot operation as a synced write of its own, after all queued writes. Returns its token.
    pub fn write_snapshot_op(&mut self, group: GroupId, op: Op) -> Token {
        self.write_synced(DiskWrite::Snapshot(group), op)
    }

    /// Reads log entries that aren't cached in memory.
    pub fn load_entries(&mut self, group: GroupId, first: Index, through: Index, bytes_max: u64) {
        // Queued writes must reach the disk before the read.
        self.flush_disk();
        let token = self.disk_token();
        self.disk_reads.insert(token, DiskRead::Entries(group, first));
        self.effects.push(Effect::Disk(DiskRequest::ReadEntries { token, group, first, through, bytes_max }));
    }

    /// Keeps a copy of this node's files, for a client that has the replica of `group` rebuilt.
    pub fn set_files_aside(&mut self, group: GroupId, ticket: ReplyTicket) {
        self.set_aside(&format!("set-aside-{}-", group.0), DiskRead::SetAside(group, ticket));
    }

    /// Keeps a copy of this node's files before its damaged local group is replaced.
    pub fn set_local_group_aside(&mut self, ticket: Option<ReplyTicket>) {
        self.set_aside(crate::faults::LOCAL_SET_ASIDE_PREFIX, DiskRead::SetLocalGroupAside(ticket));
    }

    fn set_aside(&mut self, prefix: &str, waiter: DiskRead) {
        self.flush_disk();
        let (token, directory) = (self.disk_token(), format!("{prefix}{}", self.wall().0));
        self.disk_reads.insert(token, waiter);
        self.effects.push(Effect::Disk(DiskRequest::SetAside { token, directory }));
    }

    /// Takes the waiter of a completed write.
    pub fn take_disk_write(&mut self, token: Token) -> Option<DiskWrite> {
        self.disk_writes.remove(&token)
    }

    /// Tries the first queued write again, if the disk was full and the retry is due.
    pub fn retry_disk(&mut self) {
        self.disk.retry(self.now, &mut self.effects);
    }

    /// Resubmits the held-back writes after a write has succeeded. Returns whether the disk had counted as
    /// full.
    pub fn resume_disk(&mut self) -> bool {
        self.disk.resume(&mut self.effects)
    }

    fn write_disk(&mut self, waiter: DiskWrite, ops: Vec<Op>) -> Token {
        let token = self.disk_token();
        self.counters.disk_writes += 1;
        self.disk_writes.insert(token, waiter);
        let durability = self.fsync.next_durability(self.now);
        self.disk.write(token, ops, durability, self.now, &mut self.effects);
        token
    }
}

/// The writes that aren't complete yet.
#[derive(Debug, Default)]
pub struct DiskQueue {
    /// Writes in flight, or held back while the disk is full.
    pending: OrdMap<Token, Pending>,
    /// A write found the disk full, and later writes are held back.
    blocked: bool,
    /// The blocked write can't be dropped, unlike a snapshot chunk.
    full: bool,
    /// The data directory was deleted. The disk then counts as full for good.
    is_directory_gone: bool,
    /// When the last write was completed.
    answered_at: Time,
    /// The store has had to use its reserve.
    uses_reserve: bool,
    /// A node with a value cache is about to lose the room for its next snapshot.
    lacks_snapshot_room: bool,
    /// Decides when groups with a single replica propose their open batches.
    pub(crate) group_commit: GroupCommit,
    /// Decides when replicated groups propose their open batches.
    pub quorum_commit: quorum_commit::QuorumCommit,
    retry_at: Option<Time>,
}

#[derive(Debug)]
struct Pending {
    ops: Vec<Op>,
    /// Whether the write is in flight, so that a completion will follow.
    submitted: bool,
    since: Time,
}

impl DiskQueue {
    /// The group commit of groups with a single replica.
    #[inline]
    pub fn group_commit(&self) -> &GroupCommit {
        &self.group_commit
    }

    /// Mutable access to `group_commit`.
    #[inline]
    pub fn group_commit_mut(&mut self) -> &mut GroupCommit {
        &mut self.group_commit
    }

    /// Whether the disk was full when it was last tried.
    pub fn is_full(&self) -> bool {
        self.full
    }

    /// Whether the disk has no space for new data: it is full, it lacks room for the next snapshot, or only
    /// the reserve for deletions is left.
    #[inline]
    pub fn lacks_space(&self) -> bool {
        self.full || self.uses_reserve || self.lacks_snapshot_room
    }

    /// Records whether the room for the next snapshot is scarce. Returns `lacks` if the state has changed.
    pub fn set_lacks_snapshot_room(&mut self, lacks: bool) -> Option<bool> {
        (std::mem::replace(&mut self.lacks_snapshot_room, lacks) != lacks).then_some(lacks)
    }

    /// Whether the store has released some of its reserve.
    pub fn uses_reserve(&self) -> bool {
        self.uses_reserve
    }

    /// Records whether the store uses its reserve. Returns whether the state has changed.
    pub fn set_uses_reserve(&mut self, uses_reserve: bool) -> bool {
        std::mem::replace(&mut self.uses_reserve, uses_reserve) != uses_reserve
    }

    /// Whether the queue isn't blocked and no write has been pending for `timeout`.
    pub fn is_responsive(&self, now: Time, timeout: Duration) -> bool {
        !self.blocked && self.pending.values().next().is_none_or(|oldest| now.since(oldest.since) < timeout)
    }

    /// How long the disk has had writes in flight without completing any.
    pub fn stalled_for(&self, now: Time) -> Duration {
        let oldest = self.pending.values().next().filter(|_| !self.blocked);
        oldest.map_or(Duration::ZERO, |oldest| now.since(oldest.since.max(self.answered_at)))
    }

    /// Whether a write has found the data directory deleted.
    pub fn is_directory_gone(&self) -> bool {
        self.is_directory_gone
    }

    /// Handles a write that found the data directory deleted.
    pub fn handle_directory_gone(&mut self, token: Token, now: Time) {
        self.handle_full(token, now);
        (self.full, self.is_directory_gone) = (true, true);
    }

    /// The error for a write that a full disk can't even log.
    pub fn refusal(&self) -> RequestError {
        if self.is_directory_gone { RequestError::LeaderDirectoryGone } else { RequestError::LeaderDiskFull }
    }

    /// Queues a write behind all others, and submits it unless the queue is blocked.
    fn write(
        &mut self,
        token: Token,
        ops: Vec<Op>,
        durability: Durability,
        now: Time,
        out: &mut Vec<Effect>,
    ) {
        let submitted = !self.blocked;
        if submitted {
            // The ops are kept for a retry; cloning shares the entries' bytes.
            out.push(Effect::Disk(DiskRequest::Write { token, ops: ops.clone(), durability }));
        }
        self.pending.insert(token, Pending { ops, submitted, since: now });
    }

    /// Handles a completed write and returns its latency.
    pub fn handle_written(&mut self, token: Token, now: Time) -> Option<Duration> {
        let took = now.since(self.pending.remove(&token)?.since);
        self.answered_at = now;
        self.group_commit.handle_written(token, now, took, self.pending.is_empty());
        Some(took)
    }

    /// Handles a write that found the disk full. Returns true if the disk newly counts as full.
    pub fn handle_full(&mut self, token: Token, now: Time) -> bool {
        if let Some(pending) = self.pending.get_mut(&token) {
            pending.submitted = false;
        }
        self.group_commit.stop_waiting();
        self.retry_at = Some(now + RETRY);
        self.blocked = true;
        let can_be_dropped =
            self.pending.values().next().is_some_and(|first| snapshot_of_chunk(&first.ops).is_some());
        !can_be_dropped && self.set_full()
    }

    /// Marks the disk as full: the blocked write waits for space. Returns true if the disk wasn't marked
    /// before.
    pub fn set_full(&mut self) -> bool {
        !std::mem::replace(&mut self.full, true)
    }

    /// The snapshot whose chunk blocks the queue, if any.
    pub fn blocking_snapshot(&self) -> Option<(GroupId, SnapshotId)> {
        let any_in_flight = self.pending.values().any(|pending| pending.submitted);
        snapshot_of_chunk(&self.pending.values().next().filter(|_| self.blocked && !any_in_flight)?.ops)
    }

    /// Replaces a snapshot's queued chunks with the removal of its partial file, and retries at once.
    pub fn abandon_snapshot(&mut self, group: GroupId, snapshot: SnapshotId, now: Time) {
        let mut removal = vec![Op::SnapshotAbandon { group, snapshot }];
        for pending in self
            .pending
            .values_mut()
            .filter(|pending| snapshot_of_chunk(&pending.ops) == Some((group, snapshot)))
        {
            pending.ops = std::mem::take(&mut removal);
        }
        self.retry_at = Some(now);
    }

    /// Resubmits the first write as a probe for space, once no write is in flight and the retry interval has
    /// passed.
    fn retry(&mut self, now: Time, out: &mut Vec<Effect>) {
        if self.retry_at.is_none_or(|at| at > now) || self.pending.values().any(|pending| pending.submitted) {
            return;
        }
        let Some((token, first)) = self.pending.iter_mut().next() else {
            (self.blocked, self.full) = (false, false);
            self.retry_at = None;
            return;
        };
        self.retry_at = Some(now + RETRY);
        first.submitted = true;
        out.push(Effect::Disk(retry_request(*token, first)));
    }

    /// Resubmits the held-back writes in order after a successful probe. Returns whether the disk had counted
    /// as full.
    fn resume(&mut self, out: &mut Vec<Effect>) -> bool {
        if !std::mem::take(&mut self.blocked) {
            return false;
        }
        self.retry_at = None;
        for (token, pending) in &mut self.pending {
            if !std::mem::replace(&mut pending.submitted, true) {
                out.push(Effect::Disk(retry_request(*token, pending)));
            }
        }
        std::mem::take(&mut self.full)
    }
}

/// The snapshot that this write belongs to, if it consists of a single chunk.
fn snapshot_of_chunk(ops: &[Op]) -> Option<(GroupId, SnapshotId)> {
    match ops {
        [Op::SnapshotChunk { group, snapshot, .. }] => Some((*group, *snapshot)),
        _ => None,
    }
}

fn retry_request(token: Token, pending: &Pending) -> DiskRequest {
    DiskRequest::Write { token, ops: pending.ops.clone(), durability: Durability::Synced }
}
