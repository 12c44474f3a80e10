//! Turns the half that a split has detached into a replica of the new shard, the *child*.
//!
//! No data is written. The child's log continues after an *inherited* snapshot, which has no chunks. Until
//! the child takes its first real snapshot, its state exists on disk only as its parent's snapshot and log.
//! After a restart, the child waits for the parent to replay the split.
//!
//! Invariants: while a local child depends on a parent's replica, the parent takes or installs no snapshot,
//! and isn't removed. The parent also takes no snapshot before the catalog has finished the split. A follower
//! that installed such a snapshot would skip the split, perhaps before a majority has the child.

use super::{MultiRaft, REPLICA_GONE, ReplicaState, Replicas};
use crate::replica::Replica;
use crate::startup::{LoadingReplica, Source};
use base::{GroupId, OrdMap, ReplicaId, Time};
use catalog::state::splits::OpenSplit;
use env::api::Level;
use env::{Env, Io};
use routing::SlotRange;
use shard::op::Split;
use shard::state_machine::split::Half;
use storage::{RecoveredGroup, SnapshotId, SnapshotRecord};

/// Why an inherited replica is damaged.
pub(crate) const PARENT_LOST: &str = "the shard that it was split from has lost its log on this node";

/// The children that depend on local replicas.
#[derive(Debug, Default)]
pub(crate) struct Children {
    /// The halves that aren't replicas yet.
    detached: Vec<Detached>,
    /// The parent of each child that has no snapshot of its own, by child.
    parents: OrdMap<GroupId, GroupId>,
}

/// The half of a shard that a split has detached, and the split's log entry.
#[derive(Debug)]
pub(crate) struct Detached {
    pub(crate) parent: GroupId,
    pub(crate) origin: SnapshotId,
    pub(crate) half: Box<Half>,
}

impl Children {
    pub(crate) fn push(&mut self, detached: Detached) {
        self.detached.push(detached);
    }

    /// Whether a child depends on the local replica of `parent`.
    pub(crate) fn depend_on(&self, parent: GroupId) -> bool {
        self.parents.values().chain(self.detached.iter().map(|half| &half.parent)).any(|it| *it == parent)
    }

    /// Whether a recovered child has found its parent.
    pub(crate) fn has_parent(&self, child: GroupId) -> bool {
        self.parents.contains_key(&child)
    }

    /// Finds the parents of the inherited replicas. The existence of a child proves that its split is
    /// committed.
    pub(crate) fn recover(&mut self, groups: &mut OrdMap<GroupId, RecoveredGroup>) {
        let origin_of =
            |group: &RecoveredGroup| Some(group.snapshot.as_ref().filter(|it| it.is_inherited())?.id());
        let children: Vec<_> =
            groups.iter().filter_map(|(id, group)| Some((*id, origin_of(group)?))).collect();
        for (child, origin) in children {
            let has_split = |group: &RecoveredGroup| {
                let mut entries = group.on_disk.origins.iter().chain(&group.entries);
                let entry = entries.find(|it| (it.index, it.term) == (origin.index, origin.term));
                entry.and_then(Split::of_entry).is_some_and(|split| split.child == child)
            };
            if let Some((parent, group)) = groups.iter_mut().find(|(_, group)| has_split(group)) {
                group.hard_state.commit = group.hard_state.commit.max(origin.index);
                self.parents.insert(child, *parent);
            }
        }
    }

    /// Panics if a restart would leave a child without its state.
    pub(super) fn check(&self, replicas: &Replicas) {
        for (child, parent) in &self.parents {
            if let Some((child, parent)) =
                replicas.get(*child).filter(|it| it.snapshot().is_inherited()).zip(replicas.get(*parent))
            {
                let has_log =
                    parent.snapshot().index < child.snapshot().index && !parent.snapshots.is_installing();
                let group = child.group;
                base::invariant!("a child without a snapshot has its parent's log", has_log, "{group}");
            }
        }
    }
}

impl MultiRaft {
    /// Asks the local leader of the parent shard to propose the open split. Returns false while the split
    /// must wait for locks. The leader then admits no new transactions before `until`.
    pub fn try_split(&mut self, io: &mut Io, open: OpenSplit, until: Time) -> bool {
        let slots: Option<SlotRange> = self.view.slots.ranges_of(open.parent).next();
        let Some((parent, slots)) = self.replicas.get_mut(open.parent).zip(slots) else { return false };
        parent.try_split(&mut self.shared.context(io), open, slots, until)
    }

    /// Gives the detached halves to their replicas, or frees them.
    #[inline]
    pub(crate) fn adopt_halves(&mut self, io: &mut Io) {
        if !self.shared.children.detached.is_empty() {
            let halves = std::mem::take(&mut self.shared.children.detached);
            halves.into_iter().for_each(|half| self.adopt(io, half));
        }
    }

    fn adopt(&mut self, io: &mut Io, Detached { parent, origin, half }: Detached) {
        let Half { split: Split { child, members, at, .. }, machine } = *half;
        self.ensure_group(io.env, child);
        let state = &mut self.replicas[child];
        if matches!(state, ReplicaState::Loading(loading) if matches!(loading.source, Source::Parent(_))) {
            base::mark!("child_recovered_by_replay");
            return self.finish_loading(io.env, child, machine);
        }
        // A parent that is being replaced by a snapshot is about to lose its log.
        let source = self.replica(parent).filter(|replica| !replica.snapshots.is_installing());
        let is_leader = source.is_some_and(|replica| replica.raft.is_leader());
        let id = members.on_node(io.env.me()).filter(|_| source.is_some());
        if !id.is_some_and(|id| self.ensure_blank(io, child, id)) {
            base::mark!("half_dropped");
            if let Some(parent) = self.replica_mut(parent) {
                parent.machine.discard(machine);
            }
            if self.replica(child).is_none_or(|replica| replica.machine.keyspace().is_none()) {
                self.shared.observers.report_gap(REPLICA_GONE);
            }
            return;
        }
        let Some(replica) = self.replicas.get_mut(child) else { return };
        let record = SnapshotRecord {
            index: origin.index,
            term: origin.term,
            membership: members,
            chunks: Vec::new(),
        };
        replica.inherit(&mut self.shared.context(io), record, machine);
        self.shared.children.parents.insert(child, parent);
        if is_leader {
            io.env.log(Level::Info, format!("{parent} was split: {child} has its slots from {at} on"));
            replica.raft.campaign(io.env.now());
        }
    }

    /// Whether replica `id` exists and has no state. Creates the replica, unless it has existed before. If
    /// the child's leader has addressed the replica earlier, the replica keeps its term and vote.
    fn ensure_blank(&mut self, io: &mut Io, child: GroupId, id: ReplicaId) -> bool {
        let is_new = self.identity.is_unused(child, id);
        let is_loading = matches!(self.replicas[child], ReplicaState::Loading(_));
        if is_new && !is_loading && !self.identity.is_quarantined(child) {
            self.create_replica(io, child, id);
            self.shorten_embargo(io.env, child);
        }
        self.replica(child)
            .is_some_and(|replica| replica.id() == id && replica.snapshots.can_inherit(&replica.raft))
    }

    /// Lets a replica that has just been created vote at once. The replica can have promised a lease only
    /// before this process started, in a write that was lost.
    pub(crate) fn shorten_embargo(&mut self, env: &Env, group: GroupId) {
        let until = self.started_at + env.config().election_timeout;
        self.replica_mut(group).into_iter().for_each(|replica| replica.raft.set_vote_embargo(until));
    }

    /// Releases the parents that no child needs any more, and gives up the children whose parent is lost.
    pub(crate) fn tick_children(&mut self, io: &mut Io) {
        for (child, parent) in self.shared.children.parents.clone() {
            let is_orphan = self.replicas[parent].is_lost();
            match &self.replicas[child] {
                ReplicaState::Loading(loading) if is_orphan => {
                    let LoadingReplica { id, .. } = **loading;
                    self.mark_damaged(io, child, id, PARENT_LOST);
                }
                ReplicaState::Loading(_) => continue,
                ReplicaState::Active(replica) if replica.snapshot().is_inherited() => continue,
                ReplicaState::Active(_) | ReplicaState::Absent | ReplicaState::Damaged(_) => {}
            }
            self.shared.children.parents.remove(&child);
        }
        let is_released = |replica: &&Replica| {
            replica.split.is_log_needed
                && !self.shared.children.depend_on(replica.group)
                && !self.replicas.has_unfinished_split(replica)
        };
        for parent in self.due_replicas().filter(is_released).map(Replica::group).collect::<Vec<_>>() {
            self.replica_mut(parent).into_iter().for_each(|replica| replica.split.is_log_needed = false);
        }
    }
}

impl Replicas {
    /// Makes new backups and exports wait for an attempt at the open split, but not beyond `until`.
    pub fn prioritize_split(&mut self, open: OpenSplit, until: Time) {
        if let Some(parent) = self.get_mut(open.parent) {
            parent.split.urgent_until = until;
        }
    }

    /// Whether a replica has proposed or applied a split that the catalog hasn't finished.
    pub(crate) fn has_unfinished_split(&self, replica: &Replica) -> bool {
        let is_unknown = |child| self.catalog().is_none_or(|catalog| catalog.placement_of(child).is_none());
        replica.is_split_proposed()
            || replica.machine.ownership().and_then(|own| own.last_child).is_some_and(is_unknown)
    }
}
