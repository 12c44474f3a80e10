//! Pipeline order on a node that is the only member of its shards (`docs/decisions/0033-pipeline-order.md`).
//!
//! Such shards share one WAL, and each takes its operations in the order of their dispatch. A connection may
//! therefore have commands in flight on several, if no shard's entry gets ahead of another's open batch. It
//! *links* the batches: as soon as one is proposed, all are, behind an atomic batch marker in one WAL write.

use super::{BATCH_BYTES, Replica};
use crate::groups::MultiRaft;
use crate::per_group::GroupSet;
use crate::shared::Context;
use base::{GroupId, Outbox};
use env::Io;
use shard::limits::WRITE_BYTES_MAX;

/// Raft must have room for a full batch and the largest operation that could still join it, or it might
/// reject one of the linked batches.
pub(super) const HEADROOM_BYTES: usize = WRITE_BYTES_MAX + 2 * BATCH_BYTES;

/// Whether the shards' open batches must reach the disk together.
#[derive(Debug, Default)]
pub(crate) struct BatchLink {
    is_linked: bool,
    /// A shard has proposed an entry since the groups were last flushed.
    has_proposed: bool,
    /// The groups that have an open batch, or have had one since then.
    pub(super) writers: GroupSet,
}

impl Replica {
    /// Records a proposal, which makes the linked batches due.
    pub(super) fn record_proposal(&self, cx: &mut Context) {
        if !self.is_shard() {
            return;
        }
        let link = &mut cx.shared.link;
        if !std::mem::replace(&mut link.has_proposed, true) && link.is_linked {
            // This entry may reach the WAL before `persist_linked` is called.
            cx.env.append_to_wal(storage::Op::AtomicMarker);
        }
    }

    /// Proposes the open batch, and puts all new entries in the node's next WAL write.
    fn propose_and_persist(&mut self, cx: &mut Context) {
        if !self.batch.is_empty() {
            self.propose(cx);
            cx.shared.dirty.push(self.group);
        }
        let mut effects = Outbox::new();
        self.raft.persist(cx.env.now(), &mut effects);
        effects.drain().for_each(|effect| self.handle_raft_effect(cx, effect));
    }
}

impl MultiRaft {
    /// Whether a request to `group` goes straight to its local replica, which commits once the local disk has
    /// the entry. A shard that is being split may reject it then, when those behind it are executed already.
    #[inline]
    pub fn commits_alone(&self, group: GroupId) -> bool {
        self.replica(group).is_some_and(|replica| {
            replica.raft.commits_alone(HEADROOM_BYTES) && replica.is_serving() && !replica.misses_batch_end()
        }) && self.forwarders[group.0 as usize].is_empty()
            && self.view.split.is_none_or(|split| split.parent != group)
    }

    /// Makes the shards' open batches, and what joins them, take effect together.
    #[inline]
    pub fn link_batches(&mut self) {
        self.shared.link.is_linked = true;
    }

    /// Persists all linked batches if one of them has been proposed.
    #[inline]
    pub(crate) fn persist_linked(&mut self, io: &mut Io) {
        if !(self.shared.link.is_linked && self.shared.link.has_proposed) {
            return;
        }
        base::mark!("linked_batches_persisted");
        self.shared.link.is_linked = false;
        io.env.append_to_wal(storage::Op::AtomicMarker);
        for group in self.shared.link.writers.as_slice().to_vec() {
            let replica = self.replicas[group.0 as usize].active_mut();
            if let Some(replica) = replica.filter(|replica| replica.is_serving() && replica.is_shard()) {
                replica.propose_and_persist(&mut self.shared.context(io));
            }
        }
    }

    /// Records that every proposed entry has been handed to the WAL.
    pub(crate) fn end_linked_flush(&mut self) {
        self.shared.link.has_proposed = false;
        let has_batch =
            |group: GroupId| self.replicas[group.0 as usize].active().is_some_and(Replica::has_open_batch);
        self.shared.link.writers.retain(has_batch);
    }
}
