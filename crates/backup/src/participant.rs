//! A node's answers to the node that takes a backup: pausing for a barrier, pinning snapshots, and sending
//! log entries. A pause ends by this node's own timeout, even if the initiator has failed.

use crate::context::Context;
use base::{GroupId, Index, NodeId, Time};
use env::wire::backup::{BackupMessage, EntryRange, HeldGroup, PinnedSnapshot, ReleasedGroup};
use multiraft::replica::Replica;
use storage::SnapshotId;
use twophase::{TxId, TxnStatus};

/// This node's part in the latest barrier.
#[derive(Debug, Default)]
pub(crate) struct Participant {
    barrier: u64,
    initiator: NodeId,
    stage: Stage,
    groups: Vec<(GroupId, SnapshotId)>,
    has_snapshots: bool,
}

#[derive(Debug, Default)]
enum Stage {
    #[default]
    Idle,
    /// The shards are paused, until this time at most.
    Holding(Time),
    /// Each group must apply an entry after the given index. Such an entry is proposed after the release, so
    /// it proves that no other leader had committed anything before the release.
    Confirming(Vec<(ReleasedGroup, Index)>),
}

impl Participant {
    /// Handles a message, if it is a request.
    pub(crate) fn handle_message(&mut self, cx: &mut Context, from: NodeId, message: &BackupMessage) {
        match message {
            BackupMessage::Hold { barrier, .. } if *barrier == self.barrier => {}
            &BackupMessage::Hold { barrier, snapshots, local } => {
                let mut groups = Vec::new();
                if !matches!(self.stage, Stage::Holding(_)) {
                    groups = hold(cx, snapshots, local);
                    *self = Self {
                        barrier,
                        initiator: from,
                        stage: Stage::Holding(cx.io.env.now() + cx.io.env.config().election_timeout),
                        groups: groups.iter().map(|held| (held.group, held.applied)).collect(),
                        has_snapshots: snapshots,
                    };
                }
                cx.send(from, BackupMessage::Held { barrier, groups });
            }
            BackupMessage::Release { barrier, in_doubt } if *barrier == self.barrier => {
                self.release(cx, in_doubt)
            }
            BackupMessage::Abort(barrier) if *barrier == self.barrier => self.abort(cx),
            BackupMessage::Pin(snapshots) => {
                let renew = |&PinnedSnapshot { group, id, .. }| PinnedSnapshot {
                    group,
                    id,
                    state: cx.raft.renew_pin(cx.io.env, group, id),
                };
                let states = snapshots.iter().map(renew).collect();
                cx.send(from, BackupMessage::Pinned(states));
            }
            BackupMessage::Fetch(wanted) => {
                let ranges = wanted.iter().map(|range| read_range(cx, range.group, range.first)).collect();
                cx.send(from, BackupMessage::Fetched(ranges));
            }
            _ => {}
        }
    }

    /// Ends a pause that has lasted too long, or confirms a barrier.
    pub(crate) fn advance(&mut self, cx: &mut Context) {
        match &self.stage {
            Stage::Holding(until) if cx.io.env.now() >= *until => {
                base::mark!("barrier_timed_out");
                self.abort(cx);
            }
            Stage::Confirming(groups) => {
                let leading = |group: &ReleasedGroup| self.leader(cx, group.group);
                if groups.iter().any(|(group, last)| leading(group).is_some_and(|it| it.applied() <= *last)) {
                    return;
                }
                let groups = groups.iter().map(|(group, _)| group).filter(|group| leading(group).is_some());
                let reply =
                    BackupMessage::Released { barrier: self.barrier, groups: groups.cloned().collect() };
                cx.send(self.initiator, reply);
                self.stage = Stage::Idle;
            }
            Stage::Holding(_) | Stage::Idle => {}
        }
    }

    /// The replica of a held group, if it still leads in the same term.
    fn leader<'a>(&self, cx: &'a Context, group: GroupId) -> Option<&'a Replica> {
        let (_, held) = self.groups.iter().find(|(held, _)| *held == group)?;
        cx.raft.replica(group).filter(|replica| replica.is_serving() && replica.raft().term() == held.term)
    }

    fn release(&mut self, cx: &mut Context, in_doubt: &[TxId]) {
        if !matches!(self.stage, Stage::Holding(_)) {
            return;
        }
        let mut released = Vec::new();
        for &(group, held) in self.groups.iter().filter(|(group, _)| *group != cx.raft.view().local_group) {
            let Some(replica) = self.leader(cx, group).filter(|it| !is_splitting(cx, it)) else { continue };
            let is_committed =
                |id: &&TxId| matches!(replica.machine().txns().status(**id), TxnStatus::Committed(_));
            let committed = in_doubt.iter().filter(is_committed).copied().collect();
            let is_unchanged = group.is_meta() && replica.machine().catalog_changed_at() <= held.index;
            let applied = if is_unchanged { held.index } else { replica.applied() };
            let applied =
                if base::bug!(cx.io.env.config().bugs.barrier_pauses_nothing) { held.index } else { applied };
            let committed = if base::bug!(cx.io.env.config().bugs.mark_commits_all_prepared) {
                in_doubt.to_vec()
            } else {
                committed
            };
            if applied == held.index {
                released.push((ReleasedGroup { group, applied, committed }, replica.raft().last_index()));
            }
        }
        cx.raft.resume_paused(cx.io);
        released.iter().for_each(|(released, _)| cx.raft.log_tick(cx.io, released.group));
        self.stage = Stage::Confirming(released);
    }

    fn abort(&mut self, cx: &mut Context) {
        self.stage = Stage::Idle;
        cx.raft.resume_paused(cx.io);
        for (group, id) in std::mem::take(&mut self.groups).into_iter().filter(|_| self.has_snapshots) {
            cx.raft.snapshots_of(group).into_iter().for_each(|mut it| it.unpin(cx.io.env, id));
        }
    }
}

/// Pauses the shards that this node leads, and describes all groups that take part.
fn hold(cx: &mut Context, snapshots: bool, local: bool) -> Vec<HeldGroup> {
    let local_group = cx.raft.view().local_group;
    let takes_part = |replica: &&Replica| {
        // A sole voter's waiting entry may belong to a one-phase commit whose other parts are applied.
        let is_half_applied = replica.is_applying() && replica.raft().membership().voters.len() == 1;
        replica.is_serving()
            && !is_half_applied
            && !is_splitting(cx, replica)
            && !awaits_swap(cx, replica)
            && (local || replica.group() != local_group)
    };
    let groups: Vec<GroupId> = cx.raft.replicas().iter().filter(takes_part).map(Replica::group).collect();
    let (mut held, has_room) = (Vec::new(), cx.raft.disk().has_room_for_pins(cx.io.env));
    for group in groups {
        if snapshots && !cx.raft.snapshots_of(group).is_some_and(|mut it| it.begin_pinned(cx.io.env)) {
            continue;
        }
        let Some(replica) = cx.raft.replica(group) else { continue };
        let (machine, txns) = (replica.machine(), replica.machine().txns());
        held.push(HeldGroup {
            group,
            applied: replica.applied_id(),
            revision: machine.revision(),
            bytes: machine.memory_bytes(),
            can_snapshot: has_room && replica.can_pin_snapshot(cx.io.env),
            prepared: txns.all_prepared().filter_map(|id| Some((id, txns.prepared(id)?.clone()))).collect(),
        });
        let pauses = !group.is_meta() && group != local_group;
        let pauses = pauses && !base::bug!(cx.io.env.config().bugs.barrier_pauses_nothing);
        if pauses {
            cx.raft.pause_apply(group);
        }
    }
    held
}

/// Whether a shard has applied a transaction's swap of databases that this node's catalog still lacks.
fn awaits_swap(cx: &Context, replica: &Replica) -> bool {
    if base::bug!(cx.io.env.config().bugs.mark_ignores_swap) {
        return false;
    }
    replica.machine().last_swap_receipt() > cx.raft.view().swaps.epoch()
}

/// Whether a leader's slots may differ from those in the catalog. A proposed split counts, because the
/// followers can apply it and start the child while the leader is paused, or waits for its disk.
fn is_splitting(cx: &Context, replica: &Replica) -> bool {
    if base::bug!(cx.io.env.config().bugs.mark_ignores_split) {
        return false;
    }
    let is_unknown = |child| cx.raft.catalog().and_then(|catalog| catalog.placement_of(child)).is_none();
    replica.is_split_proposed()
        || replica.machine().ownership().and_then(|own| own.last_child).is_some_and(is_unknown)
}

/// Reads about one object's worth of entries from the local replica's backlog, starting at `first`.
pub(crate) fn read_range(cx: &Context, group: GroupId, first: Index) -> EntryRange {
    let mut room = cx.object_bytes() as isize;
    let backlog = cx.raft.replica(group).and_then(|replica| replica.backlog_from(first));
    let entries = backlog.map(|entries| {
        let fits = |entry: &&base::Entry| {
            let had_room = room > 0;
            room -= entry.weight() as isize;
            had_room
        };
        entries.take_while(fits).cloned().collect()
    });
    EntryRange { group, first, entries }
}
