//! The local group: a Raft group with a single voter and no replica on any other node. It stores all
//! databases that aren't consistent, that is, the available and the local databases. These databases are as
//! durable as everything else on this node and need no peer: whatever the group has applied is on disk.
//!
//! On every node, the local group has the number after the initial shards, and the shards that splits create
//! come after it. Nothing of this group may ever be sent to another node's group of that number. The group's
//! replicas use generations that the catalog never grants.

use super::{MultiRaft, ReplicaState, Replicas};
use crate::bootstrap::NewGroup;
use crate::replica::Replica;
use crate::shared::Shared;
use base::{DatabaseIndex, GroupId, ReplicaId, Time, UnixMillis};
use catalog::Catalog;
use catalog::state::databases::Mode;
use env::clock::GROSS_SKEW_MS;
use env::peer::Peer;
use env::request::Waiter;
use env::{Env, Io};
use keyspace::Keyspace;
use shard::op::Op;
use shard::state_machine::State;
use shard::state_machine::crdt::CrdtEvent;
use shard::state_machine::fences::DATABASE_GONE;
use std::borrow::Cow;

/// A handle that changes only the local group's replica. It does nothing while that replica isn't active.
pub struct LocalGroup<'a> {
    replica: Option<&'a mut Replica>,
    shared: &'a mut Shared,
}

impl MultiRaft {
    /// The handle of the local group.
    pub fn local_group(&mut self) -> LocalGroup<'_> {
        LocalGroup { replica: self.replicas.get_mut(self.view.local_group), shared: &mut self.shared }
    }

    /// Creates the local group if it is missing, once the number of shards is known. Data directories of
    /// earlier releases get it at their next start.
    pub(crate) fn ensure_local_group(&mut self, env: &mut Env) {
        let local = self.view.local_group;
        self.ensure_group(env, local);
        if !matches!(self.replicas[local], ReplicaState::Absent) {
            return;
        }
        let Some(hash_key) = self.catalog().map(Catalog::hash_key) else { return };
        base::mark!("local_group_created");
        let last = self.identity.generations().get(&local).copied().unwrap_or_default();
        let generation = last.max(ReplicaId::LOCAL_GENERATIONS - 1) + 1;
        let id = ReplicaId { node: env.me(), generation };
        let NewGroup { ops, mut recovered, machine } =
            NewGroup::bootstrap(local, id, State::Shard(Keyspace::new(hash_key)));
        ops.into_iter().for_each(|op| env.append_to_wal(op));
        let record = recovered.snapshot.take().unwrap_or_default();
        self.activate_loaded(env, local, id, recovered, record, machine);
    }

    /// Lifts the local group's vote embargo once enough peers' clocks have been sampled. This node's clock
    /// may be wrong, and the first writes would carry its time. If any sample is far off, all peers must be
    /// sampled.
    pub fn start_local_group(&mut self, env: &mut Env) {
        let now = env.now();
        let received = self.replicas.other_hosts(env).filter(|peer| peer.has_clock_sample()).count();
        let is_far_off =
            |peer: &Peer| peer.clock_ahead_ms().is_some_and(|ms| ms.unsigned_abs() > GROSS_SKEW_MS);
        let others = self.replicas.other_hosts(env).count();
        let wanted = if self.replicas.other_hosts(env).any(is_far_off) { others } else { others.div_ceil(2) };
        let Some(replica) = self.replica_mut(self.view.local_group) else { return };
        if replica.raft.in_vote_embargo(now) && received >= wanted {
            replica.raft.set_vote_embargo(now);
            self.shared.dirty.push(self.view.local_group);
            self.clocks().check_skew(env);
        }
    }

    /// The local group, if the database at `index` is stored there.
    #[inline]
    pub fn local_group_at(&self, index: DatabaseIndex) -> Option<GroupId> {
        self.view.local_group_of(self.database(index)?)
    }

    /// The group that stores a key of the database at `index`.
    #[inline]
    pub fn group_at(&self, index: DatabaseIndex, key: &[u8]) -> GroupId {
        self.local_group_at(index).unwrap_or_else(|| self.view.slots.group_of_key(key))
    }
}

impl Replicas {
    /// The error for an index that has no database usable on this node.
    pub fn missing_database_error(&self, index: DatabaseIndex) -> Cow<'static, str> {
        let gone = Cow::Borrowed(DATABASE_GONE);
        let Some(catalog) = self.catalog() else { return gone };
        let Some((_, Mode::Local(first))) = catalog.database(index) else { return gone };
        let record = &catalog.databases()[&index];
        let name = record.name.as_deref().unwrap_or_default();
        let members =
            record.homes().filter_map(|home| Some((home, &catalog.active_member(home)?.addresses.client)));
        let (homes, addresses): (Vec<_>, Vec<_>) =
            members.map(|(home, at)| (home.to_string(), at.as_str())).unzip();
        let (number, addresses) = (index.0, addresses.join(" and "));
        Cow::Owned(match homes.join(" and ") {
            homes if !homes.is_empty() => format!(
                "ERR database {number} ('{name}') is local: it lives on node {homes} only, which clients reach at \
                 {addresses}. DATABASE CREATE {name} MODE local gives this node an empty one"
            ),
            _ => format!(
                "ERR database {number} ('{name}') was local to node {first}, which is no longer a member: its data is \
                 gone. DATABASE DROP {name} frees its number"
            ),
        })
    }
}

impl LocalGroup<'_> {
    /// Proposes an operation to the local group. Nobody awaits its result, and it is never forwarded.
    pub fn write(&mut self, io: &mut Io, op: &Op<'_>) {
        if let Some(replica) = &mut self.replica {
            replica.write(&mut self.shared.context(io), Waiter::None, op);
        }
    }

    /// Sets the local group's time back to `time`.
    pub fn rewind(&mut self, io: &mut Io, time: UnixMillis) {
        if let Some(replica) = &mut self.replica {
            replica.rewind(&mut self.shared.context(io), time);
        }
    }

    /// Stops the local group from expiring or evicting keys before `until`.
    pub fn pause_removals(&mut self, io: &mut Io, until: Time) {
        if let Some(replica) = &mut self.replica {
            replica.pause_removals(&mut self.shared.context(io), until);
        }
    }

    /// Proposes the operation that makes the ranges visible which anti-entropy has staged.
    pub fn commit_repair(&mut self, io: &mut Io) {
        if let Some(replica) = &mut self.replica {
            replica.commit_repair(&mut self.shared.context(io));
        }
    }

    /// Takes what the local group's applied operations have produced for gossip.
    pub fn take_crdt_events(&mut self) -> Vec<CrdtEvent> {
        let local = self.replica.as_mut().inspect(|replica| self.shared.wake(replica.group));
        local.map(|replica| replica.machine.take_crdt_events()).unwrap_or_default()
    }

    /// Continues the local group's apply of an entry that takes several steps.
    pub fn resume_apply(&mut self, io: &mut Io) {
        if let Some(replica) = self.replica.as_mut().filter(|replica| replica.is_applying()) {
            replica.resume_apply(&mut self.shared.context(io));
        }
    }
}
