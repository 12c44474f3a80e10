//! Replaces cold values that no mirror can read, from this replica's memory or from a peer, by key and
//! checksum. A new snapshot then replaces the bad file.
//!
//! If no peer has the value that an entry needs, the replica stops applying, and asks its leader for a
//! snapshot. The replica keeps its log and its vote meanwhile, so any number of replicas may be in that
//! state.

use super::entries::{ReplicaValues, ValueLoader, Wait};
use super::{ColdValues, Purpose};
use crate::memory::catch_up::request_snapshot_of;
use crate::replica::Replica;
use crate::shared::Context;
use crate::snapshot::Snapshots;
use base::{Duration, GroupId, Index, NodeId, OrdMap, Time};
use bytes::Bytes;
use catalog::view::CatalogView;
use env::api::{Level, LongWork};
use env::request::Waiter;
use env::wire::PeerMessage;
use env::wire::values::{ValueMessage, ValueRequest};
use env::{Env, Io};
use keyspace::cold::Load;
use raft::Raft;
use shard::StateMachine;
use shard::errors::RequestError;
use shard::lock_set::DatabaseKey;
use shard::op::Op;
use shard::state_machine::cold::task::ValueTask;

/// How long peers may take to answer. They get this much longer for each MiB that is requested.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);
/// The pause before an unreadable value is tried again.
pub(super) const RETRY: Duration = Duration::from_millis(500);
/// A replica remembers and logs this many unreadable keys, and retries `RETRIED_KEYS_MAX` of them at a time.
const KNOWN_KEYS_MAX: usize = 16_384;
const RETRIED_KEYS_MAX: usize = 64;

/// A task that waits for peers.
#[derive(Debug)]
pub(super) struct Repair {
    group: GroupId,
    task: Box<ValueTask>,
    unanswered: usize,
    has_progress: bool,
    deadline: Time,
}

/// The values that a replica has failed to repair.
#[derive(Debug, Default)]
pub(super) struct Damage {
    /// The keys with unreadable values, each with the value's checksum and the error.
    keys: OrdMap<DatabaseKey, (u64, String)>,
    retry_at: Time,
    /// Whether a file with an unreadable value is still in use, so that a restart would meet that value.
    has_bad_file: bool,
}

pub(super) fn reply(env: &mut Env, to: NodeId, id: u64, value: Option<Bytes>) {
    env.send(to, &PeerMessage::Value(ValueMessage::Reply(id, value)));
}

impl ColdValues<'_> {
    /// Looks for the values that a task is missing.
    pub(super) fn begin_repair(&mut self, io: &mut Io, id: u64, group: GroupId, mut task: Box<ValueTask>) {
        let (mut unanswered, mut has_progress, mut bytes) = (0, false, 0);
        if let Some((replica, load)) = self.replicas.get(group).zip(task.load_mut()) {
            let own = load.missing().filter_map(|it| {
                replica.machine.keyspace()?.encode_resident(it.database, &it.key, it.checksum())
            });
            Vec::from_iter(own).iter().for_each(|value| has_progress |= load.supply(value));
            let members = replica.raft.membership().members().into_iter().map(|member| member.node);
            let peers =
                Vec::from_iter(members.filter(|node| io.env.is_connected(*node) && *node != io.env.me()));
            for value in load.missing() {
                let request = ValueRequest {
                    id,
                    group,
                    database: value.database,
                    key: value.key.clone(),
                    checksum: value.checksum(),
                };
                let message = PeerMessage::Value(ValueMessage::Request(request));
                peers.iter().for_each(|peer| io.env.send(*peer, &message));
                (unanswered, bytes) = (unanswered + peers.len(), bytes + value.length());
            }
        }
        let deadline = io.env.now() + ANSWER_TIMEOUT * (1 + (bytes >> 20) as u32);
        self.shared.values.repairs.insert(id, Repair { group, task, unanswered, has_progress, deadline });
        if unanswered == 0 {
            self.end_repair(io, id);
        }
    }

    fn end_repair(&mut self, io: &mut Io, id: u64) {
        match self.shared.values.repairs.remove(&id) {
            Some(Repair { group, task, has_progress: true, .. }) => {
                base::mark!("value_repaired");
                io.env.emit(LongWork::Values(id, task).into_effect(group));
            }
            Some(Repair { task, .. }) => self.finish_task(io, id, *task),
            None => {}
        }
    }

    pub(super) fn tick_repairs(&mut self, io: &mut Io) {
        let late = self.shared.values.repairs.iter().filter(|(_, repair)| repair.deadline <= io.env.now());
        Vec::from_iter(late.map(|(id, _)| *id)).into_iter().for_each(|id| self.end_repair(io, id));
    }

    /// Handles a peer's message.
    pub(crate) fn handle_message(&mut self, io: &mut Io, from: NodeId, message: ValueMessage) {
        match message {
            ValueMessage::Request(request) => self.serve_value(io.env, from, &request),
            ValueMessage::Reply(id, value) => {
                let Some(repair) = self.shared.values.repairs.get_mut(&id) else { return };
                let Some(load) = repair.task.load_mut() else { return };
                repair.has_progress |= value.is_some_and(|value| load.supply(&value));
                repair.unanswered -= 1;
                if repair.unanswered == 0 || load.missing().next().is_none() {
                    self.end_repair(io, id);
                }
            }
            ValueMessage::SnapshotRequest(group, index) => {
                if let Some(leader) = self.replicas.get_mut(group).filter(|replica| replica.is_serving()) {
                    leader.offer_snapshot(&mut self.shared.context(io), from, index);
                }
            }
        }
    }

    fn serve_value(&mut self, env: &mut Env, to: NodeId, request: &ValueRequest) {
        let ValueRequest { id, group, database, ref key, checksum } = *request;
        let Some(keyspace) = self.replicas.get(group).and_then(|it| it.machine.keyspace()) else {
            return reply(env, to, id, None);
        };
        match keyspace.cold_value(database, key).filter(|value| value.checksum() == checksum) {
            Some(value) => {
                let load = keyspace.new_load(vec![value]).without_decoding();
                self.shared.values.start(env, group, Purpose::Peer(to, id), ValueTask::Load(load));
            }
            None => reply(env, to, id, keyspace.encode_resident(database, key, checksum)),
        }
    }
}

impl ReplicaValues {
    /// Remembers which of a load's values are unreadable, and asks for a snapshot that replaces their file.
    pub(super) fn record_load(
        &mut self,
        machine: &StateMachine,
        snapshots: &mut Snapshots,
        cx: &mut Context,
        group: GroupId,
        load: &Load,
        view: &CatalogView,
    ) {
        if !load.has_met_damage && self.damage.keys.is_empty() {
            return;
        }
        cx.env.counters_mut().values.damaged_loads += u64::from(load.has_met_damage);
        // A snapshot may have replaced the values' files meanwhile.
        let Some(keyspace) = machine.keyspace() else { return };
        let values = Vec::from_iter(load.values().iter().filter(|value| keyspace.uses_file_of(value)));
        if values.is_empty() {
            return;
        }
        let damage = &mut self.damage;
        for value in values {
            let key = (value.database, value.key.clone());
            let Some(why) = value.describe_failure() else {
                damage.keys.remove(&key);
                continue;
            };
            damage.has_bad_file = true;
            if damage.keys.len() < KNOWN_KEYS_MAX
                && damage.keys.insert(key, (value.checksum(), why.clone())).is_none()
            {
                let advice = match value.is_spilled() {
                    true => "A restart of this node recovers it",
                    false => {
                        "Another replica will send it if it can. Only if reads of that key fail, overwrite or delete it, and let the fault end BEFORE this node restarts"
                    }
                };
                let index = view.databases.iter().position(|it| *it == Some(value.database));
                let database = index.map_or_else(String::new, |index| format!(", database {index}"));
                cx.env.log(Level::Error, format!("{group}{database}: {why}. {advice}"));
            }
        }
        if load.has_met_damage && snapshots.replace(machine) && load.missing().next().is_none() {
            let text = "a cold value was corrupt, and was read from another copy; a new snapshot follows";
            cx.env.log(Level::Warn, format!("{group}: {text}"));
        }
        cx.shared.wake(group);
    }

    /// Whether some value is unreadable, so that no snapshot could be completed.
    pub(crate) fn has_unreadable_value(&self) -> bool {
        !self.damage.keys.is_empty() || self.is_stopped()
    }

    /// Whether this replica has an unreadable value, or has had one since its last snapshot.
    pub(crate) fn has_bad_file(&self) -> bool {
        self.damage.has_bad_file || self.has_unreadable_value()
    }

    /// Forgets the file with an unreadable value. Call this when a snapshot is complete, which has verified
    /// all values.
    pub(crate) fn forget_bad_file(&mut self) {
        self.damage.has_bad_file = false;
    }

    /// Whether this replica has stopped applying, because the next entry needs an unreadable value.
    pub(crate) fn is_stopped(&self) -> bool {
        matches!(self.wait, Some(Wait::Repair(_)))
    }

    /// The error for all requests, if this replica has stopped at an unreadable value and no other can take
    /// over.
    pub(crate) fn stop_error(&self, group: GroupId, raft: &Raft) -> Option<RequestError> {
        let Some(Wait::Repair(why)) = &self.wait else { return None };
        let text = || format!("-ERR not executed: {group} has stopped at a write, because {why}\r\n");
        is_only_copy(raft).then(|| RequestError::Other(text().into()))
    }

    /// The error for a write that needs this key's value, if the value is unreadable. The write would stop
    /// the shard.
    pub(super) fn damage_error(
        &self,
        machine: &StateMachine,
        database: base::DatabaseId,
        key: &[u8],
    ) -> Option<RequestError> {
        let (checksum, why) = self.damage.keys.get(&(database, Bytes::copy_from_slice(key)))?;
        let is_current = machine.keyspace()?.cold_value(database, key)?.checksum() == *checksum;
        is_current.then(|| RequestError::of_values(why))
    }
}

impl ValueLoader<'_> {
    pub(super) fn stop_for_repair(&mut self, cx: &mut Context, why: String) {
        base::mark!("entry_needs_unreadable_value");
        if self.raft.is_replaying() {
            let text = format!("replaying the log of {} failed: {why}; start the node again", self.group);
            return cx.env.fatal(text);
        }
        let text = "applies no more writes until it gets a snapshot from another replica. Without one, restart the node, and run `sihai recover` if it asks for that";
        cx.env.log(Level::Error, format!("{}: {why}, so this replica {text}", self.group));
        self.values.wait = Some(Wait::Repair(why));
        self.raft.set_needs_snapshot(true);
    }

    /// Tries the unreadable values again: the disk may have recovered, or a peer returned. Returns
    /// whether a retry was due.
    fn retry_unreadable(&mut self, cx: &mut Context) -> bool {
        if !self.values.has_bad_file() {
            return false;
        }
        cx.shared.wake(self.group);
        let Some(keyspace) = self.machine.keyspace().filter(|_| cx.env.now() >= self.values.damage.retry_at)
        else {
            return false;
        };
        self.values.damage.retry_at = cx.env.now() + RETRY;
        let mut values = Vec::new();
        self.values.damage.keys.retain(|(database, key), (checksum, _)| {
            let value = keyspace.cold_value(*database, key).filter(|it| it.checksum() == *checksum);
            value.map(|it| values.push(it)).is_some()
        });
        let first = cx.env.rng().below(values.len().max(1) as u64) as usize;
        values.rotate_left(first);
        values.truncate(RETRIED_KEYS_MAX);
        let load = keyspace.new_load(values);
        if load.bytes() > 0 && !self.values.is_loading(None) {
            self.start_load(cx, None, load);
        }
        true
    }
}

impl Replica {
    /// Whether the next snapshot can replace a file with an unreadable value, because no key has an
    /// unreadable value any more.
    pub fn can_replace_bad_file(&self) -> bool {
        let Damage { keys, has_bad_file, .. } = &self.values.damage;
        *has_bad_file
            && !self.values.is_stopped()
            && keys
                .keys()
                .all(|(database, key)| self.values.damage_error(&self.machine, *database, key).is_none())
    }

    /// Warns if the next start may fail because of an unreadable value. Call this before the node stops.
    pub fn warn_of_bad_file(&self, env: &mut Env) {
        if self.values.has_bad_file() && is_only_copy(&self.raft) {
            let text = "no snapshot has replaced the file with its corrupt value. Unless that is a spill file, the next start will ask for `sihai recover`";
            env.log(Level::Error, format!("{}: {text}", self.group));
        }
    }

    /// Retries the unreadable values. A replica that stays stopped by a value asks its leader for a snapshot.
    pub(super) fn tick_damage(&mut self, cx: &mut Context) {
        if !self.value_loader().retry_unreadable(cx) {
            return;
        }
        if self.values.is_stopped() {
            self.resume_apply(cx);
        }
        let leader = self.raft.leader().map(|leader| leader.node).filter(|node| *node != cx.env.me());
        if let Some(leader) = leader.filter(|_| self.values.is_stopped()) {
            request_snapshot_of(self.group, cx.env, leader, self.raft.last_index());
        }
    }

    fn offer_snapshot(&mut self, cx: &mut Context, to: NodeId, index: Index) {
        // Log an entry first, because a follower that has all entries could be made the leader.
        if self.raft.last_index() <= index {
            self.write(cx, Waiter::None, &Op::Tick);
        }
        if self.snapshot().index >= index && !self.snapshot().is_inherited() {
            self.raft.offer_snapshot(cx.env.now(), to);
        } else if self.machine.applied() >= index {
            self.snapshots.request();
        }
        cx.shared.dirty.push(self.group);
    }
}

fn is_only_copy(raft: &Raft) -> bool {
    raft.progress().count() == 1
}
