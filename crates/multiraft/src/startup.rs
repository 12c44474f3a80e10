//! Recovery at startup: the path from the state found on disk to active replicas. `identity` restores the
//! node's own metadata first, and `barrier` tells when its catalog has caught up.

use crate::groups::children::PARENT_LOST;
use crate::groups::{MultiRaft, ReplicaState, Replicas, make_raft};
use crate::replica::Replica;
use crate::snapshot::load::SnapshotLoader;
use base::codec::Encode;
use base::{GroupId, OrdMap, ReplicaId};
use bytes::Bytes;
use env::api::Level;
use env::{Env, Io};
use shard::StateMachine;
use shard::state_machine::State;
use storage::{Identity, ReadError, RecoveredGroup, SnapshotRecord};

pub(crate) mod barrier;
pub(crate) mod identity;
pub(crate) mod progress;
pub(crate) mod silence;

/// A replica whose state is being loaded at startup.
#[derive(Debug)]
pub struct LoadingReplica {
    pub(crate) id: ReplicaId,
    recovered: RecoveredGroup,
    pub(crate) source: Source,
}

/// Where a replica gets its state at startup.
#[derive(Debug)]
pub(crate) enum Source {
    /// From the replica's own snapshot.
    Snapshot(Box<SnapshotLoader>),
    /// From the parent shard, when the parent replays the split.
    Parent(SnapshotRecord),
}

impl ReplicaState {
    /// Whether a starting node has yet to load this replica's snapshot, or to replay its log.
    pub fn is_starting(&self) -> bool {
        matches!(self, Self::Loading(_)) || self.active().is_some_and(|replica| replica.raft.is_replaying())
    }
}

impl MultiRaft {
    /// Restores the local metadata, and starts loading every recovered group.
    pub(crate) fn begin_loading(
        &mut self,
        io: &mut Io,
        identity: &Identity,
        mut groups: OrdMap<GroupId, RecoveredGroup>,
    ) {
        if let Err(error) = self.restore_metadata(io.env, identity.settings.clone()) {
            io.env.fatal(format!("the node's own settings on disk can't be read: {error}"));
        }
        self.start_progress = progress::StartProgress::new(io.env.now(), groups.values());
        if let Err(why) = self.start_progress.check_memory(io.env, groups.values()) {
            return io.env.fatal(why);
        }
        self.shared.children.recover(&mut groups);
        for (group, mut recovered) in groups {
            self.ensure_group(io.env, group);
            if self.identity.is_quarantined(group) && !group.is_meta() {
                continue;
            }
            let id = recovered.replica;
            let is_initialized = recovered.snapshot.is_some() || !id.is_local();
            if let Some(reason) = recovered.damaged.take() {
                self.mark_damaged(io, group, id, &reason);
                continue;
            }
            if !is_initialized {
                // The node stopped while creating its local group, which was still empty.
                self.destroy_replica(io.env, group, id);
                continue;
            }
            match recovered.snapshot.take() {
                Some(record) if record.is_inherited() && !self.shared.children.has_parent(group) => {
                    self.mark_damaged(io, group, id, PARENT_LOST);
                }
                Some(record) => {
                    let source = match record.is_inherited() {
                        true => Source::Parent(record),
                        false => Source::Snapshot(Box::new(SnapshotLoader::begin(io.env, group, id, record))),
                    };
                    let loading = LoadingReplica { id, recovered, source };
                    self.replicas[group] = ReplicaState::Loading(Box::new(loading));
                    self.shared.wake(group);
                }
                None => {
                    let blank = StateMachine::new(State::Blank);
                    self.activate_loaded(io.env, group, id, recovered, SnapshotRecord::default(), blank)
                }
            }
        }
    }

    /// Activates a replica whose state has been loaded.
    pub(crate) fn finish_loading(&mut self, env: &mut Env, group: GroupId, machine: StateMachine) {
        let ReplicaState::Loading(loading) =
            std::mem::replace(&mut self.replicas[group], ReplicaState::Absent)
        else {
            return;
        };
        let LoadingReplica { id, recovered, source } = *loading;
        let record = match source {
            Source::Snapshot(load) => load.record().clone(),
            Source::Parent(record) => record,
        };
        self.activate_loaded(env, group, id, recovered, record, machine);
    }

    /// Activates a replica from its recovered log and the state of snapshot `record`.
    pub(crate) fn activate_loaded(
        &mut self,
        env: &mut Env,
        group: GroupId,
        id: ReplicaId,
        recovered: RecoveredGroup,
        record: SnapshotRecord,
        mut machine: StateMachine,
    ) {
        if id.is_local() {
            machine.init_local_group();
        }
        let log_bytes =
            recovered.on_disk.bytes + recovered.entries.iter().map(|it| it.weight() as u64).sum::<u64>();
        let has_snapshot = !record.chunks.is_empty();
        let log = raft::Recovered {
            hard_state: recovered.hard_state,
            membership: record.membership.clone(),
            snapshot_index: record.index,
            snapshot_term: record.term,
            snapshot_manifest: if has_snapshot { record.to_bytes() } else { Bytes::new() },
            on_disk: recovered.on_disk.terms,
            entries: recovered.entries,
            uncertain_tail: recovered.uncertain_tail.map(|tail| raft::UncertainTail { last: tail.last }),
        };
        let mut replica = Replica::new(group, make_raft(env, id, group, log), machine);
        if id.is_local() {
            replica.raft.set_vote_embargo(env.now() + env.silence_timeout());
        }
        if record.is_inherited() {
            replica.raft.begin_inherited_log();
        }
        if self.identity.is_quarantined(group) {
            replica.raft.mark_contradicted(env.now());
        }
        replica.snapshots.add_log_bytes(log_bytes);
        replica.applied_term = record.term;
        replica.snapshots.restore_partial(recovered.partial, env.now());
        let is_clean = replica.machine.is_fully_committed();
        replica.snapshots.set_newest(&replica.machine, &replica.split, record, is_clean);
        self.activate_replica(env, replica);
    }

    /// Handles a failed read of a group's log. Returns whether the read was part of the group's replay at
    /// startup.
    pub(crate) fn fail_replay(&mut self, io: &mut Io, group: GroupId, error: &ReadError) -> bool {
        let Some(id) = self.replica(group).filter(|it| it.raft.is_replaying()).map(Replica::id) else {
            return false;
        };
        match error {
            // An I/O error doesn't prove that the data is lost.
            ReadError::Failed(why) => io.env.fatal(format!("reading the log of {group} failed: {why}")),
            error => self.mark_damaged(io, group, id, &error.to_string()),
        }
        true
    }
}

impl Replicas {
    /// Logs the configured seeds that have no effect. This happens once per process, when the first engine
    /// has caught up with the catalog.
    pub fn warn_of_ignored_seeds(&self, env: &mut Env) {
        let config = env.config();
        let Some(catalog) = self.catalog().filter(|_| config.host.is_none()) else { return };
        for warning in config.seeds.ignored(config.shards, catalog) {
            env.log(Level::Warn, warning);
        }
    }
}
