//! Creates, replaces and destroys this node's replicas. A replica is created when its group's leader first
//! addresses it, and destroyed once both the group and the catalog have dropped it. A damaged or lost replica
//! is replaced through the catalog.
//!
//! Invariant: a replica's generation is never reused on this node, so a new replica can't vote in place of a
//! replica whose state is gone.

use super::{MultiRaft, REPLICA_GONE, ReplicaState, Replicas};
use crate::replica::Replica;
use crate::replica::participant::TxnState;
use crate::startup::identity::StoredIdentity;
use base::codec::Encode;
use base::{GroupId, ReplicaId};
use catalog::command::CatalogCommand;
use env::api::Level;
use env::request::Waiter;
use env::wire::PeerMessage;
use env::{Env, Io};
use raft::Raft;
use shard::StateMachine;
use shard::op::Op;
use shard::state_machine::State;
use storage::Op as DiskOp;

/// At most this many bytes of entries, or one message, are in flight to a follower. All groups share one
/// link, and this limit bounds the link's backlog. The forwarder's `SENT_BYTES_MAX` has the same purpose.
const INFLIGHT_BYTES_MAX: usize = 2 << 20;

impl MultiRaft {
    /// Creates the replica that a group's leader has addressed on this node, replacing any older one.
    pub(crate) fn create_replica(&mut self, io: &mut Io, group: GroupId, id: ReplicaId) {
        if let Some(last) = self.replicas.get_mut(group) {
            last.shut_down(&mut self.shared.context(io));
        }
        if self.replicas.is_damaged(group) || self.replica(group).is_some() {
            let generation = self.identity.generations().get(&group).copied().unwrap_or_default();
            self.destroy_replica(io.env, group, ReplicaId { node: io.env.me(), generation });
        }
        io.env.append_to_wal(DiskOp::CreateReplica { group, replica: id });
        let raft = make_raft(io.env, id, group, raft::Recovered::joining());
        self.activate_replica(io.env, Replica::new(group, raft, StateMachine::new(State::Blank)));
    }

    /// Makes `replica` this node's active replica of its group.
    pub(crate) fn activate_replica(&mut self, env: &mut Env, mut replica: Replica) {
        if replica.is_shard() {
            self.identity.end_silence(&self.view, env);
        }
        let group = replica.group;
        replica.machine.set_bugs(env.config().bugs);
        replica.txns = TxnState::new(group, env.config().bugs.twophase);
        self.ensure_group(env, group);
        self.identity.record_generation(group, replica.id().generation);
        self.replicas[group] = ReplicaState::Active(Box::new(replica));
        self.shared.dirty.push(group);
        self.shared.wake(group);
    }

    /// Destroys replicas that the catalog no longer wants, once their group has removed them. A replica that
    /// has applied both its addition and its removal knows that it is removed. Any other replica asks the
    /// leader.
    pub(crate) fn remove_unwanted_replicas(&mut self, io: &mut Io) {
        for group in self.ticks.due() {
            let Some(replica) = self.replicas.get_mut(group) else { continue };
            let id = replica.id();
            let is_member = replica.raft.membership().contains(id);
            replica.was_member |= is_member;
            let has_left = replica.was_member && !is_member;
            if !self.identity.is_unwanted(&self.replicas, group, id) {
                continue;
            }
            if has_left {
                self.handle_replica_removed(io, group, id);
            } else if let Some(leader) = self.leader_of(io.env, group).filter(|leader| *leader != io.env.me())
            {
                io.env.send(leader, &PeerMessage::CheckMembership { group, replica: id });
            }
        }
    }

    /// Destroys a replica that its group has removed, if the catalog doesn't want it either.
    pub(crate) fn handle_replica_removed(&mut self, io: &mut Io, group: GroupId, id: ReplicaId) {
        if group.is_meta() && self.view.removed {
            // A removed node keeps its catalog, which says where its other replicas belong, until the last is
            // gone and the node exits.
            return;
        }
        let unwanted = self.identity.is_unwanted(&self.replicas, group, id);
        if unwanted && self.replicas.damaged_replica(group) == Some(id) {
            base::mark!("damaged_replica_removed");
            return self.destroy_replica(io.env, group, id);
        }
        let Some(replica) = self.replicas.get_mut(group) else { return };
        if !unwanted
            || replica.id() != id
            || replica.raft.is_leader()
            || replica.machine.indexes().has_recent_pins(io.env.now())
            || self.shared.children.depend_on(group)
        {
            return;
        }
        replica.shut_down(&mut self.shared.context(io));
        io.env
            .log(Level::Info, format!("this node's replica of {group} is wanted no longer and was removed"));
        self.destroy_replica(io.env, group, id);
    }

    /// Asks the catalog to replace the replicas that it still places here but that this node has lost. Called
    /// periodically until the catalog has replaced them.
    pub(crate) fn request_lost_replicas(&mut self, io: &mut Io) {
        let granted = self.identity.generations().clone().into_iter();
        for (group, generation) in granted.filter(|(_, last)| *last < ReplicaId::LOCAL_GENERATIONS) {
            let replica = ReplicaId { node: io.env.me(), generation };
            let here = self.replicas.states().get(group.0 as usize).is_some_and(|state| !state.is_lost());
            let wanted = self.catalog().is_none_or(|catalog| {
                catalog.placement_of(group).is_some_and(|placement| placement.all().any(|it| it == replica))
            });
            if !here && wanted && !self.identity.is_quarantined(group) {
                base::mark!("lost_replica_requested");
                let command = CatalogCommand::ReplaceReplica { group, replica }.to_bytes();
                self.ensure_group(io.env, GroupId::META);
                self.write(io, GroupId::META, Waiter::None, &Op::Catalog(&command));
            }
        }
    }

    /// Destroys a replica in memory and on disk, and records that its generation must never be reused.
    pub(crate) fn destroy_replica(&mut self, env: &mut Env, group: GroupId, id: ReplicaId) {
        self.identity.record_generation(group, id.generation);
        // The order matters: a power cut may persist only a prefix of a write.
        self.identity.persist(&self.view, env);
        env.append_to_wal(DiskOp::DropReplica { group });
        self.replicas[group] = ReplicaState::Absent;
        self.shared.wake(group);
        self.shared.observers.report_gap(REPLICA_GONE);
    }
}

impl Replicas {
    /// Whether this node leads the group and its committed, non-joint configuration lacks `replica`.
    pub(crate) fn excludes(&self, group: GroupId, replica: ReplicaId) -> bool {
        let local = self.get(group);
        local.is_some_and(|local| {
            local.is_serving()
                && !local.raft.membership().is_joint()
                && !local.raft.membership().contains(replica)
        })
    }
}

impl StoredIdentity {
    /// Whether the catalog has granted replica `id` and no longer wants it. A local catalog that predates the
    /// grant proves nothing.
    pub(super) fn is_unwanted(&self, replicas: &Replicas, group: GroupId, id: ReplicaId) -> bool {
        let Some(catalog) = replicas.catalog().filter(|catalog| catalog.has_allocated(id)) else {
            return false;
        };
        !self.is_quarantined(group)
            && catalog.placement_of(group).is_some_and(|placement| placement.all().all(|wanted| wanted != id))
    }
}

/// The consensus state of replica `id`, with this node's timing.
pub(crate) fn make_raft(env: &mut Env, id: ReplicaId, group: GroupId, recovered: raft::Recovered) -> Raft {
    let seed = env.rng().next_u64() ^ u64::from(group.0);
    let config = env.config();
    let defaults = raft::Config::new(id, seed);
    let config = raft::Config {
        election_timeout: config.election_timeout,
        promises: config.promises,
        heartbeat_interval: config.heartbeat_interval,
        clock_drift_permille: config.clock_drift_permille,
        append_bytes_max: config.append_bytes_max,
        inflight_bytes_max: INFLIGHT_BYTES_MAX,
        // A client that changes a setting, user or database may use it through another node right away.
        notify_commits: group == GroupId::META,
        bugs: config.bugs.raft,
        ..defaults
    };
    let mut raft = Raft::new(config, recovered, env.now());
    raft.set_abstaining(!group.is_meta() && env.awaits_upgrade());
    raft
}
